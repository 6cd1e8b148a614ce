// A simulated Kafka producer. After an error, a partition waits for its other batches in flight and then sends all
// unacknowledged batches again. ProducerKind describes what happens when the producer gives up.
#include "sim/gateways/kafka_client.h"

namespace raftd::sim {
namespace {

using kafka::ErrorCode;

class KafkaProducer final : public KafkaClient {
public:
    KafkaProducer(ClientContext& context, uint32_t number, ProducerKind kind, bool is_short_lived)
        : KafkaClient(context, number, kKindNames[static_cast<size_t>(kind)]),
          kind_(kind),
          is_short_lived_(is_short_lived),
          delivery_timeout_(request_timeout_ * static_cast<int64_t>(random_.between(1, 4))) {
        for (const KafkaPartition& partition : kKafkaPartitions) on_progress("produce to " + partition.name(), {});
    }

private:
    static constexpr std::string_view kKindNames[] = {"plain", "librdkafka", "kafkajs"};
    static constexpr size_t kBatchesMax = 5;  // per partition
    struct Batch {
        kafka::Values values;
        Instant sent_at = kNever;  // of the first attempt
        int32_t sequence = -1;     // assigned for the first attempt
        bool may_be_stored = false;
    };
    struct Partition {
        std::map<uint64_t, Batch> batches;  // not acknowledged, in order
        uint64_t last_sent = 0;             // key in `batches`
        size_t in_flight = 0;
        int32_t next_sequence = 0;
        std::string broker;  // has the batches in flight
        bool has_failed = false;
        ErrorCode error = ErrorCode::none;  // of the first batch that failed
        Instant retry_at{};
    };

    void reset() override {
        KafkaClient::reset();
        partitions_ = {};
        id_ = -1;
        init_at_ = {};
        needs_new_epoch_ = false;
    }

    void step() override {
        if (is_short_lived_ && context_.is_erratic && now() >= restart_at_) {
            restart_at_ = now() + random_time(seconds(1), seconds(3));
            return restart({});
        }

        if (kind_ != ProducerKind::plain && id_ < 0) return init_id();
        create_batch();

        for (Partition& partition : partitions_)
            if (partition.has_failed && partition.in_flight == 0 && !recover(partition)) return restart({});
        if (needs_new_epoch_) return start_epoch();

        for (size_t index = 0; index < partitions_.size(); ++index)
            while (send_next(index)) continue;
    }

    void init_id() {
        if (now() < init_at_) return;
        init_at_ = kNever;
        call(channel(any_broker(), Purpose::discovery), kafka::kInitProducerId, {}, [this](const auto* response) {
            init_at_ = backoff();
            if (response == nullptr || response->error != ErrorCode::none) return;
            id_ = response->producer_id;
            epoch_ = response->producer_epoch;
        });
    }

    void create_batch() {
        if (now() < create_at_) return;
        const bool goes_idle = context_.is_erratic && random_.chance(0.02);
        create_at_ = now() + random_time({}, goes_idle ? seconds(10) : milliseconds(800));
        Partition& partition = partitions_[random_.below(partitions_.size())];
        for (uint64_t burst = random_.chance(0.2) ? 3 : 1; burst > 0 && partition.batches.size() < kBatchesMax; --burst)
            for (Batch& batch = partition.batches[++last_batch_]; batch.values.empty() || random_.chance(0.3);)
                batch.values.push_back(create_record(kind_ != ProducerKind::plain));
    }

    /// Returns true if it has sent a batch.
    bool send_next(size_t index) {
        Partition& partition = partitions_[index];
        const auto next = partition.batches.upper_bound(partition.last_sent);
        if (next == partition.batches.end() || partition.has_failed || now() < partition.retry_at) return false;
        const std::string broker = leader_of(index);
        // kafkajs has only one batch in flight per partition. The others pipeline, but wait before they switch to
        // another broker.
        const bool must_await_response =
            partition.in_flight != 0 && (kind_ == ProducerKind::kafkajs || broker != partition.broker);
        if (broker.empty() || must_await_response) return false;

        Batch& batch = next->second;
        const auto count = static_cast<int32_t>(batch.values.size());
        batch.sent_at = std::min(batch.sent_at, now());
        if (batch.sequence < 0 && id_ >= 0)
            batch.sequence = std::exchange(partition.next_sequence, partition.next_sequence + count);
        const std::string records = kafka::seal({.last_offset_delta = count - 1,
                                                 .producer_id = id_,
                                                 .producer_epoch = epoch_,
                                                 .base_sequence = batch.sequence,
                                                 .record_count = count},
                                                kafka::encode_records(batch.values));

        const KafkaPartition& target = kKafkaPartitions[index];
        if (trace_.enabled)
            trace(fmt::format("sends {:.20} with epoch {} and sequence {} for {} to {}", batch.values.front(), epoch_,
                              batch.sequence, target.name(), broker));

        partition.last_sent = next->first;
        partition.broker = broker;
        ++partition.in_flight;
        call(channel(broker, Purpose::records), kafka::kProduce,
             {.topics = {{target.topic, {{target.index, {records}}}}}},
             std::bind_front(&KafkaProducer::on_response, this, index, next->first));
        return true;
    }

