// Snapshot installation (H11). The steps are:
//
// 1. Fetch the source's latest manifest and determine which files are missing locally.
// 2. Fetch, verify, sync and rename each missing file. Verification overlaps with the next download. The kept
//    files precede the archives, so that a member that runs out of space can delete the files that they replace.
// 3. Load the state and commit the snapshot by renaming snapshot/CURRENT.
// 4. If the log lacks the snapshot's last entry, reset the core and the log (daemon/pump.cpp). If the state has not
//    applied that entry, replace the state.
//
// An installation has one of two causes. The leader *offers* its snapshot to a member that is too far behind, or Repair
// requests a *rescue* from a loss (daemon/storage/loss.h). They differ in who the source is and in which snapshots are
// acceptable. A rescue usually installs a snapshot that this member has passed, so that step 4 changes nothing.
//
// After a lost connection, a crash of either side or a change of leader, the installation resumes with the
// data already fetched. Loop thread only; file I/O runs on the transfer, download and verify work queues. See
// also daemon/storage/file_fetcher.h.
#pragma once

#include <functional>
#include <memory>
#include <optional>

#include "base/backoff.h"
#include "daemon/log/applier.h"
#include "daemon/storage/divergence_detector.h"
#include "daemon/storage/file_fetcher.h"
#include "daemon/storage/loss.h"

namespace raftd::daemon {

/// Fetches and installs another member's snapshot when this member needs data that the others have dropped.
///
/// Invariants:
/// - There is a manifest from `comparing` on.
/// - A rescue ends with its installation, and has a source except while it is `waiting`.
/// - `fetching` has a missing file, and `checking` has an unverified one.
/// - The commit waits until all files are fetched and verified, and runs only while Snapshotter is paused.
class SnapshotInstaller final : public Component {
public:
    SnapshotInstaller(Context& context, Replica& replica, const wal::Wal& wal, LogReader& reader, Peers& peers,
                      Applier& applier, Snapshotter& snapshotter, SnapshotFiles& files, DivergenceDetector& divergence);

    /// Records the leader's InstallSnapshot offer and starts an installation if none is in progress. The
    /// leader repeats the offer until it can replicate from its log.
    void on_snapshot_offered(const raft::Output::InstallRequest& install);
    /// Asks each connected member in turn for a snapshot that makes `loss` unnecessary, and installs the first one.
    /// Calls `on_useless` for each member that has none and is not about to take one. Gives up after the last member,
    /// so the caller must repeat the request while the loss remains. Does nothing during another installation.
    void rescue(Loss loss, std::function<void(NodeId)> on_useless);
    /// Returns the last entry of a snapshot that the current rescue has refused because only a later one can replace
    /// the hole. An idle cluster takes no later snapshot unless the caller requests one.
    std::optional<Index> too_early_snapshot() const { return rescue_ ? rescue_->too_early : std::nullopt; }
    void on_bulk_event(const Peers::BulkEvent& change) { fetcher_.on_bulk_event(change); }
    void on_receiving(io::ConnId conn) { fetcher_.on_receiving(conn); }
    void on_frame(io::ConnId conn, const io::Frame& frame) { fetcher_.on_frame(conn, frame); }
    Instant deadline() const override;
    /// Processes finished downloads and advances the installation.
    void begin_turn() override;
    void end_turn() override;

