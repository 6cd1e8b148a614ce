// State shared by all components of a node. Loop thread only.
#pragma once

#include <algorithm>
#include <map>
#include <set>

#include "daemon/component.h"
#include "daemon/config_history.h"
#include "daemon/event_log.h"
#include "daemon/log_clock.h"
#include "daemon/node.h"
#include "snapshot/datadir/address_hints.h"
#include "snapshot/datadir/data_dir.h"

namespace raftd::daemon {

/// Statistics since process start, which are reported by `raftctl debug dump` and in the status.
struct Counters {
    uint64_t turns = 0, events = 0;
    uint64_t appends = 0, append_bytes = 0, appends_refused = 0, appends_unknown = 0;
    uint64_t appends_duplicate = 0;
    uint64_t tail_bytes = 0, tail_frames = 0;
    uint64_t peer_messages_in = 0, peer_messages_out = 0, peer_frames_bad = 0;
    uint64_t archived_bytes = 0, archive_yields = 0, files_sent_bytes = 0;
    uint64_t transfer_steps = 0;      // file chunks and io::Receiving events from other members
    uint64_t kept_bytes_written = 0;  // uncompressed
    uint64_t scrub_passes = 0, scrub_percent = 0, scrub_bytes = 0, scrub_corruptions = 0;
    uint64_t repaired_holes = 0, repaired_entries = 0, repaired_files = 0;
    uint64_t snapshots_installed_in_place = 0;  // for a repair, without resetting the log
    uint64_t adoptions = 0;
    uint64_t log_reads = 0, delayed_sends = 0, chain_mismatches = 0, elections = 0;
};

/// The I/O interfaces, options and cluster information that all components of a node share.
struct Context {
    io::World& world;
    const NodeOptions& options;
    snapshot::DataDir& dir;
    EventLog& events;
    MemberInfos members;                   // the active configuration, with address hints applied
    snapshot::AddressHints address_hints;  // override the addresses in the configuration
    MemberInfos configured_members{};      // `members` without the address hints
    MemberInfo self_info{};                // this member as of startup; its addresses are fixed until a restart
    Index config_index{};
    uint64_t genesis = 0;  // hash of the cluster's initial state; identical on all members
    LogClock log_clock;
    NodeId leader{};     // the most recent known leader
    Term leader_term{};  // the term of `leader`
    Instant now{};
    Instant started_at{};
    Instant wall_read_at = kDistantPast;  // see wall_time()
    WallTime wall_reading{};
    bool stopping = false;
    Counters counters{};
    uint64_t read_count = 0;
    LogPoint committed{};          // the highest known commit point; readers may see up to here
    Duration sync_time{};          // total time spent writing and syncing the log since startup
    std::set<NodeId> divergent{};  // members whose log or state differs from this member's
    /// The Eraser sets these fields for proto::Trailer, because HealthMonitor is constructed before the Eraser.
    Index erased_index{};
    uint64_t erasure_progress = 0;
    /// The Applier sets this while the state could have a state::HistoryId for `genesis`, but has none.
    bool lacks_history_id = false;
    Index last_reported{};  // the last applied entry that has caused an event
    std::vector<Component*> components{};
    std::vector<LogListener*> listeners{};

    /// Returns the local wall clock at `now`. Reads the clock once per turn, because every append needs the value.
    WallTime wall_time() {
        if (wall_read_at == now) return wall_reading;
        wall_read_at = now;
        wall_reading = world.clock.wall();
        // A stall within the turn must not look like a jump. Shorter delays are left in, so that a timestamp does not
        // precede its request.
        const Duration stall = world.clock.now() - now;
        if (stall > milliseconds(100)) wall_reading = wall_time_at(unix_ms(wall_reading) - stall.ms());
        return wall_reading;
    }
    /// Returns a new ID for a linearizable read. IDs are unique across restarts, as the Raft core requires,
    /// and do not collide with the IDs that tails use.
    ReadId next_read_id() { return ReadId{dir.boots.own.number << 40 | uint64_t{1} << 39 | ++read_count}; }

    /// Returns the record to which every Shares and FairQueue of this member reports.
    Delays& delays() { return world.network.delays(); }

    /// Starts a structured log line for `event`. Add fields by calling the result with a key and a value.
    LogLine log(LogLevel level, std::string_view event) { return LogLine(events, level, event); }

    /// Returns the formatted text of every alarm that is currently raised by any component.
    std::vector<std::string> alarms() const {
        std::vector<std::string> all;
        for (const Component* component : components) component->add_alarms(all);
        return all;
    }
    /// Returns the name of a current member whose log or state has diverged, or an empty string if there is
    /// none. Trimming is suspended during a divergence, because an operator may need the records to find the
    /// cause.
    std::string divergent_member() const {
        for (NodeId id : divergent)
            if (members.contains(id)) return name_of(id);
        return {};
    }
    /// Returns `path` relative to the data directory, or `path` itself if it is outside that directory.
    std::string relative_path(const std::string& path) const {
        return path.starts_with(dir.path + "/") ? path.substr(dir.path.size() + 1) : path;
    }
    /// Returns how long a file transfer or a lagging tail waits for progress before it fails.
    Duration progress_timeout() const { return std::max(options.settings.raft.election_timeout * 2, seconds(2)); }
    /// Returns how long an entry should wait behind others, in the log or on a link. A window that holds this much time
    /// fills any link whose round trip is short enough for an election.
    Duration queue_delay() const { return options.settings.raft.election_timeout / 2; }
    /// Returns the name of member `id`, or the ID in decimal if it is not in the active configuration.
    std::string name_of(NodeId id) const {
        auto found = members.find(id);
        return found != members.end() ? found->second.name : std::to_string(raw(id));
    }
};

inline Component::Component(Context& context) : context_(context) { context.components.push_back(this); }
inline LogListener::LogListener(Context& context) { context.listeners.push_back(this); }

}  // namespace raftd::daemon
