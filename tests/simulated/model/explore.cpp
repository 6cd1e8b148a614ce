#include "tests/simulated/model/explore.h"

#include <algorithm>

namespace raftd::raft::model {

namespace {
/// An open-addressing set of state hashes. Zero marks an empty slot.
class VisitedSet {
public:
    bool insert(uint64_t hash) {
        if (hash == 0) hash = 1;
        if (count_ * 10 >= slots_.size() * 7) grow();
        return insert_slot(hash);
    }

private:
    bool insert_slot(uint64_t hash) {
        for (size_t at = hash & (slots_.size() - 1);; at = (at + 1) & (slots_.size() - 1)) {
            if (slots_[at] == hash) return false;
            if (slots_[at] != 0) continue;
            slots_[at] = hash;
            ++count_;
            return true;
        }
    }
    void grow() {
        std::vector<uint64_t> old(slots_.empty() ? 1u << 16 : slots_.size() * 2);
        old.swap(slots_);
        count_ = 0;
        for (uint64_t hash : old)
            if (hash != 0) insert_slot(hash);
    }
    std::vector<uint64_t> slots_;
    size_t count_ = 0;
};

struct Step {
    uint32_t parent;
    Action action;
};

/// Replays the actions that lead to state `to` and formats them, followed by `last` if it is not null.
std::string format_trace(StateSpace& space, const std::vector<Step>& steps, uint32_t to, const Action* last) {
    std::vector<Action> actions;
    for (uint32_t at = to; at != 0; at = steps[at].parent) actions.push_back(steps[at].action);
    std::reverse(actions.begin(), actions.end());
    World world = space.initial_world();
    std::string out;
    for (const Action& action : actions) {
        out += "  " + space.text(world, action) + "\n";
        world = space.canonical(*space.apply(world, action));
        out += space.text(world);
    }
    if (last != nullptr) out += "  " + space.text(world, *last) + "\n";
    return out;
}
}  // namespace

SearchResult explore(const Bounds& bounds, uint64_t states_max) {
    StateSpace space(bounds);
    SearchResult result;
    VisitedSet visited;
    std::vector<Step> steps{{0, {}}};
    std::vector<std::pair<World, uint32_t>> level{{space.initial_world(), 0}}, next;
    std::vector<Action> actions;
    visited.insert(level.front().first.hash());
    for (; !level.empty() && steps.size() < states_max; ++result.depth, level.swap(next), next.clear())
        for (const auto& [world, number] : level) {
            space.enabled_actions(world, actions);
            for (const Action& action : actions) {
                ++result.transitions;
                try {
                    const std::optional<World> after = space.apply(world, action);
                    if (!after) continue;
                    const World canonical = space.canonical(*after);
                    if (!visited.insert(canonical.hash())) continue;
                    steps.push_back({number, action});
                    next.emplace_back(canonical, static_cast<uint32_t>(steps.size() - 1));
                } catch (const Violation& violation) {
                    result.violation = std::string(violation.what()) + "\n" +
                                       "(member IDs may be permuted between steps by symmetry reduction)\n" +
                                       format_trace(space, steps, number, &action);
                    level.clear(), next.clear();
                    break;
                }
            }
            if (!result.violation.empty() || steps.size() >= states_max) break;
        }
    result.states = steps.size();
    result.machines = space.machine_count();
    result.messages = space.message_count();
    result.is_complete = result.violation.empty() && level.empty() && steps.size() < states_max;
    return result;
}

}  // namespace raftd::raft::model
