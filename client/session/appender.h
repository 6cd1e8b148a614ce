// The append half of a session: a window of batches that are sent to the leader in order.
//
// Guarantees (H8, H10): a batch is reported as `committed` only if a leader acknowledged it, and as `refused`
// only if it cannot be in any leader's log, now or later. Every other batch is `unknown`. No batch is
// committed after a batch that was submitted later.
//
// With an idempotent producer (client/session/producer.h), a batch that may have reached a leader is resent under the
// same sequence number until its outcome is known or the timeout expires, and is committed at most once.
// Without a producer, such a batch is never resent.
//
// Automatic batching (docs/internals/design.md#batching): just before a batch is first sent, it absorbs
// the batches that wait after it. The absorbed batches keep their slots in the window, and receive their share of
// the result when the caller collects it. An atomic append counts as one batch. It is never combined, and neither is a
// batch with a condition or an ID.
#pragma once

#include <deque>

#include "base/backoff.h"
#include "client/batch.h"
#include "client/session/atomic_topics.h"
#include "client/session/connection_pool.h"
#include "client/session/producer.h"
#include "client/session/topic_resolver.h"

namespace raftd::client {

/// Pipelines batches to the leader and reports their outcomes in order. Single-threaded and sans-I/O.
///
/// The window holds the batches whose outcome the caller has not collected, in the order of their tickets. Each batch
/// is in one of four states:
///
///     queued --> sent --> deferred --> queued ...        any other state --> done
///
/// - `queued`: The batch waits for its first attempt or for another one.
/// - `sent`: An attempt is in flight in the current run.
/// - `deferred`: The attempt was rejected or its response was lost. The batch waits for the next run.
/// - `done`: The batch has its outcome, or another batch has absorbed it. This state is final.
///
/// A run is a series of attempts on one connection. Once the member rejects one of them, it rejects the rest of the run
/// as well (proto::kAppendResume). A run is either sending or draining. It starts to drain at the first attempt that
/// must be repeated, and then sends nothing. When nothing is in flight anymore, rewind() queues the deferred batches
/// again and starts the next run.
///
/// A batch is in doubt while an earlier attempt may be in a log. This is independent of its state, and prevents the
/// batch from being refused at a timeout. With a producer, a batch gets its sequence number when it is
/// first sent. It gets a new one only if no attempt under the old number can be committed anymore.
///
/// After a failure with SessionOptions::stop_on_failure, the appender refuses every queued batch that is not in doubt.
///
/// Invariants, which check_invariants() asserts:
/// - The batches before `reportable_` are done, and the one at `reportable_` is not.
/// - No batch before `next_unsent_` is queued, and every later batch is queued or done. Attempts are therefore sent in
///   the order of the tickets.
/// - Batches are deferred only while the run drains, and in flight only while there is a connection.
/// - Of the unfinished batches, those with a sequence number come first, and their numbers increase.
/// - An unfinished batch is in doubt only if it was sent under a producer, which makes another attempt safe.
/// - A batch with an outcome has an error if and only if it is not committed, and no longer counts in bytes().
class Appender {
public:
    Appender(io::Network& network, ConnectionPool& pool, TopicResolver& topics, const SessionOptions& options,
             uint32_t& last_stream)
        : network_(network),
          pool_(pool),
          topics_(topics),
          options_(options),
          producer_(network, pool, options, last_stream) {}

    /// Queues `batch` for the next turn and returns its ticket. Returns 0 and queues nothing if the window is
    /// full (SessionOptions::window_batches and window_bytes). A malformed batch gets a ticket and is refused.
    uint64_t submit(EncodedBatch&& batch, Instant now);
    /// Moves the outcome of the oldest batch to `into`. Returns false if that batch has no outcome yet.
    bool take_result(AppendReceipt& into);
    /// Ends every unfinished batch. A batch that may be in a log is unknown, and any other is refused with `cause`.
    void abandon(const std::shared_ptr<const Error>& cause, const std::string& unknown_message, Instant now);
    /// Makes the appender open its producer even if there is no batch to send.
    void require_producer() { is_producer_required_ = true; }
    const Producer& producer() const { return producer_; }
    /// Returns the request frame that closes the producer. Returns an empty slice unless the producer is open
    /// and anonymous and has no pending or unknown batches.
    Slice make_close_frame() const;

    /// Handles the payload of an append_response frame that arrived on `conn`.
    void on_append_done(io::ConnId conn, ByteView payload, Instant now);
    /// Handles a control response. Returns false if `frame` does not belong to a request of this appender.
    bool on_response(const io::Frame& frame, Instant now);
    /// Handles lost connections and timeouts, and sends queued batches. Call once per turn. `pause` is the time since
    /// the previous turn that does not count toward the timeout.
    void run(Instant now, Duration pause);
    /// Adds the connections that the appender currently needs to `demand`.
    void add_demand(ConnectionDemand& demand) const;
    /// Returns the time at which run() must be called even if no event arrives.
    Instant deadline() const;
    /// Asserts the invariants in the class comment. Takes time proportional to the size of the window.
    void check_invariants() const;

