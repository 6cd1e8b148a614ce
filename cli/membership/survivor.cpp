#include "cli/membership/survivor.h"

#include <algorithm>
#include <filesystem>
#include <map>

#include "base/format.h"
#include "base/layout.h"
#include "base/uuid.h"
#include "cli/cluster/observe.h"
#include "cli/files/owner.h"
#include "cli/local/credentials.h"
#include "cli/local/local_member.h"
#include "conf/address_file.h"
#include "conf/config_index.h"
#include "conf/load.h"
#include "io/asio/tls.h"
#include "snapshot/leveldb_store.h"
#include "view/backup.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

using backup::RestoredCluster;
using backup::RestoreSource;

constexpr Duration kLostClusterQueryTimeout = seconds(2);

/// Returns the original cluster of `source`, with its cluster.toml if that is still in place.
LocatedCluster locate_original_cluster(const RestoreSource& source) {
    LocatedCluster cluster;
    cluster.spec.emplace().id = source.dir.genesis.cluster_id;
    for (const auto& [id, info] : source.config.infos) cluster.endpoints.push_back(info.client);
    if (source.cluster_dir.empty()) return cluster;

    cluster.dir = source.cluster_dir;
    cluster.file = layout::cluster_file(cluster.dir);
    if (auto spec = conf::load_cluster_spec(cluster.file); spec && spec->id == cluster.spec->id) {
        for (const conf::MemberSpec& listed : spec->members) cluster.endpoints.push_back(listed.client);
        cluster.spec = std::move(*spec);
    }
    return cluster;
}

/// Returns the members of the original `cluster` that have data on this machine.
std::vector<LocalMember> scan_survivors(const LocatedCluster& cluster) {
    return cluster.dir.empty() ? std::vector<LocalMember>() : scan_member_dirs(cluster);
}

std::string name_source(const RestoreSource& source) { return source.is_member() ? source.member_name : "the backup"; }

/// Adds a warning to `source` for each responding or local member whose log is more up to date, and for such a backup.
void warn_about_newer_logs(io::Files& files, const LocatedCluster& cluster, const ClusterView& view,
                           RestoreSource& source) {
    std::map<std::string, std::pair<uint64_t, uint64_t>> positions;
    for (const MemberView& member : view.members)
        if (member.status) positions[member.name] = log_position(member);

    for (const LocalMember& local : scan_survivors(cluster)) {
        if (local.spec.id == source.dir.identity.id || positions.contains(local.spec.name)) continue;
        if (const auto other = backup::open_member_source(files, local.data_dir))
            positions[local.spec.name] = {raw(other->last.term), raw(other->last.index)};
    }

    const std::pair own(raw(source.last.term), raw(source.last.index));
    for (const auto& [name, position] : positions)
        if (position > own)
            source.warnings.push_back(fmt::format(
                "{} has a more recent log (term {}, last entry {}), which may have acknowledged records that {} lacks",
                name, position.first, position.second, name_source(source)));

    if (const pb::BackupPoint* newer = view::find_newer_backup(view, own))
        source.warnings.push_back(fmt::format("the continuous backup reaches entry {} (LSN {}), which {} lacks",
                                              newer->index(), newer->lsn(), name_source(source)));
}

/// Copies the certificate, the key and the members' CA in `from` to the directory `to` of the new `cluster`.
void copy_member_keys(const fs::path& from, const fs::path& to, RestoredCluster& cluster) {
    const io::asio::TlsFiles files = io::asio::member_tls_files(from);
    for (const std::string& path : {files.certificate, files.key, files.members_ca})
        if (auto text = conf::read_text_file(path))
            cluster.member_files[to / fs::path(path).filename()] = std::move(*text);
}

/// Gives the keys of the old member in `member_dir` to the local member of `cluster` that takes its peer address. Only
/// there do the other old members accept them.
void inherit_keys(const RestoreSource& source, const std::string& member_dir, RestoredCluster& cluster) {
    // The copies will belong to the owner of the new directory, who must not get another user's key from root.
    if (!can_redirect_to(fs::path(cluster.dir).parent_path(), member_dir)) return;

    const ScopedImpersonation as_owner(member_dir);
    const ClusterId old_cluster = source.dir.genesis.cluster_id;
    const auto settings = conf::load_node_settings(layout::settings_file(member_dir));
    if (!settings || settings->tls.dir.empty()) return;
    const auto keys = io::asio::TlsKeys::load_replaced(settings->tls.dir, old_cluster);
    if (!keys) return;

    const auto old_member = source.config.infos.find((*keys)->principal().member);
    if (old_member == source.config.infos.end()) return;
    const auto heir = std::ranges::find(cluster.spec.members, old_member->second.peer, &conf::MemberSpec::peer);
    if (heir == cluster.spec.members.end() || heir->data.empty()) return;

    // The machines that an earlier recovery gave up can still return, too.
    const fs::path replaced_dir = fs::path(heir->data) / cluster.settings.tls.dir / layout::kReplacedTlsDir;
    copy_member_keys(settings->tls.dir, replaced_dir / to_hex(old_cluster), cluster);
    for (const ClusterId earlier : source.dir.genesis.replaced_clusters)
        copy_member_keys(fs::path(settings->tls.dir) / layout::kReplacedTlsDir / to_hex(earlier),
                         replaced_dir / to_hex(earlier), cluster);
}

