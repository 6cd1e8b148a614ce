// Tests trims, cursors, retention policies and checkpoints while members crash. The state must be identical
// on all members and consistent with the responses.
#include <gtest/gtest.h>

#include <cstring>
#include <map>

#include "tests/support/raw_client.h"
#include "tests/support/request_client.h"

namespace raftd::sim {
namespace {

struct RetentionTest : SimFixture, testing::Test {
    explicit RetentionTest(const ClusterOptions& options = {}) : SimFixture(51, options) {}

    void SetUp() override {
        start_all();
        ClientLoad load;
        load.appends_per_second = 100;
        load.reads_per_second = 0;
        load.follow = false;
        start_writer(load);
        requester = std::make_unique<RequestClient>(*this, 160);
        run_until([&] { return writer->acked() > 50; });
    }

    client::LeaderResponse rpc(const pb::Request& request) {
        requester->send(request);
        std::optional<client::LeaderResponse> response;
        run_until([&] {
            if (!response) response = requester->take_response();
            return response.has_value();
        });
        return response.value_or(client::LeaderResponse{});
    }
    /// Kills one member or cuts its power, and restarts the member before returning.
    void crash_random_member() {
        auto victim = static_cast<uint32_t>(1 + kernel.random.below(cluster.count()));
        if (kernel.random.below(2) == 0)
            cluster.kill(victim);
        else
            cluster.cut_power(victim, CrashPolicy::sample(kernel.random));
        run_for(milliseconds(static_cast<int64_t>(100 + kernel.random.below(1500))));
        cluster.start(victim);
    }
    void expect_all_equal() {
        expect_states_equal();
        for (uint32_t i = 1; i <= cluster.count(); ++i) EXPECT_EQ(state(i).gapless_index(), state(1).gapless_index());
    }

