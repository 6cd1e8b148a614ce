// RealNetwork: connecting, listening, connection limits and draining.
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <system_error>
#include <tuple>

#include "io/asio/directory.h"
#include "io/asio/network.h"
#include "io/asio/process.h"

namespace raftd::io::asio {
namespace {

constexpr uint32_t kAcceptBatchMax = 32;
constexpr int kRefusalBatchMax = 8;
constexpr Backoff::Limits kPauseAtLimit{milliseconds(50), milliseconds(50)};
constexpr Backoff::Limits kPauseAfterError{milliseconds(50), seconds(1)};
constexpr size_t kClosingMax = 256;                 // closed connections that may drain concurrently
constexpr uint32_t kReservedAdminConnections = 16;  // available even when clients are at their limit
constexpr Duration kFirstFrameGrace = seconds(1);
constexpr Duration kAttemptDelay = milliseconds(250);  // between the addresses of a host (RFC 8305, section 5)

bool is_peer(ConnClass kind) { return kind == ConnClass::peer_control || kind == ConnClass::peer_bulk; }

/// Returns the client connection limit, after reserving descriptors for files, peers and the next segment.
uint32_t clients_max(const LoopOptions& options) {
    return static_cast<uint32_t>(fit_to_descriptor_limit(options.connections_max, options.reserved_descriptors));
}

CloseReason reason_of_connect(int error) {
    if (error == ECONNREFUSED || error == ENOENT) return CloseReason::refused;
    return error == ETIMEDOUT ? CloseReason::timed_out : CloseReason::unreachable;
}

auto chrono_of(Duration duration) { return std::chrono::nanoseconds(duration.ns); }
Instant instant_of(std::chrono::steady_clock::time_point at) {
    return {std::chrono::nanoseconds(at.time_since_epoch()).count()};
}

}  // namespace

RealNetwork::RealNetwork(boost::asio::io_context& context, const LoopOptions& options, LogSink& log,
                         LoopCounters& counters)
    : context_(context),
      options_(options),
      log_(log),
      counters_(counters),
      lookup_signal_(context),
      tls_(options.tls),
      large_frames_({.name = "large_frames", .limit = options.large_frames_bytes_max, .is_buffer = true}, delays()),
      partial_frames_({.name = "partial_frames", .limit = blocks_max()}, delays()),
      // The last quarter is for responses that take a connection above its high-water mark.
      responses_({.name = "responses", .limit = options.client_bytes_max / 4 * 3, .factor = 3, .is_buffer = true},
                 delays()),
      clients_max_(clients_max(options)),
      partial_frame_timer_(context) {}

RealNetwork::~RealNetwork() {
    if (lookup_signal_.is_open()) unsubscribe_from_lookups(lookup_signal_.native_handle());
    for (const auto& listener : listeners_)
        if (!listener->unix_path.empty()) ::unlink(listener->unix_path.c_str());
}

Connection& RealNetwork::add(ConnClass kind, bool accepted) {
    ConnId id{++last_id_};
    const uint32_t first_frame_max = accepted ? options_.first_frame_bytes_max : options_.frame_bytes_max;
    FrameReader::Options reader_options{options_.frame_bytes_max, is_peer(kind), first_frame_max};
    const ClientId client{kind == ConnClass::admin ? ClientId::Kind::urgent : ClientId::Kind::client};

    auto conn = std::make_unique<Connection>(context_, pool_, id, kind, reader_options, make_claims(client));
    conn->accepted = accepted;
    if (accepted) ++accepted_count(kind);
    return *connections_.emplace(last_id_, std::move(conn)).first->second;
}

ConnId RealNetwork::connect(ConnClass kind, std::string_view text) {
    Connection& conn = add(kind, false);
    set_timer(conn, options_.connect_timeout);

    Address address;
    conn.connect_error = EADDRNOTAVAIL;
    if (!parse_address(text, address)) {
        try_next_address(conn);
    } else if (address.is_unix) {
        if (!begin_attempt(conn, begin_connect_unix(address.host, conn.connect_error))) try_next_address(conn);
    } else {
        conn.host = address.host;
        resolve(conn, address);
    }
    return conn.id;
}

bool attach(Connection& conn, int socket) {
    boost::system::error_code error;
    conn.socket.assign(socket, error);
    if (!error) return true;
    conn.connect_error = error.value();
    ::close(socket);
    return false;
}

void RealNetwork::close_descriptor(boost::asio::posix::stream_descriptor& socket) {
    if (!socket.is_open()) return;
    if (wait_set_ != nullptr) wait_set_->watch(socket.native_handle(), 0);
    socket.close();
}

/// Closes the connection's socket, or all its attempts to connect.
void RealNetwork::close_socket(Connection& conn) {
    if (conn.is_quota_limited() && conn.socket.has_backlog()) conn.socket.set_abortive(true);
    close_descriptor(conn.socket);
    for (auto& attempt : conn.attempts) close_descriptor(attempt);
    conn.attempts.clear();
    conn.untried_addresses.clear();
}

Instant RealNetwork::mirror_waits(WaitSet& set) {
    wait_set_ = &set;
    constexpr uint32_t kRead = EPOLLIN, kWrite = EPOLLOUT;
    Instant next_attempt_at = kNever;

    for (const auto& [id, conn] : connections_) {
        for (auto& attempt : conn->attempts) set.watch(attempt.native_handle(), kWrite);
        if (!conn->untried_addresses.empty())
            next_attempt_at = std::min(next_attempt_at, instant_of(conn->attempt_timer.expiry()));
        if (!conn->socket.is_open()) continue;
        set.watch(conn->socket.native_handle(),
                  (conn->is_waiting_readable ? kRead : 0) | (conn->is_waiting_writable ? kWrite : 0));
    }

    for (const auto& listener : listeners_) {
        const bool is_paused = listener->timer.expiry() > std::chrono::steady_clock::now();
        set.watch(listener->socket.native_handle(), is_paused ? 0 : kRead);
    }
    if (lookup_signal_.is_open()) set.watch(lookup_signal_.native_handle(), kRead);
    return next_attempt_at;
}

/// Starts to connect to the next address. The earlier attempts continue, because a silent address may only be far away
/// (RFC 8305). Ends the connection once all attempts have failed.
void RealNetwork::try_next_address(Connection& conn) {
    while (!conn.untried_addresses.empty()) {
        const SocketAddress address = conn.untried_addresses.front();
        conn.untried_addresses.erase(conn.untried_addresses.begin());
        if (!begin_attempt(conn, begin_connect(address, conn.connect_error))) continue;
        if (conn.untried_addresses.empty()) return;

        conn.attempt_timer.expires_after(chrono_of(kAttemptDelay));
        conn.attempt_timer.async_wait([this, id = conn.id](boost::system::error_code cancelled) {
            Connection* connection = cancelled ? nullptr : find(id);
            if (connection != nullptr && !connection->untried_addresses.empty()) try_next_address(*connection);
        });
        return;
    }
    if (!conn.attempts.empty()) return;

    // These errors come from the socket file, for example one of another user, and not from routing.
    const bool local = conn.connect_error == EACCES || conn.connect_error == ENOTSOCK;
    disconnect(conn, reason_of_connect(conn.connect_error), local ? std::strerror(conn.connect_error) : "");
}

/// Waits for `socket` to connect. Returns false if `socket` is -1 or cannot be registered, in which case it is closed.
bool RealNetwork::begin_attempt(Connection& conn, int socket) {
    if (socket < 0 || !attach(conn, socket)) return false;
    conn.attempts.push_back(std::move(conn.socket));
    conn.attempts.back().async_wait(boost::asio::posix::stream_descriptor::wait_write,
                                    [this, id = conn.id, socket](boost::system::error_code cancelled) {
                                        Connection* connection = cancelled ? nullptr : find(id);
                                        if (connection != nullptr) on_attempt_done(*connection, socket);
                                    });
    return true;
}

void RealNetwork::on_attempt_done(Connection& conn, int socket) {
    const auto attempt =
        std::ranges::find_if(conn.attempts, [=](auto& each) { return each.native_handle() == socket; });
    if (attempt == conn.attempts.end()) return;  // another attempt has won in the same turn

    conn.connect_error = connect_result(socket);
    if (conn.connect_error != 0) {
        close_descriptor(*attempt);
        conn.attempts.erase(attempt);
        return try_next_address(conn);
    }

    // Registering the socket again ends Asio's interest in writability; see clear_write_interest().
    attempt->release();
    close_socket(conn);
    if (!attach(conn, socket)) return disconnect(conn, CloseReason::reset);
    conn.address = text_of(remote_address(socket));
    start_session(conn);
}

void RealNetwork::start_session(Connection& conn) {
    const int socket = conn.socket.native_handle();
    set_socket_options(socket, conn.kind, options_.peer_user_timeout);

    // Unix sockets are protected by file permissions instead of TLS.
    if (tls_ != nullptr && remote_address(socket).storage.ss_family != AF_UNIX) return start_handshake(conn);
    if (!conn.accepted && !check_callee(conn)) return;
    if (!conn.accepted || conn.admission.is_granted) {
        mark_open(conn);
        return wait_readable(conn);
    }

    // The node sees neither a refused caller nor its input. A check for an open port, which closes its connection at
    // once, is not worth a log line.
    if (!conn.socket.has_peer_closed(true))
        refused_users_.add(log_, now(), {"user_refused", conn.address, "this member " + conn.admission.refusal});
    conn.queue.push(encode_refusal(conn.admission));
    conn.state = Connection::State::draining;
    set_timer(conn, options_.linger);
    schedule_flush(conn);
}

/// Ends the outgoing connection `conn` and returns false if it has reached a user whom this process would not serve.
/// Nothing has been sent or received yet.
bool RealNetwork::check_callee(Connection& conn) {
    // A process that anyone may call as a member has nothing to withhold from a listener.
    const auto restricts_members = [](const auto& listener) {
        return is_peer(listener->kind) && is_loopback(local_address(listener->socket.native_handle()));
    };
    if (!options_.access.checks_callees) return true;
    if (options_.access.is_exposed && std::ranges::none_of(listeners_, restricts_members)) return true;

    if (!access_) access_.emplace(options_.access);
    const Admission callee = access_->admit_callee(conn.socket.native_handle());
    if (callee.is_granted) return true;

    if (callee.refusal.empty()) {
        disconnect(conn, CloseReason::remote);
        return false;
    }
    // To a gateway's session, the member is down. For that session, user_denied would mean that it was refused itself.
    refused_users_.add(log_, now(), {"listener_refused", conn.address, callee.refusal});
    disconnect(conn, CloseReason::refused, callee.refusal, is_peer(conn.kind) ? Reason::user_denied : Reason::none);
    return false;
}

void RealNetwork::mark_open(Connection& conn) {
    conn.timer.cancel();
    conn.state = Connection::State::open;
    conn.started_at = now();

    Opened notice{conn.id, conn.kind, conn.accepted, conn.address};
    notice.admission = conn.admission;
    if (conn.tls != nullptr) {
        notice.principal = conn.tls->peer();
        notice.certificate_warning_s = conn.tls->peer_validity().warning_s;
    }
    notices_.push_back(std::move(notice));
    if (!conn.queue.empty()) schedule_flush(conn);
}

int RealNetwork::listen(ConnClass kind, std::string_view text) {
    Address address;
    if (!parse_address(text, address)) return EINVAL;
    if (address.is_unix && options_.data_dir != nullptr && options_.data_dir->contains(address.host))
        address.host = options_.data_dir->locate(address.host).path_through_descriptor();

    if (!access_) access_.emplace(options_.access);
    int error = 0;
    int socket = listen_on(address, error);
    if (socket < 0) return error;

    // The host may also have an address of the other family, which gets a listener of its own.
    const int other = bind_other_family(address, socket);
    error = add_listener(kind, socket, address.is_unix ? std::string(text) : text_of(local_address(socket)));
    if (error == 0 && address.is_unix) listeners_.back()->unix_path = address.host;
    if (other < 0) return error;

    if (error == 0) error = start_listening(other);
    if (error == 0) return add_listener(kind, other, text_of(local_address(other)));
    ::close(other);
    return error;
}

/// Accepts connections on the listening `socket`. Returns 0, or closes the socket and returns an errno value.
int RealNetwork::add_listener(ConnClass kind, int socket, std::string address) {
    auto listener = std::make_unique<Listener>(context_);
    listener->kind = kind;
    boost::system::error_code error;
    listener->socket.assign(socket, error);
    if (error) {
        ::close(socket);
        return error.value();
    }

    listener->address = std::move(address);
    listeners_.push_back(std::move(listener));
    wait_for_connections(*listeners_.back());
    return 0;
}

std::vector<std::string> RealNetwork::listen_addresses() const {
    std::vector<std::string> addresses;
    for (const auto& listener : listeners_) addresses.push_back(listener->address);
    return addresses;
}

void RealNetwork::wait_for_connections(Listener& listener) {
    listener.waiting = true;
    listener.socket.wait(StreamSocket::wait_read, [this, &listener](boost::system::error_code error) {
        if (error) return;
        listener.waiting = false;  // re-armed at the end of the turn
        accept_connections(listener);
    });
}

uint32_t& RealNetwork::accepted_count(ConnClass kind) {
    if (is_peer(kind)) return accepted_peers_;
    return kind == ConnClass::admin ? accepted_admins_ : accepted_clients_;
}

bool RealNetwork::has_capacity(ConnClass kind) const {
    if (is_peer(kind)) return accepted_peers_ < options_.peer_connections_max;
    return accepted_clients_ + accepted_admins_ < clients_max_ ||
           (kind == ConnClass::admin && accepted_admins_ < kReservedAdminConnections);
}

/// Frees a slot for a new connection of class `kind`, and returns false if that is impossible. Without eviction,
/// unauthenticated connections could block the members from connecting to each other.
///
/// The victim is a closing connection, or else an unidentified one: the oldest of the address that has the most. A
/// connection that only lacks its first frame is spared for kFirstFrameGrace.
bool RealNetwork::evict_connection(ConnClass kind) {
    using State = Connection::State;
    const Instant cutoff = now() - kFirstFrameGrace;
    const auto is_closing = [](const Connection* conn) {
        return conn->state == State::draining || conn->state == State::half_closed;
    };

    std::vector<Connection*> candidates;
    std::map<std::string_view, int64_t> count_of_source;
    for (const auto& [id, conn] : connections_) {
        if (!conn->accepted || is_peer(conn->kind) != is_peer(kind)) continue;
        const bool is_spared = conn->state == State::open && conn->started_at > cutoff;
        if (!is_closing(conn.get()) && (!conn->is_unidentified() || is_spared)) continue;
        candidates.push_back(conn.get());
        ++count_of_source[conn->source];
    }
    if (candidates.empty()) return false;

    Connection* victim = std::ranges::min(candidates, {}, [&](const Connection* conn) {
        return std::tuple(!is_closing(conn), -count_of_source[conn->source], conn->id);
    });
    if (is_closing(victim))
        destroy(*victim);
    else
        drop_unidentified(*victim);
    return true;
}

void RealNetwork::drop_unidentified(Connection& conn) {
    if (conn.state == Connection::State::handshaking)
        destroy(conn);
    else
        disconnect(conn, CloseReason::timed_out);
}

/// Returns true if too many connections are unidentified. Each uses memory (up to 192 KiB with TLS), so their
/// number is limited to blocks_max(). Accepting resumes when some identify themselves or the oldest one's
/// grace period ends.
bool RealNetwork::should_throttle_accept(const Listener& listener) {
    if (listener.kind != ConnClass::client || accepted_clients_ < blocks_max()) return false;

    size_t count = 0;
    Connection* oldest = nullptr;
    for (const auto& [id, conn] : connections_) {
        if (conn->kind != ConnClass::client || !conn->is_unidentified()) continue;
        ++count;
        if (oldest == nullptr || conn->id < oldest->id) oldest = conn.get();
    }

    if (count < blocks_max()) return false;
    if (oldest->started_at + kFirstFrameGrace > now()) return true;
    drop_unidentified(*oldest);
    return false;
}

/// Accepts pending connections. When descriptors or slots run out, pauses on a timer, because retrying
/// immediately would spin and giving up would stop accepting permanently.
void RealNetwork::accept_connections(Listener& listener) {
    int refused = 0;
    for (uint32_t spent = 0; spent < kAcceptBatchMax;) {
        if (should_throttle_accept(listener)) {
            pause_accepting(listener, kPauseAtLimit, "too many clients have not completed the handshake");
            return;
        }

        std::optional<Caller> caller = listener.socket.accept(*access_, tls_ != nullptr);
        if (!caller) {
            if (errno == EAGAIN) break;
            pause_accepting(listener, kPauseAfterError, std::generic_category().message(errno));
            return;
        }

        spent += caller->cost;
        if (has_capacity(listener.kind) || evict_connection(listener.kind)) {
            adopt(std::move(*caller), listener);
            continue;
        }

        // There is no room. After a few refusals, pause instead of spending the turn on them.
        ::close(caller->socket);
        ++refused;
        if (refused == kRefusalBatchMax) {
            pause_accepting(listener, kPauseAtLimit, "connection limit reached");
            return;
        }
    }

    listener.backoff.reset();
}

void RealNetwork::pause_accepting(Listener& listener, Backoff::Limits pause, const std::string& reason) {
    if (listener.backoff.failures() == 0)
        LogLine(log_, LogLevel::warn, "accept_paused")("address", listener.address)("message", reason)(
            "clients", accepted_clients_ + accepted_admins_);

    listener.waiting = true;
    listener.timer.expires_after(chrono_of(listener.backoff.fail(pause)));
    listener.timer.async_wait([&listener](boost::system::error_code cancelled) {
        if (!cancelled) listener.waiting = false;
    });
}

void RealNetwork::adopt(Caller caller, const Listener& listener) {
    Connection& conn = add(listener.kind, true);
    if (!attach(conn, caller.socket)) {
        destroy(conn);
        return;
    }

    conn.address = listener.unix_path.empty() ? text_of(caller.address) : listener.address;
    conn.admission = std::move(caller.admission);
    if (conn.is_quota_limited()) conn.socket.charge_to(send_buffers_);
    if (listener.unix_path.empty()) conn.source = peer_name(caller.address);
    conn.started_at = now();
    start_session(conn);
}

void RealNetwork::set_timer(Connection& conn, Duration after) {
    conn.timer.expires_after(chrono_of(after));
    conn.timer.async_wait([this, id = conn.id](boost::system::error_code cancelled) {
        Connection* connection = cancelled ? nullptr : find(id);
        // A timer that was set again after it expired still runs its old handler.
        if (connection == nullptr || connection->timer.expiry() > std::chrono::steady_clock::now()) return;

        if (connection->state == Connection::State::open && connection->held_bytes)
            return check_held_input(*connection);
        if (connection->state == Connection::State::connecting && connection->resolving)
            return connect_resolved(*connection, CloseReason::timed_out);

        // The node learns of an accepted connection only after its handshake, so it gets no Closed event before that.
        const bool is_unreported = connection->accepted && connection->state == Connection::State::handshaking;
        if (connection->state == Connection::State::connecting ||
            (connection->state == Connection::State::handshaking && !is_unreported))
            disconnect(*connection, CloseReason::timed_out);
        if (is_unreported) destroy(*connection);
        if (connection->state == Connection::State::draining || connection->state == Connection::State::half_closed)
            destroy(*connection);
    });
}

/// Closes the socket and queues one Closed event for a later turn. The ID stays valid until then.
void RealNetwork::disconnect(Connection& conn, CloseReason reason, const std::string& detail, Reason cause) {
    if (conn.state == Connection::State::disconnected || conn.state == Connection::State::destroyed) return;

    conn.state = Connection::State::disconnected;
    conn.timer.cancel();
    close_socket(conn);
    conn.queue.clear();
    update_queued_total(conn);
    release_quota(conn);

    if (cause == Reason::none && !detail.empty()) cause = reason_of_errno(conn.connect_error);
    if (conn.tls != nullptr)
        notices_.push_back(Closed{conn.id, reason, conn.tls->failure_message(), conn.tls->expiry_reason()});
    else
        notices_.push_back(Closed{conn.id, reason, detail, cause});
}

void RealNetwork::close(ConnId id) {
    Connection* conn = find(id);
    if (conn == nullptr) return;

    if (conn->state != Connection::State::open || conn->send_error != 0) {
        if (conn->state != Connection::State::draining && conn->state != Connection::State::half_closed) destroy(*conn);
        return;
    }

    conn->state = Connection::State::draining;
    conn->paused = false;
    release_quota(*conn);
    set_timer(*conn, options_.linger);
    schedule_flush(*conn);
}

void RealNetwork::abort(ConnId id) {
    Connection* conn = find(id);
    if (conn == nullptr) return;
    conn->socket.set_abortive(true);
    destroy(*conn);
}

/// Shuts down the sending side once the queue is empty, and waits for the peer to close.
void RealNetwork::on_drained(Connection& conn) {
    // Only a limited number of connections may wait for their peers to close.
    size_t closing = static_cast<size_t>(std::ranges::count_if(
        connections_, [](const auto& each) { return each.second->state == Connection::State::half_closed; }));
    ::shutdown(conn.socket.native_handle(), SHUT_WR);
    conn.state = Connection::State::half_closed;
    if (closing >= kClosingMax)
        destroy(conn);
    else
        discard_input(conn);
}

void RealNetwork::destroy(Connection& conn) {
    if (conn.state == Connection::State::destroyed) return;

    conn.state = Connection::State::destroyed;
    conn.timer.cancel();
    close_socket(conn);
    if (conn.accepted) --accepted_count(conn.kind);
    update_queued_total(conn);
    release_quota(conn);

    auto node = connections_.extract(static_cast<uint64_t>(conn.id));
    destroyed_.push_back(std::move(node.mapped()));
}

}  // namespace raftd::io::asio
