#include "view/top.h"

#include <algorithm>
#include <cmath>

#include "base/format.h"
#include "conf/gateway.h"
#include "view/backup.h"
#include "view/text.h"

namespace raftd::view {
namespace {

constexpr size_t kRateSamplesMax = 60;
constexpr int kCursorRowsMax = 8;

void push_sample(std::deque<double>& values, double value) {
    values.push_back(value);
    if (values.size() > kRateSamplesMax) values.pop_front();
}

/// Clips each line to `width` characters. UTF-8 continuation bytes and color codes have no width.
std::string clip_lines(const std::string& text, size_t width) {
    std::string out;
    size_t column = 0;
    bool in_escape = false;
    for (char c : text) {
        if (c == '\x1b') in_escape = true;
        if (in_escape) {
            out += c;
            in_escape = c != 'm';
            continue;
        }

        bool is_lead_byte = (static_cast<unsigned char>(c) & 0xc0) != 0x80;
        if (c == '\n') column = 0;
        if (c != '\n' && is_lead_byte) ++column;
        if (column <= width) out += c;
    }
    return out;
}

std::string format_rate_row(const std::string& name, const std::deque<double>& values, bool bytes) {
    auto text = [&](double value) {
        auto rounded = static_cast<uint64_t>(std::llround(value));
        return (bytes ? format_bytes(rounded) : std::to_string(rounded)) + "/s";
    };
    double last = values.empty() ? 0 : values.back();
    double peak = values.empty() ? 0 : *std::ranges::max_element(values);
    std::string row = name + text(last);
    row.resize(std::max<size_t>(row.size(), 24), ' ');
    return row + format_sparkline(values) + "  peak: " + text(peak) + "\n";
}

std::vector<Cell> make_member_row(const MemberView& member) {
    if (!member.status)
        return {member.name, "-", {member_state_name(member), Highlight::error},
                "-",         "-", "-",
                "-",         "-", {member.failure, Highlight::error}};

    const pb::Status& status = *member.status;
    auto ms = [](double value) { return format_duration(microseconds(std::llround(value * 1000))); };
    std::string notes = member.failure;
    if (status.unsynced_ms() != 0) notes += "  write pending for " + ms(static_cast<double>(status.unsynced_ms()));
    if (status.has_install()) notes += "  fetching snapshot: " + to_string(status.install());
    for (const std::string& alarm : status.alarms()) notes += "  " + alarm;
    notes.erase(0, notes.find_first_not_of(' '));

    return {member.name,
            status.role(),
            "up",
            has_known_commit(status) ? std::to_string(status.commit_lsn()) : "-",
            format_lag(member),
            ms(member.rtt_ms),
            ms(status.sync_p99_ms()),
            format_bytes(status.disk_free_bytes()),
            {notes, Highlight::warning}};
}

/// Returns a table of the cursors with the most lag, or an empty string if the leader reports no cursors.
std::string format_cursor_table(const ClusterView& view, bool color) {
    if (view.leader == nullptr || view.leader->status->slowest_cursors().empty()) return {};
    const pb::Status& leader = *view.leader->status;

    std::vector<std::vector<Cell>> rows = {{"CURSOR", "TOPIC", "NEXT", "LAG", "LAG TIME"}};
    bool has_topics = false;
    for (int i = 0; i < std::min(leader.slowest_cursors_size(), kCursorRowsMax); ++i) {
        const pb::CursorInfo& cursor = leader.slowest_cursors(i);
        const auto lag_ms = cursor.has_lag_ms() ? std::optional(cursor.lag_ms()) : std::nullopt;
        has_topics |= !cursor.topic_name().empty();
        rows.push_back(
            {cursor.name(),
             cursor.topic_name().empty() ? "-" : cursor.topic_name(),
             std::to_string(cursor.lsn()),
             format_lag_records(cursor.lag_records(), cursor.topic_name()),
             {format_lag_time(lag_ms, cursor.is_trimmed()), cursor.is_trimmed() ? Highlight::error : Highlight::none}});
    }

    if (!has_topics) {
        for (auto& row : rows) row.erase(row.begin() + 1);
        rows[0][1] = "LSN";
    }

    const uint64_t shown = rows.size() - 1;
    return "\n" + format_table(rows, has_topics ? "llrrr" : "lrrr", color) +
           (leader.cursors() > shown ? fmt::format("and {} more: raftctl cursor list\n", leader.cursors() - shown)
                                     : "");
}

}  // namespace

std::string format_lag(const MemberView& member) {
    const std::string records = member.lag_records ? std::to_string(*member.lag_records) : "-";
    return member.lag_ms >= 1000u ? fmt::format("{} ({})", records, format_lag_time(member.lag_ms, false)) : records;
}

std::string format_lag_records(uint64_t lag_records, std::string_view topic) {
    return fmt::format("{}{}", lag_records != 0 && topic.ends_with('*') ? "<=" : "", lag_records);
}

std::string format_lag_time(std::optional<uint64_t> lag_ms, bool is_trimmed) {
    if (is_trimmed) return "trimmed";
    if (!lag_ms) return "unknown";
    return *lag_ms == 0 ? "0 s" : format_duration(milliseconds(static_cast<int64_t>(*lag_ms)));
}

void RateHistory::sample(const ClusterView& view, Duration elapsed) {
    if (view.leader == nullptr || !view.leader->status->has_committed_in_term()) {
        push_sample(records_, 0);
        push_sample(bytes_, 0);
        return;
    }

    const pb::Status& leader = *view.leader->status;
    const auto it = leader.counters().find("append_bytes");
    const uint64_t lsn = leader.commit_lsn(), bytes = it == leader.counters().end() ? 0 : it->second;

    // The byte counter is per process, so it is comparable only under the same leader. LSNs are cluster-wide.
    const bool is_same_leader = last_leader_ == view.leader->id && bytes >= last_bytes_;
    const double time = static_cast<double>(elapsed.ns) / 1e9;
    if (last_leader_ != 0 && time > 0) {
        push_sample(records_, static_cast<double>(lsn - std::min(lsn, last_lsn_)) / time);
        push_sample(bytes_, is_same_leader ? static_cast<double>(bytes - last_bytes_) / time : 0);
    }

    last_lsn_ = std::max(lsn, last_lsn_);
    last_bytes_ = bytes;
    last_leader_ = view.leader->id;
}

std::string format_sparkline(const std::deque<double>& values) {
    static constexpr const char* kHeights[] = {" ", "▁", "▂", "▃", "▄", "▅", "▆", "▇", "█"};
    double peak = values.empty() ? 0 : *std::ranges::max_element(values);
    std::string text;
    // Round up so that every positive value is visible.
    for (double value : values) text += kHeights[value <= 0 ? 0 : std::lround(std::ceil(value / peak * 8))];
    return text;
}

std::string format_other_processes(const ClusterView& view, bool color) {
    std::string text, up, others;
    for (const MemberView& other : view.non_members) {
        const std::string name = escape_unprintable(other.name);
        text += was_removed(other) ? fmt::format("{0} was removed but is still running: raftctl stop {0}\n", name)
                                   : fmt::format("{} is running but has not joined yet\n", name);
    }

    std::string coordinator;
    for (const GatewayView& gateway : view.gateways) {
        if (gateway.is_coordinator) coordinator = "Kafka coordinator: " + escape_unprintable(gateway.subject()) + "\n";
        const MemberView* member = view.find(gateway.member);
        const bool is_expected = gateway.row.is_standalone() || (member != nullptr && member->status);
        if (gateway.state != GatewayView::State::up && !is_expected) continue;

        const std::string subject = escape_unprintable(fmt::format("{} at {}", gateway.subject(), gateway.url));
        if (gateway.state == GatewayView::State::up)
            up += " " + escape_unprintable(gateway.url);
        else if (gateway.state == GatewayView::State::down)
            others += subject + ": " + colorize("down", color ? Highlight::error : Highlight::none) + ", " +
                      escape_unprintable(gateway.failure) + "\n";
        else
            others += fmt::format("{}: {}\n", subject,
                                  gateway.failure.empty() ? "status is available only on the gateway's machine"
                                                          : "stopped or turned off");
    }

    if (view.are_gateways_stale) text += "without a leader, the list of gateways may be stale\n";
    if (!up.empty()) text += "gateways up:" + up + "\n";
    for (const auto& [name, addresses] : list_brokers(view))
        text += escape_unprintable(fmt::format("Kafka brokers{}: {}",
                                               name == conf::kDefaultListener ? "" : " (" + name + ")",
                                               fmt::join(addresses, ","))) +
                "\n";
    text += coordinator;

    if (const auto backup = find_backup_progress(view)) {
        const Highlight tone = color && backup->needs_attention() ? Highlight::warning : Highlight::none;
        others += "backup: " + colorize(format_backup_progress(*backup), tone) + "\n";
    }

    if (!view.kafka) return text + others;
    for (const KafkaProblem& problem : view.kafka->problems)
        text += colorize("warning", color ? Highlight::warning : Highlight::none) + ": " +
                escape_unprintable(problem.message + "; " + problem.hint) + "\n";
    return text + others;
}

std::string format_top(const ClusterView& view, const RateHistory& rates, size_t width, bool color) {
    std::vector<std::vector<Cell>> rows = {
        {"MEMBER", "ROLE", "STATE", "COMMIT", "LAG", "ROUND TRIP", "SYNC P99", "DISK FREE", ""}};
    for (const MemberView& member : view.members) rows.push_back(make_member_row(member));
    return clip_lines(
        format_colored_summary(view, color) + "\n\n" + format_rate_row("records  ", rates.records(), false) +
            format_rate_row("bytes    ", rates.bytes(), true) + "\n" + format_table(rows, "lllrrrrrl", color) +
            format_other_processes(view, color) + format_cursor_table(view, color),
        width);
}

}  // namespace raftd::view
