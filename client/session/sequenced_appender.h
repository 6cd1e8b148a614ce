// Appends batches whose producer, epoch and sequence number are managed by the caller. This suits a proxy
// such as the gateway, which may exit at any time while its clients continue with the same numbers elsewhere.
// In client/session/appender.h, the session manages the numbers instead.
#pragma once

#include <array>
#include <map>
#include <optional>

#include "client/batch.h"
#include "client/session/connection_pool.h"

namespace raftd::client {

/// The kind of writer that a batch comes from (proto::small_writer_bytes()).
enum class Traffic : uint8_t { bulk, small };

/// Resends each batch until its outcome is known or the timeout expires. A batch is committed at most once.
/// A batch with an append ID (EncodedBatch::has_id) needs no producer, and then has an empty BatchId.
/// Never opens a producer and therefore never fences one. Single-threaded and sans-I/O.
class SequencedAppender {
public:
    /// The identity by which the cluster deduplicates a batch.
    struct BatchId {
        uint64_t producer = 0;
        uint32_t epoch = 0;
        uint64_t sequence = 0;
        std::optional<uint32_t> content_tag = {};  // only for a proxied producer (proto/proxied_producer.h)
    };
    /// Creates an appender with its own connections, because a rejection would stall a session's appends on a
    /// shared connection.
    SequencedAppender(io::Network& network, const SessionOptions& options)
        : network_(network), options_(options), channels_{{{{network, options_}}, {{network, options_}}}} {}

    /// Queues `batch` under `batch_id` and returns its ticket. Returns 0 and queues nothing if the window is
    /// full. Every topic of the batch must have its ID set. Each kind of `traffic` has its own connection. A
    /// batch is not sent while a predecessor of the other kind is pending.
    uint64_t submit(EncodedBatch batch, const BatchId& batch_id, Instant now, Traffic traffic = Traffic::bulk);
    /// Moves the outcome of any finished batch to `into`, or returns false if there is none. After a
    /// conflict, `observed` depends on `refusal`: it is the current epoch (fenced) or the last sequence number
    /// (out_of_order). `is_duplicate` is false if an earlier attempt of this
    /// object may have committed the batch.
    bool take_result(AppendReceipt& into);
    /// Stops retrying the batch and frees its share of the window. take_result() will not report the batch,
    /// which may still be committed. Requires: take_result() has been called until it returned false, and has
    /// not reported `ticket`.
    void cancel(uint64_t ticket);
    /// Returns the size of the batches in the window.
    uint64_t bytes() const { return bytes_; }
    size_t size() const { return pending_.size(); }

    void handle(io::Event& event);
    /// Handles timeouts and sends the batches that are due. Call once per turn. Returns the time at which the
    /// next turn is due.
    Instant run(Instant now);
    /// Returns the latest ConnectionPool::leader_progress_at() of the connections.
    Instant leader_progress_at() const {
        return std::max(channels_[0].pool.leader_progress_at(), channels_[1].pool.leader_progress_at());
    }

private:
    /// The connection for one kind of traffic.
    struct Channel {
        ConnectionPool pool;
        io::ConnId conn = io::kNoConn;
        /// The tickets of the attempts that await a response, by stream ID. Each attempt has its own stream ID, so that
        /// a late response to an earlier attempt cannot refuse a batch that the current attempt commits (H10).
        std::map<uint32_t, uint64_t> attempts = {};
    };
    struct Pending {
        const Channel* channel = nullptr;
        EncodedBatch batch;
        BatchId id;
        AppendReceipt result;
        Instant deadline{};               // when the batch times out
        bool sent = false;                // in flight on its channel
        bool had_no_predecessor = false;  // no lower sequence was pending at the last out_of_order
        bool is_in_doubt = false;         // an attempt may be in a log or may still reach one
        uint32_t deferrals = 0;           // the attempts that were rejected or lost
        Instant retry_at = kDistantPast;
        std::shared_ptr<const Error> last_error;
    };
    using PendingIterator = std::map<uint64_t, Pending>::iterator;
    using Sequences = std::map<std::pair<uint64_t, uint32_t>, uint64_t>;  // by producer and epoch

    void handle(Channel& channel, io::Event& event);
    Instant run(Channel& channel, Instant now);
    void on_result(Channel& channel, const proto::AppendResponseItem& item, Position position, NodeId leader,
                   Instant now);
    void defer(Pending& pending, std::string message, Instant now);
    void refuse(PendingIterator it, Error cause);
    void finish(PendingIterator it, Outcome outcome);
    bool has_pending_predecessor(const Pending& pending) const;
    void on_connection_lost(Channel& channel, Instant now);
    Sequences find_first_elsewhere(const Channel& channel) const;
    void send(Channel& channel, ConnectionPool::Link& link, Instant now);
    void expire(Channel& channel, Instant now);

    io::Network& network_;
    const SessionOptions options_;
    std::array<Channel, 2> channels_;      // by Traffic
    std::map<uint64_t, Pending> pending_;  // by ticket, so batches are sent in submission order
    uint32_t last_stream_ = 0;
    std::vector<AppendReceipt> finished_;
    uint64_t last_ticket_ = 0, bytes_ = 0;
    std::vector<Slice> send_buffers_;
};

}  // namespace raftd::client
