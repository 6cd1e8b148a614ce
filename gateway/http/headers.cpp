// Rejects headers that would change the meaning of a request if the gateway supported them.
#include <algorithm>

#include "base/format.h"
#include "base/text.h"
#include "gateway/http/auth.h"
#include "gateway/http/request_handler.h"

namespace raftd::gateway {
namespace {

struct UnsupportedHeader {
    std::string_view name;
    int status;
    std::string_view harmless_value;  // empty if no value is harmless
    const char* hint;
};

constexpr const char* kSendPlainBody = "send the body without compression or encoding";
constexpr std::string_view kIdHeader = "idempotency-key";
constexpr const char* kUseId =
    "send Idempotency-Key with POST /v1/records, or the parameter `id` in each item of POST /v1/appends";
constexpr const char* kUseCondition = "use the parameter `expect_lsn` or `precondition`";
constexpr const char* kUseKeyCondition = "use the parameter `expect_key_lsn`, which is 0 for a key without a value";

constexpr UnsupportedHeader kUnsupportedHeaders[] = {
    {"content-encoding", 415, "identity", kSendPlainBody},
    {"content-transfer-encoding", 415, "binary", kSendPlainBody},
    {"transfer-encoding", 415, "chunked", kSendPlainBody},
    {"content-range", 400, {}, "send whole records in each request"},
    {kIdHeader, 400, {}, kUseId},
    {"x-idempotency-key", 400, {}, kUseId},
    {"if-match", 400, {}, kUseCondition},
    {"if-none-match", 400, {}, kUseCondition},
    {"if-unmodified-since", 400, {}, kUseCondition},
    {"x-http-method-override", 400, {}, "send the request with the actual HTTP method"},
};

/// A body whose `Content-Type` contains one of these strings cannot be split at single delimiter bytes.
constexpr std::string_view kUnsplittableTypes[] = {"zip", "zstd", "x-xz", "utf-16", "utf-32"};

bool is_supported_type(const std::string& type, const ParsedRequest& parsed) {
    if (type.starts_with("multipart/")) return false;
    return !parsed.has("format") || std::ranges::none_of(kUnsplittableTypes, [&](std::string_view part) {
        return type.find(part) != std::string::npos;
    });
}

/// Returns what to use instead of `header` in the request `parsed`.
const char* hint_for(const UnsupportedHeader& header, const ParsedRequest& parsed) {
    const bool is_condition = header.hint == std::string_view(kUseCondition);
    return is_condition && parsed.has("record_key") ? kUseKeyCondition : header.hint;
}

HttpError unsupported_header_error(const std::string& name, const std::string& value, int status, const char* hint) {
    return {status, error(Errc::bad_input, Reason::unsupported_header,
                          fmt::format("the header `{}: {}` is not supported", name, value.substr(0, 100)), hint)};
}

/// Returns the text of a quoted string (RFC 8941, section 3.3.3), or `value` itself if it does not start with a quote.
/// Returns std::nullopt if the quoted string is malformed.
std::optional<std::string> unquote(std::string_view value) {
    if (!value.starts_with('"')) return std::string(value);

    std::string text;
    for (size_t at = 1; at < value.size(); ++at) {
        if (value[at] == '"') return at + 1 == value.size() ? std::optional(text) : std::nullopt;
        if (value[at] == '\\') {
            ++at;
            if (at == value.size() || (value[at] != '"' && value[at] != '\\')) break;
        }
        text += value[at];
    }
    return std::nullopt;
}

}  // namespace

Result<std::optional<std::string>> parse_append_id(const io::HttpRequest& request, const ParsedRequest& parsed) {
    std::optional<std::string> id;
    if (parsed.has("id")) id = parsed.text("id");

    for (const auto& [name, value] : request.headers) {
        if (name != kIdHeader) continue;
        std::optional<std::string> text = unquote(value);
        if (!text || text->empty())
            return error(Errc::bad_input, fmt::format("invalid value `{}` for Idempotency-Key", value.substr(0, 100)),
                         "send a text that is unique to this append, with or without double quotes around it");
        if (id && id != text)
            return error(Errc::bad_input, "the request has different IDs", "send one Idempotency-Key or one `id`");
        id = std::move(text);
    }
    return id;
}

std::optional<HttpError> check_headers(const io::HttpRequest& request, const ParsedRequest& parsed) {
    const bool accepts_body = has_body(*parsed.route);
    if (!accepts_body && request.body_bytes.value_or(0) != 0)
        return bad_request("this request does not accept a body", "pass the parameters in the URL");
    if (parsed.route->method == "GET") return std::nullopt;  // HTTP lets a server disregard Range and validators.

    for (const auto& [name, value] : request.headers) {
        if (name == kIdHeader && parsed.route->operation == Operation::append) continue;
        for (const UnsupportedHeader& header : kUnsupportedHeaders)
            if (name == header.name && !value.empty() && to_lower(value) != header.harmless_value)
                return unsupported_header_error(name, value, header.status, hint_for(header, parsed));
        if (accepts_body && name == "content-type" && !is_supported_type(to_lower(value), parsed))
            return unsupported_header_error(name, value, 415, kSendPlainBody);
    }
    return std::nullopt;
}

}  // namespace raftd::gateway
