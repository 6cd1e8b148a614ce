// Queues and sends the batches of all append requests, and stores each outcome until its request collects it.
//
// A sequenced batch has a sequence number or an append ID from the HTTP caller. Any other batch goes through a
// client session, which assigns the sequence number and combines small batches. A session that reports an unknown
// outcome is retired, so that later batches do not displace the result that the caller may resolve. A failed condition
// stalls a session for a round trip, so conditional batches have their own session. Batches address topics by
// ID, so no session waits for a lookup.
//
// The batches of small writers have their own session and connections, so that they neither wait behind large batches
// nor share their rejections (docs/internals/design.md#small-writers).
//
// A batch can combine the records of several callers, so the leader charges all appends to the gateway. The windows are
// therefore small enough to fit into the gateway's share of the leader's queue, and the callers share each lane here.
// For the same reason, only this queue can count what each caller has appended.
#pragma once

#include <array>
#include <list>
#include <map>
#include <memory>
#include <optional>

#include "base/recent_writers.h"
#include "base/shares.h"
#include "client/session/sequenced_appender.h"
#include "client/session/session.h"
#include "gateway/backend/signer.h"

namespace raftd::gateway {

/// Multiplexes the batches of all append requests onto a few connections to the cluster. Single-threaded.
///
/// A batch uses one of four lanes (bulk, small, conditional or sequenced), and passes through these states:
///
///   queued     In its lane's queue. It moves on when the window has capacity, or is refused without being sent.
///   in flight  In a session or in the sequenced appender, which retries until it has an outcome.
///   decided    Its outcome is stored. take_result() releases the ticket.
///
/// Invariants, which check_invariants() verifies after each turn:
/// - A lane sends nothing while it has a retired session, and keeps that session only while it has batches in flight.
/// - Each conditional batch in flight has an entry in `conditions_`, so at most one is in flight for each subject.
/// - Each sequenced batch in flight is in the appender and holds one of `sequenced_.slots`.
/// - The sequenced queue is sorted by ticket, and the other queues by rank.
/// - `backlog_` holds the size of the queued batches that are not sequenced.
/// - `writers_` has entries exactly while batches are undecided.
class AppendQueue {
public:
    AppendQueue(io::Network& network, io::Clock& clock, const client::SessionOptions& options);

    /// Where a batch comes from.
    struct Origin {
        const std::string& caller;  // The batch counts against this caller's shares.
        /// From create_writer(), or the ID of the batch's producer. All batches of a series must have the same writer.
        uint64_t writer;
        uint64_t request_bytes;  // the size of the request that contains the batch, or 0 if it is unknown
    };
    /// Returns a new value for Origin::writer.
    uint64_t create_writer() { return --last_writer_; }

    /// Queues `batch` and returns a ticket for take_result(). A batch that is still queued after the timeout
    /// is refused as busy. `batch_id` is the caller's producer, epoch and sequence number, if any.
    uint64_t submit(client::EncodedBatch batch, const std::optional<client::SequencedAppender::BatchId>& batch_id,
                    const Origin& origin);
    /// Returns the outcome of the ticket's batch and releases the ticket, or returns std::nullopt if the
    /// outcome is still pending.
    std::optional<client::AppendReceipt> take_result(uint64_t ticket);
    /// Discards the ticket's outcome and stops retrying a sequenced batch. The batch may still be committed
    /// if it has left the queue.
    void abandon(uint64_t ticket);

    /// Returns true if `caller` has queued so many bytes that its requests should stop reading their bodies
    /// (backpressure). Sequenced batches do not count, because a caller can keep its own batches queued by
    /// sending them out of order.
    bool is_backlogged(const std::string& caller);
    /// Returns the callers that have appended the most bytes recently, including batches with an unknown outcome.
    std::vector<ClientBytes> largest_writers() const { return written_.largest(clock_.now()); }
    /// Sets the time at which requests give up on the rest of their bodies, because the gateway is stopping.
    void set_read_deadline(Instant when) { read_deadline_ = when; }
    Instant read_deadline() const { return read_deadline_; }

    /// Returns the cluster's signer, or nullptr until a member has responded.
    const Signer* signer() const { return signer_ ? &*signer_ : nullptr; }
    /// Replaces the secret with which signer() signs.
    void set_signing_secret(std::string secret);
    /// Describes the state of the connections to the members, for use in an error message.
    std::string connection_summary() const { return small_.current.session->pool().summary(); }

