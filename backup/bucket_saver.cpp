#include "backup/bucket_saver.h"

#include <algorithm>

#include "backup/backup_dir.h"
#include "base/check.h"
#include "base/features.h"
#include "base/format.h"
#include "base/layout.h"
#include "snapshot/file_names.h"

namespace raftd::backup {
namespace {

constexpr Duration kGapReportTime = seconds(3600), kRetryDelay = seconds(2);
// Maintenance lists the entire bucket, so its retries become rare, unless the backup cannot continue without it.
constexpr Duration kRetryDelayMax = seconds(600), kUrgentRetryDelayMax = seconds(30);
constexpr uint32_t kShorterLogsMax = 3;  // A deposed leader has a shorter log only for an election timeout.
constexpr int kRepairsMax = 2;           // A bucket that keeps losing objects must not make a single save run forever.
constexpr uint64_t kObjectNameBytesMax = 1024;

uint64_t to_millis(Duration duration) { return static_cast<uint64_t>(duration.ms()); }

Error replaced_cluster_error() {
    return error(Errc::conflict, "another cluster has replaced the cluster that was being saved");
}

Error other_history_error(const Bucket& bucket, const std::string& reason) {
    return error(Errc::conflict,
                 fmt::format("{} contains a backup of a different history: {}", bucket.location(), reason),
                 kOtherBackupHint);
}

Result<void> fail_at_obstacle(const Result<BucketExpiry::Obstacle>& round) {
    if (!round) return round.error();
    if (round->message.empty()) return {};
    return error(Errc::unavailable, round->message, round->hint);
}

}  // namespace

pb::Request make_entries_request(Index after) {
    pb::Request request;
    request.mutable_read_entries()->set_after(raw(after));
    request.mutable_read_entries()->set_feature_level(feature_level_max());
    return request;
}

/// Uploads the files of one snapshot as they arrive from a member. Holds at most kTransferBytes of them, in
/// addition to the snapshot manifest.
class BucketSaver::SnapshotUpload final : public client::BackupSink {
public:
    SnapshotUpload(BucketSaver& saver, const Contents& contents, const pb::BackupStarted& info)
        : saver_(saver), contents_(contents), info_(info) {
        if (contents.newest) previous_files_ = contents.newest->manifest.files();
    }

    bool has_file(const std::string& name) const override {
        const auto file = previous_files_.find(name);
        return snapshot::is_archive_name(name) && file != previous_files_.end() &&
               contents_.catalog.find_missing(file->second) == nullptr;
    }

    Result<void> begin_file(std::string_view name, uint64_t bytes) override {
        name_ = name;
        remaining_ = bytes;
        const bool is_expected = !snapshot_ || snapshot_->needs_file(name) || name == snapshot_->genesis_name;
        if (!is_expected || bytes > snapshot::backup_file_bytes_max(name) || files_.contains(name_))
            return invalid_download_error(name_);
        saver_.fetched_archives_ += snapshot::is_archive_name(name);
        return {};
    }

    Result<void> write(ByteView bytes) override {
        CHECK_LE(bytes.size(), remaining_);
        if (name_ == layout::kCurrentFile) return {};
        if (snapshot_) return add_to_parts(bytes);

        // The names of all parts depend on the snapshot manifest, so its own parts wait until it is complete.
        manifest_text_ += as_text(bytes);
        if (manifest_text_.size() < remaining_) return {};
        const std::string text = std::exchange(manifest_text_, {});
        TRY_VOID(accept_manifest(text));
        return add_to_parts(as_bytes(text));
    }

