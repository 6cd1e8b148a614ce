// Tests appends against an in-memory cluster: ordering, redirects and the three outcomes of H10.
#include <gtest/gtest.h>

#include "client/session/session.h"
#include "tests/support/fake_cluster.h"

namespace raftd::client {
namespace {

using proto::AppendCode;
using raftd::fakes::FakeCluster;
using raftd::fakes::FakeMember;

SessionOptions options_for(const FakeCluster& cluster) {
    SessionOptions options;
    options.endpoints = cluster.addresses();
    options.exactly_once = false;  // producer_test.cpp covers exactly-once appends
    return options;
}

struct ClientAppend : ::testing::Test {
    FakeCluster cluster{3};
    std::unique_ptr<Session> session;
    std::vector<AppendReceipt> completed;

    void start(SessionOptions options) {
        session = std::make_unique<Session>(cluster, cluster, options);
        cluster.attach(*session);
    }
    void start() { start(options_for(cluster)); }
    uint64_t submit(std::string_view text) { return session->submit(EncodedBatch::encode(as_bytes(text))); }
    void submit_many(int first, int last) {
        for (int i = first; i <= last; ++i) submit("r" + std::to_string(i));
    }
    bool wait_for(size_t count, Duration limit = seconds(60)) {
        return cluster.run_until(
            [&] {
                AppendReceipt result;
                while (session->take_result(result)) completed.push_back(result);
                return completed.size() >= count;
            },
            limit);
    }
    std::vector<std::string> numbered_records(int first, int last) {
        std::vector<std::string> records;
        for (int i = first; i <= last; ++i) records.push_back("r" + std::to_string(i));
        return records;
    }
    size_t count(Outcome outcome) const {
        return static_cast<size_t>(std::count_if(completed.begin(), completed.end(), [&](const AppendReceipt& result) {
            return result.outcome == outcome;
        }));
    }
};

// Outcomes are reported in order, so the outcome of a later batch is no progress for the application.
TEST_F(ClientAppend, RefusalsOfLaterBatchesDoNotRestartTheTimeout) {
    cluster.set_leader(0);
    start();
    submit("r1");
    for (int second = 0; second < 11; ++second) {
        session->submit(EncodedBatch{});  // refused at once
        cluster.run_for(seconds(1));
    }
    ASSERT_TRUE(wait_for(12, milliseconds(1)));
    EXPECT_EQ(completed[0].error->code, Errc::unavailable);
}

TEST_F(ClientAppend, FindsTheLeaderAndCommitsInOrder) {
    cluster.set_leader(3);
    start();
    submit_many(1, 50);
    ASSERT_TRUE(wait_for(50));
    for (size_t i = 0; i < completed.size(); ++i) {
        EXPECT_EQ(completed[i].outcome, Outcome::committed);
        EXPECT_EQ(completed[i].ticket, i + 1);
        EXPECT_EQ(raw(completed[i].first_lsn), i + 1);
    }
    EXPECT_EQ(cluster.log().records(), numbered_records(1, 50));
    // The handshake identifies the leader, so no other member receives an append.
    EXPECT_EQ(cluster.member(1).appends + cluster.member(2).appends, 0u);
}

TEST_F(ClientAppend, FollowsMembershipChangesAfterAllInitialMembersAreGone) {
    for (uint64_t id : {1, 2, 3}) cluster.member(id).members = {1, 2};
    cluster.set_leader(1);
    SessionOptions options = options_for(cluster);
    options.endpoints.resize(1);
    start(options);
    submit_many(1, 5);
    ASSERT_TRUE(wait_for(5));
    // The connected member announces that member 3 has joined. An older member list must be ignored.
    cluster.member(1).members = {2, 3};
    cluster.member(1).config_index = 9;
    cluster.announce_members(1);
    cluster.run_for(milliseconds(10));
    cluster.member(1).members = {1, 2};
    cluster.member(1).config_index = 4;
    cluster.announce_members(1);
    cluster.run_for(milliseconds(10));
    cluster.set_leader(3);
    cluster.disconnect(1);
    cluster.disconnect(2);
    cluster.run_for(milliseconds(1));  // avoid sending on the closed connection (outcome unknown)
    submit_many(6, 10);
    ASSERT_TRUE(wait_for(10));
    for (const AppendReceipt& result : completed)
        EXPECT_EQ(result.outcome, Outcome::committed) << result.error->message;
    EXPECT_EQ(count(Outcome::committed), 10u);
    EXPECT_EQ(cluster.log().records(), numbered_records(1, 10));
}

TEST_F(ClientAppend, BatchIsOneEntryWithConsecutiveLsns) {
    start();
    std::vector<ByteView> records{as_bytes("a"), as_bytes(""), as_bytes("c")};
    session->submit(EncodedBatch::encode(records));
    submit("d");
    ASSERT_TRUE(wait_for(2));
    EXPECT_EQ(completed[0].first_lsn, Lsn{1});
    EXPECT_EQ(completed[0].last_lsn(), Lsn{3});
    EXPECT_EQ(completed[1].first_lsn, Lsn{4});
    EXPECT_EQ(cluster.log().entries.size(), 2u);
}

TEST_F(ClientAppend, FollowsRedirectWithoutBackoff) {
    start();
    submit("r1");
    ASSERT_TRUE(wait_for(1));
    cluster.set_leader(2);
    Instant before = cluster.now();
    submit_many(2, 20);
    ASSERT_TRUE(wait_for(20));
    EXPECT_EQ(count(Outcome::committed), 20u);
    EXPECT_EQ(cluster.log().records(), numbered_records(1, 20));
    EXPECT_LT(cluster.now() - before, milliseconds(5));  // dial, handshake and append, without backoff
}

// A deferral must end the pipelined run. Otherwise a later batch that is already in flight would be committed
// first once the member has capacity again.
TEST_F(ClientAppend, DeferredBatchIsNotOvertaken) {
    for (AppendCode code : {AppendCode::busy, AppendCode::retry, AppendCode::disk_full, AppendCode::not_leader}) {
        cluster.log() = {};
        completed.clear();
        start();
        submit("r1");
        ASSERT_TRUE(wait_for(1));
        cluster.member(1).scripted_codes = {AppendCode::committed, code};
        submit_many(2, 30);
        ASSERT_TRUE(wait_for(30)) << static_cast<int>(code);
        EXPECT_EQ(count(Outcome::committed), 30u);
        EXPECT_EQ(cluster.log().records(), numbered_records(1, 30));
        EXPECT_GT(session->appender().resent_count(), 0u);
    }
}

TEST_F(ClientAppend, FindsLeaderWithoutRedirect) {
    cluster.set_leader(0);
    cluster.member(3).leader = 3;
    start();
    submit_many(1, 10);
    ASSERT_TRUE(wait_for(10));
    EXPECT_EQ(cluster.log().records(), numbered_records(1, 10));
    // While the leader is unknown, the client probes the members with one batch at a time.
    EXPECT_LT(cluster.member(1).appends, 10u);
}

// Otherwise, every request would try all members again, with a backoff after each.
TEST_F(ClientAppend, RemembersALeaderThatARequestFoundWithoutRedirect) {
    cluster.set_leader(0);
    start();
    client::LeaderCall& call = session->open_leader_call();
    call.start(client::open_producer_request("job", 0, 0));
    session->end_turn(cluster.now());
    cluster.run_for(seconds(1));  // connects to all members, so that no handshake reports the new leader
    cluster.member(3).leader = 3;
    cluster.run_for(seconds(2));
    ASSERT_TRUE(call.has_response());
    call.start(client::open_producer_request("job", 0, 0));
    session->end_turn(cluster.now());
    cluster.run_for(milliseconds(5));
    EXPECT_TRUE(call.has_response());
    EXPECT_EQ(call.last_error(), nullptr);  // no other member was tried
}

// H10: a batch that the leader had when the connection broke may be committed, so it is never resent.
TEST_F(ClientAppend, InFlightBatchesAreUnknownAndNotResentAfterDisconnect) {
    start();
    submit("r1");
    ASSERT_TRUE(wait_for(1));
    cluster.member(1).holds_responses = true;
    submit_many(2, 11);
    cluster.run_for(milliseconds(10));
    cluster.set_leader(2);
    cluster.disconnect(1);
    cluster.run_for(milliseconds(1));
    submit_many(12, 14);
    ASSERT_TRUE(wait_for(14));
    EXPECT_EQ(count(Outcome::unknown), 10u);
    for (size_t i = 0; i < completed.size(); ++i) {
        bool sent_to_old_leader = i >= 1 && i <= 10;
        EXPECT_EQ(completed[i].outcome, sent_to_old_leader ? Outcome::unknown : Outcome::committed) << i;
        EXPECT_EQ(completed[i].error != nullptr && completed[i].error->code == Errc::unknown, sent_to_old_leader) << i;
    }
    EXPECT_EQ(cluster.log().records(), numbered_records(1, 14));  // each was in fact committed once
}

// The batches after a refusal cannot have been accepted, so none of them is reported as unknown.
TEST_F(ClientAppend, BatchesAfterRefusalAreSafelyResent) {
    start();
    submit("r1");
    ASSERT_TRUE(wait_for(1));
    cluster.member(1).scripted_codes = {AppendCode::busy};
    submit_many(2, 6);
    cluster.member(1).responses_left = 1;  // the other responses are lost with the connection
    ASSERT_TRUE(cluster.run_until([&] { return session->appender().in_flight() == 4; }));
    cluster.set_leader(2);
    cluster.disconnect(1);
    ASSERT_TRUE(wait_for(6));
    EXPECT_EQ(count(Outcome::committed), 6u);
    EXPECT_EQ(cluster.log().records(), numbered_records(1, 6));
}

TEST_F(ClientAppend, LostLeadershipIsUnknownAndAReplacedEntryIsRefused) {
    start();
    cluster.member(1).scripted_codes = {AppendCode::committed, AppendCode::unknown, AppendCode::refused};
    submit_many(1, 4);
    ASSERT_TRUE(wait_for(4));
    EXPECT_EQ(completed[0].outcome, Outcome::committed);
    EXPECT_EQ(completed[1].outcome, Outcome::unknown);
    EXPECT_EQ(completed[2].outcome, Outcome::refused);
    EXPECT_EQ(completed[3].outcome, Outcome::committed);
}

TEST_F(ClientAppend, TimeoutAfterSendingIsUnknown) {
    SessionOptions options = options_for(cluster);
    options.window_batches = 100;
    start(options);
    submit("r1");
    ASSERT_TRUE(wait_for(1));
    cluster.member(1).mute = true;
    Instant before = cluster.now();
    submit_many(2, 4);
    ASSERT_TRUE(wait_for(4));
    EXPECT_EQ(count(Outcome::unknown), 3u);
    EXPECT_GE(cluster.now() - before, options.timeout);
    EXPECT_LT(cluster.now() - before, options.timeout + seconds(1));
}

TEST_F(ClientAppend, RefusedAtTimeoutWithoutLeader) {
    cluster.set_leader(0);
    start();
    Instant before = cluster.now();
    submit_many(1, 3);
    ASSERT_TRUE(wait_for(3));
    EXPECT_EQ(count(Outcome::refused), 3u);
    EXPECT_EQ(completed[0].error->code, Errc::unavailable);
    EXPECT_NE(completed[0].error->message.find("does not know which member is"), std::string::npos)
        << completed[0].error->message;
    EXPECT_TRUE(cluster.log().entries.empty());
    EXPECT_LT(cluster.now() - before, seconds(11));
    // Backoff bounds the number of retries.
    EXPECT_LT(cluster.member(1).appends + cluster.member(2).appends + cluster.member(3).appends, 60u);
}

TEST_F(ClientAppend, ReportsUnreachableWhenAllMembersAreDown) {
    for (uint64_t id = 1; id <= 3; ++id) cluster.member(id).reachability = FakeMember::Reachability::refuses;
    start();
    submit("r1");
    ASSERT_TRUE(wait_for(1));
    EXPECT_EQ(completed[0].outcome, Outcome::refused);
    EXPECT_EQ(completed[0].error->code, Errc::unreachable);
    EXPECT_NE(completed[0].error->message.find("connection refused"), std::string::npos) << completed[0].error->message;
}

TEST_F(ClientAppend, FailFastDoesNotWaitWhenEachEndpointRefuses) {
    for (uint64_t id = 1; id <= 3; ++id) cluster.member(id).reachability = FakeMember::Reachability::refuses;
    SessionOptions options = options_for(cluster);
    options.fail_fast = true;
    start(options);
    Instant before = cluster.now();
    submit("r1");
    ASSERT_TRUE(wait_for(1));
    EXPECT_EQ(completed[0].error->code, Errc::unreachable);
    EXPECT_LT(cluster.now() - before, seconds(2));
}

TEST_F(ClientAppend, UnresponsiveMemberDoesNotDelayAppend) {
    cluster.member(1).reachability = FakeMember::Reachability::silent;
    cluster.set_leader(2);
    SessionOptions options = options_for(cluster);
    options.cluster = cluster.member(2).cluster;
    start(options);
    Instant before = cluster.now();
    submit("r1");
    ASSERT_TRUE(wait_for(1));
    EXPECT_EQ(completed[0].outcome, Outcome::committed);
    EXPECT_LT(cluster.now() - before, milliseconds(500));
}

TEST_F(ClientAppend, WrongClusterIsRejectedWithoutRetry) {
    SessionOptions options = options_for(cluster);
    options.cluster = ClusterId{1, 1};
    start(options);
    submit("r1");
    ASSERT_TRUE(wait_for(1));
    EXPECT_EQ(completed[0].outcome, Outcome::refused);
    EXPECT_EQ(completed[0].error->code, Errc::conflict);
    cluster.run_for(seconds(60));
    for (uint64_t id = 1; id <= 3; ++id) EXPECT_EQ(cluster.member(id).hellos, 1u) << id;
}

TEST_F(ClientAppend, SkipsEndpointOfAnotherCluster) {
    cluster.member(2).cluster = ClusterId{66, 66};
    cluster.set_leader(2);  // even though it is reported as the leader
    cluster.member(3).leader = 3;
    cluster.member(1).leader = 0;
    SessionOptions options = options_for(cluster);
    options.cluster = cluster.member(1).cluster;
    start(options);
    submit("r1");
    ASSERT_TRUE(wait_for(1));
    EXPECT_EQ(completed[0].outcome, Outcome::committed);
    EXPECT_LE(cluster.member(2).hellos, 1u);
}

// Neither the first endpoint nor the majority may decide, nor the endpoints that remain later.
TEST_F(ClientAppend, EndpointsOfDifferentClustersRefuseAllAppends) {
    cluster.member(3).cluster = ClusterId{66, 66};
    start();
    for (const size_t count : {1u, 2u}) {
        submit("r");
        ASSERT_TRUE(wait_for(count));
        ASSERT_EQ(completed.back().outcome, Outcome::refused);
        EXPECT_EQ(completed.back().error->reason, Reason::wrong_cluster);
        cluster.disconnect(3);
    }
    EXPECT_EQ(cluster.member(1).appends, 0u);
}

TEST_F(ClientAppend, EndpointsThatWereAllDownAreComparedWhenTheyReturn) {
    cluster.member(3).cluster = ClusterId{66, 66};
    for (const uint64_t id : {1u, 2u, 3u}) cluster.disconnect(id);
    start();
    submit("r");
    cluster.run_for(seconds(2));
    for (const uint64_t id : {1u, 2u, 3u}) cluster.disconnect(id, FakeMember::Reachability::up);
    ASSERT_TRUE(wait_for(1));
    EXPECT_EQ(completed[0].outcome, Outcome::refused);
}

TEST_F(ClientAppend, SilentEndpointDelaysOneSecondAndIsCheckedLater) {
    cluster.member(2).cluster = ClusterId{66, 66};
    cluster.member(2).reachability = FakeMember::Reachability::silent;
    const Instant started_at = cluster.now();
    start();
    submit("r1");
    ASSERT_TRUE(wait_for(1));
    EXPECT_EQ(completed[0].outcome, Outcome::committed);
    EXPECT_EQ((cluster.now() - started_at).ms() / 100, 10);
    EXPECT_EQ(cluster.connections(3), 0u);

    cluster.member(2).reachability = FakeMember::Reachability::up;
    for (const uint64_t id : {1u, 3u}) cluster.disconnect(id);
    cluster.run_for(seconds(1));  // lets the client notice, so that the next append needs a new connection
    submit("r2");
    ASSERT_TRUE(wait_for(2));
    EXPECT_GT(cluster.member(2).hellos, 0u);
    EXPECT_EQ(cluster.member(2).appends, 0u);
}

TEST_F(ClientAppend, SizesAreCheckedBeforeSending) {
    start();
    std::string at_limit(1u << 20, 'x'), too_large((1u << 20) + 1, 'y');
    session->submit(EncodedBatch::encode(as_bytes(at_limit)));
    session->submit(EncodedBatch::encode(as_bytes(too_large)));
    std::vector<ByteView> two{as_bytes(at_limit), as_bytes("z")};
    session->submit(EncodedBatch::encode(two));
    submit("after");
    const ByteView data = as_bytes("v"), huge_metadata = as_bytes(too_large);
    session->submit(EncodedBatch::encode({&data, 1}, {&huge_metadata, 1}));
    ASSERT_TRUE(wait_for(5));
    EXPECT_EQ(completed[4].refusal, Refusal::too_large);
    EXPECT_EQ(completed[0].outcome, Outcome::committed);
    EXPECT_EQ(completed[1].outcome, Outcome::refused);
    EXPECT_EQ(completed[1].error->code, Errc::bad_input);
    EXPECT_EQ(completed[2].outcome, Outcome::refused);
    EXPECT_EQ(completed[3].outcome, Outcome::committed);
    EXPECT_EQ(cluster.member(1).appends, 2u);
}

TEST_F(ClientAppend, TheWindowIsBounded) {
    SessionOptions options = options_for(cluster);
    options.window_batches = 5;
    start(options);
    cluster.member(1).holds_responses = true;
    for (int i = 1; i <= 5; ++i) EXPECT_NE(submit("x"), 0u);
    EXPECT_EQ(submit("too many"), 0u);
    cluster.run_for(milliseconds(10));
    EXPECT_EQ(submit("too many"), 0u);
    cluster.release(1);
    ASSERT_TRUE(wait_for(5));
    EXPECT_NE(submit("room again"), 0u);
    EXPECT_EQ(session->appender().in_flight(), 0u);
}

// Stopping at the first failure guarantees that the stream has no gap.
TEST_F(ClientAppend, StopOnFailureSendsNothingAfterFailedBatch) {
    SessionOptions options = options_for(cluster);
    options.stop_on_failure = true;
    start(options);
    submit("r1");
    ASSERT_TRUE(wait_for(1));
    std::string too_large((1u << 20) + 1, 'y');
    submit("r2");
    session->submit(EncodedBatch::encode(as_bytes(too_large)));
    submit_many(4, 9);
    ASSERT_TRUE(wait_for(9));
    EXPECT_EQ(cluster.log().records(), numbered_records(1, 2));
    EXPECT_EQ(count(Outcome::refused), 7u);
    submit("later");
    ASSERT_TRUE(wait_for(10));
    EXPECT_EQ(completed[9].outcome, Outcome::refused);
}

TEST_F(ClientAppend, CancelRefusesOnlyUnsentBatches) {
    start();
    submit("r1");
    ASSERT_TRUE(wait_for(1));
    cluster.member(1).holds_responses = true;
    submit("r2");
    cluster.run_for(milliseconds(5));
    submit("r3");
    session->cancel_appends();
    cluster.release(1);
    ASSERT_TRUE(wait_for(3));
    EXPECT_EQ(completed[1].outcome, Outcome::unknown);
    EXPECT_EQ(completed[2].outcome, Outcome::refused);
    EXPECT_EQ(cluster.log().records(), numbered_records(1, 2));
}

// An idle session sends no pings. A session that waits for a response detects an unresponsive member.
TEST_F(ClientAppend, IdleSessionSendsNoPings) {
    start();
    submit("r1");
    ASSERT_TRUE(wait_for(1));
    cluster.run_for(seconds(100));
    EXPECT_EQ(cluster.member(1).pings, 0u);
    cluster.disconnect(1, FakeMember::Reachability::silent);
    cluster.set_leader(2);
    submit("r2");
    ASSERT_TRUE(wait_for(2));
    EXPECT_EQ(completed[1].outcome, Outcome::unknown);
    submit("r3");
    ASSERT_TRUE(wait_for(3));
    EXPECT_EQ(completed[2].outcome, Outcome::committed);
}

// Under random refusals, disconnects and leader changes, no record is duplicated, reordered or silently lost.
TEST_F(ClientAppend, OutcomesAreCorrectUnderRandomFaults) {
    size_t committed = 0, unknown = 0, resent = 0;
    for (uint64_t seed = 1; seed <= 200; ++seed) {
        FakeCluster fake_cluster(3);
        SessionOptions options = options_for(fake_cluster);
        options.seed = seed;
        Session client(fake_cluster, fake_cluster, options);
        fake_cluster.attach(client);
        Random random(seed);
        std::vector<AppendReceipt> results;
        int submitted = 0;
        auto collect = [&] {
            AppendReceipt result;
            while (client.take_result(result)) results.push_back(result);
        };
        for (int round = 0; round < 60; ++round) {
            for (uint64_t n = random.below(6); n > 0; --n)
                if (client.submit(EncodedBatch::encode(as_bytes(std::to_string(submitted)))) != 0) ++submitted;
            uint64_t leader = random.between(1, 3);
            switch (random.below(8)) {
                case 0: fake_cluster.set_leader(leader); break;
                case 1: fake_cluster.member(leader).scripted_codes = {AppendCode::committed, AppendCode::busy}; break;
                case 2: fake_cluster.disconnect(leader, FakeMember::Reachability::up); break;
                case 3: fake_cluster.member(leader).holds_responses = true; break;
                case 4: fake_cluster.member(leader).scripted_codes = {AppendCode::retry, AppendCode::not_leader}; break;
                case 5: fake_cluster.member(1).leader = random.below(4); break;
                default: break;
            }
            fake_cluster.run_for(microseconds(static_cast<int64_t>(random.below(3000))));
            if (random.chance(0.3))
                for (uint64_t id = 1; id <= 3; ++id) fake_cluster.release(id);
            collect();
        }
        fake_cluster.set_leader(1);
        for (uint64_t id = 1; id <= 3; ++id) {
            fake_cluster.member(id).scripted_codes.clear();
            fake_cluster.member(id).reachability = FakeMember::Reachability::up;
            fake_cluster.release(id);
        }
        ASSERT_TRUE(fake_cluster.run_until([&] { return collect(), results.size() == static_cast<size_t>(submitted); }))
            << "seed " << seed << ": " << results.size() << " of " << submitted;
        std::vector<std::string> log_records = fake_cluster.log().records();
        std::vector<int> order;
        for (const std::string& text : log_records) order.push_back(std::stoi(text));
        EXPECT_TRUE(std::is_sorted(order.begin(), order.end())) << "seed " << seed;
        EXPECT_EQ(std::adjacent_find(order.begin(), order.end()), order.end()) << "duplicate record, seed " << seed;
        resent += client.appender().resent_count();
        for (size_t i = 0; i < results.size(); ++i) {
            committed += results[i].outcome == Outcome::committed;
            unknown += results[i].outcome == Outcome::unknown;
            bool is_in_log = std::binary_search(order.begin(), order.end(), static_cast<int>(i));
            if (results[i].outcome == Outcome::committed) {
                ASSERT_TRUE(is_in_log) << "seed " << seed;
                EXPECT_EQ(log_records[raw(results[i].first_lsn) - 1], std::to_string(i));
            } else if (results[i].outcome == Outcome::refused) {
                EXPECT_FALSE(is_in_log) << "seed " << seed << " append " << i;
            }
        }
    }
    // Check that the faults had an effect and that unknown outcomes are still rare.
    EXPECT_GT(resent, 1000u);
    EXPECT_GT(unknown, 100u);
    EXPECT_GT(committed, unknown * 5);
}

}  // namespace
}  // namespace raftd::client
