// Tests the steps that change the current membership to the membership in cluster.toml.
#include "cli/membership/member_edit.h"

#include <gtest/gtest.h>

namespace raftd::cli {
namespace {

pb::MemberInfo make_member_info(uint64_t id, const std::string& name, bool voter) {
    pb::MemberInfo info;
    info.set_id(id);
    info.set_name(name);
    info.set_peer("h:" + std::to_string(id));
    info.set_client("h:" + std::to_string(100 + id));
    info.set_voter(voter);
    return info;
}
pb::MemberList make_member_list(const TargetMembers& members) {
    pb::MemberList list;
    uint64_t highest = 0;
    for (const pb::MemberInfo& member : members) {
        *list.add_members() = member;
        highest = std::max(highest, member.id());
    }
    list.set_next_id(highest + 1);
    return list;
}
conf::ClusterSpec make_cluster_spec(const TargetMembers& members) {
    conf::ClusterSpec file;
    for (const pb::MemberInfo& member : members) file.members.push_back(to_member_spec(member));
    return file;
}
const pb::MemberInfo n1 = make_member_info(1, "n1", true), n2 = make_member_info(2, "n2", true),
                     n3 = make_member_info(3, "n3", true), n4 = make_member_info(4, "n4", true);

/// Formats members like `1n1+ 9n2`: ID, name, `+` for a voter, and `?` for a learner that will be promoted.
std::string summarize_members(const TargetMembers& members) {
    std::string summary;
    for (const pb::MemberInfo& member : members) {
        summary += (summary.empty() ? "" : " ") + std::to_string(member.id()) + member.name();
        if (member.voter())
            summary += "+";
        else if (member.promote())
            summary += "?";
    }
    return summary;
}
/// Formats the membership after the new members have joined and after the complete edit, separated by `|`.
std::string summarize_steps(const TargetMembers& current, MemberEdit edit) {
    const std::string first = summarize_members(members_after_joins(make_member_list(current), edit));
    return first + " | " +
           summarize_members(
               members_after_edit(make_member_list(members_after_joins(make_member_list(current), edit)), edit));
}
conf::MemberSpec voter_spec(uint64_t id, const std::string& name) {
    return to_member_spec(make_member_info(id, name, true));
}
conf::MemberSpec learner_spec(uint64_t id, const std::string& name) {
    return to_member_spec(make_member_info(id, name, false));
}

// Otherwise, a typo in the file would remove a healthy member. ID 4 was used before, and ID 9 was not.
TEST(MemberEdit, AMistypedIdIsAnError) {
    for (const uint64_t id : {4, 9}) {
        pb::MemberList list = make_member_list({n1, n2, n3});
        list.set_next_id(6);
        const auto edit = diff_members(list, make_cluster_spec({n1, n2, make_member_info(id, "n3", true)}));
        ASSERT_FALSE(edit) << id;
        EXPECT_EQ(edit.error().message.find("n3 has id 3, not " + std::to_string(id)), 0u);
    }
}

// The ID in cluster.toml may come from either directory, so it cannot say which of the two members is joining.
TEST(MemberEdit, TheNewerOfTwoNamesakesIsJoining) {
    const pb::MemberList list = make_member_list({n1, n2, n3, make_member_info(4, "n3", false)});
    for (const uint64_t listed : {0, 3, 4}) {
        EXPECT_FALSE(is_unfinished_join(list, voter_spec(3, "n3"), NodeId{listed})) << listed;
        EXPECT_TRUE(is_unfinished_join(list, voter_spec(4, "n3"), NodeId{listed})) << listed;
    }
}

// A file without config_index may be outdated, so the prompt is the only protection against it.
TEST(MemberEdit, DisruptionsAreListed) {
    pb::MemberInfo moved = n2, preferred = n2;
    moved.set_peer("x:1");
    moved.set_client("x:2");
    preferred.set_priority(5);
    const pb::MemberInfo learner = make_member_info(3, "n3", false);
    const struct {
        TargetMembers current, file;
        const char* expected;
    } cases[] = {
        {{n1, n2}, {n1, preferred, n3}, ""},
        {{n1, learner}, {n1, n3}, ""},
        {{n1, learner}, {n1}, "remove n3"},
        {{n1, n2, n3, n4}, {n1, learner}, "remove n2, demote n3, remove n4"},
        {{n1, n2}, {n1, moved}, "change the peer address of n2 to x:1, change the client address of n2 to x:2"},
    };
    for (const auto& test : cases) {
        conf::ClusterSpec file = make_cluster_spec(test.file);
        for (conf::MemberSpec& member : file.members) member.id = NodeId{};
        const pb::MemberList list = make_member_list(test.current);
        EXPECT_EQ(describe_disruptions(list, *diff_members(list, file)), test.expected);
    }
}

TEST(MemberEdit, OneVoterIsPromotedByTheLeader) {
    EXPECT_EQ(summarize_steps({n1}, {{voter_spec(2, "n2")}, {}}), "1n1+ 2n2? | 1n1+ 2n2?");
}

// Otherwise, the cluster would temporarily have two voters and tolerate no failure.
TEST(MemberEdit, SeveralVotersArePromotedTogether) {
    EXPECT_EQ(summarize_steps({n1}, {{voter_spec(2, "n2"), voter_spec(3, "n3")}, {}}), "1n1+ 2n2 3n3 | 1n1+ 2n2+ 3n3+");
    EXPECT_EQ(summarize_steps({n1, n2}, {{voter_spec(3, "n3"), learner_spec(4, "n4")}, {NodeId{1}}}),
              "1n1+ 2n2+ 3n3 4n4 | 2n2+ 3n3+ 4n4");
}

TEST(MemberEdit, PromotesAndDemotesMembers) {
    EXPECT_EQ(summarize_steps({n1, n2}, {{learner_spec(2, "n2")}, {}}), "1n1+ 2n2+ | 1n1+ 2n2");
    EXPECT_EQ(summarize_steps({n1, make_member_info(2, "n2", false)}, {{voter_spec(2, "n2")}, {}}),
              "1n1+ 2n2? | 1n1+ 2n2?");
}

TEST(MemberEdit, ReplacementJoinsBeforeOldMemberLeaves) {
    EXPECT_EQ(summarize_steps({n1, n2}, {{voter_spec(3, "n2")}, {NodeId{2}}}), "1n1+ 2n2+ 3n2 | 1n1+ 3n2+");
    // Two learners cannot share a name, so the old learner is removed in the same step.
    EXPECT_EQ(summarize_steps({n1, make_member_info(2, "n2", false)}, {{learner_spec(3, "n2")}, {NodeId{2}}}),
              "1n1+ 3n2 | 1n1+ 3n2");
    // The replacement that an earlier call added has been lost too.
    EXPECT_EQ(
        summarize_steps({n1, n2, make_member_info(3, "n2", false)}, {{voter_spec(4, "n2")}, {NodeId{2}, NodeId{3}}}),
        "1n1+ 2n2+ 4n2 | 1n1+ 4n2+");
}

// If a call is interrupted while the new member is a learner, the next call must reuse that member. Adding
// another one would always be refused.
TEST(MemberEdit, ResumesUnfinishedJoin) {
    const auto partial = make_member_list({n1, n2, make_member_info(3, "n2", false)});
    constexpr NodeId kListed{2};
    EXPECT_TRUE(is_unfinished_join(partial, voter_spec(3, "n2"), kListed));
    EXPECT_TRUE(is_unfinished_join(partial, voter_spec(4, "n2"), kListed)) << "not in the cluster yet";
    EXPECT_FALSE(is_unfinished_join(partial, voter_spec(2, "n2"), kListed));
    const auto replaced = make_member_list({n1, make_member_info(3, "n2", true)});
    EXPECT_TRUE(is_unfinished_join(replaced, voter_spec(3, "n2"), kListed)) << "cluster.toml was not updated";
    EXPECT_FALSE(is_unfinished_join(replaced, voter_spec(3, "n2"), NodeId{3})) << "this is the member to replace";
    EXPECT_FALSE(is_unfinished_join(replaced, voter_spec(1, "n2"), kListed)) << "the ID belongs to another member";
}

TEST(MemberEdit, IsDerivedFromClusterFile) {
    conf::ClusterSpec file = make_cluster_spec({n1, n2});
    file.members[0].id = NodeId{};  // without an ID, the member is matched by name
    file.members[1].priority = 4;
    file.members.push_back(voter_spec(0, "n9"));
    const auto edit = diff_members(make_member_list({n1, n2, n3}), file);
    ASSERT_TRUE(edit);
    EXPECT_EQ(edit->upserts.size(), 2u);
    EXPECT_EQ(edit->removals, std::set{NodeId{3}});
    EXPECT_EQ(describe_edit(make_member_list({n1, n2, n3}), *edit),
              (std::vector<std::string>{"~ n2: priority 0 -> 4", "+ n9 (voter, peer h:0)", "- n3 (id 3, voter)"}));
    EXPECT_TRUE(diff_members(make_member_list({n1, n2}), make_cluster_spec({n1, n2}))->empty());
    file = make_cluster_spec({n1});
    file.members[0].name = "other";
    EXPECT_EQ(diff_members(make_member_list({n1}), file).error().code, Errc::bad_input);
}

TEST(MemberEdit, WarnsAboutLossOfFaultTolerance) {
    EXPECT_NE(describe_tolerance_loss(make_member_list({n1, n2, n3}), {{}, {NodeId{3}}}), "");
    EXPECT_EQ(describe_tolerance_loss(make_member_list({n1, n2, n3}), {{learner_spec(3, "n3")}, {}}), "")
        << "a learner can be promoted again";
    EXPECT_EQ(describe_tolerance_loss(make_member_list({n1, n2, n3, n4}), {{}, {NodeId{3}}}), "");
    EXPECT_EQ(describe_tolerance_loss(make_member_list({n1, n2, n3}), {{voter_spec(4, "n4")}, {NodeId{3}}}), "");
    EXPECT_EQ(describe_tolerance_loss(make_member_list({n1, n2}), {{}, {NodeId{2}}}), "")
        << "two voters already tolerate no failure";
}

TEST(MemberEdit, AnImpairedVoterDoesNotCountTowardFaultTolerance) {
    const Impairments impaired{{NodeId{2}, "n2 is down"}};
    EXPECT_EQ(describe_tolerance_loss(make_member_list({n1, n2, n3, n4}), {{}, {NodeId{3}}}, impaired),
              "leave 3 voters, of which 2 can accept appends (n2 is down): the cluster can no longer tolerate "
              "a voter failure");
    EXPECT_EQ(describe_tolerance_loss(make_member_list({n1, n2, n3, n4}), {{}, {NodeId{2}}}, impaired), "");
    EXPECT_EQ(
        describe_tolerance_loss(make_member_list({n1, n2, n3, n4}), {{voter_spec(5, "n5")}, {NodeId{3}}}, impaired),
        "");
}

// The membership has changed since the file last matched `before`.
TEST(StaleClusterFile, DetectsRevertedConcurrentChanges) {
    const TargetMembers before{n1, n2};
    auto undone_changes = [&](const TargetMembers& current, const TargetMembers& file) {
        return find_reverted_changes(before, make_member_list(current), make_cluster_spec(file));
    };
    using Words = std::vector<std::string>;
    EXPECT_EQ(undone_changes({n1, n2, n3}, before), Words{"n3 joined"});
    EXPECT_EQ(undone_changes({n1}, before), Words{"n2 left"});
    EXPECT_EQ(undone_changes({n1, make_member_info(2, "n2", false)}, before), Words{"n2 became a learner"});
    pb::MemberInfo moved = n2;
    moved.set_peer("h:9");
    EXPECT_EQ(undone_changes({n1, moved}, before), Words{"n2 moved to h:9"});
    moved = n2;
    moved.set_priority(3);
    EXPECT_EQ(undone_changes({n1, moved}, before), Words{"n2's priority changed to 3"});
    EXPECT_EQ(undone_changes({n1, moved}, {n1, moved}), Words{}) << "the file has the same change";
}

TEST(StaleClusterFile, AllowsResumingInterruptedChange) {
    const TargetMembers before{n1, n2};
    const pb::MemberInfo joining = make_member_info(3, "n3", false);
    EXPECT_TRUE(
        find_reverted_changes(before, make_member_list({n1, n2, joining}), make_cluster_spec({n1, n3})).empty());
    EXPECT_TRUE(find_reverted_changes(before, make_member_list({n1, n2}), make_cluster_spec({n1, n3})).empty())
        << "the membership has not changed";
}

TEST(MemberRemoval, NewestSettledListDecides) {
    const auto list_at = [](uint64_t index, const TargetMembers& members) {
        pb::MemberList list = make_member_list(members);
        list.set_config_index(index);
        list.set_next_id(3);
        list.set_settled(true);
        return list;
    };
    const pb::MemberInfo first = make_member_info(1, "n1", true), second = make_member_info(2, "n2", true);
    const pb::MemberList stale = list_at(0, {first}), admitted = list_at(5, {first, second});
    pb::MemberList removed = list_at(9, {first});
    EXPECT_FALSE(shows_removal({}, NodeId{2}));
    EXPECT_FALSE(shows_removal({stale, admitted}, NodeId{2}));
    EXPECT_TRUE(shows_removal({stale, removed, admitted}, NodeId{2}));
    EXPECT_FALSE(shows_removal({removed}, NodeId{3}));
    removed.set_settled(false);
    EXPECT_FALSE(shows_removal({admitted, removed}, NodeId{2}));
}

}  // namespace
}  // namespace raftd::cli