    /// Uploads the remaining parts, and then the manifest. Returns the manifest's object.
    Result<BackupObject> commit() {
        TRY_VOID(upload_parts());
        if (!snapshot_) return invalid_download_error("the manifest");

        // Each file that the snapshot needs was either downloaded now or is reused from the previous snapshot.
        BucketManifest manifest{contents_.newest ? contents_.newest->object.info.name : "", saver_.origin_.has_tls()};
        std::vector<std::string> names{snapshot_->name(), snapshot_->genesis_name, snapshot_->state.name};
        for (size_t i = 0; i < snapshot_->file_count(); ++i) names.push_back(snapshot_->file(i).name());
        for (const std::string& name : names) {
            if (!files_.contains(name) && !has_file(name)) return invalid_download_error(name);
            const std::span<const BackupObject> parts = files_.contains(name) ? files_[name] : previous_files_[name];
            manifest.parts.insert(manifest.parts.end(), parts.begin(), parts.end());
        }

        CHECK(part_.empty() && queued_.empty());  // The manifest must be stored after all of its parts.
        Bucket::Upload upload{{}, manifest.encode()};
        object_.set_content(upload.content);
        upload.name = object_.info.name;
        TRY_VOID(saver_.put({&upload, 1}));  // Durable: this upload is the commit point.
        return object_;
    }

private:
    /// Decides whether the save may proceed, before anything is uploaded for it.
    Result<void> accept_manifest(std::string_view text) {
        TRY(manifest, parse_downloaded_manifest(info_.current(), name_, text));
        if (manifest.genesis_hash != saver_.member_.genesis()) return invalid_download_error(name_);
        if (contents_.newest) {
            const snapshot::SnapshotManifest& previous = *contents_.newest->current.snapshot;
            TRY_VOID(check_backup_continues(saver_.bucket_.location(), previous, manifest));
            if (saver_.is_overtaken_ && !has_same_history_number(previous, manifest))
                TRY_VOID(saver_.mark_gap_unless_verified());
        }

        // The manifest's name states the entry from which on the snapshot can be restored. For a pruned snapshot, that
        // is a later entry, and the log up to it is uploaded first.
        const LogPoint at = manifest.at;
        object_ = {BackupObject::Kind::manifest, {}, at.index, at.index, at.lsn_next, raw(at.timestamp_ms), true,
                   manifest.genesis_hash};
        if (info_.has_complete_at()) {
            object_.last = Index{info_.complete_at().index()};
            object_.lsn_next = Lsn{info_.complete_at().lsn() + 1};
            object_.time_ms = info_.complete_at().time_ms();
        }
        snapshot_ = std::move(manifest);
        return saver_.prepare_log(at, object_.last);
    }

    /// Appends `bytes` to the current file, and ends each part that is complete. The manifest must have been accepted.
    Result<void> add_to_parts(ByteView bytes) {
        const uint64_t part_bytes = saver_.options_.part_bytes;
        while (!bytes.empty()) {
            if (part_.empty()) part_.reserve(std::min(part_bytes, remaining_));
            const size_t count = std::min<size_t>(bytes.size(), part_bytes - part_.size());
            part_ += as_text(bytes.first(count));
            bytes = bytes.subspan(count);
            remaining_ -= count;
            if (remaining_ == 0 || part_.size() == part_bytes) TRY_VOID(end_part());
        }
        return {};
    }

    /// Returns the earlier object for `part` from the newest manifest or from an interrupted save, or else nullptr.
    /// Older copies may expire, because a file can return with a member that is less far in its round of cleaning.
    const BackupObject* find_earlier(const BackupObject& part) const {
        if (const auto file = previous_files_.find(name_); file != previous_files_.end())
            for (const BackupObject& earlier : file->second)
                if (earlier.hash() == part.hash()) return &earlier;
        return contents_.catalog.find_copy(part, contents_.newest ? contents_.newest->object.after : Index{});
    }

    /// A lost part is uploaded under its earlier name, which also repairs the earlier snapshots.
    Result<void> end_part() {
        BackupObject part{.after = object_.after, .history = object_.history};

        CHECK_LE(part_.size(), kPartBytes);  // A reader takes a larger part for corrupt.
        part.set_content(part_, name_);
        if (const BackupObject* earlier = find_earlier(part)) part = *earlier;
        files_[name_].push_back(part);
        queued_bytes_ += part_.size();

        // A listed part may be corrupt, for example if the save that uploaded it was killed before reading it back.
        const bool is_in_listing = is_listed(contents_.catalog.parts(), part);
        const Result<void> read =
            is_in_listing ? saver_.checker_.read(std::array{&std::as_const(part)}) : Result<void>();
        if (!read && read.error().code == Errc::damaged) saver_.warn_of_repair(read.error());
        if (!is_in_listing || !read) queued_.push_back({part.info.name, std::move(part_)});
        part_.clear();

        return queued_bytes_ + kPartBytes > kTransferBytes || queued_.size() >= kTransferObjects ? upload_parts()
                                                                                                 : Result<void>();
    }

