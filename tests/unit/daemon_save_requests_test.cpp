// Requests for snapshots and backups that meet bad moments: each must be answered, and a backup that ends
// must give up its place and its files.
#include "daemon/clients/save_requests.h"

#include "snapshot/archive.h"
#include "tests/support/asking_rig.h"
#include "tests/support/played_leader.h"

namespace raftd::sim {
namespace {

struct SaveRequestsTest : AskingRig, testing::Test {
    static constexpr uint32_t kState = 2, kArchive = 3;  // numbers of files
    std::string id;

    void SetUp() override {
        lead();
        append(1);
    }
    void begin() {
        const pb::Answer said = asked("begin_save {}");
        ASSERT_TRUE(said.has_save_begun()) << said.error().what();
        id = "id: " + std::to_string(said.save_begun().id());
    }
    std::string read(uint32_t file) const {
        return "read_save { " + id + " file: " + std::to_string(file) + " bytes_max: 100000 }";
    }
    testing::AssertionResult has_ended() { return refuses(asked(read(0)), Errc::not_found, "has ended"); }
    std::string archive_path() const {
        return "/data/snapshot/" + stage.node().snapshot()->archives.front().name();
    }
    /// Returns the stream of a request whose entry is in the log, and isn't committed.
    uint32_t take_in_vain() {
        hold_acks(true);
        const Index before = last();
        const uint32_t stream = post("take_snapshot {}");
        turn();
        EXPECT_TRUE(stage.until([&] { return last() > before; }));
        return stream;
    }
};

TEST_F(SaveRequestsTest, WhoWaitsForASnapshotHearsOfAHandOver) {
    const uint32_t stream = take_in_vain();
    ASSERT_TRUE(asked("transfer_leader { to: 2 }").has_transfer_begun());
    stage.run_for(milliseconds(1));
    ASSERT_TRUE(is_answered(stream));
    EXPECT_TRUE(refuses(answer_to(stream), Errc::unavailable, "another member leads"));
}

// The entry that was to end the archive is replaced, and the log is shorter than it was.
TEST_F(SaveRequestsTest, ALeaderDoesNotWaitForWhatItProposedInAnEarlierTerm) {
    const LogPoint committed = stage.node().log_end();
    hold_acks(true);
    for (int i = 0; i < 5; ++i) stage.append(Draft::of({"lost"}));
    for (uint64_t peer : {2, 3}) stage.peer(peer).acks_upto = committed.index;
    const uint32_t stream = post("take_snapshot {}");
    turn();
    ASSERT_TRUE(stage.until([&] { return last() == committed.index + 6; }));
    PlayedLeader other(stage);
    other.log = OwnLog(committed);
    other.log.append("stays", other.term);
    other.send(other.log.last(), other.log.last());
    EXPECT_EQ(answer_to(stream).error().leader(), 2u);
    for (uint64_t peer : {2, 3}) stage.peer(peer).grants = true;
    hold_acks(false);
    ASSERT_TRUE(stage.lead());
    EXPECT_EQ(asked("take_snapshot {}").snapshot_begun().index(), raw(committed.index) + 3);
}

TEST_F(SaveRequestsTest, AThousandMayWaitForASnapshot) {
    uint32_t thousandth = take_in_vain();
    for (int i = 1; i < 1000; ++i) thousandth = post("take_snapshot {}");
    EXPECT_TRUE(refuses(answer_to(post("take_snapshot {}")), Errc::unavailable, "too many"));
    hold_acks(false);
    EXPECT_EQ(answer_to(thousandth).snapshot_begun().index(), raw(last()));
}

TEST_F(SaveRequestsTest, WhoWaitsForASnapshotThatFailsIsToldWhy) {
    stage.storage.fault = [](uint64_t, const DiskCall& call) {
        return Verdict{call.op == DiskOp::write && call.path.find("manifest-") != call.path.npos ? ENOSPC
                                                                                                 : 0};
    };
    ASSERT_TRUE(asked("take_snapshot {}").has_snapshot_begun());
    stage.run_for(milliseconds(200));
    const pb::Answer said = asked("begin_save {}");
    EXPECT_TRUE(refuses(said, Errc::unavailable, "no snapshot"));
    EXPECT_NE(said.error().hint().find(std::strerror(ENOSPC)), std::string::npos) << said.error().hint();
}

// The job that is under way removes the files of the older one, and no pin can stop it any more.
TEST_F(SaveRequestsTest, NoneBeginsWhileANewerSnapshotIsPutInForce) {
    take_snapshot();
    append(1);
    stage.storage.fault = [this](uint64_t, const DiskCall& call) {
        if (call.op == DiskOp::rename && call.path.ends_with(snapshot::ArchiveWriter::kPartialName))
            hang_disk(true);
        return Verdict{};
    };
    const uint64_t newer = asked("take_snapshot {}").snapshot_begun().index();
    stage.run_for(milliseconds(200));
    EXPECT_TRUE(refuses(asked("begin_save {}"), Errc::unavailable, "being put in force"));
    hang_disk(false);
    stage.run_for(milliseconds(200));
    EXPECT_EQ(asked("begin_save {}").save_begun().index(), newer);
}

TEST_F(SaveRequestsTest, NothingIsReadForAClientThatDoesNotTakeIt) {
    take_snapshot();
    begin();
    stage.clogged.insert(stage.client());
    const uint32_t state = post(read(kState)), archive = post(read(kArchive));
    turn();
    stage.run_for(milliseconds(100));
    EXPECT_FALSE(is_answered(state));
    stage.clogged.clear();
    EXPECT_EQ(answer_to(state).save_part().data().size(), stage.node().snapshot()->state.bytes);
    EXPECT_EQ(answer_to(archive).save_part().data().size(), stage.storage.size_of(archive_path()));
}

TEST_F(SaveRequestsTest, TooManyPartsAtOnceEndItAndEachIsAnswered) {
    take_snapshot();
    begin();
    std::vector<uint32_t> streams;  // the first one is being read, and the others wait
    for (size_t i = 0; i <= daemon::Saves::kAsksMax; ++i) streams.push_back(post(read(kArchive)));
    ASSERT_TRUE(refuses(answer_to(post(read(kArchive))), Errc::bad_input, "no part of a backup"));
    for (uint32_t stream : streams) EXPECT_TRUE(refuses(answer_to(stream), Errc::not_found, "has ended"));
}

// It keeps files that a trim has freed.
TEST_F(SaveRequestsTest, OneThatIsKeptAliveEndsAllTheSame) {
    take_snapshot();
    begin();
    for (int i = 0; i < 11; ++i) {
        skip(seconds(50));
        ASSERT_TRUE(asked(read(0)).has_save_part()) << i;
    }
    skip(seconds(51));
    EXPECT_TRUE(has_ended());
}

// The hash of a state is known at its last part only, so the check has to go on from part to part.
TEST_F(SaveRequestsTest, DamageInAnEarlierPartOfTheStateIsFoundAtTheLast) {
    take_snapshot();
    const snapshot::StateFileInfo state = stage.node().snapshot()->state;
    const auto read_in_two = [&] {
        begin();
        pb::Request request = request_of(read(kState));
        request.mutable_read_save()->set_bytes_max(static_cast<uint32_t>(state.bytes - 1));
        EXPECT_TRUE(stage.asked(request).has_save_part());
        request.mutable_read_save()->set_offset(state.bytes - 1);
        return stage.asked(request);
    };
    EXPECT_EQ(read_in_two().save_part().data().size(), 1u);
    ASSERT_TRUE(stage.storage.flip_bit("/data/snapshot/" + state.name, state.bytes / 2, 3));
    EXPECT_TRUE(refuses(read_in_two(), Errc::damaged, state.name));
}

TEST_F(SaveRequestsTest, AFileThatCannotBeReadEndsIt) {
    take_snapshot();
    const std::string path = archive_path();
    begin();
    stage.storage.fault = [=](uint64_t, const DiskCall& call) {
        return Verdict{call.op == DiskOp::open && call.path == path ? EMFILE : 0};
    };
    EXPECT_TRUE(refuses(asked(read(kArchive)), Errc::io, path));
    EXPECT_TRUE(has_ended());
    stage.storage.fault = nullptr;
    EXPECT_EQ(status().alarms_size(), 0) << "nothing is damaged";

    begin();
    int failed = 0;
    ASSERT_EQ(stage.storage.resize(*stage.storage.open(path, false, false, false, failed), 10), 0);
    EXPECT_TRUE(refuses(asked(read(kArchive)), Errc::damaged, "is shorter than the snapshot says"));
    EXPECT_TRUE(has_ended());
}

}  // namespace
}  // namespace raftd::sim
