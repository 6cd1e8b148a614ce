// Events of several members as one course of events, in the order in which they must have happened: each
// member has a clock of its own, and one that was killed doesn't say so.
#pragma once

#include <map>
#include <string>
#include <string_view>
#include <vector>

#include "view/cluster.h"
#include "view/events.h"

namespace raftd::view {

/// An event, taken apart.
struct LogEvent {
    int64_t time_ms = 0;  // since 1970
    uint32_t node = 0;    // 1 is the first one in the list of names
    uint64_t term = 0;    // that the member was in
    std::string line{};
    LogRecord record{};

    std::string_view name() const { return record.event; }
    /// Empty: there is none.
    std::string field(std::string_view name) const { return record.field(name); }
    uint64_t number_field(std::string_view name) const;
};

/// Where a member's log breaks off without a reason. No member logs an event of this name.
inline constexpr std::string_view kSilenceEvent = "silence";
/// After these a process says nothing more that counts.
bool is_exit_event(std::string_view event);

struct OrderedEvents {
    std::vector<LogEvent> events;
    std::map<uint32_t, int64_t>
        clock_lag_ms;  // by how much a member's clock was behind, as far as one can tell
};
/// `events`: of each member in the order in which it logged them. `names` gets those that it lacks. `now_ms`:
/// nothing happened later.
OrderedEvents order_events(const std::vector<EventEntry>& entries, const ClusterView& view, int64_t now_ms,
                           std::vector<std::string>& names);

}  // namespace raftd::view
