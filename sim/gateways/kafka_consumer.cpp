// A simulated member of a consumer group, modeled on the Java client with an eager assignor. It sends heartbeats in the
// background, also while a long job keeps it busy. It gives up its partitions only between jobs, and commits before it
// joins again or leaves. This file also has a client that only commits.
#include "sim/gateways/kafka_client.h"

namespace raftd::sim {
namespace {

using kafka::ErrorCode;

constexpr char kConsumerGroup[] = "workers";
constexpr Duration kHeartbeatInterval = seconds(1), kFetchWait = seconds(1);

class KafkaConsumer final : public KafkaClient {
public:
    KafkaConsumer(ClientContext& context, uint32_t number, bool is_static)
        : KafkaClient(context, number, is_static ? "static" : "consumer"),
          instance_id_(is_static ? std::optional(name_) : std::nullopt),
          session_timeout_(seconds(static_cast<int64_t>(random_.between(6, 10)))),
          rebalance_timeout_(seconds(static_cast<int64_t>(random_.between(8, 15)))) {
        on_progress("commit", {});
    }

private:
    enum class Phase : uint8_t { joining, syncing, stable };
    static constexpr int64_t kCommitted = -10;  // a position that OffsetFetch has yet to supply
    static constexpr int64_t kEarliest = kafka::ListOffsetsRequest::kEarliest;
    struct Partition {
        int64_t position = kCommitted;
        Instant request_at{};      // kNever while a request is in flight
        TopicId topic = kNoTopic;  // when the partition was assigned
    };
    /// The state of one process.
    struct Member {
        Phase phase = Phase::joining;
        std::string id = {};
        int32_t generation = -1;
        std::vector<kafka::NamedBytes> assignments = {};  // computed by the leader
        std::map<size_t, Partition> partitions = {};      // by index into kKafkaPartitions
        bool must_rejoin = false, is_lost = false, is_leaving = false, must_exit = false;
        Instant request_at{};    // for the next join, sync or commit; kNever while one is in flight
        Instant heartbeat_at{};  // likewise
        Instant busy_until{}, commit_at{}, rejoin_by = kNever;
        // When the latest requests were sent that extended the session, and that found no rebalance in progress.
        Instant contact_at{}, stable_at{};
        std::string token = {};  // of the latest join
    };

    void reset() override {
        KafkaClient::reset();
        revoke();
        member_ = {};
    }
    kafka::MemberIdentity identity() const { return {kConsumerGroup, member_.generation, member_.id, instance_id_}; }

    void step() override {
        if (member_.must_exit) return restart(seconds(1));
        Channel* const to = coordinator(kConsumerGroup);
        if (member_.phase != Phase::stable) {
            if (to == nullptr || now() < member_.request_at) return;
            if (member_.is_leaving) return leave(*to);
            return member_.phase == Phase::joining ? join(*to) : sync(*to);
        }

        // A member that has had no contact for a whole session must assume that it has lost its partitions.
        if (now() >= member_.contact_at + session_timeout_) member_.must_rejoin = member_.is_lost = true;
        if (to != nullptr && !member_.is_lost && now() >= member_.heartbeat_at) heartbeat(*to);

        if (now() < member_.busy_until && context_.is_erratic) return;
        if (context_.is_erratic && random_.chance(0.001)) member_.must_rejoin = member_.is_leaving = true;

        // Before it joins again, the member gets a few seconds to commit its positions.
        if (member_.must_rejoin && member_.rejoin_by == kNever) {
            member_.rejoin_by = now() + seconds(3);
            member_.commit_at = now();
        }
        const bool can_wait_no_longer = member_.is_lost || now() >= member_.rejoin_by;
        if (member_.must_rejoin && member_.request_at != kNever && can_wait_no_longer) return revoke();

        if (to != nullptr && now() >= std::max(member_.request_at, member_.commit_at)) commit_positions(*to);
        if (!member_.must_rejoin) read_partitions(to);
    }

    // Membership

    void revoke() {
        context_.owners.erase(number_);
        member_.partitions.clear();
        member_.phase = Phase::joining;
        member_.must_rejoin = member_.is_lost = false;
        member_.rejoin_by = kNever;
        ++assignment_;
    }

