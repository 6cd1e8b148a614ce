// `raftctl transfer-leader`: transfers leadership to the named member or to the most up-to-date voter.
#include "base/format.h"
#include "cli/cluster/observe.h"
#include "cli/framework/deadline.h"
#include "cli/framework/flags.h"
#include "cli/membership/membership.h"
#include "proto/errors.h"

namespace raftd::cli {
namespace {

struct TransferOptions {
    std::string to;  // empty selects the most up-to-date voter
};

constexpr Duration kTransferQueryTimeout = seconds(3), kTransferPollInterval = milliseconds(50);

Error transfer_failed_error(const ClusterView& view, uint64_t to) {
    std::string reason = "the member has not caught up, or its disk is full or slow";
    for (const MemberView& member : view.members) {
        if (member.id != to) continue;
        if (member.would_stall_appends) reason = describe_lag(member);
        if (const AlarmInfo* alarm = find_write_alarm(member)) reason = member.name + " " + alarm->description;
        if ((!member.status || !member.is_connected) && !member.failure.empty())
            reason = member.name + ": " + member.failure;
    }
    return error(Errc::unavailable, "cannot transfer leadership: " + reason, "raftctl why");
}

/// Returns the ID of the most up-to-date voter that is connected to the leader, or 0. Prefers one that can write.
uint64_t choose_successor(const ClusterView& view, const pb::MemberList& list) {
    if (view.leader == nullptr) return 0;
    const auto is_eligible = [&](uint64_t id) {
        const auto member = std::ranges::find(view.members, id, &MemberView::id);
        return member != view.members.end() && member->status && member->is_connected && !find_write_alarm(*member);
    };

    // Rank the voters by whether they can write, and then by how much of the log they have.
    uint64_t successor = 0;
    std::pair<bool, uint64_t> best;
    for (const auto& follower : view.leader->status->followers())
        for (const pb::MemberInfo& member : list.members())
            if (member.id() == follower.id() && member.voter() && follower.connected())
                if (const std::pair rank(is_eligible(member.id()), follower.match_index()); rank >= best) {
                    successor = follower.id();
                    best = rank;
                }
    return successor;
}

/// Returns the ID of the member `name`, or of the best successor if `name` is empty. May refresh `view`.
Result<uint64_t> choose_target(const LocatedCluster& cluster, const pb::MemberList& list, const std::string& name,
                               ClusterView& view) {
    if (!name.empty()) {
        const pb::MemberInfo* target = find_by_name(list, name);
        if (target == nullptr) return no_such_member_error(list, name);
        return target->id();
    }

    // The view may have caught an election, or a delayed heartbeat.
    if (choose_successor(view, list) == 0) {
        poll_briefly_until(cluster, [&](const ClusterView& current, const DownPredicate&) {
            return choose_successor(current, list) != 0;
        });
        forget_timeouts();  // a slow member has missed the brief queries
        view = observe(cluster, kTransferQueryTimeout);
    }

    if (is_interrupted()) return interrupted_error();
    if (view.leader == nullptr) return error(Errc::unavailable, "no leader is responding", "raftctl why");
    const uint64_t successor = choose_successor(view, list);
    if (successor == 0) return error(Errc::unavailable, "no other voter can take over", "raftctl status");
    return successor;
}

/// Fails if the member `to` cannot take over. Appends would otherwise pause until the transfer times out.
Result<void> check_can_lead(const LocatedCluster& cluster, const ClusterView& view, uint64_t to) {
    for (const MemberView& member : view.members)
        if (member.id == to && is_stopped(member))
            return error(Errc::unavailable, fmt::format("{} is not running: {}", member.name, member.failure),
                         "raftctl start " + member.name);

    // Any other problem may be transient, so the member gets a short time to recover.
    const auto can_lead = [to](const ClusterView& current, const DownPredicate&) {
        const auto target = std::ranges::find(current.members, to, &MemberView::id);
        return target == current.members.end() ||
               (target->status && target->is_connected && find_write_alarm(*target) == nullptr);
    };
    if (can_lead(view, {}) || poll_briefly_until(cluster, can_lead)) return {};
    return transfer_failed_error(view, to);
}

Result<Report> run_transfer_leader(const Context& context, const TransferOptions& options) {
    TRY(cluster, find_cluster(context));
    TRY(list, wait_for_stable_members(context, cluster));
    ClusterView view = observe(cluster, kTransferQueryTimeout);
    TRY(to, choose_target(cluster, list, options.to, view));
    if (is_interrupted()) return interrupted_error();
    TRY_VOID(check_can_lead(cluster, view, to));

    Deadline deadline(context.timeout);
    CatchUpMeter meter;  // The leader ignores the request, and keeps accepting appends, until the member has caught up.
    for (bool has_requested = false; view.leader == nullptr || view.leader->id != to; has_requested = true) {
        // Ask whoever leads now, because a transfer can time out, and a third member can win the election.
        if (!has_requested || view.leader != nullptr) {
            pb::Request request;
            request.mutable_transfer_leader()->set_to(to);
            TRY(response, query_leader(context, cluster, request));
            if (response.has_error()) return decode_error(response.error());
        }

        deadline.restart_on_progress(meter.measure(view));
        if (!deadline.wait_to_poll(kTransferPollInterval))
            return is_interrupted() ? interrupted_error() : transfer_failed_error(view, to);
        view = observe(cluster, kTransferQueryTimeout);
    }

    const Json json = Json::object().add("leader", view.leader->name).add("term", view.leader->status->term());
    return Report(json).note(format_summary(view), Formats::all);
}

}  // namespace

void add_transfer_leader(Command& raftctl) {
    Command& command = raftctl.add_subcommand({.name = "transfer-leader",
                                               .arguments = "[MEMBER]",
                                               .group = "members",
                                               .summary = "transfer leadership to another member",
                                               .examples = "raftctl transfer-leader\nraftctl transfer-leader n2"});
    command.add_string("MEMBER", command.set_handler(run_transfer_leader).to,
                       "the new leader; default: the most up-to-date voter");
}

}  // namespace raftd::cli
