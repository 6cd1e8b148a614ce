// Tests the synchronous Client API against an in-memory cluster. All I/O happens inside the calls.
#include <gtest/gtest.h>
#include <unistd.h>

#include <thread>

#include "client/client.h"
#include "tests/unit/client/fake_runner.h"

namespace raftd::client {
namespace {

using raftd::fakes::FakeCluster;
using raftd::fakes::FakeMember;
using raftd::fakes::FakeRunner;

struct ClientApi : ::testing::Test {
    FakeCluster cluster{3};
    SessionOptions options;
    Client open() {
        options.endpoints = cluster.addresses();
        return Client(std::make_unique<FakeRunner>(cluster), options);
    }
};

TEST_F(ClientApi, AppendWaitsForItsOutcome) {
    cluster.set_leader(2);
    Client client = open();
    AppendReceipt result = client.append("hello");
    EXPECT_EQ(result.outcome, Outcome::committed);
    EXPECT_EQ(result.first_lsn, Lsn{1});
    std::vector<std::string_view> two{"a", "b"};
    EXPECT_EQ(client.append(two).last_lsn(), Lsn{3});
    EXPECT_EQ(client.append({"c", "d"}).last_lsn(), Lsn{5});  // not treated as an iterator range
    EXPECT_EQ(cluster.log().records(), (std::vector<std::string>{"hello", "a", "b", "c", "d"}));
}

// A death test forks, so each statement opens its own client.
TEST_F(ClientApi, OverlappingCallsAbort) {
    const auto call_from_a_callback = [&] {
        Client client = open();
        return client.resolve("1", 1, [&] { return client.submit("nested") != 0; }).has_value();
    };
    EXPECT_DEATH(call_from_a_callback(), "another call is in progress");
    const auto call_from_two_threads = [&] {
        Client client = open();
        Tail tail = client.tail({});
        const auto use_tail = [&] {
            std::thread([&] { tail.has_ended(); }).join();
            return true;
        };
        return client.resolve("1", 1, use_tail).has_value();
    };
    EXPECT_DEATH(call_from_two_threads(), "another call is in progress");
}

TEST_F(ClientApi, AForkedChildMayOnlyDestroyAnInheritedClient) {
    Client client = open();
    ASSERT_EQ(client.append("parent").outcome, Outcome::committed);
    EXPECT_DEATH(client.append("child"), "used after fork");
    const auto replace_client = [&] {
        client = open();
        const bool is_committed = client.append("child").outcome == Outcome::committed;
        ::_exit(is_committed && cluster.member(1).closes == 0 ? 0 : 1);
    };
    EXPECT_EXIT(replace_client(), testing::ExitedWithCode(0), "");
}

TEST_F(ClientApi, DuplicateOnFirstAttemptIsRefused) {
    Client client = open();
    cluster.member(1).scripted_codes = {proto::AppendCode::repeated};
    EXPECT_EQ(client.append("same bytes as another sender's").outcome, Outcome::refused);
    EXPECT_EQ(client.append("next").outcome, Outcome::committed);
}

// submit() must not return 0, which means that the window is full: the caller would retry forever.
TEST_F(ClientApi, EmptyBatchIsRefusedInSubmissionOrder) {
    Client client = open();
    const std::span<const std::string_view> no_records;
    EXPECT_EQ(client.append(no_records).outcome, Outcome::refused);
    const uint64_t before = client.submit("one"), empty = client.submit(no_records), after = client.submit("two");
    EXPECT_NE(empty, 0u);
    AppendReceipt results[8];
    size_t count = 0;
    while (count < 3 && client.pending_appends() > 0)
        count += client.poll(std::span(results).subspan(count), seconds(1));
    ASSERT_EQ(count, 3u);
    EXPECT_EQ(results[0].ticket, before);
    EXPECT_EQ(results[1].ticket, empty);
    EXPECT_EQ(results[1].outcome, Outcome::refused);
    EXPECT_EQ(results[1].error->code, Errc::bad_input);
    EXPECT_EQ(results[2].ticket, after);
    EXPECT_EQ(cluster.log().records(), (std::vector<std::string>{"one", "two"}));
}

TEST_F(ClientApi, SubmitResultsStayInOrderAcrossAppend) {
    Client client = open();
    uint64_t first = client.submit("one"), second = client.submit("two");
    EXPECT_EQ(client.append("three").first_lsn, Lsn{3});
    EXPECT_EQ(client.pending_appends(), 2u);
    AppendReceipt results[8];
    ASSERT_EQ(client.poll(results, seconds(1)), 2u);
    EXPECT_EQ(results[0].ticket, first);
    EXPECT_EQ(results[1].ticket, second);
    EXPECT_EQ(client.pending_appends(), 0u);
}

TEST_F(ClientApi, PollHonorsTimeout) {
    cluster.member(1).mute = true;
    Client client = open();
    client.submit("x");
    Instant before = cluster.now();
    AppendReceipt results[1];
    EXPECT_EQ(client.poll(results, milliseconds(50)), 0u);
    EXPECT_EQ(cluster.now() - before, milliseconds(50));
    EXPECT_EQ(client.poll(results, Duration{}), 0u);
}

TEST_F(ClientApi, AppendWaitsWhenWindowIsFull) {
    options.window_batches = 2;
    Client client = open();
    EXPECT_NE(client.submit("one"), 0u);
    EXPECT_NE(client.submit("two"), 0u);
    EXPECT_EQ(client.submit("refused"), 0u);
    const Instant before = cluster.now();
    EXPECT_EQ(client.append("three").first_lsn, Lsn{3});
    EXPECT_LT(cluster.now() - before, milliseconds(500)) << "append() kept waiting after the window had space";
}

TEST_F(ClientApi, TailReadsAndFollows) {
    Client client = open();
    for (const char* text : {"a", "b", "c"}) client.append(text);
    Tail tail = client.tail({.from = StartPosition::lsn, .value = 2, .follow = true});
    StreamRecord records[8];
    std::vector<std::string> texts;
    auto read = [&](size_t target_count) {
        while (texts.size() < target_count) {
            size_t count = tail.next(records, seconds(1));
            if (count == 0) return false;
            for (size_t i = 0; i < count; ++i) texts.emplace_back(as_text(records[i].data));
        }
        return true;
    };
    ASSERT_TRUE(read(2));
    EXPECT_EQ(tail.next(records, milliseconds(10)), 0u);
    EXPECT_TRUE(tail.is_caught_up());
    client.append("d");
    ASSERT_TRUE(read(3));
    EXPECT_EQ(texts, (std::vector<std::string>{"b", "c", "d"}));
    EXPECT_FALSE(tail.has_ended());
}

// A caller that polls late must get the response that arrived in the meantime instead of a timeout.
TEST_F(ClientApi, LongPauseBetweenCallsDoesNotTimeOut) {
    Client client = open();
    ASSERT_EQ(client.append("one").outcome, Outcome::committed);
    client.submit("two");
    AppendReceipt results[4];
    ASSERT_EQ(client.poll(results, microseconds(150)), 0u);  // the response is in flight
    cluster.advance_clock(seconds(30));
    ASSERT_EQ(client.poll(results, Duration{}), 1u);
    EXPECT_EQ(results[0].outcome, Outcome::committed);
}

// A consumer's handler may take longer than the time after which a silent member is abandoned.
TEST_F(ClientApi, SlowReaderKeepsItsConnection) {
    Client client = open();
    client.append("a");
    Tail tail = client.tail({.follow = true});
    StreamRecord record;
    ASSERT_EQ(tail.next({&record, 1}, seconds(1)), 1u);
    cluster.advance_clock(seconds(30));
    EXPECT_EQ(tail.next({&record, 1}, seconds(1)), 0u);
    EXPECT_EQ(cluster.member(1).tails, 1u);
    EXPECT_EQ(cluster.member(2).hellos + cluster.member(3).hellos, 0u);
}

TEST_F(ClientApi, ConnectReportsMembersAndLimits) {
    cluster.member(1).reachability = FakeMember::Reachability::refuses;
    Client client = open();
    ASSERT_TRUE(client.connect(seconds(5)));
    ClusterInfo view = client.cluster();
    EXPECT_EQ(view.members.size(), 3u);
    EXPECT_EQ(view.members[0].last_attempt, "connection refused");
    EXPECT_EQ(view.limits.record_bytes_max, 1u << 20);
    options.cluster = ClusterId{5, 5};
    Client foreign_client = open();
    auto refused = foreign_client.connect(seconds(5));
    ASSERT_FALSE(refused);
    EXPECT_EQ(refused.error().code, Errc::unreachable);  // n1 might still belong to that cluster
}

// resolve() must never report an uncommitted batch as committed, because the program would lose that batch.
struct ClientResolve : ClientApi {
    using Status = Resolution::Status;
    ClientResolve() { options.producer = "orders"; }

