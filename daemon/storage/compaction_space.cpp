// The parts of Compaction that limit the disk space of the write-ahead log: when an archive should end, when
// appends must wait for archiving, and which segments can be removed.
#include <algorithm>

#include "daemon/storage/compaction.h"

namespace raftd::daemon {

/// Returns true shortly before clients would be refused for lack of space, and while an archive and the
/// admitted appends still fit. From then on, the log keeps only what is not archived yet.
bool Compaction::is_disk_low() const {
    const uint64_t minimum = context_.options.settings.log.disk_free_min;
    const uint64_t margin = std::max(minimum, 2 * context_.options.state_limits.archive.bytes);
    const uint64_t free = context_.world.disk.free_bytes();
    return free < minimum || free - minimum < margin;
}

void Compaction::limit_log_size() {
    check_open_archive();
    update_backpressure();
    const bool is_low = is_disk_low();
    if (drop_due_ || is_low || context_.now >= next_drop_at_) drop_segments();
    if (is_low) wal_.release_recycled();
}

void Compaction::check_open_archive() {
    const State& state = applier_.state();
    uint64_t limit = context_.options.state_limits.archive.log_bytes;
    if (is_disk_low()) limit = std::min(limit, context_.options.settings.log.segment_bytes);
    const Index boundary = state.archives().open_first() - 1;
    const uint64_t used = wal_.used_bytes_after(boundary);
    // Entries that are not applied yet may belong to a later archive.
    const bool is_oversized = used >= limit && used >= limit + wal_.used_bytes_after(state.applied());
    oversized_after_ = is_oversized ? std::optional(boundary) : std::nullopt;
}

/// Returns the size of the unarchived log from which appends are slowed down. Whole segments count, so two
/// are added. Unless the disk is almost full, the limit is far above the size at which archiving runs at full
/// speed.
uint64_t Compaction::backlog_limit() const {
    const NodeOptions& options = context_.options;
    const uint64_t archive_bytes = options.state_limits.archive.bytes;
    const uint64_t minimum = 2 * archive_bytes + 2 * options.settings.log.segment_bytes;
    return is_disk_low() ? minimum
                         : minimum + 2 * archive_bytes + 2 * options.settings.snapshot.wal_keep_bytes;
}

bool Compaction::needs_remaining_space() const {
    if (!is_disk_low() || !last_error_.empty() || paused_) return false;
    return (target_ || applier_.is_busy()) && backlog_bytes() >= backlog_limit();
}

void Compaction::update_backpressure() {
    const bool is_archiving = target_ && !paused_ && context_.now >= retry_at_;
    throttle_.update_backpressure(context_.now, wal_.counters().bytes_written,
                                  is_archiving ? backlog_bytes() : 0, backlog_limit());
}

bool Compaction::discard_through(Index upto) {
    if (!current_ || upto > current_->at.index || upto >= applier_.state().first_index()) return false;
    const raft::Status view = replica_.core().status();
    if (current_->at.index > std::min(view.commit, view.durable)) return false;
    if (wal_.base_after_drop(current_->at.index, 0).index < upto)
        return false;  // newer entries share its segment
    return drop_all_ = drop_due_ = true;
}

/// The core hears of it before the files go. After a start the commit may not be known up to here yet.
void Compaction::drop_segments() {
    if (!current_) {
        drop_due_ = false;
        return;
    }
    const raft::Status view = replica_.core().status();
    const auto& settings = context_.options.settings.snapshot;
    uint64_t keep_bytes = settings.wal_keep_bytes;
    next_drop_at_ = kNever;
    if (transfer_pin_.is_held(context_.now)) {
        keep_bytes = std::max(keep_bytes, settings.transfer_keep_bytes);
        next_drop_at_ = transfer_pin_.until();
    }
    const LogPoint point =
        wal_.base_after_drop(current_->at.index, drop_all_ || is_disk_low() ? 0 : keep_bytes);
    if (point.index > std::min(view.commit, view.durable)) return;
    drop_due_ = drop_all_ = false;
    if (point.index <= wal_.base().index) return;
    replica_.step(context_.now, raft::ev::Compacted{point.id()});
    // After a busy time as much becomes free at once; the next one needs it again.
    wal_.drop_below(point, settings.wal_keep_bytes);
    context_.log(LogLevel::debug, "segments_dropped")("upto", raw(point.index));
}

}  // namespace raftd::daemon
