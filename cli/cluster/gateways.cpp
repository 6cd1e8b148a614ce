#include "cli/cluster/gateways.h"

#include <algorithm>

#include "base/format.h"
#include "cli/framework/deadline.h"
#include "cli/local/initial_members.h"
#include "conf/load.h"

namespace raftd::cli {
namespace {

constexpr Duration kRegistrationGracePeriod = seconds(2), kRegistrationPollInterval = milliseconds(10);
constexpr Duration kSilentMachineTimeout = milliseconds(250);

/// Returns true if `gateway` has no lease but can be expected to get one from the leader of `view`.
bool is_registering(const LocatedCluster& cluster, const ClusterView& view, const GatewayView& gateway) {
    const conf::MemberSpec* listed = conf::find_member(*cluster.spec, gateway.member);
    // The gateway of a member that has not joined yet cannot register.
    const auto member = std::ranges::find(view.members, listed == nullptr ? 0 : raw(listed->id), &MemberView::id);
    if (view.leader == nullptr || view.refusal() == Reason::no_majority || member == view.members.end()) return false;

    const bool has_table = view::find_gateway_table(view) != nullptr;
    if (!gateway.health) return has_table && member->status && gateway.state == GatewayView::State::down;
    // The health check is newer than the table, so the gateway may have registered in between.
    if (gateway.health->registration == view::kRegistrationLive) return gateway.state == GatewayView::State::down;
    // Only the gateway knows whether a live row is its own or that of its predecessor.
    return gateway.health->registration == view::kRegistrationPending;
}

}  // namespace

ClusterView wait_for_gateways(const Context& context, const LocatedCluster& cluster,
                              const std::vector<std::string>& names) {
    const Deadline deadline(context.timeout), grace(kRegistrationGracePeriod);
    while (true) {
        // The caller reports this view, so a slow member needs the full timeout from the first query on.
        ClusterView view = observe(cluster, kChangeQueryTimeout);
        check_gateways(cluster, view, kGatewayCheckTimeout);
        if (!cluster.spec) return view;

        std::vector<const GatewayView*> required;
        bool is_waiting = false;
        for (const GatewayView& gateway : view.gateways) {
            if (!is_registering(cluster, view, gateway)) continue;
            const bool is_named = std::ranges::count(names, gateway.member) != 0;
            if (gateway.is_local && (is_named || names.empty())) required.push_back(&gateway);
            is_waiting |= !required.empty() || ((gateway.is_local || is_named) && !grace.has_expired());
        }

        if (is_waiting && deadline.wait_to_poll(kRegistrationPollInterval)) continue;

        for (const GatewayView* gateway : required) {
            print_important_warning(fmt::format("{} has not registered with the leader", gateway->subject()));
            print_hint(context, fmt::format("look for the reason in {}'s raftgate.log", gateway->member));
        }
        return view;
    }
}

void wait_for_kafka(const Context& context, const LocatedCluster& cluster) {
    if (cluster.spec && std::ranges::any_of(cluster.spec->members, conf::has_kafka_listener))
        wait_for_gateways(context, cluster, {});
}

void print_kafka_warnings(const Context& context, const ClusterView& view) {
    if (!view.kafka) return;
    for (const view::KafkaProblem& problem : view.kafka->problems)
        print_warning(context, problem.message + "; " + problem.hint);
}

Result<void> reconcile_gateways(const Context& context, LocatedCluster cluster, const std::vector<std::string>& names) {
    auto spec = reload_cluster_spec(cluster);
    if (!spec) return {};
    cluster.spec = std::move(*spec);

    const GatewayAddresses started = adjust_gateways(context, cluster, names);
    if (!started.urls.empty() || !names.empty()) wait_for_gateways(context, cluster, names);
    print_gateway_addresses(context, cluster, started);
    return check_gateways_match(cluster, names, started.failed);
}

std::vector<conf::MemberSpec> discover_gateways(const LocatedCluster& cluster, std::vector<conf::MemberSpec> members) {
    if (!cluster.spec) return {};

    // Only a remote member whose `http` is unknown needs a guess.
    const std::vector<LocalMember> local = scan_member_dirs(cluster);
    std::erase_if(members, [&](const conf::MemberSpec& member) {
        const conf::MemberSpec* listed = conf::find_member(*cluster.spec, member.name);
        return (listed != nullptr && !listed->http.empty()) ||
               std::ranges::any_of(local, [&](const LocalMember& candidate) { return candidate.spec.id == member.id; });
    });

    conf::ClusterSpec candidates;
    std::vector<conf::MemberSpec> known = cluster.spec->members;
    for (conf::MemberSpec& member : members) {
        const auto http = default_http_address(member, known, !cluster.tls_dir.empty(), false);
        member.http = http ? *http : conf::kListenerOff;
        known.push_back(member);
    }
    candidates.members = members;

    std::vector<GatewayView> gateways = list_gateways(candidates, cluster.dir, !cluster.tls_dir.empty()).gateways;
    probe_gateways(gateways, [](const GatewayView&) { return kGatewayCheckTimeout; });
    std::erase_if(members, [&](const conf::MemberSpec& member) {
        const auto gateway = std::ranges::find(gateways, member.name, &GatewayView::member);
        return gateway == gateways.end() || gateway->state != GatewayView::State::up;
    });
    return members;
}

void check_gateways(const LocatedCluster& cluster, ClusterView& view, Duration timeout) {
    view::ConfiguredGateways configured;
    if (cluster.spec) configured = list_gateways(*cluster.spec, cluster.dir, !cluster.tls_dir.empty());

    // The members already report the state of the remote gateways. A gateway without an address is not probed.
    for (GatewayView& gateway : configured.gateways)
        if (!gateway.is_local && view::find_gateway_table(view) != nullptr) gateway.address.clear();

    probe_gateways(configured.gateways, [&](const GatewayView& gateway) {
        // Do not wait a second time for a machine that is probably down.
        const MemberView* member = view.find(gateway.member);
        const bool has_responded = member != nullptr && (member->status || member->is_denied || is_stopped(*member));
        return has_responded ? timeout : std::min(timeout, kSilentMachineTimeout);
    });

    // A response does not name the cluster, so it proves little if another cluster has taken some of the addresses.
    const bool has_other_cluster = std::ranges::any_of(view.members, &MemberView::is_wrong_cluster);
    for (GatewayView& gateway : configured.gateways) {
        const MemberView* member = view.find(gateway.member);
        const bool is_member_silent = member != nullptr && !member->status;
        if (has_other_cluster && is_member_silent && gateway.state == GatewayView::State::up)
            gateway = {gateway.member, gateway.url, gateway.address, gateway.is_local};
    }

    add_gateways(view, std::move(configured));
}

ClusterView observe_with_gateways(const LocatedCluster& cluster, Duration timeout) {
    ClusterView view = observe(cluster, timeout);
    check_gateways(cluster, view, timeout);
    find_other_histories(view, timeout);
    return view;
}

}  // namespace raftd::cli
