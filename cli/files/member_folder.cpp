#include "cli/files/member_folder.h"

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

std::string folder_above(const fs::path& path) {
    std::string above = fs::absolute(path).lexically_normal().parent_path().string();
    return above.empty() ? "/" : above;
}

Error failure(const char* doing, const fs::path& path, int number) {
    return os_error(Errc::io, std::string("can't ") + doing + " " + path.string(), number);
}

}  // namespace

uint64_t random_number() {
    uint64_t value = 0;
    std::ifstream source("/dev/urandom", std::ios::binary);
    source.read(reinterpret_cast<char*>(&value), sizeof value);
    CHECK(source.good());  // ids and tokens that can be guessed are worse than an end
    return value;
}

Result<void> check_unused(const std::string& cluster_file, const conf::ClusterSpec& spec) {
    for (const conf::MemberSpec& member : spec.members) {
        if (member.data.empty()) continue;
        const fs::path data = fs::absolute(cluster_file).parent_path() / member.data / "data";
        auto identity = conf::read_text((data / "identity.toml").string());
        if (!identity || identity->find(to_hex(spec.id)) == std::string::npos) continue;
        return error(Errc::conflict,
                     cluster_file + " is of a cluster that exists: " + data.string() + " has its id",
                     "two clusters with one id can't be told apart: give the new one a cluster.toml with "
                     "another [cluster] id");
    }
    return {};
}

FolderMaker::~FolderMaker() {
    for (auto made = made_.rbegin(); made != made_.rend(); ++made)
        made->whole ? remove_tree(made->path) : remove_file(made->path);
}

Result<void> FolderMaker::make_folder(const fs::path& path) {
    io::FileResult made = files_.make_dir(path.string());
    if (made.error == EEXIST) return {};
    if (made.error != 0) return failure("make folder", path, made.error);
    made_.push_back({path});
    if (auto synced = files_.sync_dir(folder_above(path)); synced.error != 0)
        return failure("sync", path, synced.error);
    return {};
}

Result<fs::path> FolderMaker::make_own_folder(const fs::path& above, const char* name) {
    std::error_code fault;
    const bool there = fs::exists(above / name, fault);
    TRY(held, HeldFolder::open(above, name, true));
    if (!there) made_.push_back({above / name});
    held_.push_back(std::move(held));
    return held_.back().path();
}

Result<void> FolderMaker::write(const fs::path& folder, const std::string& name, const std::string& content) {
    std::error_code fault;
    if (!fs::exists(folder / name, fault)) made_.push_back({folder / name});
    return replace_file(folder / name, content);
}

Result<void> make_member_folder(FolderMaker& maker, const fs::path& folder, const conf::MemberSpec& member,
                                const snapshot::Manifest& manifest, Incarnation incarnation) {
    const fs::path own = folder / member.data, whole = own / "data";
    TRY_VOID(maker.make_folder(own));
    conf::NodeSettings settings;
    settings.cluster = "../cluster.toml";
    settings.name = member.name;
    settings.data_dir = "data";
    std::error_code fault;
    if (!fs::exists(own / "raftd.toml", fault))  // settings that somebody made stay as they are
        TRY_VOID(maker.write(own, "raftd.toml", conf::render_node_toml(settings)));
    // Under another name until it is whole, so that a call that was cut short leaves nothing that looks like
    // a member. An empty folder that is there already may be a disk of its own.
    const bool there = fs::exists(whole, fault);
    const fs::path data = there ? whole : own / "data.unfinished";
    if (!there) remove_tree(data);
    if (!there) maker.own_all_of(data);
    snapshot::Identity identity{manifest.cluster_id, manifest.cluster_name, member.id, member.name,
                                incarnation};
    TRY_VOID(snapshot::create(maker.files(), data.string(), manifest, identity));
    wal::Options options;
    options.dir = (data / "wal").string();
    options.cluster_id = manifest.cluster_id;
    options.incarnation = incarnation;
    options.base = snapshot::empty_base(manifest);
    options.salt_seed = random_number();
    TRY_VOID(wal::create_first(maker.files(), options));
    if (there) return {};
    const io::FileResult renamed = maker.files().rename_new(data.string(), whole.string());
    if (renamed.error != 0) return failure("make folder", whole, renamed.error);
    maker.own_all_of(whole);  // not before: what somebody else has put there meanwhile is theirs
    return {};
}

}  // namespace raftd::cli
