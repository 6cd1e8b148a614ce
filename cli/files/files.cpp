#include "cli/files/files.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cerrno>
#include <cstdlib>
#include <cstring>

#include "cli/text/command.h"
#include "io/asio/posix.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace posix = io::asio::posix;
namespace {

constexpr int kFinalLinksMax = 40;  // as the kernel
constexpr mode_t kAccess = 0777, kAccessOfKeys = 0750;

fs::path above(const fs::path& path) {
    std::error_code fault;
    return fs::absolute(path, fault).parent_path();
}

Error cant(const char* verb, const fs::path& path, int number) {
    const bool denied = number == EACCES || number == EPERM;
    return error(denied ? Errc::denied : Errc::io, reason_of_errno(number),
                 std::string("can't ") + verb + " " + path.string() + ": " +
                     (number == ELOOP ? "it is a link" : std::strerror(number)),
                 denied && lent_rights().empty() ? "run it as a user who may write there" : "");
}

/// Whether `link` may decide what is written.
bool may_lead(const struct stat& link, const fs::path& from, const fs::path& to) {
    if (::geteuid() != 0) return link.st_uid == 0 || link.st_uid == ::geteuid();
    return may_name(from, to);
}

/// What was there decides who may read the new file. Where its group can't be kept, the new one gets nothing.
void keep_access(int descriptor, const struct stat& before, mode_t mode_max) {
    mode_t mode = before.st_mode & mode_max;
    if (::fchown(descriptor, before.st_uid, before.st_gid) != 0 &&
        ::fchown(descriptor, static_cast<uid_t>(-1), before.st_gid) != 0)
        mode &= ~static_cast<mode_t>(070);
    ::fchmod(descriptor, mode);
}

}  // namespace

io::FileId OwnersFiles::open(std::string_view path, io::OpenMode mode, int& error) {
    const OwnersRights rights(above(path));
    return PosixFiles::open(path, mode, error);
}
io::FileResult OwnersFiles::sync_dir(std::string_view path) {
    const OwnersRights rights{fs::path(path)};
    return PosixFiles::sync_dir(path);
}
io::FileResult OwnersFiles::rename(std::string_view from, std::string_view to) {
    const OwnersRights rights(above(to));
    return PosixFiles::rename(from, to);
}
io::FileResult OwnersFiles::rename_new(std::string_view from, std::string_view to) {
    const OwnersRights rights(above(to));
    return PosixFiles::rename_new(from, to);
}
io::FileResult OwnersFiles::remove(std::string_view path) {
    const OwnersRights rights(above(path));
    return PosixFiles::remove(path);
}
io::FileResult OwnersFiles::make_dir(std::string_view path) {
    const OwnersRights rights(above(path));
    return PosixFiles::make_dir(path);
}
std::vector<std::string> OwnersFiles::list(std::string_view dir, int& error) {
    const OwnersRights rights{fs::path(dir)};
    return PosixFiles::list(dir, error);
}

Result<void> check_place(const fs::path& folder, uint64_t bytes) {
    const OwnersRights rights(folder);
    if (::eaccess(folder.c_str(), W_OK | X_OK) != 0) {
        if (errno != ENOENT) return cant("write in", folder, errno);
        return error(Errc::not_found, "there is no folder " + folder.string(),
                     "mkdir -p " + shell_word(folder.string()));
    }
    std::error_code fault;
    const auto room = fs::space(folder, fault).available;
    if (fault || room >= bytes) return {};
    return error(Errc::io,
                 folder.string() + ": its disk has " + view::text_of_bytes(room) + " left, and this needs " +
                     view::text_of_bytes(bytes),
                 "choose a folder on another disk, or make room");
}

Result<fs::path> file_behind(const fs::path& path) {
    if (path.empty()) return error(Errc::bad_input, "the file's name is empty");
    fs::path at = path;
    struct stat found {};
    if (::stat(path.c_str(), &found) == 0 && !S_ISREG(found.st_mode))
        return error(Errc::bad_input, path.string() + " is not a regular file");
    for (int links = 0; links < kFinalLinksMax; ++links) {
        if (::lstat(at.c_str(), &found) != 0 || !S_ISLNK(found.st_mode)) {
            TRY_VOID(check_place(above(at)));
            return at;
        }
        std::error_code fault;
        const fs::path target = fs::read_symlink(at, fault);
        if (fault) return cant("read", at, fault.value());
        const fs::path next = target.is_absolute() ? target : above(at) / target;
        if (!may_lead(found, at, next))
            return error(Errc::denied,
                         at.string() + " is a symbolic link, made by another user, to " + next.string(),
                         "if it is right, name that file itself");
        at = next;
    }
    return cant("follow", path, ELOOP);
}

