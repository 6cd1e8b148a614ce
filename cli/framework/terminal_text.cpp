#include "cli/framework/terminal_text.h"

#include <algorithm>

#include "base/bidi.h"
#include "base/format.h"
#include "base/text.h"

namespace raftd::cli {
namespace {

/// Returns how many bytes at the start of `bytes` may reach a terminal unchanged, unless they change its direction.
size_t harmless_length(std::string_view bytes, Colors colors) {
    if (bytes.starts_with('\n')) return 1;
    if (colors == Colors::kept)
        for (const std::string_view color : {"\x1b[31m", "\x1b[33m", "\x1b[0m"})
            if (bytes.starts_with(color)) return color.size();
    return printable_length(bytes);
}

}  // namespace

std::string escape_for_terminal(std::string_view bytes, Colors colors) {
    std::string text;
    while (!bytes.empty()) {
        const size_t length = harmless_length(bytes, colors);
        if (const unsigned control = leading_bidi_control(bytes); control != 0)
            text += fmt::format("\\u{:04x}", control);
        else if (length == 0)
            append_hex(text, "\\x", static_cast<unsigned char>(bytes.front()));
        else
            text += bytes.substr(0, length);
        bytes.remove_prefix(std::max<size_t>(length, 1));
    }
    return text;
}

}  // namespace raftd::cli
