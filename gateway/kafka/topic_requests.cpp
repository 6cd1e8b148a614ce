// The requests that describe the cluster and its topics: Metadata, DescribeCluster, DescribeLogDirs and DescribeAcls.
// The partitions of the Kafka topic `t` are the raftd topics t, t:1, t:2 and so on, up to the first name that does not
// exist.
#include "base/format.h"
#include "client/partitions.h"
#include "gateway/kafka/brokers.h"
#include "gateway/kafka/task.h"

namespace raftd::gateway::kafka {
namespace {

/// What a Metadata response says about a topic.
struct TopicSummary {
    ErrorCode error = ErrorCode::none;
    size_t partitions = 0;
    uint32_t replication_factor = 0;  // as stored
};
using TopicSummaries = std::map<std::string, TopicSummary>;

/// Returns a Metadata response without topics. If there are no brokers, closes the connection and returns std::nullopt.
std::optional<MetadataResponse> describe_cluster(Exchange& exchange, const Brokers& brokers, bool wants_operations) {
    if (brokers.all().empty()) {
        exchange.disconnect(
            "kafka_unavailable",
            fmt::format("no broker has the listener {}; a standalone gateway is a broker only if it has a broker_id",
                        exchange.origin.listener));
        return std::nullopt;
    }

    const Brokers::Broker* self = brokers.find(exchange.backend.registration.id());
    MetadataResponse response{brokers.all(), to_hex(*exchange.backend.session.pool().cluster()),
                              (self != nullptr ? *self : brokers.all().front()).id};
    if (wants_operations)
        response.cluster_operations =
            exchange.authorized(kMayCreate | kMayDescribe | kMayDescribeConfigs | kMayWriteIdempotently);
    return response;
}

void send_metadata(Exchange& exchange, const MetadataRequest& request, const TopicSummaries& topics) {
    const Brokers brokers(exchange.backend.registration, exchange.origin.listener);
    std::optional<MetadataResponse> cluster = describe_cluster(exchange, brokers, request.wants_cluster_operations);
    if (!cluster) return;

    MetadataResponse& response = *cluster;
    for (const auto& [name, topic] : topics) {
        response.topics.push_back({topic.error, name, name == kAllTopic});
        if (request.wants_topic_operations)
            response.topics.back().operations = exchange.authorized(~kMayWriteIdempotently, name);
        const uint32_t factor = replication_factor_of(topic.replication_factor, exchange.backend.registration.lease());
        for (size_t index = 0; index < topic.partitions; ++index)
            response.topics.back().partitions.push_back(
                brokers.describe_partition(name, static_cast<int32_t>(index), factor));
    }
    exchange.respond(std::move(response));
}

struct ListedPartition {
    uint64_t bytes = 0;  // approximate
    uint32_t replication_factor = 0;
};
using ListedTopics = std::map<std::string, std::vector<ListedPartition>>;

/// Returns all Kafka topics but kAllTopic, with which a subscription to a pattern would deliver each record twice.
Result<ListedTopics> list_all_topics(Task& task) {
    std::map<PartitionId, ListedPartition> partitions;
    TRY_VOID(client::for_each_topic(task, {}, [&](const pb::TopicInfo& info) {
        if (auto partition = split_partition_name(info.name()))
            partitions[std::move(*partition)] = {info.bytes(), info.replication_factor()};
    }));

    // A Kafka topic has the partitions from 0 up to the first missing one. Any later partitions are left out.
    ListedTopics topics;
    for (; !partitions.empty(); partitions.erase(partitions.begin())) {
        const auto& [name, index] = partitions.begin()->first;
        const auto topic = index == 0 ? topics.try_emplace(name).first : topics.find(name);
        if (topic != topics.end() && std::ssize(topic->second) == index)
            topic->second.push_back(partitions.begin()->second);
    }
    return topics;
}

Result<void> describe_all_topics(Task& task, TopicSummaries& topics) {
    TRY(listed, list_all_topics(task));
    for (const auto& [name, partitions] : listed)
        topics[name] = {ErrorCode::none, partitions.size(), partitions[0].replication_factor};
    return {};
}

/// Looks up the topics that have no error yet, and creates the missing ones if that is wanted and permitted.
Result<void> describe_topics(Task& task, TopicSummaries& topics, bool may_create) {
    const Exchange& exchange = task.exchange;
    std::set<std::string> names{std::string(kAllTopic)};  // so that only a gateway with a leader responds
    for (const auto& [name, topic] : topics)
        if (topic.error == ErrorCode::none) names.insert(name);
    TRY(listing, task.look_up(std::move(names)));

    const uint64_t count = exchange.backend.settings.kafka_partitions;
    pb::Request creation;
    for (auto& [name, topic] : topics) {
        if (topic.error != ErrorCode::none) continue;
        if (const auto found = listing.topics.find(name); found != listing.topics.end())
            topic = {ErrorCode::none, found->second.size(), found->second[0].replication_factor};
        else if (!may_create || !exchange.backend.settings.kafka_auto_create_topics ||
                 !exchange.may(Permission::append, name))
            topic.error = ErrorCode::unknown_topic_or_partition;
        else if (static_cast<uint64_t>(creation.create_topics().names_size()) + count <= kTopicsPerCommandMax)
            client::add_partition_names(creation, name, count);
        else
            topic.error = ErrorCode::leader_not_available;  // the client's retry creates the topic
    }
    if (!creation.has_create_topics()) return {};

    // A denial means that another client has just created a topic with fewer partitions.
    creation.mutable_create_topics()->set_keeps_partition_counts(true);
    const QueryResult created = task.query(exchange.on_behalf(creation));
    if (!created && created.error().code != Errc::denied) return created.error();
    return describe_topics(task, topics, false);
}

void serve_metadata(const MetadataRequest& request, bool is_list, Task& task) {
    Exchange& exchange = task.exchange;
    TopicSummaries topics;
    for (const std::string& name : request.topics.value_or(std::vector<std::string>())) {
        ErrorCode& error = topics[name].error;
        if (!is_valid_topic_name(name)) error = ErrorCode::invalid_topic;
        if (!exchange.may(Permission::describe, name)) error = ErrorCode::topic_authorization_failed;
    }

    const auto found =
        is_list ? describe_all_topics(task, topics) : describe_topics(task, topics, request.allows_creation);
    if (found) return send_metadata(exchange, request, topics);

    // A gateway that cannot reach the leader closes the connection, so that the client tries another broker.
    const auto [code, message] = admin_failure(found.error());
    if (code == ErrorCode::request_timed_out) return exchange.disconnect("kafka_unavailable", found.error().message);
    exchange.log_rejection("kafka_topic", *message);
    for (auto& [name, topic] : topics)
        if (topic.error == ErrorCode::none && topic.partitions == 0) topic.error = code;
    send_metadata(exchange, request, topics);
}

Result<ListedTopics> list_named_topics(Task& task, std::set<std::string> names) {
    names.erase(std::string(kAllTopic));
    TRY(listing, task.look_up(std::move(names)));
    ListedTopics listed;
    for (const auto& [name, partitions] : listing.topics)
        for (const TopicListing::Partition& partition : partitions) listed[name].push_back({partition.bytes});
    return listed;
}

void serve_log_dirs(const DescribeLogDirsRequest& request, Task& task) {
    const auto listed = request.topics ? list_named_topics(task, topic_names(*request.topics)) : list_all_topics(task);
    // The response has no error code that makes clients retry.
    if (!listed) return task.exchange.disconnect("kafka_unavailable", listed.error().message);

    std::map<std::string, std::set<int32_t>> wanted;
    for (const auto& [name, partitions] : request.topics.value_or(std::vector<PerTopic<int32_t>>()))
        wanted[name].insert(partitions.begin(), partitions.end());

    LogDir directory{"/raftd"};  // every member stores all partitions, and not in separate files
    for (const auto& [name, partitions] : *listed) {
        directory.topics.push_back({name});
        for (int32_t index = 0; const ListedPartition& partition : partitions) {
            if (!request.topics || wanted[name].contains(index))
                directory.topics.back().partitions.push_back({index, static_cast<int64_t>(partition.bytes)});
            ++index;
        }
    }

    DescribeLogDirsResponse response;
    response.results.push_back(std::move(directory));
    task.exchange.respond(std::move(response));
}

bool may_list_topics(const Exchange& exchange) {
    return exchange.may(exchange.client.permissions.is_limited() ? Permission::describe : Permission::read,
                        Subject::some());
}

}  // namespace

void handle_metadata(Exchange& exchange, MetadataRequest request) {
    const bool names_none = !request.topics || (exchange.header.version == 0 && request.topics->empty());
    const bool is_list = names_none && may_list_topics(exchange);
    Task::start(exchange, std::bind_front(serve_metadata, std::move(request), is_list), is_list);
}

void handle_describe_cluster(Exchange& exchange, DescribeClusterRequest request) {
    if (request.endpoint_type != kBrokerEndpoints) {
        const ErrorCode code = request.endpoint_type == kControllerEndpoints ? ErrorCode::mismatched_endpoint_type
                                                                             : ErrorCode::unsupported_endpoint_type;
        return exchange.respond(DescribeClusterResponse{.failure = {code, "a gateway describes only brokers"}});
    }

    const Brokers brokers(exchange.backend.registration, exchange.origin.listener);
    if (auto cluster = describe_cluster(exchange, brokers, request.wants_operations))
        exchange.respond(DescribeClusterResponse{std::move(*cluster)});
}

void handle_describe_log_dirs(Exchange& exchange, DescribeLogDirsRequest request) {
    // In these versions, Kafka reports a missing permission as a broker without directories.
    if (!may_list_topics(exchange)) return exchange.respond(DescribeLogDirsResponse{});

    const bool is_list = !request.topics;
    Task::start(exchange, std::bind_front(serve_log_dirs, std::move(request)), is_list);
}

// MirrorMaker and the admin tools take this error to mean that the cluster has no access control lists.
void handle_describe_acls(Exchange& exchange, DescribeAclsRequest) {
    exchange.respond(DescribeAclsResponse{ErrorCode::security_disabled,
                                          "raftd has no ACLs; each credential carries its own permissions"});
}

}  // namespace raftd::gateway::kafka
