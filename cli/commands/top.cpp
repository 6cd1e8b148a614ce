// `raftctl top`: shows a live view of rates, lag and disk usage, refreshed every second until the user
// presses `q`.
#include <unistd.h>

#include "cli/cluster/gateways.h"
#include "cli/cluster/observe.h"
#include "cli/framework/deadline.h"
#include "cli/framework/flags.h"
#include "cli/framework/terminal.h"
#include "view/top.h"

namespace raftd::cli {
namespace {

constexpr Duration kTopInterval = seconds(1), kTopQueryTimeout = milliseconds(500), kTopTimerMax = seconds(3600);

Result<ExitCode> run_top(const Context& context) {
    TRY(cluster, find_cluster(context));
    if (context.output != Output::text || terminal_columns() == 0)
        return error(Errc::bad_input, "top requires a terminal",
                     "use raftctl status --watch -o jsonl to print the status once per second");

    const bool color = is_color_enabled(context, STDOUT_FILENO);
    RateHistory rates;
    {
        const AlternateScreen screen;
        // The timer only measures the time between two samples.
        auto timer = std::make_unique<Deadline>(kTopTimerMax);
        do {
            ClusterView view = observe_with_gateways(cluster, kTopQueryTimeout);
            TRY_VOID(check_status_allowed());
            rates.sample(view, timer->elapsed());
            timer = std::make_unique<Deadline>(kTopTimerMax);
            if (is_interrupted()) break;

            const std::string text = format_top(view, rates, terminal_columns(), color);
            write_terminal_control("\x1b[H\x1b[J");  // moves the cursor to the top and clears the screen
            write_stdout(text, Colors::kept);
        } while (screen.sleep_until_quit(kTopInterval) && write_stdout(""));
    }
    return finish_output(is_interrupted() ? ExitCode::interrupted : ExitCode::success);
}

}  // namespace

void add_top(Command& raftctl) {
    raftctl
        .add_subcommand({.name = "top",
                         .group = "diagnostics",
                         .summary = "show live rates, lag and disk usage; press q to quit",
                         .examples = "raftctl top\nraftctl top --cluster demo"})
        .set_handler(run_top);
}

}  // namespace raftd::cli
