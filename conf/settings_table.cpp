#include "conf/settings_table.h"

#include <algorithm>

#include "conf/units.h"

namespace raftd::conf {
namespace {

constexpr uint64_t kKiB = 1u << 10, kMiB = 1u << 20, kGiB = 1u << 30, kTiB = uint64_t{1} << 40;
constexpr uint64_t kMs = 1'000'000, kSecond = 1'000'000'000;

using S = NodeSettings;
constexpr bool kReloadable = true;
// Section, key, field, lowest and highest value, words of a choice, whether the file must have it, a sentence
// for people, and whether SIGHUP is enough.
constexpr Setting kTable[] = {
    {"", "cluster", StringField{[](S& s) -> std::string& { return s.cluster; }}, 0, 0, "", true,
     "the cluster's file, relative to this one"},
    {"", "name", StringField{[](S& s) -> std::string& { return s.name; }}, 0, 0, "", true,
     "which of its members this is"},
    {"", "data_dir", StringField{[](S& s) -> std::string& { return s.data_dir; }}, 0, 0, "", true,
     "the data directory, relative to this file"},

    {"listen", "peer", StringField{[](S& s) -> std::string& { return s.listen_peer; }}, 0, 0, "", false,
     "bind address for members, where it differs from the one in the cluster's file"},
    {"listen", "client", StringField{[](S& s) -> std::string& { return s.listen_client; }}, 0, 0, "", false,
     "bind address for clients, where it differs from the one in the cluster's file"},
    {"listen", "exposure", StringField{[](S& s) -> std::string& { return s.listen_exposure; }}, 0, 0,
     "loopback|unencrypted", false,
     "\"unencrypted\" also lets other machines in without TLS: anyone who reaches the ports can read and "
     "append"},

    {"raft", "heartbeat_interval", DurationField{[](S& s) -> Duration& { return s.raft.heartbeat_interval; }},
     kMs, 10 * kSecond, "", false, "a leader sends to each member at least this often"},
    {"raft", "election_timeout", DurationField{[](S& s) -> Duration& { return s.raft.election_timeout; }},
     10 * kMs, 60 * kSecond, "", false,
     "a leader that is silent for this long is replaced; at least 3 heartbeats"},
    {"raft", "batch_bytes_max", BytesField{[](S& s) -> uint64_t& { return s.raft.batch_bytes_max; }},
     4 * kKiB, 16 * kMiB, "", false,
     "largest batch of records that a client may append at once (or one record, if larger)"},
    {"raft", "in_flight_bytes_max", BytesField{[](S& s) -> uint64_t& { return s.raft.in_flight_bytes_max; }},
     64 * kKiB, kGiB, "", false, "most that is sent to one follower before it answers"},
    {"raft", "clock_skew_max", DurationField{[](S& s) -> Duration& { return s.raft.clock_skew_max; }}, kMs,
     3600 * kSecond, "", false,
     "if the voters' clocks differ by more, the log's time no longer follows the leader's clock"},

    {"log", "record_bytes_max", BytesField{[](S& s) -> uint64_t& { return s.log.record_bytes_max; }}, 1,
     16 * kMiB, "", false, "largest record accepted"},
    {"log", "segment_bytes", BytesField{[](S& s) -> uint64_t& { return s.log.segment_bytes; }}, kMiB, kGiB,
     "", false, "size of a file of the write-ahead log"},
    {"log", "buffer_bytes", BytesField{[](S& s) -> uint64_t& { return s.log.buffer_bytes; }}, kMiB, 4 * kGiB,
     "", false, "recent entries kept in memory"},
    {"log", "disk_free_min", BytesField{[](S& s) -> uint64_t& { return s.log.disk_free_min; }}, kMiB, kTiB,
     "", false, "with less free disk space than this, appends are refused", kReloadable},
    {"log", "disk_free_reserve", BytesField{[](S& s) -> uint64_t& { return s.log.disk_free_reserve; }}, kMiB,
     kTiB, "", false, "disk space kept for what a full disk needs to recover"},
    {"log", "scrub_rate", BytesField{[](S& s) -> uint64_t& { return s.log.scrub_rate; }}, 0, kTiB, "", false,
     "bytes a second read back to find damage early, fewer while the log is busy; 0: none", kReloadable},

    {"snapshot", "wal_keep_bytes", BytesField{[](S& s) -> uint64_t& { return s.snapshot.wal_keep_bytes; }}, 0,
     kTiB, "", false,
     "log files kept after they are archived, for members that are a little behind; after a busy time "
     "older ones of the same size may stay, to be used again",
     kReloadable},
    {"snapshot", "compression", CountField{[](S& s) -> uint32_t& { return s.snapshot.compression; }}, 1, 19,
     "", false, "zstd level of archives; higher is smaller and slower", kReloadable},
    {"snapshot", "transfer_rate", BytesField{[](S& s) -> uint64_t& { return s.snapshot.transfer_rate; }},
     64 * kKiB, kTiB, "", false, "most bytes a second that this member fetches from another one to catch up",
     kReloadable},
    {"snapshot", "transfer_keep_bytes",
     BytesField{[](S& s) -> uint64_t& { return s.snapshot.transfer_keep_bytes; }}, 0, kTiB, "", false,
     "like wal_keep_bytes, while another member fetches a snapshot from this one", kReloadable},

    {"limits", "connections_max", CountField{[](S& s) -> uint32_t& { return s.limits.connections_max; }}, 8,
     65536, "", false,
     "client connections; beyond that, the one that was silent longest is closed. A client gets another one "
     "only while it holds fewer than are still free"},
    {"limits", "tails_max", CountField{[](S& s) -> uint32_t& { return s.limits.tails_max; }}, 1, 65536, "",
     false, "clients that read the log at the same time", kReloadable},
    {"limits", "append_queue_bytes_max",
     BytesField{[](S& s) -> uint64_t& { return s.limits.append_queue_bytes_max; }}, kMiB, 4 * kGiB, "", false,
     "appends of all clients that aren't committed yet; beyond that, clients are told \"busy\"", kReloadable},

    {"tls", "folder", StringField{[](S& s) -> std::string& { return s.tls.folder; }}, 0, 0, "", false,
     "folder with this member's certificate, made by raftctl tls init. With it, everyone needs a certificate "
     "and all traffic is encrypted"},

    {"logging", "level", StringField{[](S& s) -> std::string& { return s.logging.level; }}, 0, 0,
     "error|warn|info|debug", false, "log this level and more important ones", kReloadable},
    {"logging", "format", StringField{[](S& s) -> std::string& { return s.logging.format; }}, 0, 0,
     "text|json", false, "format of log lines", kReloadable},
    {"logging", "file_bytes_max", BytesField{[](S& s) -> uint64_t& { return s.logging.file_bytes_max; }},
     64 * kKiB, kGiB, "", false, "size at which a new raftd.log is begun; one old file is kept", kReloadable},

    {"debug", "faults", BoolField{[](S& s) -> bool& { return s.debug.faults; }}, 0, 0, "", false,
     "for test clusters: lets raftctl fault disturb this member's connections"},
};

std::string format_field(const Setting& setting, NodeSettings& settings) {
    struct Formatter {
        NodeSettings& settings;
        std::string operator()(DurationField field) const {
            return "\"" + format_duration(field(settings)) + "\"";
        }
        std::string operator()(BytesField field) const { return "\"" + format_bytes(field(settings)) + "\""; }
        std::string operator()(CountField field) const { return std::to_string(field(settings)); }
        std::string operator()(BoolField field) const { return field(settings) ? "true" : "false"; }
        std::string operator()(StringField field) const { return toml_quote(field(settings)); }
    };
    return std::visit(Formatter{settings}, setting.field);
}

std::string describe_choices(std::string_view choices) {
    std::string text(choices);
    size_t last = text.rfind('|');
    text.replace(last, 1, " or ");
    for (size_t pos; (pos = text.find('|')) != std::string::npos;) text.replace(pos, 1, ", ");
    return text;
}

}  // namespace

std::span<const Setting> settings_table() { return kTable; }

std::string setting_path(const Setting& setting) {
    return setting.section.empty() ? std::string(setting.key)
                                   : std::string(setting.section) + "." + std::string(setting.key);
}

std::string format_setting_value(const Setting& setting, const NodeSettings& settings) {
    NodeSettings copy = settings;  // the fields' accessors serve the parser too, so they aren't const
    return format_field(setting, copy);
}

std::string format_setting_default(const Setting& setting) {
    return format_setting_value(setting, NodeSettings{});
}

std::string describe_range(const Setting& setting) {
    if (!setting.choices.empty()) return describe_choices(setting.choices);
    if (std::holds_alternative<BoolField>(setting.field)) return "true or false";
    if (setting.max == 0) return "";
    if (std::holds_alternative<DurationField>(setting.field))
        return format_duration(Duration{static_cast<int64_t>(setting.min)}) + " to " +
               format_duration(Duration{static_cast<int64_t>(setting.max)});
    if (std::holds_alternative<BytesField>(setting.field))
        return format_bytes(setting.min) + " to " + format_bytes(setting.max);
    return std::to_string(setting.min) + " to " + std::to_string(setting.max);
}

std::string describe_syntax(const Setting& setting) {
    std::string example = setting.is_required ? "" : format_setting_default(setting);
    if (std::holds_alternative<DurationField>(setting.field)) return "a duration in quotes, like " + example;
    if (std::holds_alternative<BytesField>(setting.field)) return "a size in quotes, like " + example;
    if (std::holds_alternative<CountField>(setting.field)) return "a whole number, like " + example;
    if (std::holds_alternative<BoolField>(setting.field)) return "true or false, without quotes";
    return setting.choices.empty() ? "a text in quotes"
                                   : "one of " + describe_choices(setting.choices) + ", in quotes";
}

std::vector<std::string> find_warnings(const NodeSettings& settings) {
    std::vector<std::string> warnings;
    const LogSettings& log = settings.log;
    const auto warn_if_below = [&warnings](uint64_t value, const char* name, uint64_t minimum,
                                           const char* reason) {
        if (value < minimum)
            warnings.push_back(std::string(name) + " is " + format_bytes(value) + ": " + reason +
                               "; write at least \"" + format_bytes(minimum) + "\"");
    };
    warn_if_below(log.disk_free_reserve, "log.disk_free_reserve", 2 * log.segment_bytes,
                  "a full disk may not recover without room for two files of log.segment_bytes");
    warn_if_below(
        log.disk_free_min, "log.disk_free_min",
        std::max(log.disk_free_reserve, 2 * log.segment_bytes) + log.segment_bytes,
        "appends that were taken may use up log.disk_free_reserve, one file of log.segment_bytes more keeps "
        "it free");
    warn_if_below(settings.limits.append_queue_bytes_max, "limits.append_queue_bytes_max",
                  std::max(settings.raft.batch_bytes_max, settings.log.record_bytes_max) + kKiB,
                  "the largest records and batches allowed would be refused as too large");
    return warnings;
}

std::string render_settings_page() {
    std::string page =
        "# Settings of a member (`raftd.toml`)\n\n"
        "This page is made from the table in `conf/settings_table.cpp`. `raftctl config check FILE` names "
        "every error "
        "with "
        "line and\ncolumn, and `raftctl config show FILE` prints every setting with its value and where that "
        "comes "
        "from. A change takes\neffect at the member's next start, or on `SIGHUP` if the setting says so.\n\n"
        "Each setting has its default and what is allowed. Durations are texts like `\"150ms\"`, `\"2s\"` or "
        "`\"5m\"`, sizes like\n`\"512\"`, `\"64KiB\"` or `\"1MiB\"`.\n";
    std::string_view section = "-";
    for (const Setting& setting : kTable) {
        if (setting.section != section) {
            section = setting.section;
            page += section.empty() ? "\n## At the top\n\n" : "\n## `[" + std::string(section) + "]`\n\n";
        }
        std::string range = describe_range(setting);
        if (!range.empty()) range = " (" + range + ")";
        page += wrap_list_item(
            "- `" + std::string(setting.key) + "` " +
            (setting.is_required ? "(required)" : "= `" + format_setting_default(setting) + "`") + range +
            ": " + std::string(setting.description) + (setting.is_reloadable ? ". *SIGHUP*" : ""));
    }
    return page;
}

}  // namespace raftd::conf
