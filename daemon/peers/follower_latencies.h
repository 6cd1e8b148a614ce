// How long each follower takes to acknowledge entries, as the leader sees it, and how much of that went by
// between the two. `raftctl bench append` shows it, to tell a slow network from a slow disk. Loop thread
// only.
#pragma once

#include <deque>
#include <map>

#include "base/histogram.h"
#include "base/types.h"

namespace raftd::daemon {

class FollowerLatencies {
public:
    struct Latencies {
        Histogram<3> acks;  // of each message with entries: from sending it until they were acknowledged
        Histogram<3> round_trips;  // of each acknowledgement: that time without what the follower kept it for
        /// The last entry of each message that isn't acknowledged. The core's window bounds them.
        std::deque<std::pair<Index, Instant>> in_flight;
    };

    void on_sent(NodeId to, Index last, Instant now) {
        auto& in_flight = followers_[to].in_flight;
        while (!in_flight.empty() && in_flight.back().first >= last)
            in_flight.pop_back();  // they are sent again
        in_flight.emplace_back(last, now);
    }
    /// `held`: how long the follower says that it had entry `match` before it could answer.
    void on_acknowledged(NodeId from, Index match, Duration held, Instant now) {
        const auto found = followers_.find(from);
        if (found == followers_.end()) return;
        Latencies& latencies = found->second;
        for (; !latencies.in_flight.empty() && latencies.in_flight.front().first <= match;
             latencies.in_flight.pop_front()) {
            const auto [last, at] = latencies.in_flight.front();
            latencies.acks.add(now - at);
            if (last == match) latencies.round_trips.add(now - at - held);
        }
    }
    /// This member's role has changed: what is unanswered stays so.
    void clear_in_flight() {
        for (auto& [id, latencies] : followers_) latencies.in_flight.clear();
    }
    /// Forgets all followers but those of `members`, a map by id.
    void retain_only(const auto& members) {
        std::erase_if(followers_, [&](const auto& follower) { return !members.contains(follower.first); });
    }
    const std::map<NodeId, Latencies>& followers() const { return followers_; }

private:
    std::map<NodeId, Latencies> followers_;
};

}  // namespace raftd::daemon
