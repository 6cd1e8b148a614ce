// Finds what an operator should know before it becomes a problem. `status`, `why`, `doctor` and the dashboard show
// these notes. A note changes neither the state of the cluster nor an exit code.
#pragma once

#include <string>
#include <vector>

#include "view/cluster.h"

namespace raftd::view {

/// A risk, and what to do about it.
struct Note {
    std::string cause;   // stable identifier, such as "disk_filling"
    std::string member;  // the affected member; empty if the note concerns the whole cluster
    std::string message, hint;
    /// Continues the message with names that require the read permission. JSON omits them, because a gateway sends the
    /// same document to all callers.
    std::string names = {};
    std::string text() const { return message + names + "; " + hint; }
};

/// Returns the notes for a cluster that can tolerate no failure, for paused retention rules, for cursors that have
/// lost unread records, and for disks that will be full within a week.
std::vector<Note> find_notes(const ClusterView& view);
/// Adds the field `notes` to the object `json`, unless `view` has no notes.
void add_notes(const ClusterView& view, Json& json);

}  // namespace raftd::view
