#include "view/picture/incident.h"

#include <algorithm>
#include <map>
#include <set>
#include <span>

#include "view/picture/order.h"

namespace raftd::view {
namespace {

using Kind = Timeline::Kind;
using Role = Timeline::Role;

/// Events that need a sentence and nothing more. What an alarm says as well isn't here.
struct Phrase {
    std::string_view event;
    Kind kind;
    const char* text;     // goes on after the member's name
    bool of_all = false;  // all members log it, in the same words
};
constexpr Phrase kPhrases[] = {
    {"append_body_bad", Kind::trouble, "was sent damaged entries, and took none"},
    {"append_chain_mismatch", Kind::trouble, "was sent entries that contradict its log, and took none"},
    {"checkpoint", Kind::note, "a checkpoint is complete", true},
    {"disk_slow", Kind::trouble, "has a slow disk"},
    {"feature_raise", Kind::note, "raises the feature level"},
    {"history_differs", Kind::trouble, "has another log than a member that it talks to"},
    {"hold_over", Kind::note, "a cursor's hold has ended: it kept more than its limit", true},
    {"log_damaged", Kind::trouble, "can't read a part of its log"},
    {"peer_refused", Kind::trouble, "refuses a connection"},
    {"refused_by_peer", Kind::trouble, "is refused by another member"},
    {"removed", Kind::members, "is no longer a member"},
    {"repair_begun", Kind::trouble, "has damaged data, and fetches it from the others"},
    {"repair_failed", Kind::trouble, "can't repair damaged data"},
    {"repair_waits", Kind::trouble, "has no room to repair damaged data"},
    {"repaired", Kind::note, "has repaired damaged data"},
    {"snapshot_installed", Kind::snapshot, "gets a snapshot: its log ended before that of its leader began"},
    {"states_differ", Kind::trouble, "has another replicated state than another member"},
    {"trimmed", Kind::note, "old records are dropped", true},
    {"verify_damage", Kind::trouble, "finds a damaged file"},
};
/// Those that change what a member is, or lasts.
constexpr std::string_view kTurns[] = {"alarm_cleared", "alarm_raised", "became_leader",
                                       "configuration", "following",    "peer_linked",
                                       "peer_lost",     "recovered",    "stopping"};
const Phrase* phrase_of(std::string_view event) {
    const auto* found = std::find_if(std::begin(kPhrases), std::end(kPhrases),
                                     [&](const Phrase& one) { return one.event == event; });
    return found == std::end(kPhrases) ? nullptr : found;
}

/// Goes through all events in order of time, and keeps in mind what each member is.
class Chronicle {
public:
    Chronicle(const ClusterView& view, Timeline& timeline) : view_(view), timeline_(timeline) {}
    void tell(const std::vector<Happening>& all, int64_t now_ms);
    void add_messages(std::vector<ReceivedMessage> messages);

private:
    struct State {
        bool down = false, assumed = false;  // what it is, only others said
        Timeline::Role role = Timeline::Role::outsider;
        uint64_t term = 0;
        std::map<std::string, size_t> alarms{};  // their places in troubles
        std::string complaint{};                 // the last one, which is often repeated
    };
    using Pair = std::pair<uint32_t, uint32_t>;  // the smaller number first

    /// 0: no member is called so.
    uint32_t number_of(const std::string& name) const;
    const std::string& name(uint32_t who) const { return timeline_.names[who - 1]; }
    Instant at(const Happening& one) const { return Instant{(one.ms - timeline_.begin_ms) * 1'000'000}; }
    void add(const Happening& one, Kind kind, std::string text, std::string why = {});
    void set_role(Instant at, uint32_t who, Timeline::Role role, uint64_t term);
    void extend(Instant at, uint32_t who, uint64_t last) {
        timeline_.extents.push_back({at, who, last, last, last});
    }

    void begin(uint32_t who, const std::set<uint32_t>& changed);
    void starts(const Happening& one);
    void ends(const Happening& one);
    void role(const Happening& one);
    void leads(const Happening& one, uint32_t who);
    void miss_leader(const Happening& one);
    void alarm(const Happening& one);
    void link(const Happening& one);
    void heal(Pair pair, Instant until);
    void configuration(const Happening& one);
    void phrase(const Happening& one);
    void finish(int64_t now_ms);

