// The state that all actors of a run share, and the base class of those actors.
#pragma once

#include <memory>
#include <string_view>

#include "sim/checks/coverage.h"
#include "sim/history/history.h"
#include "sim/world/network.h"

namespace raftd::sim {

/// Prints the output of --trace.
class Trace {
public:
    bool enabled = false;
    /// Prints one line with the virtual time, the source and the text to stdout. Does nothing unless
    /// `enabled`.
    void print(Instant at, std::string_view source, std::string_view text);
};

/// The state shared by all actors of a run: virtual time, the network, the trace, coverage and history.
struct SimContext {
    explicit SimContext(uint64_t seed) : kernel(seed), network(kernel, kernel.random.next()) {}
    SimContext(uint64_t seed, uint64_t network_seed) : kernel(seed), network(kernel, network_seed) {}

    Kernel kernel;
    SimNetwork network;
    Trace trace;
    Coverage coverage;
    std::unique_ptr<History> history;  // optional; must be set before any actor is created
};

/// Base class for the participants in a run. Registers the actor with the kernel for the object's lifetime
/// and provides access to the SimContext.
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
