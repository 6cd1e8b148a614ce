// The interface between TailService and the kinds of tail, and the state that all kinds have:
//   Tail                    phase, credit, reads of files, the final frame
//     LogTail               every committed entry
//     FilteredTail          selected batches among the applied entries
//       PatternTail         the batches of the topics that match a pattern, by LSN
//         KeyTail           only the records with one key among them
//       SparseLogTail       the live batches of the entire log, by LSN, where the log has gaps
//       IndexedTail         the batches of known topics, by position: TopicTail and TopicSetTail
// The service calls seek() once the member is fresh enough, and then serve() in each turn until the tail is done or
// parked. Loop thread only. Read next: daemon/tails/log_tail.h, the simplest kind.
#pragma once

#include <array>
#include <memory>
#include <optional>
#include <vector>

#include "base/codec.h"
#include "daemon/tails/tail_context.h"
#include "daemon/tails/tail_waits.h"

namespace raftd::daemon {

/// A tail's part of Clients::tails(). A queue in which the tail waits also holds the claim, so closing tails does not
/// let a client make that queue longer than its share.
using TailClaim = std::shared_ptr<const Shares::Claim>;

/// The parts of a request that every kind of tail has.
struct TailRequest {
    TailKey key;
    std::shared_ptr<const Principal> caller;
    proto::TailOpen open;
    TailClaim claim;
};

/// An item of a queue of tails. The tail may have been closed, and its key may have been reused.
struct WaitingTail {
    TailKey key;
    TailClaim claim;
};

/// The bytes that tails may still read or send in a turn, and the tails for which an earlier turn had too few.
struct TurnBudget {
    static constexpr uint64_t kBytesMax = 4u << 20;
    /// A tail that sends anything in a turn pays this much for the system call, so that an append does not wait while
    /// its predecessor is sent to a thousand readers.
    static constexpr uint64_t kBytesPerSend = 64u << 10;

    explicit TurnBudget(Delays& delays) : waiting("tail_turns", delays) {}

    uint64_t bytes = 0;
    FairQueue<WaitingTail> waiting;
};

/// Visiting the topics of patterns and sets needs no credit, so these kinds have their own budgets and cannot starve
/// the other tails.
struct TurnBudgets {
    explicit TurnBudgets(Delays& delays) : patterns(delays), sets(delays), others(delays) {}

    std::array<TurnBudget*, 3> all() { return {&patterns, &sets, &others}; }

    TurnBudget patterns, sets, others;
};

/// Sends the final frame of the stream `key`. The meaning of `detail` depends on `code` and on the kind of tail.
void send_tail_end(Clients& clients, const TailKey& key, proto::TailCode code, uint64_t detail = 0);

/// One stream of entries to a client. Must be owned by a std::shared_ptr; pending reads hold only weak references, so
/// the owner may destroy the tail at any time.
///
/// Invariants:
/// - A tail whose read is deferred is in the phase `reading`.
/// - A tail sends no entries before it has found its start.
class Tail : public std::enable_shared_from_this<Tail> {
public:
    /// The minimum time between two frames that report only progress.
    static constexpr Duration kProgressInterval = milliseconds(100);

    enum class Phase : uint8_t {
        confirming,      // waiting for a ReadIndex round
        catching_up,     // waiting until this member has reached the read index
        awaiting_start,  // waiting until the log reaches the requested LSN or time
        locating,        // looking up the first entry in files
        streaming,
        reading,  // reading or searching files, or waiting to do so
    };

    Tail(const Tail&) = delete;
    virtual ~Tail() = default;

    const TailClaim& claim() const { return claim_; }
    /// Returns the client whose shares the tail uses.
    const ClientId& client() const { return claim_->client(); }
    Phase phase() const { return phase_; }
    /// Returns true if the final frame has been sent.
    bool is_done() const { return is_done_; }
    /// Sends the final frame.
    void end(proto::TailCode code) { end_with(code, 0); }
    /// Allows the tail to send `bytes` more bytes.
    void add_credit(uint64_t bytes);

    // Starting

    /// Returns true if the request names a topic whose creation this member has not applied.
    virtual bool names_unknown_topic() const { return false; }
    void on_read_index_requested() { phase_ = Phase::confirming; }
    void on_read_index_confirmed() { phase_ = Phase::catching_up; }
    /// Returns the last entry that the tail could send now.
    virtual Index last_readable() const = 0;
    /// Returns true if seek() is so expensive that the tail must not be visited without budget.
    virtual bool is_expensive_to_start() const { return false; }
    /// Resolves the requested start, and either leaves the phase `catching_up` or ends the tail. Requires that the read
    /// index is committed and readable.
    virtual void seek(uint64_t& budget) = 0;

    // Serving

