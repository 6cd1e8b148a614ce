#include "client/appender.h"

#include <algorithm>

#include "base/check.h"
#include "base/entry.h"
#include "client/append_response.h"

namespace raftd::client {
namespace {

using proto::AppendCode;

const char* describe_deferral(AppendCode code, NodeId leader) {
    switch (code) {
        case AppendCode::not_leader:
            return leader != NodeId{} ? "doesn't lead" : "doesn't lead, and knows of no leader";
        case AppendCode::busy: return "is busy: too much waits to be committed or archived";
        case AppendCode::disk_full:
            return "takes no appends: too little disk space is left there, or on most members";
        case AppendCode::unknown: return "stepped down before the append was committed";
        default: return "takes no appends for the moment";
    }
}

std::shared_ptr<const Error> make_refusal_error(const proto::AppendResponseItem& item, Lsn expected) {
    const Errc errc = classify_append_code(item.code).errc;
    switch (item.code) {
        case AppendCode::too_large:
            return make_shared_error(errc, "the batch is larger than the member allows");
        case AppendCode::condition_failed:
            return make_shared_error(errc, "the next LSN is " + std::to_string(item.lsn_first) + ", not " +
                                               std::to_string(raw(expected)));
        case AppendCode::sequence_reused:
            return make_shared_error(errc, "the producer has appended something else under this sequence");
        case AppendCode::denied:
            return make_shared_error(errc, "this client may not append: its certificate lacks that right",
                                     "show a certificate with the right append");
        case AppendCode::refused:
            return make_shared_error(errc, "the leader stepped down, and another entry took its place");
        default: return make_shared_error(errc, "the member found the batch malformed");
    }
}

}  // namespace

uint64_t Appender::submit(Batch&& batch, Instant now) {
    if (window_.size() >= options_.window_batches) return 0;
    if (bytes_ > 0 && bytes_ + batch.frame.size() > options_.window_bytes) return 0;
    if (!has_unsent() && in_flight_ == 0) progress_at_ = now;
    Pending& pending = window_.emplace_back();
    bytes_ += batch.frame.size();
    pending.result.ticket = first_ticket_ + window_.size() - 1;
    pending.result.count = batch.count;
    pending.batch = std::move(batch);
    if (pending.batch.count == 0) {
        refuse(pending,
               make_shared_error(Errc::bad_input, "a batch has at least one record, and less than 4 GiB"),
               now);
        skip_done();
    }
    if (halted_) refuse_unsent(halt_error_, now);
    return first_ticket_ + window_.size() - 1;
}

bool Appender::take_result(AppendResult& into) {
    if (window_.empty() || window_.front().state != State::done) return false;
    into = std::move(window_.front().result);
    window_.pop_front();
    ++first_ticket_;
    if (next_unsent_ > 0) --next_unsent_;  // 0: a batch refused for good among others that were put off
    return true;
}

void Appender::cancel_unsent(const Error& cause) {
    refuse_unsent(std::make_shared<const Error>(cause), progress_at_);
}

UnresolvedAppends Appender::unresolved() const {
    UnresolvedAppends summary;
    for (const Pending& pending : window_) {
        if (pending.state == State::done || !(pending.state == State::sent || pending.is_in_doubt)) continue;
        summary.records += pending.result.count;
        if (pending.sequence() == 0) continue;
        summary.producer = pending.result.producer;
        if (summary.first_sequence == 0) summary.first_sequence = pending.sequence();
        summary.last_sequence = pending.sequence();
    }
    return summary;
}

Slice Appender::make_close_frame() const {
    if (!producer_.is_open() || producer_.is_named() || had_unknown_ || !window_.empty()) return {};
    return make_request_frame(0, close_producer_request(producer_.id(), producer_.epoch()));
}

Appender::Pending* Appender::find_pending(uint32_t stream) {
    auto index = (stream - static_cast<uint32_t>(first_ticket_)) & 0x7fffffff;
    return index < window_.size() ? &window_[index] : nullptr;
}

void Appender::finish(Pending& pending, Outcome outcome, Instant now) {
    if (pending.state == State::sent) --in_flight_;
    pending.state = State::done;
    pending.result.outcome = outcome;
    if (outcome == Outcome::unknown && producer_.is_named())
        in_doubt_.emplace(pending.result.ticket,
                          InDoubtBatch{pending.sequence(), pending.batch.body_checksum()});
    bytes_ -= pending.batch.frame.size();
    pending.batch.frame = {};
    progress_at_ = now;
    if (outcome != Outcome::committed && pending.batch.series) pending.batch.series->has_failed = true;
    had_unknown_ |= outcome == Outcome::unknown;
    if (outcome == Outcome::unknown) producer_.mark_reported_unknown(pending.sequence());
    if (outcome != Outcome::committed && options_.stop_on_failure && !halted_) {
        halted_ = true;
        halt_error_ = make_shared_error(pending.result.error->code,
                                        "not sent, since an append before it wasn't committed");
    }
}

void Appender::refuse(Pending& pending, std::shared_ptr<const Error> cause, Instant now) {
    if (cause == defer_error_) pending.result.refusal = defer_refusal_;
    pending.result.error = std::move(cause);
    finish(pending, Outcome::refused, now);
}

void Appender::skip_done() {
    while (next_unsent_ < window_.size() && window_[next_unsent_].state == State::done) ++next_unsent_;
}

/// What may be in a log isn't refused by this: its fate is still asked for.
void Appender::refuse_unsent(const std::shared_ptr<const Error>& cause, Instant now) {
    for (size_t i = next_unsent_; i < window_.size(); ++i)
        if (window_[i].state != State::done && !window_[i].is_in_doubt) refuse(window_[i], cause, now);
    skip_done();
}

/// The connection is gone. What was on it may have reached the log, but not what was sent after a refusal
/// that ended the run.
void Appender::on_connection_lost(std::shared_ptr<const Error> cause, Instant now) {
    for (size_t i = 0; i < next_unsent_ && in_flight_ > 0; ++i) {
        Pending& pending = window_[i];
        if (pending.state != State::sent) continue;
        const bool run_ended = pending.result.ticket > first_refused_ticket_;
        if (!run_ended && pending.sequence() == 0) {
            pending.result.error = cause;
            finish(pending, Outcome::unknown, now);
            continue;
        }
        if (!run_ended) {
            pending.is_in_doubt = true;
            producer_.mark_in_doubt(pending.sequence());
        }
        pending.state = State::deferred;
        --in_flight_;
    }
    CHECK_EQ(in_flight_, 0u);
    conn_ = io::kNoConn;
}

void Appender::on_append_done(io::ConnId conn, ByteView payload, Instant now) {
    AppendResponseView response;
    if (!response.decode(payload)) {
        if (ConnectionPool::Link* link = pool_.find_ready(conn))
            pool_.fail(*link, now, Errc::failed, "sent a malformed answer");
        return;
    }
    if (conn != conn_) return;  // given up already
    for (uint32_t i = 0; i < response.header.count; ++i) {
        const proto::AppendResponseItem item = response.item(i);
        Pending* pending = find_pending(item.stream);
        if (pending == nullptr || pending->state != State::sent) continue;
        if (i == 0)
            pending->result.leader_latency =
                Duration{static_cast<int64_t>(response.header.commit_latency_ns & INT64_MAX)};
        on_result(*pending, item, NodeId{response.header.leader}, now);
    }
}

void Appender::on_result(Pending& pending, const proto::AppendResponseItem& item, NodeId leader,
                         Instant now) {
    const AppendCodeInfo info = classify_append_code(item.code);
    const bool is_sequenced = pending.sequence() != 0;
    if (info.ends_run == EndsRun::always || (info.ends_run == EndsRun::if_sequenced && is_sequenced))
        first_refused_ticket_ = std::min(first_refused_ticket_, pending.result.ticket);
    switch (info.is_sequenced_only && !is_sequenced ? AttemptOutcome::unknown : info.outcome) {
        case AttemptOutcome::committed:
            if (item.code == AppendCode::committed || pending.is_in_doubt)
                return on_committed(pending, item, now);
            // No earlier attempt can be in a log, so the committed batch belongs to another sender.
            return refuse_permanently(pending, {item.stream, AppendCode::sequence_reused, 0, 0, 0}, now);
        case AttemptOutcome::deferred:
            if (item.code == AppendCode::refused && !is_sequenced)
                return refuse_permanently(pending, item, now);
            return defer(pending, item.code, leader, now);
        case AttemptOutcome::refused: return on_refusal(pending, item, now);
        case AttemptOutcome::unknown: break;
    }
    if (!is_sequenced) {
        pending.result.error =
            make_shared_error(Errc::unknown, "the leader stepped down before it was committed");
        return finish(pending, Outcome::unknown, now);
    }
    // The batch may be in a log, but its sequence number makes it safe to send again.
    pending.is_in_doubt = true;
    producer_.mark_in_doubt(pending.sequence());
    defer(pending, AppendCode::unknown, leader, now);
}

void Appender::on_refusal(Pending& pending, const proto::AppendResponseItem& item, Instant now) {
    switch (item.code) {
        case AppendCode::fenced:
            producer_.on_fenced(item.lsn_first, now);
            stall(pending);
            return back_off(now, {});
        case AppendCode::expired: producer_expired_ = true; return stall(pending);
        case AppendCode::out_of_order:
            producer_.require_reopen();
            stall(pending);
            return back_off(now, {});
        default: return refuse_permanently(pending, item, now);
    }
}

void Appender::on_committed(Pending& pending, const proto::AppendResponseItem& item, Instant now) {
    bool forgotten = item.code == AppendCode::repeated_forgotten;
    if (forgotten && producer_.is_contested()) {
        pending.result.error =
            make_shared_error(Errc::unknown, "the cluster no longer remembers whose append has its number");
        return finish(pending, Outcome::unknown, now);
    }
    pending.result.first_lsn = Lsn{forgotten ? 0 : item.lsn_first};
    pending.result.term = Term{item.term};
    pending.result.timestamp_ms = item.timestamp_ms;
    pending.result.is_duplicate = item.code != AppendCode::committed;
    finish(pending, Outcome::committed, now);
    leader_confirmed_ = true;
    backoff_ = {};
    redirects_ = 0;
}

/// This attempt did nothing, and no later one will. The number goes to the next batch, unless an earlier
/// frame could still bring this one under it: then the producer is opened again first.
void Appender::refuse_permanently(Pending& pending, const proto::AppendResponseItem& item, Instant now) {
    auto cause = make_refusal_error(item, pending.batch.expected_lsn);
    uint64_t sequence = pending.sequence();
    if (item.code == AppendCode::too_large) pending.result.refusal = Refusal::too_large;
    if (item.code == AppendCode::condition_failed) {
        pending.result.refusal = Refusal::condition;
        pending.result.observed = Lsn{item.lsn_first};
    }
    if (sequence == 0) return refuse(pending, std::move(cause), now);
    bool is_reused = item.code == AppendCode::sequence_reused;  // by other bytes, so that this one can't come
    if (!is_reused && (pending.is_in_doubt || producer_.is_in_doubt(sequence))) {
        pending.deferred_error = std::move(cause);
        producer_.require_reopen();
        return stall(pending);
    }
    refuse(pending, std::move(cause), now);
    if (is_reused) producer_.require_reopen();
    renumber_from_ = renumber_from_ == 0 ? sequence : std::min(renumber_from_, sequence);
    stalled_ = true;
}

/// Nothing more is sent until the run is answered to its end.
void Appender::stall(Pending& pending) {
    --in_flight_;
    pending.state = State::deferred;
    stalled_ = true;
    leader_confirmed_ = false;  // one batch at a time until one is committed
}

/// Nothing happened by this attempt: it is sent again, with all after it, once the run is answered to its
/// end.
void Appender::defer(Pending& pending, AppendCode code, NodeId leader, Instant now) {
    bool is_first = !stalled_;  // those after the first one of the run are refused only because of it
    stall(pending);
    if (!is_first) return;
    ConnectionPool::Link* link = pool_.find_ready(conn_);
    std::string name = link == nullptr ? "the member" : link->name.empty() ? link->address : link->name;
    defer_error_ = make_shared_error(Errc::unavailable, name + " " + describe_deferral(code, leader));
    defer_refusal_ = classify_append_code(code).refusal;
    bool lost_leadership = code == AppendCode::unknown || code == AppendCode::refused;
    must_switch_conn_ = code == AppendCode::not_leader || lost_leadership;
    if (!must_switch_conn_)
        return back_off(now, code == AppendCode::disk_full ? milliseconds(100) : Duration{});
    bool is_redirect = leader != NodeId{} && (link == nullptr || leader != link->id);
    pool_.suggest_leader(is_redirect ? leader : NodeId{});
    // The first redirect is followed at once; hints that lead in circles are not.
    if (!is_redirect || redirects_++ > 0) back_off(now, {});
}

void Appender::back_off(Instant now, Duration min_delay) {
    backoff_ = std::clamp(backoff_ * 2, std::max(min_delay, options_.backoff_min), options_.backoff_max);
    retry_at_ = now + backoff_;
}

/// Back to the first batch that was put off; all decided ones in between stay so.
void Appender::rewind(Instant now) {
    size_t rewind_limit = 0;  // after the last one without number that is, or may be, in the log
    for (size_t i = 0; i < next_unsent_; ++i)
        if (window_[i].state == State::done && window_[i].sequence() == 0 &&
            window_[i].result.outcome != Outcome::refused)
            rewind_limit = i + 1;
    for (size_t i = 0; i < next_unsent_; ++i) {
        if (window_[i].state != State::deferred) continue;
        if (i < rewind_limit && window_[i].sequence() == 0) {
            refuse(window_[i],
                   make_shared_error(Errc::unavailable, "refused, while an append behind it was taken"), now);
        } else {
            window_[i].state = State::queued;
            ++resent_count_;
        }
    }
    next_unsent_ = rewind_limit;
    skip_done();
    stalled_ = false;
    new_run_ = true;
    first_refused_ticket_ = UINT64_MAX;
    if (std::exchange(must_switch_conn_, false)) conn_ = io::kNoConn;
    if (renumber_from_ != 0) renumber();
    if (std::exchange(producer_expired_, false)) on_producer_expired(now);
}

/// The batch with this number is refused, and no log has a later one: only the exactly next one is taken.
void Appender::renumber() {
    uint64_t from = std::exchange(renumber_from_, 0);
    if (producer_.is_in_doubt(from))
        return producer_.require_reopen();  // but a frame may still be on its way
    for (Pending& pending : window_)
        if (pending.state != State::done && pending.sequence() >= from) pending.result.sequence = 0;
    producer_.release_sequences(from);
}

// Once a turn: what the producer's state asks for, time-outs, and the sending.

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
