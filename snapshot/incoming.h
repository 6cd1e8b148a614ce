// Tracks a snapshot that is being fetched. Its manifest is stored in the file `incoming`, so that a member
// that restarts during the transfer can distinguish the fetched files from leftovers. The file is removed
// once the log has been reset to the snapshot and synced. All functions block and run at startup or in
// background jobs.
#pragma once

#include <set>

#include "snapshot/snapshot_dir.h"

namespace raftd::snapshot {

inline constexpr const char* kIncomingName = "incoming";

/// Atomically records `manifest` as the snapshot being fetched, replacing any earlier record. Errors: io.
Result<void> write_incoming_manifest(io::Files& files, const std::string& snapshot_dir,
                                     const SnapshotManifest& manifest);
/// Removes the `incoming` file and all partial downloads; a repair in progress must fetch its file again.
/// Returns the names of the complete files that the current snapshot does not need, some of which may belong
/// to the next snapshot. Ignores removal errors, which only waste space. If the current manifest or the
/// directory cannot be read, removes no files and returns an empty list.
std::vector<std::string> clear_incoming(io::Files& files, const std::string& snapshot_dir);
/// Removes the partial downloads that neither `manifest` nor a repair of the current snapshot can use.
/// Returns the names of the complete files that neither snapshot needs; some may belong to this member's next
/// snapshot. If the current manifest or the directory cannot be read, removes no files and returns an empty
/// list.
std::vector<std::string> remove_stale_partial_files(io::Files& files, const std::string& snapshot_dir,
                                                    const SnapshotManifest& manifest);
/// Returns the names of all files that belong to the snapshot being fetched, including partial downloads,
/// files not yet fetched and `incoming` itself. Returns an empty set if the `incoming` file is missing,
/// unreadable or invalid.
std::set<std::string> list_incoming_files(io::Files& files, const std::string& snapshot_dir);

/// Returns true if the data directory has a valid `incoming` file, which records an unfinished snapshot
/// installation.
inline bool is_installing(io::Files& files, const std::string& data_dir) {
    return !list_incoming_files(files, data_dir + "/snapshot").empty();
}

}  // namespace raftd::snapshot
