#include "view/metrics.h"

#include <algorithm>
#include <charconv>
#include <cmath>
#include <limits>
#include <map>
#include <set>

#include "base/format.h"
#include "base/uuid.h"
#include "view/backup.h"
#include "view/limits.h"
#include "view/text.h"
#include "view/writers.h"

namespace raftd::view {
namespace {

double to_double(uint64_t value) { return static_cast<double>(value); }
/// Converts to seconds, rounded to a microsecond to avoid floating-point noise in the output.
double ms_to_seconds(double ms) { return std::round(ms * 1000) / 1e6; }

/// A gauge that is computed from a member's status.
struct StatusGauge {
    const char* name;
    double (*value)(const pb::Status& status);
    const char* help;
};
using StatusRef = const pb::Status&;
constexpr StatusGauge kStatusGauges[] = {
    {"raftd_uptime_seconds", [](StatusRef s) { return ms_to_seconds(to_double(s.uptime_ms())); },
     "Time since the member started."},
    {"raftd_leader", [](StatusRef s) { return s.role() == "leader" ? 1.0 : 0.0; },
     "1 if the member is the leader, otherwise 0."},
    {"raftd_term", [](StatusRef s) { return to_double(s.term()); }, "Current Raft term."},
    {"raftd_first_lsn", [](StatusRef s) { return to_double(s.first_lsn()); },
     "LSN at which a read of the entire log starts. Topics with their own retention can have earlier records."},
    {"raftd_records", [](StatusRef s) { return to_double(count_records(s)); },
     "Number of available records. An upper bound if topics have their own retention, or were trimmed or deleted."},
    {"raftd_data_bytes", [](StatusRef s) { return to_double(s.data_bytes()); },
     "Approximate uncompressed size of the available records."},
    {"raftd_commit_lsn", [](StatusRef s) { return to_double(s.commit_lsn()); }, "LSN of the last committed record."},
    {"raftd_last_lsn", [](StatusRef s) { return to_double(s.last_lsn()); },
     "LSN of the last record in the member's log."},
    {"raftd_commit_index", [](StatusRef s) { return to_double(s.commit_index()); },
     "Index of the last committed entry."},
    {"raftd_last_index", [](StatusRef s) { return to_double(s.last_index()); },
     "Index of the last entry in the member's log."},
    {"raftd_applied_index", [](StatusRef s) { return to_double(s.applied_index()); },
     "Index of the last entry applied to the replicated state."},
    {"raftd_snapshot_lsn", [](StatusRef s) { return to_double(s.snapshot_lsn()); },
     "LSN of the last record in the newest snapshot, or 0 if there is no snapshot."},
    {"raftd_wal_bytes", [](StatusRef s) { return to_double(s.wal_bytes()); }, "Size of the write-ahead log."},
    {"raftd_archive_bytes", [](StatusRef s) { return to_double(s.archive_bytes()); },
     "Total size of the log archives."},
    {"raftd_kept_file_bytes", [](StatusRef s) { return to_double(s.kept_file_bytes()); },
     "Total size of the files that have replaced archives, because retention has removed some of their records."},
    {"raftd_finished_round", [](StatusRef s) { return to_double(s.finished_round()); },
     "The last round of cleaning that the member has finished."},
    {"raftd_state_file_bytes", [](StatusRef s) { return to_double(s.state_file_bytes()); },
     "Size of the replicated state in the newest snapshot."},
    {"raftd_disk_free_bytes", [](StatusRef s) { return to_double(s.disk_free_bytes()); },
     "Free space on the file system of the data directory."},
    {"raftd_disk_size_bytes", [](StatusRef s) { return to_double(s.disk_size_bytes()); },
     "Size of the file system of the data directory."},
    {"raftd_disk_available_bytes", [](StatusRef s) { return to_double(s.disk_available_bytes()); },
     "Space that appends can still use before they are refused."},
    {"raftd_sync_p99_seconds", [](StatusRef s) { return ms_to_seconds(s.sync_p99_ms()); },
     "99th percentile latency of recent log syncs."},
    {"raftd_sync_max_seconds", [](StatusRef s) { return ms_to_seconds(s.sync_max_ms()); },
     "Longest time from a log write to its sync since the member started."},
    {"raftd_unsynced_seconds", [](StatusRef s) { return ms_to_seconds(to_double(s.unsynced_ms())); },
     "Age of the oldest unsynced write, or 0 if there is none."},
    {"raftd_clients", [](StatusRef s) { return to_double(s.clients()); },
     "Open client connections, including the one that collects these metrics."},
    {"raftd_tails", [](StatusRef s) { return to_double(s.tails()); }, "Active log readers."},
    {"raftd_producers", [](StatusRef s) { return to_double(s.producers()); }, "Registered producers."},
    {"raftd_cursors", [](StatusRef s) { return to_double(s.cursors()); }, "Cursors stored in the cluster."},
    {"raftd_topics", [](StatusRef s) { return to_double(s.topics()); }, "Topics in the cluster."},
};

/// Maps the key of a counter in daemon/requests/status_requests.cpp to its metric name and help text.
struct CounterInfo {
    const char* key;
    const char* name;
    const char* help;
};
constexpr CounterInfo kCounters[] = {
    {"turns", "raftd_turns_total", "Event loop iterations."},
    {"events", "raftd_events_total", "Events processed by the event loop: frames, completed writes and connections."},
    {"appends", "raftd_appends_total", "Batches accepted as leader."},
    {"append_bytes", "raftd_append_bytes_total", "Bytes in the batches accepted as leader."},
    {"appends_refused", "raftd_appends_refused_total", "Batches refused: none of their records were committed."},
    {"appends_unknown", "raftd_appends_unknown_total", "Batches whose outcome was reported as unknown."},
    {"appends_repeated", "raftd_appends_duplicate_total",
     "Duplicate batches received after the original was committed."},
    {"tail_bytes", "raftd_tail_bytes_total", "Bytes of the log sent to readers."},
    {"tail_frames", "raftd_tail_frames_total", "Frames sent to readers."},
    {"peer_messages_in", "raftd_peer_messages_in_total", "Messages received from other members."},
    {"peer_messages_out", "raftd_peer_messages_out_total", "Messages sent to other members."},
    {"peer_frames_bad", "raftd_peer_frames_bad_total", "Invalid frames received from other members."},
    {"archived_bytes", "raftd_archived_bytes_total", "Bytes of the log that were archived."},
    {"kept_bytes_written", "raftd_kept_bytes_written_total",
     "Uncompressed bytes that the member has rewritten to remove deleted records from its files."},
    {"archive_yields", "raftd_archive_yields_total", "Number of times archiving paused to give priority to appends."},
    {"files_sent_bytes", "raftd_files_sent_bytes_total", "Bytes of snapshot files sent to other members."},
    {"transfer_steps", "raftd_transfer_steps_total",
     "File chunks, and parts of long messages, received from other members."},
    {"scrub_passes", "raftd_scrub_passes_total", "Completed scrub passes over all of the member's files."},
    {"scrub_bytes", "raftd_scrub_bytes_total", "Bytes read by the scrubber to check for corruption."},
    {"scrub_damages", "raftd_scrub_corruptions_total", "Corruptions found by the scrubber."},
    {"repaired_holes", "raftd_repaired_holes_total", "Corrupt log ranges that were repaired."},
    {"repaired_entries", "raftd_repaired_entries_total", "Corrupt entries that were repaired."},
    {"repaired_files", "raftd_repaired_files_total", "Corrupt snapshot files that were repaired."},
    {"snapshots_installed_in_place", "raftd_snapshots_installed_in_place_total",
     "Snapshots installed for a repair, keeping the log."},
    {"adoptions", "raftd_adoptions_total", "Times that an installation replaced older files early to free disk space."},
    {"log_reads", "raftd_log_reads_total", "Log reads served from disk instead of memory."},
    {"late_sends", "raftd_delayed_sends_total", "Messages to other members that were delayed by a log read."},
    {"chain_mismatches", "raftd_chain_mismatches_total",
     "Mismatches detected between this member's log and another member's."},
    {"elections", "raftd_elections_total", "Elections won."},
    {"wal_groups", "raftd_wal_groups_total", "Entry groups written to the write-ahead log (group commit)."},
    {"wal_group_entries", "raftd_wal_group_entries_total", "Entries written to the write-ahead log."},
    {"wal_syncs", "raftd_wal_syncs_total", "Syncs of the write-ahead log."},
    {"wal_bytes_written", "raftd_wal_written_bytes_total", "Bytes written to the write-ahead log."},
    {"wal_rolls", "raftd_wal_rolls_total", "Write-ahead log segments started."},
    {"wal_cuts", "raftd_wal_truncations_total", "Log truncations caused by conflicting entries from a leader."},
    {"wal_marker_groups", "raftd_wal_marker_groups_total", "Closing markers written while the log was idle."},
};
/// This value is reported among the counters, but it is a gauge that resets after each scrub pass.
constexpr const char* kScrubPercent = "scrub_percent";

using Labels = std::vector<std::pair<std::string, std::string>>;

class MetricsBuilder {
public:
    explicit MetricsBuilder(const ClusterView& view) : view_(view) { select({}); }

