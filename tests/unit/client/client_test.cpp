// Tests Client and Tail against an in-memory cluster. All I/O happens inside the calls.
// tests/simulated/cluster/consumer_test.cpp covers cursors, topics and retention.
#include <gtest/gtest.h>
#include <unistd.h>

#include <sstream>
#include <thread>

#include "client/admin.h"
#include "client/client_impl.h"
#include "tests/unit/client/fake_runner.h"

namespace raftd::client {
namespace {

using namespace std::chrono_literals;
using namespace std::string_literals;
using namespace std::string_view_literals;
using raftd::fakes::FakeCluster;
using raftd::fakes::FakeMember;
using raftd::fakes::FakeRunner;

static_assert(std::ranges::input_range<Tail>);

struct ClientApi : ::testing::Test {
    using Strings = std::vector<std::string>;
    FakeCluster cluster{3};
    std::function<bool()> should_cancel;

    Client open(ClientOptions options = {}) {
        options.endpoints = cluster.addresses();
        SessionOptions session = make_session_options(options).value();
        session.starts_at_random_endpoint = false;
        session.should_cancel = [this] { return should_cancel && should_cancel(); };
        return make_client(std::make_unique<FakeRunner>(cluster), session);
    }
    static Strings read_all(Tail tail) {
        Strings records;
        for (const Record& record : tail) records.emplace_back(record.data);
        return records;
    }
};

TEST_F(ClientApi, ResolvesOnlyTheCallersOwnRecordsOfACombinedBatch) {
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

// A program that submits records and returns from main() would lose them without any error.
TEST_F(ClientApi, SendsQueuedBatchesBeforeItIsDestroyed) {
    ASSERT_TRUE(open().submit({"a", "b"}));
    EXPECT_EQ(cluster.log().records(), (Strings{"a", "b"}));

    // The destructor must also return if no response ever arrives.
    Client client = open();
    ASSERT_TRUE(client.append("c"));
    for (uint64_t id : {1, 2, 3}) cluster.member(id).responses_left = 0;
    ASSERT_TRUE(client.submit("d"));
}

// A destructor with a fixed deadline would drop the end of a queue that the cluster is still working through.
TEST_F(ClientApi, DestructorWaitsAsLongAsBatchesMakeProgress) {
    cluster.latency = milliseconds(10);
    const Instant before = cluster.now();
    {
        // Each failed condition costs a round trip.
        Client client = open({.timeout = 1s});
        for (int i = 0; i < 100; ++i) ASSERT_TRUE(client.submit("never", {.expected = Lsn{1000}}));
        ASSERT_TRUE(client.submit("last"));
    }
    EXPECT_GT(cluster.now() - before, seconds(1));
    EXPECT_EQ(cluster.log().records(), Strings{"last"});
}

TEST_F(ClientApi, AppendsStringsBytesAndRanges) {
    cluster.set_leader(2);
    Client client = open();
    EXPECT_EQ(client.append("a").first_lsn, Lsn{1});
    EXPECT_EQ(client.append({"b", "c"}).count, 2u);  // not treated as an iterator range
    Batch reused("discarded");
    reused.clear();
    reused.add("d");
    EXPECT_EQ(client.append(reused).first_lsn, Lsn{4});
    EXPECT_TRUE(client.append(Strings{""}));
    EXPECT_TRUE(client.append(std::vector{std::byte{'e'}, std::byte{0}}));
    EXPECT_TRUE(client.append(std::array{"f"sv}));
    const AppendResult empty = client.append(Strings{});
    EXPECT_EQ(empty.error.value().code, Errc::bad_input);
    EXPECT_FALSE(empty.first_lsn);
    EXPECT_EQ(cluster.log().records(), (Strings{"a", "b", "c", "d", "", "e\0"s, "f"}));
}

TEST_F(ClientApi, AppendsAndPrintsRecordsOfATail) {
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

// Appends that wait together share an entry, whose metadata must stay aligned with its records.
TEST_F(ClientApi, KeepsMetadataInCombinedBatchesAndCopies) {
    Client client = open();
    ASSERT_TRUE(client.append("first"));
    const RecordHeader headers[] = {{"h", "1"}, {"h", {}}};
    Batch mixed{"a", "b"};
    mixed.add(Record{.data = "c", .key = "", .headers = headers});
    mixed.add("d");
    mixed.add(Record{.data = "e", .key = "k"});
    ASSERT_TRUE(client.submit(mixed) && client.submit(Record{.key = "k", .is_tombstone = true}) && client.submit("f"));
    std::vector<uint64_t> sequences;
    while (client.pending_appends() != 0)
        for (const AppendResult& result : client.poll(60s)) sequences.push_back(result.id.value().sequence);
    EXPECT_EQ(sequences, (std::vector<uint64_t>{2, 2, 3}));
    ASSERT_TRUE(client.append(client.tail(Lsn{2})));
    std::string seen;
    for (const Record& record : client.tail(Lsn{2})) {
        seen += std::string(record.key.value_or("-")) + (record.is_tombstone ? "!" : "=") + std::string(record.data);
        seen += std::ranges::equal(record.headers, headers) ? "+ " : " ";
    }
    EXPECT_EQ(seen, "-=a -=b =c+ -=d k=e k! -=f -=a -=b =c+ -=d k=e k! -=f ");
    EXPECT_EQ(client.append(Record{.data = "x", .is_tombstone = true}).error.value().code, Errc::bad_input);
}

TEST_F(ClientApi, FailedConditionReportsNextLsn) {
    Client client = open();
    EXPECT_TRUE(client.append("a", {.expected = Lsn{1}}));
    for (const Lsn wrong : {Lsn{0}, Lsn{1}}) {
        const AppendResult result = client.append("b", {.expected = wrong});
        EXPECT_EQ(result.error.value().reason, Reason::condition_failed);
        EXPECT_EQ(result.next_lsn, Lsn{2});
    }
    EXPECT_EQ(cluster.log().records(), Strings{"a"});
}

TEST_F(ClientApi, FencedProducerReportsReason) {
    Client client = open({.producer = "job"});
    ASSERT_TRUE(client.append("a"));
    cluster.log().open_producer("job", 0);
    EXPECT_EQ(client.append("b").error.value().reason, Reason::fenced);
}

TEST_F(ClientApi, ExpiredProducerReportsReason) {
    Client client = open({.producer = "job"});
    ASSERT_TRUE(client.append("a"));
    cluster.log().producers.clear();
    EXPECT_EQ(client.append("b").error.value().reason, Reason::producer_expired);
}

TEST_F(ClientApi, ReusedSequenceReportsReason) {
    Client client = open();
    ASSERT_TRUE(client.append("a"));
    cluster.member(1).scripted_codes = {proto::AppendCode::sequence_reused};
    EXPECT_EQ(client.append("b").error.value().reason, Reason::sequence_reused);
}

TEST_F(ClientApi, SubmitReturnsNoTicketIfWindowIsFull) {
    Client client = open({.window_batches = 100});
    std::vector<Ticket> submitted, reported;
    for (int i = 0; i < 100; ++i) submitted.push_back(client.submit("a").value());
    EXPECT_FALSE(client.submit("b"));
    for (int i = 0; i < 100 && client.pending_appends() > 0; ++i)
        for (const AppendResult& result : client.poll(1s)) reported.push_back(result.ticket);
    EXPECT_EQ(reported, submitted);
    EXPECT_EQ(cluster.log().records(), Strings(100, "a"));
}

TEST_F(ClientApi, ResolvesUnknownOutcome) {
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

TEST_F(ClientApi, TailStartsAtEachKindOfPosition) {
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

// Counting back from the end and stopping at an earlier `to` would return too few records without an error.
TEST_F(ClientApi, FollowingTailOfLastRecordsRefusesAnEarlierEnd) {
    for (const char* record : {"a", "b", "c", "d"}) cluster.log().add_text({record});
    Client client = open();
    for (const Location to : {Location::lsn(2), Location::unix_ms(1)}) {
        Tail tail = client.tail(From::last(2), {.follow = true, .to = to});
        const auto refused = tail.next();
        ASSERT_FALSE(refused);
        EXPECT_EQ(refused.error().code, Errc::bad_input);
        EXPECT_FALSE(refused.error().hint.empty());
    }
    EXPECT_EQ(read_all(client.tail(From::last(2), {.to = Location::end()})), (Strings{"c", "d"}));
}

TEST_F(ClientApi, TailOutlivesClient) {
    const Strings records(200, "a");
    cluster.log().add_text(records);
    Tail tail = open().tail();
    EXPECT_EQ(read_all(std::move(tail)), records);
}

TEST_F(ClientApi, TailErrorIsNotAnEnd) {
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

TEST_F(ClientApi, InvalidArgumentsAreRejected) {
    Client client = open();
    const auto is_rejected = [](const auto& result) { return !result && result.error().code == Errc::bad_input; };
    EXPECT_TRUE(is_rejected(make_session_options({.timeout = 0s})));
    EXPECT_TRUE(is_rejected(make_session_options({.tls_dir = ""})));
    EXPECT_TRUE(is_rejected(make_session_options({.producer = ""})));
    EXPECT_TRUE(is_rejected(client.tail(From::lsn(0)).next()));
    EXPECT_TRUE(is_rejected(client.tail(From::first(), {.to = Lsn{0}}).next()));
    EXPECT_TRUE(is_rejected(client.tail(From::first(), {.follow = true, .max_staleness = 1s}).next()));
    EXPECT_TRUE(is_rejected(client.tail({.topic = Scope(TopicId{1})}).next()));
    EXPECT_TRUE(is_rejected(client.consume("", [](const Record&) {})));
    EXPECT_TRUE(is_rejected(client.consume("c", nullptr)));
    EXPECT_TRUE(is_rejected(client.set_cursor("c", Lsn{1}, {.hold_bytes_max = 1})));
    EXPECT_TRUE(is_rejected(client.set_cursor("c", Lsn{1}, {.expected = Lsn{1}, .must_not_exist = true})));
    EXPECT_TRUE(is_rejected(client.advance_cursor("c", Lsn{1}, Lsn{0})));
    EXPECT_TRUE(is_rejected(client.set_retention({.records = 0})));
    EXPECT_TRUE(is_rejected(client.put_checkpoint("app", Lsn{1}, 1, {}, nullptr)));
    EXPECT_EQ(cluster.member(1).hellos, 0u);
}

// A death test forks, so each statement opens its own client.
TEST_F(ClientApi, OverlappingCallsAbort) {
    const auto call_from_a_callback = [&] {
        Client client = open();
        should_cancel = [&] { return client.submit("nested").has_value(); };
        return client.retention().has_value();
    };
    EXPECT_DEATH(call_from_a_callback(), "another call is in progress");
    const auto call_from_two_threads = [&] {
        Client client = open();
        Tail tail = client.tail();
        should_cancel = [&] {
            std::thread([&] { static_cast<void>(tail.has_ended()); }).join();
            return true;
        };
        return client.retention().has_value();
    };
    EXPECT_DEATH(call_from_two_threads(), "another call is in progress");
}

TEST_F(ClientApi, AForkedChildMayOnlyDestroyAnInheritedClient) {
    Client client = open();
    ASSERT_EQ(client.append("parent").outcome, Outcome::committed);
    EXPECT_DEATH(static_cast<void>(client.append("child")), "used after fork");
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

// submit() must return a ticket. Otherwise the caller would take the window for full and retry forever.
TEST_F(ClientApi, EmptyBatchIsRefusedInSubmissionOrder) {
    Client client = open();
    EXPECT_EQ(client.append(Batch()).outcome, Outcome::refused);
    const auto before = client.submit("one"), empty = client.submit(Batch()), after = client.submit("two");
    std::vector<AppendResult> results;
    while (client.pending_appends() > 0) std::ranges::copy(client.poll(1s), std::back_inserter(results));
    ASSERT_EQ(results.size(), 3u);
    EXPECT_EQ(results[0].ticket, before);
    EXPECT_EQ(results[1].ticket, empty);
    EXPECT_EQ(results[1].outcome, Outcome::refused);
    EXPECT_EQ(results[1].error->code, Errc::bad_input);
    EXPECT_TRUE(results[1].error->message.starts_with("a batch must have at least one record"));
    EXPECT_EQ(results[2].ticket, after);
    EXPECT_EQ(cluster.log().records(), (Strings{"one", "two"}));
}

TEST_F(ClientApi, SubmitResultsStayInOrderAcrossAppend) {
    Client client = open();
    const auto first = client.submit("one"), second = client.submit("two");
    EXPECT_EQ(client.append("three").first_lsn, Lsn{3});
    EXPECT_EQ(client.pending_appends(), 2u);
    const std::vector<AppendResult> results = client.poll(1s);
    ASSERT_EQ(results.size(), 2u);
    EXPECT_EQ(results[0].ticket, first);
    EXPECT_EQ(results[1].ticket, second);
    EXPECT_EQ(client.pending_appends(), 0u);
}

TEST_F(ClientApi, PollHonorsTimeout) {
    cluster.member(1).mute = true;
    Client client = open();
    ASSERT_TRUE(client.submit("x"));
    Instant before = cluster.now();
    EXPECT_TRUE(client.poll(50ms).empty());
    EXPECT_EQ(cluster.now() - before, milliseconds(50));
    EXPECT_TRUE(client.poll(0ms).empty());
}

TEST_F(ClientApi, AppendWaitsWhenWindowIsFull) {
    Client client = open({.window_batches = 2});
    EXPECT_TRUE(client.submit("one"));
    EXPECT_TRUE(client.submit("two"));
    EXPECT_FALSE(client.submit("refused"));
    const Instant before = cluster.now();
    EXPECT_EQ(client.append("three").first_lsn, Lsn{3});
    EXPECT_LT(cluster.now() - before, milliseconds(500)) << "append() kept waiting after the window had space";
}

TEST_F(ClientApi, TailReadsAndFollows) {
    Client client = open();
    for (const char* text : {"a", "b", "c"}) ASSERT_TRUE(client.append(text));
    Tail tail = client.tail(From::lsn(2), {.follow = true});
    for (const char* text : {"b", "c"}) EXPECT_EQ(tail.next(1s).value().value().data, text);
    EXPECT_FALSE(tail.next(10ms).value());
    EXPECT_FALSE(tail.has_ended()) << "a timeout is not an end";
    EXPECT_TRUE(tail.is_caught_up());
    ASSERT_TRUE(client.append("d"));
    EXPECT_EQ(tail.next(1s).value().value().data, "d");
    EXPECT_FALSE(tail.has_ended());
}

// A caller that polls late must get the response that arrived in the meantime instead of a timeout.
TEST_F(ClientApi, LongPauseBetweenCallsDoesNotTimeOut) {
    Client client = open();
    ASSERT_TRUE(client.append("one"));
    ASSERT_TRUE(client.submit("two"));
    ASSERT_TRUE(Admin(client).poll_receipts(microseconds(150)).empty());  // the response is in flight
    cluster.advance_clock(seconds(30));
    EXPECT_TRUE(client.poll(0ms).at(0));
}

// A batch that timed out before its first attempt would be lost without an error if the client is then destroyed.
TEST_F(ClientApi, LongPauseBeforeTheFirstAttemptDoesNotTimeOut) {
    {
        Client client = open();
        Tail tail = client.tail();
        ASSERT_TRUE(client.submit("one"));
        ASSERT_FALSE(tail.next(0ms).value());
        cluster.advance_clock(seconds(30));
        EXPECT_TRUE(tail.next(10s));

        ASSERT_TRUE(client.submit("two"));
        cluster.advance_clock(seconds(30));
        EXPECT_TRUE(client.append("three"));

        ASSERT_TRUE(client.submit("four"));
        cluster.advance_clock(seconds(30));
    }
    EXPECT_EQ(cluster.log().records(), (Strings{"one", "two", "three", "four"}));
}

TEST_F(ClientApi, CallerThatNeverBlocksSeesAnOutageTimeOut) {
    for (uint64_t id : {1, 2, 3}) cluster.member(id).mute = true;
    Client client = open();
    ASSERT_TRUE(client.submit("x"));
    std::vector<AppendResult> results;
    for (int i = 0; i < 12 && results.empty(); ++i) {
        cluster.advance_clock(seconds(30));
        results = client.poll(0ms);
    }
    EXPECT_EQ(results.at(0).outcome, Outcome::refused);
}

// A consumer's handler may take longer than the time after which a silent member is abandoned.
TEST_F(ClientApi, SlowReaderKeepsItsConnection) {
    Client client = open({.cluster = cluster.member(1).cluster});
    ASSERT_TRUE(client.append("a"));
    Tail tail = client.tail({.follow = true});
    ASSERT_TRUE(tail.next(1s).value());
    cluster.advance_clock(seconds(30));
    EXPECT_FALSE(tail.next(1s).value());
    EXPECT_EQ(cluster.member(1).tails, 1u);
    EXPECT_EQ(cluster.member(2).hellos + cluster.member(3).hellos, 0u);
}

TEST_F(ClientApi, ConnectReportsMembersAndLimits) {
    cluster.member(1).reachability = FakeMember::Reachability::refuses;
    Admin admin(open());
    ASSERT_TRUE(admin.connect(seconds(5)));
    ClusterInfo view = admin.cluster();
    EXPECT_EQ(view.members.size(), 3u);
    EXPECT_EQ(view.members[0].last_attempt, "connection refused");
    EXPECT_EQ(view.limits.record_bytes_max, 1u << 20);
    auto refused = Admin(open({.cluster = ClusterId{5, 5}})).connect(seconds(5));
    ASSERT_FALSE(refused);
    EXPECT_EQ(refused.error().code, Errc::unreachable);  // n1 might still belong to that cluster
}

// resolve() must never report an uncommitted batch as committed, because the program would lose that batch.
struct ClientResolve : ClientApi {
    using Status = ResolutionStatus;
    Client open_named() { return open({.producer = "orders"}); }

    AppendResult append_with_unknown_outcome(Client& client, bool is_committed) {
        EXPECT_EQ(client.append("first").outcome, Outcome::committed);
        cluster.member(1).commits_unknown = is_committed;
        cluster.member(1).scripted_codes = {proto::AppendCode::unknown};
        EXPECT_TRUE(client.submit("tick"));
        while (!cluster.member(1).scripted_codes.empty()) Admin(client).poll_receipts(microseconds(10));
        for (uint64_t id : {1, 2, 3}) cluster.disconnect(id);
        const std::vector<AppendResult> results = client.poll(600s);
        EXPECT_EQ(results.size(), 1u);
        for (uint64_t id : {1, 2, 3}) cluster.member(id).reachability = fakes::FakeMember::Reachability::up;
        return results.at(0);
    }
    void forget_responses() { cluster.log().producers.begin()->second.batches.clear(); }
};

TEST_F(ClientResolve, NextBatchIsNotMistakenForLostBatch) {
    Client client = open_named();
    const AppendResult lost = append_with_unknown_outcome(client, false);
    EXPECT_EQ(client.resolve(lost).value().status, Status::pending);
    ASSERT_TRUE(client.open_producer());
    EXPECT_EQ(client.resolve(lost).value().status, Status::aborted);
    const AppendResult next = client.append("tick");
    EXPECT_EQ(next.id.value().sequence, lost.id.value().sequence);
    EXPECT_EQ(client.resolve(lost).value().status, Status::aborted);
    EXPECT_EQ(client.resolve(next).error().code, Errc::bad_input);
}

TEST_F(ClientResolve, OpeningAgainCountsTheRecordsSinceTheFirstOpening) {
    Client client = open_named();
    const ProducerInfo first = client.open_producer().value();
    ASSERT_TRUE(client.append({"a", "b"}));
    const ProducerInfo second = client.open_producer().value();
    EXPECT_EQ(second.records, first.records + 2);
    EXPECT_EQ(second.last_sequence, first.last_sequence + 1);
    EXPECT_EQ(second.epoch, first.epoch);
}

// The next batch has the same number and the same bytes.
TEST_F(ClientResolve, EveryAppendOfALostCombinedBatchIsAborted) {
    Client client = open_named();
    EXPECT_TRUE(client.submit("tick"));
    ASSERT_EQ(client.append("tock").outcome, Outcome::committed);
    ASSERT_EQ(client.poll(0s).size(), 1u);
    cluster.member(1).scripted_codes = {proto::AppendCode::unknown};
    EXPECT_TRUE(client.submit("tick"));
    EXPECT_TRUE(client.submit("tock"));
    while (!cluster.member(1).scripted_codes.empty()) Admin(client).poll_receipts(microseconds(10));
    for (uint64_t id : {1, 2, 3}) cluster.disconnect(id);
    const std::vector<AppendResult> lost = client.poll(600s);
    ASSERT_EQ(lost.size(), 2u);
    ASSERT_EQ(lost[1].id.value().offset, 1u);
    for (uint64_t id : {1, 2, 3}) cluster.member(id).reachability = FakeMember::Reachability::up;
    EXPECT_TRUE(client.submit("tick"));
    ASSERT_EQ(client.append("tock").id.value().sequence, lost[1].id.value().sequence);
    for (const AppendResult& result : lost) EXPECT_EQ(client.resolve(result).value().status, Status::aborted);
}

TEST_F(ClientResolve, BatchOfAnotherProcessIsNotMistakenForLostBatch) {
    Client client = open_named();
    const AppendResult lost = append_with_unknown_outcome(client, false);
    EXPECT_EQ(open_named().append("tick").id.value().sequence, lost.id.value().sequence);
    EXPECT_EQ(client.resolve(lost).value().status, Status::aborted);
    cluster.log().producers.begin()->second.epoch_ends.clear();
    EXPECT_EQ(client.resolve(lost).value().status, Status::forgotten);
}

TEST_F(ClientResolve, FindsCommittedBatch) {
    Client client = open_named();
    const AppendResult committed = append_with_unknown_outcome(client, true);
    EXPECT_EQ(client.resolve(committed).value().first_lsn, Lsn{2});
    EXPECT_EQ(client.append("tick").first_lsn, Lsn{3});
    forget_responses();
    EXPECT_EQ(client.resolve(committed).value().status, Status::committed);
}

// Another process ends the sender's epoch with one entry, and must not fence a later user of the name.
TEST_F(ClientResolve, RangeIsSettledByOneReopeningOfItsEpoch) {
    for (const bool keeps_epochs : {true, false}) {
        cluster.log() = {};
        cluster.log().keeps_epochs = keeps_epochs;
        Client sender = open_named();
        const BatchId id = append_with_unknown_outcome(sender, true).id.value();
        Client other = open();
        const BatchRange range{std::to_string(id.producer), 1, 1024, id.epoch};
        const size_t entries = cluster.log().entries.size();

        const std::vector<SequenceStatus> found = Admin(other).resolve(range).value();
        EXPECT_EQ(std::tuple(found[0].first_lsn, found[1].first_lsn), std::tuple(Lsn{1}, Lsn{2}));
        EXPECT_EQ(std::ranges::count(found, Status::aborted, &Resolution::status), 1022);
        EXPECT_EQ(Admin(other).resolve(range).value()[1].status, keeps_epochs ? Status::committed : Status::forgotten);
        EXPECT_EQ(cluster.log().entries.size(), entries + 1);
        EXPECT_EQ(Admin(other).resolve({"orders", 1, 1, id.epoch}).error().code, Errc::bad_input);
    }
}

TEST_F(ClientResolve, UnnamedProducerResolvesImmediately) {
    Client client = open();
    EXPECT_EQ(client.resolve(append_with_unknown_outcome(client, false)).value().status, Status::aborted);
}

}  // namespace
}  // namespace raftd::client
