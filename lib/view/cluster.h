// The cluster as its members describe it, put together from what each of them says: what programs show and
// decide by.
#pragma once

#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "base/types.h"
#include "conf/settings.h"
#include "proto/reply.h"
#include "view/alarms.h"
#include "view/errors.h"
#include "view/gateways.h"
#include "view/json.h"
#include "view/text.h"

namespace raftd::view {

/// What one member said, or why it said nothing.
struct MemberResponse {
    std::string endpoint;
    std::optional<pb::Response> response;
    std::string failure;  // "connection refused", "no answer within 2 s", ...
    std::string cluster_name;
    uint64_t node_id = 0;           // of the handshake
    double rtt_ms = 0;              // of the request alone
    bool is_wrong_cluster = false;  // it answers, and belongs to another one
    bool is_denied = false;         // it answers, and one end doesn't take the other's certificate
    Reason reason = Reason::none;   // of `failure`
    bool has_status() const { return response && response->has_status(); }
};
/// Converts the reply of the member at `endpoint`. If the request timed out, the caller adds the timeout to
/// `failure`.
MemberResponse to_member_response(const std::string& endpoint, proto::Reply reply);

enum class ClusterState : uint8_t {
    healthy,      // appends are taken, and every member is connected to the leader, can write, and is whole
    degraded,     // a leader, but a member or gateway is missing, or appends are refused
    unavailable,  // members answer, but none leads a quorum
    unknown,      // no member answers, or those that may lead don't let us in
};
const char* to_string(ClusterState state);

struct MemberView {
    uint64_t id = 0;
    std::string name, peer, client;
    bool is_voter = true;
    std::optional<pb::Status> status;  // absent: it didn't answer
    std::string failure;               // why it doesn't answer, or what keeps it from the leader
    std::string hint;                  // what helps, when one of the two refused the other
    bool is_connected = false;         // it leads, or the leader has a connection to it and hears it
    bool is_silent = false;            // there is a connection, and the leader hears nothing on it
    bool is_wrong_cluster = false;     // at its address a member of another cluster answers
    bool is_denied = false;            // it answers, and one end doesn't take the other's certificate
    Reason reason = Reason::none;      // why the member did not respond
    double rtt_ms = 0;
    std::optional<uint64_t> lag_records;  // behind the leader's last record
    std::optional<uint64_t> match_index;  // as the leader knows it
};

/// Voters, and those of them that a question is about: a majority of them decides.
struct VoterCount {
    size_t total = 0, matching = 0;
    size_t quorum() const { return total / 2 + 1; }
    bool has_quorum() const { return matching >= quorum(); }
};

struct ClusterView {
    ClusterState state = ClusterState::unknown;
    std::string name;
    std::optional<ClusterId> id;
    std::vector<MemberView> members;      // of the configuration in force, by id
    std::vector<MemberView> non_members;  // answer, and are no members: removed, or yet to join
    const MemberView* leader = nullptr;   // into one of the two
    std::string reported_leader;          // by what the others say, when the leader doesn't answer here
    /// Why no appends are taken, in one word: the leader's own, or "no_majority", "new_term", "no_leader",
    /// "unknown".
    /// Empty: they are taken.
    std::string refusal_name = "no_leader";
    std::vector<EndpointAttempt> failed_endpoints;  // endpoints that didn't answer
    std::vector<GatewayView> gateways;              // empty until add_gateways() is called
    /// Returns `refused` as a Reason. Returns Reason::none if it is empty or unknown to this version.
    Reason refusal() const { return parse_reason(refusal_name); }
    size_t count_up() const;
    VoterCount count_voters(const std::function<bool(const MemberView&)>& predicate) const;
    VoterCount count_voters_up() const;
    /// Among members and others; null: none is called so.
    const MemberView* find(std::string_view member_name) const;
    ClusterView() = default;
    ClusterView(const ClusterView&) = delete;
    ClusterView& operator=(const ClusterView&) = delete;
    ClusterView(ClusterView&&) = default;
    ClusterView& operator=(ClusterView&&) = default;
};

/// Puts answers together. `spec` names the members when none of them answers.
ClusterView build_cluster_view(const std::vector<MemberResponse>& responses,
                               const std::optional<conf::ClusterSpec>& spec);
/// "demo is healthy: n2 leads term 1, 3 of 3 members up, 0 records".
std::string format_summary(const ClusterView& view);
/// Returns the part of join_summary() that follows the name and state of the cluster.
std::string format_summary_details(const ClusterView& view);
/// Returns join_summary() as it is shown, with the state in colour if that is wanted and it needs a look.
std::string format_colored_summary(const ClusterView& view, bool color);
/// Who can't write, and why: "writes hang on the disk of n1, n2"; of one kind of alarm, or of all.
std::string describe_write_failures(const ClusterView& view, std::string_view alarm_filter = {});
/// Why a cluster with a leader refuses appends: "too little disk space on n1, n2".
std::string describe_refusal(const ClusterView& view);
/// "up", "denied" or "down".
const char* member_state_name(const MemberView& member);
/// Its machine answers, and no process listens there: that changes only if somebody starts it.
bool is_stopped(const MemberView& member);
/// The first alarm by which the member can't write; null: it can.
const AlarmInfo* find_write_alarm(const MemberView& member);
/// It was a member, by its own log; one that is yet to join has only what the cluster began with.
bool was_removed(const MemberView& other);
/// Whether what the member says of committed entries is so: after a start it knows of none until a leader
/// tells it.
bool has_known_commit(const pb::Status& status);
/// All of it, as `raftctl status -o json` prints it.
Json to_json(const ClusterView& view);
/// Of a snapshot that a member fetches; 0 until its size is known.
uint64_t install_percent(const pb::InstallStatus& install);
/// "63 % of 2 GiB".
std::string to_string(const pb::InstallStatus& install);

}  // namespace raftd::view
