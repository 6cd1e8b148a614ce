// A batch of records in wire format. A batch is encoded only once, when it is submitted.
//
// An atomic append (base/atomic_append.h) is one EncodedBatch too, because it is sent, numbered and retried as a unit.
// client/atomic_batch.cpp has the code for it.
#pragma once

#include <algorithm>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <vector>

#include "base/bare_name.h"
#include "base/bytes.h"
#include "base/topic.h"
#include "proto/client.h"
#include "proto/frame.h"
#include "raftd/types.h"

namespace raftd::client {

/// Selects the bits of an append's stream ID. The stream IDs of tails have the top bit set.
inline constexpr uint32_t kAppendStreamMask = 0x7fffffff;

/// The header fields of one attempt to send a batch. The last three are 0 if there is no producer.
struct SendParams {
    uint32_t stream = 0, flags = 0;
    uint64_t producer = 0;
    uint32_t epoch = 0;
    uint64_t sequence = 0;
};

/// Links batches that must be committed without a gap. Once one of them is not committed, the appender
/// refuses those that cannot be in a log yet. The batches must select their topic by ID, because a name could refer to
/// different topics over time.
struct BatchSeries {
    bool has_failed = false;
};

/// A key condition: `key` must have the version `lsn` before the append. The version 0 means that the key has no value.
struct KeyVersion {
    std::string key;
    Lsn lsn{};

    /// Returns the key as messages name it, such as `key "alice"`. The result is short and printable.
    std::string describe() const;
};

/// Returns true if a new topic, whose first position is 1 and which has no keys, could meet these conditions.
inline bool fits_new_topic(Position expected_position, std::span<const KeyVersion> keys) {
    return expected_position <= Position{1} &&
           std::ranges::all_of(keys, [](const KeyVersion& key) { return key.lsn == Lsn{}; });
}

/// A topic of an atomic append. The ID and the condition may be changed until the append is submitted.
struct AtomicTopic {
    std::string name = {};  // empty if `id` alone selects the topic
    TopicId id = kNoTopic;
    TopicId expected_id = kNoTopic;     // the ID that `name` must have, or kNoTopic for any
    Position expected_position{};       // the topic's next position before the append; 0 for any
    bool is_written = false;            // otherwise the topic has an expected position or key conditions
    std::vector<uint32_t> drafts = {};  // the numbers of the topic's drafts, from 1
    bool has_keys = false;              // the append uses a key or an ID in the topic
    std::vector<KeyVersion> key_conditions = {};

    /// Returns true if the append creates the topic if that is missing or was deleted.
    bool may_create() const {
        return is_written && !name.empty() && fits_new_topic(expected_position, key_conditions) &&
               expected_id == kNoTopic;
    }
    /// Returns the topic as messages name it, such as "topic orders".
    std::string describe() const;
};

/// An encoded append request. append_frame() completes its header for each attempt.
struct EncodedBatch {
    Slice frame;  // space for the headers, followed by the body
    uint32_t count = 0;
    uint64_t record_bytes_max = 0;             // size of the largest record
    Lsn expected_lsn{};                        // the LSN that the first record must get; 0 for any
    std::shared_ptr<BatchSeries> series = {};  // null for an independent batch
    /// Scope::text() of the topic, or empty for none. Appender looks up the ID and creates a missing topic, unless
    /// may_create_topic() is false. Without a name, `topic_id` alone selects the topic.
    std::string topic = {};
    std::string topic_label = {};  // names the topic in messages if `topic` is empty
    TopicId topic_id = kNoTopic;
    TopicId expected_topic_id = kNoTopic;  // the ID that the name `topic` must have, or kNoTopic for any
    Position expected_position{};          // the position that the first record must get; 0 for any
    bool has_metadata = false;
    bool has_producer_times = false;  // the metadata has timestamps, which are relative to this batch
    /// If true, the body is a list of drafts, `count` and `record_bytes_max` cover all of them, and `topics` replaces
    /// the fields above that concern a topic.
    bool is_atomic = false;
    std::vector<AtomicTopic> topics = {};       // each topic once, in the order in which the parts first name them
    std::shared_ptr<const Error> problem = {};  // if set, Appender refuses the batch with this error
    bool has_keys = false;                      // the append uses a key or an ID; not set if `is_atomic`
    bool has_id = false;                        // join() has added the header of an ID, which the leader must check
    uint8_t draft_count = 1;                    // the number of drafts in the request
    /// The conditions on keys of `topic`. Set them only on a part for join(), which checks them.
    std::vector<KeyVersion> key_conditions = {};

