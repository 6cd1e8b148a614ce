// The repair of a damaged log: power cuts at each call of a repair, and again while the next process repairs.
// What must be there is the whole log as it was acknowledged, and no hole but those that the damage made.
#include <gtest/gtest.h>

#include "tests/crash/enumerator.h"
#include "tests/crash/totals.h"
#include "tests/support/group_locations.h"
#include "tests/support/wal_repair.h"

namespace raftd::crash {
namespace {

using wal::Hole;
using wal::WalRig;

/// How starts found the log behind a power cut.
struct RepairCounts {
    uint64_t intact = 0, corrupt = 0, interrupted = 0;
} repair_counts;

/// Each start is followed by the repair of what it found.
class RepairSubject final : public Subject {
public:
    RepairSubject(std::unique_ptr<WalRig> rig, std::vector<Hole> injected)
        : rig_(std::move(rig)), injected_(std::move(injected)) {}

    sim::SimStorage& disk() override { return rig_->storage; }
    std::unique_ptr<Subject> copy() override {
        return std::make_unique<RepairSubject>(rig_->copy(), injected_);
    }
    bool start() override {
        if (!rig_->start_with_holes()) {
            EXPECT_TRUE(rig_->storage.is_down()) << rig_->failure_message();
            return false;
        }
        const std::vector<Hole>& holes = rig_->wal->holes();
        ++(holes.empty() ? repair_counts.intact : repair_counts.corrupt);
        for (const Hole& hole : holes)
            EXPECT_TRUE(std::any_of(injected_.begin(), injected_.end(), [&](const Hole& expected) {
                return expected.from == hole.from && expected.to == hole.to;
            })) << hole.message;
        if (!repair()) ++repair_counts.interrupted;
        return !rig_->storage.is_down();
    }
    void do_work(Random& random) override {
        EXPECT_TRUE(rig_->run_until_durable(rig_->append(1 + random.below(4))));
        if (random.chance(0.5)) rig_->run_until_idle();
        rig_->check_content();
    }
    void kill() override { rig_->kill(); }
    /// False: the power went.
    bool repair() {
        const bool done = wal::repair_all(*rig_);
        EXPECT_TRUE(done || rig_->storage.is_down());
        return done;
    }
    WalRig& rig() { return *rig_; }

private:
    std::unique_ptr<WalRig> rig_;
    std::vector<Hole> injected_;
};

/// The groups that are lost, by their place among those of all segments.
using GroupSelector = std::function<std::vector<size_t>(const std::vector<wal::GroupLocation>& places)>;

Script repair_script(std::string name, const GroupSelector& select_groups) {
    Script script;
    script.name = std::move(name);
    script.start_calls = 70;
    script.prepare = [select_groups]() -> std::unique_ptr<Subject> {
        auto rig = std::make_unique<WalRig>(11);
        rig->options.allow_holes = true;
        rig->init();
        EXPECT_TRUE(rig->start()) << rig->failure_message();
        rig->write(0, 2, {Term{1}, NodeId{1}});
        while (rig->wal->counters().rolls < 2) EXPECT_TRUE(rig->run_until_durable(rig->append(5, 3000)));
        EXPECT_TRUE(rig->run_until_durable(rig->write(rig->model.log().size(), 3, {Term{2}, NodeId{2}})));
        EXPECT_TRUE(rig->run_until_durable(rig->append(2)));
        rig->run_until_idle();
        rig->crash(sim::CrashPolicy::keep_all());
        const std::vector<wal::GroupLocation> groups = wal::group_locations(rig->storage);
        for (const size_t at : select_groups(groups)) {
            rig->storage.flip_bit(groups.at(at).path, groups.at(at).offset + 40, 1);
            wal::Seal seal;
            const auto bytes = rig->storage.durable_bytes(groups.at(at).path);
            std::memcpy(&seal, bytes.data() + wal::kSealOffset, sizeof seal);
            const uint64_t footer = std::exchange(seal.footer_offset, 0);
            if (footer == 0) continue;  // as if there had been no room for it: a start scans
            wal::SegmentHeader header;
            std::memcpy(&header, bytes.data(), sizeof header);
            wal::set_checksum(seal, {seal.segment_id, header.salt});
            rig->storage.overwrite(groups.at(at).path, wal::kSealOffset,
                                   {reinterpret_cast<const std::byte*>(&seal), sizeof seal});
        }
        EXPECT_TRUE(rig->start_with_holes()) << rig->failure_message();
        EXPECT_EQ(rig->wal->holes().size(), select_groups(groups).size());
        rig->run_until_idle();
        std::vector<Hole> injected = rig->wal->holes();
        return std::make_unique<RepairSubject>(std::move(rig), std::move(injected));
    };
    script.run = [](Subject& subject) {
        auto& repairing = static_cast<RepairSubject&>(subject);
        ASSERT_TRUE(repairing.repair());
        ASSERT_TRUE(repairing.rig().run_until_durable(repairing.rig().append(1)));
    };
    return script;
}

/// Groups of the second segment: sealed, with one before and one behind it.
std::vector<size_t> middle_segment_groups(const std::vector<wal::GroupLocation>& groups, size_t count) {
    std::vector<size_t> positions;
    for (size_t i = 0; i < groups.size() && positions.size() < count; ++i)
        if (groups[i].path == wal::segment_path("d/wal", 2) && i % 2 == 0) positions.push_back(i);
    return positions;
}

TEST(CrashRepair, AMiddleSegment) {
    run_crash_script(
        repair_script("repair: middle", [](const auto& groups) { return middle_segment_groups(groups, 1); }));
    EXPECT_GT(repair_counts.intact, 0u);
    EXPECT_GT(repair_counts.corrupt, 0u);
    EXPECT_GT(repair_counts.interrupted, 0u);
}
TEST(CrashRepair, TwoHolesOfOneSegment) {
    run_crash_script(repair_script("repair: two holes",
                                   [](const auto& groups) { return middle_segment_groups(groups, 2); }));
}
// It is sealed first, and another one is active from then on.
TEST(CrashRepair, TheActiveSegment) {
    run_crash_script(repair_script(
        "repair: active", [](const auto& groups) { return std::vector<size_t>{groups.size() - 2}; }));
}

}  // namespace
}  // namespace raftd::crash
