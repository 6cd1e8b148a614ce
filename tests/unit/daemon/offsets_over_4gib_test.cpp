// Uses sparse files on the real file system to test that offsets over 4 GiB are never truncated to 32 bits.
#include <gtest/gtest.h>
#include <stdlib.h>
#include <sys/stat.h>

#include <cstring>
#include <filesystem>

#include "backup/backup_reader.h"
#include "base/checksum.h"
#include "io/asio/loop.h"
#include "snapshot/archive_reader.h"
#include "tests/support/archive_log.h"
#include "wal/create.h"
#include "wal/offline.h"
#include "wal/wal.h"

namespace raftd {
namespace {

constexpr uint64_t kFourGiB = 1ull << 32;

struct SparseLogSink final : LogSink {
    bool is_enabled(LogLevel) const override { return false; }
    void write(LogLevel, std::string_view) override {}
};

struct LargeOffsetsTest : testing::Test {
    std::string dir = testing::TempDir() + "raftd-large-XXXXXX";
    SparseLogSink log_sink;
    std::unique_ptr<io::asio::Loop> loop;

    LargeOffsetsTest() {
        EXPECT_NE(::mkdtemp(dir.data()), nullptr);
        loop = std::make_unique<io::asio::Loop>(io::asio::LoopOptions{}, log_sink);
    }
    ~LargeOffsetsTest() override {
        loop.reset();
        std::filesystem::remove_all(dir);
    }
    io::Files& files() { return loop->world().files; }
    void write_at(const std::string& path, uint64_t offset, ByteView bytes) {
        int error = 0;
        const bool exists = std::filesystem::exists(path);
        const io::FileId file = files().open(path, exists ? io::OpenMode::read_write : io::OpenMode::create_new, error);
        ASSERT_EQ(error, 0);
        ASSERT_EQ(files().write(file, offset, bytes).bytes, bytes.size());
        files().close(file);
    }
    template <class T>
    void write_block(const std::string& path, uint64_t offset, const T& value) {
        std::vector<std::byte> block(wal::kBlockBytes);
        std::memcpy(block.data(), &value, sizeof value);
        write_at(path, offset, block);
    }
    wal::Options log_options(const LogPoint& base = {}) const {
        wal::Options options;
        options.dir = dir + "/wal";
        options.cluster_id = {1, 2};
        options.incarnation = {3, 4};
        options.base = base;
        options.segment_bytes = options.first_segment_bytes = 1u << 20;
        return options;
    }
    /// Returns the allocated size of all files, which excludes their sparse regions.
    uint64_t bytes_on_disk() const {
        uint64_t blocks = 0;
        for (const auto& entry : std::filesystem::recursive_directory_iterator(dir)) {
            struct stat info {};
            if (::stat(entry.path().c_str(), &info) == 0 && S_ISREG(info.st_mode))
                blocks += static_cast<uint64_t>(info.st_blocks);
        }
        return blocks * 512;
    }
};

ArchiveLog make_random_log(const LogPoint& before, uint64_t entries, uint64_t bytes_each) {
    ArchiveLog log(before);
    Random random(9);
    log.add_random(random, entries, bytes_each);
    return log;
}

/// Writes a sealed segment whose last group and footer are past the 4 GiB offset, and the next segment.
struct SparseSegment {
    static constexpr uint64_t kGroupOffset = kFourGiB + (1u << 20);
    ArchiveLog log = make_random_log({Index{9000}, Term{2}, 55, Lsn{8000}, LogTime{1'700'000'000'000}}, 50, 400);
    wal::Segment segment;

