// Tests which certificates from another CA match which entries. A match that is too generous would give the holder of
// any certificate of that CA access to the cluster.
#include "base/access_list.h"

#include <gtest/gtest.h>

namespace raftd {
namespace {

using Role = AccessList::Role;

AccessList make_access_list() {
    AccessList list;
    EXPECT_TRUE(list.add(Role::member, "*.raftd.svc, one.corp.example,10.0.0.1"));
    EXPECT_TRUE(list.add(Role::gateway, "edge.corp.example,root.corp.example=admin"));
    EXPECT_TRUE(list.add(Role::client, "admin.corp.example=admin, a.apps.example = append,*.apps.example=read"));
    return list;
}

TEST(AccessList, WildcardMatchesExactlyOneLabel) {
    EXPECT_TRUE(matches_host("*.a.b", "X.A.b"));
    for (const char* host : {"a.b", ".a.b", "x.y.a.b", "xa.b", "x.a.bc", ""}) EXPECT_FALSE(matches_host("*.a.b", host));
    EXPECT_FALSE(is_dns_pattern("*.0.0.1")) << "it would match an IP address";
}

TEST(AccessList, FirstMatchDeterminesThePermissions) {
    const auto describe = [list = make_access_list()](const std::vector<std::string>& hosts) -> std::string {
        const auto found = list.identify(hosts, false);
        if (!found) return "";
        return found->name + " " + text_of(found->permissions) + (found->is_gateway ? " gateway" : "");
    };
    EXPECT_EQ(describe({"a.apps.example", "n1.raftd.svc"}), "n1.raftd.svc admin gateway");
    EXPECT_EQ(describe({"*.raftd.svc"}), "*.raftd.svc admin gateway");
    EXPECT_EQ(describe({"edge.corp.example"}), "edge.corp.example append+read gateway");
    EXPECT_EQ(describe({"root.corp.example"}), "root.corp.example admin gateway");
    EXPECT_EQ(describe({"a.apps.example"}), "a.apps.example append");
    EXPECT_EQ(describe({"b.apps.example"}), "b.apps.example read");
    EXPECT_EQ(describe({"*.corp.example"}), "");
    EXPECT_EQ(describe({}), "");
}

TEST(AccessList, OnlyNamesListedAsMembersIdentifyAMember) {
    const AccessList list = make_access_list();
    EXPECT_FALSE(list.identify({"admin.corp.example", "edge.corp.example"}, true));
    const auto member = list.identify({"*.corp.example", "n1.raftd.svc", "10.0.0.1"}, true);
    EXPECT_TRUE(is_issued_for(*member, "n1.raftd.svc") && is_issued_for(*member, "10.0.0.1"));
    EXPECT_FALSE(is_issued_for(*member, "one.corp.example"));
}

TEST(AccessList, OnlyClientsMayHaveGrants) {
    AccessList list;
    ASSERT_TRUE(list.add(Role::client, "shop.example = read:order/*+cursor:shop, ops.example=read"));
    EXPECT_EQ(text_of(list.identify({"shop.example"}, false).value().permissions), "read:order/*+cursor:shop");
    EXPECT_FALSE(list.add(Role::client, "a=read+read:order/*"));
    EXPECT_FALSE(list.add(Role::gateway, "a=read:order/*"));
}

TEST(AccessList, RejectsInvalidEntries) {
    for (const char* text : {"*", "*.", "a.*.b", "a,,b", "a b", "a:7101", "a=admin"})
        EXPECT_FALSE(AccessList().add(Role::member, text)) << text;
    for (const char* text : {"a", "a=", "=read", "a=all"}) EXPECT_FALSE(AccessList().add(Role::client, text)) << text;
}

}  // namespace
}  // namespace raftd
