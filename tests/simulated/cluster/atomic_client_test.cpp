// Tests atomic appends through the C++ API against simulated members. A client that changed a topic's ID between two
// attempts would report a committed append as refused, or commit it twice.
#include <gtest/gtest.h>

#include "base/atomic_append.h"
#include "client/client_impl.h"
#include "tests/support/sim_runner.h"

namespace raftd::sim {
namespace {

constexpr uint32_t kWriterHost = 170, kOtherHost = 171;

/// Returns a batch with one record for each letter of `topics`, which names the record's topic. `-` is no topic.
Batch records_for(std::string_view topics) {
    Batch batch;
    for (char name : topics) batch.add_to(name == '-' ? Scope() : Scope(std::string(1, name)), "x");
    return batch;
}

struct AtomicWorld : SimFixture {
    Client writer = connect(kWriterHost);
    Client other = connect(kOtherHost);

    explicit AtomicWorld(uint32_t level = feature_level_max()) : SimFixture(1, with_level(level)) { start_all(); }
    static ClusterOptions with_level(uint32_t level) {
        ClusterOptions options;
        options.feature_level = level;
        return options;
    }
    Client connect(uint32_t host) {
        client::SessionOptions options;
        options.timeout = seconds(30);
        for (const std::string& name : cluster.names()) options.endpoints.push_back(name + ":7002");
        return client::make_client(std::make_unique<SimRunner>(*this, host), options);
    }

