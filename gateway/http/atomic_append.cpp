#include "gateway/http/atomic_append.h"

#include "base/atomic_append.h"
#include "base/format.h"
#include "base/text.h"
#include "gateway/http/request_handler.h"
#include "proto/key_conditions.h"

namespace raftd::gateway {
namespace {

using client::AppendReceipt;
using client::EncodedBatch;
using client::Refusal;

HttpError too_large_error(std::string message, std::string hint = {}) {
    return {413, error(Errc::bad_input, Reason::too_large, std::move(message), std::move(hint))};
}

HttpError with_topic(HttpError http_error, const TopicSelector& topic) {
    http_error.string_fields.emplace_back("topic", topic.name());
    return http_error;
}

}  // namespace

bool may_depend_on_topic_id(const AppendReceipt& result) {
    if (result.outcome == Outcome::committed) return result.is_duplicate;
    const Errc code = result.error->code;
    const bool has_failed_condition = result.refusal == Refusal::condition || result.refusal == Refusal::key_changed;
    return (code == Errc::not_found || code == Errc::conflict) && !has_failed_condition;
}

HttpError key_changed_error(const AppendReceipt& result, const TopicSelector& topic) {
    HttpError http_error = with_topic({412, *result.error, {{"key_lsn", raw(result.key_lsn)}}}, topic);
    http_error.error.reason = Reason::key_changed;
    if (is_utf8(result.refused_key))
        http_error.string_fields.emplace_back("key", result.refused_key);
    else
        http_error.string_fields.emplace_back("key_base64", view::encode_base64(as_bytes(result.refused_key)));
    return http_error;
}

std::optional<HttpError> AtomicParts::add_batch(const std::string& topic, EncodedBatch batch) {
    ++batch_count_;
    if (batch_count_ == kAtomicBatchesMax)
        return too_large_error(fmt::format("an atomic append can have at most {} batches", kAtomicBatchesMax),
                               "write to fewer topics, or put the records of each topic next to each other");

    bytes_ += kEntryHeaderBytes + batch.body_bytes();
    if (bytes_ > kAtomicBytesMax)
        return too_large_error(fmt::format("the earlier lines take {} bytes, but the limit for several topics is {}",
                                           bytes_, kAtomicBytesMax),
                               "send fewer records per request");

    batch.topic = topic;
    parts_.push_back(std::move(batch));
    return std::nullopt;
}

std::optional<HttpError> AtomicParts::add_condition(const view::DecodedRecord& line) {
    const auto is_repeated = [&](const EncodedBatch& part) {
        return part.count == 0 && part.topic == line.topic && part.key_conditions.empty();
    };
    if (!line.expected_key_lsn && std::ranges::any_of(parts_, is_repeated))
        return bad_request(fmt::format("topic {} already has a condition", line.topic),
                           R"(put "topic_id" and "expect_position" on one line)");

    key_bytes_ += line.key.size();
    if (key_bytes_ > proto::kKeyConditionsBytesMax)
        return too_large_error(fmt::format("the keys of the conditions have {} bytes, but the limit is {}", key_bytes_,
                                           proto::kKeyConditionsBytesMax));

    // A line without a position or a key gives the ID of a batch's topic. join() counts a line with both twice.
    condition_count_ += line.expected_position != Position{} || line.expected_key_lsn ? 1u : 0u;
    const size_t id_count = parts_.size() + 1 - batch_count_ - condition_count_;
    if (condition_count_ > kAtomicConditionsMax)
        return too_large_error(fmt::format("an atomic append can have at most {} conditions", kAtomicConditionsMax));
    if (id_count > kAtomicBatchesMax)
        return too_large_error(fmt::format("an atomic append can write to at most {} topics", kAtomicBatchesMax));

    EncodedBatch& part = parts_.emplace_back();
    part.topic = line.topic;
    part.expected_topic_id = line.topic_id;
    part.expected_position = line.expected_position;
    if (line.expected_key_lsn) part.key_conditions = {{std::string(line.key), *line.expected_key_lsn}};
    return std::nullopt;
}

Result<EncodedBatch> AtomicParts::finish(EncodedBatch last, Lsn expected_lsn, const std::optional<std::string>& id,
                                         const client::Limits& limits) && {
    parts_.push_back(std::move(last));
    TRY(batch, EncodedBatch::join(std::move(parts_), expected_lsn, id));
    if (batch.is_atomic) TRY_VOID(client::check_atomic_size(batch, limits.record_bytes_max, limits.batch_bytes_max));
    return batch;
}

AtomicTopics::AtomicTopics(const TopicSelector& unused, const EncodedBatch& batch, bool is_repeatable,
                           bool has_single_batch)
    : is_repeatable_(is_repeatable), has_single_batch_(has_single_batch) {
    topics_.reserve(batch.topics.size());
    for (const client::AtomicTopic& topic : batch.topics) {
        topics_.push_back({unused, topic.is_written, topic.may_create()});
        topics_.back().selector.select(topic.name, topic.expected_id);
        if (topic.has_keys) topics_.back().selector.expect_keys();
    }
}

std::optional<HttpError> AtomicTopics::resolve(Instant now) {
    // The topics that must exist come first, so that a request which fails because of them creates no other topic.
    for (const bool may_create : {false, true}) {
        bool is_waiting = false;
        for (Topic& topic : topics_) {
            if (topic.may_create != may_create || topic.is_resolved()) continue;
            if (auto http_error = resolve(topic, now)) return http_error;
            is_waiting |= !topic.is_resolved();
        }
        if (is_waiting) break;
    }
    return std::nullopt;
}

std::optional<HttpError> AtomicTopics::resolve(Topic& topic, Instant now) {
    std::optional<HttpError> failure = topic.selector.resolve(now, topic.may_create && !impossible_);
    if (!failure) {
        if (topic.selector.is_unauthorized() && !impossible_)
            impossible_ = with_topic(topic.selector.deleted_error(), topic.selector);
        return std::nullopt;
    }

    failure = with_topic(std::move(*failure), topic.selector);
    if (failure->error.reason != Reason::no_topic || !is_repeatable_) return failure;

    // The leader recognizes a retry by the written topics alone. One of those may be missing only because it was not
    // created, so the first cause is reported.
    if (!impossible_) impossible_ = std::move(failure);
    if (topic.is_written) return impossible_;
    topic.is_missing = true;
    return std::nullopt;
}

Instant AtomicTopics::deadline() const {
    Instant earliest = kNever;
    for (const Topic& topic : topics_) earliest = std::min(earliest, topic.selector.deadline());
    return earliest;
}

void AtomicTopics::address(EncodedBatch& batch) const {
    for (size_t at = 0; at < topics_.size(); ++at) {
        // A missing topic gets an ID that no log can reach. The expected ID keeps the session from replacing a deleted
        // topic, which it would create with the gateway's permissions.
        const TopicId id = topics_[at].is_missing ? TopicId{UINT64_MAX - at} : topics_[at].selector.id();
        batch.topics[at].id = id;
        batch.topics[at].expected_id = id;
    }
    if (!impossible_) return;

    // The answer to a key condition would reveal a version in a topic that the caller may not read.
    for (client::AtomicTopic& topic : batch.topics) topic.key_conditions.clear();

    // One false condition refuses the entire append. It replaces another if possible, because their number is limited.
    const auto rank = [](const client::AtomicTopic& topic) {
        return std::pair(topic.expected_position, !topic.drafts.empty());
    };
    const auto replaced = std::ranges::max_element(batch.topics, {}, rank);
    replaced->expected_position = Position{UINT64_MAX};

    // If no topic has a draft, the records have no topic, and only an expected LSN can carry the condition.
    batch.expected_lsn = replaced->drafts.empty() ? Lsn{UINT64_MAX} : Lsn{};
}

/// Which of these two refusals arrives depends on whether a topic has the wrong ID, so they must be treated alike.
bool AtomicTopics::is_refused_as_impossible(const AppendReceipt& result) const {
    return impossible_ && (result.refusal == Refusal::no_topic || result.refusal == Refusal::condition);
}

bool AtomicTopics::discard_stale_ids(const AppendReceipt& result) {
    if (is_refused_as_impossible(result) || !may_depend_on_topic_id(result)) return false;

    // An ID that did not come from the cache alone was deleted. A new topic can replace it if the request creates one.
    if (result.refusal == Refusal::no_topic && result.refused_topic) {
        Topic& refused = topics_[*result.refused_topic];
        if (!refused.selector.is_unconfirmed()) return refused.selector.invalidate() && refused.may_create;
    }

    bool has_discarded = false;
    for (Topic& topic : topics_)
        if (topic.selector.is_unconfirmed()) has_discarded = topic.selector.invalidate();
    return has_discarded;
}

std::optional<HttpError> AtomicTopics::explain(const AppendReceipt& result) const {
    if (is_refused_as_impossible(result)) return impossible_;
    if (!result.refused_topic) return std::nullopt;

    const TopicSelector& topic = topics_[*result.refused_topic].selector;
    if (result.refusal == Refusal::no_topic) return with_topic(topic.deleted_error(), topic);
    if (result.refusal == Refusal::key_changed) return key_changed_error(result, topic);
    if (result.refusal != Refusal::condition) return std::nullopt;

    HttpError http_error{412, *result.error, {{"next_position", raw(result.next_position)}}};
    http_error.error.reason = Reason::condition_failed;
    return with_topic(std::move(http_error), topic);
}

const TopicSelector* AtomicTopics::find_only_written() const {
    const auto written = std::ranges::find_if(topics_, &Topic::is_written);
    return has_single_batch_ && written != topics_.end() ? &written->selector : nullptr;
}

view::Json AtomicTopics::confirmed_json(bool is_duplicate) const {
    // The leader does not check the conditions of a retry, so their names may belong to other topics by now.
    const bool has_checked_conditions = !is_duplicate && !impossible_;

    view::Json json = view::Json::array();
    for (const Topic& topic : topics_)
        if (topic.is_written || has_checked_conditions)
            json.add(
                view::Json::object().add("name", topic.selector.scope().name()).add("id", raw(topic.selector.id())));
    return json;
}

}  // namespace raftd::gateway
