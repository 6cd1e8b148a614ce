// What was fetched of a snapshot counts once it is checked and synced, piece by piece; all else is removed,
// so that it is fetched again instead of being checked for ever.
#include "snapshot/fetched_file.h"

#include <gtest/gtest.h>

#include "tests/support/archive_log.h"
#include "tests/support/memory_store.h"
#include "tests/support/short_files.h"

namespace raftd::snapshot {
namespace {

const std::string kFetched = "/s/file.0123456789abcdef.part";

struct FetchedFiles : ::testing::Test {
    fakes::ShortFiles files;
    FetchedFile::Wanted archive, state;
    std::string archive_bytes, state_bytes;

    FetchedFiles() {
        files.make_dir("/s");
        ArchiveLog log({Index{1000}, Term{2}, 42, Lsn{500}, 1000});
        Random random(7);
        log.random(random, 3000, 1500);
        ArchiveWriter writer("/s", log.before, 1);
        EXPECT_TRUE(writer.add(files, log.view()));
        archive.archive = *writer.finish(files);
        archive.name = archive.archive->name();
        archive_bytes = files.content("/s/" + archive.name);
        MemoryStore store;
        store.keys = {{"p/1", std::string(3'000'000, 'x')}};
        state.state = *write_state_file(files, "/s", {Index{33}, Term{2}, 5, Lsn{9}, 7}, store);
        state.name = state.state->name;
        state_bytes = files.content("/s/" + state.name);
    }
    /// Puts these bytes there, not synced.
    void fetched(const std::string& bytes) {
        int error = 0;
        const io::FileId file = files.open(kFetched, io::OpenMode::truncate, error);
        files.write(file, 0, as_bytes(bytes));
        files.close(file);
        files.sync_dir("/s");
    }
    /// Pieces until it was taken; 0: it wasn't, and is gone.
    uint64_t take(const std::string& bytes, const FetchedFile::Wanted& wanted) {
        fetched(bytes);
        FetchedFile arrival(kFetched, wanted);
        for (uint64_t pieces = 1;; ++pieces) {
            const Result<bool> done = arrival.go_on(files);
            if (!done) {
                EXPECT_FALSE(files.exists(kFetched)) << done.error().what;
                return 0;
            }
            if (*done) return pieces;
        }
    }
};

TEST_F(FetchedFiles, WhatIsWantedIsTakenInPiecesAndOutlivesAPowerCut) {
    for (const auto& [wanted, bytes] : {std::pair(archive, archive_bytes), std::pair(state, state_bytes)}) {
        EXPECT_GT(take(bytes, wanted), 2u);
        files.power_cut();
        EXPECT_EQ(files.content(kFetched), bytes);
    }
}

TEST_F(FetchedFiles, AnythingElseIsRefusedAndRemoved) {
    for (const auto& [wanted, bytes] : {std::pair(archive, archive_bytes), std::pair(state, state_bytes)}) {
        for (size_t at : {size_t{100}, bytes.size() / 2, bytes.size() - 1}) {
            std::string damaged = bytes;
            damaged[at] = static_cast<char>(damaged[at] ^ 1);
            EXPECT_EQ(take(damaged, wanted), 0u) << wanted.name << " at " << at;
        }
        EXPECT_EQ(take(bytes.substr(0, bytes.size() - 1), wanted), 0u);
        EXPECT_EQ(take({}, wanted), 0u);
    }
    EXPECT_EQ(take(state_bytes, archive), 0u);
    EXPECT_EQ(take(archive_bytes, state), 0u);
}

TEST_F(FetchedFiles, ACallThatFailsIsSaidAndTheFileIsGone) {
    for (FetchedFile::Wanted wanted : {archive, state}) {
        wanted.begun_before = true;
        const std::string& bytes = wanted.archive ? archive_bytes : state_bytes;
        auto taken = [&]() -> Result<void> {
            const uint64_t nth = std::exchange(files.fails_at, 0);
            fetched(bytes);
            files.fails_at = nth;
            FetchedFile arrival(kFetched, wanted);
            for (;;) {
                const Result<bool> done = arrival.go_on(files);
                EXPECT_TRUE(done || !files.exists(kFetched));
                if (!done) return done.error();
                if (*done) return {};
            }
        };
        EXPECT_GT(files.fail_each(taken, 1), 8u);  // the cache isn't emptied
    }
}

// Members may pack the same content differently.
TEST_F(FetchedFiles, AnArchiveIsWhatItHolds) {
    FetchedFile::Wanted wanted = archive;
    --wanted.archive->file_bytes;
    EXPECT_GT(take(archive_bytes, wanted), 0u);
    wanted = archive;
    wanted.archive->end.term = wanted.archive->end.term + 1;
    EXPECT_EQ(take(archive_bytes, wanted), 0u) << "not the log that the manifest speaks of";
    wanted = archive;
    ++wanted.archive->content_bytes;
    EXPECT_EQ(take(archive_bytes, wanted), 0u);
    wanted = archive;
    wanted.archive->hash.back() ^= 1;
    EXPECT_EQ(take(archive_bytes, wanted), 0u) << "its name has only the first half of the hash";
}

// What an earlier try left is read and written once more. If that leaves out a byte, the byte isn't durable.
TEST_F(FetchedFiles, ACallThatComesShortIsAFailure) {
    archive.begun_before = true;
    for (const auto& [countdown, number] :
         {std::pair(&files.short_read_at, EIO), std::pair(&files.short_write_at, ENOSPC)}) {
        fetched(archive_bytes);
        *countdown = 1;
        const Result<bool> done = FetchedFile(kFetched, archive).go_on(files);
        ASSERT_FALSE(done);
        EXPECT_EQ(done.error().what, kFetched + ": " + std::strerror(number));
        EXPECT_FALSE(files.exists(kFetched));
    }
}

}  // namespace
}  // namespace raftd::snapshot
