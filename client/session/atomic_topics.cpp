#include "client/session/atomic_topics.h"

#include "base/atomic_append.h"
#include "client/session/append_response.h"
#include "client/session/checked_appends.h"

namespace raftd::client {

using proto::AppendCode;

std::shared_ptr<const Error> find_lookup_error(const TopicLookup& lookup, TopicId expected) {
    if (lookup.id == kNoTopic || expected == kNoTopic || expected == lookup.id) return lookup.error;
    return std::make_shared<const Error>(wrong_topic_id_error(lookup.topic.name(), expected));
}

void AtomicLookups::start(TopicResolver& resolver, EncodedBatch& batch, TopicId deleted, Instant now) {
    // Only adjacent lookups of one kind share a request. The topics that must exist come first, because the append then
    // usually fails before it has created the others.
    for (const bool may_create : {false, true}) {
        for (uint32_t index = 0; index < batch.topics.size(); ++index) {
            AtomicTopic& topic = batch.topics[index];
            const bool has_id = topic.id != kNoTopic && !(topic.id == deleted && may_create);
            const bool is_pending = std::ranges::count(lookups_, index, &Lookup::topic) != 0;
            if (topic.may_create() != may_create || has_id || is_pending) continue;

            const Scope scope = scope_of_append(topic.name, topic.has_keys);
            const TopicId cached = resolver.find_cached(scope, now);
            topic.id = topic.expected_id == kNoTopic || topic.expected_id == cached ? cached : kNoTopic;
            if (topic.id == kNoTopic) lookups_.push_back({index, resolver.look_up({}, scope, may_create)});
        }
    }
}

bool AtomicLookups::must_wait(const EncodedBatch& batch) const {
    bool is_pending = false;
    for (const Lookup& lookup : lookups_) {
        if (find_lookup_error(*lookup.state, batch.topics[lookup.topic].expected_id)) return false;
        is_pending |= !lookup.state->is_done();
    }
    return is_pending;
}

std::shared_ptr<const Error> AtomicLookups::finish(EncodedBatch& batch, AppendReceipt& receipt) {
    std::shared_ptr<const Error> cause;
    for (const Lookup& lookup : lookups_) {
        AtomicTopic& topic = batch.topics[lookup.topic];
        topic.id = lookup.state->id;
        if (cause) continue;

        cause = find_lookup_error(*lookup.state, topic.expected_id);
        if (cause) receipt.refused_topic = lookup.topic;
    }
    lookups_.clear();
    return cause;
}

std::optional<uint32_t> find_refused_topic(const EncodedBatch& batch, const proto::AppendResponseItem& item) {
    if (const std::optional<RefusedKey> key = find_refused_key(batch, item); key && batch.is_atomic) return key->topic;
    for (uint32_t index = 0; index < batch.topics.size(); ++index)
        if (std::ranges::count(batch.topics[index].drafts, item.term) != 0) return index;
    return std::nullopt;
}

std::optional<Error> explain_refusal(const EncodedBatch& batch, const proto::AppendResponseItem& item,
                                     AppendReceipt& receipt) {
    receipt.refused_topic = find_refused_topic(batch, item);
    if (std::optional<Error> cause = explain_checked_refusal(batch, item, receipt)) return cause;
    if (!batch.is_atomic) return std::nullopt;

    if (item.code == AppendCode::needs_feature) {
        receipt.refusal = Refusal::needs_feature;
        return error(classify_append_code(item.code).errc,
                     "an atomic append needs feature level " + std::to_string(kAtomicAppendLevel) +
                         ", but the cluster has a lower one",
                     "raftctl feature raise");
    }

    if (!receipt.refused_topic) return std::nullopt;

    const AtomicTopic& topic = batch.topics[*receipt.refused_topic];
    const Errc code = classify_append_code(item.code).errc;
    switch (item.code) {
        case AppendCode::condition_failed:
            return error(code, "the next position of " + topic.describe() + " is " + std::to_string(item.lsn_first) +
                                   ", not " + std::to_string(raw(topic.expected_position)));
        case AppendCode::no_topic: return deleted_topic_error(topic.name);
        case AppendCode::denied:
            return error(code,
                         std::string("the client certificate does not have the ") +
                             (topic.is_written ? "append" : "read or append") + " permission for " + topic.describe(),
                         "use a certificate whose grants cover every topic of the append");
        case AppendCode::bad_batch: return error(code, "the member rejected the part for " + topic.describe());
        default: return std::nullopt;
    }
}

void report_atomic_topics(const EncodedBatch& batch, AppendReceipt& receipt) {
    // A refusal is not final while an earlier attempt is in doubt.
    if (receipt.outcome == Outcome::committed) receipt.refused_topic.reset();

    receipt.topics.reserve(batch.topics.size());
    for (const AtomicTopic& topic : batch.topics) {
        receipt.topics.emplace_back(topic.name, topic.id);
        receipt.has_topic_condition |= topic.expected_position != Position{};
        // The leader reports a position only for a single batch.
        if (topic.is_written && receipt.first_position != Position{}) receipt.topic = topic.id;
    }
}

}  // namespace raftd::client
