#include "cli/files/files.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cerrno>
#include <cstdlib>
#include <cstring>

#include "base/format.h"
#include "base/layout.h"
#include "base/os_error.h"
#include "cli/files/directories.h"
#include "cli/framework/command.h"
#include "conf/load.h"
#include "io/asio/posix.h"
#include "io/staging_dir.h"
#include "snapshot/file_names.h"
#include "wal/format.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace posix = io::asio::posix;
namespace {

constexpr int kOutputSymlinksMax = 40;  // same limit as the kernel
constexpr mode_t kFileModeMask = 0777, kKeyFileModeMask = 0750;

fs::path absolute_parent(const fs::path& path) {
    std::error_code ec;
    return fs::absolute(path, ec).parent_path();
}

Error file_access_error(const char* verb, const fs::path& path, int err) {
    const bool denied = err == EACCES || err == EPERM;
    const std::string action = fmt::format("cannot {} {}", verb, path.string());
    if (err == ELOOP) return error(Errc::io, action + ": it is a symbolic link");
    return os_error(denied ? Errc::denied : Errc::io, action, err,
                    denied && impersonation_hint().empty() ? "run the command as a user with write permission" : "");
}

/// Returns false if this process is root, and a user can make `link` lead to `target` although another user owns it.
bool has_same_owner(const fs::path& link, const fs::path& target) {
    const std::optional<User> link_owner = find_path_owner(link);
    if (!link_owner) return true;
    std::error_code ec;
    const std::optional<User> target_owner = find_path_owner(fs::weakly_canonical(target, ec));
    return target_owner && target_owner->id == link_owner->id;
}

/// Returns true if the symlink `from`, whose status is `link`, is trusted to redirect a write to `to`.
bool can_follow_symlink(const struct stat& link, const fs::path& from, const fs::path& to) {
    if (::geteuid() != 0) return link.st_uid == 0 || link.st_uid == ::geteuid();
    return has_same_owner(from, to);
}

Error untrusted_link_error(const fs::path& link, const fs::path& target) {
    return error(Errc::denied,
                 fmt::format("{} is a symbolic link to {} that another user created", link.string(), target.string()),
                 "if you trust the link, specify its target directly");
}

/// Copies the owner, group and mode of a replaced file to `fd`, limiting the mode to `mode_max`. If the group
/// cannot be preserved, clears the group permissions.
void copy_owner_and_mode(int fd, const struct stat& old_stat, mode_t mode_max) {
    mode_t mode = old_stat.st_mode & mode_max;
    // Only root may give a file away, but an ordinary user may still be able to keep the group.
    if (::fchown(fd, old_stat.st_uid, old_stat.st_gid) != 0 &&
        ::fchown(fd, static_cast<uid_t>(-1), old_stat.st_gid) != 0)
        mode &= ~static_cast<mode_t>(070);
    ::fchmod(fd, mode);
}

}  // namespace

io::FileId OwnerFiles::open(std::string_view path, io::OpenMode mode, int& error) {
    if (mode != io::OpenMode::read && !check_held_directories(path)) {
        error = ESTALE;
        return io::kNoFile;
    }
    const ScopedImpersonation as_owner(absolute_parent(path));
    return PosixFiles::open(path, mode, error);
}
io::FileResult OwnerFiles::sync_dir(std::string_view path) {
    const ScopedImpersonation as_owner{fs::path(path)};
    return PosixFiles::sync_dir(path);
}
io::FileResult OwnerFiles::rename(std::string_view from, std::string_view to) {
    if (!check_held_directories(from) || !check_held_directories(to)) return {ESTALE};
    const ScopedImpersonation as_owner(absolute_parent(to));
    return PosixFiles::rename(from, to);
}
io::FileResult OwnerFiles::rename_no_replace(std::string_view from, std::string_view to) {
    if (!check_held_directories(from) || !check_held_directories(to)) return {ESTALE};
    const ScopedImpersonation as_owner(absolute_parent(to));
    return PosixFiles::rename_no_replace(from, to);
}
io::FileResult OwnerFiles::link(std::string_view from, std::string_view to) {
    if (!check_held_directories(from) || !check_held_directories(to)) return {ESTALE};
    const ScopedImpersonation as_owner(absolute_parent(to));
    return PosixFiles::link(from, to);
}
io::FileResult OwnerFiles::remove(std::string_view path) {
    if (!check_held_directories(path)) return {ESTALE};
    const ScopedImpersonation as_owner(absolute_parent(path));
    return PosixFiles::remove(path);
}
io::FileResult OwnerFiles::create_dir(std::string_view path) {
    if (!check_held_directories(path)) return {ESTALE};
    const ScopedImpersonation as_owner(absolute_parent(path));
    return PosixFiles::create_dir(path);
}
std::vector<std::string> OwnerFiles::list(std::string_view dir, int& error) {
    const ScopedImpersonation as_owner{fs::path(dir)};
    return PosixFiles::list(dir, error);
}

