// Where a segment's groups end: walks them from the first on and asks the table (recovery.h) whenever one is
// not good. Blocking: for starts, and for jobs, which walk some at a time.
#pragma once

#include "base/result.h"
#include "wal/recovery.h"

namespace raftd::wal {

/// A range of a file, in whole blocks.
struct BlockRange {
    uint64_t from = 0, to = 0;
    bool contains(uint64_t offset) const { return offset >= from && offset < to; }
};

struct GroupScanResult {
    ScanPosition end;  // after the last good group
    NumberedHardState hard;
    SegmentIndex index;
    bool is_hard_state_torn = false;  // the newest hard state is in a torn group only
    bool has_closing_marker = true;   // the last group has no entries and no news
    uint64_t entries = 0;
    std::vector<Hole> holes;
    uint64_t torn_end = 0;  // of a group at `end` whose header is good, and its entries aren't
    std::vector<BlockRange> skipped_ranges;  // damaged, but nothing that is in force was lost with them
    std::vector<std::string> warnings;       // of these, one clause each
};
/// What is known of a segment's end from elsewhere.
struct ScanBounds {
    uint64_t end_offset = 0;            // of the groups, by a seal or the successor; 0: not known
    std::optional<LogPoint> log_end{};  // the log after it
    bool allow_holes = false;           // damage with a known end is a hole; else an error
    bool is_active = false;             // groups may have been written after `end` since
};

class GroupScanner {
public:
    /// `path`: what messages say.
    GroupScanner(std::string path, const SegmentHeader& header, const ScanBounds& bounds);
    /// Walks on through at least `bytes` of the file; damage is passed over at once. True: this is the end.
    /// Errors: damaged.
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

/// All of it at once. `notes` gets those of what was passed over. Errors: damaged.
Result<GroupScanResult> scan_groups(FileWindow& window, const std::string& path, const SegmentHeader& header,
                                    const ScanBounds& bounds, std::vector<std::string>& warnings);

Error corruption_error(const std::string& path, uint64_t offset, const std::string& message);

}  // namespace raftd::wal
