#include "base/record_metadata.h"

#include <cstring>

namespace raftd {
namespace {

std::optional<std::string_view> take_prefix(std::string_view& input, uint64_t size) {
    if (size > input.size()) return std::nullopt;
    const std::string_view prefix = input.substr(0, size);
    input.remove_prefix(size);
    return prefix;
}

}  // namespace

bool take_nullable(std::string_view& input, std::optional<std::string_view>& bytes) {
    constexpr size_t kLengthBytesMax = 5;  // Kafka's Java client cannot read a longer encoding
    const size_t size_before = input.size();
    const std::optional<uint64_t> length = take_varint(input);
    if (!length || size_before - input.size() > kLengthBytesMax) return false;
    bytes = take_prefix(input, static_cast<uint64_t>(from_zigzag(*length)));
    return bytes || from_zigzag(*length) == -1;
}

void put_header(std::string& headers, const RecordHeader& header) {
    for (const std::optional<std::string_view>& bytes : {std::optional(header.name), header.value}) {
        put_varint(headers, to_zigzag(bytes ? std::ssize(*bytes) : -1));
        headers += bytes.value_or("");
    }
}

std::optional<RecordHeader> take_header(std::string_view& headers) {
    std::optional<std::string_view> name, value;
    if (!take_nullable(headers, name) || !name || !take_nullable(headers, value)) return std::nullopt;
    return RecordHeader{*name, value};
}

void RecordMetadata::encode(std::string& out) const {
    put_varint(out, to_zigzag(time_delta_ms));
    // The lowest bit is `is_null`. The other bits are the size of the key plus 1, or 0 if there is no key.
    put_varint(out, (key ? key->size() + 1 : 0) * 2 + is_null);
    if (key) out += *key;
    out += headers;
}

std::string RecordMetadata::encode_if_needed() const {
    std::string item;
    if (key || is_null || !headers.empty()) encode(item);
    return item;
}

std::optional<RecordMetadata> RecordMetadata::decode(ByteView item) {
    std::string_view rest = as_text(item);
    const std::optional<uint64_t> time = take_varint(rest), key_tag = take_varint(rest);
    if (!time || !key_tag) return std::nullopt;

    RecordMetadata metadata{from_zigzag(*time), *key_tag % 2 != 0};
    if (*key_tag >= 2) {
        metadata.key = take_prefix(rest, *key_tag / 2 - 1);
        if (!metadata.key) return std::nullopt;
    }

    for (metadata.headers = rest; !rest.empty(); ++metadata.header_count)
        if (!take_header(rest)) return std::nullopt;
    return metadata;
}

std::string encode_metadata_block(int64_t base_time_ms, std::span<const ByteView> items) {
    std::string block(reinterpret_cast<const char*>(&base_time_ms), sizeof base_time_ms);
    for (ByteView item : items) {
        put_varint(block, item.size());
        block += as_text(item);
    }
    return block;
}

std::optional<MetadataReader> MetadataReader::open(const EntryHeader& header, ByteView body) {
    if ((header.flags & kEntryHasMetadata) == 0) return std::nullopt;

    MetadataReader reader;
    reader.items_ = as_text(body.subspan(records_bytes(header.record_count, body)));
    const auto base_time = take_prefix(reader.items_, sizeof reader.base_time_ms_);
    if (!base_time) return std::nullopt;
    std::memcpy(&reader.base_time_ms_, base_time->data(), base_time->size());

    // Validate the entire block now, so that next() returns exactly one item for each record.
    MetadataReader check = reader;
    for (uint32_t i = 0; i < header.record_count; ++i)
        if (!check.next()) return std::nullopt;
    return check.items_.empty() ? std::optional(reader) : std::nullopt;
}

std::optional<ByteView> MetadataReader::next() {
    const std::optional<uint64_t> size = take_varint(items_);
    const auto item = size ? take_prefix(items_, *size) : std::nullopt;
    return item ? std::optional(as_bytes(*item)) : std::nullopt;
}

}  // namespace raftd
