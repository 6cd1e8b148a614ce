// What goes wrong in a run: carries out the faults of its schedule, and undoes them. At the end
// heals a core of members and leaves the others broken for good.
#pragma once

#include <map>
#include <set>
#include <string>

#include "sim/actors/damage.h"
#include "sim/actors/schedule.h"

namespace raftd::sim {

class Faults : public RunActor {
public:
    Faults(Run& run, Cluster& cluster, std::vector<std::unique_ptr<SimClient>>& clients, const Knobs& knobs);

    void begin();
    /// Draws a fault of the event's group from its seed, and notes there what it was.
    void cause(Schedule::Event& event);
    /// This member goes down, in one of the ways that there are, and comes back.
    void strike(uint32_t member);
    /// No more faults. A random majority is intact again and connected; the others stay broken. Returns the
    /// core.
    std::set<uint32_t> heal_core();
    /// Returns true if heal_core() could not form a majority of members with intact disks.
    bool is_majority_lost() const { return is_majority_lost_; }
    /// Everything is intact again.
    void heal_all();
    void fire(uint32_t kind, uint64_t data) override;
    const std::map<std::string, uint64_t>& totals() const { return totals_; }

private:
    enum Kind : uint32_t { audit, go_on, relieve, client_back };
    void audit_later();
    void note(std::string_view what, uint32_t member);
    void tell(std::string_view what, uint32_t member);
    Duration some_time();
    uint32_t any_member();
    void change_topology();
    void split(const std::set<uint32_t>& side);
    void hit_process();
    void bring_down(uint32_t member);
    void spoil_store(uint32_t member);
    void plant_bomb(uint32_t member);
    void plant_kill(uint32_t member);
    void break_spare_segment(uint32_t member);
    void hit_disk();
    void fail_calls(uint32_t member);
    void relieve_disk(uint32_t member);
    void hit_time();
    void hit_client();
    void damage_disk();
    std::set<uint32_t> draw_core(std::set<uint32_t> core);
    void leave_broken(uint32_t member, const std::set<uint32_t>& core);
    void make_whole(uint32_t member);

    Cluster& cluster_;
    std::vector<std::unique_ptr<SimClient>>& clients_;
    const Knobs& knobs_;
    Random random_;
    Damage damage_;
    Schedule::Event* event_ = nullptr;  // being carried out
    bool over_ = false, is_majority_lost_ = false;
    std::map<std::string, uint64_t> totals_;
};

}  // namespace raftd::sim
