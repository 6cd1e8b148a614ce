// The cluster that provides the backup for a run that starts with a restore.
#pragma once

#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "sim/actors/client.h"
#include "sim/actors/cluster.h"
#include "sim/actors/topic_operator.h"

namespace raftd::sim {

/// A cluster that runs before the main cluster, is backed up and then shuts down permanently. The main
/// cluster is restored from the backup on other machines. The source's clients keep running, and the restored
/// cluster must reject them.
class SourceCluster {
public:
    /// Starts a cluster of `members` members and two clients. The clients also know the addresses of the next
    /// `restored_members` hosts, which the restored cluster will use. `topics` is the number of topic names to use.
    SourceCluster(SimContext& context, const ClusterOptions& options, uint32_t members, uint32_t restored_members,
                  uint32_t topics = 0, bool has_rules = false, const AtomicLoad& atomic = {});

    /// Sets a rule, trims a topic and the log, and erases, so that the backup has kept files. If `expires` is true, the
    /// rule's age limit passes during the downtime of set_policy(). If `compacts` is true, the rule compacts the topic.
    /// Requires `has_rules`.
    void keep_topics(bool expires, bool compacts);
    /// Sets a retention policy that deletes nothing from this cluster, but would delete records from the restored
    /// cluster. If `with_hold` is true, the records are protected only by a hold, which a restore to a point drops.
    /// Otherwise they expire during a downtime, which shut_down() then adds.
    void set_policy(bool with_hold);
    /// Runs the simulation until the cluster has a snapshot that contains records, and saves it as backup().
    /// If `take_second` is true, also tries to save a later snapshot as later_backup(). Returns false if no
    /// backup was taken within 60 virtual seconds.
    bool run_until_backup(bool take_second);
    /// Kills all members. The clients keep trying to connect.
    void shut_down();
    const std::string& backup() const { return backup_; }
    /// Returns the second backup from run_until_backup(), or an empty string if there is none.
    const std::string& later_backup() const { return later_backup_; }
    uint32_t members() const { return cluster_->count(); }
    /// Returns the last LSN of a random batch in backup(), and removes everything after that batch from the results of
    /// records() and replay().
    Lsn choose_restore_point();
    /// Returns the records up to the end of backup(), including trimmed ones, in LSN order.
    std::vector<RecordId> records() const;
    /// Returns the log's trim point in backup().
    Lsn first_lsn() const { return cluster_->checker().first_lsn(); }
    /// Passes the entries up to the end of backup() to `checker` as committed. Also removes the topics that were
    /// deleted after the restore point, because they do not come back.
    void replay(TopicChecker& checker) const;
    void replay(RetentionChecker& checker) const { checker.restore(as_bytes(entries_)); }
    void replay(AtomicChecker& checker) const { checker.on_restored(cluster_->checker().atomic); }
    /// Returns true if no append of this cluster's clients was acknowledged after shut_down(). Such an
    /// acknowledgment could only come from the restored cluster.
    bool has_no_new_acks() const;

    /// The number of this cluster's first client.
    static constexpr uint32_t kFirstClient = 70;

private:
    void call(const pb::Request& request);
    void end_archive();
    void collect_entries(Index last);

    Kernel& kernel_;
    SimNetwork& network_;
    Duration downtime_ = milliseconds(100);
    std::unique_ptr<Cluster> cluster_;
    std::unique_ptr<ClientOracle> oracle_;
    std::vector<std::unique_ptr<SimClient>> clients_;
    std::string backup_, later_backup_;
    std::optional<TopicOperator> topic_operator_;
    std::map<uint64_t, std::string> created_;  // every entry that a leader has created, by chain value
    std::string entries_;                      // the encoded entries up to the end of backup_
    std::string omitted_entries_;              // the entries of backup_ after the restore point, which `entries_` lacks
    CommitMark settled_;                       // backups and restore points must follow this point
    uint64_t acked_at_shutdown_ = 0;
};

}  // namespace raftd::sim
