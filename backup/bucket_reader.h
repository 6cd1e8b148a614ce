// Reads a backup in a bucket: finds the restorable periods, chooses the snapshot and the log objects for a restore, and
// presents a snapshot as a read-only directory, so that the code for other backups can read it.
//
// The bucket is untrusted input. Each object is verified against the hash in its name before it is used. All calls
// block. Not thread-safe. Read next: backup/restore_source.h.
#pragma once

#include <deque>
#include <set>

#include "backup/bucket_layout.h"
#include "backup/restore.h"

namespace raftd::backup {

/// A range of the log in which every point can be restored. All bounds are inclusive. The range does not count records,
/// because a point lacks the records that were trimmed by then, which can include the record `first_lsn`.
struct RestorablePeriod {
    uint64_t first_lsn = 0, last_lsn = 0;  // If the period has no LSN, first_lsn is last_lsn + 1.
    uint64_t first_time_ms = 0, last_time_ms = 0;
};
/// Returns a description such as "LSN 1 to 20, 2026-11-20T10:00:00.000Z to 2026-11-20T11:00:00.000Z".
std::string format_period(const RestorablePeriod& period);

/// Provides read access to the backup in a bucket, as of one listing. Remembers the objects that turn out to be missing
/// or corrupt, and plans without them afterward.
class BucketReader final : private ReadOnlyFiles {
public:
    using EntryVisitor = std::function<Result<void>(ByteView entries)>;
    /// The snapshot from which a restore starts. Valid until the next call of select(), periods() or verify().
    struct Selection {
        BackupReader backup;
        bool has_tls = false;
        /// The restore must include the log up to `complete_at`, and needs none after `last`. If the snapshot
        /// must be cut off at the target, `complete_at` is 0.
        Index complete_at{}, last{};
        std::vector<std::string> warnings{};
    };

    /// Lists `bucket`. Errors: not_found if no save has completed; conflict; any error of the bucket.
    static Result<std::unique_ptr<BucketReader>> open(Bucket& bucket);

    /// Returns the restorable periods in log order. Checks that the objects are listed, but not their content.
    Result<std::vector<RestorablePeriod>> periods();
    /// Chooses the snapshot for a restore to `target`, or to the end of the backup. Errors: not_found if `target` is in
    /// no period; damaged, naming the newest restorable point, if an object is missing or corrupt; unavailable if the
    /// snapshot has expired since the listing; too_new.
    Result<Selection> select(const std::optional<RestoreTarget>& target);
    /// Calls `visit` with the verified entries after `point` up to the entry `last`. Errors: damaged; too_new.
    Result<void> read_log(LogPoint point, Index last, const EntryVisitor& visit);
    /// Downloads and verifies every snapshot and the log, but skips the snapshots that expire meanwhile. Returns a
    /// warning for each corrupt log object that others replace. Errors: damaged, naming the newest restorable point.
    Result<std::vector<std::string>> verify();

    /// Returns the LSN after the last record that a saver has reported as restorable.
    Lsn end_lsn_next() const { return end_lsn_next_; }
    /// Returns a warning if the bucket has the object kUnverifiedGapName. Ignores a failure to read that object, which
    /// must not prevent a restore.
    std::optional<std::string> find_gap_warning();
    /// Returns the newest manifest that can be read. Errors: damaged.
    Result<SavedSnapshot> newest_snapshot();
    /// Returns the cause of `failure` if it comes from reading a Selection's files, which report only errno values.
    Error explain(const Error& failure) const { return failure_.value_or(failure); }
    /// Returns the number of objects that have turned out to be missing or corrupt.
    size_t lost_objects() const { return lost_.size(); }
    const BucketCatalog& catalog() const { return catalog_; }
    const std::vector<BackupObject>& log() const { return log_; }
    /// Called with the number of bytes that have been downloaded so far.
    std::function<void(uint64_t bytes)> on_progress = [](uint64_t) {};

private:
    BucketReader(Bucket& bucket, BucketCatalog catalog, std::vector<BackupObject> log);
    const BackupObject& log_end(const BackupObject& manifest) const;
    Result<bool> mount(const BackupObject& manifest);
    BackupReader mounted_backup();
    Result<std::optional<RestorablePeriod>> find_archived_period(const BackupObject& manifest);
    Result<std::optional<Selection>> try_replay(const std::optional<RestoreTarget>& target, bool accepts_last_lsn);
    Result<void> verify_snapshot(const BackupObject& manifest, std::set<std::string>& verified);
    Result<void> verify_log(const BackupObject& manifest, std::vector<std::string>& warnings);
    std::string find_log_gap(const std::optional<RestoreTarget>& target) const;
    std::string find_log_gap(Index from) const;
    std::optional<std::string> find_cold_log(Index from) const;
    Result<void> check_not_expired();
    Result<bool> has_expired(const BackupObject& manifest);
    Error unrestorable_error(const std::optional<RestoreTarget>& target, const std::string& damage);
    Result<const std::string*> fetch(std::span<const BackupObject* const> objects);
    Error mark_lost(const BackupObject& object);

    io::FileId open(std::string_view path, io::OpenMode mode, int& error) override;
    void close(io::FileId) override {}
    io::FileResult read(io::FileId file, uint64_t offset, MutableBytes into) override;
    io::FileResult size(io::FileId file) override;
    std::vector<std::string> list(std::string_view dir, int& error) override;

    Bucket& bucket_;
    BucketCatalog catalog_;
    std::vector<BackupObject> log_;  // The log objects are in the order that follow_log() requires.
    Index end_{};                    // This is the last entry that a saver has reported as restorable.
    Lsn end_lsn_next_{};
    std::set<std::string> lost_;  // The objects with these names were found missing or corrupt.
    std::string damage_;          // This describes the latest such object.
    std::optional<Error> failure_;
    std::optional<Index> first_choice_;  // This is the index of the first snapshot that was passed to mount().

    // The snapshot whose files are served. A FileId is one more than the number of the file's first part.
    std::optional<SavedSnapshot> mounted_;
    std::map<std::string_view, std::span<const BackupObject>> files_;
    std::vector<const BackupObject*> parts_;

    std::map<std::string, std::string> cache_;  // This maps the names of objects to their contents.
    std::deque<std::string> cache_order_;       // These are the keys of `cache_`, oldest first.
    uint64_t cache_bytes_ = 0, fetched_bytes_ = 0;
};

}  // namespace raftd::backup
