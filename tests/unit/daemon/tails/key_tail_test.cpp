// Tests reads by key against a list of the appended records, with the index and with scans alone. Without these tests,
// a reader could get an older record as the value of a key, or miss a record or a loss between two rows.
#include "daemon/keys/key_index.h"
#include "tests/unit/daemon/tails/kept_tail_fixture.h"

namespace raftd::sim {
namespace {

enum class Source : uint8_t { segments, archives, scans };

struct KeyTails : KeptTails, testing::WithParamInterface<Source> {
    struct Written {
        TopicId topic;
        std::string key;
        uint64_t lsn;
    };
    /// The parts of a request other than the key and the topic's name.
    struct KeyRead {
        TopicRead read{};
        TopicId topic = kNoTopic;
        Index as_of{};
    };

    KeyTails() {
        harness.options.key_index.run_rows = 16;
        harness.options.first_segment_bytes = harness.options.settings.log.segment_bytes = 16u << 20;
        harness.options.prefer_archives = GetParam() == Source::archives;
        harness.options.settings.log.index_keys = GetParam() != Source::scans;
    }

    /// Appends one batch with a record for each of `keys`.
    void put(TopicId topic, const std::vector<std::string>& keys) {
        std::vector<std::string> items;
        for (uint64_t lsn = raw(harness.node().log_end().lsn_next); const std::string& key : keys) {
            items.push_back(RecordMetadata{.key = key}.encode_if_needed());
            written.push_back({topic, key, lsn++});
        }
        std::vector<ByteView> views;
        for (const std::string& item : items) views.push_back(as_bytes(item));

        AppendDraft draft = AppendDraft::of(keys);
        std::ranges::copy(as_bytes(encode_metadata_block(kNoProducerTime, views)), std::back_inserter(draft.body));
        draft.header = make_batch_header(static_cast<uint32_t>(keys.size()), draft.body);
        draft.header.flags = kEntryHasMetadata;
        ASSERT_EQ(harness.append_and_wait(draft.with_topic(topic)).code, proto::AppendCode::committed);
        ASSERT_TRUE(harness.run_until([&] { return harness.node().state().applied() == last(); }));
    }
    /// Moves the entries so far out of memory.
    void evict() {
        add(debug, 1, 70'000), add(debug, 1, 70'000);
        if (GetParam() == Source::archives) take_snapshot();
        harness.run_for(seconds(1));
    }
    Positions lsns_of(const std::set<TopicId>& topics, const std::string& key, uint64_t from, uint64_t to) const {
        Positions lsns;
        for (const Written& each : written) {
            const bool is_in_range = each.lsn >= from && each.lsn <= to;
            if (topics.contains(each.topic) && each.key == key && is_in_range) lsns.push_back(each.lsn);
        }
        return lsns;
    }

    uint32_t open_key(std::string_view name, std::string_view key, const KeyRead& request) {
        const TopicRead& read = request.read;
        const auto size = static_cast<uint32_t>(sizeof(proto::KeyTailOpen) + key.size() + name.size());
        const uint32_t flags = read.flags | proto::kTailPattern | proto::kTailKey, stream = new_stream();
        const proto::TailOpen open{size, flags, read.start, 0, read.value, read.to, read.credit};
        ByteWriter bytes;
        bytes.put(proto::KeyTailOpen{{{open, read.options}, Lsn{}, request.as_of}, request.topic, key.size()});
        bytes.put_bytes(as_bytes(key)), bytes.put_bytes(as_bytes(name));
        harness.deliver(harness.client(), proto::make_frame(proto::FrameType::tail_open, stream, bytes.view()), false);
        return stream;
    }
    /// Returns the LSNs up to `to` that the tail has received, and its code. Only a loss has a value.
    TailResult collect_key(uint32_t stream, uint64_t to = UINT64_MAX) {
        TailResult result = collect_lsns(stream);
        result.positions.clear();
        if (result.code != Code::trimmed) result.value = 0;
        for (const NodeHarness::SentFrame& sent : harness.unhandled) {
            if (sent.header.stream != stream || sent.type() != proto::FrameType::tail_data) continue;
            const Slice payload = sent.payload();
            EntryCursor cursor(payload.view().subspan(proto::fixed_size(payload.view())));
            while (const EntryHeader* header = cursor.next()) {
                EXPECT_EQ(check_compacted_batch(*header, cursor.body()), EntryError::none);
                for (BatchReader reader(*header, cursor.body()); const auto record = reader.next();)
                    if (header->lsn_first + record->offset <= to)
                        result.positions.push_back(header->lsn_first + record->offset);
            }
        }
        return result;
    }
    TailResult read_key(std::string_view name, std::string_view key, const TopicRead& read) {
        harness.unhandled.clear();
        return collect_key(open_key(name, key, {read}), read.to != 0 ? read.to : UINT64_MAX);
    }
    static TailResult complete(Positions lsns) { return {std::move(lsns), Code::end, 0}; }
    static TailResult refused(Code code) { return {{}, code, 0}; }

