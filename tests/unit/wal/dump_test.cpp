#include "wal/dump.h"

#include <cerrno>

#include "tests/support/group_locations.h"
#include "tests/support/wal_rig.h"
#include "tests/unit/wal/segment_editing.h"
#include "wal/create.h"
#include "wal/scan.h"

namespace raftd::wal {
namespace {

SegmentDump dump_by_id(sim::SimStorage& storage, uint64_t id, DumpFormat form = DumpFormat::text) {
    sim::SimWorld world(storage);
    Result<SegmentDump> dumped = dump_segment(world.machine().files(), segment_path("d/wal", id), form);
    EXPECT_TRUE(dumped);
    return dumped ? *dumped : SegmentDump{};
}
size_t count_lines(const std::string& text, const std::string& kind) {
    size_t count = 0;
    for (size_t at = 0; at < text.size(); at = text.find('\n', at) + 1)
        count += text.compare(at, kind.size(), kind) == 0;
    return count;
}

/// Writes segment 1 (three groups, sealed by a truncation) and segment 2 (one group and a closing marker).
void write_two_segment_log(WalRig& rig) {
    rig.init();
    ASSERT_TRUE(rig.start());
    for (int i = 0; i < 3; ++i)
        ASSERT_TRUE(rig.run_until_durable(rig.write(rig.model.log().size(), 2, {Term{1}, NodeId{1}})));
    ASSERT_TRUE(rig.run_until_durable(rig.write(4, 1, {Term{2}, NodeId{1}})));
    rig.run_until_idle();
    rig.kill();
}

TEST(WalDump, ShowsEveryPartOfValidSegment) {
    WalRig rig;
    write_two_segment_log(rig);
    SegmentDump first = dump_by_id(rig.storage, 1);
    EXPECT_EQ(first.corruption_count, 0u) << first.text;
    EXPECT_EQ(count_lines(first.text, "segment at=0 id=1 "), 1u) << first.text;
    EXPECT_EQ(count_lines(first.text, "group "), 3u);
    EXPECT_EQ(count_lines(first.text, "seal "), 1u);
    EXPECT_EQ(count_lines(first.text, "footer "), 1u);
    EXPECT_NE(first.text.find("next_segment=2 next_index=5"), std::string::npos);
    SegmentDump second = dump_by_id(rig.storage, 2, DumpFormat::jsonl);
    EXPECT_EQ(second.corruption_count, 0u);
    EXPECT_EQ(count_lines(second.text, "{\"kind\":\"group\",\"at\":8192,"), 1u) << second.text;
    EXPECT_NE(second.text.find("\"reset\":"), std::string::npos);  // the keys are published
    EXPECT_EQ(dump_by_id(rig.storage, 3).text.substr(0, 6), "unused");
}

TEST(WalDump, ReportsCorruptionAndContinues) {
    WalRig rig;
    write_two_segment_log(rig);
    rig.storage.flip_bit(segment_path("d/wal", 1), kFirstGroupOffset + 5, 1);
    SegmentDump dumped = dump_by_id(rig.storage, 1);
    EXPECT_EQ(dumped.corruption_count, 1u);
    EXPECT_EQ(count_lines(dumped.text, "corruption at=8192 "), 1u) << dumped.text;
    EXPECT_EQ(count_lines(dumped.text, "group "), 2u);
    rig.storage.flip_bit(segment_path("d/wal", 1), 9, 1);
    dumped = dump_by_id(rig.storage, 1);
    EXPECT_GE(dumped.corruption_count, 1u);
    EXPECT_EQ(count_lines(dumped.text, "corruption at=0 "), 1u) << dumped.text;
}

// Checksums cannot detect blocks that were written incorrectly, but cross-checks with other blocks can.
TEST(WalDump, ReportsInconsistenciesDespiteValidChecksums) {
    WalRig pristine;
    write_two_segment_log(pristine);
    const auto header = read_struct<SegmentHeader>(pristine.storage, 1, 0);
    const SegmentKey key{1, header.salt};
    const auto expect_reported = [&](auto change, const std::string& message) {
        sim::SimStorage storage = pristine.storage;
        change(storage);
        const SegmentDump dumped = dump_by_id(storage, 1);
        EXPECT_GE(dumped.corruption_count, 1u);
        EXPECT_NE(dumped.text.find(message), std::string::npos) << dumped.text;
    };
    expect_reported(
        [&](auto& storage) {
            SegmentHeader newer = header;
            newer.magic_version = make_magic("rwalseg", kVersion + 2);
            set_checksum(newer);
            write_struct(storage, 1, 0, newer);
        },
        "was written by a newer version");
    expect_reported(
        [&](auto& storage) {
            SegmentHeader longer = header;
            longer.file_bytes += kBlockBytes;
            set_checksum(longer);
            write_struct(storage, 1, 0, longer);
        },
        "the file is shorter than its original size");
    const uint64_t second = group_locations(pristine.storage).at(1).offset;
    expect_reported(
        [&](auto& storage) {
            auto group = read_struct<GroupHeader>(storage, 1, second);
            group.before.chain ^= 1;
            set_checksum(group, key);
            write_struct(storage, 1, second, group);
        },
        "the group is not contiguous with the previous group");
    expect_reported(
        [&](auto& storage) {
            auto group = read_struct<GroupHeader>(storage, 1, second);
            group.chain_after ^= 1;
            set_checksum(group, key);
            write_struct(storage, 1, second, group);
        },
        std::string("corrupt entry: ") + text_of(EntryError::chain_mismatch));
    expect_reported(
        [&](auto& storage) {
            auto seal = read_struct<Seal>(storage, 1, kSealOffset);
            const std::vector<std::byte> footer = encode_footer(1, header.base, {});
            seal.footer_bytes = footer.size();
            seal.footer_checksum = checksum(footer, key.salt);
            set_checksum(seal, key);
            write_struct(storage, 1, kSealOffset, seal);
            storage.overwrite(segment_path("d/wal", 1), seal.footer_offset, footer);
        },
        "the footer does not match the groups");
}

TEST(WalDump, DistinguishesTornGroupFromCorruption) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start());
    ASSERT_TRUE(rig.run_until_durable(rig.write(0, 2, {Term{1}, NodeId{1}})));
    rig.kill();  // before the closing marker is written
    rig.storage.flip_bit(segment_path("d/wal", 1), kFirstGroupOffset + kGroupHeaderBytes + 5, 1);
    const SegmentDump dumped = dump_by_id(rig.storage, 1);
    EXPECT_EQ(dumped.corruption_count, 0u);
    EXPECT_EQ(dumped.torn_offset, kFirstGroupOffset);
    EXPECT_EQ(count_lines(dumped.text, "torn at=8192 "), 1u) << dumped.text;
}

