// Looks up and creates many topics with few requests, because each request takes a round trip to the leader.
//
// The functions block, with the timeout and the errors of Client::topic() for each request. Read next:
// cli/commands/topic.cpp and cli/commands/append.cpp.
#pragma once

#include <deque>
#include <functional>
#include <map>
#include <set>
#include <span>

#include "cli/cluster/connect.h"

namespace raftd::cli {

/// Members accept a request of 4 KiB from any client and with any settings. Each name in it has some overhead.
inline constexpr size_t kNameGroupBytesMax = 4000, kNameOverheadBytes = 4;

/// The result of find_existing_topics().
struct ExistingTopics {
    std::map<std::string, TopicId> ids;  // by name
    std::set<std::string> partitioned;   // the names of those that are partition 0 of several
    bool is_limited = false;             // the credential is limited to patterns; valid only if a topic was found
};
/// Looks up `names` in one request, and omits those that are missing. Requires at most kTopicsPerCommandMax names.
Result<ExistingTopics> find_existing_topics(Client& client, const std::vector<std::string>& names);

/// Returns those of `names` that exist, each followed by its partitions, even those behind a missing partition.
/// Requires at most kTopicsPerCommandMax names.
Result<std::vector<std::string>> find_with_partitions(Client& client, const std::vector<std::string>& names);

/// Passes the topics whose names start with `prefix` to `visit`, ordered by name, in pieces. All partitions of a
/// topic are in the same piece.
Result<void> visit_topics(Client& client, const std::string& prefix,
                          const std::function<void(const std::vector<TopicInfo>&)>& visit);

/// Returns true if one of the names in a request may have caused `failure`, so that the others can succeed without it.
bool may_concern_one_topic(const Error& failure);

/// The ID that each topic had when a command first used it. A name may end with `@0`.
class TopicIds {
public:
    TopicIds(const Context& context, ClusterConnection& connection) : context_(context), connection_(connection) {}

    /// Returns true if `name` is empty or has an ID.
    bool contains(std::string_view name) const { return name.empty() || ids_.contains(name); }
    void add(const std::string& name, TopicId id) { ids_[name] = id; }
    /// Announces the topics that the next calls of find() and create() will name, in order. Those calls then handle
    /// several of them in one request.
    void expect(std::deque<std::string> names) { expected_ = std::move(names); }
    /// Makes create() fail as soon as an expected topic cannot be created, instead of creating those before it.
    void require_all() { requires_all_ = true; }

    /// Returns the ID of the topic `name`, or kNoTopic for an empty name. Fails if the topic is missing.
    Result<TopicId> find(std::string_view name);
    /// Like find(), but creates a missing topic and prints a note. May also create the expected topics.
    Result<TopicId> create(std::string_view name);

private:
    std::vector<std::string> next_group(std::string_view first);

    const Context& context_;
    ClusterConnection& connection_;
    std::map<std::string, TopicId, std::less<>> ids_;
    std::deque<std::string> expected_;
    bool requires_all_ = false;
};

}  // namespace raftd::cli
