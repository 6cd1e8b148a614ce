#include "client/session/appender.h"

#include <algorithm>

#include "base/check.h"
#include "base/entry.h"
#include "client/session/append_response.h"

namespace raftd::client {
namespace {

using proto::AppendCode;

/// The maximum body size of a combined batch. A larger batch would save little more.
constexpr uint64_t kCombinedBytesMax = 64u << 10;

std::shared_ptr<const Error> make_refusal_error(const proto::AppendResponseItem& item, const EncodedBatch& batch) {
    const Errc errc = classify_append_code(item.code).errc;
    switch (item.code) {
        case AppendCode::too_large: return make_shared_error(errc, "the batch exceeds the member's size limit");
        case AppendCode::condition_failed:
            return make_shared_error(errc, std::string("the next ") + batch.condition_scope().unit() + " is " +
                                               std::to_string(item.lsn_first) + ", not " +
                                               std::to_string(raw(batch.expected())));
        case AppendCode::no_topic: return std::make_shared<const Error>(deleted_topic_error(batch.topic));
        case AppendCode::sequence_reused:
            return make_shared_error(errc, "the producer already used this sequence number for different data");
        case AppendCode::denied:
            return make_shared_error(
                errc,
                "the client certificate does not have the append permission for " +
                    (batch.topic.empty() ? "the entire log" : "topic " + batch.topic),
                "use a certificate with the append permission; one with grants must name a topic that they cover");
        case AppendCode::refused:
            return make_shared_error(errc, "the leader stepped down and the append was overwritten");
        default: return make_shared_error(errc, "the member rejected the batch as malformed");
    }
}

/// Adds what the refusal `item` of `batch` states to `receipt`, and returns the error.
std::shared_ptr<const Error> record_refusal(const proto::AppendResponseItem& item, const EncodedBatch& batch,
                                            AppendReceipt& receipt) {
    receipt.refusal = classify_append_code(item.code).refusal;
    if (item.code == AppendCode::condition_failed) receipt.next_position = Position{item.lsn_first};
    std::optional<Error> specific = explain_refusal(batch, item, receipt);
    return specific ? std::make_shared<const Error>(std::move(*specific)) : make_refusal_error(item, batch);
}

/// Names the topic of an ordinary batch if it has caused the refusal in `receipt`. The caller may have asked for an
/// atomic append, and should not need to know that EncodedBatch::join() has made it an ordinary one.
void report_refused_topic(const EncodedBatch& batch, AppendReceipt& receipt) {
    const bool has_failed_condition = receipt.refusal == Refusal::key_changed ||
                                      (receipt.refusal == Refusal::condition && receipt.has_topic_condition);
    if (!has_failed_condition && receipt.refusal != Refusal::no_topic) return;
    receipt.topics = {Scope(batch.topic, batch.topic_id)};
    receipt.refused_topic = 0;
}

/// Returns the reason why a session with `options` cannot send `batch`, or nullptr if the batch is well formed.
const char* find_problem(const EncodedBatch& batch, const SessionOptions& options) {
    // A name resumes its input by the number of its records, which would omit those of a repeated ID.
    if (batch.has_id && !options.producer.empty()) return "an append with an ID cannot use a named producer";
    if (batch.count == 0) return "a batch must have at least one record and be smaller than 4 GiB";
    if (batch.topic.ends_with('*')) return "an append needs the name of one topic, not a pattern";
    if (batch.expected_topic_id != kNoTopic && batch.topic.empty()) return "a topic ID requires a topic";
    if (batch.expected_position == Position{}) return nullptr;
    if (batch.topic.empty() && batch.topic_id == kNoTopic) return "an expected position requires a topic";
    return batch.expected_lsn != Lsn{} ? "an expected position cannot be combined with an expected LSN" : nullptr;
}

}  // namespace

void Appender::check_invariants() const {
    CHECK_LE(window_.size(), options_.window_batches);
    CHECK_LE(std::max(reportable_, next_unsent_), window_.size());
    CHECK_IMPLIES(reportable_ < window_.size(), window_[reportable_].state != State::done);

    uint64_t bytes = 0, in_flight = 0, absorbed = 0, last_sequence = 0;
    for (size_t i = 0; const Pending& pending : window_) {
        CHECK_EQ(pending.result.ticket, first_ticket_ + i);
        CHECK_IMPLIES(i < reportable_, pending.state == State::done);
        CHECK_IMPLIES(pending.state != State::done, (pending.state == State::queued) == (i >= next_unsent_));
        ++i;
        bytes += pending.batch.frame.size();

        if (absorbed > 0) {
            --absorbed;
            CHECK(pending.state == State::done && !pending.was_sent);
            continue;
        }

        absorbed = pending.absorbed;
        if (pending.state == State::done) {
            CHECK_EQ(pending.result.outcome == Outcome::committed, pending.result.error == nullptr);
            CHECK_EQ(pending.batch.frame.size(), 0u);
            continue;
        }

        in_flight += pending.state == State::sent;
        CHECK_IMPLIES(pending.state != State::queued,
                      pending.was_sent && !pending.lookup && pending.atomic_lookups.empty());
        CHECK_IMPLIES(pending.state == State::deferred, run_.drain);
        CHECK_IMPLIES(pending.is_in_doubt || pending.sequence() != 0, pending.was_sent && options_.exactly_once);
        CHECK_IMPLIES(pending.sequence() != 0, pending.sequence() > last_sequence);
        last_sequence = pending.sequence() != 0 ? pending.sequence() : UINT64_MAX;
    }

    CHECK_EQ(absorbed, 0u);
    CHECK_EQ(bytes, bytes_);
    CHECK_EQ(in_flight, run_.in_flight);
    CHECK_IMPLIES(in_flight > 0, run_.has_begun && connection_.id != io::kNoConn);
    CHECK_IMPLIES(options_.exactly_once, in_flight <= proto::kProducerInFlightMax);
    CHECK_IMPLIES(halt_error_, options_.stop_on_failure);
}

uint64_t Appender::submit(EncodedBatch&& batch, Instant now) {
    if (window_.size() >= options_.window_batches) return 0;
    // An empty window accepts a batch of any size, because a large batch could otherwise never be sent.
    if (bytes_ > 0 && bytes_ + batch.frame.size() > options_.window_bytes) return 0;

    // The timeout starts when an idle appender gets work.
    if (reportable_ == window_.size()) progress_at_ = now;

    Pending& pending = window_.emplace_back();
    bytes_ += batch.frame.size();
    pending.result.ticket = first_ticket_ + window_.size() - 1;
    pending.result.count = batch.count;
    pending.result.has_topic_condition = batch.expected_position != Position{};
    pending.batch = std::move(batch);

    if (const std::shared_ptr<const Error>& cause = pending.batch.problem) {
        if (cause->reason == Reason::too_large) pending.result.refusal = Refusal::too_large;
        refuse(pending, cause, now);
        skip_done();
    } else if (const char* problem = find_problem(pending.batch, options_)) {
        refuse(pending, make_shared_error(Errc::bad_input, problem), now);
        skip_done();
    } else if (pending.batch.is_atomic) {
        pending.atomic_lookups.start(topics_, pending.batch, kNoTopic, now);
    } else if (!pending.batch.topic.empty() && pending.batch.topic_id == kNoTopic) {
        look_up_topic(pending, now);
    }
    if (halt_error_) refuse_unsent(halt_error_, now);
    return first_ticket_ + window_.size() - 1;
}

bool Appender::take_result(AppendReceipt& into) {
    if (window_.empty() || window_.front().state != State::done) return false;

    if (window_.front().absorbed != 0) share_result();
    into = std::move(window_.front().result);
    window_.pop_front();

    ++first_ticket_;
    CHECK(reportable_ > 0);
    --reportable_;
    if (next_unsent_ > 0) --next_unsent_;  // 0 if a refused batch was among deferred ones
    return true;
}

/// Copies the result of the oldest batch to the appends that it absorbed, with the LSNs of their own records.
void Appender::share_result() {
    const AppendReceipt& shared = window_.front().result;
    uint32_t offset = shared.count;

    const auto end = window_.begin() + 1 + window_.front().absorbed;
    for (auto part = window_.begin() + 1; part != end; ++part) {
        const uint64_t ticket = part->result.ticket;
        const uint32_t count = part->result.count;
        // Each append keeps only its own ticket and record count.
        part->result = shared;
        part->result.ticket = ticket;
        part->result.count = count;
        part->result.offset = offset;
        part->result.leader_latency = {};
        if (shared.first_lsn != Lsn{}) part->result.first_lsn = shared.first_lsn + offset;
        if (shared.first_position != Position{}) part->result.first_position = shared.first_position + offset;
        offset += count;
    }
}

Slice Appender::make_close_frame() const {
    // The caller may still resolve an unknown batch.
    const bool has_settled_batches = window_.empty() && !producer_.has_reported_unknown();
    if (!producer_.is_open() || producer_.is_named() || !has_settled_batches) return {};
    return make_request_frame(0, close_producer_request(producer_.id(), producer_.epoch()));
}

/// Returns the batch that has `stream` in the current run, or nullptr if the stream belongs to an earlier attempt.
Appender::Pending* Appender::find_pending(uint32_t stream) {
    const uint32_t index = (stream - stream_of(first_ticket_)) & kAppendStreamMask;
    return index < window_.size() ? &window_[index] : nullptr;
}

/// Gives `pending` its final `outcome` and frees its frame. Unless the batch is committed, its error must already be
/// set.
void Appender::finish(Pending& pending, Outcome outcome, Instant now) {
    CHECK(pending.state != State::done);
    CHECK_IMPLIES(outcome != Outcome::refused, pending.was_sent);
    if (pending.state == State::sent) --run_.in_flight;

    pending.state = State::done;
    pending.result.outcome = outcome;
    pending.result.topic = pending.batch.topic_id;
    if (outcome != Outcome::committed) pending.result.first_position = {};
    pending.lookup.reset();
    if (pending.batch.is_atomic) {
        pending.atomic_lookups = {};
        report_atomic_topics(pending.batch, pending.result);
    } else if (outcome == Outcome::refused) {
        report_refused_topic(pending.batch, pending.result);
    }

    bytes_ -= pending.batch.frame.size();
    pending.batch.frame = {};

    // Outcomes are reported in order, so only that of the oldest unfinished batch restarts the timeout.
    for (; reportable_ < window_.size() && window_[reportable_].state == State::done; ++reportable_) {
        progress_at_ = now;
        slow_runs_ = 0;
    }

    if (outcome != Outcome::committed && pending.batch.series) pending.batch.series->has_failed = true;
    if (outcome == Outcome::unknown) producer_.mark_reported_unknown(pending.sequence());
    if (outcome != Outcome::committed && options_.stop_on_failure && !halt_error_) {
        halt_error_ = make_shared_error(pending.result.error->code,
                                        "the batch was not sent because an earlier append was not committed");
    }
}

void Appender::refuse(Pending& pending, std::shared_ptr<const Error> cause, Instant now) {
    if (cause == deferral_.error) pending.result.refusal = deferral_.refusal;
    if (cause == producer_.terminal_error()) {
        if (producer_.state() == Producer::State::fenced) pending.result.refusal = Refusal::fenced;
        if (producer_.state() == Producer::State::expired) pending.result.refusal = Refusal::expired;
    }
    pending.result.error = std::move(cause);
    finish(pending, Outcome::refused, now);
}

void Appender::skip_done() {
    while (next_unsent_ < window_.size() && window_[next_unsent_].state == State::done) ++next_unsent_;
}

/// Skips batches that may be in a log, because their outcome must still be determined.
void Appender::refuse_unsent(const std::shared_ptr<const Error>& cause, Instant now) {
    for (size_t i = next_unsent_; i < window_.size(); ++i)
        if (window_[i].state != State::done && !window_[i].is_in_doubt) refuse(window_[i], cause, now);
    skip_done();
}

/// Handles the in-flight batches of a lost connection. They may have reached the log, unless they were sent
/// after a rejection that ended the run.
void Appender::on_connection_lost(std::shared_ptr<const Error> cause, Instant now) {
    for (size_t i = 0; i < next_unsent_ && run_.in_flight > 0; ++i) {
        Pending& pending = window_[i];
        if (pending.state != State::sent) continue;

        // Without a sequence number, a batch that may be in the log cannot be resent, because it could be committed
        // twice.
        const bool run_ended = pending.result.ticket > run_.first_refused_ticket;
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
        --run_.in_flight;
    }

    CHECK_EQ(run_.in_flight, 0u);
    connection_.id = io::kNoConn;
}

void Appender::on_append_done(io::ConnId conn, ByteView payload, Instant now) {
    AppendResponseView response;
    if (!response.decode(payload)) {
        if (ConnectionPool::Link* link = pool_.find_ready(conn))
            pool_.fail(*link, now, Errc::failed, "sent a malformed response");
        return;
    }
    if (conn != connection_.id) return;  // the connection was already abandoned

    for (uint32_t i = 0; i < response.header.count; ++i) {
        const proto::AppendResponseItem item = response.item(i);
        Pending* pending = find_pending(item.stream);
        if (pending == nullptr || pending->state != State::sent) continue;
        if (i == 0)
            pending->result.leader_latency =
                Duration{static_cast<int64_t>(response.header.commit_latency_ns & INT64_MAX)};
        pending->result.first_position = response.position(i);
        on_result(*pending, item, NodeId{response.header.leader}, now);
    }
}

void Appender::on_result(Pending& pending, const proto::AppendResponseItem& item, NodeId leader, Instant now) {
    const AppendCodeInfo info = classify_append_code(item.code);
    const bool is_sequenced = pending.sequence() != 0;

    if (info.ends_run == EndsRun::always || (info.ends_run == EndsRun::if_sequenced && is_sequenced))
        run_.first_refused_ticket = std::min(run_.first_refused_ticket, pending.result.ticket);

    const bool is_known_id = item.code == AppendCode::repeated_id;
    const bool is_invalid = (info.is_sequenced_only && !is_sequenced) || (is_known_id && !pending.batch.has_id);
    switch (is_invalid ? AttemptOutcome::unknown : info.outcome) {
        case AttemptOutcome::committed:
            if (is_known_id) return finish_without_append(pending, item, now);
            if (item.code == AppendCode::committed || pending.is_in_doubt) return on_committed(pending, item, now);
            // No earlier attempt can be in a log, so the committed batch belongs to another sender.
            return finish_without_append(pending, {item.stream, AppendCode::sequence_reused, 0, 0, 0}, now);
        case AttemptOutcome::deferred:
            if (item.code == AppendCode::refused && !is_sequenced) return finish_without_append(pending, item, now);
            return defer(pending, item, leader, now);
        case AttemptOutcome::refused: return on_refusal(pending, item, now);
        case AttemptOutcome::unknown: break;
    }

    if (!is_sequenced) {
        pending.result.error =
            make_shared_error(Errc::unknown, "the leader stepped down before the append was committed");
        return finish(pending, Outcome::unknown, now);
    }

    // The batch may be in a log, but its sequence number makes it safe to send again.
    pending.is_in_doubt = true;
    producer_.mark_in_doubt(pending.sequence());
    defer(pending, {item.stream, AppendCode::unknown, 0, 0, 0}, leader, now);
}

void Appender::on_refusal(Pending& pending, const proto::AppendResponseItem& item, Instant now) {
    switch (item.code) {
        case AppendCode::expired: drain().has_producer_expired = true; return stall(pending);
        case AppendCode::fenced:  // Only the response to a reopening shows whether the session may continue.
        case AppendCode::out_of_order:
            producer_.require_reopen();
            stall(pending);
            return back_off(now, {});
        case AppendCode::no_topic:
        case AppendCode::condition_failed:
        case AppendCode::key_changed:
        case AppendCode::id_reused:
        case AppendCode::indexing:
        case AppendCode::topic_compacted:
            // The later batches of the run were rejected only because of this batch, so they need not wait.
            retry_ = {.redirects = retry_.redirects};
            return item.code == AppendCode::no_topic ? on_no_topic(pending, item, now)
                                                     : finish_without_append(pending, item, now);
        default: return finish_without_append(pending, item, now);
    }
}

/// Handles the deletion of the batch's topic. If the batch may create its topic, send() redirects it to the new topic
/// of that name. The batch keeps its sequence number: the deletion is committed and the leader has found no duplicate,
/// so no earlier attempt can be committed.
void Appender::on_no_topic(Pending& pending, const proto::AppendResponseItem& item, Instant now) {
    const EncodedBatch& batch = pending.batch;
    const std::optional<uint32_t> index = find_refused_topic(batch, item);
    const AtomicTopic* const part = index ? &batch.topics[*index] : nullptr;
    deleted_topic_ = part ? part->id : batch.topic_id;
    topics_.forget(part ? part->name : batch.topic, deleted_topic_);

    const bool may_create = part ? part->may_create() : batch.may_create_topic();
    if (!may_create) return finish_without_append(pending, item, now);
    pending.is_in_doubt = false;
    stall(pending);
}

void Appender::on_committed(Pending& pending, const proto::AppendResponseItem& item, Instant now) {
    const bool forgotten = item.code == AppendCode::repeated_forgotten;
    pending.result.first_lsn = Lsn{forgotten ? 0 : item.lsn_first};
    pending.result.term = Term{item.term};
    pending.result.timestamp_ms = item.timestamp_ms;
    pending.result.is_duplicate = item.code != AppendCode::committed;
    pending.result.is_repeated_id = item.code == AppendCode::repeated_id;
    pool_.record_commit(raw(pending.result.first_lsn));
    finish(pending, Outcome::committed, now);

    connection_.is_confirmed = true;
    retry_ = {.until = retry_.until};
}

/// Handles a rejection that retrying cannot fix, or a known ID. The next batch reuses the sequence number. If an
/// earlier attempt could still commit this batch under that number, the producer is reopened first. A batch with a
/// known ID is then sent again.
void Appender::finish_without_append(Pending& pending, const proto::AppendResponseItem& item, Instant now) {
    const bool is_known_id = item.code == AppendCode::repeated_id;
    auto cause = is_known_id ? nullptr : record_refusal(item, pending.batch, pending.result);
    const uint64_t sequence = pending.sequence();

    // The sequence number is free for the next batch only if no earlier attempt of this batch can be committed. That is
    // certain if other data has taken the number. Otherwise reopening the producer settles the doubt.
    bool is_reused = item.code == AppendCode::sequence_reused;
    const bool is_in_doubt = sequence != 0 && (pending.is_in_doubt || producer_.is_in_doubt(sequence));
    if (is_in_doubt && !is_reused) {
        pending.deferred_error = std::move(cause);
        producer_.require_reopen();
        return stall(pending);
    }

    if (is_known_id) {
        // The number will identify another batch.
        pending.result.sequence = 0;
        pending.result.producer = 0;
        on_committed(pending, item, now);
    } else {
        refuse(pending, std::move(cause), now);
    }

    if (sequence == 0) return;
    if (is_reused) producer_.require_reopen();
    uint64_t& renumber_from = drain().renumber_from;
    if (renumber_from == 0 || sequence < renumber_from) renumber_from = sequence;
}

/// Makes the run drain, if it does not already.
Appender::Drain& Appender::drain() {
    if (!run_.drain) run_.drain = Drain{};
    return *run_.drain;
}

/// Defers `pending` and makes the run drain.
void Appender::stall(Pending& pending) {
    CHECK(pending.state == State::sent);
    --run_.in_flight;
    pending.state = State::deferred;
    drain();
    connection_.is_confirmed = false;  // one batch at a time until one is committed
}

/// Handles a temporary rejection. The batch and its successors are resent once no batch is in flight.
void Appender::defer(Pending& pending, const proto::AppendResponseItem& item, NodeId leader, Instant now) {
    const AppendCode code = item.code;
    bool is_first = !run_.drain;  // the rest of the run is rejected only because of the first batch
    stall(pending);
    if (!is_first) return;

    ConnectionPool::Link* link = pool_.find_ready(connection_.id);
    deferral_ = {make_shared_error(Errc::unavailable, display_name(link) + " " + describe_deferral(item, leader)),
                 classify_append_code(code).refusal};

    // A member that still leads is tried again after a delay, which is longer if the cause is a disk.
    if (code != AppendCode::not_leader && code != AppendCode::unknown && code != AppendCode::refused)
        return back_off(
            now, code == AppendCode::disk_full || code == AppendCode::disk_failed ? milliseconds(100) : Duration{});

    drain().must_switch_connection = true;  // the member is not the leader, or has lost the leadership
    bool is_redirect = leader != NodeId{} && (link == nullptr || leader != link->id);
    pool_.suggest_leader(is_redirect ? leader : NodeId{});

    // Follow the first redirect immediately, but back off on later ones in case they form a loop.
    if (is_redirect) ++retry_.redirects;
    if (!is_redirect || retry_.redirects > 1) back_off(now, {});
}

void Appender::back_off(Instant now, Duration min_delay) {
    retry_.until = now + retry_.backoff.fail({std::max(min_delay, options_.backoff_min), options_.backoff_max});
}

/// Requeues the deferred batches and starts a new run. Finished batches keep their outcome.
void Appender::rewind(Instant now) {
    CHECK_EQ(run_.in_flight, 0u);

    // A batch without a sequence number must not be resent once a later one may be in the log, because the batches
    // would be committed out of order.
    size_t rewind_limit = 0;  // just past the last unsequenced batch that may be in the log
    for (size_t i = 0; i < next_unsent_; ++i) {
        const AppendReceipt& result = window_[i].result;
        const bool may_be_appended = result.outcome != Outcome::refused && !result.is_repeated_id;
        if (window_[i].state == State::done && result.sequence == 0 && may_be_appended) rewind_limit = i + 1;
    }

    for (size_t i = 0; i < next_unsent_; ++i) {
        if (window_[i].state != State::deferred) continue;
        if (i < rewind_limit && window_[i].sequence() == 0) {
            refuse(window_[i],
                   make_shared_error(Errc::unavailable,
                                     "the batch was rejected and cannot be resent because a later append was accepted"),
                   now);
        } else {
            window_[i].state = State::queued;
            ++resent_count_;
        }
    }
    next_unsent_ = rewind_limit;
    skip_done();

    // The new run gets other stream IDs, so that late responses to the old run match no batch (H10).
    const Drain ended = drain();
    run_ = {.stream_offset = run_.stream_offset + window_.size()};
    if (ended.must_switch_connection) connection_.id = io::kNoConn;
    if (ended.renumber_from != 0) renumber(ended.renumber_from);
    if (ended.has_producer_expired) on_producer_expired(now);
}

/// Reassigns the sequence numbers from that of a refused batch on. No log contains a later number, because
/// the leader accepts only consecutive numbers.
void Appender::renumber(uint64_t from) {
    if (producer_.is_in_doubt(from)) return producer_.require_reopen();  // a delayed frame may still arrive
    for (Pending& pending : window_)
        if (pending.state != State::done && pending.sequence() >= from) pending.result.sequence = 0;
    producer_.release_sequences(from);
}

// Producer state changes, timeouts and sending.

bool Appender::on_response(const io::Frame& frame, Instant now) {
    if (!producer_.on_frame(frame, now)) return false;
    const std::optional<LeaderResponse> response = producer_.take_response();
    if (!response) return true;

    if (producer_.is_open()) on_producer_opened(now);
    if (producer_.state() == Producer::State::fenced) on_producer_fenced(*response, now);
    if (producer_.state() == Producer::State::not_found) on_producer_expired(now);
    return true;
}

/// Settles the pending batches after the producer was opened. Attempts from earlier epochs can no longer be
/// committed, so batches above the last committed sequence number get new numbers. The others are resent to
/// obtain their results.
void Appender::on_producer_opened(Instant now) {
    for (Pending& pending : window_) {
        if (pending.state != State::queued || pending.sequence() == 0) continue;
        pending.is_in_doubt = pending.sequence() <= producer_.info().last_sequence;
        if (pending.is_in_doubt) continue;
        pending.result.sequence = 0;
        if (pending.deferred_error) refuse(pending, pending.deferred_error, now);
    }
    skip_done();
}

/// Reports the batches that may be in a log as unknown. The others can be sent under a new producer.
void Appender::on_producer_expired(Instant now) {
    auto cause = make_shared_error(
        Errc::unknown, "the producer has expired, so the cluster no longer knows the outcome of the append");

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

/// Ends all batches, because another session has opened the name. `response` states where this session's epoch has
/// ended, and has the results of the batches up to there.
void Appender::on_producer_fenced(const LeaderResponse& response, Instant now) {
    for (Pending& pending : window_) {
        if (pending.state != State::queued || !pending.is_in_doubt) continue;
        const ResolutionStatus status = resolve_sequence(response, pending.sequence(), pending.result.epoch).status;
        if (status == ResolutionStatus::committed) {
            const uint64_t back = response.epoch_end.value_or(0) - pending.sequence();
            const BatchInfo batch =
                back < response.earlier_batches.size() ? response.earlier_batches[back] : BatchInfo{};
            pending.result.first_position = batch.first_position;
            on_committed(pending, {0, AppendCode::repeated, raw(batch.first_lsn), raw(batch.term), batch.timestamp_ms},
                         now);
        } else if (status == ResolutionStatus::aborted) {
            pending.is_in_doubt = false;
        } else {
            pending.result.error =
                make_shared_error(Errc::unknown, "the cluster no longer knows the outcome of the append");
            finish(pending, Outcome::unknown, now);
        }
    }
    refuse_unsent(producer_.terminal_error(), now);
}

/// Returns true if batches can be sent, because the producer is open or none is needed. Otherwise starts
/// opening the producer if possible.
bool Appender::ensure_producer(Instant now) {
    if (!options_.exactly_once) return true;
    switch (producer_.state()) {
        case Producer::State::open: return true;
        case Producer::State::not_found:
        case Producer::State::unopened: producer_.request_open(); break;
        case Producer::State::opening: break;
        case Producer::State::fenced:
        case Producer::State::expired:
        case Producer::State::refused: refuse_unsent(producer_.terminal_error(), now); return false;
    }
    producer_.run(now);
    return false;
}

void Appender::record_slow_progress() {
    if (pool_.leader_progress_at() <= progress_at_) return;
    if (!run_.is_slow) ++slow_runs_;
    run_.is_slow = true;
    if (slow_runs_ <= kSlowAttemptsMax) progress_at_ = pool_.leader_progress_at();
}

void Appender::on_timeout(Instant now) {
    // Choose the most specific cause for the batches that cannot be in a log.
    std::shared_ptr<const Error> cause;
    if (!pool_.has_ready())
        cause = std::make_shared<const Error>(pool_.make_connect_error(Errc::unreachable));
    else if (producer_.state() == Producer::State::opening && producer_.last_error())
        cause = producer_.last_error();
    else if (topics_.last_error())
        cause = topics_.last_error();
    else if (deferral_.error)
        cause = deferral_.error;
    else
        cause = make_shared_error(Errc::unavailable, "no leader responded");

    if (ConnectionPool::Link* link = pool_.find_ready(connection_.id); link != nullptr && run_.in_flight > 0)
        pool_.fail(*link, now, Errc::unavailable, "did not respond to appends in time");
    abandon(cause, "timed out waiting for a response", now);
}

void Appender::abandon(const std::shared_ptr<const Error>& cause, const std::string& unknown_message, Instant now) {
    // Leaving the connection shows which batches are in doubt.
    auto unknown_error = make_shared_error(Errc::unknown, unknown_message);
    on_connection_lost(unknown_error, now);
    rewind(now);
    for (Pending& pending : window_) {
        if (pending.state == State::done || !pending.is_in_doubt) continue;
        pending.result.error = unknown_error;
        finish(pending, Outcome::unknown, now);
        producer_.require_reopen();  // to learn the next sequence number
    }
    refuse_unsent(cause, now);
}

/// Selects the connection to send on. Returns false if none is usable yet.
bool Appender::select_connection() {
    if (pool_.find_ready(connection_.id) != nullptr) return true;

    // Prefer the leader, and wait if it may still become ready. Otherwise any member can redirect to the leader.
    ConnectionPool::Link* link = pool_.ready_leader();
    connection_.is_confirmed = link != nullptr;
    if (link == nullptr) {
        if (pool_.is_leader_pending()) return false;
        link = pool_.next_ready();
    }
    if (link == nullptr) return false;

    CHECK_EQ(run_.in_flight, 0u);
    run_.has_begun = false;
    connection_.id = link->conn;
    connection_.term = pool_.leader_term();
    return true;
}

/// Returns true if the batch is within the cluster's size limits. Otherwise refuses the batch.
bool Appender::check_size_limits(Pending& pending, Instant now) {
    const Limits& limits = pool_.limits();
    const EncodedBatch& batch = pending.batch;
    if (pending.is_in_doubt) return true;  // checked before the first attempt

    std::string message;
    if (batch.is_atomic) {
        const Result<void> fits = check_atomic_size(batch, limits.record_bytes_max, limits.batch_bytes_max);
        if (fits) return true;
        message = fits.error().message;
    } else if (batch.record_bytes_max > limits.record_bytes_max) {
        message = "a record is too large: " + std::to_string(batch.record_bytes_max) + " bytes, but the limit is " +
                  std::to_string(limits.record_bytes_max);
    } else if (batch.body_bytes() > std::max(limits.batch_bytes_max, body_bytes_for(1, limits.record_bytes_max)) ||
               (batch.count > 1 && batch.body_bytes() > limits.batch_bytes_max)) {
        message = "the batch is too large: " + std::to_string(batch.body_bytes()) + " bytes, but the limit is " +
                  std::to_string(limits.batch_bytes_max);
    } else {
        return true;
    }

    pending.result.refusal = Refusal::too_large;
    refuse(pending, make_shared_error(Errc::bad_input, message), now);
    return false;
}

/// Returns true if the batch must be redirected, because its topic was deleted and the batch cannot be in a log.
bool Appender::has_deleted_topic(const Pending& pending) const {
    if (deleted_topic_ == kNoTopic || pending.state != State::queued || pending.is_in_doubt) return false;
    const EncodedBatch& batch = pending.batch;
    const auto is_replaced = [&](const AtomicTopic& topic) { return topic.id == deleted_topic_ && topic.may_create(); };
    return (batch.topic_id == deleted_topic_ && batch.may_create_topic()) ||
           std::ranges::any_of(batch.topics, is_replaced);
}

/// Takes the ID of the batch's topic from the cache, or starts a lookup.
void Appender::look_up_topic(Pending& pending, Instant now) {
    EncodedBatch& batch = pending.batch;
    if (batch.is_atomic) return pending.atomic_lookups.start(topics_, batch, deleted_topic_, now);

    const Scope scope = scope_of_append(batch.topic, batch.has_keys);
    const TopicId cached = topics_.find_cached(scope, now);
    batch.topic_id = batch.expected_topic_id == kNoTopic || batch.expected_topic_id == cached ? cached : kNoTopic;
    if (batch.topic_id == kNoTopic) pending.lookup = topics_.look_up({}, scope, batch.may_create_topic());
}

/// Returns true if the batch has the ID of its topic or needs none. Otherwise refuses the batch. Requires that the
/// batch's lookup, if any, is done.
bool Appender::check_topic(Pending& pending, Instant now) {
    std::shared_ptr<const Error> cause;
    if (pending.batch.is_atomic) {
        cause = pending.atomic_lookups.finish(pending.batch, pending.result);
    } else if (const std::shared_ptr<const TopicLookup> lookup = std::move(pending.lookup)) {
        pending.batch.topic_id = lookup->id;
        cause = find_lookup_error(*lookup, pending.batch.expected_topic_id);
    }

    if (!cause) return true;
    if (cause->reason == Reason::no_topic) pending.result.refusal = Refusal::no_topic;
    refuse(pending, std::move(cause), now);
    return false;
}

/// Returns true if the batch may share an entry with `first`, because it cannot fail for a reason of its own.
bool Appender::can_combine(const Pending& pending, const EncodedBatch& first) const {
    const EncodedBatch& batch = pending.batch;
    const TopicId topic = pending.lookup ? pending.lookup->id : batch.topic_id;
    if (topic != first.topic_id || batch.topic != first.topic || batch.is_checked()) return false;
    if (batch.is_atomic || batch.has_metadata != first.has_metadata || batch.has_producer_times) return false;
    return pending.state == State::queued && !pending.was_sent && !batch.is_conditional() && !batch.series &&
           batch.record_bytes_max <= pool_.lowest_limits().record_bytes_max;
}

/// Makes the next unsent batch absorb as many of the following batches as possible.
void Appender::combine_waiting() {
    const uint64_t bytes_max = std::min(kCombinedBytesMax, pool_.lowest_limits().batch_bytes_max);
    const auto first = window_.begin() + static_cast<ptrdiff_t>(next_unsent_);

    auto end = first;
    for (uint64_t bytes = 0; end != window_.end() && can_combine(*end, first->batch); ++end) {
        bytes += end->batch.body_bytes();
        if (bytes > bytes_max) break;
    }
    if (end - first < 2) return;

    for (auto part = first; part != end; ++part) {
        bytes_ -= part->batch.frame.size();
        parts_.push_back(std::move(part->batch));
        part->lookup.reset();
        if (part != first) part->state = State::done;  // take_result() reaches the slot only after `first`
    }

    first->batch = EncodedBatch::concatenate(parts_);
    first->absorbed = static_cast<uint32_t>(parts_.size() - 1);
    bytes_ += first->batch.frame.size();
    parts_.clear();
}

void Appender::add_frame(Pending& pending) {
    SendParams params{stream_of(pending.result.ticket), run_.has_begun ? 0 : proto::kAppendResume};
    run_.has_begun = true;
    if (pending.sequence() != 0) {
        params.producer = producer_.id();
        params.epoch = producer_.epoch();
        params.sequence = pending.sequence();
    }
    pending.batch.append_frame(send_buffers_, params);
}

/// Sends the unsent batches on `link` in order, as far as the connection's queue and the limit on batches in flight
/// allow.
void Appender::send(ConnectionPool::Link& link, Instant now) {
    CHECK(!run_.drain && link.conn == connection_.id);
    CHECK_IMPLIES(options_.exactly_once, producer_.is_open());

    uint64_t capacity = network_.queued_bytes(link.conn);
    capacity = capacity >= io::Network::kHighWaterBytes ? 0 : io::Network::kHighWaterBytes - capacity;
    const bool is_sequenced = options_.exactly_once;
    uint32_t in_flight_max = is_sequenced ? proto::kProducerInFlightMax : UINT32_MAX;
    while (has_unsent() && capacity > 0 && run_.in_flight < in_flight_max) {
        // A rejection would waste all batches after it, so they are pipelined only to a member that seems to accept.
        if (!connection_.is_confirmed && run_.in_flight > 0) break;
        Pending& pending = window_[next_unsent_];
        if (halt_error_ && !pending.is_in_doubt) break;

        // Skip the batches that are done or must be refused. A lookup holds up all later batches, to preserve the
        // order.
        const bool has_failed_series = pending.batch.series && pending.batch.series->has_failed;
        if (has_failed_series && pending.state != State::done && pending.sequence() == 0)
            refuse(pending,
                   make_shared_error(Errc::unavailable, "the batch was not sent because an earlier batch failed"), now);
        if (has_deleted_topic(pending)) look_up_topic(pending, now);
        if (pending.lookup && !pending.lookup->is_done()) break;
        if (pending.batch.is_atomic && pending.atomic_lookups.must_wait(pending.batch)) break;
        if (pending.state == State::done || !check_size_limits(pending, now) || !check_topic(pending, now)) {
            ++next_unsent_;
            continue;
        }

        // A batch is combined and numbered just before its first attempt, because its content must not change
        // afterwards.
        if (is_sequenced && pending.sequence() == 0) {
            // A number that was reported as unknown is not used again. Switch to a new producer once nothing is in
            // flight.
            if (producer_.would_reuse_sequence()) {
                if (run_.in_flight == 0) {
                    producer_.expire();
                    ensure_producer(now);
                }
                break;
            }

            if (options_.automatic_batching) combine_waiting();
            pending.result.sequence = producer_.assign_sequence();
            pending.result.producer = producer_.id();
            pending.result.epoch = producer_.is_named() ? producer_.epoch() : 0;
        }

        capacity -= std::min<uint64_t>(capacity, pending.batch.frame.size());
        add_frame(pending);
        pending.state = State::sent;
        pending.was_sent = true;
        ++run_.in_flight;
        next_unsent_ += 1 + pending.absorbed;
    }

    if (!send_buffers_.empty()) network_.send(link.conn, send_buffers_);
    send_buffers_.clear();
}

/// Reacts to the election of a new leader: resets the backoff and abandons the old leader if it is silent.
void Appender::follow_leader(Instant now) {
    if (pool_.leader_term() > seen_term_) {
        seen_term_ = pool_.leader_term();
        retry_ = {};
    }

    ConnectionPool::Link* link = pool_.find_ready(connection_.id);
    if (link == nullptr || pool_.leader_term() <= connection_.term) return;
    if (link->id == pool_.leader())
        connection_.term = pool_.leader_term();
    else if (is_leader_suspect(*link))
        pool_.fail(*link, now, Errc::unavailable, "stopped responding, and another leader was elected");
}

void Appender::run(Instant now, Duration pause) {
    progress_at_ = std::min(progress_at_ + pause, now);
    follow_leader(now);

    if (connection_.id != io::kNoConn && pool_.find_ready(connection_.id) == nullptr) {
        on_connection_lost(
            make_shared_error(Errc::unknown, "the connection closed or timed out before the response arrived"), now);
        connection_.is_confirmed = false;
        drain();
    }

    if (run_.drain && run_.in_flight == 0) rewind(now);
    producer_.run(now);

    bool registering = is_producer_required_ && (producer_.state() == Producer::State::unopened ||
                                                 producer_.state() == Producer::State::opening);
    if (!has_unsent() && run_.in_flight == 0 && !registering) {
        progress_at_ = now;
        return;
    }

    // Give up on the batches that cannot succeed. A slow transfer that makes progress postpones the timeout.
    if (auto cause = pool_.fatal_error(); cause && run_.in_flight == 0)
        refuse_unsent(std::make_shared<const Error>(*cause), now);
    record_slow_progress();
    if ((has_unsent() || run_.in_flight > 0) && now >= progress_at_ + options_.timeout) return on_timeout(now);
    if (halt_error_) refuse_unsent(halt_error_, now);

    if (now >= retry_.until) retry_.until = kDistantPast;
    bool has_work = has_unsent() || registering;
    const bool should_send = has_work && !run_.drain && retry_.until <= now;
    if (should_send && select_connection()) {
        if (ensure_producer(now) && has_unsent()) send(*pool_.find_ready(connection_.id), now);
    }

    // Idempotent batches are safe to resend, so a silent member can be abandoned before the full timeout.
    if (run_.in_flight > 0)
        pool_.watch(*pool_.find_ready(connection_.id),
                    options_.exactly_once ? pool_.silence_timeout() : ConnectionPool::kNoTimeout);
}

void Appender::add_demand(ConnectionDemand& demand) const {
    // A silent leader may have been replaced. Connect to another member to find out.
    if (const ConnectionPool::Link* link = pool_.find_ready(connection_.id);
        link != nullptr && is_leader_suspect(*link)) {
        demand.any = true;
        if (demand.exclude == io::kNoConn) demand.exclude = connection_.id;
    }

    demand.leader |= has_unsent() || run_.in_flight > 0 || (is_producer_required_ && !producer_.is_open());
    producer_.add_demand(demand);
}

Instant Appender::deadline() const {
    if (!has_unsent() && run_.in_flight == 0) return producer_.deadline();

    Instant earliest = std::min(progress_at_ + options_.timeout, producer_.deadline());
    bool is_backing_off = has_unsent() && !run_.drain && retry_.until != kDistantPast;
    return is_backing_off ? std::min(earliest, retry_.until) : earliest;
}

}  // namespace raftd::client
