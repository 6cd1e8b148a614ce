#include "cli/files/directory_builder.h"

#include <cerrno>
#include <fstream>

#include "base/check.h"
#include "base/format.h"
#include "base/layout.h"
#include "base/uuid.h"
#include "cli/files/staging_dir.h"
#include "conf/load.h"
#include "wal/wal.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

std::string normalized_parent(const fs::path& path) {
    std::string parent = fs::absolute(path).lexically_normal().parent_path().string();
    return parent.empty() ? "/" : parent;
}

}  // namespace

uint64_t random_number() {
    uint64_t value = 0;
    std::ifstream source("/dev/urandom", std::ios::binary);
    source.read(reinterpret_cast<char*>(&value), sizeof value);
    CHECK(source.good());  // aborting is safer than generating predictable IDs and tokens
    return value;
}

Result<void> check_cluster_id_unused(const std::string& cluster_file, const conf::ClusterSpec& spec) {
    for (const conf::MemberSpec& member : spec.members) {
        if (member.data.empty()) continue;
        const fs::path data = member_data_dir(fs::absolute(cluster_file).parent_path() / member.data);
        auto identity = conf::read_text_file((data / layout::kIdentityFile).string());
        if (!identity || identity->find(to_hex(spec.id)) == std::string::npos) continue;
        return error(
            Errc::conflict,
            fmt::format("{} describes an existing cluster: {} has the same cluster ID", cluster_file, data.string()),
            "cluster IDs must be unique: set a different [cluster] id in the new cluster.toml");
    }
    return {};
}

DirectoryBuilder::~DirectoryBuilder() {
    // Remove in reverse order, so that a directory is empty when its turn comes.
    for (auto created = created_.rbegin(); created != created_.rend(); ++created) {
        if (created->is_tree)
            (void)remove_tree(created->path);
        else
            (void)remove_file(created->path);
    }
}

Result<void> DirectoryBuilder::create_dir(const fs::path& path) {
    io::FileResult result = files_.create_dir(path.string());
    if (result.error == EEXIST) return {};
    if (result.error != 0) return file_error("create directory", path, result.error);

    created_.push_back({path});
    if (auto synced = files_.sync_dir(normalized_parent(path)); synced.error != 0)
        return file_error("sync", path, synced.error);
    return {};
}

Result<fs::path> DirectoryBuilder::create_pinned_dir(const fs::path& parent, const char* name) {
    std::error_code ec;
    const bool exists = fs::exists(parent / name, ec);
    TRY(pinned, PinnedDirectory::open(parent, name, true));
    if (!exists) created_.push_back({parent / name});
    pinned_.push_back(std::move(pinned));
    return pinned_.back().path();
}

Result<void> DirectoryBuilder::write_file(const fs::path& dir, const std::string& name, const std::string& content) {
    std::error_code ec;
    if (!fs::exists(dir / name, ec)) created_.push_back({dir / name});
    return replace_file(dir / name, content);
}

std::string cluster_file_setting(const fs::path& cluster_file, const fs::path& member_dir) {
    const fs::path file = fs::absolute(cluster_file).lexically_normal();
    const fs::path relative = file.lexically_relative(fs::absolute(member_dir).lexically_normal());
    // In a directory that is reached through a symbolic link, `..` leads somewhere else.
    std::error_code ec;
    const bool is_reachable = fs::equivalent((member_dir / relative).parent_path(), file.parent_path(), ec);
    return (is_reachable ? relative : file).string();
}

Result<void> check_can_place(const fs::path& dir, const fs::path& path) {
    std::error_code ec;
    const fs::path target = follow_links(path);
    if (can_redirect_to(dir, fs::exists(target, ec) ? target : target.parent_path())) return {};
    return error(Errc::denied,
                 fmt::format("{} leads to {}, which belongs to another user; nothing was changed", dir.string(),
                             target.string()),
                 "if the path is correct, create that directory and give both directories the same owner");
}

Result<void> create_member_dir(DirectoryBuilder& builder, const fs::path& dir, const conf::MemberSpec& member,
                               const snapshot::Genesis& manifest, Incarnation incarnation,
                               conf::NodeSettings defaults) {
    TRY_VOID(conf::check_dir_not_reserved(member));

    const fs::path member_dir = dir / member.data, file = member_dir / layout::kSettingsFile;
    std::error_code ec;
    if (fs::is_symlink(member_dir, ec)) TRY_VOID(check_can_place(dir, member_dir));
    TRY_VOID(builder.create_dir(fs::is_symlink(member_dir, ec) ? follow_links(member_dir) : member_dir));

    if (!fs::exists(file, ec)) {  // keep existing settings
        defaults.cluster = cluster_file_setting(dir / layout::kClusterFile, member_dir);
        defaults.name = member.name;
        defaults.data_dir = "data";
        TRY_VOID(builder.write_file(member_dir, layout::kSettingsFile, conf::render_node_toml(defaults)));
    }

    TRY(settings, conf::load_node_settings(file.string()));
    TRY_VOID(check_can_place(member_dir, settings.data_dir));
    const fs::path final_dir =
        fs::is_symlink(settings.data_dir, ec) ? follow_links(settings.data_dir) : fs::path(settings.data_dir);
    if (!fs::exists(final_dir.parent_path(), ec))
        return error(Errc::not_found,
                     fmt::format("cannot create {}: its parent directory does not exist", final_dir.string()),
                     "mount the disk, or correct data_dir in " + file.string());

    // Build under a temporary name, so that an interrupted call leaves nothing that looks like a member. An
    // existing empty directory is used in place because it may be a mount point.
    const bool exists = fs::exists(final_dir, ec);
    const fs::path data = exists ? final_dir : fs::path(staging_dir_path(final_dir.string()));
    if (!exists) TRY_VOID(remove_tree(data));
    if (!exists) builder.track_tree(data);
    // A rollback must keep a directory that already existed, so it removes only the new entries.
    if (exists && is_vacant_dir(data))
        for (const char* name : {"snapshot", "wal", layout::kBootsFile, layout::kIdentityFile})
            builder.track_tree(data / name);

    snapshot::Identity identity{manifest.cluster_id, manifest.cluster_name, member.id, member.name, incarnation};
    TRY_VOID(snapshot::create_data_dir(builder.files(), data.string(), manifest, identity));

    wal::Options options;
    options.dir = (data / "wal").string();
    options.cluster_id = manifest.cluster_id;
    options.incarnation = incarnation;
    options.base = snapshot::initial_log_base(manifest);
    options.salt_seed = random_number();
    TRY_VOID(wal::create_first_segment(builder.files(), options));

    if (exists) return {};
    const io::FileResult renamed = builder.files().rename_no_replace(data.string(), final_dir.string());
    if (renamed.error != 0) return file_error("create directory", final_dir, renamed.error);
    // Track the final name only after the rename. Before that, another process could have created it.
    builder.track_tree(final_dir);
    return {};
}

}  // namespace raftd::cli
