// Reads a backup created by `raftctl snapshot save`. A backup is a tar file of a snapshot directory: CURRENT,
// the snapshot and genesis manifests, the state file, the kept files and the archives.
//
// A backup is untrusted input. Every file must have a known kind of name, appear once and be listed in the
// manifest. Data is used only after its chain, hashes and continuity are verified. All I/O blocks. Not
// thread-safe. See backup/restore.h for restoring a backup.
#pragma once

#include <functional>
#include <memory>
#include <optional>
#include <set>

#include "backup/tar.h"
#include "snapshot/archive_reader.h"
#include "snapshot/file_limits.h"
#include "snapshot/snapshot_dir.h"

namespace raftd::backup {

/// A backup records whether its cluster used TLS in the group name of its tar headers.
inline constexpr std::string_view kTlsBackupGroup = "raftd-tls", kPlainBackupGroup = "raftd-plain";

/// Provides read access to the snapshot in a backup file or in the snapshot directory of a stopped member.
class BackupReader {
public:
    /// Opens a backup file, reads its tar headers and manifests, and checks that it contains exactly the
    /// files that the manifests list. Errors: not_found, io, bad_input if the file is not a backup, damaged,
    /// too_new.
    static Result<BackupReader> open(io::Files& files, const std::string& path);
    /// Opens the snapshot directory of a stopped member as a backup. Ignores files that CURRENT does not
    /// reference. Errors: not_found if there is a genesis but no snapshot, io, damaged, too_new.
    static Result<BackupReader> open_directory(io::Files& files, const std::string& path);
    /// Returns a reader for the snapshot directory `path`, whose manifests `current` have already been read.
    /// `current` must have a snapshot.
    static BackupReader of_directory(io::Files& files, const std::string& path, snapshot::CurrentManifest current);

    const std::string& path() const { return path_; }
    uint64_t bytes() const { return tar_ ? tar_->bytes() : 0; }  // size of the tar file; 0 for a directory
    /// Returns whether the saved cluster used TLS, or std::nullopt if the backup does not record that.
    std::optional<bool> has_tls() const {
        if (!tar_ || (tar_->group() != kTlsBackupGroup && tar_->group() != kPlainBackupGroup)) return std::nullopt;
        return tar_->group() == kTlsBackupGroup;
    }
    const snapshot::Genesis& genesis() const { return current_.genesis; }
    const snapshot::SnapshotManifest& snapshot() const { return *current_.snapshot; }
    /// Returns true if entries after the snapshot have removed some of its records, so that a restore cannot end at an
    /// earlier point. This is possible only for a member's directory or a bucket.
    bool needs_later_log() const { return snapshot().is_pruned || snapshot().cleaning.readable_at != Index{}; }
    /// Returns the file system through which the backup's files can be opened as path() + "/NAME".
    io::Files& files() const { return tar_ ? *tar_ : *directory_files_; }

    /// Opens an archive or a kept file of snapshot() and checks that it matches the manifest.
    Result<snapshot::ArchiveReader> open_archive(const snapshot::ArchiveInfo& expected) const;
    /// Reads the state file and verifies it against the manifest.
    Result<snapshot::StateFile> open_state() const;
    /// Reads the entire backup and verifies every entry, the chain and all hashes. Calls `should_continue`
    /// before reading each file, with its number for SnapshotManifest::file(). Errors: failed if the callback
    /// returns false, damaged, too_new, io.
    Result<void> verify(const std::function<bool(size_t file_number)>& should_continue = [](size_t) {
        return true;
    }) const;
    /// Verifies the backup like verify(), but accepts an archive whose entries are intact even if its index is corrupt.
    /// open_archive() then ignores that index. Returns a warning for each such archive.
    Result<std::vector<std::string>> verify_entries(const std::function<bool(size_t file_number)>& should_continue);
    /// Returns true if verify_entries() has found that the index of `archive` is corrupt.
    bool has_corrupt_index(const snapshot::ArchiveInfo& archive) const {
        return corrupt_indexes_.contains(archive.name());
    }

private:
    Result<void> verify_files(
        const std::function<bool(size_t file_number)>& should_continue,
        const std::function<bool(const snapshot::ArchiveInfo&, const Error&)>& can_tolerate) const;
    Result<void> check_file_list() const;

    std::string path_;
    std::unique_ptr<TarFiles> tar_;  // null if the backup is a directory in directory_files_
    io::Files* directory_files_ = nullptr;
    snapshot::CurrentManifest current_;
    std::set<std::string> corrupt_indexes_;  // file names
};

/// Returns true if the file starts with a tar header, which distinguishes a backup from a log archive.
/// Returns false if the file cannot be read.
bool looks_like_backup(io::Files& files, const std::string& path);
/// Returns true if the file is a tar file whose first entry has the name of a backup's file. This distinguishes a
/// backup, even a truncated one, from other tar files. Returns false if the file cannot be read.
bool starts_with_backup_file(io::Files& files, const std::string& path);

}  // namespace raftd::backup
