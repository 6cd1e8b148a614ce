// Tests a member's snapshot files while they are concurrently served, repaired and replaced, with injected
// disk errors.
#include "daemon/storage/file_server.h"
#include "tests/support/group_locations.h"
#include "tests/unit/daemon/fake_sources.h"

namespace raftd::sim {
namespace {

std::string archive_name_at(size_t position) {
    return reference_log().snapshots.at(6).manifest.archives.at(position).name();
}

/// n1 has two archives, and member 3 has opened a file transfer connection.
struct ServingFilesTest : testing::Test, FakeSources {
    io::ConnId conn{};

    void SetUp() override {
        start();
        feed_snapshot(2);
        conn = harness.connect_bulk(harness.peer(3));
    }
    Reply fetch_chunk(const std::string& name, uint64_t offset = 0) {
        replies.clear();
        request_file(conn, name, offset);
        EXPECT_TRUE(run_until([&] { return !replies.empty(); })) << name;
        return replies.at(0);
    }
    static proto::FileCode code_of(const Reply& reply) { return static_cast<proto::FileCode>(reply.chunk.code); }
};

TEST_F(ServingFilesTest, OpensOnlyValidFileNames) {
    put_file("a_b", "plain");
    put_file("a~b", "a copy that an editor has made");
    EXPECT_EQ(fetch_chunk("a_b").bytes, "plain");
    EXPECT_EQ(code_of(fetch_chunk("a~b")), proto::FileCode::gone);
    put_file("CURRENT", "");
    EXPECT_EQ(code_of(fetch_chunk("")), proto::FileCode::gone);
}

// The requester would trust `gone`, and a false alarm would make n1 refuse the file to every member. Only EIO
// stands for a bad sector.
TEST_F(ServingFilesTest, IoErrorIsNotReportedAsGoneOrCorrupt) {
    for (const std::string& name : {std::string(), archive_name_at(0), node().snapshot()->state.name,
                                    daemon::range_name(reference.end(1), reference.end(1))})
        for (const bool short_read : {false, true}) {
            const std::string expected = fetch_chunk(name).bytes;
            for (int nth = 0, remaining = -1; remaining < 0; ++nth) {
                SCOPED_TRACE(name + ", call " + std::to_string(nth));
                remaining = nth;
                harness.storage.fault_hook = [&](uint64_t, const DiskCall& call) {
                    if (call.op != DiskOp::open && call.op != DiskOp::read) return DiskFault{};
                    const int calls_before_fault = remaining--;
                    if (calls_before_fault != 0) return DiskFault{};
                    if (call.op == DiskOp::open) return DiskFault{EMFILE};
                    const bool is_state_file =
                        name == node().snapshot()->state.name;  // the only file that is served without decoding
                    if (short_read && is_state_file) return DiskFault{.bytes_max = 1};
                    return DiskFault{name.starts_with("entries") ? 0 : ENOMEM};
                };
                const Reply reply = fetch_chunk(name);
                harness.storage.fault_hook = nullptr;
                EXPECT_EQ(code_of(reply), reply.bytes == expected ? proto::FileCode::ok : proto::FileCode::failed);
                EXPECT_FALSE(has_alarm("corrupt"));
            }
        }
}

// The entry is in no archive yet, so its segment is the only source.
TEST_F(ServingFilesTest, UnreadableUnarchivedEntryIsNotReportedAsGone) {
    const Index newest = reference.end(2) + 1;
    feed(newest);
    harness.storage.fault_hook = [](uint64_t, const DiskCall& call) {
        return DiskFault{call.op == DiskOp::open && call.path.ends_with(".wal") ? EMFILE : 0};
    };
    EXPECT_EQ(code_of(fetch_chunk(daemon::range_name(newest, newest))), proto::FileCode::failed);
    harness.storage.fault_hook = nullptr;
    EXPECT_EQ(fetch_chunk(daemon::range_name(newest, newest)).bytes, reference.entries.at(newest));
}

TEST_F(ServingFilesTest, ReadPastEndReturnsEmptyChunk) {
    for (const std::string& name : {archive_name_at(0), node().snapshot()->state.name})
        for (const uint64_t excess : {0, 1}) {
            const uint64_t size = fetch_chunk(name).bytes.size();
            const Reply reply = fetch_chunk(name, size + excess);
            EXPECT_EQ(code_of(reply), proto::FileCode::ok) << name;
            EXPECT_EQ(reply.bytes, "");
            EXPECT_FALSE(has_alarm("corrupt")) << name;
        }
}

// Otherwise a member that does not read its responses could exhaust n1's memory.
TEST_F(ServingFilesTest, AppliesBackpressureAndLimitsQueuedRequests) {
    interceptor.queued = io::Network::kHighWaterBytes + 1;
    for (size_t i = 0; i < daemon::FileServer::kQueuedRequestsMax; ++i) request_file(conn, "");
    run_for(milliseconds(100));
    EXPECT_EQ(replies.size(), 0u);
    interceptor.queued = 0;
    interceptor.machine->post({harness.kernel.now(), io::Writable{conn}}, Inbox::kPeers);
    EXPECT_TRUE(run_until([&] { return replies.size() == daemon::FileServer::kQueuedRequestsMax; }));
    interceptor.queued = io::Network::kHighWaterBytes + 1;
    for (size_t i = 0; i <= daemon::FileServer::kQueuedRequestsMax; ++i) request_file(conn, "");
    EXPECT_TRUE(harness.closed.contains(conn));
}

TEST_F(ServingFilesTest, DoesNotRespondAfterDisconnect) {
    disconnect(harness.connect_bulk(harness.peer(3)));
    interceptor.hold(io::WorkQueue::read);
    request_file(conn, daemon::range_name(reference.end(1), reference.end(1)));
    disconnect(conn);
    interceptor.release();
    run_for(milliseconds(100));
    EXPECT_FALSE(harness.exit_status());
    EXPECT_EQ(replies.size(), 0u);
}

// A source can also send requests on a connection that n1 dialed.
TEST_F(ServingFilesTest, ReleasesStateFileWhenConnectionCloses) {
    harness.storage.flip_bit(path(archive_name_at(0)), 100, 1);
    edit_reply = [&](Reply&) { request_file(accepted.rbegin()->first, node().snapshot()->state.name); };
    verify();
    ASSERT_TRUE(run_until([&] { return node().repair_counts().files == 1; }));
    feed_snapshot(3);
    EXPECT_EQ(leftovers(), std::vector<std::string>{});
}

// No member would have these files, so the alarm would never clear.
TEST(SnapshotFiles, DoesNotRepairUnreferencedFiles) {
    FakeSources sources;
    sources.start();
    sources.put_file(archive_name_at(4), "rotten");
    for (const bool has_snapshot : {false, true}) {
        if (has_snapshot) sources.feed_snapshot(1);
        const io::ConnId conn = sources.harness.connect_bulk(sources.harness.peer(3));
        for (size_t position : {3, 4}) sources.request_file(conn, archive_name_at(position));
        sources.run_for(milliseconds(100));
        EXPECT_EQ(sources.replies.size(), has_snapshot ? 4u : 2u);
        EXPECT_EQ(sources.dial_count, 0);
        EXPECT_FALSE(sources.has_alarm("corrupt"));
    }
}

/// Starts n1 with `archives` archives, corrupts the first, and requests it so that n1 detects the corruption.
void corrupt_first_archive(FakeSources& sources, uint64_t archives) {
    sources.start();
    sources.feed_snapshot(archives);
    sources.harness.storage.flip_bit(sources.path(archive_name_at(0)), 100, 1);
    sources.request_file(sources.harness.connect_bulk(sources.harness.peer(3)), archive_name_at(0));
}
bool is_archive_repaired(FakeSources& sources) { return sources.node().repair_counts().files != 0; }

TEST(SnapshotFiles, RepairTriesNextMemberAfterFailure) {
    using Reply = FakeSources::Reply;
    const std::vector<FakeSources::ReplyEditor> edits{
        [](Reply& reply) { reply.times = 0; }, [](Reply& reply) { reply.times = 0, reply.disconnects = true; },
        [](Reply& reply) { reply.set(std::string(reply.bytes.size(), 'x')); },
        [](Reply& reply) {
            if (reply.chunk.offset == 0)
                ++reply.chunk.tag;
            else
                reply.refuse();
        }};
    for (const FakeSources::ReplyEditor& edit : edits) {
        FakeSources sources;
        sources.edit_reply = [&](Reply& reply) {
            if (reply.from == 2) edit(reply);
        };
        corrupt_first_archive(sources, 2);
        ASSERT_TRUE(sources.run_until([&] { return is_archive_repaired(sources); }));
        EXPECT_EQ(sources.dial_count, 2);
        sources.expect_snapshot(2);
        EXPECT_EQ(sources.leftovers(), std::vector<std::string>{});
    }
}

TEST(SnapshotFiles, RepairSkipsDisconnectedMember) {
    FakeSources sources;
    corrupt_first_archive(sources, 2);
    sources.harness.disconnect(sources.harness.peer(2));
    ASSERT_TRUE(sources.run_until([&] { return is_archive_repaired(sources); }));
    EXPECT_EQ(sources.accepted.begin()->second, 3u);
}

TEST(SnapshotFiles, UnreachableMemberDoesNotBlockRepair) {
    FakeSources sources;
    sources.unreachable = 2;
    corrupt_first_archive(sources, 2);
    sources.run_for(milliseconds(200));
    EXPECT_TRUE(is_archive_repaired(sources));
}

TEST(SnapshotFiles, RepairCompletesAfterConnectionCloses) {
    for_each_held_job([](FakeSources& sources) { corrupt_first_archive(sources, 2); }, is_archive_repaired,
                      [](FakeSources& sources) {
                          sources.run_for(milliseconds(30));
                          sources.in_one_turn([&] { sources.disconnect_all(); });
                          sources.run_for(seconds(1));
                          EXPECT_EQ(sources.node().repair_counts().files, 1u);
                          EXPECT_EQ(sources.dial_count, 1);
                          sources.expect_snapshot(2);
                      });
}

// A trim frees disk space, so the repair must not bring the file back under any name.
TEST(SnapshotFiles, TrimCanFreeFileDuringRepair) {
    const auto corrupt_two = [](FakeSources& sources) {
        corrupt_first_archive(sources, 6);
        sources.harness.storage.flip_bit(sources.path(archive_name_at(1)), 100, 1);
        sources.request_file(sources.harness.connect_bulk(sources.harness.peer(3)), archive_name_at(1));
    };
    for_each_held_job(corrupt_two, is_archive_repaired, [](FakeSources& sources) {
        sources.feed(sources.reference.end(6) + 1);
        ASSERT_TRUE(sources.run_until([&] { return sources.node().snapshot()->archives.size() == 4; }));
        sources.interceptor.release();
        sources.expect_snapshot(6);
        EXPECT_EQ(sources.leftovers(), std::vector<std::string>{});
        EXPECT_FALSE(sources.has_alarm("corrupt"));
        EXPECT_LE(sources.dial_count, 1);
    });
}

// The next manifest was built before the repair. It must list the new size, because a backup announces file
// sizes.
TEST(SnapshotFiles, NextSnapshotRecordsSizeOfRepairedArchive) {
    FakeSources sources;
    SimStorage other_storage;
    SimFiles files(other_storage);
    files.create_dir("/other");
    snapshot::ArchiveWriter writer("/other", sources.reference.points.begin()->second, 19);
    for (Index at = sources.reference.end(0) + 1; at <= sources.reference.end(1); at = at + 1)
        ASSERT_TRUE(writer.add(files, as_bytes(sources.reference.entries.at(at))));
    const uint64_t size = writer.finish(files)->file_bytes;
    ASSERT_NE(size, sources.source_snapshot.files.at(archive_name_at(0)).size());
    sources.source_snapshot.files[archive_name_at(0)] =
        as_text(other_storage.visible_bytes("/other/" + archive_name_at(0)));

    sources.start();
    sources.feed_snapshot(1);
    sources.interceptor.hold(io::WorkQueue::snapshot);
    sources.feed(sources.reference.end(2));
    for (; !sources.has_file(archive_name_at(1)); sources.run_for(milliseconds(30)))
        sources.interceptor.run_held_jobs();
    sources.harness.storage.flip_bit(sources.path(archive_name_at(0)), 100, 1);
    sources.verify();
    ASSERT_TRUE(sources.run_until([&] { return is_archive_repaired(sources); }));

    pb::Request backup;  // its files would be removed while it is read
    backup.mutable_begin_backup();
    EXPECT_EQ(sources.harness.rpc(backup).error().message(), "a newer snapshot is being committed");
    sources.interceptor.release();
    sources.expect_snapshot(2);
    EXPECT_EQ(sources.node().snapshot()->archives.front().file_bytes, size);
}

// The repaired file may be compressed differently, so its chunks would not match those that the client has.
TEST(SnapshotFiles, RepairAbortsBackup) {
    FakeSources sources;
    sources.start();
    sources.feed_snapshot(2);
    pb::Request request;
    request.mutable_begin_backup();
    const uint64_t id = sources.harness.rpc(request).backup_started().id();
    pb::ReadBackup& part = *request.mutable_read_backup();
    part.set_id(id), part.set_file(3), part.set_bytes_max(50);  // file 3 is the first archive
    ASSERT_TRUE(sources.harness.rpc(request).has_backup_chunk());
    sources.harness.storage.flip_bit(sources.path(archive_name_at(0)), 100, 1);
    sources.verify();
    ASSERT_TRUE(sources.run_until([&] { return is_archive_repaired(sources); }));
    part.set_offset(50);
    const pb::Error failure = sources.harness.rpc(request).error();
    EXPECT_EQ(failure.message(), "an archive was repaired during the backup");
    EXPECT_EQ(static_cast<Errc>(failure.code()), Errc::conflict);
    EXPECT_EQ(static_cast<Errc>(sources.harness.rpc(request).error().code()), Errc::not_found);
}

TEST(SnapshotFiles, DoesNotRepairArchiveThatTrimIsRemoving) {
    FakeSources sources;
    sources.start();
    sources.feed_snapshot(6);
    sources.interceptor.hold(io::WorkQueue::snapshot);
    sources.feed(sources.reference.end(6) + 1);
    ASSERT_TRUE(sources.run_until([&] { return sources.interceptor.has_held_job(); }));
    sources.harness.storage.remove(sources.path(archive_name_at(0)));  // as the job does before n1 sees its completion
    sources.request_file(sources.harness.connect_bulk(sources.harness.peer(3)), archive_name_at(0));
    sources.run_for(milliseconds(100));
    EXPECT_EQ(sources.replies.size(), 1u);
    EXPECT_EQ(sources.dial_count, 0);
}

TEST(SnapshotFiles, FailedTrimIsRetriedEverySecond) {
    FakeSources sources;
    sources.start();
    sources.feed_snapshot(6);
    int tries = 0;
    sources.harness.storage.fault_hook = [&](uint64_t, const DiskCall& call) {
        if (!call.creates || call.path.find("manifest-") == call.path.npos) return DiskFault{};
        ++tries;
        return DiskFault{tries <= 3 ? ENOSPC : 0};
    };
    sources.feed(sources.reference.end(6) + 1);
    sources.run_for(milliseconds(2500));
    EXPECT_EQ(tries, 3);
    EXPECT_TRUE(sources.has_alarm("snapshot"));
    sources.expect_snapshot(6);
    sources.run_for(seconds(1));
    EXPECT_EQ(sources.node().snapshot()->archives.size(), 4u);
    EXPECT_FALSE(sources.has_alarm("snapshot"));
    EXPECT_EQ(sources.leftovers(), std::vector<std::string>{});
}

TEST(SnapshotFiles, ManifestThatNeverBecameCurrentIsDeleted) {
    FakeSources sources;
    sources.start();
    sources.feed_snapshot(6);
    int tries = 0;
    sources.harness.storage.fault_hook = [&](uint64_t, const DiskCall& call) {
        if (!call.creates || call.path.find("CURRENT") == call.path.npos) return DiskFault{};
        ++tries;
        return DiskFault{tries == 1 ? ENOSPC : 0};
    };
    sources.feed(sources.reference.end(6) + 1);
    sources.run_for(milliseconds(2500));
    EXPECT_EQ(tries, 2);
    EXPECT_EQ(sources.node().snapshot()->archives.size(), 4u);
    EXPECT_EQ(sources.leftovers(), std::vector<std::string>{});
}

// A backup of this snapshot would lack archives that its state lists.
TEST(SnapshotFiles, ManifestRecordsALaterTrim) {
    FakeSources sources;
    sources.start();
    sources.offers_snapshot = true;
    sources.expect_snapshot(6);
    EXPECT_FALSE(sources.node().snapshot()->is_pruned);
    sources.feed(sources.reference.end(6) + 1);
    ASSERT_TRUE(sources.run_until([&] { return sources.node().snapshot()->archives.size() == 4; }));
    EXPECT_TRUE(sources.node().snapshot()->is_pruned);
}

TEST(SnapshotFiles, RetriesArchivingAfterLogReadError) {
    FakeSources sources;
    sources.harness.options.settings.log.buffer_bytes = 4096;
    sources.start();
    sources.interceptor.hold(io::WorkQueue::state);
    sources.feed(sources.reference.end(4));
    sources.harness.storage.fault_hook = [](uint64_t, const DiskCall& call) {
        return DiskFault{call.op == DiskOp::open && call.path.ends_with(".wal") ? EMFILE : 0};
    };
    sources.interceptor.release();
    ASSERT_TRUE(sources.run_until([&] { return sources.has_alarm("snapshot"); }));
    sources.harness.storage.fault_hook = nullptr;
    sources.expect_snapshot(4);
    EXPECT_FALSE(sources.has_alarm("snapshot"));
}

// The member has closed its connections, and a new connection would delay the shutdown.
TEST(SnapshotFiles, StoppingMemberStartsNoRepair) {
    FakeSources sources;
    sources.edit_reply = [](FakeSources::Reply& reply) { reply.refuse(); };
    sources.start();
    sources.feed_snapshot(1);
    sources.feed(sources.reference.end(1) + 4);
    const auto group =
        wal::group_locations(sources.harness.storage, "/data/wal/").at(ReferenceLog::kArchiveEntries + 1);
    sources.harness.storage.flip_bit(group.path, group.offset + 60, 3);
    sources.harness.storage.flip_bit(sources.path(archive_name_at(0)), 100, 1);
    sources.start();
    sources.verify();
    ASSERT_TRUE(
        sources.run_until([&] { return sources.has_alarm("corrupt snapshot/") && sources.node().has_holes(); }));
    sources.run_for(milliseconds(50));
    const int before = sources.dial_count;
    sources.in_one_turn([&] { sources.harness.run_for(seconds(1)), sources.harness.stop(); });
    EXPECT_TRUE(sources.run_until([&] { return sources.node().is_stopped(); }));
    EXPECT_EQ(sources.dial_count, before);
}

}  // namespace
}  // namespace raftd::sim
