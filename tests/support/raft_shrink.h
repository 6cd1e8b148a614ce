// Minimizes a list of commands that reproduces a failure.
#pragma once

#include <algorithm>
#include <functional>
#include <string>
#include <vector>

namespace raftd::raft::test {

using Commands = std::vector<std::string>;
/// Runs the commands and returns how many ran up to the failure, or 0 if there was no failure. Must skip
/// commands that became invalid because earlier ones were removed.
using FailureProbe = std::function<size_t(const Commands&)>;

/// Removes halves, then quarters and so on down to single commands, as long as the failure remains. Keeps the
/// first command, which creates the cluster. `commands` must reproduce the failure.
inline void remove_commands(Commands& commands, const FailureProbe& probe) {
    for (size_t size = std::max<size_t>(commands.size() / 2, 1);; size = std::max<size_t>(size / 2, 1)) {
        bool shrunk = false;
        for (size_t from = 1; from < commands.size();) {
            Commands rest = commands;
            const auto begin = rest.begin() + static_cast<std::ptrdiff_t>(from);
            rest.erase(begin, begin + static_cast<std::ptrdiff_t>(std::min(size, rest.size() - from)));
            const size_t used = probe(rest);
            if (used == 0) {
                from += size;
                continue;
            }
            rest.resize(used);
            commands = std::move(rest);
            shrunk = true;
        }
        if (size == 1 && !shrunk) return;
    }
}

/// Tries to replace each command with a higher-level command that makes several others unnecessary.
inline void merge_commands(Commands& commands, const FailureProbe& probe) {
    for (size_t at = 1; at < commands.size(); ++at) {
        const size_t word = commands[at].find(' ');
        const std::string node = word == std::string::npos ? " n1" : commands[at].substr(word, 3);
        for (const std::string& replacement : {std::string("start"), "elect" + node, std::string("stabilize")}) {
            if (at >= commands.size()) return;
            Commands shorter = commands;
            shorter[at] = replacement;
            if (probe(shorter) == 0) continue;
            remove_commands(shorter, probe);
            if (shorter.size() < commands.size()) commands = shorter;
        }
    }
}

}  // namespace raftd::raft::test
