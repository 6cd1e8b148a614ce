// Tests that editing cluster.toml and raftd.toml preserves all unrelated bytes.
#include "conf/edit.h"

#include <gtest/gtest.h>

#include "conf/load.h"

namespace raftd::conf {
namespace {

constexpr const char* kClusterFile = R"(# our cluster
format = 1

[cluster]
name = "demo"       # the spine
id = "6f1c0000000000000000000000000001"
config_index = 1

# the first
[[member]]
id = 1
name = "n1"
peer   = "127.0.0.1:7101"   # rack 1
client = "127.0.0.1:7201"
role = "voter"
data = "n1"

# the second, on loan
[[member]]
id = 2
name = "n2"
peer = "127.0.0.1:7102"
client = "127.0.0.1:7202"

# the third
[[member]]
id = 3
name = "n3"
peer = "127.0.0.1:7103"
client = "127.0.0.1:7203"
priority = 0 # equal
)";

ClusterSpec parse_valid_spec(const std::string& text) {
    std::vector<Problem> problems;
    ClusterSpec spec = parse_cluster_spec(text, "cluster.toml", problems);
    EXPECT_TRUE(problems.empty()) << problems.front().message;
    return spec;
}

std::string replace_first(std::string text, const std::string& from, const std::string& to) {
    size_t at = text.find(from);
    EXPECT_NE(at, std::string::npos) << from;
    return text.replace(at, from.size(), to);
}

TEST(ClusterFileEdit, LeavesUnchangedFileIntact) {
    EXPECT_EQ(*edit_cluster_toml(kClusterFile, parse_valid_spec(kClusterFile)), kClusterFile);
}

TEST(ClusterFileEdit, RewritesOnlyTheValuesThatDiffer) {
    ClusterSpec spec = parse_valid_spec(kClusterFile);
    spec.config_index = 42;
    spec.members[0].peer = "10.0.0.1:7101";
    spec.members[2].priority = 7;
    std::string expected = replace_first(kClusterFile, "config_index = 1", "config_index = 42");
    expected = replace_first(expected, "\"127.0.0.1:7101\"   # rack 1", "\"10.0.0.1:7101\"   # rack 1");
    expected = replace_first(expected, "priority = 0 # equal", "priority = 7 # equal");
    EXPECT_EQ(*edit_cluster_toml(kClusterFile, spec), expected);
}

TEST(ClusterFileEdit, AddsMissingKey) {
    ClusterSpec spec = parse_valid_spec(kClusterFile);
    spec.members[1].learner = true;
    ClusterSpec reparsed = parse_valid_spec(*edit_cluster_toml(kClusterFile, spec));
    EXPECT_TRUE(reparsed.members[1].learner);
    EXPECT_FALSE(reparsed.members[2].learner);
}

TEST(ClusterFileEdit, RemovesMemberAndKeepsOtherComments) {
    ClusterSpec spec = parse_valid_spec(kClusterFile);
    spec.members.erase(spec.members.begin() + 1);
    std::string edited = *edit_cluster_toml(kClusterFile, spec);
    EXPECT_EQ(edited.find("7102"), std::string::npos);
    EXPECT_NE(edited.find("# the third\n[[member]]\nid = 3"), std::string::npos) << edited;
    EXPECT_NE(edited.find("# rack 1"), std::string::npos);
    EXPECT_EQ(parse_valid_spec(edited).members.size(), 2u);
}

TEST(ClusterFileEdit, AppendsNewMembers) {
    ClusterSpec spec = parse_valid_spec(kClusterFile);
    MemberSpec new_member;
    new_member.id = NodeId{4};
    new_member.name = new_member.data = "n4";
    new_member.peer = "127.0.0.1:7104";
    new_member.client = "127.0.0.1:7204";
    spec.members.push_back(new_member);
    std::string edited = *edit_cluster_toml(kClusterFile, spec);
    EXPECT_EQ(edited.substr(0, std::string(kClusterFile).size()), kClusterFile);
    EXPECT_EQ(parse_valid_spec(edited).members.back().data, "n4");
}

TEST(ClusterFileEdit, FillsInOmittedKeysOfNewMember) {
    const std::string text = std::string(kClusterFile) +
                             "\n# on the new machine\n[[member]]\nname = \"n4\"  # nearly\n" +
                             "peer = \"127.0.0.1:7104\"\ndata = \"n4\"\n";
    ClusterSpec spec = parse_valid_spec(text);
    EXPECT_EQ(spec.members.back().id, NodeId{});
    EXPECT_EQ(spec.members.back().client, "127.0.0.1:7204");
    EXPECT_EQ(*edit_cluster_toml(text, spec), text);
    spec.members.back().id = NodeId{4};
    std::string expected = replace_first(text, "name = \"n4\"", "id = 4\nname = \"n4\"");
    expected =
        replace_first(expected, "peer = \"127.0.0.1:7104\"\n",
                      "peer = \"127.0.0.1:7104\"\nclient = \"127.0.0.1:7204\"\nrole = \"voter\"\npriority = 0\n");
    EXPECT_EQ(*edit_cluster_toml(text, spec), expected);
}

TEST(ClusterFileEdit, HandlesUtf8AndPreservesLineEndings) {
    const std::string text = replace_first(kClusterFile, "data = \"n1\"", "data = \"dürr\"  # naïve\r");
    ClusterSpec spec = parse_valid_spec(text);
    spec.members[0].data = "n1-2";
    spec.members[0].learner = true;
    EXPECT_EQ(*edit_cluster_toml(text, spec),
              replace_first(replace_first(text, "\"dürr\"", "\"n1-2\""), "role = \"voter\"", "role = \"learner\""));
}

TEST(ClusterFileEdit, RejectsUneditableLayout) {
    const std::string text =
        "format = 1\nmember = [{id = 1, name = \"n1\", peer = \"h:1\"}]\n[cluster]\nname = \"d\"\n"
        "id = \"6f1c0000000000000000000000000001\"\n";
    ClusterSpec spec = parse_valid_spec(text);
    EXPECT_EQ(*edit_cluster_toml(text, spec), text);
    spec.members[0].priority = 3;
    EXPECT_EQ(edit_cluster_toml(text, spec).error().code, Errc::bad_input);
    EXPECT_NE(edit_cluster_toml(text, spec).error().message.find("layout"), std::string::npos);
}

TEST(ClusterFileEdit, ReplacementMemberReusesBlock) {
    ClusterSpec spec = parse_valid_spec(kClusterFile);
    spec.members[0].id = NodeId{4};
    spec.members[0].data = "n1-2";
    std::string expected = replace_first(kClusterFile, "id = 1\n", "id = 4\n");
    EXPECT_EQ(*edit_cluster_toml(kClusterFile, spec), replace_first(expected, "data = \"n1\"", "data = \"n1-2\""));
}

constexpr const char* kMemberFile = R"(format = 1  # of this file
cluster = "../cluster.toml"
name = "n1"
data_dir = "data"

[tls]
# dir = ""   # ours

[logging]
level = "debug"
)";
const StringSetting kTlsDirSetting{"tls", "dir", "tls"};

