// Client appends: admission, the check of what clients made (H16), proposing, and the answers. Outcomes
// (H10): once a batch is in this leader's log it is answered only `committed`, `repeated` or `unknown`; every
// other answer means that this attempt did nothing. A producer's batch is judged by the projected table (H8):
// a repetition waits for the first one's commit and gets its answer. Then a condition is checked, against the
// log's end with all that isn't committed (H12). Loop thread only. Read next:
// daemon/clients/producer_service.h, daemon/clients/deferred_refusals.h.
#pragma once

#include <deque>
#include <vector>

#include "base/histogram.h"
#include "daemon/clients/clients.h"
#include "daemon/clients/deferred_refusals.h"
#include "daemon/clients/producer_service.h"
#include "daemon/log/replica.h"
#include "daemon/peers/peers.h"
#include "daemon/storage/compaction.h"

namespace raftd::daemon {

class AppendService final : public LogListener {
public:
    AppendService(Context& context, Replica& replica, wal::Wal& wal, const Compaction& compaction,
                  Peers& peers, Clients& clients, ProducerService& producers);

    /// An append frame; false when it isn't one (the connection is closed).
    bool on_frame(ClientConn& conn, const io::Frame& frame);
    /// Its client may not append.
    void deny(ClientConn& conn, uint32_t stream) { refuse(conn, stream, proto::AppendCode::denied, false); }
    /// Everything up to `upto` is committed.
    void on_committed(Index upto);
    void on_leadership_lost(Index index) override;
    void on_read_confirmed(ReadId read, Index) override { refusals_.on_read_confirmed(read); }
    void on_read_failed(ReadId read) override { refusals_.on_read_failed(read); }
    /// Takes refusals that waited, once what they rest on is known. Call after the above, before flush().
    void queue_ready_refusals();
    /// Sends one answer frame to each connection that has answers.
    void flush(NodeId leader);
    bool is_idle() const { return pending_.empty(); }
    /// Since the start: from taking a batch until it is committed, and from taking the first one of a turn
    /// until all of that turn are taken and can be written and sent.
    struct Latencies {
        Histogram<3> commits, turns;
    };
    const Latencies& latencies() const { return latencies_; }
    /// Why this leader takes no client's batch now, in one word; empty: it does, or doesn't lead.
    std::string_view refusal_reason() const;

private:
    struct PendingAppend {
        Index index;
        io::ConnId conn;
        uint32_t stream, bytes;
        uint64_t lsn_first, term, timestamp_ms;
        bool is_duplicate;
        Instant admitted_at{};
    };

    std::optional<proto::AppendCode> check_format(const proto::AppendRequest& append,
                                                  uint64_t body_bytes) const;
    std::optional<proto::AppendCode> check_leadership(const ClientConn& conn,
                                                      const proto::AppendRequest& append);
    proto::AppendCode unknown_if_pending(proto::AppendCode code, const EntryHeader& draft);
    bool is_queue_full(const ClientConn& conn, uint64_t more_bytes) const;
    bool is_out_of_space() const;
    std::optional<proto::AppendCode> check_capacity(const ClientConn& conn, uint64_t body_bytes) const;
    void admit(ClientConn& conn, const io::Frame& frame, const proto::AppendRequest& append, ByteView body);
    bool deduplicate(ClientConn& conn, const io::Frame& frame, const EntryHeader& draft);
    void wait_for_original(ClientConn& conn, const io::Frame& frame, Index index);
    void defer_refusal(ClientConn& conn, uint32_t stream, proto::AppendCode code, uint64_t value,
                       Index depends_on);
    void add_pending(ClientConn& conn, const PendingAppend& pending);
    void update_quorum_capacity();
    uint64_t quorum_write_budget() const;
    void propose(ClientConn& conn, const io::Frame& frame, const proto::AppendRequest& append, ByteView body);
    void queue_response(ClientConn& conn, const proto::AppendResponseItem& item);
    void finish(const PendingAppend& pending, proto::AppendCode code);
    void refuse(ClientConn& conn, uint32_t stream, proto::AppendCode code, bool sequenced);

    Context& context_;
    Replica& replica_;
    wal::Wal& wal_;
    const Compaction& compaction_;
    Peers& peers_;
    Clients& clients_;
    ProducerService& producers_;
    DeferredRefusals refusals_;
    std::deque<PendingAppend> pending_;  // in order of index
    Latencies latencies_;
    std::optional<Instant> first_proposed_at_;                    // in this turn
    static constexpr uint64_t kCapacityUnknown = UINT64_MAX - 1;  // enough for anything
    uint64_t quorum_capacity_ = kCapacityUnknown;                 // bytes, on the disks of a majority
    uint64_t quorum_write_budget_ = kCapacityUnknown;             // bytes, until a majority has archived more
    std::vector<io::ConnId> conns_to_flush_;
};

}  // namespace raftd::daemon