    /// Limits the metrics that are added from now on to the member `member_name`, unless the name is empty.
    void select(const std::string& member_name) {
        members_.clear();
        // During a replacement, two members have the same name. A series must be unique, so the old member counts.
        for (const MemberView& member : view_.members)
            if ((member_name.empty() || member.name == member_name) && view_.find(member.name) == &member)
                members_.push_back(&member);
    }

    /// Adds a gauge. `value` maps a MemberView to its sample, or to std::nullopt if the member has no sample.
    template <class Value>
    MetricFamily& add(std::string name, std::string help, Value value) {
        MetricFamily& family =
            families_.emplace_back(MetricFamily{std::move(name), std::move(help), false, std::vector<MetricSample>()});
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
    /// Adds a gauge that describes the entire cluster. The gauge has no sample if `value` is std::nullopt.
    void add_for_cluster(std::string name, std::string help, std::optional<double> value) {
        families_.push_back({std::move(name), std::move(help), false, {}});
        if (value) families_.back().samples.push_back({{{"cluster", view_.name}}, *value});
    }
    void add_identity();
    void add_service();
    void add_gateways();
    void add_backups();
    void add_build_info();
    void add_alarms();
    void add_written_bytes();
    /// Adds a gauge with the label `limit`.
    void add_per_limit(std::string name, std::string help, uint64_t (pb::LimitStatus::*value)() const);
    /// Adds a gauge with the label `cursor`, and `topic` for the cursor of a topic. `value` returns std::nullopt if a
    /// cursor has no sample.
    void add_per_cursor(std::string name, std::string help, std::optional<double> (*value)(const pb::CursorInfo&));
    void add_append_latency();
    void add_counters();
    std::vector<MetricFamily> take_families() { return std::move(families_); }

private:
    void add_counter(const std::string& key, std::string name, std::string help);
    Labels member_labels(const MemberView& member) const { return {{"cluster", view_.name}, {"member", member.name}}; }

    const ClusterView& view_;
    std::vector<const MemberView*> members_;
    std::vector<MetricFamily> families_;
};

void MetricsBuilder::add_identity() {
    MetricFamily info{.name = "raftd_cluster_info",
                      .help = "Always 1. The cluster_id label is from the members that respond."};
    if (view_.id && view_.count_up() != 0)
        info.samples.push_back({{{"cluster", view_.name}, {"cluster_id", to_hex(*view_.id)}}, 1});
    families_.push_back(std::move(info));

    std::set<std::string> replaced_ids;
    for (const MemberView* member : members_)
        if (member->status)
            for (const pb::Id128& id : member->status->replaced_clusters())
                replaced_ids.insert(to_hex(ClusterId{id.high(), id.low()}));
    MetricFamily replaced{.name = "raftd_replaced_cluster_info",
                          .help = "Always 1. A recovery has replaced the cluster with this ID."};
    for (const std::string& id : replaced_ids)
        replaced.samples.push_back({{{"cluster", view_.name}, {"cluster_id", id}}, 1});
    families_.push_back(std::move(replaced));

    // With TLS, a recovered cluster has a new CA, so the handshake fails before the IDs are compared.
    add("raftd_wrong_cluster", "1 if another cluster, or one with an untrusted CA, has taken the member's place.",
        [](const MemberView& member) -> std::optional<double> {
            return member.is_wrong_cluster || member.reason == Reason::peer_certificate_untrusted ? 1 : 0;
        });
}

void MetricsBuilder::add_service() {
    add_for_cluster("raftd_accepts_appends", "1 if there is evidence that an append would commit now, otherwise 0.",
                    view_.refusal_name.empty() ? 1 : 0);
    add_for_cluster("raftd_voters", "Number of voters.", to_double(view_.count_voters_up().total));
    const std::optional<uint64_t> tolerated = count_failures_tolerated(view_);
    add_for_cluster("raftd_failures_tolerated",
                    "Voters that can still fail before appends stop. Absent without a leader.",
                    tolerated ? std::optional(to_double(*tolerated)) : std::nullopt);
}

void MetricsBuilder::add_build_info() {
    MetricFamily family{.name = "raftd_build_info", .help = "Always 1. The version label gives the raftd version."};
    for (const MemberView* member : members_) {
        if (!member->status) continue;
        Labels labels = member_labels(*member);
        labels.emplace_back("version", member->status->version());
        family.samples.push_back({std::move(labels), 1});
    }
    families_.push_back(std::move(family));
}

/// Counts the alarms of each member and its gateway. Only the names of a limit and of its client become labels.
/// Other details (a file name, a growing clock offset) would create a new time series for every change.
void MetricsBuilder::add_alarms() {
    MetricFamily family{.name = "raftd_alarm",
                        .help = "Number of active alarms with this name. Absent if there are none."};
    std::map<Labels, double> counts;
    const auto count_alarm = [&](Labels labels, const std::string& alarm, const LimitStatuses& limits) {
        const AlarmParts parts = split_alarm(alarm);
        labels.emplace_back("name", std::string(parts.name));
        if (is_limit_alarm(alarm)) {
            const auto [limit, share_owner] = split_alarm(parts.detail);  // see format_share()
            const std::string client =
                share_owner.empty() ? find_limit_client(limits, limit) : std::string(share_owner);
            labels.emplace_back("limit", std::string(limit));
            if (!client.empty()) labels.emplace_back("client", client);
        }
        ++counts[labels];
    };

    for (const MemberView* member : members_)
        if (member->status)
            for (const std::string& alarm : member->status->alarms())
                count_alarm(member_labels(*member), alarm, member->status->limits());
    for (const GatewayView& gateway : view_.gateways)
        if (gateway.row.is_standalone() || std::ranges::count(members_, gateway.member, &MemberView::name) != 0)
            for (const std::string& alarm : gateway.alarms)
                count_alarm({{"cluster", view_.name}, {"member", gateway.member}}, alarm,
                            gateway.row.report().limits());

    for (const auto& [labels, count] : counts) family.samples.push_back({labels, count});
    families_.push_back(std::move(family));
}

void MetricsBuilder::add_written_bytes() {
    MetricFamily family{
        .name = "raftd_client_written_bytes",
        .help = "Size of the client's appends and commands in the last hour. Only for the ten largest."};
    for (const ClientBytes& writer : find_largest_writers(view_))
        family.samples.push_back({{{"cluster", view_.name}, {"client", writer.client}}, to_double(writer.bytes)});
    families_.push_back(std::move(family));
}

void MetricsBuilder::add_gateways() {
    MetricFamily& family =
        add("raftd_gateway_up", "1 if the gateway can serve, otherwise 0. Absent if its state is unknown.",
            [&](const MemberView& member) -> std::optional<double> {
                const auto gateway = std::ranges::find(view_.gateways, member.name, &GatewayView::member);
                if (gateway == view_.gateways.end() || gateway->state == GatewayView::State::unknown) return {};
                return gateway->state == GatewayView::State::up ? 1 : 0;
            });

    std::map<std::string, bool> is_down;  // gateways on different machines can have the same loopback address
    for (const GatewayView& gateway : view_.gateways)
        if (gateway.row.is_standalone()) is_down[gateway.member] |= gateway.state == GatewayView::State::down;
    for (const auto& [address, down] : is_down)
        family.samples.push_back({{{"cluster", view_.name}, {"member", address}}, down ? 0.0 : 1.0});

    if (!view_.kafka) return;
    add_for_cluster("raftd_kafka_brokers", "Live Kafka brokers.", to_double(view_.kafka->broker_count));
    add_for_cluster("raftd_kafka_coordinator_up",
                    "1 if consumer groups have a coordinator on every listener, otherwise 0.",
                    view_.kafka->can_coordinate ? 1 : 0);
}

void MetricsBuilder::add_backups() {
    using Value = std::optional<double>;
    add("raftd_backup_timestamp_seconds", "Unix time of the last backup from this process, or 0.",
        [](const MemberView& m) -> Value {
            if (!m.status || !m.status->has_backup_time_ms()) return {};
            return to_double(m.status->backup_time_ms() / 1000);
        });

    const std::optional<BackupProgress> backup = find_backup_progress(view_);
    add_for_cluster("raftd_backup_lsn", "Last restorable LSN of the continuous backup. Absent without recent evidence.",
                    backup && backup->lsn ? Value(to_double(*backup->lsn)) : Value());
    add_for_cluster("raftd_backup_evidence_age_seconds", "Time since a saver has confirmed that LSN in the bucket.",
                    backup && backup->lsn ? Value(ms_to_seconds(to_double(*backup->evidence_age_ms))) : Value());
    add_for_cluster("raftd_backup_failing", "1 if a saver reports a problem, or no point is confirmed.",
                    backup ? Value(backup->is_failing()) : Value());
    add_for_cluster("raftd_backup_lag_seconds", "Maximum age of what the continuous backup lacks. Absent if unknown.",
                    backup && backup->lag_ms ? Value(ms_to_seconds(to_double(*backup->lag_ms))) : Value());
}

void MetricsBuilder::add_per_limit(std::string name, std::string help, uint64_t (pb::LimitStatus::*value)() const) {
    MetricFamily family{.name = std::move(name), .help = std::move(help)};
    for (const MemberView* member : members_) {
        if (!member->status) continue;
        for (const pb::LimitStatus& limit : member->status->limits()) {
            Labels labels = member_labels(*member);
            labels.emplace_back("limit", limit.name());
            family.samples.push_back({std::move(labels), to_double((limit.*value)())});
        }
    }
    families_.push_back(std::move(family));
}

void MetricsBuilder::add_per_cursor(std::string name, std::string help,
                                    std::optional<double> (*value)(const pb::CursorInfo&)) {
    MetricFamily family{.name = std::move(name), .help = std::move(help)};
    for (const MemberView* member : members_) {
        if (!member->status) continue;
        std::set<Labels> seen;  // if two names have the same escaped form, every family reports the same cursor
        const auto add_cursor = [&](const pb::CursorInfo& cursor) {
            Labels labels = member_labels(*member);
            labels.emplace_back("cursor", escape_unprintable(cursor.name()));
            if (!cursor.topic_name().empty()) labels.emplace_back("topic", escape_unprintable(cursor.topic_name()));
            const std::optional<double> found = value(cursor);
            if (seen.insert(labels).second && found) family.samples.push_back({std::move(labels), *found});
        };

        std::ranges::for_each(member->status->trimmed_cursors(), add_cursor);
        std::ranges::for_each(member->status->slowest_cursors(), add_cursor);
    }
    families_.push_back(std::move(family));
}

void MetricsBuilder::add_append_latency() {
    MetricFamily family{.name = "raftd_append_latency_seconds",
                        .help = "Time from accepting a batch as leader to committing it.",
                        .is_histogram = true};
    for (const MemberView* member : members_) {
        if (!member->status || !member->status->has_append_latency()) continue;
        const pb::LatencyHistogram& histogram = member->status->append_latency();
        const auto add_bucket = [&](std::string bound, uint64_t count) {
            Labels labels = member_labels(*member);
            labels.emplace_back("le", std::move(bound));
            family.samples.push_back({std::move(labels), to_double(count), "_bucket"});
        };

        for (const auto& bucket : histogram.buckets())
            add_bucket(fmt::format("{:g}", bucket.seconds()), bucket.count());
        add_bucket("+Inf", histogram.count());
        family.samples.push_back({member_labels(*member), histogram.sum_seconds(), "_sum"});
        family.samples.push_back({member_labels(*member), to_double(histogram.count()), "_count"});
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
        add_counter(key, "raftd_" + key + "_total", fmt::format("The {} counter from raftctl debug dump.", key));
}

/// Escapes newlines and backslashes. If `quotes` is true, as for label values, also escapes double quotes.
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

/// Returns the shortest decimal form that round-trips. Avoids exponents for readability.
std::string format_sample_value(double value) {
    char digits[std::numeric_limits<double>::max_exponent10 + 32];
    auto [end, status] = std::to_chars(digits, digits + sizeof digits, value, std::chars_format::fixed);
    return status == std::errc() ? std::string(digits, end) : "NaN";
}

}  // namespace

std::vector<MetricFamily> collect_metrics(const ClusterView& view, const std::string& member_name) {
    MetricsBuilder metrics(view);
    using Value = std::optional<double>;

    // These metrics cover all members, because a dead machine cannot report its own member.
    metrics.add("raftd_up", "1 if the member responds, otherwise 0.",
                [](const MemberView& m) -> Value { return m.status ? 1 : 0; });
    metrics.add("raftd_connected", "1 if the member is the leader or is in contact with the leader, otherwise 0.",
                [](const MemberView& m) -> Value { return m.is_connected ? 1 : 0; });
    metrics.add_gateways();
    metrics.add_identity();
    metrics.add_service();

    metrics.select(member_name);
    metrics.add("raftd_lag_records", "Number of records by which the member trails the leader.",
                [](const MemberView& m) { return m.lag_records ? Value(to_double(*m.lag_records)) : Value(); });
    metrics.add("raftd_lag_seconds", "Time since the commit of the oldest committed entry that the member lacks.",
                [](const MemberView& m) { return m.lag_ms ? Value(ms_to_seconds(to_double(*m.lag_ms))) : Value(); });
    metrics.add_build_info();
    metrics.add_alarms();
    for (const StatusGauge& gauge : kStatusGauges) metrics.add_from_status(gauge.name, gauge.help, gauge.value);
    metrics.add("raftd_disk_full_seconds", "Forecast of the time until the disk is full. Absent without steady growth.",
                [](const MemberView& m) -> Value {
                    if (!m.status || !m.status->has_disk_full_seconds()) return {};
                    return to_double(m.status->disk_full_seconds());
                });

    metrics.add_per_limit("raftd_limit_used", "Current use of the limit.", &pb::LimitStatus::used);
    metrics.add_per_limit("raftd_limit_max", "Use of the limit at which requests fail.", &pb::LimitStatus::max);
    metrics.add_written_bytes();
    metrics.add_backups();

    using CursorRef = const pb::CursorInfo&;
    metrics.add_per_cursor("raftd_cursor_lag_records",
                           "Number of records at or after the cursor; an upper bound for a pattern.",
                           [](CursorRef c) -> Value { return to_double(c.lag_records()); });
    metrics.add_per_cursor(
        "raftd_cursor_lag_seconds", "Age of the record at the cursor, or 0 without lag. Absent if unknown.",
        [](CursorRef c) { return c.has_lag_ms() ? Value(ms_to_seconds(to_double(c.lag_ms()))) : Value(); });
    metrics.add_per_cursor("raftd_cursor_trimmed", "1 if the record at the cursor was trimmed, otherwise 0.",
                           [](CursorRef c) -> Value { return c.is_trimmed() ? 1 : 0; });

    metrics.add_append_latency();
    metrics.add_from_status("raftd_scrub_ratio", "Progress of the current scrub pass, from 0 to 1.",
                            [](const pb::Status& status) {
                                const auto found = status.counters().find(kScrubPercent);
                                return found == status.counters().end() ? 0 : to_double(found->second) / 100;
                            });
    metrics
        .add_from_status("raftd_starts_total", "Number of times the member has started since it was created.",
                         [](const pb::Status& s) { return to_double(s.boot()); })
        .is_counter = true;
    metrics.add_counters();
    return metrics.take_families();
}

std::string format_prometheus(const std::vector<MetricFamily>& families) {
    std::string text;
    for (const MetricFamily& family : families) {
        text += "# HELP " + family.name + " " + escape_prometheus(family.help, false) + "\n";
        const char* type = family.is_counter ? "counter" : "gauge";
        if (family.is_histogram) type = "histogram";
        text += "# TYPE " + family.name + " " + type + "\n";

        std::set<std::string> written;  // two values can have the same escaped form, and a series must be unique
        for (const MetricSample& sample : family.samples) {
            std::string labels;
            for (const auto& [name, value] : sample.labels)
                labels += (labels.empty() ? "" : ",") + name + "=\"" +
                          escape_prometheus(escape_unprintable(value), true) + "\"";
            if (!written.insert(sample.suffix + labels).second) continue;
            text += family.name + sample.suffix + (labels.empty() ? "" : "{" + labels + "}") + " " +
                    format_sample_value(sample.value) + "\n";
        }
    }
    return text;
}

}  // namespace raftd::view
