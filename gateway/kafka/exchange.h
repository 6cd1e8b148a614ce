// The state of one request until its response, and the state that a connection keeps between requests.
//
// A request handler is a function that either responds or tells its Exchange what to wait for, together with a callback
// that continues the work. Callbacks never outlive their Exchange. Single-threaded.
#pragma once

#include <span>

#include "base/kafka_numbers.h"
#include "base/random.h"
#include "gateway/kafka/backlog_planner.h"
#include "gateway/kafka/batch_compressor.h"
#include "gateway/kafka/coordinator.h"
#include "gateway/kafka/topic_config.h"

namespace raftd::gateway::kafka {

/// Returns true if both Kafka and raftd allow `name` for a topic, or if `name` is kAllTopic.
bool is_valid_topic_name(std::string_view name);
/// Splits the name of a raftd topic into a Kafka topic and a partition. Returns std::nullopt if Kafka cannot express
/// the name.
std::optional<PartitionId> split_partition_name(std::string_view name);

/// The state of some Kafka topics, from linearizable reads.
struct TopicListing {
    struct Partition {
        TopicId id = kNoTopic;  // kNoTopic for kAllTopic
        Position end{};         // after the last record
        Lsn log_last{};         // the last LSN of the log at the time of the read
        /// No available record has a lower position or LSN. The first available record may have higher ones.
        Position position_floor{};
        Lsn lsn_floor{};
        bool is_position_floor_exact = true;  // the partition certainly starts at `position_floor`
        uint64_t bytes = 0;                   // the approximate size of the available records
        TopicConfig config = {};
        uint32_t replication_factor = 0;  // 0 if none is stored
        Lsn gapless_lsn{};                // Records before this LSN can have been removed without raising `lsn_floor`.
        uint64_t policies_changed = 0;    // the last log entry that may have changed `config`
    };
    std::map<std::string, std::vector<Partition>> topics;  // only those that exist
    std::map<std::string, StoredConfig> configs;           // only of the topics that have settings or a policy
    uint64_t partition_count = 0;

    /// Returns the partition, or nullptr if it does not exist.
    const Partition* find(const std::string& topic, int32_t index) const;
    StoredConfig config_of(const std::string& topic) const;
};

/// Remembers the configuration of each partition, so that Produce and Fetch need no lookup. Lookups and the gateway's
/// lease report the last log entry that changed any topic's policy or settings, and a newer entry empties the cache.
class TopicConfigCache {
public:
    /// Returns the configuration of `topic`, or std::nullopt if it takes an Exchange::look_up() to find it.
    std::optional<TopicConfig> find(TopicId topic, const pb::GatewayLease& lease);
    /// Adds the result of a lookup that reported `policies_changed`.
    void remember(TopicId topic, const TopicConfig& config, uint64_t policies_changed);
    void clear() { configs_.clear(); }

private:
    void advance(uint64_t policies_changed);

    std::map<TopicId, TopicConfig> configs_;
    uint64_t policies_changed_ = 0;
};

/// What a connection knows about the raftd producer of one Kafka producer, epoch and partition.
struct ProducerState {
    /// A committed batch.
    struct Batch {
        uint64_t records_before;
        uint32_t count;
        uint64_t fingerprint;  // as the members store it
        int64_t base_offset;
    };
    client::SequencedAppender::BatchId last = {};  // of the latest batch, even if it is in flight; all 0 if unknown
    uint64_t records = 0;                          // the next Kafka sequence number, before it wraps around
    uint64_t committed = 0;                        // the raftd sequence number of the latest batch that has a result
    std::vector<Batch> recent = {};                // filled in only to respond to a retry
};

/// Identifies an idempotent batch on its connection. The keys of one partition are sorted in the order of arrival.
struct BatchKey {
    uint64_t partition = 0;  // a hash of the topic's name and the partition's index
    uint64_t serial = 0;
    auto operator<=>(const BatchKey&) const = default;
};

/// The client at the other end of a connection.
struct Client {
    Client(const Backend& backend, std::string name)
        : usage(backend.quotas, name),
          output(backend.quotas, name),
          limits(backend.session.pool().limits()),
          writer(backend.append_queue.create_writer()) {}

