// Reads an archive: by index, LSN or time, a frame at a time. The file is foreign bytes: every length is
// bounded by what the index says and by the limits of an archive before memory is taken, and nothing is
// handed out before its chain and body were checked. Errors name the file and the offset. Blocking: runs in
// jobs.
#pragma once

#include "snapshot/archive.h"

namespace raftd::snapshot {

/// The range of entries to read.
struct ArchiveReadRequest {
    // index: begin with this one; lsn: with the one that holds it, or the next batch; time_ms: stamped at or
    // after.
    enum class By : uint8_t { index, lsn, time_ms };
    By by = By::index;
    uint64_t value = 0;
    Index last_index{UINT64_MAX};  // last one to read, inclusive
    uint64_t bytes_max = 1u << 20;
    uint64_t last_lsn = 0;  // no entry after the one that holds this LSN; 0: no such end
};
struct ArchiveReadResult {
    LogPoint before, after;     // of the first entry; after the last
    Index first{}, last{};      // 0: there is none in the range
    uint32_t bytes = 0;         // filled
    uint32_t bytes_needed = 0;  // the first entry alone is larger than the memory given
};

class ArchiveReader {
public:
    /// Reads and checks the index. Errors: not_found (no such file), damaged, too_new, io.
    static Result<ArchiveReader> open(io::Files& files, const std::string& path);
    ~ArchiveReader();
    ArchiveReader(ArchiveReader&& other) noexcept;
    ArchiveReader& operator=(ArchiveReader&&) = delete;

    const ArchiveInfo& info() const { return info_; }
    const std::vector<FrameRecord>& frames() const { return frames_; }
    /// The log after the last entry of a frame.
    const LogPoint& frame_end(size_t frame) const {
        return frame + 1 < frames_.size() ? frames_[frame + 1].before : info_.end;
    }
    /// Content of a frame, whole entries, all of them checked. Good until the next call. Errors: damaged, io.
    Result<ByteView> read_frame(size_t frame);
    /// A frame as it lies in the file, against its checksum alone. Good until the next call. Errors: as
    /// above.
    Result<ByteView> read_compressed_frame(size_t frame);
    /// The same of its bytes, where they have been read already.
    Result<void> check_compressed_frame(size_t frame, ByteView compressed) const;
    /// Copies whole entries into `into`, at least one if there is one and room for it.
    Result<ArchiveReadResult> read(const ArchiveReadRequest& request, MutableBytes into);
    /// Reads all of it: every frame, and the hash.
    Result<void> verify();

private:
    ArchiveReader(io::Files& files, std::string path, io::FileId file)
        : files_(&files), path_(std::move(path)), file_(file) {}
    Result<void> read_index();
    Result<std::vector<std::byte>> read_index_bytes(ArchiveFooter footer);
    Result<void> check_frames(const ArchiveHeader& header);
    Result<void> read_at(uint64_t offset, MutableBytes into, std::string_view description);
    Result<void> check_entries(size_t frame, ByteView content) const;
    bool is_before_start(const LogPoint& before, const ArchiveReadRequest& request) const;
    Error corruption_error(uint64_t offset, std::string_view reason) const;

    io::Files* files_;
    std::string path_;
    io::FileId file_;
    ArchiveInfo info_;
    std::vector<FrameRecord> frames_;
    std::vector<std::byte> compressed_, content_;
};

/// Opens and verifies an archive, and that its name says what it holds.
Result<ArchiveInfo> verify_archive(io::Files& files, const std::string& dir, const std::string& name);

}  // namespace raftd::snapshot
