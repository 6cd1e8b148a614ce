#include "backup/bucket_expiry.h"

#include <algorithm>
#include <bit>

#include "base/check.h"
#include "base/format.h"
#include "base/shell_quote.h"
#include "snapshot/file_names.h"
#include "state/clock_history.h"

namespace raftd::backup {
namespace {

constexpr size_t kDeletionsMax = 100'000, kDeletionsPerCall = 64;  // The rest waits for the next round.
constexpr uint64_t kRescannedEntriesMin = 1000;                    // Their objects fit into one page of a listing.

/// Returns the entry up to which earlier rounds have deleted the log. That is the oldest snapshot that still has its
/// manifest or its state file, because a round deletes parts last.
Index find_expired_log_end(const BucketCatalog& catalog) {
    Index oldest = catalog.manifests().front().after;
    for (const BackupObject& part : catalog.parts())
        if (snapshot::is_state_file_name(part.file())) oldest = std::min(oldest, part.after);

    // The genesis stays from the first save on. If it is no older, nothing has expired, and an interrupted first save
    // may have left an earlier log.
    const auto is_older = [&](const BackupObject& part) { return part.after < oldest; };
    return std::ranges::any_of(catalog.parts(), is_older) ? oldest : Index{};
}

}  // namespace

Result<LogTime> find_cutoff(Duration keep, const pb::LogEntries& member, WallTime own_time) {
    // Either clock may be wrong, and the earlier time deletes less. The member knows by how much the clocks have
    // jumped.
    state::ClockHistory clocks;
    if (!clocks.decode(member.clock_history())) return error(Errc::damaged, "the member's clock history is invalid");
    const WallTime now = std::min(WallTime{member.trusted_time_ms()}, own_time);
    return clocks.expired_before(now, static_cast<uint64_t>(keep.ms()));
}

// No snapshot from the base on, listed or not, needs the deleted entries. See find_expired_parts() for the files.
Result<BucketExpiry::Obstacle> BucketExpiry::run_round(Duration keep, const pb::LogEntries& member, WallTime own_time) {
    TRY(catalog, checker_.load(member.genesis()));
    TRY(cutoff, find_cutoff(keep, member, own_time));
    TRY(limits, find_limits(catalog, cutoff));
    if (!limits) return Obstacle();
    const Index base = limits->base.object.after;
    CHECK_LE(limits->bound.object.last, base);

    // Until the saver has adopted the base, the next check would report the deleted objects as lost.
    if (checker_.needs_snapshot_before(base)) return Obstacle();

    std::vector<std::string> manifests, logs;
    for (const BackupObject& manifest : catalog.manifests())
        if (manifest.after < base) manifests.push_back(manifest.info.name);
    TRY(parts, find_expired_parts(catalog, *limits, member.round() != 0));
    for (const BackupObject& part : limits->bound.manifest.parts) CHECK(!parts.contains(part.info.name));

    // The parts follow the entire log, because they tell the next round where to continue.
    const Index log_start = choose_log_start(catalog, base);
    TRY(log, log_start < base ? catalog.list_log(log_start, base, kDeletionsMax) : std::vector<BackupObject>());
    for (const BackupObject& object : log)
        if (object.last <= base) logs.push_back(object.info.name);
    if (log.size() >= kDeletionsMax) parts.clear();
    if (manifests.empty() && logs.empty() && parts.empty()) return Obstacle();

    // The marker is stored before the manifest that follows its gap, so it must be read after the listing.
    TRY(is_suspended, has_unverified_gap(bucket_));
    if (is_suspended)
        return Obstacle{
            describe_unverified_gap(bucket_),
            shell_join({"raftctl", "snapshot", "inspect", bucket_.location()}) + " lists the restorable periods"};

    // Nothing is deleted until the base has been read back, because no older snapshot will remain. Manifests go first
    // and in order, so that an interruption leaves none without its parts or its successor.
    TRY(evidence, checker_.read_base(catalog, limits->base));
    TRY_VOID(remove(evidence, manifests, 1));
    TRY_VOID(remove(evidence, logs, kDeletionsPerCall));
    TRY_VOID(remove(evidence, std::vector(parts.begin(), parts.end()), kDeletionsPerCall));

    std::set<std::string> deleted = std::move(parts);
    deleted.insert(manifests.begin(), manifests.end());
    deleted.insert(logs.begin(), logs.end());
    return check_deleted(deleted, member.genesis(), log_start, base);
}

/// Finds the *base*, which is the newest complete backup that is older than `cutoff`, and the *bound*, which is the
/// newest manifest that is complete at or before the base's snapshot. That is the base itself unless the base is
/// pruned. A file of an earlier snapshot that the bound lacks was gone from the cluster by the base's snapshot.
Result<std::optional<BucketExpiry::Limits>> BucketExpiry::find_limits(BucketCatalog& catalog, LogTime cutoff) {
    // Search from the newest manifest backward, first for the base and then for the bound.
    std::optional<SavedSnapshot> base;
    for (size_t i = catalog.manifests().size(); i-- > 0;) {
        const BackupObject& object = catalog.manifests()[i];
        if (base ? object.last > base->object.after : LogTime{object.time_ms} >= cutoff) continue;

        Result<SavedSnapshot> saved = catalog.read_snapshot(object);
        if (!saved && saved.error().code != Errc::damaged) return saved.error();
        if (!saved || catalog.find_missing(saved->manifest.parts) != nullptr) continue;
        if (base || object.last == object.after) return std::optional(Limits{base.value_or(*saved), *saved});
        TRY(log, checker_.find_completing_log(catalog, object));
        if (log) base = std::move(*saved);
    }
    return std::optional<Limits>();
}

/// Returns the parts of the earlier snapshots' files that the bound lacks. Unless the members clean their files, no
/// later snapshot has such a file, whatever the listing omits. Otherwise a slower member may still have offered it, and
/// a saver that did not know of the bound has then reused its parts.
Result<std::set<std::string>> BucketExpiry::find_expired_parts(BucketCatalog& catalog, const Limits& limits,
                                                               bool is_cleaned) {
    std::set<std::string> expired;
    const auto files = limits.bound.manifest.files();
    for (const BackupObject& part : catalog.parts())
        if (part.after < limits.bound.object.after && !files.contains(part.file())) expired.insert(part.info.name);

    if (!is_cleaned) return expired;
    for (const BackupObject& object : catalog.manifests()) {
        if (object.after < limits.base.object.after || expired.empty()) continue;
        const Result<SavedSnapshot> saved = catalog.read_snapshot(object);
        if (!saved && saved.error().code != Errc::damaged) return saved.error();
        if (!saved) continue;
        for (const BackupObject& part : saved->manifest.parts) expired.erase(part.info.name);
        TRY_VOID(keep_up_());
    }
    return expired;
}

/// Returns the entry after which the round that deletes the log up to `base` lists it.
Index BucketExpiry::choose_log_start(const BucketCatalog& catalog, Index base) {
    const Index start = find_expired_log_end(catalog);
    const uint64_t kept = std::max(raw(catalog.manifests().back().last) - raw(start), kRescannedEntriesMin);
    if (rounds_ == 0) first_start_ = start;

    // A single save cannot count rounds, so a rescan is also due whenever about as much log has expired as is kept.
    const uint64_t stride = std::bit_floor(kept);
    rounds_ = raw(base) / stride > raw(start) / stride ? 0 : (rounds_ + 1) % kRoundsPerRescan;
    if (rounds_ != 0) return start;

    // A rescan also covers the rounds of earlier processes since their last one. It goes back by twice as much log as
    // the bucket keeps, so its cost does not grow with the bucket's age.
    const uint64_t first = raw(std::min(first_start_, start));
    return Index{first - std::min(first, 2 * kept)};
}

/// Deletes objects that begin before `base`.
Result<void> BucketExpiry::remove(const BaseEvidence& base, std::span<const std::string> names, size_t count_per_call) {
    for (const std::string& name : names) {
        const BackupObject object = parse_object({name, 1}).value();
        CHECK(object.after < base.index());
        CHECK_IMPLIES(object.kind == BackupObject::Kind::log, object.last <= base.index());
    }

    for (size_t count = 0; !names.empty(); names = names.subspan(count)) {
        count = std::min(names.size(), count_per_call);
        TRY_VOID(bucket_.remove(names.first(count)));
        deleted_objects_ += count;
        TRY_VOID(keep_up_());
    }
    return {};
}

/// Reports the objects in `names` that the bucket still has, and no longer counts them as deleted. The log objects
/// among them end in (log_start, base].
Result<BucketExpiry::Obstacle> BucketExpiry::check_deleted(const std::set<std::string>& names, uint64_t history,
                                                           Index log_start, Index base) {
    TRY(catalog, checker_.load(history));
    TRY(log, catalog.list_log(log_start, base, kDeletionsMax));

    std::vector<ObjectInfo> listed;
    for (const std::vector<BackupObject>* objects : {&catalog.manifests(), &catalog.parts(), &std::as_const(log)})
        for (const BackupObject& object : *objects)
            if (names.contains(object.info.name)) listed.push_back({object.info.name, 1});
    if (listed.empty()) return Obstacle();

    // A listing may be outdated, so only a read shows that an object exists.
    TRY(contents, bucket_.get(std::span(listed).first(std::min(listed.size(), kDeletionsPerCall))));
    if (std::ranges::none_of(contents, [](const auto& content) { return content.has_value(); })) return Obstacle();

    deleted_objects_ -= listed.size();
    return Obstacle{fmt::format("{} still has expired objects, although the server has accepted their deletion",
                                bucket_.location()),
                    "check the server, and any proxy in front of it; erased records may remain in the bucket"};
}

}  // namespace raftd::backup
