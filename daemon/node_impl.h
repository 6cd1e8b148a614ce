// The components of a member and their wiring. Add a new component as a field of Node::Impl.
#pragma once

#include "daemon/clients/revocations.h"
#include "daemon/health.h"
#include "daemon/keys/key_builder.h"
#include "daemon/log/end_recorder.h"
#include "daemon/node.h"
#include "daemon/peers/certificate_monitor.h"
#include "daemon/pump.h"
#include "daemon/requests/client_dispatcher.h"
#include "daemon/requests/join_service.h"
#include "daemon/requests/progress_reporter.h"
#include "daemon/retention/auto_trimmer.h"
#include "daemon/retention/cleaner.h"
#include "daemon/retention/eraser.h"
#include "daemon/retention/erasure_judge.h"
#include "daemon/retention/planner.h"
#include "daemon/shutdown.h"
#include "daemon/startup.h"
#include "daemon/storage/file_server.h"

namespace raftd::daemon {

/// Owns a member's components and routes events to them. The fields are in dependency order: each component
/// holds references only to components declared before it.
///
/// Invariants, which check_invariants() verifies after each turn:
/// - The Context never runs ahead of the log, the core's term or the configuration history.
/// - A member closes its connections only after the shutdown has drained them, and then accepts no clients.
struct Node::Impl {
    NodeOptions options;
    snapshot::DataDir dir;
    std::unique_ptr<wal::Wal> wal;
    EventLog events;
    Context context;
    Replica replica;
    LogReader reader;
    DiskMonitor disk{context, *wal};
    Applier applier;
    KeyIndex key_index{context, applier, reader};
    AgeClock ages{context, replica, applier.state()};
    EndRecorder end_recorder{context, *wal, applier.state()};
    Peers peers{context, applier.state()};
    Clients clients{context};
    Revocations revocations{context, applier.state(), clients};
    TransferPin transfer_pin;
    SnapshotFiles snapshot_files{context, reader, applier.state(), transfer_pin};
    WalLimiter wal_limiter{context, replica, *wal, applier, snapshot_files, transfer_pin};
    Snapshotter snapshotter{context, *wal, reader, applier, snapshot_files, wal_limiter};
    Cleaner cleaner{context, applier, reader, snapshot_files, snapshotter, wal_limiter};
    DivergenceDetector divergence{context, replica, snapshotter, snapshot_files};
    CertificateMonitor certificates{context};
    HealthMonitor health{context,    replica,     *wal,    disk,        applier,  peers,
                         divergence, snapshotter, cleaner, wal_limiter, key_index};
    DiskAdmission disk_admission{context, replica, disk, peers, applier.state()};
    PendingRequests pending{context, replica, disk_admission, disk, applier.state(), clients};
    ProducerService producers{context, replica, applier.state(), ages, clients, pending};
    TopicService topics{context, replica, applier.state(), clients, pending};
    KeyChecker key_checker{context, replica, applier.state(), reader, key_index, topics};
    AppendService appends{context, replica, applier.state(), disk,   snapshotter,
                          peers,   clients, producers,       topics, key_checker};
    TopicIndex topic_index{context, applier.state(), reader};
    TailService tails{context, replica, reader, topic_index, key_index, clients, applier.state()};
    FollowerLatencies follower_latencies;
    SendWindows send_windows{context, replica, peers};
    ProgressReporter progress_reporter{context, replica, clients, appends, tails};
    Pump pump{
        context,     replica, *wal, reader, applier, peers, divergence, appends, tails, health, follower_latencies,
        send_windows};
    MemberRequests member_requests{context, replica, applier.state(), peers, clients, disk};
    JoinService joins{context, replica, applier.state(), peers, member_requests};
    SnapshotInstaller installer{context, replica,     *wal,           reader,    peers,
                                applier, snapshotter, snapshot_files, divergence};
    Repair repair{context, replica, *wal, reader, peers, snapshotter, snapshot_files, wal_limiter, installer};
    FileServer file_server{context, replica, peers, transfer_pin, reader, snapshot_files, repair};
    Scrubber scrubber{context, *wal, reader, snapshot_files, repair};
    KeyWriter key_writer{context, key_index, reader, disk, installer};
    KeyBuilder key_builder{context, key_index, reader, key_writer};
    KeyVerifier key_verifier{context, key_index, reader};
    VerifyRequests verify_requests{context, replica, clients, *wal, reader, applier, scrubber, key_verifier};
    AutoTrimmer auto_trimmer{context, replica, applier.state(), ages, peers, wal_limiter};
    TrimFinder trim_finder{context, applier.state(), reader, topic_index};
    Expirer expirer{context, replica, applier.state(), reader, ages, trim_finder};
    Planner planner{context, replica, applier.state(), peers, reader, ages, expirer, cleaner};
    Eraser eraser{context, replica, applier, *wal, snapshot_files, wal_limiter, installer, repair, key_builder};
    ErasureJudge erasure_judge{context, replica, applier.state(), peers, expirer, cleaner, planner};
    CursorLag cursor_lag{context, replica, applier.state(), reader, topic_index};
    RetentionRequests retention_requests{context,     replica, applier.state(), clients, pending, reader,
                                         trim_finder, ages,    erasure_judge};
    CursorRequests cursor_requests{context, replica, applier.state(), clients, pending, cursor_lag};
    CheckpointRequests checkpoint_requests{context, applier.state(), clients, pending};
    SnapshotRequests snapshot_requests{context, replica, clients,     pending,       reader,
                                       applier, ages,    snapshotter, snapshot_files};
    BackupRequests backup_requests{context, replica,     clients,        applier.state(),
                                   ages,    snapshotter, snapshot_files, reader};
    FaultRequests fault_requests{context, replica, peers, clients};
    GatewayService gateways{context, replica, applier.state(), peers, clients, pending};
    FeatureRequests feature_requests{context, applier.state(), peers, gateways, clients, pending};
    LimitMonitor limits{context, replica, applier.state(), ages, clients};
    StatusRequests status_requests{context,    replica,        *wal,
                                   peers,      clients,        reader,
                                   applier,    snapshot_files, installer,
                                   disk,       appends,        follower_latencies,
                                   cursor_lag, limits,         backup_requests,
                                   gateways,   tails,          key_index};
    RequestRouter router{
        context,
        replica,
        clients,
        {status_requests, member_requests, producers, feature_requests, fault_requests, retention_requests,
         cursor_requests, checkpoint_requests, snapshot_requests, verify_requests, backup_requests, topics, gateways}};
    ClientDispatcher dispatcher{context, replica, clients, appends, tails, router};
    Shutdown shutdown{context, replica, peers, pump, appends};
    bool closing = false, stopped = false;
    std::vector<std::string> alarms;
    Instant alarm_check_at{};
    uint64_t config_version = 1;  // the version of replica.config_history() that was last activated
    Index committed_config_index{UINT64_MAX};

