// For each situation `raftctl why` names the cause, the member concerned, and a step that helps.
#include "view/diagnosis.h"

#include <gtest/gtest.h>

namespace raftd::view {
namespace {

using Words = std::map<std::string, LastWords>;

conf::ClusterSpec three_members() {
    conf::ClusterSpec spec;
    spec.name = "demo";
    for (uint64_t id = 1; id <= 3; ++id)
        spec.members.push_back({NodeId{id}, "n" + std::to_string(id), "127.0.0.1:710" + std::to_string(id),
                                "127.0.0.1:720" + std::to_string(id), false, 0, ""});
    return spec;
}

MemberAnswer silent_member(uint64_t id, const char* why, Reason reason = Reason::none) {
    MemberAnswer answer;
    answer.endpoint = "127.0.0.1:720" + std::to_string(id);
    answer.failure = why;
    answer.reason = reason;
    return answer;
}

MemberAnswer silent_member(uint64_t id) {
    return silent_member(id, "connection refused", Reason::connection_refused);
}

MemberAnswer why_says(uint64_t id, const char* role, const std::vector<std::string>& alarms = {}) {
    MemberAnswer answer;
    answer.endpoint = "127.0.0.1:720" + std::to_string(id);
    pb::Status& status = *answer.answer.emplace().mutable_status();
    status.set_cluster_name("demo");
    status.set_node_id(id);
    status.set_name("n" + std::to_string(id));
    status.set_role(role);
    status.set_term(2);
    status.set_uptime_ms(60'000);
    status.set_first_lsn(1);
    status.set_commit_lsn(5);
    status.set_last_lsn(7);
    status.set_last_index(9);
    status.set_end_known(std::string_view(role) == "leader");
    for (const std::string& alarm : alarms) status.add_alarms(alarm);
    for (uint64_t other = 1; other <= 3; ++other) {
        pb::MemberInfo& info = *status.add_members();
        info.set_id(other);
        info.set_name("n" + std::to_string(other));
        info.set_peer("127.0.0.1:710" + std::to_string(other));
        info.set_client("127.0.0.1:720" + std::to_string(other));
        info.set_voter(true);
        status.add_voters(other);
        if (other == id) continue;
        pb::LinkStatus& link = *status.add_links();
        link.set_id(other);
        link.set_connected(true);
        if (std::string_view(role) != "leader") continue;
        pb::FollowerStatus& follower = *status.add_followers();
        follower.set_id(other);
        follower.set_connected(true);
        follower.set_match_index(9);
        follower.set_match_lsn(7);
    }
    return answer;
}

pb::FollowerStatus& follower(MemberAnswer& leader, int place) {
    return *leader.answer->mutable_status()->mutable_followers(place);
}

std::vector<Finding> found(const std::vector<MemberAnswer>& answers, const Words& words = {},
                           uint64_t lsn = 0) {
    return diagnose(view_of(answers, three_members()), words, lsn);
}

/// "cause member blocks" of each finding, all with a hint.
std::string causes(const std::vector<Finding>& findings) {
    std::string text;
    for (const Finding& one : findings) {
        text += (text.empty() ? "" : ", ") + one.cause + (one.member.empty() ? "" : " " + one.member) +
                (one.blocks ? "!" : "");
        EXPECT_FALSE(one.hint.empty()) << one.cause;
    }
    return text;
}

TEST(Why, AWholeClusterHasNoReason) {
    EXPECT_EQ(causes(found({why_says(1, "leader"), why_says(2, "follower"), why_says(3, "follower")})), "");
}

TEST(Why, NobodyAnswers) {
    Words words = {{"n1", {true, false, {}}}, {"n2", {true, false, {}}}, {"n3", {true, false, {}}}};
    auto findings = found({silent_member(1), silent_member(2), silent_member(3)}, words);
    EXPECT_EQ(findings.front().cause, "nobody_answers");
    EXPECT_EQ(findings.front().hint, "raftctl start");
    EXPECT_TRUE(findings.front().blocks);
}

TEST(Why, TooFewVotersAnswer) {
    Words words = {{"n1", {true, true, {}}}, {"n2", {true, false, {}}}, {"n3", {true, false, {}}}};
    auto findings = found({why_says(1, "candidate"), silent_member(2), silent_member(3)}, words);
    EXPECT_EQ(causes(findings), "no_quorum!, member_down n2, member_down n3");
    EXPECT_EQ(findings.front().what, "only 1 of 3 voters answer, 2 are needed");
    EXPECT_EQ(findings.front().hint, "raftctl start n2 n3");
}

TEST(Why, AnElectionIsUnderWay) {
    EXPECT_EQ(causes(found({why_says(1, "candidate"), why_says(2, "follower"), why_says(3, "follower")})),
              "no_leader!");
}

TEST(Why, AMemberIsDown) {
    Words words = {{"n3", {true, false, {}}}};
    EXPECT_EQ(causes(found({why_says(1, "leader"), why_says(2, "follower"), silent_member(3)}, words)),
              "member_down n3");
}

TEST(Why, AMemberOfAnotherMachineDoesNotAnswer) {
    auto findings = found({why_says(1, "leader"), why_says(2, "follower"), silent_member(3)});
    EXPECT_EQ(causes(findings), "member_down n3");
    EXPECT_EQ(findings.front().hint, "raftctl start n3 on its machine");
    findings = found({why_says(1, "leader"), why_says(2, "follower"),
                      silent_member(3, "no answer within 2 s", Reason::response_timeout)});
    EXPECT_EQ(findings.front().hint, "raftctl restart n3 on its machine");
}

TEST(Why, AMemberIsPaused) {
    Words words = {{"n3", {true, true, {}}}};
    EXPECT_EQ(causes(found({why_says(1, "leader"), why_says(2, "follower"),
                            silent_member(3, "no answer within 2 s", Reason::response_timeout)},
                           words)),
              "member_silent n3");
}

TEST(Why, AMemberEndedByItself) {
    Words words = {{"n3", {true, false, {"the disk failed to sync (exit code 20)", ""}}}};
    auto findings = found({why_says(1, "leader"), why_says(2, "follower"), silent_member(3)}, words);
    EXPECT_EQ(causes(findings), "member_ended n3");
    EXPECT_NE(findings.front().what.find("exit code 20"), std::string::npos);
}

TEST(Why, AFollowerIsCutOff) {
    MemberAnswer leader = why_says(1, "leader");
    follower(leader, 1).set_connected(false);
    EXPECT_EQ(causes(found({leader, why_says(2, "follower"), why_says(3, "follower")})), "not_connected n3");
}

// It was said to be a matter of the network.
TEST(Why, AMemberWhoseAdditionWasCutShort) {
    MemberAnswer leader = why_says(1, "leader");
    leader.answer->mutable_status()->mutable_members()->RemoveLast();
    leader.answer->mutable_status()->mutable_followers()->RemoveLast();
    leader.answer->mutable_status()->mutable_voters()->RemoveLast();
    MemberAnswer waits = why_says(3, "follower");
    waits.answer->mutable_status()->clear_members();
    auto findings = found({leader, why_says(2, "follower"), waits});
    EXPECT_EQ(causes(findings), "not_a_member n3");
    EXPECT_NE(findings.front().what.find("isn't a member yet"), std::string::npos);
    // Its own log has it: adding it again is refused.
    findings = found({leader, why_says(2, "follower"), why_says(3, "follower")});
    EXPECT_EQ(causes(findings), "not_a_member n3");
    EXPECT_NE(findings.front().what.find("it was removed"), std::string::npos);
}

// Which way is cut is seen at the member: whether it still hears the leader.
TEST(Why, OneWayOfALinkIsCut) {
    MemberAnswer leader = why_says(1, "leader"), three = why_says(3, "follower");
    leader.answer->mutable_status()->set_election_timeout_ms(1000);
    follower(leader, 1).set_heard_ago_ms(1500);
    auto findings = found({leader, why_says(2, "follower"), three});
    EXPECT_EQ(causes(findings), "link_cut n3");
    EXPECT_EQ(findings.front().what, "nothing gets from the leader n1 to n3, though they are connected");
    three.answer->mutable_status()->set_leader(1);
    findings = found({leader, why_says(2, "follower"), three});
    EXPECT_EQ(findings.front().what, "nothing gets from n3 to the leader n1, though they are connected");
}

TEST(Why, AMemberIsRefusedAndSaysWhy) {
    MemberAnswer leader = why_says(1, "leader");
    follower(leader, 1).set_connected(false);
    leader.answer->mutable_status()->mutable_links(1)->set_failure("refused: its directory is a copy");
    auto findings = found({leader, why_says(2, "follower"), why_says(3, "follower")});
    EXPECT_NE(findings.front().what.find("its directory is a copy"), std::string::npos)
        << findings.front().what;
}

TEST(Why, AnotherClusterAnswersAtAnAddress) {
    MemberAnswer stranger = silent_member(3, "belongs to cluster 7");
    stranger.other_cluster = true;
    auto findings = found({why_says(1, "leader"), why_says(2, "follower"), stranger});
    EXPECT_EQ(causes(findings), "other_cluster n3");
}

// Then it isn't they who are wrong.
TEST(Why, AnotherClusterAnswersAtAllAddresses) {
    MemberAnswer first = silent_member(1, "asked for cluster 8, this is 7"), second = silent_member(2);
    first.other_cluster = true;
    const auto findings = found({first, second, silent_member(3)});
    EXPECT_EQ(findings.front().cause, "other_cluster");
    EXPECT_NE(findings.front().what.find("this is 7"), std::string::npos) << findings.front().what;
    EXPECT_EQ(findings.front().hint.find("correct the id in cluster.toml"), 0u);
}

TEST(Why, LeadershipIsHandedOver) {
    MemberAnswer leader = why_says(1, "leader");
    leader.answer->mutable_status()->set_transfer_to(2);
    leader.answer->mutable_status()->set_election_timeout_ms(1000);
    EXPECT_EQ(causes(found({leader, why_says(2, "follower"), why_says(3, "follower")})), "transfer n2!");
}

// Its links to the others are cut for a moment. A hint to recover by force would make two clusters of one.
TEST(Why, AllMembersAreUpAndTheLeaderHasNoMajority) {
    MemberAnswer leader = why_says(1, "leader");
    for (int i : {0, 1}) leader.answer->mutable_status()->mutable_followers(i)->set_connected(false);
    const auto findings = found({leader, why_says(2, "follower"), why_says(3, "follower")});
    ASSERT_FALSE(findings.empty());
    for (const Finding& one : findings) EXPECT_EQ(one.hint.find("recover"), std::string::npos) << one.hint;
}

// A firewall is between this machine and the leader, which goes on leading.
TEST(Why, ALeaderThatOnlyTheOthersReach) {
    MemberAnswer second = why_says(2, "follower"), third = why_says(3, "follower");
    for (MemberAnswer* one : {&second, &third}) one->answer->mutable_status()->set_leader(1);
    EXPECT_EQ(
        causes(found({silent_member(1, "no answer within 2 s", Reason::response_timeout), second, third})),
        "leader_unreachable n1!");
}

// The others, which are down, may have it: it isn't lost for that.
TEST(Why, ARecordThatThoseWhoAnswerLack) {
    const auto findings = found({why_says(1, "follower"), silent_member(2), silent_member(3)}, {}, 8);
    EXPECT_TRUE(std::ranges::any_of(findings, [](const Finding& one) { return one.cause == "lsn_waits"; }));
}

TEST(Why, FaultsOnPurposeAndAlarmsWithDetails) {
    auto findings = found({why_says(1, "leader", {"clock_skew member=n2 difference=+9s"}),
                           why_says(2, "follower"), why_says(3, "follower", {"fault disconnect to all"})});
    EXPECT_EQ(causes(findings), "clock_skew n2, fault n3") << "the leader says it of another one";
    EXPECT_NE(findings[0].what.find("member=n2"), std::string::npos) << findings[0].what;
    EXPECT_EQ(findings[1].hint, "raftctl fault clear n3");
}

TEST(Why, NobodyLeadsAJointConfigurationWhoseNewHalfIsDown) {
    MemberAnswer one = why_says(1, "follower");
    one.answer->mutable_status()->set_config_joint(true);
    for (uint64_t id : {1, 4, 5}) one.answer->mutable_status()->add_next_voters(id);
    EXPECT_EQ(causes(found({one, why_says(2, "follower"), why_says(3, "follower")})), "joint_half!");
    one.answer->mutable_status()->clear_next_voters();
    for (uint64_t id : {1, 2}) one.answer->mutable_status()->add_next_voters(id);
    EXPECT_EQ(causes(found({one, why_says(2, "follower"), why_says(3, "follower")})), "no_leader!")
        << "both halves are up";
}

TEST(Why, ARecordThatWaitsWhileNobodyLeads) {
    auto findings = found({why_says(1, "follower"), silent_member(2), silent_member(3)}, {}, 7);
    auto waits = std::find_if(findings.begin(), findings.end(),
                              [](const Finding& one) { return one.cause == "lsn_waits"; });
    ASSERT_NE(waits, findings.end());
    EXPECT_NE(waits->what.find("there is no leader"), std::string::npos) << waits->what;
}

TEST(Why, ARecordThatWasTrimmed) {
    MemberAnswer leader = why_says(1, "leader");
    leader.answer->mutable_status()->set_first_lsn(4);
    EXPECT_EQ(causes(found({leader, why_says(2, "follower"), why_says(3, "follower")}, {}, 3)),
              "lsn_trimmed");
}

TEST(Why, TheLeadersDiskIsFull) {
    MemberAnswer leader = why_says(1, "leader", {"disk_full"});
    leader.answer->mutable_status()->set_appends_refused("disk_full");
    EXPECT_EQ(causes(found({leader, why_says(2, "follower"), why_says(3, "follower", {"disk_stalled"})})),
              "disk_full n1!, disk_stalled n3");
}

// No alarm of the leader says it: the others have no room.
TEST(Why, WhatKeepsAppendsOutIsAlwaysNamed) {
    MemberAnswer leader = why_says(1, "leader");
    auto causes_of = [&](const char* refused, const std::vector<std::string>& alarms) {
        leader.answer->mutable_status()->set_appends_refused(refused);
        return causes(found({leader, why_says(2, "follower", alarms), why_says(3, "follower", alarms)}));
    };
    EXPECT_EQ(causes_of("disk_full", {"disk_full"}), "disk_full n2!, disk_full n3!");
    EXPECT_EQ(causes_of("stopping", {}), "stopping!");
    EXPECT_EQ(causes_of("something_new", {}), "something_new!");
}

TEST(Why, TellsHowLongAWriteWaitsAndHowMuchIsFree) {
    MemberAnswer full = why_says(1, "leader", {"disk_full"}),
                 hung = why_says(2, "follower", {"disk_stalled"});
    full.answer->mutable_status()->set_disk_free_bytes(3 << 20);
    hung.answer->mutable_status()->set_unsynced_ms(12'300);
    auto findings = found({full, hung, why_says(3, "follower")});
    ASSERT_EQ(findings.size(), 2u);
    EXPECT_EQ(findings[0].what, "n1 has too little disk space left (3 MiB)");
    EXPECT_EQ(findings[1].what,
              "n2 has a disk that doesn't complete its writes (a write waits for its sync for 12.3 s)");
}

TEST(Why, AHintNamesItsMember) {
    auto findings = found({why_says(1, "leader"), why_says(2, "follower", {"log_removed"}),
                           why_says(3, "follower", {"retention_held cursor=slow", "certificate_ends_soon"})});
    ASSERT_EQ(causes(findings), "log_removed n2, retention_held n3, certificate_ends_soon n3");
    EXPECT_TRUE(findings[0].hint.starts_with("raftctl member replace n2 --local")) << findings[0].hint;
    EXPECT_TRUE(findings[1].what.ends_with("(cursor=slow)")) << findings[1].what;
    EXPECT_TRUE(findings[2].hint.starts_with("raftctl tls renew")) << findings[2].hint;
}

// There were 655 MiB left, and "too little disk space".
TEST(Why, NoMoreFilesIsNotTooLittleSpace) {
    auto findings = found({why_says(1, "leader", {"disk_full no_inodes"}), why_says(2, "follower")});
    EXPECT_NE(findings[0].what.find("has no inodes left"), std::string::npos) << findings[0].what;
    EXPECT_TRUE(findings[0].hint.starts_with("remove files")) << findings[0].hint;
}

TEST(Why, AdviceDependsOnTheReasonAndNotOnTheMessage) {
    const auto finding_for = [](Reason reason, bool is_denied = false) {
        MemberAnswer absent = silent_member(3, "expired within 2 s", reason);
        absent.denied = is_denied;
        return found({why_says(1, "leader"), why_says(2, "follower"), absent}).at(0);
    };
    EXPECT_EQ(finding_for(Reason::name_unresolved).cause, "name_unresolved");
    EXPECT_EQ(finding_for(Reason::response_timeout).restarts, std::vector<std::string>{"n3"});
    EXPECT_TRUE(finding_for(Reason::none).restarts.empty());
    const std::string general = finding_for(Reason::none, true).hint;
    EXPECT_EQ(finding_for(Reason::certificate_rejected, true).hint, general);
    EXPECT_NE(finding_for(Reason::certificate_expired, true).hint, general);
    EXPECT_NE(finding_for(Reason::tls_unsupported, true).hint, general);
}

TEST(ErrorCodes, OnlyPublishedReasonsReplaceTheCode) {
    const Error trimmed = error(Errc::not_found, Reason::trimmed, "x");
    EXPECT_STREQ(http_error_code(wrap_error(trimmed, Errc::not_found, "y")), "trimmed");
    EXPECT_STREQ(cli_error_code(trimmed), "not_found");
    EXPECT_STREQ(cli_error_code(error(Errc::unavailable, Reason::no_leader, "x")), "no_leader");
    EXPECT_STREQ(http_error_code(os_error(Errc::io, "x", EACCES)), "io");
}

TEST(Why, TheClientHasNoCertificate) {
    MemberAnswer strict[] = {silent_member(1, "certificate required"),
                             silent_member(2, "certificate required"), silent_member(3)};
    strict[0].denied = strict[1].denied = true;
    Words words = {{"n1", {true, true, {}}}, {"n2", {true, true, {}}}, {"n3", {true, false, {}}}};
    auto findings = found({strict[0], strict[1], strict[2]}, words);
    EXPECT_EQ(causes(findings), "denied!, denied n1, denied n2, member_down n3");
    EXPECT_NE(findings[0].hint.find("--credentials"), std::string::npos) << "no restart helps";
}

// "Stopped by a signal, hangs, or overloaded", and a restart that changed nothing.
TEST(Why, AMemberRunsAtAnotherAddressThanTheFileSays) {
    Words words = {{"n3", {true, true, {}, "", "127.0.0.1:7303"}}};
    auto findings = found({why_says(1, "leader"), why_says(2, "follower"), silent_member(3)}, words);
    EXPECT_EQ(causes(findings), "other_address n3");
    EXPECT_NE(findings[0].what.find("runs at 127.0.0.1:7303, and not at 127.0.0.1:7203"), std::string::npos);
    words["n3"].client = "127.0.0.1:7203";
    findings = found({why_says(1, "leader"), why_says(2, "follower"), silent_member(3)}, words);
    EXPECT_NE(findings[0].what.find("is new since it started"), std::string::npos) << findings[0].what;
    EXPECT_EQ(findings[0].hint, "raftctl restart n3");
    words["n3"].client.clear();
    findings = found({why_says(1, "leader"), why_says(2, "follower"), silent_member(3)}, words);
    EXPECT_NE(findings[0].what.find("it reads its log"), std::string::npos)
        << "a restart would begin it again";
    EXPECT_EQ(findings[0].hint, "raftctl logs n3 shows how far its start is");
}

TEST(Why, MembersThatMovedTogetherDialEachOthersOldAddresses) {
    std::vector<MemberAnswer> all = {why_says(1, "candidate"), why_says(2, "candidate"),
                                     why_says(3, "candidate")};
    for (int i = 0; i < 3; ++i) {
        pb::Status& status = *all[static_cast<size_t>(i)].answer->mutable_status();
        status.mutable_members(i)->set_peer("127.0.0.1:730" + std::to_string(i + 1));
        for (pb::LinkStatus& link : *status.mutable_links())
            link.set_connected(false), link.set_failure("connection refused");
    }
    Words words = {{"n1", {true, true, {}, "/c/n1/data", ""}}, {"n2", {true, true, {}, "/c/n2/data", ""}}};
    auto findings = found(all, words);
    EXPECT_EQ(causes(findings), "no_leader!, not_connected n1, not_connected n1, not_connected n2");
    EXPECT_EQ(findings[1].what,
              "n1 isn't connected to n2 at 127.0.0.1:7102: connection refused; n2 listens at 127.0.0.1:7302");
    EXPECT_EQ(findings[1].hint,
              "set that address for n2 in the cluster.toml of n1, then: raftctl restart n1");
}

TEST(Why, NobodyIsElectedWhoseDisksHang) {
    auto findings = found({why_says(1, "follower", {"disk_stalled"}),
                           why_says(2, "follower", {"disk_stalled"}), why_says(3, "follower")});
    EXPECT_NE(findings[0].what.find("too few voters can write their vote: writes hang on the disk of n1"),
              std::string::npos)
        << findings[0].what;
}

TEST(Why, AnUnknownAlarmIsShownAsItIs) {
    EXPECT_EQ(
        causes(found({why_says(1, "leader", {"too_hot"}), why_says(2, "follower"), why_says(3, "follower")})),
        "too_hot n1");
}

TEST(Why, TheNewHalfOfAChangeHasNoMajority) {
    MemberAnswer leader = why_says(1, "leader");
    leader.answer->mutable_status()->set_config_joint(true);
    for (uint64_t id : {3, 4, 5}) leader.answer->mutable_status()->add_next_voters(id);
    auto findings = found({leader, why_says(2, "follower"), why_says(3, "follower")});
    EXPECT_EQ(causes(findings), "joint_half!");
    EXPECT_NE(findings.front().what.find("new half; missing: member 4, member 5"), std::string::npos);
}

TEST(Why, AFollowerIsFarBehind) {
    MemberAnswer leader = why_says(1, "leader");
    leader.answer->mutable_status()->set_last_index(50'000);
    follower(leader, 0).set_match_index(50'000);
    EXPECT_EQ(causes(found({leader, why_says(2, "follower"), why_says(3, "follower")})),
              "follower_behind n3");
    // Elected just now, it hasn't heard how far n3 is.
    follower(leader, 1).set_match_index(0);
    MemberAnswer three = why_says(3, "follower");
    three.answer->mutable_status()->set_last_index(50'000);
    EXPECT_EQ(causes(found({leader, why_says(2, "follower"), three})), "");
}

TEST(Why, OneRecord) {
    MemberAnswer leader = why_says(1, "leader");
    follower(leader, 1).set_match_lsn(5);
    std::vector<MemberAnswer> all = {leader, why_says(2, "follower"), why_says(3, "follower")};
    EXPECT_EQ(causes(found(all, {}, 5)), "lsn_committed");
    EXPECT_EQ(causes(found(all, {}, 8)), "lsn_beyond_end");
    auto findings = found(all, {}, 6);
    EXPECT_EQ(causes(findings), "lsn_waits!");
    EXPECT_NE(findings.front().what.find("missing on n3"), std::string::npos);
}

}  // namespace
}  // namespace raftd::view