int probe_write_errno(const fs::path& dir) {
    const ScopedImpersonation as_owner(dir);
    // access() succeeds on a file system that has shut down after an error, so create a file without a name.
    const int fd = ::open(dir.c_str(), O_TMPFILE | O_WRONLY | O_CLOEXEC, 0600);
    if (fd < 0) return errno == EOPNOTSUPP ? 0 : errno;
    ::close(fd);
    return 0;
}

bool is_vacant_dir(const fs::path& dir) {
    const ScopedImpersonation as_owner(dir);
    std::error_code ec;
    for (fs::directory_iterator entry(dir, ec), end; !ec && entry != end; entry.increment(ec))
        if (!snapshot::is_system_entry_name(entry->path().filename().string())) return false;
    return !ec || ec == std::errc::no_such_file_or_directory;
}

fs::path follow_links(const fs::path& path) {
    std::error_code ec;
    fs::path current = fs::absolute(path, ec);
    for (int links = 0; links < kOutputSymlinksMax && fs::is_symlink(current, ec); ++links)
        current = current.parent_path() / fs::read_symlink(current, ec);
    const fs::path resolved = fs::weakly_canonical(current, ec);
    if (ec) return current;
    return resolved.has_filename() ? resolved : resolved.parent_path();
}

Result<void> check_writable_dir(const fs::path& dir, uint64_t bytes) {
    const ScopedImpersonation as_owner(dir);
    const fs::path with_slash = dir / "";  // a file then fails with ENOTDIR instead of EACCES
    if (::eaccess(with_slash.c_str(), W_OK | X_OK) != 0) {
        if (errno != ENOENT) return file_access_error("write to", dir, errno);
        return error(Errc::not_found, fmt::format("directory {} does not exist", dir.string()),
                     "mkdir -p " + shell_quote(dir.string()));
    }

    if (const int err = probe_write_errno(dir); is_disk_failure(err)) return file_access_error("write to", dir, err);

    std::error_code ec;
    const auto available = fs::space(dir, ec).available;
    if (ec || available >= bytes) return {};
    return error(Errc::io,
                 fmt::format("not enough disk space in {}: {} available, {} required", dir.string(),
                             view::format_bytes(available), view::format_bytes(bytes)),
                 "free up space or choose a directory on another disk");
}

Result<std::string> follow_argument(const std::string& path) {
    std::error_code ec;
    if (!fs::is_symlink(path, ec)) return path;

    const fs::path target = fs::canonical(path, ec);
    if (ec)
        return os_error(ec.value() == ENOENT ? Errc::not_found : Errc::io, "cannot follow the symbolic link " + path,
                        ec.value(), "ls -l " + shell_quote(path));
    if (!has_same_owner(path, target)) return untrusted_link_error(path, target);
    return target.string();
}

Result<fs::path> resolve_output_file(const fs::path& path) {
    if (path.empty()) return error(Errc::bad_input, "the file name is empty");
    fs::path current = path;
    struct stat st {};
    if (::stat(path.c_str(), &st) == 0 && !S_ISREG(st.st_mode))
        return error(Errc::bad_input, path.string() + " is not a regular file");

    for (int links = 0; links < kOutputSymlinksMax; ++links) {
        if (::lstat(current.c_str(), &st) != 0 || !S_ISLNK(st.st_mode)) {
            TRY_VOID(check_writable_dir(absolute_parent(current)));
            return current;
        }

        std::error_code ec;
        const fs::path target = fs::read_symlink(current, ec);
        if (ec) return file_access_error("read", current, ec.value());
        const fs::path next = target.is_absolute() ? target : absolute_parent(current) / target;
        if (!can_follow_symlink(st, current, next)) return untrusted_link_error(current, next);
        current = next;
    }
    return file_access_error("follow", path, ELOOP);
}

bool is_mount_point(const fs::path& path) {
    struct statx info = {};
    return ::statx(AT_FDCWD, path.c_str(), AT_SYMLINK_NOFOLLOW, 0, &info) == 0 &&
           (info.stx_attributes & STATX_ATTR_MOUNT_ROOT) != 0;
}

