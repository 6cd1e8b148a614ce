#include "snapshot/archive_reader.h"

#include <zstd.h>

#include <algorithm>
#include <bit>
#include <cerrno>
#include <cstring>

#include "base/check.h"
#include "base/checksum.h"
#include "base/codec.h"
#include "base/features.h"
#include "base/format.h"
#include "snapshot/archive_cache.h"
#include "snapshot/archive_index.h"
#include "snapshot/file_io.h"

namespace raftd::snapshot {
namespace {

constexpr uint64_t kIndexBytesMin = sizeof(ArchiveHeader) + sizeof(FrameRecord) + sizeof(ArchiveFooter);
constexpr uint64_t kVersionMask = 0xffull << 56;
constexpr uint64_t kZstdHeaderBytesMax = 18;  // This includes the magic number (RFC 8878, section 3.1.1).
constexpr const char* kFrameEndMismatch = "the frame's entries do not end where the next frame begins";

constexpr uint64_t index_bytes_for(uint64_t frames, uint64_t topic_rows) {
    return sizeof(ArchiveHeader) + frames * sizeof(FrameRecord) +
           topic_block_count(topic_rows) * sizeof(TopicBlockRecord) + sizeof(ArchiveFooter);
}
constexpr uint64_t kIndexBytesMax = index_bytes_for(kArchiveFramesMax, kArchiveEntriesMax);

/// Returns a checksum of `rows` that does not depend on their order or grouping.
uint64_t sum_of_checksums(std::span<const TimedRow> rows) {
    uint64_t sum = 0;
    for (const TimedRow& row : rows) sum += checksum(std::as_bytes(std::span(&row, 1)));
    return sum;
}

}  // namespace

Error ArchiveReader::corruption_error(uint64_t offset, std::string_view reason) const {
    return error_in_file(Errc::damaged, {path_, offset, std::string(reason)});
}

Result<ArchiveReader> ArchiveReader::open_file(io::Files& files, const std::string& path) {
    int err = 0;
    const io::FileId file = files.open(path, io::OpenMode::read, err);
    if (file == io::kNoFile)
        return os_error(err == ENOENT ? Errc::not_found : code_of_read_error(err), "cannot open " + path, err);

    ArchiveReader reader(files, path, file);
    const io::FileResult size = files.size(file);
    if (size.error != 0) return error_in_file(Errc::io, {path, {}, std::strerror(size.error)});
    reader.info_.file_bytes = size.bytes;
    return reader;
}

Result<ArchiveReader> ArchiveReader::open(io::Files& files, const std::string& path) {
    TRY(reader, open_file(files, path));
    TRY_VOID(reader.read_index());
    DCHECK(reader.check_invariants());
    return reader;
}

Result<ArchiveReader> ArchiveReader::open(io::Files& files, const std::string& dir, const ArchiveInfo& expected,
                                          ArchiveCache* cache) {
    TRY(reader, open_file(files, dir + "/" + expected.name()));
    reader.cache_ = cache;
    reader.info_.hash = expected.hash;  // The hash selects the cached index, which then replaces this value.
    TRY_VOID(reader.read_index());
    DCHECK(reader.check_invariants());

    // A kept file that omits nothing looks like an archive of the log, so the manifest decides the kind. An archive of
    // the log, however, must not omit anything.
    const bool lacks_entries = expected.kind == ArchiveKind::log && reader.info().kind != ArchiveKind::log;
    if (reader.info() != expected || lacks_entries)
        return reader.corruption_error(0, "the archive does not match the snapshot manifest");
    reader.info_.kind = expected.kind;
    reader.info_.block = expected.block;
    return reader;
}

Result<ArchiveReader> ArchiveReader::open_without_index(io::Files& files, const std::string& path,
                                                        const ArchiveInfo& expected) {
    TRY(reader, open_file(files, path));
    TRY_VOID(reader.scan_frames(expected));
    DCHECK(reader.check_invariants());
    return reader;
}

bool ArchiveReader::check_invariants() const {
    CHECK(frames_bytes_ <= info_.file_bytes);
    CHECK(topic_blocks_.size() == topic_block_count(topic_row_count_));
    if (frames_.empty()) return true;
    CHECK(frames_.front().before == info_.before && frames_.front().offset == 0);
    CHECK(frames_.back().offset + frames_.back().compressed_bytes == frames_bytes_);
    return true;
}

/// Returns the record of the zstd frame that follows the frames in frames_.
Result<FrameRecord> ArchiveReader::locate_frame(const LogPoint& before) {
    const uint64_t remaining = info_.file_bytes - frames_bytes_;
    compressed_.resize(std::min(kZstdHeaderBytesMax, remaining));
    TRY_VOID(read_at(frames_bytes_, compressed_, "a frame"));
    const uint64_t content_bytes = ZSTD_getFrameContentSize(compressed_.data(), compressed_.size());
    if (content_bytes == 0 || content_bytes > kFrameContentBytesMax)  // This includes zstd's error values.
        return corruption_error(frames_bytes_, "invalid frame header");

    // The header gives only the uncompressed size. Read as much as that could compress to, and let zstd find the end.
    compressed_.resize(std::min<uint64_t>(ZSTD_compressBound(content_bytes), remaining));
    TRY_VOID(read_at(frames_bytes_, compressed_, "a frame"));
    const size_t bytes = ZSTD_findFrameCompressedSize(compressed_.data(), compressed_.size());
    if (ZSTD_isError(bytes)) return corruption_error(frames_bytes_, ZSTD_getErrorName(bytes));
    return FrameRecord{before, frames_bytes_, static_cast<uint32_t>(bytes), static_cast<uint32_t>(content_bytes),
                       checksum(ByteView(compressed_).first(bytes))};
}

Result<void> ArchiveReader::scan_frames(const ArchiveInfo& expected) {
    Sha256Hasher hasher;
    info_.before = info_.end = expected.before;
    info_.kind = expected.kind;

    // Without the index, only the expected size of the content tells where the frames end.
    while (info_.content_bytes < std::min(expected.content_bytes, kArchiveContentBytesMax)) {
        TRY(frame, locate_frame(info_.end));
        frames_.push_back(frame);
        TRY(end, decode_frame(frames_.size() - 1));
        hasher.add(content_);
        summary_.add(content_);
        frames_bytes_ += frame.compressed_bytes;
        info_.content_bytes += frame.content_bytes;
        info_.end = end;
    }

    info_.hash = std::bit_cast<ContentHash>(hasher.finish());
    summary_.fill_info(info_);
    if (frames_.empty() || info_ != expected) return corruption_error(0, "the entries do not match the manifest");
    return {};
}

ArchiveReader::~ArchiveReader() {
    if (file_ != io::kNoFile) files_->close(file_);
}

ArchiveReader::ArchiveReader(ArchiveReader&& other) noexcept
    : files_(other.files_),
      path_(std::move(other.path_)),
      file_(std::exchange(other.file_, io::kNoFile)),
      info_(other.info_),
      summary_(other.summary_),
      frames_(std::move(other.frames_)),
      topic_blocks_(std::move(other.topic_blocks_)),
      frames_bytes_(other.frames_bytes_),
      topic_row_count_(other.topic_row_count_),
      cache_(other.cache_),
      index_checksum_(other.index_checksum_),
      compressed_(std::move(other.compressed_)),
      content_(std::move(other.content_)) {}

Result<void> ArchiveReader::read_at(uint64_t offset, MutableBytes into, std::string_view description) {
    const io::FileResult result = files_->read(file_, offset, into);
    if (result.error != 0)
        return error_in_file(code_of_read_error(result.error),
                             {path_, offset, std::string("read failed: ") + std::strerror(result.error)});
    if (result.bytes != into.size())
        return corruption_error(offset + result.bytes, std::string(description) + " is truncated");
    return {};
}

/// Reads the index with its skippable frame header, and verifies its checksum as if the file ended with `footer`.
Result<std::vector<std::byte>> ArchiveReader::read_index_bytes(ArchiveFooter footer) {
    const uint64_t footer_offset = info_.file_bytes - sizeof footer;
    if (footer.index_bytes < kIndexBytesMin || footer.index_bytes > kIndexBytesMax ||
        footer.index_bytes > info_.file_bytes - kSkippableHeaderBytes)
        return corruption_error(footer_offset + 8, "invalid index length in the footer");

    std::vector<std::byte> bytes(kSkippableHeaderBytes + footer.index_bytes);
    const uint64_t index_offset = info_.file_bytes - bytes.size();
    TRY_VOID(read_at(index_offset, bytes, "the index"));

    std::memcpy(bytes.data() + bytes.size() - sizeof footer, &footer, sizeof footer);
    const ByteView index = ByteView(bytes).subspan(kSkippableHeaderBytes);
    if (checksum(index.first(index.size() - sizeof footer.checksum)) != footer.checksum)
        return corruption_error(index_offset, "index checksum mismatch");
    return bytes;
}

/// Reads the footer and checks that this version supports its format.
Result<ArchiveFooter> ArchiveReader::read_footer() {
    if (info_.file_bytes < kSkippableHeaderBytes + kIndexBytesMin)
        return corruption_error(info_.file_bytes, "the file is too short to be an archive");

    ArchiveFooter footer{};
    const uint64_t footer_offset = info_.file_bytes - sizeof footer;
    TRY_VOID(read_at(footer_offset, {reinterpret_cast<std::byte*>(&footer), sizeof footer}, "the footer"));
    if ((footer.magic_version & ~kVersionMask) != (kArchiveMagic & ~kVersionMask))
        return corruption_error(footer_offset, "invalid archive footer");
    if (footer.magic_version == kArchiveMagic) return footer;

    // A bit flip in the version must not be mistaken for another format.
    const uint64_t format = footer.magic_version >> 56, supported = kArchiveMagic >> 56;
    if (read_index_bytes({kArchiveMagic, footer.index_bytes, footer.checksum}))
        return corruption_error(
            footer_offset,
            fmt::format("the footer specifies format {}, but the checksum matches format {}", format, supported));

    if (format < supported) return too_old_error(path_);
    return error_in_file(
        Errc::too_new,
        {path_,
         {},
         fmt::format("the archive has format {}, but this version supports only format {}", format, supported)});
}

/// Loads the index from the cache or from the end of the file, validates it, and fills `info_` from it.
Result<void> ArchiveReader::read_index() {
    TRY(footer, read_footer());
    index_checksum_ = footer.checksum;
    const uint64_t index_offset = info_.file_bytes - footer.index_bytes - kSkippableHeaderBytes;

    // The footer is not validated yet. read_index_bytes() checks its length and checksum, as it did for a cached index.
    const ArchiveCache::Key key{index_checksum_, ArchiveCache::kIndex, info_.hash};
    std::optional<ByteView> index = cache_ != nullptr ? cache_->find(key) : std::nullopt;
    std::vector<std::byte> bytes;
    if (!index) {
        TRY(stored, read_index_bytes(footer));
        bytes = std::move(stored);
        index = cache_ != nullptr ? cache_->add(key, bytes) : ByteView(bytes);
    }

    ByteReader reader(*index);
    if (reader.get<uint32_t>() != kSkippableMagic || reader.get<uint32_t>() != footer.index_bytes)
        return corruption_error(index_offset, "invalid skippable frame header before the index");
    const auto header = reader.get<ArchiveHeader>();

    frames_bytes_ = header.frames_bytes;
    topic_row_count_ = header.topic_row_count;
    summary_ = header.summary;
    summary_.fill_info(info_);
    info_.kind = (summary_.flags & ContentSummary::kHasOmissions) != 0 ? ArchiveKind::kept : ArchiveKind::log;

    // The frames, the topic rows and the index must fill the file exactly. This also bounds the counts before memory is
    // allocated for them.
    const bool has_rows = topic_row_count_ != 0;
    const uint64_t rows_bytes = has_rows ? kSkippableHeaderBytes + topic_row_count_ * sizeof(TimedRow) : 0;
    if (header.magic_version != footer.magic_version || rows_bytes > index_offset ||
        frames_bytes_ != index_offset - rows_bytes)
        return corruption_error(index_offset + kSkippableHeaderBytes, "invalid index header");
    if (footer.index_bytes != index_bytes_for(header.frame_count, topic_row_count_))
        return corruption_error(index_offset + kSkippableHeaderBytes,
                                "the index length does not match the frame count");

    for (uint32_t i = 0; i < header.frame_count; ++i) frames_.push_back(reader.get<FrameRecord>());
    topic_blocks_.resize(topic_block_count(topic_row_count_));
    for (TopicBlockRecord& block : topic_blocks_) block = reader.get<TopicBlockRecord>();
    return check_frames(header);
}

/// Checks that `frames_` agrees with `header`, and then copies the range, the size and the hash to `info_`.
Result<void> ArchiveReader::check_frames(const ArchiveHeader& header) {
    const uint64_t index_offset = header.frames_bytes + kSkippableHeaderBytes;
    if (header.content_bytes > kArchiveContentBytesMax || !can_precede(header.before, header.end) ||
        header.end.index - header.before.index > (info_.kind == ArchiveKind::kept ? kKeptRangeMax : kArchiveEntriesMax))
        return corruption_error(index_offset, "the index exceeds the limits of the archive format");
    if (frames_.empty()) return corruption_error(index_offset, "the index has no frames");

    // The frames must be adjacent in the file and lead forward in the log, and add up to the sizes in the header.
    uint64_t offset = 0, content = 0;
    for (size_t i = 0; i < frames_.size(); ++i) {
        const FrameRecord& frame = frames_[i];
        const LogPoint& after = i + 1 < frames_.size() ? frames_[i + 1].before : header.end;
        const bool is_valid = frame.offset == offset && frame.content_bytes >= kEntryHeaderBytes &&
                              frame.content_bytes <= kFrameContentBytesMax &&
                              frame.compressed_bytes <= ZSTD_compressBound(frame.content_bytes) &&
                              (i != 0 || frame.before == header.before) && can_precede(frame.before, after);
        if (!is_valid)
            return corruption_error(index_offset + sizeof(ArchiveHeader) + i * sizeof(FrameRecord),
                                    "invalid frame record");
        offset += frame.compressed_bytes;
        content += frame.content_bytes;
    }
    if (offset != header.frames_bytes || content != header.content_bytes)
        return corruption_error(index_offset, "the frame lengths do not match the index header");

    info_.before = header.before;
    info_.end = header.end;
    info_.content_bytes = header.content_bytes;
    info_.hash = header.hash;
    return {};
}

Result<ByteView> ArchiveReader::read_compressed_frame(size_t frame_number) {
    const FrameRecord& frame = frames_.at(frame_number);
    compressed_.resize(frame.compressed_bytes);
    TRY_VOID(read_at(frame.offset, compressed_, "a frame"));
    TRY_VOID(check_compressed_frame(frame_number, compressed_));
    return ByteView(compressed_);
}

Result<void> ArchiveReader::check_compressed_frame(size_t frame_number, ByteView compressed) const {
    const FrameRecord& frame = frames_.at(frame_number);
    if (checksum(compressed) == frame.checksum) return {};
    return corruption_error(frame.offset, "frame checksum mismatch");
}

Result<ByteView> ArchiveReader::read_frame(size_t frame_number) {
    const ArchiveCache::Key key{index_checksum_, frame_number, info_.hash};
    if (const std::optional<ByteView> cached = cache_ != nullptr ? cache_->find(key) : std::nullopt) return *cached;

    TRY(end, decode_frame(frame_number));
    if (end != frame_end(frame_number)) return corruption_error(frames_[frame_number].offset, kFrameEndMismatch);
    return cache_ != nullptr ? cache_->add(key, content_) : ByteView(content_);
}

/// Decompresses a frame into content_, verifies its entries, and returns the position after the last entry.
Result<LogPoint> ArchiveReader::decode_frame(size_t frame_number) {
    const FrameRecord& frame = frames_.at(frame_number);
    TRY(compressed, read_compressed_frame(frame_number));
    content_.resize(frame.content_bytes);
    const size_t bytes = ZSTD_decompress(content_.data(), content_.size(), compressed.data(), compressed.size());
    if (ZSTD_isError(bytes)) return corruption_error(frame.offset, ZSTD_getErrorName(bytes));
    if (bytes != content_.size())
        return corruption_error(frame.offset, "the decompressed frame is shorter than the index specifies");

    LogPoint point = frame.before;
    EntryCursor cursor(content_);
    while (const EntryHeader* header = cursor.next()) {
        const EntryError entry_error = check_archive_item(info_.kind, point, *header, cursor.body());
        if (entry_error != EntryError::none)
            return corruption_error(frame.offset, fmt::format("entry {} in the frame is corrupt: {}", point.index + 1,
                                                              text_of(entry_error)));
        point = point_after(*header);
    }
    if (cursor.remaining() != 0) return corruption_error(frame.offset, kFrameEndMismatch);
    return point;
}

/// Returns true if the first requested entry comes after the position `end`.
bool ArchiveReader::is_before_start(const LogPoint& end, const ArchiveReadRequest& request) const {
    switch (request.by) {
        case ArchiveReadRequest::By::index: return raw(end.index) < request.value;
        case ArchiveReadRequest::By::lsn: return raw(end.lsn_next) <= request.value;
        case ArchiveReadRequest::By::time_ms: return end.timestamp_ms < LogTime{request.value};
    }
    UNREACHABLE();
}

Result<ArchiveReadResult> ArchiveReader::read(const ArchiveReadRequest& request, MutableBytes into) {
    ArchiveReadResult result;
    size_t frame = 0;
    while (frame < frames_.size() && is_before_start(frame_end(frame), request)) ++frame;

    for (; frame < frames_.size() && frames_[frame].before.index < request.last_index; ++frame) {
        LogPoint point = frames_[frame].before;
        TRY(bytes, read_frame(frame));
        EntryCursor cursor(bytes);
        while (const EntryHeader* header = cursor.next()) {
            const LogPoint before = std::exchange(point, point_after(*header));
            if (Index{header->index} > request.last_index) return result;
            const ByteView entry = cursor.entry();

            if (result.bytes == 0) {
                // Skip the entries before the start. A read by LSN starts at an entry that has records.
                if (is_before_start(point, request) ||
                    (request.by == ArchiveReadRequest::By::lsn && header->record_count == 0))
                    continue;
                // The first entry is returned even if it exceeds the requested size, provided that it fits the buffer.
                result.before = before;
                result.first = Index{header->index};
                if (entry.size() > into.size()) {
                    result.bytes_needed = static_cast<uint32_t>(entry.size());
                    return result;
                }
            } else if (result.bytes + entry.size() > std::min<uint64_t>(request.bytes_max, into.size())) {
                return result;
            }

            std::memcpy(into.data() + result.bytes, entry.data(), entry.size());
            result.bytes += static_cast<uint32_t>(entry.size());
            result.last = Index{header->index};
            result.after = point;
            if (request.last_lsn != 0 && raw(point.lsn_next) > request.last_lsn) return result;
        }
        if (result.bytes >= std::min<uint64_t>(request.bytes_max, into.size())) break;
    }
    return result;
}

Result<std::vector<TimedRow>> ArchiveReader::read_topic_block(size_t block) {
    const uint64_t first_row = block * kTopicRowsPerBlock;
    const uint64_t offset = frames_bytes_ + kSkippableHeaderBytes + first_row * sizeof(TimedRow);
    std::vector<TimedRow> rows(std::min(kTopicRowsPerBlock, topic_row_count_ - first_row));
    const MutableBytes bytes = std::as_writable_bytes(std::span(rows));
    TRY_VOID(read_at(offset, bytes, "the topic index"));
    if (checksum(bytes) != topic_blocks_[block].checksum)
        return corruption_error(offset, "topic index checksum mismatch");

    const auto is_in_archive = [this](const TopicRow& row) {
        return row.first >= info_.first() && row.first <= row.last() && row.last() <= info_.last();
    };
    const bool follows_previous_block = block == 0 || !(rows.front() < topic_blocks_[block - 1].last);
    const bool is_in_order = follows_previous_block && std::is_sorted(rows.begin(), rows.end());
    if (rows.back() != topic_blocks_[block].last || !is_in_order || !std::ranges::all_of(rows, is_in_archive))
        return corruption_error(offset, "invalid rows in the topic index");
    return rows;
}

Result<std::vector<TopicRow>> ArchiveReader::find_topic_rows(const std::vector<TopicQuery>& queries) {
    std::vector<TopicRow> selected;
    std::vector<TimedRow> rows;  // These are the rows of the block `loaded`.
    auto loaded = topic_blocks_.end();
    for (const TopicQuery& query : queries) {
        // The index has the last row of each block, which finds the first block to read. A topic's rows may continue in
        // the following blocks.
        auto block = std::partition_point(topic_blocks_.begin(), topic_blocks_.end(),
                                          [&](const TopicBlockRecord& record) { return query.is_after(record.last); });
        for (; block != topic_blocks_.end(); ++block) {
            if (loaded != block) {
                loaded = block;
                TRY(block_rows, read_topic_block(static_cast<size_t>(block - topic_blocks_.begin())));
                rows = std::move(block_rows);
            }
            auto row = std::ranges::lower_bound(rows, query.topic, {}, &TopicRow::topic);
            for (; row != rows.end() && row->topic == query.topic; ++row)
                if (!query.is_after(*row) && row->time_max_ms >= query.time_min_ms) selected.push_back(*row);
            if (block->last.topic != query.topic) break;
        }
    }
    return selected;
}

Result<void> ArchiveReader::visit_topic_rows(const std::function<void(const TimedRow&)>& visitor) {
    for (size_t block = 0; block < topic_blocks_.size(); ++block) {
        TRY(rows, read_topic_block(block));
        for (const TimedRow& row : rows) visitor(row);
    }
    return {};
}

Result<uint64_t> ArchiveReader::verify_topic_rows() {
    uint64_t sum = 0;
    if (topic_row_count_ == 0) return sum;

    uint32_t frame_header[2];
    TRY_VOID(read_at(frames_bytes_, std::as_writable_bytes(std::span(frame_header)), "the topic index"));
    if (frame_header[0] != kSkippableMagic || frame_header[1] != topic_row_count_ * sizeof(TimedRow))
        return corruption_error(frames_bytes_, "invalid skippable frame header before the topic index");

    for (size_t block = 0; block < topic_blocks_.size(); ++block) {
        TRY(rows, read_topic_block(block));
        sum += sum_of_checksums(rows);
    }
    return sum;
}

Result<void> ArchiveReader::verify() {
    ContentVerifier verifier;
    for (size_t i = 0; i < frames_.size(); ++i) {
        TRY(bytes, read_frame(i));
        verifier.add(bytes);
    }
    return verifier.finish(*this);
}

Result<void> ArchiveReader::copy_with_new_index(io::Files& files, const std::string& path) {
    CHECK(cache_ == nullptr);
    const io::ScopedFile file(files, path, io::OpenMode::truncate);
    if (!file) return file_error("cannot create", path, file.error());

    uint64_t offset = 0;
    const auto write = [&](ByteView bytes) -> Result<void> {
        const int err = io::write_with_periodic_sync(files, file.id(), offset, bytes, io::CacheMode::keep);
        if (err != 0) return file_error("cannot write", path, err);
        offset += bytes.size();
        return {};
    };

    // The frames are copied unchanged. read_frame() verifies each one and leaves its compressed bytes in compressed_.
    std::deque<TimedRow> rows;
    for (size_t i = 0; i < frames_.size(); ++i) {
        TRY(content, read_frame(i));
        for (const TimedRow& row : make_topic_rows(content)) rows.push_back(row);
        TRY_VOID(write(compressed_));
    }

    TRY_VOID(write_archive_index(info_, summary_, frames_, rows, write));
    if (const int err = files.sync(file.id()).error; err != 0) return file_error("cannot sync", path, err);
    return {};
}

void ContentVerifier::add(ByteView frame) {
    hasher_.add(frame);
    summary_.add(frame);
    topic_rows_sum_ += sum_of_checksums(make_topic_rows(frame));
}

Result<void> ContentVerifier::finish(ArchiveReader& reader) {
    CHECK(reader.cache_ == nullptr);
    const auto hash = std::bit_cast<ContentHash>(hasher_.finish());
    if (hash != reader.info().hash)
        return reader.corruption_error(
            0, fmt::format("content hash mismatch: the SHA-256 is {}, but the index specifies {}", to_hex(hash),
                           to_hex(reader.info().hash)));

    if (summary_ != reader.summary_)
        return reader.corruption_error(reader.frames_bytes_,
                                       "the weight or the flags in the index do not match the entries");

    TRY(stored_sum, reader.verify_topic_rows());
    if (stored_sum == topic_rows_sum_) return {};
    return reader.corruption_error(reader.frames_bytes_, "the topic index does not match the entries");
}

Result<ArchiveInfo> verify_archive(io::Files& files, const std::string& dir, const std::string& name) {
    const std::string path = dir + "/" + name;
    TRY(reader, ArchiveReader::open(files, path));
    if (reader.info().name() != name)
        return error_in_file(
            Errc::damaged,
            {path, 0, "the file name does not match its contents, which belong to archive " + reader.info().name()});

    TRY_VOID(reader.verify());
    return reader.info();
}

}  // namespace raftd::snapshot
