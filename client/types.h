// The value types of a Session: its options, requests and results. They have the details of the wire protocol that the
// gateway and the simulator need, and use 0 for a missing number. They are not tied to a thread.
#pragma once

#include <array>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/bytes.h"
#include "base/result.h"
#include "base/topic.h"
#include "raftd/client_types.h"
#include "raftd/instant.h"
#include "raftd/types.h"

namespace raftd::client {

/// Returns `value`, or std::nullopt if it is 0.
template <class T>
std::optional<T> unless_zero(T value) {
    if (value == T{}) return std::nullopt;
    return value;
}

struct ClusterPin;

/// The settings of a Session. Only `endpoints` is required.
struct SessionOptions {
    /// Addresses of one or more members, as `host:port` or `unix:PATH`. The other members are discovered.
    std::vector<std::string> endpoints = {};
    /// The directory that `raftctl tls client` creates, or one with tls.crt, tls.key and ca.crt. If
    /// empty, connections are not encrypted.
    std::string tls_dir = {};
    /// The expected cluster ID. Members of other clusters are rejected. If empty, the client stays with the
    /// cluster of `endpoints`, and fails if they belong to different clusters.
    std::optional<ClusterId> cluster = {};
    /// If set, replaces `cluster`, and binds the session to the same cluster as the other users of the pin.
    std::shared_ptr<ClusterPin> pin = {};
    /// How long an operation may make no progress before it fails. An append then ends as refused or unknown.
    Duration timeout = seconds(10);
    /// If true, a call to the leader gets the round trips for finding it in addition to `timeout`. Set this unless the
    /// user has chosen the timeout.
    bool allows_for_distance = false;
    uint64_t window_bytes = 16u << 20;          // maximum total size of queued and in-flight batches
    uint32_t window_batches = 4096;             // maximum number of pending batches
    Duration dial_stagger = milliseconds(100);  // delay before also trying to connect to the next member
    Duration dial_timeout = seconds(3);         // limit for connecting plus the handshake
    Duration backoff_min = milliseconds(10);    // initial delay between retries
    Duration backoff_max = milliseconds(200);   // maximum delay between retries; can add to a failover
    /// If true, fails before `timeout` once every endpoint has refused several connections in a row. After
    /// the first successful connection, this applies only if a TLS certificate is rejected.
    bool fail_fast = false;
    /// If true, an append that is not committed causes all later unsent appends to be refused. Use this for a
    /// stream of records that must not have gaps.
    bool stop_on_failure = false;
    /// If true, the client registers as an idempotent producer before the first append. A batch whose
    /// response is lost is then resent and committed at most once. Client::resolve() requires this option.
    bool exactly_once = true;
    /// If true, adjacent unconditional appends that are waiting to be sent are combined into one batch of up to
    /// 64 KiB. An append is never delayed for this purpose and keeps its own result. Requires `exactly_once`.
    bool automatic_batching = true;
    /// The producer name. A later client with the same name continues after the last committed batch and
    /// fences this client. If empty, the client uses an anonymous producer.
    std::string producer = {};
    /// The maximum memory in bytes for remembering the IDs of topic names.
    uint64_t topic_cache_bytes = 32u << 20;
    /// If true, the client tries a random endpoint first, so that readers spread over the members. Otherwise it tries
    /// the endpoints in order.
    bool starts_at_random_endpoint = false;
    /// For a gateway: if true, the members do not count the session's appends as the gateway's own, because its
    /// heartbeats say whose they are.
    bool reports_writers = false;
    uint64_t seed = 1;  // random seed for the first endpoint and the backoff jitter
    /// If set, a Client calls this function every 50 ms while it waits for a connection, its producer, the start of a
    /// tail or the response to a control request. Returning true makes the call fail as if it had timed out.
    std::function<bool()> should_cancel = {};
    /// If set, returns further addresses to try, in case all members have moved. It is called at most once per second,
    /// and only while the client has lost all its connections.
    std::function<std::vector<std::string>()> find_endpoints = {};
};

/// The cluster's size limits, as reported in the handshake.
struct Limits {
    uint64_t record_bytes_max = 1u << 20;
    uint64_t batch_bytes_max = 1u << 20;  // applies to the encoded body; a single record may exceed it
    uint64_t append_queue_bytes_max = 0;  // for the uncommitted appends of all clients; 0 if unknown

