// Segments whose checksums are right and whose parts contradict each other, and reads that end too early.
#include "wal/scan.h"

#include "sim/world/files.h"
#include "tests/support/segment_bytes.h"
#include "tests/support/wal_rig.h"
#include "wal/groups.h"

namespace raftd::wal {
namespace {

/// Segment 1 has five groups of one block: entries 1-6 and 7-9, a vote, entries 10-12 and 13-15. Segment 2
/// continues after entry 12.
class WalScan : public testing::Test {
protected:
    void SetUp() override {
        made_.options.holes = true;
        made_.init();
        ASSERT_TRUE(made_.start()) << made_.why();
        ASSERT_TRUE(made_.until_durable(made_.write(0, 6, {Term{2}, NodeId{1}})));
        ASSERT_TRUE(made_.until_durable(made_.append(3)));
        ASSERT_TRUE(made_.until_durable(made_.write(9, 0, {Term{3}, NodeId{1}})));
        for (int i = 0; i < 2; ++i) ASSERT_TRUE(made_.until_durable(made_.append(3)));
        ASSERT_TRUE(made_.until_durable(made_.write(12, 2, {Term{4}, NodeId{1}})));
        made_.crash(sim::CrashPolicy::keep_all());
        ASSERT_EQ(read_back<Seal>(made_.storage, 1, kSealAt).end_offset, group_at(6));
    }
    static uint64_t group_at(uint64_t number) { return kFirstGroupAt + (number - 1) * kBlockBytes; }
    GroupHeader group_header(uint64_t number) const {
        return read_back<GroupHeader>(made_.storage, 1, group_at(number));
    }
    /// A disk on which a start has to scan segment 1.
    sim::SimStorage unsealed_disk() const {
        sim::SimStorage disk = made_.storage;
        take_seal_back(disk, 1);
        return disk;
    }
    Result<RecoveredFiles> recovered_from(sim::SimStorage disk) const {
        sim::SimFiles files(disk);
        Recovered into;
        return recover(files, made_.options, into);
    }
    void expect_refusal(const sim::SimStorage& disk, const std::string& what) const {
        const auto done = recovered_from(disk);
        ASSERT_FALSE(done) << what;
        EXPECT_EQ(done.error().code, Errc::damaged);
        EXPECT_NE(done.error().what.find(what), std::string::npos) << done.error().what;
    }

