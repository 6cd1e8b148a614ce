// `raftctl debug metrics`: what the members count and measure, as Prometheus reads it.
#include <algorithm>

#include "cli/cluster/gates.h"
#include "cli/cluster/view.h"
#include "cli/text/flags.h"
#include "view/metrics.h"

namespace raftd::cli {
namespace {

struct DebugMetricsOptions {
    std::string node;  // empty: all
};

constexpr Duration kMetricsAskTimeout = seconds(2);

/// A member that is down is a result (`raftd_up` 0) and no failure: a job that keeps the last good output
/// would show it as up for ever.
Exit debug_metrics(const Context& context, const DebugMetricsOptions& options) {
    if (context.output != Output::text)
        return fail(context, error(Errc::bad_input, "metrics have their own text format",
                                   "raftctl status -o json has most of the numbers"));
    auto found = find_cluster(context);
    if (!found) return fail(context, found.error());
    const ClusterView view = observe_with_gateways(*found, std::min(context.timeout, kMetricsAskTimeout));
    if (interrupted()) return Exit::interrupted;
    if (view.members.empty())
        return fail(context,
                    error(Errc::unreachable, "no endpoint answered, and no cluster.toml names the members",
                          "raftctl --cluster PATH debug metrics"),
                    view.tried);
    const auto named = [&](const MemberView& member) { return member.name == options.node; };
    if (!options.node.empty() && std::none_of(view.members.begin(), view.members.end(), named))
        return fail(context, unknown_member(view, options.node));
    write_out(exposition_of(metrics_of(view, options.node)));
    return finish_output(context, Exit::done);
}

}  // namespace

void add_debug_metrics(Command& debug) {
    Command& command =
        debug.add({.name = "metrics",
                   .summary = "print the members' metrics, for Prometheus",
                   .examples = "raftctl debug metrics\nraftctl debug metrics n1 --cluster demo"});
    command.text("NODE", command.runs(debug_metrics).node, "only of this member; default: all");
}

}  // namespace raftd::cli
