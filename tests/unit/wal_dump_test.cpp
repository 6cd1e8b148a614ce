#include "wal/dump.h"

#include <cerrno>

#include "tests/support/group_places.h"
#include "tests/support/segment_bytes.h"
#include "tests/support/wal_rig.h"
#include "wal/create.h"
#include "wal/scan.h"

namespace raftd::wal {
namespace {

Dumped dump(sim::SimStorage& storage, uint64_t id, DumpForm form = DumpForm::text) {
    sim::SimWorld world(storage);
    Result<Dumped> dumped = dump_segment(world.machine().files(), segment_path("d/wal", id), form);
    EXPECT_TRUE(dumped);
    return dumped ? *dumped : Dumped{};
}
size_t lines_of(const std::string& text, const std::string& kind) {
    size_t count = 0;
    for (size_t at = 0; at < text.size(); at = text.find('\n', at) + 1)
        count += text.compare(at, kind.size(), kind) == 0;
    return count;
}

/// Segment 1: three groups, sealed by a cut; segment 2: one group and its closing marker.
void fill_log(WalRig& rig) {
    rig.init();
    ASSERT_TRUE(rig.start());
    for (int i = 0; i < 3; ++i)
        ASSERT_TRUE(rig.until_durable(rig.write(rig.model.log().size(), 2, {Term{1}, NodeId{1}})));
    ASSERT_TRUE(rig.until_durable(rig.write(4, 1, {Term{2}, NodeId{1}})));
    rig.until_quiet();
    rig.kill();
}

TEST(WalDump, ShowsEveryPartOfAGoodSegment) {
    WalRig rig;
    fill_log(rig);
    Dumped first = dump(rig.storage, 1);
    EXPECT_EQ(first.damages, 0u) << first.text;
    EXPECT_EQ(lines_of(first.text, "segment at=0 id=1 "), 1u) << first.text;
    EXPECT_EQ(lines_of(first.text, "group "), 3u);
    EXPECT_EQ(lines_of(first.text, "seal "), 1u);
    EXPECT_EQ(lines_of(first.text, "footer "), 1u);
    EXPECT_NE(first.text.find("next_segment=2 next_index=5"), std::string::npos);
    Dumped second = dump(rig.storage, 2, DumpForm::jsonl);
    EXPECT_EQ(second.damages, 0u);
    EXPECT_EQ(lines_of(second.text, "{\"kind\":\"group\",\"at\":8192,"), 1u) << second.text;
    EXPECT_NE(second.text.find("\"begins_anew\":"), std::string::npos);  // keys are an interface
    EXPECT_EQ(dump(rig.storage, 3).text.substr(0, 6), "unused");
}

// The tool is for broken files: it must name the place and go on behind it.
TEST(WalDump, NamesDamageAndGoesOnBehindIt) {
    WalRig rig;
    fill_log(rig);
    rig.storage.flip_bit(segment_path("d/wal", 1), kFirstGroupAt + 5, 1);
    Dumped dumped = dump(rig.storage, 1);
    EXPECT_EQ(dumped.damages, 1u);
    EXPECT_EQ(lines_of(dumped.text, "damage at=8192 "), 1u) << dumped.text;
    EXPECT_EQ(lines_of(dumped.text, "group "), 2u);
    rig.storage.flip_bit(segment_path("d/wal", 1), 9, 1);
    dumped = dump(rig.storage, 1);
    EXPECT_GE(dumped.damages, 1u);
    EXPECT_EQ(lines_of(dumped.text, "damage at=0 "), 1u) << dumped.text;
}

// Checksums don't find what was written wrong; what stands elsewhere does.
TEST(WalDump, FindsWhatIsWholeAndCannotBe) {
    WalRig made;
    fill_log(made);
    const auto header = read_back<SegmentHeader>(made.storage, 1, 0);
    const SegmentKey key{1, header.salt};
    const auto says = [&](auto change, const std::string& what) {
        sim::SimStorage storage = made.storage;
        change(storage);
        const Dumped dumped = dump(storage, 1);
        EXPECT_GE(dumped.damages, 1u);
        EXPECT_NE(dumped.text.find(what), std::string::npos) << dumped.text;
    };
    says(
        [&](auto& storage) {
            SegmentHeader newer = header;
            newer.magic_version = magic("rwalseg", kVersion + 2);
            sign(newer);
            write_over(storage, 1, 0, newer);
        },
        "was written by a newer version");
    says(
        [&](auto& storage) {
            SegmentHeader longer = header;
            longer.file_bytes += kBlockBytes;
            sign(longer);
            write_over(storage, 1, 0, longer);
        },
        "the file is shorter than made");
    const uint64_t second = group_places(made.storage).at(1).offset;
    says(
        [&](auto& storage) {
            auto group = read_back<GroupHeader>(storage, 1, second);
            group.before.chain ^= 1;
            sign(group, key);
            write_over(storage, 1, second, group);
        },
        "the group doesn't follow the one before it");
    says(
        [&](auto& storage) {
            auto group = read_back<GroupHeader>(storage, 1, second);
            group.chain_after ^= 1;
            sign(group, key);
            write_over(storage, 1, second, group);
        },
        std::string("entry: ") + text_of(EntryFault::chain));
    says(
        [&](auto& storage) {
            auto seal = read_back<Seal>(storage, 1, kSealAt);
            const std::vector<std::byte> footer = encode_footer(1, header.base, {});
            seal.footer_bytes = footer.size();
            seal.footer_checksum = checksum(footer, key.salt);
            sign(seal, key);
            write_over(storage, 1, kSealAt, seal);
            storage.overwrite(segment_path("d/wal", 1), seal.footer_offset, footer);
        },
        "the footer doesn't say what the groups hold");
}

TEST(WalDump, TellsATornGroupFromDamage) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start());
    ASSERT_TRUE(rig.until_durable(rig.write(0, 2, {Term{1}, NodeId{1}})));
    rig.kill();  // before a closing marker
    rig.storage.flip_bit(segment_path("d/wal", 1), kFirstGroupAt + kGroupHeaderBytes + 5, 1);
    const Dumped dumped = dump(rig.storage, 1);
    EXPECT_EQ(dumped.damages, 0u);
    EXPECT_EQ(dumped.torn_at, kFirstGroupAt);
    EXPECT_EQ(lines_of(dumped.text, "torn at=8192 "), 1u) << dumped.text;
}

