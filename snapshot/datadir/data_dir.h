// A member's data directory: identity, genesis, boot numbers. `raftd` never creates one; only init, member
// add, restore and recover do. Layout and byte formats: docs/formats.md.
//   LOCK  identity.toml  boots  snapshot/ (snapshot_dir.h)  wal/  state/  admin.sock
#pragma once

#include <map>
#include <optional>
#include <string>
#include <vector>

#include "base/durable_end.h"
#include "base/result.h"
#include "io/files.h"
#include "snapshot/snapshot_dir.h"

namespace raftd::snapshot {

/// Whose directory this is; written once, never changed.
struct Identity {
    ClusterId cluster_id;
    std::string cluster_name;
    NodeId id{};
    std::string name;
    Incarnation incarnation;
};
/// The newest start seen of a member: its number and its nonce.
struct BootId {
    uint64_t number = 0, nonce = 0;
    auto operator<=>(const BootId&) const = default;
    /// The upper half of the nonce is drawn at a directory's first start and stays. So a directory that was
    /// made again has another one, and an old copy has the same.
    bool is_same_directory(uint64_t other_nonce) const { return nonce >> 32 == other_nonce >> 32; }
};
/// My own boots and the newest seen of each peer (file `boots`: snapshot/datadir/boots.h).
struct BootState {
    static constexpr size_t kPreviousNoncesMax = 512;
    BootId own;
    std::vector<uint64_t>
        previous_nonces;  // nonces of my starts before this one, newest first, at most kPreviousNoncesMax
    std::map<NodeId, BootId> peers;
    /// Not set if the member has never started, or if version 0.1.0 ran it last.
    std::optional<DurableEnd> durable_end{};
};

struct DataDir {
    std::string path;
    Identity identity;
    Genesis genesis;          // the genesis
    CurrentManifest current;  // the snapshot in force
    LogPoint base;            // entries after this are in the log, not in archives
    BootState boots;
    bool was_installing =
        false;  // a snapshot, in the last process; set by begin(), until one is wanted or none is
    std::vector<std::string> warnings;  // survived damage, for the log
};

/// Makes a complete new directory (which must not exist, or be empty) for one member: identity, genesis,
/// boots. The WAL's first segment is made by wal::create_first_segment. Ends with everything synced; a crash
/// leaves a directory that open() calls half-made. Errors: conflict (not empty), io.
Result<void> create_data_dir(io::Files& files, std::string_view path, const Genesis& genesis, NodeId self);
/// The same for a member that joins later and so isn't in the manifest.
Result<void> create_data_dir(io::Files& files, std::string_view path, const Genesis& genesis,
                             const Identity& identity);
/// The steps of create(), in this order, for a directory that begins with more than a genesis: the files that
/// CURRENT leads to are put there between the last two.
Result<void> begin_data_dir(io::Files& files, std::string_view path);
Result<void> write_genesis(io::Files& files, const std::string& snapshot_dir, const Genesis& genesis);
Result<void> finish_data_dir(io::Files& files, std::string_view path, const Identity& identity);
/// Reads and checks all of it except archives and the state, and changes nothing. Errors: not_found (no such
/// directory), damaged, conflict (half-made).
Result<DataDir> inspect_data_dir(io::Files& files, std::string_view path);
/// The same for a start, with the next boot number (new nonce from `nonce`). Changes nothing either: a start
/// may still be refused.
Result<DataDir> prepare_startup(io::Files& files, std::string_view path, uint64_t nonce);
/// Nothing refuses the start any more: removes leftovers of snapshots and writes the boot number, synced. To
/// be called before anything is sent to a peer.
Result<void> commit_startup(io::Files& files, DataDir& dir);
/// Replaces the content of `boots`, synced; takes room only the first time, or when it has outgrown its file.
/// Blocking: runs in a job.
Result<void> write_boots(io::Files& files, std::string_view path, const BootState& boots);

}  // namespace raftd::snapshot
