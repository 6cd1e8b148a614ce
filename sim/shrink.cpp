#include "sim/shrink.h"

#include <algorithm>
#include <cmath>
#include <sstream>

#include "base/format.h"

namespace raftd::sim {
namespace {

constexpr uint64_t kShrinkEventsMax = 10'000'000;  // kernel events over all runs; about 30 seconds
constexpr uint64_t kTimingsMax = 9;

std::string first_line(std::string_view text) { return std::string(text.substr(0, text.find('\n'))); }

bool is_source_location(const std::string& word) {
    return word.find(".cpp:") != std::string::npos || word.find(".h:") != std::string::npos;
}

/// Returns the failure kind and the first line of the message without the words that contain a digit, because
/// members, indexes and file names differ between runs. The source location of a failed check is kept.
std::string failure_signature(const SimulationResult& result) {
    std::istringstream line(first_line(result.message));
    std::string signature = std::to_string(static_cast<int>(result.failure));
    for (std::string word; line >> word;)
        if (word.find_first_of("0123456789") == std::string::npos || is_source_location(word)) signature += " " + word;
    return signature;
}

class Shrinker {
public:
    Shrinker(const SimulationOptions& options, SimulationResult failed, const SimulationRunner& run)
        : run_(run), signature_(failure_signature(failed)) {
        set_best(options, std::move(failed));
        best_.options.trace = best_.options.history = false;
    }

    /// Each additional timing costs a run, so the number of timings grows only after a pass without progress.
    ShrinkResult search() {
        while (timings_ <= kTimingsMax && events_spent_ < kShrinkEventsMax) {
            made_progress_ = false;
            shrink_time();
            shrink_groups();
            shrink_events();
            shrink_conditions();
            shrink_hosts();
            if (!made_progress_) timings_ *= 3;
        }
        return std::move(best_);
    }

private:
    using Event = Schedule::Event;
    const Schedule& schedule() const { return *best_.options.schedule; }

    void set_best(SimulationOptions options, SimulationResult result) {
        options.schedule = result.schedule;
        options.members = result.members;
        best_.options = std::move(options);
        best_.result = std::move(result);
    }

    /// Returns true and saves the run as the best so far if the run reproduces the original failure. The
    /// timing of the most recent failure is tried first.
    bool still_fails(SimulationOptions options) {
        for (uint64_t i = 0; i < timings_ && events_spent_ < kShrinkEventsMax; ++i) {
            SimulationResult result = run_(options);
            events_spent_ += result.events;
            ++best_.runs;
            if (failure_signature(result) == signature_) {
                set_best(std::move(options), std::move(result));
                made_progress_ = true;
                return true;
            }
            options.schedule->timing = best_.runs;
        }
        return false;
    }
    bool still_fails_with(const std::function<void(Schedule&)>& edit) {
        SimulationOptions options = best_.options;
        edit(*options.schedule);
        return still_fails(std::move(options));
    }

    /// Tries to remove a half or a quarter of the run with its events. This step is first because shorter
    /// runs make the other steps cheaper.
    void shrink_time() {
        for (int64_t parts : {2, 4})
            for (int64_t part = parts - 1; part >= 0 && schedule().end > seconds(4); --part) {
                const Duration length = microseconds(schedule().end.ns / 1000 / parts), from = length * part;
                const bool removed = still_fails_with([&](Schedule& smaller) {
                    std::erase_if(smaller.events,
                                  [&](const Event& event) { return event.at > from && event.at <= from + length; });
                    for (Event& event : smaller.events)
                        if (event.at > from) event.at = event.at - length;
                    smaller.end = smaller.end - length;
                });
                // After a success, the parts of the shorter run are all tried again.
                if (removed) part = parts;
            }
    }

    void shrink_groups() {
        const auto try_removing = [this](const auto& matches) {
            if (std::ranges::any_of(schedule().events, matches))
                still_fails_with([&](Schedule& smaller) { std::erase_if(smaller.events, matches); });
        };
        // An event without a description had no effect.
        try_removing([](const Event& event) { return event.description.empty(); });
        for (size_t group = 0; group < Schedule::kGroups.size(); ++group)
            try_removing([group](const Event& event) { return static_cast<size_t>(event.group) == group; });
    }

    /// Tries to remove half of the events at a time, then a quarter, and so on down to single events.
    void shrink_events() {
        for (auto count = std::ssize(schedule().events) / 2; count > 0; count /= 2)
            for (std::ptrdiff_t from = 0; from < std::ssize(schedule().events);) {
                const bool removed = still_fails_with([&](Schedule& smaller) {
                    const auto begin = smaller.events.begin();
                    smaller.events.erase(begin + from, begin + std::min(from + count, std::ssize(smaller.events)));
                });
                if (!removed) from += count;
            }
    }

