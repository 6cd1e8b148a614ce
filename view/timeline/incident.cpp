#include "view/timeline/incident.h"

#include <algorithm>
#include <map>
#include <set>
#include <span>

#include "base/format.h"
#include "view/timeline/event_order.h"

namespace raftd::view {
namespace {

using Kind = Timeline::Kind;
using Role = Timeline::Role;

/// Describes an event that only adds a line to the timeline. Events that duplicate an alarm are not listed.
struct EventDescription {
    std::string_view event;
    Kind kind;
    const char* text;              // follows the member's name, unless the event is cluster-wide
    bool is_cluster_wide = false;  // every member logs an identical line
};
constexpr EventDescription kEventDescriptions[] = {
    {"append_body_bad", Kind::fault, "rejects corrupt entries"},
    {"append_chain_mismatch", Kind::fault, "rejects entries that conflict with its log"},
    {"checkpoint", Kind::note, "a checkpoint is completed", true},
    {"disk_slow", Kind::fault, "has a slow disk"},
    {"feature_raise", Kind::note, "raises the feature level"},
    {"history_differs", Kind::fault, "has a log that diverges from a peer's"},
    {"hold_expired", Kind::note, "a cursor's hold exceeded its limit and was released", true},
    {"log_corrupt", Kind::fault, "cannot read part of its log"},
    {"peer_refused", Kind::fault, "refuses a connection"},
    {"refused_by_peer", Kind::fault, "has its connection refused by another member"},
    {"removed", Kind::config_changed, "is no longer a member"},
    {"repair_started", Kind::fault, "starts repairing corrupt data from other members"},
    {"repair_failed", Kind::fault, "cannot repair corrupt data"},
    {"repair_blocked", Kind::fault, "does not have enough disk space to repair corrupt data"},
    {"repaired", Kind::note, "has repaired corrupt data"},
    {"snapshot_installed", Kind::snapshot, "installs a snapshot because its log is too far behind the leader's"},
    {"states_differ", Kind::fault, "has replicated state that differs from another member's"},
    {"trimmed", Kind::note, "old records are trimmed", true},
    {"verify_corruption", Kind::fault, "finds a corrupt file"},
};
/// Events that change a member's state or that begin or end an interval.
constexpr std::string_view kStateChangeEvents[] = {"alarm_cleared", "alarm_raised", "became_leader",
                                                   "configuration", "following",    "peer_connected",
                                                   "peer_lost",     "recovered",    "stopping"};
const EventDescription* find_description(std::string_view event) {
    const auto* it = std::ranges::find(kEventDescriptions, event, &EventDescription::event);
    return it == std::end(kEventDescriptions) ? nullptr : it;
}

/// Replays events in chronological order, tracking the state of each member, to fill in a Timeline.
class TimelineBuilder {
public:
    TimelineBuilder(const ClusterView& view, Timeline& timeline) : view_(view), timeline_(timeline) {}
    void add_events(const std::vector<LogEvent>& events, int64_t now_ms);
    void add_messages(std::vector<ReceivedMessage> messages);

private:
    struct NodeState {
        bool is_down = false, is_inferred = false;  // inferred: the role is known only from other members
        Timeline::Role role = Timeline::Role::non_member;
        uint64_t term = 0;
        std::map<std::string, size_t> alarms{};  // maps active alarms to indexes in Timeline::faults
        std::string last_message{};              // used to suppress consecutive duplicates
    };
    using NodePair = std::pair<uint32_t, uint32_t>;  // the lower number comes first

    /// Returns the node number of the member `name`, or 0 if there is no such member.
    uint32_t find_node(const std::string& name) const;
    const std::string& node_name(uint32_t node) const { return timeline_.names[node - 1]; }
    Instant event_time(const LogEvent& event) const {
        return Instant{(event.time_ms - timeline_.begin_ms) * 1'000'000};
    }
    void add(const LogEvent& event, Kind kind, std::string text, std::string cause = {});
    void set_role(Instant at, uint32_t node, Timeline::Role role, uint64_t term);
    void add_extent(Instant at, uint32_t node, uint64_t last) {
        timeline_.extents.push_back({at, node, last, last, last});
    }

