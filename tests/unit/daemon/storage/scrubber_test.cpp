// Tests the results of scrubbing and verification. Each corruption must be reported with the correct file and
// entries, and files that the member removes during the read must not be reported.
#include <gtest/gtest.h>

#include "base/checksum.h"
#include "tests/unit/daemon/fake_leader.h"
#include "tests/unit/daemon/observed_harness.h"

namespace raftd::sim {
namespace {

pb::Request make_verify_request(uint64_t from_lsn = 0, uint64_t run_id = 7) {
    pb::Request request;
    request.mutable_verify()->set_run(run_id);
    request.mutable_verify()->set_from_lsn(from_lsn);
    return request;
}

pb::VerifyProgress verify_to_end(NodeHarness& harness, uint64_t from_lsn = 0, uint64_t run_id = 7) {
    pb::VerifyProgress report;
    for (int i = 0; i < 500 && !report.done(); ++i) {
        harness.run_for(milliseconds(10));
        report = harness.rpc(make_verify_request(from_lsn, run_id)).verify_progress();
    }
    EXPECT_TRUE(report.done());
    return report;
}

/// A follower with several segments. Entry N holds record N and exists only on disk, so it is never repaired.
struct ScrubbedLog {
    ObservedHarness harness;
    FakeLeader leader{harness};
    const std::string record;

