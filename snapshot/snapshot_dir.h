// A snapshot at S (always an archive's end) and the directory `snapshot/` that holds it: the archives of the
// log up to S, the replicated state at S, and a manifest that names them. The rename of CURRENT is the commit
// point: before it the older snapshot (or the genesis) is in force, after it the new one. Files that CURRENT
// doesn't lead to are leftovers (H11). What is removed then, segments and trimmed archives: Compaction. Byte
// formats: docs/formats.md. Blocking: at a start, or in jobs.
#pragma once

#include <optional>
#include <set>
#include <string>
#include <vector>

#include "snapshot/archive.h"
#include "snapshot/genesis.h"
#include "snapshot/state_file.h"

namespace raftd::snapshot {

/// A configuration as the log had it: both halves while it was joint, and who its members are.
struct SnapshotConfig {
    Index index{};
    Configuration membership;
    std::vector<GenesisMember> infos;  // by id
};

/// A snapshot's manifest. The genesis (data_dir.h) has one of its own, which stays beside it for good.
struct SnapshotManifest {
    ClusterId cluster_id;
    std::string cluster_name;
    std::string genesis_name;  // file of the genesis' manifest, and the hash of its bytes
    uint64_t genesis_hash = 0;
    LogPoint at;                          // the log after S
    uint64_t revision = 0;                // of the snapshot at this S: see released()
    uint32_t feature_level = 1;           // at S
    std::vector<SnapshotConfig> configs;  // the newest ones up to S, all committed; at least one
    std::set<NodeId> used_ids;
    StateFileInfo state;
    std::vector<ArchiveInfo>
        archives;  // in order, each going on where the one before ends; the last ends at S

    /// `manifest-S.json`, or with the revision after S.
    std::string name() const;
    /// Each trim takes the next revision, each new try after a failure the next multiple of this.
    static constexpr uint64_t kRevisionsPerAttempt = 1u << 20;
    /// Whether archives were let go since the snapshot was taken. `restored`: it is what a restored cluster
    /// began with, whose first revision is 1, since 0 is the name of its genesis.
    bool has_trimmed_archives(bool is_restored) const {
        return revision % kRevisionsPerAttempt > (is_restored ? 1u : 0u);
    }
    /// The log before the first entry that the archives hold.
    const LogPoint& log_start() const { return archives.front().before; }
    /// Whether it needs the file of this name: its own, that of its state, or an archive.
    bool needs_file(std::string_view file) const;
};
/// No manifest is larger, whether written or read: 13 million archives, 800 TiB of log. Only there so that a
/// file that isn't a manifest can't take all memory.
inline constexpr uint64_t kManifestBytesMax = uint64_t{4} << 30;
std::string encode_snapshot_manifest(const SnapshotManifest& manifest);
/// Errors: damaged (not what encode_snapshot_manifest writes, or parts that contradict each other), too_new.
Result<SnapshotManifest> parse_snapshot_manifest(std::string_view text);

/// What CURRENT leads to.
struct CurrentManifest {
    std::string name;  // of the manifest in force
    Genesis genesis;
    std::string genesis_name;
    std::optional<SnapshotManifest> snapshot;
    std::string corrected_line{};  // what CURRENT should say: one byte of it is wrong; empty: it says that
    /// Where the log above begins.
    LogPoint base() const { return snapshot ? snapshot->at : initial_log_base(genesis); }
};
/// `snapshots`: the directory. Errors: damaged, too_new, io.
Result<CurrentManifest> read_current(io::Files& files, const std::string& snapshot_dir);
/// The same for a member's own directory, where one wrong byte of CURRENT can be corrected: see `meant`.
Result<CurrentManifest> read_and_correct_current(io::Files& files, const std::string& snapshot_dir);
/// Writes CURRENT again if a byte of it is wrong, synced. Errors: io.
Result<void> repair_current(io::Files& files, const std::string& snapshot_dir,
                            const CurrentManifest& current);

/// Puts `manifest` in force. Its archives and state file must be there under their names, synced; their names
/// needn't be. Durable when this succeeds; an error leaves the old one in force. Errors: io, failed (it is
/// larger than any reader takes).
Result<void> publish(io::Files& files, const std::string& snapshot_dir, const SnapshotManifest& manifest);

/// A repaired archive may be packed differently: takes the present size of each file. If a file can't be
/// looked at, it keeps the size it had.
void update_archive_sizes(io::Files& files, const std::string& snapshot_dir, SnapshotManifest& manifest);

/// Names of our files that `current` doesn't lead to, except `keep`. Errors: io.
Result<std::vector<std::string>> find_leftovers(io::Files& files, const std::string& snapshot_dir,
                                                const CurrentManifest& current,
                                                const std::set<std::string>& keep = {});
/// Removes them. Returns how many files went. Errors: io.
Result<uint32_t> remove_leftovers(io::Files& files, const std::string& snapshot_dir,
                                  const CurrentManifest& current, const std::set<std::string>& keep = {});

}  // namespace raftd::snapshot
