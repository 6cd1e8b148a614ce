// What a new cluster begins with: a backup, or all that a stopped member holds. Nothing here changes a file.
// Blocking. Read next: cli/files/restored_cluster.h.
#pragma once

#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "snapshot/configuration.h"
#include "snapshot/restore.h"
#include "wal/types.h"

namespace raftd::cli {

struct Source {
    snapshot::DataDir dir;                 // of the stopped member; of a backup only its `manifest`
    std::optional<snapshot::Saved> saved;  // archives, and the state at their end; nothing: only a log
    std::optional<snapshot::Cut> cut;      // in them
    bool has_log = false;                  // of the member; it goes on behind them
    LogPoint last;                         // after the last entry
    snapshot::Configuration config;        // the newest, committed or not
    Lsn first_lsn{};                       // of the records that are there
    NodeId next_id{};                      // above every id that was ever used
    std::vector<std::string> notes;        // corruption that does not prevent a restore
    const snapshot::MemberInfo& self() const { return config.infos.at(dir.identity.id); }
};

/// Errors: those of Saved::open().
Result<Source> open_save(io::Files& files, const std::string& path);
/// Errors: anything that leaves a doubt, with the reason: not_found, damaged, conflict (half-made, foreign,
/// removed from its cluster, interrupted while a snapshot came), too_new, io.
Result<Source> open_member(io::Files& files, const std::string& data_dir);

/// Checks every entry of archives and log. `go_on` is asked before each archive. Errors: damaged, too_new,
/// io, failed (go_on said so).
Result<void> verify(
    io::Files& files, const Source& source,
    const std::function<bool(size_t archive)>& go_on = [](size_t) { return true; });
/// If the member's log is corrupt only after the batch that contains `lsn`, ends the source with that batch.
void ignore_log_after(io::Files& files, Source& source, Lsn lsn);
/// Ends it with the last whole batch up to there. Errors: not_found, conflict (it can't be cut), damaged, io.
Result<void> cut_back(io::Files& files, Source& source, const snapshot::RestoreUpto& upto);

/// Calls `take` with whole entries of the member's log behind the archives, up to the source's last one.
Result<void> for_each_part(io::Files& files, const Source& source,
                           const std::function<Result<void>(ByteView entries)>& take);

}  // namespace raftd::cli
