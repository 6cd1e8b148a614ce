// Checks and repairs the data directory of a stopped member for `raftctl fsck`. Files are read with the same
// code that the daemon uses. All calls block, and the caller must hold the lock on the data directory.
#pragma once

#include <functional>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "io/files.h"
#include "state/store.h"

namespace raftd::cli {

/// How serious an fsck finding is.
enum class Severity : uint8_t {
    leftover,    // a crash remnant or an unknown file, which the next start removes or ignores
    harmless,    // corruption in data that is never read again or is duplicated elsewhere
    repairable,  // corruption in data that can be rebuilt from other files in this directory
    corrupt,     // corruption in data that only the other members can supply
};
const char* severity_name(Severity severity);

/// One problem that fsck found in a data directory.
struct FsckFinding {
    Severity severity = Severity::corrupt;
    std::string part;                // identity, boots, addresses, log, snapshot, state, keys, files
    std::string file;                // relative to the data directory
    std::optional<uint64_t> offset;  // in bytes
    std::string what;                // description of the problem
    std::string repair_action;       // what --repair did; empty if not repaired
    bool is_removable = false;       // raftd wrote the file and no longer needs it, so --repair may delete it
};

/// The result of checking one data directory.
struct FsckReport {
    std::string dir;
    std::string name, cluster;                               // member and cluster name; empty if unknown
    std::vector<std::pair<std::string, std::string>> facts;  // pairs of a part and a summary of its contents
    std::vector<FsckFinding> findings;
    std::optional<bool> is_only_member;  // the snapshot lists no other member; unset if it is unreadable

    /// Returns the number of findings that are still unrepaired, not counting those with Severity::leftover.
    uint64_t count_corruptions() const;
    /// Returns the number of findings that were repaired.
    uint64_t repaired() const;
};

/// The dependencies and options of fsck_directory().
struct FsckContext {
    io::Files& files;
    state::StoreFactory* store = nullptr;  // null if there is no state/ directory
    bool repair = false;
    /// Called before each potentially large file is read. Returning false skips the file.
    std::function<bool(const std::string& path)> should_continue = [](const std::string&) { return true; };
};
/// Checks the data directory `dir` and returns the findings. Modifies files only if `context.repair` is set.
FsckReport fsck_directory(const FsckContext& context, const std::string& dir);

}  // namespace raftd::cli
