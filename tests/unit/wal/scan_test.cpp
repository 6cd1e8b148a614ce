// Tests segments that have valid checksums but inconsistent contents, and incomplete reads.
#include "wal/scan.h"

#include "sim/world/files.h"
#include "tests/support/wal_rig.h"
#include "tests/unit/wal/segment_editing.h"
#include "wal/group_scanner.h"

namespace raftd::wal {
namespace {

/// Segment 1 has five groups of one block: entries 1-6 and 7-9, a vote, entries 10-12 and 13-15. Segment 2
/// continues after entry 12.
class WalScan : public testing::Test {
protected:
    void SetUp() override {
        pristine_.options.allow_holes = true;
        pristine_.init();
        ASSERT_TRUE(pristine_.start()) << pristine_.failure_message();
        ASSERT_TRUE(pristine_.run_until_durable(pristine_.write(0, 6, {Term{2}, NodeId{1}})));
        ASSERT_TRUE(pristine_.run_until_durable(pristine_.append(3)));
        ASSERT_TRUE(pristine_.run_until_durable(pristine_.write(9, 0, {Term{3}, NodeId{1}})));
        for (int i = 0; i < 2; ++i) ASSERT_TRUE(pristine_.run_until_durable(pristine_.append(3)));
        ASSERT_TRUE(pristine_.run_until_durable(pristine_.write(12, 2, {Term{4}, NodeId{1}})));
        pristine_.crash(sim::CrashPolicy::keep_all());
        ASSERT_EQ(read_struct<Seal>(pristine_.storage, 1, kSealOffset).end_offset, group_at(6));
    }
    static uint64_t group_at(uint64_t number) { return kFirstGroupOffset + (number - 1) * kBlockBytes; }
    GroupHeader group_header(uint64_t number) const {
        return read_struct<GroupHeader>(pristine_.storage, 1, group_at(number));
    }
    /// Returns a copy of the disk on which recovery must scan segment 1.
    sim::SimStorage unsealed_disk() const {
        sim::SimStorage disk = pristine_.storage;
        unseal(disk, 1);
        return disk;
    }
    Result<RecoveredFiles> recover_from(sim::SimStorage disk) const {
        sim::SimFiles files(disk);
        RecoveryResult recovered;
        return recover(files, pristine_.options, recovered);
    }
    void expect_recovery_error(const sim::SimStorage& disk, const std::string& message) const {
        const auto result = recover_from(disk);
        ASSERT_FALSE(result) << message;
        EXPECT_EQ(result.error().code, Errc::damaged);
        EXPECT_NE(result.error().message.find(message), std::string::npos) << result.error().message;
    }

