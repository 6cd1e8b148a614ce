// Reads log entries from any member, verifies them and decodes them into records.
//
// Records are delivered in LSN order, without gaps or duplicates, across members and reconnects. The client
// verifies the body, position and hash chain of every entry itself, so a diverging history is always reported
// as an error (H24). TailRequest::window_bytes bounds the unconsumed data.
//
// A tail moves to another member if its member stops responding, receives no new entries, or keeps the tail waiting
// while it catches up (docs/internals/design.md#pauses).
//
// A tail of one topic receives only that topic's entries. The client then verifies each entry's body and chain value,
// and detects gaps by position. A tail of a pattern does the same for each matching topic. Its own positions are LSNs,
// which the member also advances past the records of other topics. A compacted topic has positions without records.
// A tail of a set of topics has a position for each topic. A tail of a key works like that of a pattern, and leaves
// the lookup of its topic to the member (base/key_scope.h).
//
// Before its gapless point, the entire log may lack the deleted records of topics. A tail reads that part in a separate
// phase (client/session/tail_gaps.cpp), and either fails at a gap or skips it, as TailRequest::allow_gaps says.
#pragma once

#include <algorithm>
#include <deque>
#include <optional>
#include <span>
#include <unordered_map>

#include "base/backoff.h"
#include "base/codec.h"
#include "base/compacted_batch.h"
#include "client/session/log_clock.h"
#include "client/session/topic_resolver.h"
#include "proto/client.h"

namespace raftd::client {

/// The state of one tail. Single-threaded and sans-I/O.
///
/// A tail requests its entries in one or more streams, one at a time, each on one connection. It is in one of four
/// states:
///
///     resolving <--> connecting <--> streaming        any other state --> finished
///
/// - `resolving`: The tail has the name of its topic, but not the ID. Other tails start in the next state.
/// - `connecting`: No stream is open. The tail waits for its backoff to end and for a suitable member.
/// - `streaming`: A member has the request and sends entries as long as the stream has credit. If the stream fails,
///   the tail returns to `connecting`, and the next stream continues after the last received entry. If a cached topic
///   ID turns out to be stale, the tail returns to `resolving`.
/// - `finished`: No more entries will arrive, because the requested range has ended or because of failure(). This state
///   is final. has_ended() also requires that the received records were consumed.
///
/// next() works in every state, and returns the records that were received earlier.
///
/// Invariants, which check_invariants() asserts:
/// - Only a finished tail has a failure, and only a resolving tail has a lookup.
/// - A tail that connects or streams has a topic ID if and only if it reads a topic. Nothing is received before that ID
///   is confirmed.
/// - The buffer contains only verified entries, and `received_` is the point after the last of them. A tail of a topic
///   or a pattern records that point as a position, and a tail of the log as a LogPoint. A tail of a set of topics
///   records it in topics() instead.
/// - Only a tail of the log has a sparse phase, and it then continues by LSN.
/// - A streaming tail has a connection, and no longer avoids or waits for one.
/// - The entry that next() is decoding is in the first frame of the buffer.
class TailStream {
public:
    /// Creates a tail that starts in the next turn. `last_stream` is the session's counter for stream IDs.
    TailStream(io::Network& network, ConnectionPool& pool, TopicResolver& topics, LogClock& log_clock,
               const SessionOptions& options, TailRequest tail, uint32_t& last_stream);

