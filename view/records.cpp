#include "view/records.h"

#include <algorithm>
#include <cstring>

#include "view/json.h"
#include "view/text.h"

namespace raftd::view {
namespace {

uint32_t big_endian(std::string_view four) {
    uint32_t value = 0;
    for (char byte : four.substr(0, 4)) value = value << 8 | static_cast<unsigned char>(byte);
    return value;
}

}  // namespace

Framings framings() {
    return {
        {"length", Framing::length}, {"lines", Framing::lines}, {"nul", Framing::nul}, {"raw", Framing::raw}};
}
DataForms data_forms() {
    return {{"auto", DataAs::automatic}, {"base64", DataAs::base64}, {"text", DataAs::text}};
}

Error Splitter::too_long(uint64_t bytes) const {
    const char* unit = framing_ == Framing::lines ? "line " : "record ";
    return error(
        Errc::bad_input, Reason::too_large,
        unit + std::to_string(number()) + " is over the limit: at least " + std::to_string(bytes) +
            " bytes, and a record has at most " + std::to_string(max_),
        framing_ == Framing::length
            ? "--format length reads a u32, big-endian, before each record; without it each line is one"
            : "record_bytes_max under [log] in each member's raftd.toml allows more, up to 16MiB");
}

Result<void> Splitter::add(ByteView record, std::vector<ByteView>& records) {
    if (record.size() > max_) return too_long(record.size());
    records.push_back(record);
    ++number_;
    return {};
}

Result<void> Splitter::feed_lengths(ByteView piece, std::vector<ByteView>& records) {
    while (!piece.empty()) {
        uint64_t wanted = carry_.size() < 4 ? 4 : 4 + uint64_t{big_endian(carry_)};
        if (carry_.empty() && piece.size() >= 4) {  // whole in this piece: no copy
            uint64_t length = big_endian(as_text(piece));
            if (piece.size() - 4 >= length) {
                TRY_VOID(add(piece.subspan(4, length), records));
                piece = piece.subspan(4 + length);
                continue;
            }
        }
        uint64_t taken = std::min<uint64_t>(wanted - carry_.size(), piece.size());
        carry_ += as_text(piece.first(taken));
        piece = piece.subspan(taken);
        if (carry_.size() == 4 && big_endian(carry_) > max_) return too_long(big_endian(carry_));
        if (carry_.size() < 4 || carry_.size() < 4 + uint64_t{big_endian(carry_)}) continue;
        whole_ = carry_.substr(4);
        carry_.clear();
        TRY_VOID(add(as_bytes(whole_), records));
    }
    return {};
}

Result<void> Splitter::feed(ByteView piece, std::vector<ByteView>& records) {
    if (framing_ == Framing::length) return feed_lengths(piece, records);
    const char end = framing_ == Framing::nul ? '\0' : '\n';
    std::string_view text = as_text(piece);
    while (framing_ != Framing::raw) {
        size_t at = text.find(end);
        if (at == std::string_view::npos) break;
        if (carry_.empty()) {
            TRY_VOID(add(as_bytes(text.substr(0, at)), records));
        } else {
            carry_ += text.substr(0, at);
            whole_ = std::exchange(carry_, {});
            TRY_VOID(add(as_bytes(whole_), records));
        }
        text.remove_prefix(at + 1);
    }
    carry_ += text;
    if (carry_.size() > max_) return too_long(carry_.size());
    return {};
}

Result<void> Splitter::finish(std::vector<ByteView>& records) {
    if (framing_ == Framing::length && !carry_.empty())
        return error(Errc::bad_input,
                     "record " + std::to_string(number()) + " is cut off: the input ended in it");
    if (carry_.empty() && framing_ != Framing::raw) return {};
    whole_ = std::exchange(carry_, {});
    return add(as_bytes(whole_), records);
}

void write_record(std::string& into, Framing framing, ByteView data, bool escape) {
    if (framing == Framing::length) {
        auto length = static_cast<uint32_t>(data.size());
        for (int shift = 24; shift >= 0; shift -= 8)
            into.push_back(static_cast<char>(length >> shift & 0xff));
    }
    if (escape)
        into += printable(as_text(data));
    else
        into += as_text(data);
    if (framing == Framing::lines) into.push_back('\n');
    if (framing == Framing::nul) into.push_back('\0');
}

std::string base64(ByteView bytes) {
    static constexpr char kDigits[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    std::string text;
    text.reserve((bytes.size() + 2) / 3 * 4);
    for (size_t i = 0; i < bytes.size(); i += 3) {
        uint32_t group = 0;
        for (size_t k = 0; k < 3; ++k)
            group = group << 8 | (i + k < bytes.size() ? static_cast<uint32_t>(bytes[i + k]) : 0u);
        for (size_t k = 0; k < 4; ++k)
            text.push_back(i + k <= bytes.size() ? kDigits[group >> (18 - 6 * k) & 63] : '=');
    }
    return text;
}

std::string data_member(ByteView data, DataAs as) {
    bool text = as == DataAs::text || (as == DataAs::automatic && is_utf8(as_text(data)));
    if (text) return "\"data\":" + json_text(as_text(data));
    return "\"data_base64\":\"" + base64(data) + "\"";
}

std::string record_json(uint64_t lsn, uint64_t timestamp_ms, ByteView data, DataAs as, uint64_t bytes_max) {
    std::string json = "{\"schema\":1,\"lsn\":" + std::to_string(lsn) +
                       ",\"timestamp_ms\":" + std::to_string(timestamp_ms) + ",";
    if (data.size() > bytes_max) {
        json += "\"size\":" + std::to_string(data.size()) + ",";
        size_t end = bytes_max;
        while (end > 0 && (data[end] & std::byte{0xc0}) == std::byte{0x80}) --end;  // not within a character
        data = data.first(bytes_max - end < 4 ? end : bytes_max);
    }
    return json + data_member(data, as) + "}";
}

}  // namespace raftd::view
