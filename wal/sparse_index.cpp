#include "wal/sparse_index.h"

namespace raftd::wal {

std::shared_ptr<const SparseIndex> SparseIndexCache::find(uint64_t segment_id) {
    auto it = by_segment_id_.find(segment_id);
    if (it == by_segment_id_.end()) return nullptr;
    lru_.splice(lru_.begin(), lru_, it->second);
    return it->second->seek_points;
}

void SparseIndexCache::insert(uint64_t segment_id, std::shared_ptr<const SparseIndex> seek_points) {
    erase(segment_id);
    lru_.push_front({segment_id, std::move(seek_points)});
    by_segment_id_[segment_id] = lru_.begin();
    bytes_ += entry_bytes(lru_.front());
    while (bytes_ > bytes_max_ && lru_.size() > 1) erase(lru_.back().segment_id);
}

void SparseIndexCache::erase(uint64_t segment_id) {
    auto it = by_segment_id_.find(segment_id);
    if (it == by_segment_id_.end()) return;
    bytes_ -= entry_bytes(*it->second);
    lru_.erase(it->second);
    by_segment_id_.erase(it);
}

}  // namespace raftd::wal
