// Tests how a leader handles requests that open, close and query producers (docs/reference/protocol.md, Producers).
#include <gtest/gtest.h>

#include "proto/proxied_producer.h"
#include "tests/unit/daemon/fake_leader.h"

namespace raftd::sim {
namespace {

struct ProducerRequestsTest : testing::Test {
    NodeHarness harness;

    void lead() {
        harness.start();
        ASSERT_TRUE(harness.wait_for_leadership());
    }
    static pb::Request open_request(const std::string& name, uint64_t id = 0, uint32_t epoch = 0) {
        pb::Request request;
        request.mutable_open_producer()->set_name(name);
        request.mutable_open_producer()->set_id(id);
        request.mutable_open_producer()->set_epoch(epoch);
        return request;
    }
    static pb::Request close_request(uint64_t id, uint32_t epoch) {
        pb::Request request;
        request.mutable_close_producer()->set_id(id);
        request.mutable_close_producer()->set_epoch(epoch);
        return request;
    }
    static pb::Request query_request(const std::string& name, uint64_t id, uint64_t sequence) {
        pb::Request request;
        request.mutable_query_producer()->set_name(name);
        request.mutable_query_producer()->set_id(id);
        request.mutable_query_producer()->set_sequence(sequence);
        return request;
    }
    static pb::Request proxied_request(const std::string& name) {
        pb::Request request = open_request(name);
        request.mutable_open_producer()->set_is_proxied(true);
        request.mutable_open_producer()->set_initial_records(0);
        return request;
    }
    void connect_with_append_permission(bool is_gateway) {
        harness.reconnect_client(Principal{.cluster = harness.genesis.cluster_id,
                                           .permissions = *parse_permissions("append"),
                                           .name = "n1",
                                           .is_gateway = is_gateway});
    }
    pb::ProducerResponse rpc_ok(const pb::Request& request) {
        pb::Response response = harness.rpc(request);
        EXPECT_TRUE(response.has_producer()) << response.error().message();
        return response.producer();
    }
    Errc rpc_error(const pb::Request& request) {
        pb::Response response = harness.rpc(request);
        EXPECT_TRUE(response.has_error());
        return static_cast<Errc>(response.error().code());
    }
    void append(const pb::ProducerResponse& producer, uint64_t sequence) {
        AppendDraft draft = AppendDraft::of({"a", "b"}).with_producer(producer.id(), producer.epoch(), sequence);
        ASSERT_EQ(harness.append_and_wait(draft).code, proto::AppendCode::committed);
    }
};

TEST_F(ProducerRequestsTest, ReopenReportsHistoryAndRaisesEpoch) {
    lead();
    pb::ProducerResponse first = rpc_ok(open_request("job"));
    EXPECT_EQ(first.epoch(), 1u);
    EXPECT_EQ(first.last_sequence(), 0u);
    append(first, 1);
    append(first, 2);
    pb::ProducerResponse reopened = rpc_ok(open_request("job"));
    EXPECT_EQ(reopened.id(), first.id());
    EXPECT_EQ(reopened.epoch(), 2u);
    EXPECT_EQ(reopened.last_sequence(), 2u);
    EXPECT_EQ(reopened.records(), 4u);
    // Reopening by id requires the current epoch.
    pb::ProducerResponse fenced = rpc_ok(open_request("", first.id(), 1));
    EXPECT_TRUE(fenced.fenced());
    EXPECT_EQ(fenced.epoch(), 2u);
    EXPECT_EQ(rpc_ok(open_request("", first.id(), 2)).epoch(), 3u);
    // Each unnamed open creates a new producer.
    EXPECT_NE(rpc_ok(open_request("")).id(), rpc_ok(open_request("")).id());
}

// A client that has lost the response repeats its reopening, which must succeed unless somebody else came between.
TEST_F(ProducerRequestsTest, RepeatedReopeningSucceedsOnlyForTheHolder) {
    lead();
    pb::Request raise;
    raise.mutable_raise_feature()->set_to(state::kEpochEndsLevel);
    harness.rpc(raise);
    const pb::ProducerResponse first = rpc_ok(open_request("job"));
    append(first, 1);

    pb::Request reopen = open_request("", first.id(), 1);
    reopen.mutable_open_producer()->set_holder(first.holder());
    const pb::ProducerResponse reopened = rpc_ok(reopen);
    EXPECT_EQ(std::tuple(reopened.epoch(), reopened.holder(), reopened.epoch_end()), std::tuple(2u, 1u, 1u));
    EXPECT_EQ(rpc_ok(reopen).SerializeAsString(), reopened.SerializeAsString());
    EXPECT_TRUE(rpc_ok(open_request("", first.id(), 1)).fenced());

    append(rpc_ok(open_request("job")), 2);
    reopen.mutable_open_producer()->set_epoch(2);
    const pb::ProducerResponse fenced = rpc_ok(reopen);
    EXPECT_EQ(std::tuple(fenced.fenced(), fenced.last_sequence(), fenced.epoch_end()), std::tuple(true, 2u, 1u));
    ASSERT_EQ(fenced.before_size(), 1) << "only the results up to the end of the epoch";
    EXPECT_EQ(fenced.before(0).lsn_first(), 1u);

    reopen.mutable_open_producer()->set_holder(3);
    EXPECT_EQ(rpc_error(reopen), Errc::bad_input);
    pb::Request by_name = query_request("job", 0, 1);
    by_name.mutable_query_producer()->set_epoch(1);
    EXPECT_EQ(rpc_error(by_name), Errc::bad_input);
}

TEST_F(ProducerRequestsTest, RejectsInvalidRequests) {
    lead();
    EXPECT_EQ(rpc_error(open_request(std::string(129, 'x'))), Errc::bad_input);
    EXPECT_EQ(rpc_error(open_request("", 77, 1)), Errc::not_found);
    EXPECT_EQ(rpc_error(open_request("", 77)), Errc::not_found);
    EXPECT_EQ(rpc_error(close_request(0, 1)), Errc::bad_input);
    EXPECT_EQ(rpc_error(close_request(77, 1)), Errc::not_found);
    pb::ProducerResponse job = rpc_ok(open_request("job"));
    EXPECT_EQ(rpc_error(close_request(job.id(), job.epoch() + 1)), Errc::not_found);
    rpc_ok(close_request(job.id(), job.epoch()));
    EXPECT_EQ(rpc_ok(query_request("job", 0, 0)).id(), 0u);
    EXPECT_EQ(rpc_ok(query_request("", job.id(), 0)).id(), 0u);
}

TEST_F(ProducerRequestsTest, QueryReturnsResultOfSequence) {
    lead();
    pb::ProducerResponse job = rpc_ok(open_request("job"));
    append(job, 1);
    append(job, 2);
    pb::ProducerResponse second = rpc_ok(query_request("job", 0, 2));
    ASSERT_TRUE(second.has_sequence());
    EXPECT_EQ(second.sequence().lsn_first(), 3u);
    EXPECT_EQ(second.sequence().record_count(), 2u);
    EXPECT_FALSE(rpc_ok(query_request("", job.id(), 3)).has_sequence());
}

TEST_F(ProducerRequestsTest, FollowerRedirectsToLeader) {
    for (uint64_t id : {2, 3}) harness.peer(id).grants_votes = false;
    harness.start();
    harness.send_append_as(harness.peer(3), {Term{9}, {Term{}, Index{}}, Index{}, Index{}, 1}, 0, {});
    for (const pb::Request& request : {open_request("job"), close_request(1, 1), query_request("job", 0, 1)}) {
        pb::Response response = harness.rpc(request);
        EXPECT_EQ(static_cast<Errc>(response.error().code()), Errc::unavailable);
        EXPECT_EQ(response.error().leader(), 3u);
    }
}

TEST_F(ProducerRequestsTest, EvictsLongestIdleProducerByLogTime) {
    harness.options.state_limits.producers_max = 2;
    harness.options.state_limits.producer_idle_ms = 5000;
    lead();
    pb::ProducerResponse idle = rpc_ok(open_request("idle")), busy = rpc_ok(open_request("busy"));
    EXPECT_EQ(rpc_error(open_request("third")), Errc::unavailable) << "no producer is idle";
    harness.run_for(seconds(4));
    append(busy, 1);
    harness.run_for(seconds(2));
    rpc_ok(open_request("third"));
    EXPECT_EQ(rpc_ok(query_request("", idle.id(), 0)).id(), 0u);
    EXPECT_EQ(rpc_ok(query_request("busy", 0, 0)).last_sequence(), 1u);
}

// The leader caches the list of idle producers between open requests.
TEST_F(ProducerRequestsTest, EvictionSkipsClosedProducer) {
    harness.options.state_limits.producers_max = 3;
    harness.options.state_limits.producer_idle_ms = 5000;
    lead();
    rpc_ok(open_request("oldest"));
    const pb::ProducerResponse closed = rpc_ok(open_request("closed")), idle = rpc_ok(open_request("idle"));
    harness.run_for(seconds(6));
    rpc_ok(open_request("in place of the oldest"));
    rpc_ok(close_request(closed.id(), closed.epoch()));
    rpc_ok(open_request("in place of the closed one"));
    EXPECT_EQ(rpc_ok(query_request("idle", 0, 0)).id(), idle.id());
    rpc_ok(open_request("in place of the idle one"));
    EXPECT_EQ(rpc_ok(query_request("idle", 0, 0)).id(), 0u);
}

// Retries of an evicted producer are rejected, so the outcome of its batches would remain unknown (H9).
TEST_F(ProducerRequestsTest, LeaderClockJumpDoesNotMakeProducersIdle) {
    harness.options.state_limits.producers_max = 1;
    harness.options.state_limits.producer_idle_ms = 600'000;
    lead();
    append(rpc_ok(open_request("job")), 1);
    harness.clock.set_wall_offset(harness.kernel.now(), 3'600'000);
    EXPECT_EQ(rpc_error(open_request("other")), Errc::unavailable);
    harness.run_for(seconds(5));
    EXPECT_EQ(rpc_error(open_request("other")), Errc::unavailable) << "after the leader has logged the jump";
}

TEST_F(ProducerRequestsTest, ProducersBecomeIdleWhileLogTimeStandsStill) {
    harness.options.state_limits.producers_max = 2;
    harness.options.state_limits.producer_idle_ms = 5000;
    lead();
    harness.clock.set_wall_offset(harness.kernel.now(), -3'600'000);
    harness.run_for(seconds(10));
    const pb::ProducerResponse busy = rpc_ok(open_request("busy")), idle = rpc_ok(open_request("idle"));
    harness.run_for(seconds(4));
    EXPECT_EQ(rpc_error(open_request("third")), Errc::unavailable) << "no producer is idle";
    append(busy, 1);
    harness.run_for(seconds(4));
    rpc_ok(open_request("third"));
    EXPECT_EQ(rpc_ok(query_request("", idle.id(), 0)).id(), 0u);
    EXPECT_EQ(rpc_error(open_request("fourth")), Errc::unavailable) << "the append was a use";
}

// A retry with the old id is rejected, but the record count and sequence number are kept under the name.
TEST_F(ProducerRequestsTest, EvictedProducerResumesByName) {
    harness.options.state_limits.producers_max = 1;
    harness.options.state_limits.producer_idle_ms = 1000;
    harness.options.state_limits.evicted_max = 1;
    lead();
    pb::ProducerResponse job = rpc_ok(open_request("job"));
    append(job, 1);
    append(job, 2);
    const uint64_t last = rpc_ok(query_request("job", 0, 2)).sequence().body_checksum();
    EXPECT_NE(last, 0u);
    auto open_after_idle = [&](const std::string& name) {
        harness.run_for(seconds(2));
        return rpc_ok(open_request(name));
    };
    append(open_after_idle("other"), 1);
    pb::ProducerResponse evicted = rpc_ok(query_request("job", 0, 2));
    EXPECT_EQ(evicted.id(), 0u);
    EXPECT_EQ(evicted.records(), 4u);
    EXPECT_EQ(evicted.last_sequence(), 2u);
    EXPECT_EQ(harness.append_and_wait(AppendDraft::of({"a"}).with_producer(job.id(), job.epoch(), 3)).code,
              proto::AppendCode::expired);
    pb::ProducerResponse returned = open_after_idle("job");
    EXPECT_NE(returned.id(), job.id());
    EXPECT_EQ(returned.records(), 4u);
    EXPECT_EQ(returned.last_sequence(), 2u);
    // The checksum of the last batch is kept too, so that a resuming client can detect a different input.
    EXPECT_EQ(rpc_ok(query_request("job", 0, 2)).sequence().body_checksum(), last);
    append(returned, 3);
    // Only one evicted name is kept. Evicting `job` displaces `other`.
    append(open_after_idle("third"), 1);
    EXPECT_TRUE(rpc_ok(query_request("other", 0, 0)).uncertain());
    EXPECT_FALSE(rpc_ok(query_request("new", 0, 0)).uncertain()) << "the filter of dropped names lacks it";
    EXPECT_TRUE(open_after_idle("other").uncertain()) << "its earlier appends are forgotten";
    append(rpc_ok(open_request("other")), 1);
    EXPECT_FALSE(rpc_ok(open_request("other")).uncertain()) << "its history is known after a new append";
}

// A client that keeps registering producers must not lock out other clients.
TEST_F(ProducerRequestsTest, EvictsFromGreedyClientForOtherClient) {
    harness.options.state_limits.producers_max = 40;
    lead();
    pb::ProducerResponse first;
    for (int i = 0; i < 40; ++i) {
        pb::ProducerResponse opened = rpc_ok(open_request("many-" + std::to_string(i)));
        if (i == 0) first = opened;
    }
    EXPECT_EQ(rpc_error(open_request("one more")), Errc::unavailable) << "every producer was recently active";
    EXPECT_NE(harness.node().dump().find("alarm=producers_full"), std::string::npos);
    harness.reconnect_client(
        {.cluster = harness.genesis.cluster_id, .permissions = Permissions::all(), .name = "another"});
    pb::ProducerResponse newcomer = rpc_ok(open_request("mine"));
    EXPECT_EQ(rpc_ok(query_request("", first.id(), 0)).id(), 0u) << "the least recently used is evicted";
    append(newcomer, 1);
    harness.run_for(seconds(61));
    EXPECT_EQ(harness.node().dump().find("alarm=producers_full"), std::string::npos);
}

// The producers of other clients are kept, however long they have been idle.
TEST_F(ProducerRequestsTest, GreedyClientEvictsItsOwnProducersFirst) {
    harness.options.state_limits.producers_max = 40;
    harness.options.state_limits.producer_idle_ms = 5000;
    lead();
    pb::ProducerResponse slow = rpc_ok(open_request("slow"));
    append(slow, 1);
    harness.run_for(seconds(6));
    harness.reconnect_client(
        {.cluster = harness.genesis.cluster_id, .permissions = Permissions::all(), .name = "greedy"});
    for (int i = 0; i < 39; ++i) rpc_ok(open_request("many-" + std::to_string(i)));
    harness.run_for(seconds(6));
    for (int i = 0; i < 30; ++i) rpc_ok(open_request("more-" + std::to_string(i)));
    EXPECT_EQ(rpc_ok(query_request("slow", 0, 0)).id(), slow.id());
}

TEST_F(ProducerRequestsTest, EachCallerOfAGatewayHasItsOwnQuota) {
    harness.options.state_limits.producers_max = 40;
    lead();
    const auto open_for = [](const std::string& caller) {
        pb::Request request = open_request("");
        request.set_caller(caller);
        return request;
    };
    const uint64_t own_id = rpc_ok(open_request("")).id();
    for (int i = 0; i < 39; ++i) rpc_ok(open_for("greedy"));
    EXPECT_EQ(rpc_error(open_for("greedy")), Errc::unavailable);
    rpc_ok(open_for("other"));
    EXPECT_EQ(rpc_ok(query_request("", own_id, 0)).id(), own_id);

    // With TLS, only a gateway can name a caller.
    Principal client{.cluster = harness.genesis.cluster_id, .permissions = Permissions::all(), .name = "n1"};
    harness.reconnect_client(client);
    int opened = 0;
    while (opened < 40 && harness.rpc(open_for(std::to_string(opened))).has_producer()) ++opened;
    EXPECT_LT(opened, 40);
    client.is_gateway = true;
    harness.reconnect_client(client);
    rpc_ok(open_for("other"));
}

// An intruder's batches would take the sequence numbers of the owner's next batches, which then count as retries (P1).
TEST_F(ProducerRequestsTest, OnlyGatewaysMayUseTheProducersOfTheirClients) {
    lead();
    connect_with_append_permission(true);
    const pb::ProducerResponse victims[] = {rpc_ok(proxied_request("job")), rpc_ok(open_request(""))};
    const uint64_t shared = rpc_ok(open_request("shared")).id();
    connect_with_append_permission(false);
    for (const pb::ProducerResponse& victim : victims) {
        EXPECT_EQ(rpc_error(open_request("", victim.id())), Errc::denied);
        EXPECT_EQ(rpc_error(close_request(victim.id(), 1)), Errc::denied);
        EXPECT_EQ(rpc_error(query_request("", victim.id(), 1)), Errc::denied);
        EXPECT_EQ(harness.append_and_wait(AppendDraft::of({"x"}).with_producer(victim.id(), 1, 1)).code,
                  proto::AppendCode::denied);
    }
    EXPECT_EQ(rpc_error(proxied_request("job")), Errc::denied);
    EXPECT_EQ(rpc_error(open_request("__kafka/a")), Errc::bad_input);
    EXPECT_NE(rpc_ok(open_request("job")).id(), victims[0].id());
    EXPECT_EQ(rpc_ok(open_request("shared")).id(), shared);
    connect_with_append_permission(true);
    for (const pb::ProducerResponse& victim : victims) append(victim, 1);
}

TEST_F(ProducerRequestsTest, ProxiedProducersHaveTheirOwnSlotsAndAlarm) {
    harness.options.state_limits.producers_max = harness.options.state_limits.proxied_max = 2;
    lead();
    pb::Request status;
    status.mutable_status();
    const auto has_alarm = [&] {
        const pb::Response response = harness.rpc(status);
        return std::ranges::any_of(response.status().alarms(), [](const std::string& alarm) {
            return alarm.find("kafka_producers") != alarm.npos;
        });
    };
    for (const char* name : {"a", "b"}) rpc_ok(open_request(name));
    EXPECT_FALSE(has_alarm());
    for (const char* name : {"a", "b"}) EXPECT_EQ(rpc_ok(proxied_request(name)).epoch(), 1u);
    EXPECT_EQ(rpc_error(proxied_request("c")), Errc::conflict);
    EXPECT_TRUE(has_alarm());
    harness.run_for(seconds(11));
    for (const char* name : {"c", "d"}) rpc_ok(open_request(name));
    EXPECT_EQ(rpc_ok(proxied_request("a")).epoch(), 2u);
    harness.run_for(seconds(285));
    EXPECT_EQ(rpc_error(proxied_request("c")), Errc::conflict);
    harness.run_for(seconds(6));
    EXPECT_FALSE(has_alarm());
    rpc_ok(proxied_request("c"));
    EXPECT_EQ(rpc_ok(proxied_request("a")).epoch(), 3u);
}

TEST_F(ProducerRequestsTest, RetryOfAProxiedProducerIsIdentifiedByItsTag) {
    lead();
    const uint64_t id = rpc_ok(proxied_request("job")).id();
    const auto send = [&](const char* text, uint64_t sequence, uint32_t tag) {
        return harness.append_and_wait(AppendDraft::of({text}).with_producer(id, 1, proto::tag_sequence(sequence, tag)))
            .code;
    };
    EXPECT_EQ(send("a", 1, UINT32_MAX), proto::AppendCode::committed);
    EXPECT_EQ(send("b", 2, 7), proto::AppendCode::committed);
    EXPECT_EQ(send("c", 1, UINT32_MAX), proto::AppendCode::repeated);
    EXPECT_EQ(send("b", 2, 8), proto::AppendCode::sequence_reused);
    EXPECT_EQ(rpc_ok(query_request("", id, 2)).sequence().body_checksum(), 7u);
    const uint64_t wrap = uint64_t{1} << 32;
    EXPECT_EQ(proto::untag_sequence(proto::tag_sequence(wrap, 7), wrap - 1), wrap);
    EXPECT_EQ(proto::untag_sequence(proto::tag_sequence(wrap - 1, 7), wrap + 1), wrap - 1);
}

TEST_F(ProducerRequestsTest, QueryReturnsEarlierSequences) {
    lead();
    pb::ProducerResponse job = rpc_ok(open_request("job"));
    for (uint64_t i = 1; i <= 4; ++i) append(job, i);
    pb::Request request = query_request("job", 0, 3);
    request.mutable_query_producer()->set_before(9);
    pb::ProducerResponse info = rpc_ok(request);
    EXPECT_EQ(info.sequence().lsn_first(), 5u);
    ASSERT_EQ(info.before_size(), 2);
    EXPECT_EQ(info.before(0).lsn_first(), 3u);
    EXPECT_EQ(info.before(1).lsn_first(), 1u);
}

TEST_F(ProducerRequestsTest, FullDiskRejectsRegistration) {
    lead();
    for (uint64_t id : {2, 3})
        harness.peer(id).trailer_flags = proto::kTrailerDiskFull;  // prevents a leadership transfer
    harness.run_for(milliseconds(300));
    harness.storage.set_free_bytes(400u << 10);
    EXPECT_EQ(rpc_error(open_request("job")), Errc::unavailable);
    harness.storage.set_capacity(UINT64_MAX);
    EXPECT_EQ(rpc_error(open_request("job")), Errc::unavailable) << "the followers are still full";
    harness.peer(2).trailer_flags = 0;
    harness.run_for(milliseconds(300));
    EXPECT_EQ(rpc_ok(open_request("job")).epoch(), 1u);
}

// The open request is in the old leader's log and may still commit. The query had no effect.
TEST_F(ProducerRequestsTest, LostLeadershipMakesOpenUnknownAndQueryUnavailable) {
    lead();
    for (uint64_t id : {2, 3}) harness.peer(id).mute = true;
    uint32_t opened = harness.send_request(open_request("job")),
             queried = harness.send_request(query_request("job", 0, 1));
    ASSERT_TRUE(harness.run_until([&] { return harness.responses.control.size() == 2; }));
    EXPECT_EQ(static_cast<Errc>(harness.responses.control[opened].error().code()), Errc::unknown);
    EXPECT_EQ(static_cast<Errc>(harness.responses.control[queried].error().code()), Errc::unavailable);
}

// The retry would otherwise be taken for a duplicate of a batch that is no longer in the log.
TEST_F(ProducerRequestsTest, ReelectedLeaderForgetsItsOverwrittenBatch) {
    lead();
    const pb::ProducerResponse producer = rpc_ok(open_request("job"));
    const LogPoint common_end = harness.node().log_end();
    for (uint64_t id : {2, 3}) harness.peer(id).acks_upto = common_end.index;
    for (uint64_t sequence = 1; sequence <= 5; ++sequence)
        harness.send_append(AppendDraft::of({"a", "b"}).with_producer(producer.id(), producer.epoch(), sequence));
    ASSERT_TRUE(harness.run_until([&] { return harness.node().core().last() == common_end.index + 5; }));
    ScriptedLog other_log(common_end);
    const Term term = harness.node().core().term() + 1;
    const AppendDraft other = AppendDraft::of({"other"});
    other_log.buffer.append(other.header, other.body, term, common_end.timestamp_ms);
    harness.send_append_as(harness.peer(2), {term, common_end.id(), other_log.last(), Index{}, 1}, 1,
                           other_log.bytes(other_log.last(), other_log.last()));
    ASSERT_EQ(harness.node().core().last(), other_log.last());
    for (uint64_t id : {2, 3}) harness.peer(id).acks_upto = Index{UINT64_MAX};
    ASSERT_TRUE(harness.wait_for_leadership());
    connect_with_append_permission(false);
    append(producer, 1);
    EXPECT_EQ(harness.node().log_end().lsn_next, common_end.lsn_next + 3);
}

}  // namespace
}  // namespace raftd::sim
