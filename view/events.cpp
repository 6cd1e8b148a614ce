#include "view/events.h"

#include <algorithm>
#include <span>

#include <algorithm>
#include <span>

#include <algorithm>
#include <span>

#include "view/location.h"

namespace raftd::view {
namespace {

using Renaming = std::pair<std::string_view, std::string_view>;  // the old name and the current name
constexpr Renaming kOldEventNames[] = {
    {"clock_skew_over", "clock_skew_cleared"},
    {"disk_moves_again", "disk_recovered"},
    {"fault_over", "fault_cleared"},
    {"hand_over_failed", "leadership_transfer_failed"},
    {"handed_over", "leadership_transferred"},
    {"hold_over", "hold_expired"},
    {"log_damaged", "log_corrupt"},
    {"peer_linked", "peer_connected"},
    {"repair_begun", "repair_started"},
    {"repair_waits", "repair_blocked"},
    {"save_begun", "backup_started"},
    {"save_ended", "backup_finished"},
    {"settings_doubtful", "settings_warning"},
    {"snapshot_asked", "snapshot_requested"},
    {"snapshot_wanted", "snapshot_needed"},
    {"snapshot_works_again", "snapshot_recovered"},
    {"uncertified", "certificate_missing"},
    {"verify_begun", "verify_started"},
    {"verify_damage", "verify_corruption"},
    {"wal_damage_survived", "wal_corruption_tolerated"},
    {"wal_damaged", "wal_corrupt"},
};
constexpr Renaming kOldFieldNames[] = {
    {"damages", "corruptions"}, {"mine", "my_digest"}, {"taken", "applied"},
    {"theirs", "peer_digest"},  {"what", "message"},   {"why", "message"},
};

bool replace_old_name(std::span<const Renaming> renamings, std::string& name) {
    const auto found = std::ranges::find(renamings, name, &Renaming::first);
    if (found != renamings.end()) name = found->second;
    return found != renamings.end();
}

}  // namespace

bool replace_old_names(LogRecord& record) {
    bool has_changed = replace_old_name(kOldEventNames, record.event);
    for (auto& [key, value] : record.fields) has_changed |= replace_old_name(kOldFieldNames, key);
    return has_changed;
}

EventEntry make_event_entry(int64_t time_ms, const std::string& member, const std::string& line) {
    LogRecord record = LogRecord::parse_event(line);
    return {time_ms, member, replace_old_names(record) ? record.event_text() : line};
}

std::optional<EventEntry> parse_event_entry(const std::string& member, const std::string& line) {
    LogRecord record = LogRecord::parse(line);
    replace_old_names(record);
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