Result<AtomicFileWriter> AtomicFileWriter::open(const fs::path& path) {
    TRY_VOID(check_held_directories(path));
    TRY(file, resolve_output_file(path));

    if (is_mount_point(file) && ::eaccess(file.c_str(), W_OK) != 0 && errno == EROFS)
        return error(Errc::io, fmt::format("cannot write {}: the file is mounted read-only", file.string()),
                     "mount the file writable, or use a copy of it");

    // The name is unique, so concurrent writers do not collide.
    std::string temp_path = io::temporary_path(file.string(), ".tmp-XXXXXX");
    struct stat old_stat {};
    int fd = -1, err = 0;
    bool exists = false;
    {
        const ScopedImpersonation as_owner(absolute_parent(file));
        exists = ::lstat(file.c_str(), &old_stat) == 0;
        fd = ::mkostemp(temp_path.data(), O_CLOEXEC);
        err = errno;
    }
    if (fd < 0) return file_access_error("write", path, err);

    // Use the descriptor, because the name may refer to a different file by now.
    if (exists) copy_owner_and_mode(fd, old_stat, file.extension() == ".key" ? kKeyFileModeMask : kFileModeMask);
    return AtomicFileWriter(std::move(file), std::move(temp_path), fd);
}

AtomicFileWriter::~AtomicFileWriter() {
    if (fd_ >= 0) ::close(fd_);
    if (!temp_path_.empty()) (void)remove_file(temp_path_);
}

Result<void> AtomicFileWriter::append(ByteView bytes) {
    const io::FileResult result = posix::write_at(fd_, offset_, bytes);
    offset_ += result.bytes;
    if (result.error != 0) return file_access_error("write", path_, result.error);
    return {};
}

Result<void> AtomicFileWriter::commit() {
    // The content must be durable before the rename, or a crash could leave an incomplete file under the final name.
    int err = posix::sync_all(fd_, temp_path_);
    const ScopedImpersonation as_owner(absolute_parent(path_));
    if (err == 0) err = posix::rename_file(temp_path_, path_.string());
    // No rename can replace a mount point.
    if (err == EBUSY) return overwrite_mount_point();
    if (err == 0) temp_path_.clear();
    if (err == 0) err = posix::sync_dir(absolute_parent(path_).string());
    if (err != 0) return file_access_error("write", path_, err);
    return {};
}

Result<void> AtomicFileWriter::overwrite_mount_point() {
    // The temporary file must survive a crash, because it may then be the only complete version.
    int err = posix::sync_dir(absolute_parent(path_).string());
    const int target = err == 0 ? posix::open_file(path_.string(), O_WRONLY, err) : -1;
    if (target < 0) return file_access_error("write", path_, err);

    std::vector<std::byte> buffer(1u << 20);
    for (uint64_t at = 0; err == 0 && at < offset_; at += buffer.size()) {
        const io::FileResult read = posix::read_at(fd_, at, buffer);
        err = read.error;
        if (err == 0) err = posix::write_at(target, at, ByteView(buffer).first(read.bytes)).error;
    }
    if (err == 0 && ::ftruncate(target, static_cast<off_t>(offset_)) != 0) err = errno;
    if (err == 0) err = posix::sync_all(target, path_.string());
    ::close(target);
    if (err == 0) return {};

    const std::string kept = std::exchange(temp_path_, {});
    return os_error(Errc::io, fmt::format("cannot write {}, which may now be incomplete", path_.string()), err,
                    fmt::format("remove the cause, and run: cp {} {}", shell_quote(kept), shell_quote(path_.string())));
}

Result<void> check_not_mounted(const fs::path& path, const std::string& name) {
    if (!is_mount_point(path)) return {};
    return error(Errc::conflict, name + " is a mount point, which cannot be replaced by a new file",
                 "mount its directory instead, or choose a different file name");
}

Result<void> replace_file(const fs::path& path, std::string_view content) {
    TRY(file, AtomicFileWriter::open(path));
    TRY_VOID(file.append(as_bytes(content)));
    return file.commit();
}

Result<int> open_for_writing(const fs::path& path, WriteMode mode) {
    TRY_VOID(check_held_directories(path));
    const ScopedImpersonation as_owner(absolute_parent(path));
    const int flags = O_WRONLY | O_CREAT | (mode == WriteMode::append ? O_APPEND : 0);
    int err = 0;
    const int fd = posix::open_file(path.string(), flags, err);  // fails with ENXIO on a FIFO that has no reader
    if (fd < 0) return file_access_error("write", path, err);

    struct stat st {};
    const bool is_regular = ::fstat(fd, &st) == 0 && S_ISREG(st.st_mode);
    if (is_regular && (mode == WriteMode::append || ::ftruncate(fd, 0) == 0)) return fd;
    ::close(fd);
    return error(Errc::io, fmt::format("cannot write {}: not a regular file", path.string()));
}

