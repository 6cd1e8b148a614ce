// Detects that the gateway is cut off from the leader. A stream without new records cannot tell an idle log
// from a partition, so the gateway repeats an empty linearizable read while streams are open.
// Single-threaded.
#pragma once

#include <optional>

#include "client/session/session.h"

namespace raftd::gateway {

/// Detects a partition between the gateway and the leader by sending periodic linearizable reads.
class LeaderProbe {
public:
    explicit LeaderProbe(client::Session& session) : session_(session) {}

    /// Returns true if a probe that started after `progress` has failed, and no later probe has succeeded.
    /// Probes run only while this function is called regularly.
    bool is_partitioned_since(Instant progress, Instant now) {
        if (!tail_ && now >= std::max(started_at_, progress) + kInterval) {
            started_at_ = now;
            tail_ = session_.open_tail({.from = From::end(), .window_bytes = 1});
        }
        return failed_probe_at_ > progress;
    }

    /// Collects the result of a probe, which fails after the session's timeout. Call this in each turn.
    void run() {
        if (!tail_) return;
        client::TailStream& tail = session_.tail(*tail_);
        client::StreamRecord unused[1];
        if (tail.next(unused) == 0 && !tail.has_ended()) return;

        failed_probe_at_ = tail.failure() ? started_at_ : kDistantPast;
        session_.close_tail(*tail_);
        tail_.reset();
    }

    static constexpr Duration kInterval = seconds(2);

private:
    client::Session& session_;
    std::optional<client::TailId> tail_;
    Instant started_at_ = kDistantPast, failed_probe_at_ = kDistantPast;
};

}  // namespace raftd::gateway