    /// Stores received records in `out` and returns their number, which is 0 if none is available. The data
    /// of the records is valid until the next call.
    size_t next(std::span<StreamRecord> out);
    /// Returns true if no more records will arrive and all received records were consumed.
    bool has_ended() const { return is_finished() && buffer_.frames.empty(); }
    /// Returns the error that ended the tail early, if any: not_found (trimmed, beyond the end, Reason::gap or
    /// Reason::no_topic), unreachable, unavailable, damaged, bad_input, or an error
    /// from TopicResolver::look_up().
    const std::optional<Error>& failure() const { return failure_; }
    /// After a not_found failure, returns the first position of the scope (trimmed) or its last position (beyond the
    /// end). If a pattern has lost records, returns the TailRequest::accepted_loss with which a tail can continue.
    Position nearest_position() const { return nearest_; }
    /// Returns the position of the next record to return, or 0 if it is unknown. For a pattern, that record may belong
    /// to another topic, and a tail that resumes there needs accepted_loss().
    Position next_position() const { return next_; }
    /// Returns when a slow transfer that the tail waits for, or waits behind, last made progress.
    Instant transfer_at() const { return progress_.transfer_at; }
    Lsn accepted_loss() const { return tail_options_.accepted_loss; }
    /// For a pattern, returns the TailRequest::as_of for a tail that resumes this one, or 0 before the first frame.
    Index as_of() const { return tail_options_.as_of; }
    /// Returns the position of the last committed record, as of the last frame.
    Position last_position() const { return last_; }
    /// Returns the oldest available position if earlier records were trimmed and a start other than a number may have
    /// included them. For a pattern, returns accepted_loss() in that case. Otherwise returns 0. The result is final
    /// once the tail has returned a record or ended.
    Position trimmed_before() const { return trimmed_before_; }
    /// Returns the first LSN of the entire log that next() has skipped because it has no record, or 0 if there is none.
    Lsn first_gap() const { return first_gap_; }
    /// Returns true if all received records were consumed and the member last reported no newer ones.
    bool is_caught_up() const {
        return (is_streaming() || is_finished()) && stream_.is_caught_up && buffer_.frames.empty();
    }
    const Scope& scope() const { return tail_options_.scope; }
    /// Returns the ID of the tail's topic. Is kNoTopic without a topic, and until a member has confirmed the ID.
    TopicId topic_id() const { return topic_.is_confirmed ? topic_.id : kNoTopic; }
    /// Returns true once a member has reported that the tail's topic is or was compacted.
    bool has_gaps() const { return topic_.has_gaps; }
    /// Returns true if a tail of the entire log has skipped a gap, or is reading a part of the log that can have gaps.
    bool may_have_gaps() const {
        return first_gap() != Lsn{} || is_sparse() || std::ranges::any_of(buffer_.frames, &QueuedFrame::is_sparse);
    }
    /// For a tail of one topic that is caught up, returns an LSN up to which the topic has no further record.
    Lsn caught_up_lsn() const { return topic_.caught_up_lsn; }
    /// Returns how far each of TailRequest::topics has been received, which may be ahead of next().
    std::span<const TopicProgress> topics() const { return tail_options_.topics; }
    /// Returns the one of TailRequest::topics that has caused failure(), or kNoTopic if no single topic has.
    TopicId failed_topic() const { return failed_topic_; }
    /// Returns and clears the IDs of the topics whose deletion or trim next() has passed. Requires
    /// TailRequest::with_deletions. The deletions may follow records that the latest call to next() returned.
    std::vector<TopicId> take_deleted_topics() { return std::exchange(deleted_topics_, {}); }

    bool owns_stream(uint32_t stream) const { return is_streaming() && stream == stream_.id; }
    void on_frame(io::ConnId conn, io::Frame& frame, Instant now);
    /// Handles timeouts, opens or reopens the stream and grants flow control credit. Call once per turn. `pause` is
    /// the time since the previous turn that does not count toward the timeout.
    void run(Instant now, Duration pause);
    /// Closes the open stream, if any, and tells its member to stop sending. Does not finish the tail, so run() would
    /// open another stream.
    void close();
    uint64_t queued_bytes() const { return buffer_.bytes; }
    void add_demand(ConnectionDemand& demand) const;
    Instant deadline() const;
    /// Asserts the invariants in the class comment. Takes time proportional to the number of buffered frames.
    void check_invariants() const;

private:
    enum class State : uint8_t { resolving, connecting, streaming, finished };

