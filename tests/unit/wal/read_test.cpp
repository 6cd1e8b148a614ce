#include <cerrno>

#include "tests/unit/wal/running_log.h"
#include "wal/sparse_index.h"

namespace raftd::wal {
namespace {

using By = ReadRequest::By;
constexpr Index kNoIndexLimit{UINT64_MAX};

/// Writes at least five segments, one of which is truncated twice.
void write_multi_segment_log(WalRig& rig) {
    rig.init();
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    rig.write(0, 1, {Term{1}, NodeId{1}});
    while (rig.wal->counters().rolls < 3) ASSERT_TRUE(rig.run_until_durable(rig.append(7, 1500)));
    const uint64_t size = rig.model.log().size();
    ASSERT_TRUE(rig.run_until_durable(rig.write(size - 3, 9, {Term{2}, NodeId{1}})));
    ASSERT_TRUE(rig.run_until_durable(rig.write(size - 6, 4, {Term{3}, NodeId{1}})));
    while (rig.wal->counters().rolls < 6) ASSERT_TRUE(rig.run_until_durable(rig.append(7, 1500)));
    rig.run_until_idle();
}
EntryHeader model_header(const WalRig& rig, uint64_t index) {
    EntryHeader header;
    std::memcpy(&header, rig.model.entries.at(rig.model.at(index).chain).data(), sizeof header);
    return header;
}

TEST(WalRead, ByIndexSpansSegmentsAndTruncations) {
    WalRig rig;
    write_multi_segment_log(rig);
    Random random(3);
    for (int boot = 0; boot < 2; ++boot) {
        const uint64_t size = rig.model.log().size();
        for (uint64_t first = 1; first <= size; ++first) {
            const uint64_t bytes_max = 1 + random.below(40'000);
            const Index upto = random.chance(0.3) ? Index{first + random.below(5)} : kNoIndexLimit;
            ReadResult result = rig.read({By::index, first, bytes_max, upto});
            ASSERT_EQ(result.code, ReadCode::ok) << first << " " << result.message;
            ASSERT_EQ(result.first, Index{first});
            EXPECT_LE(result.last, upto);
            EXPECT_TRUE(result.entries.size() <= bytes_max || result.first == result.last);
            rig.expect_entries(result);
        }
        EXPECT_EQ(rig.read({By::index, size + 1, 1000, kNoIndexLimit}).code, ReadCode::past_end);
        EXPECT_EQ(rig.read({By::index, 5, 1000, Index{4}}).code, ReadCode::past_end);
        EXPECT_EQ(rig.read({By::index, 0, 1000, kNoIndexLimit}).code, ReadCode::discarded);
        rig.crash();
        ASSERT_TRUE(rig.start()) << rig.failure_message();
    }
}

TEST(WalRead, ByLsnFindsContainingBatch) {
    WalRig rig;
    write_multi_segment_log(rig);
    const uint64_t end = raw(rig.model.end().lsn_next);
    for (uint64_t lsn = 1; lsn < end; ++lsn) {
        ReadResult result = rig.read({By::lsn, lsn, 1, kNoIndexLimit});
        ASSERT_EQ(result.code, ReadCode::ok) << lsn << " " << result.message;
        const EntryHeader header = model_header(rig, raw(result.first));
        EXPECT_EQ(header.kind, EntryKind::batch);
        EXPECT_LE(header.lsn_first, lsn);
        EXPECT_GT(header.lsn_first + header.record_count, lsn);
        rig.expect_entries(result);
    }
    EXPECT_EQ(rig.read({By::lsn, end, 1000, kNoIndexLimit}).code, ReadCode::past_end);
    EXPECT_EQ(rig.read({By::lsn, 0, 1000, kNoIndexLimit}).code, ReadCode::discarded);
}

TEST(WalRead, ByTimeFindsFirstEntryAtOrAfterTimestamp) {
    WalRig rig;
    write_multi_segment_log(rig);
    const uint64_t end = raw(rig.model.end().timestamp_ms);
    for (uint64_t time = 0; time <= end; ++time) {
        ReadResult result = rig.read({By::time_ms, time, 1, kNoIndexLimit});
        ASSERT_EQ(result.code, ReadCode::ok) << time << " " << result.message;
        EXPECT_GE(raw(rig.model.at(raw(result.first)).timestamp_ms), time);
        EXPECT_TRUE(result.first == Index{1} || raw(rig.model.at(raw(result.first) - 1).timestamp_ms) < time);
        rig.expect_entries(result);
    }
    EXPECT_EQ(rig.read({By::time_ms, end + 1, 1000, kNoIndexLimit}).code, ReadCode::past_end);
}

// The read stops after the entry that contains last_lsn, even if more entries would fit.
TEST(WalRead, StopsAtEntryContainingLastLsn) {
    WalRig rig;
    write_multi_segment_log(rig);
    Random random(5);
    const uint64_t end = raw(rig.model.end().lsn_next);
    for (uint64_t upto = 1; upto < end; ++upto) {
        const uint64_t from = 1 + random.below(upto);
        ReadResult result = rig.read({By::lsn, from, 1 << 20, kNoIndexLimit, upto});
        ASSERT_EQ(result.code, ReadCode::ok) << result.message;
        EXPECT_EQ(result.after, rig.model.at(raw(result.last)));
        EXPECT_LE(model_header(rig, raw(result.last)).lsn_first, upto);
        if (result.after.lsn_next <= Lsn{upto}) {  // the read stopped early, so continue it
            result = rig.read({By::index, raw(result.last) + 1, 1 << 20, kNoIndexLimit, upto});
            EXPECT_LE(model_header(rig, raw(result.last)).lsn_first, upto);
        }
        rig.expect_entries(result);
    }
}

// An oversized entry gets a segment of sufficient size, and a single read returns the complete entry.
TEST(WalRead, ReturnsEntryLargerThanSegment) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start());
    ASSERT_TRUE(rig.run_until_durable(rig.write(0, 3, {Term{1}, NodeId{1}})));
    for (uint64_t bytes : {70'000u, 300'000u, 5u, 1'000'000u}) {
        ASSERT_TRUE(rig.run_until_durable(rig.append_record(std::string(bytes, 'r')))) << bytes;
        ASSERT_TRUE(rig.run_until_durable(rig.append(2)));
    }
    rig.check_content();
    rig.crash();
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    EXPECT_EQ(rig.recovered.last, rig.model.end());
}

// H28: a read that started before a truncation never returns truncated entries.
TEST(WalRead, TruncationDiscardsOverlappingReadInFlight) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start());
    ASSERT_TRUE(rig.run_until_durable(rig.write(0, 20, {Term{1}, NodeId{1}})));
    rig.wal->read({By::index, 5, 1 << 20, kNoIndexLimit}, 1);
    rig.wal->read({By::index, 2, 1 << 20, Index{8}}, 2);
    rig.write(10, 1, {Term{2}, NodeId{1}});
    std::vector<ReadResult> results;
    while (results.size() < 2) {
        if (auto result = rig.wal->take_read_result())
            results.push_back(std::move(*result));
        else
            ASSERT_TRUE(rig.world->step());
    }
    EXPECT_EQ(results[0].code, ReadCode::discarded);
    EXPECT_EQ(results[1].code, ReadCode::ok);
    EXPECT_EQ(results[1].last, Index{8});
    // This read starts after the truncation, while the file still contains the old entry.
    ReadResult result = rig.read({By::index, 11, 1000, kNoIndexLimit});
    EXPECT_TRUE(result.code == ReadCode::past_end || result.code == ReadCode::ok);
    if (result.code == ReadCode::ok) rig.expect_entries(result);
}

