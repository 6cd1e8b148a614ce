#include "snapshot/archive.h"

#include <openssl/evp.h>
#include <zstd.h>

#include <algorithm>
#include <charconv>
#include <cstring>

#include "base/check.h"
#include "base/checksum.h"
#include "base/codec.h"

namespace raftd::snapshot {
namespace {

template <class T>
ByteView view_of(const T& value) {
    return {reinterpret_cast<const std::byte*>(&value), sizeof(T)};
}

// Random or encrypted records hardly shrink, whatever time they are given: only the headers between them do.
// zstd's kCopyingLevel is hardly slower than copying. kHeadersLevel also finds the headers between small
// records, in a quarter of the time of level 1. It needn't look further back than a few records, so its table
// is small enough for the L1 cache.
constexpr int kCopyingLevel = -100, kHeadersLevel = -8, kHeadersHashLog = 8;
constexpr size_t kSampleBytes = 16u << 10;  // of a frame, from which the level is chosen
constexpr size_t kFramesASample = 8;        // a sample of each frame would cost a fourth of its time
constexpr uint64_t kWrittenAtOnceBytes = 1u << 20;

constexpr char kHexDigits[] = "0123456789abcdef";
constexpr size_t kNameHashDigits = 32;

}  // namespace

std::string to_hex(const ContentHash& hash) {
    std::string text;
    for (uint8_t byte : hash) {
        text += kHexDigits[byte >> 4];
        text += kHexDigits[byte & 15];
    }
    return text;
}

std::string ArchiveInfo::name() const {
    return std::to_string(raw(first())) + "-" + std::to_string(raw(last())) + "-" +
           to_hex(hash).substr(0, kNameHashDigits) + ".zst";
}

bool is_archive_name(std::string_view name) {
    constexpr std::string_view kEnding = ".zst", kDigits = "0123456789";
    if (!name.ends_with(kEnding)) return false;
    name.remove_suffix(kEnding.size());
    for (int number = 0; number < 2; ++number) {
        const size_t digits = std::min(name.find_first_not_of(kDigits), name.size());
        if (digits == 0 || digits == name.size() || name[digits] != '-') return false;
        name.remove_prefix(digits + 1);
    }
    return name.size() == kNameHashDigits && name.find_first_not_of(kHexDigits) == std::string_view::npos;
}

const ArchiveInfo* find_archive(const std::vector<ArchiveInfo>& archives, Index index) {
    const auto found =
        std::partition_point(archives.begin(), archives.end(),
                             [index](const ArchiveInfo& archive) { return archive.last() < index; });
    return found != archives.end() && found->first() <= index ? &*found : nullptr;
}

const ArchiveInfo* find_archive(const std::vector<ArchiveInfo>& archives, std::string_view name) {
    uint64_t first = 0;  // the name begins with it
    std::from_chars(name.data(), name.data() + name.size(), first);
    const ArchiveInfo* found = find_archive(archives, Index{first});
    return found != nullptr && found->name() == name ? found : nullptr;
}

/// The unfinished file, open for one call.
class ArchiveWriter::Target {
public:
    Target(io::Files& files, std::string path, bool begun) : files_(files), path_(std::move(path)) {
        file_ = files_.open(path_, begun ? io::OpenMode::read_write : io::OpenMode::truncate, error_);
    }
    ~Target() {
        if (file_ != io::kNoFile) files_.close(file_);
    }
    Target(const Target&) = delete;
    Target& operator=(const Target&) = delete;

    Result<void> opened() const {
        if (file_ != io::kNoFile) return {};
        return fault("can't open", error_);
    }
    Result<void> write(uint64_t offset, ByteView bytes) {
        const int failed = io::write_gently(files_, file_, offset, bytes, io::Cache::pass);
        if (failed != 0) return fault("can't write", failed);
        return {};
    }
    Result<void> sync() {
        if (io::FileResult done = files_.sync(file_); done.error != 0) return fault("can't sync", done.error);
        return {};
    }
    Result<void> rename(const std::string& to) {
        io::FileResult done = files_.rename(path_, to);
        if (done.error != 0) return fault("can't rename", done.error);
        return {};
    }

private:
    Error fault(std::string_view doing, int number) const {
        return os_error(Errc::io, std::string(doing) + " " + path_, number);
    }

