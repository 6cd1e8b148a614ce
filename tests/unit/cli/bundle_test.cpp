// Tests the contents of a debug bundle. Bundles are sent to third parties, so they must never contain a key.
#include "cli/local/bundle.h"

#include <gtest/gtest.h>

#include <filesystem>
#include <fstream>

namespace raftd::cli {
namespace {
namespace fs = std::filesystem;

class BundleTest : public testing::Test {
protected:
    void SetUp() override {
        std::string name = (fs::temp_directory_path() / "raftd-bundle-XXXXXX").string();
        ASSERT_NE(::mkdtemp(name.data()), nullptr);
        member_.dir = name;
        member_.data_dir = name + "/data";
        member_.spec.name = "n1";
    }
    void TearDown() override { fs::remove_all(member_.dir); }

    void write(const std::string& name, const std::string& text) const {
        const fs::path path = fs::path(member_.dir) / name;
        fs::create_directories(path.parent_path());
        std::ofstream(path, std::ios::binary) << text;
    }
    static std::string part_text(const Bundle& bundle, const std::string& name) {
        for (const Bundle::Entry& part : bundle.entries())
            if (part.name == name) return part.text;
        return "no " + name;
    }
    LocalMember member_;
};

TEST_F(BundleTest, ExcludesKeysAndTheirFileNames) {
    for (const char* name : {"n1.key", "tls/n1.pem", "data/tls/ca.pem", "data/deep/tls/x", "data/other.key"})
        write(name, "secret");
    write("raftd.toml", "name = \"n1\"\n");
    write("data/wal/1.wal", "twelve bytes");
    Bundle bundle;
    bundle.add_member_files(member_);
    bundle.add_black_boxes(member_);
    EXPECT_EQ(part_text(bundle, "n1.raftd.toml"), "name = \"n1\"\n");
    EXPECT_EQ(part_text(bundle, "n1.files.txt"), "wal/1.wal  12\n");
    EXPECT_EQ(bundle.entries().size(), 2u);
}

TEST_F(BundleTest, KeepsLastCompleteLinesOfLongLog) {
    std::string log;
    for (int i = 0; i < 300'000; ++i) log += "line " + std::to_string(i) + "\n";
    write("raftd.log", log);
    Bundle bundle;
    bundle.add_member_files(member_);
    const std::string end = part_text(bundle, "n1.raftd.log");
    EXPECT_LE(end.size(), 1u << 20);
    EXPECT_GT(end.size(), (1u << 20) - 20);
    EXPECT_TRUE(end.starts_with("line "));
    EXPECT_TRUE(log.ends_with(end));
}

TEST_F(BundleTest, IncludesNewestBlackBoxes) {
    for (int i = 1; i <= 3; ++i) write("blackbox-170000000" + std::to_string(i) + ".bin", "box\n" + std::to_string(i));
    Bundle bundle;
    bundle.add_black_boxes(member_);
    EXPECT_EQ(part_text(bundle, "n1.blackbox-1700000003.bin"), "box\n3");
    EXPECT_EQ(part_text(bundle, "n1.blackbox-1700000002.bin"), "box\n2");
    EXPECT_EQ(bundle.omitted(), std::vector<std::string>{"n1.blackbox-1700000001.bin"});
}

TEST_F(BundleTest, OmitsEntriesOverSizeLimit) {
    Bundle bundle;
    bundle.add("most", std::string(kBundleBytesMax - 10, 'x'));
    bundle.add("too much", std::string(11, 'x'));
    bundle.add("the rest", std::string(10, 'x'));
    EXPECT_EQ(bundle.entries().size(), 2u);
    EXPECT_EQ(bundle.omitted(), std::vector<std::string>{"too much"});
}

}  // namespace
}  // namespace raftd::cli
