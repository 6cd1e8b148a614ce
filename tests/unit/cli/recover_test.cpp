// Tests the creation of a new cluster from a stopped member's data directory.
// tests/crash/directories_test.cpp covers power loss during the operation.
#include <gtest/gtest.h>

#include "tests/support/stopped_member.h"

namespace raftd::cli {
namespace {

constexpr LogLayout kLogLayouts[] = {LogLayout::no_snapshot, LogLayout::overlaps_archives, LogLayout::after_archives};

std::map<std::string, std::string> read_tree(const sim::SimStorage& storage, const std::string& dir) {
    std::map<std::string, std::string> contents;
    sim::SimStorage copy = storage;
    sim::SimFiles files(copy);
    for (const std::string& path : storage.paths()) {
        if (!path.starts_with(dir + "/")) continue;
        EXPECT_EQ(io::read_file(files, path, 64u << 20, contents[path]).error, 0);
    }
    return contents;
}

TEST(Recover, EveryNewMemberHasAllData) {
    for (const LogLayout log : kLogLayouts) {
        SCOPED_TRACE(static_cast<int>(log));
        StoppedMember old(log);
        sim::SimFiles files(old.storage);
        const std::map<std::string, std::string> before = read_tree(old.storage, "/old");
        EXPECT_EQ(open_member_source(files, "/old/data")->next_id, NodeId{9})
            << "higher than every ID that was ever used";
        auto genesis = recover(files, restore_plan(2));
        ASSERT_TRUE(genesis) << genesis.error().message;
        EXPECT_FALSE(old.storage.has_unsynced());
        for (const char* path : {"/new/m1/data", "/new/m2/data"}) expect_recovered(files, path, old);
        const conf::ClusterSpec spec = read_cluster_spec(files, "/new");
        EXPECT_EQ(spec.config_index, raw(old.cluster.log.end.index) + 1);
        EXPECT_EQ(read_tree(old.storage, "/old"), before);
        if (log != LogLayout::no_snapshot) {
            const daemon::State state = load_snapshot_state(files, *snapshot::inspect_data_dir(files, "/new/m2/data"));
            EXPECT_NE(state.find("job"), nullptr) << "producers are preserved";
            EXPECT_EQ(state.retention().cursors().size(), 6u) << "later cursors appear when the log is applied";
        }
        // The result is an ordinary data directory, so it can be recovered again.
        RestoredCluster next = restore_plan(1);
        next.dir = "/newer";
        auto again = recover(files, next, "/new/m1/data");
        ASSERT_TRUE(again) << again.error().message;
        EXPECT_GT(read_cluster_spec(files, "/newer").members[0].id, spec.members[1].id);
    }
}

// Machines that restore independently may have been given the directories of different members.
TEST(Recover, DifferentLogYieldsDifferentGenesis) {
    for (const LogLayout log : kLogLayouts) {
        StoppedMember old(log), same(log), other(log, {1, 2, 3});
        std::vector<uint64_t> geneses;
        for (StoppedMember* member : {&old, &same, &other}) {
            sim::SimFiles files(member->storage);
            RestoredCluster cluster = restore_plan(2);
            for (conf::MemberSpec& spec : cluster.spec.members) spec.id = spec.id + 10;
            auto genesis = recover(files, cluster);
            ASSERT_TRUE(genesis) << genesis.error().message;
            geneses.push_back(snapshot::genesis_hash(*genesis));
        }
        EXPECT_EQ(geneses[0], geneses[1]);
        EXPECT_NE(geneses[0], geneses[2]);
    }
}

TEST(Recover, RestoresToEveryBatchBoundary) {
    for (const LogLayout log : kLogLayouts) {
        const StoppedMember old(log);
        for (const uint64_t upto : old.cluster.batch_ends) {
            SCOPED_TRACE(upto);
            sim::SimStorage storage = old.storage;
            sim::SimFiles files(storage);
            auto genesis = recover(files, restore_plan(1), "/old/data", RestoreTarget{RestoreTarget::By::lsn, upto});
            ASSERT_TRUE(genesis) << genesis.error().message;
            auto member = open_and_verify(files, "/new/m1/data");
            ASSERT_TRUE(member) << member.error().message;
            EXPECT_EQ(member->last.lsn_next, Lsn{upto + 1});
            EXPECT_EQ(read_cluster_spec(files, "/new").config_index, raw(member->config.index));
        }
        sim::SimStorage storage = old.storage;
        sim::SimFiles files(storage);
        const uint64_t beyond = old.cluster.batch_ends.back() + 1;
        auto genesis = recover(files, restore_plan(1), "/old/data", RestoreTarget{RestoreTarget::By::lsn, beyond});
        ASSERT_FALSE(genesis);
        EXPECT_EQ(genesis.error().code, Errc::not_found);
    }
}

// A checkpoint retains its archive after the archive's records are trimmed, until a later trim drops the
// checkpoint too. A log that ends before the later trim would list the checkpoint without its data.
TEST(Recover, RefusesEarlierPointIfCheckpointArchiveWasDeleted) {
    BackupSource cluster(1);
    const uint64_t first = raw(cluster.log.end.lsn_next);
    cluster.apply_entry(cluster.log.put_checkpoint(first - 1, 1, 0, 1));
    cluster.apply_entry(cluster.log.take_snapshot());
    cluster.write_records(3, 0, 0);
    cluster.apply_entry(cluster.log.trim(first));
    cluster.apply_entry(cluster.log.take_snapshot());
    const StoppedMember old(LogLayout::after_archives, {1, 2, 3}, std::move(cluster));
    ASSERT_EQ(old.cluster.state.retention().checkpoints().size(), 1u);
    for (const bool released : {false, true}) {
        sim::SimStorage storage = old.storage;
        sim::SimFiles files(storage);
        snapshot::SnapshotManifest manifest = *snapshot::inspect_data_dir(files, "/old/data").value().current.snapshot;
        manifest.archives.erase(manifest.archives.begin(), manifest.archives.end() - (released ? 1 : 2));
        manifest.revision = released;
        ASSERT_EQ(manifest.log_start().index < old.cluster.state.first_index(), !released);
        ASSERT_TRUE(snapshot::publish(files, "/old/data/snapshot", manifest));
        auto genesis = recover(files, restore_plan(1), "/old/data", RestoreTarget{RestoreTarget::By::lsn, first + 2});
        EXPECT_EQ(genesis ? Errc::ok : genesis.error().code, released ? Errc::conflict : Errc::ok);
    }
}

TEST(Recover, RefusesRemovedMember) {
    StoppedMember old(LogLayout::no_snapshot, {2, 3});
    sim::SimFiles files(old.storage);
    auto member = open_and_verify(files, "/old/data");
    ASSERT_FALSE(member);
    EXPECT_EQ(member.error().code, Errc::conflict);
    EXPECT_NE(member.error().message.find("n1 was removed from its cluster at entry"), std::string::npos)
        << member.error().message;
}

TEST(Recover, RefusesIncompleteDirectory) {
    StoppedMember old(LogLayout::no_snapshot);
    old.storage.remove("/old/data/identity.toml");
    sim::SimFiles files(old.storage);
    auto member = open_and_verify(files, "/old/data");
    ASSERT_FALSE(member);
    EXPECT_EQ(member.error().code, Errc::conflict);
}

// Startup trusts the footer of a sealed segment and reads no archives, but recovery must verify every entry.
TEST(Recover, RefusesCorruptionInAnyFile) {
    const StoppedMember intact(LogLayout::after_archives);
    uint64_t cases = 0;
    for (const std::string& path : intact.storage.paths()) {
        const bool log = path.ends_with(".wal");
        if (!log && (!path.starts_with("/old/data/snapshot/") || path.ends_with("manifest-0.json"))) continue;
        SCOPED_TRACE(path);
        sim::SimStorage storage = intact.storage;
        ASSERT_TRUE(storage.flip_bit(path, log ? wal::kFirstGroupOffset + 300 : 20, 2));
        sim::SimFiles files(storage);
        auto member = open_and_verify(files, "/old/data");
        ASSERT_FALSE(member);
        EXPECT_EQ(member.error().code, Errc::damaged) << member.error().message;
        ++cases;
        if (!path.ends_with(".zst")) continue;
        storage = intact.storage;
        storage.remove(path);
        EXPECT_FALSE(open_and_verify(files, "/old/data"));
    }
    EXPECT_GE(cases, 7u);
}

TEST(Recover, ReportsLeftoverStagingDirectory) {
    StoppedMember old(LogLayout::no_snapshot);
    sim::SimFiles files(old.storage);
    RestoredCluster cluster = restore_plan(1);
    cluster.should_continue = [] { return false; };
    auto stopped = recover(files, cluster);
    ASSERT_FALSE(stopped);
    EXPECT_EQ(stopped.error().message, "interrupted; nothing was created");
    auto again = recover(files, restore_plan(1));
    ASSERT_FALSE(again);
    EXPECT_EQ(again.error().hint, "if no other restore is running: rm -r /new.unfinished");
}

}  // namespace
}  // namespace raftd::cli