    void on_response(size_t index, uint64_t key, const kafka::ProduceResponse* response) {
        Partition& partition = partitions_[index];
        Batch& batch = partition.batches.at(key);
        const std::string name = kKafkaPartitions[index].name();
        --partition.in_flight;

        kafka::ProduceResponse::Partition result{.error = ErrorCode::request_timed_out};
        if (response != nullptr) result = response->topics.at(0).partitions.at(0);
        if (result.error == ErrorCode::none) {
            checker_.on_acked(name, result.base_offset, batch.values);
            on_progress("produce to " + name, checker_.created_at(batch.values.front()));
            coverage_.hit(CoveragePoint::kafka_retry_acked, batch.may_be_stored && id_ >= 0);
            partition.batches.erase(key);
            return;
        }

        if (response != nullptr)
            on_error(fmt::format("code {} for {} from {}", static_cast<int>(result.error), name, partition.broker));
        batch.may_be_stored |= result.error == ErrorCode::request_timed_out;
        if (!partition.has_failed) partition.error = result.error;
        partition.has_failed = true;
    }

    /// Handles the error of the partition's first batch. Returns false if the error is fatal for the producer.
    bool recover(Partition& partition) {
        partition.has_failed = false;
        partition.last_sent = 0;
        partition.retry_at = backoff();
        const Batch& first = partition.batches.begin()->second;

        switch (partition.error) {
            case ErrorCode::unknown_topic_or_partition:
            case ErrorCode::leader_not_available:
            case ErrorCode::not_leader_or_follower:
            case ErrorCode::kafka_storage_error: invalidate_metadata(); [[fallthrough]];
            case ErrorCode::request_timed_out:
            case ErrorCode::not_enough_replicas:
                if (now() < first.sent_at + delivery_timeout_) return true;
                break;
            case ErrorCode::unknown_producer_id: break;
            default: coverage_.hit(CoveragePoint::kafka_producer_failed); return false;
        }

        // Give up on the batch, in the way of the client that this producer imitates.
        coverage_.hit(CoveragePoint::kafka_batch_abandoned);
        needs_new_epoch_ |= kind_ == ProducerKind::librdkafka;
        if (kind_ == ProducerKind::kafkajs) partition.next_sequence = first.sequence;
        partition.batches.erase(partition.batches.begin());
        return true;
    }

    /// Once no batch is in flight, drops the batches that may be stored and numbers the others from 0.
    void start_epoch() {
        if (std::ranges::any_of(partitions_, &Partition::in_flight)) return;
        needs_new_epoch_ = false;
        ++epoch_;
        for (Partition& partition : partitions_) {
            std::erase_if(partition.batches, [](const auto& entry) { return entry.second.may_be_stored; });
            for (auto& [key, batch] : partition.batches) batch.sequence = -1;
            partition.next_sequence = 0;
        }
    }

    const ProducerKind kind_;
    const bool is_short_lived_;
    const Duration delivery_timeout_;
    std::array<Partition, kKafkaPartitions.size()> partitions_;
    int64_t id_ = -1;
    int16_t epoch_ = -1;
    bool needs_new_epoch_ = false;
    uint64_t last_batch_ = 0;
    Instant init_at_{}, create_at_{}, restart_at_{};
};

}  // namespace

std::unique_ptr<GatewayClient> make_kafka_producer(ClientContext& context, uint32_t number, ProducerKind kind,
                                                   bool is_short_lived) {
    return std::make_unique<KafkaProducer>(context, number, kind, is_short_lived);
}

}  // namespace raftd::sim
