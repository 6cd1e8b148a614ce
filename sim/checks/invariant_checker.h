// Keeps an independent record of a run and checks these invariants against it after every turn:
// - Leaders: each term has at most one leader, elected by a quorum. A leader has all entries committed in
//   earlier terms and never truncates its own log.
// - Logs: a (term, index) pair has the same chain value on all members at all times. The chain value
//   identifies the whole log prefix.
// - Commit: the commit index never decreases within a process, never exceeds the log, and covers the same
//   entries on all members. A leader advances it only to an entry of its own term that is durable on a
//   quorum of the active configuration.
// - Promises: the terms that a member sends never decrease, and a member votes once per term, even across
//   restarts. Recovery finds the promised term, vote and acknowledged entries.
// - Reads: a leader confirms a follower's read only with responses to messages sent after the read arrived.
// - Stale disks: a member that runs on an old disk image never votes or acknowledges entries.
// - State: members with the same applied index have the same replicated state.
// - Retention: a size limit keeps at least its amount, and not much more (P7).
// - Shares: no limited credential holds more than its share of a replicated table.
// - Configurations: see sim/checks/config_checker.h. Only a committed configuration can make a member
//   consider itself removed.
// - Topics: see sim/checks/topic_checker.h and sim/checks/retention_checker.h.
// - Atomic appends: see sim/checks/atomic_checker.h.
//
// The cost of a check is proportional to the changes in the turn.
#pragma once

#include <exception>
#include <functional>
#include <map>
#include <vector>

#include "base/format.h"
#include "daemon/node.h"
#include "sim/checks/atomic_checker.h"
#include "sim/checks/config_checker.h"
#include "sim/checks/coverage.h"
#include "sim/checks/log_time_checker.h"
#include "sim/checks/read_index_checker.h"
#include "sim/checks/retention_checker.h"
#include "sim/checks/topic_checker.h"
#include "sim/world/network.h"

namespace raftd::sim {

/// The reason that a run failed. The values are the exit codes of raftsim.
enum class FailureKind : int { none = 0, correctness = 2, liveness = 3, nondeterminism = 4, check_failed = 134 };

/// The exception that a checker throws to end the run as a failure.
struct Violation : std::exception {
    FailureKind kind;
    std::string message;
    Violation(FailureKind k, std::string t) : kind(k), message(std::move(t)) {}
    const char* what() const noexcept override { return message.c_str(); }
};

/// Ends the run with a correctness violation. The arguments are those of fmt::format().
template <class... Args>
[[noreturn]] void fail_run(fmt::format_string<Args...> format, Args&&... args) {
    throw Violation(FailureKind::correctness, fmt::format(format, std::forward<Args>(args)...));
}

/// Observes the state and the frames of all members, and throws Violation if a Raft safety invariant is
/// broken.
class InvariantChecker : public FrameObserver {
public:
    /// Creates a checker for members 1 to `count`, whose logs start after `base`. A member's ID is also its
    /// host number. `lag_max` is the number of entries by which a new voter may be behind.
    InvariantChecker(Kernel& kernel, uint32_t count, const LogPoint& base, const daemon::ClusterConfig& genesis,
                     uint64_t lag_max, Coverage& coverage);

    /// Starts tracking one more member, which gets the next host number.
    void add_member();

