// All members, the messages on their way and what history has to remember, as a handful of numbers: members,
// messages and histories are kept once each and named by number, so that a state costs 64 bytes, and what an
// event does to a member is worked out once.
#pragma once

#include <array>
#include <memory>
#include <unordered_map>
#include <vector>

#include "tests/model/machine.h"

namespace raftd::raft::model {

/// What is explored: every state that can be reached within these bounds.
struct Bounds {
    std::string name;
    MachineConfig config;
    std::vector<Configuration> targets;  // a change of members goes to one of these; none: no change
    std::vector<Permutation>
        symmetries;  // renamings under which all of it looks the same; the first changes nothing
    uint64_t terms = 2, entries = 3, messages = 3, crashes = 0, duplicates = 0;
};

struct World {
    static constexpr size_t kMembers = 3, kMessagesMax = 9;
    std::array<uint32_t, kMembers> members{};
    uint32_t history = 0;
    uint8_t crashes = 0, changes = 0, duplicates = 0, message_count = 0;
    std::array<uint32_t, kMessagesMax> messages{};  // each once, rising
    uint64_t hash() const;
    bool operator==(const World&) const = default;
};

struct Action {
    enum Kind : uint8_t { tick, deliver, deliver_copy, drop, sync, crash, restart, propose, change } kind;
    uint8_t member;    // by position
    uint8_t argument;  // sent by position, or target
};

/// Makes the successors of worlds, and checks each (Violation).
class StateSpace {
public:
    explicit StateSpace(const Bounds& bounds);

    World initial_world();
    /// Everything that may happen in `world` within the bounds.
    void enabled_actions(const World& world, std::vector<Action>& out) const;
    /// Nothing when it leads out of the bounds.
    std::optional<World> apply(const World& world, Action action);
    /// The same for all worlds that differ by names only.
    World canonical(const World& world);
    std::string text(const World& world, Action action) const;
    std::string text(const World& world) const;
    size_t machine_count() const { return machines_.size(); }
    size_t message_count() const { return messages_.size(); }

private:
    static constexpr uint32_t kUnknown = UINT32_MAX;
    /// What an event did to one member.
    struct Transition {
        uint32_t machine = 0;
        std::vector<uint32_t> messages;
        std::string violation;
        bool is_possible = true, log_changed = false, commit_raised = false;
    };
    struct History {
        std::vector<uint64_t> leaders;  // of each term; 0: none yet
        std::vector<Entry> committed;
        std::vector<uint64_t> commit_terms;  // the term of the leader that committed it
    };
    template <class T>
    struct InternTable {
        std::vector<std::unique_ptr<T>> items;
        std::vector<std::array<uint32_t, 6>> permuted_ids;
        std::unordered_map<Fingerprint, uint32_t, FingerprintHash> by_fingerprint;
        size_t size() const { return items.size(); }
        const T& operator[](uint32_t at) const { return *items[at]; }
        uint32_t intern(const Fingerprint& key, T item);
    };

    const Transition& cached_transition(uint32_t machine, Action action, uint32_t sent);
    Transition compute_transition(uint32_t machine, Action action, uint32_t sent);
    bool is_obsolete(uint32_t sent, const World& world) const;
    bool add_messages(World& world, const std::vector<uint32_t>& messages) const;
    void check(World& world, const Transition& transition, uint32_t before);
    void check_leader(const Machine& machine, History& history, bool& changed) const;
    void check_commit(const World& world, const Machine& before, const Machine& machine, History& history,
                      bool& changed) const;
    void check_changes(const Machine& before, const Machine& machine, const History& history) const;
    void check_matching(const World& world, const Machine& machine) const;
    uint32_t permuted_machine(uint32_t machine, size_t symmetry);
    uint32_t permuted_message(uint32_t sent, size_t symmetry);
    uint32_t permuted_history(uint32_t history, size_t symmetry);
    uint32_t intern(History history);

    Bounds bounds_;
    InternTable<Machine> machines_;
    InternTable<SentMessage> messages_;
    InternTable<History> histories_;
    std::unordered_map<uint64_t, Transition> transitions_;
};

}  // namespace raftd::raft::model
