// Handles append requests: admission control, validation of client-built batches (H16), proposal and
// responses.
//
// Once a batch is in this leader's log, the response is `committed`, `repeated` or `unknown`. Any other
// response means that the attempt had no effect (H10). Batches from idempotent producers are deduplicated
// against the projected producer table (H8); a duplicate waits until the original is committed and gets the
// same result. The topic and the expected LSN or position are checked afterwards, against the end of the log
// including uncommitted entries (H12).
//
// An atomic append (base/atomic_append.h) is admitted, deduplicated and answered like one batch. An append with key
// conditions or an ID first waits for its lookups (daemon/requests/lookup_queue.h).
//
// While archiving is behind, batches beyond the write budget are refused as `busy`. Small writers are exempt up to a
// limit, which is renewed once archiving has made up for their bytes.
//
// Loop thread only. See also daemon/requests/append_window.h, daemon/requests/producer_service.h and
// daemon/requests/deferred_refusals.h.
#pragma once

#include <deque>
#include <vector>

#include "base/histogram.h"
#include "daemon/clients/clients.h"
#include "daemon/log/disk_monitor.h"
#include "daemon/log/replica.h"
#include "daemon/peers/peers.h"
#include "daemon/requests/append_conditions.h"
#include "daemon/requests/append_window.h"
#include "daemon/requests/deferred_refusals.h"
#include "daemon/requests/key_checker.h"
#include "daemon/requests/lookup_queue.h"
#include "daemon/requests/producer_service.h"
#include "daemon/requests/topic_service.h"
#include "daemon/storage/snapshotter.h"

namespace raftd::daemon {

/// Proposes clients' batches on the leader and reports the outcome of each batch.
///
/// Invariants, which check_invariants() verifies after each turn:
/// - Apart from those of the waiting batches, bytes count as admitted exactly while batches are pending.
/// - The pending batches are in log order, and none of them is committed.
/// - All responses have been sent.
class AppendService final : public LogListener {
public:
    AppendService(Context& context, Replica& replica, const state::State& state, const DiskMonitor& disk,
                  const Snapshotter& snapshotter, Peers& peers, Clients& clients, ProducerService& producers,
                  TopicService& topics, KeyChecker& keys);

    /// Handles an append frame. Returns false if the frame is malformed, in which case the caller closes the
    /// connection.
    bool on_frame(ClientConn& conn, const io::Frame& frame);
    /// Refuses the append on `stream` because the client lacks the append permission.
    void deny(ClientConn& conn, uint32_t stream) { refuse(conn, stream, {proto::AppendCode::denied}, false); }
    /// Handles the waiting appends whose lookups have ended and for which there is room, now that the entries up to
    /// `settled` are committed and locally durable. Returns true if there were any.
    bool admit_waiting(Index settled);
    const AppendWindow& window() const { return window_; }
    /// Queues the responses for all pending batches up to and including the committed index `upto`.
    void on_committed(Index upto);
    void on_leadership_lost(Index index) override;
    void on_read_confirmed(ReadId read, Index) override { refusals_.on_read_confirmed(read); }
    void on_read_failed(ReadId read) override { refusals_.on_read_failed(read); }
    /// Queues the refusals that depend on this leader's log, such as a failed LSN condition, once ReadIndex
    /// has confirmed leadership and the entry that they depend on is committed. Queues `retry` instead if
    /// ReadIndex failed or leadership was lost. Call after this turn's commit and ReadIndex notifications and
    /// before flush().
    void queue_ready_refusals();
    /// Sends the queued responses, one frame per connection. Each frame names `leader` as the current leader.
    void flush(NodeId leader);
    /// Returns true if no batch is waiting to be committed.
    bool is_idle() const { return pending_.empty(); }
    /// Latency histograms since startup. `commits` measures from the admission of a batch to its commit.
    /// `turns` measures from the first proposal of a turn until all batches of that turn are ready to be
    /// written and sent.
    struct Latencies {
        Histogram<3> commits, turns;
        DecimalHistogram exported_commits;  // the samples of `commits`, for Prometheus
    };
    const Latencies& latencies() const { return latencies_; }
    /// Returns the reason why this leader refuses all appends: "stopping", "log_removed", "transfer",
    /// "disk_stalled" or "disk_full". Returns an empty string if this member is not the leader or none of
    /// these applies, even if backpressure is rejecting appends as `busy`.
    std::string_view refusal_reason() const;

