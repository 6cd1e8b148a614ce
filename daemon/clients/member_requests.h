// Requests about members: list, change, hand leadership over. A change names the target members. A new one is
// first asked for its identity at its address, so that a dead or wrong one costs nothing. Loop thread only.
#pragma once

#include <map>
#include <optional>
#include <set>
#include <string>

#include "daemon/clients/membership_plan.h"
#include "daemon/clients/replies.h"
#include "daemon/log/disk_watch.h"
#include "daemon/log/replica.h"
#include "daemon/peers/peers.h"

namespace raftd::pb {
class ChangeMembers;
class MemberList;
class Request;
}  // namespace raftd::pb

namespace raftd::daemon {

class MemberChanges final : public Part {
public:
    MemberChanges(Context& context, Replica& replica, Peers& peers, Clients& clients, const DiskWatch& disk);

    void list(const Requester& from, const pb::Request& request);
    void genesis(const Requester& from, const pb::Request& request);
    void change(const Requester& from, const pb::Request& request);
    void transfer(const Requester& from, const pb::Request& request);
    /// Takes the probes that have ended, and looks again at a change that waits: once a turn.
    void begin_turn() override;
    /// Responds to the pending change once the core has appended its first configuration or dropped it.
    void end_turn() override;
    /// The latest time for the next turn.
    Instant deadline() const override { return pending_ ? pending_->give_up_at : kNever; }

private:
    struct Pending {
        Requester from;
        Index expected{};
        Membership target;
        MemberInfos infos;
        std::set<uint64_t> probes;  // numbers of those under way
        bool dry_run = false;
        std::set<NodeId> absent;  // of a dry run: new, and not at their addresses
        Instant give_up_at = kNever;
        std::optional<EntryId> first_entry;  // the next entry at the time when the core received the change
    };
    /// `passing`: it may pass by itself. A link that comes back is silent for a moment, and a new leader
    /// hasn't heard from any member yet.
    struct Objection {
        Error why;
        bool passing;
    };

    /// The leader's knowledge of which members can write.
    struct Abilities {
        PlanGiven given;
        std::map<NodeId, std::string>
            problems;  // for each impaired member, a phrase such as "is shutting down"
    };

    Abilities assess_members() const;
    std::string name_of(const Pending& pending, NodeId id) const;
    Error explain(Error why, const Pending& pending, const Abilities& known,
                  const std::vector<NodeId>& suspects) const;
    std::optional<Error> check_ability(const Pending& pending, const Abilities& known) const;
    Error explain_failed_check(const Pending& pending) const;
    std::optional<Error> take_target(const pb::ChangeMembers& wanted, Pending& into) const;
    std::optional<Error> too_many(const MemberInfos& wanted) const;
    std::optional<Objection> why_not(const Pending& pending) const;
    void probed(const Peers::Probed& probed);
    void try_to_begin(Pending pending);
    void begin(Pending pending);
    void tell_plan(const Pending& pending);
    NodeId next_id() const;
    void fill(pb::MemberList& list) const;
    void refuse(const Requester& from, const Error& why);

    Context& context_;
    Replica& replica_;
    Peers& peers_;
    Clients& clients_;
    const DiskWatch& disk_;
    std::optional<Pending> pending_;  // waits for probes, for an objection to pass, or for the write check
};

}  // namespace raftd::daemon
