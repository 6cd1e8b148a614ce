// Converts between Kafka record batches (message format version 2) and raftd batches. A Kafka record's value becomes
// the record. Its key, headers, null marker and timestamp become the record's metadata (base/record_metadata.h).
#pragma once

#include "client/batch.h"
#include "client/types.h"
#include "gateway/kafka/codec.h"

namespace raftd::gateway::kafka {

/// The fixed-size start of a record batch.
struct BatchHeader {
    static constexpr size_t kBytes = 61;
    static constexpr size_t kLengthEnd = 12, kMagicOffset = 16, kCrcEnd = 21;           // offsets of fields
    static constexpr int16_t kCompressionMask = 7, kTransactional = 16, kControl = 32;  // in `attributes`

    int64_t base_offset = 0;
    int32_t length = 0;  // of the bytes after this field
    int8_t magic = 2;
    uint32_t crc = 0;  // CRC32C of the bytes after this field
    int16_t attributes = 0;
    int32_t last_offset_delta = 0;
    int64_t base_time_ms = 0, max_time_ms = INT64_MIN;
    int64_t producer_id = -1;  // negative unless the producer is idempotent
    int16_t producer_epoch = -1;
    int32_t base_sequence = -1, record_count = 0;

    void describe(Codec& codec) {
        codec(base_offset, length);
        codec.constant(0, int32_t{-1});  // leader epoch
        codec(magic, crc, attributes, last_offset_delta, base_time_ms, max_time_ms, producer_id, producer_epoch,
              base_sequence, record_count);
    }
};

/// The properties of a producer's batch that a topic's settings can restrict.
struct BatchSummary {
    uint64_t bytes = 0;                                        // as the producer sent it
    uint64_t compressed_record_bytes_max = 0;                  // after decompression; 0 if the batch is not compressed
    bool lacks_key = false;                                    // some record has no key
    int64_t time_min_ms = INT64_MAX, time_max_ms = INT64_MIN;  // of the records that have a timestamp
};

/// A record batch from a producer, converted for appending.
struct DecodedBatch {
    Failure failure = {};  // if set, the other fields are meaningless
    BatchHeader header = {};
    client::EncodedBatch batch = {};
    uint32_t content_tag = 0;  // for an idempotent producer: a hash of the records without their timestamps
    BatchSummary summary = {};
};

/// Returns an upper bound on the size of the batch that decode_batch() returns for `encoded`.
uint64_t decoded_bytes_max(std::string_view encoded, const client::Limits& limits);
/// Validates and converts `encoded`, which must hold exactly one record batch. Decompression stops at `limits`.
DecodedBatch decode_batch(std::string_view encoded, const client::Limits& limits);
/// Writes `header`, with the correct length and checksum, over the first BatchHeader::kBytes of `batch`. The rest of
/// `batch` must already contain the records.
void seal_batch(BatchHeader header, std::string& batch);

/// Encodes records as one uncompressed record batch. Their offsets must increase, and may have gaps.
class RecordBatchWriter {
public:
    /// Adds `record` at `offset` and returns true, unless the batch would then be larger than `bytes_max` or span
    /// too many offsets.
    bool try_add(const client::StreamRecord& record, int64_t offset, uint64_t bytes_max);
    /// Extends the batch, even if it has no records, over the offsets in [begin, end), which have no records. A
    /// consumer continues after the last offset of a batch. Returns the end that was reached, which is less than `end`
    /// if the batch would span too many offsets.
    int64_t skip(int64_t begin, int64_t end);
    /// Returns the size of the batch, which is 0 if it spans no offset.
    uint64_t size() const { return bytes_.size(); }
    /// Allocates the memory for a batch of `bytes` at once.
    void reserve(uint64_t bytes) { bytes_.reserve(bytes); }
    int32_t record_count() const { return header_.record_count; }
    /// Returns the encoded batch, or an empty string if size() is 0. The writer must not be used afterward.
    std::string finish();

private:
    BatchHeader header_;
    std::string bytes_;
};

/// Divides a batch from RecordBatchWriter into smaller batches with the same records. The encoding of such a part does
/// not depend on the records that preceded it.
class BatchSplitter {
public:
    /// `batch` must outlive the splitter.
    explicit BatchSplitter(std::string_view batch);

    bool has_records() const { return !records_.empty(); }
    /// Returns the offset of the next record. Requires has_records().
    int64_t next_offset() const { return peek().offset; }
    /// Replaces `records` with the next records before the offset `end`, as many as fit in `bytes_max` but at least
    /// one. Returns their header for seal_batch(). The last part spans the remaining offsets of the original batch.
    BatchHeader take(int64_t end, size_t bytes_max, std::string& records);

private:
    struct Record {
        int64_t offset, time_ms;
        std::string_view contents;  // the key, the value and the headers
        size_t encoded_bytes;
    };
    Record peek() const;

    BatchHeader header_;
    std::string_view records_;  // those that have not been taken
};

}  // namespace raftd::gateway::kafka
