// Names of producers that were forgotten to make room for others, so that a producer which comes back under
// its name goes on where it was. Of each it keeps a hash, its last number with what became of that, and how
// many records it has appended; of the newest names_max of them. Once one is dropped, a name that isn't here
// may not be new: is_incomplete(). A part of the replicated state. Loop thread only. Read next:
// daemon/state/state.h.
#pragma once

#include <map>
#include <string_view>
#include <unordered_map>

#include "snapshot/state/state_format.h"
#include "snapshot/state/store.h"

namespace raftd::daemon {

using EvictedProducer = snapshot::EvictedProducerRecord;

class EvictedProducers {
public:
    explicit EvictedProducers(uint64_t names_max) : names_max_(names_max) {}

    /// One that appended nothing leaves no trace: it may as well be new.
    void add(std::string_view name, uint64_t last_sequence, uint64_t records,
             const snapshot::BatchResultRecord* newest);
    void remove(std::string_view name);
    /// Drops the oldest names above the bound. Call after each entry that adds some: it may also bring one
    /// back.
    void enforce_limit();
    /// Nothing: it never appended anything, unless is_incomplete().
    const EvictedProducer* find(std::string_view name) const;
    bool is_incomplete() const { return incomplete_; }
    size_t size() const { return names_.size(); }
    uint64_t memory_bytes() const;  // of memory, estimated
    static uint64_t memory_bytes_max(uint64_t names_max);

    // Its part of the store.
    void encode_into(snapshot::StateHeader& header) const;
    void encode_into(snapshot::StoreBatch& content) const;
    /// Loads what a store has; false: that can't be right.
    bool load(const snapshot::StateHeader& header, const std::map<uint64_t, EvictedProducer>& names);

private:
    void drop(uint64_t number);

    uint64_t names_max_;
    uint64_t last_number_ = 0;  // numbers, ever: they say which name is the oldest
    bool incomplete_ = false;
    std::map<uint64_t, EvictedProducer> names_;       // by number
    std::unordered_map<uint64_t, uint64_t> by_hash_;  // number
};

}  // namespace raftd::daemon
