// Tests writing and reading complete logs without a running Wal.
#include "wal/offline.h"

#include "sim/world/files.h"
#include "tests/support/group_locations.h"
#include "tests/support/wal_rig.h"
#include "tests/unit/wal/segment_editing.h"

namespace raftd::wal {
namespace {

std::vector<std::byte> read_whole_log(OfflineReader& walk, uint64_t bytes_max) {
    std::vector<std::byte> all;
    for (;;) {
        auto batch = walk.next(bytes_max);
        EXPECT_TRUE(batch) << batch.error().message;
        if (!batch || batch->empty()) return all;
        all.insert(all.end(), batch->view().begin(), batch->view().end());
    }
}

std::vector<std::byte> model_log_bytes(const WalRig& rig) {
    std::vector<std::byte> all;
    for (const LogPoint& point : rig.model.log()) {
        const auto& entry = rig.model.entries.at(point.chain);
        all.insert(all.end(), entry.begin(), entry.end());
    }
    return all;
}

/// Writes a log of several segments in which a suffix was truncated and replaced.
void write_sample_log(WalRig& rig) {
    rig.init();
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    ASSERT_TRUE(rig.run_until_durable(rig.write(0, 3, {Term{1}, NodeId{1}})));
    for (int i = 0; i < 40; ++i) ASSERT_TRUE(rig.run_until_durable(rig.append(8)));
    ASSERT_TRUE(rig.run_until_durable(rig.write(200, 5, {Term{2}, NodeId{1}})));
    for (int i = 0; i < 20; ++i) ASSERT_TRUE(rig.run_until_durable(rig.append(8)));
    rig.run_until_idle();
    rig.kill();
}

TEST(WalOffline, ReaderReturnsLogicalLogWithoutWriting) {
    WalRig rig(1);
    write_sample_log(rig);
    sim::SimWorld world(rig.storage);
    uint64_t changes = 0;
    rig.storage.fault_hook = [&](uint64_t, const sim::DiskCall& call) {
        changes += call.op == sim::DiskOp::write || call.op == sim::DiskOp::remove || call.op == sim::DiskOp::fill ||
                   call.op == sim::DiskOp::resize;
        return sim::DiskFault{};
    };
    for (uint64_t bytes_max : {kBlockBytes, uint64_t{64} << 10}) {
        auto walk = OfflineReader::open(world.machine().files(), rig.options);
        ASSERT_TRUE(walk) << walk.error().message;
        EXPECT_GT(walk->recovery_result().stats.segments, 2u);
        EXPECT_EQ(walk->recovery_result().last, rig.model.end());
        EXPECT_EQ(read_whole_log(*walk, bytes_max), model_log_bytes(rig));
    }
    EXPECT_EQ(changes, 0u);
}

// A client that knows the salts could write records that are mistaken for groups (H1).
TEST(WalOffline, SaltsDifferBySeedAndSegment) {
    WalRig rig(2);
    write_sample_log(rig);
    sim::SimWorld world(rig.storage);
    rig.storage.fault_hook = {};
    std::set<uint64_t> salts;
    for (const uint64_t seed : {9, 10}) {
        Options copy_options = rig.options;
        copy_options.dir = "d/made" + std::to_string(seed);
        copy_options.salt_seed = seed;
        OfflineWriter writer(world.machine().files(), copy_options, {Term{2}, NodeId{}});
        ASSERT_TRUE(writer.append(model_log_bytes(rig)));
        ASSERT_TRUE(writer.finish());
        for (const uint64_t id : {1, 2}) {
            SegmentHeader header;
            const auto bytes = rig.storage.visible_bytes(segment_path(copy_options.dir, id));
            ASSERT_EQ(parse_segment_header(ByteView(bytes).first(kBlockBytes), id, header), BlockStatus::valid);
            salts.insert(header.salt);
        }
    }
    EXPECT_EQ(salts.size(), 4u);
}

TEST(WalOffline, WrittenLogIsRecoverable) {
    WalRig rig(2);
    write_sample_log(rig);
    sim::SimWorld world(rig.storage);
    std::vector<std::byte> all = model_log_bytes(rig);
    Options copy_options = rig.options;
    copy_options.dir = "d/made";
    copy_options.salt_seed = 9;
    {
        OfflineWriter writer(world.machine().files(), copy_options, {Term{2}, NodeId{}});
        uint64_t half = 0;
        EntryCursor cursor(all);
        while (cursor.next() != nullptr && cursor.offset() < all.size() / 2) half = cursor.offset();
        ASSERT_TRUE(writer.append(ByteView(all).first(half)));
        EXPECT_FALSE(writer.append(ByteView(all).first(half))) << "these entries are out of sequence";
        ASSERT_TRUE(writer.append(ByteView(all).subspan(half)));
        EXPECT_EQ(writer.end(), rig.model.end());
        ASSERT_TRUE(writer.finish());
    }
    rig.storage.fault_hook = {};
    RecoveryResult found;
    auto recovered = recover(world.machine().files(), copy_options, found);
    ASSERT_TRUE(recovered) << recovered.error().message;
    EXPECT_EQ(found.last, rig.model.end());
    EXPECT_EQ(found.hard_state, (HardState{Term{2}, NodeId{}}));
    EXPECT_EQ(found.term_runs.size(), 2u);
    EXPECT_GT(found.stats.segments, 2u);
    EXPECT_EQ(found.stats.torn_bytes, 0u);
    EXPECT_TRUE(recovered->has_closing_marker);
    EXPECT_TRUE(recovered->warnings.empty());
    auto walk = OfflineReader::open(world.machine().files(), copy_options);
    ASSERT_TRUE(walk) << walk.error().message;
    EXPECT_EQ(read_whole_log(*walk, kBlockBytes), all);
    walk->seek_after(Index{100});
    auto rest = walk->next(kBlockBytes);
    ASSERT_TRUE(rest);
    EntryCursor cursor(rest->view());
    EXPECT_EQ(cursor.next()->index, 101u);
}

// If a group ended inside an atomic append, the loss of the next group would leave a part of that append (H31).
TEST(WalOffline, GroupsEndOnlyAtTheEndsOfAppends) {
    for (const uint64_t entries_per_call : {1, 2, 7, 1000}) {
        SCOPED_TRACE(entries_per_call);
        WalRig rig(3);
        sim::SimWorld world(rig.storage);
        rig.options.first_segment_bytes = rig.options.segment_bytes = 48u << 10;
        rig.options.group_bytes_max = 6u << 10;
        OfflineWriter writer(world.machine().files(), rig.options, {Term{1}, NodeId{}});

        // Append n has n batches of about 1 KB, so the later ones exceed a group.
        const std::string record(1000, 'x');
        std::vector<std::byte> body(body_bytes_for(1, record.size())), all;
        encode_body(std::array{as_bytes(record)}, body);
        std::set<Index> ends;
        LogPoint end = rig.options.base;
        for (uint64_t batches = 1, passed_bytes = 0; batches <= 12; ++batches) {
            for (uint64_t left = batches; left-- > 0;) {
                EntryHeader header = make_batch_header(1, body);
                header.sequence = left;
                finalize_header(header, end, Term{1}, LogTime{1});
                end = point_after(header);
                const auto head = std::as_bytes(std::span(&header, 1));
                all.insert(all.end(), head.begin(), head.end());
                all.insert(all.end(), body.begin(), body.end());

                const bool is_last = batches == 12 && left == 0;
                if (raw(end.index) % entries_per_call != 0 && !is_last) continue;
                ASSERT_TRUE(writer.append(ByteView(all).subspan(passed_bytes)));
                EXPECT_EQ(writer.end(), end);
                passed_bytes = all.size();
            }
            ends.insert(end.index);
        }
        ASSERT_TRUE(writer.finish());

        std::set<Index> group_ends;
        for (const GroupLocation& group : group_locations(rig.storage, rig.options.dir)) group_ends.insert(group.last);
        EXPECT_GE(group_ends.size(), 9u);
        EXPECT_TRUE(std::ranges::includes(ends, group_ends));
        auto walk = OfflineReader::open(world.machine().files(), rig.options);
        ASSERT_TRUE(walk) << walk.error().message;
        EXPECT_GT(walk->recovery_result().stats.segments, 1u);
        EXPECT_EQ(read_whole_log(*walk, kBlockBytes), all);
    }
}

TEST(WalOffline, WritesAndReadsEmptyLog) {
    WalRig rig(3);
    sim::SimWorld world(rig.storage);
    OfflineWriter writer(world.machine().files(), rig.options, {});
    ASSERT_TRUE(writer.finish());
    auto walk = OfflineReader::open(world.machine().files(), rig.options);
    ASSERT_TRUE(walk) << walk.error().message;
    EXPECT_EQ(walk->recovery_result().last, rig.options.base);
    EXPECT_TRUE(read_whole_log(*walk, kBlockBytes).empty());
}

TEST(WalOffline, ReaderReportsCorruptionWithFileAndOffset) {
    WalRig rig(4);
    write_sample_log(rig);
    sim::SimWorld world(rig.storage);
    // Corrupt an entry body in a sealed segment. Recovery reads only that segment's footer.
    ASSERT_TRUE(rig.storage.flip_bit(segment_path(rig.options.dir, 1), kFirstGroupOffset + kGroupHeaderBytes + 100, 3));
    auto walk = OfflineReader::open(world.machine().files(), rig.options);
    ASSERT_TRUE(walk) << walk.error().message;
    auto batch = walk->next(kBlockBytes);
    ASSERT_FALSE(batch);
    EXPECT_EQ(batch.error().code, Errc::damaged);
    EXPECT_NE(batch.error().message.find("0000000000000001.wal at byte"), std::string::npos) << batch.error().message;
}

// A copy of the log must never silently lack entries at either end.
TEST(WalOffline, ReaderReportsMissingEntriesAndOpenErrors) {
    WalRig rig(4);
    write_sample_log(rig);
    rig.storage.remove(segment_path(rig.options.dir, 1));
    rig.options.base = rig.model.at(150);
    sim::SimFiles files(rig.storage);
    auto walk = OfflineReader::open(files, rig.options);
    ASSERT_TRUE(walk) << walk.error().message;
    EXPECT_EQ(walk->log_files().segments.front().key.id, 2u);
    const auto expect_error = [&](Index after, Errc code, const std::string& message) {
        walk->seek_after(after);
        const auto batch = walk->next(kBlockBytes);
        ASSERT_FALSE(batch) << message;
        EXPECT_EQ(batch.error().code, code);
        EXPECT_NE(batch.error().message.find(message), std::string::npos) << batch.error().message;
    };
    expect_error(Index{}, Errc::damaged, "d/wal: entry 1 is missing");
    const Index last = rig.model.end().index;
    walk->set_last_index(last + 1);
    expect_error(last, Errc::damaged, "entry " + std::to_string(raw(last) + 1) + " is missing");
    rig.storage.fault_hook = [](uint64_t, const sim::DiskCall&) { return sim::DiskFault{EMFILE}; };
    expect_error(Index{150}, Errc::io, "cannot open d/wal/");
}

enum class InjectedFault { call_fails, short_write };
/// Runs `work` on copies of `disk`, injecting `fault` into each disk call in turn, except reads, and expects
/// `work` to fail. After the first run without a fault, simulates a power loss and calls `check`.
void fault_each_disk_call(const sim::SimStorage& disk, InjectedFault fault,
                          const std::function<Result<void>(io::Files&)>& work,
                          const std::function<void(io::Files&)>& check) {
    const bool fails = fault == InjectedFault::call_fails;
    for (uint64_t nth = 1;; ++nth) {
        SCOPED_TRACE("call " + std::to_string(nth) + (fails ? " fails" : " is short"));
        sim::SimStorage storage = disk;
        uint64_t calls = 0;
        storage.fault_hook = [&](uint64_t, const sim::DiskCall& call) {
            const bool counts = fails ? call.op != sim::DiskOp::read : call.op == sim::DiskOp::write;
            if (counts) ++calls;
            if (!counts || calls != nth) return sim::DiskFault{};
            return fails ? sim::DiskFault{EIO} : sim::DiskFault{0, false, 20};
        };
        sim::SimFiles files(storage);
        files.set_in_job(true);  // makes a failed sync return an error instead of exiting
        const Result<void> result = work(files);
        EXPECT_EQ(files.open_count(), 0u);
        ASSERT_EQ(result.has_value(), calls < nth);
        if (!result) {
            EXPECT_EQ(result.error().code, Errc::io) << result.error().message;
            continue;
        }
        storage.fault_hook = nullptr;
        Random random(1);
        storage.crash(random, sim::CrashPolicy::lose_all());
        return check(files);
    }
}

// A restore that ignored a failure would produce a member with a corrupt log.
TEST(WalOffline, WriterReportsEveryDiskFailure) {
    for (const int count : {0, 12}) {
        WalRig rig(7);
        std::vector<std::byte> all;
        LogPoint end;
        for (int i = 0; i < count; ++i) {
            const std::vector<std::byte> entry = rig.make_entry(end, Term{1}, 12'000);
            all.insert(all.end(), entry.begin(), entry.end());
        }
        const auto work = [&](io::Files& files) -> Result<void> {
            OfflineWriter writer(files, rig.options, {Term{1}, NodeId{}});
            TRY_VOID(writer.append(all));
            return writer.finish();
        };
        for (const InjectedFault fault : {InjectedFault::call_fails, InjectedFault::short_write})
            fault_each_disk_call(rig.storage, fault, work, [&](io::Files& files) {
                auto walk = OfflineReader::open(files, rig.options);
                ASSERT_TRUE(walk) << walk.error().message;
                EXPECT_EQ(walk->recovery_result().stats.segments > 1, count != 0);
                EXPECT_EQ(read_whole_log(*walk, kBlockBytes), all);
            });
    }
}

// `raftctl init` must not succeed with a corrupt log.
TEST(WalOffline, CreateFirstSegmentReportsEveryDiskFailure) {
    WalRig rig(7);
    const auto work = [&](io::Files& files) { return create_first_segment(files, rig.options); };
    fault_each_disk_call(rig.storage, InjectedFault::call_fails, work,
                         [&](io::Files& files) { EXPECT_TRUE(OfflineReader::open(files, rig.options)); });
}

// Otherwise the partial entry would be dropped silently.
TEST(WalOffline, WriterRejectsPartialEntry) {
    WalRig rig(7);
    sim::SimFiles files(rig.storage);
    LogPoint end;
    const std::vector<std::byte> entry = rig.make_entry(end, Term{1}, 100);
    OfflineWriter writer(files, rig.options, {});
    const auto result = writer.append(ByteView(entry).first(entry.size() - 1));
    ASSERT_FALSE(result);
    EXPECT_EQ(result.error().code, Errc::bad_input);
    ASSERT_TRUE(writer.append(entry));
    EXPECT_EQ(writer.end(), end);
}

// The directory may already exist, for example as a mount point.
TEST(WalOffline, WriterAcceptsExistingEmptyDirectory) {
    WalRig rig(7);
    rig.storage.make_dir(rig.options.dir);
    sim::SimFiles files(rig.storage);
    OfflineWriter writer(files, rig.options, {});
    EXPECT_TRUE(writer.finish());
    OfflineWriter second(files, rig.options, {});
    EXPECT_FALSE(second.finish()) << "an existing log must not be overwritten";
}

TEST(WalOffline, CreateFirstSegmentRejectsExistingLog) {
    WalRig rig(5);
    rig.init();
    sim::SimWorld world(rig.storage);
    const auto again = create_first_segment(world.machine().files(), rig.options);
    ASSERT_FALSE(again);
    EXPECT_EQ(again.error().code, Errc::conflict);
}

// The footer indexes the groups, so the footer can be rebuilt only if the rest of the segment is intact.
TEST(WalOffline, RebuildFooterRequiresIntactSealedSegment) {
    WalRig pristine(6);
    write_sample_log(pristine);
    const std::vector<std::string> paths = pristine.storage.paths();
    const std::string first = paths.front(), active = paths.at(paths.size() - 2), spare = paths.back();
    const auto rebuild_error = [&](const std::string& path, uint64_t corrupt_at) {
        sim::SimStorage storage = pristine.storage;
        if (corrupt_at != 0) storage.flip_bit(path, corrupt_at, 1);
        const std::vector<std::byte> before = storage.visible_bytes(path);
        sim::SimWorld world(storage);
        auto result = rebuild_footer(world.machine().files(), path);
        if (!result) {
            EXPECT_EQ(storage.visible_bytes(path), before);
        }
        return result ? std::string() : result.error().message;
    };
    EXPECT_EQ(rebuild_error(first, 0), "");
    EXPECT_NE(rebuild_error(first, 9).find("the segment header is corrupt"), std::string::npos);
    EXPECT_NE(rebuild_error(first, kSealOffset + 9).find("the segment is not sealed"), std::string::npos);
    EXPECT_NE(rebuild_error(first, kFirstGroupOffset + 9).find("at byte 8192"), std::string::npos);
    EXPECT_NE(rebuild_error(active, 0).find("the segment is not sealed"), std::string::npos) << active;
    EXPECT_NE(rebuild_error(spare, 0).find("the segment header is corrupt"), std::string::npos) << spare;
}

// A new footer would overwrite a group or record an end that contradicts the seal.
TEST(WalOffline, RebuildFooterRejectsSealThatContradictsGroups) {
    WalRig pristine(6);
    write_sample_log(pristine);
    const std::string path = segment_path(pristine.options.dir, 1);
    for (const auto field : {&Seal::end_offset, &Seal::last_index}) {
        sim::SimStorage storage = pristine.storage;
        rewrite_signed<Seal>(storage, 1, kSealOffset, [&](Seal& seal) { --(seal.*field); });
        const std::vector<std::byte> before = storage.visible_bytes(path);
        sim::SimFiles files(storage);
        const auto result = rebuild_footer(files, path);
        ASSERT_FALSE(result);
        EXPECT_NE(result.error().message.find("the last group does not end at the offset recorded in the seal"),
                  std::string::npos);
        EXPECT_EQ(storage.visible_bytes(path), before);
    }
    pristine.storage.rename(path, "d/copy");
    sim::SimFiles files(pristine.storage);
    EXPECT_FALSE(rebuild_footer(files, "d/copy")) << "the file name must identify the segment";
}

// Otherwise `raftctl fsck --repair` would report a repair that never reached the disk.
TEST(WalOffline, RebuildFooterReportsEveryDiskFailure) {
    WalRig rig(6);
    write_sample_log(rig);
    const std::string path = segment_path(rig.options.dir, 1);
    ASSERT_TRUE(rig.storage.flip_bit(path, read_struct<Seal>(rig.storage, 1, kSealOffset).footer_offset + 30, 1));
    const auto work = [&](io::Files& files) { return rebuild_footer(files, path); };
    for (const InjectedFault fault : {InjectedFault::call_fails, InjectedFault::short_write})
        fault_each_disk_call(rig.storage, fault, work, [&](io::Files& files) {
            const auto walk = OfflineReader::open(files, rig.options);
            ASSERT_TRUE(walk) << walk.error().message;
            EXPECT_TRUE(walk->warnings().empty());
        });
}

}  // namespace
}  // namespace raftd::wal
