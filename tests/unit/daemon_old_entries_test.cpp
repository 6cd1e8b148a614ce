// Tails and questions about the chain, frame by frame: where they begin, and what a client is told when the
// entries are trimmed, unreadable or not here yet. Without these a reader could wait for ever, or be told
// that records are gone which aren't.
#include "tests/support/asking_rig.h"
#include "tests/support/played_leader.h"

namespace raftd::sim {
namespace {

struct OldEntriesTest : AskingRig, testing::Test {
    using Start = proto::TailFrom;
    using Code = proto::TailCode;
    using Lsns = std::vector<uint64_t>;
    static constexpr uint64_t kPlenty = 1u << 30;
    static constexpr size_t kRecordBytes = 16u << 10;

    OldEntriesTest() { stage.options.settings.log.buffer_bytes = 64u << 10; }

    static proto::TailOpen from(Start start, uint64_t value = 0, uint32_t flags = 0,
                                uint64_t credit = kPlenty) {
        return {sizeof(proto::TailOpen), flags, start, 0, value, 0, credit};
    }
    template <class Fixed>
    void send_fixed(proto::FrameType type, uint32_t stream, const Fixed& fixed) {
        stage.deliver(stage.client(), proto::make_frame(type, stream, proto::fixed_bytes(fixed)), false);
    }
    uint32_t open(const proto::TailOpen& wanted) {
        const uint32_t stream = new_stream();
        send_fixed(proto::FrameType::tail_open, stream, wanted);
        return stream;
    }
    void grant(uint32_t stream, uint64_t bytes) {
        send_fixed(proto::FrameType::tail_credit, stream,
                   proto::TailCredit{sizeof(proto::TailCredit), 0, bytes});
    }
    struct Seen {
        Lsns lsns;
        std::optional<Code> code;  // of its end
        uint64_t lsn = 0;
    };
    /// All that has come for a tail, after so much more time.
    Seen seen(uint32_t stream, Duration after = milliseconds(100)) {
        stage.run_for(after);
        Seen all;
        for (const Stage::Sent& sent : stage.others) {
            if (sent.header.stream != stream) continue;
            EXPECT_FALSE(all.code) << "a frame after the end";
            const Slice payload = sent.payload();
            if (proto::TailEnd end; sent.type() == proto::FrameType::tail_end) {
                EXPECT_TRUE(proto::read_fixed(payload.view(), end));
                all.code = end.code, all.lsn = end.lsn;
                continue;
            }
            EntryCursor cursor(payload.view().subspan(sizeof(proto::TailData)));
            while (const EntryHeader* header = cursor.next())
                if (header->kind == EntryKind::batch) all.lsns.push_back(header->lsn_first);
        }
        return all;
    }
    void expect_tail(uint32_t stream, const Lsns& lsns, std::optional<Code> code, uint64_t lsn) {
        const Seen got = seen(stream);
        EXPECT_EQ(got.lsns, lsns);
        EXPECT_EQ(got.code, code);
        EXPECT_EQ(got.lsn, lsn);
    }
    pb::Chain chain(const std::string& which) { return asked("chain { " + which + " }").chain(); }
    void trim(uint64_t before) {
        ASSERT_EQ(asked("trim { before: " + std::to_string(before) + " }").retained().first_lsn(), before);
    }
    /// LSN 1 to 40 are in one archive and no segment, LSN 41 to 80 in another archive.
    void lead_with_two_archives() {
        stage.options.settings.snapshot.wal_keep_bytes = 0;
        lead();
        for (int i = 0; i < 2; ++i) {
            append(40, kRecordBytes);
            take_snapshot();
        }
    }
    void await_release() {
        ASSERT_TRUE(stage.until([&] { return stage.node().snapshot()->archives.size() == 1; }));
    }
};

TEST_F(OldEntriesTest, ATailThatMakesNoSenseIsEnded) {
    lead();
    proto::TailOpen both = from(Start::first, 0, proto::kTailLinearizable);
    both.max_lag_ms = 5;
    int row = 0;
    for (const proto::TailOpen& wrong :
         {both, from(Start::first, 0, 4), from(Start{6}), from(Start::lsn, 0), from(Start::index, 0)})
        EXPECT_EQ(seen(open(wrong)).code, Code::bad_request) << row++;
    EXPECT_EQ(status().tails(), 0u);
    EXPECT_TRUE(stage.closed.empty());
}

TEST_F(OldEntriesTest, AStreamThatIsOpenedTwiceEndsTheConnection) {
    lead();
    const proto::TailOpen wanted = from(Start::end, 0, proto::kTailFollow);
    send_fixed(proto::FrameType::tail_open, open(wanted), wanted);
    EXPECT_TRUE(stage.closed.contains(stage.client()));
}

TEST_F(OldEntriesTest, ATailBeginsWhereItAsksToOrWithWhatIsLeft) {
    lead();
    append(5);
    trim(3);
    struct Row {
        Start start;
        uint64_t value;
        Lsns lsns;
        Code code = Code::end;
        uint64_t lsn = 5;
    };
    const auto expect_rows = [&](const std::vector<Row>& rows) {
        for (const Row& row : rows) {
            SCOPED_TRACE(testing::Message() << static_cast<int>(row.start) << " " << row.value);
            expect_tail(open(from(row.start, row.value)), row.lsns, row.code, row.lsn);
        }
    };
    expect_rows({{Start::first, 0, {3, 4, 5}},
                 {Start::end, 0, {}},
                 {Start::last_n, 0, {}},
                 {Start::last_n, 2, {4, 5}},
                 {Start::last_n, 4, {3, 4, 5}},
                 {Start::time_ms, 0, {3, 4, 5}},  // looked up in files
                 {Start::time_ms, 1, {3, 4, 5}},  // in memory
                 {Start::lsn, 2, {}, Code::trimmed, 3},
                 {Start::lsn, 6, {}, Code::beyond},
                 {Start::index, raw(last()) + 1, {}},
                 {Start::index, raw(last()) + 2, {}, Code::beyond}});
    proto::TailOpen past_its_end = from(Start::end, 0, proto::kTailFollow);
    past_its_end.to_lsn = 5;
    expect_tail(open(past_its_end), {}, Code::end, 5);
    past_its_end.flags = 0;
    expect_tail(open(past_its_end), {}, Code::end, 5);
    trim(6);
    expect_rows({{Start::first, 0, {}}, {Start::last_n, 2, {}}, {Start::time_ms, 1, {}}});
    const uint32_t ahead = open(from(Start::index, raw(last()) + 2, proto::kTailFollow));
    append(2);
    expect_tail(ahead, {7}, std::nullopt, 0);
}

// It used to be told, too, that the member lags, once that had run for two seconds.
TEST_F(OldEntriesTest, ATailThatIsRefusedEndsOnce) {
    lead();
    skip(seconds(3));
    expect_tail(open(from(Start::lsn, 9)), {}, Code::beyond, 0);
}

TEST_F(OldEntriesTest, CreditDoesNotWrapAround) {
    lead();
    const uint32_t stream = open(from(Start::end, 0, proto::kTailFollow, 10));
    grant(stream, UINT64_MAX - 9);
    append(2);
    expect_tail(stream, {1, 2}, std::nullopt, 0);
}

// A leader has to get to its heartbeats, and the reader must not have to wait for one.
TEST_F(OldEntriesTest, ATurnSendsABoundedAmountAndTheNextOneGoesOn) {
    stage.options.settings.log.buffer_bytes = 32u << 20;
    lead();
    append(24, 200u << 10);
    const uint32_t stream = open(from(Start::first));
    EXPECT_LT(dumped("tail_bytes"), (4u << 20) + (256u << 10));
    EXPECT_EQ(seen(stream, microseconds(10)).lsns.size(), 24u);
}

TEST_F(OldEntriesTest, WhatWasReadForAClosedTailGoesToNoOtherOfItsStream) {
    lead();
    append(10, kRecordBytes);
    const uint32_t stream = open(from(Start::first));
    send_fixed(proto::FrameType::tail_close, stream, proto::TailClose{sizeof(proto::TailClose), 0});
    send_fixed(proto::FrameType::tail_open, stream, from(Start::end, 0, proto::kTailFollow));
    append(1);
    expect_tail(stream, {11}, std::nullopt, 0);
}

TEST_F(OldEntriesTest, ATailThatATrimOvertakesIsToldTheFirstRecord) {
    lead_with_two_archives();
    const uint32_t slow = open(from(Start::first, 0, 0, 1)), unbegun = open(from(Start::lsn, 80, 0, 0));
    append(1);
    trim(81);
    expect_tail(open(from(Start::index, 2)), {}, Code::trimmed, 81);
    await_release();
    for (uint32_t stream : {slow, unbegun}) {
        grant(stream, kPlenty);
        expect_tail(stream, {}, Code::trimmed, 81);
    }
}

// Reads wait in one line, and their archive is removed meanwhile.
TEST_F(OldEntriesTest, AReadThatATrimOvertakesSaysSo) {
    lead_with_two_archives();
    for (int i = 0; i < 200; ++i) open(from(Start::lsn, 1, 0, 1));
    const uint32_t tail = open(from(Start::lsn, 1));
    const uint32_t by_lsn = post("chain { lsn: 1 }"), by_index = post("chain { index: 2 }");
    trim(50);
    await_release();
    ASSERT_FALSE(is_answered(by_lsn)) << "else nothing is shown";
    for (uint32_t stream : {by_lsn, by_index}) EXPECT_EQ(answer_to(stream).chain().has(), pb::Chain::TRIMMED);
    expect_tail(tail, {}, Code::trimmed, 50);
}

TEST_F(OldEntriesTest, AnIndexBelowTheTrimIsRefusedThoughItsArchiveIsStillThere) {
    lead();
    append(2);
    take_snapshot();
    append(1);
    trim(3);
    expect_tail(open(from(Start::index, 2)), {}, Code::trimmed, 3);
}

// The log gives up a read of a large entry when its end is cut meanwhile. What is committed is still there.
TEST_F(OldEntriesTest, AReadThatACutOvertakesIsNotTakenForATrim) {
    PlayedLeader leader(stage);
    stage.start();
    for (int i = 0; i < 3; ++i) leader.log.append(std::string(100u << 10, 'a'), leader.term);
    leader.log.append("lost", leader.term);
    leader.commit = Index{2};
    leader.send(Index{1}, Index{3});
    leader.send(Index{4}, Index{4});
    hang_disk(true);
    const uint32_t first = open(from(Start::first)), located = open(from(Start::lsn, 1));
    const uint32_t by_index = post("chain { index: 1 }"), by_lsn = post("chain { lsn: 1 }");
    turn();
    leader.log.buffer.cut_after(Index{3});
    leader.term = leader.term + 1;
    leader.log.append("another", leader.term);
    leader.send(Index{4}, Index{4});
    hang_disk(false);
    for (uint32_t stream : {first, located}) expect_tail(stream, {1, 2}, Code::end, 2);
    for (uint32_t stream : {by_index, by_lsn})
        EXPECT_EQ(answer_to(stream).chain().has(), pb::Chain::UNREADABLE);
}

// The reader goes to another member. It used to wait for ever for a missing file, and the member to look for
// that without a pause.
TEST_F(OldEntriesTest, ASegmentThatCannotBeOpenedEndsTheTail) {
    lead();
    append(40, kRecordBytes);
    stage.run_for(milliseconds(20));
    const std::string path = "/data/" + chain("index: 2").file();
    for (int failure : {EMFILE, ENOENT}) {
        SCOPED_TRACE(failure);
        stage.storage.fault = [=](uint64_t, const DiskCall& call) {
            return Verdict{call.op == DiskOp::open && call.path == path ? failure : 0};
        };
        expect_tail(open(from(Start::first)), {}, Code::damaged, 0);
        expect_tail(open(from(Start::lsn, 1)), {}, Code::damaged, 0);
        EXPECT_EQ(chain("index: 2").has(), pb::Chain::UNREADABLE);
    }
    pb::Verified verified;
    ASSERT_TRUE(stage.until([&] { return (verified = asked("verify { run: 1 }").verified()).done(); }));
    ASSERT_EQ(verified.damages_size(), 1);
    EXPECT_EQ("/data/" + verified.damages(0).file(), path);
}

TEST_F(OldEntriesTest, AnArchiveStandsInForAMissingSegment) {
    lead();
    append(40, kRecordBytes);
    const std::string path = "/data/" + chain("index: 2").file();
    take_snapshot();
    ASSERT_EQ(stage.storage.remove(path), 0);
    EXPECT_EQ(seen(open(from(Start::first))).lsns.size(), 40u);
}

TEST_F(OldEntriesTest, AMemberThatLacksWhatWasConfirmedForTooLongSaysThatItLags) {
    PlayedLeader leader(stage);
    stage.start();
    leader.log.append("a", leader.term);
    leader.send(Index{1}, Index{1});
    proto::TailOpen bounded = from(Start::first);
    bounded.max_lag_ms = 20;
    const uint32_t stream = open(bounded);
    stage.run_for(milliseconds(1));
    const auto* ask = leader.answer<raft::msg::ReadIndex>();
    ASSERT_NE(ask, nullptr);
    stage.send_as(stage.peer(2), raft::msg::ReadIndexOk{leader.term, ask->id, Index{1}, true});
    EXPECT_FALSE(seen(stream, milliseconds(17)).code);
    EXPECT_EQ(seen(stream, milliseconds(4)).code, Code::lagging);
}

// It has no bound of its own, and would wait for as long as this member's disk is full.
TEST_F(OldEntriesTest, ALinearizableTailWaitsTwoSecondsForWhatWasConfirmed) {
    PlayedLeader leader(stage);
    stage.start();
    leader.log.append("a", leader.term);
    leader.send(Index{1}, Index{1});
    const uint32_t stream = open(from(Start::first, 0, proto::kTailLinearizable));
    stage.run_for(milliseconds(1));
    const auto* ask = leader.answer<raft::msg::ReadIndex>();
    ASSERT_NE(ask, nullptr);
    stage.send_as(stage.peer(2), raft::msg::ReadIndexOk{leader.term, ask->id, Index{1}, true});
    EXPECT_FALSE(seen(stream, milliseconds(1990)).code);
    EXPECT_EQ(seen(stream, milliseconds(20)).code, Code::lagging);
}

// That says nothing about how far this member lags now.
TEST_F(OldEntriesTest, WhatWasConfirmedForAnotherTailTooLongAgoIsAskedAgain) {
    lead();
    proto::TailOpen bounded = from(Start::last_n, 1);
    bounded.max_lag_ms = 50;
    for (uint64_t lsn : {1, 2}) {
        append(1);
        expect_tail(open(bounded), {lsn}, Code::end, lsn);
    }
}

// As after a start. Readers skip what is older than they asked for.
TEST_F(OldEntriesTest, ATimeIsAwaitedWhileTheCommitLiesBelowWhatIsInMemory) {
    PlayedLeader leader(stage);
    stage.start();
    for (uint64_t i = 1; i <= 10; ++i) {
        leader.log.append(std::string(kRecordBytes, 'a'), leader.term);
        leader.send(Index{i}, Index{i});
    }
    const uint64_t later_ms = leader.log.buffer.end().timestamp_ms + 1;
    const uint32_t stream = open(from(Start::time_ms, later_ms, proto::kTailFollow));
    expect_tail(stream, {}, std::nullopt, 0);
    leader.log.buffer.cut_after(Index{9});
    leader.term = leader.term + 1;
    const Draft draft = Draft::of({"later"});
    leader.commit = Index{leader.log.buffer.append(draft.header, draft.body, leader.term, later_ms).index};
    leader.send(leader.commit, leader.commit);
    const Lsns lsns = seen(stream).lsns;
    EXPECT_EQ(std::count(lsns.begin(), lsns.end(), 10u), 1);
}

// `raftctl verify` takes an answer that says YES for the truth about the log.
TEST_F(OldEntriesTest, TheChainIsToldFromTheBaseToTheCommit) {
    lead_with_two_archives();
    const pb::Chain base =
        chain("index: " + std::to_string(raw(stage.node().snapshot()->archives[0].last())));
    ASSERT_EQ(base.has(), pb::Chain::YES);
    trim(50);
    await_release();
    const Index committed = last();
    hold_acks(true);
    stage.append(Draft::of({"not committed"}));
    const auto at = [&](uint64_t index) { return chain("index: " + std::to_string(index)); };
    EXPECT_EQ(at(base.index() - 1).has(), pb::Chain::TRIMMED);
    EXPECT_EQ(at(base.index()).has(), pb::Chain::YES);
    EXPECT_EQ(at(base.index()).chain(), base.chain());
    EXPECT_EQ(at(base.index()).term(), base.term());
    EXPECT_EQ(at(raw(committed)).chain(), stage.node().log_at(committed)->chain);
    EXPECT_EQ(at(raw(committed) + 1).has(), pb::Chain::AHEAD);
    EXPECT_EQ(chain("lsn: 40").has(), pb::Chain::TRIMMED);
    EXPECT_EQ(chain("lsn: 41").index(), base.index() + 1);
    EXPECT_EQ(chain("lsn: 81").has(), pb::Chain::AHEAD);
}

TEST_F(OldEntriesTest, AnEntryThatOnlyTheOthersHaveWrittenIsInNoFile) {
    lead();
    hang_disk(true);
    append(2);
    const pb::Chain found = chain("index: " + std::to_string(raw(last())));
    EXPECT_EQ(found.has(), pb::Chain::YES);
    EXPECT_EQ(found.file(), "");
}

TEST_F(OldEntriesTest, TheQuestionsOfAClientThatHasGoneAreNobodyElses) {
    lead();
    append(1);
    stage.run_for(milliseconds(20));
    const io::ConnId gone = stage.dial_client();
    hang_disk(true);
    for (int i = 0; i < 8; ++i) post(gone, request_of("chain { lsn: 1 }"));
    hang_up(gone);
    const uint32_t stream = post("chain { lsn: 1 }");
    turn();
    hang_disk(false);
    EXPECT_EQ(answer_to(stream).chain().has(), pb::Chain::YES);
}

TEST_F(OldEntriesTest, OneVerificationRunsAtATime) {
    lead();
    append(1);
    stage.run_for(milliseconds(20));
    hang_disk(true);
    ASSERT_FALSE(asked("verify { run: 1 }").verified().done());
    EXPECT_TRUE(refuses(asked("verify { run: 2 }"), Errc::conflict, "another verification"));
    hang_disk(false);
    ASSERT_TRUE(stage.until([&] { return asked("verify { run: 1 }").verified().done(); }));
    EXPECT_EQ(asked("verify { run: 2 }").verified().run(), 2u);
}

}  // namespace
}  // namespace raftd::sim
