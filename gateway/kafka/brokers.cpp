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

MetadataResponse::Partition Brokers::describe_partition(std::string_view topic, int32_t index) const {
    // Rendezvous hashing: the broker with the highest score for the partition wins.
    const uint64_t seed = checksum(as_bytes(topic), static_cast<uint64_t>(index));
    const int32_t leader =
        std::ranges::max(leaders_, {}, [seed](int32_t id) { return Random(seed + static_cast<uint64_t>(id)).next(); });
    MetadataResponse::Partition partition{ErrorCode::none, index, leader, {leader}};
    for (const uint64_t member : lease_.members())
        if (std::cmp_not_equal(member, leader)) partition.replicas.push_back(static_cast<int32_t>(member));
    for (const int32_t replica : partition.replicas)
        if (std::ranges::count(lease_.lagging_members(), static_cast<uint64_t>(replica)) == 0)
            partition.in_sync_replicas.push_back(replica);
    return partition;
}

}  // namespace raftd::gateway::kafka
