// Tests the text form of permissions and the function that decides about access. A grant that is misread, or that
// covers too much, would give one tenant access to the topics of another.
#include "base/principal.h"

#include <gtest/gtest.h>

namespace raftd {
namespace {

bool allows(const char* permissions, Permission action, std::string_view name) {
    return has_permission(parse_permissions(permissions).value(), action, name);
}

TEST(Grants, TextAndUriRoundTrip) {
    for (const char* text :
         {"read", "append+read", "admin", "read:*", "admin:a/b/*+cursor:x/", "append:a:1+topics:7"}) {
        const Principal client{{1, 2}, {}, parse_permissions(text).value(), "shop"};
        EXPECT_EQ(text_of(client.permissions), text);
        EXPECT_EQ(parse_principal(uri_of(client)), client) << text;
    }
    const std::string prefix = "raftd://" + std::string(32, '1') + "/client/";
    for (const char* rest : {"read:a", "read:a/", "read:a/*", "/shop", "read/a/shop"})
        EXPECT_FALSE(parse_principal(prefix + rest)) << rest;
}

TEST(Grants, RejectsInvalidText) {
    for (const char* text : {"",
                             "read:",
                             "read:*a",
                             "read:a*b",
                             "read:a**",
                             "read:a b",
                             "write:a",
                             "describe:a",
                             "any:a",
                             ":a",
                             "cursor",
                             "read+read:a",
                             "admin:a+admin",
                             "topics:1",
                             "append+topics:1",
                             "read:a+topics:1",
                             "append:a+topics:0",
                             "append:a+topics:4294967296",
                             "append:a+topics:1+topics:2",
                             "read:a++read:b"})
        EXPECT_FALSE(parse_permissions(text)) << text;
    std::string text = "read:a";
    for (size_t count = 1; count < kGrantsMax; ++count) text += "+read:a";
    EXPECT_TRUE(parse_permissions(text));
    EXPECT_FALSE(parse_permissions(text + "+read:a"));
}

TEST(Grants, NoActionImpliesAnotherOrCoversTheEntireLog) {
    using enum Permission;
    for (const Permission granted : {read, append, admin, cursor}) {
        const Permissions permissions = parse_permissions(std::string(name_of(granted)) + ":*").value();
        EXPECT_FALSE(permissions.read || permissions.append || permissions.admin);
        for (const Permission needed : {any, read, append, admin, cursor, describe}) {
            const bool is_granted = needed == granted || (needed == describe && granted != cursor);
            EXPECT_EQ(has_permission(permissions, needed, std::string("a")), is_granted);
            EXPECT_EQ(has_permission(permissions, needed, Subject::some()), is_granted || needed == any);
            EXPECT_FALSE(has_permission(permissions, needed));
        }
    }
}

TEST(Grants, OneGrantMustCoverTheWholeSubject) {
    for (const char* name : {"a", "a:1", "b/", "b/x", "b/*", "b/x*"})
        EXPECT_TRUE(allows("read:a+read:b/*", Permission::read, name)) << name;
    for (const char* name : {"ab", "a:x", "a:0", "a*", "a:*", "a:1*", "b", "b*", "*"})
        EXPECT_FALSE(allows("read:a+read:b/*", Permission::read, name)) << name;
}

TEST(Grants, CursorGrantCoversGroupsButNoPartitions) {
    for (const char* name : {"a", "kafka/a", "b-1", "kafka/b-1"})
        EXPECT_TRUE(allows("cursor:a+cursor:b-*", Permission::cursor, name)) << name;
    for (const char* name : {"a:1", "ab", "kafka/", "kafka/kafka/a"})
        EXPECT_FALSE(allows("cursor:a+cursor:b-*", Permission::cursor, name)) << name;
    EXPECT_FALSE(allows("cursor:k*", Permission::cursor, "kafka/a"));
}

}  // namespace
}  // namespace raftd
