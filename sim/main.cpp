// The entry point and flags of raftsim. The first line of output gives the seed, revision and profile. After
// a failure, the last line is the command that reproduces the failure.
#include <charconv>
#include <chrono>

#include "conf/argument_parser.h"
#include "sim/commands.h"
#include "sim/gateways/workload.h"

namespace raftd::sim {
namespace {

constexpr const char* kHelpHeader =
    R"(usage: raftsim [--seed N] [--seeds COUNT] [--profile P] [--nodes N] [--time SECONDS]
               [--html FILE] [--explain [--index N]] [--trace] [--shrink]
       raftsim --scenario FILE [--seeds COUNT] [--html FILE] [--explain] [--trace] [--shrink]
       raftsim --replay FILE

Runs the real daemon, gateway and client code in virtual time and injects faults chosen by a random seed.
)";

constexpr const char* kHelpFooter = R"(A scenario file consists of these lines:
  seed N, profile P, nodes N, time SECONDS
                    the options of the original run, which determine the settings and the load
  clients N         the maximum number of clients, 1 to 4
  timing N          the seed for delays and timeouts
  without WHAT...   disable network (delayed and lost frames), drift (clock drift), strikes (crashes
                    during membership changes), restore (starting from a backup) or topics
  at SECONDS GROUP SEED
                    an event from topology, process, disk, clock, client, damage, change,
                    retention, topic, gateway or rule
  end SECONDS       stop injecting faults at this time and let the cluster recover

A batch of 200 or more seeds without --nodes, --time or --scenario must also reach every coverage
point of its profile.

Exit codes: 0 pass, 1 write error or too few membership changes, 2 correctness violation, 3 liveness
violation, 4 nondeterministic run, 5 coverage point not reached, 64 usage error, 134 failed check.
)";

std::optional<uint64_t> parse_number(std::string_view text) {
    int base = 10;
    if (text.starts_with("0x")) {
        base = 16;
        text.remove_prefix(2);
    }
    uint64_t value = 0;
    auto [end, status] = std::from_chars(text.data(), text.data() + text.size(), value, base);
    if (status != std::errc() || end != text.data() + text.size() || text.empty()) return std::nullopt;
    return value;
}

/// Returns false if there is nothing to run because the help or the version was printed.
Result<bool> parse_arguments(int argc, char** argv, CommandLine& command) {
    conf::ArgumentParser parser("raftsim", std::string(kVersion) + ", revision " + kRevision, kHelpHeader, kHelpFooter);
    const auto add_number = [&](const char* name, const char* description, uint64_t low, uint64_t high,
                                std::function<void(uint64_t)> store) {
        parser.add_option(name, description, [=](const std::string& text) {
            const auto value = parse_number(text);
            if (!value || *value < low || *value > high) return false;
            store(*value);
            return true;
        });
    };
    const auto add_file = [&](const char* name, std::string& target, const char* description) {
        parser.add_option(name, description, [&target](const std::string& path) {
            target = path;
            return !path.empty();
        });
    };

    SimulationOptions& run = command.simulation;
    std::optional<uint64_t> seed;
    std::optional<Profile> profile;
    add_number("--seed N", "first seed, decimal or 0x... (default: 1)", 0, UINT64_MAX, [&](uint64_t n) { seed = n; });
    add_number("--seeds COUNT", "number of consecutive seeds (default: 1)", 1, UINT64_MAX,
               [&](uint64_t n) { command.seeds = n; });
    parser.add_option("--profile P",
                      "swarm (default), quiet, crash, disk, network, damage, churn, install,\nbounded, restored, "
                      "kept, atomic, names, keys, gateways, bootstrap, slow or speed",
                      [&](const std::string& name) {
                          profile = parse_profile(name);
                          return profile.has_value();
                      });

    add_number("--nodes N", "number of members, 1 to 9 (default: random)", 1, 9,
               [&](uint64_t n) { run.members = static_cast<uint32_t>(n); });
    add_number("--time SECONDS", "virtual duration of the fault phase (default: random, 10 to 170)", 1, 1'000'000,
               [&](uint64_t n) { run.length = seconds(static_cast<int64_t>(n)); });

    parser.add_flag("--twice", command.twice, "run each seed twice and compare (default: 1% of seeds)");
    add_number("--changes-min N", "fail if fewer than N membership changes complete", 0, UINT64_MAX,
               [&](uint64_t n) { command.changes_min = n; });

    add_file("--ledger FILE", command.ledger, "add the membership change counts to the totals in FILE");
    add_file("--html FILE", command.html, "write an HTML timeline of the failed run, or of the last run");
    parser.add_flag("--explain", command.explain, "describe the run, or the events that led to its failure");
    add_number("--index N", "with --explain: follow this log entry on each member", 1, UINT64_MAX,
               [&](uint64_t n) { command.index = n; });

    parser.add_flag("--trace", run.trace, "print every event");
    parser.add_flag("--shrink", command.shrink, "minimize the failing run and print it as a scenario");
    parser.add_option("--skip-check NAME",
                      "with the profile gateways: ignore failures whose message starts with NAME;\nmay be repeated",
                      [&](const std::string& name) {
                          run.skipped_checks.insert(name);
                          return is_gateway_check(name);
                      });

    add_file("--scenario FILE", command.scenario, "run a scenario; with --seeds, try COUNT different timings");
    add_file("--replay FILE", command.replay, "replay the black box that raftd wrote when a check failed");

    TRY(should_run, parser.parse(argc, argv));
    command.has_run_options = seed || profile || run.members != 0 || run.length;
    run.seed = seed.value_or(run.seed);
    run.profile = profile.value_or(run.profile);
    return should_run;
}

double real_seconds() {
    return std::chrono::duration<double>(std::chrono::steady_clock::now().time_since_epoch()).count();
}

}  // namespace
}  // namespace raftd::sim

int main(int argc, char** argv) {
    using namespace raftd::sim;
    CommandLine command;
    const auto should_run = parse_arguments(argc, argv, command);
    if (!should_run && should_run.error().code == raftd::Errc::bad_input) {
        std::fprintf(stderr, "raftsim: %s; see raftsim --help\n", should_run.error().message.c_str());
        return kExitUsage;
    }

    const int code = should_run && *should_run ? run_command(std::move(command), real_seconds) : 0;
    // Output that cannot be written must not look like a successful run.
    if (code != 0 || (std::fflush(stdout) == 0 && std::ferror(stdout) == 0)) return code;
    std::fprintf(stderr, "raftsim: cannot write to standard output\n");
    return kExitWriteFailed;
}
