// Flow control for replication. The leader measures the rate at which each follower acknowledges entries, which covers
// both its link and its disk, and gives the Raft core a window for that rate. A heartbeat or a vote therefore never
// waits behind much more than Context::queue_delay() and one entry. Loop thread only.
#pragma once

#include <deque>
#include <map>

#include "base/transfer.h"
#include "daemon/log/replica.h"
#include "daemon/peers/peers.h"

namespace raftd::daemon {

/// Passes raft::ev::SendWindow to the core whenever the window of a follower changes noticeably.
class SendWindows final : public Component {
public:
    SendWindows(Context& context, Replica& replica, const Peers& peers)
        : Component(context), replica_(replica), peers_(peers) {}

    /// Records that `bytes` of entries, which end at `last`, were sent to follower `to`.
    void on_sent(NodeId to, Index last, uint64_t bytes);
    /// Records that follower `from` has acknowledged the entries up to `match`.
    void on_acknowledged(NodeId from, Index match);
    void begin_turn() override;

private:
    struct Message {
        Index last;
        uint64_t bytes;
    };
    struct Follower {
        RateWindow window;
        std::deque<Message> in_flight{};   // in log order; bounded by the window
        uint64_t core_bytes = UINT64_MAX;  // the window that the core has
    };

    Replica& replica_;
    const Peers& peers_;
    Term term_{};  // of `followers_`; the core forgets its windows when it steps down
    std::map<NodeId, Follower> followers_;
};

}  // namespace raftd::daemon
