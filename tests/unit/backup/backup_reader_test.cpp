// Tests reading backup files. An invalid backup must be rejected with a clear error and bounded memory use.
#include <gtest/gtest.h>

#include <cctype>
#include <cerrno>

#include "backup/restore.h"
#include "base/checksum.h"
#include "base/format.h"
#include "base/random.h"
#include "tests/support/backup_source.h"
#include "tests/support/faulty_files.h"
#include "tests/support/hex.h"

namespace raftd::backup {
namespace {

using namespace snapshot;

using Contents = std::vector<std::pair<std::string, std::string>>;

struct BackupRig {
    BackupSource cluster;
    raftd::fakes::FaultyFiles files;
    Contents contents;

    BackupRig() {
        files.create_dir("/member");
        cluster.write_snapshot(files, "/member");
        contents = backup_files(files, "/member");
        write_tar(make_tar(contents));
    }
    void write_tar(const std::string& tar) { files.put("/save", tar); }
    Result<void> open_and_verify() {
        TRY(backup, BackupReader::open(files, "/save"));
        return backup.verify();
    }
    /// Expects that `tar` is rejected and returns the error.
    Error expect_rejected(const std::string& tar) {
        write_tar(tar);
        Result<void> result = open_and_verify();
        EXPECT_FALSE(result);
        return result ? Error{} : result.error();
    }
    size_t index_of(std::string_view name) const {
        for (size_t i = 0; i < contents.size(); ++i)
            if (contents[i].first.starts_with(name)) return i;
        ADD_FAILURE() << name;
        return 0;
    }
};

/// Returns `tar` with `bytes` at offset `at` of the header at offset `header`, and an updated checksum.
std::string with_tar_field(std::string tar, size_t header, size_t at, std::string_view bytes) {
    tar.replace(header + at, bytes.size(), bytes);
    std::fill_n(tar.begin() + static_cast<std::ptrdiff_t>(header) + 148, 8, ' ');
    unsigned sum = 0;
    for (size_t i = 0; i < kTarBlockBytes; ++i) sum += static_cast<unsigned char>(tar[header + i]);
    char digits[9];
    std::snprintf(digits, sizeof digits, "%06o", sum);
    tar.replace(header + 148, 7, std::string(digits, 7));
    return tar;
}

TEST(Backup, RoundTripsMemberSnapshot) {
    BackupRig rig;
    auto backup = BackupReader::open(rig.files, "/save");
    ASSERT_TRUE(backup) << backup.error().message;
    EXPECT_EQ(backup->snapshot().at, rig.cluster.log.end);
    EXPECT_EQ(backup->genesis().cluster_id, rig.cluster.genesis.cluster_id);
    EXPECT_GE(backup->snapshot().archives.size(), 3u);
    EXPECT_EQ(backup->bytes(), rig.files.content("/save").size());
    EXPECT_EQ(BackupReader::open_directory(rig.files, "/member")->bytes(), 0u) << "a directory has no tar size";
    auto verified = backup->verify();
    EXPECT_TRUE(verified) << verified.error().message;
    auto state = backup->open_state();
    ASSERT_TRUE(state) << state.error().message;
    auto loaded = state::State::load(rig.cluster.limits, *state);
    ASSERT_TRUE(loaded) << loaded.error().message;
    EXPECT_EQ(loaded->digest(), rig.cluster.state.digest());
    EXPECT_TRUE(looks_like_backup(rig.files, "/save"));
    EXPECT_FALSE(looks_like_backup(rig.files, "/member/" + rig.contents.back().first));
    EXPECT_EQ(raw(next_member_id(*backup).value()), 7u) << "ID 6 belonged to a former member";
}

TEST(Backup, ReportsEveryIoError) {
    BackupRig rig;
    EXPECT_GT(rig.files.fail_each_call([&] { return rig.open_and_verify(); }), 25u);

    auto backup = BackupReader::open(rig.files, "/save");
    ASSERT_TRUE(backup);
    const ClusterId other{7, 8};
    RestorePlan plan{.cluster_id = other, .cluster_name = "other", .members = {}, .restore_point = {}};
    plan.members.push_back({NodeId{7}, "m1", "h:1", "h:2", genesis_incarnation(other, NodeId{7}), false, 0});
    auto cut = find_restore_point(*backup, {.by = RestoreTarget::By::lsn, .value = rig.cluster.batch_ends[7]});
    ASSERT_TRUE(cut) << cut.error().message;
    plan.restore_point = *cut;
    uint64_t tries = 0;
    auto try_restore = [&] {
        return restore_data_dir(rig.files, "/restored" + std::to_string(++tries), *backup, plan, NodeId{7});
    };
    EXPECT_GT(rig.files.fail_each_call(try_restore), 40u);
    plan.restore_point.reset();
    EXPECT_GT(rig.files.fail_each_call(try_restore), 40u);
    EXPECT_EQ(restore_data_dir(rig.files, "/other", *backup, plan, NodeId{8}).error().code, Errc::bad_input);
}

TEST(Backup, FilesAreReadOnly) {
    BackupRig rig;
    auto backup = BackupReader::open(rig.files, "/save");
    ASSERT_TRUE(backup);
    io::Files& files = backup->files();
    int err = 0;
    EXPECT_EQ(files.open("/save/CURRENT", io::OpenMode::truncate, err), io::kNoFile);
    EXPECT_EQ(err, EROFS);
    for (const char* outside : {"/etc/passwd", "/save/../member/CURRENT", "/save", "/save-CURRENT"})
        EXPECT_EQ(files.open(outside, io::OpenMode::read, err), io::kNoFile) << outside;
    const io::FileId file = files.open("/save/CURRENT", io::OpenMode::read, err);
    ASSERT_NE(file, io::kNoFile);
    for (const io::FileResult& refused :
         {files.write(file, 0, {}), files.sync(file), files.fill_zeros(file, 0, 1), files.sync_dir("/save"),
          files.rename("/save/CURRENT", "/save/x"), files.create_dir("/save/x"), files.remove("/save/CURRENT")})
        EXPECT_EQ(refused.error, EROFS);
    EXPECT_EQ(files.list("/", err).size(), 0u);
    EXPECT_EQ(files.list("/save", err).size(), rig.contents.size());
}

TEST(Backup, AcceptsTarRepackedByOtherTools) {
    BackupRig rig;
    std::string tar = make_tar(rig.contents);
    tar = with_tar_field(tar, 0, 257, std::string_view("ustar  \0", 8));  // GNU tar's magic
    tar = with_tar_field(tar, 0, 100, std::string_view("0000644\0", 8));  // different mode and owner
    tar = with_tar_field(tar, 0, 265, "root");
    tar = with_tar_field(tar, 0, 156, std::string_view("\0", 1));  // the legacy type of a regular file
    tar.resize(tar.size() + 8192);                                 // padding to a full tar record
    rig.write_tar(tar);
    auto result = rig.open_and_verify();
    EXPECT_TRUE(result) << result.error().message;
}

TEST(Backup, RejectsUnexpectedFileNames) {
    BackupRig rig;
    for (const char* name :
         {"../CURRENT", "/etc/passwd", "a/b", ".", "..", "CURRENT/", "x", "manifest-.json", "manifest-123456",
          "manifest-../1.json", "state-", "state-1x", "1-2-zz.zst", "LOCK", "identity.toml"}) {
        std::string field(name);
        field.resize(100);
        const Error failure = rig.expect_rejected(with_tar_field(make_tar(rig.contents), 0, 0, field));
        EXPECT_EQ(failure.code, Errc::damaged) << name;
        EXPECT_NE(failure.message.find("unexpected file name in a backup"), std::string::npos)
            << name << ": " << failure.message;
    }
}

TEST(Backup, RejectsNonRegularFiles) {
    BackupRig rig;
    const std::string tar = make_tar(rig.contents);
    for (char type : {'1', '2', '3', '4', '5', '6', '7', 'x', 'g', 'L', 'K', 'S', 'M', '\x01', '\x7f', '\xff'}) {
        const Error failure = rig.expect_rejected(with_tar_field(tar, 0, 156, std::string_view(&type, 1)));
        EXPECT_EQ(failure.code, Errc::damaged);
        EXPECT_NE(failure.message.find("not a regular file"), std::string::npos) << failure.message;
        EXPECT_EQ(failure.message.ends_with("(type ?)"), std::isalnum(static_cast<unsigned char>(type)) == 0);
    }
    EXPECT_EQ(rig.expect_rejected(with_tar_field(tar, 0, 157, "target")).code, Errc::damaged);
    EXPECT_EQ(rig.expect_rejected(with_tar_field(tar, 0, 345, "folder")).code, Errc::damaged);
}

TEST(Backup, RejectsInvalidSizes) {
    BackupRig rig;
    const std::string tar = make_tar(rig.contents);
    for (std::string_view size :
         {std::string_view("77777777777\0", 12), std::string_view("00000000000\0", 12),
          std::string_view("00000000400\0", 12), std::string_view("-0000000001\0", 12),
          std::string_view("999999999999", 12), std::string_view("            ", 12),
          std::string_view("\x80\0\0\0\0\0\0\0\0\0\0\x10", 12), std::string_view("1e3\0\0\0\0\0\0\0\0\0", 12)}) {
        const Error failure = rig.expect_rejected(with_tar_field(tar, 0, 124, size));
        EXPECT_EQ(failure.code, Errc::damaged) << failure.message;
    }
    std::string bad_checksum = tar;
    bad_checksum[150] = '7';  // a digit of the checksum
    EXPECT_NE(rig.expect_rejected(bad_checksum).message.find("checksum"), std::string::npos);
}

TEST(Backup, RejectsTruncationAndTrailingData) {
    BackupRig rig;
    const std::string tar = make_tar(rig.contents);
    for (size_t bytes = 0; bytes < tar.size(); bytes += bytes < 2048 ? 101 : 512) {
        const Error failure = rig.expect_rejected(tar.substr(0, bytes));
        EXPECT_EQ(failure.code, bytes < kTarBlockBytes ? Errc::bad_input : Errc::damaged) << bytes << failure.message;
    }
    EXPECT_EQ(rig.expect_rejected(tar + std::string(512, 'x')).code, Errc::damaged);
    EXPECT_EQ(rig.expect_rejected(tar + std::string(4u << 20, '\0')).code, Errc::damaged);
    EXPECT_EQ(rig.expect_rejected("#!/bin/sh\n" + std::string(4096, 'x')).code, Errc::bad_input);
}

// Otherwise an operator who is told that the backup is unusable discards the only copy of the data.
TEST(Backup, SaysHowToUndoWhatOtherToolsDid) {
    BackupRig rig;
    const std::string tar = make_tar(rig.contents), nohup = "nohup: ignoring input\n";
    std::string with_crlf;
    for (const char c : tar) with_crlf += c == '\n' ? std::string("\r\n") : std::string(1, c);

    const struct {
        std::string content, message, hint;
    } cases[] = {
        {tar + "sha256 1234\n", "other data follows", fmt::format("head -c {} /save >", tar.size())},
        {tar + std::string(4u << 20, '\0'), "other data follows", fmt::format("head -c {} /save >", tar.size())},
        {tar + "done\n" + tar, "another backup was appended", fmt::format("tail -c +{} /save >", tar.size() + 6)},
        {nohup + tar, "22 bytes of other data", "tail -c +23 /save >"},
        {with_crlf, "CR LF", "binary mode"},
        {"\xff\xfe" + tar, "UTF-16", "save the backup again"},
        {"\x1f\x8b\x08", "compressed with gzip", "gzip -dc /save >"},
        {"\x28\xb5\x2f\xfd" + tar, "compressed with zstd", "zstd -dc /save >"},
        {"", "is empty", "has failed"},
        {tar.substr(0, tar.size() / 2), "is truncated", "join all of its parts"},
        {with_tar_field(tar, 0, 156, "5"), "not a regular file", "tar --format=ustar"},
        {with_tar_field(tar, 0, 156, "x"), "not a regular file", "tar --format=ustar"},
        {with_tar_field(tar, 0, 156, "x").substr(0, 1024) + tar, "not a regular file", "tar --format=ustar"},
        {with_tar_field(tar, 0, 0, "./CURRENT"), "unexpected file name", "tar --format=ustar"},
    };
    for (const auto& [content, message, hint] : cases) {
        const Error failure = rig.expect_rejected(content);
        EXPECT_NE(failure.message.find(message), std::string::npos) << failure.message;
        EXPECT_NE(failure.hint.find(hint), std::string::npos) << message << ": " << failure.hint;
    }
}

TEST(Backup, AdvisesUpgradeForBackupOfNewerVersion) {
    for (const std::string key : {"\"format\":", "\"feature_level\":"}) {
        BackupRig rig;
        std::string& current = rig.contents[rig.index_of("CURRENT")].second;
        const std::string name = current.substr(0, current.find(' '));
        std::string& manifest = rig.contents[rig.index_of(name)].second;
        manifest.insert(manifest.find(key) + key.size(), "9");
        current = fmt::format("{} {:016x}\n", name, checksum(as_bytes(manifest)));

        Contents with_unknown_file = rig.contents;
        with_unknown_file.emplace_back("index-1", "x");
        for (const Contents& contents : {rig.contents, with_unknown_file}) {
            const Error failure = rig.expect_rejected(make_tar(contents));
            EXPECT_EQ(failure.code, Errc::too_new) << failure.message;
            EXPECT_TRUE(failure.hint.starts_with("upgrade raftctl")) << failure.hint;
        }
    }
}

TEST(Backup, RejectsMissingDuplicateOrExtraFiles) {
    BackupRig rig;
    for (size_t i = 0; i < rig.contents.size(); ++i) {
        Contents incomplete = rig.contents;
        incomplete.erase(incomplete.begin() + static_cast<std::ptrdiff_t>(i));
        EXPECT_EQ(rig.expect_rejected(make_tar(incomplete)).code, Errc::damaged) << i;
        Contents duplicated = rig.contents;
        duplicated.push_back(rig.contents[i]);
        EXPECT_NE(rig.expect_rejected(make_tar(duplicated)).message.find("appears twice"), std::string::npos) << i;
        Contents longer = rig.contents;
        longer[i].second += 'x';
        EXPECT_EQ(rig.expect_rejected(make_tar(longer)).code, Errc::damaged) << i;
    }
    Contents extra = rig.contents;
    extra.emplace_back("state-7", "x");
    EXPECT_NE(rig.expect_rejected(make_tar(extra)).message.find("is not listed in the manifest"), std::string::npos);
}

TEST(Backup, DetectsBitFlipsInContent) {
    BackupRig rig;
    Random random(5);
    const std::string tar = make_tar(rig.contents);
    uint64_t padding = 0;
    for (int i = 0; i < 400; ++i) {
        std::string corrupt = tar;
        const size_t at = random.below(tar.size());
        corrupt[at] = static_cast<char>(corrupt[at] ^ (1 << random.below(8)));
        rig.write_tar(corrupt);
        // Only flips in padding or in ignored fields (mode, owner, time) may go undetected.
        padding += rig.open_and_verify().has_value();
    }
    EXPECT_LT(padding, 200u);
    for (const auto& [name, content] : rig.contents) {
        for (int i = 0; i < 40; ++i) {
            Contents corrupt = rig.contents;
            std::string& bytes = corrupt[rig.index_of(name)].second;
            const size_t at = random.below(bytes.size());
            bytes[at] = static_cast<char>(bytes[at] ^ (1 << random.below(8)));
            EXPECT_EQ(rig.expect_rejected(make_tar(corrupt)).code, Errc::damaged) << name << " at " << at;
        }
    }
}

// The format of a backup must not change by accident. The fixture is in tests/support/golden/.
TEST(Backup, ReadsGoldenFile) {
    raftd::fakes::FaultyFiles files;
    files.put("/save", std::string(as_text(read_hex("save.hex"))));
    auto backup = BackupReader::open(files, "/save");
    ASSERT_TRUE(backup) << backup.error().message;
    EXPECT_TRUE(backup->verify());
    EXPECT_EQ(backup->snapshot().at.lsn_next, Lsn{2});
    EXPECT_EQ(to_hex(backup->snapshot().archives[0].hash).substr(0, 8), "8491a10d");
}

// H14: the chain exposes an archive that is valid by itself but belongs to a different history.
TEST(Backup, DetectsArchiveFromDifferentHistory) {
    BackupRig rig;
    BackupSource other(2);
    raftd::fakes::FaultyFiles files;
    files.create_dir("/member");
    other.write_snapshot(files, "/member");
    Contents foreign = backup_files(files, "/member"), mixed = rig.contents;
    mixed.back().second = foreign.back().second;
    EXPECT_EQ(rig.expect_rejected(make_tar(mixed)).code, Errc::damaged);
    Contents swapped = rig.contents;
    std::swap(swapped.back().second, swapped[swapped.size() - 2].second);
    EXPECT_EQ(rig.expect_rejected(make_tar(swapped)).code, Errc::damaged);
}

// A file that is empty or consists of full blocks has no padding.
TEST(TarWriter, PadsOnlyUpToTheNextBlock) {
    const Contents contents{{"empty", ""}, {"block", std::string(kTarBlockBytes, 'x')}, {"byte", "y"}};
    raftd::fakes::FaultyFiles files;
    files.put("/tar", make_tar(contents));
    auto tar = TarFiles::open(files, "/tar", [](std::string_view) { return kTarFileBytesMax; });
    ASSERT_TRUE(tar) << tar.error().message;
    EXPECT_EQ((*tar)->bytes(), 5 * kTarBlockBytes + kTarEndBytes);
    for (const auto& [name, content] : contents) {
        std::string actual;
        EXPECT_EQ(io::read_file(**tar, "/tar/" + name, 1000, actual).error, 0);
        EXPECT_EQ(actual, content);
    }
}

// Otherwise a backup to a full disk or a closed pipe would be reported as complete.
TEST(TarWriter, ReportsEverySinkError) {
    for (uint64_t failing = 1; failing <= 5; ++failing) {  // header, content, padding, end, no failure
        uint64_t calls = 0, written = 0;
        TarWriter writer(
            [&](ByteView bytes) -> Result<void> {
                ++calls;
                if (calls == failing) return error(Errc::io, "full");
                written += bytes.size();
                return {};
            },
            0);
        EXPECT_EQ(writer.begin_file("a", 3) && writer.add(as_bytes("abc")) && writer.finish(), failing == 5);
        EXPECT_EQ(writer.bytes(), written);
    }
}

// The size is queried once, before the headers are read. Another process may still be writing or overwriting
// the file.
TEST(Backup, ReportsConcurrentResizeAsTruncation) {
    struct ResizingFiles final : raftd::fakes::FaultyFiles {
        uint64_t bytes = 0;
        io::FileResult size(io::FileId) override { return {0, bytes}; }
    } files;
    const std::string tar = make_tar(BackupRig().contents);
    files.put("/save", tar);
    for (const auto& [bytes, message] : {std::pair(size_t{100}, "at byte 0: CURRENT is truncated"),
                                         std::pair(tar.size() + 1, "the tar file is truncated")}) {
        files.bytes = bytes;
        auto backup = BackupReader::open(files, "/save");
        ASSERT_FALSE(backup);
        EXPECT_TRUE(backup.error().message.ends_with(message)) << backup.error().message;
    }
}

TEST(Backup, MissingOrUnreadableFileIsNotABackup) {
    BackupRig rig;
    auto missing = BackupReader::open(rig.files, "/nowhere");
    ASSERT_FALSE(missing);
    EXPECT_EQ(missing.error().code, Errc::not_found);
    EXPECT_FALSE(looks_like_backup(rig.files, "/nowhere"));
    rig.files.fails_at = 2;  // the read
    EXPECT_FALSE(looks_like_backup(rig.files, "/save"));
}

// The names of backup files come from a member, and the name field of a tar header has only 100 bytes.
TEST(Backup, RejectsNamesTooLongForTar) {
    EXPECT_GT(backup_file_bytes_max("state-" + std::string(94, '1')), 0u);
    EXPECT_EQ(backup_file_bytes_max("state-" + std::string(95, '1')), 0u);
}

// All users of BackupReader assume that there is a snapshot.
TEST(Backup, RejectsGenesisWithoutSnapshot) {
    BackupRig rig;
    ASSERT_TRUE(create_data_dir(rig.files, "/new", source_genesis(), NodeId{1}));
    auto from_dir = BackupReader::open_directory(rig.files, "/new/snapshot");
    ASSERT_FALSE(from_dir);
    EXPECT_EQ(from_dir.error().code, Errc::not_found);
    Contents contents;
    for (const std::string name : {"CURRENT", "manifest-0.json"})
        contents.emplace_back(name, rig.files.content("/new/snapshot/" + name));
    EXPECT_EQ(rig.expect_rejected(make_tar(contents)).message, "/save: contains a genesis manifest but no snapshot");
}

// H14: every file is intact and every hash matches, but the log started from a different genesis.
TEST(Backup, DetectsLogFromDifferentGenesis) {
    BackupRig rig;
    SnapshotManifest manifest = *read_current(rig.files, "/member")->snapshot;
    Genesis other = source_genesis();
    other.min_members = 3;
    manifest.genesis_hash = genesis_hash(other);
    ASSERT_TRUE(write_genesis(rig.files, "/member", other));
    ASSERT_TRUE(publish(rig.files, "/member", manifest));
    EXPECT_EQ(rig.expect_rejected(make_tar(backup_files(rig.files, "/member"))).message,
              "/save: the first archive does not start at the genesis");
}

// A partially verified backup must not be reported as valid.
TEST(Backup, InterruptedVerificationFails) {
    BackupRig rig;
    auto result = BackupReader::open(rig.files, "/save")->verify([](size_t archive) { return archive == 0; });
    ASSERT_FALSE(result);
    EXPECT_EQ(result.error().message, "interrupted");
}

}  // namespace
}  // namespace raftd::backup
