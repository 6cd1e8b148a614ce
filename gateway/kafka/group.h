// The membership of one consumer group under Kafka's classic rebalance protocol, including static members (KIP-345).
//
// A rebalance has two phases. First, every member sends JoinGroup, and the responses start a new generation. Then the
// group's leader, which is one of the clients, computes the assignments and distributes them through SyncGroup. The
// group never interprets assignments. It performs no I/O; the coordinator stores its record. Single-threaded.
//
// Kafka's requests name topics without IDs, so the group dates its assignments by a log index. A partition that a later
// entry has created was not assigned, even if it has the name of one that was.
#pragma once

#include <functional>
#include <list>
#include <map>
#include <memory>
#include <set>

#include "gateway/backend/quotas.h"
#include "gateway/kafka/messages.h"
#include "proto/control.pb.h"

namespace raftd::gateway::kafka {

/// Holds a response once the group has decided it.
template <class Response>
using Reply = std::shared_ptr<std::optional<Response>>;

/// The index of the log entry that created each partition, by the name of the Kafka topic.
using CreationIndexes = std::map<std::string, std::vector<Index>>;

/// One consumer group, which is in one of these phases:
///
///   empty     There are no members, except for clients that have only been told their IDs. A join starts `joining`.
///   restored  Like `joining`, but waits for the members that the previous coordinator stored. See restore().
///   joining   JoinGroup replies are held until all members have joined or the phase times out. `syncing` follows.
///   syncing   A new generation has started. SyncGroup replies are held until the leader sends the assignments.
///   stable    The members have their assignments.
///
/// From `syncing` and `stable`, a change of the members or their subscriptions leads back to `joining`. From any phase,
/// removing the last member leads to `empty`.
///
/// Invariants, which check_invariants() verifies after each change:
/// - JoinGroup replies are held only in `restored` and `joining`, and SyncGroup replies only in `syncing`.
/// - In `syncing` and `stable`, the leader is a member, and every member that is not pending has joined and supports
///   the generation's protocol.
/// - The generation that got assignments last is the current one in `restored` and `stable`. There is none in `empty`.
/// - The assignments have an index only if there is such a generation.
class Group {
public:
    /// What the coordinator knows about the sender of a JoinGroup request.
    struct Joiner {
        std::string new_member_id;  // unique; used if the request has no member ID
        bool can_retry_with_id;     // the client understands MEMBER_ID_REQUIRED
        std::string client_id, host;
        size_t group_size_max;
        std::unique_ptr<Quotas::Usage> memory;  // accounts for the request while the group keeps it
        uint64_t credential_id = 0;             // see Client::credential_id
    };

    /// Creates an empty group. `slot` charges it to the caller that created it, and may be null if the group is never
    /// stored.
    explicit Group(std::unique_ptr<Quotas::Usage> slot) : slot_(std::move(slot)) {}

    /// Starts a rebalance that waits for the members in `record`, who may commit until it ends. Their timeouts begin at
    /// `start`. They are charged to the record's caller until they join. Requires a new group, and a record with
    /// members.
    void restore(const pb::StoredGroup& record, Instant start, Quotas& quotas);
    /// Adds or updates a member, and starts a rebalance if necessary. The reply is filled in when all members have
    /// joined or the rebalance has timed out.
    Reply<JoinGroupResponse> join(JoinGroupRequest request, Joiner joiner, Instant now);
    /// Returns the member's assignment, once the leader has sent it. `memory` accounts for the assignments. The
    /// member must not receive the reply without confirm_assignment().
    Reply<SyncGroupResponse> sync(SyncGroupRequest request, std::unique_ptr<Quotas::Usage> memory, Instant now);
    /// Returns the topics that confirm_assignment() needs for `sender`. There are none unless the member keeps
    /// partitions through a rebalance, or has restarted without one.
    std::set<std::string> topics_to_confirm(const MemberIdentity& sender);
    /// Returns `response` if `sender` may receive the assignment in it, or else a response that makes it join again.
    /// Requires that the group has been stored since sync(), and that `topics` was read after that.
    SyncGroupResponse confirm_assignment(const MemberIdentity& sender, SyncGroupResponse response,
                                         const CreationIndexes& topics, Instant now);
    /// Extends the member's session. Returns rebalance_in_progress if the member has to join again.
    ErrorCode heartbeat(const MemberIdentity& sender, Instant now);
    /// Removes a member. A static member may be identified by its instance ID alone.
    ErrorCode leave(const std::string& member_id, const std::optional<std::string>& instance_id, Instant now);
    /// Returns ErrorCode::none if `sender` may commit offsets.
    ErrorCode check_commit(const MemberIdentity& sender, Instant now);
    /// Returns the index of the assignment that `sender` received last, or std::nullopt if it is not a member. Its
    /// offsets do not belong to any topic that is newer.
    std::optional<Index> assignment_index_of(const MemberIdentity& sender);
    /// Starts a rebalance if the group is stable in `generation`.
    void end_generation(int32_t generation, Instant now);
    /// Removes the members whose sessions have expired, and ends a phase that has timed out.
    void expire(Instant now);
    /// Removes the members that joined with a token for whose ID `is_revoked` returns true.
    void remove_revoked(const std::function<bool(uint64_t credential_id)>& is_revoked, Instant now);
    /// Restarts all timeouts, after a period in which the members could not reach the group.
    void extend_timeouts(Instant now);

