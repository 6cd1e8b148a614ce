#include "cli/records/topic_lookups.h"

#include <algorithm>
#include <set>

#include "base/kafka_numbers.h"
#include "client/decode.h"
#include "client/operations.h"
#include "client/partitions.h"
#include "proto/control.pb.h"

namespace raftd::cli {
namespace {

/// Returns a text that sorts after the names of all partitions of `name`, because `;` follows `:`.
std::string after_partitions(const std::string& name) { return name + ";"; }

}  // namespace

Result<ExistingTopics> find_existing_topics(Client& client, const std::vector<std::string>& names) {
    ExistingTopics existing;
    if (names.empty()) return existing;

    pb::Request request;
    for (const std::string& name : names) request.mutable_get_topics()->add_names(Scope(name).name());
    TRY(response, client::leader_of(client).call(request.SerializeAsString(), client::Authority::caller));
    const pb::Topics& found = response.message->topics();
    for (const pb::TopicInfo& topic : found.topics()) {
        existing.ids[topic.name()] = TopicId{topic.id()};
        if (topic.has_partitions()) existing.partitioned.insert(topic.name());
    }
    existing.is_limited = found.total() == 0;  // such a credential does not learn the number of topics
    return existing;
}

Result<std::vector<std::string>> find_with_partitions(Client& client, const std::vector<std::string>& names) {
    TRY(existing, find_existing_topics(client, names));
    std::map<std::string, std::map<int32_t, std::string>> partitions;  // by name and index
    std::set<std::string> prefixes;
    for (const std::string& name : names) prefixes.insert(name + ":");
    for (const auto& [name, id] : existing.ids) partitions[name][0] = name;

    // A page usually covers the partitions of many names. The next page skips ahead to those of the next name.
    client::TopicPage next{.prefix = prefixes.size() == 1 ? *prefixes.begin() : ""};
    for (auto prefix = prefixes.begin(); prefix != prefixes.end();) {
        next.after = std::max(next.after, *prefix);
        TRY(response, client::list_topics(client::leader_of(client), next));
        const pb::Topics& page = response.message->topics();
        for (const pb::TopicInfo& topic : page.topics()) {
            const auto [base, index] = partition_of(topic.name());
            if (base != topic.name() && prefixes.contains(base + ":")) partitions[base][index] = topic.name();
        }
        if (!page.more() || page.topics().empty()) break;

        next.after = page.topics().rbegin()->name();
        while (prefix != prefixes.end() && *prefix < next.after && !next.after.starts_with(*prefix)) ++prefix;
    }

    std::vector<std::string> found;
    for (const std::string& name : names)
        for (const auto& [index, partition] : partitions[name]) found.push_back(partition);
    return found;
}

Result<void> visit_topics(Client& client, const std::string& prefix,
                          const std::function<void(const std::vector<TopicInfo>&)>& visit) {
    std::vector<TopicInfo> piece;
    std::string open_until;  // a topic in `piece` may have partitions before this name
    TRY_VOID(client::for_each_topic(client::leader_of(client), prefix, [&](const pb::TopicInfo& info) {
        if (!piece.empty() && info.name() > open_until) visit(std::exchange(piece, {}));
        piece.push_back(client::decode_topic(info));
        if (info.has_partitions()) open_until = std::max(open_until, after_partitions(info.name()));
    }));

    if (!piece.empty()) visit(piece);
    return {};
}

bool may_concern_one_topic(const Error& failure) {
    if (failure.reason == Reason::topic_limit || failure.reason == Reason::topic_exists) return true;
    return failure.code == Errc::bad_input || failure.code == Errc::denied;
}

/// Returns `first` and as many of the following expected names without an ID as one request can have.
std::vector<std::string> TopicIds::next_group(std::string_view first) {
    std::vector<std::string> group{std::string(first)};
    std::set<std::string, std::less<>> names{Scope(group.front()).name()};
    for (size_t bytes = first.size() + kNameOverheadBytes; !expected_.empty(); expected_.pop_front()) {
        const std::string& text = expected_.front();
        if (contains(text) || std::ranges::count(group, text) != 0) continue;

        // Creating partition 1 changes what the bare name of its topic means, so it must wait for the earlier records.
        const std::string_view base = base_name_of(text);
        const bool adds_partition = text.ends_with(":1") && (names.contains(base) || ids_.contains(base));
        bytes += text.size() + kNameOverheadBytes;
        if (adds_partition || bytes > kNameGroupBytesMax || !names.insert(Scope(text).name()).second) break;
        group.push_back(text);
    }
    return group;
}

Result<TopicId> TopicIds::find(std::string_view name) {
    if (name.empty()) return kNoTopic;
    if (const auto known = ids_.find(name); known != ids_.end()) return known->second;

    const std::vector<std::string> group = next_group(name);
    const Result<ExistingTopics> existing = find_existing_topics(connection_.client, group);
    if (!existing && !may_concern_one_topic(existing.error())) return existing.error();

    // A missing topic is expected again, because it may have to be created.
    for (auto text = group.rbegin(); existing && text != group.rend(); ++text) {
        if (const auto found = existing->ids.find(Scope(*text).name()); found != existing->ids.end())
            add(*text, found->second);
        else
            expected_.push_front(*text);
    }
    if (contains(name)) return ids_.at(group.front());

    // A lookup of the name alone has the error for that name.
    TRY(topic, connection_.client.topic(name));
    add(group.front(), topic.id);
    return topic.id;
}

Result<TopicId> TopicIds::create(std::string_view name) {
    if (contains(name)) return find(name);

    // A creation is atomic, and a later name must not keep the records before it from being appended.
    const std::vector<std::string> group = next_group(name);
    std::vector<std::string> names = group;
    for (std::string& text : names) text = Scope(text).name();  // without any `@0`
    Result<std::vector<TopicInfo>> topics = connection_.client.create_topics(names);
    if (!topics && requires_all_) return topics.error();
    if (!topics && group.size() > 1 && may_concern_one_topic(topics.error())) {
        expected_.clear();
        return create(name);
    }
    if (!topics) return topics.error();

    for (size_t i = 0; i < group.size(); ++i) {
        const TopicInfo& topic = topics->at(i);
        add(group[i], topic.id);
        if (topic.is_new) print_note(context_, "created topic " + topic.name);
    }
    return topics->front().id;
}

}  // namespace raftd::cli
