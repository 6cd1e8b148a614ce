// raft_model: explores named state spaces of the Raft core breadth-first and reports their sizes.
//   raft_model [--states N] [--terms N] [--entries N] [--messages N] [--crashes N] [--doubles N] [NAME ...]
// Without a name, all profiles are explored. --states limits the number of states (default: unlimited), and
// the other options override the profile's bounds. If a state violates an invariant, the program prints the
// trace and exits with code 1.
#include <chrono>
#include <cstdio>
#include <cstdlib>
#include <cstring>

#include "tests/simulated/model/explore.h"

using namespace raftd::raft::model;

namespace {
struct Option {
    const char* name;
    uint64_t Bounds::*bound;
    std::optional<uint64_t> value;
};

bool run(const std::string& name, const std::vector<Option>& options, uint64_t states_max) {
    const auto started_at = std::chrono::steady_clock::now();
    Bounds bounds = profile(name);
    for (const Option& option : options)
        if (option.value) bounds.*option.bound = *option.value;
    const SearchResult result = explore(bounds, states_max);
    const double elapsed_s = std::chrono::duration<double>(std::chrono::steady_clock::now() - started_at).count();
    std::printf(
        "%s: %lu states, %lu transitions, depth %zu, %s; %zu member states, %zu messages; %.1f s, %.0f "
        "states/s\n",
        name.c_str(), result.states, result.transitions, result.depth, result.is_complete ? "complete" : "incomplete",
        result.machines, result.messages, elapsed_s, static_cast<double>(result.states) / elapsed_s);
    if (!result.violation.empty()) std::printf("violated: %s", result.violation.c_str());
    std::fflush(stdout);
    return result.violation.empty();
}
}  // namespace

int main(int argc, char** argv) {
    uint64_t states_max = UINT32_MAX - 1;
    std::vector<Option> options{{"--terms", &Bounds::terms, {}},
                                {"--entries", &Bounds::entries, {}},
                                {"--messages", &Bounds::messages, {}},
                                {"--crashes", &Bounds::crashes, {}},
                                {"--doubles", &Bounds::duplicates, {}}};
    std::vector<std::string> names;
    for (int at = 1; at < argc; ++at) {
        const bool value = argv[at][0] == '-' && at + 1 < argc;
        bool known = !value;
        if (!value) names.emplace_back(argv[at]);
        if (value && std::strcmp(argv[at], "--states") == 0)
            states_max = std::strtoull(argv[at + 1], nullptr, 10), known = true;
        for (Option& option : options)
            if (value && std::strcmp(argv[at], option.name) == 0)
                option.value = std::strtoull(argv[at + 1], nullptr, 10), known = true;
        if (!known) {
            std::fprintf(stderr, "raft_model: unknown option %s\n", argv[at]);
            return 2;
        }
        if (value) ++at;
    }
    if (names.empty()) names = profile_names();
    bool passed = true;
    try {
        for (const std::string& name : names) passed = run(name, options, states_max) && passed;
    } catch (const std::invalid_argument& exception) {
        std::fprintf(stderr, "raft_model: %s\n", exception.what());
        return 2;
    }
    return passed ? 0 : 1;
}
