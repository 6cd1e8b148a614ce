// Produce and InitProducerId. One Kafka record batch becomes one raftd batch.
//
// The gateway keeps no durable state for idempotent producers. Each (producer ID, epoch, partition) is a proxied
// producer, whose record count equals the next Kafka sequence number. A connection opens that producer before its first
// batch and whenever a sequence number is unexpected. Opening fences the batches that are in flight on other
// connections, so the returned count is final. If an outcome is unknown, the connection closes, and the client's retry
// opens the producer. A batch counts as a retry only if its contents match those of a stored batch (P3).
//
// Topic IDs, policies and producers come from caches, and a stale entry must not cause an error. The batches that a
// stale ID has stopped are submitted again, in order, after a lookup.
#include "base/checksum.h"
#include "base/format.h"
#include "gateway/kafka/exchange.h"
#include "gateway/kafka/record_batch.h"
#include "proto/proxied_producer.h"

namespace raftd::gateway::kafka {
namespace {

constexpr uint64_t kSequenceModulus = uint64_t{1} << 31;
/// Limits the decoded batches of one request, which compression can make much larger than the request.
constexpr uint64_t kRequestInFlightBytes = 2u << 20;
/// A connection discards the state of its producers when it has more than this many.
constexpr size_t kConnectionProducersMax = 4096;
/// A connection closes when more than this many pairs of a producer and a partition have a failed batch.
constexpr size_t kFailedSequencesMax = 64;

Failure query_failure(const Error& cause) {
    if (cause.code == Errc::denied) return {ErrorCode::topic_authorization_failed, cause.message};
    if (cause.reason == Reason::feature_level) return {ErrorCode::unsupported_version, cause.message};
    if (cause.reason == Reason::disk_full) return {ErrorCode::kafka_storage_error, cause.message};
    return {ErrorCode::not_enough_replicas, cause.message};
}

/// Returns the error for a batch that was not committed.
Failure append_failure(const client::AppendReceipt& result) {
    const std::string& message = result.error->message;
    if (result.outcome == Outcome::unknown) return {ErrorCode::request_timed_out, message};
    if (result.refusal == client::Refusal::disk_full) return {ErrorCode::kafka_storage_error, message};
    if (result.refusal == client::Refusal::too_large) return {ErrorCode::message_too_large, message};
    if (result.refusal == client::Refusal::no_topic) return {ErrorCode::unknown_topic_or_partition, message};
    return query_failure(*result.error);
}

/// The place of a batch among those that its producer sends to a partition.
struct Place {
    uint64_t stream = 0;    // a hash of the producer, its epoch and the partition
    int32_t sequence = -1;  // of the first record; negative if the batch is not idempotent
};

Place place_of(std::string_view encoded, const std::string& topic, int32_t index) {
    BatchHeader header;
    Codec codec = Codec::decoder(encoded);
    codec(header);
    if (!codec.is_valid() || header.producer_id < 0) return {};
    const int64_t numbers[] = {header.producer_id, header.producer_epoch, index};
    // Longer names are invalid, and hashing them for each partition would be slow.
    const ByteView name = as_bytes(std::string_view(topic).substr(0, kTopicNameBytesMax));
    return {checksum(name, checksum(std::as_bytes(std::span(numbers)))), header.base_sequence};
}

/// Returns true if the sequence number `earlier` precedes `later`, even if the numbers wrap around in between.
bool precedes(int32_t earlier, int32_t later) {
    const uint64_t distance = static_cast<uint64_t>(int64_t{later} - earlier) % kSequenceModulus;
    return distance != 0 && distance < kSequenceModulus / 2;
}

/// Appends the batches of one Produce request in order, and collects their outcomes.
class Produce {
public:
    Produce(Exchange& exchange, const ProduceRequest& request)
        : exchange_(exchange),
          client_(exchange.client),
          queue_(exchange.backend.append_queue),
          needs_response_(request.acks != 0),
          response_{mirror_topics<ProduceResponse>(request.topics)} {
        for (size_t t = 0; t < request.topics.size(); ++t)
            for (size_t p = 0; p < request.topics[t].partitions.size(); ++p) {
                Item& item = items_.emplace_back(Item{response_.topics[t].name, response_.topics[t].partitions[p],
                                                      request.topics[t].partitions[p].records.data});
                item.fail(check_request(request, item));
                if (item.topic_name == kAllTopic || item.has_failed()) continue;
                item.topic = exchange.backend.session.topics().find_cached(item.partition());
                const std::optional<bool> is_compacted =
                    exchange.services.compaction.find(item.topic, exchange.backend.registration.lease());
                item.is_compacted = is_compacted.value_or(false);
                if (!is_compacted) missing_.insert(item.topic_name);
            }
    }
    ~Produce() {
        for (const Item* item : in_flight_) queue_.abandon(item->ticket);
    }
    Produce(const Produce&) = delete;
    Produce& operator=(const Produce&) = delete;

