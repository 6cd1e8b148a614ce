// The components of daemon/log/ without a Node, on a real write-ahead log and a simulated disk. The test
// creates the entries and decides when each turn runs and how far it applies.
#pragma once

#include "daemon/log/applier.h"
#include "sim/world/store.h"
#include "tests/support/state_log.h"
#include "tests/support/wal_rig.h"

namespace raftd::daemon {

/// Returns the replica of a single-voter cluster with an empty log. Its log buffer starts after `buffer_base`.
inline Replica single_voter_replica(Term term = {}, const LogPoint& buffer_base = {}) {
    const std::vector<ConfigEntry> configs{{Index{0}, StateLog::configuration({1}).membership}};
    const raft::RecoveredState restart{
        .hard = {term, {}}, .base = {}, .runs = {}, .last = {}, .configs = configs, .health = {}, .boot = 1};
    return {raft::Core(raft::Options{}, NodeId{1}, restart, 7, Instant{0}), buffer_base,
            ConfigHistory({StateLog::configuration({1})}), kChunkBytes, false};
}

class LogComponents {
public:
    LogComponents() : LogComponents(LogPoint{}) {}
    /// Creates components whose in-memory log starts after `base`.
    explicit LogComponents(const LogPoint& base) : replica(single_voter_replica(base.term, base)) {
        rig.init();
        EXPECT_TRUE(rig.start()) << rig.failure_message();
        rig.storage.make_dir("d/snapshot");
        rig.world->machine().log().level_max = static_cast<int>(LogLevel::info);
        rig.world->machine().log().out = [this](std::string_view line) { logged += std::string(line) + "\n"; };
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

    /// Writes the entry durably to the log files, but not to the in-memory log. Returns the new end of the
    /// log.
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
    /// Writes a record and an entry that ends its archive. Returns the new end of the log.
    LogPoint write_archive() {
        write(log.records(1, 4));
        return write(log.take_snapshot());
    }
    Result<LoadedState> try_load() { return load_state({*events_, files(), options, dir}, *rig.wal, end); }
    LoadedState load() { return try_load().value(); }
    void start() { applier.emplace(*context, *reader, options.store_factory, load()); }
    /// Completes all pending disk operations and delivers the read results.
    void settle() {
        rig.run_until_idle();
        context->now = rig.world->io().clock.now();
        reader->deliver_results();
    }
    /// Applies the entries on disk through `upto`. A write to the store may still be due afterward.
    void apply_upto(Index upto) {
        applier->turn(upto);
        settle();
    }
    /// Runs several turns, spaced further apart than the first retry delays.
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
    LogPoint end;  // the last entry written
    Replica replica;
    std::optional<Context> context;
    std::optional<LogReader> reader;
    std::optional<Applier> applier;

private:
    std::optional<EventLog> events_;
};

}  // namespace raftd::daemon