    std::unique_ptr<RequestClient> requester;
};

struct FullDiskTest : RetentionTest {
    FullDiskTest() : RetentionTest(small_archives()) {}
};
struct InstallTest : RetentionTest {
    InstallTest() : RetentionTest(no_log_kept()) {}
};

pb::Request trim_request(uint64_t before) {
    pb::Request request;
    request.mutable_trim()->set_before(before);
    return request;
}

pb::Request cursor_request(pb::CursorChange::Op op, const std::string& name, uint64_t lsn, bool hold = false) {
    pb::Request request;
    pb::CursorChange& change = *request.mutable_change_cursor();
    change.set_op(op);
    change.set_name(name);
    change.set_lsn(lsn);
    change.set_hold(hold);
    return request;
}

// Under any leader, a trim is never undone and never passes an acknowledged hold.
TEST_F(RetentionTest, IsConsistentOnAllMembersAcrossCrashes) {
    Random random(9);
    std::map<std::string, uint64_t> held;  // acknowledged holds, by cursor name
    uint64_t first = 1, trims = 0, held_trims = 0, crashes = 0;
    for (int round = 0; round < 150; ++round) {
        if (random.below(6) == 0) crash_random_member(), ++crashes;
        pb::Request query;
        query.mutable_retention();
        auto current = rpc(query).retention;
        ASSERT_TRUE(current);
        ASSERT_GE(current->first_lsn(), first);
        first = current->first_lsn();
        const uint64_t random_lsn = first + random.below(current->last_lsn() + 2 - first);
        const std::string name(1, static_cast<char>('a' + random.below(3)));
        switch (random.below(5)) {
            case 0:
                held.erase(name);  // the hold is unknown until the response arrives
                if (!rpc(cursor_request(pb::CursorChange::SET, name, random_lsn, true)).error) held[name] = random_lsn;
                break;
            case 1:
                held.erase(name);
                rpc(cursor_request(pb::CursorChange::REMOVE, name, 0));
                break;
            case 2: {
                auto response = rpc(cursor_request(pb::CursorChange::ADVANCE, name, random_lsn));
                if (!response.error && held.contains(name)) held[name] = std::max(held[name], random_lsn);
                break;
            }
            case 3: {
                pb::Request change;
                change.mutable_change_retention()->set_records(random.below(3) * 40);
                EXPECT_FALSE(rpc(change).error);
                break;
            }
            default: {
                auto response = rpc(trim_request(random_lsn));
                ASSERT_FALSE(response.error) << response.error->message;
                trims += response.retention->first_lsn() > first;
                held_trims += response.retention->held_at() != 0;
                first = response.retention->first_lsn();
            }
        }
        for (const auto& [cursor, lsn] : held) ASSERT_LE(first, lsn) << cursor;
    }
    expect_all_equal();
    EXPECT_GT(trims, 5u);
    EXPECT_GT(held_trims, 3u);
    EXPECT_GT(crashes, 10u);
    EXPECT_GT(raw(state(1).trim_point()), 1u);
}

// A trim frees disk space, so it must not wait for a snapshot that lacks space. The failed snapshot must also
// remove its temporary file.
TEST_F(FullDiskTest, TrimFreesArchivesWhileSnapshotsFail) {
    const uint32_t member = leader();
    auto archives = [&] {
        const auto* snapshot = cluster.node(member)->snapshot();
        return snapshot == nullptr ? 0 : snapshot->archives.size();
    };
    run_until([&] { return archives() > 5; }, seconds(20));
    cluster.storage(member).fault_hook = [](uint64_t, const DiskCall& call) {
        const bool writes =
            call.op == DiskOp::write && call.path.find("/snapshot/archive.tmp") != std::string_view::npos;
        return DiskFault{writes ? ENOSPC : 0, false};
    };
    run_until([&] { return cluster.node(member)->dump().find("alarm=snapshot") != std::string::npos; }, seconds(20));
    int error = 0;
    for (const std::string& name : cluster.storage(member).list("/data/snapshot", error))
        EXPECT_NE(name, "archive.tmp");
    ASSERT_FALSE(rpc(trim_request(raw(state(member).point().lsn_next) - 1)).error);
    run_until([&] { return archives() <= 2; }, seconds(5));
    cluster.storage(member).fault_hook = nullptr;
    run_for(seconds(3));
    expect_all_equal();
}

// The others trim past the end of a stopped member's log. The snapshot that the member installs does not list
// its old archives, so only the installation can remove them.
TEST_F(InstallTest, InstallationRemovesOldArchives) {
    const uint32_t member = follower();
    const auto archives = [&](uint32_t node_id) {
        const auto* snapshot = cluster.node(node_id)->snapshot();
        return snapshot == nullptr ? std::vector<snapshot::ArchiveInfo>() : snapshot->archives;
    };
    run_until([&] { return archives(member).size() > 5; });
    const Index last = cluster.node(member)->core().last();
    cluster.kill(member);
    run_for(seconds(10));
    ASSERT_FALSE(rpc(trim_request(raw(state(leader()).point().lsn_next) - 1)).error);
    run_until([&] { return archives(leader()).front().before.index > last; });
    cluster.start(member);
    run_until([&] { return archives(member).front().before.index > last; });
    // The removal must happen even if the installer cannot list the directory when it cleans up.
    int failed_lists = 0;
    cluster.storage(member).fault_hook = [&failed_lists](uint64_t, const DiskCall& call) {
        const bool fails = call.op == DiskOp::list && call.path.ends_with("/snapshot");
        failed_lists += fails;
        return DiskFault{fails ? EIO : 0};
    };
    run_for(seconds(2));
    cluster.storage(member).fault_hook = nullptr;
    EXPECT_GT(failed_lists, 0);
    EXPECT_EQ(coverage[CoveragePoint::snapshot_installed], 1u);
    int error = 0;
    for (const std::string& name : cluster.storage(member).list("/data/snapshot", error))
        if (snapshot::is_archive_name(name)) {
            EXPECT_NE(snapshot::find_archive(archives(member), name), nullptr) << name;
        }
    expect_all_equal();
}

/// Clients fill about four archives per second, but a follower outside the majority writes only about one.
struct ArchiveBacklogTest : RetentionTest {
    static ClusterOptions options() {
        ClusterOptions options = small_archives();
        options.wal_keep_bytes = 2u << 20;  // avoids a snapshot installation after a restart
        options.state.archive = {.bytes = 1u << 20, .entries = 25};
        return options;
    }
    ArchiveBacklogTest() : RetentionTest(options()) {}