    io::Files& files_;
    std::string path_;
    int error_ = 0;
    io::FileId file_;
};

/// The end of the file, which isn't written yet: until enough has come for a write of whole blocks.
class ArchiveWriter::Output {
public:
    /// Memory for so many bytes more, of which added() then takes some.
    MutableBytes room(size_t bytes) {
        if (memory_.size() < bytes_ + bytes) memory_.resize(bytes_ + bytes);
        return {begin() + bytes_, bytes};
    }
    ByteView added(size_t bytes) {
        bytes_ += bytes;
        return {begin() + bytes_ - bytes, bytes};
    }
    uint64_t bytes() const { return bytes_; }
    /// `offset`: of its first byte in the file.
    Result<void> write(Target& file, uint64_t offset, bool last) {
        const uint64_t rest = bytes_ % io::kDirectAlign, whole = bytes_ - rest;
        if (whole != 0) TRY_VOID(file.write(offset, {begin(), whole}));
        if (last && rest != 0) TRY_VOID(file.write(offset + whole, {begin() + whole, rest}));
        if (whole != 0) std::memcpy(begin(), begin() + whole, rest);
        bytes_ = rest;
        return {};
    }

private:
    std::byte* begin() { return memory_.data(); }

    std::vector<std::byte> memory_;
    uint64_t bytes_ = 0;
};

struct ArchiveWriter::Tools {
    std::unique_ptr<ZSTD_CCtx, size_t (*)(ZSTD_CCtx*)> zstd{ZSTD_createCCtx(), ZSTD_freeCCtx};
    std::unique_ptr<EVP_MD_CTX, void (*)(EVP_MD_CTX*)> sha{EVP_MD_CTX_new(), EVP_MD_CTX_free};
    Output output;

