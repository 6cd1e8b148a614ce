#include "wal/wal.h"

#include <algorithm>

#include "base/check.h"
#include "base/log.h"
#include "base/os_error.h"
#include "wal/create.h"
#include "wal/recovery.h"

namespace raftd::wal {
namespace {
constexpr uint64_t kIndexCacheBytes = 4u << 20;

Slice make_zeroed(uint32_t bytes) {
    Slice slice = Chunk::allocate(bytes);
    std::memset(slice.data(), 0, bytes);
    return slice;
}

/// Returns the size of the smallest segment that holds a group with `entry_bytes` of entries. The four extra
/// blocks are for the footer and the closing marker.
uint64_t min_segment_bytes(uint64_t entry_bytes) {
    return kFirstGroupOffset + round_up_to_block(kGroupHeaderBytes + entry_bytes) + 4 * kBlockBytes;
}
}  // namespace

Wal::Wal(io::World& world, const Options& options, RecoveredFiles log_files, io::FileId active, io::FileId spare)
    : world_(world),
      options_(options),
      pending_(log_files.segments.back().end),
      hard_state_(log_files.hard.state),
      submitted_hard_(log_files.hard),
      header_buffer_(Chunk::allocate(kGroupHeaderBytes)),
      zeros_(make_zeroed(kBlockBytes)),
      has_closing_marker_(log_files.has_closing_marker),
      segments_(std::move(log_files.segments)),
      active_index_(std::move(log_files.active_index)),
      active_file_(active),
      next_segment_id_(log_files.next_segment_id),
      index_cache_(kIndexCacheBytes),
      holes_(std::move(log_files.holes)) {
    CHECK_GE(options_.segment_bytes, kSegmentBytesMin);
    durable_end_ = {submitted_hard_.number, submitted_hard_.state, segments_.back().end};

    if (log_files.spare_id != 0)
        spare_ = {log_files.spare_id, log_files.spare_bytes, spare, SpareSegment::State::ready};
    schedule_closing_marker();
    preallocate_spare();
}

void Wal::write(const WriteRequest& request) {
    CHECK_GT(request.id, newest_id_);
    newest_id_ = request.id;
    // The term never decreases, and a vote never changes within its term.
    CHECK_GE(request.hard_state.term, hard_state_.term);
    CHECK_IMPLIES(request.hard_state.term == hard_state_.term,
                  request.hard_state.vote == hard_state_.vote || hard_state_.vote == NodeId{});

    // A write that changes nothing needs no group of its own. It becomes durable with the previous write.
    const bool truncates = request.before.index < pending_.end().index;
    const bool is_noop = request.entries.empty() && !truncates && !truncation_ && request.hard_state == hard_state_;
    if (is_noop && !unsynced_.empty()) {
        if (group_.last_write_id == unsynced_.back().id) group_.last_write_id = request.id;
        unsynced_.back().id = request.id;
        return;
    }

    hard_state_ = request.hard_state;
    if (truncates) truncate_suffix(request.before);
    CHECK(pending_.end() == request.before);
    const uint64_t run_bytes_max = std::min(kSeekIntervalBytes, options_.group_bytes_max);
    for (const Slice& entries : request.entries) pending_.append(entries, run_bytes_max);
    CHECK_EQ(pending_.end().index, request.last);

    unsynced_.push_back({request.id, request.last, world_.clock.now()});
    advance();
}

/// Removes the entries after `before`. Pending entries are dropped immediately. Entries on disk require a
/// roll, because truncation never overwrites data.
void Wal::truncate_suffix(const LogPoint& before) {
    CHECK_GE(before.index, base().index);
    ++counters_.truncations;
    // An earlier write no longer waits for the entries that are removed.
    for (UnsyncedWrite& unsynced : unsynced_) unsynced.last = std::min(unsynced.last, before.index);

    if (before.index >= pending_.begin().index) {
        pending_.truncate_after(before.index);
        return;
    }

    truncation_ = Truncation{before};
    pending_.reset(before);
    apply_truncation();
    invalidate_reads_after(before.index);
    record_truncation(before.index + 1);
}

void Wal::reset(const LogPoint& base) {
    for (UnsyncedWrite& unsynced : unsynced_) unsynced.last = std::min(unsynced.last, base.index);
    truncation_ = Truncation{.point = base, .is_reset = true};
    pending_.reset(base);
    apply_truncation();
    invalidate_reads_after(Index{});
    record_truncation(base.index + 1);
}

/// Applies the pending truncation to all segments, including groups that completed after it was requested.
void Wal::apply_truncation() {
    if (!truncation_) return;
    if (truncation_->is_reset)
        for (Segment& segment : segments_) segment.logical_end = segment.base;
    else
        truncate_segments(segments_, truncation_->point);
    clip_holes();
}

LogPoint Wal::base() const {
    if (truncation_ && truncation_->is_reset) return truncation_->point;
    if (roll_ && roll_->is_reset) return roll_->next.base;
    return lowest_base(segments_);
}

/// Starts the next roll, repair or group if the disk is idle.
void Wal::advance() {
    if (!disk_write_.is_idle()) return;
    // Only one write is in flight at a time, and a roll finishes before anything else is written.
    if (roll_) return continue_roll();
    if (repair_ && !repair_->is_started) {
        advance_repair();
        if (!disk_write_.is_idle() || roll_) return;
    }

    if (is_leaving_stale_ && can_leave_stale_segment()) return begin_roll(0);

    // A truncation of entries on disk is recorded by starting a new segment. The log also rolls if the next group does
    // not fit into the active one.
    if (!unsynced_.empty()) {
        if (truncation_) return begin_roll(0);
        if (build_group()) return submit_group(false);
        return begin_roll(min_segment_bytes(pending_.empty() ? 0 : pending_.front().bytes.size()));
    }

    // The log is idle. Without a later group, corruption of the last one would look like a torn write, so a closing
    // marker must follow it (H2).
    if (has_closing_marker_) return;
    if (is_closing_)
        submit_group(true);
    else
        schedule_closing_marker();
}

/// Returns the space left for groups in the active segment, reserving the footer and one extra block.
uint64_t Wal::segment_free_bytes() const {
    const uint64_t reserved = round_up_to_block(footer_bytes(active_index_)) + kBlockBytes;
    const uint64_t used = active().end_offset + reserved;
    return used < active().file_bytes ? active().file_bytes - used : 0;
}

// A member whose disk is full still receives new entries from the leader and must stop accepting them early.
// A vote cannot be written after an entry that is waiting for space, and the other members may need that vote
// to elect a leader. The segments of a young log are smaller than the leader's window of entries in flight, so
// the incoming entries must also fit, and leave a quarter of the last segment for votes.
bool Wal::can_accept_entries(uint64_t incoming_bytes) const {
    if (is_write_blocked_) return false;
    if (!is_preallocation_failing() && world_.disk.free_bytes() >= options_.disk_free_reserve / 2) return true;

    // Space is short, so count only on what is already allocated: the spare, or else the rest of the active segment.
    const uint64_t queued_bytes = pending_.bytes() + (group_.runs.empty() ? 0 : group_.header.group_bytes);
    if (spare_.state == SpareSegment::State::ready) {
        if (spare_.bytes >= options_.segment_bytes) return true;
        if (min_segment_bytes(queued_bytes + incoming_bytes) <= spare_.bytes / 4 * 3) return true;
    }
    const uint64_t quarter = active().file_bytes / 4;
    return segment_free_bytes() > queued_bytes + std::max(incoming_bytes, quarter) + quarter;
}

/// Moves as many pending entries as fit into the next group. Returns false if the segment is full.
bool Wal::build_group() {
    CHECK(group_.runs.empty());
    // Reserve a block for the closing marker, so that an idle log never has to roll.
    const uint64_t free_bytes = segment_free_bytes() < kBlockBytes ? 0 : segment_free_bytes() - kBlockBytes;
    if (free_bytes < kBlockBytes) return false;

    // A long sync cannot be told from a stalled disk, so a slow disk gets small groups.
    const uint64_t group_bytes_max = std::min(options_.group_bytes_max, group_window_.bytes(world_.clock.now()));
    uint64_t bytes = kGroupHeaderBytes;
    while (!pending_.empty()) {
        const uint64_t bytes_with_next = bytes + pending_.front().bytes.size();
        if (round_up_to_block(bytes_with_next) > free_bytes) break;
        if (!group_.runs.empty() && bytes_with_next - kGroupHeaderBytes > group_bytes_max) break;
        bytes = bytes_with_next;
        group_.runs.push_back(pending_.pop());
    }
    return !group_.runs.empty() || pending_.empty();
}

NumberedHardState Wal::next_hard_state() {
    submitted_hard_ = {submitted_hard_.number + 1, hard_state_};
    return submitted_hard_;
}

/// Starts to write the entries of `group_` and the hard state as one group. A closing marker is an empty group, which
/// proves that the group before it was synced.
void Wal::submit_group(bool is_closing_marker) {
    CHECK(disk_write_.is_idle() && !roll_);
    CHECK_IMPLIES(is_closing_marker, group_.runs.empty() && unsynced_.empty());

    GroupHeader& header = group_.header;
    header = make_empty_group(active(), next_hard_state());
    group_.is_closing_marker = is_closing_marker;
    closing_marker_at_ = kNever;

    // The write consists of the header, the entries in their original buffers, and padding up to a whole block.
    disk_write_.parts.assign(1, header_buffer_);
    uint64_t bytes = kGroupHeaderBytes;
    group_.end = active().end;
    for (const EntryRun& run : group_.runs) {
        CHECK(run.before == group_.end);  // recovery rejects a group that does not continue the segment
        header.entry_count += run.entry_count;
        bytes += run.bytes.size();
        group_.end = run.after;
        if (!disk_write_.parts.back().try_extend(run.bytes)) disk_write_.parts.push_back(run.bytes);
    }

    CHECK_LE(round_up_to_block(bytes), UINT32_MAX);
    header.group_bytes = static_cast<uint32_t>(round_up_to_block(bytes));
    CHECK_IMPLIES(!is_closing_marker, header.file_offset + header.group_bytes <= active().file_bytes);
    header.chain_after = group_.end.chain;
    set_checksum(header, active().key);
    std::memcpy(header_buffer_.data(), &header, sizeof header);
    if (auto padding = static_cast<uint32_t>(header.group_bytes - bytes); padding != 0)
        disk_write_.parts.push_back(zeros_.subslice(0, padding));

    // The group completes the writes whose entries it reaches. A large write may take several groups.
    group_.last_write_id = durable_;
    for (const UnsyncedWrite& unsynced : unsynced_)
        if (unsynced.last <= group_.end.index) group_.last_write_id = unsynced.id;
    submit_write(Op::group, active_file_, header.file_offset);
}

void Wal::submit_write(Op op, io::FileId file, uint64_t offset) {
    CHECK(!disk_write_.is_in_flight);  // recovery relies on only the last write being torn
    disk_write_.is_in_flight = true;
    disk_write_.retry_at = kNever;
    disk_write_.op = op;
    disk_write_.file = file;
    disk_write_.offset = offset;
    world_.disk.write(file, offset, disk_write_.parts, make_token(op));
}

/// Handles the end of the one write in flight: schedules its retry, or continues with the next step of the group or
/// roll.
void Wal::on_write_done(io::Completed& completion) {
    disk_write_.is_in_flight = false;
    if (completion.error != 0 && disk_write_.op != Op::roll_footer) {
        // A failed write is retried with identical bytes: even unacknowledged data must not be replaced, since part of
        // it may have reached the disk. The exception is the footer, which the log can do without.
        if (completion.error != write_errno_)
            LogLine(world_.log, LogLevel::warn, "wal_write_refused")("error", format_errno(completion.error));
        is_write_blocked_ = true;
        write_errno_ = completion.error;
        disk_write_.retry_at = world_.clock.now() + kRetryDelay;
        return;
    }

    is_write_blocked_ = false;
    write_errno_ = 0;
    ++counters_.syncs;
    synced_at_ = world_.clock.now();
    has_unreported_sync_ |= !unsynced_.empty();
    for (const Slice& part : disk_write_.parts) counters_.bytes_written += part.size();
    disk_write_.parts.clear();

    switch (disk_write_.op) {
        case Op::group: on_group_done(); break;
        case Op::roll_header: write_footer(); break;
        case Op::roll_footer:
            if (completion.error != 0) roll_->footer = {};  // seal without a footer; readers will scan
            write_seal();
            break;
        case Op::roll_seal: finish_roll(); break;
        default: UNREACHABLE();
    }
}

/// Handles a synced group. Its entries and the term and vote in its header are now durable.
void Wal::on_group_done() {
    const GroupHeader& header = group_.header;
    uint64_t offset = header.file_offset + kGroupHeaderBytes;
    for (const EntryRun& run : group_.runs) {
        active_index_.add_entry(run.before, run.term, run.starts_with_config, offset, header.file_offset);
        offset += run.bytes.size();
    }

    Segment& segment = active();
    CHECK_EQ(header.segment_id, segment.key.id);
    CHECK_EQ(header.file_offset, segment.end_offset);
    segment.end = group_.end;
    segment.end_offset = header.file_offset + header.group_bytes;
    segment.last_group = header.group_number;
    segment.logical_end = segment.end;
    durable_end_ = {header.hard.number, header.hard.state, segment.end};
    apply_truncation();  // in case one was requested while this group was in flight

    group_.runs.clear();
    has_closing_marker_ = group_.is_closing_marker;
    if (!group_.is_closing_marker) group_window_.add(header.group_bytes, synced_at_);
    ++counters_.groups;
    counters_.group_entries += header.entry_count;
    if (group_.is_closing_marker) ++counters_.marker_groups;

    while (!unsynced_.empty() && unsynced_.front().id <= group_.last_write_id) unsynced_.pop_front();
    durable_ = std::max(durable_, group_.last_write_id);
    advance();
}

void Wal::schedule_closing_marker() {
    if (!has_closing_marker_ && closing_marker_at_ == kNever)
        closing_marker_at_ = world_.clock.now() + options_.closing_marker_delay;
}

void Wal::on_completion(io::Completed& completion) {
    switch (static_cast<Op>(static_cast<uint64_t>(completion.token) >> kOpShift)) {
        case Op::group:
        case Op::roll_header:
        case Op::roll_footer:
        case Op::roll_seal: on_write_done(completion); break;
        case Op::create: on_spare_created(completion); break;
        case Op::discard:
            // The next spare must wait until this one is gone (see discard_spare()).
            if (completion.error != 0 && completion.error != ENOENT) {
                spare_retry_at_ = world_.clock.now() + kRetryDelay;
                break;
            }
            spare_ = {};
            preallocate_spare();
            break;
        case Op::drop: on_drop_done(completion.error); break;
    }
}

std::optional<WriteId> Wal::take_durable() {
    if (!has_unreported_sync_) return std::nullopt;
    has_unreported_sync_ = false;
    return durable_;
}

Instant Wal::deadline() const {
    return std::min({disk_write_.retry_at, spare_retry_at_, drop_retry_at_, closing_marker_at_});
}

void Wal::tick(Instant now) {
    if (disk_write_.retry_at <= now) submit_write(disk_write_.op, disk_write_.file, disk_write_.offset);

    if (spare_retry_at_ <= now) {
        spare_retry_at_ = kNever;
        if (spare_.state == SpareSegment::State::discarding)
            discard_spare();
        else
            preallocate_spare();
    }

    if (drop_retry_at_ <= now) {
        drop_retry_at_ = kNever;
        drop_next_file();
    }

    if (closing_marker_at_ <= now) {
        closing_marker_at_ = kNever;  // rescheduled when the write in flight completes
        const bool is_quiet = disk_write_.is_idle() && !roll_ && unsynced_.empty();
        if (is_quiet && !has_closing_marker_) submit_group(true);
    }
}

bool Wal::is_closed() const { return disk_write_.is_idle() && !roll_ && unsynced_.empty() && has_closing_marker_; }

void Wal::begin_close() {
    is_closing_ = true;
    advance();
}

std::optional<Instant> Wal::oldest_unsynced() const {
    if (unsynced_.empty()) return std::nullopt;
    return unsynced_.front().requested_at;
}

std::optional<Instant> Wal::waiting_since() const {
    if (unsynced_.empty()) return std::nullopt;
    return std::max(unsynced_.front().requested_at, synced_at_);
}

uint64_t Wal::total_bytes() const {
    uint64_t sum = spare_.bytes + live_bytes();
    for (const RecycledSegment& recycled : recycled_) sum += recycled.bytes;
    return sum;
}

uint64_t Wal::live_bytes() const {
    uint64_t sum = 0;
    for (const Segment& segment : segments_) sum += segment.file_bytes;
    return sum;
}

uint64_t Wal::bytes_after(Index index) const {
    uint64_t sum = 0;
    for (auto it = segments_.rbegin(); it != segments_.rend() && !(it->is_sealed && it->end.index <= index); ++it)
        sum += it->file_bytes;
    return sum;
}

uint64_t Wal::used_bytes_after(Index index) {
    uint64_t sum = 0;
    for (auto it = segments_.rbegin(); it != segments_.rend(); ++it) {
        if (it->logical_end.index <= index && it->base.index < index) break;
        sum += it->is_sealed ? it->file_bytes : it->end_offset;

        // This segment contains `index`. Subtract the part before it, if a seek point in memory tells where that ends.
        if (it->base.index >= index) continue;
        const std::shared_ptr<const SparseIndex> cached = it->is_sealed ? index_cache_.find(it->key.id) : nullptr;
        const SparseIndex* seek_points = it->is_sealed ? cached.get() : &active_index_.seek_points;
        if (const SeekPoint* seek_point =
                seek_points != nullptr ? seek_point_for_index(*seek_points, index + 1) : nullptr)
            sum -= seek_point->offset;
    }
    return sum;
}

Result<RecoveryResult> open(io::World& world, const Options& options) {
    RecoveryResult recovered;
    TRY(log_files, recover(world.files, options, recovered));

    int err = 0;
    const std::string path = segment_path(options.dir, log_files.segments.back().key.id);
    io::FileId active = world.disk.open(path, err);
    if (active == io::kNoFile) return io_error(path, "open", err);
    io::FileId spare = io::kNoFile;
    if (log_files.spare_id != 0) {
        spare = world.disk.open(segment_path(options.dir, log_files.spare_id), err);
        if (spare == io::kNoFile) return io_error(segment_path(options.dir, log_files.spare_id), "open", err);
    }

    recovered.holes = log_files.holes;
    for (const Hole& hole : log_files.holes)
        LogLine(world.log, LogLevel::error, "wal_corrupt")("message", hole.message)("first", hole.from.index + 1)(
            "last", hole.to.index);
    for (const std::string& warning : log_files.warnings)
        LogLine(world.log, LogLevel::warn, "wal_corruption_tolerated")("message", warning);
    LogLine(world.log, LogLevel::info, "wal_recovered")("segments", recovered.stats.segments)(
        "last", recovered.last.index)("term", recovered.hard_state.term)("torn_bytes", recovered.stats.torn_bytes)(
        "finished_roll", recovered.stats.finished_roll)("bytes_read", recovered.stats.bytes_read);

    recovered.wal = std::make_unique<Wal>(world, options, std::move(log_files), active, spare);
    return recovered;
}

}  // namespace raftd::wal
