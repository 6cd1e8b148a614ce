// What goes wrong in a run: carries out the faults of its schedule, and undoes them. At the end
// heals a core of members and leaves the others broken for good.
#pragma once

#include <map>
#include <set>
#include <string>

#include "sim/actors/corruption_injector.h"
#include "sim/actors/schedule.h"

namespace raftd::sim {

class FaultInjector : public SimActor {
public:
    FaultInjector(SimContext& context, Cluster& cluster, std::vector<std::unique_ptr<SimClient>>& clients,
                  const Knobs& knobs);

    void start();
    /// Draws a fault of the event's group from its seed, and notes there what it was.
    void inject(Schedule::Event& event);
    /// This member goes down, in one of the ways that there are, and comes back.
    void crash_if_up(uint32_t member);
    /// No more faults. A random majority is intact again and connected; the others stay broken. Returns the
    /// core.
    std::set<uint32_t> heal_majority();
    /// Returns true if heal_majority() could not form a majority of members with intact disks.
    bool is_majority_lost() const { return is_majority_lost_; }
    /// Everything is intact again.
    void heal_all();
    void fire(uint32_t kind, uint64_t data) override;
    const std::map<std::string, uint64_t>& counts() const { return counts_; }

private:
    enum Kind : uint32_t { recovery_check, resume_member, end_disk_fault, resume_client };
    void schedule_recovery_check();
    void record(std::string_view name, uint32_t member);
    void add_to_history(std::string_view name, uint32_t member);
    Duration random_duration();
    uint32_t random_member();
    void inject_network_fault();
    void partition(const std::set<uint32_t>& side);
    void inject_process_fault();
    void crash(uint32_t member);
    void inject_store_fault(uint32_t member);
    void arm_power_loss(uint32_t member);
    void arm_kill(uint32_t member);
    void break_spare_segment(uint32_t member);
    void inject_disk_fault();
    void fail_file_writes(uint32_t member);
    void clear_disk_fault(uint32_t member);
    void inject_clock_fault();
    void inject_client_fault();
    void inject_corruption();
    std::set<uint32_t> choose_majority(std::set<uint32_t> healed);
    void leave_broken(uint32_t member, const std::set<uint32_t>& healed);
    void heal_member(uint32_t member);

    Cluster& cluster_;
    std::vector<std::unique_ptr<SimClient>>& clients_;
    const Knobs& knobs_;
    Random random_;
    CorruptionInjector corruption_;
    Schedule::Event* event_ = nullptr;  // being carried out
    bool is_stopped_ = false, is_majority_lost_ = false;
    std::map<std::string, uint64_t> counts_;
};

}  // namespace raftd::sim
