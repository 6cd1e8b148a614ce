// The configurations of a log as the daemon follows them, and the body of a membership entry.
#include "daemon/state/members.h"

#include <gtest/gtest.h>

#include "daemon/log/replica.h"
#include "daemon/startup.h"

namespace raftd::daemon {
namespace {

MemberInfo info(uint64_t id, const std::string& host) {
    MemberInfo made;
    made.id = NodeId{id};
    made.name = "n" + std::to_string(id);
    made.peer = host + ":7101";
    made.client = host + ":7201";
    made.incarnation = {id, id * 7};
    return made;
}

MemberInfos infos(std::initializer_list<uint64_t> ids) {
    MemberInfos made;
    for (uint64_t id : ids) made.emplace(NodeId{id}, info(id, "10.0.0." + std::to_string(id)));
    return made;
}

Membership plain(std::initializer_list<uint64_t> ids) {
    Membership made;
    for (uint64_t id : ids) made.now.push_back({NodeId{id}});
    return made;
}

Configuration config(uint64_t index, std::initializer_list<uint64_t> ids) {
    return {Index{index}, plain(ids), infos(ids)};
}

// A log whose membership entries are damaged: without what the snapshot says of them, a member that once was
// alone would believe that it still is, and lead by itself.
TEST(ConfigurationsOfAStart, ThoseInDamagedEntriesAreTheSnapshots) {
    snapshot::Current current;
    current.snapshot.emplace();
    current.snapshot->at.index = Index{20};
    for (const Configuration& one : {config(0, {1}), config(7, {1, 2}), config(9, {1, 2, 3})}) {
        snapshot::SnapshotConfig& saved = current.snapshot->configs.emplace_back();
        saved = {one.index, one.membership, {}};
        for (const auto& [id, member] : one.infos) saved.infos.push_back(member);
    }
    wal::Recovered found;
    found.last.index = Index{30};
    const Configuration later = config(25, {2, 3});
    found.configs.push_back({later.index, encode_configuration(later.membership, later.infos)});
    for (const bool readable : {false, true}) {
        if (readable) {
            const Configuration second = config(7, {1, 2});
            found.configs.insert(found.configs.begin(),
                                 {second.index, encode_configuration(second.membership, second.infos)});
        }
        auto configs = configs_of(current, found);
        ASSERT_TRUE(configs) << configs.error().what;
        ASSERT_EQ(configs->size(), 4u);
        EXPECT_EQ(configs->at(0).membership, plain({1}));
        EXPECT_EQ(configs->at(1).membership, plain({1, 2}));
        EXPECT_EQ(configs->at(2).index, Index{9});
        EXPECT_EQ(configs->at(2).infos.size(), 3u);
        EXPECT_EQ(configs->at(3).membership, plain({2, 3}));
    }
    found.last.index = Index{8};  // the log was cut off there: what lies behind it is no part of it
    found.configs.pop_back();
    EXPECT_EQ(configs_of(current, found)->size(), 2u);
}

TEST(ConfigurationBody, ComesBackWithAddressesAndIdentities) {
    Membership joint{{{NodeId{1}, false, false, 3}, {NodeId{2}, true, true, 0}}, {{NodeId{5}}}, true};
    auto body = encode_configuration(joint, infos({1, 2, 5}));
    auto back = decode_configuration(Index{9}, body);
    ASSERT_TRUE(back);
    EXPECT_EQ(back->index, Index{9});
    EXPECT_EQ(back->membership, joint);
    ASSERT_EQ(back->infos.size(), 3u);
    const MemberInfo& second = back->infos.at(NodeId{2});
    EXPECT_EQ(second.peer, "10.0.0.2:7101");
    EXPECT_EQ(second.incarnation, (Incarnation{2, 14}));
    EXPECT_TRUE(second.learner);
    EXPECT_EQ(back->infos.at(NodeId{1}).priority, 3);
}

TEST(ConfigurationBody, IsRefusedWhenCutAnywhereOrWhenItLies) {
    auto body = encode_configuration(plain({1, 2}), infos({1, 2}));
    for (size_t length = 0; length < body.size(); ++length)
        EXPECT_FALSE(decode_configuration(Index{1}, ByteView(body).first(length))) << length;
    auto longer = body;
    longer.push_back(std::byte{0});
    EXPECT_FALSE(decode_configuration(Index{1}, longer));
    uint32_t many = 1'000'000;
    auto lies = body;
    std::memcpy(lies.data() + 8, &many, 4);
    EXPECT_FALSE(decode_configuration(Index{1}, lies));
    EXPECT_FALSE(decode_configuration(Index{1}, encode_configuration(plain({1, 2}), infos({1}))));
    EXPECT_FALSE(decode_configuration(Index{1}, encode_configuration(plain({1}), infos({1, 2}))));
    EXPECT_FALSE(decode_configuration(Index{1}, encode_configuration(plain({}), infos({}))));
}

TEST(Members, TheNewestIsInForceAndATruncationBringsTheOneBeforeBack) {
    Members members({config(0, {1, 2, 3})});
    members.push(config(10, {1, 2, 3, 4}));
    members.push(config(20, {2, 3, 4}));
    EXPECT_EQ(members.in_force().index, Index{20});
    uint64_t version = members.version();
    members.cut_after(Index{20});
    EXPECT_EQ(members.version(), version);
    members.cut_after(Index{19});
    EXPECT_EQ(members.in_force().index, Index{10});
    EXPECT_EQ(members.in_force().infos.size(), 4u);
    EXPECT_GT(members.version(), version);
    members.cut_after(Index{5});
    EXPECT_EQ(members.in_force().index, Index{0});
    members.cut_after(Index{0});
    EXPECT_EQ(members.in_force().index, Index{0});
}

// A repair brings all configurations of the damaged entries, also those that are known or long past.
TEST(Members, ARepairedOneTakesItsPlaceOnce) {
    Members members({config(5, {1})});
    members.push(config(20, {1, 2, 3}));
    const uint64_t version = members.version();
    for (const uint64_t index : {3u, 5u, 20u}) members.insert(config(index, {9}));
    EXPECT_EQ(members.version(), version);
    EXPECT_EQ(members.settled().membership, plain({1}));
    members.insert(config(10, {1, 2}));
    EXPECT_EQ(members.in_force().membership, plain({1, 2, 3}));
    members.cut_after(Index{19});
    EXPECT_EQ(members.in_force().membership, plain({1, 2}));
}

// Entry 4 changed the members and is damaged. The log holds the snapshot's last entry, so it stays, and the
// hole goes without a repair. The daemon must learn of the change as the core does: else it has no address of
// the new member, and refuses its connections.
TEST(Members, ASnapshotThatLeavesTheLogInPlaceBringsItsConfiguration) {
    for (const Index commit : {Index{}, Index{8}}) {
        const ConfigAt genesis{Index{}, plain({1, 2})};
        const TermRun run{Term{1}, Index{1}};
        const raft::Restart restart{.hard = {Term{1}, NodeId{}},
                                    .base = {},
                                    .runs = {&run, 1},
                                    .last = Index{9},
                                    .configs = {&genesis, 1},
                                    .health = {.hole_first = Index{3}},
                                    .commit = commit};
        Replica replica(raft::Core({}, NodeId{1}, restart, 7, Instant{1}), LogPoint{Index{9}, Term{1}},
                        Members({config(0, {1, 2})}), 4096, false);
        EXPECT_FALSE(
            replica.install(Instant{2}, LogPoint{Index{7}, Term{1}}, config(4, {1, 2, 3}), NodeId{3}));
        EXPECT_EQ(replica.core().view().membership.members, plain({1, 2, 3})) << raw(commit);
        EXPECT_EQ(replica.members().in_force().membership, plain({1, 2, 3})) << raw(commit);
    }
}

TEST(Members, OnlyWhatIsCommittedSettles) {
    Members members({config(0, {1})});
    members.push(config(4, {1, 2}));
    members.push(config(8, {2}));
    members.committed(Index{3});
    EXPECT_EQ(members.settled().index, Index{0});
    members.committed(Index{7});
    EXPECT_EQ(members.settled().index, Index{4});
    members.committed(Index{100});
    EXPECT_EQ(members.settled().index, Index{8});
    EXPECT_EQ(members.in_force().index, Index{8});
}

TEST(Members, WhatWasProposedGoesBeforeWhatIsInForceAndIsForgotten) {
    Members members({config(0, {1, 2})});
    MemberInfos moved = infos({1, 2, 3});
    moved.at(NodeId{2}).peer = "10.9.9.9:7101";
    members.propose(moved);
    Membership target = plain({1, 2, 3});
    target.now[2].learner = true;
    MemberInfos wanted = members.infos_for(target);
    EXPECT_EQ(wanted.at(NodeId{2}).peer, "10.9.9.9:7101");
    EXPECT_TRUE(wanted.at(NodeId{3}).learner);
    members.propose({});
    EXPECT_EQ(members.infos_for(plain({1, 2})).at(NodeId{2}).peer, "10.0.0.2:7101");
}

TEST(Members, RememberWhatWasInForce) {
    Members members({config(1, {1})});
    members.push(config(5, {1, 2}));
    members.push(config(9, {1, 2, 3}));
    members.committed(Index{9});
    EXPECT_EQ(members.at(Index{0}), nullptr);
    EXPECT_EQ(members.at(Index{1})->index, Index{1});
    EXPECT_EQ(members.at(Index{8})->index, Index{5});
    EXPECT_EQ(members.at(Index{100})->index, Index{9});
    members.replace(config(20, {1}));
    EXPECT_EQ(members.at(Index{9}), nullptr) << "a snapshot came in between";
}

}  // namespace
}  // namespace raftd::daemon
