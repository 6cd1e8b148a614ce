// A member that is brought up to date by a snapshot, while its source lies, its disk fails, or its own log
// and its own snapshots go on. Whatever happens, the snapshot in force is whole, and no file is left behind.
#include "base/uuid.h"
#include "tests/support/played_sources.h"

namespace raftd::sim {
namespace {

using InstallReply = PlayedSources::Reply;

/// n1 has this many archives, and is offered the snapshot that has four.
void offer_install(PlayedSources& rig, uint64_t own) {
    rig.start();
    rig.feed_snapshot(own);
    rig.theirs = rig.given.snapshots.at(4);
    rig.offers = true;
}
void begin_install(PlayedSources& rig) { offer_install(rig, 1); }
bool install_done(PlayedSources& rig) { return rig.snapshot_at() == rig.given.end(4); }

void expect_installed(PlayedSources& rig, uint64_t archive = 4) {
    rig.expect_snapshot(archive);
    EXPECT_EQ(rig.leftovers(), std::vector<std::string>{});
    EXPECT_FALSE(rig.has_alarm("snapshot"));
}

/// Why the next try ends.
std::string install_trouble(PlayedSources& rig) {
    const int before = rig.dials;
    rig.until([&] { return rig.dials > before; });
    rig.run_for(milliseconds(150));
    return rig.status().install().why();
}

TEST(Install, TakesNoPartThatDoesntFit) {
    const std::vector<std::pair<PlayedSources::Lie, std::string>> lies{
        {[](InstallReply& reply) { reply.type = proto::FrameType::answer; }, "what wasn't asked"},
        {[](InstallReply& reply) { reply.part.size = 8; }, "what wasn't asked"},
        {[](InstallReply& reply) { reply.times = reply.part.offset + 256 < reply.part.file_bytes ? 1 : 2; },
         "what wasn't asked"},
        {[](InstallReply& reply) { reply.part.tag += reply.part.offset; }, "parts of different files"},
        {[](InstallReply& reply) { reply.part.file_bytes += reply.part.offset; }, "parts of different files"},
        {[](InstallReply& reply) { reply.bytes.clear(), reply.part.file_bytes = 0; }, "of another length"},
        {[](InstallReply& reply) { reply.part.file_bytes = 1ull << 60; }, "no such file is as large"}};
    for (const auto& [lie, why] : lies) {
        SCOPED_TRACE(why);
        PlayedSources rig;
        begin_install(rig);
        rig.lie = [&change = lie](InstallReply& reply) {
            if (snapshot::is_archive_name(reply.name)) change(reply);
        };
        const std::string said = install_trouble(rig);
        EXPECT_NE(said.find(why), std::string::npos) << said;
        rig.lie = nullptr;
        expect_installed(rig);
    }
}

// Each of its files is what the manifest says, and the whole would still replace the log by something else.
TEST(Install, TakesNoSnapshotOfAnotherLog) {
    using Change = std::function<void(GivenLog::Snapshot&)>;
    const GivenLog::Snapshot& older = given_log().snapshots.at(3);
    const std::vector<std::pair<Change, std::string>> changes{
        {[](auto& theirs) { ++theirs.manifest.cluster_id.low; }, "of another cluster"},
        {[](auto& theirs) { ++theirs.manifest.genesis_hash; }, "of another cluster"},
        {[](auto& theirs) {
             theirs.manifest.archives[1].before.chain = ++theirs.manifest.archives[0].end.chain;
         },
         "archives differ"},
        {[&](auto& theirs) {
             const std::string name = theirs.manifest.state.name;
             theirs.manifest.state = older.manifest.state;
             theirs.manifest.state.name = name;
             theirs.files[name] = older.files.at(older.manifest.state.name);
         },
         "of another entry"}};
    for (const auto& [change, why] : changes) {
        PlayedSources rig;
        begin_install(rig);
        change(rig.theirs);
        const std::string said = install_trouble(rig);
        EXPECT_NE(said.find(why), std::string::npos) << said;
        rig.expect_snapshot(1);
    }
}

// A large file is checked piece by piece, and only the last one shows that its hash is wrong.
TEST(Install, TakesNoLargeStateThatIsWrong) {
    PlayedSources rig;
    rig.stage.options.transfer_part_bytes = 1u << 20;
    begin_install(rig);
    snapshot::StateFileInfo& state = rig.theirs.manifest.state;
    state.bytes = (1u << 20) + 1;
    rig.theirs.files.at(state.name).resize(state.bytes);
    const std::string said = install_trouble(rig);
    EXPECT_TRUE(said.ends_with("its content doesn't have its hash")) << said;
    rig.expect_snapshot(1);
}

// The log's own syncs wait for whatever the disk has taken since the last one.
TEST(Install, SyncsALargeFileAsItArrives) {
    PlayedSources rig;
    rig.stage.options.transfer_part_bytes = 1u << 20;
    begin_install(rig);
    snapshot::StateFileInfo& state = rig.theirs.manifest.state;
    state.bytes = 9u << 20;
    rig.theirs.files.at(state.name).resize(state.bytes);
    std::vector<uint64_t> mib_at_syncs;
    uint64_t written = 0;
    rig.stage.storage.fault = [&](uint64_t, const DiskCall& call) {
        if (!call.path.starts_with(PlayedSources::path(state.name))) return Verdict{};
        if (call.op == DiskOp::write) written += call.bytes;
        if (call.op == DiskOp::sync) mib_at_syncs.push_back(written >> 20);
        return Verdict{};
    };
    ASSERT_TRUE(rig.until([&] { return written == state.bytes; }));
    EXPECT_EQ(mib_at_syncs, (std::vector<uint64_t>{4, 8}));
}

// Its messages may be lost while its files arrive. A leader of the term in between isn't listened to then.
TEST(Install, BringsTheTermOfItsSource) {
    PlayedSources rig;
    begin_install(rig);
    rig.lie = [](InstallReply& reply) { reply.term = Term{7}; };
    expect_installed(rig);
    EXPECT_GE(rig.node().core().term(), Term{7});
}

// The format allows it, so a source can send it.
TEST(Install, AManifestMayNameNoUsedIds) {
    PlayedSources rig;
    begin_install(rig);
    rig.theirs.manifest.used_ids.clear();
    expect_installed(rig);
    EXPECT_EQ(rig.node().core().ids_used_upto(), NodeId{3});
}

/// What an earlier try may have left: a state that has rotted since, and parts, of which one is too long.
void leave_install_files(PlayedSources& rig) {
    const auto part = [](const std::string& name) {
        return name + "." + to_hex(PlayedSources::kTag) + ".part";
    };
    const std::string third = rig.theirs.manifest.archives[2].name();
    const std::string fourth = rig.theirs.manifest.archives[3].name();
    rig.put(rig.theirs.manifest.state.name, "rotten");
    rig.put(part(third), rig.theirs.files.at(third).substr(0, 100));
    rig.put(part(fourth), rig.theirs.files.at(fourth) + "more");
}

TEST(Install, FetchesAgainWhatAnEarlierTryLeftWrong) {
    PlayedSources rig;
    begin_install(rig);
    leave_install_files(rig);
    expect_installed(rig);
    EXPECT_EQ(rig.dials, 1);
}

// A failed sync ends the process; after any other call it goes on.
TEST(Install, GoesOnWhicheverCallOfTheDiskFails) {
    for (int nth = 0, left = -1; left < 0 && !HasFailure(); ++nth) {
        PlayedSources rig;
        offer_install(rig, 2);
        leave_install_files(rig);
        std::string failed;
        left = nth;
        rig.stage.storage.fault = [&](uint64_t, const DiskCall& call) {
            const bool counts = call.op == DiskOp::list || call.op == DiskOp::rename ||
                                (call.path.ends_with(".part") && call.op != DiskOp::sync);
            if (!counts || install_done(rig) || left-- != 0) return Verdict{};
            failed = std::string(text_of(call.op)) + " " + std::string(call.path);
            return Verdict{EIO};
        };
        rig.expect_snapshot(4);
        EXPECT_FALSE(HasFailure()) << failed;
    }
}

// It must not look like a wrong file: the operator would search at the source.
TEST(Install, SaysWhatItsOwnDiskRefuses) {
    const std::vector<std::tuple<DiskOp, Verdict, int>> faults{{DiskOp::write, {.error = EDQUOT}, EDQUOT},
                                                               {DiskOp::write, {.bytes_max = 9}, ENOSPC},
                                                               {DiskOp::rename, {.error = EROFS}, EROFS},
                                                               {DiskOp::list, {.error = EMFILE}, EMFILE}};
    for (const auto& fault : faults) {
        PlayedSources rig;
        begin_install(rig);
        rig.stage.storage.fault = [&](uint64_t, const DiskCall& call) {
            const bool it =
                call.op == std::get<0>(fault) && (call.op == DiskOp::list || call.path.ends_with(".part"));
            return it ? std::get<1>(fault) : Verdict{};
        };
        const std::string said = install_trouble(rig);
        EXPECT_TRUE(said.ends_with(std::strerror(std::get<2>(fault)))) << said;
        rig.stage.storage.fault = nullptr;
        expect_installed(rig);
    }
}

// A next try that began before the jobs of the last one have ended would write the files that they check.
TEST(Install, GoesOnWheneverTheConnectionEnds) {
    at_each_job(begin_install, install_done, [](PlayedSources& rig) {
        rig.run_for(milliseconds(30));
        rig.hang_up_all();
        rig.run_for(milliseconds(500));
        EXPECT_EQ(rig.dials, 1);
        rig.meddler.release();
        expect_installed(rig);
        EXPECT_LE(rig.dials, 2);
    });
}

// Another leader may still have the entries. n1 then makes files of the same names as those that it fetches.
void overtake_install(uint64_t own, uint64_t archive) {
    const auto begin = [own](PlayedSources& rig) { offer_install(rig, own); };
    at_each_job(begin, install_done, [archive](PlayedSources& rig) {
        rig.offers = false;
        rig.feed(rig.given.end(archive) + 1);
        rig.run_for(milliseconds(100));
        rig.meddler.release();
        rig.run_for(milliseconds(100));
        rig.feed(rig.given.end(6));
        expect_installed(rig, 6);
        EXPECT_FALSE(rig.status().has_install());
    });
}
TEST(Install, TheLogMayReachTheSnapshotAtAnyTime) { overtake_install(1, 4); }
TEST(Install, TheLogMayPassTheSnapshotAtAnyTime) {
    for (const uint64_t own : {2, 3}) overtake_install(own, 5);
}

// Only one of the two may rename CURRENT, and the older snapshot must not come last.
TEST(Install, WaitsForTheMembersOwnSnapshot) {
    for (const bool overtaken : {false, true})
        at_each_job(
            [](PlayedSources& rig) {
                rig.start();
                rig.feed_snapshot(1);
                rig.meddler.hold(io::Lane::state);
                rig.feed(rig.given.end(2));
                rig.meddler.release();
            },
            [](PlayedSources& rig) {
                return rig.snapshot_at() == rig.given.end(2) && rig.leftovers().empty();
            },
            [overtaken](PlayedSources& rig) {
                rig.theirs = rig.given.snapshots.at(4);
                rig.offers = true;
                rig.run_for(milliseconds(300));
                EXPECT_EQ(rig.snapshot_at(), rig.given.end(1));
                EXPECT_EQ(rig.status().install().index(), raw(rig.given.end(4)));
                if (overtaken) rig.feed(rig.given.end(5));
                rig.meddler.release();
                expect_installed(rig, overtaken ? 5 : 4);
            });
}

// What the backup has kept is removed by a job, and none may run while CURRENT is renamed.
TEST(Install, ABackupMayEndAtAnyTime) {
    pb::Request request;
    const auto begin = [&](PlayedSources& rig) {
        rig.start();
        rig.feed_snapshot(1);
        request.mutable_begin_save();
        const uint64_t id = rig.stage.asked(request).save_begun().id();
        request.mutable_end_save()->set_id(id);
        rig.feed_snapshot(2);
        ASSERT_TRUE(rig.has(rig.given.snapshots.at(1).manifest.state.name));
        rig.theirs = rig.given.snapshots.at(4);
        rig.offers = true;
    };
    at_each_job(begin, install_done, [&](PlayedSources& rig) {
        rig.meddler.release();
        rig.meddler.hold(io::Lane::compact);
        EXPECT_TRUE(rig.stage.asked(request).has_save_ended());
        rig.run_for(milliseconds(200));
        rig.meddler.release();
        expect_installed(rig);
    });
}

TEST(Install, AnOwnStateThatIsSavedTooLateIsRemoved) {
    PlayedSources rig;
    rig.start();
    rig.meddler.hold(io::Lane::state);
    rig.feed(rig.given.end(2));
    rig.offers = true;
    rig.expect_snapshot(6);
    rig.meddler.release();
    rig.run_for(seconds(1));
    expect_installed(rig, 6);
}

// After a start no offer may come any more, and nothing else would remove them.
TEST(Install, FetchedFilesGoWhenNobodyOffersThemAfterAStart) {
    PlayedSources rig;
    begin_install(rig);
    rig.lie = [&](InstallReply& reply) {
        reply.times = reply.name != rig.theirs.manifest.archives[3].name();
    };
    rig.run_for(milliseconds(500));
    rig.offers = false;
    rig.start();
    rig.run_for(seconds(5));
    EXPECT_TRUE(rig.has(rig.theirs.manifest.archives[1].name()));
    rig.run_for(seconds(6));
    expect_installed(rig, 1);
}

// The files of n1's own next snapshot look just like those that were fetched: no manifest names them yet.
TEST(Install, GivingUpSparesTheSnapshotThatIsBeingTaken) {
    for (const uint64_t own : {0, 1, 2})
        for (const bool offered_again : {false, true}) {
            PlayedSources rig;
            rig.start();
            if (own == 2) rig.feed_snapshot(1);
            rig.refuse_manifests();
            rig.feed(rig.given.end(own));
            rig.theirs = rig.given.snapshots.at(4);
            rig.offers = true;
            rig.run_for(seconds(1));
            ASSERT_TRUE(rig.has(rig.theirs.manifest.archives[2].name()));
            rig.offers = false;
            rig.run_for(seconds(18));
            EXPECT_FALSE(rig.has(rig.theirs.manifest.archives[2].name()));
            rig.stage.storage.fault = nullptr;
            if (offered_again) {
                rig.theirs = rig.given.snapshots.at(5);
                rig.offers = true;
            } else {
                if (own != 0) rig.expect_snapshot(own);
                rig.feed(rig.given.end(5));
            }
            expect_installed(rig, 5);
        }
}

// Until the new segment is on disk the old ones are still there, and some begin behind what is committed.
TEST(Install, ReplacesALongerLog) {
    PlayedSources rig;
    rig.stage.options.settings.snapshot.wal_keep_bytes = 0;
    rig.start();
    OwnLog own(rig.given.points.begin()->second);
    while (own.last() < rig.given.end(4)) {
        own.append(std::string(30'000, 'x'), rig.term);
        const Index at = own.last();
        rig.stage.send_append_as(rig.stage.peer(2), {rig.term, own.id(at - 1), at, Index{}, 0}, 1,
                                 own.bytes(at, at));
        ASSERT_TRUE(rig.until([&] { return rig.node().core().view().durable == at; }));
    }
    rig.term = rig.term + 1;
    rig.theirs = rig.given.snapshots.at(2);
    rig.offers = true;
    expect_installed(rig, 2);
    rig.feed(rig.given.end(3) + 1);
    rig.start();
    EXPECT_EQ(rig.node().log_end(), rig.given.points.at(rig.given.end(3) + 1));
}

}  // namespace
}  // namespace raftd::sim
