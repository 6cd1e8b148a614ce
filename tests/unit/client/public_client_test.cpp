// Tests the public API against an in-memory cluster. tests/simulated/cluster/consumer_test.cpp covers cursors and
// retention.
#include "client/public_client.h"

#include <gtest/gtest.h>

#include <sstream>

#include "tests/unit/client/fake_runner.h"

namespace raftd {
namespace {

using namespace std::literals;

static_assert(std::ranges::input_range<Tail>);

struct PublicClient : ::testing::Test {
    using Strings = std::vector<std::string>;
    fakes::FakeCluster cluster{3};

    Client open(ClientOptions options = {}) {
        options.endpoints = cluster.addresses();
        options.timeout = 5s;
        const client::SessionOptions converted = to_internal_options(options).value();
        client::Client internal(std::make_unique<fakes::FakeRunner>(cluster), converted);
        return Client(std::make_shared<Client::Impl>(std::move(internal), converted.timeout));
    }
    static Strings read_all(Tail tail) {
        Strings records;
        for (const Record& record : tail) records.emplace_back(record.data);
        return records;
    }
};

TEST_F(PublicClient, ResolvesOnlyTheCallersOwnRecordsOfACombinedBatch) {
    for (const auto& producer : {std::optional<std::string>(), std::optional<std::string>("job")}) {
        Client client = open({.producer = producer});
        const Lsn first = *client.append("a").first_lsn;
        for (uint64_t id : {1, 2, 3}) cluster.member(id).responses_left = 0;
        ASSERT_TRUE(client.submit({"b", "c"}) && client.submit("d"));
        const std::vector<AppendResult> results = client.poll(60s);
        for (uint64_t id : {1, 2, 3}) cluster.member(id).responses_left = UINT32_MAX;
        ASSERT_EQ(results.size(), 2u);
        ASSERT_EQ(results[1].outcome, Outcome::unknown);
        EXPECT_EQ(results[1].id->sequence, results[0].id->sequence);
        EXPECT_EQ(client.resolve(results[0]).value().first_lsn, first + 1);
        EXPECT_EQ(client.resolve(results[1]).value().first_lsn, first + 3);
    }
}

TEST_F(PublicClient, AppendsStringsBytesAndRanges) {
    Client client = open();
    EXPECT_EQ(client.append("a").first_lsn, Lsn{1});
    EXPECT_EQ(client.append({"b", "c"}).count, 2u);
    EXPECT_TRUE(client.append(Strings{"d", ""}));
    EXPECT_TRUE(client.append(std::vector{std::byte{'e'}, std::byte{0}}));
    EXPECT_TRUE(client.append(std::array{"f"sv}));
    const AppendResult empty = client.append(Strings{});
    EXPECT_EQ(empty.error.value().code, Errc::bad_input);
    EXPECT_FALSE(empty.first_lsn);
    EXPECT_EQ(cluster.log().records(), (Strings{"a", "b", "c", "d", "", "e\0"s, "f"}));
}

TEST_F(PublicClient, AppendsAndPrintsRecordsOfATail) {
    cluster.log().add_text({"a", "b"});
    Client client = open();
    std::ostringstream out;
    for (const auto& record : client.tail()) {
        EXPECT_TRUE(client.append(record));
        out << record.lsn << record.data;
    }
    EXPECT_EQ(out.str(), "1a2b");
    EXPECT_EQ(cluster.log().records(), (Strings{"a", "b", "a", "b"}));
}

TEST_F(PublicClient, FailedConditionReportsNextLsn) {
    Client client = open();
    EXPECT_TRUE(client.append("a", {.expected_lsn = Lsn{1}}));
    for (const Lsn wrong : {Lsn{0}, Lsn{1}}) {
        const AppendResult result = client.append("b", {.expected_lsn = wrong});
        EXPECT_EQ(result.error.value().reason, Reason::condition_failed);
        EXPECT_EQ(result.next_lsn, Lsn{2});
    }
    EXPECT_EQ(cluster.log().records(), Strings{"a"});
}

TEST_F(PublicClient, FencedProducerReportsReason) {
    Client client = open({.producer = "job"});
    ASSERT_TRUE(client.append("a"));
    cluster.log().open_producer("job", 0);
    EXPECT_EQ(client.append("b").error.value().reason, Reason::fenced);
}

TEST_F(PublicClient, ExpiredProducerReportsReason) {
    Client client = open({.producer = "job"});
    ASSERT_TRUE(client.append("a"));
    cluster.log().producers.clear();
    EXPECT_EQ(client.append("b").error.value().reason, Reason::producer_expired);
}

TEST_F(PublicClient, ReusedSequenceReportsReason) {
    Client client = open();
    ASSERT_TRUE(client.append("a"));
    cluster.member(1).scripted_codes = {proto::AppendCode::sequence_reused};
    EXPECT_EQ(client.append("b").error.value().reason, Reason::sequence_reused);
}

TEST_F(PublicClient, SubmitReturnsNoTicketIfWindowIsFull) {
    Client client = open({.window_batches = 100});
    std::vector<Ticket> submitted, reported;
    for (int i = 0; i < 100; ++i) submitted.push_back(client.submit("a").value());
    EXPECT_FALSE(client.submit("b"));
    for (int i = 0; i < 100 && client.pending_appends() > 0; ++i)
        for (const AppendResult& result : client.poll(1s)) reported.push_back(result.ticket);
    EXPECT_EQ(reported, submitted);
    EXPECT_EQ(cluster.log().records(), Strings(100, "a"));
}

TEST_F(PublicClient, ResolvesUnknownOutcome) {
    Client client = open();
    const AppendResult committed = client.append("a");
    EXPECT_EQ(client.resolve(committed).error().code, Errc::bad_input);
    cluster.member(1).holds_responses = true;
    ASSERT_TRUE(client.submit("b"));
    ASSERT_TRUE(client.poll(5ms).empty());
    for (uint64_t id : {1u, 2u, 3u}) cluster.disconnect(id);
    const AppendResult lost = client.poll(10min).at(0);
    ASSERT_EQ(lost.outcome, Outcome::unknown);
    for (uint64_t id : {1u, 2u, 3u}) cluster.member(id).reachability = fakes::FakeMember::Reachability::up;
    const Resolution resolution = client.resolve(lost).value();
    EXPECT_EQ(resolution.status, ResolutionStatus::committed);
    EXPECT_EQ(resolution.first_lsn, Lsn{2});
}

TEST_F(PublicClient, TailStartsAtEachKindOfPosition) {
    for (const char* record : {"a", "b", "c"}) cluster.log().add_text({record});
    Client client = open();
    EXPECT_EQ(read_all(client.tail(From::first(), {.to = Lsn{2}})), (Strings{"a", "b"}));
    EXPECT_EQ(read_all(client.tail(From::lsn(2))), (Strings{"b", "c"}));
    EXPECT_EQ(read_all(client.tail(From::last(1))), Strings{"c"});
    EXPECT_EQ(read_all(client.tail(From::end())), Strings{});
    EXPECT_EQ(read_all(client.tail(From::lsn(4))), Strings{});
    EXPECT_EQ(client.tail(From::lsn(5)).next().error().reason, Reason::beyond_end);
    const Timestamp second = client.tail(From::lsn(2)).begin()->time;
    EXPECT_EQ(read_all(client.tail(From::time(second))), (Strings{"b", "c"}));
}

TEST_F(PublicClient, TailOutlivesClient) {
    const Strings records(200, "a");
    cluster.log().add_text(records);
    Tail tail = open().tail();
    EXPECT_EQ(read_all(std::move(tail)), records);
}

TEST_F(PublicClient, TailErrorIsNotAnEnd) {
    for (uint64_t id : {1u, 2u, 3u}) {
        cluster.member(id).tail_code = proto::TailCode::trimmed;
        cluster.member(id).tail_lsn = 7;
    }
    Client client = open();
    Tail tail = client.tail(From::lsn(1));
    ASSERT_TRUE(client.append("the failure arrives during this call"));
    EXPECT_FALSE(tail.has_ended());
    EXPECT_EQ(tail.next().error().reason, Reason::trimmed);
    EXPECT_TRUE(tail.has_ended());
    EXPECT_THROW(read_all(std::move(tail)), Exception);
}

TEST_F(PublicClient, TailTimeoutIsNotAnEnd) {
    Tail tail = open().tail(From::first(), {.follow = true});
    EXPECT_FALSE(tail.next(50ms).value());
    EXPECT_FALSE(tail.has_ended());
}

TEST_F(PublicClient, InvalidArgumentsAreRejected) {
    Client client = open();
    const auto is_rejected = [](const auto& result) { return !result && result.error().code == Errc::bad_input; };
    EXPECT_TRUE(is_rejected(to_internal_options({.timeout = 0s})));
    EXPECT_TRUE(is_rejected(to_internal_options({.tls_dir = ""})));
    EXPECT_TRUE(is_rejected(to_internal_options({.producer = ""})));
    EXPECT_TRUE(is_rejected(client.tail(From::lsn(0)).next()));
    EXPECT_TRUE(is_rejected(client.tail(From::first(), {.to = Lsn{0}}).next()));
    EXPECT_TRUE(is_rejected(client.tail(From::first(), {.follow = true, .max_staleness = 1s}).next()));
    EXPECT_TRUE(is_rejected(client.consume("", [](const Record&) {})));
    EXPECT_TRUE(is_rejected(client.consume("c", nullptr)));
    EXPECT_TRUE(is_rejected(client.set_cursor("c", Lsn{1}, {.hold_bytes_max = 1})));
    EXPECT_TRUE(is_rejected(client.set_cursor("c", Lsn{1}, {.expected_lsn = Lsn{1}, .must_not_exist = true})));
    EXPECT_TRUE(is_rejected(client.advance_cursor("c", Lsn{1}, Lsn{0})));
    EXPECT_TRUE(is_rejected(client.set_retention({.records = 0})));
    EXPECT_TRUE(is_rejected(client.put_checkpoint(Lsn{1}, 1, {}, nullptr)));
    EXPECT_EQ(cluster.member(1).hellos, 0u);
}

}  // namespace
}  // namespace raftd
