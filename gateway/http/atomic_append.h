// The parts of POST /v1/records for an atomic append with several topics (docs/internals/design.md#atomic-appends).
//
// AtomicParts collects the batches and conditions while the body arrives. AtomicTopics then does for all topics what
// TopicSelector does for one. The handler in append_handler.cpp submits the result like a single batch.
// Single-threaded.
#pragma once

#include "gateway/http/topic_selector.h"
#include "view/json.h"
#include "view/record_decoder.h"

namespace raftd::gateway {

/// Returns true if a batch with the ID of a deleted topic may have had `result` only because of that ID. The ID is part
/// of the checksum that identifies a retry, and the leader recognizes a retry before it checks that the topic exists.
/// It commits a new batch or checks a condition only if the topic exists.
bool may_depend_on_topic_id(const client::AppendReceipt& result);

/// Returns the response for `result`, which is a Refusal::key_changed in `topic`.
HttpError key_changed_error(const client::AppendReceipt& result, const TopicSelector& topic);

/// The batches and conditions of a body. Each part is checked when it is added, so that an error can name its line, and
/// so that a body cannot use much more memory than the largest atomic append.
class AtomicParts {
public:
    /// Adds a batch that a record of another topic follows.
    std::optional<HttpError> add_batch(const std::string& topic, client::EncodedBatch batch);
    /// Adds the condition of a line. The caller must have authorized its topic.
    std::optional<HttpError> add_condition(const view::DecodedRecord& line);
    /// Adds the body's `last` batch, and returns the request for all parts. The topic fields of `last` may have the
    /// conditions from the query. `id` is that of the append, if any. Fails like client::EncodedBatch::join().
    Result<client::EncodedBatch> finish(client::EncodedBatch last, Lsn expected_lsn,
                                        const std::optional<std::string>& id, const client::Limits& limits) &&;

    bool has_single_batch() const { return batch_count_ == 0; }
    uint64_t buffered_bytes() const {
        return bytes_ + key_bytes_ + parts_.size() * (sizeof parts_[0] + kTopicNameBytesMax);
    }

private:
    std::vector<client::EncodedBatch> parts_;
    uint64_t bytes_ = 0;      // of the batches, with their headers
    uint64_t key_bytes_ = 0;  // of the keys in conditions
    size_t batch_count_ = 0, condition_count_ = 0;
};

/// Finds the IDs of the topics of one atomic append, and interprets its outcomes.
///
/// A request with a sequence number or an append ID may repeat a committed append, which must succeed even if a topic
/// has been deleted since. Such a request is *impossible* as a new append if a topic ID does not belong to its name, or
/// if a topic that has only conditions is missing. It is then sent without key conditions and with a condition that
/// always fails, because the leader detects duplicates first. Its error never depends on the topic with the wrong ID,
/// which may be another tenant's.
class AtomicTopics {
public:
    /// `unused` is the request's own selector, which has not started a lookup.
    AtomicTopics(const TopicSelector& unused, const client::EncodedBatch& batch, bool is_repeatable,
                 bool has_single_batch);

    /// Starts or continues the lookups; call this until is_resolved() is true or an error is returned.
    std::optional<HttpError> resolve(Instant now);
    bool is_resolved() const { return std::ranges::all_of(topics_, &Topic::is_resolved); }
    /// Returns the time at which resolve() must be called even if no event arrives, or kNever.
    Instant deadline() const;
    /// Returns an estimate of the memory for the topics, which counts the copies of their names in lookups and batches.
    uint64_t buffered_bytes() const { return topics_.size() * (sizeof(Topic) + 4 * kTopicNameBytesMax); }
    /// Writes the IDs into `batch`, which must be a copy of the constructor's. Requires: is_resolved().
    void address(client::EncodedBatch& batch) const;

    /// Discards the IDs that may have caused `result`, whose outcome must be known. Returns true if the request has to
    /// resolve its topics and submit the append again.
    bool discard_stale_ids(const client::AppendReceipt& result);
    /// Returns the response for `result` if the append has failed because of one topic.
    std::optional<HttpError> explain(const client::AppendReceipt& result) const;
    /// Returns the topic to which the positions of a commit refer, or nullptr if there is none.
    const TopicSelector* find_only_written() const;
    /// Returns the names and IDs that the commit of the append has confirmed.
    view::Json confirmed_json(bool is_duplicate) const;

private:
    struct Topic {
        TopicSelector selector;
        bool is_written, may_create;
        bool is_missing = false;

        bool is_resolved() const { return is_missing || selector.is_resolved(); }
    };

    std::optional<HttpError> resolve(Topic& topic, Instant now);
    bool is_refused_as_impossible(const client::AppendReceipt& result) const;

    const bool is_repeatable_, has_single_batch_;
    std::vector<Topic> topics_;            // in the order of client::EncodedBatch::topics
    std::optional<HttpError> impossible_;  // why the request can succeed only as a retry
};

}  // namespace raftd::gateway
