// A graceful stop, from the signal until no client and no member needs this one. A leader hands over first
// (H27). It leads for one more heartbeat, to hear whether the others are stopping too. Then it hands
// leadership to a member that is linked, fit and has the whole log, within one election timeout. Requests
// that were sent to it meanwhile are answered with the new leader's name. Loop thread only.
#pragma once

#include <optional>
#include <vector>

#include "daemon/clients/append_service.h"
#include "daemon/log/replica.h"
#include "daemon/peers/peers.h"
#include "daemon/pump.h"

namespace raftd::daemon {

class Shutdown {
public:
    Shutdown(Context& context, Replica& replica, Peers& peers, Pump& pump, AppendService& appends)
        : context_(context), replica_(replica), peers_(peers), pump_(pump), appends_(appends) {}

    /// The first io::Stop.
    void begin();
    bool has_begun() const { return stage_ != Stage::none; }
    /// Once a turn, at its end. True once connections may be closed, by stop_deadline() at the latest.
    bool advance();
    Instant deadline() const { return wake_at_; }
    /// Appends go on until leadership is handed over; no client waits longer than this.
    Instant stop_deadline() const { return stop_deadline_; }

private:
    enum class Stage : uint8_t {
        none,
        grace_period,  // leads on for a heartbeat
        transferring,  // a transfer is under way, or about to be
        draining,      // takes no appends; answers those that it has
    };

    bool is_leader() const { return replica_.core().role() == raft::Role::leader; }
    void transfer_leadership();
    NodeId next_successor() const;
    void begin_drain();
    bool is_drained();

    Context& context_;
    Replica& replica_;
    Peers& peers_;
    Pump& pump_;
    AppendService& appends_;
    Stage stage_ = Stage::none;
    Instant wake_at_ = kNever;  // when the stage is to be looked at again, whatever else happens
    Instant stop_deadline_ = kNever, transfer_deadline_ = kNever;
    NodeId transfer_target_{};            // the transfer under way is to this one
    std::vector<NodeId> failed_targets_;  // transfers to these ended without a new leader
    bool transferred_ = false;            // clients may not know the new leader yet
    uint64_t frames_seen_ = 0;            // append frames, when last looked at
    Instant last_append_at_{};            // when the last one came
};

}  // namespace raftd::daemon
