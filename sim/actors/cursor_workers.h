// Simulated workers that claim tickets by moving one cursor forward with compare-and-set.
#pragma once

#include <deque>
#include <map>

#include "sim/actors/cluster.h"
#include "sim/actors/control_client.h"

namespace raftd::sim {

/// Runs workers that race for the same moves. Like an HTTP client, each worker obtains a precondition, waits, and then
/// sends its move, so that a leader change often falls between the two. Throws Violation if two workers win the same
/// move, if a move is lost, or if the winner's retry fails although the cursor has not moved since.
class CursorWorkers : public SimActor {
public:
    /// Starts `count` workers on the hosts from `first_host` on. They run until this object is destroyed.
    CursorWorkers(SimContext& context, const Cluster& cluster, uint32_t first_host, uint32_t count);

    void fire(uint32_t kind, uint64_t worker_number) override;

private:
    enum class Step : uint8_t { read, obtain_precondition, move, repeat_move };
    struct Worker {
        Worker(Kernel& kernel, SimNetwork& network, uint32_t host) : client(kernel, network, host) {}
        ControlClient client;
        Step step = Step::read;
        std::optional<Instant> sent_at;  // empty until the request of `step` is sent
        pb::Request move;
        uint64_t lsn_min = 0;        // earlier responses prove that the cursor has reached this LSN
        bool is_locked_out = false;  // a worker with another name has claimed the cursor, which nobody frees
    };

    Step on_response(uint64_t worker_number, const pb::Response& response);
    Step plan_move(Worker& worker, const pb::RetentionInfo& log);

    const Cluster& cluster_;
    Random random_;
    std::deque<Worker> workers_;
    std::map<uint64_t, uint64_t> winners_;  // the worker that moved the cursor away from each LSN
};

}  // namespace raftd::sim
