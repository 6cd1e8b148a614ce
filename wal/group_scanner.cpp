#include "wal/group_scanner.h"

#include <cstring>

#include "base/check.h"

namespace raftd::wal {

Error corruption_error(const std::string& path, uint64_t offset, const std::string& message) {
    return error_in_file(
        Errc::damaged, {path, offset, message},
        "raftctl member replace NAME --local; raftctl debug wal " + path + " shows the damage");
}

GroupScanner::GroupScanner(std::string path, const SegmentHeader& header, const ScanBounds& bounds)
    : path_(std::move(path)), key_{header.segment_id, header.salt}, bounds_(bounds) {
    result_.end.log = header.base;
    result_.hard = header.hard;
}

std::string GroupScanner::describe_position() const {
    return path_ + " at byte " + std::to_string(result_.end.offset);
}

std::string GroupScanner::describe_group(const ScannedGroup& scanned) const {
    std::string prefix = "group " + std::to_string(result_.end.last_group + 1) + " ";
    switch (scanned.status) {
        case GroupStatus::zero: return prefix + "is missing (zeros)";
        case GroupStatus::bad_header: return prefix + "has a damaged header";
        case GroupStatus::out_of_order: return prefix + "doesn't follow the group before it";
        case GroupStatus::bad_entries:
            return prefix + "has a damaged entry at byte " + std::to_string(scanned.error_offset) + " (" +
                   text_of(scanned.entry_error) + ")";
        case GroupStatus::valid: return prefix + "stands behind the end of the segment";
    }
    UNREACHABLE();
}

void GroupScanner::accept_group(const ScannedGroup& scanned) {
    const GroupHeader& header = scanned.header;
    result_.has_closing_marker = header.entry_count == 0 && header.hard.state == result_.hard.state;
    if (header.hard.number > result_.hard.number) result_.hard = header.hard;
    result_.entries += header.entry_count;
    result_.end = {header.file_offset + header.group_bytes, header.group_number, scanned.after};
}

/// The successor begins here, or before: any entries that were lost had been cut off by it, and its header
/// repeats the hard state.
bool GroupScanner::is_truncated(const ScannedGroup& scanned) const {
    const bool is_in_order =
        scanned.status != GroupStatus::out_of_order && scanned.status != GroupStatus::valid;
    return is_in_order && bounds_.log_end && bounds_.log_end->index <= result_.end.log.index;
}

/// The damaged range at the walk's place, when the log is known on both sides of it.
std::optional<Hole> GroupScanner::find_hole(const ScannedGroup& scanned,
                                            const std::optional<GroupHeader>& later) const {
    const bool is_in_order =
        scanned.status != GroupStatus::out_of_order && scanned.status != GroupStatus::valid;
    if (!bounds_.allow_holes || !is_in_order) return std::nullopt;
    Hole hole;
    hole.segment_id = key_.id;
    hole.from = result_.end.log;
    hole.offset = result_.end.offset;
    if (later) {
        // What a later group repeats, or contradicts, is no gap in numbers.
        if (later->group_number <= result_.end.last_group + 1 || later->hard.number <= result_.hard.number)
            return std::nullopt;
        hole.to = later->before;
        hole.end_offset = later->file_offset;
    } else if (bounds_.log_end) {
        hole.to = *bounds_.log_end;
        hole.end_offset = bounds_.end_offset;
    }
    const bool is_consistent = hole.to.index > hole.from.index && hole.to.term >= hole.from.term &&
                               hole.to.lsn_next >= hole.from.lsn_next &&
                               hole.to.timestamp_ms >= hole.from.timestamp_ms;
    if (!is_consistent) return std::nullopt;
    hole.group_number = result_.end.last_group + 1;
    hole.hard_number = result_.hard.number;
    hole.hard_state = result_.hard.state;
    hole.problem = {path_, result_.end.offset, describe_group(scanned)};
    hole.message = hole.problem.text();
    return hole;
}

void GroupScanner::skip_hole(Hole hole, const std::optional<GroupHeader>& later) {
    result_.end = {hole.end_offset, later ? later->group_number - 1 : hole.group_number, hole.to};
    // The lost groups took numbers. If the next one is a hole too, its repair must not get this one's again.
    if (later) result_.hard.number = later->hard.number - 1;
    result_.index.truncate_after(hole.from.index);  // entries before the first bad one of its group
    result_.index.add_hole(hole.from, hole.to);
    result_.holes.push_back(std::move(hole));
}

void GroupScanner::skip_range(uint64_t to, std::string warning) {
    result_.warnings.push_back(std::move(warning));
    result_.skipped_ranges.push_back({result_.end.offset, to});
    result_.index.truncate_after(result_.end.log.index);
    result_.end.offset = to;
}

Result<bool> GroupScanner::apply_outcome(GroupOutcome outcome, const ScannedGroup& scanned,
                                         const std::optional<GroupHeader>& later) {
    ScanPosition& position = result_.end;
    switch (outcome) {
        case GroupOutcome::accept: accept_group(scanned); return false;
        case GroupOutcome::skip:
            skip_range(later->file_offset, describe_position() + ": " + describe_group(scanned) +
                                               "; it held no entries and a later one repeats its vote");
            position.last_group = later->group_number - 1;
            return false;
        case GroupOutcome::torn:
            if (scanned.status == GroupStatus::bad_entries)
                result_.torn_end = position.offset + scanned.header.group_bytes;
            if (scanned.status == GroupStatus::bad_entries &&
                scanned.header.hard.number > result_.hard.number) {
                result_.hard = scanned.header.hard;
                result_.is_hard_state_torn = true;
            }
            [[fallthrough]];
        case GroupOutcome::end: result_.index.truncate_after(position.log.index); return true;
        case GroupOutcome::corrupt: break;
    }
    return corruption_error(path_, position.offset, describe_group(scanned));
}

/// One group, or one range of damage.
Result<bool> GroupScanner::scan_next(FileWindow& window) {
    const ScanPosition& position = result_.end;
    if (bounds_.is_active && position.offset >= bounds_.end_offset) return true;
    const KnownEnd end = bounds_.end_offset == 0                 ? KnownEnd::none
                         : position.offset >= bounds_.end_offset ? KnownEnd::here
                                                                 : KnownEnd::further;
    const ScannedGroup scanned = read_group(window, key_, position, &result_.index);
    std::optional<GroupHeader> later;
    if (scanned.status != GroupStatus::valid && end != KnownEnd::here)
        later = find_later_group(window, key_, position.offset,
                                 bounds_.end_offset != 0 ? bounds_.end_offset : window.file_bytes());
    const int read_error = window.error();
    const uint64_t read_error_offset = window.error_offset();
    window.clear_error();
    const LaterGroup later_group = !later                            ? LaterGroup::none
                                   : is_contiguous(*later, position) ? LaterGroup::contiguous
                                                                     : LaterGroup::after_gap;
    const GroupOutcome outcome = decide_group(scanned.status, later_group, end);
    const std::string error_suffix = read_error != 0 ? std::string(", ") + std::strerror(read_error) : "";
    if (outcome == GroupOutcome::corrupt && is_truncated(scanned)) {
        skip_range(bounds_.end_offset, describe_position() + ": " + describe_group(scanned) + error_suffix +
                                           "; the segment behind had cut it off");
        return true;
    }
    if (outcome == GroupOutcome::corrupt) {
        if (std::optional<Hole> hole = find_hole(scanned, later)) {
            hole->problem.description += error_suffix;
            hole->message = hole->problem.text();
            skip_hole(std::move(*hole), later);
            return false;
        }
    }
    // What can't be read isn't judged, unless it makes no difference: after the end lies only the footer.
    if (read_error != 0 && outcome != GroupOutcome::skip && end != KnownEnd::here)
        return corruption_error(path_, read_error_offset,
                                std::string("can't be read: ") + std::strerror(read_error));
    return apply_outcome(outcome, scanned, later);
}

Result<bool> GroupScanner::scan(FileWindow& window, uint64_t bytes) {
    const uint64_t start_offset = result_.end.offset;
    do {
        TRY(at_end, scan_next(window));
        if (at_end) return true;
    } while (result_.end.offset - start_offset < bytes);
    return false;
}

Result<GroupScanResult> scan_groups(FileWindow& window, const std::string& path, const SegmentHeader& header,
                                    const ScanBounds& bounds, std::vector<std::string>& warnings) {
    GroupScanner scanner(path, header, bounds);
    TRY_VOID(scanner.scan(window, UINT64_MAX));
    GroupScanResult result = std::move(scanner.result());
    warnings.insert(warnings.end(), result.warnings.begin(), result.warnings.end());
    return result;
}

}  // namespace raftd::wal
