// Fetch and ListOffsets.
//
// A partition near its end is served from the gateway's shared tail. The other partitions are read together by the
// connection's Backlog, whose partitions the BacklogPlanner chooses. An offset or a topic is reported as missing only
// after a linearizable read, because such an error makes a consumer reset its position.
//
// A compacted partition and kAllTopic have offsets without records. If they end with such offsets, the last batch of a
// response spans them, even if that batch has no records, so that a consumer reaches the end offset.
//
// Records are compressed last, so all limits of a request apply to their uncompressed size.
#include "base/check.h"
#include "base/checksum.h"
#include "gateway/kafka/exchange.h"
#include "gateway/kafka/record_batch.h"
#include "io/http.h"

namespace raftd::gateway::kafka {
namespace {

/// A reader subscribes to the shared tail once it is at most this many records behind.
constexpr uint64_t kSubscribeDistance = 10'000;
/// A fetch that has its minimum waits this long for the backlog to fill up. A client often starts with a few of its
/// partitions, and a full response of those would take them far ahead of the others.
constexpr Duration kFillTimeMax = milliseconds(10);
constexpr Duration kFetchWaitMax = seconds(30), kReaderLifetime = seconds(60);
constexpr Duration kLookupInterval = milliseconds(20), kContentionCheckInterval = seconds(1);
constexpr int16_t kFirstVersionWithZstd = 10;

/// Returns the error for a failed lookup or tail. The Java client accepts only a few codes in these responses.
ErrorCode read_error(const Error& cause) {
    if (cause.reason == Reason::trimmed) return ErrorCode::offset_out_of_range;
    if (cause.code == Errc::denied) return ErrorCode::topic_authorization_failed;
    return cause.code == Errc::damaged ? ErrorCode::kafka_storage_error : ErrorCode::not_leader_or_follower;
}

ErrorCode check_read(const Exchange& exchange, const std::string& topic, int32_t index) {
    if (!exchange.may(Permission::read, topic)) return ErrorCode::topic_authorization_failed;
    return is_valid_topic_name(topic) && index >= 0 ? ErrorCode::none : ErrorCode::unknown_topic_or_partition;
}

/// Returns the first offset of a partition, or kNoOffset if that offset can be found only by reading the partition.
int64_t known_start_offset(const TopicListing::Partition& partition) {
    return partition.is_position_floor_exact ? to_offset(partition.position_floor) : kNoOffset;
}

uint64_t to_unsigned(int32_t value) { return static_cast<uint64_t>(std::max(value, 0)); }

/// Collects the records for one Fetch request. Each poll of run() starts a lookup, waits for records, or responds.
///
/// Each valid partition of the request is an Item, which starts in the state `open`:
///
///   open       Records are added as they become available.
///   in_lookup  A lookup determines the partition's topic and end. The item then becomes `open` or `failed`.
///   full       The remaining records are left for the next fetch. This state is final.
///   failed     The reader starts over in the next fetch. This state is final.
///
/// Invariants, which check_invariants() verifies before and after the partitions are read:
/// - `bytes_` is the total size of the batches, and a reader has advanced exactly if its item has a batch.
/// - A lookup runs only while the response has no records, so that it never delays any.
/// - Only a failed item without records reports an error.
/// - A `full` item implies `is_full_`, and a `failed` item implies `has_error_`. Either ends the wait for new records.
class Fetch : public std::enable_shared_from_this<Fetch> {
public:
    Fetch(Exchange& exchange, const FetchRequest& request, Instant now)
        : exchange_(exchange),
          client_(exchange.client),
          planner_(client_.planner),
          response_{.topics = mirror_topics<FetchResponse>(request.topics)},
          bytes_max_(std::min(to_unsigned(request.max_bytes), kFetchBytesMax)),
          bytes_min_(std::min(to_unsigned(request.min_bytes), kFetchBytesMax)),
          started_at_(now),
          deadline_(now + std::min(milliseconds(request.max_wait_ms), kFetchWaitMax)) {
        planner_.start_fetch();
        std::erase_if(client_.readers,
                      [&](const auto& entry) { return now > entry.second.requested_at + kReaderLifetime; });

        for (size_t t = 0; t < request.topics.size(); ++t)
            for (size_t p = 0; p < request.topics[t].partitions.size(); ++p)
                add_item(response_.topics[t].name, request.topics[t].partitions[p], response_.topics[t].partitions[p],
                         now);

        for (Item& item : items_) order_.push_back(&item);
        std::ranges::stable_sort(order_, {}, [](const Item* item) { return item->reader.served_in; });
    }

