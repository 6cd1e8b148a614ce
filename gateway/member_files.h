// Lets a gateway run beside a member as a different user. That user is in the member's group and can read
// only the files that share_files() has made readable for the group. It needs no write access at all.
#pragma once

#include <sys/types.h>

#include <string>

#include "base/log.h"
#include "base/result.h"

namespace raftd::gateway {

/// Lets the group of the member with the settings file `config` read the files that its gateway needs, and
/// denies the group access to the member's data and to all other keys. Must run as the member's user. Fails
/// if the settings are invalid, or if data or a key is accessible to others and cannot be protected.
Result<void> share_files(const std::string& config);

/// Returns the signing secret in `key_file`. If there is none, logs a warning that recommends
/// `reissue_command` and returns an empty string.
std::string load_signing_secret(const std::string& key_file, const std::string& reissue_command,
                                LogSink& log);

/// The lock on NODE/LOCK, by which raftctl finds the gateway of a member. Held until the process exits.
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
