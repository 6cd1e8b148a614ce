// The batches of one POST /v1/records that have not been submitted, and the IDs of their topics.
//
// JSON lines can change the topic with every record. The queue therefore looks up the topics of many batches ahead,
// which lets the lookups share requests, and joins consecutive batches of different topics into one atomic append. Such
// an append has one sequence number and one outcome, so the committed records remain a prefix of the body.
//
// Single-threaded. Read next: append_handler.cpp.
#pragma once

#include <deque>
#include <map>

#include "gateway/http/topic_selector.h"

namespace raftd::gateway {

/// A request stops reading its body while this many of its appends are in flight.
inline constexpr size_t kRequestAppendsMax = 16;

/// Keeps the batches of a body in order, and gives them out once their topics have IDs.
///
/// Each name keeps its ID for the rest of the body, so the records of one body do not go to two topics with the same
/// name. If the names take too much memory, the queue forgets those that no batch refers to.
class UploadQueue {
public:
    struct Topic {
        TopicSelector selector;
        bool is_written = false;                  // the request has committed records to the topic
        std::unique_ptr<HttpError> failure = {};  // of the lookup
    };
    struct Part {
        client::EncodedBatch batch;
        std::shared_ptr<Topic> topic = {};  // null until the lookups have reached the batch
        bool is_separate = false;           // the batch must not be joined with others
    };
    /// One request to the leader, and the batches that it contains.
    struct Append {
        client::EncodedBatch request;
        std::vector<Part> parts;
    };

    /// `requested` is the selector for the topic of the query. It must outlive the queue, and never start a lookup.
    explicit UploadQueue(const TopicSelector& requested) : requested_(requested) {}

    /// Adds a batch for `topic`, which the caller must have authorized.
    void push(std::string topic, client::EncodedBatch batch);
    /// Starts or continues the lookups for the next batches. Creates missing topics if `may_create` is true. Returns
    /// the error of the first batch's lookup, if any. A later lookup that fails ends the body only at its own batch.
    std::optional<HttpError> resolve(Instant now, bool may_create);
    /// Returns true if there is a batch, and resolve() has found its ID.
    bool is_ready() const { return !parts_.empty() && is_ready(parts_.front()); }
    /// Removes the next append, which joins batches only up to `bytes_max`. Requires: is_ready().
    Append pop(uint64_t bytes_max);

    /// Returns the batches of refused appends to the front of the queue.
    void put_back(std::vector<Part> parts);
    /// Discards the IDs that only the cache has supplied and no commit has confirmed, and stops using the cache.
    /// Returns true if there were any. Requires that no append is in flight.
    bool discard_unconfirmed_ids();
    /// Makes every later append a single batch.
    void stop_joining() { can_join_ = false; }
    void clear();

    bool empty() const { return parts_.empty(); }
    size_t size() const { return parts_.size(); }
    /// Returns the topic of the first batch, or null before resolve(). Requires a batch.
    const std::shared_ptr<Topic>& next_topic() const { return parts_.front().topic; }
    /// Returns the time at which resolve() must be called even if no event arrives, or kNever.
    Instant deadline() const { return deadline_; }
    /// Returns an estimate of the memory for the batches and the topics.
    uint64_t buffered_bytes() const { return part_bytes_ + topic_bytes_; }
    static uint64_t memory_bytes(const Part& part) {
        return sizeof part + part.batch.topic.size() + part.batch.frame.size();
    }

private:
    static bool is_ready(const Part& part) { return part.topic && part.topic->selector.is_resolved(); }
    void attach_topic(Part& part);
    void forget_idle_topics();
    bool must_follow_base(const Topic& topic) const;
    size_t count_joinable(uint64_t bytes_max) const;

    const TopicSelector& requested_;
    std::deque<Part> parts_;
    std::map<std::string, std::shared_ptr<Topic>, std::less<>> topics_;
    uint64_t part_bytes_ = 0, topic_bytes_ = 0;
    uint64_t retained_bytes_ = 0;  // the value of `topic_bytes_` after the last call of forget_idle_topics()
    Instant deadline_ = kNever;
    bool can_join_ = true, may_use_cache_ = true;
};

}  // namespace raftd::gateway
