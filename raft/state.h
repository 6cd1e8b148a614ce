// All that a Core is. Private to raft/: core.cpp (entry point, dispatch, output), election.cpp,
// replication.cpp, reads.cpp, membership.cpp each define the member functions of their part. What only one
// role needs lives in that role's struct and dies with it. Every field is a plain value: copying the state
// copies the member.
#pragma once

#include <algorithm>
#include <variant>
#include <vector>

#include "base/random.h"
#include "raft/core.h"
#include "raft/log.h"
#include "raft/progress.h"
#include "raft/quorum.h"

namespace raftd::raft {

inline constexpr Term kTermMax{uint64_t{1} << 62};  // a message with this term or a higher one is nonsense

/// Who answered a (pre-)vote, and how.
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

    void record(NodeId from, bool granted) {
        for (const Vote& vote : received)
            if (vote.from == from) return;  // the first one counts; duplicates change nothing
        received.push_back({from, granted});
    }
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

struct Follower {
    NodeId leader{};         // 0: not known
    Instant last_contact;    // from that leader
    Duration timeout;        // drawn at random for this wait
    Instant election_at;     // campaign then
    bool link_lost = false;  // the leader's connection ended: stickiness doesn't apply
    template <class Archive>
    void serialize(Archive& archive) {
        archive(leader, last_contact, timeout, election_at, link_lost);
    }
};
struct PreCandidate {
    Votes votes;
    Instant retry_at;
    template <class Archive>
    void serialize(Archive& archive) {
        archive(votes, retry_at);
    }
};
struct Candidate {
    Votes votes;
    Instant retry_at;
    bool transfer = false;
    template <class Archive>
    void serialize(Archive& archive) {
        archive(votes, retry_at, transfer);
    }
};

/// A linearizable read that waits for its proof. `from` 0: mine, else the follower that asked.
struct PendingRead {
    ReadId id;
    NodeId from;
    Index index;     // commit when it was taken; 0: not taken yet (no own-term commit)
    uint64_t round;  // confirmed by a quorum's echo of this round or a later one; 0: not started
    Instant deadline;
    template <class Archive>
    void serialize(Archive& archive) {
        archive(id, from, index, round, deadline);
    }
};
struct Leader {
    std::vector<Progress> followers;  // by id; all members but me, and for a while those just removed
    /// Requires: it is one of them.
    const Progress& progress_of(NodeId id) const;
    uint64_t round = 1;
    Instant heartbeat_at;
    std::vector<PendingRead> reads;
    struct LeadershipTransfer {
        NodeId to;
        Instant deadline;
        bool timeout_now_sent = false;  // TimeoutNow was sent
        bool must_step_down = false;    // step down when it fails
        bool is_requested = false;      // by ev::TransferLeadership: its end is reported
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
    std::optional<Configuration> pending_config;  // asked for, or due by intent; not in the log yet
    Instant priority_transfer_at;                 // no handover for priority before this
    template <class Archive>
    void serialize(Archive& archive) {
        archive(followers, round, heartbeat_at, reads, transfer, write_check, write_check_index,
                pending_config, priority_transfer_at);
    }
};

/// A write that was asked for and isn't durable; `last` falls when the log is cut below it, so that its
/// completion can't vouch for entries that are gone (no ABA).
struct PendingWrite {
    WriteId id;
    Index last;
    Instant started_at;
    template <class Archive>
    void serialize(Archive& archive) {
        archive(id, last, started_at);
    }
};

/// A read of mine that the leader was asked about.
struct ForwardedRead {
    ReadId id;
    ReadId request_id;  // id on the wire; 0: not sent yet
    Instant deadline;
    template <class Archive>
    void serialize(Archive& archive) {
        archive(id, request_id, deadline);
    }
};

struct Core::State {
    State(const Options& options_in, NodeId self_in, const RecoveredState& recovered, uint64_t seed,
          Instant now_in);
    explicit State(const Options& options_in)  // to be filled by recording.cpp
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
    /// True when the message is of no use any more (it was answered if an answer helps).
    bool apply_term_rule(const ev::Message&);
    void reject_stale(const ev::Message&);

