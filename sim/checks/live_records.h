// Compares the files of a snapshot with the model of live records, for the invariants I2, I4 and I5 of
// docs/internals/cleaning.md. sim/monitors/file_checker.h applies these checks to the members' disks, and
// sim/actors/log_operator.h to backups.
#pragma once

#include <string>
#include <vector>

#include "backup/backup_reader.h"
#include "sim/checks/retention_checker.h"

namespace raftd::sim {

/// Returns the entries of the archive or kept file at `path`. Fails if the file is unreadable or corrupt.
Result<std::string> decompress_archive(io::Files& files, const std::string& path);

/// What an archive or a kept file contains.
struct FileContent {
    std::vector<Lsn> lsns;
    uint64_t batch_bytes = 0;  // the encoded size of the batches and the gaps, but not of other entries

    /// Summarizes a result of decompress_archive().
    static FileContent of(const std::string& entries);
};

/// The records in the files of a snapshot.
struct Holdings {
    std::vector<Lsn> kept;  // sorted
    Lsn archived_from;      // the archives have every record from this LSN on
};

/// Describes `manifest` for a failure message.
std::string describe_manifest(const snapshot::SnapshotManifest& manifest);

/// Describes the first record that `holdings` lack and that `may_lack` does not excuse (I2), or a missing tombstone for
/// which they have a value that is live as of `at` (I4). Returns an empty string if there is neither.
std::string find_wrong_omission(const RetentionChecker& model, const Holdings& holdings, Index at,
                                const std::function<bool(Lsn)>& may_lack);

/// Throws Violation if `manifest`, whose kept files have the sorted records `kept`, breaks I2, I4 or I5. `subject`
/// names the manifest's owner.
void check_manifest(const RetentionChecker& model, const snapshot::SnapshotManifest& manifest, std::vector<Lsn> kept,
                    std::string_view subject);

/// Calls check_manifest() for `backup`, which must be intact.
void check_live_records(const RetentionChecker& model, const backup::BackupReader& backup);

}  // namespace raftd::sim
