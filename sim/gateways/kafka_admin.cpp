// A Kafka admin client. It repeats one sequence of requests for a topic and a group of its own, and checks that each
// response reflects the changes that were acknowledged earlier. After a failure, it starts the sequence again.
#include "sim/gateways/kafka_client.h"

namespace raftd::sim {
namespace {

using kafka::ErrorCode;

constexpr char kManagedTopic[] = "managed", kManagedGroup[] = "manager";
constexpr int32_t kManagedPartitionsMax = 4;

class KafkaAdmin final : public KafkaClient {
public:
    KafkaAdmin(ClientContext& context, uint32_t number) : KafkaClient(context, number, "admin") {
        on_progress("administer", {});
    }

private:
    void reset() override {
        KafkaClient::reset();
        send_at_ = {};
        next_ = 0;
    }

    void step() override {
        constexpr void (KafkaAdmin::*kSequence[])(Channel&) = {
            &KafkaAdmin::create_topic,     &KafkaAdmin::replace_settings, &KafkaAdmin::produce,
            &KafkaAdmin::delete_records,   &KafkaAdmin::list_offsets,     &KafkaAdmin::change_settings,
            &KafkaAdmin::add_partition,    &KafkaAdmin::describe_sizes,   &KafkaAdmin::describe_settings,
            &KafkaAdmin::commit_offset,    &KafkaAdmin::list_groups,      &KafkaAdmin::delete_offset,
            &KafkaAdmin::describe_cluster, &KafkaAdmin::describe_acls,    &KafkaAdmin::change_compression};

        if (now() < send_at_) return;
        const auto action = kSequence[next_ % std::size(kSequence)];
        const bool is_for_group = action == &KafkaAdmin::commit_offset || action == &KafkaAdmin::list_groups ||
                                  action == &KafkaAdmin::delete_offset;
        Channel* const to = is_for_group ? coordinator(kManagedGroup) : &channel(any_broker(), Purpose::discovery);
        if (to == nullptr) return;

        send_at_ = kNever;
        (this->*action)(*to);
    }

    /// Sends `request`. `examine` gets the response, and returns its error code.
    template <class Request, class Response>
    void send(Channel& to, kafka::Api<Request, Response> api, std::type_identity_t<Request> request,
              std::type_identity_t<std::function<ErrorCode(const Response&)>> examine) {
        call(to, api, std::move(request), [=, this, sent_at = now()](const Response* response) {
            const ErrorCode error = response != nullptr ? examine(*response) : ErrorCode::request_timed_out;
            send_at_ = backoff();
            if (check_group_error(kafka::request_name(api.key), error)) {
                ++next_;
                return on_progress("administer", sent_at);
            }

            next_ = 0;
            if (!is_transient(error))
                checker_.fail(GatewayCheck::protocol, "{} got code {} for {}", name_, static_cast<int>(error),
                              kafka::request_name(api.key));
        });
    }

    static bool is_transient(ErrorCode error) {
        using enum ErrorCode;
        // A delayed change can make the topic compacted, and a delayed OffsetDelete can remove the group.
        constexpr ErrorCode kTransient[] = {request_timed_out,   not_leader_or_follower, not_enough_replicas,
                                            kafka_storage_error, not_coordinator,        coordinator_not_available,
                                            policy_violation,    invalid_record,         group_id_not_found};
        return std::ranges::count(kTransient, error) != 0;
    }

    void expect(bool holds, std::string_view problem) {
        if (!holds) checker_.fail(GatewayCheck::lost_change, "{} finds that {}", name_, problem);
    }

    void create_topic(Channel& to) {
        const kafka::CreateTopicsRequest::Topic topic{kManagedTopic, 1, {}, {{"cleanup.policy", "compact"}}};
        send(to, kafka::kCreateTopics, {{topic}}, [this](const auto& response) {
            const ErrorCode error = response.results.at(0).error;
            if (error != ErrorCode::none && error != ErrorCode::topic_already_exists) return error;
            expect(error != ErrorCode::none || partitions_ == 0, "its topic did not exist");
            partitions_ = std::max(partitions_, 1);
            return ErrorCode::none;
        });
    }