    void start() {
        exchange_.await([self = shared_from_this()](Instant now) { return self->run(now); });
    }

private:
    struct Item {
        enum class State : uint8_t { open, in_lookup, full, failed };

        const std::string& topic_name;
        const std::string& partition;  // the key of `reader`
        PartitionReader& reader;
        FetchResponse::Partition& result;
        Position first;  // the requested position
        RecordBatchWriter batch = {};
        State state = State::open;

        bool is_open() const { return state == State::open; }
        bool awaits_backlog() const { return is_open() && batch.size() == 0 && reader.needs_backlog(); }
    };

    void add_item(const std::string& topic, const FetchRequest::Partition& request, FetchResponse::Partition& result,
                  Instant now) {
        result.error = check_read(exchange_, topic, request.index);
        if (result.error == ErrorCode::none) {
            auto& [name, reader] =
                *client_.readers.try_emplace(partition_name(topic, to_unsigned(request.index))).first;
            if (!planner_.add_to_fetch(reader)) return;
            reader.requested_at = now;

            // What the reader knows is valid only if the client continues where it stopped, no settings have changed,
            // and the buffered records are recent.
            const Position position = to_position(request.offset);
            const bool has_moved = reader.next != position;
            reader.next = position;
            const uint64_t policies_changed = exchange_.backend.registration.lease().policies_changed();
            const bool has_old_settings = reader.policies_changed < policies_changed;
            if (has_moved || has_old_settings || reader.may_be_stale(now)) reset_reader(reader);

            reader.bytes_max = std::min(to_unsigned(request.max_bytes), bytes_max_);
            items_.push_back({topic, name, reader, result, position});
        }
        has_error_ |= result.error != ErrorCode::none;
    }

    /// Makes the reader start over with a lookup.
    void reset_reader(PartitionReader& reader) {
        if (find_in_backlog(reader) != nullptr) client_.backlog.reset();
        reader.topic.reset();
        reader.channel.reset();
    }

    /// Leaves the remaining records of the item's partition for the next fetch.
    void mark_full(Item& item) {
        CHECK(item.is_open());
        item.state = Item::State::full;
        is_full_ = true;
    }

    /// Stops reading the item's partition and reports `error`. If the item already has records, the response has them
    /// instead, and the next fetch encounters the error again.
    void fail(Item& item, ErrorCode error) {
        CHECK(item.is_open());
        if (item.batch.size() == 0) item.result.error = error;
        item.state = Item::State::failed;
        has_error_ = true;
        reset_reader(item.reader);
    }