    static void start(const std::shared_ptr<Produce>& self) {
        // Only a member can report the size limits, so the first request waits for a lookup in any case.
        if (self->queue_.limits() == nullptr) self->missing_.emplace(kAllTopic);
        self->exchange_.look_up(std::move(self->missing_), [self](const Result<TopicListing>& listing) {
            self->resolve(listing);
            self->exchange_.await([self](Instant now) { return self->run(now); });
        });
    }

private:
    struct Item {
        const std::string& topic_name;
        ProduceResponse::Partition& result;
        std::string_view records;
        Place place = place_of(records, topic_name, result.index);
        TopicId topic = kNoTopic;
        std::string producer = {};  // the key in Client::producers; empty without idempotence
        uint64_t ticket = 0, bytes = 0;
        bool is_confirmed = false;                               // `topic` does not come from the cache
        bool is_compacted = false, lacks_key = false;            // of the topic, and of some record in the batch
        std::shared_ptr<const client::TopicLookup> lookup = {};  // confirms `topic`
        client::EncodedBatch batch = {};  // kept while a batch without idempotence may have to be submitted again
        std::unique_ptr<const DecodedBatch> decoded = {};  // likewise for an idempotent batch
        uint32_t epoch = 0;                                // of the proxied producer with which the batch was sent

        std::string partition() const { return partition_name(topic_name, static_cast<uint64_t>(result.index)); }
        bool has_failed() const { return result.error != ErrorCode::none; }
        /// Returns true if the batch is idempotent and has failed with an error after which the client retries it.
        bool blocks_later_batches() const {
            return place.sequence >= 0 &&
                   (result.error == ErrorCode::not_enough_replicas || result.error == ErrorCode::request_timed_out);
        }
        /// Fails the item if compaction could not handle its records. Requires `is_confirmed`.
        void check_keys() {
            if (is_compacted && lacks_key)
                fail({ErrorCode::invalid_record, "a compacted topic requires a key in every record"});
        }
        void fail(Failure failure) {
            // An idempotent batch must be retried, or all later batches are out of order. aiokafka does not retry after
            // KAFKA_STORAGE_ERROR.
            if (place.sequence >= 0 && failure.code == ErrorCode::kafka_storage_error)
                failure.code = ErrorCode::not_enough_replicas;
            result.error = failure.code;
            result.error_message = std::move(failure.message);
        }
    };

    Failure check_request(const ProduceRequest& request, const Item& item) const {
        if (exchange_.header.version < 3)
            return {ErrorCode::unsupported_for_message_format, "message formats before Kafka 0.11 are not supported"};
        if (request.transactional_id)
            return {ErrorCode::transactional_id_authorization_failed, "transactions are not supported"};
        if (request.acks < -1 || request.acks > 1) return {ErrorCode::invalid_required_acks};
        if (!exchange_.may(Permission::append, item.topic_name))
            return {ErrorCode::topic_authorization_failed, "the append permission is required"};
        if (!is_valid_topic_name(item.topic_name)) return {ErrorCode::invalid_topic};
        if (item.result.index < 0 || (item.topic_name == kAllTopic && item.result.index != 0))
            return {ErrorCode::unknown_topic_or_partition};
        return {};
    }

    /// Sets the topic ID of each item from `listing`, or fails the item.
    void resolve(const Result<TopicListing>& listing) {
        for (Item& item : items_) {
            if (item.has_failed()) continue;
            const TopicListing::Partition* partition =
                listing ? listing->find(item.topic_name, item.result.index) : nullptr;
            item.is_confirmed = partition != nullptr || item.topic_name == kAllTopic;
            if (partition != nullptr) {
                item.topic = partition->id;
                item.is_compacted = partition->is_compacted;
            } else if (!listing) {
                item.fail(query_failure(listing.error()));
            } else if (item.topic == kNoTopic && item.topic_name != kAllTopic) {
                item.fail({ErrorCode::unknown_topic_or_partition});
            }
        }
    }

