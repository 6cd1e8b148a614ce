#include "state/partition_names.h"

#include <string>

#include "base/bare_name.h"
#include "base/format.h"
#include "base/kafka_numbers.h"
#include "base/pattern.h"
#include "base/shell_quote.h"
#include "proto/control.pb.h"

namespace raftd::state {
namespace {

/// Returns true if `name` has the form of a partition, but cannot be one or follows a partition that is missing from
/// both `topics` and `added`.
bool is_false_partition(const TopicTable& topics, const std::set<std::string_view>& added, std::string_view name) {
    if (base_name_of(name) == name) return false;
    const auto [base, index] = partition_of(name);
    if (index == 0 || !can_have_partitions(base)) return true;

    const std::string previous = partition_name(base, static_cast<uint64_t>(index) - 1);
    return index > 1 && topics.find(previous) == nullptr && !added.contains(previous);
}

/// Returns the end of a hint that tells how to create `name` as a partition, or an empty text if it cannot be one.
std::string partitioning_hint(std::string_view name) {
    const auto [base, index] = partition_of(name);
    if (index == 0 || !can_have_partitions(base)) return {};
    // An older raftctl has the same option, but does not set `creates_partitions`.
    return fmt::format(
        "; for a partitioned topic, first run raftctl topic create {} --partitions N (version 0.7 or later), where N "
        "is at least {}",
        shell_quote(base), index + 1);
}

Error reserved_name_error(std::string_view name) {
    const std::string_view base = base_name_of(name);
    const char* separator = base.empty() || base.ends_with('/') ? "" : "/";
    return error(Errc::bad_input,
                 fmt::format("cannot create topic {}: names that end in :NUMBER are reserved for partitions", name),
                 fmt::format("choose a name such as {}{}{}{}", base, separator, name.substr(base.size() + 1),
                             partitioning_hint(name)));
}

Error false_partition_error(std::string_view created, std::string_view name) {
    return error(Errc::bad_input,
                 fmt::format("cannot create topic {}: the rules and grants for {} would include {}, which is not one "
                             "of its partitions",
                             created, base_name_of(name), name),
                 created == name ? "choose another name, for example without the colon" + partitioning_hint(name)
                                 : fmt::format("choose another name, or delete {}", name));
}

}  // namespace

Result<void> check_partitions_requested(const TopicTable& topics, const pb::CreateTopics& params,
                                        const std::set<std::string_view>& names) {
    if (params.creates_partitions()) {
        // If each partition is listed with the one before it, all are listed with partition 0.
        const std::set<std::string_view> listed(params.names().begin(), params.names().end());
        for (const std::string_view name : listed) {
            if (base_name_of(name) == name) continue;
            const auto [base, index] = partition_of(name);
            const bool is_partition = index != 0 && can_have_partitions(base);
            if (!is_partition || !listed.contains(partition_name(base, static_cast<uint64_t>(index) - 1)))
                return reserved_name_error(name);
        }

        // Taking over an existing topic changes a number of partitions too. An exclusive request has its own error.
        if (!params.keeps_partition_counts() || params.is_exclusive()) return {};
        for (const std::string_view added : names)
            if (!check_no_next_partition(topics, added))
                return error(Errc::denied,
                             fmt::format("cannot create topic {}: an existing topic would become its next partition, "
                                         "which needs the admin permission",
                                         added),
                             "choose another name, or use a credential with the admin permission");
        return {};
    }

    for (const std::string_view name : names) {
        if (base_name_of(name) != name) return reserved_name_error(name);
        // This is no `conflict`, because only `bad_input` makes a client retry the other names of a shared request.
        if (const std::string next = partition_name(name, 1); !check_no_next_partition(topics, name))
            return error(
                Errc::bad_input,
                fmt::format("cannot create topic {}: the existing topic {} would become its partition", name, next),
                fmt::format(
                    "choose another name, or delete {} and any later partitions; to keep them as partitions, run "
                    "raftctl topic create {} --partitions N, where N exceeds the highest of their numbers",
                    next, shell_quote(name)));
    }
    return {};
}

Result<void> check_no_next_partition(const TopicTable& topics, std::string_view name) {
    const auto [base, index] = partition_of(name);
    const std::string next = partition_name(base, static_cast<uint64_t>(index) + 1);
    if (topics.find(next) == nullptr) return {};
    return error(
        Errc::conflict, Reason::topic_exists, fmt::format("topic {} already exists", next),
        fmt::format("choose another name, or delete the old partitions that raftctl topic list {}: shows", base));
}

Result<void> check_no_false_partitions(const TopicTable& topics, const TopicRetention& retention,
                                       const std::set<std::string_view>& names) {
    const auto is_in_use = [&](std::string_view base) {
        const Result<Pattern> exact = Pattern::parse(base);
        return topics.find(base) != nullptr || names.contains(base) || (exact && retention.rules().contains(*exact));
    };

    std::set<std::string> prefixes;
    for (const std::string_view name : names) {
        if (is_false_partition(topics, names, name) && is_in_use(base_name_of(name)))
            return false_partition_error(name, name);
        prefixes.insert(std::string(name) + ":");
    }

    // The topics under `a:` include those under `a:b:`. Visiting them again for each such name would stall the member.
    std::string_view visited, existing;
    for (const std::string& prefix : prefixes) {
        if (!visited.empty() && prefix.starts_with(visited)) continue;
        visited = prefix;
        topics.visit(prefix, [&](const NamedTopic& topic) {
            if (existing.empty() && names.contains(base_name_of(topic.name)) &&
                is_false_partition(topics, names, topic.name))
                existing = topic.name;
        });
        if (!existing.empty()) return false_partition_error(base_name_of(existing), existing);
    }
    return {};
}

Result<void> check_rule_spares_other_topics(const TopicTable& topics, const TopicRetention& retention,
                                            const Pattern& pattern) {
    if (pattern.is_prefix() || retention.rules().contains(pattern)) return {};
    const std::string base(pattern.literal());
    uint64_t count = 0;
    while (can_have_partitions(base) && topics.find(partition_name(base, count)) != nullptr) ++count;

    std::string_view other;
    topics.visit(base + ":", [&](const NamedTopic& topic) {
        if (!other.empty() || topic.details.rule > pattern.specificity() || !pattern.covers(topic.name)) return;
        const auto index = static_cast<uint64_t>(partition_of(topic.name).second);
        if (index == 0 || index >= count) other = topic.name;
    });
    if (other.empty()) return {};
    return error(Errc::conflict,
                 fmt::format("cannot set a retention rule for {}: it would include {}, which is not one of its "
                             "partitions",
                             base, other),
                 fmt::format("first delete that topic, or give it a rule of its own; a rule for '{}:*' covers all such "
                             "topics, and any partitions",
                             base));
}

}  // namespace raftd::state