    /// Returns a new value for delete.retention.ms, which may take effect at any later time unless it is acknowledged.
    std::string create_value() { return *unsettled_values_.insert(std::to_string(++value_count_ + 1000)).first; }
    ErrorCode on_altered(const kafka::AlterConfigsResponse& response, const std::string& value) {
        if (response.results.at(0).error == ErrorCode::none) unsettled_values_.erase(value_ = value);
        return response.results.at(0).error;
    }

    void replace_settings(Channel& to) {
        const std::string value = create_value();
        send(to, kafka::kAlterConfigs,
             {{{kafka::ResourceType::topic, kManagedTopic, {{"retention.ms", "-1"}, {"delete.retention.ms", value}}}}},
             [=, this](const auto& response) { return on_altered(response, value); });
    }

    void change_settings(Channel& to) {
        const std::string value = create_value();
        const std::vector<kafka::ConfigEdit> edits{{"cleanup.policy", "compact", kafka::ConfigEdit::Operation::append},
                                                   {"delete.retention.ms", value}};
        send(to, kafka::kIncrementalAlterConfigs, {{{kafka::ResourceType::topic, kManagedTopic, edits}}},
             [=, this](const auto& response) { return on_altered(response, value); });
    }

    /// Changes the codec of a topic that the consumers read. The output of gzip depends on the CPU, so it is left out.
    void change_compression(Channel& to) {
        constexpr const char* kCodecs[] = {"producer", "snappy", "lz4", "zstd"};
        const std::vector<kafka::ConfigEdit> edits{{"compression.type", kCodecs[random_.below(std::size(kCodecs))]}};
        send(to, kafka::kIncrementalAlterConfigs,
             {{{kafka::ResourceType::topic, kKafkaPartitions.front().topic, edits}}}, [](const auto& response) {
                 const ErrorCode error = response.results.at(0).error;
                 return error == ErrorCode::unknown_topic_or_partition ? ErrorCode::none : error;  // not created yet
             });
    }

    void describe_settings(Channel& to) {
        send(to, kafka::kDescribeConfigs,
             {{{kafka::ResourceType::topic, kManagedTopic, kafka::Values{"delete.retention.ms"}}}},
             [this](const auto& response) {
                 for (const kafka::ConfigEntry& entry : response.results.at(0).configs)
                     expect(entry.value == value_ || unsettled_values_.contains(entry.value),
                            fmt::format("a setting is {} instead of {}", entry.value, value_));
                 return response.results.at(0).error;
             });
    }

    void produce(Channel& to) {
        const kafka::Values values{checker_.create_record(number_, false, 0),
                                   checker_.create_record(number_, false, 0)};
        const std::string batch =
            kafka::seal({.last_offset_delta = 1, .record_count = 2}, kafka::encode_records(values));
        send(to, kafka::kProduce, {.topics = {{kManagedTopic, {{0, {batch}}}}}}, [this](const auto& response) {
            const auto& result = response.topics.at(0).partitions.at(0);
            if (result.error == ErrorCode::none) last_offset_ = result.base_offset + 1;
            return result.error;
        });
    }

    void delete_records(Channel& to) {
        send(to, kafka::kDeleteRecords, {{{kManagedTopic, {{0, last_offset_}}}}}, [this](const auto& response) {
            const auto& result = response.topics.at(0).partitions.at(0);
            expect(result.error != ErrorCode::none || result.low_watermark >= last_offset_, "records were not deleted");
            return result.error;
        });
    }

    void list_offsets(Channel& to) {
        send(to, kafka::kListOffsets, {{{kManagedTopic, {{0, kafka::ListOffsetsRequest::kEarliest}}}}},
             [this](const auto& response) {
                 const auto& result = response.topics.at(0).partitions.at(0);
                 expect(result.error != ErrorCode::none || result.offset >= last_offset_, "deleted records are back");
                 return result.error;
             });
    }