TEST(WalDump, NamesAPlaceThatCannotBeRead) {
    WalRig rig;
    fill_log(rig);
    rig.storage.fault = [](uint64_t, const sim::DiskCall& call) {
        return sim::Verdict{call.op == sim::DiskOp::read && call.offset + call.bytes > kFirstGroupAt ? EIO
                                                                                                     : 0};
    };
    const Dumped dumped = dump(rig.storage, 1);
    EXPECT_GE(dumped.damages, 1u);
    EXPECT_NE(dumped.text.find("can't be read: Input/output error"), std::string::npos) << dumped.text;
}

// Nothing was read there, which is not the same as zeros: nobody may remove this file as an unused one.
TEST(WalDump, AHeaderThatCannotBeReadIsDamage) {
    WalRig rig;
    fill_log(rig);
    make_bad_sectors(rig.storage, 1, 0, 512);
    const Dumped dumped = dump(rig.storage, 1);
    EXPECT_FALSE(dumped.unused);
    EXPECT_EQ(dumped.damages, 1u);
    EXPECT_EQ(dumped.text, "damage at=0 what=\"can't be read: Input/output error\"\n");
}

TEST(WalDump, AHeaderOfZerosBeforeGroupsIsDamage) {
    WalRig rig;
    fill_log(rig);
    int failed = 0;
    uint64_t written = 0;
    const auto file = rig.storage.open(segment_path("d/wal", 1), false, false, false, failed);
    ASSERT_EQ(rig.storage.write(*file, 0, std::vector<std::byte>(kBlockBytes), written), 0);
    const Dumped dumped = dump(rig.storage, 1);
    EXPECT_FALSE(dumped.unused);
    EXPECT_EQ(dumped.damages, 1u);
    EXPECT_EQ(lines_of(dumped.text, "group "), 3u) << dumped.text;
}

