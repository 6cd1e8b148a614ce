#include "io/asio/stream_socket.h"

#include <linux/sock_diag.h>
#include <linux/sockios.h>
#include <poll.h>
#include <sys/ioctl.h>

#include <cerrno>

namespace raftd::io::asio {
namespace {

/// Counts the `result` of a receive or a send in `failures`, and replaces each temporary error with EAGAIN.
ssize_t record_result(ssize_t result, uint32_t& failures) {
    failures = result < 0 ? failures + 1 : 0;
    const bool is_temporary = errno == EINTR || errno == ENOBUFS || errno == ENOMEM;
    if (result < 0 && is_temporary) errno = EAGAIN;
    return result;
}

}  // namespace

ssize_t StreamSocket::receive(MutableBytes into, int flags) {
    return record_result(::recv(native_handle(), into.data(), into.size(), flags | MSG_DONTWAIT), failed_reads_);
}

ssize_t StreamSocket::send(std::span<iovec> parts) {
    msghdr message{};
    message.msg_iov = parts.data();
    message.msg_iovlen = parts.size();
    const ssize_t sent = ::sendmsg(native_handle(), &message, MSG_DONTWAIT | MSG_NOSIGNAL);
    if (sent > 0) is_send_buffer_empty_ = false;
    if (sent > 0 && limit_ != nullptr) limit_->add(static_cast<uint64_t>(sent));
    return record_result(sent, failed_writes_);
}

std::optional<Caller> StreamSocket::accept(AccessCheck& access, bool uses_tls) {
    SocketAddress remote;
    remote.bytes = sizeof remote.storage;
    auto* address = reinterpret_cast<sockaddr*>(&remote.storage);
    const int socket = ::accept4(native_handle(), address, &remote.bytes, SOCK_NONBLOCK | SOCK_CLOEXEC);
    failed_reads_ = socket < 0 ? failed_reads_ + 1 : 0;
    if (socket >= 0) {
        const uint64_t lookups_before = access.slow_lookups();
        queue_.listener = native_handle();
        Admission admission = access.admit(queue_, socket, remote, uses_tls);
        return Caller{socket, remote, std::move(admission),
                      access.slow_lookups() == lookups_before ? 1 : kSlowLookupCost};
    }
    queue_.listed = 0;  // a failed call may have removed a connection from the queue

    // These errors concern only one call or one connection, so the next connection can be accepted.
    const bool is_temporary = errno == EINTR || errno == ECONNABORTED || errno == EPROTO;
    if (is_temporary) errno = EAGAIN;
    return std::nullopt;
}

bool StreamSocket::has_peer_closed(bool includes_half_close) {
    pollfd entry{native_handle(), includes_half_close ? short{POLLRDHUP} : short{0}, 0};
    return ::poll(&entry, 1, 0) == 1;
}

void StreamSocket::set_abortive(bool is_on) {
    if (is_abortive_ == is_on) return;
    is_abortive_ = is_on;
    const ::linger option{is_on, 0};
    ::setsockopt(native_handle(), SOL_SOCKET, SO_LINGER, &option, sizeof option);
}

uint64_t StreamSocket::send_buffer_bytes() {
    if (is_send_buffer_empty_ || !is_open()) return 0;
    const uint32_t bytes = socket_memory_bytes(native_handle(), SK_MEMINFO_WMEM_QUEUED);
    is_send_buffer_empty_ = bytes == 0;
    return bytes;
}

bool StreamSocket::has_backlog() {
    const uint64_t bytes = send_buffer_bytes();
    if (bytes == 0) return false;
    int unsent_bytes = 0;
    ::ioctl(native_handle(), SIOCOUTQNSD, &unsent_bytes);
    return unsent_bytes > 0 || bytes > kBacklogBytesMin;
}

}  // namespace raftd::io::asio
