// Applies a changed settings file to a running member (SIGHUP).
#pragma once

#include <string>
#include <vector>

#include "conf/settings.h"

namespace raftd::conf {

/// The names of the settings that changed in a reload, such as `logging.level`.
struct ReloadResult {
    std::vector<std::string> applied;
    std::vector<std::string> needs_restart;  // take effect at the next start
};

/// Copies each reloadable setting from `updated` into `running`. Returns the names of all settings that
/// differed, split into those that were applied and those that require a restart.
ReloadResult apply_reloadable(NodeSettings& running, const NodeSettings& updated);

}  // namespace raftd::conf
