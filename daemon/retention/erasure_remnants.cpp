#include "daemon/retention/erasure_remnants.h"

#include <map>

#include "base/format.h"
#include "base/shell_quote.h"
#include "daemon/retention/erasure_obstacles.h"
#include "proto/erasure.h"

namespace raftd::daemon {
namespace {

// Compaction would remove these values too, but with them the history of every other key, so no hint advises it.
constexpr char kOldValuesHint[] =
    "such values remain until a trim or a limit removes them, together with all older records of the topic";

/// Returns the kind of remnant in the topic with this floor and policy, or nullptr if it has none.
const char* find_remnant_kind(const state::State& state, const state::TopicFloor& floor,
                              const state::TopicPolicy& policy) {
    if (floor.topic == kNoTopic || floor.lsn >= floor.end_lsn) return nullptr;
    if (!policy.is_compacted()) return floor.has_gaps ? proto::kObstacleCompactionOff : proto::kRemnantNotCompacted;
    if (!floor.has_gaps || !state.has_plan()) return nullptr;

    const state::PlanRow* row = state.cleaning().plan()->find(floor.topic);
    if (row != nullptr && row->sweep_before >= floor.end_lsn) return nullptr;
    // A Kafka client says "forever" with the largest signed value.
    return policy.tombstone_ms >= INT64_MAX ? proto::kRemnantTombstonesKept : proto::kRemnantTombstoneAge;
}

/// Says how to give `topic`, which keeps its tombstones forever, a tombstone age.
std::string format_tombstone_age_hint(const state::State& state, const state::NamedTopic& topic) {
    const state::NamedRule* rule = state.topic_retention().rule_of(topic);
    if (rule == nullptr || (rule->first.is_prefix() && topic.details.settings.tombstone_ms != 0))
        return "to remove the keys, lower the topic's delete.retention.ms";

    // The command replaces the entire rule, so it repeats the other limits.
    std::vector<std::string> command{"raftctl", "retention", "set", "--topic", rule->first.text(), "--compact"};
    if (const uint64_t age_ms = rule->second.age_ms; age_ms != 0)
        command.insert(command.end(), {"--age", fmt::format("{}ms", age_ms)});
    if (const uint64_t bytes = rule->second.bytes_max; bytes != 0)
        command.insert(command.end(), {"--bytes", fmt::format("{}B", bytes)});
    command.insert(command.end(), {"--tombstone-age", "1d"});
    return "to remove the keys, choose an age within which every reader catches up: " + shell_join(command);
}

void describe_remnant(const state::State& state, const state::NamedTopic& topic, std::string_view kind,
                      pb::Erasure::Obstacle& remnant) {
    remnant.set_kind(std::string(kind));
    remnant.set_subject(std::string(topic.name));
    if (kind == proto::kObstacleCompactionOff) {
        remnant.set_message(fmt::format(
            "topic {} is no longer compacted, so it keeps its superseded values, even after a tombstone", topic.name));
        remnant.set_hint(kOldValuesHint);
        return;
    }
    if (kind == proto::kRemnantNotCompacted) {
        remnant.set_message(
            fmt::format("topic {} is not compacted, so it keeps the values of any deleted keys", topic.name));
        remnant.set_hint(kOldValuesHint);
        return;
    }

    if (kind == proto::kRemnantTombstonesKept) {
        remnant.set_message(fmt::format("any deleted keys remain in topic {}, which keeps its tombstones", topic.name));
        remnant.set_hint(format_tombstone_age_hint(state, topic));
    } else {
        remnant.set_message(fmt::format("any deleted keys remain in topic {} until its tombstones expire", topic.name));
        remnant.set_hint(
            "the cluster removes them by itself; to avoid any delay, run raftctl trim --erase again now, and once more "
            "after the tombstone age");
    }

    if (state.feature_level() == state::kLastRecordLevel)
        remnant.set_hint(
            "the topic's last record stays in any case until you run raftctl feature raise; apart from that, " +
            remnant.hint());
}

void add_topic_remnants(const state::State& state, const pb::ErasureTicket& ticket, pb::Erasure& erasure) {
    std::map<std::string_view, std::vector<TopicId>> topics_by_kind;
    state.visit_floors([&](const state::TopicFloor& floor, const state::TopicPolicy& policy) {
        if (ticket.topic() != 0 && TopicId{ticket.topic()} != floor.topic) return;
        if (const char* kind = find_remnant_kind(state, floor, policy)) topics_by_kind[kind].push_back(floor.topic);
    });

    for (const auto& [kind, topics] : topics_by_kind) {
        // Most topics are not compacted, so one stands for all of them.
        const size_t named =
            std::min<size_t>(topics.size(), kind == proto::kRemnantNotCompacted ? 1 : kTopicObstaclesMax);
        for (size_t i = 0; i < named; ++i)
            describe_remnant(state, *state.topics().describe(topics[i]), kind, *erasure.add_remnants());
        if (named < topics.size())
            *erasure.mutable_remnants()->rbegin()->mutable_message() +=
                fmt::format("; the same applies to {} more", topics.size() - named);
    }
}

}  // namespace

void add_remnants(const state::State& state, const pb::ErasureTicket& ticket, pb::Erasure& erasure) {
    if (!ticket.omits_superseded()) add_topic_remnants(state, ticket, erasure);

    pb::Erasure::Obstacle& backups = *erasure.add_remnants();
    backups.set_kind(proto::kRemnantBackups);
    backups.set_message(
        "existing backups keep the erased records, and later backups may not restore any point before the erasure");
    backups.set_hint("replace the existing backups once you need none of their restore points");
}

}  // namespace raftd::daemon
