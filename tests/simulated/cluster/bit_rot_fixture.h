// A cluster under load for repair tests, with helpers that corrupt files and verify that they were repaired.
#pragma once

#include <cstdlib>
#include <string>
#include <vector>

#include "raft/quorum.h"
#include "tests/support/group_locations.h"
#include "tests/support/raw_client.h"
#include "tests/support/sim_fixture.h"

namespace raftd::sim {

using wal::GroupLocation;

/// Returns options that keep all segments. If `archives` is true, the members also create many small
/// archives.
inline ClusterOptions bit_rot_options(bool archives) {
    ClusterOptions options;
    options.segment_bytes = 64u << 10;
    options.buffer_bytes = 32u << 10;
    options.wal_keep_bytes = 1u << 30;
    options.state.archive = {.bytes = archives ? 16u << 10 : 1u << 30, .entries = archives ? 64u : 1u << 30};
    return options;
}
struct BitRotFixture : SimFixture {
    RawClient raw_client{kernel, network, 190};

    explicit BitRotFixture(bool archives = false) : BitRotFixture(bit_rot_options(archives)) {}
    explicit BitRotFixture(const ClusterOptions& options) : SimFixture(73, options) {
        trace.enabled = std::getenv("RAFTD_TRACE") != nullptr;
        start_all();
        ClientLoad load;
        load.appends_per_second = 200;
        load.reads_per_second = 0;
        start_writer(load);
        run_for(seconds(6));
    }
    /// Stops the member cleanly, so that a closing marker proves that its last group was synced.
    void stop(uint32_t member) {
        cluster.auto_restart = false;
        cluster.stop(member);
        run_until([&] { return !cluster.is_up(member); });
        cluster.auto_restart = true;
    }
    std::vector<GroupLocation> group_locations_of(uint32_t member) {
        return wal::group_locations(cluster.storage(member), "/data/wal/");
    }
    void corrupt_group(uint32_t member, const GroupLocation& location) {
        cluster.expect_corruption(member);
        ASSERT_TRUE(cluster.storage(member).flip_bit(location.path, location.offset + 60, 3));
    }
    void start_verify(uint32_t member) {
        pb::Request request;
        request.mutable_verify()->set_run(5);
        raw_client.connect_to(Cluster::name_of(member));
        const uint32_t stream = raw_client.send_request(request);
        run_until([&] { return raw_client.responses.control.contains(stream); });
        EXPECT_TRUE(raw_client.responses.control[stream].has_verify_progress())
            << raw_client.responses.control[stream].error().message();
    }
    bool is_intact(uint32_t member) { return cluster.is_up(member) && !cluster.node(member)->has_holes(); }
    bool has_alarm(uint32_t member, const std::string& alarm) {
        return cluster.node(member)->dump().find("alarm=" + alarm) != std::string::npos;
    }
    /// Verifies that every member serves all records and finds no corruption when it restarts.
    void expect_all_intact() {
        for (uint32_t i = 1; i <= cluster.count(); ++i) run_until([&] { return is_intact(i); });
        expect_states_equal();
        expect_full_reads();
        for (uint32_t i = 1; i <= cluster.count(); ++i) {
            EXPECT_FALSE(has_alarm(i, "corrupt")) << i;
            stop(i);
            cluster.start(i);
            ASSERT_TRUE(cluster.is_up(i));
            EXPECT_FALSE(cluster.node(i)->has_holes()) << i;
        }
        run_until([&] { return leader() != 0; });
        expect_full_reads();
    }
};

}  // namespace raftd::sim
