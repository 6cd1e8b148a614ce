#include "io/asio/network.h"

#include <linux/sock_diag.h>
#include <linux/sockios.h>
#include <sys/ioctl.h>
#include <sys/socket.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <chrono>

namespace raftd::io::asio {
namespace {

constexpr size_t kIovecsMax = 128;  // per sendmsg()
constexpr Duration kSocketCheckInterval = milliseconds(80);
constexpr uint64_t kHandshakesPerTurn = 16;
constexpr Duration kClientsTurnMax = milliseconds(10);   // bounds the delay of heartbeats and acknowledgments
constexpr Duration kStrangersTurnMin = milliseconds(1);  // about one step of a handshake

size_t gather(const Connection& conn, std::span<iovec> into) {
    if (conn.tls == nullptr) return conn.queue.gather(into);
    const ByteView ciphertext = conn.tls->pending_output();
    into[0] = {const_cast<std::byte*>(ciphertext.data()), ciphertext.size()};
    return 1;
}

CloseReason reason_of(int error) {
    if (error == ETIMEDOUT) return CloseReason::timed_out;
    if (error == EHOSTUNREACH || error == ENETUNREACH || error == ENETDOWN) return CloseReason::unreachable;
    return CloseReason::reset;
}

}  // namespace

Instant RealNetwork::now() {
    return {std::chrono::duration_cast<std::chrono::nanoseconds>(std::chrono::steady_clock::now().time_since_epoch())
                .count()};
}

Connection* RealNetwork::find(ConnId conn) {
    auto found = connections_.find(static_cast<uint64_t>(conn));
    return found == connections_.end() ? nullptr : found->second.get();
}

void RealNetwork::send(ConnId id, std::span<const Slice> parts) {
    Connection* conn = find(id);
    if (conn == nullptr || conn->send_error != 0) return;
    if (conn->state > Connection::State::open) return;

    if (conn->queue.empty()) conn->sent_at = now();
    for (const Slice& part : parts) conn->queue.push(part);
    if (queued_bytes(id) >= high_water(*conn)) conn->above_high_water = true;

    if (conn->queue.bytes() > options_.queued_bytes_max) {
        LogLine(log_, LogLevel::warn, "connection_dropped")("message", "the send queue is too long")(
            "bytes", conn->queue.bytes());
        disconnect(*conn, CloseReason::timed_out);
        return;
    }

    schedule_flush(*conn);
    update_queued_total(*conn);
    limit_queued_responses();
}

uint64_t RealNetwork::queued_bytes(ConnId id) {
    const Connection* conn = find(id);
    if (conn == nullptr) return 0;
    return conn->queue.bytes() + (conn->tls == nullptr ? 0 : conn->tls->pending_output().size());
}

uint64_t RealNetwork::send_capacity(ConnId id) {
    Connection* conn = find(id);
    if (conn == nullptr) return 0;
    const uint64_t queued = queued_bytes(id), limit = high_water(*conn);
    if (queued < limit) return limit - queued;
    conn->above_high_water = true;  // the caller waits for Writable
    return 0;
}

uint64_t RealNetwork::unacknowledged_bytes(ConnId id) {
    Connection* conn = find(id);
    if (conn == nullptr || !conn->socket.is_open()) return 0;
    int in_kernel = 0;
    if (::ioctl(conn->socket.native_handle(), SIOCOUTQ, &in_kernel) != 0) in_kernel = 0;
    return queued_bytes(id) + static_cast<uint64_t>(in_kernel);
}

std::optional<Duration> RealNetwork::round_trip(ConnId id) {
    Connection* conn = find(id);
    if (conn == nullptr || !conn->socket.is_open()) return std::nullopt;
    return socket_round_trip(conn->socket.native_handle());
}

void RealNetwork::pause_reading(ConnId id, bool paused) {
    Connection* conn = find(id);
    if (conn == nullptr || conn->state != Connection::State::open || conn->paused == paused) return;
    conn->paused = paused;
    resume_reading(*conn);
}

/// Resumes reading unless another reason to pause remains.
void RealNetwork::resume_reading(Connection& conn) {
    conn.stalled_checks = 0;
    conn.arrival.reset();
    if (conn.can_read() && !conn.is_waiting_readable) mark_ready(conn);
}

void RealNetwork::schedule_flush(Connection& conn) {
    if (conn.needs_flush) return;
    conn.needs_flush = true;
    flush_list_.push_back(conn.id);
}

void RealNetwork::mark_ready(Connection& conn) {
    if (conn.ready) return;
    conn.ready = true;

    if (conn.accepted && conn.state != Connection::State::open)
        return ready_strangers_.push(conn.stranger_line(), conn.id);
    switch (conn.kind) {
        case ConnClass::peer_control: return ready_control_peers_.push_back(conn.id);
        case ConnClass::peer_bulk: return ready_bulk_peers_.push_back(conn.id);
        case ConnClass::client:
        case ConnClass::admin: return ready_clients_.push(conn.client(), conn.id);
    }
}

bool RealNetwork::has_events() const {
    const bool has_ready_peers = !ready_control_peers_.empty() || !ready_bulk_peers_.empty();
    const bool has_ready_clients = !ready_clients_.empty() || !ready_strangers_.empty() || !costly_hellos_.empty();
    return !notices_.empty() || has_ready_peers || has_ready_clients;
}

void RealNetwork::deliver(Handler& handler, TurnBudget& total) {
    const Instant started_at = now();
    deliver_notices(handler, total);

    // Reserve a quarter of the turn for clients, so that continuous peer traffic cannot starve them.
    TurnBudget peers{total.bytes / 4 * 3, total.events / 4 * 3};
    deliver_peer_frames(ready_control_peers_, handler, peers, total);
    deliver_peer_frames(ready_bulk_peers_, handler, peers, total);

    TurnBudget clients = total;
    clients.deadline = now() + kClientsTurnMax;
    while (!ready_clients_.empty() && !clients.is_exhausted())
        deliver_frames(*ready_clients_.take(), handler, clients, total);

    if (ready_strangers_.empty() && costly_hellos_.empty()) return;

    // A busy loop has long turns, in which new connections must still get a part of the time. Costly hellos have their
    // own time, because members and clients at the address of such a flood would otherwise time out behind it.
    const Duration time_max = std::max(kStrangersTurnMin, (now() - started_at) / 4);
    serve_strangers(ready_strangers_, handler, time_max);
    serve_strangers(costly_hellos_, handler, time_max);
}

/// Continues handshakes, and discards the input of closed connections, until `time_max` has passed.
void RealNetwork::serve_strangers(FairQueue<ConnId>& ready, Handler& handler, Duration time_max) {
    const Instant deadline = now() + time_max;
    while (!ready.empty() && now() < deadline) {
        TurnBudget budget, total;  // only time limits this work
        deliver_frames(*ready.take(), handler, budget, total);
    }
}

/// Passes the queued notices, which are the events other than frames, to `handler` while `budget` lasts.
void RealNetwork::deliver_notices(Handler& handler, TurnBudget& budget) {
    // Notices that are added during this loop wait for the next turn.
    for (size_t count = notices_.size(); count > 0 && !budget.is_exhausted(); --count) {
        Notice notice = std::move(notices_.front());
        notices_.pop_front();

        ConnId id = std::visit([](const auto& event_data) { return event_data.conn; }, notice);
        Connection* conn = find(id);
        bool closing = std::holds_alternative<Closed>(notice);
        const bool has_ended = conn == nullptr || conn->state == Connection::State::draining ||
                               conn->state == Connection::State::half_closed;

        // The node wants no notice after it has closed a connection. Distrusted is about one that it never had.
        if (has_ended && !std::holds_alternative<Distrusted>(notice)) continue;
        const bool needs_open = std::holds_alternative<Writable>(notice) || std::holds_alternative<Receiving>(notice);
        if (needs_open && conn->state != Connection::State::open) continue;

        if (closing) destroy(*conn);
        const bool has_ended_handshake = std::holds_alternative<Opened>(notice) && conn->tls != nullptr;
        budget.consume(0);
        ++counters_.events;
        Event event{now(), {}};
        std::visit([&event](auto& event_data) { event.payload = std::move(event_data); }, notice);
        handler.handle(event);

        // Data that arrived right after the handshake can be delivered, now that the handler has assigned a client.
        if (has_ended_handshake) mark_ready(*conn);
    }
}

/// Serves the `ready` connections round-robin.
void RealNetwork::deliver_peer_frames(std::deque<ConnId>& ready, Handler& handler, TurnBudget& budget,
                                      TurnBudget& total) {
    while (!ready.empty() && !budget.is_exhausted()) {
        const ConnId id = ready.front();
        ready.pop_front();
        deliver_frames(id, handler, budget, total);
    }
}

/// Serves a connection that was taken from a ready list with one receive, and charges that to both budgets.
void RealNetwork::deliver_frames(ConnId id, Handler& handler, TurnBudget& budget, TurnBudget& total) {
    Connection* conn = find(id);
    if (conn == nullptr) return;
    conn->ready = false;

    const TurnBudget before = budget;
    const bool has_more = receive(*conn, handler, budget);
    total.bytes -= std::min(total.bytes, before.bytes - budget.bytes);
    total.events -= std::min(total.events, before.events - budget.events);
    if (has_more) mark_ready(*conn);
}

/// Receives once and dispatches the frames. Returns true if more input may be available without waiting.
bool RealNetwork::receive(Connection& conn, Handler& handler, TurnBudget& budget) {
    if (conn.state == Connection::State::half_closed || conn.state == Connection::State::draining) {
        discard_input(conn);
        return false;
    }

    if (conn.state == Connection::State::handshaking) {
        // Outgoing handshakes share the budget of frames, in which they count for their CPU time.
        budget.consume(kTurnBytesMax / kHandshakesPerTurn);
        continue_handshake(conn);
        return false;
    }

    // Frames that are already buffered are delivered before more is read.
    if (!dispatch_frames(conn, handler, budget)) return conn.state == Connection::State::open && conn.can_read();
    if (!try_reserve_quota(conn)) return false;

    MutableBytes buffer = conn.reader.prepare();
    bool has_more = false;
    const ssize_t received =
        conn.tls == nullptr ? receive_raw(conn, buffer, has_more) : receive_decrypted(conn, buffer, has_more);

    if (conn.state != Connection::State::open) return false;
    if (received < 0 && errno != EAGAIN) {
        disconnect(conn, reason_of(conn.send_error != 0 ? conn.send_error : errno));
        return false;
    }
    if (received == 0) {
        disconnect(conn, conn.send_error != 0 ? reason_of(conn.send_error) : CloseReason::remote);
        return false;
    }

    if (received > 0) {
        counters_.recv_bytes += static_cast<uint64_t>(received);
        conn.reader.commit(static_cast<uint32_t>(received));
        if (!dispatch_frames(conn, handler, budget)) return conn.state == Connection::State::open && conn.can_read();
        if (has_more) return true;
    }

    if (has_more) {  // TLS produced no plaintext yet, but more input is available
        budget.consume(buffer.size());
        return true;
    }

    // Nothing more can be read for now.
    conn.reader.release_idle_memory();
    if (conn.is_client() && conn.reader.pending_bytes() > 0) track_partial_frame(conn);
    wait_readable(conn);
    return false;
}

/// Like recv(). Sets `has_more` if the socket may have more data.
ssize_t RealNetwork::receive_raw(Connection& conn, MutableBytes into, bool& has_more) {
    const ssize_t received = conn.socket.receive(into);
    ++counters_.recv_calls;
    has_more = received == static_cast<ssize_t>(into.size());
    // Count the bytes here, because TLS yields no plaintext until a record of up to 16 KiB is complete.
    if (received > 0 && conn.state == Connection::State::open) record_arrival(conn, static_cast<uint64_t>(received));
    return received;
}

void RealNetwork::record_arrival(Connection& conn, uint64_t bytes) {
    if (!conn.arrival.add(bytes, now())) return;
    conn.stalled_checks = 0;
    notices_.push_back(Receiving{conn.id});

    // The leader's messages arrive on a control link, which is therefore also watched by check_held_input().
    if (conn.kind != ConnClass::peer_control || conn.held_bytes) return;
    conn.held_bytes = 0;
    set_timer(conn, kSocketCheckInterval);
}

/// Counts the bytes that the kernel holds back behind a lost packet. On a congested link, the retransmission can take
/// longer than a member waits for its leader, although the leader's packets keep arriving.
void RealNetwork::check_held_input(Connection& conn) {
    if (conn.reader.pending_bytes() == 0) return conn.held_bytes.reset();
    const uint32_t before =
        std::exchange(*conn.held_bytes, socket_memory_bytes(conn.socket.native_handle(), SK_MEMINFO_RMEM_ALLOC));
    if (*conn.held_bytes > before) record_arrival(conn, *conn.held_bytes - before);
    set_timer(conn, kSocketCheckInterval);
}

/// Delivers the complete frames. Returns false if it stopped early because the budget ran out or the
/// connection was paused or closed.
bool RealNetwork::dispatch_frames(Connection& conn, Handler& handler, TurnBudget& budget) {
    proto::FrameHeader header;
    Event event{now(), {}};  // read the clock once per receive
    for (;;) {
        if (conn.state != Connection::State::open || !conn.can_read() || budget.is_exhausted()) return false;

        Slice payload;
        FrameReader::Status status = conn.reader.next(header, payload);
        if (status == FrameReader::Status::need_more) return true;

        if (status == FrameReader::Status::invalid) {
            const bool is_tls = conn.accepted && conn.tls == nullptr &&
                                is_tls_record_start({reinterpret_cast<const std::byte*>(&header), sizeof header});
            LogLine(log_, LogLevel::warn, "bad_frame")("message",
                                                       is_tls ? "the peer uses TLS, but this member has no certificate"
                                                              : proto::text_of(conn.reader.last_error()))(
                "peer", text_of(remote_address(conn.socket.native_handle())));
            if (is_tls) {
                conn.queue.push(options_.tls_mismatch_frame);
                flush_connection(conn);
            }
            disconnect(conn, CloseReason::protocol);
            return false;
        }

        release_quota(conn);
        conn.arrival.reset();
        conn.stalled_checks = 0;
        budget.consume(header.length);
        ++counters_.events;
        ++counters_.frames;

        event.payload = Frame{conn.id, header.type, header.flags, header.stream, std::move(payload)};
        handler.handle(event);
        event.payload = Wakeup{};  // release the payload so that the reader can reuse its chunk
        if (budget.deadline != kNever && now() >= budget.deadline) budget.events = 0;
    }
}

/// Discards input on a locally closed connection until the peer closes too. Closing with unread input would
/// reset the connection and could lose the last data sent.
void RealNetwork::discard_input(Connection& conn) {
    std::byte scratch[4096];
    for (int calls = 0; calls < 16; ++calls) {
        const ssize_t received = conn.socket.receive(scratch);
        if (received > 0) continue;
        if (received < 0 && errno == EAGAIN) break;
        destroy(conn);
        return;
    }
    wait_readable(conn);
}

void RealNetwork::wait_readable(Connection& conn) {
    if (conn.is_waiting_readable) return;
    conn.is_waiting_readable = true;
    conn.socket.wait(StreamSocket::wait_read, [this, id = conn.id](boost::system::error_code error) {
        Connection* connection = error ? nullptr : find(id);
        if (connection == nullptr) return;
        connection->is_waiting_readable = false;
        if (connection->can_read() || connection->state != Connection::State::open) mark_ready(*connection);
    });
}

void RealNetwork::wait_writable(Connection& conn) {
    if (conn.is_waiting_writable) return;
    conn.is_waiting_writable = true;
    conn.socket.wait(StreamSocket::wait_write, [this, id = conn.id](boost::system::error_code error) {
        Connection* connection = error ? nullptr : find(id);
        if (connection == nullptr) return;
        connection->is_waiting_writable = false;
        if (clear_write_interest(*connection)) schedule_flush(*connection);
    });
}

/// Re-registers the socket with Asio. After one wait for writability, Asio includes EPOLLOUT in every later
/// wait for input, which causes spurious wakeups. Returns false if registering failed and the connection was
/// closed.
bool RealNetwork::clear_write_interest(Connection& conn) {
    if (conn.state > Connection::State::open) return true;
    if (!attach(conn, conn.socket.release())) {
        disconnect(conn, CloseReason::reset);
        return false;
    }
    if (conn.is_waiting_readable) {  // release() canceled the wait
        conn.is_waiting_readable = false;
        wait_readable(conn);
    }
    return true;
}

void RealNetwork::flush() {
    disconnect_expired();
    // flush_connection() must not call schedule_flush(), because the list is cleared after this loop.
    for (size_t i = 0, count = flush_list_.size(); i < count; ++i) {
        Connection* conn = find(flush_list_[i]);
        if (conn == nullptr) continue;
        conn->needs_flush = false;
        if (conn->can_send() || conn->state == Connection::State::handshaking) flush_connection(*conn);
    }

    flush_list_.clear();
    limit_send_buffers();
    for (auto& listener : listeners_)
        if (!listener->waiting) wait_for_connections(*listener);
    destroyed_.clear();
}

/// Sends as much of the connection's queue as the socket accepts without blocking.
void RealNetwork::flush_connection(Connection& conn) {
    if (conn.congestion_check_at != kNever && now() >= conn.congestion_check_at) {
        const bool uses_bbr = replace_bbr_if_overrunning(conn.socket.native_handle());
        conn.congestion_check_at = uses_bbr ? now() + kSocketCheckInterval : kNever;
    }

    if (conn.is_waiting_writable) return;

    std::array<iovec, kIovecsMax> impl;
    while (conn.tls == nullptr ? !conn.queue.empty() : encrypt_queued(conn)) {
        const std::span parts(impl.data(), gather(conn, impl));
        uint64_t requested = 0;
        for (const iovec& part : parts) requested += part.iov_len;
        const ssize_t sent = conn.socket.send(parts);
        ++counters_.send_calls;

        if (sent < 0 && errno != EAGAIN) {
            conn.send_error = errno;
            conn.queue.clear();
            if (conn.state == Connection::State::draining)
                destroy(conn);
            else if (!conn.can_read())
                disconnect(conn, reason_of(conn.send_error));
            return;  // the receive path reports the close after any pending input
        }

        uint64_t accepted_bytes = sent < 0 ? 0 : static_cast<uint64_t>(sent);
        counters_.send_bytes += accepted_bytes;
        if (conn.tls == nullptr)
            conn.queue.consume(accepted_bytes);
        else
            conn.tls->consume_output(accepted_bytes);
        if (accepted_bytes > 0) conn.sent_at = now();
        if (accepted_bytes < requested) {
            wait_writable(conn);
            break;
        }
    }

    update_queued_total(conn);
    // The sender resumes only below half of the mark, so that it is not woken for every few bytes.
    if (conn.above_high_water && queued_bytes(conn.id) < high_water(conn) / 2) {
        conn.above_high_water = false;
        if (conn.state == Connection::State::open) {
            notices_.push_back(Writable{conn.id});
            resume_reading(conn);
        }
    }

    if (conn.state == Connection::State::draining && queued_bytes(conn.id) == 0) on_drained(conn);
}

}  // namespace raftd::io::asio
