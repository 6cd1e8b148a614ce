// A scan or a repair on a disk that goes on failing, or that gives back other bytes than it was given. A
// repair replaces the only copy of a segment: a fault that it overlooks costs entries that were whole.
#include <cerrno>

#include "tests/support/running_log.h"

namespace raftd::wal {
namespace {

// From the Nth call on, all calls of its kind to its file fail or come short.
TEST(WalRepairFaults, AnyReadOrWriteMayFailOrComeShort) {
    std::string failures;
    for (const sim::Verdict verdict :
         {sim::Verdict{EIO}, sim::Verdict{0, false, 20}, sim::Verdict{0, false, kBlockBytes}})
        for (uint64_t n = 1, calls = 1; n <= calls; ++n) {
            SCOPED_TRACE(testing::Message() << "call " << n << ", error " << verdict.error);
            RunningLog log;
            const Hole hole = log.hole_at(log.places[2]);
            std::optional<std::pair<sim::DiskOp, std::string>> bad;
            bool wrote_short = false;
            calls = 0;
            log.storage.fault = [&](uint64_t, const sim::DiskCall& call) {
                if (call.op != sim::DiskOp::read && call.op != sim::DiskOp::write) return sim::Verdict{};
                if (++calls == n) bad.emplace(call.op, call.path);
                if (!bad || bad->first != call.op || bad->second != call.path) return sim::Verdict{};
                wrote_short |= call.op == sim::DiskOp::write && call.bytes > verdict.bytes_max;
                return verdict;
            };
            log.begin_repair(hole);
            const std::string failure = log.failure();
            failures += verdict.error == 0 ? failure : "";
            EXPECT_EQ(failure.ends_with(std::strerror(ENOSPC)), wrote_short) << failure;
            log.storage.fault = nullptr;
            ASSERT_TRUE(repair_all(log));
            log.expect_whole();
            if (HasFailure()) return;
            calls += calls == n && !failure.empty();  // it ended there, and may have more
        }
    EXPECT_NE(failures.find("can't be read: Input/output error"), std::string::npos) << failures;
}

// The rename didn't happen, so nothing is in doubt: the member must not end for it.
TEST(WalRepairFaults, ARenameOverQuotaIsTriedAgainLater) {
    RunningLog log;
    const Hole hole = log.hole_at(log.places[2]);
    log.storage.fault = [](uint64_t, const sim::DiskCall& call) {
        return sim::Verdict{call.op == sim::DiskOp::rename ? EDQUOT : 0};
    };
    log.begin_repair(hole);
    ASSERT_FALSE(log.world->ended()) << log.why();
    EXPECT_TRUE(log.failure().ends_with(std::strerror(EDQUOT)));
    log.storage.fault = nullptr;
    ASSERT_TRUE(repair_all(log));
    log.expect_whole();
}

TEST(WalRepairFaults, ANewFileThatIsReadBackWrongNeverReplacesTheOldOne) {
    using Hurt = std::function<void(RunningLog&, const std::string&)>;
    const auto flip = [](std::vector<size_t> groups) -> Hurt {
        return [groups](RunningLog& log, const std::string& path) {
            for (size_t group : groups) log.storage.flip_bit(path, log.places[group].offset + 40, 1);
        };
    };
    const auto in_last = [](void (*change)(GroupHeader&, const Model&)) -> Hurt {
        return [change](RunningLog& log, const std::string& path) {
            sign_group_again(log.storage, path, log.last_of(0).offset,
                             [&](GroupHeader& group) { change(group, log.model); });
        };
    };
    const std::map<std::string, Hurt> hurts{
        {"before the hole", flip({0})},
        {"behind the hole", flip({4})},
        {"on both sides", flip({0, 4})},
        {"a group out of order", in_last([](GroupHeader& group, const Model&) { group.group_number = 1; })},
        {"a longer group", in_last([](GroupHeader& group, const Model&) { group.group_bytes += 4096; })},
        {"an entry less", in_last([](GroupHeader& group, const Model& model) {
             group.chain_after = model.at(raw(group.before.index) + --group.entry_count).chain;
         })}};
    for (const auto& named : hurts) {
        SCOPED_TRACE(named.first);
        RunningLog log;
        const Hole hole = log.hole_at(log.places[2]);
        const std::vector<std::byte> old = log.storage.visible_bytes(log.places[2].path);
        bool hurt = false;
        log.storage.fault = [&](uint64_t, const sim::DiskCall& call) {
            if (call.op == sim::DiskOp::read && call.path.ends_with(kRepairSuffix) &&
                !std::exchange(hurt, true))
                named.second(log, std::string(call.path));
            return sim::Verdict{};
        };
        log.begin_repair(hole);
        EXPECT_NE(log.failure().find(kRepairSuffix), std::string::npos);
        ASSERT_TRUE(log.storage.visible_bytes(log.places[2].path) == old);
        ASSERT_TRUE(repair_all(log));
        log.expect_whole();
    }
}

// Damage that isn't a hole is an operator's business: the log must say so, change nothing, and be able to
// scan again.
TEST(WalRepairFaults, WhatCannotBeRepairedIsNamedAndLeftAlone) {
    WalRig stranger(4);
    make_long_log(stranger);
    using Hurt = std::function<void(sim::SimStorage&, const GroupPlace&)>;
    const std::vector<std::pair<std::string, Hurt>> hurts{
        {"Permission denied",
         [](sim::SimStorage& storage, const GroupPlace&) {
             storage.fault = [](uint64_t, const sim::DiskCall& call) {
                 return sim::Verdict{call.op == sim::DiskOp::open ? EACCES : 0};
             };
         }},
        {"the segment's header is damaged",
         [](sim::SimStorage& storage, const GroupPlace& place) { storage.flip_bit(place.path, 40, 1); }},
        {"the segment's header is damaged",
         [&](sim::SimStorage& storage, const GroupPlace& place) {
             storage.overwrite(place.path, 0, stranger.storage.durable_bytes(place.path));
         }},
        {"doesn't follow the group before it", [](sim::SimStorage& storage, const GroupPlace& place) {
             sign_group_again(storage, place.path, place.offset,
                              [](GroupHeader& group) { group.group_number = 1; });
         }}};
    for (const auto& [said, hurt] : hurts) {
        SCOPED_TRACE(said);
        RunningLog log;
        const Hole hole = log.hole_at(log.places[2]);
        const GroupPlace& place = log.places[4];
        const std::vector<std::byte> before = log.storage.visible_bytes(place.path);
        hurt(log.storage, place);
        const std::vector<std::byte> after = log.storage.visible_bytes(place.path);
        log.errors.clear();
        log.scan(place.first);
        for (const std::string& part : {std::string("wal_scan_failed"), place.path, said})
            EXPECT_NE(log.errors.find(part), std::string::npos) << log.errors;
        log.begin_repair(hole);
        EXPECT_NE(log.failure().find(said), std::string::npos);
        EXPECT_TRUE(log.storage.visible_bytes(place.path) == after);
        log.storage.fault = nullptr;
        log.storage.overwrite(place.path, 0, before);
        log.hole_at(place);
        EXPECT_EQ(log.wal->holes().size(), 2u);
        ASSERT_TRUE(repair_all(log));
        log.expect_whole();
    }
}

// They would be written over the group behind the hole.
TEST(WalRepairFaults, MoreEntriesThanTheHoleHasRoomForAreRefused) {
    RunningLog log;
    const Hole hole = log.hole_at(log.places[2]);
    Hole longer = hole;
    longer.to = log.model.at(raw(log.places[6].last));
    log.does([&] { log.wal->repair(hole, entries_of(log, longer)); });
    EXPECT_NE(log.failure().find("take more room"), std::string::npos);
    ASSERT_TRUE(repair_all(log));
    log.expect_whole();
}

// The segment's successor knows of the first cut only. No member has the entries that the second one took: a
// repair that waited for them would never end.
TEST(WalRepairFaults, DamageThatALaterCutTookIsNoHole) {
    RunningLog log;
    for (const size_t group : {size_t{6}, size_t{3}})
        ASSERT_TRUE(
            log.until_durable(log.write(raw(log.places[group].last), 2, {Term{log.term() + 1}, NodeId{1}})));
    log.rot(log.places[5]);
    const Hole hole = log.hole_at(log.places[1]);
    EXPECT_EQ(log.wal->holes().size(), 1u);
    log.begin_repair(hole);
    EXPECT_EQ(log.failure(), "");
    EXPECT_TRUE(log.wal->holes().empty());
    log.expect_whole();
}

// Reads of the log wait for each step.
TEST(WalRepairFaults, ALargeHoleIsFilledInSteps) {
    WalRig rig;
    rig.options.holes = true;
    rig.options.first_segment_bytes = 4 << 20;
    rig.init();
    ASSERT_TRUE(rig.start());
    rig.write(0, 1, {Term{1}, NodeId{1}});
    for (int i = 0; i < 32; ++i) ASSERT_TRUE(rig.until_durable(rig.append_record(std::string(100'000, 'x'))));
    rig.until_quiet();
    const std::vector<GroupPlace> places = group_places(rig.storage);
    for (size_t i = 1; i <= 30; ++i) rig.storage.flip_bit(places[i].path, places[i].offset + 40, 1);
    rig.world->machine().run([&] { rig.wal->scan_damage(Index{2}); });
    rig.until_quiet();
    ASSERT_EQ(rig.wal->holes().size(), 1u);
    uint64_t unsynced = 0, most = 0;
    rig.storage.fault = [&](uint64_t, const sim::DiskCall& call) {
        if (call.op == sim::DiskOp::write) most = std::max(most, unsynced += call.bytes);
        if (call.op == sim::DiskOp::sync) unsynced = 0;
        return sim::Verdict{};
    };
    ASSERT_TRUE(repair_all(rig));
    EXPECT_LT(most, 1200'000u);
    rig.crash();
    ASSERT_TRUE(rig.start()) << rig.why();
}

}  // namespace
}  // namespace raftd::wal
