// Tests the leader's answer about an erasure (docs/internals/design.md#erasure-tickets) across elections and obstacles.
#include "tests/simulated/cluster/topic_retention_fixture.h"

namespace raftd::sim {
namespace {

/// Asks the leader about one erasure. No purge comes without a request, and the segments stay until one does.
struct SimErasure : SimTopicRetention {
    pb::EraseRequest erasure_request;
    pb::Erasure erasure;

    SimErasure() : SimTopicRetention(long_log_options()) {}

    pb::Response send_erase(const pb::EraseRequest& params) {
        pb::Request request;
        *request.mutable_erase() = params;
        admin.restart(cluster.committed_addresses());
        admin.send(request);
        run_until([&] { return !admin.is_pending(); });
        return admin.take_response().value();
    }
    /// Starts or repeats the erasure, and returns `done`, `running` or the first obstacle. Checks the disks on `done`.
    std::string ask() {
        erasure = send_erase(erasure_request).retained().erasure();
        *erasure_request.mutable_ticket() = erasure.ticket();
        if (erasure.state() != pb::Erasure::DONE)
            return erasure.obstacles().empty() ? "running"
                                               : erasure.obstacles(0).kind() + " " + erasure.obstacles(0).subject();

        const Index at{erasure.ticket().index()};
        const auto is_covered = [&](Lsn lsn) { return model().is_covered(lsn, erasure_request, at); };
        for (const uint32_t member : cluster.machines()) EXPECT_EQ(files->find_record(member, is_covered), "");
        return "done";
    }
    void await_answer(const std::string& expected) {
        await([&] {
            const std::string answer = ask();
            return answer == expected ? "" : answer;
        });
    }
    /// Waits until the members have completed the purge that the request has caused.
    void await_purge() {
        for (const uint32_t member : cluster.machines())
            run_until([&] { return cluster.node(member)->erased_index() > Index{erasure.ticket().index()}; });
        run_for(seconds(1));
    }
    void compact_with_lag(uint64_t lag_ms, pb::TopicSettings::Cleanup cleanup = pb::TopicSettings::COMPACT) {
        pb::Request request;
        request.mutable_change_settings()->set_topic(raw(topic("t1")));
        request.mutable_change_settings()->mutable_settings()->set_cleanup(cleanup);
        request.mutable_change_settings()->mutable_settings()->set_compaction_lag_ms(lag_ms);
        call(request);
    }
    void change_hold(pb::CursorChange::Op op) {
        pb::Request request;
        request.mutable_change_cursor()->set_op(op);
        request.mutable_change_cursor()->set_name("reader");
        if (op != pb::CursorChange::REMOVE) request.mutable_change_cursor()->set_lsn(1);
        request.mutable_change_cursor()->set_hold(op != pb::CursorChange::REMOVE);
        call(request);
    }
};

// A later plan removes the values from the archives, but only a purge removes them from the segments.
TEST_F(SimErasure, SupersededRecordsNeedAPurgeWhoseOwnPlanRemovesThem) {
    compact_with_lag(3'600'000);
    ask();
    await_purge();
    ASSERT_EQ(ask(), "compaction_lag t1");
    EXPECT_GT(erasure.wait_ms(), 3'000'000u);

    pb::EraseRequest everything = std::exchange(erasure_request, {});
    erasure_request.set_omits_superseded(true);
    await_answer("done");
    erasure_request = {};
    erasure_request.set_topic(raw(topic("t2")));
    await_answer("done");

    compact_with_lag(0);
    run_until([&] { return plan().find(topic("t1"))->compact_before != Lsn{}; }, seconds(120));
    await_round({1, 2, 3});
    erasure_request = everything;
    ASSERT_EQ(ask(), "running");
    await_answer("done");
}

TEST_F(SimErasure, NewLeaderDoesNotTrustAPurgeWhosePlanItHasNotSeen) {
    compact_with_lag(3'600'000);
    ask();
    await_purge();
    const uint32_t old_leader = leader();
    cluster.kill(old_leader);
    cluster.start_in(old_leader, seconds(5));
    run_for(seconds(10));
    EXPECT_EQ(ask(), "compaction_lag t1");
}

TEST_F(SimErasure, EndOfCompactionDoesNotCompleteAnErasure) {
    compact_with_lag(3'600'000);
    ask();
    await_purge();
    compact_with_lag(0, pb::TopicSettings::DELETE);
    erase();
    run_for(seconds(10));
    EXPECT_EQ(ask(), "compaction_off t1");

    erasure_request = {};
    await_answer("done");
}

TEST_F(SimErasure, TicketRepeatsTheRequestOnlyWhenTheObstacleHasGone) {
    change_hold(pb::CursorChange::SET);
    delete_topic("t2");
    ASSERT_EQ(ask(), "hold reader");
    await_purge();
    const Index requested = state(leader()).cleaning().erasure().erase_requested;
    ASSERT_EQ(ask(), "hold reader");
    EXPECT_EQ(state(leader()).cleaning().erasure().erase_requested, requested);

    change_hold(pb::CursorChange::REMOVE);
    ASSERT_EQ(ask(), "running");
    EXPECT_GT(state(leader()).cleaning().erasure().erase_requested, requested);
    await_answer("done");
}

// The second time, the member has reported the purge, but it may return with other files.
TEST_F(SimErasure, EveryMemberMustReportOnItsCurrentConnection) {
    cluster.auto_restart = false;
    delete_topic("t2");
    for (int time = 0; time < 2; ++time) {
        const uint32_t down = follower();
        cluster.kill(down);
        run_for(seconds(1));
        ask();
        run_for(seconds(10));
        ASSERT_EQ(ask(), "member_down " + Cluster::name_of(down));
        cluster.start(down);
        await_answer("done");
    }
}

TEST_F(SimErasure, LaterRequestsDoNotStarveATicket) {
    cluster.disk(follower()).archive_delay = milliseconds(100);
    delete_topic("t2");
    writer->set_appending(true);
    await([&] {
        erase();
        return ask() == "done" ? "" : "the erasure is not done";
    });
}

TEST_F(SimErasure, ForeignAndInventedTicketsAreRefused) {
    delete_topic("t2");
    await_answer("done");

    pb::EraseRequest foreign = erasure_request, future = erasure_request, beyond_end = erasure_request;
    foreign.mutable_ticket()->mutable_cluster_id()->set_low(1);
    future.mutable_ticket()->set_index(raw(model().committed()) + 1);
    beyond_end.mutable_ticket()->set_before(UINT64_MAX);
    EXPECT_EQ(static_cast<Reason>(send_erase(foreign).error().reason()), Reason::wrong_cluster);
    EXPECT_EQ(static_cast<Errc>(send_erase(future).error().code()), Errc::bad_input);
    EXPECT_EQ(static_cast<Errc>(send_erase(beyond_end).error().code()), Errc::bad_input);
}

}  // namespace
}  // namespace raftd::sim
