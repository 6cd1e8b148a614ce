// Lets a gateway run next to a member as a different user. That user is in the member's group and can read
// only the files that share_files() has made group-readable. The gateway needs no write access.
#pragma once

#include <sys/types.h>

#include <string>

#include "base/log.h"
#include "base/result.h"

namespace raftd::gateway {

/// Grants the member's group read access to the files that the gateway needs, and denies the group access to
/// the member's data and to all other keys. `config` is the path of the member's raftd.toml. Must run as the
/// member's user. Fails if the settings are invalid, or if data or a key is accessible to other users and
/// cannot be protected.
Result<void> share_files(const std::string& config);

/// Returns the signing secret in `key_file`. If there is none, logs a warning that recommends
/// `reissue_command` and returns an empty string.
std::string load_signing_secret(const std::string& key_file, const std::string& reissue_command, LogSink& log);

/// An exclusive lock on the LOCK file in a member's directory. raftctl uses the lock to find the member's
/// gateway. The lock is held until the process exits.
class GatewayLock {
public:
    /// Locks `directory`/LOCK, which is created if possible. Fails with Errc::conflict if another gateway
    /// holds the lock.
    static Result<GatewayLock> acquire(const std::string& directory);

    /// Returns true if the file was removed or replaced, typically together with the member's directory.
    bool is_lost() const;

private:
    GatewayLock(std::string path, ino_t inode) : path_(std::move(path)), inode_(inode) {}
    std::string path_;
    ino_t inode_;
};

}  // namespace raftd::gateway
