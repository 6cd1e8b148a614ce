// Scans the groups of a segment to find where they end, using the decision table in wal/recovery.h to
// classify invalid groups. Performs blocking I/O, so it runs during recovery or incrementally in worker jobs.
#pragma once

#include "base/result.h"
#include "wal/recovery.h"

namespace raftd::wal {

/// A block-aligned range [from, to) of byte offsets in a file.
struct BlockRange {
    uint64_t from = 0, to = 0;
    bool contains(uint64_t offset) const { return offset >= from && offset < to; }
};

/// The state of a segment as reconstructed from its groups, including any corruption that was found.
struct GroupScanResult {
    ScanPosition end;  // the position after the last valid group
    NumberedHardState hard;
    SegmentIndex index;
    bool is_hard_state_torn = false;  // the newest hard state appears only in a torn group
    bool has_closing_marker = true;   // the last group has no entries and no new hard state
    uint64_t entries = 0;
    std::vector<Hole> holes;
    uint64_t torn_end = 0;                   // end offset of a torn group at `end` with a valid header, or 0
    std::vector<BlockRange> skipped_ranges;  // corrupt ranges that contained no live data
    BlockRange unreadable_unused;            // spans the unreadable blocks after the last group; usually empty
    std::vector<std::string> warnings;       // one message per range above
};
/// Information from outside a segment's groups that tells a scan where they must end.
struct ScanBounds {
    uint64_t end_offset = 0;            // from the seal or the successor; 0 if unknown
    std::optional<LogPoint> log_end{};  // the log position after the segment
    bool allow_holes = false;           // report bounded corruption as a hole instead of an error
    bool is_active = false;             // more groups may have been written after `end_offset`
};

/// Incrementally verifies the groups of one segment and builds a GroupScanResult.
class GroupScanner {
public:
    /// Creates a scanner positioned at the first group. `path` is used only in messages.
    GroupScanner(std::string path, const SegmentHeader& header, const ScanBounds& bounds);
    /// Scans at least `bytes` further bytes of the file, skipping a corrupt range in a single step. Returns
    /// true if the scan reached the end of the groups. Fails with Errc::damaged on corruption that can be
    /// neither skipped nor recorded as a hole.
    Result<bool> scan(FileWindow& window, uint64_t bytes);
    GroupScanResult& result() { return result_; }

private:
    Result<bool> scan_next(FileWindow& window);
    Result<bool> apply_outcome(GroupOutcome outcome, const ScannedGroup& scanned,
                               const std::optional<GroupHeader>& later);
    bool is_truncated(const ScannedGroup& scanned) const;
    std::optional<Hole> find_hole(const ScannedGroup& scanned, const std::optional<GroupHeader>& later) const;
    void accept_group(const ScannedGroup& scanned);
    void skip_hole(Hole hole, const std::optional<GroupHeader>& later);
    void skip_range(uint64_t to, std::string warning);
    std::string describe_group(const ScannedGroup& scanned) const;
    std::string describe_position() const;

    const std::string path_;
    const SegmentKey key_;
    const ScanBounds bounds_;
    GroupScanResult result_;
};

/// Scans all groups of a segment, and appends a message to `warnings` for each harmless corrupt range. Fails
/// with Errc::damaged on corruption that can be neither skipped nor recorded as a hole.
Result<GroupScanResult> scan_groups(FileWindow& window, const std::string& path, const SegmentHeader& header,
                                    const ScanBounds& bounds, std::vector<std::string>& warnings);

/// Returns an Errc::damaged error for byte `offset` of the segment at `path`, with a hint on how to recover.
Error corruption_error(const std::string& path, uint64_t offset, const std::string& message);

}  // namespace raftd::wal
