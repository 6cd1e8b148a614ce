// Words from other tools (`backup`, `consume`, `--since`), which lead to "did you mean" suggestions.
#pragma once

#include <string>
#include <string_view>
#include <vector>

namespace raftd::cli {

/// Returns the raftctl equivalent of `word`, or an empty string if there is none. The result may have several
/// words, such as "-n 3", and its first word is one of `valid_names`. If the result ends with `:`, the caller
/// must append the next word of the command line to it.
std::string resolve_alias(std::string_view word, const std::vector<std::string>& valid_names);

/// Returns how to do what the unknown command `word` asks for, if no single command of raftctl does that. Otherwise
/// returns an empty string.
std::string_view find_advice(std::string_view word);

}  // namespace raftd::cli
