// A snapshot that is being fetched: its manifest, noted beside the files, so that a start in the middle of it
// can tell them from leftovers. The note is removed once the log has been reset to the snapshot and synced.
// Blocking: at a start, or in jobs.
#pragma once

#include <set>

#include "snapshot/snapshot_dir.h"

namespace raftd::snapshot {

inline constexpr const char* kIncomingName = "incoming";

/// Replaces what was noted before. Errors: io.
Result<void> write_incoming_manifest(io::Files& files, const std::string& snapshot_dir,
                                     const SnapshotManifest& manifest);
/// Removes the note and all parts; one that a repair is writing is fetched again. Returns the other files
/// that the snapshot in force doesn't need: some may belong to the next one. What can't be removed only takes
/// space.
std::vector<std::string> clear_incoming(io::Files& files, const std::string& snapshot_dir);
/// Removes the partial files that neither `manifest` nor a repair of the current snapshot can use. Returns
/// the names of the complete files that neither snapshot needs; some may belong to this member's next
/// snapshot.
std::vector<std::string> remove_stale_partial_files(io::Files& files, const std::string& snapshot_dir,
                                                    const SnapshotManifest& manifest);
/// Names of the files that were fetched for it, or will be, and of their parts. Nothing noted, or nothing
/// that can be read: none.
std::set<std::string> list_incoming_files(io::Files& files, const std::string& snapshot_dir);

/// Returns true if the data directory has the note of an unfinished installation.
inline bool is_installing(io::Files& files, const std::string& data_dir) {
    return !list_incoming_files(files, data_dir + "/snapshot").empty();
}

}  // namespace raftd::snapshot
