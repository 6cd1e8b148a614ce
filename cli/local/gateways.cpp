#include "cli/local/gateways.h"

#include <algorithm>
#include <cerrno>
#include <filesystem>

#include "base/format.h"
#include "base/layout.h"
#include "base/log.h"
#include "cli/files/owner.h"
#include "cli/framework/deadline.h"
#include "cli/local/launch.h"
#include "cli/local/ports.h"
#include "cli/local/preflight.h"
#include "cli/local/stop_members.h"
#include "cli/local/supervision.h"
#include "cli/tls/tls_files.h"
#include "conf/gateway.h"
#include "conf/load.h"
#include "conf/units.h"
#include "io/asio/health_probe.h"
#include "io/asio/resolver.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

constexpr Duration kGatewayStartTimeout = seconds(5), kGatewayPollInterval = milliseconds(10);
constexpr Duration kProbeInterval = milliseconds(1);
constexpr size_t kGatewayLogLines = 5;

/// Returns the member's TLS directory, or an empty string if the member does not use TLS.
std::string tls_directory(const LocalMember& member) {
    const auto settings = conf::load_node_settings(member.config_file());
    return settings ? settings->tls.dir : std::string();
}

/// Returns the gateway's URL. A wildcard address is replaced by the first host in the certificate or,
/// without TLS, by the member's host.
std::string gateway_url(const LocalMember& member) {
    const std::string tls = tls_directory(member);
    if (tls.empty())
        return "http://" + conf::format_host_port(view::locate_listener(member.spec, member.spec.http, {})->address);

    const auto holder = load_gateway_holder(tls);
    auto address = conf::parse_host_port(member.spec.http);
    if (conf::is_wildcard_host(address->host) && holder && !holder->hosts.empty())
        address->host = holder->hosts.front();
    return "https://" + conf::format_host_port(*address);
}

/// Returns true if the gateway of the member in `member_dir` may listen on other addresses than loopback.
bool can_listen_remotely(const std::string& member_dir) {
    const auto settings = conf::load_node_settings(layout::settings_file(member_dir));
    return settings && (!settings->tls.dir.empty() || settings->listen_exposure == "unencrypted");
}

/// Adds the gateway's URL and the address that it advertises for its first Kafka listener.
void add_addresses(const LocalMember& member, GatewayAddresses& addresses) {
    addresses.members.push_back(member.spec.name);
    addresses.urls.push_back(gateway_url(member));

    const auto settings = conf::load_member_gateway(member.dir, member.spec);
    if (!settings || settings->kafka.empty()) return;
    conf::HostPort address = settings->kafka.front().advertised;
    if (address.port == 0) address.port = conf::parse_host_port(settings->kafka.front().listen)->port;
    addresses.kafka_brokers.push_back(conf::format_host_port(address));
}

view::GatewayHealth read_health(const io::asio::HealthProbe& probe, const std::string& failure) {
    const auto header = [&](const char* name) {
        const std::vector<std::string> values = probe.headers(name);
        return values.empty() ? std::string() : values.front();
    };
    return {failure, probe.headers("Raftd-Alarm"), header("Raftd-Registration"), header("Raftd-Kafka")};
}

/// Returns the process of the member's gateway. It counts as hidden if its sockets are, as when it has its own user.
ProcessState find_inspectable_gateway(const LocalMember& member) {
    const ProcessState state = find_process(gateway_of(member));
    const std::optional<pid_t> pid = visible_pid(state);
    if (pid && !can_inspect(*pid)) return HiddenProcess{};
    return state;
}

/// Returns true if process `pid` listens on `address`, as opposed to another host with the same port.
bool is_bound_to(pid_t pid, const std::string& address) {
    const auto bound = bound_address(pid, address);
    io::asio::Address parsed;
    if (!bound || !io::asio::parse_address(address, parsed)) return false;

    const auto candidates = io::asio::resolve_blocking(parsed, kGatewayCheckTimeout).addresses;
    return candidates.empty() || std::ranges::any_of(candidates, [&](const io::asio::SocketAddress& candidate) {
               return io::asio::host_of(io::asio::address_to_bind(candidate)) == io::asio::host_of(*bound);
           });
}

