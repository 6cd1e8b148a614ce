#include "gate/entrance.h"

#include <algorithm>

#include "conf/units.h"

namespace raftd::gate {
namespace {

constexpr std::string_view kScheme = "://";

/// `HOST:PORT` or `HOST` without its port and in lower case; brackets stay.
std::string host_in(std::string_view authority) {
    const size_t bracket = authority.rfind(']');
    const size_t colon = authority.rfind(':');
    if (colon != std::string_view::npos && (bracket == std::string_view::npos || colon > bracket))
        authority = authority.substr(0, colon);
    return in_lower_case(authority);
}

std::optional<Problem> refusal_of_host(const io::HttpRequest& request) {
    const auto named = std::count_if(request.fields.begin(), request.fields.end(),
                                     [](const auto& field) { return field.first == "host"; });
    if (named == 1) return std::nullopt;
    return Problem{400, error(Errc::bad_input, "a request names its Host once")};
}

std::string_view authority_of(std::string_view url) {
    const size_t scheme = url.find(kScheme);
    if (scheme == std::string_view::npos) return {};
    url.remove_prefix(scheme + kScheme.size());
    return url.substr(0, url.find('/'));
}

bool is_named(const std::string& host, std::span<const std::string> hosts) {
    return std::any_of(hosts.begin(), hosts.end(),
                       [&](const std::string& one) { return host_in(one) == host; });
}

Problem unknown_visitor(std::string what) {
    return {401,
            error(Errc::denied, std::move(what),
                  "show a client's certificate, or `Authorization: Bearer TOKEN`; raftctl tls token NAME "
                  "--rights read makes a token")};
}

/// Whether a page elsewhere has sent this. Browsers show certificates by themselves, so a certificate doesn't
/// say that its owner wants this. No page elsewhere can send a token.
bool is_foreign(const io::HttpRequest& request) {
    const std::string_view site = request.field("sec-fetch-site"), origin = request.field("origin");
    if (!site.empty() && site != "same-origin" && site != "none") return true;
    return !origin.empty() && authority_of(origin) != request.field("host");
}

/// Members know the gate, not its visitors. Where they would let the gate change a cursor that holds records
/// back, the gate does what they would do with the visitor: only the reader that the cursor is named after
/// may move it on. Which cursors hold may change at any moment, so it is the same for all.
Right right_for(const Call& call, const Certified& own, const std::string& visitor) {
    const Does does = call.route->does;
    if (does != Does::set_cursor && does != Does::delete_cursor) return *call.route->needs;
    if (call.flag("hold") || call.has("hold_max")) return Right::admin;
    const bool lets_gate = own.rights.admin || call.item == own.name;
    const bool moves_own = call.flag("advance") && call.item == visitor;
    return lets_gate && !moves_own ? Right::admin : *call.route->needs;
}

/// Nothing: `token` is one of those that the gate knows.
std::optional<Problem> refusal_of_token(const Guard& guard, std::string_view shown, conf::Token& token) {
    constexpr std::string_view kBearer = "bearer ";
    if (in_lower_case(shown.substr(0, kBearer.size())) != kBearer)
        return unknown_visitor("`Authorization` isn't `Bearer TOKEN`");
    if (!guard.tokens) {
        Problem problem{503, error(Errc::unavailable, "this gate can't read its file of tokens",
                                   "raftgate.log says why; certificates still work")};
        problem.retry_after_s = 1;
        return problem;
    }
    const conf::Token* found = conf::find_token(*guard.tokens, shown.substr(kBearer.size()));
    if (found == nullptr) return unknown_visitor("this token isn't known here, or was revoked");
    token = *found;
    return std::nullopt;
}

}  // namespace

std::optional<Problem> refusal_of_visitor(const Guard& guard, const io::HttpRequest& request, Call& call,
                                          conf::Token& token) {
    if (auto problem = refusal_of_host(request)) return problem;
    call.rights = {};
    if (!call.route->needs) return std::nullopt;
    Certified who;
    if (const std::string_view shown = request.field("authorization"); !shown.empty()) {
        if (auto problem = refusal_of_token(guard, shown, token)) return problem;
        who = {guard.own.cluster, NodeId{}, token.rights, token.name};
    } else if (!request.certified) {
        return unknown_visitor("this gate wants to know who asks");
    } else if (is_foreign(request)) {
        return Problem{403, error(Errc::denied, "a page elsewhere may not use your certificate",
                                  "open this gate's own page, or send a token")};
    } else {
        who = *request.certified;
    }
    const Right needed = right_for(call, guard.own, who.name);
    const std::string right(name_of(needed));
    if (!may(who.rights, needed))
        return Problem{
            403, denied(who, needed, "raftctl tls token NAME --rights " + right + " makes a token that may")};
    if (!may(guard.own.rights, needed))
        return Problem{403, error(Errc::denied,
                                  "this gate itself may only " + text_of(guard.own.rights) +
                                      ": this needs the right " + right,
                                  "raftctl tls gate " + guard.own.name + " --rights " + right)};
    call.rights = who.rights;
    call.caller = who.name;
    return std::nullopt;
}

std::string in_lower_case(std::string_view text) {
    std::string lower(text);
    for (char& c : lower)
        if (c >= 'A' && c <= 'Z') c = static_cast<char>(c + 32);
    return lower;
}

std::string_view path_of(std::string_view target) {
    if (target.starts_with('/') || target.find(kScheme) == std::string_view::npos) return target;
    const std::string_view authority = authority_of(target);
    const auto behind = static_cast<size_t>(authority.data() - target.data()) + authority.size();
    return behind == target.size() ? "/" : target.substr(behind);
}

bool is_allowed_origin(std::string_view origin, std::span<const std::string> hosts,
                       std::span<const std::string> origins) {
    const std::string_view authority = authority_of(origin);
    if (authority.empty()) return false;
    return is_named(host_in(authority), hosts) ||
           std::ranges::any_of(origins, [&](const std::string& one) { return in_lower_case(one) == origin; });
}

std::optional<Problem> refusal_at_entrance(const io::HttpRequest& request, std::span<const std::string> hosts,
                                           std::span<const std::string> origins) {
    if (auto problem = refusal_of_host(request)) return problem;
    const std::string_view target = request.target;
    const std::string_view authority = target.starts_with('/') ? request.field("host") : authority_of(target);
    const std::string host = host_in(authority);
    if (!conf::is_loopback(host + ":1") && !is_named(host, hosts))
        return Problem{421, error(Errc::denied, "this is no gate of `" + host.substr(0, 200) + "`",
                                  "add the name to `hosts` in gateway.toml, or pass --host NAME")};
    const std::string_view origin = request.field("origin");
    if (is_allowed_origin(origin, hosts, origins)) return std::nullopt;
    // A picture or a link of a page elsewhere is a GET without an origin. To ask what became of a batch may
    // end its producer.
    const std::string_view site = request.field("sec-fetch-site");
    const bool settles = target.find("/v1/producers/") != std::string_view::npos;
    if (settles && !site.empty() && site != "same-origin" && site != "none")
        return Problem{403, error(Errc::denied, "a page elsewhere may not ask about producers")};
    if ((request.method == "GET" && !settles) || origin.empty()) return std::nullopt;
    const std::string_view from = authority_of(origin);
    if (!from.empty() && from == authority) return std::nullopt;
    return Problem{
        403, error(Errc::denied, "a page of " + std::string(origin.substr(0, 200)) + " may not write here",
                   "add the origin to `origins` in gateway.toml")};
}

}  // namespace raftd::gate