    /// Sends JoinGroup. If the response makes this consumer the group's leader, it also assigns the partitions.
    void join(Channel& to) {
        member_.request_at = kNever;
        member_.token = to.token;
        ++context_.joins;
        kafka::JoinGroupRequest request{
            kConsumerGroup,
            static_cast<int32_t>(session_timeout_.ms()),
            static_cast<int32_t>(rebalance_timeout_.ms()),
            member_.id,
            instance_id_,
            "consumer",
            {{"range", kafka::make_subscription({kKafkaPartitions.front().topic, kKafkaPartitions.back().topic})}}};

        const auto complete = [this](const kafka::JoinGroupResponse* response) {
            member_.request_at = backoff();
            if (response == nullptr) return;
            if (response->error == ErrorCode::member_id_required) member_.id = response->member_id;
            if (!check_membership("JoinGroup", response->error)) return;

            member_.id = response->member_id;
            // The leader must not be an earlier process of this static member, which no longer exists.
            if (response->leader_id != member_.id && used_ids_.contains(response->leader_id))
                checker_.fail(GatewayCheck::progress, "no member watches the topics after {} has restarted", name_);
            if (instance_id_) used_ids_.insert(member_.id);

            member_.generation = response->generation;
            member_.phase = Phase::syncing;
            member_.request_at = now();
            member_.assignments.clear();

            if (response->skips_assignment) return;
            for (const auto& other : response->members) member_.assignments.push_back({other.id});
            // An assignment has one byte for each partition. The partitions move in each generation.
            for (size_t i = 0; i < kKafkaPartitions.size() && !response->members.empty(); ++i)
                member_.assignments[(i + static_cast<size_t>(member_.generation)) % response->members.size()]
                    .bytes.data += static_cast<char>(i);
        };

        const auto api = random_.chance(0.3) ? kafka::kJoinGroupOfLibrdkafka : kafka::kJoinGroupInTwoSteps;
        call(to, api, request, complete, seconds(15));  // the longest rebalance timeout
    }

    void sync(Channel& to) {
        member_.request_at = kNever;
        const auto complete = [this, sent_at = now(), broker = to.broker](const kafka::SyncGroupResponse* response) {
            member_.request_at = backoff();
            member_.phase = Phase::joining;
            if (response == nullptr || !check_membership("SyncGroup", response->error)) return;

            member_.phase = Phase::stable;
            member_.must_rejoin = member_.is_lost = false;
            Ownership& owner = context_.owners[number_];
            owner.token = member_.token;
            for (const char index : response->assignment.data) {
                const auto number = static_cast<size_t>(index);
                member_.partitions[number] = {.topic = checker_.find_topic(kKafkaPartitions[number].name())};
                owner.partitions |= 1u << index;
            }

            coverage_.hit(CoveragePoint::group_rebalanced);
            on_contact(sent_at, ErrorCode::none, broker);
            trace(owner.description);
        };

        call(to, kafka::kSyncGroup, {identity(), member_.assignments, "consumer", "range"}, complete, session_timeout_);
    }

    /// Ends a graceful shutdown. A static member stays in its group.
    void leave(Channel& to) {
        member_.request_at = kNever;
        member_.must_exit = instance_id_.has_value();
        if (member_.must_exit) return;
        call(to, kafka::kLeaveGroup, {kConsumerGroup, member_.id}, [this](const auto*) { member_.must_exit = true; });
    }

    void heartbeat(Channel& to) {
        member_.heartbeat_at = kNever;
        call(to, kafka::kHeartbeat, {identity()},
             [this, assignment = assignment_, sent_at = now(), broker = to.broker](const auto* response) {
                 member_.heartbeat_at = response == nullptr ? backoff() : now() + kHeartbeatInterval;
                 if (response == nullptr || assignment != assignment_) return;
                 check_membership("Heartbeat", response->error);
                 on_contact(sent_at, response->error, broker);
             });
    }

    /// Returns true if `error` is ErrorCode::none. Otherwise prepares what the error requires.
    bool check_membership(std::string_view request, ErrorCode error) {
        if (error == ErrorCode::unknown_member_id) member_.id.clear();
        member_.must_exit |= error == ErrorCode::fenced_instance_id;
        member_.is_lost |= error == ErrorCode::unknown_member_id || error == ErrorCode::illegal_generation;
        member_.must_rejoin |= member_.is_lost || error == ErrorCode::rebalance_in_progress;
        return check_group_error(request, error);
    }

