#include "snapshot/replacement_check.h"

#include <algorithm>
#include <cstring>

#include "base/format.h"

namespace raftd::snapshot {
namespace {

/// Returns true if both records have the same value and metadata.
bool is_same_record(const BatchRecord& a, const BatchRecord& b) {
    return a.offset == b.offset && as_text(a.data) == as_text(b.data) && as_text(a.metadata) == as_text(b.metadata);
}

/// Returns true if both headers can belong to the same batch of the log.
bool is_same_batch(const EntryHeader& a, const EntryHeader& b) {
    return point_after(a) == point_after(b) && a.lsn_first == b.lsn_first && a.topic == b.topic &&
           a.position == b.position;
}

}  // namespace

// Each floor covers a run of files. Counting where the runs begin and end avoids visiting every file for every topic.
std::vector<bool> find_dead_files(std::span<const ArchiveInfo> files, const state::Floors& applied) {
    std::vector<int64_t> changes(files.size() + 1);
    const auto count = [&](const auto& is_before) {
        return static_cast<size_t>(std::ranges::partition_point(files, is_before) - files.begin());
    };
    for (const state::TopicFloor& floor : applied.all()) {
        const size_t begin = count([&](const ArchiveInfo& file) { return file.end.lsn_next <= floor.lsn; });
        const size_t end = count([&](const ArchiveInfo& file) { return file.before.lsn_next < floor.end_lsn; });
        if (begin >= end) continue;
        ++changes[begin];
        --changes[end];
    }

    std::vector<bool> is_dead;
    int64_t covering = 0;
    for (size_t at = 0; at < files.size(); ++at) {
        covering += changes[at];
        is_dead.push_back(covering == 0 || files[at].record_count() == 0);
    }
    return is_dead;
}

void ReplacementCheck::Entries::assign(ByteView frame) {
    bytes_.assign(frame.begin(), frame.end());
    seek(0);
}

void ReplacementCheck::Entries::seek(size_t offset) {
    offset_ = offset;
    if (!empty()) std::memcpy(&header_, bytes_.data() + offset_, sizeof header_);
}

Result<bool> ReplacementCheck::advance(CleaningIo& io, const state::Floors& applied) {
    std::optional<ArchiveReader> reader;
    while (!io.is_spent()) {
        // Walk through the sources and the new file side by side, in log order. The new file is read to its end even
        // after the sources are done, so that its hash is verified too.
        if (written_.empty() && !has_read_file_) {
            const Result<void> read = read_written(io, reader);
            if (!read) return error(Errc::io, "cannot read back a cleaned file: " + read.error().message);
        } else if (!expected_.empty()) {
            TRY_VOID(compare_next(applied));
        } else if (source_ < replacement_.sources.size()) {
            TRY_VOID(read_source(io, applied));
        } else if (!written_.empty()) {
            written_.pop();
        } else {
            return true;
        }
    }
    return false;
}

/// Reads the rows of the current source, or its next frame that may have a live record.
Result<void> ReplacementCheck::read_source(CleaningIo& io, const state::Floors& applied) {
    const ArchiveInfo& source = replacement_.sources[source_];
    if (!source_frames_) {
        const auto can_be_live = [&](const TimedRow& row, Lsn frame_end) {
            const state::TopicFloor* floor = applied.find(row.topic);
            return floor != nullptr && floor->position < row.end && floor->lsn < frame_end;
        };
        TRY(frames, io.select_frames(source, can_be_live));
        source_frames_ = std::move(frames);
    } else if (!source_frames_->empty()) {
        TRY(frame, io.pop_frame(source, *source_frames_));
        expected_.assign(frame.entries);
    } else {
        source_frames_.reset();
        ++source_;
    }
    return {};
}

/// Reads the next frame of the new file. After the last frame, verifies the file's hash and its rows.
Result<void> ReplacementCheck::read_written(CleaningIo& io, std::optional<ArchiveReader>& reader) {
    if (!reader) {
        TRY(opened, ArchiveReader::open(io.files(), io.dir(), *replacement_.file));
        reader.emplace(std::move(opened));
    }

    TRY(frame, reader->read_frame(next_written_frame_));
    io.count_read(frame.size());
    verifier_.add(frame);
    written_.assign(frame);

    ++next_written_frame_;
    has_read_file_ = next_written_frame_ == reader->frames().size();
    if (!has_read_file_) return {};
    return verifier_.finish(*reader);
}

/// Consumes the next entry of the new file if it precedes that of the source, and otherwise that of the source.
Result<void> ReplacementCheck::compare_next(const state::Floors& applied) {
    const EntryHeader& header = expected_.header();
    if (!written_.empty() && (is_gap(written_.header()) || written_.header().index < header.index)) {
        written_.pop();
        return {};
    }

    // A batch that was copied byte for byte has all its records. Any other batch of a live topic is compared record by
    // record.
    const state::TopicFloor* floor = header.kind == EntryKind::batch ? applied.find(header.topic) : nullptr;
    const bool is_copied = !written_.empty() && as_text(written_.entry()) == as_text(expected_.entry());
    if (floor != nullptr && !is_copied) {
        std::optional<BatchReader> written;
        if (!written_.empty() && is_same_batch(written_.header(), header))
            written.emplace(written_.header(), written_.body());
        TRY_VOID(compare_records(*floor, written));
    }

    expected_.pop();
    return {};
}

/// Verifies that `written` has the live records of the source's current batch.
Result<void> ReplacementCheck::compare_records(const state::TopicFloor& floor, std::optional<BatchReader> written) {
    const EntryHeader& header = expected_.header();
    const uint32_t dead_count = floor.count_dead(header);
    BatchReader expected(header, expected_.body());
    constexpr BatchRecord kNone{.offset = UINT32_MAX, .data = {}, .metadata = {}};
    BatchRecord found = written ? written->next().value_or(kNone) : kNone;

    // Every record above the floor must be in the new file unchanged, unless compaction by key accounts for its
    // absence.
    while (const std::optional<BatchRecord> record = expected.next()) {
        if (record->offset < dead_count) continue;
        while (found.offset < record->offset) found = written->next().value_or(kNone);
        const bool has_same_time =
            record->metadata.empty() || (written && written->base_time_ms() == expected.base_time_ms());
        if (is_same_record(found, *record) && has_same_time) continue;

        const Lsn lsn{header.lsn_first + record->offset};
        if (is_compacted_away(floor, *record, lsn)) continue;
        return error(Errc::failed, fmt::format("cannot replace {}: the live record with LSN {} would be lost",
                                               replacement_.sources[source_].name(), lsn));
    }
    return {};
}

/// Returns true if `record` has a key, and is either a swept tombstone or followed by a mapped record of that key.
bool ReplacementCheck::is_compacted_away(const state::TopicFloor& floor, const BatchRecord& record, Lsn lsn) {
    const state::PlanRow* row = plan_.find(floor.topic);
    const std::optional<RecordMetadata> metadata = RecordMetadata::decode(record.metadata);
    if (!floor.has_gaps || row == nullptr) return false;
    if (!metadata || !metadata->key) return false;
    if (metadata->is_null && lsn < row->sweep_before) return true;
    const Lsn successor = keys_.find(floor.topic, *metadata->key);
    return lsn < successor && successor < row->compact_before;
}

}  // namespace raftd::snapshot
