// What the replicated state says about the records that an erasure has yet to remove. Obstacles only explain why an
// erasure does not finish; their absence proves nothing. Performs no I/O.
//
// Read next: daemon/retention/erasure_judge.h, which decides whether an erasure is done.
#pragma once

#include <vector>

#include "proto/control.pb.h"
#include "state/state.h"

namespace raftd::daemon {

/// A topic that is or was compacted, and that may have superseded records despite the current plan.
struct UncompactedTopic {
    TopicId id = kNoTopic;
    Lsn from{};  // the plan removes only the records that a record before this LSN supersedes
    bool is_compacted = false;

    /// Returns true if the topic may keep records that `ticket` covers. A ticket for all topics omits those whose
    /// compaction had ended before the request. The state does not say when it ended, so any change of policies after
    /// the request, as of `policies_changed`, counts as the one that ended it.
    bool keeps_records_of(const pb::ErasureTicket& ticket, Index policies_changed) const;
};
/// Returns all such topics. Visits each topic once.
std::vector<UncompactedTopic> find_uncompacted_topics(const state::State& state);

/// What keeps the dead records before some LSN in the log's archives.
struct LogObstacles {
    std::vector<uint64_t> checkpoints{};  // IDs, also of uploads
    std::string hold{};                   // a cursor's name; only with a plan
    Lsn archive_end{};                    // only without a plan: the log has yet to be trimmed before this LSN
};
/// Returns what keeps the dead records before `before`. Visits each cursor of the log once.
LogObstacles find_log_obstacles(const state::State& state, Lsn before);

/// Adds the result of find_log_obstacles() to `erasure`. Returns a value for Erasure::wait_ms.
uint64_t add_log_obstacles(const state::State& state, Lsn before, pb::Erasure& erasure);

/// The most topics that add_topic_obstacles() names.
inline constexpr int kTopicObstaclesMax = 10;
/// Adds to `erasure` the topics that a plan with the lags of `step` would not compact far enough for `ticket`. Returns
/// a value for Erasure::wait_ms as of the log time `now_ms`. Visits each topic once.
uint64_t add_topic_obstacles(const state::State& state, const pb::ErasureTicket& ticket, const pb::Clean& step,
                             LogTime now_ms, pb::Erasure& erasure);

/// The parts of a pb::Erasure::Obstacle.
struct ObstacleText {
    const char* kind;
    std::string subject, message, hint;
};
/// Appends an obstacle to `erasure`.
void add_obstacle(pb::Erasure& erasure, const ObstacleText& text);

}  // namespace raftd::daemon
