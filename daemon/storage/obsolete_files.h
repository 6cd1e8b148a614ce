// The snapshot files that wait for deletion. A trim or an installation can add as many files as the log has archives,
// so the loop thread only passes the lists to a job, and the job decides which files it can delete.
//
// The objects belong to one thread at a time. See also daemon/storage/snapshot_files.h.
#pragma once

#include <algorithm>
#include <list>
#include <set>
#include <string>
#include <utility>
#include <vector>

#include "daemon/log/shared_manifest.h"

namespace raftd::daemon {

/// Returns true if a snapshot after `current`, which may be null, may include the file `name`.
inline bool is_planned(const std::string& name, const SharedManifest& current,
                       const std::vector<snapshot::ArchiveInfo>& staged) {
    const auto sort_key = [](const std::string& state) { return std::pair(state.size(), state); };
    if (snapshot::is_state_file_name(name)) return !current || sort_key(name) > sort_key(current->state.name);
    return snapshot::find_archive(staged, name) != nullptr;
}

/// The files that a job must not delete, as of the job's submission.
struct NeededFiles {
    SharedManifest current;  // may be null
    std::vector<SharedManifest> pinned;
    std::vector<snapshot::ArchiveInfo> staged;
    std::set<std::string> maybe_live;  // listed by a manifest that may be current although publishing it failed
    bool is_cleaning = false;          // a round is in progress

    bool is_live(const std::string& name) const { return current && current->needs_file(name); }
    bool is_pinned(const std::string& name) const {
        return std::ranges::any_of(pinned, [&](const SharedManifest& manifest) { return manifest->needs_file(name); });
    }
    /// Returns true if an obsolete file may be needed after all. Files are named by their content, so archiving or a
    /// round may have written the file again. A round reports a name only after it has verified the file.
    bool may_return(const std::string& name) const {
        if (is_cleaning && snapshot::is_archive_name(name)) return true;
        return maybe_live.contains(name) || snapshot::find_archive(staged, name) != nullptr;
    }
};

/// Files that are deleted unless they turn out to be needed. The lists may have duplicates.
struct ObsoleteFiles {
    std::list<std::string> superseded;
    std::list<std::string> suspects;       // possibly part of an upcoming snapshot
    std::vector<SharedManifest> replaced;  // all archives and kept files of these manifests are superseded

    bool empty() const { return superseded.empty() && suspects.empty() && replaced.empty(); }

    /// Moves the files of `other` to this object. Takes no time per file.
    void splice(ObsoleteFiles& other) {
        superseded.splice(superseded.end(), other.superseded);
        suspects.splice(suspects.end(), other.suspects);
        for (SharedManifest& manifest : std::exchange(other.replaced, {})) replaced.push_back(std::move(manifest));
    }

    /// Removes and returns the files that can be deleted now. These include `dropped`, the files that the job has
    /// removed from the current snapshot. Forgets the live files, and keeps the pinned files and those that may be
    /// needed later. Takes time per file, so only a job may call this function.
    std::list<std::string> take_deletable(const NeededFiles& needed, std::list<std::string> dropped) {
        for (const SharedManifest& manifest : std::exchange(replaced, {}))
            for (size_t i = 0; i < manifest->file_count(); ++i) superseded.push_back(manifest->file(i).name());

        // A suspect is superseded once no upcoming snapshot can include it.
        for (std::string& name : std::exchange(suspects, {})) {
            const bool must_wait = is_planned(name, needed.current, needed.staged);
            (must_wait ? suspects : superseded).push_back(std::move(name));
        }

        // A superseded file waits while it may be needed again.
        superseded.sort();
        superseded.unique();
        for (std::string& name : std::exchange(superseded, {}))
            if (!needed.is_live(name)) (needed.may_return(name) ? superseded : dropped).push_back(std::move(name));

        // A pinned file waits for a later garbage collection.
        std::list<std::string> deletable;
        for (std::string& name : dropped)
            if (!needed.is_live(name)) (needed.is_pinned(name) ? superseded : deletable).push_back(std::move(name));
        return deletable;
    }
};

}  // namespace raftd::daemon
