// While faults go on: if a majority was intact and connected for 10 election timeouts (its members up, not
// paused, their disks good, the links among them and to some client uncut both ways), there must have been
// progress: something was committed in that time, or there is a leader with nothing left to commit. A
// majority is one of each configuration that some log holds and that isn't overtaken by a committed one.
// Looks four times per election timeout.
#pragma once

#include <map>
#include <memory>
#include <vector>

#include "sim/actors/client.h"
#include "sim/actors/cluster.h"

namespace raftd::sim {

class ProgressChecker : public SimActor {
public:
    /// `spread`: the clocks of members run at 1 - spread at the slowest.
    ProgressChecker(SimContext& context, Cluster& cluster,
                    const std::vector<std::unique_ptr<SimClient>>& clients, double spread);

    /// `members`: their progress is judged too, until end(); clients always are.
    void start(bool check_members);
    void stop() { checks_members_ = false; }
    void fire(uint32_t kind, uint64_t data) override;

private:
    /// Since when something is good; kNever: it isn't.
    using Since = Instant;
    struct Member {
        Since healthy_since = kNever;
        uint64_t start_count = 0;
    };
    /// Bit i - 1: machine i.
    using MemberSet = uint64_t;
    bool is_healthy(uint32_t member) const;
    void check();
    bool has_stable_majority(Instant cutoff) const;
    bool can_extend_to_quorum(MemberSet group, MemberSet candidates, Instant cutoff) const;
    bool is_quorum(MemberSet group) const;
    bool is_reachable_by_client(MemberSet group, Instant cutoff) const;
    bool is_connected(uint32_t a, uint32_t b, Instant cutoff) const;

    Cluster& cluster_;
    const std::vector<std::unique_ptr<SimClient>>& clients_;
    Duration window_;
    std::map<uint32_t, Member> members_;
    std::map<std::pair<uint32_t, uint32_t>, Since> links_;  // both ways, by hosts: the lower one first
    std::vector<const Configuration*> configs_;             // that a majority has to decide under, at present
    Instant last_check_{};
    bool checks_members_ = false;
};

}  // namespace raftd::sim
