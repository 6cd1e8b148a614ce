// The cluster directory of a member that `raftctl run` configures from its environment. The directory has the usual
// layout with one local member, and only the member's data directory is authoritative: raftd.toml and gateway.toml
// follow the environment, and cluster.toml follows the cluster. Every step can be repeated after a crash. All calls
// block. Read cli/commands/run.cpp next.
#pragma once

#include "cli/files/directories.h"
#include "cli/files/files.h"
#include "cli/local/local_member.h"
#include "cli/run/environment.h"
#include "proto/control.pb.h"
#include "snapshot/datadir/data_dir.h"

namespace raftd::cli {

/// Locks the directory of `member` for `raftctl run`; see is_supervised(). Errors: conflict; denied; io.
Result<ClusterDirLock> lock_member_dir(const LocalMember& member);

/// One member's cluster directory.
class Volume {
public:
    /// `dir` is an absolute path, and need not exist. Changes nothing.
    Volume(std::string dir, RunSettings settings);

    const std::string& dir() const { return dir_; }
    const RunSettings& settings() const { return settings_; }
    const LocalMember& member() const { return member_; }
    /// Returns the member's identity, or std::nullopt while the volume is blank.
    const std::optional<snapshot::Identity>& identity() const { return identity_; }
    /// Returns the only cluster that a blank volume may join, or std::nullopt if it may also create one.
    std::optional<ClusterId> pinned_cluster_id() const;
    /// Returns the genesis if this member alone has founded its cluster through a recovery. Call finish() first.
    const std::optional<snapshot::Genesis>& own_recovery() const { return own_recovery_; }
    /// Returns true if another member had ever connected to this one when finish() was called.
    bool has_met_peer() const { return has_met_peer_; }
    /// Returns the files that open() has copied before replacing them, because `raftctl run` did not generate them.
    const std::vector<std::string>& saved_files() const { return saved_files_; }

    /// Creates and locks the directories, checks that the settings suit the volume, and writes the files that have
    /// changed. Errors: conflict or bad_input, in which case no data was changed; denied; damaged; io.
    Result<void> open();
    /// Gives a blank volume the data directory of a new cluster of one. Errors: io.
    Result<void> create_single_member();
    /// Returns the directory in which `raftctl recover` or `snapshot restore` must create the new cluster.
    std::string recovery_dir() const { return member_.dir + "/recovery"; }
    /// Replaces the data directory with the one in recovery_dir(), and returns the new path of the old one. Errors: io.
    Result<std::string> install_recovery();
    /// Describes a new cluster of only this member for the option --config of `snapshot restore` or `recover`, and
    /// returns the path. The cluster has the pinned ID, if there is one. Errors: io.
    Result<std::string> write_restore_config();
    /// Gives a blank volume the data directory in recovery_dir(). Errors: io.
    Result<void> install_restore();
    /// Reads the identity and creates or corrects cluster.toml. Call this once there is a data directory.
    Result<void> finish();
    /// Keeps the member from starting again, because the cluster `successor` continues the log. Errors: io.
    Result<void> mark_replaced(ClusterId successor);
    /// Makes cluster.toml describe the membership in the local member's `status`. Errors: io; denied; bad_input.
    Result<void> record_members(const pb::Status& status);

private:
    Result<void> check_other_members() const;
    Result<void> read_identity();
    Result<void> check_blank() const;
    Result<void> check_identity() const;
    Result<void> check_recovered();
    Result<void> save_user_files();
    std::string recovered_data_dir() const { return recovery_dir() + "/" + member_.spec.name + "/data"; }
    std::string restore_config() const { return member_.dir + "/restore.toml"; }
    Result<void> finish_recovery();
    Result<void> rename_durably(const std::string& from, const std::string& to);
    Result<void> write_cluster_file(conf::ClusterSpec spec);

    const std::string dir_;
    const RunSettings settings_;
    LocalMember member_;
    HeldDirectory held_dir_;
    std::optional<ClusterDirLock> lock_;
    std::optional<snapshot::Identity> identity_;
    std::optional<snapshot::Genesis> own_recovery_;
    bool has_met_peer_ = false;
    std::vector<std::string> saved_files_;
    io::asio::FileTable table_;
    OwnerFiles files_{table_};
};

}  // namespace raftd::cli
