#include "wal/offline.h"

#include <cerrno>
#include <cstring>

#include "base/atomic_append.h"
#include "base/check.h"
#include "base/checksum.h"
#include "base/format.h"
#include "wal/create.h"
#include "wal/group_scanner.h"
#include "wal/read_job.h"

namespace raftd::wal {
namespace {

template <class T>
std::vector<std::byte> encode_block(const T& value) {
    std::vector<std::byte> block(kBlockBytes);
    std::memcpy(block.data(), &value, sizeof value);
    return block;
}

constexpr uint64_t kReadAheadBytes = 1u << 20;
// Far more than a leader accepts. The limit keeps a forged backup from exhausting the memory.
constexpr uint64_t kUnfinishedBytesMax = 64 * kAtomicBytesMax;

Result<void> write_and_sync(io::Files& files, io::FileId file, const std::string& path, uint64_t offset,
                            ByteView bytes) {
    io::FileResult result = files.write(file, offset, bytes);
    if (result.error == 0 && result.bytes != bytes.size()) result.error = ENOSPC;
    if (result.error == 0) result = files.sync(file);
    if (result.error != 0) return io_error(path, "write", result.error);
    return {};
}

}  // namespace

// --- reading

Result<OfflineReader> OfflineReader::open(io::Files& files, const Options& options) {
    OfflineReader reader(files, options);
    TRY(log_files, recover(files, options, reader.recovery_result_, RecoveryMode::read_only));
    reader.log_files_ = std::move(log_files);
    reader.next_ = reader.recovery_result_.base.index + 1;
    reader.last_ = reader.recovery_result_.last.index;
    return reader;
}

Result<Slice> OfflineReader::next(uint64_t bytes_max) {
    if (next_ > last_) return Slice();

    ReadJob job;
    job.dir = options_.dir;
    job.request = {ReadRequest::By::index, raw(next_), bytes_max, last_};
    for (const Segment& segment : log_files_.segments) {
        if (segment.logical_end.index <= segment.base.index || segment.logical_end.index < next_) continue;
        job.ranges.push_back(
            {segment.key, segment.base, segment.logical_end.index, segment.end_offset, segment.footer});
    }
    // The active segment has no footer, so its seek points come from recovery. A sealed one is left to the job.
    bool is_active_only = job.ranges.size() == 1;
    if (const SeekPoint* seek_point =
            is_active_only ? find_seek_point(log_files_.active_index.seek_points, job.request) : nullptr)
        job.seek_point = *seek_point;

    job.buffer = Chunk::allocate(static_cast<uint32_t>(bytes_max));
    job.read(*files_);
    // If the first entry did not fit, retry with a larger buffer.
    if (job.bytes_needed != 0) {
        job.buffer = Chunk::allocate(std::exchange(job.bytes_needed, 0));
        job.code = ReadCode::past_end;
        job.read(*files_);
    }

    if (job.code != ReadCode::ok || job.first != next_)
        return error(job.code == ReadCode::failed ? Errc::io : Errc::damaged,
                     job.message.empty() ? fmt::format("{}: entry {} is missing", options_.dir, next_) : job.message,
                     "this member's log is corrupt; another surviving member may have an intact copy");
    next_ = job.last + 1;
    return job.buffer.subslice(0, job.bytes);
}

// --- writing

OfflineWriter::OfflineWriter(io::Files& files, const Options& options, HardState hard_state)
    : files_(files), options_(options), hard_{0, hard_state}, end_(options.base), written_(options.base) {
    segment_.key.salt = options.salt_seed;  // all segment salts are derived from this seed
}

OfflineWriter::~OfflineWriter() {
    if (file_ != io::kNoFile) files_.close(file_);
}

Result<void> OfflineWriter::write_at(uint64_t offset, ByteView bytes) {
    io::FileResult result = files_.write(file_, offset, bytes);
    if (result.error == 0 && result.bytes != bytes.size()) result.error = ENOSPC;
    if (result.error != 0) return io_error(path(), "write", result.error);
    return {};
}

Result<void> OfflineWriter::append(ByteView entries) {
    EntryCursor cursor(entries);
    LogPoint position = end_;
    while (const EntryHeader* header = cursor.next()) {
        EntryError entry_error = check_continuity(position, *header);
        if (entry_error != EntryError::none)
            return error(Errc::bad_input, fmt::format("cannot append entry {} to the new log: {}", position.index + 1,
                                                      text_of(entry_error)));
        position = point_after(*header);
    }
    if (cursor.remaining() != 0) return error(Errc::bad_input, "cannot append an incomplete entry to the new log");
    end_ = position;

    // Recovery and repair keep or lose whole groups, so the first batches of an atomic append wait for the rest (H31).
    std::vector<std::byte> joined = std::exchange(unfinished_append_, {});
    if (!joined.empty()) {
        joined.insert(joined.end(), entries.begin(), entries.end());
        entries = joined;
    }
    TRY(rest, write_whole_appends(entries));
    if (rest.size() > kUnfinishedBytesMax)
        return error(Errc::bad_input,
                     fmt::format("cannot append entry {} to the new log: its atomic append is too large", end_.index));
    unfinished_append_.assign(rest.begin(), rest.end());
    return {};
}

/// Writes `entries` up to the last end of an append, and returns the entries after that end.
Result<ByteView> OfflineWriter::write_whole_appends(ByteView entries) {
    uint64_t group_start = 0, group_end = 0;  // offsets in `entries`
    for (EntryCursor cursor(entries); const EntryHeader* header = cursor.next();) {
        if (batches_after(*header) != 0) continue;

        // End the group before an append that would make it too large. A group always takes its first append.
        if (group_end != group_start && cursor.offset() - group_start > options_.group_bytes_max) {
            TRY_VOID(write_group(entries.subspan(group_start, group_end - group_start)));
            group_start = group_end;
        }
        group_end = cursor.offset();
    }

    if (group_end != group_start) TRY_VOID(write_group(entries.subspan(group_start, group_end - group_start)));
    return entries.subspan(group_end);
}

bool OfflineWriter::has_space_for(uint64_t group_bytes) const {
    // Reserve a block for the closing marker, as the running log does.
    uint64_t reserved = round_up_to_block(footer_bytes(index_)) + 2 * kBlockBytes;
    return segment_.end_offset + group_bytes + reserved <= segment_.file_bytes;
}

Result<void> OfflineWriter::write_group(ByteView entries) {
    const uint64_t bytes = round_up_to_block(kGroupHeaderBytes + entries.size());
    if (segment_.key.id == 0 || !has_space_for(bytes)) TRY_VOID(begin_segment(bytes));

    GroupHeader header = make_empty_group(segment_, next_hard_state());
    header.group_bytes = static_cast<uint32_t>(bytes);
    uint64_t offset = header.file_offset + kGroupHeaderBytes;
    EntryCursor cursor(entries);
    while (const EntryHeader* entry = cursor.next()) {
        index_.add_entry(written_, Term{entry->term}, entry->kind == EntryKind::membership, offset, header.file_offset);
        written_ = point_after(*entry);
        offset += encoded_bytes(*entry);
        ++header.entry_count;
    }
    CHECK_EQ(offset, header.file_offset + kGroupHeaderBytes + entries.size());  // no partial entry
    header.chain_after = written_.chain;
    set_checksum(header, segment_.key);

    TRY_VOID(write_at(header.file_offset, {reinterpret_cast<const std::byte*>(&header), sizeof header}));
    if (!entries.empty()) TRY_VOID(write_at(header.file_offset + kGroupHeaderBytes, entries));

    segment_.end = segment_.logical_end = written_;
    segment_.end_offset = header.file_offset + bytes;
    segment_.last_group = header.group_number;
    return {};
}

/// Seals the current segment, if any, and creates a segment with space for at least `group_bytes`.
Result<void> OfflineWriter::begin_segment(uint64_t group_bytes) {
    const Segment previous = segment_;
    const bool is_first = previous.key.id == 0;
    if (is_first) {
        int err = files_.create_dir(options_.dir).error;
        if (err != 0 && err != EEXIST) return io_error(options_.dir, "create", err);
    } else {
        TRY_VOID(seal_segment());
    }

    segment_ = Segment{};
    segment_.key = {previous.key.id + 1, derive_salt(previous.key.salt, previous.key.id + 1)};
    segment_.base = segment_.end = segment_.logical_end = written_;
    const uint64_t bytes = is_first ? options_.first_segment_bytes : next_segment_bytes(options_, previous, &previous);
    segment_.file_bytes = round_up_to_block(std::max(bytes, kFirstGroupOffset + group_bytes + 8 * kBlockBytes));
    index_ = {};

    int err = 0;
    file_ = files_.open(path(), io::OpenMode::create_new, err);
    if (file_ == io::kNoFile) return io_error(path(), "create", err);
    if (err = files_.fill_zeros(file_, 0, segment_.file_bytes).error; err != 0)
        return io_error(path(), "preallocate", err);
    return write_at(
        0, encode_block(make_segment_header(options_, segment_.key, segment_.base, is_first ? nullptr : &previous,
                                            next_hard_state(), segment_.file_bytes)));
}

Result<void> OfflineWriter::seal_segment() {
    std::vector<std::byte> footer = encode_footer(segment_.key.id, segment_.end, index_);
    FooterLocation location{segment_.end_offset, footer.size(), checksum(footer, segment_.key.salt)};
    TRY_VOID(write_at(location.offset, footer));
    TRY_VOID(write_at(kSealOffset,
                      encode_block(make_seal(segment_, location, segment_.key.id + 1, segment_.end.index + 1))));
    return sync_and_close();
}

Result<void> OfflineWriter::sync_and_close() {
    int err = files_.sync(file_).error;
    files_.close(std::exchange(file_, io::kNoFile));
    if (err != 0) return io_error(path(), "sync", err);
    return {};
}

Result<void> OfflineWriter::finish() {
    // The caller decides where the log ends, so even a torn append is written.
    if (is_inside_append()) TRY_VOID(write_group(std::exchange(unfinished_append_, {})));
    if (segment_.key.id == 0) TRY_VOID(begin_segment(0));
    if (segment_.last_group != 0) TRY_VOID(write_group({}));  // the closing marker

    TRY_VOID(sync_and_close());

    // Also sync the parent, which contains the entry for the log directory.
    for (const std::string& dir : {options_.dir, options_.dir.substr(0, options_.dir.rfind('/'))})
        if (int err = files_.sync_dir(dir).error; err != 0) return io_error(dir, "sync", err);
    return {};
}

// --- repair

Result<void> rebuild_footer(io::Files& files, const std::string& path) {
    io::ScopedFile file(files, path, io::OpenMode::read_write);
    if (!file) return io_error(path, "open", file.error());
    FileWindow window(files, file.id(), kReadAheadBytes);

    const std::optional<uint64_t> id = parse_segment_name(path.substr(path.rfind('/') + 1));
    SegmentHeader header{};
    if (!id || parse_segment_header(window.read(0, kBlockBytes), *id, header) != BlockStatus::valid)
        return corruption_error(path, 0, "the segment header is corrupt");
    const SegmentKey key{*id, header.salt};
    Seal seal{};
    if (parse_seal(window.read(kSealOffset, kBlockBytes), key, seal) != BlockStatus::valid)
        return corruption_error(path, kSealOffset, "the segment is not sealed");

    // The scan allows no holes, so the footer is rebuilt only if every entry is intact.
    std::vector<std::string> warnings;
    TRY(groups, scan_groups(window, path, header, {.end_offset = seal.end_offset}, warnings));
    if (groups.end.offset != seal.end_offset || raw(groups.end.log.index) != seal.last_index)
        return corruption_error(path, groups.end.offset,
                                "the last group does not end at the offset recorded in the seal");

    // An unreadable block can only be overwritten as a whole.
    const std::vector<std::byte> footer = encode_footer(key.id, groups.end.log, groups.index);
    std::vector<std::byte> blocks = footer;
    blocks.resize(round_up_to_block(footer.size()));
    TRY_VOID(write_and_sync(files, file.id(), path, seal.end_offset, blocks));

    seal.footer_offset = seal.end_offset;
    seal.footer_bytes = footer.size();
    seal.footer_checksum = checksum(footer, key.salt);
    set_checksum(seal, key);
    return write_and_sync(files, file.id(), path, kSealOffset, encode_block(seal));
}

}  // namespace raftd::wal
