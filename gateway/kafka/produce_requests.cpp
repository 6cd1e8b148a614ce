// Produce and InitProducerId. One Kafka record batch becomes one raftd batch.
//
// The gateway keeps no durable state for idempotent producers. Each (producer ID, epoch, partition) is a proxied
// producer, whose record count equals the next Kafka sequence number. A connection opens that producer before its first
// batch and whenever a sequence number is unexpected. Opening fences the batches that are in flight on other
// connections, so the returned count is final. If an outcome is unknown, the connection closes, and the client's retry
// opens the producer. A batch counts as a retry only if its contents match those of a stored batch (P3). A batch that
// waits for its producer delays only the later batches of its partition, so many producers are opened in one commit.
// Topic IDs, policies and producers come from caches, and a stale entry must not cause an error. The batches that a
// stale ID has stopped are submitted again, in order, after a lookup.
#include "base/check.h"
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
/// A connection accepts no further idempotent batch while this many are waiting. That is enough to use the caller's
/// quota of Resource::producer_queries while the topics of further batches are being looked up.
constexpr size_t kWaitingBatchesMax = 48;
/// The estimated memory of an idempotent batch apart from its frame: a DecodedBatch, an Inquiry and its keys.
constexpr uint64_t kIdempotentBatchBytes = 1024;

Failure query_failure(const Error& cause) {
    if (cause.code == Errc::denied) return {ErrorCode::topic_authorization_failed, cause.message};
    if (is_disk_refusal(cause.reason)) return {ErrorCode::kafka_storage_error, cause.message};
    return {ErrorCode::not_enough_replicas, admin_failure(cause).message};
}

/// Returns the error for a batch that was not committed.
Failure append_failure(const client::AppendReceipt& result) {
    const std::string& message = result.error->message;
    if (result.outcome == Outcome::unknown) return {ErrorCode::request_timed_out, message};
    if (result.refusal == client::Refusal::disk_full || result.refusal == client::Refusal::disk_failed)
        return {ErrorCode::kafka_storage_error, message};
    if (result.refusal == client::Refusal::too_large) return {ErrorCode::message_too_large, message};
    if (result.refusal == client::Refusal::no_topic) return {ErrorCode::unknown_topic_or_partition, message};
    return query_failure(*result.error);
}

/// The place of a batch among those that its producer sends to a partition.
struct Place {
    uint64_t partition = 0;  // This equals BatchKey::partition.
    uint64_t stream = 0;     // This is a hash of the producer, its epoch and the partition.
    int32_t sequence = -1;   // This numbers the first record, and is negative if the batch is not idempotent.
};

Place place_of(std::string_view encoded, const std::string& topic, int32_t index) {
    BatchHeader header;
    Codec codec = Codec::decoder(encoded);
    codec(header);
    if (!codec.is_valid() || header.producer_id < 0) return {};

    const int64_t numbers[] = {header.producer_id, header.producer_epoch};
    // Longer names are invalid, and hashing them for each partition would be slow.
    const ByteView name = as_bytes(std::string_view(topic).substr(0, kTopicNameBytesMax));
    const uint64_t partition = checksum(name, static_cast<uint64_t>(index));
    return {partition, checksum(std::as_bytes(std::span(numbers)), partition), header.base_sequence};
}

/// Returns true if the sequence number `earlier` precedes `later`, even if the numbers wrap around in between.
bool precedes(int32_t earlier, int32_t later) {
    const uint64_t distance = static_cast<uint64_t>(int64_t{later} - earlier) % kSequenceModulus;
    return distance != 0 && distance < kSequenceModulus / 2;
}

/// Returns true if `batches` has an earlier batch for the partition of `key`.
bool has_predecessor(const std::set<BatchKey>& batches, const BatchKey& key) {
    const auto first = batches.lower_bound({key.partition, 0});
    return first != batches.end() && *first < key;
}

/// The requests to the leader for a batch that does not have the expected sequence number. The first request opens the
/// producer. If the number is still unexpected, the second one asks for the producer's recent batches.
struct Inquiry {
    std::optional<Query> query;           // This is the request in progress.
    std::optional<ProducerState> opened;  // This is the response to the first request.
    bool may_be_first = false;            // The batch may become the first one of its producer.
    bool has_recent_batches = false;      // The second request is complete.
};

