// A simulated operator for topics.
#pragma once

#include "sim/actors/cluster.h"
#include "sim/actors/control_client.h"
#include "sim/actors/schedule.h"

namespace raftd::sim {

/// Creates, deletes and lists topics, and tries to create the names of partitions in every forbidden way. Throws
/// Violation if a response contradicts the committed log.
class TopicOperator {
public:
    /// Enables the cluster's TopicChecker. The operator uses `name_count` topic names.
    TopicOperator(SimContext& context, Cluster& cluster, uint32_t host, uint32_t name_count);

    /// Checks the response to the previous request, or abandons that request. Then sends a request chosen by the
    /// event's seed and describes it in `event.description`.
    void start_operation(Schedule::Event& event);

private:
    std::string choose_creation(Random& random);
    std::string choose_forbidden_creation(Random& random);
    std::optional<std::string> find_uncreatable_name() const;
    void race_deletion();
    void send_request();
    void check_response(const pb::Topics& response) const;

    Cluster& cluster_;
    ControlClient client_;
    uint32_t name_count_;
    bool has_spare_room_;  // for more topics than `name_count_`
    pb::Request request_;
    std::vector<std::shared_ptr<const client::TopicLookup>> lookups_;  // see race_deletion()
    std::optional<CommitMark> sent_at_;
};

}  // namespace raftd::sim
