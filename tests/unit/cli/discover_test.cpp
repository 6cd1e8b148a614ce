#include <gtest/gtest.h>
#include <stdlib.h>

#include <filesystem>
#include <fstream>

#include "cli/local/discover.h"
#include "cli/local/survey.h"
#include "conf/load.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

constexpr const char* kTwoMemberToml =
    "format = 1\n[cluster]\nname = \"demo\"\nid = \"6f1c00000000000180000000000000aa\"\n"
    "[[member]]\nid = 1\nname = \"n1\"\npeer = \"127.0.0.1:7101\"\nclient = \"127.0.0.1:7201\"\ndata = "
    "\"n1\"\n"
    "[[member]]\nid = 2\nname = \"n2\"\npeer = \"10.0.0.2:7101\"\nclient = \"10.0.0.2:7201\"\ndata = "
    "\"n2\"\n";

class Discover : public ::testing::Test {
protected:
    void SetUp() override {
        std::string path = (fs::temp_directory_path() / "raftctl-test.XXXXXX").string();
        ASSERT_NE(::mkdtemp(path.data()), nullptr);
        dir_ = fs::canonical(path);
        fs::create_directories(dir_ / "n1" / "data");
        std::ofstream(dir_ / "cluster.toml") << kTwoMemberToml;
        original_cwd_ = fs::current_path();
        ::unsetenv("RAFTCTL_ENDPOINTS");
        ::unsetenv("RAFTCTL_CLUSTER");
    }
    void TearDown() override {
        fs::current_path(original_cwd_);
        fs::remove_all(dir_);
    }
    void write_settings(const std::string& name) {
        fs::create_directory(dir_ / name);
        std::ofstream(dir_ / name / "raftd.toml")
            << "format = 1\ncluster = '../cluster.toml'\ndata_dir = 'data'\nname = '" << name << "'\n";
    }
    fs::path dir_, original_cwd_;
};

TEST_F(Discover, FindsClusterFileInParentDirectory) {
    fs::current_path(dir_ / "n1" / "data");
    auto cluster = find_cluster({});
    ASSERT_TRUE(cluster) << cluster.error().message;
    EXPECT_EQ(cluster->dir, dir_.string());
    EXPECT_EQ(cluster->endpoints, (std::vector<std::string>{"127.0.0.1:7201", "10.0.0.2:7201"}));
}

TEST(FoundClusterFile, IsRefusedIfAnotherUserCouldHavePlantedIt) {
    constexpr uid_t kRoot = 0, kMe = 1000, kOther = 1001;
    const struct {
        const char* what;
        FoundFile file;
        uid_t user;
        bool is_trusted;
    } rows[] = {
        {"another user's file in /tmp", {kOther, kRoot, 01777}, kMe, false},
        {"the same for root", {kOther, kRoot, 01777}, kRoot, false},
        {"another user's open directory", {kOther, kOther, 0777}, kMe, false},
        {"a colleague's file in a group's directory", {kOther, kRoot, 02775}, kMe, false},
        {"my file in /tmp", {kMe, kRoot, 01777}, kMe, true},
        {"root's file in /tmp", {kRoot, kRoot, 01777}, kMe, true},
        {"root in the service user's directory", {kOther, kOther, 0755}, kRoot, true},
        {"the same with a umask of 002", {kOther, kOther, 0775}, kRoot, true},
    };
    for (const auto& row : rows) EXPECT_EQ(can_trust_found_file(row.file, row.user), row.is_trusted) << row.what;
}

// An invalid source is an error. Discovery does not fall back to the next source.
TEST_F(Discover, FirstSourceWins) {
    fs::current_path(dir_);
    ::setenv("RAFTCTL_ENDPOINTS", "unix:a.sock, unix:b.sock", 1);
    Context context;
    EXPECT_EQ(find_cluster(context)->endpoints.size(), 2u);
    EXPECT_EQ(find_cluster(context)->origin, "$RAFTCTL_ENDPOINTS");
    context.cluster = dir_.string();
    EXPECT_EQ(find_cluster(context)->origin, "--cluster");
    context.endpoints = {"127.0.0.1:9"};
    EXPECT_EQ(find_cluster(context)->endpoints, (std::vector<std::string>{"127.0.0.1:9"}));
    context.endpoints = {"nonsense"};
    auto bad = find_cluster(context);
    ASSERT_FALSE(bad);
    EXPECT_EQ(bad.error().code, Errc::bad_input);
    ::unsetenv("RAFTCTL_ENDPOINTS");
    context = {};
    context.cluster = "/nonexistent";
    EXPECT_EQ(find_cluster(context).error().code, Errc::not_found);
}

