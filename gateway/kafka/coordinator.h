// The coordinator of all consumer groups, which runs in the first reachable gateway of cluster.toml.
//
// Gateways can disagree about which of them is the coordinator. A gateway that takes over therefore opens the producer
// kCoordinatorProducer, and every commit carries the resulting epoch, so the cluster refuses the commits of the
// previous coordinator. Group membership exists only in memory, so consumers join again after a takeover.
// Single-threaded.
#pragma once

#include <deque>

#include "gateway/kafka/backend.h"
#include "gateway/kafka/brokers.h"
#include "gateway/kafka/group.h"

namespace raftd::gateway::kafka {

/// Decides whether this gateway is the coordinator, and holds the groups while it is.
class Coordinator {
public:
    /// The producer and epoch under which this gateway commits. A lease ends by being fenced, and has no timeout.
    struct Lease {
        uint64_t producer = 0;
        uint32_t epoch = 0;
        bool operator==(const Lease&) const = default;
    };
    /// A slot in the queue of a group's commits. Destroying the last copy releases the slot.
    using CommitTicket = std::shared_ptr<const Lease>;

    Coordinator(const Backend& backend, Brokers& brokers) : backend_(backend), brokers_(brokers) {}

    /// Returns ErrorCode::none if this gateway is the coordinator, taking over if necessary, and otherwise the error
    /// for a group request. Returns std::nullopt if the caller must try again in a later turn.
    std::optional<ErrorCode> check_role(Instant now);
    /// Drops all groups if `lease` is the current lease. Call this when the cluster has refused that lease.
    void on_fenced(const Lease& lease);

    /// Returns the group, or nullptr if it has no members.
    Group* find(const std::string& name);
    /// Returns the group, and creates it if necessary. Returns nullptr if there are too many groups, or if
    /// `adds_member` is true and there are too many members.
    Group* find_or_create(const std::string& name, bool adds_member);
    const std::map<std::string, Group>& groups() const { return groups_; }
    /// Appends the use of the limits on groups and their members to `limits`.
    void add_limits(std::vector<LimitUsage>& limits) const;

    /// Queues a commit of `group`. Commits are sent one at a time, so that an earlier one never overwrites a later one.
    /// Requires that check_role() has returned ErrorCode::none in this turn.
    CommitTicket queue_commit(const std::string& group);
    /// Returns true if all earlier commits of `group` have finished.
    bool is_next(const std::string& group, const CommitTicket& ticket);

    /// Completes a takeover and expires members. Call this in each turn. Returns the time of the next required call.
    Instant run(Instant now);

private:
    void resign();
    size_t count_members() const;

    const Backend& backend_;
    Brokers& brokers_;
    std::optional<Lease> lease_;
    std::optional<Query> takeover_;
    Instant retry_at_ = kDistantPast, sweep_at_ = kDistantPast;
    std::map<std::string, Group> groups_;
    std::map<std::string, std::deque<std::weak_ptr<const Lease>>> commits_;
};

}  // namespace raftd::gateway::kafka
