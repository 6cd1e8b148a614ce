#include "sim/actors/commit_flood.h"

#include "sim/actors/control_client.h"

namespace raftd::sim {
namespace {

constexpr int kFloodCommitsMax = 2000;
constexpr size_t kFloodMetadataBytes = 4000;
/// In election timeouts. A shorter refusal may only last until an archive has replaced some segments.
constexpr int64_t kLastingRefusalTimeouts = 3, kStuckCommitTimeouts = 20;

/// Returns a commit that archiving cannot compress. It has no coordinator, so it takes space but changes no state.
pb::Request make_flood_commit(Random& random) {
    pb::Request request;
    request.mutable_commit_offsets()->set_name("kafka/flood");
    pb::CommitOffsets::Cursor& cursor = *request.mutable_commit_offsets()->add_cursors();
    cursor.set_lsn(1);
    for (size_t i = 0; i < kFloodMetadataBytes; ++i)
        cursor.mutable_metadata()->push_back(static_cast<char>(random.below(256)));
    return request;
}

}  // namespace

void commit_until_refused(Kernel& kernel, SimNetwork& network, const Cluster& cluster, uint32_t host) {
    Random random(kernel.random.next());
    ControlClient client(kernel, network, host);
    client.restart(cluster.committed_addresses());

    for (int count = 0; count < kFloodCommitsMax; ++count) {
        client.send(make_flood_commit(random));
        const Instant sent_at = kernel.now();
        while (!client.take_response()) {
            kernel.run_until(kernel.now() + milliseconds(5));
            const Duration waited = kernel.now() - sent_at;
            if (waited < cluster.election_timeout() * kLastingRefusalTimeouts) continue;
            const auto& cause = client.session().leader_call().last_error();
            if (cause && cause->reason == Reason::disk_full) return;
            if (waited > cluster.election_timeout() * kStuckCommitTimeouts)
                fail_run("a commit of offsets is neither accepted nor refused for lack of disk space");
        }
    }
    fail_run("{} commits of offsets were accepted although the disks are full", kFloodCommitsMax);
}

}  // namespace raftd::sim
