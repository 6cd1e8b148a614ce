#include "cli/run/volume.h"

#include <unistd.h>

#include <algorithm>
#include <filesystem>

#include "base/features.h"
#include "base/format.h"
#include "base/layout.h"
#include "base/uuid.h"
#include "cli/files/directory_builder.h"
#include "cli/files/files.h"
#include "cli/files/staging_dir.h"
#include "cli/local/supervision.h"
#include "cli/local/survey.h"
#include "cli/membership/member_edit.h"
#include "conf/load.h"
#include "conf/units.h"
#include "daemon/bootstrap/bootstrap.h"
#include "snapshot/datadir/identity.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

constexpr const char* kOldVolumeHint =
    "keep a copy of this volume, which may have records that the new cluster lacks, and then use a blank one";

/// Returns false only if `path` definitely does not exist.
bool may_exist(const fs::path& path) {
    std::error_code ec;
    return fs::exists(path, ec) || ec;
}

bool is_user_file(const std::string& path) { return may_exist(path) && !is_generated(path); }

/// Skips an unchanged file, so that a member can start on a full disk.
Result<void> write_if_changed(const std::string& path, const std::string& text) {
    const auto current = conf::read_text_file(path);
    return current && *current == text ? Result<void>() : replace_file(path, text);
}

}  // namespace

Result<ClusterDirLock> lock_member_dir(const LocalMember& member) {
    // is_supervised() holds the lock for a moment.
    auto lock = ClusterDirLock::acquire(member.dir, milliseconds(500));
    if (lock || lock.error().code != Errc::conflict) return lock;
    return error(Errc::conflict, "another raftctl run is using " + member.dir, "give each member its own volume");
}

Volume::Volume(std::string dir, RunSettings settings)
    : dir_(std::move(dir)),
      settings_(std::move(settings)),
      member_{settings_.self, dir_ + "/" + settings_.self.name, settings_.node.data_dir} {}

std::optional<ClusterId> Volume::pinned_cluster_id() const {
    if (settings_.cluster_id) return settings_.cluster_id;
    // If only the data directory was lost, the volume still knows that its cluster exists.
    const auto spec = conf::load_cluster_spec(layout::cluster_file(dir_));
    return spec ? std::optional(spec->id) : std::nullopt;
}

Result<void> Volume::open() {
    const ScopedImpersonation as_owner(dir_);
    const std::string writable = may_exist(dir_) ? dir_ : parent_dir(dir_);
    if (const auto checked = check_writable_dir(writable); !checked)
        return wrap_error(checked.error(), checked.error().code, checked.error().message,
                          fmt::format("mount a volume at {} to which user {} can write", writable, ::geteuid()));

    DirectoryBuilder builder;  // removes the new directories if the volume is refused
    TRY_VOID(builder.create_dir(dir_));
    TRY(cluster_lock, ClusterDirLock::acquire(dir_, seconds(10)));
    TRY(held_dir, hold_directory(dir_));
    held_dir_ = std::move(held_dir);

    TRY_VOID(check_other_members());
    TRY_VOID(builder.create_dir(member_.dir));
    TRY(lock, lock_member_dir(member_));
    lock_.emplace(std::move(lock));

    if (is_member_running(member_))
        return error(Errc::conflict, member_.spec.name + " is already running", "raftctl stop");

    // An interrupted recovery is finished first, because it decides which data directory the volume has.
    TRY_VOID(finish_recovery());
    TRY_VOID(read_identity());
    TRY_VOID(identity_ ? check_identity() : check_blank());
    TRY_VOID(check_recovered());
    TRY_VOID(save_user_files());

    builder.commit();
    TRY_VOID(write_if_changed(member_.config_file(), settings_.node_toml));
    TRY_VOID(write_if_changed(layout::gateway_settings_file(member_.dir), settings_.gateway_toml));
    return set_symlink(dir_ + "/tls", settings_.node.tls.dir);
}

Result<void> Volume::check_other_members() const {
    std::error_code ec;
    for (const auto& entry : fs::directory_iterator(dir_, ec)) {
        const std::string name = entry.path().filename();
        if (name != member_.spec.name && fs::exists(entry.path() / layout::kSettingsFile, ec))
            return error(Errc::conflict, fmt::format("{} belongs to member {}, not {}", dir_, name, member_.spec.name),
                         "give each member its own volume and a fixed host name, or set RAFTD_NAME=" + name);
    }
    return {};
}

