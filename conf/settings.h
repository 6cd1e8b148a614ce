// The settings of one member (MEMBER/raftd.toml) and the desired membership of a cluster (cluster.toml).
// conf/settings_table.cpp has the range and description of each setting. docs/internals/howto.md explains how to add a
// setting.
#pragma once

#include <algorithm>
#include <cstdint>
#include <string>
#include <vector>

#include "raftd/instant.h"
#include "raftd/types.h"

namespace raftd::conf {

/// The `[raft]` section of raftd.toml: timing and replication limits.
struct RaftSettings {
    Duration heartbeat_interval = milliseconds(100);
    Duration election_timeout = seconds(1);
    uint64_t batch_bytes_max = 4u << 20;
    uint64_t in_flight_bytes_max = 16u << 20;
    Duration clock_skew_max = seconds(10);
    bool has_batch_bytes_max = false;  // the file sets batch_bytes_max

    /// Returns the target size of a replication message, which a single entry may exceed.
    uint64_t message_bytes() const {
        return has_batch_bytes_max ? batch_bytes_max : std::min<uint64_t>(batch_bytes_max, 1u << 20);
    }
};
/// The `[log]` section of raftd.toml: sizes and disk space limits of the write-ahead log.
struct LogSettings {
    uint64_t record_bytes_max = 1u << 20;
    uint64_t segment_bytes = 64u << 20;
    uint64_t buffer_bytes = 32u << 20;
    uint64_t disk_free_min = 256u << 20;
    uint64_t disk_free_reserve = 128u << 20;
    uint64_t scrub_rate = 8u << 20;  // bytes per second; 0 disables scrubbing
    bool index_keys = true;
};
/// The `[snapshot]` section of raftd.toml: archiving and snapshot transfer.
struct SnapshotSettings {
    uint64_t wal_keep_bytes = 256u << 20;  // segments retained below the newest snapshot
    uint32_t compression = 1;
    uint64_t transfer_rate = uint64_t{1} << 30;        // bytes per second
    uint64_t transfer_keep_bytes = uint64_t{1} << 30;  // segments retained while serving a snapshot
    Duration clean_delay = seconds(600);               // see daemon/retention/cleaner_report.h
};
/// The `[limits]` section of raftd.toml: limits on client load.
struct LimitSettings {
    uint32_t connections_max = 4096;
    uint32_t tails_max = 1024;
    uint64_t append_queue_bytes_max = 64u << 20;  // accepted but uncommitted, across all clients
};
/// The `[logging]` section of raftd.toml: the diagnostic log, raftd.log.
struct LoggingSettings {
    std::string level = "info";
    std::string format = "text";  // or json
    uint64_t file_bytes_max = 16u << 20;
};

/// The `[tls]` section of raftd.toml.
struct TlsSettings {
    std::string dir;  // certificate directory, absolute after loading; empty disables TLS
    /// With certificates from another certificate authority: who is trusted, as comma-separated host names.
    std::string members, gateways, clients;
};
/// The `[debug]` section of raftd.toml.
struct DebugSettings {
    bool faults = false;  // allows `raftctl fault` to inject network faults
};

/// The settings of one member, as read from its raftd.toml.
struct NodeSettings {
    std::string cluster;                       // path of cluster.toml as written, relative to raftd.toml
    std::string name;                          // the name of this member
    std::string data_dir;                      // absolute after loading
    std::string listen_peer, listen_client;    // if empty, the addresses in cluster.toml
    std::string listen_exposure = "loopback";  // "unencrypted" allows remote access without TLS
    std::vector<std::string> listen_users;     // further local users who are served without TLS
    RaftSettings raft;
    LogSettings log;
    SnapshotSettings snapshot;
    LimitSettings limits;
    TlsSettings tls;
    LoggingSettings logging;
    DebugSettings debug;

    bool is_exposed() const { return listen_exposure == "unencrypted"; }
};

/// One `[[member]]` block of cluster.toml.
struct MemberSpec {
    NodeId id{};  // 0 if omitted because the member has not been added yet
    std::string name, peer, client;
    bool learner = false;
    uint8_t priority = 0;
    std::string data;        // directory of a local member, relative to cluster.toml; empty if remote
    std::string http = {};   // address of the member's gateway; see conf/listeners.h
    std::string kafka = {};  // address of the gateway's Kafka listener; empty if it has none
    bool operator==(const MemberSpec&) const = default;
};
/// The most voters and the most members that a ClusterSpec may have.
inline constexpr uint32_t kVotersMax = 9, kMembersMax = 16;
/// The contents of cluster.toml: the identity and desired membership of a cluster.
struct ClusterSpec {
    std::string name;
    ClusterId id;
    uint64_t config_index = 1;
    std::vector<MemberSpec> members;
};

}  // namespace raftd::conf
