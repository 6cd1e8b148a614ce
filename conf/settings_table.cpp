#include "conf/settings_table.h"

#include <algorithm>

#include "base/format.h"
#include "conf/units.h"

namespace raftd::conf {
namespace {

constexpr uint64_t kKiB = 1u << 10, kMiB = 1u << 20, kGiB = 1u << 30, kTiB = uint64_t{1} << 40;
constexpr uint64_t kMs = 1'000'000, kSecond = 1'000'000'000;

using S = NodeSettings;
constexpr bool kReloadable = true;
// Columns: section, key, field, minimum, maximum, choices, required, description, reloadable on SIGHUP.
constexpr Setting kTable[] = {
    {"", "cluster", StringField{[](S& s) -> std::string& { return s.cluster; }}, 0, 0, "", true,
     "path of cluster.toml, relative to this file"},
    {"", "name", StringField{[](S& s) -> std::string& { return s.name; }}, 0, 0, "", true,
     "name of this member in cluster.toml"},
    {"", "data_dir", StringField{[](S& s) -> std::string& { return s.data_dir; }}, 0, 0, "", true,
     "path of the data directory, relative to this file"},

    {"listen", "peer", StringField{[](S& s) -> std::string& { return s.listen_peer; }}, 0, 0, "", false,
     "bind address for peer connections, if different from the address in cluster.toml"},
    {"listen", "client", StringField{[](S& s) -> std::string& { return s.listen_client; }}, 0, 0, "", false,
     "bind address for client connections, if different from the address in cluster.toml"},
    {"listen", "exposure", StringField{[](S& s) -> std::string& { return s.listen_exposure; }}, 0, 0,
     "loopback|unencrypted", false,
     "\"unencrypted\" accepts remote connections without TLS, so anyone who can reach the ports can read and "
     "append records"},
    {"listen", "users", ListField{[](S& s) -> std::vector<std::string>& { return s.listen_users; }}, 0, 0, "", false,
     "without TLS, the local users whom the member and its gateway serve on loopback addresses, besides their own "
     "user, root and the owner of this file: names, numeric IDs, or \"*\" for everyone. They have all permissions"},

    {"raft", "heartbeat_interval", DurationField{[](S& s) -> Duration& { return s.raft.heartbeat_interval; }}, kMs,
     10 * kSecond, "", false, "maximum interval between messages from the leader to each member"},
    {"raft", "election_timeout", DurationField{[](S& s) -> Duration& { return s.raft.election_timeout; }}, 10 * kMs,
     60 * kSecond, "", false,
     "how long the leader can be silent before an election starts; at least 3 heartbeat intervals"},
    {"raft", "batch_bytes_max", BytesField{[](S& s) -> uint64_t& { return s.raft.batch_bytes_max; }}, 4 * kKiB,
     16 * kMiB, "", false, "maximum size of a batch that a client can append; a single record can be larger"},
    {"raft", "in_flight_bytes_max", BytesField{[](S& s) -> uint64_t& { return s.raft.in_flight_bytes_max; }}, 64 * kKiB,
     kGiB, "", false, "maximum amount of unacknowledged data sent to one follower"},
    {"raft", "clock_skew_max", DurationField{[](S& s) -> Duration& { return s.raft.clock_skew_max; }}, kMs,
     3600 * kSecond, "", false,
     "if the voters' clocks differ by more than this, log timestamps stop following the leader's clock"},

    {"log", "record_bytes_max", BytesField{[](S& s) -> uint64_t& { return s.log.record_bytes_max; }}, 1, 16 * kMiB, "",
     false, "maximum size of a record"},
    {"log", "segment_bytes", BytesField{[](S& s) -> uint64_t& { return s.log.segment_bytes; }}, kMiB, kGiB, "", false,
     "size to which the segment files of the write-ahead log grow"},
    {"log", "buffer_bytes", BytesField{[](S& s) -> uint64_t& { return s.log.buffer_bytes; }}, kMiB, 4 * kGiB, "", false,
     "memory for caching recent entries"},
    {"log", "disk_free_min", BytesField{[](S& s) -> uint64_t& { return s.log.disk_free_min; }}, kMiB, kTiB, "", false,
     "appends are rejected when free disk space falls below this", kReloadable},
    {"log", "disk_free_reserve", BytesField{[](S& s) -> uint64_t& { return s.log.disk_free_reserve; }}, kMiB, kTiB, "",
     false, "disk space that only recovery from a full disk may use"},
    {"log", "scrub_rate", BytesField{[](S& s) -> uint64_t& { return s.log.scrub_rate; }}, 0, kTiB, "", false,
     "bytes per second read in the background to detect corruption, reduced under load; 0 disables scrubbing",
     kReloadable},
    {"log", "index_keys", BoolField{[](S& s) -> bool& { return s.log.index_keys; }}, 0, 0, "", false,
     "if false, reads by key scan the log, and key conditions and IDs are refused"},

    {"snapshot", "wal_keep_bytes", BytesField{[](S& s) -> uint64_t& { return s.snapshot.wal_keep_bytes; }}, 0, kTiB, "",
     false,
     "total size of the segments retained after archiving so that lagging members can catch up; after heavy "
     "load, up to this much additional space may be kept for recycling; an idle member releases both",
     kReloadable},
    {"snapshot", "compression", CountField{[](S& s) -> uint32_t& { return s.snapshot.compression; }}, 1, 19, "", false,
     "zstd compression level for archives; higher levels are slower but compress better", kReloadable},
    {"snapshot", "clean_delay", DurationField{[](S& s) -> Duration& { return s.snapshot.clean_delay; }}, 100 * kMs,
     600'000 * kMs, "", false,
     "how long an archive stays complete before the deleted records of topics may be removed from it; the other "
     "delays of cleaning and erasure are multiples of this",
     kReloadable},
    {"snapshot", "transfer_rate", BytesField{[](S& s) -> uint64_t& { return s.snapshot.transfer_rate; }}, 64 * kKiB,
     kTiB, "", false, "maximum bytes per second at which this member downloads a snapshot", kReloadable},
    {"snapshot", "transfer_keep_bytes", BytesField{[](S& s) -> uint64_t& { return s.snapshot.transfer_keep_bytes; }}, 0,
     kTiB, "", false, "total size of the segments retained while another member downloads a snapshot from this member",
     kReloadable},

    {"limits", "connections_max", CountField{[](S& s) -> uint32_t& { return s.limits.connections_max; }}, 8, 65536, "",
     false,
     "maximum number of client connections; at the limit, the connection that has been idle longest is "
     "closed. A client can open another connection only if it holds fewer connections than there are free "
     "slots"},
    {"limits", "tails_max", CountField{[](S& s) -> uint32_t& { return s.limits.tails_max; }}, 1, 65536, "", false,
     "maximum number of concurrent readers", kReloadable},
    {"limits", "append_queue_bytes_max", BytesField{[](S& s) -> uint64_t& { return s.limits.append_queue_bytes_max; }},
     kMiB, 4 * kGiB, "", false,
     "maximum total size of uncommitted appends from all clients; further appends are rejected as \"busy\"",
     kReloadable},

    {"tls", "dir", StringField{[](S& s) -> std::string& { return s.tls.dir; }}, 0, 0, "", false,
     "directory with this member's certificate: the files from raftctl tls init, or tls.crt, tls.key and ca.crt from "
     "another certificate authority (CA). If set, all traffic is encrypted and every peer and client needs a "
     "certificate"},
    {"tls", "members", StringField{[](S& s) -> std::string& { return s.tls.members; }}, 0, 0, "", false,
     "required with another CA: the host names that may be members, such as \"*.raftd.example.org\", separated by "
     "commas. Their certificates also have the admin permission",
     kReloadable},
    {"tls", "gateways", StringField{[](S& s) -> std::string& { return s.tls.gateways; }}, 0, 0, "", false,
     "with another CA: the host names of standalone gateways, as NAME or NAME=PERMISSIONS, separated by commas",
     kReloadable},
    {"tls", "clients", StringField{[](S& s) -> std::string& { return s.tls.clients; }}, 0, 0, "", false,
     "with another CA: the host names of clients, such as \"app.example.org=append+read\", separated by commas",
     kReloadable},

    {"logging", "level", StringField{[](S& s) -> std::string& { return s.logging.level; }}, 0, 0,
     "error|warn|info|debug", false, "minimum severity of logged messages", kReloadable},
    {"logging", "format", StringField{[](S& s) -> std::string& { return s.logging.format; }}, 0, 0, "text|json", false,
     "format of log lines", kReloadable},
    {"logging", "file_bytes_max", BytesField{[](S& s) -> uint64_t& { return s.logging.file_bytes_max; }}, 64 * kKiB,
     kGiB, "", false, "size at which raftd.log is rotated; one old file is kept", kReloadable},

    {"debug", "faults", BoolField{[](S& s) -> bool& { return s.debug.faults; }}, 0, 0, "", false,
     "allows fault injection with `raftctl fault`; for test clusters only"},
};

constexpr GatewayKey kGatewayKeys[] = {
    {"hosts", ValueType::list},
    {"origins", ValueType::list},
    {"certificate", ValueType::path},
    {"key", ValueType::path},
    {"signing_secret_file", ValueType::path},
    {"memory_bytes_max", ValueType::text},
    {"connections_max", ValueType::bare},
    {"caller_connections_max", ValueType::bare},
    {"caller_streams_max", ValueType::bare},
    {"caller_buffer_bytes_max", ValueType::text},
    {"body_timeout", ValueType::text},
    {"kafka_partitions", ValueType::bare},
    {"kafka_auto_create_topics", ValueType::bare},
    {"broker_id", ValueType::bare},
};

std::string describe_choices(std::string_view choices) {
    std::string text(choices);
    size_t last = text.rfind('|');
    text.replace(last, 1, " or ");
    for (size_t pos = text.find('|'); pos != std::string::npos; pos = text.find('|')) text.replace(pos, 1, ", ");
    return text;
}

}  // namespace

std::span<const Setting> settings_table() { return kTable; }

std::string setting_path(const Setting& setting) {
    return setting.section.empty() ? std::string(setting.key)
                                   : std::string(setting.section) + "." + std::string(setting.key);
}

std::string format_setting_value(const Setting& setting, const NodeSettings& settings) {
    NodeSettings copy = settings;  // copied because the field accessors are not const
    struct Formatter {
        NodeSettings& settings;
        std::string operator()(DurationField field) const { return "\"" + format_duration(field(settings)) + "\""; }
        std::string operator()(BytesField field) const { return "\"" + format_bytes(field(settings)) + "\""; }
        std::string operator()(CountField field) const { return std::to_string(field(settings)); }
        std::string operator()(BoolField field) const { return field(settings) ? "true" : "false"; }
        std::string operator()(StringField field) const { return toml_quote(field(settings)); }
        std::string operator()(ListField field) const {
            std::string items;
            for (const std::string& item : field(settings)) items += (items.empty() ? "" : ", ") + toml_quote(item);
            return "[" + items + "]";
        }
    };
    return std::visit(Formatter{copy}, setting.field);
}

std::string format_setting_default(const Setting& setting) { return format_setting_value(setting, NodeSettings{}); }

std::string describe_range(const Setting& setting) {
    if (!setting.choices.empty()) return describe_choices(setting.choices);
    if (std::holds_alternative<BoolField>(setting.field)) return "true or false";
    if (setting.max == 0) return "";
    if (std::holds_alternative<DurationField>(setting.field))
        return fmt::format("{} to {}", format_duration(Duration{static_cast<int64_t>(setting.min)}),
                           format_duration(Duration{static_cast<int64_t>(setting.max)}));
    if (std::holds_alternative<BytesField>(setting.field))
        return fmt::format("{} to {}", format_bytes(setting.min), format_bytes(setting.max));
    return fmt::format("{} to {}", setting.min, setting.max);
}

std::string describe_syntax(const Setting& setting) {
    std::string example = setting.is_required ? "" : format_setting_default(setting);
    if (std::holds_alternative<DurationField>(setting.field)) return "a duration in quotes, like " + example;
    if (std::holds_alternative<BytesField>(setting.field)) return "a size in quotes, like " + example;
    if (std::holds_alternative<CountField>(setting.field)) return "an integer, like " + example;
    if (std::holds_alternative<BoolField>(setting.field)) return "true or false, without quotes";
    if (std::holds_alternative<ListField>(setting.field)) return R"(a list like ["alice", "bob"])";
    return setting.choices.empty() ? "a string in quotes"
                                   : fmt::format("one of {}, in quotes", describe_choices(setting.choices));
}

ValueType value_type_of(const Setting& setting) {
    if (std::holds_alternative<CountField>(setting.field) || std::holds_alternative<BoolField>(setting.field))
        return ValueType::bare;
    if (std::holds_alternative<ListField>(setting.field)) return ValueType::list;
    return setting.key.ends_with("dir") ? ValueType::path : ValueType::text;
}

std::span<const GatewayKey> gateway_keys() { return kGatewayKeys; }

std::vector<std::string> find_warnings(const NodeSettings& settings) {
    std::vector<std::string> warnings;
    const LogSettings& log = settings.log;
    const auto warn_if_below = [&warnings](uint64_t value, const char* name, uint64_t minimum, const char* reason) {
        if (value < minimum)
            warnings.push_back(fmt::format("{} is {}: {}; use at least \"{}\"", name, format_bytes(value), reason,
                                           format_bytes(minimum)));
    };

    warn_if_below(log.disk_free_reserve, "log.disk_free_reserve", 2 * log.segment_bytes,
                  "recovering from a full disk can require space for two segments (log.segment_bytes)");
    warn_if_below(log.disk_free_min, "log.disk_free_min",
                  std::max(log.disk_free_reserve, 2 * log.segment_bytes) + log.segment_bytes,
                  "accepted appends can use up the space reserved by log.disk_free_reserve unless there is "
                  "space for one more segment (log.segment_bytes)");
    warn_if_below(settings.limits.append_queue_bytes_max, "limits.append_queue_bytes_max",
                  std::max(settings.raft.message_bytes(), settings.log.record_bytes_max) + kKiB,
                  "the largest allowed records and batches would be rejected as too large");
    return warnings;
}

std::string render_settings_page() {
    std::string page =
        "# Settings\n\n"
        "This page lists the settings of a member (`raftd.toml`), and then [those of a gateway](#gateway-settings).\n"
        "The member's part is generated from `conf/settings_table.cpp`.\n\n"
        "`raftctl config check FILE` reports every error with its line and column. `raftctl config show "
        "FILE` prints the value\n"
        "and source of every setting. Changes take effect when the member restarts. Settings marked *SIGHUP* "
        "are also reloaded\n"
        "when the member receives that signal.\n\n"
        "Durations are strings such as `\"150ms\"`, `\"2s\"` or `\"5m\"`. Sizes are strings such as "
        "`\"512\"`, `\"64KiB\"` or `\"1MiB\"`.\n\n"
        "A settings file has [limits](#input-limits), and cannot be a named pipe or a device.\n";

    std::string_view section = "-";
    for (const Setting& setting : kTable) {
        if (setting.section != section) {
            section = setting.section;
            page += section.empty() ? "\n## Top-level settings\n\n" : fmt::format("\n## `[{}]`\n\n", section);
        }

        std::string range = describe_range(setting);
        if (!range.empty()) range = " (" + range + ")";
        const std::string value =
            setting.is_required ? "(required)" : fmt::format("= `{}`", format_setting_default(setting));
        page += wrap_list_item(fmt::format("- `{}` {}{}: {}{}", setting.key, value, range, setting.description,
                                           setting.is_reloadable ? ". *SIGHUP*" : ""));
    }
    return page;
}

}  // namespace raftd::conf
