// Tests authorization by certificate and by token. A caller never gets more permissions than the gateway has.
#include "tests/support/token_table.h"
#include "tests/unit/gateway/gateway_fixture.h"

namespace raftd::gateway {
namespace {

const ClusterId kClusterId{1, 2};
const std::string kToken = "raftd_secret";

/// Returns 200 if `request` is authorized, and the error status otherwise. The request must match a route.
int authorization_status(const AuthConfig& auth, const io::HttpRequest& request) {
    ParsedRequest parsed;
    EXPECT_FALSE(parse_request(request.method, request.target, {}, parsed)) << request.target;
    const auto rejection = authorize(auth, request, parsed);
    return rejection ? rejection->status : 200;
}

io::HttpRequest make_test_request(const std::string& method, const std::string& target, io::HttpHeaders headers = {}) {
    io::HttpRequest request{.method = method, .target = target, .headers = std::move(headers), .body_bytes = 0};
    request.headers.emplace_back("host", "log.example.org:7301");
    return request;
}

AuthConfig make_auth_config(const char* gateway_permissions, const char* token_permissions = "read") {
    AuthConfig auth{{kClusterId, {}, *parse_permissions(gateway_permissions), "n1"}};
    auth.tokens.set_table(
        make_token_table(1, {{"alice", *parse_permissions(token_permissions), conf::hash_token(kToken)}}));
    return auth;
}

/// `allowed` lists the authorized callers: `r` read, `a` append, `+` both, `*` admin, `m` monitor, `-` anonymous.
const struct {
    const char *method, *target, *allowed;
} kPermissionCases[] = {
    {"POST", "/v1/records", "a+*"},
    {"POST", "/v1/appends", "a+*"},
    {"GET", "/v1/records", "r+*"},
    {"GET", "/v1/records/1", "r+*"},
    {"POST", "/v1/records?topic=t", "a+*"},
    {"GET", "/v1/topics", "r+*"},
    {"GET", "/v1/topics/t", "r+*"},
    {"PUT", "/v1/topics/t", "a+*"},
    {"DELETE", "/v1/topics/t", ""},  // the gateway itself lacks the admin permission
    {"POST", "/v1/producers?name=job", "a+*"},
    {"GET", "/v1/producers/job", "a+*"},
    {"DELETE", "/v1/producers/7?epoch=1&key=k", "a+*"},
    {"GET", "/v1/cursors", "r+*"},
    {"GET", "/v1/groups", "r+*"},
    {"GET", "/v1/cursors/c", "r+*"},
    {"PUT", "/v1/cursors/c?lsn=1", "r+*"},
    {"PUT", "/v1/cursors/c?lsn=1&hold", ""},  // the gateway itself lacks the admin permission
    {"PUT", "/v1/cursors/c?lsn=1&hold_max=1GiB", ""},
    {"DELETE", "/v1/cursors/c", "r+*"},
    {"GET", "/v1/checkpoints", "r+*"},
    {"PUT", "/v1/checkpoints/1?name=app", ""},  // the gateway itself lacks the admin permission
    {"DELETE", "/v1/checkpoints/1?name=app", ""},
    {"GET", "/v1/checkpoints/latest?name=app", "r+*"},
    {"GET", "/v1/retention", "r+*"},
    {"GET", "/v1/retention/rules", "r+*"},
    {"PUT", "/v1/retention?age=1d", ""},  // the gateway itself lacks the admin permission, also in the next rows
    {"PUT", "/v1/retention/rules?pattern=t&age=1d", ""},
    {"DELETE", "/v1/retention/rules?pattern=t", ""},
    {"POST", "/v1/retention/resume", ""},
    {"POST", "/v1/trim?before=1", ""},
    {"POST", "/v1/trim?before=1&topic=t", ""},
    {"POST", "/v1/erase", ""},
    {"GET", "/v1/status", "ra+*m"},
    {"GET", "/v1/why", "ra+*m"},
    {"GET", "/v1/events", "r+*m"},
    {"GET", "/v1/history", "r+*m"},
    {"GET", "/v1/watch", "r+*m"},
    {"GET", "/", "-ra+*m"},
    {"GET", "/openapi.json", "-ra+*m"},
    {"GET", "/metrics", "r+*m"},
    {"GET", "/healthz", "-ra+*m"},
    {"GET", "/readyz", "-ra+*m"},
};

// Every new route needs a row in kPermissionCases, which forces a decision about its permissions.
TEST(Authorization, EachRouteRequiresItsPermission) {
    std::set<const Route*> seen;
    for (const auto& [method, target, allowed] : kPermissionCases) {
        const std::string_view allowed_signs = allowed;
        ParsedRequest parsed;
        ASSERT_FALSE(parse_request(method, target, {}, parsed)) << target;
        seen.insert(parsed.route);
        EXPECT_EQ(authorization_status(make_auth_config("append+read"), make_test_request(method, target)),
                  allowed_signs.find('-') != allowed_signs.npos ? 200 : 401)
            << method << " " << target;
        for (const auto& [sign, permissions] :
             {std::pair{'r', "read"}, {'a', "append"}, {'+', "append+read"}, {'*', "admin"}, {'m', "monitor"}}) {
            const int expected = allowed_signs.find(sign) != allowed_signs.npos ? 200 : 403;
            io::HttpRequest with_certificate = make_test_request(method, target);
            with_certificate.principal = {kClusterId, {}, *parse_permissions(permissions), "bob"};
            EXPECT_EQ(authorization_status(make_auth_config("append+read"), with_certificate), expected)
                << method << target << permissions;
            const auto with_token = make_test_request(method, target, {{"authorization", "Bearer " + kToken}});
            EXPECT_EQ(authorization_status(make_auth_config("append+read", permissions), with_token), expected)
                << method << target << permissions;
        }
    }
    EXPECT_EQ(seen.size(), routes().size());
}

// A gateway that is an admin must neither extend that permission to its callers, nor require it for plain cursors.
TEST(Authorization, CallersDoNotInheritGatewayCursorPrivileges) {
    const auto status = [](const char* gateway_permissions, const char* method, const std::string& target,
                           const char* name, const char* permissions = "read") {
        io::HttpRequest request = make_test_request(method, target);
        request.principal = {kClusterId, {}, *parse_permissions(permissions), name};
        return authorization_status(make_auth_config(gateway_permissions), request);
    };
    EXPECT_EQ(status("admin", "PUT", "/v1/cursors/backup?lsn=1&advance", "bob"), 200);  // the members decide
    EXPECT_EQ(status("admin", "PUT", "/v1/cursors/backup?lsn=1&hold", "backup"), 403);
    EXPECT_EQ(status("admin", "DELETE", "/v1/cursors/backup", "boss", "admin"), 200);
    EXPECT_EQ(status("admin", "PUT", "/v1/cursors/backup?lsn=1&hold", "boss", "admin"), 200);
    EXPECT_EQ(status("admin", "DELETE", "/v1/topics/t", "bob", "append+read"), 403);
    EXPECT_EQ(status("admin", "DELETE", "/v1/topics/t", "boss", "admin"), 200);
}

// A browser presents its certificate for any page, including a cross-origin page. It never sends a token
// automatically.
TEST(Authorization, CrossOriginPageCannotUseCertificate) {
    const auto status = [](const char* method, io::HttpHeaders headers, bool has_certificate = true) {
        io::HttpRequest request = make_test_request(method, "/v1/records", std::move(headers));
        if (has_certificate) request.principal = {kClusterId, {}, Permissions::all(), "bob"};
        return authorization_status(make_auth_config("admin", "admin"), request);
    };
    const io::HttpHeaders::value_type token{"authorization", "bearer " + kToken};
    for (const char* method : {"GET", "POST"}) {
        EXPECT_EQ(status(method, {{"origin", "https://log.example.org:7301"}, {"sec-fetch-site", "same-origin"}}), 200);
        EXPECT_EQ(status(method, {{"sec-fetch-site", "none"}}), 200);  // typed into the address bar
        EXPECT_EQ(status(method, {{"sec-fetch-site", "cross-site"}}), 403);
        EXPECT_EQ(status(method, {{"sec-fetch-site", "same-site"}}), 403);
        for (const char* origin : {"https://example.org", "null", "https://log.example.org"})
            EXPECT_EQ(status(method, {{"origin", origin}}), 403) << origin;
        EXPECT_EQ(status(method, {{"origin", "https://example.org"}, token}), 200);
    }
    // A valid certificate does not make up for an invalid token.
    EXPECT_EQ(status("GET", {{"authorization", "Bearer " + kToken + "x"}}), 401);
    EXPECT_EQ(status("GET", {{"authorization", "Basic " + kToken}}), 401);
    EXPECT_EQ(status("GET", {{"authorization", "Bearer"}}, false), 401);
}

struct GatewayAuth : GatewayTest {
    GatewayAuth() {
        gateway->set_principal({kClusterId, {}, {.read = true, .append = true}, "n1"});
        set_tokens(tokens);
    }
    void set_tokens(const conf::Tokens& valid) { gateway->set_tokens(make_token_table(++version, valid)); }
    io::HttpId get_with_token(const std::string& target) {
        return http.send_request("GET", target, {}, {{"authorization", "Bearer " + kToken}});
    }
    const conf::Tokens tokens{{"alice", {.read = true}, conf::hash_token(kToken)}};
    uint64_t version = 0;
};

TEST_F(GatewayAuth, UnauthenticatedRequestGetsChallenge) {
    const auto& refused = get("/v1/records");
    EXPECT_EQ(refused.status, 401);
    EXPECT_EQ(refused.header("WWW-Authenticate"), "Bearer realm=\"raftd\"");
    EXPECT_TRUE(body_has(refused, "raftctl token create")) << refused.body;
    EXPECT_EQ(get("/").status, 200);
}

TEST_F(GatewayAuth, OnlyADeniedCursorChangeIsExplainedByAHold) {
    cluster.member(1).denies_retention = true;
    for (const char* target : {"/v1/retention", "/v1/cursors", "/v1/cursors/c"}) {
        const auto& denied = wait_for_response(get_with_token(target));
        EXPECT_EQ(denied.status, 403) << target;
        EXPECT_TRUE(body_has(denied, "the member has denied the request")) << denied.body;
    }
    const auto& change =
        wait_for_response(http.send_request("PUT", "/v1/cursors/c?lsn=1", {}, {{"authorization", "Bearer " + kToken}}));
    EXPECT_EQ(change.status, 403);
    EXPECT_TRUE(body_has(change, "a cursor with a hold")) << change.body;
    const auto& lookup = wait_for_response(
        http.send_request("PUT", "/v1/cursors/c?lsn=end", {}, {{"authorization", "Bearer " + kToken}}));
    EXPECT_TRUE(body_has(lookup, "the member has denied the request")) << lookup.body;
}

TEST_F(GatewayAuth, RevokedTokenClosesItsStreams) {
    const io::HttpId stream = get_with_token("/v1/records?from=first&follow");
    ASSERT_TRUE(run_until([&] { return response(stream).begun; }));
    set_tokens(tokens);
    EXPECT_FALSE(response(stream).is_finished());
    set_tokens(conf::Tokens());
    EXPECT_TRUE(response(stream).aborted);
    EXPECT_EQ(wait_for_response(get_with_token("/v1/cursors")).status, 401);
}

TEST_F(GatewayAuth, ReplacedTokenClosesItsStreams) {
    const conf::Tokens other_secret{{"alice", {.read = true}, conf::hash_token("raftd_other")}};
    const conf::Tokens other_permissions{{"alice", {.append = true}, conf::hash_token(kToken)}};
    for (const conf::Tokens& replacement : {other_secret, other_permissions}) {
        set_tokens(tokens);
        const io::HttpId stream = get_with_token("/v1/records?from=first&follow");
        ASSERT_TRUE(run_until([&] { return response(stream).begun; }));
        set_tokens(replacement);
        EXPECT_TRUE(response(stream).aborted);
    }
}

}  // namespace
}  // namespace raftd::gateway
