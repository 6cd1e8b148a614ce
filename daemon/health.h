// What this member may do now: whether its disk, its log and its clock let it vote, lead and acknowledge.
// Tells the core, and the other members with each message. Loop thread only.
#pragma once

#include "daemon/files/chain_watch.h"
#include "daemon/files/compaction.h"
#include "daemon/log/apply.h"
#include "daemon/log/disk_watch.h"
#include "daemon/peers/peers.h"

namespace raftd::daemon {

class Health final : public Part {
public:
    Health(Context& context, Replica& replica, const wal::Wal& wal, DiskWatch& disk, const Applier& applier,
           const Peers& peers, const ChainWatch& chains, const Compaction& compaction)
        : Part(context),
          context_(context),
          replica_(replica),
          wal_(wal),
          disk_(disk),
          applier_(applier),
          peers_(peers),
          chains_(chains),
          compaction_(compaction) {}

    void begin_turn() override;
    void add_alarms(std::vector<std::string>& alarms) const override;
    DiskWatch& disk() { return disk_; }
    /// What answers to other members say about this one.
    proto::Trailer trailer() const;

private:
    void update();
    void watch_clocks();
    bool successor_known() const;
    Duration time_ahead() const;

    Context& context_;
    Replica& replica_;
    const wal::Wal& wal_;
    DiskWatch& disk_;
    const Applier& applier_;
    const Peers& peers_;
    const ChainWatch& chains_;
    const Compaction& compaction_;
    raft::Health told_;  // as the core knows it
};

}  // namespace raftd::daemon