TEST(WalDump, ReportsReadError) {
    WalRig rig;
    write_two_segment_log(rig);
    rig.storage.fault_hook = [](uint64_t, const sim::DiskCall& call) {
        return sim::DiskFault{call.op == sim::DiskOp::read && call.offset + call.bytes > kFirstGroupOffset ? EIO : 0};
    };
    const SegmentDump dumped = dump_by_id(rig.storage, 1);
    EXPECT_GE(dumped.corruption_count, 1u);
    EXPECT_NE(dumped.text.find("read failed: Input/output error"), std::string::npos) << dumped.text;
}

// An unreadable header must not be treated as zeros, or the file could be removed as unused.
TEST(WalDump, ReportsUnreadableHeaderAsCorrupt) {
    WalRig rig;
    write_two_segment_log(rig);
    make_bad_sectors(rig.storage, 1, 0, 512);
    const SegmentDump dumped = dump_by_id(rig.storage, 1);
    EXPECT_FALSE(dumped.is_unused);
    EXPECT_EQ(dumped.corruption_count, 1u);
    EXPECT_EQ(dumped.text, "corruption at=0 message=\"read failed: Input/output error\"\n");
}

TEST(WalDump, ReportsZeroedHeaderBeforeGroupsAsCorrupt) {
    WalRig rig;
    write_two_segment_log(rig);
    int err = 0;
    uint64_t written = 0;
    const auto file = rig.storage.open(segment_path("d/wal", 1), false, false, false, err);
    ASSERT_EQ(rig.storage.write(*file, 0, std::vector<std::byte>(kBlockBytes), written), 0);
    const SegmentDump dumped = dump_by_id(rig.storage, 1);
    EXPECT_FALSE(dumped.is_unused);
    EXPECT_EQ(dumped.corruption_count, 1u);
    EXPECT_EQ(count_lines(dumped.text, "group "), 3u) << dumped.text;
}

