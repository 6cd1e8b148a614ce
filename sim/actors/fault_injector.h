// Injects the network, process, disk, clock and client faults of a run.
#pragma once

#include <map>
#include <set>
#include <string>

#include "sim/actors/corruption_injector.h"
#include "sim/actors/schedule.h"

namespace raftd::sim {

/// Executes the fault events of a Schedule and ends each fault after a random time. After the fault phase, it
/// heals first a majority and then all members.
class FaultInjector : public SimActor {
public:
    FaultInjector(SimContext& context, Cluster& cluster, std::vector<std::unique_ptr<SimClient>>& clients,
                  const Knobs& knobs);

    /// Starts the enabled faults that have no events in the schedule, and periodic recovery checks of random members.
    void start();
    /// Injects a fault from the event's group, chosen by the event's seed, and describes the fault in
    /// `event.description`.
    void inject(Schedule::Event& event);
    /// Kills the member or cuts its power, and schedules a restart. Does nothing if the member is down.
    void crash_if_up(uint32_t member);
    /// Sometimes schedules the loss of the disk of `member`, which has just replaced `source`, or the corruption of
    /// that source on a member that is behind.
    void on_source_replaced(uint32_t member, const snapshot::ArchiveInfo& source);
    /// Schedules the corruption of all copies of the new kept file `file`, unless a file has already been lost.
    void on_file_kept(const snapshot::ArchiveInfo& file);
    /// Sometimes schedules a crash of `member`, whose files have just got ahead of its snapshot.
    void on_readable_at_raised(uint32_t member);
    /// If set, is called after a member has lost its disk.
    std::function<void(uint32_t member)> on_disk_lost;
    /// Stops injecting faults, heals and connects a random majority, and leaves every other member broken.
    /// Advances virtual time by about a second. Returns the healed members.
    std::set<uint32_t> heal_majority();
    /// Returns true if heal_majority() could not form a majority of members with intact disks.
    bool is_majority_lost() const { return is_majority_lost_; }
    /// Heals all links and members. Members with a corrupt or stale disk are retired instead.
    void heal_all();
    void fire(uint32_t kind, uint64_t data) override;
    /// Returns the number of injected faults, by name.
    const std::map<std::string, uint64_t>& counts() const { return counts_; }

private:
    enum Kind : uint32_t {
        recovery_check,
        resume_member,
        end_disk_fault,
        resume_client,
        lose_disk,
        rot_source,
        rot_all_copies,
        crash_member,
        strand_member
    };
    void schedule_recovery_check();
    void record(std::string_view name, uint32_t member);
    void add_to_history(std::string_view name, uint32_t member);
    Duration random_duration();
    uint32_t random_member();
    void inject_network_fault();
    void partition(const std::set<uint32_t>& side);
    void isolate_leader();
    void inject_process_fault();
    void crash(uint32_t member);
    void inject_store_fault(uint32_t member);
    void arm_power_loss(uint32_t member);
    void arm_kill(uint32_t member);
    void break_redundant_sector(uint32_t member);
    void inject_disk_fault();
    void fail_file_writes(uint32_t member);
    void strand(uint32_t member);
    void clear_disk_fault(uint32_t member);
    void inject_clock_fault();
    void inject_client_fault();
    void inject_corruption();
    void rot_source_of_slow_member(const snapshot::ArchiveInfo& source);
    std::set<uint32_t> choose_majority(std::set<uint32_t> healed);
    void leave_broken(uint32_t member, const std::set<uint32_t>& healed);
    void heal_member(uint32_t member);

    Cluster& cluster_;
    std::vector<std::unique_ptr<SimClient>>& clients_;
    const Knobs& knobs_;
    Random random_;
    CorruptionInjector corruption_;
    Schedule::Event* event_ = nullptr;  // the event being executed, if any
    bool is_stopped_ = false, is_majority_lost_ = false;
    std::vector<snapshot::ArchiveInfo> doomed_files_;  // the events that corrupt files refer to these by index
    std::map<std::string, uint64_t> counts_;
};

}  // namespace raftd::sim
