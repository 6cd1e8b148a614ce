// Tests the consumer loop, cursors and retention of Client against simulated members.
#include <gtest/gtest.h>

#include <stdexcept>

#include "raftd/client.h"
#include "tests/support/sim_runner.h"

namespace raftd {
namespace {

struct PublicConsumer : sim::SimFixture, testing::Test {
    static constexpr uint64_t kRecords = 250;
    std::optional<Client> api;
    std::vector<Lsn> seen;

    PublicConsumer() : SimFixture(29) {}
    void SetUp() override {
        start_all();
        client::SessionOptions options;
        for (const std::string& name : cluster.names()) options.endpoints.push_back(name + ":7002");
        api = client::make_client(std::make_unique<sim::SimRunner>(*this, 170), options);
        ASSERT_TRUE(api->append(std::vector<std::string>(kRecords, "job")));
    }
    /// Consumes through the cursor "c" to the end of the log, and calls `action` after noting the record `at`.
    Result<void> consume(uint64_t at = 0, const std::function<Result<void>()>& action = {}, bool skip_trimmed = false) {
        seen.clear();
        const auto handler = [&](const Record& record) {
            seen.push_back(record.lsn);
            return record.lsn == Lsn{at} ? action() : Result<void>();
        };
        return api->consume("c", handler, {.follow = false, .skip_trimmed = skip_trimmed});
    }
    uint64_t position() { return raw(api->cursor("c").value().position); }
};

TEST_F(PublicConsumer, FailedRecordIsProcessedAgain) {
    // The handler's error must not be mistaken for a trim of this log.
    const auto fail = []() -> Result<void> { return error(Errc::io, Reason::trimmed, "the job failed"); };
    EXPECT_EQ(consume(5, fail, true).error().code, Errc::io);
    EXPECT_EQ(position(), 5u);
    EXPECT_THROW(static_cast<void>(consume(9, []() -> Result<void> { throw std::logic_error("the job failed"); })),
                 std::logic_error);
    EXPECT_EQ(position(), 9u);
    ASSERT_TRUE(consume());
    EXPECT_EQ(seen.size(), kRecords - 8);
    EXPECT_EQ(position(), kRecords + 1);
    ASSERT_TRUE(consume());
    EXPECT_TRUE(seen.empty());
}

TEST_F(PublicConsumer, WholeAppendIsRepeatedOnRequest) {
    ASSERT_TRUE(api->append({"debit", "credit"}));
    const auto handler = [&](const Record& record) -> Result<void> {
        EXPECT_EQ(record.is_continued, record.lsn != Lsn{kRecords} && record.data != "credit");
        if (record.data == "credit") return error(Errc::io, "the job failed");
        return {};
    };
    EXPECT_FALSE(api->consume("c", handler, {.follow = false, .whole_appends = true}));
    EXPECT_EQ(position(), kRecords + 1);
}

TEST_F(PublicConsumer, SavesByTimeAndInsideAnAppendUnlessAppendsAreWhole) {
    for (int i = 0; i < 3; ++i) ASSERT_TRUE(api->append({"debit", "credit"}));
    const auto handler = [&](const Record& record) {
        if (record.lsn == Lsn{251}) run_for(seconds(1));
        if (record.lsn == Lsn{254}) run_for(milliseconds(500));
        if (record.lsn > Lsn{251} && record.lsn != Lsn{254}) seen.push_back(Lsn{position()});
    };
    ASSERT_TRUE(api->consume("c", handler, {.follow = false}));
    EXPECT_EQ(seen, (std::vector{Lsn{252}, Lsn{252}, Lsn{255}, Lsn{255}}));

    seen.clear();
    ASSERT_TRUE(api->set_cursor("c", Lsn{1}));
    ASSERT_TRUE(api->consume("c", handler, {.follow = false, .whole_appends = true}));
    EXPECT_EQ(seen, (std::vector{Lsn{251}, Lsn{251}, Lsn{255}, Lsn{255}}));
    EXPECT_EQ(position(), 257u);
}

TEST_F(PublicConsumer, EndsAtItsBoundEvenIfItFollows) {
    const auto consume_to = [&](const Location& to) {
        return api->consume("c", [&](const Record& record) { seen.push_back(record.lsn); }, {.to = to});
    };
    for (const uint64_t to : {2u, 2u, 1u}) ASSERT_TRUE(consume_to(Lsn{to}));
    ASSERT_TRUE(consume_to(Location::unix_ms(1)));
    EXPECT_EQ(seen, (std::vector{Lsn{1}, Lsn{2}}));
    EXPECT_EQ(position(), 3u);
    for (const Location& to : {Location::end(), Location::first(), Location(Position{5}), Location(Lsn{})})
        EXPECT_EQ(consume_to(to).error().code, Errc::bad_input);
}

TEST_F(PublicConsumer, FollowingConsumerSavesWhenCaughtUp) {
    const Instant start = kernel.now();
    bool has_appended = false;
    const auto should_stop = [&] {
        if (position() == kRecords + 1 && !has_appended) has_appended = static_cast<bool>(api->append("late"));
        return position() == kRecords + 2 || kernel.now() > start + seconds(60);
    };
    const auto handler = [&](const Record& record) { seen.push_back(record.lsn); };
    ASSERT_TRUE(api->set_cursor("c", Lsn{kRecords}));
    ASSERT_TRUE(api->consume("c", handler, {.should_stop = should_stop}));
    EXPECT_EQ(seen, (std::vector{Lsn{kRecords}, Lsn{kRecords + 1}}));
    EXPECT_LT(kernel.now(), start + seconds(2));  // simulated time; two periodic saves would take longer
}

// A caller that checks only for an error must not believe that the held records are gone.
TEST_F(PublicConsumer, TrimFailsAtAHoldAndForAFutureTime) {
    EXPECT_EQ(api->trim(Location::unix_ms(INT64_MAX)).error().code, Errc::bad_input);
    ASSERT_TRUE(api->set_cursor("c", Lsn{5}, {.hold = true}));
    EXPECT_EQ(api->trim(Lsn{6}).error().reason, Reason::held);
    EXPECT_EQ(api->trim(Lsn{5}).value().first_lsn, Lsn{5});
}

TEST_F(PublicConsumer, PassesAGapOnlyIfItAllowsGaps) {
    for (const char* topic : {"gone", "kept", "gone"}) ASSERT_TRUE(api->append("job", {.topic = topic}));
    ASSERT_TRUE(api->delete_topics({"gone"}));
    ASSERT_TRUE(api->erase());
    run_for(seconds(30));
    const Result<void> strict = consume(0, {}, true);
    ASSERT_FALSE(strict);
    EXPECT_EQ(strict.error().reason, Reason::gap) << "skip_trimmed does not cover gaps";
    EXPECT_EQ(seen.size(), kRecords);
    EXPECT_EQ(position(), kRecords + 1);
    seen.clear();
    const auto handler = [&](const Record& record) { seen.push_back(record.lsn); };
    ASSERT_TRUE(api->consume("c", handler, {.follow = false, .allow_gaps = true}));
    EXPECT_EQ(seen, std::vector{Lsn{kRecords + 2}});
    EXPECT_EQ(position(), kRecords + 4) << "the cursor also passes the final gap";
}

/// Makes the cluster lose its majority while a consumer processes the last record, so that the next save times out.
struct ConsumerOutage : PublicConsumer {
    std::vector<uint32_t> victims;
    int warnings = 0;

