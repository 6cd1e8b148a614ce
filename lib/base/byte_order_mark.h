// Byte order marks, which Windows programs and spreadsheets put at the start of a text file. raftd reads text only as
// UTF-8. It recognizes UTF-16 by its mark alone, and converts nothing. All functions are pure.
#pragma once

#include <string_view>

namespace raftd {

/// Completes an error message about text that satisfies is_utf16().
inline constexpr const char* kUtf16Problem = "is encoded in UTF-16, but must be UTF-8";

/// Returns true if `text` starts with a byte order mark of UTF-16, which valid UTF-8 never does.
constexpr bool is_utf16(std::string_view text) { return text.starts_with("\xff\xfe") || text.starts_with("\xfe\xff"); }

/// Returns `text` without the byte order mark of UTF-8 at its start, if it has one.
constexpr std::string_view strip_utf8_mark(std::string_view text) {
    constexpr std::string_view kMark = "\xef\xbb\xbf";
    return text.starts_with(kMark) ? text.substr(kMark.size()) : text;
}

}  // namespace raftd
