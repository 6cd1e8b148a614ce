// Connects the Raft core to the disk, the network and the state machine. Loop thread only.
#pragma once

#include <deque>
#include <map>
#include <string>
#include <vector>

#include "daemon/health.h"
#include "daemon/log/applier.h"
#include "daemon/log/log_reader.h"
#include "daemon/log/send_windows.h"
#include "daemon/peers/follower_latencies.h"
#include "daemon/peers/peers.h"
#include "daemon/requests/append_service.h"
#include "daemon/storage/divergence_detector.h"
#include "daemon/tails/tail_service.h"

namespace raftd::daemon {

/// Executes the Raft core's output once per turn: writes the log, sends messages, advances the commit index
/// and applies entries. The required order is documented in pump.cpp.
///
/// Invariants, which check_invariants() verifies after each turn:
/// - The deferred messages are in the order of their writes, none of which is durable yet.
/// - A follower has at most one fetched run.
/// - No fetched run and no unsent range is empty.
class Pump {
public:
    Pump(Context& context, Replica& replica, wal::Wal& wal, LogReader& reader, Applier& applier, Peers& peers,
         DivergenceDetector& divergence, AppendService& appends, TailService& tails, HealthMonitor& health,
         FollowerLatencies& latencies, SendWindows& windows);

    /// Collects and executes the core's output. Call this once per turn, after all ready events were handled.
    void turn();
    /// Notifies the core that all writes up to `id` are synced, then sends the messages that waited for them.
    /// Waiting messages from an earlier term are dropped.
    void on_durable(WriteId id);
    /// Handles an AppendEntries message from a peer. If the entry that precedes the new entries must first be
    /// read from disk, the message is deferred, or dropped if another message is already deferred. A message
    /// with invalid checksums is dropped and reported to the DivergenceDetector.
    void on_append_entries(NodeId from, PeerMessage message);

    /// Returns and clears the result of the last leadership transfer, or std::nullopt if none has finished.
    std::optional<raft::Output::TransferResult> take_transfer_result() {
        return std::exchange(transfer_result_, std::nullopt);
    }
    /// Returns and clears the pending request to fetch a snapshot (InstallSnapshot), if any. The core makes
    /// this request when the leader's log no longer has the entries that this member needs.
    std::optional<raft::Output::InstallRequest> take_install_request() {
        return std::exchange(install_request_, std::nullopt);
    }
    /// Returns true if the last turn() left work unfinished, so that another turn should run immediately.
    bool has_more_work() const { return has_more_work_; }

    /// Asserts the invariants in the class comment, and returns true.
    bool check_invariants() const;

private:
    struct DeferredMessage {
        WriteId after;
        NodeId to;
        Term term;
        raft::msg::Any message;
        Instant since;
    };
    struct FetchedRun {
        NodeId to;
        Term term;  // the term of the fetch; a later term may have different entries at these indexes
        Index first, last;
        Slice entries;
    };

    bool process_output();
    void write(const raft::Output::Write& write);
    void send(const raft::OutgoingMessage& send);
    void defer_until_durable(const raft::OutgoingMessage& send);
    void send_now(NodeId to, const raft::msg::Any& message, Duration held = {});
    void send_append(NodeId to, const raft::msg::AppendEntries& append);
    void send_entries(NodeId to, const raft::msg::AppendEntries& append, std::span<const Slice> entries);
    void defer_until_read(NodeId to, raft::msg::AppendEntries append);
    void read_unsent(NodeId to, const raft::msg::AppendEntries& append);
    bool fetch(const raft::Output::FetchRequest& fetch);
    void on_fetch_done(uint64_t id, NodeId to, Term term, const wal::ReadResult& result);
    void send_from_disk(NodeId to, raft::msg::AppendEntries append, const wal::ReadResult& result);
    void on_point_read(const wal::ReadResult& result);
    bool propose_for_core(const raft::Output::ProposalRequest& request);
    void reset_log(const EntryId& at);
    void advance_commit(Index commit);
    void expose_commit(const EntryHeader& header);
    void complete_reads();
    void on_role_change(const raft::Output::RoleChange& role);

    Context& context_;
    Replica& replica_;
    wal::Wal& wal_;
    LogReader& reader_;
    Applier& applier_;
    Peers& peers_;
    DivergenceDetector& divergence_;
    AppendService& appends_;
    TailService& tails_;
    HealthMonitor& health_;
    FollowerLatencies& latencies_;
    SendWindows& windows_;

    raft::Output output_;
    std::optional<raft::Output::TransferResult> transfer_result_;
    std::optional<raft::Output::InstallRequest> install_request_;
    WriteId durable_{};
    std::deque<DeferredMessage> deferred_;  // sorted by write ID
    std::vector<FetchedRun> fetched_;
    // The range of entries that each follower is waiting for. Invariant: each element has one read in flight.
    std::map<NodeId, raft::msg::AppendEntries> unsent_;
    std::vector<Slice> slices_;                 // scratch
    Instant committed_read_at_ = kDistantPast;  // earliest next read; kNever while a read is in flight
    struct WaitingAppend {
        NodeId from;
        PeerMessage message;
    };
    std::optional<WaitingAppend> waiting_append_;
    bool reported_readers_ = false;
    bool has_more_work_ = false;
};

}  // namespace raftd::daemon
