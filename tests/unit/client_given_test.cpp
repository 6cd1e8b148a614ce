// Appends under numbers that somebody else keeps: once in the log, and never a wrong word about it.
#include "client/given_appends.h"

#include <gtest/gtest.h>

#include "tests/support/fake_cluster.h"

namespace raftd::client {
namespace {

using proto::AppendCode;
using Strings = std::vector<std::string>;

struct GivenAppend : ::testing::Test, io::Handler {
    GivenAppend() {
        options.endpoints = cluster.addresses();
        options.timeout = seconds(5);
        appends.emplace(cluster, options);
        cluster.attach(*this);
        producer = cluster.log().open_producer("job", 0)->id;
    }
    void handle(io::Event& event) override { appends->handle(event); }
    void end_turn(Instant now) override {
        if (const Instant at = appends->run(now); at != kNever) cluster.wake_at(at);
        Appended one;
        while (appends->take(one)) outcomes[one.sequence] = one;
    }
    void submit(uint64_t sequence, const std::string& text, uint32_t epoch = 1, Lsn expect = {}) {
        Batch batch = Batch::of(as_bytes(text));
        batch.expect = expect;
        ASSERT_NE(appends->submit(std::move(batch), {producer, epoch, sequence}, cluster.now()), 0u);
        end_turn(cluster.now());
    }
    const Appended& outcome(uint64_t sequence) {
        EXPECT_TRUE(cluster.run_until([&] { return outcomes.contains(sequence); }));
        return outcomes[sequence];
    }

    fakes::FakeCluster cluster{3};
    SessionOptions options;
    std::optional<GivenAppends> appends;
    uint64_t producer = 0;
    std::map<uint64_t, Appended> outcomes;
};

TEST_F(GivenAppend, LandsInOrderAndOnce) {
    for (uint64_t i = 1; i <= 20; ++i) submit(i, std::to_string(i));
    for (uint64_t i = 1; i <= 20; ++i) EXPECT_EQ(outcome(i).first, Lsn{i});
    outcomes.clear();
    submit(7, "7");
    EXPECT_TRUE(outcome(7).repeated);
    EXPECT_EQ(outcome(7).first, Lsn{7});
    EXPECT_EQ(cluster.log().records().size(), 20u);
}

// What one member put off, and what came behind it, must not be refused as out of order.
TEST_F(GivenAppend, OneThatIsPutOffHoldsBackThoseBehindIt) {
    cluster.member(1).script = {AppendCode::busy};
    for (uint64_t i = 1; i <= 5; ++i) submit(i, std::to_string(i));
    for (uint64_t i = 1; i <= 5; ++i) EXPECT_EQ(outcome(i).outcome, Outcome::committed) << i;
    EXPECT_EQ(cluster.log().records(), (Strings{"1", "2", "3", "4", "5"}));
}

// The refusal waits at the leader until the log is known to be committed, and the batch before may land
// first.
TEST_F(GivenAppend, ALateRefusalOfOneThatFollowedIsntTheLastWord) {
    cluster.member(1).refusal_delay = milliseconds(300);
    cluster.member(1).script = {AppendCode::busy};
    for (uint64_t i = 1; i <= 3; ++i) submit(i, std::to_string(i));
    for (uint64_t i = 1; i <= 3; ++i) EXPECT_EQ(outcome(i).outcome, Outcome::committed) << i;
    submit(9, "9");
    EXPECT_EQ(outcome(9).refusal, Refusal::out_of_order);
    EXPECT_EQ(cluster.log().records(), (Strings{"1", "2", "3"}));
}

// Under steady load something is always on its way to the old leader, which is up.
TEST_F(GivenAppend, SteadyLoadGoesOverToANewLeader) {
    submit(1, "1");
    EXPECT_EQ(outcome(1).outcome, Outcome::committed);
    cluster.set_leader(2);
    for (uint64_t next = 2; next < 4000 && cluster.log().records().size() < 3; ++next) {
        submit(next, std::to_string(next));
        cluster.run_for(microseconds(50));  // less than an answer takes
    }
    EXPECT_EQ(cluster.log().records().size(), 3u);
}

TEST_F(GivenAppend, SurvivesALostAnswer) {
    cluster.member(1).answers_left = 0;
    submit(1, "a");
    ASSERT_TRUE(cluster.run_until([&] { return cluster.log().records().size() == 1; }));
    cluster.cut(1);
    cluster.set_leader(2);
    EXPECT_EQ(outcome(1).outcome, Outcome::committed);
    EXPECT_FALSE(outcome(1).repeated) << "the caller submitted the batch only once";
    EXPECT_EQ(cluster.log().records(), Strings{"a"});
}

// A refusal says that nothing happened. It may not, while an earlier attempt is in doubt.
TEST_F(GivenAppend, ADoubtStaysADoubt) {
    cluster.member(1).script = {AppendCode::unknown, AppendCode::fenced};
    submit(1, "a");
    EXPECT_EQ(outcome(1).outcome, Outcome::unknown);
    cluster.member(1).script = {AppendCode::fenced};
    submit(2, "b");
    EXPECT_EQ(outcome(2).outcome, Outcome::refused);
    EXPECT_EQ(outcome(2).refusal, Refusal::fenced);
    EXPECT_EQ(outcome(2).why->code, Errc::conflict);
}

TEST_F(GivenAppend, EndsByItsTimeOut) {
    for (uint64_t id : {1, 2, 3}) cluster.cut(id);
    submit(1, "a");
    EXPECT_EQ(outcome(1).outcome, Outcome::refused);
    EXPECT_EQ(outcome(1).why->code, Errc::unreachable);
    EXPECT_EQ(appends->size(), 0u);
}

TEST_F(GivenAppend, ACondition) {
    submit(1, "a", 1, Lsn{5});
    EXPECT_EQ(outcome(1).refusal, Refusal::condition);
    EXPECT_EQ(outcome(1).observed, Lsn{1});
}

}  // namespace
}  // namespace raftd::client
