// The legal disks of one moment: all that a power cut may leave, one after another. First with nothing and
// with all of what wasn't synced; then in turns: each part lost alone, then kept alone, and where there are
// few parts every subset; and random ones, with torn sectors and old blocks showing. No disk comes twice.
#pragma once

#include <unordered_set>
#include <vector>

#include "sim/world/storage.h"

namespace raftd::crash {

class CrashStates {
public:
    CrashStates(const sim::SimStorage& source, uint64_t seed) : source_(source), random_(seed) {}

    /// Makes the next one of `disk`, which is a copy of the moment. False: there is no other.
    bool next(sim::SimStorage& disk);
    /// Every subset was made.
    bool is_exhaustive() const { return systematic_done_ && has_few_parts_; }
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
    size_t parts_ = 0;              // that are kept or lost, when all are kept
    size_t next_single_ = 0;        // the next one to be lost alone, then kept alone
    bool is_new_ = false;           // the last attempt is a disk that wasn't there before
    bool has_few_parts_ = false;    // so few parts that every subset is made
    bool systematic_done_ = false;  // no more by rule
    bool random_done_ = false;      // no more by chance
    std::vector<bool> kept_;        // of the subset made last
    std::unordered_set<uint64_t> seen_;
    uint64_t torn_ = 0;
};

}  // namespace raftd::crash
