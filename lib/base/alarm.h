// The alarms that a member can raise. In status responses and logs, an alarm is its name, optionally followed
// by a space and a detail. The names are published; view/alarms.cpp explains each alarm.
#pragma once

#include <algorithm>
#include <cstdint>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace raftd {

/// A condition that a member reports to the operator.
enum class AlarmKind : uint8_t {
    disk_full,
    disk_failed,
    disk_stalled,
    reads_stalled,
    log_removed,
    corrupt,
    repair_blocked,
    snapshot,
    archiving_behind,
    state_store,
    durable_end,
    clock_skew,
    log_time_ahead,
    chain_mismatch,
    state_mismatch,
    quorum_lost,
    old_member,
    retention_held,
    retention_delayed,
    cleaning_blocked,
    cleaning_diverged,
    erasure_overdue,
    indexing,
    backup_gap,
    producers_full,
    limit_near,
    limit_reached,
    client_delays_others,
    certificate_expiring,
    certificate_expired,
    client_certificate_expiring,
    reload_failed,
    fault,
};

/// The detail of a disk_full alarm if the file system has no free inodes. This value is published.
inline constexpr std::string_view kNoInodes = "no_inodes";
/// The detail of a disk_full alarm if a disk quota is exhausted. This value is published.
inline constexpr std::string_view kOverQuota = "quota";

/// Returns the published name of `kind`.
constexpr std::string_view alarm_name(AlarmKind kind) {
    switch (kind) {
        case AlarmKind::disk_full: return "disk_full";
        case AlarmKind::disk_failed: return "disk_failed";
        case AlarmKind::disk_stalled: return "disk_stalled";
        case AlarmKind::reads_stalled: return "reads_stalled";
        case AlarmKind::log_removed: return "log_removed";
        case AlarmKind::corrupt: return "corrupt";
        case AlarmKind::repair_blocked: return "repair_blocked";
        case AlarmKind::snapshot: return "snapshot";
        case AlarmKind::archiving_behind: return "archiving_behind";
        case AlarmKind::state_store: return "state_store";
        case AlarmKind::durable_end: return "durable_end";
        case AlarmKind::clock_skew: return "clock_skew";
        case AlarmKind::log_time_ahead: return "log_time_ahead";
        case AlarmKind::chain_mismatch: return "chain_mismatch";
        case AlarmKind::state_mismatch: return "state_mismatch";
        case AlarmKind::quorum_lost: return "quorum_lost";
        case AlarmKind::old_member: return "old_member";
        case AlarmKind::retention_held: return "retention_held";
        case AlarmKind::retention_delayed: return "retention_delayed";
        case AlarmKind::cleaning_blocked: return "cleaning_blocked";
        case AlarmKind::cleaning_diverged: return "cleaning_diverged";
        case AlarmKind::erasure_overdue: return "erasure_overdue";
        case AlarmKind::indexing: return "indexing";
        case AlarmKind::backup_gap: return "backup_gap";
        case AlarmKind::producers_full: return "producers_full";
        case AlarmKind::limit_near: return "limit_near";
        case AlarmKind::limit_reached: return "limit_reached";
        case AlarmKind::client_delays_others: return "client_delays_others";
        case AlarmKind::certificate_expiring: return "certificate_expiring";
        case AlarmKind::certificate_expired: return "certificate_expired";
        case AlarmKind::client_certificate_expiring: return "client_certificate_expiring";
        case AlarmKind::reload_failed: return "reload_failed";
        case AlarmKind::fault: return "fault";
    }
    return {};
}

/// Returns the published form of an alarm. `detail` must not change while the alarm lasts.
inline std::string format_alarm(AlarmKind kind, std::string_view detail = {}) {
    return std::string(alarm_name(kind)) + (detail.empty() ? "" : " " + std::string(detail));
}

/// The current use of a limit at which requests fail. Members and gateways list their limits in this form, and the
/// alarms and metrics derive from those lists. view/limits.cpp explains each limit.
struct LimitUsage {
    std::string_view name;  // a string literal; published as the detail of the alarms
    uint64_t used = 0, max = 0;
    bool is_refusing = false;  // requests fail although `used` is below `max`, because they need more than is left
    std::string client = {};   // who has the most, if that client's requests are the first to fail
};

/// Appends limit_reached for each limit at which requests fail, and limit_near for each other limit of which at
/// least 80% is in use.
inline void add_limit_alarms(const std::vector<LimitUsage>& limits, std::vector<std::string>& alarms) {
    for (const LimitUsage& limit : limits) {
        if (limit.is_refusing || limit.used >= limit.max)
            alarms.push_back(format_alarm(AlarmKind::limit_reached, limit.name));
        else if (limit.used * 5 >= limit.max * 4)
            alarms.push_back(format_alarm(AlarmKind::limit_near, limit.name));
    }
}

/// Returns the detail of limit_near or limit_reached for the share that `client` has of the limit `name`.
inline std::string format_share(std::string_view name, std::string_view client) {
    return std::string(name).append(" ").append(client);
}

/// The result of split_alarm(). `detail` is empty if the alarm has none.
struct AlarmParts {
    std::string_view name, detail;
};

/// Splits the published form of an alarm. The name may be unknown to this version. The result points into `text`.
constexpr AlarmParts split_alarm(std::string_view text) {
    const size_t space = std::min(text.find(' '), text.size());
    return {text.substr(0, space), text.substr(std::min(space + 1, text.size()))};
}

}  // namespace raftd
