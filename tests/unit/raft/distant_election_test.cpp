// Elections after a leader's death, between cores whose messages take time. Members that start a pre-vote within a
// one-way delay of each other would split the vote, and a tie-break must not let a member that cannot win block others.
#include <gtest/gtest.h>

#include "base/random.h"
#include "tests/support/raft_cluster.h"

namespace raftd::raft::test {
namespace {

enum class Twist { none, silent_leader, regions, unequal_logs, candidate_dies, one_way_candidate };

/// A cluster whose leader dies. Each link has a round trip of about 150 ms and keeps its order.
class Failover {
public:
    Failover(uint64_t size, Twist twist, uint64_t seed)
        : twist_(twist), random_(seed), cluster_(voters(size), {}, seed) {
        for (NodeId id : cluster_.ids()) cluster_.start(id);
        cluster_.settle(seconds(3) + milliseconds(static_cast<int64_t>(random_.below(100))));
        const NodeId leader = cluster_.leader().value_or(NodeId{});
        first_term_ = cluster_.member(leader).core->term();
        if (twist == Twist::unequal_logs) replicate_to_some(leader);

        // From now on, the packets travel through `events_`.
        for (NodeId from : cluster_.ids())
            for (NodeId to : cluster_.ids()) cluster_.blocked_links.insert({from, to});
        cluster_.on_send = [this](const Packet& packet) { send(packet); };
        kill(leader);
    }

    /// Runs for at most `limit`. Returns the number of terms that the election took, or 0 if there is no leader.
    uint64_t elect(Duration limit) {
        const Instant end = cluster_.now + limit;
        while (!cluster_.leader() && cluster_.now < end) {
            cluster_.advance(events_.empty() ? end : std::min(end, events_.begin()->first));
            if (!events_.empty() && events_.begin()->first <= cluster_.now) events_.extract(events_.begin()).mapped()();
            for (NodeId id : cluster_.ids()) cluster_.persist(id, 1);
        }
        const std::optional<NodeId> leader = cluster_.leader();
        return leader ? raw(cluster_.member(*leader).core->term()) - raw(first_term_) : 0;
    }

private:
    static std::vector<Member> voters(uint64_t size) {
        std::vector<Member> members;
        for (uint64_t id = 1; id <= size; ++id) members.push_back({NodeId{id}, false, false, 0});
        return members;
    }

    void replicate_to_some(NodeId leader) {
        for (int entry = 0; entry < 2; ++entry) {
            for (NodeId id : cluster_.ids())
                if (random_.chance(0.4)) cluster_.blocked_links.insert({leader, id});
            cluster_.propose(leader, 1, 100);
            cluster_.turn(leader);
            cluster_.settle(milliseconds(1));
        }
    }

    void transmit(NodeId from, NodeId to, std::function<void()> arrive) {
        // With regions, the one-way delays are 1, 40, 60 and 80 ms.
        const auto regions = static_cast<int64_t>(raw(from) % 3 + raw(to) % 3);
        Duration delay = milliseconds(twist_ == Twist::regions ? 20 + 20 * regions : 75);
        if (twist_ == Twist::regions && raw(from) % 3 == raw(to) % 3) delay = milliseconds(1);
        Instant& at = last_arrival_[{from, to}];
        at = std::max(at, cluster_.now + delay + microseconds(static_cast<int64_t>(random_.below(3000))));
        events_.emplace(at, std::move(arrive));
    }

    void send(const Packet& packet) {
        // The first member to campaign either dies, or never receives a response and so keeps asking.
        const bool is_doomed = twist_ == Twist::candidate_dies || twist_ == Twist::one_way_candidate;
        if (is_doomed && doomed_ == NodeId{}) {
            doomed_ = packet.from;
            if (twist_ == Twist::candidate_dies) transmit(doomed_, doomed_, [this] { kill(doomed_); });
        }
        if (packet.to == doomed_) return;
        transmit(packet.from, packet.to, [this, packet] {
            cluster_.link(packet.from, packet.to).push_back(packet);
            cluster_.deliver(packet.from, packet.to, 0, false);
        });
    }

    void kill(NodeId victim) {
        cluster_.crash(victim, 0);
        if (twist_ == Twist::silent_leader) return;
        for (NodeId id : cluster_.ids())
            transmit(victim, id, [this, victim, id] { cluster_.step(id, {}, {{}, ev::LinkChanged{victim, false}}); });
    }

    Twist twist_;
    Random random_;
    Cluster cluster_;
    Term first_term_{};
    NodeId doomed_{};
    std::multimap<Instant, std::function<void()>> events_;
    std::map<std::pair<NodeId, NodeId>, Instant> last_arrival_;
};

TEST(RaftDistantElection, TakesOneTermAndABoundedTime) {
    struct Case {
        uint64_t size;
        Twist twist;
        int64_t limit_ms;
        int splits_max;  // of 40 elections
    };
    // The news of the death, the random wait and two round trips take 485 ms. A silent leader, and each candidate that
    // cannot win, add at most one election timeout.
    const Case cases[] = {
        {3, Twist::none, 500, 0},
        {5, Twist::none, 500, 0},
        {3, Twist::unequal_logs, 500, 0},
        {5, Twist::unequal_logs, 500, 0},
        {3, Twist::regions, 1600, 2},
        {5, Twist::regions, 1600, 2},
        {3, Twist::silent_leader, 2400, 0},
        {5, Twist::silent_leader, 2400, 2},
        {5, Twist::candidate_dies, 1600, 2},
        {5, Twist::one_way_candidate, 3000, 2},
    };
    for (const Case& row : cases) {
        SCOPED_TRACE("row " + std::to_string(&row - cases));
        int splits = 0;
        for (uint64_t seed = 1; seed <= 40; ++seed) {
            const uint64_t terms = Failover(row.size, row.twist, seed).elect(milliseconds(row.limit_ms));
            EXPECT_NE(terms, 0u) << "no leader with seed " << seed;
            if (terms > 1) ++splits;
        }
        EXPECT_LE(splits, row.splits_max);
    }
}

}  // namespace
}  // namespace raftd::raft::test
