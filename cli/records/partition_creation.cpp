// Creates partitioned topics with exclusive requests, which never change an existing topic. Only if such a request
// fails does it examine the topics one by one, and ask before it adds partitions. Read next: client/partitions.h.
#include "cli/records/partition_creation.h"

#include <algorithm>

#include "base/format.h"
#include "cli/records/topic_lookups.h"
#include "client/decode.h"
#include "client/operations.h"
#include "client/partitions.h"
#include "proto/control.pb.h"
#include "proto/requests.h"
#include "view/text.h"

namespace raftd::cli {
namespace {

/// What exists of a topic that is to get partitions.
struct ExistingPartitions {
    std::string name;
    std::vector<TopicInfo> partitions;  // up to the first missing one
    std::string leftover = {};          // if partition 0 is missing, the first existing one of those to create

    [[nodiscard]] bool would_grow(uint32_t count) const {
        return partitions.empty() ? !leftover.empty() : partitions.size() < count;
    }
};

/// Returns the first existing name from NAME:1 up to the last of `count` partitions, or an empty text.
Result<std::string> find_leftover(Client& client, const std::string& name, uint32_t count) {
    // The number and the encoding add up to 8 bytes to a name.
    const size_t group_size = kNameGroupBytesMax / (name.size() + 8);
    for (uint32_t index = 1; index < count;) {
        std::vector<std::string> group;
        for (; index < count && group.size() < group_size; ++index) group.push_back(partition_name(name, index));
        TRY(existing, find_existing_topics(client, group));
        for (const std::string& partition : group)
            if (existing.ids.contains(partition)) return partition;
    }
    return std::string();
}

Result<std::vector<ExistingPartitions>> find_existing_partitions(Client& client, std::span<const std::string> names,
                                                                 uint32_t count) {
    std::vector<ExistingPartitions> all;
    for (const std::string& name : names) {
        const pb::Request lookup = client::make_topic_lookup({name}, true);
        TRY(response, client::leader_of(client).call(lookup.SerializeAsString(), client::Authority::caller));
        ExistingPartitions found{name, client::decode_topics(response.message->topics())};
        if (found.partitions.empty()) {
            TRY(leftover, find_leftover(client, name, count));
            found.leftover = std::move(leftover);
        }
        all.push_back(std::move(found));
    }
    return all;
}

std::string describe_growth(const std::vector<ExistingPartitions>& topics, uint32_t count) {
    std::vector<std::string> grown, adopted, effects;
    bool ends_bare_name = false;
    for (const ExistingPartitions& topic : topics) {
        if (!topic.would_grow(count)) continue;
        if (topic.partitions.empty())
            adopted.push_back(topic.leftover);
        else
            grown.push_back(fmt::format("{} from {} to {}", topic.name, topic.partitions.size(), count));
        ends_bare_name |= topic.partitions.size() == 1;
    }

    if (!grown.empty())
        effects.push_back(fmt::format("raise the partitions of {}, so that Kafka producers move keys to others{}",
                                      format_short_list(grown),
                                      ends_bare_name ? ", and reads outside Kafka need NAME@0 or NAME@*" : ""));
    if (!adopted.empty())
        effects.push_back(fmt::format("turn the existing {}, and any later ones, into partitions of a new topic",
                                      format_short_list(adopted)));
    return fmt::format("{}", fmt::join(effects, ", and "));
}

/// Creates the topic `name`, unless another client has just created it with `count` partitions.
Result<std::vector<TopicInfo>> create_new_topic(Client& client, const std::string& name, uint32_t count) {
    auto partitions = client::create_partitioned_topics(client::leader_of(client), {&name, 1}, count);
    if (partitions || partitions.error().reason != Reason::topic_exists) return partitions;

    // Some of the partitions exist. If the code is `unknown`, a lost attempt of this call may have created them.
    const Error exists = partitions.error();
    partitions = client::find_partitions(client::leader_of(client), name);
    if (partitions && partitions->size() == count) {
        for (TopicInfo& partition : *partitions) partition.may_be_new = exists.code == Errc::unknown;
        return partitions;
    }
    if (exists.code == Errc::unknown) return exists;
    if (partitions) return wrap_error(exists, Errc::conflict, exists.message, "repeat the command");
    if (partitions.error().reason != Reason::no_topic) return partitions;

    // Partition 0 is missing, so the existing partitions are left over from an earlier topic.
    return wrap_error(
        exists, Errc::conflict, fmt::format("cannot create topic {}: {}", name, exists.message),
        fmt::format("choose another name, or delete the old partitions that raftctl topic list {}: shows", name));
}

/// Brings `topic` to `count` partitions, and returns them.
Result<std::vector<TopicInfo>> complete_topic(Client& client, const ExistingPartitions& topic, uint32_t count) {
    if (topic.would_grow(count)) return client.create_partitions(topic.name, count);
    if (topic.partitions.empty()) return create_new_topic(client, topic.name, count);
    if (topic.partitions.size() == count) return topic.partitions;
    return error(
        Errc::conflict, Reason::topic_exists,
        fmt::format("topic {} already exists with {}", topic.name, format_count(topic.partitions.size(), "partition")),
        "raftctl topic describe " + topic.name);
}

/// The partitions of the topics that a command has handled so far.
struct CreationProgress {
    std::vector<TopicInfo> partitions;

