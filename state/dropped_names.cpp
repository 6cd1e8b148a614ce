// Hashes names into the blocks of the filter. Every constant here is part of the stored format, and changing one would
// make the filter omit the names that it already has.
// Read next: state/dropped_names.h.
#include "state/dropped_names.h"

#include <algorithm>
#include <array>
#include <span>

#include "base/checksum.h"
#include "state/state_format.h"

namespace raftd::state {
namespace {

constexpr uint64_t kFilterBlocksMax = 256, kFilterBlockBytes = 4096;
constexpr uint64_t kTableRowsPerFilterBlock = 128;
constexpr uint64_t kFilterNodeBytes = 96;  // estimated overhead of a block
constexpr size_t kBitsPerName = 6;         // gives the fewest mistakes at about a million names

struct FilterBit {
    size_t byte;
    char mask;
};

std::array<FilterBit, kBitsPerName> filter_bits_of(uint64_t name_hash) {
    std::array<FilterBit, kBitsPerName> bits{};
    for (size_t seed = 0; seed < kBitsPerName; ++seed) {
        const uint64_t bit = checksum(std::as_bytes(std::span(&name_hash, 1)), seed) % (kFilterBlockBytes * 8);
        bits.at(seed) = {bit / 8, static_cast<char>(1U << (bit % 8))};
    }
    return bits;
}

}  // namespace

DroppedNames::DroppedNames(uint64_t names_max)
    : block_count_(std::min(names_max / kTableRowsPerFilterBlock + 1, kFilterBlocksMax)) {}

void DroppedNames::add(uint64_t name_hash) {
    std::string& block = blocks_[name_hash % block_count_];
    block.resize(kFilterBlockBytes);
    for (const FilterBit& bit : filter_bits_of(name_hash))
        block[bit.byte] = static_cast<char>(block[bit.byte] | bit.mask);
}

bool DroppedNames::may_contain(uint64_t name_hash) const {
    const auto block = blocks_.find(name_hash % block_count_);
    if (block == blocks_.end()) return false;
    return std::ranges::all_of(filter_bits_of(name_hash),
                               [&](const FilterBit& bit) { return (block->second[bit.byte] & bit.mask) != 0; });
}

uint64_t DroppedNames::memory_bytes() const { return blocks_.size() * (kFilterBlockBytes + kFilterNodeBytes); }

uint64_t DroppedNames::memory_bytes_max() const { return block_count_ * (kFilterBlockBytes + kFilterNodeBytes); }

void DroppedNames::encode_into(StoreBatch& content) const {
    for (const auto& [number, block] : blocks_) content.keys[state_key(kDroppedNameKeys, number)] = block;
}

bool DroppedNames::decode_block(uint64_t number, std::string_view value) {
    const bool has_name = value.find_first_not_of('\0') != std::string_view::npos;
    if (number >= block_count_ || value.size() != kFilterBlockBytes || !has_name) return false;
    return blocks_.emplace(number, value).second;
}

}  // namespace raftd::state
