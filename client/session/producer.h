// A session's idempotent producer. It registers with the cluster and assigns sequence numbers in batch order.
// If it is unclear which numbers were committed, the producer is reopened, and the response settles that
// permanently.
//
// A sequence number is reused only if no delayed frame or log can still commit the original batch under the
// current epoch.
//
// A named producer opens its name once, and appends only in an epoch that a successful open has returned to it. Its
// holder makes a reopening safe to repeat. Nobody else appends as an anonymous producer, so it continues in any epoch.
// See client/session/appender.h for the caller.
#pragma once

#include "client/session/leader_call.h"

namespace raftd::client {

/// Creates an error that the results of several appends can share.
std::shared_ptr<const Error> make_shared_error(Errc code, std::string message, std::string hint = {});

/// Tracks the ID, epoch and sequence numbers of an idempotent producer. Single-threaded and sans-I/O.
class Producer {
public:
    enum class State : uint8_t {
        unopened,  // must be opened or reopened before the next batch
        opening,   // the open request is in flight
        open,
        fenced,     // another session has opened this named producer, so this session cannot send
        not_found,  // reopening failed with not_found; the caller must call expire()
        expired,    // the cluster has dropped this named producer
        refused,    // the cluster refused the open request, for example for an invalid name
    };

    Producer(io::Network& network, ConnectionPool& pool, const SessionOptions& options, uint32_t& last_stream)
        : options_(options), call_(network, pool, options, last_stream) {}

    State state() const { return state_; }
    bool is_open() const { return state_ == State::open; }
    /// Returns the state of the producer as of the last successful open.
    const ProducerInfo& info() const { return info_; }
    uint64_t id() const { return info_.id; }
    uint32_t epoch() const { return info_.epoch; }
    bool is_named() const { return !options_.producer.empty(); }
    /// Returns the error that caused the state fenced, not_found, expired or refused.
    const std::shared_ptr<const Error>& terminal_error() const { return terminal_error_; }

    /// Starts opening the producer, which must be unopened. The state changes to open in a later turn.
    void request_open();
    /// Returns the next sequence number and advances it.
    uint64_t assign_sequence() { return next_sequence_++; }
    /// Makes `sequence` and all later numbers available again. Their batches must not be in any log.
    void release_sequences(uint64_t sequence) { next_sequence_ = std::min(next_sequence_, sequence); }
    /// Records that the batch with `sequence` was reported as unknown, so the application may resolve it at
    /// any time.
    void mark_reported_unknown(uint64_t sequence) { reported_unknown_max_ = std::max(reported_unknown_max_, sequence); }
    bool has_reported_unknown() const { return reported_unknown_max_ != 0; }
    /// Returns true if the next sequence number was already reported as unknown. Reusing it would make
    /// Client::resolve() describe a different batch, so the caller switches to a new producer with expire().
    /// Always returns false for a named producer, which cannot switch.
    bool would_reuse_sequence() const { return !is_named() && next_sequence_ <= reported_unknown_max_; }
    /// Records that a delayed frame or a log may still contain the batch with `sequence`.
    void mark_in_doubt(uint64_t sequence) { in_doubt_max_ = std::max(in_doubt_max_, sequence); }
    /// Returns true if `sequence` or a later number was marked as in doubt in this epoch.
    bool is_in_doubt(uint64_t sequence) const { return sequence <= in_doubt_max_; }
    /// Requires the producer to be reopened, because it is no longer known which sequence numbers were
    /// committed.
    void require_reopen();
    /// Abandons the current producer ID. A named producer becomes expired, and an anonymous producer
    /// registers again under a new ID.
    void expire();

    /// Handles a response frame. Returns false if `frame` does not belong to the open request.
    bool on_frame(const io::Frame& frame, Instant now) { return call_.on_frame(frame, now); }
    /// Moves to the state that the response to the open request states, and returns that response if it has arrived.
    /// The caller must then settle its pending batches.
    std::optional<LeaderResponse> take_response();
    void run(Instant now) { call_.run(now); }
    void add_demand(ConnectionDemand& demand) const { call_.add_demand(demand); }
    Instant deadline() const { return call_.deadline(); }
    /// Returns the error of the latest failed attempt to open the producer, or nullptr if none has failed.
    const std::shared_ptr<const Error>& last_error() const { return call_.last_error(); }

private:
    void on_open_response(const LeaderResponse& response);

    const SessionOptions& options_;
    LeaderCall call_;
    State state_ = State::unopened;
    ProducerInfo info_;
    uint64_t next_sequence_ = 1;
    uint32_t holder_ = 0;                // from the last successful open
    uint64_t in_doubt_max_ = 0;          // since the last successful open
    uint64_t reported_unknown_max_ = 0;  // for the current producer ID
    std::shared_ptr<const Error> terminal_error_;
};

}  // namespace raftd::client
