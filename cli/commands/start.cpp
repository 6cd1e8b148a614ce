// `raftctl start`: the daemons of this machine's members.
#include <algorithm>

#include "cli/cluster/address_check.h"
#include "cli/cluster/ask.h"
#include "cli/cluster/before_start.h"
#include "cli/cluster/ending.h"
#include "cli/cluster/gates.h"
#include "cli/cluster/launch.h"
#include "cli/cluster/view.h"
#include "cli/files/folders.h"
#include "cli/files/tls_files.h"
#include "cli/text/deadline.h"
#include "cli/text/flags.h"
#include "conf/load.h"
#include "conf/units.h"
#include "view/diagnosis.h"

namespace raftd::cli {
namespace {

enum class StartWait : uint8_t { leader, ready, none };

struct StartOptions {
    std::vector<std::string> nodes;  // empty: all that are local
    StartWait wait = StartWait::leader;
    bool foreground = false;
};

constexpr Duration kStartInterval = milliseconds(20), kStartAskTimeout = milliseconds(500);
constexpr Duration kSettleTime = seconds(1);
constexpr size_t kLogLines = 8, kLinesOfRefusal = 50;

struct Plan {
    LocatedCluster found;
    std::string daemon;
    std::vector<LocalMember> idle;                       // to be started
    std::vector<std::pair<LocalMember, pid_t>> running;  // already so
    std::optional<FolderLock> lock;  // until all are launched: two at once would start each twice
};

/// Someone may be known to the cluster, or have a folder here, without being in cluster.toml.
Error not_in_file(const LocatedCluster& found, const std::string& name) {
    const std::string& cluster = found.spec->name;
    const ClusterView view = observe(found, kStartAskTimeout);
    const std::vector<LocalMember> made = members_made_here(found);
    const auto here = std::ranges::find(made, name, [](const LocalMember& one) { return one.spec.name; });
    for (const MemberView& member : view.members)
        if (member.name == name)
            return error(Errc::not_found,
                         name + " is a member of " + cluster + ", at " + member.client + ", and " +
                             found.file + " doesn't have it",
                         here == made.end() ? "on its machine: raftctl start " + name
                                            : "raftctl member apply --rebase && raftctl start " + name);
    for (const LocalMember& former : made)
        if (former.spec.name == name)
            return error(
                Errc::not_found,
                name + " was removed from " + cluster + ", or never added; its folder is " + former.folder,
                "raftctl member list");
    std::string names;
    for (const conf::MemberSpec& member : found.spec->members)
        names += (names.empty() ? "" : ", ") + member.name;
    return error(Errc::not_found, "no member of " + cluster + " is called `" + name + "`; there is " + names,
                 conf::valid_name(name) ? "raftctl member add " + name + " --local" : "raftctl status");
}

/// Checks everything before anything is started.
Result<Plan> make_plan(const Context& context, const StartOptions& options) {
    Plan plan;
    TRY(found, find_local_cluster(context));
    plan.found = std::move(found);
    TRY(lock, FolderLock::take(plan.found.folder, context.timeout));
    plan.lock.emplace(std::move(lock));
    for (const std::string& name : options.nodes)
        if (conf::find_member(*plan.found.spec, name) == nullptr) return not_in_file(plan.found, name);
    TRY_VOID(check_folders(plan.found, options.nodes));
    TRY(members, local_members(plan.found, options.nodes));
    TRY_VOID(check_visible(members));
    if (options.nodes.empty()) say_missing_folders(context, plan.found);
    for (LocalMember& member : members) {
        pid_t process = running_process(member);
        if (process != 0)
            plan.running.emplace_back(std::move(member), process);
        else
            plan.idle.push_back(std::move(member));
    }
    // With --foreground, a supervisor may be starting the member before the network is up.
    TRY(daemon,
        ready_to_start(plan.idle, {},
                       options.foreground ? AddressWait::unresolved_or_not_local : AddressWait::unresolved));
    for (const AddressProblem& problem : find_address_problems(plan.found, plan.idle)) {
        if (problem.is_harmless) continue;
        note(context, "warning: " + problem.what);
        note_hint(context, problem.hint);
    }
    plan.daemon = std::move(daemon);
    return plan;
}

Error ended_at_once(const Launched& launched) {
    constexpr int kBadConfiguration = 2;  // the one exit code that both programs share
    std::vector<std::string> lines = its_log(launched, kLogLines);
    std::string text = launched.member.spec.name + " ended at once with exit code " +
                       std::to_string(*launched.exit) + "; the end of " + place_of_log(launched.member) + ":";
    for (const std::string& line : lines) text += "\n    " + printable(line);
    std::string hint = ending_of(lines).hint;
    return error(*launched.exit == kBadConfiguration ? Errc::bad_input : Errc::failed, text,
                 hint.empty() ? "raftctl doctor looks at disk, ports, limits and settings" : hint);
}

/// All that have ended, as one error.
std::optional<Error> find_ended(std::vector<Launched>& launched) {
    std::optional<Error> found;
    for (Launched& one : launched) {
        look_after(one);
        if (!one.exit) continue;
        Error ended = ended_at_once(one);
        if (found)
            found->what += "\n    " + ended.what;
        else
            found = std::move(ended);
    }
    return found;
}

/// By the leader's configuration.
bool belongs(const ClusterView& view, const Launched& one) {
    return std::ranges::any_of(view.leader->status->members(), [&](const pb::MemberInfo& member) {
        return member.id() == raw(one.member.spec.id);
    });
}

/// By its id: the member that it is to replace has its name, too. Null: it doesn't answer.
const MemberView* seen(const ClusterView& view, const Launched& one) {
    for (const auto* list : {&view.members, &view.others})
        for (const MemberView& member : *list)
            if (member.status && member.id == raw(one.member.spec.id)) return &member;
    return nullptr;
}

/// Whether all that was started answers and (if a leader is asked for) is connected to one.
bool is_ready(const ClusterView& view, const std::vector<Launched>& launched, bool needs_leader) {
    if (needs_leader && view.leader == nullptr) return false;
    return std::ranges::all_of(launched, [&](const Launched& one) {
        const MemberView* member = seen(view, one);
        return member != nullptr && (!needs_leader || (member->linked && belongs(view, one)));
    });
}

/// Can a leader come from the members of this machine that run, and those elsewhere?
bool quorum_possible(const Plan& plan, const std::vector<Launched>& launched) {
    size_t voters = 0, possible = 0;
    auto local = local_members(plan.found, {});
    for (const conf::MemberSpec& member : plan.found.spec->members) {
        if (member.learner) continue;
        ++voters;
        bool is_local = false, runs = false;
        for (const LocalMember& one : local ? *local : std::vector<LocalMember>{})
            if (one.spec.name == member.name) is_local = true, runs = running_process(one) != 0;
        for (const Launched& one : launched) runs = runs || one.member.spec.name == member.name;
        possible += !is_local || runs;
    }
    return possible * 2 > voters;
}

/// A member lets in anyone who may use its socket, whatever certificates the cluster has.
bool answers(const LocalMember& member) {
    pb::Request request;
    request.mutable_status();
    const std::string socket = "unix:" + member.data_dir + "/admin.sock";
    return ask_each({socket}, request, kStartAskTimeout).front().answer.has_value();
}

/// What a daemon refuses, it refuses at once, and then it ends: until it answers, it hasn't started.
Result<void> wait_for_answers(const Context& context, std::vector<Launched>& launched) {
    const Deadline deadline(context.timeout);
    std::optional<Deadline> settling;  // since one ended: others may end in a moment
    while (true) {
        const auto ended = find_ended(launched);
        if (ended && !settling) settling.emplace(kSettleTime);
        const bool known = std::ranges::all_of(
            launched, [](const Launched& one) { return one.exit || answers(one.member); });
        // With a long log it takes a while, and that is no failure.
        if (known || deadline.over() || (settling && settling->over()))
            return ended ? Result<void>(*ended) : Result<void>();
        if (!pause_for(kStartInterval))
            return error(Errc::failed, "interrupted; the members that were started keep running");
    }
}

/// Why a member that runs isn't let in by the others; empty: they haven't refused it.
std::optional<Error> refusal_of(const Plan& plan, const ClusterView& view, const Launched& one) {
    const std::string &name = one.member.spec.name, &cluster = plan.found.spec->name;
    if (view.leader != nullptr && !belongs(view, one)) {
        const MemberView* member = seen(view, one);
        for (const Finding& finding : diagnose(view, {}, 0))
            if (finding.cause == "not_a_member" && finding.member == name && member != nullptr &&
                !was_removed(*member))
                return error(Errc::conflict, finding.what, finding.hint);
        return error(Errc::conflict, name + " runs, but was removed from " + cluster, "raftctl stop " + name);
    }
    const Ending refusal = refusal_in(its_log(one, kLinesOfRefusal));
    if (refusal.why.empty()) return std::nullopt;
    const auto settings = conf::load_node_settings(one.member.config_file());
    if (settings && settings->tls.folder.empty() &&
        signing_of(plan.found.folder, *plan.found.spec) != Signing::nowhere)
        return error(
            Errc::denied,
            name + " runs without a certificate, and the others of " + cluster + " let in only who shows one",
            "raftctl tls init && raftctl restart " + name);
    return error(Errc::conflict, name + " runs, but another member refuses it: " + refusal.why, refusal.hint);
}

/// What keeps the members from being ready, and will do so for as long as we wait.
std::optional<Error> lasting_cause(const Plan& plan, const ClusterView& view,
                                   const std::vector<Launched>& launched) {
    // Members that run without certificates yet are waited for: they may be restarted one after the other.
    if (Error denied = or_denial({});
        denied.code == Errc::denied && denied.reason != Reason::tls_unsupported) {
        denied.what = "the members run, but can't be asked whether they are well: " + denied.what;
        return denied;
    }
    for (const Launched& one : launched)
        if (auto refusal = refusal_of(plan, view, one)) return refusal;
    // A leader that can't write down whom it meets lets nobody in.
    if (view.leader != nullptr)
        if (const Alarm* alarm = cant_write(*view.leader);
            alarm != nullptr && alarm->kind == AlarmKind::log_removed)
            return error(Errc::unavailable, closing_sentence(view), "raftctl why");
    for (const auto& [member, process] : plan.running)
        for (const MemberView& seen : view.members)
            if (seen.name == member.spec.name && !seen.status && answers(member))
                return error(Errc::conflict,
                             seen.name + " runs, but not with what its files say now: " + seen.client + ": " +
                                 seen.failure,
                             seen.other_cluster ? kCorrectId : "raftctl restart");
    return std::nullopt;
}

/// The voters that a leader needs and that don't answer: "n2 and n3 (connection refused)"; empty: enough do.
std::string missing_voters(const ClusterView& view) {
    if (view.voters_up().decide()) return "";
    std::string names, why;
    for (const MemberView& member : view.members)
        if (member.voter && !member.status)
            names += (names.empty() ? "" : ", ") + member.name, why = member.failure;
    return names + " (" + why + ")";
}

/// Whether those that don't answer are members of other machines.
bool all_elsewhere(const Plan& plan, const ClusterView& view) {
    return std::ranges::all_of(view.members, [&](const MemberView& member) {
        const conf::MemberSpec* listed = conf::find_member(*plan.found.spec, member.name);
        return member.status || listed == nullptr || listed->data.empty();
    });
}

Result<ClusterView> wait_for(const Context& context, const Plan& plan, std::vector<Launched>& launched,
                             StartWait wanted) {
    const bool needs_leader = wanted == StartWait::leader && quorum_possible(plan, launched);
    const Deadline deadline(context.timeout);
    std::optional<Deadline> settling;  // since there was a cause; it may be over in a moment
    bool told = false;
    while (true) {
        if (auto ended = find_ended(launched)) return *ended;
        ClusterView view = observe(plan.found, kStartAskTimeout);
        if (is_ready(view, launched, needs_leader)) return view;
        const auto cause = lasting_cause(plan, view, launched);
        if (cause && !settling) settling.emplace(kSettleTime);
        if (!cause) settling.reset();
        if (cause && (settling->over() || deadline.over())) return *cause;
        const std::string missing = missing_voters(view);
        if (!cause && !missing.empty() && !told && is_ready(view, launched, false)) {
            note(context, "waiting for a leader: it needs votes of members that don't answer: " + missing);
            told = true;
        }
        if (deadline.over())
            return error(
                Errc::unavailable, error_reason(view),
                (needs_leader ? "no leader within " : "not ready within ") +
                    text_of_duration(context.timeout) + ": " + closing_sentence(view),
                told && all_elsewhere(plan, view) ? "on their machines: raftctl start" : "raftctl why");
        if (!pause_for(kStartInterval))
            return error(Errc::failed, "interrupted; the members that were started keep running");
    }
}

void say_started(const Context& context, const Plan& plan, const std::vector<Launched>& launched) {
    std::string line;
    for (const auto& [member, process] : plan.running)
        line += (line.empty() ? "" : "  ") + member.spec.name + " already runs (pid " +
                (process > 0 ? std::to_string(process) : std::string("unknown")) + ")";
    for (const Launched& one : launched)
        if (!one.exit)
            line += (line.empty() ? "" : "  ") + one.member.spec.name + " started (pid " +
                    std::to_string(one.process) + ")";
    if (!line.empty()) note(context, line);
}

void print_started(const Plan& plan, const std::vector<Launched>& launched, const ClusterView* view,
                   const Gates& gates) {
    Json members = Json::array();
    for (const auto& [member, process] : plan.running)
        members.add(Json::object()
                        .add("name", member.spec.name)
                        .add("pid", static_cast<int>(process))
                        .add("state", "running"));
    for (const Launched& one : launched)
        members.add(Json::object()
                        .add("name", one.member.spec.name)
                        .add("pid", static_cast<int>(one.process))
                        .add("state", "started"));
    const bool leads = view != nullptr && view->leader != nullptr;
    print_json(Json::object()
                   .add("members", members)
                   .add("http", Json::list(gates))
                   .add("leader", leads ? std::optional(view->leader->name) : std::nullopt)
                   .add("state", view != nullptr ? std::optional(text_of(view->state)) : std::nullopt));
}

Exit run_in_foreground(const Context& context, const Plan& plan) {
    if (plan.idle.empty())
        return fail(context, error(Errc::conflict, plan.running.front().first.spec.name + " already runs",
                                   "raftctl stop " + plan.running.front().first.spec.name));
    if (plan.idle.size() != 1)
        return fail(context, error(Errc::bad_input,
                                   "--foreground runs one member, not " + std::to_string(plan.idle.size()),
                                   "raftctl start " + plan.idle.front().spec.name + " --foreground"));
    supervise_gateway(context, plan.found, plan.idle.front());
    return fail(context, become(plan.daemon, plan.idle.front()));
}

Gates start_planned_gateways(const Context& context, const Plan& plan,
                             const std::vector<std::string>& names) {
    std::vector<std::string> running;
    for (const auto& [member, process] : plan.running) running.push_back(member.spec.name);
    return start_gates(context, plan.found, names, running);
}

/// Those that run are used meanwhile, also over HTTP.
Exit failed_start(const Context& context, const Plan& plan, const std::vector<Launched>& launched,
                  const std::vector<std::string>& asked, const Error& why) {
    const bool some_run =
        !plan.running.empty() || std::ranges::any_of(launched, [](const Launched& one) { return !one.exit; });
    if (some_run && !interrupted()) print_gates(context, start_planned_gateways(context, plan, asked));
    const Exit exit = fail(context, why);
    return interrupted() ? Exit::interrupted : exit;
}

Exit start(const Context& context, const StartOptions& options) {
    auto plan = make_plan(context, options);
    if (!plan) return fail(context, plan.error());
    if (options.foreground) return run_in_foreground(context, *plan);
    std::vector<Launched> launched;
    for (const LocalMember& member : plan->idle) {
        auto one = launch(context, plan->daemon, member);
        if (!one) return fail(context, one.error());
        launched.push_back(std::move(*one));
    }
    plan->lock.reset();
    const auto answered = wait_for_answers(context, launched);
    std::ranges::for_each(launched, look_after);  // by now systemd knows its process, too
    if (context.output == Output::text) say_started(context, *plan, launched);
    if (!answered) return failed_start(context, *plan, launched, options.nodes, answered.error());
    if (options.wait == StartWait::none) {
        const Gates gates = start_planned_gateways(context, *plan, options.nodes);
        print_gates(context, gates);
        if (context.output != Output::text) print_started(*plan, launched, nullptr, gates);
        return finish_output(context, Exit::done);
    }
    auto view = wait_for(context, *plan, launched, options.wait);
    if (!view) return failed_start(context, *plan, launched, options.nodes, view.error());
    const Gates gates = start_planned_gateways(context, *plan, options.nodes);
    check_gateways(plan->found, *view, kGatewayCheckTimeout);
    if (context.output == Output::text) note(context, closing_sentence(*view));
    print_gates(context, gates);
    if (context.output != Output::text) print_started(*plan, launched, &*view, gates);
    return finish_output(context, Exit::done);
}

}  // namespace

void add_start(Command& raftctl) {
    Command& command = raftctl.add({.name = "start",
                                    .arguments = "[NODE...]",
                                    .group = "everyday",
                                    .summary = "start this machine's members",
                                    .examples = "raftctl start\nraftctl start n2 --wait ready"});
    StartOptions& options = command.runs(start);
    command.text("NODE", options.nodes, "members; default: all on this machine");
    command.choice("--wait", options.wait,
                   {{"leader", StartWait::leader}, {"none", StartWait::none}, {"ready", StartWait::ready}},
                   "wait until there is a leader (default), until members are ready, or only until they run");
    command.flag("--foreground", options.foreground,
                 "run one member in the foreground, together with its gateway");
}

}  // namespace raftd::cli