    /// Returns true if the client holds the memory for a tail and a large response. Otherwise queues for that memory.
    bool reserve_download();
    /// Closes the tail and releases its memory.
    void release_download();
    /// Charges the memory of the producers and readers to `usage`. Returns false if the quota is exhausted.
    bool charge_state();

    Quotas::Usage usage;
    UnreadOutput output;
    const client::Limits& limits;
    const uint64_t writer;  // see AppendQueue::Origin
    Permissions permissions{};
    uint64_t credential_id = 0;  // the conf::Token::id() or Principal::key_id that authenticated the client, or 0

    std::map<std::string, ProducerState> producers;  // by the name of the raftd producer
    /// The sequence number of the earliest batch that failed, by a hash of its producer, epoch and partition.
    std::map<uint64_t, int32_t> failed_sequences;
    /// The idempotent batches that have no result yet, and the subset of them that is not in the append queue.
    std::set<BatchKey> undecided_batches, waiting_batches;
    uint64_t last_batch_serial = 0;
    /// Keeps the batches of producers without idempotence in order.
    std::shared_ptr<client::BatchSeries> series = std::make_shared<client::BatchSeries>();
    bool has_stale_topic = false;  // `series` has failed because a batch had the ID of a deleted topic

    PartitionReaders readers;
    BacklogPlanner planner{readers};
    /// The positions at which a client would continue after its last fetch of a partition.
    struct LastRead {
        TopicId topic;
        Position first, next;  // both inclusive
    };
    std::map<uint64_t, LastRead> read_topics;  // by a hash of the partition's name; outlives `readers`
    bool has_download = false;                 // reserve_download() has succeeded
    uint64_t window_bytes = 0;                 // for the tail of `backlog`, as reserved by reserve_download()
    std::unique_ptr<Lookahead> search;         // the tail of find_offset(); never open together with `backlog`
    /// Reads records that the shared tail does not have. Stays open between fetches in order to read ahead.
    /// A fetch closes it unless each of its partitions continues a reader that needs_backlog().
    std::unique_ptr<Backlog> backlog;
    BacklogExtent last_extent;  // of the latest backlog in which a fetch has found records
};

/// The components that all requests share.
struct Services {
    const Backend backend;
    Coordinator coordinator{backend};
    BatchCompressor compressor{MemoryBudget(backend.settings).compressed_bytes};
    Random random{backend.session.options().seed};
    TopicConfigCache configs{};
    BacklogPacer pacer{};
};

/// Where and when a connection was opened.
struct Origin {
    std::string_view listener = {};  // the name of the Kafka listener
    uint64_t epoch = 0;              // the coordinator's epoch, as far as the gateway knew
};

/// One request and the work that leads to its response. An exchange passes through these states in order:
///
///   receiving  Only the start of the request has arrived. set_request() supplies all of it.
///   received   The request waits for earlier requests or for memory. The connection then calls start().
///   running    The exchange has exactly one step, which run() polls. A step either waits, or completes after it has
///              set the next step or finished the exchange.
///   finished   respond(), finish() or disconnect() has been called, once. There is no step, and only this state has a
///              response. The connection sends it when all earlier requests are finished.
///
/// An invalid request skips ahead to `finished` through disconnect(). Four marks are each set at most once and never
/// cleared: is_oldest(), is_pipelined(), outlives_client() and closes_connection(). The connection may destroy an
/// exchange in any state, which drops its step and releases its charges.
///
/// Further invariants, which check_invariants() verifies after each call to run():
/// - Only the oldest request of a connection can be in a long poll, and only if it is neither pipelined nor outlives
///   its client. The connection can therefore abandon a long poll at any time.
/// - A pipelined request has released its bytes.
/// - The charge for uploads covers at least the request and its decoded form.
class Exchange {
public:
    enum class State : uint8_t { receiving, received, running, finished };
    /// Polled in each turn until it returns true. May call await() again before it returns true.
    using Step = std::function<bool(Instant now)>;

    Exchange(Services& services_in, Client& client_in, const std::string& peer_in, const Origin& origin_in)
        : services(services_in),
          backend(services.backend),
          client(client_in),
          peer(peer_in),
          origin(origin_in),
          usage_(backend.quotas, caller()) {}

