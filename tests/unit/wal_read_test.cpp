#include <cerrno>

#include "tests/support/running_log.h"
#include "wal/marks.h"

namespace raftd::wal {
namespace {

using By = ReadRequest::By;
constexpr Index kAll{UINT64_MAX};

/// Five segments or more, one of them cut twice.
void fill(WalRig& rig) {
    rig.init();
    ASSERT_TRUE(rig.start()) << rig.why();
    rig.write(0, 1, {Term{1}, NodeId{1}});
    while (rig.wal->counters().rolls < 3) ASSERT_TRUE(rig.until_durable(rig.append(7, 1500)));
    const uint64_t size = rig.model.log().size();
    ASSERT_TRUE(rig.until_durable(rig.write(size - 3, 9, {Term{2}, NodeId{1}})));
    ASSERT_TRUE(rig.until_durable(rig.write(size - 6, 4, {Term{3}, NodeId{1}})));
    while (rig.wal->counters().rolls < 6) ASSERT_TRUE(rig.until_durable(rig.append(7, 1500)));
    rig.until_quiet();
}
EntryHeader header_of(const WalRig& rig, uint64_t index) {
    EntryHeader header;
    std::memcpy(&header, rig.model.entries.at(rig.model.at(index).chain).data(), sizeof header);
    return header;
}

TEST(WalRead, ByIndexFromEverywhereOverSegmentsAndCuts) {
    WalRig rig;
    fill(rig);
    Random random(3);
    for (int life = 0; life < 2; ++life) {
        const uint64_t size = rig.model.log().size();
        for (uint64_t first = 1; first <= size; ++first) {
            const uint64_t bytes_max = 1 + random.below(40'000);
            const Index upto = random.chance(0.3) ? Index{first + random.below(5)} : kAll;
            ReadResult got = rig.read({By::index, first, bytes_max, upto});
            ASSERT_EQ(got.code, ReadCode::ok) << first << " " << got.what;
            ASSERT_EQ(got.first, Index{first});
            EXPECT_LE(got.last, upto);
            EXPECT_TRUE(got.entries.size() <= bytes_max || got.first == got.last);
            rig.expect_entries(got);
        }
        EXPECT_EQ(rig.read({By::index, size + 1, 1000, kAll}).code, ReadCode::beyond);
        EXPECT_EQ(rig.read({By::index, 5, 1000, Index{4}}).code, ReadCode::beyond);
        EXPECT_EQ(rig.read({By::index, 0, 1000, kAll}).code, ReadCode::gone);
        rig.crash();
        ASSERT_TRUE(rig.start()) << rig.why();
    }
}

TEST(WalRead, ByLsnFindsTheBatchThatHoldsIt) {
    WalRig rig;
    fill(rig);
    const uint64_t end = raw(rig.model.end().lsn_next);
    for (uint64_t lsn = 1; lsn < end; ++lsn) {
        ReadResult got = rig.read({By::lsn, lsn, 1, kAll});
        ASSERT_EQ(got.code, ReadCode::ok) << lsn << " " << got.what;
        const EntryHeader header = header_of(rig, raw(got.first));
        EXPECT_EQ(header.kind, EntryKind::batch);
        EXPECT_LE(header.lsn_first, lsn);
        EXPECT_GT(header.lsn_first + header.record_count, lsn);
        rig.expect_entries(got);
    }
    EXPECT_EQ(rig.read({By::lsn, end, 1000, kAll}).code, ReadCode::beyond);
    EXPECT_EQ(rig.read({By::lsn, 0, 1000, kAll}).code, ReadCode::gone);
}

TEST(WalRead, ByTimeFindsTheFirstEntryNotOlder) {
    WalRig rig;
    fill(rig);
    const uint64_t end = rig.model.end().timestamp_ms;
    for (uint64_t time = 0; time <= end; ++time) {
        ReadResult got = rig.read({By::time_ms, time, 1, kAll});
        ASSERT_EQ(got.code, ReadCode::ok) << time << " " << got.what;
        EXPECT_GE(rig.model.at(raw(got.first)).timestamp_ms, time);
        EXPECT_TRUE(got.first == Index{1} || rig.model.at(raw(got.first) - 1).timestamp_ms < time);
        rig.expect_entries(got);
    }
    EXPECT_EQ(rig.read({By::time_ms, end + 1, 1000, kAll}).code, ReadCode::beyond);
}

// A reader that wants records up to an LSN gets no entry after the one that holds it, whatever else would
// fit.
TEST(WalRead, EndsWithTheEntryThatHoldsAnLsn) {
    WalRig rig;
    fill(rig);
    Random random(5);
    const uint64_t end = raw(rig.model.end().lsn_next);
    for (uint64_t upto = 1; upto < end; ++upto) {
        const uint64_t from = 1 + random.below(upto);
        ReadResult got = rig.read({By::lsn, from, 1 << 20, kAll, upto});
        ASSERT_EQ(got.code, ReadCode::ok) << got.what;
        EXPECT_EQ(got.after, rig.model.at(raw(got.last)));
        EXPECT_LE(header_of(rig, raw(got.last)).lsn_first, upto);
        if (got.after.lsn_next <= Lsn{upto}) {  // there is more in a later segment than one read takes
            got = rig.read({By::index, raw(got.last) + 1, 1 << 20, kAll, upto});
            EXPECT_LE(header_of(rig, raw(got.last)).lsn_first, upto);
        }
        rig.expect_entries(got);
    }
}

// An entry larger than any segment gets one of its own size, and one read returns it whole.
TEST(WalRead, AnEntryLargerThanASegment) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start());
    ASSERT_TRUE(rig.until_durable(rig.write(0, 3, {Term{1}, NodeId{1}})));
    for (uint64_t bytes : {70'000u, 300'000u, 5u, 1'000'000u}) {
        ASSERT_TRUE(rig.until_durable(rig.append_record(std::string(bytes, 'r')))) << bytes;
        ASSERT_TRUE(rig.until_durable(rig.append(2)));
    }
    rig.check_content();
    rig.crash();
    ASSERT_TRUE(rig.start()) << rig.why();
    EXPECT_EQ(rig.found.last, rig.model.end());
}

// H28: a read that began before a cut never hands out what was cut.
TEST(WalRead, ReadsBegunBeforeACutBelowThemAreGone) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start());
    ASSERT_TRUE(rig.until_durable(rig.write(0, 20, {Term{1}, NodeId{1}})));
    rig.wal->read({By::index, 5, 1 << 20, kAll}, 1);
    rig.wal->read({By::index, 2, 1 << 20, Index{8}}, 2);
    rig.write(10, 1, {Term{2}, NodeId{1}});
    std::vector<ReadResult> results;
    while (results.size() < 2) {
        if (auto got = rig.wal->take_read())
            results.push_back(std::move(*got));
        else
            ASSERT_TRUE(rig.world->step());
    }
    EXPECT_EQ(results[0].code, ReadCode::gone);
    EXPECT_EQ(results[1].code, ReadCode::ok);
    EXPECT_EQ(results[1].last, Index{8});
    // Begun behind the cut, before the new entry is on disk: the old bytes are still in the file.
    ReadResult got = rig.read({By::index, 11, 1000, kAll});
    EXPECT_TRUE(got.code == ReadCode::beyond || got.code == ReadCode::ok);
    if (got.code == ReadCode::ok) rig.expect_entries(got);
}

