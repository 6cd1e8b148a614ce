// Combines the status responses of the members into one view of the cluster, which raftctl and the gateway
// use for display and for decisions.
#pragma once

#include <functional>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "conf/settings.h"
#include "proto/reply.h"
#include "raftd/types.h"
#include "view/alarms.h"
#include "view/errors.h"
#include "view/gateways.h"
#include "view/json.h"
#include "view/text.h"

namespace raftd::view {

/// One member's response to a request, or the reason why the request failed.
struct MemberResponse {
    std::string endpoint;
    std::optional<pb::Response> response;
    std::string failure;  // error message, such as "connection refused"
    std::string cluster_name;
    uint64_t node_id = 0;           // as reported in the handshake
    double rtt_ms = 0;              // round-trip time of the request, excluding connection setup
    bool is_wrong_cluster = false;  // the endpoint belongs to a different cluster
    bool is_denied = false;         // one side rejected the other's certificate
    Reason reason = Reason::none;   // machine-readable form of `failure`
    std::string denial_hint = {};   // the member's own hint if `reason` is user_denied
    bool has_status() const { return response && response->has_status(); }
};
/// Converts the reply of the member at `endpoint`. If the request timed out, the caller adds the timeout to
/// `failure`.
MemberResponse to_member_response(const std::string& endpoint, proto::Reply reply);

/// The cause of a finding or a refusal that is due to a member that is fetching a snapshot.
inline constexpr const char* kSnapshotInstallCause = "snapshot_install";
/// The cause of a finding or a refusal that is due to a voter's lag.
inline constexpr const char* kFollowerBehindCause = "follower_behind";

/// The overall health of a cluster.
enum class ClusterState : uint8_t {
    healthy,      // appends are accepted; all members are connected, writable and intact; no voter lags
    degraded,     // there is a leader, but a process is impaired, a limit is reached or appends are refused
    unavailable,  // some members respond, but there is no leader
    unknown,      // no member responds, or the leader may be a member that this client cannot query
};
const char* to_string(ClusterState state);

/// The state of one member, combined from its own status and the leader's.
struct MemberView {
    uint64_t id = 0;
    std::string name, peer, client;
    bool is_voter = true;
    std::optional<pb::Status> status;  // empty if the member did not respond
    std::string failure;               // why the member did not respond or is not connected to the leader
    std::string hint;                  // suggested fix if the leader or the member rejected the other
    bool is_connected = false;         // the member is the leader, or the leader has heard from it recently
    bool is_silent = false;            // connected, but the leader has not heard from it for an election timeout
    bool is_wrong_cluster = false;     // the member's address is in use by a different cluster
    bool is_denied = false;            // this client or the member rejected the other's certificate
    std::string denial_hint = {};      // see MemberResponse::denial_hint
    Reason reason = Reason::none;      // why the member did not respond
    double rtt_ms = 0;
    std::optional<uint64_t> lag_records;  // number of records by which the member trails the leader
    /// The time since the commit of the oldest committed entry that the member lacks, or 0 if it lacks none. Empty
    /// unless the member is connected to the leader.
    std::optional<uint64_t> lag_ms;
    uint64_t lag_bytes = 0;  // estimates the size of the committed records that the member lacks; 0 if unknown
    /// True if the member lacks so much, or has lacked it for so long, that appends would stall if the quorum needed
    /// the member. The leader neither promotes such a member nor transfers leadership to it.
    bool would_stall_appends = false;
    std::optional<uint64_t> match_index;  // as reported by the leader
};

/// The total number of voters and the number that satisfy some condition.
struct VoterCount {
    size_t total = 0, matching = 0;
    size_t quorum() const { return total / 2 + 1; }
    bool has_quorum() const { return matching >= quorum(); }
};

/// The state of a cluster at one point in time. Not copyable, because `leader` points into the member lists.
struct ClusterView {
    ClusterState state = ClusterState::unknown;
    /// True if the cluster is healthy, or is degraded only because a limit has been reached, a standalone gateway
    /// has failed or a voter lags. A member can then be restarted safely, once the other voters have caught up.
    bool is_intact = false;
    std::string name;
    std::optional<ClusterId> id;
    std::vector<MemberView> members;      // the current configuration, sorted by ID
    std::vector<MemberView> non_members;  // nodes that responded but were removed or have not joined yet
    const MemberView* leader = nullptr;   // points into `members` or `non_members`; null if none responded
    std::string reported_leader;          // the leader according to its followers, if unreachable from here
    /// The reason why appends are refused: the reason that the leader reports, the alarm of a voter that the quorum
    /// needs, kSnapshotInstallCause, kFollowerBehindCause, "no_majority", "new_term", "no_leader" or "unknown". Empty
    /// if appends commit.
    std::string refusal_name = "no_leader";
    std::vector<EndpointAttempt> failed_endpoints;  // endpoints that did not return a status
    std::vector<GatewayView> gateways;              // empty until add_gateways() is called
    bool are_gateways_stale = false;                // there is no leader that could update the table of gateways
    std::optional<KafkaView> kafka;                 // set by add_gateways() if the cluster uses Kafka and has a leader
    /// The members whose committed entries are known to differ from the leader's.
    std::vector<std::string> diverged_members;
    /// Returns `refusal_name` as a Reason, or Reason::none if the name is empty or unknown to this version.
    Reason refusal() const { return parse_reason(refusal_name); }
    /// Returns the number of members that responded, including learners.
    size_t count_up() const;
    /// Counts all voters and the voters that satisfy `predicate`.
    VoterCount count_voters(const std::function<bool(const MemberView&)>& predicate) const;
    /// Counts all voters and the voters that responded.
    VoterCount count_voters_up() const;
    /// Returns the status with the newest configuration, or null if no member responded.
    const pb::Status* newest_config() const;
    /// Returns the member or non-member called `member_name`, or null if there is none.
    const MemberView* find(std::string_view member_name) const;
    ClusterView() = default;
    ClusterView(const ClusterView&) = delete;
    ClusterView& operator=(const ClusterView&) = delete;
    ClusterView(ClusterView&&) = default;
    ClusterView& operator=(ClusterView&&) = default;
};

/// Builds a view from the members' status responses. If no member responds, the member list comes from
/// `spec`.
ClusterView build_cluster_view(const std::vector<MemberResponse>& responses,
                               const std::optional<conf::ClusterSpec>& spec);
/// Sets `state` and `is_intact` from the members and gateways of `view`.
void update_state(ClusterView& view);
/// Returns a one-line summary, such as "demo is healthy: leader n2 (term 1), 3 of 3 members up, 0 records".
std::string format_summary(const ClusterView& view);
/// Returns the part of format_summary() that follows the name and state of the cluster.
std::string format_summary_details(const ClusterView& view);
/// Returns format_summary() escaped for a terminal. If `color` is true, highlights any state but healthy.
std::string format_colored_summary(const ClusterView& view, bool color);
/// Describes which members cannot write and why, such as "disk writes are stalled on n1, n2". If
/// `alarm_filter` is not empty, considers only alarms with that name. Returns "" if no member is affected.
std::string describe_write_failures(const ClusterView& view, std::string_view alarm_filter = {});
/// Describes why appends are refused, such as "not enough disk space on n1, n2". `view` must have a leader.
std::string describe_refusal(const ClusterView& view);
/// Returns the term and index of the member's last entry. The log with the greater pair is more up to date (Raft thesis
/// 3.6.1); neither the current term nor the number of records shows that. `member` must have a status.
inline std::pair<uint64_t, uint64_t> log_position(const MemberView& member) {
    return {member.status->last_term(), member.status->last_index()};
}
/// Returns an upper bound on the number of records that the member with `status` has available.
uint64_t count_records(const pb::Status& status);
/// Returns "up", "denied" or "down".
const char* member_state_name(const MemberView& member);
/// Returns true if the connection to the member was refused, which means that its machine is reachable but no
/// process is listening.
bool is_stopped(const MemberView& member);
/// Returns the first alarm that prevents the member from writing, or null if there is none or the member did
/// not respond.
const AlarmInfo* find_write_alarm(const MemberView& member);
/// Returns true if the member lags by 10 s or more. A voter then degrades the cluster.
bool is_lagging(const MemberView& member);
/// Returns a sentence such as "n3 is 9000 records (about 9 MiB) and 12 s behind". `member` must have a `lag_ms`.
std::string describe_lag(const MemberView& member);
/// Returns true if the member is connected to the leader, and is not known to have a write alarm, to have a hole
/// in its log, to need a snapshot to catch up, or to be so far behind that it would stall appends.
bool is_working(const MemberView& member);
/// Returns how many more voters, whichever they are, can fail before appends stop, or std::nullopt without a leader.
std::optional<uint64_t> count_failures_tolerated(const ClusterView& view);
/// Returns true if the non-member `other` was removed from the cluster, or false if it has not joined yet
/// (and so knows only the initial configuration). `other` must have a status.
bool was_removed(const MemberView& other);
/// Returns true if the commit index in `status` is meaningful. After a restart, a member does not know its
/// commit index until it hears from a leader or, as leader, commits an entry.
bool has_known_commit(const pb::Status& status);
/// Returns the view in the format of `raftctl status -o json`.
Json to_json(const ClusterView& view);
/// Returns the progress of a snapshot download in percent, or 0 if the total size is not known yet.
uint64_t install_percent(const pb::InstallStatus& install);
/// Formats the progress of a snapshot download, such as "63% of 2 GiB".
std::string to_string(const pb::InstallStatus& install);
/// Formats the progress of a key index that is being built, such as "63% of 2 GiB".
std::string to_string(const pb::Status::Indexing& indexing);

}  // namespace raftd::view
