// Holds the most recently decoded frames and indexes of archives and kept files, so that readers at about the same
// place in the log read, decompress and verify each frame once. A hit says nothing about the bytes on disk, so code
// that verifies or copies a file must not use the cache.
//
// Not thread-safe. The daemon uses the cache only in jobs on io::WorkQueue::read, which run one at a time, so two
// readers never decode the same frame concurrently. The second reader finds the frame unless the frame was too large,
// has been evicted, or a new manifest has replaced the cache. Read next: snapshot/archive_reader.h.
#pragma once

#include <deque>
#include <map>
#include <optional>
#include <vector>

#include "base/check.h"
#include "snapshot/archive.h"

namespace raftd::snapshot {

/// A bounded cache of verified parts of files. It evicts the part that was added first, regardless of hits: readers
/// move forward, so a part that the slowest reader has just used is the least valuable one.
class ArchiveCache {
public:
    static constexpr uint64_t kBytesMax = 16u << 20;
    static constexpr uint64_t kIndex = UINT64_MAX;

    /// Identifies a part of one encoding of an archive. A file that was repaired or rewritten has other keys, unless
    /// its frames are byte for byte the same.
    struct Key {
        uint64_t index_checksum = 0;  // from the footer; covers the checksum of every frame
        uint64_t part = 0;            // a frame number, or kIndex
        ContentHash hash{};
        auto operator<=>(const Key&) const = default;
    };

    /// Returns the part `key`, or std::nullopt if it is not cached. The view is valid until the next call of add().
    std::optional<ByteView> find(const Key& key) const {
        const auto found = parts_.find(key);
        return found == parts_.end() ? std::nullopt : std::optional<ByteView>(found->second);
    }

    /// Moves `part` into the cache, unless it is too large, and returns its bytes in either case. The view is valid
    /// until the next call of add() or the next change of `part`. Requires that `key` is not cached.
    ByteView add(const Key& key, std::vector<std::byte>& part) {
        if (cost_of(part) > kBytesMax) return part;
        for (bytes_ += cost_of(part); bytes_ > kBytesMax; order_.pop_front())
            bytes_ -= cost_of(parts_.extract(order_.front()).mapped());
        const auto [added, is_new] = parts_.emplace(key, std::exchange(part, {}));
        order_.push_back(key);
        CHECK(is_new);
        CHECK_EQ(parts_.size(), order_.size());
        return added->second;
    }

private:
    static constexpr uint64_t kOverheadBytes = 192;  // a node of parts_, an element of order_ and the heap's headers
    static uint64_t cost_of(const std::vector<std::byte>& part) { return part.capacity() + kOverheadBytes; }

    std::map<Key, std::vector<std::byte>> parts_;
    std::deque<Key> order_;  // oldest first
    uint64_t bytes_ = 0;     // Invariant: the sum of cost_of() over parts_, and at most kBytesMax
};

}  // namespace raftd::snapshot
