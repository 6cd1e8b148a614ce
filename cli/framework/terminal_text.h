// Makes any bytes safe to show on a terminal. The functions of cli/framework/command.h apply this to everything that
// they write to a terminal, so a command cannot forget it, and to nothing that they write to a pipe or a file. Pure.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

namespace raftd::cli {

/// Whether a text may contain the colors of view::colorize().
enum class Colors : uint8_t { escaped, kept };

/// Returns `bytes` with \xNN in place of invalid UTF-8 and of control characters other than line breaks and tabs, and
/// with \uNNNN in place of the controls that change the direction of text. The output of view::Json has only the
/// latter, so it keeps its meaning.
std::string escape_for_terminal(std::string_view bytes, Colors colors);

}  // namespace raftd::cli
