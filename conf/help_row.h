// Formats one flag or command for the output of --help. CLI11 only parses the arguments, because its own layout of the
// help differs between versions. conf/argument_parser.cpp and cli/framework/flags.cpp assemble the rows.
#pragma once

#include <string>

namespace raftd::conf {

/// Returns `name`, indented, and each line of `description` at `column`. A name that is too long gets its own line.
inline std::string format_help_row(const std::string& name, size_t column, const std::string& description) {
    const std::string line_break = "\n" + std::string(column, ' ');
    std::string row = "  " + name;
    row += row.size() < column ? std::string(column - row.size(), ' ') : line_break;
    for (const char character : description) row += character == '\n' ? line_break : std::string(1, character);
    return row + "\n";
}

}  // namespace raftd::conf
