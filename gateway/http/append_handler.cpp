// POST /v1/records. A body becomes one batch or a series of batches. A batch is sent before the body has
// ended only if the batch is full or the body has no declared length. The committed records are always a
// prefix of the body. Once any record may be committed, an error has a status that clients and proxies do not
// retry. The batches of one topic go to the same topic ID, which is looked up before they are queued. The batches of
// several topics are pipelined like those of one (upload_queue.h).
// With `atomic`, `sequence`, an ID or a key condition, the entire body is instead submitted like one batch
// (atomic_append.h).
#include <deque>

#include "base/check.h"
#include "base/format.h"
#include "client/client_impl.h"
#include "gateway/backend/append_queue.h"
#include "gateway/http/atomic_append.h"
#include "gateway/http/request_handler.h"
#include "gateway/http/upload_queue.h"
#include "view/errors.h"
#include "view/record_decoder.h"

namespace raftd::gateway {
namespace {

using client::AppendReceipt;
using client::Refusal;
using client::SequencedAppender;
using view::Framing;

/// A body up to this size is read even if its caller is backlogged.
constexpr uint64_t kSmallBodyBytes = 64u << 10;
/// A series that a busy cluster keeps refusing fails after this long without a commit.
constexpr Duration kBusyTimeout = seconds(300);

constexpr view::OptionNames kParameterNames{.format = "format=",
                                            .atomic = "`atomic` or `sequence`",
                                            .ignore_topics = "`ignore_topics`",
                                            .keep_as_data = "format=lines or format=length to store it as data"};

/// Returns what the parameters say about the body. The limits are still missing.
view::RecordDecoder::Options parse_decoder_options(const ParsedRequest& parsed, const io::HttpRequest& request) {
    const bool has_id = parsed.has("id") || !request.header("idempotency-key").empty();
    const bool is_one_append = parsed.has("producer") || has_id || parsed.has("expect_key_lsn");
    const bool is_json = parsed.text("format") == "jsonl";
    const Framing framing = is_json ? Framing::lines : view::find_framing(parsed.text("format")).value_or(Framing::raw);

    view::InputMetadata metadata{.headers = parsed.record_headers, .is_tombstone = parsed.flag("tombstone")};
    if (parsed.has("record_key")) metadata.key = parsed.text("record_key");
    return {.format = {framing, is_json},
            .refuses_json_records = parsed.flag("atomic") && !parsed.has("format"),
            .refuses_json_conditions = is_one_append && !parsed.has("format"),
            .is_atomic = parsed.flag("atomic") || is_one_append,
            .is_conditional = parsed.has("expect_lsn") || parsed.has("expect_position"),
            .topic = parsed.text("topic"),
            .ignores_topics = parsed.flag("ignore_topics"),
            .metadata = std::move(metadata),
            .names = kParameterNames};
}

/// Returns the response for a refused batch. `scope` is the scope of its condition.
HttpError to_append_error(const AppendReceipt& result, const Scope& scope) {
    HttpError http_error = to_http_error(*result.error);
    const auto add_observed = [&](Reason reason, const char* name) {
        http_error.error.reason = reason;
        http_error.number_fields.emplace_back(name, result.observed);
    };

    switch (result.refusal) {
        case Refusal::busy:
            http_error.status = 429;
            http_error.error.reason = Reason::busy;
            break;
        case Refusal::disk_full:
            http_error.status = 507;
            http_error.error.reason = Reason::disk_full;
            break;
        case Refusal::disk_failed: http_error.error.reason = Reason::disk_failed; break;
        case Refusal::too_large:
            http_error.status = 413;
            http_error.error.reason = Reason::too_large;
            break;
        case Refusal::condition:
            http_error.status = 412;
            http_error.error.reason = Reason::condition_failed;
            http_error.number_fields.emplace_back(std::string("next_") + scope.key(), raw(result.next_position));
            break;
        case Refusal::fenced: add_observed(Reason::fenced, "epoch"); break;
        case Refusal::out_of_order: add_observed(Reason::out_of_order, "last_sequence"); break;
        case Refusal::expired: http_error.error.reason = Reason::producer_expired; break;
        case Refusal::sequence_reused: http_error.error.reason = Reason::sequence_reused; break;
        case Refusal::needs_feature: http_error.status = 409; break;
        case Refusal::id_reused:
            http_error.status = 422;
            http_error.error.reason = Reason::id_reused;
            break;
        case Refusal::indexing: http_error.error.reason = Reason::indexing; break;
        case Refusal::topic_compacted: http_error.error.reason = Reason::topic_compacted; break;
        case Refusal::key_changed:  // see key_changed_error()
        case Refusal::no_topic:
        case Refusal::other: break;
    }
    return http_error;
}

/// Splits the body of one request into batches, submits them in order, and reports what was committed.
///
/// Invariants:
/// - No batch exists before the cluster's limits are known, and at most kRequestAppendsMax appends are in flight.
/// - A failure is pending only while batches are in flight.
/// - A batch with an unknown outcome is never submitted again, so it fails the request.
/// - Each committed batch adds at most one range of LSNs.
/// - Nothing is sealed while the parts of an atomic append are collected, and they become exactly one batch.
class AppendHandler final : public RequestHandler {
public:
    AppendHandler(Context& context, io::HttpId id, const ParsedRequest& parsed, const io::HttpRequest& request,
                  std::string caller)
        : RequestHandler(context, id),
          caller_(std::move(caller)),
          principal_(parsed.caller),
          input_(parse_decoder_options(parsed, request)),
          body_bytes_(request.body_bytes),
          topic_(context.session, parsed, caller_),
          expected_lsn_{parsed.number("expect_lsn")},
          expected_position_{parsed.number("expect_position")},
          key_(parsed.text("key")),
          start_deadline_(context.clock.now() + context.session.options().timeout),
          progress_at_(context.clock.now()) {
        const int producer_params =
            parsed.has("producer") + parsed.has("epoch") + parsed.has("sequence") + parsed.has("key");
        if (producer_params != 0 && producer_params != 4)
            error_ = bad_request("`producer`, `key`, `epoch` and `sequence` must be given together",
                                 producer_params == 1 && parsed.has("key")
                                     ? "use `record_key` for the key of the record"
                                     : "POST /v1/producers returns the producer ID, key and epoch");
        if (parsed.number("epoch") > UINT32_MAX)
            error_ = bad_request("invalid value for `epoch`: " + parsed.text("epoch"),
                                 "use the epoch that POST /v1/producers returned");

        if (producer_params != 0)
            batch_id_ = {parsed.number("producer"), static_cast<uint32_t>(parsed.number("epoch")),
                         parsed.number("sequence")};
        // A retry of a committed batch must succeed even if its topic has been deleted since.
        if (batch_id_) topic_.trust_required_id();
        if (!error_) error_ = add_checks(parsed, request);

        // A request without a body would append an empty record, which is rarely intended.
        if (body_bytes_ && request.header("content-length").empty())
            error_ = HttpError{411, error(Errc::bad_input, "the request has no body",
                                          "send Content-Length: 0 to append an empty record")};
    }
    ~AppendHandler() override {
        for (const Submitted& submitted : in_flight_) context_.append_queue.abandon(submitted.ticket);
    }

