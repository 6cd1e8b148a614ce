#include "sim/shrink.h"

#include <algorithm>
#include <cmath>
#include <sstream>

namespace raftd::sim {
namespace {

constexpr uint64_t kShrinkEventsMax = 10'000'000;  // of the kernel, in all runs: half a minute
constexpr uint64_t kTimingsMax = 9;

bool is_place_in_code(const std::string& word) {
    return word.find(".cpp:") != std::string::npos || word.find(".h:") != std::string::npos;
}

/// The first line without the words that have a digit: members, indexes and files differ between runs.
/// The place of a failed check stays.
std::string words_of_failure(const TrialResult& result) {
    std::istringstream line(result.text.substr(0, result.text.find('\n')));
    std::string words = std::to_string(static_cast<int>(result.ending));
    for (std::string word; line >> word;)
        if (word.find_first_of("0123456789") == std::string::npos || is_place_in_code(word))
            words += " " + word;
    return words;
}

class Shrinker {
public:
    Shrinker(const TrialOptions& options, TrialResult failed, const RunTrial& run)
        : run_(run), failure_(words_of_failure(failed)) {
        keep(options, std::move(failed));
        best_.options.trace = best_.options.history = false;
    }

    /// Timings cost runs, so more are tried only when nothing else helps.
    SmallestRun search() {
        while (timings_ <= kTimingsMax && spent_ < kShrinkEventsMax) {
            smaller_ = false;
            cut_time();
            cut_groups();
            cut_events();
            cut_conditions();
            cut_hosts();
            if (!smaller_) timings_ *= 3;
        }
        return std::move(best_);
    }

private:
    using Event = Schedule::Event;
    const Schedule& schedule() const { return *best_.options.schedule; }

    void keep(TrialOptions options, TrialResult result) {
        options.schedule = result.schedule;
        options.members = result.members;
        best_.options = std::move(options);
        best_.result = std::move(result);
    }

    /// Keeps this run if it fails like the first one. The timing that failed last is tried first.
    bool fails(TrialOptions options) {
        for (uint64_t i = 0; i < timings_ && spent_ < kShrinkEventsMax; ++i) {
            TrialResult result = run_(options);
            spent_ += result.events;
            ++best_.runs;
            if (words_of_failure(result) == failure_) {
                keep(std::move(options), std::move(result));
                return smaller_ = true;
            }
            options.schedule->timing = best_.runs;
        }
        return false;
    }
    bool fails_after(const std::function<void(Schedule&)>& cut) {
        TrialOptions options = best_.options;
        cut(*options.schedule);
        return fails(std::move(options));
    }

    /// A half or a quarter goes, with its events. This comes first, since short runs are cheap.
    void cut_time() {
        for (int64_t parts : {2, 4})
            for (int64_t part = parts - 1; part >= 0 && schedule().end > seconds(4); --part) {
                const Duration length = microseconds(schedule().end.ns / 1000 / parts), from = length * part;
                const bool cut = fails_after([&](Schedule& less) {
                    std::erase_if(less.events,
                                  [&](const Event& one) { return one.at > from && one.at <= from + length; });
                    for (Event& one : less.events)
                        if (one.at > from) one.at = one.at - length;
                    less.end = less.end - length;
                });
                if (cut) part = parts;
            }
    }

    void cut_groups() {
        const auto cut = [this](const auto& goes) {
            if (std::ranges::any_of(schedule().events, goes))
                fails_after([&](Schedule& less) { std::erase_if(less.events, goes); });
        };
        cut([](const Event& one) { return one.what.empty(); });
        for (size_t group = 0; group < Schedule::kGroups.size(); ++group)
            cut([group](const Event& one) { return static_cast<size_t>(one.group) == group; });
    }

    /// Halves, then quarters and so on, down to single ones.
    void cut_events() {
        for (auto count = std::ssize(schedule().events) / 2; count > 0; count /= 2)
            for (std::ptrdiff_t from = 0; from < std::ssize(schedule().events);) {
                const bool cut = fails_after([&](Schedule& less) {
                    const auto begin = less.events.begin();
                    less.events.erase(begin + from, begin + std::min(from + count, std::ssize(less.events)));
                });
                if (!cut) from += count;
            }
    }

    void cut_conditions() {
        for (std::string_view name : Schedule::kConditions)
            if (!schedule().without.contains(std::string(name)))
                fails_after([name](Schedule& less) { less.without.emplace(name); });
    }

