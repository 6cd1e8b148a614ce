#include "gateway/http/auth.h"

#include <algorithm>

#include "base/byte_order_mark.h"
#include "base/format.h"
#include "base/host_name.h"
#include "base/text.h"
#include "conf/origin.h"
#include "conf/units.h"

namespace raftd::gateway {
namespace {

constexpr std::string_view kSchemeSeparator = "://";

/// Returns the host of `HOST:PORT` or `HOST` as a canonical_host(). Keeps the brackets of an IPv6 address.
std::string extract_host(std::string_view authority) {
    const size_t bracket = authority.rfind(']');
    const size_t colon = authority.rfind(':');
    if (colon != std::string_view::npos && (bracket == std::string_view::npos || colon > bracket))
        authority = authority.substr(0, colon);
    return canonical_host(authority);
}

std::optional<HttpError> check_host_header(const io::HttpRequest& request) {
    const auto host_headers =
        std::ranges::count_if(request.headers, [](const auto& field) { return field.first == "host"; });
    if (host_headers == 1) return std::nullopt;
    return bad_request("the request must have exactly one Host header");
}

std::string_view extract_authority(std::string_view url) {
    const size_t scheme = url.find(kSchemeSeparator);
    if (scheme == std::string_view::npos) return {};
    url.remove_prefix(scheme + kSchemeSeparator.size());
    return url.substr(0, url.find('/'));
}

/// Returns true if a page at `origin` has the host and port `authority`, to which a proxy may have added the default
/// port.
bool has_authority(std::string_view origin, std::string_view authority) {
    const size_t scheme = origin.find(kSchemeSeparator);
    if (scheme == std::string_view::npos) return false;
    const auto own = conf::canonical_origin(fmt::format("{}://{}", origin.substr(0, scheme), authority));
    return own && own == conf::canonical_origin(origin);
}

bool is_allowed_host(const std::string& host, std::span<const std::string> hosts) {
    return std::ranges::any_of(hosts, [&](const std::string& allowed) { return extract_host(allowed) == host; });
}

/// Returns true if a web page of a stranger cannot have `host` as its origin, which rules out DNS rebinding: `host`
/// is an IP address, a name that only a local resolver knows, or one of the gateway's own names.
bool is_own_host(const std::string& host, const conf::GatewaySettings& settings) {
    return host.find('.') == host.npos || host.find_first_not_of("0123456789.") == host.npos ||
           is_allowed_host(host, settings.own_hosts);
}

HttpError unauthenticated_error(std::string message) {
    return {401, error(Errc::denied, std::move(message),
                       "present a client certificate or send `Authorization: Bearer TOKEN`; raftctl token "
                       "create --help explains how to create a token")};
}

/// Returns true if a page from another origin sent the request. Browsers present client certificates
/// automatically, so a certificate does not prove that its owner intended the request. Browsers never add a
/// token automatically.
bool is_cross_origin(const io::HttpRequest& request) {
    const std::string_view site = request.header("sec-fetch-site"), origin = request.header("origin");
    if (!site.empty() && site != "same-origin" && site != "none") return true;
    return !origin.empty() && !has_authority(origin, request.header("host"));
}

/// Returns the permission that the request needs. Only the leader knows whether a cursor already has a hold, and it
/// applies that rule to both the gateway and the caller that the request names.
Permission required_permission(const ParsedRequest& parsed) {
    const bool sets_hold =
        parsed.route->operation == Operation::set_cursor && (parsed.flag("hold") || parsed.has("hold_max"));
    return sets_hold ? Permission::admin : *parsed.route->permission;
}

/// Fails with `denied` unless `caller` has the permission `needed` for everything that the request names. An operation
/// that is not listed here concerns the entire cluster, so no limited caller may use it.
Result<void> check_caller(const ParsedRequest& parsed, const Principal& caller, Permission needed) {
    const std::string topic = parsed.text("topic");
    const auto check = [&](Permission action, Subject subject) -> Result<void> {
        if (has_permission(caller.permissions, action, subject)) return {};
        return permission_error(
            caller, action,
            fmt::format("raftctl token create NAME --permissions {} creates a token with this permission",
                        name_of(needed)),
            subject);
    };

    if (!caller.permissions.is_limited()) return check(needed, {});
    switch (parsed.route->operation) {
        // The handler checks the topic of each line.
        case Operation::append:
            return parsed.has_topics_in_body() ? check(needed, Subject::some()) : check(needed, topic);
        case Operation::append_list: return check(needed, Subject::some());  // see authorize_item()
        case Operation::read_records:
        case Operation::get_record:
        case Operation::trim: return check(needed, topic);
        case Operation::get_topic:
            return check(parsed.flag("first") ? needed : Permission::describe, parsed.path_param);
        case Operation::create_topic:
        case Operation::delete_topic: return check(needed, parsed.path_param);
        // The leader filters the results of these requests, or finds the names that remain to be checked.
        case Operation::list_topics: return check(Permission::describe, Subject::some());
        case Operation::open_producer:
        case Operation::get_producer:
        case Operation::close_producer:
        case Operation::get_retention: return check(needed, Subject::some());
        case Operation::list_groups:
        case Operation::list_cursors:
            TRY_VOID(check(Permission::cursor, Subject::some()));
            return topic.empty() ? Result<void>() : check(needed, topic);
        case Operation::get_cursor:
        case Operation::delete_cursor:
            TRY_VOID(check(Permission::cursor, parsed.path_param));
            return topic.empty() ? Result<void>() : check(needed, topic);
        case Operation::set_cursor: TRY_VOID(check(Permission::cursor, parsed.path_param)); return check(needed, topic);
        default: return check(needed, {});
    }
}

/// Returns the response for an error of TokenVerifier.
HttpError verification_error(const Error& cause) {
    if (cause.code == Errc::denied) return unauthenticated_error(cause.message);
    return {.status = 503, .error = cause, .retry_after_s = 1};
}

/// Looks up the bearer token in an Authorization header. Sets the caller of `parsed` and returns std::nullopt if the
/// token is valid.
std::optional<HttpError> authenticate_token(const AuthConfig& auth, std::string_view header, Instant arrived_at,
                                            ParsedRequest& parsed) {
    constexpr std::string_view kBearer = "bearer ";
    if (to_lower(header.substr(0, kBearer.size())) != kBearer)
        return unauthenticated_error("invalid Authorization header: expected `Bearer TOKEN`");

    // Several spaces may follow the scheme (RFC 9110, section 11.4). A token often comes straight from a file.
    header.remove_prefix(std::min(header.find_first_not_of(' ', kBearer.size()), header.size()));
    const std::string_view token = strip_utf8_mark(header);
    if (is_utf16(token)) return unauthenticated_error(fmt::format("the token {}", kUtf16Problem));
    Result<VerifiedToken> verified = auth.tokens.verify(token, arrived_at, allows_stale_tokens(parsed));
    if (!verified) return verification_error(verified.error());
    parsed.credential_id = verified->id;
    parsed.caller = std::move(verified->holder);
    return std::nullopt;
}

}  // namespace

bool allows_stale_tokens(const ParsedRequest& parsed) {
    switch (parsed.route->operation) {
        case Operation::read_records:
        case Operation::get_record: return parsed.flag("stale");
        case Operation::status:
        case Operation::why:
        case Operation::events:
        case Operation::history:
        case Operation::watch:
        case Operation::metrics: return true;
        default: return false;
    }
}

std::optional<HttpError> authorize(const AuthConfig& auth, const io::HttpRequest& request, ParsedRequest& parsed,
                                   Instant arrived_at) {
    if (auto http_error = check_host_header(request)) return http_error;

    parsed.caller = kAnonymousCaller;
    if (!parsed.route->permission) return std::nullopt;

    if (const std::string_view header = request.header("authorization"); !header.empty()) {
        if (auto http_error = authenticate_token(auth, header, arrived_at, parsed)) return http_error;
    } else if (!request.principal) {
        return unauthenticated_error("authentication required");
    } else if (is_cross_origin(request)) {
        return HttpError{403, error(Errc::denied, "cross-origin requests cannot authenticate with a client certificate",
                                    "use the gateway's own dashboard, or send a token")};
    } else {
        const Result<void> verified = auth.tokens.verify_key(request.principal->key_id, allows_stale_tokens(parsed));
        // Monitoring must work without a leader, so the handler of /metrics asks the members if the gateway cannot
        // tell.
        const bool is_left_to_handler =
            !verified && verified.error().code == Errc::unavailable && parsed.route->operation == Operation::metrics;
        if (!verified && !is_left_to_handler) return verification_error(verified.error());
        parsed.credential_id = request.principal->key_id;
        parsed.caller = std::make_shared<const Principal>(*request.principal);
    }

    // Both the caller and the gateway need the permission (docs/internals/design.md#authentication).
    const Principal& principal = *parsed.caller;
    const Permission needed = required_permission(parsed);
    const std::string permission_name(name_of(needed));
    if (const Result<void> allowed = check_caller(parsed, principal, needed); !allowed)
        return HttpError{403, allowed.error()};
    if (!has_permission(auth.self.permissions, needed))
        return HttpError{
            403, error(Errc::denied,
                       fmt::format("the gateway's own certificate lacks the {} permission; it has only {}",
                                   permission_name, text_of(auth.self.permissions)),
                       fmt::format("raftctl tls gateway {} --permissions {}", auth.self.name, permission_name))};
    return std::nullopt;
}

std::optional<HttpError> authorize_item(const ParsedRequest& item) {
    const Result<void> allowed = check_caller(item, *item.caller, *item.route->permission);
    return allowed ? std::nullopt : std::optional(HttpError{403, allowed.error()});
}

std::string_view strip_authority(std::string_view target) {
    if (target.starts_with('/') || target.find(kSchemeSeparator) == std::string_view::npos) return target;
    const std::string_view authority = extract_authority(target);
    const auto path_offset = static_cast<size_t>(authority.data() - target.data()) + authority.size();
    return path_offset == target.size() ? "/" : target.substr(path_offset);
}

bool is_allowed_origin(std::string_view origin, std::span<const std::string> origins) {
    return std::ranges::find(origins, origin) != origins.end();
}

std::optional<HttpError> check_host_and_origin(const io::HttpRequest& request, const conf::GatewaySettings& settings) {
    if (auto http_error = check_host_header(request)) return http_error;

    const std::string_view target = request.target;
    const std::string_view authority = target.starts_with('/') ? request.header("host") : extract_authority(target);
    const std::string host = extract_host(authority);
    const bool is_own = conf::is_loopback(host + ":1") || (settings.is_exposed && is_own_host(host, settings));
    if (!is_own && !is_allowed_host(host, settings.hosts))
        return HttpError{421, error(Errc::denied, fmt::format("the host `{}` is not allowed", host.substr(0, 200)),
                                    "add the name to `hosts` in gateway.toml (in a container, to RAFTD_GATEWAY_HOSTS), "
                                    "or pass --host NAME")};

    const std::string_view origin = request.header("origin");
    if (is_allowed_origin(origin, settings.origins)) return std::nullopt;

    // An image or a link on another site causes a GET without an Origin header. A producer query is not a
    // safe GET, because resolving a batch can fence its producer.
    const std::string_view site = request.header("sec-fetch-site");
    const bool is_producer_query = target.find("/v1/producers/") != std::string_view::npos;
    const bool is_from_other_origin = !site.empty() && site != "same-origin" && site != "none";
    if (is_producer_query && is_from_other_origin)
        return HttpError{403, error(Errc::denied, "cross-origin producer queries are not allowed")};

    if ((request.method == "GET" && !is_producer_query) || origin.empty()) return std::nullopt;
    if (has_authority(origin, authority)) return std::nullopt;
    // A reverse proxy can replace the Host header. Only the browser can then tell the proxy's pages from those on
    // another port of its host. The name must still be allowed, because DNS rebinding also yields `same-origin`.
    if (site == "same-origin" && is_allowed_host(extract_host(extract_authority(origin)), settings.hosts))
        return std::nullopt;
    return HttpError{
        403, error(Errc::denied, fmt::format("cross-origin writes from {} are not allowed", origin.substr(0, 200)),
                   "add the origin to `origins` in gateway.toml")};
}

}  // namespace raftd::gateway