TEST(WalRead, WhatIsNotOnDiskYetIsBeyond) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start());
    const WriteId id = rig.write(0, 2, {Term{1}, NodeId{1}});
    EXPECT_EQ(rig.read({By::index, 1, 1000, kAll}).code, ReadCode::beyond);
    ASSERT_TRUE(rig.until_durable(id));
    EXPECT_EQ(rig.read({By::index, 1, 1000, kAll}).code, ReadCode::ok);
}

TEST(WalRead, DroppedSegmentsAreGone) {
    WalRig rig;
    fill(rig);
    const uint64_t bytes = rig.wal->bytes();
    const LogPoint upto = rig.model.at(rig.model.log().size() / 2);
    rig.wal->drop_below(upto);
    rig.until_quiet();
    EXPECT_LE(rig.wal->bytes(), bytes);  // some files stay, to be used again
    EXPECT_GT(rig.wal->base().index, Index{});
    EXPECT_LE(rig.wal->base().index, upto.index);
    EXPECT_EQ(rig.read({By::index, raw(rig.wal->base().index), 1000, kAll}).code, ReadCode::gone);
    EXPECT_EQ(rig.read({By::lsn, raw(rig.wal->base().lsn_next) - 1, 1000, kAll}).code, ReadCode::gone);
    EXPECT_EQ(rig.read({By::index, raw(rig.wal->base().index) + 1, 1000, kAll}).code, ReadCode::ok);
    EXPECT_EQ(rig.read({By::time_ms, 0, 1000, kAll}).first, rig.wal->base().index + 1);
    rig.check_content();
}

