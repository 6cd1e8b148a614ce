#include "snapshot/key_rows.h"

#include <algorithm>
#include <bit>
#include <cstring>

#include "base/append_id.h"
#include "base/check.h"
#include "base/compacted_batch.h"

namespace raftd::snapshot {
namespace {

/// The state of SipHash (Aumasson and Bernstein, 2012). OpenSSL's version costs several indirect calls and a new key
/// setup for each message, which is too slow for every record on the event loop.
struct SipState {
    uint64_t v0, v1, v2, v3;

    void run_rounds(int count) {
        for (int i = 0; i < count; ++i) {
            v0 += v1;
            v2 += v3;
            v1 = std::rotl(v1, 13) ^ v0;
            v3 = std::rotl(v3, 16) ^ v2;
            v0 = std::rotl(v0, 32) + v3;
            v2 += v1;
            v1 = std::rotl(v1, 17) ^ v2;
            v3 = std::rotl(v3, 21) ^ v0;
            v2 = std::rotl(v2, 32);
        }
    }
    void absorb(uint64_t word) {
        v3 ^= word;
        run_rounds(2);
        v0 ^= word;
    }
    uint64_t squeeze() {
        run_rounds(4);
        return v0 ^ v1 ^ v2 ^ v3;
    }
};

size_t bucket_of(const KeyHash& hash) { return hash.high >> (64 - std::countr_zero(KeyRows::kBuckets)); }

}  // namespace

// The constants are those of the specification. 0xee and 0xdd belong to its variant with 128 bits of output.
std::array<uint64_t, 2> siphash128(const KeySecret& secret, std::span<const uint64_t> words, ByteView bytes) {
    SipState state{secret[0] ^ 0x736f6d6570736575, secret[1] ^ 0x646f72616e646f6d ^ 0xee,
                   secret[0] ^ 0x6c7967656e657261, secret[1] ^ 0x7465646279746573};
    uint64_t last_word = (words.size_bytes() + bytes.size()) << 56;

    for (const uint64_t word : words) state.absorb(word);
    for (uint64_t word = 0; bytes.size() >= sizeof word; bytes = bytes.subspan(sizeof word)) {
        std::memcpy(&word, bytes.data(), sizeof word);
        state.absorb(word);
    }
    for (size_t i = 0; i < bytes.size(); ++i) last_word |= std::to_integer<uint64_t>(bytes[i]) << (8 * i);
    state.absorb(last_word);

    state.v2 ^= 0xee;
    const uint64_t first = state.squeeze();
    state.v1 ^= 0xdd;
    return {first, state.squeeze()};
}

KeyHash hash_key(const KeySecret& secret, KeyKind kind, TopicId topic, std::string_view key) {
    const uint64_t words[] = {static_cast<uint64_t>(kind), raw(topic)};
    const auto [first, second] = siphash128(secret, words, as_bytes(key));
    return {first, static_cast<uint32_t>(second >> (64 - KeyHash::kLowBits))};
}

void append_key_rows(const KeySecret& secret, const EntryHeader& header, ByteView body, std::vector<KeyRow>& rows) {
    if (header.kind != EntryKind::batch || (header.flags & kEntryHasMetadata) == 0) return;

    for (BatchReader reader(header, body); const std::optional<BatchRecord> record = reader.next();) {
        const std::optional<RecordMetadata> metadata = RecordMetadata::decode(record->metadata);
        if (!metadata) continue;
        const Lsn lsn{header.lsn_first + record->offset};
        if (metadata->key)
            rows.push_back({hash_key(secret, KeyKind::key, header.topic, *metadata->key), lsn, metadata->is_null});

        // An import forms other batches, so an ID can be on any record.
        const std::optional<StoredId> stored = find_stored_id(*metadata);
        if (stored) rows.push_back({hash_key(secret, KeyKind::append_id, header.topic, stored->id), lsn});
    }
}

// The product ties the LSN to the hash, so the sum also changes if two rows exchange their LSNs.
void KeyRowSum::add(const KeyRow& row) {
    ++count;
    sum += (row.hash.high | 1) * (raw(row.lsn) * 2 + (row.is_tombstone ? 1 : 0)) + row.hash.high + row.hash.low;
}

PackedKeyRow PackedKeyRow::pack(const KeyRow& row, Lsn base) {
    const uint64_t offset = row.lsn - base;
    CHECK_LE(offset, kLsnsMax);
    return {row.hash.high,
            uint64_t{row.hash.low} << (64 - KeyHash::kLowBits) | offset << 1 | (row.is_tombstone ? 1U : 0U)};
}

size_t KeyRows::add(const EntryHeader& header, ByteView body) {
    CHECK_LE(raw(lsn_next_), header.lsn_first);
    lsn_next_ = point_after(header).lsn_next;
    if (header.kind == EntryKind::batch) weight_ += weight_of(header);

    added_.clear();
    append_key_rows(secret_, header, body, added_);
    if (!added_.empty()) buckets_.resize(kBuckets);
    for (const KeyRow& row : added_) {
        buckets_[bucket_of(row.hash)].push_back(PackedKeyRow::pack(row, base_));
        sum_.add(row);
    }

    // The buffer of a large batch would otherwise stay allocated for as long as the rows.
    const size_t count = added_.size();
    if (count > kBuckets) added_ = std::vector<KeyRow>();
    return count;
}

std::vector<KeyRow> KeyRows::find(const KeyQuery& query) const {
    std::vector<KeyRow> found;
    if (buckets_.empty()) return found;

    const std::vector<PackedKeyRow>& bucket = buckets_[bucket_of(query.hash)];
    const auto lsn_of = [this](const PackedKeyRow& row) { return row.unpack(base_).lsn; };
    // Most queries cover the entire bucket, and each step of a binary search would miss the cache.
    const auto find_bound = [&](Lsn lsn) {
        if (lsn <= base_) return bucket.begin();
        return lsn >= lsn_next_ ? bucket.end() : std::ranges::lower_bound(bucket, lsn, {}, lsn_of);
    };
    const std::span rows(find_bound(query.from), find_bound(std::max(query.from, query.before)));

    for (size_t i = 0; i < rows.size() && found.size() < query.rows_max; ++i) {
        const PackedKeyRow& row = rows[query.is_newest_first ? rows.size() - 1 - i : i];
        if (row.hash() == query.hash) found.push_back(row.unpack(base_));
    }
    return found;
}

std::vector<PackedKeyRow> KeyRows::sort_bucket(size_t number) const {
    if (buckets_.empty()) return {};
    std::vector<PackedKeyRow> rows = buckets_.at(number);
    std::ranges::sort(rows);
    return rows;
}

}  // namespace raftd::snapshot
