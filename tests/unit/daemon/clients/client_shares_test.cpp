// Tests that each queue and buffer of a member is divided among the clients (design.md#fairness). Without these tests,
// one certificate could keep the others waiting, for example by opening more connections.
#include "daemon/clients/clients.h"
#include "daemon/requests/deferred_refusals.h"
#include "daemon/tails/disk_queue.h"
#include "proto/gateways.h"
#include "tests/unit/daemon/request_fixture.h"

namespace raftd::sim {
namespace {

struct ClientSharesTest : RequestFixture, testing::Test {
    static constexpr uint64_t kOwnRequestsMax = daemon::Clients::kRequestsMax / 2;
    const pb::Request query = parse_request("cursors {}");

    io::ConnId connect_as(const std::string& name, bool is_gateway = false) {
        return harness.connect_client(Principal{harness.genesis.cluster_id, {}, Permissions::all(), name, is_gateway});
    }
    /// While `on` is true, no query completes.
    void mute_peers(bool on) {
        for (uint64_t id : {2, 3}) harness.peer(id).mute = on;
    }
    pb::Request query_of(const std::string& caller) const {
        pb::Request request = query;
        request.set_charged_to(caller);
        return request;
    }
    /// Returns true if `request` is refused because of its client's share. Requires muted peers.
    bool is_busy(io::ConnId conn, const pb::Request& request) {
        const uint32_t stream = post(conn, request);
        run_turn();
        harness.run_for(milliseconds(1));
        return has_response(stream) && is_error(harness.responses.control[stream], Errc::unavailable, "busy");
    }
    /// Waits for the response on `stream`, and returns how many responses have preceded it.
    ptrdiff_t count_responses_before(uint32_t stream) {
        harness.responses.control_order.clear();
        EXPECT_FALSE(wait_for_response(stream).has_error());
        const std::vector<uint32_t>& order = harness.responses.control_order;
        return std::ranges::find(order, stream) - order.begin();
    }
    proto::AppendCode wait_for_append(uint32_t stream) {
        run_turn();
        EXPECT_TRUE(harness.run_until([&] { return harness.responses.appends.contains(stream); }));
        return harness.responses.appends[stream].code;
    }
    uint32_t post_append(io::ConnId conn, const AppendDraft& draft) {
        const uint32_t stream = new_stream();
        post_frame(conn, draft.frame(stream));
        return stream;
    }

