// RealNetwork: the TLS handshake and the encryption between sockets and frames. The node learns of a
// connection only after both ends have authenticated.
#include <sys/socket.h>

#include <array>
#include <cerrno>

#include "io/asio/network.h"

namespace raftd::io::asio {
namespace {

constexpr Duration kHandshakeTimeout = seconds(5), kExpiryCheckInterval = seconds(1);
constexpr size_t kReceiveBytes = 128u << 10;        // several 16 KiB records per system call
constexpr size_t kCiphertextBytesMax = 256u << 10;  // encrypted but unsent, per connection

CloseReason reason_of(TlsSession::Failure failure) {
    using Failure = TlsSession::Failure;
    switch (failure) {
        case Failure::no_tls: return CloseReason::no_tls;
        case Failure::peer_untrusted: return CloseReason::peer_untrusted;
        case Failure::certificate_rejected: return CloseReason::certificate_rejected;
        case Failure::peer_closed: return CloseReason::remote;
        case Failure::none:
        case Failure::protocol: break;
    }
    return CloseReason::protocol;
}

}  // namespace

void RealNetwork::start_handshake(Connection& conn) {
    using Role = TlsSession::Role;
    const bool client = conn.kind == ConnClass::client || conn.kind == ConnClass::admin;
    Role role = client ? Role::connects : Role::connects_as_member;
    if (conn.accepted) role = client ? Role::accepts_clients : Role::accepts_members;

    conn.tls = std::make_unique<TlsSession>(tls_, role, conn.host);
    if (role == Role::accepts_members) conn.tls->offer_replaced_keys(options_.replaced_tls);
    conn.state = Connection::State::handshaking;
    if (conn.accepted) conn.tls->pause_at_costly_hello();
    if (conn.accepted) set_timer(conn, kHandshakeTimeout);  // outgoing ones use the connect timeout

    ciphertext_.resize(kReceiveBytes);
    schedule_flush(conn);
    wait_readable(conn);
}

void RealNetwork::set_tls_keys(std::shared_ptr<const TlsKeys> tls) {
    // Members judge a client's connection by the certificate that opened it, so a new one needs new connections.
    const bool has_new_certificate = tls_ != nullptr && !tls_->has_same_certificate(*tls);
    tls_ = std::move(tls);

    for (const auto& [id, conn] : connections_) {
        if (conn->tls == nullptr) continue;
        if (conn->is_client() && !conn->tls->is_trusted_by(*tls_))
            disconnect(*conn, CloseReason::peer_untrusted);
        else if (has_new_certificate && !conn->accepted && conn->kind == ConnClass::client)
            disconnect(*conn, CloseReason::local);
    }
}

/// Disconnects clients whose certificates have expired, because a client may stay connected indefinitely.
/// Links between members stay open, so that a missed renewal does not stop the cluster.
void RealNetwork::disconnect_expired() {
    if (tls_ == nullptr || now() < expiry_checked_at_ + kExpiryCheckInterval) return;
    expiry_checked_at_ = now();
    for (const auto& [id, conn] : connections_)
        if (conn->is_client() && conn->tls != nullptr && conn->tls->is_peer_expired())
            disconnect(*conn, CloseReason::peer_untrusted);
}

/// Advances the handshake with received bytes. On completion, the node gets the Opened event before any data.
void RealNetwork::continue_handshake(Connection& conn) {
    ByteView input;
    if (!conn.tls->is_paused()) {
        bool has_more = false;
        const ssize_t received = receive_raw(conn, ciphertext_, has_more);
        if (received < 0 && errno == EAGAIN) return wait_readable(conn);
        if (received <= 0) return conn.accepted ? destroy(conn) : disconnect(conn, CloseReason::remote);
        input = ByteView(ciphertext_).first(static_cast<size_t>(received));
    }

    // Skip the hello of a caller that has already given up. Otherwise a long queue of those would keep the server from
    // ever reaching a caller that still waits.
    const bool is_hello = conn.accepted && conn.sent_at == Instant{} && (input.empty() || is_tls_record_start(input));
    if (is_hello && conn.socket.has_peer_closed(true)) return destroy(conn);

    const Instant started_at = now();
    if (conn.tls->is_paused())
        conn.tls->resume();
    else
        conn.tls->feed(input);
    if (conn.accepted) handshakes_.add(conn.source, now() - started_at, now());
    if (conn.tls->is_paused()) return costly_hellos_.push(conn.stranger_line(), conn.id);

    schedule_flush(conn);
    if (conn.tls->failure() != TlsSession::Failure::none) return fail_handshake(conn);
    if (!conn.tls->is_established()) return wait_readable(conn);
    if (conn.tls->is_trusted_by(*tls_)) return mark_open(conn);

    // The keys were replaced during the handshake. The peer's next attempt gets the specific error.
    if (conn.accepted)
        destroy(conn);
    else
        disconnect(conn, CloseReason::peer_untrusted);
}

/// Sends the TLS alert before closing the connection, regardless of any further input.
void RealNetwork::fail_handshake(Connection& conn) {
    refusal_logs_[conn.tls->failure()].add(log_, now(), {"tls_refused", conn.address, conn.tls->failure_message()});

    conn.queue.clear();
    if (!conn.accepted) {
        flush_connection(conn);
        return disconnect(conn, reason_of(conn.tls->failure()));
    }

    const bool is_peer = conn.kind == ConnClass::peer_control || conn.kind == ConnClass::peer_bulk;
    if (is_peer && conn.tls->failure() == TlsSession::Failure::certificate_rejected)
        notices_.push_back(Distrusted{conn.id, conn.address, conn.tls->requested_cluster()});

    // A caller without TLS cannot read an alert, so it gets an unencrypted frame instead.
    if (conn.tls->failure() == TlsSession::Failure::no_tls && !options_.tls_mismatch_frame.empty()) {
        conn.tls.reset();
        conn.queue.push(options_.tls_mismatch_frame);
    }

    conn.state = Connection::State::draining;
    set_timer(conn, options_.linger);
}

/// Like receive_raw(), but returns decrypted data.
ssize_t RealNetwork::receive_decrypted(Connection& conn, MutableBytes into, bool& has_more) {
    size_t plaintext_bytes = conn.tls->read(into);
    if (plaintext_bytes == 0 && conn.tls->failure() == TlsSession::Failure::none) {
        const ssize_t received = receive_raw(conn, ciphertext_, has_more);
        if (received <= 0) return received;
        conn.is_socket_drained = !has_more;
        conn.tls->feed(ByteView(ciphertext_).first(static_cast<size_t>(received)));
        plaintext_bytes = conn.tls->read(into);
    }

    has_more =
        plaintext_bytes == into.size() || !conn.is_socket_drained || conn.tls->failure() != TlsSession::Failure::none;
    if (plaintext_bytes > 0) return static_cast<ssize_t>(plaintext_bytes);

    if (conn.tls->failure() != TlsSession::Failure::none) disconnect(conn, reason_of(conn.tls->failure()));
    errno = EAGAIN;
    return -1;
}

/// Encrypts about as much queued data as the socket can accept at once. Returns false if there is nothing to
/// send.
bool RealNetwork::encrypt_queued(Connection& conn) {
    TlsSession& tls = *conn.tls;
    std::array<iovec, 1> part;
    while (tls.is_established() && !conn.queue.empty() && tls.pending_output().size() < kCiphertextBytesMax) {
        conn.queue.gather(part);
        const size_t bytes = std::min(part[0].iov_len, kCiphertextBytesMax);
        tls.write({static_cast<const std::byte*>(part[0].iov_base), bytes});
        conn.queue.consume(bytes);
    }

    if (conn.state == Connection::State::draining && conn.queue.empty()) tls.shutdown();
    return !tls.pending_output().empty();
}

}  // namespace raftd::io::asio
