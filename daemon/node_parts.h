// The parts of a member, in order: each sees only those above it, as references. A new part is a line here.
#pragma once

#include "daemon/clients/front_door.h"
#include "daemon/files/auto_trim.h"
#include "daemon/files/file_server.h"
#include "daemon/files/repair.h"
#include "daemon/health.h"
#include "daemon/log/end_recorder.h"
#include "daemon/node.h"
#include "daemon/peers/certificate_watch.h"
#include "daemon/pump.h"
#include "daemon/shutdown.h"
#include "daemon/startup.h"

namespace raftd::daemon {

struct Node::Parts {
    NodeOptions options;
    snapshot::DataDir dir;
    std::unique_ptr<wal::Wal> wal;
    Events events;
    Context context;
    Replica replica;
    LogReader reader;
    DiskWatch disk{context, *wal};
    Applier applier;
    EndRecorder end_recorder{context, *wal, applier.state()};
    Peers peers{context};
    Clients clients{context};
    TransferPin transfer_pin;
    Compaction compaction{context, replica, *wal, reader, applier, transfer_pin};
    ChainWatch chains{context, replica, compaction};
    CertificateWatch certificates{context};
    Health health{context, replica, *wal, disk, applier, peers, chains, compaction};
    PendingRequests pending{context, replica, *wal, applier.state(), clients};
    Producers producers{context, replica, applier.state(), clients, pending};
    Appends appends{context, replica, *wal, compaction, peers, clients, producers};
    Tails tails{context, replica, reader, clients, applier.state()};
    FollowerTimes follower_times;
    Pump pump{context, replica, *wal, reader, applier, peers, chains, appends, tails, health, follower_times};
    MemberChanges changes{context, replica, peers, clients, disk};
    Installer installer{context, replica, *wal, peers, applier, compaction, chains};
    Repair repair{context, replica, *wal, reader, peers, compaction};
    FileServer file_server{context, replica, peers, transfer_pin, reader, compaction, repair};
    Verifier verifier{context, *wal, reader, compaction, repair};
    VerifyRequests verify_requests{context, replica, clients, *wal, reader, applier, verifier};
    FeatureChanges features{context, replica, applier.state(), peers, clients, pending};
    Retention retention{context, replica, applier.state(), peers, compaction};
    RetentionRequests retention_requests{context, replica, applier.state(), clients, pending};
    SnapshotRequests snapshots{context, replica, clients, pending, reader, applier, compaction};
    Saves saves{context, clients, applier.state(), compaction, reader};
    FaultRequests faults{context, replica, peers, clients};
    Admin admin{context, replica,    *wal,      peers, clients, reader,
                applier, compaction, installer, disk,  appends, follower_times};
    Requests requests{
        context,
        replica,
        clients,
        {admin, changes, producers, features, faults, retention_requests, snapshots, verify_requests, saves}};
    FrontDoor front_door{context, replica, clients, appends, tails, requests};
    Shutdown leaving{context, replica, peers, pump, appends};
    bool closing = false, stopped = false;
    std::map<NodeId, bool> peer_may_lead;
    std::vector<std::string> alarms;
    Instant alarms_due{};
    uint64_t members_version = 1;  // of replica.members(), as the peers know them
    Index settled_index{UINT64_MAX};

    Parts(io::World& world, const NodeOptions& given, snapshot::DataDir found_dir, wal::Recovered found,
          snapshot::AddressHints addresses, Members members, raft::Core core, LoadedState state)
        : options(given),
          dir(std::move(found_dir)),
          wal(std::move(found.wal)),
          events(world.log, world.clock),
          context{.world = world,
                  .options = options,
                  .dir = dir,
                  .events = events,
                  .members = members.in_force().infos,
                  .addresses = std::move(addresses),
                  .config_index = members.in_force().index,
                  .genesis = snapshot::genesis_hash(dir.manifest),
                  .log_clock = LogClock(dir.identity.id, options.settings.raft.clock_skew_max,
                                        options.settings.raft.election_timeout)},
          replica(std::move(core), found.last, std::move(members), chunk_bytes_for(options.settings),
                  options.black_box),
          reader(context, replica, *wal),
          applier(prepared(context), reader, options.store, std::move(state)) {
        context.log_clock.set_members(replica.core().view().membership.members);
    }

    static Context& prepared(Context& context) {
        context.now = context.started = context.world.clock.now();
        take_addresses(context.members, context.addresses);
        return context;
    }

    void handle(io::Event& event);
    void on(io::Frame& frame);
    void bulk_frame(NodeId peer, const io::Frame& frame);
    void deliver(Peers::Incoming& incoming);
    void on(io::Completed& done);
    void on(io::Opened& opened);
    bool uncertified(const io::Opened& opened);
    void on(io::Closed& closed);
    void on(io::Writable& ready) { tails.writable(ready.conn), file_server.writable(ready.conn); }
    void on(io::Woken&) {}
    void on(io::Stop&);
    void on(io::Reload&) {}  // daemon/main.cpp reads the file and calls reload()
    bool after_trailer(NodeId from, const PeerMessage& message);
    void links();
    void files();
    void follow_members();
    void take_members();
    void follow_leader();
    void follow_alarms();
    void tick();
    void drain_log();
    void advance_stop();
    Instant deadline();
};

}  // namespace raftd::daemon
