// Why a cluster, or one of its records, isn't as it should be, and the step that helps.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "view/cluster.h"

namespace raftd::view {

/// One reason.
struct Finding {
    std::string cause;   // a stable word, e.g. "no_quorum"
    std::string member;  // whom it is about; empty: the cluster
    std::string message, hint;
    bool blocks_commits = false;                    // nothing is committed while it lasts
    std::vector<std::string> members_to_restart{};  // the members that `hint` recommends restarting
};

/// How a daemon ended, as its log says.
struct ExitReason {
    std::string message;  // empty: it was asked to stop, runs, or said nothing
    std::string hint;     // its own, when it had one
};
/// What is known on this machine of members that don't answer.
struct LocalProcessInfo {
    bool is_local = false;    // its folder is on this machine
    bool is_running = false;  // a process holds its lock
    ExitReason exit_reason;
    std::string data_dir{};
    std::string client_address{};  // its address as it says itself, asked by a way that needs none; empty: it
                                   // is silent
    bool has_data = true;          // something is in data_dir
};

/// What helps if another cluster answers at every address.
inline constexpr const char* kWrongClusterHint = "correct the id in cluster.toml, or the addresses";
/// Returns the hint for a client whose connection was denied for `reason`.
std::string access_denied_hint(Reason reason);

/// Most important first. `words`: by member's name. `lsn`: also why that record isn't committed; 0: in
/// general.
std::vector<Finding> diagnose(const ClusterView& view,
                              const std::map<std::string, LocalProcessInfo>& processes, uint64_t lsn);
/// As `raftctl why -o json` prints it.
Json to_json(const ClusterView& view, const std::vector<Finding>& findings);

}  // namespace raftd::view