    /// Reads the available records of each partition, and either responds or waits for more. Returns false while it
    /// waits.
    bool run(Instant now) {
        DCHECK(check_invariants());
        if (bytes_ == 0 && now >= look_up_at_ && start_lookup()) return true;

        if (!has_reviewed_backlog_) {
            has_reviewed_backlog_ = true;
            if (client_.backlog && !planner_.can_keep(*client_.backlog, now)) client_.backlog.reset();
        }

        const bool has_pending_records = !std::ranges::all_of(order_, [&](Item* item) { return read(*item, now); });
        DCHECK(check_invariants());

        const bool is_contended = client_.usage.is_contended(Resource::download_bytes);
        // Wait for records that exist until the deadline. An empty response waits even longer, because the client would
        // only repeat the request.
        const bool can_wait = bytes_ == 0 || (client_.has_download && now < deadline_);
        if (has_pending_records && can_wait) {
            exchange_.mark_long_poll();
            if (now < deadline_) exchange_.wake_at(deadline_);
            return false;
        }

        const bool holds_scarce_memory = (client_.has_download && is_contended) || exchange_.holds_scarce_memory();
        const bool has_result = has_pending_records || bytes_ >= bytes_min_ || is_full_ || has_error_;
        // A long poll lasts until the deadline, unless its memory is needed or the client has to request an omitted
        // partition, which it cannot do during the poll.
        const bool can_poll = now < deadline_ && !holds_scarce_memory;
        if (has_result || !can_poll || planner_.expects_omitted_partition()) {
            respond(now);
            return true;
        }
        return wait_for_records(now);
    }

    /// Looks up the open partitions of which it is unknown whether they have new records, and then runs again. Returns
    /// false if there is no such partition.
    bool start_lookup() {
        std::set<std::string> names;
        for (Item& item : items_) {
            if (!item.is_open() || item.reader.is_behind() || item.reader.is_shared()) continue;
            item.state = Item::State::in_lookup;
            names.insert(item.topic_name);
        }
        if (names.empty()) return false;

        client_.usage.stop_waiting(Resource::download_bytes);
        exchange_.look_up(std::move(names), [self = shared_from_this()](const Result<TopicListing>& listing) {
            self->on_lookup(listing);
            self->start();
        });
        return true;
    }

    /// Starts a long poll and returns false. Responds and returns true instead if the response already has records and
    /// a partition is not subscribed to the shared tail.
    bool wait_for_records(Instant now) {
        awaited_.clear();
        for (const Item& item : items_) {
            if (item.reader.is_shared()) {
                awaited_.push_back(*item.reader.topic);
            } else if (bytes_ != 0) {  // The next fetch looks the partition up.
                respond(now);
                return true;
            } else {
                exchange_.wake_at(look_up_at_);
            }
        }

        std::ranges::sort(awaited_);
        place_.reset();
        client_.backlog.reset();  // Its records would become older than the planner allows.
        if (bytes_ == 0) client_.release_download();

        exchange_.mark_waiting_for(awaited_);
        exchange_.wake_at(std::min(deadline_, now + kContentionCheckInterval));
        return false;
    }

    /// Remembers that the item's partition is now the topic `current`. Returns true if the fetch continues a read of
    /// another topic with that name, and would therefore skip the first records of `current`. Any other position was
    /// chosen by the client, for example from a commit in `current`.
    bool has_lost_topic(const Item& item, TopicId current) {
        const Position position = item.reader.next;
        const Client::LastRead read{current, position, position};
        Client::LastRead& stored =
            client_.read_topics.try_emplace(checksum(as_bytes(item.partition)), read).first->second;
        const Client::LastRead last = std::exchange(stored, read);
        return last.topic != current && position != Position{1} && position >= last.first && position <= last.next;
    }

