#include "base/text.h"

#include <cstdint>
#include <cstring>

namespace raftd {
namespace {

/// Replaces each byte at which `kept_length` returns 0 with \xNN.
std::string escape_bytes(std::string_view bytes, size_t (*kept_length)(std::string_view)) {
    std::string out;
    while (!bytes.empty()) {
        const size_t count = kept_length(bytes);
        if (count == 0) append_hex(out, "\\x", static_cast<unsigned char>(bytes.front()));
        out += bytes.substr(0, count);
        bytes.remove_prefix(count == 0 ? 1 : count);
    }
    return out;
}

}  // namespace

size_t utf8_sequence_length(std::string_view text) {
    auto at = [&](size_t i) { return i < text.size() ? static_cast<unsigned char>(text[i]) : 0u; };
    const unsigned first = at(0), second = at(1);
    if (first < 0x80) return text.empty() ? 0 : 1;
    if (first < 0xc2 || first >= 0xf5) return 0;

    size_t count = 4;
    if (first < 0xf0) count = first < 0xe0 ? 2 : 3;

    // The range of the second byte excludes overlong encodings, surrogates and code points above U+10FFFF.
    unsigned low = 0x80, high = 0xbf;
    switch (first) {
        case 0xe0: low = 0xa0; break;
        case 0xed: high = 0x9f; break;
        case 0xf0: low = 0x90; break;
        case 0xf4: high = 0x8f; break;
        default: break;
    }
    if (second < low || second > high) return 0;

    for (size_t i = 2; i < count; ++i)
        if ((at(i) & 0xc0) != 0x80) return 0;
    return count;
}

size_t printable_length(std::string_view text) {
    const size_t count = utf8_sequence_length(text);
    if (count == 0) return 0;
    const auto first = static_cast<unsigned char>(text.front());
    // The last case is the control characters U+0080 to U+009F.
    const bool is_control = (first < 0x20 && first != '\t') || first == 0x7f ||
                            (first == 0xc2 && static_cast<unsigned char>(text[1]) < 0xa0);
    return is_control ? 0 : count;
}

bool is_utf8(std::string_view text) {
    // Most text is ASCII, which can be checked eight bytes at a time.
    for (uint64_t word = 0; text.size() >= sizeof word; text.remove_prefix(sizeof word)) {
        std::memcpy(&word, text.data(), sizeof word);
        if ((word & 0x8080'8080'8080'8080) != 0) break;
    }

    while (!text.empty()) {
        const size_t count = static_cast<unsigned char>(text.front()) < 0x80 ? 1 : utf8_sequence_length(text);
        if (count == 0) return false;
        text.remove_prefix(count);
    }
    return true;
}

std::string to_lower(std::string_view text) {
    std::string lower(text);
    for (char& c : lower)
        if (c >= 'A' && c <= 'Z') c = static_cast<char>(c + 32);
    return lower;
}

void append_hex(std::string& text, const char* prefix, unsigned char byte) {
    static constexpr char kDigits[] = "0123456789abcdef";
    if (*prefix != 0) text.append(prefix);
    text.push_back(kDigits[byte >> 4]);
    text.push_back(kDigits[byte & 15]);
}

std::string escape_invalid_utf8(std::string_view bytes) { return escape_bytes(bytes, utf8_sequence_length); }

std::string escape_unprintable(std::string_view bytes) { return escape_bytes(bytes, printable_length); }

}  // namespace raftd
