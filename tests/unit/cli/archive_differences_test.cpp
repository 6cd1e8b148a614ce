#include "cli/cluster/snapshots.h"

#include <gtest/gtest.h>

namespace raftd::cli {
namespace {

pb::Snapshots make_snapshots(const std::string& name,
                             const std::vector<std::tuple<uint64_t, uint64_t, char>>& archives) {
    pb::Snapshots snapshots;
    snapshots.set_name(name);
    for (const auto& [first, last, digit] : archives) {
        pb::Archive& archive = *snapshots.add_archives();
        archive.set_first(first);
        archive.set_last(last);
        archive.set_hash(std::string(64, digit));
    }
    return snapshots;
}

TEST(ArchiveDifferences, ReportsMembersWithDifferentArchives) {
    EXPECT_TRUE(find_archive_differences({}).empty());
    EXPECT_TRUE(
        find_archive_differences({make_snapshots("n1", {{1, 20, 'a'}, {21, 40, 'b'}}),
                                  make_snapshots("n2", {{21, 40, 'b'}, {41, 50, 'c'}}),  // trimmed, and ahead of n1
                                  make_snapshots("n3", {})})
            .empty());
    const auto other_hash =
        find_archive_differences({make_snapshots("n1", {{1, 20, 'a'}}), make_snapshots("n2", {{1, 20, 'b'}}),
                                  make_snapshots("n3", {{1, 20, 'a'}})});
    ASSERT_EQ(other_hash.size(), 1u);
    EXPECT_EQ(other_hash[0], "n1 has 1-20 " + std::string(32, 'a') + ", n2 has 1-20 " + std::string(32, 'b'));
    const auto other_end =
        find_archive_differences({make_snapshots("n1", {{1, 20, 'a'}}), make_snapshots("n2", {{1, 30, 'a'}})});
    ASSERT_EQ(other_end.size(), 1u);
    EXPECT_NE(other_end[0].find("n2 has 1-30"), std::string::npos);
}

}  // namespace
}  // namespace raftd::cli
