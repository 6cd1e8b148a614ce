// How long each follower takes to acknowledge entries, as the leader sees it, and how much of that went by
// between the two. `raftctl bench append` shows it, to tell a slow network from a slow disk. Loop thread
// only.
#pragma once

#include <deque>
#include <map>

#include "base/histogram.h"
#include "base/types.h"

namespace raftd::daemon {

class FollowerTimes {
public:
    struct Times {
        Histogram<3> answers;  // of each message with entries: from sending it until they were acknowledged
        Histogram<3> trips;    // of each acknowledgement: that time without what the follower kept it for
        /// The last entry of each message that isn't acknowledged. The core's window bounds them.
        std::deque<std::pair<Index, Instant>> sent;
    };

    void sent(NodeId to, Index last, Instant now) {
        auto& sent = followers_[to].sent;
        while (!sent.empty() && sent.back().first >= last) sent.pop_back();  // they are sent again
        sent.emplace_back(last, now);
    }
    /// `held`: how long the follower says that it had entry `match` before it could answer.
    void acknowledged(NodeId by, Index match, Duration held, Instant now) {
        const auto found = followers_.find(by);
        if (found == followers_.end()) return;
        Times& times = found->second;
        for (; !times.sent.empty() && times.sent.front().first <= match; times.sent.pop_front()) {
            const auto [last, at] = times.sent.front();
            times.answers.add(now - at);
            if (last == match) times.trips.add(now - at - held);
        }
    }
    /// This member's role has changed: what is unanswered stays so.
    void forget_sent() {
        for (auto& [id, times] : followers_) times.sent.clear();
    }
    /// Forgets all followers but those of `members`, a map by id.
    void keep(const auto& members) {
        std::erase_if(followers_, [&](const auto& follower) { return !members.contains(follower.first); });
    }
    const std::map<NodeId, Times>& followers() const { return followers_; }

private:
    std::map<NodeId, Times> followers_;
};

}  // namespace raftd::daemon
