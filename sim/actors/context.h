// What all parts of a run share: virtual time, the network, the trace, and what was reached.
#pragma once

#include <memory>
#include <string_view>

#include "sim/checks/coverage.h"
#include "sim/history/history.h"
#include "sim/world/network.h"

namespace raftd::sim {

/// Lines of a run, for --trace and failures; costs nothing when they aren't needed.
class Trace {
public:
    bool enabled = false;
    void print(Instant at, std::string_view source, std::string_view text);
};

struct SimContext {
    explicit SimContext(uint64_t seed) : kernel(seed), network(kernel, kernel.random.next()) {}
    SimContext(uint64_t seed, uint64_t network_seed) : kernel(seed), network(kernel, network_seed) {}

    Kernel kernel;
    SimNetwork network;
    Trace trace;
    Coverage coverage;
    std::unique_ptr<History> history;  // null: nobody wants it. To be set before anything acts
};

/// Something that acts in a run.
class SimActor : public Actor {
public:
    SimActor(const SimActor&) = delete;
    SimActor& operator=(const SimActor&) = delete;

protected:
    explicit SimActor(SimContext& context)
        : kernel_(context.kernel),
          network_(context.network),
          trace_(context.trace),
          coverage_(context.coverage),
          history_(context.history.get()),
          actor_(context.kernel.add_actor(this)) {}
    ~SimActor() override { kernel_.remove_actor(actor_); }

    Kernel& kernel_;
    SimNetwork& network_;
    Trace& trace_;
    Coverage& coverage_;
    History* const history_;  // may be null
    const uint32_t actor_;
};

}  // namespace raftd::sim
