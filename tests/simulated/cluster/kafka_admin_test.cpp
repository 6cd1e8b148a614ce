// Tests the requests of Kafka's admin tools against simulated members. Without these tests, a tool could be told that
// a topic is kept or compacted when it is not, or a change could reach only some partitions.
#include "base/kafka_numbers.h"
#include "tests/simulated/cluster/kafka_fixture.h"

namespace raftd::gateway::kafka {
namespace {

using enum ErrorCode;
using Operation = ConfigEdit::Operation;

struct SimKafkaAdmin : testing::Test, KafkaWorld {
    void set_policy(uint64_t records, uint64_t bytes) {
        pb::Request request;
        request.mutable_change_retention()->set_records(records);
        request.mutable_change_retention()->set_bytes(bytes);
        administer(request);
    }
    void add_rule(const std::string& pattern, uint64_t age_ms, uint64_t tombstone_ms = 0) {
        pb::Request request;
        request.mutable_change_rule()->set_pattern(pattern);
        request.mutable_change_rule()->set_age_ms(age_ms);
        request.mutable_change_rule()->set_tombstone_ms(tombstone_ms);
        administer(request);
    }
    void trim_log(uint64_t before) {
        pb::Request request;
        request.mutable_trim()->set_before(before);
        administer(request);
    }
    /// Returns the settings of `topic` whose names start with `prefix`. A `*` marks those that are set for the topic.
    std::string describe(const std::string& topic, std::string_view prefix) {
        std::string text;
        const DescribeConfigsResponse response = client.call(kDescribeConfigs, {{{.name = topic}}});
        for (const ConfigEntry& entry : response.results.at(0).configs)
            if (entry.name.starts_with(prefix))
                text += fmt::format("{}{}={}{}", text.empty() ? "" : " ", entry.name, entry.value,
                                    entry.source == ConfigSource::topic ? "*" : "");
        return text;
    }
    ErrorCode alter(const std::string& topic, const std::vector<ConfigEdit>& edits, bool only_validates = false) {
        const AlteredConfigs result =
            client.call(kIncrementalAlterConfigs, {{{ResourceType::topic, topic, edits}}, only_validates})
                .results.at(0);
        EXPECT_EQ(result.error_message.has_value(), result.error != none);
        return result.error;
    }
    ErrorCode grow(const CreatePartitionsRequest::Topic& topic, bool only_validates = false) {
        return client.call(kCreatePartitions, {{topic}, only_validates}).results.at(0).error;
    }
    DeleteRecordsResponse::Partition trim(const std::string& topic, int64_t offset, int32_t index = 0) {
        return TestClient::only(client.call(kDeleteRecords, {{{topic, {{index, offset}}}}}));
    }
    state::TopicSettings stored(const std::string& name) {
        const state::TopicTable& topics = state(leader()).topics();
        return topics.describe(topics.find(name)->id)->details.settings;
    }
    TestClient client = connect();
};

TEST_F(SimKafkaAdmin, SettingsAreStoredForAllPartitionsAndDeletedWithTheTopic) {
    const std::vector<ConfigValue> configs{
        {"cleanup.policy", "delete, compact"}, {"retention.ms", "86400001"},  {"delete.retention.ms", "7"},
        {"min.compaction.lag.ms", "9"},        {"segment.bytes", "52428800"}, {"message.timestamp.type", "CreateTime"}};
    for (const bool only_validates : {true, false}) {
        const CreatedTopic created =
            client.call(kCreateTopics, {{{"u", 2, {}, configs}}, only_validates}).results.at(0);
        EXPECT_EQ(std::tuple(created.error, created.partition_count, created.replication_factor),
                  std::tuple(none, 2, 3));
        EXPECT_EQ(created.configs.at(0).entry.value, "delete,compact");
    }
    EXPECT_EQ(describe("u", "retention.ms"), "retention.ms=86400001*");
    EXPECT_EQ(describe("u", "min."), "min.compaction.lag.ms=9* min.insync.replicas=2 min.cleanable.dirty.ratio=0.5");
    EXPECT_EQ(grow({"u", 3}), none);
    using Cleanup = state::TopicSettings::Cleanup;
    EXPECT_EQ(stored("u:2"), (state::TopicSettings{86'400'001, 7, 9, Cleanup::compact_and_delete}));
    // AlterConfigs resets the settings that it does not name.
    EXPECT_EQ(client.call(kAlterConfigs, {{{.name = "u", .configs = {{"retention.ms", "-1"}}}}}).results.at(0).error,
              none);
    EXPECT_EQ(stored("u:2"), state::TopicSettings{UINT64_MAX});
    EXPECT_EQ(describe("u", "retention.ms"), "retention.ms=-1*");
    EXPECT_EQ(client.call(kDeleteTopics, {{"u"}}).results.at(0).error, none);
    EXPECT_EQ(client.create({"u"}), none);
    EXPECT_EQ(stored("u"), state::TopicSettings{});
}

// A partition that outlives its topic keeps its settings, and would delete records that the new topic promises to keep.
TEST_F(SimKafkaAdmin, RemainingPartitionDoesNotJoinANewTopicUnnoticed) {
    EXPECT_EQ(client.create({"u", 2, {}, {{"retention.ms", "1000"}}}), none);
    pb::Request deletion;
    deletion.mutable_delete_topics()->add_topics()->set_id(raw(state(leader()).topics().find("u")->id));
    administer(deletion);
    for (const int32_t count : {1, 2}) EXPECT_EQ(client.create({"u", count}), topic_already_exists) << count;
    pb::Request creation;  // not exclusive, like an automatic creation
    creation.mutable_create_topics()->add_names("u");
    creation.mutable_create_topics()->set_creates_partitions(true);
    administer(creation);
    EXPECT_EQ(describe("u", "retention."), "");
    EXPECT_EQ(alter("u", {{"retention.ms", "-1"}}), none);
    EXPECT_EQ(describe("u", "retention.ms"), "retention.ms=-1*");
    EXPECT_EQ(stored("u:1"), state::TopicSettings{UINT64_MAX});
}

TEST_F(SimKafkaAdmin, IncrementalChangesAreAtomicAndWriteOnlyWhatIsNew) {
    EXPECT_EQ(alter("t", {{"cleanup.policy", "compact", Operation::append}, {"retention.ms", "5"}}), none);
    EXPECT_EQ(describe("t", "cleanup"), "cleanup.policy=compact,delete*");
    EXPECT_EQ(alter("t", {{"cleanup.policy", "delete", Operation::subtract}}), none);
    EXPECT_EQ(describe("t", "cleanup"), "cleanup.policy=compact*");
    const Index applied = state(leader()).applied();
    const std::pair<ConfigEdit, ErrorCode> kRefused[] = {{{"cleanup.policy", "shred"}, invalid_config},
                                                         {{"retention.ms", "1", Operation::append}, invalid_config},
                                                         {{"retention.ms", "-2"}, invalid_config},
                                                         {{"delete.retention.ms", "-1"}, invalid_config},
                                                         {{"segment.bytes", "1G"}, invalid_config},
                                                         {{"message.timestamp.type", "LogAppendTime"}, invalid_config},
                                                         {{"no.such.setting", {}, Operation::remove}, invalid_config},
                                                         {{"retention.ms"}, invalid_request},
                                                         {{"retention.ms", "1", Operation{4}}, invalid_request}};
    for (const auto& [edit, error] : kRefused)
        EXPECT_EQ(alter("t", {{"retention.bytes", "6"}, edit}), error) << edit.name;
    EXPECT_EQ(alter("t", {{"cleanup.policy", {}, Operation::remove}, {"cleanup.policy", "delete", Operation::append}}),
              invalid_request);
    EXPECT_EQ(alter("t", {{"retention.ms", "6"}, {"retention.ms", "7"}}), invalid_request);
    EXPECT_EQ(alter("t", {{"retention.ms", "6"}}, true), none);
    EXPECT_EQ(alter("t", {{"retention.ms", "5"}, {"flush.ms", {}, Operation::remove}}), none);
    EXPECT_EQ(alter("missing", {}), unknown_topic_or_partition);
    EXPECT_EQ(alter("__all", {}), invalid_topic);
    EXPECT_EQ(client.call(kAlterConfigs, {{{ResourceType::broker, "1", {}}}}).results.at(0).error, invalid_request);
    EXPECT_EQ(state(leader()).applied(), applied);
    EXPECT_EQ(alter("t", {{"cleanup.policy", {}, Operation::remove}}), none);
    EXPECT_EQ(stored("t:1"), state::TopicSettings{5});
}

TEST_F(SimKafkaAdmin, AnEmptyCleanupPolicyKeepsEverything) {
    EXPECT_EQ(alter("t", {{"cleanup.policy", ""}, {"retention.ms", "5"}}), none);
    EXPECT_EQ(describe("t", "cleanup") + describe("t", "retention.ms"), "cleanup.policy=*retention.ms=5*");
    const state::TopicTable& topics = state(leader()).topics();
    EXPECT_EQ(topics.describe(topics.find("t")->id)->details.policy, state::TopicPolicy{UINT64_MAX});
}

// A member of the previous release would apply the default policy instead, and delete records.
TEST(SimKafkaLevels, AnEmptyCleanupPolicyIsRefusedBelowItsLevel) {
    sim::ClusterOptions options;
    options.feature_level = state::kNoCleanupLevel - 1;
    KafkaWorld world(1, options);
    TestClient client = world.connect();
    const CreateTopicsRequest creation{{{"u", 1, {}, {{"cleanup.policy", ""}}}}};
    const std::vector<ConfigEdit> edits{{"cleanup.policy", ""}};
    for (const auto& message :
         {client.call(kCreateTopics, creation).results.at(0).error_message,
          client.call(kIncrementalAlterConfigs, {{{ResourceType::topic, "t", edits}}}).results.at(0).error_message})
        EXPECT_NE(message.value_or("").find("feature raise"), std::string::npos) << message.value_or("");
    EXPECT_EQ(world.state(world.leader()).topics().find("u"), nullptr);
}

TEST_F(SimKafkaAdmin, DescribeConfigsReportsThePolicyInForce) {
    set_policy(100, 1u << 30);
    EXPECT_EQ(describe("t", "ret") + describe("t", "raftd"),
              "raftd.retention.bytes=1073741824 raftd.retention.records=100");
    EXPECT_EQ(alter("t", {{"retention.bytes", "5000"}}), none);
    EXPECT_EQ(describe("t", "ret"), "retention.bytes=5000*");
    EXPECT_EQ(stored("t:1").retention_bytes, 5000u);
    EXPECT_EQ(client.create({.name = "u", .configs = {{"retention.bytes", "-1"}, {"retention.ms", "1000"}}}), none);
    add_rule("*", 7000);
    EXPECT_EQ(describe("t", "ret"), "retention.bytes=5000* retention.ms=7000");
    EXPECT_EQ(describe("u", "ret"), "retention.bytes=-1* retention.ms=1000*");
    EXPECT_EQ(alter("u", {{"cleanup.policy", "compact"}}), none);
    EXPECT_EQ(describe("u", "retention.ms") + describe("u", "cleanup"), "retention.ms=1000*cleanup.policy=compact*");
    add_rule("t", 0, 3000);
    EXPECT_EQ(describe("t", "cleanup") + describe("t", "delete"), "cleanup.policy=compactdelete.retention.ms=3000");
    EXPECT_EQ(describe("t", "ret"), "retention.bytes=-1 retention.ms=-1");
}

TEST_F(SimKafkaAdmin, RepeatingADescriptionChangesNothing) {
    const auto repeat = [&] {
        AlterConfigsRequest request{{{.name = "t", .configs = {}}}};
        const DescribeConfigsResponse described = client.call(kDescribeConfigs, {{{.name = "t"}}});
        for (const ConfigEntry& entry : described.results.at(0).configs)
            request.resources[0].configs.push_back({entry.name, entry.value});
        const state::TopicSettings before = stored("t");
        EXPECT_EQ(client.call(kAlterConfigs, request).results.at(0).error, none);
        EXPECT_EQ(stored("t"), before);
    };
    repeat();
    set_policy(100, 1u << 30);
    repeat();
    EXPECT_EQ(alter("t", {{"retention.ms", "5000"}}), none);
    add_rule("t", 0, 3000);
    repeat();
}

TEST_F(SimKafkaAdmin, SettingsThatContradictAnExactRuleAreRefused) {
    for (const char* topic : {"t", "u"}) add_rule(topic, 5000);
    for (const bool only_validates : {true, false}) {
        const std::vector<ConfigValue> configs{{"retention.ms", "6000"}};
        const CreatedTopic created =
            client.call(kCreateTopics, {{{"u", 1, {}, configs}}, only_validates}).results.at(0);
        EXPECT_EQ(created.error, policy_violation);
        EXPECT_NE(created.error_message.value_or("").find("rule"), std::string::npos);
        EXPECT_EQ(alter("t", {{"retention.ms", "6000"}}, only_validates), policy_violation);
        const AlterConfigsRequest replacement{{{.name = "t", .configs = configs}}, only_validates};
        EXPECT_EQ(client.call(kAlterConfigs, replacement).results.at(0).error, policy_violation);
        EXPECT_EQ(stored("t"), state::TopicSettings{});
        EXPECT_EQ(alter("t", {{"retention.ms", "5000"}}, only_validates), none);
    }
    EXPECT_EQ(describe("t", "retention.ms"), "retention.ms=5000*");
}

TEST_F(SimKafkaAdmin, RecordsExpireWithoutATrimOfTheLog) {
    EXPECT_EQ(alter("t", {{"retention.ms", "1000"}}), none);
    EXPECT_EQ(client.produce("t", make_batch({"a", "b"})).error, none);
    for (int round = 0; round < 120 && client.list_offset("t", ListOffsetsRequest::kEarliest).offset == 0; ++round)
        run_for(seconds(1));
    EXPECT_EQ(client.list_offset("t", ListOffsetsRequest::kEarliest).offset, 2);
    EXPECT_EQ(client.fetch("t", 1).error, offset_out_of_range);
    EXPECT_EQ(client.fetch("t", 2).log_start_offset, 2);
    EXPECT_EQ(client.list_offset("__all", ListOffsetsRequest::kEarliest).offset, 0);
}

TEST_F(SimKafkaAdmin, FetchReportsTheStartUnlessOnlyAnLsnHasMovedIt) {
    const auto fetch_start = [this] { return connect().fetch("t", 5).log_start_offset; };
    EXPECT_EQ(client.produce("t", make_batch({"a", "b", "c", "d", "e", "f"})).error, none);
    EXPECT_EQ(trim("t", 1).error, none);
    EXPECT_EQ(fetch_start(), 1);
    trim_log(4);
    EXPECT_EQ(fetch_start(), kNoOffset);
    EXPECT_EQ(trim("t", 2).low_watermark, 3);
    EXPECT_EQ(fetch_start(), kNoOffset);
    EXPECT_EQ(trim("t", 4).error, none);
    EXPECT_EQ(fetch_start(), 4);
    trim_log(6);
    add_rule("t", 0);  // The trim point no longer applies, but the record stays dead.
    EXPECT_EQ(client.list_offset("t", ListOffsetsRequest::kEarliest).offset, 5);
}

TEST_F(SimKafkaAdmin, SearchForTheGreatestTimestampIsRefused) {
    EXPECT_EQ(client.list_offset("t", -3).error, unsupported_version);
}

TEST_F(SimKafkaAdmin, PartitionsCanOnlyBeAdded) {
    for (const int32_t count : {-1, 2, 1025}) EXPECT_EQ(grow({"t", count}), invalid_partitions);
    EXPECT_EQ(grow({"t", 4, std::vector<CreatePartitionsRequest::Assignment>(2)}), invalid_replica_assignment);
    EXPECT_EQ(grow({"missing", 2}), unknown_topic_or_partition);
    EXPECT_EQ(grow({"__all", 2}), invalid_topic);
    EXPECT_EQ(grow({"t", 5}, true), none);
    EXPECT_EQ(grow({"t", 4}), none);
    EXPECT_EQ(client.describe("t").partitions.size(), 4u);
}

TEST_F(SimKafkaAdmin, PartitionsCanBeAddedAfterARuleThatContradictsTheSettings) {
    EXPECT_EQ(alter("t", {{"retention.ms", "6000"}}), none);
    add_rule("t", 5000);
    for (const bool only_validates : {true, false}) EXPECT_EQ(grow({"t", 3}, only_validates), none);
    EXPECT_EQ(stored("t:2"), state::TopicSettings{6000});
}

// Each request looks the topic up before it changes the topic. Partitions without partition 0 would be invisible, and
// would keep Kafka clients from creating the topic again.
TEST_F(SimKafkaAdmin, AddingPartitionsDuringADeletionLeavesAllOrNone) {
    TestClient deleter = connect(1);
    std::set<size_t> counts;
    for (int delay = -20; delay <= 20; ++delay) {
        const std::string name = fmt::format("race{}", delay);
        ASSERT_EQ(client.create({name, 2, {}, {{"retention.ms", "7"}}}), none);
        const size_t others = state(leader()).topics().size() - 2;
        if (delay < 0) deleter.send(kDeleteTopics, {{name}});
        run_for(microseconds(100) * std::max(-delay, 0));
        client.send(kCreatePartitions, {{{name, 4}}});
        run_for(microseconds(100) * std::max(delay, 0));
        if (delay >= 0) deleter.send(kDeleteTopics, {{name}});
        client.receive(kCreatePartitions);
        EXPECT_EQ(deleter.receive(kDeleteTopics).results.at(0).error, none);
        const size_t count = client.describe(name).partitions.size();
        ASSERT_EQ(state(leader()).topics().size() - others, count) << delay;
        if (count != 0) {
            EXPECT_EQ(stored(name), state::TopicSettings{7});
        }
        counts.insert(count);
    }
    EXPECT_EQ(counts, (std::set<size_t>{0, 4}));
}

// The gateway repeats the request, and the next leader finds the topic that the first attempt has created.
TEST_F(SimKafkaAdmin, CreationDuringAFailoverDoesNotReportAnExistingTopic) {
    const uint32_t first = leader();
    client.send(kCreateTopics, {{{"u"}}});
    for (int step = 0; step < 100'000 && state(first).topics().find("u") == nullptr; ++step) run_for(microseconds(10));
    block_responses(first, 0, true);
    cluster.kill(first);
    EXPECT_EQ(client.receive(kCreateTopics).results.at(0).error, request_timed_out);
    EXPECT_EQ(client.create({"u"}), topic_already_exists);
}

TEST_F(SimKafkaAdmin, LargeRequestsGetTheSettingsOfEveryTopic) {
    CreateTopicsRequest creation{.only_validates = true};
    creation.topics.resize(1100, {"u"});
    EXPECT_FALSE(client.call(kCreateTopics, creation).results.at(1099).configs.empty());
    DescribeConfigsRequest request;
    for (int index = 0; index < 3000; ++index) request.resources.push_back({.name = fmt::format("t{}", index)});
    request.resources.push_back({.name = "t"});
    const DescribeConfigsResponse response = client.call(kDescribeConfigs, request);
    EXPECT_EQ(std::pair(response.results.at(2999).name, response.results[2999].error),
              std::pair(std::string("t2999"), unknown_topic_or_partition));
    EXPECT_EQ(response.results.at(3000).configs.at(0).name, "cleanup.policy");
}

TEST_F(SimKafkaAdmin, OneRequestDescribesAThousandTopics) {
    CreateTopicsRequest creation;
    DescribeConfigsRequest request;
    request.wants_synonyms = true;
    for (int index = 0; index < 1000; ++index) {
        const std::string name = fmt::format("t{}", index);
        creation.topics.push_back({name, 1, {}, {{"segment.ms", "7"}}});
        request.resources.push_back({.name = name});
    }
    EXPECT_EQ(client.call(kCreateTopics, creation).results.at(999).error, none);
    const size_t count = client.call(kDescribeConfigs, {{{.name = "t"}}}).results.at(0).configs.size();
    const DescribeConfigsResponse response = client.call(kDescribeConfigs, request);
    ASSERT_EQ(response.results.size(), 1000u);
    for (const DescribedConfigs& result : response.results) ASSERT_EQ(result.configs.size(), count) << result.name;
}

TEST_F(SimKafkaAdmin, SettingsBeyondTheLimitOfAResponseAreRefused) {
    DescribeConfigsRequest request;
    request.resources.resize(12'000, {.name = "t"});
    const DescribeConfigsResponse response = client.call(kDescribeConfigs, request);
    EXPECT_EQ(response.results.at(8000).error, none);
    EXPECT_EQ(response.results.at(11'999).error, invalid_request);
    EXPECT_TRUE(response.results[11'999].configs.empty());
}

TEST_F(SimKafkaAdmin, DeleteRecordsReportsWhatATrimOfTheLogHasRemoved) {
    for (const char* value : {"a", "b", "c", "d", "e"}) EXPECT_EQ(client.produce("t", make_batch({value})).error, none);
    trim_log(4);
    ASSERT_EQ(client.list_offset("t", ListOffsetsRequest::kEarliest).offset, 3);
    for (const int64_t offset : {0, 1, 3, 4, 5}) EXPECT_EQ(trim("t", offset).low_watermark, std::max(offset, 3L));
    EXPECT_EQ(gateways[0]->used(Resource::download_bytes), 0u);
}

TEST_F(SimKafkaAdmin, DeleteRecordsTrimsOnePartition) {
    for (const int32_t index : {0, 1}) EXPECT_EQ(client.produce("t", make_batch({"a", "b", "c"}), index).error, none);
    EXPECT_EQ(trim("t", 2).low_watermark, 2);
    EXPECT_EQ(client.fetch("t", 1).error, offset_out_of_range);
    EXPECT_EQ(client.read("t", 2), Values{"c"});
    const Index applied = state(leader()).applied();
    for (const int64_t offset : {0, 2}) EXPECT_EQ(trim("t", offset).low_watermark, 2);
    for (const int64_t offset : {-2, 4}) EXPECT_EQ(trim("t", offset).error, offset_out_of_range);
    EXPECT_EQ(trim("t", 0, 2).error, unknown_topic_or_partition);
    EXPECT_EQ(trim("__all", 1).error, invalid_topic);
    EXPECT_EQ(state(leader()).applied(), applied);
    EXPECT_EQ(alter("t", {{"cleanup.policy", "compact"}}), none);
    EXPECT_EQ(trim("t", 3).error, policy_violation);
    EXPECT_EQ(alter("t", {{"cleanup.policy", "compact,delete"}}), none);
    EXPECT_EQ(trim("t", DeleteRecordsRequest::kEnd).low_watermark, 3);
    EXPECT_EQ(client.read("t", 0, 1).size(), 3u);

    const LogDir all = client.call(kDescribeLogDirs, {}).results.at(0);
    EXPECT_GT(all.topics.at(0).partitions.at(1).bytes, all.topics.at(0).partitions.at(0).bytes);
    const LogDir named = client.call(kDescribeLogDirs, {{{{"t", {1, 7}}, {"missing", {0}}}}}).results.at(0);
    ASSERT_EQ(std::pair(named.topics.size(), named.topics.at(0).partitions.size()), (std::pair<size_t, size_t>(1, 1)));
    EXPECT_EQ(named.topics[0].partitions[0].bytes, all.topics[0].partitions[1].bytes);
}

TEST_F(SimKafkaAdmin, OffsetsOfSubscribedTopicsCannotBeDeleted) {
    const auto remove = [&](const std::string& topic) {
        return TestClient::only(client.call(kOffsetDelete, {"g", {{topic, {{0}}}}})).error;
    };
    EXPECT_EQ(client.call(kOffsetDelete, {"g"}).error, group_id_not_found);
    EXPECT_EQ(client.create({"u"}), none);
    for (const char* topic : {"t", "u"}) EXPECT_EQ(client.commit({"g"}, topic, 5), none);
    EXPECT_EQ(client.commit({"idle"}, "t", 5), none);
    JoinGroupRequest join = join_request("g");
    join.protocols[0].bytes.data = std::string("\0\0\0\0\0\1\0\1t", 9);  // subscribes to t
    EXPECT_EQ(client.call(kJoinGroup, join).error, none);
    EXPECT_EQ(std::tuple(remove("t"), remove("u"), remove("v")),
              std::tuple(group_subscribed_to_topic, none, unknown_topic_or_partition));
    EXPECT_EQ(std::pair(client.committed("g", "t").offset, client.committed("g", "u").offset), std::pair(5L, -1L));

    const ListGroupsResponse listed = client.call(kListGroups, {{"stable", "EMPTY"}});
    ASSERT_EQ(listed.groups.size(), 1u);
    EXPECT_EQ(listed.groups[0].name + " " + listed.groups[0].state, "idle Empty");
    join.group = "workers";
    join.protocol_type = "connect";
    EXPECT_EQ(client.call(kJoinGroup, join).error, none);
    EXPECT_EQ(client.call(kOffsetDelete, {"workers"}).error, non_empty_group);
}

// A static member does not leave its group, so tools wait for its session timeout and then delete the group.
TEST_F(SimKafkaAdmin, AGroupCanBeDeletedAsSoonAsItsLastSessionHasExpired) {
    for (int round = 0; round < 3; ++round) {
        EXPECT_EQ(client.commit(join_alone(client, "g"), "t", 1), none);
        run_for(milliseconds(5900));
        EXPECT_EQ(client.call(kDeleteGroups, {{"g"}}).results.at(0).error, non_empty_group);
        run_for(milliseconds(100));
        ASSERT_EQ(client.call(kDeleteGroups, {{"g"}}).results.at(0).error, none);
        run_for(milliseconds(30));  // changes the phase of the coordinator's periodic check
    }
}

// The other tests use the same codec on both sides, so they would not notice a mistake that it makes in both.
TEST(KafkaCodec, FlexibleEncodingMatchesKnownBytes) {
    using namespace std::string_literals;
    const std::string name(200, 'n');
    EXPECT_EQ(encode_request(kMetadata, {Values{name}}, 7).substr(4),
              "\0\3\0\x09\0\0\0\7\0\6tester\0\2\xc9\1"s + name + "\0\1\0\0\0"s);
    const auto decode = [](const std::string& bytes) {
        MetadataRequest request;
        Codec codec = Codec::decoder(bytes, {9, true});
        codec(request);
        return codec.is_valid() && codec.remaining().empty() ? request.topics.value_or(Values{"null"}) : Values();
    };
    EXPECT_EQ(decode("\3\2a\2\7\2xy\x80\1\0\2b\0\1\0\0\0"s), (Values{"a", "b"}));  // with two unknown tags
    EXPECT_EQ(decode("\0\1\0\0\0"s), Values{"null"});
    for (const std::string& bytes : {"\0\1\0\0"s, "\0\1\0\0\1\0\2x"s, "\x80\x80\x80\x80\x80\0\1\0\0\0"s,
                                     "\xff\xff\xff\xff\x0f\1\0\0\0"s, "\0\1\0\0\xff\xff\xff\xff\x0f"s})
        EXPECT_EQ(decode(bytes), Values());
}

}  // namespace
}  // namespace raftd::gateway::kafka
