// Formats the one-line summary of a cluster. The functions are declared in lib/view/cluster.h.
#include "view/cluster.h"
#include "view/text.h"

namespace raftd::view {
namespace {

std::string join_summary(const std::string& name, const std::string& state, const std::string& details) {
    return name + " is " + state + ": " + details;
}

}  // namespace

std::string format_summary(const ClusterView& view) {
    return join_summary(view.name, to_string(view.state), format_summary_details(view));
}

std::string format_colored_summary(const ClusterView& view, bool color) {
    if (!color || view.state == ClusterState::healthy) return escape_unprintable(format_summary(view));
    const Highlight highlight = view.state == ClusterState::degraded ? Highlight::warning : Highlight::error;
    return join_summary(escape_unprintable(view.name), colorize(to_string(view.state), highlight),
                        escape_unprintable(format_summary_details(view)));
}

}  // namespace raftd::view
