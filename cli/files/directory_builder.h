// Creates a member's directory, with raftd.toml and a complete data directory, for `init` and `member add`.
#pragma once

#include <filesystem>
#include <string>
#include <vector>

#include "cli/files/directories.h"
#include "cli/files/files.h"
#include "conf/reserved_dir.h"
#include "conf/settings.h"
#include "snapshot/datadir/data_dir.h"

namespace raftd::cli {

/// Returns 64 random bits from /dev/urandom. Aborts if they cannot be read.
uint64_t random_number();

/// Creates files and directories, and removes them on destruction unless commit() was called. A directory
/// from create_dir() is kept if another process has added files to it.
class DirectoryBuilder {
public:
    ~DirectoryBuilder();
    /// Makes everything created so far permanent.
    void commit() { created_.clear(); }
    io::Files& files() { return files_; }

    /// Creates a directory. Succeeds if the directory already exists, and then never removes it. Errors: io.
    Result<void> create_dir(const std::filesystem::path& path);
    /// Creates the directory `name` in `parent` if it is missing, and opens it as a PinnedDirectory, so that
    /// another user who owns `parent` cannot substitute a different directory. A new directory belongs to the
    /// current user. Returns a path to the directory that is valid for the lifetime of this builder.
    Result<std::filesystem::path> create_pinned_dir(const std::filesystem::path& parent, const char* name);
    /// Atomically writes the file `name` in `dir`. Overwriting an existing file is never rolled back.
    Result<void> write_file(const std::filesystem::path& dir, const std::string& name, const std::string& content);
    /// Registers `dir` to be removed recursively on rollback. The caller must be the creator of `dir`.
    void track_tree(const std::filesystem::path& dir) { created_.push_back({dir, true}); }

private:
    struct CreatedPath {
        std::filesystem::path path;
        bool is_tree = false;  // remove recursively
    };
    io::asio::FileTable table_;
    OwnerFiles files_{table_};
    std::vector<PinnedDirectory> pinned_;
    std::vector<CreatedPath> created_;
};

/// Fails with conflict if the data directory of a local member listed in `cluster_file` already has the
/// cluster ID of `spec`. Checks each member of `spec` that has `data`, a path relative to `cluster_file`.
/// Ignores a directory whose identity.toml cannot be read.
Result<void> check_cluster_id_unused(const std::string& cluster_file, const conf::ClusterSpec& spec);

/// Returns the value of `cluster` for the raftd.toml in the existing directory `member_dir`.
std::string cluster_file_setting(const std::filesystem::path& cluster_file, const std::filesystem::path& member_dir);

/// Fails with denied if root would create files in another user's place by following a link or a setting in `dir` to
/// `path`, which need not exist. See can_redirect_to().
Result<void> check_can_place(const std::filesystem::path& dir, const std::filesystem::path& path);

/// Creates the member's directory, `dir`/`member.data`, with raftd.toml and a data directory that holds
/// the member's identity, the genesis `manifest` (the cluster's initial configuration) and an empty log.
/// Keeps an existing raftd.toml and follows its `data_dir`, and otherwise writes `defaults`. The new files are removed
/// again unless the caller commits `builder`.
///
/// Errors: conflict if the data directory is not empty; not_found if its parent is missing; bad_input if
/// raftd.toml is invalid or the directory is reserved; denied; io.
Result<void> create_member_dir(DirectoryBuilder& builder, const std::filesystem::path& dir,
                               const conf::MemberSpec& member, const snapshot::Genesis& manifest,
                               Incarnation incarnation, conf::NodeSettings defaults = {});

}  // namespace raftd::cli
