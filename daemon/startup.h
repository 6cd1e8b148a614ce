// What a start makes of the settings, the data directory and the log it finds, before there is a node.
#pragma once

#include <vector>

#include "base/result.h"
#include "daemon/context.h"
#include "raft/options.h"
#include "snapshot/datadir/identity.h"
#include "wal/wal.h"

namespace raftd::daemon {

/// The chunk size of the log buffer.
uint32_t chunk_bytes_for(const conf::NodeSettings& settings);
raft::Options core_options(const conf::NodeSettings& settings, const snapshot::Genesis& manifest);
/// The configuration where the log begins, then each one in the log. If the log begins below the snapshot,
/// the first is one of the snapshot's older configurations: the oldest it has, if none is old enough.
/// Decisions rest only on the later ones: up to the snapshot's end (committed_in) all is committed. They are
/// in the log, but may stand in damaged entries: then the snapshot says what they were.
Result<std::vector<ClusterConfig>> recover_configs(const snapshot::CurrentManifest& current,
                                                   const wal::RecoveryResult& recovered);
std::vector<ConfigEntry> to_core_configs(const std::vector<ClusterConfig>& configs);
/// How far the log is known to be committed before any leader has said so: to the end of the newest snapshot.
Index snapshot_commit_index(const snapshot::CurrentManifest& current, Index last);
/// Returns the highest index that the data directory proves to be committed: by its snapshot, by its recorded
/// durable end, or by `applied`, the index that the state store has reached.
Index recover_commit_index(const snapshot::DataDir& dir, const wal::RecoveryResult& recovered, Index applied);
/// The settings name a member of a cluster: the directory and the certificate must be that member's. Errors:
/// conflict, bad_input.
Result<void> check_owner(const snapshot::DataDir& dir, const NodeOptions& options);
/// The certificate must name this member, or the others would refuse it. Errors: bad_input.
using snapshot::check_certificate;
/// Addresses that an operator gave members in cluster.toml. None if the file is older than the configuration.
snapshot::AddressHints address_hints_of(const std::optional<conf::ClusterSpec>& spec,
                                        const ClusterConfig& config);
/// This member's address: from the configuration in force, or from cluster.toml when no configuration names
/// it yet. Errors: conflict (neither knows it).
Result<MemberInfo> resolve_self(const Context& context);

}  // namespace raftd::daemon