    // For request handlers

    const std::string& caller() const { return client.usage.caller(); }
    /// Returns true if both the client and the gateway have `permission` on `subject`, which is a Kafka topic or the
    /// cursor of a group. kAllTopic counts as the entire log.
    bool may(Permission permission, Subject subject = {}) const;
    /// Returns the bits of `operations` that the client may perform on `subject`, as an "authorized operations" field.
    int32_t authorized(int32_t operations, Subject subject = {}) const;
    /// Makes the leader apply the client's permissions to `request`, which it filters or charges to the client.
    pb::Request on_behalf(pb::Request request) const;
    /// Returns the part of the request after its header. It is empty before start() and once the bytes are released.
    std::string_view body() const { return body_; }
    /// Returns the size of the request with its header, or 0 once the bytes are released.
    size_t request_bytes() const { return request_.size(); }
    /// Returns true if all earlier requests of the connection are finished.
    bool is_oldest() const { return is_oldest_; }
    bool is_finished() const { return state_ == State::finished; }
    /// Makes `step` the next step. Requires that the exchange is running and has no next step yet.
    void await(Step step);
    /// Makes sure that the current step is polled again by `when`.
    void wake_at(Instant when) { wait_.deadline = std::min(wait_.deadline, when); }
    /// Declares that the current step may wait for a long time, and has no effect if the client is gone. Like
    /// wake_at(), this applies until the step is polled again.
    void mark_long_poll() { wait_.kind = Wait::Kind::long_poll; }
    /// Like mark_long_poll(), but the step needs to be polled only at deadline() or when one of `topics` has new
    /// records. `topics` must be sorted and stay valid until then.
    void mark_waiting_for(std::span<const TopicId> topics);
    /// Releases the request's bytes, and lets the connection start the next Produce request. The step is still polled
    /// in each turn. May be called repeatedly.
    void mark_pipelined();
    /// Returns false if the caller has used up its time in this turn. A step with a long loop must then return false,
    /// and is polled again in a later turn.
    bool has_time();
    /// Sends `request` to the leader, and then calls `then` with the result.
    void query(const pb::Request& request, std::function<void(const QueryResult&)> then);
    /// Looks up the Kafka topics `names`, and then calls `then` with the result. Invalid names, and topics
    /// that the client must not know of, count as missing. kAllTopic is always found.
    /// A large result is charged as Resource::kafka_state_bytes, and the lookup fails if it does not fit.
    void look_up(std::set<std::string> names, std::function<void(const Result<TopicListing>&)> then);
    /// Charges `bytes` more for a list that the handler collects, like a result of look_up(). Returns false if they do
    /// not fit.
    bool charge_listing(uint64_t bytes) { return usage_.try_add(Resource::kafka_state_bytes, bytes); }
    /// Releases the charge for the results of look_up(), which the handler must not keep.
    void release_listings() { usage_.set(Resource::kafka_state_bytes, 0); }
    /// Returns true if this request may list all topics or cursors. Otherwise, the step has to wait for another list.
    bool acquire_list() { return usage_.acquire(Resource::lists, 1); }
    /// Finishes the request with `message` as its response. `bytes_expected` is the memory to reserve for encoding it.
    template <class Response>
    void respond(Response message, size_t bytes_expected = 0) {
        Codec codec = start_response(bytes_expected);
        codec(message);
        patch_int32(response_, 0, response_.size() - 4);
    }
    /// Responds with a ResultList of `count` results, which `encode` encodes one at a time. First waits for
    /// `bytes_max` of the memory for responses, and then takes as many turns as the caller's share of time requires.
    void respond_with_results(size_t count, uint64_t bytes_max, std::function<void(size_t index, Codec&)> encode);
    /// Finishes the request without a response. Requires that it is not finished yet.
    void finish();
    /// Makes the connection close after this request, without responding to later ones. Does not finish the request.
    void close_afterward() { closes_connection_ = true; }
    /// Like close_afterward(), but also calls log_rejection().
    void close_afterward(std::string_view reason, const std::string& detail);
    /// Calls close_afterward() and finish().
    void disconnect(std::string_view reason, const std::string& detail);
    /// Counts and logs a rejection. Use this if the error code alone would not tell the user what is wrong.
    /// `reason` becomes a metric label, so it must be from a small fixed set.
    void log_rejection(std::string_view reason, const std::string& detail);
    /// Frees the request's bytes, and releases the charges for them and for the decoded request, which the handler must
    /// not keep. Otherwise, the decoded request stays charged until the response is written.
    void release_decoded();
    /// Charges `bytes` more for the handler's own buffers. Returns false if the step has to wait, because the caller is
    /// above its share of memory or has used up its time in this turn.
    bool acquire_buffer(uint64_t bytes);
    /// Sets the charge for the handler's own buffers, in place of all earlier calls to acquire_buffer().
    void set_buffer_bytes(uint64_t bytes);
    /// Charges `bytes` for a response that the handler has computed but must not send yet.
    void hold_response(uint64_t bytes) { usage_.set(Resource::download_bytes, bytes); }
    /// Returns true if a long poll should end early, because another request needs the memory of this one.
    bool holds_scarce_memory() const {
        return usage_.held(Resource::upload_bytes) != 0 && usage_.is_contended(Resource::upload_bytes);
    }

