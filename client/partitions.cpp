#include "client/partitions.h"

#include <algorithm>
#include <map>
#include <set>

#include "base/bare_name.h"
#include "base/kafka_numbers.h"
#include "base/shell_quote.h"
#include "client/batch.h"
#include "client/decode.h"
#include "client/operations.h"
#include "proto/control.pb.h"
#include "proto/requests.h"
#include "proto/serialize.h"

namespace raftd::client {
namespace {

/// Returns `failure`, the error of a lookup of `name`. If that topic is missing, the hint names the topics that may
/// have been its partitions.
Error with_separate_topics(Client& client, const std::string& name, Error failure) {
    if (failure.reason != Reason::no_topic) return failure;
    Result<std::vector<TopicInfo>> others = client.topics(name + ":");
    if (others) std::erase_if(*others, [&](const TopicInfo& topic) { return partition_of(topic.name).first != name; });
    if (!others || others->empty()) return failure;

    std::ranges::sort(*others, {}, [](const TopicInfo& topic) { return partition_of(topic.name).second; });
    failure.hint = "without partition 0, each topic must be deleted by its own name: " + others->front().name;
    if (others->size() > 1) failure.hint += " and " + std::to_string(others->size() - 1) + " more";
    return failure;
}

/// Returns the partitions of as many of the `NAME@*` in `texts` as one request finds, by NAME. The caller looks up the
/// others one by one, which also yields the error for each.
Result<std::map<std::string, std::vector<TopicInfo>>> find_many_partitions(Client& client,
                                                                           const std::vector<std::string>& texts) {
    std::set<std::string> names;
    for (const std::string& text : texts)
        if (const auto name = name_of_all_partitions(text); name && can_have_partitions(*name)) names.insert(*name);
    std::map<std::string, std::vector<TopicInfo>> found;
    if (names.size() < 2 || names.size() > kTopicsPerCommandMax) return found;

    const pb::Request request = make_topic_lookup({names.begin(), names.end()}, true);
    const auto response = leader_of(client).call(proto::serialize(request), Authority::caller);
    if (!response && response.error().code != Errc::denied && response.error().code != Errc::bad_input)
        return response.error();
    if (!response) return found;

    for (TopicInfo& topic : decode_topics(response->message->topics()))
        found[partition_of(topic.name).first].push_back(std::move(topic));
    return found;
}

/// Returns those of the topics `names` that exist.
Result<std::vector<TopicInfo>> find_existing(Leader& leader, const std::set<std::string>& names) {
    if (names.empty()) return std::vector<TopicInfo>();
    TRY(response, leader.call(proto::serialize(make_topic_lookup({names.begin(), names.end()})), Authority::program));
    return decode_topics(response.message->topics());
}

/// Returns the partition that follows the `deleted` ones for each `NAME@*` in `texts`, if it exists and NAME does not.
Result<std::vector<TopicInfo>> find_added_partitions(Leader& leader, const std::vector<std::string>& texts,
                                                     const std::vector<TopicInfo>& deleted) {
    std::set<std::string_view> deleted_names;
    for (const TopicInfo& topic : deleted) deleted_names.insert(topic.name);

    std::set<std::string> next_names;
    for (const std::string& text : texts) {
        const std::optional<std::string> name = name_of_all_partitions(text);
        if (!name || !can_have_partitions(*name)) continue;
        uint64_t next = 1;
        while (deleted_names.contains(partition_name(*name, next))) ++next;
        if (next < kTopicsPerCommandMax) next_names.insert(partition_name(*name, next));
    }
    TRY(added, find_existing(leader, next_names));

    // This lookup comes second, so that a partition of a newer topic is never seen without its partition 0.
    std::set<std::string> base_names;
    for (const TopicInfo& topic : added) base_names.emplace(base_name_of(topic.name));
    TRY(recreated, find_existing(leader, base_names));
    for (const TopicInfo& base : recreated)
        std::erase_if(added, [&](const TopicInfo& topic) { return base_name_of(topic.name) == base.name; });
    return added;
}

}  // namespace

Result<void> check_partitioned_name(std::string_view name) {
    TRY_VOID(check_topic_name(name));
    if (can_have_partitions(name)) return {};
    return error(Errc::bad_input, "topic " + std::string(name) + " cannot have partitions",
                 "the name of a partitioned topic has up to 249 letters, digits and the characters . _ -");
}

void add_partition_names(pb::Request& request, std::string_view topic, uint64_t count) {
    for (uint64_t index = 0; index < count; ++index)
        request.mutable_create_topics()->add_names(partition_name(topic, index));
    request.mutable_create_topics()->set_creates_partitions(true);
}

Result<LeaderResponse> request_partitions(Leader& leader, const std::string& name, uint64_t count) {
    TRY_VOID(check_partitioned_name(name));
    if (count == 0 || count > kTopicsPerCommandMax)
        return error(Errc::bad_input, "a topic has 1 to " + std::to_string(kTopicsPerCommandMax) + " partitions");

    // The topic would end up with more partitions than the caller expects.
    const std::string next = partition_name(name, count);
    TRY(found, leader.call(proto::serialize(make_topic_lookup({next})), Authority::caller));
    if (count < kTopicsPerCommandMax && !found.message->topics().topics().empty())
        return error(
            Errc::conflict, Reason::topic_exists,
            "cannot limit topic " + name + " to " + std::to_string(count) + " partitions: " + next + " already exists",
            "ask for more partitions, and see the existing ones with raftctl topic list " + shell_quote(name + ":"));

    pb::Request request;
    add_partition_names(request, name, count);
    TRY(response, leader.call(proto::serialize(request), Authority::caller));
    if (static_cast<uint64_t>(response.message->topics().topics_size()) != count) return no_topic_error(name);
    for (const pb::TopicInfo& topic : response.message->topics().topics())
        leader.borrow_session().topics().remember(topic.name(), TopicId{topic.id()});
    return response;
}

Result<std::vector<TopicInfo>> select_topics(Client& client, const std::vector<std::string>& names) {
    std::vector<std::string> singles = names;
    std::erase_if(singles, [](const std::string& text) { return name_of_all_partitions(text).has_value(); });
    TRY(topics, find_topics(leader_of(client), singles, false));
    for (size_t i = 0; i < singles.size(); ++i) TRY_VOID(check_bare_name(singles[i], topics[i].has_partitions));

    TRY(known, find_many_partitions(client, names));
    for (const std::string& text : names) {
        const std::optional<std::string> name = name_of_all_partitions(text);
        if (!name) continue;
        TRY_VOID(check_partitioned_name(*name));

        // A topic behind a missing partition, such as `user:42`, is a topic of its own, even if `user` is missing too.
        const Result<std::vector<TopicInfo>> partitions =
            known.contains(*name) ? known.at(*name) : find_partitions(leader_of(client), *name);
        if (!partitions) return with_separate_topics(client, *name, partitions.error());
        topics.insert(topics.end(), partitions->begin(), partitions->end());
    }

    std::set<TopicId> seen;
    std::erase_if(topics, [&](const TopicInfo& topic) { return !seen.insert(topic.id).second; });
    return topics;
}

Result<std::vector<TopicInfo>> delete_selected_topics(Leader& leader, const std::vector<std::string>& names,
                                                      std::vector<TopicInfo> topics) {
    TRY(deleted, delete_topics(leader, names, std::move(topics)));
    while (true) {
        Result<std::vector<TopicInfo>> added = find_added_partitions(leader, names, deleted);
        if (added) added = delete_topics(leader, {}, std::move(*added));
        if (!added) return proto::unknown_outcome(added.error());
        if (added->empty()) return deleted;
        deleted.insert(deleted.end(), added->begin(), added->end());
    }
}

Result<void> check_keyed_topics(Client& client, const EncodedBatch& batch) {
    std::vector<Scope> scopes{scope_of_append(batch.topic, batch.has_keys)};
    for (const AtomicTopic& topic : batch.topics) scopes.push_back(scope_of_append(topic.name, topic.has_keys));

    for (const Scope& scope : scopes) {
        if (!is_bare_name(scope)) continue;
        const Result<TopicInfo> found = find_topic(client, scope);
        if (!found && found.error().reason != Reason::no_topic) return found.error();
    }
    return {};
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
