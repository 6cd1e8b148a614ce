// What happened to this member lately, for anyone who asks: leadership, membership, links, alarms. An event
// is a log line of one of these kinds, so nothing is logged twice. The newest ones are kept in memory. Loop
// thread only.
#pragma once

#include <cstdint>
#include <deque>
#include <string>
#include <string_view>

#include "base/log.h"
#include "io/clock.h"

namespace raftd::daemon {

struct MemberEvent {
    uint64_t number;  // 1, 2, 3 ... since the start of the process
    int64_t wall_ms;
    std::string line;  // `kind key=value ...`, as in the log
};

class EventLog : public LogSink {
public:
    /// Passes every line on to `log`.
    EventLog(LogSink& log, io::Clock& clock) : log_(log), clock_(clock) {}

    bool is_enabled(LogLevel level) const override {
        return level <= LogLevel::info || log_.is_enabled(level);
    }
    void write(LogLevel level, std::string_view line) override;

    /// Events after `number`, at most `count_max`. Those no longer kept are left out.
    std::deque<MemberEvent> since(uint64_t number, size_t count_max) const;
    uint64_t last_number() const { return last_number_; }

    /// A longer line is cut, with `...` at its end.
    static constexpr size_t kLineBytesMax = 1024;
    /// Whether lines of this kind are events.
    static bool is_event(std::string_view kind);

private:
    static constexpr size_t kEventsMax = 1000;
    LogSink& log_;
    io::Clock& clock_;
    std::deque<MemberEvent> events_;
    uint64_t last_number_ = 0;
};

}  // namespace raftd::daemon
