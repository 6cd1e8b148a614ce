#include "base/principal.h"

#include <algorithm>
#include <charconv>

#include "base/uuid.h"

namespace raftd {
namespace {

constexpr std::string_view kUriScheme = "raftd://";
constexpr size_t kClientNameMax = 64;

bool is_valid_client_name(std::string_view text) {
    constexpr std::string_view kAllowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_.";
    return !text.empty() && text.size() <= kClientNameMax && text.find_first_not_of(kAllowed) == std::string_view::npos;
}

/// Removes and returns the text before the first `delimiter`, and drops the delimiter. Consumes all of `text`
/// if there is no delimiter.
std::string_view take_until(std::string_view& text, char delimiter) {
    const std::string_view word = text.substr(0, text.find(delimiter));
    text.remove_prefix(std::min(text.size(), word.size() + 1));
    return word;
}

}  // namespace

std::string text_of(const Permissions& permissions) {
    if (permissions.admin) return "admin";
    if (permissions.append && permissions.read) return "append+read";
    if (permissions.append) return "append";
    return permissions.read ? "read" : "";
}

std::optional<Permissions> parse_permissions(std::string_view text) {
    Permissions permissions;
    do {
        const std::string_view word = take_until(text, '+');
        if (word == "admin")
            permissions = Permissions::all();
        else if (word == "append")
            permissions.append = true;
        else if (word == "read")
            permissions.read = true;
        else
            return std::nullopt;
    } while (!text.empty());
    return permissions;
}

std::string_view name_of(Permission permission) {
    switch (permission) {
        case Permission::any: return "any";
        case Permission::read: return "read";
        case Permission::append: return "append";
        case Permission::admin: return "admin";
    }
    return "?";
}

bool has_permission(const Permissions& permissions, Permission required) {
    switch (required) {
        case Permission::any: return true;
        case Permission::read: return permissions.read || permissions.admin;
        case Permission::append: return permissions.append || permissions.admin;
        case Permission::admin: return permissions.admin;
    }
    return false;
}

Error permission_error(const Principal& principal, Permission required, std::string hint) {
    return error(Errc::denied,
                 "client " + principal.name + " lacks the " + std::string(name_of(required)) +
                     " permission (granted: " + text_of(principal.permissions) + ")",
                 std::move(hint));
}

bool matches_host(std::string_view pattern, std::string_view host) {
    if (pattern.starts_with("*.")) {
        const size_t dot = host.find('.');
        if (dot == 0 || dot == std::string_view::npos) return false;
        pattern.remove_prefix(1);
        host.remove_prefix(dot);
    }
    const auto lowercase = [](char c) { return c >= 'A' && c <= 'Z' ? c - 'A' + 'a' : c; };
    return !host.empty() && std::ranges::equal(pattern, host, {}, lowercase, lowercase);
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
        uint64_t id = 0;
        const auto [end, parse_error] = std::from_chars(uri.data(), uri.data() + uri.size(), id);
        if (parse_error != std::errc{} || end != uri.data() + uri.size() || id == 0) return std::nullopt;
        principal.member = NodeId{id};
        return principal;
    }
    if (kind != "client") return std::nullopt;
    const auto permissions = parse_permissions(take_until(uri, '/'));
    if (!permissions || !is_valid_client_name(uri)) return std::nullopt;
    principal.permissions = *permissions;
    principal.name = uri;
    return principal;
}

}  // namespace raftd
