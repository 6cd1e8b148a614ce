// Who may do what through a gate with TLS: by a certificate or by a token, and never more than the gate
// itself.
#include "tests/unit/gate_support.h"

namespace raftd::gate {
namespace {

const ClusterId kHome{1, 2};
const std::string kToken = "raftd_secret";

/// 200, or why not, of a call that is in the table.
int status_of(const Guard& guard, const io::HttpRequest& request) {
    Call call;
    EXPECT_FALSE(find_route(request.method, request.target, call)) << request.target;
    conf::Token token;
    const auto problem = refusal_of_visitor(guard, request, call, token);
    return problem ? problem->status : 200;
}

io::HttpRequest call_of(const std::string& method, const std::string& target, io::HttpFields fields = {}) {
    io::HttpRequest request{.method = method, .target = target, .fields = std::move(fields), .body_bytes = 0};
    request.fields.emplace_back("host", "log.example.org:7301");
    return request;
}

Guard guard_of(const char* own, const char* of_token = "read") {
    return {{kHome, {}, *parse_rights(own), "n1"},
            conf::Tokens{{"alice", *parse_rights(of_token), conf::hash_of_token(kToken)}}};
}

/// Whom it lets in: `r`ead, `a`ppend, `+` both, `*` admin, and `-` who shows nothing.
const struct {
    const char *method, *target, *lets_in;
} kCalls[] = {
    {"POST", "/v1/records", "a+*"},
    {"GET", "/v1/records", "r+*"},
    {"GET", "/v1/records/1", "r+*"},
    {"POST", "/v1/producers?name=job", "a+*"},
    {"GET", "/v1/producers/job", "a+*"},
    {"DELETE", "/v1/producers/7?epoch=1&key=k", "a+*"},
    {"GET", "/v1/cursors", "r+*"},
    {"GET", "/v1/cursors/c", "r+*"},
    {"PUT", "/v1/cursors/c?lsn=1", "r+*"},
    {"PUT", "/v1/cursors/c?lsn=1&hold", ""},  // this gate itself is no admin
    {"PUT", "/v1/cursors/c?lsn=1&hold_max=1GiB", ""},
    {"DELETE", "/v1/cursors/c", "r+*"},
    {"GET", "/v1/retention", "r+*"},
    {"GET", "/v1/status", "ra+*"},
    {"GET", "/v1/why", "ra+*"},
    {"GET", "/v1/events", "r+*"},
    {"GET", "/v1/watch", "r+*"},
    {"GET", "/", "-ra+*"},
    {"GET", "/metrics", "r+*"},
    {"GET", "/healthz", "-ra+*"},
    {"GET", "/readyz", "-ra+*"},
};

// A request that is added needs a line here: somebody has thought about who may make it.
TEST(Visitors, EachCallNeedsItsRight) {
    std::set<const Route*> seen;
    for (const auto& [method, target, lets_in] : kCalls) {
        const std::string_view all = lets_in;
        Call call;
        ASSERT_FALSE(find_route(method, target, call)) << target;
        seen.insert(call.route);
        EXPECT_EQ(status_of(guard_of("append+read"), call_of(method, target)),
                  all.find('-') != all.npos ? 200 : 401)
            << method << " " << target;
        for (const auto& [sign, rights] :
             {std::pair{'r', "read"}, {'a', "append"}, {'+', "append+read"}, {'*', "admin"}}) {
            const int wanted = all.find(sign) != all.npos ? 200 : 403;
            io::HttpRequest shown = call_of(method, target);
            shown.certified = {kHome, {}, *parse_rights(rights), "bob"};
            EXPECT_EQ(status_of(guard_of("append+read"), shown), wanted) << method << target << rights;
            const auto said = call_of(method, target, {{"authorization", "Bearer " + kToken}});
            EXPECT_EQ(status_of(guard_of("append+read", rights), said), wanted) << method << target << rights;
        }
    }
    EXPECT_EQ(seen.size(), routes().size());
}

// The members see the gate's certificate alone: what they let an admin or the cursor's reader do, visitors of
// an admin's gate, or of a gate with the cursor's name, must not get for nothing.
TEST(Visitors, ACursorThatHoldsIsMovedByItsReaderAlone) {
    const auto status = [](const char* own, const char* method, const std::string& target, const char* name,
                           const char* rights = "read") {
        io::HttpRequest request = call_of(method, target);
        request.certified = {kHome, {}, *parse_rights(rights), name};
        return status_of(guard_of(own), request);
    };
    EXPECT_EQ(status("admin", "PUT", "/v1/cursors/backup?lsn=1", "bob"), 403);
    EXPECT_EQ(status("admin", "PUT", "/v1/cursors/backup?lsn=1&advance", "bob"), 403);
    EXPECT_EQ(status("admin", "PUT", "/v1/cursors/backup?lsn=1&advance", "backup"), 200);
    EXPECT_EQ(status("admin", "PUT", "/v1/cursors/backup?lsn=1", "backup"), 403);  // perhaps back
    EXPECT_EQ(status("admin", "DELETE", "/v1/cursors/backup", "backup"), 403);
    EXPECT_EQ(status("admin", "DELETE", "/v1/cursors/backup", "boss", "admin"), 200);
    EXPECT_EQ(status("admin", "PUT", "/v1/cursors/backup?lsn=1&hold", "boss", "admin"), 200);
    EXPECT_EQ(status("read", "PUT", "/v1/cursors/n1?lsn=1&advance", "bob"), 403);  // the gate is called n1
    EXPECT_EQ(status("read", "PUT", "/v1/cursors/n1?lsn=1&advance", "n1"), 200);
    EXPECT_EQ(status("read", "PUT", "/v1/cursors/n2?lsn=1&advance", "bob"), 200);  // as the members say
}

// A browser shows a certificate to every page that makes it ask, also to a page elsewhere. A token only its
// owner sends.
TEST(Visitors, APageElsewhereCantUseACertificate) {
    const auto status = [](const char* method, io::HttpFields fields, bool certified = true) {
        io::HttpRequest request = call_of(method, "/v1/records", std::move(fields));
        if (certified) request.certified = {kHome, {}, Rights::all(), "bob"};
        return status_of(guard_of("admin", "admin"), request);
    };
    const io::HttpFields::value_type token{"authorization", "bearer " + kToken};
    for (const char* method : {"GET", "POST"}) {
        EXPECT_EQ(
            status(method, {{"origin", "https://log.example.org:7301"}, {"sec-fetch-site", "same-origin"}}),
            200);
        EXPECT_EQ(status(method, {{"sec-fetch-site", "none"}}), 200);  // somebody typed it
        EXPECT_EQ(status(method, {{"sec-fetch-site", "cross-site"}}), 403);
        EXPECT_EQ(status(method, {{"sec-fetch-site", "same-site"}}), 403);
        for (const char* origin : {"https://example.org", "null", "https://log.example.org"})
            EXPECT_EQ(status(method, {{"origin", origin}}), 403) << origin;
        EXPECT_EQ(status(method, {{"origin", "https://example.org"}, token}), 200);
    }
    // One that is wrong isn't made good by a certificate.
    EXPECT_EQ(status("GET", {{"authorization", "Bearer " + kToken + "x"}}), 401);
    EXPECT_EQ(status("GET", {{"authorization", "Basic " + kToken}}), 401);
    EXPECT_EQ(status("GET", {{"authorization", "Bearer"}}, false), 401);
}

struct GuardedGate : GateTest {
    GuardedGate() {
        gate->take_certificate({kHome, {}, {.read = true, .append = true}, "n1"});
        gate->take_tokens(tokens);
    }
    io::HttpId ask_by_token(const std::string& target) {
        return http.ask("GET", target, {}, {{"authorization", "Bearer " + kToken}});
    }
    const conf::Tokens tokens{{"alice", {.read = true}, conf::hash_of_token(kToken)}};
};

TEST_F(GuardedGate, SaysHowToGetIn) {
    const auto& refused = get("/v1/records");
    EXPECT_EQ(refused.status, 401);
    EXPECT_EQ(refused.field("WWW-Authenticate"), "Bearer realm=\"raftd\"");
    EXPECT_TRUE(has(refused, "raftctl tls token")) << refused.body;
    EXPECT_EQ(get("/").status, 200);
}

TEST_F(GuardedGate, ARevokedTokenEndsItsStreams) {
    const io::HttpId stream = ask_by_token("/v1/records?from=first&follow");
    ASSERT_TRUE(run_until([&] { return answer(stream).begun; }));
    gate->take_tokens(tokens);
    EXPECT_FALSE(answer(stream).over());
    gate->take_tokens(conf::Tokens());
    EXPECT_TRUE(answer(stream).cut);
    EXPECT_EQ(whole(ask_by_token("/v1/cursors")).status, 401);
}

TEST_F(GuardedGate, ATokenThatIsReplacedUnderItsNameLosesItsStreams) {
    const conf::Tokens other_secret{{"alice", {.read = true}, conf::hash_of_token("raftd_other")}};
    const conf::Tokens other_rights{{"alice", {.append = true}, conf::hash_of_token(kToken)}};
    for (const conf::Tokens& replacement : {other_secret, other_rights}) {
        gate->take_tokens(tokens);
        const io::HttpId stream = ask_by_token("/v1/records?from=first&follow");
        ASSERT_TRUE(run_until([&] { return answer(stream).begun; }));
        gate->take_tokens(replacement);
        EXPECT_TRUE(answer(stream).cut);
    }
}

// Half a file says nothing about who was let in before.
TEST_F(GuardedGate, AnUnreadableFileLetsInNobodyNew) {
    const io::HttpId stream = ask_by_token("/v1/records?from=first&follow");
    ASSERT_TRUE(run_until([&] { return answer(stream).begun; }));
    gate->take_tokens(error(Errc::bad_input, "line 2 isn't whole"));
    EXPECT_FALSE(answer(stream).over());
    const auto& refused = whole(ask_by_token("/v1/cursors"));
    EXPECT_EQ(refused.status, 503);
    EXPECT_EQ(refused.field("Retry-After"), "1");
}

}  // namespace
}  // namespace raftd::gate
