// The alarms that a member can raise. In status responses and logs, an alarm is its name, optionally followed
// by a space and a detail. The names are published; lib/view/alarms.cpp explains each alarm.
#pragma once

#include <algorithm>
#include <cstdint>
#include <string>
#include <string_view>

namespace raftd {

/// A condition that a member reports to the operator.
enum class AlarmKind : uint8_t {
    disk_full,
    disk_stalled,
    log_removed,
    damaged,
    repair_waits,
    snapshot,
    archiving_behind,
    state_store,
    durable_end,
    clock_skew,
    log_time_ahead,
    chain_mismatch,
    state_mismatch,
    retention_held,
    producers_full,
    certificate_ends_soon,
    certificate_ended,
    client_certificate_ends,
    reload_failed,
    fault,
};

/// The detail of a disk_full alarm if the file system has no free inodes. This value is published.
inline constexpr std::string_view kNoInodes = "no_inodes";

/// Returns the published name of `kind`.
constexpr std::string_view alarm_name(AlarmKind kind) {
    switch (kind) {
        case AlarmKind::disk_full: return "disk_full";
        case AlarmKind::disk_stalled: return "disk_stalled";
        case AlarmKind::log_removed: return "log_removed";
        case AlarmKind::damaged: return "damaged";
        case AlarmKind::repair_waits: return "repair_waits";
        case AlarmKind::snapshot: return "snapshot";
        case AlarmKind::archiving_behind: return "archiving_behind";
        case AlarmKind::state_store: return "state_store";
        case AlarmKind::durable_end: return "durable_end";
        case AlarmKind::clock_skew: return "clock_skew";
        case AlarmKind::log_time_ahead: return "log_time_ahead";
        case AlarmKind::chain_mismatch: return "chain_mismatch";
        case AlarmKind::state_mismatch: return "state_mismatch";
        case AlarmKind::retention_held: return "retention_held";
        case AlarmKind::producers_full: return "producers_full";
        case AlarmKind::certificate_ends_soon: return "certificate_ends_soon";
        case AlarmKind::certificate_ended: return "certificate_ended";
        case AlarmKind::client_certificate_ends: return "client_certificate_ends";
        case AlarmKind::reload_failed: return "reload_failed";
        case AlarmKind::fault: return "fault";
    }
    return {};
}

/// Returns the published form of an alarm. `detail` must not change while the alarm lasts.
inline std::string format_alarm(AlarmKind kind, std::string_view detail = {}) {
    return std::string(alarm_name(kind)) + (detail.empty() ? "" : " " + std::string(detail));
}

/// The result of split_alarm(). `detail` is empty if the alarm has none.
struct AlarmParts {
    std::string_view name, detail;
};

/// Splits the published form of an alarm. The name may be unknown to this version. The result points into
/// `text`.
constexpr AlarmParts split_alarm(std::string_view text) {
    const size_t space = std::min(text.find(' '), text.size());
    return {text.substr(0, space), text.substr(std::min(space + 1, text.size()))};
}

}  // namespace raftd
