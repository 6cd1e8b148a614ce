// A cache of the seek points of recently read sealed segments.
#pragma once

#include <list>
#include <memory>
#include <unordered_map>
#include <vector>

#include "wal/format.h"

namespace raftd::wal {

/// The seek points of one segment, ordered by offset.
using SparseIndex = std::vector<SeekPoint>;

/// An LRU cache of sparse indexes by segment ID, limited to `bytes_max` bytes. Must be used only on the event
/// loop thread.
class SparseIndexCache {
public:
    explicit SparseIndexCache(uint64_t bytes_max) : bytes_max_(bytes_max) {}
    /// Returns the cached index of a segment and marks it as recently used. Returns nullptr on a cache miss.
    std::shared_ptr<const SparseIndex> find(uint64_t segment_id);
    /// Adds or replaces the index of a segment, and evicts the least recently used other indexes if the cache
    /// is over its limit.
    void insert(uint64_t segment_id, std::shared_ptr<const SparseIndex> seek_points);
    void erase(uint64_t segment_id);
    uint64_t bytes() const { return bytes_; }

private:
    struct CacheEntry {
        uint64_t segment_id;
        std::shared_ptr<const SparseIndex> seek_points;
    };
    static uint64_t entry_bytes(const CacheEntry& entry) {
        return sizeof(CacheEntry) + entry.seek_points->size() * sizeof(SeekPoint);
    }

    uint64_t bytes_max_, bytes_ = 0;
    std::list<CacheEntry> lru_;  // most recently used first
    std::unordered_map<uint64_t, std::list<CacheEntry>::iterator> by_segment_id_;
};

}  // namespace raftd::wal