bool is_gateway_listening(const LocalMember& member) {
    return std::ranges::all_of(conf::kListenerKeys, [&](const conf::ListenerKey& key) {
        return actual_listener_address(member, key) == key.value_or_off(member.spec);
    });
}

/// Waits for systemd, which starts the gateway of a service once the member is ready.
bool wait_for_systemd_gateway(const LocatedCluster& cluster, const LocalMember& member) {
    const auto unit = find_unit(gateway_of(member));
    if (!unit || !*unit) return false;

    for (const Deadline deadline(kGatewayStartTimeout); deadline.wait_to_poll(kGatewayPollInterval);)
        if (is_gateway_listening(member)) return is_gateway_serving(cluster, member);
    return false;
}

/// Issues the gateway's certificate if the cluster's certificate authority is on this machine and the
/// certificate is missing or lacks the host of `http`. Elsewhere, raftgate itself reports a missing
/// certificate.
Result<void> provide_gateway_certificate(const Context& context, const LocatedCluster& cluster,
                                         const LocalMember& member) {
    const std::string tls = tls_directory(member);
    if (tls.empty() || locate_ca(cluster.dir, *cluster.spec) != CaLocation::local || !can_redirect_to(member.dir, tls))
        return {};

    const std::optional<CertificateHolder> existing = load_gateway_holder(tls);
    if (existing && existing->hosts == gateway_holder(cluster.dir, tls, *cluster.spec, member.spec).hosts) return {};

    TRY(lock, ClusterDirLock::acquire(cluster.dir, context.timeout));
    TRY(cas, load_cas(cluster.dir, cluster.spec->name));
    DirectoryBuilder builder;
    WrittenPaths written;
    TRY_VOID(ensure_gateway_certificate(builder, cas, tls, *cluster.spec, member.spec, {}, written));

    builder.commit();
    print_note(context, "issued a certificate for the gateway on " + member.spec.name);
    return {};
}

/// Prepares for a new gateway process and returns its command line.
Result<std::vector<std::string>> prepare_gateway(const Context& context, const LocatedCluster& cluster,
                                                 const LocalMember& member) {
    const MemberProgram gateway = gateway_of(member);
    TRY(program, find_program(gateway.executable()));

    // Keep the running gateway if its replacement would be unable to start.
    if (is_gateway_running(member)) {
        TRY_VOID(check_gateway_addresses(cluster, member.spec));
        TRY_VOID(check_gateway_settings(member.dir, member.spec));
    }

    TRY_VOID(provide_gateway_certificate(context, cluster, member));

    auto stopped = stop_programs(context, {gateway});
    // A hung gateway ignores SIGTERM, and has no state to lose.
    if (!stopped && stopped.error().reason == Reason::stop_timeout) stopped = stop_programs(context, {gateway}, true);
    if (!stopped) return stopped.error();

    wait_for_orphans(cluster.dir);
    return std::vector<std::string>{program, "--config", member.config_file()};
}

/// Returns an error with `message`. If an address of the gateway is unusable, the hint says how to change it.
Error gateway_start_error(const LocatedCluster& cluster, const LocalMember& member, std::string message) {
    const auto checked = check_gateway_addresses(cluster, member.spec);
    return error(Errc::failed, std::move(message), checked ? "" : checked.error().hint);
}

/// Waits for `raftctl run`, which starts a missing gateway at its next check.
Result<void> wait_for_supervised_gateway(const LocatedCluster& cluster, const LocalMember& member,
                                         const Deadline& deadline) {
    // A gateway that cannot have its Kafka port also listens for HTTP, until it exits.
    while (deadline.wait_to_poll(kGatewayPollInterval))
        if (actual_listener_address(member, conf::kHttpKey) == member.spec.http)
            return check_gateway_addresses(cluster, member.spec);
    if (is_interrupted()) return error(Errc::failed, "interrupted");
    return gateway_start_error(cluster, member, "is not listening; the output of raftctl run has the reason");
}

