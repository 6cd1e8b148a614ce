#include "wal/group_scanner.h"

#include <cstring>

#include "base/check.h"
#include "base/format.h"
#include "base/shell_quote.h"

namespace raftd::wal {

Error corruption_error(const std::string& path, uint64_t offset, const std::string& message) {
    return error_in_file(Errc::damaged, {path, offset, message},
                         fmt::format("raftctl member replace NAME --local rebuilds this member; raftctl "
                                     "debug wal {} shows the corruption",
                                     shell_quote(path)));
}

GroupScanner::GroupScanner(std::string path, const SegmentHeader& header, const ScanBounds& bounds)
    : path_(std::move(path)), key_{header.segment_id, header.salt}, bounds_(bounds) {
    result_.end.log = header.base;
    result_.hard = header.hard;
}

std::string GroupScanner::describe_position() const { return fmt::format("{} at byte {}", path_, result_.end.offset); }

std::string GroupScanner::describe_group(const ScannedGroup& scanned) const {
    const uint64_t number = result_.end.last_group + 1;
    switch (scanned.status) {
        case GroupStatus::zero: return fmt::format("group {} is missing (zeros)", number);
        case GroupStatus::bad_header: return fmt::format("group {} has a corrupt header", number);
        case GroupStatus::out_of_order:
            return fmt::format("group {} is not contiguous with the previous group", number);
        case GroupStatus::bad_entries:
            return fmt::format("group {} has a corrupt entry at byte {} ({})", number, scanned.error_offset,
                               text_of(scanned.entry_error));
        case GroupStatus::valid: return fmt::format("group {} is past the end of the segment", number);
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

/// Returns true if the successor begins at or before the scan position. In that case any lost entries were
/// already truncated, and the successor's header repeats the hard state.
bool GroupScanner::is_truncated(const ScannedGroup& scanned) const {
    const bool is_in_order = scanned.status != GroupStatus::out_of_order && scanned.status != GroupStatus::valid;
    return is_in_order && bounds_.log_end && bounds_.log_end->index <= result_.end.log.index;
}

/// Returns the corrupt range at the scan position as a hole, provided that holes are allowed and the log
/// position is known on both sides.
std::optional<Hole> GroupScanner::find_hole(const ScannedGroup& scanned,
                                            const std::optional<GroupHeader>& later) const {
    const bool is_in_order = scanned.status != GroupStatus::out_of_order && scanned.status != GroupStatus::valid;
    if (!bounds_.allow_holes || !is_in_order) return std::nullopt;

    // The hole ends at the next valid group or, if there is none, where the log continues after this segment.
    Hole hole;
    hole.segment_id = key_.id;
    hole.from = result_.end.log;
    hole.offset = result_.end.offset;
    if (later) {
        // The later group must leave a gap in the numbering. Otherwise it duplicates or contradicts earlier
        // groups.
        if (later->group_number <= result_.end.last_group + 1 || later->hard.number <= result_.hard.number)
            return std::nullopt;
        hole.to = later->before;
        hole.end_offset = later->file_offset;
    } else if (bounds_.log_end) {
        hole.to = *bounds_.log_end;
        hole.end_offset = bounds_.end_offset;
    }

    const bool is_consistent = hole.to.index > hole.from.index && hole.to.term >= hole.from.term &&
                               hole.to.lsn_next >= hole.from.lsn_next && hole.to.timestamp_ms >= hole.from.timestamp_ms;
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
    // The lost groups consumed hard state numbers. If another hole follows, its repair must not reuse them.
    if (later) result_.hard.number = later->hard.number - 1;

    result_.index.truncate_after(hole.from.index);  // drops the valid first entries of the corrupt group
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
            skip_range(later->file_offset,
                       fmt::format("{}: {}; the group had no entries, and a later group repeats its vote",
                                   describe_position(), describe_group(scanned)));
            position.last_group = later->group_number - 1;
            return false;
        case GroupOutcome::torn:
            // The entries of a torn group were never acknowledged and are discarded. If its header is valid, the term
            // and vote in it are kept, because they must never revert to older values.
            if (scanned.status == GroupStatus::bad_entries)
                result_.torn_end = position.offset + scanned.header.group_bytes;
            if (scanned.status == GroupStatus::bad_entries && scanned.header.hard.number > result_.hard.number) {
                result_.hard = scanned.header.hard;
                result_.is_hard_state_torn = true;
            }
            [[fallthrough]];
        case GroupOutcome::end: result_.index.truncate_after(position.log.index); return true;
        case GroupOutcome::corrupt: break;
    }
    return corruption_error(path_, position.offset, describe_group(scanned));
}

/// Scans one group or one corrupt range. Returns true at the end of the groups.
Result<bool> GroupScanner::scan_next(FileWindow& window) {
    const ScanPosition& position = result_.end;
    if (bounds_.is_active && position.offset >= bounds_.end_offset) return true;

    // Gather the inputs of the decision table: where the groups should end, what is at this position, and whether a
    // valid group follows.
    KnownEnd end = KnownEnd::none;
    if (bounds_.end_offset != 0) end = position.offset >= bounds_.end_offset ? KnownEnd::here : KnownEnd::further;
    const ScannedGroup scanned = read_group(window, key_, position, &result_.index);
    std::optional<GroupHeader> later;
    if (scanned.status != GroupStatus::valid && end != KnownEnd::here)
        later = find_later_group(window, key_, position.offset,
                                 bounds_.end_offset != 0 ? bounds_.end_offset : window.file_bytes());
    const int read_error = window.error();
    const BlockRange unreadable{window.first_error_offset(), window.error_offset() + kBlockBytes};
    const bool is_unused = read_error != 0 && end == KnownEnd::none && !later &&
                           is_error_in_unused_part(window, key_, position.offset, scanned);
    window.clear_error();

    LaterGroup later_group = LaterGroup::none;
    if (later) later_group = is_contiguous(*later, position) ? LaterGroup::contiguous : LaterGroup::after_gap;
    const GroupOutcome outcome = decide_group(scanned.status, later_group, end);

    // Corruption need not be fatal. It is harmless if the entries were truncated anyway, and it can be repaired if the
    // log positions on both sides are known.
    const std::string error_suffix = read_error != 0 ? std::string(", ") + std::strerror(read_error) : "";
    if (outcome == GroupOutcome::corrupt && is_truncated(scanned)) {
        skip_range(bounds_.end_offset, fmt::format("{}: {}{}; the next segment had already truncated these entries",
                                                   describe_position(), describe_group(scanned), error_suffix));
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

    // An unreadable block may hold anything, so fail unless it is skipped or certainly lies past the last group.
    if (is_unused) {
        result_.unreadable_unused = unreadable;
        result_.warnings.push_back(
            fmt::format("{} at byte {}: an unused block is unreadable{}", path_, unreadable.from, error_suffix));
    } else if (read_error != 0 && outcome != GroupOutcome::skip && end != KnownEnd::here) {
        return corruption_error(path_, unreadable.from, fmt::format("read failed: {}", std::strerror(read_error)));
    }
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
