// Tracks which Kafka listeners of the cluster respond. Each of them is a broker to Kafka clients. Any broker can serve
// any partition, so gateways need not agree on this list. The checks run only when a request needs their result.
// Single-threaded.
#pragma once

#include <functional>
#include <string>
#include <vector>

#include "gateway/backend/gateway_monitor.h"

namespace raftd::gateway::kafka {

/// The Kafka listener of one gateway.
struct Broker {
    int32_t id = 0;  // the ID of the gateway's member, if it has one
    std::string host = {};
    uint16_t port = 0;
    bool is_self = false;
    bool operator==(const Broker&) const = default;
};

/// The I/O that Brokers needs.
struct BrokerOptions {
    Broker self = {};
    /// Returns the configured brokers in the order of cluster.toml. `self` is added at the end if it is missing.
    std::function<std::vector<Broker>()> list = {};
    /// Starts a health check of another broker.
    std::function<HealthCheck(const Broker&)> start_check = {};
};

/// Maintains the list of reachable brokers, and derives the partition leaders and the coordinator from that list.
class Brokers {
public:
    explicit Brokers(BrokerOptions options) : options_(std::move(options)), reachable_{options_.self} {}

    /// Returns true if the list was checked within `age_max`. Otherwise starts a check, which takes at most two
    /// seconds.
    bool refresh(Instant now, Duration age_max = milliseconds(250));
    /// Makes the next call to refresh() start a check.
    void invalidate() { checked_at_ = kDistantPast; }

    const Broker& self() const { return options_.self; }
    /// Returns the brokers that responded to their last check. The list always includes self().
    const std::vector<Broker>& reachable() const { return reachable_; }
    /// Returns the broker that coordinates all consumer groups.
    const Broker& coordinator() const { return reachable_.front(); }
    /// Returns the broker to which clients should send the requests for a partition. Kafka calls that broker the
    /// partition's leader; it is unrelated to the Raft leader. When a broker fails, only its own partitions move.
    const Broker& leader_of(std::string_view topic, uint64_t partition) const;

    /// Advances the checks. Call this in each turn. Returns the time of the next required call, or kNever.
    Instant run(Instant now);

private:
    struct Entry {
        Broker broker;
        bool is_up = true;
        HealthCheck check = {};  // set while a check is in flight
        Instant check_started_at{};
    };
    void start_checks(Instant now);

    const BrokerOptions options_;
    std::vector<Entry> entries_;
    std::vector<Broker> reachable_;
    Instant checked_at_ = kDistantPast;
    bool is_checking_ = false;
};

}  // namespace raftd::gateway::kafka
