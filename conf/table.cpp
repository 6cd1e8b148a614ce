#include "conf/table.h"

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
    {"", "cluster", TextField{[](S& s) -> std::string& { return s.cluster; }}, 0, 0, "", true,
     "the cluster's file, relative to this one"},
    {"", "name", TextField{[](S& s) -> std::string& { return s.name; }}, 0, 0, "", true,
     "which of its members this is"},
    {"", "data_dir", TextField{[](S& s) -> std::string& { return s.data_dir; }}, 0, 0, "", true,
     "the data directory, relative to this file"},

    {"listen", "peer", TextField{[](S& s) -> std::string& { return s.listen_peer; }}, 0, 0, "", false,
     "bind address for members, where it differs from the one in the cluster's file"},
    {"listen", "client", TextField{[](S& s) -> std::string& { return s.listen_client; }}, 0, 0, "", false,
     "bind address for clients, where it differs from the one in the cluster's file"},
    {"listen", "exposure", TextField{[](S& s) -> std::string& { return s.listen_exposure; }}, 0, 0,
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

    {"tls", "folder", TextField{[](S& s) -> std::string& { return s.tls.folder; }}, 0, 0, "", false,
     "folder with this member's certificate, made by raftctl tls init. With it, everyone needs a certificate "
     "and all traffic is encrypted"},

    {"logging", "level", TextField{[](S& s) -> std::string& { return s.logging.level; }}, 0, 0,
     "error|warn|info|debug", false, "log this level and more important ones", kReloadable},
    {"logging", "format", TextField{[](S& s) -> std::string& { return s.logging.format; }}, 0, 0, "text|json",
     false, "format of log lines", kReloadable},
    {"logging", "file_bytes_max", BytesField{[](S& s) -> uint64_t& { return s.logging.file_bytes_max; }},
     64 * kKiB, kGiB, "", false, "size at which a new raftd.log is begun; one old file is kept", kReloadable},

    {"debug", "faults", FlagField{[](S& s) -> bool& { return s.debug.faults; }}, 0, 0, "", false,
     "for test clusters: lets raftctl fault disturb this member's connections"},
};

std::string value_of(const Setting& setting, NodeSettings& settings) {
    struct Text {
        NodeSettings& settings;
        std::string operator()(DurationField field) const { return "\"" + text_of(field(settings)) + "\""; }
        std::string operator()(BytesField field) const {
            return "\"" + text_of_bytes(field(settings)) + "\"";
        }
        std::string operator()(CountField field) const { return std::to_string(field(settings)); }
        std::string operator()(FlagField field) const { return field(settings) ? "true" : "false"; }
        std::string operator()(TextField field) const { return toml_text(field(settings)); }
    };
    return std::visit(Text{settings}, setting.field);
}

std::string choices_text(std::string_view choices) {
    std::string text(choices);
    size_t last = text.rfind('|');
    text.replace(last, 1, " or ");
    for (size_t at; (at = text.find('|')) != std::string::npos;) text.replace(at, 1, ", ");
    return text;
}

}  // namespace

std::span<const Setting> settings_table() { return kTable; }

std::string path_of(const Setting& setting) {
    return setting.section.empty() ? std::string(setting.key)
                                   : std::string(setting.section) + "." + std::string(setting.key);
}

std::string value_text(const Setting& setting, const NodeSettings& settings) {
    NodeSettings copy = settings;  // the fields' accessors serve the parser too, so they aren't const
    return value_of(setting, copy);
}

std::string default_text(const Setting& setting) { return value_text(setting, NodeSettings{}); }

std::string range_text(const Setting& setting) {
    if (!setting.choices.empty()) return choices_text(setting.choices);
    if (std::holds_alternative<FlagField>(setting.field)) return "true or false";
    if (setting.high == 0) return "";
    if (std::holds_alternative<DurationField>(setting.field))
        return text_of(Duration{static_cast<int64_t>(setting.low)}) + " to " +
               text_of(Duration{static_cast<int64_t>(setting.high)});
    if (std::holds_alternative<BytesField>(setting.field))
        return text_of_bytes(setting.low) + " to " + text_of_bytes(setting.high);
    return std::to_string(setting.low) + " to " + std::to_string(setting.high);
}

std::string form_text(const Setting& setting) {
    std::string example = setting.needed ? "" : default_text(setting);
    if (std::holds_alternative<DurationField>(setting.field)) return "a duration in quotes, like " + example;
    if (std::holds_alternative<BytesField>(setting.field)) return "a size in quotes, like " + example;
    if (std::holds_alternative<CountField>(setting.field)) return "a whole number, like " + example;
    if (std::holds_alternative<FlagField>(setting.field)) return "true or false, without quotes";
    return setting.choices.empty() ? "a text in quotes"
                                   : "one of " + choices_text(setting.choices) + ", in quotes";
}

std::vector<std::string> doubts(const NodeSettings& settings) {
    std::vector<std::string> found;
    const LogSettings& log = settings.log;
    const auto doubt = [&found](uint64_t value, const char* name, uint64_t least, const char* reason) {
        if (value < least)
            found.push_back(std::string(name) + " is " + text_of_bytes(value) + ": " + reason +
                            "; write at least \"" + text_of_bytes(least) + "\"");
    };
    doubt(log.disk_free_reserve, "log.disk_free_reserve", 2 * log.segment_bytes,
          "a full disk may not recover without room for two files of log.segment_bytes");
    doubt(
        log.disk_free_min, "log.disk_free_min",
        std::max(log.disk_free_reserve, 2 * log.segment_bytes) + log.segment_bytes,
        "appends that were taken may use up log.disk_free_reserve, one file of log.segment_bytes more keeps "
        "it free");
    doubt(settings.limits.append_queue_bytes_max, "limits.append_queue_bytes_max",
          std::max(settings.raft.batch_bytes_max, settings.log.record_bytes_max) + kKiB,
          "the largest records and batches allowed would be refused as too large");
    return found;
}

std::string settings_page() {
    std::string page =
        "# Settings of a member (`raftd.toml`)\n\n"
        "This page is made from the table in `conf/table.cpp`. `raftctl config check FILE` names every error "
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
        std::string range = range_text(setting);
        if (!range.empty()) range = " (" + range + ")";
        page += filled("- `" + std::string(setting.key) + "` " +
                       (setting.needed ? "(required)" : "= `" + default_text(setting) + "`") + range + ": " +
                       std::string(setting.comment) + (setting.reloadable ? ". *SIGHUP*" : ""));
    }
    return page;
}

}  // namespace raftd::conf
