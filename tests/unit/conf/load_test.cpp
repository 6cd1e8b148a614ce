#include "conf/load.h"
#include "conf/reload.h"

#include <gtest/gtest.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cstdlib>
#include <filesystem>
#include <fstream>

#include "conf/settings_table.h"
#include "conf/units.h"

namespace raftd::conf {
namespace {

constexpr const char* kNodeToml =
    "format = 1\ncluster = \"../cluster.toml\"\nname = \"n1\"\ndata_dir = \"data\"\n";  // 4 lines

std::string first_node_problem(const std::string& extra_toml) {
    std::vector<Problem> problems;
    parse_node_settings(kNodeToml + extra_toml, "n1/raftd.toml", problems);
    return problems.empty() ? "" : problems.front().location + ": " + problems.front().message;
}

TEST(NodeSettings, ReadsValuesWithUnits) {
    std::vector<Problem> problems;
    std::vector<std::string> explicit_keys;
    NodeSettings settings = parse_node_settings(
        std::string(kNodeToml) +
            "[raft]\nheartbeat_interval = \"20ms\"\nelection_timeout = \"200ms\"\n"
            "[log]\nsegment_bytes = \"2MiB\"\n[limits]\ntails_max = 7\n[logging]\nlevel = \"debug\"\n",
        "/srv/n1/raftd.toml", problems, &explicit_keys);
    ASSERT_TRUE(problems.empty()) << problems.front().message;
    EXPECT_EQ(settings.raft.heartbeat_interval, milliseconds(20));
    EXPECT_EQ(settings.log.segment_bytes, 2u << 20);
    EXPECT_EQ(settings.limits.tails_max, 7u);
    EXPECT_EQ(settings.logging.level, "debug");
    EXPECT_EQ(settings.raft.in_flight_bytes_max, NodeSettings{}.raft.in_flight_bytes_max);
    EXPECT_EQ(settings.data_dir, "/srv/n1/data");
    EXPECT_EQ(settings.cluster, "../cluster.toml");
    EXPECT_EQ(explicit_keys.size(), 8u);
}

// An error must show the location and suggest a correction.
TEST(NodeSettings, SuggestsClosestSetting) {
    EXPECT_EQ(first_node_problem("[raft]\nheartbeat_intervall = \"1s\"\n"),
              "n1/raftd.toml:6:1: raft.heartbeat_intervall: unknown setting; did you mean "
              "raft.heartbeat_interval?");
    EXPECT_EQ(first_node_problem("[raff]\nx = 1\n"), "n1/raftd.toml:5:2: raff: unknown table; did you mean raft?");
    EXPECT_EQ(first_node_problem("[raft]\nzzzzzzzzz = 1\n"), "n1/raftd.toml:6:1: raft.zzzzzzzzz: unknown setting");
}

TEST(NodeSettings, RejectsLargeFile) {
    EXPECT_EQ(first_node_problem(std::string(60 << 10, '#')), "");
    EXPECT_EQ(first_node_problem(std::string(64 << 10, '#')), "n1/raftd.toml:1:1: the file is larger than 64 KiB");
}

TEST(NodeSettings, SuggestsUnitForBareNumber) {
    EXPECT_EQ(first_node_problem("[raft]\nelection_timeout = 1500\n"),
              "n1/raftd.toml:6:20: raft.election_timeout: expected a duration in quotes, like \"1s\", not an "
              "integer; write election_timeout = \"1500ms\"");
    EXPECT_EQ(first_node_problem("[log]\nsegment_bytes = 64\n"),
              "n1/raftd.toml:6:17: log.segment_bytes: expected a size in quotes, like \"64MiB\", not an "
              "integer; write segment_bytes = \"64MiB\"");
}

TEST(NodeSettings, RejectsInvalidTypesUnitsAndRanges) {
    EXPECT_EQ(first_node_problem("[log]\nsegment_bytes = \"64Mb\"\n"),
              "n1/raftd.toml:6:17: log.segment_bytes: \"64Mb\" is not a size in quotes, like \"64MiB\" "
              "(units: KiB MiB "
              "GiB TiB)");
    EXPECT_EQ(first_node_problem("[limits]\ntails_max = \"many\"\n"),
              "n1/raftd.toml:6:13: limits.tails_max: expected an integer, like 1024, not a string");
    EXPECT_EQ(first_node_problem("[limits]\ntails_max = -1\n"),
              "n1/raftd.toml:6:13: limits.tails_max: must be 1 to 65536");
    EXPECT_EQ(first_node_problem("[logging]\nlevel = \"loud\"\n"),
              "n1/raftd.toml:6:9: logging.level: \"loud\" must be error, warn, info or debug");
    EXPECT_EQ(first_node_problem("[log]\nrecord_bytes_max = \"17MiB\"\n"),
              "n1/raftd.toml:6:20: log.record_bytes_max: must be 1 to 16MiB");
    EXPECT_EQ(first_node_problem("raft = 3\n"), "n1/raftd.toml:5:8: raft: must be a table, written as [raft]");
    EXPECT_NE(first_node_problem("[raft\n"), "");
}

TEST(NodeSettings, ExplainsSyntaxErrors) {
    EXPECT_EQ(first_node_problem("[logging]\nlevel = info  # for now\n"),
              "n1/raftd.toml:6:12: strings must be quoted: \"info\"");
    EXPECT_NE(first_node_problem("peer = 127.0.0.1:7101\n").find("strings must be quoted: \"127.0.0.1:7101\""),
              std::string::npos);
    EXPECT_NE(first_node_problem("[member]\n[[member]]\n").find("use [[ ]] for both"), std::string::npos);
    for (const char* toml : {"name = \"n1\n", "x = 1\nx = 2\n", "[[member]\n"}) {
        const std::string message = first_node_problem(toml);
        EXPECT_EQ(message.find("must be quoted"), message.npos) << message;
        EXPECT_EQ(message.find("use [["), message.npos) << message;
    }
}

TEST(NodeSettings, RejectsHeartbeatTooCloseToElectionTimeout) {
    std::string problem = first_node_problem("[raft]\nheartbeat_interval = \"400ms\"\n");
    EXPECT_NE(problem.find("n1/raftd.toml:6:22: raft.election_timeout: is 1s, which is less than 3 times"),
              std::string::npos)
        << problem;
    EXPECT_NE(problem.find("use at least \"1200ms\""), std::string::npos) << problem;
    EXPECT_EQ(first_node_problem("[raft]\nheartbeat_interval = \"300ms\"\n"), "");
}

TEST(NodeSettings, RejectsTheMembersDirectoryAsDataDirectory) {
    for (const std::string data_dir : {".", "../n1/", "/x/n1"}) {
        std::vector<Problem> problems;
        parse_node_settings("format = 1\ncluster = \"c.toml\"\nname = \"n1\"\ndata_dir = \"" + data_dir + "\"\n",
                            "/x/n1/raftd.toml", problems);
        ASSERT_EQ(problems.size(), 1u) << data_dir;
        EXPECT_EQ(problems[0].message, "data_dir: must not be the directory of this file");
    }
}

TEST(NodeSettings, ReportsMissingSettings) {
    std::vector<Problem> problems;
    parse_node_settings("", "raftd.toml", problems);
    ASSERT_EQ(problems.size(), 4u);
    EXPECT_EQ(problems[0].message, "format: missing; write `format = 1` on the first line");
    for (const Problem& problem : problems) EXPECT_EQ(problem.location, "raftd.toml:1:1") << problem.message;
    EXPECT_NE(problems_to_error(problems).message.find("(and 3 more)"), std::string::npos);
    EXPECT_EQ(problems_to_error(problems).code, Errc::bad_input);
}

// A file written by `raftctl init` must load without errors and produce the same settings.
TEST(NodeSettings, RenderedFileRoundTrips) {
    NodeSettings settings;
    settings.cluster = "../cluster.toml";
    settings.name = "n1";
    settings.data_dir = "da\"ta";
    settings.listen_peer = "0.0.0.0:7101";
    settings.raft.election_timeout = milliseconds(1500);
    settings.log.segment_bytes = 1u << 20;
    std::vector<Problem> problems;
    std::vector<std::string> explicit_keys;
    NodeSettings reparsed = parse_node_settings(render_node_toml(settings), "/x/raftd.toml", problems, &explicit_keys);
    ASSERT_TRUE(problems.empty()) << problems.front().message;
    settings.data_dir = "/x/da\"ta";
    for (const Setting& setting : settings_table())
        EXPECT_EQ(format_setting_value(setting, reparsed), format_setting_value(setting, settings))
            << setting_path(setting);
    EXPECT_EQ(explicit_keys.size(), 6u);
}

// The member would otherwise serve everyone without TLS, although its file lists who may connect.
TEST(NodeSettings, ListsOfNamesRequireTls) {
    for (const char* line : {"members = \"a\"\n", "gateways = \"a\"\n", "clients = \"a=read\"\n"}) {
        EXPECT_NE(first_node_problem(std::string("[tls]\n") + line).find("unless tls.dir"), std::string::npos) << line;
        EXPECT_EQ(first_node_problem(std::string("[tls]\ndir = \"tls\"\n") + line), "");
    }
}

TEST(SettingsTable, DefaultsAreInRange) {
    for (const Setting& setting : settings_table()) {
        if (setting.is_required || setting.section == "listen") continue;
        EXPECT_EQ(first_node_problem("[" + std::string(setting.section) + "]\n" + std::string(setting.key) + " = " +
                                     format_setting_default(setting) + "\n"),
                  "")
            << setting_path(setting);
    }
}

std::string settings_with_warnings(const std::string& text) {
    std::vector<Problem> problems;
    std::string keys;
    for (const std::string& warning : find_warnings(parse_node_settings(text, "raftd.toml", problems)))
        keys += warning.substr(0, warning.find(' ')) + " ";
    return keys;
}

// Without a warning, these settings would go unnoticed until the disk fills or a rare large append arrives.
TEST(SettingsTable, WarnsAboutRiskySettings) {
    EXPECT_EQ(settings_with_warnings(""), "");
    EXPECT_EQ(settings_with_warnings("[log]\ndisk_free_min = \"16MiB\"\ndisk_free_reserve = \"8MiB\"\n"),
              "log.disk_free_reserve log.disk_free_min ");
    EXPECT_EQ(settings_with_warnings("[log]\nsegment_bytes = \"4MiB\"\ndisk_free_min = \"16MiB\"\n"
                                     "disk_free_reserve = \"8MiB\"\n"),
              "");
    EXPECT_EQ(settings_with_warnings("[log]\nsegment_bytes = \"1GiB\"\n"), "log.disk_free_reserve log.disk_free_min ");
    EXPECT_EQ(settings_with_warnings("[log]\ndisk_free_min = \"128MiB\"\n"), "log.disk_free_min ");
    EXPECT_EQ(settings_with_warnings("[limits]\nappend_queue_bytes_max = \"1MiB\"\n"),
              "limits.append_queue_bytes_max ");
}

// The member's part of the page is generated from the table, and the gateway's part must name every key.
// Run `UPDATE_DOCS=1 build-dev/test_conf` to regenerate it.
TEST(SettingsTable, MatchesDocumentationPage) {
    std::string file = std::string(RAFTD_SOURCE_DIR) + "/docs/reference/settings.md";
    auto page = read_text_file(file);
    ASSERT_TRUE(page) << page.error().message;
    const size_t gateway_start = page->find("\n## Gateway settings\n");
    ASSERT_NE(gateway_start, std::string::npos);
    const std::string gateway_part = page->substr(gateway_start);
    if (std::getenv("UPDATE_DOCS") != nullptr) std::ofstream(file) << render_settings_page() << gateway_part;
    page = read_text_file(file);
    ASSERT_TRUE(page) << page.error().message;
    EXPECT_EQ(*page, render_settings_page() + gateway_part);
    for (const GatewayKey& key : gateway_keys())
        EXPECT_NE(gateway_part.find("`" + std::string(key.name) + "`"), std::string::npos) << key.name;
}

constexpr const char* kClusterToml =
    "format = 1\n[cluster]\nname = \"demo\"\nid = \"6f1c00000000000180000000000000aa\"\n"
    "[[member]]\nid = 1\nname = \"n1\"\npeer = \"127.0.0.1:7101\"\nclient = \"127.0.0.1:7201\"\ndata = "
    "\"n1\"\n";

std::string first_cluster_problem(const std::string& extra_toml) {
    std::vector<Problem> problems;
    parse_cluster_spec(kClusterToml + extra_toml, "cluster.toml", problems);
    return problems.empty() ? "" : problems.front().location + ": " + problems.front().message;
}

// raftctl parses the files that other users' processes name.
TEST(ClusterSpec, RejectsKeysThatWouldOverflowTheStack) {
    std::string key = "a";
    for (int i = 0; i < 120'000; ++i) key += ".a";  // nearly the largest file
    for (const std::string& line : {key + " = 1\n", " [\"=\"." + key + "]\n", "x = [\n{" + key + " = 1}]\n"})
        EXPECT_EQ(first_cluster_problem(line), "cluster.toml:1:1: the keys of this file contain more than 4096 dots");
    EXPECT_EQ(first_cluster_problem("zzzzzzzzz = \"" + key + "\"\n"),
              "cluster.toml:11:1: member.zzzzzzzzz: unknown setting");
}

TEST(ClusterSpec, RenderedFileRoundTrips) {
    ClusterSpec spec;
    spec.name = "demo";
    spec.id = {1, 2};
    spec.config_index = 7;
    spec.members = {{NodeId{1}, "n1", "127.0.0.1:7101", "127.0.0.1:7201", false, 0, "n1"},
                    {NodeId{4}, "n4", "[::1]:7104", "[::1]:7204", true, 9, ""}};
    std::vector<Problem> problems;
    ClusterSpec reparsed = parse_cluster_spec(render_cluster_toml(spec), "cluster.toml", problems);
    ASSERT_TRUE(problems.empty()) << problems.front().message;
    EXPECT_EQ(render_cluster_toml(reparsed), render_cluster_toml(spec));
    EXPECT_EQ(reparsed.id, spec.id);
    ASSERT_NE(find_member(reparsed, "n4"), nullptr);
    EXPECT_TRUE(find_member(reparsed, "n4")->learner);
    EXPECT_EQ(find_member(reparsed, "n2"), nullptr);
}

// Members that share an ID would cast a single vote, and members that share an address would be mistaken for
// each other.
TEST(ClusterSpec, RejectsDuplicateOrInvalidMemberFields) {
    auto member = [](const char* id, const char* name, const char* peer, const char* client) {
        return std::string("[[member]]\nid = ") + id + "\nname = \"" + name + "\"\npeer = \"" + peer +
               "\"\nclient = \"" + client + "\"\n";
    };
    EXPECT_EQ(first_cluster_problem(member("2", "n2", "127.0.0.1:7102", "127.0.0.1:7202")), "");
    EXPECT_EQ(first_cluster_problem(member("1", "n2", "127.0.0.1:7102", "127.0.0.1:7202")),
              "cluster.toml:12:6: member.id: \"1\" is already the id of n1");
    EXPECT_EQ(first_cluster_problem(member("2", "n1", "127.0.0.1:7102", "127.0.0.1:7202")),
              "cluster.toml:13:8: member.name: \"n1\" is already another member's name");
    EXPECT_EQ(first_cluster_problem(member("2", "n2", "127.0.0.1:7201", "127.0.0.1:7202")),
              "cluster.toml:14:8: member.peer: \"127.0.0.1:7201\" is already the client address of n1");
    EXPECT_EQ(first_cluster_problem(member("2", "n2", "127.0.0.1:7101", "127.0.0.1:7202")),
              "cluster.toml:14:8: member.peer: \"127.0.0.1:7101\" is already the peer address of n1");
    EXPECT_EQ(first_cluster_problem(member("2", "n2", "127.0.0.1", "127.0.0.1:7202")),
              "cluster.toml:14:8: member.peer: \"127.0.0.1\" is not an address like \"127.0.0.1:7101\"");
    EXPECT_EQ(first_cluster_problem("[[member]]\nidd = 2\n"), "cluster.toml:11:1: member.name: missing");
    EXPECT_EQ(first_cluster_problem(member("2", "n 2", "127.0.0.1:7102", "127.0.0.1:7202")),
              "cluster.toml:13:8: member.name: \"n 2\" is not a valid name; use letters, digits, '.', '_' and '-'");
}

TEST(ClusterSpec, RequiresAVoter) {
    EXPECT_EQ(first_cluster_problem("role = \"learner\"\n"), "cluster.toml:12:1: the cluster has no voters");
    EXPECT_EQ(first_cluster_problem("role = \"king\"\n"),
              "cluster.toml:11:8: member.role: \"king\" must be \"voter\" or \"learner\"");
}

TEST(LoadNodeSettings, ReportsMissingFile) {
    auto missing = load_node_settings("/nonexistent/raftd.toml");
    ASSERT_FALSE(missing);
    EXPECT_EQ(missing.error().code, Errc::not_found);
    EXPECT_EQ(missing.error().message, "cannot read /nonexistent/raftd.toml: No such file or directory");
    EXPECT_EQ(read_text_file("/tmp").error().code, Errc::io);
}

// A gateway rereads its signing secret after every change and serves no requests during the read.
TEST(ReadTextFile, RejectsFilesOverSizeLimit) {
    std::string path = (std::filesystem::temp_directory_path() / "raftd-text-XXXXXX").string();
    ::close(::mkstemp(path.data()));
    constexpr uintmax_t kMaxBytes = 16u << 20;
    std::filesystem::resize_file(path, kMaxBytes);
    EXPECT_EQ(read_text_file(path)->size(), kMaxBytes);
    std::filesystem::resize_file(path, kMaxBytes + 1);
    const auto too_large = read_text_file(path);
    std::filesystem::remove(path);
    ASSERT_FALSE(too_large);
    EXPECT_EQ(too_large.error().message, "cannot read " + path + ": the file is larger than 16 MiB");
}

// raftctl reads the files that the command lines of other users' processes name.
TEST(ReadTextFile, WaitsOnlyForOwnDescriptors) {
    std::string dir = (std::filesystem::temp_directory_path() / "raftd-text-XXXXXX").string();
    ASSERT_NE(::mkdtemp(dir.data()), nullptr);
    ASSERT_EQ(::mkfifo((dir + "/fifo").c_str(), 0600), 0);
    std::filesystem::create_symlink("/dev/ptmx", dir + "/terminal");
    for (const std::string prefix : {"", "/dev/..", "/dev/fd/../../.."})
        for (const char* name : {"/fifo", "/terminal"}) EXPECT_FALSE(read_text_file(prefix + dir + name));
    std::filesystem::remove_all(dir);
    EXPECT_EQ(read_text_file("/dev/zero").error().code, Errc::io);
    EXPECT_TRUE(read_text_file("/dev/null"));

    int ends[2];
    ASSERT_EQ(::pipe(ends), 0);
    ASSERT_EQ(::write(ends[1], "text", 4), 4);
    ::close(ends[1]);
    const auto text = read_text_file("/dev/fd/" + std::to_string(ends[0]));
    ::close(ends[0]);
    ASSERT_TRUE(text);
    EXPECT_EQ(*text, "text");
}

TEST(Reload, AppliesReloadableSettingsAndListsOthers) {
    NodeSettings running, updated;
    EXPECT_TRUE(apply_reloadable(running, updated).applied.empty());
    updated.logging.level = "debug";
    updated.limits.tails_max = 5;
    updated.log.buffer_bytes = 1u << 22;
    ReloadResult result = apply_reloadable(running, updated);
    EXPECT_EQ(result.applied, (std::vector<std::string>{"limits.tails_max", "logging.level"}));
    EXPECT_EQ(result.needs_restart, std::vector<std::string>{"log.buffer_bytes"});
    EXPECT_EQ(running.logging.level, "debug");
    EXPECT_EQ(running.limits.tails_max, 5u);
    EXPECT_EQ(running.log.buffer_bytes, LogSettings{}.buffer_bytes);
}

}  // namespace
}  // namespace raftd::conf
