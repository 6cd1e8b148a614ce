// A cluster.toml without `config_index` comes from a template or from version control, and does not say which
// membership it was derived from. See docs/decisions/0016-declarative-membership.md.
#pragma once

#include "conf/settings.h"

namespace raftd::conf {

/// The value of ClusterSpec::config_index if the file omits it.
inline constexpr uint64_t kNoConfigIndex = UINT64_MAX;

/// A file without `config_index` cannot move a member. After the operator has confirmed a move, raftctl writes this
/// file beside the member's raftd.toml, and the daemon reads it instead. It is a cluster.toml with a `config_index`, so
/// its addresses expire with the next configuration. The file counts only while raftctl holds an exclusive flock() on
/// it, so a command that was killed moves nothing later.
inline constexpr const char* kMoveFile = "move.toml";

inline bool has_config_index(const ClusterSpec& spec) { return spec.config_index != kNoConfigIndex; }

}  // namespace raftd::conf
