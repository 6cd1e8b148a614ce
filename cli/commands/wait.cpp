// `raftctl wait`: blocks until the cluster meets a condition or --timeout expires. Intended for scripts.
#include "base/format.h"
#include "cli/cluster/gateways.h"
#include "cli/cluster/observe.h"
#include "cli/framework/deadline.h"
#include "cli/framework/flags.h"
#include "cli/membership/membership.h"

namespace raftd::cli {
namespace {

enum class WaitCondition : uint8_t { leader, healthy, lsn, caught_up, members_stable };

struct WaitOptions {
    WaitCondition condition = WaitCondition::leader;
    uint64_t lsn = 0;      // the LSN that must be committed
    std::string member{};  // the member that must catch up
};

constexpr Duration kWaitQueryTimeout = seconds(2), kWaitPollInterval = milliseconds(50);

/// Returns a follower with a vote that lags or lacks the entry `index`, or nullptr. Stopping any other voter could then
/// stall appends.
const MemberView* find_lagging_voter(const ClusterView& view, uint64_t index) {
    const auto found = std::ranges::find_if(view.members, [&](const MemberView& member) {
        const bool is_behind = is_lagging(member) || member.match_index.value_or(index) < index;
        return member.is_voter && &member != view.leader && is_behind;
    });
    return found != view.members.end() ? &*found : nullptr;
}

bool is_condition_met(const ClusterView& view, const WaitOptions& options, uint64_t target_index) {
    switch (options.condition) {
        case WaitCondition::leader: return view.leader != nullptr;
        case WaitCondition::healthy: return view.is_intact && find_lagging_voter(view, target_index) == nullptr;
        case WaitCondition::caught_up:
        case WaitCondition::members_stable: break;  // handled by wait_for_members()
        case WaitCondition::lsn: return view.leader != nullptr && view.leader->status->commit_lsn() >= options.lsn;
    }
    return false;
}

/// Returns a number that changes while the cluster moves toward the condition.
uint64_t measure_progress(const ClusterView& view, const WaitOptions& options, CatchUpMeter& meter) {
    if (options.condition != WaitCondition::lsn) return meter.measure(view);
    return view.leader != nullptr ? view.leader->status->commit_lsn() : 0;
}

/// Waits until a member responds, and makes later requests refuse any other cluster. Does nothing if the ID is known.
Result<void> pin_cluster_id(const Context& context, LocatedCluster& cluster, const Deadline& deadline) {
    while (!known_cluster_id(cluster)) {
        const ClusterView view = observe(cluster, std::min(context.timeout, kWaitQueryTimeout));
        TRY_VOID(check_status_allowed());
        cluster.expected_id = view.id;
        if (view.id) break;

        // Only a cluster that is not reachable yet is worth waiting for.
        const Errc code = cluster_error_code(view);
        if (code != Errc::unreachable || !deadline.wait_to_poll(kWaitPollInterval))
            return error(code, format_summary(view), next_step_hint(view, cluster));
    }
    return {};
}

/// Waits for the `caught-up` and `members-stable` conditions, which depend on the leader's member list. The
/// timeout restarts when there is progress. Retries while there is no leader, because a script may call this
/// right after starting the cluster.
Result<void> wait_for_members(const Context& context, LocatedCluster& cluster, const WaitOptions& options) {
    const Deadline deadline(context.timeout);
    TRY_VOID(pin_cluster_id(context, cluster, deadline));

    auto settled = wait_for_stable_members(context, cluster);
    auto is_retryable = [&settled] {
        return !settled && (settled.error().code == Errc::unavailable || settled.error().code == Errc::unreachable);
    };
    while (is_retryable() && deadline.wait_to_poll(kWaitPollInterval))
        settled = wait_for_stable_members(context, cluster);
    TRY(list, std::move(settled));

    if (options.condition == WaitCondition::members_stable) return {};
    const pb::MemberInfo* member = find_by_name(list, options.member);
    if (member == nullptr) return no_such_member_error(list, options.member);
    return wait_caught_up(context, cluster, member->id(), options.member);
}

Error wait_timeout_error(const Context& context, const LocatedCluster& cluster, const ClusterView& view,
                         WaitCondition condition, uint64_t target_index) {
    const MemberView* lagging = find_lagging_voter(view, target_index);
    if (condition == WaitCondition::healthy && view.is_intact && lagging != nullptr)
        return error(
            Errc::degraded,
            fmt::format("timed out after {}: {} is not catching up", format_duration(context.timeout), lagging->name),
            "raftctl status; raftctl logs " + lagging->name);

    // A cluster with a leader may be healthy, and the wait must fail nevertheless.
    const bool is_only_behind = view.leader != nullptr && condition != WaitCondition::healthy;
    return error(is_only_behind ? Errc::unavailable : cluster_error_code(view), error_reason(view),
                 fmt::format("timed out after {}: {}", format_duration(context.timeout), format_summary(view)),
                 next_step_hint(view, cluster));
}

/// Waits for one of the conditions that the members' status shows.
Result<Report> wait_for_status(const Context& context, const LocatedCluster& cluster, const WaitOptions& options,
                               Deadline& deadline) {
    const Duration query_timeout = std::min(context.timeout, kWaitQueryTimeout);
    std::optional<ClusterId> first_id;  // without cluster.toml, any cluster can respond at the endpoints
    CatchUpMeter meter;
    do {
        ClusterView view = observe(cluster, query_timeout);
        TRY_VOID(check_status_allowed());
        if (!first_id) first_id = view.id;
        if (view.id && view.id != first_id)
            return error(Errc::conflict, "another cluster has taken the members' addresses during the wait",
                         "raftctl status");

        // A healthy cluster includes its gateways. With Kafka listeners, waiting for a leader includes the gateways'
        // registration, which opens those ports.
        if (view.is_intact && options.condition == WaitCondition::healthy) check_gateways(cluster, view, query_timeout);
        if (options.condition == WaitCondition::leader && view.leader != nullptr) wait_for_kafka(context, cluster);
        if (is_interrupted()) return interrupted_error();

        deadline.restart_on_progress(measure_progress(view, options, meter));
        if (is_condition_met(view, options, meter.target_index()))
            return Report(to_json(view)).note(format_summary(view));
        if (deadline.has_expired()) {
            record_member_attempts(view.failed_endpoints);
            return wait_timeout_error(context, cluster, view, options.condition, meter.target_index());
        }
    } while (sleep_while_following(kWaitPollInterval));

    if (is_interrupted()) return interrupted_error();
    return Report().set_outcome(Errc::failed);  // the reader of standard output has gone
}

Result<Report> run_wait(const Context& context, const WaitOptions& options) {
    // The cluster is `unavailable` while `raftctl run` is still forming or joining it.
    Deadline deadline(context.timeout);
    auto located = find_cluster(context);
    while (!located && located.error().code == Errc::unavailable && deadline.wait_to_poll(kWaitPollInterval))
        located = find_cluster(context);
    TRY(cluster, std::move(located));

    if (options.condition != WaitCondition::caught_up && options.condition != WaitCondition::members_stable)
        return wait_for_status(context, cluster, options, deadline);
    TRY_VOID(wait_for_members(context, cluster, options));

    // Only the JSON shows the status, and an unreachable member would delay the query.
    if (!context.is_json()) return Report();
    return Report(to_json(observe(cluster, std::min(context.timeout, kWaitQueryTimeout))));
}

}  // namespace

void add_wait(Command& raftctl) {
    Command& command = raftctl.add_subcommand({.name = "wait",
                                               .arguments = "leader|healthy|lsn N|...",
                                               .group = "running",
                                               .summary = "wait until the cluster meets a condition",
                                               .examples = "raftctl wait leader --timeout 30s\nraftctl wait lsn 1000"});

    command
        .add_subcommand({.name = "leader",
                         .summary = "wait until there is a leader",
                         .examples = "raftctl wait leader\nraftctl wait leader --timeout 30s"})
        .set_handler(run_wait, {.condition = WaitCondition::leader});
    command
        .add_subcommand({.name = "healthy",
                         .summary = "wait until all members and gateways are up, and the voters have caught up",
                         .examples = "raftctl wait healthy\nraftctl wait healthy --timeout 1m"})
        .set_handler(run_wait, {.condition = WaitCondition::healthy});

    Command& lsn = command.add_subcommand({.name = "lsn",
                                           .summary = "wait until the record with this LSN is committed",
                                           .examples = "raftctl wait lsn 1000\nraftctl wait lsn 1000 --timeout 5m"});
    lsn.add_number("N", lsn.set_handler(run_wait, {.condition = WaitCondition::lsn}).lsn,
                   "log sequence number (LSN) to wait for", {1})
        .required();

    Command& caught_up =
        command.add_subcommand({.name = "caught-up",
                                .summary = "wait until the member has caught up with the leader",
                                .examples = "raftctl wait caught-up n3\nraftctl wait caught-up n3 --timeout 5m"});
    caught_up
        .add_string("MEMBER", caught_up.set_handler(run_wait, {.condition = WaitCondition::caught_up}).member,
                    "member to wait for")
        .required();

    command
        .add_subcommand({.name = "members-stable",
                         .summary = "wait until no membership change is in progress",
                         .examples = "raftctl wait members-stable\nraftctl wait members-stable --timeout 1m"})
        .set_handler(run_wait, {.condition = WaitCondition::members_stable});
}

}  // namespace raftd::cli
