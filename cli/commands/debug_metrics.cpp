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

/// A member that is down is reported as `raftd_up` 0 and does not fail the command. Otherwise, a collector
/// that keeps the last successful output would show the member as up forever.
Result<Report> debug_metrics(const Context& context, const DebugMetricsOptions& options) {
    if (context.is_json())
        return error(Errc::bad_input, "metrics are available only in the Prometheus text format",
                     "raftctl status -o json reports most of the same values");

    TRY(cluster, find_cluster(context));
    const ClusterView view = observe_with_gateways(cluster, std::min(context.timeout, kMetricsQueryTimeout));
    if (is_interrupted()) return interrupted_error();
    TRY_VOID(check_status_allowed());

    if (view.members.empty())
        return error(Errc::unreachable, "no endpoint responded, and there is no cluster.toml to list the members",
                     "raftctl --cluster PATH debug metrics");
    if (!options.node.empty() && std::ranges::count(view.members, options.node, &MemberView::name) == 0)
        return unknown_member_error(view, options.node);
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
