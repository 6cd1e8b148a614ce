#include "daemon/peers/peers.h"

#include <algorithm>
#include <cstring>

#include "base/check.h"
#include "base/format.h"
#include "base/local_users.h"
#include "base/transfer.h"
#include "base/uuid.h"
#include "conf/units.h"
#include "proto/frame.h"
#include "state/state.h"

namespace raftd::daemon {
namespace {

constexpr Duration kProbeTimeout = seconds(2);
constexpr Backoff::Limits kDialBackoff{milliseconds(50), seconds(1)};
// A rejected handshake is unlikely to succeed soon, so it skips the short delays.
constexpr Backoff::Limits kRejectedBackoff{kDialBackoff.max, kDialBackoff.max};
// The member with the lower ID also dials if there is no link after this delay.
constexpr Backoff::Limits kFallbackDialBackoff{seconds(1), seconds(1)};

Peers::Failure failure_of(const io::Closed& closed) {
    if (closed.cause == Reason::user_denied) return {closed.text(), std::string(kForeignListenerHint)};
    const bool untrusted = closed.close_reason == io::CloseReason::peer_untrusted;
    return {closed.text(), untrusted ? "check the clocks, and the certificates with raftctl tls show" : ""};
}

constexpr Duration kDialGracePeriod = milliseconds(500);  // then an incoming connection takes priority
constexpr size_t kUnknownPeersMax = 16;
constexpr size_t kBulkAcceptedMax = 16;
constexpr size_t kAddressBytesMax = 300;

struct BootsJob {
    std::string path;
    snapshot::BootState boots;
    Result<void> result{};
    void run(io::Files& files) noexcept { result = snapshot::write_boots(files, path, boots); }
};

}  // namespace

Peers::Peers(Context& context, const state::State& state)
    : Component(context),
      state_(state),
      random_(context.world.seed ^ 0x7065657273),
      faults_(context.world.seed ^ 0x6661756c7473),
      old_members_(context) {
    for (const auto& [id, member] : context.members)
        if (id != context.dir.identity.id) peers_.push_back({.id = id, .name = member.name, .address = member.peer});
}

void Peers::update_members() {
    std::vector<io::ConnId> outdated;
    for (Peer& peer : peers_) peer.is_member = false;
    for (const auto& [id, member] : context_.members) {
        if (id == context_.dir.identity.id) continue;
        Peer& peer = find_or_add(id);

        // Repeat the handshake if the peer was accepted before its identity was known, or if its ID now
        // belongs to a different incarnation.
        const bool was_replaced = peer.connected && peer.incarnation != member.incarnation;
        const bool needs_handshake = peer.name.empty() || was_replaced;
        // An established link survives a move, but an attempt to reach the old address does not.
        const bool is_dialing_old_address = !peer.connected && !peer.address.empty() && peer.address != member.peer;
        if (peer.conn != io::kNoConn && (needs_handshake || is_dialing_old_address)) outdated.push_back(peer.conn);

        peer.is_member = true;
        peer.name = member.name;
        peer.address = member.peer;
        peer.backoff.reset();
        if (peer.conn == io::kNoConn) redial_later(peer);
    }

    // A removed member keeps its link for as long as that lasts, so that it can still learn of its removal (H22).
    for (io::ConnId conn : outdated) drop(conn);
    for (Peer& peer : peers_)
        if (!peer.is_member) peer.name.clear();  // treated as an unknown peer from now on
    std::erase_if(peers_, [](const Peer& peer) { return !peer.is_member && peer.conn == io::kNoConn; });
}

Peers::Peer& Peers::find_or_add(NodeId id) {
    if (Peer* existing = find(id)) return *existing;
    auto position = std::ranges::find_if(peers_, [&](const Peer& peer) { return peer.id > id; });
    return *peers_.insert(position, Peer{.id = id, .name = {}, .address = {}, .is_member = false});
}

Peers::Peer* Peers::find(NodeId id) {
    for (Peer& peer : peers_)
        if (peer.id == id) return &peer;
    return nullptr;
}
const Peers::Peer* Peers::find(NodeId id) const { return const_cast<Peers*>(this)->find(id); }

void Peers::start() {
    for (Peer& peer : peers_) dial(peer);
}

void Peers::dial(Peer& peer) {
    peer.dial_at = kNever;
    peer.conn = context_.world.network.connect(io::ConnClass::peer_control, peer.address);
    conns_.emplace(peer.conn, Conn{.id = peer.conn,
                                   .peer = peer.id,
                                   .accepted = false,
                                   .handshake_deadline = context_.now + kHandshakeTimeout});
}

void Peers::redial_later(Peer& peer) {
    if (!peer.is_member || context_.stopping) return;
    const Duration delay = peer.backoff.fail(dials_first(peer.id) ? kDialBackoff : kFallbackDialBackoff);
    // The jitter keeps members from dialing in lockstep.
    auto jitter = static_cast<int64_t>(random_.below(static_cast<uint64_t>(delay.ns / 2)));
    peer.dial_at = context_.now + delay + Duration{jitter};
}

void Peers::on_opened(const io::Opened& opened) {
    if (opened.accepted) {
        if (context_.stopping) return context_.world.network.close(opened.conn);
        const bool has_own_ca = opened.principal && opened.principal->hosts.empty();
        if (has_own_ca && opened.principal->cluster != context_.dir.identity.cluster_id)
            return refuse_foreign_key(opened);

        Conn conn{.id = opened.conn, .accepted = true, .handshake_deadline = context_.now + kHandshakeTimeout};
        conn.principal = opened.principal;
        conn.source = opened.peer;
        conns_.emplace(opened.conn, conn);
        return;
    }

    Conn& conn = conns_.at(opened.conn);
    conn.principal = opened.principal;
    if (faults_.is_active() && faults_.is_partitioned(conn.peer, context_.now))
        return;  // the injected partition blocks the handshake

    // Authenticate the remote side before sending the Hello, which contains the boot nonces.
    if (auto refusal = authenticate(context_, conn.peer, conn.principal))
        return conn.probe != 0 ? finish_probe(conn, std::nullopt, {refusal->message, refusal->hint})
                               : refuse(conn, *refusal);

    DialPurpose purpose = conn.bulk ? DialPurpose::bulk : DialPurpose::messages;
    if (conn.probe != 0) purpose = DialPurpose::probe;
    send_frame(conn.id, encode_hello(context_, conn.peer, purpose));
}

void Peers::on_closed(const io::Closed& closed) {
    auto found = conns_.find(closed.conn);
    if (found != conns_.end() && found->second.probe != 0)
        return finish_probe(found->second, std::nullopt, failure_of(closed));

    if (found != conns_.end())
        if (Peer* peer = find(found->second.peer); peer != nullptr && peer->conn == closed.conn)
            peer->last_failure = failure_of(closed);
    remove_conn(closed.conn);
}

void Peers::respond_and_close(io::ConnId conn, const Slice& frame) {
    send_frame(conn, frame);
    drop(conn);
}

void Peers::drop(io::ConnId conn) {
    context_.world.network.close(conn);
    remove_conn(conn);
}

/// Forgets a connection and reports its loss. If it was the peer's link, schedules the next dial.
void Peers::remove_conn(io::ConnId id) {
    auto found = conns_.find(id);
    if (found == conns_.end()) return;
    const Conn removed = found->second;
    conns_.erase(found);

    // dial_bulk() alternates between the peer's two addresses after a failure.
    const bool is_failed_bulk_dial = removed.bulk && !removed.accepted && !removed.ready;
    if (Peer* source = find(removed.peer); source != nullptr && is_failed_bulk_dial)
        source->advertised_failed = removed.used_advertised;
    if (removed.bulk)
        return bulk_events_.push_back({.conn = id, .peer = removed.peer, .accepted = removed.accepted, .up = false});

    // A membership change waits for every probe, so report a result even after a protocol error.
    if (removed.probe != 0 && std::ranges::count(probe_results_, removed.probe, &ProbeResult::number) == 0)
        probe_results_.push_back({removed.probe, removed.peer, std::nullopt, {kInvalidHello, {}}});

    // The rest concerns only the peer's current link, and not a probe or a connection that a newer one has replaced.
    NodeId peer_id = removed.probe != 0 ? NodeId{} : removed.peer;
    Peer* peer = find(peer_id);
    if (peer == nullptr || peer->conn != id) return;
    peer->conn = io::kNoConn;
    peer->boot.reset();
    if (peer->trailer) peer->trailer->erased_index = 0;  // the member may return with other files
    faults_.on_link_down(peer->id);

    if (peer->connected) {
        peer->connected = false;
        link_changes_.push_back({.peer = peer->id, .up = false});
        context_.log(LogLevel::info, "peer_lost")("peer", peer->name)("id", raw(peer->id));
    }
    redial_later(*peer);
}

std::optional<Peers::Incoming> Peers::on_frame(const io::Frame& frame) {
    Conn& conn = conns_.at(frame.conn);
    switch (static_cast<proto::FrameType>(frame.type)) {
        case proto::FrameType::hello: on_hello(conn, frame); return std::nullopt;
        case proto::FrameType::hello_accept: on_hello_accept(conn, frame); return std::nullopt;
        case proto::FrameType::hello_reject: on_hello_reject(conn, frame); return std::nullopt;
        default: break;
    }

    // Any other frame is a protocol error until the handshake is complete.
    if (!conn.ready) {
        drop(conn.id);
        return std::nullopt;
    }

    NodeId from = conn.peer;
    if (faults_.is_active() && !faults_.filter({from, Direction::inbound, {}, frame}, context_.now))
        return std::nullopt;
    return decode_incoming(frame, from);
}

std::optional<Peers::Incoming> Peers::decode_incoming(const io::Frame& frame, NodeId from) {
    std::optional<PeerMessage> message = decode_peer_message(frame);
    if (!message) {
        ++context_.counters.peer_frames_bad;
        context_.log(LogLevel::warn, "peer_frame_bad")("peer", raw(from))("type", frame.type);
        drop(frame.conn);
        return std::nullopt;
    }

    ++context_.counters.peer_messages_in;
    Peer& peer = *find(from);
    if (message->trailer) peer.trailer = message->trailer;
    peer.rejects_us = false;  // a peer that sends Raft messages has accepted the handshake
    peer.last_refusal.clear();
    return Incoming{from, std::move(*message)};
}

void Peers::send(NodeId to, const Slice& head, std::span<const Slice> entries) {
    Peer* peer = find(to);
    if (peer == nullptr || !peer->connected) return;

    if (faults_.is_active()) {
        std::vector<Slice> slices{head};
        slices.insert(slices.end(), entries.begin(), entries.end());
        if (!faults_.filter({to, Direction::outbound, std::move(slices), std::nullopt}, context_.now)) return;
    }

    ++context_.counters.peer_messages_out;
    send_frame(peer->conn, head, entries);
}

void Peers::send_frame(io::ConnId conn, const Slice& head, std::span<const Slice> entries) {
    context_.world.network.send(conn, {&head, 1});
    if (!entries.empty()) context_.world.network.send(conn, entries);
}

std::optional<Peers::Incoming> Peers::take_delayed() {
    while (const auto frame = take_first(delayed_)) {
        auto conn = conns_.find(frame->conn);
        if (conn == conns_.end()) continue;
        if (auto incoming = decode_incoming(*frame, conn->second.peer)) return incoming;
    }
    return std::nullopt;
}

void Peers::tick_faults(Instant now) {
    if (!faults_.is_active()) return;
    if (faults_.tick(now)) {
        context_.log(LogLevel::info, "fault_cleared")("message", "expired");
        on_faults_changed();
    }

    while (auto message = faults_.take_due(now)) {
        if (message->frame) {
            delayed_.push_back(std::move(*message->frame));
        } else if (Peer* peer = find(message->peer); peer != nullptr && peer->connected) {
            std::span<const Slice> slices(message->slices);
            ++context_.counters.peer_messages_out;
            send_frame(peer->conn, slices.front(), slices.subspan(1));
        }
    }
}

void Peers::on_faults_changed() {
    std::vector<io::ConnId> waiting;
    for (const auto& [id, conn] : conns_)
        if (!conn.ready && conn.probe == 0) waiting.push_back(id);
    for (Peer& peer : peers_) peer.backoff.reset();
    for (io::ConnId id : waiting) drop(id);
}

std::vector<std::string> Peers::fault_lines() const {
    if (!faults_.is_active()) return {};
    return format_faults(faults_.active_faults(context_.now), [this](NodeId id) {
        const Peer* peer = find(id);
        return peer != nullptr && !peer->name.empty() ? peer->name : fmt::format("member {}", id);
    });
}

void Peers::add_alarms(std::vector<std::string>& alarms) const {
    for (std::string& line : fault_lines()) alarms.push_back(std::move(line));
    old_members_.add_alarms(alarms);
}

Peers::Failure Peers::link_failure(NodeId id) const {
    const Peer* peer = find(id);
    return peer == nullptr || peer->connected ? Failure{} : peer->last_failure;
}

std::optional<uint32_t> Peers::feature_level(NodeId id) const {
    const Peer* peer = find(id);
    return peer != nullptr && peer->connected ? std::optional(conns_.at(peer->conn).feature_level) : std::nullopt;
}

std::vector<NodeId> Peers::reachable_peers() const {
    std::vector<NodeId> ids;
    for (const Peer& peer : peers_)
        if (peer.connected && !(peer.advertised.empty() && peer.address.empty())) ids.push_back(peer.id);
    return ids;
}

bool Peers::is_connected(NodeId id) const {
    const Peer* peer = find(id);
    return peer != nullptr && peer->connected;
}

uint64_t Peers::queued_bytes(NodeId id) const {
    const Peer* peer = find(id);
    return peer != nullptr ? context_.world.network.queued_bytes(peer->conn) : 0;
}

void Peers::abort_backlogged_links() {
    constexpr uint64_t kBacklogBytesMin = 32u << 10;  // takes a quarter of a second at 1 Mbit/s
    for (const Peer& peer : peers_) {
        const io::ConnId conn = peer.conn;
        if (!peer.connected || context_.world.network.unacknowledged_bytes(conn) < kBacklogBytesMin) continue;
        context_.world.network.abort(conn);
        remove_conn(conn);
    }
}

const std::optional<proto::Trailer>& Peers::trailer(NodeId id) const {
    static const std::optional<proto::Trailer> kNone;
    const Peer* peer = find(id);
    return peer != nullptr ? peer->trailer : kNone;
}

uint64_t Peers::probe(NodeId id, const std::string& address) {
    io::ConnId conn = context_.world.network.connect(io::ConnClass::peer_control, address);
    conns_.emplace(conn, Conn{.id = conn,
                              .peer = id,
                              .accepted = false,
                              .handshake_deadline = context_.now + kProbeTimeout,
                              .probe = ++last_probe_});
    return last_probe_;
}

void Peers::finish_probe(Conn& conn, std::optional<HelloInfo> remote, Failure failure) {
    probe_results_.push_back({conn.probe, conn.peer, std::move(remote), std::move(failure)});
    drop(conn.id);
}

Instant Peers::deadline() const {
    Instant at = faults_.deadline();
    for (const Peer& peer : peers_) at = std::min(at, peer.dial_at);
    for (const auto& [id, conn] : conns_) {
        if (!conn.ready) at = std::min(at, conn.handshake_deadline);
        if (conn.feature_level < state_.feature_level()) at = std::min(at, context_.now);
    }
    return at;
}

void Peers::tick(Instant now) {
    tick_faults(now);

    // The connections are collected first, because dropping one changes `conns_`.
    std::vector<io::ConnId> expired;
    for (const auto& [id, conn] : conns_)
        if (!conn.ready && conn.handshake_deadline <= now) expired.push_back(id);
    for (io::ConnId id : expired) {
        Conn& conn = conns_.at(id);
        if (conn.probe != 0)
            finish_probe(conn, std::nullopt, {"no response", {}});
        else
            drop(id);
    }

    // An applied raise or an installed snapshot can outdate a peer that has passed the handshake. This runs before the
    // turn sends anything.
    for (auto next = conns_.begin(); next != conns_.end();) {
        Conn& conn = next->second;
        ++next;
        if (auto refusal = check_feature_level(context_, conn.peer, {conn.feature_level, state_.feature_level()}))
            refuse(conn, *refusal);
    }

    for (Peer& peer : peers_)
        if (peer.dial_at <= now && peer.conn == io::kNoConn) dial(peer);
    std::erase_if(peers_, [](const Peer& peer) { return !peer.is_member && peer.conn == io::kNoConn; });
}

void Peers::close_all() {
    while (!conns_.empty()) drop(conns_.begin()->first);
}

// The handshake, and the durable record of other members' boots (H6).

/// Handles the Hello on an accepted connection. Refuses it, or accepts it as a probe, a bulk connection or the peer's
/// link.
void Peers::on_hello(Conn& conn, const io::Frame& frame) {
    std::optional<HelloInfo> remote = decode_hello(frame.bytes.view());
    const bool expects_hello = conn.accepted && conn.peer == NodeId{};
    if (!expects_hello || !remote || remote->id == NodeId{}) return drop(conn.id);

    if (faults_.is_active() && faults_.is_partitioned(remote->id, context_.now))
        return;  // the injected partition drops the Hello
    if (remote->cluster_id && old_members_.is_predecessor(*remote->cluster_id)) return refuse_old_member(conn, *remote);
    if (auto refusal = validate_hello(context_, *remote, conn.principal)) return refuse(conn, *refusal, remote->id);
    if (auto refusal = check_feature_level(context_, remote->id, {remote->feature_level, state_.feature_level()}))
        return refuse(conn, *refusal, remote->id);

    // A probe or a bulk connection does not replace the peer's link.
    if (remote->probe) {
        send_frame(conn.id, encode_hello_accept(context_, NodeId{}, true));
        return;  // the prober closes the connection, or the handshake times out
    }
    if (remote->bulk) return on_bulk_validated(conn, *remote);

    // Unknown members are accepted (H7), but only a limited number of them.
    auto is_unknown = [](const Peer& peer) { return !peer.is_member; };
    // Do not count disconnected peers. tick() also removes them, but it does not run while all links are up.
    std::erase_if(peers_, [&](const Peer& peer) { return is_unknown(peer) && peer.conn == io::kNoConn; });
    auto unknown_count = static_cast<size_t>(std::ranges::count_if(peers_, is_unknown));
    if (find(remote->id) == nullptr && unknown_count >= kUnknownPeersMax)
        return refuse(conn, {HandshakeError::Code::busy, "too many connections from unknown members", ""});

    // A new boot of a member that is still connected may be a copy of its data directory, which must not
    // displace the original. If the member was killed or lost power instead, the old link fails within seconds.
    if (const Peer* existing = find(remote->id);
        existing != nullptr && existing->connected && is_new_boot(context_, *remote))
        return refuse(conn,
                      {HandshakeError::Code::busy,
                       fmt::format("another process of {} is still connected: either it has just stopped, or the "
                                   "new process runs on a copy of its data directory",
                                   existing->name),
                       "if both processes are running, stop one; to test with a copy, create a separate cluster "
                       "with raftctl snapshot restore"},
                      remote->id);

    Peer& peer = find_or_add(remote->id);
    // The newer connection wins. If both sides dial at once, the member with the higher ID wins instead.
    const bool is_dialing = peer.conn != io::kNoConn && !peer.connected;
    if (is_dialing && dials_first(peer.id) && is_dial_promising(peer.conn)) return drop(conn.id);
    if (peer.conn != io::kNoConn) {
        io::ConnId older = std::exchange(peer.conn, io::kNoConn);
        if (peer.connected) link_changes_.push_back({.peer = peer.id, .up = false});
        peer.connected = false;
        drop(older);
    }

    peer.dial_at = kNever;
    peer.advertised = remote->address;
    conn.peer = remote->id;
    peer.conn = conn.id;
    on_validated(conn, *remote);
}

void Peers::on_hello_accept(Conn& conn, const io::Frame& frame) {
    std::optional<HelloInfo> remote = decode_hello_accept(frame.bytes.view());
    if (conn.accepted || conn.ready || !remote) return drop(conn.id);

    auto refusal = validate_hello(context_, *remote, conn.principal);
    if (!refusal && remote->id != conn.peer)
        refusal = HandshakeError{
            HandshakeError::Code::other_node,
            fmt::format("expected member {} at this address but reached member {}", conn.peer, remote->id),
            "check the addresses in cluster.toml"};

    if (conn.probe != 0 && refusal) return finish_probe(conn, std::nullopt, {refusal->message, refusal->hint});
    if (conn.probe != 0) return finish_probe(conn, std::move(remote), {});

    // A probe has reported the level instead, because the membership change has its own error for that.
    if (!refusal) refusal = check_feature_level(context_, conn.peer, {remote->feature_level, state_.feature_level()});
    if (refusal) return refuse(conn, *refusal);
    if (conn.bulk) return on_bulk_validated(conn, *remote);

    // The configured address works, so any address that the peer advertised earlier is obsolete.
    find(conn.peer)->advertised.clear();
    on_validated(conn, *remote);
}

/// Returns true if an outgoing connection is recent or is only waiting for the `boots` file. The address may
/// now be unused or belong to an unresponsive process, so an old attempt must not block an incoming
/// connection.
bool Peers::is_dial_promising(io::ConnId dialed) const {
    const Conn& conn = conns_.at(dialed);
    const Duration grace = allow_for_distance(kDialGracePeriod, context_.world.network.round_trip(dialed));
    return conn.boots_needed != 0 || context_.now + kHandshakeTimeout < conn.handshake_deadline + grace;
}

/// Completes the handshake of a bulk connection. The peer must already have a Raft link, whose handshake
/// recorded its boot.
void Peers::on_bulk_validated(Conn& conn, const HelloInfo& remote) {
    if (conn.accepted) {
        auto count = std::count_if(conns_.begin(), conns_.end(),
                                   [](const auto& item) { return item.second.bulk && item.second.accepted; });
        if (!is_connected(remote.id) || static_cast<size_t>(count) >= kBulkAcceptedMax)
            return refuse(conn, {HandshakeError::Code::busy,
                                 "cannot accept a file transfer: the member is not connected, or too many "
                                 "transfers are active",
                                 ""});
        conn.peer = remote.id;
        conn.bulk = true;
        send_frame(conn.id, encode_hello_accept(context_, NodeId{}, true));
    }

    conn.ready = true;
    conn.feature_level = remote.feature_level;
    bulk_events_.push_back({.conn = conn.id, .peer = conn.peer, .accepted = conn.accepted, .up = true});
}

io::ConnId Peers::dial_bulk(NodeId id) {
    const Peer* peer = find(id);
    CHECK(peer != nullptr);
    // Prefer the advertised address, because the local configuration may be outdated. The advertised address
    // can also be outdated if the peer had not yet learned of its own move, so alternate after a failure.
    const bool use_advertised = peer->address.empty() || (!peer->advertised.empty() && !peer->advertised_failed);
    const std::string& address = use_advertised ? peer->advertised : peer->address;
    io::ConnId conn = context_.world.network.connect(io::ConnClass::peer_bulk, address);
    conns_.emplace(conn, Conn{.id = conn,
                              .peer = id,
                              .accepted = false,
                              .handshake_deadline = context_.now + kHandshakeTimeout,
                              .bulk = true,
                              .used_advertised = use_advertised});
    return conn;
}

void Peers::request_file(io::ConnId conn, uint64_t request_id, std::string_view name, uint32_t bytes_max,
                         uint64_t offset, uint64_t tag) {
    proto::FileRequest request{};
    request.size = sizeof request;
    request.bytes_max = bytes_max;
    request.request_id = request_id;
    request.offset = offset;
    request.tag = tag;
    CHECK_LT(name.size(), sizeof request.name);
    std::memcpy(request.name, name.data(), name.size());
    send_frame(conn, proto::make_frame(proto::FrameType::file_request, 0, proto::fixed_bytes(request)));
}

std::optional<NodeId> Peers::bulk_peer(io::ConnId id) const {
    auto found = conns_.find(id);
    const bool up = found != conns_.end() && found->second.bulk && found->second.ready;
    return up ? std::optional(found->second.peer) : std::nullopt;
}

std::optional<NodeId> Peers::sender_of(io::ConnId id) const {
    const auto found = conns_.find(id);
    if (found == conns_.end() || !found->second.ready) return std::nullopt;
    const NodeId peer = found->second.peer;
    return faults_.is_active() && faults_.is_partitioned(peer, context_.now) ? std::nullopt : std::optional(peer);
}

/// Continues a handshake whose Hello is valid. Finishes it now, or once the peer's boot has been recorded on disk.
void Peers::on_validated(Conn& conn, const HelloInfo& remote) {
    Peer& peer = *find(remote.id);
    // Several members can share a host, so only one that is new shows that an old member has made way.
    if (peer.incarnation != remote.incarnation) old_members_.forget_host(conn.source);

    conn.feature_level = remote.feature_level;
    peer.incarnation = remote.incarnation;
    if (!peer.is_member) return finish_handshake(conn);  // boots are recorded only for members
    // Defer recording the boot: an uncommitted addition may be rolled back and its ID reassigned.
    if (!committed_members_.contains(remote.id) && !context_.dir.boots.peers.contains(remote.id)) {
        peer.boot = remote.boot;
        return finish_handshake(conn);
    }

    // The handshake completes only once the peer's boot is durable, so that this member still recognizes an older copy
    // of the peer's data directory after a crash (H6).
    if (!is_new_boot(context_, remote)) {
        conn.boots_needed = boots_version_;  // the write that records this boot may still be in flight
        if (boots_on_disk_ >= conn.boots_needed)
            finish_handshake(conn);
        else if (!boots_in_flight_)
            write_boots();  // the previous write failed
        return;
    }

    context_.dir.boots.peers[remote.id] = remote.boot;
    conn.boots_needed = ++boots_version_;
    if (!boots_in_flight_) write_boots();
}

void Peers::set_committed_members(const MemberInfos& members) {
    committed_members_.clear();
    const uint64_t before = boots_version_;
    for (const auto& [id, member] : members) committed_members_.insert(id);

    for (Peer& peer : peers_) {
        if (!peer.boot || !committed_members_.contains(peer.id)) continue;
        context_.dir.boots.peers[peer.id] = *std::exchange(peer.boot, std::nullopt);
        ++boots_version_;
    }
    if (boots_version_ != before && !boots_in_flight_) write_boots();
}

void Peers::write_boots() {
    auto job = std::make_unique<BootsJob>();
    job->path = context_.dir.path;
    job->boots = context_.dir.boots;
    boots_in_flight_ = true;
    context_.world.worker.submit(
        io::WorkQueue::state, std::move(job),
        [this, version = boots_version_](const auto& done) { on_boots_written(version, done->result); });
}

void Peers::on_boots_written(uint64_t version, const Result<void>& result) {
    boots_in_flight_ = false;
    if (!result) context_.log(LogLevel::warn, "boots_failed")("message", result.error().message);
    if (result) boots_on_disk_ = std::max(boots_on_disk_, version);
    // After an error, the next handshake retries the write.
    if (result && boots_on_disk_ < boots_version_) write_boots();

    // Resume the handshakes that have waited for this write.
    for (Peer& peer : peers_) {
        auto found = conns_.find(peer.conn);
        if (found == conns_.end() || found->second.ready || found->second.boots_needed == 0) continue;
        if (!result)
            drop(peer.conn);
        else if (found->second.boots_needed <= boots_on_disk_)
            finish_handshake(found->second);
    }
}

void Peers::finish_handshake(Conn& conn) {
    conn.ready = true;
    Peer& peer = *find(conn.peer);
    if (conn.accepted) send_frame(conn.id, encode_hello_accept(context_, NodeId{}, true));

    peer.connected = true;
    peer.backoff.reset();
    peer.last_failure = {};
    old_members_.forget_address(peer.address);
    link_changes_.push_back({.peer = peer.id, .up = true});
    context_.log(LogLevel::info, "peer_connected")("peer", peer.name)("id", raw(peer.id));
}

/// Rejects the handshake and closes the connection. `claimed_id` is the ID in the Hello, if the peer dialed.
void Peers::refuse(Conn& conn, const HandshakeError& refusal, NodeId claimed_id) {
    Peer* peer = find(claimed_id != NodeId{} ? claimed_id : conn.peer);
    // A peer keeps retrying, so only a new reason is logged.
    if (peer == nullptr || peer->last_refusal != refusal.message)
        context_.log(LogLevel::warn, "peer_refused")("peer", raw(claimed_id != NodeId{} ? claimed_id : conn.peer))(
            "message", refusal.message)("hint", refusal.hint);

    send_frame(conn.id, encode_hello_reject(context_, refusal));
    if (peer != nullptr) {
        if (claimed_id == NodeId{}) peer->backoff.fail(kRejectedBackoff);
        peer->last_refusal = refusal.message;
        peer->last_failure = {refusal.message, refusal.hint};
    }
    drop(conn.id);
}

/// Returns true if this member must exit because its data directory was rejected. A stale copy could still
/// form a majority with members that have not seen the newer boot, so one rejection by a known member is
/// enough. The nonce proves that the rejection is not from another process at that member's old address. A
/// recreated directory or a different genesis requires rejections from a majority, so that one leftover
/// member cannot stop a cluster that was restored again.
bool Peers::must_exit(const Peer& peer, const HandshakeError& refusal) const {
    const auto& seen_boots = context_.dir.boots.peers;
    auto it = seen_boots.find(peer.id);
    if (refusal.code != HandshakeError::Code::other_incarnation && it != seen_boots.end() &&
        it->second.is_same_directory(refusal.nonce))
        return true;

    auto rejecting =
        std::ranges::count_if(peers_, [](const Peer& other) { return other.is_member && other.rejects_us; });
    return 2 * static_cast<size_t>(rejecting) > context_.members.size();
}

/// Records why a peer has refused the handshake, and drops the connection. Ends the process if the refusal proves that
/// this member must not run.
void Peers::on_hello_reject(Conn& conn, const io::Frame& frame) {
    // Ignore a rejection that precedes any Hello. Otherwise anyone could use it to stop this member.
    if (conn.accepted && conn.peer == NodeId{}) return drop(conn.id);

    std::optional<HandshakeError> refusal = decode_hello_reject(frame.bytes.view());
    if (conn.probe != 0)
        return finish_probe(conn, std::nullopt,
                            refusal ? Failure{refusal->message, refusal->hint} : Failure{kInvalidHello, {}});
    if (!refusal) return drop(conn.id);

    if (proves_replacement(conn, *refusal)) stop_as_replaced(refusal->cluster_id);
    if (Peer* peer = find(conn.peer)) {
        if (old_members_.is_predecessor(refusal->cluster_id)) old_members_.on_seen_at(peer->address);
        peer->rejects_us = refusal->rejects_directory();
        if (peer->rejects_us && must_exit(*peer, *refusal))
            fatal(ExitCode::directory_in_use, "the cluster rejected this member: " + refusal->message, refusal->hint);

        peer->backoff.fail(kRejectedBackoff);
        // A repeated reason is logged only after `peer_connected`, which would otherwise suggest that it has ended.
        if (peer->last_refusal != refusal->message || conn.ready) {
            // The successor of a replaced member sends no hint, because the operator has nothing to do.
            const bool is_replaced = refusal->code == HandshakeError::Code::other_node && refusal->hint.empty();
            LogLine line = context_.log(is_replaced ? LogLevel::info : LogLevel::error, "refused_by_peer");
            line("peer", raw(peer->id))("message", refusal->message);
            if (!is_replaced) line("hint", refusal->hint);
        }
        peer->last_refusal = refusal->message;
        peer->last_failure = {"refused: " + refusal->message, refusal->hint};
    }

    drop(conn.id);
}

// Clusters that a recovery has replaced. With TLS, both sides have accepted each other's certificate by now.

HandshakeError Peers::describe_replaced(ClusterId cluster) const {
    return {HandshakeError::Code::cluster_replaced,
            fmt::format("a recovery has replaced cluster {} with cluster {}", to_hex(cluster),
                        to_hex(context_.dir.identity.cluster_id)),
            "stop all members of the old cluster"};
}

void Peers::refuse_old_member(Conn& conn, const HelloInfo& remote) {
    const bool has_address = remote.address.size() <= kAddressBytesMax && conf::parse_host_port(remote.address);
    old_members_.on_seen_at(has_address ? remote.address : "unknown");

    // Only a recovery stops the old members. After a restore, validate_hello() refuses because the cluster differs.
    const bool is_replaced = context_.dir.genesis.replaces(*remote.cluster_id);
    refuse(conn,
           is_replaced ? describe_replaced(*remote.cluster_id) : *validate_hello(context_, remote, conn.principal),
           remote.id);
}

/// Answers a caller with a certificate of another cluster. Its key may have been stolen with a lost machine, so the
/// connection never enters `conns_`, and no frame from it is handled.
void Peers::refuse_foreign_key(const io::Opened& opened) {
    const Principal& caller = *opened.principal;
    const bool is_old_member = context_.dir.genesis.replaces(caller.cluster);
    // authenticate() always refuses here, because the cluster differs.
    const HandshakeError refusal =
        is_old_member ? describe_replaced(caller.cluster) : *authenticate(context_, caller.member, caller);
    if (old_members_.is_predecessor(caller.cluster) && old_members_.on_call_from(opened.peer))
        context_.log(LogLevel::warn, "peer_refused")("peer", raw(caller.member))("message", refusal.message)(
            "hint", refusal.hint);

    send_frame(opened.conn, encode_hello_reject(context_, refusal));
    context_.world.network.close(opened.conn);
}

/// Returns true if `refusal` shows that the replacement of this member's cluster runs in the place of one of its peers.
bool Peers::proves_replacement(const Conn& conn, const HandshakeError& refusal) const {
    if (refusal.code != HandshakeError::Code::cluster_replaced) return false;
    const bool is_response_to_dial = !conn.accepted && !conn.ready && !conn.bulk;
    const auto dialed = context_.members.find(conn.peer);
    if (!is_response_to_dial || dialed == context_.members.end()) return false;
    // A member that is joining passes through old configurations, whose members may have been removed for a reason.
    if (!context_.members.contains(context_.dir.identity.id)) return false;
    // An outdated DNS record or a forwarded port can lead to a recovered copy that has other addresses.
    if (refusal.address != dialed->second.peer) return false;
    if (!conn.principal) return true;

    // With certificates from raftctl, the replacement presents the one that the dialed member had in this cluster.
    const bool has_old_key =
        conn.principal->cluster == context_.dir.identity.cluster_id && conn.principal->member == conn.peer;
    return has_old_key || is_issued_for_member(*conn.principal, dialed->second);
}

/// Blocks the loop and exits at once, because a graceful shutdown would still commit and acknowledge entries.
void Peers::stop_as_replaced(ClusterId successor) {
    Error reason = snapshot::describe_replacement(context_.dir.path, successor);
    if (const auto marked = snapshot::mark_replaced(context_.world.files, context_.dir.path, successor); !marked)
        reason.message += "; nothing prevents a restart: " + marked.error().message;
    fatal(ExitCode::directory_in_use, reason.message, reason.hint);
}

bool Peers::check_invariants() const {
    CHECK(std::ranges::is_sorted(peers_, {}, &Peer::id));
    for (const Peer& peer : peers_) {
        CHECK_IMPLIES(peer.connected, peer.conn != io::kNoConn);
        if (peer.conn == io::kNoConn) continue;
        CHECK(conns_.contains(peer.conn));
        const Conn& conn = conns_.at(peer.conn);
        CHECK(conn.peer == peer.id && conn.probe == 0 && !conn.bulk);
        CHECK(conn.ready == peer.connected);
    }
    CHECK_LE(boots_on_disk_, boots_version_);
    CHECK_IMPLIES(boots_in_flight_, boots_on_disk_ < boots_version_);
    return true;
}

}  // namespace raftd::daemon
