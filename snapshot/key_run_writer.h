// Writes a run of the key index, from rows in memory or by merging adjacent runs. The file gets its name only after it
// is synced, and after the count and the sum of its rows have been compared with those of the sources. A crash thus
// leaves either a complete run or a temporary file.
//
// Construct and destroy a writer on any thread. step() and abandon() block, and run on a worker, one at a time.
#pragma once

#include "snapshot/key_run.h"

namespace raftd::snapshot {

/// Returns true if `runs` are adjacent, in log order, and span few enough LSNs for one run.
bool can_merge_key_runs(std::span<const SharedKeyRun> runs);
/// Describes the merge of `runs`, which is stale if any of them is.
KeyRunInfo describe_merge(std::span<const SharedKeyRun> runs, const KeptFiles& kept, uint64_t salt);

class KeyRunWriter {
public:
    /// Prepares to write `rows`, which must no longer change. Requires: `info` has their secret, its range contains
    /// them, and `info.before.lsn_next` is their base. A range with rows spans at most PackedKeyRow::kLsnsMax LSNs.
    KeyRunWriter(std::string dir, const KeyRunInfo& info, std::shared_ptr<const KeyRows> rows);
    /// Prepares to merge `runs`, and leaves their removal to the caller. Requires: can_merge_key_runs(), and `info` is
    /// from describe_merge().
    KeyRunWriter(std::string dir, const KeyRunInfo& info, std::vector<SharedKeyRun> runs);

    /// Writes and syncs up to 1 MiB, and creates the directory if necessary. Returns the run once it is durable, and
    /// nullptr if another step is needed. A failure removes the file and ends the writer's use.
    Result<SharedKeyRun> step(io::Files& files);
    /// Removes the file of a writer that will not be continued, or whose finished run is not wanted.
    void abandon(io::Files& files);
    /// Returns the source of a merge that step() has failed to read or found corrupt, or nullptr if there is none.
    const SharedKeyRun& failed_source() const { return failed_source_; }

private:
    struct Source {
        SharedKeyRun run;
        KeyRowSum consumed;
    };

    Result<SharedKeyRun> write_group(io::Files& files);
    std::vector<PackedKeyRow> pop_from_memory();
    Result<std::vector<PackedKeyRow>> pop_from_sources(io::Files& files);
    Result<void> append(io::Files& files, const std::string& bytes);

    std::string dir_;
    KeyRun run_;  // `rows` and `fences` cover what has been written
    KeyRowSum expected_;
    uint64_t file_bytes_ = 0;
    PackedKeyRow last_row_;

    std::shared_ptr<const KeyRows> memory_;
    size_t next_bucket_ = 0;
    std::vector<PackedKeyRow> sorted_;  // the rows of earlier buckets that have not been written

    std::vector<Source> sources_;
    SharedKeyRun failed_source_;
};

}  // namespace raftd::snapshot