    void SetUp() override {
        RetentionTest::SetUp();
        slow = follower();
        run_until([&] { return cluster.node(slow)->snapshot() != nullptr; });
    }
    void keep_records(uint64_t records) {
        pb::Request change;
        change.mutable_change_retention()->set_records(records);
        ASSERT_FALSE(rpc(change).error);
    }
    const snapshot::SnapshotManifest& active_snapshot() const { return *cluster.node(slow)->snapshot(); }
    int64_t state_file_count() {
        int error = 0;
        return std::ranges::count_if(cluster.storage(slow).list("/data/snapshot", error), snapshot::is_state_file_name);
    }
    /// Runs until a new snapshot is active. Returns the number of entries by which the snapshot advanced.
    uint64_t wait_for_next_snapshot() {
        const Index before = active_snapshot().at.index;
        run_until([&] { return active_snapshot().at.index > before; });
        return active_snapshot().at.index - before;
    }
    /// Verifies that the slow member has caught up and has no leftover files.
    void expect_caught_up() {
        cluster.disk(slow).archive_delay = {};
        expect_all_equal();
        run_for(seconds(3));
        EXPECT_EQ(active_snapshot().state, cluster.node(leader())->snapshot()->state);
        cluster.checker().check_archives(slow, active_snapshot().archives);
        EXPECT_LE(active_snapshot().log_start().index + 1, state(slow).gapless_index());
        SimFiles files(cluster.storage(slow));
        const auto current = snapshot::read_current(files, "/data/snapshot");
        EXPECT_EQ(snapshot::find_leftovers(files, "/data/snapshot", current.value()).value(),
                  std::vector<std::string>());
    }

