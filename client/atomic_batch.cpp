// Builds the request for an atomic append (base/atomic_append.h) from ordinary batches. Pure.
//
// The body has the drafts that are only conditions, and then the batches. It is encoded before the IDs of the topics
// are known, so each attempt writes the IDs and the conditions into the drafts' headers.
#include "base/atomic_append.h"
#include "client/batch.h"
#include "proto/key_conditions.h"

namespace raftd::client {
namespace {

std::string describe_topic(const std::string& name, TopicId id) {
    if (!name.empty()) return "topic " + name;
    return id == kNoTopic ? "no topic" : "the topic with the ID " + std::to_string(raw(id));
}

/// Returns the first `bytes_max` bytes of `text`, with a question mark for each byte that is not printable.
std::string printable_start(const std::string& text, size_t bytes_max) {
    std::string shown = text.substr(0, bytes_max);
    std::ranges::replace_if(
        shown, [](char byte) { return byte < ' ' || byte > '~'; }, '?');
    return shown;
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

/// Returns the error for the condition on `subject`, which is one too many.
Error excess_condition_error(const std::string& subject) {
    return error(Errc::bad_input, Reason::too_large,
                 "an atomic append can have " + std::to_string(kAtomicConditionsMax) + " conditions, but that of " +
                     subject + " is number " + std::to_string(kAtomicConditionsMax + 1));
}

/// Adds `added` to `topic` unless it is already there. Fails if the key already has another expected version.
Result<void> merge_key_condition(AtomicTopic& topic, const KeyVersion& added) {
    const auto known = std::ranges::find(topic.key_conditions, added.key, &KeyVersion::key);
    if (known != topic.key_conditions.end()) {
        if (known->lsn == added.lsn) return {};
        return error(Errc::bad_input, added.describe() + " in " + topic.describe() + " has two expected LSNs: " +
                                          std::to_string(raw(known->lsn)) + " and " + std::to_string(raw(added.lsn)));
    }

    // Searching a longer list would take quadratic time.
    if (topic.key_conditions.size() == kAtomicConditionsMax)
        return excess_condition_error(added.describe() + " in " + topic.describe());
    topic.key_conditions.push_back(added);
    return {};
}

/// Adds what `part` says about its topic to `topics`.
Result<void> add_topic(std::vector<AtomicTopic>& topics, const EncodedBatch& part) {
    if (!has_topic(part)) {
        if (part.expected_topic_id != kNoTopic) return error(Errc::bad_input, "a topic ID requires a topic");
        if (part.expected_position != Position{})
            return error(Errc::bad_input, "an expected position requires a topic");
        if (!part.key_conditions.empty())
            return error(Errc::bad_input,
                         "the condition on " + part.key_conditions.front().describe() + " requires a topic");
        return {};
    }

    AtomicTopic* topic = find_topic(topics, part);
    if (topic == nullptr) topic = &topics.emplace_back(AtomicTopic{part.topic, part.topic_id});
    topic->is_written |= part.count != 0;

    // The lookup must see a bare name if any key was sent to it.
    const bool has_keys = part.has_keys || !part.key_conditions.empty();
    if (has_keys && (!topic->has_keys || is_bare_name(part.topic))) topic->name = part.topic;
    topic->has_keys |= has_keys;

    for (const KeyVersion& condition : part.key_conditions)
        if (Result<void> merged = merge_key_condition(*topic, condition); !merged) return merged;
    if (Result<void> merged = merge_value(*topic, "IDs", topic->id, part.topic_id); !merged) return merged;
    if (Result<void> merged = merge_value(*topic, "IDs", topic->expected_id, part.expected_topic_id); !merged)
        return merged;
    return merge_value(*topic, "expected positions", topic->expected_position, part.expected_position);
}

Result<void> check_topic(const AtomicTopic& topic, Lsn expected_lsn) {
    // The lookups would find an invalid name too, but only after they have created the other topics.
    if (Result<void> valid = topic.name.empty() ? Result<void>() : check_topic_text(topic.name); !valid) {
        Error cause = valid.error();
        cause.message = "cannot use topic " + printable_start(topic.name, kTopicNameBytesMax) + ": " + cause.message;
        return cause;
    }

    const bool has_condition = topic.expected_position != Position{};
    if (!topic.is_written && !has_condition && topic.key_conditions.empty())
        return error(Errc::bad_input, topic.describe() + " has neither records nor an expected position");
    if (has_condition && expected_lsn != Lsn{})
        return error(Errc::bad_input,
                     "the expected position of " + topic.describe() + " cannot be combined with an expected LSN");
    return {};
}

/// Checks the number and the size of the conditions of all `topics`.
Result<void> check_conditions(std::span<const AtomicTopic> topics) {
    constexpr size_t kKeyOverheadBytes = 20;  // see proto/key_conditions.h
    size_t count = 0;
    size_t key_bytes = sizeof(uint32_t);
    for (const AtomicTopic& topic : topics) {
        count += topic.expected_position != Position{} ? 1u : 0u;
        if (count > kAtomicConditionsMax) return excess_condition_error(topic.describe());

        for (const KeyVersion& condition : topic.key_conditions) {
            ++count;
            key_bytes += kKeyOverheadBytes + condition.key.size();
            if (count <= kAtomicConditionsMax && key_bytes <= proto::kKeyConditionsBytesMax) continue;

            const std::string subject = condition.describe().append(" in ").append(topic.describe());
            if (count > kAtomicConditionsMax) return excess_condition_error(subject);
            return error(Errc::bad_input, Reason::too_large,
                         "the key conditions are too large: they have " + std::to_string(key_bytes) + " bytes up to " +
                             subject + ", but the limit is " + std::to_string(proto::kKeyConditionsBytesMax));
        }
    }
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

    for (const AtomicTopic& topic : topics)
        if (Result<void> valid = check_topic(topic, expected_lsn); !valid) return valid.error();
    if (Result<void> valid = check_conditions(topics); !valid) return valid.error();
    return topics;
}

/// Encodes the expected positions of the unwritten topics of `batch` and then `parts`, which all have records, into
/// `batch`.
Result<void> encode_drafts(std::span<const EncodedBatch> parts, EncodedBatch& batch) {
    uint32_t condition_count = 0;
    for (AtomicTopic& topic : batch.topics)
        if (!topic.is_written && topic.expected_position != Position{}) topic.drafts.push_back(++condition_count);
    batch.draft_count = static_cast<uint8_t>(condition_count + parts.size());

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

std::string KeyVersion::describe() const {
    constexpr size_t kShownBytesMax = 64;
    return "key \"" + printable_start(key, kShownBytesMax) + (key.size() > kShownBytesMax ? "...\"" : "\"");
}

Result<EncodedBatch> EncodedBatch::join(std::vector<EncodedBatch> parts, Lsn expected_lsn,
                                        std::optional<std::string_view> id) {
    // Like a key, an ID belongs to one partition, which is that of the first record.
    const auto first = std::ranges::find_if(parts, [](const EncodedBatch& part) { return part.count != 0; });
    if (id && first != parts.end()) first->has_keys = true;

    Result<std::vector<AtomicTopic>> topics = collect_topics(parts, expected_lsn);
    if (!topics) return topics.error();
    std::erase_if(parts, [](const EncodedBatch& part) { return part.count == 0; });
    if (parts.empty()) return error(Errc::bad_input, "an atomic append needs at least one record");
    if (Result<void> added = id ? add_id_header(parts, *id) : Result<void>(); !added) return added.error();

    // An ordinary request has higher limits, and works at every feature level.
    if (parts.size() == 1 && std::ranges::all_of(*topics, &AtomicTopic::is_written)) {
        EncodedBatch& only = parts.front();
        only.expected_lsn = expected_lsn;
        for (AtomicTopic& topic : *topics) {
            if (topic.has_keys) only.topic = topic.name;
            only.has_keys = topic.has_keys;
            only.key_conditions = std::move(topic.key_conditions);
            only.topic_id = topic.id;
            only.expected_topic_id = topic.expected_id;
            only.expected_position = topic.expected_position;
        }
        return std::move(only);
    }

    EncodedBatch batch;
    batch.is_atomic = true;
    batch.has_id = id.has_value();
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
