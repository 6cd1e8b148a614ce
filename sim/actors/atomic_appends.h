// The atomic appends of simulated clients. They have random topics, conditions and sizes, or transfer an amount between
// accounts. AtomicReader (sim/actors/atomic_reader.h) checks that the balances of the accounts always add up to 0.
#pragma once

#include "sim/checks/client_oracle.h"

namespace raftd::sim {

struct ClientLoad;

/// The share and the shape of a client's atomic appends.
struct AtomicLoad {
    double share = 0;           // of all appends
    double large_share = 0;     // of the atomic appends; a large one has up to `bytes_max` bytes
    uint64_t bytes_max = 0;     // the cluster's limit
    bool has_accounts = false;  // some appends are transfers; requires ClientLoad::topics
};

inline constexpr uint32_t kAccounts = 8;
inline constexpr std::string_view kAccountPattern = "a*";

/// Returns the name of the topic of the account `number`, which counts from 0.
std::string account_name(uint64_t number);
/// Returns the amount that a record of an account adds to the balance. The amount follows from the record's size, so
/// it is known for restored records too.
int64_t amount_of(ByteView record);

/// Returns an atomic append whose records are numbered from `first`. It has no topics unless `load` has some.
AtomicSubmission make_atomic_append(Random& random, const ClientLoad& load, const ClientOracle& oracle, RecordId first);

}  // namespace raftd::sim
