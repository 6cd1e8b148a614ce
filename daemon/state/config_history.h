// Who belongs to the cluster, with names, addresses and incarnations: what a membership entry carries beside
// the core's part. Follows the log as the core does: a configuration is in force as soon as it is appended,
// and goes with a truncation (thesis 4.1). Pure. Loop thread only.
#pragma once

#include <deque>
#include <vector>

#include "snapshot/datadir/cluster_config.h"

namespace raftd::daemon {

using MemberInfo = snapshot::MemberInfo;
using MemberInfos = snapshot::MemberInfos;
using ClusterConfig = snapshot::ClusterConfig;
using snapshot::cluster_config_at;
using snapshot::decode_cluster_config;
using snapshot::encode_cluster_config;
using snapshot::genesis_config;

/// The configurations of the log: the newest is in force.
class ConfigHistory {
public:
    /// `configs`: the base's first, then each of the log, in order.
    explicit ConfigHistory(std::vector<ClusterConfig> configs);

    void push(ClusterConfig config);
    /// Adds one that had been damaged in the log. Does nothing when it is here, or no longer matters.
    void insert(ClusterConfig config);
    void truncate_after(Index index);
    /// The log was replaced by a snapshot, which has this one.
    void reset(ClusterConfig config);
    /// What lies below the newest configuration at or below `upto` can't come back.
    void commit_to(Index upto);
    const ClusterConfig& active() const { return configs_.back(); }
    /// The one that was in force at `index`, if it is remembered: the newest ones are. Nothing else.
    const ClusterConfig* at(Index index) const;
    /// The newest configuration that is committed.
    const ClusterConfig& committed() const { return configs_.front(); }
    /// Rises whenever another one comes into force.
    uint64_t version() const { return version_; }

    /// Infos of members that a proposed change would bring in.
    void set_proposed(MemberInfos infos) { proposed_ = std::move(infos); }
    /// Infos for the members of a configuration to be appended: as proposed, else as in force.
    MemberInfos infos_for(const Configuration& membership) const;

private:
    std::deque<ClusterConfig> configs_;
    std::deque<ClusterConfig> older_;  // committed ones before those
    MemberInfos proposed_;
    uint64_t version_ = 1;
};

}  // namespace raftd::daemon
