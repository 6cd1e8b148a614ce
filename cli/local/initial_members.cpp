#include "cli/local/initial_members.h"

#include <algorithm>
#include <cerrno>

#include "base/format.h"
#include "cli/local/ports.h"
#include "conf/listeners.h"
#include "conf/member_address.h"
#include "conf/units.h"

namespace raftd::cli {
namespace {

constexpr uint32_t kFirstBasePort = 7101, kBlockPorts = 10;

/// Returns the first peer port of a block in which all ports for `count` members are free. A block spans a multiple of
/// kBlockPorts for each kind of listener, so that even a cluster of one keeps away from a larger cluster whose first
/// member is down. Otherwise, that cluster's clients would reach the new one.
uint32_t find_free_block(const InitialMembers& options, uint32_t count, const PortAllocator& ports,
                         const PortAllocator& http_ports) {
    const uint32_t width = (count + kBlockPorts - 1) / kBlockPorts * kBlockPorts;
    const auto is_free = [&](uint32_t base) {
        const uint32_t http = base + 2 * kClientPortOffset;
        if (!ports.is_range_free(base, width) || !ports.is_range_free(base + kClientPortOffset, width)) return false;
        if (options.http_host.empty()) return true;
        return http_ports.is_range_free(http, width) &&
               (!options.has_kafka || http_ports.is_range_free(http + kKafkaPortOffset, width));
    };

    uint32_t base = kFirstBasePort;
    while (base < kFirstEphemeralPort && !is_free(base)) base += kBlockPorts;
    return base;
}

}  // namespace

Result<void> add_local_members(const InitialMembers& options, conf::ClusterSpec& spec) {
    const uint64_t count = uint64_t{options.voters} + options.learners;
    if (options.voters == 0 || options.voters > conf::kVotersMax)
        return error(Errc::bad_input, fmt::format("--nodes {}: a cluster must have 1 to 9 voters", options.voters),
                     "three voters tolerate one failure, and five tolerate two");
    if (count > conf::kMembersMax)
        return error(Errc::bad_input, fmt::format("cannot create {} members: a cluster has at most 16", count));

    PortAllocator ports(options.host, options.parent_directory, options.replaced_cluster);
    PortAllocator other_host_ports(options.http_host, options.parent_directory, options.replaced_cluster);
    // Listeners on the same host share an allocator, so that no port is returned twice.
    PortAllocator& http_ports = options.http_host == options.host ? ports : other_host_ports;
    ports.reserve(options.avoided_ports);
    other_host_ports.reserve(options.avoided_ports);

    uint32_t peer = options.base_port;
    if (peer == 0) peer = find_free_block(options, static_cast<uint32_t>(count), ports, http_ports);
    uint32_t client = peer + kClientPortOffset;
    for (uint32_t i = 1; i <= count; ++i) {
        TRY(peer_port, ports.allocate(peer));
        TRY(client_port, ports.allocate(client));
        peer = peer_port + 1u;
        client = client_port + 1u;

        conf::MemberSpec member;
        member.id = NodeId{i};
        member.name = member.data = "n" + std::to_string(i);
        member.peer = conf::format_host_port(conf::HostPort{options.host, peer_port});
        member.client = conf::format_host_port(conf::HostPort{options.host, client_port});
        member.learner = i > options.voters;

        member.http = conf::kListenerOff;
        if (!options.http_host.empty()) {
            TRY(http_port, http_ports.allocate(client_port + kClientPortOffset));
            member.http = conf::format_host_port(conf::HostPort{options.http_host, http_port});
        }
        spec.members.push_back(std::move(member));
    }

    for (conf::MemberSpec& member : spec.members) {
        if (!options.has_kafka || !conf::has_gateway(member)) continue;
        TRY(port, http_ports.allocate(conf::parse_host_port(member.http)->port + kKafkaPortOffset));
        member.kafka = conf::format_host_port(conf::HostPort{options.http_host, port});
    }
    return {};
}

Result<void> check_member_addresses(const std::vector<conf::MemberSpec>& members, const std::set<std::string>& in_use) {
    for (const conf::MemberSpec& member : members)
        for (const std::string& address : {member.peer, member.client})
            if (!in_use.contains(address)) TRY_VOID(conf::check_member_address(member.name, address));

    for (const conf::MemberSpec& member : members)
        for (const conf::MemberSpec& other : members) {
            if (!conf::is_loopback(member.peer) || conf::is_loopback(other.peer)) continue;
            if (in_use.contains(member.peer) && in_use.contains(other.peer)) continue;
            // An address that cannot be bound here belongs to another machine.
            if (probe_listen_errno(other.peer) != EADDRNOTAVAIL) continue;
            return error(
                Errc::bad_input,
                fmt::format("{} at {} is not on this machine, so it cannot connect to {} at the loopback "
                            "address {}",
                            other.name, other.peer, member.name, member.peer),
                in_use.contains(member.peer)
                    ? fmt::format("first move {0} to a network address: raftctl member set {0} --peer HOST:PORT "
                                  "--client HOST:PORT",
                                  member.name)
                    : fmt::format("give {} the network address or host name of its machine", member.name));
        }
    return {};
}

namespace {

/// Returns the first address on `host`, from `first_port` upward, that neither `member` nor any of `others` on the same
/// machine uses and, if `is_local`, that is free now. `protocol` names the listener in the error.
Result<std::string> find_unused_address(std::string_view protocol, const conf::MemberSpec& member,
                                        const std::vector<conf::MemberSpec>& others, const std::string& host,
                                        uint32_t first_port, bool is_local) {
    const auto client = conf::parse_host_port(member.client);
    std::set<uint32_t> used_ports;
    const auto reserve = [&](const conf::MemberSpec& other) {
        const auto other_client = conf::parse_host_port(other.client);
        const bool shares_machine = (client && other_client && other_client->host == client->host) ||
                                    (conf::is_loopback(other.client) && conf::is_loopback(member.client));
        for (const std::string& text : {other.peer, other.client, other.http, other.kafka})
            if (const auto address = conf::parse_host_port(text); address && shares_machine)
                used_ports.insert(address->port);
    };

    reserve(member);
    std::ranges::for_each(others, reserve);

    for (uint32_t port = first_port; port <= UINT16_MAX; ++port) {
        const std::string address = conf::format_host_port(conf::HostPort{host, static_cast<uint16_t>(port)});
        if (!used_ports.contains(port) && (!is_local || can_listen(address))) return address;
    }
    return error(
        Errc::bad_input, fmt::format("the {} port of {} would be above 65535", protocol, member.name),
        "choose lower ports; by default, the HTTP port is the peer port + 200, and the Kafka port is 50 higher");
}

}  // namespace

Result<std::string> default_http_address(const conf::MemberSpec& member, const std::vector<conf::MemberSpec>& others,
                                         bool uses_tls, bool is_local) {
    const auto client = conf::parse_host_port(member.client);
    if (!client) return std::string(conf::kListenerOff);
    const std::string host = uses_tls || conf::is_loopback(member.client) ? client->host : "127.0.0.1";
    return find_unused_address("HTTP", member, others, host, uint32_t{client->port} + kClientPortOffset, is_local);
}

Result<std::string> inherited_http_address(const conf::MemberSpec& member, const std::string& former) {
    const auto address = conf::parse_host_port(former);
    if (!address) return former;
    return find_unused_address("HTTP", member, {}, address->host, address->port, true);
}

Result<std::string> default_kafka_address(const conf::MemberSpec& member, const std::vector<conf::MemberSpec>& others,
                                          bool is_local) {
    const auto http = conf::parse_host_port(member.http);
    if (!http) return std::string(conf::kListenerOff);
    return find_unused_address("Kafka", member, others, http->host, uint32_t{http->port} + kKafkaPortOffset, is_local);
}

}  // namespace raftd::cli
