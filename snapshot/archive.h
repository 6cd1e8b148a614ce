// An archive: entries first..last of the committed log exactly in their encoding, internal ones too, in one
// immutable file. The content is cut into zstd frames of whole entries; an index of the frames is in a
// skippable frame at the end, so `zstd -dc FILE` gives the content and nothing else. Archives are named and
// compared by the SHA-256 of that content, never by the bytes of the file, which differ between versions of
// zstd (H13). Byte diagram: docs/formats.md. Blocking: runs in jobs. Read next: snapshot/archive_reader.h.
#pragma once

#include <array>
#include <memory>
#include <string>
#include <vector>

#include "base/entry.h"
#include "base/result.h"
#include "base/uuid.h"
#include "io/files.h"

namespace raftd::snapshot {

inline constexpr uint64_t kFrameContentBytes = 256u << 10;    // a frame ends with the entry that reaches it
inline constexpr uint64_t kFrameContentBytesMax = 32u << 20;  // one entry may be larger than a frame
inline constexpr uint64_t kArchiveContentBytesMax = 128u << 20;
inline constexpr uint64_t kArchiveEntriesMax = 1u << 20;
inline constexpr uint64_t kArchiveFramesMax = 65'536;  // whatever later versions put into one

using ContentHash = std::array<uint8_t, 32>;  // SHA-256

/// What is known of an archive without reading its entries.
struct ArchiveInfo {
    LogPoint before, end;  // the log before its first entry, and after its last
    uint64_t content_bytes = 0, file_bytes = 0;
    ContentHash hash{};  // of the content

    Index first() const { return before.index + 1; }
    Index last() const { return end.index; }
    uint64_t record_count() const { return end.lsn_next - before.lsn_next; }
    /// `FIRST-LAST-HASH.zst`, with the first 32 digits of the hash.
    std::string name() const;
    /// By content: the files of equal archives may differ, by zstd's version and level.
    bool operator==(const ArchiveInfo& other) const {
        return before == other.before && end == other.end && content_bytes == other.content_bytes &&
               hash == other.hash;
    }
};
using raftd::to_hex;
std::string to_hex(const ContentHash& hash);
/// Whether a file name has the form of an archive's.
bool is_archive_name(std::string_view name);
/// The one that holds entry `index`, or the one of this name; nullptr: none. `archives` are in order. There
/// may be tens of thousands of them: takes logarithmic time.
const ArchiveInfo* find_archive(const std::vector<ArchiveInfo>& archives, Index index);
const ArchiveInfo* find_archive(const std::vector<ArchiveInfo>& archives, std::string_view name);

// --- as bytes: frames, then one skippable frame that holds header, frame records and footer

/// 16 frame types are skippable; this is the first one, followed by the size of its content.
inline constexpr uint32_t kSkippableMagic = 0x184D2A50;
inline constexpr uint64_t kSkippableHeaderBytes = 8;
inline constexpr uint64_t kArchiveMagic = 0x0176'6968'6372'6172;  // "rarchiv", 1: the version

struct ArchiveHeader {
    uint64_t magic_version;
    LogPoint before, end;
    uint64_t content_bytes, frames_bytes;  // frames_bytes: where the skippable frame begins
    ContentHash hash;
    uint32_t frame_count, reserved;
};
static_assert(sizeof(ArchiveHeader) == 144);

struct FrameRecord {
    LogPoint before;                           // of the first entry in the frame
    uint64_t offset;                           // in the file
    uint32_t compressed_bytes, content_bytes;  // in the file, and unpacked
    uint64_t checksum;                         // of the packed bytes
};
static_assert(sizeof(FrameRecord) == 64);

/// Last bytes of the file.
struct ArchiveFooter {
    uint64_t magic_version;
    uint64_t index_bytes;  // of header, records and footer
    uint64_t checksum;     // of those, up to here
};
static_assert(sizeof(ArchiveFooter) == 24);

/// Writes one archive with the memory of a few frames. The file gets its name when it is complete and synced,
/// by finish(); until then it is PARTIAL in `dir`. After an error the archive has to be written again from
/// the start.
class ArchiveWriter {
public:
    static constexpr const char* kTempName = "archive.tmp";

    /// `level`: zstd's, 1 to 19; equal content whatever it is.
    ArchiveWriter(std::string dir, const LogPoint& before, int level);
    ~ArchiveWriter();
    ArchiveWriter(ArchiveWriter&&) noexcept;
    ArchiveWriter& operator=(ArchiveWriter&&) noexcept;

    /// Whole entries that follow end(); each is checked by chain and body. Errors: damaged (one that doesn't
    /// follow, or isn't what its header says), io.
    Result<void> add(io::Files& files, ByteView entries);
    /// The directory isn't synced: the caller does that when it makes the name count. Requires: something was
    /// added.
    Result<ArchiveInfo> finish(io::Files& files);
    const LogPoint& end() const { return end_; }

private:
    class TempFile;
    class OutputBuffer;
    struct Encoder;  // of zstd and SHA-256
    Result<void> write_frame(TempFile& file, ByteView tail);
    Result<void> write_index(TempFile& file, const ContentHash& hash);

    std::string dir_;
    LogPoint before_, end_;
    int level_;
    int frame_level_ = 0;  // that, or a quicker one
    bool is_started_ = false;
    uint64_t file_bytes_ = 0, content_bytes_ = 0;
    LogPoint frame_before_;
    std::vector<std::byte> frame_;  // content of the frame that add() left unfinished
    std::vector<FrameRecord> frame_records_;
    std::unique_ptr<Encoder> encoder_;
};

}  // namespace raftd::snapshot