    std::vector<Written> written;
};
INSTANTIATE_TEST_SUITE_P(Sources, KeyTails, testing::Values(Source::segments, Source::archives, Source::scans));

// The records of a key are far apart, share batches with other keys, and are in files and in memory.
TEST_P(KeyTails, EveryRangeAndCountMatchesTheAppendedRecords) {
    const TopicId similar = create("audit/a5");
    const std::vector<TopicId> topics{a, b, similar, debug};
    const std::vector<std::string> keys{"", "k", "kk", "rare"};
    Random random(7);
    for (int i = 0; i < 60; ++i) {
        std::vector<std::string> batch;
        for (uint64_t count = 1 + random.next() % 4; count != 0; --count) batch.push_back(keys[random.next() % 3]);
        if (i == 2) batch.push_back("rare");
        put(i == 2 ? a : topics[random.next() % 4], batch);
        if (i % 10 == 0) add(a, 200);
        if (i % 20 == 5) evict();
    }

    const uint64_t end = raw(harness.node().log_end().lsn_next);
    for (int i = 0; i < 80; ++i) {
        const std::string& key = keys[i % 4];
        const bool is_pattern = random.next() % 2 == 0, counts_back = random.next() % 2 == 0;
        const uint64_t from = written[random.next() % written.size()].lsn, count = random.next() % 5 * (i % 3 + 1);
        const uint64_t to = i % 5 < 2 ? std::max(from, written[random.next() % written.size()].lsn) : 0;
        SCOPED_TRACE(fmt::format("key {} pattern {} back {} from {} count {} to {}", key, is_pattern, counts_back, from,
                                 count, to));

        const std::set<TopicId> selected = is_pattern ? std::set{a, b, similar} : std::set{a};
        Positions expected = lsns_of(selected, key, counts_back ? 1 : from, to != 0 ? to : end);
        while (counts_back && expected.size() > count) expected.erase(expected.begin());
        const TopicRead read{counts_back ? Start::last_n : Start::lsn, counts_back ? count : from, to};
        EXPECT_EQ(read_key(is_pattern ? "audit/*" : "audit/a", key, read), complete(expected));
    }
    EXPECT_EQ(read_key("audit/a", "rare", {Start::last_n, 1}), complete(lsns_of({a}, "rare", 1, end)));
    EXPECT_EQ(read_key("audit/a", "absent", {Start::last_n, 1}), complete({}));
}

TEST_P(KeyTails, HistoryMayBeLongerThanOneSearch) {
    for (int i = 0; i < 3; ++i) put(a, std::vector<std::string>(500, "k")), put(a, {"other"});
    Positions expected = lsns_of({a}, "k", 1, UINT64_MAX);
    EXPECT_EQ(read_key("audit/a", "k", {}), complete(expected));
    expected.erase(expected.begin(), expected.begin() + 100);
    EXPECT_EQ(read_key("audit/a", "k", {Start::last_n, 1400}), complete(expected));
}

TEST_P(KeyTails, ScatteredRecordsTakeNoMoreReadsAndFramesThanTheirOwnTopic) {
    if (GetParam() == Source::scans) return;
    for (int i = 0; i < 20; ++i) put(a, {"other", "k"}), add(b), add(a, 1, 20'000);
    evict();
    for (const uint64_t count : {1, 20}) {
        const uint64_t before = dump_value("log_reads");
        EXPECT_EQ(read(b, {Start::last_n, count}), through(21 - count, 20));
        const uint64_t of_topic = dump_value("log_reads") - before;

        EXPECT_EQ(read_key("audit/a", "k", {Start::last_n, count}).positions.size(), count);
        EXPECT_LE(dump_value("log_reads") - before - of_topic, of_topic);
        EXPECT_LE(frame_count, of_topic);
    }
}

TEST_P(KeyTails, FollowsUntilTheTopicIsDeletedAndNeverResumesInItsSuccessor) {
    put(a, {"k", "k"});
    const uint32_t stream =
        open_key("audit/a", "k", {{.start = Start::last_n, .value = 1, .flags = proto::kTailFollow}});
    EXPECT_EQ(collect_key(stream).positions, Positions{2});
    const Index as_of = last_frame.as_of;
    let_tails_park();
    put(b, {"k"}), put(a, {"other", "k"});
    EXPECT_EQ(collect_key(stream), (TailResult{{2, 5}, std::nullopt, 0}));

    ASSERT_FALSE(rpc(deletion_of(a)).has_error());
    EXPECT_EQ(collect_key(stream), (TailResult{{2, 5}, Code::no_topic, 0}));
    EXPECT_EQ(read_key("audit/a", "k", {}), refused(Code::no_topic));
    const TopicId successor = create("audit/a");
    put(successor, {"k"});
    EXPECT_EQ(collect_key(open_key("audit/a", "k", {.as_of = as_of})), refused(Code::no_topic));
    EXPECT_EQ(collect_key(open_key("audit/a", "k", {.topic = a})), refused(Code::no_topic));
    EXPECT_EQ(collect_key(open_key("audit/a", "k", {.topic = successor})), complete({6}));
}

TEST_P(KeyTails, LossIsReportedEvenIfNoRowLeadsToIt) {
    put(a, {"old"}), put(a, {"k"}), put(a, {"other"}), put(a, {"k"});
    trim_topic(a, 3);
    EXPECT_EQ(read_key("audit/a", "k", {Start::lsn, 1}), trimmed(3));
    EXPECT_EQ(read_key("audit/a", "k", {Start::lsn, 3}), complete({4}));
    EXPECT_EQ(read_key("audit/a", "old", {Start::last_n, 1}), complete({}));

    EXPECT_EQ(read_key("audit/*", "k", {Start::last_n, 2}), complete({4}));
    EXPECT_NE(last_frame.flags & proto::kTailClipped, 0u);
    EXPECT_EQ(read_key("audit/a", "k", {Start::last_n, 1}), complete({4}));
    EXPECT_EQ(last_frame.flags & proto::kTailClipped, 0u);
}

// The index may still have the rows of the records that compaction has removed.
TEST_P(KeyTails, RemovedRecordsAreNotCounted) {
    put(a, {"9"}), put(a, {"3"});
    const TopicId table = create_swept_table();  // LSNs 3 to 13; the last has deleted the key of LSN 12
    put(table, {"3"}), put(table, {"3"});
    wait_for_files();
    EXPECT_EQ(read_key("table", "9", {Start::last_n, 1}), complete({}));
    EXPECT_EQ(read_key("*", "9", {Start::last_n, 1}), complete({1}));
    EXPECT_EQ(read_key("*", "3", {Start::last_n, 2}), complete({2, 15}));
    EXPECT_EQ(read_key("table", "3", {Start::lsn, 1}), complete({15}));
}

// Until the next purge, the index keeps the row of a record that compaction has removed.
TEST_P(KeyTails, RowOfASupersededRecordIsNotCounted) {
    harness.options.settings.snapshot.clean_delay = seconds(2);
    restart();
    const TopicId table = create_table();
    put(a, {"k"});
    write(table, {.key = "k"}, std::string(50'000, 'x'));
    put(table, {"k"}), put(table, {"other"});
    take_snapshot();
    for (int i = 0; i < 100 && harness.node().snapshot()->kept.empty(); ++i) harness.run_for(milliseconds(100));

    EXPECT_EQ(read_key("*", "k", {Start::last_n, 2}), complete({1, 3}));
    EXPECT_EQ(harness.node().key_index_report().counts.rebuilt_runs, 0u);
}

TEST_P(KeyTails, EndMovesWhenCompactionPassesIt) {
    const TopicId table = create_table();
    put(table, {"k"}), put(table, {"k"});
    const uint32_t stream = open_key("table", "k", {{.credit = 1}});
    ASSERT_EQ(collect_key(stream).positions, Positions{1});
    put(table, {"k"});
    wait_for_files();
    grant(stream, kAmpleCredit);
    EXPECT_EQ(collect_key(stream), complete({1, 3}));
}

TEST_P(KeyTails, RefusesBareNamesAndInvalidRequests) {
    ASSERT_TRUE(rpc("create_topics { names: ['t', 't:1'] creates_partitions: true }").has_topics());
    const TopicId first = create("t"), second = create("t:1");
    put(first, {"k"}), put(second, {"k"});
    EXPECT_EQ(read_key("t", "k", {.options = proto::kTailBareName}), refused(Code::partitioned));
    EXPECT_EQ(read_key("t", "k", {}), complete({1}));
    EXPECT_EQ(read_key("t@*", "k", {}), complete({1, 2}));

    for (const char* name : {"", "a b", "a*b"}) EXPECT_EQ(read_key(name, "k", {}), refused(Code::bad_request)) << name;
    EXPECT_EQ(read_key("t", std::string(65'537, 'k'), {}), refused(Code::bad_request));
    EXPECT_EQ(read_key("t", "k", {Start::index, 1}), refused(Code::bad_request));
    EXPECT_EQ(collect_key(open_key("t*", "k", {.topic = first})), refused(Code::bad_request));
}

}  // namespace
}  // namespace raftd::sim