    bool run(Instant now) {
        collect_outcomes(now);
        if (!refused_.empty() && !exchange_.is_finished() && !resubmit(now)) return false;
        if (!exchange_.is_finished() && !restart(now)) return false;
        for (; next_ < items_.size() && !exchange_.is_finished(); ++next_)
            if (!items_[next_].has_failed() && !submit(items_[next_], now)) return false;
        if (exchange_.is_finished()) return true;
        exchange_.mark_pipelined();
        if (!in_flight_.empty()) return false;
        // The requests that the client has already sent would get OUT_OF_ORDER_SEQUENCE_NUMBER, which can be fatal.
        if (const auto blocking = std::ranges::find_if(items_, &Item::blocks_later_batches); blocking != items_.end())
            exchange_.close_afterward("kafka_produce", blocking->result.error_message.value_or(""));
        else if (!remember_failures())
            exchange_.close_afterward("kafka_produce", "the batches of too many partitions have failed");
        const auto failed = std::ranges::find_if(items_, &Item::has_failed);
        if (needs_response_)
            exchange_.respond(std::move(response_));
        else if (failed == items_.end())
            exchange_.finish();
        else  // like Kafka, because the client has no other way to notice the error
            exchange_.disconnect("kafka_produce",
                                 fmt::format("an append with acks=0 failed with Kafka error code {}: {}",
                                             static_cast<int>(failed->result.error),
                                             failed->result.error_message.value_or("no details")));
        return true;
    }

    /// Starts to replace the item's topic ID with the current one.
    void start_lookup(Item& item, Instant now) {
        item.lookup = exchange_.backend.session.topics().look_up(item.partition(), false);
        lookup_deadline_ = now + exchange_.backend.session.options().timeout;
        exchange_.wake_at(now);
    }

    /// Returns false while the item's lookup is in flight. Otherwise confirms the item's topic ID or fails the item.
    bool complete_lookup(Item& item, Instant now) {
        if (!item.lookup) return true;
        if (!item.lookup->is_done() && now < lookup_deadline_) {
            exchange_.wake_at(lookup_deadline_);
            return false;
        }
        const auto lookup = std::exchange(item.lookup, nullptr);
        item.topic = lookup->id;
        item.is_confirmed = true;
        item.is_compacted = lookup->is_compacted;
        item.check_keys();
        item.producer.clear();  // the name contains the topic's ID
        if (lookup->error && lookup->error->reason == Reason::no_topic)
            item.fail({ErrorCode::unknown_topic_or_partition, lookup->error->message});
        else if (lookup->id == kNoTopic)  // an earlier attempt of this batch may have been committed
            item.fail({ErrorCode::request_timed_out,
                       lookup->error ? lookup->error->message : std::string("no leader responded in time")});
        return true;
    }

    /// Submits the batches that a stale topic ID has stopped. They form their own series, because the connection's
    /// failed series holds back all later batches. Returns false if the batches have to wait.
    bool resubmit(Instant now) {
        if (!in_flight_.empty()) return false;
        for (Item* item : refused_)
            if (!complete_lookup(*item, now)) return false;
        const auto series = std::make_shared<client::BatchSeries>();
        for (Item* item : std::exchange(refused_, {})) {
            client::EncodedBatch batch = std::exchange(item->batch, {});
            in_flight_bytes_ -= item->bytes;
            batch.series = series;
            if (!item->has_failed()) append(*item, std::move(batch), std::nullopt);
        }
        update_usage();
        return true;
    }

    /// Submits the idempotent batches that were refused because their topic or their producer no longer exists.
    /// Returns false if the batches have to wait.
    bool restart(Instant now) {
        while (!restarted_.empty()) {
            Item& item = items_[*restarted_.begin()];
            const uint64_t bytes = item.bytes;
            if (!in_flight_.empty() || !submit_idempotent(item, now)) return false;
            restarted_.erase(restarted_.begin());
            in_flight_bytes_ -= bytes;
            update_usage();
        }
        return true;
    }

    void update_usage() {
        exchange_.set_buffer_bytes(in_flight_bytes_ + (decoded_ ? decoded_->batch.frame.size() : 0));
    }