std::string describe_effect_on_old_members(const RestoreSource& source, const RestoredCluster& cluster,
                                           bool gets_new_ca) {
    const auto cannot_stop = [](const std::string& reason) {
        return "the new cluster cannot stop the old members, because it has " + reason +
               ". Keep them off, or two clusters will accept appends";
    };
    const auto is_taken_over = [&](const auto& entry) {
        return std::ranges::count(cluster.spec.members, entry.second.peer, &conf::MemberSpec::peer) != 0;
    };

    if (std::ranges::none_of(source.config.infos, is_taken_over)) return cannot_stop("none of their peer addresses");
    if (gets_new_ca && cluster.member_files.empty())
        return cannot_stop("a new CA, and none of its local members gets the address and the key of an old one");
    return "the new cluster takes the original's addresses. Whenever it runs, it permanently stops the original's "
           "members, even if they have newer records";
}

/// Returns the members of `cluster` as far as this machine knows them better than a backup at `config_index`.
std::vector<conf::MemberSpec> find_newer_members(const LocatedCluster& cluster, Index config_index) {
    if (conf::has_config_index(*cluster.spec))
        return Index{cluster.spec->config_index} > config_index ? cluster.spec->members
                                                                : std::vector<conf::MemberSpec>();

    // A file without a base may be stale or unapplied, but its local members have recorded the addresses that they use.
    std::vector<conf::MemberSpec> members;
    for (const ListedMember& listed : locate_listed_members(cluster))
        if (const auto used = listed.refusal ? std::nullopt : conf::read_addresses(listed.member.dir))
            members.push_back({.id = used->id,
                               .name = listed.member.spec.name,
                               .peer = used->peer,
                               .client = used->client,
                               .data = {}});
    return members;
}

/// Updates the members of the backup in `source`, because old members dial only the addresses that they knew last.
void adopt_newer_members(const LocatedCluster& cluster, RestoreSource& source) {
    for (const conf::MemberSpec& newer : find_newer_members(cluster, source.config.index)) {
        if (newer.id == NodeId{}) continue;  // the member may never have joined

        // Nothing on this machine tells an edit that was applied from one that was not.
        if (const snapshot::MemberInfo* saved = source.find_member(newer.name); saved && saved->peer != newer.peer)
            source.warnings.push_back(
                fmt::format("{0} has the peer address {1} in {2}, but {3} in the backup. The recovery assumes that {0} "
                            "has moved; if it has not, correct the file first, or the old members will not stop",
                            newer.name, newer.peer, cluster.dir, saved->peer));

        std::erase_if(source.config.infos, [&](const auto& entry) { return entry.second.name == newer.name; });
        snapshot::MemberInfo& info = source.config.infos[newer.id];
        info.name = newer.name;
        info.peer = newer.peer;
        info.client = newer.client;
    }
}

}  // namespace

void locate_member(const Context& context, const std::string& argument, RestoreSource& source) {
    std::error_code ec;
    // The member's directory is usually the parent of its data directory. A local member with that data directory takes
    // precedence, and so does a member's directory that the user has named.
    source.member_dir = fs::path(source.dir.path).parent_path().string();
    if (const auto cluster = load_cluster_file(context))
        for (const LocalMember& local : scan_member_dirs(*cluster))
            if (fs::equivalent(local.data_dir, source.dir.path, ec)) source.member_dir = local.dir;
    if (fs::exists(layout::settings_file(argument), ec)) source.member_dir = argument;

    source.cluster_dir = fs::path(original_cluster_file(source)).parent_path().string();
}

