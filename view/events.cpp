#include "view/events.h"

#include "view/location.h"

namespace raftd::view {

std::optional<EventEntry> parse_event_entry(const std::string& member, const std::string& line) {
    const LogRecord record = LogRecord::parse(line);
    const auto ms = parse_time_ms(record.time);
    if (!ms || record.event.empty()) return std::nullopt;
    return EventEntry{*ms, member, record.event_text()};
}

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
