// What is said of a cluster is so: state, counts and members, for each situation that the members' answers
// can show.
#include "cli/cluster/view.h"

#include <gtest/gtest.h>

namespace raftd::cli {
namespace {

conf::ClusterSpec three() {
    conf::ClusterSpec spec;
    spec.name = "demo";
    for (uint64_t id = 1; id <= 3; ++id)
        spec.members.push_back({NodeId{id}, "n" + std::to_string(id), "127.0.0.1:710" + std::to_string(id),
                                "127.0.0.1:720" + std::to_string(id), false, 0, ""});
    return spec;
}

MemberAnswer says(uint64_t id, const char* role, uint64_t term) {
    MemberAnswer answer;
    answer.endpoint = "127.0.0.1:720" + std::to_string(id);
    pb::Status& status = *answer.answer.emplace().mutable_status();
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
    status.set_end_known(std::string_view(role) == "leader");
    for (auto set :
         {&pb::Status::set_commit_index, &pb::Status::set_applied_index, &pb::Status::set_durable_index})
        (status.*set)(7);
    for (const auto& member : three().members) {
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
    return answer;
}
MemberAnswer silent(uint64_t id, const char* why) {
    MemberAnswer answer;
    answer.endpoint = "127.0.0.1:720" + std::to_string(id);
    answer.failure = why;
    return answer;
}

TEST(View, IsHealthyWhenAllAnswer) {
    ClusterView view =
        view_of({says(1, "follower", 2), says(2, "leader", 2), says(3, "follower", 2)}, three());
    EXPECT_EQ(view.state, ClusterState::healthy);
    EXPECT_EQ(closing_sentence(view), "demo is healthy: n2 leads term 2, 3 of 3 members up, 5 records");
}

// A new leader learns what is committed by an entry of its own term. Until then it says what its files say of
// the beginning and of the end: there were 18446744073709546627 records, or none.
TEST(View, CountsRecordsOnceTheLeaderKnowsThem) {
    MemberAnswer leader = says(1, "leader", 3);
    pb::Status& status = *leader.answer->mutable_status();
    auto view = [&] { return view_of({leader, says(2, "follower", 3), says(3, "follower", 3)}, three()); };
    status.set_first_lsn(4990);
    status.set_commit_lsn(0);
    status.set_end_known(false);
    EXPECT_EQ(
        closing_sentence(view()),
        "demo is degraded: n1 leads term 3, 3 of 3 members up; appends are refused: nothing is committed yet "
        "in the term of n1");
    EXPECT_NE(json_of(view()).text().find("\"first_lsn\":null,\"commit_lsn\":null"), std::string::npos);
    status.set_end_known(true);
    EXPECT_EQ(closing_sentence(view()), "demo is healthy: n1 leads term 3, 3 of 3 members up, 0 records");
    status.set_commit_lsn(5000);
    EXPECT_EQ(closing_sentence(view()), "demo is healthy: n1 leads term 3, 3 of 3 members up, 11 records");
}

/// All three up, with these alarms, and the leader n1 refuses appends for `refused`.
ClusterView troubled(const char* refused, const std::vector<std::vector<std::string>>& alarms) {
    std::vector<MemberAnswer> answers = {says(1, "leader", 3), says(2, "follower", 3),
                                         says(3, "follower", 3)};
    answers[0].answer->mutable_status()->set_appends_refused(refused);
    for (size_t i = 0; i < alarms.size(); ++i)
        for (const std::string& alarm : alarms[i]) answers[i].answer->mutable_status()->add_alarms(alarm);
    return view_of(answers, three());
}

// "healthy" was said of clusters that took no record.
TEST(View, IsHealthyOnlyWhileAppendsAreTakenAndAllCanWrite) {
    struct Case {
        const char* refused;
        std::vector<std::vector<std::string>> alarms;
        ClusterState state;
        const char* end;
    };
    using enum ClusterState;
    for (const Case& one : std::vector<Case>{
             {"", {{"clock_skew member=n2"}, {}, {"retention_held cursor=a"}}, healthy, "5 records"},
             {"", {{}, {"damaged wal/1"}}, degraded, "5 records; n2 has a damaged file"},
             {"", {{}, {}, {"snapshot"}}, degraded, "so its log keeps growing"},
             {"disk_full",
              {{"disk_full"}, {"disk_full"}, {"disk_full"}},
              degraded,
              "; appends are refused: too little disk space on n1, n2, n3"},
             {"disk_full", {{}, {"disk_full"}, {"disk_full"}}, degraded, "too little disk space on n2, n3"},
             {"disk_full",
              {{"disk_full no_inodes"}},
              degraded,
              "; appends are refused: no inodes are left on the disk of n1"},
             {"disk_stalled", {{"disk_stalled"}}, degraded, "refused: writes hang on the disk of n1"},
             {"log_removed", {{"log_removed"}}, degraded, "refused: the data directory is gone on n1"},
             {"stopping", {}, degraded, "refused: another member takes over from n1"},
             {"transfer", {}, degraded, "refused: another member takes over from n1"},
             {"", {{}, {}, {"disk_stalled"}}, degraded, "5 records; writes hang on the disk of n3"},
             {"", {{}, {"log_removed"}}, degraded, "5 records; the data directory is gone on n2"},
         }) {
        const ClusterView view = troubled(one.refused, one.alarms);
        EXPECT_EQ(view.state, one.state) << one.end;
        EXPECT_TRUE(closing_sentence(view).ends_with(one.end)) << closing_sentence(view);
    }
}

// Endpoints of two clusters were shown as one: a live voter was to be stopped.
TEST(View, IsOfTheClusterThatAnswersFirst) {
    std::vector<MemberAnswer> answers = {says(1, "leader", 3), says(2, "leader", 9)};
    answers[1].answer->mutable_status()->mutable_cluster_id()->set_high(77);
    answers[1].answer->mutable_status()->set_cluster_name("other");
    const ClusterView view = view_of(answers, std::nullopt);
    ASSERT_NE(view.leader, nullptr);
    EXPECT_EQ(view.leader->name, "n1");
    EXPECT_TRUE(view.others.empty());
    ASSERT_EQ(view.tried.size(), 1u);
    EXPECT_EQ(view.tried[0].result, "belongs to another cluster, other");
}

// It takes what a client sends, and can't commit it.
TEST(View, ALeaderWithoutAMajorityTakesNoAppends) {
    MemberAnswer leader = says(1, "leader", 2);
    for (int i : {0, 1}) leader.answer->mutable_status()->mutable_followers(i)->set_connected(false);
    ClusterView view = view_of({leader, says(2, "follower", 2), says(3, "follower", 2)}, three());
    EXPECT_EQ(view.refused, "no_majority");
    // While it changes, both halves count.
    leader = says(1, "leader", 2);
    leader.answer->mutable_status()->set_config_joint(true);
    for (uint64_t id : {4, 5}) leader.answer->mutable_status()->add_next_voters(id);
    view = view_of({leader, says(2, "follower", 2), says(3, "follower", 2)}, three());
    EXPECT_EQ(view.refused, "no_majority");
}

// It counted as one: "4 of 4 members up", and stood among the voters.
TEST(View, WhoWasRemovedIsShownApart) {
    MemberAnswer removed = says(4, "follower", 2);
    removed.answer->mutable_status()->set_config_index(3);
    MemberAnswer leader = says(1, "leader", 2);
    leader.answer->mutable_status()->set_config_index(9);
    const ClusterView view =
        view_of({leader, says(2, "follower", 2), says(3, "follower", 2), removed}, three());
    EXPECT_EQ(closing_sentence(view), "demo is healthy: n1 leads term 2, 3 of 3 members up, 5 records");
    ASSERT_EQ(view.others.size(), 1u);
    EXPECT_TRUE(was_removed(view.others[0]));
    EXPECT_EQ(view.find("n4"), &view.others[0]);
    const std::string json = json_of(view).text();
    EXPECT_NE(json.find("\"voters\":[\"n1\",\"n2\",\"n3\"]"), std::string::npos) << json;
    EXPECT_NE(json.find("\"others\":[{\"id\":4,"), std::string::npos) << json;
}

TEST(View, EachHalfOfAJointConfigurationHasItsVoters) {
    MemberAnswer leader = says(1, "leader", 2);
    pb::Status& status = *leader.answer->mutable_status();
    status.set_config_joint(true);
    status.mutable_voters()->RemoveLast();
    for (uint64_t id : {1, 3}) status.add_next_voters(id);
    const std::string json = json_of(view_of({leader, says(2, "follower", 2)}, three())).text();
    EXPECT_NE(json.find("\"voters\":[\"n1\",\"n2\"],\"next_voters\":[\"n1\",\"n3\"]"), std::string::npos)
        << json;
}

TEST(View, NamesAddressesOfMembersThatAreDownToo) {
    const std::string json = json_of(view_of({says(1, "leader", 2), silent(2, "x")}, three())).text();
    for (const char* address :
         {"\"peer\":\"127.0.0.1:7102\",\"client\":\"127.0.0.1:7202\"", "127.0.0.1:7101"})
        EXPECT_NE(json.find(address), std::string::npos) << json;
}

// After a start a member knows nothing to be committed until the leader tells it.
TEST(View, AFollowerThatDoesNotKnowYetSaysNoCount) {
    MemberAnswer fresh = says(2, "follower", 2);
    fresh.answer->mutable_status()->set_commit_index(0);
    EXPECT_FALSE(knows_commit(fresh.answer->status()));
    fresh.answer->mutable_status()->set_last_index(0);
    EXPECT_TRUE(knows_commit(fresh.answer->status())) << "there is nothing";
}

TEST(View, AStateThatNeedsALookIsInColour) {
    auto line = [](const std::vector<MemberAnswer>& answers) {
        return closing_line(view_of(answers, three()), true);
    };
    EXPECT_TRUE(line({says(1, "leader", 2), silent(2, "x"), says(3, "follower", 2)})
                    .starts_with("demo is \x1b[33mdegraded\x1b[0m: "));
    EXPECT_TRUE(line({says(1, "follower", 2)}).starts_with("demo is \x1b[31munavailable\x1b[0m: "));
    EXPECT_EQ(line({says(1, "leader", 2), says(2, "follower", 2), says(3, "follower", 2)}).find('\x1b'),
              std::string::npos);
}

// Before the first election of all; later the rule means nothing.
TEST(View, SaysHowManyMembersTheFirstElectionWaitsFor) {
    auto fresh = [](uint64_t id, uint64_t last_index) {
        MemberAnswer answer = says(id, "follower", 0);
        answer.answer->mutable_status()->set_min_members(3);
        answer.answer->mutable_status()->set_last_index(last_index);
        return answer;
    };
    auto sentence = [&](uint64_t last_index) {
        return closing_sentence(
            view_of({fresh(1, last_index), fresh(2, last_index), silent(3, "connection refused")}, three()));
    };
    EXPECT_EQ(sentence(0),
              "demo is unavailable: waiting for members (2 of the 3 that the first election needs)");
    EXPECT_EQ(sentence(1), "demo is unavailable: no leader, 2 of 3 members up");
}

TEST(View, NamesWhoIsMissing) {
    ClusterView view =
        view_of({says(1, "leader", 2), silent(2, "connection refused"), says(3, "follower", 2)}, three());
    EXPECT_EQ(view.state, ClusterState::degraded);
    EXPECT_EQ(view.members[1].failure, "connection refused");
    EXPECT_EQ(closing_sentence(view), "demo is degraded: n1 leads term 2, 2 of 3 members up, 5 records");
    ASSERT_EQ(view.tried.size(), 1u);
    EXPECT_EQ(view.tried[0].endpoint, "127.0.0.1:7202");
}

// A deposed leader that hasn't heard yet must not be shown as the one that leads.
TEST(View, TakesTheLeaderOfTheNewestTerm) {
    ClusterView view = view_of({says(1, "leader", 3), says(2, "leader", 4), says(3, "follower", 4)}, three());
    ASSERT_NE(view.leader, nullptr);
    EXPECT_EQ(view.leader->name, "n2");
}

TEST(View, WithoutLeaderIsUnavailableAndWithoutAnswersUnknown) {
    ClusterView none = view_of({says(1, "candidate", 9), silent(2, "x"), silent(3, "x")}, three());
    EXPECT_EQ(none.state, ClusterState::unavailable);
    EXPECT_EQ(closing_sentence(none), "demo is unavailable: no leader, 1 of 3 members up");
    ClusterView dark = view_of({silent(1, "x"), silent(2, "x"), silent(3, "x")}, three());
    EXPECT_EQ(dark.state, ClusterState::unknown);
    EXPECT_EQ(dark.members.size(), 3u);
    EXPECT_EQ(closing_sentence(dark), "demo is unknown: no member answers");
    EXPECT_EQ(trouble_of(dark), Errc::unreachable);
    MemberAnswer strict = silent(1, "certificate required");
    strict.denied = true;
    ClusterView denied = view_of({strict}, three());
    EXPECT_EQ(closing_sentence(denied), "demo is unknown: its members don't let this client in");
    EXPECT_EQ(trouble_of(denied), Errc::denied);
}

// Through a member's own socket nobody needs a certificate, and the others still want one: a healthy cluster
// was "unavailable".
TEST(View, MembersThatAreClosedToUsMayLead) {
    const auto closed = [](uint64_t id) {
        MemberAnswer answer = silent(id, "certificate required");
        answer.denied = true;
        return answer;
    };
    MemberAnswer follower = says(1, "follower", 2);
    follower.answer->mutable_status()->set_leader(2);
    const ClusterView led = view_of({follower, closed(2), silent(3, "x")}, three());
    EXPECT_EQ(closing_sentence(led), "demo is unknown: this client isn't let in by n2");
    EXPECT_EQ(trouble_of(led), Errc::denied);
    follower.answer->mutable_status()->set_leader(0);
    const ClusterView perhaps = view_of({follower, closed(2), closed(3)}, three());
    EXPECT_EQ(closing_sentence(perhaps), "demo is unknown: this client isn't let in by n2, n3");
    const ClusterView none = view_of({follower, closed(2), silent(3, "x")}, three());
    EXPECT_EQ(closing_sentence(none), "demo is unavailable: no leader, 1 of 3 members up");
}

// With --endpoint there is no file: the members come from the one that answers.
TEST(View, LearnsMembersFromAnAnswer) {
    ClusterView view = view_of({says(2, "leader", 1)}, std::nullopt);
    EXPECT_EQ(view.name, "demo");
    EXPECT_EQ(view.members.size(), 3u);
    EXPECT_EQ(view.state, ClusterState::degraded);
}

// `wait healthy` before a rolling restart must not be content with a member that the leader can't reach.
TEST(View, IsDegradedWhileAMemberIsCutOffFromTheLeader) {
    MemberAnswer leader = says(1, "leader", 2);
    leader.answer->mutable_status()->mutable_followers(0)->set_connected(false);
    ClusterView view = view_of({leader, says(2, "follower", 2), says(3, "follower", 2)}, three());
    EXPECT_EQ(view.state, ClusterState::degraded);
    EXPECT_EQ(view.members[1].failure, "not connected to the leader");
    EXPECT_TRUE(view.members[2].linked);
}

// A connection that stands says nothing of the other end: that one may hang.
TEST(View, IsDegradedWhileTheLeaderHearsNothingFromAMember) {
    MemberAnswer leader = says(1, "leader", 2);
    leader.answer->mutable_status()->set_election_timeout_ms(1000);
    leader.answer->mutable_status()->mutable_followers(0)->set_heard_ago_ms(1001);
    ClusterView view = view_of({leader, says(2, "follower", 2), says(3, "follower", 2)}, three());
    EXPECT_EQ(view.state, ClusterState::degraded);
    EXPECT_EQ(view.members[1].failure, "the leader hears nothing from it");
}

TEST(View, IgnoresTheLeadersContactWithAPreviousProcess) {
    MemberAnswer leader = says(1, "leader", 2), restarted = says(2, "follower", 2),
                 other = says(3, "follower", 2);
    leader.answer->mutable_status()->set_election_timeout_ms(1000);
    leader.answer->mutable_status()->mutable_followers(0)->set_heard_ago_ms(400);
    other.answer->mutable_status()->set_leader(1);
    restarted.answer->mutable_status()->set_uptime_ms(100);
    const ClusterView view = view_of({leader, restarted, other}, three());
    EXPECT_EQ(view.state, ClusterState::degraded);
    EXPECT_EQ(view.members[1].failure, "not connected to the leader");
    restarted.answer->mutable_status()->set_leader(1);
    EXPECT_EQ(view_of({leader, restarted, other}, three()).state, ClusterState::healthy);
}

TEST(View, AGatewayOnTheLoopbackOfAnotherMachineIsNotChecked) {
    conf::ClusterSpec spec = three();
    for (conf::MemberSpec& member : spec.members)
        member.peer = "10.0.0.2:7101", member.client = "10.0.0.2:7201";
    spec.members[0].http = "127.0.0.1:7301";
    spec.members[1].http = "0.0.0.0:7301";
    spec.members[2].http = "off";
    const std::vector<GatewayView> gateways = list_gateways(spec, "/nonexistent", true);
    ASSERT_EQ(gateways.size(), 2u);
    EXPECT_EQ(gateways[0].address, "");
    EXPECT_EQ(gateways[1].url, "https://10.0.0.2:7301");
    ClusterView view = view_of({says(1, "leader", 2), says(2, "follower", 2), says(3, "follower", 2)}, spec);
    add_gateways(view, gateways);
    EXPECT_EQ(view.state, ClusterState::healthy);
}

TEST(View, HasTheMembersOfTheNewestConfiguration) {
    MemberAnswer newer = says(1, "leader", 2), older = says(2, "follower", 2);
    newer.answer->mutable_status()->set_config_index(9);
    newer.answer->mutable_status()->mutable_members()->RemoveLast();
    older.answer->mutable_status()->set_config_index(5);
    for (const auto& answers : {std::vector{newer, older}, std::vector{older, newer}})
        EXPECT_EQ(view_of(answers, three()).members.size(), 2u);
}

TEST(View, CountsLagByWhatTheLeaderKnows) {
    MemberAnswer leader = says(1, "leader", 2);
    pb::FollowerStatus& follower = *leader.answer->mutable_status()->mutable_followers(1);
    follower.set_match_lsn(2);
    follower.set_match_index(4);
    ClusterView view = view_of({leader, silent(2, "x"), says(3, "follower", 2)}, three());
    EXPECT_EQ(view.members[0].lag_records, 0u);
    EXPECT_FALSE(view.members[1].lag_records);
    EXPECT_EQ(view.members[2].lag_records, 3u);
    EXPECT_EQ(view.members[2].match_index, 4u);
}

// Its last entry isn't in the leader's memory any more: it seemed to lack the whole log.
TEST(View, AMemberThatIsFarBehindLacksOnlyWhatItLacks) {
    MemberAnswer leader = says(1, "leader", 2), late = says(3, "follower", 2);
    leader.answer->mutable_status()->set_last_lsn(1000);
    leader.answer->mutable_status()->mutable_followers(1)->set_match_lsn(0);
    late.answer->mutable_status()->set_last_lsn(900);
    EXPECT_EQ(view_of({leader, says(2, "follower", 2), late}, three()).members[2].lag_records, 100u);
}

// While a leader that hangs was waited for, those who had answered at once elected another.
TEST(View, KnowsTheLeaderThatWasElectedWhileItAsked) {
    LocatedCluster found;
    found.spec = three();
    for (const auto& member : found.spec->members) found.endpoints.push_back(member.client);
    std::vector<std::vector<std::string>> asked;
    ClusterView view = observe(found, [&](const std::vector<std::string>& endpoints) {
        asked.push_back(endpoints);
        if (asked.size() == 1)
            return std::vector{silent(1, "no answer within 2s"), says(2, "follower", 1),
                               says(3, "follower", 1)};
        return std::vector{says(2, "leader", 2), says(3, "follower", 2)};
    });
    EXPECT_EQ(closing_sentence(view), "demo is degraded: n2 leads term 2, 2 of 3 members up, 5 records");
    ASSERT_EQ(asked.size(), 2u);
    EXPECT_EQ(asked[1], (std::vector<std::string>{"127.0.0.1:7202", "127.0.0.1:7203"}));
}

// `start` said "0 records" of a log that was full.
TEST(View, WaitsAMomentForALeaderThatWasElectedJustNow) {
    LocatedCluster found;
    found.spec = three();
    for (const auto& member : found.spec->members) found.endpoints.push_back(member.client);
    int asked = 0;
    ClusterView view = observe(found, [&](const std::vector<std::string>&) {
        MemberAnswer leader = says(1, "leader", 2);
        leader.answer->mutable_status()->set_end_known(++asked == 3);
        return std::vector{leader, says(2, "follower", 2), says(3, "follower", 2)};
    });
    EXPECT_EQ(closing_sentence(view), "demo is healthy: n1 leads term 2, 3 of 3 members up, 5 records");
    EXPECT_EQ(asked, 3);
}

TEST(RestartObstacle, TheOtherVotersMustBeAbleToCommit) {
    // n1 leads and n3 is to be restarted, so everything depends on n2.
    const auto obstacle = [](const char* alarm, bool is_caught_up, const char* appends_refused = "") {
        std::vector answers{says(1, "leader", 1), says(2, "follower", 1), says(3, "follower", 1)};
        pb::Status& leader = *answers[0].answer->mutable_status();
        leader.set_appends_refused(appends_refused);
        leader.mutable_followers(0)->set_caught_up(is_caught_up);
        leader.mutable_followers(1)->set_caught_up(true);
        answers[1].answer->mutable_status()->add_alarms(alarm);
        return restart_obstacle(view_of(answers, three()), 3, true);
    };
    EXPECT_EQ(obstacle("clock_skew", true), "");
    EXPECT_EQ(obstacle("clock_skew", false), "n2 has not caught up");
    for (const char* alarm : {"log_removed", "disk_stalled", "disk_full", "damaged wal/1", "chain_mismatch"})
        EXPECT_EQ(obstacle(alarm, true), std::string("n2 ") + find_alarm(alarm)->what);
    EXPECT_EQ(obstacle("disk_full", true, "disk_full"), "") << "appends are refused anyway";
    EXPECT_NE(obstacle("log_removed", true, "disk_full"), "");
}

}  // namespace
}  // namespace raftd::cli
