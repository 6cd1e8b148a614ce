// Tests that the work of a tail depends on its own records and not on the rest of the log. Without these tests, a tail
// could scan its neighbors or start a job for each record unnoticed, or omit a record or a loss between two ranges.
#include "daemon/tails/tail.h"
#include "tests/support/forged_rows.h"
#include "tests/unit/daemon/tails/kept_tail_fixture.h"

namespace raftd::sim {
namespace {

/// All entries are in one segment. The parameter is true if the tails read archives instead.
struct SelectiveReads : KeptTails, testing::WithParamInterface<bool> {
    SelectiveReads() {
        harness.options.first_segment_bytes = harness.options.settings.log.segment_bytes = 16u << 20;
        harness.options.prefer_archives = GetParam();
    }
    /// Adds `count` batches to `debug`, each with one record of `bytes` random bytes.
    void add_neighbors(int count, size_t bytes = 70'000) {
        std::string record(bytes, 0);
        for (char& byte : record) byte = static_cast<char>(random.next());
        for (int i = 0; i < count; ++i)
            ASSERT_EQ(harness.append_and_wait(AppendDraft::of(std::vector{record}).with_topic(debug)).code,
                      proto::AppendCode::committed);
    }
    /// Adds the odd LSNs up to 39 to `a` and `b` in turn. A neighbor follows each of them.
    void add_scattered() {
        for (int i = 0; i < 20; ++i) add(i % 2 == 0 ? a : b), add_neighbors(1);
        settle();
    }
    static Positions odd(uint64_t first, uint64_t last) {
        Positions lsns = range(first, last);
        std::erase_if(lsns, [](uint64_t lsn) { return lsn % 2 == 0; });
        return lsns;
    }
    void settle() {
        if (GetParam()) take_snapshot();
        harness.run_for(seconds(1));
    }
    uint64_t count_bytes_read(const std::function<void()>& action) {
        const uint64_t before = harness.storage.bytes_read();
        action();
        return harness.storage.bytes_read() - before;
    }