    WalRig made_;
    const std::string first_path_ = segment_path("d/wal", 1);
};

// A segment that doesn't continue the one before it would make one log of two.
TEST_F(WalScan, ASuccessorMustFitTheSegmentBeforeIt) {
    const char* stranger = "2.wal at byte 0: the segment isn't a successor of";
    const struct {
        bool sealed;
        uint64_t before_end, base;
        const char* what;
    } cases[] = {
        {false, kSealAt, 12, stranger},
        {false, group_at(6) + 1, 12, stranger},
        {false, made_.options.first_segment_bytes + kBlockBytes, 12, stranger},
        {true, group_at(5), 12, stranger},
        {true, group_at(6), 11, stranger},
        {false, group_at(5), 12, "group 5 stands behind the end of the segment"},
        {false, group_at(6), 15, "begins behind the end of the one before it"},  // another entry 15
        {false, group_at(6), 16, "begins behind the end of the one before it"},
    };
    for (const auto& one : cases) {
        SCOPED_TRACE(&one - cases);
        sim::SimStorage disk = one.sealed ? made_.storage : unsealed_disk();
        auto header = read_back<SegmentHeader>(disk, 2, 0);
        header.before_end = one.before_end;
        header.base.index = Index{one.base};
        sign(header);
        write_over(disk, 2, 0, header);
        write_over(disk, 2, group_at(1), GroupHeader{});  // it would contradict the header, too
        expect_refusal(disk, one.what);
    }
}

// It is no rot, so neither a repair nor a cut explains it.
TEST_F(WalScan, AGroupThatDoesntFollowIsNeitherAHoleNorCutOff) {
    for (const uint64_t number : {2, 5}) {
        sim::SimStorage disk = unsealed_disk();
        miswrite<GroupHeader>(disk, 1, group_at(number), [](auto& group) { group.before.chain ^= 1; });
        expect_refusal(disk, "group " + std::to_string(number) + " doesn't follow the group before it");
    }
}

// Others would be asked for entries that can't exist.
TEST_F(WalScan, AHoleNeedsALaterGroupThatIsFurtherOn) {
    sim::SimStorage holed = unsealed_disk();
    holed.flip_bit(first_path_, group_at(2) + 9, 1);
    const auto found = recovered_from(holed);
    ASSERT_TRUE(found) << found.error().what;
    EXPECT_EQ(found->holes.size(), 1u);
    const LogPoint from = group_header(2).before;
    ASSERT_GT(from.timestamp_ms, 0u);
    const std::function<void(GroupHeader&)> changes[] = {
        [&](GroupHeader& later) { later.group_number = 2; },
        [&](GroupHeader& later) { later.hard.number = group_header(1).hard.number; },
        [&](GroupHeader& later) { later.before.index = from.index; },
        [&](GroupHeader& later) { later.before.term = Term{1}; },
        [&](GroupHeader& later) { later.before.lsn_next = from.lsn_next - 1; },
        [&](GroupHeader& later) { later.before.timestamp_ms = from.timestamp_ms - 1; },
    };
    for (const auto& change : changes) {
        SCOPED_TRACE(&change - changes);
        sim::SimStorage disk = holed;
        miswrite<GroupHeader>(disk, 1, group_at(3), change);
        expect_refusal(disk, "group 2 has a damaged header");
    }
}

// Nothing would say which entries are missing.
TEST_F(WalScan, DamageAtTheEndIsNoHoleUnlessTheLogAfterItIsKnown) {
    made_.storage.flip_bit(first_path_, group_at(5) + 9, 1);
    sim::SimFiles files(made_.storage);
    OpenFile file(files, first_path_, io::OpenMode::read);
    FileWindow window(files, file.id(), kBlockBytes);
    const auto header = read_back<SegmentHeader>(made_.storage, 1, 0);
    std::vector<std::string> notes;
    const LogPoint end{Index{15}, Term{3}, 1, Lsn{100}, 100};
    EXPECT_TRUE(find_groups(window, first_path_, header, {group_at(6), end, true}, notes));
    EXPECT_FALSE(find_groups(window, first_path_, header, {group_at(6), std::nullopt, true}, notes));
}

// A group that a repair wrote repeats an old vote, so the numbers decide and not the places.
TEST_F(WalScan, TheVoteWithTheHighestNumberCounts) {
    sim::SimFiles files(made_.storage);
    OpenFile file(files, first_path_, io::OpenMode::read);
    FileWindow window(files, file.id(), kBlockBytes);
    auto header = read_back<SegmentHeader>(made_.storage, 1, 0);
    header.hard = {group_header(5).hard.number, {Term{9}, NodeId{2}}};
    std::vector<std::string> notes;
    const auto found = find_groups(window, first_path_, header, {group_at(6), std::nullopt, true}, notes);
    ASSERT_TRUE(found) << found.error().what;
    EXPECT_EQ(found->hard, header.hard);
}

// Only a group that was written after the lost one was synced repeats its vote for sure.
TEST_F(WalScan, ALostVoteIsPassedOverOnlyForAGroupThatCameAfterIt) {
    sim::SimStorage lost = unsealed_disk();
    lost.flip_bit(first_path_, group_at(3) + 9, 1);
    EXPECT_TRUE(recovered_from(lost));
    for (const auto field : {&GroupHeader::group_number, &GroupHeader::durable_group}) {
        sim::SimStorage disk = lost;
        miswrite<GroupHeader>(disk, 1, group_at(4), [&](auto& later) { --(later.*field); });
        expect_refusal(disk, "group 3 has a damaged header");
    }
}

// Term and vote never go back: the highest number counts, also against a torn group.
TEST_F(WalScan, ATornGroupWithAnOlderVoteDoesntCount) {
    made_.storage.flip_bit(segment_path("d/wal", 2), group_at(1) + kGroupHeaderBytes + 5, 1);
    miswrite<GroupHeader>(made_.storage, 2, group_at(1),
                          [&](auto& torn) { torn.hard = group_header(1).hard; });
    const auto found = recovered_from(made_.storage);
    ASSERT_TRUE(found) << found.error().what;
    EXPECT_EQ(found->hard.state, (HardState{Term{4}, NodeId{1}}));
}

// A footer may lie after the size that the file was made with, so a file can lose it and nothing else.
TEST_F(WalScan, AFooterPastTheEndOfItsFileIsDoneWithout) {
    for (const auto field : {&Seal::footer_offset, &Seal::footer_bytes}) {
        sim::SimStorage disk = made_.storage;
        miswrite<Seal>(disk, 1, kSealAt, [&](auto& seal) { seal.*field = UINT64_MAX - 7; });
        const auto found = recovered_from(disk);
        ASSERT_TRUE(found) << found.error().what;
        EXPECT_EQ(found->segments.front().end.index, Index{15});
        ASSERT_EQ(found->notes.size(), 1u);
        EXPECT_NE(found->notes[0].find("the footer is damaged"), std::string::npos) << found->notes[0];
    }
}

// No byte is believed that lies after the group's end, or that wasn't read.
TEST_F(WalScan, AnEntryThatIsntAllThereIsTruncated) {
    const uint64_t at = group_at(1) + kGroupHeaderBytes;
    const uint64_t bytes = encoded_bytes(read_back<EntryHeader>(made_.storage, 1, at));
    ASSERT_GT(bytes, kEntryHeaderBytes);
    sim::SimFiles files(made_.storage);
    OpenFile file(files, first_path_, io::OpenMode::read);
    const auto fault_of = [&](uint64_t group_end, Bodies bodies) {
        FileWindow window(files, file.id(), 0);
        EntryHeader header;
        return read_entry(window, at, group_end, {}, bodies, header);
    };
    EXPECT_EQ(fault_of(at + bytes, Bodies::check), EntryFault::none);
    EXPECT_EQ(fault_of(at + bytes - 1, Bodies::skip), EntryFault::truncated);
    EXPECT_EQ(fault_of(at + kEntryHeaderBytes - 1, Bodies::skip), EntryFault::truncated);
    make_bad_sectors(made_.storage, 1, at + bytes - 1, 1);
    EXPECT_EQ(fault_of(at + bytes, Bodies::skip), EntryFault::none);
    EXPECT_EQ(fault_of(at + bytes, Bodies::check), EntryFault::truncated);
    make_bad_sectors(made_.storage, 1, at, 1);
    EXPECT_EQ(fault_of(at + bytes, Bodies::skip), EntryFault::truncated);
}

// The file of an old segment is used again while a slow reader still has it open. What the reader hands out
// must be the header that it has checked.
TEST_F(WalScan, AnEntryThatChangesBetweenTwoReadsIsRefused) {
    const uint64_t at = group_at(1) + kGroupHeaderBytes;
    auto other = read_back<EntryHeader>(made_.storage, 1, at);
    ++other.index;
    sim::SimFiles files(made_.storage);
    OpenFile file(files, first_path_, io::OpenMode::read);
    FileWindow window(files, file.id(), 0);
    made_.storage.fault = [&](uint64_t, const sim::DiskCall& call) {
        if (call.bytes > kEntryHeaderBytes) write_over(made_.storage, 1, at, other);
        return sim::Verdict{};
    };
    EntryHeader header;
    EXPECT_EQ(read_entry(window, at, group_at(2), {}, Bodies::check, header), EntryFault::chain);
}

// The body of a batch is a client's: it must never be taken for a configuration.
TEST_F(WalScan, OnlyAMembershipEntryIsReadAsOne) {
    sim::SimFiles files(made_.storage);
    OpenFile file(files, first_path_, io::OpenMode::read);
    const ConfigPlace place{Index{1}, group_at(1) + kGroupHeaderBytes, LogPoint{}.chain};
    const auto accepted = [&] {
        FileWindow window(files, file.id(), 0);
        EntryHeader seen;
        return read_config(window, place, seen).has_value();
    };
    auto header = read_back<EntryHeader>(made_.storage, 1, place.offset);
    ASSERT_EQ(header.kind, EntryKind::batch);
    EXPECT_FALSE(accepted());
    header.kind = EntryKind::membership;
    header.chain = chain_after(place.chain_before, header);
    write_over(made_.storage, 1, place.offset, header);
    EXPECT_TRUE(accepted());
    make_bad_sectors(made_.storage, 1, place.offset, 1);
    EXPECT_FALSE(accepted());
}

// The index is optional, and the checks don't depend on it.
TEST_F(WalScan, AGroupIsCheckedWithoutAnIndexToo) {
    sim::SimFiles files(made_.storage);
    OpenFile file(files, first_path_, io::OpenMode::read);
    FileWindow window(files, file.id(), 0);
    const SegmentKey key{1, read_back<SegmentHeader>(made_.storage, 1, 0).salt};
    const GroupSeen seen = read_group(window, key, {}, nullptr);
    EXPECT_EQ(seen.place, PlaceContent::good);
    EXPECT_EQ(seen.after, made_.model.at(6));
}

}  // namespace
}  // namespace raftd::wal
