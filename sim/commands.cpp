#include "sim/commands.h"

#include <cstdio>
#include <fstream>
#include <iterator>
#include <optional>
#include <vector>

#include "base/format.h"
#include "daemon/log/black_box.h"
#include "sim/history/explain.h"
#include "sim/shrink.h"
#include "view/timeline/page.h"

namespace raftd::sim {
namespace {

constexpr int kExitNotReached = 5;

/// Prints a line to stdout. Unlike fmt::print(), does not throw if the write fails.
template <class... Args>
void print_line(fmt::format_string<Args...> format, Args&&... args) {
    std::puts(fmt::format(format, std::forward<Args>(args)...).c_str());
}

bool usage_error(const std::string& message) {
    std::fprintf(stderr, "raftsim: %s; see raftsim --help\n", message.c_str());
    return false;
}

bool read_scenario(CommandLine& command) {
    if (command.has_run_options)
        return usage_error("--scenario cannot be combined with --seed, --profile, --nodes or --time");

    std::ifstream file(command.scenario);
    std::string text;
    if (!std::getline(file, text, '\0'))
        return usage_error(fmt::format("{} is empty or cannot be read", command.scenario));
    Result<SimulationOptions> read = parse_scenario(text);
    if (!read) return usage_error(fmt::format("{}: {}", command.scenario, read.error().message));

    read->trace = command.simulation.trace;
    read->skipped_checks = command.simulation.skipped_checks;
    command.simulation = std::move(*read);
    return true;
}

/// Checks that the flags are compatible and loads the scenario. Returns false after printing an error.
bool prepare_command(CommandLine& command) {
    if (command.index && !command.explain) return usage_error("--index requires --explain");
    if (!command.scenario.empty() && !read_scenario(command)) return false;
    command.simulation.history = command.explain || !command.html.empty();

    const bool needs_schedule_or_history = command.shrink || command.simulation.history || command.simulation.schedule;
    if (command.simulation.profile == Profile::bootstrap && needs_schedule_or_history)
        return usage_error("the profile bootstrap does not support --shrink, --explain, --html or --scenario");
    if (command.shrink && (command.simulation.history || command.simulation.trace))
        return usage_error(
            "--shrink cannot be combined with --explain, --html or --trace; save the scenario that it prints "
            "and run that with --scenario FILE");
    const bool has_batch_option = command.twice || command.changes_min != 0 || !command.ledger.empty();
    if (command.shrink && has_batch_option)
        return usage_error("--shrink cannot be combined with --twice, --changes-min or --ledger");
    return true;
}

/// Returns the options for `seed`. For a scenario, the seed changes only the timing.
SimulationOptions options_of(const CommandLine& command, uint64_t seed) {
    SimulationOptions options = command.simulation;
    if (options.schedule)
        options.schedule->timing += seed - options.seed;
    else
        options.seed = seed;
    return options;
}

std::string repro_command(const CommandLine& command, uint64_t seed) {
    std::string text = "raftsim";
    for (const std::string& name : command.simulation.skipped_checks) text += " --skip-check " + name;
    if (!command.scenario.empty()) return text + " --scenario " + command.scenario;
    text += fmt::format(" --seed {} --profile {}", seed, text_of(command.simulation.profile));
    if (command.simulation.members != 0) text += fmt::format(" --nodes {}", command.simulation.members);
    if (command.simulation.length) text += fmt::format(" --time {}", command.simulation.length->ns / 1'000'000'000);
    return text;
}

/// Produces the output of --explain and --html. Returns false if the page cannot be written.
bool write_reports(const CommandLine& command, uint64_t seed, const SimulationResult& result) {
    if (command.explain) std::fputs(explain(*result.history, command.index).c_str(), stdout);
    if (command.html.empty()) return true;

    const std::string page =
        render_timeline_page(*result.history, {.title = "A cluster under faults: no acknowledged record is lost",
                                               .description = result.knobs,
                                               .command = repro_command(command, seed)});

    std::ofstream file(command.html, std::ios::binary);
    file << page;
    file.close();

    if (file.good()) {
        print_line("page={} bytes={}", command.html, page.size());
        return true;
    }
    std::fprintf(stderr, "raftsim: cannot write %s\n", command.html.c_str());
    return false;
}

/// Totals over a batch of runs.
struct BatchStats {
    uint64_t seeds = 0, events = 0, elections = 0, acked = 0, restarts = 0;
    int64_t virtual_ns = 0;
    Coverage coverage;
    NetStats net;
    std::map<std::string, uint64_t> faults;
    ChangeStats changes;

    void add(const SimulationResult& result) {
        ++seeds;
        events += result.events;
        elections += result.elections;
        acked += result.acked;
        restarts += result.restarts;
        virtual_ns += result.virtual_time.ns;
        changes.add(result.changes);
        coverage.add(result.coverage);
        net.frames += result.net.frames;
        net.dropped += result.net.dropped;
        net.duplicated += result.net.duplicated;
        net.reordered += result.net.reordered;
        net.resets += result.net.resets;
        net.delayed += result.net.delayed;
        net.corrupted += result.net.corrupted;
        for (const auto& [name, times] : result.faults) faults[name] += times;
    }
    void print(double real_seconds) const {
        double virtual_seconds = static_cast<double>(virtual_ns) / 1e9;
        print_line("seeds={} virtual_hours={:.2f} real_s={:.1f} times_real={:.0f} events_per_s={:.0f}", seeds,
                   virtual_seconds / 3600, real_seconds, virtual_seconds / real_seconds,
                   static_cast<double>(events) / real_seconds);
        print_line(
            "elections={} records_acked={} starts={} frames={} dropped={} doubled={} "
            "reordered={} delayed={} resets={} corrupted={}",
            elections, acked, restarts, net.frames, net.dropped, net.duplicated, net.reordered, net.delayed, net.resets,
            net.corrupted);

        const uint64_t unknown = coverage[CoveragePoint::append_unknown];
        const uint64_t appends =
            unknown + coverage[CoveragePoint::append_committed] + coverage[CoveragePoint::append_refused_client];
        print_line("appends={} unknown={} unknown_percent={:.3f}", appends, unknown,
                   appends == 0 ? 0.0 : 100.0 * static_cast<double>(unknown) / static_cast<double>(appends));

        std::string line = "faults:";
        for (const auto& [name, times] : faults) line += fmt::format(" {}={}", name, times);
        print_line("{}", line);
        if (changes.completed() > 0)
            print_line("changes_completed={} (completed/refused/abandoned: {})", changes.completed(), changes.text());

        line = "reached:";
        for (size_t i = 0; i < kCoveragePointCount; ++i)
            line += fmt::format(" {}={}", text_of(static_cast<CoveragePoint>(i)), coverage.counts[i]);
        print_line("{}", line);
    }
};

SimulationResult run_seed(const CommandLine& command, uint64_t seed) {
    SimulationOptions options = options_of(command, seed);
    SimulationResult result = run_simulation(options);

    // Some seeds run a second time to detect nondeterminism, which would make failures impossible to reproduce. The
    // second run has no trace or history, so it also shows that those do not affect the run.
    if (result.failure != FailureKind::none || (!command.twice && seed % 100 != 0)) return result;
    options.trace = options.history = false;
    SimulationResult repeat = run_simulation(options);
    if (repeat.hash == result.hash && repeat.events == result.events) return result;

    result.failure = FailureKind::nondeterminism;
    result.message = fmt::format("two runs of the same seed differed ({} and {} events)", result.events, repeat.events);
    return result;
}

/// Adds `changes` to the one-line totals in the file `path`. Returns false if the write fails.
bool add_to_ledger(const std::string& path, ChangeStats changes) {
    std::string line;
    if (std::ifstream before(path); before) std::getline(before, line);
    changes.parse(line);
    std::ofstream after(path);
    after << changes.text() << '\n';
    print_line("ledger: changes_completed={} ({})", changes.completed(), changes.text());
    return after.good();
}

/// Runs the command's seeds up to the first failure, prints that failure or the totals, and returns the exit code.
int run_seeds(const CommandLine& command, double (*real_seconds)()) {
    double start = real_seconds();
    BatchStats stats;

    for (uint64_t i = 0; i < command.seeds; ++i) {
        uint64_t seed = command.simulation.seed + i;
        SimulationResult result = run_seed(command, seed);
        stats.add(result);

        const bool last = result.failure != FailureKind::none || i + 1 == command.seeds;
        if (result.history && last && !write_reports(command, seed, result)) return kExitWriteFailed;
        if (result.failure == FailureKind::none) {
            if (command.seeds == 1)
                print_line("knobs: {}\nhash={:016x} committed={}", result.knobs, result.hash, result.committed);
            continue;
        }

        const SimulationOptions options = options_of(command, seed);
        print_line("seed {} failed after {:.6f} s: {}\nknobs: {}", options.seed,
                   static_cast<double>(result.virtual_time.ns) / 1e9, result.message, result.knobs);
        std::fputs(result.dumps.c_str(), stdout);
        if (options.schedule && i > 0)
            print_line("to reproduce the failure, set `timing {}` in the scenario", options.schedule->timing);
        print_line("{} --trace", repro_command(command, seed));
        return static_cast<int>(result.failure);
    }

    stats.print(real_seconds() - start);
    if (!command.ledger.empty() && !add_to_ledger(command.ledger, stats.changes)) return 1;

    // A batch that misses a required coverage point proves too little. This applies only to large batches with the
    // profile's own settings, because others may be unable to reach the point.
    bool is_unconstrained =
        command.simulation.members == 0 && !command.simulation.length && !command.simulation.schedule;
    std::string missing = stats.coverage.missing(command.simulation.profile);
    if (command.seeds >= kBatchSeeds && is_unconstrained && !missing.empty()) {
        print_line("required coverage points not reached in {} seeds: {}", command.seeds, missing);
        return kExitNotReached;
    }

    if (stats.changes.completed() < command.changes_min) {
        print_line("too few membership changes completed: expected at least {}", command.changes_min);
        return 1;
    }
    return 0;
}

/// Prints a minimized scenario for the first failing seed and returns the exit code of that failure. Returns
/// 0 if no seed fails.
int shrink_first_failure(const CommandLine& command) {
    for (uint64_t i = 0; i < command.seeds; ++i) {
        const uint64_t seed = command.simulation.seed + i;
        const SimulationOptions options = options_of(command, seed);
        SimulationResult failed = run_simulation(options);
        if (failed.failure == FailureKind::none) continue;

        const size_t events = failed.schedule.events.size();
        std::fprintf(stderr, "%s failed: %s\n", repro_command(command, seed).c_str(), failed.message.c_str());
        const ShrinkResult smallest = shrink(options, std::move(failed));
        std::fprintf(stderr, "%zu of %zu events remain after %llu runs\n", smallest.options.schedule->events.size(),
                     events, static_cast<unsigned long long>(smallest.runs));

        std::fputs(format_scenario(smallest.options, smallest.result.message).c_str(), stdout);
        if (std::fflush(stdout) == 0) return static_cast<int>(smallest.result.failure);
        std::fprintf(stderr, "raftsim: cannot write the scenario\n");
        return kExitWriteFailed;
    }
    std::fprintf(stderr, "raftsim: no run failed, so there is nothing to shrink\n");
    return 0;
}

int replay_black_box(const std::string& path) {
    std::ifstream file(path, std::ios::binary);
    std::string box{std::istreambuf_iterator<char>(file), {}};
    if (!file.good() && box.empty()) {
        std::fprintf(stderr, "raftsim: cannot read %s\n", path.c_str());
        return kExitUsage;
    }

    print_line("replay={} revision={}", path, kRevision);
    auto events = daemon::replay(as_bytes(box), [](const std::string& line) {
        print_line("{}", line);
        std::fflush(stdout);  // the next event may abort the process
    });

    if (!events) {
        std::fprintf(stderr, "raftsim: %s: %s\n", path.c_str(), events.error().message.c_str());
        return kExitUsage;
    }
    print_line("replayed {} events; no check failed", *events);
    return 0;
}

}  // namespace

int run_command(CommandLine command, double (*real_seconds)()) {
    if (!prepare_command(command)) return kExitUsage;
    if (!command.replay.empty()) return replay_black_box(command.replay);
    if (command.shrink) return shrink_first_failure(command);
    print_line("seed={} revision={} profile={}", command.simulation.seed, kRevision,
               text_of(command.simulation.profile));
    return run_seeds(command, real_seconds);
}

}  // namespace raftd::sim
