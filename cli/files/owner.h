// Lets root work safely in another user's directory. The owner of a directory can replace any entry with a
// symlink or another directory at any time, so checking a path before using it is a race. Instead, raftctl
// impersonates the owner: a symlink then reaches only files that the owner could access anyway, and new files
// belong to the owner. See files.h for the file operations built on this.
#pragma once

#include <sys/types.h>

#include <filesystem>
#include <optional>
#include <string>
#include <vector>

namespace raftd::cli {

/// A non-root user who owns a directory, with the credentials needed to impersonate that user.
struct User {
    uid_t id = 0;
    gid_t group = 0;
    std::vector<gid_t> groups;
    std::string name;                  // for messages
    std::filesystem::path owned_root;  // the first component of the path that root does not own
    bool can_reach_root = true;        // the user has permission to traverse from / to `owned_root`
};
/// Returns the user who can redirect `path`: the last non-root owner of a directory along the path, ignoring
/// directories reached through a user's symlink. Returns std::nullopt if only root can redirect the path, or
/// if this process is not root, cannot impersonate users or is already impersonating one.
std::optional<User> find_path_owner(const std::filesystem::path& path);

/// Returns true if root may follow a symlink or setting in `dir` that points to `path`. If root is working in
/// another user's directory, `path` must be inside `dir` or belong to the same user. Otherwise, always
/// returns true.
bool can_redirect_to(const std::filesystem::path& dir, const std::filesystem::path& path);

/// Makes the calling thread access files as the owner of a path (see find_path_owner()) for the lifetime of
/// this object. Has no effect if there is no such owner or if another instance is already active.
class ScopedImpersonation {
public:
    explicit ScopedImpersonation(const std::filesystem::path& path);
    ~ScopedImpersonation();
    ScopedImpersonation(const ScopedImpersonation&) = delete;
    ScopedImpersonation& operator=(const ScopedImpersonation&) = delete;

private:
    bool is_active_ = false;
};

/// Returns a hint for permission errors that names the most recently impersonated user, or an empty string if
/// no user was impersonated.
std::string impersonation_hint();

/// Permanently switches the whole process to `user`. Intended for use between fork and exec. Returns false if
/// the switch is not permitted.
bool become_user(const User& user);

}  // namespace raftd::cli