    void add_partition(Channel& to) {
        const int32_t count = std::min(partitions_ + 1, kManagedPartitionsMax);
        send(to, kafka::kCreatePartitions, {{{kManagedTopic, count}}}, [=, this](const auto& response) {
            const ErrorCode error = response.results.at(0).error;
            if (error != ErrorCode::none && error != ErrorCode::invalid_partitions) return error;
            partitions_ = count;
            return ErrorCode::none;
        });
    }

    void describe_sizes(Channel& to) {
        kafka::DescribeLogDirsRequest request;
        if (random_.chance(0.5)) request.topics = {{kManagedTopic, {0, 1, 2, 3}}};
        send(to, kafka::kDescribeLogDirs, request, [this](const auto& response) {
            const auto& topics = response.results.at(0).topics;
            const auto topic =
                std::ranges::find_if(topics, [](const auto& each) { return each.name == kManagedTopic; });
            expect(topic != topics.end() && std::ssize(topic->partitions) >= partitions_, "a partition is missing");
            return ErrorCode::none;
        });
    }

    void commit_offset(Channel& to) {
        ++unsettled_commits_;
        send(to, kafka::kOffsetCommit, {.sender = {kManagedGroup}, .topics = {{kManagedTopic, {{0, last_offset_}}}}},
             [this, connection = to.connection](const auto& response) {
                 const ErrorCode error = response.topics.at(0).partitions.at(0).error;
                 if (error == ErrorCode::none) --unsettled_commits_;
                 committed_through_ = connection;
                 return error;
             });
    }

    void list_groups(Channel& to) {
        send(to, kafka::kListGroups, {{"Empty"}}, [this](const auto& response) {
            is_listed_ = false;
            for (const auto& group : response.groups) {
                // Version 3 has no states.
                expect(group.state == "Empty" || group.state.empty(),
                       fmt::format("a list of empty groups has the state {}", group.state));
                is_listed_ |= group.name == kManagedGroup;
            }
            return response.error;
        });
    }

    // Only the coordinator lists groups, and it accepts changes only through connections from its own epoch. If one
    // connection has committed and deleted the offset, the list in between therefore came from the coordinator.
    void delete_offset(Channel& to) {
        const bool must_be_listed = to.connection == committed_through_ && unsettled_commits_ == 0;
        send(to, kafka::kOffsetDelete, {kManagedGroup, {{kManagedTopic, {{0}}}}}, [=, this](const auto& response) {
            if (response.error != ErrorCode::none) return response.error;
            expect(is_listed_ || !must_be_listed, "its group was not listed");
            return response.topics.at(0).partitions.at(0).error;
        });
    }

    void describe_cluster(Channel& to) {
        send(to, kafka::kDescribeCluster, {}, [](const auto& response) {
            return response.cluster.brokers.empty() ? ErrorCode::invalid_request : ErrorCode::none;
        });
    }

    void describe_acls(Channel& to) {
        send(to, kafka::kDescribeAcls, {}, [](const auto& response) {
            return response.error == ErrorCode::security_disabled ? ErrorCode::none : ErrorCode::invalid_request;
        });
    }

    size_t next_ = 0;    // the place in the sequence
    Instant send_at_{};  // kNever while a request is in flight
    // What has been acknowledged. These fields survive a restart, because they are part of the check.
    int32_t partitions_ = 0;
    int64_t last_offset_ = 0;
    std::string value_;
    std::set<std::string> unsettled_values_;
    uint64_t value_count_ = 0;
    uint64_t unsettled_commits_ = 0;  // Each of these may create the group at any later time.
    std::shared_ptr<GatewayConnection> committed_through_;
    bool is_listed_ = false;  // The latest list of groups had kManagedGroup.
};

}  // namespace

std::unique_ptr<GatewayClient> make_kafka_admin(ClientContext& context, uint32_t number) {
    return std::make_unique<KafkaAdmin>(context, number);
}

}  // namespace raftd::sim
