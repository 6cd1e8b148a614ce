// The values of pb::Erasure::Obstacle::kind, which are also part of the HTTP API and of raftctl's JSON output. A client
// must accept other values. daemon/retention/erasure_judge.h finds the obstacles, and client/erasure.h waits for an
// erasure.
#pragma once

#include <cstdint>
#include <string_view>

namespace raftd::proto {

// The subject of each kind is in its comment.
inline constexpr char kObstacleHold[] = "hold";                       // a cursor
inline constexpr char kObstacleCheckpoint[] = "checkpoint";           // the checkpoint's LSN
inline constexpr char kObstacleUpload[] = "upload";                   // the upload's LSN
inline constexpr char kObstacleSharedArchive[] = "shared_archive";    // the LSN before which to trim the log
inline constexpr char kObstaclePausedRules[] = "paused_rules";        // a topic
inline constexpr char kObstacleCompactionLag[] = "compaction_lag";    // a topic
inline constexpr char kObstacleCompactionOff[] = "compaction_off";    // a topic
inline constexpr char kObstacleMemberDown[] = "member_down";          // a member
inline constexpr char kObstacleMemberBlocked[] = "member_blocked";    // a member
inline constexpr char kObstacleMemberDiverged[] = "member_diverged";  // a member

// The kinds of pb::Erasure::remnants are these and kObstacleCompactionOff. The subject is a topic.
inline constexpr char kRemnantTombstonesKept[] = "tombstones_kept";  // the policy keeps tombstones forever
inline constexpr char kRemnantTombstoneAge[] = "tombstone_age";      // tombstones have yet to expire
inline constexpr char kRemnantNotCompacted[] = "not_compacted";      // a tombstone removes no value
inline constexpr char kRemnantBackups[] = "backups";                 // has no subject

/// The value of pb::Erasure::wait_ms if only an operator can remove an obstacle.
inline constexpr uint64_t kWaitForOperatorMs = UINT64_MAX;

/// Returns true if an obstacle of this `kind` concerns one member, and not the log or a topic.
constexpr bool is_member_obstacle(std::string_view kind) { return kind.starts_with("member_"); }

}  // namespace raftd::proto