    /// Returns true once the item has been submitted or has its result, and false if it has to wait.
    bool submit(Item& item, Instant now) {
        if (!decoded_ && !decode(item)) return item.has_failed();
        if (item.is_compacted && item.lacks_key) {  // only a lookup may establish an error
            if (!item.is_confirmed && !item.lookup) start_lookup(item, now);
            if (!complete_lookup(item, now)) return false;
            item.check_keys();
        }
        if (item.has_failed()) {
            item.decoded = nullptr;
        } else if (decoded_->header.producer_id < 0) {
            if (client_.series->has_failed) {
                if (!exchange_.is_oldest() || !in_flight_.empty()) return false;  // earlier batches may be resubmitted
                client_.series = std::make_shared<client::BatchSeries>();
                client_.has_stale_topic = false;
            }
            decoded_->batch.series = client_.series;
            item.batch = decoded_->batch;
            append(item, std::move(decoded_->batch), std::nullopt);
        } else {
            if (!item.decoded) item.decoded = std::make_unique<DecodedBatch>(*decoded_);  // shares the frame
            if (!submit_idempotent(item, now)) return false;
        }
        decoded_.reset();
        update_usage();
        return true;
    }

    /// Sets decoded_ and returns true. Returns false if the item has to wait, or after failing an invalid item.
    bool decode(Item& item) {
        const client::Limits& limits =
            queue_.limits() != nullptr ? *queue_.limits() : exchange_.backend.session.pool().limits();
        if (in_flight_bytes_ >= kRequestInFlightBytes ||
            !exchange_.acquire_buffer(decoded_bytes_max(item.records, limits)))
            return false;
        DecodedBatch decoded = decode_batch(item.records, limits);
        item.fail(std::move(decoded.failure));
        item.lacks_key = decoded.lacks_key;
        if (!item.has_failed()) decoded_ = std::move(decoded);
        update_usage();
        return !item.has_failed();
    }

    void append(Item& item, client::EncodedBatch batch, const std::optional<client::SequencedAppender::BatchId>& id) {
        batch.topic_id = item.topic;
        in_flight_bytes_ += item.bytes = batch.frame.size() + (item.decoded ? sizeof(DecodedBatch) : 0);
        item.ticket = queue_.submit(std::move(batch), id, exchange_.caller());
        in_flight_.push_back(&item);
    }

    /// Returns true once the idempotent batch has been submitted or has its result, and false if it has to wait.
    bool submit_idempotent(Item& item, Instant now) {
        if (!complete_lookup(item, now) || (!item.has_failed() && !check_sequence(item, now))) return false;
        if (in_flight_.empty() || in_flight_.back() != &item) item.decoded = nullptr;
        has_opened_ = has_recent_batches_ = false;
        return true;
    }

    /// Appends the batch of an idempotent producer if it has the expected sequence number. Otherwise sets the item's
    /// result, which for a recent duplicate is the original offset. Returns false if the item has to wait.
    bool check_sequence(Item& item, Instant now) {
        const DecodedBatch& decoded = *item.decoded;
        const BatchHeader& header = decoded.header;
        // The caller's name keeps one authenticated client from using the producer ID of another.
        if (item.producer.empty())
            item.producer =
                fmt::format("{}{}/{:x}/{}/{}", kKafkaProducerPrefix, exchange_.backend.auth ? exchange_.caller() : "",
                            header.producer_id, header.producer_epoch, item.topic);
        ProducerState& state = client_.producers[item.producer];
        if (query_ && !complete_query(item, state, now)) return false;
        if (item.has_failed()) return true;
        const auto sequence = static_cast<uint64_t>(header.base_sequence);
        if (state.last.producer != 0 && state.records % kSequenceModulus == sequence) {
            // After a leader change, the members can report the offsets of only that many batches.
            if (state.last.sequence - state.committed >= proto::kProxiedResultsMax) return false;
            ++state.last.sequence;
            state.last.content_tag = decoded.content_tag;
            state.records += decoded.batch.count;
            item.epoch = state.last.epoch;
            client_.failed_sequences.erase(item.place.stream);
            append(item, decoded.batch, state.last);
            return true;
        }
        if (!item.is_confirmed) {
            if (state.last.producer == 0) client_.producers.erase(item.producer);
            start_lookup(item, now);
            return false;
        }
        if (const ProducerState::Batch* original = find_original(item, state)) {
            item.result.base_offset = original->base_offset;
            return true;
        }
        if (!has_recent_batches_) {
            start_query(item, state, now);
            return false;
        }
        // Clients treat DUPLICATE_SEQUENCE_NUMBER as a success, so a batch that cannot be compared must not get it.
        item.fail({ErrorCode::out_of_order_sequence_number,
                   fmt::format("the next sequence number is {}, and the batch is not a retry of a recent one",
                               state.records % kSequenceModulus)});
        return true;
    }