    explicit ScrubbedLog(uint64_t entries = 40, size_t bytes = 5000) : record(bytes, 'a') {
        harness.options.settings.log.scrub_rate = 0;
        harness.options.settings.log.segment_bytes = harness.options.first_segment_bytes = 64u << 10;
        harness.options.state_limits.archive.entries = 8;
        harness.start();
        for (uint64_t i = 0; i < entries; ++i) leader.log.append(record, leader.term);
        for (Index at{1}; at <= leader.log.last(); at = at + 4) leader.send(at, at + 3);
        harness.start();
    }
    struct FileLocation {
        std::string path;
        uint64_t offset;
    };
    FileLocation locate(uint64_t entry) const {
        const std::vector<std::byte> bytes = leader.log.bytes(Index{entry}, Index{entry});
        for (const std::string& path : harness.storage.paths()) {
            if (!path.ends_with(".wal")) continue;
            const std::vector<std::byte> file = harness.storage.visible_bytes(path);
            const size_t at = as_text(file).find(as_text(bytes).substr(0, kEntryHeaderBytes));
            if (at != std::string_view::npos) return {path, at};
        }
        ADD_FAILURE() << "no file has entry " << entry;
        return {};
    }
    std::string file_of(uint64_t entry) const { return locate(entry).path.substr(sizeof "/data"); }
    uint64_t last_in_file_of(uint64_t entry) const {
        const std::string file = file_of(entry);
        while (entry < raw(leader.log.last()) && file_of(entry + 1) == file) ++entry;
        return entry;
    }
    void corrupt_entry(uint64_t entry, uint64_t byte = kEntryHeaderBytes + 10) {
        const FileLocation location = locate(entry);
        ASSERT_TRUE(harness.storage.flip_bit(location.path, location.offset + byte, 3));
    }
    /// Returns a log that continues the leader's entry `keep` with a different entry.
    ScriptedLog log_diverging_after(uint64_t keep, Term term) const {
        ScriptedLog other(*leader.log.buffer.point_at(Index{keep}));
        other.append(std::string(record.size(), 'b'), term);
        return other;
    }
};

// In a small segment, no entry after a corrupt header can be located. The scan must resume at the first entry
// of the next segment, and a corrupt range in the last segment must have an end.
TEST(Scrubber, ReportsFirstAndLastEntryOfCorruptRange) {
    for (uint64_t entry : {1, 2, 3, 14, 16, 37, 40}) {
        SCOPED_TRACE(entry);
        ScrubbedLog log;
        const std::string file = log.file_of(entry);
        const uint64_t last = log.last_in_file_of(entry);
        log.corrupt_entry(entry, offsetof(EntryHeader, index));
        const pb::VerifyProgress report = verify_to_end(log.harness);
        ASSERT_EQ(report.corruptions_size(), 1);
        EXPECT_EQ(report.corruptions(0).file(), file);
        EXPECT_EQ(report.corruptions(0).first(), entry);
        EXPECT_EQ(report.corruptions(0).last(), last);
        EXPECT_EQ(report.entries(), 40 - (last - entry + 1));
    }
}

// Regression test: the first segment used to be reported instead, with an alarm that no repair could clear.
TEST(Scrubber, ReportsCorrectFileWhenFirstRequestedRecordIsCorrupt) {
    ScrubbedLog log;
    log.corrupt_entry(2);
    log.corrupt_entry(30);
    const pb::VerifyProgress report = verify_to_end(log.harness, 30);
    ASSERT_EQ(report.corruptions_size(), 1);
    EXPECT_EQ(report.corruptions(0).file(), log.file_of(30));
    EXPECT_EQ(report.corruptions(0).first(), 30u);
    EXPECT_EQ(report.corruptions(0).lsn(), 30u);
    EXPECT_FALSE(log.harness.has_alarm("corrupt " + log.file_of(1)));
}

// Regression test: the segment used to be treated as dropped, so the rest of the log was skipped and the
// verification succeeded.
TEST(Scrubber, ReportsMissingSegmentAsCorruption) {
    for (uint64_t from_lsn : {0, 20}) {
        SCOPED_TRACE(from_lsn);
        ScrubbedLog log;
        const std::string file = log.file_of(20);
        const uint64_t last = log.last_in_file_of(20);
        if (from_lsn != 0) log.corrupt_entry(2);  // before the requested range
        log.corrupt_entry(38);
        ASSERT_EQ(SimFiles(log.harness.storage).remove("/data/" + file).error, 0);
        const pb::VerifyProgress report = verify_to_end(log.harness, from_lsn);
        ASSERT_EQ(report.corruptions_size(), 2);
        EXPECT_EQ(report.corruptions(0).file(), file);
        EXPECT_EQ(report.corruptions(0).last(), last);
        EXPECT_EQ(report.corruptions(1).first(), 38u);
        EXPECT_TRUE(log.harness.has_alarm("corrupt " + file));
    }
}

// As after a lost write, each entry has valid checksums, but the entries do not form one chain.
TEST(Scrubber, DetectsDivergentEntryAtSegmentEnd) {
    ScrubbedLog log;
    const Index last{log.last_in_file_of(1)};
    const ScrubbedLog::FileLocation location = log.locate(raw(last));
    log.harness.storage.overwrite(location.path, location.offset,
                                  log.log_diverging_after(raw(last) - 1, log.leader.term).bytes(last, last));
    const pb::VerifyProgress report = verify_to_end(log.harness);
    ASSERT_EQ(report.corruptions_size(), 1);
    EXPECT_EQ(report.corruptions(0).first(), raw(last) + 1);

    // A run that skips the file must not clear its alarm.
    ASSERT_EQ(verify_to_end(log.harness, 30, 8).corruptions_size(), 0);
    EXPECT_TRUE(log.harness.has_alarm("corrupt " + report.corruptions(0).file()));
}

// The response must fit in a frame however bad the disk is, and later corruptions must not extend the last
// reported range.
TEST(Scrubber, ReportsOnlyFirst64Corruptions) {
    ScrubbedLog log(140, 100);
    for (uint64_t entry = 1; entry < 140; entry += 2) log.corrupt_entry(entry);
    const pb::VerifyProgress report = verify_to_end(log.harness);
    ASSERT_EQ(report.corruptions_size(), 64);
    EXPECT_EQ(report.corruptions(63).first(), 127u);
    EXPECT_EQ(report.corruptions(63).last(), 127u);
    EXPECT_EQ(report.entries(), 70u);
}

// The segments have already been read when a new leader replaces the end of the log.
TEST(Scrubber, TruncationDiscardsOnlyCorruptionsInReplacedEntries) {
    ScrubbedLog log;
    log.leader.commit = Index{10};
    log.leader.send(Index{41}, Index{40});
    ASSERT_TRUE(log.harness.run_until([&] { return log.harness.node().snapshot() != nullptr; }));
    log.corrupt_entry(15);
    log.corrupt_entry(35);
    log.harness.storage.flip_bit("/data/snapshot/" + log.harness.node().snapshot()->archives.at(0).name(), 20, 3);
    log.harness.before_opening(log.harness.node().snapshot()->state.name, [&] {
        EXPECT_EQ(log.harness.rpc(make_verify_request()).verify_progress().corruptions_size(), 3);
        log.leader.term = log.leader.term + 1;
        log.leader.send(log.log_diverging_after(10, log.leader.term), Index{11}, Index{11});
    });
    const pb::VerifyProgress report = verify_to_end(log.harness);
    ASSERT_EQ(log.harness.node().core().last(), Index{11});
    ASSERT_EQ(report.corruptions_size(), 1);
    EXPECT_TRUE(report.corruptions(0).file().starts_with("snapshot/"));
}

// Member 9 is linked but has no address to dial.
TEST(Scrubber, RepairDialsOnlyMembersWithAddress) {
    ScrubbedLog log;
    log.harness.add_peer(9);
    for (uint64_t id : {2, 3}) log.harness.disconnect(log.harness.peer(id));
    log.corrupt_entry(20);
    verify_to_end(log.harness);
    log.harness.run_for(milliseconds(500));
    ASSERT_TRUE(log.harness.node().has_holes());
    for (const NodeHarness::Dial& dial : log.harness.dials) EXPECT_NE(dial.address, "");
}

/// A leader with four archives and with segments that hold the same entries.
struct ScrubberArchivesTest : testing::Test {
    ObservedHarness harness;
    std::vector<snapshot::ArchiveInfo> archives;

