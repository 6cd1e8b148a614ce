#include "sim/actors/corruption_injector.h"

#include <algorithm>
#include <iterator>

#include "sim/actors/bit_rot.h"

namespace raftd::sim {

static std::string path_of(const snapshot::ArchiveInfo& file) {
    return std::string(Cluster::kDataDir) + "/snapshot/" + file.name();
}

bool CorruptionInjector::can_corrupt(uint32_t member) const {
    return !cluster_.is_retired(member) && !corrupted_.contains(member) &&
           corrupted_.size() < (cluster_.count() - 1) / 2;
}

std::string CorruptionInjector::inject(uint32_t& member) {
    member = 1 + static_cast<uint32_t>(random_.below(cluster_.count()));
    if (!images_.empty() && random_.chance(0.5))  // otherwise saved images would rarely be used
        member = std::next(images_.begin(), static_cast<ptrdiff_t>(random_.below(images_.size())))->first;
    if (!can_corrupt(member)) return {};

    if (random_.chance(0.4)) return rot_disk(member);
    if (images_.contains(member))
        return has_churn_ || random_.chance(0.3) ? roll_back_log(member) : roll_back_disk(member);
    save_image(member);
    return "image_kept";
}

std::string CorruptionInjector::rot_disk(uint32_t member) {
    const std::optional<std::string> corrupted = inject_bit_rot(cluster_.storage(member), Cluster::kDataDir, random_);
    if (!corrupted) return {};
    const std::string kind = corrupted->substr(0, corrupted->find(' '));

    corrupted_.insert(member);
    cluster_.expect_corruption(member);
    coverage_.hit(CoveragePoint::rotted);

    if (kind == "end") {
        coverage_.hit(CoveragePoint::log_end_corrupted);
        cluster_.kill(member);  // before a later group can prove that the corrupt ones were synced
        cluster_.start_in(member, milliseconds(100));
    }
    return "rot_" + kind;
}

bool CorruptionInjector::lose_disk(uint32_t member) {
    const bool has_lost_sources = rotted_sources_.contains(member) && !cluster_.is_retired(member);
    if (!has_lost_sources && !can_corrupt(member)) return false;

    corrupted_.insert(member);
    coverage_.hit(CoveragePoint::kept_disk_lost);
    cluster_.expect_corruption(member);
    cluster_.cut_power(member, CrashPolicy::lose_all());
    cluster_.retire(member);
    return true;
}

/// Damages the first frame, which every reader of the whole file needs.
bool CorruptionInjector::rot_file(uint32_t member, const snapshot::ArchiveInfo& file) {
    constexpr uint64_t kFrameBytesMin = 32;
    SimStorage& storage = cluster_.storage(member);
    const uint64_t at = random_.below(kFrameBytesMin);
    if (random_.chance(0.7)) return storage.flip_bit(path_of(file), at, static_cast<int>(random_.below(8)));
    storage.make_unreadable(path_of(file), at, 1);
    return storage.exists(path_of(file));
}

bool CorruptionInjector::can_rot_source(uint32_t member) const {
    constexpr uint32_t kRottedSourcesMax = 8;
    const auto earlier = rotted_sources_.find(member);
    if (earlier == rotted_sources_.end()) return can_corrupt(member);
    return !cluster_.is_retired(member) && earlier->second < kRottedSourcesMax;
}

bool CorruptionInjector::rot_source(uint32_t member, const snapshot::ArchiveInfo& source) {
    if (!can_rot_source(member)) return false;

    const daemon::Node* node = cluster_.node(member);
    const bool is_in_log =
        node != nullptr && (node->snapshot() == nullptr || node->snapshot()->at.index < source.first());
    const bool is_corrupted =
        is_in_log ? rot_entry(cluster_.storage(member), Cluster::kDataDir, source.last()) : rot_file(member, source);
    if (!is_corrupted) return false;

    corrupted_.insert(member);
    ++rotted_sources_[member];
    coverage_.hit(CoveragePoint::kept_rotted);
    cluster_.expect_corruption(member);

    if (is_in_log) {  // the member may still have the entry in memory
        cluster_.kill(member);
        cluster_.start_in(member, milliseconds(100));
    }
    return true;
}

bool CorruptionInjector::rot_all_copies(const snapshot::ArchiveInfo& file) {
    const std::vector<uint32_t> machines = cluster_.machines();
    const auto has_file = [&](uint32_t member) { return cluster_.storage(member).exists(path_of(file)); };
    if (!std::ranges::all_of(machines, has_file)) return false;

    for (const uint32_t member : machines) {
        corrupted_.insert(member);
        cluster_.expect_corruption(member);
        rot_file(member, file);
    }
    coverage_.hit(CoveragePoint::all_copies_rotted);
    return true;
}

/// Saves the member's disk in the state that a power loss would leave now.
void CorruptionInjector::save_image(uint32_t member) {
    SimStorage disk = cluster_.storage(member);
    disk.crash(random_, CrashPolicy::sample(random_));
    uint64_t boot = synced_boots(disk, Cluster::kDataDir).own.number;
    images_.insert_or_assign(member, DiskImage{std::move(disk), boot, Index{cluster_.checker().index_max()}});
}

/// Returns true if every other member that is not retired, even a corrupt one, has seen a later start of
/// `member` than `image` records. Otherwise a peer could not distinguish the image from the real member, a
/// case that the guarantees exclude.
bool CorruptionInjector::is_detectably_stale(uint32_t member, const DiskImage& image) {
    for (uint32_t other = 1; other <= cluster_.count(); ++other) {
        if (other == member || cluster_.is_retired(other)) continue;
        auto peers = synced_boots(cluster_.storage(other), Cluster::kDataDir).peers;
        auto seen = peers.find(NodeId{member});
        if (seen == peers.end() || seen->second.number <= image.boot) return false;
    }
    return true;
}

/// Replaces only wal/. Entries that were synced within the last second are outside the guarantee, so the
/// recorded durable end must be newer than the image.
std::string CorruptionInjector::roll_back_log(uint32_t member) {
    const DiskImage& image = images_.at(member);
    const std::optional<DurableEnd> end = synced_boots(cluster_.storage(member), Cluster::kDataDir).durable_end;
    if (!end || end->last.index <= image.last) return {};

    corrupted_.insert(member);
    coverage_.hit(CoveragePoint::log_rolled_back);
    cluster_.expect_corruption(member);
    cluster_.cut_power(member, CrashPolicy::keep_all());
    cluster_.storage(member).copy_directory(image.disk, std::string(Cluster::kDataDir) + "/wal");
    cluster_.start_in(member, milliseconds(100));
    return "log_rolled_back";
}

std::string CorruptionInjector::roll_back_disk(uint32_t member) {
    const DiskImage& image = images_.at(member);
    if (!is_detectably_stale(member, image)) {
        if (random_.chance(0.2)) save_image(member);
        return {};
    }

    corrupted_.insert(member);
    coverage_.hit(CoveragePoint::put_back);
    cluster_.roll_back_disk(member, image.disk);
    cluster_.start_in(member, milliseconds(100));
    return "put_back";
}

}  // namespace raftd::sim
