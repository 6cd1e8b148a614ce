// Helpers that derive a node's initial state from its settings, data directory and recovered log.
#pragma once

#include <vector>

#include "base/result.h"
#include "daemon/context.h"
#include "raftd/raft_options.h"
#include "snapshot/datadir/identity.h"
#include "wal/wal.h"

namespace raftd::daemon {

/// Returns the log buffer's chunk size: an eighth of log.buffer_bytes, clamped to [4 KiB, kChunkBytes].
uint32_t chunk_bytes_for(const conf::NodeSettings& settings);
/// Returns the Raft core's options for the given settings and genesis.
raft::Options core_options(const conf::NodeSettings& settings, const snapshot::Genesis& manifest);
/// Returns the configuration at the base of the log, followed by each configuration in the log. Returns
/// Errc::damaged if a membership entry cannot be decoded.
///
/// If the log starts before the snapshot, the first element is one of the snapshot's older configurations, or
/// its oldest if none is old enough. This is safe because all entries up to snapshot_commit_index() are
/// committed, so decisions depend only on later configurations. Configurations whose log entries are corrupt
/// are taken from the snapshot.
Result<std::vector<ClusterConfig>> recover_configs(const snapshot::CurrentManifest& current,
                                                   const wal::RecoveryResult& recovered);
/// Returns the index that the latest snapshot proves to be committed, capped at `last`, the end of the log.
/// Returns 0 if there is no snapshot.
Index snapshot_commit_index(const snapshot::CurrentManifest& current, Index last);
/// Returns the highest index that the data directory proves to be committed: by its snapshot, by its recorded
/// durable end, or by `applied`, the index that the state store has reached. The last two count only up to
/// the first corrupt range of the log. The result never exceeds the end of the log.
Index recover_commit_index(const snapshot::DataDir& dir, const wal::RecoveryResult& recovered, Index applied);
/// Checks that the data directory and the certificate belong to the member and cluster named in `options`.
/// Fails with Errc::conflict or Errc::bad_input otherwise.
Result<void> check_owner(const snapshot::DataDir& dir, const NodeOptions& options);
/// Fails with Errc::bad_input if a certificate from another CA is not valid for the host of this member's peer address.
Result<void> check_peer_host(const Context& context, const Principal& principal);
/// Fails with Errc::bad_input unless the certificate identifies this member.
using snapshot::check_certificate;
/// Returns the member addresses in cluster.toml as overrides for the addresses in `config`. Returns no hints
/// if the file is absent or older than `config`.
snapshot::AddressHints address_hints_of(const std::optional<conf::ClusterSpec>& spec, const ClusterConfig& config);
/// Returns this member's name and addresses from the active configuration, or else from the command line or
/// cluster.toml. If these have no peer address, returns an empty address if a peer listen address is set, and
/// fails with Errc::conflict otherwise.
Result<MemberInfo> resolve_self(const Context& context);

}  // namespace raftd::daemon
