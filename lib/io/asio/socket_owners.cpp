#include "io/asio/socket_owners.h"

#include <linux/inet_diag.h>
#include <linux/netlink.h>
#include <linux/sock_diag.h>
#include <netinet/tcp.h>
#include <unistd.h>

#include <cerrno>
#include <cstring>
#include <fstream>

namespace raftd::io::asio {
namespace {

constexpr uid_t kDefaultOverflowUser = 65534;
constexpr uint32_t kLoopbackInterface = 1;  // the same in every network namespace

struct DiagRequest {
    nlmsghdr header;
    inet_diag_req_v2 query;
};
/// The start of a reply. The kernel discards the attributes that follow, because they do not fit.
struct DiagReply {
    nlmsghdr header;
    union {
        inet_diag_msg socket;  // for SOCK_DIAG_BY_FAMILY
        int status;            // for NLMSG_ERROR and NLMSG_DONE: 0 or a negated errno value
    };
};

/// Returns the ID under which the kernel reports every user that this user namespace does not map, or std::nullopt if
/// the namespace maps all users.
std::optional<uid_t> find_unmapped_user() {
    std::ifstream map("/proc/self/uid_map");
    uint64_t mapped = 0;
    for (uint64_t inside = 0, outside = 0, count = 0; map >> inside >> outside >> count;) mapped += count;
    if (mapped == UINT32_MAX) return std::nullopt;

    uid_t overflow = 0;
    return std::ifstream("/proc/sys/kernel/overflowuid") >> overflow ? overflow : kDefaultOverflowUser;
}

DiagRequest make_diag_request(uint16_t flags, sa_family_t family) {
    DiagRequest request{};
    request.header.nlmsg_len = sizeof request;
    request.header.nlmsg_type = SOCK_DIAG_BY_FAMILY;
    request.header.nlmsg_flags = flags;
    request.query.sdiag_family = static_cast<uint8_t>(family);
    request.query.sdiag_protocol = IPPROTO_TCP;
    return request;
}

/// Copies one end of a connection into a query. The kernel treats a pair of IPv4-mapped addresses as IPv4.
void copy_endpoint(const SocketAddress& address, __be32 (&host)[4], __be16& port) {
    if (address.storage.ss_family == AF_INET6) {
        const auto* ipv6 = reinterpret_cast<const sockaddr_in6*>(address.get());
        std::memcpy(host, &ipv6->sin6_addr, sizeof ipv6->sin6_addr);
        port = ipv6->sin6_port;
    } else {
        const auto* ipv4 = reinterpret_cast<const sockaddr_in*>(address.get());
        host[0] = ipv4->sin_addr.s_addr;
        port = ipv4->sin_port;
    }
}

/// Sends `request` and receives its reply, which the kernel queues before the send returns. Returns 0 or an errno
/// value.
int query_kernel(int netlink, const DiagRequest& request, DiagReply& reply) {
    if (::send(netlink, &request, sizeof request, 0) < 0) return errno;
    // The reply to an earlier request remains if receiving it has failed.
    do {
        if (::recv(netlink, &reply, sizeof reply, MSG_DONTWAIT) < 0) return errno;
    } while (reply.header.nlmsg_seq != request.header.nlmsg_seq);
    return reply.header.nlmsg_type == SOCK_DIAG_BY_FAMILY ? 0 : -reply.status;
}

}  // namespace

SocketOwners::SocketOwners() : unmapped_user_(find_unmapped_user()) {
    netlink_ = ::socket(AF_NETLINK, SOCK_DGRAM | SOCK_CLOEXEC, NETLINK_SOCK_DIAG);
    if (netlink_ < 0) open_error_ = errno;
}

SocketOwners::~SocketOwners() {
    if (netlink_ >= 0) ::close(netlink_);
}

Result<void> SocketOwners::check_usable() {
    if (unmapped_user_ == ::geteuid())
        return error(Errc::failed,
                     "in its user namespace, this process has the ID " + std::to_string(::geteuid()) +
                         ", which also stands for all unmapped users",
                     "run it as another user");

    // A list of the sockets in no state is empty, and fails only if the kernel cannot describe TCP sockets.
    DiagRequest request = make_diag_request(NLM_F_REQUEST | NLM_F_DUMP, AF_INET);
    request.header.nlmsg_seq = ++sequence_;
    DiagReply reply{};
    const int failure = netlink_ < 0 ? open_error_ : query_kernel(netlink_, request, reply);
    if (failure == 0) return {};
    return os_error(Errc::failed, "sock_diag", failure,
                    "allow AF_NETLINK sockets, as in RestrictAddressFamilies of a systemd unit, and use a kernel with "
                    "the module tcp_diag");
}

std::optional<uid_t> SocketOwners::find_caller(int socket, const SocketAddress& remote) {
    DiagRequest request = make_diag_request(NLM_F_REQUEST, remote.storage.ss_family);
    request.header.nlmsg_seq = ++sequence_;
    inet_diag_sockid& wanted = request.query.id;
    copy_endpoint(remote, wanted.idiag_src, wanted.idiag_sport);
    copy_endpoint(local_address(socket), wanted.idiag_dst, wanted.idiag_dport);
    wanted.idiag_if = kLoopbackInterface;  // also matches a socket that is not bound to an interface
    wanted.idiag_cookie[0] = wanted.idiag_cookie[1] = INET_DIAG_NOCOOKIE;

    DiagReply reply{};
    if (query_kernel(netlink_, request, reply) != 0) return std::nullopt;
    const inet_diag_msg& found = reply.socket;

    // A socket that its process has closed has no inode and may be reported as root's, but its data is still readable.
    if (found.idiag_inode == 0) return std::nullopt;
    // After a reset, the caller's port is free. The kernel then describes a listener that has taken the port.
    if (found.id.idiag_dport != wanted.idiag_dport) return std::nullopt;
    // Another user may also be connecting from that port, or have connected, in which case `socket` has lost its peer.
    if (found.idiag_state == TCP_SYN_SENT || remote_address(socket).bytes == 0) return std::nullopt;

    if (unmapped_user_ == found.idiag_uid) return std::nullopt;
    return found.idiag_uid;
}

}  // namespace raftd::io::asio
