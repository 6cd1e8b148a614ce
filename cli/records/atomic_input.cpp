#include "cli/records/atomic_input.h"

#include <algorithm>
#include <charconv>
#include <utility>

#include "base/atomic_append.h"
#include "base/format.h"
#include "cli/records/topic_scope.h"
#include "client/part_encoder.h"
#include "client/session/topic_resolver.h"

namespace raftd::cli {

Result<ExpectedPosition> parse_expected_position(const std::string& text) {
    const Error invalid =
        error(Errc::bad_input, fmt::format("--expect {}: expected TOPIC=POSITION, with a position of at least 1", text),
              "give the topic's next position, which is 1 for a new topic");
    const size_t equals = text.rfind('=');
    if (equals == std::string::npos) return invalid;

    uint64_t position = 0;
    const char* end = text.data() + text.size();
    const auto [parsed_end, parse_error] = std::from_chars(text.data() + equals + 1, end, position);
    if (parse_error != std::errc() || parsed_end != end || position == 0) return invalid;

    const std::string name = text.substr(0, equals);
    if (const Result<void> valid = check_topic_text(name); !valid)
        return with_prefix(fmt::format("--expect {}: ", text), valid.error());
    return ExpectedPosition{name, Position{position}};
}

Result<void> AtomicInput::add(const DecodedRecord& line) {
    if (line.expected_key_lsn) TRY_VOID(add_key_condition(line));
    if (line.is_condition()) return add_condition({line.topic, line.topic_id}, line.expected_position);

    // The exact limit depends on the number of topics, so prepare() checks it. This check bounds the memory.
    bytes_ += body_bytes_for(1, line.data.size()) + line.metadata.size();
    if (!records_.empty() && bytes_ > limits_.batch_bytes_max)
        return error(
            Errc::bad_input, Reason::too_large,
            fmt::format("the atomic append is too large: it has at least {} bytes, but the limit for a batch is {}",
                        bytes_, limits_.batch_bytes_max));

    contents_.append(as_text(line.data)).append(as_text(line.metadata));
    records_.push_back({static_cast<uint32_t>(line.data.size()), static_cast<uint32_t>(line.metadata.size())});
    if (series_.empty() || series_.back().topic != line.topic) {
        series_.push_back({std::string(line.topic)});
        if (!line.topic.empty()) topics_[Scope(line.topic).name()].is_written = true;
    }
    series_.back().end = records_.size();
    return check_counts();
}

Result<void> AtomicInput::add_key_condition(const DecodedRecord& line) {
    // The part keeps the name as it is written, because a key needs `NAME@0` in a partitioned topic.
    client::EncodedBatch& part = key_conditions_.emplace_back();
    part.topic = line.topic;
    part.key_conditions = {{std::string(line.key), *line.expected_key_lsn}};
    topics_[Scope(line.topic).name()].needs_record |= *line.expected_key_lsn != Lsn{};

    if (key_conditions_.size() <= kAtomicConditionsMax) return {};
    return error(Errc::bad_input, Reason::too_large,
                 fmt::format("an atomic append can have only {} conditions", kAtomicConditionsMax));
}

/// Keeps endless input from exhausting the memory. encode() checks the exact limits.
Result<void> AtomicInput::check_counts() const {
    if (std::max(topics_.size(), series_.size()) <= kAtomicBatchesMax + kAtomicConditionsMax) return {};
    return error(Errc::bad_input, Reason::too_large,
                 fmt::format("an atomic append can have only {} batches and {} conditions", kAtomicBatchesMax,
                             kAtomicConditionsMax),
                 "each change of topic starts a batch, so group the lines by topic");
}

Result<void> AtomicInput::add_condition(const Scope& topic, Position position) {
    if (topic.id() == kNoTopic && position == Position{}) return {};

    Topic& known = topics_[topic.name()];
    TRY_VOID(check_counts());

    if (topic.id() != kNoTopic && known.id != kNoTopic && topic.id() != known.id)
        return error(Errc::bad_input,
                     fmt::format("topic {} has two IDs: {} and {}", topic.name(), known.id, topic.id()));
    if (position != Position{} && known.expected != Position{} && position != known.expected)
        return error(Errc::bad_input, fmt::format("topic {} has two expected positions: {} and {}", topic.name(),
                                                  known.expected, position));

    known.id = std::max(known.id, topic.id());
    known.expected = std::max(known.expected, position);
    return {};
}

void AtomicInput::pin(const Scope& topic) {
    const auto found = topics_.find(topic.name());
    if (found != topics_.end() && found->second.id == kNoTopic) found->second.id = topic.id();
}

Position AtomicInput::expected_position(const std::string& name) const {
    const auto found = topics_.find(name);
    return found == topics_.end() ? Position{} : found->second.expected;
}

/// Returns the request with the IDs that are known so far.
Result<client::EncodedBatch> AtomicInput::encode() const {
    client::PartEncoder encoder;
    ByteView rest = as_bytes(contents_);
    size_t next = 0;
    for (const Series& series : series_)
        for (const Scope topic = named_scope(series.topic); next < series.end; ++next) {
            const RecordSizes& sizes = records_[next];
            encoder.add(topic, rest.first(sizes.data), rest.subspan(sizes.data, sizes.metadata));
            rest = rest.subspan(sizes.data + sizes.metadata);
        }
    std::vector<client::EncodedBatch> parts = encoder.finish();
    parts.insert(parts.end(), key_conditions_.begin(), key_conditions_.end());

    for (const auto& [name, topic] : topics_) {
        client::EncodedBatch& condition = parts.emplace_back();
        condition.topic = name;
        condition.topic_id = topic.id;
        condition.expected_topic_id = topic.id;
        condition.expected_position = topic.expected;
    }

    TRY(batch, client::EncodedBatch::join(std::move(parts), expected_lsn_, id_));
    if (batch.is_atomic) TRY_VOID(client::check_atomic_size(batch, limits_.record_bytes_max, limits_.batch_bytes_max));
    return batch;
}

Result<client::EncodedBatch> AtomicInput::resolve_topics(Client& client, TopicIds ids) {
    // Invalid input and a missing topic are found before anything is created.
    TRY(valid, encode());
    TRY_VOID(client::check_keyed_topics(client, valid));

    std::deque<std::string> creatable, required;
    for (const auto& [name, topic] : topics_) {
        // A new topic starts at position 1 and gets a new ID, so it cannot meet a condition that expects anything else.
        const bool fits_new_topic = topic.id == kNoTopic && topic.expected <= Position{1} && !topic.needs_record;
        const bool may_create = topic.is_written && fits_new_topic;
        (may_create ? creatable : required).push_back(name);
    }

    ids.expect(required);
    for (const std::string& name : required) {
        TRY(id, ids.find(name));
        const TopicId expected = std::exchange(topics_.at(name).id, id);
        if (expected != kNoTopic && expected != id) return client::wrong_topic_id_error(name, expected);
    }

    ids.expect(creatable);
    ids.require_all();
    for (const std::string& name : creatable) {
        TRY(id, ids.create(name));
        topics_.at(name).id = id;
    }
    return encode();
}

Result<bool> AtomicInput::was_appended(Client& client, uint64_t record_count,
                                       const std::vector<client::BatchInfo>& batches) {
    if (record_count != records_.size()) return false;

    // The fingerprint covers the IDs of the written topics. An ID from the input is not looked up, so that the append
    // is recognized even after its topic was deleted.
    for (auto& [name, topic] : topics_) {
        if (!topic.is_written || topic.id != kNoTopic) continue;
        TRY(found, client.topic(name));
        topic.id = found.id;
    }

    // The cluster keeps only the record count of an evicted producer.
    TRY(batch, encode());
    return batches.empty() || batches.front().body_checksum == batch.body_checksum();
}

}  // namespace raftd::cli
