// Tests each member's part of erasure (P14): its deadline, its alarm, and that faults can neither lose a purge nor make
// a member request snapshots forever. These clusters have no plan; topic_retention_test.cpp erases single records.
// tests/e2e/storage/erasure_test.py searches the files of real members.
#include <gtest/gtest.h>

#include "tests/support/raw_client.h"
#include "tests/support/request_client.h"

namespace raftd::sim {
namespace {

constexpr Duration kCleanDelay = milliseconds(125), kEraseDelay = kCleanDelay * 72;

ClusterOptions erasing_options(uint64_t wal_keep_bytes, bool has_large_segments) {
    ClusterOptions options = small_archives();
    options.wal_keep_bytes = wal_keep_bytes;
    options.clean_delay = kCleanDelay;
    if (has_large_segments) options.segment_bytes = 1u << 20;
    return options;
}

struct SimEraser : SimFixture, testing::Test {
    explicit SimEraser(uint64_t wal_keep_bytes = 64u << 20, bool has_large_segments = false)
        : SimFixture(7, erasing_options(wal_keep_bytes, has_large_segments)) {}

    void SetUp() override {
        start_all();
        start_writer({.appends_per_second = 100, .reads_per_second = 0, .follow = false});
        requester = std::make_unique<RequestClient>(*this, 160);
        write_secret();
    }
    /// Chooses an entry as the secret, and runs until it is archived on all members.
    void write_secret() {
        run_until([&, before = writer->acked()] { return writer->acked() > before + 5; });
        secret_index = state(leader()).applied();
        secret = as_text(cluster.node(leader())->log_entry(secret_index).view());
        run_until_all([&](uint32_t member) { return snapshot_end(member) >= secret_index; });
        for (uint32_t member : cluster.machines()) ASSERT_TRUE(has_secret(member));
    }
    void send(const pb::Request& request) {
        requester->send(request);
        std::optional<client::LeaderResponse> response;
        run_until([&] {
            if (!response) response = requester->take_response();
            return response.has_value();
        });
        ASSERT_FALSE(response->error) << response->error->message;
    }
    /// Trims the complete archives, which makes the secret due for erasure.
    void trim() {
        pb::Request request;
        request.mutable_trim()->set_before(raw(state(leader()).archives().marks().back().lsn_first));
        send(request);
        due = state(leader()).cleaning().erasure().last_death;
    }
    void trim_and_erase() {
        trim();
        pb::Request request;
        request.mutable_erase();
        send(request);
    }
    void stop_appending() {
        writer->set_appending(false);
        run_until([&] { return writer->outstanding() == 0; });
    }
    void run_until_all(const std::function<bool(uint32_t)>& is_done, Duration timeout = seconds(90)) {
        run_until([&] { return std::ranges::all_of(cluster.machines(), is_done); }, timeout);
    }
    /// Returns true if the member reports that it has erased the secret, and checks that this is true.
    bool is_erased(uint32_t member) {
        if (!cluster.is_serving(member) || cluster.node(member)->erased_index() < due) return false;
        EXPECT_FALSE(has_secret(member)) << "n" << member;
        return true;
    }
    void expect_erased(Duration timeout) {
        run_until_all([&](uint32_t member) { return is_erased(member); }, timeout);
    }
    /// Returns true if a power loss could leave the secret in a file, or leave an archive that begins before it.
    bool has_secret(uint32_t member) {
        const SimStorage& storage = cluster.storage(member);
        return std::ranges::any_of(storage.durable_paths(), [&](const std::string& path) {
            return (path.ends_with(".zst") && std::stoull(path.substr(path.rfind('/') + 1)) <= raw(secret_index)) ||
                   as_text(storage.durable_bytes(path)).find(secret) != std::string_view::npos;
        });
    }
    bool is_overdue(uint32_t member) {
        return cluster.node(member)->dump().find("alarm=erasure_overdue") != std::string::npos;
    }
    Index snapshot_end(uint32_t member) {
        const snapshot::SnapshotManifest* manifest = cluster.node(member)->snapshot();
        return manifest != nullptr ? manifest->at.index : Index{};
    }
    void restart(uint32_t member) {
        cluster.cut_power(member, CrashPolicy::sample(kernel.random));
        cluster.start(member);
        run_until([&] { return cluster.is_serving(member); });
    }
    void plant_secret(uint32_t member, const std::string& path) {
        SimWorld world(cluster.storage(member));
        ASSERT_EQ(io::write_file_atomically(world.machine().files(), parent_of(path), path.substr(path.rfind('/') + 1),
                                            as_bytes(secret))
                      .error,
                  0);
    }

