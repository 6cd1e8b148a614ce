// Verifies that `raftctl why` reports the cause, the affected member and a useful hint in each situation.
#include "view/diagnosis.h"

#include <gtest/gtest.h>

#include <cstring>

#include "view/backup.h"
#include "view/metrics.h"
#include "view/notes.h"
#include "view/top.h"

namespace raftd::view {
namespace {

using LogTails = std::map<std::string, LocalProcessInfo>;

conf::ClusterSpec three_member_spec() {
    conf::ClusterSpec spec;
    spec.name = "demo";
    for (uint64_t id = 1; id <= 3; ++id)
        spec.members.push_back({NodeId{id}, "n" + std::to_string(id), "127.0.0.1:710" + std::to_string(id),
                                "127.0.0.1:720" + std::to_string(id), false, 0, ""});
    return spec;
}

MemberResponse failure_from(uint64_t id, const char* failure, Reason reason = Reason::none) {
    MemberResponse response;
    response.endpoint = "127.0.0.1:720" + std::to_string(id);
    response.failure = failure;
    response.reason = reason;
    return response;
}

MemberResponse failure_from(uint64_t id) { return failure_from(id, "connection refused", Reason::connection_refused); }

MemberResponse status_from(uint64_t id, const char* role, const std::vector<std::string>& alarms = {}) {
    MemberResponse response;
    response.endpoint = "127.0.0.1:720" + std::to_string(id);
    pb::Status& status = *response.response.emplace().mutable_status();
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
    status.set_has_committed_in_term(std::string_view(role) == "leader");
    for (const std::string& alarm : alarms) status.add_alarms(alarm);
    for (uint64_t peer = 1; peer <= 3; ++peer) {
        pb::MemberInfo& info = *status.add_members();
        info.set_id(peer);
        info.set_name("n" + std::to_string(peer));
        info.set_peer("127.0.0.1:710" + std::to_string(peer));
        info.set_client("127.0.0.1:720" + std::to_string(peer));
        info.set_voter(true);
        status.add_voters(peer);
        if (peer == id) continue;
        pb::LinkStatus& link = *status.add_links();
        link.set_id(peer);
        link.set_connected(true);
        if (std::string_view(role) != "leader") continue;
        pb::FollowerStatus& follower = *status.add_followers();
        follower.set_id(peer);
        follower.set_connected(true);
        follower.set_match_index(9);
        follower.set_match_lsn(7);
    }
    return response;
}

pb::FollowerStatus& follower_status(MemberResponse& leader, int position) {
    return *leader.response->mutable_status()->mutable_followers(position);
}

std::vector<Finding> diagnose_responses(const std::vector<MemberResponse>& responses, const LogTails& log_tails = {},
                                        uint64_t lsn = 0) {
    return diagnose(build_cluster_view(responses, three_member_spec()), log_tails, lsn);
}

/// Formats each finding as "cause member", with `!` if it blocks commits. Expects every finding to have a
/// hint.
std::string summarize_causes(const std::vector<Finding>& findings) {
    std::string text;
    for (const Finding& finding : findings) {
        text += (text.empty() ? "" : ", ") + finding.cause + (finding.member.empty() ? "" : " " + finding.member) +
                (finding.blocks_commits ? "!" : "");
        EXPECT_FALSE(finding.hint.empty()) << finding.cause;
    }
    return text;
}

TEST(Diagnosis, HealthyClusterHasNoFindings) {
    EXPECT_EQ(summarize_causes(diagnose_responses(
                  {status_from(1, "leader"), status_from(2, "follower"), status_from(3, "follower")})),
              "");
}

TEST(Diagnosis, NamesTheClientsThatDelayOthers) {
    ClusterView view =
        build_cluster_view({status_from(1, "leader", {"client_delays_others client=shop resource=queries"}),
                            status_from(2, "follower"), status_from(3, "follower")},
                           three_member_spec());
    EXPECT_EQ(view.state, ClusterState::healthy);
    view.gateways.push_back({.member = "n2",
                             .url = "http://n2",
                             .state = GatewayView::State::up,
                             .alarms = {"client_delays_others client=mail resource=turns"}});
    const std::vector<Finding> findings = diagnose(view, {}, 0);
    ASSERT_EQ(summarize_causes(findings), "client_delays_others n1, client_delays_others n2");
    EXPECT_EQ(findings[0].message,
              "n1 has a client that has kept other clients waiting for a minute (client=shop resource=queries)");
    EXPECT_EQ(
        findings[1].message,
        "n2's gateway has a client that has kept other clients waiting for a minute (client=mail resource=turns)");
}

/// Returns the status of a member with the commit index `commit` to which a saver has reported.
MemberResponse with_backup(uint64_t id, const char* role, uint64_t commit, uint64_t lsn, uint64_t lag_ms) {
    MemberResponse response = status_from(id, role);
    pb::Status& status = *response.response->mutable_status();
    status.set_commit_index(commit);
    if (lsn == 0) return response;  // the member has restarted since the last report
    pb::Status::ContinuousBackup& backup = *status.mutable_backup()->add_locations();
    backup.set_lsn(lsn);
    backup.set_lag_ms(lag_ms);
    backup.set_evidence_age_ms(2000);
    return response;
}

// A member with outdated information must neither hide a lag nor cause a false alert.
TEST(BackupStatus, UsesTheBestInformationThatIsCertain) {
    const auto line = [](const std::vector<MemberResponse>& responses) {
        return format_other_processes(build_cluster_view(responses, three_member_spec()), false);
    };
    const MemberResponse restarted = with_backup(1, "leader", 9, 0, 0), isolated = with_backup(3, "follower", 4, 2, 0);
    EXPECT_EQ(line({restarted}), "");
    EXPECT_EQ(line({restarted, with_backup(2, "follower", 9, 5, 0)}),
              "backup: restorable up to LSN 5, up to date, checked 2 s ago\n");
    EXPECT_EQ(line({with_backup(1, "leader", 9, 4, 300), with_backup(2, "follower", 9, 2, 900'000), isolated}),
              "backup: restorable up to LSN 4, lag 300 ms, checked 2 s ago\n");
    EXPECT_EQ(line({with_backup(1, "leader", 9, 2, 900'000), isolated}),
              "backup: FAR BEHIND by " + format_duration(seconds(900)) + ", restorable up to LSN 2, checked 2 s ago\n");
    for (const auto& responses : {std::vector{restarted, isolated}, std::vector{isolated}})
        EXPECT_EQ(line(responses), "backup: restorable up to LSN 2, lag unknown, checked 2 s ago\n");

    MemberResponse silent = with_backup(3, "follower", 9, 2, 0), failing = with_backup(1, "leader", 9, 5, 0);
    silent.response->mutable_status()->mutable_backup()->mutable_locations(0)->clear_lsn();
    silent.response->mutable_status()->mutable_backup()->mutable_locations(0)->set_is_silent(true);
    failing.response->mutable_status()->mutable_backup()->mutable_locations(0)->set_problem("denied");
    EXPECT_EQ(line({restarted, silent}),
              "backup: FAILING, with no confirmed point to restore: no saver has reported for more than two minutes\n");
    EXPECT_EQ(line({with_backup(1, "leader", 9, 5, 0), silent}),
              "backup: restorable up to LSN 5, up to date, checked 2 s ago\n");
    EXPECT_EQ(line({failing, silent}),
              "backup: FAILING, restorable up to LSN 5, up to date, checked 2 s ago: denied\n");
    const auto hint = [](const MemberResponse& response) {
        return find_backup_progress(build_cluster_view({response}, three_member_spec())).value().hint;
    };
    EXPECT_TRUE(hint(silent).starts_with("check that raftctl snapshot save --follow is running"));
    EXPECT_TRUE(hint(failing).starts_with("the saver is running"));
}

TEST(BackupStatus, AppearsInJsonMetricsAndDiagnosis) {
    const auto expect = [](const MemberResponse& first, const char* json, const char* samples, const char* causes) {
        const ClusterView view =
            build_cluster_view({first, status_from(2, "follower"), status_from(3, "follower")}, three_member_spec());
        const std::string line = to_json(view).to_line();
        EXPECT_EQ(line.substr(std::min(line.find(R"("backup")"), line.size())).substr(0, std::strlen(json) + 1),
                  *json == 0 ? "" : json + std::string("}"));
        std::string found;
        for (const MetricFamily& family : collect_metrics(view, "n2"))
            for (const MetricSample& sample : family.samples)
                if (family.name.starts_with("raftd_backup_"))
                    found += family.name.substr(std::strlen("raftd_backup_")) + " " +
                             std::to_string(static_cast<int>(sample.value)) + ";";
        EXPECT_EQ(found, samples);
        if (view.leader != nullptr) {
            EXPECT_EQ(summarize_causes(diagnose(view, {}, 0)), causes);
        }
    };
    expect(status_from(1, "leader"), "", "", "");
    expect(with_backup(1, "leader", 9, 4, 60'000),
           R"("backup":{"lsn":4,"lag_ms":60000,"evidence_age_ms":2000,"problem":null})",
           "lsn 4;evidence_age_seconds 2;failing 0;lag_seconds 60;", "");
    expect(with_backup(1, "leader", 9, 4, 61'000),
           R"("backup":{"lsn":4,"lag_ms":61000,"evidence_age_ms":2000,"problem":null})",
           "lsn 4;evidence_age_seconds 2;failing 0;lag_seconds 61;", "backup_behind");
    expect(with_backup(1, "follower", 9, 4, 0),
           R"("backup":{"lsn":4,"lag_ms":null,"evidence_age_ms":2000,"problem":null})",
           "lsn 4;evidence_age_seconds 2;failing 0;", "");
    MemberResponse failing = status_from(1, "leader");
    failing.response->mutable_status()->mutable_backup()->add_locations()->set_problem("denied");
    expect(failing, R"("backup":{"lsn":null,"lag_ms":null,"evidence_age_ms":null,"problem":"denied"})", "failing 1;",
           "backup_failing");
}

TEST(Diagnosis, ReportsThatNoMemberResponds) {
    LogTails log_tails = {{"n1", {true, false, {}}}, {"n2", {true, false, {}}}, {"n3", {true, false, {}}}};
    auto findings = diagnose_responses({failure_from(1), failure_from(2), failure_from(3)}, log_tails);
    EXPECT_EQ(findings.front().cause, "no_response");
    EXPECT_EQ(findings.front().hint, "raftctl start");
    EXPECT_TRUE(findings.front().blocks_commits);
}

TEST(Diagnosis, ReportsMissingQuorum) {
    LogTails log_tails = {{"n1", {true, true, {}}}, {"n2", {true, false, {}}}, {"n3", {true, false, {}}}};
    auto findings = diagnose_responses({status_from(1, "candidate"), failure_from(2), failure_from(3)}, log_tails);
    EXPECT_EQ(summarize_causes(findings), "no_quorum!, member_down n2, member_down n3");
    EXPECT_EQ(findings.front().message, "only 1 of 3 voters are responding; a quorum needs 2");
    EXPECT_EQ(findings.front().hint, "raftctl start n2 n3");
    EXPECT_EQ(findings.front().members_to_start, (std::vector<std::string>{"n2", "n3"}));
    EXPECT_EQ(findings.back().members_to_start, std::vector<std::string>{"n3"});
}

TEST(Diagnosis, ReportsElectionInProgress) {
    EXPECT_EQ(summarize_causes(diagnose_responses(
                  {status_from(1, "candidate"), status_from(2, "follower"), status_from(3, "follower")})),
              "no_leader!");
}

TEST(Diagnosis, ReportsStoppedMember) {
    LogTails log_tails = {{"n3", {true, false, {}}}};
    EXPECT_EQ(summarize_causes(diagnose_responses(
                  {status_from(1, "leader"), status_from(2, "follower"), failure_from(3)}, log_tails)),
              "member_down n3");
}

TEST(Diagnosis, ReportsUnresponsiveRemoteMember) {
    auto findings = diagnose_responses({status_from(1, "leader"), status_from(2, "follower"), failure_from(3)});
    EXPECT_EQ(summarize_causes(findings), "member_down n3");
    EXPECT_EQ(findings.front().hint, "raftctl start n3 on its machine");
    findings = diagnose_responses({status_from(1, "leader"), status_from(2, "follower"),
                                   failure_from(3, "no response within 2 s", Reason::response_timeout)});
    EXPECT_EQ(findings.front().hint, "raftctl restart n3 on its machine");

    const auto hung = [](uint64_t id) { return failure_from(id, "no response within 2 s", Reason::response_timeout); };
    findings = diagnose_responses({status_from(1, "candidate"), failure_from(2), hung(3)});
    EXPECT_TRUE(findings.front().hint.starts_with("run raftctl restart n2 n3 on")) << findings.front().hint;
    EXPECT_EQ(diagnose_responses({hung(1), hung(2), hung(3)}).front().hint, "raftctl restart n1 on its machine");
}

TEST(Diagnosis, ReportsPausedMember) {
    LogTails log_tails = {{"n3", {true, true, {}}}};
    EXPECT_EQ(summarize_causes(diagnose_responses({status_from(1, "leader"), status_from(2, "follower"),
                                                   failure_from(3, "no response within 2 s", Reason::response_timeout)},
                                                  log_tails)),
              "member_silent n3");
}

TEST(Diagnosis, ReportsUnexpectedExit) {
    LogTails log_tails = {{"n3", {true, false, {"the disk failed to sync (exit code 20)", ""}}}};
    auto findings =
        diagnose_responses({status_from(1, "leader"), status_from(2, "follower"), failure_from(3)}, log_tails);
    EXPECT_EQ(summarize_causes(findings), "member_exited n3");
    EXPECT_NE(findings.front().message.find("exit code 20"), std::string::npos);
}

TEST(Diagnosis, ReportsDisconnectedFollower) {
    MemberResponse leader = status_from(1, "leader");
    follower_status(leader, 1).set_connected(false);
    EXPECT_EQ(summarize_causes(diagnose_responses({leader, status_from(2, "follower"), status_from(3, "follower")})),
              "not_connected n3");
}

ClusterView view_of(const std::vector<MemberResponse>& responses) {
    return build_cluster_view(responses, three_member_spec());
}

// The leader admits such appends, so its own status shows no refusal.
TEST(Diagnosis, AppendsStallIfTheQuorumNeedsAVoterThatCannotWrite) {
    MemberResponse leader = status_from(1, "leader");
    follower_status(leader, 1).set_connected(false);
    const auto refusal_with = [&](const MemberResponse& second) {
        return view_of({leader, second, failure_from(3)}).refusal_name;
    };
    for (const char* alarm : {"disk_stalled", "disk_failed", "log_removed"})
        EXPECT_EQ(refusal_with(status_from(2, "follower", {alarm})), alarm);
    MemberResponse full = status_from(2, "follower", {"disk_full"});
    EXPECT_EQ(refusal_with(full), "") << "it accepts entries while they fit";
    full.response->mutable_status()->set_is_log_blocked(true);
    EXPECT_EQ(refusal_with(full), "disk_full");
    MemberResponse installing = status_from(2, "follower");
    pb::Status& status = *installing.response->mutable_status();
    status.mutable_install()->set_index(status.applied_index() + 1);
    EXPECT_EQ(refusal_with(installing), "snapshot_install");
    status.set_applied_index(status.install().index());
    status.add_alarms("corrupt snapshot/1-9-ab.zst");
    EXPECT_EQ(refusal_with(installing), "") << "the snapshot only repairs its files";
    status.add_alarms("corrupt wal/2.wal");
    status.set_is_log_blocked(true);
    EXPECT_EQ(refusal_with(installing), "snapshot_install") << "it accepts no entries after a hole";
}

TEST(Diagnosis, AVoterWithAHoleCountsAsFailed) {
    MemberResponse leader = status_from(1, "leader");
    MemberResponse second = status_from(2, "follower", {"corrupt wal/2.wal"});
    EXPECT_EQ(count_failures_tolerated(view_of({leader, second, status_from(3, "follower")})), 1u)
        << "its entries are intact";
    second.response->mutable_status()->set_is_log_blocked(true);
    EXPECT_EQ(count_failures_tolerated(view_of({leader, second, status_from(3, "follower")})), 0u);
    follower_status(leader, 1).set_connected(false);
    const ClusterView stalled = view_of({leader, second, failure_from(3)});
    EXPECT_EQ(stalled.refusal_name, "corrupt");
    EXPECT_EQ(describe_refusal(stalled), "the quorum needs a voter whose log is corrupt");
}

TEST(Notes, CountVotersThatCannotWriteAndBothHalvesOfAJointConfiguration) {
    MemberResponse leader = status_from(1, "leader");
    const MemberResponse second = status_from(2, "follower"), third = status_from(3, "follower");
    EXPECT_EQ(count_failures_tolerated(view_of({leader, second, third})), 1u);
    EXPECT_TRUE(find_notes(view_of({leader, second, third})).empty());
    EXPECT_EQ(count_failures_tolerated(view_of({second, third})), std::nullopt);
    EXPECT_EQ(find_notes(view_of({leader, second, status_from(3, "follower", {"disk_full"})})).at(0).message,
              "the cluster can tolerate no further failure without n3");
    pb::Status& status = *leader.response->mutable_status();
    status.set_config_joint(true);
    status.add_next_voters(1);
    status.add_next_voters(2);
    EXPECT_EQ(count_failures_tolerated(view_of({leader, second, third})), 0u);
}

TEST(Notes, ReportADiskThatIsFullWithinAWeek) {
    const auto notes_with = [](uint64_t days) {
        MemberResponse third = status_from(3, "follower");
        third.response->mutable_status()->set_disk_full_seconds(days * 86'400);
        const ClusterView view = view_of({status_from(1, "leader"), status_from(2, "follower"), third});
        EXPECT_EQ(view.state, ClusterState::healthy);
        return find_notes(view);
    };
    EXPECT_TRUE(notes_with(6).at(0).message.starts_with("n3's disk will be full in about 6 days"));
    EXPECT_TRUE(notes_with(8).empty());
}

// Waiting does not help a member whose disk is too small for the snapshot.
TEST(Diagnosis, SuggestsDiskSpaceIfASnapshotDoesNotFit) {
    MemberResponse member = status_from(3, "follower");
    pb::Status& status = *member.response->mutable_status();
    pb::InstallStatus& install = *status.mutable_install();
    install.set_bytes(1u << 20);
    install.set_bytes_total(9u << 20);
    install.set_why("not enough disk space");
    const auto hint_with = [&](uint64_t free) {
        status.set_disk_free_bytes(free);
        return diagnose_responses({status_from(1, "leader"), status_from(2, "follower"), member}).at(0).hint;
    };
    EXPECT_EQ(hint_with(1u << 30), "raftctl wait caught-up n3");
    EXPECT_NE(hint_with(2u << 20).find("add space to its disk"), std::string::npos);

    install.clear_bytes();
    install.clear_bytes_total();  // the disk has no room even for the manifest
    status.add_alarms("disk_full");
    EXPECT_NE(hint_with(0).find("n3 has 0 B free; add space to its disk"), std::string::npos);
}

// An interrupted `member add` must not be diagnosed as a network problem.
TEST(Diagnosis, DistinguishesJoiningFromRemovedMember) {
    MemberResponse leader = status_from(1, "leader");
    leader.response->mutable_status()->mutable_members()->RemoveLast();
    leader.response->mutable_status()->mutable_followers()->RemoveLast();
    leader.response->mutable_status()->mutable_voters()->RemoveLast();
    MemberResponse joining = status_from(3, "follower");
    joining.response->mutable_status()->clear_members();
    auto findings = diagnose_responses({leader, status_from(2, "follower"), joining});
    EXPECT_EQ(summarize_causes(findings), "not_a_member n3");
    EXPECT_NE(findings.front().message.find("is not a member yet"), std::string::npos);
    // If the member's own log lists it, the member was removed and cannot rejoin under the same ID.
    findings = diagnose_responses({leader, status_from(2, "follower"), status_from(3, "follower")});
    EXPECT_EQ(summarize_causes(findings), "not_a_member n3");
    EXPECT_NE(findings.front().message.find("was removed from the cluster"), std::string::npos);
}

// The failed direction depends on whether the member still receives messages from the leader.
TEST(Diagnosis, ReportsDirectionOfOneWayLinkFailure) {
    MemberResponse leader = status_from(1, "leader"), third = status_from(3, "follower");
    leader.response->mutable_status()->set_election_timeout_ms(1000);
    follower_status(leader, 1).set_heard_ago_ms(1500);
    auto findings = diagnose_responses({leader, status_from(2, "follower"), third});
    EXPECT_EQ(summarize_causes(findings), "link_down n3");
    EXPECT_EQ(findings.front().message, "messages from leader n1 are not reaching n3, although the connection is open");
    third.response->mutable_status()->set_leader(1);
    findings = diagnose_responses({leader, status_from(2, "follower"), third});
    EXPECT_EQ(findings.front().message, "messages from n3 are not reaching leader n1, although the connection is open");
    third.response->mutable_status()->add_alarms("disk_failed EROFS: Read-only file system");
    findings = diagnose_responses({leader, status_from(2, "follower"), third});
    EXPECT_EQ(summarize_causes(findings), "disk_failed n3") << "it is silent because it cannot persist the term";
}

TEST(Diagnosis, IncludesReasonForRefusedPeer) {
    MemberResponse leader = status_from(1, "leader");
    follower_status(leader, 1).set_connected(false);
    leader.response->mutable_status()->mutable_links(1)->set_failure("refused: its directory is a copy");
    auto findings = diagnose_responses({leader, status_from(2, "follower"), status_from(3, "follower")});
    EXPECT_NE(findings.front().message.find("its directory is a copy"), std::string::npos) << findings.front().message;
}

TEST(Diagnosis, ReportsOtherClusterAtOneAddress) {
    MemberResponse foreign = failure_from(3, "belongs to cluster 7");
    foreign.is_wrong_cluster = true;
    auto findings = diagnose_responses({status_from(1, "leader"), status_from(2, "follower"), foreign});
    EXPECT_EQ(summarize_causes(findings), "other_cluster n3");
}

// In this case, cluster.toml is more likely to be wrong than the members.
TEST(Diagnosis, BlamesClusterFileIfOnlyOtherClusterResponds) {
    MemberResponse first = failure_from(1, "asked for cluster 8, this is 7"), second = failure_from(2);
    first.is_wrong_cluster = true;
    const auto findings = diagnose_responses({first, second, failure_from(3)});
    EXPECT_EQ(findings.front().cause, "other_cluster");
    EXPECT_NE(findings.front().message.find("this is 7"), std::string::npos) << findings.front().message;
    EXPECT_EQ(findings.front().hint.find("correct the id or the addresses in cluster.toml"), 0u);
}

TEST(Diagnosis, ReportsLeadershipTransfer) {
    MemberResponse leader = status_from(1, "leader");
    leader.response->mutable_status()->set_transfer_to(2);
    leader.response->mutable_status()->set_election_timeout_ms(1000);
    EXPECT_EQ(summarize_causes(diagnose_responses({leader, status_from(2, "follower"), status_from(3, "follower")})),
              "transfer n2!");
}

// The leader is only temporarily partitioned. A forced recovery would split the cluster in two.
TEST(Diagnosis, DoesNotSuggestRecoveryWhileAllMembersAreUp) {
    MemberResponse leader = status_from(1, "leader");
    for (int i : {0, 1}) leader.response->mutable_status()->mutable_followers(i)->set_connected(false);
    const auto findings = diagnose_responses({leader, status_from(2, "follower"), status_from(3, "follower")});
    ASSERT_FALSE(findings.empty());
    for (const Finding& finding : findings) EXPECT_EQ(finding.hint.find("recover"), std::string::npos) << finding.hint;
}

/// Returns the status of a follower in a cluster of seven voters, of which n4 to n7 do not respond.
MemberResponse survivor_status(uint64_t id, EntryId last, const std::vector<std::string>& alarms = {}) {
    MemberResponse response = status_from(id, "follower", alarms);
    pb::Status& status = *response.response->mutable_status();
    status.set_term(20 - id);  // the current term says nothing about the log
    status.set_last_term(raw(last.term));
    status.set_last_index(raw(last.index));
    for (uint64_t lost = 4; lost <= 7; ++lost) {
        pb::MemberInfo& info = *status.add_members();
        info.set_id(lost);
        info.set_name("n" + std::to_string(lost));
        info.set_voter(true);
    }
    return response;
}

TEST(Diagnosis, RecommendsTheBackupIfItIsMoreRecentThanTheSurvivor) {
    const struct {
        uint64_t term, index;  // the end of the backup; the survivor ends with term 3 and index 9
        const char* source;
    } cases[] = {
        {3, 10, "s3://BUCKET/PREFIX"},
        {4, 8, "s3://BUCKET/PREFIX"},
        {0, 10, "s3://BUCKET/PREFIX"},
        {3, 9, "n2"},
        {2, 7, "n2"},
        {0, 0, "n2"},
    };
    for (const auto& [term, index, source] : cases) {
        MemberResponse lagging = survivor_status(1, {Term{2}, Index{5}});
        pb::BackupPoint& end = *lagging.response->mutable_status()->mutable_backup()->mutable_end();
        end.set_term(term);
        end.set_index(index);

        const std::string hint = diagnose_responses({lagging, survivor_status(2, {Term{3}, Index{9}})}).front().hint;
        EXPECT_TRUE(hint.ends_with(std::string("--force-new-cluster ") + source)) << hint;
        EXPECT_NE(hint.find("backup"), std::string::npos) << hint;
    }
}

// A recovery from any other member would lose acknowledged records, or fail.
TEST(Diagnosis, RecommendsTheUsableSurvivorWithTheMostRecentLog) {
    const auto hint_for = [](const std::vector<std::string>& alarms, const LogTails& processes = {}) {
        return diagnose_responses({survivor_status(1, {Term{2}, Index{90}}), survivor_status(2, {Term{3}, Index{8}}),
                                   survivor_status(3, {Term{3}, Index{9}}, alarms)},
                                  processes)
            .front()
            .hint;
    };
    EXPECT_TRUE(hint_for({}).ends_with("on the machine of n3: raftctl stop && raftctl recover --force-new-cluster n3"));
    EXPECT_NE(hint_for({}).find("The logs of n4, n5, n6, n7 are unknown"), std::string::npos);
    EXPECT_TRUE(hint_for({"corrupt wal/1"}).ends_with("--force-new-cluster n2"));
    EXPECT_NE(hint_for({"corrupt wal/1"}).find("n3 has a more recent log"), std::string::npos);
    const std::string blank = hint_for({"quorum_lost blank=n4,n5,n7"});
    EXPECT_NE(blank.find("RAFTD_RECOVER=n3:"), std::string::npos) << blank;
    EXPECT_NE(blank.find("The logs of n6 are unknown"), std::string::npos) << blank;
    LogTails containers;
    containers["n1"].is_container = true;
    EXPECT_NE(hint_for({}, containers).find("RAFTD_RECOVER=n3:"), std::string::npos);
}

// A firewall separates this machine from the leader, which is otherwise healthy.
TEST(Diagnosis, ReportsLeaderUnreachableFromClient) {
    MemberResponse second = status_from(2, "follower"), third = status_from(3, "follower");
    for (MemberResponse* response : {&second, &third}) response->response->mutable_status()->set_leader(1);
    EXPECT_EQ(summarize_causes(diagnose_responses(
                  {failure_from(1, "no response within 2 s", Reason::response_timeout), second, third})),
              "leader_unreachable n1!");
}

// The members that are down may have the record, so it must not be reported as nonexistent.
TEST(Diagnosis, RecordMissingFromRespondingMembersIsPending) {
    const auto findings = diagnose_responses({status_from(1, "follower"), failure_from(2), failure_from(3)}, {}, 8);
    EXPECT_TRUE(std::ranges::any_of(findings, [](const Finding& finding) { return finding.cause == "lsn_waits"; }));
}

TEST(Diagnosis, ReportsInjectedFaultsAndAlarmDetails) {
    auto findings =
        diagnose_responses({status_from(1, "leader", {"clock_skew member=n2 difference=+9s"}),
                            status_from(2, "follower"), status_from(3, "follower", {"fault disconnect to all"})});
    EXPECT_EQ(summarize_causes(findings), "clock_skew n2, fault n3") << "the leader reports the skew of another member";
    EXPECT_NE(findings[0].message.find("member=n2"), std::string::npos) << findings[0].message;
    EXPECT_EQ(findings[1].hint, "raftctl fault clear n3");
}

TEST(Diagnosis, ReportsLeaderlessJointConfiguration) {
    MemberResponse first = status_from(1, "follower");
    first.response->mutable_status()->set_config_joint(true);
    for (uint64_t id : {1, 4, 5}) first.response->mutable_status()->add_next_voters(id);
    EXPECT_EQ(summarize_causes(diagnose_responses({first, status_from(2, "follower"), status_from(3, "follower")})),
              "joint_half!");
    first.response->mutable_status()->clear_next_voters();
    for (uint64_t id : {1, 2}) first.response->mutable_status()->add_next_voters(id);
    EXPECT_EQ(summarize_causes(diagnose_responses({first, status_from(2, "follower"), status_from(3, "follower")})),
              "no_leader!")
        << "both voter sets have a majority";
}

TEST(Diagnosis, ReportsPendingRecordWithoutLeader) {
    auto findings = diagnose_responses({status_from(1, "follower"), failure_from(2), failure_from(3)}, {}, 7);
    auto waiting = std::find_if(findings.begin(), findings.end(),
                                [](const Finding& finding) { return finding.cause == "lsn_waits"; });
    ASSERT_NE(waiting, findings.end());
    EXPECT_NE(waiting->message.find("there is no leader"), std::string::npos) << waiting->message;
}

TEST(Diagnosis, ReportsTrimmedRecord) {
    MemberResponse leader = status_from(1, "leader");
    leader.response->mutable_status()->set_first_lsn(4);
    EXPECT_EQ(
        summarize_causes(diagnose_responses({leader, status_from(2, "follower"), status_from(3, "follower")}, {}, 3)),
        "lsn_trimmed");
}

TEST(Diagnosis, ReportsFullDiskOfLeader) {
    MemberResponse leader = status_from(1, "leader", {"disk_full"});
    leader.response->mutable_status()->set_appends_refused("disk_full");
    EXPECT_EQ(summarize_causes(diagnose_responses(
                  {leader, status_from(2, "follower"), status_from(3, "follower", {"disk_stalled"})})),
              "disk_full n1!, disk_stalled n3");
}

// The leader refuses appends although it has no alarm itself.
TEST(Diagnosis, AlwaysReportsWhyAppendsAreRefused) {
    MemberResponse leader = status_from(1, "leader");
    auto causes_of = [&](const char* refused, const std::vector<std::string>& alarms) {
        leader.response->mutable_status()->set_appends_refused(refused);
        return summarize_causes(
            diagnose_responses({leader, status_from(2, "follower", alarms), status_from(3, "follower", alarms)}));
    };
    EXPECT_EQ(causes_of("disk_full", {"disk_full"}), "disk_full n2!, disk_full n3!");
    EXPECT_EQ(causes_of("stopping", {}), "stopping!");
    EXPECT_EQ(causes_of("something_new", {}), "something_new!");
}

TEST(Diagnosis, ReportsStallDurationAndFreeSpace) {
    MemberResponse full = status_from(1, "leader", {"disk_full"}), hung = status_from(2, "follower", {"disk_stalled"});
    full.response->mutable_status()->set_disk_free_bytes(3 << 20);
    hung.response->mutable_status()->set_unsynced_ms(12'300);
    auto findings = diagnose_responses({full, hung, status_from(3, "follower")});
    ASSERT_EQ(findings.size(), 2u);
    EXPECT_EQ(findings[0].message,
              "n1 is low on disk space (3 MiB free; appends need more than log.disk_free_min, by default 256 MiB)");
    EXPECT_EQ(findings[1].message, "n2 has a stalled disk (a write has been waiting 12.3 s for fsync)");
}

TEST(Diagnosis, ExplainsRefusedCommits) {
    for (const bool is_in_reserve : {false, true}) {
        MemberResponse full = status_from(1, "leader", {"disk_full"});
        full.response->mutable_status()->set_is_in_disk_reserve(is_in_reserve);
        const auto findings = diagnose_responses({full, status_from(2, "follower"), status_from(3, "follower")});
        EXPECT_EQ(findings.at(0).hint.find("consumers cannot save") != std::string::npos, is_in_reserve);
    }
}

TEST(Diagnosis, SuggestsATrimOnlyIfThatFreesSpace) {
    constexpr uint64_t kGib = 1u << 30;
    MemberResponse full = status_from(1, "leader", {"disk_full"}), former_leader = status_from(2, "follower");
    pb::Writer& writer = *former_leader.response->mutable_status()->add_writers();
    writer.set_client("reader");
    writer.set_bytes(kGib);
    const auto hint_with = [&](uint64_t record_bytes, uint64_t archive_bytes) {
        pb::Status& status = *full.response->mutable_status();
        status.set_disk_size_bytes(2 * kGib);
        status.set_data_bytes(record_bytes);
        status.set_archive_bytes(archive_bytes);
        return diagnose_responses({full, former_leader, status_from(3, "follower")}).at(0).hint;
    };

    EXPECT_NE(hint_with(kGib, kGib).find("remove old records with raftctl trim"), std::string::npos);
    EXPECT_EQ(hint_with(13'000, 13'000).find("trim"), std::string::npos);
    EXPECT_NE(hint_with(13'000, kGib).find("offset commits (client reader wrote the most)"), std::string::npos);
}

TEST(Diagnosis, NamesTheCheckpointThatKeepsDeletedRecords) {
    auto findings = diagnose_responses({status_from(1, "leader", {"retention_held checkpoint=7"}),
                                        status_from(2, "follower"), status_from(3, "follower")});
    ASSERT_EQ(summarize_causes(findings), "retention_held n1");
    EXPECT_TRUE(findings[0].message.ends_with("needs them (checkpoint=7)")) << findings[0].message;
    EXPECT_TRUE(findings[0].hint.ends_with("raftctl checkpoint delete LSN")) << findings[0].hint;
}

TEST(Diagnosis, HintNamesAffectedMember) {
    auto findings =
        diagnose_responses({status_from(1, "leader"), status_from(2, "follower", {"log_removed"}),
                            status_from(3, "follower", {"retention_held cursor=slow", "certificate_expiring"})});
    ASSERT_EQ(summarize_causes(findings), "log_removed n2, retention_held n3, certificate_expiring n3");
    EXPECT_TRUE(
        findings[0].hint.starts_with("rebuild the "
                                     "member with raftctl member replace n2 --local"))
        << findings[0].hint;
    EXPECT_TRUE(findings[1].message.ends_with("(cursor=slow)")) << findings[1].message;
    EXPECT_TRUE(findings[2].hint.starts_with("raftctl tls show")) << findings[2].hint;
}

TEST(Diagnosis, DistinguishesInodesFromDiskSpace) {
    auto findings = diagnose_responses({status_from(1, "leader", {"disk_full no_inodes"}), status_from(2, "follower")});
    EXPECT_NE(findings[0].message.find("is out of inodes"), std::string::npos) << findings[0].message;
    EXPECT_TRUE(findings[0].hint.starts_with("delete unneeded files")) << findings[0].hint;
}

TEST(Diagnosis, AdviceDependsOnTheReasonAndNotOnTheMessage) {
    const auto finding_for = [](Reason reason, bool is_denied = false) {
        MemberResponse absent = failure_from(3, "expired within 2 s", reason);
        absent.is_denied = is_denied;
        return diagnose_responses({status_from(1, "leader"), status_from(2, "follower"), absent}).at(0);
    };
    EXPECT_EQ(finding_for(Reason::name_unresolved).cause, "name_unresolved");
    EXPECT_TRUE(finding_for(Reason::name_unresolved).hint.ends_with("raftctl member remove n3"));
    EXPECT_EQ(finding_for(Reason::response_timeout).members_to_restart, std::vector<std::string>{"n3"});
    EXPECT_TRUE(finding_for(Reason::none).members_to_restart.empty());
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

TEST(Diagnosis, ReportsMissingClientCertificate) {
    MemberResponse rejected[] = {failure_from(1, "certificate required"), failure_from(2, "certificate required"),
                                 failure_from(3)};
    rejected[0].is_denied = rejected[1].is_denied = true;
    LogTails log_tails = {{"n1", {true, true, {}}}, {"n2", {true, true, {}}}, {"n3", {true, false, {}}}};
    auto findings = diagnose_responses({rejected[0], rejected[1], rejected[2]}, log_tails);
    EXPECT_EQ(summarize_causes(findings), "denied!, denied n1, denied n2, member_down n3");
    EXPECT_NE(findings[0].hint.find("--credentials"), std::string::npos) << "a restart would not help";
}

// A running member that refuses connections must not be diagnosed as hung.
TEST(Diagnosis, ReportsMemberNotListeningOnConfiguredAddress) {
    LogTails log_tails = {{"n3", {true, true, {}, "", "127.0.0.1:7303"}}};
    auto findings =
        diagnose_responses({status_from(1, "leader"), status_from(2, "follower"), failure_from(3)}, log_tails);
    EXPECT_EQ(summarize_causes(findings), "other_address n3");
    EXPECT_NE(findings[0].message.find("is listening on 127.0.0.1:7303, but cluster.toml has 127.0.0.1:7203"),
              std::string::npos);
    log_tails["n3"].client_address = "127.0.0.1:7203";
    findings = diagnose_responses({status_from(1, "leader"), status_from(2, "follower"), failure_from(3)}, log_tails);
    EXPECT_NE(findings[0].message.find("has just started, or its address"), std::string::npos) << findings[0].message;
    EXPECT_EQ(findings[0].hint, "raftctl restart n3");
    log_tails["n3"].client_address.clear();
    findings = diagnose_responses({status_from(1, "leader"), status_from(2, "follower"), failure_from(3)}, log_tails);
    EXPECT_NE(findings[0].message.find("it is still reading its log"), std::string::npos)
        << "a restart would only repeat the recovery";
    EXPECT_EQ(findings[0].hint, "raftctl logs n3 shows the startup progress");
}

TEST(Diagnosis, ReportsStalePeerAddresses) {
    std::vector<MemberResponse> responses = {status_from(1, "candidate"), status_from(2, "candidate"),
                                             status_from(3, "candidate")};
    for (int i = 0; i < 3; ++i) {
        pb::Status& status = *responses[static_cast<size_t>(i)].response->mutable_status();
        status.mutable_members(i)->set_peer("127.0.0.1:730" + std::to_string(i + 1));
        for (pb::LinkStatus& link : *status.mutable_links())
            link.set_connected(false), link.set_failure("connection refused");
    }
    LogTails log_tails = {{"n1", {true, true, {}, "/c/n1/data", ""}}, {"n2", {true, true, {}, "/c/n2/data", ""}}};
    auto findings = diagnose_responses(responses, log_tails);
    EXPECT_EQ(summarize_causes(findings), "no_leader!, not_connected n1, not_connected n1, not_connected n2");
    EXPECT_EQ(findings[1].message,
              "n1 is not connected to n2 at 127.0.0.1:7102: connection refused; n2 is listening on 127.0.0.1:7302");
    EXPECT_EQ(findings[1].hint, "set that address for n2 in n1's cluster.toml, then run raftctl restart n1");
}

TEST(Diagnosis, ReportsStalledDisksThatBlockElection) {
    auto findings = diagnose_responses({status_from(1, "follower", {"disk_stalled"}),
                                        status_from(2, "follower", {"disk_stalled"}), status_from(3, "follower")});
    EXPECT_NE(findings[0].message.find("too few voters can persist their vote: disk writes are stalled on n1"),
              std::string::npos)
        << findings[0].message;
}

TEST(Diagnosis, ReportsUnknownAlarmVerbatim) {
    EXPECT_EQ(summarize_causes(diagnose_responses(
                  {status_from(1, "leader", {"too_hot"}), status_from(2, "follower"), status_from(3, "follower")})),
              "too_hot n1");
}

TEST(Diagnosis, ReportsNewVotersWithoutMajority) {
    MemberResponse leader = status_from(1, "leader");
    leader.response->mutable_status()->set_config_joint(true);
    for (uint64_t id : {3, 4, 5}) leader.response->mutable_status()->add_next_voters(id);
    auto findings = diagnose_responses({leader, status_from(2, "follower"), status_from(3, "follower")});
    EXPECT_EQ(summarize_causes(findings), "joint_half!");
    EXPECT_NE(findings.front().message.find("new voters; missing: member 4, member 5"), std::string::npos);
}

TEST(Diagnosis, JudgesLagByTime) {
    for (const auto& [lag_ms, is_n2_up, causes] : {std::tuple{9'999u, true, ""},
                                                   {10'000u, true, "follower_behind n3"},
                                                   {999u, false, "member_down n2"},
                                                   {1'000u, false, "follower_behind n3!, member_down n2"}}) {
        MemberResponse leader = status_from(1, "leader");
        leader.response->mutable_status()->set_last_index(50'000);
        leader.response->mutable_status()->set_election_timeout_ms(1'000);
        follower_status(leader, 0).set_connected(is_n2_up);
        follower_status(leader, 1).set_lag_ms(lag_ms);
        follower_status(leader, 1).set_caught_up(lag_ms < 1'000);
        const ClusterView view = build_cluster_view(
            {leader, is_n2_up ? status_from(2, "follower") : failure_from(2), status_from(3, "follower")}, {});
        EXPECT_EQ(summarize_causes(diagnose(view, {}, 0)), causes);
        EXPECT_EQ(view.state == ClusterState::healthy, lag_ms == 9'999);
        EXPECT_EQ(count_failures_tolerated(view), 0u);
    }
}

// A burst that is only a moment old can take minutes to reach a voter on a slow link.
TEST(Diagnosis, JudgesLagBySize) {
    const auto view_with = [](bool is_caught_up, bool is_n2_up) {
        MemberResponse leader = status_from(1, "leader"), behind = status_from(3, "follower");
        leader.response->mutable_status()->set_election_timeout_ms(1'000);
        leader.response->mutable_status()->set_last_lsn(12'007);
        leader.response->mutable_status()->set_data_bytes(13u << 20);
        behind.response->mutable_status()->set_data_bytes(1u << 20);
        behind.response->mutable_status()->set_commit_index(5);
        follower_status(leader, 0).set_connected(is_n2_up);
        follower_status(leader, 1).set_lag_ms(300);
        follower_status(leader, 1).set_caught_up(is_caught_up);
        return build_cluster_view({leader, is_n2_up ? status_from(2, "follower") : failure_from(2), behind}, {});
    };

    EXPECT_EQ(count_failures_tolerated(view_with(true, true)), 1u);
    EXPECT_EQ(count_failures_tolerated(view_with(false, true)), 0u);
    EXPECT_EQ(view_with(false, true).state, ClusterState::healthy);
    EXPECT_EQ(view_with(true, false).refusal_name, "");
    EXPECT_EQ(describe_refusal(view_with(false, false)),
              "the quorum needs a voter that is catching up (n3 is 12000 records (about 12 MiB) and 300 ms behind)");
}

TEST(Diagnosis, ExplainsStateOfOneRecord) {
    MemberResponse leader = status_from(1, "leader");
    follower_status(leader, 1).set_match_lsn(5);
    std::vector<MemberResponse> responses = {leader, status_from(2, "follower"), status_from(3, "follower")};
    EXPECT_EQ(summarize_causes(diagnose_responses(responses, {}, 5)), "lsn_committed");
    EXPECT_EQ(summarize_causes(diagnose_responses(responses, {}, 8)), "lsn_beyond_end");
    auto findings = diagnose_responses(responses, {}, 6);
    EXPECT_EQ(summarize_causes(findings), "lsn_waits!");
    EXPECT_NE(findings.front().message.find("missing on n3"), std::string::npos);
}

}  // namespace
}  // namespace raftd::view
