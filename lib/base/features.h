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

/// Returns the highest level that a gateway or a saver supports, given the field `feature_level` of its request.
/// Version 0.4.0 does not send that field.
constexpr uint32_t feature_level_of_caller(uint32_t field) { return field == 0 ? kFirstFeatureLevel : field; }

/// Returns the error for a `program`, such as "gateway", that supports only the levels up to `supported`.
Error outdated_program_error(std::string_view program, uint32_t supported);

/// Returns the error for data or a program from before kFirstFeatureLevel. `subject` is, for example, "the backup".
Error too_old_error(std::string_view subject);

}  // namespace raftd
