// Builds the timeline of an incident in a real cluster from the members' status, log files and black boxes.
// The timeline contains no individual appends, because members do not record them. page.h renders the result.
#pragma once

#include <string>
#include <vector>

#include "view/cluster.h"
#include "view/events.h"
#include "view/timeline/timeline.h"

namespace raftd::view {

/// A Raft message that a member received, as recorded in its black box.
struct ReceivedMessage {
    int64_t time_us;     // microseconds since the Unix epoch
    std::string member;  // the receiver's name
    uint64_t from;       // the sender's node ID
    std::string text;    // in the format of raft/text.h
};

/// Returns true if `event` is of a type that appears in the timeline.
bool is_timeline_event(const EventEntry& event);

/// The result of build_incident().
struct Incident {
    Timeline timeline;
    /// One sentence for each member whose clock was found to be behind.
    std::vector<std::string> clock_notes;
};
/// Builds a timeline from logged events and received messages. Each member's events must be in the order in
/// which they were logged. `now_ms` is the caller's wall-clock time when the members were queried.
Incident build_incident(const ClusterView& view, std::vector<EventEntry> events, std::vector<ReceivedMessage> messages,
                        int64_t now_ms);

}  // namespace raftd::view
