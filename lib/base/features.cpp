#include "base/features.h"

#ifndef RAFTD_FEATURE_LEVEL
#define RAFTD_FEATURE_LEVEL 3
#endif

namespace raftd {

uint32_t feature_level_max() { return RAFTD_FEATURE_LEVEL; }

}  // namespace raftd
