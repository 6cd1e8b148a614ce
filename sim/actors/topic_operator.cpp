#include "sim/actors/topic_operator.h"

#include <algorithm>

#include "base/kafka_numbers.h"
#include "client/partitions.h"

namespace raftd::sim {
namespace {

/// No other actor creates this topic.
constexpr char kSpareTopic[] = "w1";

uint64_t topics_max_of(const Cluster& cluster) {
    return cluster.node_options(cluster.count()).state_limits.topics.topics_max;
}

/// Rarely chooses the busiest topic, so that its records span many archives.
std::string choose_name(Random& random, uint32_t name_count) {
    return topic_name(random.between(random.chance(0.1) ? 1 : 2, name_count));
}

/// Adds the partition `name` and the earlier ones to `request`.
void request_partition(pb::Request& request, const std::string& name) {
    const auto [base, index] = partition_of(name);
    client::add_partition_names(request, base, static_cast<uint64_t>(index) + 1);
}

}  // namespace

TopicOperator::TopicOperator(SimContext& context, Cluster& cluster, uint32_t host, uint32_t name_count)
    : cluster_(cluster),
      client_(context.kernel, context.network, host),
      name_count_(name_count),
      has_spare_room_(topics_max_of(cluster) > name_count) {
    cluster.checker().topics.emplace(topics_max_of(cluster), cluster.genesis_feature_level());
}

void TopicOperator::start_operation(Schedule::Event& event) {
    if (sent_at_ && !client_.is_pending())
        if (const auto response = client_.take_response(); response && response->has_topics())
            check_response(response->topics());

    Random random(event.seed);
    // Only runs with sized disks erase here, because they have no rules and therefore no RuleOperator.
    const bool is_erasure = cluster_.has_sized_disks() && request_.has_delete_topics() && random.chance(0.5);
    request_.Clear();
    if (is_erasure) {
        event.description = "erase";
        request_.mutable_erase();
        return send_request();
    }

    // Appends create the other topics again at once, so this keeps the partitions as busy as those.
    if (const std::optional<std::string> name = find_uncreatable_name(); name && random.chance(0.7)) {
        event.description = "create the partition " + *name;
        request_partition(request_, *name);
        return send_request();
    }

    if (random.chance(0.4)) {
        const bool is_list = random.chance(0.3);
        if (is_list) request_.mutable_get_topics();
        event.description = is_list ? "list" : choose_creation(random);
        return send_request();
    }

    event.description = "delete";
    const TopicChecker& topics = *cluster_.checker().topics;
    for (uint64_t count = random.between(1, 2); count > 0; --count) {
        const std::string name = choose_name(random, name_count_);
        event.description += " " + name;
        request_.mutable_delete_topics()->add_topics()->set_id(raw(topics.find(name)));
    }
    const TopicId spare = topics.find(kSpareTopic);
    if (spare != kNoTopic) request_.mutable_delete_topics()->add_topics()->set_id(raw(spare));
    send_request();
    if (spare == kNoTopic && has_spare_room_) race_deletion();
}

/// Makes `request_` a creation, and returns its description.
std::string TopicOperator::choose_creation(Random& random) {
    if (cluster_.checker().topics->reserves_partition_names() && random.chance(0.3))
        return choose_forbidden_creation(random);

    const bool asks_for_partitions = random.chance(0.5);
    for (uint64_t count = random.between(1, 2); count > 0; --count) {
        const std::string name = choose_name(random, name_count_);
        if (asks_for_partitions)
            request_partition(request_, name);
        else
            request_.mutable_create_topics()->add_names(name);
    }
    return "create " + request_.create_topics().ShortDebugString();
}

/// Makes `request_` a creation that adds nothing, and returns its description.
std::string TopicOperator::choose_forbidden_creation(Random& random) {
    pb::CreateTopics& creation = *request_.mutable_create_topics();
    const auto add = [&](std::initializer_list<const char*> names, bool creates_partitions) {
        for (const char* name : names) creation.add_names(name);
        creation.set_creates_partitions(creates_partitions);
    };
    switch (random.below(6)) {
        case 0: add({"u1", "u1:1"}, false); break;
        case 1: add({"user:42"}, false); break;
        case 2: add({"u1:1"}, true); break;
        case 3: add({"t1", "t1:2"}, true); break;
        case 4: add({"t1", "t1:1", "t1:1:1"}, true); break;
        default: add({"u/1", "u/1:1"}, true); break;
    }
    creation.set_is_exclusive(random.chance(0.2));
    return "create " + creation.ShortDebugString();
}

/// Returns a missing name that only a request for partitions can create, if there is one.
std::optional<std::string> TopicOperator::find_uncreatable_name() const {
    const TopicChecker& topics = *cluster_.checker().topics;
    if (!has_spare_room_) return std::nullopt;
    for (uint32_t number = 1; number <= name_count_; ++number)
        if (topics.may_refuse_name(topic_name(number), cluster_.checker().commit_mark())) return topic_name(number);
    return std::nullopt;
}

/// Asks for the topics that `request_` deletes, as concurrent appends would. With the missing spare topic in the same
/// request, the leader proposes a creation whose other names may be new only by the time it is applied.
void TopicOperator::race_deletion() {
    const TopicChecker& topics = *cluster_.checker().topics;
    const auto look_up = [&](const std::string& name) {
        lookups_.push_back(client_.session().topics().look_up({}, Scope(name).as_partition(), true));
    };
    for (const pb::TopicInfo& deleted : request_.delete_topics().topics()) {
        if (deleted.id() == 0) continue;
        const std::string& name = topics.at(TopicId{deleted.id()}).name;
        if (base_name_of(name) != name || topics.find(name + ":1") != kNoTopic) look_up(name);
    }
    if (!lookups_.empty()) look_up(kSpareTopic);
}

void TopicOperator::send_request() {
    sent_at_ = cluster_.checker().commit_mark();
    lookups_.clear();
    client_.restart(cluster_.committed_addresses());
    client_.send(request_);
}

void TopicOperator::check_response(const pb::Topics& response) const {
    const TopicChecker& topics = *cluster_.checker().topics;
    // After the response to a deletion, the topics must be gone.
    for (const pb::TopicInfo& deleted : request_.delete_topics().topics())
        if (const TopicId id{deleted.id()}; id != kNoTopic) topics.check_missing(topics.at(id).name, id, *sent_at_);

    // Each topic in the response must be in a state that it had at some time during the request. An older state means
    // that the leader answered without confirming its leadership.
    for (const pb::TopicInfo& info : response.topics()) {
        const TopicChecker::Topic& topic = topics.at(TopicId{info.id()});
        const Position next{info.next_position()};
        const bool was_deleted = topic.deleted_at != Index{} && topic.deleted_at <= sent_at_->index;
        const bool is_next_in_range = topic.position_at(sent_at_->lsn_end) <= next && next <= topic.next_position();
        if (info.name() != topic.name || was_deleted || !is_next_in_range)
            fail_run("a response has a wrong or stale state of topic {} ({})", topic.name, info.id());
    }

    // A list must have every topic that existed throughout the request.
    for (uint32_t number = 1; request_.has_get_topics() && number <= name_count_; ++number) {
        const std::string name = topic_name(number);
        if (std::ranges::count(response.topics(), name, &pb::TopicInfo::name) == 0)
            topics.check_missing(name, kNoTopic, *sent_at_);
    }
}

}  // namespace raftd::sim
