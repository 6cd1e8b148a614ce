#include "view/metrics.h"

#include <algorithm>
#include <charconv>
#include <cmath>
#include <limits>
#include <map>
#include <set>

#include "view/text.h"

namespace raftd::view {
namespace {

double to_double(uint64_t value) { return static_cast<double>(value); }
/// To the microsecond; a plain division leaves digits that mean nothing.
double ms_to_seconds(double ms) { return std::round(ms * 1000) / 1e6; }

/// What a member that answers says of itself.
struct StatusGauge {
    const char* name;
    double (*value)(const pb::Status& status);
    const char* help;
};
using StatusRef = const pb::Status&;
constexpr StatusGauge kStatusGauges[] = {
    {"raftd_uptime_seconds", [](StatusRef s) { return ms_to_seconds(to_double(s.uptime_ms())); },
     "Time since its start."},
    {"raftd_leader", [](StatusRef s) { return s.role() == "leader" ? 1.0 : 0.0; }, "1: it leads."},
    {"raftd_term", [](StatusRef s) { return to_double(s.term()); }, "Term that it is in."},
    {"raftd_first_lsn", [](StatusRef s) { return to_double(s.first_lsn()); },
     "First record that is still there."},
    {"raftd_commit_lsn", [](StatusRef s) { return to_double(s.commit_lsn()); }, "Last committed record."},
    {"raftd_last_lsn", [](StatusRef s) { return to_double(s.last_lsn()); }, "Last record of its log."},
    {"raftd_commit_index", [](StatusRef s) { return to_double(s.commit_index()); }, "Last committed entry."},
    {"raftd_last_index", [](StatusRef s) { return to_double(s.last_index()); }, "Last entry of its log."},
    {"raftd_applied_index", [](StatusRef s) { return to_double(s.applied_index()); },
     "Last entry applied to the replicated state."},
    {"raftd_snapshot_lsn", [](StatusRef s) { return to_double(s.snapshot_lsn()); },
     "Last record in its newest snapshot; 0: none yet."},
    {"raftd_wal_bytes", [](StatusRef s) { return to_double(s.wal_bytes()); }, "Size of its write-ahead log."},
    {"raftd_archive_bytes", [](StatusRef s) { return to_double(s.archive_bytes()); },
     "Size of its archives of the log."},
    {"raftd_state_file_bytes", [](StatusRef s) { return to_double(s.state_file_bytes()); },
     "Size of the replicated state in its newest snapshot."},
    {"raftd_disk_free_bytes", [](StatusRef s) { return to_double(s.disk_free_bytes()); },
     "Free room on the disk of its data directory."},
    {"raftd_sync_p99_seconds", [](StatusRef s) { return ms_to_seconds(s.sync_p99_ms()); },
     "Time that 99 of 100 recent syncs of the log took at most."},
    {"raftd_sync_max_seconds", [](StatusRef s) { return ms_to_seconds(s.sync_max_ms()); },
     "Longest time from a write of the log to its sync, since its start."},
    {"raftd_unsynced_seconds", [](StatusRef s) { return ms_to_seconds(to_double(s.unsynced_ms())); },
     "Age of the oldest write that isn't synced; 0: none waits."},
    {"raftd_clients", [](StatusRef s) { return to_double(s.clients()); },
     "Connections of clients, the one that asks for this included."},
    {"raftd_tails", [](StatusRef s) { return to_double(s.tails()); }, "Readers of the log that it serves."},
    {"raftd_producers", [](StatusRef s) { return to_double(s.producers()); },
     "Producers that are registered."},
    {"raftd_cursors", [](StatusRef s) { return to_double(s.cursors()); }, "Cursors that the cluster keeps."},
};

/// A counter of daemon/clients/status_requests.cpp, under its name there.
struct CounterInfo {
    const char* key;
    const char* name;
    const char* help;
};
constexpr CounterInfo kCounters[] = {
    {"turns", "raftd_turns_total", "Turns of its loop."},
    {"events", "raftd_events_total", "Events that its loop took in: frames, finished writes, connections."},
    {"appends", "raftd_appends_total", "Batches that it took as leader."},
    {"append_bytes", "raftd_append_bytes_total", "Bytes of the batches that it took as leader."},
    {"appends_refused", "raftd_appends_refused_total",
     "Batches refused: none of their records were committed."},
    {"appends_unknown", "raftd_appends_unknown_total", "Batches whose outcome it didn't know."},
    {"appends_repeated", "raftd_appends_repeated_total", "Batches sent again after they had been committed."},
    {"tail_bytes", "raftd_tail_bytes_total", "Bytes of the log sent to readers."},
    {"tail_frames", "raftd_tail_frames_total", "Frames sent to readers."},
    {"peer_messages_in", "raftd_peer_messages_in_total", "Messages from other members."},
    {"peer_messages_out", "raftd_peer_messages_out_total", "Messages to other members."},
    {"peer_frames_bad", "raftd_peer_frames_bad_total", "Frames of other members that made no sense."},
    {"archived_bytes", "raftd_archived_bytes_total", "Bytes of the log that went into archives."},
    {"archive_yields", "raftd_archive_yields_total", "Times that archiving made way for appends."},
    {"files_sent_bytes", "raftd_files_sent_bytes_total", "Bytes of snapshot files sent to other members."},
    {"scrub_passes", "raftd_scrub_passes_total", "Times that it has read back all its files."},
    {"scrub_bytes", "raftd_scrub_bytes_total", "Bytes of its files read back to find damage."},
    {"scrub_damages", "raftd_scrub_damages_total", "Damage found by reading back files."},
    {"repaired_holes", "raftd_repaired_holes_total", "Damaged ranges of the log that were repaired."},
    {"repaired_entries", "raftd_repaired_entries_total", "Damaged entries that were repaired."},
    {"repaired_files", "raftd_repaired_files_total", "Damaged snapshot files that were repaired."},
    {"log_reads", "raftd_log_reads_total", "Reads of the log that went to files, and not to memory."},
    {"late_sends", "raftd_late_sends_total", "Messages to members that waited for a read of the log."},
    {"chain_mismatches", "raftd_chain_mismatches_total", "Differences seen between its log and another's."},
    {"elections", "raftd_elections_total", "Elections that it won."},
    {"wal_groups", "raftd_wal_groups_total", "Groups written to the write-ahead log."},
    {"wal_group_entries", "raftd_wal_group_entries_total", "Entries written to the write-ahead log."},
    {"wal_syncs", "raftd_wal_syncs_total", "Syncs of the write-ahead log."},
    {"wal_bytes_written", "raftd_wal_written_bytes_total", "Bytes written to the write-ahead log."},
    {"wal_rolls", "raftd_wal_rolls_total", "Segments of the write-ahead log that were begun."},
    {"wal_cuts", "raftd_wal_cuts_total", "Times that the end of its log was replaced by a leader's."},
    {"wal_marker_groups", "raftd_wal_marker_groups_total", "Closing markers, written when the log rests."},
};
constexpr const char* kScrubPercent =
    "scrub_percent";  // listed with the counters, but isn't one: it starts again at 0

using Labels = std::vector<std::pair<std::string, std::string>>;

class MetricsBuilder {
public:
    MetricsBuilder(const ClusterView& view, const std::string& member_name) : cluster_(view.name) {
        for (const MemberView& member : view.members)
            if (member_name.empty() || member.name == member_name) members_.push_back(&member);
    }

