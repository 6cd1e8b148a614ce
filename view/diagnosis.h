// The logic of `raftctl why`: explains why a cluster is unhealthy or a record is not committed, and suggests
// a fix.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "view/cluster.h"

namespace raftd::view {

/// One diagnosed problem and its suggested fix.
struct Finding {
    std::string cause;   // stable identifier, such as "no_quorum"
    std::string member;  // the affected member; empty if the finding concerns the whole cluster
    std::string message, hint;
    bool blocks_commits = false;                    // the problem prevents all commits
    std::vector<std::string> members_to_restart{};  // the members that `hint` recommends restarting
    std::vector<std::string> members_to_start{};    // the local members that `hint` recommends starting
};

/// The reason why a daemon exited, taken from its log file.
struct ExitReason {
    std::string message;    // empty if the daemon is running, was stopped on request, or logged no reason
    std::string hint;       // the hint that the daemon logged, if any
    bool is_fatal = false;  // the daemon stopped itself, as opposed to refusing to start
};
/// Information about an unresponsive member that is gathered from the local machine.
struct LocalProcessInfo {
    bool is_local = false;    // the member's directory is on this machine
    bool is_running = false;  // a process runs the member
    ExitReason exit_reason;
    std::string data_dir{};
    /// The client address that the process reports over its admin socket. Empty if the process does not
    /// respond.
    std::string client_address{};
    bool has_data = true;  // `data_dir` is not empty
    /// `raftctl run` configures the member from its environment, so `start`, `restart` and `recover` do not apply.
    bool is_container = false;
    int disk_errno = 0;  // the errno value if the disk of `data_dir` has failed; tested only if the member is stopped
    /// Why the member must not run, if a recovery has replaced its cluster. Otherwise the message is empty.
    ExitReason replacement{};
};

/// The cause of the finding for a local member whose cluster a recovery has replaced. No other finding accompanies it.
inline constexpr const char* kClusterReplacedCause = "cluster_replaced";
/// The hint to show when the configured addresses belong to a different cluster.
inline constexpr const char* kWrongClusterHint = "correct the id or the addresses in cluster.toml";
/// Returns advice for the user after a connection was denied for `reason`: to renew an expired certificate,
/// to omit --credentials if the members do not use TLS, and otherwise to create a client certificate.
/// Only the member knows why it has refused a local user, so the advice is then its own `members_hint`.
std::string access_denied_hint(Reason reason, const std::string& members_hint);

/// Returns the problems found in `view`, starting with those that block commits. `processes` describes the
/// members on this machine and is keyed by member name. If `lsn` is not 0 and any member responded, also adds
/// a finding that says whether that record is committed and, if not, why.
std::vector<Finding> diagnose(const ClusterView& view, const std::map<std::string, LocalProcessInfo>& processes,
                              uint64_t lsn);
/// Returns the findings in the format of `raftctl why -o json`.
Json to_json(const ClusterView& view, const std::vector<Finding>& findings);

/// Returns how to recover a cluster in which most voters have lost their volumes, with the value of RAFTD_RECOVER for
/// the most recent survivor. Returns an empty string if no member reports that loss.
std::string find_quorum_lost_hint(const ClusterView& view);
/// Returns how to recover a cluster that has no quorum although no local member can be started. Recommends the survivor
/// with the most recent log, and names the members whose logs may be more recent.
std::string recovery_hint(const ClusterView& view, const std::map<std::string, LocalProcessInfo>& processes);
inline constexpr const char* kOtherHistoryHint =
    "stop all writers and delete nothing: both sides may have acknowledged records. raftctl verify shows where they "
    "differ; save each side with raftctl tail --member NAME --stale, then restore one as a new cluster";

}  // namespace raftd::view
