// The events that members report, and their JSON form.
#pragma once

#include <string>

#include "base/log.h"
#include "view/json.h"

namespace raftd::view {

/// An event logged by one member.
struct EventEntry {
    int64_t time_ms;           // milliseconds since the Unix epoch
    std::string member, line;  // `line` is `event key=value ...`, without time or level
};

/// Returns the event in the format of `raftctl events -o jsonl`.
Json to_json(const EventEntry& entry);

}  // namespace raftd::view
