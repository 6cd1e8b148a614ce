// Tests when the durable end of the log is recorded. Without this test, a restored cluster could sync `boots` after
// every append until its log reaches the last change of its source's tokens.
#include "daemon/log/end_recorder.h"

#include "tests/unit/daemon/log_components.h"

namespace raftd::daemon {
namespace {

TEST(EndRecorder, OnlyTheTokensOfItsOwnClusterSkipTheDelay) {
    const ClusterId source{1, 1}, restored{2, 2};
    LogComponents parts;
    parts.dir.identity.cluster_id = restored;
    parts.dir.boots.durable_end = parts.rig.wal->durable_end();
    state::State replicated{{}, LogPoint{}, kFirstFeatureLevel};
    EndRecorder recorder(*parts.context, *parts.rig.wal, replicated);
    pb::Request change;
    change.mutable_change_tokens()->add_revoke("alice");

    apply(replicated, parts.log.add_gateway_request(change, source));
    recorder.end_turn();
    EXPECT_EQ(recorder.deadline(), parts.context->now + EndRecorder::kDelay);
    EXPECT_EQ(parts.dir.boots.durable_end->commit, Index{});

    apply(replicated, parts.log.add_gateway_request(change, restored));
    recorder.end_turn();
    EXPECT_EQ(parts.dir.boots.durable_end->commit, Index{2});
}

// Otherwise a crash in the second after a trim would report that trim again.
TEST(EndRecorder, EntryThatCausedAnEventSkipsTheDelay) {
    LogComponents parts;
    parts.dir.boots.durable_end = parts.rig.wal->durable_end();
    state::State replicated{{}, LogPoint{}, kFirstFeatureLevel};
    EndRecorder recorder(*parts.context, *parts.rig.wal, replicated);

    apply(replicated, parts.log.records(1));
    parts.context->last_reported = replicated.applied();
    recorder.end_turn();
    EXPECT_EQ(parts.dir.boots.durable_end->commit, Index{1});
}

}  // namespace
}  // namespace raftd::daemon
