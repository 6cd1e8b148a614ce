// Reading the groups of one segment file, with every check: the one piece of code behind recovery, the reader
// and the dump. Blocking; at start-up or in a job.
#pragma once

#include <string>

#include "io/files.h"
#include "wal/segment.h"

namespace raftd::wal {

/// A file seen through a window of memory that moves forward.
class FileWindow {
public:
    FileWindow(io::Files& files, io::FileId file, uint64_t read_ahead_bytes);
    /// The bytes [offset, offset + bytes) as far as the file has them. Valid until the next call.
    ByteView read(uint64_t offset, uint64_t bytes);
    uint64_t file_bytes() const { return file_bytes_; }
    uint64_t bytes_read() const { return bytes_read_; }
    /// Sets how much later reads take from the file at least.
    void set_read_ahead(uint64_t bytes) { read_ahead_bytes_ = bytes; }
    /// Of the same file.
    FileWindow with_read_ahead(uint64_t read_ahead_bytes) const { return {files_, file_, read_ahead_bytes}; }
    /// Reading failed at this place (a bad sector, say): what at() gave since is not to be judged.
    int error() const { return error_; }
    uint64_t error_offset() const { return error_offset_; }
    /// From here on only later errors count.
    void clear_error() { error_ = 0; }

private:
    io::Files& files_;
    io::FileId file_;
    uint64_t read_ahead_bytes_;
    uint64_t file_bytes_ = 0, bytes_read_ = 0, error_offset_ = 0;
    int error_ = 0;
    uint64_t start_ = 0;  // of the window
    std::vector<std::byte> window_;
};

/// Opens a file for as long as this lives.
class OpenFile {
public:
    OpenFile(io::Files& files, const std::string& path, io::OpenMode mode);
    ~OpenFile();
    OpenFile(const OpenFile&) = delete;
    OpenFile& operator=(const OpenFile&) = delete;
    explicit operator bool() const { return file_ != io::kNoFile; }
    io::FileId id() const { return file_; }
    int error() const { return error_; }

private:
    io::Files& files_;
    int error_ = 0;
    io::FileId file_;
};

enum class BodyCheck : uint8_t { verify, skip };

/// The entry at `offset` of a group that ends at `group_end`, checked against `before`. `header` is filled
/// unless truncated; `entry` (optional) gets header and body, valid until the window's next use.
EntryError read_entry(FileWindow& window, uint64_t offset, uint64_t group_end, const LogPoint& before,
                      BodyCheck body_check, EntryHeader& header, ByteView* entry = nullptr);

/// The body of the membership entry at `place`, when it and its header are whole. Valid until the window's
/// next use.
std::optional<ByteView> read_config(FileWindow& window, const ConfigLocation& location, EntryHeader& header);
inline constexpr uint64_t kConfigReadBytes = 1024;  // most membership entries fit
/// Whether all membership entries of the index can be read.
bool can_read_configs(const SegmentIndex& index, FileWindow& window);

/// Where the scan of a segment stands.
struct ScanPosition {
    uint64_t offset = kFirstGroupOffset;
    uint64_t last_group = 0;
    LogPoint log;
};

/// What lies at a place where a group should begin.
enum class GroupStatus : uint8_t {
    zero,          // nothing was written in this block
    bad_header,    // something, not a group of this segment and place: an older segment's, or torn
    bad_entries,   // a good header; what follows is not what it announces
    out_of_order,  // a good header that doesn't follow the group before
    valid,
};
inline constexpr int kGroupStatusCount = 5;

struct ScannedGroup {
    GroupStatus status = GroupStatus::zero;
    GroupHeader header{};
    LogPoint after;                             // after the group, when good
    EntryError entry_error = EntryError::none;  // of the first bad entry
    uint64_t error_offset = 0;
};
/// Checks the group at `at`. Its entries are noted in `index`, if there is one; so are those before the first
/// bad one.
ScannedGroup read_group(FileWindow& window, SegmentKey key, const ScanPosition& position,
                        SegmentIndex* index);

/// The first good group header at a later block than `after` and before `end`; nothing: no witness.
std::optional<GroupHeader> find_later_group(FileWindow& window, SegmentKey key, uint64_t after, uint64_t end);

/// The later group continues exactly from where the log is: what was lost between held no entries.
bool is_contiguous(const GroupHeader& later, const ScanPosition& position);

std::optional<Footer> read_footer(FileWindow& window, SegmentKey key, const FooterLocation& location);

}  // namespace raftd::wal
