// Record metadata: the key, headers, null marker and producer timestamp of a record (docs/internals/formats.md).
// Members use it only for compaction and time searches. The encoding is never larger than Kafka's, so a Kafka batch
// that fits the size limit is still within the limit after its conversion. All functions are pure.
#pragma once

#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>

#include "base/entry.h"

namespace raftd {

/// Appends `value` in 7-bit groups, least significant first.
inline void put_varint(std::string& out, uint64_t value) {
    for (; value >= 0x80; value >>= 7) out.push_back(static_cast<char>(value | 0x80));
    out.push_back(static_cast<char>(value));
}
/// Removes a varint from the front of `input`. Returns std::nullopt if the varint is truncated or too long.
inline std::optional<uint64_t> take_varint(std::string_view& input) {
    uint64_t value = 0;
    for (int shift = 0; shift < 64 && !input.empty(); shift += 7) {
        const auto byte = static_cast<uint8_t>(input.front());
        input.remove_prefix(1);
        value |= uint64_t{byte & 0x7fu} << shift;
        if (byte < 0x80) return value;
    }
    return std::nullopt;
}
/// Maps signed values to unsigned ones so that small magnitudes make short varints.
constexpr uint64_t to_zigzag(int64_t value) {
    return static_cast<uint64_t>(value) << 1 ^ static_cast<uint64_t>(value >> 63);
}
constexpr int64_t from_zigzag(uint64_t value) { return static_cast<int64_t>(value >> 1 ^ (0 - (value & 1))); }
/// Removes a zigzag varint length and that many bytes from the front of `input`. A length of -1 sets `bytes` to
/// std::nullopt. Returns false if the input is malformed.
bool take_nullable(std::string_view& input, std::optional<std::string_view>& bytes);

/// Appends the encoding of `header` to `headers`.
void put_header(std::string& headers, const RecordHeader& header);
/// Removes one header from the front of `headers`. Returns std::nullopt if the header is missing or malformed.
std::optional<RecordHeader> take_header(std::string_view& headers);

/// The decoded metadata of one record. The views point into the encoded item.
struct RecordMetadata {
    int64_t time_delta_ms = 0;  // the producer's timestamp, relative to the base time of the batch
    bool is_null = false;       // the record stands for a null value and has no bytes
    std::optional<std::string_view> key = {};
    std::string_view headers = {};  // for take_header()
    uint32_t header_count = 0;

    /// Appends the encoded item to `out`.
    void encode(std::string& out) const;
    /// Returns the encoded item, or an empty item if the record has no key, no headers and is not null.
    std::string encode_if_needed() const;
    /// Returns std::nullopt if `item` is empty or malformed.
    static std::optional<RecordMetadata> decode(ByteView item);
};

/// The base time of a batch whose producer supplies no timestamps, so that readers use the time of the append. Only
/// Kafka clients supply them. The encoding of other batches must not depend on the time, because a repeated batch is
/// recognized by its checksum.
inline constexpr int64_t kNoProducerTime = -1;

/// Returns the *record time*, which is the timestamp that the producer supplied, or else `append_ms`. The result may be
/// negative, and need not increase along a topic.
inline int64_t record_time_ms(const std::optional<RecordMetadata>& metadata, int64_t base_time_ms, uint64_t append_ms) {
    if (!metadata || (base_time_ms == kNoProducerTime && metadata->time_delta_ms == 0))
        return static_cast<int64_t>(append_ms);
    // Timestamps come from clients, so their sum may overflow.
    return static_cast<int64_t>(static_cast<uint64_t>(base_time_ms) + static_cast<uint64_t>(metadata->time_delta_ms));
}

/// Returns a metadata block with one of `items` for each record. Times are Unix milliseconds.
std::string encode_metadata_block(int64_t base_time_ms, std::span<const ByteView> items);

/// Iterates over the items in the metadata block of a batch.
class MetadataReader {
public:
    /// Returns std::nullopt if the batch has no block or its layout is invalid. `body` must have passed check_body().
    static std::optional<MetadataReader> open(const EntryHeader& header, ByteView body);

    int64_t base_time_ms() const { return base_time_ms_; }
    /// Returns the next item, or std::nullopt after the last item.
    std::optional<ByteView> next();

private:
    int64_t base_time_ms_ = 0;
    std::string_view items_;
};

}  // namespace raftd
