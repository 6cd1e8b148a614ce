// The internal client, which raftctl and the tests use. Applications use include/raftd/client.h, which wraps this
// class. A record's position in the log is its log sequence number (LSN).
//
// The library does its work on the caller's thread, inside these calls, and makes no progress between calls.
// Use one Client per thread. The process aborts if two calls on a Client or its tails overlap, or if a forked
// child uses them.
//
// See client/appender.h for the guarantees about appends, and client/tail_stream.h for those about reads.
#pragma once

#include <functional>
#include <initializer_list>
#include <memory>
#include <span>
#include <string_view>

#include "client/batch.h"
#include "client/types.h"

namespace raftd::pb {
class Response;
class Request;
}  // namespace raftd::pb

namespace raftd::proto {
struct Reply;
}

namespace raftd::client {

class MemberCall;
using proto::Reply;
class Runner;
class Tail;

/// What the client has learned about the cluster from its handshakes with members.
struct ClusterInfo {
    struct Member {
        NodeId id{};
        std::string name, address;
        bool connected = false;
        std::string last_attempt;  // result of the last connection attempt, as text
    };
    std::optional<ClusterId> id;  // empty if neither configured nor learned yet
    std::string name;
    NodeId leader{};  // 0 if unknown
    Limits limits;
    std::vector<Member> members;
};

/// Encodes a copy of `records` as one batch.
EncodedBatch make_batch(std::span<const std::string_view> records, Lsn expected_lsn = {});

/// A client of one cluster. Follows leader changes and reconnects automatically. Not thread-safe: calls on a
/// Client and its tails must not overlap, so callbacks must not use the Client either.
///
/// Functions that send a request to the leader block for at most SessionOptions::timeout per request. They
/// fail with `unreachable` if no member can be reached, and with `unavailable` if no leader responds. A
/// change that may have taken effect although it was not acknowledged fails with `unknown`.
class Client {
public:
    /// Creates a client for the cluster at `options.endpoints`. The client connects on first use. Fails with
    /// `bad_input` if there is no endpoint, an endpoint is not a valid address or the send window is zero.
    /// Also fails if the files in `options.tls_dir` cannot be loaded.
    static Result<Client> open(SessionOptions options);
    /// Creates a client that performs its I/O through `runner`. Intended for tests.
    Client(std::unique_ptr<Runner> runner, SessionOptions options);
    /// Closes the connections without waiting. Batches that have no outcome yet may or may not be committed.
    ~Client();
    Client(Client&&) noexcept;
    Client& operator=(Client&&) noexcept;

    /// Appends `records` as one atomic batch and blocks until the outcome is committed, refused or unknown.
    /// The outcomes of batches from earlier calls to submit() remain available to poll().
    ///
    /// If `expected_lsn` is not 0, the batch is committed only if its first record gets that LSN. Otherwise
    /// the batch is refused with `conflict`, and AppendReceipt::observed holds the next LSN of the log.
    AppendReceipt append(std::span<const std::string_view> records, Lsn expected_lsn = {});
    /// Appends a braced list of records as one atomic batch and blocks until it has an outcome. Without this
    /// overload, append({"one", "two"}) would treat the strings as the begin and end of a single record.
    AppendReceipt append(std::initializer_list<std::string_view> records, Lsn expected_lsn = {}) {
        return append({records.begin(), records.size()}, expected_lsn);
    }
    /// Appends a single record and blocks until it has an outcome. If `expected_lsn` is not 0, the record is
    /// refused unless it gets that LSN.
    AppendReceipt append(std::string_view record, Lsn expected_lsn = {}) { return append({&record, 1}, expected_lsn); }
    /// Appends an encoded batch, which may have a topic, and blocks until it has an outcome.
    AppendReceipt append_batch(const EncodedBatch& batch);
    /// Queues an encoded batch, which may have a topic. Returns its ticket, or 0 if the send window is full.
    uint64_t submit_batch(EncodedBatch batch);

