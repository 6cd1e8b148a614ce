// A member with a hole in its log, while the others lie or are silent, its memory is wrong, or the hole is
// cut off under its hands. It takes only the right entries, and ends only when they are surely lost.
#include "daemon/files/range_search.h"
#include "tests/support/group_places.h"
#include "tests/support/played_sources.h"

namespace raftd::sim {
namespace {

using HoleReply = PlayedSources::Reply;

TEST(EntryRanges, NameTwoIndexesInOrder) {
    const auto asked = daemon::parse_range_name(daemon::range_name(Index{7}, Index{UINT64_MAX}));
    ASSERT_TRUE(asked);
    EXPECT_EQ(asked->first, Index{7});
    EXPECT_EQ(asked->last, Index{UINT64_MAX});
    for (const std::string rest :
         {"", "x-2", "1", "1+2", "1-", "1-x", "1-2x", "0-2", "3-2", "1-18446744073709551616"})
        EXPECT_FALSE(daemon::parse_range_name("entries-" + rest)) << rest;
}

Slice range_slice(const std::string& bytes) { return Slice::copy_of(as_bytes(bytes)); }

// What it takes is written into the log.
TEST(EntryRanges, TakeOnlyWhatFits) {
    const GivenLog& given = given_log();
    const Index first = given.end(1), last = first + 2;
    const std::string right = given.bytes(first, last);
    std::string rotten = right;
    rotten[kEntryHeaderBytes + 10] ^= 1;
    daemon::EntryRange range(given.points.at(first - 1), given.points.at(last));
    for (const std::string& wrong : {given.bytes(first, last + 1), given.bytes(first + 1, last), rotten,
                                     right.substr(0, right.size() - 1)}) {
        EXPECT_FALSE(range.take(range_slice(wrong)));
        EXPECT_EQ(range.at, given.points.at(first - 1));
        EXPECT_TRUE(range.pieces.empty() && range.runs.empty());
    }
    EXPECT_TRUE(range.take(range_slice(right)));
    EXPECT_TRUE(range.whole());
}

// The chain at the hole's end judges it, as any other entry.
TEST(EntryRanges, PassOverAConfigurationThatCantBeRead) {
    const LogPoint from = given_log().points.begin()->second;
    OwnLog log(from);
    const ByteView body = as_bytes(std::string_view("nonsense"));
    EntryHeader draft = draft_batch(0, body);
    draft.kind = EntryKind::membership;
    log.buffer.append(draft, body, Term{1}, 1);
    daemon::EntryRange range(from, log.buffer.end());
    EXPECT_TRUE(range.take(Slice::copy_of(log.bytes(log.last(), log.last()))));
    EXPECT_TRUE(range.configs.empty());
}

// Otherwise the questions of a round would multiply with each member.
TEST(EntryRanges, NobodyIsAskedTwiceFromOnePlace) {
    const GivenLog& given = given_log();
    const daemon::EntryRange empty(given.points.at(given.end(1)), given.points.at(given.end(2)));
    daemon::EntryRange some = empty;
    ASSERT_TRUE(some.take(range_slice(given.entries.at(given.end(1) + 1))));
    daemon::RangeSearch search(empty);
    int asked = 0;
    for (; const auto next = search.next({NodeId{2}, NodeId{3}}); ++asked) search.gave(*next, some);
    EXPECT_EQ(asked, 3);
    EXPECT_EQ(search.furthest(), some.at);
}

void rot_entries(PlayedSources& rig, Index first, Index last) {
    for (const wal::GroupPlace& place : wal::group_places(rig.stage.storage, "/data/wal/"))
        if (place.last >= first && place.first <= last)
            rig.stage.storage.flip_bit(place.path, place.offset + 60, 3);
}

/// n1 has seven entries that aren't committed. It starts with a hole where the third and the fourth were.
void start_with_hole(PlayedSources& rig) {
    rig.start();
    rig.feed(rig.given.end(0) + 7, false);
    rot_entries(rig, rig.given.end(0) + 3, rig.given.end(0) + 4);
    rig.start();
    ASSERT_TRUE(rig.node().holed());
}

/// The hole goes, and a start finds none either.
void expect_no_hole(PlayedSources& rig) {
    ASSERT_TRUE(rig.until([&] { return !rig.node().holed(); }));
    rig.run_for(milliseconds(200));
    ASSERT_FALSE(rig.stage.ended()) << rig.stage.ended()->why;
    EXPECT_FALSE(rig.has_alarm("repair_waits"));
    const LogPoint end = rig.node().log_end();
    rig.start();
    EXPECT_FALSE(rig.node().holed());
    EXPECT_EQ(rig.node().log_end(), end);
}

// One member hasn't got them. The other one may, for all that n1 knows: to end now would be a mistake.
TEST(Holes, AnAnswerThatIsNoneProvesNoLoss) {
    const std::vector<PlayedSources::Lie> lies{
        [](HoleReply& reply) { reply.type = proto::FrameType::answer; },
        [](HoleReply& reply) { reply.part.size = 8; },
        [](HoleReply& reply) { ++reply.part.request; },
        [](HoleReply& reply) { reply.set(""); },
        [](HoleReply& reply) { ++reply.part.checksum; },
        [](HoleReply& reply) { reply.times = 0; },
        [](HoleReply& reply) { reply.times = 0, reply.hangs_up = true; }};
    for (size_t i = 0; i < lies.size(); ++i) {
        SCOPED_TRACE(i);
        PlayedSources rig;
        rig.lie = [&](HoleReply& reply) { reply.from == 2 + i % 2 ? lies[i](reply) : reply.refuse(); };
        start_with_hole(rig);
        ASSERT_TRUE(rig.until([&] { return rig.dials > 14; }));
        EXPECT_TRUE(rig.node().holed());
        rig.lie = nullptr;
        expect_no_hole(rig);
    }
}

std::string end_by_hole(PlayedSources& rig) {
    if (!rig.until([&] { return rig.stage.ended().has_value(); })) return "it goes on";
    EXPECT_EQ(rig.stage.ended()->code, ExitCode::damaged) << rig.stage.ended()->why;
    return rig.stage.ended()->why;
}

TEST(Holes, OnlyWhatNobodyHasIsCalledLost) {
    PlayedSources rig;
    const Index third = rig.given.end(0) + 3;
    rig.lie = [&](HoleReply& reply) {
        if (reply.name != daemon::range_name(third, third + 1)) reply.refuse();
    };
    start_with_hole(rig);
    const std::string why = end_by_hole(rig), lost = std::to_string(raw(third) + 1);
    EXPECT_TRUE(why.starts_with("entries " + lost + " to " + lost)) << why;
    EXPECT_NE(why.find("up to " + std::to_string(raw(third)) + " they have them"), why.npos) << why;
}

/// n1 is the only member, and appends three entries. The first of them.
Index append_alone(PlayedSources& rig) {
    EXPECT_TRUE(rig.stage.lead());
    const Index first = rig.node().core().last() + 1;
    for (int i = 0; i < 3; ++i) rig.stage.appended(Draft::of({"x"}));
    return first;
}
void rot_alone(PlayedSources& rig) {
    const Index first = append_alone(rig);
    rot_entries(rig, first, first);
}

TEST(Holes, WhoHasAlwaysBeenAloneEndsAtOnce) {
    PlayedSources rig(1);
    rig.leads = false;
    rig.start();
    rot_alone(rig);
    rig.start();
    rig.run_for(milliseconds(100));
    ASSERT_TRUE(rig.stage.ended());
    EXPECT_NE(end_by_hole(rig).find("hint: raftctl member replace n1"), std::string::npos);
}

// It may have the entries, and come back.
TEST(Holes, WhoIsAloneGivesAStrangerThatLeftOneMoreRound) {
    PlayedSources rig(1);
    rig.leads = false;
    rig.start();
    const Index first = append_alone(rig);
    rig.start();
    ASSERT_TRUE(rig.stage.lead());
    rig.stage.hang_up(rig.stage.add_peer(2));
    rig.stage.connect(rig.stage.peer(2), "n2:7001");
    rig.run_for(milliseconds(100));
    rot_entries(rig, first, first);
    rig.lie = [&](HoleReply& reply) {
        rig.stage.hang_up(rig.stage.peer(2));
        reply.times = 0, reply.hangs_up = true;
    };
    rig.verify();
    ASSERT_TRUE(rig.until([&] { return rig.dials == 1; })) << end_by_hole(rig);
    rig.run_for(milliseconds(100));
    EXPECT_FALSE(rig.stage.ended());
    EXPECT_NE(end_by_hole(rig).find("are lost here"), std::string::npos);
}

// The hole may hide the configuration that has added them.
TEST(Holes, WhoHasKnownOthersWaitsForThem) {
    for (const bool one_comes : {false, true}) {
        PlayedSources rig(2);
        rig.leads = false;
        rig.stage.peer(2).grants = true;
        rig.start();
        ASSERT_TRUE(rig.stage.lead());
        ASSERT_FALSE(rig.stage.asked(rig.stage.members_wanted({1}, {})).has_error());
        rot_alone(rig);
        rig.stage.peer(2).genesis = 0;  // so it doesn't link
        rig.lie = [](HoleReply& reply) { reply.refuse(); };
        rig.start();
        rig.run_for(seconds(1));
        ASSERT_FALSE(rig.stage.ended());
        rig.stage.peer(2).genesis.reset();
        if (one_comes) rig.stage.connect(rig.stage.peer(2), "n2:7001");
        const std::string why = end_by_hole(rig);
        EXPECT_NE(why.find(one_comes ? "2: it hasn't got them" : "hint: start the other members"), why.npos)
            << why;
    }
}

// The log may be dropped only where no reader and no restart needs it. To drop less than the hole would leave
// the member waiting for ever.
TEST(Holes, ASnapshotExcusesOnlyWhatCanBeDropped) {
    const GivenLog& given = given_log();
    // After the snapshot; in an archive that is lost too; trimmed, in a segment with newer entries.
    for (const Index lost : {given.end(6) + 1, given.end(4), given.end(1)}) {
        SCOPED_TRACE(raw(lost));
        PlayedSources rig;
        rig.start();
        rig.feed_snapshot(6);
        rig.feed(given.end(6) + 4);
        rig.run_for(milliseconds(100));
        rig.lie = [](HoleReply& reply) { reply.refuse(); };
        rot_entries(rig, lost, lost);
        rig.stage.storage.remove(rig.path(given.snapshots.at(4).manifest.archives.back().name()));
        rig.start();
        const LogPoint& last = given.points.at(given.end(6) + 4);
        rig.stage.send_append_as(rig.stage.peer(2), {rig.term, last.id(), last.index, last.index, 0}, 0, {});
        rig.verify();
        EXPECT_NE(end_by_hole(rig).find("are lost here"), std::string::npos);
    }
}

// The buffer is the first source, and no checksum guards it but the entries' own.
TEST(Holes, AreNotFilledFromMemoryThatIsWrong) {
    PlayedSources rig;
    rig.leads = false;
    rig.stage.peer(3).grants = true;
    std::vector<Slice> sent;
    rig.stage.peer(2).instead = [&](Stage::Peer&, const Stage::Sent& frame,
                                    const daemon::PeerMessage& message) {
        if (message.entry_bytes.size() > 20'000) sent.push_back(frame.parts.back());
        return false;
    };
    rig.stage.options.settings.log.buffer_bytes = 200'000;  // a chunk for each entry
    rig.start();
    ASSERT_TRUE(rig.stage.lead());
    const Index first = rig.node().core().last() + 1;
    for (int i = 0; i < 4; ++i) {
        rig.stage.appended(Draft::of({std::string(20'000, 'x')}));
        rig.run_for(milliseconds(30));
    }
    ASSERT_EQ(sent.size(), 4u);
    std::map<std::string, std::string> right;
    for (uint64_t i : {0, 1}) right[daemon::range_name(first + i, first + 1)] = as_text(sent[i].view());
    rig.lie = [&](HoleReply& reply) {
        EXPECT_TRUE(right.contains(reply.name)) << reply.name;
        reply.set(right[reply.name]);
    };
    sent[0].data()[1000] ^= std::byte{1};
    rot_entries(rig, first, first + 1);
    rig.stage.peer(3).grants = false;
    rig.verify();
    ASSERT_TRUE(rig.until([&] { return rig.node().repaired().holes == 1; }));
    EXPECT_EQ(rig.dials, 1);
    expect_no_hole(rig);
}

/// A reader finds the hole, so that the test sees all jobs from there on.
void find_hole_later(PlayedSources& rig, bool in_memory) {
    rig.start();
    rig.feed(rig.given.end(0) + 7, false);
    if (!in_memory) rig.start();
    rig.run_for(milliseconds(200));
    rot_entries(rig, rig.given.end(0) + 3, rig.given.end(0) + 4);
    rig.verify();
}
bool hole_repaired(PlayedSources& rig) { return rig.node().repaired().holes != 0; }

// The entries that come back must not be taken for those that stand there now.
TEST(Holes, MayBeCutOffAtAnyTime) {
    for (const bool in_memory : {false, true})
        for (const uint64_t keep : {2, 3}) {
            SCOPED_TRACE(std::to_string(keep) + (in_memory ? " stay, in memory" : " stay"));
            const Index kept = given_log().end(0) + keep;
            at_each_job([&](PlayedSources& rig) { find_hole_later(rig, in_memory); }, hole_repaired,
                        [&](PlayedSources& rig) {
                            rig.in_one_turn([&] { rig.replace_after(kept); });
                            rig.run_for(milliseconds(100));
                            ASSERT_TRUE(rig.until([&] { return !rig.node().holed(); }));
                            // Inside a hole that is known, the leader has to try again.
                            if (rig.node().core().last() != kept + 1) rig.replace_after(kept);
                            rig.run_for(milliseconds(100));
                            EXPECT_EQ(rig.node().core().last(), kept + 1);
                            EXPECT_EQ(rig.node().core().term_at(kept + 1), rig.node().log_end().term);
                            EXPECT_EQ(rig.node().core().term_at(kept), rig.given.points.at(kept).term);
                            rig.verify();
                            rig.run_for(seconds(2));
                            expect_no_hole(rig);
                        });
        }
}

TEST(Holes, MayBeReplacedByASnapshotAtAnyTime) {
    at_each_job([](PlayedSources& rig) { find_hole_later(rig, false); }, hole_repaired,
                [](PlayedSources& rig) {
                    rig.theirs = rig.given.snapshots.at(2);
                    rig.offers = true;
                    rig.run_for(milliseconds(300));
                    rig.meddler.release();
                    rig.expect_snapshot(2);
                    rig.feed(rig.given.end(2) + 1);
                    expect_no_hole(rig);
                });
}

// The one that is silent would be waited for, and what it sends at last would belong to no hole.
TEST(Holes, AFetchEndsWhenItsHoleIsCutOff) {
    PlayedSources rig;
    rig.lie = [](HoleReply& reply) { reply.times = 0; };
    start_with_hole(rig);
    rig.run_for(milliseconds(100));
    ASSERT_EQ(rig.picked.size(), 1u);
    rig.replace_after(rig.given.end(0) + 1);
    rig.run_for(milliseconds(200));
    EXPECT_TRUE(rig.stage.closed.contains(rig.picked.begin()->first));
    rig.lie = nullptr;
    rot_entries(rig, rig.given.end(0) + 1, rig.given.end(0) + 1);
    rig.verify();
    EXPECT_TRUE(rig.until([&] { return hole_repaired(rig); }));
}

// The room was there when the entries were asked for.
TEST(Holes, TheAlarmForRoomEndsWithTheHole) {
    PlayedSources rig;
    rig.lie = [&](HoleReply&) { rig.stage.storage.set_room(600u << 10); };
    start_with_hole(rig);
    ASSERT_TRUE(rig.until([&] { return rig.has_alarm("repair_waits"); }));
    rig.replace_after(rig.given.end(0) + 1);
    expect_no_hole(rig);
}

TEST(Holes, DamageBehindAHoleIsAnotherOne) {
    PlayedSources rig;
    rig.start();
    const Index third = rig.given.end(0) + 3, seventh = third + 4;
    rig.feed(seventh, false);
    rig.replace_after(seventh - 1);  // which begins a segment
    rig.run_for(milliseconds(500));
    rig.stage.storage.set_room(400u << 10);  // too little for a repair
    const io::ConnId conn = rig.stage.connect_bulk(rig.stage.peer(3));
    for (const Index index : {third, seventh}) {
        rot_entries(rig, index, index);
        rig.ask(conn, daemon::range_name(index, index));
        rig.run_for(seconds(2));
    }
    rig.stage.storage.set_capacity(UINT64_MAX);
    EXPECT_TRUE(rig.until([&] { return rig.node().repaired().holes >= 2; }));
    expect_no_hole(rig);
}

// A reader that meets more damage meanwhile won't come back to say so again.
TEST(Holes, DamageThatIsMetDuringARepairIsRepairedToo) {
    for (const uint64_t place : {1, 6})
        at_each_job([](PlayedSources& rig) { find_hole_later(rig, false); }, hole_repaired,
                    [place](PlayedSources& rig) {
                        if (!rig.node().holed()) return;
                        const Index index = rig.given.end(0) + place;
                        rot_entries(rig, index, index);
                        rig.run_for(seconds(1));
                        rig.ask(rig.stage.connect_bulk(rig.stage.peer(3)), daemon::range_name(index, index));
                        rig.meddler.release();
                        rig.run_for(seconds(5));
                        expect_no_hole(rig);
                    });
}

}  // namespace
}  // namespace raftd::sim
