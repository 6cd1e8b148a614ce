#include "cli/cluster/observe.h"

#include <algorithm>
#include <filesystem>
#include <set>

#include "base/format.h"
#include "base/layout.h"
#include "cli/local/plans.h"
#include "cli/local/ports.h"
#include "cli/local/supervision.h"
#include "conf/config_index.h"
#include "conf/load.h"
#include "conf/units.h"
#include "view/diagnosis.h"
#include "view/notes.h"

namespace raftd::cli {
namespace {

constexpr Duration kNewTermTimeout = seconds(1), kNewTermPollInterval = milliseconds(20);
constexpr Duration kRestartGracePeriod = seconds(2), kGracePollInterval = milliseconds(50);
constexpr Duration kVoterTimeout = milliseconds(500);

bool has_alarms(const ClusterView& view) {
    return std::ranges::any_of(
               view.members,
               [](const MemberView& member) { return member.status && member.status->alarms_size() != 0; }) ||
           std::ranges::any_of(view.gateways, [](const GatewayView& gateway) { return !gateway.alarms.empty(); });
}

/// Fails if `member`, which has responded, runs on this machine in a process that this user cannot inspect. Only warns
/// if that process probably belongs to another cluster directory.
Result<void> check_not_hidden(const LocatedCluster& cluster, const MemberView& member) {
    const std::set<uid_t> users = list_users_of_hidden_listeners(member.client);
    if (users.empty()) return {};

    const std::string message = escape_unprintable(fmt::format(
        "{} is still running at {} on this machine, in a process that you cannot inspect", member.name, member.client));

    const conf::MemberSpec* listed = conf::find_member(*cluster.spec, member.name);
    const bool is_listed_as_remote = listed != nullptr && listed->data.empty();
    const bool has_cluster_user =
        std::ranges::any_of(users, [&](uid_t user) { return is_cluster_user(cluster, user); });
    if (!is_listed_as_remote && has_cluster_user)
        return error(Errc::conflict, message,
                     "run the command as root; if the member belongs to another directory, list it without `data` in " +
                         cluster.file);

    print_important_warning(message);
    return {};
}

void warn_of_unidentified(const std::vector<pid_t>& pids) {
    std::string list;
    for (const pid_t pid : pids) list += fmt::format("\n    {} {}", pid, escape_unprintable(process_config_file(pid)));
    print_important_warning(
        "cannot tell whether these processes belong to this cluster or to another one, because they run as another "
        "user or their settings are invalid:" +
        list);
}

}  // namespace

ClusterView observe(const LocatedCluster& cluster, const StatusQuery& query) {
    std::vector<MemberResponse> replies = query(cluster.endpoints);
    auto query_also = [&](const std::vector<std::string>& endpoints) {
        if (endpoints.empty()) return;
        for (MemberResponse& reply : query(endpoints)) replies.push_back(std::move(reply));
    };

    // If no member responds, the members may have moved, and cluster.toml may have their new addresses by now.
    if (std::ranges::none_of(replies, &MemberResponse::has_status)) query_also(read_new_endpoints(cluster));

    // The responses can name members that the endpoints omit.
    std::vector<std::string> more;
    for (const MemberView& member : build_cluster_view(replies, cluster.spec).members) {
        bool is_queried = member.status.has_value() || member.client.empty() ||
                          std::ranges::find(cluster.endpoints, member.client) != cluster.endpoints.end();
        if (!is_queried) more.push_back(member.client);
    }
    query_also(more);

    // The early responses may be stale after a wait for hung members: the others may since have elected a new
    // leader or noticed the loss of the quorum.
    const ClusterView first = build_cluster_view(replies, cluster.spec);
    if (first.leader == nullptr || first.count_up() * 2 <= first.members.size()) {
        std::vector<std::string> up;
        for (const MemberResponse& reply : replies)
            if (reply.has_status()) up.push_back(reply.endpoint);
        query_also(up);
    }
    ClusterView view = build_cluster_view(replies, cluster.spec);

    // A newly elected leader needs a moment to learn the commit index.
    Deadline deadline(kNewTermTimeout);
    while (view.refusal() == Reason::new_term && deadline.wait_to_poll(kNewTermPollInterval)) {
        std::vector<std::string> endpoints;
        for (const MemberResponse& reply : replies) endpoints.push_back(reply.endpoint);
        replies = query(endpoints);
        view = build_cluster_view(replies, cluster.spec);
    }
    return view;
}

ClusterView observe(const LocatedCluster& cluster, Duration timeout) {
    pb::Request request;
    request.mutable_status()->set_with_metrics(true);
    return observe(cluster, [&](const std::vector<std::string>& endpoints) {
        return query_each(endpoints, request, timeout, known_cluster_id(cluster));
    });
}

ClusterView observe_while_waiting(const LocatedCluster& cluster, const Deadline& deadline) {
    forget_timeouts();
    return observe(cluster, std::clamp(deadline.elapsed() / 2, kVoterTimeout, kChangeQueryTimeout));
}

void find_other_histories(ClusterView& view, Duration timeout) {
    if (view.leader == nullptr) return;

    for (const MemberView& member : view.members) {
        if (!member.status || member.is_connected) continue;
        // Members with the same history have the same hash at the last entry that both have committed.
        const uint64_t index = std::min(member.status->commit_index(), view.leader->status->commit_index());
        if (index == 0) continue;

        pb::Request request;
        request.mutable_chain()->set_index(index);
        std::set<uint64_t> chains;
        for (const MemberResponse& reply : query_each({member.client, view.leader->client}, request, timeout, view.id))
            if (reply.response && reply.response->has_chain() &&
                reply.response->chain().availability() == pb::Chain::AVAILABLE)
                chains.insert(reply.response->chain().chain());
        if (chains.size() > 1) view.diverged_members.push_back(member.name);
    }
}

bool poll_briefly_until(const LocatedCluster& cluster,
                        const std::function<bool(const ClusterView&, const DownPredicate&)>& condition) {
    std::set<std::string> running;  // includes members that are still reading their log and not yet listening
    if (cluster.spec)
        if (auto local = local_members(cluster, {}))
            for (const LocalMember& member : *local)
                if (is_member_running(member)) running.insert(member.spec.name);

    const DownPredicate is_down = [&](const MemberView& member) {
        return is_stopped(member) && !running.contains(member.name);
    };

    for (const Deadline deadline(kRestartGracePeriod); deadline.wait_to_poll(kGracePollInterval);)
        if (condition(observe(cluster, kVoterTimeout), is_down)) return true;
    return is_interrupted();
}

bool is_election_impossible(const LocatedCluster& cluster) {
    // A member may be connected to a leader that this client cannot reach, for example through a tunnel.
    const auto reaches_leader = [](const MemberView& member) {
        return member.status && std::ranges::any_of(member.status->links(), [&](const pb::LinkStatus& link) {
                   return link.id() == member.status->leader() && link.connected();
               });
    };

    return !poll_briefly_until(cluster, [&](const ClusterView& view, const DownPredicate& is_down) {
        const VoterCount may_vote = view.count_voters([&](const MemberView& member) { return !is_down(member); });
        return view.leader != nullptr || view.members.empty() || may_vote.has_quorum() ||
               std::ranges::any_of(view.members, reaches_leader);
    });
}

Result<void> check_no_hidden_members(const Survey& survey, const std::vector<LocalMember>& known,
                                     const std::vector<std::string>& names) {
    const std::vector<pid_t> unidentified = list_unidentified_processes(survey, known);
    if (unidentified.empty() && survey.sees_all_processes) return {};

    const ClusterView view = observe(survey.cluster, kVoterTimeout);
    bool is_in_doubt = names.empty() && view.count_up() == 0;  // cluster.toml may omit members
    for (const MemberView& member : view.members) {
        if (!is_member_selected(names, member.name)) continue;
        const auto local = std::ranges::find(known, member.name, [](const LocalMember& one) { return one.spec.name; });
        const bool is_known = local != known.end();
        if (is_known && has_process(survey.facts(*local).daemon)) continue;
        if (member.status) TRY_VOID(check_not_hidden(survey.cluster, member));
        const bool is_accounted_for = member.status || (is_known && is_stopped(member));
        if (!is_accounted_for) is_in_doubt = true;
    }
    if (is_in_doubt && !unidentified.empty()) warn_of_unidentified(unidentified);
    return {};
}

std::string describe_impairment(const ClusterView& view, const MemberView& member) {
    if (!member.is_connected) return member.name + " is not connected to the leader";
    if (!member.status) return {};

    for (const std::string& text : member.status->alarms()) {
        const AlarmInfo* alarm = find_alarm(text);
        if (alarm == nullptr || (alarm->kind == AlarmKind::disk_full && view.refusal() == Reason::disk_full)) continue;
        if (alarm->write_failure != nullptr || alarm->kind == AlarmKind::corrupt ||
            alarm->kind == AlarmKind::chain_mismatch)
            return member.name + " " + alarm->description;
    }
    return {};
}

CatchUpMeter::Position CatchUpMeter::position_of(const MemberView& member) {
    if (!member.status) return {.index = member.match_index.value_or(0)};

    const pb::Status& status = *member.status;
    const auto& counters = status.counters();
    return {.index = status.durable_index(),
            .snapshot_bytes = status.install().bytes(),
            .transfer_steps = counters.contains("transfer_steps") ? counters.at("transfer_steps") : 0};
}

/// Returns true if `member` may receive the same bytes again and again, because it cannot store them.
static bool is_retrying(const MemberView& member) {
    return member.status && (view::find_write_alarm(member) != nullptr || !member.status->install().why().empty());
}

/// Returns true if `member` still has to catch up, at least to `target_index`. The member's own status must be enough,
/// because the transfer can fill the leader's link, so that the leader's status does not arrive for many seconds.
static bool is_catching_up(const ClusterView& view, const MemberView& member, uint64_t target_index) {
    if (view.leader == nullptr)
        return member.status && (member.status->has_install() || member.status->durable_index() < target_index);
    return std::ranges::any_of(view.leader->status->followers(), [&](const pb::FollowerStatus& follower) {
        return follower.id() == member.id && (!follower.caught_up() || follower.match_index() < target_index);
    });
}

uint64_t CatchUpMeter::measure(const ClusterView& view) {
    // The log of a later leader may be shorter.
    if (view.leader != nullptr)
        target_index_ = std::min(target_index_.value_or(UINT64_MAX), view.leader->status->last_index());

    const std::map<uint64_t, Position> before = std::exchange(behind_, {});
    for (const MemberView& member : view.members) {
        Position position = position_of(member);
        if (const auto found = before.find(member.id); found != before.end()) {
            const Position& previous = found->second;
            const bool has_stored =
                position.index > previous.index || position.snapshot_bytes > previous.snapshot_bytes;
            const bool has_received = position.transfer_steps > previous.transfer_steps && !is_retrying(member);
            if (has_stored || has_received) ++steps_;
            // A download that starts over advances only once it gets further than before.
            position.snapshot_bytes = std::max(position.snapshot_bytes, previous.snapshot_bytes);
        }
        if (is_catching_up(view, member, target_index_.value_or(0))) behind_[member.id] = position;
    }
    return steps_;
}

std::string restart_obstacle(const ClusterView& view, uint64_t id, bool can_pause, uint64_t target_index) {
    constexpr size_t kSurvivesOne = 3;
    if (view.leader == nullptr) return "the cluster has no leader";

    std::string problems;
    VoterCount others;
    for (const MemberView& member : view.members) {
        if (!member.is_voter) continue;
        std::string problem = describe_impairment(view, member);
        if (problem.empty() && is_catching_up(view, member, target_index))
            problem = member.would_stall_appends ? describe_lag(member) : member.name + " has not caught up";

        ++others.total;
        others.matching += problem.empty() && member.id != id;
        if (!problem.empty()) problems += (problems.empty() ? "" : "; ") + problem;
    }

    const bool is_pause_acceptable = can_pause && others.total < kSurvivesOne && problems.empty();
    if (others.has_quorum() || is_pause_acceptable) return {};
    return problems.empty() ? "the cluster has fewer than three voters" : problems;
}

Errc cluster_error_code(const ClusterView& view) {
    const auto any = [&](bool MemberView::*field) { return std::ranges::any_of(view.members, field); };
    if (!view.diverged_members.empty()) return Errc::damaged;
    switch (view.state) {
        case ClusterState::healthy: return Errc::ok;
        case ClusterState::degraded: return Errc::degraded;
        case ClusterState::unavailable: return Errc::unavailable;
        case ClusterState::unknown:
            if (any(&MemberView::is_denied)) return Errc::denied;
            return any(&MemberView::is_wrong_cluster) ? Errc::conflict : Errc::unreachable;
    }
    return Errc::failed;
}

Reason error_reason(const ClusterView& view) {
    return view.state == ClusterState::unavailable ? Reason::no_leader : Reason::none;
}

std::string find_replacement_hint(const ClusterView& view, const LocatedCluster& cluster) {
    if (!cluster.spec) return {};
    for (const conf::MemberSpec& listed : cluster.spec->members) {
        const MemberView* member = view.find(listed.name);
        if (member != nullptr && member->status) continue;

        const auto local = find_local_member(cluster, listed.name);
        if (const auto replacement = local ? find_replacement(*local) : std::nullopt)
            return replacement->message + "; " + replacement->hint;
    }
    return {};
}

NextStep choose_next_step(const ClusterView& view, const LocatedCluster& cluster) {
    // Problems that starting a member cannot solve come first.
    if (std::string hint = find_replacement_hint(view, cluster); !hint.empty()) return {std::move(hint)};
    if (cluster_error_code(view) == Errc::denied) {
        const auto denied = std::ranges::find_if(view.members, &MemberView::is_denied);
        return {access_denied_hint(denied->reason, denied->denial_hint)};
    }
    if (cluster_error_code(view) == Errc::conflict) return {kWrongClusterHint};
    if (!view.diverged_members.empty()) return {kOtherHistoryHint};
    if (std::string hint = find_quorum_lost_hint(view); !hint.empty()) return {std::move(hint)};

    if (!cluster.spec || (view.state == ClusterState::healthy && !has_alarms(view))) return {};
    auto local = local_members(cluster, {});
    if (!local) return {};

    // Collect the local members and gateways that `raftctl start` would bring back.
    std::string names;
    size_t down = 0;
    for (const LocalMember& member : *local) {
        const bool is_member = view.leader == nullptr || view.find(member.spec.name) != nullptr;
        if (!is_member || is_member_running(member)) continue;
        std::error_code ec;
        if (!std::filesystem::exists(layout::identity_file(member.data_dir), ec)) return {"raftctl why"};
        names += " " + member.spec.name;
        ++down;
    }

    for (const GatewayView* gateway : failed_gateways(view))
        if (gateway->health && !gateway->health->failure.empty() &&  // `start` leaves a responsive gateway alone
            std::ranges::any_of(*local,
                                [&](const LocalMember& candidate) { return candidate.spec.name == gateway->member; })) {
            names += " " + gateway->member;
            ++down;
        }

    if (down == 0 || is_generated(cluster.file)) return {"raftctl why"};
    return {down == cluster.spec->members.size() ? "raftctl start" : "raftctl start" + names, true};
}

std::string next_step_hint(const ClusterView& view, const LocatedCluster& cluster) {
    return choose_next_step(view, cluster).hint;
}

Error unknown_member_error(const ClusterView& view, const std::string& node) {
    std::vector<std::string_view> names;
    for (const MemberView& member : view.members) names.push_back(member.name);
    auto closest = conf::closest_match(node, names);
    return error(Errc::not_found, Reason::unknown_member, fmt::format("no member is named `{}`", node),
                 closest ? fmt::format("did you mean {}?", *closest) : "raftctl status lists the members");
}

Result<std::string> find_client_address(const Context& context, const LocatedCluster& cluster,
                                        const std::string& node) {
    // A file without a base may be outdated, so the members are asked first.
    const conf::MemberSpec* listed = find_listed_member(cluster, node);
    if (listed != nullptr && conf::has_config_index(*cluster.spec)) return listed->client;

    const ClusterView view = observe(cluster, context.timeout);
    if (listed == nullptr) TRY_VOID(check_status_allowed());
    if (const MemberView* member = view.find(node)) return member->client;
    if (listed != nullptr) return listed->client;
    return unknown_member_error(view, node);
}

void add_cluster_notes(Report& report, const Context& context, const ClusterView& view) {
    for (const view::Note& note : view::find_notes(view))
        report.note("note: " + add_cluster_flag(context, note.text()));
}

}  // namespace raftd::cli
