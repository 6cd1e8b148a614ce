// `raftctl probe live|ready`: reports on the local member only, for the health checks of a container. Prints one line,
// and exits with 0 or 1 after about two seconds at most.
#include <algorithm>
#include <filesystem>

#include "base/format.h"
#include "base/layout.h"
#include "cli/cluster/query.h"
#include "cli/framework/deadline.h"
#include "cli/framework/flags.h"
#include "cli/local/supervision.h"
#include "cli/local/survey.h"
#include "conf/listeners.h"
#include "conf/load.h"
#include "io/asio/health_probe.h"

namespace raftd::cli {
namespace {

struct ProbeOptions {
    bool checks_readiness = false;
    std::string member{};
};

/// The timeout covers a normal election. A paused leader must not use up all of it.
constexpr Duration kMemberProbeTimeout = seconds(2), kLeaderProbeTimeout = milliseconds(700);
constexpr Duration kProbeRetryInterval = milliseconds(50);

Error probe_failure(std::string message, std::string hint = {}) {
    return error(Errc::failed, std::move(message), std::move(hint));
}

bool has_admin_socket(const LocalMember& member) {
    std::error_code ec;
    return std::filesystem::exists(layout::admin_socket(member.data_dir), ec);
}

Result<std::string> check_live(const LocatedCluster& cluster, const LocalMember& member) {
    const std::string& name = member.spec.name;
    // The member listens only after it has read its log, so a socket that is missing or refuses the connection proves
    // nothing. A member that accepts the connection must respond.
    if (has_admin_socket(member)) {
        const MemberResponse reply = query_status(member.admin_endpoint(), kMemberProbeTimeout);
        if (reply.response) return name + " is responding";
        if (reply.reason != Reason::connection_refused && has_admin_socket(member))
            return probe_failure(fmt::format("{} is not responding: {}", name, reply.failure));
    }

    // Without a socket, the member is live if its process or its supervisor runs. Restarting a member that is still
    // reading its log would only make it start over.
    const ProcessState state = find_process(daemon_of(member));
    const std::optional<pid_t> pid = visible_pid(state);
    if (pid && is_paused(*pid)) return probe_failure(name + " is paused");
    if (!has_process(state) && !is_supervised(member.dir)) return probe_failure(name + " is not running");
    // A member does not create its socket again if that is deleted.
    if (has_process(state) && query_status(member.spec.client, kLeaderProbeTimeout, cluster.spec->id).has_status())
        return name + " is responding, but not on admin.sock, which only a restart creates";
    return name + " is starting or stopping";
}

/// Checks that the leader of `own` has a quorum and hears from the member, and returns the leader's commit index.
Result<uint64_t> check_leader(const LocatedCluster& cluster, const MemberResponse& own) {
    const pb::Status& status = own.response->status();
    const auto leader = std::ranges::find(status.members(), status.leader(), &pb::MemberInfo::id);
    if (leader == status.members().end()) return probe_failure(status.name() + " has no leader", "raftctl why");

    std::vector<MemberResponse> replies{own};
    if (leader->id() != status.node_id())
        replies.push_back(query_status(leader->client(), kLeaderProbeTimeout, cluster.spec->id));
    // If the leader turns this query away, rely on the member's own view of the leader. Neither an outage of the name
    // server nor a leader with too many clients affects the members' own connections.
    const MemberResponse& reply = replies.back();
    const bool is_turned_away = !reply.response && !reply.is_denied && reply.reason != Reason::response_timeout;
    const auto link = std::ranges::find(status.links(), status.leader(), &pb::LinkStatus::id);
    const bool reaches_leader = link != status.links().end() && link->connected();
    const bool is_following = reaches_leader && has_known_commit(status) && !status.has_install();
    if (is_turned_away && is_following) return status.commit_index();

    const ClusterView view = build_cluster_view(replies, cluster.spec);
    if (!reply.has_status())
        return probe_failure(fmt::format("cannot query the leader {}: {}", leader->name(), reply.failure));
    if (view.leader == nullptr || !view.leader->status->has_committed_in_term() ||
        !view.count_voters(&MemberView::is_connected).has_quorum())
        return probe_failure(fmt::format("the leader {} has no quorum", leader->name()), "raftctl why");

    const auto self = std::ranges::find(view.members, status.node_id(), &MemberView::id);
    if (self == view.members.end() || !self->is_connected)
        return probe_failure(status.name() + " is not connected to the leader", "raftctl why");
    return view.leader->status->commit_index();
}

Result<void> check_own_gateway(const LocalMember& member, const Deadline& deadline) {
    if (!conf::has_gateway(member.spec)) return {};

    conf::HostPort address = *conf::parse_host_port(member.spec.http);
    if (conf::is_wildcard_host(address.host)) address.host = "127.0.0.1";
    const auto settings = conf::load_node_settings(member.config_file());
    io::asio::HealthProbe probe(conf::format_host_port(address), settings && !settings->tls.dir.empty());

    // poll() returns nothing while the probe is in progress, and an empty string after a success.
    std::optional<std::string> failure = probe.poll();
    const Duration timeout = std::max(deadline.remaining(), kLeaderProbeTimeout);
    for (const Deadline clock(seconds(3600));  // only measures the elapsed time
         !failure && clock.elapsed() < probe.patience(timeout) && clock.wait_to_poll(milliseconds(1));)
        failure = probe.poll();

    if (failure != "") return probe_failure("the gateway is not serving: " + failure.value_or("no response"));
    if (std::ranges::count(probe.headers("Raftd-Registration"), view::kRegistrationPending) == 0) return {};
    return probe_failure("the gateway has no lease from the leader");
}

/// Makes one attempt. `target` keeps the leader's commit index from the first attempt that learned it, because a member
/// under load never has the newest one.
Result<std::string> check_ready_once(const LocatedCluster& cluster, const LocalMember& member, const Deadline& deadline,
                                     std::optional<uint64_t>& target) {
    const std::string& name = member.spec.name;
    const MemberResponse own = query_status(has_admin_socket(member) ? member.admin_endpoint() : member.spec.client,
                                            std::max(deadline.remaining(), kLeaderProbeTimeout), cluster.spec->id);
    if (!own.has_status()) return probe_failure(fmt::format("{} is not responding: {}", name, own.failure));

    const pb::Status& status = own.response->status();
    const auto self = std::ranges::find(status.members(), status.node_id(), &pb::MemberInfo::id);
    if (self == status.members().end()) return probe_failure(name + " has not joined yet, or was removed");
    if (self->promote()) return probe_failure(name + " is catching up to become a voter");

    TRY(commit_index, check_leader(cluster, own));
    if (!target) target = commit_index;
    if (status.applied_index() < *target)
        return probe_failure(fmt::format("{} is {} entries behind", name, *target - status.applied_index()));

    TRY_VOID(check_own_gateway(member, deadline));
    return fmt::format("{} has caught up; its role in {} is {}", name, status.cluster_name(), status.role());
}

/// Returns the reason for a success, or the reason for the failure as an error.
Result<std::string> probe_member(Context context, const ProbeOptions& options) {
    TRY(file, find_run_cluster_file(context));
    context.cluster = file;
    context.quiet = true;
    const auto cluster = find_local_cluster(context);
    // A volume that is still waiting for its cluster is live, but not ready. find_local_cluster() has this error code
    // only in that case.
    if (!cluster && cluster.error().code == Errc::unavailable && !options.checks_readiness)
        return cluster.error().message;
    if (!cluster) return cluster.error();

    const char* name = options.member.empty() ? nonempty_env("RAFTD_NAME") : options.member.c_str();
    TRY(members,
        local_members(*cluster, name == nullptr ? std::vector<std::string>() : std::vector<std::string>{name}));
    if (members.size() > 1) return probe_failure(cluster->dir + " has several local members", "name one of them");
    if (!options.checks_readiness) return check_live(*cluster, members.front());

    // Retry for a short time, so that an election does not make the member unready.
    std::optional<uint64_t> target;
    for (const Deadline deadline(kMemberProbeTimeout);;)
        if (auto result = check_ready_once(*cluster, members.front(), deadline, target);
            result || !deadline.wait_to_poll(kProbeRetryInterval) || deadline.has_expired())
            return result;
}

Result<Report> run_probe(const Context& context, const ProbeOptions& options) {
    const Result<std::string> result = probe_member(context, options);
    const std::string condition = options.checks_readiness ? "ready" : "live";
    const std::string message = result ? *result : result.error().message, hint = result ? "" : result.error().hint;

    const Json json =
        Json::object().add(condition, result.has_value()).add("message", message).add("hint", null_if_empty(hint));
    const std::string line =
        fmt::format("{}{}: {}{}{}", result ? "" : "not ", condition, message, hint.empty() ? "" : "; hint: ", hint);
    return Report(json).data(escape_unprintable(line) + "\n").set_outcome(result ? Errc::ok : Errc::failed);
}

}  // namespace

void add_probe(Command& raftctl) {
    Command& probe = raftctl.add_subcommand({.name = "probe",
                                             .arguments = "live|ready",
                                             .group = "containers",
                                             .summary = "check the local member, for a container's health checks",
                                             .examples = "raftctl probe live\nraftctl probe ready"});

    Command& live = probe.add_subcommand({.name = "live",
                                          .summary = "exit with 1 if the member is not running or does not respond",
                                          .examples = "raftctl probe live\nraftctl probe live n2",
                                          .is_local = true});
    Command& ready = probe.add_subcommand({.name = "ready",
                                           .summary = "exit with 1 unless the member has a leader and has caught up",
                                           .examples = "raftctl probe ready\nraftctl probe ready n2",
                                           .is_local = true});

    for (Command* command : {&live, &ready})
        command->add_string("MEMBER", command->set_handler(run_probe, {.checks_readiness = command == &ready}).member,
                            "needed only if this machine has several members");
}

}  // namespace raftd::cli
