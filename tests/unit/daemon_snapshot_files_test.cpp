// The files of a member's snapshot, while they are given to others, repaired and replaced all at once, on a
// disk that fails now and then.
#include "daemon/files/file_server.h"
#include "tests/support/group_places.h"
#include "tests/support/played_sources.h"

namespace raftd::sim {
namespace {

std::string given_archive(size_t place) {
    return given_log().snapshots.at(6).manifest.archives.at(place).name();
}

/// n1 has two archives, and member 3 has come to ask for them.
struct GivingFiles : testing::Test, PlayedSources {
    io::ConnId conn{};

    void SetUp() override {
        start();
        feed_snapshot(2);
        conn = stage.connect_bulk(stage.peer(3));
    }
    Reply asked(const std::string& name, uint64_t offset = 0) {
        replies.clear();
        ask(conn, name, offset);
        EXPECT_TRUE(until([&] { return !replies.empty(); })) << name;
        return replies.at(0);
    }
    static proto::FileCode code(const Reply& reply) { return static_cast<proto::FileCode>(reply.part.code); }
};

TEST_F(GivingFiles, OnlyPlainNamesAreOpened) {
    put("a_b", "plain");
    put("a~b", "a copy that an editor has made");
    EXPECT_EQ(asked("a_b").bytes, "plain");
    EXPECT_EQ(code(asked("a~b")), proto::FileCode::gone);
    put("CURRENT", "");
    EXPECT_EQ(code(asked("")), proto::FileCode::gone);
}

// To say `gone` would make the other one believe it, and a wrong alarm would have the file refused to all.
TEST_F(GivingFiles, ACallThatFailsIsNeitherLossNorDamage) {
    for (const std::string& name : {std::string(), given_archive(0), node().snapshot()->state.name,
                                    daemon::range_name(given.end(1), given.end(1))})
        for (const bool cut_short : {false, true}) {
            const std::string right = asked(name).bytes;
            for (int nth = 0, left = -1; left < 0; ++nth) {
                SCOPED_TRACE(name + ", call " + std::to_string(nth));
                left = nth;
                stage.storage.fault = [&](uint64_t, const DiskCall& call) {
                    if ((call.op != DiskOp::open && call.op != DiskOp::read) || left-- != 0) return Verdict{};
                    if (call.op == DiskOp::open) return Verdict{EMFILE};
                    const bool own = name == node().snapshot()->state.name;  // which no other reader looks at
                    return cut_short && own ? Verdict{.bytes_max = 1}
                                            : Verdict{name.starts_with("entries") ? 0 : EIO};
                };
                const Reply reply = asked(name);
                stage.storage.fault = nullptr;
                EXPECT_EQ(code(reply), reply.bytes == right ? proto::FileCode::ok : proto::FileCode::failed);
                EXPECT_FALSE(has_alarm("damaged"));
            }
        }
}

// No archive can stand in for its segment.
TEST_F(GivingFiles, ANewEntryThatCantBeReadIsNotGone) {
    const Index newest = given.end(2) + 1;
    feed(newest);
    stage.storage.fault = [](uint64_t, const DiskCall& call) {
        return Verdict{call.op == DiskOp::open && call.path.ends_with(".wal") ? EMFILE : 0};
    };
    EXPECT_EQ(code(asked(daemon::range_name(newest, newest))), proto::FileCode::failed);
    stage.storage.fault = nullptr;
    EXPECT_EQ(asked(daemon::range_name(newest, newest)).bytes, given.entries.at(newest));
}

TEST_F(GivingFiles, NothingIsLeftBehindTheEnd) {
    for (const std::string& name : {given_archive(0), node().snapshot()->state.name})
        for (const uint64_t more : {0, 1}) {
            const uint64_t size = asked(name).bytes.size();
            const Reply reply = asked(name, size + more);
            EXPECT_EQ(code(reply), proto::FileCode::ok) << name;
            EXPECT_EQ(reply.bytes, "");
            EXPECT_FALSE(has_alarm("damaged")) << name;
        }
}

// Otherwise a member that doesn't read could take all memory.
TEST_F(GivingFiles, AnswersWaitForTheNetworkAndQuestionsAreLimited) {
    meddler.queued = io::Network::kHighWaterBytes + 1;
    for (size_t i = 0; i < daemon::FileServer::kAsksMax; ++i) ask(conn, "");
    run_for(milliseconds(100));
    EXPECT_EQ(replies.size(), 0u);
    meddler.queued = 0;
    meddler.machine->post({stage.kernel.now(), io::Writable{conn}}, Inbox::kPeers);
    EXPECT_TRUE(until([&] { return replies.size() == daemon::FileServer::kAsksMax; }));
    meddler.queued = io::Network::kHighWaterBytes + 1;
    for (size_t i = 0; i <= daemon::FileServer::kAsksMax; ++i) ask(conn, "");
    EXPECT_TRUE(stage.closed.contains(conn));
}

TEST_F(GivingFiles, WhoHasHungUpIsNotAnswered) {
    hang_up(stage.connect_bulk(stage.peer(3)));
    meddler.hold(io::Lane::read);
    ask(conn, daemon::range_name(given.end(1), given.end(1)));
    hang_up(conn);
    meddler.release();
    run_for(milliseconds(100));
    EXPECT_FALSE(stage.ended());
    EXPECT_EQ(replies.size(), 0u);
}

// A source can ask on the connection that n1 has dialed, too.
TEST_F(GivingFiles, AStateIsKeptNoLongerThanTheConnectionThatAskedForIt) {
    stage.storage.flip_bit(path(given_archive(0)), 100, 1);
    lie = [&](Reply&) { ask(picked.rbegin()->first, node().snapshot()->state.name); };
    verify();
    ASSERT_TRUE(until([&] { return node().repaired().files == 1; }));
    feed_snapshot(3);
    EXPECT_EQ(leftovers(), std::vector<std::string>{});
}

// Nobody would have them, and the alarm would stay.
TEST(SnapshotFiles, ThoseThatNoSnapshotNeedsAreNotRepaired) {
    PlayedSources rig;
    rig.start();
    rig.put(given_archive(4), "rotten");
    for (const bool has_snapshot : {false, true}) {
        if (has_snapshot) rig.feed_snapshot(1);
        const io::ConnId conn = rig.stage.connect_bulk(rig.stage.peer(3));
        for (size_t place : {3, 4}) rig.ask(conn, given_archive(place));
        rig.run_for(milliseconds(100));
        EXPECT_EQ(rig.replies.size(), has_snapshot ? 4u : 2u);
        EXPECT_EQ(rig.dials, 0);
        EXPECT_FALSE(rig.has_alarm("damaged"));
    }
}

/// The first archive of n1 is damaged, and it is about to find out.
void rot_first_archive(PlayedSources& rig, uint64_t archives) {
    rig.start();
    rig.feed_snapshot(archives);
    rig.stage.storage.flip_bit(rig.path(given_archive(0)), 100, 1);
    rig.ask(rig.stage.connect_bulk(rig.stage.peer(3)), given_archive(0));
}
bool archive_repaired(PlayedSources& rig) { return rig.node().repaired().files != 0; }

TEST(SnapshotFiles, TheNextMemberIsAskedWhenOneLetsARepairDown) {
    using Reply = PlayedSources::Reply;
    const std::vector<PlayedSources::Lie> lies{
        [](Reply& reply) { reply.times = 0; }, [](Reply& reply) { reply.times = 0, reply.hangs_up = true; },
        [](Reply& reply) { reply.set(std::string(reply.bytes.size(), 'x')); },
        [](Reply& reply) { reply.part.offset == 0 ? void(++reply.part.tag) : reply.refuse(); }};
    for (const PlayedSources::Lie& lie : lies) {
        PlayedSources rig;
        rig.lie = [&](Reply& reply) { reply.from == 2 ? lie(reply) : void(); };
        rot_first_archive(rig, 2);
        ASSERT_TRUE(rig.until([&] { return archive_repaired(rig); }));
        EXPECT_EQ(rig.dials, 2);
        rig.expect_snapshot(2);
        EXPECT_EQ(rig.leftovers(), std::vector<std::string>{});
    }
}

TEST(SnapshotFiles, AMemberThatIsAwayIsNotAsked) {
    PlayedSources rig;
    rot_first_archive(rig, 2);
    rig.stage.hang_up(rig.stage.peer(2));
    ASSERT_TRUE(rig.until([&] { return archive_repaired(rig); }));
    EXPECT_EQ(rig.picked.begin()->second, 3u);
}

TEST(SnapshotFiles, AMemberThatCantBeDialedHoldsUpNoRepair) {
    PlayedSources rig;
    rig.unreachable = 2;
    rot_first_archive(rig, 2);
    rig.run_for(milliseconds(200));
    EXPECT_TRUE(archive_repaired(rig));
}

TEST(SnapshotFiles, ARepairOutlivesItsConnection) {
    at_each_job([](PlayedSources& rig) { rot_first_archive(rig, 2); }, archive_repaired,
                [](PlayedSources& rig) {
                    rig.run_for(milliseconds(30));
                    rig.in_one_turn([&] { rig.hang_up_all(); });
                    rig.run_for(seconds(1));
                    EXPECT_EQ(rig.node().repaired().files, 1u);
                    EXPECT_EQ(rig.dials, 1);
                    rig.expect_snapshot(2);
                });
}

// A trim is how room is made: the file must not come back, under any name.
TEST(SnapshotFiles, ATrimMayFreeTheFileThatIsBeingRepaired) {
    const auto rot_two = [](PlayedSources& rig) {
        rot_first_archive(rig, 6);
        rig.stage.storage.flip_bit(rig.path(given_archive(1)), 100, 1);
        rig.ask(rig.stage.connect_bulk(rig.stage.peer(3)), given_archive(1));
    };
    at_each_job(rot_two, archive_repaired, [](PlayedSources& rig) {
        rig.feed(rig.given.end(6) + 1);
        ASSERT_TRUE(rig.until([&] { return rig.node().snapshot()->archives.size() == 4; }));
        rig.meddler.release();
        rig.expect_snapshot(6);
        EXPECT_EQ(rig.leftovers(), std::vector<std::string>{});
        EXPECT_FALSE(rig.has_alarm("damaged"));
        EXPECT_LE(rig.dials, 1);
    });
}

// A backup announces the size of each file, and the next manifest was made before the repair.
TEST(SnapshotFiles, ARepairDuringTheNextSnapshotKeepsItsSize) {
    PlayedSources rig;
    SimStorage elsewhere;
    SimFiles files(elsewhere);
    files.make_dir("/other");
    snapshot::ArchiveWriter writer("/other", rig.given.points.begin()->second, 19);
    for (Index at = rig.given.end(0) + 1; at <= rig.given.end(1); at = at + 1)
        ASSERT_TRUE(writer.add(files, as_bytes(rig.given.entries.at(at))));
    const uint64_t size = writer.finish(files)->file_bytes;
    ASSERT_NE(size, rig.theirs.files.at(given_archive(0)).size());
    rig.theirs.files[given_archive(0)] = as_text(elsewhere.visible_bytes("/other/" + given_archive(0)));

    rig.start();
    rig.feed_snapshot(1);
    rig.meddler.hold(io::Lane::compact);
    rig.feed(rig.given.end(2));
    for (; !rig.has(given_archive(1)); rig.run_for(milliseconds(30))) rig.meddler.let_through();
    rig.stage.storage.flip_bit(rig.path(given_archive(0)), 100, 1);
    rig.verify();
    ASSERT_TRUE(rig.until([&] { return archive_repaired(rig); }));

    pb::Request save;  // its files would be removed under its hands
    save.mutable_begin_save();
    EXPECT_EQ(rig.stage.asked(save).error().what(), "a newer snapshot is being put in force");
    rig.meddler.release();
    rig.expect_snapshot(2);
    EXPECT_EQ(rig.node().snapshot()->archives.front().file_bytes, size);
}

// The new file may be packed differently, so its parts wouldn't fit those that the client has.
TEST(SnapshotFiles, ARepairEndsABackup) {
    PlayedSources rig;
    rig.start();
    rig.feed_snapshot(2);
    pb::Request request;
    request.mutable_begin_save();
    const uint64_t id = rig.stage.asked(request).save_begun().id();
    pb::ReadSave& part = *request.mutable_read_save();
    part.set_id(id), part.set_file(3), part.set_bytes_max(50);  // of the first archive
    ASSERT_TRUE(rig.stage.asked(request).has_save_part());
    rig.stage.storage.flip_bit(rig.path(given_archive(0)), 100, 1);
    rig.verify();
    ASSERT_TRUE(rig.until([&] { return archive_repaired(rig); }));
    part.set_offset(50);
    EXPECT_EQ(rig.stage.asked(request).error().what(), "an archive was repaired meanwhile");
    EXPECT_EQ(static_cast<Errc>(rig.stage.asked(request).error().code()), Errc::not_found);
}

TEST(SnapshotFiles, OneThatATrimIsRemovingIsNotMissed) {
    PlayedSources rig;
    rig.start();
    rig.feed_snapshot(6);
    rig.meddler.hold(io::Lane::compact);
    rig.feed(rig.given.end(6) + 1);
    ASSERT_TRUE(rig.until([&] { return rig.meddler.holds_a_job(); }));
    rig.stage.storage.remove(rig.path(given_archive(0)));  // as that job does, before n1 hears of its end
    rig.ask(rig.stage.connect_bulk(rig.stage.peer(3)), given_archive(0));
    rig.run_for(milliseconds(100));
    EXPECT_EQ(rig.replies.size(), 1u);
    EXPECT_EQ(rig.dials, 0);
}

TEST(SnapshotFiles, ATrimThatTheDiskRefusesIsTriedOnceASecond) {
    PlayedSources rig;
    rig.start();
    rig.feed_snapshot(6);
    int tries = 0;
    rig.stage.storage.fault = [&](uint64_t, const DiskCall& call) {
        return Verdict{call.makes && call.path.find("manifest-") != call.path.npos && ++tries <= 3 ? ENOSPC
                                                                                                   : 0};
    };
    rig.feed(rig.given.end(6) + 1);
    rig.run_for(milliseconds(2500));
    EXPECT_EQ(tries, 3);
    EXPECT_TRUE(rig.has_alarm("snapshot"));
    rig.expect_snapshot(6);
    rig.run_for(seconds(1));
    EXPECT_EQ(rig.node().snapshot()->archives.size(), 4u);
    EXPECT_FALSE(rig.has_alarm("snapshot"));
    EXPECT_EQ(rig.leftovers(), std::vector<std::string>{});
}

// A backup of it would lack archives that its state counts on.
TEST(SnapshotFiles, ATrimShowsInTheRevisionWhateverThatWas) {
    PlayedSources rig;
    rig.start();
    rig.theirs.manifest.revision = snapshot::SnapshotManifest::kRevisionsATry - 1;
    rig.offers = true;
    rig.expect_snapshot(6);
    rig.feed(rig.given.end(6) + 1);
    ASSERT_TRUE(rig.until([&] { return rig.node().snapshot()->archives.size() == 4; }));
    EXPECT_TRUE(rig.node().snapshot()->released(false));
}

TEST(SnapshotFiles, ALogThatCantBeReadIsArchivedLater) {
    PlayedSources rig;
    rig.stage.options.settings.log.buffer_bytes = 4096;
    rig.start();
    rig.meddler.hold(io::Lane::state);
    rig.feed(rig.given.end(4));
    rig.stage.storage.fault = [](uint64_t, const DiskCall& call) {
        return Verdict{call.op == DiskOp::open && call.path.ends_with(".wal") ? EMFILE : 0};
    };
    rig.meddler.release();
    ASSERT_TRUE(rig.until([&] { return rig.has_alarm("snapshot"); }));
    rig.stage.storage.fault = nullptr;
    rig.expect_snapshot(4);
    EXPECT_FALSE(rig.has_alarm("snapshot"));
}

// It has closed its connections, and would wait for this one.
TEST(SnapshotFiles, AMemberThatStopsBeginsNoRepair) {
    PlayedSources rig;
    rig.lie = [](PlayedSources::Reply& reply) { reply.refuse(); };
    rig.start();
    rig.feed_snapshot(1);
    rig.feed(rig.given.end(1) + 4);
    const auto place = wal::group_places(rig.stage.storage, "/data/wal/").at(GivenLog::kArchiveEntries + 1);
    rig.stage.storage.flip_bit(place.path, place.offset + 60, 3);
    rig.stage.storage.flip_bit(rig.path(given_archive(0)), 100, 1);
    rig.start();
    rig.verify();
    ASSERT_TRUE(rig.until([&] { return rig.has_alarm("damaged snapshot/") && rig.node().holed(); }));
    rig.run_for(milliseconds(50));
    const int before = rig.dials;
    rig.in_one_turn([&] { rig.stage.run_for(seconds(1)), rig.stage.stop(); });
    EXPECT_TRUE(rig.until([&] { return rig.node().stopped(); }));
    EXPECT_EQ(rig.dials, before);
}

}  // namespace
}  // namespace raftd::sim