    /// Queues a copy of `records` as one atomic batch and returns immediately. The next call to poll() sends
    /// the batch, so an event loop must call poll() before it waits on wait_fd(). poll() later reports the
    /// outcome. The batch is refused if it is empty, or if `expected_lsn` is neither 0 nor the LSN that its
    /// first record would get.
    ///
    /// Returns a ticket that identifies the batch in the results of poll(). Returns 0 if the send window
    /// (SessionOptions::window_bytes and window_batches) is full. In that case nothing was queued: call poll()
    /// and try again.
    uint64_t submit(std::span<const std::string_view> records, Lsn expected_lsn = {});
    /// Queues a braced list of records as one atomic batch. Returns its ticket, or 0 if the send window is
    /// full.
    uint64_t submit(std::initializer_list<std::string_view> records, Lsn expected_lsn = {}) {
        return submit({records.begin(), records.size()}, expected_lsn);
    }
    /// Queues a batch with a single record. Returns its ticket, or 0 if the send window is full.
    uint64_t submit(std::string_view record) { return submit({&record, 1}); }
    /// Sends queued batches, processes responses and stores the outcomes of finished batches in `out`, in
    /// ticket order. Blocks for at most `wait` until the first outcome is available, and does not block if no
    /// batch is pending. Returns the number of outcomes stored.
    size_t poll(std::span<AppendReceipt> out, Duration wait);
    /// Returns the number of submitted batches whose outcome poll() has not reported yet.
    uint64_t pending_appends() const;
    /// Returns a summary of the batches that may have reached a leader but have no outcome yet.
    UnresolvedAppends unresolved() const;
    /// Refuses all queued batches that cannot have reached a leader's log. poll() reports them as refused.
    void cancel_unsent();

    /// Opens the client's producer without waiting for the first append, and returns its state. Blocks for at
    /// most `wait`. Fails with `bad_input` if SessionOptions::producer is not a valid name. After
    /// `unavailable` or `unreachable`, the client keeps trying during later calls.
    Result<ProducerInfo> open_producer(Duration wait);
    /// Returns the latest batches that the cluster remembers for the client's producer, newest first, as of
    /// the time when the producer was opened. The producer must be open. Fails with `unavailable` or
    /// `unreachable` after SessionOptions::timeout, or once `should_cancel` returns true.
    Result<std::vector<BatchInfo>> last_batches(const std::function<bool()>& should_cancel = {});
    /// Determines whether an append of this client with Outcome::unknown was committed. Can be called before
    /// or after further appends. An uncommitted batch of a named producer stays `pending` until the next
    /// append or open_producer(). If the append was combined with others, the result covers only its own records.
    ///
    /// Fails with `bad_input` if the outcome is not unknown or the batch was sent without a producer. Fails
    /// with `unavailable` or `unreachable` after SessionOptions::timeout, or once `should_cancel` returns
    /// true.
    Result<Resolution> resolve(const AppendReceipt& unknown, const std::function<bool()>& should_cancel = {});
    /// Determines whether the batch that `producer` sent under `sequence` was committed, typically on behalf
    /// of another process. `producer` is treated as an ID if it is a number, and otherwise as a name.
    ///
    /// If a named producer has continued to append, it may have reused the sequence number, and the result
    /// then describes the later batch. An anonymous producer is fenced if necessary to make the result final,
    /// so none of its outstanding batches can be committed afterwards.
    ///
    /// Fails with `not_found` if no producer with that name has ever appended, and with `bad_input` if the
    /// number is the name of a producer but not an ID. Fails with `unavailable` or `unreachable` after
    /// SessionOptions::timeout, or once `should_cancel` returns true.
    Result<Resolution> resolve(std::string_view producer, uint64_t sequence,
                               const std::function<bool()>& should_cancel = {});

    // Topics. The class comment lists the timeout and the errors common to these functions. Except for topics(), they
    // also fail with `bad_input` if a name is invalid or there are more than 1,024 names, and with `conflict` and
    // Reason::feature_level if the cluster does not support topics yet.

    /// Returns the topic called `name`, using a linearizable read. Fails with `not_found` and Reason::no_topic if there
    /// is none, or if `expected_id` is set and the topic has another ID.
    Result<TopicInfo> topic(std::string_view name, std::optional<TopicId> expected_id = {});
    /// Returns up to `limit` topics (at most 1,000) whose names start with `prefix` and sort after `after`.
    Result<TopicPage> topics(std::string_view prefix = {}, std::string_view after = {}, uint32_t limit = 0);
    /// Returns all topics whose names start with `prefix`. Sends one request per 1,000 topics.
    Result<std::vector<TopicInfo>> all_topics(std::string_view prefix);
    /// Atomically creates those of the topics that do not exist, and returns all of them in the order of `names`.
    /// Fails with `conflict` and Reason::topic_limit if they do not fit.
    Result<std::vector<TopicInfo>> create_topics(std::span<const std::string> names);
    /// Atomically deletes the topics and their cursors, and returns the topics. Fails with `not_found` and
    /// Reason::no_topic, and deletes nothing, if one of them does not exist.
    Result<std::vector<TopicInfo>> delete_topics(std::span<const std::string> names);

    // Retention and cursors. The class comment lists the timeout and the errors common to these functions.

