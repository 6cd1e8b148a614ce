#include "cli/cluster/gates.h"

#include <algorithm>
#include <array>
#include <cerrno>
#include <filesystem>

#include "cli/cluster/before_start.h"
#include "cli/cluster/launch.h"
#include "cli/cluster/member_moves.h"
#include "cli/cluster/stop_members.h"
#include "cli/files/new_members.h"
#include "cli/files/owner.h"
#include "cli/files/ports.h"
#include "cli/files/tls_files.h"
#include "cli/text/deadline.h"
#include "conf/http_address.h"
#include "conf/units.h"
#include "io/asio/health_probe.h"
#include "io/asio/resolver.h"
#include "view/events.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

constexpr Duration kGateStartTime = seconds(5), kGateInterval = milliseconds(10);
constexpr Duration kProbeInterval = milliseconds(1), kSilentMachineTimeout = milliseconds(250);
constexpr size_t kGateLogLines = 5;

/// Returns the member's directory of certificates, or an empty string if the member does not use TLS.
std::string tls_directory(const LocalMember& member) {
    const auto settings = conf::load_node_settings(member.config_file());
    return settings ? settings->tls.folder : std::string();
}

/// Returns the gateway's URL. A wildcard address is replaced by the first host in the certificate.
std::string url_of(const LocalMember& member) {
    const std::string tls = tls_directory(member);
    if (tls.empty()) return "http://" + member.spec.http;
    const auto gate = gate_in(tls);
    auto address = conf::parse_host_port(member.spec.http);
    if (conf::is_wildcard_host(address->host) && gate && !gate->hosts.empty())
        address->host = gate->hosts.front();
    return "https://" + conf::text_of(*address);
}

/// Runs the health checks in parallel and records their results. `timeout_of` returns the timeout for a
/// gateway.
void probe_all(std::vector<GatewayView>& gateways,
               const std::function<Duration(const GatewayView&)>& timeout_of) {
    std::map<GatewayView*, io::asio::HealthProbe> probes;
    for (GatewayView& gateway : gateways)
        if (!gateway.address.empty())
            probes.try_emplace(&gateway, gateway.address, gateway.url.starts_with("https:"));
    for (const Deadline clock(seconds(3600)); !probes.empty();) {
        for (auto entry = probes.begin(); entry != probes.end();) {
            const Duration timeout = timeout_of(*entry->first);
            std::optional<std::string> result = entry->second.poll();
            if (!result && clock.passed() >= timeout)
                result = "no response within " + text_of_duration(timeout);
            if (result) entry->first->set_result(*result);
            entry = result ? probes.erase(entry) : std::next(entry);
        }
        if (!probes.empty() && !pause_for(kProbeInterval)) return;
    }
}

/// Returns true if `process` listens on `address`, as opposed to another host with the same port.
bool is_bound_to(pid_t process, const std::string& address) {
    const auto bound = bound_address(process, address);
    io::asio::Address parsed;
    if (!bound || !io::asio::parse_address(address, parsed)) return false;
    const auto candidates = io::asio::resolve_blocking(parsed, kGatewayCheckTimeout).addresses;
    return candidates.empty() ||
           std::ranges::any_of(candidates, [&](const io::asio::SocketAddress& candidate) {
               return io::asio::host_of(candidate) == io::asio::host_of(*bound);
           });
}

bool is_listening(const LocalMember& member) { return actual_http(member) == member.spec.http; }

/// Waits for systemd, which starts the gateway of a service once the member is ready.
bool wait_for_systemd_gateway(const LocatedCluster& found, const LocalMember& member) {
    const LocalMember gate = gate_beside(member);
    const auto service = service_of(gate);
    if (!service || !*service) return false;
    for (const Deadline deadline(kGateStartTime); !deadline.over() && pause_for(kGateInterval);)
        if (is_listening(member)) return is_gateway_serving(found, member);
    return false;
}

