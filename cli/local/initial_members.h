// Chooses the names and addresses of a new cluster's members on this machine.
#pragma once

#include <set>
#include <string>

#include "base/result.h"
#include "conf/settings.h"
#include "conf/units.h"

namespace raftd::cli {

/// The number of local members to create and the addresses that they listen on.
struct InitialMembers {
    uint32_t voters = 3, learners = 0;
    /// The first peer port to try. Client ports start kClientPortOffset higher, and HTTP ports twice that. If 0,
    /// the members get the first block of ports, from 7101 on, in which no port is in use.
    uint32_t base_port = 0;
    std::set<uint32_t> avoided_ports;     // count as in use
    std::string http_host = "127.0.0.1";  // where the gateways listen; empty for no gateways
    bool has_kafka = false;  // the gateways also listen for Kafka clients, kKafkaPortOffset above their HTTP ports
    std::string host = "127.0.0.1";
    std::string parent_directory;  // absolute; the ports of the clusters in this directory are avoided
    ClusterId replaced_cluster{};  // a cluster whose ports may be reused
};
using conf::kClientPortOffset;
inline constexpr uint32_t kKafkaPortOffset = 50;

/// Adds the members n1, n2, ... to `spec`, with IDs from 1 and ports that are currently free. Errors:
/// bad_input if a count or a host is invalid; conflict if no port is free.
Result<void> add_local_members(const InitialMembers& options, conf::ClusterSpec& spec);

/// Checks that the other machines can connect to `members`, which is a complete membership. Fails with `bad_input` if
/// conf::check_member_address() rejects an address, or if one peer address is a loopback address and another belongs to
/// a different machine. The addresses in `in_use` are accepted, so that an existing cluster can be corrected in steps.
Result<void> check_member_addresses(const std::vector<conf::MemberSpec>& members,
                                    const std::set<std::string>& in_use = {});

/// Returns the default `http` for a new member: the first port from 100 above its client port that neither
/// `member` nor any of `others` on the same host uses and, if `is_local`, that is free now. Without TLS, a
/// gateway cannot authenticate its callers and listens on loopback. Returns "off" if the client address is
/// invalid. Errors: bad_input if no port is free.
Result<std::string> default_http_address(const conf::MemberSpec& member, const std::vector<conf::MemberSpec>& others,
                                         bool uses_tls, bool is_local);
/// Returns `http` for a local `member` whose predecessor had the value `former`. Keeps the host, and takes the next
/// free port if that port is in use. Returns `former` if it is not an address. Errors: as above.
Result<std::string> inherited_http_address(const conf::MemberSpec& member, const std::string& former);
/// Returns the default `kafka` for a new member. The host is that of the member's `http` address, and the port is
/// chosen as in default_http_address(), starting 50 above the HTTP port. Returns "off" if the member has no gateway.
/// Errors: bad_input if no port is free.
Result<std::string> default_kafka_address(const conf::MemberSpec& member, const std::vector<conf::MemberSpec>& others,
                                          bool is_local);

}  // namespace raftd::cli
