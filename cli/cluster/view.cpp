#include "cli/cluster/view.h"

#include <algorithm>
#include <filesystem>
#include <set>

#include "cli/cluster/local.h"
#include "cli/text/deadline.h"
#include "conf/load.h"
#include "conf/units.h"
#include "view/diagnosis.h"

namespace raftd::cli {
namespace {

constexpr Duration kNewTermMax = seconds(1), kNewTermPause = milliseconds(20);
constexpr Duration kRestartTime = seconds(2), kRestartPause = milliseconds(50);
constexpr Duration kVoterTimeout = milliseconds(500);

bool has_alarms(const ClusterView& view) {
    return std::any_of(view.members.begin(), view.members.end(), [](const MemberView& member) {
        return member.status && member.status->alarms_size() != 0;
    });
}

}  // namespace

ClusterView observe(const LocatedCluster& found, const AskStatus& ask) {
    std::vector<MemberAnswer> answers = ask(found.endpoints);
    auto ask_also = [&](const std::vector<std::string>& endpoints) {
        if (endpoints.empty()) return;
        for (MemberAnswer& answer : ask(endpoints)) answers.push_back(std::move(answer));
    };
    std::vector<std::string> more;
    for (const MemberView& member : view_of(answers, found.spec).members) {
        bool asked =
            member.status.has_value() || member.client.empty() ||
            std::find(found.endpoints.begin(), found.endpoints.end(), member.client) != found.endpoints.end();
        if (!asked) more.push_back(member.client);
    }
    ask_also(more);

    // While we waited for members that hang, the others, which answered at the beginning, may have elected
    // another leader, or have noticed that too few are left.
    if (const ClusterView first = view_of(answers, found.spec);
        first.leader == nullptr || first.up() * 2 <= first.members.size()) {
        std::vector<std::string> up;
        for (const MemberAnswer& answer : answers)
            if (answer.has_status()) up.push_back(answer.endpoint);
        ask_also(up);
    }
    ClusterView view = view_of(answers, found.spec);
    // A leader that was elected just now knows in a moment how far the log is committed.
    Deadline deadline(kNewTermMax);
    while (view.refusal() == Reason::new_term && !deadline.over() && pause_for(kNewTermPause)) {
        std::vector<std::string> endpoints;
        for (const MemberAnswer& answer : answers) endpoints.push_back(answer.endpoint);
        answers = ask(endpoints);
        view = view_of(answers, found.spec);
    }
    return view;
}

ClusterView observe(const LocatedCluster& found, Duration timeout) {
    pb::Request request;
    request.mutable_status();
    std::optional<ClusterId> id;
    if (found.spec) id = found.spec->id;
    return observe(found, [&](const std::vector<std::string>& endpoints) {
        return ask_each(endpoints, request, timeout, id);
    });
}

bool happens_soon(const LocatedCluster& found,
                  const std::function<bool(const ClusterView&, const IsDown&)>& is_it) {
    std::set<std::string> running;  // perhaps without listening yet: they read their log
    if (found.spec)
        if (auto local = local_members(found, {}))
            for (const LocalMember& member : *local)
                if (running_process(member) != 0) running.insert(member.spec.name);
    const IsDown is_down = [&](const MemberView& member) {
        return is_stopped(member) && !running.contains(member.name);
    };
    for (const Deadline restart(kRestartTime); !restart.over() && pause_for(kRestartPause);)
        if (is_it(observe(found, kVoterTimeout), is_down)) return true;
    return interrupted();
}

bool leader_wont_come(const LocatedCluster& found) {
    const auto reaches_leader = [](const MemberView& member) {  // though we may not: through a tunnel, say
        return member.status && std::ranges::any_of(member.status->links(), [&](const pb::LinkStatus& link) {
                   return link.id() == member.status->leader() && link.connected();
               });
    };
    return !happens_soon(found, [&](const ClusterView& view, const IsDown& is_down) {
        const VoterCount may_vote = view.voters([&](const MemberView& member) { return !is_down(member); });
        return view.leader != nullptr || view.members.empty() || may_vote.decide() ||
               std::ranges::any_of(view.members, reaches_leader);
    });
}

std::string impairment_of(const ClusterView& view, const MemberView& member) {
    if (!member.linked) return member.name + " is not connected to the leader";
    if (!member.status) return {};
    for (const std::string& text : member.status->alarms()) {
        const Alarm* alarm = find_alarm(text);
        if (alarm == nullptr || (alarm->kind == AlarmKind::disk_full && view.refusal() == Reason::disk_full))
            continue;
        if (alarm->cant_write != nullptr || alarm->kind == AlarmKind::damaged ||
            alarm->kind == AlarmKind::chain_mismatch)
            return member.name + " " + alarm->what;
    }
    return {};
}

std::string restart_obstacle(const ClusterView& view, uint64_t id, bool can_pause) {
    constexpr size_t kSurvivesOne = 3;
    if (view.leader == nullptr) return "the cluster has no leader";
    std::string problems;
    VoterCount others;
    for (const MemberView& member : view.members) {
        if (!member.voter) continue;
        std::string problem = impairment_of(view, member);
        for (const pb::FollowerStatus& follower : view.leader->status->followers())
            if (problem.empty() && follower.id() == member.id && !follower.caught_up())
                problem = member.name + " has not caught up";
        ++others.all;
        others.counted += problem.empty() && member.id != id;
        if (!problem.empty()) problems += (problems.empty() ? "" : "; ") + problem;
    }
    if (others.decide() || (can_pause && others.all < kSurvivesOne && problems.empty())) return {};
    return problems.empty() ? "the cluster has fewer than three voters" : problems;
}

Errc trouble_of(const ClusterView& view) {
    const auto any = [&](bool MemberView::*what) { return std::ranges::any_of(view.members, what); };
    switch (view.state) {
        case ClusterState::healthy: return Errc::ok;
        case ClusterState::degraded: return Errc::degraded;
        case ClusterState::unavailable: return Errc::unavailable;
        case ClusterState::unknown:
            return any(&MemberView::denied)          ? Errc::denied
                   : any(&MemberView::other_cluster) ? Errc::conflict
                                                     : Errc::unreachable;
    }
    return Errc::failed;
}

Reason error_reason(const ClusterView& view) {
    return view.state == ClusterState::unavailable ? Reason::no_leader : Reason::none;
}

NextStep choose_next_step(const ClusterView& view, const LocatedCluster& found) {
    if (trouble_of(view) == Errc::denied)
        return {way_in(std::ranges::find_if(view.members, &MemberView::denied)->reason)};
    if (trouble_of(view) == Errc::conflict) return {kCorrectId};
    if (!found.spec || (view.state == ClusterState::healthy && !has_alarms(view))) return {};
    auto local = local_members(found, {});
    if (!local) return {};
    std::string names;
    size_t down = 0;
    for (const LocalMember& member : *local) {
        const bool belongs = view.leader == nullptr || view.find(member.spec.name) != nullptr;
        if (!belongs || running_process(member) != 0) continue;
        std::error_code fault;
        if (!std::filesystem::exists(member.data_dir + "/identity.toml", fault)) return {"raftctl why"};
        names += " " + member.spec.name, ++down;
    }
    for (const GatewayView* gateway : failed_gateways(view))
        if (std::ranges::any_of(*local,
                                [&](const LocalMember& one) { return one.spec.name == gateway->member; }))
            names += " " + gateway->member, ++down;
    if (down == 0) return {"raftctl why"};
    return {down == found.spec->members.size() ? "raftctl start" : "raftctl start" + names, true};
}

std::string next_step(const ClusterView& view, const LocatedCluster& found) {
    return choose_next_step(view, found).hint;
}

Error unknown_member(const ClusterView& view, const std::string& node) {
    std::vector<std::string_view> names;
    for (const MemberView& member : view.members) names.push_back(member.name);
    auto near = conf::nearest(node, names);
    return error(Errc::not_found, Reason::unknown_member, "no member is called `" + node + "`",
                 near ? "did you mean " + std::string(*near) + "?" : "raftctl status lists the members");
}

Result<std::string> address_of(const Context& context, const LocatedCluster& found, const std::string& node) {
    if (found.spec)
        if (const conf::MemberSpec* member = conf::find_member(*found.spec, node)) return member->client;
    ClusterView view = observe(found, context.timeout);
    if (const MemberView* member = view.find(node)) return member->client;
    return unknown_member(view, node);
}

}  // namespace raftd::cli
