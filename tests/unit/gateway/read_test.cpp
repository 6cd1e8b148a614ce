// Tests reading records and the cluster status over HTTP.
#include "gateway/http/request_handler.h"
#include "tests/unit/gateway/gateway_fixture.h"

namespace raftd::gateway {
namespace {

struct GatewayReads : GatewayTest {
    GatewayReads() {
        for (const char* text : {"a", "b", "c", "d"}) post("/v1/records", text);
    }
    io::HttpId open_event_stream(const std::string& last_id = {}, const std::string& query = "from=first") {
        io::HttpHeaders headers{{"accept", "text/event-stream"}};
        if (!last_id.empty()) headers.emplace_back("last-event-id", last_id);
        return http.send_request("GET", "/v1/records?" + query, {}, std::move(headers));
    }
    /// Returns the ID that an EventSource would send after it has received `text`.
    static std::string last_event_id(const std::string& text) {
        const size_t start = text.rfind("id: ") + 4;
        return text.substr(start, text.find('\n', start) - start);
    }
};

TEST_F(GatewayReads, ReturnsRangeInEachFormat) {
    EXPECT_EQ(get("/v1/records?from=2&to=3&format=lines").body, "b\nc\n");
    EXPECT_EQ(get("/v1/records?from=first&count=2&format=nul").body, std::string("a\0b\0", 4));
    EXPECT_EQ(get("/v1/records?last=1&format=length").body, std::string("\0\0\0\1d", 5));
    EXPECT_EQ(get("/v1/records?from=2&count=1").body.substr(0, 32), "{\"schema\":1,\"lsn\":2,\"timestamp_m");
    EXPECT_EQ(get("/v1/records?from=5").body, "");  // no new records yet
    EXPECT_EQ(get("/v1/records?from=5").status, 200);
}

// A page that lists records must not have to fetch a megabyte for each record.
TEST_F(GatewayReads, TruncatesLongRecordsOnRequest) {
    post("/v1/records", "caf\xc3\xa9 au lait");
    EXPECT_TRUE(get("/v1/records?from=5&bytes=4").body.ends_with("\"size\":13,\"data\":\"caf\"}\n"));
    EXPECT_TRUE(get("/v1/records?from=5&bytes=5").body.ends_with("\"size\":13,\"data\":\"caf\xc3\xa9\"}\n"));
    EXPECT_TRUE(get("/v1/records?from=4&bytes=4&count=1").body.ends_with("\"data\":\"d\"}\n"));
    post("/v1/records", std::string(9, '\x80'));
    EXPECT_TRUE(body_has(get("/v1/records?from=6&bytes=5"), "\"size\":9,\"data_base64\":\"gICAgIA=\""));
}

TEST_F(GatewayReads, ReturnsRawBytesOfSingleRecord) {
    const auto& two = get("/v1/records/2");
    EXPECT_EQ(two.body, "b");
    EXPECT_EQ(two.header("Raftd-Lsn"), "2");
    const auto& beyond = get("/v1/records/9");
    EXPECT_EQ(beyond.status, 416);
    EXPECT_TRUE(body_has(beyond, "\"last_lsn\":4")) << beyond.body;
    EXPECT_EQ(get("/v1/records/0").status, 400);
    EXPECT_EQ(get("/v1/records?from=9").status, 416);
}

TEST_F(GatewayReads, ReadWithOnlyAnEndStartsAtTheFirstRecord) {
    EXPECT_EQ(get("/v1/records?to=2&format=raw").body, "ab");
}

TEST_F(GatewayReads, RejectsConflictingParameters) {
    for (const char* query : {"from=1&last=2", "from=@2002-01-01T00:00Z&to=@2001-01-01T00:00Z", "to=3&follow",
                              "to=3&last=2&follow", "from=1&to=end&follow", "from=1&max_lag=1s"})
        EXPECT_EQ(get(std::string("/v1/records?") + query).status, 400) << query;
}

// Browsers send the last event ID when they reconnect. No record may be skipped or duplicated.
TEST_F(GatewayReads, StreamResumesAfterLastEventId) {
    const io::HttpId first = open_event_stream();
    ASSERT_TRUE(run_until([&] { return body_has(response(first), "\"data\":\"d\""); }));
    const std::string& text = response(first).body;
    const std::string cluster_part = text.substr(4, 8);
    EXPECT_TRUE(text.starts_with("id: " + cluster_part + "-1\ndata: {\"schema\":1,\"lsn\":1,"));
    start();
    const io::HttpId second = open_event_stream(cluster_part + "-3");
    ASSERT_TRUE(run_until([&] { return body_has(response(second), "\"data\":\"d\""); }));
    EXPECT_TRUE(response(second).body.starts_with("id: " + cluster_part + "-4\n"));
    post("/v1/records", "e");
    ASSERT_TRUE(run_until([&] { return body_has(response(second), "\"data\":\"e\""); }));
    EXPECT_EQ(wait_for_response(open_event_stream("deadbeef-3")).status, 409);
    EXPECT_EQ(wait_for_response(open_event_stream("3")).status, 400);
    EXPECT_EQ(wait_for_response(open_event_stream(cluster_part + "-")).status, 400);
}

TEST_F(GatewayReads, ARelativeStartSurvivesAReconnectBeforeTheFirstEvent) {
    for (const std::string query : {"from=end", "last=2", "from=-1s"}) {
        cluster.run_for(seconds(5));
        const io::HttpId first = open_event_stream({}, query);
        ASSERT_TRUE(run_until([&] { return response(first).begun; }));
        const std::string position = response(first).body.substr(0, response(first).body.find("\n\n") + 2);
        ASSERT_EQ(position.find("data:"), std::string::npos) << position;
        const size_t expected = cluster.log().records().size() + (query == "last=2" ? -1 : 1);
        start();
        for (int i = 0; i < 3; ++i) post("/v1/records", "missed");
        cluster.run_for(seconds(5));
        const io::HttpId second = open_event_stream(last_event_id(position), query);
        if (query == "from=-1s") {  // the fake log does not use the cluster's clock
            ASSERT_TRUE(run_until([&] { return response(second).begun; }));
            EXPECT_EQ(last_event_id(response(second).body), last_event_id(position));
            continue;
        }
        ASSERT_TRUE(run_until([&] { return body_has(response(second), "data:"); })) << query;
        EXPECT_EQ(response(second).body.find("\"lsn\":"),
                  response(second).body.find("\"lsn\":" + std::to_string(expected)));
    }
}

TEST_F(GatewayReads, ABoundedStreamKeepsItsBoundAndThenStopsReconnects) {
    for (const char* query : {"from=2&count=2", "from=2&to=3"}) {
        const std::string all = wait_for_response(open_event_stream({}, query)).body;
        const auto& rest = wait_for_response(open_event_stream(last_event_id(all.substr(0, all.find("data:"))), query));
        EXPECT_TRUE(rest.ended && body_has(rest, "\"lsn\":3,") && body_has(rest, ": end\n")) << rest.body;
        EXPECT_FALSE(body_has(rest, "\"lsn\":2,") || body_has(rest, "\"lsn\":4,")) << rest.body;
        EXPECT_EQ(wait_for_response(open_event_stream(last_event_id(all), query)).status, 204) << query;
    }
}

TEST_F(GatewayReads, ARangeAnnouncesItsNumberOfRecords) {
    for (const auto& [query, count] : {std::pair{"from=first", "4"},
                                       {"from=2&to=3", "2"},
                                       {"from=2&to=9", "3"},
                                       {"last=3&count=2", "2"},
                                       {"from=5", "0"},
                                       {"from=2&to=@2100-01-01T00:00Z", "3"}}) {
        const auto& range = get(std::string("/v1/records?") + query);
        EXPECT_EQ(range.header("Raftd-Count"), count) << query << range.body;
        EXPECT_EQ(std::to_string(std::ranges::count(range.body, '\n')), count) << query;
    }
}

TEST_F(GatewayReads, StreamsAreAbortedWhenGatewayIsPartitioned) {
    for (const bool has_members : {true, false}) {
        const std::array streams{open_event_stream(), open_event_stream({}, "from=1&count=9"),
                                 http.send_request("GET", "/v1/records?follow")};
        EXPECT_FALSE(run_until([&] { return response(streams[0]).is_finished(); }, seconds(40)))
            << "the log is only idle";
        for (uint64_t member = 1; member <= 3; ++member) {
            if (has_members) cluster.member(member).tail_code = proto::TailCode::unavailable;
            if (!has_members) cluster.disconnect(member);
        }
        for (const io::HttpId id : streams)
            EXPECT_TRUE(wait_for_response(id).aborted && !response(id).ended) << has_members;
        for (uint64_t member = 1; member <= 3; ++member) cluster.member(member).tail_code.reset();
    }
}

TEST_F(GatewayReads, AnEventSourceGetsNoErrorStatusForATemporaryFailure) {
    for (uint64_t member = 1; member <= 3; ++member) cluster.disconnect(member);
    const auto& stream = wait_for_response(open_event_stream());
    EXPECT_EQ(stream.status, 200);
    EXPECT_TRUE(stream.body.starts_with("retry: 1000\n: {")) << stream.body;
    EXPECT_EQ(get("/v1/records?follow").status, 503);
}

TEST_F(GatewayReads, ARejectedEventSourceKeepsItsStart) {
    settings.caller_streams_max = 1;
    start();
    const io::HttpId other = open_event_stream();
    cluster.run_for(seconds(1));
    const std::string rejected = wait_for_response(open_event_stream({}, "from=end&count=1")).body;
    ASSERT_NE(rejected.find("\nid: "), rejected.npos) << rejected;
    const std::string id = last_event_id(rejected);
    EXPECT_TRUE(id.starts_with("any-@" + std::to_string(raw(cluster.wall()) / 1000))) << id;
    EXPECT_FALSE(body_has(wait_for_response(open_event_stream(id, "from=end&count=1")), "\nid: "))
        << "the first ID stays in effect";
    http.disconnect(other);
    const io::HttpId resumed = open_event_stream(id, "from=end&count=1");
    ASSERT_TRUE(run_until([&] { return response(resumed).begun; }));
    EXPECT_EQ(response(resumed).status, 200);
    const uint64_t start_ms = std::stoull(id.substr(5));
    int tails_from_start = 0;
    for (uint64_t member = 1; member <= 3; ++member)
        for (const proto::TailOpen& tail : cluster.member(member).tail_requests)
            tails_from_start += tail.value == start_ms;
    EXPECT_GT(tails_from_start, 0);
}

TEST_F(GatewayReads, IdleStreamSendsHeartbeats) {
    const io::HttpId id = open_event_stream({}, "from=end");
    ASSERT_TRUE(run_until([&] { return response(id).begun; }));
    ASSERT_TRUE(run_until([&] { return response(id).body.ends_with("-4\n\n:\n\n"); }));
    EXPECT_FALSE(response(id).is_finished());
    const io::HttpId json = http.send_request("GET", "/v1/records?from=end&follow"),
                     lines = http.send_request("GET", "/v1/records?from=end&follow&format=lines");
    EXPECT_TRUE(run_until([&] { return response(json).body == "  "; }));
    EXPECT_EQ(response(lines).body, "") << "a heartbeat would become part of a record";
}

// A stalled reader must neither exhaust memory nor block other readers.
TEST_F(GatewayReads, StalledReaderDoesNotBlockOthers) {
    // The second reader is bounded, so it does not share the broadcast.
    for (const io::HttpId stalled : {open_event_stream(), open_event_stream({}, "from=first&count=100")}) {
        ASSERT_TRUE(run_until([&] { return response(stalled).begun; }));
        response(stalled).queued = 1 << 20;
        const size_t before = response(stalled).body.size();
        for (int i = 0; i < 5; ++i) post("/v1/records", "more");
        const std::string newest = "\"lsn\":" + std::to_string(cluster.log().records().size()) + ",";
        EXPECT_TRUE(body_has(get("/v1/records?last=1"), newest));
        EXPECT_EQ(response(stalled).body.size(), before);
        response(stalled).queued = 0;
        EXPECT_TRUE(run_until([&] { return body_has(response(stalled), newest); }));
    }
}

// The load on the members must not grow with the number of readers that follow the log.
TEST_F(GatewayReads, CaughtUpReadersShareOneTail) {
    const io::HttpId waiting = http.send_request("GET", "/v1/records?from=7&follow&format=lines");
    ASSERT_TRUE(run_until([&] { return response(waiting).begun; }));
    std::vector<io::HttpId> readers;
    for (int i = 0; i < 20; ++i) readers.push_back(open_event_stream());
    const io::HttpId plain = http.send_request("GET", "/v1/records?from=first&follow&format=lines");
    ASSERT_TRUE(run_until([&] { return body_has(response(readers.back()), "\"lsn\":4,"); }));
    const auto tails = [&] {
        return cluster.member(1).streams.size() + cluster.member(2).streams.size() + cluster.member(3).streams.size();
    };
    EXPECT_TRUE(run_until([&] { return tails() == 1; })) << tails();
    // Readers that take turns with their own tails would also leave a single tail for a moment.
    EXPECT_FALSE(run_until([&] { return tails() != 1; }, milliseconds(200))) << tails();
    for (const char* text : {"e", "f", "g"}) post("/v1/records", text);
    for (const io::HttpId reader : readers) {
        ASSERT_TRUE(run_until([&] { return body_has(response(reader), "\"lsn\":7,"); }));
        EXPECT_EQ(response(reader).body, response(readers.front()).body);
    }
    EXPECT_TRUE(run_until([&] { return response(plain).body == "a\nb\nc\nd\ne\nf\ng\n"; })) << response(plain).body;
    EXPECT_TRUE(run_until([&] { return response(waiting).body == "g\n"; })) << response(waiting).body;
    http.disconnect(waiting);
    for (const io::HttpId reader : readers) http.disconnect(reader);
    http.disconnect(plain);
    EXPECT_TRUE(run_until([&] { return tails() == 0; })) << "a tail remains open without readers";
}

TEST_F(GatewayReads, LaggingReaderMissesNoRecords) {
    const io::HttpId quick = http.send_request("GET", "/v1/records?from=first&follow&format=lines"),
                     slow = http.send_request("GET", "/v1/records?from=first&follow&format=lines");
    ASSERT_TRUE(run_until([&] { return response(slow).body == "a\nb\nc\nd\n"; }));
    response(slow).queued = 1 << 20;
    for (int i = 0; i < 60; ++i) post("/v1/records", std::string(50'000, static_cast<char>('a' + i % 26)));
    ASSERT_TRUE(run_until([&] { return response(quick).body.size() == 8 + 60 * 50'001; }));
    EXPECT_EQ(response(slow).body.size(), 8u);
    response(slow).queued = 0;
    EXPECT_TRUE(run_until([&] { return response(slow).body.size() == response(quick).body.size(); }));
    post("/v1/records", "last");
    EXPECT_TRUE(run_until([&] { return response(slow).body.ends_with("\nlast\n"); }));
    EXPECT_TRUE(response(slow).body == response(quick).body);
}

struct GatewayPacing : GatewayReads {
    static constexpr int kReaders = 200;
    static constexpr Duration kPacedInterval = milliseconds(20);  // for kReaders

    GatewayPacing() {
        for (int i = 0; i < kReaders; ++i)
            reader = http.send_request("GET", "/v1/records?from=first&follow&format=lines");
        EXPECT_TRUE(run_until([&] { return response(reader).body.ends_with("d\n"); }));
        http.on_send_body = [this](io::HttpId id) {
            cluster.advance_clock(send_time);
            deliveries += id == reader;
        };
    }
    /// Appends a record and returns the time from its acknowledgment to its delivery to the last reader.
    Duration measure_delivery() {
        const std::string text = std::to_string(cluster.now().ns);
        post("/v1/records", text);
        const Instant acknowledged_at = cluster.now();
        EXPECT_TRUE(run_until([&] { return response(reader).body.ends_with(text + "\n"); }));
        return cluster.now() - acknowledged_at;
    }
    /// Returns the longest delay that the gateway currently allows a member to add.
    uint32_t member_delay_ms() {
        uint32_t delay_ms = 0;
        for (const uint64_t id : {1u, 2u, 3u})
            if (const FakeMember& member = cluster.member(id); !member.streams.empty())
                delay_ms = std::max(delay_ms, member.tail_requests.back().max_lag_ms);
        return delay_ms;
    }

    io::HttpId reader{};
    Duration send_time{};
    int64_t deliveries = 0;
};

// Pacing must not delay a record just because the record closely follows another one.
TEST_F(GatewayPacing, LightLoadIsDeliveredImmediately) {
    for (int burst = 0; burst < 5; ++burst) {
        for (int i = 0; i < 4; ++i) EXPECT_LT(measure_delivery().ns, milliseconds(1).ns);
        cluster.run_for(kPacedInterval * 2);
        EXPECT_EQ(member_delay_ms(), 0u);
    }
}

// Unpaced deliveries would take the CPU from appenders. If sends are slow, they also limit a sequential appender
// to a rate that resembles a light load.
TEST_F(GatewayPacing, HeavyLoadIsPacedUntilItEnds) {
    cluster.latency = milliseconds(1);
    for (const Duration each_send : {Duration{}, microseconds(40)}) {
        send_time = each_send;
        for (int i = 0; i < 40; ++i) post("/v1/records", "x");
        deliveries = 0;
        const Instant end = cluster.now() + kPacedInterval * 10;
        while (cluster.now() < end) post("/v1/records", "x");
        EXPECT_LE(deliveries, 11);
        EXPECT_GE(deliveries, 5);
        EXPECT_EQ(member_delay_ms(), 20u);

        send_time = {};
        cluster.run_for(kPacedInterval * 10);
        for (int i = 0; i < 3; ++i) EXPECT_LT(measure_delivery().ns, milliseconds(3).ns);
        EXPECT_EQ(member_delay_ms(), 0u);
    }
}

TEST_F(GatewayReads, StopAbortsStreamsAndCompletesAppends) {
    const io::HttpId stream = open_event_stream();
    ASSERT_TRUE(run_until([&] { return response(stream).begun; }));
    cluster.member(1).holds_responses = true;
    const io::HttpId append = http.send_request("POST", "/v1/records", "last");
    ASSERT_TRUE(run_until([&] { return cluster.log().records().size() == 5; }));
    gateway->stop();
    EXPECT_TRUE(response(stream).aborted);
    EXPECT_FALSE(response(stream).ended) << "a normal end means that the result is complete";
    EXPECT_FALSE(gateway->is_stopped(cluster.now()));
    cluster.release(1);
    EXPECT_EQ(wait_for_response(append).status, 200);
    EXPECT_TRUE(gateway->is_stopped(cluster.now()));
}

TEST_F(GatewayReads, MapsParseErrorsToStatuses) {
    const auto status = [&](io::HttpParseError parse_error) {
        io::HttpRequest request;
        request.parse_error = parse_error;
        return wait_for_response(http.send_request(std::move(request))).status;
    };
    EXPECT_EQ(status(io::HttpParseError::headers_too_large), 431);
    EXPECT_EQ(status(io::HttpParseError::timed_out), 408);
    EXPECT_EQ(status(io::HttpParseError::malformed), 400);
}

// The load on the members must not grow with the number of watchers.
TEST_F(GatewayReads, WatchersShareOneStatusPoll) {
    std::vector<io::HttpId> watchers;
    for (int i = 0; i < 20; ++i) watchers.push_back(http.send_request("GET", "/v1/watch"));
    ASSERT_TRUE(run_until([&] { return body_has(response(watchers.back()), "event: status\n"); }));
    const uint32_t before = cluster.member(1).pings_and_status_requests();
    run_until([] { return false; }, seconds(10));
    EXPECT_LE(cluster.member(1).pings_and_status_requests() - before, 30u);
    EXPECT_GE(cluster.member(1).pings_and_status_requests() - before, 9u);
    for (io::HttpId id : watchers) http.disconnect(id);
    run_until([] { return false; }, seconds(5));
    const uint32_t after = cluster.member(1).pings_and_status_requests();
    run_until([] { return false; }, seconds(10));
    EXPECT_LE(cluster.member(1).pings_and_status_requests() - after, 10u);  // only the connections' keepalive pings
}

// The policy limits the harm if a record is ever interpreted as markup.
TEST_F(GatewayReads, DashboardHasStrictContentSecurityPolicy) {
    const auto& page = get("/");
    EXPECT_TRUE(page.body.starts_with("<!doctype html>"));
    EXPECT_TRUE(page.body.ends_with("</html>\n"));
    EXPECT_LT(page.body.size(), 128u << 10);
    EXPECT_EQ(page.header("Content-Type"), "text/html; charset=utf-8");
    const std::string policy = page.header("Content-Security-Policy");
    EXPECT_TRUE(policy.starts_with("default-src 'none'; script-src 'sha256-")) << policy;
    EXPECT_EQ(policy.find("unsafe"), std::string::npos) << policy;
}

TEST_F(GatewayReads, HungMemberDoesNotBlockStatus) {
    cluster.member(3).mute = true;
    const auto& status = get("/v1/status");
    EXPECT_EQ(status.status, 200);
    EXPECT_EQ(get("/healthz").body, "ok\n");
    EXPECT_TRUE(body_has(get("/metrics"), "raftgate_requests_total{method=\"GET\",path=\"/v1/status\"} 1\n"));
}

}  // namespace
}  // namespace raftd::gateway
