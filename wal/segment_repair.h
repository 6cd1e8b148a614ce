// Worker jobs that scan a segment for corruption and rewrite a segment to fill a hole (H3). They run in small
// steps because they share a thread with reads, which must not wait for an entire file. wal/wal_holes.cpp
// schedules them.
#pragma once

#include <optional>

#include "wal/group_scanner.h"

namespace raftd::wal {

/// The approximate number of bytes that one step of a SegmentJob reads or writes.
inline constexpr uint64_t kStepBytes = 1u << 20;

/// The ID and base of the segment that follows a sealed segment. `id` is 0 for the active segment, which has
/// no successor.
struct Successor {
    uint64_t id = 0;
    LogPoint base;
};

/// Returns the parts of `hole` that do not overlap any of `known_holes`, which must be in index order.
std::vector<Hole> subtract_known_holes(const std::vector<Hole>& known_holes, Hole hole);

/// Scans the groups of a segment with a known end, in steps of about kStepBytes.
class SegmentScanner {
public:
    /// Creates a scanner for `file`, which must stay open during the scan. Returns Errc::damaged if the
    /// segment header is corrupt.
    static Result<SegmentScanner> create(io::Files& files, io::FileId file, const std::string& path,
                                         const Segment& segment, const Successor& successor);
    /// Scans the next part of the file. Returns true at the end of the groups, and Errc::damaged on
    /// corruption that can be neither skipped nor recorded as a hole.
    Result<bool> step() { return scanner_.scan(window_, kStepBytes); }
    GroupScanResult& result() { return scanner_.result(); }
    const SegmentHeader& header() const { return header_; }

private:
    SegmentScanner(FileWindow window, GroupScanner scanner, const SegmentHeader& header)
        : window_(std::move(window)), scanner_(std::move(scanner)), header_(header) {}
    FileWindow window_;
    GroupScanner scanner_;
    SegmentHeader header_;
};

/// The base class of worker jobs that process a segment in steps. The caller resubmits the job until
/// `is_finished` is set, which lets other jobs run in between. Files stay open between steps.
class SegmentJob {
public:
    virtual ~SegmentJob() = default;
    /// Runs one step. If the job completes or fails, sets `is_finished` and closes the job's files.
    void run(io::Files& files) noexcept;

    // Inputs:
    std::string dir;
    Segment segment;
    Successor successor;
    // Outputs:
    bool is_finished = false;
    std::string error_message;  // set on failure, including corruption that is not a hole
    std::vector<Hole> holes;    // the holes found; after a successful repair, those that remain

protected:
    virtual Result<bool> step(io::Files& files) = 0;  // returns true when the job is complete
    virtual void clean_up(io::Files& files) = 0;      // closes the job's files
    std::string path() const { return segment_path(dir, segment.key.id); }
};

/// A worker job that verifies an entire segment and reports its holes.
class CorruptionScanJob final : public SegmentJob {
public:
    // Outputs:
    std::vector<std::string> warnings;  // corruption that affected no live data

private:
    Result<bool> step(io::Files& files) override;
    void clean_up(io::Files& files) override;
    io::FileId file_ = io::kNoFile;
    std::optional<SegmentScanner> scanner_;
};

/// A worker job that rewrites a sealed segment with one hole filled. The job first scans the old file, so
/// that unknown corruption is not copied. It then writes a temporary file, verifies and syncs it, and renames
/// it over the old file. A crash at any point leaves either the old file or the new file.
class RepairJob final : public SegmentJob {
public:
    // Inputs:
    Hole hole;
    std::vector<Hole> known_holes;  // all holes of this segment, including `hole`
    std::vector<Slice> entries;
    // Outputs:
    bool is_in_doubt = false;  // a sync or the rename failed, so the on-disk state is unknown
    FooterLocation footer;
    LogPoint log_end;  // the position after the last entry in the file
    uint64_t file_bytes = 0;

private:
    enum class Stage : uint8_t { scan, write, verify, finish };
    Result<bool> step(io::Files& files) override;
    void clean_up(io::Files& files) override;
    Result<void> scan_old_file(io::Files& files);
    Result<void> check_for_new_holes();
    Result<void> write_new_file(io::Files& files);
    Result<void> write_next_chunk(io::Files& files);
    Result<void> copy_until(io::Files& files, uint64_t end);
    Result<void> zero_until(io::Files& files, uint64_t end);
    Result<void> fill_hole(io::Files& files);
    GroupHeader make_group() const;
    Result<void> verify_new_file();
    Result<void> finish(io::Files& files);
    Result<void> write_footer_and_seal(io::Files& files);
    Result<void> write_at(io::Files& files, uint64_t offset, ByteView bytes);
    Error fail_in_doubt(const std::string& target_path, const char* verb, int err);
    bool is_corrupt(uint64_t offset) const;
    std::string temp_path() const { return path() + kRepairSuffix; }

    Stage stage_ = Stage::scan;
    io::FileId old_file_ = io::kNoFile, new_file_ = io::kNoFile;
    std::optional<SegmentScanner> scanner_;
    std::vector<BlockRange> corrupt_ranges_;  // in the old file
    uint64_t offset_ = 0;                     // the next offset to write in the new file
    size_t next_slice_ = 0;                   // the next element of `entries` to write
    std::vector<std::byte> buffer_;
};

}  // namespace raftd::wal
