// Quotes the paths and names in hints, which users paste into a shell, and finds the words of a hint again. Pure.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/text.h"

namespace raftd {

/// Returns `text` as a single shell word, quoted only if necessary, so that hints can be pasted into a shell.
std::string shell_quote(std::string_view text);

/// Returns the command that consists of `words`, each of which is quoted. Use this for the command in a hint.
std::string shell_join(const std::vector<std::string>& words);

/// Splits `hint`, which may mix sentences and commands, at the spaces and line breaks outside of quotes. The words
/// point into `hint` and keep their quotes, so a user's text never equals a word that the program has written. Code
/// that examines or edits a hint must use these words instead of searching the text.
std::vector<std::string_view> split_hint(std::string_view hint);

}  // namespace raftd
