// What happened to members, by the lines of their logs.
#pragma once

#include <optional>
#include <string>

#include "base/log.h"
#include "view/json.h"

namespace raftd::view {

/// One event of one member.
struct EventEntry {
    int64_t time_ms;
    std::string member, line;
};

/// From a line of a member's log, as text or JSON. Nothing: it has no time.
std::optional<EventEntry> parse_event_entry(const std::string& member, const std::string& line);

/// As `raftctl events -o jsonl` prints it.
Json to_json(const EventEntry& entry);

}  // namespace raftd::view
