// Carries out the replicated plans on this member's files (docs/internals/cleaning.md). Every member has a cleaner, and
// none knows who leads. The cleaner runs a snapshot::CleaningRound step by step, and has SnapshotFiles publish the
// replacements as revisions of the manifest, which then deletes their sources.
//
// The manifest is the only record of progress. After a crash, a failure or an installation, the round starts again.
//
// Loop thread only. The steps run on WorkQueue::snapshot. Read next: snapshot/cleaning_round.h.
#pragma once

#include <memory>
#include <optional>
#include <set>
#include <string>

#include "base/backoff.h"
#include "daemon/retention/cleaner_report.h"
#include "daemon/storage/snapshotter.h"

namespace raftd::daemon {

/// Decides when a round starts, pauses and publishes.
///
/// A round normally waits until the snapshot has passed its plan. If the disk is tight or snapshots fail, the round
/// starts at once and sets CleaningProgress::readable_at. A round that fails is *blocked*, and is repeated after a
/// delay.
///
/// Invariants, which check_invariants() verifies after each turn:
/// - A round runs only a plan that this member has applied, and requires a snapshot.
/// - SnapshotFiles is busy while a step or a revision of the round is in progress.
class Cleaner final : public Component, private SnapshotFiles::Writer {
public:
    Cleaner(Context& context, const Applier& applier, LogReader& reader, SnapshotFiles& files,
            const Snapshotter& snapshotter, WalLimiter& wal_limiter);
    ~Cleaner() override;

    void end_turn() override;
    Instant deadline() const override;
    void add_alarms(std::vector<std::string>& alarms) const override;

    CleanerReport report() const;
    /// Returns true if this member's disk is tight. See is_tight().
    bool is_disk_tight() const;

    bool check_invariants() const override;

private:
    struct StepJob;
    struct DiscardJob;
    struct Round;
    /// The inputs of a round. Running a round again with the same inputs would change nothing.
    struct Attempt {
        uint64_t round = 0;
        Index snapshot_at{};
        uint64_t foreign_changes = 0;  // see SnapshotFiles::foreign_change_count()
        bool operator==(const Attempt&) const = default;
    };

    bool is_writing(const std::string& name) const override;
    bool can_run(const state::SharedPlan& plan) const;
    Attempt attempt_of(const state::CleaningPlan& plan) const;
    void request_snapshot();
    state::SharedPlan choose_plan();
    void begin_round();
    void continue_round();
    void submit_step();
    void on_step_done(std::unique_ptr<StepJob> job);
    bool is_revision_due() const;
    void publish();
    void discard_partial_file();
    void end_round();
    void block(const Error& cause);
    void unblock();

    const Applier& applier_;
    const state::State& state_;
    LogReader& reader_;
    SnapshotFiles& files_;
    const Snapshotter& snapshotter_;
    WalLimiter& wal_limiter_;

    std::unique_ptr<Round> round_;
    state::SharedPlan waiting_plan_;  // waits for its snapshot
    Attempt last_attempt_;
    Duration last_duration_{};         // of the last finished round
    uint64_t last_written_bytes_ = 0;  // by the last finished round that was not a purge
    uint64_t recurring_bytes_ = 0;     // see CleanerReport

    std::optional<int> blocked_errno_;  // set while the cleaner is blocked; 0 if no system call failed
    Backoff backoff_;
    Instant retry_at_ = kNever;  // when `last_attempt_` is repeated
};

}  // namespace raftd::daemon