    /// Prepares the reader of each partition that was looked up, or fails the partition if it or its offset does not
    /// exist.
    void on_lookup(const Result<TopicListing>& listing) {
        CHECK_EQ(bytes_, 0u);
        const Instant now = exchange_.backend.clock.now();
        look_up_at_ = now + kLookupInterval;
        exchange_.release_listings();

        for (Item& item : items_) {
            if (item.state != Item::State::in_lookup) continue;
            item.state = Item::State::open;
            const TopicListing::Partition* found =
                listing ? listing->find(item.topic_name, item.result.index) : nullptr;
            PartitionReader& reader = item.reader;
            if (found == nullptr) {
                fail(item, listing ? ErrorCode::unknown_topic_or_partition : read_error(listing.error()));
            } else if (has_lost_topic(item, found->id) || reader.next < std::max(found->position_floor, Position{1}) ||
                       reader.next > found->end) {
                fail(item, ErrorCode::offset_out_of_range);
            } else {
                reset_reader(reader);
                reader.topic = found->id;
                reader.verified_at = now;
                reader.end = found->end;
                reader.compression = found->config.compression();
                reader.policies_changed = found->policies_changed;

                // A fetch at the floor fails unless the partition starts there.
                reader.log_start_offset =
                    reader.next == found->position_floor ? to_offset(reader.next) : known_start_offset(*found);

                // The shared tail has only the newest records, so a reader that is far behind uses the backlog alone.
                if (reader.end - reader.next > kSubscribeDistance) continue;
                const RecordFormat format{.kind = RecordFormat::Kind::binary,
                                          .scope = found->id == kNoTopic ? Scope() : Scope(item.partition, found->id)};
                reader.channel = exchange_.backend.fanout.subscribe(format, reader.end, reader.end, found->log_last);
                if (reader.channel) reader.channel->drop_if_before(std::max(found->lsn_floor, found->gapless_lsn));
            }
        }
    }

    /// Adds the available records of a partition. Returns false if more records exist but have to be waited for.
    bool read(Item& item, Instant now) {
        if (item.reader.channel) item.reader.end = std::max(item.reader.end, item.reader.channel->end());
        if (!item.is_open() || !item.reader.is_behind()) return true;
        if (bytes_ != 0 && bytes_ + BatchHeader::kBytes >= bytes_max_) {
            is_full_ = true;
            return true;
        }

        if (!item.reader.is_shared()) {
            if (!read_backlog(item, now)) return false;
            if (item.is_open() && item.reader.may_be_stale(now)) mark_full(item);  // The next fetch looks it up.
        }
        return !item.is_open() || !item.reader.is_shared() || read_shared_tail(item);
    }

    bool read_shared_tail(Item& item) {
        const TailFanout::Channel& channel = *item.reader.channel;
        while (item.is_open() && channel.has_record(item.reader.next)) {
            Position next = item.reader.next;
            ByteReader records(as_bytes(channel.read(next, io::kSmallWriteBytes)));
            if (bytes_ + records.remaining().size() > io::kSmallWriteBytes && !client_.reserve_download()) return false;
            while (!records.is_at_end() && add(item, RecordFormat::decode_binary(records), item.reader.next)) continue;
        }
        return true;
    }

    /// Gives the item the batch that the backlog has for it. Returns false if the backlog has to be waited for.
    bool read_backlog(Item& item, Instant now) {
        if (item.awaits_backlog() && !is_backlog_ready_) {
            if (!place_ && client_.last_extent.records != 0)
                place_.emplace(exchange_.services.pacer, client_.credential_id, client_.last_extent.last);
            is_backlog_ready_ = client_.reserve_download() && fill_backlog(now);
            if (!is_backlog_ready_) return false;
        }

        PartitionReader& reader = item.reader;
        Backlog::Partition* source = item.awaits_backlog() ? find_in_backlog(reader) : nullptr;
        if (source != nullptr && source->batch.size() != 0 && source->batch.size() <= batch_bytes_max(item)) {
            item.batch = client_.backlog->take(*source);
            bytes_ += item.batch.size();
            reader.served_in = planner_.fetch_number();
            reader.next = source->next;
            reader.end = std::max(reader.end, client_.backlog->end_of(*source));
            if (!reader.needs_backlog()) client_.backlog->remove(*source);
            if (client_.backlog->size() == 0) client_.backlog.reset();
        }

        if (item.is_open() && reader.needs_backlog()) mark_full(item);
        return true;
    }

