// Edits cluster.toml and raftd.toml as text, preserving the comments, order and spacing of all other lines.
#pragma once

#include <string>

#include "base/result.h"
#include "conf/settings.h"

namespace raftd::conf {

/// Returns the cluster.toml `text`, updated to the members and config_index of `spec`. Deletes the blocks of
/// removed members, appends blocks for new members and rewrites changed keys in place. A new member that
/// reuses a name also reuses that name's block. Returns Errc::bad_input if `text` is invalid or its layout
/// cannot be edited.
Result<std::string> edit_cluster_toml(const std::string& text, const ClusterSpec& spec);

/// A string-valued setting in raftd.toml: `key = "value"` under `[section]`, or at the top if `section` is empty.
struct StringSetting {
    std::string section, key, value;
};
/// Returns the raftd.toml `text` with `setting` applied. Rewrites an existing key in place, inserts a missing
/// key into its section, and appends the section if necessary. Returns Errc::bad_input if the text is invalid
/// before or after the edit.
Result<std::string> edit_node_toml(const std::string& text, const StringSetting& setting);

}  // namespace raftd::conf