Result<void> Volume::read_identity() {
    TRY(is_blank, daemon::is_blank_volume(files_, member_.dir));
    if (is_blank) return {};

    // A blank volume gets its data directory through a rename, which cannot replace a mount point.
    if (is_vacant_dir(member_.data_dir))
        return error(Errc::bad_input, member_.data_dir + " has no member's data, but is not empty",
                     fmt::format("if it is a new disk, mount it at {} instead; otherwise move the directory away",
                                 parent_dir(dir_)));

    TRY(text, conf::read_text_file(layout::identity_file(member_.data_dir)));
    TRY(identity, snapshot::parse_identity(text));
    identity_ = std::move(identity);
    return {};
}

Result<void> Volume::check_blank() const {
    const std::optional<ClusterId> pinned = pinned_cluster_id();
    if (is_user_file(layout::cluster_file(dir_)) || is_user_file(member_.config_file()))
        return error(Errc::conflict, fmt::format("{} describes a cluster, but {} is empty", dir_, member_.data_dir),
                     "correct RAFTD_NAME or restore the data; to replace the member, delete " + dir_);
    if (pinned && settings_.initial_members.empty())
        return error(Errc::conflict, fmt::format("{} has no data of cluster {}", dir_, to_hex(*pinned)),
                     "restore a backup; to start an empty cluster instead, unset RAFTD_CLUSTER_ID and delete " + dir_);
    if (settings_.survivor && settings_.initial_members.empty())
        return error(
            Errc::conflict,
            fmt::format("RAFTD_RECOVER names {}, but {} has no data to recover", settings_.survivor->name, dir_),
            "mount that member's volume, or set RAFTD_INITIAL_MEMBERS to join its cluster");
    return {};
}

/// Fails if the volume's data does not fit the settings: the member's name, the cluster's ID or the member's addresses.
Result<void> Volume::check_identity() const {
    TRY_VOID(snapshot::check_owner(*identity_, member_.data_dir, std::nullopt, member_.spec.name));

    const bool awaits_recovery = settings_.recover_from == identity_->cluster_id;
    if (settings_.cluster_id && *settings_.cluster_id != identity_->cluster_id && !awaits_recovery)
        return error(
            Errc::conflict,
            fmt::format("{} belongs to cluster {}, but RAFTD_CLUSTER_ID is {}", dir_, to_hex(identity_->cluster_id),
                        to_hex(*settings_.cluster_id)),
            fmt::format(
                "if RAFTD_CLUSTER_ID names a recovered or restored cluster, {}; otherwise check the ID and the mount",
                kOldVolumeHint));

    // A quorum of such volumes would continue the old cluster next to the recovered one.
    if (settings_.abandoned == identity_->cluster_id)
        return error(Errc::conflict,
                     fmt::format("{} belongs to cluster {}, which RAFTD_RECOVER replaces with the data of {}", dir_,
                                 to_hex(identity_->cluster_id), settings_.survivor->name),
                     fmt::format("{}; to keep the old cluster instead, follow \"Undo a recovery\" in containers.md",
                                 kOldVolumeHint));

    // The settings must not move a member that the volume's cluster.toml lists.
    const auto spec = conf::load_cluster_spec(layout::cluster_file(dir_));
    const conf::MemberSpec* listed = spec ? conf::find_member(*spec, member_.spec.name) : nullptr;
    if (listed == nullptr) return {};
    if (conf::is_same_address(listed->peer, member_.spec.peer) &&
        conf::is_same_address(listed->client, member_.spec.client))
        return {};
    return error(Errc::conflict,
                 fmt::format("{} is a member at {} and {}, but the settings put it at {} and {}", listed->name,
                             listed->peer, listed->client, member_.spec.peer, member_.spec.client),
                 "correct RAFTD_INITIAL_MEMBERS, RAFTD_DOMAIN or RAFTD_ADDRESS; to move a cluster, restore a backup "
                 "with a --config that has the new addresses");
}