    void on_body(io::HttpBodyChunk& chunk) override {
        if (error_) return;
        if (chunk.parse_error != io::HttpParseError::none) return fail_body(chunk.parse_error);

        decoder_->feed(as_bytes(chunk.bytes));
        add_records();
        if (chunk.is_last && !error_) {
            decoder_->finish();
            add_records();
        }
        decoder_->shrink();

        is_body_complete_ = chunk.is_last;
        if (is_body_complete_) {
            if (!error_) error_ = check_empty_body();
            if (parts_ && !error_) join_parts();
            seal_batch();
            decoder_->start_input();  // frees the copy of the last record
            return;
        }

        // More data of a chunked body may not arrive for a long time, so its records are sent without waiting for a
        // full batch.
        if (!body_bytes_ && !is_atomic_) seal_batch();
        if (!error_) needs_read_ = true;
    }

    bool run(Instant now) override {
        if (!decoder_ && !error_ && !try_start(now)) return false;
        if (!is_body_complete_ && !error_ && now >= context_.append_queue.read_deadline())
            error_ = to_http_error(error(Errc::unavailable, "the gateway is shutting down"));

        collect_outcomes(now);
        if (failure_ && in_flight_.empty()) retry_or_fail(now);

        // The lookup waits for the first batch, so that an invalid or empty request creates no topic.
        if (!error_ && !unsubmitted_.empty()) resolve_topics(now);
        if (error_) unsubmitted_.clear();
        if (!error_ && !failure_) {
            if (!atomic_ || atomic_->is_resolved()) submit_batches();
            read_more();
        }

        // The response, even an error, waits for all batches in flight, because it has to state what was committed.
        if (!in_flight_.empty()) return false;
        if (error_) return finish_with_error();
        return is_body_complete_ && unsubmitted_.empty() && respond_json(result_json());
    }

