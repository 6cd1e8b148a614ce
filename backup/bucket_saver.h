// Saves a cluster's snapshots and log to a bucket, and deletes the objects that are no longer needed
// (P7; docs/internals/design.md#buckets).
//
// A saver keeps no state outside the bucket and takes no lock. It can be killed at any time, and several savers can
// share a bucket. It reports and deletes only with the evidence of backup/bucket_checker.h.
// All calls block. Not thread-safe. Read next: backup/bucket_reader.h.
#pragma once

#include "backup/bucket_expiry.h"
#include "client/backup_fetcher.h"
#include "io/clock.h"

namespace raftd::backup {

/// How far a saver has come.
struct SaverProgress {
    std::optional<PointEvidence> restorable;  // This is the newest point that can be restored.
    Duration evidence_age{};
    uint64_t complete_until_ms = 0;     // That point has every entry that was committed before this time.
    std::optional<Lsn> saved_lsn_next;  // The saver needs no earlier record from the log.
    std::optional<Error> problem;       // This is the most important thing that the saver cannot do.
    bool has_gap = false;  // Within the last hour, retention has overtaken the saver or a gap has blocked expiry.
};

/// The period for which a member has been running. A cluster that is created again from one cluster file has the same
/// genesis, but its members started after the end of the earlier cluster's backup.
struct Uptime {
    Duration length{};
    WallTime until{};  // a member's clock; read after `length`, so that a delay makes the start appear later
    /// Returns true if the member was running when an entry got the timestamp `time`.
    bool includes(LogTime time) const;
};

/// Returns the request for the committed entries after the index `after`, with the feature level of this program.
pb::Request make_entries_request(Index after);

/// The cluster that a saver copies. The errors unavailable, unreachable and closed are temporary.
class BackupOrigin {
public:
    virtual ~BackupOrigin() = default;
    /// Sends ReadEntries to the leader, or to another member if there is none. May be called during download().
    virtual Result<pb::LogEntries> read_entries(Index after) = 0;
    /// Has the cluster take a snapshot of all committed entries. Returns its index, or 0 if the log is empty.
    virtual Result<Index> take_snapshot() = 0;
    /// Begins the backup of a snapshot at `index_min` or later, which may be pruned, on a member that has finished the
    /// round of cleaning `finished_min`.
    virtual Result<pb::BackupStarted> begin_backup(Index index_min, uint64_t finished_min) = 0;
    /// Runs `fetcher` for the backup that has begun, and ends that backup in any case.
    virtual Result<void> download(client::BackupFetcher& fetcher) = 0;
    /// Returns true if the member of the current backup uses TLS.
    virtual bool has_tls() const = 0;
    /// Returns the longest uptime among the member that is read and the members that are connected to the leader.
    virtual Result<Duration> find_longest_uptime() = 0;
    /// Publishes the progress of BucketSaver::follow(). An error becomes a problem of the next report.
    virtual Result<void> report(const SaverProgress& progress) = 0;
    /// Shows `warning` to the operator.
    virtual void warn(const std::string& warning) = 0;

    /// Returns true if the longest Uptime of a member includes `time`.
    Result<bool> was_running_at(LogTime time);
};

struct SaverOptions {
    std::optional<Duration> keep;  // Points stay restorable for this long, or forever if this is unset.
    Duration log_interval = seconds(5);
    Duration check_interval = seconds(60);  // Members withdraw a point whose evidence is twice as old.
    uint64_t check_bytes = 64u << 20;       // A single save checks this much of the newest point, and of the rest.
    /// A new snapshot of the cluster is saved after this time or this much log. `keep` can shorten the time.
    Duration snapshot_interval = seconds(3600);
    uint64_t snapshot_log_bytes = 256u << 20;
    /// The saver requests a snapshot if the cluster has taken none for this long. This bounds the number of log objects
    /// that a restore reads.
    Duration snapshot_age_max = seconds(86'400);
    uint64_t log_object_bytes = 4u << 20, part_bytes = kPartBytes;
};

/// Copies one cluster to one bucket. Use either save() or follow().
///
/// Errors: conflict if the bucket has another cluster or history; any error of the bucket or the origin. After
/// an error, all points that were restorable still are.
class BucketSaver {
public:
    BucketSaver(Bucket& bucket, BackupOrigin& origin, io::Clock& clock, const SaverOptions& options)
        : bucket_(bucket),
          origin_(origin),
          clock_(clock),
          options_(options),
          checker_(bucket, clock, [this] { return keep_up(); }),
          expiry_(bucket, checker_, [this] { return keep_up(); }) {}
    BucketSaver(const BucketSaver&) = delete;