// `raftctl fsck` reports a lost marker as harmless and lost entries as data loss.
TEST(WalDump, DistinguishesLostMarkerFromLostEntries) {
    WalRig rig;
    write_two_segment_log(rig);
    ASSERT_TRUE(rig.start());
    ASSERT_TRUE(rig.run_until_durable(rig.append(1)));
    rig.kill();
    for (const SegmentPart part : {SegmentPart::marker, SegmentPart::group}) {
        sim::SimStorage storage = rig.storage;
        storage.flip_bit(segment_path("d/wal", 2), kFirstGroupOffset + (part == SegmentPart::marker ? kBlockBytes : 0),
                         1);
        const SegmentDump dumped = dump_by_id(storage, 2);
        ASSERT_EQ(dumped.corruptions.size(), 1u) << dumped.text;
        EXPECT_EQ(dumped.corruptions[0].part, part);
    }
}

// A recycled file contains groups of its former segment, and a record may contain a copy of a group.
TEST(WalDump, IgnoresForeignAndMisplacedGroupsWhenHeaderIsCorrupt) {
    WalRig rig;
    write_two_segment_log(rig);
    rig.storage.flip_bit(segment_path("d/wal", 1), 9, 1);
    auto group = read_struct<GroupHeader>(rig.storage, 1, kFirstGroupOffset);
    write_struct(rig.storage, 1, 10 * kBlockBytes, group);
    group.segment_id = 7;
    group.file_offset = 11 * kBlockBytes;
    write_struct(rig.storage, 1, group.file_offset, group);
    sim::SimWorld world(rig.storage);
    io::Files& files = world.machine().files();
    io::ScopedFile file(files, segment_path("d/wal", 1), io::OpenMode::read_write);
    files.write(file.id(), rig.options.first_segment_bytes, as_bytes("less than a group's header"));
    const auto dumped = dump_segment(files, segment_path("d/wal", 1), DumpFormat::text);
    ASSERT_TRUE(dumped);
    EXPECT_EQ(count_lines(dumped->text, "group "), 3u) << dumped->text;
}

TEST(WalDump, ReportsFileThatIsNotASegment) {
    WalRig rig;
    sim::SimWorld world(rig.storage);
    io::Files& files = world.machine().files();
    io::ScopedFile file(files, "notes", io::OpenMode::create_new);
    files.write(file.id(), 0, as_bytes("too short"));
    const auto dumped = dump_segment(files, "notes", DumpFormat::text);
    ASSERT_TRUE(dumped);
    ASSERT_EQ(dumped->corruptions.size(), 1u);
    EXPECT_EQ(dumped->corruptions[0].part, SegmentPart::header);
    const auto directory = dump_segment(files, "d", DumpFormat::text);
    ASSERT_FALSE(directory);
    EXPECT_EQ(directory.error().code, Errc::io);
    EXPECT_EQ(directory.error().message, "cannot open d: Is a directory");
}

TEST(WalDump, AcceptsAnyFileName) {
    WalRig rig;
    write_two_segment_log(rig);
    const std::string original = dump_by_id(rig.storage, 1).text;
    rig.storage.rename(segment_path("d/wal", 1), "d/copy");
    sim::SimWorld world(rig.storage);
    io::Files& files = world.machine().files();
    const auto copy = dump_segment(files, "d/copy", DumpFormat::text);
    ASSERT_TRUE(copy);
    EXPECT_EQ(copy->text, original);
    EXPECT_EQ(dump_segment(files, segment_path("d/wal", 1), DumpFormat::text).error().code, Errc::not_found);
}

TEST(WalDump, ToleratesBitFlips) {
    WalRig pristine;
    write_two_segment_log(pristine);
    Random random(1);
    for (int i = 0; i < 500; ++i) {
        sim::SimStorage storage = pristine.storage;
        const uint64_t id = 1 + random.below(2);
        for (int flips = 0; flips < 3; ++flips)
            storage.flip_bit(segment_path("d/wal", id), random.below(28'000), static_cast<int>(random.below(8)));
        EXPECT_FALSE(dump_by_id(storage, id, DumpFormat::jsonl).text.empty());
    }
}

}  // namespace
}  // namespace raftd::wal
