// What a start makes of the settings, the data directory and the log it finds, before there is a node.
#pragma once

#include <vector>

#include "base/result.h"
#include "daemon/context.h"
#include "raft/options.h"
#include "snapshot/identity.h"
#include "wal/wal.h"

namespace raftd::daemon {

/// The chunk size of the log buffer.
uint32_t chunk_bytes_for(const conf::NodeSettings& settings);
raft::Options core_options(const conf::NodeSettings& settings, const snapshot::Manifest& manifest);
/// The configuration where the log begins, then each one in the log. If the log begins below the snapshot,
/// the first is one of the snapshot's older configurations: the oldest it has, if none is old enough.
/// Decisions rest only on the later ones: up to the snapshot's end (committed_in) all is committed. They are
/// in the log, but may stand in damaged entries: then the snapshot says what they were.
Result<std::vector<Configuration>> configs_of(const snapshot::Current& current, const wal::Recovered& found);
std::vector<ConfigAt> for_core(const std::vector<Configuration>& configs);
/// How far the log is known to be committed before any leader has said so: to the end of the newest snapshot.
Index committed_in(const snapshot::Current& current, Index last);
/// Returns the highest index that the data directory proves to be committed: by its snapshot, by its recorded
/// durable end, or by `applied`, the index that the state store has reached.
Index known_commit(const snapshot::DataDir& dir, const wal::Recovered& found, Index applied);
/// The settings name a member of a cluster: the directory and the certificate must be that member's. Errors:
/// conflict, bad_input.
Result<void> check_owner(const snapshot::DataDir& dir, const NodeOptions& options);
/// The certificate must name this member, or the others would refuse it. Errors: bad_input.
using snapshot::check_certificate;
/// Addresses that an operator gave members in cluster.toml. None if the file is older than the configuration.
snapshot::AddressHints addresses_of(const std::optional<conf::ClusterSpec>& file, const Configuration& now);
/// This member's address: from the configuration in force, or from cluster.toml when no configuration names
/// it yet. Errors: conflict (neither knows it).
Result<MemberInfo> own_place(const Context& context);

}  // namespace raftd::daemon
