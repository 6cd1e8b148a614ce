// The parts of daemon/log/ without a node around them, over a real log on a simulated disk. The test makes
// the entries, and decides when a turn comes and how far it may apply.
#pragma once

#include "daemon/log/applier.h"
#include "sim/world/store.h"
#include "tests/support/state_log.h"
#include "tests/support/wal_rig.h"

namespace raftd::daemon {

/// The only voter, with an empty log.
inline Replica single_voter_replica(Term term = {}) {
    const std::vector<ConfigEntry> configs{{Index{0}, StateLog::configuration({1}).membership}};
    const raft::RecoveredState restart{
        .hard = {term, {}}, .base = {}, .runs = {}, .last = {}, .configs = configs, .health = {}, .boot = 1};
    return {raft::Core(raft::Options{}, NodeId{1}, restart, 7, Instant{0}), LogPoint{},
            ConfigHistory({StateLog::configuration({1})}), kChunkBytes, false};
}

class LogComponents {
public:
    LogComponents() {
        rig.init();
        EXPECT_TRUE(rig.start()) << rig.failure_message();
        rig.storage.make_dir("d/snapshot");
        rig.world->machine().log().level_max = static_cast<int>(LogLevel::info);
        rig.world->machine().log().out = [this](std::string_view line) {
            logged += std::string(line) + "\n";
        };
        dir.path = "d";
        options.store_factory = &store_factory;
        io::World& world = rig.world->io();
        events_.emplace(world.log, world.clock);
        context.emplace(Context{.world = world,
                                .options = options,
                                .dir = dir,
                                .events = *events_,
                                .members = {},
                                .address_hints = {},
                                .log_clock = LogClock(NodeId{1}, seconds(1), seconds(1))});
        context->now = world.clock.now();
        reader.emplace(*context, replica, *rig.wal);
    }

    /// Makes it durable in the log's files; it isn't in memory.
    LogPoint write(const LoggedEntry& entry) {
        std::vector<std::byte> bytes(sizeof entry.header);
        std::memcpy(bytes.data(), &entry.header, sizeof entry.header);
        bytes.insert(bytes.end(), entry.body.begin(), entry.body.end());
        const Slice slice = Slice::copy_of(bytes);
        const LogPoint before = std::exchange(end, point_after(entry.header));
        const WriteId id{raw(end.index)};
        rig.wal->write({id, {end.term, NodeId{1}}, before, end.index, {&slice, 1}});
        EXPECT_TRUE(rig.run_until_durable(id));
        return end;
    }
    /// A record, and the end of its archive.
    LogPoint write_archive() {
        write(log.records(1, 4));
        return write(log.take_snapshot());
    }
    Result<LoadedState> try_load() { return load_state({*events_, files(), options, dir}, *rig.wal, end); }
    LoadedState load() { return try_load().value(); }
    void start() { applier.emplace(*context, *reader, options.store_factory, load()); }
    /// The disk does all that it was asked for; what was read is passed on.
    void settle() {
        rig.run_until_idle();
        context->now = rig.world->io().clock.now();
        reader->deliver_results();
    }
    /// Applies what is in files; a write to the store may be due after it.
    void apply_upto(Index upto) {
        applier->turn(upto);
        settle();
    }
    /// Some turns, with more time between them than a part waits after its first failures.
    void run() {
        for (int turn = 0; turn < 4; ++turn) {
            apply_upto(end.index);
            rig.world->run_for(seconds(5));
        }
    }
    io::Files& files() { return rig.world->io().files; }
    bool has_logged(std::string_view text) const { return logged.find(text) != std::string::npos; }

    std::string logged;
    wal::WalRig rig;
    sim::SimStoreDisk store;
    sim::SimStoreFactory store_factory{store};
    NodeOptions options;
    snapshot::DataDir dir;
    StateLog log;
    LogPoint end;  // of what was written
    Replica replica = single_voter_replica();
    std::optional<Context> context;
    std::optional<LogReader> reader;
    std::optional<Applier> applier;

private:
    std::optional<EventLog> events_;
};

}  // namespace raftd::daemon
