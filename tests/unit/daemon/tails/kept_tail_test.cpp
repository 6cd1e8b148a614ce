// Tests tails over cleaned files at the frame level. The result of a read must depend only on the
// replicated state, whichever files contain the records, and a reader must never pass a lost record without an error.
#include "tests/unit/daemon/tails/kept_tail_fixture.h"

namespace raftd::sim {
namespace {

TEST_F(KeptTails, TopicIsTheSameBeforeAndAfterItsArchivesAreReplaced) {
    add_rounds(5, 4000);
    harness.run_for(milliseconds(10));
    const uint64_t middle_ms = now_ms();
    add_rounds(5, 4000), take_snapshot();
    for (int i = 0; i < 2; ++i) add_rounds(10, 4000), take_snapshot();
    trim(120);
    for (const bool is_replaced : {false, true}) {
        SCOPED_TRACE(is_replaced);
        if (is_replaced) wait_for_files();
        EXPECT_EQ(harness.node().snapshot()->kept.empty(), !is_replaced);
        EXPECT_EQ(read(a, {Start::lsn, 1}), through(1, 90));
        EXPECT_EQ(read(a, {Start::lsn, 41}), through(41, 90));
        EXPECT_EQ(read(b, {}), through(1, 30));
        EXPECT_EQ(read(a, {Start::time_ms, middle_ms}), through(16, 90));
        EXPECT_EQ(read(debug, {}), through(25, 30));
        EXPECT_EQ(read(debug, {Start::lsn, 24}), trimmed(25));
        EXPECT_EQ(read_audit({Start::time_ms, middle_ms}).positions, audit(26, 150));
    }
}

// The trims fall inside and between batches, in kept files, in an archive and in memory.
TEST_F(KeptTails, TopicStartsAfterEveryTrimOfIt) {
    fill();
    trim(110);
    wait_for_files();
    for (const uint64_t before : {2, 4, 35, 61, 80, 95, 97}) {
        SCOPED_TRACE(before);
        trim_topic(a, before);
        if (before == 35) wait_for_files();
        EXPECT_EQ(read(a, {}), through(before, 96));
        EXPECT_EQ(read(a, {Start::last_n, 1000}), through(before, 96));
        EXPECT_EQ(read(a, {Start::time_ms, 1}), through(before, 96));
        EXPECT_EQ(read(a, {Start::lsn, 1}), trimmed(before));
    }
    trim_topic(debug, 3);
    EXPECT_EQ(read(debug, {Start::lsn, 2}), trimmed(23)) << "the trim of the log has removed more";
}

TEST_F(KeptTails, SlowReadersSurviveRewritesAndNoticeTrims) {
    fill();
    const uint32_t of_a = open_tail(a, {.credit = 1}), of_b = open_tail(b, {.credit = 1});
    const uint32_t of_both = open_pattern("audit/*", {.credit = 1});
    harness.run_for(milliseconds(100));
    trim(110);
    wait_for_files();
    for (const uint32_t stream : {of_a, of_b, of_both}) grant(stream, 1);
    EXPECT_EQ(collect_lsns(of_both), (TailResult{audit(1, 5), {}, 0}));
    trim_topic(a, 50);
    wait_for_files();
    for (const uint32_t stream : {of_a, of_b, of_both}) grant(stream, kAmpleCredit);
    EXPECT_EQ(collect(of_a), trimmed(50, range(1, 6)));
    EXPECT_EQ(collect(of_b), through(1, 32));
    const TailResult both = collect_lsns(of_both);
    EXPECT_EQ(both, trimmed(both.value, audit(1, 5)));
    EXPECT_EQ(read_audit({Start::lsn, 6}, both.value), ended(audit(6, 160, 82)));
}

// The files may lack records that the snapshot's state considers live. Its floors would let a reader skip a hole.
TEST_F(KeptTails, MemberWhoseFilesAreAheadOfItsStateReportsLag) {
    fill();
    snapshot::SnapshotManifest manifest = *harness.node().snapshot();
    ++manifest.revision;
    manifest.cleaning.readable_at = last();
    SimFiles files(harness.storage);
    ASSERT_TRUE(snapshot::publish(files, "/data/snapshot", manifest));
    harness.start();
    ASSERT_LT(harness.node().state().applied(), manifest.cleaning.readable_at);
    const uint32_t topic = open_tail(a, {}), pattern = open_pattern("audit/*", {Start::lsn, 1});
    EXPECT_EQ(collect(topic, milliseconds(10)), (TailResult{{}, Code::lagging, 0}));
    EXPECT_EQ(collect_lsns(pattern, milliseconds(10)), (TailResult{{}, Code::lagging, 0}));
}

// The read would otherwise succeed with only the one key that it had received before the keys were updated.
TEST_F(KeptTails, EndOfATableMovesWhenCompactionPassesIt) {
    const TopicId table = create_table();
    write_keys(table);
    const uint32_t whole = open_tail(table, {.credit = 1}), bounded = open_tail(table, {.to = 10, .credit = 1});
    const uint32_t pattern = open_pattern("table*", {.credit = 1});
    ASSERT_EQ(collect(whole).positions, Positions{1});
    write_keys(table);
    wait_for_files();
    for (const uint32_t stream : {whole, bounded, pattern}) grant(stream, kAmpleCredit);
    Positions expected = range(11, 20);
    expected.insert(expected.begin(), 1);
    EXPECT_EQ(collect(whole), (TailResult{expected, Code::end, 20}));
    EXPECT_EQ(collect_lsns(pattern), (TailResult{expected, Code::end, 20}));
    EXPECT_EQ(collect(bounded), (TailResult{{1}, Code::end, 20}));
}

TEST_F(KeptTails, EndOfATableInASetMovesWhenCompactionPassesIt) {
    const TopicId table = create_table();
    add(a), write_keys(table), add(a);
    const uint32_t set = open_set({a, table}, 1);
    ASSERT_EQ(collect_from_set(set, table), TailResult{});
    write_keys(table), add(a);
    wait_for_files();
    grant(set, kAmpleCredit);
    EXPECT_EQ(collect_from_set(set, table), (TailResult{range(11, 20), Code::end, 0}));
    EXPECT_EQ(collect_from_set(set, a), (TailResult{{1, 2}, Code::end, 0})) << "the other topic keeps its end";
}

// The key would otherwise stay forever.
TEST_F(KeptTails, TableLosesItsLastTombstone) {
    const TopicId table = create_swept_table();
    EXPECT_EQ(read(table, {Start::lsn, 9}), (TailResult{{9}, Code::end, 11}));
}

TEST_F(KeptTailsAtFirstLevel, GroupBeforeAFinalGapHasNoLag) {
    const TopicId table = create_swept_table();
    const auto find_lag = [&](uint64_t position) {
        EXPECT_FALSE(
            rpc(fmt::format("change_cursor {{ name: 'kafka/g' lsn: {} topic: {} }}", position, table)).has_error());
        for (int i = 0; i < 2; ++i) rpc("cursors { of_groups: true }"), harness.run_for(seconds(2));
        return rpc("cursors { of_groups: true }").retained().cursors().at(0).lag_records();
    };
    EXPECT_EQ(find_lag(9), 3u);
    EXPECT_EQ(find_lag(10), 0u);
    write(table, {.key = "new"}, "value");
    EXPECT_EQ(find_lag(10), 3u);
}

TEST_F(KeptTailsAtFirstLevel, TableEndsAfterItsLastPositionsWithoutARecord) {
    add(a);
    const TopicId table = create_swept_table();
    add(a);
    const uint32_t set = open_set({a, table});
    EXPECT_EQ(collect_from_set(set, table), (TailResult{range(1, 9), Code::end, 12}));
    EXPECT_EQ(collect_from_set(set, a), (TailResult{{1, 2}, Code::end, 0}));
    EXPECT_EQ(read(table, {}), (TailResult{range(1, 9), Code::end, 11}));
    EXPECT_EQ(read(table, {Start::lsn, 10}), (TailResult{{}, Code::end, 11}));
}

TEST_F(KeptTails, TableThatCompactionHasNotReachedReportsEveryLoss) {
    const TopicId table = create_table();
    add(table, 2), add(a, 50), add(table);
    ASSERT_TRUE(rpc("change_rule { op: REMOVE pattern: 'table' }").has_retained());
    trim(10);
    for (const bool is_cleaned : {false, true}) {
        SCOPED_TRACE(is_cleaned);
        if (is_cleaned) wait_for_files();
        EXPECT_EQ(read(table, {Start::lsn, 2}), trimmed(3));
        EXPECT_EQ(read(table, {}), through(3, 3));
        EXPECT_TRUE(is_cursor_trimmed(table, 2));
        EXPECT_FALSE(is_cursor_trimmed(table, 3));
    }
    EXPECT_EQ(collect_from_set(open_set({table}), table).code, Code::trimmed);
}

// Positions equal LSNs up to 30. Compaction removes 11 to 20, and then the trim moves the floor into that gap.
TEST_F(KeptTails, ReaderOfATablePassesOnlyTheLivePartOfAGap) {
    const TopicId table = create_table();
    add(table, 10), write_keys(table), write_keys(table), add(a, 5), add(table);
    wait_for_files();
    ASSERT_TRUE(rpc("change_rule { op: REMOVE pattern: 'table' }").has_retained());
    trim(15);
    for (const bool is_cleaned : {false, true}) {
        SCOPED_TRACE(is_cleaned);
        if (is_cleaned) wait_for_files();
        EXPECT_EQ(read(table, {}), through(21, 31));
        for (const uint64_t position : {1, 10, 14, 15, 20}) {
            const bool is_dead = position < 15;
            EXPECT_EQ(read(table, {Start::lsn, position}), is_dead ? trimmed(21) : through(21, 31)) << position;
            EXPECT_EQ(is_cursor_trimmed(table, position), is_dead) << position;
        }
    }
    trim_topic(table, 13);
    EXPECT_EQ(read(table, {Start::lsn, 13}), trimmed(21));
    trim_topic(table, 18);
    EXPECT_EQ(read(table, {Start::lsn, 18}), through(21, 31));
    EXPECT_EQ(read(table, {Start::lsn, 17}), trimmed(18));
}

TEST_F(KeptTails, ReaderOfATableIsTrimmedExactlyIfItsPositionHasExpired) {
    const TopicId table = create_expired_table();
    for (const bool is_cleaned : {false, true}) {
        SCOPED_TRACE(is_cleaned);
        if (is_cleaned) wait_for_files();
        for (const uint64_t position : {2, 10, 11, 15, 16, 25}) expect_loss_in_table(table, position, position <= 10);
    }
}

// Only the first record that is present proves that the later positions are live.
TEST_F(KeptTailsAtFirstLevel, ReaderOfATableIsTrimmedIfItsPositionMayHaveExpired) {
    const TopicId table = create_expired_table();
    for (const bool is_cleaned : {false, true}) {
        SCOPED_TRACE(is_cleaned);
        if (is_cleaned) wait_for_files();
        for (const uint64_t position : {2, 10, 16, 21, 30}) expect_loss_in_table(table, position, position <= 10);
        EXPECT_EQ(read(table, {Start::lsn, 15}), trimmed(16));
    }

    trim_topic(table, 9);
    expect_loss_in_table(table, 9, true);
    trim_topic(table, 25);
    EXPECT_EQ(read(table, {Start::lsn, 25}), through(31, 40));
    EXPECT_EQ(read(table, {Start::lsn, 24}), trimmed(25));
}

// Both floors fall between two records of their topic: that of `a` by age, and that of `debug` by a trim of the log.
TEST_F(KeptTails, PatternThatHasMissedNothingIsNotTrimmed) {
    add(a), add(debug), add(b, 10);
    harness.run_for(seconds(100));
    add(a), add(debug);  // the LSNs 13 and 14
    expire("audit/a"), trim(10);
    wait_for_files();

    const auto read_from = [&](std::string_view pattern, uint64_t lsn) {
        return collect_lsns(open_pattern(pattern, {Start::lsn, lsn}));
    };
    EXPECT_EQ(read_from("audit/a*", 1), trimmed(2));
    EXPECT_EQ(read_from("audit/a*", 2), (TailResult{{13}, Code::end, 14}));
    EXPECT_EQ(read_from("debug*", 2), trimmed(14)) << "the stamp follows the floor of the earlier expiry";
    EXPECT_EQ(read_from("debug*", 3), (TailResult{{14}, Code::end, 14}));

    for (const uint64_t lsn : {1, 2}) {
        rpc(fmt::format("change_cursor {{ name: 'p' lsn: {} pattern: 'audit/a*' }}", lsn));
        rpc("cursors {}"), harness.run_for(seconds(2));
        EXPECT_EQ(rpc("cursors {}").retained().cursors().at(0).is_trimmed(), lsn == 1);
    }
}

// Until cleaning removes the dead records, a reader fails only if it finds one. Without marks, the state cannot tell
// that the last one has the LSN 12.
TEST_F(KeptTailsAtFirstLevel, PatternCursorAgreesWithItsReaderBeforeCleaning) {
    add(b);
    for (int i = 0; i < 10; ++i) add(debug, 1, 40'000);
    add(a), add(debug, 10);
    harness.run_for(seconds(100));
    add(a);

    const auto expect_loss = [&](uint64_t lsn, uint64_t accepted_loss, bool is_lost) {
        SCOPED_TRACE(fmt::format("LSN {}, accepted loss {}", lsn, accepted_loss));
        EXPECT_EQ(read_audit({Start::lsn, lsn}, accepted_loss).code, is_lost ? Code::trimmed : Code::end);
        rpc(fmt::format("change_cursor {{ name: 'p' lsn: {} pattern: 'audit/*' accepted_loss: {} }}", lsn,
                        accepted_loss));
        for (int i = 0; i < 2; ++i) rpc("cursors {}"), harness.run_for(seconds(2));
        EXPECT_EQ(rpc("cursors {}").retained().cursors().at(0).is_trimmed(), is_lost);
    };
    expect_loss(1, 0, false);
    expire("audit/a");
    for (const uint64_t lsn : {1, 13, 12, 22}) expect_loss(lsn, 0, lsn <= 12);
    expect_loss(1, 23, false);
    EXPECT_EQ(harness.node().state().gapless_lsn(), Lsn{1});
}

TEST_F(KeptTails, StatusNamesAPatternCursorBehindAnAgeLimit) {
    add(a, 2);
    rpc("change_cursor { name: 'p' lsn: 1 pattern: 'audit/*' }");
    harness.run_for(seconds(100));
    expire("audit/a");
    EXPECT_EQ(rpc("status { with_metrics: true }").status().trimmed_cursor_count(), 1u);
    EXPECT_EQ(harness.node().state().gapless_lsn(), Lsn{1});

    // The records of a deleted topic stop no reader.
    ASSERT_FALSE(rpc(fmt::format("delete_topics {{ topics {{ id: {} }} }}", a)).has_error());
    rpc("change_cursor { op: REMOVE name: 'p' }");
    rpc("change_cursor { name: 'p' lsn: 1 pattern: 'audit/*' }");
    EXPECT_EQ(rpc("status { with_metrics: true }").status().trimmed_cursor_count(), 0u);
}

// The record at the cursor is the only proof that its position is live, until compaction removes that record.
TEST_F(KeptTailsAtFirstLevel, CursorOfATableAgreesWithItsReaderAfterCompaction) {
    const TopicId table = create_table();
    write(table, {.key = "old"}, "value"), add(a, 20);
    harness.run_for(seconds(100));
    for (int i = 0; i < 2; ++i) write(table, {.key = "new"}, "value"), add(a, 20);
    expire("table", "tombstone_ms: 86400000");
    EXPECT_EQ(read(table, {Start::lsn, 2}), through(2, 3));
    EXPECT_FALSE(is_cursor_trimmed(table, 2));

    wait_for_files();
    EXPECT_EQ(read(table, {Start::lsn, 2}), trimmed(3));
    EXPECT_TRUE(is_cursor_trimmed(table, 2));
}

// An installed snapshot can be behind the plan. A reader could get a value here, and then miss its tombstone elsewhere.
TEST_F(KeptTailsAtFirstLevel, MemberThatHasNotFinishedTheSweptRoundReportsLag) {
    const TopicId table = create_swept_table();
    const uint64_t swept_round = harness.node().state().cleaning().plan()->swept_round;
    ASSERT_NE(swept_round, 0u);
    snapshot::SnapshotManifest manifest = *harness.node().snapshot();
    ++manifest.revision;
    manifest.cleaning.finished = swept_round - 1;
    SimFiles files(harness.storage);
    ASSERT_TRUE(snapshot::publish(files, "/data/snapshot", manifest));
    harness.storage.fault_hook = [](uint64_t, const DiskCall& call) {  // keeps the member from finishing the round
        return DiskFault{call.creates && call.path.starts_with("/data/snapshot/") ? ENOSPC : 0};
    };
    harness.start();
    ASSERT_EQ(harness.node().state().cleaning().plan()->swept_round, swept_round);
    ASSERT_LT(harness.node().snapshot()->cleaning.finished, swept_round);
    const TailResult lagging{{}, Code::lagging, 0};
    EXPECT_EQ(collect(open_tail(table, {}), milliseconds(10)), lagging);
    EXPECT_EQ(collect_lsns(open_pattern("table*", {}), milliseconds(10)), lagging);
    EXPECT_EQ(read_log({Start::first, 0, 11, proto::kTailSparse}), lagging);
    EXPECT_EQ(collect(open_tail(a, {}), milliseconds(10)), through(1, 0)) << "the topic is not compacted";
    harness.storage.fault_hook = {};
    ASSERT_TRUE(harness.run_until([&] { return harness.node().snapshot()->cleaning.finished >= swept_round; }));
    EXPECT_EQ(read(table, {}), (TailResult{range(1, 9), Code::end, 11}));
}

TEST_F(KeptTails, EntireLogHasTwoPhases) {
    add(kNoTopic, 2), add(debug, 2), add(a, 3), add(kNoTopic), add(debug);  // the LSNs 1 to 9
    take_snapshot();
    add(kNoTopic);
    trim(2), trim_topic(a, 2), rpc(deletion_of(debug));
    wait_for_files();
    ASSERT_EQ(harness.node().state().gapless_lsn(), Lsn{10});
    for (const TopicRead& read :
         {TopicRead{}, {Start::lsn, 9}, {Start::last_n, 2}, {Start::time_ms, 1}, {Start::index, 1}})
        EXPECT_EQ(read_log(read), (TailResult{{}, Code::has_gaps, 10}));
    EXPECT_EQ(read_log({Start::lsn, 1}), trimmed(2));
    EXPECT_EQ(read_log({Start::lsn, 10}).code, Code::end);
    const auto read_sparse = [&](Start start, uint64_t value, uint64_t to = 9) {
        return read_log({start, value, to, proto::kTailSparse});
    };
    const TailResult live{{2, 6, 7, 8}, Code::end, 10};
    EXPECT_EQ(read_sparse(Start::first, 0), live);
    EXPECT_EQ(read_sparse(Start::time_ms, 1), live);
    EXPECT_EQ(read_sparse(Start::last_n, 4).positions, range(7, 8));
    EXPECT_EQ(read_sparse(Start::lsn, 3, 4), (TailResult{{}, Code::end, 10}));
    EXPECT_EQ(read_sparse(Start::lsn, 1), trimmed(2));
    EXPECT_EQ(read_sparse(Start::first, 0, 0).code, Code::bad_request);
    EXPECT_EQ(read_sparse(Start::first, 0, 11).code, Code::lagging);
}

// The floors are above the trim point, so the scan must not start at the first live record.
TEST_F(KeptTails, PatternNoticesALossBeforeItsFirstLiveRecord) {
    add_rounds(2);
    trim_topic(a, 4);
    const TailResult result = collect_lsns(open_pattern("audit/a*", {Start::lsn, 1}));
    EXPECT_EQ(result, trimmed(result.value));
}

TEST_F(KeptTails, CursorsAreTrimmedOnlyBelowTheFloor) {
    fill();
    for (const TopicId topic : {a, b, debug}) rpc(fmt::format("change_cursor {{ name: 'c' lsn: 5 topic: {} }}", topic));
    rpc("change_cursor { name: 'p' lsn: 5 pattern: 'audit/*' }");
    trim(110);
    wait_for_files();
    const auto describe = [&] {
        rpc("cursors {}");
        harness.run_for(seconds(2));
        std::string text;
        const pb::Response response = rpc("cursors {}");
        for (const pb::CursorInfo& cursor : response.retained().cursors())
            text +=
                cursor.topic_name() + (cursor.is_trimmed() ? "=trimmed" : "") + (cursor.has_lag_ms() ? "=old " : " ");
        return text;
    };
    EXPECT_EQ(describe(), "audit/* audit/a=old audit/b=old debug=trimmed ");
    trim_topic(a, 6);
    EXPECT_EQ(describe(), "audit/*=trimmed audit/a=trimmed audit/b=old debug=trimmed ");
    rpc(fmt::format("change_cursor {{ op: ADVANCE name: 'p' lsn: 5 pattern: 'audit/*' accepted_loss: {} }}",
                    read_audit({Start::lsn, 5}).value));
    EXPECT_EQ(describe(), "audit/* audit/a=trimmed audit/b=old debug=trimmed ");
}

TEST_F(KeptTails, PatternResolvesEveryStart) {
    EXPECT_EQ(read_audit({}), (TailResult{{}, Code::end, 0}));
    fill();
    trim(110);
    wait_for_files();
    EXPECT_EQ(read_audit({}), ended(audit(1, 160)));
    EXPECT_EQ(last_frame.flags, proto::kTailCaughtUp);
    for (const uint64_t lsn : {1, 2, 4, 77, 100, 101, 124, 152, 160})
        EXPECT_EQ(read_audit({Start::lsn, lsn}), ended(audit(lsn, 160))) << lsn;
    EXPECT_EQ(read_audit({Start::lsn, 7, 19}), ended(audit(7, 19)));
    EXPECT_EQ(read_audit({Start::lsn, 161}), (TailResult{{}, Code::beyond_end, 160}));
    EXPECT_EQ(read_audit({Start::end}), ended({}));
    EXPECT_EQ(read_audit({Start::time_ms, now_ms() + 60'000}), ended({}));
    EXPECT_EQ(last_frame.next, Lsn{});
    EXPECT_EQ(collect_lsns(open_pattern("none/*", {Start::lsn, 1})), ended({}));
    for (const Start start : {Start::last_n, Start::index}) EXPECT_EQ(read_audit({start, 1}).code, Code::bad_request);
    for (const char* invalid : {"", "audit/a", "a*b*", "a b*"})
        EXPECT_EQ(collect_lsns(open_pattern(invalid, {})).code, Code::bad_request) << invalid;
}

// Among this many topics, a tail that starts within the last ten records scans them without computing its extent.
TEST_F(KeptTails, PatternStartsNearTheEndAmongManyTopics) {
    create_640_idle_topics();
    fill();
    for (const uint64_t lsn : {150, 151, 152, 159, 160})
        EXPECT_EQ(read_audit({Start::lsn, lsn}), ended(audit(lsn, 160))) << lsn;
    EXPECT_EQ(collect_lsns(open_pattern("idle/*", {Start::lsn, 155})), ended({}));
    trim_topic(a, 97);
    EXPECT_EQ(read_audit({Start::lsn, 155}), trimmed(159, {155}));
}

// The patterns need two turns to visit their topics. The last tail must not wait for them.
TEST_F(KeptTails, PatternsDoNotDelayOtherTails) {
    create_640_idle_topics();
    add(a);
    harness.run_for(milliseconds(100));
    uint32_t last_pattern = 0;
    for (int i = 0; i < 150; ++i) {
        last_pattern = new_stream();
        post_frame(harness.client(), pattern_frame(last_pattern, "idle/*", {}, 0));
    }
    const uint32_t topic = open_tail(a, {});
    EXPECT_EQ(collect(topic), through(1, 1));
    const auto first_frame_of = [&](uint32_t stream) {
        return std::ranges::find_if(harness.unhandled, [&](const auto& sent) { return sent.header.stream == stream; });
    };
    EXPECT_TRUE(first_frame_of(topic) < first_frame_of(last_pattern));
}

TEST_F(KeptTails, PatternIsStrictUnlessTheLossIsAccepted) {
    fill();
    trim_topic(a, 8);  // LSN 12
    const TailResult exact = read_audit({Start::lsn, 10});
    EXPECT_EQ(exact, trimmed(exact.value, {10}));
    EXPECT_EQ(read_audit({Start::lsn, 12}), ended(audit(12, 160))) << "the log still shows which records are dead";
    EXPECT_EQ(read_audit({}), ended(audit(1, 160, 12)));
    EXPECT_EQ(last_frame.accepted_loss, Lsn{exact.value});
    EXPECT_NE(last_frame.flags & proto::kTailClipped, 0u);
    trim(110);
    wait_for_files();
    EXPECT_EQ(read_audit({Start::lsn, 1}), trimmed(exact.value));
    EXPECT_EQ(read_audit({Start::lsn, 1}, exact.value), ended(audit(1, 160, 12)));
    EXPECT_EQ(collect_lsns(open_pattern("*", {Start::lsn, 109}, exact.value)), trimmed(110));
    EXPECT_EQ(collect_lsns(open_pattern("*", {Start::lsn, 110})), ended(range(110, 160)));
    rpc(deletion_of(a)), rpc(deletion_of(debug));
    EXPECT_EQ(collect_lsns(open_pattern("*", {Start::lsn, 1})), ended(audit(1, 160, 161)));
}

// Before the gapless point, only the state tells what was lost.
TEST_F(KeptTails, PatternAndItsCursorReportALaterLossOfOlderRecords) {
    fill();
    trim_topic(b, 5);  // LSN 25
    trim(110);
    wait_for_files();
    const auto find_loss = [&](uint64_t lsn, uint64_t accepted_loss) {
        const TailResult result = read_audit({Start::lsn, lsn}, accepted_loss);
        const bool is_lost = result.code == Code::trimmed;
        rpc(fmt::format("change_cursor {{ name: 'p' lsn: {} pattern: 'audit/*' accepted_loss: {} }}", lsn,
                        accepted_loss));
        harness.run_for(seconds(2));
        EXPECT_EQ(rpc("cursors {}").retained().cursors().at(0).is_trimmed(), is_lost) << lsn << " " << accepted_loss;
        return is_lost ? result.value : 0;
    };
    const uint64_t first = find_loss(1, 0);
    EXPECT_EQ(first, 21u);
    EXPECT_EQ(find_loss(1, first), 0u);

    trim_topic(a, 3);
    const uint64_t second = find_loss(1, first);
    EXPECT_GT(second, first);
    EXPECT_EQ(find_loss(3, first), 0u) << "the reader has passed the later loss, and has accepted the earlier one";
    EXPECT_EQ(find_loss(1, second), 0u);
}

TEST_F(KeptTails, PatternFollowsNewTopicsAndReportsProgress) {
    const uint32_t stream = open_pattern("new/*", {Start::lsn, 1, 0, proto::kTailFollow});
    add_rounds(10);
    EXPECT_EQ(collect_lsns(stream), TailResult{});
    EXPECT_EQ(last_frame.next, Lsn{51});
    const uint64_t frames = frame_count;
    EXPECT_LT(frames, 10u);
    rpc("change_cursor { name: 'p' lsn: 51 pattern: 'new/*' }");
    trim(51);
    EXPECT_EQ(collect_lsns(stream), TailResult{});
    EXPECT_EQ(frame_count, frames) << "commands are not progress";
    add(create("new/1"), 2), add(kNoTopic), add(create("new/2"));
    EXPECT_EQ(collect_lsns(stream), (TailResult{{51, 52, 54}, {}, 0}));
}

// The writer's latency must not depend on the number of tails that its records do not concern.
TEST_F(KeptTails, AppendsDoNotVisitWaitingTails) {
    constexpr uint64_t kEach = 20;
    const TopicRead at_end{Start::end, 0, 0, proto::kTailFollow};
    std::vector<uint32_t> of_topic, of_pattern;
    for (uint64_t i = 0; i < kEach; ++i) {
        of_topic.push_back(open_tail(b, at_end));
        // The first pattern's literal is a prefix of `audit/a`, but the pattern does not cover that name.
        of_pattern.push_back(open_pattern(i % 2 == 0 ? "audit@*" : "audit/b*", at_end));
        follow_log(Start::lsn, 1000 + i), follow_log(Start::index, 1000 + i);
        follow_log(Start::time_ms, now_ms() + 3'600'000);
    }
    let_tails_park();
    const uint64_t visits = dump_value("tail_visits"), frames = dump_value("tail_frames");
    const Instant start = harness.kernel.now();
    for (int i = 0; i < 100; ++i) add(a), add(kNoTopic);
    harness.run_for(milliseconds(110));
    const auto reports_max = static_cast<uint64_t>((harness.kernel.now() - start).ns / milliseconds(100).ns);
    EXPECT_LE(dump_value("tail_visits") - visits, kEach * reports_max);
    EXPECT_EQ(dump_value("tail_visits") - visits, dump_value("tail_frames") - frames) << "only reports need visits";
    EXPECT_EQ(collect_lsns(of_pattern[0], {}), TailResult{});
    EXPECT_EQ(last_frame.next, Lsn{201});
    EXPECT_EQ(status().tails(), 5 * kEach);

    add(b);
    harness.run_for(milliseconds(30));
    for (uint64_t i = 0; i < kEach; ++i) {
        EXPECT_EQ(collect(of_topic[i], {}).positions, Positions{1});
        EXPECT_EQ(collect_lsns(of_pattern[i], {}).positions, i % 2 == 0 ? Positions{} : Positions{201});
    }
    let_tails_park();
    disconnect(harness.client());
    harness.reconnect_client(Principal{harness.genesis.cluster_id, {}, Permissions::all(), "writer"});
    const uint64_t visits_at_close = dump_value("tail_visits");
    add(b);
    harness.run_for(milliseconds(110));
    EXPECT_EQ(dump_value("tail_visits"), visits_at_close);
}

// Each event must reach the tail at once, and not with the next report of progress.
TEST_F(KeptTails, WaitingTailsWakeAtTheirStartOrEnd) {
    const uint64_t later_ms = now_ms() + 1000;
    const uint32_t at_lsn = follow_log(Start::lsn, 4), at_time = follow_log(Start::time_ms, later_ms);
    const uint32_t until_lsn = follow_log(Start::time_ms, later_ms, 2);
    const uint32_t at_index = follow_log(Start::index, raw(last()) + 3);
    const uint32_t bounded = open_pattern("new/*", {Start::lsn, 1, 3, proto::kTailFollow});
    const uint32_t deleted = open_tail(b, {Start::end, 0, 0, proto::kTailFollow});
    const auto expect_woken = [&](const std::set<uint32_t>& expected, const std::function<void()>& event) {
        let_tails_park();
        harness.unhandled.clear();
        event();
        harness.run_for(milliseconds(15));
        std::set<uint32_t> woken;
        for (const NodeHarness::SentFrame& sent : harness.unhandled)
            if (sent.header.stream != bounded || sent.type() == proto::FrameType::tail_end)
                woken.insert(sent.header.stream);
        EXPECT_EQ(woken, expected);
    };
    const auto append_one = [&] { add(a); };
    expect_woken({}, append_one);
    expect_woken({until_lsn, at_index}, append_one);
    expect_woken({at_index, at_lsn, bounded}, append_one);
    EXPECT_EQ(collect_lsns(bounded, {}).code, Code::end);
    expect_woken({at_index, at_lsn, deleted}, [&] { rpc(deletion_of(b)); });
    harness.run_for(seconds(1));
    expect_woken({at_index, at_lsn, at_time}, append_one);
}

TEST_F(KeptTails, WaitingTailsIgnoreTrimsOfOtherRecords) {
    const TopicId quiet = create("quiet");
    const uint32_t of_topic = open_tail(quiet, {Start::lsn, 1, 0, proto::kTailFollow});
    const uint32_t of_pattern = open_pattern("q*", {Start::lsn, 1, 0, proto::kTailFollow});
    let_tails_park();
    fill();
    trim(161);
    wait_for_files();
    harness.run_for(seconds(1));
    const uint64_t reads = dump_value("log_reads");
    add(quiet);
    EXPECT_EQ(collect(of_topic), (TailResult{{1}, {}, 0}));
    EXPECT_EQ(collect_lsns(of_pattern), (TailResult{{161}, {}, 0}));
    EXPECT_EQ(dump_value("log_reads"), reads);
}

// All tails miss the first frame at the same time.
TEST_F(KeptTails, ConcurrentTailsReadEachFrameOnce) {
    fill();
    for (const bool is_kept : {false, true}) {
        SCOPED_TRACE(is_kept);
        if (is_kept) trim(151), wait_for_files();
        harness.run_for(seconds(1));
        const snapshot::SnapshotManifest& snapshot = *harness.node().snapshot();
        const uint64_t reads = dump_value("log_reads");
        uint64_t frame_reads = 0;  // of the first frame of any file
        harness.storage.fault_hook = [&](uint64_t, const DiskCall& call) {
            frame_reads += call.op == DiskOp::read && call.offset == 0 && call.path.ends_with(".zst");
            return DiskFault{};
        };
        std::vector<uint32_t> streams;
        for (int i = 0; i < 10; ++i) streams.push_back(open_pattern("audit/*", {}));
        const uint32_t of_a = open_tail(a, {});
        for (const uint32_t stream : streams) EXPECT_EQ(collect_lsns(stream), ended(audit(1, 160)));
        EXPECT_EQ(collect(of_a), through(1, 96));
        harness.storage.fault_hook = {};
        EXPECT_GT(dump_value("log_reads") - reads, 20u);
        EXPECT_GE(frame_reads, 1u);
        EXPECT_LE(frame_reads, snapshot.file_count());
    }
}

// Each queued read has a buffer and delays the reads of other clients.
TEST_F(KeptTails, ClosedTailsDoNotAccumulateReads) {
    fill();
    const auto open_each_kind = [&] {
        return std::array{open_tail(a, {}), open_pattern("audit/*", {}), follow_log(Start::lsn, 2),
                          follow_log(Start::first, 0)};
    };
    const uint64_t before = dump_value("log_reads");
    hang_disk(true);
    for (int round = 0; round < 20; ++round)
        for (const uint32_t stream : open_each_kind())
            send_fixed(proto::FrameType::tail_close, stream, proto::TailClose{sizeof(proto::TailClose), 0});
    const auto streams = open_each_kind();
    EXPECT_LE(dump_value("log_reads") - before, 2 * streams.size());
    hang_disk(false);
    EXPECT_EQ(collect(streams[0], seconds(2)), through(1, 96));
    EXPECT_EQ(collect_lsns(streams[1]), ended(audit(1, 160)));
    for (const uint32_t stream : streams)
        EXPECT_TRUE(std::ranges::any_of(harness.unhandled, [&](auto& sent) {
            return sent.header.stream == stream && sent.type() == proto::FrameType::tail_data;
        }));
}

// Any reader may list the rules. With many topics, several lists in one turn would delay the leader's heartbeats.
TEST_F(KeptTails, RulesAreListedOncePerTurn) {
    std::vector<uint32_t> streams;
    for (int i = 0; i < 12; ++i) streams.push_back(post("retention { with_rules: true }"));
    const uint64_t turns = dump_value("turns");
    EXPECT_EQ(wait_for_response(streams.back()).retained().rules_size(), 1);
    EXPECT_GE(dump_value("turns") - turns, streams.size());
}

TEST_F(KeptTails, CursorBelongsToOnePattern) {
    const auto change = [&](const std::string& fields) { return rpc("change_cursor { lsn: 1 " + fields + " }"); };
    ASSERT_TRUE(change("name: 'log'").has_retained());
    ASSERT_TRUE(change("name: 'p' pattern: 'audit/*'").has_retained());
    for (const std::string op : {"op: SET ", "op: ADVANCE "}) {
        EXPECT_TRUE(is_error(change(op + "name: 'p'"), Errc::conflict, "belongs to the pattern audit/*"));
        EXPECT_TRUE(is_error(change(op + "name: 'p' pattern: 'a*'"), Errc::conflict, "belongs to the pattern"));
        EXPECT_TRUE(is_error(change(op + "name: 'log' pattern: 'a*'"), Errc::conflict, "belongs to the entire log"));
    }
    for (const char* fields : {"pattern: 'a'", "pattern: '*a*'", "pattern: 'a*' hold: true", "pattern: 'a*' topic: 1"})
        EXPECT_TRUE(is_error(change(std::string("name: 'new' ") + fields), Errc::bad_input, "pattern")) << fields;
    EXPECT_TRUE(change("op: REMOVE name: 'p'").has_retained());
}

}  // namespace
}  // namespace raftd::sim
