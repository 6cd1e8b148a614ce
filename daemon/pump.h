// The heart: carries out what the core asks for, once a turn, in the one safe order (numbered in pump.cpp).
// Loop thread only.
#pragma once

#include <deque>
#include <string>
#include <vector>

#include "daemon/clients/append_service.h"
#include "daemon/clients/tail_service.h"
#include "daemon/health.h"
#include "daemon/log/applier.h"
#include "daemon/log/log_reader.h"
#include "daemon/peers/follower_latencies.h"
#include "daemon/peers/peers.h"
#include "daemon/storage/divergence_detector.h"

namespace raftd::daemon {

class Pump {
public:
    Pump(Context& context, Replica& replica, wal::Wal& wal, LogReader& reader, Applier& applier, Peers& peers,
         DivergenceDetector& divergence, AppendService& appends, TailService& tails, HealthMonitor& health,
         FollowerLatencies& latencies);

    /// Carries out all that the core asks for. Call once a turn, after every ready event has been stepped.
    void turn();
    /// The log has synced everything up to `id`: tells the core, then sends the answers that waited for it.
    void on_durable(WriteId id);
    /// A peer's append; parked while a point of the log is read for it.
    void on_append_entries(NodeId from, PeerMessage message);

    /// How the last requested transfer ended; returned once.
    std::optional<raft::Output::TransferResult> take_transfer_result() {
        return std::exchange(transfer_result_, std::nullopt);
    }
    /// The leader's log begins after the entries needed here: a snapshot must be fetched from it.
    std::optional<raft::Output::InstallRequest> take_install_request() {
        return std::exchange(install_request_, std::nullopt);
    }
    /// There is more to do: run another turn at once.
    bool has_more_work() const { return has_more_work_; }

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
        Term term;  // of the leadership that asked for it: a later one may have other entries there
        Index first, last;
        Slice entries;
    };

    bool process_output();
    void write(const raft::Output::Write& write);
    void send(const raft::OutgoingMessage& send);
    void defer_until_durable(const raft::OutgoingMessage& send);
    void send_now(NodeId to, const raft::msg::Any& message, Duration held = {});
    void send_append(NodeId to, const raft::msg::AppendEntries& append);
    bool fetch(const raft::Output::FetchRequest& fetch);
    void on_fetch_done(uint64_t id, NodeId to, Term term, const wal::ReadResult& result);
    void send_from_disk(NodeId to, raft::msg::AppendEntries append, const wal::ReadResult& result);
    void on_point_read(const wal::ReadResult& result);
    bool propose_for_core(const raft::Output::ProposalRequest& request);
    void reset_log(const EntryId& at);
    void advance_commit(Index commit);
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

    raft::Output output_;
    std::optional<raft::Output::TransferResult> transfer_result_;
    std::optional<raft::Output::InstallRequest> install_request_;
    WriteId durable_{};
    std::deque<DeferredMessage> deferred_;  // by write id
    std::vector<FetchedRun> fetched_;
    std::set<NodeId> awaiting_disk_read_;       // followers whose next message waits for a read from files
    std::vector<Slice> slices_;                 // scratch
    Instant committed_read_at_ = kDistantPast;  // not before; kNever: that read is under way
    struct WaitingAppend {
        NodeId from;
        PeerMessage message;
    };
    std::optional<WaitingAppend> waiting_append_;
    bool reported_readers_ = false;
    bool has_more_work_ = false;
};

}  // namespace raftd::daemon
