// Tests the route table and the errors for invalid requests.
#include "gateway/api/routes.h"

#include <gtest/gtest.h>

#include "gateway/http/auth.h"

namespace raftd::gateway {
namespace {

/// Returns the path of the matching route, or "STATUS message; hint" if the request is rejected.
std::string describe_routing(std::string_view method, std::string_view target) {
    ParsedRequest parsed;
    const auto rejection = parse_request(method, target, {}, parsed);
    if (!rejection) return std::string(parsed.route->path) + (parsed.path_param.empty() ? "" : " " + parsed.path_param);
    return std::to_string(rejection->status) + " " + rejection->error.message + "; " + rejection->error.hint;
}

TEST(Routes, AreFoundByMethodAndPath) {
    EXPECT_EQ(describe_routing("GET", "/v1/records"), "/v1/records");
    EXPECT_EQ(describe_routing("GET", "/v1/records/17"), "/v1/records/LSN 17");
    EXPECT_EQ(describe_routing("DELETE", "/v1/cursors/a%2Fb"), "/v1/cursors/NAME a/b");
    EXPECT_EQ(describe_routing("GET", "/v1/records?from=@2026-11-20T10:00%2B01:00&follow&count=3"), "/v1/records");
    EXPECT_EQ(describe_routing("PATCH", "/v1/cursors/a"),
              "405 method PATCH is not allowed for /v1/cursors/a; use GET, HEAD, PUT, DELETE; ");
}

// A silently ignored typo is hard to debug.
TEST(Routes, SuggestSimilarNames) {
    EXPECT_EQ(describe_routing("GET", "/v1/record"), "404 unknown path /v1/record; did you mean /v1/records?");
    EXPECT_EQ(describe_routing("GET", "/v1/records?form=1"),
              "400 GET /v1/records has no parameter `form`; did you mean format?");
    EXPECT_EQ(describe_routing("GET", "/v1/records?format=json"),
              "400 invalid value `json` for `format`: expected one of jsonl, lines, nul, length, raw, packed; did "
              "you mean jsonl?");
    EXPECT_EQ(describe_routing("GET", "/healthz?x=1"),
              "400 GET /healthz has no parameter `x`; this request takes no parameters");
}

TEST(Routes, ValidateParameterValues) {
    for (const char* bad : {"count=0", "count=", "count=-1", "count=99999999999999999999", "from=abc", "from=0",
                            "follow=perhaps", "max_lag=5", "max_lag=1us", "count=1&count=2", "count=%zz", "count=%4"})
        EXPECT_TRUE(describe_routing("GET", std::string("/v1/records?") + bad).starts_with("400 ")) << bad;
    for (const char* good :
         {"count=1", "from=-2h", "follow=1", "follow=false", "max_lag=500ms", "", "&&", "last=5", "stale"})
        EXPECT_EQ(describe_routing("GET", std::string("/v1/records?") + good), "/v1/records") << good;
    EXPECT_TRUE(describe_routing("PUT", "/v1/cursors/c").starts_with("400 missing parameter `lsn`"));
}

TEST(Routes, ValidateTopics) {
    EXPECT_EQ(describe_routing("PUT", "/v1/topics/a/b%2Fc"), "/v1/topics/NAME a/b/c");
    EXPECT_EQ(describe_routing("GET", "/v1/topics?prefix=&after="), "/v1/topics");
    EXPECT_TRUE(describe_routing("PUT", "/v1/topics/a%20b").starts_with("400 invalid topic name: ` `"));
    for (const std::string bad : {"topic=", "topic=__all", "topic_id=7", "expect_position=1",
                                  "topic=a&expect_position=0", "topic=a&expect_position=1&expect_lsn=1"})
        EXPECT_TRUE(describe_routing("POST", "/v1/records?" + bad).starts_with("400 ")) << bad;
    for (const std::string bad : {"position=1", "topic=a", "topic=a&lsn=1", "topic=a&position=1&expect_lsn=1"})
        EXPECT_TRUE(describe_routing("PUT", "/v1/cursors/c?" + bad).starts_with("400 ")) << bad;
}

// A pattern has no topic ID, so a request that ignored the pattern would apply to the entire log.
TEST(Routes, AcceptPatternsOnlyForRangesAndCursors) {
    for (const auto& [method, target] : {std::pair{"POST", "/v1/records?topic=a*"},
                                         {"POST", "/v1/records?topic=*&expect_position=1"},
                                         {"GET", "/v1/records/1?topic=a*"},
                                         {"GET", "/v1/records?topic=a*b"},
                                         {"GET", "/v1/records?topic=a*&last=1"},
                                         {"GET", "/v1/records?topic=a*&topic_id=1"},
                                         {"GET", "/v1/records?topic=a&accepted_loss=1"},
                                         {"PUT", "/v1/cursors/c?topic=a*&position=1"},
                                         {"PUT", "/v1/cursors/c?topic=a*&lsn=1&hold"},
                                         {"DELETE", "/v1/topics/a*"}})
        EXPECT_TRUE(describe_routing(method, target).starts_with("400 ")) << target;
    EXPECT_EQ(describe_routing("PUT", "/v1/cursors/c?topic=*&lsn=1&expect_lsn=0&accepted_loss=0"),
              "/v1/cursors/NAME c");
}

TEST(Routes, ReadByKeyCountsLikeAPatternAndNeedsATopic) {
    for (const std::string good :
         {"topic=a&last=1", "topic=a*&last=1", "topic=a&topic_id=1&accepted_loss=1&as_of=1", "topic=a&format=packed"})
        EXPECT_EQ(describe_routing("GET", "/v1/records?record_key=&" + good), "/v1/records") << good;
    EXPECT_EQ(describe_routing("GET", "/v1/records/end?record_key=k&topic=a@*"), "/v1/records/LSN end");

    EXPECT_TRUE(describe_routing("GET", "/v1/records?record_key=k").starts_with("400 `record_key` requires `topic`"));
    EXPECT_TRUE(describe_routing("GET", "/v1/records?record_key=k&topic=a*&topic_id=1").starts_with("400 cannot use"));
    EXPECT_TRUE(describe_routing("GET", "/v1/records/end?topic=a&record_key=" + std::string(65'537, 'k'))
                    .starts_with("400 invalid value for `record_key`"));
}

TEST(Routes, AllowGapsOnlyInTheEntireLog) {
    EXPECT_EQ(describe_routing("GET", "/v1/records?allow_gaps=false"), "/v1/records");
    for (const std::string topic : {"t", "t*"})
        EXPECT_TRUE(describe_routing("GET", "/v1/records?allow_gaps=false&topic=" + topic).starts_with("400 "));
}

TEST(Routes, ValidateRetentionChanges) {
    EXPECT_EQ(describe_routing("PUT", "/v1/retention/rules?pattern=t&bytes=1GiB"), "/v1/retention/rules");
    for (const std::string bad : {"pattern=&age=1d", "pattern=a*b&age=1d", "pattern=**&age=1d", "pattern=a", "age=1d",
                                  "pattern=a&age=0", "pattern=a&age=1us", "pattern=a&age=7"})
        EXPECT_TRUE(describe_routing("PUT", "/v1/retention/rules?" + bad).starts_with("400 ")) << bad;
    for (const std::string good : {"pattern=*&age=7y", "pattern=a/*&age=forever", "pattern=a&age=1ms"})
        EXPECT_EQ(describe_routing("PUT", "/v1/retention/rules?" + good), "/v1/retention/rules") << good;
    // The leader ignores the precondition of a topic's trim, so `new` would execute the request.
    for (const std::string bad : {"", "before=0", "before=1&topic=a*", "before=1&topic=a&precondition=new"})
        EXPECT_TRUE(describe_routing("POST", "/v1/trim?" + bad).starts_with("400 ")) << bad;
}

// Neither a cross-origin page nor DNS rebinding may give access to the log.
TEST(HostCheck, AcceptsOnlyAllowedHostsAndOrigins) {
    const std::vector<std::string> hosts{"log.example.org"};
    const auto status = [&](const std::string& method, const std::string& host, const std::string& origin = {}) {
        io::HttpRequest request{.method = method, .target = "/", .headers = {{"host", host}}, .body_bytes = 0};
        if (!origin.empty()) request.headers.emplace_back("origin", origin);
        const auto rejection = check_host_and_origin(request, {.hosts = {hosts.begin(), hosts.end()}});
        return rejection ? rejection->status : 200;
    };
    for (const char* host : {"localhost", "LOCALHOST:80", "127.0.0.1:7301", "127.9.9.9", "[::1]:7301", "[::1]",
                             "log.example.org", "log.example.org:443"})
        EXPECT_EQ(status("POST", host), 200) << host;
    for (const char* host :
         {"example.org", "localhost.example.org", "10.0.0.1:7301", "", "127.0.0.1.example.org", "[::2]"})
        EXPECT_EQ(status("GET", host), 421) << host;
    EXPECT_EQ(status("POST", "localhost:7301", "http://localhost:7301"), 200);
    EXPECT_EQ(status("GET", "localhost:7301", "https://example.org"),
              200);  // the browser hides the response from the page
    for (const char* origin : {"https://example.org", "null", "http://localhost:3000", "http://localhost:73011"})
        EXPECT_EQ(status("POST", "localhost:7301", origin), 403) << origin;
    EXPECT_EQ(strip_authority("http://localhost:7301/v1/why?lsn=1"), "/v1/why?lsn=1");
    EXPECT_EQ(strip_authority("http://localhost"), "/");
}

// The proxy has replaced the Host header. Browsers omit Sec-Fetch-Site if the URL is not secure.
TEST(HostCheck, OnlyTheProxysOwnPagesCanWriteThroughIt) {
    const auto status = [](const std::string& method, const std::string& origin, const std::string& site) {
        io::HttpRequest request{.method = method,
                                .target = "/",
                                .headers = {{"host", "127.0.0.1:7301"}, {"origin", origin}},
                                .body_bytes = 0};
        if (!site.empty()) request.headers.emplace_back("sec-fetch-site", site);
        const auto rejection = check_host_and_origin(request, {.hosts = {"log.example.org"}});
        return rejection ? rejection->status : 200;
    };
    EXPECT_EQ(status("GET", "http://log.example.org:8080", ""), 200) << "the dashboard only reads";
    EXPECT_EQ(status("POST", "https://log.example.org", "same-origin"), 200);
    EXPECT_EQ(status("POST", "https://log.example.org:3000", "same-site"), 403);
    EXPECT_EQ(status("POST", "http://log.example.org:3000", ""), 403);
    EXPECT_EQ(status("POST", "https://rebound.test", "same-origin"), 403);
}

TEST(HostCheck, RequiresExactlyOneHostHeader) {
    io::HttpRequest request{
        .method = "GET", .target = "/", .headers = {{"host", "localhost"}, {"host", "localhost"}}, .body_bytes = 0};
    EXPECT_EQ(check_host_and_origin(request, {})->status, 400);
    request.headers.clear();
    EXPECT_EQ(check_host_and_origin(request, {})->status, 400);
}

}  // namespace
}  // namespace raftd::gateway