    /// Checks a member's recovered state against its promises: the terms, votes and acknowledgments that the
    /// member has sent. Call before `node` handles its first event. Does nothing after mark_stale().
    void on_started(uint32_t member, const daemon::Node& node);
    /// Checks the changes that the member's last turn made to its log, role, commit index and state. Does
    /// nothing after mark_stale().
    void after_turn(uint32_t member, const daemon::Node& node);
    /// Records that the member's process ended.
    void on_stopped(uint32_t member);
    /// Records that the member's disk was replaced by an old image. The member may run, but must never vote
    /// or acknowledge entries again.
    void mark_stale(uint32_t member) { members_[member].stale = true; }
    /// Exempts the member's replicated state from all comparisons.
    void mark_divergent(uint32_t member) { members_[member].divergent = true; }
    bool is_divergent(uint32_t member) const { return members_[member].divergent; }
    /// Adds the terms without an election winner to the coverage counters. Call once, at the end of a run.
    void count_lost_terms();
    /// Throws Violation if `state` has applied an uncommitted entry, or differs from the state that any
    /// member had at the same applied index.
    void check_state(uint32_t member, const state::State& state);
    /// Throws Violation if an archive differs from another member's archive with the same first entry (H13).
    void check_archives(uint32_t member, const std::vector<snapshot::ArchiveInfo>& archives);
    void on_sent(uint32_t from, uint32_t to, io::ConnClass kind, const proto::FrameHeader& header,
                 ByteView payload) override;
    void on_arrived(uint32_t from, uint32_t to, const proto::FrameHeader& header, ByteView payload) override;
    /// If set, called with a description of each frame when the frame arrives. Used for traces.
    std::function<void(uint32_t from, uint32_t to, const std::string& message)> on_frame;
    /// If set, called when a member sends a promise: a vote (`vote` is true) or an acknowledgment of entries.
    std::function<void(uint32_t member, bool vote)> on_promise;
    /// If set, called with the payload of each control request that a client sends.
    std::function<void(uint32_t from, ByteView payload)> on_request;
    /// If set, called with each frame that a member sends to a client.
    std::function<void(uint32_t member, uint32_t to, proto::FrameType type, ByteView payload)> on_member_sent;
    /// If set, called with each encoded entry that a leader creates. commit_chain() tells which ones are committed.
    std::function<void(ByteView entry)> on_created;
    /// If set, called after each turn in which a member has applied entries.
    std::function<void(const state::State& state)> on_applied;
    /// Throws Violation if recovering with the hard state `hard` and a log that ends at `last` would lose a
    /// term, vote or acknowledgment that the member has sent.
    void check_promises(uint32_t member, const HardState& hard, const LogPoint& last) const;

    LogTimeChecker log_time;
    ConfigChecker configs;
    AtomicChecker atomic;
    std::optional<TopicChecker> topics;         // if needed, must be set before any member starts
    std::optional<RetentionChecker> retention;  // likewise; requires `topics`

    /// Returns the highest index that any member has committed.
    uint64_t committed() const { return committed_.size() - 1; }
    /// Returns the LSN after the last committed record.
    Lsn committed_lsn_end() const { return lsn_end_; }
    /// Returns the highest trim point that a member has applied.
    Lsn first_lsn() const { return first_lsn_; }
    /// Returns the LSN from which on every member must have the complete log.
    Lsn gapless_lsn() const { return gapless_lsn_; }
    CommitMark commit_mark() const { return {Index{committed()}, first_lsn_, lsn_end_, gapless_lsn_}; }
    /// Returns the chain value of the committed entry at `index`.
    uint64_t commit_chain(uint64_t index) const { return committed_[index]; }
    /// Returns the running leader with the highest term, or 0 if there is no leader.
    uint32_t leader() const;
    /// Returns the timestamp of the last committed entry.
    uint64_t committed_time_ms() const;
    /// Returns the highest index that any log has ever reached.
    uint64_t index_max() const { return versions_.size() - 1; }
    Term term_max() const { return term_max_; }
    /// Returns the number of terms in which a leader was elected.
    uint64_t elections() const { return leaders_.size(); }
    Instant last_commit_at() const { return last_commit_at_; }
    /// Returns true if there is a leader and its whole log is committed.
    bool is_leader_idle() const;

private:
    struct EntryVersion {  // one of the entries that have existed at an index
        Term term;
        uint64_t chain, previous_chain;
        Lsn lsn_next;
        uint64_t timestamp_ms = 0;
        Instant stamped_at{};  // when the first of the consecutive entries with this timestamp was created
    };
    struct Member {
        bool alive = false, stale = false, divergent = false;
        std::vector<uint64_t> chains;  // the chain value of each entry in the log, by index
        // The index to which the latest turn truncated the log, if it did, and the last index before that
        // turn.
        uint64_t truncated_to = UINT64_MAX, last_before_turn = 0;
        Term term{};
        raft::Role role{};
        Index commit{}, applied{}, removed_at{};
        // Promises sent to other members, which must survive restarts.
        Term sent_term{}, earlier_sent_term{};  // the latter excludes frames sent at last_sent_at
        Instant last_sent_at{};
        std::map<Term, NodeId> votes;
        uint64_t acked_index = 0, acked_chain = 0;
    };

