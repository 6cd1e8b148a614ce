// A backup on a simulated disk. Read next: sim/actors/source_cluster.h.
#pragma once

#include <string>

#include "io/files.h"
#include "snapshot/backup/backup_reader.h"

namespace raftd::sim {

/// A snapshot folder's snapshot as a backup has it. Requires: there is one.
std::string make_backup(io::Files& files, const std::string& dir);
/// The backup as a file; then what is in it, all of it verified.
snapshot::BackupReader write_and_open_backup(io::Files& files, const std::string& path,
                                             const std::string& backup);

}  // namespace raftd::sim