    struct QueuedFrame {
        Slice frame;       // keeps `entries` alive
        ByteView entries;  // not yet decoded
        uint64_t bytes;
        std::vector<std::pair<TopicId, std::string_view>> topic_names = {};  // in order of ID
        ByteReader pattern_batches{ByteView()};  // a proto::PatternBatch for each entry, or empty
        Position start{};                        // for a topic or a sparse frame, the earlier records are not requested
        Position sparse_next{};                  // for a sparse frame, proto::SparseData::next; otherwise 0
        bool is_sparse() const { return sparse_next != Position{}; }
    };

    /// The topic that the tail reads. Is empty for a tail of the entire log or a pattern.
    struct Topic {
        TopicId id = kNoTopic;
        bool is_confirmed = false;  // `id` cannot be a stale entry of the resolver's cache
        std::shared_ptr<const TopicLookup> lookup = {};
        Lsn caught_up_lsn{};
        bool has_gaps = false;
    };
    /// The open stream while streaming, and otherwise the latest one.
    struct Stream {
        io::ConnId conn = io::kNoConn;
        uint32_t id = 0;
        Instant heard_at{};  // when the stream was opened or last received a frame
        uint32_t stale_pongs_at_open = 0;
        bool has_entries = false;
        bool is_caught_up = false;    // the member had no newer entries when it sent the last frame
        uint64_t consumed_bytes = 0;  // consumed but not yet returned as credit
    };
    /// Decides when and where the next stream is opened.
    struct Failover {
        Backoff backoff{};
        Instant retry_at = kDistantPast;
        io::ConnId avoid_conn = io::kNoConn;  // the connection that failed last
        Instant avoid_until = kDistantPast;   // after this, `avoid_conn` is used if there is no alternative
        bool needs_leader = false;            // a follower may be partitioned, so use the leader
        bool awaits_pong = false;             // the connected members have yet to respond to a ping
        bool is_link_slow = false;            // a frame may take longer than ConnectionPool::silence_timeout()
    };
    /// Decides when the tail gives up.
    struct Progress {
        Instant at = kDistantPast;             // the start of the current timeout period
        Instant transfer_at = kDistantPast;    // see transfer_at()
        bool has_delivered = false;            // next() returned records since the last turn
        bool has_reached_member = false;       // a stream was opened, or a lookup that may wait was sent
        uint32_t invalid_frames = 0;           // since the last valid entries
        Instant corrupt_since = kDistantPast;  // every member tried since then has reported corruption
        std::optional<Error> last_error;       // why the latest stream failed
    };
    /// The point after the last received entry, at which the next stream continues.
    struct Received {
        std::optional<LogPoint> log_point;  // for a tail of the log; empty before the first frame
        bool resumes_by_lsn = false;        // the next entry is unknown or gone, so only the LSN of `log_point` counts
        Lsn sparse_end{};  // if not 0, the tail of the log reads the records before this LSN with kTailSparse
        /// The highest last position that a member has reported together with compacted records. Those records are a
        /// complete table only together with the records up to there.
        Position compacted_last{};
        Position topic_position{};  // for a tail of a topic or a pattern; 0 until the start is known
        /// For a pattern, the position and the LSN after the last received record of each topic.
        std::unordered_map<TopicId, std::pair<Position, Lsn>> topic_ends;
    };
    /// The frames that were received and verified, but not yet consumed.
    struct Buffer {
        std::deque<QueuedFrame> frames;
        uint64_t bytes = 0;
        std::vector<Slice> pinned;  // consumed frames that back the records that next() returned last
    };
    /// The entry that next() is decoding.
    struct Entry {
        EntryHeader header;
        ByteView body;
        BatchReader records;
        std::string_view topic_name;
        uint64_t skipped = 0;   // the number of leading records to omit
        bool is_early = false;  // the entry of the log precedes the start time
    };

