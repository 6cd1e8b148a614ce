#include "daemon/event_log.h"

#include <algorithm>

namespace raftd::daemon {
namespace {

constexpr std::string_view kEventKinds[] = {
    "alarm_cleared",
    "alarm_raised",
    "append_body_bad",
    "append_chain_mismatch",
    "append_split",
    "append_torn",
    "became_leader",
    "checkpoint",
    "checkpoint_dropped",
    "configuration",
    "coordinator_changed",
    "disk_recovered",
    "disk_slow",
    "disk_stalled",
    "fault",
    "fault_cleared",
    "feature_raise",
    "following",
    "gateway_changed",
    "history_differs",
    "hold_expired",
    "leadership_transferred",
    "log_corrupt",
    "members_change",
    "peer_connected",
    "peer_lost",
    "peer_refused",
    "recovered",
    "refused_by_peer",
    "removed",
    "repair_blocked",
    "repair_failed",
    "repair_started",
    "repaired",
    "scrub_done",
    "snapshot_installed",
    "states_differ",
    "stopping",
    "trimmed",
    "verify_corruption",
    "verify_done",
    "verify_started",
};
static_assert(std::is_sorted(std::begin(kEventKinds), std::end(kEventKinds)));

/// Truncates `line` at a UTF-8 character boundary. Lines can contain untrusted text from peers and clients.
std::string truncate_line(std::string_view line) {
    constexpr std::string_view kEllipsis = "...";
    if (line.size() <= EventLog::kLineBytesMax) return std::string(line);

    // A UTF-8 character has at most three continuation bytes. Invalid text may have more, and is cut anywhere.
    size_t end = EventLog::kLineBytesMax - kEllipsis.size();
    auto is_continuation_byte = [&](size_t at) { return (static_cast<uint8_t>(line[at]) & 0xc0) == 0x80; };
    for (int steps = 0; steps < 3 && is_continuation_byte(end); ++steps) --end;
    return std::string(line.substr(0, end)).append(kEllipsis);
}

}  // namespace

bool EventLog::is_event(std::string_view kind) {
    return std::binary_search(std::begin(kEventKinds), std::end(kEventKinds), kind);
}

void EventLog::write(LogLevel level, std::string_view line) {
    const bool has_event_kind = is_event(line.substr(0, line.find(' ')));
    if (has_event_kind && is_replaying_) {
        level = LogLevel::debug;
    } else if (has_event_kind) {
        events_.push_back({++last_number_, unix_ms(clock_.wall()), truncate_line(line)});
        if (events_.size() > kEventsMax) events_.pop_front();
    }
    if (log_.is_enabled(level)) log_.write(level, line);
}

std::deque<MemberEvent> EventLog::since(uint64_t number, size_t count_max) const {
    std::deque<MemberEvent> result;
    for (const MemberEvent& event : events_)
        if (event.number > number && result.size() < count_max) result.push_back(event);
    return result;
}

}  // namespace raftd::daemon
