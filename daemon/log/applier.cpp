#include "daemon/log/applier.h"

#include <algorithm>

#include "base/atomic_append.h"
#include "base/check.h"
#include "base/format.h"
#include "proto/control.pb.h"
#include "state/command.h"

namespace raftd::daemon {
namespace {

constexpr uint32_t kMemoryReadEntries = 8192;  // about as many as the cheapest entries allow in one turn
constexpr uint64_t kReadBytes = 4u << 20;
constexpr Duration kReadRetryDelay = seconds(1);

constexpr Duration kSaveStagger = milliseconds(20);  // a save takes a few syncs
constexpr size_t kPendingSavesMax = 8;               // each holds an encoded state in memory

constexpr Duration kWriteRetryDelay = seconds(1);
constexpr Backoff::Limits kWriteBackoff{kWriteRetryDelay, seconds(32)};

/// The in-memory state is hashed only up to this size. A larger state would block the event loop.
constexpr uint64_t kStateBytesMax = 4u << 20;
/// A producer or a committed offset counts as this much larger than it is, because creating its keys takes longer than
/// copying its bytes.
constexpr uint64_t kProducerKeyBytes = 640;

/// Exits if the entry has a kind, command or feature level that this version does not support. Continuing
/// would make this member's state diverge.
void exit_if_unsupported(ByteView entry) {
    const Result<void> supported = state::check_supported(entry);
    if (supported) return;
    fatal(ExitCode::too_new, supported.error().message,
          "install the version that the other members run, then restart this member");
}

/// Exits if the entry does not continue the history that the state has applied.
void check_continues(const LogPoint& applied, const EntryHeader& header) {
    const EntryError fault = check_continuity(applied, header);
    if (fault == EntryError::none) return;
    fatal(ExitCode::diverged,
          fmt::format("entry {} does not follow the entries that this member has applied ({})", header.index,
                      text_of(fault)),
          "compare the members with raftctl verify before you continue");
}

}  // namespace

/// A background job for io::WorkQueue::state that writes the state. The job owns the store while it runs.
struct Applier::StoreJob {
    state::StoreFactory* factory;
    std::unique_ptr<state::Store> store;  // null if the store must be recreated
    state::StoreBatch content;
    bool flush = false;                           // sync the store after writing
    std::optional<SnapshotPoint> snapshot_point;  // if set, also write a state file
    std::string dir;                              // directory for the state file
    std::optional<SavedState> saved;
    std::optional<Error> error;  // set if writing the store failed