    // For the connection

    State state() const { return state_; }
    /// Supplies the complete request, including its size and header. Requires State::receiving.
    void set_request(std::string request);
    /// Decodes the header and enters State::running. The caller must then set a step or finish the exchange. Returns
    /// false if the header is truncated. Requires State::received.
    bool start();
    /// Declares that all earlier requests of the connection are finished.
    void mark_oldest() { is_oldest_ = true; }
    /// Declares that the request is executed even if the client has closed the connection.
    void mark_outliving_client() { outlives_client_ = true; }
    /// Charges `bytes` for the request, unless that has been done. Returns false if the request has to wait.
    bool charge_request(uint64_t bytes);
    /// Charges `bytes` for the decoded request and its response. Returns false if the request has to wait.
    bool charge_decoded(uint64_t bytes);
    /// Returns true if the caller's unread responses and reads are within its share. Otherwise, the request has to
    /// wait.
    bool has_memory_for_response() { return usage_.wait_for_share(Resource::download_bytes); }
    /// Polls the steps until one has to wait, the caller's time is used up, or the request is finished.
    void run(Instant now);
    /// Returns the time at which run() must be called even if no event arrives, or kNever.
    Instant deadline() const { return wait_.deadline; }
    /// Returns the response with its size and header, or an empty string if there is none. Requires State::finished.
    std::string take_response();
    bool is_pipelined() const { return is_pipelined_; }
    bool outlives_client() const { return outlives_client_; }
    bool closes_connection() const { return closes_connection_; }
    /// Returns true after mark_long_poll() or mark_waiting_for().
    bool is_long_poll() const { return wait_.kind != Wait::Kind::brief; }
    /// Returns true after mark_waiting_for().
    bool is_waiting_for_records() const { return wait_.kind == Wait::Kind::records; }
    /// Returns the argument of mark_waiting_for(), or an empty span.
    std::span<const TopicId> awaited_topics() const { return wait_.topics; }

    Services& services;
    const Backend& backend;
    Client& client;
    const std::string& peer;
    const Origin origin;
    std::string_view api_name;
    RequestHeader header;

private:
    /// What the step declared when it was last polled.
    struct Wait {
        enum class Kind : uint8_t { brief, long_poll, records };
        Kind kind = Kind::brief;
        std::span<const TopicId> topics;  // for Kind::records
        Instant deadline = kNever;
    };

    bool poll_step(Instant now);
    Codec start_response(size_t bytes_expected);
    void encode_header(std::string& response) const;
    bool is_buffer_covered(uint64_t bytes) const;
    void release_request();
    void continue_look_up(std::set<std::string> names, TopicListing listing,
                          std::function<void(const Result<TopicListing>&)> then);
    /// Aborts if an invariant is violated. Otherwise returns true, so that the call can be the argument of DCHECK.
    bool check_invariants() const;

