#include "daemon/log/apply.h"

#include <algorithm>

#include "base/check.h"
#include "base/features.h"
#include "daemon/state/command.h"
#include "proto/control.pb.h"

namespace raftd::daemon {
namespace {

// A turn stays short; what is left comes in the next one.
constexpr uint32_t kEntriesATurn = 8192;
constexpr uint64_t kReadBytes = 4u << 20;
constexpr Duration kReadAgainAfter = seconds(1);

constexpr Duration kSavesApart = milliseconds(20);  // a save takes a few syncs

constexpr Duration kWriteAgainAfter = seconds(1);
constexpr uint32_t kWriteAgainDoublings = 5;  // 1 s to 32 s between tries to write the store again

/// Stops at a kind, a command or a level that this program doesn't know: going on would make its state differ
/// from the others'.
void check_known(const EntryHeader& header, ByteView body) {
    std::string what;
    if (header.kind > EntryKind::command) {
        what =
            "has kind " + std::to_string(static_cast<int>(header.kind)) + ", which this version doesn't know";
    } else if (header.kind == EntryKind::command) {
        const pb::Command command = decode_command(body);
        const uint32_t level = command.request().raise_feature().to();
        if (!is_known(command))
            what = "is a command that this version doesn't know";
        else if (level > feature_level_max())
            what = "raises the feature level to " + std::to_string(level) + ", this version knows " +
                   std::to_string(feature_level_max());
    }
    if (what.empty()) return;
    fatal(ExitCode::too_new,
          "entry " + std::to_string(header.index) + " " + what + ": nothing of it was applied",
          "install the version that the other members run, then start this one again");
}

/// Exits if the entry does not continue the history that the state has applied.
void check_continues(const LogPoint& applied, const EntryHeader& header) {
    const EntryFault fault = check_follows(applied, header);
    if (fault == EntryFault::none) return;
    fatal(ExitCode::diverged,
          "entry " + std::to_string(header.index) +
              " does not follow the entries that this member has applied (" + text_of(fault) + ")",
          "compare the members with raftctl verify before you continue");
}

/// Presents the complete content of the state as a read-only store, so that a snapshot's state file can be
/// written whether or not `state/` works.
class ContentView final : public snapshot::Store {
public:
    explicit ContentView(const snapshot::StoreBatch& content) : content_(content) {}
    Result<void> write(const snapshot::StoreBatch&) override { UNREACHABLE(); }
    Result<void> flush() override { UNREACHABLE(); }
    Result<std::optional<snapshot::StoreMark>> mark() const override { UNREACHABLE(); }
    Result<void> for_each(
        const std::function<void(std::string_view, std::string_view)>& visit) const override {
        for (const auto& [key, value] : content_.keys) visit(key, value.value());
        return {};
    }

private:
    const snapshot::StoreBatch& content_;
};

}  // namespace

/// One piece of work for Lane::state; owns the store meanwhile.
struct Applier::StoreJob {
    snapshot::StoreMaker* maker;
    std::unique_ptr<snapshot::Store> store;  // nothing: it failed, and is made again from nothing
    snapshot::StoreBatch content;
    bool flush = false;             // then make it durable
    std::optional<StatePoint> end;  // then save it as a file
    std::string dir;                // of that file
    std::optional<StateSaved> saved;
    std::optional<Error> error;  // of the store

