// Checks of a single member: its resource use, and what it would recover after a power loss.
#include "sim/actors/cluster.h"
#include "snapshot/backup/restore.h"
#include "snapshot/incoming.h"

namespace raftd::sim {
namespace {

constexpr uint64_t kRecordBytesMax = 32u << 10;  // no client here makes larger ones

}  // namespace

/// What grows with load stays within its setting and one batch.
void Cluster::check_resource_use(uint32_t number, const daemon::Node& node) const {
    const daemon::Node::MemoryUsage usage = node.memory_usage();
    auto check_bound = [&](const char* resource, uint64_t bytes, uint64_t bound) {
        if (bytes > bound)
            throw Violation(FailureKind::correctness, name_of(number) + " holds " + std::to_string(bytes) +
                                                          " bytes of " + resource + ", over its bound of " +
                                                          std::to_string(bound));
    };
    const uint64_t batch = options_.batch_bytes_max + kRecordBytesMax;
    check_bound("admitted appends", usage.admitted, options_.append_queue_bytes_max + batch);
    check_bound("the log buffer", usage.buffer,
                options_.buffer_bytes + usage.not_durable + usage.run_max + batch);
    check_bound("entries in flight", usage.in_flight, options_.in_flight_bytes_max + batch);
    const uint64_t free = members_[number]->storage.free_bytes();
    if (has_sized_disks() && free < options_.segment_bytes * options_.disk_free_reserve)
        throw Violation(FailureKind::correctness, name_of(number) + " has only " + std::to_string(free) +
                                                      " bytes free on a disk of the documented size");
    // A false alarm would stop compaction for an hour.
    if (node.has_divergent_member())
        throw Violation(FailureKind::correctness,
                        name_of(number) + " says that members differ: " + node.dump());
}

void Cluster::maybe_check_recovery(uint32_t number, double chance) {
    const auto names = static_cast<double>(members_[number]->storage.name_count());
    if (random_.chance(chance * 16 / (16 + names))) check_recovery(number);
}

/// The snapshot in force can be read, and says whether it lacks archives that its own state counts on.
void Cluster::check_snapshot(uint32_t number, io::Files& files) const {
    auto reader = snapshot::BackupReader::open_directory(files, std::string(kDataDir) + "/snapshot");
    auto file = reader ? reader->open_state() : reader.error();
    auto state = file ? daemon::State::load(options_.state, *file) : file.error();
    if (!state)
        throw Violation(FailureKind::correctness,
                        name_of(number) + "'s snapshot can't be read: " + state.error().message);
    const snapshot::SnapshotManifest& manifest = reader->snapshot();
    const bool restored = manifest.at.index == snapshot::genesis_point(reader->genesis()).index;
    if ((manifest.log_start().index + 1 > state->first_index()) != manifest.has_trimmed_archives(restored))
        throw Violation(FailureKind::correctness,
                        name_of(number) + "'s snapshot is wrong about what it lacks");
}

void Cluster::check_recovery(uint32_t number) {
    if (is_corrupt_or_stale(number)) return;  // what it may lose and what it refuses is judged at its start
    SimStorage image = members_[number]->storage;
    Random random(random_.next());
    image.crash(random, CrashPolicy::lose_all());
    SimWorld world(image, random.next());
    world.machine().run([&] {
        wal::Options options = wal_options(number);
        io::Files& files = world.machine().files();
        auto dir = snapshot::inspect_data_dir(files, kDataDir);
        if (!dir)
            throw Violation(FailureKind::correctness,
                            name_of(number) + " wouldn't start after a power cut: " + dir.error().message);
        options.base = dir->base;
        options.durable_end = dir->boots.durable_end;
        options.was_installing = snapshot::is_installing(files, dir->path);
        if (dir->current.snapshot) check_snapshot(number, files);
        auto recovered = wal::open(world.io(), options);
        if (!recovered)
            throw Violation(
                FailureKind::correctness,
                name_of(number) + " wouldn't start after a power cut: " + recovered.error().message);
        if (recovered->stats.segments > 1) coverage_.hit(CoveragePoint::segment_rolled);
        checker_.check_promises(number, recovered->hard_state, recovered->last);
    });
    if (world.exit_status())
        throw Violation(FailureKind::check_failed,
                        name_of(number) + ", recovery: " + world.exit_status()->message);
}

}  // namespace raftd::sim