    std::unique_ptr<RequestClient> requester;
    std::string secret;
    Index secret_index{}, due{};
};

TEST_F(SimEraser, IdleClusterMeetsDeadlineAndRemembersIt) {
    stop_appending();
    trim();
    run_for(kEraseDelay + seconds(3));  // the purge has begun, but the log may still move on by itself
    for (uint32_t member : cluster.machines()) EXPECT_TRUE(has_secret(member) && !is_overdue(member));
    expect_erased(kEraseDelay - seconds(3));

    const Index snapshot = snapshot_end(1);
    const std::vector<std::string> paths = cluster.storage(1).paths();
    for (uint32_t member : cluster.machines()) restart(member);
    EXPECT_TRUE(is_erased(1));
    run_for(kEraseDelay * 3);
    EXPECT_EQ(snapshot_end(1), snapshot);
    for (const std::string& path : paths) EXPECT_TRUE(!path.ends_with(".wal") || cluster.storage(1).exists(path));
    EXPECT_FALSE(is_overdue(1));
}

struct SimEraserWithLogTimeAhead : SimEraser {
    void SetUp() override {
        SimEraser::SetUp();
        stop_appending();
        for (uint32_t member : cluster.machines()) cluster.clock(member).set_wall_offset(kernel.now(), -3'600'000);
        run_for(kEraseDelay * 3);
    }
};

TEST_F(SimEraserWithLogTimeAhead, MeetsDeadlineWithoutAlarm) {
    trim();
    run_for(seconds(2));
    for (uint32_t member : cluster.machines()) EXPECT_TRUE(has_secret(member) && !is_overdue(member));
    expect_erased(kEraseDelay * 2 - seconds(2));
}

TEST_F(SimEraserWithLogTimeAhead, RestartsDoNotPostponeErasure) {
    trim();
    for (int i = 0; i < 3; ++i) {
        run_for(kEraseDelay / 2);
        for (uint32_t member : cluster.machines()) restart(member);
    }
    expect_erased(kEraseDelay - seconds(1));
}

struct SimBusyEraser : SimEraser {
    SimBusyEraser() : SimEraser(128u << 10) {}
};

TEST_F(SimBusyEraser, LogMovesOnBeforeAnythingIsForced) {
    trim();
    expect_erased(kEraseDelay + seconds(3));
}

TEST_F(SimEraser, RequestIsServedAtOnceUnderLoad) {
    trim_and_erase();
    expect_erased(seconds(2));
    expect_states_equal();
}

/// No segment fills up, so only the eraser causes a roll.
struct SimEraserLargeSegments : SimEraser {
    SimEraserLargeSegments() : SimEraser(64u << 20, true) {}
};

// The member's roll comes after a new leader's entry, which is no reason to end an archive by itself.
TEST_F(SimEraserLargeSegments, LateMemberGetsOneBoundary) {
    stop_appending();
    const uint32_t late = follower(), old_leader = leader(), other = 6 - late - old_leader;
    cluster.storage(late).fault_hook = [](uint64_t, const DiskCall& call) {
        return DiskFault{call.op == DiskOp::list ? EIO : 0};
    };
    trim_and_erase();
    run_until([&] { return is_erased(old_leader) && is_erased(other); });
    const size_t marks = state(other).archives().marks().size();
    restart(old_leader);
    run_until([&] { return state(late).archives().open().entries != 0; });
    const Index applied = state(late).applied();
    cluster.storage(late).fault_hook = nullptr;
    expect_erased(seconds(10));
    run_for(seconds(5));
    EXPECT_EQ(state(other).archives().marks().size(), marks + 1);
    EXPECT_EQ(state(other).applied(), applied + 1);  // ineffective requests would also fill the archive eventually
}

// After a week of hourly backups, the rate limit on boundaries exceeds the timeout of `raftctl trim --erase`.
TEST_F(SimEraser, ForcedBoundaryIsNotRateLimited) {
    stop_appending();
    pb::Request change, take, erase;
    change.mutable_change_retention()->set_records(1'000'000);
    take.mutable_take_snapshot();
    erase.mutable_erase();
    RawClient snapshots(kernel, network, 161);
    snapshots.connect_to("n" + std::to_string(leader()));
    for (int i = 0; i < 80; ++i) {
        send(change);
        snapshots.send_request(take);
        run_for(milliseconds(100 * std::max(i - 25, 1)));
    }
    const state::ArchiveBounds& archives = state(leader()).archives();
    ASSERT_GT(archives.next_boundary_ms(), archives.marks().back().timestamp_ms + 4000);
    const uint32_t late = follower();
    cluster.storage(late).fault_hook = [](uint64_t, const DiskCall& call) {
        return DiskFault{call.op == DiskOp::list ? EIO : 0};
    };
    send(erase);
    const Index requested = state(leader()).cleaning().erasure().erase_requested;
    run_until([&] { return snapshot_end(late) > requested; });
    send(change);
    run_until([&, changed = state(leader()).applied()] { return state(late).applied() >= changed; });
    cluster.storage(late).fault_hook = nullptr;
    run_until([&] { return cluster.node(late)->erased_index() >= requested; }, seconds(3));
}

// A member that starts with a long backlog of archives takes its next snapshot only when another archive ends.
TEST_F(SimEraser, MemberThatMissedItsSnapshotAsksForAnother) {
    const uint32_t late = follower();
    cluster.storage(late).fault_hook = [](uint64_t, const DiskCall& call) {
        return DiskFault{call.op == DiskOp::write && call.path.ends_with("/archive.tmp") ? EIO : 0};
    };
    trim();
    run_until([&] { return state(late).archives().marks().size() > 10; });
    stop_appending();
    pb::Request request;
    request.mutable_erase();
    send(request);
    run_until([&] { return is_erased(leader()); });
    request.mutable_change_retention()->set_records(1'000'000);
    send(request);
    run_until([&] { return state(late).archives().open().changes != 0; });
    cluster.stop(late);
    run_until([&] { return !cluster.is_up(late); });
    cluster.storage(late).fault_hook = nullptr;
    cluster.start(late);
    run_until([&] { return cluster.is_serving(late); });
    ASSERT_NE(state(late).archives().open().changes, 0u);  // the state was not rebuilt
    expect_erased(seconds(10));
}

TEST_F(SimBusyEraser, MemberThatInstallsASnapshotConverges) {
    const uint32_t late = follower();
    cluster.kill(late);
    trim_and_erase();
    run_until([&] { return is_erased(leader()) && is_erased(6 - late - leader()); });
    stop_appending();
    cluster.start(late);
    expect_erased(seconds(5));
    EXPECT_FALSE(is_overdue(late));
}

TEST_F(SimEraser, PowerLossDoesNotLoseARound) {
    for (uint64_t calls = 0; calls < 150 && !HasFailure(); calls += 10) {
        SCOPED_TRACE("power loss after call " + std::to_string(calls));
        trim_and_erase();
        const uint32_t victim = follower();
        const uint64_t crash_at = cluster.storage(victim).call_count() + calls;
        run_until([&] { return cluster.storage(victim).call_count() >= crash_at || is_erased(victim); });
        restart(victim);
        expect_erased(seconds(5));
        write_secret();
    }
}

TEST_F(SimEraser, RemovesAbandonedFiles) {
    stop_appending();
    const std::string archive = "/data/snapshot/2-3-" + std::string(32, 'a');
    for (const std::string& path :
         {archive + ".zst", archive + ".zst.0123456789abcdef.part", std::string("/data/snapshot/kept.tmp"),
          wal::segment_path("/data/wal", 1) + ".repair"})
        plant_secret(1, path);
    trim_and_erase();
    expect_erased(seconds(2));
}

// The member must not ask for a snapshot after each restart either.
TEST_F(SimEraser, FailedRemovalRaisesAlarmAndIsRetried) {
    stop_appending();
    const uint32_t stuck = follower();
    const auto fail_removal = [](uint64_t, const DiskCall& call) {
        return DiskFault{call.op == DiskOp::remove && call.path.ends_with(".zst") ? EIO : 0};
    };
    cluster.storage(stuck).fault_hook = fail_removal;
    trim_and_erase();
    run_until([&] { return is_erased(leader()); });
    const Index snapshot = snapshot_end(leader());
    for (int i = 0; i < 3; ++i) {
        cluster.kill(stuck);
        cluster.storage(stuck).fault_hook = fail_removal;
        cluster.start(stuck);
        run_for(seconds(1));
    }
    EXPECT_FALSE(is_erased(stuck) || is_overdue(stuck));
    run_for(kEraseDelay * 2);
    EXPECT_TRUE(is_overdue(stuck));
    EXPECT_FALSE(is_overdue(leader()));
    EXPECT_EQ(snapshot_end(leader()), snapshot);
    cluster.storage(stuck).fault_hook = nullptr;
    expect_erased(seconds(10));
    EXPECT_FALSE(is_overdue(stuck));
}

TEST_F(SimEraser, WaitsForABackup) {
    stop_appending();
    RawClient backup(kernel, network, 161);
    backup.connect_to("n1");
    pb::Request request;
    request.mutable_begin_backup();
    backup.send_request(request);
    run_for(milliseconds(500));
    trim_and_erase();
    run_until([&] { return is_erased(2) && is_erased(3); });
    run_for(seconds(2));
    EXPECT_TRUE(has_secret(1) && !is_erased(1));
    expect_erased(seconds(90));  // the backup times out
}

TEST_F(SimEraser, AlarmIsRaisedWithoutQuorum) {
    stop_appending();
    trim();
    run_until_all([&](uint32_t member) { return state(member).applied() >= due; });
    for (uint32_t member : cluster.machines()) isolate(member, true);
    run_for(kEraseDelay * 2 - seconds(1));
    for (uint32_t member : cluster.machines()) EXPECT_FALSE(is_overdue(member));
    run_for(seconds(2));
    for (uint32_t member : cluster.machines()) EXPECT_TRUE(is_overdue(member) && has_secret(member));
    for (uint32_t member : cluster.machines()) isolate(member, false);
    expect_erased(seconds(10));
    for (uint32_t member : cluster.machines()) EXPECT_FALSE(is_overdue(member));
}

}  // namespace
}  // namespace raftd::sim
