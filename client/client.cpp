// Client: its event loop, appends, and the resolution of unknown outcomes.
#include <algorithm>
#include <charconv>
#include <utility>

#include "base/record_metadata.h"
#include "client/client_impl.h"
#include "client/operations.h"
#include "client/part_encoder.h"

namespace raftd {
namespace {

using client::AppendReceipt;
using client::SequenceStatus;
using client::unless_zero;

/// A timeout takes at least this many long pauses, which exceeds the round trips of a client's first append.
constexpr int64_t kPausesPerTimeoutMin = 10;
constexpr Duration kShortPauseMax = milliseconds(100);  // as Client::wait_fd() asks for

Reason reason_of_refusal(client::Refusal refusal) {
    switch (refusal) {
        case client::Refusal::busy: return Reason::busy;
        case client::Refusal::disk_full: return Reason::disk_full;
        case client::Refusal::disk_failed: return Reason::disk_failed;
        case client::Refusal::too_large: return Reason::too_large;
        case client::Refusal::condition: return Reason::condition_failed;
        case client::Refusal::key_changed: return Reason::key_changed;
        case client::Refusal::id_reused: return Reason::id_reused;
        case client::Refusal::indexing: return Reason::indexing;
        case client::Refusal::topic_compacted: return Reason::topic_compacted;
        case client::Refusal::fenced: return Reason::fenced;
        case client::Refusal::expired: return Reason::producer_expired;
        case client::Refusal::out_of_order: return Reason::out_of_order;
        case client::Refusal::sequence_reused: return Reason::sequence_reused;
        case client::Refusal::no_topic: return Reason::no_topic;
        case client::Refusal::needs_feature:
        case client::Refusal::other: break;
    }
    return Reason::none;
}

AppendResult make_append_result(const AppendReceipt& source) {
    AppendResult result{Ticket{source.ticket}, source.outcome, source.count};
    if (source.sequence != 0) result.id = BatchId{source.producer, source.sequence, source.offset, source.epoch};
    if (source.outcome == Outcome::committed) {
        result.first_lsn = unless_zero(source.first_lsn);
        result.first_position = unless_zero(source.first_position);
        result.is_repeated = source.is_repeated_id;
        return result;
    }

    result.error = *source.error;
    if (source.outcome == Outcome::refused && source.refused_topic)
        result.refused_topic = source.topics[*source.refused_topic].name();
    if (source.outcome != Outcome::refused || source.refusal == client::Refusal::other) return result;
    result.error->reason = reason_of_refusal(source.refusal);

    if (source.refusal == client::Refusal::key_changed) {
        result.refused_key = source.refused_key;
        result.key_lsn = source.key_lsn;
    }
    if (source.refusal != client::Refusal::condition) return result;
    if (source.has_topic_condition)
        result.next_position = source.next_position;
    else
        result.next_lsn = as_lsn(source.next_position);
    return result;
}

void apply_topic(const Scope& topic, client::EncodedBatch& batch) {
    batch.topic = topic.text();
    batch.expected_topic_id = topic.id();
    if (topic.is_topic() && batch.topic.empty())
        batch.problem = client::make_shared_error(Errc::bad_input, "invalid topic name: the name is empty");
}

/// In a batch, 0 means that there is no condition, so an expected value of 0 becomes another number that never matches.
Position as_condition(Position expected) { return expected == Position{} ? Position{UINT64_MAX} : expected; }

/// Adds the topic and the condition `expected` of `options` to `batch`.
void apply_options(const AppendOptions& options, client::EncodedBatch& batch) {
    apply_topic(options.topic, batch);

    if (!options.expected) return;
    const std::optional<Position> number = options.expected->number();
    if (!number) {
        batch.problem = client::make_shared_error(Errc::bad_input, "the condition of an append must be a number");
        return;
    }

    const Position expected = as_condition(*number);
    if (options.expected->kind() == Location::Kind::position)
        batch.expected_position = expected;
    else
        batch.expected_lsn = as_lsn(expected);
}

/// Encodes an append that may involve several topics, key conditions or an ID.
client::EncodedBatch encode_atomic(const Batch& records, const AppendOptions& options) {
    std::vector<client::EncodedBatch> parts = client::Internals::encode_parts(records, options.topic);
    for (const ExpectedPosition& condition : options.expected_positions) {
        apply_topic(condition.topic, parts.emplace_back());
        parts.back().expected_position = as_condition(condition.position);
    }
    for (const ExpectedKey& condition : options.expected_keys) {
        apply_topic(condition.topic, parts.emplace_back());
        parts.back().key_conditions = {{condition.key, condition.lsn}};
    }

    // The topic of the options is only a default, which no record needs to use, unless it comes with a condition.
    client::EncodedBatch common;
    apply_options(options, common);
    const Lsn expected_lsn = std::exchange(common.expected_lsn, {});
    if (common.is_conditional() || common.problem) parts.push_back(std::move(common));

    Result<client::EncodedBatch> joined = client::EncodedBatch::join(std::move(parts), expected_lsn, options.id);
    if (joined) return std::move(*joined);

    // The refusal still needs a ticket, so that the outcomes stay in the order of submission.
    client::EncodedBatch invalid;
    invalid.count = static_cast<uint32_t>(records.size());
    invalid.problem = std::make_shared<const Error>(joined.error());
    return invalid;
}

client::EncodedBatch encode_append(const Batch& records, const AppendOptions& options) {
    const bool is_checked = options.id || !options.expected_keys.empty();
    const bool is_plain =
        !is_checked && options.expected_positions.empty() && !client::Internals::has_own_topics(records);
    client::EncodedBatch batch = is_plain ? client::Internals::encode(records) : encode_atomic(records, options);
    if (is_plain) apply_options(options, batch);

    if (options.topic.is_log() && client::Internals::has_topic_record(records))
        batch.problem = client::make_shared_error(
            Errc::bad_input,
            "a record belongs to a topic, but the append has none; set AppendOptions::topic, use "
            "Batch::add_to(), or clear Record::topic");
    return batch;
}

/// Returns the decimal number in `text`, or 0 if `text` is not a number.
uint64_t parse_producer_id(std::string_view text) {
    uint64_t id = 0;
    auto [end, parse_error] = std::from_chars(text.data(), text.data() + text.size(), id);
    return parse_error == std::errc() && end == text.data() + text.size() ? id : 0;
}

/// Returns the state of the client's producer as of its opening, or std::nullopt unless it is named and open.
std::optional<ProducerInfo> find_open_producer(Client::Impl& impl) {
    const auto scope = impl.use_check.enter();
    const client::Producer& producer = impl.session.appender().producer();
    return producer.is_named() && producer.is_open() ? std::optional(producer.info()) : std::nullopt;
}

/// Adds the batches that were committed since the opening to `info`. A caller that resumed its input at the earlier
/// count would append them again.
Result<ProducerInfo> update_counts(Client::Impl& impl, ProducerInfo info) {
    TRY(response, impl.call_leader(client::query_producer_request({}, info.id, 0)));
    if (response.producer.id == 0)
        return error(Errc::conflict, "the producer has expired: it was closed, or was evicted while idle");

    info.last_sequence = response.producer.last_sequence;
    info.records = response.producer.records;
    return info;
}

/// Returns what the cluster states about the producer of `batches`, and about their epoch.
Result<client::LeaderResponse> query_sender(Client::Impl& impl, const client::BatchRange& batches) {
    const std::string& name = batches.producer;
    const uint64_t id = parse_producer_id(name);
    // The epochs of a name start at 1 again after an eviction.
    if (id == 0 && batches.epoch != 0)
        return error(Errc::bad_input, "an epoch requires the producer's ID, not its name");

    TRY(response, impl.call_leader(client::query_producer_request(id == 0 ? name : "", id, 0, 0, batches.epoch)));
    if (response.producer.id != 0 || batches.epoch != 0) return response;

    // A number is taken as an ID, but it may have been meant as a name. In that case, tell the user the ID.
    if (id != 0) {
        TRY(named, impl.call_leader(client::query_producer_request(name, 0, 0)));
        if (named.producer.id != 0)
            return error(
                Errc::bad_input,
                "no producer has ID " + name + "; the producer with that name has ID " +
                    std::to_string(named.producer.id),
                "raftctl append --resolve " + std::to_string(named.producer.id) + ":" + std::to_string(batches.first));
    } else if (response.producer.records == 0 && !response.producer.is_uncertain) {
        return error(Errc::not_found, "no producer named " + name + " has ever appended a record");
    }
    return response;
}

/// Ends the epoch in which `sender` can still commit `batches`, and sets their epoch. Returns a newer query_sender().
Result<client::LeaderResponse> fence_sender(Client::Impl& impl, client::BatchRange& batches, uint64_t sender) {
    Result<client::LeaderResponse> opened = impl.call_leader(client::open_producer_request({}, sender, batches.epoch));
    if (!opened && (opened.error().code == Errc::not_found || opened.error().code == Errc::unknown))
        return query_sender(impl, batches);
    if (!opened || opened->fenced) return opened;

    // A successful reopening states the end of the previous epoch at every feature level.
    batches.epoch = opened->producer.epoch - 1;
    opened->epoch_end = opened->producer.last_sequence;
    return opened;
}

}  // namespace

Result<client::SessionOptions> client::make_session_options(const ClientOptions& options) {
    if (options.timeout.count() <= 0) return error(Errc::bad_input, "timeout must be positive");
    // An empty string usually comes from a missing setting. It must not silently disable TLS or fencing.
    if (options.tls_dir == "") return error(Errc::bad_input, "tls_dir must not be an empty string");
    if (options.producer == "") return error(Errc::bad_input, "producer must not be an empty string");

    SessionOptions session;
    session.endpoints = options.endpoints;
    session.starts_at_random_endpoint = true;
    session.tls_dir = options.tls_dir.value_or("");
    session.cluster = options.cluster;
    session.timeout = to_bounded_duration(options.timeout);
    session.producer = options.producer.value_or("");
    session.stop_on_failure = options.stop_on_failure;
    session.automatic_batching = options.automatic_batching;
    session.window_bytes = options.window_bytes;
    session.window_batches = options.window_batches;
    return session;
}

Client client::make_client(std::unique_ptr<Runner> runner, SessionOptions options) {
    // A forked child shares the sockets and the epoll instances with its parent, so it must not touch them.
    const auto destroy = [](Client::Impl* impl) {
        if (!impl->use_check.is_inherited()) delete impl;
    };
    return Client(std::shared_ptr<Client::Impl>(new Client::Impl(std::move(runner), std::move(options)), destroy));
}

Client::Impl::~Impl() {
    const auto scope = use_check.enter();

    // submit() only queues a batch, so closing at once would drop it. Nobody is left to receive the outcomes.
    const auto is_flushed = [this] {
        for (AppendReceipt finished; session.take_result(finished);) {
        }
        return session.appender().empty();
    };
    // The appender ends all batches once it has made no progress for the timeout.
    while (!is_flushed() && !is_canceled()) pump_until(client::kCancelPollInterval, is_flushed);

    session.close_producer();
    runner->turn(session, Instant{});
}

void Client::Impl::pump() {
    // Nothing is sent between calls, so a long pause says nothing about the cluster. A part of each pause counts,
    // because a caller that never blocks must also see an outage time out.
    const Duration pause = now() - pumped_at;
    const Duration counted_max = std::max(timeout() / kPausesPerTimeoutMin, kShortPauseMax);
    if (pause > counted_max) session.discount_pause(pause - counted_max);

    // After a pause, responses may be waiting in the sockets. They must be read before end_turn() checks the timeouts.
    if (pause > seconds(1)) runner->turn(session, Instant{});

    pumped_at = now();
    session.end_turn(pumped_at);
    while (runner->turn(session, Instant{})) {
    }
}

Result<void> Client::Impl::connect(Duration wait) {
    const auto scope = use_check.enter();
    session.require_connection(true);
    const client::ConnectionPool& pool = session.pool();
    pump_until(wait, [&] { return pool.has_ready() || pool.fatal_error(); });
    session.require_connection(false);

    if (pool.has_ready()) return {};
    if (auto cause = pool.fatal_error()) return *cause;
    return pool.make_connect_error(Errc::unreachable);
}

int Client::wait_fd() {
    const auto scope = impl_->use_check.enter();
    return impl_->runner->wait_fd();
}

void Batch::add_record(const Record& record) {
    std::string headers;
    for (const RecordHeader& header : record.headers) put_header(headers, header);
    const RecordMetadata metadata{.is_null = record.is_tombstone, .key = record.key, .headers = headers};
    client::Internals::add_record(*this, record.data, metadata.encode_if_needed());
    has_topic_record_ |= !record.topic.empty();
    has_invalid_tombstone_ |= record.is_tombstone && !record.data.empty();
}

void Batch::assign_last_record(const Scope& topic) {
    const size_t index = size() - 1;
    const bool is_adjacent = !ranges_.empty() && ranges_.back().end == index && ranges_.back().topic == topic;
    if (!is_adjacent) ranges_.push_back({topic, index, index});
    ++ranges_.back().end;
}

void client::Internals::add_record(Batch& batch, std::string_view data, std::string_view item) {
    batch.add_text(data);
    if (item.empty()) return;
    // Replace the empty item that add_text() has added, or else give the earlier records theirs.
    batch.metadata_.resize(std::max(batch.metadata_.size(), batch.size()) - 1);
    put_varint(batch.metadata_, item.size());
    batch.metadata_ += item;
}

uint64_t client::Internals::body_bytes_with(const Batch& batch, ByteView record, std::string_view item) {
    const uint64_t bytes = body_bytes_for(batch.size() + 1, batch.payload_.size() + record.size());
    if (batch.metadata_.empty() && item.empty()) return bytes;

    std::string length;
    put_varint(length, item.size());
    const uint64_t earlier_items_bytes = std::max(batch.metadata_.size(), batch.size());
    return bytes + sizeof kNoProducerTime + earlier_items_bytes + length.size() + item.size();
}

uint64_t client::Internals::memory_bytes(const Batch& batch) {
    return batch.payload_.capacity() + batch.lengths_.capacity() * sizeof(uint32_t) + batch.metadata_.capacity();
}

client::EncodedBatch client::Internals::encode(const Batch& batch) {
    EncodedBatch encoded =
        EncodedBatch::encode_packed(batch.lengths_, as_bytes(batch.payload_), as_bytes(batch.metadata_));
    if (batch.has_invalid_tombstone_)
        encoded.problem = client::make_shared_error(Errc::bad_input, "a tombstone cannot have data");
    return encoded;
}

std::vector<client::EncodedBatch> client::Internals::encode_parts(const Batch& batch, const Scope& topic) {
    // The lengths cannot be trusted from 4 GiB on.
    std::vector<EncodedBatch> parts;
    if (batch.payload_.size() > UINT32_MAX) {
        parts.emplace_back().problem = make_shared_error(Errc::bad_input, "a batch must be smaller than 4 GiB");
        return parts;
    }

    PartEncoder encoder;
    std::string_view payload = batch.payload_;
    std::string_view items = batch.metadata_;
    auto range = batch.ranges_.begin();
    for (size_t index = 0; index < batch.size(); ++index) {
        if (range != batch.ranges_.end() && range->end == index) ++range;
        const Scope& own = range != batch.ranges_.end() && range->begin <= index ? range->topic : topic;

        // The items are empty if no record has metadata.
        const std::string_view data = payload.substr(0, batch.lengths_[index]);
        const size_t item_bytes = take_varint(items).value_or(0);
        encoder.add(own, as_bytes(data), as_bytes(items.substr(0, item_bytes)));
        payload.remove_prefix(data.size());
        items.remove_prefix(item_bytes);
    }

    parts = encoder.finish();
    if (batch.has_invalid_tombstone_)
        parts.emplace_back().problem = make_shared_error(Errc::bad_input, "a tombstone cannot have data");
    return parts;
}

AppendResult Client::append(const Batch& records, const AppendOptions& options) {
    const auto scope = impl_->use_check.enter();
    client::EncodedBatch batch = encode_append(records, options);
    std::optional<AppendReceipt> result;
    uint64_t ticket = 0;

    // Outcomes arrive in the order of submission. Those of earlier batches from submit() are kept for poll().
    auto collect = [&] {
        AppendReceipt finished;
        while (!result && impl_->session.take_result(finished)) {
            if (finished.ticket == ticket)
                result = std::move(finished);
            else
                impl_->finished_appends.push_back(std::move(finished));
        }
        return result.has_value();
    };

    // A full window eventually drains, because every earlier batch finishes or times out.
    const client::Appender& appender = impl_->session.appender();
    ticket = impl_->session.submit(batch);
    while (ticket == 0) {
        impl_->pump_until(seconds(1), [&, before = appender.size()] { return collect() || appender.size() < before; });
        ticket = impl_->session.submit(batch);
    }

    while (!result) impl_->pump_until(seconds(1), collect);
    return make_append_result(*result);
}

std::optional<Ticket> Client::submit(const Batch& records, const AppendOptions& options) {
    const auto scope = impl_->use_check.enter();
    client::EncodedBatch batch = encode_append(records, options);
    return unless_zero(Ticket{impl_->session.submit(std::move(batch))});
}

void Client::Impl::poll(Duration wait) {
    const auto scope = use_check.enter();
    reported_appends.clear();
    reported_appends.swap(finished_appends);
    pump_until(wait, [&] {
        for (AppendReceipt finished; session.take_result(finished);) reported_appends.push_back(std::move(finished));
        return !reported_appends.empty() || session.appender().empty();
    });
}

std::vector<AppendResult> Client::poll(std::chrono::milliseconds wait) {
    impl_->poll(client::to_bounded_duration(wait));
    std::vector<AppendResult> results;
    results.reserve(impl_->reported_appends.size());
    for (const AppendReceipt& receipt : impl_->reported_appends) results.push_back(make_append_result(receipt));
    return results;
}

uint64_t Client::pending_appends() const {
    const auto scope = impl_->use_check.enter();
    return impl_->session.appender().size() + impl_->finished_appends.size();
}

Result<ProducerInfo> Client::open_producer() {
    std::optional<ProducerInfo> earlier = find_open_producer(*impl_);
    if (earlier) return update_counts(*impl_, std::move(*earlier));

    const auto scope = impl_->use_check.enter();
    client::Session& session = impl_->session;
    const client::Producer& producer = session.appender().producer();
    session.require_producer();

    using State = client::Producer::State;
    auto is_settled = [&] { return producer.state() != State::unopened && producer.state() != State::opening; };
    impl_->wait_for_leader(is_settled);
    if (producer.is_open()) return producer.info();
    if (is_settled()) return *producer.terminal_error();

    if (auto fatal = session.pool().fatal_error()) return *fatal;
    if (!session.pool().has_ready()) return session.pool().make_connect_error(Errc::unreachable);

    // Report any error as temporary: the producer is still being opened, and opening it twice is harmless.
    const auto& last_error = producer.last_error();
    return last_error ? wrap_error(*last_error, Errc::unavailable, last_error->message, last_error->hint)
                      : error(Errc::unavailable, "no leader responded");
}

Result<Resolution> Client::resolve(const AppendResult& unknown) {
    if (unknown.outcome != Outcome::unknown || !unknown.id || unknown.id->producer == 0)
        return error(Errc::bad_input,
                     "an append can be resolved only if its outcome is unknown and it was sent by a producer");
    const BatchId& id = *unknown.id;
    TRY(resolutions, impl_->resolve({std::to_string(id.producer), id.sequence, id.sequence, id.epoch}, true));

    // The cluster knows only the entire batch, in which the records of other appends may come first.
    Resolution resolution = resolutions.front();
    if (resolution.first_lsn) resolution.first_lsn = *resolution.first_lsn + id.offset;
    if (resolution.first_position) resolution.first_position = *resolution.first_position + id.offset;
    return resolution;
}

Result<std::vector<SequenceStatus>> Client::Impl::resolve(client::BatchRange batches, bool is_sender) {
    TRY(sender, query_sender(*this, batches));
    const auto status_of = [&](uint64_t sequence) { return client::resolve_sequence(sender, sequence, batches.epoch); };

    // Reopening the producer makes a pending result final. Without an epoch, that could fence a later user of a name.
    const bool may_fence = sender.producer.name.empty() || (batches.epoch != 0 && !is_sender);
    if (may_fence && status_of(batches.last).status == ResolutionStatus::pending) {
        TRY(fenced, fence_sender(*this, batches, sender.producer.id));
        sender = std::move(fenced);
    }

    // The committed batches come first, and one query returns the results that the cluster still has.
    std::vector<SequenceStatus> resolutions;
    for (uint64_t offset = 0; offset <= batches.last - batches.first; ++offset)
        resolutions.push_back(status_of(batches.first + offset));
    auto count =
        static_cast<uint32_t>(std::ranges::count(resolutions, ResolutionStatus::committed, &Resolution::status));
    if (count == 0 || sender.producer.id == 0) return resolutions;

    TRY(results, client::query_batches(*this, sender.producer.id, batches.first + count - 1, count));
    for (const client::BatchInfo& result : results) {
        if (count == 0) break;
        --count;
        sender.batch = result;
        resolutions[count] = status_of(batches.first + count);
    }
    return resolutions;
}

}  // namespace raftd
