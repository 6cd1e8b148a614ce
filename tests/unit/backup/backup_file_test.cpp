// Verifies that a backup file is either complete or absent after a power loss, and that invalid data from a
// member never gets the final file name. Also verifies that a backup directory always contains a usable backup.
#include <gtest/gtest.h>

#include "backup/backup_dir.h"
#include "backup/backup_file.h"
#include "backup/backup_reader.h"
#include "sim/world/machine.h"
#include "tests/support/backup_source.h"
#include "tests/support/faulty_files.h"

namespace raftd::backup {
namespace {

using BackupContents = std::vector<std::pair<std::string, std::string>>;

const BackupContents& sample_backup_files() {
    static const BackupContents contents = [] {
        sim::SimStorage storage;
        sim::SimFiles files(storage);
        storage.make_dir("/member");
        snapshot::BackupSource cluster(3);
        cluster.write_snapshot(files, "/member");
        return snapshot::backup_files(files, "/member");
    }();
    return contents;
}

Result<void> write_backup_contents(BackupFile& file, const BackupContents& contents, bool force) {
    TRY_VOID(file.open(force));
    for (const auto& [name, content] : contents) {
        TRY_VOID(file.begin_file(name, content.size()));
        // Write in chunks, as the data arrives from the network.
        for (size_t at = 0; at < content.size(); at += 700)
            TRY_VOID(file.write(as_bytes(content).subspan(at, std::min<size_t>(700, content.size() - at))));
    }
    return file.finish();
}

Result<void> save_test_backup(io::Files& files, const BackupContents& contents, bool force = false) {
    BackupFile file(files, "/backup/save", "7", 1000);
    auto result = write_backup_contents(file, contents, force);
    if (!result) file.discard();
    return result;
}

sim::SimStorage empty_backup_disk() {
    sim::SimStorage storage;
    storage.make_dir("/backup");
    storage.sync_dir("/");
    return storage;
}

std::vector<std::string> list_backup_dir(sim::SimStorage& storage) {
    int err = 0;
    return storage.list("/backup", err);
}

TEST(BackupFile, LeavesOnlyTheSyncedFileAndOverwritesOnlyWithForce) {
    sim::SimStorage storage = empty_backup_disk();
    sim::SimFiles files(storage);
    auto result = save_test_backup(files, sample_backup_files());
    ASSERT_TRUE(result) << result.error().message;
    EXPECT_EQ(list_backup_dir(storage), std::vector<std::string>{"save"});
    EXPECT_FALSE(storage.has_unsynced());
    auto again = save_test_backup(files, sample_backup_files());
    ASSERT_FALSE(again);
    EXPECT_EQ(again.error().code, Errc::conflict);
    EXPECT_TRUE(save_test_backup(files, sample_backup_files(), true));
    EXPECT_EQ(list_backup_dir(storage), std::vector<std::string>{"save"});
}

// In a world-writable directory, another user could have created the file in order to read the backup.
TEST(BackupFile, NeverWritesToExistingTemporaryFile) {
    sim::SimStorage storage = empty_backup_disk();
    sim::SimFiles files(storage);
    int err = 0;
    files.close(files.open("/backup/save.7.unfinished", io::OpenMode::create_new, err));
    ASSERT_FALSE(save_test_backup(files, sample_backup_files()));
    std::string content;
    ASSERT_EQ(io::read_file(files, "/backup/save.7.unfinished", 1000, content).error, 0);
    EXPECT_EQ(content, "");
    EXPECT_EQ(list_backup_dir(storage), std::vector<std::string>{"save.7.unfinished"});
}

// A backup takes a long time, so another process may create the target file in the meantime.
TEST(BackupFile, ReplacesConcurrentlyCreatedFileOnlyWithForce) {
    for (bool force : {false, true}) {
        sim::SimStorage storage = empty_backup_disk();
        sim::SimFiles files(storage);
        BackupFile file(files, "/backup/save", "7", 1000);
        ASSERT_TRUE(file.open(force));
        for (const auto& [name, content] : sample_backup_files()) {
            ASSERT_TRUE(file.begin_file(name, content.size()));
            ASSERT_TRUE(file.write(as_bytes(content)));
        }
        snapshot::put_file(files, "/backup/save", "theirs");
        auto result = file.finish();
        std::string content;
        ASSERT_EQ(io::read_file(files, "/backup/save", 1u << 20, content).error, 0);
        EXPECT_EQ(result.has_value(), force);
        EXPECT_EQ(content == "theirs", !force);
        if (result) continue;
        EXPECT_EQ(result.error().code, Errc::conflict) << result.error().message;
        file.discard();
        EXPECT_EQ(list_backup_dir(storage), std::vector<std::string>{"save"});
    }
}

TEST(BackupFile, DiscardsInvalidBackup) {
    for (size_t i = 0; i < sample_backup_files().size(); ++i) {
        BackupContents corrupt = sample_backup_files();
        corrupt[i].second[corrupt[i].second.size() / 2] ^= 4;
        BackupContents renamed = sample_backup_files();
        renamed[i].first = "../" + renamed[i].first;
        BackupContents incomplete = sample_backup_files();
        incomplete.erase(incomplete.begin() + static_cast<std::ptrdiff_t>(i));
        for (const BackupContents& contents : {corrupt, renamed, incomplete}) {
            sim::SimStorage storage = empty_backup_disk();
            sim::SimFiles files(storage);
            auto result = save_test_backup(files, contents);
            ASSERT_FALSE(result) << i;
            EXPECT_NE(result.error().code, Errc::ok);
            EXPECT_EQ(list_backup_dir(storage), std::vector<std::string>{});
        }
    }
}

TEST(BackupFile, PowerLossLeavesOldOrCompleteNewFile) {
    uint64_t new_count = 0, old_count = 0, calls = 0;
    sim::SimStorage before = empty_backup_disk();
    {
        sim::SimFiles files(before);
        snapshot::put_file(files, "/backup/save", "an older one");
        before.sync_dir("/backup");
    }
    bool reached = true;
    for (uint64_t n = 1; reached; ++n) {
        reached = false;
        for (uint64_t seed = 1; seed <= 4; ++seed) {
            SCOPED_TRACE("call " + std::to_string(n) + " seed " + std::to_string(seed));
            Random random(n * 10 + seed);
            sim::SimStorage storage = before;
            const uint64_t crash_at = storage.call_count() + n;
            storage.fault_hook = [&](uint64_t number, const sim::DiskCall&) {
                reached |= number == crash_at;
                return sim::DiskFault{0, number == crash_at};
            };
            {
                sim::SimWorld world(storage);
                world.machine().run(
                    [&] { (void)save_test_backup(world.machine().files(), sample_backup_files(), true); });
            }
            storage.fault_hook = nullptr;
            storage.crash(random, sim::CrashPolicy::sample(random));
            sim::SimFiles files(storage);
            std::string content;
            ASSERT_EQ(io::read_file(files, "/backup/save", 1u << 20, content).error, 0);
            if (content == "an older one") {
                ++old_count;
                continue;
            }
            ++new_count;
            auto backup = BackupReader::open(files, "/backup/save");
            ASSERT_TRUE(backup) << backup.error().message;
            EXPECT_TRUE(backup->verify());
            calls = n;
        }
    }
    printf("up to call %lu: new file %lu times, old file %lu times\n", calls, new_count, old_count);
    EXPECT_GT(new_count, 4u);
    EXPECT_GT(old_count, 40u);
}

/// Returns the backup files of a log with `rounds` rounds, followed by `added_archives` more archives.
BackupContents grown_backup_files(uint64_t rounds, uint32_t added_archives) {
    sim::SimStorage storage;
    sim::SimFiles files(storage);
    storage.make_dir("/member");
    snapshot::BackupSource cluster(rounds);
    cluster.add_archives(added_archives);
    cluster.write_snapshot(files, "/member");
    return snapshot::backup_files(files, "/member");
}

BackupDirWriter::Checks passing_checks() {
    return {[](uint64_t) { return Result<void>(); }, [](LogTime) { return true; }};
}

Result<void> save_with(BackupDirWriter& writer, const BackupContents& contents,
                       const BackupDirWriter::History& history = {}) {
    TRY_VOID(writer.open(std::nullopt, [] { return true; }));
    writer.set_history(history);
    for (const auto& [name, content] : contents) {
        if (writer.has_file(name)) continue;
        TRY_VOID(writer.begin_file(name, content.size()));
        TRY_VOID(writer.write(as_bytes(content)));
    }
    return writer.finish();
}

Result<void> save_into_test_dir(io::Files& files, const BackupContents& contents,
                                const BackupDirWriter::History& history = {}) {
    BackupDirWriter writer(files, "/backup", passing_checks());
    return save_with(writer, contents, history);
}

/// Verifies the backup directory and returns the content of CURRENT, or the error message if the backup is unusable.
std::string verified_current_line(io::Files& files, const std::string& dir = "/backup") {
    auto backup = open_backup_dir(files, dir);
    if (!backup) return backup.error().message;
    if (auto verified = backup->verify(); !verified) return verified.error().message;
    std::string line;
    io::read_file(files, dir + "/CURRENT", 1000, line);
    return line;
}

TEST(BackupDir, FollowsTheRoundsOfCleaningOnlyForward) {
    sim::SimStorage storage = empty_backup_disk();
    sim::SimFiles files(storage);
    storage.make_dir("/member");
    snapshot::BackupSource cluster(0);
    pb::Command rule, creation;
    rule.mutable_request()->mutable_change_rule()->set_pattern("audit");
    creation.mutable_request()->mutable_create_topics()->add_names("audit");
    for (const pb::Command& command : {rule, creation}) cluster.apply_entry(cluster.log.add(command));
    cluster.add_archives(3);
    cluster.plan_round();
    cluster.write_snapshot(files, "/member");
    const BackupContents slow = snapshot::backup_files(files, "/member");
    ASSERT_FALSE(cluster.clean_snapshot(files, "/member").kept.empty());
    const BackupContents fast = snapshot::backup_files(files, "/member");
    ASSERT_TRUE(save_into_test_dir(files, slow));
    ASSERT_TRUE(save_into_test_dir(files, fast));
    EXPECT_EQ(verified_current_line(files), fast.front().second);
    const Result<void> returned = save_into_test_dir(files, slow);
    ASSERT_FALSE(returned);
    EXPECT_EQ(returned.error().code, Errc::unavailable);
    EXPECT_EQ(verified_current_line(files), fast.front().second);
}

/// A backup of 90 archives that is too large for one save to check, because the minimum share is one byte.
struct LargeBackupDir : ::testing::Test {
    struct Save {
        size_t corruptions;
        bool is_fully_checked;
    };
    LargeBackupDir() {
        for (const auto& file : contents)
            if (snapshot::is_archive_name(file.first)) archives.push_back(file);
        EXPECT_TRUE(save().is_fully_checked);
    }