    /// Queues the opening of a tail from the first record, which is charged to `caller` if that is set.
    uint32_t post_tail(io::ConnId conn, uint32_t flags, const std::optional<std::string>& caller = {}) {
        proto::TailOpenWithOptions request{};
        request.open = {sizeof request, flags, proto::TailFrom::first, 0, 0, 0, 1u << 30};
        if (caller) request.options = proto::kTailChargedTo;
        const std::string name = caller.value_or("");
        const uint32_t stream = new_stream();
        post_frame(conn,
                   proto::make_frame(proto::FrameType::tail_open, stream, proto::fixed_bytes(request), as_bytes(name)));
        return stream;
    }
    /// Opens a tail that follows the log. Returns the code with which it has ended, or std::nullopt if it is open.
    std::optional<proto::TailCode> follow(io::ConnId conn, const std::optional<std::string>& caller = {}) {
        const uint32_t stream = post_tail(conn, proto::kTailFollow, caller);
        run_turn();
        harness.run_for(milliseconds(1));
        for (const NodeHarness::SentFrame& sent : harness.unhandled) {
            if (sent.header.stream != stream || sent.type() != proto::FrameType::tail_end) continue;
            proto::TailEnd end{};
            EXPECT_TRUE(proto::read_fixed(sent.payload().view(), end));
            return end.code;
        }
        return std::nullopt;
    }
    /// Waits until `count` tails have read the entire log, and returns how many of them ended before `stream`.
    ptrdiff_t count_tails_before(uint32_t stream, size_t count) {
        std::vector<uint32_t> ended;
        EXPECT_TRUE(harness.run_until([&] {
            for (const NodeHarness::SentFrame& sent : std::exchange(harness.unhandled, {})) {
                if (sent.type() != proto::FrameType::tail_end) continue;
                proto::TailEnd end{};
                EXPECT_TRUE(proto::read_fixed(sent.payload().view(), end) && end.code == proto::TailCode::end);
                ended.push_back(sent.header.stream);
            }
            return ended.size() == count;
        }));
        return std::ranges::find(ended, stream) - ended.begin();
    }
};

TEST_F(ClientSharesTest, QueriesOfClientsTakeTurns) {
    start_as_leader();
    std::vector<io::ConnId> greedy;
    for (int i = 0; i < 30; ++i) greedy.push_back(connect_as("greedy"));
    const io::ConnId modest = connect_as("modest");
    for (const io::ConnId conn : greedy)
        for (int i = 0; i < 20; ++i) post(conn, query);
    EXPECT_LT(count_responses_before(post(modest, query)), 10);
}

TEST_F(ClientSharesTest, HeartbeatPrecedesTheQueriesOfAllClients) {
    start_as_leader();
    const io::ConnId gateway = connect_as("n1", true);
    pb::Request heartbeat = parse_request("gateway_heartbeat { gateway { name: 'n1' incarnation: 1 } }");
    heartbeat.mutable_gateway_heartbeat()->set_feature_level(feature_level_max());
    ASSERT_TRUE(wait_for_response(post(gateway, heartbeat)).has_gateway_lease());
    std::vector<io::ConnId> clients;
    for (int i = 0; i < 100; ++i) clients.push_back(connect_as("client" + std::to_string(i)));
    for (const io::ConnId conn : clients) post(conn, query);
    EXPECT_LT(count_responses_before(post(gateway, heartbeat)), 10);
}

TEST_F(ClientSharesTest, ReconnectingDoesNotRenewTheShareOfRequests) {
    start_as_leader();
    const io::ConnId first = connect_as("greedy");
    mute_peers(true);
    for (uint64_t i = 1; i < kOwnRequestsMax; ++i) post(first, query);
    EXPECT_FALSE(is_busy(first, query));
    disconnect(first);
    const io::ConnId second = connect_as("greedy");
    EXPECT_TRUE(is_busy(second, query));
    const uint32_t modest = post(connect_as("modest"), query);
    mute_peers(false);
    EXPECT_TRUE(wait_for_response(modest).has_retained());
    harness.run_for(milliseconds(100));
    EXPECT_TRUE(wait_for_response(post(second, query)).has_retained());
}

TEST_F(ClientSharesTest, CallersOfAGatewayHaveTheirOwnSharesOfRequests) {
    start_as_leader();
    const io::ConnId gateway = connect_as("g1", true), other_gateway = connect_as("g2", true);
    mute_peers(true);
    for (uint64_t i = 0; i < kOwnRequestsMax; ++i) post(gateway, query_of("alice"));
    EXPECT_TRUE(is_busy(gateway, query_of("alice")));
    EXPECT_TRUE(is_busy(other_gateway, query_of("alice")));
    EXPECT_FALSE(is_busy(gateway, query_of("bob")));
    EXPECT_FALSE(is_busy(gateway, query));
}

TEST_F(ClientSharesTest, CallersOfAGatewayHaveTheirOwnSharesOfTails) {
    harness.options.settings.limits.tails_max = 4;
    start_as_leader();
    const io::ConnId gateway = connect_as("g1", true);
    for (int i = 0; i < 2; ++i) EXPECT_EQ(follow(gateway, "alice"), std::nullopt);
    EXPECT_EQ(follow(gateway, "alice"), proto::TailCode::busy);
    EXPECT_EQ(follow(gateway, "bob"), std::nullopt);
}

TEST_F(ClientSharesTest, OnlyAGatewayCanChargeOthers) {
    harness.options.settings.limits.tails_max = 4;
    start_as_leader();
    const io::ConnId greedy = connect_as("greedy");
    for (const char* name : {"alice", "bob"}) EXPECT_EQ(follow(greedy, name), std::nullopt);
    EXPECT_EQ(follow(greedy, "carol"), proto::TailCode::busy);
    EXPECT_EQ(follow(connect_as("alice")), std::nullopt);
}

// The name can appear in an alarm.
TEST_F(ClientSharesTest, RefusesToChargeAnInvalidName) {
    start_as_leader();
    const io::ConnId gateway = connect_as("g1", true);
    for (const std::string& name : {std::string("a\nb"), std::string(proto::kCallerNameBytesMax + 1, 'a')}) {
        EXPECT_TRUE(is_error(wait_for_response(post(gateway, query_of(name))), Errc::bad_input, "charged_to"));
        EXPECT_EQ(follow(gateway, name), proto::TailCode::bad_request);
    }
    EXPECT_EQ(follow(gateway, ""), proto::TailCode::bad_request);
}

TEST_F(ClientSharesTest, ChargedNameDoesNotEnterTheLog) {
    start_as_leader();
    append(1);
    ASSERT_TRUE(rpc("change_cursor { name: 'c' lsn: 1 } charged_to: 'alice'").has_retained());
    const Slice entry = harness.node().log_entry(last());
    EXPECT_EQ(as_text(entry.view()).find("alice"), std::string_view::npos);
}

TEST_F(ClientSharesTest, ReloadChangesTheShareOfTails) {
    harness.options.settings.limits.tails_max = 2;
    start_as_leader();
    EXPECT_EQ(follow(harness.client()), std::nullopt);
    EXPECT_EQ(follow(harness.client()), proto::TailCode::busy);
    conf::NodeSettings settings = harness.node().settings();
    settings.limits.tails_max = 4;
    harness.mutable_node().reload(settings);
    EXPECT_EQ(follow(harness.client()), std::nullopt);
}

// The Raft core accepts a limited number of reads, and the read of a closed tail cannot be canceled.
TEST_F(ClientSharesTest, ClosedTailUsesItsShareUntilItsReadIsConfirmed) {
    harness.options.settings.limits.tails_max = 4;
    start_as_leader();
    const io::ConnId first = connect_as("greedy"), second = connect_as("greedy");
    mute_peers(true);
    for (int i = 0; i < 2; ++i) post_tail(first, proto::kTailLinearizable);
    disconnect(first);
    EXPECT_EQ(follow(second), proto::TailCode::busy);
    mute_peers(false);
    ASSERT_TRUE(harness.rpc(query).has_retained());
    EXPECT_EQ(follow(second), std::nullopt);
}

TEST_F(ClientSharesTest, PendingChangesOfOneCursorDoNotPreventTheCreationOfAnother) {
    harness.options.state_limits.retention.cursors_max = 10;
    start_as_leader();
    append(1);
    const io::ConnId greedy = harness.connect_client(), modest = harness.connect_client();
    const pb::Request move = parse_request("change_cursor { name: 'greedy' lsn: 1 }");
    ASSERT_TRUE(wait_for_response(post(greedy, move)).has_retained());
    for (int i = 0; i < 20; ++i) post(greedy, move);
    EXPECT_TRUE(wait_for_response(post(modest, parse_request("change_cursor { name: 'new' lsn: 1 }"))).has_retained());
}

TEST_F(ClientSharesTest, AppendsOnSeveralConnectionsHaveOneShare) {
    harness.options.settings.limits.append_queue_bytes_max = 100'000;
    start_as_leader();
    hold_acks(true);
    const AppendDraft draft = AppendDraft::of({std::string(15'000, 'x')});
    for (int i = 0; i < 4; ++i) post_append(connect_as("greedy"), draft);
    ASSERT_EQ(wait_for_append(post_append(connect_as("greedy"), draft)), proto::AppendCode::busy);
    const uint32_t modest = post_append(connect_as("modest"), draft);
    run_turn();
    hold_acks(false);
    EXPECT_EQ(wait_for_append(modest), proto::AppendCode::committed);
}

TEST_F(ClientSharesTest, RefusalsOnSeveralConnectionsHaveOneShare) {
    start_as_leader();
    const io::ConnId first = connect_as("greedy"), second = connect_as("greedy"), modest = connect_as("modest");
    const AppendDraft stale = AppendDraft::of({"a"}).with_expected_lsn(7);
    for (size_t i = 0; i < daemon::DeferredRefusals::kWaitingMax / 2; ++i) post_append(first, stale);
    const uint32_t excess = post_append(second, stale), other = post_append(modest, stale);
    EXPECT_EQ(wait_for_append(excess), proto::AppendCode::retry);
    EXPECT_EQ(wait_for_append(other), proto::AppendCode::condition_failed);
}

// Each tail needs more than the budget of one turn.
TEST_F(ClientSharesTest, TailsOfClientsTakeTurns) {
    constexpr size_t kGreedyTails = 10;
    harness.options.settings.log.buffer_bytes = 32u << 20;
    start_as_leader();
    append(24, 200u << 10);
    const io::ConnId greedy = connect_as("greedy"), modest = connect_as("modest");
    for (size_t i = 0; i < kGreedyTails; ++i) post_tail(greedy, 0);
    const uint32_t stream = post_tail(modest, 0);
    run_turn();
    EXPECT_LT(count_tails_before(stream, kGreedyTails + 1), 5);
}

// Replication reads files on the same thread.
TEST_F(ClientSharesTest, FileReadsOfClientsTakeTurns) {
    constexpr size_t kGreedyTails = 100;
    harness.options.settings.log.buffer_bytes = 64u << 10;
    start_as_leader();
    append(20, 16u << 10);
    const io::ConnId greedy = connect_as("greedy"), modest = connect_as("modest");
    const uint64_t reads = dump_value("log_reads");
    hang_disk(true);
    for (size_t i = 0; i < kGreedyTails; ++i) post_tail(greedy, 0);
    const uint32_t stream = post_tail(modest, 0);
    run_turn();
    EXPECT_EQ(dump_value("log_reads") - reads, daemon::DiskQueue::kReadsMax / 2 + 1);
    hang_disk(false);
    EXPECT_LT(count_tails_before(stream, kGreedyTails + 1), 50);
}

// A client that could expire the preconditions of others would block the revocation of its own credential.
TEST_F(ClientSharesTest, PreconditionsSurviveTheRequestsOfOtherClients) {
    start_as_leader();
    append(1);

    const auto set_cursor = [](const std::string& name) {
        return parse_request("change_cursor { name: '" + name + "' lsn: 1 }");
    };
    const auto with_precondition = [&](io::ConnId conn, pb::Request request) {
        request.mutable_precondition();
        *request.mutable_precondition() = wait_for_response(post(conn, request)).error().precondition();
        return request;
    };

    // The gateway's callers are separate clients.
    const io::ConnId ops = connect_as("ops"), gate = connect_as("gate", true), shop = connect_as("shop");
    const pb::Request revocation = with_precondition(ops, parse_request("change_tokens { revoke: 'shop' }"));
    pb::Request commit = set_cursor("bank");
    commit.set_charged_to("bank");
    commit = with_precondition(gate, commit);
    const pb::Request delayed = with_precondition(shop, set_cursor("shop"));
    ASSERT_TRUE(wait_for_response(post(shop, delayed)).has_retained());

    // Twice as many subjects as the leader remembers, but fewer than would fill the table of cursors.
    for (int number = 0; number < 9000; ++number) {
        pb::Request request = set_cursor("shop" + std::to_string(number));
        request.set_charged_to("web");
        const uint32_t stream = post(number % 2 == 0 ? shop : gate, request);
        if (number % 100 == 99) wait_for_response(stream);
    }

    EXPECT_TRUE(wait_for_response(post(ops, revocation)).has_tokens());
    EXPECT_TRUE(wait_for_response(post(gate, commit)).has_retained());
    EXPECT_TRUE(wait_for_response(post(shop, delayed)).has_error()) << "the leader has forgotten this change";
}

}  // namespace
}  // namespace raftd::sim
