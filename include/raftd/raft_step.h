// The inputs (Event) and outputs (Output) of raft::Core.
//
// The core never sees entry payloads. It tracks only the terms of entries and the sizes of recent entries,
// and requests older entries through Output::fetch. raft/README.md lists the caller's obligations, and
// daemon/pump.cpp is the daemon's implementation of them.
#pragma once

#include <optional>
#include <span>
#include <utility>
#include <variant>
#include <vector>

#include "raftd/configuration.h"
#include "raftd/instant.h"
#include "raftd/raft_message.h"
#include "raftd/raft_options.h"

namespace raftd::raft {

/// The metadata of a log entry. `membership` is non-null only for configuration entries and must remain valid
/// until Core::step() returns.
struct EntryMeta {
    EntryId id;
    uint32_t bytes = 0;  // encoded size of the header and body
    const Configuration* membership = nullptr;
    bool is_continued = false;  // a message with this entry must also carry the next one, if the log has it
};
/// Describes which operations the local disk permits. A hole is a range of corrupt log entries that awaits
/// repair.
struct Health {
    bool can_vote = true, can_lead = true, can_ack = true;  // can_ack: new entries can be stored
    Index hole_first{};                                     // first entry of the hole, or 0 if there is no hole
    Index terms_known_from{};        // terms in [hole_first, terms_known_from) are unknown; 0 if all are known
    bool can_accept_appends = true;  // false if the disk is too full for clients' appends or the log is gone
    bool operator==(const Health&) const = default;
};
/// The state that a member recovers from its disk at startup. All of this state must be durable.
struct RecoveredState {
    HardState hard;
    EntryId base;                          // the last entry before the start of the log (genesis or snapshot)
    std::span<const TermRun> runs;         // the terms of the entries after `base`
    Index last;                            // index of the last entry, or base.index if the log is empty
    std::span<const ConfigEntry> configs;  // the configuration at `base`, then those in the log, in order
    Health health;
    uint64_t boot = 0;  // must increase with each start; keeps read IDs unique across restarts
    /// The highest member ID recorded in the snapshot and the replicated state. IDs are never reused. The
    /// core adds the IDs in `configs` automatically.
    NodeId max_member_id{};
    /// An index that is known to be committed, such as the end of a snapshot. Ignored if below base.index.
    Index commit{};
};

namespace ev {
/// Fires any expired timers. Pass this event when Core::deadline() is reached. Extra ticks are harmless.
struct Tick {};
/// Appends new entries to the leader's log. `entries` must not be empty, and the IDs must be consecutive from
/// Core::next_id(). Ignored if this member is not the leader.
struct Propose {
    std::span<const EntryMeta> entries;
};
/// Begins a membership change. Ignored if Core::check_change() refuses `target`, so call that function first.
/// The core requests the entries through Output::proposal. If the voters change, the leader first performs a
/// write check (see Options::check_writes) and drops the change if that check times out.
struct ProposeMembership {
    Configuration target;
};
/// Delivers a message from the peer `from`.
struct Message {
    NodeId from;
    msg::Any message;
    std::span<const EntryMeta> entries;  // for AppendEntries: the entries in (prev.index, last]
};
/// Reports that a long message from the peer `from` is still arriving. If `from` has led in this term, this counts
/// as contact, and the follower responds. Pass this event only while the message arrives at a useful rate.
struct Receiving {
    NodeId from;
};
/// Limits the unacknowledged entries for follower `to` until this leader steps down. Options::in_flight_bytes_max still
/// applies. One entry may exceed `bytes`, unless that is 0.
struct SendWindow {
    NodeId to;
    uint64_t bytes;
};
/// Reports that write `id` and all earlier writes are synced to disk. Repeat the last ID after syncing only a part of
/// the next write, to show that the disk has not stalled.
struct Durable {
    WriteId id;
};
/// The outcome of an Output::FetchRequest: the entries were read, are no longer in the log, or are corrupt.
enum class FetchStatus : uint8_t { ok, dropped, corrupt };
/// Completes the Output::FetchRequest `id`. If `status` is ok, the entries in [first, last], whose total size
/// is `bytes`, are ready to be sent to `to`.
struct Fetched {
    uint64_t id;
    NodeId to;
    Index first, last;
    uint64_t bytes;
    FetchStatus status;
};
/// Reports that snapshot data arrived from member `from`, whose current term is `term`. If `from` is the
/// leader, this resets the election timer.
struct SnapshotProgress {
    NodeId from;
    Term term;
};
/// Reports that a snapshot was installed and is durable. Call Core::can_install() before installing it.
struct SnapshotInstalled {
    EntryId last_included;
    Configuration members;   // the configuration at `last_included`
    NodeId max_member_id{};  // see RecoveredState::max_member_id
};
/// Announces that the entries up to `upto` are about to be deleted. They must be committed and durable.
struct Dropped {
    EntryId upto;
};
/// Reports that the connection to a peer was opened or closed. Losing the connection to the leader triggers
/// an early election.
struct LinkChanged {
    NodeId peer;
    bool up;
};
/// Reports whether a peer is eligible to lead: its log is intact and its disk is neither full nor stalled.
/// The daemon learns this from response trailers.
struct PeerHealth {
    NodeId id;
    bool can_lead;
};
/// Reports a change in the health of the local disk.
using raft::Health;
/// Reports that the corrupt entries in [first, last] were repaired, and supplies their terms and
/// configurations, which may have been unknown. The spans must remain valid until Core::step() returns.
struct Repaired {
    Index first, last;
    std::span<const TermRun> runs;
    std::span<const ConfigEntry> configs;
};
/// Starts a leadership transfer to `to` (thesis 3.10). Output::transfer reports the result.
struct TransferLeadership {
    NodeId to;
};
/// Tells the leader that the chain of follower `from` differs from its own at `index`, according to a frame
/// with a valid checksum (H15). Once the matching members can no longer form a quorum, the leader steps down
/// and sets Output::diverged.
struct ChainMismatch {
    NodeId from;
    Index index;
};
/// Starts a linearizable read (thesis 6.4). The result appears in Output::reads or Output::reads_failed.
struct Read {
    ReadId id;
};
/// Reports whether a local reader is waiting for the commit index to advance. If so, the leader sends each
/// new commit index immediately instead of with its next message.
struct ReadersWaiting {
    bool waiting;
};
}  // namespace ev

/// An input to Core::step(). `now` is the current monotonic time and must not decrease.
struct Event {
    Instant now;
    std::variant<ev::Tick, ev::Propose, ev::ProposeMembership, ev::Message, ev::Durable, ev::Fetched,
                 ev::SnapshotProgress, ev::SnapshotInstalled, ev::Dropped, ev::LinkChanged, ev::PeerHealth, ev::Health,
                 ev::TransferLeadership, ev::Read, ev::ReadersWaiting, ev::ChainMismatch, ev::Repaired, ev::Receiving,
                 ev::SendWindow>
        payload;
};

/// A message to send once the write `after_write` is durable, or immediately if `after_write` is 0. For
/// AppendEntries, the caller attaches the entries in (prev.index, last], either from the log as it is when
/// Core::collect_output() returns or from the preceding ev::Fetched.
struct OutgoingMessage {
    NodeId to;
    msg::Any message;
    WriteId after_write;
};

/// The work that the caller must perform after Core::collect_output(), in the order given in raft/README.md.
struct Output {
    /// A request to persist `hard` and to replace all entries after `keep_upto` with those in (keep_upto,
    /// last]. If `keep_upto` is below the end of an earlier write, the log is truncated. Write IDs are
    /// consecutive. Report completion with ev::Durable.
    struct Write {
        WriteId id;
        HardState hard;
        Index keep_upto;
        Index last;
    };
    /// A request to build an entry of the given kind and pass it to ev::Propose in the same turn.
    struct ProposalRequest {
        Term term;
        EntryKind kind;  // noop or membership
        Configuration membership;
    };
    /// A request to read entries for follower `to`, starting at `first`. Read at most `bytes_max` bytes, but
    /// at least one entry. Always respond with ev::Fetched.
    struct FetchRequest {
        uint64_t id;
        NodeId to;
        Index first;
        uint64_t bytes_max;
    };
    /// A request to download a snapshot that includes `last_included`, as directed by the leader `from`.
    /// Report completion with ev::SnapshotInstalled.
    struct InstallRequest {
        NodeId from;
        EntryId last_included;
    };
    /// The current term and leader, reported whenever either changes.
    struct RoleChange {
        Term term;
        NodeId leader;  // 0 if unknown
        bool is_leader;
    };
    /// The outcome of ev::TransferLeadership. `done` means that the leader stepped down after sending
    /// TimeoutNow; it does not guarantee that the target won the election.
    enum class TransferResult : uint8_t { done, timed_out, ineligible, lost_leadership };

