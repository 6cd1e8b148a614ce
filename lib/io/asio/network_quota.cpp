// RealNetwork: the memory of which each client has a share (lib/base/shares.h). An incoming frame that is larger than a
// block must reserve its full length from its sender's share, and its connection waits until that is possible. For
// outgoing data, the high-water mark of a client's connections shrinks as the client uses up its share. Both apply
// to urgent clients too, because without TLS any connection can become one. Only admin.sock is exempt.
#include <algorithm>
#include <chrono>
#include <utility>

#include "io/asio/network.h"

namespace raftd::io::asio {
namespace {

constexpr uint64_t kQueuedBytesMin = 16u << 10;  // guaranteed to each client
// An incomplete frame is dropped after this many checks. Counting checks instead of time avoids blaming
// clients for a pause of this process.
constexpr uint32_t kPartialFrameChecks = 8;

Backlog backlog_of(const Connection& conn, uint64_t bytes, Instant now) {
    const uint64_t client = std::hash<std::string>()(conn.client().name) + conn.client().connection;
    return {client, bytes, now - conn.sent_at};
}

}  // namespace

ConnectionClaims RealNetwork::make_claims(const ClientId& client) {
    return {{large_frames_, client}, {partial_frames_, client}, {responses_, client}};
}

void RealNetwork::assign(ConnId id, const ClientId& client) {
    Connection* conn = find(id);
    if (conn == nullptr) return;

    ConnectionClaims claims = make_claims(client);
    claims.large_frame.set(conn->claims.large_frame.amount());
    claims.partial_frame.set(conn->claims.partial_frame.amount());
    conn->claims = std::move(claims);
    update_queued_total(*conn);
}

/// Returns the connection's high-water mark. For a client, the mark is the unused part of its share, but at least
/// kQueuedBytesMin and at most kHighWaterBytes.
uint64_t RealNetwork::high_water(const Connection& conn) const {
    if (!conn.is_quota_limited()) return kHighWaterBytes;
    return std::clamp(conn.claims.responses.room(), kQueuedBytesMin, kHighWaterBytes);
}

/// Updates the total of the bytes queued for clients.
void RealNetwork::update_queued_total(Connection& conn) {
    if (!conn.is_quota_limited()) return;
    const bool is_closed = conn.state == Connection::State::disconnected || conn.state == Connection::State::destroyed;
    const uint64_t ciphertext = conn.tls == nullptr ? 0 : conn.tls->pending_output().size();
    conn.claims.responses.set(is_closed ? 0 : conn.queue.bytes() + ciphertext);
}

/// Drops connections until the queued responses fit into LoopOptions::client_bytes_max.
void RealNetwork::limit_queued_responses() {
    if (responses_.used() <= options_.client_bytes_max) return;

    std::vector<Connection*> readers;
    std::vector<Backlog> backlogs;
    for (const auto& [id, conn] : connections_) {
        if (conn->claims.responses.amount() == 0) continue;
        readers.push_back(conn.get());
        backlogs.push_back(backlog_of(*conn, conn->claims.responses.amount(), now()));
    }

    for (const size_t victim : choose_slow_readers(backlogs, options_.client_bytes_max))
        drop_slow_reader(*readers[victim], backlogs[victim].bytes);
}

/// Drops connections until the kernel's send buffers fit into LoopOptions::send_buffer_bytes_max.
void RealNetwork::limit_send_buffers() {
    if (!send_buffers_.is_due()) return;

    std::vector<Connection*> readers;
    std::vector<Backlog> backlogs;
    for (const auto& [id, conn] : connections_) {
        if (!conn->is_quota_limited()) continue;
        readers.push_back(conn.get());
        backlogs.push_back(backlog_of(*conn, conn->socket.send_buffer_bytes(), now()));
    }

    for (const size_t victim : send_buffers_.enforce(backlogs))
        drop_slow_reader(*readers[victim], backlogs[victim].bytes);
}

void RealNetwork::drop_slow_reader(Connection& conn, uint64_t bytes) {
    LogLine(log_, LogLevel::warn, "connection_dropped")("message", "the client is not reading its responses")(
        "client", conn.address)("bytes", bytes);
    if (conn.state == Connection::State::open)
        disconnect(conn, CloseReason::timed_out);
    else
        destroy(conn);
}

/// Reserves quota for the current frame. Returns false if the connection must wait for quota before reading
/// more.
bool RealNetwork::try_reserve_quota(Connection& conn) {
    const uint32_t bytes = conn.reader.frame_bytes();
    Shares::Claim& reserved = conn.claims.large_frame;
    if (bytes <= BlockPool::kBlockBytes || reserved.amount() != 0 || !conn.is_quota_limited()) return true;

    // A frame does not overtake those of its own client, or a stream of smaller frames could keep them waiting forever.
    const bool is_first =
        !quota_waiters_.any_of([&](const ClientId& client, ConnId) { return client == conn.client(); });
    if (is_first && reserved.try_add(bytes)) {
        conn.stalled_checks = 0;
        return true;
    }

    conn.is_waiting_for_quota = true;
    quota_waiters_.push(conn.client(), conn.id);
    return false;
}

/// Releases the quota of a completed or abandoned frame, or its place among the waiting frames.
void RealNetwork::release_quota(Connection& conn) {
    if (conn.claims.large_frame.amount() == 0 && !conn.is_waiting_for_quota) return;
    if (conn.is_waiting_for_quota) quota_waiters_.erase_if([&](ConnId id) { return id == conn.id; });
    conn.is_waiting_for_quota = false;
    conn.claims.large_frame.set(0);
    admit_waiting_frames();
}

/// Resumes the waiting connections whose frames fit into the shares of their clients.
void RealNetwork::admit_waiting_frames() {
    const auto is_admitted = [this](ConnId id) {
        const Connection& conn = *find(id);
        return conn.claims.large_frame.admits(conn.reader.frame_bytes());
    };
    while (const std::optional<ConnId> id = quota_waiters_.take_if(is_admitted)) {
        Connection& next = *find(*id);
        next.is_waiting_for_quota = false;
        next.claims.large_frame.set(next.reader.frame_bytes());
        resume_reading(next);
    }
}

/// Returns true if `conn` has quota while a frame waits whose client, possibly the same one, does not have more. A
/// client therefore cannot shorten the timeouts of others by asking for more than its share.
bool RealNetwork::is_blocking_frames(const Connection& conn) {
    const Shares::Claim& reserved = conn.claims.large_frame;
    return reserved.amount() != 0 && quota_waiters_.any_of([&](const ClientId&, ConnId id) {
        return find(id)->claims.large_frame.held_by_client() <= reserved.held_by_client();
    });
}

void RealNetwork::track_partial_frame(Connection& conn) {
    conn.last_received_at = now();
    if (conn.claims.partial_frame.amount() != 0) return;

    conn.claims.partial_frame.set(1);
    conn.stalled_checks = 0;
    partial_senders_.push_back(conn.id);
    if (partial_senders_.size() == 1) check_partial_frames();
    if (partial_senders_.size() > partial_frames_.limit()) drop_oldest_partial_frame();
}

/// Removes the connections from `partial_senders_` that have completed their frame or were closed.
void RealNetwork::forget_completed_frames() {
    std::erase_if(partial_senders_, [this](ConnId id) {
        Connection* conn = find(id);
        if (conn == nullptr) return true;
        const bool is_partial = conn->state == Connection::State::open && conn->reader.pending_bytes() > 0;
        if (!is_partial) conn->claims.partial_frame.set(0);
        return !is_partial;
    });
}

/// Bounds the number of partial frames at the expense of the client that has the most. Small frames need no quota, but
/// each one holds a block.
void RealNetwork::drop_oldest_partial_frame() {
    forget_completed_frames();
    if (partial_senders_.size() <= partial_frames_.limit()) return;

    const auto rank = [this, at = now()](ConnId id) {
        const Connection& conn = *find(id);
        return std::pair(conn.claims.partial_frame.held_by_client(), at - conn.last_received_at);
    };
    drop_partial_frame(*find(std::ranges::max(partial_senders_, {}, rank)));
}

void RealNetwork::drop_partial_frame(Connection& conn) {
    LogLine(log_, LogLevel::warn, "connection_dropped")("message", "timed out waiting for the rest of a frame")(
        "client", conn.address)("bytes", conn.reader.pending_bytes());
    disconnect(conn, CloseReason::timed_out);
}

/// Drops connections whose frame has stalled or arrives below kTransferRateMin. If the frame is_blocking_frames(), the
/// timeout is shorter.
void RealNetwork::check_partial_frames() {
    forget_completed_frames();
    if (partial_senders_.empty()) return;

    for (const ConnId id : partial_senders_) {
        Connection& conn = *find(id);
        if (conn.paused || conn.is_waiting_for_quota) conn.stalled_checks = 0;  // not the client's fault
        if (conn.is_backpressured() && conn.claims.large_frame.amount() == 0) conn.stalled_checks = 0;
        ++conn.stalled_checks;
        const uint32_t checks_max = is_blocking_frames(conn) ? kPartialFrameChecks / 4 : kPartialFrameChecks;
        if (conn.stalled_checks > checks_max) drop_partial_frame(conn);
    }

    partial_frame_timer_.expires_after(
        std::chrono::nanoseconds(options_.partial_frame_timeout.ns / kPartialFrameChecks));
    partial_frame_timer_.async_wait([this](boost::system::error_code cancelled) {
        if (!cancelled) check_partial_frames();
    });
}

}  // namespace raftd::io::asio
