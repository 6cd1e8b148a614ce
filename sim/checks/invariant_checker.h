// What really happened in a run, kept outside the members, and the invariants checked against it after each
// turn. Costs O(what changed): a turn that changed nothing is a few compares. A violated invariant throws
// Violation.
// - leaders: one a term, for ever, elected by a majority of each half; has all that was committed in
//   earlier terms; never cuts its own log
// - logs: one chain for a (term, index) over all members and all time: the chain names the whole prefix
// - commit: rises within a life, lies within the log, is the same everywhere; a leader raises it to an entry
//   of its own term that a majority of each half of the configuration in force holds durably
// - promises: terms that were sent never fall, one vote a term over restarts; a start finds all that was
//   promised: term, vote, acknowledged entries
// - reads: a follower's is confirmed only by replies to what was sent after it came
// - old images: a member that runs on an old image of its disk promises nothing
// - state: a function of the applied prefix: equal wherever the applied index is
// - configurations: one change at a time (sim/checks/config_checker.h); only a committed one silences
//   the members that it leaves out
#pragma once

#include <exception>
#include <functional>
#include <map>
#include <vector>

#include "daemon/node.h"
#include "sim/checks/config_checker.h"
#include "sim/checks/coverage.h"
#include "sim/checks/log_time_checker.h"
#include "sim/checks/read_index_checker.h"
#include "sim/world/network.h"

namespace raftd::sim {

/// Numbers are raftsim's exit codes.
enum class FailureKind : int {
    none = 0,
    correctness = 2,
    liveness = 3,
    nondeterminism = 4,
    check_failed = 134
};

/// What a checker throws: the run ends at once, with the reason and an exit code.
struct Violation : std::exception {
    FailureKind kind;
    std::string message;
    Violation(FailureKind k, std::string t) : kind(k), message(std::move(t)) {}
    const char* what() const noexcept override { return message.c_str(); }
};

class InvariantChecker : public FrameObserver {
public:
    /// Members are hosts 1..count, by their ids. `lag_max`: entries that a new voter may lack.
    InvariantChecker(Kernel& kernel, uint32_t count, const LogPoint& base,
                     const daemon::ClusterConfig& genesis, uint64_t lag_max, Coverage& coverage);

    /// The next host may be a member from now on.
    void add_member();

    /// A member is up again, recovered; its node hasn't been given an event yet.
    void on_started(uint32_t member, const daemon::Node& node);
    void after_turn(uint32_t member, const daemon::Node& node);
    void on_stopped(uint32_t member);
    /// An old image replaced its disk: it may run, but must never vote nor acknowledge again.
    void mark_stale(uint32_t member) { members_[member].stale = true; }
    /// Counts the terms that no member won. For the end of a run.
    void count_lost_terms();
    /// All members that have applied as much have the same replicated state.
    void check_state(uint32_t member, const daemon::State& state);
    /// Archives that begin at one entry are the same on all members (H13).
    void check_archives(uint32_t member, const std::vector<snapshot::ArchiveInfo>& archives);
    void on_sent(uint32_t from, uint32_t to, io::ConnClass kind, const proto::FrameHeader& header,
                 ByteView payload) override;
    void on_arrived(uint32_t from, uint32_t to, const proto::FrameHeader& header, ByteView payload) override;
    /// Told of each frame between members when it arrives; for traces.
    std::function<void(uint32_t from, uint32_t to, const std::string& message)> on_frame;
    /// Told when a member has just promised something: a vote, or that it holds entries.
    std::function<void(uint32_t member, bool vote)> on_promise;
    /// Checks what a start would find, against what was promised: for the copy of a disk after a power cut.
    void check_promises(uint32_t member, const HardState& hard, const LogPoint& last) const;

    LogTimeChecker log_time;
    ConfigChecker configs;

