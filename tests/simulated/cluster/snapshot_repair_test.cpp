// Tests that a corrupt or missing archive or state file is fetched from a member that has the same content.
#include "backup/backup_reader.h"
#include "sim/world/files.h"
#include "snapshot/archive_reader.h"
#include "snapshot/datadir/data_dir.h"
#include "tests/simulated/cluster/bit_rot_fixture.h"

namespace raftd::sim {
namespace {

/// Rewrites the archive with a different compression level and returns its new file size.
uint64_t recompress_archive(SimStorage& storage, const std::string& name) {
    const std::string dir = "/data/snapshot";
    SimFiles files(storage);
    auto reader = snapshot::ArchiveReader::open(files, dir + "/" + name);
    EXPECT_TRUE(reader);
    snapshot::ArchiveWriter writer("/data", reader->info().before, 19);
    for (size_t frame = 0; frame < reader->frames().size(); ++frame)
        EXPECT_TRUE(writer.add(files, *reader->read_frame(frame)));
    auto info = writer.finish(files);
    EXPECT_EQ(info->name(), name);
    EXPECT_EQ(files.rename("/data/" + name, dir + "/" + name).error, 0);
    EXPECT_EQ(files.sync_dir(dir).error, 0);
    return info->file_bytes;
}

// A file is fetched by its content hash, whichever reader detects the corruption. A later snapshot can make
// the repair of a state file unnecessary.
TEST(SimRepair, RefetchesCorruptSnapshotFiles) {
    BitRotFixture world(true);
    const uint32_t member = world.follower();
    world.cluster.expect_corruption(member);
    const auto archives = world.cluster.node(member)->snapshot()->archives;
    ASSERT_GT(archives.size(), 8u);
    for (size_t i = 1; i < 5; ++i)
        ASSERT_TRUE(world.cluster.storage(member).flip_bit("/data/snapshot/" + archives[i].name(), 150 + i, 3));
    world.start_verify(member);
    world.run_until([&] { return world.cluster.node(member)->repair_counts().files == 4; });
    EXPECT_GT(world.oracle.records_acked(), 0u);
    world.expect_all_intact();
    world.writer->set_appending(false);
    world.run_for(seconds(3));
    const std::string state = world.cluster.node(member)->snapshot()->state.name;
    ASSERT_EQ(state, world.cluster.node(world.leader())->snapshot()->state.name);
    ASSERT_TRUE(world.cluster.storage(member).flip_bit("/data/snapshot/" + state, 100, 3));
    world.start_verify(member);
    world.run_until([&] { return world.cluster.node(member)->repair_counts().files == 1; });
    world.expect_all_intact();
}

// Members can use different zstd versions or levels, so only the uncompressed content must match.
TEST(SimRepair, AcceptsDifferentlyCompressedArchive) {
    BitRotFixture world(true);
    const uint32_t member = world.follower();
    world.cluster.expect_corruption(member);
    const std::string name = world.cluster.node(member)->snapshot()->archives.at(2).name();
    uint64_t peer_bytes = 0;
    for (uint32_t i = 1; i <= 3; ++i)
        if (i != member) peer_bytes = recompress_archive(world.cluster.storage(i), name);
    ASSERT_TRUE(world.cluster.storage(member).flip_bit("/data/snapshot/" + name, 150, 3));
    const auto manifest_bytes = [&] {
        for (const snapshot::ArchiveInfo& archive : world.cluster.node(member)->snapshot()->archives)
            if (archive.name() == name) return archive.file_bytes;
        return uint64_t{0};
    };
    ASSERT_NE(manifest_bytes(), peer_bytes);
    world.start_verify(member);
    world.run_until([&] { return world.cluster.node(member)->repair_counts().files == 1; });
    world.run_until([&] { return manifest_bytes() == peer_bytes; });  // a backup announces this size in advance
    world.expect_all_intact();
    EXPECT_EQ(manifest_bytes(), peer_bytes);
    // An offline reader must accept the file too, although the manifest on disk still has the old size.
    world.stop(member);
    SimFiles files(world.cluster.storage(member));
    auto backup = backup::BackupReader::open_directory(files, "/data/snapshot");
    ASSERT_TRUE(backup);
    EXPECT_TRUE(backup->verify([](size_t) { return true; }));
}

// One of the two corrupt files is corrupt on all members. Its alarm remains while the other file is repaired.
TEST(SimRepair, UnrepairableFileDoesNotBlockOtherRepairs) {
    BitRotFixture world(true);
    const uint32_t member = world.follower();
    const auto archives = world.cluster.node(member)->snapshot()->archives;
    ASSERT_GT(archives.size(), 4u);
    for (uint32_t i = 1; i <= 3; ++i) {
        world.cluster.expect_corruption(i);
        ASSERT_TRUE(world.cluster.storage(i).flip_bit("/data/snapshot/" + archives[1].name(), 150, 3));
    }
    ASSERT_TRUE(world.cluster.storage(member).flip_bit("/data/snapshot/" + archives[3].name(), 150, 3));
    world.start_verify(member);
    world.run_until([&] { return world.cluster.node(member)->repair_counts().files == 1; });
    world.run_for(seconds(20));
    EXPECT_EQ(world.cluster.node(member)->repair_counts().files, 1u);
    for (uint32_t i = 1; i <= 3; ++i) EXPECT_TRUE(world.cluster.is_up(i));
    EXPECT_TRUE(world.has_alarm(member, "corrupt snapshot/" + archives[1].name()));
    EXPECT_FALSE(world.has_alarm(member, "corrupt snapshot/" + archives[3].name()));
}

// The source detects the corruption while it sends the snapshot.
TEST(SimRepair, DoesNotSendCorruptArchiveToPeer) {
    ClusterOptions options = bit_rot_options(true);
    options.wal_keep_bytes = 0;
    BitRotFixture world(options);
    const uint32_t lagging = world.follower();
    world.stop(lagging);
    world.run_for(seconds(10));
    const uint32_t source = world.leader();
    world.cluster.expect_corruption(source);
    const auto archives = world.cluster.node(source)->snapshot()->archives;
    const std::string newest = archives.at(archives.size() - 3).name();
    ASSERT_TRUE(world.cluster.storage(source).flip_bit("/data/snapshot/" + newest, 150, 3));
    world.cluster.start(lagging);
    world.run_until([&] { return world.cluster.node(source)->repair_counts().files == 1; });
    world.expect_all_intact();
}

/// A cluster for deleting archives from the leader's disk. Only the archives contain the older entries.
struct LostArchive : testing::Test {
    BitRotFixture world{[] {
        ClusterOptions options = bit_rot_options(true);
        options.wal_keep_bytes = 0;
        return options;
    }()};
    const uint32_t member = world.leader();
    SimStorage& disk = world.cluster.storage(member);