    State state_ = State::receiving;
    uint64_t buffer_bytes_ = 0;  // from set_buffer_bytes()
    Wait wait_;
    bool is_oldest_ = false, is_pipelined_ = false, outlives_client_ = false, closes_connection_ = false;
    std::string request_, response_;  // each includes its size and header
    std::string_view body_;           // points into `request_`
    Quotas::Usage usage_;
    uint64_t request_charge_ = 0, decoded_charge_ = 0;  // the parts of the upload bytes that a handler cannot change
    Step step_;                                         // declared last, because it may refer to the other fields
};

/// Returns the names of the topics in a request.
template <class Partition>
std::set<std::string> topic_names(const std::vector<PerTopic<Partition>>& topics) {
    std::set<std::string> names;
    for (const PerTopic<Partition>& topic : topics) names.insert(topic.name);
    return names;
}

/// Returns the topics of a response, with an entry that has only its index set for each partition in `requested`.
template <class Response, class Partition>
std::vector<PerTopic<typename Response::Partition>> mirror_topics(const std::vector<PerTopic<Partition>>& requested) {
    std::vector<PerTopic<typename Response::Partition>> topics;
    for (const PerTopic<Partition>& topic : requested) {
        topics.push_back({topic.name});
        for (const Partition& partition : topic.partitions) topics.back().partitions.push_back({partition.index});
    }
    return topics;
}

/// Fills in `result` with the offset that ListOffsets returns for `timestamp`. Returns false if the request has to wait
/// for memory or for the client's tail. In that case, call this again with the same arguments.
bool find_offset(Exchange& exchange, const TopicListing::Partition& partition, int64_t timestamp,
                 ListOffsetsResponse::Partition& result);
/// Translates the error of a request that looks up or changes topics.
Failure admin_failure(const Error& cause);

// The request handlers, by source file. Connection handles ApiVersions and SASL itself.

// produce_requests.cpp
void handle_init_producer_id(Exchange& exchange, InitProducerIdRequest request);
void handle_produce(Exchange& exchange, ProduceRequest request);
// fetch_requests.cpp
void handle_fetch(Exchange& exchange, FetchRequest request);
void handle_list_offsets(Exchange& exchange, ListOffsetsRequest request);
// topic_requests.cpp
void handle_metadata(Exchange& exchange, MetadataRequest request);
void handle_describe_cluster(Exchange& exchange, DescribeClusterRequest request);
void handle_describe_log_dirs(Exchange& exchange, DescribeLogDirsRequest request);
void handle_describe_acls(Exchange& exchange, DescribeAclsRequest request);
// admin_requests.cpp
void handle_create_topics(Exchange& exchange, CreateTopicsRequest request);
void handle_create_partitions(Exchange& exchange, CreatePartitionsRequest decoded);
void handle_delete_topics(Exchange& exchange, DeleteTopicsRequest request);
void handle_delete_records(Exchange& exchange, DeleteRecordsRequest decoded);
void handle_describe_configs(Exchange& exchange, DescribeConfigsRequest decoded);
void handle_alter_configs(Exchange& exchange, AlterConfigsRequest request);
void handle_incremental_alter_configs(Exchange& exchange, IncrementalAlterConfigsRequest request);
// group_requests.cpp
void handle_find_coordinator(Exchange& exchange, FindCoordinatorRequest request);
void handle_join_group(Exchange& exchange, JoinGroupRequest request);
void handle_sync_group(Exchange& exchange, SyncGroupRequest request);
void handle_heartbeat(Exchange& exchange, HeartbeatRequest request);
void refuse_consumer_group_heartbeat(Exchange& exchange);
void handle_leave_group(Exchange& exchange, LeaveGroupRequest request);
void handle_offset_commit(Exchange& exchange, OffsetCommitRequest request);
void handle_offset_fetch(Exchange& exchange, OffsetFetchRequest request);
void handle_offset_delete(Exchange& exchange, OffsetDeleteRequest request);
void handle_list_groups(Exchange& exchange, ListGroupsRequest request);
void handle_describe_groups(Exchange& exchange, GroupsRequest request);
void handle_delete_groups(Exchange& exchange, GroupsRequest request);

}  // namespace raftd::gateway::kafka
