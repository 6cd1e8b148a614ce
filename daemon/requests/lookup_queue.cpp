#include "daemon/requests/lookup_queue.h"

#include "base/check.h"
#include "daemon/requests/key_checks.h"

namespace raftd::daemon {

void LookupQueue::push(ClientConn& conn, ReceivedAppend append, uint64_t bytes) {
    waiting_bytes_ += bytes;
    lines_[conn.id].push_back({std::move(append), clients_.admit_append(conn, bytes)});
}

std::vector<ReceivedAppend> LookupQueue::pop(bool is_forced) {
    const auto can_leave = [is_forced](const Item& item) {
        return is_forced || !item.append.checks || item.append.checks->running_lookups == 0;
    };

    std::vector<ReceivedAppend> appends;
    for (auto& [id, line] : lines_) {
        if (!can_leave(line.front())) continue;
        ClientConn& conn = *clients_.find(id);
        for (; !line.empty() && can_leave(line.front()); line.pop_front()) {
            waiting_bytes_ -= line.front().claim.amount();
            conn.in_flight_bytes -= line.front().claim.amount();
            appends.push_back(std::move(line.front().append));
        }
        clients_.update_backpressure(conn);
    }
    std::erase_if(lines_, [](const auto& line) { return line.second.empty(); });
    return appends;
}

void LookupQueue::on_client_closed(const ClientConn& conn) {
    const auto line = lines_.find(conn.id);
    if (line == lines_.end()) return;
    for (const Item& item : line->second) waiting_bytes_ -= item.claim.amount();
    lines_.erase(line);
}

bool LookupQueue::check_invariants() const {
    CHECK_EQ(waiting_bytes_ == 0, lines_.empty());
    return true;
}

}  // namespace raftd::daemon
