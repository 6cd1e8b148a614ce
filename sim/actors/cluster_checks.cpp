// Checks of a single member: its resource use, and what it would recover after a power loss.
#include "sim/actors/cluster.h"
#include "snapshot/incoming.h"
#include "snapshot/restore.h"

namespace raftd::sim {
namespace {

constexpr uint64_t kRecordBytesMax = 32u << 10;  // no client here makes larger ones

}  // namespace

/// What grows with load stays within its setting and one batch.
void Cluster::check_use(uint32_t number, const daemon::Node& node) const {
    const daemon::Node::Use use = node.use();
    auto bounded = [&](const char* what, uint64_t bytes, uint64_t bound) {
        if (bytes > bound)
            throw Violation(Ending::correctness, name_of(number) + " holds " + std::to_string(bytes) +
                                                     " bytes of " + what + ", over its bound of " +
                                                     std::to_string(bound));
    };
    const uint64_t batch = options_.batch_bytes_max + kRecordBytesMax;
    bounded("admitted appends", use.admitted, options_.append_queue_bytes_max + batch);
    bounded("the log buffer", use.buffer, options_.buffer_bytes + use.not_durable + use.run_max + batch);
    bounded("entries in flight", use.in_flight, options_.in_flight_bytes_max + batch);
    const uint64_t free = members_[number]->storage.free_bytes();
    if (has_sized_disks() && free < options_.segment_bytes * options_.disk_free_reserve)
        throw Violation(Ending::correctness, name_of(number) + " has only " + std::to_string(free) +
                                                 " bytes free on a disk of the documented size");
    // A false alarm would stop compaction for an hour.
    if (node.says_members_differ())
        throw Violation(Ending::correctness, name_of(number) + " says that members differ: " + node.dump());
}

void Cluster::audit_perhaps(uint32_t number, double chance) {
    const auto names = static_cast<double>(members_[number]->storage.names());
    if (random_.chance(chance * 16 / (16 + names))) audit(number);
}

/// The snapshot in force can be read, and says whether it lacks archives that its own state counts on.
void Cluster::check_whole(uint32_t number, io::Files& files) const {
    auto saved = snapshot::Saved::open_folder(files, std::string(kDataDir) + "/snapshot");
    auto file = saved ? saved->state() : saved.error();
    auto state = file ? daemon::State::load(options_.state, *file) : file.error();
    if (!state)
        throw Violation(Ending::correctness,
                        name_of(number) + "'s snapshot can't be read: " + state.error().what);
    const snapshot::SnapshotManifest& manifest = saved->snapshot();
    const bool restored = manifest.at.index == snapshot::genesis_point(saved->genesis()).index;
    if ((manifest.begin().index + 1 > state->first_index()) != manifest.released(restored))
        throw Violation(Ending::correctness, name_of(number) + "'s snapshot is wrong about what it lacks");
}

void Cluster::audit(uint32_t number) {
    if (hit(number)) return;  // what it may lose and what it refuses is judged at its start
    SimStorage image = members_[number]->storage;
    Random random(random_.next());
    image.crash(random, CrashPolicy::lose_all());
    SimWorld world(image, random.next());
    world.machine().run([&] {
        wal::Options options = wal_options(number);
        io::Files& files = world.machine().files();
        auto dir = snapshot::inspect(files, kDataDir);
        if (!dir)
            throw Violation(Ending::correctness,
                            name_of(number) + " wouldn't start after a power cut: " + dir.error().what);
        options.base = dir->base;
        options.durable_end = dir->boots.durable_end;
        options.was_installing = snapshot::is_installing(files, dir->path);
        if (dir->current.snapshot) check_whole(number, files);
        auto found = wal::open(world.io(), options);
        if (!found)
            throw Violation(Ending::correctness,
                            name_of(number) + " wouldn't start after a power cut: " + found.error().what);
        if (found->report.segments > 1) reached_.hit(Reach::segment_rolled);
        truth_.check_promises(number, found->hard, found->last);
    });
    if (world.ended())
        throw Violation(Ending::check_failed, name_of(number) + ", recovery: " + world.ended()->why);
}

}  // namespace raftd::sim