    template <class... Args>
    [[noreturn]] static void fail(uint32_t member, fmt::format_string<Args...> format, Args&&... args) {
        fail_run("member {}: {}", member, fmt::format(format, std::forward<Args>(args)...));
    }
    const EntryVersion* find_version(uint64_t index, uint64_t chain) const;
    void track_log(uint32_t number, Member& member, const daemon::Node& node, const LogPoint& end);
    void record_entry(uint32_t number, const LogPoint& point, uint64_t chain_before);
    void check_size_limit(uint32_t number, const state::State& state);
    void check_shares(uint32_t number, const state::State& state);
    void check_new_leader(uint32_t number, const Member& member);
    void track_commit(uint32_t number, Member& member, const daemon::Node& node, Index commit,
                      Term previous_leader_term);
    void check_majority(uint32_t number, uint64_t index, const daemon::Node& node) const;
    void check_elected(uint32_t number, const Member& member) const;
    void track_configs(uint32_t number, Member& member, const daemon::Node& node, uint64_t keep);
    void check_removed(uint32_t reporter, uint32_t number, Index at) const;
    /// Returns true if `agrees` holds for a quorum of the member's active configuration, or of the
    /// configuration that was active before its turn.
    bool has_quorum_at(uint32_t number, const std::function<bool(NodeId)>& agrees) const;
    uint64_t lag(uint32_t number, NodeId id) const;
    std::vector<uint32_t> voters_at(uint32_t number) const;
    void record_sent_term(uint32_t number, Term term);
    void record_sent_vote(uint32_t number, Term term, NodeId to);
    void check_not_stale(uint32_t number) const;
    void on_append_ack_sent(uint32_t from, ByteView payload);
    void on_vote_response_sent(uint32_t from, uint32_t to, ByteView payload);
    void on_read_index_response_sent(uint32_t from, uint32_t to, ByteView payload);
    void on_peer_frame(uint32_t from, uint32_t to, const proto::FrameHeader& header, ByteView payload);
    /// Returns the chain value at `index` in the log that ends with `end`, or std::nullopt if it is unknown.
    std::optional<uint64_t> chain_at(uint64_t index, const LogPoint& end) const;

    Kernel& kernel_;
    Coverage& coverage_;
    LogPoint base_;
    uint64_t lag_max_;
    std::vector<Member> members_;                      // [0] unused
    std::vector<std::vector<EntryVersion>> versions_;  // by index
    std::vector<uint64_t> committed_;                  // chain values, by index
    std::map<Term, uint32_t> leaders_;
    std::map<Term, uint64_t> commit_by_term_;  // highest index committed by the leader of a term
    ReadIndexChecker reads_;
    Lsn lsn_end_{1}, first_lsn_{1}, gapless_lsn_{1};
    Term term_max_{};
    uint64_t entry_bytes_max_ = 8u << 10;                  // initially a bound for the entries of a restored backup
    uint64_t trimmed_bytes_ = 0, retained_bytes_max_ = 0;  // the size of the log before and after the first mark
    std::map<std::pair<uint64_t, size_t>, uint64_t> shares_max_;  // the largest so far, by owner and table
    struct StateDigest {
        uint64_t digest;
        uint32_t member;  // the first member that reached this index
    };
    std::map<Index, StateDigest> states_;
    struct SeenArchive {
        snapshot::ArchiveInfo archive;
        uint32_t member;  // the member whose archive was seen first
    };
    std::map<Index, SeenArchive> archives_;  // by first entry
    Instant last_commit_at_{};
};

}  // namespace raftd::sim
