// Settings and results of the series of injected faults.
#pragma once

#include <cstdint>
#include <map>
#include <string>

namespace raftd::disk_calls {

struct FaultSeries {
    uint64_t step = 5;  // inject at every step-th call; 1 means every call
    uint64_t seed = 0;  // selects the first call to inject at
    uint64_t runs = 0, intact = 0;
    std::map<std::string, std::map<std::string, uint64_t>> outcomes;  // counts by fault and outcome
};
FaultSeries& fault_series();

}  // namespace raftd::disk_calls
