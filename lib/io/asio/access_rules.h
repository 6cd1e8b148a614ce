// Who may use the listeners of a process that has no TLS. Access is denied unless these rules grant it. The functions
// run at startup, and may block on the system's user database.
//
// Read next: access_check.h, which applies the rules to each connection.
#pragma once

#include <sys/types.h>

#include <string>
#include <vector>

#include "base/result.h"

namespace raftd::io::asio {

/// The callers that a listener without TLS serves in addition to root and the process's own user.
struct AccessRules {
    std::vector<uid_t> users = {};
    bool admits_all_users = false;
    bool is_exposed = false;      // a listener on an address other than loopback serves everyone
    bool checks_callees = false;  // the same rules apply to the listeners that this process connects to on loopback
    std::string setting = "`users` under [listen] in raftd.toml";  // where the operator lists users, for messages
    std::string restart = "run raftctl restart once each member has the change";  // how a change takes effect
};

/// Returns the rules for `users`, which has names, numeric IDs or `*`. `settings_file` is the member's raftd.toml,
/// whose owner is admitted too, or is empty for a standalone gateway, which does not check its callees. An unknown name
/// admits nobody, so that deleting an account stops no cluster.
AccessRules load_access_rules(const std::vector<std::string>& users, const std::string& settings_file, bool is_exposed);

/// Returns a message and a hint for each name that load_access_rules() skips, given the same arguments.
std::vector<Error> find_unknown_users(const std::vector<std::string>& users, const std::string& settings_file);

/// Adds the owner of `path` to the users of `rules`, if `path` exists.
void admit_owner_of(const std::string& path, AccessRules& rules);

/// Fails with bad_input if `rules` depend on the users of callers at one of the listen `addresses`, and this process
/// cannot find out who they are. Such a process would refuse everyone.
Result<void> check_enforceable(const AccessRules& rules, const std::vector<std::string>& addresses);

}  // namespace raftd::io::asio
