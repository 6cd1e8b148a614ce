#include "cli/files/owner.h"

#include <grp.h>
#include <linux/capability.h>
#include <pwd.h>
#include <sys/fsuid.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <deque>

#include "base/format.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

constexpr int kSymlinksMax = 40;   // same limit as the kernel
constexpr gid_t kNoGroup = 65534;  // `nogroup`, which owns no files
constexpr uid_t kRootUid = 0;
bool is_impersonating = false;  // true while a ScopedImpersonation is active
std::optional<User> last_impersonated;

struct FileOwner {
    uid_t id = kRootUid;
    gid_t group = 0;
};

/// Returns the user with all supplementary groups, as after a login. A user without a passwd entry gets the
/// directory's group.
User look_up_user(const FileOwner& owner) {
    User user;
    user.id = owner.id;
    user.group = owner.group == 0 ? kNoGroup : owner.group;
    user.name = "user " + std::to_string(owner.id);

    std::vector<char> buffer(16384);
    passwd entry{}, *match = nullptr;
    if (::getpwuid_r(owner.id, &entry, buffer.data(), buffer.size(), &match) == 0 && match != nullptr) {
        user.group = entry.pw_gid;
        user.name = entry.pw_name;
        int count = 256;
        user.groups.resize(static_cast<size_t>(count));
        if (::getgrouplist(entry.pw_name, entry.pw_gid, user.groups.data(), &count) < 0) count = 0;
        user.groups.resize(static_cast<size_t>(count));
    }

    if (user.groups.empty()) user.groups = {user.group};
    return user;
}

/// Sets the supplementary groups of the calling thread only, unlike the C library's setgroups().
bool set_thread_groups(const std::vector<gid_t>& groups) {
    return ::syscall(SYS_setgroups, groups.size(), groups.data()) == 0;
}
std::vector<gid_t> current_groups() {
    std::vector<gid_t> groups(static_cast<size_t>(std::max(::getgroups(0, nullptr), 0)));
    const int count = ::getgroups(static_cast<int>(groups.size()), groups.data());
    groups.resize(static_cast<size_t>(std::max(count, 0)));
    return groups;
}

const std::vector<gid_t>& original_groups() {
    static const std::vector<gid_t> groups = current_groups();
    return groups;
}

void end_impersonation() {
    ::setfsuid(::geteuid());
    ::setfsgid(::getegid());
    set_thread_groups(original_groups());
}

/// Allows the calling thread to search and read any directory or file, but not to write.
void enable_read_capability() {
    __user_cap_header_struct version{_LINUX_CAPABILITY_VERSION_3, 0};
    __user_cap_data_struct sets[_LINUX_CAPABILITY_U32S_3]{};
    if (::syscall(SYS_capget, &version, sets) != 0) return;
    sets[CAP_TO_INDEX(CAP_DAC_READ_SEARCH)].effective |= CAP_TO_MASK(CAP_DAC_READ_SEARCH);
    ::syscall(SYS_capset, &version, sets);
}

/// Switches the thread's file system credentials to `user`. Returns false if that is not permitted, as in a
/// container without the capability. There, root has few extra privileges and continues as itself.
bool begin_impersonation(const User& user) {
    // Save the original groups before they change.
    original_groups();

    if (!set_thread_groups(user.groups)) return false;
    ::setfsgid(user.group);
    ::setfsuid(user.id);
    if (::setfsuid(static_cast<uid_t>(-1)) != static_cast<int>(user.id)) {  // -1 only queries the ID
        end_impersonation();
        return false;
    }

    if (!user.can_reach_root) enable_read_capability();
    return true;
}

void prepend_components(std::deque<fs::path>& components, const fs::path& path) {
    components.insert(components.begin(), path.begin(), path.end());
}

struct PathOwners {
    FileOwner first, last;  // the first and last owner along the path other than root
    fs::path owned_root;    // the first path component that root does not own
};