void locate_survivor(const Context& context, RestoreSource& source) {
    const auto cluster = load_cluster_file(context);
    if (!cluster || cluster->spec->id != source.dir.genesis.cluster_id) return;
    source.cluster_dir = cluster->dir;
    adopt_newer_members(*cluster, source);

    // A member that has lost its data still has its settings and its key, but one that has data is preferred.
    std::vector<LocalMember> candidates = scan_member_dirs(*cluster);
    for (const ListedMember& listed : locate_listed_members(*cluster))
        if (listed.has_dir && !listed.refusal) candidates.push_back(listed.member);
    for (const LocalMember& local : candidates) {
        if (local.is_superseded || source.find_member(local.spec.name) == nullptr) continue;
        source.member_name = local.spec.name;
        source.member_dir = local.dir;
        return;
    }
}

std::string original_cluster_file(const RestoreSource& source) {
    const std::string settings_file = layout::settings_file(source.member_dir);
    const auto settings = conf::load_node_settings(settings_file);
    return conf::resolve_relative_to_file(settings_file, settings ? settings->cluster : layout::kClusterFileFromMember);
}

Result<void> check_cluster_is_lost(const Context& context, io::Files& files, RestoreSource& source) {
    const LocatedCluster cluster = locate_original_cluster(source);
    (void)load_credentials(context, cluster.dir);  // the warning below reports the effect of a failure
    const ClusterView view = observe(cluster, std::min(context.timeout, kLostClusterQueryTimeout));

    if (view.leader != nullptr && view.count_voters(&MemberView::is_connected).has_quorum())
        return error(Errc::conflict, "the original cluster is still available: " + format_summary(view),
                     source.is_member()
                         ? fmt::format("restart this member with raftctl start {}, or back up the cluster with raftctl "
                                       "snapshot save FILE",
                                       shell_quote(source.member_name))
                         : "to create a copy next to it, use raftctl snapshot restore BACKUP DIR");

    // A member that knows its successor is only being copied, and that successor must keep running.
    const bool is_replaced = source.is_member() && !snapshot::check_not_replaced(files, source.dir.path);
    if (!is_replaced && std::ranges::any_of(view.members, &MemberView::is_denied))
        source.warnings.push_back(
            "cannot check that the original cluster is lost, because a member at one of its addresses refuses this "
            "command's certificate; if that member belongs to an earlier recovery, stop all members of that recovery");

    warn_about_newer_logs(files, cluster, view, source);
    return {};
}

void prepare_for_old_members(RestoreSource& source, RestoredCluster& cluster) {
    const bool gets_new_ca = !cluster.settings.tls.dir.empty() && cluster.settings.tls.members.empty();
    if (gets_new_ca) {
        if (!source.member_dir.empty()) inherit_keys(source, source.member_dir, cluster);
        for (const LocalMember& local : scan_survivors(locate_original_cluster(source)))
            inherit_keys(source, local.dir, cluster);
    }

    // A sole member has no others that could return, but a backup may predate them.
    if (source.is_member() && source.config.infos.size() < 2) return;

    source.warnings.push_back(describe_effect_on_old_members(source, cluster, gets_new_ca) +
                              ". For a rehearsal, use raftctl snapshot restore instead, which never stops a member");
}

std::optional<uint64_t> known_commit_index(const RestoreSource& source) {
    if (!source.is_member()) return raw(source.last.index);  // a backup has only committed entries

    std::optional<uint64_t> committed;
    if (const auto& latest = source.dir.current.snapshot) committed = raw(latest->at.index);

    auto store = snapshot::LevelDbFactory(source.dir.path + "/state").open_existing();
    if (!store) return committed;
    auto mark = (*store)->marker();
    return mark && *mark ? std::max(committed, std::optional(raw((*mark)->applied.index))) : committed;
}

Json survivor_to_json(const RestoreSource& source) {
    return Json::object()
        .add("name", null_if_empty(source.dir.identity.name))
        .add("cluster", source.dir.genesis.cluster_name)
        .add("cluster_id", to_hex(source.dir.genesis.cluster_id))
        .add("term", raw(source.last.term))
        .add("last_index", raw(source.last.index))
        .add("first_lsn", raw(source.first_lsn))
        .add("last_lsn", raw(source.last.lsn_next) - 1)
        .add("commit_index", known_commit_index(source));
}

std::string format_survivor(const RestoreSource& source) {
    const uint64_t first = raw(source.first_lsn), next = raw(source.last.lsn_next);
    const std::string line = fmt::format(
        "{} of {}: term {}, last entry {}, {}", name_source(source), source.dir.genesis.cluster_name, source.last.term,
        source.last.index, view::format_log_range(first, raw(source.gapless_lsn), next, source.has_earlier_records));
    const auto committed = known_commit_index(source);
    if (!committed) return line + ", commit index unknown\n";
    return fmt::format("{}, committed at least up to entry {}\n", line, *committed);
}

}  // namespace raftd::cli
