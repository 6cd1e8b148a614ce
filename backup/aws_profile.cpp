#include "backup/aws_profile.h"

#include <pwd.h>
#include <unistd.h>

#include <algorithm>
#include <cstdlib>
#include <filesystem>

#include "backup/s3_protocol.h"
#include "base/format.h"
#include "base/text.h"
#include "conf/load.h"

namespace raftd::backup {
namespace {

/// The configuration file or the credentials file.
struct AwsFile {
    const char* variable;  // names the file
    std::string path;
    std::vector<AwsSection> sections{};
};

std::string expand_variables(const std::string& text) {
    constexpr std::string_view kNameCharacters = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789_";
    std::string expanded;
    for (size_t at = 0; at < text.size(); ++at) {
        const bool has_braces = text.compare(at, 2, "${") == 0;
        const size_t start = at + (has_braces ? 2 : 1);
        const size_t end = std::min(text.find_first_not_of(kNameCharacters, start), text.size());
        const bool is_reference = text[at] == '$' && (!has_braces || text[end] == '}');
        const char* value = is_reference ? std::getenv(text.substr(start, end - start).c_str()) : nullptr;

        expanded += value != nullptr ? std::string(value) : text.substr(at, 1);
        if (value != nullptr) at = has_braces ? end : end - 1;
    }
    return expanded;
}

Result<AwsFile> read_aws_file(const char* variable, const std::string& default_path) {
    AwsFile file{variable, expand_aws_path(variable_or(variable, default_path))};
    if (std::error_code ignored; !std::filesystem::exists(file.path, ignored)) return file;

    const Result<std::string> text = conf::read_text_file(file.path);
    if (!text) return error(Errc::bad_input, text.error().message, text.error().hint);
    Result<std::vector<AwsSection>> sections = parse_aws_ini(*text);
    if (!sections)
        return error(Errc::bad_input, fmt::format("cannot read {}: {}", file.path, sections.error().message),
                     "correct that line, which the AWS CLI also rejects");
    file.sections = std::move(*sections);
    return file;
}

/// Returns the settings of the last section in `file` that is called [plain_name] or [kind name], with their nested
/// settings, or no settings. `plain_name` or `kind` is empty if that form does not count.
Result<AwsSettings> find_aws_section(const AwsFile& file, const std::string& plain_name, const std::string& kind,
                                     const std::string& name) {
    const AwsSection* found = nullptr;
    for (const AwsSection& section : file.sections) {
        const std::vector<std::string> words = split_section_name(section.name);
        const bool has_words = !kind.empty() && words.size() == 2 && words[0].starts_with(kind) && words[1] == name;
        if (!has_words && (plain_name.empty() || strip_blanks(section.name) != plain_name)) continue;

        // botocore ignores such a section, whereas other SDKs use it.
        if (section.name != plain_name && !(has_words && section.name.starts_with(kind)))
            return error(Errc::bad_input, fmt::format("{} has spaces around the section name {}", file.path, name),
                         "remove those spaces");
        found = &section;
    }

    AwsSettings settings = found != nullptr ? found->settings : AwsSettings();
    for (const auto& [setting, value] : AwsSettings(settings)) {
        if (value.find('\n') == std::string::npos) continue;
        const std::optional<AwsSettings> nested = parse_nested_settings(value);
        if (!nested)
            return error(Errc::bad_input,
                         fmt::format("a value in the section {} of {} continues on an indented line", name, file.path),
                         "indent a line only below a setting without a value, and write it as NAME = VALUE");
        for (const auto& [inner, text] : *nested) settings[fmt::format("{}.{}", setting, inner)] = text;
    }
    return settings;
}

/// Returns the profile that a variable names, or an empty string.
Result<std::string> find_profile_name() {
    const std::string name = variable_or("AWS_PROFILE"), older = variable_or("AWS_DEFAULT_PROFILE");
    // botocore prefers AWS_DEFAULT_PROFILE, and the SDK for Go prefers AWS_PROFILE.
    if (!name.empty() && !older.empty() && name != older)
        return error(Errc::bad_input, "AWS_PROFILE and AWS_DEFAULT_PROFILE name different profiles",
                     "unset AWS_DEFAULT_PROFILE");
    return name.empty() ? older : name;
}

/// Fails if a variable names `file`, and a mistake in that name would select another identity or region.
Result<void> check_named_file(const AwsFile& file, const AwsProfile& profile, bool is_profile_named) {
    if (variable_or(file.variable).empty() || file.path == "/dev/null") return {};
    const bool has_region = !variable_or("AWS_REGION", variable_or("AWS_DEFAULT_REGION")).empty();
    if (has_region && !variable_or("AWS_ACCESS_KEY_ID").empty()) return {};
    // A named profile that does not exist has its own error.
    const bool has_profile = !profile.credentials.empty() || !profile.config.empty();
    if (!file.sections.empty() && (has_profile || is_profile_named)) return {};

    return error(
        Errc::bad_input,
        fmt::format("{} names {}, which is missing or has no profile {}", file.variable, file.path, profile.name),
        fmt::format("correct {}, or set it to /dev/null to use no such file", file.variable));
}

std::string find_setting(const AwsSettings& settings, const std::string& name) {
    const auto found = settings.find(name);
    return found == settings.end() ? "" : found->second;
}

/// Returns the endpoint that is configured for `service`, without checking its form.
Result<std::string> select_endpoint(const std::string& service, const char* variable, const AwsProfile& profile) {
    const std::string is_ignored =
        variable_or("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", profile["ignore_configured_endpoint_urls"]);
    if (to_lower(is_ignored) == "true") return std::string();
    if (std::string url = variable_or(variable, variable_or("AWS_ENDPOINT_URL")); !url.empty()) return url;

    if (!profile["services"].empty() && profile.services.empty())
        return error(Errc::bad_input, "the section that the AWS profile names in `services` does not exist",
                     "add the section [services NAME] to the configuration file");
    std::string url = find_setting(profile.services, service + ".endpoint_url");
    if (url.empty()) url = profile["endpoint_url"];

    // Only a plugin of the AWS CLI reads this setting. Ignoring it would send the requests to another server.
    const std::string nested = profile[service + ".endpoint_url"];
    if (nested.empty() || nested == url) return url;
    return error(Errc::bad_input, fmt::format("the AWS SDKs ignore an endpoint_url below `{} =` in a profile", service),
                 "move endpoint_url to the top level of the profile");
}

}  // namespace

std::string variable_or(const char* name, const std::string& fallback) {
    const char* value = std::getenv(name);
    return value != nullptr && !strip_blanks(value).empty() ? strip_blanks(value) : fallback;
}

std::string expand_aws_path(const std::string& path) {
    std::string expanded = expand_variables(path);
    if (!expanded.starts_with('~')) return expanded;

    const size_t slash = std::min(expanded.find('/'), expanded.size());
    const std::string user = expanded.substr(1, slash - 1);
    const char* home = user.empty() ? std::getenv("HOME") : nullptr;
    if (home == nullptr) {
        const passwd* entry = user.empty() ? ::getpwuid(::getuid()) : ::getpwnam(user.c_str());
        if (entry != nullptr) home = entry->pw_dir;
    }
    return home == nullptr ? expanded : home + expanded.substr(slash);
}

std::string AwsProfile::operator[](const std::string& setting) const {
    // A group of nested settings replaces the other file's group as a whole.
    return find_setting(credentials.contains(setting.substr(0, setting.find('.'))) ? credentials : config, setting);
}

Result<AwsProfile> read_aws_profile() {
    TRY(named, find_profile_name());
    const std::string name = named.empty() ? "default" : named;
    TRY(config_file, read_aws_file("AWS_CONFIG_FILE", "~/.aws/config"));
    TRY(credentials_file, read_aws_file("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials"));

    // In the configuration file, only the default profile may omit the word `profile`.
    TRY(config, find_aws_section(config_file, name == "default" ? name : "", "profile", name));
    TRY(credentials, find_aws_section(credentials_file, name, "", name));
    AwsProfile profile{name, std::move(credentials), std::move(config)};

    TRY_VOID(check_named_file(config_file, profile, !named.empty()));
    TRY_VOID(check_named_file(credentials_file, profile, !named.empty()));
    if (!named.empty() && profile.credentials.empty() && profile.config.empty())
        return error(
            Errc::bad_input,
            fmt::format("the AWS profile {} does not exist in {} or {}", name, config_file.path, credentials_file.path),
            "check AWS_PROFILE and AWS_DEFAULT_PROFILE");

    TRY(services, find_aws_section(config_file, "", "services", profile["services"]));
    profile.services = std::move(services);
    return profile;
}

std::string find_aws_region(const AwsProfile& profile) {
    const std::string region = variable_or("AWS_REGION", variable_or("AWS_DEFAULT_REGION", profile["region"]));
    return region.empty() || region == "aws-global" ? "us-east-1" : region;
}

Result<std::string> find_custom_endpoint(const std::string& service, const char* variable, const AwsProfile& profile) {
    TRY(url, select_endpoint(service, variable, profile));
    for (const std::string& variant :
         {variable_or("AWS_USE_FIPS_ENDPOINT", profile["use_fips_endpoint"]),
          variable_or("AWS_USE_DUALSTACK_ENDPOINT", profile["use_dualstack_endpoint"]),
          profile[service + ".use_dualstack_endpoint"], profile[service + ".use_accelerate_endpoint"]})
        if (url.empty() && to_lower(variant) == "true")
            return error(Errc::bad_input, "the settings for FIPS, dual-stack and accelerated endpoints are unsupported",
                         fmt::format("set {} to the URL of that endpoint", variable));
    if (url.empty()) return url;

    while (url.ends_with('/')) url.pop_back();
    if (!(url.starts_with("http://") || url.starts_with("https://")) || encode_uri(url, ":/[]") != url)
        return error(Errc::bad_input, "the endpoint is not a URL of the form http[s]://HOST[:PORT][/PATH]",
                     fmt::format("check AWS_ENDPOINT_URL and {}; the URL must not contain credentials", variable));
    return url;
}

std::string aws_endpoint(const char* service, const std::string& region) {
    // Each partition of AWS has its own domain. The last prefix matches every region.
    static constexpr std::pair<std::string_view, std::string_view> kDomains[] = {
        {"cn-", "amazonaws.com.cn"},   {"eusc-", "amazonaws.eu"},      {"us-iso-", "c2s.ic.gov"},
        {"us-isob-", "sc2s.sgov.gov"}, {"eu-isoe-", "cloud.adc-e.uk"}, {"us-isof-", "csp.hci.ic.gov"},
        {"", "amazonaws.com"}};
    const auto* partition =
        std::ranges::find_if(kDomains, [&](const auto& each) { return region.starts_with(each.first); });
    return fmt::format("https://{}.{}.{}", service, region, partition->second);
}

}  // namespace raftd::backup
