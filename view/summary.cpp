// Formats the one-line summary of a cluster. The functions are declared in view/cluster.h.
#include "view/cluster.h"
#include "view/text.h"

namespace raftd::view {
namespace {

std::string format_summary(const std::string& name, const std::string& state, const std::string& details) {
    return name + " is " + state + ": " + details;
}

}  // namespace

std::string closing_sentence(const ClusterView& view) {
    return format_summary(view.name, text_of(view.state), summary_details(view));
}

std::string closing_line(const ClusterView& view, bool color) {
    if (!color || view.state == ClusterState::healthy) return printable(closing_sentence(view));
    const Tone tone = view.state == ClusterState::degraded ? Tone::look : Tone::bad;
    return format_summary(printable(view.name), toned(text_of(view.state), tone),
                          printable(summary_details(view)));
}

}  // namespace raftd::view
