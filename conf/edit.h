// Edits cluster.toml and raftd.toml as text, so that comments, order and spacing of all else stay byte for
// byte.
#pragma once

#include <string>

#include "base/result.h"
#include "conf/settings.h"

namespace raftd::conf {

/// The text with `spec`'s members and config_index: blocks of removed members are deleted, new ones are
/// appended, keys that differ are rewritten in place. A member that takes over a name takes over its block.
/// Errors: bad_input (the text can't be parsed).
Result<std::string> edit_cluster_toml(const std::string& text, const ClusterSpec& spec);

struct StringSetting {
    std::string section, key, value;
};
/// The text of a raftd.toml with this setting: rewritten in place, else put first into its section, which
/// comes at the end when there is none. Errors: bad_input (the text can't be parsed).
Result<std::string> edit_node_toml(const std::string& text, const StringSetting& setting);

}  // namespace raftd::conf
