#include "daemon/node.h"

#include <algorithm>

#include "base/uuid.h"
#include "conf/units.h"
#include "daemon/node_parts.h"
#include "snapshot/incoming.h"

namespace raftd::daemon {

Node::Node(std::unique_ptr<Parts> parts) : parts_(std::move(parts)) {}
Node::~Node() = default;

Result<std::unique_ptr<Node>> Node::open(io::World& world, const NodeOptions& options) {
    Random random(world.seed);
    TRY(dir, snapshot::prepare(world.files, options.settings.data_dir, random.next()));
    TRY_VOID(check_owner(dir, options));
    wal::Options wal_options{.dir = dir.path + "/wal",
                             .cluster_id = dir.identity.cluster_id,
                             .incarnation = dir.identity.incarnation,
                             .base = dir.base,
                             .first_segment_bytes = options.first_segment_bytes,
                             .segment_bytes = options.settings.log.segment_bytes,
                             .disk_free_reserve = options.settings.log.disk_free_reserve,
                             .salt_seed = random.next(),
                             .holes = true,
                             .durable_end = dir.boots.durable_end,
                             .was_installing = snapshot::is_installing(world.files, dir.path)};
    TRY(found, wal::open(world, wal_options));
    TRY(configs, configs_of(dir.current, found));
    snapshot::AddressHints addresses = addresses_of(options.file, configs.back());
    const std::vector<ConfigAt> core_configs = for_core(configs);
    TRY(state, load_state({world.log, world.files, options, dir}, *found.wal, found.last));
    const Index commit = known_commit(dir, found, state.committed);
    dir.boots.durable_end = found.wal->durable_end();  // start() writes this before any write to the log
    dir.boots.durable_end->commit = commit;
    const std::set<NodeId>& used = state.state.used_ids();
    raft::Health health;
    tell_holes(health, found.holes);
    raft::Restart restart{.hard = found.hard,
                          .base = found.base.id(),
                          .runs = found.runs,
                          .last = found.last.index,
                          .configs = core_configs,
                          .health = health,
                          .boot = dir.boots.mine.number,
                          .ids_used_upto = used.empty() ? NodeId{} : *used.rbegin(),
                          .commit = commit};
    raft::Core core(core_options(options.settings, dir.manifest), dir.identity.id, restart, random.next(),
                    world.clock.now());
    if (options.simulated) core.check_invariants(true);
    const auto last = found.last;
    const auto report = found.report;
    std::unique_ptr<Node> node(new Node(
        std::make_unique<Parts>(world, options, std::move(dir), std::move(found), std::move(addresses),
                                Members(std::move(configs)), std::move(core), std::move(state))));
    Context& context = node->parts_->context;
    context.log(LogLevel::info, "recovered")("member", context.dir.identity.name)(
        "cluster", to_hex(context.dir.identity.cluster_id))("term", raw(restart.hard.term))(
        "last", raw(last.index))("last_lsn", raw(last.lsn_next) - 1)("segments", report.segments)(
        "torn_bytes", report.torn_bytes)("boot", context.dir.boots.mine.number);
    return node;
}

Result<std::vector<std::string>> Node::listen_addresses() const {
    const auto& settings = parts_->options.settings;
    TRY(me, own_place(parts_->context));
    std::vector<std::string> addresses{settings.listen_peer.empty() ? me.peer : settings.listen_peer,
                                       settings.listen_client.empty() ? me.client : settings.listen_client};
    const bool encrypted = !settings.tls.folder.empty();
    const bool exposed = encrypted || settings.listen_exposure == "unencrypted" || parts_->options.simulated;
    for (const std::string& address : addresses)
        if (!exposed && !conf::is_loopback(address))
            return error(
                Errc::bad_input,
                address + " isn't loopback: anyone who reaches it could read and append, unencrypted",
                "raftctl tls init makes certificates; or, where the network is trusted, set exposure = "
                "\"unencrypted\" in [listen] of raftd.toml");
    return addresses;
}

Result<void> Node::start() {
    Context& context = parts_->context;
    TRY(addresses, listen_addresses());
    context.place = own_place(context).value();
    context.now = std::max(context.now, context.world.clock.now());
    auto listen = [&](io::ConnClass kind, const std::string& address) -> Result<void> {
        int failed = context.world.network.listen(kind, address);
        if (failed == 0) return {};
        return os_error(Errc::bad_input, "can't listen on " + address, failed,
                        "stop what uses the address, or set [listen] in raftd.toml");
    };
    TRY_VOID(listen(io::ConnClass::peer_control, addresses[0]));
    TRY_VOID(listen(io::ConnClass::client, addresses[1]));
    if (!parts_->options.simulated)
        if (auto admin = listen(io::ConnClass::admin, "unix:" + context.dir.path + "/admin.sock"); !admin)
            context.log(LogLevel::warn, "admin_socket_failed")("why", admin.error().what);
    TRY_VOID(snapshot::begin(context.world.files, context.dir));
    for (const std::string& note : context.dir.notes)
        context.log(LogLevel::warn, "snapshot_leftovers")("why", note);
    parts_->peers.start();
    end_turn(context.world.clock.now());
    return {};
}

Result<void> Node::take_certificate(const Certified& shown, int64_t ends_s) {
    TRY_VOID(check_certificate(parts_->dir.identity, shown, parts_->options.settings.tls.folder));
    parts_->options.certificates_end_s = ends_s;
    return {};
}
conf::Reloaded Node::reload(const conf::NodeSettings& fresh) {
    return conf::take_reloadable(parts_->options.settings, fresh);
}

void Node::reload_failed(std::vector<std::string> why) { parts_->options.reload_failed = std::move(why); }

const conf::NodeSettings& Node::settings() const { return parts_->options.settings; }

void Node::handle(io::Event& event) {
    parts_->context.now = std::max(parts_->context.now, event.now);
    parts_->handle(event);
}

void Node::end_turn(Instant now) {
    Parts& parts = *parts_;
    if (parts.stopped) return;
    parts.context.now = std::max(parts.context.now, now);
    ++parts.context.counters.turns;
    parts.tick();
    parts.links();
    parts.drain_log();
    parts.files();
    for (Part* part : parts.context.parts) part->begin_turn();
    parts.pump.turn();
    parts.follow_members();
    parts.follow_leader();
    parts.follow_alarms();
    for (Part* part : parts.context.parts) part->end_turn();
    parts.appends.flush(parts.replica.core().leader());
    parts.advance_stop();
    if (!parts.stopped) parts.context.world.clock.wake_at(parts.deadline());
}

bool Node::stopped() const { return parts_->stopped; }
const raft::Core& Node::core() const { return parts_->replica.core(); }
LogPoint Node::log_end() const { return parts_->replica.buffer().end(); }
std::optional<LogPoint> Node::log_at(Index index) const { return parts_->replica.point_at(index); }
Node::Use Node::use() const {
    const LogBuffer& buffer = parts_->replica.buffer();
    raft::View view = core().view();
    Use use{.admitted = parts_->context.admitted_bytes,
            .buffer = buffer.bytes(),
            .not_durable = 0,
            .run_max = chunk_bytes_for(parts_->options.settings),
            .in_flight = 0};
    Index from = std::max(view.durable + 1, buffer.first());
    if (from <= buffer.last()) use.not_durable = buffer.bytes_of(from, buffer.last());
    for (const auto& follower : view.followers)
        use.in_flight = std::max(use.in_flight, follower.in_flight_bytes);
    return use;
}
const Members& Node::members() const { return parts_->replica.members(); }
const State& Node::state() const { return parts_->applier.state(); }
const snapshot::SnapshotManifest* Node::snapshot() const {
    const auto& newest = parts_->compaction.newest();
    return newest ? &*newest : nullptr;
}
bool Node::says_members_differ() const { return !parts_->context.differing_member().empty(); }
bool Node::holed() const { return !parts_->wal->holes().empty(); }
Node::Repaired Node::repaired() const {
    return {parts_->context.counters.repaired_holes, parts_->context.counters.repaired_files};
}
std::string Node::dump() const { return parts_->admin.dump_text(); }
Faults& Node::faults() { return parts_->peers.faults(); }
std::vector<std::byte> Node::black_box() const { return parts_->replica.black_box().bytes(); }

}  // namespace raftd::daemon
