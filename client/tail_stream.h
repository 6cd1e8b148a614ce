// Reads log entries from any member, verifies them and decodes them into records.
//
// Records are delivered in LSN order, without gaps or duplicates, across members and reconnects. The client
// verifies the body, position and hash chain of every entry itself, so a diverging history is always reported
// as an error (H24). TailOptions::window_bytes bounds the unconsumed data.
//
// A tail moves to another member if its member stops responding, receives no new entries, or keeps the tail waiting
// while it catches up (docs/decisions/0038-paused-processes.md).
//
// A tail of one topic receives only that topic's entries. The client then verifies each entry's body and chain value,
// and detects gaps by position. In such a tail, positions take the place of LSNs (see TailOptions).
#pragma once

#include <deque>
#include <optional>
#include <span>

#include "base/record_metadata.h"
#include "client/topic_resolver.h"
#include "proto/client.h"

namespace raftd::client {

/// The state of one tail. Single-threaded and sans-I/O.
class TailStream {
public:
    /// Creates a tail that starts in the next turn. `last_stream` is the session's counter for stream IDs.
    TailStream(io::Network& network, ConnectionPool& pool, TopicResolver& topics, const ClientOptions& options,
               TailOptions tail, uint32_t& last_stream);

    /// Stores received records in `out` and returns their number, which is 0 if none is available. The data
    /// of the records is valid until the next call.
    size_t next(std::span<Record> out);
    /// Returns true if no more records will arrive and all received records were consumed.
    bool has_ended() const { return finished_ && queue_.empty(); }
    /// Returns the error that ended the tail early, if any: not_found (trimmed, beyond the end or
    /// Reason::no_topic), unreachable, unavailable, damaged, bad_input, or an error of TopicResolver::look_up().
    const std::optional<Error>& failure() const { return failure_; }
    /// After a not_found failure, returns the first LSN of the log (trimmed) or the last LSN (beyond the
    /// end).
    Lsn nearest_lsn() const { return nearest_lsn_; }
    Lsn next_lsn() const { return next_lsn_; }           // of the next record to return; 0 if unknown
    uint64_t commit_lsn() const { return commit_lsn_; }  // as of the last frame
    /// Returns the oldest available LSN if earlier records were trimmed and the start `first`, `last_n` or `time_ms`
    /// may have included them. Otherwise returns 0. The result is final once the tail has returned a record or ended.
    Lsn trimmed_before() const { return trimmed_before_; }
    /// Returns true if all received records were consumed and the member last reported no newer ones.
    bool is_caught_up() const { return (is_open_ || finished_) && caught_up_ && queue_.empty(); }
    /// Returns the ID of the tail's topic. Is 0 without a topic, and until a member has confirmed the ID.
    TopicId topic_id() const { return is_topic_confirmed_ ? topic_id_ : 0; }
    /// For a tail of one topic that is caught up, returns an LSN up to which the topic has no further record.
    Lsn caught_up_lsn() const { return caught_up_lsn_; }
    /// Returns and clears the IDs of the topics whose deletion next() has passed. Requires
    /// TailOptions::with_deletions. The deletions may follow records that the latest call to next() returned.
    std::vector<TopicId> take_deleted_topics() { return std::exchange(deleted_topics_, {}); }

    bool owns_stream(uint32_t stream) const { return stream == stream_ && is_open_; }
    void on_frame(io::ConnId conn, io::Frame& frame, Instant now);
    /// Handles timeouts, opens or reopens the stream and grants flow control credit. Call once per turn.
    void run(Instant now);
    /// Tells the member to stop sending.
    void close();
    uint64_t queued_bytes() const { return queued_bytes_; }
    void add_demand(ConnectionDemand& demand) const;
    Instant deadline() const;

private:
    struct QueuedFrame {
        Slice frame;       // keeps `entries` alive
        ByteView entries;  // not yet decoded
        uint64_t bytes;
        std::vector<std::pair<TopicId, std::string_view>> topic_names = {};  // in order of ID
    };

