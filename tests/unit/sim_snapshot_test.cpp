// Snapshots of whole members: archives and states that are taken while appends go on, what goes and what
// stays, and what a start makes of it.
#include <gtest/gtest.h>

#include "daemon/files/compaction_pace.h"
#include "snapshot/archive_reader.h"
#include "tests/support/sim_fixture.h"

namespace raftd::sim {
namespace {

/// Who is down for a while must find the segments that it lacks.
ClusterOptions long_segments() {
    ClusterOptions options = small_archives();
    options.wal_keep_bytes = uint64_t{1} << 50;
    options.archives_first = true;
    return options;
}

struct SnapshotTest : SimFixture, testing::Test {
    explicit SnapshotTest(const ClusterOptions& options = small_archives()) : SimFixture(33, options) {}

    void SetUp() override { start_loaded(seconds(10)); }
    Index snapshot_of(uint32_t member) const {
        const auto* snapshot = cluster.node(member)->snapshot();
        return snapshot == nullptr ? Index{} : snapshot->at.index;
    }
    /// From now on its disk takes no file of the replicated state.
    void refuse_states(uint32_t member, int error) {
        cluster.storage(member).fault = [this, error](uint64_t, const DiskCall& call) {
            const bool state =
                call.op == DiskOp::write && call.path.find("/snapshot/state-") != std::string_view::npos;
            refused += state;
            return Verdict{state ? error : 0};
        };
    }
    uint64_t refused = 0;
    size_t segments(uint32_t member) {
        int error = 0;
        return cluster.storage(member).list("/data/wal", error).size();
    }
    /// All appended is applied by all, whose states and archives are equal and read back.
    void expect_all_equal() {
        expect_states_equal();
        run_for(seconds(2));
        for (uint32_t i = 1; i <= cluster.count(); ++i) {
            ASSERT_NE(cluster.node(i)->snapshot(), nullptr);
            const auto& archives = cluster.node(i)->snapshot()->archives;
            cluster.truth().check_archives(i, archives);
            EXPECT_EQ(cluster.node(i)->snapshot()->state, cluster.node(1)->snapshot()->state);
            for (const auto& archive : archives) {
                SimFiles files(cluster.storage(i));
                auto verified = snapshot::verify_archive(files, "/data/snapshot", archive.name());
                EXPECT_TRUE(verified) << verified.error().what;
            }
        }
        EXPECT_GT(reached[Reach::archives_compared], 0u);
        expect_read_whole();
    }
};

struct LongSnapshotTest : SnapshotTest {
    LongSnapshotTest() : SnapshotTest(long_segments()) {}
};

// Or every append would wait for it, whichever majority it needs.
TEST_F(SnapshotTest, MembersSaveTheirStatesOneAfterTheOther) {
    std::map<std::string, std::map<uint32_t, Instant>> saves;  // by file and member
    for (uint32_t i = 1; i <= cluster.count(); ++i)
        cluster.storage(i).fault = [&, i](uint64_t, const DiskCall& call) {
            if (call.op == DiskOp::write && call.path.find("/snapshot/state-") != std::string_view::npos)
                saves[std::string(call.path)].emplace(i, kernel.now());
            return Verdict{};
        };
    run_for(seconds(10));
    for (uint32_t i = 1; i <= cluster.count(); ++i) cluster.storage(i).fault = nullptr;
    size_t apart = 0;
    for (auto& [file, at] : saves)
        apart += at.size() == 3 && at[1] + milliseconds(10) < at[2] && at[2] + milliseconds(10) < at[3];
    EXPECT_GT(apart, saves.size() * 3 / 4);
}

TEST_F(SnapshotTest, MembersMakeTheSameArchivesAndTheLogStopsGrowing) {
    // Kept: 2 of 64 KiB, what one archive spans, the active one, and the one made ahead.
    for (int round = 0; round < 3; ++round) {
        for (uint32_t i = 1; i <= cluster.count(); ++i) {
            EXPECT_GT(snapshot_of(i), Index{500} + 1000u * static_cast<uint64_t>(round));
            EXPECT_GT(cluster.node(i)->core().view().base.index, Index{100});
            EXPECT_LE(segments(i), 8u);
        }
        run_for(seconds(10));
    }
    expect_all_equal();
}

// What a snapshot covers is committed, whichever members are heard. A member that began at its log's first
// entry instead took the oldest configuration that it still knew for the one in force there, and told a
// member of then that it was removed.
TEST_F(SnapshotTest, AMemberThatStartsAloneKnowsThatItsSnapshotIsCommitted) {
    const uint32_t member = follower();
    for (uint32_t i = 1; i <= cluster.count(); ++i) cluster.kill(i);
    cluster.start(member);
    const raft::View view = cluster.node(member)->core().view();
    ASSERT_LT(view.base.index, snapshot_of(member));
    EXPECT_EQ(view.commit, snapshot_of(member));
    for (uint32_t i = 1; i <= cluster.count(); ++i)
        if (i != member) cluster.start(i);
    run_for(seconds(3));
    expect_all_equal();
}

// H5: below the newest snapshot there is no log that would make the state again.
TEST_F(SnapshotTest, AStateThatIsGoneComesFromTheSnapshot) {
    for (int round = 0; round < 3; ++round) {
        const uint32_t member = follower();
        const Index at = snapshot_of(member);
        cluster.kill(member);
        if (round == 0) cluster.store(member).delete_all();
        if (round == 1) cluster.store(member).damage();
        if (round == 2) cluster.store(member).roll_back(1000);
        cluster.start(member);
        EXPECT_GE(state(member).applied(), at);
        EXPECT_LE(state(member).applied(), at + 200);
        run_for(seconds(3));
    }
    expect_all_equal();
}

// A kill or a power cut at any call to the disk leaves a snapshot in force, and nothing is lost.
TEST_F(LongSnapshotTest, IsWholeWhereverTheProcessEnds) {
    for (uint32_t round = 0; round < 60; ++round) {
        const uint32_t member = round % cluster.count() + 1;
        uint64_t left = 1 + kernel.random.below(60);
        cluster.storage(member).fault = [&left](uint64_t, const DiskCall& call) {
            const bool of_snapshot = call.path.find("/snapshot") != std::string_view::npos;
            if (of_snapshot && left != 0) --left;
            return Verdict{0, of_snapshot && left == 0};
        };
        until([&] { return !cluster.up(member); });
        until([&] { return cluster.up(member); });
        run_for(milliseconds(1500));
    }
    EXPECT_GE(reached[Reach::power_cut_inside_turn], 60u);
    expect_all_equal();
}

// H19: a disk that is full for snapshots, or fails, is an alarm; appends go on, and it heals by itself.
TEST_F(SnapshotTest, ADiskThatRefusesIsAnAlarmAndTriedAgain) {
    for (int error : {ENOSPC, EIO}) {
        const uint32_t member = leader();
        const Index before = snapshot_of(member);
        cluster.storage(member).fault = [error](uint64_t, const DiskCall& call) {
            const bool writes =
                call.op == DiskOp::write && call.path.find("/snapshot/archive.tmp") != std::string_view::npos;
            return Verdict{writes ? error : 0, false};
        };
        run_for(seconds(5));
        EXPECT_LE(snapshot_of(member), before + 80);
        EXPECT_NE(cluster.node(member)->dump().find("alarm=snapshot"), std::string::npos);
        const uint64_t acked = writer->acked();
        run_for(seconds(5));
        EXPECT_GT(writer->acked(), acked + 300);
        cluster.storage(member).fault = nullptr;
        until([&] {
            return snapshot_of(member) > before + 300 &&
                   cluster.node(member)->dump().find("alarm=snapshot") == std::string::npos;
        });
    }
    expect_all_equal();
}

// Nothing is appended that would end another archive: only this one's state can make the snapshot.
TEST_F(SnapshotTest, AStateThatCantBeWrittenIsWrittenLater) {
    const uint32_t member = follower();
    writer->set_appending(false);
    until([&] { return writer->outstanding() == 0; });
    run_for(seconds(2));
    const Index before = snapshot_of(member);
    refuse_states(member, ENOSPC);
    writer->set_appending(true);
    until([&] { return refused > 0; });
    writer->set_appending(false);
    run_for(seconds(3));
    EXPECT_EQ(snapshot_of(member), before);
    EXPECT_NE(cluster.node(member)->dump().find("alarm=snapshot"), std::string::npos);
    cluster.storage(member).fault = nullptr;
    until([&] { return snapshot_of(member) > before; });
    EXPECT_EQ(cluster.node(member)->dump().find("alarm=snapshot"), std::string::npos);
    expect_all_equal();
}

TEST_F(SnapshotTest, AStopDoesntWaitForAStateThatCantBeWritten) {
    const uint32_t member = follower();
    refuse_states(member, EIO);
    until([&] { return refused > 3; });
    cluster.comes_back = false;
    const Instant asked = kernel.now();
    cluster.stop(member);
    until([&] { return !cluster.up(member); });
    EXPECT_LT(kernel.now(), asked + seconds(1));
}

/// Clients write some 1 MB/s, and chosen members archive a fraction of that.
struct SlowArchives : SimFixture {
    // Of 64 KiB. Seven may wait; a snapshot frees them when seven more do. Four are kept or in use, and what
    // is on its way fills four.
    static constexpr size_t kSegmentsMax = 2 * (7 + 4) + 4;
    static constexpr Duration kPiece = milliseconds(300);