    bool is_hard_state_durable() const { return !hard_dirty && hard_write <= durable_write; }
    bool is_disk_stalled(Duration limit) const {
        return !pending_writes.empty() && now - pending_writes.front().started_at > limit;
    }
    WriteId pending_hard_state_write() const { return hard_write > durable_write ? hard_write : WriteId{}; }
    WriteId pending_write_for(Index upto) const;
    /// A message that carries my term: leaves once the term and vote are durable.
    void send_when_durable(NodeId to, const msg::Any& message) { outbox.push_back({to, message, true}); }
    /// A message that promises nothing: leaves at once.
    void send_now(NodeId to, const msg::Any& message) { outbox.push_back({to, message, false}); }
    void truncate_suffix(Index keep_upto);
    void commit_to(Index to);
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
    bool can_campaign() const;
    bool should_campaign() const;
    bool can_lead() const { return health.can_lead && health.hole_first == Index{}; }
    /// A member of the configuration was heard (counts for min_members).
    void record_contact(NodeId peer);
    /// A leader of the present term was heard so recently that votes against it are refused.
    bool has_live_leader() const;
    void become_follower(Term term, NodeId leader_id);
    void on_leader_contact(NodeId from);
    void on_election_timeout();
    void pre_campaign();
    void campaign(bool transfer);
    void count_votes();
    void become_leader();
    void step_down();
    void on_request_vote(NodeId from, const msg::RequestVote& vote);
    void on_vote_response(NodeId from, const msg::VoteResponse& response);
    void on_timeout_now(NodeId from);
    Index removal_index_of(NodeId id) const;
    void record_removal(const msg::VoteResponse& response);

    // --- replication.cpp
    AppendResult on(const ev::Propose&);
    void on(const ev::Fetched&);
    struct AppendCheck {
        enum class Kind : uint8_t { malformed, conflict, diverged, disk_full, repairing, accepted } kind;
        Index keep_upto;      // of my log
        size_t first_new;     // in the entries; entries.size(): none is new
        Index verified_upto;  // equal to the leader's up to here once this is taken
    };
    AppendCheck check_append(const msg::AppendEntries& append, std::span<const EntryMeta> entries) const;
    /// Damaged, and of unknown term.
    bool is_term_unknown(Index index) const {
        return index >= health.hole_first && index < health.terms_known_from;
    }
    /// Whether my log holds this entry isn't known before the repair. If it does, the entries after it may
    /// have been acknowledged and stay; if not, they all go. So nothing may be decided by a guess.
    bool is_match_unknown(EntryId id) const {
        return is_term_unknown(id.index) && id.term >= log.term_at(health.hole_first - 1) &&
               id.term <= log.term_at(health.terms_known_from);
    }
    size_t find_conflict(std::span<const EntryMeta> entries) const;
    AppendResult on_append_entries(const ev::Message& event, const msg::AppendEntries& append);
    void flush_append_ack(Output& output);
    void on_append_ack(NodeId from, const msg::AppendAck& ack);
    void on_append_reject(NodeId from, const msg::AppendReject& reject);
    Index own_match() const;
    void advance_commit();
    Progress* find_progress(NodeId id);
    void on_heartbeat_timeout();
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
    /// Takes indexes and starts a round for reads that have none. Before appends are sent.
    void start_reads(Leader& leader);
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
    void begin_change(const std::vector<Member>& target);
    void maintain_membership();
    void promote_learners();
    void maybe_transfer_by_priority();
    void track_removed_members();
    void add_follower(NodeId id);
    void on(const ev::TransferLeadership&);
    void on(const ev::SnapshotInstalled&);
    void on(const ev::Compacted&);
    void on_install_snapshot(NodeId from, const msg::InstallSnapshot& request);
    void on_config_changed();
    void request_proposal(Output& output);
    bool is_eligible_successor(const Leader& leader, NodeId id) const;
    void begin_transfer(NodeId to, bool is_requested, bool must_step_down);
    void advance_transfer();
    void end_transfer(Output::TransferResult result);
    NodeId best_successor() const;
    void step_down_if_removed();

    // --- the state of every role
    Options options;
    NodeId self{};
    Random random;
    Instant now{};  // of the newest event; never falls
    Health health;
    uint64_t boot = 0;

    HardState hard;
    bool hard_dirty = false;  // changed since the last Output::flush
    WriteId hard_write{};     // carries it
    Log log;
    Index commit{};
    Index durable{};  // Invariant: base <= durable <= last; entries up to here are synced, as the log is now
    std::variant<Follower, PreCandidate, Candidate, Leader> role;

    WriteId last_write{}, durable_write{};
    Ring<PendingWrite> pending_writes;
    Index written_upto{};    // end of the log at the last Output::flush
    Index unchanged_upto{};  // lowest end since then

    Index promised_match{};       // the match that this term's leader was, or will be, told
    Index removed_at_index{};     // a committed configuration from here on excludes me
    bool is_vote_needed = false;  // a member with an older log wants my vote, and no leader was heard since
    std::vector<NodeId> ineligible_peers, contacted_peers;
    bool readers_waiting = false;
    uint64_t read_counter = 0, fetch_counter = 0;
    Ring<ForwardedRead> forwarded_reads;

    // --- owed at the next collect
    struct QueuedMessage {
        NodeId to;
        msg::Any message;
        bool needs_hard_state;
        template <class Archive>
        void serialize(Archive& archive) {
            archive(to, message, needs_hard_state);
        }
    };
    struct PendingAck {  // to the leader's appends of this turn, merged
        NodeId to{};     // 0: none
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
