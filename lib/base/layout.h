// The names of the files in the directories of a cluster. Pure. See docs/internals/formats.md for their formats.
//
//   CLUSTER/  cluster.toml  tls/  MEMBER/...
//   MEMBER/   raftd.toml  raftd.log  raftd.pid  raftd.addresses  move.toml  superseded  tls/  DATA/
//             gateway.toml  raftgate.log  raftgate.pid
//   DATA/     identity.toml  boots  erased  origin  replaced  admin.sock  wal/  state/  snapshot/CURRENT  snapshot/...
//             keys/
//
// This is the default nesting: cluster.toml may place MEMBER elsewhere, and raftd.toml may place DATA elsewhere. The
// other files in snapshot/ are named in snapshot/file_names.h.
#pragma once

#include <string>
#include <string_view>

namespace raftd::layout {

// In a cluster's directory.

inline constexpr const char* kClusterFile = "cluster.toml";

// In a member's directory.

inline constexpr const char* kSettingsFile = "raftd.toml";
inline constexpr const char* kDaemonLogFile = "raftd.log";
inline constexpr const char* kDaemonPidFile = "raftd.pid";
inline constexpr const char* kGatewaySettingsFile = "gateway.toml";
inline constexpr const char* kGatewayLogFile = "raftgate.log";
inline constexpr const char* kGatewayPidFile = "raftgate.pid";
/// The path of the cluster file from a member's directory, in the default nesting.
inline constexpr const char* kClusterFileFromMember = "../cluster.toml";
/// Holds the addresses that the member uses (conf/address_file.h).
inline constexpr const char* kAddressFile = "raftd.addresses";
/// A cluster.toml without `config_index` cannot move a member. After the operator has confirmed a move, raftctl writes
/// this file beside the member's raftd.toml, and the daemon reads it instead. It is a cluster.toml with a
/// `config_index`, so its addresses expire with the next configuration. The file counts only while raftctl holds an
/// exclusive flock() on it, so a command that was killed moves nothing later.
inline constexpr const char* kMoveFile = "move.toml";
/// Marks the directory of a former member whose name has passed to a member in another local directory. Contains one
/// line with the successor's `data`.
inline constexpr const char* kSupersededFile = "superseded";
/// The subdirectory of a member's tls/ in which a recovery stores its former member.pem, member.key and
/// members-ca.pem. They are in one directory for each replaced cluster, which is named after the cluster's ID.
inline constexpr const char* kReplacedTlsDir = "replaced";

/// The files that the programs create in a member's directory.
inline constexpr const char* kMemberFiles[] = {kSettingsFile,   kDaemonLogFile,   "raftd.log.1",   kDaemonPidFile,
                                               kGatewayLogFile, "raftgate.log.1", kGatewayPidFile, kGatewaySettingsFile,
                                               kSupersededFile, kMoveFile,        kAddressFile};

// In a data directory.

inline constexpr const char* kIdentityFile = "identity.toml";
inline constexpr const char* kBootsFile = "boots";
inline constexpr const char* kErasedFile = "erased";
inline constexpr const char* kAdminSocket = "admin.sock";
/// The file whose presence keeps a member from starting, because a recovery has replaced its cluster.
inline constexpr const char* kReplacedFile = "replaced";
/// Lists the IDs of the clusters whose log a restored member continues, one on each line.
inline constexpr const char* kOriginFile = "origin";
/// Exists while `raftctl doctor` measures the disk.
inline constexpr const char* kDiskProbeFile = "doctor.tmp";
/// Names the latest manifest. It is in snapshot/, and at the top of a backup.
inline constexpr const char* kCurrentFile = "CURRENT";
/// The path of kCurrentFile from the data directory.
inline constexpr const char* kSnapshotCurrentFile = "snapshot/CURRENT";

/// Holds the key index. The directory exists once the member has written a run.
inline constexpr const char* kKeysDir = "keys";

inline constexpr const char* kDataSubdirs[] = {"wal", "snapshot", "state", kKeysDir};
/// The files that a member can leave in its data directory, in the order in which `raftctl destroy` removes them.
inline constexpr const char* kDataFiles[] = {kBootsFile,   "boots.tmp", kErasedFile,   "erased.tmp",
                                             kAdminSocket, kOriginFile, kIdentityFile, kReplacedFile};
/// The files that an interrupted write can leave in a data directory.
inline constexpr const char* kDataTempFiles[] = {"boots.tmp", "erased.tmp", "identity.toml.tmp", kDiskProbeFile};

// The paths of files, given their directory.

inline std::string join(std::string_view dir, std::string_view name) {
    return std::string(dir).append("/").append(name);
}

inline std::string cluster_file(std::string_view cluster_dir) { return join(cluster_dir, kClusterFile); }
inline std::string settings_file(std::string_view member_dir) { return join(member_dir, kSettingsFile); }
inline std::string gateway_settings_file(std::string_view member_dir) { return join(member_dir, kGatewaySettingsFile); }
inline std::string identity_file(std::string_view data_dir) { return join(data_dir, kIdentityFile); }
inline std::string boots_file(std::string_view data_dir) { return join(data_dir, kBootsFile); }
inline std::string erased_file(std::string_view data_dir) { return join(data_dir, kErasedFile); }
inline std::string admin_socket(std::string_view data_dir) { return join(data_dir, kAdminSocket); }
inline std::string keys_dir(std::string_view data_dir) { return join(data_dir, kKeysDir); }
inline std::string current_file(std::string_view snapshot_dir) { return join(snapshot_dir, kCurrentFile); }

}  // namespace raftd::layout
