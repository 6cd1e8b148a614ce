// A test fixture that runs the gateway against an in-memory cluster in virtual time.
#pragma once

#include <gtest/gtest.h>

#include "gateway/gateway.h"
#include "sim/gateways/fake_http.h"
#include "tests/support/fake_cluster.h"

namespace raftd::gateway {

struct GatewayTest : ::testing::Test {
    using FakeMember = fakes::FakeMember;

    GatewayTest() { start(); }
    /// Starts a new gateway, which shares no state with the previous gateway.
    void start() {
        GatewayOptions options;
        options.session.endpoints = cluster.addresses();
        options.session.timeout = seconds(5);
        options.settings = settings;
        options.log = &log;
        options.has_background_polls = has_background_polls;
        gateway.reset();
        gateway = std::make_unique<Gateway>(cluster, cluster, http, options);
        cluster.attach(*gateway);
        gateway->end_turn(cluster.now());
    }
    bool run_until(const std::function<bool()>& done, Duration limit = seconds(60)) {
        const Instant end = cluster.now() + limit;
        while (!done()) {
            if (cluster.now() >= end) return false;
            while (http.has_events()) gateway->end_turn(cluster.now());
            if (!done()) cluster.turn(std::min(end, cluster.now() + milliseconds(50)));
        }
        return true;
    }
    fakes::FakeResponse& response(io::HttpId id) { return http.responses.at(id); }
    /// Runs until the response to request `id` is complete, and returns the response.
    const fakes::FakeResponse& wait_for_response(io::HttpId id) {
        EXPECT_TRUE(run_until([&] { return response(id).is_finished(); })) << "no response";
        return response(id);
    }
    const fakes::FakeResponse& get(const std::string& target, io::HttpHeaders fields = {}) {
        return wait_for_response(http.send_request("GET", target, {}, std::move(fields)));
    }
    const fakes::FakeResponse& post(const std::string& target, const std::string& body) {
        return wait_for_response(http.send_request("POST", target, body));
    }
    static bool body_has(const fakes::FakeResponse& reply, const std::string& text) {
        return reply.body.find(text) != std::string::npos;
    }
    /// Opens a producer and returns its `key` parameter, starting with `&`.
    std::string open_producer(const std::string& query = "?name=job") {
        return "&key=" + post("/v1/producers" + query, "").value("key");
    }
    /// Sends the request in the `resolve` field of `reply`.
    const fakes::FakeResponse& resolve(const fakes::FakeResponse& reply) {
        const std::string request = reply.value("resolve");
        const size_t space = request.find(' ');
        return wait_for_response(http.send_request(request.substr(0, space), request.substr(space + 1)));
    }

    fakes::FakeCluster cluster{3};
    fakes::FakeHttp http;
    conf::GatewaySettings settings{.hosts = {"log.example.org"}};  // for the next start()
    bool has_background_polls = false;                             // for the next start()
    struct CapturingLog final : LogSink {
        bool is_enabled(LogLevel) const override { return true; }
        void write(LogLevel, std::string_view line) override { lines.emplace_back(line); }
        std::vector<std::string> lines;
    } log;
    std::unique_ptr<Gateway> gateway;
};

}  // namespace raftd::gateway
