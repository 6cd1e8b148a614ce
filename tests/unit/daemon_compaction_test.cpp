// How fast the log is archived: with pauses for the log's syncs, until the log has grown to twice what is to
// stay; otherwise as fast as possible.
#include <gtest/gtest.h>

#include "daemon/files/compaction_pace.h"
#include "tests/support/stage.h"

namespace raftd::sim {
namespace {

using daemon::CompactionPace;

constexpr uint64_t kPiece = 1u << 20;
constexpr Duration kOfAPiece = milliseconds(3);

struct Pace : testing::Test {
    CompactionPace pace;
    CompactionPace::Log log{.written = 0, .bytes = 0, .keep_bytes = 100 * kPiece};
    Instant now{seconds(5).ns};

    /// Archives one piece while the log grows by `grown` and syncs for so long. Returns the pause after it.
    Duration piece(uint64_t grown, Duration syncing = {}) {
        now = std::max(now, pace.next_at());
        pace.begin(now, log);
        now = now + kOfAPiece;
        log.written += grown;
        log.syncing = log.syncing + syncing;
        pace.end(now, kPiece, log);
        return pace.next_at() - now;
    }
};

TEST_F(Pace, PausesNineTimesAsLongAsTheLogSyncedBesideAPiece) {
    EXPECT_EQ(piece(kPiece, milliseconds(1)), milliseconds(9));
    log.syncing = log.syncing + milliseconds(9);  // in the pause, which disturbs nobody
    EXPECT_EQ(piece(kPiece, milliseconds(20)), milliseconds(180));
    EXPECT_EQ(piece(kPiece, seconds(20)), CompactionPace::kPauseMax);
    EXPECT_EQ(piece(0), Duration{});
    EXPECT_EQ(pace.yields(), 3u);
}

TEST_F(Pace, PiecesAreSmallWhileThereArePauses) {
    piece(kPiece, milliseconds(1));
    EXPECT_EQ(pace.piece_bytes(), kPiece / 4);
    piece(0);
    EXPECT_EQ(pace.piece_bytes(), kPiece);
}

TEST_F(Pace, PausesShrinkUntilTheLogHasTwiceWhatIsToStay) {
    const auto pause_at = [this](uint64_t percent) {
        log.bytes = log.keep_bytes * percent / 100;
        return piece(kPiece, milliseconds(4));
    };
    EXPECT_EQ(pause_at(100), milliseconds(36));
    EXPECT_EQ(pause_at(175), milliseconds(9));
    EXPECT_EQ(pause_at(200), Duration{});
    EXPECT_EQ(pause_at(300), Duration{});
    log.keep_bytes = 0;
    EXPECT_EQ(pause_at(0), Duration{}) << "nothing is to stay";
}

TEST_F(Pace, FarBehindTheLogTakesHalfOfWhatIsArchived) {
    constexpr uint64_t kMost = 400 * kPiece;
    const auto room_with = [&](uint64_t waiting) {
        pace.look(now, log.written, waiting, kMost);
        return pace.room(log.written);
    };
    piece(kPiece);
    EXPECT_EQ(room_with(kMost - 1), UINT64_MAX);
    EXPECT_EQ(room_with(kMost), 0u);
    EXPECT_EQ(piece(kPiece / 4, milliseconds(1)), Duration{}) << "clients wait for it";
    EXPECT_EQ(room_with(kMost), kPiece / 4);
    for (uint64_t beyond : {CompactionPace::kOwedMax, 100 * kPiece}) {
        log.written += room_with(kMost) + beyond;
        for (uint64_t made_up = 0; made_up < CompactionPace::kOwedMax; made_up += kPiece / 2) piece(0);
        EXPECT_EQ(room_with(kMost), 0u);
        piece(0);
        EXPECT_EQ(room_with(kMost / 2 + 1), kPiece / 2);
    }
    EXPECT_EQ(room_with(kMost / 2), UINT64_MAX);
}

/// A member that leads and is given 128 MB/s, and archives that.
struct Busy {
    Stage stage;
    explicit Busy(uint64_t wal_keep_bytes) {
        stage.options.settings.snapshot.wal_keep_bytes = wal_keep_bytes;
        stage.options.settings.log.segment_bytes = 4u << 20;  // a file for one large record isn't used again
        stage.options.settings.log.disk_free_min = 1u << 30;
        stage.options.state_limits.archive.bytes = 4u << 20;
        stage.disk.archive = kOfAPiece;
        stage.start();
        EXPECT_TRUE(stage.lead());
    }
    void append(int records) {
        for (int i = 0; i < records; ++i) {
            stage.append(Draft::of({std::string(256u << 10, 'x')}));
            stage.run_for(milliseconds(2));
        }
    }
    uint64_t counter(const std::string& name) {
        const std::string text = stage.node().dump(), key = name + "=";
        const size_t at = text.find(key);
        EXPECT_NE(at, std::string::npos) << text;
        return std::stoull(text.substr(at + key.size()));
    }
};

TEST(Compaction, HoldsBackUnderLoadAndTheSnapshotsComeAllTheSame) {
    Busy busy(1u << 30);
    busy.append(192);
    EXPECT_GT(busy.counter("archive_yields"), 4u);
    EXPECT_GT(busy.counter("archived_bytes"), 4u << 20);
    busy.stage.run_for(seconds(2));
    ASSERT_NE(busy.stage.node().snapshot(), nullptr);
    EXPECT_EQ(busy.stage.node().snapshot()->archives.size(), 12u);
}

TEST(Compaction, DoesNotPauseWhileSomebodyWaitsForASnapshot) {
    Busy busy(1u << 30);
    busy.append(100);
    pb::Request take;
    take.mutable_take_snapshot();
    const Index end{busy.stage.asked(take).snapshot_begun().index()};
    const uint64_t yields = busy.counter("archive_yields");
    const auto taken = [&] {
        return busy.stage.node().snapshot() && busy.stage.node().snapshot()->at.index >= end;
    };
    ASSERT_FALSE(taken());
    for (int i = 0; i < 200 && !taken(); ++i) {
        ASSERT_EQ(busy.counter("archive_yields"), yields);
        busy.append(1);
    }
    EXPECT_TRUE(taken());
    busy.append(64);
    EXPECT_GT(busy.counter("archive_yields"), yields);
}

TEST(Compaction, NeverHoldsBackWhileTheLogIsTooLarge) {
    Busy busy(1u << 20);
    busy.append(192);
    EXPECT_EQ(busy.counter("archive_yields"), 0u);
    EXPECT_GT(busy.counter("archived_bytes"), 8u << 20);
}

TEST(Compaction, ANewLevelOfCompressionCountsFromTheNextArchiveOn) {
    Stage stage;
    stage.options.settings.snapshot.compression = 1;
    stage.options.state_limits.archive.bytes = 32u << 10;
    stage.start();
    ASSERT_TRUE(stage.lead());
    std::string text;
    const char* words[] = {"order ", "paid ", "shipped ", "customer ", "returned ", "bill ", "was ", "not "};
    for (Random random(1); text.size() < 32u << 10;) text += words[random.below(std::size(words))];
    const auto archive_bytes = [&] {
        stage.appended(Draft::of({text}));
        stage.run_for(seconds(1));
        return stage.node().snapshot()->archives.back().file_bytes;
    };
    const uint64_t quick = archive_bytes();
    stage.options.settings.snapshot.compression = 19;
    stage.node_to_change().reload(stage.options.settings);
    EXPECT_LT(archive_bytes(), quick * 9 / 10);
}

// The files that wait to be used again go while clients still have room.
TEST(Compaction, OldFilesGoBeforeClientsAreRefused) {
    Busy busy(1u << 20);
    busy.append(192);
    busy.stage.run_for(seconds(2));
    int removed = 0;
    busy.stage.storage.fault = [&](uint64_t, const DiskCall& call) {
        removed += call.op == DiskOp::remove && call.path.ends_with(".wal") ? 1 : 0;
        return Verdict{};
    };
    busy.stage.run_for(seconds(2));
    EXPECT_EQ(removed, 0);
    busy.stage.storage.set_room(busy.stage.options.settings.log.disk_free_min * 3 / 2);
    busy.stage.run_for(seconds(5));
    EXPECT_GT(removed, 0);
}

}  // namespace
}  // namespace raftd::sim
