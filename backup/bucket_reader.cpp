#include "backup/bucket_reader.h"

#include <algorithm>
#include <cstring>

#include "backup/restored_state.h"
#include "base/check.h"
#include "base/format.h"
#include "base/shell_quote.h"
#include "state/command.h"
#include "view/location.h"
#include "view/text.h"

namespace raftd::backup {
namespace {

constexpr uint64_t kBucketCacheBytes = 128u << 20;  // A restore reads the state file and the log several times.

std::string format_log_time(uint64_t time_ms) { return view::format_time_ms(static_cast<int64_t>(time_ms)); }

bool is_before_period(const RestoreTarget& target, const RestorablePeriod& period) {
    return target.value < (target.by == RestoreTarget::By::lsn ? period.first_lsn : period.first_time_ms);
}

/// Returns true if the log up to the last entry of `object` contains `target`.
bool reaches_target(const BackupObject& object, const RestoreTarget& target) {
    return target.by == RestoreTarget::By::lsn ? target.value < raw(object.lsn_next) : target.value <= object.time_ms;
}

/// Returns the period that starts where `first` ends, and ends with `last`. It includes the last LSN of `first`, even
/// if that record is trimmed, because a saver reports that LSN as restorable.
RestorablePeriod make_period(const BackupObject& first, const BackupObject& last) {
    return {std::max<uint64_t>(raw(first.lsn_next) - 1, 1), raw(last.lsn_next) - 1, first.time_ms, last.time_ms};
}

/// Returns true if `period` starts no later than the first point that `manifest` can restore by replaying the log.
bool starts_by(const RestorablePeriod& period, const BackupObject& manifest) {
    return period.first_time_ms <= manifest.time_ms && period.first_lsn <= make_period(manifest, manifest).first_lsn;
}

}  // namespace

std::string format_period(const RestorablePeriod& period) {
    const std::string lsns =
        period.first_lsn > period.last_lsn ? "no LSN" : fmt::format("LSN {} to {}", period.first_lsn, period.last_lsn);
    return fmt::format("{}, {} to {}", lsns, format_log_time(period.first_time_ms),
                       format_log_time(period.last_time_ms));
}

Result<std::unique_ptr<BucketReader>> BucketReader::open(Bucket& bucket) {
    TRY(catalog, BucketCatalog::load(bucket, std::nullopt));
    if (catalog.manifests().empty())
        return error(
            Errc::not_found, bucket.location() + " does not contain a complete backup",
            "check the prefix, or create a backup with raftctl snapshot save --into " + shell_quote(bucket.location()));

    TRY(log, catalog.list_log(catalog.manifests().front().after));
    return std::unique_ptr<BucketReader>(new BucketReader(bucket, std::move(catalog), std::move(log)));
}

BucketReader::BucketReader(Bucket& bucket, BucketCatalog catalog, std::vector<BackupObject> log)
    : bucket_(bucket), catalog_(std::move(catalog)), log_(std::move(log)) {
    // A log object that was written before its snapshot was never reported as restorable, so it does not count.
    const auto add = [this](const BackupObject& object) {
        if (!object.is_based) return;
        end_ = std::max(end_, object.last);
        end_lsn_next_ = std::max(end_lsn_next_, object.lsn_next);
    };
    std::ranges::for_each(catalog_.manifests(), add);
    std::ranges::for_each(log_, add);
}

/// Returns the last log object that continues the snapshot of `manifest`, or `manifest` itself if there is none. The
/// manifest is unusable if it is pruned and the result does not reach its BackupObject::last.
const BackupObject& BucketReader::log_end(const BackupObject& manifest) const {
    static const BackupObject kNothing;
    const std::vector<const BackupObject*> objects = follow_log(log_, manifest.after);
    if (!objects.empty()) return *objects.back();
    return manifest.last == manifest.after ? manifest : kNothing;
}

/// Serves the files of `manifest` from now on. Returns false if it lacks a part or the log that completes it.
Result<bool> BucketReader::mount(const BackupObject& manifest) {
    if (!first_choice_) first_choice_ = manifest.after;

    // A snapshot that cannot be used is not an error, because another one may do. `damage_` keeps the reason in case
    // none does.
    if (manifest.is_cold()) {
        damage_ = lost_object_error(bucket_, manifest).message;
        return false;
    }
    if (log_end(manifest).last < manifest.last) {
        damage_ = find_cold_log(manifest.after)
                      .value_or(fmt::format("{} lacks log entries after entry {}", bucket_.location(), manifest.after));
        return false;
    }

    Result<SavedSnapshot> saved = catalog_.read_snapshot(manifest);
    if (!saved && saved.error().code != Errc::damaged) return saved.error();
    if (!saved) {
        damage_ = saved.error().message;
        return false;
    }

    for (const BackupObject& part : saved->manifest.parts) {
        if (catalog_.find_missing({&part, 1}) == nullptr && !lost_.contains(part.info.name)) continue;
        damage_ = lost_object_error(bucket_, part, catalog_.parts()).message;
        return false;
    }

    mounted_ = std::move(*saved);
    files_ = mounted_->manifest.files();
    parts_.clear();
    for (const BackupObject& part : mounted_->manifest.parts) parts_.push_back(&part);
    failure_.reset();
    return true;
}

BackupReader BucketReader::mounted_backup() {
    return BackupReader::of_directory(*this, bucket_.location(), mounted_->current);
}

/// Returns the period of `manifest`, which must be mounted, from the gapless LSN of its snapshot on. Returns
/// std::nullopt if the snapshot cannot be cut off, because it is pruned or has no records.
Result<std::optional<RestorablePeriod>> BucketReader::find_archived_period(const BackupObject& manifest) {
    if (manifest.last != manifest.after) return std::optional<RestorablePeriod>();

    const RestorablePeriod period = make_period(manifest, log_end(manifest));
    const BackupReader backup = mounted_backup();
    const Result<Lsn> first = read_gapless_lsn(backup);
    if (!first) return explain(first.error());

    // The period starts with the entry that has the first gapless record. Only that entry tells the period's first
    // time.
    for (const snapshot::ArchiveInfo& info : backup.snapshot().archives) {
        if (info.end.lsn_next <= *first) continue;
        auto archive = backup.open_archive(info);
        if (!archive) return explain(archive.error());

        size_t frame = 0;
        while (archive->frame_end(frame).lsn_next <= *first) ++frame;
        const Result<ByteView> entries = archive->read_frame(frame);
        if (!entries) return explain(entries.error());
        for (EntryCursor cursor(*entries); const EntryHeader* header = cursor.next();)
            if (point_after(*header).lsn_next > *first)
                return std::optional(
                    RestorablePeriod{raw(*first), period.last_lsn, header->timestamp_ms, period.last_time_ms});
    }
    return std::optional<RestorablePeriod>();
}

Result<std::vector<RestorablePeriod>> BucketReader::periods() {
    std::vector<RestorablePeriod> periods;
    std::optional<Index> end;  // This is the last entry of the last period.
    bool is_extended = false;  // This is true if the last period starts with the first record of a snapshot.
    for (const BackupObject& manifest : catalog_.manifests()) {
        // Reading a snapshot is expensive, so skip one that cannot add anything to the last period.
        const bool is_pruned = manifest.last != manifest.after, is_covered = end && manifest.last <= *end;
        const bool may_be_redundant = is_covered && (is_extended || is_pruned);
        if (may_be_redundant && starts_by(periods.back(), manifest)) continue;

        TRY(is_usable, mount(manifest));
        if (!is_usable) continue;
        const Result<std::optional<RestorablePeriod>> archived = find_archived_period(manifest);
        if (!archived && archived.error().code != Errc::damaged) return archived.error();
        failure_.reset();
        if (!archived) continue;

        // Merge the period with the earlier ones that it overlaps or touches.
        RestorablePeriod period = archived->value_or(make_period(manifest, log_end(manifest)));
        for (; !periods.empty() && period.first_time_ms <= periods.back().last_time_ms &&
               period.first_lsn <= periods.back().last_lsn + 1;
             periods.pop_back()) {
            period.first_lsn = std::min(period.first_lsn, periods.back().first_lsn);
            period.first_time_ms = std::min(period.first_time_ms, periods.back().first_time_ms);
        }

        periods.push_back(period);
        end = log_end(manifest).last;
        is_extended = !is_pruned;
    }
    return periods;
}

/// Selects the newest snapshot from which the log leads to `target`. Such a restore has the exact state of that point.
/// The last LSN of a manifest qualifies only if `accepts_last_lsn` is true, because later entries may have trimmed it.
Result<std::optional<BucketReader::Selection>> BucketReader::try_replay(const std::optional<RestoreTarget>& target,
                                                                        bool accepts_last_lsn) {
    for (size_t i = catalog_.manifests().size(); i-- > 0;) {
        const BackupObject& manifest = catalog_.manifests()[i];
        // The snapshot must not be after the target, and its log must reach the target or, without one, the end of the
        // backup.
        if (target && is_before_period(*target, make_period(manifest, manifest))) continue;
        const bool targets_lsn = target && target->by == RestoreTarget::By::lsn;
        if (targets_lsn && reaches_target(manifest, *target) && !accepts_last_lsn) continue;
        const BackupObject& end = log_end(manifest);
        if (end.last >= manifest.last && (target ? !reaches_target(end, *target) : end.last < end_)) continue;

        TRY(is_usable, mount(manifest));
        if (!is_usable) continue;

        // The restore needs the log only up to the first object that goes beyond the target.
        Selection selection{mounted_backup(), mounted_->manifest.has_tls, manifest.last, end.last};
        for (const BackupObject* object : follow_log(log_, manifest.after))
            if (target && object->last >= manifest.last && reaches_target(*object, {target->by, target->value + 1}))
                selection.last = std::min(selection.last, object->last);
        return std::optional(std::move(selection));
    }
    return std::optional<Selection>();
}

Result<BucketReader::Selection> BucketReader::select(const std::optional<RestoreTarget>& target) {
    failure_.reset();

    // Prefer a snapshot before the target, from which the log is replayed.
    TRY(selection, try_replay(target, false));

    // Otherwise the oldest snapshot after the target is cut off, because it has lost the fewest records to trims.
    for (const BackupObject& manifest : catalog_.manifests()) {
        if (selection || !target) break;
        if (manifest.last != manifest.after || !reaches_target(manifest, *target)) continue;
        TRY(is_usable, mount(manifest));
        if (!is_usable) continue;
        TRY(period, find_archived_period(manifest));
        if (!period || is_before_period(*target, *period)) break;
        selection = Selection{mounted_backup(), mounted_->manifest.has_tls, Index{}, manifest.after};
    }

    // The last resort is a snapshot that ends exactly with the target LSN.
    if (!selection && target) {
        TRY(last_choice, try_replay(target, true));
        selection = std::move(last_choice);
    }

    // Find out why no snapshot fits: it may have expired meanwhile, or the log may have a gap.
    if (!selection && !damage_.empty()) TRY_VOID(check_not_expired());
    if (!selection && damage_.empty()) damage_ = find_log_gap(target);
    if (!selection) return unrestorable_error(target, std::string(damage_));

    if (std::optional<std::string> warning = find_gap_warning()) selection->warnings.push_back(std::move(*warning));
    if (!damage_.empty()) selection->warnings.push_back(damage_ + "; the restore does not need that object");
    if (!target && !log_.empty() && log_.back().last > selection->last)
        selection->warnings.push_back(
            fmt::format("the backup has later records up to LSN {}, but the save of their snapshot has not completed",
                        raw(log_.back().lsn_next) - 1));
    return std::move(*selection);
}

/// Describes the first gap in the log after the newest snapshot that precedes `target`, if a saver has passed `target`.
std::string BucketReader::find_log_gap(const std::optional<RestoreTarget>& target) const {
    const auto is_beyond = [&](const BackupObject& object) { return target && reaches_target(object, *target); };
    const auto later = std::ranges::find_if(catalog_.manifests(), is_beyond);
    if (later == catalog_.manifests().begin() || (target && std::ranges::none_of(log_, is_beyond))) return {};
    return find_log_gap(std::prev(later)->after);
}

/// Describes the first log object after the entry `from` that was restorable when it was written, but no longer is.
std::string BucketReader::find_log_gap(Index from) const {
    if (std::optional<std::string> cold = find_cold_log(from)) return std::move(*cold);
    return catalog_.find_log_gap(log_, from);
}

/// Describes the first cold log object after the entry `from` whose entries no other objects have.
std::optional<std::string> BucketReader::find_cold_log(Index from) const {
    for (const BackupObject& object : log_) {
        if (!object.is_cold() || object.last <= from) continue;
        const std::vector<const BackupObject*> others = follow_log(log_, std::max(from, object.after));
        if (others.empty() || others.back()->last < object.last) return lost_object_error(bucket_, object).message;
    }
    return std::nullopt;
}

/// Tells expiry from corruption. Expiry deletes the oldest manifests, and only afterward the objects that they need.
Result<void> BucketReader::check_not_expired() {
    TRY(current, BucketCatalog::load(bucket_, std::nullopt));
    if (!first_choice_ || current.manifests().empty() || current.manifests().front().after <= *first_choice_) return {};
    return error(Errc::unavailable,
                 fmt::format("the snapshot at entry {} in {} has expired since this command started", *first_choice_,
                             bucket_.location()),
                 "run the command again; if it takes longer than the period of --keep, stop the saver meanwhile");
}

Error BucketReader::unrestorable_error(const std::optional<RestoreTarget>& target, const std::string& damage) {
    const Result<std::vector<RestorablePeriod>> found = periods();
    if (!found) return found.error();
    if (found->empty()) return error(Errc::damaged, damage + "; no point can be restored", "try another backup");

    const RestorablePeriod& newest = found->back();
    const std::string inspect = "raftctl snapshot inspect " + shell_quote(bucket_.location());
    const std::string point = fmt::format("the newest restorable point is LSN {} at {}", newest.last_lsn,
                                          format_log_time(newest.last_time_ms));
    if (!damage.empty() || !target)
        return error(Errc::damaged, damage + "; " + point,
                     fmt::format("restore with --to @{}, or list all restorable periods with {}",
                                 format_log_time(newest.last_time_ms), inspect));

    const std::string what =
        target->by == RestoreTarget::By::lsn ? fmt::format("LSN {}", target->value) : format_log_time(target->value);
    // For a target in a gap, the newest point would include the trim that the restore may be meant to undo.
    std::string advice = "omit --to for the newest point";
    for (const RestorablePeriod& period : *found)
        if (is_before_period(*target, newest) && !is_before_period(*target, period))
            advice = fmt::format("use --to @{} for the closest earlier point (LSN {})",
                                 format_log_time(period.last_time_ms), period.last_lsn);
    return error(Errc::not_found,
                 fmt::format("{} is in no restorable period of {}; {}", what, bucket_.location(), point),
                 advice + ", or list the periods with " + inspect);
}

Result<void> BucketReader::read_log(LogPoint point, Index last, const EntryVisitor& visit) {
    std::vector<const BackupObject*> objects = follow_log(log_, point.index);
    std::erase_if(objects, [&](const BackupObject* object) { return object->after >= last; });

    for (size_t i = 0; i < objects.size() && point.index < last; ++i) {
        TRY(content, fetch(std::span(objects).subspan(i)));
        const std::optional<std::string> entries = decompress_entries(*objects[i], *content);
        if (!entries) return mark_lost(*objects[i]);

        // Objects may overlap, and the last one may go too far, so cut out the entries after `point` up to `last`.
        uint64_t begin = 0, end = 0;
        for (EntryCursor cursor(as_bytes(*entries)); const EntryHeader* header = cursor.next();) {
            if (Index{header->index} <= point.index) begin = cursor.offset();
            if (Index{header->index} <= last) end = cursor.offset();
        }
        const ByteView needed = as_bytes(*entries).subspan(begin, end - begin);

        const std::optional<LogPoint> next = continue_log(point, needed);
        if (!next) return mark_lost(*objects[i]);
        point = *next;
        CHECK_LE(point.index, last);

        TRY_VOID(state::check_supported(needed));
        TRY_VOID(visit(needed));
    }

    if (point.index == last) return {};
    return error(Errc::damaged, fmt::format("{} lacks log entries after entry {}", bucket_.location(), point.index));
}

/// Verifies the files of `manifest` that are not in `verified`, and adds them.
Result<void> BucketReader::verify_snapshot(const BackupObject& manifest, std::set<std::string>& verified) {
    TRY(is_usable, mount(manifest));
    if (!is_usable) return error(Errc::damaged, damage_);
    const std::string missing = catalog_.find_missing_predecessor(mounted_->manifest);
    if (!missing.empty()) return error(Errc::damaged, missing);

    const BackupReader backup = mounted_backup();
    TRY_VOID(backup.open_state());
    for (size_t i = 0; i < backup.snapshot().file_count(); ++i) {
        // Snapshots share most of their files. The name of its first part identifies a file that was already verified.
        if (!verified.insert(files_.at(backup.snapshot().file(i).name()).front().info.name).second) continue;
        TRY(archive, backup.open_archive(backup.snapshot().file(i)));
        TRY_VOID(archive.verify());
    }
    return {};
}

/// Verifies the log that continues `manifest`, which must be mounted. A saver repairs a log object under another name,
/// so a corrupt object only causes a warning if other objects have its entries.
Result<void> BucketReader::verify_log(const BackupObject& manifest, std::vector<std::string>& warnings) {
    const Index last = log_end(manifest).last;
    LogPoint verified = mounted_->current.snapshot->at;
    const auto advance = [&](ByteView entries) {
        for (EntryCursor cursor(entries); const EntryHeader* header = cursor.next();) verified = point_after(*header);
        return Result<void>();
    };

    // Each corrupt object is dropped from the log, and the read continues with the objects that remain.
    for (;;) {
        const size_t lost = lost_.size();
        const Result<void> result = read_log(verified, last, advance);
        if (result || lost_.size() == lost || log_end(manifest).last < last) return result;
        warnings.push_back(result.error().message + "; other objects have its entries, so you can delete it");
    }
}

// Expiry deletes a manifest before the objects that only this manifest needs.
Result<bool> BucketReader::has_expired(const BackupObject& manifest) {
    if (manifest.is_cold() || &manifest == &catalog_.manifests().back()) return false;
    TRY(stored, bucket_.get({&manifest.info, 1}));
    return !stored.front();
}

// The oldest objects come first, because a saver may delete them soon.
Result<std::vector<std::string>> BucketReader::verify() {
    std::set<std::string> verified;
    std::vector<std::string> warnings;
    std::string damage = find_log_gap(catalog_.manifests().front().after);
    Index log_verified{};

    for (const BackupObject& manifest : catalog_.manifests()) {
        Result<void> result = verify_snapshot(manifest, verified);
        if (result && log_end(manifest).last > log_verified) {
            const Index last = log_end(manifest).last;
            result = verify_log(manifest, warnings);
            if (result) log_verified = last;
        }
        if (result) continue;

        // Only the first damage is reported. A snapshot that has expired since the listing is no damage.
        const Error cause = explain(result.error());
        failure_.reset();
        if (cause.code != Errc::damaged) return cause;
        if (!damage.empty()) continue;
        TRY(is_expired, has_expired(manifest));
        if (!is_expired) damage = cause.message;
    }

    if (!damage.empty()) return unrestorable_error(std::nullopt, damage);
    return warnings;
}

std::optional<std::string> BucketReader::find_gap_warning() {
    const Result<bool> is_marked = has_unverified_gap(bucket_);
    return is_marked && *is_marked ? std::optional(describe_unverified_gap(bucket_)) : std::nullopt;
}

Result<SavedSnapshot> BucketReader::newest_snapshot() {
    for (size_t i = catalog_.manifests().size();;)
        if (Result<SavedSnapshot> saved = catalog_.read_snapshot(catalog_.manifests()[--i]);
            saved || i == 0 || saved.error().code != Errc::damaged)
            return saved;
}

/// Returns the content of the first of `objects`, which is valid until the next call. Reads ahead.
Result<const std::string*> BucketReader::fetch(std::span<const BackupObject* const> objects) {
    const BackupObject& wanted = *objects.front();
    if (const auto cached = cache_.find(wanted.info.name); cached != cache_.end()) return &cached->second;

    std::vector<const BackupObject*> batch;
    uint64_t bytes = 0;
    for (const BackupObject* object : objects.first(std::min<size_t>(objects.size(), kTransferObjects))) {
        if (bytes >= kTransferBytes || cache_.contains(object->info.name)) continue;
        batch.push_back(object);
        bytes += object->info.bytes;
    }

    // Make room by evicting the oldest objects.
    for (; !cache_order_.empty() && cache_bytes_ + bytes > kBucketCacheBytes; cache_order_.pop_front())
        cache_bytes_ -= cache_.extract(cache_order_.front()).mapped().size();

    TRY(contents, fetch_objects(bucket_, batch));
    on_progress(fetched_bytes_ += bytes);
    for (size_t i = 0; i < batch.size(); ++i) {
        if (!contents[i] || !cache_.emplace(batch[i]->info.name, std::move(*contents[i])).second) continue;
        cache_order_.push_back(batch[i]->info.name);
        cache_bytes_ += batch[i]->info.bytes;
    }

    // Only the wanted object counts as lost. One that was read ahead is tried again when it is needed.
    if (!contents.front()) return mark_lost(wanted);
    return &cache_.at(wanted.info.name);
}

/// Invalidates all references to log objects, including `object`.
Error BucketReader::mark_lost(const BackupObject& object) {
    const Error lost = lost_object_error(bucket_, object);
    const std::string& name = *lost_.insert(object.info.name).first;
    damage_ = lost.message;
    std::erase_if(log_, [&](const BackupObject& each) { return each.info.name == name; });
    return lost;
}

io::FileId BucketReader::open(std::string_view path, io::OpenMode mode, int& error) {
    const auto file = files_.find(path.substr(path.rfind('/') + 1));
    error = mode == io::OpenMode::read ? 0 : EROFS;
    if (file == files_.end()) error = ENOENT;
    if (error != 0) return io::kNoFile;
    return io::FileId{static_cast<uint32_t>(file->second.data() - mounted_->manifest.parts.data() + 1)};
}

io::FileResult BucketReader::read(io::FileId file, uint64_t offset, MutableBytes into) {
    const size_t first = static_cast<uint32_t>(file) - 1, end = first + files_.at(parts_[first]->file()).size();
    uint64_t done = 0;
    // `offset` is relative to part `i`, and becomes 0 once the read has reached its first part.
    for (size_t i = first; i < end && done < into.size(); offset -= std::min(offset, parts_[i++]->info.bytes)) {
        if (offset >= parts_[i]->info.bytes) continue;
        const Result<const std::string*> content = fetch(std::span(parts_).subspan(i));
        if (!content) {
            failure_ = content.error();
            return {ECOMM};  // EIO would mean that the file is corrupt
        }

        CHECK_EQ((*content)->size(), parts_[i]->info.bytes);
        const uint64_t count = std::min<uint64_t>(into.size() - done, (*content)->size() - offset);
        std::memcpy(into.data() + done, (*content)->data() + offset, count);
        done += count;
    }
    return {0, done};
}

io::FileResult BucketReader::size(io::FileId file) {
    uint64_t bytes = 0;
    for (const BackupObject& part : files_.at(parts_[static_cast<uint32_t>(file) - 1]->file()))
        bytes += part.info.bytes;
    return {0, bytes};
}

std::vector<std::string> BucketReader::list(std::string_view, int& error) {
    error = ENOTSUP;
    return {};
}

}  // namespace raftd::backup
