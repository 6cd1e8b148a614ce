// A cluster that lived before the run, in the same world: with clients of its own, saved, and gone for good.
// The run's cluster is then restored from the backup, to other members; the clients that know the former one
// go on, and must be told that this is another.
#pragma once

#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "sim/actors/client.h"
#include "sim/actors/cluster.h"

namespace raftd::sim {

class SourceCluster {
public:
    /// `successors`: how many members the next cluster has; its hosts have the numbers after this one's.
    SourceCluster(SimContext& context, const ClusterOptions& options, uint32_t members,
                  uint32_t restored_members);

    /// Runs until it has a snapshot that comes after some records; false: it took none within its time.
    /// `longer`: and another one.
    bool run_until_backup(bool take_second);
    /// Its members are gone, and its clients dial on.
    void shut_down();
    const std::string& backup() const { return backup_; }
    /// Of a later snapshot; empty: it took none, or none was asked for.
    const std::string& later_backup() const { return later_backup_; }
    uint32_t members() const { return cluster_->count(); }
    /// All that was saved, in the order of their LSNs.
    const std::vector<RecordId>& records() const { return records_; }
    /// No append of a client of it was committed since end(): it would be another cluster's.
    bool has_no_new_acks() const;

    /// Numbers of its clients.
    static constexpr uint32_t kFirstClient = 70;

private:
    Kernel& kernel_;
    std::unique_ptr<Cluster> cluster_;
    std::unique_ptr<ClientOracle> oracle_;
    std::vector<std::unique_ptr<SimClient>> clients_;
    std::string backup_, later_backup_;
    std::vector<RecordId> records_;
    uint64_t acked_at_shutdown_ = 0;
};

}  // namespace raftd::sim