    /// Extends the claim to the partitions according to the result of a request, and checks the other claims.
    void on_contact(Instant sent_at, ErrorCode error, const std::string& broker) {
        if (error == ErrorCode::none) member_.stable_at = sent_at;
        if (error == ErrorCode::none || error == ErrorCode::rebalance_in_progress) member_.contact_at = sent_at;

        // The claim ends when a coordinator could first expire the member, which is sooner if its clock is fast.
        const auto shortest = [this](Duration timeout) {
            return Duration{static_cast<int64_t>(static_cast<double>(timeout.ns) / (1 + context_.rate_spread))};
        };
        Ownership& own = context_.owners.at(number_);
        own.valid_until =
            std::min(member_.contact_at + shortest(session_timeout_), member_.stable_at + shortest(rebalance_timeout_));
        own.description =
            fmt::format("{} (generation {}, partitions {:04b}, last code {} from {}{})", name_, member_.generation,
                        own.partitions, static_cast<int>(error), broker, now() < member_.busy_until ? ", busy" : "");
        coverage_.hit(CoveragePoint::busy_in_rebalance,
                      now() < member_.busy_until && error == ErrorCode::rebalance_in_progress);

        // Two members may own a partition at once only if one has timed out or lost its token, because the coordinator
        // then rightly goes on without it.
        const auto is_current = [this](const Ownership& claim) {
            return now() < claim.valid_until && (claim.token.empty() || checker_.is_valid(claim.token));
        };
        for (const auto& [client, other] : context_.owners) {
            const bool overlaps = client != number_ && (own.partitions & other.partitions) != 0;
            if (overlaps && is_current(own) && is_current(other))
                checker_.fail(GatewayCheck::shared_partition, "{} and {} own the same partition", own.description,
                              other.description);
        }
    }

    // Records

    void commit_positions(Channel& to) {
        std::vector<kafka::PerTopic<kafka::OffsetCommitRequest::Partition>> topics;
        for (const auto& [index, partition] : member_.partitions)
            if (partition.position >= 0)
                topics.push_back(
                    {kKafkaPartitions[index].topic, {{kKafkaPartitions[index].index, partition.position}}});

        // An offset in a deleted topic must not be committed in a newer topic with the same name.
        std::set<std::string> outdated;
        for (const auto& [index, partition] : member_.partitions)
            if (const std::string name = kKafkaPartitions[index].name(); checker_.find_topic(name) != partition.topic)
                outdated.insert(name);

        member_.request_at = kNever;
        const auto complete = [this, sent_at = now(), is_last = member_.must_rejoin](ErrorCode error) {
            member_.request_at = error == ErrorCode::none ? now() : backoff();
            if (error != ErrorCode::none) return void(check_membership("OffsetCommit", error));
            on_progress("commit", sent_at);
            if (is_last) member_.rejoin_by = now();
            if (!member_.must_rejoin) member_.commit_at = now() + random_time(milliseconds(500), seconds(3));
        };
        commit(to, identity(), topics, complete, outdated);
    }

    void read_partitions(Channel* coordinator_channel) {
        std::map<std::string, std::vector<size_t>> fetches;  // by broker
        for (auto& [index, partition] : member_.partitions) {
            const std::string broker = leader_of(index);
            if (now() < partition.request_at) continue;
            if (partition.position == kCommitted) {
                if (coordinator_channel != nullptr) fetch_offset(*coordinator_channel, index);
            } else if (!broker.empty() && !channel(broker, Purpose::records).is_fetching) {
                if (partition.position == kEarliest)
                    list_offset(channel(broker, Purpose::records), index);
                else
                    fetches[broker].push_back(index);
            }
        }

        for (const auto& [broker, indexes] : fetches) fetch(channel(broker, Purpose::records), indexes);
    }

    /// Ends the request for a partition. Returns null if the partition has been revoked since `assignment`.
    Partition* complete_request(size_t index, uint64_t assignment) {
        if (assignment != assignment_) return nullptr;
        Partition& partition = member_.partitions.at(index);
        partition.request_at = backoff();
        return &partition;
    }

    void fetch_offset(Channel& to, size_t index) {
        member_.partitions[index].request_at = kNever;
        kafka::OffsetFetchRequest request{kConsumerGroup};
        request.topics.emplace().push_back({kKafkaPartitions[index].topic, {kKafkaPartitions[index].index}});
        call(to, kafka::kOffsetFetch, request, [this, index, assignment = assignment_](const auto* response) {
            Partition* partition = complete_request(index, assignment);
            if (partition == nullptr || response == nullptr || !check_group_error("OffsetFetch", response->error))
                return;
            const int64_t offset = response->topics.at(0).partitions.at(0).offset;
            partition->position = offset < 0 ? kEarliest : offset;
        });
    }

    void list_offset(Channel& to, size_t index) {
        member_.partitions[index].request_at = kNever;
        kafka::ListOffsetsRequest request;
        request.topics.push_back({kKafkaPartitions[index].topic, {{kKafkaPartitions[index].index, kEarliest}}});
        call(to, kafka::kListOffsets, request, [this, index, assignment = assignment_](const auto* response) {
            Partition* partition = complete_request(index, assignment);
            if (partition == nullptr || response == nullptr) return;
            const auto& result = response->topics.at(0).partitions.at(0);
            if (result.error != ErrorCode::none) return on_read_error(index, result.error);
            partition->position = result.offset;
        });
    }