TEST(WalRead, UnsyncedEntriesArePastEnd) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start());
    const WriteId id = rig.write(0, 2, {Term{1}, NodeId{1}});
    EXPECT_EQ(rig.read({By::index, 1, 1000, kNoIndexLimit}).code, ReadCode::past_end);
    ASSERT_TRUE(rig.run_until_durable(id));
    EXPECT_EQ(rig.read({By::index, 1, 1000, kNoIndexLimit}).code, ReadCode::ok);
}

TEST(WalRead, DroppedEntriesAreReportedAsDiscarded) {
    WalRig rig;
    write_multi_segment_log(rig);
    const uint64_t bytes = rig.wal->total_bytes();
    const LogPoint upto = rig.model.at(rig.model.log().size() / 2);
    rig.wal->drop_below(upto);
    rig.run_until_idle();
    EXPECT_LE(rig.wal->total_bytes(), bytes);  // some files are kept for recycling
    EXPECT_GT(rig.wal->base().index, Index{});
    EXPECT_LE(rig.wal->base().index, upto.index);
    EXPECT_EQ(rig.read({By::index, raw(rig.wal->base().index), 1000, kNoIndexLimit}).code, ReadCode::discarded);
    EXPECT_EQ(rig.read({By::lsn, raw(rig.wal->base().lsn_next) - 1, 1000, kNoIndexLimit}).code, ReadCode::discarded);
    EXPECT_EQ(rig.read({By::index, raw(rig.wal->base().index) + 1, 1000, kNoIndexLimit}).code, ReadCode::ok);
    EXPECT_EQ(rig.read({By::time_ms, 0, 1000, kNoIndexLimit}).first, rig.wal->base().index + 1);
    rig.check_content();
}