    void run(io::Files& files) noexcept {
        if (auto done = write(); !done) {
            error = done.error();
            store.reset();
        }
        if (end) {
            auto file = snapshot::write_state_file(files, dir, end->at, ContentView(content));
            saved = StateSaved{std::move(*end), std::move(file)};
        }
    }
    Result<void> write() {
        if (!store) {
            TRY_VOID(maker->remove());
            TRY(made, maker->open());
            store = std::move(made);
        }
        TRY_VOID(snapshot::replace_content(*store, content));
        if (flush) TRY_VOID(store->flush());
        return {};
    }
};

Applier::Applier(Context& context, LogReader& reader, snapshot::StoreMaker* maker, LoadedState loaded)
    : Part(context),
      context_(context),
      reader_(reader),
      maker_(maker),
      state_(std::move(loaded.state)),
      upto_(state_.applied()),
      store_(std::move(loaded.store)),
      stored_(loaded.stored) {
    if (maker_ != nullptr && !store_) write_again_at_ = context_.now;
    // The process ended before the snapshot here was in force, and the start has removed its files.
    if (state_.applied() > context_.dir.base.index && state_.archives().open().entries == 0)
        end_ = end_here();
}

Applier::~Applier() = default;

bool Applier::turn(Index upto) {
    if (state_.applied() == upto_) moved_at_ = context_.now;
    upto_ = std::max(upto_, upto);
    if (!reading_ && state_.applied() < upto_ && context_.now >= read_again_at_)
        apply_from_memory(upto_, kEntriesATurn);
    if (!current_ && upto > context_.dir.base.index && state_.applied() >= upto) note_current();
    write_due();
    return !reading_ && state_.applied() < upto_ && context_.now >= read_again_at_;
}

void Applier::note_current() {
    current_ = true;
    context_.log(LogLevel::info, "state_current")("applied", raw(state_.applied()))(
        "producers", state_.producers())("ms", (context_.now - context_.started).ns / 1'000'000);
}

void Applier::apply_from_memory(Index upto, uint32_t entries_max) {
    const Index first = state_.applied() + 1;
    slices_.clear();
    auto last = reader_.in_memory(first, std::min(upto, first + (entries_max - 1)), UINT64_MAX, slices_);
    if (!last) return read(first, upto);
    for (const Slice& slice : slices_) apply(slice.view(), *last);
    slices_.clear();
    CHECK_EQ(state_.applied(), *last);
}

void Applier::apply(ByteView entries, Index upto) {
    moved_at_ = context_.now;
    EntryCursor cursor(entries);
    while (const EntryHeader* header = cursor.next()) {
        if (Index{header->index} > upto) return;
        check_continues(state_.point(), *header);
        if (header->kind != EntryKind::batch) check_known(*header, cursor.body());
        if (context_.options.simulated && header->kind == EntryKind::command)
            check_expiry(*header, cursor.body());
        Effects effects = state_.apply(*header, cursor.body());
        if (effects.producer == Effects::Producer::unknown && header->kind == EntryKind::batch) {
            // A leader appends only what follows; a record that came twice would be our own mistake.
            CHECK(!context_.options.simulated);
            context_.log(LogLevel::error, "producer_order")("index", header->index)(
                "producer", header->producer)("epoch", header->producer_epoch)("sequence", header->sequence);
        }
        if (effects.archive_end) note_archive_end(*header, cursor.body());
        for (LogListener* listener : context_.listeners) listener->applied(*header, effects);
    }
}

/// When another archive ends before this one is written, the older end is skipped: the newer snapshot has all
/// that it would have had.
void Applier::note_archive_end(const EntryHeader& header, ByteView body) {
    const bool behind_newest = state_.applied() > context_.dir.base.index;
    if (state_.applied() == end_passed_over_ || maker_ == nullptr || !behind_newest) return;
    if (is_awaited_cut(header, body)) {
        cut_at_ = state_.applied();
        end_due_at_ = context_.now;
    } else if (!end_) {
        end_due_at_ = context_.now + place_in_line();
    }
    end_ = end_here();
}

/// Requires: an archive has ended with the last entry applied.
Applier::End Applier::end_here() const {
    const auto& marks = state_.archives().marks();
    CHECK_GE(marks.size(), 2u);
    return {{state_.point(), state_.feature_level(), state_.configs(), state_.used_ids(),
             state_.first_index(), marks[marks.size() - 2].first},
            content()};
}

/// An archive ends at the same entry everywhere. If all members saved their states then, a majority of the
/// disks would be busy at once, and every append would wait.
Duration Applier::place_in_line() const {
    const MemberInfos& members = context_.members;
    return kSavesApart * std::distance(members.begin(), members.lower_bound(context_.dir.identity.id));
}

snapshot::StoreBatch Applier::content() const {
    snapshot::StoreBatch content = state_.content();
    content.mark.cluster_id = context_.dir.identity.cluster_id;
    content.mark.incarnation = context_.dir.identity.incarnation;
    return content;
}

/// In the simulator: checks that no producer is forgotten before the log's time allows it, except those above
/// a client's share.
void Applier::check_expiry(const EntryHeader& header, ByteView body) const {
    if (state_.limits().producers_max > kProducerShareMin) return;
    const pb::Command command = decode_command(body);
    for (uint64_t id : command.forget()) {
        const Producer* producer = state_.find(id);
        if (producer != nullptr)
            CHECK_LE(producer->used_ms + state_.limits().producer_idle_ms, header.timestamp_ms);
    }
}

void Applier::read(Index first, Index upto) {
    reading_ = true;
    reader_.from_files({wal::ReadRequest::By::index, raw(first), kReadBytes, upto}, ReadFrom::archives_too,
                       [this](const wal::ReadResult& result) { read_done(result); });
}

void Applier::read_done(const wal::ReadResult& result) {
    reading_ = false;
    if (result.code != wal::ReadCode::ok || result.first != state_.applied() + 1) {
        read_again_at_ = context_.now + kReadAgainAfter;
        return;
    }
    // The next range is read while this one is applied.
    if (result.last < upto_ && !reader_.holds(result.last + 1)) read(result.last + 1, upto_);
    apply(result.entries.view(), upto_);
}

Instant Applier::deadline() const {
    Instant at = kNever;
    if (!reading_ && state_.applied() < upto_) at = std::min(at, read_again_at_);
    return job_under_way_ ? at : std::min(at, write_at());
}

bool Applier::flushed() const {
    if (maker_ == nullptr || failures_ != 0 || !stopping_) return true;
    return !job_under_way_ && flushed_ == state_.applied();
}

/// An archive's end, and at a stop all that was applied since; after a failure whatever there is.
Instant Applier::write_at() const {
    // A snapshot does not wait for the next attempt to reopen the store.
    if (write_again_at_ != kNever)
        return end_ && unsaved_ == 0 ? std::min(write_again_at_, end_due_at_) : write_again_at_;
    if (!flushed()) return context_.now;
    return end_ ? end_due_at_ : kNever;
}

void Applier::write_due() {
    if (maker_ == nullptr || job_under_way_ || context_.now < write_at()) return;
    const bool waits = write_again_at_ != kNever && !(end_ && unsaved_ == 0);
    if (waits && context_.world.disk.free_bytes() < context_.options.settings.log.disk_free_reserve) {
        write_again_at_ = context_.now + kWriteAgainAfter;
        return;
    }
    auto job = std::make_unique<StoreJob>();
    job->maker = maker_;
    job->store = std::move(store_);
    if (end_) {
        job->content = std::move(end_->content);
        job->end = std::move(end_->point);
        job->dir = context_.dir.path + "/snapshot";
        end_.reset();
    } else {
        job->content = content();
        job->flush = stopping_;
    }
    job_under_way_ = true;
    context_.world.worker.submit(io::Lane::state, std::move(job),
                                 [this](std::unique_ptr<StoreJob> done) { written(*done); });
}

void Applier::replace(State state) {
    CHECK_GE(state.applied(), state_.applied());
    state_ = std::move(state);
    upto_ = std::max(upto_, state_.applied());
    moved_at_ = context_.now;
    end_.reset();
}

void Applier::written(StoreJob& job) {
    job_under_way_ = false;
    store_ = std::move(job.store);
    // Compaction hears of it, too, and raises the alarm.
    const bool unsaved = job.saved && !job.saved->file && !stopping_;
    if (unsaved && !end_ && job.saved->point.at.index != end_passed_over_)
        end_ = End{job.saved->point, job.content};
    if (job.saved) saved_ = std::move(job.saved);
    if (job.error) {
        write_again_at_ = context_.now + kWriteAgainAfter * (1 << std::min(failures_, kWriteAgainDoublings));
        ++failures_;
        context_.log(LogLevel::warn, "state_store_failed")("why", job.error->what)("failures", failures_)(
            "hint", "the state stands in memory and the log; the store is tried again");
    } else {
        stored_ = job.content.mark.applied.index;
        if (job.flush) flushed_ = stored_;
        if (failures_ != 0) context_.log(LogLevel::info, "state_store_opened")("failures", failures_);
        failures_ = 0;
        write_again_at_ = kNever;
    }
    if (unsaved)
        write_again_at_ = context_.now + kWriteAgainAfter * (1 << std::min(unsaved_++, kWriteAgainDoublings));
    else
        unsaved_ = 0;
}

}  // namespace raftd::daemon
