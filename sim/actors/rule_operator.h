// A simulated operator for retention per topic.
#pragma once

#include "sim/actors/cluster.h"
#include "sim/actors/control_client.h"
#include "sim/actors/schedule.h"

namespace raftd::sim {

/// Sets and removes overlapping rules, changes settings, trims topics and requests erasure, one request at a
/// time. Throws Violation if a response contradicts the committed log.
class RuleOperator {
public:
    /// No age limit that can be reached during a run is higher than this.
    static constexpr uint64_t kShortAgeMaxMs = 30'000;
    /// The same for tombstone times and lags.
    static constexpr uint64_t kShortWaitMaxMs = 4000;

    /// The operator uses `name_count` topic names, and compacts topics only if `compacts` is true. Requires a cluster
    /// with a RetentionChecker.
    RuleOperator(SimContext& context, Cluster& cluster, uint32_t host, uint32_t name_count, bool compacts)
        : cluster_(cluster),
          client_(context.kernel, context.network, host),
          name_count_(name_count),
          compacts_(compacts) {}

    /// If set, takes over the requests for erasure.
    std::function<void(const pb::EraseRequest&)> on_erasure;

    /// Checks the response to the previous request, or abandons that request. Then sends a request chosen by the
    /// event's seed and describes it in `event.description`.
    void start_operation(Schedule::Event& event);

private:
    std::string change_rule(Random& random);
    std::string change_settings(Random& random);
    std::string trim_topic(Random& random);
    std::string request_erasure(Random& random);
    void check_response(const pb::Response& response) const;

    Cluster& cluster_;
    ControlClient client_;
    uint32_t name_count_;
    bool compacts_;
    pb::Request request_;
    std::optional<CommitMark> sent_at_;
    std::vector<std::string> patterns_;  // identifies the rules that probably exist
};

}  // namespace raftd::sim
