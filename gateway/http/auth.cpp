#include "gateway/http/auth.h"

#include <algorithm>

#include "conf/units.h"

namespace raftd::gateway {
namespace {

constexpr std::string_view kSchemeSeparator = "://";

/// `HOST:PORT` or `HOST` without its port and in lower case; brackets stay.
std::string extract_host(std::string_view authority) {
    const size_t bracket = authority.rfind(']');
    const size_t colon = authority.rfind(':');
    if (colon != std::string_view::npos && (bracket == std::string_view::npos || colon > bracket))
        authority = authority.substr(0, colon);
    return to_lower(authority);
}

std::optional<HttpError> check_host_header(const io::HttpRequest& request) {
    const auto host_headers = std::count_if(request.headers.begin(), request.headers.end(),
                                            [](const auto& field) { return field.first == "host"; });
    if (host_headers == 1) return std::nullopt;
    return HttpError{400, error(Errc::bad_input, "a request names its Host once")};
}

std::string_view extract_authority(std::string_view url) {
    const size_t scheme = url.find(kSchemeSeparator);
    if (scheme == std::string_view::npos) return {};
    url.remove_prefix(scheme + kSchemeSeparator.size());
    return url.substr(0, url.find('/'));
}

bool is_allowed_host(const std::string& host, std::span<const std::string> hosts) {
    return std::any_of(hosts.begin(), hosts.end(),
                       [&](const std::string& allowed) { return extract_host(allowed) == host; });
}

HttpError unauthenticated_error(std::string message) {
    return {401,
            error(Errc::denied, std::move(message),
                  "show a client's certificate, or `Authorization: Bearer TOKEN`; raftctl tls token NAME "
                  "--rights read makes a token")};
}

/// Whether a page elsewhere has sent this. Browsers show certificates by themselves, so a certificate doesn't
/// say that its owner wants this. No page elsewhere can send a token.
bool is_cross_origin(const io::HttpRequest& request) {
    const std::string_view site = request.header("sec-fetch-site"), origin = request.header("origin");
    if (!site.empty() && site != "same-origin" && site != "none") return true;
    return !origin.empty() && extract_authority(origin) != request.header("host");
}

/// Members know the gate, not its visitors. Where they would let the gate change a cursor that holds records
/// back, the gate does what they would do with the visitor: only the reader that the cursor is named after
/// may move it on. Which cursors hold may change at any moment, so it is the same for all.
Permission required_permission(const ParsedRequest& parsed, const Principal& self,
                               const std::string& caller) {
    const Operation operation = parsed.route->operation;
    if (operation != Operation::set_cursor && operation != Operation::delete_cursor)
        return *parsed.route->permission;
    if (parsed.flag("hold") || parsed.has("hold_max")) return Permission::admin;
    const bool gateway_can_change = self.permissions.admin || parsed.path_param == self.name;
    const bool advances_own_cursor = parsed.flag("advance") && parsed.path_param == caller;
    return gateway_can_change && !advances_own_cursor ? Permission::admin : *parsed.route->permission;
}

/// Nothing: `token` is one of those that the gate knows.
std::optional<HttpError> authenticate_token(const AuthConfig& auth, std::string_view header,
                                            conf::Token& token) {
    constexpr std::string_view kBearer = "bearer ";
    if (to_lower(header.substr(0, kBearer.size())) != kBearer)
        return unauthenticated_error("`Authorization` isn't `Bearer TOKEN`");
    if (!auth.tokens) {
        HttpError http_error{503, error(Errc::unavailable, "this gate can't read its file of tokens",
                                        "raftgate.log says why; certificates still work")};
        http_error.retry_after_s = 1;
        return http_error;
    }
    const conf::Token* match = conf::find_token(*auth.tokens, header.substr(kBearer.size()));
    if (match == nullptr) return unauthenticated_error("this token isn't known here, or was revoked");
    token = *match;
    return std::nullopt;
}

}  // namespace

std::optional<HttpError> authorize(const AuthConfig& auth, const io::HttpRequest& request,
                                   ParsedRequest& parsed, conf::Token& token) {
    if (auto http_error = check_host_header(request)) return http_error;
    parsed.permissions = {};
    if (!parsed.route->permission) return std::nullopt;
    Principal principal;
    if (const std::string_view header = request.header("authorization"); !header.empty()) {
        if (auto http_error = authenticate_token(auth, header, token)) return http_error;
        principal = {auth.self.cluster, NodeId{}, token.permissions, token.name};
    } else if (!request.principal) {
        return unauthenticated_error("this gate wants to know who asks");
    } else if (is_cross_origin(request)) {
        return HttpError{403, error(Errc::denied, "a page elsewhere may not use your certificate",
                                    "open this gate's own page, or send a token")};
    } else {
        principal = *request.principal;
    }
    const Permission needed = required_permission(parsed, auth.self, principal.name);
    const std::string permission_name(name_of(needed));
    if (!has_permission(principal.permissions, needed))
        return HttpError{403, permission_error(principal, needed,
                                               "raftctl tls token NAME --rights " + permission_name +
                                                   " makes a token that may")};
    if (!has_permission(auth.self.permissions, needed))
        return HttpError{403, error(Errc::denied,
                                    "this gate itself may only " + text_of(auth.self.permissions) +
                                        ": this needs the right " + permission_name,
                                    "raftctl tls gate " + auth.self.name + " --rights " + permission_name)};
    parsed.permissions = principal.permissions;
    parsed.caller = principal.name;
    return std::nullopt;
}

std::string to_lower(std::string_view text) {
    std::string lower(text);
    for (char& c : lower)
        if (c >= 'A' && c <= 'Z') c = static_cast<char>(c + 32);
    return lower;
}

std::string_view strip_authority(std::string_view target) {
    if (target.starts_with('/') || target.find(kSchemeSeparator) == std::string_view::npos) return target;
    const std::string_view authority = extract_authority(target);
    const auto path_offset = static_cast<size_t>(authority.data() - target.data()) + authority.size();
    return path_offset == target.size() ? "/" : target.substr(path_offset);
}

bool is_allowed_origin(std::string_view origin, std::span<const std::string> hosts,
                       std::span<const std::string> origins) {
    const std::string_view authority = extract_authority(origin);
    if (authority.empty()) return false;
    return is_allowed_host(extract_host(authority), hosts) ||
           std::ranges::any_of(origins,
                               [&](const std::string& allowed) { return to_lower(allowed) == origin; });
}

std::optional<HttpError> check_host_and_origin(const io::HttpRequest& request,
                                               std::span<const std::string> hosts,
                                               std::span<const std::string> origins) {
    if (auto http_error = check_host_header(request)) return http_error;
    const std::string_view target = request.target;
    const std::string_view authority =
        target.starts_with('/') ? request.header("host") : extract_authority(target);
    const std::string host = extract_host(authority);
    if (!conf::is_loopback(host + ":1") && !is_allowed_host(host, hosts))
        return HttpError{421, error(Errc::denied, "this is no gate of `" + host.substr(0, 200) + "`",
                                    "add the name to `hosts` in gateway.toml, or pass --host NAME")};
    const std::string_view origin = request.header("origin");
    if (is_allowed_origin(origin, hosts, origins)) return std::nullopt;
    // A picture or a link of a page elsewhere is a GET without an origin. To ask what became of a batch may
    // end its producer.
    const std::string_view site = request.header("sec-fetch-site");
    const bool is_producer_query = target.find("/v1/producers/") != std::string_view::npos;
    if (is_producer_query && !site.empty() && site != "same-origin" && site != "none")
        return HttpError{403, error(Errc::denied, "a page elsewhere may not ask about producers")};
    if ((request.method == "GET" && !is_producer_query) || origin.empty()) return std::nullopt;
    const std::string_view origin_authority = extract_authority(origin);
    if (!origin_authority.empty() && origin_authority == authority) return std::nullopt;
    return HttpError{
        403, error(Errc::denied, "a page of " + std::string(origin.substr(0, 200)) + " may not write here",
                   "add the origin to `origins` in gateway.toml")};
}

}  // namespace raftd::gateway
