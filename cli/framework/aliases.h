// Other names for raftctl's commands and flags. Names from earlier versions still work, but the help omits them. Names
// from other tools (`backup`, `consume`, `--since`) only lead to "did you mean" suggestions.
#pragma once

#include <string>
#include <string_view>
#include <vector>

namespace raftd::cli {

/// The CommandHelp::group of a subcommand that remains only for compatibility. Help and completion omit it.
inline constexpr const char* kHiddenGroup = "hidden";

/// Returns the name that an earlier version used for the subcommand, flag or positional argument `name` of `command`,
/// or an empty string if there is none. `command` is a full name, such as "raftctl member add".
std::string_view find_old_name(std::string_view command, std::string_view name);

/// Returns the raftctl equivalent of `word`, or an empty string if there is none. The result may have several
/// words, such as "-n 3", and its first word is one of `valid_names`. If the result ends with `:`, the caller
/// must append the next word of the command line to it.
std::string resolve_alias(std::string_view word, const std::vector<std::string>& valid_names);

}  // namespace raftd::cli
