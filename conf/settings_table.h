// The one table of a member's settings. The parser, its checks, the generated raftd.toml, `raftctl config
// show` and the docs page are loops over it; a default is what conf/settings.h says.
#pragma once

#include <span>
#include <string>
#include <string_view>
#include <variant>
#include <vector>

#include "conf/settings.h"

namespace raftd::conf {

using DurationField = Duration& (*)(NodeSettings&);
using BytesField = uint64_t& (*)(NodeSettings&);
using CountField = uint32_t& (*)(NodeSettings&);
using BoolField = bool& (*)(NodeSettings&);
using StringField = std::string& (*)(NodeSettings&);

struct Setting {
    std::string_view section;  // "" = top of the file
    std::string_view key;
    std::variant<DurationField, BytesField, CountField, BoolField, StringField> field;
    uint64_t min = 0, max = 0;  // in ns, bytes or units; both 0 for flags and texts
    std::string_view choices;   // of a text: words split by '|'; "" = any
    bool is_required = false;   // must be in the file
    std::string_view description;
    bool is_reloadable = false;  // a running member takes it over on SIGHUP
};
std::span<const Setting> settings_table();

/// `raft.election_timeout`, or the key alone at the top.
std::string setting_path(const Setting& setting);
/// The value as it would stand in the file: "150ms", "64MiB", 4096, "info".
std::string format_setting_value(const Setting& setting, const NodeSettings& settings);
/// The default of a setting in that form.
std::string format_setting_default(const Setting& setting);
/// What the range allows, for errors and docs: `10ms to 1m`, `error, warn, info or debug`.
std::string describe_range(const Setting& setting);
/// What a right value looks like, for errors: `a duration like "100ms"`.
std::string describe_syntax(const Setting& setting);

/// Settings that are allowed and will fail when it matters: each in a sentence, for a warning.
std::vector<std::string> find_warnings(const NodeSettings& settings);

/// docs/settings.md.
std::string render_settings_page();

}  // namespace raftd::conf
