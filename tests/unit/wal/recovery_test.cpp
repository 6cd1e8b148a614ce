#include "wal/recovery.h"

#include "tests/support/wal_rig.h"

namespace raftd::wal {
namespace {

// If a combination had no rule a start would abort; if it had two, their order would decide unseen.
TEST(WalRecoveryTable, FileRulesAreExhaustiveAndUnambiguous) {
    for (int seal = 0; seal < kSealStateCount; ++seal)
        for (int next = 0; next < kNextFileStateCount; ++next)
            for (int after = 0; after < kFileBodyCount; ++after)
                EXPECT_EQ(count_matching_file_rules(SealState(seal), NextFileState(next), FileBody(after)), 1)
                    << seal << " " << next << " " << after;
}

TEST(WalRecoveryTable, GroupRulesAreExhaustiveAndUnambiguous) {
    for (int content = 0; content < kGroupStatusCount; ++content)
        for (int later = 0; later < kLaterGroupCount; ++later)
            for (int end = 0; end < kKnownEndCount; ++end)
                EXPECT_EQ(count_matching_group_rules(GroupStatus(content), LaterGroup(later), KnownEnd(end)),
                          1)
                    << content << " " << later << " " << end;
}

// H1 and H2, sentence by sentence.
TEST(WalRecoveryTable, DecidesTheHardCases) {
    // Sealed without a valid successor: damage.
    EXPECT_EQ(decide_file(SealState::points_to_next, NextFileState::corrupt, FileBody::no_groups),
              FileOutcome::corrupt);
    EXPECT_EQ(decide_file(SealState::points_to_next, NextFileState::zero, FileBody::no_groups),
              FileOutcome::corrupt);
    EXPECT_EQ(decide_file(SealState::points_to_other, NextFileState::absent, FileBody::no_groups),
              FileOutcome::corrupt);
    // Unsealed with a valid one: a crash between header and seal.
    EXPECT_EQ(decide_file(SealState::zero, NextFileState::successor, FileBody::no_groups),
              FileOutcome::finish_roll);
    EXPECT_EQ(decide_file(SealState::torn, NextFileState::successor, FileBody::has_groups),
              FileOutcome::finish_roll);
    // Unsealed with an invalid one: torn creation, unless groups of it are there or a seal was begun.
    EXPECT_EQ(decide_file(SealState::zero, NextFileState::corrupt, FileBody::no_groups), FileOutcome::remove);
    EXPECT_EQ(decide_file(SealState::zero, NextFileState::corrupt, FileBody::has_groups),
              FileOutcome::corrupt);
    EXPECT_EQ(decide_file(SealState::torn, NextFileState::corrupt, FileBody::no_groups),
              FileOutcome::corrupt);
    // The last group without a witness is torn; with one it is damaged.
    EXPECT_EQ(decide_group(GroupStatus::bad_header, LaterGroup::none, KnownEnd::none), GroupOutcome::torn);
    EXPECT_EQ(decide_group(GroupStatus::bad_entries, LaterGroup::after_gap, KnownEnd::none),
              GroupOutcome::corrupt);
    EXPECT_EQ(decide_group(GroupStatus::zero, LaterGroup::after_gap, KnownEnd::none), GroupOutcome::corrupt);
    EXPECT_EQ(decide_group(GroupStatus::zero, LaterGroup::none, KnownEnd::further), GroupOutcome::corrupt);
    // A lost vote-only group with a good later one loses nothing.
    EXPECT_EQ(decide_group(GroupStatus::bad_header, LaterGroup::contiguous, KnownEnd::none),
              GroupOutcome::skip);
}

std::string test_segment_path(uint64_t id) { return segment_path("d/wal", id); }

void overwrite_and_sync(sim::SimStorage& storage, const std::string& path, uint64_t offset, ByteView bytes) {
    int error = 0;
    sim::InodeRef file = storage.open(path, false, false, false, error);
    ASSERT_EQ(error, 0);
    uint64_t written = 0;
    storage.write(*file, offset, bytes, written);
    storage.sync(*file);
}
SegmentHeader segment_header_of(const sim::SimStorage& storage, uint64_t id) {
    SegmentHeader header;
    std::vector<std::byte> bytes = storage.visible_bytes(test_segment_path(id));
    EXPECT_EQ(parse_segment_header(ByteView(bytes).first(kBlockBytes), id, header), BlockStatus::valid);
    return header;
}
/// The groups of a segment by their own headers, in order.
std::vector<GroupHeader> groups_of(const sim::SimStorage& storage, uint64_t id) {
    const SegmentKey key{id, segment_header_of(storage, id).salt};
    std::vector<std::byte> bytes = storage.visible_bytes(test_segment_path(id));
    std::vector<GroupHeader> groups;
    for (uint64_t at = kFirstGroupOffset; at < bytes.size(); at += kBlockBytes) {
        GroupHeader header;
        if (parse_group_header(ByteView(bytes).subspan(at), key, at, header)) groups.push_back(header);
    }
    return groups;
}
/// What a write of `entries` and a crash left: two groups, the last one not witnessed.
void write_two_groups(WalRig& rig) {
    rig.init();
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    ASSERT_TRUE(rig.run_until_durable(rig.write(0, 3, {Term{1}, NodeId{1}})));
    ASSERT_TRUE(rig.run_until_durable(rig.append(4)));
    rig.crash(sim::CrashPolicy::keep_all());
}
/// The write before the last never happened, as far as the model's promises go: a torn last group is allowed.
void forget_last_ack(WalRig& rig) { rig.model.acked = rig.model.writes[rig.model.writes.size() - 2].id; }
/// Recovers, appends, loses power and recovers again.
void expect_two_recoveries(WalRig& rig) {
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    ASSERT_TRUE(rig.run_until_durable(rig.append(2)));
    rig.crash();
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    rig.kill();
}

// Whatever call fails, a start says so or does without it, and the next one finds all that was acknowledged.
TEST(WalRecovery, ADiskCallThatFailsLosesNothing) {
    uint64_t refused = 0, tolerated = 0;
    for (uint64_t seed = 1; seed <= 12; ++seed) {
        Random random(seed);
        WalRig rig(seed);
        rig.init();
        ASSERT_TRUE(rig.start()) << rig.failure_message();
        const uint64_t cut = rig.storage.call_count() + 20 + random.below(200);
        rig.storage.fault_hook = [cut](uint64_t number, const sim::DiskCall&) {
            return sim::DiskFault{0, number == cut};
        };
        rig.write(0, 1, {Term{1}, NodeId{1}});
        while (rig.run_until_durable(rig.append(1 + random.below(4), 8000))) {
        }
        rig.crash();
        bool fails = true;  // else the start is over before that call
        for (uint64_t nth = 1; fails; ++nth) {
            SCOPED_TRACE("seed " + std::to_string(seed) + ", call " + std::to_string(nth));
            const auto copy = rig.copy();
            uint64_t calls = 0;
            copy->storage.fault_hook = [&](uint64_t, const sim::DiskCall&) {
                return sim::DiskFault{++calls == nth ? EIO : 0};
            };
            const bool started = copy->start();
            fails = calls >= nth;
            copy->storage.fault_hook = nullptr;
            EXPECT_EQ(copy->failure_message().empty(), started);
            ++(started ? tolerated : refused);
            copy->kill();
            ASSERT_TRUE(copy->start()) << copy->failure_message();
            copy->kill();
        }
    }
    EXPECT_GT(refused, 400u);
    EXPECT_GT(tolerated, 12u);  // the last try of each seed reaches no call that fails
}

// A torn last group never stops the start; what came behind it isn't lost at the second one.
TEST(WalRecovery, CutsATornLastGroupAtEveryByte) {
    WalRig pristine;
    write_two_groups(pristine);
    const GroupHeader last = groups_of(pristine.storage, 1).back();
    const std::vector<std::byte> zeros(last.group_bytes);
    uint64_t cut = 0;
    for (uint64_t kept = 0; kept < last.group_bytes; ++kept) {
        SCOPED_TRACE("kept " + std::to_string(kept));
        WalRig rig;
        rig.storage = pristine.storage;
        rig.model = pristine.model;
        rig.skip_ids(1000);
        forget_last_ack(rig);
        overwrite_and_sync(rig.storage, test_segment_path(1), last.file_offset + kept,
                           ByteView(zeros).subspan(kept));
        expect_two_recoveries(rig);
        if (HasFailure()) return;
        cut += rig.model.log().size() < 3 + 4 + 2;
    }
    EXPECT_GT(cut, kGroupHeaderBytes);
    EXPECT_LT(cut, last.group_bytes);  // some of it is padding
}

enum class FlipOutcome { equal, shorter, refused };
/// Flips one bit on the disk and starts.
FlipOutcome flip_and_recover(const WalRig& pristine, uint64_t id, uint64_t byte, int bit,
                             bool is_last_write_acked) {
    WalRig rig;
    rig.storage = pristine.storage;
    rig.model = pristine.model;
    rig.skip_ids(1000);
    if (!is_last_write_acked) forget_last_ack(rig);
    EXPECT_TRUE(rig.storage.flip_bit(test_segment_path(id), byte, bit));
    const size_t expected_size = rig.model.log().size();
    if (!rig.start()) {
        EXPECT_NE(rig.open_error.message.find(test_segment_path(id) + " at byte "), std::string::npos)
            << rig.failure_message();
        EXPECT_EQ(rig.open_error.code, Errc::damaged) << rig.failure_message();
        rig.kill();
        return FlipOutcome::refused;
    }
    const FlipOutcome outcome =
        rig.model.log().size() == expected_size ? FlipOutcome::equal : FlipOutcome::shorter;
    EXPECT_TRUE(rig.run_until_durable(rig.append(1)));
    rig.crash();
    EXPECT_TRUE(rig.start()) << rig.failure_message();
    return outcome;
}

// Never wrong entries, never silent loss. Each block of a file of two witnessed groups, bit by bit.
TEST(WalRecovery, EveryFlippedBitIsHarmlessOrRefused) {
    WalRig pristine;
    pristine.init();
    ASSERT_TRUE(pristine.start());
    ASSERT_TRUE(pristine.run_until_durable(pristine.write(0, 2, {Term{1}, NodeId{1}}, 40)));
    ASSERT_TRUE(pristine.run_until_durable(pristine.append(2, 40)));
    pristine.run_until_idle();
    pristine.crash(sim::CrashPolicy::keep_all());
    std::vector<GroupHeader> groups = groups_of(pristine.storage, 1);
    ASSERT_EQ(groups.size(), 3u);
    auto flip_range = [&](uint64_t from, uint64_t bytes, auto check) {
        for (uint64_t byte = from; byte < from + bytes && !HasFailure(); ++byte)
            for (int bit = 0; bit < 8; ++bit) check(flip_and_recover(pristine, 1, byte, bit, true), byte);
    };
    flip_range(0, sizeof(SegmentHeader),
               [](FlipOutcome outcome, uint64_t byte) { EXPECT_EQ(outcome, FlipOutcome::refused) << byte; });
    flip_range(sizeof(SegmentHeader), 16,
               [](FlipOutcome outcome, uint64_t byte) { EXPECT_EQ(outcome, FlipOutcome::equal) << byte; });
    flip_range(kSealOffset, sizeof(Seal),
               [](FlipOutcome outcome, uint64_t byte) { EXPECT_EQ(outcome, FlipOutcome::refused) << byte; });
    // Group headers, entry headers and bodies: both groups have a later witness.
    for (size_t i = 0; i < 2; ++i)
        flip_range(groups[i].file_offset, 400, [](FlipOutcome outcome, uint64_t byte) {
            EXPECT_NE(outcome, FlipOutcome::shorter) << byte;
            if (byte % kBlockBytes < kGroupHeaderBytes + kEntryHeaderBytes) {
                EXPECT_EQ(outcome, FlipOutcome::refused) << byte;
            }
        });
    // The closing marker itself: without it the group before stands.
    flip_range(groups[2].file_offset, 200,
               [](FlipOutcome outcome, uint64_t byte) { EXPECT_EQ(outcome, FlipOutcome::equal) << byte; });
    flip_range(groups[2].file_offset + kBlockBytes, 16,
               [](FlipOutcome outcome, uint64_t) { EXPECT_EQ(outcome, FlipOutcome::equal); });
}

// H2's stated assumption: a last group that nothing witnesses is taken for torn; all before it stays.
TEST(WalRecovery, AFlippedBitInTheUnwitnessedGroupCutsItOnly) {
    WalRig pristine;
    write_two_groups(pristine);
    const GroupHeader last = groups_of(pristine.storage, 1).back();
    for (uint64_t byte = 0; byte < 300 && !HasFailure(); ++byte)
        for (int bit = 0; bit < 8; ++bit) {
            const FlipOutcome outcome = flip_and_recover(pristine, 1, last.file_offset + byte, bit, false);
            EXPECT_EQ(outcome, FlipOutcome::shorter) << byte;
        }
}

/// A log of two segments: the first sealed, the second with a group and a closing marker.
void write_two_segments(WalRig& rig) {
    rig.init();
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    ASSERT_TRUE(rig.run_until_durable(rig.write(0, 5, {Term{1}, NodeId{1}})));
    ASSERT_TRUE(rig.run_until_durable(rig.write(3, 2, {Term{2}, NodeId{1}})));
    rig.run_until_idle();
    rig.crash(sim::CrashPolicy::keep_all());
}

TEST(WalRecovery, AFlippedBitInSealFooterOrSuccessor) {
    WalRig pristine;
    write_two_segments(pristine);
    const std::vector<std::byte> first = pristine.storage.visible_bytes(test_segment_path(1));
    Seal seal;
    std::memcpy(&seal, first.data() + kSealOffset, sizeof seal);
    ASSERT_NE(seal.footer_offset, 0u);
    for (uint64_t byte = 0; byte < sizeof(Seal) && !HasFailure(); ++byte)
        for (int bit = 0; bit < 8; ++bit)  // the successor names the end: the seal is written again
            EXPECT_EQ(flip_and_recover(pristine, 1, kSealOffset + byte, bit, true), FlipOutcome::equal)
                << byte;
    for (uint64_t byte = 0; byte < seal.footer_bytes && !HasFailure(); ++byte)
        for (int bit = 0; bit < 8; ++bit)  // the segment is scanned instead
            EXPECT_EQ(flip_and_recover(pristine, 1, seal.footer_offset + byte, bit, true), FlipOutcome::equal)
                << byte;
    for (uint64_t byte = 0; byte < sizeof(SegmentHeader) && !HasFailure(); ++byte)
        for (int bit = 0; bit < 8;
             ++bit)  // a seal without its successor: truncated entries must not come back (H1)
            EXPECT_EQ(flip_and_recover(pristine, 2, byte, bit, true), FlipOutcome::refused) << byte;
}

TEST(WalRecovery, ALostSuccessorIsDamageNeverAnOlderLog) {
    WalRig rig;
    write_two_segments(rig);
    rig.storage.remove(test_segment_path(2));
    EXPECT_FALSE(rig.start());
    EXPECT_EQ(rig.open_error.code, Errc::damaged);
    EXPECT_NE(rig.open_error.message.find("successor"), std::string::npos) << rig.failure_message();
}

TEST(WalRecovery, ATornCreationIsRemovedAndTheLogGoesOn) {
    for (uint64_t kept = 1; kept < sizeof(SegmentHeader); kept += 7) {
        WalRig rig;
        write_two_groups(rig);
        ASSERT_TRUE(rig.start());
        rig.run_until_idle();
        rig.crash(sim::CrashPolicy::keep_all());
        SegmentHeader header = segment_header_of(rig.storage, 1);
        header.segment_id = 2;
        set_checksum(header);
        overwrite_and_sync(rig.storage, test_segment_path(2), 0,
                           ByteView(reinterpret_cast<const std::byte*>(&header), kept));
        ASSERT_TRUE(rig.start()) << rig.failure_message();
        EXPECT_TRUE(rig.recovered.stats.removed_torn_segment);
        EXPECT_EQ(rig.recovered.last, rig.model.end());
        rig.run_until_idle();
        rig.kill();
    }
}

TEST(WalRecovery, ASpareIsKeptAndUsed) {
    WalRig rig;
    write_two_groups(rig);
    ASSERT_TRUE(rig.start());
    rig.run_until_idle();
    rig.crash();
    ASSERT_TRUE(rig.start());
    const uint64_t calls = rig.storage.call_count();
    rig.run_until_idle();
    EXPECT_LE(rig.storage.call_count() - calls, 4u);  // the closing marker, but no creation
    ASSERT_TRUE(rig.run_until_durable(rig.write(2, 1, {Term{2}, NodeId{1}})));
    EXPECT_EQ(segment_header_of(rig.storage, 2).base.index, Index{2});
}

TEST(WalRecovery, RefusesAForeignAndANewerLog) {
    WalRig rig;
    write_two_groups(rig);
    rig.options.cluster_id.low ^= 1;
    EXPECT_FALSE(rig.start());
    EXPECT_EQ(rig.open_error.code, Errc::conflict) << rig.failure_message();
    rig.kill();
    rig.options.cluster_id.low ^= 1;
    rig.options.incarnation.high ^= 1;
    EXPECT_FALSE(rig.start());
    EXPECT_EQ(rig.open_error.code, Errc::conflict) << rig.failure_message();
    rig.kill();
    rig.options.incarnation.high ^= 1;
    SegmentHeader header = segment_header_of(rig.storage, 1);
    header.magic_version = make_magic("rwalseg", kVersion + 2);
    set_checksum(header);
    overwrite_and_sync(rig.storage, test_segment_path(1), 0,
                       ByteView(reinterpret_cast<const std::byte*>(&header), sizeof header));
    EXPECT_FALSE(rig.start());
    EXPECT_EQ(rig.open_error.code, Errc::too_new) << rig.failure_message();
}

// A log that begins elsewhere than its directory says belongs to another one, or has lost its beginning.
TEST(WalRecovery, RefusesALogThatDoesntBeginWhereItShould) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start());
    ASSERT_TRUE(rig.run_until_durable(rig.write(0, 1, {Term{1}, NodeId{1}})));
    while (rig.wal->counters().rolls < 5) ASSERT_TRUE(rig.run_until_durable(rig.append(7, 1500)));
    const LogPoint genesis = rig.options.base;
    rig.options.base.chain ^= 1;
    rig.kill();
    EXPECT_FALSE(rig.start());
    EXPECT_EQ(rig.open_error.code, Errc::conflict) << rig.failure_message();
    rig.kill();
    rig.options.base = genesis;
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    rig.wal->drop_below(rig.model.end());
    rig.run_until_idle();
    ASSERT_GT(rig.wal->base().index, Index{});
    rig.kill();
    EXPECT_FALSE(rig.start());
    EXPECT_EQ(rig.open_error.code, Errc::damaged) << rig.failure_message();
    EXPECT_NE(rig.open_error.message.find("the log begins behind entry"), std::string::npos)
        << rig.failure_message();
    rig.kill();
}

