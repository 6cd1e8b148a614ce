// A tail is a stream of committed entries to a client. This file decides when each tail runs; the tail decides what it
// sends (daemon/tails/tail.h). A tail is served in these steps:
//   1. on_open() checks the client's share, and daemon/tails/open_tail.h constructs the right kind of tail.
//   2. If the client asks for fresh data or names a topic that this member does not know yet, the tail waits until
//      this member has reached a read index. Then it seeks.
//   3. In each turn, serve() lets the tail send as much as the client's credit, the connection and the turn's budget
//      allow. Only data in flight is buffered. A tail for which the budget or its client's share of file reads does
//      not suffice waits in a queue in which the clients take turns. Later turns serve those queues first.
//   4. A tail that stays idle at the end of the log is parked, and turns do not visit it until something concerns it.
// Loop thread only. Pump::turn() calls serve() after the turn's entries have been applied.
#pragma once

#include <map>
#include <memory>
#include <optional>
#include <vector>

#include "daemon/tails/tail.h"

namespace raftd::daemon {

/// Schedules the tails of all clients.
///
/// A parked tail is woken by a batch that it selects, by the point of the log that it waits for, and by every change of
/// floors, topics or files that could end it. The entries that were applied in between have nothing for the tail, so it
/// then continues as if it had scanned them. Waking a tail without a reason is harmless.
///
/// Invariants, of which those about individual tails are checked for the first active and the first parked tail:
/// - A tail is either active or parked, and only parked tails are in `waits_`.
/// - A parked tail has not ended, has no pending read and is in no queue.
/// - A tail that waits for a ReadIndex round is registered for the result.
/// - A tail waits in `awaiting_reads_` only while its read is deferred.
class TailService final : public Component, public LogListener {
public:
    TailService(Context& context, Replica& replica, LogReader& reader, TopicIndex& topic_index, KeyIndex& key_index,
                Clients& clients, const state::State& state);

    /// Opens a tail, or refuses the request with a tail_end frame. Returns false only if the frame is
    /// malformed or its stream is in use, in which case the caller closes the connection.
    bool on_open(ClientConn& conn, const io::Frame& frame);
    /// Refuses the tail on `stream` because the client lacks the read permission.
    void deny(const ClientConn& conn, uint32_t stream);
    /// Adds flow-control credit to a tail. Returns false if the frame is malformed.
    bool on_credit(ClientConn& conn, const io::Frame& frame);
    /// Closes the tail on the frame's stream, if there is one. Always returns true.
    bool on_close(ClientConn& conn, const io::Frame& frame);
    void on_client_closed(const ClientConn& conn) override;

    void on_read_confirmed(ReadId read, Index index) override;
    void on_read_failed(ReadId read) override;
    void on_applied(const EntryHeader& header, const state::ApplyResult& effects) override;

    /// Sends entries up to the commit point `committed` to all tails, within a per-turn byte limit. Returns
    /// true if a tail can make more progress immediately, so that another turn is needed.
    bool serve(const LogPoint& committed);
    /// Returns the earliest time at which a waiting tail times out, exceeds its maximum lag, stops
    /// lingering or reports its progress.
    Instant deadline() const override;
    /// Returns the connection of each tail that waits for a round of ReadIndex.
    std::vector<io::ConnId> conns_awaiting_read_index() const;
    /// Returns true if a tail is waiting for the commit index to advance.
    bool has_waiters() const { return has_waiters_ || !parked_.empty(); }
    /// Returns how often serve() has visited a tail since startup.
    uint64_t visit_count() const { return visit_count_; }

    bool check_invariants() const override;

private:
    /// A ReadIndex round. Every append that was acknowledged before its start is at or below `index`.
    ///
    /// The start is on both the monotonic and the wall clock. Using both keeps a suspended machine or a clock that is
    /// set back from making stale data look fresh.
    struct ReadRound {
        Instant started{};
        WallTime started_wall{};
        Index index{};  // 0 until the round is confirmed
    };
    /// A tail and the state for scheduling it.
    struct Slot {
        std::shared_ptr<Tail> tail;
        ReadId read_id;                       // identifies the round that may be started for this tail
        Duration max_lag;                     // the maximum staleness, or 0 for no limit
        ReadRound round{};                    // the tail seeks once this member has reached the round's index
        bool owns_round = false;              // the round was started for this tail
        Instant confirmed_at = kDistantPast;  // of its own round, which can take long on a slow link
        TailWait wait{};                      // valid only while the tail is parked
        bool awaits_budget = false;           // the tail is in the queue of its TurnBudget
        bool awaits_read = false;             // the tail is in `awaiting_reads_`
    };
    using Slots = std::map<TailKey, Slot>;
    /// The values apart from new batches on which a tail at the end of its topic or pattern depends.
    struct TailInputs {
        Index floors_changed{};
        Lsn trim_point{};
        Index base{};
        bool has_later_files = false, has_unswept_files = false;
        bool operator==(const TailInputs&) const = default;
    };

    void start_round(const TailKey& key, Slot& slot);
    Slot* finish_round(ReadId read);
    bool exceeds_max_lag(const Slot& slot) const;
    Instant catch_up_deadline(const Slot& slot) const;
    bool visit(const TailKey& key, Slot& slot);

    Slot* find_slot(const WaitingTail& waiting);
    bool serve_awaiting_reads();
    bool serve_awaiting_budget(TurnBudget& budget);
    void await_budget(const TailKey& key, Slot& slot);
    bool await_read(const TailKey& key, Slot& slot);

    void park_if_idle(Slots::iterator at);
    void wake(const TailKey& key);
    void wake_tails();
    void schedule_reports();
    void wake_reporters();
    void check_parked() const;

    TailContext shared_;
    Slots active_;  // Each turn visits these tails.
    TurnBudgets budgets_{context_.delays()};
    FairQueue<WaitingTail> awaiting_reads_{"file_reads", context_.delays()};
    uint64_t open_count_ = 0;
    uint64_t visit_count_ = 0;
    bool has_waiters_ = false;

    std::map<ReadId, WaitingTail> pending_rounds_;
    std::optional<ReadRound> last_confirmed_;

    Slots parked_;
    TailWaits waits_;
    LogPoint scanned_;                      // No parked tail selects an applied entry up to this point.
    std::vector<TopicId> appended_topics_;  // If a tail is parked, these topics have batches after scanned_.
    TailInputs inputs_;                     // These are the values as of scanned_.
    Instant reports_at_ = kNever;           // The parked tails report their progress at this time.
};

}  // namespace raftd::daemon
