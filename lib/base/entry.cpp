#include "base/entry.h"

#include <algorithm>

#include "base/check.h"
#include "base/checksum.h"

namespace raftd {
namespace {

constexpr uint32_t kChainedBytes = 88;  // the header bytes before the `chain` field
static_assert(offsetof(EntryHeader, chain) == kChainedBytes);

}  // namespace

uint64_t records_bytes(uint32_t count, ByteView body) {
    uint64_t total = uint64_t{count} * 4;
    if (total > body.size()) return UINT64_MAX;

    for (uint32_t i = 0; i < count; ++i) {
        uint32_t length;
        std::memcpy(&length, body.data() + uint64_t{i} * 4, 4);
        total += length;
    }
    return total;
}

uint64_t batch_fingerprint(const EntryHeader& header) {
    if (header.topic == kNoTopic) return header.body_checksum;
    return checksum({reinterpret_cast<const std::byte*>(&header.topic), sizeof header.topic}, header.body_checksum);
}

uint64_t chain_after(uint64_t previous_chain, const EntryHeader& header) {
    return checksum({reinterpret_cast<const std::byte*>(&header), kChainedBytes}, previous_chain);
}

void finalize_header(EntryHeader& header, const LogPoint& previous, Term term, LogTime now_ms) {
    header.term = raw(term);
    header.index = raw(previous.index) + 1;
    header.lsn_first = raw(previous.lsn_next);
    header.timestamp_ms = raw(std::max(previous.timestamp_ms, now_ms));
    header.chain = chain_after(previous.chain, header);
}

const char* text_of(EntryError entry_error) {
    switch (entry_error) {
        case EntryError::none: return "none";
        case EntryError::truncated: return "truncated";
        case EntryError::invalid_header: return "unknown codec or flags";
        case EntryError::out_of_sequence: return "out of sequence";
        case EntryError::chain_mismatch: return "chain mismatch";
        case EntryError::checksum_mismatch: return "body checksum mismatch";
        case EntryError::invalid_records: return "invalid record count or record lengths";
    }
    return "?";
}

// Entry kinds from newer versions pass this check. A member that has to apply such an entry reports that it
// is too old (H17).
EntryError check_header_format(const EntryHeader& header) {
    const bool has_known_encoding = header.codec == 0 && (header.flags & ~kEntryHasMetadata) == 0;
    const bool has_stray_position = header.topic == kNoTopic && header.position != Position{};
    if (header.kind < EntryKind::batch || !has_known_encoding || has_stray_position) return EntryError::invalid_header;

    if (header.kind != EntryKind::batch) {
        if (header.flags != 0 || header.topic != kNoTopic) return EntryError::invalid_header;
        return header.record_count == 0 ? EntryError::none : EntryError::invalid_records;
    }

    if (header.record_count == 0 || uint64_t{header.record_count} * 4 > header.body_bytes)
        return EntryError::invalid_records;
    return EntryError::none;
}

EntryError check_continuity(const LogPoint& previous, const EntryHeader& header) {
    const bool is_next = header.index == raw(previous.index) + 1 && header.lsn_first == raw(previous.lsn_next);
    if (!is_next || header.term < raw(previous.term) || LogTime{header.timestamp_ms} < previous.timestamp_ms)
        return EntryError::out_of_sequence;
    if (header.chain != chain_after(previous.chain, header)) return EntryError::chain_mismatch;
    return EntryError::none;
}

EntryError check_body(const EntryHeader& header, ByteView body) {
    if (body.size() != header.body_bytes) return EntryError::truncated;
    if (checksum(body) != header.body_checksum) return EntryError::checksum_mismatch;
    if (header.kind != EntryKind::batch) return EntryError::none;

    const uint64_t total = records_bytes(header.record_count, body);
    // The records must fill the body, unless a metadata block follows them.
    const bool has_valid_size = (header.flags & kEntryHasMetadata) != 0 ? total < body.size() : total == body.size();
    return header.record_count != 0 && has_valid_size ? EntryError::none : EntryError::invalid_records;
}

const EntryHeader* EntryCursor::next() & {
    if (remaining() < kEntryHeaderBytes) return nullptr;
    std::memcpy(&header_, bytes_.data() + position_, kEntryHeaderBytes);
    if (remaining() < encoded_bytes(header_)) return nullptr;

    entry_ = bytes_.subspan(position_, encoded_bytes(header_));
    body_ = entry_.subspan(kEntryHeaderBytes);
    position_ += entry_.size();
    return &header_;
}

void encode_body(std::span<const ByteView> records, MutableBytes out) {
    uint64_t position = records.size() * 4;
    for (size_t i = 0; i < records.size(); ++i) {
        auto length = static_cast<uint32_t>(records[i].size());
        CHECK_LE(position + length, out.size());
        std::memcpy(out.data() + i * 4, &length, 4);
        if (length != 0) std::memcpy(out.data() + position, records[i].data(), length);
        position += length;
    }
    CHECK_EQ(position, out.size());
}

EntryHeader make_batch_header(uint32_t record_count, ByteView body) {
    EntryHeader header{};
    header.kind = EntryKind::batch;
    header.record_count = record_count;
    header.body_bytes = static_cast<uint32_t>(body.size());
    header.body_checksum = checksum(body);
    return header;
}

RecordReader::RecordReader(const EntryHeader& header, ByteView body)
    : lengths_(body.first(uint64_t{header.record_count} * 4)),
      payload_(body.subspan(uint64_t{header.record_count} * 4)),
      remaining_(header.record_count) {}

std::optional<ByteView> RecordReader::next() {
    if (remaining_ == 0) return std::nullopt;

    uint32_t length;
    std::memcpy(&length, lengths_.data(), 4);
    lengths_ = lengths_.subspan(4);
    ByteView record = payload_.first(length);
    payload_ = payload_.subspan(length);
    --remaining_;
    return record;
}

}  // namespace raftd