    Instant deadline() const override {
        if (error_) return kNever;
        if (is_body_complete_) return atomic_ ? atomic_->deadline() : unsubmitted_.deadline();
        return decoder_ ? std::min(context_.append_queue.read_deadline(), unsubmitted_.deadline()) : start_deadline_;
    }
    uint64_t buffered_bytes() const override {
        uint64_t bytes = client::Internals::memory_bytes(builder_) + (parts_ ? parts_->buffered_bytes() : 0);
        if (atomic_) bytes += atomic_->buffered_bytes();
        for (const Submitted& submitted : in_flight_) bytes += submitted.bytes;
        return bytes + unsubmitted_.buffered_bytes() + (decoder_ ? decoder_->buffer_bytes() : 0);
    }

    bool check_invariants() const override {
        CHECK_IMPLIES(has_sealed_, decoder_.has_value());
        CHECK_IMPLIES(!has_sealed_, unsubmitted_.empty() && in_flight_.empty());
        CHECK_IMPLIES(parts_.has_value(), !has_sealed_ && is_atomic_);
        CHECK_LE(in_flight_.size(), kRequestAppendsMax);
        CHECK_IMPLIES(atomic_.has_value(), unsubmitted_.size() + in_flight_.size() <= 1);
        CHECK_IMPLIES(failure_.has_value(), !in_flight_.empty());
        CHECK_IMPLIES(!receipt_.unknown.empty(), failure_ || error_);
        CHECK_IMPLIES(has_several_topics_, record_count_ != 0);
        CHECK_LE(uint64_t{lsn_ranges_}, batch_count_);
        return true;
    }

private:
    using Parts = std::vector<UploadQueue::Part>;
    struct Submitted {
        uint64_t ticket;
        size_t bytes;
        Parts parts;  // may have to be submitted again
    };
    /// Collects the outcomes from the first append that was not committed up to the last one submitted.
    struct Failure {
        AppendReceipt first;
        size_t first_part_count;
        Parts parts = {};
        bool is_busy = false;
        bool is_temporary = true;
    };

    /// Adopts the ID and the key condition of the request's head. Only AtomicParts can add those to a batch.
    std::optional<HttpError> add_checks(const ParsedRequest& parsed, const io::HttpRequest& request) {
        Result<std::optional<std::string>> append_id = parse_append_id(request, parsed);
        if (!append_id) return HttpError{400, append_id.error()};
        append_id_ = std::move(*append_id);
        // A repeated ID succeeds without using its sequence number, so the caller could not tell the next number.
        if (append_id_ && batch_id_)
            return bad_request("cannot combine an ID with `producer`", "either of them makes retries safe");
        if (append_id_) parts_.emplace();

        if (!parsed.has("expect_key_lsn")) return std::nullopt;
        return add_condition({.data = {},
                              .topic = topic_.name(),
                              .expected_key_lsn = Lsn{parsed.number("expect_key_lsn")},
                              .key = *input_.metadata.key});
    }

    /// Returns an error if the complete body has no records although the request needs one.
    std::optional<HttpError> check_empty_body() const {
        if (builder_.size() != 0) return std::nullopt;
        if (batch_id_)
            return bad_request("an append with `sequence` needs at least one record",
                               "skip empty batches, and use the sequence number for the next batch");
        if (append_id_) return bad_request("an append with an ID needs at least one record");
        if (is_conditional_ && !has_sealed_)
            return bad_request("an append with `expect_lsn` or `expect_position` needs at least one record");
        return std::nullopt;
    }

