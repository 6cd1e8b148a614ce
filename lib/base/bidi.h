// Recognizes the Unicode controls that change the direction of the text after them: the embeddings and overrides
// U+202A to U+202E, and the isolates U+2066 to U+2069. They can make a line read as something that it does not say.
// Joiners and directional marks are not included, because ordinary text needs them and they affect only their
// neighbors. Pure.
#pragma once

#include <cstddef>
#include <string_view>

#include "base/text.h"

namespace raftd {

/// The length of each of these controls in UTF-8.
inline constexpr size_t kBidiControlBytes = 3;

/// Returns the code point of the control with which the UTF-8 `text` starts, or 0 if it starts with anything else.
constexpr unsigned leading_bidi_control(std::string_view text) {
    if (text.size() < kBidiControlBytes || text[0] != '\xe2') return 0;
    const unsigned last = static_cast<unsigned char>(text[2]);
    if (text[1] == '\x80' && last >= 0xaa && last <= 0xae) return 0x2000 + (last & 0x3f);
    if (text[1] == '\x81' && last >= 0xa6 && last <= 0xa9) return 0x2040 + (last & 0x3f);
    return 0;
}

/// Like printable_length(), but returns 0 if `text` starts with one of these controls.
inline size_t displayable_length(std::string_view text) {
    return leading_bidi_control(text) != 0 ? 0 : printable_length(text);
}

}  // namespace raftd
