#include "daemon/retention/cleaner.h"

#include <fmt/chrono.h>

#include <algorithm>

#include "base/check.h"
#include "base/format.h"
#include "base/os_error.h"
#include "snapshot/cleaning_round.h"

namespace raftd::daemon {
namespace {

constexpr Backoff::Limits kCleaningBackoff{seconds(1), seconds(64)};
constexpr uint64_t kRevisionBytes = 1u << 30;  // of sources; bounds the work that a crash undoes
/// A round pauses only while it has read this many times as much as was archived, so that it keeps up with appends.
constexpr uint64_t kCleaningLead = 2;
constexpr size_t kHintedTopicBytes = 200;  // keeps a hint within an event; later attempts name the other topics

/// Returns the entry that a snapshot must include before `plan` can be finished without CleaningProgress::readable_at.
/// The last archive is never cleaned, so that archive must follow `upto`.
Index snapshot_needed_by(const state::CleaningPlan& plan) { return std::max(plan.index, plan.upto.first); }

/// Explains how to get past the unreadable `file`. It is dropped unread once every floor has passed it, including the
/// floors of topics that only have records before and after it.
std::string unreadable_file_hint(const state::State& state, const snapshot::ArchiveInfo& file) {
    bool needs_log_trim = false;
    std::string topics;
    state.visit_floors([&](const state::TopicFloor& floor, const auto&) {
        if (!floor.can_be_live_in(file.before.lsn_next, file.end.lsn_next)) return;
        if (floor.topic == kNoTopic)
            needs_log_trim = true;
        else if (topics.size() < kHintedTopicBytes)
            topics += (topics.empty() ? "" : ", ") + std::string(state.topics().describe(floor.topic)->name);
    });

    std::string hint =
        fmt::format("if no member has an intact {}, copy it from a backup into data/snapshot/", file.name());
    if (!needs_log_trim && topics.empty()) return hint;
    hint += ", or give up the records up to its end";
    if (needs_log_trim) hint += fmt::format("; run raftctl trim --before {}", file.end.lsn_next);
    if (topics.empty()) return hint;

    const uint64_t after_ms = raw(file.end.timestamp_ms) + 1;
    return hint + fmt::format(
                      "; for each TOPIC in ({}), run raftctl trim --topic TOPIC --before @{:%FT%T}.{:03}Z; if the next "
                      "attempt names a topic again, trim one more record from it",
                      topics, fmt::gmtime(static_cast<std::time_t>(after_ms / 1000)), after_ms % 1000);
}

}  // namespace

/// Performs one step. The same object serves all steps of a round, and collects their results until a revision.
struct Cleaner::StepJob {
    snapshot::CleaningOptions options;
    state::SharedPlan plan;
    SharedManifest manifest;
    state::Floors floors;
    std::unique_ptr<snapshot::CleaningRound> round;

    std::vector<snapshot::Replacement> replacements;  // not published yet
    uint64_t source_bytes = 0, new_bytes = 0;         // of `replacements`

    // The outcome of the last step
    snapshot::CleaningRound::Step step;
    std::vector<std::string> new_names;  // the files that have to be protected until they are published
    std::optional<Error> error;

    void run(io::Files& files) noexcept {
        if (!round) round = std::make_unique<snapshot::CleaningRound>(options, plan, *manifest);

        step = {};
        new_names.clear();
        Result<snapshot::CleaningRound::Step> result = round->step(files, floors);
        if (!result) {
            error = result.error();
            return;
        }
        step = std::move(*result);
        for (snapshot::Replacement& replacement : std::exchange(step.replacements, {})) collect(std::move(replacement));
    }
    void collect(snapshot::Replacement replacement) {
        for (const snapshot::ArchiveInfo& source : replacement.sources) source_bytes += source.content_bytes;
        if (replacement.file && !snapshot::contains_archive(replacement.sources, *replacement.file)) {
            new_names.push_back(replacement.file->name());
            new_bytes += replacement.file->content_bytes;
        }
        replacements.push_back(std::move(replacement));
    }
};

/// Frees the memory of a round, which takes too long for the loop thread, and removes the round's partial file.
struct Cleaner::DiscardJob {
    std::string dir;
    std::unique_ptr<snapshot::CleaningRound> round;

