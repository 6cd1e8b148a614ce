// Damage of the running log: what is damaged, kept in step with cuts and removals, and how a segment gets its
// entries back. Nothing else changes a sealed segment, and this does it by a rename (H3).
#include <algorithm>
#include <iterator>

#include "base/check.h"
#include "base/log.h"
#include "wal/segment_repair.h"
#include "wal/wal.h"

namespace raftd::wal {

const Segment* Wal::segment_of(uint64_t id) const {
    for (const Segment& segment : segments_)
        if (segment.key.id == id) return &segment;
    return nullptr;
}
Segment* Wal::segment_of(uint64_t id) { return const_cast<Segment*>(std::as_const(*this).segment_of(id)); }

Successor Wal::successor_of(const Segment& segment) const {
    for (size_t i = 0; i + 1 < segments_.size(); ++i)
        if (segments_[i].key.id == segment.key.id) return {segments_[i + 1].key.id, segments_[i + 1].base};
    return {};
}

bool Wal::holed(const Segment& segment) const {
    return std::any_of(holes_.begin(), holes_.end(),
                       [&](const Hole& hole) { return hole.segment_id == segment.key.id; });
}

void Wal::clip_holes() {
    std::erase_if(holes_, [this](Hole& hole) {
        const Segment* segment = segment_of(hole.segment_id);
        return segment == nullptr || !clip(hole, *segment);
    });
}

void Wal::scan_damage(Index index) {
    if (scanning_id_ != 0) return;
    auto found = std::find_if(segments_.begin(), segments_.end(),
                              [&](const Segment& segment) { return segment.holds(index); });
    if (found == segments_.end() || repairs(found->key.id)) return;
    auto job = std::make_unique<DamageScanJob>();
    job->dir = options_.dir;
    job->segment = *found;
    job->next = successor_of(*found);
    scanning_id_ = found->key.id;
    scan_damage(std::move(job));
}

void Wal::scan_damage(std::unique_ptr<DamageScanJob> job) {
    world_.worker.submit(io::Lane::read, std::move(job),
                         [this](std::unique_ptr<DamageScanJob> done) { damage_scan_done(std::move(done)); });
}

void Wal::damage_scan_done(std::unique_ptr<DamageScanJob> scanned) {
    if (!scanned->finished) return scan_damage(std::move(scanned));
    const DamageScanJob& job = *scanned;
    scanning_id_ = 0;
    const bool dropped = segment_of(job.segment.key.id) == nullptr;  // its file may have gone first
    if (!job.failure.empty() && !dropped)
        LogLine(world_.log, LogLevel::error, "wal_scan_failed")("why", job.failure);
    learn(job.holes);
    for (const std::string& note : job.notes)
        LogLine(world_.log, LogLevel::warn, "wal_damage_survived")("what", note);
    // It may have been the newest vote: one more group repeats it.
    if (!job.notes.empty() && job.segment.key.id == active().key.id) last_group_closes_ = false;
    advance();  // a repair may wait for it
}

/// A hole that is known already stays as it is: it may be about to be filled.
void Wal::learn(const std::vector<Hole>& found) {
    for (Hole hole : found) {
        const Segment* segment = segment_of(hole.segment_id);
        if (segment == nullptr || !clip(hole, *segment)) continue;
        for (Hole& part : beyond(holes_, hole)) {
            LogLine(world_.log, LogLevel::error, "wal_damaged")("what", part.what)(
                "first", part.from.index + 1)("last", part.to.index);
            auto behind = std::find_if(holes_.begin(), holes_.end(),
                                       [&](const Hole& other) { return other.from.index >= part.to.index; });
            holes_.insert(behind, std::move(part));
        }
    }
}

/// Room for a whole new file, and for the next segment if the active one has to be sealed first: the segment
/// made ahead is kept for votes and rolls while the disk is full.
bool Wal::room_to_repair(const Hole& hole) const {
    const Segment* segment = segment_of(hole.segment_id);
    if (segment == nullptr) return true;
    const uint64_t bytes = segment->file_bytes + (segment->sealed ? 0 : whole_blocks(options_.segment_bytes));
    return world_.disk.free_bytes() >= bytes + options_.disk_free_reserve;
}

void Wal::repair(const Hole& hole, std::vector<Slice> entries) {
    CHECK(!repairing_);
    repairing_ = Repairing{hole, std::move(entries), false};
    repaired_.reset();
    advance();
}

/// The active segment is sealed first: a file that is being written to can't be replaced. Before that comes
/// the roll that makes a cut durable: without it the log needs what was cut off, and the repair of a clipped
/// hole drops that.
void Wal::advance_repair() {
    const Segment* segment = segment_of(repairing_->hole.segment_id);
    const bool there =
        std::any_of(holes_.begin(), holes_.end(), [&wanted = repairing_->hole](const Hole& hole) {
            return hole.segment_id == wanted.segment_id && hole.from == wanted.from && hole.to == wanted.to;
        });
    if (segment == nullptr || !there) return end_repair("it was cut off, or is no longer needed");
    if (!room_to_repair(repairing_->hole)) return end_repair("there is no room for the new file");
    if (cut_ || scanning_id_ == segment->key.id) return;
    if (!segment->sealed) {
        if (spare_.state == Spare::State::ready) begin_roll(0);  // writes go on until there is one
        return;
    }
    auto job = std::make_unique<RepairJob>();
    job->dir = options_.dir;
    job->segment = *segment;
    job->next = successor_of(*segment);
    job->hole = repairing_->hole;
    std::copy_if(holes_.begin(), holes_.end(), std::back_inserter(job->known),
                 [&](const Hole& hole) { return hole.segment_id == segment->key.id; });
    job->entries = std::move(repairing_->entries);
    repairing_->begun = true;
    repair(std::move(job));
}

void Wal::repair(std::unique_ptr<RepairJob> job) {
    // In line with the reads: one that began before it ends before it, and keeps no marks of the old file.
    world_.worker.submit(io::Lane::read, std::move(job),
                         [this](std::unique_ptr<RepairJob> done) { repair_done(std::move(done)); });
}

void Wal::repair_done(std::unique_ptr<RepairJob> worked) {
    if (!worked->finished) return repair(std::move(worked));
    RepairJob& job = *worked;
    if (job.in_doubt) fatal(ExitCode::sync_failed, job.failure);
    Segment* segment = segment_of(job.segment.key.id);
    if (job.failure.empty() && segment != nullptr) {
        segment->footer = job.footer;
        segment->file_bytes = job.file_bytes;
        segment->end = job.log_end;
        marks_.forget(segment->key.id);
        std::erase_if(holes_, [&](const Hole& hole) {
            return hole.segment_id == job.hole.segment_id && hole.from == job.hole.from;
        });
    }
    learn(job.holes);
    end_repair(std::move(job.failure));
    drop_more();
}

void Wal::end_repair(std::string failure) {
    repaired_ = Repaired{std::move(repairing_->hole), std::move(failure)};
    repairing_.reset();
}

}  // namespace raftd::wal
