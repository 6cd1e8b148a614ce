// Tests topic names, the entry fields for topics and metadata, and the topic table. A wrong table would send a batch to
// another topic or assign a position twice.
#include "state/topic_table.h"

#include <gtest/gtest.h>

#include <map>

#include "base/codec.h"
#include "base/random.h"
#include "base/record_metadata.h"
#include "state/state_format.h"

namespace raftd::snapshot {
namespace {

TEST(TopicNames, ErrorNamesViolatedRule) {
    for (const std::string& name :
         std::vector<std::string>{"a", "Az09._-:/", "_a", "a__", "..a", std::string(255, 'x')})
        EXPECT_TRUE(check_topic_name(name)) << name;
    const std::pair<std::string, const char*> invalid[] = {{"", "empty"},
                                                           {std::string(256, 'x'), "256 bytes"},
                                                           {"a b", "` `"},
                                                           {"a*", "`*`"},
                                                           {"caf\xc3\xa9", "byte 0xc3"},
                                                           {std::string("a\0b", 3), "byte 0x00"},
                                                           {"a\x1b", "byte 0x1b"},
                                                           {".", "only dots"},
                                                           {"...", "only dots"},
                                                           {"__all", "reserved"},
                                                           {"__all:1", "reserved"}};
    for (const auto& [name, rule] : invalid) {
        const Result<void> checked = check_topic_name(name);
        ASSERT_FALSE(checked) << name;
        EXPECT_EQ(checked.error().code, Errc::bad_input);
        EXPECT_NE(checked.error().message.find(rule), std::string::npos) << checked.error().message;
    }
}

TEST(TopicEntries, OnlyBatchesHaveTopicsAndMetadata) {
    const std::array<std::byte, 4> body{};
    const auto is_valid = [&](EntryKind kind, uint16_t flags, uint64_t topic, uint64_t position) {
        EntryHeader header = make_batch_header(kind == EntryKind::batch ? 1 : 0, body);
        header.kind = kind, header.flags = flags, header.topic = TopicId{topic}, header.position = Position{position};
        return check_header_format(header) == EntryError::none;
    };
    EXPECT_TRUE(is_valid(EntryKind::batch, kEntryHasMetadata, 2048, 1));
    EXPECT_TRUE(is_valid(EntryKind::command, 0, 0, 0));
    EXPECT_FALSE(is_valid(EntryKind::batch, 2, 0, 0));
    EXPECT_FALSE(is_valid(EntryKind::batch, 0, 0, 1));
    EXPECT_FALSE(is_valid(EntryKind::command, 0, 2048, 1));
    EXPECT_FALSE(is_valid(EntryKind::command, kEntryHasMetadata, 0, 0));
}

// Members store any block, so readers must not trust its lengths.
TEST(TopicEntries, MetadataBlockIsOpaqueToMembersAndCheckedByReaders) {
    const std::string records("\1\0\0\0\2\0\0\0abc", 11), block("\7\0\0\0\0\0\0\0\0\3key", 13);
    const auto header_of = [](const std::string& body, uint16_t flags) {
        EntryHeader header = make_batch_header(2, as_bytes(body));
        header.flags = flags;
        return header;
    };
    const std::string body = records + block;
    EXPECT_EQ(check_body(header_of(body, 0), as_bytes(body)), EntryError::invalid_records);
    EXPECT_EQ(check_body(header_of(records, kEntryHasMetadata), as_bytes(records)), EntryError::invalid_records);
    EXPECT_FALSE(MetadataReader::open(header_of(records, 0), as_bytes(records)));
    auto items = MetadataReader::open(header_of(body, kEntryHasMetadata), as_bytes(body));
    ASSERT_TRUE(items);
    EXPECT_EQ(items->base_time_ms(), 7);
    EXPECT_EQ(as_text(*items->next()), "");
    EXPECT_EQ(as_text(*items->next()), "key");
    EXPECT_FALSE(items->next());
    for (const std::string& malformed : {records + "x", records + block.substr(0, 10), body + "x"}) {
        const EntryHeader header = header_of(malformed, kEntryHasMetadata);
        EXPECT_EQ(check_body(header, as_bytes(malformed)), EntryError::none);
        EXPECT_FALSE(MetadataReader::open(header, as_bytes(malformed)));
    }
}

using TopicModel = std::map<std::string, state::TopicRecord>;

void expect_table_matches(const state::TopicTable& table, const TopicModel& model) {
    ASSERT_EQ(table.size(), model.size());
    uint64_t rank = 0, name_bytes = 0;
    for (const auto& [name, record] : model) {
        ASSERT_TRUE(table.find(name) != nullptr && *table.find(name) == record) << name;
        ASSERT_EQ(table.find(record.id), table.find(name));
        ASSERT_EQ(table.name_of(record.id), name);
        ASSERT_EQ(table.rank_of(name), rank);
        ASSERT_EQ(table.at_rank(rank++).name, name);
        name_bytes += name.size();
    }
    EXPECT_EQ(table.name_bytes(), name_bytes);
}

TEST(TopicTable, MatchesModelAndSurvivesEncoding) {
    Random random(3);
    state::TopicTable table;
    TopicModel model;
    for (Index index{1}; index <= Index{60}; ++index) {
        std::vector<state::NamedTopic> added;
        for (uint64_t left = random.below(80); left > 0; --left) {
            const state::TopicRecord record{make_topic_id(index, added.size())};
            const auto [topic, is_new] = model.emplace(std::to_string(random.below(3000)), record);
            if (is_new) added.push_back({record, topic->first});
        }
        table.add(added);
        std::vector<TopicId> removed{TopicId{1}};  // an unknown ID is ignored
        for (auto& [name, record] : model) {
            if (random.chance(0.02)) removed.push_back(record.id);
            if (!random.chance(0.05)) continue;
            EXPECT_FALSE(table.add_batch(record.id, record.next_position + 1, 3, index));
            EXPECT_TRUE(table.add_batch(record.id, record.next_position, 3, index));
            record = {record.id, record.next_position + 3, index};
        }
        std::ranges::sort(removed);
        table.remove(removed);
        std::erase_if(model, [&](const auto& item) { return std::ranges::binary_search(removed, item.second.id); });
        for (TopicId id : removed)
            EXPECT_TRUE(!table.find(id) && table.name_of(id).empty() && !table.add_batch(id, Position{1}, 1, index));
        ASSERT_NO_FATAL_FAILURE(expect_table_matches(table, model));
    }
    state::TopicTable decoded;
    int blocks = 0;
    table.encode_blocks([&](const std::string& key, const std::string& value) {
        ++blocks;
        EXPECT_TRUE(decoded.decode_block(TopicId{state::parse_state_key(key, state::kTopicKeys).value()}, value));
    });
    EXPECT_GE(blocks, 2);
    expect_table_matches(decoded, model);
    EXPECT_TRUE(decoded.is_consistent(Index{60}));
    EXPECT_FALSE(decoded.is_consistent(Index{59}));
    EXPECT_EQ(decoded.find("missing"), nullptr);
}

// Deleting topics one at a time must not rewrite the table each time. The table also spans many pages here.
TEST(TopicTable, CostOfOneChangeIsLogarithmic) {
    constexpr uint64_t kTopics = 20'000;
    Random random(4);
    state::TopicTable table;
    TopicModel model;
    std::vector<std::string> names;
    uint64_t cost = 0;
    for (TopicId id{1}; raw(id) <= kTopics; ++id) {
        names.push_back(std::to_string(random.next()));
        const state::NamedTopic topic{model[names.back()] = {id}, names.back()};
        cost += table.add({&topic, 1});
    }
    for (; !names.empty(); names.pop_back()) {
        if (names.size() % 9000 == 0) expect_table_matches(table, model);
        std::swap(names[random.below(names.size())], names.back());
        const TopicId id = model.extract(names.back()).mapped().id;
        cost += table.remove({&id, 1});
        ASSERT_LE(table.memory_bytes(), state::TopicTable::memory_bytes_max(table.size(), table.name_bytes()));
    }
    EXPECT_LT(cost / kTopics, 60u);
    EXPECT_EQ(table.find("1"), nullptr);
    EXPECT_EQ(table.rank_of("1"), 0u);
}

std::string encode_topic_block(const std::vector<state::NamedTopic>& topics) {
    ByteWriter block;
    for (const state::NamedTopic& topic : topics) block.put(topic.record), block.put_text(topic.name);
    return std::string(as_text(block.view()));
}

TEST(TopicTable, ExpiryVisitsOnlyTheAgesThatHaveNotReachedItsLsn) {
    state::TopicTable table;
    for (uint64_t i = 1; i <= 100; ++i) {
        const std::string name = std::to_string(i);
        const state::NamedTopic topic{{TopicId{i}}, name, {.policy = {.age_ms = i % 10}}};
        table.add({&topic, 1});
    }
    const auto count_visits = [&](uint64_t age_ms, uint64_t before) {
        int visits = 0;
        table.expire_aged(age_ms, Lsn{before}, [&](TopicId, state::TopicDetails&) { ++visits; });
        return visits;
    };
    EXPECT_EQ(count_visits(4, 20), 40);
    EXPECT_EQ(count_visits(5, 10), 10);
    EXPECT_EQ(count_visits(9, 20), 50);
}

TEST(TopicTable, RejectsInvalidBlocks) {
    const state::NamedTopic first{{TopicId{2048}, Position{5}, Index{7}}, "a"};
    const std::string valid = encode_topic_block({first});
    EXPECT_TRUE(state::TopicTable().decode_block(TopicId{2048}, valid));
    EXPECT_FALSE(state::TopicTable().decode_block(TopicId{2049}, valid)) << "the key must be the first ID";
    EXPECT_FALSE(state::TopicTable().decode_block(TopicId{2048}, valid + "x"));
    for (size_t size = 0; size < valid.size(); ++size)
        EXPECT_FALSE(state::TopicTable().decode_block(TopicId{2048}, valid.substr(0, size))) << size;
    const state::NamedTopic invalid[] = {
        {{TopicId{2048}, Position{1}, Index{}}, "b"},  {{TopicId{2047}, Position{1}, Index{}}, "b"},
        {{TopicId{2049}, Position{0}, Index{7}}, "b"}, {{TopicId{2049}, Position{1}, Index{7}}, "b"},
        {{TopicId{2049}, Position{2}, Index{}}, "b"},  {{TopicId{2049}, Position{1}, Index{}}, "b c"}};
    for (const state::NamedTopic& second : invalid)
        EXPECT_FALSE(state::TopicTable().decode_block(TopicId{2048}, encode_topic_block({first, second})))
            << &second - invalid;
    state::TopicTable table;
    ASSERT_TRUE(table.decode_block(TopicId{2048}, valid));
    EXPECT_FALSE(table.is_consistent(Index{6}));
    ASSERT_TRUE(table.decode_block(TopicId{2049}, encode_topic_block({{{TopicId{2049}, Position{1}, Index{}}, "a"}})));
    EXPECT_FALSE(table.is_consistent(Index{7})) << "two topics have the same name";
    EXPECT_FALSE(table.decode_block(TopicId{2048}, valid)) << "blocks must be in order";
}

}  // namespace
}  // namespace raftd::snapshot