/// Starts or restarts the member's gateway, and returns once it listens.
Result<void> start_gateway(const Context& context, const LocatedCluster& cluster, const LocalMember& member) {
    TRY(args, prepare_gateway(context, cluster, member));
    const Duration timeout = std::max(kGatewayStartTimeout, context.timeout);
    if (is_supervised(member.dir)) return wait_for_supervised_gateway(cluster, member, Deadline(timeout));
    TRY(launched, launch(context, std::move(args), gateway_of(member)));

    const Deadline deadline(timeout);
    while (true) {
        poll_exit(launched);
        const std::vector<std::string> lines = read_log_since_launch(launched, kGatewayLogLines);
        const auto has_logged = [&](std::string_view name) {
            return std::ranges::any_of(lines,
                                       [&](const std::string& line) { return LogRecord::parse(line).event == name; });
        };

        // A detached gateway logs when it has started. For a systemd unit, the sockets are checked instead.
        if ((launched.unit ? is_gateway_listening(member) : has_logged("started")) && !launched.exit_code) return {};
        const bool has_failed = launched.exit_code || (!launched.unit && has_logged("listen_waiting"));
        if (!has_failed && deadline.wait_to_poll(kGatewayPollInterval)) continue;
        if (!has_failed && is_interrupted()) return error(Errc::failed, "interrupted");

        std::string text = launched.exit_code ? "exited immediately" : "is not listening yet";
        for (const std::string& line : lines) text += "\n    " + escape_unprintable(line);
        return gateway_start_error(cluster, member, text);
    }
}

/// Returns true if `result` is a success. Otherwise prints a warning and returns false.
template <class Value>
bool warn_if_failed(const Context& context, const LocalMember& member, const Result<Value>& result) {
    if (result) return true;
    print_important_warning(fmt::format("{}: {}", gateway_of(member).subject(), result.error().message));
    if (!result.error().hint.empty()) print_hint(context, result.error().hint);
    return false;
}

std::vector<LocalMember> local_members_named(const LocatedCluster& cluster, const std::vector<std::string>& names) {
    auto members = local_members(cluster, {});
    if (!members) return {};
    std::erase_if(*members, [&](const LocalMember& member) { return !is_member_selected(names, member.spec.name); });
    return std::move(*members);
}

}  // namespace

GatewayAddresses start_gateways(const Context& context, const LocatedCluster& cluster,
                                const std::vector<std::string>& names, const std::vector<std::string>& running) {
    GatewayAddresses addresses;
    for (const LocalMember& member : local_members_named(cluster, names)) {
        if (!conf::has_gateway(member.spec)) continue;

        if (!is_gateway_serving(cluster, member) && !wait_for_systemd_gateway(cluster, member)) {
            if (!warn_if_failed(context, member, start_gateway(context, cluster, member))) {
                addresses.failed.push_back(member.spec.name);
                continue;
            }
            if (std::ranges::find(running, member.spec.name) != running.end())
                print_note(context, "started the gateway for " + member.spec.name);
        }

        add_addresses(member, addresses);
    }
    return addresses;
}

void print_gateway_addresses(const Context& context, const LocatedCluster& cluster, const GatewayAddresses& addresses) {
    if (addresses.members.empty()) return;
    const bool is_complete =
        std::ssize(addresses.members) == std::ranges::count_if(cluster.spec->members, conf::has_gateway);
    const std::string scope = is_complete ? "" : fmt::format(" on {}", fmt::join(addresses.members, ", "));
    print_note(context, fmt::format("also over HTTP{}: {}", scope, fmt::join(addresses.urls, " ")));
    if (!addresses.kafka_brokers.empty())
        print_note(context, fmt::format("Kafka brokers{}: {}", scope, fmt::join(addresses.kafka_brokers, ",")));
}

void prepare_supervised_gateway(const Context& context, const LocatedCluster& cluster, const LocalMember& member) {
    const auto unit = find_unit(gateway_of(member));
    if (conf::has_gateway(member.spec) && !(unit && *unit))
        warn_if_failed(context, member, prepare_gateway(context, cluster, member));
}

GatewayAddresses adjust_gateways(const Context& context, const LocatedCluster& cluster,
                                 const std::vector<std::string>& names) {
    GatewayAddresses started;
    for (const LocalMember& member : local_members_named(cluster, names)) {
        if (!is_member_running(member)) continue;
        const bool is_wanted = conf::has_gateway(member.spec);
        if (is_wanted ? is_gateway_serving(cluster, member) : !is_gateway_running(member)) continue;

        const bool is_changed = is_wanted ? warn_if_failed(context, member, start_gateway(context, cluster, member))
                                          : warn_if_failed(context, member, stop_gateways(context, {member}));
        if (!is_changed)
            started.failed.push_back(member.spec.name);
        else if (is_wanted)
            add_addresses(member, started);
        else
            print_note(context, "stopped the gateway for " + member.spec.name);
    }
    return started;
}