// A directory without segments is not an empty log.
TEST(WalRecovery, IdentityWithoutALogIsDamage) {
    WalRig rig;
    write_two_groups(rig);
    for (const std::string& path : rig.storage.paths()) rig.storage.remove(path);
    EXPECT_FALSE(rig.start());
    EXPECT_EQ(rig.open_error.code, Errc::damaged);
}

// The promise of a vote survives in a group header whose entries are torn.
TEST(WalRecovery, ATornGroupsGoodHeaderCountsForTheHardState) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start());
    ASSERT_TRUE(rig.run_until_durable(rig.write(0, 3, {Term{1}, NodeId{1}})));
    ASSERT_TRUE(rig.run_until_durable(rig.write(3, 4, {Term{6}, NodeId{2}})));
    rig.crash(sim::CrashPolicy::keep_all());
    const GroupHeader last = groups_of(rig.storage, 1).back();
    forget_last_ack(rig);
    const std::vector<std::byte> zeros(last.group_bytes - kGroupHeaderBytes);
    overwrite_and_sync(rig.storage, test_segment_path(1), last.file_offset + kGroupHeaderBytes, zeros);
    for (int i = 0; i < 3; ++i) {
        ASSERT_TRUE(rig.start()) << rig.failure_message();
        EXPECT_EQ(rig.recovered.last.index, Index{3});
        EXPECT_EQ(rig.recovered.hard_state, (HardState{Term{6}, NodeId{2}}));
        rig.crash(sim::CrashPolicy::lose_all());
    }
}

