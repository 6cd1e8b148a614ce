// The internal state of Core, private to raft/. The member functions are defined in core.cpp, election.cpp,
// replication.cpp, reads.cpp and membership.cpp. State that only one role needs is stored in that role's
// struct and is discarded when the role changes. All fields are values, so a copy is an independent core.
#pragma once

#include <algorithm>
#include <variant>
#include <vector>

#include "base/random.h"
#include "raft/log.h"
#include "raft/progress.h"
#include "raft/quorum.h"
#include "raftd/raft.h"

namespace raftd::raft {

inline constexpr Term kTermMax{uint64_t{1} << 62};  // messages with this term or higher are ignored

/// The responses received in one election or pre-vote.
struct Votes {
    struct Vote {
        NodeId from;
        bool granted;
        template <class Archive>
        void serialize(Archive& archive) {
            archive(from, granted);
        }
    };
    std::vector<Vote> received;

    /// Records the response of `from`, unless that member has already responded.
    void record(NodeId from, bool granted) {
        for (const Vote& vote : received)
            if (vote.from == from) return;
        received.push_back({from, granted});
    }
    /// Returns 1 if `id` granted the vote, -1 if it rejected the vote, and 0 if it has not responded.
    int vote_of(NodeId id) const {
        for (const Vote& vote : received)
            if (vote.from == id) return vote.granted ? 1 : -1;
        return 0;
    }
    template <class Archive>
    void serialize(Archive& archive) {
        archive(received);
    }
};

/// The state of the follower role, which learners also use.
struct Follower {
    NodeId leader{};         // 0 if unknown
    Instant last_contact;    // time of the last message from the leader
    Duration timeout;        // the randomized election timeout
    Instant election_at;     // when the election timer expires
    bool link_lost = false;  // the leader's connection closed, which disables leader stickiness
    template <class Archive>
    void serialize(Archive& archive) {
        archive(leader, last_contact, timeout, election_at, link_lost);
    }
};
/// The state of a member that is collecting pre-votes (thesis 9.6).
struct PreCandidate {
    Votes votes;
    Instant retry_at;
    template <class Archive>
    void serialize(Archive& archive) {
        archive(votes, retry_at);
    }
};
/// The state of a member that is collecting votes (thesis 3.4).
struct Candidate {
    Votes votes;
    Instant retry_at;
    bool transfer = false;
    template <class Archive>
    void serialize(Archive& archive) {
        archive(votes, retry_at, transfer);
    }
};

/// A linearizable read that waits for the leader to confirm its leadership.
struct PendingRead {
    ReadId id;
    NodeId from;     // the follower that forwarded the read, or 0 for a local read
    Index index;     // the read index; 0 until the leader has committed an entry in its term
    uint64_t round;  // a quorum must echo this round or a later one; 0 if not started
    Instant deadline;
    template <class Archive>
    void serialize(Archive& archive) {
        archive(id, from, index, round, deadline);
    }
};
/// The state of the leader role.
struct Leader {
    std::vector<Progress> followers;  // all other members and recently removed ones, sorted by ID
    /// Returns the progress of follower `id`. Aborts if there is no such follower.
    const Progress& progress_of(NodeId id) const;
    uint64_t round = 1;  // increases with each heartbeat and each batch of reads
    Instant heartbeat_at;
    std::vector<PendingRead> reads;
    struct LeadershipTransfer {
        NodeId to;
        Instant deadline;
        bool timeout_now_sent = false;
        bool must_step_down = false;  // step down even if the transfer fails
        bool is_requested = false;    // started by ev::TransferLeadership, so the result is reported
        template <class Archive>
        void serialize(Archive& archive) {
            archive(to, deadline, timeout_now_sent, must_step_down, is_requested);
        }
    };
    std::optional<LeadershipTransfer> transfer;
    /// A change of voters that waits until the new voters have synced the entry at `write_check_index`.
    struct WriteCheck {
        Configuration target;
        Instant deadline;
        template <class Archive>
        void serialize(Archive& archive) {
            archive(target, deadline);
        }
    };
    std::optional<WriteCheck> write_check;
    Index write_check_index{};  // the fresh entry of the latest write check, even after that check has ended
    std::optional<Configuration> pending_config;  // the next configuration to propose
    Instant priority_transfer_at;                 // earliest time for a priority-based transfer
    template <class Archive>
    void serialize(Archive& archive) {
        archive(followers, round, heartbeat_at, reads, transfer, write_check, write_check_index, pending_config,
                priority_transfer_at);
    }
};

/// A write that is not durable yet. Truncating the log lowers `last`, so that completing this write does not
/// mark replacement entries as durable (the ABA problem).
struct PendingWrite {
    WriteId id;
    Index last;
    Instant progress_at;  // when the write was requested, or when the disk last synced a part of the queue
    template <class Archive>
    void serialize(Archive& archive) {
        archive(id, last, progress_at);
    }
};

/// A local read for which a follower needs a read index from the leader.
struct ForwardedRead {
    ReadId id;
    ReadId request_id;  // ID of the ReadIndex message, or 0 if not sent yet
    Instant deadline;
    template <class Archive>
    void serialize(Archive& archive) {
        archive(id, request_id, deadline);
    }
};

/// The implementation of Core.
struct Core::State {
    State(const Options& options_in, NodeId self_in, const RecoveredState& recovered, uint64_t seed, Instant now_in);
    explicit State(const Options& options_in)  // for load_core(), which fills in the rest
        : options(options_in), random(0), log(options_in.in_flight_bytes_max) {}

