// A cluster of three that was stopped in good order, and the data directory of one of its members: what the
// sweep over single bits (tests/flips/sweep.h) damages. Equal in each run, so that a bit is known by its
// number.
#pragma once

#include <array>

#include "sim/actors/cluster.h"

namespace raftd::flips {

using sim::Cluster;
using sim::SimStorage;

constexpr uint32_t kMembers = 3, kVictim = 2;
constexpr const char* kStateDir = "/data/state";

/// One bit of a file of the member kVictim.
struct Bit {
    std::string path;
    uint64_t byte = 0;
    int bit = 0;
};

struct StoppedCluster {
    std::array<SimStorage, kMembers + 1> disks;
    std::array<sim::SimStoreDisk, kMembers + 1> stores;
    std::array<daemon::NodeOptions, kMembers + 1> options;
    /// The replicated state of kVictim once more, as LevelDB keeps it. A disk of its own, since LevelDB has a
    /// thread of its own.
    SimStorage state;

    StoppedCluster();
    const SimStorage& disk_of(const std::string& path) const;
};

/// All there is to damage, in order.
class BitSpace {
public:
    struct File {
        std::string path;
        uint64_t bytes;
    };
    explicit BitSpace(const StoppedCluster& stopped);

    const std::vector<File>& files() const { return files_; }
    uint64_t bits() const { return bits_; }
    Bit nth(uint64_t number) const;
    Bit random(Random& random) const;  // of each file as often
    /// Of all names and bytes: two runs damaged the same directory.
    uint64_t checksum() const { return checksum_; }

private:
    std::vector<File> files_;
    uint64_t bits_ = 0, checksum_ = 0;
};

/// `wal`, `archive`, `boots` and so on.
std::string kind_of(const std::string& path);

}  // namespace raftd::flips
