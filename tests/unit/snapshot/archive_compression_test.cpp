// Tests that the archive writer spends CPU time only on compressible records.
#include "tests/unit/snapshot/archive_fixture.h"

namespace raftd::snapshot {
namespace {

// A higher level has no effect on incompressible records but does apply to compressible ones.
TEST_F(Archive, AppliesLevelOnlyToCompressibleRecords) {
    const ArchiveLog random = long_log(3000, 600);
    auto first_frame = [&](int level) {
        return ArchiveReader::open(files, path(write(random, level)))->frames().front().compressed_bytes;
    };
    EXPECT_EQ(first_frame(9), first_frame(1));
    ArchiveLog text({Index{1000}, Term{2}, 42, Lsn{500}, LogTime{1000}});
    for (int i = 0; i < 3000; ++i)
        text.add_batch({"user " + std::to_string(i * 7919 % 1000) + " bought item " + std::to_string(i % 317) +
                        " and left a long and friendly comment about the shop"},
                       Term{2}, 1001);
    const uint64_t high_level_bytes = write(text, 9).file_bytes;
    EXPECT_LT(high_level_bytes, write(text, 1).file_bytes);
    EXPECT_LT(high_level_bytes * 3, text.bytes.size());
}

// With small random records, only the headers compress, and a fast level does as well as a high level.
TEST_F(Archive, UsesFastLevelForSmallRandomRecords) {
    ArchiveLog log({Index{1000}, Term{2}, 42, Lsn{500}, LogTime{1000}});
    Random random(7);
    for (int i = 0; i < 3000; ++i) {
        std::string record(200, 0);
        for (char& byte : record) byte = static_cast<char>(random.next());
        log.add_batch({record}, Term{2}, 1001);
    }
    const uint64_t bytes = write(log, 1).file_bytes;
    EXPECT_EQ(write(log, 3).file_bytes, bytes);
    EXPECT_LT(bytes, log.bytes.size() * 85 / 100);
}

// The small hash table of a fast level would evict a record before the record repeats.
TEST_F(Archive, CompressesDistantRepeats) {
    ArchiveLog log({Index{1000}, Term{2}, 42, Lsn{500}, LogTime{1000}});
    for (uint64_t i = 0; i < 1000; ++i) {
        Random random(i % 40);
        std::string digits(1000, 0);
        for (char& digit : digits) digit = static_cast<char>('0' + random.below(10));
        log.add_batch({digits}, Term{2}, 1001);
    }
    EXPECT_LT(write(log, 1).file_bytes, log.bytes.size() / 5);
}

TEST_F(Archive, DetectsWhenRecordsBecomeCompressible) {
    ArchiveLog log = long_log(1500, 600);
    const uint64_t random_bytes = log.bytes.size();
    Random random(7);
    while (log.bytes.size() < random_bytes + 16 * kFrameContentBytes) {
        std::string digits(4096, 0);
        for (char& digit : digits) digit = static_cast<char>('0' + random.below(10));
        log.add_batch({digits}, log.end.term, raw(log.end.timestamp_ms));
    }
    const auto reader = ArchiveReader::open(files, path(write(log)));
    const FrameRecord& late = reader->frames().at(reader->frames().size() - 2);
    EXPECT_LT(late.compressed_bytes, late.content_bytes * 6 / 10);
}

}  // namespace
}  // namespace raftd::snapshot
