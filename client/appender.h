// The append half of a session: a window of batches, sent in order to the leader. Promises (H8, H10):
// `committed` only when a leader said so; `refused` only when no leader can have the batch in its log, now or
// later; all else is `unknown`. With a producer (client/producer.h) a batch that a leader may have is sent
// again under the same number until its fate is known or the time-out ends, and lands once; without, it is
// never sent again. No batch is committed after one that was submitted later.
// Single-threaded, sans-io. Read next: lib/proto/client.h (Append, kAppendResume).
#pragma once

#include <deque>
#include <map>

#include "client/batch.h"
#include "client/connection_pool.h"
#include "client/producer.h"

namespace raftd::client {

class Appender {
public:
    Appender(io::Network& network, ConnectionPool& pool, const ClientOptions& options, uint32_t& last_stream)
        : network_(network),
          pool_(pool),
          options_(options),
          producer_(network, pool, options, last_stream),
          query_(network, pool, options, last_stream) {}

    /// Takes a batch for the next turn; its ticket, or 0 when the window is full (nothing was taken then).
    uint64_t submit(Batch&& batch, Instant now);
    /// The next outcome, in the order of the tickets; false when the oldest batch isn't decided yet.
    bool take_result(AppendResult& into);
    /// Refuses what was never sent.
    void cancel_unsent(const Error& cause);
    /// Registers although nothing is to be sent yet.
    void require_producer() { producer_required_ = true; }
    const Producer& producer() const { return producer_; }
    /// The frame that closes the producer, when it has no name and nothing of it is in doubt; else empty.
    Slice make_close_frame() const;

    void on_append_done(io::ConnId conn, ByteView payload, Instant now);
    bool on_response(const io::Frame& frame, Instant now);  // false: not for this part
    /// Once a turn: notices lost connections and time-outs, sends what may be sent.
    void run(Instant now);
    void add_demand(ConnectionDemand& demand) const;
    Instant deadline() const;

    bool empty() const { return window_.empty(); }
    size_t size() const { return window_.size(); }
    uint64_t bytes() const { return bytes_; }
    UnresolvedAppends unresolved() const;
    /// A named producer gives the number of a batch that didn't land to the next one. So the number alone
    /// doesn't tell what became of a batch that ended as unknown; this does.
    struct InDoubtBatch {
        uint64_t sequence, body_checksum;
        std::optional<bool> is_committed{};  // known once this session has opened the producer again
    };
    /// nullptr: the producer has no name, or the batch with this ticket didn't end as unknown.
    const InDoubtBatch* find_in_doubt(uint64_t ticket) const {
        const auto it = in_doubt_.find(ticket);
        return it == in_doubt_.end() ? nullptr : &it->second;
    }
    uint32_t in_flight() const { return in_flight_; }
    /// Batches that were put off by a member and went back into the queue.
    uint64_t resent_count() const { return resent_count_; }

private:
    enum class State : uint8_t { queued, sent, deferred, done };
    struct Pending {
        Batch batch;
        State state = State::queued;
        bool is_in_doubt = false;  // an attempt before may be in a log
        std::shared_ptr<const Error>
            deferred_error;  // numbered: why it is refused, should it not be in the log
        AppendResult result;
        uint64_t sequence() const { return result.sequence; }
    };

    bool has_unsent() const { return next_unsent_ < window_.size(); }
    Pending* find_pending(uint32_t stream);
    void finish(Pending& pending, Outcome outcome, Instant now);
    void refuse(Pending& pending, std::shared_ptr<const Error> cause, Instant now);
    void on_connection_lost(std::shared_ptr<const Error> cause, Instant now);
    void refuse_unsent(const std::shared_ptr<const Error>& cause, Instant now);
    void skip_done();

    // Answers
    void on_result(Pending& pending, const proto::AppendResponseItem& item, NodeId leader, Instant now);
    void on_unsequenced_result(Pending& pending, const proto::AppendResponseItem& item, NodeId leader,
                               Instant now);
    void on_refusal(Pending& pending, const proto::AppendResponseItem& item, Instant now);
    void on_committed(Pending& pending, const proto::AppendResponseItem& item, Instant now);
    void refuse_permanently(Pending& pending, const proto::AppendResponseItem& item, Instant now);
    void defer(Pending& pending, proto::AppendCode code, NodeId leader, Instant now);
    void stall(Pending& pending);
    void rewind(Instant now);
    void renumber();

    // The producer
    bool ensure_producer(Instant now);
    void on_producer_opened(Instant now);
    void on_producer_expired(Instant now);
    void resolve_fenced(Instant now);
    void on_resolution(Pending& pending, const LeaderResponse& response, Instant now);

    void on_timeout(Instant now);
    bool select_connection();
    void follow_leader(Instant now);
    bool is_leader_suspect(const ConnectionPool::Link& link) const {
        return link.pinged && in_flight_ > 0 && options_.exactly_once;
    }
    void send(ConnectionPool::Link& link, Instant now);
    void add_frame(Pending& pending);
    bool check_size_limits(Pending& pending, Instant now);
    void back_off(Instant now, Duration min_delay);

    io::Network& network_;
    ConnectionPool& pool_;
    const ClientOptions& options_;
    Producer producer_;
    LeaderCall query_;  // of a fenced producer, batch by batch
    bool producer_required_ = false;
    bool had_unknown_ = false;
    std::map<uint64_t, InDoubtBatch> in_doubt_;  // by ticket
    std::deque<Pending> window_;                 // window_[i] has ticket first_ticket_ + i
    uint64_t first_ticket_ = 1;
    size_t next_unsent_ = 0;  // Invariant: all before are sent, put off or done; from here on queued or done
    uint64_t bytes_ = 0;
    uint32_t in_flight_ = 0;  // sent on conn_ and not answered
    io::ConnId conn_ = io::kNoConn;
    uint64_t conn_term_ = 0;         // the newest that was known when conn_ was chosen
    uint64_t seen_term_ = 0;         // of a leader
    bool leader_confirmed_ = false;  // conn_ leads as far as known: more than one batch may go at once
    bool new_run_ = true;            // the next append on conn_ carries kAppendResume
    uint64_t first_refused_ticket_ =
        UINT64_MAX;         // the first ticket whose refusal ended the run: no later one was taken
    bool stalled_ = false;  // put off: nothing is sent before the run is answered to its end
    bool must_switch_conn_ = false;
    bool producer_expired_ = false;  // the producer is; as soon as the run is answered its batches end
    bool halted_ = false;            // stop_on_failure
    uint64_t renumber_from_ = 0;     // this number is free again; 0: none is
    Instant progress_at_{};          // since when nothing was decided
    Instant retry_at_ = kDistantPast;
    Duration backoff_{};
    uint32_t redirects_ = 0;  // in a row
    uint64_t resent_count_ = 0;
    std::shared_ptr<const Error> defer_error_, halt_error_;
    Refusal defer_refusal_ = Refusal::other;
    std::vector<Slice> send_buffers_;
};

}  // namespace raftd::client
