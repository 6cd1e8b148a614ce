// Requests about members: list, change, hand leadership over. A change names the target members. A new one is
// first asked for its identity at its address, so that a dead or wrong one costs nothing. Loop thread only.
#pragma once

#include <map>
#include <optional>
#include <set>
#include <string>

#include "daemon/clients/membership_plan.h"
#include "daemon/clients/responses.h"
#include "daemon/log/disk_monitor.h"
#include "daemon/log/replica.h"
#include "daemon/peers/peers.h"

namespace raftd::pb {
class ChangeMembers;
class MemberList;
class Request;
}  // namespace raftd::pb

namespace raftd::daemon {

class MemberRequests final : public Component {
public:
    MemberRequests(Context& context, Replica& replica, Peers& peers, Clients& clients,
                   const DiskMonitor& disk);

    void handle_list(const Requester& from, const pb::Request& request);
    void handle_genesis(const Requester& from, const pb::Request& request);
    void handle_change(const Requester& from, const pb::Request& request);
    void handle_transfer(const Requester& from, const pb::Request& request);
    /// Takes the probes that have ended, and looks again at a change that waits: once a turn.
    void begin_turn() override;
    /// Responds to the pending change once the core has appended its first configuration or dropped it.
    void end_turn() override;
    /// The latest time for the next turn.
    Instant deadline() const override { return pending_ ? pending_->expires_at : kNever; }

private:
    struct PendingChange {
        Requester from;
        Index expected_index{};
        Configuration target;
        MemberInfos infos;
        std::set<uint64_t> probes;  // numbers of those under way
        bool dry_run = false;
        std::set<NodeId> absent;  // of a dry run: new, and not at their addresses
        Instant expires_at = kNever;
        std::optional<EntryId> first_entry;  // the next entry at the time when the core received the change
    };
    /// `passing`: it may pass by itself. A link that comes back is silent for a moment, and a new leader
    /// hasn't heard from any member yet.
    struct Blocker {
        Error cause;
        bool is_transient;
    };

    /// The leader's knowledge of which members can write.
    struct MemberHealth {
        PlanInputs inputs;
        std::map<NodeId, std::string>
            problems;  // for each impaired member, a phrase such as "is shutting down"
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
    void fill(pb::MemberList& list) const;
    void refuse(const Requester& from, const Error& err);

    Context& context_;
    Replica& replica_;
    Peers& peers_;
    Clients& clients_;
    const DiskMonitor& disk_;
    std::optional<PendingChange>
        pending_;  // waits for probes, for an objection to pass, or for the write check
};

}  // namespace raftd::daemon
