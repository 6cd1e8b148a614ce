// What happens to disks besides losing what wasn't synced (H29): rot, and old images put in their place. Hits
// at most a minority of the members in a run: no log could bear more.
#pragma once

#include <map>
#include <set>
#include <string>

#include "sim/actors/cluster.h"

namespace raftd::sim {

class CorruptionInjector {
public:
    /// If the membership changes, whole disks are not rolled back: a new member could not detect that.
    CorruptionInjector(Cluster& cluster, Coverage& coverage, Random& random, bool has_churn)
        : cluster_(cluster), coverage_(coverage), random_(random), has_churn_(has_churn) {}

    /// Something of it happens to some member, or nothing can now. Says what, and to whom.
    std::string inject(uint32_t& member);

private:
    struct DiskImage {
        SimStorage disk;
        uint64_t boot;  // number of the last start it knows of
        Index last;     // its log has no later entry
    };
    bool can_corrupt(uint32_t member) const;
    std::string rot_disk(uint32_t member);
    void save_image(uint32_t member);
    std::string roll_back_disk(uint32_t member);
    std::string roll_back_log(uint32_t member);
    bool is_detectably_stale(uint32_t member, const DiskImage& image);

    Cluster& cluster_;
    Coverage& coverage_;
    Random& random_;
    const bool has_churn_;
    std::set<uint32_t> corrupted_;
    std::map<uint32_t, DiskImage> images_;
};

}  // namespace raftd::sim
