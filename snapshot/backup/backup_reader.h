// A saved cluster: a snapshot folder as one tar (CURRENT, the manifests of snapshot and genesis, the state,
// the archives), which `raftctl snapshot save` makes. It is foreign bytes: names come from a fixed list, each
// is there once and named by the manifest, and nothing is used before its chain, hashes and joints were
// checked. Blocking; one thread. Read next: snapshot/backup/restore.h.
#pragma once

#include <functional>
#include <memory>
#include <optional>

#include "snapshot/archive_reader.h"
#include "snapshot/backup/tar.h"
#include "snapshot/snapshot_dir.h"

namespace raftd::snapshot {

/// How many bytes a backup's file of this name may have; 0: a backup has no such file.
uint64_t backup_file_bytes_max(std::string_view name);

/// A backup records whether its cluster used TLS in the group name of its tar headers. Older versions ignore
/// that field, whereas they would reject an additional file.
inline constexpr std::string_view kTlsBackupGroup = "raftd-tls", kPlainBackupGroup = "raftd-plain";

class BackupReader {
public:
    /// Reads headers and manifests, and compares what is there with what they name. Errors: not_found, io,
    /// bad_input (no backup), damaged, too_new.
    static Result<BackupReader> open(io::Files& files, const std::string& path);
    /// The snapshot folder of a member that doesn't run: the files that CURRENT leads to; others are ignored.
    /// Errors: not_found (it holds a genesis and no snapshot), io, damaged, too_new.
    static Result<BackupReader> open_directory(io::Files& files, const std::string& path);

    const std::string& path() const { return path_; }
    uint64_t bytes() const { return tar_ ? tar_->bytes() : 0; }  // of the tar
    /// Returns whether the saved cluster used TLS, or std::nullopt if the backup does not record that.
    std::optional<bool> has_tls() const {
        if (!tar_ || (tar_->group() != kTlsBackupGroup && tar_->group() != kPlainBackupGroup))
            return std::nullopt;
        return tar_->group() == kTlsBackupGroup;
    }
    const Genesis& genesis() const { return current_.genesis; }
    const SnapshotManifest& snapshot() const { return *current_.snapshot; }
    /// Archives were removed since the snapshot was taken; a backup never has such a one.
    bool has_trimmed_archives() const {
        return snapshot().has_trimmed_archives(snapshot().at.index == genesis_point(genesis()).index);
    }
    /// The backup as a folder: its files are path() + "/NAME".
    io::Files& files() const { return tar_ ? *tar_ : *directory_files_; }

    Result<ArchiveReader> open_archive(size_t number) const;
    Result<StateFile> open_state() const;
    /// Reads all of it: every entry, chain, joint and hash. `go_on` is called before each archive; false
    /// stops it (Errc::failed). Errors: damaged, too_new, io.
    Result<void> verify(const std::function<bool(size_t open_archive)>& should_continue = [](size_t) {
        return true;
    }) const;

private:
    Result<void> check_file_list() const;

    std::string path_;
    std::unique_ptr<TarFiles> tar_;  // nothing: a folder, in `folder_`
    io::Files* directory_files_ = nullptr;
    CurrentManifest current_;
};

/// Whether a file begins as a tar does, which no archive of the log does.
bool looks_like_backup(io::Files& files, const std::string& path);

}  // namespace raftd::snapshot