    /// The progress of a snapshot installation, for status output.
    struct Progress {
        Index at{};
        NodeId from{};
        uint64_t bytes = 0, bytes_total = 0;  // fetched and total size of the missing files; 0 if unknown
        std::string last_error;               // why the last attempt failed, or empty
        bool has_lacked_space = false;        // in any attempt
    };
    /// Returns the progress of the current installation, or std::nullopt if none is in progress.
    std::optional<Progress> progress() const;
    /// Returns true if this member may have fetched files of a snapshot that precedes the entry `index` or has not
    /// finished the `round` of cleaning.
    bool may_fetch_older_than(Index index, uint64_t round) const;
    bool check_invariants() const override;

private:
    enum class Stage : uint8_t {
        idle,
        waiting,  // for a link to the source, the retry delay, or the previous attempt's jobs
        fetching_manifest,
        parsing,
        comparing,  // the snapshot's last entry is being read from the log
        listing,
        fetching,
        checking,  // downloads wait until a fetched file is verified
        pausing_snapshots,
        committing,
        resetting  // the snapshot is installed, but the log has not been synced since
    };
    struct Job;
    /// The progress of rescue().
    struct Rescue {
        Loss loss;
        std::function<void(NodeId)> on_useless;
        std::vector<NodeId> sources;       // the members that remain, current one last
        uint32_t failures = 0;             // attempts with the current source since it last supplied an archive
        uint32_t refusals = 0;             // those of the attempts in which it did not supply its manifest
        bool has_note = false;             // a snapshot was accepted, so `incoming` and fetched files may exist
        std::optional<Index> too_early{};  // see too_early_snapshot()
    };

    void begin();
    void begin_attempt();
    NodeId source() const { return rescue_ ? rescue_->sources.back() : offer_.from; }
    void on_fetch_done(FileFetcher::Outcome&& outcome);
    void on_manifest_fetched(std::vector<std::string> chunks);
    void on_manifest_parsed(Job& job);
    void compare_with_log();
    void on_compared(const std::optional<LogPoint>& local);
    void on_list_done(Job& job);
    void fetch_next_file();
    void make_room(std::string_view reason);
    bool can_adopt() const;
    void count_adoption();
    bool can_finish_within(uint64_t free) const;
    bool can_swap_within(uint64_t free) const;
    void remove_incoming_note();
    void on_file_fetched(std::string path);
    void on_check_done(const Job& job);
    void commit();
    void on_commit_done(Job& job);
    void retry_later(std::string_view reason);
    void reject_source(std::string_view reason);
    void next_source();
    void end_rescue();
    void cancel(std::string_view reason);
    void submit(std::unique_ptr<Job> job, Stage stage);
    void run(std::unique_ptr<Job> job);
    void on_job_done(std::unique_ptr<Job> done);
    bool is_obsolete() const { return !rescue_ && !replica_.core().can_install(manifest_->at.id()); }
    bool is_still_lost() const;
    bool replaces_loss() const;
    bool ends_in_corrupt_segment() const;
    std::optional<std::string_view> find_rescue_obstacle() const;
    bool has_other_state() const;
    Instant offer_expires_at() const { return offered_at_ + context_.options.settings.raft.election_timeout * 10; }
    std::string dir() const { return context_.dir.path + "/snapshot"; }

    Replica& replica_;
    const wal::Wal& wal_;
    LogReader& reader_;
    Peers& peers_;
    Applier& applier_;
    Snapshotter& snapshotter_;
    SnapshotFiles& files_;
    DivergenceDetector& divergence_;
    FileFetcher fetcher_;
    Stage stage_ = Stage::idle;
    raft::Output::InstallRequest offer_{};
    std::optional<Rescue> rescue_;  // absent if the installation follows `offer_`
    Instant offered_at_{}, retry_at_{};
    Backoff backoff_;
    SharedManifest manifest_;         // the snapshot being installed; not null from `comparing` to `resetting`
    SharedManifest before_adoption_;  // the current manifest when an adoption began, until that has ended
    std::vector<size_t> missing_;     // files to fetch, next one last
    uint64_t bytes_left_ = 0;         // the size of those files, less the parts that earlier attempts have fetched
    size_t unchecked_ = 0;            // fetched files that are being verified
    std::map<std::string, uint64_t> partials_;
    std::string state_path_;  // the fetched state file; empty if it already existed
    Instant started_at_{};
    Instant reset_at_ = kNever;                  // the log's writes up to this time complete the installation
    uint64_t bytes_total_ = 0, bytes_done_ = 0;  // size of the missing files, and of those fetched
    uint64_t disk_full_at_ = 0;                  // the value of bytes_fetched() at which this attempt fills the disk
    std::string last_error_;                     // from the last attempt
    bool has_lacked_space_ = false;              // see Progress
};

}  // namespace raftd::daemon
