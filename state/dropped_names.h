// A Bloom filter of the producer names that have left the table of evicted names (state/evicted_producers.h). It never
// omits a name that was added, so a name that it lacks is certainly new. It is part of the replicated state, and its
// layout is a stored format (docs/internals/formats.md). Performs no I/O. Not thread-safe.
#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <string_view>

#include "state/store.h"

namespace raftd::state {

/// The feature level from which on a dropped name enters the filter.
inline constexpr uint32_t kDroppedNamesLevel = 7;

/// Holds name hashes in up to 1 MiB. It mistakes one new name in 1,400 for a dropped one after 500,000 additions, and
/// one in 55 after a million.
///
/// All bits of a name lie in one block, and a block exists only once it has a name. An empty filter therefore takes no
/// space, and a save changes only the keys of the blocks that have new names.
class DroppedNames {
public:
    /// Creates an empty filter for a table of `names_max` names. Only the small tables of tests get a smaller filter.
    explicit DroppedNames(uint64_t names_max);

    void add(uint64_t name_hash);
    /// Returns false only if `name_hash` was never added.
    bool may_contain(uint64_t name_hash) const;
    bool empty() const { return blocks_.empty(); }
    uint64_t memory_bytes() const;  // estimated
    uint64_t memory_bytes_max() const;

    /// Adds one key for each block to `content`.
    void encode_into(StoreBatch& content) const;
    /// Restores a block that encode_into() has stored. Returns false if the number or the value is invalid.
    bool decode_block(uint64_t number, std::string_view value);

private:
    uint64_t block_count_;
    std::map<uint64_t, std::string> blocks_;  // by number; each has a bit that is set
};

}  // namespace raftd::state
