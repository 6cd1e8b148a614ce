// The coordinator of all consumer groups, which runs in the gateway that the replicated state names.
//
// A gateway may learn late that it has lost the role, so every commit carries the coordinator's epoch, and the cluster
// refuses those of earlier epochs. The coordinator stores the members of a group before it lets them consume. Its
// successor therefore knows which consumers still own partitions, and waits for them. Single-threaded.
#pragma once

#include <deque>

#include "gateway/kafka/backend.h"
#include "gateway/kafka/group.h"

namespace raftd::gateway::kafka {

/// Holds the groups while this gateway is the coordinator.
///
/// Invariants: an active coordinator has an epoch, and a store is in flight exactly while groups are being stored.
class Coordinator {
public:
    /// A slot in the queue of a group's commits, and the epoch in which the commit was accepted. Destroying the last
    /// copy releases the slot.
    using CommitTicket = std::shared_ptr<const uint64_t>;

    explicit Coordinator(const Backend& backend) : backend_(backend) {}

    /// Takes over, suspends or gives up the role according to the registration. Call this whenever that has changed.
    void update_role(Instant now);
    /// Returns the epoch in which this gateway may act as the coordinator now, or 0.
    uint64_t epoch() const { return is_active_ ? epoch_ : 0; }
    /// Returns how often this gateway has become the coordinator.
    uint64_t takeover_count() const { return takeover_count_; }

    /// Starts a period in which members can still learn from NOT_COORDINATOR that the role has moved, because kafkajs
    /// otherwise keeps trying the old address. Does nothing if there are no members. Call this when the gateway stops,
    /// before it gives up its lease.
    void start_handover(Instant now);
    /// Returns true from start_handover() until run() finds that the period has ended.
    bool is_handing_over() const { return handover_ends_at_ != kNever; }

    /// Returns the group, or nullptr if it has no members.
    Group* find(const std::string& name);
    /// Returns the group, and creates it if necessary. Charges a member to `usage`, and a new group to the same caller.
    /// Returns nullptr if that caller has its share of the groups or, if `adds_member` is true, of the members.
    Group* find_or_create(const std::string& name, bool adds_member, Quotas::Usage& usage);
    /// Fails, and raises an alarm, if the limited caller of `usage` would exceed its table_share() of the groups or
    /// their members with find_or_create().
    Result<void> check_share(const std::string& name, bool adds_member, const Quotas::Usage& usage);
    /// Appends an alarm that names the caller if check_share() has failed in the last minute.
    void add_alarms(std::vector<std::string>& alarms) const;
    const std::map<std::string, Group>& groups() const { return groups_; }
    /// Returns the most members that a group can have, so that it fits in one log entry.
    size_t group_size_max() const;
    /// Appends the use of the limits on groups and their members to `limits`.
    void add_limits(std::vector<LimitUsage>& limits) const;
    /// Returns true if the cluster has stored all changes of the group. Otherwise makes the next run() store them.
    bool request_stored(const std::string& name);

    /// Queues a commit of `group`. Commits are sent one at a time, so that an earlier one never overwrites a later one.
    /// Requires that epoch() is not 0.
    CommitTicket queue_commit(const std::string& group);
    /// Returns true if all earlier commits of `group` have finished.
    bool is_next(const std::string& group, const CommitTicket& ticket);

    /// Expires members and stores groups. Call this in each turn. Returns the time of the next required call.
    Instant run(Instant now);

private:
    bool check_invariants() const;
    size_t count_members() const;
    void expire_members(Instant now);
    void start_store();
    void finish_store(const QueryResult& result, Instant now);

    const Backend& backend_;
    uint64_t epoch_ = 0;      // the epoch to which `groups_` belongs; 0 if this gateway is not the coordinator
    bool is_active_ = false;  // `epoch_` is not 0, and the gateway holds a lease
    uint64_t takeover_count_ = 0, last_serial_ = 0;
    Instant expire_at_ = kDistantPast, store_at_ = kNever;
    std::map<std::string, Group> groups_;
    std::optional<Query> store_;
    std::set<std::string> storing_;  // the groups in `store_`; all are in `groups_`
    std::map<std::string, std::deque<std::weak_ptr<const uint64_t>>> commits_;
    Instant handover_ends_at_ = kNever;
    std::string share_alarm_;
    Instant share_alarm_ends_at_ = kDistantPast;
};

}  // namespace raftd::gateway::kafka
