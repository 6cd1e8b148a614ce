#include "daemon/retention/eraser.h"

#include <algorithm>
#include <charconv>

#include "base/check.h"
#include "base/checksum.h"
#include "base/format.h"
#include "base/layout.h"
#include "base/uuid.h"
#include "daemon/retention/cleaner_report.h"
#include "wal/create.h"
#include "wal/segment_file.h"

namespace raftd::daemon {
namespace {

constexpr Duration kErasePollInterval = milliseconds(100), kEraseWaitInterval = seconds(1);
constexpr Backoff::Limits kEraseBackoff{kErasePollInterval, milliseconds(6400)};
constexpr uint32_t kEraseFailuresBeforeWarning = 6;
constexpr uint64_t kCatchUpMsMax = 60'000;
constexpr uint64_t kErasedFileBytesMax = 128;

}  // namespace

std::string Eraser::Erased::encode() const {
    const std::string numbers = fmt::format("{} {}", raw(purged_at), round);
    return fmt::format("{} {}\n", numbers, to_hex(checksum(as_bytes(numbers))));
}

Eraser::Erased Eraser::Erased::read(io::Files& files, const std::string& dir) {
    std::string text;
    if (io::read_file(files, layout::erased_file(dir), kErasedFileBytesMax, text).error != 0) return {};

    // Parse leniently, and then accept the text only if encoding the numbers reproduces it, checksum included.
    const char* end = text.data() + text.size();
    uint64_t index = 0, cleaned = 0;
    const char* space = std::from_chars(text.data(), end, index).ptr;
    if (space != end) std::from_chars(space + 1, end, cleaned);
    const Erased erased{Index{index}, cleaned};
    return text == erased.encode() ? erased : Erased{};
}

/// Removes the copies of stale segments that a repair or recycling failed to remove, and then records the purge.
struct Eraser::FinishJob {
    std::string dir;
    uint64_t first_clean_id;
    Erased erased;
    Result<void> result{};

