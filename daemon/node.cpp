#include "daemon/node.h"

#include <algorithm>

#include "base/check.h"
#include "base/layout.h"
#include "base/uuid.h"
#include "conf/exposure.h"
#include "daemon/node_impl.h"
#include "snapshot/incoming.h"

namespace raftd::daemon {

Node::Node(std::unique_ptr<Impl> impl) : impl_(std::move(impl)) {}
Node::~Node() = default;

Result<std::unique_ptr<Node>> Node::open(io::World& world, const NodeOptions& options) {
    // Check that this data directory is ours to use, before the log is opened.
    Random random(world.seed);
    TRY(dir, snapshot::prepare_startup(world.files, options.settings.data_dir, random.next()));
    TRY_VOID(snapshot::check_not_replaced(world.files, dir.path));
    TRY_VOID(check_owner(dir, options));

    // Recover the log, and the configurations that it contains.
    wal::Options wal_options{.dir = dir.path + "/wal",
                             .cluster_id = dir.identity.cluster_id,
                             .incarnation = dir.identity.incarnation,
                             .base = dir.base,
                             .first_segment_bytes = options.first_segment_bytes,
                             .segment_bytes = options.settings.log.segment_bytes,
                             .group_time = options.settings.raft.election_timeout / 4,
                             .disk_free_reserve = options.settings.log.disk_free_reserve,
                             .salt_seed = random.next(),
                             .allow_holes = true,
                             .durable_end = dir.boots.durable_end,
                             .was_installing = snapshot::is_installing(world.files, dir.path)};
    TRY(recovered, wal::open(world, wal_options));
    TRY(configs, recover_configs(dir.current, recovered));
    // This check needs the latest configuration, which a hole could hide.
    if (recovered.holes.empty())
        TRY_VOID(snapshot::check_not_overwritten(world.files, dir.path, dir.current, dir.identity.id, configs.back(),
                                                 recovered.last.index));
    snapshot::AddressHints addresses = address_hints_of(options.cluster_spec, configs.back());
    const std::vector<ConfigEntry> core_configs = to_core_configs(configs);

    // The state is loaded before the core is created, because only the state remembers all member IDs that were ever
    // used.
    TRY(state,
        load_state({world.log, world.files, options, dir, world.disk.free_bytes()}, *recovered.wal, recovered.last));
    const Index commit = recover_commit_index(dir, recovered, state.committed);
    dir.boots.durable_end = recovered.wal->durable_end();  // start() writes this before any write to the log
    dir.boots.durable_end->commit = commit;

    // A member with a hole in its log must not campaign or acknowledge entries, not even in its first turn (H3).
    const std::set<NodeId>& used_ids = state.state.used_ids();
    raft::Health health;
    set_hole_limits(health, recovered.holes);
    raft::RecoveredState initial_state{.hard = recovered.hard_state,
                                       .base = recovered.base.id(),
                                       .runs = recovered.term_runs,
                                       .last = recovered.last.index,
                                       .configs = core_configs,
                                       .health = health,
                                       .boot = dir.boots.own.number,
                                       .max_member_id = used_ids.empty() ? NodeId{} : *used_ids.rbegin(),
                                       .commit = commit};
    raft::Core core(core_options(options.settings, dir.genesis), dir.identity.id, initial_state, random.next(),
                    world.clock.now());
    if (options.simulated) core.set_invariant_checks(true);

    // `recovered` is moved into the node, so the values for the log line are copied first.
    const auto last = recovered.last;
    const auto report = recovered.stats;
    std::unique_ptr<Node> node(
        new Node(std::make_unique<Impl>(world, options, std::move(dir), std::move(recovered), std::move(addresses),
                                        ConfigHistory(std::move(configs)), std::move(core), std::move(state))));

    Context& context = node->impl_->context;
    context.log(LogLevel::info, "recovered")("member", context.dir.identity.name)(
        "cluster", to_hex(context.dir.identity.cluster_id))("term", raw(initial_state.hard.term))(
        "last", raw(last.index))("last_lsn", raw(last.lsn_next) - 1)("segments", report.segments)(
        "torn_bytes", report.torn_bytes)("boot", context.dir.boots.own.number);
    return node;
}

Result<std::vector<std::string>> Node::listen_addresses() const {
    const auto& settings = impl_->options.settings;
    TRY(self, resolve_self(impl_->context));
    if (impl_->options.principal) TRY_VOID(check_peer_host(impl_->context, *impl_->options.principal));
    std::vector<std::string> addresses = conf::listen_addresses(settings, self);
    if (!impl_->options.simulated) TRY_VOID(conf::check_exposure(settings, addresses));
    return addresses;
}

const MemberInfo& Node::self() const { return impl_->context.self_info; }

Result<void> Node::start() {
    Context& context = impl_->context;
    TRY(addresses, listen_addresses());
    context.self_info = resolve_self(context).value();
    context.now = std::max(context.now, context.world.clock.now());

    // Listen first, so that an address that is in use fails the startup before the boot is recorded.
    auto listen = [&](io::ConnClass kind, const std::string& address) -> Result<void> {
        int err = context.world.network.listen(kind, address);
        if (err == 0) return {};
        return os_error(Errc::bad_input, "cannot listen on " + address, err,
                        "stop the process that uses the address, or change [listen] in raftd.toml");
    };
    TRY_VOID(listen(io::ConnClass::peer_control, addresses[0]));
    TRY_VOID(listen(io::ConnClass::client, addresses[1]));
    // The member can run without its admin socket.
    if (!impl_->options.simulated)
        if (auto admin = listen(io::ConnClass::admin, "unix:" + layout::admin_socket(context.dir.path)); !admin)
            context.log(LogLevel::warn, "admin_socket_failed")("message", admin.error().message);

    // The new boot number must be durable before any peer hears of it (H6).
    TRY_VOID(snapshot::commit_startup(context.world.files, context.dir));
    context.dir.current.snapshot.reset();  // SnapshotFiles::current() takes over, and the manifest may be large
    for (const std::string& note : context.dir.warnings)
        context.log(LogLevel::warn, "snapshot_leftovers")("message", note);

    // The first turn starts the timers, because no event may arrive by itself.
    impl_->peers.start();
    end_turn(context.world.clock.now());
    return {};
}

Result<void> Node::set_certificate(const Principal& principal, int64_t expiry_s, int64_t warning_s) {
    TRY_VOID(check_certificate(impl_->dir.identity, principal, impl_->options.settings.tls.dir));
    TRY_VOID(check_peer_host(impl_->context, principal));
    impl_->options.certificates_expiry_s = expiry_s;
    impl_->options.certificates_warning_s = warning_s;
    return {};
}
conf::ReloadResult Node::reload(const conf::NodeSettings& new_settings) {
    conf::ReloadResult result = conf::apply_reloadable(impl_->options.settings, new_settings);
    impl_->clients.update_limits();
    return result;
}

void Node::set_reload_errors(std::vector<std::string> errors) { impl_->options.reload_errors = std::move(errors); }

const conf::NodeSettings& Node::settings() const { return impl_->options.settings; }

void Node::handle(io::Event& event) {
    impl_->context.now = std::max(impl_->context.now, event.now);
    ++impl_->context.counters.events;
    std::visit([this](auto& payload) { impl_->on(payload); }, event.payload);
}

void Node::end_turn(Instant now) {
    Impl& impl = *impl_;
    if (impl.stopped) return;
    impl.context.now = std::max(impl.context.now, now);
    ++impl.context.counters.turns;

    // Give the core the rest of this turn's input: timers, changed links, and completed writes and reads.
    impl.tick();
    impl.drain_link_changes();
    impl.drain_log();
    impl.drain_transfer_events();
    for (Component* component : impl.context.components) component->begin_turn();

    // Write, send, commit and apply, in the order that daemon/pump.cpp describes.
    impl.pump.turn();

    // Let the components act on the result. Responses to appends go out after that, in one frame per connection.
    impl.update_membership();
    impl.update_leader();
    impl.update_alarms();
    for (Component* component : impl.context.components) component->end_turn();
    impl.appends.flush(impl.replica.core().leader());
    impl.advance_shutdown();

    DCHECK(check_invariants());
    if (!impl.stopped) impl.context.world.clock.wake_at(impl.deadline());
}

bool Node::check_invariants() const { return impl_->check_invariants(); }
bool Node::is_stopped() const { return impl_->stopped; }
const raft::Core& Node::core() const { return impl_->replica.core(); }
LogPoint Node::log_end() const { return impl_->replica.buffer().end(); }
LogPoint Node::commit_point() const { return impl_->context.committed; }
std::optional<LogPoint> Node::log_at(Index index) const { return impl_->replica.point_at(index); }
Slice Node::log_entry(Index index) const {
    std::vector<Slice> entry;
    impl_->replica.buffer().slices(index, index, entry);
    return entry.front();
}
const TopicSearchCounts& Node::topic_search_counts() const { return impl_->topic_index.counts; }
KeyIndexReport Node::key_index_report() const { return impl_->key_index.report(); }
KeyIndex& Node::key_index() { return impl_->key_index; }
Node::MemoryUsage Node::memory_usage() const {
    const LogBuffer& buffer = impl_->replica.buffer();
    raft::Status view = core().status();
    MemoryUsage usage{.admitted = impl_->clients.admitted_bytes(),
                      .buffer = buffer.bytes(),
                      .not_durable = 0,
                      .run_max = chunk_bytes_for(impl_->options.settings),
                      .in_flight = 0};

    Index from = std::max(view.durable + 1, buffer.first());
    if (from <= buffer.last()) usage.not_durable = buffer.bytes_of(from, buffer.last());
    for (const auto& follower : view.followers) usage.in_flight = std::max(usage.in_flight, follower.in_flight_bytes);
    return usage;
}
const ConfigHistory& Node::config_history() const { return impl_->replica.config_history(); }
const state::State& Node::state() const { return impl_->applier.state(); }
const snapshot::SnapshotManifest* Node::snapshot() const { return impl_->snapshot_files.current().get(); }
Index Node::erased_index() const { return impl_->eraser.erased_index(); }
bool Node::has_divergent_member() const { return !impl_->context.divergent_member().empty(); }
bool Node::has_holes() const { return !impl_->wal->holes().empty(); }
Node::RepairCounts Node::repair_counts() const {
    const Counters& counters = impl_->context.counters;
    return {counters.repaired_holes, counters.repaired_files, counters.snapshots_installed_in_place,
            counters.adoptions};
}
std::string Node::dump() const { return impl_->status_requests.dump_text(); }
FaultInjector& Node::faults() { return impl_->peers.faults(); }
std::vector<std::byte> Node::black_box() const { return impl_->replica.black_box().bytes(); }

}  // namespace raftd::daemon
