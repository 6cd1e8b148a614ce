// Tests the history of a simulation run. Timelines and explanations are built from the history, so an error
// here would mislead readers without failing any other test.
#include <gtest/gtest.h>

#include <algorithm>

#include "sim/actors/client.h"
#include "sim/actors/cluster.h"
#include "sim/history/explain.h"
#include "sim/simulation.h"
#include "view/timeline/page.h"

namespace raftd::sim {
namespace {

using Kind = History::Kind;

struct RunWithHistory : SimContext {
    RunWithHistory() : SimContext(5, 6) { history = std::make_unique<History>(); }
};

struct HistoryTest : testing::Test, RunWithHistory {
    Cluster cluster{*this, {}};
    ClientOracle oracle{cluster.checker(), coverage};

    void SetUp() override {
        for (uint32_t i = 1; i <= cluster.count(); ++i) cluster.start(i);
        until([&] { return cluster.checker().leader() != 0 && cluster.checker().committed() > 0; });
    }
    template <class Done>
    void until(Done&& done) {
        const Instant end = kernel.now() + seconds(60);
        while (!done() && kernel.now() < end) kernel.run_until(kernel.now() + milliseconds(5));
        ASSERT_TRUE(done());
    }
    const History::Event* last_event(Kind kind) const {
        const History::Event* latest = nullptr;
        for (const History::Event& event : history->events)
            if (event.kind == kind) latest = &event;
        return latest;
    }
    uint32_t wait_for_new_leader(uint32_t old_leader) {
        until([&] { return cluster.checker().leader() != 0 && cluster.checker().leader() != old_leader; });
        return cluster.checker().leader();
    }
};

TEST_F(HistoryTest, RecordsCauseOfElection) {
    const uint32_t old_leader = cluster.checker().leader();
    cluster.kill(old_leader);
    const uint32_t new_leader = wait_for_new_leader(old_leader);
    ASSERT_NE(last_event(Kind::pre_vote_started), nullptr);
    EXPECT_NE(last_event(Kind::pre_vote_started)->cause.find(Cluster::name_of(old_leader) + " is down"),
              std::string::npos);
    EXPECT_EQ(last_event(Kind::elected)->node, new_leader);
    const uint32_t third = 6 - old_leader - new_leader;
    EXPECT_EQ(last_event(Kind::elected)->cause, "elected by its own vote and by " + Cluster::name_of(third));

    cluster.start(old_leader);
    until([&] { return cluster.node(old_leader)->core().leader() == NodeId{new_leader}; });
    for (uint32_t i = 1; i <= 3; ++i)
        if (i != new_leader) network.block_link(new_leader, i, true);
    wait_for_new_leader(new_leader);
    EXPECT_NE(last_event(Kind::pre_vote_started)->cause.find("the link is down"), std::string::npos);
    EXPECT_EQ(
        std::count_if(history->faults.begin(), history->faults.end(),
                      [&](const History::Fault& fault) { return fault.node == new_leader && fault.until == kNever; }),
        2);
}

TEST_F(HistoryTest, RecordsWhenAppendWasCommitted) {
    const uint32_t leader = cluster.checker().leader(), down = leader == 1 ? 2 : 1, other = 6 - leader - down;
    cluster.kill(down);
    ClientLoad load;
    load.appends_per_second = 100;
    SimClient client(*this, oracle, 1, cluster.names(), load);
    client.start();
    until([&] { return client.acked() > 20; });
    const auto& appends = history->appends;
    const auto append = std::find_if(appends.begin(), appends.end(), [](const History::Append& item) {
        return item.outcome == History::Outcome::committed;
    });
    ASSERT_NE(append, appends.end());
    const auto commit = std::find_if(
        history->commits.begin(), history->commits.end(),
        [&](const History::Commit& item) { return item.records >= append->first_lsn + append->count - 1; });
    ASSERT_NE(commit, history->commits.end());
    EXPECT_LE(commit->at, append->until);  // the commit precedes the acknowledgment
    EXPECT_EQ(members_in_mask(commit->replica_mask),
              (std::vector<uint32_t>{std::min(leader, other), std::max(leader, other)}));
    EXPECT_EQ(commit->voters, 3u);

    const std::string explanation = explain(*history, commit->last);
    EXPECT_NE(explanation.find("the entry is committed:"), std::string::npos) << explanation;
    EXPECT_LT(explanation.find("syncs the entry to disk"), explanation.find("the entry is committed:")) << explanation;
}

TEST_F(HistoryTest, RecordsDeliveredAndLostMessages) {
    const uint32_t leader = cluster.checker().leader(), other = leader == 1 ? 2 : 1;
    kernel.run_until(kernel.now() + seconds(1));
    const Instant cut_at = kernel.now();
    network.block_link(leader, other, true);
    kernel.run_until(cut_at + milliseconds(400));
    size_t delivered = 0, lost = 0;
    for (const History::Message& message : history->messages) {
        if (message.from != leader || message.to != other) continue;
        EXPECT_GE(message.received_at, message.sent_at);
        delivered += message.received_at != kNever;
        lost += message.received_at == kNever && message.sent_at > cut_at;
    }
    EXPECT_GT(delivered, 5u);
    EXPECT_GT(lost, 0u);
}

TEST(History, DoesNotAffectTheRun) {
    for (const Profile profile : {Profile::swarm, Profile::churn}) {
        SimulationOptions options{.seed = 4, .profile = profile, .members = 3, .length = seconds(15)};
        const SimulationResult without = run_simulation(options);
        options.history = true;
        const SimulationResult with = run_simulation(options);
        EXPECT_EQ(with.hash, without.hash);
        EXPECT_EQ(with.events, without.events);
        ASSERT_NE(with.history, nullptr);
        EXPECT_EQ(without.history, nullptr);
        EXPECT_EQ(with.history->commits.back().last, with.committed);
    }
}

// The page must be small enough to send by email and open on a phone.
TEST(History, PageForOneMinuteIsBelowTwoMegabytes) {
    const SimulationResult result =
        run_simulation({.seed = 5, .profile = Profile::swarm, .members = 5, .length = seconds(60), .history = true});
    const std::string page = render_timeline_page(*result.history, {.title = "</script><b>", .command = "raftsim"});
    EXPECT_LT(page.size(), 2'000'000u);
    EXPECT_EQ(page.find("</script><b>"), std::string::npos);
}

TEST(History, SizeIsBounded) {
    History history;
    for (int64_t i = 1; i <= 100'000; ++i) {
        history.add({Instant{i}, Kind::link_changed, 0, 0, "again"});
        history.on_sent(Instant{i}, 1, 2, raft::msg::TimeoutNow{Term{1}});
        history.on_append_submitted(Instant{i}, 1, 1);
    }
    EXPECT_LT(history.events.size() + history.messages.size() + history.appends.size(), 50'000u);
    EXPECT_EQ(history.events.back().at, Instant{100'000});
    EXPECT_GT(history.dropped_messages, 50'000u);
}

}  // namespace
}  // namespace raftd::sim
