// Validates the state store at startup, and falls back to the snapshot if the store cannot be used (H5).
#include <optional>

#include "base/check.h"
#include "base/features.h"
#include "base/format.h"
#include "base/uuid.h"
#include "daemon/log/applier.h"

namespace raftd::daemon {
namespace {

constexpr auto kReplayArchivesMax = 2;
constexpr uint64_t kQuietEntries = 100;  // allows for the no-op entries of elections in an idle log

/// Returns the log point after entry `index`, reading the entry from disk if necessary.
Result<LogPoint> log_at(wal::Wal& wal, const LogPoint& log_end, Index index) {
    if (index == log_end.index) return log_end;
    if (index == wal.base().index) return wal.base();
    wal::ReadResult read = wal.read_blocking({wal::ReadRequest::By::index, raw(index), 1, index});
    if (read.code != wal::ReadCode::ok) return error(Errc::damaged, "cannot read the log: " + read.message);
    EntryCursor cursor(read.entries.view());
    return point_after(*cursor.next());
}

/// Returns the point up to which the store has applied this member's log. Returns Errc::not_found if the
/// store is empty, and Errc::conflict if it belongs to another data directory or is older than the snapshot.
Result<LogPoint> store_applied_point(const StartupContext& startup, const state::Store& store) {
    TRY(mark, store.marker());
    if (!mark) return error(Errc::not_found, "the state store is empty");
    const auto& identity = startup.dir.identity;
    if (mark->cluster_id != identity.cluster_id)
        return error(Errc::conflict, "the state store belongs to cluster " + to_hex(mark->cluster_id));
    if (mark->incarnation != identity.incarnation)
        return error(Errc::conflict, "the state store belongs to another member or an earlier incarnation");
    if (mark->applied.index < startup.dir.base.index)
        return error(Errc::conflict,
                     fmt::format("the state store is at entry {}, which is older than the latest snapshot",
                                 mark->applied.index));
    return mark->applied;
}

/// Only committed and synced entries are applied, so a store that contradicts the log proves data loss.
Error lost_entries_error(const StartupContext& startup, const LogPoint& applied, const std::string& contradiction) {
    return error(Errc::damaged,
                 fmt::format("{}/wal: state/ has applied entry {} (LSN {}), but {}; the log is corrupt or "
                             "was replaced with an older copy",
                             startup.dir.path, applied.index, raw(applied.lsn_next) - 1, contradiction),
                 wal::kLostEndHint);
}

/// Returns the state of the latest snapshot, or the genesis state if there is no snapshot.
Result<state::State> load_snapshot_state(const StartupContext& startup) {
    const snapshot::CurrentManifest& current = startup.dir.current;
    if (!current.snapshot)
        return state::State(startup.options.state_limits, startup.dir.base, current.genesis.feature_level,
                            genesis_config(current.genesis), current.genesis.retention);
    TRY(file, snapshot::StateFile::open(startup.files, startup.dir.path + "/snapshot", current.snapshot->state));
    TRY(state, state::State::load(startup.options.state_limits, file));
    if (state.point() != startup.dir.base)
        return error(Errc::damaged, "the state file corresponds to a different log entry");
    return state;
}

state::State load_base_state(const StartupContext& startup) {
    Result<state::State> state = load_snapshot_state(startup);
    if (state) return std::move(*state);
    fatal(ExitCode::damaged,
          fmt::format("cannot read the state of the snapshot at entry {}: {}", startup.dir.base.index,
                      state.error().message),
          fmt::format("to give this member a new data directory, run: raftctl member replace {} --local",
                      startup.dir.identity.name));
}

/// Returns true if the state should be rebuilt because it has passed an archive boundary that has no
/// snapshot. A snapshot can be taken only while the state is exactly at the boundary. If many archives would
/// have to be replayed, it is cheaper to wait for the next boundary, unless the log is idle or the disk lacks the
/// space for a snapshot of that many archives.
bool has_missed_snapshot(const StartupContext& startup, const state::State& state, const LogPoint& log_end) {
    const state::OpenArchive& open = state.archives().open();
    const bool quiet = open.changes == 0 && log_end.index < state.applied() + kQuietEntries;

    const auto& marks = state.archives().marks();
    const auto ended = std::ranges::count_if(
        marks, [&](const state::ArchiveMark& mark) { return mark.first > startup.dir.base.index + 1; });
    const uint64_t next_archives = static_cast<uint64_t>(ended) + (open.entries != 0);
    // If the next snapshot would need more space than the disk has, only a replay can take smaller ones.
    if (!can_combine_archives(startup.options, startup.free_bytes, next_archives)) return true;
    // A state that is exactly at a boundary can still be saved.
    if (open.entries == 0) return false;
    return ended > 0 && (ended <= kReplayArchivesMax || quiet);
}

}  // namespace

Result<LoadedState> load_state(const StartupContext& startup, wal::Wal& wal, const LogPoint& log_end) {
    state::StoreFactory* factory = startup.options.store_factory;
    if (factory == nullptr) return LoadedState{load_base_state(startup), nullptr};

    // Check that the log has the entry that the store applied last. A store that is unreadable, foreign or outdated is
    // only discarded, but one that contradicts the log proves that the log has lost entries.
    auto store = factory->open();
    const Result<LogPoint> applied = store ? store_applied_point(startup, **store) : store.error();
    if (applied && applied->index > log_end.index)
        return lost_entries_error(startup, *applied, fmt::format("the log ends at entry {}", log_end.index));
    const Result<LogPoint> logged = applied ? log_at(wal, log_end, applied->index) : applied;
    if (logged && *logged != *applied)
        return lost_entries_error(startup, *applied, "the log has a different entry at that index");

    // That entry is known to be committed, even if the rest of the store turns out to be unusable.
    const Index committed = logged ? logged->index : Index{};
    Result<state::State> loaded = logged ? state::State::load(startup.options.state_limits, **store) : logged.error();
    if (loaded && loaded->feature_level() > feature_level_max())
        fatal(ExitCode::too_new,
              fmt::format("the cluster's feature level is {}, but this version only supports levels up to "
                          "{}; nothing was changed",
                          loaded->feature_level(), feature_level_max()),
              "install the version that the other members run, then restart this member");

    // Prefer the snapshot's state if a missed snapshot has to be taken. If that state is unreadable, the store still
    // serves.
    if (loaded && has_missed_snapshot(startup, *loaded, log_end))
        if (Result<state::State> snapshot_state = load_snapshot_state(startup)) {
            startup.log(LogLevel::info, "state_rebuilt")("message", "a completed archive has no snapshot")(
                "from", raw(startup.dir.base.index))("log_end", raw(log_end.index));
            return LoadedState{std::move(*snapshot_state), nullptr, Index{}, committed};
        }

    if (loaded) {
        startup.log(LogLevel::info, "state_loaded")("applied", raw(loaded->applied()))(
            "producers", loaded->producers().count())("log_end", raw(log_end.index));
        return LoadedState{std::move(*loaded), std::move(*store), committed, committed};
    }

    // Rebuild the state from the snapshot and the log. An empty store can be reused, and any other one is recreated.
    startup.log(LogLevel::info, "state_rebuilt")("message", loaded.error().message)(
        "from", raw(startup.dir.base.index))("log_end", raw(log_end.index));
    const bool empty = store && loaded.error().code == Errc::not_found;
    return LoadedState{load_base_state(startup), empty ? std::move(*store) : nullptr, Index{}, committed};
}

}  // namespace raftd::daemon
