// Tests how the cluster's state, counts and members are derived from the members' status responses.
#include "cli/cluster/observe.h"

#include <gtest/gtest.h>
#include "view/diagnosis.h"

namespace raftd::cli {
namespace {

conf::ClusterSpec three_member_spec() {
    conf::ClusterSpec spec;
    spec.name = "demo";
    for (uint64_t id = 1; id <= 3; ++id)
        spec.members.push_back({NodeId{id}, "n" + std::to_string(id), "127.0.0.1:710" + std::to_string(id),
                                "127.0.0.1:720" + std::to_string(id), false, 0, ""});
    return spec;
}

MemberResponse status_from(uint64_t id, const char* role, uint64_t term) {
    MemberResponse response;
    response.endpoint = "127.0.0.1:720" + std::to_string(id);
    pb::Status& status = *response.response.emplace().mutable_status();
    status.set_cluster_name("demo");
    status.set_node_id(id);
    status.set_name("n" + std::to_string(id));
    status.set_role(role);
    status.set_term(term);
    status.set_uptime_ms(60'000);
    status.set_first_lsn(1);
    status.set_commit_lsn(5);
    status.set_last_lsn(5);
    status.set_last_index(7);
    status.set_has_committed_in_term(std::string_view(role) == "leader");
    for (auto set : {&pb::Status::set_commit_index, &pb::Status::set_applied_index, &pb::Status::set_durable_index})
        (status.*set)(7);
    for (const auto& member : three_member_spec().members) {
        if (std::string_view(role) == "leader" && raw(member.id) != id) {
            pb::FollowerStatus& follower = *status.add_followers();
            follower.set_id(raw(member.id));
            follower.set_connected(true);
            follower.set_match_lsn(5);
            follower.set_match_index(7);
        }
        pb::MemberInfo& info = *status.add_members();
        info.set_id(raw(member.id));
        info.set_name(member.name);
        info.set_peer(member.peer);
        info.set_client(member.client);
        info.set_voter(true);
        status.add_voters(raw(member.id));
    }
    return response;
}
MemberResponse failure_from(uint64_t id, const char* failure) {
    MemberResponse response;
    response.endpoint = "127.0.0.1:720" + std::to_string(id);
    response.failure = failure;
    return response;
}

// A snapshot can fill the leader's link, so that the leader's status does not arrive for longer than a wait's timeout.
TEST(CatchUpMeter, SeesADownloadAdvanceWhileTheLeaderDoesNotRespond) {
    CatchUpMeter meter;
    const auto measure = [&meter](uint64_t steps_of_n2, uint64_t steps_of_n3) {
        MemberResponse current = status_from(2, "follower", 2), installing = status_from(3, "follower", 2);
        (*current.response->mutable_status()->mutable_counters())["transfer_steps"] = steps_of_n2;
        (*installing.response->mutable_status()->mutable_counters())["transfer_steps"] = steps_of_n3;
        installing.response->mutable_status()->mutable_install();
        return meter.measure(
            view::build_cluster_view({failure_from(1, "timed out"), current, installing}, three_member_spec()));
    };
    const uint64_t before = measure(1, 1);
    EXPECT_EQ(measure(2, 1), before);
    EXPECT_NE(measure(2, 2), before);
}

// The leader keeps probing a member whose disk is full, and a download that has failed is repeated.
TEST(CatchUpMeter, IgnoresBytesThatAMemberCannotStore) {
    std::vector responses{status_from(1, "leader", 2), status_from(2, "follower", 2), status_from(3, "follower", 2)};
    pb::Status& stuck = *responses[2].response->mutable_status();
    CatchUpMeter meter;
    uint64_t steps = 0;
    const auto advances = [&] {
        ++(*stuck.mutable_counters())["transfer_steps"];
        const uint64_t before = std::exchange(steps, meter.measure(build_cluster_view(responses, three_member_spec())));
        return steps != before;
    };
    advances();
    EXPECT_TRUE(advances());
    stuck.add_alarms("disk_full");
    EXPECT_FALSE(advances());

    stuck.clear_alarms();
    stuck.mutable_install()->set_why("the source has closed the connection");
    for (const auto& [bytes, is_new] : {std::pair{100u, true}, {0u, false}, {100u, false}, {200u, true}}) {
        stuck.mutable_install()->set_bytes(bytes);
        EXPECT_EQ(advances(), is_new) << bytes;
    }
}

TEST(ClusterView, ReportsDataSizeAndLinksAsJson) {
    MemberResponse leader = status_from(1, "leader", 2);
    pb::Status& status = *leader.response->mutable_status();
    status.set_data_bytes(265);
    for (uint64_t id : {2u, 3u}) {
        pb::LinkStatus& link = *status.add_links();
        link.set_id(id);
        link.set_connected(id == 2);
    }
    // n2 does not report the size.
    const std::string json =
        view::to_json(view::build_cluster_view({leader, status_from(2, "follower", 2), failure_from(3, "timed out")},
                                               three_member_spec()))
            .text();
    for (const char* part : {R"("data_bytes":265,"config")", R"("connected_to":["n2"],"data_bytes":265)",
                             R"("connected_to":[],"data_bytes":null)", R"("connected_to":null,"data_bytes":null)"})
        EXPECT_NE(json.find(part), std::string::npos) << part << " is missing from " << json;
}

TEST(ClusterView, IsHealthyWhenAllMembersRespond) {
    ClusterView view =
        build_cluster_view({status_from(1, "follower", 2), status_from(2, "leader", 2), status_from(3, "follower", 2)},
                           three_member_spec());
    EXPECT_EQ(view.state, ClusterState::healthy);
    EXPECT_EQ(format_summary(view), "demo is healthy: leader n2 (term 2), 3 of 3 members up, 5 records");
}

// A new leader knows the commit index only after it commits an entry of its own term. Until then, its first
// LSN may exceed its commit LSN, and a record count would underflow.
TEST(ClusterView, CountsRecordsAfterLeaderCommitsInItsTerm) {
    MemberResponse leader = status_from(1, "leader", 3);
    pb::Status& status = *leader.response->mutable_status();
    auto view = [&] {
        return build_cluster_view({leader, status_from(2, "follower", 3), status_from(3, "follower", 3)},
                                  three_member_spec());
    };
    status.set_first_lsn(4990);
    status.set_commit_lsn(0);
    status.set_has_committed_in_term(false);
    EXPECT_EQ(format_summary(view()),
              "demo is degraded: leader n1 (term 3), 3 of 3 members up; appends are refused: leader n1 has "
              "not committed an entry in its term yet");
    EXPECT_NE(to_json(view()).text().find("\"first_lsn\":null,\"commit_lsn\":null"), std::string::npos);
    status.set_has_committed_in_term(true);
    EXPECT_EQ(format_summary(view()), "demo is healthy: leader n1 (term 3), 3 of 3 members up, 0 records");
    status.set_commit_lsn(5000);
    EXPECT_EQ(format_summary(view()), "demo is healthy: leader n1 (term 3), 3 of 3 members up, 11 records");
}

/// Returns a view of three running members with `alarms`. Leader n1 refuses appends for the reason `refused`.
ClusterView view_with_alarms(const char* refused, const std::vector<std::vector<std::string>>& alarms) {
    std::vector<MemberResponse> responses = {status_from(1, "leader", 3), status_from(2, "follower", 3),
                                             status_from(3, "follower", 3)};
    responses[0].response->mutable_status()->set_appends_refused(refused);
    for (size_t i = 0; i < alarms.size(); ++i)
        for (const std::string& alarm : alarms[i]) responses[i].response->mutable_status()->add_alarms(alarm);
    return build_cluster_view(responses, three_member_spec());
}

TEST(ClusterView, IsHealthyOnlyIfAppendsAreAcceptedAndAllCanWrite) {
    struct Case {
        const char* refused;
        std::vector<std::vector<std::string>> alarms;
        ClusterState state;
        const char* expected_suffix;
    };
    using enum ClusterState;
    for (const Case& test_case : std::vector<Case>{
             {"", {{"clock_skew member=n2"}, {}, {"retention_held cursor=a"}}, healthy, "5 records"},
             {"", {{}, {"corrupt wal/1"}}, degraded, "5 records; n2 has a corrupt file"},
             {"", {{}, {}, {"snapshot"}}, degraded, "so its log keeps growing"},
             {"disk_full",
              {{"disk_full"}, {"disk_full"}, {"disk_full"}},
              degraded,
              "; appends are refused: not enough disk space on n1, n2, n3"},
             {"disk_full", {{}, {"disk_full"}, {"disk_full"}}, degraded, "not enough disk space on n2, n3"},
             {"disk_full", {{"disk_full no_inodes"}}, degraded, "; appends are refused: no free inodes on n1"},
             {"disk_stalled", {{"disk_stalled"}}, degraded, "refused: disk writes are stalled on n1"},
             {"log_removed", {{"log_removed"}}, degraded, "refused: the log is missing on n1"},
             {"stopping", {}, degraded, "refused: n1 is transferring leadership"},
             {"transfer", {}, degraded, "refused: n1 is transferring leadership"},
             {"", {{}, {}, {"disk_stalled"}}, degraded, "5 records; disk writes are stalled on n3"},
             {"", {{}, {"log_removed"}}, degraded, "5 records; the log is missing on n2"},
         }) {
        const ClusterView view = view_with_alarms(test_case.refused, test_case.alarms);
        EXPECT_EQ(view.state, test_case.state) << test_case.expected_suffix;
        EXPECT_TRUE(format_summary(view).ends_with(test_case.expected_suffix)) << format_summary(view);
    }
}

// Merging the endpoints of two clusters into one view would advise the operator to stop a live voter.
TEST(ClusterView, UsesClusterOfFirstResponse) {
    std::vector<MemberResponse> responses = {status_from(1, "leader", 3), status_from(2, "leader", 9)};
    responses[1].response->mutable_status()->mutable_cluster_id()->set_high(77);
    responses[1].response->mutable_status()->set_cluster_name("other");
    const ClusterView view = build_cluster_view(responses, std::nullopt);
    ASSERT_NE(view.leader, nullptr);
    EXPECT_EQ(view.leader->name, "n1");
    EXPECT_TRUE(view.non_members.empty());
    ASSERT_EQ(view.failed_endpoints.size(), 1u);
    EXPECT_EQ(view.failed_endpoints[0].result, "belongs to another cluster (other)");
}

// The leader still accepts appends, but it cannot commit them.
TEST(ClusterView, ReportsLeaderWithoutMajority) {
    MemberResponse leader = status_from(1, "leader", 2);
    for (int i : {0, 1}) leader.response->mutable_status()->mutable_followers(i)->set_connected(false);
    ClusterView view =
        build_cluster_view({leader, status_from(2, "follower", 2), status_from(3, "follower", 2)}, three_member_spec());
    EXPECT_EQ(view.refusal_name, "no_majority");
    // A joint configuration needs a majority of both the old and the new voters.
    leader = status_from(1, "leader", 2);
    leader.response->mutable_status()->set_config_joint(true);
    for (uint64_t id : {4, 5}) leader.response->mutable_status()->add_next_voters(id);
    view =
        build_cluster_view({leader, status_from(2, "follower", 2), status_from(3, "follower", 2)}, three_member_spec());
    EXPECT_EQ(view.refusal_name, "no_majority");
}

// A removed member that is still running must not count as a member or as a voter.
TEST(ClusterView, ListsRemovedMemberSeparately) {
    MemberResponse removed = status_from(4, "follower", 2);
    removed.response->mutable_status()->set_config_index(3);
    MemberResponse leader = status_from(1, "leader", 2);
    leader.response->mutable_status()->set_config_index(9);
    const ClusterView view = build_cluster_view(
        {leader, status_from(2, "follower", 2), status_from(3, "follower", 2), removed}, three_member_spec());
    EXPECT_EQ(format_summary(view), "demo is healthy: leader n1 (term 2), 3 of 3 members up, 5 records");
    ASSERT_EQ(view.non_members.size(), 1u);
    EXPECT_TRUE(was_removed(view.non_members[0]));
    EXPECT_EQ(view.find("n4"), &view.non_members[0]);
    const std::string json = to_json(view).text();
    EXPECT_NE(json.find("\"voters\":[\"n1\",\"n2\",\"n3\"]"), std::string::npos) << json;
    EXPECT_NE(json.find("\"others\":[{\"id\":4,"), std::string::npos) << json;
}

TEST(ClusterView, ListsBothVoterSetsOfJointConfiguration) {
    MemberResponse leader = status_from(1, "leader", 2);
    pb::Status& status = *leader.response->mutable_status();
    status.set_config_joint(true);
    status.mutable_voters()->RemoveLast();
    for (uint64_t id : {1, 3}) status.add_next_voters(id);
    const std::string json =
        to_json(build_cluster_view({leader, status_from(2, "follower", 2)}, three_member_spec())).text();
    EXPECT_NE(json.find("\"voters\":[\"n1\",\"n2\"],\"next_voters\":[\"n1\",\"n3\"]"), std::string::npos) << json;
}

TEST(ClusterView, IncludesAddressesOfDownMembers) {
    const std::string json =
        to_json(build_cluster_view({status_from(1, "leader", 2), failure_from(2, "x")}, three_member_spec())).text();
    for (const char* address : {"\"peer\":\"127.0.0.1:7102\",\"client\":\"127.0.0.1:7202\"", "127.0.0.1:7101"})
        EXPECT_NE(json.find(address), std::string::npos) << json;
}

// A restarted member does not know the commit index until the leader sends it.
TEST(ClusterView, RestartedFollowerHasUnknownCommitIndex) {
    MemberResponse restarted = status_from(2, "follower", 2);
    restarted.response->mutable_status()->set_commit_index(0);
    EXPECT_FALSE(has_known_commit(restarted.response->status()));
    restarted.response->mutable_status()->set_last_index(0);
    EXPECT_TRUE(has_known_commit(restarted.response->status())) << "the log is empty";
}

TEST(ClusterView, ColorsOnlyUnhealthyStates) {
    auto line = [](const std::vector<MemberResponse>& responses) {
        return format_colored_summary(build_cluster_view(responses, three_member_spec()), true);
    };
    EXPECT_TRUE(line({status_from(1, "leader", 2), failure_from(2, "x"), status_from(3, "follower", 2)})
                    .starts_with("demo is \x1b[33mdegraded\x1b[0m: "));
    EXPECT_TRUE(line({status_from(1, "follower", 2)}).starts_with("demo is \x1b[31munavailable\x1b[0m: "));
    EXPECT_EQ(
        line({status_from(1, "leader", 2), status_from(2, "follower", 2), status_from(3, "follower", 2)}).find('\x1b'),
        std::string::npos);
}

// min_members applies only to the cluster's first election.
TEST(ClusterView, ReportsMembersRequiredForFirstElection) {
    auto new_member = [](uint64_t id, uint64_t last_index) {
        MemberResponse response = status_from(id, "follower", 0);
        response.response->mutable_status()->set_min_members(3);
        response.response->mutable_status()->set_last_index(last_index);
        return response;
    };
    auto sentence = [&](uint64_t last_index) {
        return format_summary(build_cluster_view(
            {new_member(1, last_index), new_member(2, last_index), failure_from(3, "connection refused")},
            three_member_spec()));
    };
    EXPECT_EQ(sentence(0),
              "demo is unavailable: waiting for members (2 of the 3 required for the first election are up)");
    EXPECT_EQ(sentence(1), "demo is unavailable: no leader, 2 of 3 members up");
}

TEST(ClusterView, ReportsMissingMember) {
    ClusterView view = build_cluster_view(
        {status_from(1, "leader", 2), failure_from(2, "connection refused"), status_from(3, "follower", 2)},
        three_member_spec());
    EXPECT_EQ(view.state, ClusterState::degraded);
    EXPECT_EQ(view.members[1].failure, "connection refused");
    EXPECT_EQ(format_summary(view), "demo is degraded: leader n1 (term 2), 2 of 3 members up, 5 records");
    ASSERT_EQ(view.failed_endpoints.size(), 1u);
    EXPECT_EQ(view.failed_endpoints[0].endpoint, "127.0.0.1:7202");
}

// A deposed leader that has not yet seen the new term must not be shown as the leader.
TEST(ClusterView, SelectsLeaderOfNewestTerm) {
    ClusterView view = build_cluster_view(
        {status_from(1, "leader", 3), status_from(2, "leader", 4), status_from(3, "follower", 4)}, three_member_spec());
    ASSERT_NE(view.leader, nullptr);
    EXPECT_EQ(view.leader->name, "n2");
}

TEST(ClusterView, IsUnavailableWithoutLeaderAndUnknownWithoutResponses) {
    ClusterView leaderless = build_cluster_view(
        {status_from(1, "candidate", 9), failure_from(2, "x"), failure_from(3, "x")}, three_member_spec());
    EXPECT_EQ(leaderless.state, ClusterState::unavailable);
    EXPECT_EQ(format_summary(leaderless), "demo is unavailable: no leader, 1 of 3 members up");
    ClusterView unreachable =
        build_cluster_view({failure_from(1, "x"), failure_from(2, "x"), failure_from(3, "x")}, three_member_spec());
    EXPECT_EQ(unreachable.state, ClusterState::unknown);
    EXPECT_EQ(unreachable.members.size(), 3u);
    EXPECT_EQ(format_summary(unreachable), "the status of demo is unknown: no member is responding");
    EXPECT_EQ(cluster_error_code(unreachable), Errc::unreachable);
    MemberResponse rejected = failure_from(1, "certificate required");
    rejected.is_denied = true;
    ClusterView denied = build_cluster_view({rejected}, three_member_spec());
    EXPECT_EQ(format_summary(denied), "the status of demo is unknown: access denied");
    EXPECT_EQ(cluster_error_code(denied), Errc::denied);
}

// A member's admin socket needs no certificate, but the other members still require one. The cluster may be
// healthy, so it must not be reported as unavailable.
TEST(ClusterView, IsUnknownIfPossibleLeaderDeniesAccess) {
    const auto denied_by = [](uint64_t id) {
        MemberResponse response = failure_from(id, "certificate required");
        response.is_denied = true;
        return response;
    };
    MemberResponse follower = status_from(1, "follower", 2);
    follower.response->mutable_status()->set_leader(2);
    const ClusterView with_leader =
        build_cluster_view({follower, denied_by(2), failure_from(3, "x")}, three_member_spec());
    EXPECT_EQ(format_summary(with_leader), "the status of demo is unknown: access denied by n2");
    EXPECT_EQ(cluster_error_code(with_leader), Errc::denied);
    follower.response->mutable_status()->set_leader(0);
    const ClusterView undetermined = build_cluster_view({follower, denied_by(2), denied_by(3)}, three_member_spec());
    EXPECT_EQ(format_summary(undetermined), "the status of demo is unknown: access denied by n2, n3");
    const ClusterView leaderless =
        build_cluster_view({follower, denied_by(2), failure_from(3, "x")}, three_member_spec());
    EXPECT_EQ(format_summary(leaderless), "demo is unavailable: no leader, 1 of 3 members up");
}

// With --endpoint there is no cluster.toml.
TEST(ClusterView, LearnsMembersFromResponse) {
    ClusterView view = build_cluster_view({status_from(2, "leader", 1)}, std::nullopt);
    EXPECT_EQ(view.name, "demo");
    EXPECT_EQ(view.members.size(), 3u);
    EXPECT_EQ(view.state, ClusterState::degraded);
}

// Before a rolling restart, `wait healthy` must not succeed while the leader cannot reach a member.
TEST(ClusterView, IsDegradedWhileMemberIsDisconnectedFromLeader) {
    MemberResponse leader = status_from(1, "leader", 2);
    leader.response->mutable_status()->mutable_followers(0)->set_connected(false);
    ClusterView view =
        build_cluster_view({leader, status_from(2, "follower", 2), status_from(3, "follower", 2)}, three_member_spec());
    EXPECT_EQ(view.state, ClusterState::degraded);
    EXPECT_EQ(view.members[1].failure, "not connected to the leader");
    EXPECT_TRUE(view.members[2].is_connected);
}

// An open connection does not prove that the peer is responsive.
TEST(ClusterView, IsDegradedWhileMemberDoesNotRespondToLeader) {
    MemberResponse leader = status_from(1, "leader", 2);
    leader.response->mutable_status()->set_election_timeout_ms(1000);
    leader.response->mutable_status()->mutable_followers(0)->set_heard_ago_ms(1001);
    ClusterView view =
        build_cluster_view({leader, status_from(2, "follower", 2), status_from(3, "follower", 2)}, three_member_spec());
    EXPECT_EQ(view.state, ClusterState::degraded);
    EXPECT_EQ(view.members[1].failure, "not responding to the leader");
}

TEST(ClusterView, IgnoresTheLeadersContactWithAPreviousProcess) {
    MemberResponse leader = status_from(1, "leader", 2), restarted = status_from(2, "follower", 2),
                   other = status_from(3, "follower", 2);
    leader.response->mutable_status()->set_election_timeout_ms(1000);
    leader.response->mutable_status()->mutable_followers(0)->set_heard_ago_ms(400);
    other.response->mutable_status()->set_leader(1);
    restarted.response->mutable_status()->set_uptime_ms(100);
    const ClusterView view = build_cluster_view({leader, restarted, other}, three_member_spec());
    EXPECT_EQ(view.state, ClusterState::degraded);
    EXPECT_EQ(view.members[1].failure, "not connected to the leader");
    restarted.response->mutable_status()->set_leader(1);
    EXPECT_EQ(build_cluster_view({leader, restarted, other}, three_member_spec()).state, ClusterState::healthy);
}

TEST(ClusterView, AGatewayOnTheLoopbackOfAnotherMachineIsNotChecked) {
    conf::ClusterSpec spec = three_member_spec();
    for (conf::MemberSpec& member : spec.members) member.peer = "10.0.0.2:7101", member.client = "10.0.0.2:7201";
    spec.members[0].http = "127.0.0.1:7301";
    spec.members[1].http = "0.0.0.0:7301";
    spec.members[2].http = "off";
    const view::ConfiguredGateways configured = list_gateways(spec, "/nonexistent", true);
    const std::vector<GatewayView>& gateways = configured.gateways;
    ASSERT_EQ(gateways.size(), 2u);
    EXPECT_EQ(gateways[0].address, "");
    EXPECT_EQ(gateways[1].url, "https://10.0.0.2:7301");
    ClusterView view = build_cluster_view(
        {status_from(1, "leader", 2), status_from(2, "follower", 2), status_from(3, "follower", 2)}, spec);
    add_gateways(view, configured);
    EXPECT_EQ(view.state, ClusterState::healthy);
}

/// Three members on three machines, each with a live broker. n1 is the leader and its gateway is the coordinator.
class GatewayTableView : public testing::Test {
protected:
    GatewayTableView() {
        table().set_coordinator(1);
        for (conf::MemberSpec& member : spec_.members) {
            const std::string host = "10.0.0." + std::to_string(raw(member.id));
            member.peer = host + ":7101";
            member.http = host + ":7301";
            member.data.clear();
            leader().mutable_members(table().gateways_size())->set_peer(member.peer);
            pb::GatewayInfo& added = *table().add_gateways();
            added.set_id(raw(member.id));
            added.set_name(member.name);
            added.set_can_append(true);
            add_listener(added, "default", host);
        }
    }

    static void add_listener(pb::GatewayInfo& gateway, const std::string& name, const std::string& host) {
        pb::KafkaListener& listener = *gateway.add_listeners();
        listener.set_name(name);
        listener.set_host(host);
        listener.set_port(9092);
    }
    pb::Status& leader() { return *leader_.response->mutable_status(); }
    pb::GatewayTable& table() { return *leader().mutable_gateways(); }
    pb::GatewayInfo& row(int id) { return *table().mutable_gateways(id - 1); }
    ClusterView build() const {
        ClusterView view =
            build_cluster_view({leader_, status_from(2, "follower", 2), status_from(3, "follower", 2)}, spec_);
        add_gateways(view, list_gateways(spec_, "/nonexistent", true));
        return view;
    }
    /// Returns the state of the cluster, followed by the cause and the member of each finding.
    std::string report() const {
        const ClusterView view = build();
        std::string text = to_string(view.state);
        for (const view::Finding& finding : view::diagnose(view, {}, 0))
            text += " " + finding.cause + ":" + finding.member;
        return text;
    }

    conf::ClusterSpec spec_ = three_member_spec();
    MemberResponse leader_ = status_from(1, "leader", 2);
};

TEST_F(GatewayTableView, ReportsGatewaysThatAreNotLiveOrNeverRegistered) {
    EXPECT_EQ(report(), "healthy");
    row(2).set_state(pb::GatewayInfo::DISCONNECTED);
    table().mutable_gateways()->RemoveLast();
    EXPECT_EQ(report(), "degraded gateway_down:n2 gateway_down:n3");
    EXPECT_EQ(build().gateways[1].failure, "it lost its connection to the leader");
    EXPECT_EQ(build().gateways[2].failure, "it has never registered with the leader");
}

TEST_F(GatewayTableView, SaysThatAnUnregisteredGatewayIsRunning) {
    table().mutable_gateways()->RemoveLast();
    ClusterView view = build();
    view.gateways[2].health = view::GatewayHealth{};
    view.gateways[2].health->registration = view::kRegistrationPending;
    EXPECT_TRUE(view::diagnose(view, {}, 0).at(0).hint.starts_with("the gateway is running; "));
}

TEST_F(GatewayTableView, OnlyTheAlarmsThatNameAClientAreAddedToAHealthCheck) {
    const std::string share = "limit_reached kafka_groups shop";
    const std::string delay = "client_delays_others client=shop resource=turns";
    row(1).add_alarms("limit_near streams");
    row(1).add_alarms(share);
    row(1).add_alarms(delay);
    view::ConfiguredGateways configured = list_gateways(spec_, "/nonexistent", true);
    configured.gateways.at(0).set_result({.alarms = {"limit_reached streams"}});
    ClusterView view = build();
    add_gateways(view, configured);
    EXPECT_EQ(view.gateways[0].alarms, (std::vector<std::string>{"limit_reached streams", share, delay}));
}

TEST_F(GatewayTableView, AGatewayThatWasTurnedOffIsNoProblem) {
    row(2).set_state(pb::GatewayInfo::DISCONNECTED);
    spec_.members[1].http = "off";
    row(3).set_state(pb::GatewayInfo::STOPPED);
    spec_.members[2].http = "";
    EXPECT_EQ(report(), "healthy");
    row(3).set_state(pb::GatewayInfo::SILENT);
    EXPECT_EQ(report(), "degraded gateway_down:n3");
}

TEST_F(GatewayTableView, ExplainsMissingCoordinator) {
    add_listener(row(2), "a", "a");
    EXPECT_EQ(report(), "degraded coordinator_lacks_listener:n1");
    add_listener(row(3), "b", "b");
    table().set_coordinator(0);
    ASSERT_EQ(report(), "degraded no_coordinator:");
    EXPECT_TRUE(build().kafka->problems[0].message.ends_with("all of the listeners a, b, default"));
}

TEST_F(GatewayTableView, WarnsOfAddressesThatLeadElsewhere) {
    row(2).mutable_listeners(0)->set_host("127.0.0.1");
    row(3).mutable_listeners(0)->set_host("10.0.0.1");
    EXPECT_EQ(report(), "healthy kafka_loopback:n2 kafka_address_shared:n3");
}

TEST_F(GatewayTableView, TakesAlarmsOfStandaloneGatewaysFromTheLeader) {
    pb::GatewayInfo& standalone = *table().add_gateways();
    standalone.set_id(UINT64_MAX);
    standalone.set_is_standalone(true);
    standalone.set_name("edge:80");
    standalone.add_alarms("limit_reached streams");
    EXPECT_EQ(report(), "degraded limit_reached:edge:80");
}

TEST_F(GatewayTableView, FailedStandaloneGatewayLeavesTheClusterIntactUnlessNoBrokerIsLeft) {
    pb::GatewayInfo& standalone = *table().add_gateways();
    standalone.set_id(1'000'000);
    standalone.set_is_standalone(true);
    standalone.set_name("edge:80");
    standalone.set_state(pb::GatewayInfo::SILENT);
    add_listener(standalone, "default", "edge");
    EXPECT_EQ(report(), "degraded gateway_down:edge:80");
    EXPECT_TRUE(build().is_intact);
    for (const int id : {1, 2, 3}) row(id).clear_listeners();
    EXPECT_FALSE(build().is_intact);
}

TEST_F(GatewayTableView, IsStaleWithoutLeader) {
    table().mutable_gateways()->RemoveLast();
    leader().set_role("follower");
    EXPECT_TRUE(build().are_gateways_stale);
    EXPECT_EQ(build().gateways[2].state, GatewayView::State::unknown);
}

TEST(ClusterView, UsesMembersOfNewestConfiguration) {
    MemberResponse newer = status_from(1, "leader", 2), older = status_from(2, "follower", 2);
    newer.response->mutable_status()->set_config_index(9);
    newer.response->mutable_status()->mutable_members()->RemoveLast();
    older.response->mutable_status()->set_config_index(5);
    for (const auto& responses : {std::vector{newer, older}, std::vector{older, newer}})
        EXPECT_EQ(build_cluster_view(responses, three_member_spec()).members.size(), 2u);
}

// Otherwise, `status` would call a member up at an address where it does not listen.
TEST(ClusterView, ShowsTheAddressThatAMemberUses) {
    MemberResponse moved = status_from(2, "follower", 2);
    moved.response->mutable_status()->set_client("127.0.0.1:7252");
    const ClusterView view = build_cluster_view({status_from(1, "leader", 2), moved}, three_member_spec());
    EXPECT_EQ(view.members[1].client, "127.0.0.1:7252");
}

TEST(ClusterView, ComputesLagFromLeaderStatus) {
    MemberResponse leader = status_from(1, "leader", 2);
    pb::FollowerStatus& follower = *leader.response->mutable_status()->mutable_followers(1);
    follower.set_match_lsn(2);
    follower.set_match_index(4);
    ClusterView view =
        build_cluster_view({leader, failure_from(2, "x"), status_from(3, "follower", 2)}, three_member_spec());
    EXPECT_EQ(view.members[0].lag_records, 0u);
    EXPECT_FALSE(view.members[1].lag_records);
    EXPECT_EQ(view.members[2].lag_records, 3u);
    EXPECT_EQ(view.members[2].match_index, 4u);
}

// The leader reports a match LSN of 0 if the follower's last entry is no longer in memory. The lag must then
// be computed from the follower's own status.
TEST(ClusterView, ComputesLargeLagFromFollowerStatus) {
    MemberResponse leader = status_from(1, "leader", 2), lagging = status_from(3, "follower", 2);
    leader.response->mutable_status()->set_last_lsn(1000);
    leader.response->mutable_status()->mutable_followers(1)->set_match_lsn(0);
    lagging.response->mutable_status()->set_last_lsn(900);
    EXPECT_EQ(build_cluster_view({leader, status_from(2, "follower", 2), lagging}, three_member_spec())
                  .members[2]
                  .lag_records,
              100u);
}

// While observe() waits for a hung leader, the members that already responded elect a new leader.
TEST(ClusterView, FindsLeaderElectedDuringQuery) {
    LocatedCluster cluster;
    cluster.spec = three_member_spec();
    for (const auto& member : cluster.spec->members) cluster.endpoints.push_back(member.client);
    std::vector<std::vector<std::string>> calls;
    ClusterView view = observe(cluster, [&](const std::vector<std::string>& endpoints) {
        calls.push_back(endpoints);
        if (calls.size() == 1)
            return std::vector{failure_from(1, "no response within 2s"), status_from(2, "follower", 1),
                               status_from(3, "follower", 1)};
        return std::vector{status_from(2, "leader", 2), status_from(3, "follower", 2)};
    });
    EXPECT_EQ(format_summary(view), "demo is degraded: leader n2 (term 2), 2 of 3 members up, 5 records");
    ASSERT_EQ(calls.size(), 2u);
    EXPECT_EQ(calls[1], (std::vector<std::string>{"127.0.0.1:7202", "127.0.0.1:7203"}));
}

// Otherwise, `raftctl start` could not report the number of records.
TEST(ClusterView, WaitsForNewLeaderToCommit) {
    LocatedCluster cluster;
    cluster.spec = three_member_spec();
    for (const auto& member : cluster.spec->members) cluster.endpoints.push_back(member.client);
    int calls = 0;
    ClusterView view = observe(cluster, [&](const std::vector<std::string>&) {
        MemberResponse leader = status_from(1, "leader", 2);
        leader.response->mutable_status()->set_has_committed_in_term(++calls == 3);
        return std::vector{leader, status_from(2, "follower", 2), status_from(3, "follower", 2)};
    });
    EXPECT_EQ(format_summary(view), "demo is healthy: leader n1 (term 2), 3 of 3 members up, 5 records");
    EXPECT_EQ(calls, 3);
}

TEST(RestartObstacle, TheOtherVotersMustBeAbleToCommit) {
    // n1 is the leader and n3 is to be restarted, so the quorum depends on n2.
    const auto obstacle = [](const char* alarm, bool is_caught_up, const char* appends_refused = "",
                             uint64_t target_index = 7) {
        std::vector responses{status_from(1, "leader", 1), status_from(2, "follower", 1),
                              status_from(3, "follower", 1)};
        pb::Status& leader = *responses[0].response->mutable_status();
        leader.set_appends_refused(appends_refused);
        leader.mutable_followers(0)->set_caught_up(is_caught_up);
        leader.mutable_followers(1)->set_caught_up(true);
        responses[1].response->mutable_status()->add_alarms(alarm);
        return restart_obstacle(build_cluster_view(responses, three_member_spec()), 3, true, target_index);
    };
    EXPECT_EQ(obstacle("clock_skew", true), "");
    EXPECT_EQ(obstacle("clock_skew", false), "n2 has not caught up");
    EXPECT_EQ(obstacle("clock_skew", true, "", 8), "n2 has not caught up; n3 has not caught up");
    for (const char* alarm : {"log_removed", "disk_stalled", "disk_full", "corrupt wal/1", "chain_mismatch"})
        EXPECT_EQ(obstacle(alarm, true), std::string("n2 ") + find_alarm(alarm)->description);
    EXPECT_EQ(obstacle("disk_full", true, "disk_full"), "") << "appends are refused anyway";
    EXPECT_NE(obstacle("log_removed", true, "disk_full"), "");
}

}  // namespace
}  // namespace raftd::cli
