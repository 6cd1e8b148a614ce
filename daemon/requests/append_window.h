// Flow control for appends. The log holds only about as many unsettled bytes as the cluster commits, and the leader's
// own disk syncs, in Context::queue_delay(). Further batches wait outside the log, where clients can take turns, and
// their connections are not read. Overload therefore reaches the writers as backpressure.
//
// Small writers have a lane of their own, so that they wait only for what is in the log
// (docs/internals/design.md#small-writers). Loop thread only. daemon/requests/append_service.h is the only user.
#pragma once

#include <array>
#include <deque>
#include <memory>
#include <optional>
#include <vector>

#include "base/transfer.h"
#include "daemon/clients/clients.h"

namespace raftd::daemon {

struct KeyChecks;

/// An append frame on its way to the log.
struct ReceivedAppend {
    io::Frame frame;
    std::shared_ptr<KeyChecks> checks{};  // null if the frame states none, or if their lookups could not start
    bool ends_run = false;                // the connection's next append has been refused while this one waited
};

/// Decides when a batch may enter the leader's log. An entry is *settled* once it is committed and locally durable.
///
/// Invariants, which check_invariants() verifies after each turn:
/// - A lane has unsettled bytes exactly if it has unsettled entries.
/// - A batch waits only while the log has unsettled entries, so a later turn will admit it.
class AppendWindow final : public Component {
public:
    AppendWindow(Context& context, Clients& clients);

    /// Returns true if a batch of `bytes` from `conn` must wait, because its lane is full or others are before it.
    bool must_wait(const ClientConn& conn, uint64_t bytes) const;
    /// Queues `append`, charges it to the client's share of the append queue, and pauses `conn`.
    void add_waiting(ClientConn& conn, ReceivedAppend append);
    /// Removes and returns the next waiting append that may enter the log, or std::nullopt if there is none.
    std::optional<ReceivedAppend> pop_admitted();
    /// Removes and returns the next waiting append, whether or not there is room. Requires that one waits.
    ReceivedAppend pop_any() { return pop(lanes_[kSmall].waiting.empty() ? kBulk : kSmall); }
    /// Removes and returns the waiting appends of `conn`, in order.
    std::vector<ReceivedAppend> pop_waiting(ClientConn& conn);
    /// Returns the size of the waiting appends.
    uint64_t waiting_bytes() const { return waiting_bytes_; }

    /// Records that the entry `index` holds a batch of `bytes` from `conn`. Call before Clients::admit_append().
    void on_proposed(const ClientConn& conn, Index index, uint64_t bytes);
    /// Records that the entries up to `upto` are settled.
    void on_settled(Index upto);
    /// Forgets the unsettled entries, which may never be committed. Call after stepping down.
    void on_leadership_lost();
    /// Returns how long the oldest unsettled entry has been in the log, or zero if there is none.
    Duration backlog_age() const { return unsettled_.empty() ? Duration{} : context_.now - unsettled_.front().at; }

    void on_client_closed(const ClientConn& conn) override;
    bool check_invariants() const override;

private:
    enum LaneId : uint8_t { kSmall, kBulk };
    struct WaitingAppend {
        ReceivedAppend append;
        Shares::Claim claim;
    };
    struct Lane {
        FairQueue<WaitingAppend> waiting;
        uint64_t unsettled_bytes = 0;
    };
    struct Entry {
        Index index;
        uint64_t bytes;
        LaneId lane;
        Instant at;
    };

    LaneId lane_of(const ClientConn& conn, uint64_t bytes) const;
    bool has_room(LaneId lane, io::ConnId conn) const;
    ReceivedAppend pop(LaneId lane);
    std::vector<ReceivedAppend> remove_waiting(const ClientConn& conn);

    Clients& clients_;
    RateWindow window_;
    std::array<Lane, 2> lanes_;
    std::deque<Entry> unsettled_;  // in log order
    uint64_t waiting_bytes_ = 0;
    /// The small writer that appended last.
    struct SmallWriter {
        io::ConnId conn = io::kNoConn;
        Instant active_until = kDistantPast;
    } small_writer_;
};

}  // namespace raftd::daemon
