#include "snapshot/cleaning_io.h"

namespace raftd::snapshot {
namespace {

constexpr uint64_t kStepBytes = 2u << 20;
constexpr uint64_t kOpenBytes = 16u << 10;  // what it costs to open a file, which is about the index of a full archive

}  // namespace

Result<FrameQueue> CleaningIo::select_frames(const ArchiveInfo& source, const RowPredicate& is_needed) {
    TRY_VOID(open(source));

    std::vector<bool> is_selected(reader_->frames().size());
    const Result<void> visited = reader_->visit_topic_rows([&](const TimedRow& row) {
        const size_t frame = reader_->frame_of(row.first);
        if (is_needed(row, reader_->frame_end(frame).lsn_next)) is_selected[frame] = true;
        index_bytes_ += sizeof row;
    });
    if (!visited) return note_failure(source, visited.error());

    FrameQueue frames;
    for (size_t frame = 0; frame < is_selected.size(); ++frame)
        if (is_selected[frame]) frames.push_back(frame);
    return frames;
}

Result<SourceFrame> CleaningIo::pop_frame(const ArchiveInfo& source, FrameQueue& frames) {
    TRY_VOID(open(source));
    const size_t frame = frames.front();
    frames.pop_front();
    const Result<ByteView> entries = reader_->read_frame(frame);
    if (!entries) return note_failure(source, entries.error());
    count_read(entries->size());
    return SourceFrame{reader_->frames()[frame].before, *entries};
}

bool CleaningIo::is_spent() const { return read_bytes_ + index_bytes_ >= kStepBytes; }

Result<void> CleaningIo::open(const ArchiveInfo& source) {
    if (reader_ && reader_->info() == source) return {};

    reader_.reset();
    Result<ArchiveReader> opened = ArchiveReader::open(files_, dir_, source);
    if (!opened) return note_failure(source, opened.error());
    reader_.emplace(std::move(*opened));
    index_bytes_ += kOpenBytes;
    return {};
}

Error CleaningIo::note_failure(const ArchiveInfo& source, const Error& failure) {
    failed_source_ = source;
    return failure;
}

}  // namespace raftd::snapshot
