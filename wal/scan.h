// Reads and verifies the groups and entries of a segment file. Recovery, reads and dumps all use this code.
// All calls block, so they run only at startup or in worker jobs.
#pragma once

#include <string>

#include "io/files.h"
#include "wal/segment.h"

namespace raftd::wal {

/// A buffered reader with read-ahead for scanning a file. Does not own the file.
class FileWindow {
public:
    FileWindow(io::Files& files, io::FileId file, uint64_t read_ahead_bytes);
    /// Returns `bytes` bytes at `offset`, or fewer at the end of the file. On an I/O error, returns an empty
    /// view and sets error(). The view is valid until the next call.
    ByteView read(uint64_t offset, uint64_t bytes);
    uint64_t file_bytes() const { return file_bytes_; }
    /// Returns the total number of bytes read from the file, including read-ahead.
    uint64_t bytes_read() const { return bytes_read_; }
    /// Sets the minimum number of bytes that each later file read fetches.
    void set_read_ahead(uint64_t bytes) { read_ahead_bytes_ = bytes; }
    /// Returns a new, empty window on the same file with a different read-ahead size.
    FileWindow with_read_ahead(uint64_t read_ahead_bytes) const { return {files_, file_, read_ahead_bytes}; }
    /// Returns the errno value of the last failed read, or 0. After an error, data from read() must not be
    /// interpreted as missing or corrupt.
    int error() const { return error_; }
    /// Returns the file offset of the last failed read.
    uint64_t error_offset() const { return error_offset_; }
    /// Returns the file offset of the first failed read since clear_error().
    uint64_t first_error_offset() const { return first_error_offset_; }
    /// Resets error() to 0.
    void clear_error() { error_ = 0; }

private:
    io::Files& files_;
    io::FileId file_;
    uint64_t read_ahead_bytes_;
    uint64_t file_bytes_ = 0, bytes_read_ = 0, error_offset_ = 0, first_error_offset_ = 0;
    uint64_t failed_read_ahead_end_ = 0;  // reads before this offset do not read ahead
    int error_ = 0;
    uint64_t start_ = 0;  // file offset of window_
    std::vector<std::byte> window_;
};

/// Selects whether read_entry() reads and verifies the entry body, or only the header.
enum class BodyCheck : uint8_t { verify, skip };

/// Reads the entry at `offset` in a group that ends at `group_end`, and verifies that it follows `before`.
/// Returns EntryError::none if the entry is valid. Fills in `header` if it could be read. With
/// BodyCheck::verify, a non-null `entry` receives the header and body, valid until the next read from
/// `window`.
EntryError read_entry(FileWindow& window, uint64_t offset, uint64_t group_end, const LogPoint& before,
                      BodyCheck body_check, EntryHeader& header, ByteView* entry = nullptr);

/// Reads the membership entry at `location` into `header` and returns its body, or std::nullopt if the entry
/// is corrupt or unreadable. The view is valid until the next read from `window`.
std::optional<ByteView> read_config(FileWindow& window, const ConfigLocation& location, EntryHeader& header);
inline constexpr uint64_t kConfigReadBytes = 1024;  // enough for most membership entries
/// Returns true if every membership entry listed in `index` is readable and intact.
bool can_read_configs(const SegmentIndex& index, FileWindow& window);

/// The position of a scan in a segment: the offset of the next group, the number of the previous group, and
/// the log position between them.
struct ScanPosition {
    uint64_t offset = kFirstGroupOffset;
    uint64_t last_group = 0;
    LogPoint log;
};

/// The result of verifying the data at an offset where a group should begin.
enum class GroupStatus : uint8_t {
    zero,          // the block contains only zeros
    bad_header,    // not a valid header for this segment and offset: stale, torn or corrupt
    bad_entries,   // the header is valid, but the entries do not match it
    out_of_order,  // the header is valid, but does not follow the previous group
    valid,
};
inline constexpr int kGroupStatusCount = 5;

/// The result of read_group(). `header` is valid unless the status is `zero` or `bad_header`.
struct ScannedGroup {
    GroupStatus status = GroupStatus::zero;
    GroupHeader header{};
    LogPoint after;                             // the position after a valid group
    EntryError entry_error = EntryError::none;  // why the first invalid entry was rejected
    uint64_t error_offset = 0;
};
/// Reads and verifies the group at `position`. If `index` is not null, adds the group's entries to it,
/// stopping at the first invalid entry. A first block that is unreadable or past the end of the file yields
/// GroupStatus::zero, so the caller must check window.error().
ScannedGroup read_group(FileWindow& window, SegmentKey key, const ScanPosition& position, SegmentIndex* index);

/// Returns the first valid group header in the blocks strictly between the offsets `after` and `end`, or
/// std::nullopt if there is none.
std::optional<GroupHeader> find_later_group(FileWindow& window, SegmentKey key, uint64_t after, uint64_t end);

/// Returns true if the failed reads of `window` met only blocks that were never part of a synced group. Groups are
/// contiguous, so the proof is a readable block before them where the next group would have begun, but did not (H2).
///
/// Requires: `scanned` is the invalid group at `offset`, and find_later_group() has found none up to the file's end.
bool is_error_in_unused_part(const FileWindow& window, SegmentKey key, uint64_t offset, const ScannedGroup& scanned);

/// Returns true if `later` continues the log exactly at `position`, which means that the groups lost in
/// between had no entries.
bool is_contiguous(const GroupHeader& later, const ScanPosition& position);

/// Reads and decodes the footer at `location`. Returns std::nullopt if the footer is absent, unreadable or
/// corrupt.
std::optional<Footer> read_footer(FileWindow& window, SegmentKey key, const FooterLocation& location);

}  // namespace raftd::wal