    // --- core.cpp: the entry point
    AppendResult step(const Event& event);
    void collect_output(Output& output);
    Instant deadline() const;
    Status status() const;

    void on(const ev::Tick&);
    void on(const ev::Durable&);
    void on(const ev::Health&);
    void on(const ev::PeerHealth&);
    void on(const ev::LinkChanged&);
    void on(const ev::ChainMismatch&);
    void on(const ev::Repaired&);
    void on(const ev::ReadersWaiting& event) { readers_waiting = event.waiting; }
    void on(const ev::SnapshotProgress&);
    AppendResult on(const ev::Message&);
    AppendResult dispatch(const ev::Message&);
    /// Steps down if the message has a newer term, and rejects the message if its term is stale (thesis 3.3).
    /// Returns true if the message must not be processed further.
    bool apply_term_rule(const ev::Message&);
    void reject_stale(const ev::Message&);

    bool is_hard_state_durable() const { return !hard_dirty && hard_write <= durable_write; }
    /// Returns true if the pending writes have made no progress for longer than `limit`.
    bool is_disk_stalled(Duration limit) const {
        return !pending_writes.empty() && now - pending_writes.front().progress_at > limit;
    }
    /// Returns the write that will make the term and vote durable, or 0 if that write has completed.
    WriteId pending_hard_state_write() const { return hard_write > durable_write ? hard_write : WriteId{}; }
    /// Returns the write that will make the entries up to `upto` durable, or 0 if they already are.
    WriteId pending_write_for(Index upto) const;
    /// Queues a message to be sent once the current term and vote are durable.
    void send_when_durable(NodeId to, const msg::Any& message) {
        outbox.push_back({.to = to, .message = message, .needs_hard_state = true});
    }
    /// Queues a message that does not have to wait for a write.
    void send_now(NodeId to, const msg::Any& message) {
        outbox.push_back({.to = to, .message = message, .needs_hard_state = false});
    }
    void truncate_suffix(Index keep_upto);
    /// Advances the commit index to `to`. Never lowers the commit index.
    void commit_to(Index to);
    /// Returns the state of the given role, or nullptr if this member has a different role.
    template <class Role>
    Role* as() {
        return std::get_if<Role>(&role);
    }
    template <class Role>
    const Role* as() const {
        return std::get_if<Role>(&role);
    }
    bool is_leader() const { return std::holds_alternative<Leader>(role); }
    NodeId leader() const;
    const Configuration& membership() const { return log.active_config().members; }
    bool peer_can_lead(NodeId id) const {
        return std::find(ineligible_peers.begin(), ineligible_peers.end(), id) == ineligible_peers.end();
    }