    static constexpr uint32_t kHeaderBytes = proto::kFrameHeaderBytes + sizeof(proto::AppendRequest);
    uint64_t body_bytes() const { return frame.size() - kHeaderBytes; }
    /// Returns the checksum by which the cluster recognizes a retry of this batch. It covers the IDs of the topics.
    uint64_t body_checksum() const;
    /// Returns true if the batch creates its topic if that is missing or was deleted.
    bool may_create_topic() const {
        return !topic.empty() && fits_new_topic(expected_position, key_conditions) && expected_topic_id == kNoTopic;
    }
    /// Returns the scope in which expected() counts: the topic if the batch expects a position, or else the entire log.
    Scope condition_scope() const { return expected_position != Position{} ? Scope(topic, topic_id) : Scope(); }
    /// Returns the position that the first record must get in condition_scope(), or 0 for any.
    Position expected() const { return std::max(as_position(expected_lsn), expected_position); }
    /// Returns true if the batch has an expected LSN, position or topic ID. Ignores `topics`.
    bool is_conditional() const {
        return expected_lsn != Lsn{} || expected_position != Position{} || expected_topic_id != kNoTopic;
    }
    bool has_key_conditions() const {
        const auto has_any = [](const AtomicTopic& part) { return !part.key_conditions.empty(); };
        return !key_conditions.empty() || std::ranges::any_of(topics, has_any);
    }
    /// Returns true if the leader has to look up a key or an ID before it can accept the batch.
    bool is_checked() const { return has_id || has_key_conditions(); }
    /// Completes the header with `params` and adds the frame to `buffers`. A resend uses a copy of the
    /// header, because the network may still reference the previous attempt.
    void append_frame(std::vector<Slice>& buffers, const SendParams& params) const;
    /// Encodes `records` as a batch. If there are no records or they need 4 GiB or more, the result has a
    /// `count` of 0 and the appender refuses it. `metadata` must be empty or have one item per record, such as
    /// the result of RecordMetadata::encode_if_needed(). Its timestamps are relative to `base_time_ms`, and must be 0
    /// if that is not set. If all items are empty, the batch has no metadata.
    static EncodedBatch encode(std::span<const ByteView> records, std::span<const ByteView> metadata = {},
                               std::optional<int64_t> base_time_ms = {});
    static EncodedBatch encode(ByteView record) { return encode({&record, 1}); }
    /// Encodes the records that have the given `lengths` and are concatenated in `payload`, with the limits of
    /// encode(). `items` must be empty, or have the varint length and the metadata item of each record.
    static EncodedBatch encode_packed(std::span<const uint32_t> lengths, ByteView payload, ByteView items = {});
    /// Returns a batch with the records of all `parts`, in order. The parts must have records, the same topic,
    /// the same `has_metadata` and no producer times, and their total size must be below 4 GiB.
    static EncodedBatch concatenate(std::span<const EncodedBatch> parts);
    /// Returns one request that commits all `parts` in order, or none. A part with records becomes one batch. A part
    /// without records only gives its topic conditions or a topic ID, wherever it is in the list. The result is an
    /// ordinary batch if one part has records and no other topic is named. With `id`, the leader commits the request
    /// only if no earlier append has that ID. The parts must then have the names of their topics.
    ///
    /// Fails: with `bad_input` and a message that names the part, and with Reason::too_large if the parts exceed a
    /// limit of base/atomic_append.h.
    static Result<EncodedBatch> join(std::vector<EncodedBatch> parts, Lsn expected_lsn = {},
                                     std::optional<std::string_view> id = {});
};

/// Gives the first of `parts` the header of the append ID `id` (base/append_id.h). All parts must have records. Fails
/// with `bad_input` if `id` is empty or a topic has no name.
Result<void> add_id_header(std::span<EncodedBatch> parts, std::string_view id);

/// Checks an atomic append against the limits of a cluster. Fails with Reason::too_large and names the offending batch.
Result<void> check_atomic_size(const EncodedBatch& batch, uint64_t record_bytes_max, uint64_t batch_bytes_max);

/// Returns the header of the request for the atomic append `batch`, with the current IDs and conditions of its topics.
/// Unless `body` is empty, it must have the body of `batch`, and the function writes those into its drafts.
EntryHeader complete_drafts(const EncodedBatch& batch, MutableBytes body = {});

}  // namespace raftd::client
