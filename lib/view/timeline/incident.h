// What happened to real members, from what they, their logs and their black boxes say: the timeline of an
// incident. It has no single appends, since nobody keeps those. Read next: page.h.
#pragma once

#include <string>
#include <vector>

#include "view/cluster.h"
#include "view/events.h"
#include "view/timeline/timeline.h"

namespace raftd::view {

/// What a member got from another one, as its black box has it.
struct ReceivedMessage {
    int64_t time_us;  // since 1970
    std::string member;
    uint64_t from;     // the other one's id
    std::string text;  // as raft/text.h says it
};

/// Whether an event is in the picture. Logs have many that aren't.
bool is_timeline_event(const EventEntry& event);

struct Incident {
    Timeline timeline;
    /// Whose clock was found to be behind, and by how much, in sentences.
    std::vector<std::string> clock_notes;
};
/// `events`: of each member in the order in which it logged them. `now_ms`: when the members were asked, by
/// the clock of the one who asked.
Incident build_incident(const ClusterView& view, std::vector<EventEntry> events,
                        std::vector<ReceivedMessage> messages, int64_t now_ms);

}  // namespace raftd::view
