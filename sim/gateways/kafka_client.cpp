#include "sim/gateways/kafka_client.h"

namespace raftd::sim {

using kafka::ErrorCode;

void KafkaClient::reset() {
    for (auto& [key, open] : channels_) context_.fleet.close(*open.connection);
    channels_.clear();
    brokers_.clear();
    coordinator_.clear();
    is_metadata_stale_ = true;
    metadata_at_ = find_coordinator_at_ = {};
}

void KafkaClient::run() {
    for (auto next = channels_.begin(); next != channels_.end();) {
        const auto entry = next++;
        Channel& open = entry->second;
        while (receive(open)) continue;
        const bool is_overdue = !open.requests.empty() && now() >= open.requests.front().deadline;
        if (!is_overdue && !open.connection->is_closed_by_gateway) continue;

        // Drop the connection, forget what led to this broker, and fail the requests in flight.
        on_error(fmt::format("{} from {}", is_overdue ? "a timeout" : "a disconnect", open.broker));
        context_.fleet.close(*open.connection);
        if (entry->first.second == Purpose::records) invalidate_metadata();
        if (entry->first.second == Purpose::group && open.broker == coordinator_) coordinator_.clear();
        if (entry->first.second == Purpose::discovery) std::erase(brokers_, open.broker);
        for (const Channel::Request& request : open.requests) request.complete(nullptr);
        channels_.erase(entry);
    }

    if (is_metadata_stale_ && now() >= metadata_at_) refresh_metadata();
    step();
}

/// Completes the oldest request and returns true if its response has arrived.
bool KafkaClient::receive(Channel& from) {
    std::string& input = from.connection->received;
    int32_t size = 0, id = 0;
    kafka::Codec::decoder(input)(size, id);
    // A response starts with its size and its correlation ID, of 4 bytes each. The size does not count itself.
    if (input.size() < 8 || std::ssize(input) < size + 4) return false;

    if (from.requests.empty() || from.requests.front().id != id) {
        checker_.fail(GatewayCheck::protocol, "{} got an unexpected response from {}", name_, from.broker);
        return false;
    }

    const std::string_view bytes = std::string_view(input).substr(0, static_cast<size_t>(size) + 4);
    if (const std::optional<Instant> sent_at = from.requests.front().authenticated_at)
        checker_.on_token_used(from.token, from.connection->gateway, *sent_at, true);
    from.requests.front().complete(&bytes);
    from.requests.pop_front();
    input.erase(0, static_cast<size_t>(size) + 4);
    return true;
}

KafkaClient::Channel& KafkaClient::channel(const std::string& broker, Purpose purpose) {
    if (const auto found = channels_.find({broker, purpose}); found != channels_.end()) return found->second;
    Channel& opened = channels_[{broker, purpose}] = {broker, connect(broker), token()};
    if (!opened.token.empty()) authenticate(opened);
    return opened;
}

/// Unlike real clients, does not wait for the responses, which also tests the requests that follow a failure.
void KafkaClient::authenticate(Channel& to) {
    call(to, kafka::kSaslHandshake, {"PLAIN"}, [](const auto*) {});
    kafka::SaslAuthenticateRequest request;
    request.message.data = std::string("\0user\0", 6) + to.token;
    call(to, kafka::kSaslAuthenticate, request, [this, &to, sent_at = now()](const auto* response) {
        if (response != nullptr && response->error != ErrorCode::none)
            on_token_refused(to.token, to.connection->gateway, sent_at);
    });
}

std::string KafkaClient::any_broker() {
    return brokers_.empty() ? bootstrap_gateway() : brokers_[random_.below(brokers_.size())];
}

void KafkaClient::refresh_metadata() {
    metadata_at_ = kNever;
    kafka::MetadataRequest request;
    request.topics = {kMarkTopic, kKafkaPartitions.front().topic, kKafkaPartitions.back().topic};

    call(channel(any_broker(), Purpose::discovery), kafka::kMetadata, request, [this](const auto* response) {
        metadata_at_ = backoff();
        if (response == nullptr) return;

        std::map<int32_t, std::string> hosts;
        brokers_.clear();
        for (const auto& broker : response->brokers) brokers_.push_back(hosts[broker.id] = broker.host);

        leaders_ = {};
        for (const auto& topic : response->topics)
            for (const auto& partition : topic.partitions)
                for (size_t i = 0; i < leaders_.size(); ++i)
                    if (topic.name == kKafkaPartitions[i].topic && partition.index == kKafkaPartitions[i].index)
                        leaders_[i] = hosts[partition.leader_id];
        is_metadata_stale_ = std::ranges::count(leaders_, "") != 0;
        if (is_metadata_stale_) on_error("metadata without a leader");
    });
}

KafkaClient::Channel* KafkaClient::coordinator(const std::string& group) {
    if (!coordinator_.empty()) return &channel(coordinator_, Purpose::group);
    if (now() < find_coordinator_at_) return nullptr;
    find_coordinator_at_ = kNever;
    call(channel(any_broker(), Purpose::discovery), kafka::kFindCoordinator, {group}, [this](const auto* response) {
        find_coordinator_at_ = backoff();
        if (response != nullptr && check_group_error("FindCoordinator", response->error)) coordinator_ = response->host;
    });
    return nullptr;
}

bool KafkaClient::check_group_error(std::string_view request, ErrorCode error) {
    if (error == ErrorCode::none) return true;
    on_error(fmt::format("code {} for {} from {}", static_cast<int>(error), request,
                         coordinator_.empty() ? "a broker" : coordinator_));
    if (error == ErrorCode::not_coordinator || error == ErrorCode::coordinator_not_available) coordinator_.clear();
    return false;
}

void KafkaClient::commit(Channel& to, const kafka::MemberIdentity& sender,
                         std::vector<kafka::PerTopic<kafka::OffsetCommitRequest::Partition>> topics,
                         std::function<void(ErrorCode)> then, const std::set<std::string>& outdated) {
    const int64_t serial = checker_.create_commit();
    if (trace_.enabled) trace(fmt::format("sends commit {} to {}", serial, to.broker));
    topics.push_back({kMarkTopic, {{0, serial}}});

    const auto complete = [this, serial, outdated,
                           then = std::move(then)](const kafka::OffsetCommitResponse* response) {
        if (response == nullptr) return then(ErrorCode::request_timed_out);
        for (const auto& [topic, partitions] : response->topics)
            for (const auto& [index, result] : partitions)
                if (result == ErrorCode::none && outdated.contains(partition_name(topic, static_cast<uint64_t>(index))))
                    checker_.fail(GatewayCheck::recreated_topic, "{} committed in a newer topic {}", name_, topic);
        // The mark is the last topic of the request, and its result stands for the whole commit.
        const ErrorCode error = response->topics.back().partitions.at(0).error;
        if (check_group_error("OffsetCommit", error)) checker_.on_commit_acked(serial);
        if (error == ErrorCode::unknown_topic_or_partition) invalidate_metadata();
        then(error);
    };

    call(to, kafka::kOffsetCommit, {.sender = sender, .topics = std::move(topics)}, complete);
    checker_.on_commit_sent(serial, to.connection);
}

}  // namespace raftd::sim
