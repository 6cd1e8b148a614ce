// Tests the gateway's quotas, memory limit, rejection log, health checks and CORS.
#include "tests/unit/gateway/gateway_fixture.h"

namespace raftd::gateway {
namespace {

struct GatewayLimits : GatewayTest {
    io::HttpId get_as(const std::string& peer, const std::string& target) {
        http.peer = peer;
        return http.send_request("GET", target);
    }
    double metric(const std::string& name) {
        const std::string text = wait_for_response(get_as("monitor", "/metrics")).body;
        const size_t position = text.find("\n" + name + " ");
        return position == text.npos ? -1 : std::stod(text.substr(position + name.size() + 2));
    }
    /// Returns a large, non-repeating record, so that a misplaced chunk is detected.
    static std::string large_record(int seed) {
        std::string record;
        while (record.size() < 900'000) record += std::to_string(seed++) + "\x01";
        return record;
    }
};

TEST(GatewayMemory, TheBudgetFitsEveryPermittedLimit) {
    int permitted = 0;
    for (uint64_t mib = 64; mib <= 1u << 20; mib += mib < 320 ? 8 : mib / 2) {
        // Besides the default, try numbers of connections on both sides of each rule that limits them.
        for (const uint64_t count : {uint64_t{0}, uint64_t{16}, 8 * mib, 9 * mib, 16 * (mib - 104), 16 * (mib - 96)}) {
            std::string text = "format = 1\nmemory_bytes_max = \"" + std::to_string(mib) + "MiB\"\n";
            if (count != 0) text += "connections_max = " + std::to_string(count) + "\n";
            std::vector<conf::Problem> problems;
            const conf::GatewaySettings settings = conf::parse_gateway_settings(text, "gateway.toml", problems);
            if (!problems.empty()) continue;
            ++permitted;
            const MemoryBudget budget(settings);
            const uint64_t sum = settings.connections_max * conf::kGatewayConnectionBytes + budget.fixed_bytes +
                                 budget.upload_bytes + budget.overdraft_bytes + budget.download_bytes +
                                 budget.append_bytes + budget.broadcast_bytes + budget.topic_cache_bytes +
                                 budget.stack_bytes;
            EXPECT_LE(sum, (mib << 20) / 16 * 15) << text;
        }
    }
    EXPECT_GT(permitted, 100);
}

TEST(GatewayMemory, TheDefaultLimitAllowsAThousandStreamsAndTheLargestCheckpoint) {
    std::vector<conf::Problem> problems;
    for (const auto& settings : {conf::GatewaySettings(), conf::parse_gateway_settings("format = 1", "", problems)}) {
        Delays delays;
        Quotas quotas(settings, delays);
        Quotas::Usage usage(quotas, "caller");
        for (int i = 0; i < 1000; ++i)
            ASSERT_TRUE(usage.try_add(Resource::connections, 1) && usage.try_add(Resource::streams, 1)) << i;
        EXPECT_GT(quotas.limit(Resource::upload_bytes), kCheckpointBytesMax + (1u << 20));
    }
}

TEST(GatewayQuotas, NoCallerGetsAllOfAResource) {
    Delays delays;
    Quotas quotas({.caller_connections_max = 9999, .caller_streams_max = 9999, .caller_buffer_bytes_max = 1u << 30},
                  delays);
    for (const Resource resource :
         {Resource::connections, Resource::streams, Resource::upload_bytes, Resource::download_bytes}) {
        const uint64_t unit = resource < Resource::upload_bytes ? 1 : 100'000;
        Quotas::Usage greedy(quotas, "greedy"), other(quotas, "other");
        while (greedy.try_add(resource, unit)) continue;
        EXPECT_TRUE(other.try_add(resource, 40 * unit));
    }
    EXPECT_EQ(quotas.used(Resource::download_bytes), 0u);
}

TEST(GatewayQuotas, NoSingleStepOrExcessTakesTheShareOfOthers) {
    Delays delays;
    Quotas quotas({.kafka = {{"default"}}}, delays);
    Quotas::Usage greedy(quotas, "greedy"), other(quotas, "other");
    EXPECT_FALSE(greedy.try_add(Resource::kafka_state_bytes, quotas.limit(Resource::kafka_state_bytes) - 1));
    for (const Resource resource : {Resource::upload_bytes, Resource::download_bytes}) {
        EXPECT_TRUE(greedy.acquire(resource, 2 * quotas.limit(resource), false))
            << "a large step must not wait forever";
        EXPECT_FALSE(Quotas::Usage(quotas, "second").acquire(resource, quotas.limit(resource), false));
        EXPECT_FALSE(greedy.acquire(resource, 1, false));
        EXPECT_TRUE(other.acquire(resource, 2u << 20, false));
        EXPECT_FALSE(other.is_contended(resource) || other.is_over_limit(resource));
    }
}

TEST(GatewayQuotas, ACallerThatUsesUpItsTimeIsNamedOnlyIfOthersNeedTurns) {
    for (const bool has_company : {false, true}) {
        Delays delays;
        Quotas quotas({}, delays);
        Quotas::Usage greedy(quotas, "greedy"), modest(quotas, "modest");
        Instant now{};
        for (int turn = 0; turn < 100; ++turn) {
            now = now + seconds(1);
            delays.set_time(now);
            quotas.start_turn();
            while (greedy.acquire_turn()) greedy.has_time({});
            if (has_company) {
                EXPECT_TRUE(modest.acquire_turn());
            }
        }
        std::vector<std::string> alarms, expected;
        delays.add_alarms(now, alarms);
        if (has_company) expected.push_back("client_delays_others client=greedy resource=turns");
        EXPECT_EQ(alarms, expected);
    }
}

// The dashboard is a large response that needs no credentials.
TEST_F(GatewayLimits, UnreadResponsesAreChargedToTheirCaller) {
    post("/v1/records", large_record(1));
    std::vector<io::HttpId> unread;
    for (int i = 0; i < 1000; ++i) response(unread.emplace_back(get_as("greedy", "/"))).window = 0;
    run_until([] { return false; }, seconds(1));
    uint64_t held = 0;
    for (const io::HttpId id : unread) held += response(id).aborted ? 0 : http.queued_bytes(id);
    const Quotas& quotas = gateway->quotas();
    EXPECT_EQ(held, quotas.used(Resource::download_bytes));
    EXPECT_LE(held, quotas.limit(Resource::download_bytes) + response(unread.front()).body.size());
    EXPECT_TRUE(response(unread.back()).aborted);
    const io::HttpId other = get_as("other", "/v1/records/1");
    EXPECT_TRUE(run_until([&] { return response(other).ended; }, milliseconds(100)));
    EXPECT_FALSE(response(unread.front()).aborted);
    EXPECT_TRUE(run_until([&] { return response(unread.front()).aborted; }, seconds(6)));
    for (const io::HttpId id : unread) response(id).window = UINT64_MAX;
    EXPECT_TRUE(run_until([&] { return quotas.used(Resource::download_bytes) == 0; }, seconds(1)));
}

TEST_F(GatewayLimits, ABatchDoesNotWaitForTheBacklogOfAnotherCaller) {
    post("/v1/records", "connects");
    cluster.member(1).holds_responses = true;
    http.peer = "greedy";
    for (int i = 0; i < 100; ++i) http.send_request("POST", "/v1/records", std::string(100'000, 'x'));
    http.peer = "other";
    const io::HttpId other = http.send_request("POST", "/v1/records", std::string(100'000, 'y'));
    run_until([] { return false; }, milliseconds(10));
    const size_t sent = cluster.log().records().size();
    ASSERT_LT(sent, 90u);
    cluster.member(1).holds_responses = false;
    cluster.release(1);
    EXPECT_LE(std::stoul(wait_for_response(other).value("first_lsn")), sent + 3);
}

TEST_F(GatewayLimits, ACallerOverItsQuotaIsRejectedAndOthersAreServed) {
    settings.caller_streams_max = 2;
    settings.caller_connections_max = 3;
    start();
    const io::HttpId first = get_as("a", "/v1/records?follow");
    get_as("a", "/v1/watch");
    const auto& rejected = wait_for_response(get_as("a", "/v1/records?follow"));
    EXPECT_EQ(rejected.status, 429);
    EXPECT_TRUE(body_has(rejected, "caller_streams_max")) << rejected.body;
    EXPECT_EQ(post("/v1/records", "streams leave room for appends").status, 200);

    cluster.member(1).holds_responses = true;
    http.send_request("POST", "/v1/records", "in progress");
    EXPECT_EQ(post("/v1/records", "one too many").status, 429);
    EXPECT_EQ(get("/healthz").status, 200);
    EXPECT_NE(get("/readyz").status, 429);
    EXPECT_EQ(wait_for_response(get_as("b", "/v1/records/1")).status, 200);
    http.disconnect(first);
    EXPECT_EQ(wait_for_response(get_as("a", "/v1/records?follow&from=1&count=1")).status, 200);
    EXPECT_EQ(cluster.log().records().size(), 2u);
}

TEST_F(GatewayLimits, StalledReadersReleaseTheirMemoryAndLaterResume) {
    settings.caller_buffer_bytes_max = 4u << 20;
    start();
    std::vector<std::pair<std::string, io::HttpId>> readers;
    const auto stall = [&](const std::string& target) {
        for (uint64_t window : {1000u, 300'000u, 850'000u}) {
            readers.emplace_back(target, http.send_request("GET", target));
            response(readers.back().second).window = window;
        }
    };
    stall("/v1/records?from=1&follow");  // served by the broadcast
    stall("/v1/records?from=1&follow&count=2");
    ASSERT_TRUE(run_until([&] { return response(readers.back().second).begun; }));
    for (int seed : {1, 7}) post("/v1/records", large_record(seed));
    stall("/v1/records/1");
    stall("/v1/records?from=first");
    EXPECT_TRUE(get("/v1/records/2").body == large_record(7)) << "the same caller still gets its turn";
    run_until([] { return false; }, seconds(3));
    uint64_t queued = 0;
    for (const auto& [target, id] : readers) queued += http.queued_bytes(id);
    EXPECT_LT(queued, 2u << 20);
    EXPECT_LE(metric("raftgate_buffered_bytes{direction=\"download\"}"), static_cast<double>(queued));

    for (const auto& [target, id] : readers) response(id).window = UINT64_MAX;
    const std::string both = get("/v1/records?from=first").body;
    for (const auto& reader : readers) {
        const std::string expected = reader.first == "/v1/records/1" ? large_record(1) : both;
        EXPECT_TRUE(run_until([&] { return response(reader.second).body == expected; }, seconds(5))) << reader.first;
    }
}

TEST_F(GatewayLimits, AStalledReaderReleasesItsMemoryEvenIfNoOtherReaderWaits) {
    post("/v1/records", large_record(1));
    const io::HttpId reader = http.send_request("GET", "/v1/records?from=1");
    response(reader).window = 1000;
    ASSERT_TRUE(run_until([&] { return response(reader).begun; }));
    const std::string buffered = "raftgate_buffered_bytes{direction=\"download\"}";
    EXPECT_GT(metric(buffered), 1 << 20);
    run_until([] { return false; }, seconds(3));
    EXPECT_LE(metric(buffered), static_cast<double>(http.queued_bytes(reader)));
}

TEST_F(GatewayLimits, IdleBoundedFollowersDoNotHoldMemoryThatOthersNeed) {
    settings.caller_buffer_bytes_max = 2u << 20;
    start();
    post("/v1/records", "old");
    std::vector<io::HttpId> polls;
    for (int i = 0; i < 20; ++i)
        polls.push_back(http.send_request("GET", "/v1/records?from=2&follow&count=1&format=lines"));
    EXPECT_EQ(get("/v1/records/1").body, "old");
    post("/v1/records", "new");
    for (const io::HttpId id : polls) EXPECT_EQ(wait_for_response(id).body, "new\n");
}

TEST_F(GatewayLimits, UploadsWaitForMemoryAndAllComplete) {
    settings.caller_buffer_bytes_max = 1u << 20;
    start();
    post("/v1/records", "connects");
    const std::string body(600'000, 'x');
    std::vector<io::HttpId> uploads;
    for (int i = 0; i < 12; ++i) {
        const io::HttpHeaders chunked{{"transfer-encoding", "chunked"}};
        uploads.push_back(http.send_request("POST", "/v1/records", body, i % 2 ? chunked : io::HttpHeaders{}, 8000));
    }
    cluster.member(1).holds_responses = true;
    run_until([] { return false; }, seconds(1));
    EXPECT_LT(cluster.log().records().size(), 5u) << "the other uploads are not read yet";
    EXPECT_LT(metric("raftgate_buffered_bytes{direction=\"upload\"}"), 4 << 20);
    cluster.member(1).holds_responses = false;
    cluster.release(1);
    for (const io::HttpId id : uploads) EXPECT_EQ(wait_for_response(id).status, 200);
    EXPECT_EQ(metric("raftgate_buffered_bytes{direction=\"upload\"}"), 0);
}

TEST_F(GatewayLimits, UploadsThatOutgrowTheirReservationsWait) {
    settings.memory_bytes_max = 128u << 20;
    settings.connections_max = 384;
    start();
    post("/v1/records", "connects");
    // The first chunk of every body arrives before the empty lines, each of which takes eight bytes of memory.
    const std::string body = std::string(60'000, 'x') + std::string(65'000, '\n');
    for (int i = 0; i < 30; ++i) {
        http.peer = "caller" + std::to_string(i);
        http.stall_body(http.send_request("POST", "/v1/records?format=lines", body, {}, 60'000));
    }
    run_until([] { return false; }, seconds(1));
    const double used = metric("raftgate_buffered_bytes{direction=\"upload\"}");
    const uint64_t limit = MemoryBudget(settings).upload_bytes;
    EXPECT_GT(used, static_cast<double>(limit));
    EXPECT_LT(used, static_cast<double>(limit + (2u << 20))) << "only two overdrafts and one step may exceed the limit";
}

TEST_F(GatewayLimits, StalledUploadsYieldTheirMemoryToOtherCallers) {
    post("/v1/records", "connects");
    std::vector<io::HttpId> stalled;
    for (int i = 0; i < 200; ++i) {
        http.peer = "stalled" + std::to_string(i / 20);
        const io::HttpRequest request{.method = "POST",
                                      .target = "/v1/records",
                                      .headers = {{"host", "localhost"}, {"content-length", "1000000"}},
                                      .body_bytes = 1'000'000,
                                      .peer = http.peer};
        stalled.push_back(http.send_request(request, std::string(10'000, 'x'), 8000));
        http.stall_body(stalled.back());
    }
    run_until([] { return false; }, seconds(1));
    http.peer = "honest";
    const io::HttpId upload = http.send_request("POST", "/v1/records", std::string(1'000'000, 'y'));
    ASSERT_TRUE(run_until([&] { return response(upload).is_finished(); }, seconds(8)));
    EXPECT_EQ(response(upload).status, 200);
    EXPECT_EQ(response(stalled.front()).status, 408);
    EXPECT_EQ(cluster.log().records().size(), 2u);
}

TEST_F(GatewayLimits, QueuedBatchesOfDisconnectedCallersAreDropped) {
    settings.memory_bytes_max = 128u << 20;
    settings.connections_max = 384;
    start();
    post("/v1/records", "connects");
    cluster.member(1).holds_responses = true;
    for (int i = 0; i < 100; ++i) {
        const io::HttpId id = http.send_request("POST", "/v1/records", std::string(60'000, 'x'));
        run_until([] { return false; }, milliseconds(5));
        http.disconnect(id);
    }
    run_until([] { return false; }, milliseconds(5));
    cluster.member(1).holds_responses = false;
    cluster.release(1);
    EXPECT_EQ(post("/v1/records", "last").status, 200);
    EXPECT_LT(cluster.log().records().size() * 60'000, MemoryBudget(settings).append_window_bytes() + 200'000);
}

TEST_F(GatewayLimits, OutOfOrderBatchesDoNotBlockOtherCallers) {
    settings.memory_bytes_max = settings.caller_buffer_bytes_max = 1u << 30;  // Only the window is scarce.
    start();
    const std::string hostile = "/v1/records?producer=1&epoch=1" + open_producer("") + "&sequence=";
    const std::string honest = "/v1/records?producer=2&epoch=1" + open_producer("") + "&sequence=";
    uint64_t sequence = 0;
    for (const bool disconnects : {true, false}) {
        http.peer = "hostile";
        std::vector<io::HttpId> requests;
        // The batches are refused one at a time, so the small batches keep the others in the window.
        for (int i = 0; i < 380; ++i)
            requests.push_back(
                http.send_request("POST", hostile + std::to_string(1000 + i), std::string(i < 80 ? 1 : 60'000, 'x')));
        run_until([] { return false; }, milliseconds(20));
        if (disconnects)
            for (const io::HttpId id : requests) http.disconnect(id);
        // After a disconnect, even the same caller has its whole share again.
        if (!disconnects) http.peer = "honest";
        for (const size_t bytes : {60'000u, 500'000u}) {
            const io::HttpId id =
                http.send_request("POST", honest + std::to_string(++sequence), std::string(bytes, 'y'));
            ASSERT_TRUE(run_until([&] { return response(id).is_finished(); }, milliseconds(50))) << sequence;
            EXPECT_EQ(response(id).status, 200) << response(id).body;
        }
    }
}

// A caller has one share for small batches and one for large batches, and fills both.
TEST_F(GatewayLimits, OutOfOrderBatchesOfBothSizesDoNotBlockOtherCallers) {
    settings.memory_bytes_max = settings.caller_buffer_bytes_max = 1u << 30;  // Only the window is scarce.
    start();
    const std::string hostile = "/v1/records?producer=1&epoch=1" + open_producer("") + "&sequence=";
    const std::string honest = "/v1/records?producer=2&epoch=1" + open_producer("") + "&sequence=1";
    cluster.member(1).holds_responses = true;
    http.peer = "hostile";
    for (int i = 0; i < 200; ++i)
        http.send_request("POST", hostile + std::to_string(1000 + i), std::string(i < 12 ? 1'000'000 : 60'000, 'x'));
    run_until([] { return false; }, milliseconds(20));
    http.peer = "honest";
    http.send_request("POST", honest, std::string(500'000, 'y'));
    EXPECT_TRUE(run_until([&] { return cluster.log().records().size() == 1; }, milliseconds(50)));
}

TEST_F(GatewayLimits, SmallBatchesCannotKeepALargeOneOutOfTheWindow) {
    settings.memory_bytes_max = 128u << 20;
    settings.connections_max = 384;
    start();
    post("/v1/records", "connects");
    cluster.latency = milliseconds(10);
    const uint64_t window_batches = MemoryBudget(settings).append_window_bytes() / 60'000;
    std::optional<io::HttpId> large;
    // In each round trip, the greedy caller sends a little more than a window.
    for (uint64_t sent = 0; sent < 6 * window_batches && !(large && response(*large).is_finished()); ++sent) {
        http.peer = "greedy";
        http.send_request("POST", "/v1/records", std::string(60'000, 'x'));
        http.peer = "other";
        if (sent == 2 * window_batches) large = http.send_request("POST", "/v1/records", std::string(500'000, 'y'));
        run_until([] { return false; }, milliseconds(19) / static_cast<int64_t>(window_batches));
    }
    EXPECT_EQ(response(large.value()).status, 200);
}

TEST_F(GatewayLimits, AConditionalBatchDoesNotWaitForTheBacklogOfAnotherCaller) {
    post("/v1/records?expect_lsn=1", "connects");
    cluster.member(1).holds_responses = true;
    http.peer = "greedy";
    for (int lsn = 2; lsn < 50; ++lsn) http.send_request("POST", "/v1/records?expect_lsn=" + std::to_string(lsn), "xx");
    run_until([] { return false; }, milliseconds(10));
    http.peer = "other";
    const io::HttpId other = http.send_request("POST", "/v1/records?expect_lsn=1000", "y");
    run_until([] { return false; }, milliseconds(10));
    cluster.member(1).holds_responses = false;
    cluster.release(1);
    EXPECT_EQ(wait_for_response(other).status, 412);
    EXPECT_LT(cluster.log().records().size(), 10u);
}

TEST_F(GatewayLimits, TailsNameTheirCaller) {
    post("/v1/records", "a");
    for (const char* caller : {"one", "two"}) EXPECT_EQ(wait_for_response(get_as(caller, "/v1/records")).status, 200);
    std::set<std::string> accounts;
    for (const uint64_t id : {1u, 2u, 3u})
        accounts.insert(cluster.member(id).tail_accounts.begin(), cluster.member(id).tail_accounts.end());
    EXPECT_EQ(accounts, (std::set<std::string>{"one", "two"}));
}

TEST_F(GatewayLimits, QueriesWaitForTheirCallersEarlierQueries) {
    open_producer();
    FakeMember& leader = cluster.member(1);
    leader.drops_responses = true;
    leader.queries = 0;
    for (int i = 0; i < 100; ++i) {
        const io::HttpId id = get_as("greedy", "/v1/producers/job");
        run_until([] { return false; }, milliseconds(1));
        if (i % 2 == 0) http.disconnect(id);
    }
    EXPECT_EQ(leader.queries, 8u) << "a query counts until its response arrives, even if its client has disconnected";
    leader.drops_responses = false;
    const io::HttpId other = get_as("other", "/v1/producers/job");
    EXPECT_TRUE(run_until([&] { return response(other).status == 200; }, milliseconds(50)));
    EXPECT_EQ(wait_for_response(get_as("greedy", "/v1/producers/job")).status, 200);
}

// A member stops reading the connection that all callers share if it has too many open requests.
TEST_F(GatewayLimits, AChangeCountsAfterItsClientHasDisconnectedButIsNotRepeated) {
    open_producer();
    FakeMember& leader = cluster.member(1);
    leader.drops_responses = true;
    leader.opens = 0;
    for (int i = 0; i < 100; ++i) {
        const io::HttpId id = http.send_request("POST", "/v1/producers?name=job");
        run_until([] { return false; }, milliseconds(1));
        http.disconnect(id);
    }
    EXPECT_EQ(leader.opens, 8u);
    run_until([] { return false; }, seconds(60));
    EXPECT_EQ(leader.opens, 8u);
    leader.drops_responses = false;
    EXPECT_EQ(post("/v1/producers?name=job", "").status, 200);
}

TEST_F(GatewayLimits, OnlyOneListIsRequestedAtATime) {
    open_producer();
    int responses = 0;
    cluster.edit_frame = [&](uint16_t& type, uint32_t& stream, std::vector<std::byte>&) {
        if (type != static_cast<uint16_t>(proto::FrameType::response)) return;
        ++responses;
        stream = 0;  // The gateway ignores the response and keeps waiting.
    };
    for (const char* caller : {"a", "a", "a", "b", "b"}) get_as(caller, "/v1/cursors");
    run_until([] { return false; }, milliseconds(10));
    EXPECT_EQ(responses, 1);
}

TEST_F(GatewayLimits, RejectionsAreCountedAndLoggedWithARateLimit) {
    for (int i = 0; i < 50; ++i) get("/v1/records?token=secret");
    get("/nowhere");
    ASSERT_EQ(log.lines.size(), 6u);
    EXPECT_TRUE(log.lines[0].starts_with("rejected reason=400 peer=127.0.0.1 request=\"GET /v1/records\" message="))
        << log.lines[0];
    EXPECT_EQ(log.lines[0].find("secret"), std::string::npos);
    cluster.run_for(seconds(11));
    get("/v1/records?from=x");
    EXPECT_TRUE(log.lines.back().ends_with("suppressed=45")) << log.lines.back();
    EXPECT_EQ(metric("raftgate_rejections_total{reason=\"400\"}"), 51);
}

TEST_F(GatewayLimits, HealthChecksNeedNoHost) {
    const auto without_host = [&](const char* target) {
        return wait_for_response(http.send_request({.method = "GET", .target = target, .headers = {}, .body_bytes = 0}))
            .status;
    };
    EXPECT_EQ(without_host("/healthz"), 200);
    EXPECT_EQ(get("/healthz", {{"host", "10.1.2.3"}}).status, 200);
    EXPECT_EQ(without_host("/readyz"), get("/readyz").status);
    EXPECT_EQ(without_host("/v1/status"), 400);
    gateway->set_principal({});
    EXPECT_EQ(without_host("/healthz"), 200);
}

TEST_F(GatewayLimits, OnlyAllowedOriginsCanReadResponses) {
    settings.origins = {"http://localhost:3000", "https://app.example.org"};
    start();
    const std::string header = "Access-Control-Allow-Origin";
    const auto preflight = [&](const std::string& origin) {
        return wait_for_response(http.send_request(
            "OPTIONS", "/v1/cursors/c", {}, {{"origin", origin}, {"access-control-request-headers", "authorization"}}));
    };
    for (const char* origin : {"http://localhost:3000", "https://app.example.org"}) {
        EXPECT_EQ(wait_for_response(http.send_request("POST", "/v1/records", "x", {{"origin", origin}})).header(header),
                  origin);
        EXPECT_EQ(get("/v1/records", {{"origin", origin}}).header(header), origin);
        EXPECT_EQ(get("/v1/records/99", {{"origin", origin}}).header(header), origin);
        EXPECT_EQ(get("/v1/producers/job", {{"origin", origin}, {"sec-fetch-site", "cross-site"}}).status, 404);
        EXPECT_EQ(preflight(origin).header("Access-Control-Allow-Headers"), "authorization");
    }
    ASSERT_EQ(settings.hosts, std::vector<std::string>{"log.example.org"});
    for (const char* origin : {"http://localhost:3001", "https://app.example.org.evil.test", "null",
                               "https://log.example.org", "http://log.example.org:3000"}) {
        EXPECT_EQ(get("/v1/records", {{"origin", origin}}).header(header), "");
        EXPECT_EQ(preflight(origin).status, 403);
    }
    gateway->set_principal({});
    EXPECT_EQ(preflight("http://localhost:3000").status, 204) << "a preflight request has no credentials";
    EXPECT_EQ(preflight("http://localhost:3001").header(header), "");
}

}  // namespace
}  // namespace raftd::gateway
