// Creates and opens backups on a simulated disk, for runs that restore a cluster (see source_cluster.h).
#pragma once

#include <string>

#include "backup/backup_reader.h"
#include "io/files.h"

namespace raftd::sim {

/// Returns a backup, in tar format, of the current snapshot in the snapshot directory `dir`. Requires: the
/// directory has a snapshot.
std::string make_backup(io::Files& files, const std::string& dir);
/// Writes `backup` to the file `path` and returns a reader for it. Requires: the backup passes verification.
backup::BackupReader write_and_open_backup(io::Files& files, const std::string& path, const std::string& backup);

}  // namespace raftd::sim
