// Tests members that cannot compute their kept files, and take them from another member's snapshot instead: after
// corruption that the others have cleaned, and on a disk without room for two snapshots.
#include <gtest/gtest.h>

#include "sim/actors/control_client.h"
#include "tests/simulated/cluster/bit_rot_fixture.h"

namespace raftd::sim {
namespace {

ClusterOptions quick_cleaning(uint64_t wal_keep_bytes) {
    ClusterOptions options = small_archives();
    options.wal_keep_bytes = options.transfer_keep_bytes = wal_keep_bytes;
    options.clean_delay = milliseconds(200);
    return options;
}

/// A cluster whose archives have records of the topics t1 and t2. Deleting a topic replaces all of them.
struct TwoTopicsFixture : SimFixture, testing::Test {
    ControlClient admin{kernel, network, 190};

    explicit TwoTopicsFixture(const ClusterOptions& options) : SimFixture(64, options) {}
    void SetUp() override {
        cluster.checker().topics.emplace(100);
        cluster.add_retention_checker();
        start_all();
        start_writer({.appends_per_second = 100, .reads_per_second = 0, .topics = 2});
        write_for(seconds(3));
    }
    void write_for(Duration time) {
        writer->set_appending(true);
        run_for(time);
        writer->set_appending(false);
        run_for(milliseconds(500));
    }
    void call(const pb::Request& request) {
        admin.restart(cluster.committed_addresses());
        admin.send(request);
        run_until([&] { return !admin.is_pending(); });
        const pb::Response response = admin.take_response().value();
        ASSERT_FALSE(response.has_error()) << response.error().message();
    }
    void delete_topic(const std::string& name) {
        pb::Request request;
        request.mutable_delete_topics()->add_topics()->set_id(raw(cluster.checker().retention->topics().find(name)));
        call(request);
    }
    const snapshot::SnapshotManifest& manifest(uint32_t member) { return *cluster.node(member)->snapshot(); }
    daemon::Node::RepairCounts counts(uint32_t member) { return cluster.node(member)->repair_counts(); }
    bool has_corruption(uint32_t member) { return cluster.dump(member).find("alarm=corrupt") != std::string::npos; }
    /// Runs until the archives of all members but `except` begin after `entry`.
    void await_cleaning(Index entry, uint32_t except) {
        for (uint32_t member = 1; member <= 3; ++member)
            if (member != except) run_until([&] { return manifest(member).log_start().index >= entry; });
    }
    snapshot::ArchiveInfo corrupt_archive(uint32_t member) {
        const snapshot::ArchiveInfo archive = manifest(member).archives.at(2);
        cluster.expect_corruption(member);
        EXPECT_TRUE(cluster.storage(member).flip_bit("/data/snapshot/" + archive.name(), 150, 3));
        return archive;
    }
    void expect_same_files() {
        expect_states_equal();
        run_until([&] { return manifest(1).kept == manifest(2).kept && manifest(2).kept == manifest(3).kept; });
        for (uint32_t member = 1; member <= 3; ++member) run_until([&] { return !has_corruption(member); });
    }
};

/// The members keep all segments, so none of them is ever offered a snapshot.
struct SimFileRescue : TwoTopicsFixture {
    SimFileRescue() : TwoTopicsFixture(quick_cleaning(1u << 30)) {}
    /// Corrupts an archive of the follower `member`, which cannot ask for a copy until the others have replaced theirs.
    std::string lose_archive(uint32_t member) {
        isolate(member, true);
        const snapshot::ArchiveInfo archive = corrupt_archive(member);
        delete_topic("t2");
        await_cleaning(archive.last(), member);
        isolate(member, false);
        return archive.name();
    }
};

TEST_F(SimFileRescue, MemberInstallsASnapshotAndKeepsItsLog) {
    const uint32_t member = follower();
    const std::string lost = lose_archive(member);
    run_until([&] { return !manifest(member).needs_file(lost); });
    expect_same_files();
    EXPECT_FALSE(manifest(member).kept.empty());
    EXPECT_EQ(counts(member).snapshots_installed_in_place, 1u);
    EXPECT_EQ(counts(member).files, 0u);
    EXPECT_EQ(coverage[CoveragePoint::snapshot_installed], 0u);
}

TEST_F(SimFileRescue, AlarmStaysIfAllCopiesAreLostUntilTheFileIsDead) {
    std::string lost;
    for (uint32_t member = 1; member <= 3; ++member) lost = corrupt_archive(member).name();
    delete_topic("t2");
    run_for(seconds(20));
    for (uint32_t member = 1; member <= 3; ++member) {
        EXPECT_TRUE(has_corruption(member)) << member;
        EXPECT_EQ(counts(member).snapshots_installed_in_place, 0u) << member;
    }
    delete_topic("t1");
    pb::Request request;
    request.mutable_trim()->set_before(raw(cluster.checker().committed_lsn_end()) - 1);
    call(request);
    for (uint32_t member = 1; member <= 3; ++member) run_until([&] { return !manifest(member).needs_file(lost); });
    expect_same_files();
}

/// The parameter is the number of renames in the rescue that precede a power failure.
struct SimFileRescueCrash : SimFileRescue, testing::WithParamInterface<int> {};

TEST_P(SimFileRescueCrash, MemberRepeatsOrCompletesTheRescue) {
    const uint32_t member = follower();
    const std::string lost = lose_archive(member);
    int renames = 0;
    cluster.storage(member).fault_hook = [&](uint64_t, const DiskCall& disk_call) {
        const bool has_begun = renames != 0 || disk_call.path.find("/incoming") != disk_call.path.npos;
        if (disk_call.op == DiskOp::rename && has_begun) ++renames;
        return DiskFault{};
    };
    for (const Instant end = kernel.now() + seconds(90); renames < GetParam(); run_for(microseconds(100)))
        ASSERT_LT(kernel.now(), end);
    cluster.storage(member).fault_hook = nullptr;
    cluster.cut_power(member, CrashPolicy::lose_all());
    cluster.check_recovery(member);
    cluster.start(member);
    run_until([&] { return !manifest(member).needs_file(lost); });
    expect_same_files();
}

INSTANTIATE_TEST_SUITE_P(, SimFileRescueCrash, testing::Range(1, 5));

/// The members keep no segments before their snapshots.
struct SimLogRescue : TwoTopicsFixture {
    SimLogRescue() : TwoTopicsFixture(quick_cleaning(0)) {}
};

// The member has applied the entries from memory, and finds the hole only when it archives them.
TEST_F(SimLogRescue, SlowMemberSurvivesAHoleThatTheOthersHaveCleaned) {
    const uint32_t slow = follower();
    cluster.disk(slow).archive_delay = seconds(20);
    write_for(seconds(15));
    const Index lost = manifest(slow).at.index + 150;
    ASSERT_LT(lost + 1000, state(slow).applied());
    cluster.expect_corruption(slow);
    isolate(slow, true);
    for (const wal::GroupLocation& group : wal::group_locations(cluster.storage(slow), "/data/wal/"))
        if (group.first <= lost && lost <= group.last) cluster.storage(slow).flip_bit(group.path, group.offset + 60, 3);
    delete_topic("t2");
    await_cleaning(lost + 1000, slow);
    cluster.reset_disk(slow);
    run_until([&] { return cluster.node(slow)->has_holes(); });
    isolate(slow, false);
    run_until([&] { return !cluster.is_up(slow) || !cluster.node(slow)->has_holes(); });
    ASSERT_TRUE(cluster.is_up(slow)) << cluster.last_exit_message(slow);
    EXPECT_EQ(counts(slow).holes, 0u);
    expect_same_files();
}

// The member would wait forever if it kept its archives until it had the entire snapshot.
TEST_F(SimLogRescue, MemberWithoutRoomForBothSnapshotsAdoptsFiles) {
    write_for(seconds(40));
    const uint32_t absent = follower();
    isolate(absent, true);
    write_for(seconds(12));
    const Index end = manifest(leader()).at.index;
    delete_topic("t2");
    await_cleaning(end, absent);
    uint64_t kept_bytes = 0;
    for (const snapshot::ArchiveInfo& file : manifest(leader()).kept) kept_bytes += file.file_bytes;
    // The first term is the reserve. The member frees more space by deleting its recycled segments.
    const uint64_t free_bytes = small_archives().segment_bytes + kept_bytes / 3;
    do {
        cluster.storage(absent).set_free_bytes(free_bytes);
        run_for(seconds(1));
    } while (cluster.storage(absent).free_bytes() > free_bytes);
    isolate(absent, false);
    run_until([&] { return counts(absent).adoptions != 0; });
    EXPECT_GT(manifest(absent).cleaning.readable_at, manifest(absent).at.index);
    cluster.cut_power(absent, CrashPolicy::lose_all());
    cluster.check_recovery(absent);
    cluster.start(absent);
    expect_same_files();
    EXPECT_EQ(manifest(absent).cleaning.readable_at, Index{});
}

ClusterOptions large_reserve() {
    ClusterOptions options = quick_cleaning(0);
    options.disk_free_reserve = 8;
    options.disk_free_min = 9;
    return options;
}

struct SimFullFollower : TwoTopicsFixture {
    SimFullFollower() : TwoTopicsFixture(large_reserve()) {}

