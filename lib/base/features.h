// The cluster's feature level, which determines what the log may contain. The level is replicated state and
// is raised by a command. A leader uses a new level only after applying that command. A member stops before
// it applies an unknown entry or an unsupported level, because its state would otherwise diverge (H17).
#pragma once

#include <cstdint>
#include <string_view>

#include "base/result.h"

namespace raftd {

/// The feature level of version 0.4.0, which is the oldest version whose data this one can read.
inline constexpr uint32_t kFirstFeatureLevel = 4;
/// The feature level of the previous release, which is the oldest version that can run next to this one.
inline constexpr uint32_t kPreviousFeatureLevel = 6;

/// Returns the highest feature level that this build supports. Tests simulate other versions by compiling
/// features.cpp with a different RAFTD_FEATURE_LEVEL.
uint32_t feature_level_max();

/// Returns the level that a member, gateway or saver must support to work with a cluster that has `cluster_level`.
constexpr uint32_t required_feature_level(uint32_t cluster_level) {
    return cluster_level > kPreviousFeatureLevel ? cluster_level : kPreviousFeatureLevel;
}

/// Returns the error for a `program`, such as "gateway", that is too old for the cluster.
Error outdated_program_error(std::string_view program);

/// Returns the error for data from before kFirstFeatureLevel. `subject` is, for example, "the backup".
Error too_old_error(std::string_view subject);

}  // namespace raftd
