// Tests appends over HTTP: the resulting log contents and the responses to failed appends.
#include "tests/unit/gateway/gateway_fixture.h"

namespace raftd::gateway {
namespace {

using proto::AppendCode;
using Strings = std::vector<std::string>;

/// Returns three lines, of which no two fit in one batch.
std::string three_batch_body() {
    std::string body;
    for (char c : {'a', 'b', 'c'}) body += std::string(700'000, c) + "\n";
    return body;
}

TEST_F(GatewayTest, BodyIsAppendedVerbatimAsOneRecord) {
    const std::string bytes("a\nb\0\xff", 5);
    const auto& reply = post("/v1/records", bytes);
    EXPECT_EQ(reply.status, 200);
    EXPECT_TRUE(body_has(reply, "\"first_lsn\":1,\"last_lsn\":1,\"count\":1,")) << reply.body;
    post("/v1/records", "");
    EXPECT_EQ(cluster.log().records(), (Strings{bytes, ""}));
}

// `curl -X POST` without data sends no body, which must not append an empty record.
TEST_F(GatewayTest, RejectsRequestWithoutBody) {
    io::HttpRequest request{
        .method = "POST", .target = "/v1/records", .headers = {{"host", "localhost"}}, .body_bytes = 0};
    EXPECT_EQ(wait_for_response(http.send_request(std::move(request))).status, 411);
    EXPECT_TRUE(cluster.log().records().empty());
}

// A retried request may be the first to reach a new gateway, which does not know the record size limit yet.
TEST_F(GatewayTest, NewGatewayDoesNotAssumeRecordSizeLimit) {
    for (uint64_t id : {1, 2, 3}) cluster.member(id).record_bytes_max = 4 << 20;
    const auto& reply = post("/v1/records", std::string(3 << 20, 'x'));
    EXPECT_EQ(reply.status, 200) << reply.body;
    for (uint64_t id : {1, 2, 3}) cluster.disconnect(id);
    start();
    const auto& refused = post("/v1/records", "x");
    EXPECT_EQ(refused.status, 503);
    EXPECT_TRUE(body_has(refused, "connection refused")) << refused.body;
}

// Network chunk boundaries must affect neither the records nor the number of batches.
TEST_F(GatewayTest, RecordsOfOneBodyFormOneBatch) {
    for (size_t chunk_size : {1, 3, 100}) {
        const auto& reply =
            wait_for_response(http.send_request("POST", "/v1/records?format=lines", "one\n\ntwo", {}, chunk_size));
        EXPECT_TRUE(body_has(reply, "\"count\":3,")) << reply.body;
        EXPECT_FALSE(body_has(reply, "interleaved"));
    }
    EXPECT_EQ(cluster.log().records().size(), 9u);
    EXPECT_EQ(cluster.member(1).appends, 3u);
    EXPECT_TRUE(body_has(post("/v1/records?format=lines", ""), "\"first_lsn\":null,\"last_lsn\":null,\"count\":0"));
}

// An epoch truncated to 32 bits would bypass fencing, and an empty batch cannot consume a sequence number.
TEST_F(GatewayTest, RejectsInvalidProducerRequests) {
    const std::string number = open_producer() + "&producer=1&sequence=1&epoch=";
    EXPECT_EQ(post("/v1/records?format=lines" + number + "4294967297", "a").status, 400);
    EXPECT_EQ(post("/v1/records?format=lines" + number + "1", "").status, 400);
    EXPECT_EQ(get("/v1/producers/nobody?sequence=1").status, 404);
    // A cross-site request must not be able to fence another client's producer.
    EXPECT_EQ(get("/v1/producers/1?sequence=1", {{"sec-fetch-site", "cross-site"}}).status, 403);
    EXPECT_EQ(get("/v1/producers/1?sequence=1", {{"origin", "http://evil.example"}}).status, 403);
    EXPECT_TRUE(cluster.log().records().empty());
}

// When a program's output is piped to the gateway, each line is committed while the program is running.
TEST_F(GatewayTest, ChunkedBodyIsAppendedIncrementally) {
    const io::HttpId id = http.send_request("POST", "/v1/records?format=lines", "one\ntwo\nthree\n",
                                            {{"transfer-encoding", "chunked"}}, 4);
    EXPECT_TRUE(body_has(wait_for_response(id), "\"count\":3,"));
    EXPECT_GT(cluster.member(1).appends, 1u);
    EXPECT_EQ(cluster.log().records(), (Strings{"one", "two", "three"}));
}

TEST_F(GatewayTest, LongBodyIsSplitIntoOrderedBatches) {
    std::string body;
    for (int i = 0; i < 60; ++i) body += std::string(50'000, static_cast<char>('a' + i % 26)) + "\n";
    const auto& reply = wait_for_response(http.send_request("POST", "/v1/records?format=lines", body, {}, 64 << 10));
    EXPECT_TRUE(body_has(reply, "\"first_lsn\":1,\"last_lsn\":60,\"count\":60,")) << reply.body;
    EXPECT_EQ(cluster.member(1).appends, 3u);
    for (size_t i = 0; i < 60; ++i) ASSERT_EQ(cluster.log().records()[i][0], static_cast<char>('a' + i % 26));
}

TEST_F(GatewayTest, ReportsOversizedRecord) {
    const std::string large((1 << 20) + 1, 'x');
    const auto& single = post("/v1/records", large);
    EXPECT_EQ(single.status, 413);
    const auto& second = post("/v1/records?format=lines", "a\n" + large + "\nb\n");
    EXPECT_EQ(second.status, 413);
    EXPECT_TRUE(body_has(second, "\"code\":\"too_large\"") && body_has(second, "\"record\":2,\"committed\":0"))
        << second.body;
    const auto& truncated = post("/v1/records?format=length", std::string("\0\0\0\5ab", 6));
    EXPECT_EQ(truncated.status, 400);
    EXPECT_TRUE(cluster.log().records().empty());
    // If full batches precede the oversized record, the response reports how many records were committed.
    std::string body;
    for (int i = 0; i < 30; ++i) body += std::string(50'000, 'a') + "\n";
    const auto& late =
        wait_for_response(http.send_request("POST", "/v1/records?format=lines", body + large, {}, 64 << 10));
    EXPECT_EQ(late.status, 422);
    EXPECT_EQ(late.value("cause"), "too_large");
    EXPECT_TRUE(body_has(late, "\"committed\":" + std::to_string(cluster.log().records().size()))) << late.body;
    EXPECT_GT(cluster.log().records().size(), 0u);
}

TEST_F(GatewayTest, NoBatchIsCommittedAfterARefusedOne) {
    cluster.member(1).scripted_codes = {AppendCode::committed, AppendCode::too_large};
    const auto& reply = post("/v1/records?format=lines", three_batch_body());
    EXPECT_EQ(reply.status, 422);
    EXPECT_EQ(reply.value("committed"), "1");
    cluster.run_for(seconds(10));
    EXPECT_EQ(cluster.log().records().size(), 1u);
}

TEST_F(GatewayTest, APartlyCommittedBodyGetsNoRetryableStatus) {
    cluster.member(1).scripted_codes.assign(1000, AppendCode::disk_full);
    cluster.member(1).scripted_codes[0] = AppendCode::committed;
    const auto& reply = post("/v1/records?format=lines", three_batch_body());
    EXPECT_EQ(reply.status, 422);
    EXPECT_EQ(reply.value("cause"), "disk_full");
    EXPECT_EQ(reply.header("Retry-After"), "");
}

TEST_F(GatewayTest, ABusyClusterOnlyDelaysAnUpload) {
    cluster.member(1).scripted_codes.assign(80, AppendCode::busy);  // lasts for several timeouts
    cluster.member(1).scripted_codes[0] = AppendCode::committed;
    const Instant start = cluster.now();
    const auto& reply = post("/v1/records?format=lines", three_batch_body());
    EXPECT_EQ(reply.value("batches"), "3") << reply.body;
    EXPECT_GT(cluster.now() - start, seconds(10));
    std::string order;
    for (const std::string& record : cluster.log().records()) order += record[0];
    EXPECT_EQ(order, "abc");
}

TEST_F(GatewayTest, ManyUploadsAreSlowedDownAndDoNotBlockSmallAppends) {
    ASSERT_EQ(post("/v1/records", "first").status, 200);
    cluster.member(1).holds_responses = true;
    std::vector<io::HttpId> uploads;
    for (int i = 0; i < 34; ++i)
        uploads.push_back(http.send_request("POST", "/v1/records?format=lines", three_batch_body()));
    run_until([] { return false; }, milliseconds(100));
    const io::HttpId late = http.send_request("POST", "/v1/records?format=length", std::string(100'000, '\xff'));
    http.send_request("POST", "/v1/records", "small");
    run_until([] { return false; }, milliseconds(100));
    EXPECT_EQ(cluster.log().records().back(), "small");
    EXPECT_FALSE(response(late).is_finished()) << "the gateway read a body while it was backlogged";
    cluster.release(1);
    for (io::HttpId id : uploads) EXPECT_EQ(wait_for_response(id).status, 200) << response(id).body;
    EXPECT_EQ(wait_for_response(late).status, 413);
}

TEST_F(GatewayTest, AnUnknownOutcomeTakesPrecedenceOverBadInput) {
    ASSERT_EQ(post("/v1/records", "first").status, 200);
    cluster.member(1).responses_left = 1;
    const std::string body("\0\0\0\1a\0\0\0\1b\0\0\0\1c\xff\xff\xff\xff!", 20);
    const auto& unknown = wait_for_response(
        http.send_request("POST", "/v1/records?format=length", body, {{"transfer-encoding", "chunked"}}, 5));
    ASSERT_EQ(unknown.status, 424) << unknown.body;
    EXPECT_EQ(unknown.value("committed"), "1");
    EXPECT_EQ(unknown.value("unknown"), "2");
    start();
    EXPECT_EQ(resolve(unknown).value("committed"), "3");
    EXPECT_EQ(cluster.log().records(), (Strings{"first", "a", "b", "c"}));
}

TEST_F(GatewayTest, AStoppingGatewayReportsWhatItCommitted) {
    ASSERT_EQ(post("/v1/records", "first").status, 200);
    cluster.latency = milliseconds(100);
    const io::HttpId id = http.send_request("POST", "/v1/records?format=lines", std::string(1000, '\n'),
                                            {{"transfer-encoding", "chunked"}}, 1);
    gateway->end_turn(cluster.now());
    gateway->stop();
    run_until([&] { return response(id).begun || gateway->is_stopped(cluster.now()); });
    EXPECT_EQ(response(id).status, 422);
    EXPECT_EQ(response(id).value("committed"), std::to_string(cluster.log().records().size() - 1));
}

TEST_F(GatewayTest, AnAtomicOrNumberedBodyIsNeverSplit) {
    const std::string numbered = "&producer=1&epoch=1&sequence=1" + open_producer();
    for (const std::string& query : {numbered, std::string("&atomic")}) {
        const std::string target = "/v1/records?format=lines" + query;
        EXPECT_EQ(post(target, std::string(300'000, '\n')).status, 413);
        const uint32_t before = cluster.member(1).appends;
        EXPECT_EQ(wait_for_response(http.send_request("POST", target, "a\nb\n", {{"transfer-encoding", "chunked"}}, 2))
                      .status,
                  200);
        EXPECT_EQ(cluster.member(1).appends, before + 1);
    }
    EXPECT_EQ(cluster.log().records(), (Strings{"a", "b", "a", "b"}));
}

TEST_F(GatewayTest, HeadersThatWouldBeIgnoredAreRejected) {
    const auto status = [&](io::HttpHeaders fields) {
        return wait_for_response(http.send_request("POST", "/v1/records?format=lines", "a", std::move(fields))).status;
    };
    EXPECT_EQ(status({{"content-encoding", "gzip"}}), 415);
    EXPECT_EQ(status({{"content-encoding", "identity"}, {"content-encoding", "br"}}), 415);
    EXPECT_EQ(status({{"transfer-encoding", "chunked"}, {"transfer-encoding", "gzip"}}), 415);
    for (const char* type : {"Multipart/form-data; boundary=x", "application/gzip", "text/plain; charset=UTF-16"})
        EXPECT_EQ(status({{"content-type", type}}), 415) << type;
    for (const char* name : {"x-idempotency-key", "content-range", "if-match", "if-none-match"})
        EXPECT_EQ(status({{name, "x"}}), 400) << name;
    for (const char* id : {"", R"("")", R"("a)", R"("a"b)", R"("a\b")"})
        EXPECT_EQ(status({{"idempotency-key", id}}), 400) << id;
    EXPECT_EQ(status({{"idempotency-key", "a"}, {"idempotency-key", "b"}}), 400);
    EXPECT_EQ(wait_for_response(http.send_request("POST", "/v1/appends", "1\na", {{"idempotency-key", "x"}})).status,
              400);
    EXPECT_EQ(wait_for_response(http.send_request("DELETE", "/v1/cursors/c", {}, {{"if-match", "x"}})).status, 400);
    EXPECT_EQ(post("/v1/producers", "name=job").status, 400);
    EXPECT_TRUE(cluster.log().records().empty());
    EXPECT_EQ(status({{"content-encoding", "Identity"}, {"content-type", "text/plain"}}), 200);
}

TEST_F(GatewayTest, FailingConditionsDoNotDelayOtherAppends) {
    ASSERT_EQ(post("/v1/records?expect_lsn=1", "first").status, 200);
    ASSERT_EQ(post("/v1/records", "second").status, 200);
    std::vector<io::HttpId> failing;
    for (int i = 0; i < 800; ++i)
        failing.push_back(
            http.send_request("POST", "/v1/records?expect_lsn=" + std::to_string(i % 2 == 0 ? 1 : 1000 + i), "x"));
    const Instant start = cluster.now();
    EXPECT_EQ(post("/v1/records?expect_lsn=3", "conditional").status, 200);
    EXPECT_LT(cluster.now() - start, cluster.latency * 20);
    for (io::HttpId id : failing) EXPECT_EQ(wait_for_response(id).status, 412);
    EXPECT_EQ(cluster.log().records().size(), 3u);
}

TEST_F(GatewayTest, AProducerCannotBeUsedWithoutItsKey) {
    ASSERT_EQ(post("/v1/records", "from producer 1, the gateway's own").status, 200);
    const std::string key = open_producer("");
    EXPECT_EQ(post("/v1/records?producer=1&epoch=1&sequence=2", "x").status, 400);
    EXPECT_EQ(post("/v1/records?producer=1&epoch=1&sequence=2" + key, "x").status, 403);
    EXPECT_EQ(post("/v1/producers?name=mine&id=1", "").status, 400);
    EXPECT_EQ(post("/v1/producers?id=1&epoch=1" + key, "").status, 403);
    EXPECT_EQ(wait_for_response(http.send_request("DELETE", "/v1/producers/1?epoch=1" + key)).status, 403);
    EXPECT_EQ(get("/v1/producers/1?receipt=" + key.substr(5) + ".0.2.1").status, 403);
    EXPECT_EQ(get("/v1/producers/1?sequence=2").value("outcome"), "pending");
    EXPECT_EQ(get("/v1/producers/1").value("epoch"), "1");
}

TEST_F(GatewayTest, AKeyCannotBeComputedWithoutTheSecret) {
    const std::string target = "/v1/records?producer=1&epoch=2&sequence=1", public_key = open_producer();
    gateway->set_signing_secret("secret");
    const std::string key = open_producer();
    EXPECT_EQ(post(target + public_key, "x").status, 403);
    start();
    gateway->set_signing_secret("secret");
    EXPECT_EQ(post(target + key, "x").status, 200);
}

TEST_F(GatewayTest, AConditionOrBodyThatWouldBeIgnoredIsRejected) {
    EXPECT_EQ(post("/v1/records?format=lines&expect_lsn=999", "").status, 400);
    EXPECT_EQ(
        wait_for_response(http.send_request("POST", "/v1/producers", "name=job", {{"transfer-encoding", "chunked"}}))
            .status,
        400);
}

TEST_F(GatewayTest, AKeyIsRefusedByARestoredCluster) {
    const std::string key = open_producer();
    for (uint64_t id : {1, 2, 3}) cluster.member(id).cluster = {UINT64_MAX, 1};
    start();
    EXPECT_EQ(post("/v1/records?producer=1&epoch=1&sequence=1" + key, "x").value("code"), "wrong_cluster");
    EXPECT_EQ(post("/v1/producers?id=1&epoch=1" + key, "").value("code"), "wrong_cluster");
}

TEST_F(GatewayTest, ProducerNamesFollowTheRulesOfTheMembers) {
    EXPECT_EQ(post("/v1/producers?name=a%20b%2F%C3%BC", "").status, 200);
    EXPECT_EQ(get("/v1/producers/a%20b%2F%C3%BC").status, 200);
    EXPECT_EQ(post("/v1/producers?name=" + std::string(128, 'n'), "").status, 200);
    EXPECT_EQ(post("/v1/producers?name=" + std::string(129, 'n'), "").status, 400);
    EXPECT_EQ(post("/v1/producers?name=2024", "").status, 200);
    EXPECT_TRUE(body_has(get("/v1/producers/2024"), "\"name\":\"2024\""));
    EXPECT_EQ(get("/v1/producers/2024?sequence=1").status, 409);
    EXPECT_TRUE(body_has(get("/v1/producers/2025?sequence=1"), "\"outcome\":\"forgotten\""));
    EXPECT_EQ(get("/v1/producers/2025").status, 404);
}

TEST_F(GatewayTest, FailedConditionReportsNextLsn) {
    EXPECT_EQ(post("/v1/records?expect_lsn=1", "a").status, 200);
    const auto& late = post("/v1/records?expect_lsn=1", "b");
    EXPECT_EQ(late.status, 412);
    EXPECT_TRUE(body_has(late, "\"code\":\"condition_failed\"") && body_has(late, "\"next_lsn\":2")) << late.body;
    EXPECT_EQ(post("/v1/records?expect_lsn=2", "b").status, 200);
}

// The condition applies to the entire request, even if the body is split into several batches.
TEST_F(GatewayTest, NothingIsCommittedAfterFailedCondition) {
    std::string body;
    for (int i = 0; i < 60; ++i) body += std::string(50'000, 'a') + "\n";
    for (size_t chunk_size : {size_t{64 << 10}, SIZE_MAX})
        EXPECT_EQ(
            wait_for_response(http.send_request("POST", "/v1/records?format=lines&expect_lsn=9", body, {}, chunk_size))
                .status,
            412);
    EXPECT_TRUE(cluster.log().records().empty());
    const auto& reply =
        wait_for_response(http.send_request("POST", "/v1/records?format=lines&expect_lsn=1", body, {}, 64 << 10));
    EXPECT_TRUE(body_has(reply, "\"count\":60,")) << reply.body;
}

TEST_F(GatewayTest, AppendWithoutLeaderIsRetryable) {
    for (uint64_t id : {1, 2, 3}) cluster.disconnect(id);
    const auto& refused = post("/v1/records", "a");
    EXPECT_EQ(refused.status, 503);
    EXPECT_EQ(refused.header("Retry-After"), "1");
    EXPECT_TRUE(cluster.log().records().empty());
}

TEST_F(GatewayTest, AFullDiskHasItsOwnStatus) {
    cluster.member(1).scripted_codes.assign(1000, AppendCode::disk_full);
    EXPECT_EQ(post("/v1/records", "a").status, 507);
    cluster.member(1).scripted_codes.assign(1000, AppendCode::busy);
    EXPECT_EQ(post("/v1/records", "a").status, 429);
    const std::string numbered = "/v1/records?producer=2&epoch=1&sequence=1" + open_producer();
    cluster.member(1).scripted_codes.assign(1000, AppendCode::disk_full);
    EXPECT_EQ(post(numbered, "a").status, 507);
}

TEST_F(GatewayTest, BatchWithoutTopicIsNotRetriedForADeletedTopic) {
    const auto& opened = post("/v1/producers?name=job", "");
    const std::string id = opened.value("id") + "&key=" + opened.value("key");
    cluster.member(1).scripted_codes = {AppendCode::no_topic};
    EXPECT_EQ(post("/v1/records?epoch=1&sequence=1&producer=" + id, "a").status, 404);
    EXPECT_TRUE(cluster.log().records().empty());
}

// The sequence number in the response must identify only this batch, even after later appends.
TEST_F(GatewayTest, AnUnknownOutcomeCanBeResolved) {
    ASSERT_EQ(post("/v1/records", "first").status, 200);
    cluster.member(1).responses_left = 0;
    const io::HttpId in_doubt = http.send_request("POST", "/v1/records", "doubted");
    ASSERT_TRUE(run_until([&] { return cluster.log().records().size() == 2; }));
    for (uint64_t id : {1, 2, 3}) cluster.member(id).drops_responses = true;
    const auto& unknown = wait_for_response(in_doubt);
    ASSERT_EQ(unknown.status, 424);
    cluster.member(1).responses_left = UINT32_MAX;
    for (uint64_t id : {1, 2, 3}) cluster.member(id).drops_responses = false;
    ASSERT_EQ(post("/v1/records", "later").status, 200);
    // Members keep only a producer's latest results, so later batches must not displace the one that is in doubt.
    EXPECT_EQ(cluster.log().producers.size(), 2u);
    const auto& resolved = resolve(unknown);
    EXPECT_TRUE(body_has(resolved, "\"outcome\":\"committed\",\"committed\":1,\"last_lsn\":2")) << resolved.body;
}

TEST_F(GatewayTest, CombinedRequestsResolveToTheirOwnRecords) {
    ASSERT_EQ(post("/v1/records", "first").status, 200);
    const uint32_t appends_before = cluster.member(1).appends;
    cluster.member(1).responses_left = 0;
    const io::HttpId ids[] = {http.send_request("POST", "/v1/records", "a"),
                              http.send_request("POST", "/v1/records?format=lines", "b\nc\n"),
                              http.send_request("POST", "/v1/records", "d")};
    ASSERT_TRUE(run_until([&] { return cluster.log().records().size() == 5; }));
    EXPECT_EQ(cluster.member(1).appends, appends_before + 1);
    for (uint64_t id : {1, 2, 3}) cluster.member(id).drops_responses = true;
    const auto& unknown = wait_for_response(ids[1]);
    ASSERT_EQ(unknown.status, 424);
    EXPECT_EQ(unknown.value("unknown"), "2");
    cluster.member(1).responses_left = UINT32_MAX;
    for (uint64_t id : {1, 2, 3}) cluster.member(id).drops_responses = false;
    EXPECT_TRUE(body_has(resolve(unknown), "\"committed\":2,\"last_lsn\":4"));
    EXPECT_TRUE(body_has(resolve(response(ids[0])), "\"committed\":1,\"last_lsn\":2"));
}

TEST_F(GatewayTest, SequenceNumberIsNeverReused) {
    ASSERT_EQ(post("/v1/records", "first").status, 200);
    for (uint64_t id : {1, 2, 3}) cluster.member(id).mute = true;
    const auto& unknown = post("/v1/records", "lost");
    ASSERT_EQ(unknown.status, 424) << unknown.body;
    for (uint64_t id : {1, 2, 3}) cluster.member(id).mute = false;
    ASSERT_EQ(post("/v1/records", "later").status, 200);
    const auto& resolved = resolve(unknown);
    EXPECT_TRUE(body_has(resolved, "\"outcome\":\"aborted\"")) << resolved.body;
}

// Clients without the library rely on this: they can resend the same request through another gateway.
TEST_F(GatewayTest, NumberedBatchIsCommittedOnceThroughAnyGateway) {
    const auto& opened = post("/v1/producers?name=job", "");
    ASSERT_EQ(opened.status, 200) << opened.body;
    const std::string id = opened.value("id") + "&key=" + opened.value("key");
    const std::string first = "/v1/records?producer=" + id + "&epoch=1&sequence=1";
    EXPECT_FALSE(body_has(post(first, "a"), "repeated"));
    start();
    const auto& again = post(first, "a");
    EXPECT_EQ(again.status, 200);
    EXPECT_TRUE(body_has(again, "\"first_lsn\":1,") && body_has(again, "\"repeated\":true")) << again.body;
    EXPECT_EQ(cluster.log().records(), Strings{"a"});
    const auto& reused = post(first, "b");
    EXPECT_EQ(reused.status, 409);
    EXPECT_TRUE(body_has(reused, "\"sequence_reused\""));
    const auto& early = post("/v1/records?producer=" + id + "&epoch=1&sequence=5", "e");
    EXPECT_EQ(early.status, 409);
    EXPECT_TRUE(body_has(early, "\"out_of_order\"") && body_has(early, "\"last_sequence\":1")) << early.body;
    post("/v1/producers?name=job", "");
    const auto& fenced = post("/v1/records?producer=" + id + "&epoch=1&sequence=2", "f");
    EXPECT_EQ(fenced.status, 409);
    EXPECT_TRUE(body_has(fenced, "\"fenced\"") && body_has(fenced, "\"epoch\":2")) << fenced.body;
    EXPECT_EQ(post("/v1/records?producer=" + id, "x").status, 400);
}

// A stale client must not take the producer name back from its successor.
TEST_F(GatewayTest, StaleEpochCannotReopenProducer) {
    const std::string key = open_producer();
    post("/v1/records?producer=1&epoch=1&sequence=1" + key, "a");
    const std::string again = "/v1/producers?id=1" + key + "&epoch=";
    EXPECT_TRUE(body_has(post(again + "1", ""), "\"epoch\":2,"));
    for (const char* old : {"1", "4294967298"}) {
        const auto& fenced = post(again + old, "");
        EXPECT_EQ(fenced.status, 409);
        EXPECT_TRUE(body_has(fenced, "\"fenced\"") && body_has(fenced, "\"epoch\":2,\"last_sequence\":1"))
            << fenced.body;
    }
    // The request itself may have raised the epoch, so the outcome is unknown and the client is not fenced.
    cluster.member(1).next_open_unknown = true;
    EXPECT_EQ(post(again + "2", "").status, 504);
}

// Status 503 would promise that nothing was changed.
TEST_F(GatewayTest, ChangeWithoutResponseHasUnknownOutcome) {
    for (uint64_t id : {1, 2, 3}) cluster.member(id).drops_responses = true;
    EXPECT_EQ(wait_for_response(http.send_request("PUT", "/v1/topics/orders")).status, 504);
    EXPECT_EQ(post("/v1/producers", "").status, 504);
    // The lost attempts of these changes have only asked for a precondition.
    EXPECT_EQ(wait_for_response(http.send_request("PUT", "/v1/cursors/reader?lsn=1")).status, 503);
    EXPECT_EQ(post("/v1/producers?name=job", "").status, 503);
    EXPECT_EQ(get("/v1/cursors").status, 503);
}

// The leader fails after it commits the batch and before it responds.
TEST_F(GatewayTest, ANumberedBatchSurvivesAChangeOfLeader) {
    const std::string key = open_producer();
    cluster.member(1).responses_left = 0;
    const io::HttpId id = http.send_request("POST", "/v1/records?producer=1&epoch=1&sequence=1" + key, "a");
    ASSERT_TRUE(run_until([&] { return cluster.log().records().size() == 1; }));
    cluster.disconnect(1);
    cluster.set_leader(2);
    const auto& reply = wait_for_response(id);
    EXPECT_EQ(reply.status, 200) << reply.body;
    EXPECT_FALSE(body_has(reply, "repeated")) << "the caller sent only one request";
    EXPECT_EQ(cluster.log().records(), Strings{"a"});
}

TEST_F(GatewayTest, IncompleteBodyAppendsNothing) {
    const io::HttpId slow = http.send_request("POST", "/v1/records", "abc", {}, 1);
    http.break_body(slow, io::HttpParseError::timed_out);
    EXPECT_EQ(wait_for_response(slow).status, 408);
    const io::HttpId disconnected = http.send_request("POST", "/v1/records", "abc", {}, 1);
    http.disconnect(disconnected);
    EXPECT_EQ(post("/v1/records", "next").status, 200);
    EXPECT_EQ(cluster.log().records(), Strings{"next"});
}

}  // namespace
}  // namespace raftd::gateway
