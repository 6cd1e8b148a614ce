// Reloads certificates and other files when they change, without a signal. Polling with stat() follows symbolic links,
// so it also notices when a link on the path is replaced, which is how Kubernetes updates a mounted Secret.
// Single-threaded.
#pragma once

#include <sys/stat.h>

#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/result.h"
#include "raftd/instant.h"

namespace raftd::io::asio {

inline constexpr Duration kFilePollInterval = seconds(2);

/// Detects changes to a set of files by polling their inode, size and change time.
class FileWatcher {
public:
    explicit FileWatcher(std::vector<std::string> paths) : paths_(std::move(paths)) { poll_changed(); }
    /// Returns true if a file was created, modified, replaced or removed since the previous call.
    bool poll_changed() {
        std::vector<int64_t> fingerprint;
        for (const std::string& path : paths_) {
            struct stat status {};
            if (::stat(path.c_str(), &status) != 0) status = {};
            for (const int64_t value :
                 {static_cast<int64_t>(status.st_ino), static_cast<int64_t>(status.st_size),
                  static_cast<int64_t>(status.st_ctim.tv_sec), static_cast<int64_t>(status.st_ctim.tv_nsec)})
                fingerprint.push_back(value);
        }
        return std::exchange(fingerprint_, fingerprint) != fingerprint;
    }

private:
    std::vector<std::string> paths_;
    std::vector<int64_t> fingerprint_;
};

/// Decides when to reload a set of files. Create it before the files are first loaded, so that no change is missed.
class FileReloader {
public:
    explicit FileReloader(std::vector<std::string> paths) : watcher_(std::move(paths)) {}

    /// Calls `load`, which returns a Result<void>, if a file has changed or the previous attempt has failed. Returns
    /// only the second error in a row, because files that are replaced one by one do not match for a moment.
    template <class Load>
    std::optional<Error> poll(Instant now, const Load& load) {
        if (now < poll_at_) return std::nullopt;
        poll_at_ = now + kFilePollInterval;

        if (watcher_.poll_changed())
            failures_ = 0;
        else if (failures_ == 0)
            return std::nullopt;

        const Result<void> loaded = load();
        failures_ = loaded ? 0 : failures_ + 1;
        return failures_ == 2 ? std::optional(loaded.error()) : std::nullopt;
    }
    /// Calls `load` immediately and returns its result. If it fails, poll() retries without returning the error again.
    template <class Load>
    Result<void> load_now(const Load& load) {
        watcher_.poll_changed();
        Result<void> loaded = load();
        failures_ = loaded ? 0 : 2;
        return loaded;
    }
    /// Returns when poll() next looks at the files.
    Instant poll_at() const { return poll_at_; }

private:
    FileWatcher watcher_;
    uint64_t failures_ = 0;  // in a row, since the last change
    Instant poll_at_{};
};

}  // namespace raftd::io::asio