    /// Opens the backlog if necessary, and lets it encode records. Returns true if this fetch gets no more from it.
    bool fill_backlog(Instant now) {
        while (std::ranges::any_of(items_, &Item::awaits_backlog)) {
            if (!client_.backlog) open_backlog();
            const bool is_complete = client_.backlog->fill(kFetchBytesMax - std::min(bytes_, kFetchBytesMax));
            if (const uint64_t bytes = count_backlog_bytes(); bytes != 0) {
                const BacklogExtent& extent = client_.backlog->extent();
                if (extent.records != 0) client_.last_extent = extent;

                // While memory is contended, the backlog is closed after each fetch. Each fetch should then be full,
                // unless it would get too far ahead of the others.
                const bool is_contended = client_.usage.is_contended(Resource::download_bytes);
                const bool has_minimum = bytes >= bytes_min_;
                if (is_contended && has_minimum && exchange_.services.pacer.is_turn_over(client_.credential_id, extent))
                    return true;

                const bool has_enough = has_minimum && !is_contended;
                const Instant until = has_enough ? std::min(started_at_ + kFillTimeMax, deadline_) : deadline_;
                if (is_complete || now >= until) return true;
                exchange_.wake_at(until);
                return false;
            }

            if (!is_complete) return false;
            if (client_.backlog->has_ended() && client_.backlog->stream().failure())
                fail_backlog();
            else if (planner_.should_replace(*client_.backlog, bytes_ != 0))
                client_.backlog.reset();
            else
                return true;  // The records of omitted partitions come first in the log.
        }
        return true;
    }

    /// Closes the backlog, and resets the readers that the failure of its tail concerns.
    void fail_backlog() {
        const std::unique_ptr<Backlog> backlog = std::move(client_.backlog);
        const TopicId cause = backlog->stream().failed_topic();
        const bool concerns_all = cause == kNoTopic || backlog->find(cause) == nullptr;
        const auto has_failed = [&](const PartitionReader& reader) {
            return reader.topic && (concerns_all ? backlog->find(*reader.topic) != nullptr : *reader.topic == cause);
        };

        // An error about a partition that has left the backlog must not reset the positions in the other partitions.
        const bool is_foreign = concerns_all && cause != kNoTopic;
        const ErrorCode error =
            is_foreign ? ErrorCode::not_leader_or_follower : read_error(*backlog->stream().failure());

        for (Item& item : items_)
            if (item.is_open() && has_failed(item.reader)) fail(item, error);
        for (auto& [name, reader] : client_.readers)
            if (reader.requested_in != planner_.fetch_number() && has_failed(reader)) reset_reader(reader);
    }

    Backlog::Partition* find_in_backlog(const PartitionReader& reader) const {
        return client_.backlog && reader.topic ? client_.backlog->find(*reader.topic) : nullptr;
    }

    /// Returns the size of the batches that the backlog has for the requested partitions.
    uint64_t count_backlog_bytes() const {
        uint64_t bytes = 0;
        for (const Item& item : items_)
            if (const Backlog::Partition* source = find_in_backlog(item.reader)) bytes += source->batch.size();
        return bytes;
    }

    void open_backlog() {
        const bool can_read_ahead = !client_.usage.is_contended(Resource::download_bytes);
        const uint64_t window_bytes = can_read_ahead
                                          ? client_.window_bytes
                                          : BacklogPacer::limit_window(client_.window_bytes, client_.last_extent);
        client_.search.reset();
        client_.backlog = std::make_unique<Backlog>(exchange_.backend.session, client_.usage,
                                                    planner_.start_turn(can_read_ahead), window_bytes);
    }

    /// Returns the limit on the size of the item's batch. The first record of a response always fits.
    uint64_t batch_bytes_max(const Item& item) const {
        const uint64_t other_bytes = bytes_ - item.batch.size();
        return bytes_ == 0 ? UINT64_MAX
                           : std::min(item.reader.bytes_max, bytes_max_ - std::min(bytes_max_, other_bytes));
    }

