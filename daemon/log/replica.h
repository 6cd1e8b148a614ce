// This member's copy of the Raft log. Loop thread only. See also daemon/pump.h.
#pragma once

#include <optional>
#include <vector>

#include "base/atomic_append.h"
#include "daemon/log/black_box.h"
#include "daemon/log/log_buffer.h"
#include "daemon/log_clock.h"
#include "daemon/peers/peer_codec.h"
#include "raftd/raft.h"
#include "wal/wal.h"

namespace raftd::pb {
class Command;
}

namespace raftd::daemon {

struct Context;

/// Keeps the Raft core, the log buffer and the configuration history consistent: an entry that the core
/// accepts enters the buffer in the same call. All input to the core passes through this class and is
/// recorded in the black box.
///
/// Invariants, which check_invariants() verifies after each turn:
/// - The buffer ends with the core's log, followed by the proposals that have not been flushed.
/// - Only a leader has such proposals.
class Replica {
public:
    Replica(raft::Core core, const LogPoint& log_end, ConfigHistory members, uint32_t chunk_bytes, bool black_box);

    const raft::Core& core() const { return core_; }
    const LogBuffer& buffer() const { return buffer_; }
    ConfigHistory& config_history() { return config_history_; }
    const ConfigHistory& config_history() const { return config_history_; }

    /// Flushes pending proposals, then passes `event` to the Raft core and returns the core's result.
    raft::Core::AppendResult step(Instant now, decltype(raft::Event::payload) event);

    /// Brings the log clock up to date with the time, the log and this member's role, and returns that clock.
    const LogClock& read_clock(Context& context) const;
    /// Proposes a note about the clocks if one is due. Requires core().accepts_proposals().
    void propose_due_note(Context& context);
    /// Calls propose_due_note(), and returns the timestamp for the next entry.
    LogTime next_timestamp(Context& context);

    /// Appends an entry to the log buffer and returns its completed header. The next flush_proposals() passes
    /// the entry to the core. Requires core().accepts_proposals(), unless the core requested the entry.
    EntryHeader propose(Instant now, const EntryHeader& draft, ByteView body, LogTime time);
    /// Proposes `command` as an entry with the next log timestamp, and returns the entry's header.
    EntryHeader propose(Context& context, const pb::Command& command);
    /// Proposes `command` with the timestamp `time`, and returns the entry's header. Aborts before it appends anything
    /// if the encoded command does not decode to a supported one.
    EntryHeader propose_at(Instant now, const pb::Command& command, LogTime time);
    /// Proposes the batches of an atomic append, whose batches_after() must count down to 0. Returns the completed
    /// header of the last batch.
    EntryHeader propose_atomic(Instant now, std::span<const Draft> batches, LogTime time);
    /// Proposes an entry without copying its body, and returns its completed header. `header_and_body` must
    /// start with kEntryHeaderBytes of space for the header.
    EntryHeader propose_in_place(Instant now, const Slice& header_and_body, const EntryHeader& draft, LogTime time);
    /// Proposes a configuration entry, passes it to the core immediately, and returns its header. Aborts before it
    /// appends anything if decode_cluster_config() refuses the entry.
    EntryHeader propose_membership(Instant now, const Configuration& membership, LogTime time);
    /// Passes all entries proposed since the last flush to the Raft core as a single event.
    void flush_proposals();

    /// The outcome of accept_append().
    enum class AcceptResult : uint8_t {
        accepted,      // passed to the core, which may still reject the message
        needs_point,   // read the entry at needed_point(), call provide_point(), and retry
        bad_chain,     // dropped: the entries do not continue this log's checksum chain
        bad_body,      // dropped: an entry's body does not match its header
        split_append,  // dropped: the entries stop inside an atomic append
    };
    /// Handles an AppendEntries message. Verifies the chain and body checksums of the new entries (H15, H16),
    /// passes the message to the core, and stores the entries that the core accepts.
    AcceptResult accept_append(Instant now, NodeId from, const PeerMessage& message);
    /// Returns the index whose log point is needed after accept_append() has returned needs_point.
    Index needed_point() const { return needed_point_; }
    /// Supplies the log point at needed_point() so that accept_append() can be retried.
    void provide_point(const LogPoint& point) { provided_point_ = point; }

    /// Reports that a snapshot up to `at` has been durably installed. Returns true if the snapshot replaces
    /// the log, which then starts after `at`. Returns false if the log is kept, because it contains `at`, is
    /// committed beyond `at`, or belongs to a leader.
    bool install(Instant now, const LogPoint& at, ClusterConfig config, NodeId ids_used_upto);
    /// Returns and clears the new base of the log after install() has replaced the log, or std::nullopt if
    /// there is none. The caller must reset the write-ahead log to that point.
    std::optional<LogPoint> take_installed() { return std::exchange(installed_, std::nullopt); }

    /// Returns the log point after entry `index`, or std::nullopt if that point is not in memory.
    std::optional<LogPoint> point_at(Index index) const;
    /// Collects the Raft core's pending output into `output`.
    void collect(raft::Output& output);
    const BlackBox& black_box() const { return black_box_; }
    /// Frees the oldest buffered entries, up to index `upto`, while the buffer exceeds `bytes_max` bytes.
    void release(Index upto, uint64_t bytes_max) { buffer_.release(upto, bytes_max); }

    /// Asserts the invariants in the class comment, and returns true.
    bool check_invariants() const;

private:
    void store_entries(const raft::Core::AppendResult& result, const PeerMessage& message, uint64_t offset);
    AcceptResult validate_new_entries(Index keep, const PeerMessage& message, uint64_t& offset);

    raft::Core::AppendResult step_core(const raft::Event& event);

    raft::Core core_;
    BlackBox black_box_;
    LogBuffer buffer_;
    ConfigHistory config_history_;
    std::vector<raft::EntryMeta> proposals_;  // in the buffer but not yet passed to the core
    Instant proposed_at_{};
    std::optional<LogPoint> installed_;
    Index needed_point_{};
    std::optional<LogPoint> provided_point_;  // read from disk for a truncation before the buffer
};

}  // namespace raftd::daemon
