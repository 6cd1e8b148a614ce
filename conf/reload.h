// What a running member takes over from a changed settings file (SIGHUP).
#pragma once

#include <string>
#include <vector>

#include "conf/settings.h"

namespace raftd::conf {

/// Names of settings that differ, as in `logging.level`.
struct ReloadResult {
    std::vector<std::string> applied;
    std::vector<std::string> needs_restart;  // differ, but only count at the next start
};

/// Copies into `running` what differs in `fresh` and is reloadable by the table.
ReloadResult apply_reloadable(NodeSettings& running, const NodeSettings& updated);

}  // namespace raftd::conf
