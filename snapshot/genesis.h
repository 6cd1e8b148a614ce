// Defines the genesis, which is a cluster's initial state, and its encoding as canonical JSON. Snapshot
// manifests are defined in snapshot/snapshot_dir.h. All functions are pure and thread-safe.
#pragma once

#include <algorithm>
#include <string>
#include <string_view>
#include <vector>

#include "base/entry.h"
#include "base/features.h"
#include "base/result.h"
#include "raftd/configuration.h"
#include "snapshot/archive.h"
#include "state/cluster_config.h"
#include "state/trim_rules.h"

namespace raftd::snapshot {

/// A genesis lists its members in the same form as a configuration.
using GenesisMember = state::MemberInfo;
/// The initial state of a cluster. A new cluster starts at index 0, and a restored cluster starts where its
/// backup ends. The encoding does not depend on a clock or on randomness, so it is identical on every
/// machine.
struct Genesis {
    ClusterId cluster_id;
    std::string cluster_name;
    std::vector<GenesisMember> members;  // sorted by ID
    EntryId at;                          // starting index and term; zero unless the cluster was restored
    Lsn lsn_next{1};
    /// The saved cluster's chain value at `at`, which a restored cluster continues. 0 for a new cluster.
    uint64_t chain_before = 0;
    uint32_t feature_level = kFirstFeatureLevel;  // feature level at `at`
    /// The number of members that must be known before the first election, and the maximum number of members.
    /// 0 means no limit and is omitted from the encoding. The limits are part of the genesis because all
    /// members must permanently agree on them.
    uint32_t min_members = 0, max_members = 0;
    /// For a restored cluster only: the timestamp of the entry at `at`, and the SHA-256 of the initial
    /// kept files, archives and state (see backup/restore.h).
    LogTime timestamp_ms{};
    ContentHash content_hash{};
    /// The clusters that this one has replaced through one or more recoveries, oldest first. Their members stop when
    /// they reach this cluster (docs/internals/design.md#replaced-clusters). Always empty after `snapshot restore`.
    std::vector<ClusterId> replaced_clusters{};
    /// The default retention policy before the first entry. Omitted from the encoding if it has no limit.
    state::RetentionPolicy retention{};
    bool is_restored() const { return at.index != Index{}; }
    bool replaces(ClusterId cluster) const { return std::ranges::count(replaced_clusters, cluster) != 0; }
};
/// Returns the incarnation of a genesis member: the first 128 bits of the SHA-256 of the cluster and member
/// IDs.
Incarnation genesis_incarnation(ClusterId cluster, NodeId member);
/// Returns the file name of the genesis manifest, `manifest-INDEX.json`.
std::string genesis_file_name(const Genesis& genesis);
/// Returns `genesis` encoded as canonical JSON.
std::string encode_genesis(const Genesis& genesis);
/// Returns the checksum of the encoded genesis. Members compare this value in their handshake to detect a
/// peer that started from different data or cluster settings.
uint64_t genesis_hash(const Genesis& genesis);
/// Parses a genesis manifest. Errors: damaged if `text` is not exactly in the form that encode_genesis()
/// writes, too_new.
Result<Genesis> parse_genesis(std::string_view text);
/// Returns the log position at the genesis. The chain starts with the genesis hash in a new cluster and
/// continues from the saved cluster in a restored one.
LogPoint genesis_point(const Genesis& genesis);
/// Returns the position at which the log starts on a member that has no snapshot. This is genesis_point() in
/// a new cluster. In a restored cluster it is index 0, and the member receives the restored data as a
/// snapshot.
LogPoint initial_log_base(const Genesis& genesis);
Configuration genesis_membership(const Genesis& genesis);

}  // namespace raftd::snapshot
