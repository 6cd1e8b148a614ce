// Once a turn: what the producer's state asks for, time-outs, and the sending.
#include <algorithm>

#include "base/check.h"
#include "base/entry.h"
#include "client/appender.h"

namespace raftd::client {
bool Appender::on_response(const io::Frame& frame, Instant now) {
    if (producer_.on_frame(frame, now)) {
        if (producer_.take_opened()) on_producer_opened(now);
        if (producer_.state() == Producer::State::not_found) on_producer_expired(now);
        return true;
    }
    if (!query_.on_frame(frame, now)) return false;
    auto response = query_.take_response();
    if (!response || producer_.state() != Producer::State::fenced) return true;
    for (Pending& pending : window_)
        if (pending.state != State::done && pending.is_in_doubt) {
            on_resolution(pending, *response, now);
            break;
        }
    skip_done();
    return true;
}

/// The producer was opened (again). Nothing sent under earlier epochs can land any more, so batches above its
/// last number will never be in the log, and get new numbers. Those at or below it are sent once more, for
/// their answer.
void Appender::on_producer_opened(Instant now) {
    for (auto& [ticket, entry] : in_doubt_) {
        const bool is_used = entry.sequence <= producer_.info().last_sequence;
        if (!entry.is_committed && !(is_used && producer_.is_contested())) entry.is_committed = is_used;
    }
    for (Pending& pending : window_) {
        if (pending.state != State::queued || pending.sequence() == 0) continue;
        pending.is_in_doubt = pending.sequence() <= producer_.info().last_sequence;
        if (pending.is_in_doubt) continue;
        pending.result.sequence = 0;
        if (pending.deferred_error) refuse(pending, pending.deferred_error, now);
    }
    skip_done();
}

/// The fate of its batches is no longer known; those that no log can have are sent under a new producer.
void Appender::on_producer_expired(Instant now) {
    auto cause = make_shared_error(Errc::unknown,
                                   "the cluster has forgotten the producer, and what became of the append");
    for (Pending& pending : window_) {
        if (pending.state != State::queued || pending.sequence() == 0) continue;
        if (pending.is_in_doubt) {
            pending.result.error = cause;
            finish(pending, Outcome::unknown, now);
        } else {
            pending.result.sequence = 0;
        }
    }
    skip_done();
    producer_.expire();
}

/// Another session holds the producer now: what may be in the log is asked for, one by one; the rest is
/// refused.
void Appender::resolve_fenced(Instant now) {
    auto in_doubt = std::find_if(window_.begin(), window_.end(), [](const Pending& pending) {
        return pending.state != State::done && pending.is_in_doubt;
    });
    if (in_doubt == window_.end() && producer_.is_named())
        return refuse_unsent(producer_.terminal_error(), now);
    if (in_doubt == window_.end())
        return on_producer_expired(now);  // none is in doubt: the rest by another producer
    if (!query_.is_active()) query_.start(query_producer_request({}, producer_.id(), in_doubt->sequence()));
    query_.run(now);
}

void Appender::on_resolution(Pending& pending, const LeaderResponse& response, Instant now) {
    bool is_same_batch = response.batch && response.batch->body_checksum == pending.batch.body_checksum();
    if (is_same_batch) {
        pending.result.first_lsn = response.batch->first_lsn;
        pending.result.term = response.batch->term;
        pending.result.timestamp_ms = response.batch->timestamp_ms;
        pending.result.is_duplicate = true;
        return finish(pending, Outcome::committed, now);
    }
    bool is_aborted = !response.error && response.producer.id == producer_.id() &&
                      (response.batch || pending.sequence() > response.producer.last_sequence);
    if (is_aborted) return refuse(pending, producer_.terminal_error(), now);
    pending.result.error =
        make_shared_error(Errc::unknown, "the cluster no longer remembers what became of it");
    finish(pending, Outcome::unknown, now);
}

/// Whether what is sent now may be: with a number, when it is to have one. Asks for the producer if not.
bool Appender::ensure_producer(Instant now) {
    if (!options_.exactly_once) return true;
    switch (producer_.state()) {
        case Producer::State::open: return true;
        case Producer::State::not_found:
        case Producer::State::unopened: producer_.request_open(now); break;
        case Producer::State::opening: break;
        case Producer::State::fenced:
            resolve_fenced(now);
            if (producer_.state() != Producer::State::unopened) return false;
            producer_.request_open(now);
            break;
        case Producer::State::expired:
        case Producer::State::refused: refuse_unsent(producer_.terminal_error(), now); return false;
    }
    producer_.run(now);
    return false;
}

void Appender::on_timeout(Instant now) {
    std::shared_ptr<const Error> cause;
    if (!pool_.has_ready())
        cause = std::make_shared<const Error>(pool_.make_connect_error(Errc::unreachable));
    else if (producer_.state() == Producer::State::opening && producer_.last_error())
        cause = producer_.last_error();
    else if (defer_error_)
        cause = defer_error_;
    else
        cause = make_shared_error(Errc::unavailable, "no leader answered");
    if (ConnectionPool::Link* link = pool_.find_ready(conn_); link != nullptr && in_flight_ > 0)
        pool_.fail(*link, now, Errc::unavailable, "did not answer appends in time");
    auto unknown_error = make_shared_error(Errc::unknown, "no answer in time");
    on_connection_lost(unknown_error, now);
    rewind(now);
    for (Pending& pending : window_) {
        if (pending.state == State::done || !pending.is_in_doubt) continue;
        pending.result.error = unknown_error;
        finish(pending, Outcome::unknown, now);
        producer_.require_reopen();  // later batches need to know which number is next
    }
    query_.cancel();
    refuse_unsent(cause, now);
}

/// Picks the connection to send on; false when there is none to try now.
bool Appender::select_connection() {
    if (pool_.find_ready(conn_) != nullptr) return true;
    ConnectionPool::Link* link = pool_.ready_leader();
    leader_confirmed_ = link != nullptr;
    if (link == nullptr) {
        if (pool_.is_leader_pending()) return false;
        link = pool_.next_ready();
    }
    if (link == nullptr) return false;
    if (link->conn != conn_) new_run_ = true;
    conn_ = link->conn;
    conn_term_ = pool_.leader_term();
    return true;
}

/// Whether the member takes a batch of this size; refuses it if not.
bool Appender::check_size_limits(Pending& pending, Instant now) {
    const Limits& limits = pool_.limits();
    const Batch& batch = pending.batch;
    if (pending.is_in_doubt) return true;  // it did before
    std::string message;
    if (batch.record_bytes_max > limits.record_bytes_max)
        message = "a record of " + std::to_string(batch.record_bytes_max) + " bytes is over the limit of " +
                  std::to_string(limits.record_bytes_max);
    else if (batch.count > 1 && batch.body_bytes() > limits.batch_bytes_max)
        message = "a batch of " + std::to_string(batch.body_bytes()) + " bytes is over the limit of " +
                  std::to_string(limits.batch_bytes_max);
    else
        return true;
    pending.result.refusal = Refusal::too_large;
    refuse(pending, make_shared_error(Errc::bad_input, message), now);
    return false;
}

void Appender::add_frame(Pending& pending) {
    SendParams params{static_cast<uint32_t>(pending.result.ticket) & 0x7fffffff,
                      std::exchange(new_run_, false) ? proto::kAppendResume : 0};
    if (pending.sequence() != 0)
        params.producer = producer_.id(), params.epoch = producer_.epoch(),
        params.sequence = pending.sequence();
    pending.batch.append_frame(send_buffers_, params);
}

void Appender::send(ConnectionPool::Link& link, Instant now) {
    send_buffers_.clear();
    uint64_t capacity = network_.queued_bytes(link.conn);
    capacity = capacity >= io::Network::kHighWaterBytes ? 0 : io::Network::kHighWaterBytes - capacity;
    const bool is_sequenced = options_.exactly_once;
    uint32_t in_flight_max = is_sequenced ? proto::kProducerInFlightMax : UINT32_MAX;
    while (has_unsent() && capacity > 0 && (leader_confirmed_ || in_flight_ == 0) &&
           in_flight_ < in_flight_max) {
        Pending& pending = window_[next_unsent_];
        if (halted_ && !pending.is_in_doubt) break;
        if (pending.state != State::done && pending.sequence() == 0 && pending.batch.series &&
            pending.batch.series->has_failed)
            refuse(pending, make_shared_error(Errc::unavailable, "not sent because an earlier batch failed"),
                   now);
        if (pending.state == State::done || !check_size_limits(pending, now)) {
            ++next_unsent_;
            continue;
        }
        if (is_sequenced && pending.sequence() == 0) {
            if (producer_.would_reuse_sequence()) {
                if (in_flight_ == 0) producer_.expire(), ensure_producer(now);
                break;
            }
            pending.result.sequence = producer_.assign_sequence();
            pending.result.producer = producer_.id();
        }
        capacity -= std::min<uint64_t>(capacity, pending.batch.frame.size());
        add_frame(pending);
        pending.state = State::sent;
        ++in_flight_;
        ++next_unsent_;
    }
    if (!send_buffers_.empty()) network_.send(link.conn, send_buffers_);
    send_buffers_.clear();
}

/// Another leader was elected: leaves a member that is silent since then, and retries without further delay.
void Appender::follow_leader(Instant now) {
    if (pool_.leader_term() > seen_term_) {
        seen_term_ = pool_.leader_term();
        retry_at_ = kDistantPast;
        backoff_ = {};
        redirects_ = 0;
    }
    ConnectionPool::Link* link = pool_.find_ready(conn_);
    if (link == nullptr || pool_.leader_term() <= conn_term_) return;
    if (link->id == pool_.leader())
        conn_term_ = pool_.leader_term();
    else if (is_leader_suspect(*link))
        pool_.fail(*link, now, Errc::unavailable, "was silent while another was elected");
}

void Appender::run(Instant now) {
    follow_leader(now);
    if (conn_ != io::kNoConn && pool_.find_ready(conn_) == nullptr) {
        on_connection_lost(make_shared_error(Errc::unknown, "the connection ended before the answer"), now);
        leader_confirmed_ = false;
        stalled_ = true;
        must_switch_conn_ = true;
    }
    if (stalled_ && in_flight_ == 0) rewind(now);
    producer_.run(now);
    query_.run(now);
    bool registering = producer_required_ && (producer_.state() == Producer::State::unopened ||
                                              producer_.state() == Producer::State::opening);
    if (!has_unsent() && in_flight_ == 0 && !registering) {
        progress_at_ = now;
        return;
    }
    if (auto cause = pool_.fatal_error(); cause && in_flight_ == 0)
        refuse_unsent(std::make_shared<const Error>(*cause), now);
    if ((has_unsent() || in_flight_ > 0) && now >= progress_at_ + options_.timeout) return on_timeout(now);
    if (halted_) refuse_unsent(halt_error_, now);
    if (now >= retry_at_) retry_at_ = kDistantPast;
    bool has_work = has_unsent() || registering;
    if (has_work && !stalled_ && retry_at_ <= now && select_connection() && ensure_producer(now) &&
        has_unsent())
        send(*pool_.find_ready(conn_), now);
    // One that can be sent again needn't wait for a silent member as long as for an answer.
    if (in_flight_ > 0)
        pool_.watch(*pool_.find_ready(conn_),
                    options_.exactly_once ? pool_.silence_timeout() : ConnectionPool::kNoTimeout);
}

void Appender::add_demand(ConnectionDemand& demand) const {
    // A leader that gives no answer may have been replaced: another member would know.
    if (const ConnectionPool::Link* link = pool_.find_ready(conn_);
        link != nullptr && is_leader_suspect(*link)) {
        demand.any = true;
        if (demand.exclude == io::kNoConn) demand.exclude = conn_;
    }
    demand.leader |= has_unsent() || in_flight_ > 0 || (producer_required_ && !producer_.is_open());
    producer_.add_demand(demand);
    query_.add_demand(demand);
}

Instant Appender::deadline() const {
    Instant call_deadline = std::min(producer_.deadline(), query_.deadline());
    if (!has_unsent() && in_flight_ == 0) return call_deadline;
    Instant earliest = std::min(progress_at_ + options_.timeout, call_deadline);
    if (has_unsent()) earliest = std::min(earliest, producer_.next_open_at());
    bool is_backing_off = has_unsent() && !stalled_ && retry_at_ != kDistantPast;
    return is_backing_off ? std::min(earliest, retry_at_) : earliest;
}

}  // namespace raftd::client