    /// Takes the outcomes of the batches in flight, in order, up to the first batch that has none yet.
    void collect_outcomes(Instant now) {
        for (; !in_flight_.empty(); in_flight_.pop_front()) {
            const auto result = context_.append_queue.take_result(in_flight_.front().ticket);
            if (!result) return;
            Parts& parts = in_flight_.front().parts;

            // The caller may have repeated a batch that was committed to an earlier topic with the same name.
            if (result->outcome == Outcome::committed && batch_id_ && discard_stale_ids(*result)) {
                unsubmitted_.put_back(std::move(parts));
                continue;
            }

            if (result->outcome == Outcome::committed && !failure_) {
                record_commit(*result, parts);
                progress_at_ = now;
                continue;
            }

            // From the first batch that was not committed on, the outcomes are only collected. retry_or_fail() decides
            // once the last one has arrived.
            if (!failure_) failure_ = Failure{*result, parts.size()};
            std::ranges::move(parts, std::back_inserter(failure_->parts));
            failure_->is_busy |= result->refusal == Refusal::busy;
            failure_->is_temporary &= result->outcome == Outcome::refused && result->error->code == Errc::unavailable;
            if (result->outcome == Outcome::refused) continue;
            receipt_.producer = result->producer;
            receipt_.unknown.push_back({result->sequence, result->count, result->offset});
        }
    }

    /// Discards the cached IDs on which `result`, whose outcome must be known, may depend. Returns true if there were
    /// any.
    bool discard_stale_ids(const AppendReceipt& result) {
        if (atomic_) return atomic_->discard_stale_ids(result);
        return may_depend_on_topic_id(result) && unsubmitted_.discard_unconfirmed_ids();
    }

    /// Queues the batches again if an ID may be stale, if a series was refused only because of load, if the request may
    /// use a new topic in place of a deleted one, or if joined batches may succeed separately. Otherwise fails the
    /// request.
    void retry_or_fail(Instant now) {
        Failure failure = *std::exchange(failure_, std::nullopt);
        if (atomic_) return retry_or_fail_atomic(std::move(failure), now);

        const bool is_settled = receipt_.unknown.empty(), is_joined = failure.first_part_count > 1;
        if (is_settled && !error_ && discard_stale_ids(failure.first)) return retry(std::move(failure));
        if (is_settled && is_joined && failure.first.error->code != Errc::unavailable)
            return retry_separately(std::move(failure));

        // A faulty member must not cause a batch without a topic to be submitted again.
        UploadQueue::Topic& topic = *failure.parts.front().topic;
        const bool is_deleted = (failure.first.refusal == Refusal::no_topic && topic.selector.id() != kNoTopic) ||
                                (failure.first.refusal == Refusal::condition && topic.selector.is_unauthorized());
        bool can_retry = series_ && failure.is_busy && failure.is_temporary;
        if (is_deleted) {
            const bool has_no_effect = !topic.is_written && is_settled;
            can_retry = topic.selector.invalidate() && has_no_effect && may_create_;
        }
        if (can_retry && !error_ && now < progress_at_ + kBusyTimeout) return retry(std::move(failure));

        set_reported_topic(failure.parts.front().topic);
        const Scope scope = expected_position_ != Position{} ? topic.selector.scope() : Scope();
        error_ = is_deleted ? topic.selector.deleted_error() : to_append_error(failure.first, scope);
        if (failure.first.refusal == Refusal::key_changed) error_ = key_changed_error(failure.first, topic.selector);
    }

    void retry_or_fail_atomic(Failure failure, Instant now) {
        const bool may_be_stale = receipt_.unknown.empty() && discard_stale_ids(failure.first);
        if (may_be_stale && now < progress_at_ + kBusyTimeout)
            retry(std::move(failure));
        else
            error_ = atomic_->explain(failure.first).value_or(to_append_error(failure.first, Scope()));
    }

    /// Repeats the batches of a joined append one by one, so that only the batch that has caused the refusal ends the
    /// request, with its own error.
    void retry_separately(Failure failure) {
        if (failure.first.refusal == Refusal::needs_feature) unsubmitted_.stop_joining();
        for (size_t i = 0; i < failure.first_part_count; ++i) failure.parts[i].is_separate = true;
        retry(std::move(failure));
    }

    void retry(Failure failure) {
        unsubmitted_.put_back(std::move(failure.parts));
        // The old series has failed, and the queue refuses all further batches of such a series.
        if (series_) series_ = std::make_shared<client::BatchSeries>();
    }