// Else a reader would be sent to the archives for entries that it has in hand, with good checksums.
TEST(WalRead, WhatWasReadFromASegmentThatIsDroppedMeanwhileCounts) {
    WalRig rig;
    fill(rig);
    rig.wal->read({By::index, 1, 1000, kAll}, 5);
    rig.wal->drop_below(rig.model.end(), 100 * rig.options.segment_bytes);  // the files stay as they are
    ASSERT_GT(rig.wal->base().index, Index{1});
    rig.until_quiet();
    const ReadResult got = rig.wal->take_read().value();
    ASSERT_EQ(got.code, ReadCode::ok) << got.what;
    EXPECT_EQ(got.first, Index{1});
    rig.expect_entries(got);
}

// P5: damage is found by checksum, named, and never delivered; what lies before it still is.
TEST(WalRead, DamageIsNamedAndNeverReturned) {
    WalRig made;
    fill(made);
    made.crash(sim::CrashPolicy::keep_all());
    const std::string path = segment_path("d/wal", 1);
    Random random(5);
    uint64_t seen = 0;
    for (int i = 0; i < 300; ++i) {
        WalRig rig;
        rig.storage = made.storage;
        rig.model = made.model;
        rig.storage.flip_bit(path, kFirstGroupAt + random.below(40'000), static_cast<int>(random.below(8)));
        if (!rig.start_unchecked()) {  // a membership entry
            EXPECT_EQ(rig.refused.code, Errc::damaged);
            rig.kill();
            continue;
        }
        uint64_t next = 1;
        bool damaged = false;
        while (next <= 30) {
            ReadResult got = rig.read({By::index, next, 20'000, kAll});
            if (got.code != ReadCode::ok) {
                ASSERT_EQ(got.code, ReadCode::damaged) << got.what;
                EXPECT_NE(got.what.find(path), std::string::npos);
                EXPECT_NE(got.what.find("byte"), std::string::npos);
                damaged = true;
                break;
            }
            rig.expect_entries(got);
            next = raw(got.last) + 1;
        }
        seen += damaged;
    }
    EXPECT_GT(seen, 50u);
}

// What a bad sector holds isn't judged: the file may be whole.
TEST(WalRead, APlaceThatCannotBeReadIsNamed) {
    WalRig rig;
    fill(rig);
    rig.storage.fault = [](uint64_t, const sim::DiskCall& call) {
        return sim::Verdict{call.op == sim::DiskOp::read ? EIO : 0};
    };
    const ReadResult got = rig.read({By::index, 1, 1000, kAll});
    EXPECT_EQ(got.code, ReadCode::damaged);
    EXPECT_NE(got.what.find("can't be read: Input/output error"), std::string::npos) << got.what;
    rig.storage.fault = nullptr;
    EXPECT_EQ(rig.read({By::index, 1, 1000, kAll}).code, ReadCode::ok);
}

// Every checksum is right, and yet an entry is missing: in the middle of a segment, or at its end.
TEST(WalRead, AGroupThatEndsTooEarlyIsDamageAndNoGap) {
    for (const bool last : {false, true}) {
        RunningLog log;
        const GroupPlace& place = last ? log.last_of(0) : log.places[2];
        sign_group_again(log.storage, place.path, place.offset,
                         [](GroupHeader& group) { --group.entry_count; });
        const ReadResult before = log.read({By::index, 1, 1 << 20, kAll});
        ASSERT_EQ(before.last, place.last - 1);
        log.expect_entries(before);
        const ReadResult got = log.read({By::index, raw(place.last), 1 << 20, kAll});
        EXPECT_EQ(got.code, ReadCode::damaged);
        EXPECT_EQ(got.first, place.last);
        EXPECT_TRUE(
            got.what.ends_with(last ? "doesn't follow the one before it" : "the group here is damaged"))
            << got.what;
    }
}

// A read has at most 16 MiB of memory, and must not write beyond it.
TEST(WalRead, EndsWhereItsMemoryDoesHoweverMuchIsAskedFor) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start());
    rig.write(0, 0, {Term{1}, NodeId{1}});
    for (int i = 0; i < 3; ++i)
        ASSERT_TRUE(rig.until_durable(rig.append_record(std::string(5'600'000, 'x'))));
    const ReadResult got = rig.read({By::index, 1, UINT64_MAX, kAll});
    ASSERT_EQ(got.last, Index{2});
    rig.expect_entries(got);
}

/// What it costs to read a whole log in pieces of 256 KiB, as archiving does.
struct PieceCosts {
    static constexpr uint64_t kPieceBytes = 256u << 10;
    uint64_t calls = 0, from_disk = 0, given = 0;

    PieceCosts(int groups, uint64_t entries_each) {
        WalRig rig;
        rig.options.first_segment_bytes = rig.options.segment_bytes = 8u << 20;
        rig.options.group_bytes_max = 1u << 20;
        rig.init();
        EXPECT_TRUE(rig.start());
        rig.write(0, 0, {Term{1}, NodeId{1}});
        for (int i = 0; i < groups; ++i) EXPECT_TRUE(rig.until_durable(rig.append(entries_each, 1000)));
        rig.storage.fault = [this](uint64_t, const sim::DiskCall& call) {
            if (call.op == sim::DiskOp::read) ++calls, from_disk += call.bytes;
            return sim::Verdict{};
        };
        for (ReadResult got; got.last < rig.model.end().index && !testing::Test::HasFailure();) {
            got = rig.read({By::index, raw(got.last) + 1, kPieceBytes, kAll});
            EXPECT_EQ(got.code, ReadCode::ok);
            given += got.entries.size();
        }
    }
};

TEST(WalRead, PiecesCostLittleMoreThanTheirBytes) {
    const PieceCosts costs(8, 500);
    EXPECT_GT(costs.given, 8 * PieceCosts::kPieceBytes);
    EXPECT_GE(costs.from_disk, costs.given);
    EXPECT_LT(costs.from_disk, costs.given * 3 / 2);
}

TEST(WalRead, GroupsOfOneBlockAreReadManyAtATime) {
    const PieceCosts costs(1000, 1);
    EXPECT_GT(costs.from_disk / costs.calls, PieceCosts::kPieceBytes * 3 / 4);
}

// Such an entry takes two reads, and the second one must not forget the cut.
TEST(WalRead, ALargeEntryThatIsCutOffMeanwhileIsGone) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start());
    rig.write(0, 1, {Term{1}, NodeId{1}});
    ASSERT_TRUE(rig.until_durable(rig.append_record(std::string(10'000, 'x'))));
    rig.wal->read({By::index, 2, 1, kAll}, 5);
    rig.write(1, 1, {Term{2}, NodeId{1}});
    rig.until_quiet();
    EXPECT_EQ(rig.wal->take_read().value().code, ReadCode::gone);
}

// Only so many cuts are remembered, and a reader that was away for more of them hears of the lowest.
TEST(WalRead, NoCutIsForgotten) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start());
    ASSERT_TRUE(rig.until_durable(rig.write(0, 10, {Term{1}, NodeId{1}})));
    uint64_t seen = 0;
    EXPECT_FALSE(rig.wal->cut_since(seen));
    for (uint64_t term = 2; term <= 40; ++term)  // each a little later than the one before
        ASSERT_TRUE(rig.until_durable(rig.write(rig.model.log().size() - 1, 3, {Term{term}, NodeId{1}})));
    EXPECT_EQ(rig.wal->cut_since(seen), Index{10});
    EXPECT_FALSE(rig.wal->cut_since(seen));
}

TEST(WalMarks, TheCacheKeepsTheNewestWithinItsBytes) {
    MarkCache cache(3000);
    for (uint64_t id = 1; id <= 10; ++id) {
        cache.keep(id, std::make_shared<Marks>(10));
        EXPECT_LE(cache.bytes(), 3000u);
        EXPECT_NE(cache.find(id), nullptr);
        if (id > 1) {
            EXPECT_NE(cache.find(2), nullptr) << id;  // used all the time
        }
    }
    EXPECT_EQ(cache.find(3), nullptr);
    cache.keep(11, std::make_shared<Marks>(1000));  // larger than all: alone
    EXPECT_NE(cache.find(11), nullptr);
    EXPECT_EQ(cache.find(2), nullptr);
    cache.forget(11);
    EXPECT_EQ(cache.bytes(), 0u);
}

}  // namespace
}  // namespace raftd::wal
