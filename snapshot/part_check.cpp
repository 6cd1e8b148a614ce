#include "snapshot/part_check.h"

#include <cstring>
#include <utility>

#include "snapshot/archive_reader.h"

namespace raftd::snapshot {

Error PartCheck::bad(uint64_t offset, const std::string& why) const {
    return error_in_file(Errc::damaged, {path_, offset, why});
}

Result<void> PartCheck::check(io::Files& files, const Part& part) {
    if (std::exchange(tag_, 0) != part.tag || upto_ != part.offset) {
        from_start_ = part.offset == 0;
        frame_ = 0;
        hasher_ = Sha256Hasher();
    }
    if (state_) TRY_VOID(check_state(part));
    if (is_archive_name(name_)) TRY_VOID(check_archive(files, part));
    tag_ = part.tag;
    upto_ = part.end;
    return {};
}

Result<void> PartCheck::check_state(const Part& part) {
    if (part.file_bytes != state_->bytes) return bad(part.file_bytes, "not as long as the manifest says");
    if (!from_start_) return {};
    hasher_.add(part.bytes);
    if (part.end < part.file_bytes) return {};
    from_start_ = false;  // the hash is used up, and an empty part may follow
    return compare_hash(state_->hash);
}

/// The bytes after the frames are the index, which is read and checked each time.
Result<void> PartCheck::check_archive(io::Files& files, const Part& part) {
    TRY(reader, ArchiveReader::open(files, path_));
    if (reader.info().name() != name_) return bad(0, "it holds " + reader.info().name());
    const std::vector<FrameRecord>& frames = reader.frames();
    while (frame_ < frames.size() && frames[frame_].offset + frames[frame_].packed_bytes <= part.offset)
        ++frame_;
    for (; frame_ < frames.size() && frames[frame_].offset < part.end; ++frame_) {
        if (depth_ == Depth::frames) {
            TRY_VOID(check_frame(reader, part));
            continue;
        }
        TRY(content, reader.content(frame_));
        if (from_start_) hasher_.add(content);
    }
    if (depth_ == Depth::frames || frame_ < frames.size() || !std::exchange(from_start_, false)) return {};
    return compare_hash(reader.info().hash);
}

/// Most frames lie in one part, and needn't be read twice.
Result<void> PartCheck::check_frame(ArchiveReader& reader, const Part& part) const {
    const FrameRecord& frame = reader.frames()[frame_];
    if (frame.offset >= part.offset && frame.offset + frame.packed_bytes <= part.end)
        return reader.check_packed(frame_,
                                   part.bytes.subspan(frame.offset - part.offset, frame.packed_bytes));
    TRY_VOID(reader.packed(frame_));
    return {};
}

Result<void> PartCheck::compare_hash(const ContentHash& wanted) {
    const Sha256 found = hasher_.result();
    if (std::memcmp(found.data(), wanted.data(), wanted.size()) == 0) return {};
    return bad(0, "its content doesn't have its hash");
}

}  // namespace raftd::snapshot
