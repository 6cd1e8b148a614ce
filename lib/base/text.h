// Converts arbitrary bytes to text. The names of cursors, producers and Kafka groups may contain any bytes, but logs,
// terminals, metrics and the strings of the wire protocols require UTF-8. All functions are pure.
#pragma once

#include <string>
#include <string_view>

namespace raftd {

/// Returns the length in bytes of the UTF-8 sequence at the start of `text`, or 0 if the sequence is invalid.
size_t utf8_sequence_length(std::string_view text);
/// Returns the length in bytes of the character at the start of `text`. Returns 0 if that character is not valid UTF-8
/// or is a control character other than a tab.
size_t printable_length(std::string_view text);
bool is_utf8(std::string_view text);
/// Returns `text` with its ASCII letters in lowercase.
std::string to_lower(std::string_view text);

/// Appends `prefix` and then `byte` as two hexadecimal digits to `text`.
void append_hex(std::string& text, const char* prefix, unsigned char byte);
/// Returns the value of a lowercase hexadecimal digit, or -1 if `c` is not one.
constexpr int hex_digit_value(char c) {
    if (c >= '0' && c <= '9') return c - '0';
    return c >= 'a' && c <= 'f' ? c - 'a' + 10 : -1;
}
/// Returns `bytes` with each byte that is not part of valid UTF-8 replaced by \xNN.
std::string escape_invalid_utf8(std::string_view bytes);
/// Returns `bytes` with invalid UTF-8 and control characters (including newlines, but not tabs) replaced by
/// \xNN. This prevents untrusted text from injecting terminal escape sequences or forging lines of output.
std::string escape_unprintable(std::string_view bytes);

}  // namespace raftd