    /// Returns a follower that has missed a round of cleaning, and has only half of its reserve left.
    uint32_t fill_isolated_follower() {
        write_for(seconds(20));
        const uint32_t full = follower();
        isolate(full, true);
        write_for(seconds(12));
        const Index end = manifest(leader()).at.index;
        delete_topic("t2");
        await_cleaning(end, full);
        const uint64_t free_bytes = large_reserve().segment_bytes * large_reserve().disk_free_reserve / 2;
        do {
            cluster.storage(full).set_free_bytes(free_bytes);
            run_for(seconds(1));
        } while (cluster.storage(full).free_bytes() > free_bytes);
        return full;
    }
};

// A follower accepts entries until half of its reserve is left, so it must be able to swap files from there.
TEST_F(SimFullFollower, UsesItsReserveToAdoptFiles) {
    const uint32_t full = fill_isolated_follower();
    ASSERT_TRUE(manifest(full).kept.empty());
    isolate(full, false);
    run_until([&] { return !manifest(full).kept.empty(); });
    EXPECT_NE(manifest(full).cleaning.readable_at, Index{});

    cluster.storage(full).set_free_bytes(1u << 30);
    expect_same_files();
}

// Nothing would clear the alarm if the installation were canceled.
TEST_F(SimFullFollower, FailedAdoptionIsNoFailedSnapshot) {
    const uint32_t full = fill_isolated_follower();
    bool has_failed = false;
    cluster.storage(full).fault_hook = [&](uint64_t, const DiskCall& disk_call) {
        const bool fails = disk_call.creates && disk_call.path.find("CURRENT") != disk_call.path.npos;
        has_failed |= fails;
        return DiskFault{fails ? ENOSPC : 0};
    };
    isolate(full, false);
    run_until([&] { return has_failed; });
    run_for(seconds(1));
    cluster.storage(full).fault_hook = nullptr;
    EXPECT_EQ(cluster.node(full)->dump().find("alarm=snapshot"), std::string::npos);

    cluster.storage(full).set_free_bytes(1u << 30);
    expect_same_files();
}

}  // namespace
}  // namespace raftd::sim
