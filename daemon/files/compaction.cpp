#include "daemon/files/compaction.h"

#include <algorithm>
#include <functional>

#include "base/check.h"
#include "daemon/files/compaction_job.h"

namespace raftd::daemon {
namespace {

constexpr Duration kCompactAgainAfter = seconds(1);
constexpr uint32_t kCompactAgainDoublings = 6;  // 1 s to 64 s between tries
constexpr size_t kDigestsKept = 64;
constexpr size_t kStatesWaitingMax = 8;  // files; beyond, a snapshot takes several archives at once

snapshot::SnapshotConfig config_of(Index index, std::string_view body) {
    std::optional<Configuration> config = decode_configuration(index, as_bytes(body));
    CHECK(config.has_value());  // the state keeps only such
    snapshot::SnapshotConfig made{index, config->membership, {}};
    for (const auto& [id, info] : config->infos) made.infos.push_back(info);
    return made;
}

}  // namespace

Compaction::Compaction(Context& context, Replica& replica, wal::Wal& wal, LogReader& reader, Applier& applier,
                       const TransferPin& pin)
    : Part(context),
      context_(context),
      replica_(replica),
      wal_(wal),
      reader_(reader),
      applier_(applier),
      newest_(context.dir.current.snapshot),
      newest_name_(context.dir.current.name),
      pin_(pin) {
    reader_.is_kept = [this](const std::string& name) { return keeps(name); };
    if (newest_) reader_.set_archives(newest_->archives);
    if (newest_) released_ = was_released(*newest_);
    if (newest_) note_state(newest_->at.index, newest_->state);
}
Compaction::~Compaction() = default;

void Compaction::end_turn() {
    // A snapshot that somebody has asked for may become a backup, so it gets all that was there then.
    if (!awaited())
        needed_from_ = std::max(applier_.state().archives().marks().front().first, trimmed_before_);
    take_saved();
    // First what frees space: what comes next may fail for lack of it, again and again.
    if (can_release()) release();
    if (!under_way_ && !hold_ && target_ && context_.now >= next_at()) go_on();
    if (!under_way_ && !hold_ && sweep_due_) sweep();
    limit_log_size();
}

void Compaction::add_alarms(std::vector<std::string>& alarms) const {
    if (!trouble_.empty()) alarms.push_back(format_alarm(AlarmKind::snapshot));
    if (far_behind()) alarms.push_back(format_alarm(AlarmKind::archiving_behind));
}

bool Compaction::keeps(const std::string& name) const {
    return newest_ && newest_->needs(name) && std::ranges::count(going_, name) == 0;
}

void Compaction::came_back(std::string name) {
    came_back_.push_back(std::move(name));
    sweep_due_ = true;
}

/// Each other job removes such files too. If that took one of its own, archiving might never get its turn.
void Compaction::sweep() {
    auto job = std::make_unique<Job>();
    job->superseded = take_superseded();
    keep_pinned(*job);
    if (!job->superseded.empty()) submit(std::move(job));
}

std::vector<std::string> Compaction::take_superseded() {
    sweep_due_ = false;
    for (std::string& name : std::exchange(came_back_, {}))
        (is_to_come(name) ? came_back_ : superseded_).push_back(std::move(name));  // until newest_ changes
    keep_in_force();
    return std::exchange(superseded_, {});
}

bool Compaction::was_released(const snapshot::SnapshotManifest& manifest) const {
    const bool restored = manifest.at.index == snapshot::genesis_point(context_.dir.current.genesis).index;
    return manifest.released(restored);
}

/// Those of the snapshot in force, too: after a restart there would be nothing to compare until the next
/// archive ends.
void Compaction::note_state(Index at, const snapshot::StateFileInfo& state) {
    digests_[at] = state.digest();
    if (digests_.size() > kDigestsKept) digests_.erase(digests_.begin());
}

void Compaction::take_saved() {
    std::optional<StateSaved> saved = applier_.take_saved();
    if (!saved) return;
    if (!saved->file) return complain(saved->file.error().what);  // the applier writes it again
    context_.log(LogLevel::debug, "state_saved")("index", raw(saved->point.at.index))("bytes",
                                                                                      saved->file->bytes);
    note_state(saved->point.at.index, *saved->file);
    if (newest_ && saved->point.at.index <= newest_->at.index) {  // an installed one is further
        if (saved->file->name != newest_->state.name) superseded_.push_back(saved->file->name);
        sweep_due_ = true;
        if (!target_) trouble_.clear();
        return;
    }
    if (!target_) {
        began_at_ = context_.now;
        target_ = std::move(saved);
        return;
    }
    next_.push_back(std::move(*saved));
    keep_states(failures_ == 0 ? kStatesWaitingMax : 1);
}

/// The oldest ones stay, and the newest.
void Compaction::keep_states(size_t most) {
    while (next_.size() > most) {
        give_up(*(next_.end() - 2));
        next_.erase(next_.end() - 2);
    }
}

void Compaction::give_up(const Target& saved) {
    superseded_.push_back(saved.file->name);
    sweep_due_ = true;
}

/// The oldest state with an archive that is still needed, or else the newest.
void Compaction::take_next() {
    target_.reset();
    for (; !next_.empty() && !target_; next_.pop_front())
        if (next_.size() > 1 && next_.front().point.at.index < needed_from_)
            give_up(next_.front());
        else
            target_ = std::move(next_.front());
    began_at_ = context_.now;
}

Instant Compaction::deadline() const {
    const bool waits = target_ && !under_way_ && !hold_;
    const Instant releases = release_at_ > context_.now ? release_at_ : kNever;
    return std::min({drop_again_at_, releases, waits ? std::max(next_at(), context_.now) : kNever});
}

CompactionPace::Log Compaction::log_now() const {
    return {wal_.counters().bytes_written, wal_.kept_bytes(),
            context_.options.settings.snapshot.wal_keep_bytes, context_.syncing, awaited()};
}

LogPoint Compaction::position() const { return maker_ ? maker_->at : archived_upto(); }

/// The next piece of the log, or the manifest when all of it is archived.
void Compaction::go_on() {
    const LogPoint at = position();
    const Index end = target_->point.at.index;
    // A snapshot ends with an archive, so that one is made even if it was trimmed.
    const Index needed = std::min(needed_from_, target_->point.archive_first);
    if (at.index < end) return read_more(std::max(at.index + 1, needed));
    CHECK_EQ(at.index, end);
    CHECK_EQ(archived_upto().chain, target_->point.at.chain);  // an archive ended there
    commit();
}

void Compaction::read_more(Index first) {
    std::vector<Slice> slices;
    const Index upto = target_->point.at.index;
    pace_.begin(context_.now, log_now());
    if (!skips(first) && reader_.in_memory(first, upto, pace_.piece_bytes(), slices))
        return archive(std::move(slices), 0);
    under_way_ = true;
    reader_.from_files({wal::ReadRequest::By::index, raw(first), pace_.piece_bytes(), upto},
                       ReadFrom::archives_too,
                       [this, first](const wal::ReadResult& result) { read_done(first, result); });
}

void Compaction::read_done(Index first, const wal::ReadResult& result) {
    under_way_ = false;
    if (result.code != wal::ReadCode::ok)
        return failed(result.what.empty() ? "the log can't be read now" : result.what);
    CHECK_EQ(result.first, first);
    if (skips(first)) {
        context_.log(LogLevel::info, "archives_skipped")("from", raw(archived_upto().index) + 1)(
            "upto", raw(first) - 1);
        skipped_upto_ = result.before;
        maker_.reset();  // the next archive is written over the one begun
    }
    archive({result.entries}, result.file_bytes);
}

/// `log_bytes` is the size of the entries in the log's files, or 0 if it is unknown.
void Compaction::archive(std::vector<Slice> entries, uint64_t log_bytes) {
    auto job = std::make_unique<Job>();
    job->log_bytes = log_bytes;
    const ArchiveLimits& limits = context_.options.state_limits.archive;
    if (!maker_) maker_ = std::make_unique<Maker>(dir(), limits, archived_upto());
    maker_->level = static_cast<int>(context_.options.settings.snapshot.compression);
    job->maker = std::move(maker_);
    job->entries = std::move(entries);
    if (sweep_due_) job->superseded = take_superseded();
    keep_pinned(*job);
    submit(std::move(job));
}

void Compaction::commit() {
    auto job = std::make_unique<Job>();
    job->manifest = manifest();
    constexpr uint64_t kTry = snapshot::SnapshotManifest::kRevisionsATry;
    job->manifest->revision = (revision_free_ + kTry - 1) / kTry * kTry;
    job->superseded = take_superseded();
    if (newest_) {
        job->superseded.push_back(newest_->state.name);
        job->superseded.push_back(newest_name_);
    }
    drop_trimmed(*job, std::max(target_->point.first_index, skipped_upto_.index + 1));
    // A trim behind this state has removed archives that it still counts on.
    if (job->manifest->begin().index + 1 > target_->point.first_index) ++job->manifest->revision;
    keep_pinned(*job);
    committing_ = true;
    submit(std::move(job));
}

/// Files that are still being read go with a later snapshot.
void Compaction::keep_pinned(Job& job) {
    auto pinned = [this](const std::string& name) {
        return std::any_of(pinned_.begin(), pinned_.end(),
                           [&](const auto& held) { return held.second->needs(name); });
    };
    auto kept = std::stable_partition(job.superseded.begin(), job.superseded.end(), std::not_fn(pinned));
    superseded_.insert(superseded_.end(), kept, job.superseded.end());
    job.superseded.erase(kept, job.superseded.end());
}

Compaction::Pinned Compaction::pin(uint64_t holder) {
    if (!newest_ || committing_ || released_) return nullptr;
    return pinned_[holder] = std::make_shared<snapshot::SnapshotManifest>(*newest_);
}

std::optional<snapshot::StateFileInfo> Compaction::pin_state(io::ConnId holder, const std::string& name) {
    const auto held = pinned_.find(holder_of(holder));
    if (held != pinned_.end() && held->second->state.name == name) return held->second->state;
    if (!newest_ || newest_->state.name != name) return std::nullopt;
    unpin(holder);
    snapshot::SnapshotManifest state;  // its archives go by a trim only
    state.state = newest_->state;
    pinned_[holder_of(holder)] = std::make_shared<snapshot::SnapshotManifest>(std::move(state));
    return newest_->state;
}

void Compaction::unpin(uint64_t holder) {
    pinned_.erase(holder);
    sweep_due_ |= !superseded_.empty();
}

/// Whole archives that readers may no longer ask for; the last one stays, as the snapshot ends with it.
void Compaction::drop_trimmed(Job& job, Index first_index) {
    std::vector<snapshot::ArchiveInfo>& archives = job.manifest->archives;
    auto kept = archives.begin();
    while (kept + 1 < archives.end() && kept->last() < first_index) {
        job.superseded.push_back(kept->name());
        ++kept;
    }
    archives.erase(archives.begin(), kept);
}

/// A trim has freed archives, and no snapshot is being taken that would let them go too. A snapshot that
/// fails, or is taken on an almost full disk, does not count: it may need the space that they take.
bool Compaction::can_release() const {
    const bool taken = target_ && failures_ == 0 && !is_disk_low();
    if (under_way_ || hold_ || taken || !newest_ || context_.now < release_at_) return false;
    return newest_->archives.size() > 1 && newest_->archives.front().last() < first_retained();
}

/// Makes the same snapshot without them. Waiting for the next one could take forever: on a full disk no
/// record comes that would end an archive, and a trim is how space is freed.
void Compaction::release() {
    auto job = std::make_unique<Job>();
    job->manifest = *newest_;
    job->manifest->revision = std::max(newest_->revision + 1, revision_free_);
    while (!was_released(*job->manifest)) ++job->manifest->revision;
    job->superseded = take_superseded();
    job->superseded.push_back(newest_name_);
    drop_trimmed(*job, first_retained());
    keep_pinned(*job);
    committing_ = true;
    job->releases = true;
    job->is_disk_full = context_.world.disk.free_bytes() < context_.options.settings.log.disk_free_reserve;
    submit(std::move(job));
}

snapshot::SnapshotManifest Compaction::manifest() const {
    const snapshot::Current& current = context_.dir.current;
    snapshot::SnapshotManifest made;
    made.cluster_id = current.genesis.cluster_id;
    made.cluster_name = current.genesis.cluster_name;
    made.genesis_name = current.genesis_name;
    made.genesis_hash = context_.genesis;
    made.at = target_->point.at;
    made.feature_level = target_->point.feature_level;
    for (const auto& [index, body] : target_->point.configs) made.configs.push_back(config_of(index, body));
    made.used_ids = target_->point.used_ids;
    made.state = *target_->file;
    if (newest_) made.archives = newest_->archives;
    made.archives.insert(made.archives.end(), made_.begin(), made_.end());
    return made;
}

void Compaction::submit(std::unique_ptr<Job> job) {
    under_way_ = true;
    job->dir = dir();
    going_ = job->superseded;
    context_.world.worker.submit(io::Lane::compact, std::move(job),
                                 [this](std::unique_ptr<Job> done) { ran(*done); });
}

void Compaction::ran(Job& job) {
    under_way_ = false;
    going_.clear();
    if (job.manifest) committed(job);
    if (job.maker) archived(job);
}

void Compaction::archived(Job& job) {
    made_.insert(made_.end(), job.made.begin(), job.made.end());
    if (job.error) return failed(job.error->what);  // the archive begun goes with its maker
    maker_ = std::move(job.maker);
    uint64_t bytes = 0;
    for (const Slice& slice : job.entries) bytes += slice.size();
    const uint64_t yields = pace_.yields();
    pace_.end(context_.now, std::max(bytes, job.log_bytes), log_now());
    context_.counters.archived_bytes += bytes;
    context_.counters.archive_yields += pace_.yields() - yields;
    for (const auto& info : job.made)
        context_.log(LogLevel::debug, "archived")("file", info.name())("records", info.records())(
            "bytes", info.file_bytes);
}

void Compaction::committed(Job& job) {
    committing_ = false;
    if (job.error) {
        resized_.clear();
        // It may be in force all the same, by a name whose directory wasn't synced: the next try takes
        // another.
        revision_free_ = job.manifest->revision + 1;
        superseded_.insert(superseded_.end(), job.superseded.begin(), job.superseded.end());
        released_ |= job.is_disk_full;
        if (job.releases) release_at_ = context_.now + kCompactAgainAfter;
        return failed(job.error->what);
    }
    newest_ = std::move(job.manifest);
    sweep_due_ |= !came_back_.empty();
    for (const snapshot::ArchiveInfo& archive : std::exchange(resized_, {})) take_size(archive);
    newest_name_ = newest_->name();
    revision_free_ = 0;
    released_ = was_released(*newest_);
    reader_.set_archives(newest_->archives);
    if (failures_ != 0) context_.log(LogLevel::info, "snapshot_works_again")("failures", failures_);
    failures_ = 0;
    trouble_.clear();
    if (job.releases) {
        retry_at_ = context_.now;  // there is room now
        context_.log(LogLevel::info, "archives_released")("archives", newest_->archives.size())(
            "first_index", raw(newest_->begin().index) + 1);
        return;
    }
    const uint64_t made = made_.size();
    made_.clear();
    drop_due_ = true;
    context_.log(LogLevel::info, "snapshot_taken")("index", raw(newest_->at.index))(
        "lsn", raw(newest_->at.lsn_next) - 1)("archives", newest_->archives.size())("new", made)(
        "hash", snapshot::to_hex(newest_->archives.back().hash).substr(0, 32))(
        "ms", (context_.now - began_at_).ns / 1'000'000);
    take_next();
}

/// One of the next snapshots may have it.
bool Compaction::is_to_come(const std::string& name) const {
    const auto number = [](const std::string& state) { return std::pair(state.size(), state); };
    if (snapshot::is_state_file_name(name)) return !newest_ || number(name) > number(newest_->state.name);
    return std::ranges::any_of(made_, [&](const auto& archive) { return archive.name() == name; });
}

/// Files of the snapshot in force aren't superseded.
void Compaction::keep_in_force() {
    std::sort(superseded_.begin(), superseded_.end());
    superseded_.erase(std::unique(superseded_.begin(), superseded_.end()), superseded_.end());
    if (newest_) std::erase_if(superseded_, [this](const std::string& name) { return newest_->needs(name); });
}

void Compaction::installed(const snapshot::SnapshotManifest& manifest) {
    CHECK(held());
    // Later ones stay: the log went on meanwhile.
    for (; target_ && target_->point.at.index <= manifest.at.index; take_next()) give_up(*target_);
    if (!target_) failures_ = 0, trouble_.clear();  // what failed isn't tried again
    if (newest_) {  // the installer names them too, but only if it can list the folder
        superseded_.push_back(newest_->state.name);
        superseded_.push_back(newest_name_);
        made_.insert(made_.end(), newest_->archives.begin(), newest_->archives.end());
    }
    for (const snapshot::ArchiveInfo& archive : made_) superseded_.push_back(archive.name());
    if (maker_) superseded_.push_back(snapshot::ArchiveWriter::kPartialName);
    made_.clear();
    maker_.reset();
    skipped_upto_ = {};
    newest_ = manifest;
    newest_name_ = manifest.name();
    revision_free_ = 0;
    released_ = was_released(manifest);
    note_state(newest_->at.index, newest_->state);
    keep_in_force();
    sweep_due_ = !superseded_.empty() || !came_back_.empty();
    reader_.set_archives(newest_->archives);
    drop_due_ = true;
}

/// The manifest on disk keeps the former size; a start looks (snapshot::note_file_sizes).
void Compaction::repaired(const snapshot::ArchiveInfo& archive) {
    if (!newest_) return;
    if (committing_) resized_.push_back(archive);
    take_size(archive);
    reader_.set_archives(newest_->archives);
    ++repairs_;
}

void Compaction::take_size(const snapshot::ArchiveInfo& archive) {
    const auto* known = snapshot::find_archive(newest_->archives, archive.first());
    if (known != nullptr && *known == archive)
        newest_->archives[static_cast<size_t>(known - newest_->archives.data())] = archive;
}

void Compaction::failed(const std::string& why) {
    maker_.reset();
    retry_at_ = context_.now + kCompactAgainAfter * (1 << std::min(failures_, kCompactAgainDoublings));
    ++failures_;
    keep_states(1);  // it may lack the room that they take
    sweep_due_ = true;
    complain(why);
}

void Compaction::complain(const std::string& why) {
    trouble_ = why;
    context_.log(LogLevel::warn, "snapshot_failed")("why", why)("failures", failures_)(
        "hint", "nothing is lost: the log is kept, and the snapshot is tried again");
}

}  // namespace raftd::daemon
