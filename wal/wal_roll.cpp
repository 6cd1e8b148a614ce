// Segments of the running log: making the next one ahead, rolling into it, removing old ones.
#include <algorithm>
#include <cerrno>

#include "base/check.h"
#include "base/checksum.h"
#include "base/log.h"
#include "wal/create.h"
#include "wal/recovery.h"
#include "wal/wal.h"

namespace raftd::wal {
namespace {

/// One block that begins with `value`.
template <class T>
Slice block_of(const T& value) {
    Slice block = Chunk::make(kBlockBytes);
    std::memset(block.data(), 0, kBlockBytes);
    std::memcpy(block.data(), &value, sizeof value);
    return block;
}

}  // namespace

/// Requires: the lane is idle, so every group is synced.
void Wal::begin_roll(uint64_t file_bytes_min) {
    roll_ = Roll{};
    roll_->file_bytes_min = file_bytes_min;
    continue_roll();
}

void Wal::continue_roll() {
    if (!lane_.idle() || roll_->stage != Roll::Stage::spare) return;
    if (spare_.state == Spare::State::ready) {
        if (spare_.bytes >= roll_->file_bytes_min) return write_roll_header();
        // Too small for the entry that waits: another takes its place, under its own number.
        world_.disk.close(spare_.file);
        return discard_spare();
    }
    want_spare();
    if (spare_.state == Spare::State::none) no_room_ = true;
    if (spare_.state == Spare::State::creating) world_.disk.hurry();  // it should have been ready by now
}

/// It must be gone before the next one is made: a start would take it for the one that follows.
void Wal::discard_spare() {
    spare_.state = Spare::State::discarding;
    spare_retry_at_ = kNever;
    world_.disk.remove(segment_path(options_.dir, spare_.id), token(Op::discard));
}

void Wal::write_roll_header() {
    roll_->stage = Roll::Stage::header;
    Segment& next = roll_->next;
    next.key = {spare_.id, salt_after(active().key.salt, spare_.id)};
    next.file_bytes = spare_.bytes;
    next.base = next.end = next.logical_end = pending_.begin();
    roll_->begins_again = cut_ && cut_->begins_again;
    cut_.reset();  // from here on a cut is one of the new segment's base
    lane_.parts.assign(1, block_of(make_segment_header(options_, next.key, next.base, &active(), next_hard(),
                                                       next.file_bytes, roll_->begins_again)));
    give_to_lane(Op::roll_header, spare_.file, 0);
}

void Wal::write_footer() {
    roll_->stage = Roll::Stage::footer;
    // With a hole not all is known of the entries: a start has to scan the file.
    if (holed(active())) return write_seal();
    std::vector<std::byte> footer = encode_footer(active().key.id, active().end, active_index_);
    roll_->footer = {active().end_offset, footer.size(), checksum(footer, active().key.salt)};
    lane_.parts.assign(1, Slice::copy_of(footer));
    give_to_lane(Op::roll_footer, active_file_, roll_->footer.offset);
}

void Wal::write_seal() {
    roll_->stage = Roll::Stage::seal;
    const Segment& next = roll_->next;
    lane_.parts.assign(1, block_of(make_seal(active(), roll_->footer, next.key.id, next.base.index + 1)));
    give_to_lane(Op::roll_seal, active_file_, kSealAt);
}

void Wal::finish_roll() {
    Segment& old = active();
    old.sealed = true;
    old.footer = roll_->footer;
    marks_.keep(old.key.id, std::make_shared<Marks>(std::move(active_index_.marks)));
    LogLine(world_.log, LogLevel::debug, "wal_rolled")("segment", roll_->next.key.id)("base",
                                                                                      roll_->next.base.index);
    world_.disk.close(active_file_);
    if (roll_->begins_again) {
        for (const Old& dropped : old_) void_ids_.push_back(dropped.id);
        old_.clear();
        for (const Segment& segment : segments_) void_ids_.push_back(segment.key.id);
        segments_.clear();
    }
    segments_.push_back(roll_->next);
    durable_end_ = {hard_written_.number, hard_written_.state, active().end};
    cut_on_disk();
    active_index_ = {};
    active_file_ = spare_.file;
    spare_ = {};
    roll_.reset();
    last_group_closes_ = true;  // the seal witnesses the last group of the old segment
    closing_at_ = kNever;
    ++counters_.rolls;
    // The new header holds the newest hard state: a write that asked for no more is durable without a group.
    const bool whole = !cut_ && hard_ == hard_written_.state;
    while (whole && !waiting_.empty() && waiting_.front().last <= active().base.index) {
        durable_ = waiting_.front().id;
        waiting_.pop_front();
    }
    clip_holes();
    want_spare();
    drop_more();
    advance();
}

/// Makes the next segment ahead, in the background. Below the reserve none is made ahead, but a roll that
/// waits still gets one from the reserve: votes, and entries that are in logs already, wait for that (H19).
/// The less room is left, the smaller it is; it has to do until someone makes room.
void Wal::want_spare() {
    if (spare_.state != Spare::State::none) return;
    if (spare_retry_at_ != kNever && (next_refused_ || !roll_)) return;
    const uint64_t free = world_.disk.free_bytes();
    if (free < options_.disk_free_reserve && !roll_) {
        spare_retry_at_ = world_.clock.now() + kSpareRetryAfter;
        return;
    }
    const uint64_t usual = std::min(options_.segment_bytes, free / 4);
    spare_retry_at_ = kNever;
    spare_.state = Spare::State::creating;
    spare_.id = next_segment_id_++;
    spare_.bytes = whole_blocks(std::max({usual, kSegmentBytesMin, roll_ ? roll_->file_bytes_min : 0}));
    const std::string path = segment_path(options_.dir, spare_.id);
    // Syncs the name as well: it must be durable before the old segment's seal names it; a lost name is a
    // lost log. Blocks that were written before, however fast the log grows: syncs of a merely allocated file
    // were 10 x slower under load (ext4, 3 members, 250 KiB a group).
    if (takes_old(spare_.bytes)) {
        spare_.old_id = old_.front().id;
        old_.pop_front();
        world_.disk.renew(segment_path(options_.dir, spare_.old_id), path, spare_.bytes, kFirstGroupAt,
                          token(Op::create));
    } else {
        world_.disk.create(path, spare_.bytes, token(Op::create));
    }
    if (roll_) world_.disk.hurry();
}

void Wal::spare_done(io::Completed& done) {
    const uint64_t old_id = std::exchange(spare_.old_id, 0);
    if (done.error != 0) {
        if (old_id != 0) dropping_id_ = old_id;  // if it is still there, it has to go before younger ones
        LogLine(world_.log, LogLevel::warn, "wal_segment_refused")("errno", done.error)("bytes",
                                                                                        spare_.bytes);
        spare_ = {};
        spare_retry_at_ = world_.clock.now() + kSpareRetryAfter;
        refused_ = done.error;
        next_refused_ = true;
        if (roll_) no_room_ = true;
        if (old_id != 0) drop_more();
        return;
    }
    spare_.file = done.file;
    spare_.state = Spare::State::ready;
    next_refused_ = false;
    if (roll_ && roll_->stage == Roll::Stage::spare) no_room_ = false;
    if (old_id != 0) drop_more();
    advance();
}

void Wal::drop_below(const LogPoint& point, uint64_t old_bytes_max) {
    old_bytes_max_ = old_bytes_max;
    if (point.index > drop_point_.index) drop_point_ = point;
    drop_more();
}

LogPoint Wal::droppable(Index upto, uint64_t keep_bytes) const {
    uint64_t left = kept_bytes();
    size_t keep = 0;
    while (keep + 1 < segments_.size()) {
        const Segment& oldest = segments_[keep];
        if (!oldest.sealed || oldest.logical_end.index > upto || left - oldest.file_bytes < keep_bytes) break;
        left -= oldest.file_bytes;
        ++keep;
    }
    return lowest_base({segments_.begin() + static_cast<std::ptrdiff_t>(keep), segments_.end()});
}

/// Those that are no more part of the log. Their files stay for a while: to use one again costs no block that
/// is freed, and none that is zeroed.
void Wal::set_old_aside() {
    while (segments_.size() >= 2 && drop_point_.index != Index{}) {
        const Segment& oldest = segments_.front();
        if (!oldest.sealed || oldest.logical_end.index > drop_point_.index || repairs(oldest.key.id)) break;
        // A cut that isn't on disk yet: after a crash its end may be needed.
        if ((cut_ || roll_) && oldest.logical_end != oldest.end) break;
        marks_.forget(oldest.key.id);
        old_.push_back({oldest.key.id, holed(oldest) ? 0 : oldest.file_bytes});  // its disk may be bad there
        segments_.erase(segments_.begin());
        clip_holes();
    }
}

void Wal::free_old() {
    keeps_old_ = false;
    drop_more();
    keeps_old_ = true;
}

uint64_t Wal::old_max() const {
    if (!keeps_old_) return 0;
    const bool usable = old_.empty() || old_.front().bytes == whole_blocks(options_.segment_bytes);
    return usable && world_.disk.free_bytes() >= 4 * options_.disk_free_reserve
               ? std::max(kOldMin, old_bytes_max_ / options_.segment_bytes)
               : 0;
}

/// Whether the oldest file may be written over: it goes before all younger ones.
bool Wal::takes_old(uint64_t bytes) const {
    if (old_.empty() || dropping_ || dropping_id_ != 0 || !void_ids_.empty()) return false;
    return old_.front().bytes == bytes && scanning_id_ != old_.front().id;
}

/// Oldest first, one at a time, each removal synced before the next: what is left never has a gap.
void Wal::drop_more() {
    set_old_aside();
    if (dropping_ || spare_.old_id != 0) return;
    if (dropping_id_ == 0 && !void_ids_.empty()) {
        if (repairs(void_ids_.front())) return;  // its name would come back
        dropping_id_ = void_ids_.front();
        void_ids_.pop_front();
        marks_.forget(dropping_id_);
    } else if (dropping_id_ == 0) {
        if (old_.size() <= old_max()) return;
        dropping_id_ = old_.front().id;
        old_.pop_front();
    }
    dropping_ = true;
    world_.disk.remove(segment_path(options_.dir, dropping_id_), token(Op::drop));
}

void Wal::drop_done(int failed) {
    dropping_ = false;
    if (failed != 0 && failed != ENOENT) {
        drop_retry_at_ = world_.clock.now() + kRetryAfter;
        return;
    }
    dropping_id_ = 0;
    drop_more();
}

}  // namespace raftd::wal
