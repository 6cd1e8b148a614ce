// A simulated cluster in which a member falls so far behind that it needs a snapshot.
#pragma once

#include "tests/support/sim_fixture.h"

namespace raftd::sim {

struct CatchUpFixture : SimFixture {
    explicit CatchUpFixture(uint64_t seed, const ClusterOptions& options = no_log_kept(), Duration warm_up = seconds(2),
                            uint32_t record_bytes_max = 64)
        : SimFixture(seed, options) {
        start_loaded(warm_up, record_bytes_max);
    }
    uint64_t install_count() const { return coverage[CoveragePoint::snapshot_installed]; }
    bool needs_snapshot(uint32_t member, Index last) {
        return member != 0 && cluster.is_up(leader()) && cluster.node(leader())->core().status().base.index > last;
    }
    /// Kills the member and waits until the leader's log begins after the end of the member's log.
    void fall_behind(uint32_t member) {
        const Index last = cluster.node(member)->core().last();
        cluster.kill(member);
        run_until([&] { return leader() != 0 && needs_snapshot(member, last); });
        run_for(seconds(1));
    }
    void expect_all_equal() {
        expect_states_equal();
        for (uint32_t i = 1; i <= cluster.count(); ++i) {
            const auto* snapshot = cluster.node(i)->snapshot();
            ASSERT_NE(snapshot, nullptr);
            cluster.checker().check_archives(i, snapshot->archives);
            cluster.check_recovery(i);
        }
        expect_full_reads();
    }
};

}  // namespace raftd::sim