    void write(LargeOffsetsTest& test, const wal::Options& options) {
        const LogPoint base{Index{1000}, Term{2}, 5, Lsn{900}, LogTime{1'600'000'000'000}};
        const wal::SegmentKey key{1, 99};
        const std::string path = wal::segment_path(options.dir, 1);
        wal::GroupHeader group{};
        group.magic_version = wal::kGroupMagic;
        group.segment_id = key.id;
        group.group_number = 7;
        group.file_offset = kGroupOffset;
        group.durable_group = 6;
        group.hard = {3, {Term{2}, NodeId{1}}};
        group.before = log.before;
        group.chain_after = log.end.chain;
        group.entry_count = static_cast<uint32_t>(log.points.size());
        const uint64_t bytes = wal::kGroupHeaderBytes + log.bytes.size();
        group.group_bytes = static_cast<uint32_t>(wal::round_up_to_block(bytes));
        set_checksum(group, key);
        segment.key = key;
        segment.base = base;
        segment.end = segment.logical_end = log.end;
        segment.end_offset = kGroupOffset + group.group_bytes;
        segment.last_group = 7;
        wal::SegmentIndex index;
        index.term_runs = {{Term{2}, base.index + 1}};
        if (log.end.term != Term{2}) index.term_runs.push_back({log.end.term, log.end.index});
        index.seek_points = {{log.before, kGroupOffset + wal::kGroupHeaderBytes, kGroupOffset}};
        const auto footer = wal::encode_footer(key.id, log.end, index);
        const wal::FooterLocation footer_pos{segment.end_offset, footer.size(), checksum(footer, key.salt)};
        const uint64_t file_bytes = segment.end_offset + wal::kBlockBytes;
        std::filesystem::create_directory(options.dir);
        const auto header =
            wal::make_segment_header(options, key, base, nullptr, {3, {Term{2}, NodeId{1}}}, file_bytes);
        test.write_block(path, 0, header);
        test.write_block(path, wal::kSealOffset, wal::make_seal(segment, footer_pos, 2, log.end.index + 1));
        test.write_at(path, kGroupOffset, ByteView(reinterpret_cast<const std::byte*>(&group), sizeof group));
        test.write_at(path, kGroupOffset + wal::kGroupHeaderBytes, log.bytes);
        test.write_at(path, footer_pos.offset, footer);
        test.write_at(path, file_bytes - 1, std::vector<std::byte>(1));
        const wal::SegmentKey next{2, 98};
        const auto next_header =
            wal::make_segment_header(options, next, log.end, &segment, {4, {log.end.term, NodeId{1}}}, 1u << 20);
        test.write_block(wal::segment_path(options.dir, 2), 0, next_header);
        test.write_at(wal::segment_path(options.dir, 2), (1u << 20) - 1, std::vector<std::byte>(1));
    }
};

TEST_F(LargeOffsetsTest, ReadsSegmentPastFourGiB) {
    wal::Options options = log_options({Index{1000}, Term{2}, 5, Lsn{900}, LogTime{1'600'000'000'000}});
    SparseSegment sparse;
    sparse.write(*this, options);
    EXPECT_LT(bytes_on_disk(), 2u << 20);
    auto recovered = wal::open(loop->world(), options);
    ASSERT_TRUE(recovered) << recovered.error().message;
    EXPECT_EQ(recovered->last, sparse.log.end);
    EXPECT_LT(recovered->stats.bytes_read, 4u << 20) << "recovery must read footers, not groups";
    EXPECT_GT(recovered->wal->total_bytes(), kFourGiB);
    using By = wal::ReadRequest::By;
    const LogPoint& at = sparse.log.points[20];
    for (const auto& [by, value] : std::vector<std::pair<By, uint64_t>>{{By::index, raw(at.index)},
                                                                        {By::lsn, raw(sparse.log.end.lsn_next) - 1},
                                                                        {By::time_ms, raw(at.timestamp_ms)}}) {
        const wal::ReadResult result = recovered->wal->read_blocking({by, value, 1u << 20, Index{UINT64_MAX}});
        ASSERT_EQ(result.code, wal::ReadCode::ok) << result.message;
        const uint64_t from = raw(result.first) - raw(sparse.log.before.index) - 1;
        const uint64_t begin = from == 0 ? 0 : sparse.log.end_offsets[from - 1];
        EXPECT_EQ(as_text(result.entries.view()), as_text(sparse.log.view().subspan(begin)));
        EXPECT_EQ(result.after, sparse.log.end);
    }
}

TEST_F(LargeOffsetsTest, ReportsCorruptionOffsetPastFourGiB) {
    wal::Options options = log_options({Index{1000}, Term{2}, 5, Lsn{900}, LogTime{1'600'000'000'000}});
    SparseSegment sparse;
    sparse.write(*this, options);
    const uint64_t offset = SparseSegment::kGroupOffset + wal::kGroupHeaderBytes;
    write_at(wal::segment_path(options.dir, 1), offset + 50, as_bytes("rot"));
    auto recovered = wal::open(loop->world(), options);
    ASSERT_TRUE(recovered) << recovered.error().message;
    const wal::ReadResult result =
        recovered->wal->read_blocking({wal::ReadRequest::By::index, 9001, 1u << 20, Index{UINT64_MAX}});
    EXPECT_EQ(result.code, wal::ReadCode::corrupt);
    EXPECT_NE(result.message.find("at byte " + std::to_string(offset)), std::string::npos) << result.message;
}

// An archive is at most 128 MiB, so its offsets can exceed 4 GiB only inside a backup.
TEST_F(LargeOffsetsTest, ReadsArchivePastFourGiBInBackup) {
    const ArchiveLog log =
        make_random_log({Index{9000}, Term{2}, 55, Lsn{8000}, LogTime{1'700'000'000'000}}, 2000, 600);
    snapshot::ArchiveWriter writer(dir, log.before, 1);
    ASSERT_TRUE(writer.add(files(), log.view()));
    auto info = writer.finish(files());
    ASSERT_TRUE(info) << info.error().message;
    std::string archive;
    ASSERT_EQ(io::read_file(files(), dir + "/" + info->name(), 64u << 20, archive).error, 0);

    const std::string path = dir + "/save";
    constexpr uint64_t kBeforeBytes = kFourGiB + 512;
    write_at(path, 0, backup::make_tar_header("before", kBeforeBytes, 0));
    uint64_t at = backup::kTarBlockBytes + kBeforeBytes;
    write_at(path, at, backup::make_tar_header(info->name(), archive.size(), 0));
    at += backup::kTarBlockBytes;
    write_at(path, at, as_bytes(archive));
    at += archive.size() + backup::tar_padding(archive.size());
    write_at(path, at + backup::kTarEndBytes - 1, std::vector<std::byte>(1));
    EXPECT_LT(bytes_on_disk(), 2 * archive.size() + (1u << 20));

    auto tar = backup::TarFiles::open(files(), path, [](std::string_view) { return backup::kTarFileBytesMax; });
    ASSERT_TRUE(tar) << tar.error().message;
    EXPECT_EQ((*tar)->sizes().at("before"), kBeforeBytes);
    auto verified = snapshot::verify_archive(**tar, path, info->name());
    ASSERT_TRUE(verified) << verified.error().message;
    EXPECT_EQ(*verified, *info);
}

// The limit for state files is below 4 GiB. A larger file must be rejected before memory is allocated for it.
TEST_F(LargeOffsetsTest, RejectsOversizedStateFile) {
    write_at(dir + "/state-7", kFourGiB + 100, as_bytes("x"));
    auto file = snapshot::StateFile::open(files(), dir, {"state-7", kFourGiB + 101, {}});
    ASSERT_FALSE(file);
    EXPECT_NE(file.error().message.find("state-7"), std::string::npos) << file.error().message;
}

}  // namespace
}  // namespace raftd
