// Metadata, CreateTopics, DeleteTopics and DescribeConfigs. The partitions of the Kafka topic `t` are the raftd topics
// t, t:1, t:2 and so on, up to the first name that does not exist.
#include <charconv>

#include "base/format.h"
#include "gateway/kafka/brokers.h"
#include "gateway/kafka/exchange.h"

namespace raftd::gateway::kafka {
namespace {

constexpr size_t kDescribedResourcesMax = 1024;

ErrorCode admin_error_code(const Error& cause) {
    if (cause.code == Errc::denied) return ErrorCode::topic_authorization_failed;
    switch (cause.reason) {
        case Reason::topic_exists: return ErrorCode::topic_already_exists;
        case Reason::topic_limit: return ErrorCode::policy_violation;
        case Reason::disk_full: return ErrorCode::kafka_storage_error;
        case Reason::feature_level: return ErrorCode::unsupported_version;
        default: return ErrorCode::request_timed_out;
    }
}

Failure admin_failure(const Error& cause) {
    return {admin_error_code(cause), cause.hint.empty() ? cause.message : cause.message + "; hint: " + cause.hint};
}

/// What a Metadata response says about a topic.
struct TopicSummary {
    ErrorCode error = ErrorCode::none;
    size_t partitions = 0;
};
using TopicSummaries = std::map<std::string, TopicSummary>;
/// The optional lists of authorized operations that a Metadata request asks for.
struct WantedOperations {
    bool of_topics, of_cluster;
};

void send_metadata(Exchange& exchange, WantedOperations wanted, const TopicSummaries& topics) {
    const Brokers brokers(exchange.backend.registration, exchange.origin.listener);
    if (brokers.all().empty())
        return exchange.disconnect(
            "kafka_unavailable",
            fmt::format("no broker has the listener {}; a standalone gateway is a broker only if it has a broker_id",
                        exchange.origin.listener));
    const Brokers::Broker* self = brokers.find(exchange.backend.registration.id());
    MetadataResponse response{brokers.all(), to_hex(*exchange.backend.session.pool().cluster()),
                              (self != nullptr ? *self : brokers.all().front()).id};
    if (wanted.of_cluster)
        response.cluster_operations =
            exchange.authorized(kMayCreate | kMayDescribe | kMayDescribeConfigs | kMayWriteIdempotently);
    for (const auto& [name, topic] : topics) {
        response.topics.push_back({topic.error, name, name == kAllTopic});
        if (wanted.of_topics) response.topics.back().operations = exchange.authorized(~kMayWriteIdempotently, name);
        for (size_t index = 0; index < topic.partitions; ++index)
            response.topics.back().partitions.push_back(brokers.describe_partition(name, static_cast<int32_t>(index)));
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

/// Adds the pages of the topic list that follow the name `after` to `partitions`, and then responds.
void list_all_topics(Exchange& exchange, WantedOperations wanted, const std::string& after,
                     std::set<std::pair<std::string, int32_t>> partitions) {
    pb::Request request;
    request.mutable_get_topics()->set_after(after);
    exchange.query(exchange.on_behalf(request), [&exchange, wanted, partitions = std::move(partitions)](
                                                    const QueryResult& result) mutable {
        if (!result) return fail_metadata(exchange, wanted, {}, result.error());
        const pb::Topics& page = (*result)->topics();
        for (const pb::TopicInfo& info : page.topics())
            if (auto partition = split_partition_name(info.name())) partitions.insert(std::move(*partition));
        if (page.more())
            return list_all_topics(exchange, wanted, page.topics().rbegin()->name(), std::move(partitions));
        TopicSummaries topics;  // without kAllTopic, or a subscription to a pattern would deliver each record twice
        for (; !partitions.empty(); partitions.erase(partitions.begin())) {
            const auto& [name, index] = *partitions.begin();
            const auto topic = index == 0 ? topics.try_emplace(name).first : topics.find(name);
            if (topic != topics.end() && topic->second.partitions == static_cast<size_t>(index))
                ++topic->second.partitions;
        }
        send_metadata(exchange, wanted, topics);
    });
}

void add_partition_names(pb::Request& request, const std::string& topic, uint64_t count) {
    for (uint64_t index = 0; index < count; ++index)
        request.mutable_create_topics()->add_names(partition_name(topic, index));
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
                topic.partitions = found->second.size();
            else if (!may_create || !exchange.backend.settings.kafka_auto_create_topics ||
                     !exchange.may(Permission::append, name))
                topic.error = ErrorCode::unknown_topic_or_partition;
            else if (static_cast<uint64_t>(creation.create_topics().names_size()) + count <= kTopicsPerCommandMax)
                add_partition_names(creation, name, count);
            else
                topic.error = ErrorCode::leader_not_available;  // the client's retry creates the topic
        }
        if (!creation.has_create_topics()) return send_metadata(exchange, wanted, topics);
        exchange.query(exchange.on_behalf(creation),
                       [&exchange, wanted, topics = std::move(topics)](const QueryResult& created) {
                           created ? describe_topics(exchange, wanted, topics, false)
                                   : fail_metadata(exchange, wanted, topics, created.error());
                       });
    });
}

/// Returns the policy's limit on age or on size in Kafka's notation, in which -1 means no limit. Returns std::nullopt
/// instead of -1 if a limit that has no equivalent for a Kafka topic deletes records anyway.
std::optional<int64_t> to_kafka_limit(const pb::RetentionInfo& policy, bool is_age) {
    if (const uint64_t limit = is_age ? policy.age_ms() : policy.bytes(); limit != 0)
        return static_cast<int64_t>(std::min<uint64_t>(limit, INT64_MAX));
    return policy.records() != 0 || policy.bytes() != 0 ? std::nullopt : std::optional<int64_t>(-1);
}

/// Returns the limits that apply to all of a topic's `partitions`, given the log's `policy`. A record is deleted only
/// if neither the policy nor its rule keeps it.
pb::RetentionInfo policy_of_topic(const pb::RetentionInfo& policy,
                                  std::span<const TopicListing::Partition> partitions) {
    const uint64_t rule_ms = std::ranges::min(partitions, {}, &TopicListing::Partition::rule_age_ms).rule_age_ms;
    const bool limits_size = policy.bytes() != 0 || policy.records() != 0;
    if (rule_ms == 0 || (!limits_size && policy.age_ms() == 0)) return policy;
    pb::RetentionInfo limits;
    if (rule_ms != UINT64_MAX) limits.set_age_ms(limits_size ? rule_ms : std::max(rule_ms, policy.age_ms()));
    return limits;
}

/// Rejects the settings that would promise something that the cluster does not do. Other settings are ignored.
Failure check_config(const CreateTopicsRequest::Config& config, const QueryResult& retention) {
    const std::string value = config.value.value_or("");
    if (config.name == "cleanup.policy" && config.value && value != "delete")
        return {ErrorCode::invalid_config, "log compaction is not supported; cleanup.policy must be delete"};
    if (config.name == "message.timestamp.type" && config.value && value != "CreateTime")
        return {ErrorCode::invalid_config, "message.timestamp.type must be CreateTime"};
    if (!config.value || (config.name != "retention.ms" && config.name != "retention.bytes")) return {};
    int64_t requested = 0;
    const auto [end, problem] = std::from_chars(value.data(), value.data() + value.size(), requested);
    if (problem != std::errc() || end != value.data() + value.size())
        return {ErrorCode::invalid_config, config.name + " must be an integer"};
    if (!retention) return admin_failure(retention.error());
    const pb::RetentionInfo& policy = (*retention)->retained();
    const std::optional<int64_t> kept = to_kafka_limit(policy, config.name == "retention.ms");
    std::string violation;
    if (policy.records() != 0)
        violation = fmt::format("cannot be guaranteed: the cluster keeps only {} records", policy.records());
    else if (!kept && requested < 0)
        violation = fmt::format("cannot be unlimited: the cluster keeps only {} bytes", policy.bytes());
    else if (kept > 0 && (requested < 0 || requested > *kept))
        violation = fmt::format("may be at most {}", *kept);
    if (violation.empty()) return {};
    return {ErrorCode::policy_violation,
            fmt::format("{} {}; to keep the topic longer, omit the setting and run raftctl retention set --topic",
                        config.name, violation)};
}

int64_t partition_count(const Exchange& exchange, const CreateTopicsRequest::Topic& topic) {
    if (!topic.assignments.empty()) return std::ssize(topic.assignments);
    return topic.partition_count == -1 ? static_cast<int64_t>(exchange.backend.settings.kafka_partitions)
                                       : topic.partition_count;
}

Failure check_creation(const Exchange& exchange, const CreateTopicsRequest::Topic& topic,
                       const QueryResult& retention) {
    if (!exchange.may(Permission::append, topic.name))
        return {ErrorCode::topic_authorization_failed, "the append permission is required"};
    if (topic.name == kAllTopic) return {ErrorCode::topic_already_exists};
    if (!is_valid_topic_name(topic.name))
        return {ErrorCode::invalid_topic, "a name has up to 249 letters, digits and . _ - and must not start with __"};
    if (const int64_t count = partition_count(exchange, topic); count < 1 || count > int64_t{kTopicsPerCommandMax})
        return {ErrorCode::invalid_partitions, fmt::format("a topic has 1 to {} partitions", kTopicsPerCommandMax)};
    for (const CreateTopicsRequest::Config& config : topic.configs)
        if (Failure failure = check_config(config, retention); failure.code != ErrorCode::none) return failure;
    return {};
}

/// Handles the first topic of `request` that `response` lacks, and continues with the other topics.
void create_next_topic(Exchange& exchange, CreateTopicsRequest request, QueryResult retention,
                       CreateTopicsResponse response) {
    while (response.topics.size() < request.topics.size()) {
        const CreateTopicsRequest::Topic& topic = request.topics[response.topics.size()];
        const Failure failure = check_creation(exchange, topic, retention);
        response.topics.push_back({topic.name, failure.code, failure.message});
        if (failure.code != ErrorCode::none) continue;
        pb::Request message;
        if (request.only_validates) {
            message.mutable_get_topics()->add_names(topic.name);
        } else {
            add_partition_names(message, topic.name, static_cast<uint64_t>(partition_count(exchange, topic)));
            message.mutable_create_topics()->set_is_exclusive(true);
        }
        return exchange.query(
            exchange.on_behalf(message), [&exchange, request = std::move(request), retention,
                                          response = std::move(response)](const QueryResult& result) mutable {
                const bool exists = result && request.only_validates && !(*result)->topics().topics().empty();
                Failure outcome{exists ? ErrorCode::topic_already_exists : ErrorCode::none};
                if (!result) outcome = admin_failure(result.error());
                response.topics.back().error = outcome.code;
                response.topics.back().error_message = outcome.message;
                create_next_topic(exchange, std::move(request), retention, std::move(response));
            });
    }
    exchange.respond(std::move(response));
}

/// Handles the first topic of `request` that `response` lacks, and continues with the other topics.
void delete_next_topic(Exchange& exchange, DeleteTopicsRequest request, TopicListing listing, DeleteResponse response) {
    while (response.results.size() < request.names.size()) {
        const std::string& name = request.names[response.results.size()];
        const auto found = listing.topics.extract(name);
        ErrorCode error = found ? ErrorCode::none : ErrorCode::unknown_topic_or_partition;
        if (!exchange.may(Permission::admin, name) || name == kAllTopic) error = ErrorCode::topic_authorization_failed;
        response.results.push_back({name, error});
        if (error != ErrorCode::none) continue;
        pb::Request message;
        for (uint64_t index = 0; const TopicListing::Partition& partition : found.mapped()) {
            message.mutable_delete_topics()->add_topics()->set_id(raw(partition.id));
            exchange.backend.session.topics().forget(partition_name(name, index++), partition.id);
        }
        return exchange.query(message, [&exchange, request = std::move(request), listing = std::move(listing),
                                        response = std::move(response)](const QueryResult& result) mutable {
            if (!result) response.results.back().error = admin_failure(result.error()).code;
            delete_next_topic(exchange, std::move(request), std::move(listing), std::move(response));
        });
    }
    exchange.respond(std::move(response));
}

/// Returns the cluster's settings under their Kafka names.
std::vector<DescribeConfigsResponse::Config> list_configs(const Exchange& exchange, bool is_topic,
                                                          const pb::RetentionInfo& policy) {
    const auto retention = [&](bool is_age) {
        const std::optional<int64_t> limit = to_kafka_limit(policy, is_age);
        return limit ? std::to_string(*limit) : std::string();
    };
    const std::string age = retention(true), bytes = retention(false);
    const std::string records = policy.records() != 0 ? std::to_string(policy.records()) : "";
    const std::string batch_bytes = std::to_string(exchange.backend.session.pool().limits().batch_bytes_max);
    std::vector<DescribeConfigsResponse::Config> configs;
    if (is_topic)
        configs = {{"cleanup.policy", "delete"},       {"compression.type", "uncompressed"},
                   {"max.message.bytes", batch_bytes}, {"message.timestamp.type", "CreateTime"},
                   {"retention.bytes", bytes},         {"retention.ms", age}};
    else
        configs = {{"auto.create.topics.enable", exchange.backend.settings.kafka_auto_create_topics ? "true" : "false"},
                   {"log.cleanup.policy", "delete"},
                   {"log.retention.bytes", bytes},
                   {"log.retention.ms", age},
                   {"message.max.bytes", batch_bytes},
                   {"num.partitions", std::to_string(exchange.backend.settings.kafka_partitions)}};
    configs.push_back({"raftd.retention.records", records});
    std::erase_if(configs, [](const auto& config) { return config.value == ""; });
    return configs;
}

DescribeConfigsResponse::Item describe_resource(const Exchange& exchange, const DescribeConfigsRequest::Item& resource,
                                                const Result<TopicListing>& listing, const QueryResult& retention) {
    const bool is_topic = resource.type == DescribeConfigsRequest::kTopic;
    Failure failure;
    const Subject subject = is_topic ? Subject(resource.name) : Subject();
    if (!exchange.may(Permission::read, subject) && !exchange.may(Permission::admin, subject))
        failure = {is_topic ? ErrorCode::topic_authorization_failed : ErrorCode::cluster_authorization_failed};
    else if (!is_topic && resource.type != DescribeConfigsRequest::kBroker)
        failure = {ErrorCode::invalid_request, "only topics and brokers have settings"};
    else if (!listing || !retention)
        failure = admin_failure(!listing ? listing.error() : retention.error());
    else if (is_topic && listing->find(resource.name, 0) == nullptr)
        failure = {ErrorCode::unknown_topic_or_partition};
    DescribeConfigsResponse::Item item{failure.code, failure.message, resource.type, resource.name};
    if (failure.code != ErrorCode::none) return item;
    const pb::RetentionInfo& policy = (*retention)->retained();
    item.configs = list_configs(exchange, is_topic,
                                is_topic ? policy_of_topic(policy, listing->topics.at(resource.name)) : policy);
    if (resource.keys && !resource.keys->empty())
        std::erase_if(item.configs,
                      [&](const auto& config) { return std::ranges::count(*resource.keys, config.name) == 0; });
    return item;
}

pb::Request retention_request() {
    pb::Request request;
    request.mutable_retention();
    return request;
}

}  // namespace