Result<NewContent> NewContent::begin(const fs::path& path) {
    TRY(file, file_behind(path));
    std::string temporary = file.string() + ".tmp-XXXXXX";  // two at once have one each
    struct stat before {};
    int descriptor = -1, failed = 0;
    bool there = false;
    {
        const OwnersRights rights(above(file));
        there = ::lstat(file.c_str(), &before) == 0;
        descriptor = ::mkostemp(temporary.data(), O_CLOEXEC);
        failed = errno;
    }
    if (descriptor < 0) return cant("write", path, failed);
    // By descriptor, since its name may be another file's by now.
    if (there) keep_access(descriptor, before, file.extension() == ".key" ? kAccessOfKeys : kAccess);
    return NewContent(std::move(file), std::move(temporary), descriptor);
}

NewContent::~NewContent() {
    if (descriptor_ >= 0) ::close(descriptor_);
    if (!temporary_.empty()) remove_file(temporary_);
}

Result<void> NewContent::add(ByteView bytes) {
    const io::FileResult done = posix::write_at(descriptor_, at_, bytes);
    at_ += done.bytes;
    if (done.error != 0) return cant("write", path_, done.error);
    return {};
}

Result<void> NewContent::finish() {
    int failed = posix::sync_all(descriptor_, temporary_);
    const OwnersRights rights(above(path_));
    if (failed == 0) failed = posix::rename_file(temporary_, path_.string());
    if (failed == 0) temporary_.clear();
    if (failed == 0) failed = posix::sync_dir(above(path_).string());
    if (failed != 0) return cant("write", path_, failed);
    return {};
}

Result<void> replace_file(const fs::path& path, std::string_view content) {
    TRY(file, NewContent::begin(path));
    TRY_VOID(file.add(as_bytes(content)));
    return file.finish();
}

Result<int> open_to_write(const fs::path& path, WriteFrom from) {
    const OwnersRights rights(above(path));
    const int flags = O_WRONLY | O_CREAT | (from == WriteFrom::end ? O_APPEND : 0);
    int failed = 0;
    const int descriptor = posix::open_file(path.string(), flags, failed);  // a pipe without a reader: ENXIO
    if (descriptor < 0) return cant("write", path, failed);
    struct stat found {};
    if (::fstat(descriptor, &found) == 0 && S_ISREG(found.st_mode) &&
        (from == WriteFrom::end || ::ftruncate(descriptor, 0) == 0))
        return descriptor;
    ::close(descriptor);
    return error(Errc::io, "can't write " + path.string() + ": it is not a regular file");
}

void remove_file(const fs::path& path) {
    const OwnersRights rights(above(path));
    std::error_code ignored;
    fs::remove(path, ignored);
}

void remove_tree(const fs::path& path) {
    const OwnersRights rights(above(path));
    std::error_code ignored;
    fs::remove_all(path, ignored);
}

std::string data_dir_of(const std::string& given) {
    std::string dir = given;
    while (dir.size() > 1 && dir.ends_with('/')) dir.pop_back();
    std::error_code fault;
    const bool folder = !fs::exists(dir + "/identity.toml", fault) && fs::exists(dir + "/raftd.toml", fault);
    return folder && fs::is_directory(dir + "/data", fault) ? dir + "/data" : dir;
}

Result<io::asio::DirectoryLock> take_lock(const std::string& data_dir) {
    const OwnersRights rights{fs::path(data_dir)};
    TRY(lock, io::asio::DirectoryLock::take(data_dir));
    lock.keep();  // else LOCK would be tidied up later, without the owner's rights
    return lock;
}

Result<io::asio::DirectoryLock> lock_data(const std::string& data_dir) {
    const OwnersRights rights{fs::path(data_dir)};
    std::error_code fault;  // what can't be looked into may be one: take() says why it can't
    auto has = [&](const char* name) { return fs::exists(data_dir + name, fault) || fault; };
    if (!has("/identity.toml") && !has("/wal") && !has("/snapshot"))
        return error(Errc::not_found,
                     data_dir + " is not a data directory: it has no identity.toml, wal or snapshot",
                     "a data directory is a member's data/, such as n1/data");
    TRY(lock, take_lock(data_dir));
    // A file that this user may not read would pass for lost data.
    for (const auto& entry : fs::recursive_directory_iterator(data_dir, fault))
        if (::eaccess(entry.path().c_str(), entry.is_directory(fault) ? R_OK | X_OK : R_OK) != 0)
            return cant("read", entry.path(), errno);
    if (fault) return cant("read", data_dir, fault.value());
    return lock;
}

}  // namespace raftd::cli