    const std::vector<snapshot::ArchiveInfo>& archives() { return world.cluster.node(member)->snapshot()->archives; }
    std::string path(size_t position) { return "/data/snapshot/" + archives().at(position).name(); }
    void remove_archive(size_t position) {
        world.cluster.expect_corruption(member);
        ASSERT_EQ(SimFiles(disk).remove(path(position)).error, 0);
    }
    pb::Response rpc(const pb::Request& request) {
        const uint32_t stream = world.raw_client.send_request(request);
        world.run_until([&] { return world.raw_client.responses.control.contains(stream); });
        return world.raw_client.responses.control[stream];
    }
    pb::Chain::Availability chain_status_in(size_t position) {
        pb::Request request;
        request.mutable_chain()->set_index(raw(archives().at(position).first()));
        return rpc(request).chain().availability();
    }
    void expect_repaired() {
        world.run_for(seconds(5));
        ASSERT_EQ(world.cluster.node(member)->repair_counts().files, 1u);
        SimFiles files(disk);
        for (size_t i = 0; i < archives().size(); ++i) EXPECT_TRUE(snapshot::ArchiveReader::open(files, path(i)));
        world.expect_all_intact();
    }
};

TEST_F(LostArchive, IsRefetchedWhenAReaderNeedsIt) {
    remove_archive(1);
    world.writer->read_all(Cluster::name_of(member));
    expect_repaired();
}

TEST_F(LostArchive, IsRefetchedWhenAMemberNeedsIt) {
    const uint32_t lagging = world.follower();
    world.stop(lagging);
    world.run_for(seconds(10));
    remove_archive(archives().size() - 3);
    world.cluster.start(lagging);
    expect_repaired();
}

TEST_F(LostArchive, IsRefetchedWhenABackupNeedsIt) {
    remove_archive(1);
    world.raw_client.connect_to(Cluster::name_of(member));
    pb::Request request;
    request.mutable_begin_backup()->set_index_min(1);
    const auto backup = rpc(request).backup_started();
    request.mutable_read_backup()->set_id(backup.id());
    request.mutable_read_backup()->set_bytes_max(512u << 10);
    for (uint32_t file = 1; !rpc(request).has_error(); ++file) request.mutable_read_backup()->set_file(file);
    expect_repaired();
}

TEST_F(LostArchive, IsRefetchedAfterFailedRename) {
    remove_archive(1);
    bool failed = false;
    disk.fault_hook = [&](uint64_t, const DiskCall& call) {
        const bool matches = call.op == DiskOp::rename && call.path.ends_with(".part");
        if (!matches || failed) return DiskFault{};
        failed = true;
        return DiskFault{EIO};
    };
    world.start_verify(member);
    expect_repaired();
    EXPECT_TRUE(failed);
    disk.fault_hook = nullptr;
}

// The substituted file has valid checksums but contains different entries.
TEST_F(LostArchive, IsRefetchedWhenAnotherArchiveIsUnderItsName) {
    remove_archive(1);
    SimFiles files(disk);
    std::string other_bytes;
    ASSERT_EQ(io::read_file(files, path(2), 1u << 20, other_bytes).error, 0);
    ASSERT_EQ(io::write_file_atomically(files, "/data/snapshot", archives()[1].name(), as_bytes(other_bytes)).error, 0);
    world.raw_client.connect_to(Cluster::name_of(member));
    EXPECT_EQ(chain_status_in(1), pb::Chain::CORRUPT);
    expect_repaired();
}

TEST_F(LostArchive, IsNotAssumedAfterTransientOpenError) {
    disk.fault_hook = [busy_path = path(1)](uint64_t, const DiskCall& call) {
        return DiskFault{call.op == DiskOp::open && call.path == busy_path ? EMFILE : 0};
    };
    world.raw_client.connect_to(Cluster::name_of(member));
    EXPECT_EQ(chain_status_in(1), pb::Chain::UNREADABLE);
    disk.fault_hook = nullptr;
    EXPECT_EQ(chain_status_in(1), pb::Chain::AVAILABLE);
    EXPECT_FALSE(world.has_alarm(member, "corrupt"));
}

}  // namespace
}  // namespace raftd::sim
