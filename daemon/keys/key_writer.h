// Keeps the files in keys/: writes the parts that are in memory, merges runs, and removes the files that no part uses.
// One short job runs at a time, and parts in memory go first. A failure never loses rows, because the sources serve
// lookups until their replacement is durable. Loop thread only.
// Read next: daemon/keys/key_builder.h.
#pragma once

#include "base/backoff.h"
#include "daemon/keys/key_scan.h"
#include "daemon/log/disk_monitor.h"
#include "daemon/storage/snapshot_installer.h"
#include "snapshot/key_run_writer.h"

namespace raftd::daemon {

/// Returns how many `runs` to merge next and the number of the first one, or a count of 0. A null run stands for a
/// range that cannot be merged. The result depends only on sizes, so runs of any origin end up few and each row is
/// rewritten a logarithmic number of times.
struct MergeChoice {
    size_t first = 0, count = 0;
};
MergeChoice choose_key_merge(std::span<const snapshot::SharedKeyRun> runs, const KeyIndexLimits& limits);

/// The only component that changes keys/.
class KeyWriter final : public Component {
public:
    KeyWriter(Context& context, KeyIndex& index, const LogReader& reader, const DiskMonitor& disk,
              const SnapshotInstaller& installer);

    /// Returns why a part in memory cannot be written, or an empty string if nothing has prevented that.
    const std::string& problem() const { return problem_; }
    /// Makes is_removing() true until every file that no part uses now is durably gone.
    void request_removal();
    bool is_removing() const { return finished_removals_ < requested_removals_; }
    /// Writes the open rows during a shutdown, so that the next start has no gap and reads no log. Returns true once
    /// every part has a run, or a write has failed.
    bool flush();

    void end_turn() override;
    Instant deadline() const override;

private:
    struct StepJob;
    struct RemovalJob;
    /// A run that is being written, from one part in memory or from several runs.
    struct Task {
        std::shared_ptr<snapshot::KeyRunWriter> writer;
        std::vector<SharedKeyPart> sources;
    };

    std::vector<snapshot::SharedKeyRun> used_runs() const;
    bool must_give_up_space() const;
    void remove_unused();
    void begin_flush();
    void begin_merge();
    bool is_merge_wanted() const;
    void step(Task& task);
    void on_step_failed(const Task& task, const Error& error);

    KeyIndex& index_;
    const LogReader& reader_;
    const DiskMonitor& disk_;
    const SnapshotInstaller& installer_;
    Task flush_, merge_;  // without a writer if there is no such task
    bool is_job_running_ = false, is_flushing_ = false;
    size_t file_count_;  // the complete runs in keys/, used or not
    uint64_t requested_removals_, finished_removals_ = 0;
    std::string problem_;
    Backoff write_backoff_, removal_backoff_;
    Instant write_at_{}, remove_at_{};
    // There is nothing to do before `wake_at_`, unless the ranges change or the snapshot advances.
    Instant wake_at_{};
    uint64_t seen_version_ = 0;
    Index archived_upto_{};
};

}  // namespace raftd::daemon
