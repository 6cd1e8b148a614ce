// Root in a folder of somebody else. The owner of a folder can put a link, or another folder, in place of
// anything in it, and at any moment, so no look at a path is worth anything a moment later. So raftctl works
// there with that person's rights: a link reaches only what they could reach without it, and what is made is
// theirs. Read next: files.h, through which all of cli/ changes files.
#pragma once

#include <sys/types.h>

#include <filesystem>
#include <optional>
#include <string>
#include <vector>

namespace raftd::cli {

struct User {
    uid_t id = 0;
    gid_t group = 0;
    std::vector<gid_t> groups;
    std::string name;                  // for people
    std::filesystem::path owned_root;  // where what is theirs begins
    bool can_reach_root = true;        // that, on the way from / and with their own rights
};
/// The user who can redirect `path`: the owner of the last folder on the way to it, not counting folders that
/// somebody's link led to. Nothing: only root can, or this process isn't root's and has no rights to lend.
std::optional<User> find_path_owner(const std::filesystem::path& path);

/// Whether the user who can redirect `folder` may send root to `path`, by a link or a setting in there: only
/// to what lies in the folder, or is theirs. True unless root works in somebody else's folder.
bool can_redirect_to(const std::filesystem::path& dir, const std::filesystem::path& path);

/// While it lives, this thread has that user's access to files. One made inside another has no effect.
class ScopedImpersonation {
public:
    explicit ScopedImpersonation(const std::filesystem::path& path);
    ~ScopedImpersonation();
    ScopedImpersonation(const ScopedImpersonation&) = delete;
    ScopedImpersonation& operator=(const ScopedImpersonation&) = delete;

private:
    bool is_active_ = false;
};

/// What to know when something was denied: whose rights were lent. Empty: nobody's.
std::string impersonation_hint();

/// Makes this whole process the user's, for good: between fork and exec. False: not allowed.
bool become_user(const User& user);

}  // namespace raftd::cli
