#include "cli/cluster/connect.h"

#include <poll.h>
#include <unistd.h>

#include <algorithm>
#include <utility>

#include "base/format.h"
#include "cli/cluster/observe.h"
#include "cli/cluster/retention_rules.h"
#include "cli/framework/deadline.h"
#include "client/asio_runner.h"
#include "view/diagnosis.h"

namespace raftd::cli {

namespace {

constexpr Duration kLeaderCheckTimeout = seconds(1), kReconnectPause = milliseconds(100);

/// Returns a hint for a failure to connect, or an empty string if there is none.
std::string connect_error_hint(const LocatedCluster& cluster, const Error& failure) {
    // After a recovery, the new cluster refuses the old ID and certificates, and nothing is wrong with either.
    if (std::string hint = find_replacement_hint({}, cluster); !hint.empty()) return hint;

    const Errc code = failure.code;
    if (failure.reason == Reason::name_unresolved)
        return "check the spelling of the host name, and that it resolves on this machine: getent hosts NAME";
    if (failure.reason == Reason::wrong_cluster) return failure.hint;
    if (code == Errc::conflict)
        return "check that the id in cluster.toml matches the ID of the cluster at these addresses";
    if (code == Errc::denied)
        return cluster.tls_dir.empty() || failure.reason == Reason::tls_unsupported
                   ? access_denied_hint(failure.reason, failure.hint)
                   : "raftctl tls show";

    if (code != Errc::unreachable) return {};
    if (const std::string step = next_step_hint({}, cluster); !step.empty())
        return step;  // the processes may be running but hung
    if (!cluster.dir.empty()) return "raftctl start";
    return "start that member, or use the `client` address of a running member from cluster.toml";
}

/// Returns the explainer for the errors of `connection`, which it may outlive.
FailureExplainer make_explainer(const Context& context, const ClusterConnection& connection) {
    const bool needs_leader = connection.requirement == Requirement::leader;
    const Duration timeout = std::min(context.timeout, kLeaderCheckTimeout);
    return [cluster = connection.cluster, admin = connection.admin, needs_leader, timeout](Error failure) {
        if (is_interrupted() && failure.code != Errc::unknown) return interrupted_error();

        if (failure.code == Errc::unavailable && needs_leader) {
            const ClusterView view = observe(cluster, timeout);
            if (view.state == ClusterState::unavailable)
                failure =
                    error(Errc::unavailable, Reason::no_leader, format_summary(view), next_step_hint(view, cluster));
            else if (!view.reported_leader.empty())
                failure.message += fmt::format("; leader {} is unreachable from this machine", view.reported_leader);
        }

        if (failure.reason == Reason::disk_full)
            if (std::string hint = find_kept_space_hint(cluster); !hint.empty()) failure.hint = std::move(hint);
        const bool is_unavailable = failure.code == Errc::unavailable || failure.code == Errc::unreachable;
        if (is_unavailable && failure.hint.empty()) failure.hint = "raftctl why";

        std::vector<EndpointAttempt> attempts;
        for (const auto& member : admin.cluster().members) attempts.push_back({member.address, member.last_attempt});
        record_member_attempts(std::move(attempts));
        return failure;
    };
}

}  // namespace

bool is_outage(const Error& failure) {
    if (failure.reason == Reason::cursor_limit) return false;
    return failure.code == Errc::unavailable || failure.code == Errc::unreachable || failure.code == Errc::unknown;
}

Result<ClusterConnection> open_connection(const Context& context, client::SessionOptions options,
                                          Requirement requirement) {
    bool has_noted_wait = false;
    // Pauses and returns true if the command waits for the end of `failure`.
    const auto wait_through = [&](const Error& failure) {
        if (requirement != Requirement::eventual_member || !is_outage(failure) || is_interrupted()) return false;
        if (!has_noted_wait)
            print_note(context, "no member is running; waiting for one to start (" + failure.message + ")");
        has_noted_wait = true;
        return sleep_while_following(kReconnectPause);
    };

    auto cluster = find_cluster(context);
    while (!cluster && wait_through(cluster.error())) cluster = find_cluster(context);
    if (!cluster) return cluster.error();

    options.endpoints = cluster->endpoints;
    options.find_endpoints = [located = *cluster] { return read_new_endpoints(located); };
    options.tls_dir = cluster->tls_dir;
    if (const auto id = known_cluster_id(*cluster); id && *id != ClusterId{}) options.cluster = id;
    options.timeout = context.timeout;
    options.fail_fast = true;
    if (!options.should_cancel) options.should_cancel = is_interrupted;

    TRY(client, client::open_client(std::move(options)));
    ClusterConnection connection{std::move(*cluster), std::move(client), requirement};
    const FailureExplainer explain = make_explainer(context, connection);

    // Wait in short steps so that Ctrl-C is noticed. A member that is down does not delay the others.
    Instant deadline = connection.admin.now() + context.timeout;
    for (;;) {
        auto result = connection.admin.connect(milliseconds(100));
        if (result) break;
        const bool has_time = !is_interrupted() && connection.admin.now() < deadline;
        if (has_time && !connection.admin.has_fatal_error()) continue;
        if (wait_through(result.error())) continue;
        if (has_noted_wait && is_outage(result.error())) return result.error();

        Error failure = result.error();
        failure.hint = connect_error_hint(connection.cluster, failure);
        return with_prefix("no member of the cluster responded: ", explain(failure));
    }

    // Without a quorum, no leader can be elected, so fail now instead of waiting for the timeout.
    if (requirement == Requirement::leader && !connection.admin.connect_leader(kLeaderCheckTimeout) &&
        is_election_impossible(connection.cluster))
        return explain(error(Errc::unavailable, "there is no leader"));
    return connection;
}

Result<ClusterConnection> connect(const Context& context, client::SessionOptions options, Requirement requirement) {
    TRY(connection, open_connection(context, std::move(options), requirement));
    set_failure_explainer(make_explainer(context, connection));
    return connection;
}

Result<void> check_member_running(const ClusterConnection& connection, const std::string& node) {
    for (const auto& member : connection.admin.cluster().members)
        if (member.name == node && member.connected) return {};

    Error failure = error(Errc::unreachable, node + " is not running");
    const bool is_up =
        poll_briefly_until(connection.cluster, [&](const ClusterView& view, const DownPredicate& is_down) {
            const MemberView* member = view.find(node);
            if (member == nullptr) return true;  // the read itself reports an unknown member
            failure = error(Errc::unreachable,
                            fmt::format("{} is not running: {}: {}", node, member->client, member->failure),
                            fmt::format("raftctl start {}; or omit --member to read from any member", node));
            return !is_down(*member);
        });
    return is_up ? Result<void>() : failure;
}

void wait_for_activity(Client& client, int input_fd, bool& input_ready, bool& output_closed, Duration timeout) {
    pollfd fds[4] = {{client.wait_fd(), POLLIN, 0},
                     {interrupt_fd(), POLLIN, 0},
                     {output_closed ? -1 : STDOUT_FILENO, kStdoutHangupEvents, 0},
                     {input_fd, POLLIN, 0}};
    int count = ::poll(fds, 4, static_cast<int>(timeout.ms()));  // poll() ignores descriptor -1
    input_ready = count > 0 && fds[3].revents != 0;
    output_closed |= count > 0 && fds[2].revents != 0;
}

}  // namespace raftd::cli
