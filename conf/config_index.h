// A cluster.toml without `config_index` comes from a template or from version control, and does not say which
// membership it was derived from. See docs/internals/design.md#the-cluster-file.
#pragma once

#include "conf/settings.h"

namespace raftd::conf {

/// The value of ClusterSpec::config_index if the file omits it.
inline constexpr uint64_t kNoConfigIndex = UINT64_MAX;

inline bool has_config_index(const ClusterSpec& spec) { return spec.config_index != kNoConfigIndex; }

}  // namespace raftd::conf