    void run(io::Files& files) noexcept { result = finish(files); }
    Result<void> finish(io::Files& files) const {
        const std::string wal_dir = dir + "/wal";
        int err = 0;
        for (const std::string& name : files.list(wal_dir, err))
            if (wal::is_temp_segment_name(name) && name < wal::segment_name(first_clean_id))
                TRY_VOID(remove_temporary_file(files, wal_dir + "/" + name));
        if (err == 0) err = files.sync_dir(wal_dir).error;
        if (err != 0) return wal::io_error(wal_dir, "list", err);

        // The removals are durable now, so the purge may be recorded.
        err = io::write_file_atomically(files, dir, layout::kErasedFile, as_bytes(erased.encode())).error;
        return err == 0 ? Result<void>() : wal::io_error(layout::erased_file(dir), "write", err);
    }
};

Eraser::Eraser(Context& context, const Replica& replica, const Applier& applier, wal::Wal& wal, SnapshotFiles& files,
               WalLimiter& wal_limiter, const SnapshotInstaller& installer, const Repair& repair, KeyBuilder& keys)
    : Component(context),
      LogListener(context),
      replica_(replica),
      applier_(applier),
      state_(applier.state()),
      wal_(wal),
      files_(files),
      wal_limiter_(wal_limiter),
      installer_(installer),
      repair_(repair),
      keys_(keys),
      erased_(Erased::read(context.world.files, context.dir.path)),
      catching_up_since_(context.now) {}

void Eraser::on_applied(const EntryHeader& header, const state::ApplyResult& effects) {
    if (effects.topic_retention && state_.cleaning().erasure().purged_at == Index{header.index}) begin_purge(true);
}

void Eraser::begin_turn() {
    if (replica_.buffer().end().id() != end_.id()) {
        end_ = replica_.buffer().end();
        end_seen_at_ = context_.now;
    }

    // A fetched snapshot can bring erased records back, in which case the purge is repeated. The file `erased` need not
    // change, because it names its round of cleaning, and a restart detects an unfinished installation.
    if (may_have_older_files(erased_)) erased_ = {};
    if (purge_ && may_have_older_files({purge_->record.purged_at, purge_->record.purged_round}))
        purge_->is_snapshot_dir_clean = false;

    // Both values go to the leader in this member's trailers.
    context_.erased_index = erased_.purged_at;
    context_.erasure_progress = context_.counters.kept_bytes_written + keys_.erasure_progress();
    if (files_.current()) context_.erasure_progress += files_.current()->kept.size();

    // A purge that comes with a loaded or installed state may stand for earlier purges, whose time has run out.
    begin_purge(false);
    if (state_.cleaning().erasure().death_ms != LogTime{})
        death_seen_at_ = std::min(death_seen_at_, context_.now);
    else if (!purge_)
        death_seen_at_ = kNever;

    if (!purge_) return;
    // A request for a boundary lasts for one turn. advance() renews it if it is still needed.
    wal_limiter_.request_boundary(BoundaryUser::eraser, std::nullopt);
    // During a divergence, an operator may need the records to find the cause.
    if (!context_.stopping && context_.divergent_member().empty()) advance();
}

Instant Eraser::deadline() const {
    if (!purge_) return kNever;
    const bool is_waiting_for_log = purge_->is_snapshot_dir_clean && !is_forced() && wal_.has_stale_files();
    return context_.now + (is_waiting_for_log ? kEraseWaitInterval : kErasePollInterval);
}

/// Begins the state's last purge, unless that purge is finished or another one is in progress.
void Eraser::begin_purge(bool can_wait) {
    const state::ErasureRecord& record = state_.cleaning().erasure();
    if (purge_ || record.purged_at <= erased_.purged_at) return;

    // Step 3 is forced at one and a half times the delay after the first death, which leaves half a delay until the
    // deadline.
    const uint64_t delay_ms = erase_delay_ms();
    purge_ = {record, can_wait ? record.purged_death_ms + delay_ms + delay_ms / 2 : LogTime{}, context_.now,
              death_seen_at_};
    death_seen_at_ = kNever;
    if (!can_wait) catching_up_since_ = context_.now;
}

void Eraser::advance() {
    if (!purge_->has_stale_marks) {
        wal_.mark_files_stale();
        purge_->has_stale_marks = true;
    }

    if (is_job_running_ || context_.now < retry_at_) return;
    // The order of the steps ensures that a member that is stuck and restarts does not keep requesting snapshots.
    if (!purge_->is_snapshot_dir_clean) return list_snapshot_dir();
    if (wal_.has_stale_files() && is_forced())
        force_log();
    else if (!wal_.has_stale_files() && !keys_.is_erasing())
        finish_purge();
}

/// Returns true if another member's snapshot may have brought back the records of `purge`. They are on the disk from
/// the first fetched file on, even if the installation is canceled later.
bool Eraser::may_have_older_files(const Erased& purge) const {
    return !has_cleaned(purge.round) || installer_.may_fetch_older_than(purge.purged_at, purge.round);
}

/// Returns true while files arrive from other members. Such files may be needed before they are staged, and a
/// transfer that began before the purge could create an old file again.
bool Eraser::is_fetching() const {
    return installer_.progress() || context_.dir.was_installing || repair_.is_fetching_file();
}

void Eraser::list_snapshot_dir() {
    // Wait for a snapshot that includes the purge. If this member has missed the last boundary, it needs another one.
    const auto& current = files_.current();
    if (!current || current->at.index < purge_->record.purged_at)
        return wal_limiter_.request_boundary(BoundaryUser::eraser, applier_.missed_boundary());
    if (!has_cleaned(purge_->record.purged_round) || is_fetching()) return;
    // The archives before the purge's boundary must have left the manifest.
    if (current->archives.front().last() < purge_->record.purged_upto.first) return;

    is_job_running_ = true;
    files_.find_strays([this](const Result<SnapshotFiles::Strays>& strays) { on_list_done(strays); });
}

void Eraser::on_list_done(const Result<SnapshotFiles::Strays>& strays) {
    is_job_running_ = false;
    if (!strays) return retry_later(strays.error().message);
    // A transfer or an installation may have begun while the directory was listed, so the list may be outdated.
    if (is_fetching() || !has_cleaned(purge_->record.purged_round)) return;

    const std::string remaining = files_.delete_strays(*strays);
    purge_->is_snapshot_dir_clean = remaining.empty();
    if (remaining.empty()) return keys_.begin_erasure();
    retry_later("snapshot/" + remaining + " is in use by a backup or a transfer, or cannot be removed");
}

/// Requests at most one archive boundary. The leader ignores the request once another archive has ended, and that
/// archive covers the stale segments, because this member has applied their entries.
void Eraser::force_log() {
    CHECK(purge_->is_snapshot_dir_clean);
    wal_.leave_stale_files();
    const std::optional<Index> end = wal_.stale_end();
    if (!end || *end <= wal_.base().index) return;

    // The stale segments can go once a snapshot covers them. If no archive ends after them yet, one has to be ended.
    const Index boundary = state_.archives().open_first() - 1;
    if (*end <= files_.current()->at.index)
        wal_limiter_.drop_covered_segments();
    else if (boundary < *end && *end <= state_.applied())
        wal_limiter_.request_boundary(BoundaryUser::eraser, boundary);
}

void Eraser::finish_purge() {
    CHECK(purge_->has_stale_marks && purge_->is_snapshot_dir_clean);
    CHECK(!wal_.has_stale_files());

    is_job_running_ = true;
    const Erased erased{purge_->record.purged_at, purge_->record.purged_round};
    auto job = std::make_unique<FinishJob>(FinishJob{context_.dir.path, wal_.first_clean_id(), erased});
    context_.world.worker.submit(io::WorkQueue::snapshot, std::move(job), [this](std::unique_ptr<FinishJob> done) {
        is_job_running_ = false;
        if (!done->result) return retry_later(done->result.error().message);
        erased_ = done->erased;
        context_.log(LogLevel::info, "erased")("index", raw(erased_.purged_at))(
            "first_index", raw(purge_->record.purged_upto.first))("ms", (context_.now - purge_->started_at).ms());
        // A later purge may have been applied in the meantime.
        purge_.reset();
        begin_purge(false);
    });
}

void Eraser::retry_later(std::string_view reason) {
    retry_at_ = context_.now + purge_->backoff.fail(kEraseBackoff);
    if (purge_->backoff.failures() == kEraseFailuresBeforeWarning)
        context_.log(LogLevel::warn, "erasure_delayed")("message", reason)("hint", "erasure will be retried");
}

bool Eraser::is_forced() const {
    const uint64_t wait_ms = erase_delay_ms() / 2;  // applies if log time stands still
    const bool is_due = log_time_ms() >= purge_->force_at_ms || has_elapsed(purge_->started_at, wait_ms);
    return state_.cleaning().erasure().erase_requested > erased_.purged_at || is_due;
}

bool Eraser::has_elapsed(Instant since, uint64_t ms) const {
    return since != kNever && context_.now - since > milliseconds(static_cast<int64_t>(ms));
}

/// Estimates the log time. An error only shifts the erasure of records that are already deleted.
LogTime Eraser::log_time_ms() const {
    return end_.timestamp_ms + static_cast<uint64_t>((context_.now - end_seen_at_).ms());
}

uint64_t Eraser::erase_delay_ms() const {
    return static_cast<uint64_t>(CleaningDelays(context_.options.settings.snapshot.clean_delay).erase.ms());
}

void Eraser::add_alarms(std::vector<std::string>& alarms) const {
    const state::ErasureRecord& record = state_.cleaning().erasure();
    const uint64_t delay_ms = erase_delay_ms();
    const auto is_overdue = [&](LogTime death_ms) {
        return death_ms != LogTime{} && log_time_ms() > death_ms + 2 * delay_ms;
    };

    // A member that has just started or learned of old purges gets some time to catch up.
    if (context_.now < catching_up_since_ + milliseconds(static_cast<int64_t>(std::min(delay_ms, kCatchUpMsMax))))
        return;

    // An erasure must be complete within twice the delay. The monotonic clock counts too, in case log time stands
    // still.
    const bool is_start_overdue = is_overdue(record.death_ms) || has_elapsed(death_seen_at_, 2 * delay_ms);
    const bool is_purge_overdue =
        purge_ && (is_overdue(purge_->record.purged_death_ms) || is_overdue(record.purged_death_ms) ||
                   has_elapsed(purge_->death_seen_at, 2 * delay_ms));
    if (is_start_overdue || is_purge_overdue) alarms.push_back(format_alarm(AlarmKind::erasure_overdue));
}

bool Eraser::check_invariants() const {
    CHECK_IMPLIES(is_job_running_, purge_.has_value());
    if (!purge_) return true;
    CHECK_LT(erased_.purged_at, purge_->record.purged_at);
    CHECK_IMPLIES(purge_->is_snapshot_dir_clean, purge_->has_stale_marks && files_.current() != nullptr);
    return true;
}

}  // namespace raftd::daemon
