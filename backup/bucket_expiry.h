// Deletes the objects of a bucket that no restore within a period needs (docs/internals/design.md#buckets). No other
// code deletes an object, and this code does so only with the evidence of backup/bucket_checker.h.
// All calls block. Not thread-safe. Read next: backup/bucket_saver.h.
#pragma once

#include <set>

#include "backup/bucket_checker.h"
#include "proto/control.pb.h"

namespace raftd::backup {

/// Returns the log time before which a backup is older than `keep`. `member` is the cluster's latest response, and
/// `own_time` is this machine's time. Errors: damaged.
Result<LogTime> find_cutoff(Duration keep, const pb::LogEntries& member, WallTime own_time);

/// The expiry of one saver.
class BucketExpiry {
public:
    /// In a bucket with versioning, a listing has to skip a marker for each deleted object. A round therefore begins
    /// where the last one has ended. A *rescan* goes back for the log objects that were stored late or omitted from a
    /// listing. A process makes one at least once in this many rounds.
    static constexpr uint32_t kRoundsPerRescan = 24;

    /// Long operations call `keep_up`.
    BucketExpiry(Bucket& bucket, BucketChecker& checker, KeepUp keep_up)
        : bucket_(bucket), checker_(checker), keep_up_(std::move(keep_up)) {}

    /// What keeps expired objects in the bucket although no request has failed. The message is empty if nothing does.
    struct Obstacle {
        std::string message{}, hint{};
    };
    /// Deletes what no point within the last `keep` needs. `member` is the cluster's latest response, and `own_time` is
    /// this machine's time. Errors: those of the bucket and of BucketChecker::read_base().
    Result<Obstacle> run_round(Duration keep, const pb::LogEntries& member, WallTime own_time);

    uint64_t deleted_objects() const { return deleted_objects_; }

private:
    /// What may be deleted. See find_limits().
    struct Limits {
        SavedSnapshot base, bound;
    };

    Result<std::optional<Limits>> find_limits(BucketCatalog& catalog, LogTime cutoff);
    Result<std::set<std::string>> find_expired_parts(BucketCatalog& catalog, const Limits& limits, bool is_cleaned);
    Index choose_log_start(const BucketCatalog& catalog, Index base);
    Result<void> remove(const BaseEvidence& base, std::span<const std::string> names, size_t count_per_call);
    Result<Obstacle> check_deleted(const std::set<std::string>& names, uint64_t history, Index log_start, Index base);

    Bucket& bucket_;
    BucketChecker& checker_;
    const KeepUp keep_up_;
    uint64_t deleted_objects_ = 0;
    uint32_t rounds_ = 0;  // since the last rescan
    Index first_start_{};  // where the first of those rounds began in the log
};

}  // namespace raftd::backup
