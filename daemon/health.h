// What this member may do now: whether its disk, its log and its clock let it vote, lead and acknowledge.
// Tells the core, and the other members with each message. Loop thread only.
#pragma once

#include "daemon/log/applier.h"
#include "daemon/log/disk_monitor.h"
#include "daemon/peers/peers.h"
#include "daemon/storage/compaction.h"
#include "daemon/storage/divergence_detector.h"

namespace raftd::daemon {

class HealthMonitor final : public Component {
public:
    HealthMonitor(Context& context, Replica& replica, const wal::Wal& wal, DiskMonitor& disk,
                  const Applier& applier, const Peers& peers, const DivergenceDetector& divergence,
                  const Compaction& compaction)
        : Component(context),
          context_(context),
          replica_(replica),
          wal_(wal),
          disk_(disk),
          applier_(applier),
          peers_(peers),
          divergence_(divergence),
          compaction_(compaction) {}

    void begin_turn() override;
    void add_alarms(std::vector<std::string>& alarms) const override;
    DiskMonitor& disk() { return disk_; }
    /// What answers to other members say about this one.
    proto::Trailer trailer() const;

private:
    void update();
    void check_clock_skew();
    bool has_successor() const;
    Duration log_time_ahead() const;

    Context& context_;
    Replica& replica_;
    const wal::Wal& wal_;
    DiskMonitor& disk_;
    const Applier& applier_;
    const Peers& peers_;
    const DivergenceDetector& divergence_;
    const Compaction& compaction_;
    raft::Health reported_;  // as the core knows it
};

}  // namespace raftd::daemon
