// Tests membership changes with lost responses and concurrent changes.
#include "cli/membership/membership.h"

#include <gtest/gtest.h>

#include "cli/files/files.h"
#include "cli/local/initial_members.h"
#include "cli/membership/cluster_file.h"
#include "cli/membership/placement.h"

namespace raftd::cli {
namespace {

/// An in-memory leader. It can apply a change and drop the response, in which case the retry gets a conflict.
struct FakeMembershipLeader {
    pb::MemberList list;
    int changes_requested = 0, changes_applied = 0;
    bool drop_next_response = false;
    bool refuse_all = false;
    std::function<void()> before_change = [] {};

    FakeMembershipLeader() {
        list.set_config_index(4);
        list.set_settled(true);
        for (uint64_t id = 1; id <= 3; ++id) {
            pb::MemberInfo& member = *list.add_members();
            member.set_id(id);
            member.set_name("n" + std::to_string(id));
            member.set_voter(true);
        }
    }

    pb::Response conflict_response() const {
        pb::Response response;
        response.mutable_error()->set_code(static_cast<uint32_t>(Errc::conflict));
        response.mutable_error()->set_message("configuration " + std::to_string(list.config_index()) + " is current");
        return response;
    }

    pb::Response handle_change(const pb::ChangeMembers& request) {
        ++changes_requested;
        before_change();
        if (refuse_all || request.expected_config_index() != list.config_index()) return conflict_response();
        ++changes_applied;
        list.set_config_index(list.config_index() + 2);
        *list.mutable_members() = request.target();
        if (drop_next_response) {
            drop_next_response = false;
            return handle_change(request);
        }
        pb::Response response;
        *response.mutable_member_list() = list;
        return response;
    }

