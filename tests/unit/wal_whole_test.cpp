// Logs written from end to end and walked from end to end.
#include "wal/offline.h"

#include "sim/world/files.h"
#include "tests/support/segment_bytes.h"
#include "tests/support/wal_rig.h"

namespace raftd::wal {
namespace {

std::vector<std::byte> walk_all(LogWalk& walk, uint64_t bytes_max) {
    std::vector<std::byte> all;
    for (;;) {
        auto some = walk.next(bytes_max);
        EXPECT_TRUE(some) << some.error().what;
        if (!some || some->empty()) return all;
        all.insert(all.end(), some->view().begin(), some->view().end());
    }
}

std::vector<std::byte> bytes_of(const WalRig& rig) {
    std::vector<std::byte> all;
    for (const LogPoint& point : rig.model.log()) {
        const auto& entry = rig.model.entries.at(point.chain);
        all.insert(all.end(), entry.begin(), entry.end());
    }
    return all;
}

/// A running log's files, over several segments, with a suffix that was replaced.
void run_a_log(WalRig& rig) {
    rig.init();
    ASSERT_TRUE(rig.start()) << rig.why();
    ASSERT_TRUE(rig.until_durable(rig.write(0, 3, {Term{1}, NodeId{1}})));
    for (int i = 0; i < 40; ++i) ASSERT_TRUE(rig.until_durable(rig.append(8)));
    ASSERT_TRUE(rig.until_durable(rig.write(200, 5, {Term{2}, NodeId{1}})));
    for (int i = 0; i < 20; ++i) ASSERT_TRUE(rig.until_durable(rig.append(8)));
    rig.until_quiet();
    rig.kill();
}

TEST(WholeLog, WalkingGivesTheLogicalLogAndChangesNothing) {
    WalRig rig(1);
    run_a_log(rig);
    sim::SimWorld world(rig.storage);
    uint64_t changes = 0;
    rig.storage.fault = [&](uint64_t, const sim::DiskCall& call) {
        changes += call.op == sim::DiskOp::write || call.op == sim::DiskOp::remove ||
                   call.op == sim::DiskOp::fill || call.op == sim::DiskOp::resize;
        return sim::Verdict{};
    };
    for (uint64_t bytes_max : {kBlockBytes, uint64_t{64} << 10}) {
        auto walk = LogWalk::open(world.machine().files(), rig.options);
        ASSERT_TRUE(walk) << walk.error().what;
        EXPECT_GT(walk->found().report.segments, 2u);
        EXPECT_EQ(walk->found().last, rig.model.end());
        EXPECT_EQ(walk_all(*walk, bytes_max), bytes_of(rig));
    }
    EXPECT_EQ(changes, 0u);
}

// A client that knows the salts can write records that pass for groups (H1).
TEST(WholeLog, TheSeedDecidesEachSalt) {
    WalRig rig(2);
    run_a_log(rig);
    sim::SimWorld world(rig.storage);
    rig.storage.fault = {};
    std::set<uint64_t> salts;
    for (const uint64_t seed : {9, 10}) {
        Options made = rig.options;
        made.dir = "d/made" + std::to_string(seed);
        made.salt_seed = seed;
        LogMaker maker(world.machine().files(), made, {Term{2}, NodeId{}});
        ASSERT_TRUE(maker.append(bytes_of(rig)));
        ASSERT_TRUE(maker.finish());
        for (const uint64_t id : {1, 2}) {
            SegmentHeader header;
            const auto bytes = rig.storage.visible_bytes(segment_path(made.dir, id));
            ASSERT_EQ(form_of_header(ByteView(bytes).first(kBlockBytes), id, header), Form::good);
            salts.insert(header.salt);
        }
    }
    EXPECT_EQ(salts.size(), 4u);
}

TEST(WholeLog, WhatIsMadeIsWhatARunningLogFinds) {
    WalRig rig(2);
    run_a_log(rig);
    sim::SimWorld world(rig.storage);
    std::vector<std::byte> all = bytes_of(rig);
    Options made = rig.options;
    made.dir = "d/made";
    made.salt_seed = 9;
    {
        LogMaker maker(world.machine().files(), made, {Term{2}, NodeId{}});
        uint64_t half = 0;
        EntryCursor cursor(all);
        while (cursor.next() != nullptr && cursor.offset() < all.size() / 2) half = cursor.offset();
        ASSERT_TRUE(maker.append(ByteView(all).first(half)));
        EXPECT_FALSE(maker.append(ByteView(all).first(half))) << "these don't follow";
        ASSERT_TRUE(maker.append(ByteView(all).subspan(half)));
        EXPECT_EQ(maker.end(), rig.model.end());
        ASSERT_TRUE(maker.finish());
    }
    rig.storage.fault = {};
    Recovered found;
    auto recovered = recover(world.machine().files(), made, found);
    ASSERT_TRUE(recovered) << recovered.error().what;
    EXPECT_EQ(found.last, rig.model.end());
    EXPECT_EQ(found.hard, (HardState{Term{2}, NodeId{}}));
    EXPECT_EQ(found.runs.size(), 2u);
    EXPECT_GT(found.report.segments, 2u);
    EXPECT_EQ(found.report.torn_bytes, 0u);
    EXPECT_TRUE(recovered->last_group_closes);
    EXPECT_TRUE(recovered->notes.empty());
    auto walk = LogWalk::open(world.machine().files(), made);
    ASSERT_TRUE(walk) << walk.error().what;
    EXPECT_EQ(walk_all(*walk, kBlockBytes), all);
    walk->seek(Index{100});
    auto rest = walk->next(kBlockBytes);
    ASSERT_TRUE(rest);
    EntryCursor cursor(rest->view());
    EXPECT_EQ(cursor.next()->index, 101u);
}

TEST(WholeLog, ALogWithoutEntriesIsOneToo) {
    WalRig rig(3);
    sim::SimWorld world(rig.storage);
    LogMaker maker(world.machine().files(), rig.options, {});
    ASSERT_TRUE(maker.finish());
    auto walk = LogWalk::open(world.machine().files(), rig.options);
    ASSERT_TRUE(walk) << walk.error().what;
    EXPECT_EQ(walk->found().last, rig.options.base);
    EXPECT_TRUE(walk_all(*walk, kBlockBytes).empty());
}

TEST(WholeLog, DamageIsNamedByFileAndPlace) {
    WalRig rig(4);
    run_a_log(rig);
    sim::SimWorld world(rig.storage);
    // A body in a sealed segment: a start reads only its footer.
    ASSERT_TRUE(
        rig.storage.flip_bit(segment_path(rig.options.dir, 1), kFirstGroupAt + kGroupHeaderBytes + 100, 3));
    auto walk = LogWalk::open(world.machine().files(), rig.options);
    ASSERT_TRUE(walk) << walk.error().what;
    auto some = walk->next(kBlockBytes);
    ASSERT_FALSE(some);
    EXPECT_EQ(some.error().code, Errc::damaged);
    EXPECT_NE(some.error().what.find("0000000000000001.wal at byte"), std::string::npos) << some.error().what;
}

// A copy of the log must never end early, or begin late, without a word.
TEST(WholeLog, AWalkSaysWhatItCannotGive) {
    WalRig rig(4);
    run_a_log(rig);
    rig.storage.remove(segment_path(rig.options.dir, 1));
    rig.options.base = rig.model.at(150);
    sim::SimFiles files(rig.storage);
    auto walk = LogWalk::open(files, rig.options);
    ASSERT_TRUE(walk) << walk.error().what;
    EXPECT_EQ(walk->files().segments.front().key.id, 2u);
    const auto expect_error = [&](Index after, Errc code, const std::string& what) {
        walk->seek(after);
        const auto some = walk->next(kBlockBytes);
        ASSERT_FALSE(some) << what;
        EXPECT_EQ(some.error().code, code);
        EXPECT_NE(some.error().what.find(what), std::string::npos) << some.error().what;
    };
    expect_error(Index{}, Errc::damaged, "d/wal: entry 1 is missing");
    const Index last = rig.model.end().index;
    walk->end_with(last + 1);
    expect_error(last, Errc::damaged, "entry " + std::to_string(raw(last) + 1) + " is missing");
    rig.storage.fault = [](uint64_t, const sim::DiskCall&) { return sim::Verdict{EMFILE}; };
    expect_error(Index{150}, Errc::io, "can't open d/wal/");
}

enum class DiskTrouble { call_fails, write_is_short };
/// Does `work` on copies of `disk`, each time with trouble for the next of its calls, but for reads. It has
/// to say so. Once it is done without any, `check` gets what a power cut leaves.
void trouble_each_call_on(const sim::SimStorage& disk, DiskTrouble trouble,
                          const std::function<Result<void>(io::Files&)>& work,
                          const std::function<void(io::Files&)>& check) {
    const bool fails = trouble == DiskTrouble::call_fails;
    for (uint64_t nth = 1;; ++nth) {
        SCOPED_TRACE("call " + std::to_string(nth) + (fails ? " fails" : " is short"));
        sim::SimStorage storage = disk;
        uint64_t calls = 0;
        storage.fault = [&](uint64_t, const sim::DiskCall& call) {
            const bool counts = fails ? call.op != sim::DiskOp::read : call.op == sim::DiskOp::write;
            if (!counts || ++calls != nth) return sim::Verdict{};
            return fails ? sim::Verdict{EIO} : sim::Verdict{0, false, 20};
        };
        sim::SimFiles files(storage);
        files.set_in_job(true);  // so that a failed sync returns
        const Result<void> done = work(files);
        EXPECT_EQ(files.open_count(), 0u);
        ASSERT_EQ(done.has_value(), calls < nth);
        if (!done) {
            EXPECT_EQ(done.error().code, Errc::io) << done.error().what;
            continue;
        }
        storage.fault = nullptr;
        Random random(1);
        storage.crash(random, sim::CrashPolicy::lose_all());
        return check(files);
    }
}

// A restore that overlooked a failure would hand over a member with a damaged log.
TEST(WholeLog, MakingOneSaysWhenACallFails) {
    for (const int count : {0, 12}) {
        WalRig rig(7);
        std::vector<std::byte> all;
        LogPoint end;
        for (int i = 0; i < count; ++i) {
            const std::vector<std::byte> entry = rig.make_entry(end, Term{1}, 12'000);
            all.insert(all.end(), entry.begin(), entry.end());
        }
        const auto make = [&](io::Files& files) -> Result<void> {
            LogMaker maker(files, rig.options, {Term{1}, NodeId{}});
            TRY_VOID(maker.append(all));
            return maker.finish();
        };
        for (const DiskTrouble trouble : {DiskTrouble::call_fails, DiskTrouble::write_is_short})
            trouble_each_call_on(rig.storage, trouble, make, [&](io::Files& files) {
                auto walk = LogWalk::open(files, rig.options);
                ASSERT_TRUE(walk) << walk.error().what;
                EXPECT_EQ(walk->found().report.segments > 1, count != 0);
                EXPECT_EQ(walk_all(*walk, kBlockBytes), all);
            });
    }
}

// The same for `raftctl init`.
TEST(WholeLog, MakingTheFirstSegmentSaysWhenACallFails) {
    WalRig rig(7);
    const auto make = [&](io::Files& files) { return create_first(files, rig.options); };
    trouble_each_call_on(rig.storage, DiskTrouble::call_fails, make,
                         [&](io::Files& files) { EXPECT_TRUE(LogWalk::open(files, rig.options)); });
}

// Else a part of an entry would be dropped without a word.
TEST(WholeLog, TakesWholeEntriesOnly) {
    WalRig rig(7);
    sim::SimFiles files(rig.storage);
    LogPoint end;
    const std::vector<std::byte> entry = rig.make_entry(end, Term{1}, 100);
    LogMaker maker(files, rig.options, {});
    const auto done = maker.append(ByteView(entry).first(entry.size() - 1));
    ASSERT_FALSE(done);
    EXPECT_EQ(done.error().code, Errc::bad_input);
    ASSERT_TRUE(maker.append(entry));
    EXPECT_EQ(maker.end(), end);
}

// An empty folder, such as a mount point, must not stand in the way.
TEST(WholeLog, IsMadeInAFolderThatExists) {
    WalRig rig(7);
    rig.storage.make_dir(rig.options.dir);
    sim::SimFiles files(rig.storage);
    LogMaker maker(files, rig.options, {});
    EXPECT_TRUE(maker.finish());
    LogMaker second(files, rig.options, {});
    EXPECT_FALSE(second.finish()) << "but never over a log";
}

TEST(WholeLog, IsNeverMadeOverAnother) {
    WalRig rig(5);
    rig.init();
    sim::SimWorld world(rig.storage);
    const auto again = create_first(world.machine().files(), rig.options);
    ASSERT_FALSE(again);
    EXPECT_EQ(again.error().code, Errc::conflict);
}

// The footer is an index of what stands before it, so only a segment that is whole gets another one.
TEST(WholeLog, AFooterIsMadeAgainFromGoodGroupsOnly) {
    WalRig made(6);
    run_a_log(made);
    const std::vector<std::string> paths = made.storage.paths();
    const std::string first = paths.front(), active = paths.at(paths.size() - 2), spare = paths.back();
    const auto rebuilt = [&](const std::string& path, uint64_t damaged_at) {
        sim::SimStorage storage = made.storage;
        if (damaged_at != 0) storage.flip_bit(path, damaged_at, 1);
        const std::vector<std::byte> before = storage.visible_bytes(path);
        sim::SimWorld world(storage);
        auto done = rebuild_footer(world.machine().files(), path);
        if (!done) {
            EXPECT_EQ(storage.visible_bytes(path), before);
        }
        return done ? std::string() : done.error().what;
    };
    EXPECT_EQ(rebuilt(first, 0), "");
    EXPECT_NE(rebuilt(first, 9).find("the segment's header is damaged"), std::string::npos);
    EXPECT_NE(rebuilt(first, kSealAt + 9).find("the segment isn't sealed"), std::string::npos);
    EXPECT_NE(rebuilt(first, kFirstGroupAt + 9).find("at byte 8192"), std::string::npos);
    EXPECT_NE(rebuilt(active, 0).find("the segment isn't sealed"), std::string::npos) << active;
    EXPECT_NE(rebuilt(spare, 0).find("the segment's header is damaged"), std::string::npos) << spare;
}

// A new footer would stand on top of a group, or vouch for an end that the seal denies.
TEST(WholeLog, NoFooterIsMadeWhereSealAndGroupsDisagree) {
    WalRig made(6);
    run_a_log(made);
    const std::string path = segment_path(made.options.dir, 1);
    for (const auto field : {&Seal::end_offset, &Seal::last_index}) {
        sim::SimStorage storage = made.storage;
        miswrite<Seal>(storage, 1, kSealAt, [&](Seal& seal) { --(seal.*field); });
        const std::vector<std::byte> before = storage.visible_bytes(path);
        sim::SimFiles files(storage);
        const auto done = rebuild_footer(files, path);
        ASSERT_FALSE(done);
        EXPECT_NE(done.error().what.find("don't end where the seal says"), std::string::npos);
        EXPECT_EQ(storage.visible_bytes(path), before);
    }
    made.storage.rename(path, "d/copy");
    sim::SimFiles files(made.storage);
    EXPECT_FALSE(rebuild_footer(files, "d/copy")) << "only its name says which segment it should be";
}

// `raftctl fsck --repair` would call a footer repaired that isn't on the disk.
TEST(WholeLog, MakingAFooterSaysWhenACallFails) {
    WalRig rig(6);
    run_a_log(rig);
    const std::string path = segment_path(rig.options.dir, 1);
    ASSERT_TRUE(rig.storage.flip_bit(path, read_back<Seal>(rig.storage, 1, kSealAt).footer_offset + 30, 1));
    const auto make = [&](io::Files& files) { return rebuild_footer(files, path); };
    for (const DiskTrouble trouble : {DiskTrouble::call_fails, DiskTrouble::write_is_short})
        trouble_each_call_on(rig.storage, trouble, make, [&](io::Files& files) {
            const auto walk = LogWalk::open(files, rig.options);
            ASSERT_TRUE(walk) << walk.error().what;
            EXPECT_TRUE(walk->notes().empty());
        });
}

}  // namespace
}  // namespace raftd::wal
