// Members whose snapshots rot: a damaged archive or state is fetched again from a member that has the same
// content.
#include "sim/world/files.h"
#include "snapshot/archive_reader.h"
#include "snapshot/data_dir.h"
#include "snapshot/save_reader.h"
#include "tests/support/rotting.h"

namespace raftd::sim {
namespace {

/// The same archive in another file, as another level of compression makes it. Its size.
uint64_t pack_again(SimStorage& storage, const std::string& name) {
    const std::string dir = "/data/snapshot";
    SimFiles files(storage);
    auto reader = snapshot::ArchiveReader::open(files, dir + "/" + name);
    EXPECT_TRUE(reader);
    snapshot::ArchiveWriter writer("/data", reader->info().before, 19);
    for (size_t frame = 0; frame < reader->frames().size(); ++frame)
        EXPECT_TRUE(writer.add(files, *reader->content(frame)));
    auto made = writer.finish(files);
    EXPECT_EQ(made->name(), name);
    EXPECT_EQ(files.rename("/data/" + name, dir + "/" + name).error, 0);
    EXPECT_EQ(files.sync_dir(dir).error, 0);
    return made->file_bytes;
}

// An archive is fetched again by the hash of its content, whether a reader finds the damage or a member that
// asks for the file; a state too, or a later snapshot makes it needless.
TEST(SimRepair, DamagedFilesOfTheSnapshotAreFetchedFromTheOthers) {
    Rotting world(true);
    const uint32_t member = world.follower();
    world.cluster.expect_damage(member);
    const auto archives = world.cluster.node(member)->snapshot()->archives;
    ASSERT_GT(archives.size(), 8u);
    for (size_t i = 1; i < 5; ++i)
        ASSERT_TRUE(
            world.cluster.storage(member).flip_bit("/data/snapshot/" + archives[i].name(), 150 + i, 3));
    world.begin_verify(member);
    world.until([&] { return world.cluster.node(member)->repaired().files == 4; });
    EXPECT_GT(world.ledger.records_acked(), 0u);
    world.expect_all_whole();
    world.writer->set_appending(false);
    world.run_for(seconds(3));
    const std::string state = world.cluster.node(member)->snapshot()->state.name;
    ASSERT_EQ(state, world.cluster.node(world.leader())->snapshot()->state.name);
    ASSERT_TRUE(world.cluster.storage(member).flip_bit("/data/snapshot/" + state, 100, 3));
    world.begin_verify(member);
    world.until([&] { return world.cluster.node(member)->repaired().files == 1; });
    world.expect_all_whole();
}

// Members pack with zstd of other versions, or at other levels: the content counts, not the file.
TEST(SimRepair, AnArchiveThatTheOthersPackedOtherwiseIsTaken) {
    Rotting world(true);
    const uint32_t member = world.follower();
    world.cluster.expect_damage(member);
    const std::string name = world.cluster.node(member)->snapshot()->archives.at(2).name();
    uint64_t bytes_there = 0;
    for (uint32_t i = 1; i <= 3; ++i)
        if (i != member) bytes_there = pack_again(world.cluster.storage(i), name);
    ASSERT_TRUE(world.cluster.storage(member).flip_bit("/data/snapshot/" + name, 150, 3));
    const auto bytes_known = [&] {
        for (const snapshot::ArchiveInfo& archive : world.cluster.node(member)->snapshot()->archives)
            if (archive.name() == name) return archive.file_bytes;
        return uint64_t{0};
    };
    ASSERT_NE(bytes_known(), bytes_there);
    world.begin_verify(member);
    world.until([&] { return world.cluster.node(member)->repaired().files == 1; });
    EXPECT_EQ(bytes_known(), bytes_there);  // a backup says so beforehand
    world.expect_all_whole();
    EXPECT_EQ(bytes_known(), bytes_there);
    // So does who looks at the files of the stopped member, whose manifest still says the former size.
    world.stop(member);
    SimFiles files(world.cluster.storage(member));
    auto saved = snapshot::Saved::open_folder(files, "/data/snapshot");
    ASSERT_TRUE(saved);
    EXPECT_TRUE(saved->verify([](size_t) { return true; }));
}

// One of two damaged files is damaged on all members: it waits, with the alarm, and holds up nothing.
TEST(SimRepair, AFileThatNobodyHasHoldsUpNoOther) {
    Rotting world(true);
    const uint32_t member = world.follower();
    const auto archives = world.cluster.node(member)->snapshot()->archives;
    ASSERT_GT(archives.size(), 4u);
    for (uint32_t i = 1; i <= 3; ++i) {
        world.cluster.expect_damage(i);
        ASSERT_TRUE(world.cluster.storage(i).flip_bit("/data/snapshot/" + archives[1].name(), 150, 3));
    }
    ASSERT_TRUE(world.cluster.storage(member).flip_bit("/data/snapshot/" + archives[3].name(), 150, 3));
    world.begin_verify(member);
    world.until([&] { return world.cluster.node(member)->repaired().files == 1; });
    world.run_for(seconds(20));
    EXPECT_EQ(world.cluster.node(member)->repaired().files, 1u);
    for (uint32_t i = 1; i <= 3; ++i) EXPECT_TRUE(world.cluster.up(i));
    EXPECT_TRUE(world.has_alarm(member, "damaged snapshot/" + archives[1].name()));
    EXPECT_FALSE(world.has_alarm(member, "damaged snapshot/" + archives[3].name()));
}

// The one that gives a snapshot to another member finds out by that, and doesn't spread it.
TEST(SimRepair, ADamagedArchiveIsNotGivenToAnother) {
    ClusterOptions options = options_for(true);
    options.wal_keep_bytes = 0;
    Rotting world(options);
    const uint32_t behind = world.follower();
    world.stop(behind);
    world.run_for(seconds(10));
    const uint32_t source = world.leader();
    world.cluster.expect_damage(source);
    const auto archives = world.cluster.node(source)->snapshot()->archives;
    const std::string newest = archives.at(archives.size() - 3).name();
    ASSERT_TRUE(world.cluster.storage(source).flip_bit("/data/snapshot/" + newest, 150, 3));
    world.cluster.start(behind);
    world.until([&] { return world.cluster.node(source)->repaired().files == 1; });
    world.expect_all_whole();
}

/// Somebody has made room on the leader's disk. Only archives have the older entries.
struct LostArchive : testing::Test {
    Rotting world{[] {
        ClusterOptions options = options_for(true);
        options.wal_keep_bytes = 0;
        return options;
    }()};
    const uint32_t member = world.leader();
    SimStorage& disk = world.cluster.storage(member);