    /// Returns the committed batch that has the item's sequence number and contents, or nullptr if there is none.
    static const ProducerState::Batch* find_original(const Item& item, const ProducerState& state) {
        client::EncodedBatch batch = item.decoded->batch;
        batch.topic_id = item.topic;
        for (const ProducerState::Batch& stored : state.recent)
            if (std::cmp_equal(stored.records_before % kSequenceModulus, item.place.sequence) &&
                stored.count == batch.count &&
                // Below feature level 3, members stored the checksum, which includes the timestamps.
                (stored.fingerprint == item.decoded->content_tag || stored.fingerprint == batch.body_checksum()))
                return &stored;
        return nullptr;
    }

    /// Adds the failed batches of this request to Client::failed_sequences. Returns false if they do not fit.
    bool remember_failures() {
        std::map<uint64_t, int32_t>& failed = client_.failed_sequences;
        for (const Item& item : items_) {
            if (!item.has_failed() || item.place.sequence < 0 || failed.size() > kFailedSequencesMax) continue;
            int32_t& earliest = failed.try_emplace(item.place.stream, item.place.sequence).first->second;
            if (precedes(item.place.sequence, earliest)) earliest = item.place.sequence;
        }
        return failed.size() <= kFailedSequencesMax;
    }

    /// Returns false if the client may still retry an earlier batch, which would be out of order after this one.
    bool may_be_first(const Item& item) {
        if (!remember_failures()) return false;
        const auto failed = client_.failed_sequences.find(item.place.stream);
        return failed == client_.failed_sequences.end() || !precedes(failed->second, item.place.sequence);
    }

    /// Opens the producer, or requests its recent batches once it is open. Does nothing while it has to wait.
    void start_query(const Item& item, const ProducerState& state, Instant now) {
        // Opening would fence this connection's batches, and their failure decides whether this one may be the first.
        if (!exchange_.is_oldest() || !in_flight_.empty()) return;
        pb::Request request;
        if (has_opened_) {
            request.mutable_query_producer()->set_id(state.last.producer);
            request.mutable_query_producer()->set_sequence(state.last.sequence);
            request.mutable_query_producer()->set_before(proto::kProxiedResultsMax - 1);
        } else {
            pb::OpenProducer& params = *request.mutable_open_producer();
            params.set_name(item.producer);
            params.set_is_proxied(true);
            may_be_first_ = may_be_first(item);
            if (may_be_first_) params.set_initial_records(static_cast<uint64_t>(item.place.sequence));
            if (client_.producers.size() > kConnectionProducersMax || !client_.charge_state())
                client_.producers.clear();
        }
        query_.emplace(exchange_.backend, exchange_.caller(), request);
        exchange_.wake_at(now);
    }

    /// Returns false while the query is in flight. Otherwise updates `state` or fails the item.
    bool complete_query(Item& item, ProducerState& state, Instant now) {
        const std::optional<QueryResult> result = query_->poll(now);
        exchange_.wake_at(query_->deadline());
        if (!result) return false;
        query_.reset();
        const bool is_unknown =
            *result ? (**result)->producer().last_sequence() == 0 : result->error().code == Errc::not_found;
        if (!has_opened_ && !may_be_first_ && is_unknown) {
            // This error closes the connection. The client then starts with the earliest batch that it still has.
            state = {};
            item.fail({ErrorCode::not_enough_replicas, "an earlier batch of this producer has failed"});
            return true;
        }
        if (!*result) {
            // An earlier attempt of this batch may have been committed, so the error must not claim otherwise.
            state = {};
            item.fail(query_failure(result->error()));
            if (item.result.error == ErrorCode::not_enough_replicas) item.result.error = ErrorCode::request_timed_out;
            return true;
        }
        const pb::ProducerResponse& producer = (**result)->producer();
        if (!std::exchange(has_opened_, true)) {
            state = {{producer.id(), producer.epoch(), producer.last_sequence()},
                     producer.records(),
                     producer.last_sequence()};
            return true;
        }
        has_recent_batches_ = true;
        uint64_t records = state.records;
        const auto remember = [&](const pb::SequenceInfo& batch) {
            const Position first = Scope(item.topic).position_of(Lsn{batch.lsn_first()}, Position{batch.position()});
            state.recent.push_back(
                {records -= batch.record_count(), batch.record_count(), batch.body_checksum(), to_offset(first)});
        };
        if (producer.has_sequence()) remember(producer.sequence());
        std::ranges::for_each(producer.before(), remember);
        return true;
    }

