// `raftctl debug metrics` prints the members' metrics in the Prometheus text format.
#include <algorithm>

#include "cli/cluster/gateways.h"
#include "cli/cluster/observe.h"
#include "cli/framework/flags.h"
#include "view/metrics.h"

namespace raftd::cli {
namespace {

struct DebugMetricsOptions {
    std::string node;  // empty means all members
};

constexpr Duration kMetricsQueryTimeout = seconds(2);

/// Marks the local members that a recovery has replaced, which the view shows only while the new cluster is reachable.
void mark_replaced_members(ClusterView& view, const LocatedCluster& cluster) {
    if (!cluster.spec) return;
    for (MemberView& member : view.members) {
        const auto local = member.status ? std::nullopt : find_local_member(cluster, member.name);
        if (local && find_replacement(*local)) member.is_wrong_cluster = true;
    }
}

/// A member that is down is reported as `raftd_up` 0 and does not fail the command. Otherwise, a collector
/// that keeps the last successful output would show the member as up forever.
Result<Report> debug_metrics(const Context& context, const DebugMetricsOptions& options) {
    if (context.is_json())
        return error(Errc::bad_input, "metrics are available only in the Prometheus text format",
                     "raftctl status -o json reports most of the same values");

    TRY(cluster, find_cluster(context));
    ClusterView view = observe_with_gateways(cluster, std::min(context.timeout, kMetricsQueryTimeout));
    if (is_interrupted()) return interrupted_error();
    TRY_VOID(check_status_allowed());

    if (view.members.empty())
        return error(Errc::unreachable, "no endpoint responded, and there is no cluster.toml to list the members",
                     "raftctl --cluster PATH debug metrics");
    if (!options.node.empty() && std::ranges::count(view.members, options.node, &MemberView::name) == 0)
        return unknown_member_error(view, options.node);

    mark_replaced_members(view, cluster);
    return Report().data(format_prometheus(collect_metrics(view, options.node)));
}

}  // namespace

void add_debug_metrics(Command& debug) {
    Command& command =
        debug.add_subcommand({.name = "metrics",
                              .summary = "print the members' metrics in Prometheus format",
                              .examples = "raftctl debug metrics\nraftctl debug metrics n1 --cluster demo"});
    command.add_string("MEMBER", command.set_handler(debug_metrics).node,
                       "member name; for the others, print only their availability; default: all");
}

}  // namespace raftd::cli