TEST(NodeFileEdit, AddsSettingToItsSection) {
    const std::string edited = *edit_node_toml(kMemberFile, kTlsDirSetting);
    EXPECT_EQ(edited, replace_first(kMemberFile, "[tls]\n", "[tls]\ndir = \"tls\"\n"));
    EXPECT_EQ(*edit_node_toml(edited, kTlsDirSetting), edited);
}

TEST(NodeFileEdit, RewritesAValueInPlace) {
    const std::string before = replace_first(kMemberFile, "# dir = \"\" ", "dir = \"/etc/raftd\" ");
    EXPECT_EQ(*edit_node_toml(before, kTlsDirSetting), replace_first(kMemberFile, "# dir = \"\" ", "dir = \"tls\" "));
}

TEST(NodeFileEdit, AddsMissingSection) {
    const std::string without_section = replace_first(kMemberFile, "[tls]\n", ""), section = "\n[tls]\ndir = \"tls\"\n";
    EXPECT_EQ(*edit_node_toml(without_section, kTlsDirSetting), without_section + section);
    const std::string ends_with_section = replace_first(kMemberFile, "\n[logging]\nlevel = \"debug\"\n", "[logging]");
    EXPECT_EQ(*edit_node_toml(ends_with_section, {"logging", "level", "warn"}),
              ends_with_section + "\nlevel = \"warn\"\n");
    EXPECT_EQ(edit_node_toml("[tls", kTlsDirSetting).error().code, Errc::bad_input);
}

TEST(ClusterFileEdit, BlamesAnInvalidMemberAndNotTheLayout) {
    ClusterSpec spec = parse_valid_spec(kClusterFile);
    spec.members.back().peer = spec.members.front().peer;
    EXPECT_EQ(edit_cluster_toml(kClusterFile, spec).error().message,
              "member.peer: \"" + spec.members.front().peer + "\" is already the peer address of n1");
}

TEST(ClusterFileEdit, RejectsInvalidToml) {
    EXPECT_EQ(edit_cluster_toml("format = 1\n[cluster", parse_valid_spec(kClusterFile)).error().code, Errc::bad_input);
}

}  // namespace
}  // namespace raftd::conf
