// Two simulated processes that keep taking one producer name from each other, and send the same input. They lose and
// delay their own requests and responses, above all those of a reopen, which the faults of a run would rarely hit.
// A third process looks up their unknown outcomes again and again, like `raftctl append --resolve`.
// sim/checks/name_checker.h has the requirements.
#pragma once

#include <deque>
#include <memory>

#include "sim/actors/cluster.h"
#include "sim/actors/control_client.h"
#include "sim/checks/name_checker.h"

namespace raftd::sim {

/// The workload of NameRivals.
struct RivalLoad {
    bool resumes = false;                 // a session stops at its first failure, like `raftctl append --resume`
    Duration lifetime = seconds(2);       // the mean time until a session is killed
    Duration timeout = seconds(1);        // of each session
    double condition_share = 0;           // the fraction of appends that expect an LSN
    double atomic_share = 0;              // the fraction of appends with two batches
    std::optional<Duration> raise_after;  // when to raise the feature level
};

/// Runs the two processes from its construction until stop(), and reports everything they learn to a NameChecker.
class NameRivals : public SimActor {
public:
    /// Requires that no member of `cluster`, which has `options`, has started.
    NameRivals(SimContext& context, Cluster& cluster, const ClusterOptions& options, const RivalLoad& load);
    ~NameRivals() override;

    /// Kills both processes. Their delayed requests may still arrive.
    void stop();
    /// Checks the entries that were committed since the processes last had an outcome.
    void check_log() { checker_.catch_up(); }
    void fire(uint32_t kind, uint64_t data) override;

private:
    class Writer;
    enum Kind : uint32_t { raise_level, poll_lookup };

    void request_raise();
    void start_lookup();
    void finish_lookup(const client::LeaderResponse& response);

    Cluster& cluster_;
    RivalLoad load_;
    NameChecker checker_;
    Random random_;
    ControlClient operator_, resolver_;
    std::deque<NameChecker::Doubt> doubts_;
    NameChecker::Doubt* asked_ = nullptr;  // by `resolver_`
    std::vector<std::unique_ptr<Writer>> writers_;
};

}  // namespace raftd::sim
