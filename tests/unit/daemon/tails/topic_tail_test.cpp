// Tests tails of one topic (P11) at the frame level. A reader must receive consecutive positions wherever the records
// are stored and whatever the index contains, and must be told if records were trimmed.
#include "daemon/log/topic_index.h"
#include "tests/support/forged_rows.h"
#include "tests/unit/daemon/topic_fixture.h"

namespace raftd::sim {
namespace {

struct TopicTails : TopicFixture {
    using Code = proto::TailCode;
    TopicId orders = kNoTopic, users = kNoTopic;

    void SetUp() override {
        harness.options.settings.log.buffer_bytes = 64u << 10;
        harness.options.settings.log.scrub_rate = 0;
        harness.options.settings.snapshot.wal_keep_bytes = 0;
        start_as_leader();
        orders = create("orders"), users = create("users");
    }
    /// Adds `rounds` batches of three records to `orders`. Each is followed by two records that belong elsewhere.
    void add_rounds(int rounds, size_t bytes = 1) {
        for (int i = 0; i < rounds; ++i) add(orders, 3, bytes), add(users, 1, bytes), add(kNoTopic, 1, bytes);
    }
    /// Adds the positions 1 to 90 of `orders`, in three archives.
    void fill_archives() {
        for (int i = 0; i < 3; ++i) add_rounds(10, 4000), take_snapshot();
    }
    /// Replaces the archive with the given `number` by the result of `change`.
    void edit_archive(size_t number, const std::function<std::string(std::string)>& change) {
        const std::string path = "/data/snapshot/" + harness.node().snapshot()->archives.at(number).name();
        harness.storage.overwrite(path, 0, as_bytes(change(std::string(as_text(harness.storage.visible_bytes(path))))));
    }
    /// Makes the index of an archive assign the records of `orders` to another topic.
    void hide_rows(size_t number) {
        edit_archive(number, [&](const std::string& file) {
            return snapshot::forge_topic_rows(file, [&](std::span<snapshot::TopicRow> rows) {
                for (snapshot::TopicRow& row : rows) row.topic = row.topic - (row.topic == orders ? 1 : 0);
            });
        });
    }
    using Starts = std::vector<std::pair<TopicId, uint64_t>>;
    Slice set_request(const Starts& starts, uint32_t flags = proto::kTailLinearizable) {
        const auto size = static_cast<uint32_t>(sizeof(proto::TailOpenWithOptions) + starts.size() * 16);
        ByteWriter request;
        request.put(
            proto::TailOpenWithOptions{{size, flags | proto::kTailTopicSet, Start::first, 0, 0, 0, kAmpleCredit}, 0});
        for (const auto& [topic, position] : starts) request.put(proto::TopicStart{topic, Position{position}});
        return proto::make_frame(proto::FrameType::tail_open, new_stream(), request.view());
    }
    void open_set(const Starts& starts, uint32_t flags = proto::kTailLinearizable) {
        harness.unhandled.clear();
        harness.deliver(harness.client(), set_request(starts, flags), false);
        harness.run_for(milliseconds(500));
    }
    /// Reads a set of topics. Returns the positions of each topic, with the tail's end for those that it concerns.
    std::map<TopicId, TailResult> read_set(const Starts& starts, uint32_t flags = proto::kTailLinearizable) {
        open_set(starts, flags);
        std::map<TopicId, TailResult> results;
        for (const NodeHarness::SentFrame& sent : harness.unhandled) {
            const Slice payload = sent.payload();
            ByteReader fixed(payload.view());
            if (sent.type() == proto::FrameType::tail_end) {
                const auto end = fixed.get<proto::TailEnd>();
                const auto cause = fixed.get<TopicId>();
                for (const auto& [topic, position] : starts)
                    if (cause == kNoTopic || cause == topic)
                        results[topic].code = end.code, results[topic].value = end.lsn;
                continue;
            }
            const auto data = fixed.get<proto::TopicSetData>();
            for (EntryCursor cursor(payload.view().subspan(data.size)); const EntryHeader* header = cursor.next();)
                for (uint32_t i = fixed.get<proto::PatternBatch>().skipped; i < header->record_count; ++i)
                    results[header->topic].positions.push_back(raw(header->position) + i);
        }
        return results;
    }
    /// Opens `count` sets and then a tail of one topic in the same turn. Returns how many sets end before that tail.
    size_t count_sets_ahead(size_t count) {
        harness.unhandled.clear();
        for (size_t i = 0; i < count; ++i) post_frame(harness.client(), set_request({{orders, 1}, {users, 1}}));
        const uint32_t stream = open_tail(users, {.flags = proto::kTailLinearizable});
        std::vector<uint32_t> ended;
        EXPECT_TRUE(harness.run_until([&] {
            for (const NodeHarness::SentFrame& sent : std::exchange(harness.unhandled, {}))
                if (sent.type() == proto::FrameType::tail_end) ended.push_back(sent.header.stream);
            return ended.size() == count + 1;
        }));
        return static_cast<size_t>(std::ranges::find(ended, stream) - ended.begin());
    }
    static TailResult part_of_set(uint64_t first, uint64_t last) { return {range(first, last), Code::end, 0}; }
    bool has_corruption_alarm() const { return harness.node().dump().find("alarm=corrupt") != std::string::npos; }
    uint64_t now_ms() { return rpc("retention {}").retained().time_ms(); }
};

TEST_F(TopicTails, ResolvesEveryStartPosition) {
    EXPECT_EQ(read(orders, {}), through(1, 0));
    add_rounds(2);
    harness.run_for(milliseconds(10));
    const uint64_t middle_ms = now_ms();
    add_rounds(1);
    EXPECT_EQ(read(orders, {}), through(1, 9));
    EXPECT_EQ(read(users, {.flags = proto::kTailLinearizable}), through(1, 3));
    EXPECT_EQ(read(orders, {Start::lsn, 5}), through(5, 9));
    EXPECT_EQ(read(orders, {Start::lsn, 2, 4}), (TailResult{range(2, 6), Code::end, 9}));
    EXPECT_EQ(read(orders, {Start::lsn, 10}), (TailResult{{}, Code::beyond_end, 9}));
    EXPECT_EQ(read(orders, {Start::end}), through(10, 9));
    EXPECT_EQ(read(orders, {Start::last_n, 4}), through(6, 9));
    EXPECT_EQ(read(orders, {Start::last_n, UINT64_MAX}), through(1, 9));
    EXPECT_EQ(read(orders, {Start::time_ms, 1}), through(1, 9));
    EXPECT_EQ(read(orders, {Start::time_ms, middle_ms}), through(7, 9));
    EXPECT_EQ(read(orders, {Start::time_ms, middle_ms + 60'000}), through(10, 9));
}

TEST_F(TopicTails, RejectsInvalidRequests) {
    EXPECT_EQ(read(orders, {Start::index, 1}).code, Code::bad_request);
    EXPECT_EQ(read(orders, {Start::lsn, 0}).code, Code::bad_request);
    for (const TopicId unknown : {kNoTopic, orders + 1, TopicId{UINT64_MAX}})
        for (const uint32_t flags : {0u, proto::kTailFollow, proto::kTailLinearizable})
            EXPECT_EQ(read(unknown, {.flags = flags}).code, Code::no_topic) << unknown << " " << flags;
    EXPECT_EQ(status().tails(), 0u);
    send_fixed(proto::FrameType::tail_open, 5,
               proto::TailOpen{sizeof(proto::TailOpen), proto::kTailTopic, Start::first, 0, 0, 0, 1});
    EXPECT_TRUE(harness.closed.contains(harness.client())) << "the request lacks the topic ID";
}

TEST_F(TopicTails, FollowsUntilTopicIsDeleted) {
    add_rounds(1);
    const uint32_t follow = proto::kTailFollow;
    const uint32_t from_end = open_tail(orders, {Start::end, 0, 0, follow}),
                   ahead = open_tail(orders, {Start::lsn, 8, 0, follow}),
                   bounded = open_tail(orders, {Start::first, 0, 6, follow}),
                   later = open_tail(orders, {Start::time_ms, now_ms() + 1000, 0, follow});
    add_rounds(1);
    harness.run_for(seconds(1));
    add_rounds(1);
    hold_acks(true);
    harness.send_append(AppendDraft::of({"uncommitted"}).with_topic(orders));
    EXPECT_EQ(collect(from_end), (TailResult{range(4, 9), {}, 0}));
    EXPECT_EQ(collect(bounded), through(1, 6));
    EXPECT_EQ(collect(later), (TailResult{range(7, 9), {}, 0}));
    hold_acks(false);
    EXPECT_EQ(collect(ahead, milliseconds(500)), (TailResult{range(8, 10), {}, 0}));
    rpc(deletion_of(orders));
    add(create("orders"), 20);
    EXPECT_EQ(collect(from_end), (TailResult{range(4, 10), Code::no_topic, 0}));
    EXPECT_EQ(read(orders, {}), (TailResult{{}, Code::no_topic, 0}));
}

// The trims fall before, inside and after batches, in archives and in memory.
TEST_F(TopicTails, StartsAfterEveryTrim) {
    fill_archives();
    add_rounds(2);
    for (const uint64_t before : {2, 3, 4, 6, 50, 51, 52, 104, 151, 153, 158, 159, 161}) {
        SCOPED_TRACE(before);
        trim(before);
        const uint64_t first = (before - 1) / 5 * 3 + std::min<uint64_t>((before - 1) % 5, 3) + 1;
        EXPECT_EQ(read(orders, {}), through(first, 96));
        EXPECT_EQ(read(orders, {Start::last_n, 1000}), through(first, 96));
        EXPECT_EQ(read(orders, {Start::time_ms, 1}), through(first, 96));
        EXPECT_EQ(read(orders, {Start::lsn, first - 1}), (TailResult{{}, Code::trimmed, first}));
        EXPECT_EQ(read(orders, {Start::lsn, first}),
                  first <= 96 ? through(first, 96) : (TailResult{{}, Code::beyond_end, 96}));
    }
}

TEST_F(TopicTails, SlowReaderFailsOnlyIfItsOwnRecordsAreTrimmed) {
    add_rounds(3);
    const uint32_t stream = open_tail(orders, {.credit = 1});
    const auto grant = [&] {
        send_fixed(proto::FrameType::tail_credit, stream, proto::TailCredit{sizeof(proto::TailCredit), 0, 1});
        return collect(stream);
    };
    EXPECT_EQ(collect(stream), (TailResult{range(1, 3), {}, 0}));
    trim(6);
    EXPECT_EQ(grant(), (TailResult{range(1, 6), {}, 0}));
    trim(12);
    EXPECT_EQ(grant(), (TailResult{range(1, 6), Code::trimmed, 8}));
}

TEST_F(TopicTails, FirstFrameReportsTheEndsOfTopicAndLogAsOfTheSeek) {
    add_rounds(1);
    const uint64_t last_lsn = raw(harness.node().state().point().lsn_next) - 1;
    const uint32_t stream = open_tail(orders, {.credit = 0});
    ASSERT_TRUE(collect(stream).positions.empty());
    add_rounds(1);
    send_fixed(proto::FrameType::tail_credit, stream, proto::TailCredit{sizeof(proto::TailCredit), 0, kAmpleCredit});
    ASSERT_EQ(collect(stream).positions, range(1, 3));
    const auto is_of_stream = [&](const NodeHarness::SentFrame& sent) { return sent.header.stream == stream; };
    const Slice payload = std::ranges::find_if(harness.unhandled, is_of_stream)->payload();
    const auto data = ByteReader(payload.view()).get<proto::TopicData>();
    EXPECT_EQ(data.last_position, Position{3});
    EXPECT_EQ(data.last_lsn, last_lsn);
}

TEST_F(TopicTails, TinyCreditYieldsOneBatchAtATime) {
    fill_archives();
    add_rounds(2);
    const uint32_t stream = open_tail(orders, {.credit = 0});
    for (uint64_t position = 0; position < 96; position += 3) {
        ASSERT_EQ(collect(stream, milliseconds(50)).positions, range(1, position));
        send_fixed(proto::FrameType::tail_credit, stream, proto::TailCredit{sizeof(proto::TailCredit), 0, 1});
    }
    EXPECT_EQ(collect(stream), through(1, 96));
}

// Without the index, each of these reads would scan megabytes of other topics.
TEST_F(TopicTails, IndexAvoidsScanningAlsoAfterRestart) {
    const auto add_sparse = [&] {
        add(orders);
        for (int i = 0; i < 100; ++i) add(users, 1, 30'000);
        add(orders);
        append(10, 30'000);
    };
    const auto count_reads = [&](uint64_t first, uint64_t last) {
        harness.run_for(seconds(1));
        const uint64_t before = dump_value("log_reads");
        EXPECT_EQ(read(orders, {Start::lsn, first}), through(first, last));
        return dump_value("log_reads") - before;
    };
    add_sparse();
    take_snapshot();
    EXPECT_EQ(count_reads(1, 2), 1u);
    add_sparse();
    EXPECT_EQ(count_reads(3, 4), 2u);
    restart();
    add(orders);
    EXPECT_EQ(count_reads(1, 5), 3u);
}

TEST_F(TopicTails, CorruptIndexIsBypassedAndReported) {
    fill_archives();
    edit_archive(1, [](std::string file) {
        file[snapshot::archive_header_of(file).frames_bytes + snapshot::kSkippableHeaderBytes] ^= 1;
        return file;
    });
    EXPECT_FALSE(has_corruption_alarm());
    EXPECT_EQ(read(orders, {}), through(1, 90));
    EXPECT_TRUE(harness.run_until([&] { return has_corruption_alarm(); }));
}

TEST_F(TopicTails, UnreadableFileFailsOnlyTheReadersThatNeedIt) {
    const TopicId table = create("table");
    ASSERT_TRUE(rpc("change_rule { pattern: 'table' tombstone_ms: 86400000 }").has_retained());
    add(table, 1, 100'000);
    fill_archives();
    add(table);
    edit_archive(0, [](const std::string& file) { return std::string(file.size(), '\0'); });
    EXPECT_EQ(read(orders, {Start::lsn, 31}), through(31, 90));
    EXPECT_EQ(read(table, {Start::lsn, 2}), through(2, 2));
    for (const TopicId topic : {orders, table}) EXPECT_EQ(read(topic, {}), (TailResult{{}, Code::damaged, 0}));
}

TEST_F(TopicTails, InconsistentIndexCausesNoGapAndIsFoundByScrubber) {
    fill_archives();
    for (const size_t number : {2, 1, 0}) {
        hide_rows(number);
        EXPECT_EQ(read(orders, {}), through(1, 90)) << number;
        EXPECT_EQ(read(orders, {Start::lsn, 40}), through(40, 90)) << number;
    }
    pb::VerifyProgress report;
    for (int i = 0; i < 500 && !report.done(); ++i) {
        harness.run_for(milliseconds(10));
        report = rpc("verify { run: 7 }").verify_progress();
    }
    ASSERT_EQ(report.corruptions_size(), 3);
    EXPECT_NE(report.corruptions(0).message().find("the topic index does not match"), std::string::npos);
}

TEST_F(TopicTails, InconsistentIndexCausesNoGapAfterTrim) {
    fill_archives();
    trim(7);
    hide_rows(1);
    EXPECT_EQ(read(orders, {}), through(5, 90));
}

TEST_F(TopicTails, SetReadsEachTopicFromItsOwnPositionInOnePass) {
    const TopicId empty = create("empty");
    fill_archives();
    add_rounds(2);
    uint64_t reads = dump_value("log_reads");
    read(orders, {});
    const uint64_t reads_of_one = dump_value("log_reads") - reads;
    reads += reads_of_one;
    auto results = read_set({{orders, 2}, {users, 17}, {empty, 1}});
    EXPECT_LE(dump_value("log_reads") - reads, reads_of_one);
    EXPECT_EQ(results[orders], part_of_set(2, 96));
    EXPECT_EQ(results[users], part_of_set(17, 32));
    EXPECT_EQ(results[empty], part_of_set(1, 0));
    results = read_set({{users, 1}, {empty, 9}});
    EXPECT_FALSE(results.contains(orders));
    EXPECT_EQ(results[users], part_of_set(1, 32));
    for (const size_t number : {2, 1, 0}) {
        hide_rows(number);
        results = read_set({{orders, 1}, {users, 31}});
        EXPECT_EQ(results[orders], part_of_set(1, 96)) << number;
        EXPECT_EQ(results[users], part_of_set(31, 32)) << number;
    }
}

TEST_F(TopicTails, ManySetsDoNotDelayOtherTails) {
    add_rounds(1);
    EXPECT_LE(count_sets_ahead(300), 150u);  // a turn serves only some of the sets
    append(20, 4000);                        // evicts the round from memory
    take_snapshot();
    EXPECT_LE(count_sets_ahead(50), 5u);  // the sets search the archive one at a time
}

TEST_F(TopicTails, SetsOfOneClientDoNotDelayTheSearchOfAnother) {
    constexpr size_t kSets = 50;
    add_rounds(1);
    append(20, 4000);  // evicts the round from memory
    take_snapshot();
    const io::ConnId other = harness.connect_client();
    harness.unhandled.clear();
    for (size_t i = 0; i < kSets; ++i) post_frame(harness.client(), set_request({{orders, 1}, {users, 1}}));
    post_frame(other, set_request({{orders, 1}, {users, 1}}));
    run_turn();
    std::vector<io::ConnId> ended;
    ASSERT_TRUE(harness.run_until([&] {
        for (const NodeHarness::SentFrame& sent : std::exchange(harness.unhandled, {}))
            if (sent.type() == proto::FrameType::tail_end) ended.push_back(sent.conn);
        return ended.size() == kSets + 1;
    }));
    EXPECT_LE(std::ranges::find(ended, other) - ended.begin(), 10);
}

TEST_F(TopicTails, SetSkipsTheArchivesBeforeItsPositions) {
    const TopicId rare = create("rare");
    for (int i = 1; i <= 16; ++i) {
        add_rounds(1);
        if (i % 6 == 0) add(rare);
        take_snapshot();
    }
    add_rounds(1);
    read(orders, {Start::lsn, 49});  // caches the indexes of the archives, but not their rows
    uint64_t bytes = harness.storage.bytes_read();
    read(orders, {Start::lsn, 49});
    const uint64_t bytes_of_one = harness.storage.bytes_read() - bytes;
    bytes += bytes_of_one;
    EXPECT_EQ(read_set({{orders, 49}, {users, 17}})[users], part_of_set(17, 17));
    EXPECT_LE(harness.storage.bytes_read() - bytes, bytes_of_one / 3);
    for (uint64_t position = 1; position <= 17; ++position) {
        auto results = read_set({{orders, 46}, {users, position}, {rare, 1 + position % 2}});
        EXPECT_EQ(results[orders], part_of_set(46, 51));
        EXPECT_EQ(results[users], part_of_set(position, 17));
        EXPECT_EQ(results[rare], part_of_set(1 + position % 2, 2));
    }
    EXPECT_EQ(harness.node().topic_search_counts().misses, 0u);
}

TEST_F(TopicTails, SetEndsWithTheTopicThatFails) {
    fill_archives();
    trim(57);  // the first positions are 35 and 12
    EXPECT_EQ(read_set({{orders, 35}, {users, 12}})[orders], part_of_set(35, 90));
    auto results = read_set({{orders, 35}, {users, 11}});
    EXPECT_EQ(results[orders], (TailResult{range(35, 36), {}, 0}));
    EXPECT_EQ(results[users], (TailResult{{}, Code::trimmed, 12}));
    add(orders);
    trim(151);
    EXPECT_EQ(read_set({{orders, 91}, {users, 30}})[users], (TailResult{{}, Code::trimmed, 31}));
    rpc(deletion_of(users));
    results = read_set({{orders, 91}, {users, 30}});
    EXPECT_EQ(results[orders].code, std::nullopt);
    EXPECT_EQ(results[users].code, Code::no_topic);
}

TEST_F(TopicTails, SetRejectsInvalidRequests) {
    for (const uint32_t flags : {0u, proto::kTailFollow | proto::kTailLinearizable, proto::kTailTopic})
        EXPECT_EQ(read_set({{orders, 1}}, flags)[orders].code, Code::bad_request) << flags;
    Starts too_many;
    while (too_many.size() <= proto::kTopicSetSizeMax) too_many.emplace_back(orders + too_many.size(), 1);
    for (const Starts& starts : {too_many, {{orders, 0}}, {{users, 1}, {orders, 1}}, {{users, 1}, {users, 1}}}) {
        restart();
        open_set(starts);
        EXPECT_TRUE(harness.closed.contains(harness.client())) << starts.size();
    }
}

TEST_F(TopicTails, TailOfEntireLogHasNamesOnlyOnRequest) {
    const TopicId deleted = create("deleted");
    add(users), add(deleted), add(orders), add(users);
    rpc(deletion_of(deleted));
    const auto names_with = [&](uint64_t options) {
        harness.unhandled.clear();
        const proto::TailOpen open{sizeof(proto::TailOpenWithOptions), 0, Start::first, 0, 0, 0, kAmpleCredit};
        send_fixed(proto::FrameType::tail_open, new_stream(), proto::TailOpenWithOptions{open, options});
        harness.run_for(milliseconds(100));
        const Slice payload = harness.unhandled.at(0).payload();
        return std::string(
            as_text(payload.view().first(proto::fixed_size(payload.view())).subspan(sizeof(proto::TailData))));
    };
    ByteWriter expected;
    expected.put(orders), expected.put_text("orders"), expected.put(users), expected.put_text("users");
    EXPECT_EQ(names_with(proto::kTailTopicNames), as_text(expected.view()));
    EXPECT_EQ(names_with(0), "");
}

}  // namespace
}  // namespace raftd::sim
