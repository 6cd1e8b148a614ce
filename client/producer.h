// The producer of a session: registers it with the cluster, numbers its batches, and opens it again when the
// numbers are in doubt: the answer to that says which of them are in the log, for good. Numbers are given in
// the order of the batches, and one goes to another batch only when no frame or log can still bring the
// first one back under the present epoch. Single-threaded, sans-io. Read next: client/appender.h.
#pragma once

#include "client/leader_call.h"

namespace raftd::client {

/// One error for all appends of a group that end the same way.
std::shared_ptr<const Error> make_shared_error(Errc code, std::string message, std::string hint = {});

class Producer {
public:
    enum class State : uint8_t {
        unopened,  // not registered, or in doubt: must be opened (again) before the next batch
        opening,   // asked for
        open,
        fenced,     // another session opened it: this one can't send anything more
        not_found,  // not found when it was to be opened again: expire() decides
        expired,    // forgotten by the cluster, and it had a name
        refused,    // a name that the cluster doesn't take
    };

    Producer(io::Network& network, ConnectionPool& pool, const ClientOptions& options, uint32_t& last_stream)
        : options_(options), call_(network, pool, options, last_stream) {}

    State state() const { return state_; }
    bool is_open() const { return state_ == State::open; }
    const ProducerInfo& info() const { return info_; }  // as of the last time that it was opened
    uint64_t id() const { return info_.id; }
    uint32_t epoch() const { return info_.epoch; }
    /// Another session may have held it between two epochs of this one: an answer which says only that a
    /// number is in the log may be about the other's batch.
    bool is_contested() const { return is_contested_; }
    bool is_named() const { return !options_.producer.empty(); }
    const std::shared_ptr<const Error>& terminal_error() const {
        return terminal_error_;
    }  // fenced, expired, refused; or not opened yet

    /// Asks for it unless that was done; state() is open in a later turn.
    void request_open(Instant now);
    /// The next number.
    uint64_t assign_sequence() { return next_sequence_++; }
    /// The number of a batch that isn't in the log, and those after it, are free again.
    void release_sequences(uint64_t sequence) { next_sequence_ = std::min(next_sequence_, sequence); }
    /// The program was told that the batch of this number is in doubt, and may ask about it at any time.
    void mark_reported_unknown(uint64_t sequence) {
        reported_unknown_max_ = std::max(reported_unknown_max_, sequence);
    }
    /// The next number is that of such a batch: what was told of it would then be said of another one. A name
    /// can't help it; without one, expire() leads to other numbers.
    bool would_reuse_sequence() const { return !is_named() && next_sequence_ <= reported_unknown_max_; }
    /// A frame or a log may still hold this number.
    void mark_in_doubt(uint64_t sequence) { in_doubt_max_ = std::max(in_doubt_max_, sequence); }
    bool is_in_doubt(uint64_t sequence) const { return in_doubt_max_ >= sequence; }
    /// Which numbers are in the log isn't known any more.
    void require_reopen();
    /// A member says that the epoch is now `epoch_now`. It may have been this session itself, by an attempt
    /// whose answer was lost: then it is opened once more; else it is fenced.
    void on_fenced(uint64_t current_epoch, Instant now);
    /// The cluster has forgotten it. One without a name is registered again.
    void expire();

    /// True once each time it was opened: what was numbered before is to be judged by facts().last.
    bool take_opened() { return std::exchange(just_opened_, false); }
    bool on_frame(const io::Frame& frame, Instant now);
    void run(Instant now) { call_.run(now); }
    void add_demand(ConnectionDemand& demand) const { call_.add_demand(demand); }
    Instant deadline() const { return call_.deadline(); }
    /// want() does nothing before that; kNever: it may at any time.
    Instant next_open_at() const {
        bool is_backing_off = state_ == State::unopened && retry_at_ != kDistantPast;
        return is_backing_off ? retry_at_ : kNever;
    }
    /// Why it isn't open yet; nullptr when no attempt has failed.
    const std::shared_ptr<const Error>& last_error() const { return call_.last_error(); }

private:
    void on_open_response(const LeaderResponse& response, Instant now);

    const ClientOptions& options_;
    LeaderCall call_;
    State state_ = State::unopened;
    ProducerInfo info_;
    uint64_t next_sequence_ = 1;
    uint64_t in_doubt_max_ = 0;          // under the present epoch
    uint64_t reported_unknown_max_ = 0;  // of this producer's batches
    uint64_t unacknowledged_opens_ = 0;  // openings of ours that may still happen, or have happened unseen
    Instant unacknowledged_until_{};     // from then on they are somebody else's
    bool is_contested_ = false;
    bool just_opened_ = false;
    Instant retry_at_ = kDistantPast;  // after an answer that makes no sense
    std::shared_ptr<const Error> terminal_error_;
};

}  // namespace raftd::client
