// Tests that the core and the log buffer stay consistent when a snapshot arrives that the core no longer
// needs. If only the buffer were reset, the next write would not continue the log.
#include "tests/unit/daemon/log_components.h"

namespace raftd::daemon {
namespace {

/// The replica is the leader in term 2. Entry 1 is committed, and entries 2 and 3 are not durable yet.
struct ReplicaInstall : testing::Test {
    Replica replica = single_voter_replica(Term{1});
    Instant now{};

    void SetUp() override {
        raft::Output output;
        while (replica.core().commit() == Index{}) {
            now = now + milliseconds(20);
            replica.step(now, raft::ev::Tick{});
            replica.collect(output);
            if (output.proposal) propose_noop();
            if (output.write) replica.step(now, raft::ev::Durable{output.write->id});
        }
        propose_noop(), propose_noop();
        ASSERT_EQ(replica.core().term(), Term{2});
        ASSERT_EQ(replica.core().last(), Index{3});
    }
    void propose_noop() {
        EntryHeader draft = make_batch_header(0, {});
        draft.kind = EntryKind::noop;
        replica.propose(now, draft, {}, LogTime{1});
        replica.flush_proposals();
    }
    bool install(const LogPoint& at) { return replica.install(now, at, StateLog::configuration({1}), NodeId{1}); }
    void expect_kept(const LogPoint& at) {
        const LogPoint end = replica.buffer().end();
        EXPECT_FALSE(install(at));
        EXPECT_FALSE(replica.take_installed());
        EXPECT_EQ(replica.buffer().end(), end);
        EXPECT_EQ(replica.core().last(), end.index);
        EXPECT_EQ(replica.core().term_at(end.index), end.term);
    }
};

TEST_F(ReplicaInstall, KeepsLogThatContainsSnapshotEnd) {
    replica.step(now, raft::ev::Message{NodeId{2}, raft::msg::AppendAck{Term{3}, {}, 0, false}, {}});
    for (uint64_t index : {1u, 3u, 3u}) expect_kept(*replica.point_at(Index{index}));
    EXPECT_EQ(replica.core().commit(), Index{3});
}

// The member was elected during the download, and a later leader that it has not heard from committed entries
// of an earlier term.
TEST_F(ReplicaInstall, LeaderAlwaysKeepsItsLog) {
    for (uint64_t index : {2u, 3u, 4u}) expect_kept({Index{index}, Term{1}, 77, Lsn{1}, LogTime{1}});
}

TEST_F(ReplicaInstall, SnapshotOfLaterTermReplacesLogOfSameLength) {
    const LogPoint at{Index{3}, Term{3}, 77, Lsn{1}, LogTime{1}};
    EXPECT_TRUE(install(at));
    EXPECT_EQ(replica.take_installed(), at);
    EXPECT_EQ(replica.buffer().end(), at);
    EXPECT_EQ(replica.core().term_at(at.index), at.term);
}

// Otherwise entries would be verified against the chain hash of another index.
TEST_F(ReplicaInstall, ProvidedPointAppliesOnlyToItsIndex) {
    ASSERT_TRUE(install({Index{9}, Term{3}, 77, Lsn{1}, LogTime{1}}));
    const LogPoint from_disk{Index{5}, Term{2}, 55, Lsn{1}, LogTime{1}};
    replica.provide_point(from_disk);
    EXPECT_EQ(replica.point_at(Index{5}), from_disk);
    EXPECT_FALSE(replica.point_at(Index{4}));
}

// An entry that the members refuse would stay in the leader's log, and stop the cluster even after a restart.
using ReplicaProposalDeathTest = ReplicaInstall;

TEST_F(ReplicaProposalDeathTest, UndecodableConfigurationIsNeverAppended) {
    ClusterConfig config = StateLog::configuration({1});
    config.infos.at(NodeId{1}).peer = std::string(301, 'a');
    replica.config_history().set_proposed(config.infos);
    const auto propose = [&] {
        set_check_hook(nullptr);  // the simulator's hook throws
        replica.propose_membership(now, config.membership, LogTime{1});
    };
    EXPECT_DEATH(propose(), "check failed: config.has_value");
}

TEST_F(ReplicaProposalDeathTest, UnsupportedCommandIsNeverAppended) {
    pb::Command command;
    command.mutable_request()->mutable_take_snapshot();
    EXPECT_EQ(replica.propose_at(now, command, LogTime{1}).index, 4u);
    command.mutable_request()->mutable_status();
    const auto propose = [&] {
        set_check_hook(nullptr);
        replica.propose_at(now, command, LogTime{1});
    };
    EXPECT_DEATH(propose(), "check failed: state::is_supported");
}

}  // namespace
}  // namespace raftd::daemon
