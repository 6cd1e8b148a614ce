// Tests the topic rows of archives. A search that misses a row would hide records from a topic's readers, so the search
// must agree with a filter, and verification must detect every wrong row.
#include <zstd.h>

#include "snapshot/chunk_verifier.h"
#include "tests/support/forged_rows.h"
#include "tests/support/hex.h"
#include "tests/unit/snapshot/archive_fixture.h"

namespace raftd::snapshot {
namespace {

struct TopicArchive : Archive {
    /// Returns the entries of archive_times.hex.
    static ArchiveLog golden_log() {
        ArchiveLog log({Index{16}, Term{3}, 0x1122334455667788, Lsn{9}, LogTime{1'700'000'000'000}});
        log.topic = TopicId{2049}, log.add_batch({"hello"});
        log.topic = TopicId{2048}, log.add_batch({"a", "b"});
        log.topic = TopicId{2049}, log.add_batch({"again"});
        return log;
    }
    /// Returns a log of several frames in which the topics 1 to `topics` alternate with batches without a topic.
    static ArchiveLog mixed_log(uint64_t topics) {
        ArchiveLog log({Index{1000}, Term{2}, 42, Lsn{500}, LogTime{1000}});
        Random random(5);
        for (int i = 0; i < 1500; ++i) {
            log.topic = TopicId{random.below(topics + 1)};
            log.add_random(random, 1 + random.below(2), 500);
        }
        return log;
    }
    /// Returns true if a ChunkVerifier accepts every chunk of the archive `name`.
    bool accepts_chunks(const std::string& name, ChunkVerifier::Depth depth, uint64_t chunk_bytes) {
        ChunkVerifier verifier("/s/" + name, name, std::nullopt, depth);
        const std::string file = files.content("/s/" + name);
        for (uint64_t at = 0; at < file.size(); at += chunk_bytes) {
            const ByteView chunk = as_bytes(file).subspan(at, std::min(chunk_bytes, file.size() - at));
            if (!verifier.verify(files, {1, file.size(), at, at + chunk.size(), chunk})) return false;
        }
        return true;
    }
};

TEST_F(TopicArchive, SearchFindsTheSameBatchAsAFilter) {
    const ArchiveLog log = mixed_log(200);
    const ArchiveInfo info = write(log);
    ASSERT_GT(archive_header_of(files.content(path(info))).topic_row_count, 2 * kTopicRowsPerBlock);
    ArchiveReader reader = ArchiveReader::open(files, path(info)).value();
    EXPECT_TRUE(reader.verify());
    std::map<TopicId, std::vector<TopicRow>> batches;
    for (EntryCursor cursor(log.view()); const EntryHeader* header = cursor.next();)
        if (header->kind == EntryKind::batch) batches[header->topic].push_back(TopicRow::of(*header));
    const auto expect_found = [&](const TopicQuery& query, const TopicRow& batch) {
        const TopicRow row = reader.find_topic_rows({query}).value().at(0);
        EXPECT_TRUE(row.topic == batch.topic && row.first <= batch.first && batch.first <= row.last()) << query.topic;
    };
    for (const auto& [topic, expected] : batches) {
        Index after{};
        for (const TopicRow& batch : expected) {
            expect_found({topic, batch.position, {}}, batch);
            expect_found({topic, batch.position + batch.record_count - 1, {}}, batch);
            expect_found({topic, Position{1}, std::exchange(after, batch.first + 1)}, batch);
            expect_found({topic, Position{1}, batch.first}, batch);
        }
        EXPECT_TRUE(reader.find_topic_rows({{topic, expected.back().end, {}}}).value().empty());
        EXPECT_TRUE(reader.find_topic_rows({{topic, Position{1}, after}}).value().empty());
    }
    EXPECT_TRUE(reader.find_topic_rows({{TopicId{201}, Position{1}, {}}}).value().empty());
}

TEST_F(TopicArchive, ZstdSkipsRowsAndIndex) {
    const ArchiveLog log = mixed_log(200);
    const std::string file = files.content(path(write(log)));
    std::string content(log.bytes.size() + 1, '\0');
    ASSERT_EQ(ZSTD_decompress(content.data(), content.size(), file.data(), file.size()), log.bytes.size());
    EXPECT_TRUE(content.starts_with(as_text(log.view())));
}

// A golden file has an uncompressed frame, so only its rows can be compared with those of the writer.
TEST_F(TopicArchive, MatchesGoldenFile) {
    const ArchiveLog log = golden_log();
    ArchiveWriter writer("/s", log.before, 1);
    ASSERT_TRUE(writer.add(files, log.view()));
    const ArchiveInfo written = writer.finish(files).value();
    const auto rows_of = [](const std::string& file) {
        return file.substr(archive_header_of(file).frames_bytes, kSkippableHeaderBytes + 2 * sizeof(TimedRow));
    };
    const std::string golden(as_text(read_hex("archive_times.hex")));
    EXPECT_EQ(rows_of(files.content(path(written))), rows_of(golden));
    const auto info = verify(golden, written.name());
    EXPECT_TRUE(info) << info.error().message;
}

// The name has the hash of the content, so this also compares the encoding of the gap.
TEST_F(TopicArchive, KeptFileMatchesGoldenFile) {
    const ArchiveLog log = golden_log();
    const EntryHeader gap = make_gap(log.points[1]);
    ArchiveWriter writer("/s", log.before, 1, ArchiveKind::kept);
    ASSERT_TRUE(writer.add(files, log.view().first(log.end_offsets[0])));
    ASSERT_TRUE(writer.add(files, std::as_bytes(std::span(&gap, 1))));
    ASSERT_TRUE(writer.add(files, log.view().subspan(log.end_offsets[1])));
    const ArchiveInfo written = writer.finish(files).value();
    const auto info = verify(std::string(as_text(read_hex("archive_kept.hex"))), written.name());
    ASSERT_TRUE(info) << info.error().message;
    EXPECT_EQ(*info, written);
}

TEST_F(TopicArchive, HasOneRowPerFrameWithoutTopics) {
    const std::string golden(as_text(read_hex("archive.hex")));
    const ArchiveHeader header = archive_header_of(golden);
    files.put("/s/golden", golden);
    ArchiveReader reader = ArchiveReader::open(files, "/s/golden").value();
    EXPECT_TRUE(reader.find_topic_rows({{TopicId{2048}, Position{1}, {}}}).value().empty());
    ArchiveWriter writer("/s", header.before, 1);
    ASSERT_TRUE(writer.add(files, reader.read_frame(0).value()));
    const std::string file = files.content(path(writer.finish(files).value()));
    const ArchiveHeader written = archive_header_of(file);
    EXPECT_EQ(written.magic_version, kArchiveMagic);
    EXPECT_EQ(written.topic_row_count, 1u);
    EXPECT_EQ(file.size() - written.frames_bytes, golden.size() - header.frames_bytes);
    // Another version of zstd may compress the frame differently.
    EXPECT_TRUE(!file.starts_with(golden.substr(0, header.frames_bytes)) || file == golden);
}

// The reader of one topic decodes whole frames, but large frames compress better.
TEST_F(TopicArchive, OnlyFramesWithSeveralTopicsAreSmall) {
    for (const uint64_t topics : {0, 20}) {
        const ArchiveReader reader = ArchiveReader::open(files, path(write(mixed_log(topics)))).value();
        const uint64_t target = topics == 0 ? kFrameContentBytes : kMixedFrameContentBytes;
        ASSERT_GT(reader.frames().size(), 1u);
        for (const FrameRecord& frame : std::span(reader.frames()).first(reader.frames().size() - 1)) {
            EXPECT_GE(frame.content_bytes, target);
            EXPECT_LT(frame.content_bytes, target * 2);
        }
    }
}

TEST_F(TopicArchive, LargeFrameEndsBeforeAnotherTopic) {
    ArchiveLog log({Index{1000}, Term{2}, 42, Lsn{500}, LogTime{1000}});
    for (const uint64_t topic : {1, 1, 2, 1}) {
        log.topic = TopicId{topic};
        log.add_batch({std::string(topic == 1 ? kMixedFrameContentBytes : 1, 'x')}, Term{2}, 1001);
    }
    ArchiveReader reader = ArchiveReader::open(files, path(write(log))).value();
    EXPECT_TRUE(reader.verify());
    ASSERT_EQ(reader.frames().size(), 2u);
    EXPECT_EQ(reader.frames()[1].before.index, Index{1002});
}

TEST_F(TopicArchive, DetectsEveryBitFlipInRowsAndIndex) {
    const std::string name = write(golden_log()).name(), original = files.content("/s/" + name);
    for (size_t bit = archive_header_of(original).frames_bytes * 8; bit < original.size() * 8; ++bit) {
        std::string file = original;
        file[bit / 8] = static_cast<char>(file[bit / 8] ^ 1 << bit % 8);
        const auto info = verify(file, name);
        ASSERT_TRUE(!info && info.error().code == Errc::damaged) << "bit " << bit;
        EXPECT_FALSE(accepts_chunks(name, ChunkVerifier::Depth::frames, 100)) << "bit " << bit;
    }
}

TEST_F(TopicArchive, RowTimesLetASearchSkipFrames) {
    ArchiveLog log({Index{1000}, Term{2}, 42, Lsn{500}, LogTime{1000}});
    Random random(5);
    log.topic = TopicId{1};
    log.add_random(random, 300, 4000);
    std::vector<EntryHeader> batches;
    for (EntryCursor cursor(log.view()); const EntryHeader* header = cursor.next();)
        if (header->topic != kNoTopic) batches.push_back(*header);
    const TopicQuery latest{TopicId{1}, Position{1}, {}, batches.back().timestamp_ms};
    ArchiveWriter writer("/s", log.before, 1);
    ASSERT_TRUE(writer.add(files, log.view()));
    const ArchiveInfo info = writer.finish(files).value();
    const std::string original = files.content(path(info));
    ArchiveReader reader = ArchiveReader::open(files, path(info)).value();
    EXPECT_TRUE(reader.verify());
    ASSERT_GT(reader.frames().size(), 1u);
    const std::vector<TopicRow> rows = reader.find_topic_rows({latest}).value();
    EXPECT_GT(rows.at(0).position, Position{1});
    EXPECT_EQ(rows.back().last(), Index{batches.back().index});
    ASSERT_TRUE(ArchiveReader::open_without_index(files, path(info), info)->copy_with_new_index(files, "/s/new"));
    EXPECT_TRUE(files.content("/s/new") == original);
}

// Everything after the frames is derived from them, so its corruption must lose nothing.
TEST_F(TopicArchive, RebuildsRowsAndIndexFromTheFrames) {
    const ArchiveInfo info = write(mixed_log(300));
    const std::string original = files.content(path(info));
    const size_t frames_bytes = archive_header_of(original).frames_bytes;
    for (const std::string& file : {original.substr(0, frames_bytes), original.substr(0, frames_bytes) + "garbage",
                                    forge_topic_rows(original, [](std::span<TopicRow> rows) { ++rows[1].position; })}) {
        ASSERT_FALSE(verify(file, info.name()));
        auto reader = ArchiveReader::open_without_index(files, path(info), info);
        ASSERT_TRUE(reader) << reader.error().message;
        ASSERT_TRUE(reader->copy_with_new_index(files, "/s/rebuilt"));
        EXPECT_TRUE(files.content("/s/rebuilt") == original);
    }
}

// Without the index, only the entries' checksums and the manifest's hash protect the frames.
TEST_F(TopicArchive, RebuildNeverAcceptsDifferentEntries) {
    const ArchiveLog log = golden_log();
    const ArchiveInfo info = write(log);
    const std::string original = files.content(path(info));
    const size_t frames_bytes = archive_header_of(original).frames_bytes;
    const auto open_frames = [&](const std::string& file, const ArchiveInfo& expected) {
        files.put("/s/frames", file);
        return ArchiveReader::open_without_index(files, "/s/frames", expected);
    };
    for (size_t bit = 0; bit < frames_bytes * 8; ++bit) {
        std::string file = original;
        file[bit / 8] = static_cast<char>(file[bit / 8] ^ 1 << bit % 8);
        auto reader = open_frames(file, info);
        ASSERT_TRUE(reader ? as_text(reader->read_frame(0).value()) == as_text(log.view())
                           : reader.error().code == Errc::damaged)
            << "bit " << bit;
    }
    for (size_t bytes = 0; bytes < frames_bytes; ++bytes) EXPECT_FALSE(open_frames(original.substr(0, bytes), info));
    ArchiveInfo other = info;
    other.hash[31] ^= 1;
    EXPECT_FALSE(open_frames(original, other));
    EXPECT_FALSE(open_frames(original, ArchiveInfo{}));
}

TEST_F(TopicArchive, VerificationRecomputesRows) {
    const std::string name = write(mixed_log(3)).name(), original = files.content("/s/" + name);
    using Rows = std::span<TopicRow>;
    ASSERT_EQ(forge_topic_rows(original, [](Rows) {}), original);
    for (const uint64_t chunk_bytes : {uint64_t{100'000}, archive_header_of(original).frames_bytes})
        for (const auto depth : {ChunkVerifier::Depth::frames, ChunkVerifier::Depth::content})
            EXPECT_TRUE(accepts_chunks(name, depth, chunk_bytes));
    void (*const changes[])(Rows) = {
        [](Rows rows) { ++rows.back().topic; },   [](Rows rows) { ++rows[1].position; },
        [](Rows rows) { ++rows[1].end; },         [](Rows rows) { --rows[1].bytes; },
        [](Rows rows) { ++rows[1].first; },       [](Rows rows) { --rows[1].record_count; },
        [](Rows rows) { --rows[1].entry_count; }, [](Rows rows) { rows[1].entry_count = 0; },
        [](Rows rows) { rows[1] = rows[0]; },     [](Rows rows) { std::swap(rows[0], rows[1]); },
    };
    for (const auto& change : changes) {
        const auto info = verify(forge_topic_rows(original, change), name);
        EXPECT_TRUE(!info && info.error().code == Errc::damaged) << &change - changes;
        EXPECT_FALSE(accepts_chunks(name, ChunkVerifier::Depth::content, 100'000)) << &change - changes;
    }
}

// Members with different weights would form different blocks.
TEST_F(TopicArchive, VerificationRecomputesTheSummary) {
    const ArchiveInfo info = write(golden_log());
    EXPECT_EQ(info.weight, 3 * 96 + 4 * 8 + 12u);
    EXPECT_FALSE(info.has_internal_entries || info.has_checkpoint);
    const std::string original = files.content(path(info));
    const size_t header_at =
        original.size() - ByteReader(as_bytes(original).last(sizeof(ArchiveFooter))).get<ArchiveFooter>().index_bytes;
    for (const size_t field : {offsetof(ContentSummary, weight), offsetof(ContentSummary, flags)}) {
        std::string file = original;
        file[header_at + offsetof(ArchiveHeader, summary) + field] ^= 1;
        const auto verified = verify(forge_topic_rows(file, [](std::span<TopicRow>) {}), info.name());
        ASSERT_FALSE(verified);
        EXPECT_NE(verified.error().message.find("the weight or the flags"), std::string::npos);
    }
}

// A reader would otherwise request entries that the archive does not have.
TEST_F(TopicArchive, SearchRejectsRowOutsideArchive) {
    const std::string file = files.content(path(write(golden_log())));
    files.put("/s/forged", forge_topic_rows(file, [](std::span<TopicRow> rows) { rows[0].entry_count = 3; }));
    const auto rows =
        ArchiveReader::open(files, "/s/forged").value().find_topic_rows({{TopicId{2048}, Position{1}, {}}});
    EXPECT_TRUE(!rows && rows.error().code == Errc::damaged);
}

}  // namespace
}  // namespace raftd::snapshot
