// Tests that logs, archives, manifests and the replicated state work when indexes, LSNs and terms cross 2^63.
#include <gtest/gtest.h>
#include <stdlib.h>

#include <filesystem>

#include "backup/backup_reader.h"
#include "base/uuid.h"
#include "io/asio/loop.h"
#include "snapshot/archive_reader.h"
#include "state/state.h"
#include "tests/support/archive_log.h"
#include "tests/support/memory_store.h"
#include "tests/support/state_log.h"
#include "wal/offline.h"
#include "wal/wal.h"

namespace raftd {
namespace {

constexpr uint64_t kTwoTo63 = 1ull << 63;
/// A point just below 2^63, so that a few hundred entries cross the boundary.
const LogPoint kNearBoundary{Index{kTwoTo63 - 300}, Term{kTwoTo63 - 5}, 77, Lsn{kTwoTo63 - 200},
                             LogTime{1'700'000'000'000}};

struct BoundaryLogSink final : LogSink {
    bool is_enabled(LogLevel) const override { return false; }
    void write(LogLevel, std::string_view) override {}
};

struct Int64BoundaryTest : testing::Test {
    std::string dir = testing::TempDir() + "raftd-half-XXXXXX";
    BoundaryLogSink log_sink;
    std::unique_ptr<io::asio::Loop> loop;

