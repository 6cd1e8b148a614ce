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

}  // namespace

Result<AccessRules> load_access_rules(const std::vector<std::string>& users, const std::string& settings_file,
                                      bool is_exposed) {
    AccessRules rules{.is_exposed = is_exposed};
    if (settings_file.empty()) rules.setting = "the gateway's --users";

    for (const std::string& name : users) {
        if (name == "*")
            rules.admits_all_users = true;
        else if (const std::optional<uid_t> id = find_user_id(name))
            rules.users.push_back(*id);
        else
            return error(Errc::bad_input, "this machine has no user `" + name + "`", "correct " + rules.setting);
    }

    // Whoever owns the settings could add any user to them.
    if (struct stat status{}; ::stat(settings_file.c_str(), &status) == 0) rules.users.push_back(status.st_uid);

    // The package's gateways must reach every member, including one that raftctl has started outside of its unit.
    if (find_user_id(kPackageMemberUser) == ::geteuid())
        if (const std::optional<uid_t> gateway = find_user_id(kPackageGatewayUser)) rules.users.push_back(*gateway);
    return rules;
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
