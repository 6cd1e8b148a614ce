// Manages the `snapshot/` directory. A snapshot at index S, which is always an archive boundary, consists of
// the log archives up to S, the kept files before them, the replicated state at S and a manifest that lists these
// files.
//
// Renaming CURRENT is the commit point that replaces the previous snapshot (or the genesis) with the new one.
// Files that CURRENT does not reference are leftovers (H11). The daemon's SnapshotFiles class removes
// obsolete files afterward.
//
// File I/O blocks and runs at startup or in background jobs. See docs/internals/formats.md for the file formats.
#pragma once

#include <optional>
#include <set>
#include <string>
#include <vector>

#include "snapshot/archive.h"
#include "snapshot/genesis.h"
#include "snapshot/state_file.h"

namespace raftd::snapshot {

/// A configuration entry as recorded in a snapshot manifest: the membership, possibly joint, and the members'
/// details.
struct SnapshotConfig {
    Index index{};
    Configuration membership;
    std::vector<GenesisMember> infos;  // sorted by ID
};

/// Which plans (state/cleaning_plan.h) have shaped the files of a snapshot. All zeros in a cluster without a plan.
struct CleaningProgress {
    uint64_t finished = 0;  // the last round that was finished
    uint64_t digest = 0;    // digest_of() the kept files at the end of that round
    uint64_t started = 0;   // the newest round that has written or removed a file; never lower than `finished`
    /// If not 0, this entry follows S, and the files may lack any record that was dead or superseded there. They must
    /// not be read, cleaned or restored with an earlier state. A later snapshot that includes the entry resets the
    /// field. The manifest and the event `adopted` have it under the key "as_of".
    Index readable_at{};
    bool operator==(const CleaningProgress&) const = default;
};

/// Describes a snapshot at index S and lists its files. The genesis has a separate manifest, which is kept
/// permanently.
struct SnapshotManifest {
    ClusterId cluster_id;
    std::string cluster_name;
    std::string genesis_name;  // file name of the genesis manifest
    uint64_t genesis_hash = 0;
    LogPoint at;                                  // log position after entry S
    uint64_t revision = 0;                        // distinguishes manifests with the same S
    uint32_t feature_level = kFirstFeatureLevel;  // feature level at S
    std::vector<SnapshotConfig> configs;          // newest committed configurations up to S; never empty
    std::set<NodeId> used_ids;
    StateFileInfo state;
    std::vector<ArchiveInfo> archives;  // contiguous and in log order; the last archive ends at S
    std::vector<ArchiveInfo> kept;      // in log order, and before the first archive
    uint64_t archive_count = 0;         // the number of archives from the genesis to S, including removed ones
    CleaningProgress cleaning{};
    /// True if archives were removed that the state at S needs, because a later entry has trimmed or passed them. A
    /// checkpoint in that state may then be incomplete.
    bool is_pruned = false;
    uint64_t history = 0;  // the number of this genesis's history at S (state/history_id.h), or 0 if it has none yet

    /// Returns the manifest's file name: `manifest-S.json`, or `manifest-S-REVISION.json` if the revision is
    /// not 0.
    std::string name() const;
    /// Returns the number of `archives[offset]` (state::Boundary::number).
    uint64_t number_of(size_t offset) const { return archive_count - archives.size() + offset; }
    /// Returns the log position before the first archived entry.
    const LogPoint& log_start() const { return archives.front().before; }
    /// Returns the number of kept files and archives.
    size_t file_count() const { return kept.size() + archives.size(); }
    /// Returns a kept file or an archive by its number. The kept files come first.
    const ArchiveInfo& file(size_t number) const {
        return number < kept.size() ? kept[number] : archives[number - kept.size()];
    }
    ArchiveInfo& file(size_t number) { return number < kept.size() ? kept[number] : archives[number - kept.size()]; }
    /// Returns the kept file or archive called `name`, or nullptr if no file has that name.
    const ArchiveInfo* find_file(std::string_view name) const;
    /// Returns true if `file` names this manifest, its state file, one of its archives or one of its kept files.
    bool needs_file(std::string_view file) const;
};
/// Maximum size of a manifest, enough for 13 million archives or 800 TiB of log. The limit only prevents a
/// file that is not a manifest from exhausting memory.
inline constexpr uint64_t kManifestBytesMax = uint64_t{4} << 30;
/// Returns `manifest` encoded as canonical JSON.
std::string encode_snapshot_manifest(const SnapshotManifest& manifest);
/// Returns what is wrong with the order or the blocks of the kept files in `manifest`, or std::nullopt if nothing is.
/// The manifest must have an archive if it has a kept file.
std::optional<std::string> find_kept_inconsistency(const SnapshotManifest& manifest);
/// Parses a snapshot manifest. Errors: damaged if `text` is not canonical or is inconsistent, too_new.
Result<SnapshotManifest> parse_snapshot_manifest(std::string_view text);

/// The manifests that the CURRENT file references: the genesis and, if there is one, the current snapshot.
struct CurrentManifest {
    std::string name;  // file name of the current manifest
    Genesis genesis;
    std::string genesis_name;
    std::optional<SnapshotManifest> snapshot;
    std::string corrected_line{};  // correct content of CURRENT if one byte is corrupt, otherwise empty
    /// Returns the position after which entries are in the log rather than in archives.
    LogPoint base() const { return snapshot ? snapshot->at : initial_log_base(genesis); }
};
/// Reads CURRENT in `snapshot_dir` and loads and verifies the manifests that it references. Errors: damaged,
/// too_new, io.
Result<CurrentManifest> read_current(io::Files& files, const std::string& snapshot_dir);
/// Loads the current manifests like read_current(), but tolerates one corrupt byte in CURRENT and reports the
/// correction in CurrentManifest::corrected_line. Modifies no file. Intended for a member's own directory.
Result<CurrentManifest> read_and_correct_current(io::Files& files, const std::string& snapshot_dir);
/// Durably rewrites CURRENT if read_and_correct_current() found a corrupt byte in it. Errors: io.
Result<void> repair_current(io::Files& files, const std::string& snapshot_dir, const CurrentManifest& current);

/// Durably makes `manifest` the current snapshot. Its archives and state file must already be synced and have
/// their final names; this function syncs the directory. Errors: failed if the manifest exceeds
/// kManifestBytesMax or its kept files are inconsistent; io. After an I/O error, CURRENT may reference either the
/// previous snapshot or the new one, because the final directory sync can fail after the rename.
Result<void> publish(io::Files& files, const std::string& snapshot_dir, const SnapshotManifest& manifest);

/// Updates the archive sizes in `manifest` from the files on disk, because a repaired archive may be
/// compressed differently. Keeps the recorded size if a file is inaccessible.
void update_archive_sizes(io::Files& files, const std::string& snapshot_dir, SnapshotManifest& manifest);

/// Returns the names of the snapshot files that `current` does not reference and `keep` does not list.
/// Ignores files that raftd did not create. Errors: io.
Result<std::vector<std::string>> find_leftovers(io::Files& files, const std::string& snapshot_dir,
                                                const CurrentManifest& current, const std::set<std::string>& keep = {});
/// Removes the files that find_leftovers() reports and returns their number. Errors: io.
Result<uint32_t> remove_leftovers(io::Files& files, const std::string& snapshot_dir, const CurrentManifest& current,
                                  const std::set<std::string>& keep = {});

}  // namespace raftd::snapshot