/// Fails if RAFTD_RECOVER is set and the volume belongs to neither the old cluster nor one that the survivor has
/// founded alone. Such a cluster would accept appends next to the recovered one.
Result<void> Volume::check_recovered() {
    if (!identity_ || !settings_.survivor || identity_->cluster_id == settings_.recover_from) return {};

    TRY(data, snapshot::inspect_data_dir(files_, member_.data_dir));
    const snapshot::Genesis& genesis = data.genesis;
    const bool is_from_survivor = genesis.members.size() == 1 && genesis.members[0].name == settings_.survivor->name;
    const ClusterId old_id = settings_.recover_from ? *settings_.recover_from : *settings_.abandoned;
    if (is_from_survivor && genesis.replaces(old_id)) return {};
    return error(Errc::conflict,
                 fmt::format("{} belongs to cluster {}, which is neither the cluster that RAFTD_RECOVER names nor its "
                             "recovery by {}",
                             dir_, to_hex(identity_->cluster_id), settings_.survivor->name),
                 fmt::format("check RAFTD_RECOVER; if it is correct, {}", kOldVolumeHint));
}

/// Takes over a directory that another command has created, such as a restored cluster.
Result<void> Volume::save_user_files() {
    const auto previous = conf::load_node_settings(member_.config_file());
    const bool requires_tls = previous && !previous->tls.dir.empty();
    if (is_user_file(member_.config_file()) && requires_tls && settings_.node.tls.dir.empty())
        return error(Errc::bad_input, member_.config_file() + " requires TLS, but RAFTD_TLS_DIR is not set",
                     "set RAFTD_TLS_DIR, or remove `dir` from the [tls] section of that file");

    for (const std::string& path :
         {layout::cluster_file(dir_), member_.config_file(), layout::gateway_settings_file(member_.dir)}) {
        if (!is_user_file(path)) continue;
        if (settings_.initial_members.empty())
            return error(Errc::conflict, fmt::format("{} exists, but {}/cluster.toml does not list it", path, dir_),
                         "restore cluster.toml, or remove that file");

        TRY(text, conf::read_text_file(path));
        TRY_VOID(replace_file(saved_files_.emplace_back(path + ".original"), text));
    }
    return {};
}

Result<void> Volume::create_single_member() {
    conf::MemberSpec self = member_.spec;
    self.id = NodeId{1};
    const Incarnation incarnation{random_number(), random_number()};

    snapshot::Genesis genesis;
    genesis.cluster_id = {random_number(), random_number()};
    genesis.cluster_name = settings_.cluster_name;
    genesis.feature_level = feature_level_max();
    genesis.retention = settings_.initial_retention;
    genesis.members.push_back({self.id, self.name, self.peer, self.client, incarnation});

    DirectoryBuilder builder;
    TRY_VOID(create_member_dir(builder, dir_, self, genesis, incarnation));
    builder.commit();
    return {};
}

Result<void> Volume::rename_durably(const std::string& from, const std::string& to) {
    if (const int err = files_.rename(from, to).error) return file_error("rename", from, err);
    if (const int err = files_.sync_dir(member_.dir).error) return file_error("sync", member_.dir, err);
    return {};
}

Result<std::string> Volume::install_recovery() {
    const std::string old_dir = member_.data_dir + ".before-recovery-" + to_hex(identity_->cluster_id);
    // Durable: the recovery has taken effect, because open() finishes it before it looks at the data directory.
    TRY_VOID(rename_durably(member_.data_dir, old_dir));
    TRY_VOID(finish_recovery());
    return old_dir;
}

Result<std::string> Volume::write_restore_config() {
    const ClusterId id = settings_.cluster_id.value_or(ClusterId{random_number(), random_number()});
    conf::ClusterSpec spec{identity_ ? identity_->cluster_name : settings_.cluster_name, id, 0, {member_.spec}};
    spec.members.front().id = NodeId{1};
    TRY_VOID(replace_file(restore_config(), conf::render_cluster_toml(spec)));
    return restore_config();
}

Result<void> Volume::install_restore() {
    TRY_VOID(rename_durably(recovered_data_dir(), member_.data_dir));  // also replaces an empty directory
    return finish_recovery();
}