    void collect_outcomes(Instant now) {
        if (client_.series->has_failed && !exchange_.is_oldest()) return;  // an earlier request may find the cause
        for (; !in_flight_.empty() && !exchange_.is_finished(); in_flight_.pop_front()) {
            Item& item = *in_flight_.front();
            const std::optional<client::AppendReceipt> result = queue_.take_result(item.ticket);
            if (!result) return;
            if (result->refusal == client::Refusal::no_topic) {
                exchange_.backend.session.topics().forget(item.partition(), item.topic);
                client_.has_stale_topic |= item.batch.series != nullptr;
            }
            if (client_.has_stale_topic && item.batch.series && result->outcome == Outcome::refused) {
                if (item.topic != kNoTopic) start_lookup(item, now);
                refused_.push_back(&item);
                continue;
            }
            if (item.decoded && update_producer(item, *result)) {
                item.is_confirmed = item.topic == kNoTopic;
                restarted_.insert(static_cast<size_t>(&item - items_.data()));
                continue;
            }
            item.batch = {};
            item.decoded = nullptr;
            in_flight_bytes_ -= item.bytes;
            update_usage();
            if (result->outcome == Outcome::committed)
                item.result.base_offset = to_offset(result->position_in(Scope(item.topic)));
            else
                on_failure(item, *result);
        }
    }

    /// Updates the state of the item's producer with the outcome. Returns true if the batch has to be submitted again.
    bool update_producer(const Item& item, const client::AppendReceipt& result) {
        const auto state = client_.producers.find(item.producer);
        if (state != client_.producers.end() && state->second.last.producer == result.producer &&
            state->second.last.epoch == item.epoch) {
            if (result.outcome == Outcome::committed)
                state->second.committed = std::max(state->second.committed, result.sequence);
            else
                client_.producers.erase(state);
        }
        // A batch is out of order if its predecessor was refused.
        return result.outcome == Outcome::refused &&
               (result.refusal == client::Refusal::no_topic || result.refusal == client::Refusal::expired ||
                result.refusal == client::Refusal::out_of_order);
    }

    void on_failure(Item& item, const client::AppendReceipt& result) {
        item.fail(append_failure(result));
        if (item.producer.empty()) return;
        if (result.outcome == Outcome::unknown || result.refusal == client::Refusal::fenced)
            exchange_.disconnect("kafka_produce", result.error->message);
    }

    Exchange& exchange_;
    Client& client_;
    AppendQueue& queue_;
    const bool needs_response_;
    ProduceResponse response_;
    std::vector<Item> items_;
    std::set<std::string> missing_;  // the topics to look up
    std::deque<Item*> in_flight_;
    std::vector<Item*> refused_;  // to be submitted again; they still count in `in_flight_bytes_`
    std::set<size_t> restarted_;  // likewise for idempotent batches, as indexes in `items_`
    Instant lookup_deadline_{};
    uint64_t in_flight_bytes_ = 0;
    size_t next_ = 0;
    std::optional<DecodedBatch> decoded_;  // of the item at `next_`
    // The following fields describe the idempotent batch that is being submitted.
    std::optional<Query> query_;
    bool has_opened_ = false, has_recent_batches_ = false, may_be_first_ = false;
};

}  // namespace

void handle_produce(Exchange& exchange, ProduceRequest request) {
    Produce::start(std::make_shared<Produce>(exchange, request));
}

void handle_init_producer_id(Exchange& exchange, InitProducerIdRequest request) {
    if (request.transactional_id) {
        exchange.log_rejection("kafka_unsupported", "transactions are not supported");
        return exchange.respond(InitProducerIdResponse{ErrorCode::transactional_id_authorization_failed});
    }
    if (!exchange.may(Permission::append, Subject::some()))
        return exchange.respond(InitProducerIdResponse{ErrorCode::cluster_authorization_failed});
    exchange.respond(
        InitProducerIdResponse{ErrorCode::none, static_cast<int64_t>(exchange.services.random.next() >> 2), 0});
}

}  // namespace raftd::gateway::kafka
