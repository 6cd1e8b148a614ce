#include "view/records.h"

#include <algorithm>
#include <cstring>

#include "base/format.h"
#include "base/record_metadata.h"
#include "view/text.h"

namespace raftd::view {
namespace {

constexpr std::pair<std::string_view, Framing> kFramings[] = {
    {"length", Framing::length}, {"lines", Framing::lines}, {"nul", Framing::nul}, {"raw", Framing::raw}};
constexpr std::pair<std::string_view, DataEncoding> kEncodings[] = {
    {"auto", DataEncoding::automatic}, {"base64", DataEncoding::encode_base64}, {"text", DataEncoding::text}};

constexpr std::string_view kBase64Digits = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

/// The value of each byte as a Base64 digit, or -1.
struct Base64Values {
    constexpr Base64Values() {
        for (size_t byte = 0; byte < std::size(of); ++byte)
            of[byte] = static_cast<int8_t>(kBase64Digits.find(static_cast<char>(byte)));
    }
    int8_t of[256] = {};
};
constexpr Base64Values kBase64Values;

uint32_t decode_big_endian(std::string_view bytes) {
    uint32_t value = 0;
    for (char byte : bytes.substr(0, 4)) value = value << 8 | static_cast<unsigned char>(byte);
    return value;
}

}  // namespace

FramingNames framing_names() { return {std::begin(kFramings), std::end(kFramings)}; }
EncodingNames encoding_names() { return {std::begin(kEncodings), std::end(kEncodings)}; }

std::optional<Framing> find_framing(std::string_view name) {
    for (const auto& [word, framing] : kFramings)
        if (word == name) return framing;
    return std::nullopt;
}
std::optional<DataEncoding> find_encoding(std::string_view name) {
    for (const auto& [word, encoding] : kEncodings)
        if (word == name) return encoding;
    return std::nullopt;
}

Error RecordSplitter::too_long_error(uint64_t bytes) const {
    const char* unit = framing_ == Framing::lines ? "line" : "record";
    // Four bytes of text amount to a length of at least 144 MiB.
    const bool may_be_text = framing_ == Framing::length && bytes >= uint64_t{'\t'} << 24;
    return error(Errc::bad_input, Reason::too_large,
                 fmt::format("{} {} is too large: at least {} bytes, but the limit is {}", unit, record_number(), bytes,
                             record_bytes_max_),
                 may_be_text ? "--format length expects a big-endian u32 before each record; omit it to read one "
                               "record per line"
                             : "raise record_bytes_max under [log] in each member's raftd.toml (up to 16MiB)");
}

Result<void> RecordSplitter::add(ByteView record, std::vector<ByteView>& records) {
    if (record.size() > record_bytes_max_) return too_long_error(record.size());
    records.push_back(record);
    ++record_count_;
    return {};
}

Result<void> RecordSplitter::feed_length_prefixed(ByteView chunk, std::vector<ByteView>& records) {
    while (!chunk.empty()) {
        uint64_t needed_bytes = partial_.size() < 4 ? 4 : 4 + uint64_t{decode_big_endian(partial_)};
        if (partial_.empty() && chunk.size() >= 4) {  // avoid a copy if the chunk has the entire record
            uint64_t length = decode_big_endian(as_text(chunk));
            if (chunk.size() - 4 >= length) {
                TRY_VOID(add(chunk.subspan(4, length), records));
                chunk = chunk.subspan(4 + length);
                continue;
            }
        }

        // Otherwise, collect the length and then the data in `partial_`.
        uint64_t copy_bytes = std::min<uint64_t>(needed_bytes - partial_.size(), chunk.size());
        partial_ += as_text(chunk.first(copy_bytes));
        chunk = chunk.subspan(copy_bytes);
        if (partial_.size() == 4 && decode_big_endian(partial_) > record_bytes_max_)
            return too_long_error(decode_big_endian(partial_));

        if (partial_.size() < 4 || partial_.size() < 4 + uint64_t{decode_big_endian(partial_)}) continue;
        assembled_ = partial_.substr(4);
        partial_.clear();
        TRY_VOID(add(as_bytes(assembled_), records));
    }
    return {};
}

Result<void> RecordSplitter::feed(ByteView chunk, std::vector<ByteView>& records) {
    if (framing_ == Framing::length) return feed_length_prefixed(chunk, records);

    const char end = framing_ == Framing::nul ? '\0' : '\n';
    std::string_view text = as_text(chunk);
    while (framing_ != Framing::raw && !text.empty()) {
        const auto* found = static_cast<const char*>(std::memchr(text.data(), end, text.size()));
        if (found == nullptr) break;

        const auto at = static_cast<size_t>(found - text.data());
        if (partial_.empty()) {
            // This is add() without the cost of its result, which is noticeable for short lines.
            if (at > record_bytes_max_) return too_long_error(at);
            records.emplace_back(reinterpret_cast<const std::byte*>(text.data()), at);
            ++record_count_;
        } else {
            partial_ += text.substr(0, at);
            assembled_ = std::exchange(partial_, {});
            TRY_VOID(add(as_bytes(assembled_), records));
        }
        text.remove_prefix(at + 1);
    }

    partial_ += text;
    if (partial_.size() > record_bytes_max_) return too_long_error(partial_.size());
    return {};
}

Result<void> RecordSplitter::finish(std::vector<ByteView>& records) {
    if (framing_ == Framing::length && !partial_.empty())
        return error(Errc::bad_input, fmt::format("record {} is truncated: unexpected end of input", record_number()));
    if (partial_.empty() && framing_ != Framing::raw) return {};
    assembled_ = std::exchange(partial_, {});
    return add(as_bytes(assembled_), records);
}

void write_record(std::string& into, Framing framing, ByteView data, bool escape) {
    if (framing == Framing::length) {
        auto length = static_cast<uint32_t>(data.size());
        for (int shift = 24; shift >= 0; shift -= 8) into.push_back(static_cast<char>(length >> shift & 0xff));
    }

    if (escape)
        into += escape_unprintable(as_text(data));
    else
        into += as_text(data);

    if (framing == Framing::lines) into.push_back('\n');
    if (framing == Framing::nul) into.push_back('\0');
}

std::string encode_base64(ByteView bytes) {
    std::string text;
    text.reserve((bytes.size() + 2) / 3 * 4);
    for (size_t i = 0; i < bytes.size(); i += 3) {
        uint32_t group = 0;
        for (size_t k = 0; k < 3; ++k)
            group = group << 8 | (i + k < bytes.size() ? static_cast<uint32_t>(bytes[i + k]) : 0u);
        for (size_t k = 0; k < 4; ++k)
            text.push_back(i + k <= bytes.size() ? kBase64Digits[group >> (18 - 6 * k) & 63] : '=');
    }
    return text;
}

std::optional<std::string> decode_base64(std::string_view text) {
    if (text.size() % 4 != 0) return std::nullopt;
    for (int i = 0; i < 2 && text.ends_with('='); ++i) text.remove_suffix(1);

    std::string bytes(text.size() * 3 / 4, '\0');
    char* next = bytes.data();
    uint32_t group = 0, bits = 0;
    for (const char digit : text) {
        const int value = kBase64Values.of[static_cast<unsigned char>(digit)];
        if (value < 0) return std::nullopt;
        group = group << 6 | static_cast<uint32_t>(value);
        bits += 6;
        if (bits < 8) continue;
        bits -= 8;
        *next++ = static_cast<char>(group >> bits);
    }
    return bytes;
}

std::string format_data_field(ByteView data, DataEncoding encoding, const std::string& name) {
    bool text = encoding == DataEncoding::text || (encoding == DataEncoding::automatic && is_utf8(as_text(data)));
    if (text) return "\"" + name + "\":" + quote_json(as_text(data));
    return "\"" + name + "_base64\":\"" + encode_base64(data) + "\"";
}

std::string format_header_json(const RecordHeader& header, DataEncoding encoding) {
    return "{" + format_data_field(as_bytes(header.name), DataEncoding::automatic, "name") + "," +
           (header.value ? format_data_field(as_bytes(*header.value), encoding, "value") : "\"value\":null") + "}";
}

/// Returns at most `bytes_max` bytes of `data`, which must be longer, without splitting a UTF-8 sequence.
static ByteView truncate_text(ByteView data, size_t bytes_max) {
    size_t end = bytes_max;
    while (end > 0 && (data[end] & std::byte{0xc0}) == std::byte{0x80}) --end;
    return data.first(bytes_max - end < 4 ? end : bytes_max);
}

/// Returns the `key`, `tombstone` and `headers` fields, each followed by a comma. Omits metadata that cannot be parsed,
/// because members store any bytes. Also omits large headers, because empty ones take twelve times as much space in
/// JSON. Truncates a large key to `bytes_max`, so that a preview of many records remains small.
static std::string format_metadata_fields(ByteView encoded, DataEncoding encoding, uint64_t bytes_max) {
    constexpr size_t kWholeKeyBytesMax = 64u << 10;
    std::optional<RecordMetadata> metadata = RecordMetadata::decode(encoded);
    if (!metadata) return {};

    std::string json;
    if (metadata->key) {
        ByteView key = as_bytes(*metadata->key);
        if (key.size() > kWholeKeyBytesMax && key.size() > bytes_max) {
            json = "\"key_size\":" + std::to_string(key.size()) + ",";
            key = truncate_text(key, bytes_max);
        }
        json += format_data_field(key, encoding, "key") + ",";
    }

    if (metadata->is_null) json += "\"tombstone\":true,";
    if (metadata->headers.empty()) return json;
    if (metadata->headers.size() > kRecordHeadersBytesMax) return json + "\"headers_omitted\":true,";

    json += "\"headers\":[";
    while (const std::optional<RecordHeader> header = take_header(metadata->headers))
        json += format_header_json(*header, encoding) + ",";
    json.back() = ']';
    return json + ",";
}

std::string format_record_json(uint64_t lsn, uint64_t timestamp_ms, ByteView data, DataEncoding encoding,
                               uint64_t bytes_max, const RecordExtras& extras) {
    constexpr size_t kUsualFieldsBytes = 160;
    std::string json;
    json.reserve(std::min<uint64_t>(data.size(), bytes_max) + kUsualFieldsBytes);
    json.append("{\"schema\":1,\"lsn\":").append(std::to_string(lsn));
    json.append(",\"timestamp_ms\":").append(std::to_string(timestamp_ms)).append(",");

    if (extras.topic != kNoTopic)
        json += "\"topic\":" + (extras.topic_name.empty() ? "null" : quote_json(extras.topic_name)) +
                ",\"position\":" + std::to_string(raw(extras.position)) + ",";
    if (!extras.metadata.empty()) json += format_metadata_fields(extras.metadata, encoding, bytes_max);

    if (data.size() > bytes_max) {
        json += "\"size\":" + std::to_string(data.size()) + ",";
        data = truncate_text(data, bytes_max);
    }
    json.append(format_data_field(data, encoding)).append(extras.is_continued ? R"(,"continued":true})" : "}");
    return json;
}

Json topic_to_json(std::string_view name, TopicId id, Position next_position) {
    return Json::object().add("name", name).add("id", id).add("next_position", next_position);
}

}  // namespace raftd::view