    /// Asserts the invariants in the class comment, and returns true.
    bool check_invariants() const;

private:
    struct PendingAppend {
        Index index;
        io::ConnId conn;
        uint32_t stream, bytes;
        uint64_t lsn_first;
        Position position;
        uint64_t term, timestamp_ms;
        bool is_duplicate;
        Instant admitted_at{};
        std::optional<Shares::Claim> claim{};  // for `bytes`; set by add_pending()
    };

    void await_lookups(ClientConn& conn, const io::Frame& frame, const proto::AppendRequest& append);
    void enter_window(ClientConn& conn, ReceivedAppend received);
    void process(ClientConn& conn, const ReceivedAppend& received);
    /// Returns the size of the batches that are in the log and await a response.
    uint64_t pending_bytes() const {
        return clients_.admitted_bytes() - window_.waiting_bytes() - lookups_.waiting_bytes();
    }
    std::optional<proto::AppendCode> check_format(const proto::AppendRequest& append, uint64_t body_bytes) const;
    std::optional<AppendRefusal> read_drafts(const proto::AppendRequest& append, ByteView body);
    std::optional<proto::AppendCode> check_leadership(const ClientConn& conn, const proto::AppendRequest& append);
    proto::AppendCode unknown_if_pending(proto::AppendCode code, const EntryHeader& draft);
    bool is_queue_full(const ClientConn& conn, uint64_t more_bytes) const;
    bool is_out_of_capacity() const;
    bool has_failed_disk() const;
    std::optional<proto::AppendCode> check_capacity(const ClientConn& conn, uint64_t body_bytes) const;
    bool pass_throttle(const ClientConn& conn, uint64_t entry_bytes);
    void admit(ClientConn& conn, const ReceivedAppend& received, const proto::AppendRequest& append);
    bool deduplicate(ClientConn& conn, const io::Frame& frame, const EntryHeader& draft);
    void wait_for_original(ClientConn& conn, const io::Frame& frame, Index index);
    void add_pending(ClientConn& conn, uint32_t stream, Index last, uint32_t bytes, bool is_duplicate);
    void update_quorum_capacity();
    uint64_t quorum_write_budget() const;
    bool is_quorum_out_of_space() const;
    void propose(ClientConn& conn, const io::Frame& frame, const proto::AppendRequest& append);
    void queue_response(ClientConn& conn, const proto::AppendResponseItem& item, Position position = {});
    void send_responses(ClientConn& conn, NodeId leader);
    void finish(PendingAppend& pending, proto::AppendCode code);
    void refuse(ClientConn& conn, uint32_t stream, const AppendRefusal& refusal, bool sequenced);

    Context& context_;
    Replica& replica_;
    const state::State& state_;
    const DiskMonitor& disk_;
    const Snapshotter& snapshotter_;
    Peers& peers_;
    Clients& clients_;
    ProducerService& producers_;
    TopicService& topics_;
    KeyChecker& keys_;
    DeferredRefusals refusals_;
    LookupQueue lookups_;
    AppendWindow window_;
    std::vector<Draft> drafts_;          // scratch; the parts of the request in progress
    std::deque<PendingAppend> pending_;  // sorted by index
    Latencies latencies_;
    std::optional<Instant> first_proposed_at_;                    // in this turn
    static constexpr uint64_t kCapacityUnknown = UINT64_MAX - 1;  // treated as unlimited
    uint64_t quorum_capacity_ = kCapacityUnknown;                 // free bytes on a majority of disks
    uint64_t quorum_write_budget_ = kCapacityUnknown;             // bytes allowed before more is archived
    std::vector<io::ConnId> conns_to_flush_;
    Shares exempt_bytes_;                  // admitted from small writers since the write budget ran out
    std::vector<Shares::Claim> exempted_;  // one for each such batch
};

}  // namespace raftd::daemon
