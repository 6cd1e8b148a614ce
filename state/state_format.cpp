#include "state/state_format.h"

#include <cstddef>

#include "base/codec.h"
#include "state/retention.h"

namespace raftd::state {
namespace {

constexpr size_t kKeyBytes = 2 + 8;

template <class T>
std::string encode_struct(const T& value) {
    return {reinterpret_cast<const char*>(&value), sizeof(T)};
}

std::string encode_owner(uint64_t owner) { return owner != 0 ? encode_struct(owner) : ""; }

}  // namespace

std::string state_key(char kind, uint64_t number) {
    std::string key(kKeyBytes, '/');
    key[0] = kind;
    for (size_t i = 0; i < 8; ++i) key[2 + i] = static_cast<char>(number >> (8 * (7 - i)));
    return key;
}

std::optional<uint64_t> parse_state_key(std::string_view key, char kind) {
    if (key.size() != kKeyBytes || key[0] != kind || key[1] != '/') return std::nullopt;
    uint64_t number = 0;
    for (size_t i = 2; i < kKeyBytes; ++i) number = number << 8 | static_cast<unsigned char>(key[i]);
    return number;
}

std::string encode_state_header(const StateHeader& header) { return encode_struct(header); }

std::optional<StateHeader> decode_state_header(std::string_view value) {
    ByteReader reader(as_bytes(value));
    auto header = reader.get<StateHeader>();
    if (!reader.is_at_end() || header.format != kStateFormat) return std::nullopt;
    if (header.feature_level == 0 || header.evicted_incomplete > 1) return std::nullopt;
    return header;
}

std::string encode_history_id(const HistoryId& id) { return encode_struct(id); }

std::optional<HistoryId> decode_history_id(std::string_view value) {
    ByteReader reader(as_bytes(value));
    const auto id = reader.get<HistoryId>();
    if (!reader.is_at_end() || id.number == 0) return std::nullopt;
    return id;
}

std::string encode_archive_mark(const ArchiveMarkRecord& record) { return encode_struct(record); }

std::optional<ArchiveMarkRecord> decode_archive_mark(std::string_view value) {
    ByteReader reader(as_bytes(value));
    const auto record = reader.get<ArchiveMarkRecord>();
    if (!reader.is_at_end() || record.lsn_first == 0) return std::nullopt;
    return record;
}

std::string cursor_key(std::string_view name, TopicId topic) {
    return (topic == kNoTopic ? std::string("n/") : state_key(kTopicCursorKeys, raw(topic))).append(name);
}

std::optional<CursorKey> parse_cursor_key(std::string_view key) {
    if (key.starts_with("n/")) return CursorKey{key.substr(2)};
    const TopicId topic{parse_state_key(key.substr(0, kKeyBytes), kTopicCursorKeys).value_or(0)};
    if (topic == kNoTopic) return std::nullopt;
    return CursorKey{key.substr(kKeyBytes), topic};
}

std::string encode_retention_record(const RetentionRecord& record) { return encode_struct(record); }

std::optional<RetentionRecord> decode_retention_record(std::string_view value) {
    ByteReader reader(as_bytes(value));
    const auto record = reader.get<RetentionRecord>();
    if (!reader.is_at_end() || record.first_lsn == 0) return std::nullopt;
    return record;
}

std::string encode_cursor_record(CursorRecord record, std::string_view metadata, uint64_t owner) {
    record.has_owner = owner != 0;
    return encode_struct(record).append(encode_owner(owner)).append(metadata);
}

CursorSuffix cursor_suffix_of(std::string_view value) {
    ByteReader reader(as_bytes(value));
    const uint64_t owner = reader.get<CursorRecord>().has_owner != 0 ? reader.get<uint64_t>() : 0;
    return {owner, as_text(reader.remaining())};
}

std::optional<CursorRecord> decode_cursor_record(std::string_view value) {
    const CursorSuffix suffix = cursor_suffix_of(value);
    if (suffix.metadata.size() > kCommitMetadataBytesMax) return std::nullopt;

    ByteReader reader(as_bytes(value));
    const auto record = reader.get<CursorRecord>();
    if (!reader.ok() || record.lsn == 0 || record.has_owner != (suffix.owner != 0 ? 1u : 0u)) return std::nullopt;
    if (record.hold > 1 || (record.hold == 0 && record.hold_bytes_max != 0)) return std::nullopt;
    return record;
}

std::string encode_checkpoint_record(const CheckpointRecord& record) { return encode_struct(record); }

std::optional<CheckpointRecord> decode_checkpoint_record(std::string_view value) {
    ByteReader reader(as_bytes(value));
    auto record = reader.get<CheckpointRecord>();
    if (!reader.is_at_end() || record.upto == 0) return std::nullopt;
    return record;
}

std::string encode_producer_record(ProducerRecord record, std::string_view name, uint64_t owner) {
    record.has_owner = owner != 0;
    return encode_struct(record).append(encode_owner(owner)).append(name);
}

std::optional<NamedProducer> decode_producer_record(std::string_view value) {
    ByteReader reader(as_bytes(value));
    const auto record = reader.get<ProducerRecord>();
    const uint64_t owner = record.has_owner != 0 ? reader.get<uint64_t>() : 0;
    if (!reader.ok() || record.epoch == 0) return std::nullopt;

    const bool has_valid_flags = record.has_owner == (owner != 0 ? 1 : 0) &&
                                 (record.history_unknown | record.is_gateway_only | record.is_proxied) <= 1;
    if (!has_valid_flags) return std::nullopt;
    return NamedProducer{record, as_text(reader.remaining()), owner};
}

std::string encode_epoch_history(const EpochHistory& epochs) {
    return encode_struct(epochs.holder).append(as_text(std::as_bytes(std::span(epochs.ends))));
}

std::optional<EpochHistory> decode_epoch_history(std::string_view value) {
    ByteReader reader(as_bytes(value));
    EpochHistory epochs{reader.get<uint32_t>()};
    epochs.ends.resize(std::min(reader.remaining().size() / sizeof(uint64_t), kEpochEndsMax));
    for (uint64_t& end : epochs.ends) end = reader.get<uint64_t>();
    if (!reader.is_at_end() || epochs.holder == 0) return std::nullopt;
    return epochs;
}

std::string encode_evicted_producer(const EvictedProducerRecord& record, uint64_t owner) {
    return encode_struct(record).append(encode_owner(owner));
}

std::optional<EvictedProducerRecord> decode_evicted_producer(std::string_view value) {
    ByteReader reader(as_bytes(value));
    auto record = reader.get<EvictedProducerRecord>();
    if (evicted_owner_of(value) != 0) reader.get<uint64_t>();
    if (!reader.is_at_end() || record.records == 0) return std::nullopt;
    return record;
}

uint64_t evicted_owner_of(std::string_view value) {
    ByteReader reader(as_bytes(value));
    reader.get<EvictedProducerRecord>();
    return reader.get<uint64_t>();
}

std::string encode_name_loss(EvictedProducers::Loss loss) {
    return loss == EvictedProducers::Loss::filtered ? "\1" : "";
}

std::optional<EvictedProducers::Loss> decode_name_loss(std::string_view value) {
    if (value.empty()) return EvictedProducers::Loss::unrecorded;
    return value == "\1" ? std::optional(EvictedProducers::Loss::filtered) : std::nullopt;
}

std::string encode_owner_info(const OwnerInfo& info) { return encode_struct(info.topics_max).append(info.name); }

std::optional<OwnerInfo> decode_owner_info(std::string_view value) {
    ByteReader reader(as_bytes(value));
    const auto topics_max = reader.get<uint32_t>();
    const std::string_view name = as_text(reader.remaining());
    if (name.empty() || name.size() > kOwnerNameBytesMax) return std::nullopt;
    return OwnerInfo{std::string(name), topics_max};
}

std::string results_key(uint64_t producer, uint64_t block, char kind) {
    return state_key(kind, producer) + state_key(kind, block).substr(2);
}

std::optional<uint64_t> parse_results_key(std::string_view key, char kind) {
    if (key.size() != kKeyBytes + 8) return std::nullopt;
    return parse_state_key(key.substr(0, kKeyBytes), kind);
}

std::optional<std::vector<BatchResultRecord>> decode_results(std::string_view value) {
    ByteReader reader(as_bytes(value));
    std::vector<BatchResultRecord> results;
    do {
        results.push_back(reader.get<BatchResultRecord>());
        if (!reader.ok() || results.back().index == 0) return std::nullopt;
    } while (!reader.is_at_end());
    return results;
}

}  // namespace raftd::state
