// Where a backup goes: a tar, written beside its name and renamed once it is whole and was read back, or
// standard output. Over io::Files, so that a test can cut the power at any call. Blocking.
#pragma once

#include <functional>
#include <optional>
#include <string>

#include "client/backup_fetcher.h"
#include "io/files.h"
#include "snapshot/backup/tar.h"
#include "snapshot/sha256.h"

namespace raftd::cli {

class BackupFile final : public client::BackupSink {
public:
    using WriteCallback = std::function<Result<void>(ByteView)>;
    /// Into `path`; `mark` makes the temporary name beside it unique to this process. `mtime_s`: of the files
    /// in it.
    BackupFile(io::Files& files, std::string path, const std::string& unique_suffix, uint64_t mtime_s);
    /// Into `write`; what it has written can't be taken back.
    BackupFile(WriteCallback callback, uint64_t mtime_s);
    ~BackupFile() override;
    BackupFile(const BackupFile&) = delete;
    BackupFile& operator=(const BackupFile&) = delete;

    /// Records in the backup whether the cluster uses TLS. Must be called before begin().
    void record_tls(bool has_tls);
    /// Makes the temporary file. Errors: conflict (the name exists, and `force` isn't given), io.
    Result<void> open(bool force);
    Result<void> begin_file(std::string_view name, uint64_t bytes) override;
    Result<void> write(ByteView bytes) override;
    /// Reads all of it back and gives it its name; on error there is none. Errors: damaged (of the member's
    /// files), conflict (the name is taken by now, and `force` wasn't given), io.
    Result<void> finish();
    /// Removes what was written. Call it on every path that doesn't end in finish().
    void discard();

    uint64_t bytes() const { return tar_.bytes(); }
    snapshot::Sha256 sha256() { return hasher_.finish(); }  // of the file

private:
    Result<void> write_bytes(ByteView bytes);
    Error already_exists_error() const;
    Error io_error(const char* verb, const std::string& path, int err) const;

    io::Files* files_ = nullptr;
    std::string path_, temp_path_;
    WriteCallback write_;
    io::FileId file_ = io::kNoFile;
    bool has_temp_file_ = false, force_ = false;
    uint64_t offset_ = 0;
    snapshot::Sha256Hasher hasher_;
    snapshot::TarWriter tar_;
};

}  // namespace raftd::cli
