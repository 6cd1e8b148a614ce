// A simulated client process that reads the log and patterns up to their ends, and checks that it gets whole atomic
// appends. See sim/actors/atomic_appends.h for the appends.
#pragma once

#include "sim/actors/cluster.h"
#include "sim/actors/control_client.h"
#include "sim/checks/client_oracle.h"

namespace raftd::sim {

/// Runs one read at a time, from any member and with any consistency. Throws Violation if a successful read ends inside
/// an append, or if a read of all accounts finds a sum other than 0 although none of their records was deleted.
class AtomicReader : public SimActor {
public:
    /// Starts reading. Reads patterns only if `has_topics` is true.
    AtomicReader(SimContext& context, Cluster& cluster, ClientOracle& oracle, uint32_t host, bool has_topics);

    void fire(uint32_t kind, uint64_t data) override;

private:
    void open();
    void check_end() const;
    void check_accounts() const;
    bool is_selected(Lsn lsn) const;
    bool may_be_missing(Lsn lsn) const;

    Cluster& cluster_;
    ClientOracle& oracle_;
    ControlClient client_;
    Random random_;
    const bool has_topics_;
    std::optional<client::TailId> tail_;
    uint64_t reads_ = 0;
    // The current read.
    client::TailRequest options_;
    CommitMark opened_at_;
    Instant deadline_{};
    Lsn last_{};  // 0 before the first record
    int64_t sum_ = 0;
};

}  // namespace raftd::sim
