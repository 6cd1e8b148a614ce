#include "io/asio/access_rules.h"

#include <pwd.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <charconv>
#include <optional>

#include "base/host_name.h"
#include "io/asio/socket_owners.h"

namespace raftd::io::asio {
namespace {

/// The users of the Debian package (debian/raftd.sysusers).
constexpr const char *kPackageMemberUser = "raftd", *kPackageGatewayUser = "raftgate";

/// Returns the ID of the user with this name or number. As for chown, a name takes precedence.
std::optional<uid_t> find_user_id(const std::string& text) {
    std::vector<char> buffer(16384);
    passwd entry{}, *match = nullptr;
    ::getpwnam_r(text.c_str(), &entry, buffer.data(), buffer.size(), &match);
    if (match != nullptr) return entry.pw_uid;

    uid_t id = 0;
    const auto [end, failure] = std::from_chars(text.data(), text.data() + text.size(), id);
    if (failure != std::errc() || end != text.data() + text.size()) return std::nullopt;
    return id;
}

bool names_loopback(const std::string& text) {
    Address address;
    if (!parse_address(text, address)) return false;
    return canonical_host(address.host) == "localhost" || std::ranges::any_of(numeric_addresses(address), is_loopback);
}

std::string name_users_setting(const std::string& settings_file) {
    return settings_file.empty() ? "the gateway's --users" : AccessRules().setting;
}

}  // namespace

AccessRules load_access_rules(const std::vector<std::string>& users, const std::string& settings_file,
                              bool is_exposed) {
    AccessRules rules{.is_exposed = is_exposed,
                      .checks_callees = !settings_file.empty(),
                      .setting = name_users_setting(settings_file)};
    if (settings_file.empty()) rules.restart = "restart the gateway";

    for (const std::string& name : users) {
        if (name == "*")
            rules.admits_all_users = true;
        else if (const std::optional<uid_t> id = find_user_id(name))
            rules.users.push_back(*id);
    }

    // Whoever owns the settings could add any user to them.
    admit_owner_of(settings_file, rules);

    // The package's gateways must reach every member, including one that raftctl has started outside of its unit.
    const std::optional<uid_t> member = find_user_id(kPackageMemberUser), gateway = find_user_id(kPackageGatewayUser);
    if (gateway && member == ::geteuid()) rules.users.push_back(*gateway);
    if (member && gateway == ::geteuid() && rules.checks_callees) rules.users.push_back(*member);
    return rules;
}

std::vector<Error> find_unknown_users(const std::vector<std::string>& users, const std::string& settings_file) {
    std::vector<Error> problems;
    for (const std::string& name : users)
        if (name != "*" && !find_user_id(name))
            problems.push_back(error(Errc::bad_input,
                                     "this machine has no user `" + name + "`, so that name admits nobody",
                                     "correct or remove the name in " + name_users_setting(settings_file)));
    return problems;
}

void admit_owner_of(const std::string& path, AccessRules& rules) {
    if (struct stat status{}; ::stat(path.c_str(), &status) == 0) rules.users.push_back(status.st_uid);
}

Result<void> check_enforceable(const AccessRules& rules, const std::vector<std::string>& addresses) {
    if (rules.admits_all_users || (rules.is_exposed && std::ranges::none_of(addresses, names_loopback))) return {};

    const Result<void> usable = SocketOwners().check_usable();
    if (usable) return {};
    return error(Errc::bad_input, "cannot identify the users of local connections: " + usable.error().message,
                 usable.error().hint + "; or enable TLS with raftctl tls init; or serve every user of this machine " +
                     "with users = [\"*\"] under [listen] in raftd.toml, or --users '*' for a standalone gateway");
}

}  // namespace raftd::io::asio
