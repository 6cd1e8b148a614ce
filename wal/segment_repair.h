// Work on damaged segment files: finding out what is damaged, and rewriting a segment with its hole filled
// (H3). Jobs in steps: one thread does them and the log's reads, and no read may wait for a whole file. Read
// next: wal/wal_holes.cpp.
#pragma once

#include <optional>

#include "wal/group_scanner.h"

namespace raftd::wal {

/// What one step reads or writes, about.
inline constexpr uint64_t kStepBytes = 1u << 20;

/// Where a sealed segment's successor goes on; id 0: the segment is the active one.
struct Successor {
    uint64_t id = 0;
    LogPoint base;
};

/// The parts of a hole that aren't in the known ones: all of it, or what lies below, between and after them.
std::vector<Hole> subtract_known_holes(const std::vector<Hole>& known_holes, Hole hole);

/// A walk through the groups of a segment whose end is known, in steps.
class SegmentScanner {
public:
    /// Requires: `file` stays open. Errors: damaged (its header).
    static Result<SegmentScanner> create(io::Files& files, io::FileId file, const std::string& path,
                                         const Segment& segment, const Successor& successor);
    /// True: the end was reached. Errors: damaged.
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

/// A job whose step didn't finish it is to be submitted again, so that others get their turn. Its files stay
/// open between the steps.
class SegmentJob {
public:
    virtual ~SegmentJob() = default;
    void run(io::Files& files) noexcept;

    // In:
    std::string dir;
    Segment segment;
    Successor successor;
    // Out:
    bool is_finished = false;
    std::string error_message;  // why it couldn't be done; also damage that isn't a hole
    std::vector<Hole> holes;    // found; those that a repair has left, or met before it wrote anything

protected:
    virtual Result<bool> step(io::Files& files) = 0;  // true: finished
    virtual void clean_up(io::Files& files) = 0;      // closes its files
    std::string path() const { return segment_path(dir, segment.key.id); }
};

/// Reads a segment from end to end.
class CorruptionScanJob final : public SegmentJob {
public:
    // Out:
    std::vector<std::string> warnings;  // damage that lost nothing in force, one clause each

private:
    Result<bool> step(io::Files& files) override;
    void clean_up(io::Files& files) override;
    io::FileId file_ = io::kNoFile;
    std::optional<SegmentScanner> scanner_;
};

/// Rewrites a sealed segment with one hole filled. First it reads the old file, since damage that isn't known
/// yet must not be copied for good. Then it writes a new file beside it, checked from end to end, synced and
/// renamed over the old one. If killed anywhere, either the old or the new one is there.
class RepairJob final : public SegmentJob {
public:
    // In:
    Hole hole;
    std::vector<Hole> known_holes;  // of this segment, `hole` among them
    std::vector<Slice> entries;
    // Out:
    bool is_in_doubt = false;  // a sync or the rename failed: what the disk has isn't known
    FooterLocation footer;
    LogPoint log_end;  // after the last entry in the file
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
    std::vector<BlockRange> corrupt_ranges_;  // of the old file
    uint64_t offset_ = 0;                     // written up to here
    size_t next_slice_ = 0;                   // the next one of `entries`
    std::vector<std::byte> buffer_;
};

}  // namespace raftd::wal