    void open(ConnectionPool::Link& link);
    void on_data(Slice payload, Instant now);
    void on_topic_data(Slice payload, Instant now);
    const char* check_topic_entries(const proto::TopicData& data, ByteView chains, ByteView entries);
    void enqueue(QueuedFrame frame, uint64_t commit_lsn, uint32_t flags, Instant now);
    bool resolve_topic(Instant now);
    void await_topic(Instant now);
    bool is_finding_first() const;
    void check_start(Lsn start, uint64_t last);
    void on_no_topic();
    void on_end(ByteView payload, Instant now);
    /// Checks that `data` continues at the expected position. Returns a description of the violation, or
    /// nullptr.
    const char* check_position(const proto::TailData& data);
    const char* check_entries(ByteView entries);
    void resolve_start(const proto::TailData& data);
    void on_invalid_data(const char* violation, Instant now);
    void retry(Instant now, Errc code, std::string message);
    void finish(std::optional<Error> failure);
    void on_trimmed(Lsn first, Instant now);
    void fail_trimmed(Lsn first);
    bool next_entry();
    void start_entry(const EntryHeader& header, ByteView body, const QueuedFrame& frame);
    void collect_deletions(ByteView command);
    /// Returns the LSN of the entry's first record, or its position in a tail of one topic.
    Lsn first_number(const EntryHeader& header) const {
        return Lsn{topic_id_ != 0 ? header.position : header.lsn_first};
    }
    const char* unit() const { return topic_id_ != 0 ? "position" : "LSN"; }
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
    const ClientOptions& options_;
    TailOptions tail_options_;
    TopicId topic_id_;
    std::shared_ptr<const TopicLookup> lookup_;
    bool is_topic_confirmed_ = false;  // topic_id_ cannot be a stale entry of the resolver's cache
    uint64_t topic_position_ = 0;      // after the last received record; 0 until the start is known
    Lsn caught_up_lsn_{};
    std::vector<TopicId> deleted_topics_;
    io::ConnId conn_ = io::kNoConn;
    io::ConnId avoid_conn_ = io::kNoConn;  // the connection that failed last
    bool needs_leader_ = false;            // a follower may be partitioned, so use the leader
    bool awaits_pong_ = false;             // after a failure, the connected members have yet to respond to a ping
    bool has_entries_ = false;             // entries have arrived since the stream was opened
    bool is_link_slow_ = false;            // a frame may take longer than ConnectionPool::silence_timeout()
    uint32_t stale_pongs_at_open_ = 0;
    Instant heard_at_{};  // when the stream was opened or last received a frame
    uint32_t& last_stream_;
    uint32_t stream_ = 0;
    bool is_open_ = false;        // the request was sent on conn_
    bool was_open_ = false;       // at least once, or a member was reached for a lookup that may wait
    bool has_delivered_ = false;  // next() returned records since the last turn
    bool finished_ = false;
    bool caught_up_ = false;
    std::optional<LogPoint> position_;  // after the last received entry; empty before the first
    Lsn resume_lsn_{};                  // if not 0, reopen at this LSN: the next entry was trimmed, but no record was
    std::deque<QueuedFrame> queue_;
    uint64_t queued_bytes_ = 0;
    std::vector<Slice> pinned_frames_;  // back the records that next() returned last
    uint64_t consumed_bytes_ = 0;       // consumed but not yet returned as credit
    Lsn first_lsn_{};                   // first LSN of the log when the tail started; 0 if not reported
    Lsn next_lsn_{};                    // earlier records are skipped; 0 if unknown
    uint64_t commit_lsn_ = 0;
    Lsn nearest_lsn_{};
    Lsn trimmed_before_{};
    std::optional<Error> failure_, last_error_;
    uint32_t invalid_frames_ = 0;
    Instant progress_at_ = kDistantPast;
    Instant retry_at_ = kDistantPast;
    Instant avoid_until_ = kDistantPast;    // after this, avoid_conn_ is used if there is no alternative
    Instant corrupt_since_ = kDistantPast;  // every member tried since then has reported corruption
    Duration backoff_{};
    // Iteration state for the entry that next() is decoding.
    EntryHeader header_{};
    ByteView body_;  // in the frame at the front of queue_
    std::optional<RecordReader> reader_;
    std::optional<MetadataReader> metadata_reader_;
    std::string_view topic_name_;
    uint32_t record_offset_ = 0;  // within the entry
};

}  // namespace raftd::client
