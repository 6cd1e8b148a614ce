#include "base/principal.h"

#include <algorithm>
#include <charconv>
#include <tuple>

#include "base/host_name.h"
#include "base/topic.h"
#include "base/uuid.h"

namespace raftd {
namespace {

constexpr std::string_view kUriScheme = "raftd://";
constexpr size_t kClientNameMax = 64;
constexpr std::string_view kTopicsMaxPrefix = "topics:";

/// Removes and returns the text before the first `delimiter`, and drops the delimiter. Consumes all of `text`
/// if there is no delimiter.
std::string_view take_until(std::string_view& text, char delimiter) {
    const std::string_view word = text.substr(0, text.find(delimiter));
    text.remove_prefix(std::min(text.size(), word.size() + 1));
    return word;
}

/// Parses a positive decimal number. Returns 0 if `text` has any other form.
template <class Number>
Number parse_positive(std::string_view text) {
    Number number = 0;
    const auto [end, parse_error] = std::from_chars(text.data(), text.data() + text.size(), number);
    return parse_error == std::errc{} && end == text.data() + text.size() ? number : 0;
}

bool has_plain_permission(const Permissions& permissions, Permission required) {
    switch (required) {
        case Permission::any: return true;
        case Permission::read:
        case Permission::cursor: return permissions.read || permissions.admin;
        case Permission::append: return permissions.append || permissions.admin;
        case Permission::describe: return permissions.read || permissions.append || permissions.admin;
        case Permission::monitor: return permissions.monitor || permissions.read || permissions.admin;
        case Permission::admin: return permissions.admin;
    }
    return false;
}

/// Returns the name that a `cursor` grant has to match.
std::string_view without_group_prefix(std::string_view cursor) {
    return cursor.starts_with(kGroupCursorPrefix) ? cursor.substr(kGroupCursorPrefix.size()) : cursor;
}

bool is_allowed_by(const Grant& grant, Permission required, Subject subject) {
    if (required == Permission::any) return subject.is_some();
    // Every grant for a topic allows describing it. Any other action needs a grant for exactly that action.
    if (required == Permission::describe ? grant.action == Permission::cursor : grant.action != required) return false;
    if (subject.is_some()) return true;

    const bool is_cursor = required == Permission::cursor;
    const std::string_view name = is_cursor ? without_group_prefix(subject.name()) : subject.name();
    // Cursors have no partitions. A literal never contains `*`, so covers() also compares two patterns correctly.
    if (is_cursor && !grant.pattern.is_prefix()) return name == grant.pattern.text();
    return !name.empty() && grant.pattern.covers(name);
}

}  // namespace

std::string_view name_of(Permission permission) {
    switch (permission) {
        case Permission::any: return "any";
        case Permission::read: return "read";
        case Permission::append: return "append";
        case Permission::admin: return "admin";
        case Permission::cursor: return "cursor";
        case Permission::describe: return "describe";
        case Permission::monitor: return "monitor";
    }
    return "?";
}

Result<Grant> parse_grant(std::string_view text) {
    const std::string_view word = take_until(text, ':');
    for (const Permission action : {Permission::read, Permission::append, Permission::admin, Permission::cursor}) {
        if (word != name_of(action)) continue;
        TRY(pattern, Pattern::parse(text));
        return Grant{action, pattern};
    }
    return error(Errc::bad_input, "unknown action `" + std::string(word) + "`",
                 "use read, append, cursor or admin, followed by a colon and a pattern, such as 'read:order/*'");
}

std::string text_of(const Permissions& permissions) {
    if (permissions.admin) return "admin";
    if (permissions.read) return permissions.append ? "append+read" : "read";
    if (permissions.monitor) return permissions.append ? "append+monitor" : "monitor";
    if (permissions.append) return "append";

    std::string text;
    for (const Grant& grant : permissions.grants)
        text.append(text.empty() ? "" : "+").append(name_of(grant.action)).append(":").append(grant.pattern.text());
    if (permissions.topics_max != 0)
        text.append("+").append(kTopicsMaxPrefix).append(std::to_string(permissions.topics_max));
    return text;
}

std::optional<Permissions> parse_permissions(std::string_view text) {
    Permissions permissions;
    do {
        const std::string_view word = take_until(text, '+');
        if (word == "admin") {
            permissions.admin = permissions.append = permissions.read = true;
        } else if (word == "append") {
            permissions.append = true;
        } else if (word == "read") {
            permissions.read = true;
        } else if (word == "monitor") {
            permissions.monitor = true;
        } else if (word.starts_with(kTopicsMaxPrefix) && permissions.topics_max == 0) {
            permissions.topics_max = parse_positive<uint32_t>(word.substr(kTopicsMaxPrefix.size()));
            if (permissions.topics_max == 0) return std::nullopt;
        } else {
            Result<Grant> grant = parse_grant(word);
            if (!grant || permissions.grants.size() == kGrantsMax) return std::nullopt;
            permissions.grants.push_back(std::move(*grant));
        }
    } while (!text.empty());

    const bool has_plain = permissions.read || permissions.append || permissions.monitor;
    if (permissions.is_limited() && has_plain) return std::nullopt;
    if (permissions.read) permissions.monitor = false;  // equal permissions have equal fields
    if (permissions.topics_max != 0 && std::ranges::count(permissions.grants, Permission::append, &Grant::action) == 0)
        return std::nullopt;
    return permissions;
}

bool has_permission(const Permissions& permissions, Permission required, Subject subject) {
    if (!permissions.is_limited()) return has_plain_permission(permissions, required);
    return std::ranges::any_of(permissions.grants,
                               [&](const Grant& grant) { return is_allowed_by(grant, required, subject); });
}

Error permission_error(const Principal& principal, Permission required, std::string hint, Subject subject) {
    const bool is_limited = principal.permissions.is_limited();
    if (!is_limited && (required == Permission::describe || required == Permission::cursor))
        required = Permission::read;

    const std::string action(name_of(required)), name(subject.name().substr(0, kTopicNameBytesMax + 1));
    std::string problem = "lacks the " + action + " permission";
    if (is_limited && name.empty() && !subject.is_some()) {
        problem = "is limited to patterns, but the request concerns the entire log or the cluster";
        hint =
            "reads and appends must name a topic; other requests need a credential that was created with --permissions";
    } else if (is_limited) {
        if (required == Permission::describe) problem = "has no grant";
        problem += " for " + (name.empty() ? "any name" : name);
        hint = "use a name that a grant covers, or a credential with another --allow";
    }

    return error(Errc::denied,
                 "client " + principal.name + " " + problem + " (granted: " + text_of(principal.permissions) + ")",
                 std::move(hint));
}

bool Principal::operator==(const Principal& other) const {
    return std::tie(cluster, member, permissions, name, is_gateway, hosts) ==
           std::tie(other.cluster, other.member, other.permissions, other.name, other.is_gateway, other.hosts);
}

bool is_plain_name(std::string_view text) {
    constexpr std::string_view kAllowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_.";
    return !text.empty() && text.size() <= kClientNameMax && text.find_first_not_of(kAllowed) == std::string_view::npos;
}

bool matches_host(std::string_view pattern, std::string_view host) {
    const std::string wanted = canonical_host(pattern), name = canonical_host(host);
    if (!wanted.starts_with("*.")) return !name.empty() && name == wanted;
    const size_t dot = name.find('.');
    return dot != 0 && dot != std::string::npos && name.substr(dot) == wanted.substr(1);
}

bool is_issued_for(const Principal& principal, std::string_view host) {
    return std::ranges::any_of(principal.hosts, [&](const std::string& name) { return matches_host(name, host); });
}

std::string uri_of(const Principal& principal) {
    const std::string cluster = std::string(kUriScheme) + to_hex(principal.cluster);
    if (principal.member != NodeId{}) return cluster + "/member/" + std::to_string(raw(principal.member));
    return cluster + "/client/" + text_of(principal.permissions) + "/" + principal.name;
}

std::optional<Principal> parse_principal(std::string_view uri) {
    if (!uri.starts_with(kUriScheme)) return std::nullopt;
    uri.remove_prefix(kUriScheme.size());
    const auto cluster = parse_uuid(take_until(uri, '/'));
    if (!cluster) return std::nullopt;

    Principal principal{.cluster = *cluster};
    const std::string_view kind = take_until(uri, '/');
    if (kind == "member") {
        principal.member = NodeId{parse_positive<uint64_t>(uri)};
        return principal.member != NodeId{} ? std::optional(principal) : std::nullopt;
    }

    const size_t slash = uri.rfind('/');  // a pattern may contain slashes, but a name may not
    if (kind != "client" || slash == std::string_view::npos) return std::nullopt;
    const auto permissions = parse_permissions(uri.substr(0, slash));
    uri.remove_prefix(slash + 1);
    if (!permissions || !is_plain_name(uri)) return std::nullopt;

    principal.permissions = *permissions;
    principal.name = uri;
    return principal;
}

}  // namespace raftd