    /// Adds the item's next record, which is at `position`, if it fits.
    bool add(Item& item, const client::StreamRecord& record, Position position) {
        const uint64_t other_bytes = bytes_ - item.batch.size();
        if (!item.batch.try_add(record, to_offset(position), batch_bytes_max(item))) {
            mark_full(item);
            return false;
        }
        bytes_ = other_bytes + item.batch.size();
        item.reader.served_in = planner_.fetch_number();
        item.reader.next = position + 1;
        return true;
    }

    /// Finishes the item's batch, and compresses it if the topic has a codec that the client supports.
    std::string encode_records(Item& item) {
        const PartitionReader& reader = item.reader;
        const bool lacks_codec =
            reader.compression == Compression::zstd && exchange_.header.version < kFirstVersionWithZstd;
        if (lacks_codec || !reader.topic) return item.batch.finish();
        return exchange_.services.compressor.compress(*reader.topic, reader.compression, item.batch.finish());
    }

    void respond(Instant now) {
        planner_.end_fetch(bytes_ != 0, now);

        size_t response_bytes = items_.size() * 64 + 1024;
        for (Item& item : items_) {
            if (item.result.error != ErrorCode::none) continue;
            if (item.reader.is_shared() && !item.reader.has_shared_record()) item.reader.verified_at = now;
            item.result.high_watermark = item.result.last_stable_offset =
                to_offset(std::max(item.reader.end, item.reader.next));
            item.result.log_start_offset = item.reader.log_start_offset;
            item.result.records.data = encode_records(item);
            response_bytes += item.result.records.data.size();

            // A failed reader has forgotten its topic, but the client continues after the records that it gets.
            const bool has_failed = item.state == Item::State::failed;
            if (const auto last = client_.read_topics.find(checksum(as_bytes(item.partition)));
                last != client_.read_topics.end() && (has_failed || last->second.topic == item.reader.topic))
                last->second = {last->second.topic, item.first, item.reader.next};
        }

        exchange_.respond(std::move(response_), response_bytes);
    }

    /// Aborts if an invariant is violated. Otherwise returns true, so that the call can be the argument of DCHECK.
    bool check_invariants() const {
        uint64_t bytes = 0;
        for (const Item& item : items_) {
            const bool has_records = item.batch.size() != 0, has_failed = item.state == Item::State::failed;
            bytes += item.batch.size();
            CHECK(item.state != Item::State::in_lookup);  // run() is not polled during a lookup
            CHECK_GE(item.reader.next, item.first);
            CHECK_EQ(item.reader.next > item.first, has_records);
            CHECK_EQ(item.result.error != ErrorCode::none, has_failed && !has_records);
            CHECK_IMPLIES(has_failed, has_error_ && !item.reader.topic);
            CHECK_IMPLIES(item.state == Item::State::full, is_full_);
            CHECK_IMPLIES(item.reader.channel, item.reader.topic.has_value());
        }
        CHECK_EQ(bytes, bytes_);
        return true;
    }

