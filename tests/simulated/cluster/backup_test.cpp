// Tests online backups: consistency under load, across kills and across newer snapshots, and the limits on
// their number and duration. A backup must contain the committed state and must be restorable.
#include <gtest/gtest.h>

#include "backup/restore.h"
#include "daemon/requests/backup_requests.h"
#include "sim/actors/memory_backup_sink.h"
#include "tests/support/raw_client.h"
#include "tests/support/sim_fixture.h"

namespace raftd::sim {
namespace {

struct OnlineBackupTest : SimFixture, testing::Test {
    OnlineBackupTest() : SimFixture(41, small_archives()) {}
    std::vector<std::unique_ptr<RawClient>> raw_clients;

    void SetUp() override { start_loaded(seconds(5)); }
    RawClient& connect_to(uint32_t member) {
        raw_clients.push_back(
            std::make_unique<RawClient>(kernel, network, 150 + static_cast<uint32_t>(raw_clients.size())));
        raw_clients.back()->connect_to(Cluster::name_of(member));
        return *raw_clients.back();
    }
    /// Sends `request` and waits for the response. Returns std::nullopt if the member is killed first.
    std::optional<pb::Response> rpc(RawClient& raw_client, uint32_t member, const pb::Request& request) {
        const uint32_t stream = raw_client.send_request(request);
        run_until([&] { return raw_client.responses.control.contains(stream) || !cluster.is_up(member); });
        if (!raw_client.responses.control.contains(stream)) return std::nullopt;
        return raw_client.responses.control.at(stream);
    }
    std::optional<pb::BackupStarted> begin_backup(RawClient& raw_client, uint32_t member, Index upto) {
        pb::Request request;
        request.mutable_begin_backup()->set_index_min(raw(upto));
        for (int tries = 0; tries < 200; ++tries) {
            std::optional<pb::Response> response = rpc(raw_client, member, request);
            if (!response) return std::nullopt;
            if (response->has_backup_started()) return response->backup_started();
            EXPECT_EQ(static_cast<Errc>(response->error().code()), Errc::unavailable) << response->error().message();
            run_for(milliseconds(50));
        }
        ADD_FAILURE() << "the member never started a backup";
        return std::nullopt;
    }
    /// Downloads the backup and returns the tar file, or std::nullopt if the member is killed first. Calls
    /// `before_request` before each request.
    std::optional<std::string> fetch_backup(
        RawClient& raw_client, uint32_t member, const pb::BackupStarted& backup,
        const std::function<void()>& before_request = [] {}) {
        MemoryBackupSink tar;
        client::BackupFetcher download(backup, tar);
        EXPECT_TRUE(download.start());
        while (!download.is_done()) {
            before_request();
            auto request = download.next_request();
            if (!request || !cluster.is_up(member)) return std::nullopt;
            std::optional<pb::Response> response = rpc(raw_client, member, *request);
            if (!response) return std::nullopt;
            auto accepted = download.on_response(*response);
            EXPECT_TRUE(accepted) << accepted.error().message;
            if (!accepted) return std::nullopt;
        }
        EXPECT_TRUE(tar.tar.finish());
        return tar.bytes;
    }
    /// Verifies that the backup matches the committed state and that a restore preserves all of that state.
    void expect_valid_backup(const std::string& tar, uint32_t member, Index upto) {
        SimStorage storage;
        SimFiles files(storage);
        int failed = 0;
        const io::FileId file = files.open("/save", io::OpenMode::truncate, failed);
        ASSERT_EQ(files.write(file, 0, as_bytes(tar)).error, 0);
        files.close(file);
        auto reader = backup::BackupReader::open(files, "/save");
        ASSERT_TRUE(reader) << reader.error().message;
        auto verified = reader->verify();
        ASSERT_TRUE(verified) << verified.error().message;
        EXPECT_GE(reader->snapshot().at.index, upto);
        cluster.checker().check_archives(member, reader->snapshot().archives);
        auto content = reader->open_state();
        ASSERT_TRUE(content) << content.error().message;
        auto state = state::State::load(cluster.node(leader())->state().limits(), *content);
        ASSERT_TRUE(state) << state.error().message;
        cluster.checker().check_state(member, *state);

        const NodeId id = backup::next_member_id(*reader).value();
        backup::RestorePlan plan{.cluster_id = {5, 5}, .cluster_name = "fresh", .members = {}, .restore_point = {}};
        plan.members = {{id, "m1", "h:1", "h:2", {1, 2}, false, 0}};
        auto new_dir = backup::restore_data_dir(files, "/new", *reader, plan, id);
        ASSERT_TRUE(new_dir) << new_dir.error().message;
        auto state_file = snapshot::StateFile::open(files, "/new/snapshot", new_dir->snapshot.state);
        ASSERT_TRUE(state_file) << state_file.error().message;
        auto restored = state::State::load(state->limits(), *state_file);
        ASSERT_TRUE(restored) << restored.error().message;
        EXPECT_EQ(restored->point(), new_dir->snapshot.at);
        EXPECT_EQ(restored->producers().count(), state->producers().count());
        EXPECT_EQ(restored->producers().result_count(), state->producers().result_count());
        EXPECT_EQ(restored->archives().marks(), state->archives().marks());
    }
    size_t state_file_count(uint32_t member) {
        int error = 0;
        size_t count = 0;
        for (const std::string& name : cluster.storage(member).list("/data/snapshot", error))
            count += snapshot::is_state_file_name(name);
        return count;
    }
};

// Regression test: the retry counter of a snapshot was mistaken for a trim counter, and a trim prevents
// backups until the next snapshot.
TEST_F(OnlineBackupTest, RetriedSnapshotCanBeBackedUpAfterRestart) {
    const uint32_t member = follower();
    writer->set_appending(false);
    run_until([&] { return writer->outstanding() == 0; });
    run_for(seconds(2));
    const Index before = cluster.node(member)->snapshot()->at.index;
    uint64_t refused = 0;
    cluster.storage(member).fault_hook = [&refused](uint64_t, const DiskCall& call) {
        const bool fails =
            refused == 0 && call.op == DiskOp::write && call.path.find("/snapshot/manifest-") != std::string_view::npos;
        refused += fails;
        return DiskFault{fails ? ENOSPC : 0};
    };
    writer->set_appending(true);
    run_until([&] { return refused > 0; });
    writer->set_appending(false);
    run_until([&] { return cluster.node(member)->snapshot()->at.index > before; });
    const Index snapshot_index = cluster.node(member)->snapshot()->at.index;
    cluster.kill(member);
    cluster.start(member);
    run_until([&] { return cluster.node(member)->core().commit() >= snapshot_index; });
    RawClient& raw_client = connect_to(member);
    auto backup = begin_backup(raw_client, member, snapshot_index);
    ASSERT_TRUE(backup);
    EXPECT_EQ(Index{backup->index()}, snapshot_index);
}

// After the restart, the replicated state is already past the archive boundary at which the snapshot is due.
TEST_F(OnlineBackupTest, InterruptedSnapshotIsTakenAfterRestart) {
    const uint32_t member = follower();
    const Index before = cluster.node(member)->snapshot()->at.index;
    cluster.storage(member).fault_hook = [](uint64_t, const DiskCall& call) {
        const bool fails = call.op == DiskOp::write && call.path.find("/manifest-") != std::string_view::npos;
        return DiskFault{fails ? ENOSPC : 0};
    };
    const auto archives_end = [&] { return cluster.node(member)->state().archives().open_first() - 1; };
    run_until([&] { return archives_end() > before; });
    run_until([&] { return cluster.node(member)->state().archives().open().entries != 0; });
    writer->set_appending(false);
    run_until([&] { return writer->outstanding() == 0; });
    run_for(seconds(1));
    const Index end = archives_end();
    cluster.stop(member);
    run_until([&] { return !cluster.is_up(member); });
    cluster.storage(member).fault_hook = nullptr;
    cluster.start(member);
    run_until([&] { return cluster.node(member)->snapshot()->at.index == end; });
}

// A stop interrupts a snapshot, and the state file of the previous snapshot is corrupt. The state store is
// intact, which is enough to start.
TEST_F(OnlineBackupTest, CorruptStateFileDoesNotPreventStartup) {
    const uint32_t member = follower();
    const Index before = cluster.node(member)->snapshot()->at.index;
    cluster.storage(member).fault_hook = [](uint64_t, const DiskCall& call) {
        const bool fails = call.op == DiskOp::write && call.path.find("/manifest-") != std::string_view::npos;
        return DiskFault{fails ? ENOSPC : 0};
    };
    run_until([&] { return cluster.node(member)->state().archives().open_first() > before + 1; });
    run_until([&] { return cluster.node(member)->state().archives().open().entries != 0; });
    const std::string state = cluster.node(member)->snapshot()->state.name;
    cluster.stop(member);
    run_until([&] { return !cluster.is_up(member); });
    cluster.storage(member).fault_hook = nullptr;
    cluster.expect_corruption(member);
    ASSERT_TRUE(cluster.storage(member).flip_bit("/data/snapshot/" + state, 100, 3));
    cluster.start(member);
    run_until([&] { return cluster.is_up(member) && cluster.node(member)->snapshot()->at.index > before; });
}

// The member must detect the corruption, because the client cannot verify a backup that it writes to stdout.
TEST_F(OnlineBackupTest, CorruptFilesAreRepairedAndNotServed) {
    const uint32_t member = follower();
    writer->set_appending(false);
    run_until([&] { return writer->outstanding() == 0; });
    const auto archives = cluster.node(member)->snapshot()->archives;
    cluster.expect_corruption(member);
    ASSERT_TRUE(cluster.storage(member).flip_bit("/data/snapshot/" + archives.at(1).name(), 150, 3));
    RawClient& raw_client = connect_to(member);
    auto backup = begin_backup(raw_client, member, Index{1});
    ASSERT_TRUE(backup);
    pb::Request request;
    std::optional<pb::Response> response;
    for (uint32_t file = 0; file < backup->files() && !(response && response->has_error()); ++file) {
        request.mutable_read_backup()->set_id(backup->id());
        request.mutable_read_backup()->set_file(file);
        request.mutable_read_backup()->set_bytes_max(512u << 10);
        response = rpc(raw_client, member, request);
    }
    ASSERT_TRUE(response && response->has_error());
    EXPECT_EQ(static_cast<Errc>(response->error().code()), Errc::damaged) << response->error().message();
    run_until([&] { return cluster.node(member)->repair_counts().files == 1; });
    backup = begin_backup(connect_to(member), member, Index{1});
    ASSERT_TRUE(backup);
    EXPECT_TRUE(fetch_backup(*raw_clients.back(), member, *backup));
}

// The size of a repaired archive can differ from the size that was announced to the client.
TEST_F(OnlineBackupTest, ConcurrentRepairAbortsBackup) {
    const uint32_t member = follower();
    writer->set_appending(false);
    run_until([&] { return writer->outstanding() == 0; });
    RawClient &first = connect_to(member), &second = connect_to(member);
    const auto backup = begin_backup(first, member, Index{1}), other_backup = begin_backup(second, member, Index{1});
    ASSERT_TRUE(backup && other_backup);
    cluster.expect_corruption(member);
    const std::string name = cluster.node(member)->snapshot()->archives.at(0).name();
    ASSERT_TRUE(cluster.storage(member).flip_bit("/data/snapshot/" + name, 150, 3));
    const auto read_archive = [&](RawClient& raw_client, const pb::BackupStarted& started) {
        pb::Request request;
        pb::ReadBackup& read = *request.mutable_read_backup();
        read.set_id(started.id()), read.set_file(3), read.set_bytes_max(512u << 10);
        return static_cast<Errc>(rpc(raw_client, member, request).value().error().code());
    };
    ASSERT_EQ(read_archive(second, *other_backup), Errc::damaged);
    run_until([&] { return cluster.node(member)->repair_counts().files == 1; });
    EXPECT_EQ(read_archive(first, *backup), Errc::conflict);
    EXPECT_EQ(read_archive(first, *backup), Errc::not_found);
}

// The delayed snapshot's state refers to entries that were trimmed in the meantime.
TEST_F(OnlineBackupTest, TrimDuringDelayedSnapshotPreventsBackup) {
    const uint32_t member = follower();
    const auto snapshot = [&] { return cluster.node(member)->snapshot(); };
    bool is_full = true;
    cluster.storage(member).fault_hook = [&](uint64_t, const DiskCall& call) {
        return DiskFault{
            is_full && call.op == DiskOp::write && call.path.find("/state-") != std::string_view::npos ? ENOSPC : 0};
    };
    const Index before = snapshot()->at.index, begin = snapshot()->log_start().index;
    run_until([&] { return cluster.node(member)->state().archives().open_first() > before + 1; });
    writer->set_appending(false);
    run_until([&] { return writer->outstanding() == 0; });
    run_for(milliseconds(100));
    pb::Request request;
    request.mutable_trim()->set_before(raw(snapshot()->archives.at(snapshot()->archives.size() / 2).before.lsn_next) +
                                       1);
    ASSERT_TRUE(rpc(connect_to(leader()), leader(), request));
    run_until([&] { return snapshot()->log_start().index > begin; });
    EXPECT_EQ(snapshot()->at.index, before);
    is_full = false;
    run_until([&] { return snapshot()->at.index > before; });
    for (int start = 0; start < 2; ++start) {
        request.mutable_begin_backup()->set_index_min(1);
        const auto refused = rpc(connect_to(member), member, request);
        ASSERT_TRUE(refused && refused->has_error());
        EXPECT_EQ(static_cast<Errc>(refused->error().code()), Errc::conflict) << refused->error().message();
        cluster.kill(member);
        cluster.start(member);
        run_for(seconds(1));
    }
}

TEST_F(OnlineBackupTest, IsConsistentUnderLoadAndKills) {
    uint32_t completed = 0, aborted = 0;
    for (uint32_t round = 0; round < 24; ++round) {
        const uint32_t member = round % cluster.count() + 1;
        run_until([&] { return cluster.is_up(member) && leader() != 0; });
        RawClient& raw_client = connect_to(member);
        const Index upto{cluster.checker().committed()};
        auto backup = begin_backup(raw_client, member, upto);
        ASSERT_TRUE(backup);
        uint64_t remaining = round % 2 == 0 ? UINT64_MAX : kernel.random.below(backup->files());
        auto tar = fetch_backup(raw_client, member, *backup, [&] {
            run_for(milliseconds(static_cast<int64_t>(kernel.random.below(40))));
            if (remaining == 0) cluster.kill(member);
            --remaining;
        });
        ASSERT_EQ(tar.has_value(), round % 2 == 0);
        if (!tar) {
            ++aborted;
            cluster.start(member);
            continue;
        }
        ++completed;
        expect_valid_backup(*tar, member, upto);
        if (HasFailure()) return;
    }
    EXPECT_EQ(completed, 12u);
    EXPECT_EQ(aborted, 12u);
}

// Newer snapshots must not remove the files of a backup that is in progress.
TEST_F(OnlineBackupTest, KeepsFilesUntilBackupEnds) {
    const uint32_t member = follower();
    RawClient& raw_client = connect_to(member);
    auto backup = begin_backup(raw_client, member, Index{cluster.checker().committed()});
    ASSERT_TRUE(backup);
    run_for(seconds(20));
    EXPECT_GT(raw(cluster.node(member)->snapshot()->at.index), backup->index() + 500);
    auto tar = fetch_backup(raw_client, member, *backup);
    ASSERT_TRUE(tar);
    expect_valid_backup(*tar, member, Index{backup->index()});
    pb::Request end;
    end.mutable_end_backup()->set_id(backup->id());
    rpc(raw_client, member, end);
    run_for(seconds(5));
    EXPECT_LE(state_file_count(member), 3u);
}

// Each failed attempt defers the removal of its files. The deferred files must not include the active
// snapshot.
TEST_F(OnlineBackupTest, KeepsActiveSnapshotWhenNextSnapshotFailsRepeatedly) {
    const uint32_t member = follower();
    RawClient& raw_client = connect_to(member);
    auto backup = begin_backup(raw_client, member, Index{cluster.checker().committed()});
    ASSERT_TRUE(backup);
    cluster.storage(member).fault_hook = [](uint64_t, const DiskCall& call) {
        return DiskFault{call.op == DiskOp::write && call.path.find("manifest-") != call.path.npos ? ENOSPC : 0};
    };
    run_for(seconds(40));
    EXPECT_EQ(raw(cluster.node(member)->snapshot()->at.index), backup->index());
    pb::Request request;
    request.mutable_end_backup()->set_id(backup->id());
    rpc(raw_client, member, request);
    run_for(seconds(5));
    cluster.storage(member).fault_hook = nullptr;
    int error = 0;
    const std::vector<std::string> present = cluster.storage(member).list("/data/snapshot", error);
    const snapshot::SnapshotManifest& active = *cluster.node(member)->snapshot();
    std::vector<std::string> needed{active.name(), active.state.name};
    for (const snapshot::ArchiveInfo& archive : active.archives) needed.push_back(archive.name());
    for (const std::string& name : needed)
        EXPECT_NE(std::find(present.begin(), present.end(), name), present.end()) << name;
    EXPECT_LE(state_file_count(member), 10u);
}

// Appends have stopped, so no later snapshot can trigger the removal.
TEST_F(OnlineBackupTest, RemovesTrimmedArchivesWhenBackupEnds) {
    const uint32_t member = follower();
    writer->set_appending(false);
    run_until([&] { return writer->outstanding() == 0; });
    RawClient& raw_client = connect_to(member);
    auto backup = begin_backup(raw_client, member, Index{1});
    ASSERT_TRUE(backup);
    RawClient& to_leader = connect_to(leader());
    pb::Request request;
    request.mutable_trim()->set_before(backup->lsn());
    ASSERT_TRUE(rpc(to_leader, leader(), request));
    auto archive_count = [&] {
        int error = 0;
        size_t count = 0;
        for (const std::string& name : cluster.storage(member).list("/data/snapshot", error))
            count += name.ends_with(".zst");
        return count;
    };
    run_for(seconds(5));
    EXPECT_GT(archive_count(), 5u);
    auto tar = fetch_backup(raw_client, member, *backup);
    ASSERT_TRUE(tar);
    request.mutable_end_backup()->set_id(backup->id());
    rpc(raw_client, member, request);
    run_until([&] { return archive_count() <= 2; }, seconds(5));
    // The snapshot may refer to checkpoints in the trimmed archives, so it can no longer be backed up.
    request.mutable_begin_backup()->set_index_min(1);
    auto refused = rpc(raw_client, member, request);
    ASSERT_TRUE(refused && refused->has_error());
    EXPECT_EQ(static_cast<Errc>(refused->error().code()), Errc::conflict);
}

TEST_F(OnlineBackupTest, LimitsConcurrentBackupsAndExpiresIdleOnes) {
    const uint32_t member = follower();
    RawClient& raw_client = connect_to(member);
    pb::Request request;
    request.mutable_begin_backup()->set_index_min(1);
    auto is_refused = [&](RawClient& client) {
        auto refused = rpc(client, member, request);
        return refused && refused->has_error() && static_cast<Errc>(refused->error().code()) == Errc::unavailable;
    };
    std::vector<uint64_t> ids;
    auto begin_another = [&](RawClient& client) {
        auto backup = begin_backup(client, member, Index{1});
        ASSERT_TRUE(backup);
        ids.push_back(backup->id());
    };
    while (ids.size() < daemon::BackupRequests::kBackupsMax / 2) begin_another(raw_client);
    EXPECT_TRUE(is_refused(raw_client)) << "one client may use only half of the backup slots";
    while (ids.size() < daemon::BackupRequests::kBackupsMax) begin_another(connect_to(member));
    EXPECT_TRUE(is_refused(connect_to(member)));
    run_for(daemon::BackupRequests::kIdleTimeout + seconds(1));
    pb::Request read;
    read.mutable_read_backup()->set_id(ids[0]);
    read.mutable_read_backup()->set_bytes_max(10);
    auto expired = rpc(raw_client, member, read);
    ASSERT_TRUE(expired && expired->has_error());
    EXPECT_EQ(static_cast<Errc>(expired->error().code()), Errc::not_found);
    EXPECT_TRUE(begin_backup(raw_client, member, Index{1}));
}

// An invalid read request aborts only its own backup.
TEST_F(OnlineBackupTest, InvalidReadAbortsBackup) {
    const uint32_t member = follower();
    for (int variant = 0; variant < 4; ++variant) {
        RawClient& raw_client = connect_to(member);
        auto backup = begin_backup(raw_client, member, Index{1});
        ASSERT_TRUE(backup);
        pb::Request request;
        pb::ReadBackup& read = *request.mutable_read_backup();
        read.set_id(backup->id());
        read.set_bytes_max(variant == 0 ? 0 : 100);
        read.set_file(variant == 1 ? UINT32_MAX : 0);
        if (variant == 2) read.set_offset(UINT64_MAX);
        if (variant == 3) {
            pb::Request list;
            list.mutable_list_backup()->set_id(backup->id());
            auto listed = rpc(raw_client, member, list);
            ASSERT_TRUE(listed && listed->backup_files().files_size() > 3);
            read.set_offset(listed->backup_files().files(0).bytes());
        }
        auto response = rpc(raw_client, member, request);
        ASSERT_TRUE(response && response->has_error()) << variant;
        EXPECT_EQ(static_cast<Errc>(response->error().code()), Errc::bad_input);
        // A client cannot use the backup ID of another client.
        RawClient& other = connect_to(member);
        auto other_backup = begin_backup(other, member, Index{1});
        ASSERT_TRUE(other_backup);
        read.set_id(other_backup->id()), read.set_file(0), read.set_offset(0), read.set_bytes_max(100);
        response = rpc(raw_client, member, request);
        ASSERT_TRUE(response && response->has_error());
        EXPECT_EQ(static_cast<Errc>(response->error().code()), Errc::not_found);
        response = rpc(other, member, request);
        ASSERT_TRUE(response && response->has_backup_chunk());
        EXPECT_EQ(response->backup_chunk().data().size(), 100u);
        pb::Request end;
        end.mutable_end_backup()->set_id(other_backup->id());
        rpc(other, member, end);
    }
}

TEST_F(OnlineBackupTest, RejectsListingPastLastFile) {
    const uint32_t member = follower();
    RawClient& raw_client = connect_to(member);
    for (uint32_t beyond : {0u, 1u, UINT32_MAX / 2}) {
        auto backup = begin_backup(raw_client, member, Index{1});
        ASSERT_TRUE(backup);
        pb::Request request;
        request.mutable_list_backup()->set_id(backup->id());
        request.mutable_list_backup()->set_from(backup->files() + beyond);
        auto response = rpc(raw_client, member, request);
        ASSERT_TRUE(response && response->has_error());
        EXPECT_EQ(static_cast<Errc>(response->error().code()), Errc::bad_input);
    }
}

}  // namespace
}  // namespace raftd::sim
