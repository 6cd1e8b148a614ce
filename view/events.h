// Converts the members' events, and the lines of their log files, to one form that uses the current names.
#pragma once

#include <optional>
#include <string>

#include "base/log.h"
#include "view/json.h"

namespace raftd::view {

/// An event logged by one member.
struct EventEntry {
    int64_t time_ms;           // milliseconds since the Unix epoch
    std::string member, line;  // `line` is `event key=value ...`, without time or level
};

/// Parses a line of `member`'s log file in text or JSON format. Returns std::nullopt if the line has no valid
/// timestamp or no event name.
std::optional<EventEntry> parse_event_entry(const std::string& member, const std::string& line);

/// Returns the event in the format of `raftctl events -o jsonl`.
Json to_json(const EventEntry& entry);

}  // namespace raftd::view
