#include "daemon/log/send_windows.h"

#include <algorithm>

namespace raftd::daemon {

void SendWindows::on_sent(NodeId to, Index last, uint64_t bytes) {
    const auto found = followers_.find(to);
    if (found == followers_.end()) return;
    std::deque<Message>& in_flight = found->second.in_flight;
    while (!in_flight.empty() && in_flight.back().last >= last) in_flight.pop_back();  // superseded by this message
    in_flight.push_back({last, bytes});
}

void SendWindows::on_acknowledged(NodeId from, Index match) {
    const auto found = followers_.find(from);
    if (found == followers_.end()) return;
    Follower& follower = found->second;
    for (; !follower.in_flight.empty() && follower.in_flight.front().last <= match; follower.in_flight.pop_front())
        follower.window.add(follower.in_flight.front().bytes, context_.now);
}

void SendWindows::begin_turn() {
    const raft::Core& core = replica_.core();
    const bool is_leader = core.role() == raft::Role::leader;
    if (!is_leader || core.term() != term_) followers_.clear();
    term_ = core.term();
    if (!is_leader) return;

    std::erase_if(followers_, [this](const auto& follower) { return !context_.members.contains(follower.first); });
    for (const auto& [id, member] : context_.members) {
        if (id == context_.dir.identity.id) continue;
        auto found = followers_.find(id);
        if (found == followers_.end())
            found = followers_.emplace(id, Follower{RateWindow(context_.queue_delay())}).first;
        Follower& follower = found->second;

        uint64_t bytes =
            std::min(follower.window.bytes(context_.now), context_.options.settings.raft.in_flight_bytes_max);
        // The core repeats a probe at each heartbeat, and forgets what is in flight after a rejection.
        if (peers_.queued_bytes(id) > bytes) bytes = 0;

        // Small changes are not worth an event, which would also take a place in the black box.
        const auto [low, high] = std::minmax(bytes, follower.core_bytes);
        if (high - low <= high / 8) continue;
        follower.core_bytes = bytes;
        replica_.step(context_.now, raft::ev::SendWindow{id, bytes});
    }
}

}  // namespace raftd::daemon
