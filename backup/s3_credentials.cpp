#include "backup/s3_credentials.h"

#include <arpa/inet.h>

#include <nlohmann/json.hpp>

#include "base/format.h"
#include "base/shell_quote.h"
#include "base/text.h"
#include "conf/load.h"
#include "view/location.h"

namespace raftd::backup {
namespace {

constexpr int64_t kRefreshMarginSeconds = 600;  // A source may be down for almost this long without any effect.
constexpr int64_t kRefreshPauseSeconds = 30;    // This spares a source that fails or has nothing newer.

/// Returns `key` if it is complete and can be sent in a header, and otherwise an error with `code`.
Result<S3Credentials> check_key(const S3Credentials& key, Errc code) {
    const std::string sent = key.id + key.token;
    if (!key.id.empty() && !key.secret.empty() && escape_unprintable(sent) == sent) return key;
    return error(code, "the access key is incomplete or contains an unprintable character");
}

/// Returns the text of the string or number `name` in the JSON object `text`, or an empty string.
std::string json_text(std::string_view text, std::string_view name) {
    const nlohmann::json document = nlohmann::json::parse(text, nullptr, false);
    const auto field = document.find(name);
    if (field == document.end()) return "";
    if (field->is_number()) return field->dump();
    return field->is_string() ? field->get<std::string>() : "";
}

/// Returns the credentials in a source's response. `field` is json_text or xml_text.
Result<S3Credentials> parse_credentials(const std::string& text, decltype(&xml_text) field, const char* token_name) {
    S3Credentials key{field(text, "AccessKeyId"), field(text, "SecretAccessKey"), field(text, token_name)};
    if (const std::string expiration = field(text, "Expiration"); !expiration.empty()) {
        const Result<int64_t> expires_at_ms = view::parse_time_ms(expiration);
        if (!expires_at_ms) return error(Errc::unavailable, "the Expiration is invalid");
        key.expires_at_s = *expires_at_ms / 1000;
    }
    return check_key(key, Errc::unavailable);
}

Result<std::string> read_token_file(const std::string& path) {
    const Result<std::string> text = conf::read_text_file(path);
    if (text) return strip_blanks(*text);
    if (text.error().code == Errc::bad_input) return text.error();
    return error(Errc::unavailable, "the token file is missing or unreadable");
}

Result<S3Credentials> fetch_for_web_identity(const AwsProfile& profile, const std::string& region,
                                             const CredentialSender& send) {
    const std::string role = variable_or("AWS_ROLE_ARN", profile["role_arn"]);
    const std::string file = variable_or("AWS_WEB_IDENTITY_TOKEN_FILE", profile["web_identity_token_file"]);
    const std::string session = variable_or("AWS_ROLE_SESSION_NAME", profile["role_session_name"]);
    if (role.empty() || file.empty()) return error(Errc::bad_input, "both a role and a token file must be set");

    TRY(url, find_custom_endpoint("sts", "AWS_ENDPOINT_URL_STS", profile));
    TRY(token, read_token_file(file));

    const std::string form = fmt::format(
        "Action=AssumeRoleWithWebIdentity&Version=2011-06-15&RoleArn={}&RoleSessionName={}&WebIdentityToken={}",
        encode_uri(role), session.empty() ? "raftctl" : encode_uri(session), encode_uri(token));
    TRY(body, send({.url = url.empty() ? aws_endpoint("sts", region) : url, .form = form, .can_use_proxy = true}));
    return parse_credentials(body, xml_text, "SessionToken");
}

Result<S3Credentials> fetch_from_process(S3Process& process, const std::string& command, Duration timeout) {
    TRY(output, process.read_shell_output(command, timeout));
    if (json_text(output, "Version") != "1") return error(Errc::unavailable, "the output is not JSON with Version 1");
    return parse_credentials(output, json_text, "SessionToken");
}

/// Returns true if `url` uses TLS, or leads to this machine or to the agent of ECS or EKS.
bool is_trusted_container_url(const std::string& url) {
    if (!url.starts_with("http://")) return url.starts_with("https://");

    const std::string authority = url.substr(7, url.find('/', 7) - 7);
    if (encode_uri(authority, ":[]") != authority) return false;  // In 127.0.0.1:80@HOST, the address is a user name.

    const std::string host = authority.substr(0, authority.ends_with(']') ? authority.npos : authority.rfind(':'));
    for (const char* trusted : {"localhost", "[::1]", "169.254.170.2", "169.254.170.23", "[fd00:ec2::23]"})
        if (host == trusted) return true;
    in_addr address;
    return host.starts_with("127.") && ::inet_pton(AF_INET, host.c_str(), &address) == 1;
}

Result<S3Credentials> fetch_from_container(const std::string& url, const CredentialSender& send) {
    if (!is_trusted_container_url(url))
        return error(Errc::bad_input, "the URI needs https://, a loopback address or the address of the agent");

    const std::string file = variable_or("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE");
    TRY(token, file.empty() ? variable_or("AWS_CONTAINER_AUTHORIZATION_TOKEN") : read_token_file(file));
    if (escape_unprintable(token) != token) return error(Errc::unavailable, "the token has an unprintable character");
    TRY(body, send({.url = url, .authorization = token}));
    return parse_credentials(body, json_text, "Token");
}

/// Returns the key in the `settings` of one file, or std::nullopt. A key is never combined from both files.
std::optional<S3Credentials> find_stored_key(AwsSettings settings) {
    if (!settings.contains("aws_access_key_id") && !settings.contains("aws_secret_access_key")) return std::nullopt;
    const char* token = settings.contains("aws_security_token") ? "aws_security_token" : "aws_session_token";
    return S3Credentials{settings["aws_access_key_id"], settings["aws_secret_access_key"], settings[token]};
}

/// Fails if the SDKs would obtain the credentials of `profile` from a source that is not built in.
Result<void> check_profile_is_supported(const AwsProfile& profile) {
    // A web identity takes precedence over single sign-on, but not over a role that the profile assumes.
    const bool assumes_role = !profile["role_arn"].empty() && profile["web_identity_token_file"].empty();
    if (!assumes_role && !variable_or("AWS_WEB_IDENTITY_TOKEN_FILE").empty()) return {};

    for (const char* name : {"source_profile", "credential_source", "sso_session", "sso_start_url", "sso_account_id",
                             "sso_role_name", "login_session", "mfa_serial", "external_id", "duration_seconds"})
        if (!profile[name].empty())
            return error(Errc::bad_input, fmt::format("the setting {} of the AWS profile is not supported", name),
                         "set AWS_PROFILE to a new profile with: credential_process = " +
                             shell_join({"aws", "configure", "export-credentials", "--profile", profile.name}));
    return {};
}

/// Fails if botocore would prefer a key in a file of its predecessors to the container's role.
Result<void> check_no_legacy_key() {
    const std::string boto = variable_or("BOTO_CONFIG");
    std::vector<std::string> paths{variable_or("AWS_CREDENTIAL_FILE"), boto};
    if (boto.empty()) paths.insert(paths.end(), {"/etc/boto.cfg", "~/.boto"});

    for (const std::string& path : paths) {
        const Result<std::string> content = conf::read_text_file(expand_aws_path(path));
        const std::string text = content ? "\n" + to_lower(*content) : "";
        if (text.find("\naws_access_key_id") != text.npos || text.find("\nawsaccesskeyid") != text.npos)
            return error(Errc::bad_input, fmt::format("the key in {} is not supported", path),
                         "move that key to ~/.aws/credentials, or delete it");
    }
    return {};
}

/// Adds the name of the source and a hint to an error.
Result<S3Credentials> explain(const Result<S3Credentials>& fetched, const char* source, const char* hint) {
    if (fetched) return fetched;
    return error(fetched.error().code == Errc::bad_input ? Errc::bad_input : Errc::unavailable,
                 fmt::format("cannot obtain credentials for S3 from {}: {}", source, fetched.error().message),
                 fetched.error().hint.empty() ? hint : fetched.error().hint);
}

}  // namespace

Result<S3Credentials> fetch_s3_credentials(S3Process& process, const std::string& region, const CredentialSender& send,
                                           Duration timeout) {
    // The first source that is configured is the only one that is tried. Falling back, or skipping an unsupported
    // setting, would access the bucket under an identity that the operator did not choose (design.md#aws-credentials).
    const S3Credentials key{variable_or("AWS_ACCESS_KEY_ID"), variable_or("AWS_SECRET_ACCESS_KEY"),
                            variable_or("AWS_SECURITY_TOKEN", variable_or("AWS_SESSION_TOKEN"))};
    if (!key.id.empty() || !key.secret.empty())
        return explain(check_key(key, Errc::bad_input), "variables", "check AWS_ACCESS_KEY_ID and its secret");

    TRY(profile, read_aws_profile());
    TRY_VOID(check_profile_is_supported(profile));

    const bool has_token_variable = !variable_or("AWS_WEB_IDENTITY_TOKEN_FILE").empty();
    const bool has_role = !variable_or("AWS_ROLE_ARN", profile["role_arn"]).empty();
    if (has_token_variable || has_role || !profile["web_identity_token_file"].empty())
        return explain(fetch_for_web_identity(profile, region, send), "STS",
                       "check AWS_WEB_IDENTITY_TOKEN_FILE, AWS_ROLE_ARN, the role's trust policy and the network");

    // A process comes after the key in the credentials file, but before the key in the configuration file.
    std::optional<S3Credentials> stored = find_stored_key(profile.credentials);
    if (!stored && !profile["credential_process"].empty())
        return explain(fetch_from_process(process, profile["credential_process"], timeout), "credential_process",
                       "to see the command's messages, run it as the same user");
    if (!stored) stored = find_stored_key(profile.config);
    if (stored)
        return explain(check_key(*stored, Errc::bad_input), "the profile", "check aws_access_key_id and its secret");

    TRY_VOID(check_no_legacy_key());
    const std::string path = variable_or("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI");
    const std::string url =
        path.empty() ? variable_or("AWS_CONTAINER_CREDENTIALS_FULL_URI") : "http://169.254.170.2" + path;
    if (!url.empty())
        return explain(fetch_from_container(url, send), "the container endpoint",
                       "check the AWS_CONTAINER_* variables, and that the task or pod has a role");

    return error(Errc::bad_input, "there are no credentials for S3",
                 "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or put the key in ~/.aws/credentials; for instance "
                 "roles and single sign-on, set credential_process in ~/.aws/config");
}

Result<void> CredentialCache::refresh() {
    Result<S3Credentials> fetched = fetch_();
    const int64_t now_s = clock_();
    if (fetched && fetched->expires_at_s <= now_s)
        fetched = error(Errc::unavailable, "the newest credentials for S3 have expired", "check this machine's clock");
    if (fetched) current_ = *fetched;

    // Refresh ahead of the expiry, but pause between attempts. The pause shrinks as the expiry comes closer.
    const int64_t pause_s = std::min(kRefreshPauseSeconds, (current_.expires_at_s - now_s) / 2);
    refresh_at_s_ = std::max(current_.expires_at_s - kRefreshMarginSeconds, now_s + pause_s);
    if (fetched) return {};
    // Settings that have worked are not at fault if their file is read while it is being rewritten.
    const Error& failure = fetched.error();
    return current_.id.empty() ? failure : error(Errc::unavailable, failure.message, failure.hint);
}

Result<void> CredentialCache::refresh_if_due() {
    if (clock_() < refresh_at_s_) return {};
    const Result<void> refreshed = refresh();
    return clock_() < current_.expires_at_s ? Result<void>() : refreshed;
}

}  // namespace raftd::backup
