#include "backup/backup_file.h"

#include <cerrno>

#include "backup/backup_reader.h"
#include "base/format.h"
#include "io/staging_dir.h"

namespace raftd::backup {

BackupFile::BackupFile(io::Files& files, std::string path, const std::string& unique_suffix, uint64_t mtime_s)
    : files_(&files),
      path_(std::move(path)),
      temp_path_(io::temporary_path(path_, "." + unique_suffix + ".unfinished")),
      tar_([this](ByteView bytes) { return write_bytes(bytes); }, mtime_s) {}

BackupFile::BackupFile(WriteCallback callback, uint64_t mtime_s)
    : write_(std::move(callback)), tar_([this](ByteView bytes) { return write_bytes(bytes); }, mtime_s) {}

BackupFile::~BackupFile() {
    if (file_ != io::kNoFile) files_->close(file_);
}

void BackupFile::record_tls(bool has_tls) { tar_.set_group(has_tls ? kTlsBackupGroup : kPlainBackupGroup); }

void BackupFile::discard() {
    if (has_temp_file_) files_->remove(temp_path_);
    has_temp_file_ = false;
}

Error BackupFile::already_exists_error() const {
    return error(Errc::conflict, path_ + " already exists",
                 "use --force to replace the existing backup once the new one is complete");
}

Result<void> BackupFile::open(bool force) {
    if (files_ == nullptr) return {};

    // Refuse an existing destination now, before the download. finish() checks again when it renames the file.
    int err = 0;
    const io::FileId existing = files_->open(path_, io::OpenMode::read, err);
    if (existing != io::kNoFile) files_->close(existing);
    if (existing != io::kNoFile && !force) return already_exists_error();
    if (existing == io::kNoFile && err != ENOENT && !force) return io::file_error("create", path_, err);
    force_ = force;

    file_ = files_->open(temp_path_, io::OpenMode::create_new, err);
    if (file_ == io::kNoFile) return io::file_error("create", temp_path_, err);
    has_temp_file_ = true;
    return {};
}

Result<void> BackupFile::begin_file(std::string_view name, uint64_t bytes) {
    if (bytes > snapshot::backup_file_bytes_max(name))
        return error(Errc::damaged,
                     fmt::format("the member sent an unexpected or oversized backup file: {}", name.substr(0, 100)));
    return tar_.begin_file(name, bytes);
}

Result<void> BackupFile::write(ByteView bytes) { return tar_.add(bytes); }

Result<void> BackupFile::write_bytes(ByteView bytes) {
    hasher_.add(bytes);
    if (files_ == nullptr) return write_(bytes);

    const io::FileResult result = files_->write(file_, offset_, bytes);
    if (result.error == EFBIG)
        return os_error(Errc::io, "cannot write " + temp_path_, EFBIG,
                        "FAT32 limits a file to 4 GiB, and ulimit -f may limit it too; raftctl snapshot save --into "
                        "DIR writes smaller files");
    if (result.error != 0) return io::file_error("write", temp_path_, result.error);
    if (result.bytes != bytes.size()) return io::file_error("write", temp_path_, ENOSPC);
    offset_ += bytes.size();
    return {};
}

Result<void> BackupFile::finish() {
    TRY_VOID(tar_.finish());
    if (files_ == nullptr) return {};

    int err = files_->sync(file_).error;
    files_->close(std::exchange(file_, io::kNoFile));
    if (err != 0) return io::file_error("sync", temp_path_, err);

    // Read the whole file back, so that only a usable backup gets the final name and replaces an older one.
    {
        TRY(backup, BackupReader::open(*files_, temp_path_));
        TRY_VOID(backup.verify());
    }

    err = (force_ ? files_->rename(temp_path_, path_) : files_->rename_no_replace(temp_path_, path_)).error;
    if (err == EEXIST && !force_) return already_exists_error();  // The file appeared after open() checked.
    if (err != 0) return io::file_error("rename", temp_path_, err);
    has_temp_file_ = false;

    err = files_->sync_dir(io::parent_dir(path_)).error;
    if (err != 0) return io::file_error("sync", io::parent_dir(path_), err);
    return {};
}

}  // namespace raftd::backup