    /// `value`: of a member, or nothing.
    template <class Value>
    MetricFamily& add(std::string name, std::string help, Value value) {
        MetricFamily& family = families_.emplace_back(
            MetricFamily{std::move(name), std::move(help), false, std::vector<MetricSample>()});
        for (const MemberView* member : members_)
            if (std::optional<double> found = value(*member))
                family.samples.push_back({member_labels(*member), *found});
        return family;
    }
    template <class Value>
    MetricFamily& add_from_status(std::string name, std::string help, Value value) {
        return add(std::move(name), std::move(help), [&](const MemberView& member) {
            return member.status ? std::optional<double>(value(*member.status)) : std::nullopt;
        });
    }
    void add_build_info();
    void add_alarms();
    void add_counters();
    std::vector<MetricFamily> take_families() { return std::move(families_); }

private:
    void add_counter(const std::string& key, std::string name, std::string help);
    Labels member_labels(const MemberView& member) const {
        return {{"cluster", escape_unprintable(cluster_)}, {"member", escape_unprintable(member.name)}};
    }

    std::string cluster_;
    std::vector<const MemberView*> members_;
    std::vector<MetricFamily> families_;
};

void MetricsBuilder::add_build_info() {
    MetricFamily family{"raftd_build_info", "Always 1; its program's version.", false, {}};
    for (const MemberView* member : members_) {
        if (!member->status) continue;
        Labels labels = member_labels(*member);
        labels.emplace_back("version", escape_unprintable(member->status->version()));
        family.samples.push_back({std::move(labels), 1});
    }
    families_.push_back(std::move(family));
}

/// By their first word: what follows it (a file, a difference that grows) would make a series of each change.
void MetricsBuilder::add_alarms() {
    MetricFamily family{
        "raftd_alarm", "How many alarms of this name are raised; absent: none is.", false, {}};
    for (const MemberView* member : members_) {
        if (!member->status) continue;
        std::map<std::string, double> counts;
        for (const std::string& alarm : member->status->alarms())
            ++counts[std::string(split_alarm(alarm).name)];
        for (const auto& [name, count] : counts) {
            Labels labels = member_labels(*member);
            labels.emplace_back("name", escape_unprintable(name));
            family.samples.push_back({std::move(labels), count});
        }
    }
    families_.push_back(std::move(family));
}

void MetricsBuilder::add_counter(const std::string& key, std::string name, std::string help) {
    auto value = [&key](const MemberView& member) -> std::optional<double> {
        if (!member.status) return std::nullopt;
        const auto found = member.status->counters().find(key);
        if (found == member.status->counters().end()) return std::nullopt;
        return to_double(found->second);
    };
    add(std::move(name), std::move(help), value).is_counter = true;
}

void MetricsBuilder::add_counters() {
    std::set<std::string> unknown;
    for (const MemberView* member : members_)
        if (member->status)
            for (const auto& [key, value] : member->status->counters()) unknown.insert(key);
    unknown.erase(kScrubPercent);
    for (const CounterInfo& counter : kCounters) {
        add_counter(counter.key, counter.name, counter.help);
        unknown.erase(counter.key);
    }
    for (const std::string& key : unknown)
        add_counter(key, "raftd_" + key + "_total", "The counter " + key + " of raftctl debug dump.");
}

/// Line breaks and backslashes always, quotes in the value of a label only.
std::string escape_prometheus(std::string_view text, bool quotes) {
    std::string out;
    for (char c : text) {
        if (c == '\\' || (quotes && c == '"')) out += '\\';
        if (c == '\n')
            out += "\\n";
        else
            out += c;
    }
    return out;
}

/// The shortest digits that read back as the same number, never with an exponent: people read this too.
std::string format_sample_value(double value) {
    char digits[std::numeric_limits<double>::max_exponent10 + 32];
    auto [end, status] = std::to_chars(digits, digits + sizeof digits, value, std::chars_format::fixed);
    return status == std::errc() ? std::string(digits, end) : "NaN";
}

}  // namespace

std::vector<MetricFamily> collect_metrics(const ClusterView& view, const std::string& member_name) {
    MetricsBuilder metrics(view, member_name);
    using Value = std::optional<double>;
    metrics.add("raftd_up", "1: it answers.", [](const MemberView& m) -> Value { return m.status ? 1 : 0; });
    metrics.add("raftd_connected", "1: it leads, or the leader hears it.",
                [](const MemberView& m) -> Value { return m.is_connected ? 1 : 0; });
    metrics.add("raftd_gateway_up",
                "1 if the member's gateway responds, otherwise 0. Absent if it cannot be checked.",
                [&](const MemberView& m) -> Value {
                    const auto gateway = std::ranges::find(view.gateways, m.name, &GatewayView::member);
                    if (gateway == view.gateways.end() || gateway->state == GatewayView::State::unknown)
                        return {};
                    return gateway->state == GatewayView::State::up ? 1 : 0;
                });
    metrics.add(
        "raftd_lag_records", "Records that it is behind the leader's last one.",
        [](const MemberView& m) { return m.lag_records ? Value(to_double(*m.lag_records)) : Value(); });
    metrics.add_build_info();
    metrics.add_alarms();
    for (const StatusGauge& gauge : kStatusGauges)
        metrics.add_from_status(gauge.name, gauge.help, gauge.value);
    metrics.add_from_status("raftd_scrub_ratio",
                            "Part of its files that the present reading back has done, 0 to 1.",
                            [](const pb::Status& status) {
                                const auto found = status.counters().find(kScrubPercent);
                                return found == status.counters().end() ? 0 : to_double(found->second) / 100;
                            });
    metrics
        .add_from_status("raftd_starts_total", "Starts of the member since it was made.",
                         [](const pb::Status& s) { return to_double(s.boot()); })
        .is_counter = true;
    metrics.add_counters();
    return metrics.take_families();
}

std::string format_prometheus(const std::vector<MetricFamily>& families) {
    std::string text;
    for (const MetricFamily& family : families) {
        text += "# HELP " + family.name + " " + escape_prometheus(family.help, false) + "\n";
        text += "# TYPE " + family.name + (family.is_counter ? " counter\n" : " gauge\n");
        for (const MetricSample& sample : family.samples) {
            std::string labels;
            for (const auto& [name, value] : sample.labels)
                labels += (labels.empty() ? "" : ",") + name + "=\"" + escape_prometheus(value, true) + "\"";
            text += family.name + (labels.empty() ? "" : "{" + labels + "}") + " " +
                    format_sample_value(sample.value) + "\n";
        }
    }
    return text;
}

}  // namespace raftd::view
