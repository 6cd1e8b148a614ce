// A fetched snapshot file is accepted only after it has been incrementally verified and synced. A file that
// fails verification is removed so that it is fetched again.
#include "snapshot/fetched_file.h"

#include <gtest/gtest.h>

#include "tests/support/archive_log.h"
#include "tests/support/faulty_files.h"
#include "tests/support/memory_store.h"

namespace raftd::snapshot {
namespace {

const std::string kFetchedPath = "/s/file.0123456789abcdef.part";

struct FetchedFiles : ::testing::Test {
    fakes::FaultyFiles files;
    FetchedFile::Expected archive, state;
    std::string archive_bytes, state_bytes;

    FetchedFiles() {
        files.create_dir("/s");
        files.sync_dir("/");
        ArchiveLog log({Index{1000}, Term{2}, 42, Lsn{500}, LogTime{1000}});
        Random random(7);
        log.add_random(random, 3000, 1500);
        ArchiveWriter writer("/s", log.before, 1);
        EXPECT_TRUE(writer.add(files, log.view()));
        archive.archive = *writer.finish(files);
        archive.name = archive.archive->name();
        archive_bytes = files.content("/s/" + archive.name);
        MemoryStore store;
        store.keys = {{"p/1", std::string(3'000'000, 'x')}};
        state.state = *write_state_file(files, "/s", {Index{33}, Term{2}, 5, Lsn{9}, LogTime{7}}, store);
        state.name = state.state->name;
        state_bytes = files.content("/s/" + state.name);
    }
    /// Writes `bytes` to kFetchedPath without syncing the content.
    void write_fetched(const std::string& bytes) {
        int error = 0;
        const io::FileId file = files.open(kFetchedPath, io::OpenMode::truncate, error);
        files.write(file, 0, as_bytes(bytes));
        files.close(file);
        files.sync_dir("/s");
    }
    /// Returns the number of steps needed to accept the file, or 0 if the file was rejected and removed.
    uint64_t verify_fetched(const std::string& bytes, const FetchedFile::Expected& expected) {
        write_fetched(bytes);
        FetchedFile fetched(kFetchedPath, expected);
        for (uint64_t steps = 1;; ++steps) {
            const Result<bool> done = fetched.verify_step(files);
            if (!done) {
                EXPECT_FALSE(files.exists(kFetchedPath)) << done.error().message;
                return 0;
            }
            if (*done) return steps;
        }
    }
};

TEST_F(FetchedFiles, VerifiesIncrementallyAndSurvivesPowerLoss) {
    for (const auto& [expected, bytes] : {std::pair(archive, archive_bytes), std::pair(state, state_bytes)}) {
        EXPECT_GT(verify_fetched(bytes, expected), 2u);
        files.power_cut();
        EXPECT_EQ(files.content(kFetchedPath), bytes);
    }
}

TEST_F(FetchedFiles, RejectsAndRemovesMismatchedFile) {
    for (const auto& [expected, bytes] : {std::pair(archive, archive_bytes), std::pair(state, state_bytes)}) {
        for (size_t at : {size_t{100}, bytes.size() / 2, bytes.size() - 1}) {
            std::string corrupt = bytes;
            corrupt[at] = static_cast<char>(corrupt[at] ^ 1);
            EXPECT_EQ(verify_fetched(corrupt, expected), 0u) << expected.name << " at " << at;
        }
        EXPECT_EQ(verify_fetched(bytes.substr(0, bytes.size() - 1), expected), 0u);
        EXPECT_EQ(verify_fetched({}, expected), 0u);
    }
    EXPECT_EQ(verify_fetched(state_bytes, archive), 0u);
    EXPECT_EQ(verify_fetched(archive_bytes, state), 0u);
}

TEST_F(FetchedFiles, ReportsIoErrorAndRemovesFile) {
    for (FetchedFile::Expected expected : {archive, state}) {
        expected.is_resumed = true;
        const std::string& bytes = expected.archive ? archive_bytes : state_bytes;
        auto try_verify = [&]() -> Result<void> {
            const uint64_t nth = std::exchange(files.fails_at, 0);
            write_fetched(bytes);
            files.fails_at = nth;
            FetchedFile fetched(kFetchedPath, expected);
            for (;;) {
                const Result<bool> done = fetched.verify_step(files);
                EXPECT_TRUE(done || !files.exists(kFetchedPath));
                if (!done) return done.error();
                if (*done) return {};
            }
        };
        EXPECT_GT(files.fail_each_call(try_verify, 1), 8u);  // failing to drop the cache is harmless
    }
}

// Members may compress the same content differently.
TEST_F(FetchedFiles, ComparesArchivesByContent) {
    FetchedFile::Expected expected = archive;
    --expected.archive->file_bytes;
    EXPECT_GT(verify_fetched(archive_bytes, expected), 0u);
    expected = archive;
    expected.archive->end.term = expected.archive->end.term + 1;
    EXPECT_EQ(verify_fetched(archive_bytes, expected), 0u) << "the end position differs from the manifest";
    expected = archive;
    ++expected.archive->content_bytes;
    EXPECT_EQ(verify_fetched(archive_bytes, expected), 0u);
    expected = archive;
    expected.archive->hash.back() ^= 1;
    EXPECT_EQ(verify_fetched(archive_bytes, expected), 0u) << "the name contains only the first half of the hash";
}

// Data from an earlier attempt is read and rewritten. A byte that is skipped would not be durable.
TEST_F(FetchedFiles, ReportsShortReadsAndWrites) {
    archive.is_resumed = true;
    for (const auto& [countdown, errno_value] :
         {std::pair(&files.short_read_at, EIO), std::pair(&files.short_write_at, ENOSPC)}) {
        write_fetched(archive_bytes);
        *countdown = 1;
        const Result<bool> done = FetchedFile(kFetchedPath, archive).verify_step(files);
        ASSERT_FALSE(done);
        EXPECT_EQ(done.error().message, kFetchedPath + ": " + std::strerror(errno_value));
        EXPECT_FALSE(files.exists(kFetchedPath));
    }
}

}  // namespace
}  // namespace raftd::snapshot