    Impl(io::World& world, const NodeOptions& node_options, snapshot::DataDir data_dir, wal::RecoveryResult recovered,
         snapshot::AddressHints addresses, ConfigHistory members, raft::Core core, LoadedState state)
        : options(node_options),
          dir(std::move(data_dir)),
          wal(std::move(recovered.wal)),
          events(world.log, world.clock),
          context{.world = world,
                  .options = options,
                  .dir = dir,
                  .events = events,
                  .members = members.active().infos,
                  .address_hints = std::move(addresses),
                  .configured_members = members.active().infos,
                  .config_index = members.active().index,
                  .genesis = snapshot::genesis_hash(dir.genesis),
                  .log_clock = LogClock(dir.identity.id, options.settings.raft.clock_skew_max,
                                        options.settings.raft.election_timeout)},
          replica(std::move(core), recovered.last, std::move(members), chunk_bytes_for(options.settings),
                  options.black_box),
          reader(context, replica, *wal),
          applier(init_context(context), reader, options.store_factory, std::move(state)) {
        context.log_clock.set_members(replica.core().status().membership.members);
    }

    /// Completes the initialization of `context` and returns it, for use in the member initializer list.
    static Context& init_context(Context& context) {
        context.now = context.started_at = context.world.clock.now();
        apply_address_hints(context.members, context.address_hints);
        return context;
    }

    void on(io::Frame& frame);
    void on_bulk_frame(NodeId peer, const io::Frame& frame);
    void deliver(Peers::Incoming& incoming);
    void on(io::Completed& completion);
    void on(io::Opened& opened);
    bool reject_unauthenticated(const io::Opened& opened);
    void on(io::Closed& closed);
    void on(io::Writable& ready) { file_server.on_writable(ready.conn); }  // tails resume in serve()
    void on(io::Receiving& receiving);
    void on(io::Distrusted& caller) { peers.on_distrusted(caller); }
    void on(io::Wakeup&) {}
    void on(io::Stop&);
    void on(io::Reload&) {}  // daemon/main.cpp reads the file and calls reload()
    bool process_trailer(NodeId from, const PeerMessage& message);
    void drain_link_changes();
    void drain_transfer_events();
    void update_membership();
    void activate_config();
    void update_leader();
    void update_alarms();
    void tick();
    void drain_log();
    void advance_shutdown();
    Instant deadline();

    /// Asserts the invariants of all parts and those in the class comment, and returns true. A part that is not a
    /// Component needs a line in this function.
    bool check_invariants() const;
};

}  // namespace raftd::daemon
