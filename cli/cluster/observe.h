// A look at the cluster: asks its members, and says what to do next.
#pragma once

#include <functional>
#include <string>
#include <vector>

#include "cli/cluster/query.h"
#include "cli/local/discover.h"
#include "view/cluster.h"

namespace raftd::cli {

/// Asks for the status of the members at these endpoints; one answer each.
using StatusQuery = std::function<std::vector<MemberResponse>(const std::vector<std::string>& endpoints)>;
/// Asks the endpoints, then the members that they name; if none leads, asks those that answered once more.
/// Waits a moment for a new leader that doesn't know yet how far the log is committed.
ClusterView observe(const LocatedCluster& cluster, const StatusQuery& query);
/// The same over the network; `timeout` is of each round.
ClusterView observe(const LocatedCluster& cluster, Duration timeout);

/// Whether a member's process has ended, as far as one can tell from here.
using DownPredicate = std::function<bool(const MemberView&)>;
/// Looks for as long as a restart takes, until it is so.
bool poll_briefly_until(const LocatedCluster& cluster,
                        const std::function<bool(const ClusterView&, const DownPredicate&)>& condition);
/// Whether waiting for a leader is vain: the machines of too many voters answer, and no process listens
/// there.
bool is_election_impossible(const LocatedCluster& cluster);

/// Returns why `member` cannot help to commit an append, such as "n2 is not connected to the leader", or an
/// empty string if it can. A full disk is ignored while the cluster refuses appends for lack of space anyway.
std::string describe_impairment(const ClusterView& view, const MemberView& member);
/// Returns why appends would stop while member `id` restarts, or an empty string if the other voters can
/// commit them. With fewer than three voters a pause is unavoidable: if `can_pause` is true, it is then
/// enough that no voter is impaired or behind.
std::string restart_obstacle(const ClusterView& view, uint64_t id, bool can_pause);

/// What the state is as an error; ok: healthy.
Errc cluster_error_code(const ClusterView& view);
/// Returns Reason::no_leader if members respond but none is the leader, and otherwise Reason::none.
Reason error_reason(const ClusterView& view);

struct NextStep {
    std::string hint{};             // empty if the cluster needs no attention
    bool is_start_command = false;  // `hint` is a command that starts local members
};
/// Returns the command that starts the local members that are down, or else a hint that leads to the cause.
NextStep choose_next_step(const ClusterView& view, const LocatedCluster& cluster);
/// Returns the hint of choose_next_step().
std::string next_step_hint(const ClusterView& view, const LocatedCluster& cluster);

/// The error for a name that no member has, with the nearest one.
Error unknown_member_error(const ClusterView& view, const std::string& node);
/// The client address of the member of that name, by the file or by what members say. Errors: not_found.
Result<std::string> find_client_address(const Context& context, const LocatedCluster& cluster,
                                        const std::string& node);

}  // namespace raftd::cli
