// The core and the log buffer, always in step: what the core takes into its log lies in the buffer at the
// same moment. Every event of the core goes through step(), which also keeps the ring of the black box. Loop
// thread only. Read next: daemon/pump.h.
#pragma once

#include <optional>
#include <vector>

#include "daemon/log/black_box.h"
#include "daemon/log/log_buffer.h"
#include "daemon/log_clock.h"
#include "daemon/peers/peer_codec.h"
#include "raft/core.h"
#include "wal/wal.h"

namespace raftd::pb {
class Command;
}

namespace raftd::daemon {

struct Context;

class Replica {
public:
    Replica(raft::Core core, const LogPoint& log_end, ConfigHistory members, uint32_t chunk_bytes,
            bool black_box);

    const raft::Core& core() const { return core_; }
    const LogBuffer& buffer() const { return buffer_; }
    ConfigHistory& config_history() { return config_history_; }

    /// Proposals placed so far go to the core first, then `what`.
    raft::Core::AppendResult step(Instant now, decltype(raft::Event::payload) event);

    /// Places an entry after the log's end, to be proposed with others at once. Requires:
    /// core().accepts_proposals() (for a client's batch), or an entry the core itself wants.
    EntryHeader propose(Instant now, const EntryHeader& draft, ByteView body, LogTime time);
    EntryHeader propose(Context& context, const pb::Command& command);
    EntryHeader propose_in_place(Instant now, const Slice& header_and_body, const EntryHeader& draft,
                                 LogTime time);
    EntryHeader propose_membership(Instant now, const Configuration& membership, LogTime time);
    void flush_proposals();

    enum class AcceptResult : uint8_t {
        accepted,     // the core has it
        needs_point,  // the log at needed_point() isn't in memory: read it, provide_point(), try again
        bad_chain,    // doesn't continue our log: dropped
        bad_body,     // an entry's bytes are not what its header says: dropped
    };
    /// An append of a peer: checks the chain and the bodies of what is new (H15, H16), steps, fills the
    /// buffer.
    AcceptResult accept_append(Instant now, NodeId from, const PeerMessage& message);
    Index needed_point() const { return needed_point_; }
    void provide_point(const LogPoint& point) { provided_point_ = point; }

    /// A snapshot of everything up to `at` is durable here (CURRENT is renamed). True: it replaces the log,
    /// which now begins after it. Else the log stays: it holds `at`, or is further already.
    bool install(Instant now, const LogPoint& at, ClusterConfig config, NodeId ids_used_upto);
    /// The log's new beginning after it was replaced, returned once: the log's files don't follow it yet.
    std::optional<LogPoint> take_installed() { return std::exchange(installed_, std::nullopt); }

    /// The log's point after `index`, when it is in memory.
    std::optional<LogPoint> point_at(Index index) const;
    void collect(raft::Output& output);
    const BlackBox& black_box() const { return black_box_; }
    void release(Index upto, uint64_t bytes_max) { buffer_.release(upto, bytes_max); }

private:
    void store_entries(const raft::Core::AppendResult& result, const PeerMessage& message, uint64_t offset);
    AcceptResult validate_new_entries(Index keep, const PeerMessage& message, uint64_t& offset);

    raft::Core::AppendResult step_core(const raft::Event& event);

    raft::Core core_;
    BlackBox black_box_;
    LogBuffer buffer_;
    ConfigHistory config_history_;
    std::vector<raft::EntryMeta> proposals_;  // placed in the buffer, not yet given to the core
    Instant proposed_at_{};
    std::optional<LogPoint> installed_;
    Index needed_point_{};
    std::optional<LogPoint> provided_point_;  // read from files for a cut below the buffer
};

}  // namespace raftd::daemon
