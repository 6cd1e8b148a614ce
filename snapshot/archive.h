// Defines the archive format and its writer. An archive is an immutable file that holds a range of committed
// log entries, including internal entries, in their original encoding.
//
// The content is split into zstd frames of complete entries. An index of the frames is stored in a skippable
// frame at the end, so `zstd -dc FILE` prints exactly the content. Archives are named and compared by the
// SHA-256 of the content, because the compressed bytes differ between zstd versions (H13).
//
// File I/O blocks, so the daemon runs it in background jobs. See docs/internals/formats.md for the byte layout and
// snapshot/archive_reader.h for the reader.
#pragma once

#include <array>
#include <deque>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/entry.h"
#include "base/result.h"
#include "base/uuid.h"
#include "io/files.h"
#include "snapshot/archive_info.h"
#include "snapshot/topic_rows.h"

namespace raftd::snapshot {

/// Target uncompressed size of a frame. The entry that reaches this size is the last in its frame.
inline constexpr uint64_t kFrameContentBytes = 256u << 10;
/// The target size of a frame with batches of several topics, all of which the reader of one topic has to decode.
inline constexpr uint64_t kMixedFrameContentBytes = 64u << 10;
inline constexpr uint64_t kFrameContentBytesMax = 32u << 20;  // a single entry may exceed the target size
inline constexpr uint64_t kArchiveContentBytesMax = 128u << 20;
inline constexpr uint64_t kArchiveEntriesMax = 1u << 20;
/// The maximum length of a kept file's range of entries, which TopicRow::entry_count must be able to hold.
inline constexpr uint64_t kKeptRangeMax = UINT32_MAX;
inline constexpr uint64_t kArchiveFramesMax = 65'536;  // leaves headroom for future versions

/// In a kept file, a *gap* stands for a run of omitted entries. A gap is an entry header whose kind no entry can have,
/// and for which point_after() returns the log point after the run. It never occurs in the log or on the wire.
constexpr bool is_gap(const EntryHeader& header) { return header.kind == EntryKind{}; }
/// Returns the gap that ends at `after`.
EntryHeader make_gap(const LogPoint& after);
/// Checks that the entry, gap or compacted batch `header` with `body` may follow `previous` in an archive of the given
/// kind.
EntryError check_archive_item(ArchiveKind kind, const LogPoint& previous, const EntryHeader& header, ByteView body);
/// Returns true if `later` could be a position at least one entry after `earlier` in the same log.
bool can_precede(const LogPoint& earlier, const LogPoint& later);

using raftd::to_hex;
std::string to_hex(const ContentHash& hash);
/// Returns true if `name` has the form of ArchiveInfo::name().
bool is_archive_name(std::string_view name);

// --- File layout: data frames, then one skippable frame with the header, the frame records and the footer.
// If the archive contains batches, its sorted TimedRows are in another skippable frame after the data frames, and one
// TopicBlockRecord per block of rows follows the frame records.

/// The first of zstd's 16 magic numbers for skippable frames. The size of the frame's content follows it.
inline constexpr uint32_t kSkippableMagic = 0x184D2A50;
inline constexpr uint64_t kSkippableHeaderBytes = 8;
inline constexpr uint64_t kArchiveMagic = 0x0576'6968'6372'6172;  // "rarchiv" and format 5
inline constexpr uint64_t kTopicRowsPerBlock = 256;
/// Returns the number of blocks that hold `rows` topic rows.
constexpr uint64_t topic_block_count(uint64_t rows) { return (rows + kTopicRowsPerBlock - 1) / kTopicRowsPerBlock; }

/// What an archive's header says about its entries. See ArchiveInfo for the meaning of the values.
struct ContentSummary {
    static constexpr uint64_t kHasInternalEntries = 1, kHasCheckpoint = 2;
    static constexpr uint64_t kHasOmissions = 4;  // a gap or a compacted batch, which only a kept file may have

    uint64_t weight = 0;
    uint64_t flags = 0;

