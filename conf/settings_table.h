// The table of member settings. It drives parsing, validation, the generated raftd.toml, `raftctl config
// show` and docs/reference/settings.md. The defaults are defined in conf/settings.h.
#pragma once

#include <span>
#include <string>
#include <string_view>
#include <variant>
#include <vector>

#include "conf/settings.h"

namespace raftd::conf {

/// Accessors that return a reference to one field of NodeSettings. The accessor type determines how the value
/// is parsed and formatted.
using DurationField = Duration& (*)(NodeSettings&);
using BytesField = uint64_t& (*)(NodeSettings&);
using CountField = uint32_t& (*)(NodeSettings&);
using BoolField = bool& (*)(NodeSettings&);
using StringField = std::string& (*)(NodeSettings&);
using ListField = std::vector<std::string>& (*)(NodeSettings&);

/// Describes one setting of raftd.toml: its name, field, allowed values and documentation.
struct Setting {
    std::string_view section;  // empty for a top-level setting
    std::string_view key;
    std::variant<DurationField, BytesField, CountField, BoolField, StringField, ListField> field;
    uint64_t min = 0, max = 0;  // nanoseconds, bytes or a count; both 0 for other types
    std::string_view choices;   // allowed strings, separated by '|'; empty allows any string
    bool is_required = false;
    std::string_view description;
    bool is_reloadable = false;  // applied on SIGHUP, without a restart
};
/// Returns all settings of raftd.toml, grouped by section.
std::span<const Setting> settings_table();

/// Returns the full name of a setting, such as `raft.election_timeout`. A top-level setting has no prefix.
std::string setting_path(const Setting& setting);
/// Returns the value of `setting` in `settings` as a TOML literal, such as "150ms", "64MiB" or 4096.
std::string format_setting_value(const Setting& setting, const NodeSettings& settings);
/// Returns the default value of `setting` as a TOML literal.
std::string format_setting_default(const Setting& setting);
/// Describes the allowed values, such as `10ms to 1m` or `text or json`. Returns an empty string if the
/// setting is unrestricted.
std::string describe_range(const Setting& setting);
/// Describes the expected form of a value for error messages, such as `a duration in quotes, like "100ms"`.
std::string describe_syntax(const Setting& setting);

/// The way in which a value is written in a settings file.
enum class ValueType : uint8_t {
    text,  // a quoted string
    path,  // a quoted string, which is relative to the file
    bare,  // a number or a boolean
    list,  // an array of strings
};
ValueType value_type_of(const Setting& setting);

/// A top-level setting of gateway.toml.
struct GatewayKey {
    std::string_view name;
    ValueType type;
};
/// Returns all settings of gateway.toml, except for the `[kafka.NAME]` tables.
std::span<const GatewayKey> gateway_keys();

/// Returns a warning for each setting that is valid but likely to cause failures, for example on a full disk.
std::vector<std::string> find_warnings(const NodeSettings& settings);

/// Returns the Markdown of docs/reference/settings.md up to the gateway's settings, which are written by hand.
std::string render_settings_page();

}  // namespace raftd::conf
