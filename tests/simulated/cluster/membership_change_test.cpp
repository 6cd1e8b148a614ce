// Tests ConfigChecker, which detects invalid membership changes, and MemberOperator, which changes the
// membership of a simulated cluster in the same way as raftctl.
#include <gtest/gtest.h>

#include "sim/actors/member_operator.h"

namespace raftd::sim {
namespace {

Member voter(uint64_t id) { return {NodeId{id}, false, false, 0}; }
Member learner(uint64_t id) { return {NodeId{id}, true, false, 0}; }

/// The log of a three-voter cluster to which leader n1 appends configurations.
struct ConfigLog {
    Coverage coverage;
    ConfigChecker checker;
    ConfigChecker::Proposer proposer{1, 100, true, [this](NodeId) { return lag; }, 10};
    uint64_t lag = 0, index = 0;

    static daemon::MemberInfos infos_of(const Configuration& membership) {
        daemon::MemberInfos infos;
        for (const auto* voter_set : {&membership.current, &membership.incoming})
            for (const Member& member : *voter_set) {
                daemon::MemberInfo info;
                info.id = member.id;
                info.incarnation = {raw(member.id), 7};
                infos.emplace(member.id, info);
            }
        return infos;
    }
    static daemon::ClusterConfig genesis() {
        Configuration three{{voter(1), voter(2), voter(3)}, {}, false};
        return {Index{0}, three, infos_of(three)};
    }
    ConfigLog() : checker(genesis(), 0, coverage) {
        for (int i = 0; i < 3; ++i) checker.add_member();
    }
    /// Appends a configuration. Returns the violation that the checker reports, or an empty string.
    std::string append_config(const Configuration& membership, daemon::MemberInfos infos = {}) {
        if (infos.empty()) infos = infos_of(membership);
        ++index;
        return checker.append(1, index, index * 1000, membership, &infos, proposer).value_or("");
    }
    bool rejects(const Configuration& membership, const char* message) {
        return append_config(membership).find(message) != std::string::npos;
    }
};

const std::vector<Member> kThreeVoters{voter(1), voter(2), voter(3)};

TEST(SimConfigChecker, AcceptsValidJointChange) {
    ConfigLog configs;
    const std::vector<Member> with_four{voter(1), voter(2), voter(3), learner(4)};
    const std::vector<Member> four{voter(1), voter(2), voter(3), voter(4)};
    EXPECT_EQ(configs.append_config({with_four, {}, false}), "");
    EXPECT_EQ(configs.append_config({with_four, four, true}), "");
    EXPECT_EQ(configs.append_config({four, {}, false}), "");
    configs.checker.commit_upto(1, 3);
    EXPECT_EQ(configs.checker.at(configs.checker.committed()).index, 3u);
    EXPECT_EQ(configs.checker.committed_at(2).index, 2u);
}

TEST(SimConfigChecker, DetectsInvalidChanges) {
    const std::vector<Member> two{voter(1), voter(2)};
    const std::vector<Member> with_four{voter(1), voter(2), voter(3), learner(4)};
    const std::vector<Member> four{voter(1), voter(2), voter(3), voter(4)};
    EXPECT_TRUE(ConfigLog().rejects({two, {}, false}, "without joint consensus"));
    EXPECT_TRUE(ConfigLog().rejects({{learner(1)}, {}, false}, "there are no voters"));
    EXPECT_TRUE(ConfigLog().rejects({kThreeVoters, {learner(1)}, true}, "there are no voters"));
    EXPECT_TRUE(ConfigLog().rejects({two, kThreeVoters, true}, "C_old differs from the previous"));
    EXPECT_TRUE(ConfigLog().rejects({{voter(2), voter(1), voter(3)}, {}, false}, "duplicated or not sorted"));
    {
        ConfigLog configs;
        ASSERT_EQ(configs.append_config({kThreeVoters, two, true}), "");
        EXPECT_TRUE(configs.rejects({kThreeVoters, {}, false}, "must be followed by C_new"));
    }
    {
        ConfigLog configs;
        configs.proposer.commit = 0;
        ASSERT_EQ(configs.append_config({kThreeVoters, two, true}), "");
        EXPECT_TRUE(configs.rejects({two, {}, false}, "the previous configuration is not committed"));
    }
    {
        ConfigLog configs;
        configs.proposer.has_committed_in_term = false;
        EXPECT_TRUE(configs.rejects({kThreeVoters, two, true}, "has not committed an entry of its own term"));
    }
    {
        ConfigLog configs;
        ASSERT_EQ(configs.append_config({with_four, {}, false}), "");
        configs.lag = 11;
        EXPECT_TRUE(configs.rejects({with_four, four, true}, "is 11 entries behind"));
    }
    {
        ConfigLog configs;
        ASSERT_EQ(configs.append_config({with_four, {}, false}), "");
        ASSERT_EQ(configs.append_config({kThreeVoters, {}, false}), "");
        EXPECT_TRUE(configs.rejects({with_four, {}, false}, "reuses an old ID"));
    }
    {
        ConfigLog configs;
        daemon::MemberInfos infos = ConfigLog::infos_of({kThreeVoters, {}, false});
        infos.at(NodeId{1}).name = infos.at(NodeId{3}).name = "n1";
        EXPECT_NE(
            configs.append_config({kThreeVoters, {}, false}, infos).find("two voters share the name or address n1"),
            std::string::npos);
    }
    {
        ConfigLog configs;
        daemon::MemberInfos infos = ConfigLog::infos_of({kThreeVoters, {}, false});
        infos.at(NodeId{2}).incarnation.low = 8;
        EXPECT_NE(configs.append_config({kThreeVoters, {}, false}, infos).find("changed its incarnation"),
                  std::string::npos);
    }
}

TEST(SimConfigChecker, QuorumNeedsMajorityOfEachVoterSet) {
    auto from = [](std::set<uint64_t> ids) {
        return [ids = std::move(ids)](NodeId id) { return ids.contains(raw(id)); };
    };
    const Configuration three{{voter(1), voter(2), voter(3), learner(4), learner(5)}, {}, false};
    EXPECT_TRUE(ConfigChecker::has_quorum(three, from({1, 3})));
    EXPECT_FALSE(ConfigChecker::has_quorum(three, from({1, 4, 5})));
    const Configuration joint{{voter(1), voter(2), voter(3)}, {voter(4), voter(5), voter(6)}, true};
    EXPECT_FALSE(ConfigChecker::has_quorum(joint, from({1, 2, 3, 4})));
    EXPECT_FALSE(ConfigChecker::has_quorum(joint, from({1, 4, 5, 6})));
    EXPECT_TRUE(ConfigChecker::has_quorum(joint, from({1, 2, 4, 6})));
}

TEST(SimChangeStats, AccumulatesAcrossRuns) {
    ChangeStats totals, parsed;
    totals.record(ChangeKind::remove, ChangeStats::Outcome::completed);
    totals.record(ChangeKind::transfer, ChangeStats::Outcome::completed);
    totals.record(ChangeKind::remove_leader, ChangeStats::Outcome::refused);
    parsed.parse(totals.text());
    parsed.parse(totals.text());
    EXPECT_EQ(parsed.completed(), 2u);  // a leadership transfer is not a membership change
    totals.add(totals);
    EXPECT_EQ(parsed.text(), totals.text());
}

struct MemberOperatorTest : testing::Test, SimContext {
    MemberOperatorTest() : sim::SimContext(21) {}
    Cluster cluster{*this, {}};
    MemberOperator admin{*this, cluster, 190};

