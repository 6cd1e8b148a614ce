// File operations for raftctl, which makes all file system changes through these functions. When run as root,
// they use the permissions of the directory's owner (owner.h). They never write through a symlink that
// another user may have planted, and never into the replacement of a held directory (directories.h).
// All calls block.
#pragma once

#include <filesystem>
#include <string>
#include <string_view>

#include "base/result.h"
#include "cli/files/owner.h"
#include "io/asio/directory.h"
#include "io/asio/files.h"
#include "io/asio/process.h"

namespace raftd::cli {

/// Blocking file access that, when run as root, impersonates the directory's owner for each operation on a
/// path. A change fails with ESTALE if check_held_directories() does.
class OwnerFiles : public io::asio::PosixFiles {
public:
    using PosixFiles::PosixFiles;
    io::FileId open(std::string_view path, io::OpenMode mode, int& error) override;
    io::FileResult sync_dir(std::string_view path) override;
    io::FileResult rename(std::string_view from, std::string_view to) override;
    io::FileResult rename_no_replace(std::string_view from, std::string_view to) override;
    io::FileResult link(std::string_view from, std::string_view to) override;
    io::FileResult remove(std::string_view path) override;
    io::FileResult create_dir(std::string_view path) override;
    std::vector<std::string> list(std::string_view dir, int& error) override;
};

/// Checks that `dir` exists, is writable and has at least `bytes` of free space, so that a long operation can
/// fail early. Errors: not_found, denied, io (including insufficient space).
Result<void> check_writable_dir(const std::filesystem::path& dir, uint64_t bytes = 0);

/// Returns the target of `path` if `path` is a symlink, and otherwise `path`. Use this for a path that the user has
/// named, because OwnerFiles opens no symlinks. Errors: not_found or io if the link is broken; denied if this process
/// is root and the link leads from one user's files to another's.
Result<std::string> follow_argument(const std::string& path);

/// Follows trusted symlinks in `path` and returns the file to write, which does not have to exist.
///
/// Errors: bad_input if `path` is empty or is not a regular file; denied if an untrusted user controls a
/// symlink; any error of check_writable_dir().
Result<std::filesystem::path> resolve_output_file(const std::filesystem::path& path);

/// Returns true if something is mounted at `path`, such as a single file in a container. No rename can replace it.
bool is_mount_point(const std::filesystem::path& path);
/// Fails with conflict if `path`, which the user has called `name`, is a mount point. Call this for a large file, which
/// a write in place would destroy before its replacement is complete.
Result<void> check_not_mounted(const std::filesystem::path& path, const std::string& name);

/// Replaces a file atomically by writing a temporary file and renaming it, so a crash leaves either the old
/// or the new content. An existing file keeps its owner, group and mode, except that a .key file never stays
/// world-readable. A new file is accessible only to its owner. For a symlink, the target is replaced.
/// A mount point is overwritten in place. If a crash interrupts that, the temporary file has the new content.
class AtomicFileWriter {
public:
    /// Creates the temporary file for `path`. Errors: denied, io, and any error of resolve_output_file().
    static Result<AtomicFileWriter> open(const std::filesystem::path& path);
    AtomicFileWriter(AtomicFileWriter&& other) noexcept
        : path_(std::move(other.path_)),
          temp_path_(std::exchange(other.temp_path_, {})),
          fd_(std::exchange(other.fd_, -1)),
          offset_(other.offset_) {}
    AtomicFileWriter& operator=(AtomicFileWriter&&) = delete;
    ~AtomicFileWriter();  // discards the temporary file unless commit() renamed it
    Result<void> append(ByteView bytes);
    /// Syncs the new content, renames it into place and syncs the directory. Errors: denied, io.
    Result<void> commit();

private:
    AtomicFileWriter(std::filesystem::path path, std::string temp_path, int fd)
        : path_(std::move(path)), temp_path_(std::move(temp_path)), fd_(fd) {}
    Result<void> overwrite_mount_point();

    std::filesystem::path path_;
    std::string temp_path_;
    int fd_;
    uint64_t offset_ = 0;
};
/// Atomically creates or replaces the file `path` with `content`, using an AtomicFileWriter.
Result<void> replace_file(const std::filesystem::path& path, std::string_view content);

/// Whether open_for_writing() keeps or discards the existing content of a file.
enum class WriteMode : uint8_t { append, truncate };
/// Opens or creates the file `path` for writing and returns a descriptor that the caller must close. Errors:
/// denied; io, including if `path` is a symlink or is not a regular file.
Result<int> open_for_writing(const std::filesystem::path& path, WriteMode mode);

/// Makes `path` a symlink to `target`, or removes the symlink if `target` is empty. Does nothing if `path` is something
/// other than a symlink. Errors: denied, io.
Result<void> set_symlink(const std::filesystem::path& path, const std::filesystem::path& target);

/// Removes a file or an empty directory. Does not follow symlinks. A missing file is not an error, and neither is a
/// directory that stays, because it may have other files or be a mount point. Errors: not_found (see
/// hold_directory()), denied, io.
[[nodiscard]] Result<void> remove_file(const std::filesystem::path& path);
/// Removes `path` recursively, if it exists. Fails like remove_file(), but also if a directory stays.
[[nodiscard]] Result<void> remove_tree(const std::filesystem::path& path);

/// Returns 0 if a file can be created in `dir`, and otherwise the errno value. Leaves nothing behind.
int probe_write_errno(const std::filesystem::path& dir);
/// Returns true if `dir` is missing or has only the entries of a newly formatted disk, such as lost+found.
bool is_vacant_dir(const std::filesystem::path& dir);
/// Returns the absolute path to which `path` leads, even if it is a symbolic link whose target does not exist.
std::filesystem::path follow_links(const std::filesystem::path& path);

/// Returns the data directory that raftd.toml in `member_dir` names, or `member_dir`/data if that file is unreadable.
std::string member_data_dir(const std::filesystem::path& member_dir);
/// Returns the data directory that a user means by `path`. If `path` is a member's directory (it has raftd.toml, but no
/// identity.toml), returns that member's data directory if it exists. Otherwise, returns `path` without trailing
/// slashes.
std::string resolve_data_dir(const std::string& path);
/// Takes the exclusive lock on `data_dir` that a running daemon holds. Needs no write access. Errors: conflict if
/// another process has the lock; not_found; denied; io.
Result<io::asio::DirectoryLock> acquire_dir_lock(const std::string& data_dir);
/// Checks that `data_dir` is a readable data directory and returns an exclusive lock on it, which fails while
/// the daemon is running. Errors: conflict (with `running_hint`) if another process holds the lock; not_found
/// if it is not a data directory; denied if a file is unreadable; any error of
/// acquire_dir_lock().
Result<io::asio::DirectoryLock> lock_data_dir(const std::string& data_dir, const char* running_hint);

}  // namespace raftd::cli
