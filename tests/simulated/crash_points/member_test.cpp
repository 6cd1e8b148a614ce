// Crash tests for a real member that takes snapshots during appends, trims, and installs another member's
// snapshot. Each resulting disk is verified completely before a real node starts on it and loses power again.
// In a single-member cluster, that node also becomes leader, writes and takes snapshots.
#include <gtest/gtest.h>

#include "tests/simulated/crash_points/isolated_member.h"
#include "tests/simulated/crash_points/totals.h"
#include "tests/support/request_client.h"

namespace raftd::crash {
namespace {

using sim::DurableState;
using sim::IsolatedMember;
using sim::SimFixture;

sim::ClusterOptions small_cluster_options(uint32_t members) {
    sim::ClusterOptions options;
    options.members = members;
    options.segment_bytes = 32u << 10;
    options.buffer_bytes = 64u << 10;
    options.wal_keep_bytes = 0;
    options.state.archive = {.bytes = 8u << 10, .entries = 12};
    return options;
}

class MemberSubject final : public Subject {
public:
    explicit MemberSubject(std::unique_ptr<IsolatedMember> member) : member_(std::move(member)) {}

    sim::SimStorage& disk() override { return member_->disk; }
    std::unique_ptr<Subject> copy() override {
        return std::make_unique<MemberSubject>(std::make_unique<IsolatedMember>(*member_));
    }
    bool start() override {
        if (!member_->check_disk() || !member_->start()) return false;
        IsolatedMember::record_durable(member_->node(), member_->known);
        return true;
    }
    void do_work(Random& random) override {
        member_->run_for(milliseconds(1100 + static_cast<int64_t>(random.below(200))));
        if (!member_->disk.is_down()) IsolatedMember::record_durable(member_->node(), member_->known);
    }
    void kill() override { member_->stop(); }
    void on_power_loss(Random& random) override { member_->store.cut_power(random); }

private:
    std::unique_ptr<IsolatedMember> member_;
};

/// A member of a running cluster, on which the script runs. Copies are isolated from the cluster.
class ClusterSubject final : public Subject {
public:
    explicit ClusterSubject(uint64_t seed, uint32_t members) : world(seed, small_cluster_options(members)) {
        world.start_all();
        sim::ClientLoad load;
        load.appends_per_second = 100;
        load.reads_per_second = 0;
        world.start_writer(load);
    }
    sim::SimStorage& disk() override { return world.cluster.storage(member); }
    std::unique_ptr<Subject> copy() override {
        auto clone =
            std::make_unique<IsolatedMember>(disk(), world.cluster.store(member), world.cluster.node_options(member));
        if (const daemon::Node* node = world.cluster.node(member)) {
            IsolatedMember::record_durable(*node, known);
            if (world.cluster.is_serving(member)) known.boots = std::max(known.boots, clone->boots_written());
        }
        clone->known = known;
        return std::make_unique<MemberSubject>(std::move(clone));
    }
    bool start() override { return true; }
    void do_work(Random&) override {}
    void kill() override {}

    Index snapshot() const {
        const auto* manifest = world.cluster.node(member)->snapshot();
        return manifest == nullptr ? Index{} : manifest->at.index;
    }

