// `raftctl top`: a live view of the cluster: rates, lag, disks; refreshed every second, until `q`.
#include <unistd.h>

#include "cli/cluster/gates.h"
#include "cli/cluster/view.h"
#include "cli/text/deadline.h"
#include "cli/text/flags.h"
#include "cli/text/terminal.h"
#include "view/top.h"

namespace raftd::cli {
namespace {

constexpr Duration kTopInterval = seconds(1), kTopAskTimeout = milliseconds(500), kTopLongest = seconds(3600);

Exit top(const Context& context) {
    auto found = find_cluster(context);
    if (!found) return fail(context, found.error());
    if (context.output != Output::text || terminal_columns() == 0)
        return fail(context, error(Errc::bad_input, "top needs a terminal",
                                   "raftctl status --watch -o jsonl has the numbers, a line a second"));
    const bool color = shows_color(context, STDOUT_FILENO);
    TopRates rates;
    {
        const LiveScreen screen;
        auto since = std::make_unique<Deadline>(kTopLongest);
        do {
            ClusterView view = observe_with_gateways(*found, kTopAskTimeout);
            rates.add(view, since->passed());
            since = std::make_unique<Deadline>(kTopLongest);
            if (!interrupted()) write_out("\x1b[H\x1b[J" + top_text(view, rates, terminal_columns(), color));
        } while (screen.pause_for(kTopInterval) && write_out(""));
    }
    return finish_output(context, interrupted() ? Exit::interrupted : Exit::done);
}

}  // namespace

void add_top(Command& raftctl) {
    raftctl
        .add({.name = "top",
              .group = "diagnostics",
              .summary = "live view: rates, lag, disks; q leaves it",
              .examples = "raftctl top\nraftctl top --cluster demo"})
        .runs(top);
}

}  // namespace raftd::cli
