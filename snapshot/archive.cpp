#include "snapshot/archive.h"

#include <zstd.h>

#include <algorithm>
#include <bit>
#include <cstring>

#include "base/check.h"
#include "base/checksum.h"
#include "base/codec.h"
#include "base/format.h"
#include "base/sha256.h"
#include "base/text.h"
#include "snapshot/archive_index.h"
#include "snapshot/file_io.h"
#include "state/command.h"

namespace raftd::snapshot {
namespace {

// Random or encrypted records barely compress at any level; only the entry headers between them do.
// kFastestLevel is almost as fast as copying. kHeadersLevel also compresses the headers between small
// records, in a quarter of the time of level 1. It only needs to look back a few records, so its hash table
// fits in the L1 cache.
constexpr int kFastestLevel = -100, kHeadersLevel = -8, kHeadersHashLog = 8;
constexpr size_t kSampleBytes = 16u << 10;  // prefix of a frame used to choose the level
constexpr size_t kFramesPerSample = 8;      // sampling every frame would cost a quarter of the time
constexpr uint64_t kFlushThresholdBytes = 1u << 20;

constexpr char kHexDigits[] = "0123456789abcdef";

/// Writes the skippable frame with the topic rows, if there are any, and returns the records of their blocks.
Result<std::vector<TopicBlockRecord>> write_topic_blocks(std::deque<TimedRow>& rows,
                                                         const std::function<Result<void>(ByteView)>& write) {
    std::vector<TopicBlockRecord> blocks;
    if (rows.empty()) return blocks;

    std::sort(rows.begin(), rows.end());
    const uint32_t frame_header[] = {kSkippableMagic, static_cast<uint32_t>(rows.size() * sizeof(TimedRow))};
    TRY_VOID(write(std::as_bytes(std::span(frame_header))));

    for (size_t next = 0; next < rows.size();) {
        ByteWriter block;
        for (const size_t end = std::min(rows.size(), next + kTopicRowsPerBlock); next < end; ++next)
            block.put_bytes(std::as_bytes(std::span(&rows[next], 1)));
        blocks.push_back({rows[next - 1], checksum(block.view())});
        TRY_VOID(write(block.view()));
    }
    return blocks;
}

}  // namespace

std::string to_hex(const ContentHash& hash) {
    std::string text;
    for (uint8_t byte : hash) append_hex(text, "", byte);
    return text;
}

EntryHeader make_gap(const LogPoint& after) {
    EntryHeader gap{};
    gap.term = raw(after.term);
    gap.index = raw(after.index);
    gap.lsn_first = raw(after.lsn_next);
    gap.timestamp_ms = raw(after.timestamp_ms);
    gap.chain = after.chain;
    return gap;
}

bool can_precede(const LogPoint& earlier, const LogPoint& later) {
    return later.index > earlier.index && later.term >= earlier.term && later.lsn_next >= earlier.lsn_next &&
           later.timestamp_ms >= earlier.timestamp_ms;
}

EntryError check_archive_item(ArchiveKind kind, const LogPoint& previous, const EntryHeader& header, ByteView body) {
    // A gap has no chain to verify. It must have the canonical form and lead forward in the log.
    if (kind == ArchiveKind::kept && is_gap(header)) {
        const EntryHeader expected = make_gap(point_after(header));
        if (std::memcmp(&header, &expected, sizeof header) != 0) return EntryError::invalid_header;
        return can_precede(previous, point_after(header)) ? EntryError::none : EntryError::out_of_sequence;
    }

    EntryError entry_error = check_continuity(previous, header);
    // A compacted batch has lost records, so the chain no longer matches it. Only its place in the log and its own
    // format can be checked.
    if (kind == ArchiveKind::kept && is_compacted(header))
        return entry_error == EntryError::out_of_sequence ? entry_error : check_compacted_batch(header, body);
    if (entry_error == EntryError::none) entry_error = check_header_format(header);
    return entry_error == EntryError::none ? check_body(header, body) : entry_error;
}

bool is_archive_name(std::string_view name) {
    constexpr std::string_view kSuffix = ".zst", kDigits = "0123456789";
    if (!name.ends_with(kSuffix)) return false;
    name.remove_suffix(kSuffix.size());

    // The name is FIRST-LAST-HASH: two decimal numbers, each followed by a dash, and then the hash.
    for (int i = 0; i < 2; ++i) {
        const size_t digits = std::min(name.find_first_not_of(kDigits), name.size());
        if (digits == 0 || digits == name.size() || name[digits] != '-') return false;
        name.remove_prefix(digits + 1);
    }
    return name.size() == ArchiveInfo::kNameHashDigits && name.find_first_not_of(kHexDigits) == std::string_view::npos;
}

void ContentSummary::add(ByteView entries) {
    for (EntryCursor cursor(entries); const EntryHeader* header = cursor.next();) {
        if (is_gap(*header) || is_compacted(*header)) flags |= kHasOmissions;
        if (header->kind == EntryKind::batch) {
            weight += weight_of(*header);
        } else if (!is_gap(*header)) {
            flags |= kHasInternalEntries;
            if ((flags & kHasCheckpoint) == 0 && state::is_checkpoint_chunk(*header, cursor.body()))
                flags |= kHasCheckpoint;
        }
    }
}

void ContentSummary::fill_info(ArchiveInfo& info) const {
    info.weight = weight;
    info.has_internal_entries = (flags & kHasInternalEntries) != 0;
    info.has_checkpoint = (flags & kHasCheckpoint) != 0;
}

/// Keeps the unfinished archive file open for the duration of one call.
class ArchiveWriter::TempFile {
public:
    TempFile(io::Files& files, std::string path, bool is_started)
        : files_(files),
          path_(std::move(path)),
          file_(files, path_, is_started ? io::OpenMode::read_write : io::OpenMode::truncate) {}

