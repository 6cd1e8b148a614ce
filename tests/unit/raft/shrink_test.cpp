// A shrunk scenario must still fail and must contain no unnecessary commands, which would mislead the reader.
#include "tests/support/raft_shrink.h"

#include <gtest/gtest.h>

namespace raftd::raft::test {
namespace {

/// Returns the 1-based position of the first crash of n2 after an election of n1, or 0 if there is none.
size_t failure_position(const Commands& commands) {
    bool elected = false;
    for (size_t at = 0; at < commands.size(); ++at) {
        elected |= commands[at] == "elect n1";
        if (elected && commands[at] == "crash n2") return at + 1;
    }
    return 0;
}

TEST(RaftShrink, RemovesUnnecessaryCommands) {
    for (size_t position = 1; position < 90; ++position) {
        Commands commands{"cluster nodes=3"};
        for (size_t i = 1; i < 100; ++i) commands.push_back("wait " + std::to_string(i));
        commands[position] = "elect n1";
        commands[position + 10] = "crash n2";
        remove_commands(commands, failure_position);
        EXPECT_EQ(commands, (Commands{"cluster nodes=3", "elect n1", "crash n2"}));
    }
}

TEST(RaftShrink, MergesCommandSequences) {
    const auto fails_after_election = [](const Commands& commands) {
        const auto has = [&](const char* command) {
            return std::find(commands.begin(), commands.end(), command) != commands.end();
        };
        const bool elected = has("elect n1") || (has("campaign n1") && has("deliver n1 n2") && has("deliver n2 n1"));
        return elected && commands.back() == "crash n2" ? commands.size() : 0;
    };
    Commands commands{"cluster nodes=3", "campaign n1", "deliver n1 n2", "deliver n2 n1", "crash n2"};
    merge_commands(commands, fails_after_election);
    EXPECT_EQ(commands, (Commands{"cluster nodes=3", "elect n1", "crash n2"}));
}

}  // namespace
}  // namespace raftd::raft::test
