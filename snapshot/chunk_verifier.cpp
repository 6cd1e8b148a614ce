#include "snapshot/chunk_verifier.h"

#include <bit>
#include <utility>

namespace raftd::snapshot {

Error ChunkVerifier::corruption_error(uint64_t offset, const std::string& reason) const {
    return error_in_file(Errc::damaged, {path_, offset, reason});
}

Result<void> ChunkVerifier::verify(io::Files& files, const ChunkView& chunk) {
    const bool continues_file = tag_ == chunk.tag && next_offset_ == chunk.offset;
    tag_ = 0;  // no chunk continues one that has failed
    // A hash needs every byte in order, so after a jump it is computed only if the new chunk starts the file.
    if (!continues_file) {
        is_hashing_ = chunk.offset == 0;
        next_frame_ = 0;
        hasher_ = Sha256Hasher();
        content_ = ContentVerifier();
    }

    if (state_) TRY_VOID(verify_state(chunk));
    if (is_archive_name(name_)) TRY_VOID(verify_archive_chunk(files, chunk));

    tag_ = chunk.tag;
    next_offset_ = chunk.end;
    return {};
}

Result<void> ChunkVerifier::verify_state(const ChunkView& chunk) {
    if (chunk.file_bytes != state_->bytes)
        return corruption_error(chunk.file_bytes, "the file size does not match the manifest");

    if (!is_hashing_) return {};
    hasher_.add(chunk.bytes);
    if (chunk.end < chunk.file_bytes) return {};

    is_hashing_ = false;  // finish() resets the hasher, and an empty chunk may follow
    if (std::bit_cast<ContentHash>(hasher_.finish()) == state_->hash) return {};
    return corruption_error(0, "content hash mismatch");
}

/// ArchiveReader::open() verifies the index on every call. The topic rows are verified together with the last frame.
Result<void> ChunkVerifier::verify_archive_chunk(io::Files& files, const ChunkView& chunk) {
    TRY(reader, ArchiveReader::open(files, path_));
    if (reader.info().name() != name_)
        return corruption_error(
            0, "the file name does not match its contents, which belong to archive " + reader.info().name());

    // Verify the frames that overlap the chunk, except for one that the previous chunk has already covered.
    const std::vector<FrameRecord>& frames = reader.frames();
    while (next_frame_ < frames.size() &&
           frames[next_frame_].offset + frames[next_frame_].compressed_bytes <= chunk.offset)
        ++next_frame_;
    for (; next_frame_ < frames.size() && frames[next_frame_].offset < chunk.end; ++next_frame_) {
        if (depth_ == Depth::frames) {
            TRY_VOID(verify_frame(reader, chunk));
            continue;
        }
        TRY(content, reader.read_frame(next_frame_));
        if (is_hashing_) content_.add(content);
    }

    // After the last frame, verify the rest: the hash, summary and topic rows if all content was seen, and otherwise
    // only the topic rows, once.
    if (next_frame_ < frames.size()) return {};
    if (depth_ == Depth::content && is_hashing_) {
        is_hashing_ = false;
        return content_.finish(reader);
    }
    if (chunk.offset < frames.back().offset + frames.back().compressed_bytes) TRY_VOID(reader.verify_topic_rows());
    return {};
}

/// Verifies the next frame. Reads it from disk only if it is not entirely within `chunk`.
Result<void> ChunkVerifier::verify_frame(ArchiveReader& reader, const ChunkView& chunk) const {
    const FrameRecord& frame = reader.frames()[next_frame_];
    if (frame.offset >= chunk.offset && frame.offset + frame.compressed_bytes <= chunk.end)
        return reader.check_compressed_frame(next_frame_,
                                             chunk.bytes.subspan(frame.offset - chunk.offset, frame.compressed_bytes));
    TRY_VOID(reader.read_compressed_frame(next_frame_));
    return {};
}

}  // namespace raftd::snapshot