    Result<void> check_open() const { return check("cannot open", file_.error()); }
    Result<void> write(uint64_t offset, ByteView bytes) {
        return check("cannot write",
                     io::write_with_periodic_sync(files_, file_.id(), offset, bytes, io::CacheMode::bypass));
    }
    Result<void> sync() { return check("cannot sync", files_.sync(file_.id()).error); }
    Result<void> rename(const std::string& to) { return check("cannot rename", files_.rename(path_, to).error); }

private:
    Result<void> check(std::string_view action, int err) const {
        if (err != 0) return file_error(action, path_, err);
        return {};
    }

    io::Files& files_;
    std::string path_;
    io::ScopedFile file_;
};

/// Buffers the unwritten tail of the file so that it can be written in aligned blocks.
class ArchiveWriter::OutputBuffer {
public:
    /// Returns space for `bytes` more bytes. Call commit() with the number of bytes actually used.
    MutableBytes prepare(size_t bytes) {
        if (buffer_.size() < bytes_ + bytes) buffer_.resize(bytes_ + bytes);
        return {data() + bytes_, bytes};
    }
    ByteView commit(size_t bytes) {
        bytes_ += bytes;
        return {data() + bytes_ - bytes, bytes};
    }
    uint64_t bytes() const { return bytes_; }
    /// Writes all complete blocks at file offset `offset`, and also the remainder if `is_last` is set.
    Result<void> flush(TempFile& file, uint64_t offset, bool is_last) {
        const uint64_t rest = bytes_ % io::kDirectAlign, aligned = bytes_ - rest;
        if (aligned != 0) TRY_VOID(file.write(offset, {data(), aligned}));
        if (is_last && rest != 0) TRY_VOID(file.write(offset + aligned, {data() + aligned, rest}));
        if (aligned != 0) std::memcpy(data(), data() + aligned, rest);
        bytes_ = rest;
        return {};
    }

private:
    std::byte* data() { return buffer_.data(); }

    std::vector<std::byte> buffer_;
    uint64_t bytes_ = 0;
};

struct ArchiveWriter::Encoder {
    std::unique_ptr<ZSTD_CCtx, size_t (*)(ZSTD_CCtx*)> zstd{ZSTD_createCCtx(), ZSTD_freeCCtx};
    Sha256Hasher hasher;
    OutputBuffer output;

