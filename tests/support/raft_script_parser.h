// Parses the lines of a scenario script (tests/simulated/scenarios/raft/README.md).
#pragma once

#include <algorithm>
#include <map>
#include <sstream>
#include <stdexcept>
#include <string>
#include <vector>

#include "raftd/configuration.h"

namespace raftd::raft::test {

struct ScriptError : std::runtime_error {
    using std::runtime_error::runtime_error;
};

/// A parsed command: its positional words and its key=value options.
struct Command {
    std::vector<std::string> words;
    std::map<std::string, std::string> options;

    explicit Command(const std::string& line) {
        std::istringstream in(line);
        for (std::string word; in >> word;) {
            const size_t equal = word.find('=');
            if (equal == std::string::npos)
                words.push_back(word);
            else
                options[word.substr(0, equal)] = word.substr(equal + 1);
        }
    }
    const std::string& word(size_t at) const {
        if (at >= words.size()) throw ScriptError("missing argument");
        return words[at];
    }
    bool has(const std::string& word) const { return std::find(words.begin(), words.end(), word) != words.end(); }
    uint64_t number(const std::string& name, uint64_t fallback) const {
        const auto found = options.find(name);
        return found == options.end() ? fallback : std::stoull(found->second);
    }
};

inline NodeId parse_node(const std::string& word) {
    if (word.size() < 2 || word[0] != 'n') throw ScriptError("not a member: " + word);
    return NodeId{std::stoull(word.substr(1))};
}
/// Parses `index@term`.
inline EntryId parse_entry_id(const std::string& word) {
    const size_t at = word.find('@');
    if (at == std::string::npos) throw ScriptError("not an entry: " + word);
    return {Term{std::stoull(word.substr(at + 1))}, Index{std::stoull(word.substr(0, at))}};
}
inline std::vector<std::string> split(const std::string& text, char separator) {
    std::vector<std::string> out;
    std::istringstream in(text);
    for (std::string part; std::getline(in, part, separator);) out.push_back(part);
    return out;
}

/// Parses a list such as `1,2*5,4?,5?!`. `*5` sets the priority, `?` marks a learner and `!` requests
/// promotion.
inline std::vector<Member> parse_members(const std::string& words) {
    std::vector<Member> out;
    for (const std::string& word : split(words, ',')) {
        const size_t star = word.find('*');
        out.push_back({NodeId{std::stoull(word)}, word.find('?') != std::string::npos,
                       word.find('!') != std::string::npos,
                       static_cast<uint8_t>(star == std::string::npos ? 0 : std::stoul(word.substr(star + 1)))});
    }
    return out;
}

}  // namespace raftd::raft::test
