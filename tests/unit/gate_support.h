// The gate over a cluster in memory, in virtual time.
#pragma once

#include <gtest/gtest.h>

#include "gate/gate.h"
#include "tests/support/fake_cluster.h"
#include "tests/support/fake_http.h"

namespace raftd::gate {

struct GateTest : ::testing::Test {
    using FakeMember = fakes::FakeMember;

    GateTest() { start(); }
    /// Another process, which knows nothing of the one before.
    void start() {
        GateOptions options;
        options.session.endpoints = cluster.addresses();
        options.session.timeout = seconds(5);
        options.settings = settings;
        options.log = &log;
        gate.reset();
        gate = std::make_unique<Gate>(cluster, cluster, http, options);
        cluster.attach(*gate);
        gate->end_turn(cluster.now());
    }
    bool run_until(const std::function<bool()>& done, Duration limit = seconds(60)) {
        const Instant end = cluster.now() + limit;
        while (!done()) {
            if (cluster.now() >= end) return false;
            while (http.ready()) gate->end_turn(cluster.now());
            if (!done()) cluster.turn(std::min(end, cluster.now() + milliseconds(50)));
        }
        return true;
    }
    fakes::FakeAnswer& answer(io::HttpId id) { return http.answers.at(id); }
    /// Its answer, whole.
    const fakes::FakeAnswer& whole(io::HttpId id) {
        EXPECT_TRUE(run_until([&] { return answer(id).over(); })) << "no answer";
        return answer(id);
    }
    const fakes::FakeAnswer& get(const std::string& target, io::HttpFields fields = {}) {
        return whole(http.ask("GET", target, {}, std::move(fields)));
    }
    const fakes::FakeAnswer& post(const std::string& target, const std::string& body) {
        return whole(http.ask("POST", target, body));
    }
    static bool has(const fakes::FakeAnswer& answer, const std::string& text) {
        return answer.body.find(text) != std::string::npos;
    }
    /// Opens a producer and returns its `key` parameter, starting with `&`.
    std::string open_producer(const std::string& query = "?name=job") {
        return "&key=" + post("/v1/producers" + query, "").value("key");
    }
    /// Sends the request in the `resolve` field of `response`.
    const fakes::FakeAnswer& resolve(const fakes::FakeAnswer& response) {
        const std::string request = response.value("resolve");
        const size_t space = request.find(' ');
        return whole(http.ask(request.substr(0, space), request.substr(space + 1)));
    }

    fakes::FakeCluster cluster{3};
    fakes::FakeHttp http;
    conf::GatewaySettings settings{.hosts = {"log.example.org"}};  // for the next start()
    struct Log final : LogSink {
        bool wants(LogLevel) const override { return true; }
        void write(LogLevel, std::string_view line) override { lines.emplace_back(line); }
        std::vector<std::string> lines;
    } log;
    std::unique_ptr<Gate> gate;
};

}  // namespace raftd::gate