    Encoder() { CHECK(zstd); }
    void set_parameter(ZSTD_cParameter name, int value) {
        CHECK(!ZSTD_isError(ZSTD_CCtx_setParameter(zstd.get(), name, value)));
    }
    /// Compresses `content` into the output buffer without committing it. Returns the compressed size.
    size_t compress(ByteView content, int level) {
        const MutableBytes buffer = output.prepare(ZSTD_compressBound(content.size()));
        set_parameter(ZSTD_c_compressionLevel, level);
        set_parameter(ZSTD_c_hashLog,
                      level == kHeadersLevel ? kHeadersHashLog : 0);  // 0 selects the default
        const size_t bytes = ZSTD_compress2(zstd.get(), buffer.data(), buffer.size(), content.data(), content.size());
        CHECK(!ZSTD_isError(bytes));
        return bytes;
    }
    /// Returns the fastest level whose output for a sample is at most one eighth larger than that of `level`.
    int choose_level(ByteView content, int level) {
        if (content.size() < 4 * kSampleBytes) return level;
        const ByteView sample = content.first(kSampleBytes);
        const size_t baseline_bytes = compress(sample, level);
        for (int faster_level : {kFastestLevel, kHeadersLevel})
            if (compress(sample, faster_level) * 8 <= baseline_bytes * 9) return faster_level;
        return level;
    }
};

ArchiveWriter::ArchiveWriter(std::string dir, const LogPoint& before, int level, ArchiveKind kind)
    : dir_(std::move(dir)),
      kind_(kind),
      before_(before),
      end_(before),
      level_(level),
      encoder_(std::make_unique<Encoder>()) {}
ArchiveWriter::~ArchiveWriter() = default;
ArchiveWriter::ArchiveWriter(ArchiveWriter&&) noexcept = default;
ArchiveWriter& ArchiveWriter::operator=(ArchiveWriter&&) noexcept = default;

Result<void> ArchiveWriter::add(io::Files& files, ByteView entries) {
    TempFile file(files, temp_path(), is_started_);
    TRY_VOID(file.check_open());
    is_started_ = true;

    EntryCursor cursor(entries);
    uint64_t framed_bytes = 0;  // prefix of `entries` that is already written to frames
    while (const EntryHeader* header = cursor.next()) {
        const EntryError entry_error = check_archive_item(kind_, end_, *header, cursor.body());
        if (entry_error != EntryError::none)
            return error(Errc::damaged,
                         fmt::format("cannot archive entry {}: {}", header->index, text_of(entry_error)));

        // A frame that is large enough ends before another topic, whose reader would have to decode all of it.
        const uint64_t earlier_bytes = cursor.offset() - cursor.entry().size() - framed_bytes;
        const bool changes_topic = header->kind == EntryKind::batch && frame_topic_ && *frame_topic_ != header->topic;
        if (changes_topic && frame_.size() + earlier_bytes >= kMixedFrameContentBytes) {
            TRY_VOID(write_frame(file, entries.subspan(framed_bytes, earlier_bytes)));
            framed_bytes += earlier_bytes;
        } else if (changes_topic) {
            frame_target_bytes_ = kMixedFrameContentBytes;
        }
        if (header->kind == EntryKind::batch) frame_topic_ = header->topic;

        // A frame consists of the entries left over from earlier calls, in frame_, and the entries of this call that no
        // frame has yet. It is written as soon as it reaches the target size.
        const uint64_t unframed_bytes = cursor.offset() - framed_bytes;
        if (frame_.empty() && unframed_bytes == cursor.entry().size()) frame_before_ = end_;
        end_ = point_after(*header);
        if (frame_.size() + unframed_bytes < frame_target_bytes_) continue;
        TRY_VOID(write_frame(file, entries.subspan(framed_bytes, unframed_bytes)));
        framed_bytes = cursor.offset();
    }
    if (cursor.remaining() != 0) return error(Errc::damaged, "cannot archive an incomplete entry");

    // The rest waits for the next call or for finish().
    frame_.insert(frame_.end(), entries.begin() + static_cast<std::ptrdiff_t>(framed_bytes), entries.end());
    return {};
}

/// Writes frame_ followed by `tail` as one frame. Avoids copying `tail` if frame_ is empty.
Result<void> ArchiveWriter::write_frame(TempFile& file, ByteView tail) {
    if (!frame_.empty()) frame_.insert(frame_.end(), tail.begin(), tail.end());
    const ByteView content = frame_.empty() ? tail : ByteView(frame_);
    CHECK_LE(content.size(), kFrameContentBytesMax);

    encoder_->hasher.add(content);
    summary_.add(content);
    for (const TimedRow& row : make_topic_rows(content)) topic_rows_.push_back(row);

    OutputBuffer& output = encoder_->output;
    if (frame_records_.size() % kFramesPerSample == 0) frame_level_ = encoder_->choose_level(content, level_);
    const ByteView compressed = output.commit(encoder_->compress(content, frame_level_));
    frame_records_.push_back({frame_before_, file_bytes_, static_cast<uint32_t>(compressed.size()),
                              static_cast<uint32_t>(content.size()), checksum(compressed)});
    file_bytes_ += compressed.size();
    content_bytes_ += content.size();
    frame_.clear();
    frame_topic_.reset();
    frame_target_bytes_ = kFrameContentBytes;

    if (output.bytes() < kFlushThresholdBytes) return {};
    return output.flush(file, file_bytes_ - output.bytes(), false);
}

Result<void> ArchiveWriter::write_bytes(TempFile& file, ByteView bytes) {
    OutputBuffer& output = encoder_->output;
    if (output.bytes() >= kFlushThresholdBytes) TRY_VOID(output.flush(file, file_bytes_ - output.bytes(), false));
    std::ranges::copy(bytes, output.prepare(bytes.size()).begin());
    file_bytes_ += output.commit(bytes.size()).size();
    return {};
}

Result<void> write_archive_index(const ArchiveInfo& info, const ContentSummary& summary,
                                 std::span<const FrameRecord> frames, std::deque<TimedRow>& rows,
                                 const std::function<Result<void>(ByteView)>& write) {
    const uint64_t frames_bytes = frames.back().offset + frames.back().compressed_bytes;
    TRY(blocks, write_topic_blocks(rows, write));

    ByteWriter index;
    index.put(ArchiveHeader{kArchiveMagic, info.before, info.end, info.content_bytes, frames_bytes, info.hash,
                            static_cast<uint32_t>(frames.size()), static_cast<uint32_t>(rows.size()), summary});
    for (const FrameRecord& record : frames) index.put(record);
    for (const TopicBlockRecord& record : blocks) index.put(record);
    const uint64_t index_bytes = index.view().size() + sizeof(ArchiveFooter);
    index.put(kArchiveMagic);
    index.put(index_bytes);
    index.put(checksum(index.view()));

    // The index is wrapped in a skippable frame, which zstd ignores when it decompresses the file.
    ByteWriter frame;
    frame.put(kSkippableMagic);
    frame.put(static_cast<uint32_t>(index_bytes));
    frame.put_bytes(index.view());
    return write(frame.view());
}

Result<ArchiveInfo> ArchiveWriter::finish(io::Files& files) {
    CHECK(is_started_ && end_.index > before_.index);
    TempFile file(files, temp_path(), true);
    TRY_VOID(file.check_open());
    if (!frame_.empty()) TRY_VOID(write_frame(file, {}));

    ArchiveInfo info{before_, end_, content_bytes_, 0, std::bit_cast<ContentHash>(encoder_->hasher.finish())};
    info.kind = kind_;
    summary_.fill_info(info);
    const auto write = [&](ByteView bytes) { return write_bytes(file, bytes); };
    TRY_VOID(write_archive_index(info, summary_, frame_records_, topic_rows_, write));
    TRY_VOID(encoder_->output.flush(file, file_bytes_ - encoder_->output.bytes(), true));
    info.file_bytes = file_bytes_;

    // The file gets its final name only after the sync, so that the name always stands for a complete archive.
    TRY_VOID(file.sync());
    TRY_VOID(file.rename(dir_ + "/" + info.name()));
    return info;
}

}  // namespace raftd::snapshot
