// What the parts of a node share. Loop thread only.
#pragma once

#include <map>
#include <set>

#include "daemon/component.h"
#include "daemon/event_log.h"
#include "daemon/log_clock.h"
#include "daemon/node.h"
#include "daemon/state/config_history.h"
#include "snapshot/datadir/address_hints.h"
#include "snapshot/datadir/data_dir.h"

namespace raftd::daemon {

/// Counts since the start; `raftctl debug dump` and status show them.
struct Counters {
    uint64_t turns = 0, events = 0, rounds = 0;
    uint64_t appends = 0, append_bytes = 0, appends_refused = 0, appends_unknown = 0;
    uint64_t appends_repeated = 0;
    uint64_t tail_bytes = 0, tail_frames = 0;
    uint64_t peer_messages_in = 0, peer_messages_out = 0, peer_frames_bad = 0;
    uint64_t archived_bytes = 0, archive_yields = 0, files_sent_bytes = 0;
    uint64_t scrub_passes = 0, scrub_percent = 0, scrub_bytes = 0, scrub_damages = 0;
    uint64_t repaired_holes = 0, repaired_entries = 0, repaired_files = 0;
    uint64_t log_reads = 0, late_sends = 0, chain_mismatches = 0, elections = 0;
};

struct Context {
    io::World& world;
    const NodeOptions& options;
    snapshot::DataDir& dir;
    EventLog& events;
    MemberInfos members;  // of the configuration in force, at the addresses by which they are reached
    snapshot::AddressHints address_hints;  // by which they are reached instead
    MemberInfo self_info{};  // this member's own, since its start: it listens there until the next one
    Index config_index{};
    uint64_t genesis = 0;  // hash of what the cluster began with, the same on all its members
    LogClock log_clock;
    NodeId leader{};     // the newest known leader
    Term leader_term{};  // and its term
    Instant now{};
    Instant started_at{};
    bool stopping = false;
    Counters counters{};
    uint64_t read_count = 0;
    LogPoint committed{};          // the newest committed point that is known here: what readers may see
    uint64_t admitted_bytes = 0;   // of appends under way, of all clients
    Duration sync_time{};          // how long the log's writes and syncs have taken, since the start
    std::set<NodeId> divergent{};  // members whose log or state was found to differ from this one's
    std::vector<Component*> components{};
    std::vector<LogListener*> listeners{};

    /// Time for the next entry after one stamped `newest_ms`.
    LogTime next_timestamp(uint64_t newest_ms) {
        return log_clock.next_timestamp(now, world.clock.wall_ms(), newest_ms);
    }
    /// The same when no entry takes it yet.
    LogTime log_time(uint64_t newest_ms) const {
        return log_clock.peek(now, world.clock.wall_ms(), newest_ms);
    }
    /// An id for a linearizable read that isn't a tail's. Unique across restarts, as the core requires.
    ReadId next_read_id() { return ReadId{dir.boots.own.number << 40 | uint64_t{1} << 39 | ++read_count}; }

    LogLine log(LogLevel level, std::string_view event) { return LogLine(events, level, event); }

    std::vector<std::string> alarms() const {
        std::vector<std::string> all;
        for (const Component* component : components) component->add_alarms(all);
        return all;
    }
    /// The name of a member that differs; empty when none does, or it was removed since. While one differs
    /// nothing is trimmed: an operator may need those records to find out why.
    std::string divergent_member() const {
        for (NodeId id : divergent)
            if (members.contains(id)) return name_of(id);
        return {};
    }
    std::string name_of(NodeId id) const {
        auto found = members.find(id);
        return found != members.end() ? found->second.name : std::to_string(raw(id));
    }
};

inline Component::Component(Context& context) { context.components.push_back(this); }
inline LogListener::LogListener(Context& context) { context.listeners.push_back(this); }

}  // namespace raftd::daemon
