// Tests the creation of a new cluster from a backup. tests/simulated/crash_points/directories_test.cpp covers power
// loss during a restore.
#include <gtest/gtest.h>

#include "backup/restored_cluster.h"
#include "base/checksum.h"
#include "daemon/config_history.h"
#include "sim/world/machine.h"
#include "tests/support/restore_fixture.h"
#include "wal/offline.h"

namespace raftd::backup {
namespace {

TEST(Restore, PreservesRecordsProducersCursorsAndCheckpoints) {
    sim::SimStorage storage = machine_with_backup();
    sim::SimFiles files(storage);
    auto genesis = restore(files, restore_plan());
    ASSERT_TRUE(genesis) << genesis.error().message;
    EXPECT_FALSE(storage.has_unsynced());
    EXPECT_EQ(read_cluster_spec(files, "/new").config_index, raw(backup_source().log.end.index))
        << "`member apply` compares this index";
    for (uint64_t i = 1; i <= 3; ++i) {
        snapshot::DataDir dir =
            expect_valid_data_dir(files, "/new/m" + std::to_string(i) + "/data", backup_source().log.end);
        EXPECT_EQ(dir.identity.cluster_id, (ClusterId{7, 8}));
        EXPECT_EQ(dir.identity.id, NodeId{6 + i});
        EXPECT_EQ(dir.genesis.min_members, 0u) << "min_members applies only to the original cluster";
        const auto records = read_archived_records(files, dir);
        ASSERT_EQ(records.size(), backup_source().records.size());
        for (const auto& [lsn, record] : backup_source().records) EXPECT_EQ(records.at(lsn), record.text);
        state::State state = load_snapshot_state(files, dir);
        const state::State& source_state = backup_source().state;
        EXPECT_EQ(state.point(), dir.base);
        ASSERT_NE(state.producers().find("job"), nullptr);
        EXPECT_EQ(state.producers().find("job")->last_sequence, source_state.producers().find("job")->last_sequence);
        EXPECT_EQ(state.producers().find("job")->records, source_state.producers().find("job")->records);
        EXPECT_NE(state.producers().find("job")->result_of(1), nullptr);
        EXPECT_EQ(state.retention().cursors().of_log().size(), source_state.retention().cursors().of_log().size());
        EXPECT_EQ(state.retention().checkpoints().all().size(), source_state.retention().checkpoints().all().size());
        EXPECT_EQ(state.trim_point(), source_state.trim_point());
        EXPECT_EQ(state.archives().marks(), source_state.archives().marks());
        ASSERT_EQ(state.configs().size(), 1u) << "only the new configuration remains";
        EXPECT_EQ(state.configs().begin()->first, dir.base.index);
        EXPECT_EQ(state.used_ids(),
                  (std::set<NodeId>{NodeId{1}, NodeId{2}, NodeId{3}, NodeId{6}, NodeId{7}, NodeId{8}, NodeId{9}}));
    }
}

// Each machine restores its own member independently, and all must produce identical snapshot files.
TEST(Restore, IsTheSameOnEveryMachine) {
    std::map<std::string, std::string> first;
    for (size_t local_index = 1; local_index <= 3; ++local_index) {
        sim::SimStorage storage = machine_with_backup();
        sim::SimFiles files(storage);
        RestoredCluster cluster = restore_plan(3, local_index);
        cluster.salt_seed = local_index;
        ASSERT_TRUE(restore(files, cluster));
        const std::string dir = "/new/m" + std::to_string(local_index) + "/data/snapshot";
        std::map<std::string, std::string> contents;
        for (auto& [name, content] : snapshot::backup_files(files, dir)) contents[name] = content;
        if (local_index == 1) first = contents;
        EXPECT_EQ(contents, first);
        int err = 0;
        EXPECT_EQ(files.list("/new", err),
                  (std::vector<std::string>{"cluster.toml", "m" + std::to_string(local_index)}));
    }
    EXPECT_GE(first.size(), 7u);
}

TEST(Restore, DifferentPlanYieldsDifferentGenesis) {
    std::set<uint64_t> geneses;
    for (int i = 0; i < 4; ++i) {
        sim::SimStorage storage = machine_with_backup();
        sim::SimFiles files(storage);
        RestoredCluster cluster = restore_plan();
        if (i == 1) cluster.spec.id.low ^= 1;
        if (i == 2) cluster.spec.members[0].peer = "elsewhere:1";
        // Restoring up to the last record omits only the final snapshot entry, but it yields a different
        // state, without producers.
        auto genesis =
            restore(files, cluster,
                    i == 3 ? std::optional(RestoreTarget{RestoreTarget::By::lsn, backup_source().batch_ends.back()})
                           : std::nullopt);
        ASSERT_TRUE(genesis) << genesis.error().message;
        geneses.insert(snapshot::genesis_hash(*genesis));
    }
    EXPECT_EQ(geneses.size(), 4u);
}

TEST(Restore, TargetLsnKeepsOnlyCompleteBatches) {
    const uint64_t last = backup_source().records.rbegin()->first;
    uint64_t first_end = backup_source().batch_ends.front();
    for (uint64_t upto = 1; upto <= last; ++upto) {
        SCOPED_TRACE(upto);
        sim::SimStorage storage = machine_with_backup();
        sim::SimFiles files(storage);
        auto genesis = restore(files, restore_plan(1), RestoreTarget{RestoreTarget::By::lsn, upto});
        if (upto < first_end) {  // the target is inside the first batch
            ASSERT_FALSE(genesis);
            EXPECT_EQ(genesis.error().code, Errc::not_found);
            continue;
        }
        ASSERT_TRUE(genesis) << genesis.error().message;
        const auto next_end =
            std::upper_bound(backup_source().batch_ends.begin(), backup_source().batch_ends.end(), upto);
        const uint64_t kept = *std::prev(next_end);
        snapshot::DataDir dir = expect_valid_data_dir(
            files, "/new/m1/data",
            {genesis->at.index, genesis->at.term, genesis->chain_before, Lsn{kept + 1}, genesis->timestamp_ms});
        const auto records = read_archived_records(files, dir);
        ASSERT_EQ(records.size(), kept);
        for (const auto& [lsn, record] : records) EXPECT_EQ(record, backup_source().records.at(lsn).text);
        state::State state = load_snapshot_state(files, dir);
        EXPECT_EQ(state.producers().count(), 0u);
        EXPECT_NE(state.producers().evicted().find("job"), nullptr) << "`job` must not restart from its first record";
        EXPECT_EQ(state.retention().cursors().of_log().size(), 0u);
        EXPECT_EQ(state.archives().open_first(), dir.base.index + 1);
        uint64_t bytes = 0;
        for (const auto& archive : dir.current.snapshot->archives) bytes += archive.content_bytes;
        EXPECT_EQ(state.archives().bytes_total(), bytes);
        for (const auto& [id, checkpoint] : state.retention().checkpoints().all())
            EXPECT_LE(raw(checkpoint.upto), kept);
        if (HasFailure()) return;
    }
}

TEST(Restore, TargetTimeKeepsEarlierRecords) {
    for (uint64_t ms : {uint64_t{1}, uint64_t{1200}, uint64_t{1500}, uint64_t{999'999}}) {
        SCOPED_TRACE(ms);
        uint64_t expected = 0;
        for (const auto& [lsn, record] : backup_source().records)
            if (record.timestamp_ms <= ms) expected = lsn;
        sim::SimStorage storage = machine_with_backup();
        sim::SimFiles files(storage);
        auto genesis = restore(files, restore_plan(1), RestoreTarget{RestoreTarget::By::time_ms, ms});
        ASSERT_EQ(genesis.has_value(), expected != 0);
        if (!genesis) {
            EXPECT_EQ(genesis.error().code, Errc::not_found);
            continue;
        }
        auto dir = snapshot::inspect_data_dir(files, "/new/m1/data");
        ASSERT_TRUE(dir);
        EXPECT_EQ(read_archived_records(files, *dir).size(), expected);
    }
}

TEST(Restore, RefusesTargetBeyondEnd) {
    sim::SimStorage storage = machine_with_backup();
    sim::SimFiles files(storage);
    auto genesis =
        restore(files, restore_plan(), RestoreTarget{RestoreTarget::By::lsn, backup_source().records.size() + 1});
    ASSERT_FALSE(genesis);
    EXPECT_EQ(genesis.error().code, Errc::not_found);
    EXPECT_NE(genesis.error().message.find("beyond the end"), std::string::npos) << genesis.error().message;
}

TEST(Restore, RestoredClusterCanBeBackedUpAndRestored) {
    sim::SimStorage storage = machine_with_backup();
    sim::SimFiles files(storage);
    for (uint64_t generation = 1; generation <= 4; ++generation) {
        SCOPED_TRACE(generation);
        RestoredCluster cluster = restore_plan(1);
        cluster.dir = "/new" + std::to_string(generation);
        cluster.spec.id = {7, 8 + generation};
        cluster.spec.members[0].id = NodeId{6 + generation};
        // Generation 3 is restored to the point where generation 2 began, and generation 4 to an earlier
        // point.
        std::optional<RestoreTarget> upto;
        if (generation >= 3) upto = {RestoreTarget::By::lsn, backup_source().records.size() - (generation - 3) * 40};
        auto genesis = restore(files, cluster, upto);
        ASSERT_TRUE(genesis) << genesis.error().message;
        auto dir = snapshot::inspect_data_dir(files, cluster.dir + "/m1/data");
        ASSERT_TRUE(dir) << dir.error().message;
        EXPECT_EQ(load_snapshot_state(files, *dir).point(), dir->base);
        read_archived_records(files, *dir);
        snapshot::put_file(files, "/save", snapshot::make_tar(snapshot::backup_files(files, dir->path + "/snapshot")));
    }
}

// A new member must receive the restored data as a snapshot. Its empty log must not appear to extend to the
// restore point.
TEST(Restore, MemberAddedLaterStartsAtIndexZero) {
    sim::SimStorage storage = machine_with_backup();
    sim::SimFiles files(storage);
    auto genesis = restore(files, restore_plan());
    ASSERT_TRUE(genesis);
    storage.make_dir("/later");
    snapshot::Identity identity{genesis->cluster_id, "fresh", NodeId{10}, "m4", {3, 4}};
    ASSERT_TRUE(snapshot::create_data_dir(files, "/later/data", *genesis, identity));
    auto dir = snapshot::inspect_data_dir(files, "/later/data");
    ASSERT_TRUE(dir) << dir.error().message;
    EXPECT_EQ(dir->base.index, Index{});
    EXPECT_EQ(dir->base.lsn_next, Lsn{1});
    EXPECT_EQ(daemon::cluster_config_at(dir->current, dir->base.index).index, Index{});
    auto survivor = open_member_source(files, "/later/data");
    ASSERT_FALSE(survivor);
    EXPECT_EQ(survivor.error().code, Errc::conflict);
}

TEST(Restore, NeverOverwritesExistingDirectory) {
    sim::SimStorage storage = machine_with_backup();
    sim::SimFiles files(storage);
    storage.make_dir("/new");
    snapshot::put_file(files, "/new/precious", "data");
    auto genesis = restore(files, restore_plan());
    ASSERT_FALSE(genesis);
    EXPECT_EQ(genesis.error().code, Errc::conflict);
    std::string content;
    EXPECT_EQ(io::read_file(files, "/new/precious", 100, content).error, 0);
    EXPECT_EQ(content, "data");
}

// Two concurrent restores may both find that the directory does not exist. One of them creates the cluster,
// and the other changes nothing.
TEST(Restore, OnlyOneOfTwoConcurrentRestoresSucceeds) {
    sim::SimStorage storage = machine_with_backup();
    sim::SimFiles files(storage);
    uint64_t begun = 0, attempts = 0;
    RestoredCluster first = restore_plan();
    first.on_staging_created = [&] { ++begun; };
    std::vector<std::string> before;
    first.should_continue = [&] {  // called repeatedly during the first restore
        before = storage.paths();
        RestoredCluster second = restore_plan();
        second.on_staging_created = [&] { ++begun; };
        auto genesis = restore(files, second);
        EXPECT_FALSE(genesis);
        EXPECT_EQ(genesis.error().code, Errc::conflict) << genesis.error().message;
        EXPECT_EQ(storage.paths(), before);
        ++attempts;
        return true;
    };
    ASSERT_TRUE(restore(files, first));
    EXPECT_EQ(begun, 1u) << "only the owner of the staging directory may clean it up";
    EXPECT_GT(attempts, 3u);
    read_archived_records(files, expect_valid_data_dir(files, "/new/m1/data", backup_source().log.end));
}

// A concurrent restore completes just before this restore renames its staging directory.
TEST(Restore, FailsIfTargetAppearsBeforeRename) {
    struct NameTakenFiles final : sim::SimFiles {
        using SimFiles::SimFiles;
        io::FileResult rename(std::string_view from, std::string_view to) override {
            return to == "/new" ? io::FileResult{ENOTEMPTY, 0} : SimFiles::rename(from, to);
        }
    };
    sim::SimStorage storage = machine_with_backup();
    NameTakenFiles files(storage);
    auto genesis = restore(files, restore_plan());
    ASSERT_FALSE(genesis);
    EXPECT_EQ(genesis.error().code, Errc::conflict) << genesis.error().message;
}

TEST(Restore, RefusesAndRenumbersUsedIds) {
    sim::SimStorage storage = machine_with_backup();
    sim::SimFiles files(storage);
    RestoredCluster cluster = restore_plan();
    for (uint64_t i = 0; i < 3; ++i) cluster.spec.members[i].id = NodeId{i + 1};
    auto genesis = restore(files, cluster);
    ASSERT_FALSE(genesis);
    EXPECT_EQ(genesis.error().code, Errc::bad_input);
    EXPECT_TRUE(renumber_members(cluster.spec, NodeId{7}));
    EXPECT_EQ(cluster.spec.members[2].id, NodeId{9});
    EXPECT_FALSE(renumber_members(cluster.spec, NodeId{7}));
}

TEST(Restore, MemberDirectoryMustBeDirectChildOfTarget) {
    sim::SimStorage storage = machine_with_backup();
    sim::SimFiles files(storage);
    for (const char* data : {"../x", "/x", "a/b", "."}) {
        RestoredCluster cluster = restore_plan();
        cluster.spec.members[1].data = data;
        auto genesis = restore(files, cluster);
        ASSERT_FALSE(genesis) << data;
        EXPECT_EQ(genesis.error().code, Errc::bad_input);
    }
    auto no_local_member = restore(files, restore_plan(3, 0));
    ASSERT_FALSE(no_local_member);
    EXPECT_EQ(no_local_member.error().code, Errc::bad_input);
    for (const std::string& path : storage.paths()) EXPECT_TRUE(path == "/save" || path.starts_with("/member")) << path;
}

}  // namespace
}  // namespace raftd::backup