TEST(WalRecovery, ALostVoteGroupWithALaterOneLosesNothing) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start());
    ASSERT_TRUE(rig.run_until_durable(rig.write(0, 3, {Term{1}, NodeId{1}})));
    ASSERT_TRUE(rig.run_until_durable(rig.write(3, 0, {Term{2}, NodeId{2}})));
    ASSERT_TRUE(rig.run_until_durable(rig.write(3, 2, {Term{3}, NodeId{1}})));
    rig.run_until_idle();
    rig.crash(sim::CrashPolicy::keep_all());
    const uint64_t lost = groups_of(rig.storage, 1)[1].file_offset;
    for (int bit = 0; bit < 8; ++bit) rig.storage.flip_bit(test_segment_path(1), lost + 8, bit);
    expect_two_recoveries(rig);
}

// After a failed sync the cache shows what the disk never got (H1): a start must see the disk.
TEST(WalRecovery, BelievesTheDiskNotTheCache) {
    WalRig rig;
    write_two_groups(rig);
    ASSERT_TRUE(rig.start());
    rig.storage.fault_hook = [](uint64_t, const sim::DiskCall& call) {
        return sim::DiskFault{call.op == sim::DiskOp::sync ? EIO : 0};
    };
    const WriteId id = rig.append(3);
    EXPECT_FALSE(rig.run_until_durable(id));
    ASSERT_TRUE(rig.world->exit_status());
    EXPECT_EQ(rig.world->exit_status()->code, ExitCode::sync_failed);
    rig.kill();  // no power cut: the cache is still there
    rig.storage.fault_hook = nullptr;
    expect_two_recoveries(rig);
}

