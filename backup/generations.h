// The earlier backups of a backup directory. Before a save replaces the backup in DIR, it keeps that backup as the
// *generation* DIR/before-TIME, which is a complete backup directory. Only a limit that the user has set deletes one.
//
// Generations share their archives and state files through hard links. These files are never modified in place.
// File access is blocking, and a caller that changes anything must hold the directory's write lock.
// Read next: backup/backup_dir.h.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "base/result.h"
#include "base/time_types.h"
#include "io/files.h"

namespace raftd::backup {

/// The file that marks a backup directory.
inline constexpr const char* kLabelName = "BACKUP";
/// Ends the name of a generation that may be the last backup of an earlier cluster with the same ID. No limit deletes
/// such a generation.
inline constexpr std::string_view kUnverifiedSuffix = "-unverified";

/// Returns true if the last component of `path` has the form before-20261120T100000Z, with or without
/// kUnverifiedSuffix.
bool has_generation_name(const std::string& path);

/// Creates, lists and deletes the generations of one backup directory.
class Generations {
public:
    Generations(io::Files& files, std::string dir) : files_(files), dir_(std::move(dir)) {}

    /// Returns the names of the generations, oldest first. Errors: io.
    Result<std::vector<std::string>> list() const;
    /// Durably creates a generation from the directory's files `names`, and returns its name. The name has the first
    /// unused second after `now`, and ends with `suffix`. Omits a file that is already missing. A crash leaves no
    /// partial generation. If `names` lacks CURRENT, a nonempty `current_line` becomes its content. Errors: io.
    Result<std::string> add(const std::vector<std::string>& names, const std::string& current_line, WallTime now,
                            std::string_view suffix);
    /// Replaces the archive `name` with the directory's own in each generation that has it. Errors: io.
    Result<void> repair(const std::string& name);
    /// Deletes the generations that were replaced before `time`, or all of them without a time, and returns their
    /// number. Leaves the files of other programs, and the unverified generations, whose names it adds to `spared`.
    /// Errors: io.
    Result<uint64_t> remove_before(std::optional<WallTime> time, std::vector<std::string>& spared);
    /// Deletes what an interrupted add() has left behind. Errors: io.
    Result<void> remove_unfinished();

private:
    Result<void> fill(const std::string& staging, const std::vector<std::string>& names);
    Result<bool> remove(const std::string& path);

    io::Files& files_;
    std::string dir_;
};

}  // namespace raftd::backup
