// What people call the commands and flags of raftctl who know other tools: `backup`, `consume`, `--since`.
#pragma once

#include <string>
#include <string_view>
#include <vector>

namespace raftd::cli {

/// What to type in place of `word`, where `known` are the commands or flags that may stand there: the first
/// word of the answer is one of them. "-n 3"; ending with `:`, the next word belongs to it. Empty: no idea.
std::string resolve_alias(std::string_view word, const std::vector<std::string>& valid_names);

}  // namespace raftd::cli
