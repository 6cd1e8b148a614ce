#include "tests/simulated/bit_flips/stopped_cluster.h"

#include "base/checksum.h"
#include "base/layout.h"
#include "snapshot/leveldb_store.h"
#include "tests/support/raw_client.h"
#include "tests/support/sim_env.h"
#include "tests/support/sim_fixture.h"

namespace raftd::flips {
namespace {

using sim::SimFixture;

sim::ClusterOptions small_file_options() {
    sim::ClusterOptions options;
    options.segment_bytes = 64u << 10;
    options.buffer_bytes = 32u << 10;
    options.wal_keep_bytes = 224u << 10;
    options.state.results_each_max = options.state.results_total_max;
    options.state.archive = {.bytes = 64u << 10, .entries = 256};
    options.scrub_rate = 64u << 20;
    return options;
}

/// Returns an incompressible record of random size, so that archives and segments fill up realistically.
std::string random_record(Random& random) {
    std::string bytes(random.between(1, random.chance(0.3) ? 6000 : 300), '\0');
    for (char& byte : bytes) byte = static_cast<char>(random.below(256));
    return bytes;
}
void append_random_records(SimFixture& world, sim::RawClient& client, uint64_t bytes) {
    Random random(7);
    for (size_t submitted = 0; bytes != 0;) {
        for (uint64_t burst = random.between(1, 8); burst != 0 && bytes != 0; --burst, ++submitted) {
            const std::string record = random_record(random);
            client.send_append(sim::AppendDraft::of({record}));
            bytes -= std::min<uint64_t>(bytes, record.size());
        }
        world.run_until([&] { return client.responses.appends.size() == submitted; });
    }
}

/// Writes the state of the newest snapshot to a LevelDB table and the later changes to LevelDB's log.
void copy_state_to_leveldb(SimStorage& from, sim::SimStoreDisk& store, SimStorage& disk) {
    for (const char* dir : {"/data", kStateDir}) CHECK_EQ(disk.make_dir(dir), 0);
    sim::SimFiles files(from);
    auto dir = snapshot::inspect_data_dir(files, Cluster::kDataDir);
    CHECK(dir.has_value());
    auto at_snapshot = snapshot::StateFile::open(files, dir->path + "/snapshot", dir->current.snapshot->state);
    auto current = sim::SimStoreFactory(store).open();
    CHECK(at_snapshot.has_value() && current.has_value());
    state::StoreBatch first, second;
    second.marker = **(*current)->marker();
    first.marker = {second.marker.cluster_id, second.marker.incarnation, at_snapshot->at()};
    auto read = at_snapshot->for_each([&](std::string_view key, std::string_view value) {
        first.keys[std::string(key)] = std::string(value);
        second.keys[std::string(key)] = std::nullopt;
    });
    CHECK(read.has_value());
    read = (*current)->for_each(
        [&](std::string_view key, std::string_view value) { second.keys[std::string(key)] = std::string(value); });
    CHECK(read.has_value());
    snapshot::SimEnv env(disk);
    auto leveldb_store = snapshot::LevelDbFactory(kStateDir, &env).open();
    CHECK(leveldb_store.has_value());
    CHECK((*leveldb_store)->write(first).has_value() && (*leveldb_store)->flush().has_value());
    CHECK((*leveldb_store)->write(second).has_value());
}

}  // namespace

StoppedCluster::StoppedCluster() {
    SimFixture world(311, small_file_options());
    world.start_loaded(seconds(2));
    world.writer->set_appending(false);
    world.run_until([&] { return world.writer->outstanding() == 0; });
    world.writer->kill();  // its checks do not expect other writers
    sim::RawClient client(world.kernel, world.network, 190);
    client.connect_to(Cluster::name_of(world.leader()));
    append_random_records(world, client, 600'000);
    world.run_for(seconds(1));
    world.cluster.auto_restart = false;
    for (uint32_t i = 1; i <= kMembers; ++i) {
        world.cluster.stop(i);
        world.run_until([&] { return !world.cluster.is_up(i); });
        disks[i] = world.cluster.storage(i);
        stores[i] = world.cluster.store(i);
        options[i] = world.cluster.node_options(i);
        options[i].settings.snapshot.wal_keep_bytes = 1u << 30;    // keep segments for the scrub
        if (i != kVictim) options[i].settings.log.scrub_rate = 0;  // their disks are intact
    }
    copy_state_to_leveldb(disks[kVictim], stores[kVictim], state);
    // Make all cached data durable.
    Random random(1);
    for (SimStorage* disk : {&disks[kVictim], &state}) disk->crash(random, sim::CrashPolicy::keep_all());
}

BitSpace::BitSpace(const StoppedCluster& stopped) {
    for (const SimStorage* disk : {&stopped.disks[kVictim], &stopped.state})
        for (const std::string& path : disk->durable_paths()) {
            const std::vector<std::byte> bytes = disk->durable_bytes(path);
            if (!path.starts_with(Cluster::kDataDir) || bytes.empty()) continue;
            // No peer repairs a run of the key index. tests/unit/snapshot/key_run_test.cpp corrupts those files.
            if (path.starts_with(layout::keys_dir(Cluster::kDataDir))) continue;
            files_.push_back({path, bytes.size()});
            bits_ += bytes.size() * 8;
            checksum_ = raftd::checksum(bytes, raftd::checksum(as_bytes(path), checksum_));
        }
}

Bit BitSpace::nth(uint64_t number) const {
    for (const File& file : files_) {
        if (number < file.bytes * 8) return {file.path, number / 8, static_cast<int>(number % 8)};
        number -= file.bytes * 8;
    }
    return {};
}

Bit BitSpace::random(Random& random) const {
    const File& file = files_[random.below(files_.size())];
    const uint64_t byte = random.below(file.bytes);
    return {file.path, byte, static_cast<int>(random.below(8))};
}

std::string kind_of(const std::string& path) {
    const std::string name = path.substr(path.rfind('/') + 1);
    if (path.find("/wal/") != std::string::npos) return "wal";
    if (path.starts_with(kStateDir)) return "state/";
    if (snapshot::is_archive_name(name)) return "archive";
    if (snapshot::is_state_file_name(name)) return "state-S";
    return name.starts_with("manifest-") ? "manifest" : name;
}

}  // namespace raftd::flips
