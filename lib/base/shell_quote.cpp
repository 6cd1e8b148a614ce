#include "base/shell_quote.h"

#include <algorithm>
#include <cctype>

#include "base/bidi.h"

namespace raftd {
namespace {

bool is_safe_in_shell(char c) {
    return std::isalnum(static_cast<unsigned char>(c)) != 0 ||
           std::string_view("_-./:=@%+,").find(c) != std::string::npos;
}

/// Returns the position of the quote that closes the one at `at`, or `at` if no quoted text starts there. A quote that
/// follows a name is an apostrophe.
size_t find_closing_quote(std::string_view hint, size_t at) {
    const char quote = hint[at], previous = at == 0 ? ' ' : hint[at - 1];
    if (quote != '\'' && quote != '"') return at;
    if (std::string_view(" \n=$>('").find(previous) == std::string::npos) return at;

    const bool has_escapes = quote == '"' || previous == '$';
    for (size_t end = at + 1; end < hint.size(); ++end) {
        if (hint[end] == quote) return end;
        if (hint[end] == '\\' && has_escapes) ++end;
    }
    return at;
}

}  // namespace

std::string shell_quote(std::string_view text) {
    if (!text.empty() && std::ranges::all_of(text, is_safe_in_shell)) return std::string(text);

    // Text that a terminal must not receive needs the $'\xNN' quoting of bash and zsh.
    std::string plain, escaped;
    bool needs_escapes = false;
    while (!text.empty()) {
        const size_t length = displayable_length(text);
        const std::string_view character = text.substr(0, length);
        if (length == 0) append_hex(escaped, "\\x", static_cast<unsigned char>(text.front()));
        if (character == "'" || character == "\\") escaped += '\\';
        escaped += character;
        plain += character == "'" ? "'\\''" : character;
        needs_escapes |= length == 0;
        text.remove_prefix(std::max<size_t>(length, 1));
    }
    return needs_escapes ? "$'" + escaped + "'" : "'" + plain + "'";
}

std::string shell_join(const std::vector<std::string>& words) {
    std::string command;
    for (const std::string& word : words) command += (command.empty() ? "" : " ") + shell_quote(word);
    return command;
}

std::vector<std::string_view> split_hint(std::string_view hint) {
    std::vector<std::string_view> words;
    size_t start = 0;
    for (size_t at = 0; at <= hint.size(); ++at) {
        if (at < hint.size() && hint[at] != ' ' && hint[at] != '\n') {
            at = find_closing_quote(hint, at);
            continue;
        }
        // lint: allow message-text. Only shell syntax is matched.
        if (at > start) words.push_back(hint.substr(start, at - start));
        start = at + 1;
    }
    return words;
}

}  // namespace raftd
