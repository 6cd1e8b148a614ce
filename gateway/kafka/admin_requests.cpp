// The requests that change topics, their settings and their records, and DescribeConfigs. Each item of a request is
// handled after the previous one, and is checked for permission before anything is revealed about its topic.
//
// Read next: topic_config.h, which translates the settings.
#include "base/format.h"
#include "client/partitions.h"
#include "gateway/kafka/brokers.h"
#include "gateway/kafka/exchange.h"

namespace raftd::gateway::kafka {
namespace {

/// The largest encoding of a result, apart from its name and its settings.
constexpr uint64_t kResultBytesMax = 512;
/// The limit on a response that lists settings, which fits in the smallest MemoryBudget::download_bytes.
constexpr uint64_t kSettingsResponseBytesMax = 22u << 20;
static_assert(Codec::kElementsMax * kResultBytesMax + Codec::kStringBytesMax < kSettingsResponseBytesMax);
/// Metadata lists every replica of every partition. A topic can have a higher factor only if there are as many voters.
constexpr uint32_t kRequestedFactorMax = 9;
constexpr const char* kNoPlacement = "replicas cannot be assigned, because every member stores every partition";

/// Receives the outcome of one item of a request.
using Completion = std::function<void(const Failure&)>;

/// Sends `request` to the leader on behalf of the client, and calls `then` with the outcome.
void execute(Exchange& exchange, const pb::Request& request, Completion then) {
    exchange.query(exchange.on_behalf(request), [then = std::move(then)](const QueryResult& result) {
        then(result ? Failure() : admin_failure(result.error()));
    });
}

ClusterFacts make_cluster_facts(const Exchange& exchange, const pb::RetentionInfo& log) {
    return {log, exchange.backend.session.pool().limits().batch_bytes_max,
            replication_factor_of(0, exchange.backend.registration.lease())};
}

void query_cluster_facts(Exchange& exchange, std::function<void(const Result<ClusterFacts>&)> then) {
    pb::Request request;
    request.mutable_retention();
    exchange.query(request, [&exchange, then = std::move(then)](const QueryResult& log) {
        if (!log) return then(log.error());
        then(make_cluster_facts(exchange, (*log)->retained()));
    });
}

/// Calls `proceed` with the current state of the topic `name` if the topic exists, is not kAllTopic, and the client has
/// the admin permission on it. Otherwise calls `fail`.
void find_changeable(Exchange& exchange, const std::string& name, const Completion& fail,
                     std::function<void(const TopicListing&)> proceed) {
    if (!exchange.may(Permission::admin, name))
        return fail({ErrorCode::topic_authorization_failed,
                     "the client and the gateway need the admin permission; hint: the gateway gets it from raftctl "
                     "tls gateway MEMBER --permissions admin"});
    if (name == kAllTopic) return fail({ErrorCode::invalid_topic, "__all is the entire log; change it with raftctl"});

    exchange.release_listings();  // those of the previous item
    exchange.look_up({name}, [name, fail, proceed = std::move(proceed)](const Result<TopicListing>& listing) {
        if (!listing) return fail(admin_failure(listing.error()));
        if (listing->topics.contains(name)) return proceed(*listing);
        fail({ErrorCode::unknown_topic_or_partition, "the topic does not exist"});
    });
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

/// What the items of AlterConfigs and IncrementalAlterConfigs have in common.
struct Alteration {
    IncrementalAlterConfigsRequest request;
    Unnamed unnamed;
    Result<ClusterFacts> cluster;
    AlterConfigsResponse response = {};
};

void alter_resource(Exchange& exchange, const Alteration& alteration,
                    const IncrementalAlterConfigsRequest::Item& resource, const Completion& then) {
    if (resource.type != ResourceType::topic && !exchange.may(Permission::admin))
        return then({ErrorCode::cluster_authorization_failed, "the admin permission is required"});
    if (resource.type != ResourceType::topic)
        return then({ErrorCode::invalid_request, "only the settings of topics can be changed; use raftctl for others"});

    find_changeable(exchange, resource.name, then, [&, then](const TopicListing& listing) {
        const StoredConfig config = listing.config_of(resource.name);
        if (!alteration.cluster) return then(admin_failure(alteration.cluster.error()));

        pb::Request request;
        pb::ChangeSettings& change = *request.mutable_change_settings();
        change.set_topic(raw(listing.find(resource.name, 0)->id));
        change.set_only_validates(alteration.request.only_validates);
        const Failure failure =
            plan_edits(resource.configs, alteration.unnamed, config, *alteration.cluster, *change.mutable_settings());

        // MirrorMaker periodically repeats the settings of every topic, which must not write to the log.
        if (failure.code != ErrorCode::none || config.contains(change.settings())) return then(failure);
        execute(exchange, request, then);
    });
}

void alter_configs(Exchange& exchange, IncrementalAlterConfigsRequest request, Unnamed unnamed) {
    query_cluster_facts(
        exchange, [&exchange, request = std::move(request), unnamed](const Result<ClusterFacts>& cluster) mutable {
            const auto state = std::make_shared<Alteration>(Alteration{std::move(request), unnamed, cluster});
            const auto alter = [&exchange, state](size_t index, Exchange::Continuation next) {
                const auto& resource = state->request.resources[index];
                alter_resource(exchange, *state, resource, [state, &resource, next](const Failure& failure) {
                    state->response.results.push_back({failure.code, failure.message, resource.type, resource.name});
                    next();
                });
            };
            exchange.for_each(state->request.resources.size(), alter,
                              [&exchange, state] { exchange.respond(std::move(state->response)); });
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
void send_creation(Exchange& exchange, const CreateTopicsRequest::Topic& topic, StoredConfig& config,
                   bool only_validates, const Completion& then) {
    pb::Request request = make_creation(topic.name, partition_count(exchange, topic), config, only_validates);
    request.mutable_create_topics()->set_is_exclusive(true);
    exchange.query(exchange.on_behalf(request), [&config, then](const QueryResult& result) {
        if (!result) return then(admin_failure(result.error()));
        const auto& partitions = (*result)->topics().topics();
        if (!partitions.empty()) config = StoredConfig::of(partitions[0]);
        then({});
    });
}

/// Creates `topic`, and stores its configuration in the last element of `creation.configs`.
void create_topic(Exchange& exchange, Creation& creation, const CreateTopicsRequest::Topic& topic,
                  const Completion& then) {
    StoredConfig& config = creation.configs.emplace_back();
    if (const Failure failure = check_creation(exchange, topic); failure.code != ErrorCode::none) return then(failure);

    // Only a description depends on the default, which a gateway without the read permission cannot learn.
    const bool is_description = may_be_description(to_edits(topic.configs));
    if (is_description && !creation.cluster) return then(admin_failure(creation.cluster.error()));
    config.replication_factor = static_cast<uint32_t>(std::max<int>(topic.replication_factor, 0));

    const Completion create = [&, then](Failure failure) {
        const ClusterFacts cluster = creation.cluster ? *creation.cluster : make_cluster_facts(exchange, {});
        pb::TopicSettings settings;
        if (failure.code == ErrorCode::none)
            failure = plan_edits(to_edits(topic.configs), Unnamed::kept, config, cluster, settings);
        if (failure.code != ErrorCode::none) return then(failure);
        config.own = std::move(settings);
        send_creation(exchange, topic, config, creation.request.only_validates, then);
    };

    // A description is compared with that of the new topic without settings, which depends on the rules.
    if (is_description) return send_creation(exchange, topic, config, true, create);
    create({});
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

/// Creates the missing partitions of `topic`, which has `config`. The existing partitions are named too. If the topic
/// has been deleted since the lookup, the command therefore creates it again, instead of partitions that no Kafka
/// client could see or delete.
void add_partitions(Exchange& exchange, const CreatePartitionsRequest::Topic& topic, const StoredConfig& config,
                    bool only_validates, const Completion& then) {
    const auto make_request = [&](const StoredConfig& sent) {
        return make_creation(topic.name, topic.partition_count, sent, only_validates);
    };
    // A rule may forbid these settings for a new topic. New partitions of an existing topic inherit them anyway.
    const pb::Request without_settings = make_request({.replication_factor = config.replication_factor});
    execute(exchange, make_request(config), [&exchange, without_settings, then](const Failure& failure) {
        if (failure.code != ErrorCode::policy_violation) return then(failure);
        execute(exchange, without_settings, then);
    });
}

void create_partitions(Exchange& exchange, const CreatePartitionsRequest::Topic& topic, bool only_validates,
                       const Completion& then) {
    if (!exchange.may(Permission::append, topic.name))
        return then({ErrorCode::topic_authorization_failed, "the append permission is required"});

    find_changeable(exchange, topic.name, then, [=, &exchange, &topic](const TopicListing& listing) {
        const auto existing = static_cast<int32_t>(listing.topics.at(topic.name).size());
        Failure failure = check_partition_count(topic.partition_count);
        if (topic.partition_count <= existing)
            failure = {ErrorCode::invalid_partitions,
                       fmt::format("the topic has {} partitions, and that number can only increase", existing)};
        else if (topic.assignments && !topic.assignments->empty())
            failure = {ErrorCode::invalid_replica_assignment, kNoPlacement};
        if (failure.code != ErrorCode::none) return then(failure);

        add_partitions(exchange, topic, listing.config_of(topic.name), only_validates, then);
    });
}

/// Deletes the partitions from `index` on, which were added between the lookup of the topic `name` and its deletion.
/// Stops at the first one that does not exist, or if the topic has been created again.
void delete_added_partitions(Exchange& exchange, const std::string& name, uint64_t index, const Completion& then) {
    if (index == kTopicsPerCommandMax) return then({});

    pb::Request lookup;
    for (const std::string& each : {name, partition_name(name, index)}) lookup.mutable_get_topics()->add_names(each);
    exchange.query(lookup, [=, &exchange](const QueryResult& result) {
        if (!result) return then(admin_failure(result.error()));
        const auto& found = (*result)->topics().topics();
        if (found.empty() || found[0].name() == name) return then({});

        pb::Request request;
        request.mutable_delete_topics()->add_topics()->set_id(found[0].id());
        exchange.backend.session.topics().forget(found[0].name(), TopicId{found[0].id()});
        execute(exchange, request, [=, &exchange](const Failure& failure) {
            if (failure.code != ErrorCode::none) return then(failure);
            delete_added_partitions(exchange, name, index + 1, then);
        });
    });
}

void delete_topic(Exchange& exchange, const std::string& name, const Completion& then) {
    if (name == kAllTopic) return then({ErrorCode::topic_authorization_failed});
    find_changeable(exchange, name, then, [=, &exchange](const TopicListing& listing) {
        pb::Request request;
        for (uint64_t index = 0; const TopicListing::Partition& partition : listing.topics.at(name)) {
            request.mutable_delete_topics()->add_topics()->set_id(raw(partition.id));
            exchange.backend.session.topics().forget(partition_name(name, index++), partition.id);
        }

        execute(exchange, request, [=, &exchange, count = listing.topics.at(name).size()](const Failure& failure) {
            if (failure.code != ErrorCode::none) return then(failure);
            delete_added_partitions(exchange, name, count, then);
        });
    });
}

// Records

/// Trims `partition`, which is null if it does not exist, before `offset`. Stores the outcome in `result`.
void trim_partition(Exchange& exchange, const TopicListing::Partition* partition, int64_t offset,
                    DeleteRecordsResponse::Partition& result, const Exchange::Continuation& next) {
    if (partition == nullptr) {
        result.error = ErrorCode::unknown_topic_or_partition;
        return next();
    }

    const Position before = offset == DeleteRecordsRequest::kEnd ? partition->end : to_position(offset);
    const auto complete = [=, &exchange, &result](const Failure& failure) {
        result.error = failure.code;
        if (failure.code != ErrorCode::none) return next();
        // Later records may be dead too. If the search for the first record fails, the deletion
        // has still succeeded, so the result is the known lower bound.
        exchange.await([=, &exchange, &result](Instant) {
            exchange.mark_long_poll();
            ListOffsetsResponse::Partition earliest;
            if (before < partition->end && !find_offset(exchange, *partition, ListOffsetsRequest::kEarliest, earliest))
                return false;
            result.low_watermark = std::max(to_offset(std::max(before, partition->position_floor)), earliest.offset);
            next();
            return true;
        });
    };

    if (before == Position{} || before > partition->end) return complete({ErrorCode::offset_out_of_range});
    if (before <= partition->position_floor) return complete({});

    pb::Request request;
    request.mutable_trim_topic()->set_topic(raw(partition->id));
    request.mutable_trim_topic()->set_before(raw(before));
    execute(exchange, request, complete);
}

void trim_partitions(Exchange& exchange, const PerTopic<DeleteRecordsRequest::Partition>& topic,
                     std::vector<DeleteRecordsResponse::Partition>& results, const Exchange::Continuation& next) {
    const auto fail = [&exchange, &topic, &results, next](const Failure& failure) {
        // The response has no message, and Kafka Streams only retries.
        exchange.log_rejection("kafka_topic",
                               fmt::format("cannot delete records of {}: {}",
                                           to_kafka_string(topic.name, kTopicNameBytesMax), *failure.message));
        for (DeleteRecordsResponse::Partition& result : results) result.error = failure.code;
        next();
    };

    find_changeable(exchange, topic.name, fail, [&, fail, next](const TopicListing& found) {
        // As in Kafka, an empty policy allows this request.
        if (found.config_of(topic.name).cleanup() == pb::TopicSettings::COMPACT)
            return fail({ErrorCode::policy_violation, "its cleanup.policy does not include delete"});
        const auto trim = [&, listing = std::make_shared<TopicListing>(found)](size_t p, Exchange::Continuation then) {
            const auto [index, offset] = topic.partitions[p];
            trim_partition(exchange, listing->find(topic.name, index), offset, results[p], then);
        };
        exchange.for_each(results.size(), trim, next);
    });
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
        default: return {ErrorCode::request_timed_out, message};
    }
}

void handle_create_topics(Exchange& exchange, CreateTopicsRequest request) {
    query_cluster_facts(
        exchange, [&exchange, request = std::move(request)](const Result<ClusterFacts>& cluster) mutable {
            const auto state = std::make_shared<Creation>(Creation{std::move(request), cluster});
            const auto create = [&exchange, state](size_t index, Exchange::Continuation next) {
                const CreateTopicsRequest::Topic& topic = state->request.topics[index];
                create_topic(exchange, *state, topic, [state, &topic, next](const Failure& failure) {
                    state->response.results.push_back({topic.name, failure.code, failure.message});
                    next();
                });
            };

            exchange.for_each(state->request.topics.size(), create, [&exchange, state] {
                uint64_t bytes = 0;
                for (const StoredConfig& config : state->configs) bytes += described_bytes_max(config);
                respond_with_settings(exchange, state->request.topics, bytes, [=, &exchange](size_t index) {
                    return describe_creation(exchange, *state, index);
                });
            });
        });
}

void handle_create_partitions(Exchange& exchange, CreatePartitionsRequest decoded) {
    const auto request = std::make_shared<CreatePartitionsRequest>(std::move(decoded));
    const auto response = std::make_shared<CreateTopicsResponse>();
    const auto create = [=, &exchange](size_t index, Exchange::Continuation next) {
        create_partitions(exchange, request->topics[index], request->only_validates, [=](const Failure& failure) {
            response->results.push_back({request->topics[index].name, failure.code, failure.message});
            next();
        });
    };
    exchange.for_each(request->topics.size(), create, [=, &exchange] { exchange.respond(std::move(*response)); });
}

void handle_delete_topics(Exchange& exchange, DeleteTopicsRequest request) {
    const auto response = std::make_shared<DeleteResponse>();
    for (std::string& name : request.names) response->results.push_back({std::move(name)});
    const auto remove = [=, &exchange](size_t index, Exchange::Continuation next) {
        delete_topic(exchange, response->results[index].name, [=](const Failure& failure) {
            response->results[index].error = failure.code;
            next();
        });
    };
    exchange.for_each(response->results.size(), remove, [=, &exchange] { exchange.respond(std::move(*response)); });
}

void handle_delete_records(Exchange& exchange, DeleteRecordsRequest decoded) {
    const auto request = std::make_shared<DeleteRecordsRequest>(std::move(decoded));
    const auto response = std::make_shared<DeleteRecordsResponse>();
    response->topics = mirror_topics<DeleteRecordsResponse>(request->topics);
    const auto trim = [=, &exchange](size_t index, Exchange::Continuation next) {
        trim_partitions(exchange, request->topics[index], response->topics[index].partitions, next);
    };
    exchange.for_each(request->topics.size(), trim, [=, &exchange] { exchange.respond(std::move(*response)); });
}

void handle_describe_configs(Exchange& exchange, DescribeConfigsRequest decoded) {
    const auto request = std::make_shared<DescribeConfigsRequest>(std::move(decoded));
    std::set<std::string> names;
    for (const DescribeConfigsRequest::Item& resource : request->resources) names.insert(resource.name);

    exchange.look_up(std::move(names), [&exchange, request](const Result<TopicListing>& found) {
        const auto listing = std::make_shared<Result<TopicListing>>(found);
        query_cluster_facts(exchange, [=, &exchange](const Result<ClusterFacts>& cluster) {
            uint64_t bytes = 0;
            for (const DescribeConfigsRequest::Item& resource : request->resources) {
                const bool is_found = *listing && (*listing)->topics.contains(resource.name);
                if (is_found)
                    bytes += described_bytes_max((*listing)->config_of(resource.name));
                else if (resource.type == ResourceType::broker)
                    bytes += described_bytes_max({});
            }
            if (request->wants_synonyms) bytes *= 2;

            respond_with_settings(exchange, request->resources, bytes, [=, &exchange](size_t index) {
                return describe_resource(exchange, request->resources[index], request->wants_synonyms, *listing,
                                         cluster);
            });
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
