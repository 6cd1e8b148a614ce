// Quotes the paths and names in hints, which users paste into a shell. Pure.
#pragma once

#include <algorithm>
#include <cctype>
#include <cstring>
#include <string>
#include <string_view>
#include <vector>

#include "base/text.h"

namespace raftd {

/// Returns `text` as a single shell word, quoted only if necessary, so that hints can be pasted into a shell.
inline std::string shell_quote(std::string_view text) {
    auto is_safe_char = [](char c) {
        return std::isalnum(static_cast<unsigned char>(c)) != 0 || std::strchr("_-./:=@%+,", c) != nullptr;
    };
    if (!text.empty() && std::ranges::all_of(text, is_safe_char)) return std::string(text);

    // Unprintable text needs the $'\xNN' quoting of bash and zsh.
    const bool is_printable = escape_unprintable(text) == text;
    std::string escaped;
    for (char c : text) {
        if (c == '\'') escaped += is_printable ? "'\\'" : "\\";
        if (c == '\\' && !is_printable) escaped += "\\";
        escaped += c;
    }
    return is_printable ? "'" + escaped + "'" : "$'" + escape_unprintable(escaped) + "'";
}

/// Returns the command that consists of `words`, each of which is quoted. Use this for the command in a hint.
inline std::string shell_join(const std::vector<std::string>& words) {
    std::string command;
    for (const std::string& word : words) command += (command.empty() ? "" : " ") + shell_quote(word);
    return command;
}

}  // namespace raftd