    // --- election.cpp
    Duration random_election_timeout() {
        return election_timeout_min() + Duration{static_cast<int64_t>(random.below(static_cast<uint64_t>(
                                            (options.election_timeout - election_timeout_min()).ns)))};
    }
    Duration election_timeout_min() const { return options.election_timeout / 2; }
    /// Returns a random time within the next tenth of the election timeout.
    Instant early_election_time();
    /// Returns true if no entry and no term follow the base of the log, as in a new or restored cluster.
    bool is_fresh() const { return log.last() == log.base().index && hard.term == log.base().term; }
    /// Returns true if should_campaign() holds and neither the disk's health nor Options::min_members
    /// prevents an election.
    bool can_campaign() const;
    /// Returns true if the configuration calls for this member to start elections.
    bool should_campaign() const;
    bool can_lead() const { return health.can_lead && health.hole_first == Index{}; }
    /// Counts `peer` toward Options::min_members if it belongs to the configuration.
    void record_contact(NodeId peer);
    /// Returns true if the current leader is known to be active, in which case vote requests are rejected
    /// unless they are part of a leadership transfer (leader stickiness, thesis 4.2.3). Always returns false
    /// if Options::check_quorum is disabled.
    bool has_live_leader() const;
    void become_follower(Term term, NodeId leader_id);
    void on_leader_contact(NodeId from);
    void on_election_timeout();
    void pre_campaign();
    /// Starts an election in the next term. `transfer` is true if the leader sent TimeoutNow.
    void campaign(bool transfer);
    void count_votes();
    void become_leader();
    /// Reports the leader's pending proposals, reads and transfer as ended. The caller changes the role.
    void step_down();
    void on_request_vote(NodeId from, const msg::RequestVote& vote);
    void on_vote_response(NodeId from, const msg::VoteResponse& response);
    void on_timeout_now(NodeId from);
    /// Returns the index of the latest committed configuration if it excludes `id`, and 0 otherwise.
    Index removal_index_of(NodeId id) const;
    void record_removal(const msg::VoteResponse& response);

    // --- replication.cpp
    AppendResult on(const ev::Propose&);
    void on(const ev::Fetched&);
    void on(const ev::Receiving&);
    void on(const ev::SendWindow&);
    /// The result of the consistency check for an AppendEntries message.
    struct AppendCheck {
        enum class Kind : uint8_t { malformed, conflict, diverged, disk_full, repairing, accepted } kind;
        Index keep_upto;      // the last local entry to keep; if diverged, the entry that differs
        size_t first_new;     // position of the first new entry, or entries.size() if there is none
        Index verified_upto;  // the log matches the leader's up to here after the append
    };
    AppendCheck check_append(const msg::AppendEntries& append, std::span<const EntryMeta> entries) const;
    /// Returns true if the entry at `index` is corrupt and its term is unknown.
    bool is_term_unknown(Index index) const { return index >= health.hole_first && index < health.terms_known_from; }
    /// Returns true if only a repair can tell whether the log contains `id`. The core must not guess: if the
    /// entry matches, the later entries may have been acknowledged and must be kept, and otherwise they must
    /// be discarded.
    bool is_match_unknown(EntryId id) const {
        return is_term_unknown(id.index) && id.term >= log.term_at(health.hole_first - 1) &&
               id.term <= log.term_at(health.terms_known_from);
    }
    size_t find_conflict(std::span<const EntryMeta> entries) const;
    AppendResult on_append_entries(const ev::Message& event, const msg::AppendEntries& append);
    void report_to_leader(bool has_advanced);
    void flush_append_ack(Output& output);
    void on_append_ack(NodeId from, const msg::AppendAck& ack);
    void on_append_reject(NodeId from, const msg::AppendReject& reject);
    /// Returns the leader's own match index: the last durable entry before any hole.
    Index own_match() const;
    void advance_commit();
    /// Returns the progress of follower `id`, or nullptr if there is none or this member is not the leader.
    Progress* find_progress(NodeId id);
    void on_heartbeat_timeout();
    /// Returns true if a quorum responded within half the election timeout, not counting stalled followers.
    bool is_quorum_active() const;
    void send_appends(Output& output);
    void maybe_send_append(Progress& progress, Output& output);
    void send_snapshot(Progress& progress, Output& output);
    Index next_batch(Progress& progress, uint64_t& bytes, Output& output);

    // --- reads.cpp
    void on(const ev::Read&);
    void on_read_index(NodeId from, const msg::ReadIndex& request);
    void on_read_index_response(NodeId from, const msg::ReadIndexResponse& response);
    void add_read(Leader& leader, ReadId id, NodeId from);
    /// Assigns a read index and a new round to the reads that have none. Must run before send_appends().
    void start_reads(Leader& leader);
    /// Completes the reads whose round a quorum has echoed.
    void finish_reads(Leader& leader);
    void forward_reads();
    void fail_forwarded_reads();
    void expire_reads();