Result<void> set_symlink(const fs::path& path, const fs::path& target) {
    TRY_VOID(check_held_directories(path));
    const ScopedImpersonation as_owner(absolute_parent(path));
    std::error_code ec;
    if (fs::read_symlink(path, ec) == target) return {};
    if (!ec && ::unlink(path.c_str()) != 0) return file_access_error("remove", path, errno);
    if (target.empty() || ::symlink(target.c_str(), path.c_str()) == 0 || errno == EEXIST) return {};
    return file_access_error("create", path, errno);
}

Result<void> remove_file(const fs::path& path) {
    TRY_VOID(check_held_directories(path));
    const ScopedImpersonation as_owner(absolute_parent(path));
    std::error_code ec;

    const fs::file_type type = fs::symlink_status(path, ec).type();
    if (type == fs::file_type::not_found) return {};
    fs::remove(path, ec);
    if (ec && type != fs::file_type::directory) return file_access_error("remove", path, ec.value());
    return {};
}

Result<void> remove_tree(const fs::path& path) {
    TRY_VOID(check_held_directories(path));
    const ScopedImpersonation as_owner(absolute_parent(path));
    std::error_code ec;
    fs::remove_all(path, ec);
    if (ec) return file_access_error("remove", path, ec.value());
    return {};
}

std::string member_data_dir(const fs::path& member_dir) {
    const auto settings = conf::load_node_settings((member_dir / layout::kSettingsFile).string());
    return settings ? settings->data_dir : (member_dir / "data").string();
}

std::string resolve_data_dir(const std::string& path) {
    std::string dir = path;
    while (dir.size() > 1 && dir.ends_with('/')) dir.pop_back();

    std::error_code ec;
    const bool is_member_dir =
        !fs::exists(layout::identity_file(dir), ec) && fs::exists(layout::settings_file(dir), ec);
    if (!is_member_dir) return dir;

    const std::string data_dir = member_data_dir(dir);
    if (fs::equivalent(data_dir, dir + "/data", ec)) return dir + "/data";  // keeps a relative path short
    return fs::is_directory(data_dir, ec) && can_redirect_to(dir, data_dir) ? data_dir : dir;
}

Result<io::asio::DirectoryLock> acquire_dir_lock(const std::string& data_dir) {
    const ScopedImpersonation as_owner{fs::path(data_dir)};
    TRY(held, hold_directory(data_dir));
    return io::asio::DirectoryLock::acquire(held);
}

/// Returns true if a member needs the entry `path`, which is `depth` levels below the entries of its data directory.
static bool is_member_file(const fs::path& path, int depth) {
    const std::string name = path.filename().string();
    if (depth == 0)
        return name == layout::kIdentityFile || name == layout::kBootsFile ||
               std::ranges::find(layout::kDataSubdirs, name) != std::end(layout::kDataSubdirs);
    if (path.parent_path().filename() == "state") return !snapshot::is_system_entry_name(name);
    return snapshot::is_snapshot_file_name(name) || snapshot::is_key_file_name(name) || wal::parse_segment_name(name);
}

Result<io::asio::DirectoryLock> lock_data_dir(const std::string& data_dir, const char* running_hint) {
    const ScopedImpersonation as_owner{fs::path(data_dir)};

    // An inaccessible path may still be a data directory. acquire_dir_lock() reports the actual error.
    std::error_code ec;
    auto has = [&](const char* name) { return fs::exists(layout::join(data_dir, name), ec) || ec; };
    if (!has(layout::kIdentityFile) && !has("wal") && !has("snapshot"))
        return error(Errc::not_found, data_dir + " is not a data directory: it has no identity.toml, wal or snapshot",
                     "specify a member's data directory, such as n1/data");

    auto lock = acquire_dir_lock(data_dir);
    if (!lock && lock.error().code == Errc::conflict)
        return wrap_error(lock.error(), Errc::conflict, lock.error().message, running_hint);
    if (!lock) return lock.error();

    // Check permissions first, so that an unreadable file is not mistaken for lost data.
    for (fs::recursive_directory_iterator entry(data_dir, ec), end; !ec && entry != end; entry.increment(ec)) {
        if (!is_member_file(entry->path(), entry.depth()))
            entry.disable_recursion_pending();
        else if (::eaccess(entry->path().c_str(), entry->is_directory(ec) ? R_OK | X_OK : R_OK) != 0)
            return file_access_error("read", entry->path(), errno);
    }
    if (ec) return file_access_error("read", data_dir, ec.value());
    return lock;
}

}  // namespace raftd::cli