/// Finds the users other than root who own the directories and links on the way to `path`. Stops at the first component
/// that is missing or is neither of these.
PathOwners trace_path_owners(const fs::path& path) {
    PathOwners owners;
    std::error_code ec;
    std::deque<fs::path> remaining;
    prepend_components(remaining, fs::absolute(path, ec));
    fs::path current = "/";
    bool via_user_link = false;  // a symlink that a user controls can lead into anyone's directory

    // Resolve the path one component at a time, as the kernel does, to see the owner of each directory and link.
    for (int links = 0; !remaining.empty() && links <= kSymlinksMax;) {
        const fs::path component = std::move(remaining.front());
        remaining.pop_front();
        if (component.empty() || component == "." || component == "/") continue;

        const fs::path next = component == ".." ? current.parent_path() : current / component;
        struct stat st {};
        if (::lstat(next.c_str(), &st) != 0) break;
        const bool is_link = S_ISLNK(st.st_mode);
        if (!is_link && !S_ISDIR(st.st_mode)) break;

        if (st.st_uid != kRootUid) {
            const FileOwner owner{st.st_uid, st.st_gid};
            if (owners.owned_root.empty())
                owners = {owner, owner, next};
            else if (!via_user_link && !is_link)
                owners.last = owner;
        }

        if (!is_link) {
            current = next;
            continue;
        }

        // Continue with the components of the link's target.
        ++links;
        via_user_link |= !owners.owned_root.empty();
        const fs::path target = fs::read_symlink(next, ec);
        if (target.is_absolute()) current = "/";
        prepend_components(remaining, target);
    }
    return owners;
}

}  // namespace

std::optional<User> find_path_owner(const fs::path& path) {
    // A pinned directory cannot be redirected.
    if (::geteuid() != 0 || is_impersonating || path.string().starts_with("/proc/self/fd/")) return {};
    const PathOwners owners = trace_path_owners(path);
    if (owners.owned_root.empty() || !begin_impersonation(look_up_user(owners.first))) return {};

    // The owner may be unable to reach the directory from /, for example if it is a container's volume.
    struct stat st {};
    const bool can_reach = ::lstat(owners.owned_root.c_str(), &st) == 0 || errno != EACCES;
    end_impersonation();

    User user = look_up_user(owners.last);
    user.owned_root = owners.owned_root;
    user.can_reach_root = can_reach;
    return user;
}

bool can_redirect_to(const fs::path& dir, const fs::path& path) {
    const std::optional<User> dir_owner = find_path_owner(dir);
    if (!dir_owner) return true;

    std::error_code ec;
    const fs::path real = fs::weakly_canonical(path, ec);
    const std::optional<User> target_owner = find_path_owner(real);
    const fs::path relative = real.lexically_relative(fs::weakly_canonical(dir, ec));
    return target_owner && (target_owner->id == dir_owner->id || (!relative.empty() && *relative.begin() != ".."));
}

ScopedImpersonation::ScopedImpersonation(const fs::path& path) {
    const std::optional<User> user = find_path_owner(path);
    if (!user || !begin_impersonation(*user)) return;
    is_active_ = is_impersonating = true;
    last_impersonated = user;
}

ScopedImpersonation::~ScopedImpersonation() {
    if (!is_active_) return;

    // The caller may still have to read the errno of the operation that ran as the owner.
    const int saved_errno = errno;
    end_impersonation();
    is_impersonating = false;
    errno = saved_errno;
}

std::string impersonation_hint() {
    if (!last_impersonated) return {};
    return fmt::format("this command runs as {0}, the owner of {1}; chown the inaccessible file to {0}",
                       last_impersonated->name, last_impersonated->owned_root.string());
}

bool become_user(const User& user) {
    return ::setgroups(user.groups.size(), user.groups.data()) == 0 && ::setgid(user.group) == 0 &&
           ::setuid(user.id) == 0;
}

}  // namespace raftd::cli
