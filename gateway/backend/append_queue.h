// Queues and sends the batches of all append requests, and keeps each outcome until its request takes it.
//
// A batch that its caller has not numbered goes through a session, which numbers it. A session that reports
// an unknown outcome is retired, so the sequence number in the caller's receipt never refers to another
// batch. A failed condition stalls a session for a round trip, so conditional batches have a session of their
// own.
#pragma once

#include <list>
#include <map>
#include <memory>
#include <optional>

#include "client/sequenced_appender.h"
#include "client/session.h"
#include "gateway/backend/signer.h"

namespace raftd::gateway {

class AppendQueue {
public:
    AppendQueue(io::Network& network, io::Clock& clock, const client::ClientOptions& options);

    /// Queues `batch` and returns its ticket. A batch that is still queued after the timeout is refused as
    /// busy. A numbered batch counts against the share of the send window that `caller` may use.
    uint64_t submit(client::Batch batch, const std::optional<client::SequencedAppender::BatchId>& batch_id,
                    const std::string& caller);
    /// Returns the ticket's outcome once it is known, and forgets the ticket.
    std::optional<client::AppendResult> take_result(uint64_t ticket);
    /// Discards the ticket's outcome and stops retrying a numbered batch. The batch may still be committed if
    /// it has left the queue.
    void abandon(uint64_t ticket);

    /// Returns true if so many bytes are queued that requests should stop reading their bodies. Numbered
    /// batches do not count, because a caller can keep its own batches queued by sending them out of order.
    bool is_backlogged() const;
    /// Sets the time at which requests give up on the rest of their bodies, because the gateway is stopping.
    void set_read_deadline(Instant when) { read_deadline_ = when; }
    Instant read_deadline() const { return read_deadline_; }

    /// Returns the cluster's limits, or nullptr until a member has responded.
    const client::Limits* limits() const { return limits_ ? &*limits_ : nullptr; }
    /// Returns the cluster's signer, or nullptr until a member has responded.
    const Signer* signer() const { return signer_ ? &*signer_ : nullptr; }
    /// Replaces the secret with which signer() signs.
    void set_signing_secret(std::string secret);
    /// Describes why no member has responded.
    std::string connection_summary() const { return plain_.sessions.back().session->pool().summary(); }

    void handle(io::Event& event);
    void end_turn(Instant now);
    /// Returns true if no batch is queued or in flight.
    bool is_idle() const {
        return plain_.is_idle() && conditional_.is_idle() && sequenced_queue_.empty() &&
               appender_.size() == 0;
    }
    void close_producers();

private:
    struct QueuedBatch {
        uint64_t ticket;
        client::Batch batch;
        client::SequencedAppender::BatchId batch_id;
        Instant expires_at;
        std::string caller;
    };
    /// The part of the window for numbered batches that one caller's small or large batches occupy.
    struct Share {
        uint64_t bytes = 0, batches = 0;
    };
    using Shares =
        std::map<std::pair<std::string, bool>, Share>;  // by caller and whether the batches are small
    struct SequencedInFlight {
        uint64_t appender_ticket, bytes;
        Shares::iterator share;
    };
    using Queue = std::list<QueuedBatch>;
    using TicketMap = std::map<uint64_t, uint64_t>;  // maps a sender's ticket to the ticket from submit()
    struct LaneSession {
        std::unique_ptr<client::Session> session;
        TicketMap tickets;
        bool is_retired = false;
    };
    struct Lane {
        Queue queue;
        std::vector<LaneSession> sessions;  // all but the last are retired
        bool is_sending() const { return sessions.size() > 1 || !sessions.back().tickets.empty(); }
        bool is_idle() const { return queue.empty() && !is_sending(); }
    };

    void open_session(Lane& lane);
    bool send(Lane& lane, Queue::iterator queued);
    void send_plain();
    void send_conditional();
    bool send_sequenced(Queue::iterator queued);
    void send_sequenced();
    void release_sequenced(uint64_t ticket);
    void dequeue(Queue& queue, Queue::iterator queued);
    void refuse(Queue& queue, Queue::iterator queued, client::Refusal refusal, Error cause,
                Lsn next_lsn = {});
    void expire(Queue& queue, Instant now);
    void refuse_failed_conditions(const client::AppendResult& result);
    void store_result(uint64_t ticket, client::AppendResult result);
    void store_result(TicketMap& tickets, client::AppendResult result);
    void collect_results(Lane& lane);
    void collect_results();

    io::Network& network_;
    io::Clock& clock_;
    client::ClientOptions options_;
    Lane plain_, conditional_;
    uint64_t ticket_at_condition_ =
        0;  // the last ticket issued before the conditional batch in flight was sent
    Queue sequenced_queue_;
    client::SequencedAppender appender_;
    TicketMap appender_tickets_;
    Shares shares_;
    std::map<uint64_t, SequencedInFlight> sequenced_in_flight_;  // by the ticket from submit()
    std::optional<client::Limits> limits_;
    std::string signing_secret_;
    std::optional<Signer> signer_;
    std::map<uint64_t, std::optional<client::AppendResult>> results_;
    uint64_t last_ticket_ = 0, queued_bytes_ = 0;
    bool has_new_outcome_ = false;
    Instant read_deadline_ = kNever;
};

}  // namespace raftd::gateway
