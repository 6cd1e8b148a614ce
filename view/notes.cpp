#include "view/notes.h"

#include "base/format.h"

namespace raftd::view {
namespace {

constexpr uint64_t kHourSeconds = 3600, kDaySeconds = 24 * kHourSeconds, kWeekSeconds = 7 * kDaySeconds;

/// Formats a forecast with no more precision than it has, such as "about 3 days".
std::string format_forecast(uint64_t seconds_left) {
    for (const auto& [unit, name] : {std::pair{kDaySeconds, "days"}, {kHourSeconds, "hours"}, {60, "minutes"}})
        if (seconds_left >= 2 * unit) return fmt::format("about {} {}", (seconds_left + unit / 2) / unit, name);
    return "less than 2 minutes";
}

std::optional<Note> find_disk_note(const MemberView& member) {
    if (!member.status || !member.status->has_disk_full_seconds()) return std::nullopt;
    const pb::Status& status = *member.status;
    if (status.disk_full_seconds() > kWeekSeconds) return std::nullopt;
    return Note{"disk_filling", member.name,
                fmt::format("{}'s disk will be full in {} at the current rate ({} left for appends)", member.name,
                            format_forecast(status.disk_full_seconds()), format_bytes(status.disk_available_bytes())),
                "enlarge the disk, delete other files from it, or keep fewer records with raftctl retention set "
                "--bytes SIZE"};
}

std::optional<Note> find_tolerance_note(const ClusterView& view) {
    if (count_failures_tolerated(view) != 0 || !view.refusal_name.empty()) return std::nullopt;

    std::vector<std::string> impaired;
    for (const MemberView& member : view.members)
        if (member.is_voter && !is_working(member)) impaired.push_back(member.name);
    if (!impaired.empty())
        return Note{"no_failure_tolerated", "",
                    "the cluster can tolerate no further failure without " + format_short_list(impaired),
                    "keep all other voters running meanwhile"};

    // Nobody expects a single voter to survive its own failure, but two voters look redundant.
    if (view.count_voters_up().total != 2) return std::nullopt;
    return Note{"no_failure_tolerated", "", "a cluster of two voters can tolerate no failure", "add a third voter"};
}

std::optional<Note> find_pause_note(const ClusterView& view) {
    if (view.leader == nullptr || !view.leader->status->has_paused_limits()) return std::nullopt;
    return Note{"rules_paused", "", "since the restore, retention rules and the settings of topics delete nothing",
                "resume them with raftctl retention set --resume"};
}

std::optional<Note> find_loss_note(const ClusterView& view) {
    if (view.leader == nullptr || view.leader->status->trimmed_cursors().empty()) return std::nullopt;
    const pb::Status& status = *view.leader->status;

    constexpr size_t kNamesMax = 5;
    std::vector<std::string> names;
    for (const pb::CursorInfo& cursor : status.trimmed_cursors()) {
        const std::string topic = cursor.topic_name().empty() ? "" : " (" + cursor.topic_name() + ")";
        if (names.size() < kNamesMax) names.push_back(escape_unprintable(cursor.name() + topic));
    }

    const uint64_t count = std::max<uint64_t>(status.trimmed_cursor_count(), names.size());
    const std::string others = count > names.size() ? fmt::format(" and {} more", count - names.size()) : "";
    return Note{"cursor_trimmed", "", format_count(count, "cursor") + " lost unread records",
                "tell the consumer's owner, find the cursor with raftctl cursor list, and then delete it or run "
                "raftctl cursor set "
                "NAME first [--topic TOPIC]",
                fmt::format(": {}{}", fmt::join(names, ", "), others)};
}

}  // namespace

std::vector<Note> find_notes(const ClusterView& view) {
    std::vector<Note> notes;
    if (std::optional<Note> note = find_tolerance_note(view)) notes.push_back(std::move(*note));
    if (std::optional<Note> note = find_pause_note(view)) notes.push_back(std::move(*note));
    if (std::optional<Note> note = find_loss_note(view)) notes.push_back(std::move(*note));
    for (const MemberView& member : view.members)
        if (std::optional<Note> note = find_disk_note(member)) notes.push_back(std::move(*note));
    return notes;
}

void add_notes(const ClusterView& view, Json& json) {
    const std::vector<Note> notes = find_notes(view);
    if (notes.empty()) return;

    Json list = Json::array();
    for (const Note& note : notes)
        list.add(Json::object()
                     .add("cause", note.cause)
                     .add("member", null_if_empty(note.member))
                     .add("message", note.message)
                     .add("hint", note.hint));
    json.add("notes", list);
}

}  // namespace raftd::view
