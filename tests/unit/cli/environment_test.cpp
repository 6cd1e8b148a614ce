// Tests the translation of environment variables into the settings of `raftctl run`. A mistake there could expose a
// member without TLS, or ignore a setting without an error.
#include "cli/run/environment.h"

#include <gtest/gtest.h>

#include "base/uuid.h"
#include "conf/settings_table.h"

namespace raftd::cli {
namespace {

Result<RunSettings> parse_variables(const Environment& variables) {
    Environment environment;
    for (const auto& [name, value] : variables) environment["RAFTD_" + name] = value;
    return parse_environment(environment, "b.example.org", "/volume");
}

TEST(RunEnvironment, DefaultIsOneMemberOnLoopback) {
    const RunSettings settings = parse_variables({}).value();
    EXPECT_EQ(settings.self, (conf::MemberSpec{NodeId{}, "n1", "127.0.0.1:7101", "127.0.0.1:7201", false, 0, "n1",
                                               "127.0.0.1:7301", "off"}));
    EXPECT_EQ(settings.node.listen_peer, "");
    EXPECT_EQ(settings.node.data_dir, "/volume/n1/data");
    EXPECT_TRUE(settings.initial_members.empty());
    EXPECT_EQ(settings.warnings.size(), 1u);
}

TEST(RunEnvironment, ExposedClusterOfOneBindsAllAddressesAndAdvertisesLocalhost) {
    RunSettings settings = parse_variables({{"LISTEN_EXPOSURE", "unencrypted"}, {"KAFKA", "9092"}}).value();
    EXPECT_EQ(settings.node.listen_client, "[::]:7201");
    EXPECT_EQ(settings.self.kafka, "[::]:9092");
    EXPECT_EQ(conf::format_host_port(settings.gateway.listener("default").advertised), "localhost:9092");
    EXPECT_TRUE(settings.warnings.empty());
}

TEST(RunEnvironment, WarnsOfAGatewaySettingWithoutAGateway) {
    const Environment variables{{"LISTEN_EXPOSURE", "unencrypted"}, {"HTTP", "off"}, {"GATEWAY_HOSTS", "a"}};
    EXPECT_EQ(parse_variables(variables)->warnings,
              std::vector<std::string>{"RAFTD_GATEWAY_HOSTS has no effect, because RAFTD_HTTP is off"});
}

TEST(RunEnvironment, TrustsTheDomainAndTheInitialMembersByDefault) {
    Environment variables{{"INITIAL_MEMBERS", "a,b,c=other:8000"}, {"TLS_DIR", "/tls"}};
    EXPECT_EQ(parse_variables(variables)->node.tls.members, "a,b,other");
    variables["DOMAIN"] = "svc";
    EXPECT_EQ(parse_variables(variables)->node.tls.members, "*.svc,other");
    variables["TLS_MEMBERS"] = "b.svc";
    EXPECT_EQ(parse_variables(variables)->node.tls.members, "b.svc");
}

TEST(RunEnvironment, MemberTakesItsNameFromTheHost) {
    RunSettings settings = parse_variables({{"INITIAL_MEMBERS", "a, b,c=other:8000"},
                                            {"DOMAIN", "svc"},
                                            {"LISTEN_EXPOSURE", "unencrypted"},
                                            {"KAFKA_EXTERNAL", "a=x:1,b=y:2"},
                                            {"GATEWAY_HOSTS", "p,q"},
                                            {"GATEWAY_KAFKA_PARTITIONS", "3"},
                                            {"GATEWAY_KAFKA_AUTO_CREATE_TOPICS", "false"},
                                            {"DEBUG_FAULTS", "true"},
                                            {"RECOVER", "a:" + to_hex(ClusterId{1, 2})}})
                               .value();
    EXPECT_EQ(settings.self.peer, "b.svc:7101");
    EXPECT_EQ(settings.self.http, "[::]:7301");
    EXPECT_EQ(settings.initial_members.at(2).client, "other:8100");
    EXPECT_EQ(settings.gateway.listener("external").listen, "[::]:9094");
    EXPECT_EQ(settings.gateway.listener("external").advertised.host, "y");
    EXPECT_EQ(settings.gateway.hosts, (std::vector<std::string>{"p", "q"}));
    EXPECT_EQ(settings.gateway.kafka_partitions, 3u);
    EXPECT_FALSE(settings.gateway.kafka_auto_create_topics);
    EXPECT_TRUE(settings.node.debug.faults);
    EXPECT_FALSE(settings.recover_from);
}

TEST(RunEnvironment, SurvivorOutsideTheListIsAtItsDefaultAddress) {
    Environment variables{{"INITIAL_MEMBERS", "a,b,c"}, {"DOMAIN", "svc"}, {"LISTEN_EXPOSURE", "unencrypted"}};
    variables["RECOVER"] = "d:" + to_hex(ClusterId{1, 2});
    EXPECT_EQ(parse_variables(variables)->survivor.value().peer, "d.svc:7101");
    variables["RECOVER"][0] = 'a';
    EXPECT_EQ(parse_variables(variables)->survivor.value().peer, "");
}

TEST(RunEnvironment, EverySettingHasAVariable) {
    std::vector<std::string> names;
    for (const conf::Setting& setting : conf::settings_table())
        if (!setting.section.empty()) names.push_back(conf::setting_path(setting));
    for (const conf::GatewayKey& key : conf::gateway_keys()) names.push_back("gateway." + std::string(key.name));
    for (std::string name : names) {
        for (char& c : name) c = c == '.' ? '_' : static_cast<char>(std::toupper(c));
        const Result<RunSettings> settings = parse_variables({{name, "mark"}});
        if (settings)
            EXPECT_NE((settings->node_toml + settings->gateway_toml).find("mark\""), std::string::npos) << name;
        else
            EXPECT_NE(settings.error().message.find("RAFTD_" + name), std::string::npos) << settings.error().message;
    }
}

TEST(RunEnvironment, ErrorsNameTheVariable) {
    const std::string id = to_hex(ClusterId{1, 2});
    const std::vector<std::pair<std::string, Environment>> cases = {
        {"LISTEN_EXPOSURE", {{"INITIAL_MEMBERS", "a,b"}}},
        {"LISTEN_EXPOSURE", {{"DOMAIN", "svc"}}},
        {"LISTEN_PEER", {{"LISTEN_PEER", "0.0.0.0:7101"}}},
        {"HTTP", {{"HTTP", "0.0.0.0:80"}}},
        {"HTTP", {{"HTTP", "off"}, {"KAFKA", "9092"}}},
        {"KAFKA", {{"KAFKA", "7301"}}},
        {"KAFKA", {{"KAFKA", "70000"}}},
        {"KAFKA_ADVERTISE", {{"KAFKA_ADVERTISE", "a:1"}}},
        {"KAFKA_ADVERTISE", {{"KAFKA", "9092"}, {"KAFKA_ADVERTISE", "0.0.0.0:1"}}},
        {"KAFKA_EXTERNAL", {{"KAFKA_EXTERNAL", "n11=a:1"}}},
        {"INITIAL_MEMBERS", {{"INITIAL_MEMBERS", "a,b,a"}}},
        {"INITIAL_MEMBERS", {{"INITIAL_MEMBERS", "a,,b"}}},
        {"INITIAL_MEMBERS", {{"INITIAL_MEMBERS", " "}}},
        {"INITIAL_MEMBERS", {{"INITIAL_MEMBERS", "a=h:7101,b=h:7201"}}},
        {"INITIAL_MEMBERS", {{"INITIAL_MEMBERS", "a=0.0.0.0:1"}}},
        {"INITIAL_MEMBERS", {{"INITIAL_MEMBERS", "a,b,c,d,e,f,g,h,i,j"}}},
        {"ADDRESS", {{"INITIAL_MEMBERS", "a,b"}, {"ADDRESS", "c:1"}}},
        {"ADDRESS", {{"ADDRESS", "127.0.0.1:65400"}}},
        {"NAME", {{"NAME", "../a"}}},
        {"NAME", {{"INITIAL_MEMBERS", "n1=127.0.0.1:7101,n2=127.0.0.1:7102"}}},
        {"CLUSTER_NAME", {{"CLUSTER_NAME", "a b"}}},
        {"CLUSTER_ID", {{"CLUSTER_ID", "12"}}},
        {"RECOVER", {{"RECOVER", id}}},
        {"RECOVER", {{"RECOVER", "n1:" + id}, {"CLUSTER_ID", id}}},
        {"RAFT_HEARTBEAT_INTERVAL", {{"RAFT_HEARTBEAT_INTERVAL", "5s"}}},
        {"LIMITS_TAILS_MAX", {{"LIMITS_TAILS_MAX", "1\nname = \"x\""}}},
        {"LOGGING_LEVEL", {{"LOGGING_LEVEL", "\xff"}}},
    };
    for (const auto& [name, variables] : cases) {
        const Result<RunSettings> settings = parse_variables(variables);
        ASSERT_FALSE(settings) << name << ": " << variables.begin()->second;
        EXPECT_TRUE(settings.error().message.starts_with("RAFTD_" + name + ": ")) << settings.error().message;
    }
}

}  // namespace
}  // namespace raftd::cli