    /// Accounts for `entries`, which must have passed check_archive_item().
    void add(ByteView entries);
    /// Sets the fields of `info` that follow from the summary.
    void fill_info(ArchiveInfo& info) const;
    bool operator==(const ContentSummary&) const = default;
};

/// On-disk header of an archive's index.
struct ArchiveHeader {
    uint64_t magic_version;
    LogPoint before, end;
    uint64_t content_bytes, frames_bytes;  // frames_bytes is the offset of the first skippable frame
    ContentHash hash;
    uint32_t frame_count, topic_row_count;
    ContentSummary summary;
};
static_assert(sizeof(ArchiveHeader) == 160);

/// On-disk index record that describes one compressed frame.
struct FrameRecord {
    LogPoint before;  // log position before the frame's first entry
    uint64_t offset;  // file offset of the frame
    uint32_t compressed_bytes, content_bytes;
    uint64_t checksum;  // checksum of the compressed bytes
};
static_assert(sizeof(FrameRecord) == 64);

/// On-disk index record that describes one block of topic rows, so that a search reads only the blocks that it needs.
struct TopicBlockRecord {
    TopicRow last;
    uint64_t checksum;  // checksum of the block's rows
};
static_assert(sizeof(TopicBlockRecord) == 56);

/// On-disk footer at the end of an archive, which locates and protects the index.
struct ArchiveFooter {
    uint64_t magic_version;
    uint64_t index_bytes;  // total size of the header, records and footer
    uint64_t checksum;     // covers the index up to this field
};
static_assert(sizeof(ArchiveFooter) == 24);

/// Writes one archive, buffering only a few frames in memory. The file has a temporary name until finish() has
/// completed and synced it. After an error, the archive must be written again from the start.
class ArchiveWriter {
public:
    static constexpr const char* kTempName = "archive.tmp";
    static constexpr const char* kKeptTempName = "kept.tmp";

    /// Prepares to write an archive in `dir` whose first entry follows `before`. `level` is the zstd
    /// compression level (1 to 19) and does not affect the content hash. Only a kept file may have gaps and
    /// compacted batches.
    ArchiveWriter(std::string dir, const LogPoint& before, int level, ArchiveKind kind = ArchiveKind::log);
    ~ArchiveWriter();
    ArchiveWriter(ArchiveWriter&&) noexcept;
    ArchiveWriter& operator=(ArchiveWriter&&) noexcept;

    /// Appends complete encoded entries, which must continue the log from end(). Verifies the chain and body
    /// checksum of each entry. Errors: damaged if an entry is corrupt, incomplete or out of sequence; io.
    Result<void> add(io::Files& files, ByteView entries);
    /// Writes the index, syncs the file, renames it to its final name and returns its metadata. The caller
    /// must sync the directory before relying on the name. At least one entry must have been added. Errors:
    /// io.
    Result<ArchiveInfo> finish(io::Files& files);
    /// Returns the log position after the last entry added.
    const LogPoint& end() const { return end_; }

private:
    class TempFile;
    class OutputBuffer;
    struct Encoder;  // zstd and SHA-256 contexts
    Result<void> write_frame(TempFile& file, ByteView tail);
    Result<void> write_bytes(TempFile& file, ByteView bytes);

    std::string temp_path() const { return dir_ + "/" + (kind_ == ArchiveKind::kept ? kKeptTempName : kTempName); }

    std::string dir_;
    ArchiveKind kind_;
    LogPoint before_, end_;
    int level_;
    int frame_level_ = 0;  // level_, or a faster level if the data compresses poorly
    bool is_started_ = false;
    uint64_t file_bytes_ = 0, content_bytes_ = 0;
    LogPoint frame_before_;
    std::optional<TopicId> frame_topic_;  // of the latest batch in the unfinished frame
    uint64_t frame_target_bytes_ = kFrameContentBytes;
    std::vector<std::byte> frame_;  // uncompressed content of the unfinished frame
    std::vector<FrameRecord> frame_records_;
    std::deque<TimedRow> topic_rows_;
    ContentSummary summary_;
    std::unique_ptr<Encoder> encoder_;
};

}  // namespace raftd::snapshot