    /// What save() has done.
    struct Summary {
        pb::BackupStarted info;
        PointEvidence evidence;
        ContentEvidence content;
        BucketExpiry::Obstacle obstacle;  // This has kept objects that SaverOptions::keep should have deleted.
    };
    /// Saves a snapshot of all committed entries, checks the next share of that snapshot's objects, replaces those that
    /// are lost, deletes expired objects, and checks the next share of the older points. Damage to those points is not
    /// an error, because no save can repair it. Fails with not_found if the log is empty.
    Result<Summary> save();
    /// Uploads the new entries, does the other work that is due, and reports. A task that fails does not stop the
    /// others: its error is reported until a later attempt succeeds. Returns how long to wait before the next call.
    Duration follow();
    /// Uploads the entries that are committed now. Fails with unavailable if they need a snapshot that the bucket
    /// lacks.
    Result<void> flush();

    /// What this saver has done since it was created.
    struct Totals {
        uint64_t fetched_archives = 0, written_bytes = 0, deleted_objects = 0;
    };
    Totals totals() const { return {fetched_archives_, written_bytes_, expiry_.deleted_objects()}; }

private:
    class SnapshotUpload;
    /// What the bucket has.
    struct Contents {
        BucketCatalog catalog;
        std::optional<SavedSnapshot> newest{};
        std::optional<Error> damage{};  // This is what the last snapshot in the bucket lacks.
    };
    /// The parts of follow() that can fail independently, with the most important one first.
    enum class Task : uint8_t { check, log, snapshot, expiry, report };

    Result<pb::BackupStarted> save_and_check(const Contents& contents, Index index_min);
    Result<ContentEvidence> finish_check();
    void warn_of_repair(const Error& damage);
    void warn_of_cold_objects(const BucketCatalog& catalog);

    bool is_based() const;
    bool needs_snapshot() const { return !is_based() || is_overtaken_; }
    Duration maintenance_interval() const;
    bool can_retry() const;
    bool is_log_still_empty();
    bool is_maintenance_due() const;
    void record(Task task, const Result<void>& result);
    void back_off();
    void start_over();

    Result<Contents> load();
    Result<Contents> try_load();
    Result<void> find_newest(Contents& contents);
    Result<void> check_later_log(const BucketCatalog& catalog, Index after);
    Result<pb::LogEntries> read_after(LogPoint& point);
    void advance_log();
    Result<void> save_entries();
    Result<void> save_log_until(Index last);
    Result<void> keep_up();
    Result<void> check_and_report();
    void report(const std::optional<PointEvidence>& evidence);
    void maintain();
    Result<void> update_snapshot();
    Result<pb::BackupStarted> save_snapshot(const Contents& contents, Index index_min, uint64_t finished_min = 0);
    Result<void> mark_gap_unless_verified();
    Result<void> prepare_log(const LogPoint& at, Index complete_at);
    Result<BucketExpiry::Obstacle> delete_expired();
    Result<void> put(std::span<const Bucket::Upload> objects);

    Bucket& bucket_;
    BackupOrigin& origin_;
    io::Clock& clock_;
    const SaverOptions options_;
    BucketChecker checker_;
    BucketExpiry expiry_;
    bool is_following_ = false;
    pb::LogEntries member_;  // This is the latest response, without its entries.

    // Invariant: the entries after `log_start_` up to `position_` were read back from the bucket. Nothing is written or
    // deleted without a position, and only load() and the save that follows it can set one.
    std::optional<LogPoint> position_;
    Index log_start_{};
    bool is_overtaken_ = false;  // The cluster has removed the entry after `position_`.

    std::optional<Index> empty_at_;  // Up to this commit index, the log has nothing to save.
    Index caught_up_at_{};           // No later entry was committed before `caught_up_ms_`.
    uint64_t caught_up_ms_ = 0;
    std::map<Task, Error> problems_;  // These tasks have failed in their last attempt.
    uint64_t log_bytes_ = 0;          // This much log was uploaded since the last snapshot.
    uint32_t shorter_logs_ = 0;  // This counts consecutive responses from a leader whose log ends before `position_`.
    Instant log_due_at_{}, check_due_at_{}, maintenance_due_at_{}, gap_until_{};
    Instant failed_at_{};  // This is the time of the last failure of load() or maintain().
    Duration retry_delay_{};
    bool has_cold_objects_ = false;  // This is true if the last load() has listed a cold part or manifest.
    uint64_t fetched_archives_ = 0, written_bytes_ = 0;
};

}  // namespace raftd::backup
