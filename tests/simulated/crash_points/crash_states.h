// Generates the disk states that a power loss can leave at one crash point. The first two states lose and
// keep all unsynced data. After that, systematic and random states alternate. The systematic states lose each
// part alone, then keep each part alone, and then cover every subset if there are few parts. The random
// states include torn sectors and stale blocks.
#pragma once

#include <unordered_set>
#include <vector>

#include "sim/world/storage.h"

namespace raftd::crash {

/// An iterator over the distinct crash states of `source`, which must outlive the iterator.
class CrashStates {
public:
    CrashStates(const sim::SimStorage& source, uint64_t seed) : source_(source), random_(seed) {}

    /// Overwrites `disk` with the next crash state. Returns false if no states remain.
    bool next(sim::SimStorage& disk);
    /// Returns true if every subset of the unsynced parts has been generated.
    bool is_exhaustive() const { return systematic_done_ && has_few_parts_; }
    /// Returns the number of generated states that have a torn sector.
    uint64_t torn() const { return torn_; }

private:
    class Choices;

    void crash_with(sim::SimStorage& disk, Choices& choices);
    void crash_keeping_all(sim::SimStorage& disk);
    bool next_subset(sim::SimStorage& disk);
    bool next_single(sim::SimStorage& disk);
    bool next_random(sim::SimStorage& disk);

    const sim::SimStorage& source_;
    Random random_;
    uint64_t generated_ = 0;
    size_t parts_ = 0;              // number of keep-or-lose decisions when all parts are kept
    size_t next_single_ = 0;        // the next part to lose alone or, after that, to keep alone
    bool is_new_ = false;           // the last attempt produced a new state
    bool has_few_parts_ = false;    // there are few enough parts to generate every subset
    bool systematic_done_ = false;  // the systematic states are exhausted
    bool random_done_ = false;      // the random states are exhausted
    std::vector<bool> kept_;        // the most recent subset
    std::unordered_set<uint64_t> seen_;
    uint64_t torn_ = 0;
};

}  // namespace raftd::crash