/// Installs a complete restore, or a recovery that has moved the old data directory aside. Discards any other.
Result<void> Volume::finish_recovery() {
    (void)remove_file(restore_config());
    const std::string recovered = recovered_data_dir();
    if (may_exist(recovered) && !may_exist(member_.data_dir)) TRY_VOID(rename_durably(recovered, member_.data_dir));

    // The rename ensures that an interrupted removal never leaves a part of a data directory at `recovered`.
    const std::string staging = staging_dir_path(recovery_dir());
    (void)remove_tree(staging);  // what remains only wastes space, unless it makes the rename fail
    if (may_exist(recovery_dir())) TRY_VOID(rename_durably(recovery_dir(), staging));
    (void)remove_tree(staging);
    return {};
}

Result<void> Volume::finish() {
    TRY_VOID(read_identity());
    member_.spec.id = identity_->id;

    const Result<snapshot::DataDir> data = snapshot::inspect_data_dir(files_, member_.data_dir);
    if (data) {  // The daemon reports a corrupt directory.
        const snapshot::Genesis& genesis = data->genesis;
        const bool is_sole_founder = genesis.members.size() == 1 && genesis.members.front().id == identity_->id;
        if (is_sole_founder && !genesis.replaced_clusters.empty()) own_recovery_ = genesis;
        has_met_peer_ = !data->boots.peers.empty();
    }

    auto spec = conf::load_cluster_spec(layout::cluster_file(dir_));
    if (spec && spec->id == identity_->cluster_id) return write_cluster_file(std::move(*spec));
    if (!data) return data.error();

    // These members serve as endpoints until the local member reports the current ones.
    conf::ClusterSpec initial{identity_->cluster_name, identity_->cluster_id, 0, {}};
    for (const snapshot::GenesisMember& founder : data->genesis.members)
        initial.members.push_back(
            {founder.id, founder.name, founder.peer, founder.client, founder.learner, founder.priority, {}});
    return write_cluster_file(std::move(initial));
}

Result<void> Volume::mark_replaced(ClusterId successor) {
    return snapshot::mark_replaced(files_, member_.data_dir, successor);
}

Result<void> Volume::record_members(const pb::Status& status) {
    // A joiner replays configurations from before its admission.
    if (status.config_joint() || std::ranges::count(status.members(), status.node_id(), &pb::MemberInfo::id) == 0)
        return {};

    conf::ClusterSpec spec{identity_->cluster_name, identity_->cluster_id, status.config_index(), {}};
    for (const pb::MemberInfo& member : status.members()) spec.members.push_back(to_member_spec(member));
    return write_cluster_file(std::move(spec));
}

/// Writes `spec` with the local member's current entry, and without the predecessors of any member.
Result<void> Volume::write_cluster_file(conf::ClusterSpec spec) {
    conf::MemberSpec self = member_.spec;
    const auto listed = std::ranges::find(spec.members, self.id, &conf::MemberSpec::id);
    self.learner = listed != spec.members.end() ? listed->learner : true;
    self.priority = listed != spec.members.end() ? listed->priority : uint8_t{0};

    // A name or an address may appear only once. The local member comes first, and among the others the highest ID,
    // which is the successor's.
    std::vector<conf::MemberSpec> members{self};
    std::ranges::sort(spec.members, std::greater(), &conf::MemberSpec::id);
    for (const conf::MemberSpec& other : spec.members)
        if (std::ranges::none_of(members, [&](const conf::MemberSpec& kept) {
                return kept.name == other.name || conf::is_same_address(kept.peer, other.peer) ||
                       conf::is_same_address(kept.client, other.client);
            }))
            members.push_back(other);

    // A valid file needs a voter.
    if (std::ranges::all_of(members, &conf::MemberSpec::learner)) members.front().learner = false;
    std::ranges::sort(members, {}, &conf::MemberSpec::id);
    spec.members = std::move(members);

    const std::string path = layout::cluster_file(dir_);
    const std::string text = std::string(kGeneratedHeader) + conf::render_cluster_toml(spec);

    // An outdated file is harmless, whereas an invalid one would fail the probes and every other command.
    std::vector<conf::Problem> problems;
    conf::parse_cluster_spec(text, path, problems);
    if (!problems.empty()) return error(Errc::bad_input, "cannot update " + path + ": " + problems.front().message);
    return write_if_changed(path, text);
}

}  // namespace raftd::cli
