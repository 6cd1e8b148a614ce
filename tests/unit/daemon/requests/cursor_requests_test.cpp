// Tests compare-and-set for cursors, and the consumer lag that the leader reports.
#include "base/format.h"
#include "tests/unit/daemon/request_fixture.h"

namespace raftd::sim {
namespace {

struct CursorRequestsTest : RequestFixture, testing::Test {
    static std::string set_request(uint64_t lsn, const std::string& name = "c") {
        return fmt::format("change_cursor {{ name: '{}' lsn: {} }}", name, lsn);
    }
    static std::string swap_request(uint64_t expected, uint64_t lsn) {
        return fmt::format("change_cursor {{ name: 'c' lsn: {} expected_lsn: {} }}", lsn, expected);
    }
    static testing::AssertionResult is_mismatch(const pb::Response& response) {
        return is_error(response, Errc::conflict, Reason::cursor_moved);
    }
    /// Returns the request with a precondition that the leader has just issued.
    pb::Request with_precondition(const std::string& text) {
        pb::Request request = parse_request(text + " precondition {}");
        *request.mutable_precondition() = harness.rpc(request).error().precondition();
        return request;
    }
    /// Restarts the leader, which forgets everything that is not in the replicated state.
    void change_term() {
        harness.start();
        ASSERT_TRUE(harness.wait_for_leadership());
        cursor();
    }
    pb::CursorInfo cursor() {
        const pb::RetentionInfo info = rpc("cursors { name: 'c' }").retained();
        return info.cursors().empty() ? pb::CursorInfo() : info.cursors(0);
    }
    pb::Status status_with_metrics() { return rpc("status { with_metrics: true }").status(); }
};

TEST_F(CursorRequestsTest, MismatchChangesNothing) {
    start_as_leader();
    append(5);
    EXPECT_TRUE(is_mismatch(rpc(swap_request(1, 2)))) << "the cursor does not exist";
    EXPECT_TRUE(rpc(swap_request(0, 2)).has_retained());
    const Index before = last();
    for (uint64_t expected : {0, 1, 3}) EXPECT_TRUE(is_mismatch(rpc(swap_request(expected, 4)))) << expected;
    EXPECT_TRUE(is_mismatch(rpc("change_cursor { name: 'c' op: REMOVE expected_lsn: 1 }")));
    EXPECT_EQ(last(), before);
    EXPECT_TRUE(rpc(swap_request(2, 4)).has_retained());
    EXPECT_EQ(cursor().lsn(), 4u);
}

TEST_F(CursorRequestsTest, ConditionDoesNotEnterTheLog) {
    EXPECT_EQ(state::command_of(parse_request(swap_request(2, 4))).SerializeAsString(),
              state::command_of(parse_request(set_request(4))).SerializeAsString());
}

TEST_F(CursorRequestsTest, MoveKeepsTheHoldAndItsLimit) {
    const std::string move = "change_cursor { name: 'c' lsn: 3 keeps_hold: true }";
    start_as_leader();
    append(5);
    EXPECT_TRUE(rpc(move).has_retained());
    EXPECT_FALSE(cursor().hold());
    rpc("change_cursor { name: 'c' lsn: 1 hold: true hold_bytes_max: 1000000 }");
    EXPECT_TRUE(rpc(move).has_retained());
    EXPECT_EQ(cursor().lsn(), 3u);
    EXPECT_TRUE(cursor().hold());
    EXPECT_EQ(cursor().hold_bytes_max(), 1'000'000u);
    EXPECT_TRUE(is_error(rpc("change_cursor { name: 'c' op: REMOVE keeps_hold: true }"), Errc::bad_input, "SET"));
}

TEST_F(CursorRequestsTest, MoveWaitsForAHoldInFlight) {
    start_as_leader();
    append(5);
    hold_acks(true);
    harness.send_request(parse_request("change_cursor { name: 'c' lsn: 1 hold: true }"));
    EXPECT_TRUE(is_error(rpc("change_cursor { name: 'c' lsn: 3 keeps_hold: true }"), Errc::unavailable, "not applied"));
}

TEST_F(CursorRequestsTest, ComparisonWaitsForChangeInFlight) {
    start_as_leader();
    append(5);
    rpc(set_request(1));
    hold_acks(true);
    const uint32_t first = harness.send_request(parse_request(swap_request(1, 2)));
    const uint32_t second = harness.send_request(parse_request(swap_request(1, 3)));
    hold_acks(false);
    EXPECT_TRUE(wait_for_response(first).has_retained());
    EXPECT_TRUE(is_error(wait_for_response(second), Errc::unavailable, "has not applied earlier requests"));
    EXPECT_TRUE(is_mismatch(rpc(swap_request(1, 3))));
    EXPECT_EQ(cursor().lsn(), 2u);
}

// An unapplied entry from the previous leader may move the cursor.
TEST_F(CursorRequestsTest, NewLeaderDoesNotCompareUntilFirstCommit) {
    for (uint64_t id : {2, 3}) harness.peer(id).acks_upto = Index{};
    harness.start();
    ASSERT_TRUE(harness.run_until([&] { return harness.node().core().accepts_proposals(); }));
    EXPECT_TRUE(is_error(rpc(swap_request(0, 1)), Errc::unavailable, "has not applied earlier requests"));
}

// Another leader may already have moved the cursor to the expected LSN.
TEST_F(CursorRequestsTest, IsolatedLeaderDoesNotReportMismatch) {
    start_as_leader();
    harness.run_for(seconds(1));  // A leader that has not applied its first entry refuses in any case.
    ASSERT_TRUE(is_mismatch(rpc(swap_request(1, 1))));
    for (uint64_t id : {2, 3}) harness.peer(id).mute = true;
    EXPECT_EQ(static_cast<Errc>(rpc(swap_request(1, 1)).error().code()), Errc::unavailable);
}

TEST_F(CursorRequestsTest, RetrySucceedsButIdenticalRequestOfAnotherClientFails) {
    start_as_leader();
    append(5);
    const pb::Request winner = with_precondition(swap_request(0, 2)), loser = with_precondition(swap_request(0, 2));
    ASSERT_TRUE(harness.rpc(winner).has_retained());
    EXPECT_TRUE(is_mismatch(harness.rpc(loser)));
    EXPECT_TRUE(harness.rpc(winner).has_retained());
    for (int i = 0; i < 4200; ++i) post(set_request(1, "other" + std::to_string(i)));
    ASSERT_TRUE(wait_for_response(post(set_request(1, "last"))).has_retained());
    EXPECT_TRUE(is_mismatch(harness.rpc(loser))) << "after the leader has forgotten the change";
    EXPECT_TRUE(harness.rpc(winner).has_retained());
    take_snapshot();
    change_term();
    EXPECT_TRUE(is_mismatch(harness.rpc(loser))) << "in a later term";
    EXPECT_TRUE(harness.rpc(winner).has_retained()) << "a retry in a later term";
    EXPECT_TRUE(is_mismatch(rpc(swap_request(0, 2) + " precondition {}"))) << "a first attempt";
    rpc(set_request(3));
    EXPECT_TRUE(is_mismatch(harness.rpc(winner)));
}

// A client whose response was lost repeats its change unless it is superseded, which would undo the newer change.
TEST_F(CursorRequestsTest, NewLeaderReportsThatARetryWasSuperseded) {
    start_as_leader();
    append(5);
    const std::pair<std::string, std::string> changes[] = {
        {set_request(2), "change_cursor { op: REMOVE name: 'c' }"},
        {swap_request(0, 2), "change_cursor { op: REMOVE name: 'c' }"},
        {set_request(2), set_request(3)},
        {"change_retention { records: 100 }", "change_retention { records: 200 }"}};
    for (const auto& [older_text, newer_text] : changes) {
        const pb::Request older = with_precondition(older_text);
        ASSERT_TRUE(harness.rpc(older).has_retained());
        const pb::Request newer = with_precondition(newer_text);
        ASSERT_TRUE(harness.rpc(newer).has_retained());
        const pb::Request undelivered = with_precondition(older_text);
        change_term();
        const pb::Error refusal = harness.rpc(undelivered).error();
        EXPECT_TRUE(refusal.has_precondition() && !refusal.superseded()) << older_text;
        EXPECT_TRUE(harness.rpc(older).error().superseded()) << older_text;
        EXPECT_FALSE(harness.rpc(newer).error().superseded()) << newer_text;
    }
}

// Otherwise the other change would have the lower ID, and a later leader would let the client undo it.
TEST_F(CursorRequestsTest, RenewalForARetryExpiresOtherPreconditions) {
    start_as_leader();
    append(5);
    const pb::Request retried = with_precondition(set_request(2));
    ASSERT_TRUE(harness.rpc(retried).has_retained());
    const pb::Request other = with_precondition(set_request(3));
    ASSERT_TRUE(harness.rpc(retried).error().has_precondition());
    EXPECT_TRUE(harness.rpc(other).error().has_precondition());
}

// The previous leader's unapplied entries may have superseded the request.
TEST_F(CursorRequestsTest, NewLeaderDoesNotRenewPreconditionUntilFirstCommit) {
    start_as_leader();
    const pb::Request request = with_precondition(set_request(1));
    hold_acks(true);
    harness.start();
    ASSERT_TRUE(harness.run_until([&] { return harness.node().core().accepts_proposals(); }));
    EXPECT_TRUE(is_error(harness.rpc(request), Errc::unavailable, "has not applied earlier requests"));
}

TEST_F(CursorRequestsTest, LagIsMeasuredFromTheRecordAtTheCursor) {
    start_as_leader();
    append(2);
    harness.run_for(seconds(5));
    append(3);
    harness.run_for(seconds(2));
    for (const auto& [lsn, lag_s] : {std::pair<uint64_t, uint64_t>{2, 7}, {3, 2}, {6, 0}}) {
        rpc(set_request(lsn));
        const pb::CursorInfo info = cursor();
        EXPECT_EQ(info.lag_records(), 6 - lsn);
        EXPECT_TRUE(info.has_lag_ms());
        EXPECT_EQ((info.lag_ms() + 500) / 1000, lag_s) << lsn;
        EXPECT_FALSE(info.is_trimmed());
    }
    rpc(set_request(2));
    rpc("trim { before: 3 }");
    EXPECT_TRUE(cursor().is_trimmed());
    EXPECT_FALSE(cursor().has_lag_ms());
    EXPECT_EQ(cursor().lag_records(), 4u);
}

TEST_F(CursorRequestsTest, AgeOfRecordOnDiskIsReadInTheBackground) {
    harness.options.settings.log.buffer_bytes = 32u << 10;
    harness.options.settings.log.scrub_rate = 0;  // the scrubber's reads would be counted too
    start_as_leader();
    append(1, 4000);
    harness.run_for(seconds(3));
    append(30, 4000);
    harness.run_for(seconds(2));
    const auto lag_s = [&] { return (cursor().lag_ms() + 500) / 1000; };
    const uint64_t reads = dump_value("log_reads");
    rpc(set_request(1));
    EXPECT_FALSE(cursor().has_lag_ms());
    harness.run_for(milliseconds(50));
    EXPECT_EQ(lag_s(), 5u);
    harness.run_for(seconds(1));
    EXPECT_EQ(lag_s(), 6u);
    EXPECT_EQ(dump_value("log_reads"), reads + 1);
    rpc(set_request(2));
    EXPECT_EQ(lag_s(), 6u) << "the previous position gives an upper bound";
    harness.run_for(milliseconds(50));
    EXPECT_EQ(lag_s(), 3u);
}

TEST_F(CursorRequestsTest, StatusListsSlowestCursorsOnlyForReaders) {
    start_as_leader();
    append(2);
    for (int i = 0; i < 110; ++i) post(set_request(2, "c" + std::to_string(i)));
    ASSERT_TRUE(wait_for_response(post(set_request(1, "slow"))).has_retained());
    EXPECT_EQ(status().slowest_cursors_size(), 0);
    const pb::Status full = status_with_metrics();
    ASSERT_EQ(full.slowest_cursors_size(), 100);
    EXPECT_EQ(full.slowest_cursors(0).name(), "slow");
    EXPECT_EQ(full.append_latency().count(), 2u);
    harness.reconnect_client({.cluster = harness.genesis.cluster_id, .permissions = {.append = true}, .name = "w"});
    const pb::Status restricted = status_with_metrics();
    EXPECT_TRUE(restricted.has_append_latency());
    EXPECT_EQ(restricted.slowest_cursors_size(), 0);
}

}  // namespace
}  // namespace raftd::sim
