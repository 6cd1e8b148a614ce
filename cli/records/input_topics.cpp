#include "cli/records/input_topics.h"

#include <algorithm>
#include <tuple>
#include <utility>

#include "base/bare_name.h"
#include "base/format.h"
#include "base/record_metadata.h"
#include "base/topic.h"
#include "cli/records/topic_lookups.h"
#include "client/operations.h"
#include "proto/control.pb.h"

namespace raftd::cli {
namespace {

using NameGroups = std::vector<std::vector<std::string>>;

/// Divides `names` into groups that fit into one request each. The partitions of a topic stay together if possible,
/// because a new partition is valid only together with the earlier ones.
NameGroups split_into_requests(std::vector<std::string> names) {
    constexpr size_t kReservedForPartitionsBytes = 500;
    std::ranges::sort(names, {},
                      [](std::string_view name) { return std::tuple(base_name_of(name), name.size(), name); });

    NameGroups groups;
    size_t bytes = 0;
    for (std::string& name : names) {
        const bool continues_topic = !groups.empty() && base_name_of(groups.back().back()) == base_name_of(name);
        const size_t bytes_max = kNameGroupBytesMax - (continues_topic ? 0 : kReservedForPartitionsBytes);
        if (groups.empty() || bytes + name.size() + kNameOverheadBytes > bytes_max) {
            groups.emplace_back();
            bytes = 0;
        }
        bytes += name.size() + kNameOverheadBytes;
        groups.back().push_back(std::move(name));
    }
    return groups;
}

/// Fails if the new topics `names` exceed the room that `response` reports, if it does.
Result<void> check_room_for_topics(const pb::Topics& response, const std::vector<std::string>& names) {
    if (!response.has_free_topics()) return {};
    uint64_t name_bytes = 0;
    for (const std::string& name : names) name_bytes += name.size();
    if (names.size() <= response.free_topics() && name_bytes <= response.free_name_bytes()) return {};

    return error(Errc::conflict, Reason::topic_limit,
                 fmt::format("cannot create {} topics with {} bytes of names: this client has room for {} topics and "
                             "{} bytes",
                             names.size(), name_bytes, response.free_topics(), response.free_name_bytes()),
                 "raftctl topic delete NAME");
}

/// Fails as a creation of `names` would. Requires that all of them are new, or none.
Result<void> validate_creation(Client& client, const std::vector<std::string>& names) {
    bool is_first = true;
    for (const std::vector<std::string>& group : split_into_requests(names)) {
        pb::Request request;
        request.mutable_create_topics()->set_only_validates(true);
        for (const std::string& name : group) request.mutable_create_topics()->add_names(name);
        TRY(response, client::leader_of(client).call(request.SerializeAsString(), client::Authority::caller));

        // The leader has compared only the names of one request with the room.
        if (is_first) TRY_VOID(check_room_for_topics(response.message->topics(), names));
        is_first = false;
    }
    return {};
}

}  // namespace

Result<void> InputTopics::add(const view::DecodedRecord& record) {
    if (record.topic.empty()) return {};
    const std::string_view name = record.topic.substr(0, record.topic.find('@'));
    auto known = has_bare_key_.find(name);
    if (known == has_bare_key_.end()) known = has_bare_key_.emplace(name, false).first;

    if (!known->second && name == record.topic) {
        const std::optional<RecordMetadata> metadata = RecordMetadata::decode(record.metadata);
        known->second = metadata && metadata->key;
    }

    // No cluster can have more topics, and the names must not exhaust the memory.
    constexpr size_t kTopicsMax = 100'000;
    if (has_bare_key_.size() <= kTopicsMax) return {};
    return error(Errc::bad_input, Reason::too_large, fmt::format("the input has more than {} topics", kTopicsMax));
}

Result<void> InputTopics::check(Client& client) const {
    std::vector<std::string> names, old_names, new_names;
    for (const auto& [name, has_bare_key] : has_bare_key_) names.push_back(name);

    for (const std::vector<std::string>& group : split_into_requests(std::move(names))) {
        TRY(existing, find_existing_topics(client, group));
        for (const std::string& name : group) {
            if (has_bare_key_.at(name)) TRY_VOID(check_bare_name(Scope(name), existing.partitioned.contains(name)));
            (existing.ids.contains(name) ? old_names : new_names).push_back(name);
        }
    }

    TRY_VOID(validate_creation(client, new_names));
    // For an existing topic, this checks the permission to append.
    return validate_creation(client, old_names);
}

}  // namespace raftd::cli
