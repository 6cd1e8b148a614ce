// A simulated client that waits for erasures, as `raftctl trim --erase` does, and checks the leader's answers (P14):
// - After `done`, no member's disk has a covered record, whether dead or superseded.
// - In a healthy cluster, each erasure becomes `done` or names an obstacle that exists.
#pragma once

#include "sim/actors/control_client.h"
#include "sim/monitors/file_checker.h"

namespace raftd::sim {

/// Follows one erasure at a time. Throws Violation if the leader reports `done` too early.
class ErasureWaiter : public SimActor {
public:
    ErasureWaiter(SimContext& context, Cluster& cluster, const FileChecker& files, uint32_t host)
        : SimActor(context), cluster_(cluster), files_(files), client_(context.kernel, context.network, host) {}

    /// Abandons the current erasure, sends `request`, and repeats it with the ticket until the erasure is done.
    void start(const pb::EraseRequest& request);
    /// Stops sending requests.
    void stop() { ++generation_; }
    /// Returns an empty string if the erasure is done, or if it is blocked by obstacles that all exist, given that only
    /// the members `running` run. Otherwise describes the last answer.
    std::string find_problem(const std::set<uint32_t>& running) const;
    void fire(uint32_t kind, uint64_t generation) override;

private:
    void send();
    void check_done() const;
    bool exists(const pb::Erasure::Obstacle& obstacle, const std::set<uint32_t>& running) const;

    Cluster& cluster_;
    const FileChecker& files_;
    ControlClient client_;
    pb::EraseRequest request_;  // as given to start()
    pb::Erasure erasure_;       // the last answer
    uint64_t generation_ = 0;   // identifies the timer that is still valid
    Instant sent_at_{};
};

}  // namespace raftd::sim