    Exchange& exchange_;
    Client& client_;
    BacklogPlanner& planner_;
    FetchResponse response_;
    std::vector<Item> items_;
    std::vector<Item*> order_;  // least recently served first
    std::vector<TopicId> awaited_;
    std::optional<BacklogPacer::Place> place_;  // set once the fetch needs the backlog
    const uint64_t bytes_max_, bytes_min_;
    const Instant started_at_, deadline_;
    Instant look_up_at_{};
    uint64_t bytes_ = 0;
    bool is_full_ = false;    // records were left for the next fetch
    bool has_error_ = false;  // an item has failed, or a partition is invalid
    bool has_reviewed_backlog_ = false;
    bool is_backlog_ready_ = false;  // the items take the backlog's batches as they are, and wait for no others
};

}  // namespace

bool find_offset(Exchange& exchange, const TopicListing::Partition& partition, int64_t timestamp,
                 ListOffsetsResponse::Partition& result) {
    const bool is_earliest = timestamp == ListOffsetsRequest::kEarliest;
    if (timestamp == ListOffsetsRequest::kLatest) result.offset = to_offset(partition.end);
    if (is_earliest) result.offset = known_start_offset(partition);
    if (timestamp < ListOffsetsRequest::kEarliest) result.error = ErrorCode::unsupported_version;
    if (result.offset >= 0 || result.error != ErrorCode::none) return true;

    Client& client = exchange.client;
    if (!client.reserve_download()) return false;
    client.backlog.reset();
    if (!client.search) {
        client::TailRequest request{
            .from = is_earliest ? From::first() : From::unix_ms(static_cast<uint64_t>(timestamp)),
            .window_bytes = 1,
            .scope = Scope(partition.id),
            .by_record_time = true};
        request.allow_gaps = true;
        client.search = std::make_unique<Lookahead>(exchange.backend.session, client.usage, std::move(request));
    }

    const client::TailStream& stream = client.search->stream();
    // A member finds the batch. The entire log has no index of record times, so it is searched by the time of the
    // append.
    const auto time_of = [&](const client::StreamRecord& record) {
        if (partition.id == kNoTopic) return static_cast<int64_t>(record.timestamp_ms);
        return record_time_ms(RecordMetadata::decode(record.metadata), record.base_time_ms, record.timestamp_ms);
    };
    for (; !is_earliest && client.search->peek() != nullptr && time_of(*client.search->peek()) < timestamp;
         client.search->pop())
        if (!exchange.has_time()) return false;

    if (is_earliest && stream.next_position() != Position{}) {
        result.offset = to_offset(stream.next_position());  // the record may have been removed
    } else if (const client::StreamRecord* record = client.search->peek()) {
        result.offset = to_offset(record->position_in(Scope(partition.id)));
        result.timestamp = time_of(*record);
    } else if (!stream.has_ended()) {
        return false;
    } else if (stream.failure()) {
        result.error = ErrorCode::not_leader_or_follower;
    } else if (is_earliest) {
        result.offset = to_offset(partition.end);  // all records were trimmed
    }

    client.release_download();
    return true;
}

void handle_fetch(Exchange& exchange, FetchRequest request) {
    if (request.session_id != 0) return exchange.respond(FetchResponse{ErrorCode::fetch_session_id_not_found});
    const auto fetch = std::make_shared<Fetch>(exchange, request, exchange.backend.clock.now());
    if (exchange.client.charge_state()) return fetch->start();
    exchange.disconnect("kafka_memory",
                        "clients are fetching too many partitions; raise memory_bytes_max in gateway.toml");
}

void handle_list_offsets(Exchange& exchange, ListOffsetsRequest request) {
    std::set<std::string> names = topic_names(request.topics);
    std::erase_if(names, [&](const std::string& name) { return !exchange.may(Permission::read, name); });
    exchange.look_up(std::move(names), [&exchange, request = std::move(request)](const Result<TopicListing>& listing) {
        ListOffsetsResponse response{mirror_topics<ListOffsetsResponse>(request.topics)};
        exchange.await([&exchange, request, listing, response, t = size_t{0}, p = size_t{0}](Instant) mutable {
            exchange.mark_long_poll();
            for (; t < request.topics.size(); ++t, p = 0)
                for (const auto& topic = request.topics[t]; p < topic.partitions.size(); ++p) {
                    ListOffsetsResponse::Partition& result = response.topics[t].partitions[p];
                    const TopicListing::Partition* found = listing ? listing->find(topic.name, result.index) : nullptr;
                    if (found == nullptr) result.error = check_read(exchange, topic.name, result.index);
                    if (found == nullptr && result.error == ErrorCode::none)
                        result.error = listing ? ErrorCode::unknown_topic_or_partition : read_error(listing.error());
                    if (found != nullptr && !find_offset(exchange, *found, topic.partitions[p].timestamp, result))
                        return false;
                }

            exchange.respond(std::move(response));
            return true;
        });
    });
}

}  // namespace raftd::gateway::kafka
