// What only an operator's tool needs from a Client: raw control requests, the state of its connections, and the details
// of appends and reads that raftctl prints. Everything that an application can do is in include/raftd/client.h.
//
// This interface is neither installed nor part of libraftd. The thread rules of Client apply, and a call that waits for
// a response ends early once SessionOptions::should_cancel returns true.
#pragma once

#include <memory>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "client/types.h"
#include "raftd/client.h"

namespace raftd::pb {
class Response;
class Request;
}  // namespace raftd::pb

namespace raftd::proto {
struct Reply;
}

namespace raftd::client {

class MemberCall;
struct EncodedBatch;
using proto::Reply;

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

/// An update to the RetentionPolicy. A limit that is not set keeps its current value, and 0 removes a limit.
struct RetentionChange {
    std::optional<uint64_t> bytes{}, age_ms{}, records{};
};

/// Identifies consecutive batches of one producer.
struct BatchRange {
    std::string producer;          // an ID if it is a number, and otherwise a name
    uint64_t first = 0, last = 0;  // sequence numbers, inclusive
    uint32_t epoch = 0;            // in which a named producer has sent the batches, or 0; requires an ID
};

/// Why a tail has ended.
struct TailEnding {
    /// Unlike the error of Tail::next(), has no hint for programmers, and is also set if the tail started directly
    /// after the last record. Is empty if the tail has returned all requested records.
    std::optional<Error> cause;
    /// For `not_found`, the first position if the requested record was trimmed, and otherwise the last one.
    Position nearest{};
};

/// A second view of a Client, whose connections it shares and keeps open.
class Admin {
public:
    explicit Admin(const Client& client);

    /// Returns the current time of the monotonic clock that the client uses for timeouts.
    Instant now() const;

    // Connections.

    /// Blocks for at most `wait` until a handshake with any member has completed. Fails with `unreachable`,
    /// with `conflict` if the endpoints belong to another cluster, with `denied` if TLS authentication fails,
    /// or with `too_new` if the protocol versions are incompatible.
    Result<void> connect(Duration wait);
    /// Blocks for at most `wait` and the round trips of a handshake until the client is connected to the presumed
    /// leader. Returns false if no leader is known or the leader cannot be reached.
    bool connect_leader(Duration wait);
    /// Returns the longest round trip of the client's connections, or 0 if none is known.
    Duration round_trip() const;
    /// Returns true if retrying cannot help: every endpoint has rejected the handshake or, with
    /// SessionOptions::fail_fast, has repeatedly refused the connection.
    bool has_fatal_error() const;
    /// Returns what the client currently knows about the cluster, without contacting a member.
    ClusterInfo cluster() const;

    // Raw control requests (lib/proto/control.proto). Reply and MemberCall are in client/session/member_call.h.

    /// Sends `request` to the leader and returns the response, which may itself contain an error. Retries for
    /// at most SessionOptions::timeout, and then fails with `unavailable` or `unreachable`, or with `unknown`
    /// if a change may have taken effect.
    Result<pb::Response> call_leader(const pb::Request& request);
    /// Sends `request` to all endpoints concurrently and returns one reply for each, in the order of
    /// SessionOptions::endpoints. Each member gets the full timeout, plus an allowance for its distance. Failures are
    /// reported in the replies.
    std::vector<Reply> call_each(const pb::Request& request);
    /// Opens a dedicated connection to the member at `endpoint`, for a series of requests. Does not block.
    /// The result is valid until the client is destroyed.
    MemberCall& open_call(const std::string& endpoint);
    /// Blocks until the next response arrives on `call` and returns it. The reply reports a failure if the
    /// connection closes, nothing arrives for `timeout` or the call is canceled.
    Reply wait(MemberCall& call, Duration timeout);

    // Appends.

    /// Adds a record with the result of RecordMetadata::encode_if_needed() to `batch`.
    static void add_record(Batch& batch, ByteView data, ByteView metadata);
    /// Like Client::submit(), for a request that is already encoded.
    std::optional<Ticket> submit(EncodedBatch batch);
    /// Returns the details of the outcomes that the latest poll reported, in the same order. They are valid until the
    /// next poll.
    std::span<const AppendReceipt> last_receipts() const;
    /// Polls like Client::poll(), but with a `wait` that may be shorter than a millisecond. Returns last_receipts().
    std::span<const AppendReceipt> poll_receipts(Duration wait);
    /// Ends every unfinished append. Client::poll() reports it as unknown if it may be in a log, and else as refused.
    void cancel_appends();
    /// Returns the latest batches that the cluster remembers for the client's producer, newest first, as of
    /// the time when the producer was opened. The producer must be open.
    Result<std::vector<BatchInfo>> last_batches();
    /// Returns the outcome of each of the `batches`, which another process has sent. Fences that process if this is
    /// necessary to make the outcomes final, unless the producer is named and `batches` has no epoch. In that case,
    /// each outcome describes whichever batch has the number.
    ///
    /// Fails with `not_found` if no producer with that name has ever appended, and with `bad_input` if the
    /// number is the name of a producer but not an ID.
    Result<std::vector<SequenceStatus>> resolve(const BatchRange& batches);

    // Reads.

    /// Returns LogClock::has_passed() without blocking. The query proceeds during other calls of the client.
    bool has_log_passed(uint64_t to_ms, Instant since);
    /// Makes later tails of the entire log leave Record::topic empty, which saves the member from sending the names.
    void omit_topic_names();
    /// Makes Client::tail() return without waiting for a member to report the end. A tail that follows from the end
    /// then waits through an outage, but may miss the appends before its first read.
    void start_tails_lazily();
    /// Makes Client::tail() accept From::last() with TailOptions::to. The tail still counts back from the end, so the
    /// caller must have checked that `to` is not before the end.
    void allow_bounded_last();
    /// Returns the details of the record that `tail` has just returned. They are valid as long as that record.
    static const StreamRecord& last_record(const Tail& tail);
    /// Returns why `tail` has ended. Requires Tail::has_ended().
    static TailEnding ending(const Tail& tail);
    /// Returns the first LSN that `tail` has skipped because of TailOptions::allow_gaps, or 0 if there is none. The LSN
    /// may follow the record that the tail has returned last.
    static Lsn first_gap(const Tail& tail);
    /// Returns false if `tail`, which reads the entire log and has returned a record, has met no gap and expects none.
    static bool may_have_gaps(const Tail& tail);

private:
    std::shared_ptr<Client::Impl> impl_;
};

}  // namespace raftd::client
