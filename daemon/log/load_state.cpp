// A start with the store it finds: whose it is, whether it fits the log, and what happens if not (H5).
#include <optional>

#include "base/check.h"
#include "base/features.h"
#include "base/uuid.h"
#include "daemon/log/applier.h"

namespace raftd::daemon {
namespace {

constexpr auto kReplayArchivesMax = 2;
constexpr uint64_t kQuietEntries = 100;  // that elections leave behind

/// The log's point after `index`, read from files if need be.
Result<LogPoint> log_at(wal::Wal& wal, const LogPoint& log_end, Index index) {
    if (index == log_end.index) return log_end;
    if (index == wal.base().index) return wal.base();
    wal::ReadResult read = wal.read_blocking({wal::ReadRequest::By::index, raw(index), 1, index});
    if (read.code != wal::ReadCode::ok) return error(Errc::damaged, "the log can't be read: " + read.message);
    EntryCursor cursor(read.entries.view());
    return point_after(*cursor.next());
}

/// Returns the point up to which the store has applied this member's log. Returns Errc::not_found if the
/// store is empty, and Errc::conflict if it belongs to another data directory or is older than the snapshot.
Result<LogPoint> store_applied_point(const StartupContext& startup, const snapshot::Store& store) {
    TRY(mark, store.marker());
    if (!mark) return error(Errc::not_found, "there was none");
    const auto& identity = startup.dir.identity;
    if (mark->cluster_id != identity.cluster_id)
        return error(Errc::conflict, "it is of cluster " + to_hex(mark->cluster_id));
    if (mark->incarnation != identity.incarnation)
        return error(Errc::conflict, "it is of another member, or of a lost disk");
    if (mark->applied.index < startup.dir.base.index)
        return error(Errc::conflict, "it stands at entry " + std::to_string(raw(mark->applied.index)) +
                                         ", before the newest snapshot");
    return mark->applied;
}

/// Only committed and synced entries are applied, so a store that contradicts the log proves data loss.
Error lost_entries_error(const StartupContext& startup, const LogPoint& applied,
                         const std::string& contradiction) {
    return error(Errc::damaged,
                 startup.dir.path + "/wal: state/ has applied entry " + std::to_string(raw(applied.index)) +
                     " (LSN " + std::to_string(raw(applied.lsn_next) - 1) + "), but " + contradiction +
                     "; the log is corrupt, or an older copy was put back",
                 wal::kLostEndHint);
}

/// The state of the newest snapshot, or of the genesis.
Result<State> load_snapshot_state(const StartupContext& startup) {
    const snapshot::CurrentManifest& current = startup.dir.current;
    if (!current.snapshot)
        return State(startup.options.state_limits, startup.dir.base, current.genesis.feature_level,
                     genesis_config(current.genesis));
    TRY(file,
        snapshot::StateFile::open(startup.files, startup.dir.path + "/snapshot", current.snapshot->state));
    TRY(state, State::load(startup.options.state_limits, file));
    if (state.point() != startup.dir.base) return error(Errc::damaged, "it stands at another entry");
    return state;
}

State load_base_state(const StartupContext& startup) {
    Result<State> state = load_snapshot_state(startup);
    if (state) return std::move(*state);
    fatal(ExitCode::damaged,
          "the state of the snapshot at entry " + std::to_string(raw(startup.dir.base.index)) +
              " can't be read: " + state.error().message,
          "raftctl member replace " + startup.dir.identity.name +
              " --local gives this member a new data directory");
}

/// An archive has ended that no snapshot has. It is made when the state stands at that entry, and this one
/// has passed it. To apply many archives again takes long, and the next one that ends does as well, unless
/// nobody writes any more.
bool has_missed_snapshot(const StartupContext& startup, const State& state, const LogPoint& log_end) {
    const OpenArchive& open = state.archives().open();
    if (open.entries == 0) return false;
    const bool quiet = open.changes == 0 && log_end.index < state.applied() + kQuietEntries;
    const auto& marks = state.archives().marks();
    const auto ended = std::ranges::count_if(
        marks, [&](const ArchiveMark& mark) { return mark.first > startup.dir.base.index + 1; });
    return ended > 0 && (ended <= kReplayArchivesMax || quiet);
}

}  // namespace

Result<LoadedState> load_state(const StartupContext& startup, wal::Wal& wal, const LogPoint& log_end) {
    snapshot::StoreFactory* factory = startup.options.store_factory;
    if (factory == nullptr) return LoadedState{load_base_state(startup), nullptr};
    auto store = factory->open();
    const Result<LogPoint> applied = store ? store_applied_point(startup, **store) : store.error();
    if (applied && applied->index > log_end.index)
        return lost_entries_error(startup, *applied,
                                  "the log ends at entry " + std::to_string(raw(log_end.index)));
    const Result<LogPoint> logged = applied ? log_at(wal, log_end, applied->index) : applied;
    if (logged && *logged != *applied)
        return lost_entries_error(startup, *applied, "the log has another entry there");
    const Index committed = logged ? logged->index : Index{};
    Result<State> loaded = logged ? State::load(startup.options.state_limits, **store) : logged.error();
    if (loaded && loaded->feature_level() > feature_level_max())
        fatal(ExitCode::too_new,
              "the cluster's feature level is " + std::to_string(loaded->feature_level()) +
                  ", this version knows " + std::to_string(feature_level_max()) + ": nothing was changed",
              "install the version that the other members run, then start this one again");
    if (loaded && has_missed_snapshot(startup, *loaded, log_end))
        if (Result<State> snapshot_state = load_snapshot_state(startup)) {
            startup.log(LogLevel::info, "state_rebuilt")("why", "an archive has ended that no snapshot has")(
                "from", raw(startup.dir.base.index))("log_end", raw(log_end.index));
            return LoadedState{std::move(*snapshot_state), nullptr, Index{}, committed};
        }
    if (loaded) {
        startup.log(LogLevel::info, "state_loaded")("applied", raw(loaded->applied()))(
            "producers", loaded->producer_count())("log_end", raw(log_end.index));
        return LoadedState{std::move(*loaded), std::move(*store), committed, committed};
    }
    startup.log(LogLevel::info, "state_rebuilt")("why", loaded.error().message)(
        "from", raw(startup.dir.base.index))("log_end", raw(log_end.index));
    const bool empty = store && loaded.error().code == Errc::not_found;
    return LoadedState{load_base_state(startup), empty ? std::move(*store) : nullptr, Index{}, committed};
}

}  // namespace raftd::daemon
