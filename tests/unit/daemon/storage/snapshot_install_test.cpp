// Tests snapshot installation while the source sends bad data, the disk fails, or the member's own log and
// snapshots advance. In every case the current snapshot must be complete and no file may be left behind.
#include "base/uuid.h"
#include "tests/unit/daemon/fake_sources.h"

namespace raftd::sim {
namespace {

using InstallReply = FakeSources::Reply;

/// Starts n1 with `local_archives` archives and offers it the snapshot that has four.
void offer_install(FakeSources& sources, uint64_t local_archives) {
    sources.start();
    sources.feed_snapshot(local_archives);
    sources.source_snapshot = sources.reference.snapshots.at(4);
    sources.offers_snapshot = true;
}
void begin_install(FakeSources& sources) { offer_install(sources, 1); }
bool is_install_done(FakeSources& sources) { return sources.snapshot_at() == sources.reference.end(4); }

void expect_installed(FakeSources& sources, uint64_t archive = 4) {
    sources.expect_snapshot(archive);
    EXPECT_EQ(sources.leftovers(), std::vector<std::string>{});
    EXPECT_FALSE(sources.has_alarm("snapshot"));
}

/// Waits for the next installation attempt and returns the reason why it failed.
std::string next_install_error(FakeSources& sources) {
    const int before = sources.dial_count;
    sources.run_until([&] { return sources.dial_count > before; });
    sources.run_for(milliseconds(150));
    return sources.status().install().why();
}

TEST(SnapshotInstall, RejectsInvalidChunks) {
    const std::vector<std::pair<FakeSources::ReplyEditor, std::string>> edits{
        {[](InstallReply& reply) { reply.type = proto::FrameType::response; }, "unexpected response"},
        {[](InstallReply& reply) { reply.chunk.size = 8; }, "unexpected response"},
        {[](InstallReply& reply) { reply.times = reply.chunk.offset + 256 < reply.chunk.file_bytes ? 1 : 2; },
         "unexpected response"},
        {[](InstallReply& reply) { reply.chunk.tag += reply.chunk.offset; }, "chunks of different files"},
        {[](InstallReply& reply) { reply.chunk.file_bytes += reply.chunk.offset; }, "chunks of different files"},
        {[](InstallReply& reply) { reply.bytes.clear(), reply.chunk.file_bytes = 0; }, "of unexpected length"},
        {[](InstallReply& reply) { reply.chunk.file_bytes = 1ull << 60; }, "the file exceeds the maximum size"}};
    for (const auto& [edit, expected] : edits) {
        SCOPED_TRACE(expected);
        FakeSources sources;
        begin_install(sources);
        sources.edit_reply = [&change = edit](InstallReply& reply) {
            if (snapshot::is_archive_name(reply.name)) change(reply);
        };
        const std::string error = next_install_error(sources);
        EXPECT_NE(error.find(expected), std::string::npos) << error;
        sources.edit_reply = nullptr;
        expect_installed(sources);
    }
}

// Every file matches the manifest, but the snapshot would replace the log with a different history.
TEST(SnapshotInstall, RejectsSnapshotOfDifferentLog) {
    using Change = std::function<void(ReferenceLog::Snapshot&)>;
    const ReferenceLog::Snapshot& older = reference_log().snapshots.at(3);
    const std::vector<std::pair<Change, std::string>> changes{
        {[](auto& offered) { ++offered.manifest.cluster_id.low; }, "belongs to another cluster"},
        {[](auto& offered) { ++offered.manifest.genesis_hash; }, "belongs to another cluster"},
        {[](auto& offered) { offered.manifest.archives[1].before.chain = ++offered.manifest.archives[0].end.chain; },
         "archives differ"},
        {[&](auto& offered) {
             const std::string name = offered.manifest.state.name;
             offered.manifest.state = older.manifest.state;
             offered.manifest.state.name = name;
             offered.files[name] = older.files.at(older.manifest.state.name);
         },
         "does not match the snapshot's last entry"}};
    for (const auto& [change, expected] : changes) {
        FakeSources sources;
        begin_install(sources);
        change(sources.source_snapshot);
        const std::string error = next_install_error(sources);
        EXPECT_NE(error.find(expected), std::string::npos) << error;
        sources.expect_snapshot(1);
    }
}

// One request at a time would take a round trip for each file, however small.
TEST(SnapshotInstall, RequestsSmallFilesTogether) {
    for (const bool loses_file : {false, true}) {
        FakeSources sources;
        sources.harness.options.transfer_chunk_bytes = 1u << 20;
        begin_install(sources);
        std::vector<Instant> requested_at;
        sources.edit_reply = [&](InstallReply& reply) {
            if (reply.name.empty()) return;
            requested_at.push_back(sources.harness.kernel.now());
            if (loses_file && requested_at.size() == 3) reply.refuse();
        };

        expect_installed(sources);
        // There are three archives and the state. A second attempt omits only the archive that has its final name.
        ASSERT_EQ(requested_at.size(), loses_file ? 7u : 4u);
        EXPECT_EQ(requested_at[0], requested_at[3]);
    }
}

// A large file is verified in pieces, and only the last piece reveals the hash mismatch.
TEST(SnapshotInstall, RejectsLargeStateFileWithWrongHash) {
    FakeSources sources;
    sources.harness.options.transfer_chunk_bytes = 1u << 20;
    begin_install(sources);
    snapshot::StateFileInfo& state = sources.source_snapshot.manifest.state;
    state.bytes = (1u << 20) + 1;
    sources.source_snapshot.files.at(state.name).resize(state.bytes);
    const std::string error = next_install_error(sources);
    EXPECT_TRUE(error.ends_with("content hash mismatch")) << error;
    sources.expect_snapshot(1);
}

// Otherwise a sync of the log would have to wait for all the unsynced data of the download.
TEST(SnapshotInstall, SyncsALargeFileAsItArrives) {
    FakeSources sources;
    sources.harness.options.transfer_chunk_bytes = 1u << 20;
    begin_install(sources);
    snapshot::StateFileInfo& state = sources.source_snapshot.manifest.state;
    state.bytes = 9u << 20;
    sources.source_snapshot.files.at(state.name).resize(state.bytes);
    std::vector<uint64_t> mib_at_syncs;
    uint64_t written = 0;
    sources.harness.storage.fault_hook = [&](uint64_t, const DiskCall& call) {
        if (!call.path.starts_with(FakeSources::path(state.name))) return DiskFault{};
        if (call.op == DiskOp::write) written += call.bytes;
        if (call.op == DiskOp::sync) mib_at_syncs.push_back(written >> 20);
        return DiskFault{};
    };
    ASSERT_TRUE(sources.run_until([&] { return written == state.bytes; }));
    EXPECT_EQ(mib_at_syncs, (std::vector<uint64_t>{4, 8}));
}

// The source's Raft messages may be lost while its files arrive. n1 must still reject leaders of earlier
// terms.
TEST(SnapshotInstall, AdoptsTermOfSource) {
    FakeSources sources;
    begin_install(sources);
    sources.edit_reply = [](InstallReply& reply) { reply.chunk.term = 7; };
    expect_installed(sources);
    EXPECT_GE(sources.node().core().term(), Term{7});
}

// The source has adopted files of a later snapshot, which must not be read with the installed state.
TEST(SnapshotInstall, KeepsCleaningProgressOfSource) {
    FakeSources sources;
    begin_install(sources);
    snapshot::SnapshotManifest& offered = sources.source_snapshot.manifest;
    offered.cleaning = {.finished = 2, .digest = 9, .started = 3, .readable_at = sources.reference.end(5)};
    expect_installed(sources);
    sources.start();
    EXPECT_EQ(sources.node().snapshot()->cleaning, offered.cleaning);
    EXPECT_EQ(sources.node().snapshot()->archive_count, offered.archive_count);
}

TEST(SnapshotInstall, DoesNotFetchLocalArchiveThatIsOfferedAsKeptFile) {
    FakeSources sources;
    begin_install(sources);
    snapshot::SnapshotManifest& offered = sources.source_snapshot.manifest;
    snapshot::ArchiveInfo& moved = offered.kept.emplace_back(offered.archives.front());
    moved.kind = snapshot::ArchiveKind::kept;
    moved.block = {.first = offered.number_of(0)};
    offered.archives.erase(offered.archives.begin());
    offered.cleaning = {.finished = 1, .started = 1};
    sources.edit_reply = [&](InstallReply& reply) { EXPECT_NE(reply.name, moved.name()); };
    expect_installed(sources);
    EXPECT_EQ(sources.node().snapshot()->kept, offered.kept);
    EXPECT_TRUE(sources.has_file(moved.name()));
}

// The format allows an empty list, so a source can send one.
TEST(SnapshotInstall, AcceptsManifestWithoutUsedIds) {
    FakeSources sources;
    begin_install(sources);
    sources.source_snapshot.manifest.used_ids.clear();
    expect_installed(sources);
    EXPECT_EQ(sources.node().core().max_member_id(), NodeId{3});
}

/// Creates leftovers of an earlier attempt: a corrupt state file and two partial archives, one of which is
/// too long.
void put_stale_install_files(FakeSources& sources) {
    const auto part = [](const std::string& name) { return name + "." + to_hex(FakeSources::kTag) + ".part"; };
    const std::string third = sources.source_snapshot.manifest.archives[2].name();
    const std::string fourth = sources.source_snapshot.manifest.archives[3].name();
    sources.put_file(sources.source_snapshot.manifest.state.name, "rotten");
    sources.put_file(part(third), sources.source_snapshot.files.at(third).substr(0, 100));
    sources.put_file(part(fourth), sources.source_snapshot.files.at(fourth) + "more");
}

TEST(SnapshotInstall, RefetchesInvalidLeftoversOfEarlierAttempt) {
    FakeSources sources;
    begin_install(sources);
    put_stale_install_files(sources);
    expect_installed(sources);
    EXPECT_EQ(sources.dial_count, 1);
}

// Syncs are excluded because a failed sync terminates the process.
TEST(SnapshotInstall, RecoversFromAnyFailedDiskCall) {
    for (int nth = 0, remaining = -1; remaining < 0 && !HasFailure(); ++nth) {
        FakeSources sources;
        offer_install(sources, 2);
        put_stale_install_files(sources);
        std::string failed;
        remaining = nth;
        sources.harness.storage.fault_hook = [&](uint64_t, const DiskCall& call) {
            const bool is_eligible = call.op == DiskOp::list || call.op == DiskOp::rename ||
                                     (call.path.ends_with(".part") && call.op != DiskOp::sync);
            if (!is_eligible || is_install_done(sources)) return DiskFault{};
            const int calls_before_fault = remaining--;
            if (calls_before_fault != 0) return DiskFault{};
            failed = std::string(text_of(call.op)) + " " + std::string(call.path);
            return DiskFault{EIO};
        };
        sources.expect_snapshot(4);
        EXPECT_FALSE(HasFailure()) << failed;
    }
}

// A local disk error must not look like a bad file, or the operator would investigate the source.
TEST(SnapshotInstall, ReportsLocalDiskErrors) {
    const std::vector<std::tuple<DiskOp, DiskFault, int>> faults{{DiskOp::write, {.error = EDQUOT}, EDQUOT},
                                                                 {DiskOp::write, {.bytes_max = 9}, ENOSPC},
                                                                 {DiskOp::rename, {.error = EROFS}, EROFS},
                                                                 {DiskOp::list, {.error = EMFILE}, EMFILE}};
    for (const auto& fault : faults) {
        FakeSources sources;
        begin_install(sources);
        sources.harness.storage.fault_hook = [&](uint64_t, const DiskCall& call) {
            const bool matches =
                call.op == std::get<0>(fault) && (call.op == DiskOp::list || call.path.ends_with(".part"));
            return matches ? std::get<1>(fault) : DiskFault{};
        };
        const std::string error = next_install_error(sources);
        EXPECT_TRUE(error.ends_with(std::strerror(std::get<2>(fault)))) << error;
        sources.harness.storage.fault_hook = nullptr;
        expect_installed(sources);
    }
}

// If the next attempt began before the previous attempt's jobs finished, it would write to files that they
// are verifying.
TEST(SnapshotInstall, RecoversFromDisconnectAtAnyStep) {
    for_each_held_job(begin_install, is_install_done, [](FakeSources& sources) {
        sources.run_for(milliseconds(30));
        sources.disconnect_all();
        sources.run_for(milliseconds(500));
        EXPECT_EQ(sources.dial_count, 1);
        sources.interceptor.release();
        expect_installed(sources);
        EXPECT_LE(sources.dial_count, 2);
    });
}

// Another leader may still have the entries. n1 then creates files with the same names as those that it
// downloads.
void overtake_install(uint64_t local_archives, uint64_t archive) {
    const auto begin = [local_archives](FakeSources& sources) { offer_install(sources, local_archives); };
    for_each_held_job(begin, is_install_done, [archive](FakeSources& sources) {
        sources.offers_snapshot = false;
        sources.feed(sources.reference.end(archive) + 1);
        sources.run_for(milliseconds(100));
        sources.interceptor.release();
        sources.run_for(milliseconds(100));
        sources.feed(sources.reference.end(6));
        expect_installed(sources, 6);
        EXPECT_FALSE(sources.status().has_install());
    });
}
TEST(SnapshotInstall, LogCanReachSnapshotAtAnyStep) { overtake_install(1, 4); }
TEST(SnapshotInstall, LogCanPassSnapshotAtAnyStep) {
    for (const uint64_t local_archives : {2, 3}) overtake_install(local_archives, 5);
}

// Only one of the two snapshots may rename CURRENT at a time, and the older snapshot must not be last.
TEST(SnapshotInstall, WaitsForLocalSnapshot) {
    for (const bool overtaken : {false, true})
        for_each_held_job(
            [](FakeSources& sources) {
                sources.start();
                sources.feed_snapshot(1);
                sources.interceptor.hold(io::WorkQueue::state);
                sources.feed(sources.reference.end(2));
                sources.interceptor.release();
            },
            [](FakeSources& sources) {
                return sources.snapshot_at() == sources.reference.end(2) && sources.leftovers().empty();
            },
            [overtaken](FakeSources& sources) {
                sources.source_snapshot = sources.reference.snapshots.at(4);
                sources.offers_snapshot = true;
                sources.run_for(milliseconds(300));
                EXPECT_EQ(sources.snapshot_at(), sources.reference.end(1));
                EXPECT_EQ(sources.status().install().index(), raw(sources.reference.end(4)));
                if (overtaken) sources.feed(sources.reference.end(5));
                sources.interceptor.release();
                expect_installed(sources, overtaken ? 5 : 4);
            });
}

// A job removes the files that the backup retained, and no such job may run while CURRENT is renamed.
TEST(SnapshotInstall, BackupCanEndAtAnyStep) {
    pb::Request request;
    const auto begin = [&](FakeSources& sources) {
        sources.start();
        sources.feed_snapshot(1);
        request.mutable_begin_backup();
        const uint64_t id = sources.harness.rpc(request).backup_started().id();
        request.mutable_end_backup()->set_id(id);
        sources.feed_snapshot(2);
        ASSERT_TRUE(sources.has_file(sources.reference.snapshots.at(1).manifest.state.name));
        sources.source_snapshot = sources.reference.snapshots.at(4);
        sources.offers_snapshot = true;
    };
    for_each_held_job(begin, is_install_done, [&](FakeSources& sources) {
        sources.interceptor.release();
        sources.interceptor.hold(io::WorkQueue::snapshot);
        EXPECT_TRUE(sources.harness.rpc(request).has_backup_ended());
        sources.run_for(milliseconds(200));
        sources.interceptor.release();
        expect_installed(sources);
    });
}

TEST(SnapshotInstall, RemovesLocalStateFileSavedTooLate) {
    FakeSources sources;
    sources.start();
    sources.interceptor.hold(io::WorkQueue::state);
    sources.feed(sources.reference.end(2));
    sources.offers_snapshot = true;
    sources.expect_snapshot(6);
    sources.interceptor.release();
    sources.run_for(seconds(1));
    expect_installed(sources, 6);
}

// After a restart the snapshot may never be offered again, and nothing else would remove the files.
TEST(SnapshotInstall, RemovesDownloadedFilesIfNotOfferedAfterRestart) {
    FakeSources sources;
    begin_install(sources);
    sources.edit_reply = [&](InstallReply& reply) {
        reply.times = reply.name != sources.source_snapshot.manifest.archives[3].name();
    };
    sources.run_for(milliseconds(500));
    sources.offers_snapshot = false;
    sources.start();
    sources.run_for(seconds(5));
    EXPECT_TRUE(sources.has_file(sources.source_snapshot.manifest.archives[1].name()));
    sources.run_for(seconds(6));
    expect_installed(sources, 1);
}

// The files of n1's own next snapshot look like downloaded files, because no manifest lists them yet.
TEST(SnapshotInstall, CancellationKeepsFilesOfLocalSnapshot) {
    for (const uint64_t local_archives : {0, 1, 2})
        for (const bool offered_again : {false, true}) {
            FakeSources sources;
            sources.start();
            if (local_archives == 2) sources.feed_snapshot(1);
            sources.fail_manifest_writes();
            sources.feed(sources.reference.end(local_archives));
            sources.source_snapshot = sources.reference.snapshots.at(4);
            sources.offers_snapshot = true;
            sources.run_for(seconds(1));
            ASSERT_TRUE(sources.has_file(sources.source_snapshot.manifest.archives[2].name()));
            sources.offers_snapshot = false;
            sources.run_for(seconds(18));
            EXPECT_FALSE(sources.has_file(sources.source_snapshot.manifest.archives[2].name()));
            sources.harness.storage.fault_hook = nullptr;
            if (offered_again) {
                sources.source_snapshot = sources.reference.snapshots.at(5);
                sources.offers_snapshot = true;
            } else {
                if (local_archives != 0) sources.expect_snapshot(local_archives);
                sources.feed(sources.reference.end(5));
            }
            expect_installed(sources, 5);
        }
}

// The old segments remain until the new segment is on disk, and some of them begin after the commit index.
TEST(SnapshotInstall, ReplacesALongerLog) {
    FakeSources sources;
    sources.harness.options.settings.snapshot.wal_keep_bytes = 0;
    sources.start();
    ScriptedLog local_log(sources.reference.points.begin()->second);
    while (local_log.last() < sources.reference.end(4)) {
        local_log.append(std::string(30'000, 'x'), sources.term);
        const Index at = local_log.last();
        sources.harness.send_append_as(sources.harness.peer(2), {sources.term, local_log.id(at - 1), at, Index{}, 0}, 1,
                                       local_log.bytes(at, at));
        ASSERT_TRUE(sources.run_until([&] { return sources.node().core().status().durable == at; }));
    }
    sources.term = sources.term + 1;
    sources.source_snapshot = sources.reference.snapshots.at(2);
    sources.offers_snapshot = true;
    expect_installed(sources, 2);
    sources.feed(sources.reference.end(3) + 1);
    sources.start();
    EXPECT_EQ(sources.node().log_end(), sources.reference.points.at(sources.reference.end(3) + 1));
}

}  // namespace
}  // namespace raftd::sim