    void on_read_error(size_t index, ErrorCode error) {
        on_error(fmt::format("code {} for reading {}", static_cast<int>(error), kKafkaPartitions[index].name()));
        invalidate_metadata();
    }

    void fetch(Channel& from, const std::vector<size_t>& indexes) {
        kafka::FetchRequest request{.max_wait_ms = static_cast<int32_t>(kFetchWait.ms())};
        std::vector<std::pair<size_t, int64_t>> positions;
        for (const size_t index : indexes) {
            Partition& partition = member_.partitions[index];
            partition.request_at = kNever;
            positions.emplace_back(index, partition.position);
            request.topics.push_back(
                {kKafkaPartitions[index].topic,
                 {{kKafkaPartitions[index].index, partition.position, random_.chance(0.2) ? 150 : INT32_MAX}}});
        }

        from.is_fetching = true;
        const auto complete = [this, &from, positions, assignment = assignment_](const kafka::FetchResponse* response) {
            from.is_fetching = false;
            for (size_t i = 0; i < positions.size(); ++i) {
                const auto [index, offset] = positions[i];
                Partition* partition = complete_request(index, assignment);
                if (member_.must_rejoin) partition = nullptr;  // the last commit may have been sent
                if (response != nullptr)
                    on_fetched(from, index, offset, response->topics.at(i).partitions.at(0), partition);
            }
        };

        call(from, kafka::kFetch, request, complete, kFetchWait);
    }

    /// Checks the result for one partition, and processes its records unless `partition` is null.
    void on_fetched(Channel& from, size_t index, int64_t offset, const kafka::FetchResponse::Partition& result,
                    Partition* partition) {
        if (result.error == ErrorCode::offset_out_of_range) {
            coverage_.hit(CoveragePoint::kafka_offset_reset);
            from.fetched.erase(index);
            if (partition != nullptr) partition->position = kEarliest;
        }
        if (result.error != ErrorCode::none) return on_read_error(index, result.error);

        if (partition != nullptr) partition->request_at = now();
        if (result.records.data.empty()) return;

        const std::string name = kKafkaPartitions[index].name();
        const std::optional<kafka::Values> values = kafka::decode_values(result.records.data, offset);
        if (!values)
            return checker_.fail(GatewayCheck::skipped_record, "{} got no valid batch at offset {} of {}", name_,
                                 offset, name);

        // Reading on at the same offset in a recreated topic would silently skip its first records.
        auto& [topic, next] = from.fetched[index];
        if (next != offset) topic = kNoTopic;  // the consumer has chosen another position
        next = offset;
        for (const std::string& value : *values) {
            const TopicId previous = std::exchange(topic, checker_.on_read(name, next, value, topic));
            if (previous != kNoTopic && previous != topic && next != 0)
                checker_.fail(GatewayCheck::recreated_topic, "{} continued at offset {} in a newer topic {} on {}",
                              name_, next, name, from.broker);
            // A consumer that reconnects cannot be protected from skipping records of a newer topic.
            if (partition != nullptr && !kKafkaPartitions[index].is_recreated)
                checker_.on_processed(kConsumerGroup, topic, next);
            if (partition != nullptr) context_.consumed[index] = checker_.created_at(value);
            ++next;
        }

        if (partition == nullptr) return;
        partition->position = next;
        if (random_.chance(0.03)) member_.busy_until = now() + random_time(seconds(1), seconds(12));
    }

    const std::optional<std::string> instance_id_;
    const Duration session_timeout_, rebalance_timeout_;
    Member member_;
    std::set<std::string> used_ids_;  // the member IDs of all processes of a static member
    uint64_t assignment_ = 0;         // changes when the partitions are revoked
};

class KafkaCommitter final : public KafkaClient {
public:
    KafkaCommitter(ClientContext& context, uint32_t number) : KafkaClient(context, number, "committer") {
        on_progress("commit", {});
    }

private:
    void step() override {
        Channel* const to = now() < commit_at_ ? nullptr : coordinator("tool");
        if (to == nullptr) return;
        commit_at_ = now() + random_time({}, seconds(2));
        for (uint64_t count = random_.between(1, 2); count > 0; --count)
            commit(*to, {"tool"}, {}, [this, sent_at = now()](ErrorCode error) {
                if (error == ErrorCode::none) on_progress("commit", sent_at);
            });
    }

    Instant commit_at_{};
};

}  // namespace

std::unique_ptr<GatewayClient> make_kafka_consumer(ClientContext& context, uint32_t number, bool is_static) {
    return std::make_unique<KafkaConsumer>(context, number, is_static);
}

std::unique_ptr<GatewayClient> make_kafka_committer(ClientContext& context, uint32_t number) {
    return std::make_unique<KafkaCommitter>(context, number);
}

}  // namespace raftd::sim