// H1: a record whose bytes are a perfect group of the right place must not become one.
TEST(WalRecovery, AHostileBodyIsNoGroup) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start());
    ASSERT_TRUE(rig.run_until_durable(rig.write(0, 3, {Term{1}, NodeId{1}})));
    const GroupHeader model_group = groups_of(rig.storage, 1).back();
    // A body that covers a whole block of the file, with a forged group at the 4 KiB border inside it.
    const uint64_t next = model_group.file_offset + model_group.group_bytes;
    const uint64_t body_at = next + kGroupHeaderBytes + kEntryHeaderBytes + 4;
    std::string record(3 * kBlockBytes, 'y');
    GroupHeader forged = model_group;
    forged.file_offset = next + kBlockBytes;
    forged.group_number += 2;
    forged.durable_group += 2;
    forged.hard = {1u << 30, {Term{1ull << 62}, NodeId{3}}};
    forged.entry_count = 0;
    forged.group_bytes = kBlockBytes;
    set_checksum(forged, {1, 0});  // the salt is not known outside
    std::memcpy(record.data() + (forged.file_offset - body_at), &forged, sizeof forged);
    ASSERT_TRUE(rig.run_until_durable(rig.append_record(record)));
    rig.crash(sim::CrashPolicy::keep_all());
    // The group is torn: its header is lost, the forged one is whole.
    forget_last_ack(rig);
    overwrite_and_sync(rig.storage, test_segment_path(1), next, std::vector<std::byte>(512, std::byte{1}));
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    EXPECT_EQ(rig.recovered.last.index, Index{3});
    EXPECT_EQ(rig.recovered.hard_state.term, Term{1});
}

