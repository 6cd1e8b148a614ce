// One encoding of an entry for disk, wire and memory: a fixed header of 96 little-endian bytes, then the
// body. The body of a batch is `record_count` u32 lengths, then the records' bytes end to end.
// The chain names the whole prefix of the log by one number, so two members compare by (index, chain).
// Byte diagrams: docs/formats.md.
#pragma once

#include <cstdint>
#include <optional>
#include <string_view>

#include "base/bytes.h"
#include "base/types.h"

namespace raftd {

/// Kinds are numbered once, for good. Only batches use LSNs. How to add one: docs/howto.md.
enum class EntryKind : uint8_t {
    batch = 1,
    noop,
    membership,
    command,  // a request to change the cluster's state: daemon/state/command.h
};

struct EntryHeader {
    uint32_t body_bytes;
    EntryKind kind;
    uint8_t codec;   // 0: records as they are; no other yet
    uint16_t flags;  // 0
    uint32_t record_count;
    uint32_t producer_epoch;
    uint64_t term;
    uint64_t index;
    uint64_t lsn_first;     // of an internal entry: the next LSN to be given
    uint64_t timestamp_ms;  // the leader's; never falls along the log
    uint64_t producer;      // index of the producer's registration; 0: none
    uint64_t sequence;
    uint64_t body_checksum;  // XXH3-64 of the body
    uint64_t reserved[2];    // 0, checked
    uint64_t chain;          // XXH3-64 of the 88 bytes before, seeded with the chain of the entry before
};
static_assert(sizeof(EntryHeader) == 96);
inline constexpr uint32_t kEntryHeaderBytes = sizeof(EntryHeader);

/// The log after one entry: all that the next entry is checked against.
struct LogPoint {
    Index index{};
    Term term{};
    uint64_t chain = 0;
    Lsn lsn_next{1};
    uint64_t timestamp_ms = 0;
    EntryId id() const { return {term, index}; }
    bool operator==(const LogPoint&) const = default;
};

/// Bytes that an entry takes on disk, on the wire and in memory.
constexpr uint64_t encoded_bytes(const EntryHeader& header) {
    return uint64_t{kEntryHeaderBytes} + header.body_bytes;
}
inline EntryId id_of(const EntryHeader& header) { return {Term{header.term}, Index{header.index}}; }

uint64_t chain_after(uint64_t previous_chain, const EntryHeader& header);
/// The log after an entry whose header is known to be good.
inline LogPoint point_after(const EntryHeader& header) {
    const uint64_t records = header.kind == EntryKind::batch ? header.record_count : 0;
    return {Index{header.index}, Term{header.term}, header.chain, Lsn{header.lsn_first + records},
            header.timestamp_ms};
}
/// Fills term, index, first LSN, time (never below the point's) and chain, so that the entry follows
/// `before`.
void finalize_header(EntryHeader& header, const LogPoint& previous, Term term, uint64_t now_ms);

/// Why an entry can't be where it claims to be.
enum class EntryError : uint8_t {
    none,
    truncated,        // fewer bytes than the header promises
    invalid_header,   // no kind, unknown codec, flags or non-zero reserved bytes
    out_of_sequence,  // index, term, LSN or time doesn't follow
    chain_mismatch,
    checksum_mismatch,
    invalid_records,  // count or lengths don't add up to the body
};
const char* text_of(EntryError entry_error);

/// Form of a header on its own: kind, codec, flags, reserved, limits of count against body.
EntryError check_header_format(const EntryHeader& header);
/// Whether the header follows `before`: order of term, index + 1, LSN, time, and the chain.
EntryError check_continuity(const LogPoint& previous, const EntryHeader& header);
/// Checksum of the body and, for a batch, that its lengths add up exactly (H16).
EntryError check_body(const EntryHeader& header, ByteView body);

/// Walks entries that lie end to end. Stops before an entry that isn't whole.
class EntryCursor {
public:
    explicit EntryCursor(ByteView bytes) : bytes_(bytes) {}
    /// The next entry's header, or nothing at the end (then `remaining()` says whether bytes are left over).
    /// It lies in the cursor, and is valid until the next call.
    const EntryHeader* next() &;
    ByteView body() const { return body_; }
    /// Header and body of the entry last returned.
    ByteView entry() const { return entry_; }
    uint64_t offset() const { return position_; }
    uint64_t remaining() const { return bytes_.size() - position_; }

private:
    ByteView bytes_, body_, entry_;
    uint64_t position_ = 0;
    EntryHeader header_;
};

/// Bytes of a body that holds `record_count` records of `payload_bytes` together.
constexpr uint64_t body_bytes_for(uint64_t record_count, uint64_t payload_bytes) {
    return record_count * 4 + payload_bytes;
}
/// Writes a batch's body into `into`, which has exactly body_bytes_for(...) bytes.
void encode_body(std::span<const ByteView> records, MutableBytes out);
/// The draft header of a batch as a client makes it: kind, counts, checksum; all else zero.
EntryHeader make_batch_header(uint32_t record_count, ByteView body);

/// Walks the records of a batch's body. Requires: check_body passed.
class RecordReader {
public:
    RecordReader(const EntryHeader& header, ByteView body);
    std::optional<ByteView> next();

private:
    ByteView lengths_, payload_;
    uint32_t remaining_;
};

}  // namespace raftd
