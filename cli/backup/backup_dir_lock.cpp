#include "cli/backup/backup_dir_lock.h"

#include <fcntl.h>
#include <sys/file.h>
#include <unistd.h>

#include <cerrno>

#include "backup/backup_dir.h"
#include "cli/files/files.h"
#include "io/asio/posix.h"
#include "io/staging_dir.h"

namespace raftd::cli {

Result<BackupDirLock> BackupDirLock::acquire(const std::string& dir, Mode mode) {
    const bool is_writer = mode == Mode::write;
    // A save can delete a generation, so its readers lock the directory that contains it.
    io::asio::FileTable table;
    OwnerFiles files(table);
    const std::string path = (backup::is_generation(files, dir) ? io::parent_dir(dir) : dir) + "/LOCK";
    const ScopedImpersonation as_owner{std::filesystem::path(dir)};
    TRY(held, hold_directory(dir));

    int err = 0;
    // On NFS, an exclusive lock requires a file that is open for writing.
    TRY(fd, is_writer ? open_for_writing(path, WriteMode::append)
                      : Result<int>(io::asio::posix::open_file(path, O_RDONLY, err)));
    BackupDirLock lock(held, fd);
    if (err == 0 && ::flock(lock.fd_, (is_writer ? LOCK_EX : LOCK_SH) | LOCK_NB) != 0) err = errno;

    if (err == EWOULDBLOCK)
        return error(Errc::conflict, dir + " is in use by another process", "try again when that process has exited");
    if (err != 0 && is_writer) return io::file_error("lock", path, err);
    return lock;
}

BackupDirLock::~BackupDirLock() {
    if (fd_ >= 0) ::close(fd_);
}

}  // namespace raftd::cli
