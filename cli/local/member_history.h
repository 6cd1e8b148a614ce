// What happened to the members whose folders are on this machine: by their logs, which go back beyond the
// last start, and by their black boxes. Blocking.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "cli/local/local_member.h"
#include "view/timeline/incident.h"

namespace raftd::cli {

struct MemberHistory {
    std::vector<EventEntry> events;  // that a picture has, in the order of the log
    std::vector<ReceivedMessage> messages;
    size_t unreadable_black_boxes = 0;  // black boxes of another build
};
/// `since`: the first event that the member told itself; what its log has from there on is left out.
MemberHistory read_member_history(const LocalMember& member, const EventEntry* first_reported);
/// Of all that have a folder here, former members included, by name. `told`: what members told themselves.
std::map<std::string, MemberHistory> read_member_histories(const LocatedCluster& cluster,
                                                           const std::vector<EventEntry>& reported);

}  // namespace raftd::cli
