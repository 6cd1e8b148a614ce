// A backtracking search for the entries of a hole (H3). Possibly no single member has all the entries, so one
// member's partial result is continued from the others. If no member can continue a partial result, it is
// abandoned: it may come from a log that diverges inside the hole, which only the chain at the end of the
// hole reveals. Performs no I/O. See also daemon/storage/repair.h.
#pragma once

#include <set>
#include <utility>
#include <vector>

#include "daemon/storage/entry_fetcher.h"

namespace raftd::daemon {

/// Chooses which member to ask for the entries of a hole (a corrupt range of the log), and from which
/// position.
class RangeSearch {
public:
    explicit RangeSearch(const EntryRange& empty) : furthest_(empty.at) { attempts_.push_back({empty, {}}); }

    /// Returns the next of `candidates` to ask for the entries after range(), backtracking to a shorter range
    /// if necessary. Returns std::nullopt when all possibilities are exhausted.
    std::optional<NodeId> next_source(const std::vector<NodeId>& candidates);
    /// Returns the partial range that the next request should continue.
    const EntryRange& range() const { return attempts_.back().range; }
    /// Records the incomplete range that `from` supplied. The search continues from its end, unless it adds
    /// no entries or ends at a known dead end.
    void record_partial(NodeId from, EntryRange received);
    /// Returns the furthest log point that any attempt has reached without a gap.
    const LogPoint& furthest() const { return furthest_; }

private:
    struct Attempt {
        EntryRange range;
        std::set<NodeId> tried;
    };
    static std::pair<Index, uint64_t> position_of(const EntryRange& range) { return {range.at.index, range.at.chain}; }

    std::vector<Attempt> attempts_;                   // a stack; each attempt extends the previous one
    std::set<std::pair<Index, uint64_t>> dead_ends_;  // positions that no member could continue
    LogPoint furthest_;
};

}  // namespace raftd::daemon
