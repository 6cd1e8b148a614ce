#include "cli/local/member_history.h"

#include <algorithm>
#include <filesystem>
#include <fstream>
#include <iterator>

#include "cli/files/owner.h"
#include "cli/local/systemd.h"
#include "raft/recording.h"
#include "raft/text.h"

namespace raftd::cli {
namespace {

constexpr size_t kHistoryLinesMax = 200'000;  // slightly more than a full log file contains

/// Appends the Raft messages recorded in a black box to `messages`. The black box uses the time since boot,
/// so its last event is aligned with the wall-clock time `end_ms`. Returns false if the file cannot be
/// decoded, as when another build wrote it.
bool read_black_box(const LocalMember& member, const std::string& path, int64_t end_ms,
                    std::vector<ReceivedMessage>& messages) {
    std::ifstream file(path, std::ios::binary);
    const std::string bytes{std::istreambuf_iterator<char>(file), {}};
    const auto run = raft::Recording::parse(as_bytes(bytes));
    if (!run) return false;
    std::vector<raft::RecordedEvent> events;
    for (const ByteView step : run->steps) {
        if (step.empty()) continue;
        auto event = raft::RecordedEvent::decode(step);
        if (!event) return false;
        events.push_back(std::move(*event));
    }
    for (const raft::RecordedEvent& recorded : events)
        if (const auto* message = std::get_if<raft::ev::Message>(&recorded.event().payload))
            messages.push_back({end_ms * 1000 - (events.back().event().now - recorded.event().now).ns / 1000,
                                member.spec.name, raw(message->from), raft::to_text(message->message)});
    return true;
}

/// Returns when the black box was written. The file name gives the second, and the `check_failed` event in
/// the log gives the millisecond.
int64_t black_box_time_ms(const std::string& path, const std::vector<EventEntry>& events) {
    const std::string name = std::filesystem::path(path).stem().string();  // blackbox-SECONDS
    const int64_t second_ms = std::strtoll(name.c_str() + name.find('-') + 1, nullptr, 10) * 1000;
    for (auto event = events.rbegin(); event != events.rend(); ++event)
        if (event->line.starts_with("check_failed ") && event->time_ms < second_ms + 1000)
            return std::max(event->time_ms, second_ms - 1000);
    return second_ms;
}

}  // namespace

MemberHistory read_member_history(const LocalMember& member, const EventEntry* first_reported) {
    MemberHistory history;
    const std::string rotated = log_location(member) + ".1";  // does not exist for a journal
    for (const auto& lines : {read_last_lines(rotated, kHistoryLinesMax), read_log_tail(member, kHistoryLinesMax)})
        for (const std::string& line : lines)
            if (auto event = parse_event_entry(member.spec.name, line);
                event && is_timeline_event(*event) &&
                (first_reported == nullptr || event->time_ms < first_reported->time_ms))
                history.events.push_back(std::move(*event));
    const ScopedImpersonation as_owner{std::filesystem::path(member.dir)};
    for (const std::string& path : list_black_boxes(member))
        history.unreadable_black_boxes +=
            !read_black_box(member, path, black_box_time_ms(path, history.events), history.messages);
    return history;
}

std::map<std::string, MemberHistory> read_member_histories(const LocatedCluster& cluster,
                                                           const std::vector<EventEntry>& reported) {
    std::map<std::string, MemberHistory> histories;
    if (!cluster.spec) return histories;
    std::vector<LocalMember> members = scan_member_dirs(cluster);
    if (const auto listed = local_members(cluster, {}))  // include members whose data is lost
        for (const LocalMember& member : *listed)
            if (std::ranges::find(members, member.dir, &LocalMember::dir) == members.end()) members.push_back(member);
    // A replaced member has the same name as its successor but a lower ID, so its history comes first.
    std::ranges::sort(members, {}, [](const LocalMember& member) { return member.spec.id; });
    for (const LocalMember& member : members) {
        const auto first_reported = std::ranges::find(reported, member.spec.name, &EventEntry::member);
        MemberHistory history =
            read_member_history(member, first_reported == reported.end() ? nullptr : &*first_reported);
        MemberHistory& merged = histories[member.spec.name];
        merged.events.insert(merged.events.end(), history.events.begin(), history.events.end());
        merged.messages.insert(merged.messages.end(), history.messages.begin(), history.messages.end());
        merged.unreadable_black_boxes += history.unreadable_black_boxes;
    }
    return histories;
}

}  // namespace raftd::cli
