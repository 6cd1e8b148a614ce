// The Raft algorithm as a deterministic state machine (thesis chapters 3, 4 and 6, and section 9.6).
// This is the only header that a user of the algorithm needs to include. raft/README.md lists the caller's obligations.
#pragma once

#include <memory>
#include <optional>
#include <span>
#include <vector>

#include "raftd/raft_step.h"

namespace raftd::raft {

/// The state of a member in Raft. A pre-candidate is collecting pre-votes (thesis 9.6).
enum class Role : uint8_t { follower, pre_candidate, candidate, leader };

/// How the leader replicates to a follower: it searches for the last common entry (probe), pipelines entries
/// (stream), or waits for the follower to install a snapshot (snapshot).
enum class FollowerMode : uint8_t { probe, stream, snapshot };

/// A copy of a core's state, for status output, checks and `raftctl debug dump`.
struct Status {
    /// The leader's view of one follower.
    struct Follower {
        NodeId id;
        FollowerMode mode;
        Index match, next;  // matchIndex and nextIndex in the Raft paper
        uint64_t in_flight_bytes;
        Instant last_contact;  // time of the last response in the current term
        bool regressed;        // reported a shorter log than it acknowledged in this term: data was lost (H2)
        bool caught_up;        // responsive and close enough to the end of the log to become a voter
        uint64_t round = 0;    // the latest of the leader's rounds to which the follower has responded in this term
        /// The time since the commit of the oldest committed entry that the follower lacks, or 0 if it lacks none. The
        /// time before this leader began to replicate to the follower does not count.
        Duration lag{};
    };
    Role role;
    Term term;
    NodeId vote, leader;  // 0 if there is no vote or the leader is unknown
    Index commit, durable, last;
    EntryId base;            // the last entry before the start of the log
    bool accepts_proposals;  // see Core::accepts_proposals()
    Index first_needed;      // the first entry that some follower may still need
    ConfigEntry membership;
    std::vector<Follower> followers;  // empty unless this member is the leader
    NodeId transfer_to{};             // target of the leadership transfer in progress, or 0
    uint64_t round = 0;               // a leader starts a new round with each heartbeat; 0 on other members
};

/// The Raft state machine of one member. Pass events to step(), call collect_output() after each batch of
/// events (a turn), and pass ev::Tick when deadline() is reached. A Core performs no I/O and never blocks.
///
/// Any thread may call a Core, but calls on the same Core must not overlap. Different cores share no state. No function
/// returns an Error: a violated precondition aborts the process.
class Core {
public:
    /// Describes how an event changed the log. The caller must keep its entries up to `keep_upto`, discard
    /// the rest, and append the event's entries in (keep_upto, last]. If the log is unchanged, both fields
    /// equal the last index.
    struct AppendResult {
        Index keep_upto, last;
    };

    /// Starts member `self` as a follower with the durable state `recovered`, which is copied. `seed`
    /// determines the randomized election timeouts.
    Core(const Options& options, NodeId self, const RecoveredState& recovered, uint64_t seed, Instant now);
    /// Creates an independent copy of the complete state, for example to explore alternatives in a test.
    Core(const Core&);
    /// Moves the state. The source may then only be destroyed or assigned to.
    Core(Core&&) noexcept;
    /// Replaces the state. The source may then only be destroyed or assigned to.
    Core& operator=(Core&&) noexcept;
    /// Discards the state, including any output that was not collected.
    ~Core();

    /// Processes one event. Any resulting writes and messages are returned by the next collect_output().
    ///
    /// Returns the change that the caller must make to its log before passing the next event. Only
    /// ev::Propose and an AppendEntries message add entries. Aborts if the caller violates an event's
    /// preconditions; malformed messages from peers are ignored.
    AppendResult step(const Event& event);
    /// Clears `output` and fills it with the work that has accumulated since the last call. Reuse the same
    /// Output to avoid allocations.
    void collect_output(Output& output);
    /// Returns the time at which the caller must pass ev::Tick, or kNever if no timer is running. Any step
    /// can change the deadline.
    Instant deadline() const;

    /// Returns the term and index that the next proposed entry must have. Valid only on the leader.
    EntryId next_id() const;
    /// Returns the `keep_upto` that step() would return for this AppendEntries message, without changing any
    /// state. Returns std::nullopt if step() would not accept the message, for example because its term is
    /// stale or `prev` does not match. This lets the caller verify the chain first (H15).
    std::optional<Index> preview_append(const msg::AppendEntries& append, std::span<const EntryMeta> entries) const;
    /// Returns true if a snapshot that ends at `last_included` can be installed now. Returns false if the
    /// snapshot does not extend past the commit index, or if corrupt entries make it impossible to tell
    /// whether the log contains `last_included`.
    bool can_install(EntryId last_included) const;
    /// Returns the reason why a membership change to `target` cannot begin now, or std::nullopt if it can.
    /// `target` must not be a joint configuration.
    std::optional<ChangeRefusal> check_change(const Configuration& target) const;
    /// Returns true while this leader waits for the new voters of a change to sync a fresh entry. The check
    /// ends with a request for the joint configuration, or without one after two election timeouts without progress.
    bool is_checking_writes() const;
    /// Returns the highest member ID ever used in this cluster. A new member needs a higher ID.
    NodeId max_member_id() const;

    /// Returns the current role of this member.
    Role role() const;
    /// Returns the current term, which may not be durable yet.
    Term term() const;
    /// Returns the leader of the current term, or 0 if the leader is unknown.
    NodeId leader() const;
    /// Returns the commit index.
    Index commit() const;
    /// Returns the index of the last log entry, which may not be durable yet.
    Index last() const;
    /// Returns the term of the entry at `index`, or 0 if `index` is before the base or after the last entry.
    Term term_at(Index index) const;
    /// Returns true if this member is the leader, no leadership transfer is in progress, and its disk is not
    /// stalled.
    bool accepts_proposals() const;
    /// Returns a copy of the current state. Takes time linear in the number of members.
    Status status() const;

    /// Enables or disables checking all invariants after every step (raft/invariants.h), which takes linear
    /// time. The checks are enabled by default if the library was built with RAFTD_DCHECK.
    void set_invariant_checks(bool enabled);

    /// The internal state (raft/state.h). Intended only for raft/, its tests and the black box.
    struct State;
    /// Creates a core that resumes from `state`. Used by load_core().
    explicit Core(std::unique_ptr<State> state);
    /// Returns the internal state, whose definition is not installed.
    const State& state() const { return *state_; }

private:
    std::unique_ptr<State> state_;
};

}  // namespace raftd::raft
