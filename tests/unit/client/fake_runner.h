// Runs a client against the in-memory cluster. All I/O happens inside the client's calls, in virtual time.
#pragma once

#include "client/runner.h"
#include "tests/support/fake_cluster.h"

namespace raftd::fakes {

class FakeRunner : public client::Runner {
public:
    explicit FakeRunner(FakeCluster& cluster) : cluster_(cluster) {}
    io::Network& network() override { return cluster_; }
    io::Clock& clock() override { return cluster_; }
    bool turn(io::Handler& handler, Instant until) override {
        cluster_.attach(handler);
        return cluster_.turn(until);
    }
    int wait_fd() override { return -1; }

private:
    FakeCluster& cluster_;
};

}  // namespace raftd::fakes
