#include "snapshot/block_rewrite.h"

#include <utility>

#include "base/codec.h"

namespace raftd::snapshot {

bool needs_encoding(const BlockFiles& block) {
    const ArchiveInfo& file = block.files.front();
    if (block.files.size() > 1 || file.has_checkpoint) return true;
    return block.block.level > 0 && file.has_internal_entries;
}

Result<bool> WasteSearch::advance(CleaningIo& io, RecordFilter& filter) {
    if (!frames_) {
        // The first call judges the file's rows. Only the frames that they leave in doubt are read, one per later call.
        const auto is_in_doubt = [&](const TimedRow& row, Lsn frame_end) {
            using enum RecordFilter::Verdict;
            const RecordFilter::Verdict verdict = filter.judge(row, frame_end);
            if (verdict == some_dead || verdict == all_dead) has_waste_ = true;
            return verdict == unknown;
        };
        TRY(frames, io.select_frames(file_, is_in_doubt));
        frames_ = std::move(frames);
    } else {
        TRY(frame, io.pop_frame(file_, *frames_));
        for (EntryCursor cursor(frame.entries); const EntryHeader* header = cursor.next();) {
            if (header->kind != EntryKind::batch) continue;
            if (filter.select(*header, cursor.body()).size() < count_present(*header)) has_waste_ = true;
        }
    }

    return has_waste_ || frames_->empty();
}

Result<bool> BlockWriter::advance(CleaningIo& io, RecordFilter& filter) {
    if (source_ == block_.files.size()) {
        if (!writer_) return true;
        TRY(file, writer_->finish(io.files()));
        file.block = block_.block;
        file_ = file;
        return true;
    }

    const ArchiveInfo& source = block_.files[source_];
    if (!frames_) {
        const auto can_survive = [&](const TimedRow& row, Lsn frame_end) {
            return filter.judge(row, frame_end) != RecordFilter::Verdict::all_dead;
        };
        TRY(frames, io.select_frames(source, can_survive));
        frames_ = std::move(frames);
    } else {
        TRY(frame, io.pop_frame(source, *frames_));
        TRY_VOID(copy_survivors(io, filter, frame));
    }

    if (frames_->empty()) {
        frames_.reset();
        ++source_;
    }
    return false;
}

/// Writes the records of `frame` that `filter` selects to the new file, which is created when the first one is found.
Result<void> BlockWriter::copy_survivors(CleaningIo& io, RecordFilter& filter, const SourceFrame& frame) {
    ByteWriter items;
    LogPoint point = frame.before;
    Index last_written = writer_ ? writer_->end().index : Index{};
    for (EntryCursor cursor(frame.entries); const EntryHeader* header = cursor.next();) {
        const LogPoint before = std::exchange(point, point_after(*header));
        if (header->kind != EntryKind::batch) continue;
        const std::vector<BatchRecord> survivors = filter.select(*header, cursor.body());
        if (survivors.empty()) continue;

        // The file starts at the first surviving batch. After that, one gap stands for each run of omitted entries.
        if (!writer_)
            writer_.emplace(io.dir(), before, compression_, ArchiveKind::kept);
        else if (before.index != last_written)
            items.put(make_gap(before));
        last_written = point.index;

        if (survivors.size() == count_present(*header)) {
            items.put_bytes(cursor.entry());
        } else {
            const int64_t base_time_ms = BatchReader(*header, cursor.body()).base_time_ms();
            items.put_bytes(as_bytes(encode_compacted_batch(*header, survivors, base_time_ms)));
        }
    }

    if (items.view().empty()) return {};
    return writer_->add(io.files(), items.view());
}

}  // namespace raftd::snapshot
