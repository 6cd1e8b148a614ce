// Reads the history of local members from their logs, which also cover earlier runs, and from their black
// boxes. All calls block.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "cli/local/local_member.h"
#include "view/timeline/incident.h"

namespace raftd::cli {

/// The past events of one member, as read from its files.
struct MemberHistory {
    std::vector<EventEntry> events;         // timeline events, in log order
    std::vector<ReceivedMessage> messages;  // Raft messages from black boxes
    size_t unreadable_black_boxes = 0;      // for example, those written by another build
};
/// Reads the history of `member` from its log and black boxes. `first_reported` is the oldest event that the
/// running member reported, or null. Logged events from that time onward are omitted to avoid duplicates.
MemberHistory read_member_history(const LocalMember& member, const EventEntry* first_reported);
/// Returns the histories of all local members, including former members, keyed by name. `reported` holds the
/// events that running members reported, which are omitted from the result.
std::map<std::string, MemberHistory> read_member_histories(const LocatedCluster& cluster,
                                                           const std::vector<EventEntry>& reported);

}  // namespace raftd::cli
