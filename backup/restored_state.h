// Loads the replicated state of a backup, and derives the initial state of a restored cluster from it. This file only
// reads the backup; state/state.h defines what a restore does to the state. File I/O blocks.
#pragma once

#include "backup/restore.h"
#include "state/state.h"

namespace raftd::backup {

/// Returns the state at the end of the backup's archives. Errors: damaged, too_new, io.
Result<state::State> load_saved_state(const BackupReader& backup);
/// Returns the LSN from which on the backup has every record. Errors: damaged, too_new, io.
Result<Lsn> read_gapless_lsn(const BackupReader& backup);
/// Returns true if `state` has the plan that has shaped the files of `manifest`, or a later one.
bool explains_files(const state::State& state, const snapshot::SnapshotManifest& manifest);
/// Returns the error for a restore that would end without the entry CleaningProgress::readable_at.
Error files_ahead_of_log_error(const BackupReader& backup);

/// The state at which a restore ends within the archives, or at their end.
struct RestoredState {
    state::State state;
    state::TopicLosses losses;
};
/// Returns the state of `backup` for a log that ends at `point`, or with the archives if there is no point. Calls
/// `should_continue` for each file. Errors: failed if the callback returns false; damaged; too_new; io.
Result<RestoredState> load_restored_state(const BackupReader& backup, const std::optional<RestorePoint>& point,
                                          const std::function<bool()>& should_continue);

}  // namespace raftd::backup