    /// Removes the records with an LSN below `before`, stopping at the first cursor that has a hold. Returns
    /// the new start of the log. Fails with `not_found` if `before` is beyond the end of the log.
    Result<TrimResult> trim(Lsn before);
    /// Returns the retention policy and the extent of the log. Also estimates how many bytes trim(before)
    /// would free, and where the log would start if only `keep_bytes` were kept.
    Result<RetentionInfo> retention(Lsn before = {}, uint64_t keep_bytes = 0);
    /// Changes the retention limits that are set in `change`, and returns the resulting state.
    Result<RetentionInfo> set_retention(const RetentionChange& change);
    /// Returns the cursor called `name`, using a linearizable read. Fails with `not_found` if there is none.
    ///
    /// In this and the following functions, a nonzero `topic` selects the cursors of that topic. LSN arguments are then
    /// positions, and the call fails with Reason::no_topic if the topic was deleted.
    Result<Cursor> cursor(std::string_view name, TopicId topic = 0);
    /// Returns the cursors of `topic`, or all cursors if `topic` is 0, using a linearizable read.
    Result<std::vector<Cursor>> cursors(TopicId topic = 0);
    /// Creates the cursor or moves it to `cursor.lsn` or `cursor.position`, and sets its hold. Fails with `not_found`
    /// if the LSN was trimmed or is beyond the end of the log, and with `unavailable` if the cursor limit is reached.
    ///
    /// If `expected` is set, the change is a compare-and-set: the cursor must be at that LSN, or must not exist
    /// if the LSN is 0. Otherwise the call changes nothing and fails with `conflict` and Reason::cursor_moved.
    /// If a response is lost, the retry succeeds if the lost attempt may have made the latest change to the cursor.
    /// Otherwise the call fails with `unknown` and Reason::cursor_moved, because the lost attempt may have taken
    /// effect before another client's change. A leader of version 0.1.0 rejects the call with `bad_input`.
    Result<void> set_cursor(const Cursor& cursor, std::optional<Lsn> expected = {}, TopicId topic = 0);
    /// Creates the cursor or moves it forward to `lsn`, to record a consumer's progress. Never moves the
    /// cursor back and does not change its hold. Fails with `not_found` if `lsn` is outside the log.
    ///
    /// If `expected` is set, the change is a compare-and-set with the errors described at set_cursor(): it fails
    /// with Reason::cursor_moved unless the cursor is at that LSN. An LSN of 0 means that the cursor must not exist.
    Result<void> advance_cursor(std::string_view name, Lsn lsn, std::optional<Lsn> expected = {}, TopicId topic = 0);
    /// Deletes the cursor and releases its hold. Fails with `not_found` if there is no such cursor.
    Result<void> delete_cursor(std::string_view name, TopicId topic = 0);

    // Checkpoints.

    /// Uploads a checkpoint of `size` bytes, which becomes visible when it is complete. Each call to `read`
    /// must fill its argument with the next bytes of the data that has the given SHA-256.
    ///
    /// An earlier upload with the same LSN, size and SHA-256 is compared with the data and then resumed.
    /// Parts from a concurrent upload are not compared, so verify the result with get_checkpoint() before
    /// trimming.
    ///
    /// Fails with not_found if `upto` is beyond the end or was trimmed, with conflict if a checkpoint for
    /// `upto` or a later LSN exists, with damaged if the earlier upload differs, or with the error of `read`.
    Result<Checkpoint> put_checkpoint(Lsn upto, uint64_t size, const std::array<std::byte, 32>& sha256,
                                      const std::function<Result<void>(MutableBytes)>& read);
    /// Returns all checkpoints, oldest first, including incomplete uploads.
    Result<std::vector<Checkpoint>> checkpoints();
    /// Downloads a complete checkpoint and passes its bytes to `write`, in order. The caller must verify the
    /// SHA-256. Fails with `not_found` if the checkpoint has been dropped, with `damaged` if its data is
    /// corrupt, or with the error of `write`.
    Result<void> get_checkpoint(const Checkpoint& checkpoint, const std::function<Result<void>(ByteView)>& write);

    // Raw control requests (lib/proto/control.proto). Each function calls `should_cancel` every 50 ms and
    // returns early if the result is true. To use Reply and MemberCall, include client/member_call.h.

