// The requests that change topics, their settings and their records, and DescribeConfigs. Each item of a request is
// handled after the previous one, and is checked for permission before anything is revealed about its topic.
//
// The handlers run as tasks (task.h). Read next: topic_config.h, which translates the settings.
#include "base/format.h"
#include "client/partitions.h"
#include "gateway/kafka/brokers.h"
#include "gateway/kafka/task.h"

namespace raftd::gateway::kafka {

/// Newer versions of Boost need this function to compile `*` on a result. TRY never applies `*` to a failure.
[[noreturn]] inline void throw_exception_from_error(const Failure&, const boost::source_location&) { UNREACHABLE(); }

namespace {

/// The largest encoding of a result, apart from its name and its settings.
constexpr uint64_t kResultBytesMax = 512;
/// The limit on a response that lists settings, which fits in the smallest MemoryBudget::download_bytes.
constexpr uint64_t kSettingsResponseBytesMax = 22u << 20;
static_assert(Codec::kElementsMax * kResultBytesMax + Codec::kStringBytesMax < kSettingsResponseBytesMax);
/// Metadata lists every replica of every partition. A topic can have a higher factor only if there are as many voters.
constexpr uint32_t kRequestedFactorMax = 9;
/// Limits how long a change of settings competes with others. It repeats an attempt only if another change has won.
constexpr int kAlterAttemptsMax = 100;
constexpr const char* kNoPlacement = "replicas cannot be assigned, because every member stores every partition";

template <class Value>
Failure to_failure(const Result<Value>& result) {
    return result ? Failure() : admin_failure(result.error());
}

/// Sends `request` to the leader on behalf of the client, and returns the outcome.
Failure execute(Task& task, const pb::Request& request) {
    return to_failure(task.query(task.exchange.on_behalf(request)));
}

ClusterFacts make_cluster_facts(const Exchange& exchange, const pb::RetentionInfo& log) {
    return {log, exchange.backend.session.pool().limits().batch_bytes_max,
            replication_factor_of(0, exchange.backend.registration.lease())};
}

Result<ClusterFacts> query_cluster_facts(Task& task) {
    TRY(log, client::query_log(task, {}, client::Authority::program));
    return make_cluster_facts(task.exchange, *log);
}

/// Returns the current state of the topic `name` if the topic exists, is not kAllTopic, and the client has the admin
/// permission on it.
boost::system::result<TopicListing, Failure> find_changeable(Task& task, const std::string& name) {
    Exchange& exchange = task.exchange;
    if (!exchange.may(Permission::admin, name))
        return Failure{ErrorCode::topic_authorization_failed,
                       "the client and the gateway need the admin permission; hint: the gateway gets it from raftctl "
                       "tls gateway MEMBER --permissions admin"};
    if (name == kAllTopic) return Failure{ErrorCode::invalid_topic, "__all is the entire log; change it with raftctl"};

    exchange.release_listings();  // those of the previous item
    Result<TopicListing> listing = task.look_up({name});
    if (!listing) return admin_failure(listing.error());
    if (listing->topics.contains(name)) return std::move(*listing);
    return Failure{ErrorCode::unknown_topic_or_partition, "the topic does not exist"};
}

// Settings

void omit_settings(DescribedConfigs& result) {
    result.error = ErrorCode::invalid_request;
    result.error_message = "the response is full; describe fewer resources at a time";
    result.configs.clear();
}

void omit_settings(CreatedTopic& result) { result.configs.clear(); }

/// Responds with `describe(index)` for each of the request's `items`, whose settings take up to `settings_bytes` in
/// total. A list of settings takes much more memory than the name that requests it, so only one exists at a time, and
/// those that would exceed kSettingsResponseBytesMax are omitted.
template <class Item, class Describe>
void respond_with_settings(Exchange& exchange, const std::vector<Item>& items, uint64_t settings_bytes,
                           Describe describe) {
    uint64_t results_bytes = 0;
    for (const Item& item : items) results_bytes += kResultBytesMax + item.name.size();
    const uint64_t bytes_max = std::min(results_bytes + settings_bytes, kSettingsResponseBytesMax);

    const Version version = exchange.header.body_version();
    const auto encode = [=, bytes_left = bytes_max - results_bytes](size_t index, Codec& codec) mutable {
        auto result = describe(index);
        std::string settings;
        if (!result.configs.empty()) Codec::encoder(settings, version)(result.configs);
        if (settings.size() <= bytes_left)
            bytes_left -= settings.size();
        else
            omit_settings(result);
        codec(result);
    };
    exchange.respond_with_results(items.size(), bytes_max, encode);
}

std::vector<ConfigEdit> to_edits(const std::vector<ConfigValue>& configs) {
    std::vector<ConfigEdit> edits;
    for (const auto& [name, value] : configs)
        edits.push_back({name, value, value ? ConfigEdit::Operation::set : ConfigEdit::Operation::remove});
    return edits;
}

bool may_read_configs(const Exchange& exchange, Subject subject) {
    return exchange.may(Permission::read, subject) || exchange.may(Permission::admin, subject);
}

std::vector<ConfigEntry> list_broker_configs(const Exchange& exchange, const ClusterFacts& cluster) {
    const conf::GatewaySettings& settings = exchange.backend.settings;
    std::vector<ConfigEntry> entries{
        {"auto.create.topics.enable", settings.kafka_auto_create_topics ? "true" : "false", ConfigType::boolean},
        {"default.replication.factor", std::to_string(cluster.voter_count), ConfigType::int32},
        {"num.partitions", std::to_string(settings.kafka_partitions), ConfigType::int32}};
    std::ranges::move(describe_default_settings(cluster), std::back_inserter(entries));
    return entries;
}

DescribedConfigs describe_resource(const Exchange& exchange, const DescribeConfigsRequest::Item& resource,
                                   bool wants_synonyms, const Result<TopicListing>& listing,
                                   const Result<ClusterFacts>& cluster) {
    const bool is_topic = resource.type == ResourceType::topic;
    Failure failure;
    if (!may_read_configs(exchange, is_topic ? Subject(resource.name) : Subject()))
        failure = {is_topic ? ErrorCode::topic_authorization_failed : ErrorCode::cluster_authorization_failed,
                   "the read permission is required"};
    else if (!is_topic && resource.type != ResourceType::broker)
        failure = {ErrorCode::invalid_request, "only topics and brokers have settings"};
    else if (!listing || !cluster)
        failure = admin_failure(!listing ? listing.error() : cluster.error());
    else if (is_topic && listing->find(resource.name, 0) == nullptr)
        failure = {ErrorCode::unknown_topic_or_partition, "the topic does not exist"};

    DescribedConfigs item{failure.code, failure.message, resource.type, resource.name};
    if (failure.code != ErrorCode::none) return item;

    item.configs = is_topic ? describe_topic_settings(listing->config_of(resource.name), *cluster)
                            : list_broker_configs(exchange, *cluster);
    if (!wants_synonyms)
        for (ConfigEntry& entry : item.configs) entry.synonyms.clear();
    if (resource.keys && !resource.keys->empty())
        std::erase_if(item.configs,
                      [&](const auto& config) { return std::ranges::count(*resource.keys, config.name) == 0; });
    return item;
}

bool edits_list(const ConfigEdit& edit) {
    return edit.operation == ConfigEdit::Operation::append || edit.operation == ConfigEdit::Operation::subtract;
}

Failure alter_resource(Task& task, const IncrementalAlterConfigsRequest::Item& resource, Unnamed unnamed,
                       bool only_validates, const Result<ClusterFacts>& cluster) {
    if (resource.type != ResourceType::topic && !task.exchange.may(Permission::admin))
        return {ErrorCode::cluster_authorization_failed, "the admin permission is required"};
    if (resource.type != ResourceType::topic)
        return {ErrorCode::invalid_request, "only the settings of topics can be changed; use raftctl for others"};

    // The result of APPEND and SUBTRACT depends on the settings that were read, so the change needs a precondition that
    // was issued before the read. The first attempt has the empty one, and only obtains a valid one.
    const bool needs_precondition = !only_validates && std::ranges::any_of(resource.configs, edits_list);
    pb::Request request;
    pb::ChangeSettings& change = *request.mutable_change_settings();
    change.set_only_validates(only_validates);

    for (int attempt = 0; attempt < kAlterAttemptsMax; ++attempt) {
        TRY(listing, find_changeable(task, resource.name));
        const StoredConfig config = listing.config_of(resource.name);
        if (!cluster) return admin_failure(cluster.error());

        const uint64_t topic = raw(listing.find(resource.name, 0)->id);
        if (needs_precondition && topic != change.topic()) request.mutable_precondition()->Clear();
        change.set_topic(topic);
        change.clear_settings();
        Failure failure = plan_edits(resource.configs, unnamed, config, *cluster, *change.mutable_settings());

        // MirrorMaker periodically repeats the settings of every topic, which must not write to the log.
        if (failure.code != ErrorCode::none || config.contains(change.settings())) return failure;

        const QueryResult result = task.query(task.exchange.on_behalf(request));
        if (!result || !(*result)->has_error()) return to_failure(result);
        *request.mutable_precondition() = (*result)->error().precondition();
    }
    return {ErrorCode::request_timed_out, "nothing was changed, because other clients keep changing the settings"};
}

void alter_configs(Exchange& exchange, IncrementalAlterConfigsRequest request, Unnamed unnamed) {
    Task::start(exchange, [request = std::move(request), unnamed](Task& task) {
        const Result<ClusterFacts> cluster = query_cluster_facts(task);
        AlterConfigsResponse response;
        for (const IncrementalAlterConfigsRequest::Item& resource : request.resources) {
            task.yield();
            const Failure failure = alter_resource(task, resource, unnamed, request.only_validates, cluster);
            response.results.push_back({failure.code, failure.message, resource.type, resource.name});
        }
        task.exchange.respond(std::move(response));
    });
}

// Topics

Failure check_partition_count(int64_t count) {
    if (count >= 1 && count <= int64_t{kTopicsPerCommandMax}) return {};
    return {ErrorCode::invalid_partitions, fmt::format("a topic has 1 to {} partitions", kTopicsPerCommandMax)};
}

int32_t partition_count(const Exchange& exchange, const CreateTopicsRequest::Topic& topic) {
    return topic.partition_count == -1 ? static_cast<int32_t>(exchange.backend.settings.kafka_partitions)
                                       : topic.partition_count;
}

Failure check_creation(const Exchange& exchange, const CreateTopicsRequest::Topic& topic) {
    if (!exchange.may(Permission::append, topic.name))
        return {ErrorCode::topic_authorization_failed, "the append permission is required"};
    if (topic.name == kAllTopic) return {ErrorCode::topic_already_exists, "__all is the entire log"};
    if (!is_valid_topic_name(topic.name))
        return {ErrorCode::invalid_topic, "a name has up to 249 letters, digits and . _ - and cannot have only dots"};
    if (!topic.assignments.empty()) return {ErrorCode::invalid_replica_assignment, kNoPlacement};

    const uint32_t factor_max = std::max(kRequestedFactorMax, exchange.backend.registration.lease().voter_count());
    const int16_t factor = topic.replication_factor;
    if (factor != -1 && (factor < 1 || std::cmp_greater(factor, factor_max)))
        return {ErrorCode::invalid_replication_factor,
                fmt::format("the replication factor must be 1 to {}, or -1", factor_max)};
    return check_partition_count(partition_count(exchange, topic));
}

/// Returns a request that creates the missing partitions of `topic`. `config` applies only if partition 0 is missing.
pb::Request make_creation(const std::string& topic, int32_t count, const StoredConfig& config, bool only_validates) {
    pb::Request request;
    client::add_partition_names(request, topic, static_cast<uint64_t>(count));
    pb::CreateTopics& creation = *request.mutable_create_topics();
    if (!StoredConfig().contains(config.own)) *creation.mutable_settings() = config.own;
    creation.set_replication_factor(config.replication_factor);
    creation.set_only_validates(only_validates);
    return request;
}

/// The state of a CreateTopics request.
struct Creation {
    CreateTopicsRequest request;
    Result<ClusterFacts> cluster;
    CreateTopicsResponse response = {};
    std::vector<StoredConfig> configs = {};  // for each result; the far larger lists are made only for the response
};

/// Asks the leader to create `topic` with `config`, and on success replaces `config` with what the topic gets.
Failure send_creation(Task& task, const CreateTopicsRequest::Topic& topic, StoredConfig& config, bool only_validates) {
    pb::Request request = make_creation(topic.name, partition_count(task.exchange, topic), config, only_validates);
    request.mutable_create_topics()->set_is_exclusive(true);
    const QueryResult result = task.query(task.exchange.on_behalf(request));
    if (result && !(*result)->topics().topics().empty()) config = StoredConfig::of((*result)->topics().topics(0));
    return to_failure(result);
}

/// Creates `topic`, and stores its configuration in the last element of `creation.configs`.
Failure create_topic(Task& task, Creation& creation, const CreateTopicsRequest::Topic& topic) {
    StoredConfig& config = creation.configs.emplace_back();
    Failure failure = check_creation(task.exchange, topic);
    if (failure.code != ErrorCode::none) return failure;
    config.replication_factor = static_cast<uint32_t>(std::max<int>(topic.replication_factor, 0));

    // A description is compared with that of the new topic without settings, which depends on the rules. Only a
    // description depends on the default, which a gateway without the read permission cannot learn.
    if (may_be_description(to_edits(topic.configs)))
        failure = creation.cluster ? send_creation(task, topic, config, true) : to_failure(creation.cluster);
    if (failure.code != ErrorCode::none) return failure;

    const ClusterFacts cluster = creation.cluster ? *creation.cluster : make_cluster_facts(task.exchange, {});
    pb::TopicSettings settings;
    failure = plan_edits(to_edits(topic.configs), Unnamed::kept, config, cluster, settings);
    if (failure.code != ErrorCode::none) return failure;
    config.own = std::move(settings);
    return send_creation(task, topic, config, creation.request.only_validates);
}

CreatedTopic describe_creation(const Exchange& exchange, const Creation& creation, size_t index) {
    CreatedTopic result = creation.response.results[index];
    if (result.error != ErrorCode::none) return result;

    const StoredConfig& config = creation.configs[index];
    result.partition_count = partition_count(exchange, creation.request.topics[index]);
    result.replication_factor =
        static_cast<int16_t>(replication_factor_of(config.replication_factor, exchange.backend.registration.lease()));

    if (!creation.cluster || !may_read_configs(exchange, result.name)) return result;
    for (ConfigEntry& entry : describe_topic_settings(config, *creation.cluster))
        result.configs.push_back({std::move(entry)});
    return result;
}

/// Creates the missing partitions of `topic`. The existing partitions are named too. If the topic has been deleted
/// since the lookup, the command therefore creates it again, instead of partitions that no Kafka client could see or
/// delete.
Failure create_partitions(Task& task, const CreatePartitionsRequest::Topic& topic, bool only_validates) {
    if (!task.exchange.may(Permission::append, topic.name))
        return {ErrorCode::topic_authorization_failed, "the append permission is required"};

    TRY(listing, find_changeable(task, topic.name));
    const auto existing = static_cast<int32_t>(listing.topics.at(topic.name).size());
    if (topic.partition_count <= existing)
        return {ErrorCode::invalid_partitions,
                fmt::format("the topic has {} partitions, and that number can only increase", existing)};
    if (topic.assignments && !topic.assignments->empty()) return {ErrorCode::invalid_replica_assignment, kNoPlacement};
    Failure failure = check_partition_count(topic.partition_count);
    if (failure.code != ErrorCode::none) return failure;

    const StoredConfig config = listing.config_of(topic.name);
    failure = execute(task, make_creation(topic.name, topic.partition_count, config, only_validates));
    if (failure.code != ErrorCode::policy_violation) return failure;

    // A rule may forbid these settings for a new topic. New partitions of an existing topic inherit them anyway.
    const StoredConfig without_settings{.replication_factor = config.replication_factor};
    return execute(task, make_creation(topic.name, topic.partition_count, without_settings, only_validates));
}

Failure delete_topic(Task& task, const std::string& name) {
    if (name == kAllTopic) return {ErrorCode::topic_authorization_failed};
    TRY(listing, find_changeable(task, name));

    std::vector<TopicInfo> partitions;
    for (const TopicListing::Partition& partition : listing.topics.at(name))
        partitions.push_back({.id = partition.id, .name = partition_name(name, partitions.size())});
    return to_failure(client::delete_selected_topics(task, {name + "@*"}, std::move(partitions)));
}

// Records

/// Trims `partition`, which is null if it does not exist, before `offset`. On success, sets `low_watermark`.
ErrorCode trim_partition(Task& task, const std::string& topic, const TopicListing::Partition* partition, int64_t offset,
                         int64_t& low_watermark) {
    if (partition == nullptr) return ErrorCode::unknown_topic_or_partition;
    const Position before = offset == DeleteRecordsRequest::kEnd ? partition->end : to_position(offset);
    if (before == Position{} || before > partition->end) return ErrorCode::offset_out_of_range;
    if (before > partition->position_floor)
        if (const auto trimmed = client::trim(task, Scope(topic, partition->id), before); !trimmed)
            return to_failure(trimmed).code;

    // Later records may be dead too. If the search for the first record fails, the deletion has still succeeded, so
    // the result is the known lower bound.
    ListOffsetsResponse::Partition earliest;
    if (before < partition->end)
        std::ignore = task.wait_until(
            [&] { return find_offset(task.exchange, *partition, ListOffsetsRequest::kEarliest, earliest); });
    low_watermark = std::max(to_offset(std::max(before, partition->position_floor)), earliest.offset);
    return ErrorCode::none;
}

/// Stores the outcomes in `results`, unless the entire topic fails.
Failure trim_partitions(Task& task, const PerTopic<DeleteRecordsRequest::Partition>& topic,
                        std::vector<DeleteRecordsResponse::Partition>& results) {
    TRY(found, find_changeable(task, topic.name));
    // As in Kafka, an empty policy allows this request.
    if (found.config_of(topic.name).cleanup() == pb::TopicSettings::COMPACT)
        return {ErrorCode::policy_violation, "its cleanup.policy does not include delete"};

    for (size_t p = 0; p < results.size(); ++p) {
        task.yield();
        const auto [index, offset] = topic.partitions[p];
        results[p].error =
            trim_partition(task, topic.name, found.find(topic.name, index), offset, results[p].low_watermark);
    }
    return {};
}

}  // namespace

Failure admin_failure(const Error& cause) {
    const std::string message = cause.hint.empty() ? cause.message : cause.message + "; hint: " + cause.hint;
    if (cause.code == Errc::unknown) return {ErrorCode::request_timed_out, message};
    if (cause.code == Errc::denied) return {ErrorCode::topic_authorization_failed, message};
    switch (cause.reason) {
        case Reason::topic_exists: return {ErrorCode::topic_already_exists, message};
        case Reason::no_topic: return {ErrorCode::unknown_topic_or_partition, message};
        case Reason::policy_violation:
        case Reason::topic_limit: return {ErrorCode::policy_violation, message};
        case Reason::disk_failed:
        case Reason::disk_full: return {ErrorCode::kafka_storage_error, message};
        default:
            // Clients repeat a request that has timed out, which cannot help with invalid input.
            return {cause.code == Errc::bad_input ? ErrorCode::invalid_request : ErrorCode::request_timed_out, message};
    }
}

void handle_create_topics(Exchange& exchange, CreateTopicsRequest request) {
    Task::start(exchange, [&exchange, request = std::move(request)](Task& task) mutable {
        const auto state = std::make_shared<Creation>(Creation{std::move(request), query_cluster_facts(task)});
        uint64_t bytes = 0;
        for (const CreateTopicsRequest::Topic& topic : state->request.topics) {
            task.yield();
            const Failure failure = create_topic(task, *state, topic);
            state->response.results.push_back({topic.name, failure.code, failure.message});
            bytes += described_bytes_max(state->configs.back());
        }
        respond_with_settings(exchange, state->request.topics, bytes,
                              [=, &exchange](size_t index) { return describe_creation(exchange, *state, index); });
    });
}

void handle_create_partitions(Exchange& exchange, CreatePartitionsRequest decoded) {
    Task::start(exchange, [request = std::move(decoded)](Task& task) {
        CreateTopicsResponse response;
        for (const CreatePartitionsRequest::Topic& topic : request.topics) {
            task.yield();
            const Failure failure = create_partitions(task, topic, request.only_validates);
            response.results.push_back({topic.name, failure.code, failure.message});
        }
        task.exchange.respond(std::move(response));
    });
}

void handle_delete_topics(Exchange& exchange, DeleteTopicsRequest request) {
    Task::start(exchange, [request = std::move(request)](Task& task) {
        DeleteResponse response;
        for (const std::string& name : request.names) {
            task.yield();
            response.results.push_back({name, delete_topic(task, name).code});
        }
        task.exchange.respond(std::move(response));
    });
}

void handle_delete_records(Exchange& exchange, DeleteRecordsRequest decoded) {
    Task::start(exchange, [&exchange, request = std::move(decoded)](Task& task) {
        DeleteRecordsResponse response;
        response.topics = mirror_topics<DeleteRecordsResponse>(request.topics);
        for (size_t index = 0; index < request.topics.size(); ++index) {
            task.yield();
            auto& [name, results] = response.topics[index];
            const Failure failure = trim_partitions(task, request.topics[index], results);
            if (failure.code == ErrorCode::none) continue;

            // The response has no message, and Kafka Streams only retries.
            exchange.log_rejection(
                "kafka_topic", fmt::format("cannot delete records of {}: {}", to_kafka_string(name, kTopicNameBytesMax),
                                           *failure.message));
            for (DeleteRecordsResponse::Partition& result : results) result.error = failure.code;
        }
        exchange.respond(std::move(response));
    });
}

void handle_describe_configs(Exchange& exchange, DescribeConfigsRequest decoded) {
    const auto request = std::make_shared<DescribeConfigsRequest>(std::move(decoded));
    Task::start(exchange, [&exchange, request](Task& task) {
        std::set<std::string> names;
        for (const DescribeConfigsRequest::Item& resource : request->resources) names.insert(resource.name);
        const auto listing = std::make_shared<Result<TopicListing>>(task.look_up(std::move(names)));
        const Result<ClusterFacts> cluster = query_cluster_facts(task);

        uint64_t bytes = 0;
        for (const DescribeConfigsRequest::Item& resource : request->resources) {
            if (*listing && (*listing)->topics.contains(resource.name))
                bytes += described_bytes_max((*listing)->config_of(resource.name));
            else if (resource.type == ResourceType::broker)
                bytes += described_bytes_max({});
        }
        if (request->wants_synonyms) bytes *= 2;

        respond_with_settings(exchange, request->resources, bytes, [=, &exchange](size_t index) {
            return describe_resource(exchange, request->resources[index], request->wants_synonyms, *listing, cluster);
        });
    });
}

// The request replaces all settings of each resource.
void handle_alter_configs(Exchange& exchange, AlterConfigsRequest request) {
    IncrementalAlterConfigsRequest edits{.only_validates = request.only_validates};
    for (const auto& [type, name, configs] : request.resources)
        edits.resources.push_back({type, name, to_edits(configs)});
    alter_configs(exchange, std::move(edits), Unnamed::removed);
}

void handle_incremental_alter_configs(Exchange& exchange, IncrementalAlterConfigsRequest request) {
    alter_configs(exchange, std::move(request), Unnamed::kept);
}

}  // namespace raftd::gateway::kafka