void handle_metadata(Exchange& exchange, MetadataRequest request) {
    const WantedOperations wanted{request.wants_topic_operations, request.wants_cluster_operations};
    const bool is_list = !request.topics || (exchange.header.version == 0 && request.topics->empty());
    const Permission to_list = exchange.client.permissions.is_limited() ? Permission::describe : Permission::read;
    if (is_list && exchange.may(to_list, Subject::some()))
        return exchange.wait_to_list([&exchange, wanted] { list_all_topics(exchange, wanted, "", {}); });
    TopicSummaries topics;
    for (const std::string& name : request.topics.value_or(std::vector<std::string>())) {
        ErrorCode& error = topics[name].error;
        if (!is_valid_topic_name(name)) error = ErrorCode::invalid_topic;
        if (!exchange.may(Permission::describe, name)) error = ErrorCode::topic_authorization_failed;
    }
    describe_topics(exchange, wanted, std::move(topics), request.allows_creation);
}

void handle_create_topics(Exchange& exchange, CreateTopicsRequest request) {
    exchange.query(retention_request(),
                   [&exchange, request = std::move(request)](const QueryResult& retention) mutable {
                       create_next_topic(exchange, std::move(request), retention, {});
                   });
}

void handle_delete_topics(Exchange& exchange, DeleteTopicsRequest request) {
    std::set<std::string> names(request.names.begin(), request.names.end());
    exchange.look_up(std::move(names), [&exchange, request = std::move(request)](const Result<TopicListing>& listing) {
        if (listing) return delete_next_topic(exchange, request, *listing, {});
        DeleteResponse response;
        for (const std::string& name : request.names)
            response.results.push_back({name, admin_failure(listing.error()).code});
        exchange.respond(std::move(response));
    });
}

void handle_describe_configs(Exchange& exchange, DescribeConfigsRequest request) {
    if (request.resources.size() > kDescribedResourcesMax)
        return exchange.disconnect("kafka_too_large",
                                   fmt::format("the request names more than {} resources", kDescribedResourcesMax));
    std::set<std::string> names;
    for (const DescribeConfigsRequest::Item& resource : request.resources) names.insert(resource.name);
    exchange.look_up(std::move(names), [&exchange, request = std::move(request)](const Result<TopicListing>& listing) {
        exchange.query(retention_request(), [&exchange, request, listing](const QueryResult& retention) {
            DescribeConfigsResponse response;
            for (const DescribeConfigsRequest::Item& resource : request.resources)
                response.results.push_back(describe_resource(exchange, resource, listing, retention));
            exchange.respond(std::move(response));
        });
    });
}

}  // namespace raftd::gateway::kafka
