// How a link begins: greetings, who is let in, and the starts of other members that are kept on disk (H6).
#include <algorithm>

#include "base/check.h"
#include "daemon/peers/peers.h"
#include "proto/frame.h"

namespace raftd::daemon {
namespace {

constexpr Duration kDialGracePeriod = milliseconds(500);  // a dial that isn't answered by then gives way
constexpr size_t kUnknownPeersMax = 16;
constexpr size_t kBulkAcceptedMax = 16;

struct BootsJob {
    std::string path;
    snapshot::BootState boots;
    int error = 0;
    void run(io::Files& files) noexcept { error = snapshot::write_boots(files, path, boots) ? 0 : EIO; }
};

}  // namespace

void Peers::on_hello(Conn& conn, const io::Frame& frame) {
    std::optional<HelloInfo> remote = decode_hello(frame.bytes.view());
    if (!conn.accepted || conn.peer != NodeId{} || !remote || remote->id == NodeId{}) return drop(conn.id);
    if (faults_.is_active() && faults_.is_partitioned(remote->id, context_.now))
        return;  // as if it hadn't come
    if (auto refusal = validate_hello(context_, *remote, conn.principal))
        return refuse(conn, *refusal, remote->id);
    if (remote->probe) {
        Slice response = encode_hello_accept(context_, NodeId{}, true);
        context_.world.network.send(conn.id, {&response, 1});
        return;  // hangs up by itself, or in time
    }
    if (remote->bulk) return on_bulk_validated(conn, *remote);
    auto is_unknown = [](const Peer& peer) { return !peer.is_member; };
    // Those that have left don't count. tick() forgets them too, but it doesn't run while all links are up.
    std::erase_if(peers_, [&](const Peer& peer) { return is_unknown(peer) && peer.conn == io::kNoConn; });
    auto unknown_count = static_cast<size_t>(std::count_if(peers_.begin(), peers_.end(), is_unknown));
    if (find(remote->id) == nullptr && unknown_count >= kUnknownPeersMax)
        return refuse(conn,
                      {HandshakeError::Code::busy, "too many members that this one doesn't know of", ""});
    // A member that runs isn't started again: this is a copy of its directory, which would take its place.
    // Where its machine has lost power, that link ends within seconds.
    if (const Peer* existing = find(remote->id);
        existing != nullptr && existing->connected && is_new_boot(context_, *remote))
        return refuse(
            conn,
            {HandshakeError::Code::busy,
             existing->name + " runs and is linked: this is another process, started from "
                              "a copy of its data directory",
             "stop one of them; a copy for tests needs a cluster of its own: raftctl snapshot restore"},
            remote->id);
    Peer& peer = find_or_add(remote->id);
    // Both dial at the same time: the one meant to dial goes on. Else the newer connection is the living one.
    if (peer.conn != io::kNoConn && !peer.connected && dials_first(peer.id) && is_dial_promising(peer.conn))
        return drop(conn.id);
    if (peer.conn != io::kNoConn) {
        io::ConnId older = std::exchange(peer.conn, io::kNoConn);
        bool was_connected = std::exchange(peer.connected, false);
        if (was_connected) link_changes_.push_back({peer.id, false});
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
        refusal = HandshakeError{HandshakeError::Code::other_node,
                                 "answers at the address of member " + std::to_string(raw(conn.peer)) +
                                     " as member " + std::to_string(raw(remote->id)),
                                 "check the addresses in cluster.toml"};
    if (conn.probe != 0 && refusal)
        return finish_probe(conn, std::nullopt, {refusal->message, refusal->hint});
    if (conn.probe != 0) return finish_probe(conn, remote->incarnation, {});
    if (refusal) return refuse(conn, *refusal);
    if (conn.bulk) return on_bulk_validated(conn, *remote);
    find(conn.peer)
        ->advertised.clear();  // it answers at the address that is known here: what it said before is old
    on_validated(conn, *remote);
}

/// An address may now belong to a process that accepts connections and says nothing, or to none: what was
/// dialed there doesn't block anything for long.
bool Peers::is_dial_promising(io::ConnId dialed) const {
    const Conn& conn = conns_.at(dialed);
    return conn.boots_needed != 0 ||
           context_.now + kHandshakeTimeout < conn.handshake_deadline + kDialGracePeriod;
}

/// A member's start is noted when its link for messages comes up; before that there is no reason to ask for
/// files.
void Peers::on_bulk_validated(Conn& conn, const HelloInfo& remote) {
    if (conn.accepted) {
        auto count = std::count_if(conns_.begin(), conns_.end(),
                                   [](const auto& item) { return item.second.bulk && item.second.accepted; });
        if (!is_connected(remote.id) || static_cast<size_t>(count) >= kBulkAcceptedMax)
            return refuse(conn, {HandshakeError::Code::busy, "files only for a member that is linked", ""});
        conn.peer = remote.id;
        conn.bulk = true;
        Slice response = encode_hello_accept(context_, NodeId{}, true);
        context_.world.network.send(conn.id, {&response, 1});
    }
    conn.ready = true;
    bulk_events_.push_back({conn.id, conn.peer, conn.accepted, true});
}

io::ConnId Peers::dial_bulk(NodeId id) {
    const Peer* peer = find(id);
    CHECK(peer != nullptr);
    // My configuration may be too old to know where it is, so what it said itself counts more. Its own may be
    // older still: it has moved, and not heard of that when it greeted. So they are tried in turn.
    const bool use_advertised =
        peer->address.empty() || (!peer->advertised.empty() && !peer->advertised_failed);
    const std::string& address = use_advertised ? peer->advertised : peer->address;
    io::ConnId conn = context_.world.network.connect(io::ConnClass::peer_bulk, address);
    conns_.emplace(
        conn, Conn{conn, id, false, false, context_.now + kHandshakeTimeout, 0, 0, true, use_advertised});
    return conn;
}

std::optional<Peers::BulkEvent> Peers::take_bulk_event() {
    if (bulk_events_.empty()) return std::nullopt;
    BulkEvent first = bulk_events_.front();
    bulk_events_.erase(bulk_events_.begin());
    return first;
}

std::optional<NodeId> Peers::bulk_peer(io::ConnId id) const {
    auto found = conns_.find(id);
    const bool up = found != conns_.end() && found->second.bulk && found->second.ready;
    return up ? std::optional(found->second.peer) : std::nullopt;
}

void Peers::on_validated(Conn& conn, const HelloInfo& remote) {
    Peer& peer = *find(remote.id);
    peer.feature_level = remote.feature_level;
    peer.incarnation = remote.incarnation;
    if (!peer.is_member) return finish_handshake(conn);  // its starts are noted once it belongs
    // An addition may be rolled back, and its id be given to another one.
    if (!committed_members_.contains(remote.id) && !context_.dir.boots.peers.contains(remote.id)) {
        peer.boot = remote.boot;
        return finish_handshake(conn);
    }
    if (!is_new_boot(context_, remote)) {
        conn.boots_needed = boots_version_;  // the same start may still be on its way to disk
        if (boots_on_disk_ >= conn.boots_needed)
            finish_handshake(conn);
        else if (!boots_in_flight_)
            write_boots();  // the last try failed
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
        [this, version = boots_version_](const auto& done) { on_boots_written(version, done->error); });
}

void Peers::on_boots_written(uint64_t version, int error) {
    boots_in_flight_ = false;
    if (error == 0) boots_on_disk_ = std::max(boots_on_disk_, version);
    if (boots_on_disk_ < boots_version_) {
        if (error == 0) write_boots();  // else: the next greeting tries again; no peer is answered before
    }
    for (Peer& peer : peers_) {
        auto found = conns_.find(peer.conn);
        if (found == conns_.end() || found->second.ready || found->second.boots_needed == 0) continue;
        if (error != 0)
            drop(peer.conn);
        else if (found->second.boots_needed <= boots_on_disk_)
            finish_handshake(found->second);
    }
}

void Peers::finish_handshake(Conn& conn) {
    conn.ready = true;
    Peer& peer = *find(conn.peer);
    if (conn.accepted) {
        Slice response = encode_hello_accept(context_, NodeId{}, true);
        context_.world.network.send(conn.id, {&response, 1});
    }
    peer.connected = true;
    peer.backoff = {};
    peer.last_failure = {};
    link_changes_.push_back({peer.id, true});
    context_.log(LogLevel::info, "peer_linked")("peer", peer.name)("id", raw(peer.id));
}

/// `greeter`: who it says it is, when it dialed.
void Peers::refuse(Conn& conn, const HandshakeError& refusal, NodeId claimed_id) {
    Peer* peer = find(claimed_id != NodeId{} ? claimed_id : conn.peer);
    if (peer == nullptr || peer->last_refusal != refusal.message)
        context_.log(LogLevel::warn, "peer_refused")(
            "peer", raw(claimed_id != NodeId{} ? claimed_id : conn.peer))("why", refusal.message)(
            "hint", refusal.hint);
    Slice response = encode_hello_reject(context_, refusal);
    context_.world.network.send(conn.id, {&response, 1});
    if (peer != nullptr) {
        if (claimed_id == NodeId{}) peer->backoff = kBackoffMax;
        peer->last_refusal = refusal.message;
        peer->last_failure = {refusal.message, refusal.hint};
    }
    drop(conn.id);
}

/// An old copy of a directory could still win over members that haven't seen the newer start, so it ends at
/// the first refusal by a member that it has met. A stranger that has a former address of a member can't show
/// that. A directory that was made again, or from other data, ends when most members say so: a single one
/// left over from before must not end a whole cluster that was restored once more.
bool Peers::must_exit(const Peer& peer, const HandshakeError& refusal) const {
    const auto& seen_boots = context_.dir.boots.peers;
    auto it = seen_boots.find(peer.id);
    if (refusal.code != HandshakeError::Code::other_incarnation && it != seen_boots.end() &&
        it->second.is_same_directory(refusal.nonce))
        return true;
    auto rejecting = std::count_if(peers_.begin(), peers_.end(),
                                   [](const Peer& other) { return other.is_member && other.rejects_us; });
    return 2 * static_cast<size_t>(rejecting) > context_.members.size();
}

void Peers::on_hello_reject(Conn& conn, const io::Frame& frame) {
    // A refusal answers a greeting. Before there was one, it is a stranger's way to end this member.
    if (conn.accepted && conn.peer == NodeId{}) return drop(conn.id);
    std::optional<HandshakeError> refusal = decode_hello_reject(frame.bytes.view());
    if (conn.probe != 0)
        return finish_probe(conn, std::nullopt,
                            refusal ? Failure{refusal->message, refusal->hint} : Failure{kInvalidHello, {}});
    if (!refusal) return drop(conn.id);
    if (Peer* peer = find(conn.peer)) {
        peer->rejects_us = refusal->rejects_directory();
        if (peer->rejects_us && must_exit(*peer, *refusal))
            fatal(ExitCode::directory_in_use, "the cluster refuses this member: " + refusal->message,
                  refusal->hint);
        peer->backoff = kBackoffMax;
        if (peer->last_refusal != refusal->message)
            context_.log(LogLevel::error, "refused_by_peer")("peer", raw(peer->id))("why", refusal->message)(
                "hint", refusal->hint);
        peer->last_refusal = refusal->message;
        peer->last_failure = {"refused: " + refusal->message, refusal->hint};
    }
    drop(conn.id);
}

}  // namespace raftd::daemon