    /// Looks up the topics of the next batches.
    void resolve_topics(Instant now) {
        if (atomic_) error_ = atomic_->resolve(now);

        std::optional<HttpError> failure = unsubmitted_.resolve(now, may_create_);
        // The batches in flight come first in the body, and may still have to be submitted again.
        if (!failure || !in_flight_.empty()) return;
        set_reported_topic(unsubmitted_.next_topic());
        error_ = std::move(failure);
    }

    /// Submits the batches whose topics are known, up to the limit on a request's appends in flight.
    void submit_batches() {
        if (!unsubmitted_.is_ready()) return;
        const bool may_have_several_batches = !is_body_complete_ || unsubmitted_.size() > 1;
        if (!series_ && may_have_several_batches) series_ = std::make_shared<client::BatchSeries>();

        while (unsubmitted_.is_ready() && in_flight_.size() < kRequestAppendsMax) {
            // The other batches wait for the condition, because they go through a different session.
            if (is_conditional_ && record_count_ == 0 && !in_flight_.empty()) return;

            auto [batch, parts] = unsubmitted_.pop(full_batch_bytes_);
            batch.series = series_;
            if (atomic_) atomic_->address(batch);

            // The ID does not belong to the topic that was authorized, so the batch gets a condition that always fails.
            // It can then succeed only as a retry, because the leader detects duplicates before it checks conditions.
            if (parts.front().topic->selector.is_unauthorized()) {
                batch.expected_lsn = {};
                batch.expected_position = Position{UINT64_MAX};
                batch.key_conditions.clear();
            }

            size_t bytes = parts.size() > 1 ? batch.frame.size() : 0;  // a single batch shares its frame
            for (const UploadQueue::Part& part : parts) bytes += UploadQueue::memory_bytes(part);
            const AppendQueue::Origin origin{caller_, batch_id_ ? batch_id_->producer : writer_,
                                             body_bytes_.value_or(0)};
            const uint64_t ticket = context_.append_queue.submit(std::move(batch), batch_id_, origin);
            in_flight_.push_back({ticket, bytes, std::move(parts)});
        }
    }

    /// Requests the next chunk of the body, unless backpressure applies.
    void read_more() {
        if (!needs_read_ || !unsubmitted_.empty() || in_flight_.size() >= kRequestAppendsMax) return;
        if (body_bytes_.value_or(UINT64_MAX) > kSmallBodyBytes && context_.append_queue.is_backlogged(caller_)) return;

        needs_read_ = false;
        context_.http.read_body(id_);
    }

    /// Starts processing the body once the cluster's size limits are known. They come from the session for queries,
    /// because that one stays connected to the leader. Returns false if the request has to keep waiting.
    bool try_start(Instant now) {
        if (context_.append_queue.signer() == nullptr || !context_.session.pool().has_connected()) {
            if (now >= start_deadline_)
                error_ = to_http_error(error(Errc::unreachable, context_.append_queue.connection_summary()));
            return now >= start_deadline_;
        }

        const client::Limits& limits = context_.session.pool().limits();
        input_.record_bytes_max = limits.record_bytes_max;
        input_.batch_bytes_max = limits.batch_bytes_max;
        full_batch_bytes_ = is_atomic_ ? limits.batch_bytes_max : limits.combined_bytes_max();
        decoder_.emplace(input_);

        if (batch_id_) error_ = context_.append_queue.signer()->check_key(batch_id_->producer, key_);
        if (is_single_record() && body_bytes_.value_or(0) > input_.record_bytes_max)
            error_ = HttpError{413, view::record_too_large_error(*body_bytes_, input_.record_bytes_max)};
        needs_read_ = true;
        return true;
    }

    bool is_single_record() const { return input_.format.framing == Framing::raw; }

    /// Returns the response for an error of the decoder, with the number of the record in the body.
    HttpError input_error(const Error& cause) const {
        const bool too_long = cause.reason == Reason::too_large;
        HttpError http_error{too_long ? 413 : 400, cause};
        if (input_.format.framing == Framing::length && !too_long)
            http_error.error.hint = "format=length expects a big-endian u32 length before each record";
        if (!is_single_record()) http_error.number_fields.emplace_back("record", decoder_->number());
        return http_error;
    }

    void fail_body(io::HttpParseError fault) { error_ = body_error(fault); }

    /// Adds the records and conditions that the decoder has, or sets `error_`.
    void add_records() {
        while (!error_) {
            const Result<const view::DecodedRecord*> record = decoder_->next();
            if (!record) error_ = input_error(record.error());
            if (!record || *record == nullptr) return;

            if (input_.format.is_json)
                add_line(**record);
            else
                add_record(**record);
        }
    }