    Result<void> consume_into_outage(ConsumeOptions options) {
        const auto handler = [&](const Record& record) {
            seen.push_back(record.lsn);
            if (record.lsn != Lsn{kRecords}) return;
            // The leader accepts the save and then steps down, so the outcome of the save is unknown.
            const uint32_t first = follower();
            victims = {first, 6 - first - leader()};
            for (const uint32_t id : victims) cluster.kill(id);
        };
        return api->consume("c", handler, options);
    }
    void end_outage() { cluster.start(victims[0]); }
};

TEST_F(ConsumerOutage, FollowingConsumerWaitsToSave) {
    const auto on_warning = [&](const Error&) {
        ++warnings;
        if (warnings != 3) return;
        end_outage();
        run_for(seconds(5));
        EXPECT_EQ(position(), kRecords + 1) << "the first attempt was supposed to take effect";
        EXPECT_TRUE(api->append("late"));
    };
    ASSERT_TRUE(consume_into_outage({.should_stop = [&] { return seen.size() > kRecords; }, .on_warning = on_warning}));
    EXPECT_EQ(seen.back(), Lsn{kRecords + 1});
    EXPECT_EQ(position(), kRecords + 2);
}

TEST_F(ConsumerOutage, WaitingConsumerCanBeStopped) {
    const Result<void> result = consume_into_outage(
        {.should_stop = [&] { return warnings == 2; }, .on_warning = [&](const Error&) { ++warnings; }});
    EXPECT_TRUE(result.error().message.starts_with("cannot advance cursor c to LSN 251")) << result.error().message;
    EXPECT_EQ(warnings, 2);
}

TEST_F(ConsumerOutage, ConsumerThatDoesNotFollowFails) {
    const Result<void> result = consume_into_outage({.follow = false,
                                                     .should_stop = [&] { return warnings > 0; },
                                                     .on_warning = [&](const Error&) { ++warnings; }});
    EXPECT_EQ(result.error().code, Errc::unknown);
    EXPECT_EQ(warnings, 0);
}

TEST_F(PublicConsumer, StopsIfCursorWasMoved) {
    EXPECT_EQ(consume(5, [&] { return api->set_cursor("c", Lsn{3}); }).error().reason, Reason::cursor_moved);
    EXPECT_EQ(seen.size(), kRecords);  // No time passes, so the first save is the one on catching up.
    EXPECT_EQ(position(), 3u);
    EXPECT_EQ(api->set_cursor("c", Lsn{7}, {.must_not_exist = true}).error().reason, Reason::cursor_moved);
    EXPECT_TRUE(api->set_cursor("c", Lsn{7}, {.expected = Lsn{3}}));
}

TEST_F(PublicConsumer, TrimmedRecordsAreSkippedOnlyOnRequest) {
    ASSERT_TRUE(api->set_cursor("c", Lsn{5}));
    ASSERT_TRUE(api->trim(Lsn{200}));
    const Error failure = consume().error();
    EXPECT_EQ(failure.reason, Reason::trimmed);
    EXPECT_TRUE(failure.message.ends_with("the oldest available LSN is 200")) << failure.message;
    EXPECT_TRUE(seen.empty());
    EXPECT_EQ(position(), 5u);
    ASSERT_TRUE(consume(0, {}, true));
    EXPECT_EQ(seen.at(0), Lsn{200});
    EXPECT_EQ(position(), kRecords + 1);
}

TEST_F(PublicConsumer, NewCursorStartsAtOldestRecordAndReceivedRecordsSurviveTrim) {
    ASSERT_TRUE(api->trim(Lsn{10}));
    const auto overtake = [&]() -> Result<void> {
        TRY_VOID(api->trim(Lsn{240}));
        return {};
    };
    ASSERT_TRUE(consume(20, overtake));
    EXPECT_EQ(seen.at(0), Lsn{10});
    EXPECT_EQ(seen.size(), kRecords - 9);
    EXPECT_EQ(position(), kRecords + 1);
}

TEST_F(PublicConsumer, TrimPastTheFinalPositionIsReported) {
    const auto overtake = [&]() -> Result<void> {
        EXPECT_TRUE(api->append({"a", "b"}));
        TRY_VOID(api->trim(Lsn{kRecords + 2}));
        return {};
    };
    EXPECT_EQ(consume(20, overtake).error().reason, Reason::trimmed);
    EXPECT_EQ(position(), 1u);
}

TEST_F(PublicConsumer, TakingRecordsFromTailDoesNotReadAhead) {
    Tail tail = api->tail(From::lsn(kRecords - 3), {.follow = true});
    for (int page = 0; page < 2; ++page) {
        for (auto it = std::counted_iterator(tail.begin(), 2); it != std::default_sentinel; ++it)
            seen.push_back((*it).lsn);
    }
    EXPECT_EQ(seen, (std::vector{Lsn{kRecords - 3}, Lsn{kRecords - 2}, Lsn{kRecords - 1}, Lsn{kRecords}}));
}

TEST_F(PublicConsumer, AppendsToTopicsAndReadsByPosition) {
    const AppendResult first = api->append({"a", "b", "c"}, {.topic = "t", .expected = Position{1}});
    EXPECT_EQ(first.first_lsn, Lsn{kRecords + 1});
    EXPECT_EQ(first.first_position, Position{1});
    const AppendResult stale = api->append("x", {.topic = "t", .expected = Position{0}});
    EXPECT_EQ(stale.next_position, Position{4});
    EXPECT_FALSE(stale.next_lsn);
    EXPECT_EQ(api->append("x", {.topic = "t", .expected = Lsn{1}}).next_lsn, Lsn{kRecords + 4});
    EXPECT_EQ(api->append("x", {.topic = "u", .expected = Position{2}}).error.value().reason, Reason::no_topic);
    for (const AppendOptions& invalid : {AppendOptions{.topic = ""}, {.topic = "a b"}, {.expected = Location::end()}})
        EXPECT_EQ(api->append("x", invalid).error.value().code, Errc::bad_input);

    Tail topic = api->tail(From::position(2), {.to = Position{2}, .topic = "t"});
    EXPECT_EQ(topic.next().value().value().data, "b");
    EXPECT_FALSE(topic.next().value());
    EXPECT_EQ(topic.last_position(), Position{3});
    Tail log = api->tail(From::lsn(kRecords));
    EXPECT_FALSE(log.next().value().value().position);
    const Record record = log.next().value().value();
    EXPECT_EQ(record.topic, "t");
    EXPECT_EQ(record.position, Position{1});
    EXPECT_FALSE(api->tail(From::position(4), {.topic = "t"}).next().value());
    EXPECT_EQ(api->tail(From::position(5), {.topic = "t"}).next().error().reason, Reason::beyond_end);
    EXPECT_EQ(api->tail(From::first(), {.topic = "u"}).next().error().reason, Reason::no_topic);
    EXPECT_EQ(api->tail(From::first(), {.topic = ""}).next().error().code, Errc::bad_input);
    EXPECT_EQ(api->tail(From::lsn(1), {.topic = "t"}).next().error().code, Errc::bad_input);
    EXPECT_EQ(api->tail({.to = Lsn{1}, .topic = "t"}).next().error().code, Errc::bad_input);
    EXPECT_EQ(api->set_cursor("c", Lsn{1}, {.topic = "t"}).error().code, Errc::bad_input);
    EXPECT_EQ(api->advance_cursor("c", Position{2}, Lsn{1}, "t").error().code, Errc::bad_input);
    EXPECT_EQ(api->tail(From::position(7)).next().error().code, Errc::bad_input);
    EXPECT_EQ(api->set_cursor("c", Position{2}, {.hold = true}).error().code, Errc::bad_input);
    EXPECT_EQ(api->trim(Location::position(2)).error().code, Errc::bad_input);
    EXPECT_EQ(api->append("x", {.expected = Position{1}}).error.value().code, Errc::bad_input);
    EXPECT_TRUE(api->create_topics({"t", "u"}).value().at(1).is_new);
    EXPECT_EQ(api->topics().value().size(), 2u);
    EXPECT_EQ(api->topic("t").value().next_position, Position{4});
}

TEST_F(PublicConsumer, ConsumerOfTopicUsesPositionsAndItsOwnCursor) {
    ASSERT_TRUE(api->append({"a", "b", "c", "d"}, {.topic = "t"}));
    ASSERT_TRUE(api->set_cursor("c", Lsn{7}));
    ASSERT_TRUE(api->set_cursor("old", Position{1}, {.must_not_exist = true, .topic = "t"}));
    ASSERT_TRUE(api->trim(Lsn{kRecords + 3}));
    std::string data;
    const auto handler = [&](const Record& record) { data += record.data; };
    EXPECT_EQ(api->consume("c", handler, {.follow = false, .topic = "t"}).error().reason, Reason::trimmed);
    ASSERT_TRUE(api->consume("c", handler, {.follow = false, .skip_trimmed = true, .topic = "t"}));
    EXPECT_EQ(api->cursor("c", "t").value().position, Position{5});
    EXPECT_EQ(position(), 7u);
    const Error failure = api->consume("old", handler, {.follow = false, .topic = "t"}).error();
    EXPECT_TRUE(failure.message.ends_with("the oldest available position is 3")) << failure.message;
    ASSERT_TRUE(api->consume("old", handler, {.follow = false, .skip_trimmed = true, .topic = "t"}));
    EXPECT_EQ(data, "cdcd");
    EXPECT_EQ(api->set_cursor("c", Position{3}, {.hold = true, .topic = "t"}).error().code, Errc::bad_input);
    ASSERT_TRUE(api->set_cursor("c", Position{3}, {.expected = Position{5}, .topic = "t"}));
    EXPECT_EQ(api->advance_cursor("c", Position{4}, Position{5}, "t").error().reason, Reason::cursor_moved);
    ASSERT_TRUE(api->advance_cursor("c", Position{4}, Position{3}, "t"));
    ASSERT_TRUE(api->delete_cursor("old", "t"));
    EXPECT_EQ(api->cursors("t").value().size(), 1u);
}

// A shortened history must not look complete, because a conditional append that is based on it would be committed.
TEST_F(PublicConsumer, TrimmedStartIsReported) {
    ASSERT_TRUE(api->append("x", {.topic = "gone"}));
    ASSERT_TRUE(api->append({"a", "b"}, {.topic = "t"}));
    run_for(seconds(1));
    ASSERT_TRUE(api->append("c", {.topic = "t"}));
    EXPECT_EQ(api->tail({.topic = "t"}).next().value().value().data, "a");
    ASSERT_TRUE(api->trim(Lsn{kRecords + 3}));
    const auto trimmed_before = [&](From from, const TailOptions& options) {
        Tail tail = api->tail(from, options);
        EXPECT_TRUE(tail.next());
        return raw(tail.trimmed_before().value_or(Position{}));
    };
    for (const char* topic : {"t", "gone"})
        EXPECT_EQ(api->tail({.topic = topic}).next().error().reason, Reason::trimmed);
    for (const From from : {From::first(), From::last(3), From::time({})}) {
        EXPECT_EQ(trimmed_before(from, {.topic = "t"}), 2u);
        EXPECT_EQ(trimmed_before(from, {.topic = "gone"}), 2u);
        EXPECT_EQ(trimmed_before(from, {}), kRecords + 3);
    }
    for (const From from : {From::end(), From::last(2), From::time(api->tail(From::last(1)).begin()->time)}) {
        EXPECT_EQ(trimmed_before(from, {.topic = "t"}), 0u);
        EXPECT_EQ(trimmed_before(from, {}), 0u);
    }
    EXPECT_EQ(api->tail().next().value().value().data, "b");
}

TEST_F(PublicConsumer, EveryFormOfLocationWorksForCursorsTrimsAndTheEndOfATail) {
    std::vector<Location> times;  // of the positions 1 to 3, which have every second LSN after kRecords
    for (const char* record : {"a", "b", "c"}) {
        EXPECT_FALSE(api->tail(From::end(), {.follow = true}).next(std::chrono::milliseconds(10)).value());
        ASSERT_TRUE(api->append(record, {.topic = "t"}));
        times.push_back(Location::time(api->tail(From::last(1)).begin()->time));
        ASSERT_TRUE(api->append("other"));
    }
    EXPECT_EQ(api->trim(times[1]).value().first_lsn, Lsn{kRecords + 3});
    const std::tuple<Location, uint64_t, uint64_t> cases[] = {
        {Location::first(), 3, 2}, {times[0], 3, 2},        {times[2], 5, 3},
        {Location::last(1), 6, 3}, {Location::end(), 7, 4}, {Location::unix_ms(INT64_MAX), 7, 4}};
    for (const auto& [location, in_log, in_topic] : cases) {
        ASSERT_TRUE(api->set_cursor("c", location));
        EXPECT_EQ(position(), kRecords + in_log);
        ASSERT_TRUE(api->advance_cursor("c", location, {}, "t"));
        EXPECT_EQ(api->cursor("c", "t").value().position, Position{in_topic});
    }
    Tail range = api->tail(From::first(), {.to = times[1], .topic = "t"});
    EXPECT_EQ(range.next().value().value().data, "b");
    EXPECT_FALSE(range.next().value());
    EXPECT_EQ(api->tail({.to = Location::first()}).next().error().code, Errc::bad_input);
    EXPECT_EQ(api->set_cursor("c", Lsn{1}, {.expected = Location::end()}).error().code, Errc::bad_input);
    EXPECT_EQ(api->trim(Location::end()).value().first_lsn, Lsn{kRecords + 7});
    EXPECT_EQ(api->locate(Location::first(), "t").value(), Position{4});
}

TEST_F(PublicConsumer, ConsumerThatOmitsItsTopicIsRefused) {
    ASSERT_TRUE(api->append("a", {.topic = "t"}));
    ASSERT_TRUE(api->set_cursor("c", Position{1}, {.topic = "t"}));
    EXPECT_EQ(consume().error().code, Errc::conflict);
    EXPECT_EQ(api->set_cursor("c", Lsn{kRecords}).error().code, Errc::conflict);
    EXPECT_EQ(api->cursors().value().size(), 1u);
    ASSERT_TRUE(api->set_cursor("c", Lsn{kRecords}, {.must_not_exist = true}));
    EXPECT_TRUE(consume());
}

TEST_F(PublicConsumer, FollowingTailWaitsForItsTopicButNotForASuccessor) {
    std::vector<Tail> tails;
    for (const From from : {From::first(), From::end(), From::last(1), From::time({})})
        tails.push_back(api->tail(from, {.follow = true, .topic = "t"}));
    EXPECT_FALSE(tails[0].next(std::chrono::seconds(30)).value());  // longer than the client's timeout
    ASSERT_TRUE(api->append({"a", "b"}, {.topic = "t"}));
    for (Tail& tail : tails)
        for (const char* data : {"a", "b"}) EXPECT_EQ(tail.next(std::chrono::seconds(2)).value().value().data, data);
    ASSERT_TRUE(api->delete_topics({"t"}));
    ASSERT_TRUE(api->append({"new", "new", "new"}, {.topic = "t"}));
    for (Tail& tail : tails) EXPECT_EQ(tail.next(std::chrono::seconds(2)).error().reason, Reason::no_topic);
}

TEST_F(PublicConsumer, FollowingConsumerWaitsForItsTopic) {
    std::string data;
    const auto handler = [&](const Record& record) { data += record.data; };
    int polls = 0;
    EXPECT_TRUE(api->consume("c", handler, {.should_stop = [&] { return ++polls == 3; }, .topic = "t"}));
    const auto should_stop = [&] {
        ++polls;
        if (polls == 200) static_cast<void>(api->append({"a", "b"}, {.topic = "t"}));
        return data.size() == 2 || polls == 300;
    };
    EXPECT_TRUE(api->consume("c", handler, {.should_stop = should_stop, .topic = "t"}));
    EXPECT_EQ(data, "ab");
    EXPECT_EQ(api->consume("c", handler, {.follow = false, .topic = "u"}).error().reason, Reason::no_topic);
}

TEST_F(PublicConsumer, OptionsAndFieldsWithoutEffectAreRefused) {
    const Record record{.data = "a", .topic = "t"};
    EXPECT_EQ(api->append(record).error.value().code, Errc::bad_input);
    EXPECT_TRUE(api->append(record, {.topic = "copy"}));
    EXPECT_EQ(api->tail({.accepted_loss = Lsn{1}}).next().error().code, Errc::bad_input);
    EXPECT_EQ(api->set_cursor("c", Lsn{1}, {.accepted_loss = Lsn{1}}).error().code, Errc::bad_input);
}

TEST_F(PublicConsumer, FollowingConsumerDoesNotWaitForADeletedTopic) {
    const Scope deleted = api->create_topics({"t"}).value().front().scope();
    ASSERT_TRUE(api->delete_topics({"t"}));
    int polls = 0;
    const ConsumeOptions options{.should_stop = [&] { return ++polls > 100; }, .topic = deleted};
    const auto ignore = [](const Record&) {};
    for (const bool is_recreated : {false, true}) {
        if (is_recreated) {
            ASSERT_TRUE(api->append("new", {.topic = "t"}));
        }
        const Result<void> result = api->consume("c", ignore, options);
        ASSERT_FALSE(result);
        EXPECT_EQ(result.error().reason, Reason::no_topic);
    }
}

TEST_F(PublicConsumer, BareNameOfAPartitionedTopicIsRefused) {
    const Record keyed{.data = "a", .key = "k"};
    const auto ignore = [](const Record&) {};
    ASSERT_TRUE(api->append(keyed, {.topic = "t"}));  // caches the ID
    ASSERT_TRUE(api->create_partitions("t", 2));

    EXPECT_EQ(api->append(keyed, {.topic = "t"}).error.value().code, Errc::bad_input);
    EXPECT_EQ(api->tail({.topic = "t"}).next().error().code, Errc::bad_input);
    EXPECT_EQ(api->tail({.topic = api->topic("t").value().scope()}).next().error().code, Errc::bad_input);
    EXPECT_EQ(api->consume("c", ignore, {.topic = "t"}).error().code, Errc::bad_input);
    EXPECT_EQ(api->trim(Location::end(), "t").error().code, Errc::bad_input);
    EXPECT_EQ(api->delete_topics({"t"}).error().code, Errc::bad_input);

    EXPECT_TRUE(api->append("without a key", {.topic = "t"}));
    EXPECT_EQ(api->append(keyed, {.topic = "t@0"}).first_position, Position{3});
    EXPECT_TRUE(api->consume("c", ignore, {.follow = false, .topic = api->topics().value().front().scope()}));
    EXPECT_EQ(api->cursor("c", "t@0").value().position, Position{4});
    EXPECT_TRUE(api->delete_topics({"t@*"}));
    EXPECT_TRUE(api->topics().value().empty());
}

TEST_F(PublicConsumer, FollowingTailIncludesEveryLaterAppend) {
    Client other = client::make_client(std::make_unique<sim::SimRunner>(*this, 171),
                                       {.endpoints = {cluster.names().front() + ":7002"}});
    for (const From from : {From::end(), From::last(0)}) {
        run_for(seconds(1));  // every member learns of the last commit
        Tail tail = api->tail(from, {.follow = true});
        const Lsn lsn = other.append("x").first_lsn.value();
        run_for(seconds(1));
        EXPECT_EQ(tail.next(std::chrono::seconds(2)).value().value().lsn, lsn);
    }
}

// A consumer that looked up the name again would move the new topic's cursor past records that it has not read.
TEST_F(PublicConsumer, ConsumerDoesNotContinueInRecreatedTopic) {
    ASSERT_TRUE(api->append("old", {.topic = "t"}));
    const auto recreate = [&](const Record& record) {
        EXPECT_EQ(record.data, "old");
        EXPECT_TRUE(api->delete_topics({"t"}));
        EXPECT_TRUE(api->append({"new", "newer"}, {.topic = "t"}));
        EXPECT_TRUE(api->set_cursor("c", Position{1}, {.topic = "t"}));
    };
    EXPECT_EQ(api->consume("c", recreate, {.follow = false, .topic = "t"}).error().reason, Reason::no_topic);
    EXPECT_EQ(api->cursor("c", "t").value().position, Position{1});
}

// The new topic has as many records as the old one, so the position alone would match.
TEST_F(PublicConsumer, TopicIdKeepsAConditionFromMatchingARecreatedTopic) {
    const auto create = [&] {
        EXPECT_TRUE(api->append("a", {.topic = "t"}));
        return api->topic("t").value().id;
    };
    const TopicId old_id = create();
    ASSERT_TRUE(api->delete_topics({"t"}));
    EXPECT_EQ(api->append("x", {.topic = {"t", old_id}}).error.value().reason, Reason::no_topic);
    EXPECT_FALSE(api->topic("t"));
    const TopicId id = create();
    for (const TopicId wrong : {old_id, TopicId{1}, api->create_topics({"u"}).value().front().id}) {
        const AppendResult result = api->append("x", {.topic = {"t", wrong}, .expected = Position{2}});
        EXPECT_EQ(result.error.value().reason, Reason::no_topic);
        EXPECT_EQ(api->set_cursor("c", Position{1}, {.topic = {"t", wrong}}).error().reason, Reason::no_topic);
    }
    EXPECT_EQ(api->append("x", {.topic = Scope(id)}).error.value().code, Errc::bad_input);
    EXPECT_EQ(api->append("b", {.topic = {"t", id}, .expected = Position{2}}).first_position, Position{2});
    EXPECT_TRUE(api->set_cursor("c", Position{1}, {.topic = {"t", id}}));
}

TEST_F(PublicConsumer, UnsetRetentionLimitIsRemoved) {
    ASSERT_TRUE(api->set_retention({.records = 1000}));
    const RetentionInfo info = api->set_retention({.age = std::chrono::hours(1)}).value();
    EXPECT_EQ(info.policy.age, std::chrono::milliseconds(3'600'000));
    EXPECT_FALSE(info.policy.records);
    EXPECT_EQ(info.next_lsn, Lsn{kRecords + 1});
}

}  // namespace
}  // namespace raftd
