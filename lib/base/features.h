// The cluster's feature level: what its logs may hold. It is replicated (a command raises it). A member that
// meets an entry that it doesn't know, or a level above its own program's, stops before it applies it: its
// state would differ from the others'. A leader uses a level only once it is applied (H17).
#pragma once

#include <cstdint>

namespace raftd {

// 1  as of 0.1.0
// 2  Once a trim has passed a cursor's hold that was over its limit, that hold stays ended.

/// The newest level that this program supports. Tests build a newer program from the same source, by
/// RAFTD_FEATURE_LEVEL at features.cpp.
uint32_t feature_level_max();

}  // namespace raftd
