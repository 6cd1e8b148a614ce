// Merges the events of several members into one causally consistent sequence. This requires correcting for
// clock skew and inferring the exits of killed processes, which log no final event.
#pragma once

#include <map>
#include <string>
#include <string_view>
#include <vector>

#include "view/cluster.h"
#include "view/events.h"

namespace raftd::view {

/// A parsed event from a member's log file.
struct LogEvent {
    int64_t time_ms = 0;  // milliseconds since the Unix epoch
    uint32_t node = 0;    // 1-based index into the list of member names
    uint64_t term = 0;    // the member's term at the time of the event
    std::string line{};
    LogRecord record{};

    std::string_view name() const { return record.event; }
    /// Returns the value of the field `name`, or an empty string if there is no such field.
    std::string field(std::string_view name) const { return record.field(name); }
    /// Returns the value of the field `name` as an integer, or 0 if the field is missing or not a number.
    uint64_t number_field(std::string_view name) const;
};

/// The name of the synthetic event that marks where a member's log file stops without an exit event.
inline constexpr std::string_view kSilenceEvent = "silence";
/// Returns true if a process logs `event` when it is about to exit.
bool is_exit_event(std::string_view event);

/// The result of order_events().
struct OrderedEvents {
    std::vector<LogEvent> events;
    /// For each node, a lower bound on how far its clock was behind.
    std::map<uint32_t, int64_t> clock_lag_ms;
};
/// Sorts `entries` by skew-corrected time and inserts a kSilenceEvent wherever a member's log stops without
/// an exit event. Each member's entries must be in the order in which they were logged. Timestamps later than
/// `now_ms` are clamped before the correction. Member names that are missing from `names` are appended to it.
OrderedEvents order_events(const std::vector<EventEntry>& entries, const ClusterView& view, int64_t now_ms,
                           std::vector<std::string>& names);

}  // namespace raftd::view
