// Runs each golden script in tests/simulated/scenarios/raft as a separate test. RAFTD_REWRITE=1 replaces the expected
// output in each script with the actual output; review the differences afterward. To run a single script:
//   test_raft --gtest_filter='*append_conflict_replaces_tail*'
#include "tests/support/raft_script.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <filesystem>
#include <fstream>
#include <sstream>
#include <vector>

namespace raftd::raft::test {
namespace {

std::vector<std::filesystem::path> list_scripts() {
    std::vector<std::filesystem::path> paths;
    for (const auto& entry : std::filesystem::directory_iterator(RAFTD_SOURCE_DIR "/tests/simulated/scenarios/raft"))
        if (entry.path().extension() == ".txt") paths.push_back(entry.path());
    std::sort(paths.begin(), paths.end());
    return paths;
}

class RaftScript : public testing::TestWithParam<std::filesystem::path> {};

TEST_P(RaftScript, MatchesExpectedOutput) {
    std::ifstream in(GetParam());
    std::stringstream text;
    text << in.rdbuf();
    ASSERT_EQ(text.str().rfind("# ", 0), 0u) << "a script must start with a descriptive comment";
    const ScriptResult result = run_script(text.str());
    if (std::getenv("RAFTD_REWRITE") != nullptr && !result.rewritten.empty()) {
        std::ofstream(GetParam()) << result.rewritten;
        return;
    }
    if (!result.failure.empty()) FAIL() << GetParam().filename().string() << " " << result.failure;
}

INSTANTIATE_TEST_SUITE_P(Scenarios, RaftScript, testing::ValuesIn(list_scripts()),
                         [](const auto& script) { return script.param.stem().string(); });

}  // namespace
}  // namespace raftd::raft::test
