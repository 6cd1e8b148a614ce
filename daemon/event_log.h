// An in-memory history of this member's recent events, such as changes of leadership, membership, peer links
// and alarms. Events are selected from the ordinary log lines by name, so code does not report them
// separately. Loop thread only.
#pragma once

#include <cstdint>
#include <deque>
#include <string>
#include <string_view>

#include "base/log.h"
#include "io/clock.h"

namespace raftd::daemon {

/// A log line that was recorded as an event.
struct MemberEvent {
    uint64_t number;  // counts from 1 at process start
    int64_t wall_ms;
    std::string line;  // `kind key=value ...`, as in the log
};

/// A LogSink that forwards lines to another sink and keeps the last 1,000 lines that are events.
class EventLog : public LogSink {
public:
    /// Creates an event log that forwards lines to `log` and timestamps events with `clock`.
    EventLog(LogSink& log, io::Clock& clock) : log_(log), clock_(clock) {}

    bool is_enabled(LogLevel level) const override { return level <= LogLevel::info || log_.is_enabled(level); }
    void write(LogLevel level, std::string_view line) override;
    /// While `is_replaying` is true, lines describe what an earlier process has already reported. An event is then not
    /// recorded, and is logged only at the debug level.
    void set_replaying(bool is_replaying) { is_replaying_ = is_replaying; }

    /// Returns up to `count_max` retained events whose number is greater than `number`, oldest first.
    std::deque<MemberEvent> since(uint64_t number, size_t count_max) const;
    uint64_t last_number() const { return last_number_; }

    /// The maximum length of a stored event. A longer line is truncated and ends with `...`.
    static constexpr size_t kLineBytesMax = 1024;
    /// Returns true if log lines whose first word is `kind` are recorded as events.
    static bool is_event(std::string_view kind);

private:
    static constexpr size_t kEventsMax = 1000;
    LogSink& log_;
    io::Clock& clock_;
    std::deque<MemberEvent> events_;
    uint64_t last_number_ = 0;
    bool is_replaying_ = false;
};

}  // namespace raftd::daemon
