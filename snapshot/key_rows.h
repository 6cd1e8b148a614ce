// The rows of the key index. A row states that the record at an LSN has a certain key or append ID, which the row
// represents by a keyed hash. append_key_rows() is the only place that decides which rows an entry has, so the applier,
// the builder and the checks cannot disagree. Performs no I/O.
// Read next: snapshot/key_run.h, for the files that store the rows.
#pragma once

#include <array>
#include <span>
#include <string_view>
#include <vector>

#include "base/entry.h"

namespace raftd::snapshot {

/// The key of the hash. Each member has its own random secret and never sends it, so no client can aim at a hash.
using KeySecret = std::array<uint64_t, 2>;

/// Returns the 128-bit SipHash-2-4 of `words`, in little-endian order, followed by `bytes`.
std::array<uint64_t, 2> siphash128(const KeySecret& secret, std::span<const uint64_t> words, ByteView bytes);

enum class KeyKind : uint8_t { key, append_id };

/// 87 bits that stand for a key or an ID in one topic.
struct KeyHash {
    static constexpr int kLowBits = 23;

    uint64_t high = 0;
    uint32_t low = 0;
    auto operator<=>(const KeyHash&) const = default;
};

/// Hashes the key of a record or, for KeyKind::append_id, a StoredId::id (base/append_id.h).
KeyHash hash_key(const KeySecret& secret, KeyKind kind, TopicId topic, std::string_view key);

struct KeyRow {
    KeyHash hash;
    Lsn lsn{};
    bool is_tombstone = false;  // never set in the row of an ID
    auto operator<=>(const KeyRow&) const = default;
};

/// Appends the rows of an entry to `rows`, in order of LSN: one for each record with a key, and one for each record
/// with an ID. The entry may be of any kind, or a compacted batch. Its body must have been validated.
void append_key_rows(const KeySecret& secret, const EntryHeader& header, ByteView body, std::vector<KeyRow>& rows);

/// The number of rows in a set, and a checksum of them that does not depend on their order.
struct KeyRowSum {
    uint64_t count = 0, sum = 0;

    void add(const KeyRow& row);
    bool operator==(const KeyRowSum&) const = default;
};

/// A row as memory and files store it, with its LSN as an offset from a base. Sorts by hash and then by LSN.
struct PackedKeyRow {
    /// The rows that share a base must lie within this many LSNs after it.
    static constexpr uint64_t kLsnsMax = (uint64_t{1} << 40) - 1;

    uint64_t high = 0;
    uint64_t low = 0;  // from the most significant bit: KeyHash::low, 40 bits of offset, and the tombstone bit

    /// Requires: `row.lsn` is between `base` and `base + kLsnsMax`.
    static PackedKeyRow pack(const KeyRow& row, Lsn base);
    KeyHash hash() const { return {high, static_cast<uint32_t>(low >> (64 - KeyHash::kLowBits))}; }
    KeyRow unpack(Lsn base) const { return {hash(), base + (low >> 1 & kLsnsMax), (low & 1) != 0}; }
    auto operator<=>(const PackedKeyRow&) const = default;
};
static_assert(sizeof(PackedKeyRow) == 16);

/// Selects up to `rows_max` rows of one key with LSNs in [from, before). The defaults select the key's newest row.
struct KeyQuery {
    KeyHash hash;
    Lsn from{};
    Lsn before{UINT64_MAX};
    uint64_t rows_max = 1;
    bool is_newest_first = true;  // the order of the result, and thus the end of the range at which it starts
};

/// The rows of a range of the log, in memory. The const functions may run on several threads at once.
///
/// Hashes are uniform, so their first bits select a bucket, to which a row is simply appended. That makes add() cheap
/// enough for the event loop, and leaves the sorting to the thread that writes the run.
class KeyRows {
public:
    static constexpr size_t kBuckets = 1024;

    /// `base` is the first LSN of the range. Allocates nothing until there is a row.
    KeyRows(const KeySecret& secret, Lsn base) : secret_(secret), base_(base), lsn_next_(base) {}

    /// Returns false if the entry is too far from the base, which only a range with trimmed parts can reach.
    bool can_add(const EntryHeader& header) const {
        return point_after(header).lsn_next - base_ <= PackedKeyRow::kLsnsMax;
    }
    /// Adds the rows of an entry, and returns their number. Requires: can_add(), and entries come in log order.
    size_t add(const EntryHeader& header, ByteView body);
    std::vector<KeyRow> find(const KeyQuery& query) const;
    /// Returns the rows of a bucket in sort order. They precede the rows of all later buckets.
    std::vector<PackedKeyRow> sort_bucket(size_t number) const;

    const KeySecret& secret() const { return secret_; }
    Lsn base() const { return base_; }
    Lsn lsn_next() const { return lsn_next_; }
    uint64_t size() const { return sum_.count; }
    const KeyRowSum& sum() const { return sum_; }
    /// Returns the sum of weight_of() the batches that were added, with or without keys.
    uint64_t weight() const { return weight_; }

private:
    KeySecret secret_;
    Lsn base_, lsn_next_;
    KeyRowSum sum_;
    uint64_t weight_ = 0;
    std::vector<std::vector<PackedKeyRow>> buckets_;  // Invariant: each bucket is in order of LSN.
    std::vector<KeyRow> added_;                       // the buffer of add()
};

}  // namespace raftd::snapshot
