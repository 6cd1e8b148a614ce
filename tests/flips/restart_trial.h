// The three members run again, one of them with a bit wrong (P5, H3): it comes up equal, is repaired by the
// others, or refuses to start and names the file. Never other bytes, never a vote or an acknowledgement that
// rests on what is damaged. Anything wrong fails the running test.
#pragma once

#include "sim/world/machine.h"
#include "tests/flips/stopped_cluster.h"
#include "tests/support/sim_env.h"

namespace raftd::flips {

/// What a disk holds when nobody runs on it.
struct DiskContent {
    std::string read_error;  // why it can't be read; nothing else is set then
    HardState hard;
    Index base, last;
    std::vector<std::byte> entries;  // behind base
};
/// All of it, with every chain, body and archive checked; entries up to `upto`.
DiskContent read_disk(SimStorage& disk, Index upto = Index{UINT64_MAX});

enum class Outcome : uint8_t { intact, repaired, refused, stuck };
inline constexpr int kOutcomeCount = 4;
inline constexpr const char* kOutcomeNames[kOutcomeCount] = {"equal", "repaired", "refused", "waits"};

class RestartTrial {
public:
    /// `before`: what the hurt member held when it was whole.
    RestartTrial(const StoppedCluster& stopped, const DiskContent& original, uint64_t seed);
    ~RestartTrial();

    Outcome run(const Bit& bit);
    const std::string& output() const { return output_; }

private:
    struct Member {
        sim::DiskModel model;
        sim::ClockModel clock;
        std::unique_ptr<snapshot::StoreFactory> store;
        std::unique_ptr<sim::Machine> machine;
        std::unique_ptr<daemon::Node> node;
    };
    std::unique_ptr<snapshot::StoreFactory> make_store_factory(uint32_t number);
    void start(uint32_t number);
    void find_first_hole();
    void check_durable_state(const daemon::Node& node) const;
    bool has_victim_exited();
    void check_invariants() const;
    bool is_settled() const;
    void compare_with_original(const DiskContent& after) const;

    sim::Kernel kernel_;
    sim::SimNetwork network_;
    Random random_{5};
    const DiskContent& original_;
    Index first_hole_{};  // the first entry of the log that a start knows to be damaged
    std::array<SimStorage, kMembers + 1> disks_;
    std::array<sim::SimStoreDisk, kMembers + 1> stores_;
    std::array<daemon::NodeOptions, kMembers + 1> options_;
    SimStorage state_;
    snapshot::SimEnv env_{state_};
    bool is_in_leveldb_ = false;
    std::array<Member, kMembers + 1> members_;
    std::string output_;
};

}  // namespace raftd::flips
