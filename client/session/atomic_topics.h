// What Appender and SequencedAppender do for each topic of an atomic append: look up its ID, and attribute a refusal to
// it. Everything else treats an atomic append like one batch. Single-threaded and sans-I/O.
//
// The IDs are part of the fingerprint by which the leader recognizes a retry. An ID is therefore replaced only if its
// topic was deleted and no attempt can be in a log.
#pragma once

#include "client/batch.h"
#include "client/session/topic_resolver.h"

namespace raftd::client {

/// Returns the reason why an append cannot use the result of `lookup`, or nullptr if it can or there is no result yet.
/// `expected` is the ID that the topic must have, or kNoTopic for any.
std::shared_ptr<const Error> find_lookup_error(const TopicLookup& lookup, TopicId expected);

/// The lookups that one atomic append waits for.
class AtomicLookups {
public:
    /// Takes the missing IDs of `batch` from the cache, or starts their lookups. The ID `deleted` counts as missing if
    /// the append may create that topic again.
    void start(TopicResolver& resolver, EncodedBatch& batch, TopicId deleted, Instant now);
    /// Returns true until all lookups have succeeded or one has failed.
    bool must_wait(const EncodedBatch& batch) const;
    /// Stores the IDs in `batch` and drops the lookups. If one has failed, returns its error and sets
    /// AppendReceipt::refused_topic. Requires: must_wait() is false.
    std::shared_ptr<const Error> finish(EncodedBatch& batch, AppendReceipt& receipt);
    bool empty() const { return lookups_.empty(); }

private:
    struct Lookup {
        uint32_t topic;  // an index in EncodedBatch::topics
        std::shared_ptr<const TopicLookup> state;
    };
    std::vector<Lookup> lookups_;
};

/// Returns the index in EncodedBatch::topics of the topic that the refusal `item` names, if there is one.
std::optional<uint32_t> find_refused_topic(const EncodedBatch& batch, const proto::AppendResponseItem& item);

/// Adds to `receipt` what the refusal `item` means for an append that is atomic or has key conditions or an ID, and
/// returns the error. Returns std::nullopt if the error for a plain batch applies.
std::optional<Error> explain_refusal(const EncodedBatch& batch, const proto::AppendResponseItem& item,
                                     AppendReceipt& receipt);

/// Adds the topics of the atomic append `batch` to `receipt`, which must have its outcome.
void report_atomic_topics(const EncodedBatch& batch, AppendReceipt& receipt);

}  // namespace raftd::client
