// Tests how a leader admits, refuses and deduplicates atomic appends. The client library never sends most of these
// requests, so random runs would not notice if a member accepted one, or appended a part of it.
#include "base/atomic_append.h"
#include "base/features.h"
#include "tests/unit/daemon/topic_fixture.h"

namespace raftd::sim {
namespace {

using proto::AppendCode;
using DraftList = std::vector<AppendDraft>;

AppendDraft batch_for(TopicId topic, uint64_t expected_position = 0, const std::string& record = "x") {
    return AppendDraft::of({record, record}).with_topic(topic, expected_position);
}
AppendDraft condition_on(TopicId topic, uint64_t position) {
    return {make_condition(topic, Position{position}).header, {}};
}

struct AtomicRequestsTest : TopicFixture {
    TopicId a{}, b{}, c{};

    void SetUp() override {
        start_as_leader();
        a = create("a"), b = create("b"), c = create("c");
    }
    /// Expects that `request` adds nothing to the log, and that the response names the draft `number`.
    uint64_t expect_refused(const AppendDraft& request, AppendCode code, uint64_t number = 0) {
        const Index before = last();
        const proto::AppendResponseItem response = harness.append_and_wait(request);
        EXPECT_EQ(response.code, code);
        EXPECT_EQ(response.term, number);
        EXPECT_EQ(last(), before);
        return response.lsn_first;
    }
    AppendCode code_of(const DraftList& parts) { return harness.append_and_wait(atomic_of(parts)).code; }
    void connect_with(const std::string& grants) {
        harness.reconnect_client({harness.genesis.cluster_id, {}, parse_permissions(grants).value(), "tenant"});
    }
    /// Deposes n1, which keeps its log in memory, and waits until it leads again.
    void reelect() {
        const Term term = harness.node().core().term() + 1;
        harness.send_append_as(harness.peer(2), {term, {}, Index{}, Index{}, 1}, 0, {});
        ASSERT_TRUE(harness.run_until([&] { return harness.node().core().accepts_proposals(); }));
        harness.run_for(milliseconds(10));
    }
    proto::AppendResponseItem response_to(uint32_t stream) {
        EXPECT_TRUE(harness.run_until([&] { return harness.responses.appends.contains(stream); }));
        return harness.responses.appends[stream];
    }
};

TEST_F(AtomicRequestsTest, RecurringTopicContinuesItsPositions) {
    add(a);
    const Index before = last();
    const auto response = harness.append_and_wait(
        atomic_of({batch_for(a, 2), condition_on(c, 1), batch_for(b), batch_for(kNoTopic), batch_for(a)}));
    EXPECT_EQ(response.code, AppendCode::committed);
    EXPECT_EQ(response.lsn_first, 2u);
    EXPECT_EQ(harness.responses.positions[response.stream], 0u);
    EXPECT_EQ(last(), before + 4) << "a condition is not logged";
    ASSERT_TRUE(harness.wait_for_leadership());  // until the append is applied
    EXPECT_EQ(read(a, {}), through(1, 5));
    EXPECT_EQ(read(b, {}), through(1, 2));
}

TEST_F(AtomicRequestsTest, FailedConditionOrMissingTopicRefusesEverything) {
    add(c);
    EXPECT_EQ(expect_refused(atomic_of({batch_for(a), condition_on(c, 1)}), AppendCode::condition_failed, 2), 2u);
    EXPECT_EQ(expect_refused(atomic_of({batch_for(a, 1), batch_for(b, 9)}), AppendCode::condition_failed, 2), 1u);
    const AppendDraft at_lsn = atomic_of({batch_for(a), batch_for(b)}).with_expected_lsn(1);
    EXPECT_EQ(expect_refused(at_lsn, AppendCode::condition_failed), 2u);

    rpc(deletion_of(c));
    expect_refused(atomic_of({batch_for(a, 9), batch_for(c)}), AppendCode::no_topic, 2);
    expect_refused(atomic_of({condition_on(c, 2), batch_for(a)}), AppendCode::no_topic, 1);
}

// The entry that fails the condition could be lost in an election, even if another draft does not depend on it.
TEST_F(AtomicRequestsTest, RefusalWaitsForTheEntryThatFailsACondition) {
    hold_acks(true);
    harness.send_append(atomic_of({batch_for(a), batch_for(b)}));
    const uint32_t stream = harness.send_append(atomic_of({batch_for(b, 1), batch_for(c)}));
    harness.run_for(milliseconds(300));
    EXPECT_FALSE(harness.responses.appends.contains(stream));
    hold_acks(false);
    EXPECT_EQ(response_to(stream).code, AppendCode::condition_failed);
}

TEST_F(AtomicRequestsTest, EveryDraftNeedsItsGrant) {
    connect_with("append:a+read:b");
    EXPECT_EQ(code_of({batch_for(a), condition_on(b, 1)}), AppendCode::committed);
    expect_refused(atomic_of({batch_for(a, 9), batch_for(b)}), AppendCode::denied, 2);
    expect_refused(atomic_of({batch_for(a), batch_for(kNoTopic)}), AppendCode::denied, 2);

    // A hidden topic looks like a missing one, whether or not its condition holds.
    for (const AppendDraft& hidden : {batch_for(c), condition_on(c, 1), condition_on(c, 2)})
        EXPECT_EQ(expect_refused(atomic_of({batch_for(a), hidden}), AppendCode::no_topic, 2), 0u);

    connect_with("append:a+append:c");
    EXPECT_EQ(code_of({batch_for(a), condition_on(c, 1)}), AppendCode::committed);
}

// A reader that is told of a batch that it never gets would wait for it, and would learn of hidden topics. The records
// are so large that a read of files stops inside an append.
TEST_F(AtomicRequestsTest, ReaderLearnsOnlyWhetherItGetsALaterBatch) {
    const std::string large(100'000, 'x');
    const AppendDraft in_a = batch_for(a, 0, large), in_b = batch_for(b, 0, large);
    for (const DraftList& parts : {DraftList{in_a, in_b, in_b, in_a}, {in_a, in_b}, {in_b, in_a}, {in_a, in_a, in_b}})
        ASSERT_EQ(code_of(parts), AppendCode::committed);
    ASSERT_TRUE(harness.wait_for_leadership());  // until the appends are applied

    const auto read_counts = [&](uint64_t to) {
        EXPECT_EQ(read(a, {.to = to}).positions, range(1, to));
        std::vector<uint64_t> counts;
        for (const NodeHarness::SentFrame& sent : harness.unhandled) {
            const Slice payload = sent.payload();
            EntryCursor cursor(payload.view().subspan(proto::fixed_size(payload.view())));
            while (const EntryHeader* header = cursor.next()) counts.push_back(header->sequence);
        }
        return counts;
    };
    for (const bool is_from_files : {false, true}) {
        if (is_from_files) restart();
        for (const char* grants : {"read", "read:a"}) {
            connect_with(grants);
            EXPECT_EQ(read_counts(12), (std::vector<uint64_t>{1, 0, 0, 0, 1, 0})) << grants << is_from_files;
            const uint64_t reads = dump_value("log_reads");
            EXPECT_EQ(read_counts(2), std::vector<uint64_t>{1}) << grants << is_from_files;
            EXPECT_EQ(dump_value("log_reads") > reads, is_from_files);
        }
    }
}

TEST_F(AtomicRequestsTest, MalformedDraftIsNamed) {
    const auto changed = [](AppendDraft draft, auto change) { return change(draft), draft; };
    const DraftList malformed = {
        batch_for(b).with_producer(1, 0, 0),
        batch_for(b).with_producer(0, 1, 0),
        batch_for(b).with_producer(0, 0, 1),
        batch_for(a, 3),     // the condition is not on the topic's first draft
        condition_on(a, 1),  // likewise
        condition_on(b, 0),
        condition_on(kNoTopic, 1),
        batch_for(kNoTopic, 1),
        atomic_of({batch_for(b), batch_for(c)}),
        changed(batch_for(b), [](AppendDraft& draft) { draft.body.back() ^= std::byte{1}; }),
        changed(batch_for(b), [](AppendDraft& draft) { draft.header.kind = EntryKind::command; }),
        changed(batch_for(b, 1), [](AppendDraft& draft) { draft.header.record_count = 0; }),
    };
    for (size_t at = 0; at < malformed.size(); ++at) {
        SCOPED_TRACE(at);
        expect_refused(atomic_of({batch_for(a), malformed[at]}), AppendCode::bad_batch, 2);
    }
}

TEST_F(AtomicRequestsTest, MalformedRequestIsRefused) {
    const std::function<void(AppendDraft&)> changes[] = {
        [](AppendDraft& request) { ++request.header.record_count; },
        [](AppendDraft& request) { ++request.header.body_checksum; },
        [](AppendDraft& request) { request.header.sequence = 1; },
        [](AppendDraft& request) { request.expect_lsn = 1; },
        [](AppendDraft& request) { request.body[offsetof(EntryHeader, position)] = std::byte{0}; },
        [](AppendDraft& request) { request.body.emplace_back(), ++request.header.body_bytes; },
        [](AppendDraft& request) { request.body.pop_back(), --request.header.body_bytes; },
        [&](AppendDraft& request) { request.header.topic = a; },
        [&](AppendDraft& request) { request = atomic_of({condition_on(a, 1)}); },
    };
    for (size_t at = 0; at < std::size(changes); ++at) {
        SCOPED_TRACE(at);
        AppendDraft request = atomic_of({batch_for(a, 1), batch_for(b)});
        changes[at](request);
        expect_refused(request, AppendCode::bad_batch);
    }

    const auto kafka = rpc("open_producer { name: 'k' is_proxied: true initial_records: 0 }").producer();
    ASSERT_NE(kafka.id(), 0u);
    expect_refused(atomic_of({batch_for(a), batch_for(b)}).with_producer(kafka.id(), kafka.epoch(), 1),
                   AppendCode::bad_batch);
}

TEST_F(AtomicRequestsTest, LimitsAreExact) {
    DraftList parts(kAtomicBatchesMax, batch_for(kNoTopic));
    for (size_t i = 0; i < kAtomicConditionsMax; ++i) parts.push_back(condition_on(create(std::to_string(i)), 1));
    EXPECT_EQ(code_of(parts), AppendCode::committed);
    for (const AppendDraft& excess : {batch_for(a), condition_on(a, 1)}) {
        parts.push_back(excess);
        expect_refused(atomic_of(parts), AppendCode::too_large, parts.size());
        parts.pop_back();
    }

    const auto with_record = [&](uint64_t bytes) {
        return atomic_of({batch_for(a), AppendDraft::of({std::string(bytes, 'x')})});
    };
    const uint64_t room = kAtomicBytesMax - with_record(0).body.size();
    expect_refused(with_record(room + 1), AppendCode::too_large);
    EXPECT_EQ(harness.append_and_wait(with_record(room)).code, AppendCode::committed);
}

TEST_F(AtomicRequestsTest, RetryAfterAnElectionGetsTheFirstResult) {
    const pb::ProducerResponse producer = rpc("open_producer { name: 'p' }").producer();
    const auto request = [&](const DraftList& parts) {
        return atomic_of(parts).with_producer(producer.id(), producer.epoch(), 1);
    };
    const AppendDraft original = request({batch_for(a, 1), batch_for(b), batch_for(c)});
    const DraftList different = {
        request({batch_for(a, 1, "y"), batch_for(b), batch_for(c)}),
        request({batch_for(a, 1), batch_for(b, 0, "y"), batch_for(c)}),
        request({batch_for(a, 1), batch_for(b), batch_for(c, 0, "y")}),
        request({batch_for(b), batch_for(a, 1), batch_for(c)}),
        request({batch_for(b), batch_for(c)}),
        batch_for(c).with_producer(producer.id(), producer.epoch(), 1),
    };

    hold_acks(true);
    const uint32_t first_attempt = harness.send_append(original);
    reelect();
    EXPECT_EQ(response_to(first_attempt).code, AppendCode::unknown);

    // The append is first pending in the log, then applied, and finally applied again from the files.
    for (int stage = 0; stage < 3; ++stage) {
        SCOPED_TRACE(stage);
        if (stage == 2) start_as_leader();
        const Index before = last();
        const uint32_t retry = harness.send_append(original);
        std::vector<uint32_t> others;
        for (const AppendDraft& other : different) others.push_back(harness.send_append(other));
        hold_acks(false);

        EXPECT_EQ(response_to(retry).code, AppendCode::repeated);
        EXPECT_EQ(response_to(retry).lsn_first, 1u);
        EXPECT_EQ(harness.responses.positions[retry], 0u);
        for (const uint32_t other : others) EXPECT_EQ(response_to(other).code, AppendCode::sequence_reused);
        EXPECT_EQ(last(), before);
        EXPECT_EQ(rpc("query_producer { name: 'p' }").producer().records(), 6u);
    }
}

struct AtomicFeatureTest : AtomicRequestsTest {
    AtomicFeatureTest() { harness.genesis.feature_level = kFirstFeatureLevel; }
};

TEST_F(AtomicFeatureTest, RefusalIsFinalOnlyOnceTheLeaderKnowsTheLevel) {
    const AppendDraft request = atomic_of({batch_for(a), batch_for(b)});
    expect_refused(request, AppendCode::needs_feature);

    // For all that the new leader knows, its predecessor has committed the raise and this append.
    hold_acks(true);
    post("raise_feature {}");
    run_turn();
    reelect();
    expect_refused(request, AppendCode::retry);

    hold_acks(false);
    ASSERT_TRUE(harness.wait_for_leadership());
    EXPECT_EQ(harness.append_and_wait(request).code, AppendCode::committed);
}

}  // namespace
}  // namespace raftd::sim
