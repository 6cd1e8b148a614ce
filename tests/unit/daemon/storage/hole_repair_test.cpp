// Tests the repair of a hole in the log when peers send bad data or do not respond, memory is corrupt, or the
// hole is truncated during the repair. The member must accept only correct entries, and exit only if they are
// certainly lost.
#include "daemon/storage/range_search.h"
#include "tests/support/group_locations.h"
#include "tests/unit/daemon/fake_sources.h"

namespace raftd::sim {
namespace {

using HoleReply = FakeSources::Reply;

TEST(EntryRanges, ParsesOnlyValidRangeNames) {
    const auto range = daemon::parse_range_name(daemon::range_name(Index{7}, Index{UINT64_MAX}));
    ASSERT_TRUE(range);
    EXPECT_EQ(range->first, Index{7});
    EXPECT_EQ(range->last, Index{UINT64_MAX});
    for (const std::string suffix :
         {"", "x-2", "1", "1+2", "1-", "1-x", "1-2x", "0-2", "3-2", "1-18446744073709551616"})
        EXPECT_FALSE(daemon::parse_range_name("entries-" + suffix)) << suffix;
}

Slice range_slice(const std::string& bytes) { return Slice::copy_of(as_bytes(bytes)); }

// Accepted entries are written to the log.
TEST(EntryRanges, AcceptsOnlyMatchingEntries) {
    const ReferenceLog& reference = reference_log();
    const Index first = reference.end(1), last = first + 2;
    const std::string valid = reference.bytes(first, last);
    std::string corrupt = valid;
    corrupt[kEntryHeaderBytes + 10] ^= 1;
    daemon::EntryRange range(reference.points.at(first - 1), reference.points.at(last));
    for (const std::string& invalid : {reference.bytes(first, last + 1), reference.bytes(first + 1, last), corrupt,
                                       valid.substr(0, valid.size() - 1)}) {
        EXPECT_FALSE(range.append(range_slice(invalid)));
        EXPECT_EQ(range.at, reference.points.at(first - 1));
        EXPECT_TRUE(range.slices.empty() && range.runs.empty());
    }
    EXPECT_TRUE(range.append(range_slice(valid)));
    EXPECT_TRUE(range.is_complete());
}

// Like any other entry, it is validated by the chain checksum at the end of the hole.
TEST(EntryRanges, SkipsUndecodableConfiguration) {
    const LogPoint from = reference_log().points.begin()->second;
    ScriptedLog log(from);
    const ByteView body = as_bytes(std::string_view("nonsense"));
    EntryHeader draft = make_batch_header(0, body);
    draft.kind = EntryKind::membership;
    log.buffer.append(draft, body, Term{1}, LogTime{1});
    daemon::EntryRange range(from, log.buffer.end());
    EXPECT_TRUE(range.append(Slice::copy_of(log.bytes(log.last(), log.last()))));
    EXPECT_TRUE(range.configs.empty());
}

// Otherwise the number of requests per round would multiply with each member.
TEST(EntryRanges, SearchQueriesEachSourceOncePerPosition) {
    const ReferenceLog& reference = reference_log();
    const daemon::EntryRange empty(reference.points.at(reference.end(1)), reference.points.at(reference.end(2)));
    daemon::EntryRange partial = empty;
    ASSERT_TRUE(partial.append(range_slice(reference.entries.at(reference.end(1) + 1))));
    daemon::RangeSearch search(empty);
    int requests = 0;
    for (; const auto next = search.next_source({NodeId{2}, NodeId{3}}); ++requests)
        search.record_partial(*next, partial);
    EXPECT_EQ(requests, 3);
    EXPECT_EQ(search.furthest(), partial.at);
}

void corrupt_entries(FakeSources& sources, Index first, Index last) {
    for (const wal::GroupLocation& group : wal::group_locations(sources.harness.storage, "/data/wal/"))
        if (group.last >= first && group.first <= last)
            sources.harness.storage.flip_bit(group.path, group.offset + 60, 3);
}

/// Starts n1 with seven uncommitted entries, of which the third and fourth are corrupt.
void start_with_hole(FakeSources& sources) {
    sources.start();
    sources.feed(sources.reference.end(0) + 7, false);
    corrupt_entries(sources, sources.reference.end(0) + 3, sources.reference.end(0) + 4);
    sources.start();
    ASSERT_TRUE(sources.node().has_holes());
}

/// Expects that the hole disappears and does not return after a restart.
void expect_no_hole(FakeSources& sources) {
    ASSERT_TRUE(sources.run_until([&] { return !sources.node().has_holes(); }));
    sources.run_for(milliseconds(200));
    ASSERT_FALSE(sources.harness.exit_status()) << sources.harness.exit_status()->message;
    EXPECT_FALSE(sources.has_alarm("repair_blocked"));
    const LogPoint end = sources.node().log_end();
    sources.start();
    EXPECT_FALSE(sources.node().has_holes());
    EXPECT_EQ(sources.node().log_end(), end);
}

// Otherwise `raftctl status` would count a member that acknowledges nothing toward the quorum.
TEST(HoleRepair, StatusReportsABlockedLog) {
    FakeSources sources;
    sources.edit_reply = [](HoleReply& reply) { reply.times = 0; };
    start_with_hole(sources);
    pb::Request request;
    request.mutable_status();
    EXPECT_TRUE(sources.harness.rpc(request).status().is_log_blocked());
}

// One member lacks the entries. The other may still have them, so n1 must not exit.
TEST(HoleRepair, InvalidReplyDoesNotProveLoss) {
    const std::vector<FakeSources::ReplyEditor> edits{
        [](HoleReply& reply) { reply.type = proto::FrameType::response; },
        [](HoleReply& reply) { reply.chunk.size = 8; },
        [](HoleReply& reply) { ++reply.chunk.request_id; },
        [](HoleReply& reply) { reply.set(""); },
        [](HoleReply& reply) { ++reply.chunk.checksum; },
        [](HoleReply& reply) { reply.times = 0; },
        [](HoleReply& reply) { reply.times = 0, reply.disconnects = true; }};
    for (size_t i = 0; i < edits.size(); ++i) {
        SCOPED_TRACE(i);
        FakeSources sources;
        sources.edit_reply = [&](HoleReply& reply) {
            if (reply.from == 2 + i % 2)
                edits[i](reply);
            else
                reply.refuse();
        };
        start_with_hole(sources);
        ASSERT_TRUE(sources.run_until([&] { return sources.dial_count > 14; }));
        EXPECT_TRUE(sources.node().has_holes());
        sources.edit_reply = nullptr;
        expect_no_hole(sources);
    }
}

std::string wait_for_hole_exit(FakeSources& sources) {
    if (!sources.run_until([&] { return sources.harness.exit_status().has_value(); })) return "the member did not exit";
    EXPECT_EQ(sources.harness.exit_status()->code, ExitCode::damaged) << sources.harness.exit_status()->message;
    return sources.harness.exit_status()->message;
}

TEST(HoleRepair, ReportsOnlyUnavailableEntriesAsLost) {
    FakeSources sources;
    const Index third = sources.reference.end(0) + 3;
    sources.edit_reply = [&](HoleReply& reply) {
        if (reply.name != daemon::range_name(third, third + 1)) reply.refuse();
    };
    start_with_hole(sources);
    const std::string reason = wait_for_hole_exit(sources), lost = std::to_string(raw(third) + 1);
    EXPECT_TRUE(reason.starts_with("entries " + lost + " to " + lost)) << reason;
    EXPECT_NE(reason.find("up to index " + std::to_string(raw(third)) + " are available"), reason.npos) << reason;
}

/// Makes the other members refuse all entries, and gives them the fourth snapshot without its first three archives.
void clean_sources(FakeSources& sources) {
    sources.source_snapshot = sources.reference.snapshots.at(4);
    snapshot::SnapshotManifest& manifest = sources.source_snapshot.manifest;
    manifest.archives.erase(manifest.archives.begin(), manifest.archives.end() - 1);
    manifest.cleaning = {.finished = 1, .started = 1};
    sources.edit_reply = [](HoleReply& reply) {
        if (daemon::parse_range_name(reply.name)) reply.refuse();
    };
}

// The leader offers no snapshot, and the commit index of n1 cannot pass the hole.
TEST(HoleRepair, InstallsSnapshotOfMemberThatHasCleanedTheEntries) {
    FakeSources sources;
    clean_sources(sources);
    start_with_hole(sources);
    sources.expect_snapshot(4);
    EXPECT_EQ(sources.node().snapshot()->cleaning, sources.source_snapshot.manifest.cleaning);
    expect_no_hole(sources);
    EXPECT_EQ(sources.leftovers(), std::vector<std::string>{});
}

TEST(HoleRepair, DoesNotExitWhileASnapshotMayReplaceTheEntries) {
    FakeSources sources;
    clean_sources(sources);
    bool is_interrupted = true;
    sources.edit_reply = [&](HoleReply& reply) {
        if (daemon::parse_range_name(reply.name)) return reply.refuse();
        if (is_interrupted && snapshot::is_archive_name(reply.name)) reply.times = 0, reply.disconnects = true;
    };
    start_with_hole(sources);
    sources.run_for(seconds(40));
    ASSERT_FALSE(sources.harness.exit_status()) << sources.harness.exit_status()->message;
    EXPECT_TRUE(sources.node().has_holes());
    is_interrupted = false;
    sources.expect_snapshot(4);
}

TEST(HoleRepair, ExitsIfTheOnlySnapshotsBelongToAnotherCluster) {
    FakeSources sources;
    clean_sources(sources);
    ++sources.source_snapshot.manifest.genesis_hash;
    start_with_hole(sources);
    const std::string reason = wait_for_hole_exit(sources);
    EXPECT_NE(reason.find("no other member has a copy"), reason.npos) << reason;
}

/// Appends three entries on the only member, n1, and returns the index of the first.
Index append_as_sole_member(FakeSources& sources) {
    EXPECT_TRUE(sources.harness.wait_for_leadership());
    const Index first = sources.node().core().last() + 1;
    for (int i = 0; i < 3; ++i) sources.harness.append_and_wait(AppendDraft::of({"x"}));
    return first;
}
void corrupt_as_sole_member(FakeSources& sources) {
    const Index first = append_as_sole_member(sources);
    corrupt_entries(sources, first, first);
}

TEST(HoleRepair, SoleMemberExitsImmediately) {
    FakeSources sources(1);
    sources.sends_heartbeats = false;
    sources.start();
    corrupt_as_sole_member(sources);
    sources.start();
    sources.run_for(milliseconds(100));
    ASSERT_TRUE(sources.harness.exit_status());
    EXPECT_NE(wait_for_hole_exit(sources).find("hint: run raftctl member replace n1"), std::string::npos);
}

// The peer may have the entries and may reconnect.
TEST(HoleRepair, SoleMemberWaitsOneRoundForDisconnectedPeer) {
    FakeSources sources(1);
    sources.sends_heartbeats = false;
    sources.start();
    const Index first = append_as_sole_member(sources);
    sources.start();
    ASSERT_TRUE(sources.harness.wait_for_leadership());
    sources.harness.disconnect(sources.harness.add_peer(2));
    sources.harness.connect(sources.harness.peer(2), "n2:7001");
    sources.run_for(milliseconds(100));
    corrupt_entries(sources, first, first);
    sources.edit_reply = [&](HoleReply& reply) {
        sources.harness.disconnect(sources.harness.peer(2));
        reply.times = 0, reply.disconnects = true;
    };
    sources.verify();
    ASSERT_TRUE(sources.run_until([&] { return sources.dial_count == 1; })) << wait_for_hole_exit(sources);
    sources.run_for(milliseconds(100));
    EXPECT_FALSE(sources.harness.exit_status());
    EXPECT_NE(wait_for_hole_exit(sources).find("are missing from this member"), std::string::npos);
}

// The hole may contain the configuration that added them.
TEST(HoleRepair, WaitsForPreviouslyKnownPeers) {
    for (const bool peer_connects : {false, true}) {
        FakeSources sources(2);
        sources.sends_heartbeats = false;
        sources.harness.peer(2).grants_votes = true;
        sources.start();
        ASSERT_TRUE(sources.harness.wait_for_leadership());
        ASSERT_FALSE(sources.harness.rpc(sources.harness.change_members_request({1}, {})).has_error());
        corrupt_as_sole_member(sources);
        sources.harness.peer(2).genesis = 0;  // prevents the handshake
        sources.edit_reply = [](HoleReply& reply) { reply.refuse(); };
        sources.start();
        sources.run_for(seconds(1));
        ASSERT_FALSE(sources.harness.exit_status());
        sources.harness.peer(2).genesis.reset();
        if (peer_connects) sources.harness.connect(sources.harness.peer(2), "n2:7001");
        const std::string reason = wait_for_hole_exit(sources);
        EXPECT_NE(
            reason.find(peer_connects ? "2: the source does not have the entries" : "hint: start the other members"),
            reason.npos)
            << reason;
    }
}

// The log may be discarded only where no reader and no restart needs it. Discarding less than the entire hole
// would leave the member waiting forever.
TEST(HoleRepair, ExitsIfSnapshotCannotReplaceLostEntries) {
    const ReferenceLog& reference = reference_log();
    // The lost entry is after the snapshot, in a missing archive, or trimmed but in a segment with newer
    // entries.
    for (const Index lost : {reference.end(6) + 1, reference.end(4), reference.end(1)}) {
        SCOPED_TRACE(raw(lost));
        FakeSources sources;
        sources.start();
        sources.feed_snapshot(6);
        sources.feed(reference.end(6) + 4);
        sources.run_for(milliseconds(100));
        sources.edit_reply = [](HoleReply& reply) { reply.refuse(); };
        corrupt_entries(sources, lost, lost);
        sources.harness.storage.remove(sources.path(reference.snapshots.at(4).manifest.archives.back().name()));
        sources.start();
        const LogPoint& last = reference.points.at(reference.end(6) + 4);
        sources.harness.send_append_as(sources.harness.peer(2), {sources.term, last.id(), last.index, last.index, 0}, 0,
                                       {});
        sources.verify();
        EXPECT_NE(wait_for_hole_exit(sources).find("are missing from this member"), std::string::npos);
    }
}

// The log buffer is the first repair source, and only the entries' own checksums protect it.
TEST(HoleRepair, DoesNotUseCorruptMemory) {
    FakeSources sources;
    sources.sends_heartbeats = false;
    sources.harness.peer(3).grants_votes = true;
    std::vector<Slice> sent;
    sources.harness.peer(2).intercept = [&](NodeHarness::FakePeer&, const NodeHarness::SentFrame& frame,
                                            const daemon::PeerMessage& message) {
        if (message.entry_bytes.size() > 20'000) sent.push_back(frame.parts.back());
        return false;
    };
    sources.harness.options.settings.log.buffer_bytes = 200'000;  // a chunk for each entry
    sources.start();
    ASSERT_TRUE(sources.harness.wait_for_leadership());
    const Index first = sources.node().core().last() + 1;
    for (int i = 0; i < 4; ++i) {
        sources.harness.append_and_wait(AppendDraft::of({std::string(20'000, 'x')}));
        sources.run_for(milliseconds(30));
    }
    ASSERT_EQ(sent.size(), 4u);
    std::map<std::string, std::string> valid;
    for (uint64_t i : {0, 1}) valid[daemon::range_name(first + i, first + 1)] = as_text(sent[i].view());
    sources.edit_reply = [&](HoleReply& reply) {
        EXPECT_TRUE(valid.contains(reply.name)) << reply.name;
        reply.set(valid[reply.name]);
    };
    sent[0].data()[1000] ^= std::byte{1};
    corrupt_entries(sources, first, first + 1);
    sources.harness.peer(3).grants_votes = false;
    sources.verify();
    ASSERT_TRUE(sources.run_until([&] { return sources.node().repair_counts().holes == 1; }));
    EXPECT_EQ(sources.dial_count, 1);
    expect_no_hole(sources);
}

/// Creates a hole that a verification discovers, so that the test sees every job of the repair.
void discover_hole_by_verify(FakeSources& sources, bool in_memory) {
    sources.start();
    sources.feed(sources.reference.end(0) + 7, false);
    if (!in_memory) sources.start();
    sources.run_for(milliseconds(200));
    corrupt_entries(sources, sources.reference.end(0) + 3, sources.reference.end(0) + 4);
    sources.verify();
}
bool is_hole_repaired(FakeSources& sources) { return sources.node().repair_counts().holes != 0; }

// The fetched entries must not be confused with the entries that have replaced them.
TEST(HoleRepair, ToleratesTruncationAtAnyStep) {
    for (const bool in_memory : {false, true})
        for (const uint64_t keep : {2, 3}) {
            SCOPED_TRACE(std::to_string(keep) + (in_memory ? " entries kept, in memory" : " entries kept"));
            const Index kept = reference_log().end(0) + keep;
            for_each_held_job(
                [&](FakeSources& sources) { discover_hole_by_verify(sources, in_memory); }, is_hole_repaired,
                [&](FakeSources& sources) {
                    sources.in_one_turn([&] { sources.replace_after(kept); });
                    sources.run_for(milliseconds(100));
                    ASSERT_TRUE(sources.run_until([&] { return !sources.node().has_holes(); }));
                    // A truncation inside a known hole is rejected, so the leader must retry.
                    if (sources.node().core().last() != kept + 1) sources.replace_after(kept);
                    sources.run_for(milliseconds(100));
                    EXPECT_EQ(sources.node().core().last(), kept + 1);
                    EXPECT_EQ(sources.node().core().term_at(kept + 1), sources.node().log_end().term);
                    EXPECT_EQ(sources.node().core().term_at(kept), sources.reference.points.at(kept).term);
                    sources.verify();
                    sources.run_for(seconds(2));
                    expect_no_hole(sources);
                });
        }
}

TEST(HoleRepair, ToleratesSnapshotInstallAtAnyStep) {
    for_each_held_job([](FakeSources& sources) { discover_hole_by_verify(sources, false); }, is_hole_repaired,
                      [](FakeSources& sources) {
                          sources.source_snapshot = sources.reference.snapshots.at(2);
                          sources.offers_snapshot = true;
                          sources.run_for(milliseconds(300));
                          sources.interceptor.release();
                          sources.expect_snapshot(2);
                          sources.feed(sources.reference.end(2) + 1);
                          expect_no_hole(sources);
                      });
}

// Otherwise n1 would keep waiting for the silent source, whose late reply would match no hole.
TEST(HoleRepair, CancelsFetchWhenHoleIsTruncated) {
    FakeSources sources;
    sources.edit_reply = [](HoleReply& reply) { reply.times = 0; };
    start_with_hole(sources);
    sources.run_for(milliseconds(100));
    ASSERT_EQ(sources.accepted.size(), 1u);
    sources.replace_after(sources.reference.end(0) + 1);
    sources.run_for(milliseconds(200));
    EXPECT_TRUE(sources.harness.closed.contains(sources.accepted.begin()->first));
    sources.edit_reply = nullptr;
    corrupt_entries(sources, sources.reference.end(0) + 1, sources.reference.end(0) + 1);
    sources.verify();
    EXPECT_TRUE(sources.run_until([&] { return is_hole_repaired(sources); }));
}

// The disk fills up after the entries were requested.
TEST(HoleRepair, ClearsDiskSpaceAlarmWhenHoleIsTruncated) {
    FakeSources sources;
    sources.edit_reply = [&](HoleReply&) { sources.harness.storage.set_free_bytes(600u << 10); };
    start_with_hole(sources);
    ASSERT_TRUE(sources.run_until([&] { return sources.has_alarm("repair_blocked"); }));
    sources.replace_after(sources.reference.end(0) + 1);
    expect_no_hole(sources);
}

TEST(HoleRepair, RepairsLaterCorruptionAsSeparateHole) {
    FakeSources sources;
    sources.start();
    const Index third = sources.reference.end(0) + 3, seventh = third + 4;
    sources.feed(seventh, false);
    sources.replace_after(seventh - 1);  // starts a new segment
    sources.run_for(milliseconds(500));
    sources.harness.storage.set_free_bytes(400u << 10);  // too little for a repair
    const io::ConnId conn = sources.harness.connect_bulk(sources.harness.peer(3));
    for (const Index index : {third, seventh}) {
        corrupt_entries(sources, index, index);
        sources.request_file(conn, daemon::range_name(index, index));
        sources.run_for(seconds(2));
    }
    sources.harness.storage.set_capacity(UINT64_MAX);
    EXPECT_TRUE(sources.run_until([&] { return sources.node().repair_counts().holes >= 2; }));
    expect_no_hole(sources);
}

// A reader that finds more corruption during the repair does not report it a second time.
TEST(HoleRepair, RepairsCorruptionFoundDuringRepair) {
    for (const uint64_t offset : {1, 6})
        for_each_held_job([](FakeSources& sources) { discover_hole_by_verify(sources, false); }, is_hole_repaired,
                          [offset](FakeSources& sources) {
                              if (!sources.node().has_holes()) return;
                              const Index index = sources.reference.end(0) + offset;
                              corrupt_entries(sources, index, index);
                              sources.run_for(seconds(1));
                              sources.request_file(sources.harness.connect_bulk(sources.harness.peer(3)),
                                                   daemon::range_name(index, index));
                              sources.interceptor.release();
                              sources.run_for(seconds(5));
                              expect_no_hole(sources);
                          });
}

}  // namespace
}  // namespace raftd::sim
