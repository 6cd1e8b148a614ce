// Appends under a producer, epoch and sequence that somebody else keeps: for a program that appends for
// others and may end at any moment, while its clients go on with the same numbers elsewhere. Each batch is
// sent again until its fate is known or the time-out ends, and lands once. It never opens a producer, and so
// never fences one. Single-threaded, sans-io. Read next: client/appender.h, where a session keeps the numbers
// itself.
#pragma once

#include <map>

#include "client/batch.h"
#include "client/connection_pool.h"

namespace raftd::client {

class SequencedAppender {
public:
    struct BatchId {
        uint64_t producer = 0;
        uint32_t epoch = 0;
        uint64_t sequence = 0;
    };
    /// Has connections of its own: a refusal would hold up what a session sends on the same one.
    SequencedAppender(io::Network& network, const ClientOptions& options)
        : network_(network), options_(options), pool_(network, options_) {}

    /// Its ticket; 0: the window is full, and nothing was taken.
    uint64_t submit(Batch batch, const BatchId& batch_id, Instant now);
    /// An outcome, in no order. Refused with conflict: `observed` is the epoch now (fenced), the last
    /// sequence (out of order) or the next LSN (condition), see `refusal`. `repeated` is false if the
    /// batch may have been committed by an earlier attempt of this object.
    bool take_result(AppendResult& into);
    /// Stops retrying the batch and frees its share of the window. take() will not report the batch, which
    /// may still be committed. Requires: take() has been called until it returned false, and has not reported
    /// `ticket`.
    void cancel(uint64_t ticket);
    /// Returns the size of the batches in the window.
    uint64_t bytes() const { return bytes_; }
    size_t size() const { return pending_.size(); }

    void handle(io::Event& event);
    /// Once a turn; returns when it needs the next one.
    Instant run(Instant now);

private:
    struct Pending {
        Batch batch;
        BatchId id;
        AppendResult result;
        Instant deadline{};               // it is given up
        bool sent = false;                // on conn_
        bool had_no_predecessor = false;  // sent with none before it on its way, since a refusal
        bool is_in_doubt = false;         // an attempt may be in a log, or come into one
        Instant retry_at = kDistantPast;
        std::shared_ptr<const Error> last_error;
    };
    using PendingIterator = std::map<uint64_t, Pending>::iterator;

    void on_result(const proto::AppendResponseItem& item, NodeId leader, Instant now);
    void defer(Pending& pending, std::string message, Instant now);
    void refuse(PendingIterator it, Refusal refusal, Errc code, std::string message);
    void finish(PendingIterator it, Outcome outcome);
    bool has_pending_predecessor(const Pending& pending) const;
    void on_connection_lost(Instant now);
    void send(ConnectionPool::Link& link, Instant now);
    void expire_overdue(Instant now);

    io::Network& network_;
    const ClientOptions options_;
    ConnectionPool pool_;
    std::map<uint64_t, Pending>
        pending_;  // by ticket: those of a producer are sent in the order in which they came
    std::vector<AppendResult> finished_;
    uint64_t last_ticket_ = 0, bytes_ = 0;
    io::ConnId conn_ = io::kNoConn;
    std::vector<Slice> send_buffers_;
};

}  // namespace raftd::client
