// Tests the limits in [limits]: the error that a client gets at each limit, and that no client can exhaust a
// shared resource for the others.
#include <gtest/gtest.h>

#include "daemon/startup.h"
#include "tests/unit/daemon/node_harness.h"

namespace raftd::sim {
namespace {

using proto::AppendCode;
using proto::FrameType;

struct ClientLimitsTest : testing::Test {
    NodeHarness harness;

    void start() {
        harness.start();
        ASSERT_TRUE(harness.wait_for_leadership());
        harness.unhandled.clear();
    }
    pb::Status status() {
        pb::Request request;
        request.mutable_status();
        return harness.rpc(request).status();
    }
    /// Returns the active alarms, separated by commas.
    std::string alarms() {
        const pb::Status current = status();
        std::string text;
        for (const std::string& alarm : current.alarms()) text += (text.empty() ? "" : ",") + alarm;
        return text;
    }
    /// Opens a tail. Returns the code with which it ended, or std::nullopt if it is still open.
    std::optional<proto::TailCode> open_tail(io::ConnId conn, uint32_t stream) {
        const proto::TailOpen open{sizeof open, proto::kTailFollow, proto::TailFrom::first, 0, 0, 0, 1u << 20};
        harness.unhandled.clear();
        harness.deliver(conn, proto::make_frame(FrameType::tail_open, stream, proto::fixed_bytes(open)), false);
        harness.run_for(milliseconds(2));
        proto::TailEnd end{};
        for (const NodeHarness::SentFrame& sent : harness.unhandled)
            if (sent.conn == conn && sent.type() == FrameType::tail_end &&
                proto::read_fixed(sent.payload().view(), end))
                return end.code;
        return std::nullopt;
    }
    /// Returns the message with which the connection was rejected, or an empty string if it was accepted.
    std::string reject_message(io::ConnId conn) {
        harness.run_for(milliseconds(2));
        for (const NodeHarness::SentFrame& sent : harness.unhandled)
            if (sent.conn == conn && sent.type() == FrameType::hello_reject)
                return parse_message<pb::HelloReject>(sent.payload().view()).message();
        return {};
    }
    Principal make_principal(const std::string& name) const {
        return {.cluster = harness.genesis.cluster_id, .permissions = Permissions::all(), .name = name};
    }
};

TEST_F(ClientLimitsTest, EnforcesTailsMax) {
    harness.options.settings.limits.tails_max = 4;
    start();
    const io::ConnId greedy = harness.client(), other = harness.connect_client();
    for (uint32_t i = 1; i <= 6; ++i) {
        const auto end_code = open_tail(greedy, i);
        EXPECT_EQ(end_code, i <= 2 ? std::nullopt : std::optional(proto::TailCode::busy)) << i;
    }
    EXPECT_EQ(open_tail(other, 1), std::nullopt);
    EXPECT_EQ(status().tails(), 3u);
    // Closing a tail frees its slot. An administrator gets a slot even at the limit.
    const io::ConnId third = harness.connect_client(), fourth = harness.connect_client();
    EXPECT_EQ(open_tail(third, 1), std::nullopt);
    EXPECT_EQ(open_tail(fourth, 1), proto::TailCode::busy);
    EXPECT_EQ(open_tail(harness.connect_client({}, io::ConnClass::admin), 1), std::nullopt);
    const proto::TailClose close{sizeof close, 0};
    for (uint32_t i = 1; i <= 2; ++i)
        harness.deliver(greedy, proto::make_frame(FrameType::tail_close, i, proto::fixed_bytes(close)), false);
    EXPECT_EQ(open_tail(fourth, 2), std::nullopt);
}

TEST_F(ClientLimitsTest, EnforcesConnectionsMax) {
    harness.options.settings.limits.connections_max = 8;
    start();
    std::vector<io::ConnId> silent;
    for (int i = 0; i < 7; ++i) {
        silent.push_back(harness.connect_client());
        EXPECT_EQ(reject_message(silent.back()), "");
        if (i == 0) {
            EXPECT_EQ(open_tail(silent[0], 1), std::nullopt);
        }
    }
    const io::ConnId late = harness.connect_client();
    EXPECT_EQ(reject_message(late), "has too many connections");
    EXPECT_TRUE(harness.closed.contains(late));
    EXPECT_EQ(reject_message(harness.connect_client({}, io::ConnClass::admin)), "");
    EXPECT_EQ(harness.append_and_wait(AppendDraft::of({"a"})).code, AppendCode::committed);
    // A new connection evicts connections that have long been idle and have no request in progress.
    harness.run_for(seconds(11));
    harness.closed.clear();
    EXPECT_EQ(harness.append_and_wait(AppendDraft::of({"b"})).code, AppendCode::committed);
    EXPECT_EQ(reject_message(harness.connect_client()), "");
    EXPECT_EQ(harness.closed.size(), 2u) << "the admin connection also counts toward the limit";
    EXPECT_FALSE(harness.closed.contains(silent[0])) << "this connection has an open tail";
    EXPECT_FALSE(harness.closed.contains(harness.client()));
}

TEST_F(ClientLimitsTest, OneCertificateCannotUseAllConnections) {
    harness.options.settings.limits.connections_max = 8;
    start();
    std::vector<std::string> rejections;
    for (int i = 0; i < 6; ++i) rejections.push_back(reject_message(harness.connect_client(make_principal("ingest"))));
    EXPECT_EQ(std::count(rejections.begin(), rejections.end(), ""), 4);
    EXPECT_EQ(rejections.back(), "has too many connections");
    EXPECT_EQ(reject_message(harness.connect_client(make_principal("other"))), "");
    // At the limit, a client that is already connected is rejected without evicting an idle connection.
    while (reject_message(harness.connect_client()).empty()) {
    }
    harness.run_for(seconds(11));
    harness.closed.clear();
    const io::ConnId extra = harness.connect_client(make_principal("ingest"));
    EXPECT_EQ(reject_message(extra), "has too many connections");
    EXPECT_EQ(harness.closed.size(), 1u);
    EXPECT_TRUE(harness.closed.contains(extra));
}

TEST_F(ClientLimitsTest, ClosesConnectionAfterHandshakeTimeout) {
    start();
    const io::ConnId silent = harness.open_client_connection();
    harness.run_for(seconds(4));
    EXPECT_FALSE(harness.closed.contains(silent));
    harness.run_for(seconds(2));
    EXPECT_TRUE(harness.closed.contains(silent));
    EXPECT_FALSE(harness.closed.contains(harness.client()));
}

TEST_F(ClientLimitsTest, EnforcesAppendQueueBytesMax) {
    harness.options.settings.limits.append_queue_bytes_max = 100'000;
    start();
    const io::ConnId greedy = harness.client();
    for (uint64_t id : {2, 3}) harness.peer(id).acks_upto = harness.node().log_end().index;
    const AppendDraft large = AppendDraft::of({std::string(30'000, 'x')}), small = AppendDraft::of({"y"});
    const uint32_t first = harness.send_append(large);
    harness.run_for(milliseconds(1));
    EXPECT_FALSE(harness.paused.contains(greedy));
    const uint32_t second = harness.send_append(large);
    harness.run_for(milliseconds(1));
    EXPECT_TRUE(harness.paused.contains(greedy)) << "the connection has more than its client could still add";
    const uint32_t third = harness.send_append(large);  // already in flight when reading was paused
    harness.run_for(milliseconds(1));
    EXPECT_EQ(harness.responses.appends.at(third).code, AppendCode::busy);
    // Another client can still append.
    const io::ConnId other = harness.connect_client();
    harness.deliver(other, small.frame(700), false);
    harness.run_for(milliseconds(1));
    EXPECT_FALSE(harness.responses.appends.contains(700));
    for (uint64_t id : {2, 3}) harness.peer(id).acks_upto = Index{~0ull};
    ASSERT_TRUE(harness.run_until([&] { return harness.responses.appends.contains(700); }));
    for (uint32_t stream : {first, second, 700u})
        EXPECT_EQ(harness.responses.appends.at(stream).code, AppendCode::committed);
    EXPECT_TRUE(harness.paused.empty());
}

TEST_F(ClientLimitsTest, ShortensTheAppendQueueOnlyWhileASmallWriterIsActive) {
    start();
    const io::ConnId bulk = harness.client(), other = harness.connect_client();
    const AppendDraft large = AppendDraft::of({std::string(900'000, 'x')}), small = AppendDraft::of({"y"});
    // Returns how many of four large batches enter the log while nothing is committed.
    const auto count_admitted = [&] {
        const Index before = harness.node().log_end().index;
        for (uint64_t id : {2, 3}) harness.peer(id).acks_upto = before;
        uint32_t stream = 0;
        for (int sent = 0; sent < 4; ++sent) {
            stream = harness.send_append(large);
            harness.run_for(milliseconds(1));
        }
        const uint64_t count = harness.node().log_end().index - before;
        EXPECT_EQ(harness.paused.contains(bulk), count < 4);
        for (uint64_t id : {2, 3}) harness.peer(id).acks_upto = Index{~0ull};
        EXPECT_TRUE(harness.run_until([&] { return harness.responses.appends.contains(stream); }));
        return count;
    };
    const auto open_window = [&] {
        for (int round = 0; round < 4; ++round) count_admitted();
    };
    EXPECT_EQ(count_admitted(), 1u) << "the rate is not known yet";
    open_window();
    harness.send_append(small);
    harness.run_for(milliseconds(5));
    EXPECT_EQ(count_admitted(), 4u) << "a connection is not slowed down by its own small batch";
    harness.deliver(other, small.frame(700), false);
    harness.run_for(milliseconds(5));
    EXPECT_EQ(count_admitted(), 3u);
    harness.run_for(seconds(2));
    open_window();
    EXPECT_EQ(count_admitted(), 4u);
}

// Each request that waits for the followers uses memory, and some have large responses.
TEST_F(ClientLimitsTest, PausesClientWithTooManyPendingRequests) {
    start();
    for (uint64_t id : {2, 3}) harness.peer(id).mute = true;
    pb::Request cursors;
    cursors.mutable_cursors();
    std::vector<uint32_t> streams;
    for (int i = 0; i < 64; ++i) {
        EXPECT_TRUE(harness.paused.empty()) << i;
        streams.push_back(harness.send_request(cursors));
        harness.run_for(microseconds(400));
    }
    EXPECT_TRUE(harness.paused.contains(harness.client()));
    for (uint64_t id : {2, 3}) harness.peer(id).mute = false;
    ASSERT_TRUE(harness.run_until([&] { return harness.responses.control.size() >= streams.size(); }));
    EXPECT_TRUE(harness.paused.empty());
}

// Each query reads from disk.
TEST_F(ClientLimitsTest, LimitsOldEntryQueriesPerClient) {
    start();
    ASSERT_EQ(harness.append_and_wait(AppendDraft::of({"a"})).code, AppendCode::committed);
    const io::ConnId other = harness.connect_client();
    harness.run_for(milliseconds(2));
    pb::Request request;
    request.mutable_chain()->set_lsn(1);
    std::vector<uint32_t> greedy;
    for (int i = 0; i < 60; ++i) greedy.push_back(harness.send_request(request));
    const std::string serialized = request.SerializeAsString();
    harness.deliver(other, proto::make_message_frame(FrameType::request, 900, as_bytes(serialized)), false);
    ASSERT_TRUE(harness.run_until([&] { return harness.responses.control.size() > greedy.size(); }));
    const auto is_refused = [&](uint32_t stream) { return harness.responses.control.at(stream).has_error(); };
    EXPECT_FALSE(is_refused(greedy.front()));
    EXPECT_TRUE(is_refused(greedy.back()));
    EXPECT_FALSE(is_refused(900));
}

// A backup pins files and keeps a thread busy.
TEST_F(ClientLimitsTest, LimitsConcurrentBackupsPerClient) {
    start();
    ASSERT_EQ(harness.append_and_wait(AppendDraft::of({"a"})).code, AppendCode::committed);
    pb::Request snapshot_request, begin;
    snapshot_request.mutable_take_snapshot();
    ASSERT_TRUE(harness.rpc(snapshot_request).has_snapshot_started());
    ASSERT_TRUE(harness.run_until([&] { return harness.node().snapshot() != nullptr; }));
    begin.mutable_begin_backup();
    const auto start_backups_as = [&](const std::string& name) {
        harness.reconnect_client(make_principal(name));
        harness.run_for(milliseconds(2));
        int started = 0;
        while (harness.rpc(begin).has_backup_started()) ++started;
        return started;
    };
    EXPECT_EQ(start_backups_as("greedy"), 2);
    EXPECT_EQ(start_backups_as("greedy"), 0) << "on another connection";
    EXPECT_EQ(start_backups_as("other"), 1);
}

TEST_F(ClientLimitsTest, ReservesCursorsForAdmins) {
    harness.options.state_limits.retention.cursors_max = 100;
    start();
    ASSERT_EQ(harness.append_and_wait(AppendDraft::of({"a"})).code, AppendCode::committed);
    const auto set_cursor = [&](const std::string& name) {
        pb::Request request;
        pb::CursorChange& change = *request.mutable_change_cursor();
        change.set_op(pb::CursorChange::SET), change.set_name(name), change.set_lsn(1);
        return harness.rpc(request).has_retained();
    };
    Principal reader = make_principal("reader");
    reader.permissions = {.read = true};
    harness.reconnect_client(reader);
    int created = 0;
    while (created < 200 && set_cursor("c" + std::to_string(created))) ++created;
    EXPECT_EQ(created, 99);
    EXPECT_TRUE(set_cursor("c1")) << "moving an existing cursor is still allowed";
    // A gateway with the admin permission lets every reader advance the cursor with that reader's name.
    Principal gateway = make_principal("gateway");
    gateway.is_gateway = true;
    harness.reconnect_client(gateway);
    const auto advance_as = [&](const std::string& caller) {
        pb::Request request;
        pb::CursorChange& change = *request.mutable_change_cursor();
        change.set_op(pb::CursorChange::ADVANCE), change.set_name(caller), change.set_lsn(1);
        request.set_caller(caller);
        request.set_caller_permissions("read");
        return harness.rpc(request).has_retained();
    };
    EXPECT_FALSE(advance_as("alice"));
    EXPECT_TRUE(advance_as("c1"));
    harness.reconnect_client(make_principal("operator"));
    EXPECT_TRUE(set_cursor("mine"));
    EXPECT_FALSE(set_cursor("another"));
}

// Idle producers are evicted on demand, so a full table of them must not raise an alarm.
TEST_F(ClientLimitsTest, AlarmsCountActiveProducersAndRememberedNames) {
    harness.options.state_limits.producers_max = 5;
    harness.options.state_limits.evicted_max = 5;
    start();
    int opened = 0;
    const auto add_producers = [&](int count) {
        for (int i = 0; i < count; ++i) {
            pb::Request request;
            request.mutable_open_producer()->set_name("job" + std::to_string(++opened));
            const pb::ProducerResponse producer = harness.rpc(request).producer();
            const AppendDraft draft = AppendDraft::of({"a"}).with_producer(producer.id(), producer.epoch(), 1);
            EXPECT_EQ(harness.append_and_wait(draft).code, AppendCode::committed);
        }
        harness.run_for(seconds(2));
        return alarms();
    };
    EXPECT_EQ(add_producers(3), "");
    EXPECT_EQ(add_producers(1), "limit_near producers");
    EXPECT_EQ(add_producers(1), "limit_reached producers");
    harness.run_for(seconds(11));
    EXPECT_EQ(alarms(), "");
    EXPECT_EQ(add_producers(3), "");
    harness.run_for(seconds(11));
    EXPECT_EQ(add_producers(1), "limit_near producer_names");
    EXPECT_EQ(add_producers(1), "limit_reached producer_names");
}

TEST(StartupCertificate, RejectsCertificateOfDifferentIdentity) {
    const ClusterId cluster{1, 2};
    const snapshot::Identity me{
        .cluster_id = cluster, .cluster_name = "demo", .id = NodeId{1}, .name = "n1", .incarnation = {}};
    EXPECT_TRUE(daemon::check_certificate(me, {.cluster = cluster, .member = NodeId{1}}, "/n1/tls"));
    const auto check_error = [&](const Principal& principal) {
        const auto checked = daemon::check_certificate(me, principal, "/n1/tls");
        return checked ? std::string("accepted") : checked.error().message;
    };
    EXPECT_EQ(check_error({.cluster = cluster, .member = NodeId{2}}),
              "/n1/tls: the certificate belongs to the member with id 2, but this member is n1 with id 1");
    EXPECT_EQ(check_error({.cluster = {1, 3}, .member = NodeId{1}}).find("accepted"), std::string::npos);
    EXPECT_NE(check_error({.cluster = {1, 3}, .member = NodeId{1}}).find("of another cluster"), std::string::npos);
    EXPECT_NE(check_error({.cluster = cluster, .name = "ingest"}).find("client ingest"), std::string::npos);
}

// Only validated fields may reach the log. A newer member would apply the unknown fields, and a member that
// cannot parse the entry would exit.
TEST_F(ClientLimitsTest, StripsUnknownFieldsFromCommands) {
    start();
    pb::Request request;
    pb::CursorChange& change = *request.mutable_change_cursor();
    change.set_name("c");
    change.set_lsn(1);
    google::protobuf::UnknownFieldSet* deep = change.GetReflection()->MutableUnknownFields(&change);
    for (int level = 0; level < 99; ++level) deep = deep->AddGroup(1000);
    EXPECT_TRUE(harness.rpc(request).has_retained());
    EXPECT_FALSE(harness.exit_status()) << harness.exit_status()->message;
}

// Newer clients may send a longer fixed part in a frame. The extra bytes must not stay in memory with the
// record.
TEST_F(ClientLimitsTest, AppendDoesNotRetainOversizedFrame) {
    start();
    const AppendDraft draft = AppendDraft::of({std::string(70'000, 'x')});
    const Slice frame = draft.frame(1);
    const ByteView bytes = frame.view().subspan(sizeof(proto::FrameHeader));
    std::vector<std::byte> fixed(bytes.begin(), bytes.begin() + sizeof(proto::AppendRequest));
    fixed.resize(1u << 20);
    const auto size = static_cast<uint32_t>(fixed.size());
    std::memcpy(fixed.data(), &size, sizeof size);
    const uint64_t before = Chunk::live_bytes();
    for (uint32_t i = 0; i < 20; ++i)
        harness.deliver(harness.client(), proto::make_frame(FrameType::append, 100 + i, fixed, draft.body), false);
    harness.run_for(milliseconds(20));
    ASSERT_EQ(harness.responses.appends[119].code, proto::AppendCode::committed);
    EXPECT_LT(Chunk::live_bytes(), before + (10u << 20));
}

}  // namespace
}  // namespace raftd::sim