// Whatever the files hold, a start ends in a log or a refusal, and no entry comes out that never went in.
TEST(WalRecovery, HeavyDamageNeverMakesAnEntry) {
    WalRig pristine;
    write_two_segments(pristine);
    Random random(11);
    uint64_t opened = 0, refused = 0, entries = 0;
    for (int i = 0; i < 1500; ++i) {
        SCOPED_TRACE(i);
        WalRig rig;
        rig.storage = pristine.storage;
        rig.model = pristine.model;
        for (uint64_t n = 1 + random.below(5); n > 0; --n) {
            const uint64_t id = 1 + random.below(3), block = random.below(6) * kBlockBytes;
            if (random.chance(0.1)) {
                std::vector<std::byte> moved =
                    rig.storage.visible_bytes(test_segment_path(1 + random.below(2)));
                overwrite_and_sync(rig.storage, test_segment_path(1), block,
                                   ByteView(moved).subspan(random.below(6) * kBlockBytes, kBlockBytes));
            } else if (random.chance(0.1)) {
                overwrite_and_sync(rig.storage, test_segment_path(2), block,
                                   std::vector<std::byte>(kBlockBytes));
            } else {
                rig.storage.flip_bit(test_segment_path(id), block + random.below(700),
                                     static_cast<int>(random.below(8)));
            }
        }
        if (!rig.start_unchecked()) {
            ++refused;
            EXPECT_FALSE(rig.world->exit_status()) << rig.failure_message();
            EXPECT_FALSE(rig.open_error.message.empty());
            rig.kill();
            continue;
        }
        ++opened;
        for (uint64_t next = 1; next <= raw(rig.recovered.last.index); ++next) {
            ReadResult result = rig.read({ReadRequest::By::index, next, 1, Index{UINT64_MAX}});
            if (result.code != ReadCode::ok) continue;
            EntryHeader header;
            std::memcpy(&header, result.entries.data(), sizeof header);
            auto known = rig.model.entries.find(header.chain);
            ASSERT_NE(known, rig.model.entries.end());
            ASSERT_EQ(known->second.size(), result.entries.size());
            EXPECT_EQ(std::memcmp(known->second.data(), result.entries.data(), result.entries.size()), 0);
            ++entries;
        }
        rig.kill();
    }
    EXPECT_GT(opened, 100u);
    EXPECT_GT(refused, 100u);
    EXPECT_GT(entries, 300u);
}

TEST(WalRecovery, AShortenedFileIsDamage) {
    WalRig rig;
    write_two_groups(rig);
    int error = 0;
    sim::InodeRef file = rig.storage.open(test_segment_path(1), false, false, false, error);
    rig.storage.resize(*file, kFirstGroupOffset + kBlockBytes);
    rig.storage.sync(*file);
    EXPECT_FALSE(rig.start());
    EXPECT_EQ(rig.open_error.code, Errc::damaged);
}

}  // namespace
}  // namespace raftd::wal
