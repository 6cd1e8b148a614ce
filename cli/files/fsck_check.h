// What `raftctl fsck` finds in the files of one stopped member, and what it repairs. It reads everything with
// the code that a start and a running member use. Blocking; takes no lock: the caller holds it.
#pragma once

#include <functional>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "io/files.h"
#include "snapshot/state/store.h"

namespace raftd::cli {

/// What a find costs.
enum class Severity : uint8_t {
    leftover,    // what a crash left, or a foreign file: the next start removes or ignores it
    harmless,    // damage to what is never read again, or what is written again elsewhere
    repairable,  // damage to what can be made again from other files of this directory
    damaged,     // only the other members have it
};
const char* severity_name(Severity weight);

struct FsckFinding {
    Severity weight = Severity::damaged;
    std::string part;                // identity, boots, addresses, log, snapshot, state, files
    std::string file;                // in the data directory
    std::optional<uint64_t> offset;  // in bytes
    std::string what;
    std::string repair_action;  // what --repair did about it; empty: nothing
    bool is_removable = false;  // raftd wrote the file and no longer needs it, so --repair may delete it
};

struct FsckReport {
    std::string dir;
    std::string name, cluster;                               // of the member; empty: not known
    std::vector<std::pair<std::string, std::string>> facts;  // part, what it holds
    std::vector<FsckFinding> finds;
    bool is_only_member = false;  // its cluster has no other member, as far as the snapshot tells

    /// Damage that is still there.
    uint64_t damages() const;
    uint64_t repaired() const;
};

struct FsckContext {
    io::Files& files;
    snapshot::StoreFactory* store = nullptr;  // nothing: there is no state/
    bool repair = false;
    /// Asked before each file that may be large; false: to end early.
    std::function<bool(const std::string& path)> should_continue = [](const std::string&) { return true; };
};
/// Changes nothing without `repair`, except for state/, which LevelDB opens as at a start.
FsckReport fsck_directory(const FsckContext& context, const std::string& dir);

}  // namespace raftd::cli