    bool empty() const { return window_.empty(); }
    size_t size() const { return window_.size(); }
    uint64_t bytes() const { return bytes_; }
    uint32_t in_flight() const { return run_.in_flight; }
    /// Returns how many times a batch was requeued to be sent again.
    uint64_t resent_count() const { return resent_count_; }

private:
    enum class State : uint8_t { queued, sent, deferred, done };
    struct Pending {
        EncodedBatch batch;
        State state = State::queued;
        bool is_in_doubt = false;  // an earlier attempt may be in a log
        bool was_sent = false;     // the content of the batch must not change anymore
        uint32_t absorbed = 0;     // number of following slots whose records are part of `batch`
        // The error to refuse the batch with if reopening the producer shows that it was not committed.
        std::shared_ptr<const Error> deferred_error;
        std::shared_ptr<const TopicLookup> lookup;  // set until the topic's ID is known
        AtomicLookups atomic_lookups;               // replaces `lookup` in an atomic append
        AppendReceipt result;
        uint64_t sequence() const { return result.sequence; }
    };
    /// The connection that the batches are sent on.
    struct Connection {
        io::ConnId id = io::kNoConn;
        uint64_t term = 0;  // the latest known term when the connection was selected
        /// If true, the member is believed to accept appends, so batches are pipelined. Otherwise only one is in
        /// flight.
        bool is_confirmed = false;
    };
    /// What rewind() has to do besides queuing the deferred batches.
    struct Drain {
        bool must_switch_connection = false;
        bool has_producer_expired = false;
        uint64_t renumber_from = 0;  // the first sequence number to reuse; 0 if none
    };
    struct Run {
        /// Is added to a ticket to form the stream ID. It grows with each run, because otherwise a late response to an
        /// earlier attempt could refuse a batch that the current attempt commits (H10).
        uint64_t stream_offset = 0;
        bool has_begun = false;  // the first attempt, which carries kAppendResume, was sent
        uint32_t in_flight = 0;  // the number of batches in the state `sent`
        bool is_slow = false;    // the run is counted in `slow_runs_`
        /// The first ticket whose rejection ended the run. The member has accepted no later batch.
        uint64_t first_refused_ticket = UINT64_MAX;
        std::optional<Drain> drain = {};  // set while the run drains
    };
    /// The delay before the next run. A commit or a new leader resets it.
    struct Retry {
        Backoff backoff{};
        Instant until = kDistantPast;
        uint32_t redirects = 0;  // consecutive redirects
    };
    /// The latest temporary rejection, which is reported if the timeout expires.
    struct Deferral {
        std::shared_ptr<const Error> error;
        Refusal refusal = Refusal::other;
    };

    bool has_unsent() const { return next_unsent_ < window_.size(); }
    uint32_t stream_of(uint64_t ticket) const { return (ticket + run_.stream_offset) & kAppendStreamMask; }
    Pending* find_pending(uint32_t stream);
    void finish(Pending& pending, Outcome outcome, Instant now);
    void refuse(Pending& pending, std::shared_ptr<const Error> cause, Instant now);
    void on_connection_lost(std::shared_ptr<const Error> cause, Instant now);
    void refuse_unsent(const std::shared_ptr<const Error>& cause, Instant now);
    void skip_done();

    // Responses
    void on_result(Pending& pending, const proto::AppendResponseItem& item, NodeId leader, Instant now);
    void on_refusal(Pending& pending, const proto::AppendResponseItem& item, Instant now);
    void on_no_topic(Pending& pending, const proto::AppendResponseItem& item, Instant now);
    void on_committed(Pending& pending, const proto::AppendResponseItem& item, Instant now);
    void finish_without_append(Pending& pending, const proto::AppendResponseItem& item, Instant now);
    void defer(Pending& pending, const proto::AppendResponseItem& item, NodeId leader, Instant now);
    Drain& drain();
    void stall(Pending& pending);
    void rewind(Instant now);
    void renumber(uint64_t from);

    // The producer
    bool ensure_producer(Instant now);
    void on_producer_opened(Instant now);
    void on_producer_expired(Instant now);
    void on_producer_fenced(const LeaderResponse& response, Instant now);

    void record_slow_progress();
    void on_timeout(Instant now);
    bool select_connection();
    void follow_leader(Instant now);
    bool is_leader_suspect(const ConnectionPool::Link& link) const {
        return link.pinged && run_.in_flight > 0 && options_.exactly_once;
    }
    void send(ConnectionPool::Link& link, Instant now);
    bool has_deleted_topic(const Pending& pending) const;
    void look_up_topic(Pending& pending, Instant now);
    bool check_topic(Pending& pending, Instant now);
    bool can_combine(const Pending& pending, const EncodedBatch& first) const;
    void combine_waiting();
    void share_result();
    void add_frame(Pending& pending);
    bool check_size_limits(Pending& pending, Instant now);
    void back_off(Instant now, Duration min_delay);

    io::Network& network_;
    ConnectionPool& pool_;
    TopicResolver& topics_;
    const SessionOptions& options_;
    Producer producer_;
    bool is_producer_required_ = false;

    std::deque<Pending> window_;  // window_[i] has the ticket first_ticket_ + i
    uint64_t first_ticket_ = 1;
    size_t reportable_ = 0, next_unsent_ = 0;  // indexes in window_
    uint64_t bytes_ = 0;
    Instant progress_at_{};   // the start of the current timeout period
    uint32_t slow_runs_ = 0;  // the runs since the last outcome in which a slow transfer has made progress

    Connection connection_;
    Run run_;
    Retry retry_;
    Deferral deferral_;
    uint64_t seen_term_ = 0;            // the latest term with a known leader
    TopicId deleted_topic_ = kNoTopic;  // from the latest `no_topic` response

    std::shared_ptr<const Error> halt_error_;  // set once SessionOptions::stop_on_failure refuses all new batches
    uint64_t resent_count_ = 0;

    std::vector<Slice> send_buffers_;
    std::vector<EncodedBatch> parts_;  // scratch space of combine_waiting()
};

}  // namespace raftd::client
