// `raftctl stop`: ends the daemons of this machine's members.
#include "cli/cluster/consent.h"
#include "cli/cluster/gates.h"
#include "cli/cluster/stop_members.h"
#include "cli/cluster/view.h"
#include "cli/text/flags.h"
#include "conf/load.h"

namespace raftd::cli {
namespace {

constexpr Duration kStopAskTimeout = milliseconds(500);

struct StopOptions {
    std::vector<std::string> nodes;
    bool kill = false;
};

/// A majority of the voters has to run, or nothing is committed.
void say_cost(const Context& context, const LocatedCluster& found) {
    const ClusterView view = observe(found, kStopAskTimeout);
    const VoterCount up = view.voters_up();
    if (up.counted == 0) return;  // the whole cluster was stopped
    if (up.decide()) {
        if (view.voters([](const MemberView& one) { return one.status && !cant_write(one); }).decide())
            return;
        note(context, "warning: too few of the running voters can accept appends: " + cant_write_text(view));
        return note_hint(context, "raftctl why");
    }
    const size_t needed = up.needed() - up.counted;
    note(context, std::to_string(up.counted) + " of " + std::to_string(up.all) +
                      (up.counted == 1 ? " voters runs" : " voters run") + ": appends wait until " +
                      (needed == 1 ? "another one is" : std::to_string(needed) + " more are") + " started");
    if (const std::string step = next_step(view, found); !step.empty()) note_hint(context, step);
}

/// Those named may have left the cluster, and cluster.toml; or that has their folder wrong.
Result<std::vector<LocalMember>> members_to_stop(const LocatedCluster& found,
                                                 std::vector<std::string> names) {
    const std::vector<LocalMember> made = members_made_here(found);
    const auto by_file = [&](const std::string& name) {
        const conf::MemberSpec* listed = conf::find_member(*found.spec, name);
        return listed != nullptr && std::ranges::any_of(made, [&](const LocalMember& one) {
                   return one.spec.data == listed->data;
               });
    };
    const bool all = names.empty();
    std::vector<LocalMember> others;
    for (const LocalMember& one : made) {
        const auto named = std::ranges::find(names, one.spec.name);
        const bool listed = conf::find_member(*found.spec, one.spec.name) != nullptr;
        if ((all ? !listed : named == names.end()) || by_file(one.spec.name)) continue;
        if (!all) names.erase(named);
        others.push_back(one);
    }
    if (!all && names.empty()) return others;
    auto members = local_members(found, names);
    if (!members && (!all || others.empty())) return members.error();
    if (members) std::ranges::move(*members, std::back_inserter(others));
    return others;
}

Exit stop(const Context& context, const StopOptions& options) {
    auto found = find_local_cluster(context);
    if (!found) return fail(context, found.error());
    if (auto meant = check_meant(context, *found, Meant::folder); !meant) return fail(context, meant.error());
    auto members = members_to_stop(*found, options.nodes);
    if (!members) return fail(context, members.error());
    const auto stopped = stop_members(context, *members, options.kill);
    const auto gates = stopped ? stop_gates(context, *members, options.kill) : stopped;
    if (!gates) {
        Exit exit = fail(context, gates.error());
        return interrupted() ? Exit::interrupted : exit;
    }
    if (context.output == Output::text) {
        for (const auto* names : {&*stopped, &*gates})
            for (const std::string& name : *names) detail(context, name + " stopped");
        if (stopped->empty() && gates->empty())
            note(context, "nothing runs here");
        else if (!stopped->empty())
            say_cost(context, *found);
        return Exit::done;
    }
    print_json(Json::object().add("stopped", Json::list(*stopped)));
    return finish_output(context, Exit::done);
}

}  // namespace

void add_stop(Command& raftctl) {
    Command& command = raftctl.add({.name = "stop",
                                    .arguments = "[NODE...]",
                                    .group = "everyday",
                                    .summary = "stop this machine's members",
                                    .examples = "raftctl stop\nraftctl stop n2 --kill"});
    StopOptions& options = command.runs(stop);
    command.text("NODE", options.nodes, "members; default: all on this machine");
    command.flag("--kill", options.kill, "stop at once, like a crash; acknowledged records are safe");
}

}  // namespace raftd::cli
