// What a member says when it has read back its files: each damage with its true file and entries, and nothing
// about files that merely went away while it read.
#include <gtest/gtest.h>

#include "base/checksum.h"
#include "tests/support/played_leader.h"
#include "tests/support/watched_stage.h"

namespace raftd::sim {
namespace {

pb::Request read_back_request(uint64_t from_lsn = 0, uint64_t run = 7) {
    pb::Request request;
    request.mutable_verify()->set_run(run);
    request.mutable_verify()->set_from_lsn(from_lsn);
    return request;
}

pb::Verified read_back_all(Stage& stage, uint64_t from_lsn = 0, uint64_t run = 7) {
    pb::Verified found;
    for (int i = 0; i < 500 && !found.done(); ++i) {
        stage.run_for(milliseconds(10));
        found = stage.asked(read_back_request(from_lsn, run)).verified();
    }
    EXPECT_TRUE(found.done());
    return found;
}

/// A follower with several segments. Entry N holds record N, and is on disk only: nothing repairs it.
struct ReadBackLog {
    WatchedStage stage;
    PlayedLeader leader{stage};
    const std::string record;

    explicit ReadBackLog(uint64_t entries = 40, size_t bytes = 5000) : record(bytes, 'a') {
        stage.options.settings.log.scrub_rate = 0;
        stage.options.settings.log.segment_bytes = stage.options.first_segment_bytes = 64u << 10;
        stage.options.state_limits.archive.entries = 8;
        stage.start();
        for (uint64_t i = 0; i < entries; ++i) leader.log.append(record, leader.term);
        for (Index at{1}; at <= leader.log.last(); at = at + 4) leader.send(at, at + 3);
        stage.start();
    }
    struct InFile {
        std::string path;
        uint64_t offset;
    };
    InFile place_of(uint64_t entry) const {
        const std::vector<std::byte> bytes = leader.log.bytes(Index{entry}, Index{entry});
        for (const std::string& path : stage.storage.paths()) {
            if (!path.ends_with(".wal")) continue;
            const std::vector<std::byte> file = stage.storage.visible_bytes(path);
            const size_t at = as_text(file).find(as_text(bytes).substr(0, kEntryHeaderBytes));
            if (at != std::string_view::npos) return {path, at};
        }
        ADD_FAILURE() << "no file has entry " << entry;
        return {};
    }
    std::string file_of(uint64_t entry) const { return place_of(entry).path.substr(sizeof "/data"); }
    uint64_t last_in_file_of(uint64_t entry) const {
        const std::string file = file_of(entry);
        while (entry < raw(leader.log.last()) && file_of(entry + 1) == file) ++entry;
        return entry;
    }
    void spoil(uint64_t entry, uint64_t byte = kEntryHeaderBytes + 10) {
        const InFile place = place_of(entry);
        ASSERT_TRUE(stage.storage.flip_bit(place.path, place.offset + byte, 3));
    }
    /// The leader's entries up to `keep`, and another one behind them.
    OwnLog parting_behind(uint64_t keep, Term term) const {
        OwnLog other(*leader.log.buffer.point_at(Index{keep}));
        other.append(std::string(record.size(), 'b'), term);
        return other;
    }
};

// Behind a damaged header nothing of a small segment can be found. The next segment must be read from its
// first entry on, and the log's last damage must have an end.
TEST(ReadBack, DamageIsNamedFromItsFirstEntryToItsLast) {
    for (uint64_t entry : {1, 2, 3, 14, 16, 37, 40}) {
        SCOPED_TRACE(entry);
        ReadBackLog log;
        const std::string file = log.file_of(entry);
        const uint64_t last = log.last_in_file_of(entry);
        log.spoil(entry, offsetof(EntryHeader, index));
        const pb::Verified found = read_back_all(log.stage);
        ASSERT_EQ(found.damages_size(), 1);
        EXPECT_EQ(found.damages(0).file(), file);
        EXPECT_EQ(found.damages(0).first(), entry);
        EXPECT_EQ(found.damages(0).last(), last);
        EXPECT_EQ(found.entries(), 40 - (last - entry + 1));
    }
}

// The log's first segment was blamed for it, and got an alarm that no repair would end.
TEST(ReadBack, DamageInTheFirstRecordAskedForIsNamedWhereItIs) {
    ReadBackLog log;
    log.spoil(2);
    log.spoil(30);
    const pb::Verified found = read_back_all(log.stage, 30);
    ASSERT_EQ(found.damages_size(), 1);
    EXPECT_EQ(found.damages(0).file(), log.file_of(30));
    EXPECT_EQ(found.damages(0).first(), 30u);
    EXPECT_EQ(found.damages(0).lsn(), 30u);
    EXPECT_FALSE(log.stage.has_alarm("damaged " + log.file_of(1)));
}

// It was taken for one that the member had let go: the rest of the log wasn't read, and all was said to be
// well.
TEST(ReadBack, ASegmentThatSomebodyRemovedIsDamage) {
    for (uint64_t from_lsn : {0, 20}) {
        SCOPED_TRACE(from_lsn);
        ReadBackLog log;
        const std::string file = log.file_of(20);
        const uint64_t last = log.last_in_file_of(20);
        if (from_lsn != 0) log.spoil(2);  // not asked for
        log.spoil(38);
        ASSERT_EQ(SimFiles(log.stage.storage).remove("/data/" + file).error, 0);
        const pb::Verified found = read_back_all(log.stage, from_lsn);
        ASSERT_EQ(found.damages_size(), 2);
        EXPECT_EQ(found.damages(0).file(), file);
        EXPECT_EQ(found.damages(0).last(), last);
        EXPECT_EQ(found.damages(1).first(), 38u);
        EXPECT_TRUE(log.stage.has_alarm("damaged " + file));
    }
}

// As after a write that the disk lost: each entry has its checksums, but they aren't of one log.
TEST(ReadBack, AnEntryOfAnotherHistoryAtTheEndOfASegmentIsFound) {
    ReadBackLog log;
    const Index last{log.last_in_file_of(1)};
    const ReadBackLog::InFile place = log.place_of(raw(last));
    log.stage.storage.overwrite(place.path, place.offset,
                                log.parting_behind(raw(last) - 1, log.leader.term).bytes(last, last));
    const pb::Verified found = read_back_all(log.stage);
    ASSERT_EQ(found.damages_size(), 1);
    EXPECT_EQ(found.damages(0).first(), raw(last) + 1);
}

// The answer must fit into a frame however bad the disk is, and the last damage named mustn't grow by others.
TEST(ReadBack, OnlyTheFirst64DamagesAreNamed) {
    ReadBackLog log(140, 100);
    for (uint64_t entry = 1; entry < 140; entry += 2) log.spoil(entry);
    const pb::Verified found = read_back_all(log.stage);
    ASSERT_EQ(found.damages_size(), 64);
    EXPECT_EQ(found.damages(63).first(), 127u);
    EXPECT_EQ(found.damages(63).last(), 127u);
    EXPECT_EQ(found.entries(), 70u);
}

// The segments were read already when a new leader replaces the end of the log.
TEST(ReadBack, OfDamageThatWasFoundOnlyWhatIsReplacedIsForgotten) {
    ReadBackLog log;
    log.leader.commit = Index{10};
    log.leader.send(Index{41}, Index{40});
    ASSERT_TRUE(log.stage.until([&] { return log.stage.node().snapshot() != nullptr; }));
    log.spoil(15);
    log.spoil(35);
    log.stage.storage.flip_bit("/data/snapshot/" + log.stage.node().snapshot()->archives.at(0).name(), 20, 3);
    log.stage.before_opening(log.stage.node().snapshot()->state.name, [&] {
        EXPECT_EQ(log.stage.asked(read_back_request()).verified().damages_size(), 3);
        log.leader.term = log.leader.term + 1;
        log.leader.send(log.parting_behind(10, log.leader.term), Index{11}, Index{11});
    });
    const pb::Verified found = read_back_all(log.stage);
    ASSERT_EQ(log.stage.node().core().last(), Index{11});
    ASSERT_EQ(found.damages_size(), 1);
    EXPECT_TRUE(found.damages(0).file().starts_with("snapshot/"));
}

// Such a member is linked, but can't be dialed.
TEST(ReadBack, WhatIsDamagedIsAskedOnlyOfMembersWithAnAddress) {
    ReadBackLog log;
    log.stage.add_peer(9);
    for (uint64_t id : {2, 3}) log.stage.hang_up(log.stage.peer(id));
    log.spoil(20);
    read_back_all(log.stage);
    log.stage.run_for(milliseconds(500));
    ASSERT_TRUE(log.stage.node().holed());
    for (const Stage::Dialed& dial : log.stage.dialed) EXPECT_NE(dial.address, "");
}

/// A leader with four archives, and segments that hold the same entries.
struct ReadBackArchives : testing::Test {
    WatchedStage stage;
    std::vector<snapshot::ArchiveInfo> archives;