    void shrink_conditions() {
        for (std::string_view name : Schedule::kConditions)
            if (!schedule().disabled.contains(std::string(name)))
                still_fails_with([name](Schedule& smaller) { smaller.disabled.emplace(name); });
    }

    void shrink_hosts() {
        for (uint32_t count = 1; count < schedule().clients; ++count)
            still_fails_with([count](Schedule& smaller) { smaller.clients = count; });
        for (uint32_t count = 1; count < best_.options.members; ++count) {
            SimulationOptions options = best_.options;
            options.members = count;
            still_fails(std::move(options));
        }
    }

    const SimulationRunner& run_;
    const std::string signature_;
    ShrinkResult best_;
    uint64_t timings_ = 1, events_spent_ = 0;
    bool made_progress_ = false;
};

std::string format_seconds(Duration time) { return std::to_string(static_cast<double>(time.ns) / 1e9); }

bool read_seconds(std::istream& tokens, Duration& time) {
    double value = 0;
    if (!(tokens >> value) || value < 0 || value > 1e6) return false;
    time = microseconds(std::llround(value * 1e6));
    return true;
}

bool read_event(std::istream& tokens, Schedule& schedule) {
    Schedule::Event event{};
    std::string group;
    if (!read_seconds(tokens, event.at) || !(tokens >> group >> event.seed)) return false;
    const auto* found = std::ranges::find(Schedule::kGroups, group);
    event.group = static_cast<Schedule::Group>(found - Schedule::kGroups.begin());
    schedule.events.push_back(event);
    return found != Schedule::kGroups.end();
}

/// Parses the rest of a line that begins with `key`. Returns false if the line is invalid.
bool read_scenario_line(const std::string& key, std::istream& tokens, SimulationOptions& options) {
    Schedule& schedule = *options.schedule;
    std::string word;

    if (key == "seed") return static_cast<bool>(tokens >> options.seed);
    if (key == "timing") return static_cast<bool>(tokens >> schedule.timing);
    if (key == "nodes") return tokens >> options.members && options.members >= 1 && options.members <= 9;
    if (key == "clients") return tokens >> schedule.clients && schedule.clients >= 1 && schedule.clients <= 4;
    if (key == "time") return read_seconds(tokens, options.length.emplace());
    if (key == "end") return read_seconds(tokens, schedule.end);
    if (key == "at") return read_event(tokens, schedule);

    if (key == "profile" && tokens >> word && parse_profile(word)) {
        options.profile = *parse_profile(word);
        return true;
    }

    if (key != "without") return false;
    while (tokens >> word) {
        if (std::ranges::count(Schedule::kConditions, word) == 0) return false;
        schedule.disabled.insert(word);
    }
    return true;
}

}  // namespace

ShrinkResult shrink(const SimulationOptions& options, SimulationResult failed, const SimulationRunner& run) {
    CHECK(failed.failure != FailureKind::none);
    return Shrinker(options, std::move(failed), run).search();
}

std::string format_scenario(const SimulationOptions& options, std::string_view comment) {
    const Schedule& schedule = *options.schedule;
    std::ostringstream text;
    text << "# " << first_line(comment) << "\nseed " << options.seed << "\nprofile " << text_of(options.profile);
    if (options.length) text << "\ntime " << format_seconds(*options.length);
    text << "\nnodes " << options.members << "\nclients " << schedule.clients << "\ntiming " << schedule.timing;
    if (!schedule.disabled.empty()) text << "\nwithout";
    for (const std::string& name : schedule.disabled) text << " " << name;

    for (const Schedule::Event& event : schedule.events) {
        text << "\nat " << format_seconds(event.at) << " " << Schedule::kGroups[static_cast<size_t>(event.group)] << " "
             << event.seed;
        if (!event.description.empty()) text << "  # " << event.description;
    }

    text << "\nend " << format_seconds(schedule.end) << "\n";
    return text.str();
}

Result<SimulationOptions> parse_scenario(const std::string& text) {
    SimulationOptions options;
    Schedule& schedule = options.schedule.emplace();
    schedule.clients = 1;

    std::istringstream lines(text);
    size_t number = 1;
    for (std::string line; std::getline(lines, line); ++number) {
        std::istringstream tokens(line.substr(0, line.find('#')));
        std::string word;
        if (tokens >> word && (!read_scenario_line(word, tokens, options) || tokens >> word))
            return error(Errc::bad_input, fmt::format("line {} is invalid: {}", number, line));
    }

    std::ranges::stable_sort(schedule.events, {}, &Schedule::Event::at);
    if (schedule.end == Duration{} || (!schedule.events.empty() && schedule.end < schedule.events.back().at))
        return error(Errc::bad_input, "a scenario needs an `end SECONDS` line that is no earlier than its last event");
    return options;
}

}  // namespace raftd::sim
