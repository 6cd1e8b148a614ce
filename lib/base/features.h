// The cluster's feature level, which determines what the log may contain. The level is replicated state and
// is raised by a command. A leader uses a new level only after applying that command. A member stops before
// it applies an unknown entry or an unsupported level, because its state would otherwise diverge (H17).
#pragma once

#include <cstdint>
#include <string_view>

#include "base/result.h"

namespace raftd {

/// The feature level of version 0.4.0, which is the oldest version that this one can read or connect to.
inline constexpr uint32_t kFirstFeatureLevel = 4;

/// Returns the highest feature level that this build supports. Tests simulate other versions by compiling
/// features.cpp with a different RAFTD_FEATURE_LEVEL.
uint32_t feature_level_max();

/// Returns the error for data or a program from before kFirstFeatureLevel. `subject` is, for example, "the backup".
Error too_old_error(std::string_view subject);

}  // namespace raftd
