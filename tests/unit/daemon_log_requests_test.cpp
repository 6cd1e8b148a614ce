// Requests that go through the log, when the leader can't take them or they change nothing. A client must be
// told which, since it tries again after one and gives up after the other.
#include "tests/support/asking_rig.h"

namespace raftd::sim {
namespace {

struct LogRequestsTest : AskingRig, testing::Test {
    static std::string cursor(const std::string& name, uint64_t lsn = 1) {
        return "change_cursor { name: '" + name + "' lsn: " + std::to_string(lsn) + " }";
    }
    static pb::Request part(uint64_t upto, uint64_t size, uint64_t offset, size_t bytes) {
        pb::Request request;
        pb::CheckpointPart& wanted = *request.mutable_put_checkpoint();
        wanted.set_upto(upto), wanted.set_size(size), wanted.set_offset(offset);
        wanted.set_sha256(std::string(32, 'h'));
        wanted.set_data(std::string(bytes, 'd'));
        return request;
    }
    Certified certified(const std::string& name, const Rights& rights = Rights::all()) const {
        return {.cluster = stage.manifest.cluster_id, .rights = rights, .name = name};
    }
    static std::string opening(const std::string& name) { return "open_producer { name: '" + name + "' }"; }
    /// One client registers all 20 producers that there may be; returns their ids.
    std::vector<uint64_t> lead_with_all_producers() {
        stage.options.state_limits.producers_max = 20;
        lead();
        std::vector<uint64_t> ids;
        for (int i = 0; i < 20; ++i) ids.push_back(asked(opening("p" + std::to_string(i))).producer().id());
        return ids;
    }
    bool has_producer(uint64_t id) const { return stage.node().state().find(id) != nullptr; }
};

TEST_F(LogRequestsTest, ALeaderThatStopsTakesNone) {
    --stage.manifest.feature_level;
    lead();
    for (uint64_t id : {2, 3}) stage.peer(id).flags = proto::kTrailerStalled;  // nobody can take over
    stage.run_for(milliseconds(300));
    hold_acks(true);
    stage.append(Draft::of({"it waits for this"}));
    stage.stop();
    const Index before = last();
    for (const std::string& text : std::vector<std::string>{cursor("c"), "cursors {}", "raise_feature {}",
                                                            "close_producer { id: 1 epoch: 1 }"})
        EXPECT_TRUE(refuses(asked(text), Errc::unavailable, "takes no requests")) << text;
    EXPECT_EQ(last(), before);
    const pb::Answer wrong = asked("close_producer { id: 1 }");
    EXPECT_TRUE(refuses(wrong, Errc::bad_input, "by id and epoch"));
    EXPECT_EQ(wrong.error().leader(), 0u) << "it sends nobody back to itself";
}

// It can't read the entries that say which producers there are.
TEST_F(LogRequestsTest, ALeaderThatHasNotAppliedItsLogClosesNoProducer) {
    lead();
    const uint64_t id = asked(opening("job")).producer().id();
    for (uint64_t peer : {2, 3}) stage.peer(peer).flags = proto::kTrailerStalled;  // else it hands over
    stage.store = SimStoreDisk();
    stage.start();
    stage.storage.fault = [](uint64_t, const DiskCall& call) {
        return Verdict{call.op == DiskOp::open && !call.makes && call.path.starts_with("/data/wal/") ? EMFILE
                                                                                                     : 0};
    };
    ASSERT_TRUE(stage.lead());
    ASSERT_TRUE(stage.node().core().accepting());
    const std::string close = "close_producer { id: " + std::to_string(id) + " epoch: 1 }";
    EXPECT_TRUE(refuses(asked(close), Errc::unavailable, "takes no requests"));
    stage.storage.fault = nullptr;
    ASSERT_TRUE(stage.until([&] { return stage.node().state().applied() == last(); }));
    ASSERT_TRUE(stage.lead());
    EXPECT_EQ(asked(close).error().what(), "");
}

// Its predecessor may have made the cursor a hold.
TEST_F(LogRequestsTest, ANewLeaderLetsNoReaderChangeACursorBeforeItHasCommitted) {
    for (uint64_t id : {2, 3}) stage.peer(id).acks_upto = Index{};
    stage.start();
    ASSERT_TRUE(stage.until([&] { return stage.node().core().accepting(); }));
    stage.be_client(certified("reader", {.read = true}));
    EXPECT_TRUE(refuses(asked(cursor("c")), Errc::unavailable, "has still to apply"));
    hold_acks(false);
    ASSERT_TRUE(stage.lead());
    EXPECT_TRUE(asked(cursor("c")).has_retained());
}

TEST_F(LogRequestsTest, CursorsThatAreUnderWayCountAgainstTheLimit) {
    stage.options.state_limits.retain.cursors_max = 2;
    lead();
    post(cursor("a")), post(cursor("b"));
    EXPECT_TRUE(refuses(answer_to(post(cursor("c"))), Errc::unavailable, "busy"));
    stage.run_for(milliseconds(50));
    const pb::Retained all = asked("cursors {}").retained();
    ASSERT_EQ(all.cursors_size(), 2);
    EXPECT_EQ(all.cursors(1).name(), "b");
}

TEST_F(LogRequestsTest, WhatChangesNothingSaysWhy) {
    lead();
    append(5);
    ASSERT_TRUE(asked("trim { before: 3 }").has_retained());
    EXPECT_TRUE(refuses(asked("trim { before: 7 }"), Errc::not_found, Reason::beyond_end));
    EXPECT_TRUE(refuses(asked(cursor("c", 7)), Errc::not_found, Reason::beyond_end));
    EXPECT_TRUE(refuses(asked(cursor("c", 2)), Errc::not_found, Reason::trimmed));
    EXPECT_TRUE(refuses(asked(cursor(std::string(129, 'c'), 3)), Errc::bad_input, "1 to 128 bytes"));
    EXPECT_TRUE(refuses(asked("put_checkpoint { upto: 4 sha256: 'short' }"), Errc::bad_input, "SHA-256"));
    EXPECT_TRUE(refuses(stage.asked(part(4, 30, 10, 10)), Errc::not_found, "the upload was dropped"));
    ASSERT_TRUE(stage.asked(part(4, 30, 0, 10)).has_retained());
    EXPECT_TRUE(refuses(stage.asked(part(4, 30, 20, 10)), Errc::conflict, "isn't the next one"));
    EXPECT_TRUE(refuses(stage.asked(part(4, 30, 10, 21)), Errc::failed, "changes nothing"));
    EXPECT_EQ(stage.asked(part(5, 10, 0, 10)).retained().checkpoints_size(), 1) << "its own alone";
    const pb::Retained all = asked("checkpoints {}").retained();
    ASSERT_EQ(all.checkpoints_size(), 2);
    EXPECT_EQ(all.checkpoints(0).received(), 10u);
}

// An operator decides by these numbers what to let go.
TEST_F(LogRequestsTest, SizesAreToldBeforeATrim) {
    lead();
    for (int i = 0; i < 2; ++i) {
        append(4, 1000);
        take_snapshot();
    }
    const pb::Retained all = asked("retention { before: 100 }").retained();
    const uint64_t each = all.kept_bytes() / 8;
    EXPECT_EQ(all.below_bytes(), all.kept_bytes());
    const auto keeps_from = [&](uint64_t bytes) {
        return asked("retention { keep_bytes: " + std::to_string(bytes) + " }").retained().keep_lsn();
    };
    EXPECT_EQ(keeps_from(1), 8u);
    EXPECT_EQ(keeps_from(2 * each), 7u);
    EXPECT_EQ(keeps_from(5 * each + 1), 3u);
    EXPECT_EQ(keeps_from(100 * each), 1u);
}

TEST_F(LogRequestsTest, UploadsWaitBeforeSmallChangesDo) {
    constexpr size_t kUploadPart = 900u << 10;
    lead();
    append(1);
    hold_acks(true);
    uint32_t fourth = 0;
    for (uint64_t i = 0; i < 4; ++i)
        fourth = stage.ask(part(1, 5 * kUploadPart, i * kUploadPart, kUploadPart));
    const pb::Request fifth = part(1, 5 * kUploadPart, 4 * kUploadPart, kUploadPart);
    EXPECT_TRUE(refuses(stage.asked(fifth), Errc::unavailable, "busy"));
    const uint32_t small = stage.ask(request_of(cursor("c")));
    hold_acks(false);
    for (uint32_t stream : {fourth, small}) EXPECT_TRUE(answer_to(stream).has_retained());
    EXPECT_TRUE(stage.asked(fifth).has_retained());
}

TEST_F(LogRequestsTest, ChangesUnderWayAreBoundedButAnOperatorFindsAPlace) {
    lead();
    const io::ConnId admin = stage.dial_client({}, io::ConnClass::admin);
    hold_acks(true);
    const pb::Request open = request_of("open_producer {}");
    for (int i = 0; i < 8192; ++i) post(stage.client(), open);
    const uint32_t refused = post(stage.client(), open), taken = post(admin, open);
    EXPECT_TRUE(refuses(answer_to(refused), Errc::unavailable, "busy"));
    hold_acks(false);
    EXPECT_TRUE(answer_to(taken).has_producer());
    EXPECT_EQ(stage.node().state().producers(), 8193u);
    // A digest of so large a state would hold up the loop.
    pb::Verified verified;
    ASSERT_TRUE(stage.until([&] { return (verified = asked("verify { run: 1 }").verified()).done(); }));
    EXPECT_EQ(verified.applied_index(), 0u);
}

// A leader has to get to its heartbeats, and those who ask must not have to wait for one.
TEST_F(LogRequestsTest, LongAnswersAreSpreadOverTurns) {
    lead();
    for (int i = 0; i < 299; ++i) post(cursor(std::string(120, 'c') + std::to_string(i)));
    ASSERT_TRUE(answer_to(post(cursor("last"))).has_retained());
    const io::ConnId leaving = stage.dial_client();
    stage.peer(3).mute = true;
    stage.peer(2).instead = [&](Stage::Peer& peer, const Stage::Sent&, const daemon::PeerMessage& message) {
        const auto& sent = std::get<raft::msg::Append>(message.message);
        stage.send_as(peer, raft::msg::AppendOk{sent.term, sent.last, sent.round, false});
        hang_up(leaving);  // in the turn after the one that confirms the reads
        return peer.mute = true;
    };
    std::vector<uint32_t> streams;
    for (int i = 0; i < 130; ++i)
        streams.push_back(post(i < 60 ? leaving : stage.client(), request_of("cursors {}")));
    turn();
    stage.run_for(milliseconds(1));
    EXPECT_TRUE(is_answered(streams.front()));
    EXPECT_FALSE(is_answered(streams[59]));
    EXPECT_TRUE(is_answered(streams.back()));
}

// The other opening may never be committed: it would be fenced by nothing.
TEST_F(LogRequestsTest, AProducerIsNotFencedByAnOpeningThatIsUnderWay) {
    lead();
    const std::string again =
        "open_producer { id: " + std::to_string(asked(opening("job")).producer().id()) + " epoch: 1 }";
    hold_acks(true);
    const uint32_t other = stage.ask(request_of(opening("job")));
    EXPECT_TRUE(refuses(asked(again), Errc::unavailable, "being opened by somebody else"));
    hold_acks(false);
    EXPECT_EQ(answer_to(other).producer().epoch(), 2u);
    EXPECT_TRUE(asked(again).producer().fenced());
}

TEST_F(LogRequestsTest, EarlierSequencesAreToldAsFarAsTheyAreRemembered) {
    stage.options.state_limits.answers_each_max = 2;
    lead();
    const uint64_t id = asked(opening("job")).producer().id();
    for (uint64_t sequence = 1; sequence <= 5; ++sequence)
        stage.appended(Draft::of({"a"}).numbered(id, 1, sequence));
    const pb::ProducerAnswer found = asked("query_producer { name: 'job' sequence: 5 before: 9 }").producer();
    ASSERT_EQ(found.before_size(), 1);
    EXPECT_EQ(found.before(0).lsn_first(), 4u);
}

// The state still shows it as idle. Its retry would be refused, and the batch's outcome stay unknown (H9).
TEST_F(LogRequestsTest, AClientDoesNotGiveUpAProducerWhoseBatchIsUnderWay) {
    stage.options.state_limits.producer_idle_ms = 100;
    const std::vector<uint64_t> ids = lead_with_all_producers();
    stage.run_for(milliseconds(200));
    stage.append(Draft::of({"a"}).numbered(ids[0], 1, 1));
    EXPECT_TRUE(asked(opening("one more")).has_producer());
    EXPECT_TRUE(has_producer(ids[0]));
    EXPECT_FALSE(has_producer(ids[1]));
}

TEST_F(LogRequestsTest, TheGreediestClientLosesTheProducerThatWasUnusedLongest) {
    const std::vector<uint64_t> ids = lead_with_all_producers();
    stage.run_for(milliseconds(10));
    stage.appended(Draft::of({"a"}).numbered(ids[0], 1, 1));
    stage.append(Draft::of({"under way"}).numbered(ids[1], 1, 1));
    stage.be_client(certified("modest"));
    const uint64_t own = asked(opening("first")).producer().id();
    EXPECT_TRUE(asked(opening("second")).has_producer());
    for (size_t i = 0; i < 5; ++i) EXPECT_EQ(has_producer(ids[i]), i != 2 && i != 3) << i;
    // While all of them have a batch under way none goes, nor does that of somebody else.
    hold_acks(true);
    for (size_t i = 0; i < ids.size(); ++i)
        if (has_producer(ids[i])) stage.append(Draft::of({"a"}).numbered(ids[i], 1, i < 2 ? 2 : 1));
    EXPECT_TRUE(refuses(asked(opening("third")), Errc::unavailable, "producers are in use"));
    EXPECT_TRUE(has_producer(own));
}

// A member that doesn't know the level would stop at its entry (H17).
TEST_F(LogRequestsTest, TheFeatureLevelRisesOnlyToWhatAllSupport) {
    const uint32_t most = stage.manifest.feature_level--;
    lead();
    const auto raise = [](uint32_t to) { return "raise_feature { to: " + std::to_string(to) + " }"; };
    EXPECT_TRUE(refuses(asked(raise(most + 1)), Errc::conflict,
                        "n1 (older program, level " + std::to_string(most) + "), n2 (older"));
    stage.hang_up(stage.peer(3));
    for (uint32_t to : {0u, most})
        EXPECT_TRUE(refuses(asked(raise(to)), Errc::conflict, "supported by n3 (not connected);")) << to;
    EXPECT_EQ(asked(raise(most - 1)).features().level(), most - 1);
    stage.connect(stage.peer(3));
    const uint32_t first = post(raise(0)), second = post(raise(0));
    EXPECT_TRUE(answer_to(first).features().raised());
    for (const pb::Answer& late : {answer_to(second), asked(raise(0))}) {
        EXPECT_EQ(late.features().level(), most);
        EXPECT_FALSE(late.features().raised());
    }
}

/// Has the only member append until it lacks the next segment.
void append_until_no_segment(AskingRig& rig) {
    const Draft draft = Draft::of({std::string(32u << 10, 'x')});
    for (int i = 0; i < 40 && rig.stage.appended(draft).code == proto::AppendCode::committed; ++i)
        rig.stage.run_for(milliseconds(5));
}

// `df` shows room in both cases.
TEST(LogWithoutFiles, SaysWhyItTakesNothing) {
    AskingRig no_inodes(1), removed(1);
    no_inodes.lead();
    no_inodes.stage.storage.set_files(false);
    append_until_no_segment(no_inodes);
    EXPECT_TRUE(
        AskingRig::refuses(no_inodes.asked("open_producer {}"), Errc::unavailable, "no inode is left"));
    removed.lead();
    removed.stage.storage.fault = [](uint64_t, const DiskCall& call) {
        return Verdict{call.op == DiskOp::open ? ENOENT : 0};
    };
    append_until_no_segment(removed);
    EXPECT_EQ(removed.status().appends_refused(), "log_removed");
}

}  // namespace
}  // namespace raftd::sim
