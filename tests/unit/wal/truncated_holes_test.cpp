// Tests holes that later segments truncate: which entries remain, which terms they have, and which ranges no
// longer need repair.
#include "tests/support/group_locations.h"
#include "tests/support/wal_repair.h"

namespace raftd::wal {
namespace {

std::vector<GroupLocation> first_segment_groups(WalRig& rig) {
    std::vector<GroupLocation> groups = group_locations(rig.storage);
    std::erase_if(groups, [&](const GroupLocation& group) { return group.path != segment_path(rig.options.dir, 1); });
    return groups;
}
/// Corrupts the group and the segment's footer, so that recovery scans the segment and finds the corruption.
void corrupt_group_and_footer(WalRig& rig, const GroupLocation& group) {
    rig.storage.flip_bit(group.path, group.offset + 40, 1);
    Seal seal;
    const auto bytes = rig.storage.durable_bytes(group.path);
    std::memcpy(&seal, bytes.data() + kSealOffset, sizeof seal);
    rig.storage.flip_bit(group.path, seal.footer_offset + 9, 1);
}

/// A log with one long segment that two later segments truncate.
struct TwiceTruncatedLog {
    WalRig rig{9};
    std::vector<GroupLocation> groups;  // of the first segment
    void build(uint64_t first_keep, uint64_t second_keep) {
        rig.options.allow_holes = true;
        rig.init();
        ASSERT_TRUE(rig.start()) << rig.failure_message();
        ASSERT_TRUE(rig.run_until_durable(rig.write(0, 4, {Term{1}, NodeId{1}})));
        for (int i = 0; i < 4; ++i) ASSERT_TRUE(rig.run_until_durable(rig.append(4)));
        ASSERT_TRUE(rig.run_until_durable(rig.write(first_keep, 2, {Term{2}, NodeId{1}})));
        ASSERT_TRUE(rig.run_until_durable(rig.append(2)));
        ASSERT_TRUE(rig.run_until_durable(rig.write(second_keep, 3, {Term{3}, NodeId{1}})));
        rig.run_until_idle();
        rig.crash(sim::CrashPolicy::keep_all());
        groups = first_segment_groups(rig);
        ASSERT_EQ(groups.size(), 5u);
    }
    void corrupt(size_t group) { corrupt_group_and_footer(rig, groups[group]); }
};

// After the repair, the first segment ends at the base of the last segment. That is before the base of the
// middle segment, which was truncated completely.
TEST(WalTruncatedHoles, RepairsSegmentTruncatedTwice) {
    TwiceTruncatedLog log;
    log.build(15, 6);
    log.corrupt(1);  // entries 5 to 8
    WalRig& rig = log.rig;
    ASSERT_TRUE(rig.start_unchecked()) << rig.failure_message();
    ASSERT_EQ(rig.wal->holes().size(), 1u);
    EXPECT_EQ(rig.wal->holes().front().to.index, Index{6});
    ASSERT_TRUE(repair_all(rig));
    for (int i = 0; i < 2; ++i) {
        rig.crash();
        ASSERT_TRUE(rig.start()) << rig.failure_message();
        EXPECT_TRUE(rig.wal->holes().empty());
        ASSERT_TRUE(rig.run_until_durable(rig.append(1)));
    }
}

// Entries after the successor's base were truncated, so their corruption is harmless.
TEST(WalTruncatedHoles, IgnoresCorruptionAfterSuccessorBase) {
    for (const size_t group : {size_t{3}, size_t{4}}) {
        for (const bool unsealed : {false, true}) {
            SCOPED_TRACE(std::to_string(group) + (unsealed ? " unsealed" : ""));
            TwiceTruncatedLog log;
            log.build(12, 12);
            WalRig& rig = log.rig;
            log.corrupt(group);
            if (group == 3) log.corrupt(4);
            if (unsealed) {  // simulates a power loss before the seal was written
                const std::vector<std::byte> zeros(kBlockBytes);
                rig.storage.overwrite(segment_path(log.rig.options.dir, 1), kSealOffset, zeros);
            }
            ASSERT_TRUE(rig.start()) << rig.failure_message();
            EXPECT_TRUE(rig.wal->holes().empty());
            rig.world->machine().run([&] { rig.wal->scan_for_corruption(Index{11}); });
            rig.run_until_idle();
            EXPECT_TRUE(rig.wal->holes().empty());
            ASSERT_TRUE(rig.run_until_durable(rig.append(1)));
            rig.crash();
            ASSERT_TRUE(rig.start()) << rig.failure_message();
        }
    }
}

// The rest of a truncated hole may be repaired only after the truncation is durable. Until then, recovery
// would still need the complete segment.
TEST(WalTruncatedHoles, RepairWaitsUntilTruncationIsDurable) {
    bool reached = true;
    uint64_t crashes = 0;
    for (; reached; ++crashes) {
        SCOPED_TRACE(crashes);
        TwiceTruncatedLog log;
        log.build(18, 18);
        log.corrupt(1);
        WalRig& rig = log.rig;
        ASSERT_TRUE(rig.start_unchecked()) << rig.failure_message();
        ASSERT_EQ(rig.wal->holes().size(), 1u);
        rig.run_until_idle();
        reached = false;
        rig.storage.fault_hook = [&reached, cut = rig.storage.call_count() + crashes + 1](uint64_t number,
                                                                                          const sim::DiskCall&) {
            reached |= number == cut;
            return sim::DiskFault{0, number == cut};
        };
        rig.append(2);
        rig.write(6, 2, {Term{rig.term() + 1}, NodeId{1}});
        const Hole hole = rig.wal->holes().front();
        ASSERT_EQ(hole.to.index, Index{6});
        rig.world->machine().run([&] { rig.wal->repair(hole, entries_of(rig, hole)); });
        rig.run_until_idle();
        rig.crash();
        ASSERT_TRUE(rig.start_with_holes()) << rig.failure_message();
        rig.run_until_idle();
        ASSERT_TRUE(repair_all(rig));
        rig.crash(sim::CrashPolicy::keep_all());
        ASSERT_TRUE(rig.start()) << rig.failure_message();
        rig.kill();
    }
    EXPECT_GT(crashes, 15u);
}

// The term of a hole's last entry normally comes from the next group, but a later segment truncates the hole.
TEST(WalTruncatedHoles, LastEntryKeepsItsTerm) {
    for (const uint64_t first_of_second_term : {6, 8}) {
        for (uint64_t cut = 9; cut <= 11; ++cut) {
            SCOPED_TRACE(std::to_string(first_of_second_term) + " " + std::to_string(cut));
            WalRig rig{9};
            rig.options.allow_holes = true;
            rig.init();
            ASSERT_TRUE(rig.start()) << rig.failure_message();
            const uint64_t before = first_of_second_term;
            ASSERT_TRUE(rig.run_until_durable(rig.write(0, before, {Term{1}, NodeId{1}})));
            ASSERT_TRUE(rig.run_until_durable(rig.write(before, 12 - before, {Term{2}, NodeId{1}})));
            ASSERT_TRUE(rig.run_until_durable(rig.append(2)));
            ASSERT_TRUE(rig.run_until_durable(rig.write(cut, 8, {Term{3}, NodeId{2}})));
            rig.run_until_idle();
            rig.crash(sim::CrashPolicy::keep_all());
            corrupt_group_and_footer(rig, first_segment_groups(rig).at(1));
            ASSERT_TRUE(rig.start_with_holes()) << rig.failure_message();
            ASSERT_EQ(rig.wal->holes().size(), 1u);
            EXPECT_EQ(rig.wal->holes().front().to, rig.model.at(cut));
            ASSERT_TRUE(repair_all(rig));
            rig.crash();
            ASSERT_TRUE(rig.start()) << rig.failure_message();
        }
    }
}

// If both the newest vote and the closing marker are corrupt, no entry is lost, but recovery would treat both
// groups as torn and forget the vote.
TEST(WalRepairVote, RewritesCorruptVoteInActiveSegment) {
    WalRig rig(3);
    rig.options.allow_holes = true;
    rig.init();
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    ASSERT_TRUE(rig.run_until_durable(rig.write(0, 5, {Term{1}, NodeId{1}})));
    ASSERT_TRUE(rig.run_until_durable(rig.write(5, 0, {Term{2}, NodeId{3}})));
    rig.run_until_idle();
    const std::string path = segment_path(rig.options.dir, 1);
    const std::vector<std::byte> bytes = rig.storage.visible_bytes(path);
    std::vector<uint64_t> groups;
    for (uint64_t at = kFirstGroupOffset; at < bytes.size(); at += kBlockBytes)
        if (std::memcmp(bytes.data() + at, "rwalgrp", 7) == 0) groups.push_back(at);
    ASSERT_EQ(groups.size(), 3u);  // entries, the vote, the marker
    for (size_t i = 1; i < 3; ++i) ASSERT_TRUE(rig.storage.flip_bit(path, groups[i] + 40, 1));
    rig.world->machine().run([&] { rig.wal->scan_for_corruption(Index{3}); });
    rig.run_until_idle();
    rig.crash(sim::CrashPolicy::lose_all());
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    EXPECT_EQ(rig.recovered.hard_state, (HardState{Term{2}, NodeId{3}}));
}

}  // namespace
}  // namespace raftd::wal