    /// Returns the budget that pays for this tail.
    virtual TurnBudget& select_budget(TurnBudgets& budgets) const { return budgets.others; }
    /// Returns true if the tail waits until its client may start another read.
    bool is_read_deferred() const { return resume_in_.has_value(); }
    /// Returns to the phase in which the read was deferred. Requires is_read_deferred().
    void resume_deferred_read() {
        phase_ = resume_in_.value();
        resume_in_.reset();
    }
    /// Sends what the credit and `budget` allow, or starts a read. May be called in any phase. Returns true if the tail
    /// could make more progress with more budget.
    virtual bool serve(uint64_t& budget) = 0;
    /// Returns the time at which the tail has something to send even if nothing else happens, or kNever.
    virtual Instant deadline() const;
    /// Returns true if the tail follows the log and should learn of new commits without delay.
    virtual bool waits_for_commit() const = 0;

    // Parking

    /// Returns how often count_idle_visit() was called since the tail last sent entries.
    uint32_t idle_visits() const { return idle_visits_; }
    void count_idle_visit() { ++idle_visits_; }
    /// Returns what the tail waits for, or std::nullopt if every turn has to visit it. Requires that serve() has just
    /// returned false.
    virtual std::optional<TailWait> find_wait() const { return std::nullopt; }
    /// Tells a tail that was parked that the applied entries up to the given point have nothing for it.
    virtual void skip_to(const LogPoint&) {}
    /// Returns true if the tail has advanced without telling the client.
    virtual bool has_unreported_progress() const { return false; }
    /// Makes the next serve() report any progress.
    virtual void expedite_report() {}
    /// Asserts that the tail, which is parked, has nothing to send.
    virtual void check_parked() const {}

    virtual bool check_invariants() const;

protected:
    static constexpr uint64_t kFrameBytesMax = 256u << 10;  // a single entry may exceed this

    Tail(TailContext& shared, const TailRequest& request);

    void start_streaming(Index next);
    bool is_streaming() const { return phase_ == Phase::streaming && !is_done_; }
    /// Returns true if the tail follows the log and has handled every readable entry.
    bool is_following_at_end() const { return phase_ == Phase::streaming && follows_ && next_ > last_readable(); }

    /// Returns how many bytes the connection accepts now.
    uint64_t send_capacity() const { return context_.world.network.send_capacity(key_.first); }
    /// Returns true if both the client and its connection accept entries.
    bool can_send() const { return credit_ != 0 && send_capacity() != 0; }
    /// Returns true if entries are held back so that they can share a frame with later ones.
    bool is_lingering() const { return context_.now < linger_until_; }
    /// Sends the start of a tail_data frame. The caller then sends `entry_bytes` bytes of entries.
    void send_prefix(ByteView fixed, uint64_t entry_bytes);
    /// Charges a frame of `bytes` bytes to the credit.
    void on_sent(uint64_t bytes, bool is_caught_up);
    /// Encodes the IDs and names of those of `topics` that exist.
    void put_topic_names(std::vector<TopicId> topics, ByteWriter& out) const;
    void end_at(proto::TailCode code, Lsn lsn) { end_with(code, raw(lsn)); }
    void end_at(proto::TailCode code, Position position) { end_with(code, raw(position)); }

    /// Returns true if the tail's client has used up its share of reads and searches. The tail then waits, and later
    /// continues in the phase `resume_in`. Call this before each read or search.
    bool defer_read(Phase resume_in);
    /// Starts a read, whose size may be reduced to `bytes_min`. A later turn calls on_read() or on_unreadable().
    void read_files(wal::ReadRequest request, ReadFrom from, uint64_t bytes_min = 0);
    /// Handles the result of read_files(), whose code is `ok`, `past_end` or `discarded`.
    virtual void on_read(const wal::ReadResult& result) = 0;
    /// Handles a read_files() that has met a missing or corrupt file.
    virtual void on_unreadable() { end(proto::TailCode::damaged); }

    /// Returns a reference to `tail` for a callback that may outlive it.
    template <typename Kind>
    static std::weak_ptr<Kind> weak(Kind* tail) {
        return std::static_pointer_cast<Kind>(tail->shared_from_this());
    }

    TailContext& shared_;
    Context& context_;
    const state::State& state_;
    const TailKey key_;
    const bool follows_;
    Phase phase_;
    Index next_{};               // the next entry to examine
    uint64_t credit_;            // in bytes
    bool is_announced_ = false;  // the first frame with the tail's position has been sent
    bool is_done_ = false;

private:
    void end_with(proto::TailCode code, uint64_t detail);
    void on_read_done(const wal::ReadResult& result);

    const TailClaim claim_;
    const Duration linger_;               // how long entries may be delayed for batching
    Instant linger_until_{};              // no entries are sent before this time
    Instant paced_until_ = kDistantPast;  // see FollowerPace
    uint64_t read_bytes_;                 // the size limit of the next read
    std::optional<Phase> resume_in_;      // see defer_read()
    uint32_t idle_visits_ = 0;
};

}  // namespace raftd::daemon