TEST_F(Discover, LocalMembersHaveLocalDirectory) {
    Context context;
    context.cluster = dir_.string();
    auto cluster = find_local_cluster(context);
    ASSERT_TRUE(cluster);
    auto members = local_members(*cluster, {});
    ASSERT_TRUE(members);
    ASSERT_EQ(members->size(), 1u);
    EXPECT_EQ(members->front().dir, (dir_ / "n1").string());
    EXPECT_FALSE(is_member_running(members->front()));
    EXPECT_EQ(local_members(*cluster, {"n2"}).error().code, Errc::not_found);
    auto unknown = local_members(*cluster, {"m1"});
    ASSERT_FALSE(unknown);
    EXPECT_EQ(unknown.error().hint, "did you mean n1?");
}

// Otherwise, a half-written block for a new member would disable the commands of a healthy cluster.
TEST_F(Discover, AnInvalidDraftIsOnlyAWarning) {
    const std::string good = kTwoMemberToml, file = dir_ / "cluster.toml";
    const std::string peer = "peer = 'h:9'\n", named = "[[member]]\nname = 'n9'\n";
    write_settings("n1");
    for (const std::string& draft :
         {named + peer + "rolle = 'voter'\n", named + peer + "priority = 'high'\n", named, std::string("[[member]]\n"),
          named + "peer = 'nowhere'\n", "[[member]]\nname = 'n1'\n" + peer, named + "peer = '127.0.0.1:7101'\n",
          named + peer + "id = 1\n", named + peer + "data = 'n1'\n", named + peer + "id = 9\nrolle = 1\n",
          "[[membr]]\nname = 'n9'\n" + peer, "[membr]\nname = 'n9'\n" + peer})
        for (const auto& [offset, line] : {std::pair{good.find("[[member]]"), 5}, std::pair{good.size(), 17}}) {
            std::ofstream(file) << std::string(good).insert(offset, draft);
            std::vector<conf::Problem> warnings;
            const auto spec = conf::load_cluster_spec(file, &warnings);
            ASSERT_TRUE(spec && warnings.size() == 1) << draft;
            EXPECT_EQ(spec->members, conf::parse_cluster_spec(good, file, warnings).members) << draft;
            EXPECT_TRUE(warnings[0].hint.ends_with("block at line " + std::to_string(line))) << draft;
        }
}

TEST_F(Discover, AWrongNameDoesNotTurnAMemberIntoADraft) {
    const std::string file = dir_ / "cluster.toml", third = "[[member]]\npeer = 'h:9'\n";
    write_settings("n1");
    write_settings("n3");
    const std::pair<const char*, bool> cases[] = {
        {"id = 3\nname = 'n1'\ndata = 'n3'\n", false},
        {"id = 3\nname = 'n33'\ndata = 'n3'\nrolle = 1\n", false},
        {"id = 3\nname = 'n1'\n[[member]]\nid = 4\nname = 'n4'\npeer = 'h:8'\n", false},
        {"name = 'n3'\ndata = 'n3-2'\nrolle = 1\n", true},  // reuses the name of a removed member
    };
    for (const auto& [rest, is_draft] : cases) {
        std::ofstream(file) << kTwoMemberToml << third << rest;
        EXPECT_EQ(conf::load_cluster_spec(file).has_value(), is_draft) << rest;
    }
}

// Otherwise, `start` would call a voter removed, or start a former member in the place of its successor.
TEST(IdentifyMembers, TheDataDirectorySaysWhoAMemberIs) {
    const auto member = [](uint64_t id, const char* name, const char* data) {
        return conf::MemberSpec{NodeId{id}, name, "", "", false, 0, data};
    };
    const conf::MemberSpec block = member(0, "n3", "n3"), old = member(3, "n3", "n3");
    const conf::MemberSpec second = member(4, "n3", "n3-2");
    const struct {
        const char* what;
        conf::MemberSpec block;
        std::vector<conf::MemberSpec> on_disk;
        conf::MemberSpec expected;
    } cases[] = {
        {"a member", block, {old}, old},
        {"a draft", block, {}, block},
        {"a remote member", member(0, "n3", ""), {old}, member(0, "n3", "")},
        {"an explicit ID", member(9, "n3", "n3"), {old}, member(9, "n3", "n3")},
        {"another member's directory", block, {member(2, "n2", "n3")}, block},
        {"another member's ID", block, {old, member(3, "n2", "n2")}, block},
        {"an unfinished replacement", block, {old, second}, old},
    };
    for (const auto& test : cases) {
        conf::ClusterSpec spec;
        spec.members = {test.block};
        identify_members(spec, test.on_disk);
        EXPECT_TRUE(spec.members.front() == test.expected) << test.what;
    }
}

}  // namespace
}  // namespace raftd::cli