    /// Passes a network event to the sessions and collects the outcomes that result.
    void handle(io::Event& event);
    /// Expires and sends queued batches, and schedules the next wakeup. Call this at the end of each turn.
    void end_turn(Instant now);
    /// Returns true if no batch is queued or in flight.
    bool is_idle() const { return undecided_.empty(); }
    /// Returns when the leader last reported that a slow append with its caller's sequence number advances.
    Instant sequenced_progress_at() const { return sequenced_.appender.leader_progress_at(); }
    /// Closes the producers of the gateway's own sessions. Call this during shutdown.
    void close_producers();

private:
    struct QueuedBatch {
        uint64_t ticket;
        client::EncodedBatch batch;
        client::SequencedAppender::BatchId batch_id;
        Instant expires_at;
        Shares::Claim backlog;  // identifies the caller; is empty for a sequenced batch
        uint64_t rank = 0;      // see insert_fairly()

        const ClientId& caller() const { return backlog.client(); }
    };
    /// The size of a writer's undecided batches.
    struct WriterLoad {
        uint64_t small_bytes = 0, bulk_bytes = 0;
        uint64_t& bytes_of(client::Traffic traffic) {
            return traffic == client::Traffic::small ? small_bytes : bulk_bytes;
        }
    };
    struct UndecidedBatch {
        uint64_t writer, bytes;
        client::Traffic traffic;
        std::string caller;
    };
    struct SequencedInFlight {
        uint64_t appender_ticket;
        Shares::Claim bytes, slot;
    };
    struct ConditionInFlight {
        uint64_t ticket;
        uint64_t last_ticket;  // the last ticket that was issued before the batch was sent
        bool is_independent;   // see is_independent() in append_queue.cpp
    };
    using Queue = std::list<QueuedBatch>;
    using TicketMap = std::map<uint64_t, uint64_t>;  // maps a sender's ticket to the ticket from submit()
    struct LaneSession {
        std::unique_ptr<client::Session> session;
        TicketMap tickets;  // of the batches in flight
    };
    /// The batches for which a session assigns the sequence numbers.
    struct Lane {
        Queue queue;
        LaneSession current;
        std::optional<LaneSession> retired;  // the previous session, which has reported an unknown outcome
    };
    /// The batches that have their caller's sequence numbers or IDs.
    struct SequencedLane {
        client::SequencedAppender appender;
        Shares small_bytes, large_bytes;  // separate windows, so that small batches do not wait for large ones
        Shares slots;                     // one for each batch
        Queue queue = {};
        TicketMap tickets = {};
        std::map<uint64_t, SequencedInFlight> in_flight = {};  // by the ticket from submit()
    };

    static void insert_fairly(Queue& queue, QueuedBatch batch);
    client::Traffic add_undecided(uint64_t ticket, uint64_t bytes, const Origin& origin);
    void remove_undecided(uint64_t ticket, Outcome outcome);
    void resize_windows();
    LaneSession open_session();
    void retire_session(Lane& lane);
    bool send(Lane& lane, Queue::iterator queued, uint64_t window_bytes);
    void send_plain(Lane& lane, uint64_t window_bytes);
    void send_conditional();
    bool send_sequenced(Queue::iterator queued);
    void send_sequenced();
    void refuse(Queue& queue, Queue::iterator queued, client::Refusal refusal, Error cause,
                Position next_position = {});
    void expire(Queue& queue, Instant now);
    void refuse_failed_conditions(uint64_t ticket, const client::AppendReceipt& result);
    void store_result(uint64_t ticket, client::AppendReceipt result);
    void store_result(TicketMap& tickets, client::AppendReceipt result);
    bool collect_results(Lane& lane, LaneSession& sender);
    void collect_results();
    /// Aborts if an invariant is violated. Otherwise returns true, so that the call can be the argument of DCHECK.
    bool check_invariants() const;

    io::Network& network_;
    io::Clock& clock_;
    client::SessionOptions options_;
    uint64_t window_bytes_ = 0;  // see resize_windows()
    Shares backlog_;
    std::array<Lane, 3> lanes_;
    Lane &bulk_ = lanes_[0], &small_ = lanes_[1], &conditional_ = lanes_[2];
    std::map<uint64_t, UndecidedBatch> undecided_;  // by ticket
    std::map<uint64_t, WriterLoad> writers_;
    RecentWriters written_;
    uint64_t last_writer_ = UINT64_MAX;  // counts down, because producer IDs count up
    /// The conditional batches in flight, by the subject of their first condition. That is a topic and 0 for a
    /// position, kNoTopic and 0 for an LSN, and a topic and a hash for a key.
    std::map<std::pair<TopicId, uint64_t>, ConditionInFlight> conditions_;
    SequencedLane sequenced_;
    std::string signing_secret_;
    std::optional<Signer> signer_;  // set once a member has responded
    /// Has each ticket that is neither released nor abandoned, with its outcome once the batch is decided.
    std::map<uint64_t, std::optional<client::AppendReceipt>> results_;
    uint64_t last_ticket_ = 0;
    bool has_new_outcome_ = false;  // an outcome was stored since the start of end_turn()
    Instant read_deadline_ = kNever;
};

}  // namespace raftd::gateway
