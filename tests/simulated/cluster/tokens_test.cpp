// Tests replicated tokens against simulated members. HTTP and Kafka promise the same, so each test runs against both.
#include "tests/simulated/cluster/kafka_fixture.h"

namespace raftd::gateway::kafka {
namespace {

enum class Protocol : uint8_t { http, kafka };
enum class Login : uint8_t { accepted, rejected, must_retry };

pb::Request put_token(const std::string& name, const std::string& secret, const std::string& permissions = "read") {
    pb::Request request;
    pb::TokenInfo& token = *request.mutable_change_tokens()->add_put();
    token.set_name(name);
    token.set_permissions(permissions);
    token.set_hash(conf::hash_token(secret));
    return request;
}

pb::Request revoke_token(const std::string& name) {
    pb::Request request;
    request.mutable_change_tokens()->add_revoke(name);
    return request;
}

struct SimTokens : testing::TestWithParam<Protocol>, KafkaWorld {
    SimTokens() {
        for (const int32_t number : {0, 1}) enable_auth(number);
    }
    void enable_auth(int32_t number) {
        gateways[number]->process->set_principal({.cluster = {}, .permissions = Permissions::all(), .name = "gate"});
    }
    /// Returns the response to an HTTP request once its headers have arrived.
    const fakes::FakeResponse& get(int32_t number, const std::string& target, const std::string& secret) {
        fakes::FakeHttp& http = gateways[number]->http();
        const io::HttpId id = http.send_request("GET", target, {}, {{"authorization", "Bearer " + secret}});
        gateways[number]->wake();
        run_until([&] { return http.responses.at(id).begun; });
        return http.responses.at(id);
    }
    /// Opens an HTTP stream or a Kafka connection. If that is accepted, `is_open` tells whether it is still open.
    Login log_in(int32_t number, const std::string& secret, std::function<bool()>* is_open = nullptr) {
        if (GetParam() == Protocol::http) {
            const fakes::FakeResponse& response = get(number, "/v1/records?from=first&follow", secret);
            if (is_open != nullptr) *is_open = [&response] { return !response.is_finished(); };
            if (response.status == 200) return Login::accepted;
            if (response.status == 401) return Login::rejected;
            EXPECT_EQ(response.status, 503);
            EXPECT_EQ(response.header("Retry-After"), "1");
            return Login::must_retry;
        }
        if (!gateways[number]->is_accepting) return Login::must_retry;
        TestClient& client = clients.emplace_back(*this, *gateways[number]);
        if (is_open != nullptr) *is_open = [&client] { return !client.is_closed(); };
        client.send(kSaslHandshake, {"PLAIN"});
        if (!client.wait()) return Login::must_retry;
        client.receive(kSaslHandshake);
        client.send(kSaslAuthenticate, {{std::string("\0user\0", 6) + secret}});
        if (!client.wait()) return Login::must_retry;
        return client.receive(kSaslAuthenticate).error == ErrorCode::none ? Login::accepted : Login::rejected;
    }

    std::deque<TestClient> clients;
};

// A comparison by name alone would leave the connections of a stolen token open after it was replaced.
TEST_P(SimTokens, RevokingOrReplacingATokenClosesItsConnections) {
    administer(put_token("bob", "kept"));
    for (const pb::Request& change :
         {revoke_token("alice"), put_token("alice", "other"), put_token("alice", "secret", "append")}) {
        administer(put_token("alice", "secret"));
        std::function<bool()> is_open[2], is_kept_open;
        for (const int32_t number : {0, 1}) ASSERT_EQ(log_in(number, "secret", &is_open[number]), Login::accepted);
        ASSERT_EQ(log_in(0, "kept", &is_kept_open), Login::accepted);
        administer(change);
        EXPECT_FALSE(is_open[0]());
        EXPECT_FALSE(is_open[1]());
        EXPECT_TRUE(is_kept_open());
    }
}

// A Kafka client gives up after an authentication error, so a gateway that lags must never reject a new token.
TEST_P(SimTokens, ANewTokenIsNeverRejected) {
    cut_off(1, true);
    administer(put_token("alice", "secret"));
    EXPECT_EQ(log_in(0, "secret"), Login::accepted);
    EXPECT_EQ(log_in(1, "secret"), Login::must_retry);
    cut_off(1, false);
    run_until([&] {
        return registration(1).tokens().version() != 0 && registration(1).state() == Registration::State::live;
    });
    EXPECT_EQ(log_in(1, "secret"), Login::accepted);
    EXPECT_EQ(log_in(1, "wrong"), Login::rejected);
}

// The gateway still reaches the followers, which would otherwise keep supplying a revoked token with new records.
TEST_P(SimTokens, WithoutALeaderOnlyStatusAndLocalReadsUseTheLastTable) {
    administer(put_token("alice", "secret"));
    std::function<bool()> is_open;
    ASSERT_EQ(log_in(1, "secret", &is_open), Login::accepted);
    const uint32_t former_leader = leader();
    block_responses(former_leader, 1, true);
    administer(revoke_token("alice"));
    run_until([&] { return registration(1).state() == Registration::State::expired; });
    EXPECT_FALSE(is_open());
    EXPECT_EQ(log_in(1, "secret"), Login::must_retry);
    EXPECT_EQ(get(1, "/v1/records?stale&from=first", "secret").status, 200);
    for (const char* target : {"/v1/status", "/metrics"}) {
        EXPECT_EQ(get(1, target, "secret").status, 200) << target;
        EXPECT_EQ(get(1, target, "wrong").status, 503) << target;
    }
    block_responses(former_leader, 1, false);
    run_until([&] { return registration(1).state() == Registration::State::live; });
    EXPECT_EQ(log_in(1, "secret"), Login::rejected);
}

// A gateway that has just started has no tokens, and cannot tell whether a token is valid.
TEST_P(SimTokens, ARestartedGatewayWaitsForTheTable) {
    administer(put_token("alice", "secret"));
    cut_off(1, true);
    gateways[1].reset();
    gateways[1].emplace(*this, 1, ++starts, timeout);
    enable_auth(1);
    EXPECT_EQ(log_in(1, "secret"), Login::must_retry);
    EXPECT_EQ(get(1, "/v1/status", "secret").status, 503);
    cut_off(1, false);
    gateways[1].reset();
    gateways[1].emplace(*this, 1, ++starts, timeout);
    enable_auth(1);
    EXPECT_EQ(get(1, "/v1/cursors", "secret").status, 200) << "the first request waits for the table";
    EXPECT_EQ(log_in(1, "wrong"), Login::rejected);
}

INSTANTIATE_TEST_SUITE_P(, SimTokens, testing::Values(Protocol::http, Protocol::kafka),
                         [](const auto& test) { return test.param == Protocol::http ? "Http" : "Kafka"; });

struct SimTokenChanges : testing::Test, KafkaWorld {};

TEST_F(SimTokenChanges, ADelayedCreationCannotUndoARevocation) {
    pb::Request creation = put_token("alice", "secret");
    creation.mutable_precondition();
    *creation.mutable_precondition() = call_leader(creation).message->error().precondition();
    administer(creation);
    administer(revoke_token("alice"));
    EXPECT_TRUE(call_leader(creation).error);
    EXPECT_EQ(shared_state().tokens().tokens_size(), 0);
}

}  // namespace
}  // namespace raftd::gateway::kafka