    void SetUp() override {
        harness.options.settings.log.scrub_rate = 0;
        harness.options.state_limits.archive.entries = 8;
        harness.start();
        ASSERT_TRUE(harness.wait_for_leadership());
        harness.append_records(28);
        harness.take_snapshot();
        archives = harness.node().snapshot()->archives;
        ASSERT_EQ(archives.size(), 4u);
    }
    static std::string path_of(const std::string& name) { return "/data/snapshot/" + name; }
    void set_scrub_rate(uint64_t rate) {
        harness.options.settings.log.scrub_rate = rate;
        harness.mutable_node().reload(harness.options.settings);
    }
    /// Returns a path substring for each kind of file: archive, segment and state.
    std::vector<std::string> file_patterns() const {
        return {archives[1].name(), ".wal", harness.node().snapshot()->state.name};
    }
    /// Replaces the latest state file with a newer one just before it is opened, `times` times in a row.
    void supersede_state(int times) {
        if (times == 0) return;
        const std::string name = harness.node().snapshot()->state.name;
        harness.before_opening(
            name,
            [this, name, times] {
                harness.append_records(1);
                harness.take_snapshot();
                ASSERT_TRUE(harness.run_until([&] { return !harness.has_file(path_of(name)); }));
                supersede_state(times - 1);
            },
            ENOENT);
    }
};

TEST_F(ScrubberArchivesTest, SkipsFilesBeforeStartLsn) {
    const pb::VerifyProgress later = verify_to_end(harness, raw(archives[2].before.lsn_next));
    EXPECT_EQ(later.archives(), 2u);
    EXPECT_EQ(later.entries(), 2 * (archives[3].last() - archives[2].before.index));
    const pb::VerifyProgress none = verify_to_end(harness, 1000, 8);
    EXPECT_EQ(none.entries(), 0u);
    EXPECT_EQ(none.corruptions_size(), 0);
}

// Simulates intact files that were copied back under the wrong names.
TEST_F(ScrubberArchivesTest, ReportsMisnamedArchiveAsCorruption) {
    ASSERT_EQ(SimFiles(harness.storage).rename(path_of(archives[2].name()), path_of(archives[1].name())).error, 0);
    const pb::VerifyProgress report = verify_to_end(harness);
    ASSERT_EQ(report.corruptions_size(), 2) << "the renamed archive must be reported as missing";
    EXPECT_EQ(report.corruptions(0).file(), "snapshot/" + archives[1].name());
    EXPECT_NE(report.corruptions(0).message().find("does not match the snapshot manifest"), std::string::npos)
        << report.corruptions(0).message();
}

// The file and the manifest have had the same wrong hash from the start. No other member would accept the
// file.
TEST_F(ScrubberArchivesTest, ReportsHashMismatchAsCorruption) {
    snapshot::SnapshotManifest manifest = *harness.node().snapshot();
    ++manifest.revision;
    manifest.archives[1].hash.back() ^= 1;  // this byte is not part of the file name
    const std::string path = path_of(archives[1].name());
    std::vector<std::byte> file = harness.storage.visible_bytes(path);
    snapshot::ArchiveFooter footer{};
    std::memcpy(&footer, file.data() + file.size() - sizeof footer, sizeof footer);
    const MutableBytes index = MutableBytes(file).last(footer.index_bytes);
    std::memcpy(index.data() + offsetof(snapshot::ArchiveHeader, hash), manifest.archives[1].hash.data(), 32);
    footer.checksum = checksum(index.first(index.size() - sizeof footer.checksum));
    std::memcpy(file.data() + file.size() - sizeof footer, &footer, sizeof footer);
    harness.storage.overwrite(path, 0, file);
    SimFiles files(harness.storage);
    ASSERT_TRUE(snapshot::publish(files, "/data/snapshot", manifest));
    harness.start();
    const pb::VerifyProgress report = verify_to_end(harness);
    ASSERT_EQ(report.corruptions_size(), 1);
    EXPECT_NE(report.corruptions(0).message().find("content hash mismatch"), std::string::npos)
        << report.corruptions(0).message();
    EXPECT_EQ(report.corruptions(0).first(), raw(archives[1].first()));
}

TEST_F(ScrubberArchivesTest, ReportsCorruptKeptFile) {
    snapshot::SnapshotManifest manifest = *harness.node().snapshot();
    ++manifest.revision;
    snapshot::ArchiveInfo& kept = manifest.kept.emplace_back(archives[0]);
    kept.kind = snapshot::ArchiveKind::kept;
    kept.block = {.first = manifest.number_of(0)};
    manifest.archives.erase(manifest.archives.begin());
    manifest.cleaning = {.finished = 1, .started = 1};
    SimFiles files(harness.storage);
    ASSERT_TRUE(snapshot::publish(files, "/data/snapshot", manifest));
    ASSERT_TRUE(harness.storage.flip_bit(path_of(kept.name()), 20, 3));
    harness.start();
    const pb::VerifyProgress report = verify_to_end(harness);
    ASSERT_EQ(report.corruptions_size(), 1);
    EXPECT_EQ(report.corruptions(0).file(), "snapshot/" + kept.name());
}

TEST_F(ScrubberArchivesTest, IgnoresArchiveTrimmedDuringRead) {
    harness.before_opening(
        archives[0].name(),
        [&] {
            pb::Request trim;
            trim.mutable_trim()->set_before(raw(archives[2].before.lsn_next));
            ASSERT_FALSE(harness.rpc(trim).has_error());
            ASSERT_TRUE(harness.run_until([&] { return !harness.has_file(path_of(archives[0].name())); }));
        },
        ENOENT);
    EXPECT_EQ(verify_to_end(harness).corruptions_size(), 0);
    EXPECT_TRUE(harness.was_opened());
}

// The run must finish even if snapshots are taken faster than a state file can be read.
TEST_F(ScrubberArchivesTest, IgnoresStateFileSupersededDuringRead) {
    supersede_state(2);
    const pb::VerifyProgress newest = verify_to_end(harness);
    EXPECT_EQ(newest.corruptions_size(), 0);
    EXPECT_EQ(newest.state_index(), raw(harness.node().snapshot()->at.index));
    supersede_state(3);
    const pb::VerifyProgress none = verify_to_end(harness, 0, 8);
    EXPECT_EQ(none.corruptions_size(), 0);
    EXPECT_EQ(none.state_index(), 0u);
}

TEST_F(ScrubberArchivesTest, LeaderKeepsReadingItsLogWhileTheStateFileIsLoaded) {
    constexpr uint64_t kNormalRate = 100u << 20;
    harness.disk.read_bytes_per_second = kNormalRate;
    harness.start();  // the entries are now only on disk
    ASSERT_TRUE(harness.wait_for_leadership());
    const Term term = harness.node().core().term();
    harness.before_opening(harness.node().snapshot()->state.name, [&] { harness.disk.read_bytes_per_second = 1; });
    harness.rpc(make_verify_request());
    ASSERT_TRUE(harness.run_until([&] { return harness.was_opened(); }));
    harness.disk.read_bytes_per_second = kNormalRate;  // only the job that has already started is slow

    pb::Request old_entry;
    old_entry.mutable_chain()->set_lsn(5);
    EXPECT_TRUE(harness.rpc(old_entry).has_chain());
    harness.run_for(harness.options.settings.raft.election_timeout * 2);
    EXPECT_TRUE(harness.is_leader());
    EXPECT_EQ(harness.node().core().term(), term);
    EXPECT_EQ(harness.count_events("verify_done"), 0);
}

// The scrub's pending read completes later. It must neither count toward the verification nor end it.
TEST_F(ScrubberArchivesTest, VerificationPreemptsScrubOfAnyFile) {
    uint64_t run_id = 0;
    harness.options.settings.log.index_keys = false;  // Only the scrub may open the files.
    set_scrub_rate(1u << 20);
    for (const std::string& pattern : file_patterns()) {
        SCOPED_TRACE(pattern);
        harness.start();  // a scrub begins soon after startup
        harness.before_opening(pattern, [&] { harness.rpc(make_verify_request(0, ++run_id)); });
        ASSERT_TRUE(harness.run_until([&] { return harness.was_opened(); }));
        const pb::VerifyProgress report = verify_to_end(harness, 0, run_id);
        EXPECT_EQ(report.archives(), 4u);
        EXPECT_EQ(report.entries(), report.entries_total());
    }
}

TEST_F(ScrubberArchivesTest, ScrubSlowsDownButContinuesUnderLoad) {
    constexpr uint64_t kRate = 4000;
    harness.disk.sync_latency = milliseconds(10);
    // Measures from the end of the second archive to the end of the third. That pause pays for the bytes of
    // the second.
    const auto slowdown_with = [&](int appends_per_sync) {
        set_scrub_rate(0);
        harness.start();
        EXPECT_TRUE(harness.wait_for_leadership());
        set_scrub_rate(kRate);
        uint64_t bytes = archives[0].content_bytes;
        Instant before{}, now{};
        for (const auto& archive : {archives[1], archives[2]}) {
            bytes += archive.content_bytes;
            for (int i = 0; i < 1000 && harness.counter("scrub_bytes") < bytes; ++i) {
                harness.append_records(appends_per_sync);
                harness.run_for(harness.disk.sync_latency);
            }
            before = std::exchange(now, harness.kernel.now());
        }
        return static_cast<double>((now - before).ns) / 1e9 * kRate / static_cast<double>(archives[1].content_bytes);
    };
    EXPECT_NEAR(slowdown_with(0), 1, 0.2);
    EXPECT_NEAR(slowdown_with(2), 7.5, 1);
}

// No process lives long enough to read a second archive.
TEST_F(ScrubberArchivesTest, InterruptedScrubsFinallyReadEveryArchive) {
    set_scrub_rate(archives[0].content_bytes / 10);
    for (const auto& archive : archives) {
        int starts = 0;
        do {
            ASSERT_LT(++starts, 50) << archive.name();
            harness.start();
            harness.before_opening(archive.name(), [] {});  // the startup itself opens every archive
            harness.run_for(milliseconds(500));
        } while (!harness.was_opened());
    }
    EXPECT_EQ(harness.counter("scrub_passes"), 0u);
}

TEST_F(ScrubberArchivesTest, OnlyACompleteScrubCountsAsAPass) {
    for (int starts = 0; starts < 4; ++starts) {
        set_scrub_rate(archives[0].content_bytes / 2);
        harness.start();
        harness.before_opening(archives[0].name(), [] {});
        harness.run_for(milliseconds(500));
        set_scrub_rate(1u << 20);  // the scrub has chosen its start
        for (int i = 0; i < 100 && harness.counter("scrub_passes") == 0; ++i) harness.run_for(milliseconds(100));
        EXPECT_EQ(harness.counter("scrub_passes"), 1u);
        EXPECT_TRUE(harness.was_opened());
    }
}

// A reload can set the rate to 0 at any time, here just before the pause after a read is computed.
TEST_F(ScrubberArchivesTest, ScrubStopsWhenDisabled) {
    set_scrub_rate(1u << 20);
    harness.before_opening(archives[1].name(), [&] { set_scrub_rate(0); });
    harness.run_for(seconds(2));
    EXPECT_TRUE(harness.was_opened());
    EXPECT_EQ(harness.counter("scrub_passes"), 0u);
}

// The results of two concurrent reads could be confused.
TEST_F(ScrubberArchivesTest, ReenabledScrubWaitsForPendingRead) {
    set_scrub_rate(1u << 20);
    harness.before_opening(archives[0].name(), [&] {
        for (uint64_t rate : {0, 1 << 20}) {
            set_scrub_rate(rate);
            harness.run_for(milliseconds(300));
        }
        EXPECT_EQ(harness.counter("scrub_bytes"), 0u);
    });
    EXPECT_TRUE(harness.run_until([&] { return harness.was_opened(); }));
    harness.run_for(seconds(1));
    EXPECT_EQ(harness.counter("scrub_passes"), 1u);
}

}  // namespace
}  // namespace raftd::sim
