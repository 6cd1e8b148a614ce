#include "gateway/kafka/brokers.h"

#include "base/checksum.h"
#include "base/random.h"

namespace raftd::gateway::kafka {

Brokers::Brokers(const Registration& registration, std::string_view listener) : lease_(registration.lease()) {
    for (const pb::GatewayInfo& gateway : registration.table().gateways()) {
        const pb::KafkaListener* address = proto::find_listener(gateway, listener);
        if (address == nullptr || !proto::is_live_broker(gateway)) continue;
        brokers_.push_back(
            {static_cast<int32_t>(gateway.id()), address->host(), static_cast<int32_t>(address->port())});
        if (gateway.can_append()) leaders_.push_back(brokers_.back().id);
    }

    if (leaders_.empty()) std::ranges::transform(brokers_, std::back_inserter(leaders_), &Broker::id);
}

const Brokers::Broker* Brokers::find(uint64_t id) const {
    const auto found =
        std::ranges::find_if(brokers_, [id](const Broker& broker) { return std::cmp_equal(broker.id, id); });
    return found == brokers_.end() ? nullptr : &*found;
}

MetadataResponse::Partition Brokers::describe_partition(std::string_view topic, int32_t index,
                                                        uint32_t replication_factor) const {
    // Rendezvous hashing: the broker with the highest score for the partition wins.
    const uint64_t seed = checksum(as_bytes(topic), static_cast<uint64_t>(index));
    const int32_t leader =
        std::ranges::max(leaders_, {}, [seed](int32_t id) { return Random(seed + static_cast<uint64_t>(id)).next(); });

    MetadataResponse::Partition partition{ErrorCode::none, index, leader, {leader}};
    std::vector<int32_t>& replicas = partition.replicas;
    for (const uint64_t member : lease_.members())
        if (std::cmp_not_equal(member, leader) && replicas.size() < replication_factor)
            replicas.push_back(static_cast<int32_t>(member));
    for (int32_t unused = INT32_MAX; replicas.size() < replication_factor; --unused)
        if (find(static_cast<uint64_t>(unused)) == nullptr) replicas.push_back(unused);

    // Tools take a leader that is not in sync for a partition that is offline.
    for (const int32_t replica : replicas)
        if (replica == leader || std::ranges::count(lease_.lagging_members(), static_cast<uint64_t>(replica)) == 0)
            partition.in_sync_replicas.push_back(replica);
    return partition;
}

}  // namespace raftd::gateway::kafka
