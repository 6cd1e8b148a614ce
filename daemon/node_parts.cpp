#include "daemon/node_parts.h"

#include <algorithm>

#include "base/check.h"
#include "proto/frame.h"

namespace raftd::daemon {

void Node::Parts::handle(io::Event& event) {
    ++context.counters.events;
    std::visit([this](auto& what) { on(what); }, event.what);
}

void Node::Parts::on(io::Frame& frame) {
    if (clients.owns(frame.conn)) return front_door.frame(frame);
    if (!peers.owns(frame.conn)) return;  // closed in this very turn
    if (auto peer = peers.bulk_peer(frame.conn)) return bulk_frame(*peer, frame);
    std::optional<Peers::Incoming> incoming = peers.frame(frame);
    links();
    if (incoming) deliver(*incoming);
}

void Node::Parts::bulk_frame(NodeId peer, const io::Frame& frame) {
    if (peers.faults().active() && peers.faults().cut(peer, context.now)) return;
    if (static_cast<proto::FrameType>(frame.type) == proto::FrameType::file_ask)
        return file_server.frame(frame.conn, frame);
    installer.frame(frame.conn, frame), repair.frame(frame.conn, frame);
}

void Node::Parts::deliver(Peers::Incoming& incoming) {
    const bool agrees = !incoming.message.trailer || after_trailer(incoming.from, incoming.message);
    if (const auto* ok = std::get_if<raft::msg::AppendOk>(&incoming.message.message)) {
        if (!agrees) return;
        const Duration held = microseconds(incoming.message.trailer->held_us);
        follower_times.acknowledged(incoming.from, ok->match, held, context.now);
    }
    if (std::holds_alternative<raft::msg::Append>(incoming.message.message))
        pump.append_from(incoming.from, std::move(incoming.message));
    else
        replica.step(context.now, raft::ev::Message{incoming.from, incoming.message.message, {}});
}

/// False: its log differs from this one's.
bool Node::Parts::after_trailer(NodeId from, const PeerMessage& message) {
    const proto::Trailer& trailer = *message.trailer;
    context.log_clock.heard(from, trailer.wall_ms, context.now);
    bool may_lead = (trailer.flags & proto::kTrailerUnfit) == 0;
    auto [known, added] = peer_may_lead.emplace(from, true);
    if (known->second != may_lead) {
        known->second = may_lead;
        replica.step(context.now, raft::ev::Peer{from, may_lead});
    }
    Term term = std::visit([](const auto& what) { return what.term; }, message.message);
    return chains.heard(from, term, trailer, context.committed);
}

void Node::Parts::on(io::Completed& done) {
    if (done.job)
        done.job->done();
    else
        wal->completed(done);
    drain_log();
}

void Node::Parts::drain_log() {
    if (auto id = wal->take_durable()) pump.durable(*id);
    reader.tell();
}

/// With TLS the network passes on no connection without a certificate, except from a unix socket. This checks
/// it again: if TLS were off by mistake, the log would be open to everyone.
bool Node::Parts::uncertified(const io::Opened& opened) {
    if (opened.certified || options.settings.tls.folder.empty() || opened.peer.starts_with("unix:"))
        return false;
    context.log(LogLevel::error, "uncertified")("address", opened.peer);
    context.world.network.close(opened.conn);
    if (!opened.accepted) peers.closed({opened.conn, io::CloseReason::protocol});
    return true;
}

void Node::Parts::on(io::Opened& opened) {
    if (uncertified(opened)) return links();
    bool peer = opened.kind == io::ConnClass::peer_control || opened.kind == io::ConnClass::peer_bulk;
    if (!peer) return clients.opened(opened);
    if (opened.accepted || peers.owns(opened.conn)) peers.opened(opened);
}

void Node::Parts::on(io::Closed& closed) {
    if (clients.owns(closed.conn)) return clients.closed(closed.conn);
    peers.closed(closed);
    links();
}

void Node::Parts::links() {
    while (auto change = peers.take_link_change())
        replica.step(context.now, raft::ev::Link{change->peer, change->up});
}

/// Connections for files of snapshots, and what they bring.
void Node::Parts::files() {
    while (auto change = peers.take_bulk()) {
        if (!change->accepted) installer.bulk(*change), repair.bulk(*change);
        if (!change->up) file_server.closed(change->conn);  // a member that was dialed may have asked too
    }
    if (auto wanted = pump.take_install()) installer.needed(*wanted);
}

/// The configuration in force is the newest in the log, committed or not (thesis 4.1).
void Node::Parts::follow_members() {
    Members& members = replica.members();
    members.propose({});  // what wasn't appended in this turn is dropped
    bool belonged = members.settled().infos.contains(dir.identity.id);
    members.committed(context.committed.index);
    if (belonged && !members.settled().infos.contains(dir.identity.id))
        context.log(LogLevel::warn, "removed")("index", raw(members.settled().index))(
            "hint", "this member is no longer part of the cluster: stop it");
    if (members.version() != members_version) take_members();
    if (std::exchange(settled_index, members.settled().index) != members.settled().index)
        peers.settle(members.settled().infos);
}

void Node::Parts::take_members() {
    const Members& members = replica.members();
    members_version = members.version();
    const Configuration& now = members.in_force();
    context.members = now.infos;
    take_addresses(context.members, context.addresses);
    context.config_index = now.index;
    peers.follow_members();
    follower_times.keep(context.members);
    clients.greet_again(replica.core().leader());
    context.log(LogLevel::info, "configuration")("index", raw(now.index))("joint", now.membership.joint())(
        "members", now.infos.size());
}

/// Clients hear of a new leader at once, so none that waits for a silent one has to time out.
void Node::Parts::follow_leader() {
    NodeId leader = replica.core().leader();
    Term term = replica.core().term();
    if (leader == NodeId{} || (leader == context.leader && term == context.leader_term)) return;
    context.leader = leader;
    context.leader_term = term;
    clients.greet_again(leader);
}

void Node::Parts::follow_alarms() {
    if (context.now < alarms_due) return;
    alarms_due = context.now + milliseconds(100);
    std::vector<std::string> now = context.alarms();
    auto has = [](const std::vector<std::string>& list, const std::string& alarm) {
        return std::find(list.begin(), list.end(), alarm) != list.end();
    };
    for (const std::string& alarm : now)
        if (!has(alarms, alarm)) context.log(LogLevel::warn, "alarm_raised")("alarm", alarm);
    for (const std::string& alarm : alarms)
        if (!has(now, alarm)) context.log(LogLevel::info, "alarm_cleared")("alarm", alarm);
    alarms = std::move(now);
}

void Node::Parts::tick() {
    if (wal->deadline() <= context.now) wal->tick(context.now);
    if (peers.deadline() <= context.now) peers.tick(context.now);
    while (auto late = peers.take_late()) deliver(*late);
    if (clients.deadline() <= context.now) clients.tick(context.now);
    if (replica.core().deadline() <= context.now) replica.step(context.now, raft::ev::Tick{});
}

Instant Node::Parts::deadline() {
    if (pump.more()) return context.now;
    Instant at = std::min({wal->deadline(), replica.core().deadline(), leaving.deadline()});
    for (const Part* part : context.parts) at = std::min(at, part->deadline());
    // A write that hangs changes what this member may do, and nothing else would wake us.
    if (auto oldest = wal->oldest_unsynced()) {
        Instant stalls = *oldest + options.settings.raft.election_timeout + milliseconds(1);
        if (stalls > context.now) at = std::min(at, stalls);
    }
    return at;
}

void Node::Parts::on(io::Stop&) {
    if (leaving.begun())
        stopped = true;
    else
        leaving.begin();
}

void Node::Parts::advance_stop() {
    if (stopped || !leaving.begun() || !(closing || leaving.advance())) return;
    if (!closing) applier.flush_soon();
    closing = true;
    clients.close_all();
    peers.close_all();
    links();
    wal->close_soon();
    const bool is_flushed = wal->closed() && end_recorder.flush() && applier.flushed();
    if (!is_flushed && context.now < leaving.stop_by()) return;
    stopped = true;
    context.log(LogLevel::info, "stopped")("last", raw(replica.core().last()));
}

}  // namespace raftd::daemon
