// Tests the sums over pages of offsets. Without this test, a group at the limit of a list could show partial totals.
#include <gtest/gtest.h>

#include "view/groups.h"

namespace raftd::view {
namespace {

/// Returns a page in which each of `groups` has an offset with a lag of 1.
pb::RetentionInfo page_of_groups(std::initializer_list<std::string> groups, const std::string& next_page) {
    pb::RetentionInfo page;
    page.set_next_page(next_page);
    for (const std::string& name : groups) {
        pb::CursorInfo& cursor = *page.add_cursors();
        cursor.set_name("kafka/" + name);
        cursor.set_lag_records(1);
    }
    return page;
}

TEST(GroupListing, KeepsTheFirstGroupsWithCompleteTotals) {
    GroupListing listing("", 2);
    listing.add_page(page_of_groups({"b", "c"}, "next"));
    EXPECT_FALSE(listing.has_more());
    pb::RetentionInfo last = page_of_groups({"a", "b", "c"}, "");
    last.mutable_groups()->add_groups()->set_name("d");
    listing.add_page(last);
    EXPECT_TRUE(listing.has_more());
    EXPECT_EQ(listing.groups().size(), 2u);
    EXPECT_EQ(listing.groups().at("a").lag_records, 1u);
    EXPECT_EQ(listing.groups().at("b").lag_records, 2u);
}

}  // namespace
}  // namespace raftd::view