    void cut_hosts() {
        for (uint32_t count = 1; count < schedule().clients; ++count)
            fails_after([count](Schedule& less) { less.clients = count; });
        for (uint32_t count = 1; count < best_.options.members; ++count) {
            TrialOptions options = best_.options;
            options.members = count;
            fails(std::move(options));
        }
    }

    const RunTrial& run_;
    const std::string failure_;
    SmallestRun best_;
    uint64_t timings_ = 1, spent_ = 0;
    bool smaller_ = false;
};

std::string in_seconds(Duration time) { return std::to_string(static_cast<double>(time.ns) / 1e9); }

bool read_seconds(std::istream& words, Duration& time) {
    double value = 0;
    if (!(words >> value) || value < 0 || value > 1e6) return false;
    time = microseconds(std::llround(value * 1e6));
    return true;
}

bool read_event(std::istream& words, Schedule& schedule) {
    Schedule::Event event{};
    std::string group;
    if (!read_seconds(words, event.at) || !(words >> group >> event.seed)) return false;
    const auto* found = std::ranges::find(Schedule::kGroups, group);
    event.group = static_cast<Schedule::Group>(found - Schedule::kGroups.begin());
    schedule.events.push_back(event);
    return found != Schedule::kGroups.end();
}

/// The rest of a line that begins with `key`; false when it makes no sense.
bool read_scenario_line(const std::string& key, std::istream& words, TrialOptions& options) {
    Schedule& schedule = *options.schedule;
    std::string word;
    if (key == "seed") return static_cast<bool>(words >> options.seed);
    if (key == "timing") return static_cast<bool>(words >> schedule.timing);
    if (key == "nodes") return words >> options.members && options.members >= 1 && options.members <= 9;
    if (key == "clients") return words >> schedule.clients && schedule.clients >= 1 && schedule.clients <= 4;
    if (key == "time") return read_seconds(words, options.length.emplace());
    if (key == "end") return read_seconds(words, schedule.end);
    if (key == "at") return read_event(words, schedule);
    if (key == "profile" && words >> word && parse_profile(word))
        return options.profile = *parse_profile(word), true;
    if (key != "without") return false;
    while (words >> word) {
        if (std::ranges::count(Schedule::kConditions, word) == 0) return false;
        schedule.without.insert(word);
    }
    return true;
}

}  // namespace

SmallestRun shrink(const TrialOptions& options, TrialResult failed, const RunTrial& run) {
    CHECK(failed.ending != Ending::pass);
    return Shrinker(options, std::move(failed), run).search();
}

std::string scenario_of(const TrialOptions& options, std::string_view about) {
    const Schedule& schedule = *options.schedule;
    std::ostringstream text;
    text << "# " << about.substr(0, about.find('\n')) << "\nseed " << options.seed << "\nprofile "
         << text_of(options.profile);
    if (options.length) text << "\ntime " << in_seconds(*options.length);
    text << "\nnodes " << options.members << "\nclients " << schedule.clients << "\ntiming "
         << schedule.timing;
    if (!schedule.without.empty()) text << "\nwithout";
    for (const std::string& name : schedule.without) text << " " << name;
    for (const Schedule::Event& event : schedule.events) {
        text << "\nat " << in_seconds(event.at) << " " << Schedule::kGroups[static_cast<size_t>(event.group)]
             << " " << event.seed;
        if (!event.what.empty()) text << "  # " << event.what;
    }
    text << "\nend " << in_seconds(schedule.end) << "\n";
    return text.str();
}

Result<TrialOptions> parse_scenario(const std::string& text) {
    TrialOptions options;
    Schedule& schedule = options.schedule.emplace();
    schedule.clients = 1;
    std::istringstream lines(text);
    size_t number = 1;
    for (std::string line; std::getline(lines, line); ++number) {
        std::istringstream words(line.substr(0, line.find('#')));
        std::string word;
        if (words >> word && (!read_scenario_line(word, words, options) || words >> word))
            return error(Errc::bad_input, "line " + std::to_string(number) + " makes no sense: " + line);
    }
    std::ranges::stable_sort(schedule.events, {}, &Schedule::Event::at);
    if (schedule.end == Duration{} || (!schedule.events.empty() && schedule.end < schedule.events.back().at))
        return error(Errc::bad_input,
                     "a scenario needs a line `end SECONDS`, no earlier than its last event");
    return options;
}

}  // namespace raftd::sim
