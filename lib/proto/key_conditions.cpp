#include "proto/key_conditions.h"

#include "base/codec.h"

namespace raftd::proto {

std::vector<std::byte> encode_key_conditions(std::span<const KeyCondition> conditions) {
    ByteWriter writer;
    writer.put(static_cast<uint32_t>(conditions.size()));
    for (const KeyCondition& condition : conditions) {
        writer.put(condition.topic);
        writer.put(condition.version);
        writer.put_text(condition.key);
    }
    return writer.take();
}

std::optional<std::vector<KeyCondition>> decode_key_conditions(ByteView bytes) {
    ByteReader reader(bytes);
    const auto count = reader.get<uint32_t>();

    // The count is not trusted, so the vector grows only with the conditions that are present.
    std::vector<KeyCondition> conditions;
    while (reader.ok() && conditions.size() < count) {
        KeyCondition& condition = conditions.emplace_back();
        condition.topic = reader.get<TopicId>();
        condition.version = reader.get<Lsn>();
        condition.key = reader.get_text();
    }
    if (!reader.ok() || conditions.empty()) return std::nullopt;
    return conditions;
}

}  // namespace raftd::proto