    WalRig pristine_;
    const std::string first_path_ = segment_path("d/wal", 1);
};

// Accepting a segment that does not continue its predecessor would splice two different logs.
TEST_F(WalScan, RejectsSuccessorThatDoesNotMatchPredecessor) {
    const char* not_a_successor = "2.wal at byte 0: the segment is not a successor of";
    const struct {
        bool sealed;
        uint64_t before_end, base;
        const char* message;
    } cases[] = {
        {false, kSealOffset, 12, not_a_successor},
        {false, group_at(6) + 1, 12, not_a_successor},
        {false, pristine_.options.first_segment_bytes + kBlockBytes, 12, not_a_successor},
        {true, group_at(5), 12, not_a_successor},
        {true, group_at(6), 11, not_a_successor},
        {false, group_at(5), 12, "group 5 is past the end of the segment"},
        // The base is a different entry 15.
        {false, group_at(6), 15, "gap between this segment and the previous one"},
        {false, group_at(6), 16, "gap between this segment and the previous one"},
    };
    for (const auto& test_case : cases) {
        SCOPED_TRACE(&test_case - cases);
        sim::SimStorage disk = test_case.sealed ? pristine_.storage : unsealed_disk();
        auto header = read_struct<SegmentHeader>(disk, 2, 0);
        header.prev_end_offset = test_case.before_end;
        header.base.index = Index{test_case.base};
        set_checksum(header);
        write_struct(disk, 2, 0, header);
        write_struct(disk, 2, group_at(1), GroupHeader{});  // this group would also contradict the header
        expect_recovery_error(disk, test_case.message);
    }
}

// The checksum is valid, so neither bit rot nor a truncation explains the group.
TEST_F(WalScan, RejectsOutOfSequenceGroup) {
    for (const uint64_t number : {2, 5}) {
        sim::SimStorage disk = unsealed_disk();
        rewrite_signed<GroupHeader>(disk, 1, group_at(number), [](auto& group) { group.before.chain ^= 1; });
        expect_recovery_error(disk, "group " + std::to_string(number) + " is not contiguous with the previous group");
    }
}

// Otherwise the member would request entries that cannot exist.
TEST_F(WalScan, HoleRequiresConsistentLaterGroup) {
    sim::SimStorage with_hole = unsealed_disk();
    with_hole.flip_bit(first_path_, group_at(2) + 9, 1);
    const auto result = recover_from(with_hole);
    ASSERT_TRUE(result) << result.error().message;
    EXPECT_EQ(result->holes.size(), 1u);
    const LogPoint from = group_header(2).before;
    ASSERT_GT(from.timestamp_ms, LogTime{});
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
        sim::SimStorage disk = with_hole;
        rewrite_signed<GroupHeader>(disk, 1, group_at(3), change);
        expect_recovery_error(disk, "group 2 has a corrupt header");
    }
}

// Without a known end, the range of missing entries cannot be determined.
TEST_F(WalScan, HoleAtSegmentEndRequiresKnownEnd) {
    pristine_.storage.flip_bit(first_path_, group_at(5) + 9, 1);
    sim::SimFiles files(pristine_.storage);
    io::ScopedFile file(files, first_path_, io::OpenMode::read);
    FileWindow window(files, file.id(), kBlockBytes);
    const auto header = read_struct<SegmentHeader>(pristine_.storage, 1, 0);
    std::vector<std::string> notes;
    const LogPoint end{Index{15}, Term{3}, 1, Lsn{100}, LogTime{100}};
    EXPECT_TRUE(scan_groups(window, first_path_, header, {group_at(6), end, true}, notes));
    EXPECT_FALSE(scan_groups(window, first_path_, header, {group_at(6), std::nullopt, true}, notes));
}

// A group written by a repair repeats an old vote, so the sequence number decides, not the file position.
TEST_F(WalScan, UsesHardStateWithHighestNumber) {
    sim::SimFiles files(pristine_.storage);
    io::ScopedFile file(files, first_path_, io::OpenMode::read);
    FileWindow window(files, file.id(), kBlockBytes);
    auto header = read_struct<SegmentHeader>(pristine_.storage, 1, 0);
    header.hard = {group_header(5).hard.number, {Term{9}, NodeId{2}}};
    std::vector<std::string> notes;
    const auto result = scan_groups(window, first_path_, header, {group_at(6), std::nullopt, true}, notes);
    ASSERT_TRUE(result) << result.error().message;
    EXPECT_EQ(result->hard, header.hard);
}

// Only a group that was written after the lost group was synced is certain to repeat the lost vote.
TEST_F(WalScan, SkipsLostVoteOnlyIfLaterGroupRepeatsIt) {
    sim::SimStorage lost = unsealed_disk();
    lost.flip_bit(first_path_, group_at(3) + 9, 1);
    EXPECT_TRUE(recover_from(lost));
    for (const auto field : {&GroupHeader::group_number, &GroupHeader::durable_group}) {
        sim::SimStorage disk = lost;
        rewrite_signed<GroupHeader>(disk, 1, group_at(4), [&](auto& later) { --(later.*field); });
        expect_recovery_error(disk, "group 3 has a corrupt header");
    }
}

// The term and vote never regress, even if a torn group has a valid header.
TEST_F(WalScan, IgnoresOlderVoteInTornGroup) {
    pristine_.storage.flip_bit(segment_path("d/wal", 2), group_at(1) + kGroupHeaderBytes + 5, 1);
    rewrite_signed<GroupHeader>(pristine_.storage, 2, group_at(1),
                                [&](auto& torn) { torn.hard = group_header(1).hard; });
    const auto result = recover_from(pristine_.storage);
    ASSERT_TRUE(result) << result.error().message;
    EXPECT_EQ(result->hard.state, (HardState{Term{4}, NodeId{1}}));
}

// A footer may extend beyond the preallocated size, so a file can lose its footer and no other data.
TEST_F(WalScan, ScansSegmentIfFooterIsPastEndOfFile) {
    for (const auto field : {&Seal::footer_offset, &Seal::footer_bytes}) {
        sim::SimStorage disk = pristine_.storage;
        rewrite_signed<Seal>(disk, 1, kSealOffset, [&](auto& seal) { seal.*field = UINT64_MAX - 7; });
        const auto result = recover_from(disk);
        ASSERT_TRUE(result) << result.error().message;
        EXPECT_EQ(result->segments.front().end.index, Index{15});
        ASSERT_EQ(result->warnings.size(), 1u);
        EXPECT_NE(result->warnings[0].find("the footer is corrupt"), std::string::npos) << result->warnings[0];
    }
}

// Bytes that are unreadable or beyond the end of the group must not be used.
TEST_F(WalScan, ReportsIncompleteEntryAsTruncated) {
    const uint64_t at = group_at(1) + kGroupHeaderBytes;
    const uint64_t bytes = encoded_bytes(read_struct<EntryHeader>(pristine_.storage, 1, at));
    ASSERT_GT(bytes, kEntryHeaderBytes);
    sim::SimFiles files(pristine_.storage);
    io::ScopedFile file(files, first_path_, io::OpenMode::read);
    const auto entry_error = [&](uint64_t group_end, BodyCheck bodies) {
        FileWindow window(files, file.id(), 0);
        EntryHeader header;
        return read_entry(window, at, group_end, {}, bodies, header);
    };
    EXPECT_EQ(entry_error(at + bytes, BodyCheck::verify), EntryError::none);
    EXPECT_EQ(entry_error(at + bytes - 1, BodyCheck::skip), EntryError::truncated);
    EXPECT_EQ(entry_error(at + kEntryHeaderBytes - 1, BodyCheck::skip), EntryError::truncated);
    make_bad_sectors(pristine_.storage, 1, at + bytes - 1, 1);
    EXPECT_EQ(entry_error(at + bytes, BodyCheck::skip), EntryError::none);
    EXPECT_EQ(entry_error(at + bytes, BodyCheck::verify), EntryError::truncated);
    make_bad_sectors(pristine_.storage, 1, at, 1);
    EXPECT_EQ(entry_error(at + bytes, BodyCheck::skip), EntryError::truncated);
}

// A segment file can be recycled while a slow reader has it open. The reader must return only the header that
// it verified.
TEST_F(WalScan, RejectsEntryThatChangesBetweenReads) {
    const uint64_t at = group_at(1) + kGroupHeaderBytes;
    auto other = read_struct<EntryHeader>(pristine_.storage, 1, at);
    ++other.index;
    sim::SimFiles files(pristine_.storage);
    io::ScopedFile file(files, first_path_, io::OpenMode::read);
    FileWindow window(files, file.id(), 0);
    pristine_.storage.fault_hook = [&](uint64_t, const sim::DiskCall& call) {
        if (call.bytes > kEntryHeaderBytes) write_struct(pristine_.storage, 1, at, other);
        return sim::DiskFault{};
    };
    EntryHeader header;
    EXPECT_EQ(read_entry(window, at, group_at(2), {}, BodyCheck::verify, header), EntryError::chain_mismatch);
}

// Clients control the body of a batch, so the body must never be interpreted as a configuration.
TEST_F(WalScan, ReadConfigAcceptsOnlyMembershipEntries) {
    sim::SimFiles files(pristine_.storage);
    io::ScopedFile file(files, first_path_, io::OpenMode::read);
    const ConfigLocation place{Index{1}, group_at(1) + kGroupHeaderBytes, LogPoint{}.chain};
    const auto is_accepted = [&] {
        FileWindow window(files, file.id(), 0);
        EntryHeader seen;
        return read_config(window, place, seen).has_value();
    };
    auto header = read_struct<EntryHeader>(pristine_.storage, 1, place.offset);
    ASSERT_EQ(header.kind, EntryKind::batch);
    EXPECT_FALSE(is_accepted());
    header.kind = EntryKind::membership;
    header.chain = chain_after(place.chain_before, header);
    write_struct(pristine_.storage, 1, place.offset, header);
    EXPECT_TRUE(is_accepted());
    make_bad_sectors(pristine_.storage, 1, place.offset, 1);
    EXPECT_FALSE(is_accepted());
}

TEST_F(WalScan, ValidatesGroupWithoutIndex) {
    sim::SimFiles files(pristine_.storage);
    io::ScopedFile file(files, first_path_, io::OpenMode::read);
    FileWindow window(files, file.id(), 0);
    const SegmentKey key{1, read_struct<SegmentHeader>(pristine_.storage, 1, 0).salt};
    const ScannedGroup seen = read_group(window, key, {}, nullptr);
    EXPECT_EQ(seen.status, GroupStatus::valid);
    EXPECT_EQ(seen.after, pristine_.model.at(6));
}

}  // namespace
}  // namespace raftd::wal
