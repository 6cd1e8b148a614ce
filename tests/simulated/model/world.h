// The global state of the model: all members, the messages in flight and the history needed to check
// invariants. Member states, messages and histories are interned and referenced by number, so a global state
// takes at most 64 bytes, and the effect of an event on a member state is computed only once.
#pragma once

#include <array>
#include <memory>
#include <unordered_map>
#include <vector>

#include "tests/simulated/model/machine.h"

namespace raftd::raft::model {

/// The limits of the state space to explore.
struct Bounds {
    std::string name;
    MachineConfig config;
    std::vector<Configuration> targets;  // possible targets of a membership change; may be empty
    /// The ID permutations under which the bounds are symmetric. The first is the identity.
    std::vector<Permutation> symmetries;
    uint64_t terms = 2, entries = 3, messages = 3, crashes = 0, duplicates = 0;
    size_t members = 3;
    /// If nonzero, only elections are explored: only the first `candidates` members time out or crash, a crash is
    /// final, and the messages of a leader are lost.
    size_t candidates = 0;
};

struct World {
    static constexpr size_t kMembersMax = 5, kMessagesMax = 9;
    std::array<uint32_t, kMembersMax> members{};  // the first Bounds::members are used
    uint32_t history = 0;
    uint8_t crashes = 0, changes = 0, duplicates = 0, message_count = 0;
    std::array<uint32_t, kMessagesMax> messages{};  // sorted, without duplicates
    uint64_t hash() const;
    bool operator==(const World&) const = default;
};

struct Action {
    enum Kind : uint8_t { tick, deliver, deliver_copy, drop, sync, crash, restart, propose, change } kind;
    uint8_t member;    // index into World::members
    uint8_t argument;  // index into World::messages or Bounds::targets
};

/// Generates the successors of states and checks their invariants.
class StateSpace {
public:
    explicit StateSpace(const Bounds& bounds);

    World initial_world();
    /// Replaces the contents of `out` with the actions that are enabled in `world`.
    void enabled_actions(const World& world, std::vector<Action>& out) const;
    /// Returns the state after `action`, or std::nullopt if the action is refused or exceeds the bounds.
    /// Throws Violation if an invariant fails.
    std::optional<World> apply(const World& world, Action action);
    /// Returns the representative of all states that differ from `world` only by a permutation of member IDs.
    World canonical(const World& world);
    std::string text(const World& world, Action action) const;
    std::string text(const World& world) const;
    size_t machine_count() const { return machines_.size(); }
    size_t message_count() const { return messages_.size(); }

private:
    static constexpr uint32_t kUnknown = UINT32_MAX;
    /// The cached effect of an event on a member.
    struct Transition {
        uint32_t machine = 0;
        std::vector<uint32_t> messages;
        std::string violation;
        bool is_possible = true, log_changed = false, commit_raised = false;
    };
    struct History {
        std::vector<uint64_t> leaders;  // indexed by term; 0 if the term has no leader yet
        std::vector<Entry> committed;
        std::vector<uint64_t> commit_terms;  // the term in which each entry was committed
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

    std::span<const uint32_t> members_of(const World& world) const { return {world.members.data(), bounds_.members}; }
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
