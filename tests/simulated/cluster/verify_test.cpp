// Tests online verification. It must find no corruption in a healthy cluster, and must detect and report bit
// rot.
#include <gtest/gtest.h>

#include "tests/support/raw_client.h"
#include "tests/support/sim_fixture.h"

namespace raftd::sim {
namespace {

ClusterOptions some_log_kept() {
    ClusterOptions options = no_log_kept();
    options.buffer_bytes = 32u << 10;
    options.wal_keep_bytes = 96u << 10;
    return options;
}

struct SimVerify : SimFixture, testing::Test {
    RawClient raw_client{kernel, network, 190};

    SimVerify() : SimFixture(71, some_log_kept()) {}
    void SetUp() override { start_loaded(seconds(5)); }
    pb::Response rpc(uint32_t member, const pb::Request& request) {
        raw_client.connect_to(Cluster::name_of(member));
        const uint32_t stream = raw_client.send_request(request);
        run_until([&] { return raw_client.responses.control.contains(stream); });
        return raw_client.responses.control[stream];
    }
    pb::VerifyProgress verify_to_end(uint32_t member, uint64_t run_id) {
        pb::Request request;
        request.mutable_verify()->set_run(run_id);
        pb::Response response = rpc(member, request);
        for (int i = 0; i < 1000 && response.has_verify_progress() && !response.verify_progress().done(); ++i) {
            run_for(milliseconds(50));
            response = rpc(member, request);
        }
        EXPECT_TRUE(response.has_verify_progress() && response.verify_progress().done()) << response.error().message();
        return response.verify_progress();
    }
    pb::Chain query_chain(uint32_t member, uint64_t index) {
        pb::Request request;
        request.mutable_chain()->set_index(index);
        return rpc(member, request).chain();
    }
    bool has_alarm(uint32_t member, const std::string& alarm) {
        return cluster.node(member)->dump().find("alarm=" + alarm) != std::string::npos;
    }
};

TEST_F(SimVerify, FindsNoCorruptionInHealthyCluster) {
    for (uint64_t run_id = 1; run_id <= 3; ++run_id) {
        for (uint32_t member = 1; member <= 3; ++member) {
            const pb::VerifyProgress report = verify_to_end(member, run_id);
            EXPECT_EQ(report.corruptions_size(), 0);
            EXPECT_GT(report.archives(), 3u);
            EXPECT_GE(report.entries(), report.entries_total() / 2)
                << "at most half of the entries may be removed during the run";
            EXPECT_GT(report.upto(), 100u);
            EXPECT_GT(report.state_index(), 0u);
        }
        run_for(seconds(1));
    }
    writer->set_appending(false);
    run_for(seconds(5));
    const pb::VerifyProgress first = verify_to_end(1, 9), second = verify_to_end(2, 9), third = verify_to_end(3, 9);
    EXPECT_EQ(first.state_index(), second.state_index());
    EXPECT_EQ(first.state_digest(), second.state_digest());
    EXPECT_EQ(first.state_digest(), third.state_digest());
    EXPECT_EQ(first.applied_digest(), third.applied_digest());
    EXPECT_EQ(first.entries(), first.entries_total());
}

// Covers entries in memory, in segments and in archives.
TEST_F(SimVerify, ChainValuesMatchOnAllMembers) {
    const uint64_t end = query_chain(1, 0).commit_index();
    ASSERT_GT(end, 500u);
    for (uint64_t index = 1; index < end; index += 1 + end / 40) {
        const pb::Chain first = query_chain(1, index);
        ASSERT_EQ(first.availability(), pb::Chain::AVAILABLE) << index << ": " << first.message();
        EXPECT_FALSE(first.file().empty());
        for (uint32_t member = 2; member <= 3; ++member) {
            const pb::Chain other = query_chain(member, index);
            EXPECT_EQ(other.availability(), pb::Chain::AVAILABLE) << other.message();
            EXPECT_EQ(other.chain(), first.chain()) << index;
            EXPECT_EQ(other.lsn_first(), first.lsn_first());
        }
    }
    EXPECT_EQ(query_chain(1, end + 100'000).availability(), pb::Chain::NOT_COMMITTED);
}

TEST_F(SimVerify, ReportsBitFlipInArchive) {
    const uint32_t member = follower();
    const std::string name = cluster.node(member)->snapshot()->archives.at(2).name();
    ASSERT_TRUE(cluster.storage(member).flip_bit("/data/snapshot/" + name, 200, 3));
    const pb::VerifyProgress report = verify_to_end(member, 5);
    ASSERT_EQ(report.corruptions_size(), 1);
    EXPECT_EQ(report.corruptions(0).file(), "snapshot/" + name);
    EXPECT_GE(report.corruptions(0).first(), raw(cluster.node(member)->snapshot()->archives.at(2).first()));
    EXPECT_LE(report.corruptions(0).first(), raw(cluster.node(member)->snapshot()->archives.at(2).last()));
    EXPECT_FALSE(has_alarm(leader(), "corrupt"));
    // The archive is repaired from another member.
    run_until([&] { return cluster.node(member)->repair_counts().files == 1; });
    EXPECT_EQ(verify_to_end(member, 6).corruptions_size(), 0);
    EXPECT_FALSE(has_alarm(member, "corrupt"));
}

TEST_F(SimVerify, ReportsBitFlipInSegmentAndContinues) {
    const uint32_t member = follower();
    int error = 0;
    std::vector<std::string> segments = cluster.storage(member).list("/data/wal", error);
    std::erase_if(segments, [](const std::string& name) { return !name.ends_with(".wal"); });
    ASSERT_GE(segments.size(), 3u);
    const std::string& victim = segments[segments.size() - 3];
    // Groups start on 4 KiB boundaries, so this offset is in the first entry of a group.
    ASSERT_TRUE(cluster.storage(member).flip_bit("/data/wal/" + victim, 3 * 4096 + 200, 3));
    const pb::VerifyProgress report = verify_to_end(member, 7);
    ASSERT_EQ(report.corruptions_size(), 1);
    EXPECT_EQ(report.corruptions(0).file(), "wal/" + victim);
    EXPECT_GT(report.corruptions(0).first(), 0u);
    EXPECT_GE(report.corruptions(0).last(), report.corruptions(0).first());
    EXPECT_LT(report.corruptions(0).last(), report.upto());
    EXPECT_GT(report.entries(), report.entries_total() / 2);
    // Detecting the corruption also triggers a repair.
    run_until([&] { return cluster.node(member)->repair_counts().holes == 1; });
    EXPECT_FALSE(has_alarm(member, "corrupt wal/" + victim));
    EXPECT_EQ(verify_to_end(member, 8).corruptions_size(), 0);
}

TEST_F(SimVerify, RejectsConcurrentRunAndStartsOverAfterRestart) {
    pb::Request request;
    request.mutable_verify()->set_run(11);
    EXPECT_FALSE(rpc(2, request).verify_progress().done());
    request.mutable_verify()->set_run(12);
    EXPECT_EQ(static_cast<Errc>(rpc(2, request).error().code()), Errc::conflict);
    cluster.kill(2);
    run_for(milliseconds(500));
    cluster.start(2);
    run_for(seconds(2));
    EXPECT_EQ(verify_to_end(2, 11).corruptions_size(), 0) << "an interrupted run must start over";
}

}  // namespace
}  // namespace raftd::sim