    void SetUp() override {
        for (uint32_t i = 1; i <= cluster.count(); ++i) cluster.start(i);
        until([&] { return cluster.checker().leader() != 0 && cluster.checker().committed() > 0; });
    }
    template <class Done>
    void until(Done&& done) {
        Instant end = kernel.now() + seconds(60);
        while (!done() && kernel.now() < end) kernel.run_until(kernel.now() + milliseconds(5));
        ASSERT_TRUE(done());
    }
    ChangeStats::Outcome run_change(ChangeKind kind) {
        admin.start({.kind = kind});
        until([&] { return !admin.is_busy(); });
        return admin.outcome();
    }
    const Configuration& members() {
        const ConfigChecker& configs = cluster.checker().configs;
        return configs.at(configs.committed()).config.membership;
    }
};

using ChangeEnd = ChangeStats::Outcome;

TEST_F(MemberOperatorTest, CompletesEachKindOfChange) {
    EXPECT_EQ(run_change(ChangeKind::add_voter), ChangeEnd::completed);
    EXPECT_EQ(members().current.size(), 4u);
    EXPECT_TRUE(ConfigChecker::is_voter(members(), NodeId{4}));
    EXPECT_EQ(run_change(ChangeKind::replace), ChangeEnd::completed);
    EXPECT_TRUE(ConfigChecker::is_voter(members(), NodeId{5}));
    EXPECT_EQ(members().current.size(), 4u);
    EXPECT_EQ(run_change(ChangeKind::replace_all), ChangeEnd::completed);
    for (uint64_t id = 1; id <= 5; ++id) EXPECT_FALSE(ConfigChecker::is_member(members(), NodeId{id}));
    EXPECT_EQ(run_change(ChangeKind::add_learner), ChangeEnd::completed);
    EXPECT_EQ(run_change(ChangeKind::promote), ChangeEnd::completed);
    EXPECT_EQ(run_change(ChangeKind::remove_leader), ChangeEnd::completed);
    EXPECT_EQ(run_change(ChangeKind::address), ChangeEnd::completed);
    // This change succeeds only if the members can connect to the new address.
    EXPECT_EQ(run_change(ChangeKind::add_voter), ChangeEnd::completed);
    EXPECT_EQ(admin.stats.completed(), 8u);
}

TEST_F(MemberOperatorTest, InvalidChangesAreRejectedWithoutEffect) {
    const auto before = cluster.checker().configs.committed();
    EXPECT_EQ(run_change(ChangeKind::dead_address), ChangeEnd::refused);
    EXPECT_EQ(run_change(ChangeKind::wrong_address), ChangeEnd::refused);
    cluster.kill(1 + cluster.checker().leader() % 3);
    kernel.run_until(kernel.now() + seconds(2));
    EXPECT_EQ(run_change(ChangeKind::shrink_to_dead), ChangeEnd::refused);
    EXPECT_EQ(cluster.checker().configs.committed(), before);
    EXPECT_EQ(coverage[CoveragePoint::dead_address_refused], 1u);
    EXPECT_EQ(coverage[CoveragePoint::wrong_address_refused], 1u);
    EXPECT_GT(coverage[CoveragePoint::change_would_lose_quorum], 0u);
}

// A learner that will replace a voter has the voter's name. Regression test: automatic promotion created two
// voters with one name, which blocked every later change that kept both.
TEST_F(MemberOperatorTest, LearnerWithVotersNameIsNotAutoPromoted) {
    auto with_namesake = [&](bool promote) -> TargetBuilder {
        return [this, promote](const pb::MemberList& list) -> std::optional<TargetMembers> {
            TargetMembers target = client::copy_members(list);
            if (target.size() == 3) {
                auto namesake = admin.provision(list, 0, "n1");
                EXPECT_EQ(namesake->name(), "n1");
                target.push_back(*namesake);
            }
            target.back().set_promote(promote && !target.back().voter());
            return target;
        };
    };
    admin.start({.target = with_namesake(false)});
    until([&] { return !admin.is_busy(); });
    ASSERT_EQ(admin.outcome(), ChangeEnd::completed);
    admin.start({.target = with_namesake(true)});
    until([&] { return !admin.is_busy(); });
    EXPECT_EQ(admin.outcome(), ChangeEnd::refused);
    EXPECT_FALSE(ConfigChecker::is_voter(members(), NodeId{4}));
}

// The log records the intent to promote, so the next leader completes the change.
TEST_F(MemberOperatorTest, ChangeContinuesUnderNewLeader) {
    const uint32_t first = cluster.checker().leader();
    admin.start({.kind = ChangeKind::add_voter});
    until([&] { return cluster.checker().configs.active(first) != 0; });
    cluster.kill(first);
    until([&] { return !admin.is_busy(); });
    EXPECT_EQ(admin.outcome(), ChangeEnd::completed);
    EXPECT_TRUE(ConfigChecker::is_voter(members(), NodeId{4}));
    EXPECT_EQ(coverage[CoveragePoint::change_resumed], 1u);
}

}  // namespace
}  // namespace raftd::sim
