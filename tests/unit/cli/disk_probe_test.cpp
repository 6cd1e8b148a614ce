// Tests how `raftctl doctor` interprets mounts and measured sync times.
#include "cli/files/disk_probe.h"

#include <gtest/gtest.h>
#include <unistd.h>

namespace raftd::cli {
namespace {

constexpr std::string_view kMounts =
    "22 1 254:0 / / rw,relatime shared:1 - ext4 /dev/vda rw,errors=remount-ro\n"
    "30 22 0:25 / /tmp rw,nosuid - tmpfs tmpfs rw,size=8k\n"
    "31 22 0:26 / /mnt/a\\040b rw,relatime - xfs /dev/sdb1 rw,nobarrier\n"
    "32 22 0:27 / /data rw - nfs4 server:/x rw,vers=4.2,hard\n"
    "33 32 0:28 / /data rw - fuse.sshfs host:/y rw\n"
    "34 22 0:29 / /var/lib rw - overlay overlay rw,lowerdir=/l,volatile,upperdir=/u\n"
    "not a line of this file\n";

TEST(DiskProbe, FindsTheMountOfAPath) {
    auto type_of = [](std::string_view path) {
        auto mount = find_mount(kMounts, path);
        return mount ? mount->type : "none";
    };
    EXPECT_EQ(type_of("/"), "ext4");
    EXPECT_EQ(type_of("/tmpfs/demo"), "ext4") << "/tmp is only a string prefix of the path";
    EXPECT_EQ(type_of("/tmp/demo/n1"), "tmpfs");
    EXPECT_EQ(type_of("/tmp"), "tmpfs");
    EXPECT_EQ(type_of("/mnt/a b/n1"), "xfs");
    EXPECT_EQ(type_of("/data/n1"), "fuse.sshfs") << "the most recent mount takes precedence";
    EXPECT_EQ(find_mount(kMounts, "/mnt/a b")->options, "rw,relatime,rw,nobarrier");
    EXPECT_FALSE(find_mount("", "/"));
}

TEST(DiskProbe, ReportsDurabilityRisks) {
    for (const char* type :
         {"tmpfs", "ramfs", "nfs", "nfs4", "cifs", "smb3", "9p", "virtiofs", "fuse", "fuse.sshfs", "overlay", "ceph"})
        EXPECT_TRUE(durability_risk({"/", type, "rw"})) << type;
    for (const char* type : {"ext4", "xfs", "btrfs", "zfs", "fuseblk"})
        EXPECT_FALSE(durability_risk({"/", type, "rw,relatime"})) << type;
    EXPECT_NE(durability_risk({"/", "overlay", "rw,volatile"})->find("syncs have no effect"), std::string::npos);
    EXPECT_TRUE(durability_risk({"/", "xfs", "rw,nobarrier"}));
    EXPECT_TRUE(durability_risk({"/", "ext4", "rw,barrier=0,x"}));
    EXPECT_FALSE(durability_risk({"/", "ext4", "rw,barrier=01"}));
}

TEST(DiskProbe, RecommendsElectionTimeoutOfTenSyncs) {
    EXPECT_EQ(recommend_election_timeout(microseconds(1)), milliseconds(50));
    EXPECT_EQ(recommend_election_timeout(milliseconds(5)), milliseconds(50));
    EXPECT_EQ(recommend_election_timeout(milliseconds(5) + microseconds(1)), milliseconds(100));
    EXPECT_EQ(recommend_election_timeout(milliseconds(100)), seconds(1));
    EXPECT_EQ(recommend_election_timeout(milliseconds(510)), seconds(10));
    EXPECT_EQ(recommend_election_timeout(seconds(3)), seconds(30));
}

TEST(DiskProbe, QuantilesAreMeasuredValues) {
    SyncTimes times;
    for (int i = 1; i <= 1000; ++i) times.sorted.push_back(microseconds(i));
    EXPECT_EQ(times.quantile(500), microseconds(501));
    EXPECT_EQ(times.quantile(999), microseconds(1000));
    times.sorted.resize(1);
    EXPECT_EQ(times.quantile(999), microseconds(1));
}

TEST(DiskProbe, MeasuresSyncsAndRemovesTemporaryFile) {
    const std::string dir = ::testing::TempDir();
    SyncTimes times = measure_syncs(dir, 10, seconds(3600), seconds(3600));
    EXPECT_EQ(times.failure, "");
    EXPECT_EQ(times.sorted.size(), 10u);
    EXPECT_FALSE(times.is_hung);
    EXPECT_NE(::access((dir + "/doctor.tmp").c_str(), F_OK), 0);
    times = measure_syncs(dir + "/no such directory", 10, seconds(3600), seconds(3600));
    EXPECT_TRUE(times.sorted.empty());
    EXPECT_NE(times.failure, "");
    EXPECT_EQ(measure_syncs(dir, 10, Duration{}, seconds(3600)).sorted.size(), 0u) << "the time limit also applies";
}

}  // namespace
}  // namespace raftd::cli
