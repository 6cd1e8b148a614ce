// The predefined bounds. docs/internals/testing.md lists the measured sizes of their state spaces.
#include <algorithm>
#include <stdexcept>

#include "tests/simulated/model/explore.h"

namespace raftd::raft::model {

namespace {
Configuration members_of(std::initializer_list<int> voters, std::initializer_list<int> learners = {}) {
    Configuration out;
    for (int id : voters) out.current.push_back({NodeId{static_cast<uint64_t>(id)}, false, false, 0});
    for (int id : learners) out.current.push_back({NodeId{static_cast<uint64_t>(id)}, true, false, 0});
    std::sort(out.current.begin(), out.current.end(), [](const Member& a, const Member& b) { return a.id < b.id; });
    return out;
}
Permutation make_permutation(uint64_t one, uint64_t two, uint64_t three) {
    return {NodeId{0}, NodeId{one}, NodeId{two}, NodeId{three}, NodeId{4}, NodeId{5}, NodeId{6}, NodeId{7}};
}
std::vector<Permutation> all_permutations() {
    return {make_permutation(1, 2, 3), make_permutation(1, 3, 2), make_permutation(2, 1, 3),
            make_permutation(2, 3, 1), make_permutation(3, 1, 2), make_permutation(3, 2, 1)};
}
Bounds default_bounds(std::string_view name) {
    Bounds bounds;
    bounds.name = name;
    bounds.config.options.pre_vote = false;
    bounds.config.options.check_quorum = false;
    // A write check only adds an ordinary entry and delays a change, so the spaces without it contain every
    // log that it can produce, and no entry of their bounds is spent on it.
    bounds.config.options.check_writes = false;
    bounds.config.genesis = members_of({1, 2, 3});
    bounds.symmetries = all_permutations();
    return bounds;
}

/// IDs break ties between pre-candidates, so a space with pre-votes has no symmetry.
void use_pre_votes(Bounds& bounds) {
    bounds.config.options.pre_vote = bounds.config.options.check_quorum = true;
    bounds.symmetries.resize(1);
}
/// Two of five members compete for one term, and one of them may die. Only n2 has the newest entry.
void elect_among_five(Bounds& bounds) {
    use_pre_votes(bounds);
    bounds.config.genesis = members_of({1, 2, 3, 4, 5});
    bounds.config.initial_entries = {1, 2, 1, 1, 0};
    bounds.members = 5, bounds.candidates = 2;
    bounds.terms = 2, bounds.entries = 3, bounds.messages = 5, bounds.crashes = 1;
}

struct Profile {
    const char* name;
    void (*configure)(Bounds&);
};
// A leader of three members sends two messages per turn, so at least two must be allowed in flight. Older
// messages may be lost or delayed.
const Profile kProfiles[] = {
    // Elections and replication, including figures 7 and 8 of the Raft paper.
    {"log", [](Bounds& b) { b.terms = 3, b.entries = 4, b.messages = 2; }},
    {"log-crash", [](Bounds& b) { b.terms = 2, b.entries = 3, b.messages = 2, b.crashes = 1; }},
    // Probes carry no entries, so followers act on `prev` and `commit` alone.
    {"probe",
     [](Bounds& b) {
         b.config.options.batch_bytes_max = 200;
         b.terms = 2, b.entries = 2, b.messages = 2, b.crashes = 1;
     }},
    {"pre-vote",
     [](Bounds& b) {
         use_pre_votes(b);
         b.terms = 2, b.entries = 2, b.messages = 2;
     }},
    // Three members with equal logs compete.
    {"tie",
     [](Bounds& b) {
         use_pre_votes(b);
         b.candidates = 3, b.terms = 2, b.entries = 1, b.messages = 3, b.crashes = 1;
     }},
    {"tie-five", elect_among_five},
    // Changes {1 2 3} to any two of these members, which may remove the leader.
    {"remove",
     [](Bounds& b) {
         b.targets = {members_of({1, 2}), members_of({1, 3}), members_of({2, 3})};
         b.terms = 2, b.entries = 4, b.messages = 2;
     }},
    // Changes {1} to the disjoint set {2 3}.
    {"replace",
     [](Bounds& b) {
         b.config.genesis = members_of({1}, {2, 3});
         b.targets = {members_of({2, 3})};
         b.symmetries = {make_permutation(1, 2, 3), make_permutation(1, 3, 2)};
         b.terms = 3, b.entries = 4, b.messages = 2;
     }},
    {"replace-crash",
     [](Bounds& b) {
         b.config.genesis = members_of({1}, {2, 3});
         b.targets = {members_of({2, 3})};
         b.symmetries = {make_permutation(1, 2, 3), make_permutation(1, 3, 2)};
         b.terms = 2, b.entries = 4, b.messages = 2, b.crashes = 1;
     }},
    // Starts with voters {1 2} and a learner that can replace a voter.
    {"swap",
     [](Bounds& b) {
         b.config.genesis = members_of({1, 2}, {3});
         b.targets = {members_of({1, 3}), members_of({2, 3}), members_of({1}), members_of({2}), members_of({3})};
         b.symmetries = {make_permutation(1, 2, 3), make_permutation(2, 1, 3)};
         b.terms = 2, b.entries = 4, b.messages = 2;
     }},
    // The remaining spaces are too large to finish in an hour, so they are explored only partially. They add
    // duplicated and late messages, slow writes, and crashes that lose unsynced writes.
    {"late", [](Bounds& b) { b.terms = 3, b.entries = 3, b.messages = 3, b.crashes = 1, b.duplicates = 1; }},
    {"disk",
     [](Bounds& b) {
         b.config.slow_disk = true;
         b.terms = 2, b.entries = 2, b.messages = 3, b.crashes = 1;
     }},
    {"write-check",
     [](Bounds& b) {
         b.config.options.check_writes = true;
         b.targets = {members_of({1, 2}), members_of({1, 3}), members_of({2, 3})};
         b.terms = 2, b.entries = 4, b.messages = 2;
     }},
    {"remove-late",
     [](Bounds& b) {
         b.targets = {members_of({1, 2}), members_of({1, 3}), members_of({2, 3})};
         b.terms = 3, b.entries = 4, b.messages = 3, b.crashes = 1;
     }},
};
}  // namespace

std::vector<std::string> profile_names() {
    std::vector<std::string> names;
    for (const Profile& entry : kProfiles) names.emplace_back(entry.name);
    return names;
}

Bounds profile(std::string_view name) {
    Bounds bounds = default_bounds(name);
    for (const Profile& entry : kProfiles)
        if (entry.name == name) {
            entry.configure(bounds);
            return bounds;
        }
    throw std::invalid_argument("unknown profile: " + std::string(name));
}

}  // namespace raftd::raft::model
