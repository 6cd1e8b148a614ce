// Reads entries from segment files on a worker thread (io::WorkQueue::read).
#pragma once

#include "wal/scan.h"
#include "wal/sparse_index.h"
#include "wal/types.h"

namespace raftd::wal {

/// The live part of one segment: the entries that no later segment has truncated.
struct EntryRange {
    SegmentKey key;
    LogPoint base;
    Index last;           // the last live entry
    uint64_t end_offset;  // the file offset at which the groups end
    FooterLocation footer;
};

/// A worker job that performs one ReadRequest, verifying the chain and checksum of every entry it returns.
/// The job owns its buffer and a copy of the live ranges (H28), so it shares no state with the Wal.
class ReadJob {
public:
    /// Performs the read on a worker thread.
    void run(io::Files& files) noexcept { read(files); }
    /// Performs the read and sets the output fields. Unlike run(), lets exceptions propagate, so a simulated
    /// crash can interrupt it.
    void read(io::Files& files);

    // Inputs:
    std::string dir;
    ReadRequest request;                  // last_index is clamped to the entries on disk
    std::vector<EntryRange> ranges;       // the first range contains the first entry
    std::optional<SeekPoint> seek_point;  // in the first range; if unset, taken from the footer
    /// All seek points of the first range, if the request has later ranges. If null, they are taken from the footer.
    std::shared_ptr<const SparseIndex> seek_points;
    Slice buffer;

    // Outputs:
    ReadCode code = ReadCode::past_end;
    std::string message;
    LogPoint before, after;
    uint32_t bytes = 0;  // bytes of `buffer` that were filled
    Index first{}, last{};
    std::vector<RunStart> later_runs;
    uint64_t file_bytes = 0;         // covered by the entries that were read, including padding
    uint32_t bytes_needed = 0;       // the size of the first entry, if it exceeds `buffer`
    uint64_t loaded_segment_id = 0;  // the segment to which `loaded_seek_points` belongs
    std::shared_ptr<const SparseIndex> loaded_seek_points;

private:
    bool read_range(io::Files& files, const EntryRange& range, bool is_first_range);
    bool read_entries(FileWindow& window, const EntryRange& range, const std::string& path);
    std::optional<GroupHeader> next_group(FileWindow& window, const EntryRange& range);
    void seek_to_start(FileWindow& window, const EntryRange& range, bool is_first_range);
    void seek(FileWindow& window, const SeekPoint& point);
    bool select_next_range(const FileWindow& window, const EntryRange& range);
    bool select_next_lsn(const FileWindow& window);
    bool start_run(const FileWindow& window);
    uint64_t window_bytes() const;
    uint64_t window_bytes_for(const FileWindow& window, const GroupHeader& group) const;
    bool is_before_start(const EntryHeader& header) const;
    bool append_entry(const EntryHeader& header, ByteView entry);
    bool report_corruption(const std::string& path, uint64_t offset, const std::string& reason);

    LogPoint position_;          // the position after the last entry examined
    uint64_t offset_ = 0;        // file offset of the next entry or group
    uint64_t group_offset_ = 0;  // the group that contains offset_; 0 between groups

    bool is_in_run_ = false;                // an entry of the current range of the request has been copied
    const SeekPoint* next_seek_ = nullptr;  // a selective read continues here
    uint64_t seek_count_ = 0;
    uint64_t bytes_read_at_seek_ = 0;  // FileWindow::bytes_read() at the latest seek
};

/// Returns the last seek point at or before the first entry of `request`, or nullptr if there is none.
const SeekPoint* find_seek_point(const SparseIndex& seek_points, const ReadRequest& request);

}  // namespace raftd::wal