    const ClusterView& view_;
    Timeline& timeline_;
    std::map<uint32_t, State> states_;
    uint32_t leader_ = 0;  // the newest one
    uint64_t leader_term_ = 0;
    Instant leaderless_ = kNever;      // since then nobody leads
    std::set<uint64_t> elected_;       // terms whose leader says so itself
    std::map<Pair, Happening> links_;  // that are lost
    std::set<std::string> known_;      // what all members log, and one has
    std::span<const Happening> rest_;  // what comes after the present event
};

uint32_t Chronicle::number_of(const std::string& name) const {
    const auto& names = timeline_.names;
    const auto found = std::find(names.begin(), names.end(), name);
    return found == names.end() ? 0 : static_cast<uint32_t>(found - names.begin()) + 1;
}

void Chronicle::tell(const std::vector<Happening>& all, int64_t now_ms) {
    timeline_.begin_ms = all.empty() ? now_ms : all.front().ms;
    std::set<uint32_t> changed;
    for (const Happening& one : all) {
        if (one.event() == "became_leader") elected_.insert(one.term);
        if (one.event() == "became_leader" || one.event() == "following") changed.insert(one.who);
    }
    for (uint32_t who = 1; who <= timeline_.names.size(); ++who) begin(who, changed);
    for (const Happening& one : all) {
        rest_ = std::span(all).subspan(static_cast<size_t>(&one - all.data()) + 1);
        const std::string_view event = one.event();
        if (event == "recovered")
            starts(one);
        else if (event == kSilence || is_end(event))
            ends(one);
        else if (event == "became_leader" || event == "following")
            role(one);
        else if (event == "alarm_raised" || event == "alarm_cleared")
            alarm(one);
        else if (event == "peer_lost" || event == "peer_linked")
            link(one);
        else if (event == "configuration")
            configuration(one);
        else
            phrase(one);
    }
    finish(now_ms);
}

void Chronicle::add(const Happening& one, Kind kind, std::string text, std::string why) {
    timeline_.moments.push_back(
        {at(one), kind, one.who, one.term, std::move(text), std::move(why), one.line, ""});
}

void Chronicle::set_role(Instant at, uint32_t who, Role role, uint64_t term) {
    State& state = states_[who];
    state.role = role, state.term = term, state.assumed = false;
    timeline_.stands.push_back({at, who, role, term, 0});
}

/// What a member was before its first event: if it didn't change since, what it is now.
void Chronicle::begin(uint32_t who, const std::set<uint32_t>& changed) {
    set_role({}, who, Role::outsider, 0);
    const MemberView* member = view_.find(name(who));
    if (changed.contains(who) || member == nullptr || !member->status) return;
    const uint64_t term = member->status->term();
    if (member->status->role() != "leader")
        return set_role({}, who, member->voter ? Role::follower : Role::learner, term);
    if (!changed.empty()) return;  // those that follow it say since when
    timeline_.moments.push_back({{},
                                 Kind::leads,
                                 who,
                                 term,
                                 name(who) + " leads term " + std::to_string(term),
                                 "it was elected before what is shown here",
                                 "",
                                 ""});
    leader_ = who, leader_term_ = term;
    set_role({}, who, Role::leader, term);
}

void Chronicle::starts(const Happening& one) {
    const uint64_t boot = one.number("boot"), last = one.number("last");
    states_[one.who].down = false;
    add(one, Kind::starts, name(one.who) + (boot > 1 ? " is back" : " starts"),
        last == 0 ? "" : "with its log up to entry " + std::to_string(last));
    set_role(at(one), one.who, Role::pre_candidate, one.term);
    extend(at(one), one.who, last);
}

void Chronicle::ends(const Happening& one) {
    State& state = states_[one.who];
    if (std::exchange(state.down, true)) return;
    const bool led = leader_ == one.who && leaderless_ == kNever;
    if (led) leaderless_ = at(one);
    const std::string after = led ? "; it led term " + std::to_string(leader_term_) : "";
    if (one.event() == "stopping")
        add(one, Kind::ends, name(one.who) + " stops", "it was asked to" + after);
    else if (one.event() == kSilence)
        add(one, Kind::ends, name(one.who) + " falls silent",
            "its process has ended, or it is cut off" + after);
    else
        add(one, Kind::ends, name(one.who) + " gives up", one.get("why") + one.get("what") + after);
    for (const auto& [alarm, place] : state.alarms) timeline_.troubles[place].until = at(one);
    state.alarms.clear();
    for (auto lost = links_.begin(); lost != links_.end();) {
        const Pair pair = (lost++)->first;
        if (pair.first == one.who || pair.second == one.who) heal(pair, at(one));
    }
    set_role(at(one), one.who, Role::down, one.term);
}

void Chronicle::role(const Happening& one) {
    State& state = states_[one.who];
    if (state.down) return;  // a leader that stops has handed over
    const std::string leader = one.get("leader");
    const bool leading = one.event() == "became_leader", knows = leader != "none";
    const std::string term = std::to_string(one.term);
    if (state.role == Role::leader && !leading) {
        if (leader_ == one.who && leaderless_ == kNever) leaderless_ = at(one);
        add(one, Kind::resigns, name(one.who) + " leads no more",
            one.term > state.term ? "it has heard of term " + term : "no majority answers it");
    }
    if (state.role == Role::paused && !leading)
        add(one, Kind::goes_on, name(one.who) + " goes on",
            one.term > state.term ? "it has heard of term " + term : "no majority answers it");
    if (state.role == Role::follower && !knows && one.term == state.term)
        add(one, Kind::misses, name(one.who) + " hears no leader any more", "");
    if (leading)
        leads(one, one.who);
    else if (knows && !elected_.contains(one.term))
        leads(one, number_of(leader));
    const MemberView* member = view_.find(name(one.who));
    set_role(at(one), one.who,
             leading                               ? Role::leader
             : !knows                              ? Role::pre_candidate
             : member != nullptr && !member->voter ? Role::learner
                                                   : Role::follower,
             one.term);
    extend(at(one), one.who, one.number("last"));
}

/// Another one leads, and the former leader doesn't say that it noticed: it was paused, or cut off.
void Chronicle::miss_leader(const Happening& one) {
    constexpr int64_t kSoonMs = 500;
    const auto notices = [&](const Happening& next) {
        return next.who == leader_ && next.ms <= one.ms + kSoonMs;
    };
    // Of one whose own events are gone, nobody knows what it noticed.
    if (leader_ == 0 || states_[leader_].role != Role::leader || states_[leader_].assumed) return;
    if (std::ranges::any_of(rest_, notices)) return;
    add(one, Kind::pauses, name(leader_) + " isn't heard any more",
        "it stands still or is cut off, and doesn't know that it leads no more");
    timeline_.moments.back().who = leader_;
    set_role(at(one), leader_, Role::paused, states_[leader_].term);
}

/// As it says itself, or as one does who follows it: it may have been started again since, and have
/// forgotten.
void Chronicle::leads(const Happening& one, uint32_t who) {
    if (one.term <= leader_term_) return;
    if (who != leader_) miss_leader(one);
    if (leader_ != 0 && states_[leader_].assumed) set_role(at(one), leader_, Role::outsider, one.term);
    const uint64_t commit = one.number("commit");
    std::string why;
    if (leaderless_ != kNever) why = "nobody led for " + text_of_duration(at(one) - leaderless_);
    if (commit > 0)
        why += (why.empty() ? "" : "; ") + ("entries up to " + std::to_string(commit)) + " were committed";
    if (who != one.who) {
        why += (why.empty() ? "" : "; ") + name(one.who) + " says so, its own events of then are gone";
        set_role(at(one), who, Role::leader, one.term);
        states_[who].assumed = true;
    }
    add(one, Kind::leads, name(who) + " leads term " + std::to_string(one.term), why);
    timeline_.moments.back().who = leader_ = who;
    leader_term_ = one.term;
    leaderless_ = kNever;
}

void Chronicle::alarm(const Happening& one) {
    const std::string alarm = one.get("alarm"), me = name(one.who);
    const AlarmParts parts = split_alarm(alarm);
    std::string word(parts.name);
    std::replace(word.begin(), word.end(), '_', ' ');
    auto& raised = states_[one.who].alarms;
    const auto found = raised.find(alarm);
    if (one.event() == "alarm_cleared") {
        add(one, Kind::note, me + ": the alarm \"" + word + "\" is over");
        if (found != raised.end()) timeline_.troubles[found->second].until = at(one), raised.erase(found);
        return;
    }
    const Alarm* known = find_alarm(alarm);
    add(one, Kind::trouble, me + (known != nullptr ? " " + std::string(known->what) : ": " + alarm),
        std::string(parts.detail));
    if (found == raised.end()) raised[alarm] = timeline_.troubles.size();
    timeline_.troubles.push_back({at(one), kNever, one.who, 0, word});
}

void Chronicle::link(const Happening& one) {
    const uint32_t other = number_of(one.get("peer"));
    if (other == 0) return;
    const Pair pair = std::minmax(one.who, other);
    if (one.event() == "peer_linked") return heal(pair, at(one));
    if (!states_[one.who].down && !states_[other].down) links_.try_emplace(pair, one);
}

/// A connection that is back at once was only made another time, as it is after a change of members.
void Chronicle::heal(Pair pair, Instant until) {
    constexpr Duration kAtOnce = milliseconds(500);
    const auto found = links_.find(pair);
    if (found == links_.end()) return;
    const Happening lost = std::move(found->second);
    links_.erase(found);
    if (until != kNever && until - at(lost) < kAtOnce) return;
    const std::string both = name(pair.first) + " and " + name(pair.second);
    add(lost, Kind::link, both + " lose their connection",
        until == kNever ? "" : "for " + text_of_duration(until - at(lost)));
    timeline_.troubles.push_back({at(lost), until, pair.first, pair.second, ""});
}

void Chronicle::configuration(const Happening& one) {
    const bool joint = one.get("joint") == "true";
    if (!known_.insert(one.get("index") + (joint ? " joint" : "")).second) return;
    const std::string count = counted(one.number("members"), "member");
    add(one, Kind::members,
        joint ? "the members change: the old ones and the new ones must agree" : "there are " + count);
}

void Chronicle::phrase(const Happening& one) {
    const Phrase* phrase = phrase_of(one.event());
    if (phrase == nullptr || (phrase->of_all && !known_.insert(one.line).second)) return;
    const std::string ms = one.get("ms");
    const std::string why = one.event() == "disk_slow" ? "a write took " + ms + " ms" : one.get("why");
    const std::string text = phrase->of_all ? phrase->text : name(one.who) + " " + phrase->text;
    if (std::exchange(states_[one.who].complaint, text + why) == text + why) return;
    add(one, phrase->kind, text, why);
    if (phrase->kind == Kind::trouble) timeline_.troubles.push_back({at(one), at(one), one.who, 0, ""});
}

/// What members say now.
void Chronicle::finish(int64_t now_ms) {
    timeline_.end = Instant{(now_ms - timeline_.begin_ms) * 1'000'000};
    while (!links_.empty()) heal(links_.begin()->first, kNever);
    for (uint32_t who = 1; who <= timeline_.names.size(); ++who) {
        const MemberView* member = view_.find(name(who));
        if (member == nullptr || !member->status) continue;
        extend(timeline_.end, who, member->status->last_index());
    }
    std::stable_sort(timeline_.moments.begin(), timeline_.moments.end(),
                     [](const Timeline::Moment& a, const Timeline::Moment& b) { return a.at < b.at; });
}

void Chronicle::add_messages(std::vector<ReceivedMessage> messages) {
    std::stable_sort(messages.begin(), messages.end(),
                     [](const auto& a, const auto& b) { return a.time_us < b.time_us; });
    for (ReceivedMessage& message : messages) {
        const auto from = std::find_if(view_.members.begin(), view_.members.end(),
                                       [&](const MemberView& one) { return one.id == message.from; });
        const Instant came{(message.time_us - timeline_.begin_ms * 1000) * 1000};
        if (from != view_.members.end() && came >= Instant{})
            timeline_.messages.push_back(
                {came, came, number_of(from->name), number_of(message.member), std::move(message.text)});
    }
}

}  // namespace

bool is_drawn(const EventEntry& event) {
    const std::string kind = event.line.substr(0, event.line.find(' '));
    return phrase_of(kind) != nullptr || is_end(kind) ||
           std::find(std::begin(kTurns), std::end(kTurns), kind) != std::end(kTurns);
}

Incident incident_of(const ClusterView& view, std::vector<EventEntry> events,
                     std::vector<ReceivedMessage> messages, int64_t now_ms) {
    Incident incident;
    auto& names = incident.timeline.names;
    for (const MemberView& member : view.members) names.push_back(member.name);
    std::erase_if(events, [](const EventEntry& event) { return !is_drawn(event); });
    const Course course = course_of(events, view, now_ms, names);
    for (const auto& [who, ms] : course.behind_ms)
        if (constexpr int64_t kNoise = 100; ms >= kNoise)
            incident.clocks.push_back("The clock of " + names[who - 1] + " was behind by " +
                                      text_of_duration(milliseconds(ms)) + " or more.");
    Chronicle chronicle(view, incident.timeline);
    chronicle.tell(course.all, now_ms);
    chronicle.add_messages(std::move(messages));
    return incident;
}

}  // namespace raftd::view
