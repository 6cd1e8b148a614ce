// Implements backup/s3_protocol.h. S3 responses use so little of XML that a search for tags is sufficient: the
// relevant elements have no attributes, and their text cannot contain `<`.
#include "backup/s3_protocol.h"

#include <openssl/evp.h>
#include <openssl/hmac.h>

#include <algorithm>
#include <charconv>
#include <ctime>

#include "base/check.h"
#include "base/format.h"
#include "base/sha256.h"
#include "base/text.h"

namespace raftd::backup {
namespace {

/// Sets the scheme, the host and the path of `config`.
Result<void> locate_s3_endpoint(S3Config& config, const std::string& bucket, const AwsProfile& profile) {
    TRY(url, find_custom_endpoint("s3", "AWS_ENDPOINT_URL_S3", profile));

    // The wildcard certificates of AWS do not cover a bucket name that contains a dot.
    const bool is_label = bucket.find_first_not_of("abcdefghijklmnopqrstuvwxyz0123456789-") == bucket.npos;
    const std::string style = profile["s3.addressing_style"];
    const bool is_virtual = style == "virtual" || (style != "path" && url.empty() && is_label);

    if (url.empty()) url = aws_endpoint("s3", config.region);
    config.scheme = url.substr(0, url.find(':'));
    url.erase(0, config.scheme.size() + 3);
    const size_t slash = std::min(url.find('/'), url.size());
    config.host = (is_virtual ? bucket + "." : "") + url.substr(0, slash);
    config.path = url.substr(slash) + (is_virtual ? "" : "/" + bucket);
    return {};
}

std::string sha256_hex_of(std::string_view text) { return to_hex(sha256_of(std::as_bytes(std::span(text)))); }

Sha256 hmac_sha256_of(ByteView key, std::string_view text) {
    Sha256 mac;
    CHECK(HMAC(EVP_sha256(), key.data(), static_cast<int>(key.size()), reinterpret_cast<const uint8_t*>(text.data()),
               text.size(), reinterpret_cast<uint8_t*>(mac.data()), nullptr) != nullptr);
    return mac;
}

/// Returns the content of the first element `name` in `xml`, and removes everything up to its end from `xml`.
std::optional<std::string_view> pop_xml_element(std::string_view& xml, std::string_view name) {
    const size_t start = xml.find(fmt::format("<{}>", name)), end = xml.find(fmt::format("</{}>", name), start);
    if (end == xml.npos) return std::nullopt;
    const std::string_view content = xml.substr(0, end).substr(start + name.size() + 2);
    xml.remove_prefix(end + name.size() + 3);
    return content;
}

template <class Integer>
bool parse_digits(std::string_view text, int base, Integer& value) {
    const auto [end, failure] = std::from_chars(text.data(), text.data() + text.size(), value, base);
    return failure == std::errc{} && end == text.data() + text.size();
}

/// Decodes a key in a listing, in which AWS writes a space as `+`.
std::string decode_listed_key(std::string_view text) {
    std::string key;
    for (size_t i = 0; i < text.size(); ++i) {
        uint8_t byte = 0;
        if (text[i] == '%' && i + 2 < text.size() && parse_digits(text.substr(i + 1, 2), 16, byte)) {
            key += static_cast<char>(byte);
            i += 2;
        } else {
            key += text[i] == '+' ? ' ' : text[i];
        }
    }
    return key;
}

/// Returns ObjectInfo::cold_class for an element of a listing. An object keeps its class while S3 has a temporary
/// copy of it, which is readable.
std::string_view parse_cold_class(std::string_view entry) {
    if (xml_text(entry, "IsRestoreInProgress") == "false") return {};
    const std::string listed = xml_text(entry, "StorageClass");
    for (const char* name : {"GLACIER", "DEEP_ARCHIVE"})
        if (listed == name) return name;
    return {};
}

}  // namespace

Result<S3Config> load_s3_config(std::string_view location) {
    S3Config config;
    while (location.ends_with('/')) location.remove_suffix(1);
    config.location = location;
    const std::string rest = is_bucket_location(location) ? config.location.substr(5) + "/" : "/";
    const std::string bucket = rest.substr(0, rest.find('/'));
    config.prefix = rest.substr(bucket.size() + 1);

    // An invalid location is not printed, because it may have the form s3://KEY:SECRET@BUCKET.
    if (bucket.empty() || bucket[0] == '.' || encode_uri(bucket) != bucket)
        return error(Errc::bad_input, "the S3 location does not have the form s3://BUCKET/PREFIX",
                     "credentials belong in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and the server's address in "
                     "AWS_ENDPOINT_URL");
    for (const char* part : {"//", "/./", "/../"})  // Servers and proxies disagree about the meaning of these paths.
        if (rest.find(part) != rest.npos)
            return error(Errc::bad_input, fmt::format("an S3 prefix cannot contain {}", part));
    if (escape_unprintable(rest) != rest) return error(Errc::bad_input, "an S3 prefix must be printable UTF-8");

    TRY(profile, read_aws_profile());
    config.ca_bundle = variable_or("AWS_CA_BUNDLE", profile["ca_bundle"]);
    config.region = find_aws_region(profile);
    if (encode_uri(config.region) != config.region)
        return error(Errc::bad_input, "'" + config.region + "' is not the name of a region", "check AWS_REGION");
    TRY_VOID(locate_s3_endpoint(config, bucket, profile));
    return config;
}

std::string encode_uri(std::string_view text, std::string_view keep) {
    std::string encoded;
    for (const char c : text) {
        const bool is_unreserved = (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') ||
                                   c == '-' || c == '.' || c == '_' || c == '~';
        encoded += is_unreserved || keep.find(c) != keep.npos ? std::string(1, c) : fmt::format("%{:02X}", uint8_t(c));
    }
    return encoded;
}

void add_body_hashes(S3RequestHead& head, std::string_view body) {
    head.headers["x-amz-content-sha256"] = sha256_hex_of(body);
    // Content-MD5 is the only checksum that all common servers enforce. OpenSSL has no MD5 in FIPS mode.
    uint8_t md5[16], base64[25];
    if (head.method != "PUT" || !EVP_Digest(body.data(), body.size(), md5, nullptr, EVP_md5(), nullptr)) return;
    head.headers["content-md5"].assign(base64, base64 + EVP_EncodeBlock(base64, md5, sizeof md5));
}

std::map<std::string, std::string> sign_s3_request(S3RequestHead head, const S3Config& config, const S3Credentials& key,
                                                   int64_t unix_seconds) {
    const time_t now = unix_seconds;
    tm utc{};
    char timestamp[32] = "";
    std::strftime(timestamp, sizeof timestamp, "%Y%m%dT%H%M%SZ", ::gmtime_r(&now, &utc));
    head.headers["host"] = config.host;
    head.headers["x-amz-date"] = timestamp;
    if (!key.token.empty()) head.headers["x-amz-security-token"] = key.token;

    std::string names, lines;
    for (const auto& [name, value] : head.headers) {
        names += (names.empty() ? "" : ";") + name;
        lines += name + ":" + value + "\n";
    }
    const std::string canonical = fmt::format("{}\n{}\n{}\n{}\n{}\n{}", head.method, head.path, head.query, lines,
                                              names, head.headers.at("x-amz-content-sha256"));

    // The signing key is derived from the secret through the date, the region and the service. The last step signs the
    // text.
    const std::string date(timestamp, 8), scope = date + "/" + config.region + "/s3/aws4_request";
    const std::string text = fmt::format("AWS4-HMAC-SHA256\n{}\n{}\n{}", timestamp, scope, sha256_hex_of(canonical));
    const std::string secret = "AWS4" + key.secret;
    Sha256 mac = hmac_sha256_of(std::as_bytes(std::span(secret)), date);
    for (const char* part : {config.region.c_str(), "s3", "aws4_request", text.c_str()})
        mac = hmac_sha256_of(mac, part);

    head.headers["authorization"] = fmt::format("AWS4-HMAC-SHA256 Credential={}/{},SignedHeaders={},Signature={}",
                                                key.id, scope, names, to_hex(mac));
    return std::move(head.headers);
}

std::string xml_text(std::string_view xml, std::string_view name) {
    static const std::map<std::string_view, uint8_t> kEntities = {
        {"amp", '&'}, {"lt", '<'}, {"gt", '>'}, {"quot", '"'}, {"apos", '\''}};
    const std::string_view raw = pop_xml_element(xml, name).value_or("");
    std::string text;
    for (size_t i = 0; i < raw.size(); ++i) {
        // A reference is a name or a number between `&` and `;`. Anything else is copied as it is.
        const size_t length = raw[i] == '&' ? raw.substr(i + 1, 8).find(';') : raw.npos;
        const std::string_view entity = length == raw.npos ? "" : raw.substr(i + 1, length);
        uint8_t code = kEntities.contains(entity) ? kEntities.at(entity) : 0;
        const bool is_hex = entity.starts_with("#x");
        if (entity.starts_with('#') && !parse_digits(entity.substr(is_hex ? 2 : 1), is_hex ? 16 : 10, code)) code = 0;
        const bool is_reference = code > 0 && code < 128;  // Servers write other characters as UTF-8.
        text += is_reference ? static_cast<char>(code) : raw[i];
        if (is_reference) i += length + 1;
    }
    return text;
}

bool is_temporary_s3_error(long status, std::string_view code) {
    // The AWS SDKs retry the codes for throttling with any status. The others mean a timeout or a garbled upload.
    constexpr std::string_view kCodes =
        " BandwidthLimitExceeded EC2ThrottledException LimitExceededException PriorRequestNotComplete "
        "ProvisionedThroughputExceededException RequestLimitExceeded RequestThrottled RequestThrottledException "
        "SlowDown ThrottledException Throttling ThrottlingException TooManyRequestsException "
        "TransactionInProgressException "
        "OperationAborted RequestTimeout RequestTimeoutException BadDigest IncompleteBody XAmzContentSHA256Mismatch ";
    if (kCodes.find(fmt::format(" {} ", code)) != kCodes.npos) return true;

    // S3 reports an internal error with status 200 if it has already sent that status. The statuses 501 and 505 mean
    // that the server lacks a feature.
    if (status == 200) return !code.empty();
    if (status >= 500) return status != 501 && status != 505;
    return status == 408 || status == 429;
}

std::optional<S3Page> parse_s3_page(std::string_view xml, std::string_view prefix) {
    if (xml.find("<ListBucketResult") == xml.npos || xml.find("</ListBucketResult>") == xml.npos) return std::nullopt;

    // A page must either say that it is the last or name the next one. Otherwise a listing could end early unnoticed.
    S3Page page;
    const std::string truncated = xml_text(xml, "IsTruncated");
    if (truncated == "true") page.next_token = xml_text(xml, "NextContinuationToken");
    if (truncated != "false" && page.next_token.empty()) return std::nullopt;

    const bool is_encoded = xml_text(xml, "EncodingType") == "url";
    while (const auto entry = pop_xml_element(xml, "Contents")) {
        ObjectInfo& object = page.objects.emplace_back(ObjectInfo{xml_text(*entry, "Key")});
        if (is_encoded) object.name = decode_listed_key(object.name);
        if (object.name.empty() || !object.name.starts_with(prefix)) return std::nullopt;
        if (!parse_digits(xml_text(*entry, "Size"), 10, object.bytes)) return std::nullopt;
        object.cold_class = parse_cold_class(*entry);
    }
    // An element that remains is malformed, and skipping it would hide an object.
    if (xml.find("<Contents") != xml.npos) return std::nullopt;

    // Servers that store objects in directories list `a/b` before `a-b`.
    std::sort(page.objects.begin(), page.objects.end(), [](const auto& a, const auto& b) { return a.name < b.name; });
    return page;
}

}  // namespace raftd::backup
