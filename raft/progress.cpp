#include "raft/progress.h"

#include <algorithm>

namespace raftd::raft {

void Progress::become_probe(Index next_index) {
    mode = FollowerMode::probe;
    next = std::max(next_index, match + 1);
    inflights.clear();
    probe_sent = false;
    has_unacked = false;
    fetch_id = 0;
    fetched = {};
}

void Progress::become_stream() {
    mode = FollowerMode::stream;
    next = std::max(next, match + 1);
    probe_sent = false;
    blocked_at = Index{};
}

void Progress::become_snapshot() {
    become_probe(next);
    mode = FollowerMode::snapshot;
    is_send_due = true;
}

bool Progress::on_ack(Index acked, uint64_t leader_round, Instant now) {
    if (acked <= match) return false;

    match = acked;
    match_round = leader_round;
    next = std::max(next, match + 1);
    inflights.release_upto(match);

    has_unacked = match + 1 < next;
    unacked_since = now;
    return true;
}

void Progress::on_sent(Index last, uint64_t bytes, Instant now) {
    if (!has_unacked) unacked_since = now;
    has_unacked = true;
    if (mode == FollowerMode::probe) return;  // `next` advances only when the probe is acknowledged
    inflights.push(last, bytes);
    next = last + 1;
}

}  // namespace raftd::raft
