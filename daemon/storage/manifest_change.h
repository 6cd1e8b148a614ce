// A request to replace the current manifest. A manifest may list hundreds of thousands of files, so the request
// describes the next lists of files instead of containing them, and a job builds the lists.
//
// Any thread may read a submitted change. See also SnapshotFiles::publish() in daemon/storage/snapshot_files.h.
#pragma once

#include <algorithm>
#include <optional>
#include <vector>

#include "daemon/log/shared_manifest.h"
#include "snapshot/cleaning_round.h"

namespace raftd::daemon {

/// Describes either a new snapshot or the next revision of the current one. The files of `base` that the next manifest
/// omits are deleted.
struct ManifestChange {
    /// What a round of cleaning has done since its last revision.
    struct Cleaned {
        state::SharedPlan plan;
        std::vector<snapshot::Replacement> replacements;
        bool finishes_round = false;
    };

    SharedManifest base;                          // the current manifest, or null if there is none
    snapshot::SnapshotManifest next;              // the next manifest, without its revision and its lists of files
    std::vector<snapshot::ArchiveInfo> appended;  // for a new snapshot, the staged archives
    size_t trimmed_count = 0;  // the number of archives, counted as by archive_at(), that the next manifest omits
    std::optional<Cleaned> cleaned;
    /// For an adoption, all kept files of the next manifest. Otherwise those of `base` are carried over.
    std::optional<std::vector<snapshot::ArchiveInfo>> adopted;

    /// Returns a change that publishes `current` again with the same files.
    static ManifestChange revise(const SharedManifest& current) {
        // The binding fails to compile if a field is added.
        const snapshot::SnapshotManifest& manifest = *current;
        const auto& [id, name, genesis, hash, at, revision, level, configs, ids, state, archives, kept, count, cleaning,
                     is_pruned, history] = manifest;
        ManifestChange change;
        change.base = current;
        change.next = {id,  name,  genesis, hash, at,    revision, level,     configs,
                       ids, state, {},      {},   count, cleaning, is_pruned, history};
        return change;
    }

    /// Records that the files may lack what `round` removes, and what was dead or superseded at the entry
    /// `readable_at`.
    void note_cleaning(uint64_t round, Index readable_at) {
        next.cleaning.started = std::max(next.cleaning.started, round);
        if (readable_at <= next.at.index) return;
        next.cleaning.readable_at = std::max(next.cleaning.readable_at, readable_at);
        next.is_pruned = true;
    }

    bool is_new_snapshot() const { return !base || base->at.index != next.at.index; }
    size_t old_archive_count() const { return base ? base->archives.size() : 0; }
    size_t archive_count() const { return old_archive_count() + appended.size(); }
    /// Returns an archive by its number. The archives of `base` precede those of `appended`.
    const snapshot::ArchiveInfo& archive_at(size_t number) const {
        return number < old_archive_count() ? base->archives[number] : appended[number - old_archive_count()];
    }
    /// Returns the first entry of the archives that are not trimmed.
    Index first_archived() const { return archive_at(trimmed_count).first(); }
    /// Returns true if the next manifest omits `file`, which `base` must list.
    bool removes(const snapshot::ArchiveInfo& file) const {
        if (adopted) return file.first() < first_archived() && !snapshot::contains_archive(*adopted, file);
        if (!cleaned) return file.first() > base->log_start().index && file.first() < first_archived();
        return std::ranges::any_of(cleaned->replacements, [&](const snapshot::Replacement& replacement) {
            return replacement.file != file && snapshot::contains_archive(replacement.sources, file);
        });
    }
};

}  // namespace raftd::daemon
