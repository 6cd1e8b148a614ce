// Everything that a run with keys adds: native writers that race for keys and IDs, readers by key, the faults of the
// index, and the checks K1 to K6. With TLS, one writer and one reader are limited to some of the topics.
//
// Read next: key_requests.h (what the clients send), key_faults.h, and the lists of checks in sim/checks/key_checker.h,
// sim/checks/key_read.h and sim/monitors/run_checker.h. The HTTP clients are in sim/gateways/http_clients.cpp.
#pragma once

#include "sim/actors/control_client.h"
#include "sim/actors/key_faults.h"
#include "sim/actors/key_requests.h"
#include "sim/checks/client_oracle.h"

namespace raftd::sim {

/// Runs the clients from start() until stop().
class KeyWorkload : public SimActor {
public:
    /// Requires that `knobs` has keys, and that the cluster has a RetentionChecker that has seen no entry.
    KeyWorkload(SimContext& context, Cluster& cluster, ClientOracle& oracle, const Knobs& knobs);
    ~KeyWorkload() override;

    void start();
    /// Sends no more requests. In some runs, also makes keys/ unwritable until KeyFaults::heal() is called.
    void stop();
    /// Tries to commit an append with a true key condition and a new ID. Returns an empty string once that is
    /// committed, or if the feature level does not allow it. Otherwise returns the last obstacle.
    std::string probe();
    /// Reads several keys from `member`. Returns an empty string once all reads have succeeded.
    std::string read_from(uint32_t member);

    KeyFaults& faults() { return faults_; }
    KeyRequests& requests() { return requests_; }
    void fire(uint32_t kind, uint64_t data) override;

private:
    class Writer;
    class Reader;
    enum Kind : uint32_t { act, raise_level };

    void send_appends();
    void request_raise();

    Cluster& cluster_;
    const KeyLoad load_;
    Random random_;
    KeyChecker checker_;
    KeyRequests requests_;
    KeyFaults faults_;
    ControlClient operator_;
    std::vector<std::unique_ptr<Writer>> writers_;  // the first one is never limited
    std::vector<std::unique_ptr<Reader>> readers_;  // likewise
    bool is_running_ = false, has_probed_ = false;
    std::map<uint32_t, uint64_t> final_reads_;  // the number of successful ones, by member
};

}  // namespace raftd::sim