    Result<void> upload_parts() {
        queued_bytes_ = 0;
        if (!queued_.empty()) TRY_VOID(saver_.put(std::exchange(queued_, {})));
        return saver_.keep_up();
    }

    BucketSaver& saver_;
    const Contents& contents_;
    const pb::BackupStarted& info_;
    std::map<std::string_view, std::span<const BackupObject>> previous_files_;
    std::map<std::string, std::vector<BackupObject>> files_;  // These are the parts of each downloaded file.
    std::optional<snapshot::SnapshotManifest> snapshot_;
    BackupObject object_;  // This object stores the manifest.
    std::string name_, manifest_text_, part_;
    uint64_t remaining_ = 0;  // This many bytes of the file `name_` are not in a part yet.
    std::vector<Bucket::Upload> queued_;
    uint64_t queued_bytes_ = 0;
};

Result<BucketSaver::Summary> BucketSaver::save() {
    TRY(contents, load());
    TRY(index, origin_.take_snapshot());
    if (index == Index{}) return empty_log_error();

    for (int repairs = 0;; ++repairs) {
        const uint64_t losses = checker_.losses();
        const Result<pb::BackupStarted> info = save_and_check(contents, index);
        if (info) {
            TRY(obstacle, delete_expired());
            TRY(content, finish_check());
            return Summary{*info, checker_.evidence().value(), content, std::move(obstacle)};
        }

        // Only the loss of an object can be repaired by saving again.
        if (checker_.losses() == losses || repairs == kRepairsMax) return info.error();
        warn_of_repair(info.error());
        TRY(reloaded, load());
        contents = std::move(reloaded);
    }
}

/// Saves a snapshot, and continues the previous save's check of the newest point. Any position is valid, so a missing
/// or corrupt one does no harm.
Result<pb::BackupStarted> BucketSaver::save_and_check(const Contents& contents, Index index_min) {
    TRY(info, save_snapshot(contents, index_min));
    const auto stored = bucket_.get(std::array{ObjectInfo{kCheckPositionName, 2 * kObjectNameBytesMax}});
    if (stored && stored->front()) checker_.set_position(*stored->front());
    TRY_VOID(checker_.read_share(options_.check_bytes));
    return info;
}

/// Checks a share of the older points, and stores the position. The position thus moves only after a success, so damage
/// to the newest point that a save cannot repair also fails the next save.
Result<ContentEvidence> BucketSaver::finish_check() {
    TRY(content, checker_.read_older_share(options_.check_bytes));
    if (content.is_complete()) return content;

    const Bucket::Upload position{kCheckPositionName, checker_.position()};
    if (const Result<void> result = bucket_.put({&position, 1}); !result)
        origin_.warn(result.error().message + "; the next save may check the same objects again");
    return content;
}

void BucketSaver::warn_of_repair(const Error& damage) {
    origin_.warn(damage.message + "; saving again what the cluster still has");
}

/// A save replaces the cold parts of the newest snapshot, but older points stay lost, and the cause needs an operator.
void BucketSaver::warn_of_cold_objects(const BucketCatalog& catalog) {
    const BackupObject* cold = nullptr;
    for (const std::vector<BackupObject>* objects : {&catalog.manifests(), &catalog.parts()})
        if (const auto found = std::ranges::find_if(*objects, &BackupObject::is_cold); found != objects->end())
            cold = &*found;
    if (cold != nullptr && !has_cold_objects_)
        origin_.warn(fmt::format("{} ({})", lost_object_error(bucket_, *cold).message, kColdObjectHint));
    has_cold_objects_ = cold != nullptr;
}

Duration BucketSaver::follow() {
    is_following_ = true;
    const bool has_work = !is_log_still_empty();
    // Without a position, the saver must first find out what the bucket has.
    if (has_work && !position_ && can_retry()) {
        const Result<Contents> loaded = load();
        record(Task::check, loaded ? Result<void>() : loaded.error());
        if (!loaded) back_off();
    }

    advance_log();
    if (has_work && can_retry() && is_maintenance_due()) maintain();

    (void)check_and_report();  // There is no operation to abort.
    return std::max(log_due_at_, clock_.now()) - clock_.now();
}

Result<void> BucketSaver::flush() {
    if (!is_based()) return error(Errc::unavailable, "the save of a snapshot has not completed");
    problems_.clear();  // The signal that precedes this call makes the running tasks fail.
    check_due_at_ = {};
    TRY_VOID(save_entries());
    TRY_VOID(check_and_report());
    return save_log_until(Index{member_.commit_index()});
}

/// Returns true if the bucket has a complete snapshot from which the log leads to `position_`.
bool BucketSaver::is_based() const {
    const std::optional<PointEvidence> evidence = checker_.evidence();
    return evidence && evidence->end() == position_;
}

Duration BucketSaver::maintenance_interval() const {
    return std::min(options_.snapshot_interval, options_.keep.value_or(Duration{INT64_MAX}) / 4);
}

bool BucketSaver::can_retry() const {
    const Duration limit = needs_snapshot() ? kUrgentRetryDelayMax : kRetryDelayMax;
    return clock_.now() >= failed_at_ + std::min({retry_delay_, limit, maintenance_interval()});
}

/// Keeps the bucket from being polled for a cluster that has nothing to save.
bool BucketSaver::is_log_still_empty() {
    if (!empty_at_) return false;
    const Result<pb::LogEntries> member = origin_.read_entries(Index{UINT64_MAX});
    if (!member || Index{member->commit_index()} != *empty_at_) empty_at_.reset();
    return empty_at_.has_value();
}

bool BucketSaver::is_maintenance_due() const {
    if (needs_snapshot()) return true;

    // Until the log has reached the member's snapshot, saving that snapshot would leave a gap. But a log that cannot be
    // uploaded must not hold up expiry, because the bucket may be full.
    if (raw(position_->index) < member_.snapshot_index() && !problems_.contains(Task::log)) return false;

    return clock_.now() >= maintenance_due_at_ || log_bytes_ >= options_.snapshot_log_bytes;
}

/// Remembers the outcome of an attempt for the reports.
void BucketSaver::record(Task task, const Result<void>& result) {
    const auto previous = problems_.extract(task);
    if (result) return;

    const Error& failure = result.error();
    problems_.emplace(task, failure);
    // An error that merely repeats is not shown again.
    if (!previous || previous.mapped().message != failure.message)
        origin_.warn(failure.message + "; retrying" + (failure.hint.empty() ? "" : " (" + failure.hint + ")"));

    // What the saver knows about the bucket is void if the bucket has another backup, or has lost a part of this one.
    const bool is_foreign = failure.code == Errc::conflict || failure.code == Errc::too_new;
    const bool has_lost_point = task == Task::check && failure.code == Errc::damaged;
    if (task != Task::report && (is_foreign || has_lost_point)) start_over();
}

void BucketSaver::back_off() {
    failed_at_ = clock_.now();
    retry_delay_ = std::clamp(retry_delay_ * 2, kRetryDelay / 2, kRetryDelayMax);
}

/// Forgets what the bucket has, which stops all writes and deletions until load() succeeds.
void BucketSaver::start_over() {
    position_.reset();
    is_overtaken_ = false;
    checker_.discard_evidence();
}

/// Lists the bucket, and continues from the end of its newest snapshot and log. That also replaces lost log objects.
Result<BucketSaver::Contents> BucketSaver::load() {
    for (;;) {
        // An attempt that has found a lost object is repeated without that object. Any other failure is final.
        const uint64_t losses = checker_.losses();
        Result<Contents> contents = try_load();
        if (contents || checker_.losses() == losses) return contents;
        warn_of_repair(contents.error());
    }
}

/// Reads what the bucket contains, and moves `position_` to the end of its log if saving has to continue there. Fails
/// if the cluster has been replaced, or if its log does not continue the bucket's.
Result<BucketSaver::Contents> BucketSaver::try_load() {
    TRY(member, origin_.read_entries(Index{UINT64_MAX}));
    if (position_ && member.genesis() != member_.genesis()) return replaced_cluster_error();
    member_ = std::move(member);

    TRY(catalog, checker_.load(member_.genesis()));
    warn_of_cold_objects(catalog);
    Contents contents{std::move(catalog)};
    TRY_VOID(find_newest(contents));

    if (!contents.newest) {
        if (checker_.evidence()) {
            warn_of_repair(error(Errc::damaged, bucket_.location() + " has lost all of its snapshots"));
            start_over();
        }
        TRY_VOID(check_later_log(contents.catalog, Index{member_.snapshot_index()}));
        return contents;
    }

    TRY(adoption, checker_.adopt(contents.catalog, *contents.newest));
    const LogPoint end = adoption.end;
    if (adoption.loss) warn_of_repair(*adoption.loss);
    TRY_VOID(check_later_log(contents.catalog, end.index));

    // Adoption serves as the first check. If it also postponed the later ones, frequent maintenance would prevent them.
    if (!position_) check_due_at_ = clock_.now() + options_.check_interval;

    // After a gap, the log in the bucket is ahead of the newest snapshot's until the next snapshot has been saved.
    const bool is_after_gap = is_overtaken_ || contents.newest->object.after < log_start_;
    if (position_ && end.index <= position_->index && is_after_gap) return contents;

    log_start_ = contents.newest->object.after;
    if (end == position_) return contents;

    // Continue from the end of the bucket's log only if the cluster's log continues that end.
    LogPoint compared = end;
    const Result<pb::LogEntries> log = read_after(compared);
    if (!log) {
        start_over();  // The evidence may be for another history.
        return log.error();
    }

    position_ = end;
    is_overtaken_ = log->is_trimmed();
    return contents;
}

/// Finds the newest manifest that can be read. Cleaning changes the files of a snapshot, so several manifests can have
/// the same entries. Among those, prefers a complete one, and then the one that has finished the most rounds.
Result<void> BucketSaver::find_newest(Contents& contents) {
    BucketCatalog& catalog = contents.catalog;
    std::optional<SavedSnapshot>& newest = contents.newest;
    const auto rank_of = [&](const SavedSnapshot& saved) {
        const bool is_complete = catalog.find_missing(saved.manifest.parts) == nullptr;
        return std::pair(is_complete, saved.current.snapshot->cleaning.finished);
    };

    for (size_t i = catalog.manifests().size(); i-- > 0;) {
        const BackupObject& object = catalog.manifests()[i];
        if (newest && (object.after != newest->object.after || object.last != newest->object.last)) break;
        Result<SavedSnapshot> saved = catalog.read_snapshot(object);
        if (!saved && saved.error().code != Errc::damaged) return saved.error();
        if (!saved && !contents.damage) contents.damage = saved.error();
        if (saved && (!newest || rank_of(*saved) > rank_of(*newest))) newest = std::move(*saved);
    }
    if (!newest) return {};

    if (const BackupObject* part = catalog.find_missing(newest->manifest.parts))
        contents.damage = lost_object_error(bucket_, *part, catalog.parts());
    return {};
}

/// Examines the log objects after the entry `after`, up to which the saver relies on the bucket. A restore has to reach
/// the furthest of them, so that one must belong to this history. A cluster that was created again from the same
/// cluster file has the same genesis, and only the chain tells the objects of the two apart.
Result<void> BucketSaver::check_later_log(const BucketCatalog& catalog, Index after) {
    TRY(later, BucketCatalog(bucket_, member_.genesis()).list_log(after));
    if (later.empty()) return {};
    const BackupObject& furthest = *std::ranges::max_element(later, {}, &BackupObject::last);
    TRY(end, furthest.is_cold() ? std::optional<LogPoint>() : checker_.read_log_end(furthest));

    if (const Result<pb::LogEntries> log = end ? read_after(*end) : pb::LogEntries(); !log) {
        start_over();
        Error failure = log.error();
        if (failure.code == Errc::conflict) failure.message += " (in the object " + furthest.info.name + ")";
        return failure;
    }

    // A process without evidence learns of a lost log object only from the gap that it has left.
    const std::string gap = position_ || catalog.manifests().empty() ? "" : catalog.find_log_gap(later, after);
    if (!gap.empty()) warn_of_repair(error(Errc::damaged, gap));
    return {};
}

/// Reads the entries after `point`, checks that they continue the log, and advances `point` to their end.
Result<pb::LogEntries> BucketSaver::read_after(LogPoint& point) {
    TRY(log, origin_.read_entries(point.index));
    if (log.genesis() != member_.genesis()) return replaced_cluster_error();

    // A log that ends before the backup belongs to another history, unless it comes from a member that lags or was
    // deposed. A saver that follows the log therefore waits for several such responses from a leader.
    const Index commit{log.commit_index()};
    shorter_logs_ = commit < point.index && log.is_leader() ? shorter_logs_ + 1 : 0;
    if (commit < point.index) {
        const std::string reason =
            fmt::format("the backup ends at entry {}, but the member's log ends at entry {}", point.index, commit);
        if (shorter_logs_ >= (is_following_ ? kShorterLogsMax : 1)) return other_history_error(bucket_, reason);
        return error(Errc::unavailable, reason, "raftctl status");
    }

    // The chain shows whether the entries continue this backup. If there are none, the chain at the commit index does.
    const std::optional<LogPoint> end = continue_log(point, as_bytes(log.entries()));
    if (!end || (end->index == commit && end->chain != log.commit_chain()))
        return other_history_error(
            bucket_, fmt::format("the cluster ID is the same, but the data up to entry {} differs", point.index));
    point = *end;
    return log;
}

/// Calls save_entries() if the log can be continued, and schedules the next call in any case.
void BucketSaver::advance_log() {
    const bool can_continue = position_ && !is_overtaken_;
    const Result<void> saved = can_continue ? save_entries() : Result<void>();
    record(Task::log, saved);
    if (!can_continue || !saved) log_due_at_ = clock_.now() + std::min(options_.log_interval, kRetryDelay);
}

/// Uploads the next log object, if there are new entries. One object is in flight at a time, so that an object that is
/// missing before the last one means corruption.
Result<void> BucketSaver::save_entries() {
    const Instant started_at = clock_.now();
    // Collect entries until the object is full, or up to the commit index of the first response.
    std::string entries;
    std::optional<pb::LogEntries> first;
    LogPoint end = *position_;
    while (entries.size() < options_.log_object_bytes && (!first || raw(end.index) < first->commit_index())) {
        TRY(log, read_after(end));
        const bool has_entries = !log.entries().empty();
        entries += std::exchange(*log.mutable_entries(), {});
        member_ = log;
        if (!first) first = std::move(log);
        if (!has_entries) break;
    }

    if (!entries.empty()) {
        BackupObject object{BackupObject::Kind::log, {},         position_->index, end.index, end.lsn_next,
                            raw(end.timestamp_ms),   is_based(), member_.genesis()};
        std::string content = compress_entries(entries);
        object.set_content(content);
        TRY_VOID(checker_.store_log(object, std::move(content), end));
        written_bytes_ += object.info.bytes;
        position_ = end;
        log_bytes_ += entries.size();
    }

    // A saver that is behind continues at once. Only a leader's commit index proves that the backup was complete at
    // that time.
    is_overtaken_ = member_.is_trimmed();
    const bool is_caught_up = raw(end.index) >= first->commit_index();
    log_due_at_ = is_caught_up || entries.empty() ? started_at + options_.log_interval : started_at;
    if (is_caught_up && first->is_leader()) {
        caught_up_at_ = end.index;
        caught_up_ms_ = first->time_ms();
    }
    return {};
}

Result<void> BucketSaver::save_log_until(Index last) {
    while (position_->index < last) {
        const Index before = position_->index;
        TRY_VOID(save_entries());
        TRY_VOID(check_and_report());
        if (position_->index == before)
            return error(Errc::unavailable,
                         fmt::format("cannot read the entries after entry {}{}", before,
                                     is_overtaken_ ? ", because they were trimmed or cleaned" : ""),
                         "run raftctl snapshot save again");
    }
    return {};
}

/// Keeps the log, the checks and the reports flowing during other work. Fails if that work must be aborted.
Result<void> BucketSaver::keep_up() {
    if (!is_following_ || !position_ || clock_.now() < log_due_at_) return {};
    advance_log();
    return check_and_report();
}

/// Renews the evidence if that is due, and reports. Fails if the saver has no position, as after start_over().
Result<void> BucketSaver::check_and_report() {
    if (!is_following_) return {};

    if (position_ && clock_.now() >= check_due_at_) {
        const Result<void> checked = checker_.check();
        record(Task::check, checked);
        check_due_at_ = clock_.now() + (checked ? options_.check_interval : options_.log_interval);
    }

    report(problems_.contains(Task::check) ? std::nullopt : checker_.evidence());
    if (position_) return {};
    return error(Errc::unavailable, bucket_.location() + " has changed unexpectedly during the save");
}

void BucketSaver::report(const std::optional<PointEvidence>& evidence) {
    CHECK_IMPLIES(evidence, position_);
    SaverProgress progress;
    progress.restorable = evidence;
    if (evidence) {
        progress.evidence_age = clock_.now() - evidence->checked_at();
        progress.complete_until_ms =
            std::max(raw(evidence->end().timestamp_ms), evidence->end().index >= caught_up_at_ ? caught_up_ms_ : 0);
    }

    if (position_) progress.saved_lsn_next = position_->lsn_next;
    if (!problems_.empty()) progress.problem = problems_.begin()->second;
    progress.has_gap = clock_.now() < gap_until_;
    record(Task::report, origin_.report(progress));
}

void BucketSaver::maintain() {
    record(Task::snapshot, update_snapshot());
    // Only a log that continues the backup shows that the backup belongs to this cluster.
    if (position_ && !is_overtaken_) record(Task::expiry, fail_at_obstacle(delete_expired()));

    if (problems_.contains(Task::snapshot) || problems_.contains(Task::expiry)) {
        back_off();
        maintenance_due_at_ = {};
        check_due_at_ = {};  // The cause may be damage that also affects the reported point.
        return;
    }

    retry_delay_ = {};
    maintenance_due_at_ = clock_.now() + maintenance_interval();
}

/// Saves the cluster's snapshot if the bucket needs one or has an older one.
Result<void> BucketSaver::update_snapshot() {
    TRY(contents, load());  // Another saver may have done the work.
    const SavedSnapshot* newest = contents.newest ? &*contents.newest : nullptr;
    const Index saved = newest != nullptr ? newest->object.after : Index{};

    // Normally the saver takes the snapshot that the cluster has anyway. It requests one only if there is none, or if
    // the log has grown for too long without one.
    const bool is_needed = needs_snapshot();
    CHECK(is_needed || newest != nullptr);
    const bool is_old = !is_needed && position_->index > saved &&
                        member_.time_ms() >= newest->object.time_ms + to_millis(options_.snapshot_age_max);
    Index offered{member_.snapshot_index()};
    if (offered == Index{} || (is_old && offered <= saved)) {
        TRY(taken, origin_.take_snapshot());
        offered = taken;
    }

    if (offered == Index{} && newest == nullptr) {
        empty_at_ = Index{member_.commit_index()};
        return {};
    }

    // An idle cluster takes only one snapshot after an erasure, so it must come from a member that has erased.
    const uint64_t finished_min = is_needed ? 0 : member_.finished_round();
    if (is_needed || offered > saved) TRY_VOID(save_snapshot(contents, std::max(offered, saved), finished_min));
    log_bytes_ = 0;
    return {};
}

/// Uploads a snapshot, and then looks for it as a restore would.
Result<pb::BackupStarted> BucketSaver::save_snapshot(const Contents& contents, Index index_min, uint64_t finished_min) {
    // A backup never goes back to an earlier round of cleaning, which could bring back erased records.
    if (contents.newest) finished_min = std::max(finished_min, contents.newest->current.snapshot->cleaning.finished);
    TRY(info, origin_.begin_backup(index_min, finished_min));
    if (contents.damage) warn_of_repair(*contents.damage);

    SnapshotUpload upload(*this, contents, info);
    client::BackupFetcher fetcher(info, upload);
    TRY_VOID(origin_.download(fetcher));
    TRY(manifest, upload.commit());

    TRY(stored, load());
    const std::optional<PointEvidence> evidence = checker_.evidence();
    if (evidence && stored.newest->object.after >= manifest.after && evidence->end().index >= manifest.last)
        return info;

    const BackupObject* part = stored.newest ? stored.catalog.find_missing(stored.newest->manifest.parts) : nullptr;
    if (part != nullptr && find_listed(stored.catalog.parts(), *part) != nullptr)
        return lost_object_error(bucket_, *part, stored.catalog.parts());
    return error(Errc::unavailable,
                 fmt::format("{} does not list all objects of the snapshot that was just saved", bucket_.location()),
                 "check that nothing else deletes objects, and that the server lists new objects at once");
}

bool Uptime::includes(LogTime time) const {
    constexpr uint64_t kAheadMsMax = 10'000;  // a later timestamp comes from a clock that was wrong, and proves nothing
    const WallTime written_at = wall_time_if_in_sync(time);
    return until <= written_at + to_millis(length) && written_at <= until + kAheadMsMax;
}

Result<bool> BackupOrigin::was_running_at(LogTime time) {
    TRY(length, find_longest_uptime());
    TRY(member, read_entries(Index{UINT64_MAX}));
    return Uptime{length, WallTime{member.time_ms()}}.includes(time);
}

/// The chain cannot be compared across a gap. If the backup has no history number and no member has outlasted the gap,
/// only an operator can tell whether the cluster is still the same.
Result<void> BucketSaver::mark_gap_unless_verified() {
    TRY(is_verified, origin_.was_running_at(position_->timestamp_ms));
    if (is_verified) return {};

    const Bucket::Upload marker{kUnverifiedGapName, describe_unverified_gap(bucket_) + "\n"};
    TRY_VOID(put({&marker, 1}));
    origin_.warn(describe_unverified_gap(bucket_));
    return {};
}

/// Uploads the log from the snapshot point `at` up to `complete_at`, unless the bucket has it.
Result<void> BucketSaver::prepare_log(const LogPoint& at, Index complete_at) {
    // The saved log is continued if it leads to the snapshot, or if a following saver can extend it that far. Otherwise
    // the log starts again at the snapshot, which may leave a gap.
    const bool can_continue = position_ && !is_overtaken_ && at.index >= log_start_ &&
                              (at.index <= position_->index || (is_following_ && is_based()));
    if (!can_continue) {
        if (is_overtaken_ && at.lsn_next > position_->lsn_next) gap_until_ = clock_.now() + kGapReportTime;
        position_ = at;
        log_start_ = at.index;
        is_overtaken_ = false;
        TRY_VOID(check_and_report());
    }

    return save_log_until(complete_at);
}

Result<BucketExpiry::Obstacle> BucketSaver::delete_expired() {
    if (!options_.keep) return BucketExpiry::Obstacle();

    // The member's response is copied, because keep_up() replaces it.
    return expiry_.run_round(*options_.keep, pb::LogEntries(member_), clock_.wall());
}

Result<void> BucketSaver::put(std::span<const Bucket::Upload> objects) {
    TRY_VOID(checker_.store(objects));
    for (const Bucket::Upload& object : objects) written_bytes_ += object.content.size();
    return {};
}

}  // namespace raftd::backup
