#include "daemon/requests/append_conditions.h"

#include <algorithm>

namespace raftd::daemon {
namespace {

/// Returns the state of the draft's topic as the caller may know it, or std::nullopt if the leader does not know yet.
std::optional<TopicService::TopicEnd> find_topic_end(TopicService& topics, const Permissions& permissions,
                                                     const Draft& draft) {
    const auto end = topics.find_end(draft.header.topic, permissions, Permission::append);

    // A condition reveals only the topic's next position, which a reader can learn anyway.
    if (end && end->is_denied && !draft.has_records())
        return topics.find_end(draft.header.topic, permissions, Permission::read);
    return end;
}

uint64_t count_records(std::span<const Draft> drafts, TopicId topic) {
    uint64_t count = 0;
    for (const Draft& draft : drafts)
        if (draft.header.topic == topic) count += draft.header.record_count;
    return count;
}

}  // namespace

std::optional<AppendRefusal> assign_positions(TopicService& topics, const Permissions& permissions,
                                              std::span<Draft> drafts) {
    using proto::AppendCode;

    // A failed condition is reported only after all topics have been checked. The caller would otherwise keep repeating
    // an append that can never succeed.
    std::optional<AppendRefusal> missing_topic;
    std::optional<AppendRefusal> failed_condition;
    Index depends_on{};
    for (uint32_t number = 1; number <= drafts.size(); ++number) {
        Draft& draft = drafts[number - 1];
        const AppendRefusal denied{AppendCode::denied, 0, number};
        if (draft.header.topic == kNoTopic) {
            if (!has_permission(permissions, Permission::append)) return denied;
            continue;
        }

        const auto end = find_topic_end(topics, permissions, draft);
        if (!end) return AppendRefusal{AppendCode::retry};
        if (end->is_denied) return denied;
        depends_on = std::max(depends_on, end->depends_on);

        const Position next = end->next_position;
        const bool is_expected = draft.header.position == Position{} || draft.header.position == next;
        if (next == Position{} && !missing_topic) missing_topic = {AppendCode::no_topic, 0, number};
        if (!is_expected && !failed_condition) failed_condition = {AppendCode::condition_failed, raw(next), number};

        // The earlier drafts are not in the log yet, so the topic's end does not include them.
        draft.header.position = next + count_records(drafts.first(number - 1), draft.header.topic);
    }

    std::optional<AppendRefusal> refusal = missing_topic ? missing_topic : failed_condition;
    if (refusal) refusal->depends_on = depends_on;
    return refusal;
}

}  // namespace raftd::daemon