/// Appends the batches of one Produce request, in order for each partition, and collects their outcomes.
///
/// Invariants:
/// - The items that are in flight, refused or waiting precede `next_`, and only they count toward `in_flight_bytes_`.
/// - The connection's waiting batches include those of this request.
/// - `decoded_` is set only while an item remains to be submitted.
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
                request_bytes_ += item.records.size();
                item.fail(check_request(request, item));
                if (item.topic_name == kAllTopic || item.has_failed()) continue;

                item.topic = exchange.backend.session.topics().find_cached(Scope(item.partition()).as_partition());
                const std::optional<TopicConfig> config =
                    exchange.services.configs.find(item.topic, exchange.backend.registration.lease());
                item.config = config.value_or(TopicConfig());
                if (!config) missing_.insert(item.topic_name);
            }
    }
    ~Produce() {
        for (const Item* item : in_flight_) queue_.abandon(item->ticket);
        // Later requests run until the connection closes, and their batches must not take the place of these.
        for (const Item& item : items_) {
            if (!item.decoded) continue;
            remember_failure(item);
            remove_key(item);
        }
    }
    Produce(const Produce&) = delete;
    Produce& operator=(const Produce&) = delete;

    static void start(const std::shared_ptr<Produce>& self) {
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
        std::string producer = {};  // This is the key in Client::producers, or empty without idempotence.
        uint64_t ticket = 0, bytes = 0;
        bool is_confirmed = false;  // `topic` does not come from the cache.
        TopicConfig config = {};
        BatchSummary summary = {};                               // This is set once the batch is decoded.
        std::shared_ptr<const client::TopicLookup> lookup = {};  // The lookup confirms `topic`.
        Instant lookup_started_at{};
        /// One of these keeps the batch while it may have to be submitted again. An idempotent batch uses `decoded`.
        client::EncodedBatch batch = {};
        std::unique_ptr<const DecodedBatch> decoded = {};
        uint32_t epoch = 0;  // The batch was sent with this epoch of the proxied producer.
        BatchKey key = {};   // Invariant: The key is in Client::undecided_batches if and only if `decoded` is set.
        std::unique_ptr<Inquiry> inquiry = {};  // Invariant: This is set only while the item is in `waiting_`.

        std::string partition() const { return partition_name(topic_name, static_cast<uint64_t>(result.index)); }
        bool has_failed() const { return result.error != ErrorCode::none; }
        /// Returns true if the batch is idempotent and has failed with an error after which the client retries it.
        bool blocks_later_batches() const {
            return place.sequence >= 0 &&
                   (result.error == ErrorCode::not_enough_replicas || result.error == ErrorCode::request_timed_out);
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
                item.config = partition->config;
            } else if (!listing) {
                item.fail(query_failure(listing.error()));
            } else if (item.topic == kNoTopic && item.topic_name != kAllTopic) {
                item.fail({ErrorCode::unknown_topic_or_partition});
            }
        }
    }

    bool check_invariants() const {
        const size_t unfinished = in_flight_.size() + refused_.size() + waiting_.size();
        CHECK_LE(unfinished, next_);
        CHECK_IMPLIES(unfinished == 0, in_flight_bytes_ == 0);
        CHECK_LE(waiting_.size(), client_.waiting_batches.size());
        CHECK_IMPLIES(decoded_.has_value(), next_ < items_.size());
        return true;
    }

    /// Submits the batches and collects their outcomes as far as possible. Returns true once the request is finished.
    bool run(Instant now) {
        DCHECK(check_invariants());
        collect_outcomes(now);
        if (exchange_.is_finished()) return true;

        submit_waiting(now);
        if (!refused_.empty() && !resubmit(now)) return false;

        for (; next_ < items_.size(); ++next_) {
            if (!items_[next_].has_failed() && !submit(items_[next_], now)) return false;
            if (items_[next_].has_failed()) remember_failure(items_[next_]);
        }

        exchange_.mark_pipelined();
        if (!in_flight_.empty() || !waiting_.empty()) return false;

        const auto failed = std::ranges::find_if(items_, &Item::has_failed);
        // If the client will retry an idempotent batch, the connection closes. Otherwise the requests that the client
        // has already sent would get OUT_OF_ORDER_SEQUENCE_NUMBER, which can be fatal.
        if (const auto blocking = std::ranges::find_if(items_, &Item::blocks_later_batches); blocking != items_.end())
            exchange_.close_afterward("kafka_produce", blocking->result.error_message.value_or(""));
        else if (failed != items_.end() && client_.failed_sequences.size() > kFailedSequencesMax)
            exchange_.close_afterward("kafka_produce", "the batches of too many partitions have failed");

        if (needs_response_)
            exchange_.respond(std::move(response_));
        else if (failed == items_.end())
            exchange_.finish();
        else  // Kafka also disconnects, because the client has no other way to notice the error.
            exchange_.disconnect("kafka_produce",
                                 fmt::format("an append with acks=0 failed with Kafka error code {}: {}",
                                             static_cast<int>(failed->result.error),
                                             failed->result.error_message.value_or("no details")));
        return true;
    }

    bool violates_config(const Item& item) const {
        return item.config.check(item.summary, arrived_ms_).code != ErrorCode::none;
    }

    /// Fails the item if its topic's settings do not allow its batch. Requires `item.is_confirmed`.
    void enforce_config(Item& item) const {
        if (violates_config(item)) item.fail(item.config.check(item.summary, arrived_ms_));
    }

    /// Starts to replace the item's topic ID with the current one.
    void start_lookup(Item& item, Instant now) {
        item.lookup = exchange_.backend.session.topics().look_up(exchange_.caller(),
                                                                 Scope(item.partition()).as_partition(), false);
        item.lookup_started_at = now;
        exchange_.wake_at(now);
    }

    /// Returns false while the item's lookup is in flight. Otherwise confirms the item's topic ID or fails the item.
    bool complete_lookup(Item& item, Instant now) {
        if (!item.lookup) return true;
        const client::LeaderTimeout timeout(exchange_.backend.session.pool(), item.lookup_started_at);
        if (!item.lookup->is_done() && !timeout.has_expired(now)) {
            exchange_.wake_at(timeout.deadline());
            return false;
        }

        const auto lookup = std::exchange(item.lookup, nullptr);
        item.topic = lookup->id;
        item.is_confirmed = true;
        item.config = lookup->info ? TopicConfig(*lookup->info) : TopicConfig();
        enforce_config(item);
        item.producer.clear();  // The name contains the topic's ID.

        if (lookup->error && lookup->error->reason == Reason::no_topic)
            item.fail({ErrorCode::unknown_topic_or_partition, lookup->error->message});
        else if (lookup->id == kNoTopic)  // An earlier attempt of this batch may have been committed.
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
            batch.series = series;
            if (item->has_failed())
                release(*item);
            else
                append(*item, std::move(batch), std::nullopt);
        }
        return true;
    }

    /// Makes submit_waiting() responsible for an idempotent batch.
    void mark_waiting(const Item& item) {
        waiting_.insert(index_of(item));
        client_.waiting_batches.insert(item.key);
    }

    /// Submits the waiting batches that can proceed. A deleted topic can make all batches wait at once, so only the
    /// first ones may start an inquiry. Every inquiry is polled, because the others may be waiting for its quota.
    void submit_waiting(Instant now) {
        size_t blocked = 0;
        for (auto next = waiting_.begin(); next != waiting_.end();) {
            Item& item = items_[*next];
            if ((blocked < kWaitingBatchesMax || item.inquiry) && submit_idempotent(item, now)) {
                client_.waiting_batches.erase(item.key);
                next = waiting_.erase(next);
            } else {
                ++blocked;
                ++next;
            }
        }
    }

    size_t index_of(const Item& item) const { return static_cast<size_t>(&item - items_.data()); }

    void remove_key(const Item& item) {
        client_.undecided_batches.erase(item.key);
        client_.waiting_batches.erase(item.key);
    }

    /// Frees the batch of an item that has its result.
    void release(Item& item) {
        if (item.has_failed()) remember_failure(item);
        if (item.decoded) remove_key(item);
        item.batch = {};
        item.decoded = nullptr;
        in_flight_bytes_ -= std::exchange(item.bytes, 0);
        update_usage();
    }

    void update_usage() {
        exchange_.set_buffer_bytes(in_flight_bytes_ + (decoded_ ? decoded_->batch.frame.size() : 0));
    }

    /// Returns true once the item has been submitted, has its result or is in `waiting_`. Returns false if this item
    /// and all later ones have to wait.
    bool submit(Item& item, Instant now) {
        if (!decoded_ && !decode(item)) return item.has_failed();

        // The cached settings may be stale, so a batch is refused only after a lookup has confirmed them.
        if (violates_config(item)) {
            if (!item.is_confirmed && !item.lookup) start_lookup(item, now);
            if (!complete_lookup(item, now)) return false;
            enforce_config(item);
        }

        if (!item.has_failed() && decoded_->header.producer_id < 0) {
            if (client_.series->has_failed) {
                // Earlier batches may have to be submitted again.
                if (!exchange_.is_oldest() || !in_flight_.empty()) return false;
                client_.series = std::make_shared<client::BatchSeries>();
                client_.has_stale_topic = false;
            }

            decoded_->batch.series = client_.series;
            item.batch = decoded_->batch;
            item.bytes = item.batch.frame.size();
            in_flight_bytes_ += item.bytes;
            append(item, std::move(decoded_->batch), std::nullopt);
        } else if (!item.has_failed()) {
            if (client_.waiting_batches.size() >= kWaitingBatchesMax) return false;
            item.decoded = std::make_unique<DecodedBatch>(std::move(*decoded_));
            item.bytes = item.decoded->batch.frame.size() + kIdempotentBatchBytes;
            in_flight_bytes_ += item.bytes;
            item.key = {item.place.partition, ++client_.last_batch_serial};
            client_.undecided_batches.insert(item.key);
            if (!submit_idempotent(item, now)) mark_waiting(item);
        }

        decoded_.reset();
        exchange_.set_buffer_bytes(in_flight_bytes_);
        return true;
    }

    /// Sets decoded_ and returns true. Returns false if the item has to wait, or after failing an invalid item.
    bool decode(Item& item) {
        if (in_flight_bytes_ >= kRequestInFlightBytes ||
            !exchange_.acquire_buffer(decoded_bytes_max(item.records, client_.limits)))
            return false;

        DecodedBatch decoded = decode_batch(item.records, client_.limits);
        item.fail(std::move(decoded.failure));
        item.summary = decoded.summary;
        if (!item.has_failed()) decoded_ = std::move(decoded);
        update_usage();
        return !item.has_failed();
    }

    void append(Item& item, client::EncodedBatch batch, const std::optional<client::SequencedAppender::BatchId>& id) {
        batch.topic_id = item.topic;
        item.ticket = queue_.submit(std::move(batch), id, {exchange_.caller(), client_.writer, request_bytes_});
        in_flight_.push_back(&item);
    }

    /// Returns true once the idempotent batch has been submitted or has its result, and false if it has to wait.
    bool submit_idempotent(Item& item, Instant now) {
        if (has_predecessor(client_.waiting_batches, item.key)) return false;
        if (!complete_lookup(item, now) || (item.inquiry && !complete_query(item, now))) return false;
        if (!item.has_failed() && !check_sequence(item, now)) return false;

        item.inquiry = nullptr;
        if (in_flight_.empty() || in_flight_.back() != &item) release(item);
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

        // The producer is not open, or the sequence number is unexpected. The cached topic ID may be the cause, so it
        // is confirmed first.
        if (!item.is_confirmed) {
            if (state.last.producer == 0) client_.producers.erase(item.producer);
            start_lookup(item, now);
            return false;
        }

        // The batch may be a retry. The inquiry opens the producer and then fetches its recent batches to find out.
        if (const ProducerState::Batch* original = find_original(item, state)) {
            item.result.base_offset = original->base_offset;
            return true;
        }
        if (!item.inquiry || !item.inquiry->has_recent_batches) {
            start_query(item);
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
                stored.count == batch.count && stored.fingerprint == item.decoded->content_tag)
                return &stored;
        return nullptr;
    }

    /// Adds the item's batch to Client::failed_sequences if it is idempotent.
    void remember_failure(const Item& item) {
        if (item.place.sequence < 0) return;
        int32_t& earliest = client_.failed_sequences.try_emplace(item.place.stream, item.place.sequence).first->second;
        if (precedes(item.place.sequence, earliest)) earliest = item.place.sequence;
    }

    /// Returns false if the client may still retry an earlier batch, which would be out of order after this one.
    bool may_be_first(const Item& item) const {
        const auto failed = client_.failed_sequences.find(item.place.stream);
        return failed == client_.failed_sequences.end() || !precedes(failed->second, item.place.sequence);
    }

    bool can_open_producer(const Item& item) const {
        // Opening would fence the earlier batches, and their failure decides whether this one may be the first.
        if (has_predecessor(client_.undecided_batches, item.key)) return false;
        // A query can time out while it waits for the quota, so only the connection's oldest batch joins a queue.
        const bool is_oldest = exchange_.is_oldest() && (waiting_.empty() || index_of(item) <= *waiting_.begin());
        return is_oldest || !client_.usage.is_contended(Resource::producer_queries);
    }

    /// Opens the producer, or requests its recent batches once it is open. Does nothing while it has to wait.
    void start_query(Item& item) {
        pb::Request request;
        if (item.inquiry) {
            request.mutable_query_producer()->set_id(item.inquiry->opened->last.producer);
            request.mutable_query_producer()->set_sequence(item.inquiry->opened->last.sequence);
            request.mutable_query_producer()->set_before(proto::kProxiedResultsMax - 1);
        } else {
            if (!can_open_producer(item)) return;
            item.inquiry = std::make_unique<Inquiry>();
            item.inquiry->may_be_first = may_be_first(item);
            pb::OpenProducer& params = *request.mutable_open_producer();
            params.set_name(item.producer);
            params.set_is_proxied(true);
            if (item.inquiry->may_be_first) params.set_initial_records(static_cast<uint64_t>(item.place.sequence));
            request = exchange_.on_behalf(std::move(request));
            if (client_.producers.size() > kConnectionProducersMax || !client_.charge_state())
                client_.producers.clear();
        }

        Query& query =
            item.inquiry->query.emplace(exchange_.backend, exchange_.caller(), request, Resource::producer_queries);
        query.try_send();
        exchange_.wake_at(query.deadline());
    }

    /// Returns false while the item's query is in flight. Otherwise updates its producer's state or fails the item.
    bool complete_query(Item& item, Instant now) {
        Inquiry& inquiry = *item.inquiry;
        const std::optional<QueryResult> result = inquiry.query->poll(now);
        exchange_.wake_at(inquiry.query->deadline());
        if (!result) return false;
        inquiry.query.reset();

        ProducerState& state = client_.producers[item.producer];
        const bool is_unknown =
            *result ? (**result)->producer().last_sequence() == 0 : result->error().code == Errc::not_found;
        if (!inquiry.opened && !inquiry.may_be_first && is_unknown) {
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
        if (!inquiry.opened) {
            state = {{producer.id(), producer.epoch(), producer.last_sequence()},
                     producer.records(),
                     producer.last_sequence()};
            inquiry.opened = state;
            return true;
        }

        // The second response lists the producer's recent batches, newest first.
        inquiry.has_recent_batches = true;
        state = *inquiry.opened;  // Another item may have emptied the cache in the meantime.
        uint64_t records = state.records;
        const auto remember = [&](const pb::SequenceInfo& batch) {
            const Position first = Scope(item.topic).position_of(Lsn{batch.lsn_first()}, Position{batch.position()});
            records -= batch.record_count();
            state.recent.push_back({records, batch.record_count(), batch.body_checksum(), to_offset(first)});
        };
        if (producer.has_sequence()) remember(producer.sequence());
        std::ranges::for_each(producer.before(), remember);
        return true;
    }

    /// Takes the outcomes of the batches in flight, in order. Each becomes its partition's result or causes another
    /// attempt.
    void collect_outcomes(Instant now) {
        if (client_.series->has_failed && !exchange_.is_oldest()) return;  // An earlier request may find the cause.

        for (; !in_flight_.empty() && !exchange_.is_finished(); in_flight_.pop_front()) {
            Item& item = *in_flight_.front();
            const std::optional<client::AppendReceipt> result = queue_.take_result(item.ticket);
            if (!result) return;

            if (result->refusal == client::Refusal::no_topic) {
                exchange_.backend.session.topics().forget(item.partition(), item.topic);
                client_.has_stale_topic |= item.batch.series != nullptr;
            }
            // A batch without idempotence that a stale topic ID has stopped is submitted again by resubmit(), and so
            // are the later batches of its series.
            if (client_.has_stale_topic && item.batch.series && result->outcome == Outcome::refused) {
                if (item.topic != kNoTopic) start_lookup(item, now);
                refused_.push_back(&item);
                continue;
            }

            if (item.decoded && update_producer(item, *result)) {
                item.is_confirmed = item.topic == kNoTopic;
                mark_waiting(item);
                continue;
            }

            if (result->outcome == Outcome::committed)
                item.result.base_offset = to_offset(result->position_in(Scope(item.topic)));
            else
                on_failure(item, *result);
            release(item);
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
        // The connection closes, so that the client's retry opens the producer again and learns what was committed.
        if (result.outcome == Outcome::unknown || result.refusal == client::Refusal::fenced)
            exchange_.disconnect("kafka_produce", result.error->message);
    }

    Exchange& exchange_;
    Client& client_;
    AppendQueue& queue_;
    const bool needs_response_;
    const int64_t arrived_ms_ = unix_ms(exchange_.backend.clock.wall());
    ProduceResponse response_;
    std::vector<Item> items_;
    std::set<std::string> missing_;  // These topics have to be looked up.
    std::deque<Item*> in_flight_;
    std::vector<Item*> refused_;    // These items have to be submitted again.
    std::set<size_t> waiting_;      // These are the indexes of the items in Client::waiting_batches.
    uint64_t in_flight_bytes_ = 0;  // This includes the items in `refused_` and `waiting_`.
    uint64_t request_bytes_ = 0;    // This is the size of all batches before decompression.
    size_t next_ = 0;
    std::optional<DecodedBatch> decoded_;  // This is the batch of the item at `next_`.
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
