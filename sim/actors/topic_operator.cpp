#include "sim/actors/topic_operator.h"

#include <algorithm>

namespace raftd::sim {

TopicOperator::TopicOperator(SimContext& context, Cluster& cluster, uint32_t host, uint32_t name_count)
    : cluster_(cluster), client_(context.kernel, context.network, host), name_count_(name_count) {
    cluster.checker().topics.emplace(cluster.node_options(cluster.count()).state_limits.topics.topics_max);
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

    const bool is_deletion = random.chance(0.6), is_list = !is_deletion && random.chance(0.4);
    if (is_deletion)
        event.description = "delete";
    else
        event.description = is_list ? "list" : "create";
    if (is_list) request_.mutable_get_topics();

    for (uint64_t count = is_list ? 0 : random.between(1, 2); count > 0; --count) {
        // The busiest topic is rarely deleted, so that its records span many archives.
        const std::string name = topic_name(random.between(random.chance(0.1) ? 1 : 2, name_count_));
        event.description += " " + name;
        if (is_deletion)
            request_.mutable_delete_topics()->add_topics()->set_id(raw(cluster_.checker().topics->find(name)));
        else
            request_.mutable_create_topics()->add_names(name);
    }

    send_request();
}

void TopicOperator::send_request() {
    sent_at_ = cluster_.checker().commit_mark();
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
