// Builds a ClusterView from the members' status responses, and derives errors and hints from that view.
#pragma once

#include <functional>
#include <string>
#include <vector>

#include "cli/cluster/query.h"
#include "cli/framework/deadline.h"
#include "cli/framework/report.h"
#include "cli/local/discover.h"
#include "cli/local/survey.h"
#include "view/cluster.h"

namespace raftd::cli {

/// Requests the status of the members at `endpoints`, and returns one MemberResponse per endpoint.
using StatusQuery = std::function<std::vector<MemberResponse>(const std::vector<std::string>& endpoints)>;
/// Returns the current state of the cluster. Queries the known endpoints and then any other members that the
/// responses name. If there is no leader or at most half of all members (including learners) responded,
/// queries the responsive members again. Waits up to one second for a new leader to learn the commit index.
ClusterView observe(const LocatedCluster& cluster, const StatusQuery& query);
/// Returns the current state of the cluster, queried over the network. `timeout` applies to each round of
/// requests.
ClusterView observe(const LocatedCluster& cluster, Duration timeout);
/// Returns the current state of the cluster to a loop that waits for members until `deadline`. The time that a member
/// has to respond grows from 500 ms to 3 s as the wait goes on, so a hung member costs little and a slow one is heard.
ClusterView observe_while_waiting(const LocatedCluster& cluster, const Deadline& deadline);
/// Recognizes progress in a series of views while a command waits for followers to catch up.
class CatchUpMeter {
public:
    /// Returns a number for Deadline::restart_on_progress(). It changes if a follower was behind in the previous view
    /// and has since acknowledged entries, or has received a part of an entry or of a snapshot. Followers that keep up
    /// do not count, or a busy cluster would hide a member that is stuck. Nor do bytes that a member cannot store.
    uint64_t measure(const ClusterView& view);
    /// Returns the last index of the leader's log in the first view that had a leader, or 0. A member has caught up
    /// once it has that entry. The leader's own verdict tolerates several MiB, which take long on a slow link.
    uint64_t target_index() const { return target_index_.value_or(0); }

private:
    struct Position {
        uint64_t index = 0, snapshot_bytes = 0, transfer_steps = 0;
    };
    static Position position_of(const MemberView& member);

    std::optional<uint64_t> target_index_;  // the end of the leader's log in the first view
    std::map<uint64_t, Position> behind_;   // the positions of the followers that were behind, by ID
    uint64_t steps_ = 0;
};
/// Sets `view.diverged_members` by comparing the hash chain of each disconnected member with the leader's.
void find_other_histories(ClusterView& view, Duration timeout);

/// Returns true if a member's process has exited, as far as this machine can tell.
using DownPredicate = std::function<bool(const MemberView&)>;
/// Observes the cluster repeatedly for up to two seconds, about the duration of a restart. Returns true as
/// soon as `condition` holds or the command is interrupted, and false if the time runs out.
bool poll_briefly_until(const LocatedCluster& cluster,
                        const std::function<bool(const ClusterView&, const DownPredicate&)>& condition);
/// Returns true if no leader is known and so many voters are stopped that none can be elected. A voter counts
/// as stopped only if its machine is reachable but refuses the connection, and no local process is running
/// for it. May block for about two seconds.
bool is_election_impossible(const LocatedCluster& cluster);

/// Fails with conflict if a member besides `known` responds from a process on this machine that this user cannot
/// inspect. Only warns if cluster.toml lists the member without a directory or if an unrelated user runs it, so that no
/// user can obstruct the others. If the responses do not account for all members, warns of the processes that might be
/// one. Checks only `names`, or all members if `names` is empty. The running members supply the addresses that
/// cluster.toml omits, so call this before stopping them.
Result<void> check_no_hidden_members(const Survey& survey, const std::vector<LocalMember>& known,
                                     const std::vector<std::string>& names);

/// Returns why `member` cannot help to commit an append, such as "n2 is not connected to the leader", or an
/// empty string if it can. A full disk is ignored while the cluster refuses appends for lack of space anyway.
std::string describe_impairment(const ClusterView& view, const MemberView& member);
/// Returns why appends would stop while member `id` restarts, or an empty string if the other voters can
/// commit them. With fewer than three voters a pause is unavoidable: if `can_pause` is true, it is then
/// enough that no voter is impaired or behind. A voter without the entry `target_index` is behind.
std::string restart_obstacle(const ClusterView& view, uint64_t id, bool can_pause, uint64_t target_index = 0);

/// Returns the error code that corresponds to the cluster's state, or Errc::ok if the cluster is healthy.
Errc cluster_error_code(const ClusterView& view);
/// Returns Reason::no_leader if members respond but none is the leader, and otherwise Reason::none.
Reason error_reason(const ClusterView& view);

/// The action that is recommended to the user for the cluster's current state.
struct NextStep {
    std::string hint{};             // empty if the cluster needs no attention
    bool is_start_command = false;  // `hint` is a command that starts local members
};
/// Returns the command that starts the local members that are down, or else a hint that leads to the cause.
/// The hint is empty if the cluster is healthy and has no alarms. It is also empty if no member is local,
/// unless access was denied or the addresses belong to another cluster.
NextStep choose_next_step(const ClusterView& view, const LocatedCluster& cluster);
/// Explains why a local member that has no status in `view` must not run, if a recovery has replaced its cluster.
/// Otherwise returns an empty string.
std::string find_replacement_hint(const ClusterView& view, const LocatedCluster& cluster);
/// Returns the recommended action for the cluster's state, or an empty string if there is no recommendation.
/// See choose_next_step().
std::string next_step_hint(const ClusterView& view, const LocatedCluster& cluster);

/// Returns a `not_found` error for the unknown member name `node`. The hint suggests the closest existing
/// name.
Error unknown_member_error(const ClusterView& view, const std::string& node);
/// Returns the client address of the member named `node`, from cluster.toml or else from the running members.
/// Returns a `not_found` error if there is no such member.
Result<std::string> find_client_address(const Context& context, const LocatedCluster& cluster, const std::string& node);
/// Adds the notes of `view` (view/notes.h) to `report`.
void add_cluster_notes(Report& report, const Context& context, const ClusterView& view);

}  // namespace raftd::cli