    Tools() {
        CHECK(zstd && sha);
        CHECK(EVP_DigestInit_ex(sha.get(), EVP_sha256(), nullptr) == 1);
    }
    void set(ZSTD_cParameter name, int value) {
        CHECK(!ZSTD_isError(ZSTD_CCtx_setParameter(zstd.get(), name, value)));
    }
    /// Into the output's room; returns its size.
    size_t pack(ByteView content, int with_level) {
        const MutableBytes room = output.room(ZSTD_compressBound(content.size()));
        set(ZSTD_c_compressionLevel, with_level);
        set(ZSTD_c_hashLog, with_level == kHeadersLevel ? kHeadersHashLog : 0);  // 0: as the level has it
        const size_t bytes =
            ZSTD_compress2(zstd.get(), room.data(), room.size(), content.data(), content.size());
        CHECK(!ZSTD_isError(bytes));
        return bytes;
    }
    /// `level`, or the quickest one that costs at most an eighth more room.
    int level_for(ByteView content, int level) {
        if (content.size() < 4 * kSampleBytes) return level;
        const ByteView sample = content.first(kSampleBytes);
        const size_t least = pack(sample, level);
        for (int quick : {kCopyingLevel, kHeadersLevel})
            if (pack(sample, quick) * 8 <= least * 9) return quick;
        return level;
    }
};

ArchiveWriter::ArchiveWriter(std::string dir, const LogPoint& before, int level)
    : dir_(std::move(dir)), before_(before), end_(before), level_(level), tools_(std::make_unique<Tools>()) {}
ArchiveWriter::~ArchiveWriter() = default;
ArchiveWriter::ArchiveWriter(ArchiveWriter&&) noexcept = default;
ArchiveWriter& ArchiveWriter::operator=(ArchiveWriter&&) noexcept = default;

Result<void> ArchiveWriter::add(io::Files& files, ByteView entries) {
    Target file(files, dir_ + "/" + kPartialName, begun_);
    TRY_VOID(file.opened());
    begun_ = true;
    EntryCursor cursor(entries);
    uint64_t framed = 0;  // what comes before is in frames
    while (const EntryHeader* header = cursor.next()) {
        EntryFault wrong = check_follows(end_, *header);
        if (wrong == EntryFault::none) wrong = check_form(*header);
        if (wrong == EntryFault::none) wrong = check_body(*header, cursor.body());
        if (wrong != EntryFault::none)
            return error(Errc::damaged, "entry " + std::to_string(header->index) +
                                            " can't be archived: " + std::string(text_of(wrong)));
        const uint64_t fresh = cursor.offset() - framed;
        if (frame_.empty() && fresh == cursor.entry().size()) frame_before_ = end_;
        end_ = point_after(*header);
        if (frame_.size() + fresh < kFrameContentBytes) continue;
        TRY_VOID(write_frame(file, entries.subspan(framed, fresh)));
        framed = cursor.offset();
    }
    if (cursor.remaining() != 0) return error(Errc::damaged, "the last entry to be archived isn't whole");
    frame_.insert(frame_.end(), entries.begin() + static_cast<std::ptrdiff_t>(framed), entries.end());
    return {};
}

/// A frame of frame_ and then `last`, which is copied only if there is something in frame_.
Result<void> ArchiveWriter::write_frame(Target& file, ByteView last) {
    if (!frame_.empty()) frame_.insert(frame_.end(), last.begin(), last.end());
    const ByteView content = frame_.empty() ? last : ByteView(frame_);
    CHECK_LE(content.size(), kFrameContentBytesMax);
    CHECK(EVP_DigestUpdate(tools_->sha.get(), content.data(), content.size()) == 1);
    Output& output = tools_->output;
    if (records_.size() % kFramesASample == 0) frame_level_ = tools_->level_for(content, level_);
    const ByteView packed = output.added(tools_->pack(content, frame_level_));
    records_.push_back({frame_before_, file_bytes_, static_cast<uint32_t>(packed.size()),
                        static_cast<uint32_t>(content.size()), checksum(packed)});
    file_bytes_ += packed.size();
    content_bytes_ += content.size();
    frame_.clear();
    if (output.bytes() < kWrittenAtOnceBytes) return {};
    return output.write(file, file_bytes_ - output.bytes(), false);
}

Result<void> ArchiveWriter::write_index(Target& file, const ContentHash& hash) {
    const auto index_bytes =
        sizeof(ArchiveHeader) + records_.size() * sizeof(FrameRecord) + sizeof(ArchiveFooter);
    ByteWriter index;
    index.put(ArchiveHeader{kArchiveMagic, before_, end_, content_bytes_, file_bytes_, hash,
                            static_cast<uint32_t>(records_.size()), 0});
    for (const FrameRecord& record : records_) index.put(record);
    index.put(kArchiveMagic);
    index.put(uint64_t{index_bytes});
    index.put(checksum(index.view()));
    ByteWriter whole;
    whole.put(kSkippableMagic);
    whole.put(static_cast<uint32_t>(index_bytes));
    whole.put_bytes(index.view());
    Output& output = tools_->output;
    std::ranges::copy(whole.view(), output.room(whole.view().size()).begin());
    file_bytes_ += output.added(whole.view().size()).size();
    return output.write(file, file_bytes_ - output.bytes(), true);
}

Result<ArchiveInfo> ArchiveWriter::finish(io::Files& files) {
    CHECK(begun_ && end_.index > before_.index);
    Target file(files, dir_ + "/" + kPartialName, true);
    TRY_VOID(file.opened());
    if (!frame_.empty()) TRY_VOID(write_frame(file, {}));
    ArchiveInfo info{before_, end_, content_bytes_, 0, {}};
    CHECK(EVP_DigestFinal_ex(tools_->sha.get(), info.hash.data(), nullptr) == 1);
    TRY_VOID(write_index(file, info.hash));
    info.file_bytes = file_bytes_;
    TRY_VOID(file.sync());
    TRY_VOID(file.rename(dir_ + "/" + info.name()));
    return info;
}

}  // namespace raftd::snapshot
