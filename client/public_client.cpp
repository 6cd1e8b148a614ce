#include "client/public_client.h"

namespace raftd {
namespace {

Reason reason_of_refusal(client::Refusal refusal) {
    switch (refusal) {
        case client::Refusal::busy: return Reason::busy;
        case client::Refusal::disk_full: return Reason::disk_full;
        case client::Refusal::too_large: return Reason::too_large;
        case client::Refusal::condition: return Reason::condition_failed;
        case client::Refusal::fenced: return Reason::fenced;
        case client::Refusal::expired: return Reason::producer_expired;
        case client::Refusal::out_of_order: return Reason::out_of_order;
        case client::Refusal::sequence_reused: return Reason::sequence_reused;
        case client::Refusal::no_topic: return Reason::no_topic;
        case client::Refusal::other: break;
    }
    return Reason::none;
}

template <class T>
std::optional<T> unless_zero(T value) {
    return value == T{} ? std::nullopt : std::optional<T>(value);
}

AppendResult to_public_result(const client::AppendReceipt& source) {
    AppendResult result{Ticket{source.ticket}, source.outcome, source.count};
    if (source.sequence != 0) result.id = BatchId{source.producer, source.sequence, source.offset};
    if (source.outcome == Outcome::committed) {
        result.first_lsn = unless_zero(source.first_lsn);
        result.first_position = unless_zero(source.first_position);
        return result;
    }
    result.error = *source.error;
    if (source.outcome != Outcome::refused || source.refusal == client::Refusal::other) return result;
    result.error->reason = reason_of_refusal(source.refusal);
    if (source.refusal != client::Refusal::condition) return result;
    if (source.has_expected_position)
        result.next_position = raw(source.observed);
    else
        result.next_lsn = source.observed;
    return result;
}

/// Encodes an append. Internally 0 means that there is no condition, so an expected LSN or position of 0 becomes
/// another number that no record can get.
client::EncodedBatch to_internal_batch(std::span<const std::string_view> records, const AppendOptions& options) {
    client::EncodedBatch batch = client::make_batch(records);
    batch.expected_lsn = options.expected_lsn == Lsn{} ? Lsn{UINT64_MAX} : options.expected_lsn.value_or(Lsn{});
    batch.expected_position = options.expected_position == 0u ? UINT64_MAX : options.expected_position.value_or(0);
    batch.topic = options.topic.value_or("");
    batch.expected_topic_id = options.topic_id == 0u ? UINT64_MAX : options.topic_id.value_or(0);
    if (options.topic == "") batch.problem = "invalid topic name: the name is empty";
    return batch;
}

RetentionInfo to_public_retention(const client::RetentionInfo& source) {
    const std::chrono::milliseconds age(static_cast<int64_t>(std::min<uint64_t>(source.policy.age_ms, INT64_MAX)));
    const RetentionPolicy policy{unless_zero(source.policy.bytes), unless_zero(age),
                                 unless_zero(source.policy.records)};
    return {policy, source.first_lsn, source.last_lsn + 1, source.kept_bytes};
}

Result<void> check_cursor_name(std::string_view name) {
    if (name.empty()) return error(Errc::bad_input, "a cursor name must not be empty");
    return {};
}

Result<void> check_cursor_change(std::string_view name, Lsn lsn, std::optional<Lsn> expected_lsn) {
    if (lsn == Lsn{} || expected_lsn == Lsn{})
        return error(Errc::bad_input, "a cursor cannot be at LSN 0: the first LSN is 1");
    return check_cursor_name(name);
}

Result<void> check_topic_cursor_change(std::string_view name, uint64_t position, std::optional<uint64_t> expected) {
    if (position == 0 || expected == 0u)
        return error(Errc::bad_input, "a cursor cannot be at position 0: the first position is 1");
    return check_cursor_name(name);
}

std::optional<Lsn> to_internal_position(std::optional<uint64_t> position) {
    return position ? std::optional(Lsn{*position}) : std::nullopt;
}

}  // namespace

Result<client::SessionOptions> to_internal_options(const ClientOptions& options) {
    if (options.timeout.count() <= 0) return error(Errc::bad_input, "timeout must be positive");
    // An empty string usually comes from a missing setting. It must not silently disable TLS or fencing.
    if (options.tls_dir == "") return error(Errc::bad_input, "tls_dir must not be an empty string");
    if (options.producer == "") return error(Errc::bad_input, "producer must not be an empty string");
    client::SessionOptions converted;
    converted.endpoints = options.endpoints;
    converted.starts_at_random_endpoint = true;
    converted.tls_dir = options.tls_dir.value_or("");
    converted.cluster = options.cluster;
    converted.timeout = to_bounded_duration(options.timeout);
    converted.producer = options.producer.value_or("");
    converted.stop_on_failure = options.stop_on_failure;
    converted.automatic_batching = options.automatic_batching;
    converted.window_bytes = options.window_bytes;
    converted.window_batches = options.window_batches;
    return converted;
}

std::vector<std::string_view> Batch::views() const {
    std::vector<std::string_view> records;
    records.reserve(ends_.size());
    size_t start = 0;
    for (const size_t end : ends_) {
        records.emplace_back(bytes_.data() + start, end - start);
        start = end;
    }
    return records;
}

AppendResult Client::append(const Batch& records, const AppendOptions& options) {
    return to_public_result(impl_->internal.append_batch(to_internal_batch(records.views(), options)));
}

std::optional<Ticket> Client::submit(const Batch& records, const AppendOptions& options) {
    return unless_zero(Ticket{impl_->internal.submit_batch(to_internal_batch(records.views(), options))});
}

std::vector<AppendResult> Client::poll(std::chrono::milliseconds wait) {
    std::vector<AppendResult> results;
    std::array<client::AppendReceipt, 64> buffer;
    for (size_t count = buffer.size(); count == buffer.size();) {
        count = impl_->internal.poll(buffer, results.empty() ? to_bounded_duration(wait) : Duration{});
        for (size_t i = 0; i < count; ++i) results.push_back(to_public_result(buffer[i]));
    }
    return results;
}

uint64_t Client::pending_appends() const { return impl_->internal.pending_appends(); }

Result<Resolution> Client::resolve(const AppendResult& unknown) {
    const BatchId id = unknown.id.value_or(BatchId{});
    client::AppendReceipt converted;
    converted.ticket = raw(unknown.ticket);
    converted.outcome = unknown.outcome;
    converted.producer = id.producer;
    converted.sequence = id.sequence;
    converted.offset = id.offset;
    TRY(resolution, impl_->internal.resolve(converted));
    return Resolution{resolution.status, unless_zero(resolution.first_lsn), unless_zero(resolution.first_position)};
}

Result<ProducerInfo> Client::open_producer() { return impl_->internal.open_producer(impl_->timeout); }

Result<Cursor> Client::cursor(std::string_view name, std::optional<std::string_view> topic) {
    TRY_VOID(check_cursor_name(name));
    TRY(found, impl_->find_topic(topic));
    return impl_->internal.cursor(name, found.id);
}

Result<std::vector<Cursor>> Client::cursors(std::optional<std::string_view> topic) {
    TRY(found, impl_->find_topic(topic));
    return impl_->internal.cursors(found.id);
}

Result<void> Client::set_cursor(std::string_view name, Lsn lsn, const CursorOptions& options) {
    TRY_VOID(check_cursor_change(name, lsn, options.expected_lsn));
    if (options.expected_position) return error(Errc::bad_input, "expected_position requires the cursor of a topic");
    if (options.topic_id) return error(Errc::bad_input, "topic_id requires the cursor of a topic");
    if (options.must_not_exist && options.expected_lsn)
        return error(Errc::bad_input, "must_not_exist cannot be combined with expected_lsn");
    if (options.hold_bytes_max && (!options.hold || *options.hold_bytes_max == 0))
        return error(Errc::bad_input, "hold_bytes_max must be positive and requires hold");
    return impl_->internal.set_cursor({std::string(name), lsn, options.hold, options.hold_bytes_max},
                                      options.must_not_exist ? Lsn{} : options.expected_lsn);
}

Result<void> Client::set_cursor(std::string_view name, std::string_view topic, uint64_t position,
                                const CursorOptions& options) {
    TRY_VOID(check_topic_cursor_change(name, position, options.expected_position));
    if (options.hold || options.hold_bytes_max || options.expected_lsn)
        return error(Errc::bad_input, "the cursor of a topic cannot have a hold or an expected LSN");
    if (options.must_not_exist && options.expected_position)
        return error(Errc::bad_input, "must_not_exist cannot be combined with expected_position");
    TRY(found, impl_->internal.topic(topic, options.topic_id));
    return impl_->internal.set_cursor({.name = std::string(name), .position = position},
                                      options.must_not_exist ? Lsn{} : to_internal_position(options.expected_position),
                                      found.id);
}

Result<void> Client::advance_cursor(std::string_view name, Lsn lsn, std::optional<Lsn> expected_lsn) {
    TRY_VOID(check_cursor_change(name, lsn, expected_lsn));
    return impl_->internal.advance_cursor(name, lsn, expected_lsn);
}

Result<void> Client::advance_cursor(std::string_view name, std::string_view topic, uint64_t position,
                                    std::optional<uint64_t> expected_position) {
    TRY_VOID(check_topic_cursor_change(name, position, expected_position));
    TRY(found, impl_->internal.topic(topic));
    return impl_->internal.advance_cursor(name, Lsn{position}, to_internal_position(expected_position), found.id);
}

Result<void> Client::delete_cursor(std::string_view name, std::optional<std::string_view> topic) {
    TRY_VOID(check_cursor_name(name));
    TRY(found, impl_->find_topic(topic));
    return impl_->internal.delete_cursor(name, found.id);
}

Result<TopicInfo> Client::topic(std::string_view name) { return impl_->internal.topic(name); }

Result<std::vector<TopicInfo>> Client::topics(std::string_view prefix) { return impl_->internal.all_topics(prefix); }

Result<std::vector<TopicInfo>> Client::create_topics(const std::vector<std::string>& names) {
    return impl_->internal.create_topics(names);
}

Result<void> Client::delete_topics(const std::vector<std::string>& names) {
    TRY_VOID(impl_->internal.delete_topics(names));
    return {};
}

Result<TrimResult> Client::trim(Lsn before) { return impl_->internal.trim(before); }

Result<RetentionInfo> Client::retention() {
    TRY(info, impl_->internal.retention());
    return to_public_retention(info);
}

Result<RetentionInfo> Client::set_retention(const RetentionPolicy& policy) {
    if (policy.bytes == 0u || policy.records == 0u || (policy.age && policy.age->count() <= 0))
        return error(Errc::bad_input, "a retention limit must be positive", "leave a limit unset to remove it");
    const uint64_t age_ms = policy.age ? static_cast<uint64_t>(policy.age->count()) : 0;
    TRY(info, impl_->internal.set_retention({policy.bytes.value_or(0), age_ms, policy.records.value_or(0)}));
    return to_public_retention(info);
}

Result<Checkpoint> Client::put_checkpoint(Lsn upto, uint64_t size, const std::array<std::byte, 32>& sha256,
                                          const std::function<Result<void>(MutableBytes)>& read) {
    if (!read) return error(Errc::bad_input, "put_checkpoint() needs a function that reads the data");
    return impl_->internal.put_checkpoint(upto, size, sha256, read);
}

Result<std::vector<Checkpoint>> Client::checkpoints() { return impl_->internal.checkpoints(); }

Result<void> Client::get_checkpoint(const Checkpoint& checkpoint, const std::function<Result<void>(ByteView)>& write) {
    if (!write) return error(Errc::bad_input, "get_checkpoint() needs a function that writes the data");
    return impl_->internal.get_checkpoint(checkpoint, write);
}

int Client::wait_fd() { return impl_->internal.wait_fd(); }

}  // namespace raftd