    void set_initial_state(uint32_t node, const std::set<uint32_t>& changed);
    void on_start(const LogEvent& event);
    void on_exit(const LogEvent& event);
    void on_role_change(const LogEvent& event);
    void on_leader_elected(const LogEvent& event, uint32_t node);
    void mark_old_leader_paused(const LogEvent& event);
    void on_alarm(const LogEvent& event);
    void on_link_change(const LogEvent& event);
    void end_link_outage(NodePair pair, Instant until);
    void on_configuration(const LogEvent& event);
    void on_other_event(const LogEvent& event);
    void finish(int64_t now_ms);

    const ClusterView& view_;
    Timeline& timeline_;
    std::map<uint32_t, NodeState> states_;
    uint32_t leader_ = 0;  // the most recently elected leader
    uint64_t leader_term_ = 0;
    Instant leaderless_since_ = kNever;        // kNever while there is a leader
    std::set<uint64_t> elected_terms_;         // terms for which the leader's own event is available
    std::map<NodePair, LogEvent> lost_links_;  // links that are currently down
    std::set<std::string> seen_events_;        // used to deduplicate cluster-wide events
    std::span<const LogEvent> later_events_;   // the events after the one being processed
};

uint32_t TimelineBuilder::find_node(const std::string& name) const {
    const auto& names = timeline_.names;
    const auto it = std::ranges::find(names, name);
    return it == names.end() ? 0 : static_cast<uint32_t>(it - names.begin()) + 1;
}

void TimelineBuilder::add_events(const std::vector<LogEvent>& events, int64_t now_ms) {
    timeline_.begin_ms = events.empty() ? now_ms : events.front().time_ms;
    std::set<uint32_t> changed;
    for (const LogEvent& event : events) {
        if (event.name() == "became_leader") elected_terms_.insert(event.term);
        if (event.name() == "became_leader" || event.name() == "following") changed.insert(event.node);
    }
    for (uint32_t node = 1; node <= timeline_.names.size(); ++node) set_initial_state(node, changed);
    for (const LogEvent& event : events) {
        later_events_ = std::span(events).subspan(static_cast<size_t>(&event - events.data()) + 1);
        const std::string_view type = event.name();
        if (type == "recovered")
            on_start(event);
        else if (type == kSilenceEvent || is_exit_event(type))
            on_exit(event);
        else if (type == "became_leader" || type == "following")
            on_role_change(event);
        else if (type == "alarm_raised" || type == "alarm_cleared")
            on_alarm(event);
        else if (type == "peer_lost" || type == "peer_connected")
            on_link_change(event);
        else if (type == "configuration")
            on_configuration(event);
        else
            on_other_event(event);
    }
    finish(now_ms);
}

void TimelineBuilder::add(const LogEvent& event, Kind kind, std::string text, std::string cause) {
    timeline_.events.push_back(
        {event_time(event), kind, event.node, event.term, std::move(text), std::move(cause), event.line, ""});
}

void TimelineBuilder::set_role(Instant at, uint32_t node, Role role, uint64_t term) {
    NodeState& state = states_[node];
    state.role = role;
    state.term = term;
    state.is_inferred = false;
    timeline_.member_states.push_back({at, node, role, term, 0});
}

/// Sets a member's role before its first event. A member that is not in `changed` logged no role change, so
/// its current role applies.
void TimelineBuilder::set_initial_state(uint32_t node, const std::set<uint32_t>& changed) {
    set_role({}, node, Role::non_member, 0);
    const MemberView* member = view_.find(node_name(node));
    if (changed.contains(node) || member == nullptr || !member->status) return;
    const uint64_t term = member->status->term();
    if (member->status->role() != "leader")
        return set_role({}, node, member->is_voter ? Role::follower : Role::learner, term);
    if (!changed.empty()) return;  // the followers' events will show when it was elected
    timeline_.events.push_back({{},
                                Kind::elected,
                                node,
                                term,
                                fmt::format("{} is leader (term {})", node_name(node), term),
                                "elected before the start of this timeline",
                                "",
                                ""});
    leader_ = node;
    leader_term_ = term;
    set_role({}, node, Role::leader, term);
}

void TimelineBuilder::on_start(const LogEvent& event) {
    const uint64_t boot = event.number_field("boot"), last = event.number_field("last");
    states_[event.node].is_down = false;
    add(event, Kind::started, node_name(event.node) + (boot > 1 ? " restarts" : " starts"),
        last == 0 ? "" : fmt::format("its log ends at entry {}", last));
    set_role(event_time(event), event.node, Role::pre_candidate, event.term);
    add_extent(event_time(event), event.node, last);
}

void TimelineBuilder::on_exit(const LogEvent& event) {
    NodeState& state = states_[event.node];
    if (std::exchange(state.is_down, true)) return;
    const bool was_leader = leader_ == event.node && leaderless_since_ == kNever;
    if (was_leader) leaderless_since_ = event_time(event);
    const std::string suffix = was_leader ? fmt::format("; it was leader in term {}", leader_term_) : "";
    if (event.name() == "stopping")
        add(event, Kind::exited, node_name(event.node) + " stops", "shutdown requested" + suffix);
    else if (event.name() == kSilenceEvent)
        add(event, Kind::exited, node_name(event.node) + " stops responding",
            "its process exited or it is partitioned from the network" + suffix);
    else
        add(event, Kind::exited, node_name(event.node) + " exits with an error", event.field("message") + suffix);
    for (const auto& [alarm, index] : state.alarms) timeline_.faults[index].until = event_time(event);
    state.alarms.clear();
    for (auto lost = lost_links_.begin(); lost != lost_links_.end();) {
        const NodePair pair = (lost++)->first;
        if (pair.first == event.node || pair.second == event.node) end_link_outage(pair, event_time(event));
    }
    set_role(event_time(event), event.node, Role::down, event.term);
}

void TimelineBuilder::on_role_change(const LogEvent& event) {
    NodeState& state = states_[event.node];
    if (state.is_down) return;  // a leader that is shutting down has already transferred leadership
    const std::string leader = event.field("leader");
    const bool leading = event.name() == "became_leader", has_leader = leader != "none";
    const std::string term = std::to_string(event.term);
    if (state.role == Role::leader && !leading) {
        if (leader_ == event.node && leaderless_since_ == kNever) leaderless_since_ = event_time(event);
        add(event, Kind::stepped_down, node_name(event.node) + " steps down",
            event.term > state.term ? "it discovered term " + term : "it lost contact with the majority");
    }
    if (state.role == Role::paused && !leading)
        add(event, Kind::resumed, node_name(event.node) + " resumes",
            event.term > state.term ? "it discovered term " + term : "it lost contact with the majority");
    if (state.role == Role::follower && !has_leader && event.term == state.term)
        add(event, Kind::pre_vote_started, node_name(event.node) + " loses contact with the leader", "");
    if (leading)
        on_leader_elected(event, event.node);
    else if (has_leader && !elected_terms_.contains(event.term))
        on_leader_elected(event, find_node(leader));
    const MemberView* member = view_.find(node_name(event.node));
    Role role = member != nullptr && !member->is_voter ? Role::learner : Role::follower;
    if (leading)
        role = Role::leader;
    else if (!has_leader)
        role = Role::pre_candidate;
    set_role(event_time(event), event.node, role, event.term);
    add_extent(event_time(event), event.node, event.number_field("last"));
}

/// Marks the previous leader as paused if it logs no event soon after a new leader is elected. Such a leader
/// was either suspended or partitioned.
void TimelineBuilder::mark_old_leader_paused(const LogEvent& event) {
    constexpr int64_t kStepDownGraceMs = 500;
    const auto notices = [&](const LogEvent& next) {
        return next.node == leader_ && next.time_ms <= event.time_ms + kStepDownGraceMs;
    };
    // If the previous leader's own events are unavailable, their absence is not evidence of a pause.
    if (leader_ == 0 || states_[leader_].role != Role::leader || states_[leader_].is_inferred) return;
    if (std::ranges::any_of(later_events_, notices)) return;
    add(event, Kind::paused, node_name(leader_) + " is unresponsive",
        "it is paused or partitioned and does not know that it has been replaced");
    timeline_.events.back().node = leader_;
    set_role(event_time(event), leader_, Role::paused, states_[leader_].term);
}

/// Records the election of `node`. `event` comes from the leader itself, or from a follower if the leader's
/// events were lost in a restart.
void TimelineBuilder::on_leader_elected(const LogEvent& event, uint32_t node) {
    if (event.term <= leader_term_) return;
    if (node != leader_) mark_old_leader_paused(event);
    if (leader_ != 0 && states_[leader_].is_inferred)
        set_role(event_time(event), leader_, Role::non_member, event.term);
    const uint64_t commit = event.number_field("commit");
    std::string cause;
    if (leaderless_since_ != kNever) cause = "no leader for " + format_duration(event_time(event) - leaderless_since_);
    if (commit > 0) cause += fmt::format("{}entries up to {} were committed", cause.empty() ? "" : "; ", commit);
    if (node != event.node) {
        cause += fmt::format("{}reported by {}, because the leader's own events are no longer available",
                             cause.empty() ? "" : "; ", node_name(event.node));
        set_role(event_time(event), node, Role::leader, event.term);
        states_[node].is_inferred = true;
    }
    add(event, Kind::elected, fmt::format("{} becomes leader (term {})", node_name(node), event.term), cause);
    timeline_.events.back().node = leader_ = node;
    leader_term_ = event.term;
    leaderless_since_ = kNever;
}

void TimelineBuilder::on_alarm(const LogEvent& event) {
    const std::string alarm = event.field("alarm"), member_name = node_name(event.node);
    const AlarmParts parts = split_alarm(alarm);
    std::string label(parts.name);
    std::replace(label.begin(), label.end(), '_', ' ');
    auto& raised = states_[event.node].alarms;
    const auto it = raised.find(alarm);
    if (event.name() == "alarm_cleared") {
        add(event, Kind::note, fmt::format("{}: alarm \"{}\" cleared", member_name, label));
        if (it != raised.end()) {
            timeline_.faults[it->second].until = event_time(event);
            raised.erase(it);
        }
        return;
    }
    const AlarmInfo* info = find_alarm(alarm);
    add(event, Kind::fault, member_name + (info != nullptr ? " " + std::string(info->description) : ": " + alarm),
        std::string(parts.detail));
    if (it == raised.end()) raised[alarm] = timeline_.faults.size();
    timeline_.faults.push_back({event_time(event), kNever, event.node, 0, label});
}

void TimelineBuilder::on_link_change(const LogEvent& event) {
    const uint32_t other = find_node(event.field("peer"));
    if (other == 0) return;
    const NodePair pair = std::minmax(event.node, other);
    if (event.name() == "peer_connected") return end_link_outage(pair, event_time(event));
    if (!states_[event.node].is_down && !states_[other].is_down) lost_links_.try_emplace(pair, event);
}

/// Records the outage of a link. Brief outages are ignored, because members reconnect routinely, for example
/// after a membership change.
void TimelineBuilder::end_link_outage(NodePair pair, Instant until) {
    constexpr Duration kOutageMin = milliseconds(500);
    const auto it = lost_links_.find(pair);
    if (it == lost_links_.end()) return;
    const LogEvent lost = std::move(it->second);
    lost_links_.erase(it);
    if (until != kNever && until - event_time(lost) < kOutageMin) return;
    const std::string pair_name = node_name(pair.first) + " and " + node_name(pair.second);
    add(lost, Kind::link_changed, pair_name + " lose their connection",
        until == kNever ? "" : "for " + format_duration(until - event_time(lost)));
    timeline_.faults.push_back({event_time(lost), until, pair.first, pair.second, ""});
}

void TimelineBuilder::on_configuration(const LogEvent& event) {
    const bool joint = event.field("joint") == "true";
    if (!seen_events_.insert(event.field("index") + (joint ? " joint" : "")).second) return;
    const std::string count = format_count(event.number_field("members"), "member");
    add(event, Kind::config_changed,
        joint ? "membership change in progress (joint consensus)" : "the cluster has " + count);
}

void TimelineBuilder::on_other_event(const LogEvent& event) {
    const EventDescription* description = find_description(event.name());
    if (description == nullptr || (description->is_cluster_wide && !seen_events_.insert(event.line).second)) return;
    const std::string ms = event.field("ms");
    const std::string cause =
        event.name() == "disk_slow" ? fmt::format("a write took {} ms", ms) : event.field("message");
    const std::string text =
        description->is_cluster_wide ? description->text : node_name(event.node) + " " + description->text;
    if (std::exchange(states_[event.node].last_message, text + cause) == text + cause) return;
    add(event, description->kind, text, cause);
    if (description->kind == Kind::fault)
        timeline_.faults.push_back({event_time(event), event_time(event), event.node, 0, ""});
}

/// Ends the timeline at `now_ms` and adds the current log length of each member.
void TimelineBuilder::finish(int64_t now_ms) {
    timeline_.end = Instant{(now_ms - timeline_.begin_ms) * 1'000'000};
    while (!lost_links_.empty()) end_link_outage(lost_links_.begin()->first, kNever);
    for (uint32_t node = 1; node <= timeline_.names.size(); ++node) {
        const MemberView* member = view_.find(node_name(node));
        if (member == nullptr || !member->status) continue;
        add_extent(timeline_.end, node, member->status->last_index());
    }
    std::ranges::stable_sort(timeline_.events, {}, &Timeline::Event::at);
}

void TimelineBuilder::add_messages(std::vector<ReceivedMessage> messages) {
    std::ranges::stable_sort(messages, {}, &ReceivedMessage::time_us);
    for (ReceivedMessage& message : messages) {
        const auto from = std::ranges::find(view_.members, message.from, &MemberView::id);
        const Instant received_at{(message.time_us - timeline_.begin_ms * 1000) * 1000};
        if (from != view_.members.end() && received_at >= Instant{})
            timeline_.messages.push_back(
                {received_at, received_at, find_node(from->name), find_node(message.member), std::move(message.text)});
    }
}

}  // namespace

bool is_timeline_event(const EventEntry& event) {
    const std::string kind = LogRecord::parse_event(event.line).event;
    return find_description(kind) != nullptr || is_exit_event(kind) ||
           std::ranges::count(kStateChangeEvents, kind) != 0;
}

Incident build_incident(const ClusterView& view, std::vector<EventEntry> events, std::vector<ReceivedMessage> messages,
                        int64_t now_ms) {
    Incident incident;
    auto& names = incident.timeline.names;
    for (const MemberView& member : view.members) names.push_back(member.name);
    std::erase_if(events, [](const EventEntry& event) { return !is_timeline_event(event); });
    const OrderedEvents ordered = order_events(events, view, now_ms, names);
    for (const auto& [node, ms] : ordered.clock_lag_ms)
        if (constexpr int64_t kClockLagMinMs = 100; ms >= kClockLagMinMs)
            incident.clock_notes.push_back(fmt::format("{}'s clock was behind by at least {}.", names[node - 1],
                                                       format_duration(milliseconds(ms))));
    TimelineBuilder builder(view, incident.timeline);
    builder.add_events(ordered.events, now_ms);
    builder.add_messages(std::move(messages));
    return incident;
}

}  // namespace raftd::view
