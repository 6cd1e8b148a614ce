#include "io/asio/socket_owners.h"

#include <linux/inet_diag.h>
#include <linux/netlink.h>
#include <linux/sock_diag.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <unistd.h>

#include <cerrno>
#include <cstring>
#include <fstream>

namespace raftd::io::asio {
namespace {

constexpr uid_t kDefaultOverflowUser = 65534;
constexpr uint32_t kLoopbackInterface = 1;  // the same in every network namespace
constexpr int kTableReadsMax = 2;           // for one connection, because a read can miss a socket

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

/// Returns how many connections wait to be accepted by `listener`, or 0 if the system does not tell.
uint32_t count_waiting(int listener) {
    tcp_info info{};
    socklen_t bytes = sizeof info;
    const bool is_known = ::getsockopt(listener, IPPROTO_TCP, TCP_INFO, &info, &bytes) == 0;
    return is_known && info.tcpi_state == TCP_LISTEN ? info.tcpi_unacked : 0;
}

bool was_reset(int socket) { return remote_address(socket).bytes == 0; }

bool has_received_close(int socket) {
    pollfd entry{socket, POLLRDHUP, 0};
    return ::poll(&entry, 1, 0) != 0;
}

}  // namespace

SocketOwners::SocketOwners() : unmapped_user_(find_unmapped_user()) {
    // A list of the sockets in no state is empty, and fails only if the kernel cannot describe TCP sockets.
    const DiagRequest request = make_diag_request(NLM_F_REQUEST | NLM_F_DUMP, AF_INET);
    DiagReply reply{};
    netlink_ = ::socket(AF_NETLINK, SOCK_DGRAM | SOCK_CLOEXEC, NETLINK_SOCK_DIAG);
    netlink_error_ = netlink_ < 0 ? errno : query_kernel(netlink_, request, reply);
    if (netlink_error_ != 0) table_.emplace();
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

    if (!table_ || is_own_listener_listed()) return {};
    return os_error(Errc::failed, "/proc/self/net/tcp does not list the sockets, and sock_diag fails", netlink_error_,
                    "mount /proc, or allow AF_NETLINK sockets on a kernel with the module tcp_diag");
}

/// Tests the list with a temporary listener, because some systems have the files but leave them empty.
bool SocketOwners::is_own_listener_listed() {
    for (const char* host : {"127.0.0.1", "::1"}) {
        int failure = 0;
        const std::vector<SocketAddress> addresses = numeric_addresses({false, host, "0"});
        const int socket = addresses.empty() ? -1 : bind_socket(addresses.front(), failure);
        if (socket < 0) continue;

        std::optional<uid_t> user;
        const bool is_listening = start_listening(socket) == 0;
        for (int reads = 0; is_listening && !user && reads < kTableReadsMax; ++reads) {
            read_table();
            user = owner_of(find_listening(listed_, tcp_end_of(local_address(socket))));
        }
        ::close(socket);
        return user == ::geteuid();
    }
    return false;
}

std::optional<uid_t> SocketOwners::find_caller(AcceptQueue& queue, int socket, const SocketAddress& remote) {
    const Wanted wanted{.local = remote, .remote = local_address(socket)};
    const std::optional<TcpSocket> found = table_ ? find_listed_caller(queue, socket, wanted) : find(wanted);

    // After a reset, the caller's port is free. Another user may be connecting from that port, or have connected.
    if (!found || found->state == TCP_SYN_SENT || was_reset(socket)) return std::nullopt;
    return owner_of(found);
}

/// Reads the list only once for all the connections that are waiting, and again if it lacks the caller.
std::optional<TcpSocket> SocketOwners::find_listed_caller(AcceptQueue& queue, int socket, const Wanted& wanted) {
    std::optional<TcpSocket> found;
    if (queue.listed > 0) {
        --queue.listed;
        found = find(wanted);
    }

    for (int reads = 0; !found && reads < kTableReadsMax && !was_reset(socket); ++reads) {
        queue.listed = count_waiting(queue.listener);  // before the read, so that these are older than the list
        read_table();
        found = find(wanted);
    }
    return found;
}

// The listener alone proves nothing, because a stranger can accept the connection and then make way for a member. So
// the listener is looked up first. If the connection still waits afterward, its listener has been open all the time.
SocketOwners::Callee SocketOwners::find_callee(int socket, const SocketAddress& remote) {
    const Wanted far_end{.local = remote, .remote = local_address(socket)};
    Wanted listener = far_end;
    set_port(listener.remote, 0);

    Callee callee;
    for (int reads = 0; !callee.user && !callee.is_closed && reads < kTableReadsMax; ++reads) {
        if (table_) read_table();
        const std::optional<TcpSocket> listening = find(listener);
        const std::optional<TcpSocket> far = find(far_end);
        if (far && far->has_process) return {owner_of(far), was_reset(socket)};

        // Some systems do not list a socket that has no process.
        const bool is_waiting = !far || far->state == TCP_ESTABLISHED || far->state == TCP_SYN_RECV;
        callee = {owner_of(listening), !is_waiting || has_received_close(socket)};
    }
    return callee;
}

/// Asks sock_diag, or else searches the list as it was last read.
std::optional<TcpSocket> SocketOwners::find(const Wanted& wanted) {
    const TcpEnds ends{tcp_end_of(wanted.local), tcp_end_of(wanted.remote)};
    if (table_) return ends.remote.port == 0 ? find_listening(listed_, ends.local) : find_connected(listed_, ends);

    DiagRequest request = make_diag_request(NLM_F_REQUEST, wanted.local.storage.ss_family);
    request.header.nlmsg_seq = ++sequence_;
    inet_diag_sockid& id = request.query.id;
    copy_endpoint(wanted.local, id.idiag_src, id.idiag_sport);
    copy_endpoint(wanted.remote, id.idiag_dst, id.idiag_dport);
    id.idiag_if = kLoopbackInterface;  // also matches a socket that is not bound to an interface
    id.idiag_cookie[0] = id.idiag_cookie[1] = INET_DIAG_NOCOOKIE;

    DiagReply reply{};
    if (query_kernel(netlink_, request, reply) != 0) return std::nullopt;
    // If no connection matches, the kernel describes the listener that would get a new one.
    const inet_diag_msg& found = reply.socket;
    if (found.id.idiag_dport != id.idiag_dport) return std::nullopt;
    return TcpSocket{ends, found.idiag_state, found.idiag_inode != 0, found.idiag_uid};
}

void SocketOwners::read_table() {
    listed_ = table_->read();
    ++table_reads_;
}

std::optional<uid_t> SocketOwners::owner_of(const std::optional<TcpSocket>& socket) const {
    // A socket that its process has closed may be reported as root's, but its data is still readable.
    if (!socket || !socket->has_process || unmapped_user_ == socket->user) return std::nullopt;
    return socket->user;
}

}  // namespace raftd::io::asio