// Otherwise the reader would go to the archives for entries that it has already read and verified.
TEST(WalRead, ReadInFlightSurvivesSegmentDrop) {
    WalRig rig;
    write_multi_segment_log(rig);
    rig.wal->read({By::index, 1, 1000, kNoIndexLimit}, 5);
    rig.wal->drop_below(rig.model.end(), 100 * rig.options.segment_bytes);  // keeps the files unchanged
    ASSERT_GT(rig.wal->base().index, Index{1});
    rig.run_until_idle();
    const ReadResult result = rig.wal->take_read_result().value();
    ASSERT_EQ(result.code, ReadCode::ok) << result.message;
    EXPECT_EQ(result.first, Index{1});
    rig.expect_entries(result);
}

// P5: corrupt entries are detected by checksum, reported and never returned. Earlier entries stay readable.
TEST(WalRead, ReportsCorruptEntriesInsteadOfReturningThem) {
    WalRig pristine;
    write_multi_segment_log(pristine);
    pristine.crash(sim::CrashPolicy::keep_all());
    const std::string path = segment_path("d/wal", 1);
    Random random(5);
    uint64_t seen = 0;
    for (int i = 0; i < 300; ++i) {
        WalRig rig;
        rig.storage = pristine.storage;
        rig.model = pristine.model;
        rig.storage.flip_bit(path, kFirstGroupOffset + random.below(40'000), static_cast<int>(random.below(8)));
        if (!rig.start_unchecked()) {  // the flip hit a membership entry
            EXPECT_EQ(rig.open_error.code, Errc::damaged);
            rig.kill();
            continue;
        }
        uint64_t next = 1;
        bool is_corrupt = false;
        while (next <= 30) {
            ReadResult result = rig.read({By::index, next, 20'000, kNoIndexLimit});
            if (result.code != ReadCode::ok) {
                ASSERT_EQ(result.code, ReadCode::corrupt) << result.message;
                EXPECT_NE(result.message.find(path), std::string::npos);
                EXPECT_NE(result.message.find("byte"), std::string::npos);
                is_corrupt = true;
                break;
            }
            rig.expect_entries(result);
            next = raw(result.last) + 1;
        }
        seen += is_corrupt;
    }
    EXPECT_GT(seen, 50u);
}

// A read error is not remembered as corruption, because the file may be intact.
TEST(WalRead, ReportsReadError) {
    WalRig rig;
    write_multi_segment_log(rig);
    rig.storage.fault_hook = [](uint64_t, const sim::DiskCall& call) {
        return sim::DiskFault{call.op == sim::DiskOp::read ? EIO : 0};
    };
    const ReadResult result = rig.read({By::index, 1, 1000, kNoIndexLimit});
    EXPECT_EQ(result.code, ReadCode::corrupt);
    EXPECT_NE(result.message.find("read failed: Input/output error"), std::string::npos) << result.message;
    rig.storage.fault_hook = nullptr;
    EXPECT_EQ(rig.read({By::index, 1, 1000, kNoIndexLimit}).code, ReadCode::ok);
}

// All checksums are valid, but an entry is missing in the middle or at the end of a segment.
TEST(WalRead, ReportsMissingEntryAsCorruption) {
    for (const bool last : {false, true}) {
        RunningLog log;
        const GroupLocation& location = last ? log.last_group_of(0) : log.groups[2];
        rewrite_group_header(log.storage, location.path, location.offset,
                             [](GroupHeader& group) { --group.entry_count; });
        const ReadResult before = log.read({By::index, 1, 1 << 20, kNoIndexLimit});
        ASSERT_EQ(before.last, location.last - 1);
        log.expect_entries(before);
        const ReadResult result = log.read({By::index, raw(location.last), 1 << 20, kNoIndexLimit});
        EXPECT_EQ(result.code, ReadCode::corrupt);
        EXPECT_EQ(result.first, location.last);
        EXPECT_TRUE(
            result.message.ends_with(last ? "is not contiguous with the previous segment" : "the group is corrupt"))
            << result.message;
    }
}

// A read has a buffer of at most 16 MiB and must not overflow it.
TEST(WalRead, LimitsResultToBufferSize) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start());
    rig.write(0, 0, {Term{1}, NodeId{1}});
    for (int i = 0; i < 3; ++i) ASSERT_TRUE(rig.run_until_durable(rig.append_record(std::string(5'600'000, 'x'))));
    const ReadResult result = rig.read({By::index, 1, UINT64_MAX, kNoIndexLimit});
    ASSERT_EQ(result.last, Index{2});
    rig.expect_entries(result);
}

/// Measures the disk reads needed to read a complete log in 256 KiB chunks, as archiving does.
struct ChunkedReadCosts {
    static constexpr uint64_t kReadBytes = 256u << 10;
    uint64_t calls = 0, disk_bytes = 0, returned_bytes = 0;

    ChunkedReadCosts(int groups, uint64_t entries_each) {
        WalRig rig;
        rig.options.first_segment_bytes = rig.options.segment_bytes = 8u << 20;
        rig.options.group_bytes_max = 1u << 20;
        rig.init();
        EXPECT_TRUE(rig.start());
        rig.write(0, 0, {Term{1}, NodeId{1}});
        for (int i = 0; i < groups; ++i) EXPECT_TRUE(rig.run_until_durable(rig.append(entries_each, 1000)));
        rig.storage.fault_hook = [this](uint64_t, const sim::DiskCall& call) {
            if (call.op == sim::DiskOp::read) ++calls, disk_bytes += call.bytes;
            return sim::DiskFault{};
        };
        for (ReadResult result; result.last < rig.model.end().index && !testing::Test::HasFailure();) {
            result = rig.read({By::index, raw(result.last) + 1, kReadBytes, kNoIndexLimit});
            EXPECT_EQ(result.code, ReadCode::ok);
            returned_bytes += result.entries.size();
        }
    }
};

TEST(WalRead, ChunkedReadsHaveLowAmplification) {
    const ChunkedReadCosts costs(8, 500);
    EXPECT_GT(costs.returned_bytes, 8 * ChunkedReadCosts::kReadBytes);
    EXPECT_GE(costs.disk_bytes, costs.returned_bytes);
    EXPECT_LT(costs.disk_bytes, costs.returned_bytes * 3 / 2);
}

TEST(WalRead, ReadsManySmallGroupsPerDiskCall) {
    const ChunkedReadCosts costs(1000, 1);
    EXPECT_GT(costs.disk_bytes / costs.calls, ChunkedReadCosts::kReadBytes * 3 / 4);
}

// A large entry takes two disk reads, and the truncation must also apply to the second read.
TEST(WalRead, TruncationDiscardsLargeEntryReadInFlight) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start());
    rig.write(0, 1, {Term{1}, NodeId{1}});
    ASSERT_TRUE(rig.run_until_durable(rig.append_record(std::string(10'000, 'x'))));
    rig.wal->read({By::index, 2, 1, kNoIndexLimit}, 5);
    rig.write(1, 1, {Term{2}, NodeId{1}});
    rig.run_until_idle();
    EXPECT_EQ(rig.wal->take_read_result().value().code, ReadCode::discarded);
}

// The truncation history is bounded. A reader that missed more truncations must still learn the lowest index.
TEST(WalRead, TruncatedSinceReturnsLowestIndexAfterManyTruncations) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start());
    ASSERT_TRUE(rig.run_until_durable(rig.write(0, 10, {Term{1}, NodeId{1}})));
    uint64_t seen = 0;
    EXPECT_FALSE(rig.wal->truncated_since(seen));
    for (uint64_t term = 2; term <= 40; ++term)  // each truncation is at a higher index
        ASSERT_TRUE(rig.run_until_durable(rig.write(rig.model.log().size() - 1, 3, {Term{term}, NodeId{1}})));
    EXPECT_EQ(rig.wal->truncated_since(seen), Index{10});
    EXPECT_FALSE(rig.wal->truncated_since(seen));
}

TEST(WalSparseIndexCache, EvictsLeastRecentlyUsed) {
    SparseIndexCache cache(3000);
    for (uint64_t id = 1; id <= 10; ++id) {
        cache.insert(id, std::make_shared<SparseIndex>(10));
        EXPECT_LE(cache.bytes(), 3000u);
        EXPECT_NE(cache.find(id), nullptr);
        if (id > 1) {
            EXPECT_NE(cache.find(2), nullptr) << id;  // the lookup keeps segment 2 recently used
        }
    }
    EXPECT_EQ(cache.find(3), nullptr);
    cache.insert(11, std::make_shared<SparseIndex>(1000));  // exceeds the capacity and evicts all others
    EXPECT_NE(cache.find(11), nullptr);
    EXPECT_EQ(cache.find(2), nullptr);
    cache.erase(11);
    EXPECT_EQ(cache.bytes(), 0u);
}

}  // namespace
}  // namespace raftd::wal