// `raftctl fsck` calls the first harmless, and the second a loss.
TEST(WalDump, TellsALostMarkerFromLostEntries) {
    WalRig rig;
    fill_log(rig);
    ASSERT_TRUE(rig.start());
    ASSERT_TRUE(rig.until_durable(rig.append(1)));
    rig.kill();
    for (const Part part : {Part::marker, Part::group}) {
        sim::SimStorage storage = rig.storage;
        storage.flip_bit(segment_path("d/wal", 2), kFirstGroupAt + (part == Part::marker ? kBlockBytes : 0),
                         1);
        const Dumped dumped = dump(storage, 2);
        ASSERT_EQ(dumped.found.size(), 1u) << dumped.text;
        EXPECT_EQ(dumped.found[0].part, part);
    }
}

// A file that was used again has groups of its former segment, and a record may hold a copy of a group.
TEST(WalDump, WithoutAHeaderItListsOnlyGroupsOfThisSegmentAndPlace) {
    WalRig rig;
    fill_log(rig);
    rig.storage.flip_bit(segment_path("d/wal", 1), 9, 1);
    auto group = read_back<GroupHeader>(rig.storage, 1, kFirstGroupAt);
    write_over(rig.storage, 1, 10 * kBlockBytes, group);
    group.segment_id = 7;
    group.file_offset = 11 * kBlockBytes;
    write_over(rig.storage, 1, group.file_offset, group);
    sim::SimWorld world(rig.storage);
    io::Files& files = world.machine().files();
    OpenFile file(files, segment_path("d/wal", 1), io::OpenMode::read_write);
    files.write(file.id(), rig.options.first_segment_bytes, as_bytes("less than a group's header"));
    const auto dumped = dump_segment(files, segment_path("d/wal", 1), DumpForm::text);
    ASSERT_TRUE(dumped);
    EXPECT_EQ(lines_of(dumped->text, "group "), 3u) << dumped->text;
}

// People give it whatever file they have.
TEST(WalDump, SaysWhatIsWrongWithAFileThatIsNoSegment) {
    WalRig rig;
    sim::SimWorld world(rig.storage);
    io::Files& files = world.machine().files();
    OpenFile file(files, "notes", io::OpenMode::create_new);
    files.write(file.id(), 0, as_bytes("too short"));
    const auto dumped = dump_segment(files, "notes", DumpForm::text);
    ASSERT_TRUE(dumped);
    ASSERT_EQ(dumped->found.size(), 1u);
    EXPECT_EQ(dumped->found[0].part, Part::header);
    const auto folder = dump_segment(files, "d", DumpForm::text);
    ASSERT_FALSE(folder);
    EXPECT_EQ(folder.error().code, Errc::io);
    EXPECT_EQ(folder.error().what, "can't open d: Is a directory");
}

TEST(WalDump, ACopyMayHaveAnyName) {
    WalRig rig;
    fill_log(rig);
    const std::string whole = dump(rig.storage, 1).text;
    rig.storage.rename(segment_path("d/wal", 1), "d/copy");
    sim::SimWorld world(rig.storage);
    io::Files& files = world.machine().files();
    const auto copy = dump_segment(files, "d/copy", DumpForm::text);
    ASSERT_TRUE(copy);
    EXPECT_EQ(copy->text, whole);
    EXPECT_EQ(dump_segment(files, segment_path("d/wal", 1), DumpForm::text).error().code, Errc::not_found);
}

TEST(WalDump, NoFlippedBitBreaksIt) {
    WalRig made;
    fill_log(made);
    Random random(1);
    for (int i = 0; i < 500; ++i) {
        sim::SimStorage storage = made.storage;
        const uint64_t id = 1 + random.below(2);
        for (int flips = 0; flips < 3; ++flips)
            storage.flip_bit(segment_path("d/wal", id), random.below(28'000),
                             static_cast<int>(random.below(8)));
        EXPECT_FALSE(dump(storage, id, DumpForm::jsonl).text.empty());
    }
}

}  // namespace
}  // namespace raftd::wal