    const std::vector<snapshot::ArchiveInfo>& archives() {
        return world.cluster.node(member)->snapshot()->archives;
    }
    std::string path(size_t place) { return "/data/snapshot/" + archives().at(place).name(); }
    void lose(size_t place) {
        world.cluster.expect_damage(member);
        ASSERT_EQ(SimFiles(disk).remove(path(place)).error, 0);
    }
    pb::Answer asked(const pb::Request& request) {
        const uint32_t stream = world.talker.ask(request);
        world.until([&] { return world.talker.heard.answers.contains(stream); });
        return world.talker.heard.answers[stream];
    }
    pb::Chain::Has chain_in(size_t place) {
        pb::Request request;
        request.mutable_chain()->set_index(raw(archives().at(place).first()));
        return asked(request).chain().has();
    }
    void expect_repaired() {
        world.run_for(seconds(5));
        ASSERT_EQ(world.cluster.node(member)->repaired().files, 1u);
        SimFiles files(disk);
        for (size_t i = 0; i < archives().size(); ++i)
            EXPECT_TRUE(snapshot::ArchiveReader::open(files, path(i)));
        world.expect_all_whole();
    }
};

TEST_F(LostArchive, IsFetchedAgainWhenAReaderMissesIt) {
    lose(1);
    world.writer->read_all(Cluster::name_of(member));
    expect_repaired();
}

TEST_F(LostArchive, IsFetchedAgainWhenAMemberMissesIt) {
    const uint32_t behind = world.follower();
    world.stop(behind);
    world.run_for(seconds(10));
    lose(archives().size() - 3);
    world.cluster.start(behind);
    expect_repaired();
}

TEST_F(LostArchive, IsFetchedAgainWhenABackupMissesIt) {
    lose(1);
    world.talker.be_client_of(Cluster::name_of(member));
    pb::Request request;
    request.mutable_begin_save()->set_index_min(1);
    const auto begun = asked(request).save_begun();
    request.mutable_read_save()->set_id(begun.id());
    request.mutable_read_save()->set_bytes_max(512u << 10);
    for (uint32_t file = 1; !asked(request).has_error(); ++file) request.mutable_read_save()->set_file(file);
    expect_repaired();
}

TEST_F(LostArchive, IsFetchedOnceMoreWhenItCantBePutInPlace) {
    lose(1);
    bool failed = false;
    disk.fault = [&](uint64_t, const DiskCall& call) {
        const bool it = call.op == DiskOp::rename && call.path.ends_with(".part");
        return Verdict{it && !std::exchange(failed, true) ? EIO : 0};
    };
    world.begin_verify(member);
    expect_repaired();
    EXPECT_TRUE(failed);
    disk.fault = nullptr;
}

// It is whole by all its checksums, and has other entries.
TEST_F(LostArchive, IsNotReplacedByAnotherOneUnderItsName) {
    lose(1);
    SimFiles files(disk);
    std::string other;
    ASSERT_EQ(io::read_file(files, path(2), 1u << 20, other).error, 0);
    ASSERT_EQ(io::write_file_atomically(files, "/data/snapshot", archives()[1].name(), as_bytes(other)).error,
              0);
    world.talker.be_client_of(Cluster::name_of(member));
    EXPECT_EQ(chain_in(1), pb::Chain::DAMAGED);
    expect_repaired();
}

TEST_F(LostArchive, IsNotOneThatCantBeOpenedJustNow) {
    disk.fault = [busy = path(1)](uint64_t, const DiskCall& call) {
        return Verdict{call.op == DiskOp::open && call.path == busy ? EMFILE : 0};
    };
    world.talker.be_client_of(Cluster::name_of(member));
    EXPECT_EQ(chain_in(1), pb::Chain::UNREADABLE);
    disk.fault = nullptr;
    EXPECT_EQ(chain_in(1), pb::Chain::YES);
    EXPECT_FALSE(world.has_alarm(member, "damaged"));
}

}  // namespace
}  // namespace raftd::sim
