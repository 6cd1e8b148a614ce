// Encodes the items of `format=packed`, in which a client gets all attributes of records without parsing text.
//
// An item is a record, or a notice with a JSON object about the state of the read. Each item is encoded on its own, so
// readers can share items and can fetch a partly sent one again. client/python/raftd/_packed.py decodes the items.
// All functions are pure.
//
// A response starts with a notice. A notice has those of these fields that apply and are known, and is empty as a
// heartbeat. Numbers are positions in the read of one topic, and otherwise LSNs.
// - `cluster`, `topic_id`, `accepted_loss`, `as_of` and `to_ms` are what a request must state to resume the read.
// - `next`: All requested records before this number have been sent or do not exist.
// - `last` ends the range, and `has_gaps` and `trimmed_before` report numbers that have no record.
// - `end` is in the last notice of a response. `complete` is then true if the range extended to the end of its scope,
//   and compaction has replaced none of its records with a later one.
#pragma once

#include <bit>
#include <string>
#include <string_view>

#include "base/record_metadata.h"
#include "client/types.h"
#include "view/json.h"

namespace raftd::gateway {

inline constexpr std::string_view kPackedType = "application/x-raftd-packed";

/// Starts each item. The topic's name, the key, the headers and the data follow in this order. Integers are
/// little-endian, and the headers are encoded by put_header(). The read of one topic omits the name. A record without a
/// topic has the position 0.
struct PackedHeader {
    /// Clients ignore unknown flags. kContinued stands for Record::is_continued.
    static constexpr uint16_t kNotice = 1, kHasKey = 2, kTombstone = 4, kContinued = 8;

    uint16_t flags = 0, topic_bytes = 0;
    uint32_t key_bytes = 0, headers_bytes = 0, data_bytes = 0;
    uint64_t lsn = 0, position = 0, timestamp_ms = 0;
};
static_assert(sizeof(PackedHeader) == 40 && std::endian::native == std::endian::little);

/// Appends the item for `record` to `out`, with `topic` as the name of its topic.
inline void append_packed_record(std::string& out, const client::StreamRecord& record, std::string_view topic) {
    const RecordMetadata metadata = RecordMetadata::decode(record.metadata).value_or(RecordMetadata());
    const std::string_view key = metadata.key.value_or("");
    PackedHeader header{.topic_bytes = static_cast<uint16_t>(topic.size()),
                        .key_bytes = static_cast<uint32_t>(key.size()),
                        .headers_bytes = static_cast<uint32_t>(metadata.headers.size()),
                        .data_bytes = static_cast<uint32_t>(record.data.size()),
                        .lsn = raw(record.lsn),
                        .position = record.topic == kNoTopic ? 0 : raw(record.position),
                        .timestamp_ms = record.timestamp_ms};
    if (metadata.key) header.flags |= PackedHeader::kHasKey;
    if (metadata.is_null) header.flags |= PackedHeader::kTombstone;
    if (record.is_continued) header.flags |= PackedHeader::kContinued;

    out.append(reinterpret_cast<const char*>(&header), sizeof header);
    out.append(topic).append(key).append(metadata.headers).append(as_text(record.data));
}

/// Returns the item for a notice, which is a JSON object.
inline std::string encode_packed_notice(const view::Json& notice) {
    const std::string text = notice.text();
    const PackedHeader header{.flags = PackedHeader::kNotice, .data_bytes = static_cast<uint32_t>(text.size())};
    return std::string(reinterpret_cast<const char*>(&header), sizeof header) + text;
}

}  // namespace raftd::gateway
