#include "tests/simulated/model/world.h"

#include <algorithm>

#include "base/check.h"
#include "base/checksum.h"
#include "raft/quorum.h"
#include "raft/text.h"

namespace raftd::raft::model {

namespace {
void throw_violation(std::string_view message) { throw Violation(std::string(message)); }
}  // namespace

uint64_t World::hash() const {
    uint32_t words[kMembersMax + 2 + kMessagesMax];
    std::copy(members.begin(), members.end(), words);
    words[kMembersMax] = history;
    words[kMembersMax + 1] = crashes | static_cast<uint32_t>(changes) << 8 | static_cast<uint32_t>(duplicates) << 16;
    std::copy_n(messages.begin(), message_count, words + kMembersMax + 2);
    return checksum(std::as_bytes(std::span(words, kMembersMax + 2 + message_count)));
}

template <class T>
uint32_t StateSpace::InternTable<T>::intern(const Fingerprint& key, T item) {
    const auto [at, is_new] = by_fingerprint.emplace(key, static_cast<uint32_t>(items.size()));
    if (is_new) {
        items.push_back(std::make_unique<T>(std::move(item)));
        permuted_ids.push_back({at->second, kUnknown, kUnknown, kUnknown, kUnknown, kUnknown});
    }
    return at->second;
}

StateSpace::StateSpace(const Bounds& bounds) : bounds_(bounds) {}

World StateSpace::initial_world() {
    World world;
    // The entries that a majority has from the start count as committed.
    std::vector<uint64_t> lengths = bounds_.config.initial_entries;
    std::ranges::sort(lengths);
    const uint64_t committed = lengths.empty() ? 0 : lengths[lengths.size() / 2];
    intern(History{std::vector<uint64_t>(bounds_.terms + 1), first_entries(committed),
                   std::vector<uint64_t>(committed, 1)});

    for (uint64_t id = 1; id <= bounds_.members; ++id) {
        Machine machine(NodeId{id}, bounds_.config);
        std::vector<SentMessage> out;
        machine.start(out);
        const Fingerprint key = machine.fingerprint();
        world.members[id - 1] = machines_.intern(key, std::move(machine));
    }
    return canonical(world);
}

// --- Transitions

void StateSpace::enabled_actions(const World& world, std::vector<Action>& out) const {
    out.clear();
    for (uint8_t at = 0; at < bounds_.members; ++at) {
        const Machine& machine = machines_[world.members[at]];
        if (bounds_.candidates != 0) {
            if (at >= bounds_.candidates || !machine.is_up() || machine.core().role() == Role::leader) continue;
        } else if (!machine.is_up()) {
            out.push_back({Action::restart, at, 0});
            continue;
        }
        out.push_back({Action::tick, at, 0});
        if (machine.has_pending_writes()) out.push_back({Action::sync, at, 0});
        if (world.crashes < bounds_.crashes) out.push_back({Action::crash, at, 0});
        if (!machine.core().accepts_proposals()) continue;
        if (raw(machine.core().last()) < bounds_.entries) out.push_back({Action::propose, at, 0});
        for (uint8_t target = 0; target < bounds_.targets.size() && world.changes == 0; ++target)
            out.push_back({Action::change, at, target});
    }
    for (uint8_t at = 0; at < world.message_count; ++at) {
        const auto to = static_cast<uint8_t>(raw(messages_[world.messages[at]].to) - 1);
        // A message that is never delivered is equivalent to a lost one, so drop messages only to free slots.
        if (world.message_count + 2u > bounds_.messages) out.push_back({Action::drop, to, at});
        if (!machines_[world.members[to]].is_up()) continue;
        out.push_back({Action::deliver, to, at});
        if (world.duplicates < bounds_.duplicates) out.push_back({Action::deliver_copy, to, at});
    }
}

StateSpace::Transition StateSpace::compute_transition(uint32_t machine, Action action, uint32_t sent) {
    Transition result;
    std::vector<SentMessage> out;
    const Machine& before = machines_[machine];
    Machine after = before;
    set_check_hook(throw_violation);
    try {
        switch (action.kind) {
            case Action::tick: after.tick(out); break;
            case Action::deliver:
            case Action::deliver_copy: after.deliver(messages_[sent], out); break;
            case Action::sync: after.sync(out); break;
            case Action::crash: after.crash(); break;
            case Action::restart: after.start(out); break;
            case Action::propose: after.propose(out); break;
            case Action::change:
                if (before.core().check_change(bounds_.targets[action.argument])) {
                    result.is_possible = false;
                    return result;
                }
                after.propose_membership(bounds_.targets[action.argument], out);
                break;
            case Action::drop: break;
        }
    } catch (const Violation& violation) {
        result.violation = violation.what();
        return result;
    }
    if (after.is_up() && (raw(after.core().term()) > bounds_.terms || after.log().size() > bounds_.entries)) {
        result.is_possible = false;
        return result;
    }
    result.log_changed = after.log() != before.log();
    result.commit_raised = after.is_up() && (!before.is_up() || after.core().commit() > before.core().commit());
    for (SentMessage& sent_out : out) {
        if (bounds_.candidates != 0 && std::holds_alternative<msg::AppendEntries>(sent_out.message)) continue;
        const Fingerprint key = fingerprint_of(sent_out);
        result.messages.push_back(messages_.intern(key, std::move(sent_out)));
    }
    const Fingerprint key = after.fingerprint();
    result.machine = machines_.intern(key, std::move(after));
    return result;
}

const StateSpace::Transition& StateSpace::cached_transition(uint32_t machine, Action action, uint32_t sent) {
    const uint64_t argument = action.kind == Action::change ? action.argument : sent;
    const uint64_t kind = action.kind == Action::deliver_copy ? uint64_t{Action::deliver} : uint64_t{action.kind};
    const uint64_t event = (uint64_t{machine} << 32) | (argument << 4) | kind;
    const auto known = transitions_.find(event);
    if (known != transitions_.end()) return known->second;
    return transitions_.emplace(event, compute_transition(machine, action, sent)).first->second;
}

/// Returns true if the message is a response from before the recipient's durable term and thus has no effect.
bool StateSpace::is_obsolete(uint32_t number, const World& world) const {
    const SentMessage& sent = messages_[number];
    const Term term = std::visit([](const auto& any) { return any.term; }, sent.message);
    const auto* vote = std::get_if<msg::VoteResponse>(&sent.message);
    const bool is_response = std::holds_alternative<msg::AppendAck>(sent.message) ||
                             std::holds_alternative<msg::AppendReject>(sent.message) || vote != nullptr;
    return is_response && term < machines_[world.members[raw(sent.to) - 1]].durable_term();
}

bool StateSpace::add_messages(World& world, const std::vector<uint32_t>& messages) const {
    auto* kept = std::remove_if(world.messages.begin(), world.messages.begin() + world.message_count,
                                [&](uint32_t sent) { return is_obsolete(sent, world); });
    std::fill(kept, world.messages.begin() + world.message_count, 0u);
    world.message_count = static_cast<uint8_t>(kept - world.messages.begin());
    for (uint32_t sent : messages) {
        auto* end = world.messages.begin() + world.message_count;
        auto* at = std::lower_bound(world.messages.begin(), end, sent);
        if ((at != end && *at == sent) || is_obsolete(sent, world)) continue;
        if (world.message_count >= bounds_.messages) return false;
        std::copy_backward(at, end, end + 1);
        *at = sent;
        ++world.message_count;
    }
    return true;
}

std::optional<World> StateSpace::apply(const World& before, Action action) {
    World world = before;
    uint32_t sent = 0;
    if (action.kind == Action::deliver || action.kind == Action::deliver_copy || action.kind == Action::drop) {
        sent = world.messages[action.argument];
        if (action.kind != Action::deliver_copy) {
            std::copy(world.messages.begin() + action.argument + 1, world.messages.begin() + world.message_count,
                      world.messages.begin() + action.argument);
            world.messages[--world.message_count] = 0;
        }
    }
    if (action.kind == Action::drop) return world;
    if (action.kind == Action::crash) ++world.crashes;
    if (action.kind == Action::change) ++world.changes;
    if (action.kind == Action::deliver_copy) ++world.duplicates;
    const uint32_t machine = world.members[action.member];
    const Transition& transition = cached_transition(machine, action, sent);
    if (!transition.violation.empty()) throw Violation(transition.violation);
    if (!transition.is_possible) return std::nullopt;
    world.members[action.member] = transition.machine;
    if (!add_messages(world, transition.messages)) return std::nullopt;
    check(world, transition, machine);
    return world;
}

// --- Invariants

void StateSpace::check(World& world, const Transition& transition, uint32_t before) {
    const Machine& machine = machines_[transition.machine];
    if (transition.log_changed) check_matching(world, machine);
    if (!machine.is_up()) return;
    const bool is_leader = machine.core().role() == Role::leader;
    if (!is_leader && !transition.commit_raised) return;
    History history = histories_[world.history];
    bool changed = false;
    if (is_leader) check_leader(machine, history, changed);
    if (transition.commit_raised) check_commit(world, machines_[before], machine, history, changed);
    if (is_leader && transition.log_changed) check_changes(machines_[before], machine, history);
    if (changed) world.history = intern(std::move(history));
}

void StateSpace::check_leader(const Machine& machine, History& history, bool& changed) const {
    uint64_t& leader = history.leaders[raw(machine.core().term())];
    if (leader == raw(machine.id())) return;
    if (leader != 0) throw Violation("two leaders in a term");
    leader = raw(machine.id());
    changed = true;
    for (size_t at = 0; at < history.committed.size(); ++at)
        if (history.commit_terms[at] < raw(machine.core().term()) &&
            (at >= machine.log().size() || machine.log()[at] != history.committed[at]))
            throw Violation(raft::to_text(machine.id()) + " leads without a committed entry");
}

void StateSpace::check_commit(const World& world, const Machine& before, const Machine& machine, History& history,
                              bool& changed) const {
    const size_t commit = raw(machine.core().commit());
    for (size_t at = 0; at < std::min(commit, history.committed.size()); ++at)
        if (machine.log()[at] != history.committed[at])
            throw Violation(raft::to_text(machine.id()) + " committed a conflicting entry");
    if (commit <= history.committed.size()) return;
    if (machine.core().role() != Role::leader)
        throw Violation(raft::to_text(machine.id()) + " committed an entry that no leader has committed");
    if (machine.log()[commit - 1].id.term != machine.core().term())
        throw Violation("an entry of an older term was committed by counting replicas");
    const bool was_leader = before.is_up() && before.core().role() == Role::leader;
    for (size_t at = history.committed.size(); at < commit; ++at) {
        const Entry& entry = machine.log()[at];
        auto holds = [&](NodeId id) -> uint64_t {
            return machines_[world.members[raw(id) - 1]].has_durable(entry) ? 1 : 0;
        };
        // The previous configuration commits entries up to and including its own. Later entries may be
        // committed by its successor.
        const bool old = was_leader && at < raw(before.core().status().membership.index);
        const Machine& decider = old ? before : machine;
        const auto decides = [&](const Machine& voter) {
            return quorum_value(voter.core().status().membership.members, holds) == 1;
        };
        // The response that completes a write check can commit entries before the joint configuration is
        // appended.
        const bool precedes_new_config = was_leader && at + 1 < raw(machine.core().status().membership.index);
        if (!decides(decider) && !(precedes_new_config && decides(before)))
            throw Violation("committed without a durable majority of each voter set");
        history.committed.push_back(entry);
        history.commit_terms.push_back(raw(machine.core().term()));
    }
    changed = true;
}

void StateSpace::check_changes(const Machine& before, const Machine& machine, const History& history) const {
    const std::vector<Entry>& log = machine.log();
    const size_t old_size = before.is_up() ? before.log().size() : 0;
    const Configuration* active = &bounds_.config.genesis;
    size_t index = 0;
    for (size_t at = 0; at < log.size(); ++at) {
        if (!log[at].members) continue;
        const bool is_own = at >= old_size && log[at].creator == machine.id();
        if (is_own && index > history.committed.size())
            throw Violation("a membership change follows an uncommitted change");
        auto own_term = [&](const Entry& entry) { return entry.id.term == machine.core().term(); };
        if (is_own && std::none_of(history.committed.begin(), history.committed.end(), own_term))
            throw Violation("a membership change precedes the leader's first commit in its term");
        if (is_own && !is_valid_transition(*active, *log[at].members))
            throw Violation(raft::to_text(*log[at].members) + " cannot follow " + raft::to_text(*active));
        active = &*log[at].members;
        index = at + 1;
    }
}

void StateSpace::check_matching(const World& world, const Machine& machine) const {
    for (uint32_t number : members_of(world)) {
        const Machine& other = machines_[number];
        bool has_matched = false;
        for (size_t at = std::min(machine.log().size(), other.log().size()); at-- > 0;) {
            const Entry &mine = machine.log()[at], &theirs = other.log()[at];
            if (mine.id == theirs.id && mine != theirs)
                throw Violation("two different entries have the same ID: " + raft::to_text(mine.id));
            if (has_matched && mine.id != theirs.id) throw Violation("logs do not match");
            has_matched = has_matched || mine.id == theirs.id;
        }
    }
}

// --- Symmetry reduction

uint32_t StateSpace::intern(History history) {
    std::vector<uint64_t> numbers = history.leaders;
    numbers.insert(numbers.end(), history.commit_terms.begin(), history.commit_terms.end());
    const Fingerprint key = fingerprint_of(history.committed, numbers);
    return histories_.intern(key, std::move(history));
}
uint32_t StateSpace::permuted_machine(uint32_t machine, size_t symmetry) {
    if (machines_.permuted_ids[machine][symmetry] != kUnknown) return machines_.permuted_ids[machine][symmetry];
    Machine other = machines_[machine].permuted(bounds_.symmetries[symmetry]);
    const Fingerprint key = other.fingerprint();
    const uint32_t number = machines_.intern(key, std::move(other));
    machines_.permuted_ids[machine][symmetry] = number;
    return number;
}
uint32_t StateSpace::permuted_message(uint32_t sent, size_t symmetry) {
    if (messages_.permuted_ids[sent][symmetry] != kUnknown) return messages_.permuted_ids[sent][symmetry];
    SentMessage other = permuted(messages_[sent], bounds_.symmetries[symmetry]);
    const Fingerprint key = fingerprint_of(other);
    const uint32_t number = messages_.intern(key, std::move(other));
    messages_.permuted_ids[sent][symmetry] = number;
    return number;
}
uint32_t StateSpace::permuted_history(uint32_t history, size_t symmetry) {
    if (histories_.permuted_ids[history][symmetry] != kUnknown) return histories_.permuted_ids[history][symmetry];
    History other = histories_[history];
    for (uint64_t& leader : other.leaders) leader = raw(bounds_.symmetries[symmetry][leader]);
    for (Entry& entry : other.committed) entry = permuted(entry, bounds_.symmetries[symmetry]);
    const uint32_t number = intern(std::move(other));
    histories_.permuted_ids[history][symmetry] = number;
    return number;
}

World StateSpace::canonical(const World& world) {
    World best = world;
    for (size_t symmetry = 1; symmetry < bounds_.symmetries.size(); ++symmetry) {
        World other = world;
        for (size_t at = 0; at < bounds_.members; ++at)
            other.members[raw(bounds_.symmetries[symmetry][at + 1]) - 1] =
                permuted_machine(world.members[at], symmetry);
        if (other.members > best.members) continue;
        other.history = permuted_history(world.history, symmetry);
        for (size_t at = 0; at < world.message_count; ++at)
            other.messages[at] = permuted_message(world.messages[at], symmetry);
        std::sort(other.messages.begin(), other.messages.begin() + world.message_count);
        auto rank = [](const World& w) { return std::tie(w.members, w.history, w.messages); };
        if (rank(other) < rank(best)) best = other;
    }
    return best;
}

// --- Formatting

std::string StateSpace::text(const World& world, Action action) const {
    static const char* const kNames[] = {"tick",  "deliver", "deliver a copy of", "lose",  "sync",
                                         "crash", "restart", "propose",           "change"};
    std::string out = kNames[action.kind];
    const NodeId id = machines_[world.members[action.member]].id();
    if (action.kind >= Action::deliver && action.kind <= Action::drop) {
        const SentMessage& sent = messages_[world.messages[action.argument]];
        out += " " + raft::to_text(sent.from) + " -> " + raft::to_text(sent.to) + " " + raft::to_text(sent.message);
        return out;
    }
    out += " " + raft::to_text(id);
    if (action.kind == Action::change) out += " to " + raft::to_text(bounds_.targets[action.argument]);
    return out;
}

std::string StateSpace::text(const World& world) const {
    std::string out;
    for (uint32_t number : members_of(world)) {
        const Machine& machine = machines_[number];
        out += "    " + raft::to_text(machine.id()) + " ";
        out += machine.is_up() ? raft::to_text(machine.core().status()) : "down";
        std::vector<EntryMeta> entries;
        for (const Entry& entry : machine.log()) entries.push_back({entry.id, 0, nullptr});
        out += " " + raft::to_text(std::span<const EntryMeta>(entries)) + "\n";
    }
    return out;
}

}  // namespace raftd::raft::model