    // --- membership.cpp
    std::optional<ChangeRefusal> check_change(const Configuration& target) const;
    void on(const ev::ProposeMembership&);
    bool is_responsive(const Progress& progress, Duration within) const;
    bool is_caught_up(const Progress& progress) const;
    bool has_responsive_majority(const std::vector<Member>& voter_set, bool must_be_caught_up) const;
    bool can_accept_appends(NodeId id) const;
    bool has_append_quorum(const std::vector<Member>& voter_set) const;
    bool is_changing() const;
    std::optional<ChangeRefusal> check_new_voters(const std::vector<Member>& target) const;
    void advance_write_check();
    /// Gives a write check more time if it waits for `follower`, which has made progress.
    void extend_deadlines(const Progress& follower);
    void begin_change(const std::vector<Member>& target);
    void maintain_membership();
    void promote_learners();
    void maybe_transfer_by_priority();
    void track_removed_members();
    void add_follower(NodeId id);
    void on(const ev::TransferLeadership&);
    void on(const ev::SnapshotInstalled&);
    void on(const ev::Dropped&);
    void on_install_snapshot(NodeId from, const msg::InstallSnapshot& request);
    void on_config_changed();
    void request_proposal(Output& output);
    bool is_eligible_successor(const Leader& leader, NodeId id) const;
    void begin_transfer(NodeId to, bool is_requested, bool must_step_down);
    void advance_transfer();
    void end_transfer(Output::TransferResult result);
    /// Returns the eligible follower with the highest priority, then the highest match index, or 0 if there
    /// is none.
    NodeId best_successor() const;
    void step_down_if_removed();

    // --- state shared by all roles
    Options options;
    NodeId self{};
    Random random;
    Instant now{};  // time of the latest event; never decreases
    Health health;
    uint64_t boot = 0;

    HardState hard;
    bool hard_dirty = false;  // `hard` changed since the last Output::write
    WriteId hard_write{};     // the write that persists `hard`
    Log log;
    Index commit{};
    Index durable{};  // the current log is synced up to here; invariant: base <= durable <= last
    std::variant<Follower, PreCandidate, Candidate, Leader> role;

    WriteId last_write{}, durable_write{};
    Ring<PendingWrite> pending_writes;
    Index written_upto{};    // last index of the latest Output::write
    Index unchanged_upto{};  // the lowest last index since that write

    NodeId term_leader{};         // the other member that has led in `hard.term`, even if it has fallen silent, or 0
    Index promised_match{};       // highest match index sent or queued to this term's leader
    Index removed_at_index{};     // index of a committed configuration that excludes this member
    bool is_vote_needed = false;  // a candidate with an older log needs this vote; see should_campaign()
    std::vector<NodeId> ineligible_peers, contacted_peers;
    std::vector<NodeId> deferred_to;  // candidates that have had precedence since the term began or a leader was heard
    bool readers_waiting = false;
    bool is_advancing = false;  // see msg::AppendAck
    uint64_t read_counter = 0, fetch_counter = 0;
    Ring<ForwardedRead> forwarded_reads;

    // --- pending output for the next collect_output()
    struct QueuedMessage {
        NodeId to;
        msg::Any message;
        bool needs_hard_state;
        template <class Archive>
        void serialize(Archive& archive) {
            archive(to, message, needs_hard_state);
        }
    };
    struct PendingAck {  // one response to all AppendEntries messages of this turn
        NodeId to{};     // 0 if no response is pending
        Index verified_upto{};
        uint64_t round = 0;
        template <class Archive>
        void serialize(Archive& archive) {
            archive(to, verified_upto, round);
        }
    };
    std::vector<QueuedMessage> outbox;
    PendingAck pending_ack;
    std::optional<EntryId> reset;
    std::optional<Output::InstallRequest> install;
    std::optional<Index> in_doubt_after, diverged;
    std::optional<Output::TransferResult> transfer_result;
    std::vector<std::pair<ReadId, Index>> reads_done;
    std::vector<ReadId> reads_failed;
    Output::RoleChange reported_role{};
    uint64_t reported_config_version = 0;
    bool checks_invariants = false;
};

}  // namespace raftd::raft
