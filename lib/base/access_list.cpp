#include "base/access_list.h"

#include <algorithm>

namespace raftd {
namespace {

std::string_view trim_spaces(std::string_view text) {
    text.remove_prefix(std::min(text.find_first_not_of(' '), text.size()));
    return text.substr(0, text.find_last_not_of(' ') + 1);
}

bool looks_like_ip_address(std::string_view name) {
    const bool is_ipv6 = std::ranges::count(name, ':') >= 2;
    return !name.empty() && name.find_first_not_of(is_ipv6 ? "0123456789abcdefABCDEF:." : "0123456789.") == name.npos;
}

}  // namespace

bool is_dns_pattern(std::string_view name) {
    constexpr std::string_view kAllowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_.";
    if (name.starts_with("*.")) name.remove_prefix(2);
    return !name.empty() && name.front() != '.' && name.find_first_not_of(kAllowed) == name.npos &&
           !looks_like_ip_address(name);
}

Result<void> AccessList::add(Role role, std::string_view text) {
    constexpr const char* kSyntax[] = {"a host name, such as *.raftd.example.org",
                                       "NAME or NAME=PERMISSIONS, such as edge.example.org",
                                       "NAME=PERMISSIONS, such as app.example.org=append+read"};

    while (!trim_spaces(text).empty()) {
        const std::string_view item = text.substr(0, text.find(','));
        text.remove_prefix(std::min(item.size() + 1, text.size()));
        const size_t equals = item.find('=');
        const std::string_view pattern = trim_spaces(item.substr(0, equals));

        // A member's entry must not state permissions, and a client's must. A gateway's may, but cannot have grants.
        std::optional<Permissions> permissions;
        if (equals != item.npos && role != Role::member)
            permissions = parse_permissions(trim_spaces(item.substr(equals + 1)));
        else if (equals == item.npos && role != Role::client)
            permissions = Permissions{.read = true, .append = true, .admin = role == Role::member};
        if (permissions && permissions->is_limited() && role == Role::gateway) permissions.reset();

        if (!permissions || !(is_dns_pattern(pattern) || looks_like_ip_address(pattern)))
            return error(Errc::bad_input, "invalid entry `" + std::string(trim_spaces(item)) + "`: expected " +
                                              kSyntax[static_cast<size_t>(role)]);
        entries_.push_back({role, std::string(pattern), *permissions});
    }
    return {};
}

bool AccessList::has_members() const { return std::ranges::count(entries_, Role::member, &Entry::role) != 0; }

std::optional<Principal> AccessList::identify(const std::vector<std::string>& hosts, bool members_only) const {
    std::optional<Principal> principal;
    std::optional<Role> role = members_only ? std::optional(Role::member) : std::nullopt;
    for (const Entry& entry : entries_)
        for (const std::string& host : hosts) {
            // The first match decides the role. Later matches only add hosts of that role.
            if (role.value_or(entry.role) != entry.role || !matches_host(entry.pattern, host)) continue;
            role = entry.role;
            if (!principal) principal = {{}, NodeId{}, entry.permissions, host, entry.role != Role::client};
            if (std::ranges::count(principal->hosts, host) == 0) principal->hosts.push_back(host);
        }
    return principal;
}

Result<void> check_own_host(const Principal& principal, const std::string& host, const std::string& dir) {
    if (principal.hosts.empty() || is_issued_for(principal, host)) return {};
    return error(Errc::bad_input,
                 dir + ": the certificate identifies the member " + principal.hosts.front() +
                     ", but this member's host is " + host,
                 "request a certificate for " + host + ", and list that name in `members` under [tls]");
}

}  // namespace raftd
