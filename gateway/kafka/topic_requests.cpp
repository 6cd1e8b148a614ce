// The requests that describe the cluster and its topics: Metadata, DescribeCluster, DescribeLogDirs and DescribeAcls.
// The partitions of the Kafka topic `t` are the raftd topics t, t:1, t:2 and so on, up to the first name that does not
// exist.
#include "base/format.h"
#include "client/partitions.h"
#include "gateway/kafka/brokers.h"
#include "gateway/kafka/exchange.h"

namespace raftd::gateway::kafka {
namespace {

/// What a Metadata response says about a topic.
struct TopicSummary {
    ErrorCode error = ErrorCode::none;
    size_t partitions = 0;
    uint32_t replication_factor = 0;  // as stored
};
using TopicSummaries = std::map<std::string, TopicSummary>;
/// The optional lists of authorized operations that a Metadata request asks for.
struct WantedOperations {
    bool of_topics, of_cluster;
};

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

void send_metadata(Exchange& exchange, WantedOperations wanted, const TopicSummaries& topics) {
    const Brokers brokers(exchange.backend.registration, exchange.origin.listener);
    std::optional<MetadataResponse> cluster = describe_cluster(exchange, brokers, wanted.of_cluster);
    if (!cluster) return;

    MetadataResponse& response = *cluster;
    for (const auto& [name, topic] : topics) {
        response.topics.push_back({topic.error, name, name == kAllTopic});
        if (wanted.of_topics) response.topics.back().operations = exchange.authorized(~kMayWriteIdempotently, name);
        const uint32_t factor = replication_factor_of(topic.replication_factor, exchange.backend.registration.lease());
        for (size_t index = 0; index < topic.partitions; ++index)
            response.topics.back().partitions.push_back(
                brokers.describe_partition(name, static_cast<int32_t>(index), factor));
    }
    exchange.respond(std::move(response));
}

/// Ends a Metadata request after a failed query. If the gateway cannot reach the leader, it closes the connection
/// instead of responding, so that the client tries another broker.
void fail_metadata(Exchange& exchange, WantedOperations wanted, TopicSummaries topics, const Error& cause) {
    const Failure failure = admin_failure(cause);
    if (failure.code == ErrorCode::request_timed_out) return exchange.disconnect("kafka_unavailable", cause.message);
    exchange.log_rejection("kafka_topic", *failure.message);
    for (auto& [name, topic] : topics)
        if (topic.error == ErrorCode::none && topic.partitions == 0) topic.error = failure.code;
    send_metadata(exchange, wanted, topics);
}

struct ListedPartition {
    uint64_t bytes = 0;  // approximate
    uint32_t replication_factor = 0;
};
using ListedTopics = std::map<std::string, std::vector<ListedPartition>>;

/// Adds the pages of the topic list that follow the name `after` to `partitions`, and then calls `then`. The result
/// lacks kAllTopic, or a subscription to a pattern would deliver each record twice.
void list_all_topics(Exchange& exchange, const std::string& after,
                     std::map<std::pair<std::string, int32_t>, ListedPartition> partitions,
                     std::function<void(const Result<ListedTopics>&)> then) {
    pb::Request request;
    request.mutable_get_topics()->set_after(after);
    exchange.query(exchange.on_behalf(request), [&exchange, partitions = std::move(partitions),
                                                 then = std::move(then)](const QueryResult& result) mutable {
        if (!result) return then(result.error());

        const pb::Topics& page = (*result)->topics();
        for (const pb::TopicInfo& info : page.topics())
            if (auto partition = split_partition_name(info.name()))
                partitions[std::move(*partition)] = {info.bytes(), info.replication_factor()};
        if (page.more())
            return list_all_topics(exchange, page.topics().rbegin()->name(), std::move(partitions), std::move(then));

        // A Kafka topic has the partitions from 0 up to the first missing one. Any later partitions are left out.
        ListedTopics topics;
        for (; !partitions.empty(); partitions.erase(partitions.begin())) {
            const auto& [name, index] = partitions.begin()->first;
            const auto topic = index == 0 ? topics.try_emplace(name).first : topics.find(name);
            if (topic != topics.end() && std::ssize(topic->second) == index)
                topic->second.push_back(partitions.begin()->second);
        }
        then(std::move(topics));
    });
}

void describe_all_topics(Exchange& exchange, WantedOperations wanted) {
    list_all_topics(exchange, "", {}, [&exchange, wanted](const Result<ListedTopics>& listed) {
        if (!listed) return fail_metadata(exchange, wanted, {}, listed.error());
        TopicSummaries topics;
        for (const auto& [name, partitions] : *listed)
            topics[name] = {ErrorCode::none, partitions.size(), partitions[0].replication_factor};
        send_metadata(exchange, wanted, topics);
    });
}

/// Looks up the topics that have no error yet, creates the missing ones if that is wanted and permitted, and then
/// responds.
void describe_topics(Exchange& exchange, WantedOperations wanted, TopicSummaries topics, bool may_create) {
    std::set<std::string> names{std::string(kAllTopic)};  // so that only a gateway with a leader responds
    for (const auto& [name, topic] : topics)
        if (topic.error == ErrorCode::none) names.insert(name);

    exchange.look_up(std::move(names), [&exchange, wanted, topics = std::move(topics),
                                        may_create](const Result<TopicListing>& listing) mutable {
        if (!listing) return fail_metadata(exchange, wanted, std::move(topics), listing.error());

        const uint64_t count = exchange.backend.settings.kafka_partitions;
        pb::Request creation;
        for (auto& [name, topic] : topics) {
            if (topic.error != ErrorCode::none) continue;
            if (const auto found = listing->topics.find(name); found != listing->topics.end())
                topic = {ErrorCode::none, found->second.size(), found->second[0].replication_factor};
            else if (!may_create || !exchange.backend.settings.kafka_auto_create_topics ||
                     !exchange.may(Permission::append, name))
                topic.error = ErrorCode::unknown_topic_or_partition;
            else if (static_cast<uint64_t>(creation.create_topics().names_size()) + count <= kTopicsPerCommandMax)
                client::add_partition_names(creation, name, count);
            else
                topic.error = ErrorCode::leader_not_available;  // the client's retry creates the topic
        }

        if (!creation.has_create_topics()) return send_metadata(exchange, wanted, topics);
        exchange.query(exchange.on_behalf(creation),
                       [&exchange, wanted, topics = std::move(topics)](const QueryResult& created) {
                           // A denial means that another client has just created a topic with fewer partitions.
                           if (!created && created.error().code != Errc::denied)
                               return fail_metadata(exchange, wanted, topics, created.error());
                           describe_topics(exchange, wanted, topics, false);
                       });
    });
}

void send_log_dirs(Exchange& exchange, const DescribeLogDirsRequest& request, const Result<ListedTopics>& listed) {
    // The response has no error code that makes clients retry.
    if (!listed) return exchange.disconnect("kafka_unavailable", listed.error().message);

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
    exchange.respond(std::move(response));
}

bool may_list_topics(const Exchange& exchange) {
    return exchange.may(exchange.client.permissions.is_limited() ? Permission::describe : Permission::read,
                        Subject::some());
}

}  // namespace

void handle_metadata(Exchange& exchange, MetadataRequest request) {
    const WantedOperations wanted{request.wants_topic_operations, request.wants_cluster_operations};
    const bool is_list = !request.topics || (exchange.header.version == 0 && request.topics->empty());
    if (is_list && may_list_topics(exchange))
        return exchange.wait_to_list([&exchange, wanted] { describe_all_topics(exchange, wanted); });

    TopicSummaries topics;
    for (const std::string& name : request.topics.value_or(std::vector<std::string>())) {
        ErrorCode& error = topics[name].error;
        if (!is_valid_topic_name(name)) error = ErrorCode::invalid_topic;
        if (!exchange.may(Permission::describe, name)) error = ErrorCode::topic_authorization_failed;
    }
    describe_topics(exchange, wanted, std::move(topics), request.allows_creation);
}

void handle_describe_cluster(Exchange& exchange, DescribeClusterRequest request) {
    const Brokers brokers(exchange.backend.registration, exchange.origin.listener);
    if (auto cluster = describe_cluster(exchange, brokers, request.wants_operations))
        exchange.respond(DescribeClusterResponse{std::move(*cluster)});
}

void handle_describe_log_dirs(Exchange& exchange, DescribeLogDirsRequest request) {
    // In these versions, Kafka reports a missing permission as a broker without directories.
    if (!may_list_topics(exchange)) return exchange.respond(DescribeLogDirsResponse{});

    const auto respond = [&exchange, request](const Result<ListedTopics>& listed) {
        send_log_dirs(exchange, request, listed);
    };
    if (!request.topics)
        return exchange.wait_to_list([&exchange, respond] { list_all_topics(exchange, "", {}, respond); });

    std::set<std::string> names = topic_names(*request.topics);
    names.erase(std::string(kAllTopic));
    exchange.look_up(std::move(names), [respond](const Result<TopicListing>& listing) {
        if (!listing) return respond(listing.error());
        ListedTopics listed;
        for (const auto& [name, partitions] : listing->topics)
            for (const TopicListing::Partition& partition : partitions) listed[name].push_back({partition.bytes});
        respond(std::move(listed));
    });
}

// MirrorMaker and the admin tools take this error to mean that the cluster has no access control lists.
void handle_describe_acls(Exchange& exchange, DescribeAclsRequest) {
    exchange.respond(DescribeAclsResponse{ErrorCode::security_disabled,
                                          "raftd has no ACLs; each credential carries its own permissions"});
}

}  // namespace raftd::gateway::kafka
