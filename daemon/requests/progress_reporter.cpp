#include "daemon/requests/progress_reporter.h"

#include <algorithm>

#include "proto/frame.h"

namespace raftd::daemon {

/// Returns the time between two reports, which must be well below the time after which a client abandons a silent
/// member.
Duration ProgressReporter::interval() const {
    return std::min(context_.options.settings.raft.election_timeout / 4, milliseconds(250));
}

void ProgressReporter::report_to(ClientConn& conn) {
    if (!conn.accepts_progress || context_.now < conn.progress_sent_at + interval()) return;
    conn.progress_sent_at = context_.now;

    const proto::Progress fixed{sizeof fixed, 0};
    clients_.send(conn.id, proto::make_frame(proto::FrameType::progress, 0, proto::fixed_bytes(fixed)));
}

void ProgressReporter::on_receiving(ClientConn& conn) {
    if (replica_.core().role() == raft::Role::leader) report_to(conn);
}

void ProgressReporter::on_follower_advancing(NodeId follower) {
    const auto member = context_.members.find(follower);
    is_advancing_ |= member != context_.members.end() && !member->second.learner;
}

void ProgressReporter::end_turn() {
    const raft::Core& core = replica_.core();
    const bool has_committed = core.commit() > commit_;
    const bool has_advanced = has_committed || is_advancing_;

    // The log is slow if one entry takes long, or if many quick ones form a long queue.
    const Duration waited = std::max(context_.now - committed_at_, appends_.window().backlog_age());
    const bool is_slow = waited >= interval() || appends_.window().waiting_bytes() != 0;
    const bool is_idle = core.commit() == core.last();

    commit_ = core.commit();
    is_advancing_ = false;
    if (has_committed || is_idle) committed_at_ = context_.now;

    const bool is_due = core.role() == raft::Role::leader && context_.now >= reported_at_ + interval();
    if (!is_due || !is_slow || !has_advanced) return;

    reported_at_ = context_.now;
    clients_.for_each([this](ClientConn& conn) {
        if (conn.in_flight_bytes + conn.waiting_appends + conn.open_requests != 0) report_to(conn);
    });
    for (const io::ConnId id : tails_.conns_awaiting_read_index())
        if (ClientConn* conn = clients_.find(id)) report_to(*conn);
}

}  // namespace raftd::daemon
