// What a cluster begins from: its genesis, as a file of canonical JSON. A snapshot's manifest is another one:
// snapshot/snapshot_dir.h. Pure functions; any thread.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/configuration.h"
#include "base/entry.h"
#include "base/result.h"
#include "snapshot/archive.h"

namespace raftd::snapshot {

struct GenesisMember {
    NodeId id{};
    std::string name, peer, client;
    Incarnation incarnation;
    bool learner = false;
    uint8_t priority = 0;
};
/// The beginning of a cluster: at S = 0, or where the saved cluster ended from which this one was restored.
/// Byte-equal on every machine: no clock, no randomness.
struct Genesis {
    ClusterId cluster_id;
    std::string cluster_name;
    std::vector<GenesisMember> members;  // by id
    EntryId at;                          // S and its term; 0 at a genesis
    Lsn lsn_next{1};
    /// The chain of the former cluster at S, which this one's log continues; 0 at init.
    uint64_t chain_before = 0;
    uint32_t feature_level = 1;  // at S
    /// How many members must be known before the first election, and how many there may be; 0: no such rule,
    /// and then not written. They are here because they must be the same for all members, for good.
    uint32_t min_members = 0, max_members = 0;
    /// Of a restored cluster only: the time of the entry at S, and the SHA-256 over the archives and the
    /// state that it begins with (snapshot/backup/restore.h).
    uint64_t timestamp_ms = 0;
    ContentHash content_hash{};
    bool is_restored() const { return at.index != Index{}; }
};
/// The incarnation of a genesis member: first 128 bits of SHA-256 of cluster id and member id.
Incarnation genesis_incarnation(ClusterId cluster, NodeId member);
/// `manifest-S.json`.
std::string genesis_file_name(const Genesis& genesis);
/// Canonical JSON, and back.
std::string encode_genesis(const Genesis& genesis);
/// Of these bytes. Members greet each other with it: a member that began with other data, or other settings
/// of the cluster, has another one.
uint64_t genesis_hash(const Genesis& genesis);
Result<Genesis> parse_genesis(std::string_view text);
/// The log at the genesis: index, term, chain, next LSN, time. A new log begins with the hash of its genesis
/// as its chain; one that continues a former cluster's keeps that one's.
LogPoint genesis_point(const Genesis& genesis);
/// Where the log begins on a member that has only the genesis: there, or, in a restored cluster, before
/// everything. Such a member gets the restored data as a snapshot.
LogPoint initial_log_base(const Genesis& genesis);
Configuration genesis_membership(const Genesis& genesis);

}  // namespace raftd::snapshot