    bool is_streaming() const { return state_ == State::streaming; }
    bool is_finished() const { return state_ == State::finished; }
    bool reads_commands() const { return tail_options_.commands_from != Index{}; }
    bool reads_set() const { return !tail_options_.topics.empty(); }
    std::pair<proto::TailFrom, uint64_t> next_start() const;
    void open(ConnectionPool::Link& link, Instant now);
    void on_data(Slice payload, Instant now);
    void on_topic_data(Slice payload, Instant now);
    const char* check_topic_entries(const proto::TopicData& data, ByteView chains, ByteView entries);
    void on_pattern_data(Slice payload, Instant now);
    const char* check_pattern_entries(const proto::PatternData& data, const QueuedFrame& frame);
    void on_set_data(Slice payload, Instant now);
    const char* check_set_entries(const QueuedFrame& frame, ByteView last_positions);
    void on_set_gaps(ByteView ends, Instant now);
    void on_sparse_data(Slice payload, Instant now);
    const char* check_sparse_entries(const proto::SparseData& data, const QueuedFrame& frame) const;
    void note_progress(Instant now);
    void enqueue(QueuedFrame frame, Position last, uint32_t flags, Instant now);
    void resolve_topic(Instant now);
    void await_topic(Instant now);
    bool is_finding_first() const;
    void check_start(Position start, Position last);
    void on_no_topic(Instant now);
    void on_end(ByteView payload, Instant now);
    void on_beyond_end(Position last);
    /// Checks that `data` continues at the expected position. Returns a description of the violation, or
    /// nullptr.
    const char* check_position(const proto::TailData& data);
    const char* check_entries(ByteView entries);
    void resolve_start(const proto::TailData& data);
    void on_invalid_data(const char* violation, Instant now);
    void retry(Instant now, Errc code, std::string message);
    void finish(std::optional<Error> failure);
    void on_trimmed(Position first, Instant now);
    void fail_trimmed(Position first);
    bool is_sparse() const { return received_.sparse_end != Lsn{}; }
    Lsn last_sparse_lsn() const;
    void on_has_gaps(Lsn gapless, Instant now);
    void on_sparse_end(Instant now);
    bool pass_gap(Position available);
    bool is_behind_compaction(const proto::TailEnd& end) const;
    void discard_buffer();
    bool pop_frame();
    StreamRecord make_record(const BatchRecord& record) const;
    bool next_entry();
    void start_entry(const EntryHeader& header, ByteView body, QueuedFrame& frame);
    void collect_deletions(ByteView command);
    bool is_requested(const EntryHeader& header) const;
    void grant_credit(ConnectionPool::Link& link);
    Instant timeout_at() const;
    bool check_timeout(Instant now);
    ConnectionPool::Link* select_link();
    ConnectionPool::Link* select_any_link();
    void on_link_lost(Instant now);
    bool is_held_back(const ConnectionPool::Pong& pong) const;
    void monitor(ConnectionPool::Link& link, Instant now);

    io::Network& network_;
    ConnectionPool& pool_;
    TopicResolver& topics_;
    LogClock& log_clock_;
    const SessionOptions& options_;
    TailRequest tail_options_;
    uint32_t& last_stream_;

    State state_ = State::connecting;
    Topic topic_;
    Stream stream_;
    Failover failover_;
    Progress progress_;
    Received received_;
    Buffer buffer_;
    std::optional<Entry> entry_;
    std::optional<Instant> started_at_;  // set only if the tail follows up to a time
    bool is_time_over_ = false;          // the log has all records up to that time

    Position first_{};  // the oldest available record when the tail started; 0 if not reported
    Position next_{};   // earlier records are skipped; 0 if unknown
    Position last_{};
    Position nearest_{};
    Position trimmed_before_{};
    Lsn first_gap_{};
    std::vector<TopicId> deleted_topics_;
    std::optional<Error> failure_;
    TopicId failed_topic_ = kNoTopic;
};

}  // namespace raftd::client
