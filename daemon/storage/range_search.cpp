#include "daemon/storage/range_search.h"

#include <algorithm>

namespace raftd::daemon {

std::optional<NodeId> RangeSearch::next_source(const std::vector<NodeId>& candidates) {
    for (;;) {
        Attempt& last = attempts_.back();
        auto found = std::ranges::find_if(candidates, [&](NodeId id) { return !last.tried.contains(id); });
        if (found != candidates.end()) {
            last.tried.insert(*found);
            return *found;
        }

        // No member can continue this range, so go back to the previous one.
        if (attempts_.size() == 1) return std::nullopt;
        dead_ends_.insert(position_of(last.range));
        attempts_.pop_back();
    }
}

void RangeSearch::record_partial(NodeId from, EntryRange received) {
    if (received.at.index > furthest_.index) furthest_ = received.at;
    if (received.at.index <= range().at.index || dead_ends_.contains(position_of(received))) return;
    attempts_.push_back({std::move(received), {from}});
}

}  // namespace raftd::daemon
