// The faults of a member's key index: keys/ becomes unwritable, unreadable or slow, and its files are corrupted or
// deleted. The index can be derived from the log, so these faults may hit all members at once. The other checks are not
// told about them, and therefore still require that no member exits and that ordinary appends commit (K6).
#pragma once

#include "sim/actors/schedule.h"

namespace raftd::sim {

/// Injects and ends the faults of keys/.
class KeyFaults {
public:
    KeyFaults(SimContext& context, Cluster& cluster) : context_(context), cluster_(cluster) {}

    /// Injects a fault that the event's seed chooses, and describes the fault in `event.description`.
    void inject(Schedule::Event& event);
    /// Makes keys/ unwritable on all members until heal() is called.
    void block_writes();
    /// Ends all faults. Corrupt files stay corrupt.
    void heal();

private:
    void fail_writes(uint32_t member, Instant until, int error_code);
    void disturb_reads(uint32_t member, Instant until, DiskFault fault);
    void damage_files(uint32_t member, Random& random);
    void set_fault(uint32_t member, Instant until, DiskFault fault, bool (*is_affected)(const DiskCall&));

    SimContext& context_;
    Cluster& cluster_;
};

}  // namespace raftd::sim
