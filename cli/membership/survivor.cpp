#include "cli/membership/survivor.h"

#include <algorithm>
#include <map>

#include "base/format.h"
#include "base/uuid.h"
#include "cli/cluster/observe.h"
#include "cli/local/credentials.h"
#include "cli/local/local_member.h"
#include "conf/load.h"
#include "snapshot/leveldb_store.h"

namespace raftd::cli {
namespace {

constexpr Duration kLostClusterQueryTimeout = seconds(2);

/// Returns the original cluster of a stopped member, with its cluster.toml if that is still in place.
LocatedCluster locate_original_cluster(const backup::RestoreSource& member) {
    LocatedCluster cluster;
    cluster.spec.emplace().id = member.dir.identity.cluster_id;
    for (const auto& [id, info] : member.config.infos) cluster.endpoints.push_back(info.client);
    cluster.dir = member.cluster_dir;
    cluster.file = cluster.dir + "/cluster.toml";
    if (auto spec = conf::load_cluster_spec(cluster.file); spec && spec->id == member.dir.identity.cluster_id) {
        for (const conf::MemberSpec& listed : spec->members) cluster.endpoints.push_back(listed.client);
        cluster.spec = std::move(*spec);
    }
    return cluster;
}

/// Adds a warning to `source` for each responding or local member whose log is more up to date.
void warn_about_newer_logs(io::Files& files, const LocatedCluster& cluster, const ClusterView& view,
                           backup::RestoreSource& source) {
    std::map<std::string, std::pair<uint64_t, uint64_t>> positions;
    for (const MemberView& member : view.members)
        if (member.status) positions[member.name] = log_position(member);
    for (const LocalMember& local : scan_member_dirs(cluster)) {
        if (local.spec.id == source.dir.identity.id || positions.contains(local.spec.name)) continue;
        if (const auto other = backup::open_member_source(files, local.data_dir))
            positions[local.spec.name] = {raw(other->last.term), raw(other->last.index)};
    }
    for (const auto& [name, position] : positions)
        if (position > std::pair(raw(source.last.term), raw(source.last.index)))
            source.warnings.push_back(fmt::format(
                "{} has a more recent log (term {}, last entry {}), which may have acknowledged records that {} lacks",
                name, position.first, position.second, source.dir.identity.name));
}

}  // namespace

Result<void> check_cluster_is_lost(const Context& context, io::Files& files, backup::RestoreSource& member) {
    const LocatedCluster cluster = locate_original_cluster(member);
    // Without credentials, members that require TLS do not respond, and this check cannot detect a live
    // cluster.
    (void)load_credentials(context, cluster.dir);
    const ClusterView view = observe(cluster, std::min(context.timeout, kLostClusterQueryTimeout));
    if (view.leader == nullptr || !view.count_voters(&MemberView::is_connected).has_quorum()) {
        warn_about_newer_logs(files, cluster, view, member);
        return {};
    }
    return error(Errc::conflict, "the original cluster is still available: " + format_summary(view),
                 fmt::format("restart this member with raftctl start {}, or back up the cluster with raftctl "
                             "snapshot save FILE",
                             shell_quote(member.dir.identity.name)));
}

std::optional<uint64_t> known_commit_index(const backup::RestoreSource& member) {
    std::optional<uint64_t> committed;
    if (const auto& latest = member.dir.current.snapshot) committed = raw(latest->at.index);
    auto store = snapshot::LevelDbFactory(member.dir.path + "/state").open_existing();
    if (!store) return committed;
    auto mark = (*store)->marker();
    return mark && *mark ? std::max(committed, std::optional(raw((*mark)->applied.index))) : committed;
}

Json survivor_to_json(const backup::RestoreSource& member) {
    return Json::object()
        .add("name", member.dir.identity.name)
        .add("cluster", member.dir.identity.cluster_name)
        .add("cluster_id", to_hex(member.dir.identity.cluster_id))
        .add("term", raw(member.last.term))
        .add("last_index", raw(member.last.index))
        .add("first_lsn", raw(member.first_lsn))
        .add("last_lsn", raw(member.last.lsn_next) - 1)
        .add("commit_index", known_commit_index(member));
}

std::string format_survivor(const backup::RestoreSource& member) {
    const uint64_t first = raw(member.first_lsn), next = raw(member.last.lsn_next);
    const std::string line =
        fmt::format("{} of {}: term {}, last entry {}, {}", member.dir.identity.name, member.dir.identity.cluster_name,
                    member.last.term, member.last.index, view::format_log_range(first, raw(member.gapless_lsn), next));
    const auto committed = known_commit_index(member);
    if (!committed) return line + ", commit index unknown\n";
    return fmt::format("{}, committed at least up to entry {}\n", line, *committed);
}

}  // namespace raftd::cli
