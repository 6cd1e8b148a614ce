// Tests control requests of client::Admin against simulated members that are up, paused or killed.
#include <gtest/gtest.h>

#include "client/admin.h"
#include "client/operations.h"
#include "client/session/member_call.h"
#include "tests/support/sim_runner.h"

namespace raftd::sim {
namespace {

constexpr uint32_t kAppHost = 170;

struct SimClientRequestTest : SimFixture, testing::Test {
    pb::Request status, list;
    SimClientRequestTest() : SimFixture(23) {
        status.mutable_status();
        list.mutable_list_members();
    }
    void SetUp() override { start_all(); }
    Client connect(std::unique_ptr<SimRunner> runner, Duration timeout) {
        client::SessionOptions options;
        options.timeout = timeout;
        for (const std::string& name : cluster.names()) options.endpoints.push_back(name + ":7002");
        return client::make_client(std::move(runner), options);
    }
    client::Admin client() { return client::Admin(connect(std::make_unique<SimRunner>(*this, kAppHost), seconds(5))); }
};

/// Loses the response to a request: the leader cannot reach the client, and is killed after it has had time to commit.
struct LosingRunner : SimRunner {
    SimFixture& world;
    uint32_t leader = 0;
    Instant kill_at = kNever;

    explicit LosingRunner(SimFixture& fixture) : SimRunner(fixture, kAppHost), world(fixture) {}
    void lose_next_response() {
        leader = world.leader();
        world.network.block_link(leader, kAppHost, true);
        kill_at = clock().now() + milliseconds(500);
    }
    bool turn(io::Handler& handler, Instant until) override {
        if (clock().now() >= kill_at) {
            world.cluster.kill(leader);
            kill_at = kNever;
        }
        return SimRunner::turn(handler, std::min(until, kill_at));
    }
};

TEST_F(SimClientRequestTest, CheckpointDeletionSucceedsIfItsResponseIsLost) {
    auto runner = std::make_unique<LosingRunner>(*this);
    LosingRunner& faults = *runner;
    Client api = connect(std::move(runner), seconds(30));
    ASSERT_TRUE(api.append("x"));
    const auto checkpoint = api.put_checkpoint("app", Lsn{1}, 1, {}, [](MutableBytes) { return Result<void>(); });
    ASSERT_TRUE(checkpoint) << checkpoint.error().message;
    for (const char* other : {"", "audit"}) EXPECT_FALSE(api.delete_checkpoint(*checkpoint, other));
    faults.lose_next_response();
    EXPECT_TRUE(api.delete_checkpoint(*checkpoint, "app"));
    EXPECT_EQ(api.delete_checkpoint(*checkpoint, "app").error().code, Errc::not_found);
}

TEST_F(SimClientRequestTest, CallEachReportsResultPerMember) {
    const uint32_t killed = follower(), paused = 6 - killed - leader(), leader_id = leader();
    cluster.kill(killed);
    cluster.set_paused(paused, true);
    const std::vector<client::Reply> replies = client().call_each(status);
    ASSERT_EQ(replies.size(), 3u);
    ASSERT_TRUE(replies[leader_id - 1].response) << replies[leader_id - 1].failure;
    EXPECT_EQ(replies[leader_id - 1].response->status().node_id(), leader_id);
    EXPECT_EQ(replies[killed - 1].failure, "connection refused");
    EXPECT_TRUE(replies[paused - 1].timed_out) << replies[paused - 1].failure;
}

// No later record shows these tails that their time is over.
TEST_F(SimClientRequestTest, FollowingTailEndsAtItsTimeOnAQuietLog) {
    Client app = connect(std::make_unique<SimRunner>(*this, kAppHost), seconds(5));
    AppendOptions in_topic;
    in_topic.topic = "t";
    ASSERT_TRUE(app.append("first", in_topic));

    for (const auto& [topic, count] : {std::pair{Scope(), 1}, {Scope("t"), 1}, {Scope("t*"), 1}, {Scope("none"), 0}}) {
        TailOptions options;
        options.follow = true;
        options.topic = topic;
        options.to = From::unix_ms(client::query_log(client::leader_of(app)).value()->time_ms() + 2000);
        Tail tail = app.tail(options);
        int received = 0;
        for (int polls = 0; polls < 10 && !tail.has_ended(); ++polls)
            received += tail.next(std::chrono::seconds(1)).value().has_value();
        EXPECT_TRUE(tail.has_ended()) << topic.name();
        EXPECT_EQ(received, count) << topic.name();
    }
}

TEST_F(SimClientRequestTest, CallLeaderFailsOverToNewLeader) {
    client::Admin requester = client();
    for (int deaths = 0; deaths < 3; ++deaths) {
        const uint32_t dead = leader();
        auto before = requester.call_leader(list);
        ASSERT_TRUE(before) << before.error().message;
        EXPECT_EQ(before->member_list().leader(), dead);
        cluster.kill(dead);
        auto after = requester.call_leader(list);
        ASSERT_TRUE(after) << after.error().message;
        EXPECT_EQ(after->member_list().leader(), leader());
        EXPECT_NE(leader(), dead);
        cluster.start(dead);
        run_for(seconds(2));
    }
}

}  // namespace
}  // namespace raftd::sim
