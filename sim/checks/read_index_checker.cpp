#include "sim/checks/read_index_checker.h"

#include <algorithm>

namespace raftd::sim {

void ReadIndexChecker::on_append_sent(uint32_t number, Term term, uint64_t round, Instant now) {
    Leader& leader = leaders_[number];
    if (leader.term != term) {
        leader.term = term;
        leader.rounds.clear();
        leader.confirmed_at.clear();
    }

    // Only the first message of a round counts, because a response does not say which message of the round it answers.
    if (!leader.rounds.empty() && leader.rounds.back().number >= round) return;
    leader.rounds.push_back({round, now});
    if (leader.rounds.size() > kRoundsKept) leader.rounds.pop_front();
}

void ReadIndexChecker::on_append_response(uint32_t number, uint32_t from, Term term, uint64_t round) {
    Leader& leader = leaders_[number];
    if (leader.term != term) return;

    auto found = std::lower_bound(leader.rounds.begin(), leader.rounds.end(), round,
                                  [](const Round& it, uint64_t wanted) { return it.number < wanted; });
    if (found == leader.rounds.end() || found->number != round) return;
    auto [slot, is_new] = leader.confirmed_at.try_emplace(from, found->first_sent);
    if (!is_new) slot->second = std::max(slot->second, found->first_sent);
}

void ReadIndexChecker::on_read_request(uint32_t number, uint32_t from, uint64_t id, Instant now) {
    Leader& leader = leaders_[number];
    if (!leader.reads.try_emplace({from, id}, now).second) return;
    leader.read_order.emplace_back(from, id);

    if (leader.read_order.size() <= kReadsKept) return;
    leader.reads.erase(leader.read_order.front());
    leader.read_order.pop_front();
}

bool ReadIndexChecker::has_confirmed(uint32_t number, Term term, uint32_t follower, uint32_t from, uint64_t id) const {
    const Leader& leader = leaders_[number];
    auto read = leader.reads.find({from, id});
    if (read == leader.reads.end() || follower == number) return true;
    auto confirmed = leader.confirmed_at.find(follower);

    // A response to a message that was sent before the read arrived proves nothing: another leader may have been
    // elected and have committed entries in between.
    return leader.term == term && confirmed != leader.confirmed_at.end() && confirmed->second >= read->second;
}

}  // namespace raftd::sim
