#include "gateway/http/upload_queue.h"

#include <algorithm>

#include "base/atomic_append.h"
#include "base/check.h"

namespace raftd::gateway {
namespace {

/// The lookups reach as far as the appends that a request can have in flight.
constexpr size_t kLookaheadBatches = kRequestAppendsMax * kAtomicBatchesMax;
/// About as many short names as fit into one request. More lookups would only wait, and use up their timeouts.
constexpr size_t kPendingLookupsMax = 256;
/// The memory for the topics that no batch refers to, which is enough for about 3,000 short names.
constexpr uint64_t kIdleTopicBytesMax = 1u << 20;

uint64_t estimate_topic_bytes(const std::string& name) {
    constexpr uint64_t kMapNodeBytes = 112;
    return sizeof(UploadQueue::Topic) + kMapNodeBytes + 2 * name.size();
}

/// Returns the atomic append of `parts`.
Result<client::EncodedBatch> join(const std::vector<UploadQueue::Part>& parts) {
    std::vector<client::EncodedBatch> batches;
    batches.reserve(parts.size());
    for (const UploadQueue::Part& part : parts) {
        // The expected ID keeps the session from replacing a deleted topic, which it would create with the gateway's
        // permissions.
        client::EncodedBatch& batch = batches.emplace_back(part.batch);
        batch.topic_id = part.topic->selector.id();
        batch.expected_topic_id = batch.topic_id;
    }
    return client::EncodedBatch::join(std::move(batches));
}

}  // namespace

void UploadQueue::push(std::string topic, client::EncodedBatch batch) {
    batch.topic = std::move(topic);
    parts_.push_back({std::move(batch)});
    part_bytes_ += memory_bytes(parts_.back());
}

std::optional<HttpError> UploadQueue::resolve(Instant now, bool may_create) {
    // A key changes the kind of lookup, so all batches are examined before a lookup starts.
    const size_t window = std::min<size_t>(parts_.size(), kLookaheadBatches);
    for (size_t at = 0; at < window; ++at)
        if (!parts_[at].topic) attach_topic(parts_[at]);

    deadline_ = kNever;
    size_t pending = 0;
    for (size_t at = 0; at < window; ++at) {
        Topic& topic = *parts_[at].topic;
        if (topic.selector.is_resolved()) continue;
        if (topic.failure || pending == kPendingLookupsMax) break;
        if (pending != 0 && must_follow_base(topic)) break;

        if (std::optional<HttpError> failure = topic.selector.resolve(now, may_create)) {
            topic.failure = std::make_unique<HttpError>(std::move(*failure));
            break;
        }
        pending += topic.selector.is_resolved() ? 0u : 1u;
        deadline_ = std::min(deadline_, topic.selector.deadline());
    }

    if (parts_.empty() || !next_topic()->failure) return std::nullopt;
    return *next_topic()->failure;
}

void UploadQueue::attach_topic(Part& part) {
    const std::string& name = part.batch.topic;
    auto known = topics_.find(name);
    if (known == topics_.end()) {
        if (topic_bytes_ > retained_bytes_ + kIdleTopicBytesMax) forget_idle_topics();
        known = topics_.emplace(name, std::make_shared<Topic>(Topic{requested_})).first;
        topic_bytes_ += estimate_topic_bytes(name);

        TopicSelector& selector = known->second->selector;
        if (name != selector.name()) selector.select(name);
        if (!may_use_cache_) selector.invalidate();
    }

    part.topic = known->second;
    if (part.batch.has_keys) part.topic->selector.expect_keys();
}

void UploadQueue::forget_idle_topics() {
    std::erase_if(topics_, [](const auto& entry) { return entry.second.use_count() == 1; });
    topic_bytes_ = 0;
    for (const auto& [name, topic] : topics_) topic_bytes_ += estimate_topic_bytes(name);
    retained_bytes_ = topic_bytes_;
}

/// Returns true if `topic` is partition 1 of a topic whose lookup is not done. Its creation changes what the other name
/// means, so the two lookups must not share a request.
bool UploadQueue::must_follow_base(const Topic& topic) const {
    const std::string& name = topic.selector.name();
    if (!name.ends_with(":1")) return false;
    const auto base = topics_.find(base_name_of(name));
    return base != topics_.end() && !base->second->selector.is_resolved();
}

/// Returns how many of the first batches fit into one append. The batches of a body with a single topic are never
/// joined, because an atomic append reports no positions. Such a body is also the only one that can have a condition.
size_t UploadQueue::count_joinable(uint64_t bytes_max) const {
    const size_t count_max = can_join_ ? std::min(parts_.size(), kAtomicBatchesMax) : 1;
    size_t count = 0;
    for (uint64_t bytes = 0; count < count_max; ++count) {
        const Part& part = parts_[count];
        if (!is_ready(part) || part.is_separate) break;
        if (count != 0 && part.topic == parts_[count - 1].topic) break;

        bytes += kEntryHeaderBytes + part.batch.body_bytes();
        if (bytes > std::min(bytes_max, kAtomicBytesMax)) break;
    }
    return std::max<size_t>(count, 1);
}

UploadQueue::Append UploadQueue::pop(uint64_t bytes_max) {
    CHECK(is_ready());
    Append append;
    const size_t count = count_joinable(bytes_max);
    append.parts.reserve(count);
    for (; append.parts.size() < count; parts_.pop_front()) {
        part_bytes_ -= memory_bytes(parts_.front());
        append.parts.push_back(std::move(parts_.front()));
    }

    // A batch that has only an ID is never redirected to another topic by the session.
    if (count == 1) {
        append.request = append.parts.front().batch;
        append.request.topic_label = std::exchange(append.request.topic, {});
        append.request.topic_id = append.parts.front().topic->selector.id();
        return append;
    }

    if (Result<client::EncodedBatch> joined = join(append.parts)) {
        append.request = std::move(*joined);
        return append;
    }

    // `t` and `t@0` can have different IDs if the topic was replaced, and one append cannot have both.
    for (Part& part : append.parts) part.is_separate = true;
    put_back(std::move(append.parts));
    return pop(bytes_max);
}

void UploadQueue::put_back(std::vector<Part> parts) {
    for (auto part = parts.rbegin(); part != parts.rend(); ++part) {
        part_bytes_ += memory_bytes(*part);
        parts_.push_front(std::move(*part));
    }
}

// Topics are often deleted together, and each refusal reveals only one of them.
bool UploadQueue::discard_unconfirmed_ids() {
    bool has_discarded = false;
    for (const auto& [name, topic] : topics_) {
        if (topic->is_written || !topic->selector.is_unconfirmed()) continue;
        topic->selector.invalidate();
        has_discarded = true;
    }

    may_use_cache_ &= !has_discarded;
    return has_discarded;
}

void UploadQueue::clear() {
    parts_.clear();
    part_bytes_ = 0;
    deadline_ = kNever;
    forget_idle_topics();  // abandons their lookups
}

}  // namespace raftd::gateway