    AppendReceipt append_with_unknown_outcome(Client& client, bool is_committed) {
        EXPECT_EQ(client.append("first").outcome, Outcome::committed);
        cluster.member(1).commits_unknown = is_committed;
        cluster.member(1).scripted_codes = {proto::AppendCode::unknown};
        std::array<AppendReceipt, 1> results;
        client.submit("tick");
        while (!cluster.member(1).scripted_codes.empty()) client.poll(results, microseconds(10));
        for (uint64_t id : {1, 2, 3}) cluster.disconnect(id);
        EXPECT_EQ(client.poll(results, seconds(600)), 1u);
        for (uint64_t id : {1, 2, 3}) cluster.member(id).reachability = fakes::FakeMember::Reachability::up;
        return results[0];
    }
    void forget_responses() { cluster.log().producers.begin()->second.batches.clear(); }
};

TEST_F(ClientResolve, NextBatchIsNotMistakenForLostBatch) {
    Client client = open();
    const AppendReceipt lost = append_with_unknown_outcome(client, false);
    EXPECT_EQ(client.resolve(lost).value().status, Status::pending);
    ASSERT_TRUE(client.open_producer(seconds(10)));
    EXPECT_EQ(client.resolve(lost).value().status, Status::aborted);
    const AppendReceipt next = client.append("tick");
    EXPECT_EQ(next.sequence, lost.sequence);
    EXPECT_EQ(client.resolve(lost).value().status, Status::aborted);
    EXPECT_EQ(client.resolve(next).error().code, Errc::bad_input);
}

// The lost batch is remembered under its first ticket only. The next batch has the same number and the same bytes.
TEST_F(ClientResolve, EveryAppendOfALostCombinedBatchIsAborted) {
    Client client = open();
    client.submit("tick");
    ASSERT_EQ(client.append("tock").outcome, Outcome::committed);
    std::array<AppendReceipt, 2> lost;
    ASSERT_EQ(client.poll(lost, Duration{}), 1u);
    cluster.member(1).scripted_codes = {proto::AppendCode::unknown};
    client.submit("tick");
    client.submit("tock");
    while (!cluster.member(1).scripted_codes.empty()) client.poll(lost, microseconds(10));
    for (uint64_t id : {1, 2, 3}) cluster.disconnect(id);
    ASSERT_EQ(client.poll(lost, seconds(600)), 2u);
    ASSERT_EQ(lost[1].offset, 1u);
    for (uint64_t id : {1, 2, 3}) cluster.member(id).reachability = FakeMember::Reachability::up;
    client.submit("tick");
    ASSERT_EQ(client.append("tock").sequence, lost[1].sequence);
    for (const AppendReceipt& result : lost) EXPECT_EQ(client.resolve(result).value().status, Status::aborted);
}

TEST_F(ClientResolve, BatchOfAnotherProcessIsNotMistakenForLostBatch) {
    Client client = open();
    const AppendReceipt lost = append_with_unknown_outcome(client, false);
    EXPECT_EQ(open().append("tock").sequence, lost.sequence);
    EXPECT_EQ(client.resolve(lost).value().status, Status::aborted);
    forget_responses();
    EXPECT_EQ(client.resolve(lost).value().status, Status::forgotten);
    cluster.member(1).next_open_unknown = true;  // the client mistakes the other open for its own
    EXPECT_EQ(client.append("more").outcome, Outcome::committed);
    EXPECT_EQ(client.resolve(lost).value().status, Status::forgotten);
}

TEST_F(ClientResolve, FindsCommittedBatch) {
    Client client = open();
    const AppendReceipt committed = append_with_unknown_outcome(client, true);
    EXPECT_EQ(client.resolve(committed).value().first_lsn, Lsn{2});
    EXPECT_EQ(client.append("tick").first_lsn, Lsn{3});
    forget_responses();
    EXPECT_EQ(client.resolve(committed).value().status, Status::committed);
}

TEST_F(ClientResolve, UnnamedProducerResolvesImmediately) {
    options.producer.clear();
    Client client = open();
    EXPECT_EQ(client.resolve(append_with_unknown_outcome(client, false)).value().status, Status::aborted);
}

}  // namespace
}  // namespace raftd::client
