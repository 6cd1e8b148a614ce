#include "kv/caller.h"

#include <linux/inet_diag.h>
#include <linux/netlink.h>
#include <linux/sock_diag.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <unistd.h>

#include <cstring>

namespace kv {
namespace {

union Address {
    sockaddr any;
    sockaddr_in ipv4;
    sockaddr_in6 ipv6;
};

/// Copies the end of `fd` that `get_name` returns. Returns its address family, or AF_UNSPEC if it has none.
sa_family_t read_end(int fd, decltype(&::getsockname) get_name, __be32 (&host)[4], __be16& port) {
    Address address{};
    socklen_t size = sizeof address;
    if (get_name(fd, &address.any, &size) != 0) return AF_UNSPEC;

    const bool is_ipv6 = address.any.sa_family == AF_INET6;
    port = is_ipv6 ? address.ipv6.sin6_port : address.ipv4.sin_port;
    if (is_ipv6)
        std::memcpy(host, &address.ipv6.sin6_addr, sizeof host);
    else
        host[0] = address.ipv4.sin_addr.s_addr;
    return address.any.sa_family;
}

}  // namespace

std::optional<uid_t> find_caller(int fd) {
    struct {
        nlmsghdr header;
        inet_diag_req_v2 body;
    } request{};
    request.header = {sizeof request, SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST, 0, 0};
    request.body.sdiag_protocol = IPPROTO_TCP;

    // The request describes the caller's socket, whose source is the remote end of `fd`.
    inet_diag_sockid& id = request.body.id;
    request.body.sdiag_family = static_cast<uint8_t>(read_end(fd, ::getpeername, id.idiag_src, id.idiag_sport));
    read_end(fd, ::getsockname, id.idiag_dst, id.idiag_dport);
    id.idiag_cookie[0] = id.idiag_cookie[1] = INET_DIAG_NOCOOKIE;

    // The kernel queues its reply before send() returns.
    struct {
        nlmsghdr header;
        inet_diag_msg body;
    } reply{};
    const int netlink = ::socket(AF_NETLINK, SOCK_DGRAM | SOCK_CLOEXEC, NETLINK_SOCK_DIAG);
    if (netlink < 0) return std::nullopt;
    if (::send(netlink, &request, sizeof request, 0) > 0) ::recv(netlink, &reply, sizeof reply, MSG_DONTWAIT);
    ::close(netlink);
    if (reply.header.nlmsg_type != SOCK_DIAG_BY_FAMILY) return std::nullopt;

    // A closed socket has no inode, and is reported as root's. After a reset, `fd` has no peer, and the reply can
    // describe another socket that has taken the caller's port.
    const bool is_open = reply.body.idiag_inode != 0 && reply.body.idiag_state != TCP_SYN_SENT;
    const bool is_same = reply.body.id.idiag_dport == id.idiag_dport &&
                         read_end(fd, ::getpeername, id.idiag_src, id.idiag_sport) != AF_UNSPEC;
    return is_open && is_same ? std::optional<uid_t>(reply.body.idiag_uid) : std::nullopt;
}

}  // namespace kv
