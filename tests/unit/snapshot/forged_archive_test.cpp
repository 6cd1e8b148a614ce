// Tests archives that have valid checksums but are inconsistent, as a bug or a bit flip in memory could
// produce. Reads do not verify the hash of the entire archive, so each frame must be validated individually.
#include <gtest/gtest.h>
#include <zstd.h>

#include "base/checksum.h"
#include "base/codec.h"
#include "snapshot/archive_reader.h"
#include "tests/support/archive_log.h"
#include "tests/support/faulty_files.h"

namespace raftd::snapshot {
namespace {

/// The parts of a valid archive with two frames of one entry each. Tests modify a part and then call open().
struct ForgedArchive {
    fakes::FaultyFiles files;
    ArchiveHeader header{};
    std::array<FrameRecord, 2> records{};
    std::array<std::string, 2> contents;
    uint32_t extra_claimed_bytes = 0;  // added to the last frame's content size in the index

    explicit ForgedArchive(EntryKind last_kind = EntryKind::noop) {
        ArchiveLog log({Index{16}, Term{3}, 42, Lsn{9}, LogTime{1000}});
        log.add_batch({"hello"}, Term{4}, 1100);
        log.add(last_kind, 0, {}, Term{4}, 1200);
        header.before = records[0].before = log.before;
        records[1].before = log.points[0];
        header.end = log.end;
        contents[0] = as_text(log.view().first(log.end_offsets[0]));
        contents[1] = as_text(log.view().subspan(log.end_offsets[0]));
    }
    Result<ArchiveReader> open() {
        ByteWriter file, index;
        header.magic_version = kArchiveMagic;
        header.frame_count = 2;
        header.content_bytes = 0;
        for (size_t i = 0; i < 2; ++i) {
            std::vector<std::byte> compressed(ZSTD_compressBound(contents[i].size()));
            compressed.resize(
                ZSTD_compress(compressed.data(), compressed.size(), contents[i].data(), contents[i].size(), 1));
            records[i] = {records[i].before, file.view().size(), static_cast<uint32_t>(compressed.size()),
                          static_cast<uint32_t>(contents[i].size() + i * extra_claimed_bytes), checksum(compressed)};
            header.content_bytes += records[i].content_bytes;
            file.put_bytes(compressed);
        }
        header.frames_bytes = file.view().size();
        index.put(header);
        index.put(records);
        index.put(kArchiveMagic);
        index.put(uint64_t{sizeof header + sizeof records + sizeof(ArchiveFooter)});
        index.put(checksum(index.view()));
        file.put(kSkippableMagic);
        file.put_text(as_text(index.view()));
        files.put("/archive", std::string(as_text(file.view())));
        return ArchiveReader::open(files, "/archive");
    }
    /// Returns the error message of a read without the location, or an empty string if the read succeeds.
    std::string read_error() {
        auto reader = open();
        std::vector<std::byte> buffer(4096);
        auto run = reader ? reader->read({}, buffer) : reader.error();
        if (run) return {};
        EXPECT_EQ(run.error().code, Errc::damaged);
        return run.error().message.substr(run.error().message.find(": ") + 2);
    }
};

// Readers search by these values, so the values must be monotonic.
TEST(ForgedArchives, OpenRejectsInconsistentIndex) {
    EXPECT_EQ(ForgedArchive().read_error(), "");
    void (*const changes[])(ForgedArchive&) = {
        [](ForgedArchive& forged) { forged.header.topic_row_count = 1; },
        [](ForgedArchive& forged) { forged.header.end.term = Term{2}; },
        [](ForgedArchive& forged) { forged.header.end.lsn_next = Lsn{8}; },
        [](ForgedArchive& forged) { forged.header.end.timestamp_ms = LogTime{999}; },
        [](ForgedArchive& forged) { forged.records[1].before = forged.header.end; },
    };
    for (size_t i = 0; i < std::size(changes); ++i) {
        ForgedArchive forged;
        changes[i](forged);
        auto reader = forged.open();
        EXPECT_TRUE(!reader && reader.error().code == Errc::damaged) << i;
    }
}

// Two records of topic blocks are longer than one frame record, so the length of the index does not reveal the lack.
TEST(ForgedArchives, OpenRejectsIndexWithoutFrames) {
    ForgedArchive forged;
    forged.header.magic_version = kArchiveMagic;
    forged.header.topic_row_count = kTopicRowsPerBlock + 1;
    const std::array<TopicBlockRecord, 2> blocks{};

    ByteWriter file, index;
    index.put(forged.header);
    index.put(blocks);
    index.put(kArchiveMagic);
    index.put(uint64_t{sizeof(ArchiveHeader) + sizeof blocks + sizeof(ArchiveFooter)});
    index.put(checksum(index.view()));
    file.put(kSkippableMagic);
    file.put_text(std::string(forged.header.topic_row_count * sizeof(TimedRow), '\0'));
    file.put(kSkippableMagic);
    file.put_text(as_text(index.view()));
    forged.files.put("/archive", std::string(as_text(file.view())));

    const auto reader = ArchiveReader::open(forged.files, "/archive");
    ASSERT_FALSE(reader);
    EXPECT_EQ(reader.error().code, Errc::damaged);
    EXPECT_TRUE(reader.error().message.ends_with("the index has no frames")) << reader.error().message;
}

TEST(ForgedArchives, FrameMustMatchIndex) {
    ForgedArchive shorter, longer, other_end;
    shorter.extra_claimed_bytes = 1;
    EXPECT_EQ(shorter.read_error(), "the decompressed frame is shorter than the index specifies");
    longer.contents[1] += 'x';
    EXPECT_EQ(longer.read_error(), "the frame's entries do not end where the next frame begins");
    other_end.header.end.chain ^= 1;
    EXPECT_EQ(other_end.read_error(), "the frame's entries do not end where the next frame begins");
}

TEST(ForgedArchives, EachEntryIsChecked) {
    ForgedArchive chain, form(EntryKind{}), body;
    chain.contents[1][offsetof(EntryHeader, producer)] ^= 1;
    EXPECT_EQ(chain.read_error(), "entry 18 in the frame is corrupt: chain mismatch");
    EXPECT_EQ(form.read_error(), "entry 18 in the frame is corrupt: unknown codec or flags");
    body.contents[0].back() ^= 1;
    EXPECT_EQ(body.read_error(), "entry 17 in the frame is corrupt: body checksum mismatch");
}

// Simulates a file that shrinks after its size was queried.
TEST(ForgedArchives, ShortReadNamesTruncatedPart) {
    uint64_t nth = 0;
    for (const std::string part : {"the footer", "the index", "a frame"}) {
        ForgedArchive forged;
        forged.files.short_read_at = ++nth;
        EXPECT_EQ(forged.read_error(), part + " is truncated");
    }
}

}  // namespace
}  // namespace raftd::snapshot
