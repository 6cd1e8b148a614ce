// Marks of sealed segments that were read lately, within a bound of bytes. Loop thread only.
#pragma once

#include <list>
#include <memory>
#include <unordered_map>
#include <vector>

#include "wal/format.h"

namespace raftd::wal {

using SparseIndex = std::vector<SeekPoint>;

class SparseIndexCache {
public:
    explicit SparseIndexCache(uint64_t bytes_max) : bytes_max_(bytes_max) {}
    /// Nothing when they aren't here. Marks that are found move to the front.
    std::shared_ptr<const SparseIndex> find(uint64_t segment_id);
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
    std::list<CacheEntry> lru_;  // newest use first
    std::unordered_map<uint64_t, std::list<CacheEntry>::iterator> by_segment_id_;
};

}  // namespace raftd::wal
