// Creates and opens a member's data directory. `raftd` never creates a data directory; only the raftctl
// commands init, member add, restore and recover do. See base/layout.h for the names of the files, and
// docs/internals/formats.md for their formats.
#pragma once

#include <map>
#include <optional>
#include <string>
#include <vector>

#include "base/durable_end.h"
#include "base/result.h"
#include "io/files.h"
#include "snapshot/snapshot_dir.h"
#include "state/cluster_config.h"

namespace raftd::snapshot {

/// Identifies the cluster and member that own a data directory. Written once and never changed.
struct Identity {
    ClusterId cluster_id;
    std::string cluster_name;
    NodeId id{};
    std::string name;
    Incarnation incarnation;
};
/// Identifies one start of a member by a counter and a random nonce.
struct BootId {
    uint64_t number = 0, nonce = 0;
    auto operator<=>(const BootId&) const = default;
    /// Returns true if `other_nonce` comes from the same data directory or a copy of it. The upper half of
    /// the nonce is chosen at a directory's first start and never changes, so it differs for a recreated
    /// directory.
    bool is_same_directory(uint64_t other_nonce) const { return nonce >> 32 == other_nonce >> 32; }
};
/// The content of the `boots` file: this member's starts and the newest known start of each peer.
struct BootState {
    static constexpr size_t kPreviousNoncesMax = 512;
    BootId own;
    /// Nonces of this member's earlier starts, newest first. Holds at most kPreviousNoncesMax.
    std::vector<uint64_t> previous_nonces;
    std::map<NodeId, BootId> peers;
    /// Not set if the member has never started.
    std::optional<DurableEnd> durable_end{};
};

/// The metadata loaded from a member's data directory.
struct DataDir {
    std::string path;
    Identity identity;
    Genesis genesis;
    CurrentManifest current;  // the current snapshot, if any
    LogPoint base;            // entries after this position are in the log rather than in archives
    BootState boots;
    /// True if the previous process was installing a snapshot. Set by commit_startup(), and meaningful until
    /// the member learns whether it still needs a snapshot.
    bool was_installing = false;
    std::vector<std::string> warnings;  // recoverable problems that the caller should log
};

/// Creates and syncs a data directory with the identity, genesis and `boots` files for the genesis member
/// `self`. `path` must be empty or not exist. The caller then creates the log with
/// wal::create_first_segment(). A crash leaves a directory that inspect_data_dir() reports as incomplete.
/// Errors: conflict if the directory is not empty, bad_input if `self` is not in the genesis, io.
Result<void> create_data_dir(io::Files& files, std::string_view path, const Genesis& genesis, NodeId self);
/// Creates and syncs a data directory for a member that joins later and is therefore not in the genesis.
/// Errors: conflict if the directory is not empty, io.
Result<void> create_data_dir(io::Files& files, std::string_view path, const Genesis& genesis, const Identity& identity);
/// Creates an empty data directory with its snapshot subdirectory. To build a directory that starts with a
/// snapshot, call this function, write_genesis(), publish() and finish_data_dir() in that order. Errors:
/// conflict if the directory is not empty, io.
Result<void> begin_data_dir(io::Files& files, std::string_view path);
/// Atomically writes the genesis manifest to `snapshot_dir`. Does not update CURRENT. Errors: io.
Result<void> write_genesis(io::Files& files, const std::string& snapshot_dir, const Genesis& genesis);
/// Writes `boots` and then identity.toml, which marks the data directory as complete. Errors: io.
Result<void> finish_data_dir(io::Files& files, std::string_view path, const Identity& identity);
/// Reads and verifies the metadata of a data directory without modifying it. Does not read archives or the
/// state. Errors: not_found, conflict if the directory is incomplete, damaged, too_new, io.
Result<DataDir> inspect_data_dir(io::Files& files, std::string_view path);
/// Syncs and loads a data directory for startup, and assigns the next boot number and a nonce derived from
/// `nonce`. Modifies no file, because startup may still be refused; call commit_startup() to proceed. Fails
/// with the errors of inspect_data_dir().
Result<DataDir> prepare_startup(io::Files& files, std::string_view path, uint64_t nonce);
/// Fails with conflict if an old copy was laid over the data directory `path`, and `self` is the only member in
/// `config`. Such a member commits only what it has synced, so no crash leaves a manifest beyond `last`, the end of its
/// log. `config` must be the configuration at `last`, so the log must have no hole that could hide a later one.
Result<void> check_not_overwritten(io::Files& files, const std::string& path, const CurrentManifest& current,
                                   NodeId self, const state::ClusterConfig& config, Index last);
/// Rewrites CURRENT if it had a corrupt byte, removes leftover snapshot files and durably writes the new boot
/// number. A failed removal only adds to `dir.warnings`. Call this function after all startup checks have
/// passed and before sending any message to a peer. Errors: io.
Result<void> commit_startup(io::Files& files, DataDir& dir);
/// Durably replaces the content of `boots` in the data directory `path`. Allocates disk space only if the
/// file is missing, corrupt or too small. Blocks, so the daemon runs it in a background job. Errors: io.
Result<void> write_boots(io::Files& files, std::string_view path, const BootState& boots);

/// Durably records in the data directory `path` that the cluster `successor` has replaced the member's cluster. Changes
/// no other file, and also succeeds on a full disk if an empty file can be created. Blocks. Errors: io.
Result<void> mark_replaced(io::Files& files, std::string_view path, ClusterId successor);
/// Fails with describe_replacement() if mark_replaced() was called for the data directory `path`. Other errors: io.
Result<void> check_not_replaced(io::Files& files, std::string_view path);
/// Returns the `conflict` error that explains why the member in `path` must not run. `successor` may be unknown.
Error describe_replacement(std::string_view path, std::optional<ClusterId> successor);

}  // namespace raftd::snapshot
