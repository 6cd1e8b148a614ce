// Tells clients that what they wait for is slow but advancing, which restarts their timeouts. A client cannot see this
// by itself: its batch may wait behind another client's, and its pings are not read while its connection is paused.
// Only the leader reports, and only on evidence, so a cluster that is stuck still lets its clients time out. Loop
// thread only.
#pragma once

#include "daemon/requests/append_service.h"
#include "daemon/tails/tail_service.h"

namespace raftd::daemon {

/// Sends frames of the type proto::FrameType::progress to the clients that accept them.
class ProgressReporter final : public Component {
public:
    ProgressReporter(Context& context, const Replica& replica, Clients& clients, const AppendService& appends,
                     const TailService& tails)
        : Component(context), replica_(replica), clients_(clients), appends_(appends), tails_(tails) {}

    /// Reports to `conn` that its own frame is still arriving.
    void on_receiving(ClientConn& conn);
    /// Records that `follower` has received or synced a part of the entries that it has not acknowledged.
    void on_follower_advancing(NodeId follower);
    /// Reports to the waiting clients if the log is slow and has advanced in this turn.
    void end_turn() override;

private:
    Duration interval() const;
    void report_to(ClientConn& conn);

    const Replica& replica_;
    Clients& clients_;
    const AppendService& appends_;
    const TailService& tails_;
    Index commit_{};             // at the end of the last turn
    Instant committed_at_{};     // when the commit index last advanced or was at the end of the log
    bool is_advancing_ = false;  // a voter has reported progress in this turn
    Instant reported_at_ = kDistantPast;
};

}  // namespace raftd::daemon