Result<void> check_gateways_match(const LocatedCluster& cluster, const std::vector<std::string>& names,
                                  const std::vector<std::string>& failed) {
    for (const LocalMember& member : local_members_named(cluster, names)) {
        const std::string& name = member.spec.name;
        const bool has_failed = std::ranges::count(failed, name) != 0;
        if (!conf::has_gateway(member.spec)) {
            if (has_failed) return error(Errc::degraded, "the gateway of " + name + " is still running", "raftctl why");
        } else if (has_failed || (is_member_running(member) && !is_gateway_running(member))) {
            return error(Errc::degraded, name + " is running, but its gateway is down", "raftctl why");
        }
    }
    return {};
}

Result<std::vector<std::string>> stop_gateways(const Context& context, const std::vector<LocalMember>& members,
                                               bool kill) {
    std::vector<MemberProgram> gateways;
    for (const LocalMember& member : members) gateways.push_back(gateway_of(member));
    return stop_programs(context, gateways, kill);
}

Result<std::vector<std::string>> stop_with_gateways(const Context& context, const std::vector<LocalMember>& members,
                                                    std::vector<std::string>& stopped_gateways, bool kill) {
    const auto gateways = stop_gateways(context, members, kill);
    if (!gateways && is_interrupted()) return gateways.error();
    TRY(stopped, stop_members(context, members, kill));
    if (!gateways) return gateways.error();
    stopped_gateways = *gateways;
    return stopped;
}

void probe_gateways(std::vector<GatewayView>& gateways, const std::function<Duration(const GatewayView&)>& timeout_of) {
    std::map<GatewayView*, io::asio::HealthProbe> probes;
    for (GatewayView& gateway : gateways)
        if (!gateway.address.empty()) probes.try_emplace(&gateway, gateway.address, gateway.url.starts_with("https:"));

    // `clock` only measures the elapsed time. Each probe has its own timeout.
    for (const Deadline clock(seconds(3600)); !probes.empty();) {
        for (auto entry = probes.begin(); entry != probes.end();) {
            const Duration timeout = timeout_of(*entry->first);
            std::optional<std::string> result = entry->second.poll();
            if (!result && clock.elapsed() >= entry->second.patience(timeout))
                result = "no response within " + format_duration(timeout);
            if (result) entry->first->set_result(read_health(entry->second, *result));
            entry = result ? probes.erase(entry) : std::next(entry);
        }
        if (!probes.empty() && !sleep_interruptibly(kProbeInterval)) return;
    }
}

bool is_gateway_serving(const LocatedCluster& cluster, const LocalMember& member) {
    if (!is_gateway_listening(member)) return false;

    conf::ClusterSpec single_member;
    single_member.members = {member.spec};
    std::vector<GatewayView> gateways =
        list_gateways(single_member, cluster.dir, !tls_directory(member).empty()).gateways;
    probe_gateways(gateways, [](const GatewayView&) { return kGatewayCheckTimeout; });
    return !gateways.empty() && gateways.front().state == GatewayView::State::up;
}

std::string actual_listener_address(const LocalMember& member, const conf::ListenerKey& key) {
    const std::string configured = key.value_or_off(member.spec);
    const ProcessState state = find_inspectable_gateway(member);
    if (!has_process(state)) return conf::kListenerOff;

    const bool is_http = key.address == &conf::MemberSpec::http;
    if (is_hidden(state)) return is_http && !conf::has_gateway(member.spec) ? "unknown" : configured;

    const pid_t pid = *visible_pid(state);
    if (is_bound_to(pid, configured)) return configured;
    const std::vector<std::string> addresses = listening_addresses(pid);  // the HTTP listener is opened first
    if (is_http) return addresses.empty() ? "starting" : addresses.front();

    // A Kafka port is closed until the gateway has registered, and other ports may belong to named listeners.
    std::vector<GatewayView> gateway{{member.spec.name, "", addresses.empty() ? "" : addresses.front()}};
    probe_gateways(gateway, [](const GatewayView&) { return kGatewayCheckTimeout; });
    if (const auto& health = gateway.front().health; health && !health->registration.empty())
        return health->kafka.empty() ? conf::kListenerOff : health->kafka;
    return addresses.size() < 2 ? conf::kListenerOff : addresses.back();
}

