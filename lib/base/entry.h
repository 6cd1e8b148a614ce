// The log entry format, which is the same on disk, on the wire and in memory (docs/internals/formats.md).
//
// An entry is a 96-byte little-endian header followed by a body. The body of a batch consists of
// `record_count` u32 lengths followed by the concatenated records and an optional metadata block. The chain is
// a running hash of the log, so two members can compare their logs by comparing (index, chain).
#pragma once

#include <cstdint>
#include <optional>
#include <string_view>

#include "base/bytes.h"
#include "base/time_types.h"
#include "raftd/types.h"

namespace raftd {

/// EntryHeader flag: the records of the batch are followed by a metadata block (base/record_metadata.h).
inline constexpr uint16_t kEntryHasMetadata = 1;

/// The fixed-size header that precedes the body of every log entry.
struct EntryHeader {
    uint32_t body_bytes;
    EntryKind kind;
    uint8_t codec;   // always 0 (uncompressed)
    uint16_t flags;  // kEntryHasMetadata
    uint32_t record_count;
    uint32_t producer_epoch;
    uint64_t term;
    uint64_t index;
    uint64_t lsn_first;      // LSN of the first record; for other kinds, the next unassigned LSN
    uint64_t timestamp_ms;   // a LogTime; never decreases along the log
    uint64_t producer;       // index of the producer's registration, or 0 if there is no producer
    uint64_t sequence;       // without a producer, see batches_after() in base/atomic_append.h
    uint64_t body_checksum;  // XXH3-64 of the body
    TopicId topic;           // kNoTopic if the entry is not a batch of a topic
    Position position;       // position of the first record in the topic, or 0 if there is no topic
    uint64_t chain;          // XXH3-64 of the preceding 88 bytes, seeded with the previous chain
};
static_assert(sizeof(EntryHeader) == 96);
inline constexpr uint32_t kEntryHeaderBytes = sizeof(EntryHeader);

/// The state of the log after an entry. It contains everything needed to create or validate the next entry.
struct LogPoint {
    Index index{};
    Term term{};
    uint64_t chain = 0;
    Lsn lsn_next{1};
    LogTime timestamp_ms{};
    EntryId id() const { return {term, index}; }
    bool operator==(const LogPoint&) const = default;
};

/// Returns the size in bytes of the entry, including its header.
constexpr uint64_t encoded_bytes(const EntryHeader& header) { return uint64_t{kEntryHeaderBytes} + header.body_bytes; }
inline EntryId id_of(const EntryHeader& header) { return {Term{header.term}, Index{header.index}}; }
/// Returns the position of the batch's first record in `scope`, which must contain the batch.
inline Position first_position(const Scope& scope, const EntryHeader& batch) {
    return scope.position_of(Lsn{batch.lsn_first}, batch.position);
}

/// Returns the value by which a retry of a batch is distinguished from a different batch. The value covers the body
/// and the topic, and equals the body checksum for a batch without a topic.
uint64_t batch_fingerprint(const EntryHeader& header);

/// Computes the `chain` field of `header` from its other fields and the chain of the previous entry.
uint64_t chain_after(uint64_t previous_chain, const EntryHeader& header);
/// Returns the state of the log after the entry with this header. Does not validate the header.
inline LogPoint point_after(const EntryHeader& header) {
    const uint64_t records = header.kind == EntryKind::batch ? header.record_count : 0;
    return {Index{header.index}, Term{header.term}, header.chain, Lsn{header.lsn_first + records},
            LogTime{header.timestamp_ms}};
}
/// Sets the term, index, first LSN, timestamp and chain of `header` so that the entry follows `previous`. The
/// timestamp is `now_ms` or the previous timestamp, whichever is later.
void finalize_header(EntryHeader& header, const LogPoint& previous, Term term, LogTime now_ms);

/// The result of validating an entry.
enum class EntryError : uint8_t {
    none,
    truncated,        // the size of the body differs from body_bytes
    invalid_header,   // invalid kind, unknown codec or flags, or a misplaced topic or position
    out_of_sequence,  // the index, term, LSN or timestamp does not follow the previous entry
    chain_mismatch,
    checksum_mismatch,
    invalid_records,  // the record count or lengths are inconsistent with the body
};
/// Returns a short description of `entry_error` for use in messages.
const char* text_of(EntryError entry_error);

/// Checks that the kind of `header` is nonzero, that its codec and flags are known, and that its topic and record
/// count are possible. Returns EntryError::none if so. Accepts kinds that this version does not know.
EntryError check_header_format(const EntryHeader& header);
/// Checks that the index, term, LSN, timestamp and chain of `header` follow `previous`. Returns
/// EntryError::none if they do.
EntryError check_continuity(const LogPoint& previous, const EntryHeader& header);
/// Verifies the size and checksum of `body` and, for a batch, that the record lengths match its size
/// (H16). Returns EntryError::none if the body is valid.
EntryError check_body(const EntryHeader& header, ByteView body);

/// Iterates over concatenated entries in a buffer, without validating them.
class EntryCursor {
public:
    explicit EntryCursor(ByteView bytes) : bytes_(bytes) {}
    /// Advances to the next entry and returns its header, which is valid until the next call. Returns nullptr
    /// if no complete entry remains; remaining() is then nonzero if there is a partial entry.
    const EntryHeader* next() &;
    /// Returns the body of the current entry.
    ByteView body() const { return body_; }
    /// Returns the header and body of the current entry.
    ByteView entry() const { return entry_; }
    /// Returns the byte offset of the end of the current entry.
    uint64_t offset() const { return position_; }
    /// Returns the number of bytes after the current entry.
    uint64_t remaining() const { return bytes_.size() - position_; }

private:
    ByteView bytes_, body_, entry_;
    uint64_t position_ = 0;
    EntryHeader header_;
};

/// Returns the body size of a batch of `record_count` records whose sizes total `payload_bytes`.
constexpr uint64_t body_bytes_for(uint64_t record_count, uint64_t payload_bytes) {
    return record_count * 4 + payload_bytes;
}
/// Returns the size of `count` lengths at the start of `body` plus the sum of those lengths, or UINT64_MAX if `body` is
/// too short for the lengths.
uint64_t records_bytes(uint32_t count, ByteView body);
/// Encodes `records` as a batch body into `out`, whose size must equal body_bytes_for() of the records.
void encode_body(std::span<const ByteView> records, MutableBytes out);
/// Returns the draft header that a client sends with a batch. Only the kind, record count, body size and body
/// checksum are set.
EntryHeader make_batch_header(uint32_t record_count, ByteView body);

/// Iterates over the records of a batch. The body must have passed check_body().
class RecordReader {
public:
    RecordReader(const EntryHeader& header, ByteView body);
    /// Returns a view of the next record, or std::nullopt after the last record.
    std::optional<ByteView> next();

private:
    ByteView lengths_, payload_;
    uint32_t remaining_;
};

}  // namespace raftd