    /// Adds a JSON line, which may name its own topic.
    void add_line(const view::DecodedRecord& line) {
        if (line.is_condition()) {
            error_ = add_condition(line);
        } else {
            switch_topic(line.topic);
            if (!error_) add_record(line);
        }

        if (!error_) return;
        error_->error = decoder_->locate(std::move(error_->error));
        error_->number_fields.emplace_back("record", decoder_->number());
    }

    std::optional<HttpError> add_condition(const view::DecodedRecord& line) {
        // The members authorize only the gateway. A condition reveals the next position, which both permissions do too.
        // A key condition reveals whether the key exists, which only `read` does.
        const Permissions& granted = principal_->permissions;
        if (line.expected_key_lsn && !has_permission(granted, Permission::read, line.topic))
            return to_http_error(permission_error(*principal_, Permission::read,
                                                  "a key condition needs the permission read", line.topic));
        if (!has_permission(granted, Permission::append, line.topic) &&
            !has_permission(granted, Permission::read, line.topic))
            return to_http_error(permission_error(*principal_, Permission::read,
                                                  "a condition needs the permission read or append", line.topic));

        if (!parts_) parts_.emplace();
        return parts_->add_condition(line);
    }

    /// Makes the current batch one for `topic`, or sets `error_`.
    void switch_topic(std::string_view topic) {
        if (!has_permission(principal_->permissions, Permission::append, topic)) {
            error_ = to_http_error(
                permission_error(*principal_, Permission::append, "use a credential with this permission", topic));
        } else if (topic != builder_topic_) {
            if (is_atomic_)
                add_part();
            else
                seal_batch();
            builder_topic_ = topic;
        }
    }

    /// Moves the current batch to the parts of an atomic append, because a record of another topic follows.
    void add_part() {
        if (builder_.size() == 0) return;
        if (!parts_) parts_.emplace();
        error_ = parts_->add_batch(builder_topic_, client::Internals::encode(builder_));
        builder_.clear();
    }

    /// Seals the parts of a complete body and the current batch as one batch, or sets `error_`.
    void join_parts() {
        // If the query has a topic, all records belong to it, so its conditions can go with the last batch.
        client::EncodedBatch last = client::Internals::encode(std::exchange(builder_, Batch()));
        last.topic = builder_topic_;
        last.expected_topic_id = topic_.required_id();
        last.expected_position = expected_position_;

        const bool has_single_batch = parts_->has_single_batch();
        Result<client::EncodedBatch> batch =
            std::move(*parts_).finish(std::move(last), expected_lsn_, append_id_, context_.session.pool().limits());
        parts_.reset();
        if (!batch) {
            error_ = HttpError{batch.error().reason == Reason::too_large ? 413 : 400, batch.error()};
            return;
        }

        // A batch that has only conditions on its own topic continues as if the query had given them.
        if (batch->is_atomic) {
            atomic_.emplace(topic_, *batch, batch_id_ || append_id_, has_single_batch);
        } else {
            topic_.select(std::exchange(batch->topic, {}), std::exchange(batch->expected_topic_id, kNoTopic));
            expected_position_ = batch->expected_position;
            may_create_ = client::fits_new_topic(expected_position_, batch->key_conditions);
        }

        has_sealed_ = true;
        unsubmitted_.push(atomic_ ? "" : topic_.name(), std::move(*batch));
    }

    /// Adds a record to the current batch, or to a new one if that is full.
    void add_record(const view::DecodedRecord& record) {
        const std::string_view item = as_text(record.metadata);
        if (builder_.size() != 0 &&
            client::Internals::body_bytes_with(builder_, record.data, item) > full_batch_bytes_) {
            if (is_atomic_) {
                const std::string message = fmt::format(
                    "the records do not fit in one batch of {} bytes, including 4 bytes of overhead per record",
                    full_batch_bytes_);
                error_ = HttpError{
                    413, error(Errc::bad_input, Reason::too_large, message, "send fewer records per request")};
                return;
            }
            seal_batch();
        }

        client::Internals::add_record(builder_, as_text(record.data), item);
    }