    static ClusterOptions of(uint32_t members) {
        ClusterOptions options = small_archives();
        options.members = members;
        return options;
    }
    SlowArchives(uint64_t seed, uint32_t members) : SimFixture(seed, of(members)) {
        start_loaded(seconds(1), 4000);
    }
    bool alarmed(uint32_t member) const {
        return cluster.dump(member).find("alarm=archiving_behind") != std::string::npos;
    }
    size_t most_segments() {
        size_t most = 0;
        int error = 0;
        for (uint32_t i = 1; i <= cluster.count(); ++i)
            most = std::max(most, cluster.storage(i).list("/data/wal", error).size());
        return most;
    }
    uint64_t acked_in(Duration time) {
        const uint64_t before = writer->acked();
        run_for(time);
        return writer->acked() - before;
    }
    /// So many times, two seconds pass in which appends succeed and no log grows too long.
    void run_bounded(int rounds) {
        for (int round = 0; round < rounds; ++round) {
            uint64_t acked = 0;
            for (int look = 0; look < 20; ++look) {
                acked += acked_in(milliseconds(100));
                ASSERT_LE(most_segments(), kSegmentsMax) << "round " << round;
            }
            ASSERT_GT(acked, 0u) << "round " << round;
        }
    }
};

TEST(SlowArchivesTest, AppendsSlowDownForTheLeaderOrAMajority) {
    for (const std::string slow : {"alone", "leader", "followers"}) {
        SCOPED_TRACE(slow);
        SlowArchives run(41, slow == "alone" ? 1 : 3);
        for (uint32_t i = 1; i <= run.cluster.count(); ++i)
            if ((i == run.leader()) != (slow == "followers"))
                run.cluster.disk(i).archive = SlowArchives::kPiece;
        ASSERT_NO_FATAL_FAILURE(run.run_bounded(5));
        run.until([&] { return run.alarmed(slow == "followers" ? run.follower() : run.leader()); });
        for (uint32_t i = 1; i <= run.cluster.count(); ++i) run.cluster.disk(i).archive = {};
        run.run_for(seconds(1));
        for (uint32_t i = 1; i <= run.cluster.count(); ++i) EXPECT_FALSE(run.alarmed(i));
        run.expect_states_equal();
    }
}

TEST(SlowArchivesTest, AFollowerSlowsNobodyDownUntilAMajorityNeedsIt) {
    SlowArchives run(44, 3);
    const uint64_t usual = run.acked_in(seconds(1));
    const uint32_t slow = run.follower();
    run.cluster.disk(slow).archive = SlowArchives::kPiece;
    run.until([&] { return run.alarmed(slow); });
    EXPECT_GT(run.acked_in(seconds(1)), usual * 2 / 3);
    run.cluster.kill(1 + 2 + 3 - slow - run.leader());
    run.run_for(milliseconds(500));
    EXPECT_LT(run.acked_in(seconds(1)), usual / 3);
    run.until([&] { return run.acked_in(seconds(1)) > 0; });
}

TEST(SlowArchivesTest, NobodyWaitsForArchivesThatHangOrFail) {
    for (const bool hangs : {true, false}) {
        SlowArchives run(45, 1);
        const uint64_t usual = run.acked_in(seconds(1));
        run.cluster.disk(1).archive = SlowArchives::kPiece;
        run.until([&] { return run.alarmed(1); });
        run.cluster.disk(1).archive = hangs ? seconds(3600) : Duration{};
        run.cluster.storage(1).fault = [hangs](uint64_t, const DiskCall& call) {
            return Verdict{!hangs && call.op == DiskOp::write && call.path.ends_with("archive.tmp") ? EIO
                                                                                                    : 0};
        };
        run.run_for(hangs ? daemon::CompactionPace::kHangsAfter + seconds(1) : milliseconds(1500));
        EXPECT_GT(run.acked_in(seconds(1)), usual * 2 / 3) << hangs;
        EXPECT_FALSE(run.alarmed(1));
    }
}

}  // namespace
}  // namespace raftd::sim
