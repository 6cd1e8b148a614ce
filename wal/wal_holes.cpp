// Tracks the holes of the running log across truncations and dropped segments, and schedules scans and
// repairs. Repair is the only operation that changes a sealed segment, and it does so with an atomic rename
// (H3).
#include <algorithm>
#include <iterator>

#include "base/check.h"
#include "base/log.h"
#include "wal/segment_repair.h"
#include "wal/wal.h"

namespace raftd::wal {

const Segment* Wal::find_segment(uint64_t id) const {
    for (const Segment& segment : segments_)
        if (segment.key.id == id) return &segment;
    return nullptr;
}
Segment* Wal::find_segment(uint64_t id) { return const_cast<Segment*>(std::as_const(*this).find_segment(id)); }

Successor Wal::successor_of(const Segment& segment) const {
    for (size_t i = 0; i + 1 < segments_.size(); ++i)
        if (segments_[i].key.id == segment.key.id) return {segments_[i + 1].key.id, segments_[i + 1].base};
    return {};
}

bool Wal::has_holes(const Segment& segment) const {
    return std::any_of(holes_.begin(), holes_.end(),
                       [&](const Hole& hole) { return hole.segment_id == segment.key.id; });
}

void Wal::clip_holes() {
    std::erase_if(holes_, [this](Hole& hole) {
        const Segment* segment = find_segment(hole.segment_id);
        return segment == nullptr || !clip_hole(hole, *segment);
    });
}

void Wal::scan_for_corruption(Index index) {
    if (scanning_id_ != 0) return;
    auto it = std::find_if(segments_.begin(), segments_.end(),
                           [&](const Segment& segment) { return segment.contains(index); });
    if (it == segments_.end() || is_repairing_segment(it->key.id)) return;

    auto job = std::make_unique<CorruptionScanJob>();
    job->dir = options_.dir;
    job->segment = *it;
    job->successor = successor_of(*it);
    scanning_id_ = it->key.id;
    scan_for_corruption(std::move(job));
}

void Wal::scan_for_corruption(std::unique_ptr<CorruptionScanJob> job) {
    world_.worker.submit(io::WorkQueue::read, std::move(job), [this](std::unique_ptr<CorruptionScanJob> returned_job) {
        on_corruption_scan_done(std::move(returned_job));
    });
}

void Wal::on_corruption_scan_done(std::unique_ptr<CorruptionScanJob> returned_job) {
    if (!returned_job->is_finished) return scan_for_corruption(std::move(returned_job));

    const CorruptionScanJob& job = *returned_job;
    scanning_id_ = 0;
    const bool was_dropped = find_segment(job.segment.key.id) == nullptr;  // the file may be gone
    if (!job.error_message.empty() && !was_dropped)
        LogLine(world_.log, LogLevel::error, "wal_scan_failed")("message", job.error_message);

    add_holes(job.holes);
    for (const std::string& warning : job.warnings)
        LogLine(world_.log, LogLevel::warn, "wal_corruption_tolerated")("message", warning);

    // The corrupt group may have held the newest vote, so write another group to repeat it.
    if (!job.warnings.empty() && job.segment.key.id == active().key.id) has_closing_marker_ = false;
    advance();  // a repair may be waiting for this scan
}

/// Adds the parts of `new_holes` that are not yet known. Known holes stay unchanged because a repair may be
/// about to fill them.
void Wal::add_holes(const std::vector<Hole>& new_holes) {
    for (Hole hole : new_holes) {
        const Segment* segment = find_segment(hole.segment_id);
        if (segment == nullptr || !clip_hole(hole, *segment)) continue;
        for (Hole& part : subtract_known_holes(holes_, hole)) {
            LogLine(world_.log, LogLevel::error, "wal_corrupt")("message", part.message)("first", part.from.index + 1)(
                "last", part.to.index);
            auto next_hole = std::find_if(holes_.begin(), holes_.end(),
                                          [&](const Hole& other) { return other.from.index >= part.to.index; });
            holes_.insert(next_hole, std::move(part));
        }
    }
}

// A repair needs space for a copy of the segment. If the segment must be sealed first, it also needs space
// for a new spare, because a spare must remain available for votes and rolls on a full disk.
bool Wal::has_space_to_repair(const Hole& hole) const {
    const Segment* segment = find_segment(hole.segment_id);
    if (segment == nullptr) return true;
    const uint64_t bytes = segment->file_bytes + (segment->is_sealed ? 0 : round_up_to_block(options_.segment_bytes));
    return world_.disk.free_bytes() >= bytes + options_.disk_free_reserve;
}

void Wal::repair(const Hole& hole, std::vector<Slice> entries) {
    CHECK(!repair_);
    repair_ = ActiveRepair{.hole = hole, .entries = std::move(entries)};
    repair_result_.reset();
    advance();
}

/// Starts the repair job when possible. The active segment must be sealed first, because a file cannot be
/// replaced while it is being written. A pending truncation must be durable before that: until then recovery
/// needs the truncated entries, which the repair of a clipped hole discards.
void Wal::advance_repair() {
    const Segment* segment = find_segment(repair_->hole.segment_id);
    // The log may have changed while the caller fetched the entries.
    const bool still_exists = std::any_of(holes_.begin(), holes_.end(), [&target = repair_->hole](const Hole& hole) {
        return hole.segment_id == target.segment_id && hole.from == target.from && hole.to == target.to;
    });
    if (segment == nullptr || !still_exists) return finish_repair("the entries were truncated or are no longer needed");
    if (!has_space_to_repair(repair_->hole)) return finish_repair("not enough disk space for the repaired segment");

    if (truncation_ || scanning_id_ == segment->key.id) return;
    if (!segment->is_sealed) {
        if (spare_.state == SpareSegment::State::ready) begin_roll(0);  // writes continue until a spare is ready
        return;
    }

    CHECK_NE(segment->key.id, active().key.id);  // the rename would take the file away from later writes

    // The job runs on another thread, so it owns everything that it needs.
    auto job = std::make_unique<RepairJob>();
    job->dir = options_.dir;
    job->segment = *segment;
    job->successor = successor_of(*segment);
    job->hole = repair_->hole;
    std::copy_if(holes_.begin(), holes_.end(), std::back_inserter(job->known_holes),
                 [&](const Hole& hole) { return hole.segment_id == segment->key.id; });
    job->entries = std::move(repair_->entries);
    repair_->is_started = true;
    repair(std::move(job));
}

void Wal::repair(std::unique_ptr<RepairJob> job) {
    // Repairs share the read queue, so earlier reads finish first and cannot cache seek points of the old
    // file afterward.
    world_.worker.submit(io::WorkQueue::read, std::move(job),
                         [this](std::unique_ptr<RepairJob> returned_job) { on_repair_done(std::move(returned_job)); });
}

void Wal::on_repair_done(std::unique_ptr<RepairJob> returned_job) {
    if (!returned_job->is_finished) return repair(std::move(returned_job));
    RepairJob& job = *returned_job;
    CHECK(is_repairing_segment(job.segment.key.id));

    // After a failed sync, nothing is known about the file on disk, and a retry could falsely succeed.
    if (job.is_in_doubt) fatal(ExitCode::sync_failed, job.error_message);

    Segment* segment = find_segment(job.segment.key.id);
    if (job.error_message.empty() && segment != nullptr) {
        segment->footer = job.footer;
        segment->file_bytes = job.file_bytes;
        segment->end = job.log_end;
        index_cache_.erase(segment->key.id);
        std::erase_if(holes_, [&](const Hole& hole) {
            return hole.segment_id == job.hole.segment_id && hole.from == job.hole.from;
        });
    }

    add_holes(job.holes);
    finish_repair(std::move(job.error_message));
    // The segment could not be removed during its repair.
    drop_next_file();
}

void Wal::finish_repair(std::string error_message) {
    repair_result_ = RepairResult{std::move(repair_->hole), std::move(error_message)};
    repair_.reset();
}

}  // namespace raftd::wal
