// Tests LogReader on entries that are no longer in segments. Bugs here would appear only on long-running
// members, as skipped records or false corruption reports.
#include "snapshot/archive.h"
#include "tests/support/frames.h"
#include "tests/unit/daemon/log_components.h"

namespace raftd::daemon {
namespace {

/// Entry N holds record N and has timestamp 10 * N. Entry 1 is trimmed, two archives hold entries 2-3 and
/// 4-5, and a segment holds entry 6.
struct LogReaderArchiveTest : testing::Test, LogComponents {
    using By = wal::ReadRequest::By;

    void SetUp() override {
        log.now_ms = 10;
        write(log.records(1, 4));
        snapshot::SnapshotManifest manifest;
        manifest.archives = {make_archive(10), make_archive(100'000)};
        reader->set_files(manifest);
        rig.wal->reset(end);
        log.now_ms += 10;
        write(log.records(1, 4));
    }
    snapshot::ArchiveInfo make_archive(size_t record_bytes) {
        const sim::AppendDraft draft = sim::AppendDraft::of({std::string(record_bytes, 'x')});
        snapshot::ArchiveWriter writer("d/snapshot", end, 1);
        for (int i = 0; i < 2; ++i) {
            log.now_ms += 10;
            write(log.add(EntryKind::batch, draft.body, draft.header));
            EXPECT_TRUE(writer.add(files(), read({By::index, raw(end.index), 1, end.index}).entries.view()));
        }
        return writer.finish(files()).value();
    }
    wal::ReadResult read(const wal::ReadRequest& request) {
        wal::ReadResult outcome;
        reader->read_from_files(request, ReadFrom::segments_or_archives,
                                [&](wal::ReadResult& result) { outcome = result; });
        settle();
        return outcome;
    }
};

TEST_F(LogReaderArchiveTest, FindsFirstEntryAtOrAfterTime) {
    for (uint64_t ms = 0; ms <= 60; ms += 5) {
        const wal::ReadResult outcome = read({By::time_ms, ms, 1 << 20, end.index});
        EXPECT_EQ(outcome.code, wal::ReadCode::ok) << ms;
        EXPECT_EQ(raw(outcome.first), std::max<uint64_t>((ms + 9) / 10, 2)) << ms;
    }
}

TEST_F(LogReaderArchiveTest, ReturnsCompleteEntryAboveByteLimit) {
    const wal::ReadResult outcome = read({By::index, 4, 1, end.index});
    EXPECT_EQ(outcome.code, wal::ReadCode::ok);
    EXPECT_EQ(outcome.last, Index{4});
    EXPECT_EQ(outcome.entries.size(), kEntryHeaderBytes + body_bytes_for(1, 100'000));
}

// After a restart, the known commit index may be before the end of the archives. The read must not return
// `ok` without entries, because callers then access the first entry.
TEST_F(LogReaderArchiveTest, ReadAfterLastIndexReturnsPastEnd) {
    EXPECT_EQ(read({By::lsn, 3, 1 << 20, Index{2}}).code, wal::ReadCode::past_end);
}

TEST_F(LogReaderArchiveTest, MissingFileIsCorruptionUnlessTrimmed) {
    const std::string name = reader->archives().front().name();
    ASSERT_EQ(rig.storage.remove("d/snapshot/" + name), 0);
    for (const bool is_needed : {false, true}) {
        reader->is_live_file = [is_needed](const std::string&) { return is_needed; };
        EXPECT_EQ(read({By::index, 2, 1, end.index}).code,
                  is_needed ? wal::ReadCode::corrupt : wal::ReadCode::discarded);
        EXPECT_EQ(reader->corrupt_files().contains(name), is_needed);
    }
}

// Each corrupt entry is logged as an error and queued for a scan.
TEST_F(LogReaderArchiveTest, LimitsRecordedCorruptEntries) {
    for (uint64_t index = 100; index < 164; ++index) reader->corrupt_entries().insert(Index{index});
    ASSERT_TRUE(rig.storage.flip_bit(rig.wal->path_of_entry(end.index), wal::kFirstGroupOffset + 40, 1));
    EXPECT_EQ(read({By::index, 6, 1, end.index}).code, wal::ReadCode::corrupt);
    EXPECT_FALSE(has_logged("log_corrupt"));
    reader->corrupt_entries().clear();
    read({By::index, 6, 1, end.index});
    EXPECT_TRUE(has_logged("log_corrupt"));
}

// The log point before entry 1 also has timestamp 0, but it is not an entry.
TEST(LogReader, ReadsTimeZeroFromSegmentsIfTheyHoldEntireLog) {
    LogComponents parts;
    snapshot::ArchiveInfo never_opened;
    never_opened.end = parts.write_archive();
    snapshot::SnapshotManifest manifest;
    manifest.archives = {never_opened};
    parts.reader->set_files(manifest);
    parts.reader->is_live_file = [](const std::string&) { return true; };
    Index first{};
    parts.reader->read_from_files({wal::ReadRequest::By::time_ms, 0, 1, parts.end.index},
                                  ReadFrom::segments_or_archives,
                                  [&](const wal::ReadResult& result) { first = result.first; });
    parts.settle();
    EXPECT_EQ(first, Index{1});
}

}  // namespace
}  // namespace raftd::daemon
