// Tests holes (H3): corrupt ranges in the middle of a log whose boundaries are known. The log keeps its end,
// never returns corrupt entries, and writes entries fetched from another member to a new file that replaces
// the old file.
#include "tests/support/group_locations.h"
#include "tests/support/wal_repair.h"

namespace raftd::wal {
namespace {

/// Checks that the log matches the model. Reads may fail only in a hole or after a hole in the same segment.
void expect_readable_outside_holes(WalRig& rig) {
    for (uint64_t i = raw(rig.wal->base().index) + 1; i <= rig.model.log().size(); ++i) {
        const ReadResult result = rig.read({ReadRequest::By::index, i, 1, Index{i}});
        bool may_be_corrupt = rig.wal->holes().empty();  // the corruption may be undetected so far
        for (const Hole& hole : rig.wal->holes())
            may_be_corrupt |= Index{i} > hole.from.index &&
                              (Index{i} <= hole.to.index ||
                               rig.wal->path_of_entry(Index{i}) == segment_path(rig.options.dir, hole.segment_id));
        if (result.code == ReadCode::ok) {
            rig.expect_entries(result);
        } else {
            EXPECT_EQ(result.code, ReadCode::corrupt) << result.message;
            EXPECT_TRUE(may_be_corrupt) << i;
        }
    }
}

class WalRepairJob : public testing::Test {
protected:
    WalRig pristine_{3};
    void SetUp() override { make_long_log(pristine_); }
};

// Corrupts the header or an entry of every group that has entries, in sealed segments (with and without a
// valid footer) and in the active segment.
TEST_F(WalRepairJob, RepairsAnyCorruptGroup) {
    uint64_t holes = 0, unknown_terms = 0, found_by_read = 0;
    const std::vector<GroupLocation> groups = group_locations(pristine_.storage);
    ASSERT_GT(groups.size(), 40u);
    for (const GroupLocation& lost : groups)
        for (uint64_t byte : {uint64_t{20}, kGroupHeaderBytes + 30, kGroupHeaderBytes + kEntryHeaderBytes + 3})
            for (const bool no_footer : {false, true}) {
                SCOPED_TRACE(lost.path + " at " + std::to_string(lost.offset + byte));
                CorruptLog corrupt;
                ASSERT_TRUE(corrupt.open(pristine_, [&](sim::SimStorage& storage) {
                    ASSERT_TRUE(storage.flip_bit(lost.path, lost.offset + byte, 3));
                    if (!no_footer) return;
                    Seal seal;
                    const auto bytes = storage.durable_bytes(lost.path);
                    std::memcpy(&seal, bytes.data() + kSealOffset, sizeof seal);
                    if (seal.footer_offset != 0) storage.flip_bit(lost.path, seal.footer_offset + 9, 1);
                })) << corrupt.rig.failure_message();
                WalRig& rig = corrupt.rig;
                for (const Hole& hole : rig.wal->holes()) unknown_terms += !hole.has_known_terms();
                expect_readable_outside_holes(rig);
                // Corruption that recovery does not read is found by a reader and then located by a scan.
                for (uint64_t i = raw(rig.wal->base().index) + 1; i <= rig.model.log().size(); ++i) {
                    const ReadResult result = rig.read({ReadRequest::By::index, i, 1, Index{i}});
                    if (result.code != ReadCode::corrupt || !rig.wal->holes().empty()) continue;
                    ++found_by_read;
                    rig.world->machine().run([&] { rig.wal->scan_for_corruption(result.first); });
                    rig.run_until_idle();
                    ASSERT_EQ(rig.wal->holes().size(), 1u);
                }
                holes += rig.wal->holes().size();
                ASSERT_TRUE(repair_all(rig));
                rig.check_content();
                ASSERT_TRUE(rig.run_until_durable(rig.append(3)));
                rig.crash();
                ASSERT_TRUE(rig.start()) << rig.failure_message();  // compares term runs, configurations and content
                EXPECT_TRUE(rig.wal->holes().empty());
                EXPECT_EQ(rig.world->exit_status(), std::nullopt);
                rig.kill();
                if (HasFailure()) return;
            }
    printf("%lu locations, %lu holes, %lu of unknown terms, %lu found by a reader\n", groups.size() * 6, holes,
           unknown_terms, found_by_read);
    EXPECT_GT(holes, 100u);
    EXPECT_GT(unknown_terms, 0u);
    EXPECT_GT(found_by_read, 0u);
}

TEST_F(WalRepairJob, RepairsAdjacentAndSeparateHoles) {
    const std::vector<GroupLocation> groups = group_locations(pristine_.storage);
    Random random(5);
    uint64_t max_holes = 0;
    for (int i = 0; i < 150; ++i) {
        SCOPED_TRACE(i);
        CorruptLog corrupt;
        const bool started = corrupt.open(pristine_, [&](sim::SimStorage& storage) {
            for (uint64_t n = 2 + random.below(6), at = random.below(groups.size()); n > 0; --n) {
                if (random.chance(0.4)) at = random.below(groups.size());
                const GroupLocation& lost = groups[std::min(at++, groups.size() - 1)];
                storage.flip_bit(lost.path, lost.offset + random.below(kGroupHeaderBytes + kEntryHeaderBytes), 2);
            }
            for (const std::string& path : storage.durable_paths()) {  // forces recovery to scan everything
                Seal seal;
                const auto bytes = storage.durable_bytes(path);
                std::memcpy(&seal, bytes.data() + kSealOffset, sizeof seal);
                if (seal.magic_version == kSealMagic) storage.flip_bit(path, seal.footer_offset + 9, 1);
            }
        });
        ASSERT_TRUE(started) << corrupt.rig.failure_message();
        max_holes = std::max(max_holes, corrupt.holes);
        WalRig& rig = corrupt.rig;
        ASSERT_TRUE(repair_all(rig));
        rig.check_content();
        rig.crash();
        ASSERT_TRUE(rig.start()) << rig.failure_message();
        EXPECT_TRUE(rig.wal->holes().empty());
        rig.kill();
        if (HasFailure()) return;
    }
    EXPECT_GT(max_holes, 2u);
}

TEST_F(WalRepairJob, ReplacesFileAtomicallyUnderPowerLoss) {
    const std::vector<GroupLocation> groups = group_locations(pristine_.storage);
    uint64_t crashes = 0, intact = 0;
    for (const size_t position : {size_t{3}, groups.size() - 2}) {  // sealed, active
        bool reached = true;
        for (uint64_t n = 1; reached; ++n) {
            SCOPED_TRACE(n);
            CorruptLog corrupt;
            ASSERT_TRUE(corrupt.open(pristine_, [&](sim::SimStorage& storage) {
                storage.flip_bit(groups[position].path, groups[position].offset + 40, 1);
                Seal seal;
                const auto bytes = storage.durable_bytes(groups[position].path);
                std::memcpy(&seal, bytes.data() + kSealOffset, sizeof seal);
                if (seal.footer_offset != 0) storage.flip_bit(groups[position].path, seal.footer_offset + 9, 1);
            }));
            WalRig& rig = corrupt.rig;
            const uint64_t crash_at = rig.storage.call_count() + n;
            reached = false;
            rig.storage.fault_hook = [&reached, crash_at](uint64_t number, const sim::DiskCall&) {
                reached |= number == crash_at;
                return sim::DiskFault{0, number == crash_at};
            };
            const bool repaired = repair_all(rig);
            EXPECT_EQ(repaired, !reached);
            rig.crash();
            ++crashes;
            ASSERT_TRUE(rig.start_unchecked()) << rig.failure_message();
            EXPECT_EQ(rig.recovered.last, rig.model.end());
            rig.model.writes = {{rig.model.acked, rig.recovered.hard_state, {}, rig.model.log()}};
            intact += rig.wal->holes().empty();
            for (const std::string& path : rig.storage.durable_paths()) EXPECT_FALSE(path.ends_with(".repair")) << path;
            ASSERT_TRUE(repair_all(rig));
            rig.check_content();
            rig.crash();
            ASSERT_TRUE(rig.start()) << rig.failure_message();
            rig.kill();
            if (HasFailure()) return;
        }
    }
    printf("%lu power losses, %lu left no holes\n", crashes, intact);
    EXPECT_GT(crashes, 20u);
    EXPECT_GT(intact, 2u);
}

TEST_F(WalRepairJob, TruncationOrResetRemovesHole) {
    const std::vector<GroupLocation> groups = group_locations(pristine_.storage);
    for (const bool snapshot : {false, true}) {
        CorruptLog corrupt;
        const GroupLocation& lost = groups[groups.size() - 3];
        ASSERT_TRUE(corrupt.open(pristine_,
                                 [&](sim::SimStorage& storage) { storage.flip_bit(lost.path, lost.offset + 40, 1); }));
        WalRig& rig = corrupt.rig;
        ASSERT_EQ(corrupt.holes, 1u);
        const HardState hard{Term{rig.term() + 1}, NodeId{1}};
        if (snapshot)
            rig.reset(rig.snapshot_point(rig.model.log().size() + 50, hard.term), hard);
        else
            rig.write(raw(rig.wal->holes().front().from.index), 2, hard);
        EXPECT_TRUE(rig.wal->holes().empty());
        rig.run_until_idle();
        rig.crash();
        ASSERT_TRUE(rig.start()) << rig.failure_message();
        EXPECT_TRUE(rig.wal->holes().empty());
        rig.kill();
    }
}

/// The result of recovering a log with one flipped bit.
enum class RepairOutcome { equal, repaired, refused };
/// Counts the outcomes for each region of a segment file.
struct Flips {
    std::map<std::string, std::map<RepairOutcome, uint64_t>> table;
    void print() const {
        for (const auto& [region, outcomes] : table) {
            auto count = [&o = outcomes](RepairOutcome outcome) { return o.contains(outcome) ? o.at(outcome) : 0; };
            printf("%-16s equal %6lu  repaired %6lu  refused %6lu\n", region.c_str(), count(RepairOutcome::equal),
                   count(RepairOutcome::repaired), count(RepairOutcome::refused));
        }
    }
};

std::string region_at(const sim::SimStorage& storage, const std::string& path, uint64_t byte) {
    const std::vector<std::byte> bytes = storage.durable_bytes(path);
    if (byte < kSealOffset) return byte < sizeof(SegmentHeader) ? "segment header" : "header padding";
    Seal seal;
    std::memcpy(&seal, bytes.data() + kSealOffset, sizeof seal);
    if (byte < kFirstGroupOffset) return seal.magic_version == kSealMagic ? "seal" : "no seal yet";
    if (seal.magic_version == kSealMagic && byte >= seal.end_offset) return "after the sealed end";
    for (uint64_t at = byte / kBlockBytes * kBlockBytes; at >= kFirstGroupOffset; at -= kBlockBytes) {
        GroupHeader group;
        std::memcpy(&group, bytes.data() + at, sizeof group);
        if (group.magic_version != kGroupMagic || byte >= at + group.group_bytes) continue;
        if (group.entry_count == 0) return "vote or marker";
        return byte < at + kGroupHeaderBytes ? "group header" : "entries, padding";
    }
    return "unwritten";
}

// After each flip, the log is unchanged, is repaired, or is rejected with the file and offset. Recovery never
// yields a different entry or an older vote. RAFTD_FLIPS sets the number of flips.
TEST_F(WalRepairJob, RandomBitFlipsAreHarmlessRepairedOrRejected) {
    const char* env_value = std::getenv("RAFTD_FLIPS");
    const uint64_t count = env_value != nullptr ? std::stoull(env_value) : 1000;
    Random random(17);
    const std::vector<std::string> files = pristine_.storage.durable_paths();
    Flips flips;
    for (uint64_t i = 0; i < count; ++i) {
        const std::string& path = files[random.below(files.size())];
        // Most of each file is preallocated space, so half of the flips target the used part.
        uint64_t byte = random.below(pristine_.storage.durable_bytes(path).size());
        if (random.chance(0.5)) byte = byte % 12 * kBlockBytes + random.below(300);
        SCOPED_TRACE(path + " at " + std::to_string(byte));
        CorruptLog corrupt;
        const bool started = corrupt.open(pristine_, [&](sim::SimStorage& storage) {
            storage.flip_bit(path, byte, static_cast<int>(random.below(8)));
        });
        auto& outcomes = flips.table[region_at(pristine_.storage, path, byte)];
        WalRig& rig = corrupt.rig;
        if (!started) {
            ++outcomes[RepairOutcome::refused];
            EXPECT_EQ(rig.open_error.code, Errc::damaged) << rig.failure_message();
            EXPECT_NE(rig.open_error.message.find(path + " at byte "), std::string::npos) << rig.failure_message();
            continue;
        }
        expect_readable_outside_holes(rig);
        if (rig.wal->holes().empty()) {  // recovery may not have read the flipped bit
            for (uint64_t at = raw(rig.wal->base().index) + 1; at <= rig.model.log().size(); ++at) {
                const ReadResult result = rig.read({ReadRequest::By::index, at, 1, Index{at}});
                if (result.code != ReadCode::corrupt) continue;
                rig.world->machine().run([&] { rig.wal->scan_for_corruption(result.first); });
                rig.run_until_idle();
                break;
            }
        }
        ++outcomes[rig.wal->holes().empty() ? RepairOutcome::equal : RepairOutcome::repaired];
        ASSERT_TRUE(repair_all(rig));
        rig.check_content();
        rig.crash();
        ASSERT_TRUE(rig.start()) << rig.failure_message();
        rig.kill();
        if (HasFailure()) return;
    }
    flips.print();
    uint64_t total = 0;
    for (const auto& [where, outcomes] : flips.table)
        for (const auto& [came, number] : outcomes) total += number;
    EXPECT_EQ(total, count);
    EXPECT_GT(flips.table["entries, padding"][RepairOutcome::repaired], 20u);
}

// The replacement entries have one flipped bit.
TEST_F(WalRepairJob, RejectsCorruptReplacementEntries) {
    const std::vector<GroupLocation> groups = group_locations(pristine_.storage);
    CorruptLog corrupt;
    const GroupLocation& lost = groups[groups.size() - 3];
    ASSERT_TRUE(
        corrupt.open(pristine_, [&](sim::SimStorage& storage) { storage.flip_bit(lost.path, lost.offset + 40, 1); }));
    WalRig& rig = corrupt.rig;
    const Hole hole = rig.wal->holes().front();
    std::vector<Slice> entries = entries_of(rig, hole);
    entries.back().data()[40] ^= std::byte{4};
    rig.world->machine().run([&] { rig.wal->repair(hole, entries); });
    rig.run_until_idle();
    std::optional<RepairResult> result = rig.wal->take_repair_result();
    ASSERT_TRUE(result.has_value());
    EXPECT_NE(result->error_message, "");
    EXPECT_EQ(rig.wal->holes().size(), 1u);
    ASSERT_TRUE(repair_all(rig));
    rig.check_content();
    rig.kill();
}

}  // namespace
}  // namespace raftd::wal