    void seal_batch() {
        if (builder_.size() == 0 || error_) return;

        client::EncodedBatch batch = client::Internals::encode(builder_);
        // The condition refers to the first record of the body, so only the first batch has it.
        if (!has_sealed_) {
            has_sealed_ = true;
            batch.expected_lsn = expected_lsn_;
            batch.expected_position = expected_position_;
        }
        unsubmitted_.push(builder_topic_, std::move(batch));

        builder_.clear();
        // Free the buffers if no more data may arrive for long. An assignment would keep those of the strings.
        if (!body_bytes_ || is_body_complete_) std::exchange(builder_, Batch());
    }

    /// Makes `topic` the one that the response names.
    void set_reported_topic(const std::shared_ptr<UploadQueue::Topic>& topic) {
        has_several_topics_ |= record_count_ != 0 && topic != reported_topic_;
        reported_topic_ = topic;
    }
    const TopicSelector& reported_topic() const { return reported_topic_ ? reported_topic_->selector : topic_; }

    void record_commit(const AppendReceipt& result, const Parts& parts) {
        for (const UploadQueue::Part& part : parts) part.topic->is_written = true;
        set_reported_topic(parts.back().topic);
        has_several_topics_ |= parts.size() > 1;

        if (record_count_ == 0) first_lsn_ = result.first_lsn;
        if (record_count_ == 0) first_position_ = result.first_position;
        last_position_ = result.first_position == Position{} ? Position{} : result.first_position + result.count - 1;
        lsn_ranges_ += record_count_ == 0 || result.first_lsn != last_lsn_ + 1;
        last_lsn_ = result.first_lsn == Lsn{} ? Lsn{} : result.last_lsn();

        record_count_ += result.count;
        batch_count_ += parts.size();
        term_ = result.term;
        timestamp_ms_ = result.timestamp_ms;
        is_duplicate_ = (result.is_duplicate && batch_id_) || result.is_repeated_id;
    }

    view::Json result_json() const {
        const bool has_lsn = first_lsn_ != Lsn{};  // the cluster may have forgotten a duplicate's LSN
        view::Json json = view::Json::object();
        json.add("first_lsn", has_lsn ? std::optional(raw(first_lsn_)) : std::nullopt)
            .add("last_lsn", has_lsn ? std::optional(raw(last_lsn_)) : std::nullopt)
            .add("count", record_count_)
            .add("term", view::null_if_empty(raw(term_)))
            .add("timestamp_ms", view::null_if_empty(timestamp_ms_));

        const TopicSelector* const topic = atomic_ ? atomic_->find_only_written() : &reported_topic();
        if (topic != nullptr && !topic->name().empty() && !has_several_topics_)
            json.add("topic", topic->scope().name())
                .add("topic_id", view::null_if_empty(topic->id()))
                .add("first_position", view::null_if_empty(first_position_))
                .add("last_position", view::null_if_empty(last_position_));

        if (atomic_) json.add("topics", atomic_->confirmed_json(is_duplicate_));
        if (is_duplicate_) json.add("repeated", true);
        if (batch_count_ > 1) json.add("batches", batch_count_);
        if (lsn_ranges_ > 1) json.add("interleaved", true);
        return json;
    }

    /// Returns the response for a request whose batches in `receipt_` may or may not be committed.
    HttpError unknown_outcome_error(const Error& cause) {
        HttpError http_error{424, error(Errc::unknown, "the outcome of the append is unknown: " + cause.message)};
        const uint64_t producer = receipt_.producer;

        if (batch_id_) {
            http_error.status = 504;  // The sequence number makes a retry safe.
            http_error.number_fields = {{"producer", batch_id_->producer}, {"sequence", batch_id_->sequence}};
            http_error.resolve_request =
                fmt::format("POST /v1/producers?id={}&epoch={}&key={}", producer, batch_id_->epoch, key_);
            http_error.error.hint =
                "repeat the request; or send the request in `resolve`, compare `last_sequence`, and continue "
                "with the new `epoch`";
            return http_error;
        }

        if (append_id_) {
            http_error.status = 504;  // The ID makes a retry safe.
            http_error.error.hint = "repeat the request with the same ID";
            return http_error;
        }

        receipt_.committed = record_count_;
        uint64_t records = 0;
        for (const auto& batch : receipt_.unknown) records += batch.count;
        http_error.number_fields = {{"unknown", records}};
        http_error.resolve_request =
            fmt::format("GET /v1/producers/{}?receipt={}", producer, context_.append_queue.signer()->encode(receipt_));
        http_error.error.hint = "send the request in `resolve` to find out how many records were committed";
        return http_error;
    }