    Save save(uint64_t share_bytes_min = 1) {
        BackupDirWriter::Checks checks = passing_checks();
        checks.share_bytes_min = share_bytes_min;
        BackupDirWriter writer(files, "/backup", checks);
        EXPECT_TRUE(save_with(writer, contents));
        return {writer.corruptions().size(), writer.checked_bytes() == writer.archive_bytes()};
    }
    /// Flips a bit in the first frame of an archive, or in its footer.
    void corrupt(size_t archive, bool in_footer = false) {
        auto [name, content] = archives.at(archive);
        content[in_footer ? content.size() - 1 : 20] ^= 1;
        snapshot::put_file(files, "/backup/" + name, content);
    }

    const BackupContents contents = grown_backup_files(1, 90);
    BackupContents archives;
    sim::SimStorage storage = empty_backup_disk();
    sim::SimFiles files{storage};
};

TEST_F(LargeBackupDir, SaveReadsAShareOfTheFrames) {
    size_t frame_reads = 0;
    storage.fault_hook = [&](uint64_t, const sim::DiskCall& call) {
        frame_reads += call.op == sim::DiskOp::read && call.offset == 0 && call.path.ends_with(".zst");
        return sim::DiskFault{};
    };
    EXPECT_FALSE(save().is_fully_checked);
    EXPECT_GT(frame_reads, 0u);
    EXPECT_LT(frame_reads, archives.size() / 10);
}

TEST_F(LargeBackupDir, RotationReachesEveryArchiveInThirtySaves) {
    for (const size_t archive : {size_t{0}, archives.size() / 2, archives.size() - 1}) {
        corrupt(archive);
        int saves = 1;
        while (saves <= 30 && save().corruptions == 0) ++saves;
        EXPECT_LE(saves, 30) << archive;
        EXPECT_TRUE(open_backup_dir(files, "/backup").value().verify());
    }
}

TEST_F(LargeBackupDir, EverythingIsCheckedIfTheBackupIsSmallOrInDoubt) {
    corrupt(10);
    corrupt(50);
    EXPECT_EQ(save(UINT32_MAX).corruptions, 2u);

    corrupt(10);
    corrupt(50, true);
    EXPECT_EQ(save().corruptions, 2u) << "one corrupt index casts doubt on all archives";

    corrupt(10);
    corrupt(50);
    ASSERT_EQ(files.remove("/backup/check-position").error, 0);
    EXPECT_EQ(save().corruptions, 2u);
}

TEST(BackupDir, KeepsBackupIfSnapshotIsOlderDifferentOrCorrupt) {
    const BackupContents previous = grown_backup_files(3, 1), next = grown_backup_files(3, 2);
    sim::SimStorage before = empty_backup_disk();
    {
        sim::SimFiles files(before);
        ASSERT_TRUE(save_into_test_dir(files, previous));
    }
    const auto expect_failure = [&](const BackupContents& contents, Errc code) {
        sim::SimStorage storage = before;
        sim::SimFiles files(storage);
        const auto result = save_into_test_dir(files, contents);
        ASSERT_FALSE(result);
        EXPECT_EQ(result.error().code, code) << result.error().message;
        EXPECT_EQ(verified_current_line(files), previous.front().second);
        if (code != Errc::conflict) return;
        EXPECT_EQ(list_backup_dir(storage), list_backup_dir(before));
    };
    expect_failure(grown_backup_files(3, 0), Errc::conflict);  // older
    expect_failure(grown_backup_files(6, 0), Errc::conflict);  // longer, but with a different history
    // CURRENT, the manifest, the genesis, the state file and the new archive.
    for (size_t i : {size_t{0}, size_t{1}, size_t{2}, size_t{3}, next.size() - 1}) {
        SCOPED_TRACE(next[i].first);
        BackupContents corrupt = next, renamed = next, incomplete = next;
        corrupt[i].second[corrupt[i].second.size() / 2] ^= 4;
        renamed[i].first = "../" + renamed[i].first;
        incomplete.erase(incomplete.begin() + static_cast<std::ptrdiff_t>(i));
        for (const BackupContents& contents : {corrupt, renamed, incomplete}) expect_failure(contents, Errc::damaged);
    }
}

// A save that ignored an error would report a backup that is incomplete or not durable.
TEST(BackupFile, ReportsEveryFailedOrShortWrite) {
    fakes::FaultyFiles files;
    files.create_dir("/backup");
    // With force, the first call only tests whether the file exists.
    EXPECT_GT(files.fail_each_call([&] { return save_test_backup(files, sample_backup_files(), true); }, 1), 30u);
    const std::string complete = files.content("/backup/save");
    files.short_write_at = 3;
    EXPECT_TRUE(save_test_backup(files, sample_backup_files(), true).error().message.ends_with(std::strerror(ENOSPC)));
    files.fails_at = 1;  // a file that cannot be opened may still exist
    EXPECT_EQ(save_test_backup(files, sample_backup_files()).error().code, Errc::io);
    EXPECT_TRUE(files.content("/backup/save") == complete);
}

TEST(BackupDir, FailedCallOrShortWriteLeavesAUsableBackup) {
    const BackupContents previous = grown_backup_files(1, 0), next = grown_backup_files(1, 2);
    for (const auto countdown : {&fakes::FaultyFiles::short_write_at, &fakes::FaultyFiles::fails_at}) {
        for (uint64_t nth = 1;; ++nth) {
            SCOPED_TRACE(nth);
            fakes::FaultyFiles files;
            files.create_dir("/backup");
            files.sync_dir("/");
            ASSERT_TRUE(save_into_test_dir(files, previous));
            files.*countdown = nth;
            const bool is_saved = save_into_test_dir(files, next).has_value();
            const bool has_failed = std::exchange(files.*countdown, 0) == 0;
            const std::string line = verified_current_line(files);
            ASSERT_TRUE(line == next.front().second || (!is_saved && line == previous.front().second)) << line;
            files.power_cut();
            ASSERT_TRUE(!is_saved || files.content("/backup/CURRENT") == next.front().second);
            if (!has_failed) break;
        }
    }
}

TEST(BackupDir, WritesNothingIfInterruptedOrOutOfSpace) {
    const BackupContents next = grown_backup_files(1, 2);
    sim::SimStorage storage = empty_backup_disk();
    sim::SimFiles files(storage);
    ASSERT_TRUE(save_into_test_dir(files, grown_backup_files(1, 0)));
    const std::vector<std::string> before = list_backup_dir(storage);
    uint64_t needed = 0;
    const auto check_space = [&](uint64_t bytes) {
        needed = bytes;
        return Result<void>(error(Errc::io, "full"));
    };
    BackupDirWriter writer(files, "/backup", {check_space, [](LogTime) { return true; }});
    EXPECT_EQ(writer.open(std::nullopt, [] { return false; }).error().code, Errc::failed);
    ASSERT_TRUE(writer.open(std::nullopt, [] { return true; }));
    ASSERT_TRUE(writer.begin_file(next[0].first, next[0].second.size()) && writer.write(as_bytes(next[0].second)));
    ASSERT_TRUE(writer.begin_file(next[1].first, next[1].second.size()));
    EXPECT_EQ(writer.write(as_bytes(next[1].second)).error().message, "full");
    // The manifest, the state file and the two new archives.
    EXPECT_EQ(needed, next[1].second.size() + next[3].second.size() + next[next.size() - 2].second.size() +
                          next.back().second.size());
    EXPECT_EQ(list_backup_dir(storage), before);
}

// The two histories end at the same index, so comparing only their lengths would replace the backup.
TEST(BackupDir, RefusesDifferentHistoryOfTheSameLength) {
    sim::SimStorage storage = empty_backup_disk();
    sim::SimFiles files(storage);
    ASSERT_TRUE(save_into_test_dir(files, grown_backup_files(1, 1)));
    snapshot::BackupSource other(1);
    other.log.now_ms += 1;
    other.add_archives(1);
    storage.make_dir("/member");
    other.write_snapshot(files, "/member");
    const auto result = save_into_test_dir(files, snapshot::backup_files(files, "/member"));
    ASSERT_FALSE(result);
    EXPECT_NE(result.error().message.find("different history"), std::string::npos) << result.error().message;
}

// A valid archive must not be stored under the name of another archive.
TEST(BackupDir, RefusesSwappedArchive) {
    BackupContents contents = grown_backup_files(1, 1);
    contents.back().second = contents[contents.size() - 2].second;
    sim::SimStorage storage = empty_backup_disk();
    sim::SimFiles files(storage);
    EXPECT_EQ(save_into_test_dir(files, contents).error().code, Errc::damaged);
    EXPECT_EQ(std::ranges::count(list_backup_dir(storage), contents.back().first), 0);
}

TEST(BackupDir, RefusesNewerCorruptOrForeignLabel) {
    sim::SimStorage storage = empty_backup_disk();
    sim::SimFiles files(storage);
    ASSERT_TRUE(save_into_test_dir(files, sample_backup_files()));
    const std::string other_id(32, '1');
    const std::tuple<std::string, Errc, Errc> cases[] = {
        {"raftd backup directory 3\n", Errc::too_new, Errc::too_new},
        {"raftd backup directory 1\ncluster " + other_id + "\ntls off\n", Errc::too_new, Errc::too_new},
        {"raftd backup directory 2\ncluster 1\n", Errc::damaged, Errc::damaged},
        {"notes", Errc::damaged, Errc::damaged},
        {"raftd backup directory 2\ncluster " + other_id + "\ntls off\n", Errc::damaged, Errc::conflict}};
    for (const auto& [label, read_code, save_code] : cases) {
        snapshot::put_file(files, "/backup/BACKUP", label);
        EXPECT_EQ(open_backup_dir(files, "/backup").error().code, read_code) << label;
        EXPECT_EQ(save_into_test_dir(files, sample_backup_files()).error().code, save_code) << label;
    }
}

/// A file system without hard links, on which a generation consists of copies.
struct FilesWithoutLinks : sim::SimFiles {
    using SimFiles::SimFiles;
    io::FileResult link(std::string_view, std::string_view) override { return {EPERM}; }
};

// Detects a missing sync, a removal before the switch, and leftovers that block the next save.
TEST(BackupDir, PowerLossLeavesPreviousOrNewBackup) {
    const BackupContents previous = grown_backup_files(1, 0), next = grown_backup_files(1, 2);
    for (const auto& [has_previous, has_links] : {std::pair(false, true), {true, true}, {true, false}}) {
        sim::SimStorage before = empty_backup_disk();
        if (has_previous) {
            sim::SimFiles files(before);
            ASSERT_TRUE(save_into_test_dir(files, previous));
        }
        bool is_saved = false;
        for (uint64_t run = 0; !is_saved || run % 4 != 0; ++run) {  // four power losses at each call
            SCOPED_TRACE("run " + std::to_string(run));
            Random random(run + 1);
            sim::SimStorage storage = before;
            const uint64_t crash_at = storage.call_count() + 1 + run / 4;
            ASSERT_LT(run, 4000u) << "the save never succeeds";
            storage.fault_hook = [&](uint64_t number, const sim::DiskCall&) {
                return sim::DiskFault{0, number == crash_at};
            };
            {
                sim::SimFiles linking(storage);
                FilesWithoutLinks copying(storage);
                sim::SimFiles& failing = has_links ? linking : copying;
                failing.set_in_job(true);  // after the power loss, calls fail instead of throwing in a destructor
                is_saved = save_into_test_dir(failing, next).has_value();
            }
            storage.fault_hook = nullptr;
            storage.crash(random, sim::CrashPolicy::sample(random));
            sim::SimFiles files(storage);
            if (const std::string line = verified_current_line(files); line != next.front().second) {
                ASSERT_FALSE(is_saved) << line;
                ASSERT_TRUE(!has_previous || line == previous.front().second) << line;
            }
            const auto resumed = save_into_test_dir(files, next);
            ASSERT_TRUE(resumed) << resumed.error().message;
            ASSERT_EQ(verified_current_line(files), next.front().second);
            // A power loss before the switch can leave an additional generation, but never a partial one.
            const std::vector<std::string> generations = Generations(files, "/backup").list().value();
            ASSERT_TRUE(!has_previous || !generations.empty());
            for (const std::string& name : generations)
                ASSERT_EQ(verified_current_line(files, "/backup/" + name),
                          (has_previous ? previous : next).front().second);
            ASSERT_EQ(list_backup_dir(storage).size(), next.size() + 1 + generations.size());  // including BACKUP
        }
    }
}

// A wrong clock on this machine or on the member must not delete the only backup from before a mistake.
TEST(BackupDir, GenerationExpiresOnlyByBothClocks) {
    sim::SimStorage storage = empty_backup_disk();
    sim::SimFiles files(storage);
    const auto count_after_save = [&](uint32_t archives, uint64_t own_s, uint64_t member_s) {
        BackupDirWriter::History history{seconds(100), WallTime{own_s * 1000}};
        history.member.set_time_ms(member_s * 1000);
        history.member.set_trusted_time_ms(member_s * 1000);
        EXPECT_TRUE(save_into_test_dir(files, grown_backup_files(1, archives), history));
        return Generations(files, "/backup").list().value().size();
    };
    EXPECT_EQ(count_after_save(0, 1000, 1000), 0u);
    EXPECT_EQ(count_after_save(1, 5, 1000), 1u);
    EXPECT_EQ(count_after_save(1, 1090, 1090), 1u);
    EXPECT_EQ(count_after_save(1, 9000, 1090), 1u);
    EXPECT_EQ(count_after_save(1, 1090, 9000), 1u);
    EXPECT_EQ(count_after_save(1, 1110, 1110), 0u);
}

}  // namespace
}  // namespace raftd::backup
