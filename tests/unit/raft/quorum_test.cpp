// Compares quorum and term-run computations with naive reference implementations. An off-by-one error could
// commit an entry that only a minority stores, or prevent a follower from catching up.
#include "raft/quorum.h"

#include <gtest/gtest.h>

#include <algorithm>
#include <map>

#include "base/random.h"
#include "raft/log.h"

namespace raftd::raft {
namespace {

Configuration random_members(Random& random) {
    Configuration members;
    for (uint64_t id = 1; id <= 9; ++id) {
        if (random.chance(0.5)) members.current.push_back({NodeId{id}, random.chance(0.2), false, 0});
        if (random.chance(0.3)) members.incoming.push_back({NodeId{id}, random.chance(0.2), false, 0});
    }
    if (random.chance(0.6)) members.incoming.clear();
    return members;
}

/// Returns true if there are voters and a majority of each nonempty voter set agrees.
template <class Yes>
bool naive_majority(const Configuration& members, Yes agrees) {
    bool any = false;
    for (const auto* voter_set : {&members.current, &members.incoming}) {
        size_t voters = 0, agreed = 0;
        for (const Member& member : *voter_set) {
            if (member.learner) continue;
            ++voters;
            if (agrees(member.id)) ++agreed;
        }
        if (voters == 0) continue;
        any = true;
        if (agreed * 2 <= voters) return false;
    }
    return any;
}

TEST(RaftQuorum, QuorumValueMatchesNaiveCount) {
    Random random(1);
    for (int round = 0; round < 20000; ++round) {
        const Configuration members = random_members(random);
        std::map<NodeId, uint64_t> values;
        for (uint64_t id = 1; id <= 9; ++id) values[NodeId{id}] = random.below(6);
        uint64_t expected = 0;
        for (uint64_t value = 1; value <= 6; ++value)
            if (naive_majority(members, [&](NodeId id) { return values[id] >= value; })) expected = value;
        EXPECT_EQ(quorum_value(members, [&](NodeId id) { return values[id]; }), expected);
    }
}

TEST(RaftQuorum, TallyIsDecidedExactlyWhenOutcomeIsCertain) {
    Random random(2);
    for (int round = 0; round < 20000; ++round) {
        const Configuration members = random_members(random);
        std::map<NodeId, int> votes;
        for (uint64_t id = 1; id <= 9; ++id) votes[NodeId{id}] = static_cast<int>(random.below(3)) - 1;
        const bool won = naive_majority(members, [&](NodeId id) { return votes[id] == 1; });
        const bool can_win = naive_majority(members, [&](NodeId id) { return votes[id] != -1; });
        VoteResult expected = can_win ? VoteResult::pending : VoteResult::lost;
        if (won) expected = VoteResult::won;
        EXPECT_EQ(tally_votes(members, [&](NodeId id) { return votes[id]; }), expected);
    }
}

// Two quorums of a configuration always share a voter. In a joint configuration, this applies to both voter
// sets.
TEST(RaftQuorum, AnyTwoQuorumsIntersect) {
    Random random(3);
    for (int round = 0; round < 20000; ++round) {
        const Configuration members = random_members(random);
        std::map<NodeId, int> a, b;
        for (uint64_t id = 1; id <= 9; ++id) {
            a[NodeId{id}] = random.chance(0.6) ? 1 : 0;
            b[NodeId{id}] = a[NodeId{id}] == 1 ? 0 : 1;  // the complement of a
        }
        const bool first = tally_votes(members, [&](NodeId id) { return a[id]; }) == VoteResult::won;
        const bool second = tally_votes(members, [&](NodeId id) { return b[id]; }) == VoteResult::won;
        EXPECT_FALSE(first && second);
    }
}

/// A reference log that stores the term of every entry.
struct NaiveLog {
    EntryId base;
    std::vector<Term> terms;
    Index last() const { return base.index + terms.size(); }
    Term at(Index index) const {
        if (index < base.index || index > last()) return Term{};
        return index == base.index ? base.term : terms[index - base.index - 1];
    }
    EntryId at_most(EntryId target) const {
        Index at = std::min(target.index, last());
        while (at > base.index && this->at(at) > target.term) at = at - 1;
        return at <= base.index ? base : EntryId{this->at(at), at};
    }
};

TEST(RaftLog, MatchesNaiveLog) {
    for (uint64_t seed = 1; seed <= 200; ++seed) {
        Random random(seed);
        NaiveLog naive{{Term{random.below(3)}, Index{random.below(5)}}, {}};
        if (naive.base.index == Index{}) naive.base.term = Term{};
        const std::vector<ConfigEntry> configs{{Index{}, {}}};
        Log log(RecoveredState{{}, naive.base, {}, naive.base.index, configs, {}, 0}, 2000);
        std::vector<uint64_t> sizes;  // parallel to naive.terms
        for (int step = 0; step < 300; ++step) {
            const auto dice = random.below(10);
            if (dice < 6) {
                Term term = naive.at(naive.last());
                if (raw(term) == 0 || random.chance(0.2)) term = term + 1 + random.below(2);
                const EntryMeta entry{
                    {term, naive.last() + 1}, static_cast<uint32_t>(random.between(96, 900)), nullptr};
                log.append({&entry, 1});
                naive.terms.push_back(term);
                sizes.push_back(entry.bytes);
            } else if (dice < 8) {
                const Index keep = naive.base.index + random.below(naive.terms.size() + 1);
                log.truncate_after(keep);
                naive.terms.resize(keep - naive.base.index);
                sizes.resize(naive.terms.size());
            } else if (dice == 8) {
                const Index upto = naive.base.index + random.below(std::min<size_t>(naive.terms.size(), 4) + 1);
                const EntryId at{naive.at(upto), upto};
                log.drop_through(at);
                const auto removed = static_cast<std::ptrdiff_t>(upto - naive.base.index);
                naive.terms.erase(naive.terms.begin(), naive.terms.begin() + removed);
                sizes.erase(sizes.begin(), sizes.begin() + removed);
                naive.base = at;
            }
            ASSERT_EQ(raw(log.last()), raw(naive.last()));
            for (uint64_t at = 0; at < raw(naive.last()) + 2; ++at)
                ASSERT_EQ(raw(log.term_at(Index{at})), raw(naive.at(Index{at}))) << "seed " << seed << " index " << at;
            const EntryId target{Term{random.below(raw(naive.at(naive.last())) + 2)},
                                 Index{random.below(raw(naive.last()) + 3)}};
            ASSERT_EQ(log.find_conflict_by_term(target), naive.at_most(target));
            if (log.sizes().count() == 0) continue;
            const Index first = log.sizes().first() + random.below(log.sizes().count());
            if (first <= naive.base.index || first > naive.last()) continue;
            uint64_t sum = 0;
            const uint64_t limit = random.below(3000);
            Index fits = first - 1;
            for (Index at = first; at <= naive.last(); ++at) {
                sum += sizes[at - naive.base.index - 1];
                ASSERT_EQ(log.sizes().bytes(first, at), sum);
                if (sum <= limit) fits = at;
            }
            ASSERT_EQ(raw(log.sizes().last_within(first, naive.last(), limit)), raw(fits));
        }
    }
}

// Simulates the exchange of messages by which a leader finds the last common entry.
TEST(RaftLog, BackOffEndsWithinOneTripPerTermRun) {
    for (uint64_t seed = 1; seed <= 3000; ++seed) {
        Random random(seed);
        const std::vector<ConfigEntry> configs{{Index{}, {}}};
        Log leader(1000), follower(1000);
        leader = follower = Log(RecoveredState{{}, {}, {}, {}, configs, {}, 0}, 1000);
        std::vector<EntryMeta> shared, a, b;
        Term term{1};
        auto grow = [&](std::vector<EntryMeta>& to, Index from, uint64_t count, Term newest) {
            for (uint64_t i = 1; i <= count; ++i) {
                if (random.chance(0.1)) newest = newest + 2 * (1 + random.below(3));
                to.push_back({{newest, from + i}, 100, nullptr});
            }
        };
        grow(shared, Index{}, random.below(60), term);
        if (!shared.empty()) term = shared.back().id.term;
        // A term has only one leader, so after the fork one log uses odd terms and the other uses even terms.
        const Index fork{shared.size()};
        grow(a, fork, random.below(80), term + 1);
        grow(b, fork, random.below(80), term + 2);
        leader.append(shared), leader.append(a);
        follower.append(shared), follower.append(b);
        Index prev = leader.last();
        size_t trips = 1;
        for (; !follower.matches({leader.term_at(prev), prev}); ++trips) {
            const Index below = prev <= follower.last() ? prev - 1 : follower.last();
            const EntryId hint = follower.find_conflict_by_term({leader.term_at(prev), below});
            const Index next = leader.find_conflict_by_term(hint).index;
            ASSERT_LT(raw(next), raw(prev)) << "seed " << seed;
            prev = next;
        }
        EXPECT_LE(raw(prev), raw(fork));
        EXPECT_LE(trips, leader.runs().size() + follower.runs().size() + 2) << "seed " << seed;
    }
}

// Thesis 4.3: any other transition from a joint configuration allows two disjoint majorities.
TEST(RaftQuorum, OnlyIncomingSetMayFollowJointConfiguration) {
    const std::vector<Member> before{{NodeId{1}}}, after{{NodeId{2}}}, other{{NodeId{3}}};
    const Configuration joint{before, after, true};
    EXPECT_TRUE(is_valid_transition(joint, {after, {}, false}));
    EXPECT_FALSE(is_valid_transition(joint, {other, {}, false}));
    EXPECT_FALSE(is_valid_transition(joint, {after, other, true}));
}

// P7: with only a byte limit, the sizes of many tiny entries would use too much memory.
TEST(RaftLog, LimitsNumberOfTrackedEntrySizes) {
    EntrySizes sizes(UINT64_MAX);
    EXPECT_FALSE(sizes.contains(Index{}));
    EXPECT_EQ(sizes.total_bytes(), 0u);
    const Index last{EntrySizes::kEntriesMax + 2};
    for (Index at{1}; at <= last; ++at) sizes.push({{Term{1}, at}, 3});
    EXPECT_EQ(sizes.total_bytes(), 3 * EntrySizes::kEntriesMax);
    EXPECT_FALSE(sizes.contains(Index{2}));
    EXPECT_TRUE(sizes.contains(Index{3}));
    EXPECT_FALSE(sizes.contains(last + 1));
}

}  // namespace
}  // namespace raftd::raft
