#include "cli/local/address_check.h"

#include <algorithm>

#include "base/format.h"
#include "cli/files/owner.h"
#include "cli/local/ports.h"
#include "cli/local/survey.h"
#include "conf/address_file.h"
#include "conf/config_index.h"
#include "conf/exposure.h"
#include "conf/load.h"
#include "io/asio/resolver.h"

namespace raftd::cli {
namespace {

constexpr Duration kAddressLookupTimeout = seconds(2);

/// Returns the peer and client address that a member listens on. Its raftd.toml overrides cluster.toml.
std::vector<std::string> listen_addresses(const LocatedCluster& cluster, const LocalMember& member) {
    const auto settings = conf::load_node_settings(member.config_file());
    return conf::listen_addresses(settings ? *settings : conf::NodeSettings(),
                                  predict_addresses(*cluster.spec, member));
}

/// Returns true if the peer address of any member resolves to something other than loopback.
bool is_multi_machine(const conf::ClusterSpec& spec) {
    return std::ranges::any_of(spec.members, [](const conf::MemberSpec& member) {
        io::asio::Address address;
        if (!io::asio::parse_address(member.peer, address)) return false;
        const auto resolution = io::asio::resolve_blocking(address, kAddressLookupTimeout);
        return !resolution.addresses.empty() && !io::asio::is_loopback(resolution.addresses.front());
    });
}

/// Returns a problem if the address `text` does not resolve, is not on this machine, or has a host name that leads to
/// loopback. Ignores Unix sockets and malformed addresses.
std::optional<AddressProblem> check_listen_address(const conf::ClusterSpec& spec, const LocalMember& member,
                                                   const std::string& text) {
    using Kind = AddressProblem::Kind;
    io::asio::Address address;
    if (!io::asio::parse_address(text, address) || address.is_unix) return std::nullopt;

    const std::string& name = member.spec.name;
    const io::asio::Resolution resolution = io::asio::resolve_blocking(address, kAddressLookupTimeout);
    const auto local_address = std::ranges::find_if(resolution.addresses, io::asio::is_own_address);

    // A running daemon keeps the address that it bound, whatever the name resolves to now.
    const std::optional<pid_t> pid = visible_pid(find_process(daemon_of(member)));
    auto bound = pid ? bound_address(*pid, text) : std::nullopt;
    if (!bound && local_address != resolution.addresses.end()) bound = *local_address;
    if (bound && io::asio::is_loopback_alias(address, *bound))
        return AddressProblem{
            Kind::loopback, name,
            fmt::format("other machines cannot reach {} at {}: on its machine, {} resolves to the loopback "
                        "address {}",
                        name, text, address.host, io::asio::host_of(*bound)),
            "on each member's machine, map the member's host name to its network address in /etc/hosts (or "
            "set peer and client to 0.0.0.0:PORT under [listen] in raftd.toml), then restart the member",
            !is_multi_machine(spec)};

    const std::string prefix = fmt::format("{} cannot listen on {}: ", name, text);
    const std::string retry = "; if the member is running, it will retry automatically";
    if (resolution.addresses.empty())
        return AddressProblem{Kind::unresolved, name,
                              fmt::format("{}cannot resolve {}: {}", prefix, address.host, resolution.error),
                              "check the name, the name server and /etc/hosts" + retry};
    if (local_address == resolution.addresses.end())
        return AddressProblem{
            Kind::not_local, name,
            prefix + io::asio::host_of(resolution.addresses.front()) + " is not an address of this machine",
            "check the address and the network interface" + retry};
    return std::nullopt;
}

}  // namespace

conf::MemberSpec predict_addresses(const conf::ClusterSpec& file, const LocalMember& member) {
    conf::MemberSpec predicted = member.spec;
    if (conf::has_config_index(file)) return predicted;

    const ScopedImpersonation as_owner(member.dir);
    const auto recorded = conf::read_addresses(member.dir);
    const bool is_known = recorded && recorded->id == member.spec.id;
    predicted.peer = is_known ? recorded->peer : "";
    predicted.client = is_known ? recorded->client : "";
    return predicted;
}

std::vector<AddressProblem> find_address_problems(const LocatedCluster& cluster,
                                                  const std::vector<LocalMember>& members) {
    std::vector<AddressProblem> problems;
    if (members.empty()) return problems;

    // Start all lookups before waiting for any, so that their timeouts overlap.
    const auto prefetch = [](const std::string& text) {
        if (io::asio::Address address; io::asio::parse_address(text, address) && !address.is_unix)
            io::asio::start_lookup(address);
    };
    for (const conf::MemberSpec& member : cluster.spec->members) prefetch(member.peer);
    for (const LocalMember& member : members) std::ranges::for_each(listen_addresses(cluster, member), prefetch);

    for (const LocalMember& member : members)
        for (const std::string& address : listen_addresses(cluster, member))
            if (auto problem = check_listen_address(*cluster.spec, member, address)) {
                problems.push_back(std::move(*problem));
                break;
            }
    return problems;
}

}  // namespace raftd::cli
