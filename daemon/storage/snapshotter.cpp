#include "daemon/storage/snapshotter.h"

#include <algorithm>
#include <functional>

#include "base/check.h"
#include "base/os_error.h"
#include "daemon/storage/snapshotter_job.h"

namespace raftd::daemon {
namespace {

constexpr Duration kSnapshotRetryDelay = seconds(1);
constexpr Backoff::Limits kSnapshotBackoff{kSnapshotRetryDelay, seconds(64)};
constexpr size_t kDigestsKept = 64;
constexpr size_t kQueuedStatesMax = 8;  // beyond this, one snapshot covers several archives

snapshot::SnapshotConfig config_of(Index index, std::string_view body) {
    std::optional<ClusterConfig> config = decode_cluster_config(index, as_bytes(body));
    CHECK(config.has_value());  // the state contains only valid configurations
    snapshot::SnapshotConfig result{index, config->membership, {}};
    for (const auto& [id, info] : config->infos) result.infos.push_back(info);
    return result;
}

}  // namespace

Snapshotter::Snapshotter(Context& context, const wal::Wal& wal, LogReader& reader, Applier& applier,
                         SnapshotFiles& files, WalLimiter& wal_limiter)
    : Component(context),
      Writer(files),
      wal_(wal),
      reader_(reader),
      applier_(applier),
      files_(files),
      wal_limiter_(wal_limiter) {
    if (const SharedManifest& current = files_.current()) record_digest(current->at.index, current->state);
}
Snapshotter::~Snapshotter() = default;

void Snapshotter::end_turn() {
    // Trimmed archives are not needed. The exception is a requested snapshot, which may become a backup and therefore
    // ignores later trims.
    if (!is_awaited()) needed_from_ = std::max(skippable_before(), trimmed_before_);
    poll_saved_state();
    if (lost_upto_ > archived_upto().index && is_idle()) skip_lost_entries();
    if (can_start_work()) files_.update_sizes();

    // Free disk space first. Otherwise the following steps could keep failing for lack of space.
    if (can_prune()) prune_archives();
    if (can_resume() && context_.now >= next_run_at()) resume();
    if (can_start_work()) collect_garbage();

    update_backpressure();
    wal_limiter_.enforce();
}

bool Snapshotter::is_writing(const std::string& name) const {
    return name == snapshot::ArchiveWriter::kTempName && (progress_.builder || activity_ == Activity::archiving);
}

void Snapshotter::add_alarms(std::vector<std::string>& alarms) const {
    if (!last_error_.empty()) alarms.push_back(format_alarm(AlarmKind::snapshot, format_errno(last_errno_)));
    if (is_far_behind()) alarms.push_back(format_alarm(AlarmKind::archiving_behind));
}

/// Returns a boundary before which no archive has to be written. Trims drop marks also after there is a plan, and the
/// last boundary that was known to qualify then stays.
Index Snapshotter::skippable_before() const {
    const state::State& state = applier_.state();
    const Index first_mark = state.archives().marks().front().first;
    return first_mark <= state.first_needed_index() ? first_mark : needed_from_;
}

/// Finds a target that does not need the entries through `lost_upto_`.
void Snapshotter::skip_lost_entries() {
    while (target_) {
        // A target always needs its own last archive, even if that archive is trimmed.
        const Index first = std::min(skippable_before(), target_->point.archive_first);
        if (lost_upto_ < first) {
            needed_from_ = first;
            return;
        }
        if (queued_.empty()) return;
        discard_state(*target_);
        select_next_target();
    }
}

/// Submits a job that only deletes obsolete files. Other jobs delete such files too, because separate jobs
/// could starve archiving.
void Snapshotter::collect_garbage() {
    std::optional<SnapshotFiles::GarbageCollection> due = files_.begin_garbage_collection();
    if (!due) return;
    auto job = std::make_unique<Job>();
    job->collection = std::move(due);
    submit(Activity::collecting, std::move(job));
}

/// Remembers the state digest at an archive boundary. This includes the snapshot loaded at startup, so that
/// members can be compared before the next archive ends.
void Snapshotter::record_digest(Index at, const snapshot::StateFileInfo& state) {
    digests_[at] = state.digest();
    if (digests_.size() > kDigestsKept) digests_.erase(digests_.begin());
}

void Snapshotter::poll_saved_state() {
    std::optional<SavedState> saved = applier_.take_saved_state();
    if (!saved) return;
    if (!saved->file) return report_error(saved->file.error());  // the applier retries

    context_.log(LogLevel::debug, "state_saved")("index", raw(saved->point.at.index))("bytes", saved->file->bytes);
    record_digest(saved->point.at.index, *saved->file);

    // An installation has overtaken this state. Its file is deleted, unless the installed snapshot has the same one.
    if (is_outdated(*saved)) {
        if (saved->file->name != files_.current()->state.name) discard_state(*saved);
        files_.request_garbage_collection();
        if (!target_) last_error_.clear();
        return;
    }

    if (!target_) {
        started_at_ = context_.now;
        target_ = std::move(saved);
        return;
    }

    // While snapshots fail, only the newest state is queued, because the retry may need the disk space.
    queued_.push_back(std::move(*saved));
    limit_queued_states(backoff_.failures() == 0 ? kQueuedStatesMax : 1);
}

/// Shrinks the queue to `limit` states, keeping the oldest states and the newest state.
void Snapshotter::limit_queued_states(size_t limit) {
    while (queued_.size() > limit) {
        discard_state(*(queued_.end() - 2));
        queued_.erase(queued_.end() - 2);
    }
}

void Snapshotter::discard_state(const Target& saved) { files_.discard(saved.file->name); }

/// Returns true if an installed snapshot covers the state.
bool Snapshotter::is_outdated(const Target& saved) const {
    return files_.current() && saved.point.at.index <= files_.current()->at.index;
}

/// Drops the work that the current snapshot covers. Keeps later work, because the log may be ahead of an installation.
void Snapshotter::discard_outdated_targets() {
    for (; target_ && is_outdated(*target_); select_next_target()) discard_state(*target_);
    if (!target_) {  // there is no snapshot left to retry
        backoff_.reset();
        last_error_.clear();
    }

    // A partial archive is useless unless it extends beyond the current snapshot.
    if (position().index <= snapshot_end().index) {
        auto job = std::make_unique<RemoveTemporaryFileJob>(
            RemoveTemporaryFileJob{dir() + "/" + snapshot::ArchiveWriter::kTempName});
        if (progress_.builder)
            context_.world.worker.submit(io::WorkQueue::snapshot, std::move(job),
                                         [](std::unique_ptr<RemoveTemporaryFileJob>) {});
        progress_ = {};
    }

    files_.request_garbage_collection();
}

/// Selects the oldest queued state whose archive is still needed, or else the newest state.
void Snapshotter::select_next_target() {
    target_.reset();
    for (; !queued_.empty() && !target_; queued_.pop_front())
        if (queued_.size() > 1 && queued_.front().point.at.index < needed_from_)
            discard_state(queued_.front());
        else
            target_ = std::move(queued_.front());
    started_at_ = context_.now;
}

Instant Snapshotter::deadline() const {
    const Instant prune_at = prune_retry_at_ > context_.now ? prune_retry_at_ : kNever;
    return std::min({wal_limiter_.deadline(), prune_at, can_resume() ? std::max(next_run_at(), context_.now) : kNever});
}

ArchiveThrottle::LogStats Snapshotter::log_stats() const {
    const auto& settings = context_.options.settings;
    const uint64_t largest_batch = std::max(settings.raft.batch_bytes_max, settings.log.record_bytes_max);
    // A leader admits one message beyond a follower's budget, and as much again from small writers.
    return {.written = wal_.counters().bytes_written,
            .bytes = wal_.live_bytes(),
            .keep_bytes = settings.snapshot.wal_keep_bytes,
            .sync_time = context_.sync_time,
            .awaited = is_awaited(),
            .debt_bytes_max = largest_batch + 2 * settings.raft.message_bytes()};
}

LogPoint Snapshotter::position() const { return progress_.builder ? progress_.builder->at : archived_upto(); }

/// Archives the next part of the log, or commits the manifest once the target is reached.
void Snapshotter::resume() {
    CHECK(is_idle() && target_);
    const LogPoint at = position();
    const Index end = target_->point.at.index;
    // A snapshot must end with an archive, so the last archive is written even if it was trimmed.
    const Index needed = std::min(needed_from_, target_->point.archive_first);
    if (at.index < end) return read_next(std::max(at.index + 1, needed));

    CHECK_EQ(at.index, end);
    CHECK_EQ(archived_upto().chain, target_->point.at.chain);  // an archive ended there
    commit();
}

void Snapshotter::read_next(Index first) {
    std::vector<Slice> slices;
    const Index upto = target_->point.at.index;
    throttle_.begin_step(context_.now, log_stats());

    // A read that skips trimmed archives must go to the files, because only its result has the log point before
    // `first`.
    if (!would_skip(first) && reader_.read_from_memory(first, upto, throttle_.step_bytes(), slices))
        return submit_archive_job(std::move(slices), 0);
    activity_ = Activity::reading;
    reader_.read_from_files({wal::ReadRequest::By::index, raw(first), throttle_.step_bytes(), upto},
                            ReadFrom::segments_or_archives,
                            [this, first](const wal::ReadResult& result) { on_read_done(first, result); });
}

void Snapshotter::on_read_done(Index first, const wal::ReadResult& result) {
    CHECK(activity_ == Activity::reading);
    activity_ = Activity::idle;
    if (result.code != wal::ReadCode::ok)
        return retry_later(
            error(Errc::io, result.message.empty() ? "the log is temporarily unreadable" : result.message));
    CHECK_EQ(result.first, first);
    // The entries before `first` are trimmed, so archiving continues after them.
    if (would_skip(first)) {
        context_.log(LogLevel::info, "archives_skipped")("from", raw(archived_upto().index) + 1)("upto",
                                                                                                 raw(first) - 1);
        progress_.skipped_upto = result.before;
        progress_.builder.reset();  // the next archive overwrites the partial file
    }

    submit_archive_job({result.entries}, result.file_bytes);
}

/// `log_bytes` is the size of the entries in the log's files, or 0 if it is unknown.
void Snapshotter::submit_archive_job(std::vector<Slice> entries, uint64_t log_bytes) {
    auto job = std::make_unique<Job>();
    job->log_bytes = log_bytes;
    const state::ArchiveLimits& limits = context_.options.state_limits.archive;
    if (!progress_.builder) progress_.builder = std::make_unique<ArchiveBuilder>(dir(), limits, archived_upto());
    progress_.builder->level = static_cast<int>(context_.options.settings.snapshot.compression);

    job->builder = std::move(progress_.builder);
    job->entries = std::move(entries);
    job->collection = files_.begin_garbage_collection();
    submit(Activity::archiving, std::move(job));
}

void Snapshotter::commit() {
    ManifestChange change;
    change.base = files_.current();
    change.next = build_manifest();
    change.appended = files_.staged();
    drop_trimmed(change, std::max(target_->point.first_index, progress_.skipped_upto.index + 1));

    // A later trim or plan may have removed archives that this state refers to.
    change.next.is_pruned =
        change.first_archived() > target_->point.gapless_index || change.next.cleaning.readable_at != Index{};
    publish(Activity::committing, std::move(change));
}

bool Snapshotter::can_back_up() const {
    if (!files_.current()) return false;
    if (!files_.is_pruned()) return true;
    const state::State& state = applier_.state();
    const bool has_applied_trims = files_.current()->log_start().index < state.gapless_index();
    return backoff_.failures() == 0 && files_.cleaning().readable_at <= state.applied() && has_applied_trims;
}

/// Makes the next manifest omit the archives that end before `first_index`. Always keeps the last archive, because a
/// snapshot must end with an archive.
void Snapshotter::drop_trimmed(ManifestChange& change, Index first_index) const {
    const auto count_trimmed = [first_index](const std::vector<snapshot::ArchiveInfo>& archives) {
        const auto first = std::ranges::lower_bound(archives, first_index, {}, &snapshot::ArchiveInfo::last);
        return static_cast<size_t>(first - archives.begin());
    };
    const size_t count =
        (files_.current() ? count_trimmed(files_.current()->archives) : 0) + count_trimmed(change.appended);
    change.trimmed_count = std::min(count, change.archive_count() - 1);
}

/// Returns true if the current manifest may be replaced with another revision now.
bool Snapshotter::can_revise() const { return can_start_work() && files_.current() && context_.now >= prune_retry_at_; }

/// Returns true if a trim has freed archives and no snapshot in progress will delete them. A snapshot that is
/// failing or runs on an almost full disk does not count, because it may need the space first.
bool Snapshotter::can_prune() const {
    const bool snapshot_in_progress = target_ && backoff_.failures() == 0 && !wal_limiter_.is_disk_low();
    if (!can_revise() || snapshot_in_progress) return false;
    return files_.current()->archives.size() > 1 && files_.current()->archives.front().last() < first_retained();
}

/// Rewrites the current manifest without the trimmed archives. Waiting for the next snapshot could deadlock:
/// a full disk accepts no records that would end an archive, and trimming is the way to free space.
void Snapshotter::prune_archives() {
    ManifestChange change = ManifestChange::revise(files_.current());
    drop_trimmed(change, first_retained());
    change.next.is_pruned = true;
    publish(Activity::pruning, std::move(change));
}

// Because CURRENT lists the adopted files, they outlast a restart and a canceled installation, and are scrubbed,
// repaired and served. A member cannot lead before it has applied `offered.at`, from which on the files are complete.
bool Snapshotter::adopt_kept_files(const snapshot::SnapshotManifest& offered, size_t stored) {
    if (!can_revise()) return false;
    const snapshot::SnapshotManifest& current = *files_.current();

    // Only files that have passed all of this member's rounds can replace the current ones.
    if (offered.at.index < current.at.index || offered.cleaning.finished < current.cleaning.started) return false;

    // Adopt the stored files in order, but none that reaches this member's last archive, which must stay. The adopted
    // files then have every live record before `end`.
    Index end = std::min(offered.log_start().index + 1, current.archives.back().first());
    std::vector<snapshot::ArchiveInfo> kept;
    for (const snapshot::ArchiveInfo& file : offered.kept) {
        const bool reaches_last_archive = file.last() >= end || file.block.end() >= current.archive_count;
        if (kept.size() == stored || reaches_last_archive) {
            end = std::min(end, file.first());
            break;
        }
        kept.push_back(file);
    }

    // This member keeps its own files from `end` on.
    ManifestChange change = ManifestChange::revise(files_.current());
    drop_trimmed(change, end);
    const auto later = std::ranges::lower_bound(current.kept, end, {}, &snapshot::ArchiveInfo::last);
    const Index first_remaining = later != current.kept.end() ? later->first() : change.first_archived();
    if (!kept.empty() && kept.back().last() >= first_remaining) return false;  // a manifest's files cannot overlap
    kept.insert(kept.end(), later, current.kept.end());
    change.adopted = std::move(kept);

    // An adoption is worthwhile only if it frees space.
    const auto is_removed = [&](const snapshot::ArchiveInfo& file) { return change.removes(file); };
    if (change.trimmed_count == 0 && std::ranges::none_of(current.kept, is_removed)) return false;
    change.note_cleaning(offered.cleaning.started, std::max(offered.at.index, offered.cleaning.readable_at));
    publish(Activity::adopting, std::move(change));
    return true;
}

/// Returns the manifest of the target, without its lists of files.
snapshot::SnapshotManifest Snapshotter::build_manifest() const {
    const snapshot::CurrentManifest& current = context_.dir.current;
    snapshot::SnapshotManifest result;
    result.cluster_id = current.genesis.cluster_id;
    result.cluster_name = current.genesis.cluster_name;
    result.genesis_name = current.genesis_name;
    result.genesis_hash = context_.genesis;
    result.at = target_->point.at;
    result.feature_level = target_->point.feature_level;
    for (const auto& [index, body] : target_->point.configs) result.configs.push_back(config_of(index, body));
    result.used_ids = target_->point.used_ids;
    result.state = *target_->file;
    result.archive_count = target_->point.archive_count;
    result.history = target_->point.history;

    // The progress of cleaning carries over. `readable_at` ends with the first snapshot that includes that entry.
    result.cleaning = files_.cleaning();
    if (result.cleaning.readable_at <= result.at.index) result.cleaning.readable_at = {};
    return result;
}

void Snapshotter::submit(Activity activity, std::unique_ptr<Job> job) {
    CHECK(activity_ == Activity::idle);
    activity_ = activity;
    context_.world.worker.submit(io::WorkQueue::snapshot, std::move(job),
                                 [this](std::unique_ptr<Job> done) { on_job_done(*done); });
}

void Snapshotter::on_job_done(Job& job) {
    CHECK(activity_ == Activity::archiving || activity_ == Activity::collecting);
    activity_ = Activity::idle;
    if (job.collection) files_.end_garbage_collection(*job.collection);
    if (job.builder) on_archive_done(job);
}

void Snapshotter::on_archive_done(Job& job) {
    // Archives that the job has completed are staged even if it has failed later.
    for (const snapshot::ArchiveInfo& archive : job.new_archives) files_.stage(archive);
    if (job.error) return retry_later(*job.error);  // discards the builder and its partial archive
    progress_.builder = std::move(job.builder);

    uint64_t bytes = 0;
    for (const Slice& slice : job.entries) bytes += slice.size();
    const uint64_t yields = throttle_.yields();
    throttle_.end_step(context_.now, std::max(bytes, job.log_bytes), log_stats());
    context_.counters.archived_bytes += bytes;
    context_.counters.archive_yields += throttle_.yields() - yields;

    for (const auto& info : job.new_archives)
        context_.log(LogLevel::debug, "archived")("file", info.name())("records", info.record_count())("bytes",
                                                                                                       info.file_bytes);
}

void Snapshotter::publish(Activity activity, ManifestChange change) {
    CHECK(can_start_work());
    activity_ = activity;
    const size_t new_archive_count = change.appended.size();
    files_.publish(std::move(change), [this, activity, new_archive_count](const Result<void>& result) {
        activity_ = Activity::idle;
        if (result) return on_published(activity, new_archive_count);
        if (activity != Activity::committing) prune_retry_at_ = context_.now + kSnapshotRetryDelay;
        if (activity == Activity::adopting) return on_adoption_failed(result.error());
        retry_later(result.error());
    });
}

/// Raises no alarm, because nothing would clear it if the installation were canceled. The installer reports the lack of
/// space and retries.
void Snapshotter::on_adoption_failed(const Error& cause) {
    files_.request_garbage_collection();
    context_.log(LogLevel::warn, "adoption_failed")("message", cause.message);
}

void Snapshotter::on_published(Activity activity, size_t new_archive_count) {
    if (backoff_.failures() != 0) context_.log(LogLevel::info, "snapshot_recovered")("failures", backoff_.failures());
    backoff_.reset();
    last_error_.clear();

    if (activity != Activity::committing) {
        retry_at_ = context_.now;  // space has been freed
        context_.log(LogLevel::info, "archives_released")("archives", files_.current()->archives.size())(
            "first_index", raw(files_.current()->log_start().index) + 1);
        return;
    }

    wal_limiter_.on_new_snapshot();
    context_.log(LogLevel::info, "snapshot_taken")("index", raw(files_.current()->at.index))(
        "lsn", raw(files_.current()->at.lsn_next) - 1)("archives", files_.current()->archives.size())(
        "new", uint64_t{new_archive_count})("hash",
                                            snapshot::to_hex(files_.current()->archives.back().hash).substr(0, 32))(
        "ms", (context_.now - started_at_).ms());
    select_next_target();
}

void Snapshotter::on_snapshot_installed(SharedManifest manifest) {
    CHECK(is_paused());
    files_.on_installed(std::move(manifest));
    record_digest(files_.current()->at.index, files_.current()->state);
    discard_outdated_targets();
    wal_limiter_.on_new_snapshot();
}

void Snapshotter::retry_later(const Error& cause) {
    progress_.builder.reset();
    retry_at_ = context_.now + backoff_.fail(kSnapshotBackoff);
    limit_queued_states(1);  // the retry may need the disk space
    files_.request_garbage_collection();
    report_error(cause);
}

void Snapshotter::report_error(const Error& cause) {
    last_error_ = cause.message;
    last_errno_ = cause.error_number;
    context_.log(LogLevel::warn, "snapshot_failed")("message", cause.message)("failures", backoff_.failures())(
        "hint", "no data was lost; the log is kept and the snapshot will be retried");
}

bool Snapshotter::check_invariants() const {
    switch (activity_) {
        case Activity::idle:
        case Activity::collecting: break;
        case Activity::reading: CHECK(target_.has_value()); break;
        case Activity::archiving: CHECK(target_ && !progress_.builder); break;
        case Activity::committing: CHECK(target_ && archived_upto().index == target_->point.at.index); break;
        case Activity::pruning:
        case Activity::adopting: CHECK(files_.current() != nullptr); break;
    }

    if (!target_) {
        CHECK(queued_.empty() && files_.staged().empty());
        return true;
    }

    Index previous = target_->point.at.index;
    CHECK_LT(snapshot_end().index, previous);
    CHECK_LE(position().index, previous);
    CHECK_LE(queued_.size(), kQueuedStatesMax);
    for (const Target& queued : queued_) {
        CHECK_LT(previous, queued.point.at.index);
        previous = queued.point.at.index;
    }
    return true;
}

/// Returns the size of the unarchived log from which appends are slowed down. Whole segments count, so two
/// are added. The limit is far above the size at which archiving runs at full speed, unless the disk is almost
/// full.
uint64_t Snapshotter::backlog_limit() const {
    const NodeOptions& options = context_.options;
    const uint64_t archive_bytes = options.state_limits.archive.bytes;
    const uint64_t minimum = 2 * archive_bytes + 2 * options.settings.log.segment_bytes;
    return wal_limiter_.is_disk_low() ? minimum
                                      : minimum + 2 * archive_bytes + 2 * options.settings.snapshot.wal_keep_bytes;
}

bool Snapshotter::needs_remaining_space() const {
    // Refusing entries helps only while archiving can make progress.
    if (!wal_limiter_.is_disk_low() || !last_error_.empty() || paused_) return false;
    return (target_ || applier_.is_busy()) && backlog_bytes() >= backlog_limit();
}

void Snapshotter::update_backpressure() {
    const bool is_archiving = target_ && !paused_ && context_.now >= retry_at_;
    throttle_.update_backpressure(context_.now, wal_.counters().bytes_written, is_archiving ? backlog_bytes() : 0,
                                  backlog_limit());
}

bool Snapshotter::discard_through(Index upto) {
    // Trimmed entries that are not archived yet are skipped by a later snapshot.
    if (upto > snapshot_end().index && upto < skippable_before()) {
        lost_upto_ = std::max(lost_upto_, upto);
        return true;
    }
    return wal_limiter_.drop_through(upto);
}

}  // namespace raftd::daemon
