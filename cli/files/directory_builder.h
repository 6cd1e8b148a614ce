// Makes a member's folder: raftd.toml and a complete data directory, for `init` and `member add`.
#pragma once

#include <filesystem>
#include <string>
#include <vector>

#include "cli/files/directories.h"
#include "cli/files/files.h"
#include "conf/settings.h"
#include "snapshot/datadir/data_dir.h"

namespace raftd::cli {

/// From the system's random source.
uint64_t random_number();

/// Makes files and folders, and removes them again unless it is told that all is well. If others have put
/// something into its folders meanwhile, that stays, and so do the folders.
class DirectoryBuilder {
public:
    ~DirectoryBuilder();
    void commit() { created_.clear(); }
    io::Files& files() { return files_; }

    /// A folder that exists already is fine, and is never removed. Errors: io.
    Result<void> create_dir(const std::filesystem::path& path);
    /// Makes a folder that stays this user's wherever it lies. Returns the path to it, valid while this
    /// object lives.
    Result<std::filesystem::path> create_pinned_dir(const std::filesystem::path& parent, const char* name);
    /// replace_file(). One that was there before is replaced for good.
    Result<void> write_file(const std::filesystem::path& dir, const std::string& name,
                            const std::string& content);
    /// This folder, which doesn't exist yet, will be removed with all that is in it.
    void track_tree(const std::filesystem::path& dir) { created_.push_back({dir, true}); }

private:
    struct CreatedPath {
        std::filesystem::path path;
        bool is_tree = false;  // with all that is in it
    };
    io::asio::FileTable table_;
    OwnerFiles files_{table_};
    std::vector<PinnedDirectory> pinned_;
    std::vector<CreatedPath> created_;
};

/// A new cluster may take the id in this cluster.toml: no member's data directory beside the file has it yet.
/// Errors: conflict.
Result<void> check_cluster_id_unused(const std::string& cluster_file, const conf::ClusterSpec& spec);

/// `folder`/`member.data` with all that `raftd` needs. Errors: conflict (a data directory is there), io.
Result<void> create_member_dir(DirectoryBuilder& builder, const std::filesystem::path& dir,
                               const conf::MemberSpec& member, const snapshot::Genesis& manifest,
                               Incarnation incarnation);

}  // namespace raftd::cli