    /// If set, discard the log and restart it after this entry. Do this before starting `write`.
    std::optional<EntryId> reset;
    std::optional<Write> write;
    std::optional<ProposalRequest> proposal;
    std::vector<OutgoingMessage> send;
    std::vector<FetchRequest> fetch;
    std::optional<InstallRequest> install;
    /// The commit index and the last durable index. Both are always set. Apply entries only up to the smaller
    /// of the two.
    Index commit{};
    Index durable{};
    /// Set when the leader steps down. Its proposals after this index may or may not be committed later.
    std::optional<Index> in_doubt_after;
    /// Confirmed reads. Serve each read once its index is committed and applied locally.
    std::vector<std::pair<ReadId, Index>> reads;
    /// Reads that could not be confirmed. They can be retried.
    std::vector<ReadId> reads_failed;
    /// The active configuration, if an append, a truncation or a snapshot changed it.
    std::optional<ConfigEntry> membership;
    std::optional<RoleChange> role;
    std::optional<TransferResult> transfer;
    /// The index at which this log has diverged from the cluster: either the leader contradicts an entry that
    /// is committed here (H6), or this member is the leader and so many voters contradict it that the others
    /// are not a quorum (H15). The log is unchanged. The caller must stop; raftd exits with code 22.
    std::optional<Index> diverged;

    /// Removes all pending work but keeps the vectors' capacity, `commit` and `durable`.
    void clear() {
        reset.reset();
        write.reset();
        proposal.reset();
        install.reset();
        in_doubt_after.reset();
        membership.reset();
        role.reset();
        transfer.reset();
        diverged.reset();

        send.clear();
        fetch.clear();
        reads.clear();
        reads_failed.clear();
    }
};

/// The reason why a membership change cannot begin now.
enum class ChangeRefusal : uint8_t {
    not_leader,
    no_commit_in_term,   // the leader has not committed an entry in its term yet
    in_progress,         // another change or a leadership transfer is in progress
    would_lose_quorum,   // too few voters respond in the current or the new configuration
    not_caught_up,       // a new voter is lagging or unresponsive
    id_reused,           // a new member's ID is not above Core::max_member_id()
    too_many_members,    // the change would exceed Options::voters_max or Options::members_max
    malformed,           // the target is joint or fails is_well_formed()
    would_stop_appends,  // appends work now, but would depend on a voter that cannot accept them
};

}  // namespace raftd::raft