    /// Sends `request` to the leader and returns the response, which may itself contain an error. Retries for
    /// at most SessionOptions::timeout, and then fails with `unavailable` or `unreachable`, or with `unknown`
    /// if a change may have taken effect.
    Result<pb::Response> call_leader(const pb::Request& request, const std::function<bool()>& should_cancel = {});
    /// Sends `request` to all endpoints concurrently and returns one reply for each, in the order of
    /// SessionOptions::endpoints. Each member gets the full timeout. Failures are reported in the replies.
    std::vector<Reply> call_each(const pb::Request& request, const std::function<bool()>& should_cancel = {});
    /// Opens a dedicated connection to the member at `endpoint`, for a series of requests. Does not block.
    /// The result is valid until the client is destroyed.
    MemberCall& open_call(const std::string& endpoint);
    /// Blocks until the next response arrives on `call` and returns it. The reply reports a failure if the
    /// connection closes, SessionOptions::timeout expires or `should_cancel` returns true.
    Reply wait(MemberCall& call, const std::function<bool()>& should_cancel = {});

    /// Returns a file descriptor for an external event loop. The descriptor becomes readable when poll() or
    /// Tail::next() has work to do. While appends are pending or a tail is open, also call those functions at
    /// least every 100 ms so that timeouts are handled. The client owns the descriptor.
    int wait_fd();

    /// Returns the current time of the monotonic clock that the client uses for timeouts.
    Instant now() const;
    /// Returns the wall-clock time in milliseconds since the Unix epoch.
    int64_t wall_ms() const;

    /// Starts reading the log as described by `options`, without blocking. Errors are reported by
    /// Tail::failure(). The tail must not outlive the client.
    Tail tail(const TailRequest& options);

    /// Blocks for at most `wait` until a handshake with any member has completed. Fails with `unreachable`,
    /// with `conflict` if the endpoints belong to another cluster, with `denied` if TLS authentication fails,
    /// or with `too_new` if the protocol versions are incompatible.
    Result<void> connect(Duration wait);
    /// Blocks for at most `wait` until the client is connected to the presumed leader. Returns false if no
    /// leader is known or the leader cannot be reached.
    bool connect_leader(Duration wait);
    /// Returns true if retrying cannot help: every endpoint has rejected the handshake or, with
    /// SessionOptions::fail_fast, has repeatedly refused the connection.
    bool has_fatal_error() const;
    /// Returns what the client currently knows about the cluster, without contacting a member.
    ClusterInfo cluster() const;

private:
    friend class Tail;
    struct Impl;
    Result<Resolution> resolve_batch(const AppendReceipt& unknown, const std::function<bool()>& should_cancel);
    Result<std::vector<TopicInfo>> find_topics(std::span<const std::string> names, bool may_create);
    Result<void> change_cursor(std::string request);
    std::unique_ptr<Impl> impl_;
};

/// A stream of records in LSN order, without gaps or duplicates, that survives reconnects. Created by
/// Client::tail(). Calls on a Tail must not overlap with other calls on its Client.
class Tail {
public:
    ~Tail();
    Tail(Tail&& other) noexcept;
    Tail& operator=(Tail&&) = delete;

    /// Stores the next records in `out` and returns their number. Blocks for at most `wait` until the first
    /// record arrives. Returns 0 on timeout or if has_ended() is true. The data of the records is valid until
    /// the next call to next().
    size_t next(std::span<StreamRecord> out, Duration wait);
    /// Blocks for at most `wait` until the start `end` or `last_n` is fixed, so that the tail includes every later
    /// append, or until the tail has ended. Returns false on timeout.
    bool wait_for_start(Duration wait);
    /// Returns true if next() will return no more records. failure() tells whether the cause was an error.
    bool has_ended() const;
    /// Returns the error that ended the tail. Returns std::nullopt if the tail is still running or has
    /// received all requested records.
    std::optional<Error> failure() const;
    /// After a `not_found` failure, returns the first LSN of the log if the requested record was trimmed, or
    /// the last LSN if the request was beyond the end.
    Lsn nearest_lsn() const;
    /// Returns the oldest available LSN if earlier records were trimmed and the start `first`, `last_n` or `time_ms`
    /// may have included them. Otherwise returns 0. The result is final once the tail has returned a record or ended.
    Lsn trimmed_before() const;
    /// Returns true if all received records were consumed and the member had no newer ones when it last sent
    /// data. Returns false while the tail is reconnecting.
    bool is_caught_up() const;
    /// Returns the last committed LSN that the member reported with its most recent data.
    uint64_t commit_lsn() const;
    /// Returns the ID of the tail's topic. Is 0 without a topic, and until a member has confirmed the ID.
    TopicId topic_id() const;

private:
    friend class Client;
    Tail(Client::Impl& impl, const TailRequest& options);
    Client::Impl* impl_;
    uint64_t id_;
};

}  // namespace raftd::client