Result<void> check_gateway_address(const LocatedCluster& cluster, const conf::MemberSpec& member,
                                   const conf::ListenerKey& key, const std::string& address) {
    const std::optional<LocalMember> local = find_local_member(cluster, member.name);

    // Without TLS, a member that has a non-loopback address must have the unencrypted exposure.
    const bool is_allowed = local
                                ? can_listen_remotely(local->dir)
                                : !cluster.tls_dir.empty() || (!member.peer.empty() && !conf::is_loopback(member.peer));
    if (const auto checked = conf::require_loopback(address, &member); !checked && !is_allowed)
        return error(Errc::bad_input, checked.error().message, checked.error().hint);

    const std::string hint = fmt::format("raftctl member set {} --{} HOST:PORT", member.name, key.name);
    // A loopback or wildcard address exists on every machine, so only members on loopback addresses can conflict with
    // it.
    const bool is_per_machine =
        conf::is_loopback(address) || conf::is_wildcard_host(conf::parse_host_port(address)->host);
    for (const conf::MemberSpec& other : cluster.spec ? cluster.spec->members : std::vector<conf::MemberSpec>()) {
        if (is_per_machine && !conf::is_loopback(other.peer)) continue;
        const auto is_assigned = [&](const conf::ListenerKey& other_key) {
            const std::string& assigned = other.*other_key.address;
            if (other.name != member.name) return assigned == address;
            // The probe below cannot detect this conflict, because it counts the gateway's sockets as closed.
            return other_key.name != key.name && (assigned == address || addresses_conflict(assigned, address));
        };
        if (other.peer == address || other.client == address || std::ranges::any_of(conf::kListenerKeys, is_assigned))
            return error(Errc::conflict, fmt::format("{} is already assigned to {}", address, other.name), hint);
    }

    // The address can be probed only on the gateway's own machine.
    if (member.data.empty() || (member.id != NodeId{} && !local)) return {};

    // The running gateway will release its ports. If it is hidden, it may be the one that occupies the address.
    const ProcessState own = local ? find_inspectable_gateway(*local) : NoProcess{};
    std::vector<pid_t> stopping;
    if (const auto pid = visible_pid(own)) stopping.push_back(*pid);
    const int err = probe_listen_errno(address, stopping);
    if (err == 0 || is_hidden(own)) return {};
    return error(Errc::conflict, "the gateway cannot listen: " + describe_listen_error(address, err, stopping), hint);
}

Result<void> check_gateway_addresses(const LocatedCluster& cluster, const conf::MemberSpec& member) {
    for (const conf::ListenerKey& key : conf::kListenerKeys)
        if (key.value_or_off(member) != conf::kListenerOff)
            TRY_VOID(check_gateway_address(cluster, member, key, member.*key.address));
    return {};
}

Result<void> check_gateway_can_restart(const LocalMember& member) {
    if (!conf::has_gateway(member.spec) || !is_gateway_running(member)) return {};
    return check_gateway_settings(member.dir, member.spec);
}

Result<void> check_gateway_settings(const std::string& member_dir, const conf::MemberSpec& member) {
    TRY(settings, conf::load_member_gateway(member_dir, member));
    const auto node = conf::load_node_settings(layout::settings_file(member_dir));
    if (!settings.certificate.empty() && node && node->tls.dir.empty())
        return error(Errc::bad_input,
                     fmt::format("cannot use the certificate {}: HTTPS requires a cluster with TLS to authenticate "
                                 "callers",
                                 settings.certificate),
                     "raftctl tls init");

    if (can_listen_remotely(member_dir)) return {};
    for (const conf::KafkaListenerSettings& listener : settings.kafka)
        TRY_VOID(conf::require_loopback(listener.listen, &member));
    return {};
}

}  // namespace raftd::cli
