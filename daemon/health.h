// Health checks that restrict this member's part in Raft. Loop thread only.
#pragma once

#include "daemon/keys/key_index.h"
#include "daemon/log/applier.h"
#include "daemon/log/disk_monitor.h"
#include "daemon/peers/peers.h"
#include "daemon/retention/cleaner.h"
#include "daemon/storage/divergence_detector.h"
#include "daemon/storage/snapshotter.h"

namespace raftd::daemon {

/// Decides from the state of the disk and the log whether this member may vote, lead and acknowledge entries,
/// and reports changes to the Raft core. Also raises the reload alarms.
class HealthMonitor final : public Component {
public:
    HealthMonitor(Context& context, Replica& replica, const wal::Wal& wal, DiskMonitor& disk, const Applier& applier,
                  const Peers& peers, const DivergenceDetector& divergence, const Snapshotter& snapshotter,
                  const Cleaner& cleaner, const WalLimiter& wal_limiter, KeyIndex& keys)
        : Component(context),
          replica_(replica),
          wal_(wal),
          disk_(disk),
          applier_(applier),
          peers_(peers),
          divergence_(divergence),
          snapshotter_(snapshotter),
          cleaner_(cleaner),
          wal_limiter_(wal_limiter),
          keys_(keys) {}

    void begin_turn() override;
    void add_alarms(std::vector<std::string>& alarms) const override;
    /// Makes the core reject new entries for the rest of this turn if `bytes` more bytes of entries would use
    /// the space that the log saves for votes. Call this before passing an AppendEntries message to the core.
    void on_entries_received(uint64_t bytes);
    /// Tells the core whether `peer`, whose latest trailer has `flags`, may be given the leadership.
    void report_peer(NodeId peer, uint32_t flags);
    DiskMonitor& disk() { return disk_; }
    /// Returns the trailer to attach to Raft responses. The trailer reports this member's clock, free space,
    /// health flags and the checksums used to detect divergence.
    proto::Trailer trailer() const;

private:
    void update();
    void update_handover();
    bool has_successor(uint32_t unfit_flags = 0) const;

    Replica& replica_;
    const wal::Wal& wal_;
    DiskMonitor& disk_;
    const Applier& applier_;
    const Peers& peers_;
    const DivergenceDetector& divergence_;
    const Snapshotter& snapshotter_;
    const Cleaner& cleaner_;
    const WalLimiter& wal_limiter_;
    KeyIndex& keys_;
    bool is_handing_over_ = false;  // this leader has had to refuse keys, and a voter without gaps can take over
    std::map<NodeId, bool> peer_may_lead_;  // as last reported to the core
    raft::Health reported_;                 // the health last reported to the core
    uint64_t received_bytes_ = 0;           // entries received in this turn, which the log has not seen yet
};

}  // namespace raftd::daemon
