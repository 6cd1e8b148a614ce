#include "client/partitions.h"

#include <algorithm>

#include "base/topic.h"
#include "proto/control.pb.h"

namespace raftd::client {

Result<void> check_partitioned_name(std::string_view name) {
    constexpr size_t kKafkaNameBytesMax = 249;
    TRY_VOID(check_topic_name(name));
    if (name.size() <= kKafkaNameBytesMax && name.find_first_of(":/") == name.npos) return {};
    return error(Errc::bad_input, "topic " + std::string(name) + " cannot have partitions",
                 "the name of a partitioned topic has up to 249 letters, digits and the characters . _ -");
}

void add_partition_names(pb::Request& request, std::string_view topic, uint64_t count) {
    for (uint64_t index = 0; index < count; ++index)
        request.mutable_create_topics()->add_names(partition_name(topic, index));
}

std::vector<TopicInfo> collect_partitions(const std::vector<TopicInfo>& topics, size_t index) {
    std::vector<TopicInfo> partitions{topics[index]};
    if (!check_partitioned_name(topics[index].name)) return partitions;

    while (partitions.size() < kTopicsPerCommandMax) {
        const std::string name = partition_name(topics[index].name, partitions.size());
        const auto found = std::ranges::lower_bound(topics, name, {}, &TopicInfo::name);
        if (found == topics.end() || found->name != name) break;
        partitions.push_back(*found);
    }
    return partitions;
}

}  // namespace raftd::client