    uint32_t slow = 0;
};

// Each snapshot allows segments to be removed.
TEST_F(ArchiveBacklogTest, TakesSnapshotAtEachArchiveBoundary) {
    cluster.disk(slow).archive_delay = milliseconds(400);
    run_until([&] { return state(slow).applied() > active_snapshot().at.index + 7 * 25; });
    for (int i = 0; i < 6; ++i) ASSERT_EQ(wait_for_next_snapshot(), 25u) << i;
    run_for(seconds(20));
    EXPECT_LE(state_file_count(), 1 + 1 + 8 + 4);  // active, in progress, queued, obsolete
    expect_caught_up();
}

// No archive ends while the disk is full, so no later event would remove the queued state files.
TEST_F(ArchiveBacklogTest, RemovesQueuedStateFilesWhenSnapshotFails) {
    cluster.disk(slow).archive_delay = milliseconds(400);
    run_until([&] { return state_file_count() >= 10; });
    writer->set_appending(false);
    run_for(milliseconds(100));
    cluster.storage(slow).fault_hook = [](uint64_t, const DiskCall& call) {
        return DiskFault{call.op == DiskOp::write && call.path.ends_with("archive.tmp") ? ENOSPC : 0};
    };
    run_for(seconds(3));
    EXPECT_EQ(state_file_count(), 3);  // active, in progress, newest
    cluster.storage(slow).fault_hook = nullptr;
    run_for(seconds(5));
    expect_caught_up();
}

// P7: with a retention policy, the log stays bounded even if the member never keeps up and is killed
// repeatedly.
TEST_F(ArchiveBacklogTest, SkipsArchivesThatAreAlreadyTrimmed) {
    keep_records(50);
    cluster.disk(slow).archive_delay = milliseconds(400);
    uint64_t max_lag = 0;
    for (int poll = 0; poll < 200; ++poll) {
        run_for(milliseconds(100));
        max_lag = std::max(max_lag, state(slow).applied() - active_snapshot().at.index);
    }
    EXPECT_LT(max_lag, 400u);  // retained entries + 1 s until the trim + the duration of two snapshots
    uint64_t created = 0;
    cluster.auto_restart = false;
    for (int round = 0; round < 12; ++round) {
        cluster.storage(slow).fault_hook = [&created](uint64_t, const DiskCall& call) {
            created += call.op == DiskOp::rename && call.path.find("archive.tmp") != std::string_view::npos;
            return DiskFault{};
        };
        for (int poll = 0; poll < 40 + round; ++poll) {
            run_for(milliseconds(100));
            ASSERT_LT(state(slow).applied(), active_snapshot().at.index + 800) << round;
            cluster.checker().check_archives(slow, active_snapshot().archives);
        }
        cluster.kill(slow);
        cluster.start(slow);
    }
    cluster.storage(slow).fault_hook = nullptr;
    EXPECT_EQ(coverage[CoveragePoint::snapshot_installed], 0u);
    EXPECT_GT(created, 0u);
    EXPECT_LT(created, raw(state(slow).applied()) / 25 / 2);
    expect_caught_up();
}

// A state that was saved before a trim still refers to the archives on both sides of the skipped range.
TEST_F(ArchiveBacklogTest, ManifestHasNoGapAfterALaterTrim) {
    cluster.disk(slow).archive_delay = milliseconds(400);
    run_until([&] { return state(slow).applied() > active_snapshot().at.index + 7 * 25; });
    writer->set_appending(false);
    run_for(milliseconds(100));
    ASSERT_FALSE(rpc(trim_request(raw(state(leader()).point().lsn_next) - 1)).error);
    for (uint64_t advance = 25; advance == 25;) {  // until archives have been skipped
        ASSERT_NO_FATAL_FAILURE(advance = wait_for_next_snapshot());
        const std::vector<snapshot::ArchiveInfo>& archives = active_snapshot().archives;
        for (size_t i = 1; i < archives.size(); ++i) ASSERT_EQ(archives[i].first(), archives[i - 1].last() + 1);
    }
    expect_caught_up();
}

// A backup needs every archive that its state refers to.
TEST_F(ArchiveBacklogTest, RequestedSnapshotHasAllArchives) {
    keep_records(200);
    cluster.disk(slow).archive_delay = milliseconds(400);
    run_for(seconds(10));
    RawClient raw_client(kernel, network, 150);
    raw_client.connect_to(Cluster::name_of(leader()));
    const auto request_snapshot = [&] {
        pb::Request request;
        request.mutable_take_snapshot();
        const uint32_t stream = raw_client.send_request(request);
        run_until([&] { return raw_client.responses.control.contains(stream); });
        return Index{raw_client.responses.control.at(stream).snapshot_started().index()};
    };
    const Index requested = request_snapshot();
    run_for(seconds(1));
    ASSERT_GT(request_snapshot(), requested);  // a second request, after another trim
    ASSERT_LT(active_snapshot().at.index, requested);
    while (active_snapshot().at.index < requested) ASSERT_NO_FATAL_FAILURE(wait_for_next_snapshot());
    EXPECT_LT(active_snapshot().log_start().index + 1, state(slow).gapless_index())
        << "expected a trim in the meantime";
    EXPECT_FALSE(active_snapshot().is_pruned);
    expect_caught_up();
}

// Chunks are resent when their responses are lost, interleaved with appends and leader changes.
TEST_F(RetentionTest, CheckpointUploadSurvivesCrashes) {
    Random random(17);
    std::vector<std::byte> content(40'000);
    for (std::byte& byte : content) byte = static_cast<std::byte>(random.next());
    pb::Request request;
    pb::CheckpointChunk& part = *request.mutable_put_checkpoint();
    part.set_name("app");
    part.set_upto(20);
    part.set_size(content.size());
    part.set_sha256(std::string(32, 'x'));
    uint64_t id = 0;
    for (uint64_t at = 0; at < content.size();) {
        if (random.below(4) == 0) crash_random_member();
        const uint64_t bytes = std::min<uint64_t>(1000 + random.below(3000), content.size() - at);
        part.set_offset(at);
        part.set_data(std::string(as_text(ByteView(content).subspan(at, bytes))));
        auto response = rpc(request);
        ASSERT_FALSE(response.error) << response.error->message;
        at += bytes;
        ASSERT_EQ(response.retention->checkpoints_size(), 1);
        ASSERT_EQ(response.retention->checkpoints(0).received(), at);
        id = response.retention->checkpoints(0).id();
    }
    ASSERT_FALSE(rpc(trim_request(21)).error);
    crash_random_member();

    std::vector<std::byte> read_back;
    requester->open_tail({.commands_from = Index{id}});
    run_until([&] {
        for (const auto& body : std::exchange(requester->bodies, {})) {
            pb::Command command;
            EXPECT_TRUE(command.ParseFromArray(body.data(), static_cast<int>(body.size())));
            const pb::CheckpointChunk& stored = command.request().put_checkpoint();
            const ByteView data = as_bytes(stored.data());
            if (stored.offset() == read_back.size()) read_back.insert(read_back.end(), data.begin(), data.end());
        }
        return read_back.size() >= content.size() || requester->has_tail_failed();
    });
    EXPECT_EQ(read_back, content);
    expect_all_equal();
    ASSERT_NE(state(1).retention().checkpoints().latest(), nullptr);
    EXPECT_EQ(state(1).retention().checkpoints().latest()->upto, Lsn{20});
}

}  // namespace
}  // namespace raftd::sim
