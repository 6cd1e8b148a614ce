// The objects of a backup in a bucket (design.md#buckets; docs/internals/formats.md).
//
//     files/FILE/SINCE-HISTORY-HASH                    a part of a snapshot's file
//     snapshots/AFTER-LAST-LSN-TIME-HISTORY-HASH       a manifest, which lists the parts of one snapshot
//     log/LAST-AFTER-LSN-TIME-BASED-HISTORY-HASH       compressed log entries
//     unverified-gap                                   a marker that suspends expiry until an operator deletes it
//     check-position                                   the objects before which the next single save continues checking
//
// HASH covers the stored bytes, so an object never changes, and a repeated or late write is harmless. A listing alone
// tells which points can be restored. All calls block. Read next: backup/bucket_saver.h.
#pragma once

#include <map>
#include <set>

#include "backup/bucket.h"
#include "snapshot/snapshot_dir.h"

namespace raftd::backup {

inline constexpr uint64_t kPartBytes = 8u << 20;
/// The limits for the objects of one call to the bucket.
inline constexpr uint64_t kTransferBytes = 4 * kPartBytes, kTransferObjects = 16;

/// An object of a backup, with the values that its name encodes.
struct BackupObject {
    enum class Kind : uint8_t { part, manifest, log };
    Kind kind = Kind::part;
    ObjectInfo info{};
    /// A log object has the entries in (after, last]. A manifest has the snapshot at `after`, which can be restored
    /// only together with the log up to `last`. A part was first uploaded for the snapshot at `after`.
    Index after{}, last{};
    Lsn lsn_next{};        // This is the first LSN after the entry `last`.
    uint64_t time_ms = 0;  // This is the timestamp of the entry `last`.
    /// This is false for a log object that was written before a manifest from which the log leads to it.
    bool is_based = true;
    uint64_t history = 0;  // This is the hash of the cluster's genesis.

    /// Sets `info` for the stored bytes `content`. `file` is the name of a part's file.
    void set_content(std::string_view content, std::string_view file = {});
    /// Returns the name of a part's file.
    std::string_view file() const;
    /// Returns the hash of the stored bytes, as 32 hex digits.
    std::string_view hash() const;
    bool is_cold() const { return !info.cold_class.empty(); }
};
/// Orders objects by name.
struct NameOrder {
    bool operator()(const BackupObject& a, const BackupObject& b) const { return a.info.name < b.info.name; }
};
/// Returns the object with the name of `object` in `listed`, which must be ordered by name, or nullptr.
const BackupObject* find_listed(std::span<const BackupObject> listed, const BackupObject& object);
/// Returns true if `listed`, which must be ordered by name, has `object` with its size, and not as a cold object.
bool is_listed(std::span<const BackupObject> listed, const BackupObject& object);
/// Returns the error `damaged` for an object that is missing or corrupt, or is cold according to itself or to `listed`.
Error lost_object_error(const Bucket& bucket, const BackupObject& object, std::span<const BackupObject> listed = {});
/// Returns the object that `info` names, or std::nullopt if it does not belong to a backup.
std::optional<BackupObject> parse_object(ObjectInfo info);

/// Downloads `objects`. A result is std::nullopt if the object is missing or does not match its name.
Result<std::vector<std::optional<std::string>>> fetch_objects(Bucket& bucket,
                                                              std::span<const BackupObject* const> objects);

/// The name of the object that a saver stores before it continues a backup that may be of another history.
inline constexpr const char* kUnverifiedGapName = "unverified-gap";
/// Returns true if `bucket` has the object kUnverifiedGapName. Does not depend on a listing.
Result<bool> has_unverified_gap(Bucket& bucket);
/// Returns a warning that explains the object kUnverifiedGapName and says what to do.
std::string describe_unverified_gap(const Bucket& bucket);

/// The name of the object in which a single save records how far it has checked a backup that it cannot read entirely.
inline constexpr const char* kCheckPositionName = "check-position";

/// Returns the content of a log object for the complete entries `entries`.
std::string compress_entries(std::string_view entries);
/// Returns the entries in `content`, or std::nullopt unless they are valid and are those that `object` names.
std::optional<std::string> decompress_entries(const BackupObject& object, std::string_view content);
/// Returns the log point after `entries`, or std::nullopt unless they are valid and continue the log from `point`.
std::optional<LogPoint> continue_log(LogPoint point, ByteView entries);
/// Returns the longest sequence of objects in `log` that continues the log from the entry `after` without a gap. The
/// objects may overlap, and are not cold. `log` must be sorted by BackupObject::after.
std::vector<const BackupObject*> follow_log(const std::vector<BackupObject>& log, Index after);

/// The content of a manifest.
struct BucketManifest {
    std::string predecessor{};  // This names the newest manifest that the saver knew of, if there was one.
    bool has_tls = false;
    /// The parts of the snapshot manifest, the genesis, the state file, the kept files and the archives, in this order.
    std::vector<BackupObject> parts{};

