// Verifies that the flipper's checks can fail, by simulating corruption that the readers do not detect.
#include "tests/simulated/bit_flips/readers.h"

#include <gtest/gtest-spi.h>
#include <gtest/gtest.h>

#include "snapshot/datadir/boots.h"
#include "tests/simulated/bit_flips/restart_trial.h"
#include "wal/format.h"

namespace raftd::flips {
namespace {

struct FlipChecks : testing::Test {
    StoppedCluster stopped;
    BitSpace directory{stopped};
    SimStorage disk{stopped.disks[kVictim]}, state{stopped.state};
    Baseline baseline{read_baseline(disk, state)};

    /// Returns the last file of the given kind whose first byte is not zero.
    std::string last_file_of_kind(const std::string& kind) const {
        std::string path;
        for (const BitSpace::File& file : directory.files())
            if (kind_of(file.path) == kind && disk.visible_bytes(file.path)[0] != std::byte{0}) path = file.path;
        return path;
    }
    std::string undetected_reason(const std::string& path, uint64_t byte = 0) {
        const Verdict verdict = Readers(baseline, disk, state).check({path, byte, 0});
        return verdict.kind == Verdict::undetected ? verdict.text : "nothing";
    }
    /// Applies `change` to each group header in the segment and recomputes the checksums.
    template <class Change>
    void forge(const std::string& path, Change&& change) {
        const std::vector<std::byte> bytes = disk.visible_bytes(path);
        const uint64_t id = *wal::parse_segment_name(path.substr(path.rfind('/') + 1));
        wal::SegmentHeader segment;
        ASSERT_EQ(wal::parse_segment_header(ByteView(bytes).first(wal::kBlockBytes), id, segment),
                  wal::BlockStatus::valid);
        const wal::SegmentKey key{id, segment.salt};
        for (uint64_t at = wal::kFirstGroupOffset; at < bytes.size(); at += wal::kBlockBytes) {
            wal::GroupHeader group;
            if (!wal::parse_group_header(ByteView(bytes).subspan(at), key, at, group)) continue;
            change(group);
            wal::set_checksum(group, key);
            disk.overwrite(path, at, {reinterpret_cast<const std::byte*>(&group), sizeof group});
        }
    }
};

TEST_F(FlipChecks, DetectWrongVoteOrLowerTerm) {
    const std::string path = last_file_of_kind("wal");
    EXPECT_EQ(undetected_reason(path), "nothing");
    forge(path, [](wal::GroupHeader& group) { group.hard.state.vote = group.hard.state.vote + 1; });
    EXPECT_NE(undetected_reason(path).find("vote"), std::string::npos) << undetected_reason(path);
    forge(path, [](wal::GroupHeader& group) { group.hard.state = {group.hard.state.term - 1, NodeId{1}}; });
    EXPECT_EQ(undetected_reason(path), "term " + std::to_string(raw(baseline.hard.term) - 1) + ", vote 1");
}

TEST_F(FlipChecks, DetectLowerBootNumber) {
    snapshot::BootState older = baseline.dir.boots;
    --older.own.number;
    disk.overwrite("/data/boots", 0, snapshot::encode_boots(older, 1'000));
    EXPECT_NE(undetected_reason("/data/boots").find("wrong boot state"), std::string::npos);
}

// No bit is flipped, so the checks see the same results as if the readers had missed a flip.
TEST_F(FlipChecks, DetectUnreportedCorruption) {
    EXPECT_EQ(undetected_reason(last_file_of_kind("archive")), "corrupt data would be sent to another member");
    EXPECT_EQ(undetected_reason(last_file_of_kind("state-S")), "a corrupt state file was accepted");
    baseline.states.rbegin()->second.second["f"] += "x";
    EXPECT_EQ(undetected_reason(std::string(kStateDir) + "/CURRENT"), "wrong state");
}

TEST_F(FlipChecks, DetectWrongEntryByte) {
    const std::string path = last_file_of_kind("wal");
    baseline.entries.back() ^= std::byte{1};
    EXPECT_NE(undetected_reason(path).find("wrong entries"), std::string::npos) << undetected_reason(path);
}

TEST_F(FlipChecks, DetectWrongHoleBoundaries) {
    const std::string path = last_file_of_kind("wal");
    const uint64_t first_body = wal::kFirstGroupOffset + wal::kGroupHeaderBytes + kEntryHeaderBytes;
    ASSERT_TRUE(disk.flip_bit(path, first_body, 0));
    EXPECT_EQ(undetected_reason(path, first_body), "nothing");
    for (LogPoint& point : baseline.points) point.chain ^= 1;
    baseline.base = baseline.points.front(), baseline.last = baseline.points.back();
    EXPECT_NE(undetected_reason(path, first_body), "nothing");
}

TEST_F(FlipChecks, DetectWrongEntriesAfterRestart) {
    DiskContent original = read_disk(disk);
    original.entries.back() ^= std::byte{1};
    testing::TestPartResultArray failures;
    {
        using Reporter = testing::ScopedFakeTestPartResultReporter;
        Reporter reporter(Reporter::INTERCEPT_ONLY_CURRENT_THREAD, &failures);
        RestartTrial(stopped, original, 1).run({"/data/boots", 0, 0});
    }
    EXPECT_GT(failures.size(), 0);
}

}  // namespace
}  // namespace raftd::flips