    // What the rest asks.
    uint64_t committed() const { return committed_.size() - 1; }  // highest committed index
    Lsn committed_lsn_end() const { return lsn_end_; }            // after the last committed record
    Lsn first_lsn() const { return first_lsn_; }  // the first record that every member must still have
    uint64_t commit_chain(uint64_t index) const { return committed_[index]; }
    /// The living leader of the highest term; 0: no member leads.
    uint32_t leader() const;
    uint64_t committed_time_ms() const;                          // stamp of the last committed entry
    uint64_t index_max() const { return versions_.size() - 1; }  // of all entries that ever existed
    Term term_max() const { return term_max_; }
    uint64_t elections() const { return leaders_.size(); }
    Instant last_commit_at() const { return last_commit_at_; }
    /// A living leader with nothing in its log that isn't committed.
    bool is_leader_idle() const;

private:
    struct EntryVersion {  // one entry that ever stood at an index
        Term term;
        uint64_t chain, previous_chain;
        Lsn lsn_next;
        uint64_t timestamp_ms = 0;
        Instant stamped_at{};  // when the first entry with this stamp was made, so far without a gap
    };
    struct Member {
        bool alive = false, stale = false;
        std::vector<uint64_t> chains;  // of its log, by index, from that of the base on
        // Of the newest turn: where it cut the log, if it did, and where the log ended before.
        uint64_t truncated_to = UINT64_MAX, last_before_turn = 0;
        Term term{};
        raft::Role role{};
        Index commit{}, applied{}, removed_at{};
        // Said to others, and to be kept over restarts.
        Term sent_term{}, earlier_sent_term{};  // earlier_sent_term: before this instant
        Instant last_sent_at{};
        std::map<Term, NodeId> votes;
        uint64_t acked_index = 0, acked_chain = 0;
    };

    [[noreturn]] void fail(uint32_t member, const std::string& message) const;
    const EntryVersion* find_version(uint64_t index, uint64_t chain) const;
    void track_log(uint32_t number, Member& member, const daemon::Node& node, const LogPoint& end);
    void record_entry(uint32_t number, const LogPoint& point, uint64_t chain_before);
    void check_new_leader(uint32_t number, const Member& member);
    void track_commit(uint32_t number, Member& member, const daemon::Node& node, Index commit,
                      Term previous_leader_term);
    void check_majority(uint32_t number, uint64_t index, const daemon::Node& node) const;
    void check_elected(uint32_t number, const Member& member) const;
    void track_configs(uint32_t number, Member& member, const daemon::Node& node, uint64_t keep);
    void check_removed(uint32_t reporter, uint32_t number, Index at) const;
    /// By a majority of each half of what is in force at this member, or was when its turn began.
    bool has_quorum_at(uint32_t number, const std::function<bool(NodeId)>& agrees) const;
    uint64_t lag(uint32_t number, NodeId id) const;
    std::vector<uint32_t> voters_at(uint32_t number) const;
    void record_sent_term(uint32_t number, Term term);
    void record_sent_vote(uint32_t number, Term term, NodeId to);
    void check_not_stale(uint32_t number) const;
    void on_peer_frame(uint32_t from, uint32_t to, const proto::FrameHeader& header, ByteView payload);
    /// Chain at `index` of the log that ends with `end`.
    std::optional<uint64_t> chain_at(uint64_t index, const LogPoint& end) const;

    Kernel& kernel_;
    Coverage& coverage_;
    LogPoint base_;
    uint64_t lag_max_;
    std::vector<Member> members_;                      // [0] unused
    std::vector<std::vector<EntryVersion>> versions_;  // by index
    std::vector<uint64_t> committed_;                  // chain by index, from that of the base on
    std::map<Term, uint32_t> leaders_;
    std::map<Term, uint64_t> commit_by_term_;  // highest index committed by the leader of a term
    ReadIndexChecker reads_;
    Lsn lsn_end_{1}, first_lsn_{1};
    Term term_max_{};
    struct StateDigest {
        uint64_t digest;
        uint32_t member;  // the first member there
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
