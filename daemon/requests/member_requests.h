// Membership requests. A change specifies the complete target membership. Each new member is first probed for
// its identity, so that a wrong address or a stopped member leaves the cluster unchanged. Loop thread only.
#pragma once

#include <map>
#include <optional>
#include <set>
#include <string>

#include "daemon/log/disk_monitor.h"
#include "daemon/log/replica.h"
#include "daemon/peers/peers.h"
#include "daemon/requests/membership_plan.h"
#include "daemon/requests/responses.h"
#include "state/state.h"

namespace raftd::pb {
class ChangeMembers;
class MemberList;
class Request;
}  // namespace raftd::pb

namespace raftd::daemon {

/// Handles the requests that list the members, change the membership and transfer leadership.
///
/// Invariants, which check_invariants() verifies after each turn:
/// - A pending change waits for exactly one thing: its probes, a transient blocker or the write check.
/// - A dry run waits only for probes, and only a dry run tolerates absent members.
/// - A pending change has the name and the addresses of each member of its target.
class MemberRequests final : public Component {
public:
    MemberRequests(Context& context, Replica& replica, const state::State& state, Peers& peers, Clients& clients,
                   const DiskMonitor& disk);

    /// Responds with the active membership and, if still known, the membership at the requested earlier
    /// index.
    void handle_list(const Requester& from, const pb::Request& request);
    /// Responds with the cluster's encoded genesis manifest.
    void handle_genesis(const Requester& from, const pb::Request& request);
    /// Validates and starts a membership change, or responds with its plan if the request is a dry run. Only
    /// one change can be pending at a time.
    void handle_change(const Requester& from, const pb::Request& request);
    /// Starts a membership change that no client waits for. `params` must have the incarnation of each new member.
    /// Fails without an effect if the change is invalid or blocked. The core may still drop the change.
    Result<void> begin_change(const pb::ChangeMembers& params);
    /// Describes the active membership in `list`.
    void fill(pb::MemberList& list) const;
    /// Starts a leadership transfer to the requested voter and responds without waiting for the result.
    /// Succeeds without a transfer if the target is this member. Responds with Errc::bad_input if the target
    /// is not a voter.
    void handle_transfer(const Requester& from, const pb::Request& request);
    /// Processes finished probes and retries a blocked change.
    void begin_turn() override;
    /// Responds to the pending change once the core has appended its first configuration or dropped it.
    void end_turn() override;
    /// Returns the time at which a blocked change is refused, or kNever if no change is blocked.
    Instant deadline() const override { return pending_ ? pending_->expires_at : kNever; }

    bool check_invariants() const override;

private:
    struct PendingChange {
        Requester from{};  // has no connection after begin_change()
        Index expected_index{};
        Configuration target;
        MemberInfos infos;
        std::set<uint64_t> probes;  // probes in flight
        bool dry_run = false;
        std::set<NodeId> absent;  // dry run only: new members whose probe failed
        Instant expires_at = kNever;
        std::optional<EntryId> first_entry;  // the next entry at the time when the core received the change
    };
    /// The reason why a change cannot start. A transient blocker may clear on its own, for example when a
    /// link has just reconnected or a new leader has not heard from its followers yet.
    struct Blocker {
        Error cause;
        bool is_transient;
    };

    /// The leader's knowledge of which members can write.
    struct MemberHealth {
        PlanInputs inputs;
        /// For each impaired member, a phrase such as "is shutting down".
        std::map<NodeId, std::string> problems;
    };

    MemberHealth assess_members() const;
    std::string name_of(const PendingChange& pending, NodeId id) const;
    Error explain(Error err, const PendingChange& pending, const MemberHealth& health,
                  const std::vector<NodeId>& suspects) const;
    std::optional<Error> check_health(const PendingChange& pending, const MemberHealth& health) const;
    Error explain_failed_check(const PendingChange& pending) const;
    std::optional<Error> parse_target(const pb::ChangeMembers& params, PendingChange& pending) const;
    std::optional<Error> check_member_limit(const MemberInfos& target) const;
    std::optional<Blocker> find_blocker(const PendingChange& pending) const;
    void on_probe_result(const Peers::ProbeResult& probe);
    void try_to_begin(PendingChange pending);
    void begin(PendingChange pending);
    void send_plan(const PendingChange& pending);
    NodeId next_id() const;
    void refuse(const Requester& from, const Error& err);

    Replica& replica_;
    const state::State& state_;
    Peers& peers_;
    Clients& clients_;
    const DiskMonitor& disk_;
    /// The change that is waiting for probes, a transient blocker or the write check.
    std::optional<PendingChange> pending_;
};

}  // namespace raftd::daemon