    std::string encode() const;
    /// Returns the consecutive parts of each file, by the file's name. The result refers to `parts`.
    std::map<std::string_view, std::span<const BackupObject>> files() const;
};
/// Returns the manifest that `content` encodes, or std::nullopt if `content` is invalid.
std::optional<BucketManifest> parse_bucket_manifest(std::string_view content);
/// A manifest together with the snapshot manifest and the genesis among its files.
struct SavedSnapshot {
    BackupObject object;
    BucketManifest manifest;
    snapshot::CurrentManifest current;  // Its file sizes are those in the bucket.
};

/// Does the work that cannot wait for the end of a long operation. An error aborts that operation.
using KeepUp = std::function<Result<void>()>;

/// The manifests and the parts that a listing has shown, which may be fewer than the bucket has.
class BucketCatalog {
public:
    /// Creates an empty catalog. Its listings call `keep_up`, if that is set, after every thousand objects.
    BucketCatalog(Bucket& bucket, std::optional<uint64_t> history, KeepUp keep_up = {})
        : bucket_(&bucket), history_(history), keep_up_(std::move(keep_up)) {}
    /// Lists the manifests and the parts in `bucket`. Errors: as for list().
    static Result<BucketCatalog> load(Bucket& bucket, std::optional<uint64_t> history, KeepUp keep_up = {});
    /// Treats the parts with these names like parts of the wrong size, which are not used but still expire.
    void mark_corrupt(const std::set<std::string>& names);

    /// Returns the manifests, ordered by their snapshots and then by BackupObject::last.
    const std::vector<BackupObject>& manifests() const { return manifests_; }
    /// Returns the parts, ordered by name.
    const std::vector<BackupObject>& parts() const { return parts_; }
    /// Returns a listed part that has the file, size and content of `part` and was uploaded for a snapshot at `since`
    /// or later, or nullptr if there is none.
    const BackupObject* find_copy(const BackupObject& part, Index since) const;
    /// Returns the first of `parts` for which is_listed() is false, or nullptr if there is none.
    const BackupObject* find_missing(std::span<const BackupObject> parts) const;
    /// Describes the predecessor of the listed `manifest` if that is missing. Otherwise returns an empty string.
    std::string find_missing_predecessor(const BucketManifest& manifest) const;
    /// Describes the first gap after the entry `from` in `log`, a result of list_log(), that did not exist when the
    /// next object was written. Returns an empty string if there is none.
    std::string find_log_gap(const std::vector<BackupObject>& log, Index from) const;

    /// Lists at most `count_max` objects of `kind`, and orders them by name. Of the log, lists only the objects that
    /// have an entry in (after, last]. Fails with conflict if there are manifests or parts of several clusters, or of
    /// another one than the catalog's. Ignores the log objects of other clusters, which are no backup by themselves.
    Result<std::vector<BackupObject>> list(BackupObject::Kind kind, Index after = {}, Index last = Index{UINT64_MAX},
                                           size_t count_max = SIZE_MAX);
    /// Lists the log, and sorts the objects for follow_log().
    Result<std::vector<BackupObject>> list_log(Index after, Index last = Index{UINT64_MAX},
                                               size_t count_max = SIZE_MAX);
    /// Downloads the manifest `object`. Errors: damaged if one of the objects is missing or corrupt; too_new.
    Result<SavedSnapshot> read_snapshot(const BackupObject& object);

private:
    Error other_cluster_error(const BackupObject& object);
    Result<std::string> read_parts(std::span<const BackupObject> parts);

    Bucket* bucket_;
    std::optional<uint64_t> history_;
    KeepUp keep_up_;
    std::vector<BackupObject> manifests_, parts_;
};

}  // namespace raftd::backup
