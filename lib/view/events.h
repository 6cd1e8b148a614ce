// What happened to members, by the lines of their logs.
#pragma once

#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "view/json.h"

namespace raftd::view {

/// One event of one member.
struct EventEntry {
    int64_t time_ms;
    std::string member, line;
};

/// Returns the `event key=value ...` part of a log line in text or JSON format, or "" if there is none. Code
/// that interprets log lines must use this function or parse_event_entry(), because the operator chooses the
/// format.
std::string parse_log_event(const std::string& line);

/// Returns the first word of `event key=value ...`.
std::string_view event_name(std::string_view event);

/// From a line of a member's log, as text or JSON. Nothing: it has no time.
std::optional<EventEntry> parse_event_entry(const std::string& member, const std::string& line);

/// Fields of `kind key=value key="quoted value"`: the kind under "event" first.
std::vector<std::pair<std::string, std::string>> parse_event_fields(const std::string& line);

/// As `raftctl events -o jsonl` prints it.
Json to_json(const EventEntry& entry);

}  // namespace raftd::view
