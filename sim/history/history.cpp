#include "sim/history/history.h"

#include <algorithm>
#include <utility>

#include "base/format.h"
#include "raft/quorum.h"
#include "raft/state.h"
#include "raft/text.h"

namespace raftd::sim {
namespace {

// These limits keep a history at about 30 MB, and its page small enough for a browser to open in a second.
constexpr size_t kTimelineEventsMax = 4'000, kStatesMax = 8'000, kExtentsMax = 400'000, kCommitsMax = 20'000,
                 kMessagesMax = 24'000, kAppendsMax = 12'000, kFaultsMax = 2'000, kCommandsMax = 2'000;

std::string node_name(uint32_t node) { return "n" + std::to_string(node); }
uint32_t node_number(NodeId id) { return static_cast<uint32_t>(raw(id)); }

std::string format_elapsed(Duration time, bool steps) {
    const int64_t ms = time.ms();
    if (steps) return fmt::format("{} {}", ms, ms == 1 ? "step" : "steps");
    if (ms < 1000) return fmt::format("{} ms", ms);
    return fmt::format("{}.{} s", ms / 1000, ms % 1000 / 100);
}

std::string format_entry_range(uint64_t first, uint64_t last) {
    if (first == last) return fmt::format("entry {}", first);
    return fmt::format("entries {} to {}", first, last);
}

/// Formats members in scenario syntax, for example `1,2*5,4?!`.
std::string format_member_list(const std::vector<raftd::Member>& members) {
    std::string text;
    for (const raftd::Member& member : members) {
        if (!text.empty()) text += ',';
        text += std::to_string(raw(member.id));
        if (member.priority != 0) text += '*' + std::to_string(member.priority);
        if (member.learner) text += '?';
        if (member.promote) text += '!';
    }
    return text;
}

History::Role config_role(const raft::Core& core, uint32_t node) {
    const Configuration& members = core.state().membership();
    for (const auto* voter_set : {&members.current, &members.incoming})
        for (const raftd::Member& member : *voter_set)
            if (member.id == NodeId{node} && !member.learner) return History::Role::follower;
    return raft::is_member(members, NodeId{node}) ? History::Role::learner : History::Role::non_member;
}

/// Returns the index of the first entry of the previous log that is no longer in the core's log, or
/// `last_before` + 1 if no entry was removed.
uint64_t first_truncated(const std::vector<TermRun>& before, uint64_t last_before, const raft::Core& core) {
    for (size_t i = 0; i < before.size(); ++i) {
        const uint64_t first = raw(before[i].first);
        const uint64_t last = i + 1 < before.size() ? raw(before[i + 1].first) - 1 : last_before;
        if (last <= raw(core.state().log.base().index)) continue;
        if (core.term_at(Index{last}) == before[i].term) continue;
        uint64_t at = std::max(first, raw(core.state().log.base().index) + 1);
        while (at <= last && core.term_at(Index{at}) == before[i].term) ++at;
        return at;
    }
    return last_before + 1;
}

const char* explain_configuration(bool is_joint, bool is_committed) {
    if (is_committed) return is_joint ? "both majorities have it, so the leader can move on to C_new" : "";
    return is_joint ? "during joint consensus, every decision needs both majorities"
                    : "a member uses the latest configuration in its log, committed or not";
}

}  // namespace

std::string join_member_names(const std::vector<uint32_t>& members) {
    std::string text;
    for (size_t i = 0; i < members.size(); ++i) {
        if (i > 0) text += i + 1 == members.size() ? " and " : ", ";
        text += node_name(members[i]);
    }
    return text.empty() ? "no member" : text;
}

std::vector<uint32_t> members_in_mask(uint64_t holders) {
    std::vector<uint32_t> members;
    for (uint32_t node = 1; node < 64; ++node)
        if ((holders >> node & 1) != 0) members.push_back(node);
    return members;
}

template <class Item>
void History::push_bounded(std::deque<Item>& items, Item item, size_t limit) {
    items.push_back(std::move(item));
    if (items.size() > limit) items.pop_front();
}

History::Member& History::member_at(uint32_t node) {
    while (names.size() < node) names.push_back(node_name(static_cast<uint32_t>(names.size()) + 1));
    return members_[node];
}

void History::add(Event event) {
    end = std::max(end, event.at);
    push_bounded(events, std::move(event), kTimelineEventsMax);
}

void History::record_role(Instant at, uint32_t node, Role role, const raft::Core* core) {
    MemberState now{at, node, role, 0, 0};
    if (core != nullptr) {
        now.term = raw(core->term());
        now.leader = node_number(core->leader());
    }

    MemberState& before = member_at(node).state;
    const bool is_unchanged = before.role == now.role && before.term == now.term && before.leader == now.leader;
    if (before.at != Instant{} && is_unchanged) return;
    before = now;
    end = std::max(end, at);
    push_bounded(member_states, now, kStatesMax);
}

void History::on_started(Instant at, uint32_t node, const raft::Core& core) {
    Member& member = member_at(node);
    const bool is_restart = member.state.at != Instant{};
    const LogExtent extent = member.extent;
    member = Member{};
    member.extent = extent;
    member.up = true;

    add({at, Kind::started, node, raw(core.term()), node_name(node) + (is_restart ? " restarts" : " starts"),
         core.last() == Index{} ? "" : fmt::format("its log ends at entry {}", core.last()),
         raft::to_text(core.status()), (is_restart ? "restart " : "start ") + node_name(node)});
    on_turn(at, node, core);
}

void History::on_stopped(Instant at, uint32_t node, const std::string& cause) {
    Member& member = member_at(node);
    if (!member.up) return;
    const bool was_leader = member.state.role == Role::leader;
    member.up = member.paused = false;

    add({at, Kind::exited, node, member.state.term, node_name(node) + " " + cause,
         was_leader ? fmt::format("it was the leader of term {}", member.state.term) : "", "",
         "crash " + node_name(node)});
    record_role(at, node, Role::down, nullptr);
}

void History::on_paused(Instant at, uint32_t node, bool on) {
    Member& member = member_at(node);
    if (!member.up || member.paused == on) return;
    member.paused = on;
    const bool is_leader = member.state.role == Role::leader;
    add({at, on ? Kind::paused : Kind::resumed, node, member.state.term,
         node_name(node) + (on ? " is paused" : " resumes"),
         on && is_leader ? "its process is suspended, but it still considers itself the leader" : "", "",
         on ? "# nothing is delivered to " + node_name(node) : ""});

    MemberState now = member.state;
    now.at = at;
    if (on) now.role = Role::paused;
    push_bounded(member_states, now, kStatesMax);
}

bool History::on_turn(Instant at, uint32_t node, const raft::Core& core) {
    if (!skips_messages_) end = std::max(end, at);
    track_role(at, node, core);
    track_log(at, node, core);
    track_config(at, node, core);
    return track_commit(at, node, core);
}

std::string History::explain_lost_leader(Instant at, uint32_t node) const {
    const Member& member = members_.at(node);
    if (member.last_leader == 0) return "it has not heard from any leader yet";
    if (member.last_leader == node) return "it was the last leader and has not heard from a new one";

    const std::string leader_name = node_name(member.last_leader);
    const std::string silence = fmt::format("it has not heard from {} for {}", leader_name,
                                            format_elapsed(at - member.last_heard_at, uses_step_time));
    const auto leader = members_.find(member.last_leader);
    if (leader == members_.end() || !leader->second.up) return fmt::format("{}: {} is down", silence, leader_name);
    if (leader->second.paused) return fmt::format("{}: {} is paused", silence, leader_name);
    if (is_blocked(member.last_leader, node)) return silence + ": the link is down";
    if (leader->second.state.role != Role::leader) return leader_name + " is no longer the leader";
    for (const Fault& fault : faults)
        if (fault.node == member.last_leader && fault.peer == 0 && fault.until > at)
            return fmt::format("{}: the leader's {}", silence, fault.text);
    return silence;
}

/// Records a change of the member's role, term or leader, with an event that explains each step of an election.
void History::track_role(Instant at, uint32_t node, const raft::Core& core) {
    Member& member = member_at(node);
    Role role = config_role(core, node);
    switch (core.role()) {
        case raft::Role::follower: break;
        case raft::Role::pre_candidate: role = Role::pre_candidate; break;
        case raft::Role::candidate: role = Role::candidate; break;
        case raft::Role::leader: role = Role::leader; break;
    }

    const MemberState before = member.state;
    const uint64_t term = raw(core.term());
    if (role == before.role && term == before.term && node_number(core.leader()) == before.leader) return;
    const std::string self = node_name(node);
    const bool is_transfer = std::exchange(member.is_transfer_target, false);

    if (role == Role::pre_candidate && before.role != role)
        add({at, Kind::pre_vote_started, node, term, self + " times out and starts a pre-vote",
             explain_lost_leader(at, node), raft::to_text(core.status()), "campaign " + self});

    if (role == Role::candidate && (before.role != role || before.term != term)) {
        std::string cause = "the leader transferred leadership to it";
        if (!is_transfer)
            cause = before.role == Role::pre_candidate ? "it won the pre-vote" : explain_lost_leader(at, node);
        add({at, Kind::election_started, node, term, fmt::format("{} requests votes for term {}", self, term), cause,
             raft::to_text(core.status()), "campaign " + self});
    }

    if (role == Role::leader && (before.role != role || before.term != term)) {
        std::vector<uint32_t> others;
        if (member.votes_term == term) others.assign(member.votes.begin(), member.votes.end());
        add({at, Kind::elected, node, term, fmt::format("{} becomes the leader of term {}", self, term),
             others.empty() ? "it is the only voter"
                            : fmt::format("elected by its own vote and by {}", join_member_names(others)),
             raft::to_text(core.status()), "elect " + self});
        member.last_leader = node;
        member.is_transferring = false;
    }

    if (before.role == Role::leader && role != Role::leader && member.up) {
        std::string cause = "it lost contact with a majority, or its disk is unresponsive";
        if (term > before.term) {
            cause = fmt::format("it learned of term {}", term);
        } else if (member.is_transferring) {
            member.is_transferring = false;
            cause = "it transferred leadership";
        }
        add({at, Kind::stepped_down, node, term, self + " steps down", cause, raft::to_text(core.status()), ""});
    }

    record_role(at, node, role, &core);
}

/// Records changes to the terms and the extent of the member's log, with an event for a truncation or an installed
/// snapshot.
void History::track_log(Instant at, uint32_t node, const raft::Core& core) {
    Member& member = member_at(node);
    const raft::Log& log = core.state().log;
    const uint64_t last = raw(log.last()), base = raw(log.base().index);
    const bool same_runs = std::ranges::equal(log.runs(), member.runs);
    const LogExtent now{at, node, last, raw(core.state().durable), raw(core.commit())};
    const LogExtent before = member.extent;

    if (!same_runs && !member.runs.empty()) {
        const uint64_t from = first_truncated(member.runs, before.last, core);
        if (base > before.commit)
            add({at, Kind::snapshot, node, raw(core.term()),
                 fmt::format("n{} installs a snapshot up to entry {}", node, base),
                 "the leader no longer has the missing entries in its log", "", ""});
        else if (from <= before.last)
            add({at, Kind::log_truncated, node, raw(core.term()),
                 fmt::format("n{} truncates {} from its log", node, format_entry_range(from, before.last)),
                 "uncommitted entries that conflict with the leader's log are discarded", "", ""});
    }

    if (!same_runs || base != member.base) {
        member.runs.assign(log.runs().begin(), log.runs().end());
        member.base = base;
        push_bounded(terms, LogTerms{at, node, base, member.runs}, kStatesMax);
    }

    if (now.last == before.last && now.durable == before.durable && now.commit == before.commit) return;
    member.extent = now;
    push_bounded(extents, now, kExtentsMax);
}

void History::track_config(Instant at, uint32_t node, const raft::Core& core) {
    for (const ConfigEntry& config : core.state().log.configs()) {
        const uint64_t index = raw(config.index);
        if (index == 0 && genesis.empty()) genesis = raft::to_text(config.members);
        if (index == 0) continue;

        const std::string text = raft::to_text(config.members);
        const bool committed = config.index <= core.commit();
        const auto [it, first] = configs_.try_emplace({index, text}, false);
        // Skip a configuration that is already committed when first seen: it came from a snapshot or the
        // genesis.
        const bool should_skip = first ? committed : it->second || !committed;
        if (first && committed) it->second = true;
        if (should_skip) continue;

        const bool joint = config.members.is_joint();
        const std::string label = joint ? "C_old,new " : "the configuration ";
        it->second = committed;
        add({at, Kind::config_changed, node, raw(core.term()),
             label + text + (committed ? " is committed" : " is in the log"), explain_configuration(joint, committed),
             fmt::format("membership {} of {}", text, index),
             "change " + node_name(node) +
                 " to=" + format_member_list(joint ? config.members.incoming : config.members.current)});
    }
}

bool History::track_commit(Instant at, uint32_t node, const raft::Core& core) {
    if (core.role() != raft::Role::leader || raw(core.commit()) <= committed_) return false;
    Commit commit{at, node, committed_, raw(core.commit()), 0, 0, 0};
    const raft::Status view = core.status();
    const Configuration& members = view.membership.members;
    for (const raftd::Member& member : members.current) commit.voters += !member.learner;

    auto holds = [&](NodeId id) {
        if (raw(id) < 64 && config_role(core, node_number(id)) == Role::follower)
            commit.replica_mask |= uint64_t{1} << raw(id);
    };
    if (view.durable >= view.commit) holds(NodeId{node});
    for (const raft::Status::Follower& follower : view.followers)
        if (follower.match >= view.commit) holds(follower.id);

    committed_ = commit.last;
    push_bounded(commits, commit, kCommitsMax);
    return true;
}

void History::on_sent(Instant at, uint32_t from, uint32_t to, const raft::msg::Any& message) {
    if (std::holds_alternative<raft::msg::TimeoutNow>(message)) member_at(from).is_transferring = true;
    if (skips_messages_) return;
    if (messages.size() == kMessagesMax) ++dropped_messages;
    push_bounded(messages, Message{at, kNever, from, to, raft::to_text(message)}, kMessagesMax);
}

void History::on_arrived(Instant at, uint32_t from, uint32_t to, const raft::msg::Any& message) {
    Member& member = member_at(to);
    if (const auto* append = std::get_if<raft::msg::AppendEntries>(&message);
        append != nullptr && raw(append->term) >= member.state.term) {
        member.last_leader = from;
        member.last_heard_at = at;
    }

    if (std::holds_alternative<raft::msg::TimeoutNow>(message)) member.is_transfer_target = true;
    if (const auto* vote = std::get_if<raft::msg::VoteResponse>(&message);
        vote != nullptr && vote->granted && !vote->pre_vote) {
        if (member.votes_term != raw(vote->term)) member.votes.clear();
        member.votes_term = raw(vote->term);
        member.votes.insert(from);
    }

    if (skips_messages_) return;
    // Match the message with the latest equal one that is still in transit.
    const std::string text = raft::to_text(message);
    constexpr size_t kSearchDepth = 4'000;  // older messages belong to connections that have closed
    for (size_t back = 1; back <= std::min(messages.size(), kSearchDepth); ++back) {
        Message& candidate = messages[messages.size() - back];
        const bool is_in_transit = candidate.from == from && candidate.to == to && candidate.received_at == kNever;
        if (!is_in_transit || candidate.text != text) continue;
        candidate.received_at = at;
        return;
    }
}

bool History::is_blocked(uint32_t from, uint32_t to) const { return blocked_links_.contains({from, to}); }

void History::on_link_blocked(Instant at, uint32_t from, uint32_t to, bool on) {
    if (on == is_blocked(from, to) || from == to) return;
    end = std::max(end, at);

    if (on) {
        blocked_links_.emplace(from, to);
        push_bounded(faults, Fault{at, kNever, from, to}, kFaultsMax);
        return;
    }

    blocked_links_.erase({from, to});
    for (Fault& fault : faults)
        if (fault.node == from && fault.peer == to && fault.until == kNever) fault.until = at;
}

void History::on_disk_fault(Instant at, uint32_t node, const std::string& fault, Instant until) {
    push_bounded(faults, Fault{at, until, node, 0, "disk " + fault}, kFaultsMax);
}

void History::on_disk_healed(Instant at, uint32_t node) {
    for (Fault& fault : faults)
        if (fault.node == node && fault.peer == 0 && fault.until > at) fault.until = at;
}

void History::on_append_submitted(Instant at, uint32_t client, uint32_t count) {
    push_bounded(appends, Append{at, kNever, client, count, Outcome::pending, 0}, kAppendsMax);
}

void History::on_append_outcome(Instant at, uint32_t client, Outcome outcome, uint64_t first) {
    end = std::max(end, at);
    for (Append& append : appends) {
        if (append.client != client || append.outcome != Outcome::pending) continue;
        append.outcome = outcome;
        append.until = at;
        append.first_lsn = first;
        return;
    }
}

void History::on_command(Instant at, uint32_t line, const std::string& text) {
    push_bounded(commands, Command{at, line, text}, kCommandsMax);
}

}  // namespace raftd::sim