    Int64BoundaryTest() {
        EXPECT_NE(::mkdtemp(dir.data()), nullptr);
        loop = std::make_unique<io::asio::Loop>(io::asio::LoopOptions{}, log_sink);
    }
    ~Int64BoundaryTest() override {
        loop.reset();
        std::filesystem::remove_all(dir);
    }
    io::Files& files() { return loop->world().files; }
    wal::Options log_options(const LogPoint& base = {}) const {
        wal::Options options;
        options.dir = dir + "/wal";
        options.cluster_id = {1, 2};
        options.incarnation = {3, 4};
        options.base = base;
        options.segment_bytes = options.first_segment_bytes = 1u << 20;
        return options;
    }
};

ArchiveLog make_boundary_log(const LogPoint& before, uint64_t entries, uint64_t bytes_each) {
    ArchiveLog log(before);
    Random random(9);
    log.add_random(random, entries, bytes_each);
    return log;
}

TEST_F(Int64BoundaryTest, LogCrossesBoundary) {
    const ArchiveLog log = make_boundary_log(kNearBoundary, 1000, 300);
    ASSERT_GT(raw(log.end.index), kTwoTo63);
    ASSERT_GT(raw(log.end.lsn_next), kTwoTo63);
    ASSERT_GT(raw(log.end.term), kTwoTo63);
    wal::Options options = log_options(kNearBoundary);
    options.segment_bytes = 64u << 10;
    wal::OfflineWriter writer(files(), options, {log.end.term, NodeId{kTwoTo63 + 1}});
    for (size_t at = 0; at < log.end_offsets.size(); ++at) {
        const uint64_t from = at == 0 ? 0 : log.end_offsets[at - 1];
        auto added = writer.append(log.view().subspan(from, log.end_offsets[at] - from));
        ASSERT_TRUE(added) << added.error().message;
    }
    ASSERT_TRUE(writer.finish());
    auto recovered = wal::open(loop->world(), options);
    ASSERT_TRUE(recovered) << recovered.error().message;
    EXPECT_EQ(recovered->last, log.end);
    EXPECT_EQ(recovered->hard_state, (HardState{log.end.term, NodeId{kTwoTo63 + 1}}));
    EXPECT_GT(recovered->stats.segments, 3u);
    using By = wal::ReadRequest::By;
    for (size_t at = 1; at < log.points.size(); at += 7) {
        const LogPoint& before = log.points[at - 1];
        for (const auto& [by, value] :
             {std::pair{By::index, raw(before.index) + 1}, std::pair{By::lsn, raw(before.lsn_next)}}) {
            const wal::ReadResult result = recovered->wal->read_blocking({by, value, 1, Index{UINT64_MAX}});
            if (by == By::lsn && before.lsn_next == log.end.lsn_next) continue;
            ASSERT_EQ(result.code, wal::ReadCode::ok) << result.message;
            EXPECT_GE(result.first, before.index + 1);
            const uint64_t position = raw(result.first) - raw(log.before.index) - 1;
            EXPECT_EQ(as_text(result.entries.view()),
                      as_text(log.view().subspan(log.end_offsets[position - 1],
                                                 log.end_offsets[position] - log.end_offsets[position - 1])));
        }
    }
}

TEST_F(Int64BoundaryTest, ArchiveAndManifestCrossBoundary) {
    const ArchiveLog log = make_boundary_log(kNearBoundary, 1000, 300);
    snapshot::ArchiveWriter writer(dir, log.before, 1);
    ASSERT_TRUE(writer.add(files(), log.view()));
    auto info = writer.finish(files());
    ASSERT_TRUE(info) << info.error().message;
    EXPECT_TRUE(snapshot::is_archive_name(info->name())) << info->name();
    auto reader = snapshot::ArchiveReader::open(files(), dir + "/" + info->name());
    ASSERT_TRUE(reader) << reader.error().message;
    std::vector<std::byte> buffer(64u << 10);
    for (size_t at = 1; at < log.points.size(); at += 13) {
        auto result = reader->read({snapshot::ArchiveReadRequest::By::index, raw(log.points[at].index)}, buffer);
        ASSERT_TRUE(result) << result.error().message;
        EXPECT_EQ(result->first, log.points[at].index);
        EXPECT_EQ(result->before, log.points[at - 1]);
    }
    snapshot::SnapshotManifest manifest;
    manifest.cluster_id = {1, 2};
    manifest.cluster_name = "large";
    manifest.genesis_name = "manifest-0.json";
    manifest.archives = {*info};
    manifest.archive_count = 1;
    manifest.at = info->end;
    snapshot::SnapshotConfig config;
    config.index = kNearBoundary.index;
    config.membership.current = {{NodeId{kTwoTo63 + 1}, false, false, 0}};
    config.infos = {{NodeId{kTwoTo63 + 1}, "n1", "h:1", "h:2", {3, 4}, false, 0}};
    manifest.configs = {config};
    manifest.used_ids = {NodeId{kTwoTo63 + 1}};
    manifest.state = {snapshot::state_file_name(manifest.at.index), 123, {}};
    auto parsed = snapshot::parse_snapshot_manifest(snapshot::encode_snapshot_manifest(manifest));
    ASSERT_TRUE(parsed) << parsed.error().message;
    EXPECT_EQ(parsed->at, manifest.at);
    EXPECT_EQ(parsed->archives, manifest.archives);
    EXPECT_EQ(parsed->configs[0].index, kNearBoundary.index);
    EXPECT_EQ(parsed->configs[0].membership, config.membership);
    EXPECT_EQ(parsed->used_ids, manifest.used_ids);
    EXPECT_TRUE(snapshot::is_state_file_name(parsed->state.name));
}

TEST_F(Int64BoundaryTest, ReplicatedStateCrossesBoundary) {
    const state::StateLimits limits{.producers_max = 8,
                                    .results_each_max = 50,
                                    .results_total_max = 200,
                                    .archive = {.bytes = 1u << 20, .entries = 64}};
    daemon::StateLog log;
    log.end = kNearBoundary;
    log.term = kNearBoundary.term;
    log.now_ms = raw(kNearBoundary.timestamp_ms);
    state::State state(limits, log.end, kFirstFeatureLevel);
    auto apply = [&](const daemon::LoggedEntry& entry) { return state.apply(entry.header, entry.body); };
    const uint64_t first = apply(log.open_producer("first")).producer.id;
    EXPECT_EQ(first, raw(kNearBoundary.index) + 1);
    for (uint64_t i = 1; i <= 400; ++i) apply(log.batch(first, 1, i, 3));
    const uint64_t second = apply(log.open_producer("second")).producer.id;
    EXPECT_GT(second, kTwoTo63);
    for (uint64_t i = 1; i <= 40; ++i) apply(log.batch(second, 1, i, 2));
    apply(log.trim(raw(log.end.lsn_next) - 10));
    apply(log.set_cursor("reader", raw(log.end.lsn_next) - 5));
    EXPECT_GT(raw(state.applied()), kTwoTo63);
    EXPECT_EQ(state.trim_point(), log.end.lsn_next - 10);
    const state::Producer* producer = state.producers().find(second);
    ASSERT_NE(producer, nullptr);
    const state::BatchResult* response = producer->result_of(40);
    ASSERT_NE(response, nullptr);
    EXPECT_EQ(response->lsn_first, raw(log.end.lsn_next) - 2);

    snapshot::MemoryStore store;
    ASSERT_TRUE(store.write(state.encode()));
    auto loaded = state::State::load(limits, store);
    ASSERT_TRUE(loaded) << loaded.error().message;
    EXPECT_EQ(loaded->digest(), state.digest());
    EXPECT_EQ(loaded->point(), log.end);
    EXPECT_EQ(loaded->producers().find("second")->result_of(40)->lsn_first, response->lsn_first);
    auto info = snapshot::write_state_file(files(), dir, log.end, store);
    ASSERT_TRUE(info) << info.error().message;
    auto file = snapshot::StateFile::open(files(), dir, *info);
    ASSERT_TRUE(file) << file.error().message;
    EXPECT_EQ(file->at(), log.end);
    EXPECT_EQ(state::State::load(limits, *file)->digest(), state.digest());
}

}  // namespace
}  // namespace raftd