/// Issues the gateway's certificate if the cluster's certificate authority is on this machine and the
/// certificate is missing or lacks the host of `http`. Elsewhere, raftgate itself reports a missing
/// certificate.
Result<void> provide_certificate(const Context& context, const LocatedCluster& found,
                                 const LocalMember& member) {
    const std::string tls = tls_directory(member);
    if (tls.empty() || signing_of(found.folder, *found.spec) != Signing::here ||
        !may_name(member.folder, tls))
        return {};
    const std::optional<Holder> present = gate_in(tls);
    if (present && present->hosts == gate_holder(found.folder, tls, *found.spec, member.spec).hosts)
        return {};
    TRY(lock, FolderLock::take(found.folder, context.timeout));
    TRY(authorities, load_authorities(found.folder, found.spec->name));
    FolderMaker maker;
    Written written;
    TRY_VOID(certify_gateway(maker, authorities, tls, *found.spec, member.spec, {}, written));
    maker.keep();
    note(context, "issued a certificate for the gateway of " + member.spec.name);
    return {};
}

/// Waits for a gateway whose directory was removed and created again. Such a gateway has lost its lock and
/// pid file, so raftctl cannot stop it, but it exits within two seconds.
void wait_for_orphan(const LocalMember& gate) {
    if (listen_fault(gate.spec.http) != EADDRINUSE) return;
    const pid_t process = listener_among(all_processes(), gate.spec.http);
    if (process == 0 || config_of(process) != gate.config_file()) return;
    for (const Deadline deadline(kGateStartTime); !deadline.over() && pause_for(kGateInterval);)
        if (listen_fault(gate.spec.http) != EADDRINUSE) return;
}

/// Prepares for a new gateway process and returns its command line.
Result<std::vector<std::string>> prepare_gate(const Context& context, const LocatedCluster& found,
                                              const LocalMember& member) {
    const LocalMember gate = gate_beside(member);
    TRY(program, find_program(gate.program));
    // A running gateway is better than none, so it is not stopped if its successor could not start.
    if (running_process(gate) != 0) TRY_VOID(check_gate_address(found, member.spec, member.spec.http));
    TRY_VOID(provide_certificate(context, found, member));
    TRY_VOID(stop_members(context, {gate}));
    wait_for_orphan(gate);
    return std::vector<std::string>{program, "--config", gate.config_file()};
}

/// Starts or restarts the member's gateway, and returns once it listens.
Result<void> start_gate(const Context& context, const LocatedCluster& found, const LocalMember& member) {
    TRY(words, prepare_gate(context, found, member));
    TRY(launched, launch(context, std::move(words), gate_beside(member)));
    const Deadline deadline(std::max(kGateStartTime, context.timeout));
    while (true) {
        look_after(launched);
        const std::vector<std::string> lines = its_log(launched, kGateLogLines);
        const auto has_logged = [&](std::string_view name) {
            return std::ranges::any_of(
                lines, [&](const std::string& line) { return event_name(parse_log_event(line)) == name; });
        };
        if ((launched.service ? is_listening(member) : has_logged("started")) && !launched.exit) return {};
        if (launched.exit || deadline.over() || (!launched.service && has_logged("listen_waiting"))) {
            std::string text = launched.exit ? "exited immediately" : "is not listening yet";
            for (const std::string& line : lines) text += "\n    " + printable(line);
            return error(Errc::failed, text);
        }
        if (!pause_for(kGateInterval)) return error(Errc::failed, "interrupted");
    }
}

/// Prints a warning if `result` is an error. Returns true otherwise.
template <class Value>
bool succeeds_or_warns(const Context& context, const LocalMember& member, const Result<Value>& result) {
    if (result) return true;
    note(context, "warning: " + gate_beside(member).spec.name + ": " + result.error().what);
    if (!result.error().hint.empty()) note_hint(context, result.error().hint);
    return false;
}

std::vector<LocalMember> local_members_named(const LocatedCluster& found,
                                             const std::vector<std::string>& names) {
    auto members = local_members(found, {});
    if (!members) return {};
    std::erase_if(*members, [&](const LocalMember& member) {
        return !names.empty() && std::ranges::find(names, member.spec.name) == names.end();
    });
    return std::move(*members);
}

}  // namespace

