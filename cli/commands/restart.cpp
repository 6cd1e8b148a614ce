// `raftctl restart`: stops and starts this machine's members.
#include <optional>

#include "cli/cluster/before_start.h"
#include "cli/cluster/consent.h"
#include "cli/cluster/gates.h"
#include "cli/cluster/stop_members.h"
#include "cli/cluster/view.h"
#include "cli/text/deadline.h"
#include "cli/text/flags.h"
#include "conf/http_address.h"

namespace raftd::cli {
namespace {

struct RestartOptions {
    std::vector<std::string> nodes;
    bool rolling = false;  // one at a time; wait until the cluster is healthy before the next
};

constexpr Duration kRestartAskTimeout = milliseconds(500), kRestartInterval = milliseconds(20);

/// Of the members that were stopped, or of all that are named.
Exit start_again(const Context& context, const std::vector<LocalMember>& members) {
    std::vector<std::string> words{"start"};
    for (const LocalMember& member : members) words.push_back(member.spec.name);
    return context.raftctl->run(context, words);
}

Exit stop_and_start(const Context& context, const std::vector<LocalMember>& members) {
    auto stopped = stop_members(context, members);
    if (stopped) stopped = stop_gates(context, members);  // perhaps there is a newer program, too
    if (!stopped) {
        Error why = stopped.error();
        std::string names;
        for (const LocalMember& member : members) names += (names.empty() ? "" : " ") + member.spec.name;
        if (why.hint.empty()) why.hint = "raftctl start";
        if (why.reason == Reason::stop_timeout)
            why.hint = "raftctl stop --kill " + names + " && raftctl start " + names;
        const Exit exit = fail(context, why);
        return interrupted() ? Exit::interrupted : exit;
    }
    return start_again(context, members);
}

Result<std::vector<LocalMember>> make_sure(const Context& context, const LocatedCluster& found,
                                           const RestartOptions& options) {
    TRY_VOID(check_meant(context, found, Meant::folder));
    TRY_VOID(check_folders(found, options.nodes));
    TRY(members, local_members(found, options.nodes));
    TRY_VOID(check_visible(members));
    std::vector<pid_t> running;
    for (const LocalMember& member : members)
        if (const pid_t process = running_process(member); process > 0) running.push_back(process);
    TRY_VOID(ready_to_start(members, running));
    return members;
}

/// Waits until the other voters can commit appends without `member`. A healthy cluster is not enough, because
/// the member that was restarted before may still be catching up.
Result<void> wait_until_dispensable(const Context& context, const LocatedCluster& found,
                                    const LocalMember& member) {
    for (const Deadline deadline(context.timeout);;) {
        const std::string obstacle =
            restart_obstacle(observe(found, kRestartAskTimeout), raw(member.spec.id), true);
        if (obstacle.empty()) return {};
        if (deadline.over() || !pause_for(kRestartInterval))
            return error(Errc::degraded,
                         "not restarting " + member.spec.name + " because appends would stop: " + obstacle,
                         "raftctl status shows the progress; run the same command again when all voters have "
                         "caught up");
    }
}

/// One document for all of them: what is printed of each is shown only if it is an error.
Exit restart_one(const Context& context, const LocatedCluster& found, const LocalMember& member) {
    const ClusterView before = observe(found, kRestartAskTimeout);
    if (before.state != ClusterState::healthy) {
        const NextStep step = choose_next_step(before, found);
        return fail(context, error(Errc::degraded,
                                   "not restarting " + member.spec.name + ": " + closing_sentence(before),
                                   before.up() == 0        ? "raftctl restart"
                                   : step.is_start_command ? step.hint + " && raftctl wait healthy"
                                                           : step.hint));
    }
    if (auto ready = wait_until_dispensable(context, found, member); !ready)
        return interrupted() ? Exit::interrupted : fail(context, ready.error());
    const bool had_gateway = conf::has_gateway(member.spec) && running_process(gate_beside(member)) != 0;
    std::string said;
    Exit exit = Exit::done;
    {
        std::optional<PrintedText> hidden;
        if (context.output != Output::text) hidden.emplace();
        exit = stop_and_start(context, {member});
        if (hidden && exit != Exit::done) said = hidden->text();
    }
    write_out(said);
    if (exit != Exit::done) return exit;
    const Deadline deadline(context.timeout);
    while (true) {
        const ClusterView after = observe(found, kRestartAskTimeout);
        // A gateway that does not come back must stop the restart before all gateways are down.
        const bool has_lost_gateway = had_gateway && !is_gateway_serving(found, member);
        if (after.state == ClusterState::healthy && !has_lost_gateway) return Exit::done;
        if (deadline.over()) {
            const std::string problem = has_lost_gateway ? "its gateway is down" : closing_sentence(after);
            return fail(context, error(Errc::degraded, member.spec.name + " was restarted, but " + problem,
                                       "raftctl why"));
        }
        if (!pause_for(kRestartInterval)) return Exit::interrupted;
    }
}

Exit restart(const Context& context, const RestartOptions& options) {
    auto found = find_local_cluster(context);
    if (!found) return fail(context, found.error());
    auto members = make_sure(context, *found, options);
    if (!members) return fail(context, members.error());
    if (!options.rolling) return stop_and_start(context, *members);
    for (const LocalMember& member : *members)
        if (Exit exit = restart_one(context, *found, member); exit != Exit::done) return exit;
    return context.output == Output::text ? Exit::done : start_again(context, *members);
}

}  // namespace

void add_restart(Command& raftctl) {
    Command& command = raftctl.add({.name = "restart",
                                    .arguments = "[NODE...]",
                                    .group = "running",
                                    .summary = "stop and start this machine's members",
                                    .examples = "raftctl restart\nraftctl restart --rolling"});
    RestartOptions& options = command.runs(restart);
    command.text("NODE", options.nodes, "members; default: all on this machine");
    command.flag("--rolling", options.rolling,
                 "one at a time; wait until the cluster is healthy before the next");
}

}  // namespace raftd::cli
