#include "cli/files/directory_builder.h"

#include <cerrno>
#include <cstring>
#include <fstream>

#include "base/check.h"
#include "base/uuid.h"
#include "conf/load.h"
#include "wal/wal.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

std::string normalized_parent(const fs::path& path) {
    std::string parent = fs::absolute(path).lexically_normal().parent_path().string();
    return parent.empty() ? "/" : parent;
}

Error builder_error(const char* action, const fs::path& path, int err) {
    return os_error(Errc::io, std::string("can't ") + action + " " + path.string(), err);
}

}  // namespace

uint64_t random_number() {
    uint64_t value = 0;
    std::ifstream source("/dev/urandom", std::ios::binary);
    source.read(reinterpret_cast<char*>(&value), sizeof value);
    CHECK(source.good());  // ids and tokens that can be guessed are worse than an end
    return value;
}

Result<void> check_cluster_id_unused(const std::string& cluster_file, const conf::ClusterSpec& spec) {
    for (const conf::MemberSpec& member : spec.members) {
        if (member.data.empty()) continue;
        const fs::path data = fs::absolute(cluster_file).parent_path() / member.data / "data";
        auto identity = conf::read_text_file((data / "identity.toml").string());
        if (!identity || identity->find(to_hex(spec.id)) == std::string::npos) continue;
        return error(Errc::conflict,
                     cluster_file + " is of a cluster that exists: " + data.string() + " has its id",
                     "two clusters with one id can't be told apart: give the new one a cluster.toml with "
                     "another [cluster] id");
    }
    return {};
}

DirectoryBuilder::~DirectoryBuilder() {
    for (auto created = created_.rbegin(); created != created_.rend(); ++created)
        created->is_tree ? remove_tree(created->path) : remove_file(created->path);
}

Result<void> DirectoryBuilder::create_dir(const fs::path& path) {
    io::FileResult result = files_.create_dir(path.string());
    if (result.error == EEXIST) return {};
    if (result.error != 0) return builder_error("make folder", path, result.error);
    created_.push_back({path});
    if (auto synced = files_.sync_dir(normalized_parent(path)); synced.error != 0)
        return builder_error("sync", path, synced.error);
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

Result<void> DirectoryBuilder::write_file(const fs::path& dir, const std::string& name,
                                          const std::string& content) {
    std::error_code ec;
    if (!fs::exists(dir / name, ec)) created_.push_back({dir / name});
    return replace_file(dir / name, content);
}

Result<void> create_member_dir(DirectoryBuilder& builder, const fs::path& dir, const conf::MemberSpec& member,
                               const snapshot::Genesis& manifest, Incarnation incarnation) {
    const fs::path member_dir = dir / member.data, final_dir = member_dir / "data";
    TRY_VOID(builder.create_dir(member_dir));
    conf::NodeSettings settings;
    settings.cluster = "../cluster.toml";
    settings.name = member.name;
    settings.data_dir = "data";
    std::error_code ec;
    if (!fs::exists(member_dir / "raftd.toml", ec))  // settings that somebody made stay as they are
        TRY_VOID(builder.write_file(member_dir, "raftd.toml", conf::render_node_toml(settings)));
    // Under another name until it is whole, so that a call that was cut short leaves nothing that looks like
    // a member. An empty folder that is there already may be a disk of its own.
    const bool exists = fs::exists(final_dir, ec);
    const fs::path data = exists ? final_dir : member_dir / "data.unfinished";
    if (!exists) remove_tree(data);
    if (!exists) builder.track_tree(data);
    snapshot::Identity identity{manifest.cluster_id, manifest.cluster_name, member.id, member.name,
                                incarnation};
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
    if (renamed.error != 0) return builder_error("make folder", final_dir, renamed.error);
    builder.track_tree(final_dir);  // not before: what somebody else has put there meanwhile is theirs
    return {};
}

}  // namespace raftd::cli
