#include "backup/bucket_checker.h"

#include <algorithm>

#include "backup/rotation.h"
#include "base/check.h"
#include "base/format.h"
#include "base/random.h"
#include "snapshot/archive.h"

namespace raftd::backup {
namespace {

const ObjectInfo& info_of_object(const BackupObject* object) { return object->info; }

/// Removes and returns as many of the first `objects` as one call to the bucket may download.
std::span<const BackupObject* const> pop_batch(std::span<const BackupObject* const>& objects) {
    size_t count = 0;
    const size_t count_max = std::min<size_t>(objects.size(), kTransferObjects);
    for (uint64_t bytes = 0; count < count_max && bytes + kPartBytes <= kTransferBytes; ++count)
        bytes += objects[count]->info.bytes;
    const std::span<const BackupObject* const> batch = objects.first(count);
    objects = objects.subspan(count);
    return batch;
}

}  // namespace

Result<BucketCatalog> BucketChecker::load(uint64_t history) {
    history_ = history;
    TRY(catalog, BucketCatalog::load(bucket_, history, keep_up_));
    catalog.mark_corrupt(lost_);
    return catalog;
}

// Nothing here calls `keep_up_`, because the log would then grow beyond the listing.
Result<BucketChecker::Adoption> BucketChecker::adopt(const BucketCatalog& catalog, const SavedSnapshot& snapshot) {
    TRY(log, BucketCatalog(bucket_, history_).list_log(snapshot.object.after));
    std::erase_if(log, [&](const BackupObject& object) { return lost_.contains(object.info.name); });
    std::vector<const BackupObject*> objects = follow_log(log, snapshot.object.after);
    LogPoint end = snapshot.current.snapshot->at;

    // The writer of the last object may have been killed before it could read that object back.
    for (; !objects.empty(); objects.pop_back()) {
        TRY(last, read_log_end(*objects.back()));
        if (!last) continue;
        end = *last;
        break;
    }
    const Adoption adoption{end, find_loss(catalog, snapshot.object, end.index)};

    // A snapshot that lacks a part, or the log that completes it, is no restorable point.
    if (end.index < snapshot.object.last || catalog.find_missing(snapshot.manifest.parts) != nullptr) {
        point_.reset();
        return adoption;
    }

    // The evidence is issued only after the point has passed a check.
    Point point{PointEvidence(end), snapshot.manifest.parts, snapshot.object.after};
    point.needed.push_back(snapshot.object);
    for (const BackupObject* object : objects) point.needed.push_back(*object);
    std::ranges::sort(point.needed, NameOrder());
    TRY_VOID(check(point));
    point_ = std::move(point);
    return adoption;
}

Result<std::optional<LogPoint>> BucketChecker::read_log_end(const BackupObject& object) {
    TRY(contents, fetch_objects(bucket_, std::array{&object}));
    const auto entries = contents.front() ? decompress_entries(object, *contents.front()) : std::nullopt;
    std::optional<LogPoint> end;
    if (!entries) return end;
    for (EntryCursor cursor(as_bytes(*entries)); const EntryHeader* header = cursor.next();) end = point_after(*header);
    return end;
}

/// Returns an object that the evidence rests on and that is gone, given the newest `manifest` and the `end` of its log.
/// Expiry deletes only what precedes a manifest. An object that a read has found lost was reported then.
std::optional<Error> BucketChecker::find_loss(const BucketCatalog& catalog, const BackupObject& manifest,
                                              Index end) const {
    if (!point_) return std::nullopt;

    const auto is_lost_manifest = [&](const BackupObject& object) {
        if (object.kind != BackupObject::Kind::manifest || object.after < manifest.after) return false;
        return object.after > manifest.after || !is_listed(catalog.manifests(), object);
    };
    const auto is_lost_log = [&](const BackupObject& object) {
        return object.kind == BackupObject::Kind::log && object.last > end;
    };

    // The manifest comes first, because its loss also makes an intact log unreachable.
    const std::vector<BackupObject>& needed = point_->needed;
    auto lost = std::ranges::find_if(needed, is_lost_manifest);
    if (lost == needed.end()) lost = std::ranges::find_if(needed, is_lost_log);
    if (lost == needed.end() || lost_.contains(lost->info.name)) return std::nullopt;
    return lost_object_error(bucket_, *lost, catalog.manifests());
}

Result<void> BucketChecker::check() {
    intact_.clear();
    if (point_) return check(*point_);
    return check_listing(BackupObject::Kind::part, Index{}, {});  // Another cluster may be saving its first snapshot.
}

Result<void> BucketChecker::check(Point& point) {
    DCHECK(std::ranges::is_sorted(point.needed, NameOrder()));
    const Instant started_at = clock_.now();

    std::vector<Index> log_starts;
    for (const BackupObject& object : point.needed) {
        if (lost_.contains(object.info.name)) return lost_object_error(bucket_, object);
        if (object.kind == BackupObject::Kind::log) log_starts.push_back(object.after);
    }

    // Only the newest part of a long log is listed, which bounds the cost of a check.
    const Index log_start = log_starts.size() > kListedLogMax ? *(log_starts.end() - kListedLogMax) : point.log_start;
    TRY_VOID(check_listing(BackupObject::Kind::manifest, Index{}, point.needed));
    TRY_VOID(check_listing(BackupObject::Kind::part, Index{}, point.needed));
    TRY_VOID(check_listing(BackupObject::Kind::log, log_start, point.needed));

    TRY_VOID(read_sample(point.needed));
    point.evidence.checked_at_ = started_at;
    return {};
}

/// Requires that the listing has no backup of another cluster, and has the objects of `kind` in `needed`. For the log,
/// only the objects that end after the entry `after` count. Of a longer listing, checks only the first kListedMax.
Result<void> BucketChecker::check_listing(BackupObject::Kind kind, Index after, std::span<const BackupObject> needed) {
    TRY(listed, BucketCatalog(bucket_, history_).list(kind, after, Index{UINT64_MAX}, kListedMax));
    for (const BackupObject& object : needed) {
        const bool is_in_range = object.kind == kind && (kind != BackupObject::Kind::log || object.last > after);
        if (!is_in_range || is_listed(listed, object)) continue;

        // An object is lost if a complete listing lacks it, or if it is listed with another size or as cold. A listing
        // that was cut short says nothing about the names after its end.
        if (listed.size() < kListedMax || find_listed(listed, object) != nullptr)
            return lost_object_error(bucket_, object, listed);
        if (NameOrder()(listed.back(), object)) break;
        return read(std::array{&object});  // A server that does not sort its listing may list the object later.
    }
    return {};
}

/// Reads a sample of `needed` to detect damage: all small objects other than log objects and archives, and the next
/// part of a rotation that reaches the rest over many checks.
Result<void> BucketChecker::read_sample(const std::vector<BackupObject>& needed) {
    const auto is_always_read = [](const BackupObject& object) {
        if (object.kind == BackupObject::Kind::log || object.info.bytes > kSmallObjectBytes) return false;
        return object.kind == BackupObject::Kind::manifest || !snapshot::is_archive_name(object.file());
    };

    std::vector<const BackupObject*> chosen, others;
    for (const BackupObject& object : needed) {
        if (is_always_read(object))
            chosen.push_back(&object);
        else
            others.push_back(&object);
    }

    // Add the next objects of the rotation while the credit lasts. A large object leaves a debt, which the following
    // checks pay off by reading nothing extra.
    order_for_rotation(others, rotation_name_);
    others.resize(std::min<size_t>(others.size(), kRotationObjects));
    rotation_credit_ = std::min<int64_t>(rotation_credit_, 0) + kRotationBytes;
    std::string last_name = rotation_name_;
    for (const BackupObject* object : others) {
        if (rotation_credit_ <= 0) break;
        rotation_credit_ -= static_cast<int64_t>(object->info.bytes);
        last_name = object->info.name;
        chosen.push_back(object);
    }

    // The position moves only after a success, so that the next check finds the same damage.
    TRY_VOID(read(chosen));
    rotation_name_ = std::move(last_name);
    return {};
}

/// Puts `objects`, which must be ordered by name, into the order in which the rotation reaches them.
void BucketChecker::order_for_rotation(std::vector<const BackupObject*>& objects, std::string& position) {
    if (objects.empty()) return;
    // With a fixed start, processes that end early would all read the same objects.
    if (position.empty()) position = objects[Random(raw(clock_.wall())).below(objects.size())]->info.name;
    rotate_to(objects, position, info_of_object);
}

/// Reduces `objects`, which must be ordered by name, to about `bytes_max` from `position` on, and advances `position`.
void BucketChecker::select_share(std::vector<const BackupObject*>& objects, std::string& position, uint64_t bytes_max) {
    order_for_rotation(objects, position);
    take_share(objects, position, bytes_max, info_of_object);
}

void BucketChecker::set_position(std::string_view position) {
    const size_t end = position.find('\n');
    rotation_name_ = position.substr(0, end);
    older_rotation_name_ = end == position.npos ? "" : position.substr(end + 1);
}

Result<void> BucketChecker::read_share(uint64_t bytes_max) {
    std::vector<const BackupObject*> unread;
    for (const BackupObject& object : point_.value().needed)
        if (!intact_.contains(object.info.name)) unread.push_back(&object);
    select_share(unread, rotation_name_, bytes_max);
    return read_in_batches(unread);
}

Result<ContentEvidence> BucketChecker::read_older_share(uint64_t bytes_max) {
    Findings findings;
    BucketCatalog catalog(bucket_, history_);
    TRY(listed, list_backup(catalog, findings));

    // A manifest is read even if it is known to be intact, because only its content reveals a missing object.
    std::vector<const BackupObject*> unread;
    for (const BackupObject& object : listed) {
        const bool is_covered = intact_.contains(object.info.name) || is_listed(point_.value().needed, object);
        if (object.is_cold())
            findings.emplace(lost_object_error(bucket_, object).message, object);
        else if (!is_covered || object.kind == BackupObject::Kind::manifest)
            unread.push_back(&object);
    }
    select_share(unread, older_rotation_name_, bytes_max);
    for (std::span<const BackupObject* const> rest = unread; !rest.empty();)
        TRY_VOID(read_older(catalog, pop_batch(rest), findings));

    ContentEvidence evidence;
    for (const BackupObject& object : listed) {
        evidence.total_bytes_ += object.info.bytes;
        if (intact_.contains(object.info.name) || lost_.contains(object.info.name))
            evidence.checked_bytes_ += object.info.bytes;
    }
    if (findings.empty()) return evidence;

    // An object that another saver has expired in the meantime is no damage.
    TRY(remaining, list_backup(catalog, findings));
    for (const auto& [description, object] : findings)
        if (find_listed(remaining, object) != nullptr) evidence.damage_.push_back(description);
    return evidence;
}

/// Loads `catalog`, and returns all objects of the backup, ordered by name. Adds a gap in the log to `findings`.
Result<std::vector<BackupObject>> BucketChecker::list_backup(BucketCatalog& catalog, Findings& findings) {
    TRY(loaded, BucketCatalog::load(bucket_, history_));
    catalog = std::move(loaded);
    if (catalog.manifests().empty())
        return error(Errc::unavailable, bucket_.location() + " no longer lists the snapshot that was just saved");

    const BackupObject& oldest = catalog.manifests().front();
    TRY(objects, catalog.list_log(oldest.after));
    if (const std::string gap = catalog.find_log_gap(objects, oldest.after); !gap.empty())
        findings.emplace(gap, oldest);
    objects.insert(objects.end(), catalog.manifests().begin(), catalog.manifests().end());
    objects.insert(objects.end(), catalog.parts().begin(), catalog.parts().end());
    std::ranges::sort(objects, NameOrder());
    return objects;
}

/// Downloads `objects` at once. Adds to `findings` those that are lost, and what the manifests among them lack.
Result<void> BucketChecker::read_older(const BucketCatalog& catalog, std::span<const BackupObject* const> objects,
                                       Findings& findings) {
    const auto contents = fetch_objects(bucket_, objects);
    if (!contents && contents.error().code != Errc::denied) return contents.error();
    if (!contents) {  // An old object in an archive tier that no listing shows must not fail every save.
        findings.emplace(contents.error().message, *objects.front());
        return {};
    }

    for (size_t i = 0; i < objects.size(); ++i) {
        const BackupObject& object = *objects[i];
        if (!(*contents)[i]) {
            lost_.insert(object.info.name);
            findings.emplace(lost_object_error(bucket_, object).message, object);
            continue;
        }
        intact_.insert(object.info.name);
        if (object.kind != BackupObject::Kind::manifest) continue;

        const BucketManifest manifest = parse_bucket_manifest(*(*contents)[i]).value_or(BucketManifest{});
        if (const BackupObject* part = catalog.find_missing(manifest.parts))
            findings.emplace(lost_object_error(bucket_, *part, catalog.parts()).message, object);
        if (const std::string missing = catalog.find_missing_predecessor(manifest); !missing.empty())
            findings.emplace(missing, object);
    }
    return {};
}

/// Continues after a lost object, so that one repair can replace all of them.
Result<void> BucketChecker::read_in_batches(std::span<const BackupObject* const> objects) {
    Result<void> result;
    while (!objects.empty()) {
        const Result<void> batch = read(pop_batch(objects));
        if (!batch && batch.error().code != Errc::damaged) return batch;
        if (!batch) result = batch;
        TRY_VOID(keep_up_());
    }
    return result;
}

Result<void> BucketChecker::store(std::span<const Bucket::Upload> objects) {
    TRY_VOID(bucket_.put(objects));

    // A server or proxy can acknowledge what it has not stored, so only a read proves the upload (design.md#evidence).
    std::vector<ObjectInfo> infos;
    for (const Bucket::Upload& object : objects) infos.push_back({object.name, object.content.size()});
    TRY(contents, bucket_.get(infos));
    for (size_t i = 0; i < objects.size(); ++i) {
        if (contents[i] != objects[i].content)
            return error(Errc::unavailable,
                         fmt::format("the server has accepted {}/{}, but returns {} for it", bucket_.location(),
                                     objects[i].name, contents[i] ? "other content" : "nothing"),
                         "check AWS_ENDPOINT_URL, and any proxy in front of the server");
        lost_.erase(objects[i].name);
        intact_.insert(objects[i].name);
    }
    return {};
}

Result<void> BucketChecker::store_log(const BackupObject& object, std::string content, const LogPoint& end) {
    CHECK(object.last == end.index && object.info.bytes == content.size());
    const Bucket::Upload upload{object.info.name, std::move(content)};
    TRY_VOID(store({&upload, 1}));

    if (!point_ || point_->evidence.end_.index != object.after) return {};
    point_->needed.insert(std::ranges::upper_bound(point_->needed, object, NameOrder()), object);
    point_->evidence.end_ = end;
    return {};
}

Result<void> BucketChecker::read(std::span<const BackupObject* const> objects) {
    TRY(contents, fetch_objects(bucket_, objects));

    Result<void> result;
    for (size_t i = 0; i < objects.size(); ++i) {
        const BackupObject& object = *objects[i];
        if (contents[i]) {
            lost_.erase(object.info.name);
            intact_.insert(object.info.name);
            continue;
        }
        intact_.erase(object.info.name);
        if (object.kind != BackupObject::Kind::manifest) losses_ += lost_.insert(object.info.name).second;
        result = lost_object_error(bucket_, object);
    }
    return result;
}

// If a part that all earlier snapshots need is corrupt, deleting those snapshots loses nothing. The cost is therefore
// proportional to what has changed, and not to the size of the backup.
Result<BaseEvidence> BucketChecker::read_base(BucketCatalog& catalog, const SavedSnapshot& base) {
    // A part that was first uploaded for the base must be read. An older part must be read if any earlier snapshot can
    // do without it.
    std::vector<const BackupObject*> unread, shared;
    for (const BackupObject& part : base.manifest.parts)
        (part.after < base.object.after ? shared : unread).push_back(&part);
    for (const BackupObject& manifest : catalog.manifests()) {
        if (manifest.after >= base.object.after) break;
        Result<SavedSnapshot> earlier = catalog.read_snapshot(manifest);
        if (!earlier && earlier.error().code != Errc::damaged) return earlier.error();
        if (!earlier) continue;

        std::vector<BackupObject>& parts = earlier->manifest.parts;
        std::ranges::sort(parts, NameOrder());
        const auto is_shared = [&](const BackupObject* part) { return is_listed(parts, *part); };
        const auto added = std::partition(shared.begin(), shared.end(), is_shared);
        unread.insert(unread.end(), added, shared.end());
        shared.erase(added, shared.end());
        TRY_VOID(keep_up_());
    }

    TRY(log, find_completing_log(catalog, base.object));
    if (!log) return lost_object_error(bucket_, base.object);
    for (const BackupObject& object : *log) unread.push_back(&object);

    TRY_VOID(read_in_batches(unread));
    return BaseEvidence(base.object.after);
}

Result<std::optional<std::vector<BackupObject>>> BucketChecker::find_completing_log(BucketCatalog& catalog,
                                                                                    const BackupObject& manifest) {
    std::optional<std::vector<BackupObject>> needed(std::in_place);
    if (manifest.last == manifest.after) return needed;

    TRY(log, catalog.list_log(manifest.after, manifest.last));
    std::erase_if(log, [&](const BackupObject& object) { return lost_.contains(object.info.name); });
    for (const BackupObject* object : follow_log(log, manifest.after)) needed->push_back(*object);
    if (needed->empty() || needed->back().last < manifest.last) needed.reset();
    return needed;
}

}  // namespace raftd::backup
