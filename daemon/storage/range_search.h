// Which member to ask for the entries of a hole, and from where on (H3). No member may have all of them: one
// is damaged a bit further on, another one has only the rest. So the others continue what one member gave. It
// is given up when none of them can: it may come from a log that parts from this one inside the hole, and
// only the chain at the hole's end tells. No I/O. Read next: daemon/storage/repair.h.
#pragma once

#include <set>
#include <utility>
#include <vector>

#include "daemon/storage/entry_fetcher.h"

namespace raftd::daemon {

class RangeSearch {
public:
    explicit RangeSearch(const EntryRange& empty) : furthest_(empty.at) { attempts_.push_back({empty, {}}); }

    /// Which of these members to ask next for what follows range(); nothing: all were asked, and none has it.
    std::optional<NodeId> next_source(const std::vector<NodeId>& candidates);
    /// What is to be continued.
    const EntryRange& range() const { return attempts_.back().range; }
    /// This member gave this much, which isn't all.
    void record_partial(NodeId from, EntryRange received);
    /// How far any member had the entries, without a gap.
    const LogPoint& furthest() const { return furthest_; }

private:
    struct Attempt {
        EntryRange range;
        std::set<NodeId> tried;
    };
    static std::pair<Index, uint64_t> position_of(const EntryRange& range) {
        return {range.at.index, range.at.chain};
    }

    std::vector<Attempt> attempts_;                   // each goes on from the one before it
    std::set<std::pair<Index, uint64_t>> dead_ends_;  // no member could continue from there
    LogPoint furthest_;
};

}  // namespace raftd::daemon
