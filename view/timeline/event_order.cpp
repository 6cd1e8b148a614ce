#include "view/timeline/event_order.h"

#include <algorithm>
#include <charconv>

namespace raftd::view {
namespace {

uint32_t intern_node(const std::string& name, std::vector<std::string>& names) {
    const auto it = std::ranges::find(names, name);
    if (it == names.end()) {
        names.push_back(name);
        return static_cast<uint32_t>(names.size());
    }
    return static_cast<uint32_t>(it - names.begin()) + 1;
}

std::vector<LogEvent> parse_events(const std::vector<EventEntry>& entries, std::vector<std::string>& names) {
    std::vector<LogEvent> events;
    std::map<uint32_t, uint64_t> terms;
    for (const EventEntry& entry : entries) {
        LogEvent event{entry.time_ms, intern_node(entry.member, names), 0, entry.line,
                       LogRecord::parse_event(entry.line)};
        uint64_t& term = terms[event.node];
        event.term = term = std::max(term, event.number_field("term"));
        if (event.name() == "following" && event.field("leader") != "none") intern_node(event.field("leader"), names);
        events.push_back(std::move(event));
    }
    return events;
}

/// Shifts the events of members whose clocks were behind, and returns the largest shift per node. The
/// leader's clock is the reference in each term, because no member can follow a leader before its election.
std::map<uint32_t, int64_t> correct_clock_skew(std::vector<LogEvent>& events, int64_t now_ms) {
    // If a clock jumped backward, assume that the earlier timestamps were wrong. For example, a machine
    // without a clock battery can boot in the wrong year.
    std::map<uint32_t, int64_t> next;
    for (auto event = events.rbegin(); event != events.rend(); ++event) {
        int64_t& later = next.try_emplace(event->node, now_ms).first->second;
        event->time_ms = later = std::min(event->time_ms, later);
    }
    std::map<uint64_t, std::pair<uint32_t, int64_t>> elected;
    for (const LogEvent& event : events)
        if (event.name() == "became_leader") elected[event.term] = {event.node, event.time_ms};
    const auto is_from_leader = [&](const LogEvent& event) {
        const auto it = elected.find(event.term);
        return it != elected.end() && it->second.first == event.node;
    };
    std::stable_sort(events.begin(), events.end(), [&](const LogEvent& a, const LogEvent& b) {
        return a.term != b.term ? a.term < b.term : is_from_leader(a) > is_from_leader(b);
    });
    struct Clock {
        int64_t lag_ms = 0, last_ms = 0;
    };
    std::map<uint32_t, Clock> clocks;
    std::map<uint32_t, int64_t> max_lag_ms;
    for (LogEvent& event : events) {
        Clock& clock = clocks[event.node];
        const auto leader = elected.find(event.term);
        if (event.name() == "following" && event.field("leader") != "none" && leader != elected.end())
            clock.lag_ms = std::max<int64_t>(leader->second.second - event.time_ms, 0);
        max_lag_ms[event.node] = std::max(max_lag_ms[event.node], clock.lag_ms);
        event.time_ms = clock.last_ms = std::max(event.time_ms + clock.lag_ms, clock.last_ms);
        if (event.name() == "became_leader") leader->second.second = event.time_ms;
    }
    std::ranges::stable_sort(events, {}, &LogEvent::time_ms);
    return max_lag_ms;
}

/// Returns the earliest time in [from_ms, to_ms] at which another member lost its connection to `name` and
/// did not reconnect within that range. Returns std::nullopt if there is no such time.
std::optional<int64_t> find_disconnect_time(const std::vector<LogEvent>& events, const std::string& name,
                                            int64_t from_ms, int64_t to_ms) {
    std::map<uint32_t, int64_t> lost;
    for (const LogEvent& event : events) {
        const bool linked = event.name() == "peer_connected";
        if (event.time_ms < from_ms || event.time_ms > to_ms || (!linked && event.name() != "peer_lost")) continue;
        if (event.field("peer") != name) continue;
        if (linked)
            lost.erase(event.node);
        else
            lost[event.node] = event.time_ms;
    }
    std::optional<int64_t> first;
    for (const auto& [other, ms] : lost) first = std::min(first.value_or(ms), ms);
    return first;
}

/// Inserts a silence event wherever a process disappeared without logging an exit event. The log file of a
/// killed process either continues with the next start or ends.
void add_silence_events(std::vector<LogEvent>& events, const ClusterView& view, int64_t now_ms,
                        const std::vector<std::string>& names) {
    struct NodeState {
        bool is_running = false;  // started, and no exit event seen since
        int64_t last_ms = 0;
        uint64_t term = 0;
    };
    std::map<uint32_t, NodeState> states;
    std::vector<LogEvent> silences;
    const auto add_silence = [&](uint32_t node, int64_t until_ms) {
        const bool has_events = states.contains(node);
        const NodeState state = has_events ? states[node] : NodeState{true, INT64_MIN, 0};
        const auto lost_ms = find_disconnect_time(events, names[node - 1], state.last_ms, until_ms);
        if (state.is_running && (has_events || lost_ms))
            silences.push_back(
                {lost_ms.value_or(state.last_ms), node, state.term, "", {.event = std::string(kSilenceEvent)}});
    };
    for (const LogEvent& event : events) {
        const bool starts = event.name() == "recovered";
        if (starts && event.number_field("boot") > 1) add_silence(event.node, event.time_ms);
        const bool first = !states.contains(event.node);
        NodeState& state = states[event.node];
        state.is_running = (state.is_running || first || starts) && !is_exit_event(event.name());
        state.last_ms = event.time_ms;
        state.term = event.term;
    }
    for (uint32_t node = 1; node <= names.size(); ++node) {
        const MemberView* member = view.find(names[node - 1]);
        if (member == nullptr || (!member->status && !member->is_connected)) add_silence(node, now_ms);
    }
    // Insert at the front so that a silence sorts before the other members' simultaneous reactions.
    events.insert(events.begin(), silences.begin(), silences.end());
    std::ranges::stable_sort(events, {}, &LogEvent::time_ms);
}

}  // namespace

uint64_t LogEvent::number_field(std::string_view name) const {
    const std::string text = field(name);
    uint64_t value = 0;
    std::from_chars(text.data(), text.data() + text.size(), value);
    return value;
}

bool is_exit_event(std::string_view event) {
    return event == "stopping" || event == "fatal" || event == "check_failed";
}

OrderedEvents order_events(const std::vector<EventEntry>& entries, const ClusterView& view, int64_t now_ms,
                           std::vector<std::string>& names) {
    OrderedEvents ordered{parse_events(entries, names), {}};
    ordered.clock_lag_ms = correct_clock_skew(ordered.events, now_ms);
    add_silence_events(ordered.events, view, now_ms, names);
    return ordered;
}

}  // namespace raftd::view