    void run(io::Files& files) noexcept {
        if (auto result = write(); !result) {
            error = result.error();
            store.reset();
        }

        // The state file is written even if the store has failed, because a snapshot does not depend on the store.
        if (snapshot_point) {
            auto file = snapshot::write_state_file(files, dir, snapshot_point->at, state::ContentView(content));
            saved = SavedState{std::move(*snapshot_point), std::move(file)};
        }

        // Free the content here, because that takes too long for the event loop. A failed save keeps it for the retry.
        if (!saved || saved->file) content.keys.clear();
    }
    Result<void> write() {
        // A store that has failed or was rejected at startup is recreated. Each write has the entire content.
        if (!store) {
            TRY_VOID(factory->remove());
            TRY(opened, factory->open());
            store = std::move(opened);
        }
        TRY_VOID(state::replace_content(*store, content));
        if (flush) TRY_VOID(store->flush());
        return {};
    }
};

Applier::Applier(Context& context, LogReader& reader, state::StoreFactory* factory, LoadedState loaded)
    : Component(context),
      reader_(reader),
      store_factory_(factory),
      state_(std::move(loaded.state)),
      applied_before_start_(context.dir.boots.durable_end ? context.dir.boots.durable_end->commit : Index{}),
      target_(state_.applied()),
      store_(std::move(loaded.store)),
      stored_index_(loaded.stored_index) {
    publish_history_id();
    if (store_factory_ != nullptr && !store_) write_retry_at_ = context_.now;

    // Every archive boundary after the snapshot needs a saved state. If the process exited before it published the
    // snapshot at this boundary, startup has removed that snapshot's files.
    if (state_.applied() > context_.dir.base.index && state_.archives().open().entries == 0) encoding_.emplace();

    // A state can be saved only while it is exactly at a boundary, so a boundary that it has already passed is lost.
    const Index boundary = state_.archives().open_first() - 1;
    if (context_.dir.base.index < boundary && boundary < state_.applied()) missed_boundary_ = boundary;
}

Applier::~Applier() = default;

std::optional<uint64_t> Applier::state_digest() const {
    const uint64_t keyed_items =
        state_.producers().count() + state_.producers().count(true) + state_.retention().cursors().offset_count();
    if (state_.memory_bytes() + keyed_items * kProducerKeyBytes > kStateBytesMax) return std::nullopt;
    return state_.digest();
}

bool Applier::turn(Index upto) {
    if (state_.applied() == target_) last_progress_at_ = context_.now;
    target_ = std::max(target_, upto);

    // An unfinished encoding blocks all entries, so it goes first. Entries that were read from files precede those in
    // memory.
    continue_encoding();
    apply_from_files();
    if (read_entries_.empty() && can_read()) apply_from_memory();
    turn_work_ = 0;

    if (!caught_up_ && upto > context_.dir.base.index && state_.applied() >= upto) mark_caught_up();
    write_if_due();
    return encoding_ || store_encoding_ || !read_entries_.empty() || can_read();
}

void Applier::mark_caught_up() {
    caught_up_ = true;
    context_.log(LogLevel::info, "state_current")("applied", raw(state_.applied()))(
        "producers", state_.producers().count())("ms", (context_.now - context_.started_at).ms());
}

void Applier::apply_from_memory() {
    const Index first = state_.applied() + 1;
    const Index upto = std::min(target_, reader_.end_of_append(first + (kMemoryReadEntries - 1)));
    if (!reader_.read_from_memory(first, upto, UINT64_MAX, slices_)) return read(first);
    for (const Slice& slice : slices_) apply(slice.view());
    slices_.clear();
}

void Applier::apply_from_files() {
    // Read ahead while the last range is applied.
    if (read_entries_.size() == 1 && can_read() && is_waiting_on_disk(read_upto_ + 1)) read(read_upto_ + 1);

    while (!read_entries_.empty() && can_apply()) {
        Slice& entries = read_entries_.front();
        entries = entries.suffix(static_cast<uint32_t>(apply(entries.view())));
        if (entries.empty()) read_entries_.pop_front();
    }
}

/// Applies the encoded `entries` until the turn's budget is used up. Returns the number of bytes consumed.
uint64_t Applier::apply(ByteView entries) {
    last_progress_at_ = context_.now;

    // Nobody may see or save the state inside an atomic append, so its batches are applied whatever the budget (H31).
    bool is_inside_append = false;
    EntryCursor cursor(entries);
    while (is_inside_append || can_apply()) {
        const EntryHeader* header = cursor.next();
        if (header == nullptr) return entries.size();
        is_inside_append = batches_after(*header) != 0;

        // Exit instead of applying an entry that would make this state differ from those of the other members.
        CHECK_LE(header->index, raw(target_));  // an uncommitted entry must never be applied
        check_continues(state_.point(), *header);
        if (header->kind != EntryKind::batch) exit_if_unsupported(cursor.entry());
        if (context_.options.simulated && header->kind == EntryKind::command) check_evictions(*header, cursor.body());

        state::ApplyResult effects = state_.apply(*header, cursor.body());
        turn_work_ += effects.work;
        if (indexer_ != nullptr) turn_work_ += indexer_->add_entry(*header, cursor.body());
        if (header->kind == EntryKind::command) publish_history_id();

        if (effects.ends_archive) on_archive_end(*header, cursor.body());
        notify(*header, effects);
    }
    return cursor.offset();
}

void Applier::publish_history_id() {
    context_.lacks_history_id =
        state_.feature_level() >= state::kHistoryIdLevel && state_.history_id().number_for(context_.genesis) == 0;
}

/// Passes an applied entry to the listeners. If an earlier process has applied it, what they log is no new event.
void Applier::notify(const EntryHeader& header, const state::ApplyResult& effects) {
    const uint64_t events_before = context_.events.last_number();
    context_.events.set_replaying(Index{header.index} <= applied_before_start_);
    report_anomalies(header, effects);
    for (LogListener* listener : context_.listeners) listener->on_applied(header, effects);
    context_.events.set_replaying(false);
    if (context_.events.last_number() != events_before) context_.last_reported = Index{header.index};
}

/// Logs an entry that no correct leader would have appended. The member continues, because every member would otherwise
/// exit at that entry, and again after each restart.
void Applier::report_anomalies(const EntryHeader& header, const state::ApplyResult& effects) const {
    if (effects.producer.change == state::ProducerChange::unknown && header.kind == EntryKind::batch) {
        CHECK(!context_.options.simulated);
        context_.log(LogLevel::error, "producer_order")("index", header.index)("producer", header.producer)(
            "epoch", header.producer_epoch)("sequence", header.sequence);
    }
    if (effects.has_invalid_position) {
        CHECK(!context_.options.simulated);
        context_.log(LogLevel::error, "topic_order")("index", header.index)("topic", header.topic)("position",
                                                                                                   header.position);
    }
    if (effects.follows_torn_append) context_.log(LogLevel::error, "append_torn")("index", header.index - 1);
}

/// Schedules a save of the current state.
void Applier::on_archive_end(const EntryHeader& header, ByteView body) {
    // Even a boundary whose save is skipped for an installation counts as missed, because that installation can fail.
    missed_boundary_ = state_.applied() == skipped_save_ ? std::optional(skipped_save_) : std::nullopt;
    const bool after_snapshot = state_.applied() > context_.dir.base.index;
    if (state_.applied() == skipped_save_ || store_factory_ == nullptr || !after_snapshot) return;

    // A save starts at once if somebody waits for it. Otherwise the members save one after another.
    if (state::is_awaited_boundary(header, body)) {
        awaited_boundary_ = state_.applied();
        save_due_at_ = context_.now;
    } else if (pending_saves_.empty()) {
        save_due_at_ = context_.now + stagger_delay();
    }
    encoding_.emplace();
    continue_encoding();
}

/// Encodes the state at an archive boundary, as far as the turn's budget allows.
void Applier::continue_encoding() {
    if (!encoding_) return;
    last_progress_at_ = context_.now;
    while (!encoding_->is_complete() && has_budget()) turn_work_ += state_.encode_step(*encoding_);
    if (!encoding_->is_complete()) return;

    // The next to last mark is the start of the archive that has just ended, and the last mark is that of the open
    // archive.
    const auto& marks = state_.archives().marks();
    CHECK_GE(marks.size(), 2u);
    queue_save({{state_.point(), state_.feature_level(), state_.configs(), state_.used_ids(),
                 state_.first_needed_index(), marks[marks.size() - 2].first, state_.gapless_index(),
                 marks.back().number, state_.history_id().number_for(context_.genesis)},
                with_identity(std::move(encoding_->content))});
    encoding_.reset();
}

/// A newer snapshot covers everything that an older one would have, so `save` replaces a save that has not started,
/// unless the disk lacks the space for the archives of both.
void Applier::queue_save(PendingSave save) {
    if (!pending_saves_.empty()) {
        const uint64_t archives = pending_saves_.back().archives + 1;
        // The saves are combined regardless of space if they are failing or too many, because each one holds a state in
        // memory.
        if (save_backoff_.failures() != 0 || pending_saves_.size() >= kPendingSavesMax ||
            can_combine_archives(context_.options, context_.world.disk.free_bytes(), archives)) {
            save.archives = archives;
            pending_saves_.pop_back();
        }
    }
    pending_saves_.push_back(std::move(save));
}

/// Returns this member's delay before a save. Archives end at the same entry on all members. If all members
/// saved at once, a majority of the disks would be busy and every append would be delayed.
Duration Applier::stagger_delay() const {
    const MemberInfos& members = context_.members;
    return kSaveStagger * std::distance(members.begin(), members.lower_bound(context_.dir.identity.id));
}

state::StoreBatch Applier::with_identity(state::StoreBatch content) const {
    content.marker.cluster_id = context_.dir.identity.cluster_id;
    content.marker.incarnation = context_.dir.identity.incarnation;
    return content;
}

/// Simulator only: checks that no producer is evicted before its idle timeout. The check is skipped if the
/// limits also allow evicting producers that exceed a client's quota, and while log time stands still.
void Applier::check_evictions(const EntryHeader& header, ByteView body) const {
    if (state_.limits().producers_max > state::kProducerQuotaMin) return;
    if (state_.clock_history().status() == state::ClockHistory::Status::ahead) return;
    const pb::Command command = state::decode_command(body);
    for (uint64_t id : command.evict()) {
        const state::Producer* producer = state_.producers().find(id);
        if (producer == nullptr) continue;
        const state::StateLimits& limits = state_.limits();
        CHECK_LE(producer->last_used_ms + (producer->is_proxied ? limits.proxied_idle_ms : limits.producer_idle_ms),
                 LogTime{header.timestamp_ms});
    }
}

void Applier::read(Index first) {
    reading_ = true;
    reader_.read_whole_appends({wal::ReadRequest::By::index, raw(first), kReadBytes, target_},
                               ReadFrom::segments_or_archives,
                               [this](const wal::ReadResult& result) { on_read_done(result); });
}

void Applier::on_read_done(const wal::ReadResult& result) {
    reading_ = false;
    // A read is useless if it failed, or if an installed snapshot has replaced the state in the meantime.
    if (result.code != wal::ReadCode::ok ||
        result.first != (read_entries_.empty() ? state_.applied() : read_upto_) + 1) {
        read_retry_at_ = context_.now + kReadRetryDelay;
        return;
    }

    read_entries_.push_back(result.entries);
    read_upto_ = result.last;
    apply_from_files();
}

Instant Applier::deadline() const {
    Instant at = kNever;
    if (!reading_ && state_.applied() < target_) at = std::min(at, read_retry_at_);
    return job_in_flight_ ? at : std::min(at, next_write_at());
}

bool Applier::is_flushed() const {
    if (store_factory_ == nullptr || store_backoff_.failures() != 0 || !stopping_) return true;
    return !job_in_flight_ && flushed_index_ == state_.applied();
}

/// Returns when the store is next due to be written: at an archive boundary, during shutdown, or to retry
/// after a failure.
Instant Applier::next_write_at() const {
    // A snapshot does not wait for the next attempt to reopen the store.
    const bool has_save = !pending_saves_.empty();
    if (write_retry_at_ != kNever)
        return has_save && save_backoff_.failures() == 0 ? std::min(write_retry_at_, save_due_at_) : write_retry_at_;
    if (!is_flushed()) return context_.now;
    return has_save ? save_due_at_ : kNever;
}

/// Submits the next write of the state to a worker, if one is due and none is in flight.
void Applier::write_if_due() {
    // A partial encoding for the store is abandoned unless its write is still due.
    std::optional<state::StateEncoding> encoding = std::exchange(store_encoding_, std::nullopt);
    if (store_factory_ == nullptr || job_in_flight_ || context_.now < next_write_at()) return;

    // A retry must not use up the reserve of a full disk (H19).
    const bool is_retry = write_retry_at_ != kNever && (pending_saves_.empty() || save_backoff_.failures() != 0);
    if (is_retry && context_.world.disk.free_bytes() < context_.options.settings.log.disk_free_reserve) {
        write_retry_at_ = context_.now + kWriteRetryDelay;
        return;
    }

    // A pending save writes both the store and a state file. Otherwise only the store is written, from the current
    // state.
    auto job = std::make_unique<StoreJob>();
    if (!pending_saves_.empty()) {
        job->content = std::move(pending_saves_.front().content);
        job->snapshot_point = std::move(pending_saves_.front().point);
        job->dir = context_.dir.path + "/snapshot";
        pending_saves_.pop_front();
    } else {
        if (encoding_ && !stopping_) return;  // the coming save writes the store too
        // A large state is encoded over several turns, except during shutdown.
        if (!encoding) encoding.emplace();
        const uint64_t work_max = stopping_ ? UINT64_MAX : context_.options.turn_work_max;
        for (uint64_t work = 0; !encoding->is_complete() && work < work_max;) work += state_.encode_step(*encoding);
        if (!encoding->is_complete()) {
            if (!read_entries_.empty()) last_progress_at_ = context_.now;  // they wait only for the encoding
            store_encoding_ = std::move(encoding);
            return;
        }
        job->content = with_identity(std::move(encoding->content));
        job->flush = stopping_;
    }

    job->factory = store_factory_;
    job->store = std::move(store_);
    job_in_flight_ = true;
    context_.world.worker.submit(io::WorkQueue::state, std::move(job),
                                 [this](std::unique_ptr<StoreJob> done) { on_write_done(*done); });
}

void Applier::replace(state::State state) {
    CHECK_GE(state.applied(), state_.applied());
    state_ = std::move(state);
    publish_history_id();
    if (indexer_ != nullptr) indexer_->skip_to_state();

    // Everything that was read or encoded belongs to the old state.
    read_entries_.clear();
    encoding_.reset();
    store_encoding_.reset();
    missed_boundary_.reset();
    target_ = std::max(target_, state_.applied());
    last_progress_at_ = context_.now;
    pending_saves_.clear();
}

/// Takes the store back from the worker, records how far it is written, and schedules a retry of whatever has failed.
void Applier::on_write_done(StoreJob& job) {
    job_in_flight_ = false;
    store_ = std::move(job.store);
    const Index written = job.content.marker.applied.index;

    // A failed save is queued again, unless a newer save or an installation replaces it. Snapshotter receives the
    // failure through take_saved_state() and raises the alarm.
    const bool save_failed = job.saved && !job.saved->file && !stopping_;
    if (save_failed && pending_saves_.empty() && job.saved->point.at.index != skipped_save_)
        pending_saves_.push_back({job.saved->point, std::move(job.content)});
    if (job.saved) saved_ = std::move(job.saved);

    if (job.error) {
        write_retry_at_ = context_.now + store_backoff_.fail(kWriteBackoff);
        store_errno_ = job.error->error_number;
        context_.log(LogLevel::warn, "state_store_failed")("message", job.error->message)("failures",
                                                                                          store_backoff_.failures())(
            "hint", "no data was lost, because the state can be rebuilt from the log; the write will be retried");
    } else {
        stored_index_ = written;
        if (job.flush) flushed_index_ = stored_index_;
        if (store_backoff_.failures() != 0)
            context_.log(LogLevel::info, "state_store_opened")("failures", store_backoff_.failures());
        store_backoff_.reset();
        write_retry_at_ = kNever;
    }

    // This comes last, because a successful write of the store has just canceled the retry.
    if (save_failed)
        write_retry_at_ = context_.now + save_backoff_.fail(kWriteBackoff);
    else
        save_backoff_.reset();
}

bool Applier::check_invariants() const {
    CHECK(state_.check_invariants());
    CHECK_LE(stored_index_, state_.applied());
    CHECK_LE(state_.applied(), target_);
    CHECK_LE(pending_saves_.size(), kPendingSavesMax);
    CHECK_IMPLIES(!pending_saves_.empty(), pending_saves_.back().point.at.index <= state_.applied());
    CHECK_IMPLIES(!read_entries_.empty(), state_.applied() < read_upto_ && read_upto_ <= target_);
    CHECK_IMPLIES(store_encoding_, store_encoding_->content.marker.applied == state_.point());
    CHECK_IMPLIES(job_in_flight_, store_ == nullptr);
    CHECK_IMPLIES(store_backoff_.failures() != 0 && !stopping_, write_retry_at_ != kNever);
    CHECK_IMPLIES(flushed_index_, stopping_);
    return true;
}

}  // namespace raftd::daemon
