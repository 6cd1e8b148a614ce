#include "view/json.h"

#include <algorithm>

#include "base/format.h"
#include "view/text.h"

namespace raftd::view {

std::string quote_json(std::string_view text) {
    const auto is_plain = [](unsigned char c) { return c >= 0x20 && c < 0x7f && c != '"' && c != '\\'; };
    std::string out;
    out.reserve(text.size() + 2);
    out += '"';

    while (!text.empty()) {
        if (is_plain(static_cast<unsigned char>(text.front()))) {
            const auto run = static_cast<size_t>(std::ranges::find_if_not(text, is_plain) - text.begin());
            out += text.substr(0, run);
            text.remove_prefix(run);
            continue;
        }

        size_t count = utf8_sequence_length(text);
        char c = text.front();
        if (count == 0)
            out += "\xef\xbf\xbd";  // U+FFFD, the replacement character
        else if (c == '"' || c == '\\')
            out.append("\\").push_back(c);
        else if (c == '\n')
            out += "\\n";
        else if (static_cast<unsigned char>(c) < 0x20 || c == 0x7f)
            append_hex(out, "\\u00", static_cast<unsigned char>(c));
        else if (printable_length(text) == 0)  // U+0080 to U+009F, whose second byte is the code point
            append_hex(out, "\\u00", static_cast<unsigned char>(text[1]));
        else
            out += text.substr(0, count);
        text.remove_prefix(count == 0 ? 1 : count);
    }

    out += '"';
    return out;
}

Json& Json::add(std::string_view key, double value) { return put(key, fmt::format("{:.6g}", value)); }

Json& Json::put(std::string_view key, std::string_view value) {
    if (text_.size() > 1) text_ += ",";
    if (close_ == '}') text_.append(quote_json(key)).append(":");
    text_ += value;
    return *this;
}

std::string Json::to_line() const { return "{\"schema\":1" + (text_.size() > 1 ? "," + text_.substr(1) : "") + "}\n"; }

}  // namespace raftd::view