    void SetUp() override {
        stage.options.settings.log.scrub_rate = 0;
        stage.options.state_limits.archive.entries = 8;
        stage.start();
        ASSERT_TRUE(stage.lead());
        stage.append_records(28);
        stage.take_snapshot();
        archives = stage.node().snapshot()->archives;
        ASSERT_EQ(archives.size(), 4u);
    }
    static std::string path_of(const std::string& name) { return "/data/snapshot/" + name; }
    void scrub_at(uint64_t rate) {
        stage.options.settings.log.scrub_rate = rate;
        stage.node_to_change().reload(stage.options.settings);
    }
    /// Some part of the path of each kind of file.
    std::vector<std::string> kinds() const {
        return {archives[1].name(), ".wal", stage.node().snapshot()->state.name};
    }
    /// Whenever the newest state is to be read, `times` in a row, a newer one takes its place.
    void supersede_the_state(int times) {
        if (times == 0) return;
        const std::string name = stage.node().snapshot()->state.name;
        stage.before_opening(
            name,
            [this, name, times] {
                stage.append_records(1);
                stage.take_snapshot();
                ASSERT_TRUE(stage.until([&] { return !stage.has_file(path_of(name)); }));
                supersede_the_state(times - 1);
            },
            ENOENT);
    }
};

TEST_F(ReadBackArchives, WhatHoldsOnlyEarlierRecordsIsLeftOut) {
    const pb::Verified later = read_back_all(stage, raw(archives[2].before.lsn_next));
    EXPECT_EQ(later.archives(), 2u);
    EXPECT_EQ(later.entries(), 2 * (archives[3].last() - archives[2].before.index));
    const pb::Verified none = read_back_all(stage, 1000, 8);
    EXPECT_EQ(none.entries(), 0u);
    EXPECT_EQ(none.damages_size(), 0);
}

// Somebody copied files back under the wrong names. Each of them is whole.
TEST_F(ReadBackArchives, AnArchiveInThePlaceOfAnotherIsDamage) {
    ASSERT_EQ(SimFiles(stage.storage).rename(path_of(archives[2].name()), path_of(archives[1].name())).error,
              0);
    const pb::Verified found = read_back_all(stage);
    ASSERT_EQ(found.damages_size(), 2) << "the other one is missing";
    EXPECT_EQ(found.damages(0).file(), "snapshot/" + archives[1].name());
    EXPECT_NE(found.damages(0).what().find("not the archive"), std::string::npos) << found.damages(0).what();
}

// The hash was wrong from the beginning, in the file and in the manifest. No other member would take the
// file.
TEST_F(ReadBackArchives, AnArchiveWithoutItsHashIsDamage) {
    snapshot::SnapshotManifest manifest = *stage.node().snapshot();
    ++manifest.revision;
    manifest.archives[1].hash.back() ^= 1;  // not a part of its name
    const std::string path = path_of(archives[1].name());
    std::vector<std::byte> file = stage.storage.visible_bytes(path);
    snapshot::ArchiveFooter footer{};
    std::memcpy(&footer, file.data() + file.size() - sizeof footer, sizeof footer);
    const MutableBytes index = MutableBytes(file).last(footer.index_bytes);
    std::memcpy(index.data() + offsetof(snapshot::ArchiveHeader, hash), manifest.archives[1].hash.data(), 32);
    footer.checksum = checksum(index.first(index.size() - sizeof footer.checksum));
    std::memcpy(file.data() + file.size() - sizeof footer, &footer, sizeof footer);
    stage.storage.overwrite(path, 0, file);
    SimFiles files(stage.storage);
    ASSERT_TRUE(snapshot::put_in_force(files, "/data/snapshot", manifest));
    stage.start();
    const pb::Verified found = read_back_all(stage);
    ASSERT_EQ(found.damages_size(), 1);
    EXPECT_NE(found.damages(0).what().find("its hash"), std::string::npos) << found.damages(0).what();
    EXPECT_EQ(found.damages(0).first(), raw(archives[1].first()));
}

TEST_F(ReadBackArchives, AnArchiveThatIsTrimmedMeanwhileIsNoDamage) {
    stage.before_opening(
        archives[0].name(),
        [&] {
            pb::Request trim;
            trim.mutable_trim()->set_before(raw(archives[2].before.lsn_next));
            ASSERT_FALSE(stage.asked(trim).has_error());
            ASSERT_TRUE(stage.until([&] { return !stage.has_file(path_of(archives[0].name())); }));
        },
        ENOENT);
    EXPECT_EQ(read_back_all(stage).damages_size(), 0);
    EXPECT_TRUE(stage.was_opened());
}

// Where snapshots come faster than a state is read, the run must end all the same.
TEST_F(ReadBackArchives, AStateThatIsSupersededMeanwhileIsNoDamage) {
    supersede_the_state(2);
    const pb::Verified newest = read_back_all(stage);
    EXPECT_EQ(newest.damages_size(), 0);
    EXPECT_EQ(newest.state_index(), raw(stage.node().snapshot()->at.index));
    supersede_the_state(3);
    const pb::Verified none = read_back_all(stage, 0, 8);
    EXPECT_EQ(none.damages_size(), 0);
    EXPECT_EQ(none.state_index(), 0u);
}

// What the scrub was reading comes back later. It must neither count for the new run nor end it.
TEST_F(ReadBackArchives, AScrubMakesWayWhateverItIsReading) {
    uint64_t run = 0;
    scrub_at(1u << 20);
    for (const std::string& kind : kinds()) {
        SCOPED_TRACE(kind);
        stage.start();  // a scrub begins soon after it
        stage.before_opening(kind, [&] { stage.asked(read_back_request(0, ++run)); });
        ASSERT_TRUE(stage.until([&] { return stage.was_opened(); }));
        const pb::Verified found = read_back_all(stage, 0, run);
        EXPECT_EQ(found.archives(), 4u);
        EXPECT_EQ(found.entries(), found.entries_total());
    }
}

// The rate 0 comes with a reload, at any moment: here just before a piece is paced.
TEST_F(ReadBackArchives, AScrubSlowsDownBesideABusyLogAndGoesOn) {
    constexpr uint64_t kRate = 4000;
    stage.disk.sync = milliseconds(10);
    // From the second archive's end to the third's: the pause is for the bytes of the second.
    const auto slower_beside = [&](int appends_a_sync) {
        scrub_at(0);
        stage.start();
        EXPECT_TRUE(stage.lead());
        scrub_at(kRate);
        uint64_t bytes = archives[0].content_bytes;
        Instant before{}, now{};
        for (const auto& archive : {archives[1], archives[2]}) {
            bytes += archive.content_bytes;
            for (int i = 0; i < 1000 && stage.counter("scrub_bytes") < bytes; ++i) {
                stage.append_records(appends_a_sync);
                stage.run_for(stage.disk.sync);
            }
            before = std::exchange(now, stage.kernel.now());
        }
        return static_cast<double>((now - before).ns) / 1e9 * kRate /
               static_cast<double>(archives[1].content_bytes);
    };
    EXPECT_NEAR(slower_beside(0), 1, 0.2);
    EXPECT_NEAR(slower_beside(2), 7.5, 1);
}

TEST_F(ReadBackArchives, AScrubEndsWhenItIsTurnedOff) {
    scrub_at(1u << 20);
    stage.before_opening(archives[1].name(), [&] { scrub_at(0); });
    stage.run_for(seconds(2));
    EXPECT_TRUE(stage.was_opened());
    EXPECT_EQ(stage.counter("scrub_passes"), 0u);
}

// Two reads at a time would be taken for each other.
TEST_F(ReadBackArchives, AScrubThatIsTurnedOffAndOnWaitsForItsLastRead) {
    scrub_at(1u << 20);
    stage.before_opening(archives[0].name(), [&] {
        for (uint64_t rate : {0, 1 << 20}) {
            scrub_at(rate);
            stage.run_for(milliseconds(300));
        }
        EXPECT_EQ(stage.counter("scrub_bytes"), 0u);
    });
    EXPECT_TRUE(stage.until([&] { return stage.was_opened(); }));
    stage.run_for(seconds(1));
    EXPECT_EQ(stage.counter("scrub_passes"), 1u);
}

}  // namespace
}  // namespace raftd::sim
