// Tests partial partitions and disk faults (H19, H20, H21, H27). Appends must continue whenever some member
// can reach a majority, and the term must rise only a little.
#include <gtest/gtest.h>

#include "sim/actors/client.h"
#include "sim/actors/cluster.h"

namespace raftd::sim {
namespace {

using DirectedLink = std::pair<uint32_t, uint32_t>;

struct TopologyWorld : SimContext {
    Cluster cluster;
    ClientOracle oracle;
    SimClient writer;

    explicit TopologyWorld(uint64_t seed, const ClusterOptions& options)
        : SimContext(seed),
          cluster(*this, options),
          oracle(cluster.checker(), coverage),
          writer(*this, oracle, 1, cluster.names(),
                 {.appends_per_second = 20, .reads_per_second = 0, .producer_chance = 1}) {
        for (uint32_t i = 1; i <= cluster.count(); ++i) cluster.start(i);
        writer.start();
    }

    uint32_t leader() { return cluster.checker().leader(); }
    uint64_t term() { return raw(cluster.checker().term_max()); }
    Duration timeouts(int64_t count) const { return cluster.election_timeout() * count; }
    void run_for(Duration time) { kernel.run_until(kernel.now() + time); }
    template <class Done>
    bool until(Duration within, Done&& done) {
        Instant end = kernel.now() + within;
        while (!done() && kernel.now() < end) run_for(milliseconds(5));
        return done();
    }
    void cut_links(const std::vector<DirectedLink>& links, bool on) {
        for (auto [from, to] : links) network.block_link(from, to, on);
    }
    void isolate(uint32_t member, bool on) {
        for (uint32_t other = 1; other <= cluster.count(); ++other)
            if (other != member) cut_links({{member, other}, {other, member}}, on);
    }
    /// Allows time for a failover, and then verifies for `time` that appends are acknowledged in every
    /// interval of two election timeouts.
    void expect_appends(Duration time) {
        const uint64_t before = writer.acked();
        EXPECT_TRUE(until(timeouts(5), [&] { return writer.acked() > before + 5; }));
        for (Instant end = kernel.now() + time; kernel.now() < end;) {
            const uint64_t acked = writer.acked();
            run_for(timeouts(2));
            EXPECT_GT(writer.acked(), acked) << "at " << kernel.now().ns / 1'000'000 << " ms";
        }
    }
    /// Isolates other leaders until `member` is elected. Returns false on timeout.
    bool make_leader(uint32_t member) {
        return until(timeouts(60), [&] {
            if (leader() == member && cluster.checker().committed() > 0) return true;
            if (uint32_t other = leader(); other != 0 && other != member) {
                isolate(other, true);
                run_for(timeouts(2));
                isolate(other, false);
                run_for(timeouts(2));
            }
            return leader() == member;
        });
    }
};

/// Blocks and then restores `links`, once with each member as the initial leader.
void expect_stable_under_partition(uint32_t members, const std::vector<DirectedLink>& links) {
    for (uint32_t first = 1; first <= members; ++first) {
        SCOPED_TRACE("initial leader n" + std::to_string(first));
        TopologyWorld world(members * 100 + first, {.members = members});
        ASSERT_TRUE(world.make_leader(first));
        world.run_for(world.timeouts(2));
        const uint64_t before = world.term();
        world.cut_links(links, true);
        world.expect_appends(world.timeouts(16));
        EXPECT_LE(world.term(), before + 3);
        world.cut_links(links, false);
        world.expect_appends(world.timeouts(4));
        EXPECT_LE(world.term(), before + 3);
    }
}

/// Returns the links, in both directions, between all pairs of members that are not in `neighbors`.
std::vector<DirectedLink> links_except(uint32_t members, const std::vector<DirectedLink>& neighbors) {
    std::vector<DirectedLink> links;
    for (uint32_t a = 1; a <= members; ++a)
        for (uint32_t b = 1; b <= members; ++b) {
            bool linked = false;
            for (auto [x, y] : neighbors) linked |= (a == x && b == y) || (a == y && b == x);
            if (a != b && !linked) links.emplace_back(a, b);
        }
    return links;
}

struct OneWayPartitionTest : testing::TestWithParam<uint32_t> {};
TEST_P(OneWayPartitionTest, StaysAvailableForAnyPair) {
    for (uint32_t from = 1; from <= GetParam(); ++from)
        for (uint32_t to = 1; to <= GetParam(); ++to) {
            if (from == to) continue;
            SCOPED_TRACE("blocked link from n" + std::to_string(from) + " to n" + std::to_string(to));
            expect_stable_under_partition(GetParam(), {{from, to}});
        }
}
INSTANTIATE_TEST_SUITE_P(Topology, OneWayPartitionTest, testing::Values(3, 5));

TEST(Topology, ToleratesBridge) {
    expect_stable_under_partition(5, links_except(5, {{1, 2}, {4, 5}, {3, 1}, {3, 2}, {3, 4}, {3, 5}}));
}
TEST(Topology, ToleratesChainOfThree) { expect_stable_under_partition(3, links_except(3, {{1, 2}, {2, 3}})); }
TEST(Topology, ToleratesChainOfFive) {
    expect_stable_under_partition(5, links_except(5, {{1, 2}, {2, 3}, {3, 4}, {4, 5}}));
}
TEST(Topology, ToleratesRing) {
    expect_stable_under_partition(5, links_except(5, {{1, 2}, {2, 3}, {3, 4}, {4, 5}, {5, 1}}));
}

TEST(Topology, ToleratesFlappingLink) {
    for (uint32_t members : {3u, 5u})
        for (int64_t ms : {70, 330, 600, 1500}) {
            SCOPED_TRACE(std::to_string(members) + " members, every " + std::to_string(ms) + " ms");
            TopologyWorld world(members * 1000 + static_cast<uint64_t>(ms), {.members = members});
            ASSERT_TRUE(world.make_leader(1));
            const uint64_t before = world.term();
            uint64_t acked = world.writer.acked();
            for (int i = 0; i < 40; ++i) {
                world.cut_links({{1, 2}, {2, 1}}, i % 2 == 0);
                world.run_for(milliseconds(ms));
                if (i % 8 != 7) continue;
                EXPECT_GT(world.writer.acked(), acked);
                acked = world.writer.acked();
            }
            EXPECT_LE(world.term(), before + 3);
        }
}

// H20: a majority does not need the leader's disk, so the leader could otherwise stay in office forever.
TEST(Topology, AHungDiskMovesLeadership) {
    for (uint32_t members : {3u, 5u}) {
        TopologyWorld world(members, {.members = members});
        ASSERT_TRUE(world.make_leader(2));
        const uint64_t before = world.term();
        world.cluster.disk(2).hung_until = world.kernel.now() + seconds(3600);
        EXPECT_TRUE(world.until(world.timeouts(5), [&] { return world.leader() != 0 && world.leader() != 2; }));
        world.expect_appends(world.timeouts(20));
        EXPECT_NE(world.leader(), 2u);
        EXPECT_LE(world.term(), before + 3);
    }
}

// H19: a leader with a full disk rejects appends that the other members could accept.
TEST(Topology, AFullDiskMovesLeadership) {
    for (uint32_t members : {3u, 5u}) {
        TopologyWorld world(members, {.members = members});
        ASSERT_TRUE(world.make_leader(2));
        const uint64_t before = world.term();
        world.cluster.storage(2).set_free_bytes(8u << 10);
        EXPECT_TRUE(world.until(world.timeouts(5), [&] { return world.leader() != 0 && world.leader() != 2; }));
        world.expect_appends(world.timeouts(20));
        EXPECT_NE(world.leader(), 2u);
        EXPECT_LE(world.term(), before + 3);
    }
}

// H27: a preferred member whose health flaps must not cause constant leadership transfers.
TEST(Topology, PriorityTransfersAtMostOncePerTenTimeouts) {
    TopologyWorld world(7, {.members = 3, .priorities = {0, 9, 0}});
    const Duration min_interval = world.timeouts(10);
    std::vector<Instant> led_at;
    uint32_t before = 0;
    const Instant end = world.kernel.now() + world.timeouts(200);
    for (int64_t step = 0; world.kernel.now() < end; ++step) {
        if (step % 300 == 150) world.cluster.disk(2).hung_until = world.kernel.now() + world.timeouts(2);
        world.run_for(milliseconds(10));
        const uint32_t leader = world.leader();
        if (leader == 2 && before != 2) led_at.push_back(world.kernel.now());
        if (leader != 0) before = leader;
    }
    EXPECT_GE(led_at.size(), 3u);  // the preferred member did become the leader
    for (size_t i = 1; i < led_at.size(); ++i) EXPECT_GE(led_at[i] - led_at[i - 1], min_interval);
}

}  // namespace
}  // namespace raftd::sim
