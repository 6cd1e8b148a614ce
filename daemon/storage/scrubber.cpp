#include "daemon/storage/scrubber.h"

#include <algorithm>

#include "base/check.h"
#include "base/random.h"
#include "daemon/storage/repair.h"
#include "snapshot/archive_reader.h"

namespace raftd::daemon {
namespace {

constexpr uint64_t kVerifyStepBytes = 2u << 20;
constexpr int64_t kScrubSlowdownMax = 8;  // reached when the log syncs continuously
constexpr uint32_t kStateTriesMax = 3;
constexpr Duration kScrubInterval = seconds(3600), kSimulatedScrubInterval = seconds(5);
constexpr Duration kReportLifetime = seconds(60);

/// Returns those of `files` that reach the record `from`.
std::span<const snapshot::ArchiveInfo> skip_files_before(std::span<const snapshot::ArchiveInfo> files, Lsn from) {
    const auto is_before = [from](const snapshot::ArchiveInfo& file) { return file.end.lsn_next <= from; };
    return {std::ranges::partition_point(files, is_before), files.end()};
}

/// Returns the start of a random file of `manifest` if its files have more than `bytes_min`, and otherwise LSN 1.
Lsn choose_random_start(const SharedManifest& manifest, uint64_t bytes_min, uint64_t seed) {
    uint64_t bytes = 0;
    for (size_t i = 0; manifest && i < manifest->file_count(); ++i) bytes += manifest->file(i).content_bytes;
    if (bytes <= bytes_min) return Lsn{1};
    return manifest->file(Random(seed).below(manifest->file_count())).before.lsn_next;
}

}  // namespace

/// Verifies the next few frames of an archive. The job is resubmitted until the archive is complete.
struct Scrubber::ArchiveJob {
    std::string dir;
    snapshot::ArchiveInfo archive;
    snapshot::ContentVerifier verifier;
    size_t frame = 0;  // the next frame to read
    // Results:
    bool complete = false, missing = false;
    uint64_t bytes = 0, entries = 0;  // read in this step
    LogPoint at;                      // the end of the verified entries
    std::optional<Error> error;

    void run(io::Files& files) noexcept {
        bytes = entries = 0;
        auto result = read(files);
        if (result) return;
        missing = result.error().code == Errc::not_found;
        error = result.error();
    }
    Result<void> read(io::Files& files) {
        TRY(reader, snapshot::ArchiveReader::open(files, dir, archive));
        for (; frame < reader.frames().size() && bytes < kVerifyStepBytes; ++frame) {
            at = reader.frames()[frame].before;
            TRY(content, reader.read_frame(frame));
            verifier.add(content);
            bytes += content.size();
            entries += reader.frame_end(frame).index - at.index;
            at = reader.frame_end(frame);
        }

        // The hash covers the entire file, so a mismatch cannot be located and is reported at the file's start.
        complete = frame == reader.frames().size();
        if (!complete) return {};
        const Result<void> verified = verifier.finish(reader);
        if (!verified) at = archive.before;
        return verified;
    }
};

struct Scrubber::StateJob {
    std::string dir;
    snapshot::StateFileInfo info;
    state::StateLimits limits;
    // Results:
    Index at{};
    uint64_t digest = 0;
    std::optional<Error> error;

