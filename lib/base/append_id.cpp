#include "base/append_id.h"

#include <algorithm>
#include <array>

#include "base/check.h"
#include "base/text.h"

namespace raftd {
namespace {

/// Adds the length first, so that different sequences of fields never give the same input.
void add_field(Sha256Hasher& hasher, std::string_view field) {
    const uint64_t size = field.size();
    hasher.add(std::as_bytes(std::span(&size, 1)));
    hasher.add(as_bytes(field));
}

/// Encodes `headers` again, which also normalizes their lengths.
std::string copy_headers(std::string_view headers, bool omits_id) {
    std::string copy;
    while (const std::optional<RecordHeader> header = take_header(headers))
        if (!omits_id || header->name != kAppendIdHeader) put_header(copy, *header);
    return copy;
}

}  // namespace

std::optional<StoredId> parse_stored_id(std::string_view value) {
    // A branch between the two ranges would be mispredicted for almost every digit of a hash.
    static constexpr auto kIsDigit = [] {
        std::array<bool, 256> table{};
        for (size_t c = 0; c < table.size(); ++c) table[c] = hex_digit_value(static_cast<char>(c)) >= 0;
        return table;
    }();
    const auto is_digit = [](unsigned char c) { return kIsDigit[c]; };
    if (value.size() != StoredId::kIdDigits + StoredId::kContentDigits || !std::ranges::all_of(value, is_digit))
        return std::nullopt;
    return StoredId{value.substr(0, StoredId::kIdDigits), value.substr(StoredId::kIdDigits)};
}

std::optional<StoredId> find_stored_id(const RecordMetadata& metadata) {
    for (std::string_view headers = metadata.headers; const std::optional<RecordHeader> header = take_header(headers);)
        if (header->name == kAppendIdHeader) return parse_stored_id(header->value.value_or(""));
    return std::nullopt;
}

std::string with_stored_id(ByteView item, std::string_view value) {
    RecordMetadata metadata = RecordMetadata::decode(item).value_or(RecordMetadata{});
    std::string headers = copy_headers(metadata.headers, true);
    put_header(headers, {kAppendIdHeader, value});
    metadata.headers = headers;
    return metadata.encode_if_needed();
}

AppendIdHasher::AppendIdHasher(std::string_view id) {
    add_field(id_, id);
    add_field(content_, id);
}

void AppendIdHasher::add(std::string_view topic, ByteView value, ByteView item) {
    RecordMetadata metadata = RecordMetadata::decode(item).value_or(RecordMetadata{});
    const std::string headers = copy_headers(metadata.headers, !has_record_);
    metadata.headers = headers;
    metadata.time_delta_ms = 0;

    if (!has_record_) add_field(id_, topic);
    has_record_ = true;
    add_field(content_, topic);
    add_field(content_, metadata.encode_if_needed());
    add_field(content_, as_text(value));
}

std::string AppendIdHasher::finish() {
    CHECK(has_record_);
    return to_hex(id_.finish()).substr(0, StoredId::kIdDigits) +
           to_hex(content_.finish()).substr(0, StoredId::kContentDigits);
}

}  // namespace raftd
