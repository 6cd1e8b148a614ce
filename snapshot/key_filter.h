// A Bloom filter of the hashes in one run of the key index, with which a search skips most runs that lack its key.
// It exists only in memory. Performs no I/O.
// Read next: daemon/keys/key_filters.h, which decides which runs have a filter.
#pragma once

#include <array>
#include <vector>

#include "snapshot/key_rows.h"

namespace raftd::snapshot {

/// Sets one bit in each word of one block for a hash, so that a test touches one cache line (Putze, Sanders and
/// Singler, 2007). At 12 bits for each row, it accepts about 0.5% of the hashes that were not added.
class KeyFilter {
public:
    /// Returns the size of a filter for `row_count` rows.
    static uint64_t bytes_for(uint64_t row_count) { return (row_count * kBitsPerRow / 256 + 1) * sizeof(Block); }

    explicit KeyFilter(uint64_t row_count) : blocks_(bytes_for(row_count) / sizeof(Block)) {}

    void add(const KeyHash& hash) {
        Block& block = blocks_[block_of(hash)];
        for (size_t word = 0; word < block.words.size(); ++word) block.words[word] |= bit_of(hash, word);
    }
    /// Returns false only if `hash` was never added.
    bool may_contain(const KeyHash& hash) const {
        const Block& block = blocks_[block_of(hash)];
        for (size_t word = 0; word < block.words.size(); ++word)
            if ((block.words[word] & bit_of(hash, word)) == 0) return false;
        return true;
    }

private:
    static constexpr uint64_t kBitsPerRow = 12;
    struct alignas(32) Block {
        std::array<uint32_t, 8> words{};
    };

    /// The first 32 bits of a hash select the block, so the sorted rows of a run fill the blocks in order.
    size_t block_of(const KeyHash& hash) const { return (hash.high >> 32) * blocks_.size() >> 32; }
    /// Five of the remaining bits select the bit in each word.
    static uint32_t bit_of(const KeyHash& hash, size_t word) {
        const uint64_t rest = hash.high << KeyHash::kLowBits | hash.low;
        return uint32_t{1} << (rest >> (5 * word) & 31);
    }

    std::vector<Block> blocks_;
};

}  // namespace raftd::snapshot
