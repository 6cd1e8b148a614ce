#include "daemon/node_impl.h"

#include <algorithm>

#include "base/check.h"
#include "daemon/peers/handshake.h"
#include "proto/frame.h"

namespace raftd::daemon {

void Node::Impl::on(io::Frame& frame) {
    if (clients.owns(frame.conn)) return dispatcher.on_frame(frame);
    if (!peers.owns(frame.conn)) return;  // closed earlier in this turn
    if (auto peer = peers.bulk_peer(frame.conn)) return on_bulk_frame(*peer, frame);

    std::optional<Peers::Incoming> incoming;
    if (static_cast<proto::FrameType>(frame.type) == proto::FrameType::join_request)
        joins.on_frame(frame);
    else
        incoming = peers.on_frame(frame);

    // The frame may have completed a handshake or closed a link. The core learns of that before it gets the message.
    drain_link_changes();
    if (incoming) deliver(*incoming);
}

void Node::Impl::on_bulk_frame(NodeId peer, const io::Frame& frame) {
    // An injected partition also stops the transfer of files.
    if (peers.faults().is_active() && peers.faults().is_partitioned(peer, context.now)) return;
    if (static_cast<proto::FrameType>(frame.type) == proto::FrameType::file_request)
        return file_server.on_frame(frame.conn, frame);

    // Any other frame is a response. Each of the two components ignores the connections that are not its own.
    ++context.counters.transfer_steps;
    installer.on_frame(frame.conn, frame);
    repair.on_frame(frame.conn, frame);
}

void Node::Impl::on(io::Receiving& receiving) {
    if (ClientConn* conn = clients.find(receiving.conn)) return progress_reporter.on_receiving(*conn);
    const std::optional<NodeId> peer = peers.sender_of(receiving.conn);
    if (!peer) return;

    // A large frame can take longer than a timeout to arrive, so its bytes already count as a sign of life.
    ++context.counters.transfer_steps;
    if (peers.bulk_peer(receiving.conn)) {
        installer.on_receiving(receiving.conn);
        repair.on_receiving(receiving.conn);
    } else {
        replica.step(context.now, raft::ev::Receiving{*peer});
    }
}

void Node::Impl::deliver(Peers::Incoming& incoming) {
    const bool logs_match = !incoming.message.trailer || process_trailer(incoming.from, incoming.message);
    // An acknowledgment from a member whose log differs must not count toward a commit (H15).
    if (const auto* ack = std::get_if<raft::msg::AppendAck>(&incoming.message.message)) {
        if (!logs_match) return;
        const Duration held = microseconds(incoming.message.trailer->sync_wait_us);
        follower_latencies.on_acknowledged(incoming.from, ack->match, held, context.now);
        send_windows.on_acknowledged(incoming.from, ack->match);
        if (ack->is_advancing) progress_reporter.on_follower_advancing(incoming.from);
    }

    // Entries must be verified and stored, so they take the way through the pump. The core handles all other messages
    // alone.
    if (std::holds_alternative<raft::msg::AppendEntries>(incoming.message.message))
        pump.on_append_entries(incoming.from, std::move(incoming.message));
    else
        replica.step(context.now, raft::ev::Message{incoming.from, incoming.message.message, {}});
}

/// Processes the clock, health and checksums in a response. Returns false if the sender's log has diverged.
bool Node::Impl::process_trailer(NodeId from, const PeerMessage& message) {
    const proto::Trailer& trailer = *message.trailer;
    context.log_clock.record_reading(from, WallTime{trailer.wall_ms}, context.now);

    health.report_peer(from, trailer.flags);

    Term term = std::visit([](const auto& what) { return what.term; }, message.message);
    return divergence.check_trailer(from, term, trailer, context.committed);
}

void Node::Impl::on(io::Completed& completion) {
    if (completion.job)
        completion.job->on_done();
    else
        wal->on_completion(completion);
    drain_log();
}

void Node::Impl::drain_log() {
    if (auto id = wal->take_durable()) pump.on_durable(*id);
    reader.deliver_results();
}

/// Closes a connection that has no certificate, if it was accepted without being admitted or uses TCP although TLS is
/// configured. Returns true if it did.
/// The network layer already enforces this. The second check keeps a mistake there from exposing the log.
bool Node::Impl::reject_unauthenticated(const io::Opened& opened) {
    const bool needs_tls = !options.settings.tls.dir.empty() && !opened.peer.starts_with("unix:");
    const bool is_stranger = opened.accepted && !opened.admission.is_granted;
    if (opened.principal || (!needs_tls && !is_stranger)) return false;
    context.log(LogLevel::error, "certificate_missing")("address", opened.peer);
    context.world.network.close(opened.conn);
    if (!opened.accepted) peers.on_closed({opened.conn, io::CloseReason::protocol});
    return true;
}

void Node::Impl::on(io::Opened& opened) {
    if (reject_unauthenticated(opened)) return drain_link_changes();

    // A stopping leader serves its clients until it has transferred its leadership. Its admin socket refuses at once,
    // because `raftctl start` asks there whether the process will keep running.
    if (opened.kind == io::ConnClass::admin && shutdown.has_begun()) {
        Slice reject = encode_hello_reject(context, {HandshakeError::Code::busy, "is stopping", "try another member"});
        context.world.network.send(opened.conn, {&reject, 1});
        return context.world.network.close(opened.conn);
    }

    bool peer = opened.kind == io::ConnClass::peer_control || opened.kind == io::ConnClass::peer_bulk;
    if (!peer) return revocations.admit(opened);
    if (opened.accepted || peers.owns(opened.conn)) peers.on_opened(opened);
}

void Node::Impl::on(io::Closed& closed) {
    if (clients.owns(closed.conn)) return clients.on_closed(closed.conn);
    peers.on_closed(closed);
    drain_link_changes();
}

void Node::Impl::drain_link_changes() {
    while (auto change = peers.take_link_change())
        replica.step(context.now, raft::ev::LinkChanged{change->peer, change->up});
}

/// Dispatches events of the bulk connections, and starts any snapshot installation that the core requested.
void Node::Impl::drain_transfer_events() {
    while (auto change = peers.take_bulk_event()) {
        if (!change->accepted) {
            installer.on_bulk_event(*change);
            repair.on_bulk_event(*change);
        }
        if (!change->up) file_server.on_closed(change->conn);  // outgoing connections can serve files too
    }
    if (auto install = pump.take_install_request()) installer.on_snapshot_offered(*install);
}

/// Activates the latest configuration in the log, whether or not it is committed (thesis 4.1).
void Node::Impl::update_membership() {
    ConfigHistory& members = replica.config_history();
    members.set_proposed({});  // discard a proposal that was not appended in this turn

    bool was_member = members.committed().infos.contains(dir.identity.id);
    members.commit_to(context.committed.index);
    if (was_member && !members.committed().infos.contains(dir.identity.id))
        context.log(LogLevel::warn, "removed")("index", raw(members.committed().index))(
            "hint", "this member is no longer part of the cluster and should be stopped");

    if (members.version() != config_version) activate_config();

    if (committed_config_index == members.committed().index) return;
    committed_config_index = members.committed().index;
    peers.set_committed_members(members.committed().infos);
}

void Node::Impl::activate_config() {
    const ConfigHistory& members = replica.config_history();
    config_version = members.version();
    const ClusterConfig& config = members.active();
    context.configured_members = context.members = config.infos;
    apply_address_hints(context.members, context.address_hints);
    context.config_index = config.index;

    peers.update_members();
    follower_latencies.retain_only(context.members);
    clients.broadcast_cluster_info(replica.core().leader());
    context.log(LogLevel::info, "configuration")("index", raw(config.index))("joint", config.membership.is_joint())(
        "members", config.infos.size());
}

/// Announces a new leader to clients immediately, so that they need not time out on the old leader.
void Node::Impl::update_leader() {
    NodeId leader = replica.core().leader();
    Term term = replica.core().term();
    if (leader == NodeId{} || (leader == context.leader && term == context.leader_term)) return;
    context.leader = leader;
    context.leader_term = term;
    clients.broadcast_cluster_info(leader);
}

void Node::Impl::update_alarms() {
    // Collecting the alarms formats text in every component, which is too slow for each turn.
    if (context.now < alarm_check_at) return;
    alarm_check_at = context.now + milliseconds(100);

    std::vector<std::string> current = context.alarms();
    for (const std::string& alarm : current)
        if (std::ranges::count(alarms, alarm) == 0) context.log(LogLevel::warn, "alarm_raised")("alarm", alarm);
    for (const std::string& alarm : alarms)
        if (std::ranges::count(current, alarm) == 0) context.log(LogLevel::info, "alarm_cleared")("alarm", alarm);
    alarms = std::move(current);
}

void Node::Impl::tick() {
    if (wal->deadline() <= context.now) wal->tick(context.now);
    if (peers.deadline() <= context.now) peers.tick(context.now);
    while (auto delayed = peers.take_delayed()) deliver(*delayed);
    if (clients.deadline() <= context.now) clients.tick(context.now);
    if (replica.core().deadline() <= context.now) replica.step(context.now, raft::ev::Tick{});
}

Instant Node::Impl::deadline() {
    if (pump.has_more_work()) return context.now;

    Instant at = std::min({wal->deadline(), replica.core().deadline(), shutdown.deadline()});
    for (const Component* component : context.components) at = std::min(at, component->deadline());

    // Schedule a turn to detect a stalled write, because no other event may arrive.
    if (auto since = wal->waiting_since()) {
        Instant stall_at = *since + options.settings.raft.election_timeout + milliseconds(1);
        if (stall_at > context.now) at = std::min(at, stall_at);
    }
    return at;
}

void Node::Impl::on(io::Stop&) {
    // A second request to stop ends the member at once.
    if (shutdown.has_begun())
        stopped = true;
    else
        shutdown.begin();
}

void Node::Impl::advance_shutdown() {
    if (stopped || !shutdown.has_begun()) return;

    // The connections stay open until leadership has been transferred and the pending appends are answered.
    if (!closing) {
        if (!shutdown.advance()) return;
        applier.request_flush();
        closing = true;
    }

    // The rest runs in every turn until the files are complete. The end of the log is recorded only once the log is
    // closed. A disk that hangs must not keep the process alive beyond the deadline.
    clients.close_all();
    peers.close_all();
    drain_link_changes();
    wal->begin_close();
    const bool is_flushed = wal->is_closed() && end_recorder.flush() && applier.is_flushed();
    const bool is_index_flushed = is_flushed && key_writer.flush();
    if (!is_index_flushed && context.now < shutdown.stop_deadline()) return;

    stopped = true;
    context.log(LogLevel::info, "stopped")("last", raw(replica.core().last()));
}

bool Node::Impl::check_invariants() const {
    for (const Component* component : context.components) CHECK(component->check_invariants());
    CHECK(context.log_clock.check_invariants());
    CHECK(replica.check_invariants());
    CHECK(reader.check_invariants());
    CHECK(appends.check_invariants());
    CHECK(pump.check_invariants());
    CHECK(cursor_requests.check_invariants());

    const raft::Core& core = replica.core();
    CHECK_LE(context.committed.index, core.last());
    CHECK_LE(context.leader_term, core.term());
    const ConfigHistory& history = replica.config_history();
    CHECK_LE(config_version, history.version());
    CHECK_IMPLIES(config_version == history.version(), context.config_index == history.active().index);
    CHECK_IMPLIES(closing, context.stopping && clients.count() == 0);
    CHECK_IMPLIES(stopped, shutdown.has_begun());
    return true;
}

}  // namespace raftd::daemon