    void run(io::Files& files) noexcept {
        round.reset();
        (void)remove_temporary_file(files, dir + "/" + snapshot::CleaningRound::kTempName);
    }
};

/// The loop thread's view of the round in progress.
struct Cleaner::Round {
    state::SharedPlan plan;
    std::unique_ptr<StepJob> job;  // null while a step runs
    bool is_publishing = false;
    std::set<std::string> unpublished;      // verified files
    std::optional<std::string> unverified;  // a file that has its final name, and is being checked
    std::optional<Error> error;
    bool has_last_step = false, is_complete = false, is_finished = false;

    Instant started_at{}, next_step_at{};
    uint64_t archived_bytes_at_start = 0;
    Duration sync_time_at_step{};
    uint64_t read_bytes = 0, written_bytes = 0, written_files = 0;

    bool is_idle() const { return job != nullptr && !is_publishing; }
    bool has_more_steps() const { return !has_last_step && !error; }
};

Cleaner::Cleaner(Context& context, const Applier& applier, LogReader& reader, SnapshotFiles& files,
                 const Snapshotter& snapshotter, WalLimiter& wal_limiter)
    : Component(context),
      Writer(files),
      applier_(applier),
      state_(applier.state()),
      reader_(reader),
      files_(files),
      snapshotter_(snapshotter),
      wal_limiter_(wal_limiter) {}
Cleaner::~Cleaner() = default;

void Cleaner::end_turn() {
    if (!state_.has_plan()) return;

    // A pin keeps the files that a round has replaced, so transfers lose their pins when space runs out. A full disk
    // stops appends, which is worse than a transfer that has to start again.
    if (context_.world.disk.free_bytes() < context_.options.settings.log.disk_free_min) files_.revoke_transfer_pins();
    if (is_disk_tight()) files_.revoke_idle_transfer_pins();
    request_snapshot();

    // The round's view of the files is outdated after an installation, an adoption or a repair.
    if (round_ && round_->is_idle() && last_attempt_.foreign_changes != files_.foreign_change_count()) end_round();

    if (files_.is_busy() || snapshotter_.is_pause_requested() || context_.stopping) return;
    if (!round_) begin_round();
    if (round_) continue_round();
}

Instant Cleaner::deadline() const {
    const Instant at = round_ ? round_->next_step_at : retry_at_;
    return at > context_.now ? at : kNever;  // otherwise the cleaner waits for an event
}

void Cleaner::add_alarms(std::vector<std::string>& alarms) const {
    if (blocked_errno_) alarms.push_back(format_alarm(AlarmKind::cleaning_blocked, format_errno(*blocked_errno_)));
}

CleanerReport Cleaner::report() const {
    const snapshot::CleaningProgress progress = files_.cleaning();
    return {progress.finished, progress.digest, blocked_errno_.has_value(), last_duration_, recurring_bytes_};
}

bool Cleaner::is_writing(const std::string& name) const {
    if (!round_) return false;
    return name == snapshot::CleaningRound::kTempName || name == round_->unverified ||
           round_->unpublished.contains(name);
}

bool Cleaner::is_disk_tight() const {
    const uint64_t free = context_.world.disk.free_bytes();
    const uint64_t available = free - std::min(free, context_.options.settings.log.disk_free_min);
    return is_tight(available, state_.limits().archive.bytes);
}

/// Returns true if `plan`, which may be null, is unfinished, and no later plan or state has shaped the files.
bool Cleaner::can_run(const state::SharedPlan& plan) const {
    const snapshot::CleaningProgress progress = files_.cleaning();
    if (!plan || state_.applied() < progress.readable_at) return false;
    return plan->round > progress.finished && plan->round >= progress.started;
}

Cleaner::Attempt Cleaner::attempt_of(const state::CleaningPlan& plan) const {
    return {plan.round, files_.current()->at.index, files_.foreign_change_count()};
}

/// Asks for an archive boundary if no snapshot is coming that would let the round finish, or that would reset
/// `readable_at`.
void Cleaner::request_snapshot() {
    const state::SharedPlan& plan = state_.cleaning().plan();
    Index needed = can_run(plan) ? snapshot_needed_by(*plan) : Index{};
    if (const Index readable_at = files_.cleaning().readable_at; readable_at <= state_.applied())
        needed = std::max(needed, readable_at);

    const Index snapshot_at = files_.current() ? files_.current()->at.index : Index{};
    const Index boundary = state_.archives().open_first() - 1;
    const bool is_coming = needed <= boundary && !applier_.missed_boundary();
    const bool lacks_boundary = snapshot_at < needed && !is_coming;
    wal_limiter_.request_boundary(BoundaryUser::cleaner, lacks_boundary ? std::optional(boundary) : std::nullopt);
}

/// Returns the plan to run now, or nullptr. Prefers the applied plan. The exception is a member whose snapshots lag:
/// it runs the plan that it has been waiting for, because it might never catch up with the newest one.
state::SharedPlan Cleaner::choose_plan() {
    const state::SharedPlan& applied = state_.cleaning().plan();
    if (!can_run(waiting_plan_)) waiting_plan_.reset();
    if (!can_run(applied)) return nullptr;

    // A round normally waits for a snapshot that includes its plan. It starts early if the disk is tight or snapshots
    // fail, because that snapshot may need the space that the round frees.
    const Index snapshot_at = files_.current()->at.index;
    const bool can_wait = !is_disk_tight() && snapshotter_.last_error().empty();
    if (snapshot_at >= snapshot_needed_by(*applied) || !can_wait) return applied;
    if (!waiting_plan_) waiting_plan_ = applied;
    return snapshot_at >= snapshot_needed_by(*waiting_plan_) ? waiting_plan_ : nullptr;
}

/// Starts a round if a plan can run, and either its inputs have changed since the last attempt or a retry is due.
void Cleaner::begin_round() {
    // A round keeps obsolete files from being deleted, so those go first.
    if (!files_.current() || files_.is_garbage_collection_due()) return;

    // Without a plan to retry, an earlier failure no longer matters.
    if (!can_run(state_.cleaning().plan())) unblock();
    const state::SharedPlan plan = choose_plan();
    if (!plan) return;

    // A round with the same inputs as the last one would change nothing, so it is repeated only when a retry is due.
    Attempt attempt = attempt_of(*plan);
    if (blocked_errno_) attempt.snapshot_at = last_attempt_.snapshot_at;  // snapshots must not defeat the backoff
    if (attempt == last_attempt_ && context_.now < retry_at_) return;
    last_attempt_ = attempt_of(*plan);  // not `attempt`, which may have the old snapshot_at
    retry_at_ = kNever;
    waiting_plan_.reset();  // a later plan may now wait for its snapshot; see choose_plan()

    // block_weight_max determines where blocks end, so all members must derive it in the same way.
    auto job = std::make_unique<StepJob>();
    job->options = {.dir = context_.dir.path + "/snapshot",
                    .compression = static_cast<int>(context_.options.settings.snapshot.compression),
                    .keys_max = context_.options.state_limits.topic_retention.compacted_keys_max,
                    .block_weight_max = state_.limits().archive.bytes / 2};
    job->plan = plan;
    job->manifest = files_.current();
    job->floors = state_.collect_floors();  // floors only rise, so these stay valid for the entire round
    round_ = std::make_unique<Round>();
    round_->plan = plan;
    round_->job = std::move(job);
    round_->started_at = context_.now;
    round_->next_step_at = context_.now;
    round_->archived_bytes_at_start = context_.counters.archived_bytes;
    files_.begin_round();
}

void Cleaner::continue_round() {
    CHECK(round_->is_idle());
    if (is_revision_due()) return publish();
    if (!round_->has_more_steps()) return end_round();
    if (context_.now >= round_->next_step_at) submit_step();
}

void Cleaner::submit_step() {
    round_->sync_time_at_step = context_.sync_time;
    files_.begin_step();
    context_.world.worker.submit(io::WorkQueue::snapshot, std::move(round_->job),
                                 [this](std::unique_ptr<StepJob> done) { on_step_done(std::move(done)); });
}

/// Records what a step of the round has done, and sets the time of the next step.
void Cleaner::on_step_done(std::unique_ptr<StepJob> job) {
    files_.end_step();
    Round& round = *round_;
    const snapshot::CleaningRound::Step& step = job->step;
    round.unpublished.insert(job->new_names.begin(), job->new_names.end());
    round.unverified = job->round->unverified_name();
    round.written_files += job->new_names.size();
    round.read_bytes += step.read_bytes;
    round.written_bytes += step.written_bytes;
    context_.counters.kept_bytes_written += step.written_bytes;
    round.has_last_step = step.is_last;
    round.is_complete = step.is_last && job->round->is_complete();
    round.error = job->error;

    // A source that cannot be read is handed to the repair, unless it has left the snapshot anyway.
    if (const auto& source = job->round->failed_source(); job->error && source && files_.is_live_file(source->name())) {
        reader_.corrupt_files().insert(source->name());
        round.error->hint = unreadable_file_hint(state_, *source);
    }

    // Pause between steps in proportion to the time that the log has spent in syncs, so that cleaning does not slow
    // appends. The pause is omitted if the round is falling behind, or if space is short.
    const uint64_t archived_bytes = context_.counters.archived_bytes - round.archived_bytes_at_start;
    const bool can_pause = round.read_bytes >= kCleaningLead * archived_bytes && !is_disk_tight();
    const Duration pause = ArchiveThrottle::full_pause(context_.sync_time - round.sync_time_at_step);
    round.next_step_at = context_.now + (can_pause ? pause : Duration{});
    round.job = std::move(job);
    if (round.error) discard_partial_file();  // the revision that follows may need the space
}

/// The replacements before a failure are published too, because they may free the space that the next attempt needs.
bool Cleaner::is_revision_due() const {
    const StepJob& job = *round_->job;
    // The last revision records that the round is finished, even if it replaces no file.
    if (round_->is_complete && !round_->is_finished && !round_->error) return true;
    if (job.replacements.empty()) return false;
    if (job.step.must_publish || !round_->has_more_steps()) return true;

    // New files take space in addition to their sources, and the bound on disk use (P7) has little room for that.
    if (job.new_bytes >= state_.limits().archive.bytes / 2) return true;
    if (!is_disk_tight()) return job.source_bytes >= kRevisionBytes;
    // Free the sources before another file takes space. Files that are only removed share a revision.
    const bool has_written = !round_->unpublished.empty() || job.step.written_bytes != 0;
    return has_written || job.source_bytes >= state_.limits().archive.bytes;
}

void Cleaner::publish() {
    ManifestChange change = ManifestChange::revise(files_.current());
    change.note_cleaning(round_->plan->round, round_->plan->index);
    change.cleaned = {round_->plan, std::exchange(round_->job->replacements, {}), round_->is_complete};
    round_->job->source_bytes = 0;
    round_->job->new_bytes = 0;

    round_->is_publishing = true;
    files_.publish(std::move(change), [this](const Result<void>& result) {
        round_->is_publishing = false;
        if (!result) {
            round_->error = result.error();
            return;
        }

        round_->unpublished.clear();
        round_->is_finished = round_->is_complete;
        unblock();
    });
}

/// No step may follow.
void Cleaner::discard_partial_file() {
    StepJob& steps = *round_->job;
    auto job = std::make_unique<DiscardJob>(DiscardJob{steps.options.dir, std::move(steps.round)});
    context_.world.worker.submit(io::WorkQueue::snapshot, std::move(job), [](std::unique_ptr<DiscardJob>) {});
}

/// Ends the round, whether it is finished, has failed or is abandoned.
void Cleaner::end_round() {
    discard_partial_file();
    const std::unique_ptr<Round> round = std::move(round_);
    // The files that no revision has published are useless now.
    if (round->unverified) round->unpublished.insert(*round->unverified);
    files_.end_round({round->unpublished.begin(), round->unpublished.end()});

    if (round->error && round->error->code == Errc::failed)
        context_.log(LogLevel::error, "cleaning_refused")("round", round->plan->round)(
            "message", round->error->message)("hint", "no data was lost; this is a bug in raftd, so please report it");
    if (round->error) return block(*round->error);
    if (round->has_last_step) unblock();
    if (!round->is_finished) return;

    // The planner paces the rounds by these measurements. What a purge has written says nothing about the next round.
    last_duration_ = context_.now - round->started_at;
    if (round->plan->round > state_.cleaning().erasure().purged_round) {
        recurring_bytes_ = std::min(last_written_bytes_, round->written_bytes);
        last_written_bytes_ = round->written_bytes;
    }
    context_.log(LogLevel::info, "cleaned")("round", round->plan->round)("files", round->written_files)(
        "read_bytes", round->read_bytes)("written_bytes", round->written_bytes)("ms", last_duration_.ms());
}

void Cleaner::block(const Error& cause) {
    blocked_errno_ = cause.error_number;
    retry_at_ = context_.now + backoff_.fail(kCleaningBackoff);
    const std::string hint = "the round will be retried" + (cause.hint.empty() ? "" : "; " + cause.hint);
    context_.log(LogLevel::warn, "cleaning_blocked")("round", last_attempt_.round)("message", cause.message)(
        "failures", backoff_.failures())("hint", hint);
}

void Cleaner::unblock() {
    blocked_errno_.reset();
    backoff_.reset();
    retry_at_ = kNever;
}

bool Cleaner::check_invariants() const {
    if (!round_) return true;
    CHECK(files_.current() != nullptr);
    CHECK_LE(round_->plan->index, state_.applied());
    CHECK_IMPLIES(!round_->is_idle(), files_.is_busy());
    return true;
}

}  // namespace raftd::daemon
