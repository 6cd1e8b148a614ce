// Manages the segments of the running log: preallocation, rolling, recycling, removal and erasure.
#include <algorithm>
#include <cerrno>

#include "base/check.h"
#include "base/checksum.h"
#include "base/log.h"
#include "base/os_error.h"
#include "wal/create.h"
#include "wal/recovery.h"
#include "wal/wal.h"

namespace raftd::wal {
namespace {

/// Returns a block that contains `value` followed by zeros.
template <class T>
Slice make_block(const T& value) {
    Slice block = Chunk::allocate(kBlockBytes);
    std::memset(block.data(), 0, kBlockBytes);
    std::memcpy(block.data(), &value, sizeof value);
    return block;
}

}  // namespace

/// Starts a roll to a segment of at least `file_bytes_min` bytes. The disk must be idle, so that every group
/// is synced.
void Wal::begin_roll(uint64_t file_bytes_min) {
    CHECK(disk_write_.is_idle() && !roll_);
    roll_ = Roll{};
    roll_->file_bytes_min = file_bytes_min;
    continue_roll();
}

void Wal::continue_roll() {
    if (!disk_write_.is_idle() || roll_->stage != Roll::Stage::spare) return;

    if (spare_.state == SpareSegment::State::ready) {
        if (spare_.bytes >= roll_->file_bytes_min) return write_roll_header();
        // The spare is too small for the pending entry. Replace it with a larger spare that has a new ID.
        world_.disk.close(spare_.file);
        return discard_spare();
    }

    // The roll must wait for a spare. If none can be created now, writes are blocked.
    preallocate_spare();
    if (spare_.state == SpareSegment::State::none) is_write_blocked_ = true;
    if (spare_.state == SpareSegment::State::creating) world_.disk.expedite();  // writes are now waiting for the spare
}

/// Removes the spare. This must finish before another spare is created, or recovery could mistake the old
/// spare for the next segment.
void Wal::discard_spare() {
    CHECK(find_segment(spare_.id) == nullptr);
    spare_.state = SpareSegment::State::discarding;
    spare_retry_at_ = kNever;
    world_.disk.remove(segment_path(options_.dir, spare_.id), make_token(Op::discard));
}

void Wal::write_roll_header() {
    roll_->stage = Roll::Stage::header;
    // The new segment begins where the pending entries do, which after a truncation is before the end of the old one.
    Segment& next = roll_->next;
    next.key = {spare_.id, derive_salt(active().key.salt, spare_.id)};
    next.file_bytes = spare_.bytes;
    next.base = next.end = next.logical_end = pending_.begin();
    CHECK(next.base == (truncation_ ? truncation_->point : active().end));
    roll_->is_reset = truncation_ && truncation_->is_reset;
    truncation_.reset();  // the new segment's base now records the truncation

    disk_write_.parts.assign(1, make_block(make_segment_header(options_, next.key, next.base, &active(),
                                                               next_hard_state(), next.file_bytes, roll_->is_reset)));
    submit_write(Op::roll_header, spare_.file, 0);
}

void Wal::write_footer() {
    roll_->stage = Roll::Stage::footer;
    // The index of a segment with holes is incomplete. Omit the footer, so that recovery scans the file.
    if (has_holes(active())) return write_seal();

    std::vector<std::byte> footer = encode_footer(active().key.id, active().end, active_index_);
    roll_->footer = {active().end_offset, footer.size(), checksum(footer, active().key.salt)};
    disk_write_.parts.assign(1, Slice::copy_of(footer));
    submit_write(Op::roll_footer, active_file_, roll_->footer.offset);
}

void Wal::write_seal() {
    roll_->stage = Roll::Stage::seal;
    const Segment& next = roll_->next;
    disk_write_.parts.assign(1, make_block(make_seal(active(), roll_->footer, next.key.id, next.base.index + 1)));
    submit_write(Op::roll_seal, active_file_, kSealOffset);
}

/// Makes the spare the active segment, now that the seal of the previous segment is durable.
void Wal::finish_roll() {
    CHECK(spare_.state == SpareSegment::State::ready && spare_.id == roll_->next.key.id);

    Segment& previous = active();
    previous.is_sealed = true;
    previous.footer = roll_->footer;
    index_cache_.insert(previous.key.id, std::make_shared<SparseIndex>(std::move(active_index_.seek_points)));
    LogLine(world_.log, LogLevel::debug, "wal_rolled")("segment", roll_->next.key.id)("base", roll_->next.base.index);
    world_.disk.close(active_file_);

    // A reset makes every older file obsolete. They are queued oldest first, so that their removal leaves no gap.
    if (roll_->is_reset) {
        for (const RecycledSegment& recycled : recycled_) obsolete_ids_.push_back(recycled.id);
        recycled_.clear();
        for (const Segment& segment : segments_) obsolete_ids_.push_back(segment.key.id);
        segments_.clear();
    }

    segments_.push_back(roll_->next);
    durable_end_ = {submitted_hard_.number, submitted_hard_.state, active().end};
    apply_truncation();
    active_index_ = {};
    active_file_ = spare_.file;
    spare_ = {};
    roll_.reset();
    has_closing_marker_ = true;  // the seal proves that the last group was synced
    closing_marker_at_ = kNever;
    ++counters_.rolls;

    // The new header contains the newest hard state, so writes without new entries are already durable.
    const bool is_header_current = !truncation_ && hard_state_ == submitted_hard_.state;
    while (is_header_current && !unsynced_.empty() && unsynced_.front().last <= active().base.index) {
        durable_ = unsynced_.front().id;
        unsynced_.pop_front();
    }

    clip_holes();
    preallocate_spare();
    drop_next_file();
    advance();
}

/// Preallocates the next segment in the background. If free space is below the reserve, only a waiting roll
/// gets a segment, because votes and already accepted entries depend on it (H19). The segment shrinks with
/// the free space, so that the reserve lasts until an operator frees space.
void Wal::preallocate_spare() {
    if (spare_.state != SpareSegment::State::none) return;
    // After a failure, wait for the retry timer. A wait that only protects the reserve ends if a roll needs the spare.
    if (spare_retry_at_ != kNever && (is_preallocation_failing() || !roll_)) return;

    const uint64_t free_bytes = world_.disk.free_bytes();
    if (free_bytes < options_.disk_free_reserve && !roll_) {
        spare_retry_at_ = world_.clock.now() + kSpareRetryDelay;
        return;
    }

    const Segment* newest_sealed = segments_.size() >= 2 ? &segments_[segments_.size() - 2] : nullptr;
    const uint64_t target_bytes = std::min(next_segment_bytes(options_, active(), newest_sealed), free_bytes / 4);
    spare_retry_at_ = kNever;
    spare_.state = SpareSegment::State::creating;
    spare_.id = next_segment_id_++;
    spare_.bytes = round_up_to_block(std::max({target_bytes, kSegmentBytesMin, roll_ ? roll_->file_bytes_min : 0}));
    const std::string path = segment_path(options_.dir, spare_.id);

    // Both calls sync the directory entry. It must be durable before the old segment's seal refers to it, or a crash
    // could make the log unrecoverable. Both also provide blocks that were already written, however fast the log grows:
    // syncs of a file that was only allocated were 10 times slower under load (ext4, 3 members, 250 KiB per group).
    if (can_recycle(spare_.bytes)) {
        spare_.recycled_id = recycled_.front().id;
        CHECK(find_segment(spare_.recycled_id) == nullptr);
        CHECK(!is_stale(spare_.recycled_id));  // a recycled file keeps old entries, which must be erased
        recycled_.pop_front();
        world_.disk.recycle(segment_path(options_.dir, spare_.recycled_id), path, spare_.bytes, kFirstGroupOffset,
                            make_token(Op::create));
    } else {
        spare_.is_blank = true;
        world_.disk.create(path, spare_.bytes, make_token(Op::create));
    }
    if (roll_) world_.disk.expedite();
}

void Wal::on_spare_created(io::Completed& completion) {
    const uint64_t recycled_id = std::exchange(spare_.recycled_id, 0);
    CHECK_IMPLIES(recycled_id != 0, dropping_id_ == 0);  // files leave the directory one at a time

    if (completion.error != 0) {
        if (recycled_id != 0) dropping_id_ = recycled_id;  // if the file still exists, remove it before newer files
        if (completion.error != preallocation_errno_)
            LogLine(world_.log, LogLevel::warn, "wal_segment_refused")("error", format_errno(completion.error))(
                "bytes", spare_.bytes);
        spare_ = {};
        spare_retry_at_ = world_.clock.now() + kSpareRetryDelay;
        preallocation_errno_ = completion.error;
        if (roll_) is_write_blocked_ = true;
        if (recycled_id != 0) drop_next_file();
        return;
    }

    spare_.file = completion.file;
    spare_.state = SpareSegment::State::ready;
    preallocation_errno_ = 0;
    if (roll_ && roll_->stage == Roll::Stage::spare) is_write_blocked_ = false;
    // Removals were held back while the file was being recycled.
    if (recycled_id != 0) drop_next_file();
    advance();
}

void Wal::drop_below(const LogPoint& point, uint64_t recycled_bytes_max) {
    recycled_bytes_max_ = recycled_bytes_max;
    if (point.index > drop_point_.index) drop_point_ = point;
    drop_next_file();
}

LogPoint Wal::base_after_drop(Index last_index, uint64_t keep_bytes) const {
    uint64_t remaining_bytes = live_bytes();
    size_t first_kept = 0;
    while (first_kept + 1 < segments_.size()) {
        const Segment& oldest = segments_[first_kept];
        if (!oldest.is_sealed || oldest.logical_end.index > last_index ||
            remaining_bytes - oldest.file_bytes < keep_bytes)
            break;
        remaining_bytes -= oldest.file_bytes;
        ++first_kept;
    }
    return lowest_base({segments_.begin() + static_cast<std::ptrdiff_t>(first_kept), segments_.end()});
}

/// Moves the segments below the drop point from the log to the recycling queue. Recycling a file avoids both
/// freeing and zeroing blocks.
void Wal::retire_segments() {
    while (segments_.size() >= 2) {
        const Segment& oldest = segments_.front();
        const bool is_dropped = drop_point_.index != Index{} && oldest.logical_end.index <= drop_point_.index;
        // A segment whose entries were all truncated can begin after the end of an idle log, where no snapshot reaches.
        const bool is_stale_and_empty = is_stale(oldest.key.id) && oldest.logical_end == oldest.base;
        const bool is_unneeded = is_dropped || is_stale_and_empty;
        if (!oldest.is_sealed || !is_unneeded || is_repairing_segment(oldest.key.id)) break;

        // Until a truncation is durable, recovery may still need the truncated end of this segment.
        if ((truncation_ || roll_) && oldest.logical_end != oldest.end) break;

        index_cache_.erase(oldest.key.id);
        // A size of 0 prevents recycling a file with holes, which may have bad blocks.
        recycled_.push_back({oldest.key.id, has_holes(oldest) ? 0 : oldest.file_bytes});
        segments_.erase(segments_.begin());
        clip_holes();
    }
}

void Wal::release_recycled() {
    if (dropping_id_ != 0) return;  // a failed removal waits for its retry
    keeps_recycled_ = false;
    drop_next_file();
    keeps_recycled_ = true;
}

uint64_t Wal::recycled_count_max() const {
    if (!keeps_recycled_ || (!recycled_.empty() && is_stale(recycled_.front().id))) return 0;

    // Dropped files are kept only if they have the full segment size, and only while the disk has ample space.
    const bool is_reusable = recycled_.empty() || recycled_.front().bytes == round_up_to_block(options_.segment_bytes);
    return is_reusable && world_.disk.free_bytes() >= 4 * options_.disk_free_reserve
               ? std::max(kRecycledCountMin, recycled_bytes_max_ / options_.segment_bytes)
               : 0;
}

/// Returns true if the oldest dropped file can be recycled as a segment of `bytes` bytes. Files must leave
/// the directory in ID order. A stale file never waits here unless a removal is in progress.
bool Wal::can_recycle(uint64_t bytes) const {
    const bool is_removing = is_dropping_ || dropping_id_ != 0 || !obsolete_ids_.empty();
    if (recycled_.empty() || is_removing) return false;
    return recycled_.front().bytes == bytes && scanning_id_ != recycled_.front().id;
}

/// Removes the oldest unneeded file. Each removal is synced before the next, so that the remaining files
/// never have a gap.
void Wal::drop_next_file() {
    retire_segments();
    // Files leave the directory one at a time, and recycling a file also takes away its old name.
    if (is_dropping_ || spare_.recycled_id != 0) return;

    // A failed removal is repeated first. Then come the segments that a reset made obsolete, and then the dropped files
    // that are not kept for recycling.
    if (dropping_id_ == 0 && !obsolete_ids_.empty()) {
        if (is_repairing_segment(obsolete_ids_.front())) return;  // the repair would recreate the file
        dropping_id_ = obsolete_ids_.front();
        obsolete_ids_.pop_front();
        index_cache_.erase(dropping_id_);
    } else if (dropping_id_ == 0) {
        if (recycled_.size() <= recycled_count_max()) return;
        dropping_id_ = recycled_.front().id;
        recycled_.pop_front();
    }

    CHECK(find_segment(dropping_id_) == nullptr && !is_repairing_segment(dropping_id_));
    is_dropping_ = true;
    world_.disk.remove(segment_path(options_.dir, dropping_id_), make_token(Op::drop));
}

void Wal::on_drop_done(int err) {
    is_dropping_ = false;
    if (err != 0 && err != ENOENT) {
        drop_retry_at_ = world_.clock.now() + kRetryDelay;
        return;
    }
    dropping_id_ = 0;
    drop_next_file();
}

// A stale spare is used up by a roll instead of being discarded, so that the log always has space for votes.
void Wal::mark_files_stale() {
    first_clean_id_ = spare_.is_blank ? spare_.id : next_segment_id_;
    is_leaving_stale_ = false;
    drop_next_file();
}

void Wal::leave_stale_files() {
    is_leaving_stale_ = true;
    if (!roll_ && can_leave_stale_segment()) advance();
}

bool Wal::can_leave_stale_segment() const {
    return is_stale(active().key.id) && spare_.state == SpareSegment::State::ready && !truncation_ && !is_closing_ &&
           world_.disk.free_bytes() >= options_.disk_free_reserve + spare_.bytes && world_.disk.has_free_inodes();
}

std::optional<Index> Wal::stale_end() const {
    std::optional<Index> end;
    for (auto it = segments_.rbegin(); it != segments_.rend() && !is_stale(it->key.id); ++it)
        end = std::min(end.value_or(it->base.index), it->base.index);
    return end;
}

bool Wal::has_stale_files() const {
    return is_stale(segments_.front().key.id) || (!recycled_.empty() && is_stale(recycled_.front().id)) ||
           (!obsolete_ids_.empty() && is_stale(obsolete_ids_.front())) || (dropping_id_ != 0 && is_stale(dropping_id_));
}

}  // namespace raftd::wal