    ClusterAccess access() {
        return {[this](const pb::Request& request) -> Result<pb::Response> {
                    if (request.has_change_members()) return handle_change(request.change_members());
                    pb::Response response;
                    *response.mutable_member_list() = list;
                    return response;
                },
                [] { return ClusterView(); }};
    }
};

Result<TargetMembers> without_n3(const pb::MemberList& list) {
    TargetMembers target;
    for (const pb::MemberInfo& member : list.members())
        if (member.name() != "n3") target.push_back(member);
    return target;
}

// The leader hangs, and the other members elect a new leader before the request times out.
TEST(QueryLeader, RetriesWithNewlyElectedLeader) {
    std::vector<std::vector<std::string>> calls;
    size_t hanging_calls = 1;  // the first calls time out
    const auto call = [&](const std::vector<std::string>& endpoints) -> Result<pb::Response> {
        calls.push_back(endpoints);
        if (calls.size() <= hanging_calls) return error(Errc::unavailable, "the member did not respond");
        return pb::Response();
    };
    const auto get_view = [] {
        ClusterView view;
        view.state = ClusterState::degraded;
        MemberView& leader = view.members.emplace_back();
        leader.name = "n2", leader.client = "host:2";
        view.leader = &leader;
        return view;
    };
    EXPECT_TRUE(query_leader({"host:1", "host:2"}, call, get_view));
    EXPECT_EQ(calls.back(), std::vector<std::string>{"host:2"});
    calls.clear(), hanging_calls = 2;
    const auto failed = query_leader({"host:1", "host:2"}, call, get_view);
    ASSERT_FALSE(failed);
    EXPECT_EQ(failed.error().message, "n2: the member did not respond");
    EXPECT_EQ(failed.error().hint, "raftctl status");
}

// Exit code 4 would promise that `feature raise` has had no effect.
TEST(QueryLeader, KeepsAnUnknownOutcomeIfNoLeaderIsFound) {
    const auto call = [](const std::vector<std::string>&) -> Result<pb::Response> {
        return error(Errc::unknown, "lost");
    };
    EXPECT_EQ(query_leader({"host:1"}, call, [] { return ClusterView(); }).error().code, Errc::unknown);
}

TEST(ChangeMembers, SucceedsAfterLostResponse) {
    FakeMembershipLeader cluster;
    cluster.drop_next_response = true;
    auto list = change_members(Context{}, cluster.access(), without_n3);
    ASSERT_TRUE(list) << list.error().message;
    EXPECT_EQ(list->members_size(), 2);
    EXPECT_EQ(cluster.changes_applied, 1);
    EXPECT_EQ(cluster.changes_requested, 2);
}

TEST(ChangeMembers, RetriesOnTopOfConcurrentChange) {
    FakeMembershipLeader cluster;
    cluster.before_change = [&] {
        if (cluster.changes_requested > 1) return;
        cluster.list.set_config_index(6);
        cluster.list.mutable_members(0)->set_priority(5);
    };
    auto list = change_members(Context{}, cluster.access(), without_n3);
    ASSERT_TRUE(list) << list.error().message;
    EXPECT_EQ(list->members_size(), 2);
    EXPECT_EQ(list->members(0).priority(), 5u);
}

TEST(ChangeMembers, ReturnsConflictIfMembershipIsUnchanged) {
    FakeMembershipLeader cluster;
    cluster.refuse_all = true;
    auto list = change_members(Context{}, cluster.access(), without_n3);
    ASSERT_FALSE(list);
    EXPECT_EQ(list.error().code, Errc::conflict);
    EXPECT_EQ(list.error().message, "configuration 4 is current");
    EXPECT_EQ(cluster.changes_requested, 1);
}

// Two commands run concurrently, and the command whose change was committed first writes the file last.
TEST(ClusterFile, NeverRevertsToOlderMembership) {
    std::string dir = "/tmp/raftd-test-XXXXXX";
    ASSERT_NE(::mkdtemp(dir.data()), nullptr);
    FakeMembershipLeader cluster;
    for (pb::MemberInfo& member : *cluster.list.mutable_members()) {
        member.set_peer("127.0.0.1:" + std::to_string(7100 + member.id()));
        member.set_client("127.0.0.1:" + std::to_string(7200 + member.id()));
    }
    LocatedCluster located;
    located.dir = dir, located.file = dir + "/cluster.toml";
    located.spec.emplace();
    located.spec->name = "demo", located.spec->id = {1, 2};
    conf::MemberSpec first;
    first.id = NodeId{1}, first.name = "n1", first.peer = "127.0.0.1:7101", first.client = "127.0.0.1:7201";
    located.spec->members = {first};
    ASSERT_TRUE(replace_file(located.file, conf::render_cluster_toml(*located.spec)));
    auto later = update_cluster_file(located, {}, cluster.list);
    ASSERT_TRUE(later) << later.error().message;
    cluster.list.mutable_members()->RemoveLast();
    cluster.list.set_config_index(3);
    EXPECT_TRUE(update_cluster_file(located, {}, cluster.list));
    auto spec = conf::load_cluster_spec(located.file);
    ASSERT_TRUE(spec) << spec.error().message;
    EXPECT_EQ(spec->members.size(), 3u);
    EXPECT_TRUE(remove_tree(dir));
}

TEST(MemberAddresses, MustBeUsableFromOtherMachines) {
    const conf::MemberSpec remote{.name = "n2", .peer = "240.0.0.1:7101", .client = "240.0.0.1:7201", .data = ""};
    const std::pair<std::string, std::string> cases[] = {
        {"0.0.0.0", "wildcard"},     {"0", "wildcard"},
        {"[::]", "wildcard"},        {"[::ffff:0.0.0.0]", "wildcard"},
        {"224.0.0.1", "multicast"},  {"[ff02::1]", "multicast"},
        {"[fe80::1]", "link-local"}, {"255.255.255.255", "broadcast"},
        {"127.0.0.1", "loopback"},   {"localhost", "loopback"},
    };
    for (const auto& [host, kind] : cases) {
        const conf::MemberSpec member{.name = "n1", .peer = host + ":7101", .client = host + ":7201", .data = ""};
        const auto checked = check_member_addresses({member, remote});
        ASSERT_FALSE(checked) << host;
        EXPECT_NE(checked.error().message.find(kind + " address"), std::string::npos) << checked.error().message;
    }
}

// A new member must be able to follow the others, but must not accept plaintext from the network without need.
TEST(SharedSettings, AreInheritedByANewMember) {
    const struct {
        const char *peer, *tls_dir, *exposure;
    } cases[] = {
        {"10.0.0.4:7101", "", "unencrypted"}, {"127.0.0.1:7101", "", "loopback"}, {"10.0.0.4:7101", "tls", "loopback"}};
    for (const auto& test : cases) {
        conf::NodeSettings model;
        model.raft.heartbeat_interval = seconds(2);
        model.log.record_bytes_max = 16 << 20;
        model.log.disk_free_min = 1;
        model.listen_exposure = "unencrypted";
        model.tls.dir = test.tls_dir;
        conf::MemberSpec member;
        member.peer = test.peer;
        member.client = test.peer;

        const conf::NodeSettings settings = inherit_shared_settings(model, member);
        EXPECT_EQ(settings.listen_exposure, test.exposure) << test.peer << test.tls_dir;
        EXPECT_EQ(settings.raft.heartbeat_interval, seconds(2));
        EXPECT_EQ(settings.log.record_bytes_max, model.log.record_bytes_max);
        EXPECT_EQ(settings.log.disk_free_min, conf::LogSettings().disk_free_min);
    }
}

TEST(ChangeMembers, SendsNoChangeIfMembershipMatches) {
    FakeMembershipLeader cluster;
    cluster.list.mutable_members()->RemoveLast();
    auto list = change_members(Context{}, cluster.access(), without_n3);
    ASSERT_TRUE(list);
    EXPECT_EQ(cluster.changes_requested, 0);
}

}  // namespace
}  // namespace raftd::cli
