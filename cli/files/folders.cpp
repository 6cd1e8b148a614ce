#include "cli/files/folders.h"

#include <fcntl.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <memory>
#include <vector>

#include "cli/files/owner.h"
#include "cli/text/command.h"
#include "cli/text/deadline.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

constexpr Duration kLockInterval = milliseconds(50);

std::vector<ino_t> locked_folders;  // of this process

Error refused(const char* verb, const fs::path& path) {
    const int number = errno;
    return os_error(number == EACCES || number == EPERM ? Errc::denied : Errc::io,
                    std::string("can't ") + verb + " " + path.string(), number);
}

struct stat about(int descriptor) {
    struct stat found {};
    ::fstat(descriptor, &found);
    return found;
}

bool same_time(const timespec& a, const timespec& b) {
    return a.tv_sec == b.tv_sec && a.tv_nsec == b.tv_nsec;
}

}  // namespace

Result<HeldFolder> HeldFolder::open(const fs::path& above, const char* name, bool make) {
    const fs::path path = above / name;
    const std::optional<User> user = owner_of_way(above);
    if (!user) {
        if (make && ::mkdir(path.c_str(), 0700) != 0 && errno != EEXIST) return refused("make folder", path);
        return HeldFolder(path, -1);
    }
    const Error strange =
        error(Errc::denied, path.string() + " isn't a folder that root or " + user->name + " owns",
              "check who created it before you sign anything");
    int outer = -1;
    {
        const OwnersRights rights(above);
        outer = ::open(above.c_str(), O_PATH | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    }
    if (outer < 0) return refused("open", above);
    int inner = -1, failed = 0;
    const bool theirs = about(outer).st_uid == user->id;  // else a link led out of what they own
    if (theirs && make && ::mkdirat(outer, name, 0700) != 0 && errno != EEXIST) failed = errno;
    if (theirs && failed == 0) {
        inner = ::openat(outer, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
        if (inner < 0) failed = errno;
    }
    ::close(outer);
    if (!theirs) return strange;
    if (inner < 0) {
        if (failed == ENOENT) return HeldFolder(path, -1);
        if (failed == ELOOP || failed == ENOTDIR) return strange;
        errno = failed;
        return refused("open", path);
    }
    HeldFolder held("/proc/self/fd/" + std::to_string(inner), inner);
    const uid_t owner = about(inner).st_uid;
    if (owner == user->id) return HeldFolder(path, -1);
    if (owner != 0) return strange;
    return held;
}

HeldFolder::~HeldFolder() {
    if (descriptor_ >= 0) ::close(descriptor_);
}

Result<FolderLock> FolderLock::take(const fs::path& folder, Duration patience) {
    int descriptor = -1;
    {
        const OwnersRights rights(folder);
        descriptor = ::open(folder.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    }
    if (descriptor < 0) return refused("open", folder);
    const ino_t number = about(descriptor).st_ino;
    if (std::find(locked_folders.begin(), locked_folders.end(), number) != locked_folders.end()) {
        ::close(descriptor);
        return FolderLock(-1);
    }
    timespec changed = about(descriptor).st_mtim;
    auto waited = std::make_unique<Deadline>(patience);
    // Where folders can't be locked (NFS), nothing protects two calls from each other.
    while (::flock(descriptor, LOCK_EX | LOCK_NB) != 0 && errno == EWOULDBLOCK) {
        if (const timespec now = about(descriptor).st_mtim; !same_time(now, changed)) {
            changed = now;  // the other one makes progress
            waited = std::make_unique<Deadline>(patience);
        }
        const bool over = waited->over();
        if (!over && pause_for(kLockInterval)) continue;
        ::close(descriptor);
        if (!over) return error(Errc::failed, "interrupted; nothing was changed");
        return error(Errc::conflict, "another raftctl is changing " + folder.string(),
                     "run the command again once that one has finished");
    }
    locked_folders.push_back(number);
    return FolderLock(descriptor);
}

FolderLock::~FolderLock() {
    if (descriptor_ < 0) return;
    std::erase(locked_folders, about(descriptor_).st_ino);
    ::close(descriptor_);
}

}  // namespace raftd::cli