    SimFixture world;
    uint32_t member = 1;
    DurableState known;
};

// Creates two archives and their snapshots. Each snapshot supersedes the previous one and releases segments.
Script snapshot_script() {
    return {
        "snapshot",
        [] {
            auto subject = std::make_unique<ClusterSubject>(61, 1);
            subject->world.run_until([&] { return subject->snapshot() > Index{100}; });
            return subject;
        },
        [](Subject& subject) {
            auto& cluster = static_cast<ClusterSubject&>(subject);
            const Index before = cluster.snapshot();
            cluster.world.run_until([&] { return cluster.snapshot() > before + 12; });
            cluster.world.run_for(milliseconds(100));
        },
    };
}

Script trim_script() {
    return {
        "trim",
        [] {
            auto subject = std::make_unique<ClusterSubject>(62, 1);
            subject->world.run_until([&] { return subject->snapshot() > Index{200}; });
            subject->world.writer->set_appending(false);
            subject->world.run_for(seconds(2));
            return subject;
        },
        [](Subject& subject) {
            auto& cluster = static_cast<ClusterSubject&>(subject);
            const auto& node = *cluster.world.cluster.node(1);
            const size_t archives = node.snapshot()->archives.size();
            sim::RequestClient requester(cluster.world, 160);
            pb::Request trim;
            trim.mutable_trim()->set_before(150);
            requester.send(trim);
            cluster.world.run_until([&] { return node.snapshot()->archives.size() < archives; });
            cluster.world.run_for(milliseconds(300));
        },
    };
}

// A topic with a rule creates a plan, so the cleaner carries out the trim. The request for erasure skips its delays.
Script clean_script() {
    return {
        "clean",
        [] {
            auto subject = std::make_unique<ClusterSubject>(64, 1);
            SimFixture& world = subject->world;
            world.run_until([&] { return subject->snapshot() > Index{200}; });
            world.writer->set_appending(false);
            sim::RequestClient ruler(world, 161), creator(world, 162);
            pb::Request rule, creation;
            rule.mutable_change_rule()->set_pattern("t");
            creation.mutable_create_topics()->add_names("t");
            ruler.send(rule);
            creator.send(creation);
            world.run_until([&] { return world.cluster.node(1)->state().has_plan(); });
            world.run_for(seconds(2));
            return subject;
        },
        [](Subject& subject) {
            SimFixture& world = static_cast<ClusterSubject&>(subject).world;
            const auto& node = *world.cluster.node(1);
            sim::RequestClient trimmer(world, 163), eraser(world, 164);
            pb::Request trim, erase;
            trim.mutable_trim()->set_before(150);
            erase.mutable_erase();
            trimmer.send(trim);
            world.run_until([&] { return node.state().trim_point() == Lsn{150}; });
            eraser.send(erase);
            world.run_until([&] { return node.snapshot()->cleaning.finished != 0; });
            world.run_for(milliseconds(300));
        },
    };
}

// Starts a lagging member and runs until the member has installed a snapshot and caught up.
Script install_script() {
    return {
        "install",
        [] {
            auto subject = std::make_unique<ClusterSubject>(63, 3);
            SimFixture& world = subject->world;
            world.run_until([&] { return world.cluster.checker().committed() > 150; });
            subject->member = world.follower();
            const Index last = world.cluster.node(subject->member)->core().last();
            subject->copy();  // records the durable state before the process is killed
            world.cluster.kill(subject->member);
            world.run_until([&] {
                const uint32_t leader = world.leader();
                return leader != 0 && world.cluster.node(leader)->core().status().base.index > last;
            });
            world.writer->set_appending(false);
            world.run_for(seconds(1));
            return subject;
        },
        [](Subject& subject) {
            auto& cluster = static_cast<ClusterSubject&>(subject);
            SimFixture& world = cluster.world;
            world.cluster.start(cluster.member);
            world.run_until([&] { return world.coverage[sim::CoveragePoint::snapshot_installed] == 1; });
            world.run_for(seconds(1));
        },
    };
}

TEST(CrashMember, SnapshotSurvivesPowerLoss) { run_crash_script(snapshot_script()); }
TEST(CrashMember, TrimSurvivesPowerLoss) { run_crash_script(trim_script()); }
TEST(CrashMember, CleaningSurvivesPowerLoss) { run_crash_script(clean_script()); }
TEST(CrashMember, InstallSurvivesPowerLoss) { run_crash_script(install_script()); }

/// Returns true if no durability guarantee depends on the sync. That applies to the log's optional syncs (see
/// log_test.cpp), the directory sync after renaming a fetched file (the sync for CURRENT covers the rename),
/// the record of a download in progress, removals, and startup syncs of data that is already durable. The
/// second copy in `boots` matters only when the first copy is overwritten. A member rebuilds a run of the key index
/// that is missing or torn.
bool is_redundant_sync(const SyncCall& sync) {
    if (sync.previous_path.find("/keys") != std::string::npos && sync.previous_op != sim::DiskOp::remove)
        return sync.path.find("/keys") != std::string::npos || sync.previous_op == sim::DiskOp::make_dir;
    if (sync.path.find("/wal") != std::string::npos) {
        const bool group = sync.previous_op == sim::DiskOp::write && sync.previous_path == sync.path &&
                           sync.offset >= 8192 && sync.bytes % 4096 == 0;
        return sync.offset != 0 || sync.previous_op != sim::DiskOp::write || group;
    }
    if (sync.is_directory)
        return sync.previous_path.empty() || sync.previous_op == sim::DiskOp::remove ||
               sync.previous_path.find(".part") != std::string::npos ||
               sync.previous_path.find("/incoming") != std::string::npos;
    return sync.path.find("/incoming") != std::string::npos || sync.path.ends_with("/boots");
}

TEST(CrashMember, SlowSkippedSyncsAreDetected) {
    for (const Script& script : {trim_script(), install_script()}) {
        const SkippedSyncs skipped = skip_each_sync(script, {.disks = 180});
        for (const SyncCall& sync : skipped.undetected) EXPECT_TRUE(is_redundant_sync(sync)) << text_of(sync);
        EXPECT_GT(skipped.syncs, skipped.undetected.size());
    }
}

}  // namespace
}  // namespace raftd::crash
