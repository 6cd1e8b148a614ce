#include "state/partition_names.h"

#include <string>

#include "base/bare_name.h"
#include "base/format.h"
#include "base/kafka_numbers.h"
#include "base/pattern.h"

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

Error false_partition_error(std::string_view created, std::string_view name) {
    std::string hint = "choose another name, for example without the colon";
    // An import creates topics in the order of its records. `topic create --partitions` refuses what it has left.
    if (const auto [base, index] = partition_of(name); index != 0 && can_have_partitions(base))
        hint += fmt::format(
            "; for a partitioned topic, first pass {} and all its partitions, from {} on, to one "
            "raftctl topic create",
            base, partition_name(base, 1));
    return error(Errc::bad_input,
                 fmt::format("cannot create topic {}: the rules and grants for {} would include {}, which is not one "
                             "of its partitions",
                             created, base_name_of(name), name),
                 std::move(hint));
}

}  // namespace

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

}  // namespace raftd::state
