// Tests the `boots` file in cases that checksums do not cover, such as invalid copies with valid checksums,
// more peers than fit, and short writes.
#include "snapshot/datadir/boots.h"

#include <gtest/gtest.h>

#include "base/checksum.h"
#include "sim/world/files.h"
#include "tests/support/faulty_files.h"

namespace raftd::snapshot {
namespace {

BootState boots_with_peers(uint64_t peers) {
    BootState boots;
    boots.own = {5, 50};
    for (uint64_t id = 1; id <= peers; ++id) boots.peers[NodeId{id}] = {id, id * 10};
    return boots;
}

// Field offsets in a copy that has no peers and no previous boots (docs/internals/formats.md).
constexpr size_t kBootsFormatAt = 4, kBootsLengthAt = 8, kBootsPeersAt = 40, kBootsStartsAt = 48;

/// Parses a file whose first copy has `value` at offset `at` and a matching checksum. The second copy is
/// valid.
Result<BootsFile> parse_forged_boots(size_t at, uint32_t value) {
    std::vector<std::byte> bytes = encode_boots(boots_with_peers(0), 7);
    std::memcpy(bytes.data() + at, &value, sizeof value);
    uint64_t length = 0;
    std::memcpy(&length, bytes.data() + kBootsLengthAt, sizeof length);
    if (length >= 24) {
        const uint64_t sum = checksum(ByteView(bytes).first(length - 8));
        std::memcpy(bytes.data() + length - 8, &sum, sizeof sum);
    }
    return parse_boots(bytes);
}

TEST(BootsFile, OneReadableCopyIsEnough) {
    for (const bool is_first_readable : {false, true})
        for (const bool is_second_readable : {false, true}) {
            sim::SimStorage storage;
            sim::SimFiles files(storage);
            ASSERT_EQ(files.create_dir("d").error, 0);
            ASSERT_TRUE(write_boots(files, "d", boots_with_peers(3)));
            const uint64_t half = storage.size_of("d/boots") / 2;
            storage.fault_hook = [&](uint64_t, const sim::DiskCall& call) {
                const bool fails = (!is_first_readable && call.offset < half) ||
                                   (!is_second_readable && call.offset + call.bytes > half);
                return sim::DiskFault{call.op == sim::DiskOp::read && fails ? EIO : 0};
            };
            std::string content;
            const bool is_usable = is_first_readable || is_second_readable;
            ASSERT_EQ(read_boots(files, "d/boots", content), is_usable ? 0 : EIO);
            EXPECT_TRUE(write_boots(files, "d", boots_with_peers(4)));
            if (!is_usable) continue;
            EXPECT_EQ(parse_boots(as_bytes(content)).value().boots.peers.size(), 3u);
        }
}

TEST(BootsFile, AWriteHealsAnUnreadableBlock) {
    for (const uint64_t offset : {0, 8192, 16384, 32767}) {
        sim::SimStorage storage;
        sim::SimFiles files(storage);
        ASSERT_EQ(files.create_dir("d").error, 0);
        ASSERT_TRUE(write_boots(files, "d", boots_with_peers(3)));
        storage.make_unreadable("d/boots", offset, 1);
        EXPECT_TRUE(write_boots(files, "d", boots_with_peers(4))) << offset;
        std::string content;
        ASSERT_EQ(read_boots(files, "d/boots", content), 0);
        EXPECT_EQ(parse_boots(as_bytes(content)).value().current_copies, 2u) << offset;
    }
}

// A count or length must not cause a read outside the copy or an allocation larger than the copy.
TEST(BootsFile, IgnoresInconsistentCopy) {
    EXPECT_EQ(parse_forged_boots(kBootsFormatAt, 1).value().current_copies, 2u);
    const std::pair<size_t, uint32_t> forgeries[] = {{kBootsFormatAt, 0},         {kBootsLengthAt, 0},
                                                     {kBootsLengthAt, 24},        {kBootsLengthAt, 72},
                                                     {kBootsPeersAt, UINT32_MAX}, {kBootsStartsAt, UINT32_MAX}};
    for (const auto& [at, value] : forgeries) {
        auto parsed = parse_forged_boots(at, value);
        ASSERT_TRUE(parsed) << parsed.error().message;
        EXPECT_EQ(parsed->current_copies, 1u) << value << " at " << at;
        EXPECT_EQ(parsed->boots.own, (BootId{5, 50}));
    }
}

TEST(BootsFile, TheDurableEndSurvivesCorruptionOfEitherCopy) {
    BootState boots = boots_with_peers(1);
    boots.durable_end = DurableEnd{9, {Term{2}, NodeId{1}}, {Index{7}, Term{2}, 77, Lsn{5}, LogTime{1000}}, Index{6}};
    const std::vector<std::byte> original = encode_boots(boots, 3u << 20);
    for (const size_t copy : {size_t{0}, original.size() / 2})
        for (size_t at = 0; at < 256; ++at) {
            std::vector<std::byte> corrupt = original;
            corrupt[copy + at] ^= std::byte{1};
            const BootsFile parsed = parse_boots(corrupt).value();
            EXPECT_EQ(parsed.boots.durable_end, boots.durable_end) << at;
            EXPECT_TRUE(!parsed.is_copy_corrupt || parsed.newest_copy == (copy == 0 ? 1u : 0u)) << at;
            corrupt[original.size() / 2 - copy + at] ^= std::byte{1};
            EXPECT_EQ(!parse_boots(corrupt), parsed.is_copy_corrupt) << "both copies are corrupt at byte " << at;
        }
}

// A shorter copy leaves the bytes of the previous durable end in the file.
TEST(BootsFile, ARewriteWithoutADurableEndInvalidatesTheOldOne) {
    fakes::FaultyFiles files;
    files.create_dir("/data");
    BootState boots = boots_with_peers(1);
    boots.durable_end = DurableEnd{.header_number = 9, .hard = {}, .last = {}};
    ASSERT_TRUE(write_boots(files, "/data", boots));
    ASSERT_TRUE(write_boots(files, "/data", boots_with_peers(1)));
    EXPECT_FALSE(parse_boots(as_bytes(files.content("/data/boots"))).value().boots.durable_end);
}

// The other copy may be stale, and using it would reuse a boot number.
TEST(BootsFile, ReportsTooNewIfEitherCopyIsNewer) {
    auto parsed = parse_forged_boots(kBootsFormatAt, 2);
    ASSERT_FALSE(parsed);
    EXPECT_EQ(parsed.error().code, Errc::too_new);
}

// The second copy starts in the middle of the file. Without block alignment, one torn write could corrupt
// both copies.
TEST(BootsFile, RequiresBlockAlignedCopies) {
    std::vector<std::byte> bytes = encode_boots(boots_with_peers(2), 7);
    bytes.resize(bytes.size() + 4096);
    EXPECT_FALSE(parse_boots(bytes));
}

// If written in place, the first copy would overlap the second.
TEST(BootsFile, GrowsWhenFull) {
    fakes::FaultyFiles files;
    files.create_dir("/data");
    files.sync_dir("/");
    for (uint64_t peers : {2u, 1000u, 1001u}) {
        ASSERT_TRUE(write_boots(files, "/data", boots_with_peers(peers)));
        files.power_cut();
        auto parsed = parse_boots(as_bytes(files.content("/data/boots")));
        ASSERT_TRUE(parsed) << parsed.error().message;
        EXPECT_EQ(parsed->boots.peers, boots_with_peers(peers).peers);
        EXPECT_EQ(parsed->current_copies, 2u);
    }
}

// The copy being written is lost, so the other copy must not be modified.
TEST(BootsFile, ShortWriteFailsAndLeavesValidCopy) {
    for (uint64_t nth : {1u, 2u}) {
        fakes::FaultyFiles files;
        files.create_dir("/data");
        ASSERT_TRUE(write_boots(files, "/data", boots_with_peers(1)));
        files.short_write_at = nth;
        auto result = write_boots(files, "/data", boots_with_peers(2));
        ASSERT_FALSE(result);
        EXPECT_EQ(result.error().code, Errc::io);
        auto parsed = parse_boots(as_bytes(files.content("/data/boots")));
        ASSERT_TRUE(parsed) << parsed.error().message;
        EXPECT_EQ(parsed->boots.peers.size(), nth);
    }
}

}  // namespace
}  // namespace raftd::snapshot
