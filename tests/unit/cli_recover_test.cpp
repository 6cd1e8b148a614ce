// A new cluster from a stopped member: what it takes over, what it refuses, where it is cut. That it is
// complete or not there after a power cut: tests/crash/folders_test.cpp.
#include <gtest/gtest.h>

#include "tests/support/stopped_member.h"

namespace raftd::cli {
namespace {

constexpr Log kLogs[] = {Log::alone, Log::beside_archives, Log::behind_archives};

std::map<std::string, std::string> everything_in(const sim::SimStorage& storage, const std::string& folder) {
    std::map<std::string, std::string> found;
    sim::SimStorage copy = storage;
    sim::SimFiles files(copy);
    for (const std::string& path : storage.paths()) {
        if (!path.starts_with(folder + "/")) continue;
        EXPECT_EQ(io::read_file(files, path, 64u << 20, found[path]).error, 0);
    }
    return found;
}

TEST(Recover, EveryNewMemberHasAllThatTheOldOneHad) {
    for (const Log log : kLogs) {
        SCOPED_TRACE(static_cast<int>(log));
        StoppedMember old(log);
        sim::SimFiles files(old.storage);
        const std::map<std::string, std::string> before = everything_in(old.storage, "/old");
        EXPECT_EQ(open_member(files, "/old/data")->next_id, NodeId{9}) << "above all that were ever used";
        auto made = recover(files, plan(2));
        ASSERT_TRUE(made) << made.error().what;
        EXPECT_FALSE(old.storage.has_unsynced());
        for (const char* path : {"/new/m1/data", "/new/m2/data"}) expect_taken_over(files, path, old);
        const conf::ClusterSpec spec = spec_in(files, "/new");
        EXPECT_EQ(spec.config_index, raw(old.cluster.log.end.index) + 1);
        EXPECT_EQ(everything_in(old.storage, "/old"), before);
        if (log != Log::alone) {
            const daemon::State state = state_of(files, *snapshot::inspect(files, "/new/m2/data"));
            EXPECT_NE(state.find("job"), nullptr) << "producers go on";
            EXPECT_EQ(state.retained().cursors().size(), 6u) << "those of the log come when it is applied";
        }
        // And it is a member's directory like any other.
        RestoredCluster next = plan(1);
        next.folder = "/newer";
        auto again = recover(files, next, "/new/m1/data");
        ASSERT_TRUE(again) << again.error().what;
        EXPECT_GT(spec_in(files, "/newer").members[0].id, spec.members[1].id);
    }
}

// Machines that restore apart may have been given different members' directories.
TEST(Recover, AnotherLogIsAnotherGenesis) {
    for (const Log log : kLogs) {
        StoppedMember old(log), same(log), other(log, {1, 2, 3});
        std::vector<uint64_t> geneses;
        for (StoppedMember* member : {&old, &same, &other}) {
            sim::SimFiles files(member->storage);
            RestoredCluster cluster = plan(2);
            for (conf::MemberSpec& spec : cluster.spec.members) spec.id = spec.id + 10;
            auto made = recover(files, cluster);
            ASSERT_TRUE(made) << made.error().what;
            geneses.push_back(snapshot::genesis_hash(*made));
        }
        EXPECT_EQ(geneses[0], geneses[1]);
        EXPECT_NE(geneses[0], geneses[2]);
    }
}

TEST(Recover, CutAtEveryBatchKeepsAllUpToIt) {
    for (const Log log : kLogs) {
        const StoppedMember old(log);
        for (const uint64_t upto : old.cluster.batch_ends) {
            SCOPED_TRACE(upto);
            sim::SimStorage storage = old.storage;
            sim::SimFiles files(storage);
            auto made = recover(files, plan(1), "/old/data", RestoreUpto{RestoreUpto::By::lsn, upto});
            ASSERT_TRUE(made) << made.error().what;
            auto member = examine(files, "/new/m1/data");
            ASSERT_TRUE(member) << member.error().what;
            EXPECT_EQ(member->last.lsn_next, Lsn{upto + 1});
            EXPECT_EQ(spec_in(files, "/new").config_index, raw(member->config.index));
        }
        sim::SimStorage storage = old.storage;
        sim::SimFiles files(storage);
        const uint64_t beyond = old.cluster.batch_ends.back() + 1;
        auto made = recover(files, plan(1), "/old/data", RestoreUpto{RestoreUpto::By::lsn, beyond});
        ASSERT_FALSE(made);
        EXPECT_EQ(made.error().code, Errc::not_found);
    }
}

// A checkpoint keeps its archive after the records there were trimmed, until a later trim drops it too. A log
// that ends before that trim would list the checkpoint and lack its bytes.
TEST(Recover, IsNotCutOnceTheArchiveOfACheckpointIsGone) {
    SavedCluster cluster(1);
    const uint64_t first = raw(cluster.log.end.lsn_next);
    cluster.take(cluster.log.put(first - 1, 1, 0, 1));
    cluster.take(cluster.log.cut());
    cluster.write_records(3, 0, 0);
    cluster.take(cluster.log.trim(first));
    cluster.take(cluster.log.cut());
    const StoppedMember old(Log::behind_archives, {1, 2, 3}, std::move(cluster));
    ASSERT_EQ(old.cluster.state.retained().checkpoints().size(), 1u);
    for (const bool released : {false, true}) {
        sim::SimStorage storage = old.storage;
        sim::SimFiles files(storage);
        snapshot::SnapshotManifest manifest = *snapshot::inspect(files, "/old/data").value().current.snapshot;
        manifest.archives.erase(manifest.archives.begin(), manifest.archives.end() - (released ? 1 : 2));
        manifest.revision = released;
        ASSERT_EQ(manifest.begin().index < old.cluster.state.first_index(), !released);
        ASSERT_TRUE(snapshot::put_in_force(files, "/old/data/snapshot", manifest));
        auto made = recover(files, plan(1), "/old/data", RestoreUpto{RestoreUpto::By::lsn, first + 2});
        EXPECT_EQ(made ? Errc::ok : made.error().code, released ? Errc::conflict : Errc::ok);
    }
}

TEST(Recover, WhatWasRemovedFromItsClusterIsRefused) {
    StoppedMember old(Log::alone, {2, 3});
    sim::SimFiles files(old.storage);
    auto member = examine(files, "/old/data");
    ASSERT_FALSE(member);
    EXPECT_EQ(member.error().code, Errc::conflict);
    EXPECT_NE(member.error().what.find("n1 was removed from its cluster by entry"), std::string::npos)
        << member.error().what;
}

TEST(Recover, AHalfMadeDirectoryIsRefused) {
    StoppedMember old(Log::alone);
    old.storage.remove("/old/data/identity.toml");
    sim::SimFiles files(old.storage);
    auto member = examine(files, "/old/data");
    ASSERT_FALSE(member);
    EXPECT_EQ(member.error().code, Errc::conflict);
}

// A start would believe a sealed segment's footer, and reads no archives; here every entry counts.
TEST(Recover, OneDamagedByteAnywhereIsRefused) {
    const StoppedMember whole(Log::behind_archives);
    uint64_t tried = 0;
    for (const std::string& path : whole.storage.paths()) {
        const bool log = path.ends_with(".wal");
        if (!log && (!path.starts_with("/old/data/snapshot/") || path.ends_with("manifest-0.json"))) continue;
        SCOPED_TRACE(path);
        sim::SimStorage storage = whole.storage;
        ASSERT_TRUE(storage.flip_bit(path, log ? wal::kFirstGroupAt + 300 : 20, 2));
        sim::SimFiles files(storage);
        auto member = examine(files, "/old/data");
        ASSERT_FALSE(member);
        EXPECT_EQ(member.error().code, Errc::damaged) << member.error().what;
        ++tried;
        if (!path.ends_with(".zst")) continue;
        storage = whole.storage;
        storage.remove(path);
        EXPECT_FALSE(examine(files, "/old/data"));
    }
    EXPECT_GE(tried, 7u);
}

TEST(Recover, WhatAnInterruptedCallLeftIsNamed) {
    StoppedMember old(Log::alone);
    sim::SimFiles files(old.storage);
    RestoredCluster cluster = plan(1);
    cluster.go_on = [] { return false; };
    auto stopped = recover(files, cluster);
    ASSERT_FALSE(stopped);
    EXPECT_EQ(stopped.error().what, "interrupted; nothing was made");
    auto again = recover(files, plan(1));
    ASSERT_FALSE(again);
    EXPECT_EQ(again.error().hint, "if no other one runs: rm -r /new.unfinished");
}

}  // namespace
}  // namespace raftd::cli
