// A simulated process that runs the real gateway::Gateway. It reaches the members through the simulated network, and
// its clients through a FakeHttp and a FakeStream.
#pragma once

#include "gateway/gateway.h"
#include "sim/actors/context.h"
#include "sim/gateways/fake_http.h"
#include "sim/gateways/fake_stream.h"

namespace raftd::sim {

/// One start of a gateway. Destroying the object kills the process.
class GatewayProcess : io::Handler, LogSink {
public:
    /// Starts a gateway on the network host `host`. Sets the log and the Kafka streams in `options`.
    GatewayProcess(SimContext& context, uint32_t host, gateway::GatewayOptions options)
        : machine(context.kernel, storage_, disk_, clock, context.network, host, options.session.seed) {
        options.log = this;
        if (options.kafka) options.kafka->streams = &streams;
        process.emplace(machine.io().network, machine.io().clock, http_, options);
        machine.set_handler(this);
        wake();
    }

    /// Schedules a turn. Call this after giving the gateway any input.
    void wake() { machine.io().clock.wake_at(machine.local_now()); }
    fakes::FakeHttp& http() { return http_; }
    uint64_t used(gateway::Resource resource) const { return process->quotas().used(resource); }

private:
    void handle(io::Event& event) override { process->handle(event); }
    void end_turn(Instant now) override {
        streams.poll();
        process->end_turn(now);
        if (http_.has_events()) machine.io().clock.wake_at(now + microseconds(200));  // paces request bodies
        if (after_turn) after_turn();
    }
    bool is_enabled(LogLevel) const override { return true; }
    void write(LogLevel, std::string_view line) override { (log += line) += '\n'; }

    SimStorage storage_;
    DiskModel disk_;
    fakes::FakeHttp http_;

public:
    ClockModel clock;
    Machine machine;
    fakes::FakeStream streams{[this] { wake(); }};
    std::string log;
    std::function<void()> after_turn;
    std::optional<gateway::Gateway> process;  // is destroyed before everything that it uses
};

}  // namespace raftd::sim
