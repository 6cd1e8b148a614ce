// What all tails of a member share: the sources of entries, the commit point of the current turn, and the limits on
// their use of the disk. TailService owns the one instance. Loop thread only.
// Read next: daemon/tails/tail.h.
#pragma once

#include <algorithm>

#include "daemon/clients/clients.h"
#include "daemon/log/log_reader.h"
#include "daemon/log/topic_index.h"
#include "daemon/tails/disk_queue.h"
#include "daemon/tails/follower_pace.h"
#include "state/state.h"

namespace raftd::daemon {

class KeyIndex;

/// The surroundings of a tail.
struct TailContext {
    /// Returns the floor of the records that follow the default. Without a plan, only a trim removes archives, so the
    /// archives also prove a trim that this member has yet to apply again after a restart.
    Lsn trim_point() const {
        return state.has_plan() ? state.trim_point() : std::max(reader.base().lsn_next, state.trim_point());
    }
    /// Returns the LSN from which on this member's log is complete, unless has_later_files().
    Lsn gapless_lsn() const { return std::max(trim_point(), state.gapless_lsn()); }
    /// Returns true if the files may omit records that the applied state considers live, as after a restart.
    bool has_later_files() const {
        if (state.applied() < reader.kept_readable_at()) return true;
        return state.has_plan() && reader.base().index >= state.gapless_index();
    }
    /// Returns true if the files may have values whose tombstones other members have already removed.
    bool has_unswept_files() const {
        return state.has_plan() && reader.finished_round() < state.cleaning().plan()->swept_round;
    }
    /// Returns true if a tail of several topics that continues at `next` must try another member.
    bool is_lagging_at(Lsn next) const {
        return has_later_files() || (has_unswept_files() && next < state.cleaning().plan()->upto.lsn);
    }
    /// Returns a value that changes with the floors in the topic table, including when a snapshot replaces the state.
    Index floors_changed() const { return last_applied == state.applied() ? last_floor_change : state.applied(); }

    Context& context;
    Replica& replica;
    LogReader& reader;
    TopicIndex& topic_index;
    KeyIndex& key_index;
    Clients& clients;
    const state::State& state;
    DiskQueue disk{context.delays()};
    FollowerPace pace{};
    LogPoint committed{};       // the argument of the latest TailService::serve()
    Index last_applied{};       // the latest entry that TailService::on_applied() has seen
    Index last_floor_change{};  // the latest of those entries that may have changed a floor
};

}  // namespace raftd::daemon
