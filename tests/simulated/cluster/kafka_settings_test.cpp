// Walks the table of Kafka's topic settings against simulated members. Without these tests, a topic could report
// something other than what was set, or than what happens.
#include <fstream>

#include "gateway/kafka/compression.h"
#include "gateway/kafka/topic_config.h"
#include "tests/simulated/cluster/kafka_fixture.h"

namespace raftd::gateway::kafka {
namespace {

using enum ErrorCode;
using Treatment = Setting::Treatment;
using Configs = std::vector<ConfigValue>;

std::string timed_batch(int64_t time_ms) {
    return seal({.base_time_ms = time_ms, .record_count = 1}, encode_records({"v"}));
}

std::string gzip_batch(const std::string& value) {
    return seal({.attributes = static_cast<int16_t>(Compression::gzip), .record_count = 1},
                compress(Compression::gzip, encode_records({value})));
}

std::string tombstone_batch() {
    std::string item;
    RecordMetadata{.is_null = true, .key = "k"}.encode(item);
    RecordBatchWriter writer;
    client::StreamRecord record{};
    record.metadata = as_bytes(item);
    writer.try_add(record, 0, UINT64_MAX);
    return writer.finish();
}

struct SimKafkaSettings : testing::Test, KafkaWorld {
    std::vector<ConfigEntry> describe(const std::string& topic) {
        return other.call(kDescribeConfigs, {{{.name = topic}}, true}).results.at(0).configs;
    }
    Configs description_of(const std::string& topic) {
        Configs configs;
        for (const ConfigEntry& entry : describe(topic)) configs.push_back({entry.name, entry.value});
        return configs;
    }
    /// Returns the settings that are set for `topic`.
    std::string own_settings(const std::string& topic) {
        std::string text;
        for (const ConfigEntry& entry : describe(topic))
            if (entry.source == ConfigSource::topic) text += entry.name + "=" + entry.value + ";";
        return text;
    }
    AlteredConfigs replace(const std::string& topic, const Configs& configs) {
        return client.call(kAlterConfigs, {{{ResourceType::topic, topic, configs}}}).results.at(0);
    }
    ErrorCode set(const std::string& topic, const std::string& name, const std::string& value) {
        return client.call(kIncrementalAlterConfigs, {{{ResourceType::topic, topic, {{name, value}}}}})
            .results.at(0)
            .error;
    }
    state::TopicPolicy policy(const std::string& name) {
        const state::TopicTable& topics = state(leader()).topics();
        return topics.describe(topics.find(name)->id)->details.policy;
    }
    bool loses_first_record(const std::string& topic) {
        const auto has_lost = [&] { return other.list_offset(topic, ListOffsetsRequest::kEarliest).offset > 0; };
        for (int round = 0; round < 120 && !has_lost(); ++round) {
            EXPECT_EQ(other.produce(topic, make_batch({std::string(20'000, 'x')})).error, none);
            run_for(seconds(1));
        }
        return has_lost();
    }
    ErrorCode produce(const std::string& topic, const std::string& batch) {
        return other.produce(topic, batch, 1).error;
    }

    TestClient client = connect(), other = connect(1);  // changes go through one gateway, and are seen at the other
};

/// Returns a value that a setting without an observation does not have by default.
std::string other_value(const Setting& setting) {
    if (!setting.choices.empty()) return std::string(setting.choices.substr(setting.choices.rfind(',') + 1));
    if (setting.type == ConfigType::boolean) return "true";
    if (setting.type == ConfigType::list) return "0:1,1:2";
    if (setting.type == ConfigType::ratio) return "0.01";
    return std::to_string(std::max<int64_t>(setting.min, 1));
}

TEST_F(SimKafkaSettings, EverySettingReadsBackAndTakesEffectOrIsRefused) {
    using Name = const std::string&;
    struct Observation {
        std::string value;
        std::function<bool(Name topic)> has_effect;
    };
    // The tests of cleaning show that the members follow the two times of compaction in a policy.
    const auto compacted_policy = [&](Name topic) {
        EXPECT_EQ(set(topic, "cleanup.policy", "compact"), none);
        EXPECT_EQ(produce(topic, tombstone_batch()), none);
        return policy(topic + ":1");
    };
    const auto fetched_codec = [&](Name topic) {
        EXPECT_EQ(produce(topic, make_batch({std::string(5000, 'x')})), none);
        BatchHeader header;
        const std::string batch = other.fetch(topic, 1, 1).records.data;
        Codec::decoder(batch)(header);
        return static_cast<Compression>(header.attributes & BatchHeader::kCompressionMask);
    };
    const std::map<std::string_view, Observation> observations{
        {"cleanup.policy", {"delete,compact", [&](Name t) { return produce(t, make_batch({"v"})) == invalid_record; }}},
        {"delete.retention.ms", {"7", [&](Name t) { return compacted_policy(t).tombstone_ms == 7; }}},
        {"min.compaction.lag.ms", {"9", [&](Name t) { return compacted_policy(t).lag_ms == 9; }}},
        {"retention.bytes", {"0", [&](Name t) { return loses_first_record(t); }}},
        {"retention.ms", {"0", [&](Name t) { return loses_first_record(t); }}},
        {"compression.type", {"gzip", [&](Name t) { return fetched_codec(t) == Compression::gzip; }}},
        {"max.message.bytes",
         {"100",
          [&](Name t) {
              return produce(t, make_batch({"v"})) == none &&
                     produce(t, make_batch({std::string(50, 'v')})) == message_too_large;
          }}},
        {"max.decompressed.message.bytes",
         {"40",
          [&](Name t) {
              const std::string large(50, 'v');
              return produce(t, gzip_batch("v")) == none && produce(t, make_batch({large})) == none &&
                     produce(t, gzip_batch(large)) == invalid_record;
          }}},
        {"message.timestamp.after.max.ms",
         {"1000",
          [&](Name t) {
              return produce(t, timed_batch(1)) == none && produce(t, timed_batch(INT64_MAX)) == invalid_timestamp;
          }}},
        {"message.timestamp.before.max.ms", {"1000", [&](Name t) {
                                                 return produce(t, timed_batch(INT64_MAX)) == none &&
                                                        produce(t, timed_batch(-2)) == invalid_timestamp;
                                             }}}};
    for (const Setting& setting : all_settings()) {
        const std::string name(setting.name), topic = "with." + name;
        SCOPED_TRACE(name);
        ASSERT_EQ(client.create({topic, 2}), none);
        ASSERT_EQ(produce(topic, make_batch({"fills the caches"})), none);
        const bool is_enforced = setting.treatment == Treatment::enforced;
        ASSERT_EQ(observations.contains(name), is_enforced);
        const std::string value = is_enforced ? observations.at(name).value : other_value(setting);
        const AlteredConfigs result = replace(topic, {{name, value}});
        const bool is_accepted = is_enforced || setting.treatment == Treatment::stored;
        EXPECT_EQ(result.error, is_accepted ? none : invalid_config);
        if (!is_accepted) {
            EXPECT_TRUE(!setting.reason.empty() && result.error_message.value_or("").ends_with(setting.reason));
            EXPECT_NE(result.error_message.value_or("").find("omit it"), std::string::npos);
        }
        const std::string expected = is_accepted ? name + "=" + value + ";" : "";
        EXPECT_EQ(own_settings(topic), expected);
        EXPECT_EQ(replace(topic, description_of(topic)).error, none);
        EXPECT_EQ(own_settings(topic), expected);
        if (is_enforced) {
            run_for(seconds(3));  // for the other gateway's lease
            EXPECT_TRUE(observations.at(name).has_effect(topic));
        }
        EXPECT_EQ(replace(topic, {}).error, none);
        EXPECT_EQ(own_settings(topic), "");
        EXPECT_EQ(produce(topic, make_batch({std::string(50, 'v')})), none);  // a stale cache causes no error
    }
}

TEST_F(SimKafkaSettings, LimitsOfTheLogAreNotTheTopicsAndCanBeRepeated) {
    pb::Request request;
    request.mutable_change_retention()->set_bytes(1u << 30);
    request.mutable_change_retention()->set_records(1000);
    request.mutable_change_retention()->set_age_ms(604'800'000);
    administer(request);
    for (const ConfigEntry& entry : describe("t")) EXPECT_FALSE(entry.name.starts_with("retention.")) << entry.name;
    Configs configs = description_of("t");
    EXPECT_EQ(configs.back().name, "raftd.retention.records");
    EXPECT_EQ(client.create({"copy", 1, {}, configs}), none);
    EXPECT_EQ(own_settings("copy"), "");
    std::ranges::find(configs, "segment.ms", &ConfigValue::name)->value = "5";
    EXPECT_EQ(replace("t", configs).error, none);
    EXPECT_EQ(own_settings("t"), "segment.ms=5;");
    configs.back().value = "1";
    EXPECT_EQ(replace("t", configs).error, invalid_config);
}

TEST_F(SimKafkaSettings, ValuesBeyondTheGuaranteesAreRefused) {
    EXPECT_EQ(set("t", "min.insync.replicas", "2"), none);
    EXPECT_EQ(set("t", "min.insync.replicas", "3"), invalid_config);
    EXPECT_EQ(set("t", "max.message.bytes", "2000000000"), invalid_config);
    EXPECT_EQ(own_settings("t"), "min.insync.replicas=2;");
}

// The first two values can also remain from a time with more voters or a higher batch_bytes_max.
TEST_F(SimKafkaSettings, StoredValuesThatWouldBeRefusedAreNotReported) {
    const Configs defaults = description_of("t");
    const std::map<std::string, std::string> texts{{"min.insync.replicas", "3"},
                                                   {"max.message.bytes", "2000000000"},
                                                   {"compression.type", "brotli"},
                                                   {"message.timestamp.type", "LogAppendTime"},
                                                   {"message.timestamp.before.max.ms", "-1"},
                                                   {"retention.ms", "5"},
                                                   {"raftd.retention.ms", "5"},
                                                   {"segment.ms", "soon"}};
    pb::Request request;
    pb::ChangeSettings& change = *request.mutable_change_settings();
    change.set_topic(raw(state(leader()).topics().find("t")->id));
    for (const auto& [name, value] : texts) {
        pb::TopicSettings::Text& text = *change.mutable_settings()->add_texts();
        text.set_name(name);
        text.set_value(value);
    }
    administer(request);
    EXPECT_EQ(own_settings("t"), "");
    EXPECT_TRUE(std::ranges::equal(description_of("t"), defaults, {}, &ConfigValue::value, &ConfigValue::value));
    EXPECT_EQ(produce("t", make_batch({"v"})), none);
    EXPECT_EQ(replace("t", description_of("t")).error, none);
    EXPECT_EQ(set("t", "segment.ms", "5"), none);
    EXPECT_EQ(set("t", "min.insync.replicas", "3"), invalid_config);
}

TEST_F(SimKafkaSettings, ReplicationFactorIsThatOfTheCreation) {
    for (const int factor : {-1, 1, 2, 5}) {
        const std::string name = fmt::format("r{}", factor);
        const size_t expected = factor < 0 ? 3 : static_cast<size_t>(factor);
        ASSERT_EQ(client.create({.name = name, .replication_factor = static_cast<int16_t>(factor)}), none);
        ASSERT_EQ(client.call(kCreatePartitions, {{{name, 2}}}).results.at(0).error, none);
        const std::vector<int32_t> replicas = other.describe(name).partitions.at(1).replicas;
        EXPECT_EQ(std::pair(replicas.size(), std::set(replicas.begin(), replicas.end()).size()),
                  std::pair(expected, expected));
        // What is stored does not depend on later members.
        const state::TopicTable& topics = state(leader()).topics();
        EXPECT_EQ(size_t{topics.describe(topics.find(name + ":1")->id)->details.replication_factor}, expected);
    }
    EXPECT_EQ(client.create({.name = "u", .replication_factor = 0}), invalid_replication_factor);
    EXPECT_EQ(client.create({.name = "u", .replication_factor = 10}), invalid_replication_factor);
    EXPECT_EQ(client.create({"u", -1, {{0, {1}}}}), invalid_replica_assignment);
}

TEST(KafkaSettings, RefusalOfALargeBatchNamesTheExceededLimit) {
    const client::Limits limits{.record_bytes_max = 100, .batch_bytes_max = 400};
    EXPECT_EQ(decode_batch(make_batch({std::string(200, 'v')}), limits).failure.message.value_or(""),
              "a value of 200 bytes exceeds record_bytes_max (100), which max.message.bytes does not raise");
    const std::string value(100, 'v');
    EXPECT_EQ(decode_batch(make_batch({value, value, value, value, value}), limits).failure.message.value_or(""),
              "the uncompressed batch exceeds batch_bytes_max (400)");
}

TEST(KafkaSettings, ReferenceListsEverySettingInItsClass) {
    constexpr const char* kClasses[] = {"enforced", "stored", "refused", "read-only"};
    std::multiset<std::string> expected, documented;
    for (const Setting& setting : all_settings())
        expected.insert(fmt::format("{} {}", kClasses[static_cast<size_t>(setting.treatment)], setting.name));
    std::ifstream page(RAFTD_SOURCE_DIR "/docs/guides/kafka.md");
    for (std::string line; std::getline(page, line);)
        for (const char* kind : kClasses) {
            const size_t end = line.find(fmt::format("` | {} |", kind));
            if (end == line.npos) continue;
            for (size_t open = line.find('`'); open < end;) {
                const size_t close = line.find('`', open + 1);
                documented.insert(fmt::format("{} {}", kind, line.substr(open + 1, close - open - 1)));
                open = line.find('`', close + 1);
            }
        }
    EXPECT_EQ(documented, expected);
}

}  // namespace
}  // namespace raftd::gateway::kafka
