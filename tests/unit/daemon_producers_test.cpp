// Requests that open, close and ask about producers, as a leader answers them (docs/protocol.md, Producers).
#include <gtest/gtest.h>

#include "tests/support/stage.h"

namespace raftd::sim {
namespace {

struct ProducersTest : testing::Test {
    Stage stage;

    void lead() {
        stage.start();
        ASSERT_TRUE(stage.lead());
    }
    static pb::Request open(const std::string& name, uint64_t id = 0, uint32_t epoch = 0) {
        pb::Request request;
        request.mutable_open_producer()->set_name(name);
        request.mutable_open_producer()->set_id(id);
        request.mutable_open_producer()->set_epoch(epoch);
        return request;
    }
    static pb::Request close(uint64_t id, uint32_t epoch) {
        pb::Request request;
        request.mutable_close_producer()->set_id(id);
        request.mutable_close_producer()->set_epoch(epoch);
        return request;
    }
    static pb::Request query(const std::string& name, uint64_t id, uint64_t sequence) {
        pb::Request request;
        request.mutable_query_producer()->set_name(name);
        request.mutable_query_producer()->set_id(id);
        request.mutable_query_producer()->set_sequence(sequence);
        return request;
    }
    pb::ProducerAnswer answered(const pb::Request& request) {
        pb::Answer answer = stage.asked(request);
        EXPECT_TRUE(answer.has_producer()) << answer.error().what();
        return answer.producer();
    }
    Errc refused(const pb::Request& request) {
        pb::Answer answer = stage.asked(request);
        EXPECT_TRUE(answer.has_error());
        return static_cast<Errc>(answer.error().code());
    }
    void append(const pb::ProducerAnswer& producer, uint64_t sequence) {
        Draft draft = Draft::of({"a", "b"}).numbered(producer.id(), producer.epoch(), sequence);
        ASSERT_EQ(stage.appended(draft).code, proto::AppendCode::committed);
    }
};

TEST_F(ProducersTest, OpeningAgainTellsTheTruthAboutAllBefore) {
    lead();
    pb::ProducerAnswer first = answered(open("job"));
    EXPECT_EQ(first.epoch(), 1u);
    EXPECT_EQ(first.last_sequence(), 0u);
    append(first, 1);
    append(first, 2);
    pb::ProducerAnswer again = answered(open("job"));
    EXPECT_EQ(again.id(), first.id());
    EXPECT_EQ(again.epoch(), 2u);
    EXPECT_EQ(again.last_sequence(), 2u);
    EXPECT_EQ(again.records(), 4u);
    // By id and epoch: only who has the newest one opens it again.
    pb::ProducerAnswer fenced = answered(open("", first.id(), 1));
    EXPECT_TRUE(fenced.fenced());
    EXPECT_EQ(fenced.epoch(), 2u);
    EXPECT_EQ(answered(open("", first.id(), 2)).epoch(), 3u);
    // Without a name each is another one.
    EXPECT_NE(answered(open("")).id(), answered(open("")).id());
}

TEST_F(ProducersTest, WhatMakesNoSenseIsRefused) {
    lead();
    EXPECT_EQ(refused(open(std::string(129, 'x'))), Errc::bad_input);
    EXPECT_EQ(refused(open("", 77, 1)), Errc::not_found);
    EXPECT_EQ(refused(open("", 77)), Errc::not_found);
    EXPECT_EQ(refused(close(0, 1)), Errc::bad_input);
    EXPECT_EQ(refused(close(77, 1)), Errc::not_found);
    pb::ProducerAnswer job = answered(open("job"));
    EXPECT_EQ(refused(close(job.id(), job.epoch() + 1)), Errc::not_found);
    answered(close(job.id(), job.epoch()));
    EXPECT_EQ(answered(query("job", 0, 0)).id(), 0u);
    EXPECT_EQ(answered(query("", job.id(), 0)).id(), 0u);
}

TEST_F(ProducersTest, ASequenceIsRemembered) {
    lead();
    pb::ProducerAnswer job = answered(open("job"));
    append(job, 1);
    append(job, 2);
    pb::ProducerAnswer second = answered(query("job", 0, 2));
    ASSERT_TRUE(second.has_sequence());
    EXPECT_EQ(second.sequence().lsn_first(), 3u);
    EXPECT_EQ(second.sequence().record_count(), 2u);
    EXPECT_FALSE(answered(query("", job.id(), 3)).has_sequence());
}

TEST_F(ProducersTest, WhoDoesNotLeadNamesTheLeader) {
    for (uint64_t id : {2, 3}) stage.peer(id).grants = false;
    stage.start();
    stage.send_append_as(stage.peer(3), {Term{9}, {Term{}, Index{}}, Index{}, Index{}, 1}, 0, {});
    for (const pb::Request& request : {open("job"), close(1, 1), query("job", 0, 1)}) {
        pb::Answer answer = stage.asked(request);
        EXPECT_EQ(static_cast<Errc>(answer.error().code()), Errc::unavailable);
        EXPECT_EQ(answer.error().leader(), 3u);
    }
}

TEST_F(ProducersTest, TheLongestIdleMakesRoomByTheLogsTime) {
    stage.options.state_limits.producers_max = 2;
    stage.options.state_limits.producer_idle_ms = 5000;
    lead();
    pb::ProducerAnswer idle = answered(open("idle")), busy = answered(open("busy"));
    EXPECT_EQ(refused(open("third")), Errc::unavailable) << "nobody is idle";
    stage.run_for(seconds(4));
    append(busy, 1);
    stage.run_for(seconds(2));
    answered(open("third"));
    EXPECT_EQ(answered(query("", idle.id(), 0)).id(), 0u);
    EXPECT_EQ(answered(query("busy", 0, 0)).last_sequence(), 1u);
}

// The leader keeps a list of the idle ones from one opening to the next.
TEST_F(ProducersTest, AnIdleOneThatWasClosedSinceIsPassedOver) {
    stage.options.state_limits.producers_max = 3;
    stage.options.state_limits.producer_idle_ms = 5000;
    lead();
    answered(open("oldest"));
    const pb::ProducerAnswer closed = answered(open("closed")), idle = answered(open("idle"));
    stage.run_for(seconds(6));
    answered(open("in place of the oldest"));
    answered(close(closed.id(), closed.epoch()));
    answered(open("in place of the closed one"));
    EXPECT_EQ(answered(query("idle", 0, 0)).id(), idle.id());
    answered(open("in place of the idle one"));
    EXPECT_EQ(answered(query("idle", 0, 0)).id(), 0u);
}

// Their retries would be refused, and what became of their batches would stay unknown (H9).
TEST_F(ProducersTest, AJumpOfTheLeadersClockMakesNobodyIdle) {
    stage.options.state_limits.producers_max = 1;
    stage.options.state_limits.producer_idle_ms = 600'000;
    lead();
    append(answered(open("job")), 1);
    stage.clock.set_wall(stage.kernel.now(), 3'600'000);
    EXPECT_EQ(refused(open("other")), Errc::unavailable);
}

// A retry under the old id is refused, and under the name all of it is still counted.
TEST_F(ProducersTest, WhoComesBackUnderItsNameGoesOnWhereItWas) {
    stage.options.state_limits.producers_max = 1;
    stage.options.state_limits.producer_idle_ms = 1000;
    stage.options.state_limits.names_max = 1;
    lead();
    pb::ProducerAnswer job = answered(open("job"));
    append(job, 1);
    append(job, 2);
    const uint64_t last = answered(query("job", 0, 2)).sequence().body_checksum();
    EXPECT_NE(last, 0u);
    auto other = [&](const std::string& name) {
        stage.run_for(seconds(2));
        return answered(open(name));
    };
    append(other("other"), 1);
    pb::ProducerAnswer gone = answered(query("job", 0, 2));
    EXPECT_EQ(gone.id(), 0u);
    EXPECT_EQ(gone.records(), 4u);
    EXPECT_EQ(gone.last_sequence(), 2u);
    EXPECT_EQ(stage.appended(Draft::of({"a"}).numbered(job.id(), job.epoch(), 3)).code,
              proto::AppendCode::expired);
    pb::ProducerAnswer back = other("job");
    EXPECT_NE(back.id(), job.id());
    EXPECT_EQ(back.records(), 4u);
    EXPECT_EQ(back.last_sequence(), 2u);
    // What the last batch was, too: by that another input isn't taken for the one that is in.
    EXPECT_EQ(answered(query("job", 0, 2)).sequence().body_checksum(), last);
    append(back, 3);
    // `other` is the one name that is remembered; with `job` there are two.
    append(other("third"), 1);
    EXPECT_TRUE(answered(query("other", 0, 0)).unsure());
    EXPECT_TRUE(other("other").unsure()) << "it did append, and that is forgotten";
    append(answered(open("other")), 1);
    EXPECT_FALSE(answered(open("other")).unsure()) << "from here on its records are counted";
}

// One client that registers without end takes nobody else's place.
TEST_F(ProducersTest, AClientWithManyMakesRoomForOthers) {
    stage.options.state_limits.producers_max = 40;
    lead();
    pb::ProducerAnswer first;
    for (int i = 0; i < 40; ++i) {
        pb::ProducerAnswer one = answered(open("many-" + std::to_string(i)));
        if (i == 0) first = one;
    }
    EXPECT_EQ(refused(open("one more")), Errc::unavailable) << "all were used just now";
    EXPECT_NE(stage.node().dump().find("alarm=producers_full"), std::string::npos);
    stage.be_client({.cluster = stage.manifest.cluster_id, .rights = Rights::all(), .name = "another"});
    pb::ProducerAnswer mine = answered(open("mine"));
    EXPECT_EQ(answered(query("", first.id(), 0)).id(), 0u) << "it was unused for the longest time";
    append(mine, 1);
    stage.run_for(seconds(61));
    EXPECT_EQ(stage.node().dump().find("alarm=producers_full"), std::string::npos);
}

// Before it costs anybody else's, however idle that is.
TEST_F(ProducersTest, WhoHasManyGivesUpItsOwnFirst) {
    stage.options.state_limits.producers_max = 40;
    stage.options.state_limits.producer_idle_ms = 5000;
    lead();
    pb::ProducerAnswer slow = answered(open("slow"));
    append(slow, 1);
    stage.run_for(seconds(6));
    stage.be_client({.cluster = stage.manifest.cluster_id, .rights = Rights::all(), .name = "greedy"});
    for (int i = 0; i < 39; ++i) answered(open("many-" + std::to_string(i)));
    stage.run_for(seconds(6));
    for (int i = 0; i < 30; ++i) answered(open("more-" + std::to_string(i)));
    EXPECT_EQ(answered(query("slow", 0, 0)).id(), slow.id());
}

TEST_F(ProducersTest, EachCallerOfAGatewayHasItsOwnQuota) {
    stage.options.state_limits.producers_max = 40;
    lead();
    const auto open_for = [](const std::string& caller) {
        pb::Request request = open("");
        request.set_caller(caller);
        return request;
    };
    const uint64_t own = answered(open("")).id();
    for (int i = 0; i < 39; ++i) answered(open_for("greedy"));
    EXPECT_EQ(refused(open_for("greedy")), Errc::unavailable);
    answered(open_for("other"));
    EXPECT_EQ(answered(query("", own, 0)).id(), own);

    // With TLS, only a gateway can name a caller.
    Certified client{.cluster = stage.manifest.cluster_id, .rights = Rights::all(), .name = "n1"};
    stage.be_client(client);
    int opened = 0;
    while (opened < 40 && stage.asked(open_for(std::to_string(opened))).has_producer()) ++opened;
    EXPECT_LT(opened, 40);
    client.is_gateway = true;
    stage.be_client(client);
    answered(open_for("other"));
}

TEST_F(ProducersTest, SeveralSequencesAreToldAtOnce) {
    lead();
    pb::ProducerAnswer job = answered(open("job"));
    for (uint64_t i = 1; i <= 4; ++i) append(job, i);
    pb::Request request = query("job", 0, 3);
    request.mutable_query_producer()->set_before(9);
    pb::ProducerAnswer found = answered(request);
    EXPECT_EQ(found.sequence().lsn_first(), 5u);
    ASSERT_EQ(found.before_size(), 2);
    EXPECT_EQ(found.before(0).lsn_first(), 3u);
    EXPECT_EQ(found.before(1).lsn_first(), 1u);
}

TEST_F(ProducersTest, AFullDiskRegistersNobody) {
    lead();
    for (uint64_t id : {2, 3}) stage.peer(id).flags = proto::kTrailerFull;  // else it hands over
    stage.run_for(milliseconds(300));
    stage.storage.set_room(400u << 10);
    EXPECT_EQ(refused(open("job")), Errc::unavailable);
    stage.storage.set_capacity(UINT64_MAX);
    EXPECT_EQ(answered(open("job")).epoch(), 1u);
}

// What is in the log of a leader that goes may happen yet; what was only asked didn't.
TEST_F(ProducersTest, LostLeadershipIsToldApart) {
    lead();
    for (uint64_t id : {2, 3}) stage.peer(id).mute = true;
    uint32_t opened = stage.ask(open("job")), asked = stage.ask(query("job", 0, 1));
    ASSERT_TRUE(stage.until([&] { return stage.heard.answers.size() == 2; }));
    EXPECT_EQ(static_cast<Errc>(stage.heard.answers[opened].error().code()), Errc::unknown);
    EXPECT_EQ(static_cast<Errc>(stage.heard.answers[asked].error().code()), Errc::unavailable);
}

}  // namespace
}  // namespace raftd::sim
