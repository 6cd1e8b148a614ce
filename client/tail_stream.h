// One tail: entries from any member, checked, turned into records.
// Promises: records come in order of LSN, without gap or repeat, over any number of members and reconnects;
// each entry's body, place and chain are checked here, whatever the member checked (H24: another history is
// an error and never goes on silently). Unconsumed bytes are bounded by the window. Single-threaded, sans-io.
#pragma once

#include <deque>
#include <optional>
#include <span>

#include "base/entry.h"
#include "client/connection_pool.h"
#include "proto/client.h"

namespace raftd::client {

class TailStream {
public:
    /// `streams`: the session's counter of stream numbers.
    TailStream(io::Network& network, ConnectionPool& pool, const ClientOptions& options, TailOptions tail,
               uint32_t& last_stream);

    /// Fills `out` with what has arrived; the views are valid until the next call. 0: nothing yet, or
    /// ended().
    size_t next(std::span<Record> out);
    /// No more records will come (all that arrived have been taken).
    bool has_ended() const { return finished_ && queue_.empty(); }
    /// Why it ended early; codes: not_found (trimmed, beyond), unreachable, unavailable, damaged, bad_input.
    const std::optional<Error>& failure() const { return failure_; }
    /// With not_found: the first LSN there is, or the last one.
    Lsn nearest_lsn() const { return nearest_lsn_; }
    Lsn next_lsn() const { return next_lsn_; }  // of the record that next() returns next; 0: not known
    uint64_t commit_lsn() const { return commit_lsn_; }  // as of the last frame
    bool is_caught_up() const { return (is_open_ || finished_) && caught_up_ && queue_.empty(); }

    bool owns_stream(uint32_t stream) const { return stream == stream_ && is_open_; }
    void on_frame(io::ConnId conn, io::Frame& frame, Instant now);
    void run(Instant now);
    /// Tells the member that no more is wanted.
    void close();
    uint64_t queued_bytes() const { return queued_bytes_; }
    void add_demand(ConnectionDemand& demand) const;
    Instant deadline() const;

private:
    struct QueuedFrame {
        Slice frame;       // keeps the bytes
        ByteView entries;  // not yet turned into records
        uint64_t bytes;
    };

    void open(ConnectionPool::Link& link);
    void on_data(Slice payload, Instant now);
    void on_end(ByteView payload, Instant now);
    /// Place of the first entry against what is known; the fault as a text, nullptr if there is none.
    const char* check_position(const proto::TailData& data);
    const char* check_entries(ByteView entries);
    void resolve_start(const proto::TailData& data);
    void on_invalid_data(const char* violation, Instant now);
    void retry(Instant now, Errc code, std::string message);
    void finish(std::optional<Error> failure);
    void on_trimmed(Lsn first, Instant now);
    void fail_trimmed(Lsn first);
    bool next_entry();
    bool is_requested(const EntryHeader& header) const;
    void grant_credit(ConnectionPool::Link& link);
    Instant timeout_at() const;
    bool check_timeout(Instant now);
    ConnectionPool::Link* select_link();

    io::Network& network_;
    ConnectionPool& pool_;
    const ClientOptions& options_;
    TailOptions tail_options_;
    io::ConnId conn_ = io::kNoConn;
    io::ConnId avoid_conn_ = io::kNoConn;  // what didn't work last time
    bool needs_leader_ = false;            // one that is cut off from the leader won't do either
    uint32_t& last_stream_;
    uint32_t stream_ = 0;
    bool is_open_ = false;        // asked for on conn_
    bool was_open_ = false;       // at least once
    bool has_delivered_ = false;  // next() gave something since the last turn
    bool finished_ = false;
    bool caught_up_ = false;
    std::optional<LogPoint> position_;  // after the last entry that arrived; empty: nothing arrived yet
    Lsn resume_lsn_{};  // the entry after it was trimmed, but no record: ask for this one; 0: no
    std::deque<QueuedFrame> queue_;
    uint64_t queued_bytes_ = 0;
    std::vector<Slice> pinned_frames_;  // of the views handed out last
    uint64_t consumed_bytes_ = 0;       // bytes turned into records and not yet granted again
    Lsn first_lsn_{};                   // that there was when it began; 0: not said
    Lsn next_lsn_{};                    // records before this one are passed over; 0: not known
    uint64_t commit_lsn_ = 0;
    Lsn nearest_lsn_{};
    std::optional<Error> failure_, last_error_;
    uint32_t invalid_frames_ = 0;
    Instant progress_at_ = kDistantPast;
    Instant retry_at_ = kDistantPast;
    Instant avoid_until_ =
        kDistantPast;  // from here on the member of avoid_conn_ will do, if there is no other
    Instant corrupt_since_ = kDistantPast;  // each member that was asked since then has found damage there
    Duration backoff_{};
    // Walk over the records of the entry that next() is in.
    EntryHeader header_{};
    ByteView body_;  // in the frame at the front of queue_
    std::optional<RecordReader> reader_;
    Lsn record_lsn_{};
};

}  // namespace raftd::client
