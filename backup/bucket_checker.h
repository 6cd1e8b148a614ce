// Reads back what a saver relies on, and issues the evidence without which the saver can neither report a point nor
// delete an object (docs/internals/design.md#evidence).
//
// Every upload is read back before the next one depends on it. A stored manifest therefore proves that its parts were
// intact once, and a new process need not download them all. All calls block. Not thread-safe. Read next:
// backup/bucket_saver.h.
#pragma once

#include <set>

#include "backup/bucket_layout.h"
#include "io/clock.h"

namespace raftd::backup {

/// Evidence that the bucket has a complete snapshot, and the log from that snapshot up to end().
class PointEvidence {
public:
    const LogPoint& end() const { return end_; }
    /// Returns the start of the last check that has found no damage.
    Instant checked_at() const { return checked_at_; }

private:
    friend class BucketChecker;
    explicit PointEvidence(const LogPoint& end) : end_(end) {}
    LogPoint end_;
    Instant checked_at_{};
};

/// Evidence that this process has downloaded and checked checked_bytes() of the total_bytes() of the whole backup.
class ContentEvidence {
public:
    uint64_t checked_bytes() const { return checked_bytes_; }
    uint64_t total_bytes() const { return total_bytes_; }
    bool is_complete() const { return checked_bytes_ == total_bytes_; }
    /// Describes each problem that the check has found outside the newest point.
    const std::vector<std::string>& damage() const { return damage_; }

private:
    friend class BucketChecker;
    ContentEvidence() = default;
    uint64_t checked_bytes_ = 0, total_bytes_ = 0;
    std::vector<std::string> damage_;
};

/// Evidence that no earlier snapshot restores a later point than the snapshot at index() does.
class BaseEvidence {
public:
    Index index() const { return index_; }

private:
    friend class BucketChecker;
    explicit BaseEvidence(Index index) : index_(index) {}
    Index index_;
};

/// Keeps the evidence for the newest restorable point of one bucket, and remembers the objects that are *lost*, which
/// means that a read has found them missing or corrupt. Every call can fail with any error of the bucket.
class BucketChecker {
public:
    /// A check lists at most this many objects of each kind, and of the log only the newest that the point needs.
    static constexpr size_t kListedMax = 3000, kListedLogMax = 900;
    /// A check reads the snapshot's objects other than archives if they have at most this size.
    static constexpr uint64_t kSmallObjectBytes = 256u << 10;
    /// A check also reads the point's next objects in rotation: at most this many, and this many bytes on average.
    static constexpr int64_t kRotationObjects = 32, kRotationBytes = 1 << 20;

    /// Long listings and reads call `keep_up`, which may call the checker.
    BucketChecker(Bucket& bucket, io::Clock& clock, KeepUp keep_up)
        : bucket_(bucket), clock_(clock), keep_up_(std::move(keep_up)) {}

    /// Lists the backup of the cluster whose genesis has the hash `history`, and marks the lost parts as corrupt. Must
    /// precede all other calls. Errors: conflict if the bucket has a backup of another cluster.
    Result<BucketCatalog> load(uint64_t history);
    /// What adopt() has found.
    struct Adoption {
        LogPoint end;                 // of the log that continues the snapshot
        std::optional<Error> loss{};  // an object of the previous evidence that has disappeared without expiring
    };
    /// Replaces the evidence with that for the end of the log that continues `snapshot`. There is no evidence afterward
    /// if the snapshot is incomplete. Errors: as for check().
    Result<Adoption> adopt(const BucketCatalog& catalog, const SavedSnapshot& snapshot);
    /// Returns the end of the log object `object`, or std::nullopt if that object is lost.
    Result<std::optional<LogPoint>> read_log_end(const BackupObject& object);
    /// Renews the evidence, if there is any, at a bounded cost. Errors: damaged if the point lacks an object; conflict.
    Result<void> check();
    /// Continues the rotation for about `bytes_max`, and skips the objects that this process has read. Requires
    /// evidence(). Errors: damaged, after all lost objects of that share have been found.
    Result<void> read_share(uint64_t bytes_max);
    /// Continues a second rotation, over the objects that the newest point does not need, for about `bytes_max`.
    /// Requires evidence(). A lost object is not an error, and becomes part of the result.
    Result<ContentEvidence> read_older_share(uint64_t bytes_max);
    /// Returns the names of the objects before which the two rotations continue, as two lines.
    std::string position() const { return rotation_name_ + "\n" + older_rotation_name_; }
    /// Continues the rotations at `position`, which can be any text. Otherwise they start at random objects.
    void set_position(std::string_view position);
    void discard_evidence() { point_.reset(); }
    /// Returns true if the evidence rests on a snapshot that precedes the entry `index`.
    bool needs_snapshot_before(Index index) const { return point_ && point_->log_start < index; }
    std::optional<PointEvidence> evidence() const { return point_ ? std::optional(point_->evidence) : std::nullopt; }

    /// Uploads `objects` and reads them back. Errors: unavailable if the bucket returns anything else.
    Result<void> store(std::span<const Bucket::Upload> objects);
    /// Stores the log object `object`, which ends at `end`. Extends the evidence if the object continues its point.
    Result<void> store_log(const BackupObject& object, std::string content, const LogPoint& end);
    /// Downloads `objects` at once. Errors: damaged if one of them is lost.
    Result<void> read(std::span<const BackupObject* const> objects);

    /// Returns the log objects without which the snapshot of `manifest` cannot be restored, or std::nullopt if one of
    /// them is lost or not listed.
    Result<std::optional<std::vector<BackupObject>>> find_completing_log(BucketCatalog& catalog,
                                                                         const BackupObject& manifest);
    /// Downloads what `base` needs, except for the parts that all earlier snapshots in `catalog` need too. Errors:
    /// damaged.
    Result<BaseEvidence> read_base(BucketCatalog& catalog, const SavedSnapshot& base);

    /// Returns how often an object has become lost.
    uint64_t losses() const { return losses_; }

private:
    struct Point {
        PointEvidence evidence;
        std::vector<BackupObject> needed;  // These are the manifest, its parts and the log, ordered by name.
        Index log_start;
    };

    /// Maps the description of a problem to the listed object that has revealed the problem.
    using Findings = std::map<std::string, BackupObject>;

    std::optional<Error> find_loss(const BucketCatalog& catalog, const BackupObject& manifest, Index end) const;
    Result<void> check(Point& point);
    Result<void> check_listing(BackupObject::Kind kind, Index after, std::span<const BackupObject> needed);
    Result<void> read_sample(const std::vector<BackupObject>& needed);
    void order_for_rotation(std::vector<const BackupObject*>& objects, std::string& position);
    void select_share(std::vector<const BackupObject*>& objects, std::string& position, uint64_t bytes_max);
    Result<void> read_in_batches(std::span<const BackupObject* const> objects);
    Result<void> read_older(const BucketCatalog& catalog, std::span<const BackupObject* const> objects,
                            Findings& findings);
    Result<std::vector<BackupObject>> list_backup(BucketCatalog& catalog, Findings& findings);

    Bucket& bucket_;
    io::Clock& clock_;
    const KeepUp keep_up_;
    uint64_t history_ = 0;
    std::optional<Point> point_;
    std::set<std::string> lost_;  // read() does not add manifests, because each use reads them.
    uint64_t losses_ = 0;
    std::set<std::string> intact_;  // These objects have passed a read since the last call of check().
    std::string rotation_name_, older_rotation_name_;
    int64_t rotation_credit_ = 0;  // The rotation may read this many bytes. A large object makes the value negative.
};

}  // namespace raftd::backup
