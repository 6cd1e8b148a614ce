#include "raft/progress.h"

#include <algorithm>

namespace raftd::raft {

void LagMeter::on_commit(Index commit, Instant now, Duration precision) {
    if (!commits_.empty() && now - commits_.back().at < precision) {
        commits_.back().last = commit;
        return;
    }

    constexpr size_t kExactCommitsMax = 256;
    if (commits_.size() >= kExactCommitsMax) merge_old_commits(now);
    commits_.push_back({commit, now});
}

/// Merges neighbors that span at most a sixteenth of their age. The number of elements therefore grows only with the
/// logarithm of the lag, and stays in the hundreds for a follower that is down for years.
void LagMeter::merge_old_commits(Instant now) {
    size_t kept = 0;
    for (size_t at = 1; at < commits_.size(); ++at) {
        const Instant end = at + 1 < commits_.size() ? commits_[at + 1].at : now;
        if (end - commits_[kept].at <= (now - end) / 16) {
            commits_[kept].last = commits_[at].last;
        } else {
            ++kept;
            commits_[kept] = commits_[at];
        }
    }
    commits_.resize(kept + 1);
}

void LagMeter::on_match(Index match) {
    commits_.erase(commits_.begin(), std::ranges::upper_bound(commits_, match, {}, &Commit::last));
}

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
    lag_meter.on_match(match);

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