    /// Returns true if the record has changed since take_record(). A member must not receive a reply until the cluster
    /// has stored the change.
    bool has_unstored_change() const { return has_unstored_change_; }
    /// Returns what a new coordinator must know, and resets has_unstored_change(). The record has no members if none of
    /// them can own a partition.
    pb::StoredGroup take_record(const std::string& name);
    /// Reports that the cluster had stored the latest result of take_record() by the log entry at `index`.
    void mark_stored(Index index);
    /// Sets has_unstored_change() after a failure to store the record.
    void mark_unstored() { has_unstored_change_ = true; }

    /// Returns true if a member is charged to `caller`, or has joined with the credential `credential_id`. Only the
    /// latter is known of a restored member. With `instance_id`, only that static member counts.
    bool has_member_of(const std::string& caller, uint64_t credential_id,
                       const std::optional<std::string>& instance_id = {}) const;
    size_t member_count() const { return members_.size(); }
    const std::string& protocol_type() const { return protocol_type_; }
    /// Returns those of `topics` to which a member of a group of consumers may be subscribed. Returns all of them if
    /// the subscriptions are unknown or very long.
    std::set<std::string> find_subscribed(const std::set<std::string>& topics) const;
    /// Returns Kafka's name for the group's phase.
    std::string_view state_name() const;
    /// Fills in everything except the name and the error.
    void describe(DescribeGroupsResponse::Item& out) const;

private:
    enum class Phase : uint8_t { empty, restored, joining, syncing, stable };
    /// The result of a join phase.
    struct Generation {
        int32_t number = 0;
        std::string protocol, leader_id;
        std::unique_ptr<Quotas::Usage> assignment_memory;
    };
    struct Member {
        enum class State : uint8_t {
            pending,   // the client has only been told its ID
            restored,  // only the hashes and timeouts are known
            joined,    // all fields are known, and `protocols` is not empty
        };

        uint64_t id_hash = 0, instance_hash = 0;  // identify the member; see pb::StoredGroup::Member
        State state = State::pending;
        uint64_t credential_id = 0;
        std::string id = {};
        std::optional<std::string> instance_id = {};
        std::string client_id = {}, host = {};
        std::vector<NamedBytes> protocols = {};
        Bytes assignment = {};
        Index assignment_index{};          // of the assignment that the member received last; 0 if it has received none
        bool inherits_assignment = false;  // it has restarted without a rebalance, and is not confirmed yet
        uint32_t refused_syncs = 0;        // errors from revoke_partitions() since it last received its assignment
        Duration session_timeout{}, rebalance_timeout{};
        Instant expires_at{};
        Instant grace_ends_at = kNever;  // for a restored member, when heartbeats start to report the rebalance
        Reply<JoinGroupResponse> join_reply = {};  // set while the member waits for the response
        Reply<SyncGroupResponse> sync_reply = {};
        std::unique_ptr<Quotas::Usage> memory = {};

        bool has_joined() const { return state == State::joined; }
        bool is_pending() const { return state == State::pending; }
        const NamedBytes* find_protocol(const std::string& name) const;
        void fail_replies(ErrorCode error);
    };

    bool is_joining() const { return phase_ == Phase::restored || phase_ == Phase::joining; }
    Member* find(const std::string& member_id, const std::optional<std::string>& instance_id);
    ErrorCode check_member(const MemberIdentity& sender, Instant now, Member*& member);
    bool is_supported_by_all(const std::string& protocol, const Member* except = nullptr) const;
    bool is_compatible(const JoinGroupRequest& request, const Member* member) const;
    bool keeps_generation(const JoinGroupRequest& request, const Member& member, bool is_restart) const;
    JoinGroupResponse join_response(const Member& member) const;
    SyncGroupResponse sync_response(const Member& member) const;
    SyncGroupResponse revoke_partitions(Member& member, SyncGroupResponse response, int32_t generation, Instant now);
    void remove_members(const std::function<bool(const Member&)>& should_remove, Instant now);
    void on_members_changed();
    void start_rebalance(Instant now);
    void try_start_generation(Instant now);
    std::string choose_protocol() const;
    const Bytes& subscription_of(const Member& member) const;
    std::optional<std::set<std::string>> find_unwatched(const Member& member) const;
    void start_phase(Phase phase, Instant now);
    /// Aborts if an invariant is violated. Otherwise returns true, so that the call can be the argument of DCHECK.
    bool check_invariants() const;

    std::unique_ptr<Quotas::Usage> slot_;
    std::list<Member> members_;
    std::string protocol_type_;
    Phase phase_ = Phase::empty;
    Instant phase_deadline_{};
    Instant join_until_{};  // a new group waits until then for more members
    Generation generation_;
    std::optional<int32_t> assigned_generation_;  // the last one that got assignments since the group was empty
    Index assignment_index_{};                    // when those were stored, which precedes their delivery; 0 until then
    bool has_unstored_change_ = false;
};

}  // namespace raftd::gateway::kafka