LocalMember gate_beside(const LocalMember& member) {
    LocalMember gate = member;
    gate.program = "raftgate";
    gate.data_dir = member.folder;
    gate.spec.name = "the gateway of " + member.spec.name;
    return gate;
}

Gates start_gates(const Context& context, const LocatedCluster& found, const std::vector<std::string>& names,
                  const std::vector<std::string>& running) {
    Gates gates;
    for (const LocalMember& member : local_members_named(found, names)) {
        if (!conf::has_gateway(member.spec)) continue;
        if (!is_gateway_serving(found, member) && !wait_for_systemd_gateway(found, member)) {
            if (!succeeds_or_warns(context, member, start_gate(context, found, member))) continue;
            if (std::ranges::find(running, member.spec.name) != running.end())
                note(context, "started the gateway of " + member.spec.name);
        }
        gates.push_back(url_of(member));
    }
    return gates;
}

void print_gates(const Context& context, const Gates& gates) {
    std::string urls;
    for (const std::string& url : gates) urls += " " + url;
    if (!urls.empty()) note(context, "also over HTTP:" + urls);
}

void supervise_gateway(const Context& context, const LocatedCluster& found, const LocalMember& member) {
    if (!conf::has_gateway(member.spec)) return;
    const auto service = service_of(gate_beside(member));
    if (service && *service) return;  // the gateway has a unit of its own
    const auto words = prepare_gate(context, found, member);
    if (succeeds_or_warns(context, member, words))
        succeeds_or_warns(context, member, launch_supervised(*words, gate_beside(member)));
}

void reconcile_gateways(const Context& context, LocatedCluster found, const std::vector<std::string>& names) {
    auto spec = conf::load_cluster_spec(found.file);
    if (!spec) return;
    found.spec = std::move(*spec);
    Gates started;
    for (const LocalMember& member : local_members_named(found, names)) {
        if (running_process(member) == 0) continue;
        if (conf::has_gateway(member.spec)) {
            if (!is_gateway_serving(found, member) &&
                succeeds_or_warns(context, member, start_gate(context, found, member)))
                started.push_back(url_of(member));
        } else if (running_process(gate_beside(member)) != 0 &&
                   succeeds_or_warns(context, member, stop_gates(context, {member}))) {
            note(context, "stopped the gateway of " + member.spec.name);
        }
    }
    print_gates(context, started);
}

Result<std::vector<std::string>> stop_gates(const Context& context, const std::vector<LocalMember>& members,
                                            bool kill) {
    std::vector<LocalMember> gates;
    for (const LocalMember& member : members) gates.push_back(gate_beside(member));
    return stop_members(context, gates, kill);
}

Result<void> stop_former_gates(const Context& context, const LocatedCluster& found,
                               const pb::MemberList& list) {
    const auto spec = conf::load_cluster_spec(found.file);  // the change has updated the file
    std::error_code ignored;
    for (const auto& entry : fs::directory_iterator(found.folder, ignored)) {
        LocalMember member{{}, entry.path().string(), {}};
        const auto settings = conf::load_node_settings(member.config_file());
        if (!spec || !settings || !may_name(found.folder, member.folder) ||
            !fs::equivalent(conf::resolve_beside(member.config_file(), settings->cluster), found.file,
                            ignored))
            continue;
        member.spec.name = settings->name;
        const conf::MemberSpec* listed = conf::find_member(*spec, settings->name);
        const bool is_current =
            listed == nullptr
                ? find_name(list, settings->name) != nullptr
                : fs::equivalent(conf::resolve_beside(found.file, listed->data), member.folder, ignored);
        if (!is_current && running_process(gate_beside(member)) > 0) TRY_VOID(stop_gates(context, {member}));
    }
    return {};
}

bool is_gateway_serving(const LocatedCluster& found, const LocalMember& member) {
    if (!is_listening(member)) return false;
    conf::ClusterSpec alone;
    alone.members = {member.spec};
    std::vector<GatewayView> gateways = list_gateways(alone, found.folder, !tls_directory(member).empty());
    probe_all(gateways, [](const GatewayView&) { return kGatewayCheckTimeout; });
    return !gateways.empty() && gateways.front().state == GatewayView::State::up;
}

