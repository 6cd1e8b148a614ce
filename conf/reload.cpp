#include "conf/reload.h"

#include "conf/settings_table.h"

namespace raftd::conf {

ReloadResult apply_reloadable(NodeSettings& running, const NodeSettings& updated) {
    ReloadResult result;
    NodeSettings source = updated;  // copied because the field accessors are not const
    for (const Setting& setting : settings_table()) {
        if (format_setting_value(setting, running) == format_setting_value(setting, updated)) continue;
        (setting.is_reloadable ? result.applied : result.needs_restart).push_back(setting_path(setting));
        if (!setting.is_reloadable) continue;
        std::visit([&](auto field) { field(running) = field(source); }, setting.field);
    }
    return result;
}

}  // namespace raftd::conf