    /// Returns the topic and the position of each record, such as "a1 b1 -0".
    std::string log() {
        std::string text;
        for (const Record& record : other.tail()) {
            text += text.empty() ? "" : " ";
            text += record.topic.empty() ? "-" : record.topic;
            text += std::to_string(raw(record.position.value_or(Position{})));
        }
        return text;
    }
    void recreate(const std::string& name) {
        ASSERT_TRUE(other.delete_topics({name}));
        ASSERT_TRUE(other.create_topics({name}));
    }
    AppendResult wait_for_result() { return writer.poll(std::chrono::seconds(60)).at(0); }
};

struct SimAtomicClient : AtomicWorld, testing::Test {
    /// Expects that the append is refused with `code`, and that the message contains `words`.
    std::optional<AppendResult> expect_refusal(const Batch& batch, const AppendOptions& options, Errc code,
                                               std::string_view words) {
        const AppendResult result = writer.append(batch, options);
        const Error cause = result.error.value_or(Error{});
        EXPECT_EQ(result.outcome, Outcome::refused) << words;
        EXPECT_EQ(cause.code, code) << cause.message;
        EXPECT_NE(cause.message.find(words), std::string::npos) << cause.message;
        return result;
    }
};

TEST_F(SimAtomicClient, RecordsKeepTheirTopicsAndMetadata) {
    Batch batch;
    batch.add_to("a", "first");
    batch.add_to("b", Record{.data = "second", .topic = "source", .key = "k"});
    batch.add("third");
    batch.add_to("a", "fourth");
    batch.add_to(Scope(), "");
    const AppendResult result = writer.append(batch, {.topic = "c", .expected_positions = {{"a", Position{1}}}});
    ASSERT_TRUE(result) << result.error->message;
    EXPECT_TRUE(result.first_lsn == Lsn{1} && result.count == 5 && !result.first_position);
    EXPECT_EQ(log(), "a1 b1 c1 a2 -0");

    std::string contents;
    for (const Record& record : other.tail()) (contents += record.key.value_or("/")) += record.data;
    EXPECT_EQ(contents, "/firstksecond/third/fourth/");

    // A single batch has a position, even with a condition on another topic.
    EXPECT_EQ(writer.append("x", {.topic = "a", .expected_positions = {{"b", Position{2}}}}).first_position,
              Position{3});
}

TEST_F(SimAtomicClient, RefusalNamesItsTopicAndCommitsNothing) {
    ASSERT_TRUE(writer.append(records_for("abbc")));
    const auto refuse = [&](const char* topics, ExpectedPosition condition, Errc code, std::string_view words) {
        const AppendResult result =
            *expect_refusal(records_for(topics), {.expected_positions = {{"a", Position{2}}, condition}}, code, words);
        EXPECT_EQ(result.refused_topic, condition.topic.name());
        return result.next_position;
    };
    EXPECT_EQ(refuse("ab", {"b", Position{2}}, Errc::conflict, "topic b is 3, not 2"), Position{3});
    EXPECT_EQ(refuse("ab", {"c", Position{1}}, Errc::conflict, "topic c is 2, not 1"), Position{2});
    EXPECT_EQ(refuse("ab", {"c", Position{0}}, Errc::conflict, "topic c is 2"), Position{2});
    refuse("an", {"d", Position{1}}, Errc::not_found, "topic d does not exist");
    refuse("ad", {"d", Position{2}}, Errc::not_found, "topic d does not exist");
    refuse("ab", {Scope("b", TopicId{9}), Position{3}}, Errc::not_found, "topic b does not have the ID 9");

    const AppendResult single = writer.append(records_for("b"), {.expected_positions = {{"b", Position{1}}}});
    EXPECT_TRUE(single.refused_topic == "b" && single.next_position == Position{3});
    EXPECT_EQ(writer.append(records_for("ab"), {.expected = Lsn{1}}).next_lsn, Lsn{5});
    EXPECT_EQ(log(), "a1 b1 b2 c1");
    EXPECT_EQ(other.topics().value().size(), 3u);
    EXPECT_TRUE(writer.append(records_for("ab"), {.expected = Lsn{5}}));
}

TEST_F(SimAtomicClient, BadInputNamesThePart) {
    const auto refuse = [&](const Batch& batch, const AppendOptions& options, std::string_view words) {
        return expect_refusal(batch, options, Errc::bad_input, words)->error.value_or(Error{}).reason;
    };
    const Batch two = records_for("ab");
    refuse(records_for("a*"), {}, "topic *");
    refuse({}, {.expected_positions = {{"a", Position{1}}}}, "at least one record");
    refuse(two, {.expected_positions = {{"a", Position{1}}, {"a", Position{2}}}}, "topic a has two expected positions");
    refuse(two, {.expected = Lsn{1}, .expected_positions = {{"b", Position{1}}}}, "topic b cannot be combined");
    refuse(two, {.topic = Scope("c", TopicId{9})}, "topic c has neither");
    refuse(two, {.expected_positions = {{Scope(), Position{1}}}}, "requires a topic");
    refuse(Record{.data = "x", .topic = "a"}, {.expected_positions = {{"a", Position{1}}}}, "add_to()");

    // The simulated members allow 64 KiB per batch.
    for (const auto& [bytes, words] :
         {std::pair{70'000u, "limit is 65536"}, std::pair{1'000'000u, "limit is 1000000"}}) {
        Batch large = two;
        for (size_t added = 0; added < bytes; added += 1000) large.add_to("c", std::string(1000, 'x'));
        EXPECT_EQ(refuse(large, {}, words), Reason::too_large);
        refuse(large, {}, "batch 3 (topic c)");
    }
}

TEST_F(SimAtomicClient, LimitsOfBatchesAndConditionsAreExact) {
    std::vector<std::string> names;
    AppendOptions options;
    Batch batch;
    for (size_t i = 0; i < kAtomicBatchesMax; ++i) {
        names.push_back("read/" + std::to_string(i));
        options.expected_positions.push_back({names.back(), Position{1}});
        batch.add_to("written/" + std::to_string(i), "x");
    }
    ASSERT_TRUE(other.create_topics(names));
    EXPECT_TRUE(writer.append(batch, options));

    options.expected_positions.push_back({"written/0", Position{2}});
    expect_refusal(batch, options, Errc::bad_input, "topic read/63 is number 65");
    batch.add_to("last", "x");
    expect_refusal(batch, {}, Errc::bad_input, "batch 65 starts with a record for topic last");
}

// An atomic append has no topic of its own, so it resembles the batches without a topic around it.
TEST_F(SimAtomicClient, IsNeverCombined) {
    ASSERT_TRUE(writer.append(records_for("ab")));
    for (const Batch& batch : {Batch("x"), records_for("ab"), records_for("ab"), Batch("x")})
        ASSERT_TRUE(writer.submit(batch));
    while (writer.pending_appends() > 0)
        for (const AppendResult& result : writer.poll(std::chrono::seconds(1)))
            EXPECT_TRUE(result && result.id->offset == 0);
    EXPECT_EQ(log(), "a1 b1 -0 a2 b2 a3 b3 -0");
}

TEST_F(SimAtomicClient, DeletedTopicIsReplacedOnlyWithoutACondition) {
    ASSERT_TRUE(writer.append(records_for("abcd")));
    ASSERT_TRUE(other.delete_topics({"a", "b"}));
    EXPECT_TRUE(writer.append(records_for("abc")));
    EXPECT_EQ(log(), "-1 -1 c1 d1 a1 b1 c2");

    // The new topics are at the expected positions, but are not the topics that the writer knows.
    recreate("c");
    recreate("d");
    ASSERT_TRUE(other.append("x", {.topic = "c"}));
    expect_refusal(records_for("ac"), {.expected_positions = {{"c", Position{2}}}}, Errc::not_found, "c was deleted");
    expect_refusal(records_for("ab"), {.expected_positions = {{"d", Position{1}}}}, Errc::not_found, "d was deleted");
}

TEST_F(SimAtomicClient, RetryIsRecognizedAlthoughATopicWasRecreated) {
    ASSERT_TRUE(writer.append(records_for("ab")));
    const uint32_t old_leader = leader();
    network.block_link(old_leader, kWriterHost, true);
    ASSERT_TRUE(writer.submit(records_for("ab"), {.expected_positions = {{"a", Position{2}}}}));
    ASSERT_TRUE(writer.poll(std::chrono::milliseconds(100)).empty());
    ASSERT_EQ(log(), "a1 b1 a2 b2");

    // The writer even learns the new ID before it retries.
    recreate("b");
    client::Internals::of(writer)->session.topics().remember("b", other.topic("b").value().id);
    cluster.kill(old_leader);
    const AppendResult result = wait_for_result();
    ASSERT_TRUE(result) << result.error->message;
    EXPECT_TRUE(result.first_lsn == Lsn{3} && result.count == 2);

    EXPECT_TRUE(writer.append(records_for("ab")));
    EXPECT_EQ(log(), "a1 -1 a2 -2 a3 b1");
}

TEST_F(SimAtomicClient, LostRequestGoesToTheRecreatedTopicOnce) {
    ASSERT_TRUE(writer.append(records_for("ab")));
    const uint32_t old_leader = leader();
    network.block_link(kWriterHost, old_leader, true);
    ASSERT_TRUE(writer.submit(records_for("ab")));
    ASSERT_TRUE(writer.poll(std::chrono::milliseconds(100)).empty());

    recreate("b");
    cluster.kill(old_leader);
    EXPECT_EQ(wait_for_result().first_lsn, Lsn{3});
    EXPECT_EQ(log(), "a1 -1 a2 b1");
}

TEST_F(SimAtomicClient, UnknownOutcomeIsResolved) {
    for (const bool is_request_lost : {false, true}) {
        ASSERT_TRUE(writer.append(records_for("ab")));
        const uint32_t member = leader();
        const auto block = [&](bool is_blocked) {
            for (const uint32_t each : {1u, 2u, 3u}) network.block_link(each, kWriterHost, is_blocked);
            if (is_request_lost) network.block_link(kWriterHost, member, is_blocked);
        };
        block(true);
        const AppendResult unknown = writer.append(records_for("aba"));
        ASSERT_EQ(unknown.outcome, Outcome::unknown);

        recreate("b");
        block(false);
        const Resolution found = writer.resolve(unknown).value();
        EXPECT_EQ(found.status, is_request_lost ? ResolutionStatus::aborted : ResolutionStatus::committed);
        EXPECT_EQ(found.first_lsn.value_or(Lsn{}), Lsn{is_request_lost ? 0u : 3u});
        EXPECT_FALSE(found.first_position);
    }
    EXPECT_EQ(log(), "a1 -1 a2 -2 a3 a4 -1");
}

TEST_F(SimAtomicClient, EachTopicNeedsAGrant) {
    ASSERT_TRUE(other.append(records_for("abc")));
    network.certificates[kWriterHost] = {cluster.id(), {}, parse_permissions("append:a+read:b").value(), "app"};
    ASSERT_TRUE(writer.append(records_for("a"), {.expected_positions = {{"b", Position{2}}}}));

    // The leader refuses b, whose ID the writer knows by now. The lookups refuse c and the missing d alike.
    for (const char* topics : {"ab", "ac", "ad"}) {
        const auto result = expect_refusal(records_for(topics), {}, Errc::denied, "permission for");
        EXPECT_EQ(result->refused_topic, std::string(1, topics[1]));
    }
    for (const char* topic : {"c", "d"})
        expect_refusal(records_for("a"), {.expected_positions = {{topic, Position{9}}}}, Errc::denied, "no grant");
    EXPECT_EQ(log(), "a1 b1 c1 a2");
}

TEST_F(SimAtomicClient, AFalseKeyConditionNamesItsKeyAndVersion) {
    const Record keyed{.data = "x", .key = "k"};
    ASSERT_TRUE(writer.append(keyed, {.topic = "a", .expected_keys = {{"a", "k", Lsn{}}}}));
    ASSERT_TRUE(writer.append(keyed, {.topic = "b"}));

    // The leader numbers the key conditions after the drafts, whose number differs in these cases.
    const std::vector<ExpectedKey> both{{"a", "j", Lsn{}}, {"a", "k", Lsn{1}}, {"b", "k", Lsn{1}}};
    for (const auto& [topics, options] : std::vector<std::pair<const char*, AppendOptions>>{
             {"b", {.expected_keys = {{"b", "j", Lsn{}}, {"b", "k", Lsn{}}}}},
             {"-", {.expected_keys = both}},
             {"aba", {.expected_keys = both}},
             {"b", {.expected_positions = {{"a", Position{2}}}, .expected_keys = both}}}) {
        const auto result = expect_refusal(records_for(topics), options, Errc::conflict, R"("k" in topic b is LSN 2)");
        EXPECT_TRUE(result->refused_topic == "b" && result->refused_key == "k" && result->key_lsn == Lsn{2}) << topics;
        EXPECT_EQ(result->error.value_or(Error{}).reason, Reason::key_changed);
    }

    expect_refusal(records_for("c"), {.expected_keys = {{"c", "k", Lsn{1}}}}, Errc::not_found, "c does not exist");
    EXPECT_TRUE(writer.append(records_for("a"), {.expected_keys = {{"a", "k", Lsn{1}}, {"b", "k", Lsn{2}}}}));
    EXPECT_EQ(log(), "a1 b1 a2");
}

TEST_F(SimAtomicClient, BadKeyConditionsAndIdsNameThePart) {
    std::vector<ExpectedKey> many;
    for (size_t i = 0; i < kAtomicConditionsMax; ++i) many.push_back({"a", std::to_string(i), Lsn{}});
    for (const auto& [options, words] : std::vector<std::pair<AppendOptions, const char*>>{
             {{.expected_keys = {{Scope(), "k", Lsn{}}}}, R"(key "k" requires a topic)"},
             {{.expected_keys = {{"a", "k", Lsn{1}}, {"a", "k", Lsn{2}}}}, "in topic a has two expected LSNs"},
             {{.expected_keys = {{"a", std::string(70'000, 'k'), Lsn{}}}}, "the key conditions are too large"},
             {{.expected_positions = {{"a", Position{1}}}, .expected_keys = many}, R"("63" in topic a is number 65)"},
             {{.id = ""}, "must not be empty"}})
        expect_refusal(records_for("a"), options, Errc::bad_input, words);
    EXPECT_TRUE(writer.append(records_for("a"), {.expected_keys = many}));

    // Keys and IDs belong to one partition, whose two names are equivalent.
    ASSERT_TRUE(other.create_partitions("p", 2));
    expect_refusal(records_for("p"), {.id = "1"}, Errc::bad_input, "ambiguous");
    expect_refusal(records_for("a"), {.expected_keys = {{"p", "k", Lsn{}}}}, Errc::bad_input, "ambiguous");
    EXPECT_TRUE(writer.append("x", {.topic = "p@0", .id = "1"}));
    EXPECT_EQ(log(), "a1 p1");
}

// A known ID uses no sequence number, so the batches after it need new ones.
TEST_F(SimAtomicClient, AKnownIdSucceedsBetweenOtherAppends) {
    ASSERT_EQ(other.append("x", {.topic = "a", .id = "1"}).first_lsn, Lsn{1});
    ASSERT_EQ(other.append(records_for("ab"), {.id = "2"}).first_lsn, Lsn{2});
    const Record plain{.data = "x", .key = "k"};
    ASSERT_TRUE(writer.submit("x", {.topic = "a", .id = "1"}) && writer.submit(plain, {.topic = "a"}));
    ASSERT_TRUE(writer.submit("y", {.topic = "a", .id = "1"}) && writer.submit(records_for("ab"), {.id = "2"}));
    ASSERT_TRUE(writer.submit("x", {.topic = "b", .id = "1"}));

    std::string outcomes;
    while (writer.pending_appends() > 0) {
        for (const AppendResult& result : writer.poll(std::chrono::seconds(1))) {
            outcomes += result ? std::to_string(raw(result.first_lsn.value_or(Lsn{}))) : "refused";
            outcomes += result.is_repeated ? " again," : ",";
            EXPECT_TRUE(result ? result.is_repeated != result.id.has_value()
                               : result.error->reason == Reason::id_reused);
        }
    }
    EXPECT_EQ(outcomes, "1 again,4,refused,2 again,5,");
    EXPECT_EQ(log(), "a1 a2 b1 a3 b2");
}

TEST_F(SimAtomicClient, ALostAttemptWithAnIdIsRepeatedOnlyIfAnotherAppendCameFirst) {
    ASSERT_TRUE(writer.append(records_for("a")));
    ASSERT_TRUE(other.append(records_for("a"), {.id = "known"}));
    const uint32_t old_leader = leader();
    network.block_link(old_leader, kWriterHost, true);
    ASSERT_TRUE(writer.submit(records_for("a"), {.id = "new"}) && writer.submit(records_for("a"), {.id = "known"}));
    ASSERT_TRUE(writer.poll(std::chrono::milliseconds(100)).empty());
    ASSERT_EQ(log(), "a1 a2 a3");
    cluster.kill(old_leader);

    std::vector<AppendResult> results;
    while (writer.pending_appends() > 0)
        for (const AppendResult& result : writer.poll(std::chrono::seconds(1))) results.push_back(result);
    EXPECT_TRUE(results.at(0).first_lsn == Lsn{3} && !results.at(0).is_repeated);
    EXPECT_TRUE(results.at(1).first_lsn == Lsn{2} && results.at(1).is_repeated);
    EXPECT_EQ(writer.append(records_for("a")).first_lsn, Lsn{4});
}

TEST(SimAtomicClientBelowLevel, KeyConditionsAndIdsNameTheRaise) {
    AtomicWorld world(5);
    for (const AppendOptions& options :
         {AppendOptions{.expected_keys = {{"a", "k", Lsn{}}}}, AppendOptions{.id = "1"}}) {
        const Error cause = world.writer.append(records_for("a"), options).error.value_or(Error{});
        EXPECT_TRUE(cause.code == Errc::too_new && cause.hint == "raftctl feature raise") << cause.message;
    }
    EXPECT_EQ(world.log(), "");
}

TEST(SimAtomicClientBelowLevel, OnlyOneTopicWorks) {
    AtomicWorld world(kAtomicAppendLevel - 1);
    const AppendResult result = world.writer.append(records_for("ab"));
    ASSERT_EQ(result.outcome, Outcome::refused);
    EXPECT_EQ(result.error->code, Errc::too_new);
    EXPECT_EQ(result.error->hint, "raftctl feature raise");

    // One topic is an ordinary request, however its records and its condition name it.
    Batch batch = records_for("a");
    batch.add("x");
    batch.add_to(world.other.topic("a").value().scope(), "x");
    EXPECT_TRUE(world.writer.append(batch, {.topic = "a", .expected_positions = {{"a", Position{1}}}}));
    EXPECT_EQ(world.log(), "a1 a2 a3");
}

}  // namespace
}  // namespace raftd::sim
