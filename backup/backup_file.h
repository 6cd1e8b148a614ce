// Writes a backup as a tar archive, either to a file or to a stream such as standard output. File access is
// blocking and goes through io::Files, so tests can simulate a power loss at any call.
#pragma once

#include <functional>
#include <string>

#include "backup/tar.h"
#include "base/sha256.h"
#include "client/backup_fetcher.h"
#include "io/files.h"

namespace raftd::backup {

/// The destination of a backup. A file is written under a temporary name and renamed only after it has been
/// synced and verified.
class BackupFile final : public client::BackupSink {
public:
    using WriteCallback = std::function<Result<void>(ByteView)>;
    /// Creates a writer for the file `path`. `unique_suffix` makes the temporary name unique to this process.
    /// `mtime_s` is the modification time of the archived files, in seconds since the Unix epoch.
    BackupFile(io::Files& files, std::string path, const std::string& unique_suffix, uint64_t mtime_s);
    /// Creates a writer that streams the archive to `callback`. Streamed data cannot be verified or
    /// discarded.
    BackupFile(WriteCallback callback, uint64_t mtime_s);
    ~BackupFile() override;
    BackupFile(const BackupFile&) = delete;
    BackupFile& operator=(const BackupFile&) = delete;

    /// Records in the backup's tar headers whether the cluster uses TLS. Must be called before begin_file().
    void record_tls(bool has_tls);
    /// Creates the temporary file. Does nothing for a stream. Errors: conflict if the destination exists and
    /// `force` is false; io.
    Result<void> open(bool force);
    Result<void> begin_file(std::string_view name, uint64_t bytes) override;
    Result<void> write(ByteView bytes) override;
    /// Completes the archive. For a file, also syncs it, reads it back to verify it and renames it to its
    /// final name.
    ///
    /// Errors: damaged if the member sent corrupt files; conflict if the destination now exists and open()
    /// was called without `force`; io.
    Result<void> finish();
    /// Deletes the temporary file, if any. Must be called unless finish() succeeded.
    void discard();

    /// Returns the number of archive bytes written so far.
    uint64_t bytes() const { return tar_.bytes(); }
    /// Returns the SHA-256 digest of the archive. Call once, after finish().
    Sha256 sha256() { return hasher_.finish(); }

private:
    Result<void> write_bytes(ByteView bytes);
    Error already_exists_error() const;

    io::Files* files_ = nullptr;
    std::string path_, temp_path_;
    WriteCallback write_;
    io::FileId file_ = io::kNoFile;
    bool has_temp_file_ = false, force_ = false;
    uint64_t offset_ = 0;
    Sha256Hasher hasher_;
    TarWriter tar_;
};

}  // namespace raftd::backup
