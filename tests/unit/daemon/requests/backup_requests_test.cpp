// Tests snapshot and backup requests under failures. Every request must get a response, and a backup that
// ends must release its slot and its files.
#include "daemon/requests/backup_requests.h"

#include "snapshot/archive.h"
#include "tests/unit/daemon/fake_leader.h"
#include "tests/unit/daemon/request_fixture.h"

namespace raftd::sim {
namespace {

struct BackupRequestsTest : RequestFixture, testing::Test {
    static constexpr uint32_t kStateFile = 2, kArchiveFile = 3;  // file numbers within a backup
    std::string id_field;

    void SetUp() override {
        start_as_leader();
        append(1);
    }
    void begin_backup() {
        const pb::Response response = rpc("begin_backup {}");
        ASSERT_TRUE(response.has_backup_started()) << response.error().message();
        id_field = "id: " + std::to_string(response.backup_started().id());
    }
    std::string read_request(uint32_t file) const {
        return "read_backup { " + id_field + " file: " + std::to_string(file) + " bytes_max: 100000 }";
    }
    testing::AssertionResult has_ended() {
        return is_error(rpc(read_request(0)), Errc::not_found, "is no longer active");
    }
    std::string archive_path() const { return "/data/snapshot/" + harness.node().snapshot()->archives.front().name(); }
    /// Requests a snapshot whose entry is appended but not committed. Returns the request's stream.
    uint32_t request_stalled_snapshot() {
        hold_acks(true);
        const Index before = last();
        const uint32_t stream = post("take_snapshot {}");
        run_turn();
        EXPECT_TRUE(harness.run_until([&] { return last() > before; }));
        return stream;
    }
};

TEST_F(BackupRequestsTest, LeadershipTransferFailsPendingSnapshotRequest) {
    const uint32_t stream = request_stalled_snapshot();
    ASSERT_TRUE(rpc("transfer_leader { to: 2 }").has_transfer_started());
    harness.run_for(milliseconds(1));
    ASSERT_TRUE(has_response(stream));
    EXPECT_TRUE(is_error(wait_for_response(stream), Errc::unavailable, "is transferring leadership"));
}

// The entry that would have ended the archive is overwritten, and the log becomes shorter.
TEST_F(BackupRequestsTest, LeaderDoesNotWaitForProposalFromEarlierTerm) {
    const LogPoint committed = harness.node().log_end();
    hold_acks(true);
    for (int i = 0; i < 5; ++i) harness.send_append(AppendDraft::of({"lost"}));
    for (uint64_t peer : {2, 3}) harness.peer(peer).acks_upto = committed.index;
    const uint32_t stream = post("take_snapshot {}");
    run_turn();
    ASSERT_TRUE(harness.run_until([&] { return last() == committed.index + 6; }));
    FakeLeader new_leader(harness);
    new_leader.log = ScriptedLog(committed);
    new_leader.log.append("stays", new_leader.term);
    new_leader.send(new_leader.log.last(), new_leader.log.last());
    EXPECT_EQ(wait_for_response(stream).error().leader(), 2u);
    for (uint64_t peer : {2, 3}) harness.peer(peer).grants_votes = true;
    hold_acks(false);
    ASSERT_TRUE(harness.wait_for_leadership());
    EXPECT_EQ(rpc("take_snapshot {}").snapshot_started().index(), raw(committed.index) + 3);
}

TEST_F(BackupRequestsTest, PendingSnapshotRequestsShareOneBoundary) {
    uint32_t thousandth = request_stalled_snapshot();
    for (int i = 1; i < 1000; ++i) thousandth = post("take_snapshot {}");
    const Index boundary = last();
    hold_acks(false);
    EXPECT_EQ(wait_for_response(thousandth).snapshot_started().index(), raw(boundary));
    EXPECT_EQ(last(), boundary);
}

TEST_F(BackupRequestsTest, ReportsCauseOfFailedSnapshot) {
    harness.storage.fault_hook = [](uint64_t, const DiskCall& call) {
        return DiskFault{call.op == DiskOp::write && call.path.find("manifest-") != call.path.npos ? ENOSPC : 0};
    };
    ASSERT_TRUE(rpc("take_snapshot {}").has_snapshot_started());
    harness.run_for(milliseconds(200));
    const pb::Response response = rpc("begin_backup {}");
    EXPECT_TRUE(is_error(response, Errc::unavailable, "no snapshot"));
    EXPECT_NE(response.error().hint().find(std::strerror(ENOSPC)), std::string::npos) << response.error().hint();
}

// The running job removes the older snapshot's files, and it is too late to pin them.
TEST_F(BackupRequestsTest, RejectsBackupWhileNewerSnapshotIsCommitted) {
    take_snapshot();
    append(1);
    harness.storage.fault_hook = [this](uint64_t, const DiskCall& call) {
        if (call.op == DiskOp::rename && call.path.ends_with(snapshot::ArchiveWriter::kTempName)) hang_disk(true);
        return DiskFault{};
    };
    const uint64_t newer = rpc("take_snapshot {}").snapshot_started().index();
    harness.run_for(milliseconds(200));
    EXPECT_TRUE(is_error(rpc("begin_backup {}"), Errc::unavailable, "a newer snapshot is being committed"));
    hang_disk(false);
    harness.run_for(milliseconds(200));
    EXPECT_EQ(rpc("begin_backup {}").backup_started().index(), newer);
}

TEST_F(BackupRequestsTest, WaitsForTheRoundThatTheBackupHasFinished) {
    take_snapshot();
    EXPECT_TRUE(is_error(rpc("begin_backup { finished_min: 1 }"), Errc::unavailable, "has not finished round 1"));
}

TEST_F(BackupRequestsTest, PausesReadsUnderBackpressure) {
    take_snapshot();
    begin_backup();
    harness.backpressured.insert(harness.client());
    const uint32_t state = post(read_request(kStateFile)), archive = post(read_request(kArchiveFile));
    run_turn();
    harness.run_for(milliseconds(100));
    EXPECT_FALSE(has_response(state));
    harness.backpressured.clear();
    EXPECT_EQ(wait_for_response(state).backup_chunk().data().size(), harness.node().snapshot()->state.bytes);
    EXPECT_EQ(wait_for_response(archive).backup_chunk().data().size(), harness.storage.size_of(archive_path()));
}

TEST_F(BackupRequestsTest, TooManyQueuedReadsEndBackupAndFailEachRead) {
    take_snapshot();
    begin_backup();
    std::vector<uint32_t> streams;  // the first read is running and the others are queued
    for (size_t i = 0; i <= daemon::BackupRequests::kQueuedReadsMax; ++i)
        streams.push_back(post(read_request(kArchiveFile)));
    ASSERT_TRUE(
        is_error(wait_for_response(post(read_request(kArchiveFile))), Errc::bad_input, "invalid backup read request"));
    for (uint32_t stream : streams)
        EXPECT_TRUE(is_error(wait_for_response(stream), Errc::not_found, "is no longer active"));
}

// A backup pins files that a trim would otherwise delete.
TEST_F(BackupRequestsTest, ATrickleOfRequestsDoesNotKeepABackup) {
    take_snapshot();
    begin_backup();
    for (int i = 0; i < 11; ++i) {
        advance_clock(seconds(50));
        ASSERT_TRUE(rpc(read_request(0)).has_backup_chunk()) << i;
    }
    advance_clock(seconds(59));
    EXPECT_TRUE(has_ended());
}

// A saver that reads from a follower reports only the time of its last entry.
TEST_F(BackupRequestsTest, IdleTimeBeforeAnAppendIsNoLag) {
    const std::string report =
        "end_backup { saver: 1 followed { time_ms: 1 index: " + std::to_string(raw(last())) + " } }";
    rpc(report);
    append(1);
    EXPECT_LT(status().backup().lag_ms(), 60'000u);
    rpc(report);
    EXPECT_GT(status().backup().lag_ms(), 60'000u);
}

// After the loss of the other members, this member's report decides whether an operator recovers from the backup.
TEST_F(BackupRequestsTest, RemembersABackupThatIsAheadOfItsLog) {
    rpc("end_backup { saver: 1 followed { term: 9 index: 5000 lsn: 4942 } }");
    EXPECT_EQ(status().backup().lsn(), 4942u);

    rpc("end_backup { saver: 1 problem: 'no member responds' }");
    harness.run_for(daemon::BackupRequests::kReportLifetime + seconds(1));
    run_turn();
    const auto end = status().backup().end();
    EXPECT_EQ(fmt::format("{} {} {}", end.index(), end.lsn(), end.term()), "5000 4942 9");
}

TEST_F(BackupRequestsTest, RemembersASilentLocationUnlessItHasASuccessor) {
    const auto report_after_silence = [&](const std::string& fields) {
        harness.run_for(daemon::BackupRequests::kReportLifetime + seconds(1));
        rpc("end_backup { followed { lsn: 1 } " + fields + " }");
        std::string text;
        const pb::Status current = status();
        for (const auto& each : current.backup().locations()) text += each.location();
        return text;
    };
    rpc("end_backup { saver: 1 location: 'a' followed { lsn: 1 } }");
    rpc("end_backup { saver: 2 location: 'b' followed { lsn: 1 } }");
    rpc("end_backup { saver: 3 location: 'mistyped' problem: 'no such bucket' }");
    EXPECT_EQ(report_after_silence("saver: 4 location: 'a'"), "ba");
    EXPECT_EQ(report_after_silence("saver: 5 location: 'c'"), "c");
}

TEST_F(BackupRequestsTest, ForgetsASilentSaverOnlyWhenItsOwnHoldIsDeleted) {
    const auto change_cursor = [&](const std::string& fields) {
        ASSERT_FALSE(rpc("change_cursor { " + fields + " }").has_error());
        run_turn();
    };
    const auto has_backup_after_silence = [&] {
        harness.run_for(daemon::BackupRequests::kReportLifetime + seconds(1));
        run_turn();
        return status().has_backup();
    };
    rpc("end_backup { saver: 1 hold: 'backup' }");
    EXPECT_TRUE(status().has_backup()) << "the first report precedes the hold";
    change_cursor("name: 'backup' lsn: 1 hold: true");
    change_cursor("name: 'other' lsn: 1 hold: true");
    change_cursor("op: REMOVE name: 'other'");
    EXPECT_TRUE(has_backup_after_silence());
    change_cursor("op: REMOVE name: 'backup'");
    EXPECT_FALSE(status().has_backup());
    rpc("end_backup { saver: 2 }");
    EXPECT_TRUE(has_backup_after_silence());
}

// The state file's hash can be checked only at the last chunk, so it must be carried from chunk to chunk.
TEST_F(BackupRequestsTest, DetectsStateFileCorruptionAtLastChunk) {
    take_snapshot();
    const snapshot::StateFileInfo state = harness.node().snapshot()->state;
    const auto read_in_two = [&] {
        begin_backup();
        pb::Request request = parse_request(read_request(kStateFile));
        request.mutable_read_backup()->set_bytes_max(static_cast<uint32_t>(state.bytes - 1));
        EXPECT_TRUE(harness.rpc(request).has_backup_chunk());
        request.mutable_read_backup()->set_offset(state.bytes - 1);
        return harness.rpc(request);
    };
    EXPECT_EQ(read_in_two().backup_chunk().data().size(), 1u);
    ASSERT_TRUE(harness.storage.flip_bit("/data/snapshot/" + state.name, state.bytes / 2, 3));
    EXPECT_TRUE(is_error(read_in_two(), Errc::damaged, state.name));
}

TEST_F(BackupRequestsTest, UnreadableFileEndsBackup) {
    take_snapshot();
    const std::string path = archive_path();
    begin_backup();
    harness.storage.fault_hook = [=](uint64_t, const DiskCall& call) {
        return DiskFault{call.op == DiskOp::open && call.path == path ? EMFILE : 0};
    };
    EXPECT_TRUE(is_error(rpc(read_request(kArchiveFile)), Errc::io, path));
    EXPECT_TRUE(has_ended());
    harness.storage.fault_hook = nullptr;
    EXPECT_EQ(status().alarms_size(), 0) << "no file is corrupt";

    begin_backup();
    int failed = 0;
    ASSERT_EQ(harness.storage.resize(*harness.storage.open(path, false, false, false, failed), 10), 0);
    EXPECT_TRUE(
        is_error(rpc(read_request(kArchiveFile)), Errc::damaged, "is shorter than its size in the snapshot manifest"));
    EXPECT_TRUE(has_ended());
}

}  // namespace
}  // namespace raftd::sim
