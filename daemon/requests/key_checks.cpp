#include "daemon/requests/key_checks.h"

#include <algorithm>

#include "base/check.h"
#include "base/checksum.h"
#include "base/compacted_batch.h"
#include "base/format.h"
#include "proto/frame.h"
#include "proto/key_conditions.h"

namespace raftd::daemon {
namespace {

using proto::AppendCode;
using snapshot::KeyKind;

std::optional<AppendRefusal> add_id(std::span<const Draft> drafts, const KeyIndex& index, KeyChecks& out) {
    const auto first = std::ranges::find_if(drafts, &Draft::has_records);
    const auto part = static_cast<uint32_t>(first - drafts.begin() + 1);
    const std::optional<DecodedRecord> record = find_record(first->header, first->body, Lsn{first->header.lsn_first});
    const std::optional<StoredId> id = record ? find_stored_id(record->metadata) : std::nullopt;
    if (!id) return AppendRefusal{AppendCode::bad_batch, 0, part};

    const TopicId topic = first->header.topic;
    out.checks.push_back({KeyKind::append_id, topic, index.hash(KeyKind::append_id, topic, id->id), part});
    out.content = describe_content(*id, *record);
    out.has_one_batch = std::ranges::count_if(drafts, &Draft::has_records) == 1;
    return std::nullopt;
}

std::optional<AppendRefusal> add_conditions(ByteView encoded, std::span<const Draft> drafts, const KeyIndex& index,
                                            KeyChecks& out) {
    if (encoded.size() > proto::kKeyConditionsBytesMax) return AppendRefusal{AppendCode::too_large};
    const std::optional<std::vector<proto::KeyCondition>> conditions = proto::decode_key_conditions(encoded);
    if (!conditions) return AppendRefusal{AppendCode::bad_batch};

    // The conditions on positions and on keys share one limit.
    const auto has_condition = [](const Draft& draft) { return draft.header.position != Position{}; };
    auto count = static_cast<size_t>(std::ranges::count_if(drafts, has_condition));
    auto part = static_cast<uint32_t>(drafts.size());
    for (const auto& [topic, version, key] : *conditions) {
        ++count;
        ++part;
        if (count > kAtomicConditionsMax) return AppendRefusal{AppendCode::too_large, 0, part};
        if (topic == kNoTopic) return AppendRefusal{AppendCode::bad_batch, 0, part};
        out.checks.push_back({KeyKind::key, topic, index.hash(KeyKind::key, topic, key), part, version});
    }
    return std::nullopt;
}

}  // namespace

KeyChecks parse_key_checks(ByteView fixed, std::span<const Draft> drafts, const KeyIndex& index) {
    proto::AppendRequest append;
    CHECK(proto::read_fixed(fixed, append));

    KeyChecks parsed;
    if ((append.flags & proto::kAppendId) != 0) parsed.malformed = add_id(drafts, index, parsed);
    if (!parsed.malformed && (append.flags & proto::kAppendKeyConditions) != 0)
        parsed.malformed = add_conditions(fixed.subspan(sizeof append), drafts, index, parsed);
    if (parsed.malformed) parsed.checks.clear();
    return parsed;
}

std::optional<DecodedRecord> find_record(const EntryHeader& header, ByteView body, Lsn lsn) {
    if (header.kind != EntryKind::batch) return std::nullopt;
    for (BatchReader reader(header, body); const std::optional<BatchRecord> record = reader.next();)
        if (Lsn{header.lsn_first + record->offset} == lsn)
            return DecodedRecord{RecordMetadata::decode(record->metadata).value_or(RecordMetadata{}), record->data};
    return std::nullopt;
}

// A writer can copy the header to a record with another key or value, which must not pass for the append's own.
std::string describe_content(const StoredId& id, const DecodedRecord& record) {
    const RecordMetadata& metadata = record.metadata;
    const std::string item = RecordMetadata{.is_null = metadata.is_null, .key = metadata.key}.encode_if_needed();
    return fmt::format("{} {} {}", id.content, checksum(as_bytes(item)), checksum(record.data));
}

}  // namespace raftd::daemon
