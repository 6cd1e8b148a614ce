#include "snapshot/datadir/address_hints.h"

#include <gtest/gtest.h>

namespace raftd::snapshot {
namespace {

MemberInfos two_member_infos() {
    MemberInfos infos;
    infos[NodeId{1}] = {NodeId{1}, "n1", "h:1", "h:101", {1, 1}, false, 0};
    infos[NodeId{2}] = {NodeId{2}, "n2", "h:2", "h:102", {2, 2}, true, 3};
    return infos;
}

TEST(Addresses, HintOverridesConfiguredAddress) {
    MemberInfos infos = two_member_infos();
    apply_address_hints(infos, {make_address_hint(infos[NodeId{1}], "h:1", "h:101"),
                                make_address_hint(infos[NodeId{2}], "h:9", "h:102")});
    EXPECT_EQ(infos[NodeId{1}].peer, "h:1");
    EXPECT_EQ(infos[NodeId{2}].peer, "h:9");
    EXPECT_EQ(infos[NodeId{2}].client, "h:102");
}

TEST(Addresses, HintExpiresWhenConfiguredAddressChanges) {
    AddressHints hints{{NodeId{2}, "h:9", "", "h:2", ""}, {NodeId{7}, "h:9", "h:9", "", ""}};
    MemberInfos infos = two_member_infos();
    apply_address_hints(infos, hints);
    MemberInfos expected = two_member_infos();
    expected[NodeId{2}].peer = "h:9";
    EXPECT_EQ(infos.size(), 2u);
    for (const auto& [id, info] : expected) {
        EXPECT_EQ(infos[id].peer, info.peer);
        EXPECT_EQ(infos[id].client, info.client);
        EXPECT_EQ(infos[id].incarnation, info.incarnation);
        EXPECT_EQ(infos[id].learner, info.learner);
    }
    infos = two_member_infos();
    infos[NodeId{2}].peer = "h:5";  // the configured address has since changed
    apply_address_hints(infos, hints);
    EXPECT_EQ(infos[NodeId{2}].peer, "h:5");
}

// Otherwise a member whose client port is in use would retry the same port.
TEST(Addresses, ClientAddressHintAppliesIndependently) {
    MemberInfos infos = two_member_infos();
    const AddressHints hints{make_address_hint(infos[NodeId{2}], "h:2", "h:109")};
    apply_address_hints(infos, hints);
    EXPECT_EQ(infos[NodeId{2}].peer, "h:2");
    EXPECT_EQ(infos[NodeId{2}].client, "h:109");
    infos[NodeId{2}].client = "h:105";  // the configured address has since changed
    apply_address_hints(infos, hints);
    EXPECT_EQ(infos[NodeId{2}].client, "h:105");
}

}  // namespace
}  // namespace raftd::snapshot
