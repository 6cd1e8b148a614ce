// Requests about snapshots: take one now (an entry ends the archive on every member), and what there is on
// this one. One such entry serves all pending requests, none is made when archives have everything already,
// and a client that asks too often is told to wait (ArchiveBounds::next_boundary_ms). Loop thread only. Read
// next: daemon/storage/compaction.h.
#pragma once

#include <vector>

#include "daemon/clients/pending_requests.h"
#include "daemon/storage/compaction.h"

namespace raftd::pb {
class Snapshots;
}  // namespace raftd::pb

namespace raftd::daemon {

class SnapshotRequests final : public Component {
public:
    SnapshotRequests(Context& context, Replica& replica, Clients& clients, PendingRequests& pending,
                     const LogReader& reader, const Applier& applier, const Compaction& compaction)
        : Component(context),
          context_(context),
          replica_(replica),
          clients_(clients),
          pending_(pending),
          reader_(reader),
          applier_(applier),
          compaction_(compaction) {}

    static constexpr size_t kArchivesPerResponse = 4096;  // named in one answer

    void handle_take(const Requester& from, const pb::Request& request);
    void handle_list(const Requester& from, const pb::Request& request);
    /// Once a turn: answers requests that have waited long enough, and proposes what the others wait for.
    void end_turn() override;
    /// What was proposed in this turn goes out with the next.
    Instant deadline() const override { return proposed_ ? context_.now : kNever; }

private:
    static constexpr size_t kPendingMax = 1000;
    struct PendingSnapshot {
        Requester from;
        Index covers;  // what its snapshot is to have
    };
    void fill(pb::Snapshots& snapshots, Index from) const;
    bool try_respond(const PendingSnapshot& pending);
    bool is_boundary_in_flight() const;
    void propose_boundary();

    Context& context_;
    Replica& replica_;
    Clients& clients_;
    PendingRequests& pending_;
    const LogReader& reader_;
    const Applier& applier_;
    const Compaction& compaction_;
    std::vector<PendingSnapshot> waiting_;
    EntryId boundary_entry_{};  // the last one that was proposed here
    bool proposed_ = false;
};

}  // namespace raftd::daemon