    Random random{1};
};
INSTANTIATE_TEST_SUITE_P(SegmentsAndArchives, SelectiveReads, testing::Bool());

TEST_P(SelectiveReads, BytesReadDoNotGrowWithOtherTopics) {
    std::vector<uint64_t> of_topic, of_pattern;
    for (const int neighbors : {1, 10}) {
        const std::string prefix = fmt::format("{}/", neighbors);
        const TopicId alone = create("alone/" + prefix + "x");
        const TopicId matching[] = {create(prefix + "x"), create(prefix + "y")};
        Positions lsns;
        for (int i = 0; i < 3; ++i) {
            lsns.push_back(raw(harness.node().log_end().lsn_next));
            add(matching[i % 2]), add(alone), add_neighbors(neighbors, 270'000);
        }

        // Each snapshot empties the cache of decoded frames.
        settle();
        of_topic.push_back(count_bytes_read([&] { EXPECT_EQ(read(alone, {}), through(1, 3)); }));
        add(debug), settle();
        const auto read_pattern = [&] { EXPECT_EQ(collect_lsns(open_pattern(prefix + "*", {})).positions, lsns); };
        of_pattern.push_back(count_bytes_read(read_pattern));
    }
    EXPECT_GT(std::min(of_topic[0], of_pattern[0]), 0u);
    EXPECT_LE(of_topic[1] * 2, of_topic[0] * 3);
    EXPECT_LE(of_pattern[1] * 2, of_pattern[0] * 3);
}

TEST_P(SelectiveReads, RangesOfOneFileTakeOneReadAndOneFrame) {
    add_scattered();
    const uint64_t reads = dump_value("log_reads"), frames = dump_value("tail_frames");
    EXPECT_EQ(read(a, {}), through(1, 10));
    EXPECT_EQ(dump_value("log_reads") - reads, 1u);
    EXPECT_EQ(dump_value("tail_frames") - frames, 1u);
}

TEST_P(SelectiveReads, BoundedReadOmitsTheLaterRanges) {
    add_scattered();
    const uint64_t of_one = count_bytes_read([&] { EXPECT_EQ(read(a, {Start::lsn, 2, 2}).positions, Positions{2}); });
    const uint64_t of_all = count_bytes_read([&] { EXPECT_EQ(read(b, {}), through(1, 10)); });
    EXPECT_LT(of_one * 5, of_all);
}

TEST_P(SelectiveReads, PatternHasEveryStartAndStop) {
    add_scattered();
    for (const uint64_t from : {1, 2, 9, 38})
        for (const uint64_t to : {from, from + 1, uint64_t{39}, uint64_t{40}})
            EXPECT_EQ(read_audit({Start::lsn, from, to}), (TailResult{odd(from, to), Code::end, 40})) << from << to;
    EXPECT_GT(harness.node().topic_search_counts().by_patterns, 0u);
}

// The last record of the pattern is live, but `late` has only a dead record.
TEST_P(SelectiveReads, PatternReportsADeadRecordThatItReaches) {
    const TopicId late = create("audit/late");
    add_scattered();
    add(late), add_neighbors(1), add(a), add_neighbors(1);
    trim_topic(late, 2);
    settle();
    EXPECT_EQ(read_audit({Start::lsn, 1}), trimmed(42, odd(1, 39)));
    EXPECT_EQ(read_audit({Start::lsn, 1, 40}), (TailResult{odd(1, 39), Code::end, 44}));
    EXPECT_EQ(read_audit({Start::lsn, 39}, 42), (TailResult{{39, 43}, Code::end, 44}));
}

// A search of an archive omits the second record, whose time is too early for a start.
TEST_P(SelectiveReads, StartAtARecordTimeReturnsAllLaterRecords) {
    const TopicId table = create_table();
    for (const int64_t time_ms : {5000, 1000, 5001})
        write(table, {.time_delta_ms = time_ms, .key = std::to_string(time_ms)}, "value"), add_neighbors(1);
    settle();
    EXPECT_EQ(read(table, {.start = Start::time_ms, .value = 4000, .options = proto::kTailRecordTime}), through(1, 3));
}

struct SelectiveArchiveReads : SelectiveReads {
    void TearDown() override {}  // the member may report the corruption
};
INSTANTIATE_TEST_SUITE_P(Archives, SelectiveArchiveReads, testing::Values(true));

TEST_P(SelectiveArchiveReads, CorruptFrameFailsOnlyTheReadsThatNeedIt) {
    add_scattered();
    const std::string path = "/data/snapshot/" + harness.node().snapshot()->archives.at(0).name();
    const std::string file(as_text(harness.storage.visible_bytes(path)));
    // This is in the last large frame, which has the LSNs 39 and 40.
    harness.storage.overwrite(path, snapshot::archive_header_of(file).frames_bytes - 9000, as_bytes("corrupt"));

    EXPECT_EQ(read(a, {}), through(1, 10));
    EXPECT_EQ(read(b, {}), (TailResult{range(1, 9), Code::damaged, 0}));
    EXPECT_EQ(read_audit({Start::lsn, 1, 38}), (TailResult{odd(1, 37), Code::end, 40}));
    EXPECT_EQ(read_audit({Start::lsn, 1}), (TailResult{odd(1, 37), Code::damaged, 0}));
}

// The next append waits for the turn, which would otherwise make a system call for every reader.
TEST_F(KeptTails, TurnSendsToALimitedNumberOfReaders) {
    constexpr uint64_t kReaders = 300, kSendsMax = daemon::TurnBudget::kBytesMax / daemon::TurnBudget::kBytesPerSend;
    for (uint64_t i = 0; i < kReaders; ++i) follow_log(Start::end, 0);
    let_tails_park();
    const uint64_t frames = dump_value("tail_frames");
    harness.send_append(AppendDraft::of({"record"}));

    uint64_t sent = 0, turns = dump_value("turns");
    EXPECT_TRUE(harness.run_until([&] {
        const uint64_t sent_before = std::exchange(sent, dump_value("tail_frames") - frames);
        const uint64_t turns_before = std::exchange(turns, dump_value("turns"));
        EXPECT_LE(sent - sent_before, (turns - turns_before) * kSendsMax);
        return sent == kReaders;
    }));
}

/// Each reader follows the log on a connection of its own.
struct PacedFollowers : KeptTails {
    static constexpr uint64_t kAppends = 200;

    void add_readers(uint64_t count) {
        const proto::TailOpen open{sizeof open, proto::kTailFollow, Start::end, 0, 0, 0, kAmpleCredit};
        const Slice frame = proto::make_frame(proto::FrameType::tail_open, 1, proto::fixed_bytes(open));
        for (uint64_t i = 0; i < count; ++i) harness.deliver(harness.connect_client(), frame, false);
        let_tails_park();
    }
    /// Appends `count` records, one after another. Returns the frames and the bytes that the readers have by then.
    std::pair<uint64_t, uint64_t> append_each(uint64_t count) {
        const uint64_t frames = dump_value("tail_frames"), bytes = dump_value("tail_bytes");
        for (uint64_t i = 0; i < count; ++i) {
            EXPECT_EQ(harness.append_and_wait(AppendDraft::of({"record"})).code, proto::AppendCode::committed);
            harness.run_for(milliseconds(1));
        }
        return {dump_value("tail_frames") - frames, dump_value("tail_bytes") - bytes};
    }
};

TEST_F(PacedFollowers, FewReadersGetEachAppendAtOnce) {
    add_readers(daemon::FollowerPace::kUnpacedMax);
    EXPECT_EQ(append_each(kAppends).first, kAppends * daemon::FollowerPace::kUnpacedMax);
}

TEST_F(PacedFollowers, ManyReadersShareFramesOnlyWhileAppendsKeepArriving) {
    constexpr uint64_t kReaders = 200;
    add_readers(kReaders);
    for (int round = 0; round < 2; ++round) {
        const auto [frames, bytes] = append_each(3);
        EXPECT_EQ(frames, 3 * kReaders);

        // The last records arrive without another append.
        const uint64_t bytes_before = dump_value("tail_bytes");
        EXPECT_LT(append_each(kAppends).first, kAppends * kReaders / 4);
        harness.run_for(daemon::FollowerPace::kIntervalMax);
        EXPECT_EQ(dump_value("tail_bytes") - bytes_before, bytes / 3 * kAppends);
        harness.run_for(seconds(1));
    }
}

}  // namespace
}  // namespace raftd::sim
