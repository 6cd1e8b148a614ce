// Tests that the long logs generated for scripts/bench scale are valid: real recovery accepts them, and every
// record appears exactly once in the archives and segments.
#include <gtest/gtest.h>
#include <stdlib.h>

#include <filesystem>

#include "base/uuid.h"
#include "io/asio/loop.h"
#include "snapshot/archive_reader.h"
#include "snapshot/datadir/data_dir.h"
#include "snapshot/leveldb_store.h"
#include "state/state.h"
#include "tests/bench/long_log.h"
#include "wal/offline.h"
#include "wal/wal.h"

namespace raftd::bench {
namespace {

struct DiscardingLogSink final : LogSink {
    bool is_enabled(LogLevel) const override { return false; }
    void write(LogLevel, std::string_view) override {}
};

struct LongLogTest : testing::Test {
    std::string temp_dir = testing::TempDir() + "raftd-long-XXXXXX", path;
    DiscardingLogSink log_sink;

    LongLogTest() {
        EXPECT_NE(::mkdtemp(temp_dir.data()), nullptr);
        path = temp_dir + "/data";
        io::asio::Loop loop({}, log_sink);
        snapshot::Genesis manifest;
        manifest.cluster_id = {1, 2};
        manifest.cluster_name = "long";
        manifest.members.push_back(
            {NodeId{1}, "n1", "h:1", "h:2", snapshot::genesis_incarnation({1, 2}, NodeId{1}), false, 0});
        auto created = snapshot::create_data_dir(loop.world().files, path, manifest, NodeId{1});
        EXPECT_TRUE(created) << created.error().message;
        auto dir = snapshot::inspect_data_dir(loop.world().files, path);
        auto log = wal::create_first_segment(loop.world().files, wal_options(*dir));
        EXPECT_TRUE(log) << log.error().message;
    }
    ~LongLogTest() override { std::filesystem::remove_all(temp_dir); }

    wal::Options wal_options(const snapshot::DataDir& dir) const {
        wal::Options options;
        options.dir = path + "/wal";
        options.cluster_id = dir.identity.cluster_id;
        options.incarnation = dir.identity.incarnation;
        options.base = dir.base;
        options.first_segment_bytes = 1u << 20;
        return options;
    }

    /// Checks the LSNs, timestamps and contents of the records in `entries`.
    void check_entries(ByteView entries, const LongLogOptions& spec) {
        EntryCursor cursor(entries);
        while (const EntryHeader* header = cursor.next()) {
            if (header->kind != EntryKind::batch) continue;
            ASSERT_EQ(header->lsn_first, next_lsn);
            ASSERT_EQ(header->timestamp_ms, spec.first_ms + header->index);
            RecordReader records(*header, cursor.body());
            std::string text(spec.record_bytes, '\0');
            for (; auto record = records.next(); ++next_lsn) {
                fill_record(next_lsn, text.data(), text.size());
                ASSERT_EQ(as_text(*record), text);
            }
        }
        EXPECT_EQ(cursor.remaining(), 0u);
    }
    void read_archives(io::Files& files, const snapshot::DataDir& dir, const LongLogOptions& spec) {
        for (const auto& archive : dir.current.snapshot->archives) {
            auto reader = snapshot::ArchiveReader::open(files, path + "/snapshot/" + archive.name());
            ASSERT_TRUE(reader) << reader.error().message;
            EXPECT_EQ(reader->info(), archive);
            for (size_t frame = 0; frame < reader->frames().size(); ++frame) {
                auto content = reader->read_frame(frame);
                ASSERT_TRUE(content) << content.error().message;
                check_entries(*content, spec);
            }
        }
    }
    /// Checks the entire data directory through recovery and by reading every record.
    void expect_complete_log(const LongLogOptions& spec, const LongLogSummary& summary) {
        io::asio::Loop loop({}, log_sink);
        io::Files& files = loop.world().files;
        auto dir = snapshot::inspect_data_dir(files, path);
        ASSERT_TRUE(dir) << dir.error().message;
        if (summary.archives != 0) read_archives(files, *dir, spec);
        EXPECT_EQ(next_lsn, summary.archived_records + 1);
        auto walk = wal::OfflineReader::open(files, wal_options(*dir));
        ASSERT_TRUE(walk) << walk.error().message;
        EXPECT_EQ(raw(walk->recovery_result().last.index), summary.entries);
        EXPECT_EQ(raw(walk->recovery_result().last.lsn_next), summary.records + 1);
        walk->seek_after(dir->base.index);
        for (;;) {
            auto entries = walk->next(1u << 20);
            ASSERT_TRUE(entries) << entries.error().message;
            if (entries->size() == 0) break;
            check_entries(entries->view(), spec);
        }
        EXPECT_EQ(next_lsn, spec.records + 1);
        auto store = snapshot::LevelDbFactory(path + "/state").open();
        ASSERT_TRUE(store) << store.error().message;
        auto state = state::State::load({}, **store);
        ASSERT_TRUE(state) << state.error().message;
        EXPECT_EQ(raw(state->applied()), summary.entries - spec.unstored_entries);
        if (spec.unstored_entries == 0) {
            EXPECT_EQ(state->digest(), summary.digest);
        }
    }

    uint64_t next_lsn = 1;
};

TEST_F(LongLogTest, SegmentsAloneHoldAllRecords) {
    const LongLogOptions spec{.records = 100'000, .segment_bytes = 4u << 20};
    auto summary = make_long_log(path, spec);
    ASSERT_TRUE(summary) << summary.error().message;
    EXPECT_EQ(summary->records, spec.records);
    EXPECT_EQ(summary->archives, 0u);
    expect_complete_log(spec, *summary);
}

TEST_F(LongLogTest, ArchivesAndSegmentsHoldAllRecordsTogether) {
    const LongLogOptions spec{.records = 100'000,
                              .batch_records = 1,
                              .archived_fraction = 0.5,
                              .archive_records = 50'000,
                              .unstored_entries = 1000,
                              .producers = 100,
                              .segment_bytes = 4u << 20};
    auto summary = make_long_log(path, spec);
    ASSERT_TRUE(summary) << summary.error().message;
    EXPECT_EQ(summary->archives, 1u);
    EXPECT_EQ(summary->producers, 100u);
    expect_complete_log(spec, *summary);
    EXPECT_FALSE(make_long_log(path, spec)) << "the log is not empty";
}

}  // namespace
}  // namespace raftd::bench
