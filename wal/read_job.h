// One read of the logical log from segment files: a job for Lane::read. It owns all it looks at: the
// ranges of files that are in force (H28) and the memory it fills. Every entry it returns was checked by
// chain and body.
#pragma once

#include "wal/scan.h"
#include "wal/sparse_index.h"
#include "wal/types.h"

namespace raftd::wal {

/// The part of one segment that is in force.
struct EntryRange {
    SegmentKey key;
    LogPoint base;
    Index last;           // logical end
    uint64_t end_offset;  // of the groups
    FooterLocation footer;
};

class ReadJob {
public:
    void run(io::Files& files) noexcept { read(files); }
    /// The same outside of a worker, where a process may end in the middle (as in the simulator).
    void read(io::Files& files);

    // In:
    std::string dir;
    ReadRequest request;                  // upto: clipped to what is on disk
    std::vector<EntryRange> ranges;       // the first one holds the first entry
    std::optional<SeekPoint> seek_point;  // in the first one; nothing: look into its footer
    Slice buffer;

    // Out:
    ReadCode code = ReadCode::past_end;
    std::string message;
    LogPoint before, after;
    uint32_t bytes = 0;  // filled of `into`
    Index first{}, last{};
    uint64_t file_bytes = 0;         // covered by the entries that were read, including padding
    uint32_t bytes_needed = 0;       // the first entry alone needs more than `into` has
    uint64_t loaded_segment_id = 0;  // segment whose marks were loaded
    std::shared_ptr<const SparseIndex> loaded_seek_points;

private:
    bool read_range(io::Files& files, const EntryRange& range, bool is_first_range);
    bool read_entries(FileWindow& window, const EntryRange& range, const std::string& path);
    std::optional<GroupHeader> next_group(FileWindow& window, const EntryRange& range);
    void seek_to_start(FileWindow& window, const EntryRange& range, bool is_first_range);
    uint64_t window_bytes() const;
    uint64_t window_bytes_for(const GroupHeader& group) const;
    bool is_before_start(const EntryHeader& header) const;
    bool append_entry(const EntryHeader& header, ByteView entry);
    bool report_corruption(const std::string& path, uint64_t offset, const std::string& reason);

    LogPoint position_;          // after the last entry looked at
    uint64_t offset_ = 0;        // where the next entry, or the next group, begins
    uint64_t group_offset_ = 0;  // not 0: offset_ lies inside this group
};

/// The mark to begin at.
const SeekPoint* find_seek_point(const SparseIndex& seek_points, const ReadRequest& request);

}  // namespace raftd::wal