std::string actual_http(const LocalMember& member) {
    const pid_t process = running_process(gate_beside(member));
    if (process == 0) return conf::kHttpOff;
    if (process < 0) return conf::has_gateway(member.spec) ? member.spec.http : "unknown";
    if (is_bound_to(process, member.spec.http)) return member.spec.http;
    const std::string address = listening_address(process);
    return address.empty() ? "starting" : address;
}

Result<void> check_gate_address(const LocatedCluster& found, const conf::MemberSpec& member,
                                const std::string& address) {
    const std::optional<LocalMember> local = local_member(found, member.name);
    if (!conf::is_loopback(address) && (local ? tls_directory(*local) : found.tls).empty())
        return error(Errc::bad_input,
                     "the gateway cannot listen on " + address +
                         ": without TLS it cannot authenticate callers, so it needs a loopback address",
                     "raftctl tls init && raftctl tls gate " + member.name + " --host HOST");
    const std::string hint = "raftctl member set " + member.name + " --http HOST:PORT";
    const bool is_per_machine =
        conf::is_loopback(address) || conf::is_wildcard_host(conf::parse_host_port(address)->host);
    for (const conf::MemberSpec& other : found.spec ? found.spec->members : std::vector<conf::MemberSpec>()) {
        if (is_per_machine && !conf::is_loopback(other.peer)) continue;
        if (other.peer == address || other.client == address ||
            (other.http == address && other.name != member.name))
            return error(Errc::conflict, address + " is already an address of " + other.name, hint);
    }
    if (member.data.empty() || (member.id != NodeId{} && !local)) return {};
    const int fault = listen_fault(address);
    const pid_t own = local ? running_process(gate_beside(*local)) : 0;
    if (fault == 0 || own < 0 || (fault == EADDRINUSE && own > 0 && bound_address(own, address))) return {};
    return error(Errc::conflict, "the gateway cannot listen: " + describe_listen_error(address, fault), hint);
}

std::vector<conf::MemberSpec> discover_gateways(const LocatedCluster& found,
                                                std::vector<conf::MemberSpec> members) {
    if (!found.spec) return {};
    const std::vector<LocalMember> local = members_made_here(found);
    std::erase_if(members, [&](const conf::MemberSpec& member) {
        const conf::MemberSpec* listed = conf::find_member(*found.spec, member.name);
        return (listed != nullptr && !listed->http.empty()) ||
               std::ranges::any_of(local, [&](const LocalMember& one) { return one.spec.id == member.id; });
    });
    conf::ClusterSpec candidates;
    std::vector<conf::MemberSpec> known = found.spec->members;
    for (conf::MemberSpec& member : members) {
        member.http = default_http(member, known, !found.tls.empty(), false);
        known.push_back(member);
    }
    candidates.members = members;
    std::vector<GatewayView> gateways = list_gateways(candidates, found.folder, !found.tls.empty());
    probe_all(gateways, [](const GatewayView&) { return kGatewayCheckTimeout; });
    std::erase_if(members, [&](const conf::MemberSpec& member) {
        const auto gateway = std::ranges::find(gateways, member.name, &GatewayView::member);
        return gateway == gateways.end() || gateway->state != GatewayView::State::up;
    });
    return members;
}

void check_gateways(const LocatedCluster& found, ClusterView& view, Duration timeout) {
    if (!found.spec) return;
    std::vector<GatewayView> gateways = list_gateways(*found.spec, found.folder, !found.tls.empty());
    probe_all(gateways, [&](const GatewayView& gateway) {
        // Do not wait a second time for a machine that is probably down.
        const MemberView* member = view.find(gateway.member);
        const bool has_responded =
            member != nullptr && (member->status || member->denied || is_stopped(*member));
        return has_responded ? timeout : std::min(timeout, kSilentMachineTimeout);
    });
    add_gateways(view, std::move(gateways));
}

ClusterView observe_with_gateways(const LocatedCluster& found, Duration timeout) {
    ClusterView view = observe(found, timeout);
    check_gateways(found, view, timeout);
    return view;
}

}  // namespace raftd::cli