    /// Returns `failure` with the topics that the command has already created or extended.
    [[nodiscard]] Error explain(const Error& failure) const {
        std::vector<std::string_view> created;
        for (const TopicInfo& partition : partitions) {
            const std::string_view base = base_name_of(partition.name);
            if (partition.is_new && (created.empty() || base_name_of(created.back()) != base))
                created.emplace_back(partition.name);
        }
        if (created.empty()) return failure;
        return explain_failure(failure, fmt::format("created {}, but ", fmt::join(created, ", ")));
    }
};

}  // namespace

Result<std::string> preview_partition_creation(Client& client, std::span<const std::string> names, uint32_t count) {
    TRY(existing, find_existing_partitions(client, names, count));
    return describe_growth(existing, count);
}

Result<std::vector<TopicInfo>> create_with_partitions(Client& client, std::span<const std::string> names,
                                                      uint32_t count,
                                                      const std::function<Result<void>(const std::string&)>& ask) {
    CreationProgress progress;
    bool may_be_new = false;  // a lost attempt may have created the remaining names
    while (!names.empty()) {
        const auto group = names.first(std::min<size_t>(kTopicsPerCommandMax / count, names.size()));
        const auto created = client::create_partitioned_topics(client::leader_of(client), group, count);
        // A group fails as a whole, even if one of its topics merely exists.
        if (!created && !may_concern_one_topic(created.error())) return progress.explain(created.error());
        if (!created) {
            may_be_new = created.error().code == Errc::unknown;
            break;
        }
        progress.partitions.insert(progress.partitions.end(), created->begin(), created->end());
        names = names.subspan(group.size());
    }

    const auto existing = find_existing_partitions(client, names, count);
    if (!existing) return progress.explain(may_be_new ? proto::unknown_outcome(existing.error()) : existing.error());
    if (const std::string growth = describe_growth(*existing, count); !growth.empty())
        if (const Result<void> allowed = ask(growth); !allowed) return progress.explain(allowed.error());

    for (const ExistingPartitions& topic : *existing) {
        auto partitions = complete_topic(client, topic, count);
        if (!partitions) return progress.explain(partitions.error());
        for (TopicInfo& partition : *partitions) partition.may_be_new |= may_be_new && !partition.is_new;
        progress.partitions.insert(progress.partitions.end(), partitions->begin(), partitions->end());
    }
    return std::move(progress.partitions);
}

}  // namespace raftd::cli
