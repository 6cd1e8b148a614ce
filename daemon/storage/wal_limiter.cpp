#include "daemon/storage/wal_limiter.h"

#include <algorithm>

namespace raftd::daemon {

namespace {

/// An idle log writes at most this fraction of a segment in NodeOptions::wal_idle_time. That allows for occasional
/// commands and appends, but such a log needs a new segment only about every 20 minutes.
constexpr uint64_t kIdleSegmentDivisor = 64;

/// Returns true if a topic is or was compacted by key.
bool has_compacted_topic(const state::State& state) {
    bool found = false;
    state.topics().visit({}, [&](const state::NamedTopic& topic) { found |= topic.details.has_gaps != 0; });
    return found;
}

}  // namespace

void WalLimiter::enforce() {
    check_idleness();
    check_open_archive();
    const bool is_low = is_disk_low();
    if (drop_due_ != Drop::none || is_low || context_.now >= next_drop_at_) drop_segments();
    if (is_low || is_idle_) wal_.release_recycled();
    stop_replicating_kept_entries();
}

void WalLimiter::drop_covered_segments() {
    CHECK(files_.current() != nullptr);
    drop_due_ = Drop::all;
}

bool WalLimiter::drop_through(Index upto) {
    if (!files_.current() || upto > files_.current()->at.index || upto >= applier_.state().gapless_index())
        return false;

    // The core may drop only entries that are committed and durable.
    const raft::Status view = replica_.core().status();
    if (files_.current()->at.index > std::min(view.commit, view.durable)) return false;
    if (wal_.base_after_drop(files_.current()->at.index, 0).index < upto)
        return false;  // newer entries share its segment
    drop_due_ = Drop::all;
    return true;
}

bool WalLimiter::is_disk_low() const {
    const uint64_t minimum = context_.options.settings.log.disk_free_min;
    const uint64_t margin = std::max(minimum, 2 * context_.options.state_limits.archive.bytes);
    const uint64_t free = context_.world.disk.free_bytes();
    return free < minimum || free - minimum < margin;
}

/// Updates is_idle_. A member without a leader is never idle, because it may soon have to lead followers that lag.
void WalLimiter::check_idleness() {
    const Duration period = context_.options.wal_idle_time;
    if (period == Duration{}) return;

    const uint64_t written = wal_.counters().bytes_written;
    const uint64_t written_max = context_.options.settings.log.segment_bytes / kIdleSegmentDivisor;
    const bool is_active = written - written_before_period_ > written_max || replica_.core().leader() == NodeId{};
    const bool has_period_ended = context_.now >= period_ends_at_;
    const bool is_first_turn = period_ends_at_ == kNever;
    // Activity starts a new period at once, so only a whole period without it makes the log idle.
    if (!is_active && !has_period_ended && !is_first_turn) return;
    is_idle_ = has_period_ended && !is_active;
    period_ends_at_ = context_.now + period;
    written_before_period_ = written;
    if (is_idle_) drop_due_ = std::max(drop_due_, Drop::beyond_keep_bytes);
}

void WalLimiter::check_open_archive() {
    const state::State& state = applier_.state();
    uint64_t limit = context_.options.state_limits.archive.log_bytes;
    // A smaller archive lets a low disk free its segments sooner.
    if (is_disk_low()) limit = std::min(limit, context_.options.settings.log.segment_bytes);
    const Index boundary = state.archives().open_first() - 1;
    const uint64_t used = wal_.used_bytes_after(boundary);

    // Entries that are not applied yet may belong to a later archive.
    bool is_oversized = used >= limit && used >= limit + wal_.used_bytes_after(state.applied());

    // An idle log ends an archive that holds back a sealed segment, unless the segments are still small.
    if (is_idle_) {
        const uint64_t needed = wal_.bytes_after(state.applied());
        is_oversized |= wal_.bytes_after(boundary) > std::max(needed, context_.options.settings.log.segment_bytes);
    }
    oversized_after_ = is_oversized ? std::optional(boundary) : std::nullopt;
}

/// Once a topic is compacted by key, makes the core send the snapshot instead of the entries that were
/// cleaned, even if the segments still have them. Otherwise a new member would get values without tombstones (P15).
void WalLimiter::stop_replicating_kept_entries() {
    if (files_.cleaning().started == 0) return;
    const LogPoint end = files_.current()->log_start();
    const std::pair progress(files_.cleaning().started, end.index);
    if (replication_checked_ == progress) return;

    // The core may drop only entries that are committed and durable, and the state must be recent enough to know the
    // topics.
    const raft::Status view = replica_.core().status();
    if (files_.current()->at.index > std::min({view.commit, view.durable, applier_.state().applied()})) return;
    if (end.index > view.base.index && replica_.core().term_at(end.index) != end.term) return;  // inside a hole

    replication_checked_ = progress;
    if (has_compacted_topic(applier_.state())) replica_.step(context_.now, raft::ev::Dropped{end.id()});
}

/// Returns the base of the log without the segments that the current snapshot covers, except for the last `keep_bytes`.
/// An idle log keeps only those that a follower or a snapshot transfer still needs.
LogPoint WalLimiter::find_new_base(const raft::Status& view, uint64_t keep_bytes) const {
    const Index covered = files_.current()->at.index;
    const LogPoint base = wal_.base_after_drop(covered, keep_bytes);
    if (!is_idle_ || transfer_pin_.is_held(context_.now)) return base;
    const LogPoint idle_base = wal_.base_after_drop(std::min(covered, view.first_needed - 1), 0);
    return idle_base.index > base.index ? idle_base : base;
}

/// Drops the segments that the current snapshot covers, notifying the core first. After a restart, this waits
/// until the commit index has caught up.
void WalLimiter::drop_segments() {
    if (!files_.current()) {
        drop_due_ = Drop::none;
        return;
    }

    // A member that is installing a snapshot needs the entries after it, so more is kept during a transfer. Erasure, a
    // repair or a low disk overrides both limits.
    const raft::Status view = replica_.core().status();
    const auto& settings = context_.options.settings.snapshot;
    uint64_t keep_bytes = settings.wal_keep_bytes;
    next_drop_at_ = kNever;
    if (transfer_pin_.is_held(context_.now)) {
        keep_bytes = std::max(keep_bytes, settings.transfer_keep_bytes);
        next_drop_at_ = transfer_pin_.until();
    }
    if (drop_due_ == Drop::all || is_disk_low()) keep_bytes = 0;

    const LogPoint point = find_new_base(view, keep_bytes);
    // The drop stays due until these entries are known to be committed and durable.
    if (point.index > std::min(view.commit, view.durable)) return;
    drop_due_ = Drop::none;
    if (point.index <= wal_.base().index) return;

    replica_.step(context_.now, raft::ev::Dropped{point.id()});
    // A burst of writes frees many segments at once. Keep them for recycling in the next burst.
    wal_.drop_below(point, settings.wal_keep_bytes);
    context_.log(LogLevel::debug, "segments_dropped")("upto", raw(point.index));
}

}  // namespace raftd::daemon