    void run(io::Files& files) noexcept {
        auto result = read(files);
        if (!result) error = result.error();
    }
    Result<void> read(io::Files& files) {
        TRY(file, snapshot::StateFile::open(files, dir, info));
        TRY(state, state::State::load(limits, file));
        at = state.applied();
        digest = state.digest();
        return {};
    }
};

Scrubber::Scrubber(Context& context, wal::Wal& wal, LogReader& reader, const SnapshotFiles& files, Repair& repair)
    : Component(context), wal_(wal), reader_(reader), files_(files), repair_(repair) {}
Scrubber::~Scrubber() = default;

void Scrubber::begin_verify(uint64_t run, Lsn from, Index upto) {
    CHECK(!is_running() || background_);
    // A read of the canceled scrub may still be in flight.
    discard_ = in_flight_;
    background_ = false;
    report_ = {};
    report_.run = run;
    start(from, upto);
    context_.log(LogLevel::info, "verify_started")("archives", kept_.size() + archives_.size())("upto", raw(upto));
}

uint64_t Scrubber::rate() const {
    const uint64_t configured = context_.options.settings.log.scrub_rate;
    return background_ && configured != 0 ? std::min(configured, kBytesPerSecond) : kBytesPerSecond;
}

/// Starts a background scrub when one is due, and cancels it if scrubbing has been disabled.
void Scrubber::schedule_scrub() {
    const bool disabled = context_.options.settings.log.scrub_rate == 0;
    if (disabled && is_background_run()) {
        discard_ = in_flight_;
        stage_ = Stage::idle;
    }

    if (disabled || is_running() || in_flight_) return;
    if (next_scrub_at_ == Instant{})
        next_scrub_at_ = context_.now + scrub_interval() / 60;  // the first scrub runs soon after startup
    if (context_.now < next_scrub_at_) return;

    // If restarts or requested runs keep interrupting a long scrub, a fixed start would leave the later files unread.
    const bool has_finished_scrub = background_ && report_.done;
    background_ = true;
    report_ = {};
    const uint64_t interval_bytes = rate() * static_cast<uint64_t>(scrub_interval().ns / seconds(1).ns);
    const uint64_t seed = context_.world.seed ^ static_cast<uint64_t>(context_.now.ns);
    start(has_finished_scrub ? Lsn{1} : choose_random_start(files_.current(), interval_bytes, seed), reader_.durable());
}

Duration Scrubber::scrub_interval() const {
    return context_.options.simulated ? kSimulatedScrubInterval : kScrubInterval;
}

Instant Scrubber::deadline() const {
    if (is_running()) return in_flight_ ? kNever : std::max(next_read_at_, context_.now);
    const bool disabled = context_.options.settings.log.scrub_rate == 0 || in_flight_;
    return disabled ? kNever : std::max(next_scrub_at_, context_.now);
}

void Scrubber::start(Lsn from, Index upto) {
    repaired_files_.clear();
    report_.upto = upto;
    from_ = from;

    archive_job_.reset();
    manifest_ = files_.current() ? files_.current() : share_manifest({});
    files_end_ = manifest_->at.index;
    kept_ = skip_files_before(manifest_->kept, from);
    archives_ = skip_files_before(manifest_->archives, from);

    // The total serves only to report progress.
    for (const auto& file : kept_) report_.entries_total += file.last() - file.before.index;
    if (!archives_.empty()) report_.entries_total += archives_.back().last() - archives_.front().before.index;
    if (upto > wal_.base().index) report_.entries_total += upto - wal_.base().index;

    stage_ = Stage::archives;
    state_tries_ = 0;
    next_read_at_ = throttled_at_ = context_.now;
    sync_time_ = context_.sync_time;
}

void Scrubber::end_turn() {
    schedule_scrub();
    if (!is_running() || in_flight_ || context_.now < next_read_at_) return;
    switch (stage_) {
        case Stage::archives: return unread_files().empty() ? begin_segments() : read_archive();
        case Stage::segments: return read_segments();
        case Stage::state: return read_state();
        case Stage::idle: return;
    }
}

/// Marks the read as finished. Returns true if its result belongs to a canceled run.
bool Scrubber::discard_if_stale() {
    in_flight_ = false;
    return std::exchange(discard_, false);
}

void Scrubber::read_archive() {
    if (!archive_job_) {
        archive_job_ = std::make_unique<ArchiveJob>();
        archive_job_->dir = context_.dir.path + "/snapshot";
        archive_job_->archive = unread_files().front();
        archive_job_->at = unread_files().front().before;
    }

    in_flight_ = true;
    context_.world.worker.submit(io::WorkQueue::read, std::move(archive_job_),
                                 [this](std::unique_ptr<ArchiveJob> done) {
                                     if (discard_if_stale()) return;
                                     archive_job_ = std::move(done);
                                     on_archive_read(*archive_job_);
                                 });
}

void Scrubber::on_archive_read(ArchiveJob& job) {
    report_.entries += job.entries;
    throttle(job.bytes);

    // An error is no corruption if the file has left the snapshot in the meantime.
    if (job.error && !files_.current()->needs_file(job.archive.name()))
        return continue_with_replacements(job.archive.first());
    if (job.error && (!job.missing || files_.is_live_file(job.archive.name())))  // a job may be removing the file
        report_corruption(
            {"snapshot/" + job.archive.name(), job.error->message, job.at.index + 1, {}, job.at.lsn_next});

    if (!job.complete && !job.error) return;
    ++report_.archives;
    unread_files() = unread_files().subspan(1);
    archive_job_.reset();
}

/// Continues at the entry `first` with the files of the current snapshot, because a trim, the cleaner or an
/// installation has removed the file that was being read.
void Scrubber::continue_with_replacements(Index first) {
    archive_job_.reset();
    manifest_ = files_.current();
    kept_ = skip_files_before(snapshot::find_overlapping(manifest_->kept, first, files_end_), from_);
    archives_ = skip_files_before(snapshot::find_overlapping(manifest_->archives, first, files_end_), from_);
}

void Scrubber::begin_segments() {
    stage_ = Stage::segments;
    manifest_.reset();
    next_ = {};  // unknown, so read_segments() looks up from_ by LSN
    before_next_.reset();
    skip_entries_ = 0;
    // Truncations before this point do not concern this run.
    (void)wal_.truncated_since(truncations_seen_);
    if (from_ > wal_.base().lsn_next) return;
    next_ = wal_.base().index + 1;
    before_next_ = wal_.base();
}

void Scrubber::read_segments() {
    if (next_ > report_.upto) {
        stage_ = Stage::state;
        return;
    }

    in_flight_ = true;
    const bool by_lsn = next_ == Index{};
    reader_.read_from_files({by_lsn ? wal::ReadRequest::By::lsn : wal::ReadRequest::By::index,
                             by_lsn ? raw(from_) : raw(next_), kVerifyStepBytes, report_.upto},
                            ReadFrom::segments, [this](const wal::ReadResult& result) { on_read_done(result); });
}

/// Returns true if the log was truncated since the last call. If so, forgets corruption in the truncated
/// range and rewinds to read the replacement entries. Reading only committed entries would not avoid this
/// case, because a member does not know the commit index after a restart.
bool Scrubber::handle_truncation() {
    const std::optional<Index> truncated_at = wal_.truncated_since(truncations_seen_);
    if (!truncated_at) return false;

    auto& corruptions = report_.corruptions;
    const size_t before = corruptions.size();
    std::erase_if(corruptions, [&](const Corruption& corruption) {
        return corruption.first >= *truncated_at && !corruption.file.starts_with("snapshot/");
    });

    if (stage_ != Stage::segments || next_ < *truncated_at) return true;
    if (corruptions.size() != before) skip_entries_ = 0;  // the range being skipped no longer exists
    next_ = *truncated_at;
    before_next_.reset();
    return true;
}

/// Checks the result of reading the log at `next_`, reports any corruption, and chooses where the scrub continues.
void Scrubber::on_read_done(const wal::ReadResult& result) {
    if (discard_if_stale() || !is_running()) return;
    // After a truncation, the result may describe entries that no longer exist.
    if (handle_truncation()) return throttle(kVerifyStepBytes);

    // A successful read ends any corrupt range. Otherwise it must continue the chain of the previous read.
    if (result.code == wal::ReadCode::ok) {
        if (skip_entries_ != 0) end_corruption_at(result.first - 1);
        if (before_next_ && skip_entries_ == 0 && result.before != *before_next_)
            report_corruption({context_.relative_path(wal_.path_of_entry(result.first)),
                               "the hash chain is broken between this entry and the previous one", result.first,
                               result.first, before_next_->lsn_next});

        skip_entries_ = 0;
        EntryCursor cursor(result.entries.view());
        while (const EntryHeader* header = cursor.next()) before_next_ = point_after(*header);
        report_.entries += result.last - result.first + 1;
        next_ = result.last + 1;
        return throttle(result.file_bytes);
    }

    // A failed read is charged as a full step, so that errors cannot make the scrub spin.
    throttle(kVerifyStepBytes);
    if (result.code == wal::ReadCode::discarded) {  // segments were dropped concurrently
        if (next_ > wal_.base().index) {            // or a new leader truncated the log
            stage_ = Stage::state;
            return;
        }
        next_ = wal_.base().index + 1;
        before_next_.reset();
        return;
    }
    if (result.code == wal::ReadCode::past_end) {
        stage_ = Stage::state;
        return;
    }

    if (next_ == Index{}) {  // the LSN lookup failed; read by index to locate the corruption
        next_ = std::max(result.first, wal_.base().index + 1);
        return;
    }

    // Only the first failure of a corrupt range is reported. Its end is filled in when a read succeeds again.
    if (skip_entries_ == 0)
        report_corruption({context_.relative_path(wal_.path_of_entry(next_)), result.message, next_, next_,
                           before_next_ ? before_next_->lsn_next : from_});
    skip_corruption(next_);
}

/// Skips ahead exponentially, but not beyond the start of the next segment. After corruption, entries are
/// readable again from the segment's next mark or in the next segment.
void Scrubber::skip_corruption(Index corrupt) {
    skip_entries_ = skip_entries_ == 0 ? 1 : skip_entries_ * 2;
    const std::string segment = wal_.path_of_entry(corrupt);
    Index low = corrupt;
    next_ = std::min(corrupt + skip_entries_, report_.upto + 1);
    before_next_.reset();

    // The jump has left the segment or the range to verify, so a binary search finds the first entry after them.
    if (next_ <= report_.upto && wal_.path_of_entry(next_) == segment) return;
    while (next_ - low > 1) {
        const Index middle = low + (next_ - low) / 2;
        if (wal_.path_of_entry(middle) == segment)
            low = middle;
        else
            next_ = middle;
    }
    if (next_ > report_.upto) end_corruption_at(report_.upto);
}

void Scrubber::end_corruption_at(Index last) {
    if (report_.corruptions.size() < kCorruptionsMax) report_.corruptions.back().last = last;
}

void Scrubber::read_state() {
    const auto& newest = files_.current();
    // New snapshots may keep replacing the file, so the number of attempts is limited.
    if (!newest || state_tries_ == kStateTriesMax) return finish();
    ++state_tries_;

    auto job = std::make_unique<StateJob>();
    job->dir = context_.dir.path + "/snapshot";
    job->info = newest->state;
    job->limits = context_.options.state_limits;
    in_flight_ = true;
    context_.world.worker.submit(io::WorkQueue::verify, std::move(job), [this](std::unique_ptr<StateJob> done) {
        if (!discard_if_stale()) on_state_read(*done);
    });
}

void Scrubber::on_state_read(StateJob& job) {
    if (job.error && !files_.is_live_file(job.info.name)) return;  // superseded; retry with the new file
    if (job.error) {
        report_corruption({"snapshot/" + job.info.name, job.error->message, {}, {}, {}});
    } else {
        report_.state_index = job.at;
        report_.state_digest = job.digest;
    }
    finish();
}

void Scrubber::report_corruption(Corruption corruption) {
    context_.log(LogLevel::error, "verify_corruption")("file", corruption.file)("entry", raw(corruption.first))(
        "message", corruption.message);
    if (background_) ++context_.counters.scrub_corruptions;
    if (corruption.file.starts_with("snapshot/")) corrupt_files_.push_back(corruption.file.substr(9));
    if (report_.corruptions.size() < kCorruptionsMax) report_.corruptions.push_back(std::move(corruption));
}

void Scrubber::begin_turn() {
    std::vector<std::string> resolved = repair_.take_repaired_files();
    for (const std::string& name : std::exchange(corrupt_files_, {})) {
        repair_.report_corrupt_file(name);
        if (!repair_.is_repairing(name)) resolved.push_back("snapshot/" + name);  // replaced since it was read
    }

    // If a file is repaired during a run, finish() must not raise its alarm again.
    for (const std::string& file : resolved) {
        std::erase(alarms_, file);
        if (is_running()) repaired_files_.push_back(file);
    }

    if (alarms_.empty()) return;
    const std::string first = wal_.path_of_entry(wal_.base().index + 1);  // empty if the log is empty
    const std::string oldest = context_.relative_path(first);
    std::erase_if(alarms_,
                  [&](const std::string& file) {  // clear the alarms of dropped segments
                      return file.starts_with("wal/") && (first.empty() || file < oldest);
                  });
}

void Scrubber::throttle(uint64_t bytes) {
    report_.bytes += bytes;
    if (background_) context_.counters.scrub_bytes += bytes;
    if (background_ && report_.entries_total != 0)
        context_.counters.scrub_percent = std::min<uint64_t>(report_.entries * 100 / report_.entries_total, 100);

    // Disk reads delay appends, so a background scrub slows down while the log is busy.
    const Duration elapsed = context_.now - std::exchange(throttled_at_, context_.now);
    const Duration sync_time = context_.sync_time - std::exchange(sync_time_, context_.sync_time);
    const int64_t slowdown =
        background_ ? 1 + kScrubSlowdownMax * std::min(sync_time, elapsed).ns / (elapsed.ns + 1) : 1;
    next_read_at_ = context_.now + Duration{static_cast<int64_t>(bytes * 1'000'000'000 / rate())} * slowdown;
}

void Scrubber::finish() {
    (void)handle_truncation();
    stage_ = Stage::idle;
    report_.done = true;

    const bool is_partial = from_ > Lsn{1};
    if (!is_partial) alarms_.clear();  // a run says nothing about the files that it has skipped
    for (const Corruption& corruption : report_.corruptions)
        if (std::ranges::count(repaired_files_, corruption.file) == 0) alarms_.push_back(corruption.file);
    std::sort(alarms_.begin(), alarms_.end());
    alarms_.erase(std::unique(alarms_.begin(), alarms_.end()), alarms_.end());

    if (!background_) {
        // Give the client time to fetch a requested run's report before the next scrub overwrites it.
        next_scrub_at_ = std::max(next_scrub_at_, context_.now + kReportLifetime);
    } else if (!is_partial) {  // after a partial scrub, a complete one is due at once
        ++context_.counters.scrub_passes;
        next_scrub_at_ = context_.now + scrub_interval();
    }

    context_.log(LogLevel::info, background_ ? "scrub_done" : "verify_done")("entries", report_.entries)(
        "bytes", report_.bytes)("archives", report_.archives)("corruptions", report_.corruptions.size());
}

void Scrubber::add_alarms(std::vector<std::string>& alarms) const {
    // Repair raises the same alarm for a file that it cannot replace.
    for (const std::string& file : alarms_) {
        std::string alarm = format_alarm(AlarmKind::corrupt, file);
        if (std::ranges::find(alarms, alarm) == alarms.end()) alarms.push_back(std::move(alarm));
    }
}

bool Scrubber::check_invariants() const {
    CHECK_IMPLIES(discard_, in_flight_);
    CHECK_IMPLIES(is_running(), !report_.done);
    CHECK_IMPLIES(stage_ == Stage::archives, manifest_ != nullptr);
    CHECK_IMPLIES(archive_job_ != nullptr, !kept_.empty() || !archives_.empty());
    return true;
}

}  // namespace raftd::daemon
