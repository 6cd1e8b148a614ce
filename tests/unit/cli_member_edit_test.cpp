// The steps of a change, from the members as they are to those of a file.
#include "cli/cluster/member_edit.h"

#include <gtest/gtest.h>

namespace raftd::cli {
namespace {

pb::MemberInfo member_with(uint64_t id, const std::string& name, bool voter) {
    pb::MemberInfo info;
    info.set_id(id);
    info.set_name(name);
    info.set_peer("h:" + std::to_string(id));
    info.set_client("h:" + std::to_string(100 + id));
    info.set_voter(voter);
    return info;
}
pb::MemberList list_of(const Wanted& members) {
    pb::MemberList list;
    uint64_t highest = 0;
    for (const pb::MemberInfo& one : members) {
        *list.add_members() = one;
        highest = std::max(highest, one.id());
    }
    list.set_next_id(highest + 1);
    return list;
}
conf::ClusterSpec file_of(const Wanted& members) {
    conf::ClusterSpec file;
    for (const pb::MemberInfo& member : members) file.members.push_back(spec_of(member));
    return file;
}
const pb::MemberInfo n1 = member_with(1, "n1", true), n2 = member_with(2, "n2", true),
                     n3 = member_with(3, "n3", true), n4 = member_with(4, "n4", true);

/// `1n1+ 9n2`: ids, names, + for a voter, ? for one that the leader will promote.
std::string text(const Wanted& members) {
    std::string all;
    for (const pb::MemberInfo& one : members)
        all += (all.empty() ? "" : " ") + std::to_string(one.id()) + one.name() +
               (one.voter()     ? "+"
                : one.promote() ? "?"
                                : "");
    return all;
}
/// The new members have ids by then, and take the place of those with their name.
std::string steps(const Wanted& now, MemberEdit edit) {
    const std::string first = text(with_new(list_of(now), edit));
    return first + " | " + text(as_wanted(list_of(with_new(list_of(now), edit)), edit));
}
conf::MemberSpec voter(uint64_t id, const std::string& name) { return spec_of(member_with(id, name, true)); }
conf::MemberSpec learner(uint64_t id, const std::string& name) {
    return spec_of(member_with(id, name, false));
}

// A wrong digit in the file would remove a healthy member, whether the id was ever used or not.
TEST(MemberEdit, AMistypedIdIsAnError) {
    for (const uint64_t id : {4, 9}) {
        pb::MemberList list = list_of({n1, n2, n3});
        list.set_next_id(6);
        const auto edit = edit_to(list, file_of({n1, n2, member_with(id, "n3", true)}));
        ASSERT_FALSE(edit) << id;
        EXPECT_EQ(edit.error().what.find("n3 has the id 3, not " + std::to_string(id)), 0u);
    }
}

TEST(MemberEdit, OneVoterIsPromotedByTheLeader) {
    EXPECT_EQ(steps({n1}, {{voter(2, "n2")}, {}}), "1n1+ 2n2? | 1n1+ 2n2?");
}

// Else there would be moments with two voters, of which none may fail.
TEST(MemberEdit, SeveralVotersMoveTogether) {
    EXPECT_EQ(steps({n1}, {{voter(2, "n2"), voter(3, "n3")}, {}}), "1n1+ 2n2 3n3 | 1n1+ 2n2+ 3n3+");
    EXPECT_EQ(steps({n1, n2}, {{voter(3, "n3"), learner(4, "n4")}, {NodeId{1}}}),
              "1n1+ 2n2+ 3n3 4n4 | 2n2+ 3n3+ 4n4");
}

TEST(MemberEdit, RolesChange) {
    EXPECT_EQ(steps({n1, n2}, {{learner(2, "n2")}, {}}), "1n1+ 2n2+ | 1n1+ 2n2");
    EXPECT_EQ(steps({n1, member_with(2, "n2", false)}, {{voter(2, "n2")}, {}}), "1n1+ 2n2? | 1n1+ 2n2?");
}

TEST(MemberEdit, AReplacementJoinsBesideTheOldOne) {
    EXPECT_EQ(steps({n1, n2}, {{voter(3, "n2")}, {NodeId{2}}}), "1n1+ 2n2+ 3n2 | 1n1+ 3n2+");
    // Two learners of one name are refused: a lost learner couldn't be replaced.
    EXPECT_EQ(steps({n1, member_with(2, "n2", false)}, {{learner(3, "n2")}, {NodeId{2}}}),
              "1n1+ 3n2 | 1n1+ 3n2");
    // What an earlier call made is lost as well.
    EXPECT_EQ(steps({n1, n2, member_with(3, "n2", false)}, {{voter(4, "n2")}, {NodeId{2}, NodeId{3}}}),
              "1n1+ 2n2+ 4n2 | 1n1+ 4n2+");
}

// A call that ended when the new one was a learner: the next one made another, and was refused for ever.
TEST(MemberEdit, GoesOnWithWhatAnEarlierCallMade) {
    const auto half = list_of({n1, n2, member_with(3, "n2", false)});
    constexpr NodeId kListed{2};
    EXPECT_TRUE(made_before(half, voter(3, "n2"), kListed));
    EXPECT_TRUE(made_before(half, voter(4, "n2"), kListed)) << "not in the cluster yet";
    EXPECT_FALSE(made_before(half, voter(2, "n2"), kListed));
    const auto replaced = list_of({n1, member_with(3, "n2", true)});
    EXPECT_TRUE(made_before(replaced, voter(3, "n2"), kListed)) << "cluster.toml wasn't written";
    EXPECT_FALSE(made_before(replaced, voter(3, "n2"), NodeId{3})) << "that is who is to be replaced";
    EXPECT_FALSE(made_before(replaced, voter(1, "n2"), kListed)) << "another one has its id";
}

TEST(MemberEdit, ComesFromAFile) {
    conf::ClusterSpec file = file_of({n1, n2});
    file.members[0].id = NodeId{};  // left out: who is called so
    file.members[1].priority = 4;
    file.members.push_back(voter(0, "n9"));
    const auto edit = edit_to(list_of({n1, n2, n3}), file);
    ASSERT_TRUE(edit);
    EXPECT_EQ(edit->put.size(), 2u);
    EXPECT_EQ(edit->gone, std::set{NodeId{3}});
    EXPECT_EQ(
        describe(list_of({n1, n2, n3}), *edit),
        (std::vector<std::string>{"~ n2: priority 0 -> 4", "+ n9 (voter, peer h:0)", "- n3 (id 3, voter)"}));
    EXPECT_TRUE(edit_to(list_of({n1, n2}), file_of({n1, n2}))->empty());
    file = file_of({n1});
    file.members[0].name = "other";
    EXPECT_EQ(edit_to(list_of({n1}), file).error().code, Errc::bad_input);
}

TEST(MemberEdit, SaysWhenTheClusterNoLongerSurvivesALoss) {
    EXPECT_NE(loss_by(list_of({n1, n2, n3}), {{}, {NodeId{3}}}), "");
    EXPECT_EQ(loss_by(list_of({n1, n2, n3}), {{learner(3, "n3")}, {}}), "") << "it can vote again";
    EXPECT_EQ(loss_by(list_of({n1, n2, n3, n4}), {{}, {NodeId{3}}}), "");
    EXPECT_EQ(loss_by(list_of({n1, n2, n3}), {{voter(4, "n4")}, {NodeId{3}}}), "");
    EXPECT_EQ(loss_by(list_of({n1, n2}), {{}, {NodeId{2}}}), "") << "there was nothing to lose";
}

TEST(MemberEdit, AnImpairedVoterDoesNotCountTowardFaultTolerance) {
    const Impairments impaired{{NodeId{2}, "n2 is down"}};
    EXPECT_EQ(
        loss_by(list_of({n1, n2, n3, n4}), {{}, {NodeId{3}}}, impaired),
        "leave 3 voters, of which 2 can accept appends (n2 is down): the cluster no longer survives the "
        "loss of one");
    EXPECT_EQ(loss_by(list_of({n1, n2, n3, n4}), {{}, {NodeId{2}}}, impaired), "");
    EXPECT_EQ(loss_by(list_of({n1, n2, n3, n4}), {{voter(5, "n5")}, {NodeId{3}}}, impaired), "");
}

// The cluster has moved on since the file was in step with `before`.
TEST(FileBehind, WhatOthersChangedIsntUndone) {
    const Wanted before{n1, n2};
    auto undone = [&](const Wanted& now, const Wanted& file) {
        return would_undo(before, list_of(now), file_of(file));
    };
    using Words = std::vector<std::string>;
    EXPECT_EQ(undone({n1, n2, n3}, before), Words{"n3 joined"});
    EXPECT_EQ(undone({n1}, before), Words{"n2 left"});
    EXPECT_EQ(undone({n1, member_with(2, "n2", false)}, before), Words{"n2 became a learner"});
    pb::MemberInfo moved = n2;
    moved.set_peer("h:9");
    EXPECT_EQ(undone({n1, moved}, before), Words{"n2 moved to h:9"});
    moved = n2;
    moved.set_priority(3);
    EXPECT_EQ(undone({n1, moved}, before), Words{"n2 got priority 3"});
    EXPECT_EQ(undone({n1, moved}, {n1, moved}), Words{}) << "the file has it too";
}

TEST(FileBehind, AnInterruptedChangeToThisFileGoesOn) {
    const Wanted before{n1, n2};
    const pb::MemberInfo joining = member_with(3, "n3", false);
    EXPECT_TRUE(would_undo(before, list_of({n1, n2, joining}), file_of({n1, n3})).empty());
    EXPECT_TRUE(would_undo(before, list_of({n1, n2}), file_of({n1, n3})).empty())
        << "nothing was changed since";
}

}  // namespace
}  // namespace raftd::cli
