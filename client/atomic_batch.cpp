// Builds the request for an atomic append (base/atomic_append.h) from ordinary batches. Pure.
//
// The body has the drafts that are only conditions, and then the batches. It is encoded before the IDs of the topics
// are known, so each attempt writes the IDs and the conditions into the drafts' headers.
#include "base/atomic_append.h"
#include "client/batch.h"

namespace raftd::client {
namespace {

std::string describe_topic(const std::string& name, TopicId id) {
    if (!name.empty()) return "topic " + name;
    return id == kNoTopic ? "no topic" : "the topic with the ID " + std::to_string(raw(id));
}

/// Returns the error for the batch with `number`, from 1, at which an append exceeds `bytes_max`.
Error excess_bytes_error(size_t number, const std::string& topic, uint64_t bytes, uint64_t bytes_max) {
    return error(Errc::bad_input, Reason::too_large,
                 "the atomic append is too large: it has " + std::to_string(bytes) + " bytes up to batch " +
                     std::to_string(number) + " (" + topic + "), but the limit is " + std::to_string(bytes_max));
}

bool has_topic(const EncodedBatch& part) { return !part.topic.empty() || part.topic_id != kNoTopic; }

/// Returns the topic of `part`, or nullptr if `topics` does not have it.
AtomicTopic* find_topic(std::vector<AtomicTopic>& topics, const EncodedBatch& part) {
    const Scope named(part.topic);
    const auto found = std::ranges::find_if(topics, [&](const AtomicTopic& topic) {
        const bool has_name = topic.name.starts_with(named.name()) && Scope(topic.name).name() == named.name();
        return has_name && (!topic.name.empty() || topic.id == part.topic_id);
    });
    return found == topics.end() ? nullptr : &*found;
}

/// Sets `known` to `value` unless that is 0. Fails if `known` already has another value. `what` is its plural noun.
template <Tagged T>
Result<void> merge_value(const AtomicTopic& topic, const char* what, T& known, T value) {
    if (value == T{}) return {};
    if (known != T{} && known != value)
        return error(Errc::bad_input, topic.describe() + " has two " + what + ": " + std::to_string(raw(known)) +
                                          " and " + std::to_string(raw(value)));
    known = value;
    return {};
}

/// Adds what `part` says about its topic to `topics`.
Result<void> add_topic(std::vector<AtomicTopic>& topics, const EncodedBatch& part) {
    if (!has_topic(part)) {
        if (part.expected_topic_id != kNoTopic) return error(Errc::bad_input, "a topic ID requires a topic");
        if (part.expected_position != Position{})
            return error(Errc::bad_input, "an expected position requires a topic");
        return {};
    }

    AtomicTopic* topic = find_topic(topics, part);
    if (topic == nullptr) topic = &topics.emplace_back(AtomicTopic{part.topic, part.topic_id});
    topic->is_written |= part.count != 0;

    // The lookup must see a bare name if any key was sent to it.
    if (part.has_keys && (!topic->has_keys || is_bare_name(part.topic))) topic->name = part.topic;
    topic->has_keys |= part.has_keys;

    if (Result<void> merged = merge_value(*topic, "IDs", topic->id, part.topic_id); !merged) return merged;
    if (Result<void> merged = merge_value(*topic, "IDs", topic->expected_id, part.expected_topic_id); !merged)
        return merged;
    return merge_value(*topic, "expected positions", topic->expected_position, part.expected_position);
}

Result<void> check_topic(const AtomicTopic& topic, Lsn expected_lsn) {
    // The lookups would find an invalid name too, but only after they have created the other topics.
    if (Result<void> valid = topic.name.empty() ? Result<void>() : check_topic_text(topic.name); !valid) {
        std::string shown = topic.name.substr(0, kTopicNameBytesMax);
        std::ranges::replace_if(
            shown, [](char byte) { return byte < ' ' || byte > '~'; }, '?');
        Error cause = valid.error();
        cause.message = "cannot use topic " + shown + ": " + cause.message;
        return cause;
    }

    const bool has_condition = topic.expected_position != Position{};
    if (!topic.is_written && !has_condition)
        return error(Errc::bad_input, topic.describe() + " has neither records nor an expected position");
    if (has_condition && expected_lsn != Lsn{})
        return error(Errc::bad_input,
                     "the expected position of " + topic.describe() + " cannot be combined with an expected LSN");
    return {};
}

/// Returns the distinct topics of `parts`, without their drafts.
Result<std::vector<AtomicTopic>> collect_topics(std::span<const EncodedBatch> parts, Lsn expected_lsn) {
    std::vector<AtomicTopic> topics;
    size_t batch_count = 0;
    for (const EncodedBatch& part : parts) {
        if (part.problem) return *part.problem;
        // encode() returns no records if they need 4 GiB or more. Such a part must not pass for a condition.
        if (part.count == 0 && part.record_bytes_max != 0)
            return error(Errc::bad_input, Reason::too_large,
                         "the batch for " + describe_topic(part.topic, part.topic_id) + " has 4 GiB or more");
        if (Result<void> added = add_topic(topics, part); !added) return added.error();

        batch_count += part.count != 0 ? 1u : 0u;
        if (batch_count > kAtomicBatchesMax)
            return error(Errc::bad_input, Reason::too_large,
                         "an atomic append can have " + std::to_string(kAtomicBatchesMax) + " batches, but batch " +
                             std::to_string(batch_count) + " starts with a record for " +
                             describe_topic(part.topic, part.topic_id),
                         "write to fewer topics, or put the records of each topic next to each other");

        // With this many topics, one of the checks below fails. Searching a longer list would take quadratic time.
        if (topics.size() > kAtomicBatchesMax + kAtomicConditionsMax) break;
    }

    size_t condition_count = 0;
    for (const AtomicTopic& topic : topics) {
        if (Result<void> valid = check_topic(topic, expected_lsn); !valid) return valid.error();
        condition_count += topic.expected_position != Position{} ? 1u : 0u;
        if (condition_count > kAtomicConditionsMax)
            return error(Errc::bad_input, Reason::too_large,
                         "an atomic append can have " + std::to_string(kAtomicConditionsMax) +
                             " conditions, but that of " + topic.describe() + " is number " +
                             std::to_string(condition_count));
    }
    return topics;
}

/// Encodes the conditions of the unwritten topics of `batch` and then `parts`, which all have records, into `batch`.
Result<void> encode_drafts(std::span<const EncodedBatch> parts, EncodedBatch& batch) {
    uint32_t condition_count = 0;
    for (AtomicTopic& topic : batch.topics)
        if (!topic.is_written) topic.drafts.push_back(++condition_count);

    uint64_t bytes = uint64_t{condition_count} * kEntryHeaderBytes;
    for (uint32_t number = 1; number <= parts.size(); ++number) {
        const EncodedBatch& part = parts[number - 1];
        bytes += kEntryHeaderBytes + part.body_bytes();
        if (bytes > kAtomicBytesMax)
            return excess_bytes_error(number, describe_topic(part.topic, part.topic_id), bytes, kAtomicBytesMax);

        if (has_topic(part)) find_topic(batch.topics, part)->drafts.push_back(condition_count + number);
        batch.count += part.count;
        batch.record_bytes_max = std::max(batch.record_bytes_max, part.record_bytes_max);
    }

    batch.frame = Chunk::allocate(static_cast<uint32_t>(EncodedBatch::kHeaderBytes + bytes));
    std::byte* out = batch.frame.data() + proto::kFrameHeaderBytes;
    const auto write = [&](ByteView source) { out = std::copy_n(source.data(), source.size(), out); };

    proto::AppendRequest append{};
    append.size = sizeof append;
    write(proto::fixed_bytes(append));
    const EntryHeader condition = make_condition(kNoTopic, {}).header;
    for (uint32_t i = 0; i < condition_count; ++i) write(std::as_bytes(std::span(&condition, 1)));
    // The header of a part's draft is the last field of its request, so it directly precedes the body.
    for (const EncodedBatch& part : parts)
        write(part.frame.view().subspan(EncodedBatch::kHeaderBytes - kEntryHeaderBytes));
    return {};
}

/// Returns the drafts of an atomic append, with the current IDs and conditions of its topics.
std::vector<Draft> list_drafts(const EncodedBatch& batch) {
    std::vector<Draft> drafts;
    EntryCursor cursor(batch.frame.view().subspan(EncodedBatch::kHeaderBytes));
    while (const EntryHeader* header = cursor.next()) drafts.push_back({*header, cursor.body()});

    // A condition refers to the time before the append, which only the topic's first draft still sees.
    for (const AtomicTopic& topic : batch.topics) {
        for (uint32_t number : topic.drafts) {
            drafts[number - 1].header.topic = topic.id;
            drafts[number - 1].header.position = number == topic.drafts.front() ? topic.expected_position : Position{};
        }
    }
    return drafts;
}

std::string describe_draft(const EncodedBatch& batch, uint32_t number) {
    for (const AtomicTopic& topic : batch.topics)
        if (std::ranges::count(topic.drafts, number) != 0) return topic.describe();
    return describe_topic({}, kNoTopic);
}

}  // namespace

std::string AtomicTopic::describe() const { return describe_topic(name, id); }

Result<EncodedBatch> EncodedBatch::join(std::vector<EncodedBatch> parts, Lsn expected_lsn) {
    Result<std::vector<AtomicTopic>> topics = collect_topics(parts, expected_lsn);
    if (!topics) return topics.error();
    std::erase_if(parts, [](const EncodedBatch& part) { return part.count == 0; });
    if (parts.empty()) return error(Errc::bad_input, "an atomic append needs at least one record");

    // An ordinary request has higher limits, and works at every feature level.
    if (parts.size() == 1 && std::ranges::all_of(*topics, &AtomicTopic::is_written)) {
        EncodedBatch& only = parts.front();
        only.expected_lsn = expected_lsn;
        for (const AtomicTopic& topic : *topics) {
            only.topic_id = topic.id;
            only.expected_topic_id = topic.expected_id;
            only.expected_position = topic.expected_position;
        }
        return std::move(only);
    }

    EncodedBatch batch;
    batch.is_atomic = true;
    batch.expected_lsn = expected_lsn;
    batch.topics = std::move(*topics);
    if (Result<void> encoded = encode_drafts(parts, batch); !encoded) return encoded.error();
    return batch;
}

Result<void> check_atomic_size(const EncodedBatch& batch, uint64_t record_bytes_max, uint64_t batch_bytes_max) {
    if (batch.record_bytes_max <= record_bytes_max && batch.body_bytes() <= batch_bytes_max) return {};

    // Find the first batch that exceeds a limit. The conditions precede the batches, and count toward the size.
    const std::vector<Draft> drafts = list_drafts(batch);
    uint64_t bytes = 0;
    size_t batch_count = 0;
    for (uint32_t number = 1; number <= drafts.size(); ++number) {
        const Draft& draft = drafts[number - 1];
        bytes += encoded_bytes(draft.header);
        if (!draft.has_records()) continue;
        ++batch_count;

        RecordReader records(draft.header, draft.body);
        while (const std::optional<ByteView> record = records.next()) {
            if (record->size() <= record_bytes_max) continue;
            return error(Errc::bad_input, Reason::too_large,
                         "a record in batch " + std::to_string(batch_count) + " (" + describe_draft(batch, number) +
                             ") is too large: " + std::to_string(record->size()) + " bytes, but the limit is " +
                             std::to_string(record_bytes_max));
        }
        if (bytes > batch_bytes_max)
            return excess_bytes_error(batch_count, describe_draft(batch, number), bytes, batch_bytes_max);
    }
    return {};
}

EntryHeader complete_drafts(const EncodedBatch& batch, MutableBytes body) {
    const std::vector<Draft> drafts = list_drafts(batch);
    for (const Draft& draft : drafts) {
        if (body.empty()) break;
        std::memcpy(body.data(), &draft.header, sizeof draft.header);
        body = body.subspan(encoded_bytes(draft.header));
    }
    return make_atomic_header(drafts);
}

}  // namespace raftd::client
