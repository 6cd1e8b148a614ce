// The Raft algorithm as a deterministic state machine (thesis chapters 3, 4, 6, 9.6). One thread; no I/O.
// `step` changes state, `collect`, called once a turn, returns everything owed since the last call,
// `deadline` says when to call again.
#pragma once

#include <memory>

#include "raft/step.h"

namespace raftd::raft {

enum class Role : uint8_t { follower, pre_candidate, candidate, leader };

/// How a leader stands with one follower (docs: raft/README.md).
enum class FollowerMode : uint8_t { probe, stream, snapshot };

/// State for people, checks and `raftctl debug dump`. A copy; costs one pass over the members.
struct Status {
    struct Follower {
        NodeId id;
        FollowerMode mode;
        Index match, next;
        uint64_t in_flight_bytes;
        Instant last_contact;  // last answer of the present term
        bool regressed;        // reported less than it had acknowledged in this term: its disk lost data (H2)
        bool caught_up;        // answers, and has nearly all of the log: fit to become a voter
    };
    Role role;
    Term term;
    NodeId vote, leader;  // leader 0: not known
    Index commit, durable, last;
    EntryId base;
    bool accepts_proposals;  // leads, and takes proposals (not in a transfer, own disk not stalled)
    Index first_needed;      // log files from here on are still needed by a follower
    ConfigEntry membership;
    std::vector<Follower> followers;  // only while leading
    NodeId transfer_to{};             // of a leader that is handing over
};

class Core {
public:
    /// What became of the entries of a Propose or an Append: the log keeps its own entries up to keep_upto
    /// and took (keep_upto, last] from the event. Nothing taken: last == keep_upto.
    struct AppendResult {
        Index keep_upto, last;
    };

    Core(const Options& options, NodeId self, const RecoveredState& recovered, uint64_t seed, Instant now);
    Core(const Core&);  // a Core is a value: black box and model checker copy it
    Core(Core&&) noexcept;
    Core& operator=(Core&&) noexcept;
    ~Core();

    AppendResult step(const Event& event);
    /// Fills `output` (cleared first; reused, so the steady state does not allocate).
    void collect_output(Output& output);
    Instant deadline() const;

    /// The id of the next entry to be proposed. Requires: leads.
    EntryId next_id() const;
    /// What step would keep of the present log for this append: nullopt when it would refuse the message
    /// (stale term, no match at prev). The caller checks the chain there first (H15).
    std::optional<Index> preview_append(const msg::AppendEntries& append,
                                        std::span<const EntryMeta> entries) const;
    /// Whether a snapshot up to `at` may be installed now: it goes beyond the commit index, and it is known
    /// whether this log holds `at`.
    bool can_install(EntryId last_included) const;
    /// Whether a change to `target` (not joint; its `next` is empty) may begin now.
    std::optional<ChangeRefusal> check_change(const Configuration& target) const;
    /// Returns true while this leader waits for the new voters of a change to sync a fresh entry. The check
    /// ends with a request for the joint configuration, or without one after two election timeouts.
    bool is_checking_writes() const;
    /// The highest id that a member ever had here: a new one must be above it.
    NodeId max_member_id() const;

    Role role() const;
    Term term() const;
    NodeId leader() const;
    Index commit() const;
    Index last() const;
    Term term_at(Index index) const;  // 0 when it isn't known (below the base, after the end)
    bool accepts_proposals() const;
    Status status() const;

    /// All invariants after every step, at linear cost (raft/invariants.h). On by itself with RAFTD_DCHECK.
    void set_invariant_checks(bool enabled);

    struct State;  // raft/state.h: for raft/ itself, its tests and the black box
    explicit Core(std::unique_ptr<State> state);
    const State& state() const { return *state_; }

private:
    std::unique_ptr<State> state_;
};

}  // namespace raftd::raft