    bool finish_with_error() {
        HttpError http_error = receipt_.unknown.empty() ? *error_ : unknown_outcome_error(error_->error);

        // A client that chooses its topics in the body need not know whether they have made the append an ordinary one.
        const Reason reason = http_error.error.reason;
        const bool has_wrong_position = reason == Reason::condition_failed && expected_position_ != Position{};
        if (!atomic_ && (reason == Reason::no_topic || has_wrong_position))
            http_error.string_fields.emplace_back("topic", reported_topic().name());

        if (record_count_ > 0) {
            http_error.error.message += fmt::format("; the first {} records were committed", record_count_);
            if (last_lsn_ != Lsn{}) http_error.number_fields.emplace_back("last_lsn", raw(last_lsn_));
            if (last_position_ != Position{} && !has_several_topics_)
                http_error.number_fields.emplace_back("last_position", raw(last_position_));
        }

        // Clients and proxies repeat a request after some errors, which would duplicate the committed records. They do
        // not repeat it after status 422.
        if (record_count_ > 0 && receipt_.unknown.empty()) {
            http_error.string_fields.emplace_back("cause", view::http_error_code(http_error.error));
            http_error.status = 422;
            http_error.error.reason = Reason::partially_committed;
            http_error.error.code = Errc::failed;
            http_error.retry_after_s = 0;
        }

        if (!batch_id_ && !append_id_) http_error.number_fields.emplace_back("committed", record_count_);
        return respond_error(http_error);
    }

    const std::string caller_;
    const std::shared_ptr<const Principal> principal_;
    view::RecordDecoder::Options input_;
    const std::optional<uint64_t> body_bytes_;             // std::nullopt for a chunked body
    TopicSelector topic_;                                  // of the query; only its copies look up IDs
    const Lsn expected_lsn_;                               // of the first record; 0 for any
    Position expected_position_;                           // of the first record in its topic; 0 for any
    bool may_create_ = expected_position_ <= Position{1};  // the conditions can hold in a new topic
    std::optional<std::string> append_id_;
    const bool is_conditional_ = input_.is_conditional;
    const std::string key_;
    const bool is_atomic_ = input_.is_atomic;  // the body must be committed entirely or not at all
    const Instant start_deadline_;             // for learning the cluster's limits
    Instant progress_at_;                      // the start of the request or its latest commit
    std::optional<view::RecordDecoder> decoder_;
    uint64_t full_batch_bytes_ = 0;  // only a single record makes a larger batch
    std::optional<SequencedAppender::BatchId> batch_id_;
    const uint64_t writer_ = context_.append_queue.create_writer();
    Batch builder_;  // copies of the records, because the decoder reuses its buffer
    std::string builder_topic_ = topic_.name();
    std::optional<AtomicParts> parts_;    // set from the first ID, condition or change of topic to the end of the body
    std::optional<AtomicTopics> atomic_;  // replaces `topic_` if that body involves several topics
    UploadQueue unsubmitted_{topic_};
    std::deque<Submitted> in_flight_;
    std::shared_ptr<client::BatchSeries> series_;  // null if the request is a single batch
    std::optional<Failure> failure_;
    Signer::Receipt receipt_;
    std::optional<HttpError> error_;
    bool is_body_complete_ = false, needs_read_ = false;
    bool has_sealed_ = false;  // the first batch has been built
    // Committed so far:
    Lsn first_lsn_{}, last_lsn_{};
    Position first_position_{}, last_position_{};
    uint64_t record_count_ = 0, batch_count_ = 0, timestamp_ms_ = 0;
    std::shared_ptr<UploadQueue::Topic> reported_topic_;  // of the latest commit, or of the failure
    bool has_several_topics_ = false;                     // some of the records belong to another topic than that one
    uint32_t lsn_ranges_ = 0;                             // the number of contiguous LSN ranges
    Term term_{};
    bool is_duplicate_ = false;
};

}  // namespace

HandlerPtr make_append_handler(Context& context, io::HttpId id, const ParsedRequest& parsed,
                               const io::HttpRequest& request, const std::string& caller) {
    return std::make_unique<AppendHandler>(context, id, parsed, request, caller);
}

}  // namespace raftd::gateway
