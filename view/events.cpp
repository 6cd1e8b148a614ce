#include "view/events.h"

namespace raftd::view {

Json to_json(const EventEntry& entry) {
    const LogRecord record = LogRecord::parse_event(entry.line);
    Json fields = Json::object();
    for (const auto& [key, value] : record.fields) fields.add(key, std::string_view(value));
    return Json::object()
        .add("schema", 1)
        .add("time_ms", static_cast<uint64_t>(entry.time_ms))
        .add("member", entry.member)
        .add("event", record.event)
        .add("fields", fields);
}

}  // namespace raftd::view