    /// Returns the size up to which a program should put records into one batch, if it is free to choose.
    uint64_t combined_bytes_max() const { return std::min<uint64_t>(batch_bytes_max, 1u << 20); }
};

/// The reason why an append was not committed, for programs that handle some reasons specially.
enum class Refusal : uint8_t {
    other,
    busy,             // backpressure: too much data is waiting to be committed or archived
    disk_full,        // the leader or a majority of the members is low on disk space
    disk_failed,      // the leader or a majority of the members cannot write for another reason
    too_large,        // the batch or a record exceeds the cluster's Limits
    condition,        // the expected LSN or position is not the next one
    fenced,           // another client has opened the named producer
    expired,          // the cluster no longer knows the producer
    out_of_order,     // the sequence number is not the next one
    sequence_reused,  // the sequence number was already used for different data
    no_topic,         // the topic does not exist, and the append may not create it
    needs_feature,    // the cluster's feature level does not allow this kind of append
    key_changed,      // a key does not have the expected version
    id_reused,        // the append's ID was already used for different records
    indexing,         // the leader cannot check key conditions and IDs, because its index is incomplete
    topic_compacted,  // the append has a new ID, but its topic is or was compacted
};

/// The result of one append. Appends that were combined into one batch share its outcome and sequence number.
struct AppendReceipt {
    uint64_t ticket = 0;  // the ticket that Session::submit() returned
    Outcome outcome = Outcome::refused;
    uint32_t count = 0;   // number of records in the append
    uint32_t offset = 0;  // number of records of other appends that precede them in the same batch
    /// If committed, the LSN of the first record; the other records follow consecutively. Is 0 in the rare
    /// case that the batch was resent after the cluster had forgotten its position.
    Lsn first_lsn{};
    TopicId topic = kNoTopic;   // the ID of the batch's topic, or kNoTopic
    Position first_position{};  // the first record's position in the topic; 0 if unknown or without a topic
    Term term{};                // the Raft term of a committed batch
    uint64_t timestamp_ms = 0;  // a committed batch's time in milliseconds since the Unix epoch
    /// If committed, the time that the leader took to commit the batch. When one response acknowledges
    /// several batches, only the first has this value and the others have 0.
    Duration leader_latency{};
    bool is_duplicate = false;           // an earlier attempt had already committed the batch
    bool is_repeated_id = false;         // an earlier append had the same ID and records, and this is its result
    uint64_t producer = 0;               // ID of the producer that sent the batch; 0 if none
    uint64_t sequence = 0;               // the batch's sequence number within the producer
    uint32_t epoch = 0;                  // the only epoch that can commit the batch; 0 unless the producer is named
    Refusal refusal = Refusal::other;    // the reason why the batch was not committed
    uint64_t observed = 0;               // the epoch after Refusal::fenced, or the last sequence after out_of_order
    Position next_position{};            // the next position in the condition's scope, after Refusal::condition
    bool has_topic_condition = false;    // that scope is the topic instead of the entire log
    std::shared_ptr<const Error> error;  // set if not committed; may be shared between batches
    /// The names and IDs of EncodedBatch::topics. An atomic append has a `topic` and a `first_position` only if it was
    /// committed as a single batch. Appender also lists the topic of an ordinary batch if that is `refused_topic`.
    std::vector<Scope> topics = {};
    std::optional<uint32_t> refused_topic = {};  // the index in `topics` of the topic that caused a refusal
    std::string refused_key = {};                // after Refusal::key_changed, the key
    Lsn key_lsn{};                               // after Refusal::key_changed, the key's version
    /// Returns the position of the first record of a committed append in `scope`, or 0 if it is no longer known.
    Position position_in(const Scope& scope) const { return scope.position_of(first_lsn, first_position); }
    /// Returns the LSN of the last record. Meaningful only if `first_lsn` is not 0.
    Lsn last_lsn() const { return first_lsn + (count == 0 ? 0 : count - 1); }
};

/// The metadata that the cluster remembers about a committed batch.
struct BatchInfo {
    Lsn first_lsn{};
    uint32_t count = 0;
    Term term{};
    uint64_t timestamp_ms = 0;
    uint64_t body_checksum = 0;  // the result of EncodedBatch::body_checksum()
    Position first_position{};   // 0 if the batch has no topic or the position is no longer known
};

/// What the cluster knows about the batch with one sequence number of a producer.
struct SequenceStatus : Resolution {
    uint32_t count = 0;  // the number of records in a committed batch; 0 if no longer remembered
};

/// Returns the stable name of `status` that is used in machine-readable output.
constexpr const char* status_name(ResolutionStatus status) {
    switch (status) {
        case ResolutionStatus::committed: return "committed";
        case ResolutionStatus::aborted: return "aborted";
        case ResolutionStatus::pending: return "pending";
        case ResolutionStatus::forgotten: return "forgotten";
    }
    return "?";
}

/// Returns `location` in the form that Client accepts for `scope`: a position in the entire log becomes an LSN.
inline Location in_scope(const Location& location, const Scope& scope) {
    return location.number() && !scope.is_topic() ? Location(as_lsn(*location.number())) : location;
}

/// Returns where a read of the one record at `location` starts. For such a read, the end means the last record.
inline Location start_of_single_read(const Location& location) {
    return location == Location::end() ? Location::last(1) : location;
}

/// Returns true if a range from `from` to `to` is known to be empty because both are numbers or times in the wrong
/// order.
inline bool is_reversed(const Location& from, const Location& to) {
    return (to.number() && to.number() < from.number()) || (to.time_ms() && to.time_ms() < from.time_ms());
}

/// Returns the error for a read of the entire log that requires a record at `lsn`, where the log has a gap.
inline Error gap_error(Lsn lsn) {
    return error(Errc::not_found, Reason::gap,
                 "the log has a gap at LSN " + std::to_string(raw(lsn)) +
                     ": the record has expired, was compacted or was deleted from its topic");
}

/// How far a tail of a set of topics has received one of them.
struct TopicProgress {
    TopicId id = kNoTopic;
    Position next{};  // the position of the first record that has not been received; initially the start
    Position last{};  // the topic's last position as of its latest batch, or 0 before its first batch
};

/// The argument of Session::open_tail(). By default, the tail reads the entire log and then ends.
struct TailRequest {
    Location from = Location::first();  // the start; with `follow`, it may be beyond the end
    std::optional<Position> to = {};    // the last record to read
    uint64_t to_ms = UINT64_MAX;        // the latest timestamp to read; also ends `follow` on a quiet log
    bool follow = false;                // wait for new records at the end of the log
    bool linearizable = true;           // include all previously acknowledged appends; ignored with `follow`
    /// For a read that is not linearizable, the maximum staleness in milliseconds. The read fails with
    /// `unavailable` unless the member can prove that it has every append acknowledged longer ago than this.
    /// 0 accepts any staleness.
    ///
    /// With `follow`, how long the member may delay records in order to batch them. 0 sends them immediately.
    uint32_t max_lag_ms = 0;
    uint64_t window_bytes = 8u << 20;  // flow control: maximum bytes sent but not yet consumed
    std::string member = {};           // if not empty, read only from the member with this name
    Scope scope = {};                  // the name of a topic is looked up only if the scope has no ID
    bool with_topic_names = false;     // set StreamRecord::topic_name in a tail of the entire log
    bool with_deletions = false;       // collect the deletions for TailStream::take_deleted_topics()
    bool by_record_time = false;       // compare a start time with record times (proto::kTailRecordTime)
    /// If true, trimmed_before() also works for a tail of one topic that starts at a time. That costs one more read.
    bool with_trim_check = false;
    /// With `follow`, whether to wait until a missing topic is created; see Location::in_new_topic(). A tail never
    /// waits for a topic that it selects by ID or has already found.
    bool wait_for_topic = true;
    /// If not 0, the tail ignores `from` and returns the raw commands from this entry on instead of records. Their LSNs
    /// are 0.
    Index commands_from{};
    /// In the tail of a pattern, the losses that were reported with this value are not errors. A tail that does not
    /// start at an LSN accepts all losses that precede its start.
    Lsn accepted_loss{};
    Index as_of{};  // see TailOptions::as_of
    /// If not empty, the tail reads these topics up to their current ends in one pass, and ends as soon as one of them
    /// fails. There may be up to proto::kTopicSetSizeMax topics, in order of ID. The fields that select records and the
    /// consistency must have their defaults.
    std::vector<TopicProgress> topics = {};
    bool prefers_first_endpoint = false;  // read from the session's first endpoint while its member is suitable
    bool prefers_leader = false;          // read from the leader if it is connected and suitable
    /// If true, a tail of the entire log skips the LSNs that have no record. Otherwise it fails there with Reason::gap.
    /// A tail with `commands_from` or `with_deletions` needs every entry, and fails with Reason::trimmed in any case.
    bool allow_gaps = false;
    /// If true, the deleted records of the entire log are gaps at once, except from a hold onward. With `follow`, that
    /// covers the deletions before the tail's start, and `linearizable` applies.
    bool omits_deleted = false;
    std::string charged_to = {};  // for a gateway: the caller whose share of the member the tail uses
};

/// A record read from the log. The views are valid until the next call to TailStream::next().
struct StreamRecord {
    Lsn lsn{};
    ByteView data;
    Term term{};                // the Raft term in which the record was appended
    uint64_t timestamp_ms = 0;  // append time in milliseconds since the Unix epoch
    TopicId topic = kNoTopic;   // kNoTopic if the record has no topic
    Position position{};        // the record's position in its topic
    /// Is empty if the record has no topic, its topic was deleted, or the tail does not provide names.
    std::string_view topic_name = {};
    ByteView metadata = {};     // the input of RecordMetadata::decode(); empty if the record has no metadata
    int64_t base_time_ms = 0;   // the time to which RecordMetadata::time_delta_ms is relative
    bool is_continued = false;  // see Record::is_continued

    /// Returns the record's position in `scope`, which must contain the record.
    Position position_in(const Scope& scope) const { return scope.position_of(lsn, position); }
};

}  // namespace raftd::client
