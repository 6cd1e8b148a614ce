// Tests client connections: invalid frames, eviction order, capacity reserved for administrators, and the
// tracking of expiring certificates.
#include "daemon/requests/deferred_refusals.h"
#include "tests/unit/daemon/request_fixture.h"

namespace raftd::sim {
namespace {

struct ClientConnectionsTest : RequestFixture, testing::Test {
    using Type = proto::FrameType;
    using Code = proto::AppendCode;
    static constexpr int64_t kDaySeconds = 86'400;
    uint64_t last_conn_id = 5000;  // above the ids that the harness uses

    bool closes_on_frame(io::ConnId conn, const Slice& frame) {
        harness.deliver(conn, frame, false);
        return harness.closed.contains(conn);
    }
    io::ConnId connect_with_cert(const std::string& name, int64_t days_left) {
        const io::ConnId conn{++last_conn_id};
        const Principal principal{
            .cluster = harness.genesis.cluster_id, .permissions = Permissions::all(), .name = name};
        const int64_t warning_s = kWallStartMs / 1000 + (days_left - 30) * kDaySeconds;
        harness.post_as_client(io::Opened{conn, io::ConnClass::client, true, "played", principal, warning_s});
        EXPECT_FALSE(closes_on_frame(conn, message_frame(Type::hello, 0, client_hello())));
        return conn;
    }
    /// Returns the clients that have a certificate expiry alarm, each followed by a space.
    std::string expiring_clients() {
        const std::string prefix = "client_certificate_expiring client=";
        const pb::Status response = status();
        std::string names;
        for (const std::string& alarm : response.alarms())
            if (alarm.starts_with(prefix)) names += alarm.substr(prefix.size()) + " ";
        return names;
    }
};

// A client must not be able to act as a member, and a client without permissions must not be able to keep
// trying.
TEST_F(ClientConnectionsTest, NonClientFrameClosesConnection) {
    start_as_leader();
    const Principal unprivileged{.cluster = harness.genesis.cluster_id, .permissions = {}, .name = "nobody"};
    for (uint16_t number = 1; number <= static_cast<uint16_t>(Type::response) + 1; ++number) {
        const auto type = static_cast<Type>(number);
        const bool is_sent_by_clients = type == Type::append || type == Type::tail_open || type == Type::tail_credit ||
                                        type == Type::tail_close || type == Type::request;
        if (is_sent_by_clients) continue;
        EXPECT_TRUE(closes_on_frame(harness.connect_client(unprivileged), message_frame(type, 1, client_hello())))
            << number;
    }
}

TEST_F(ClientConnectionsTest, ClosesClientConnectionThatClaimsMemberId) {
    start_as_leader();
    pb::Hello hello = client_hello();
    hello.set_node_id(2);
    harness.unhandled.clear();
    EXPECT_TRUE(closes_on_frame(harness.open_client_connection(), message_frame(Type::hello, 0, hello)));
    harness.run_for(milliseconds(1));
    EXPECT_TRUE(harness.unhandled.empty());
}

TEST_F(ClientConnectionsTest, RejectsInconsistentAppend) {
    start_as_leader();
    const Index before = last();
    AppendDraft longer = AppendDraft::of({"abc"});
    longer.body.push_back(std::byte{});
    EXPECT_TRUE(closes_on_frame(harness.connect_client(), longer.frame(1)));
    EXPECT_EQ(harness.append_and_wait(AppendDraft::of({"abc"}).with_producer(0, 1, 0)).code, Code::bad_batch);
    EXPECT_EQ(last(), before);
}

// Otherwise a client that only opens connections could evict idle clients.
TEST_F(ClientConnectionsTest, EvictsConnectionWithoutHandshakeFirst) {
    harness.options.settings.limits.connections_max = 3;
    start_as_leader();
    const io::ConnId idle = harness.connect_client();
    advance_clock(seconds(11));
    const io::ConnId silent = harness.open_client_connection();
    run_turn();
    advance_clock(seconds(2));
    const io::ConnId next = harness.connect_client();
    EXPECT_TRUE(harness.closed.contains(silent));
    for (io::ConnId conn : {idle, next}) EXPECT_FALSE(harness.closed.contains(conn));
}

TEST_F(ClientConnectionsTest, AdminCanAppendWhileQueueIsFull) {
    harness.options.settings.limits.append_queue_bytes_max = 100'000;
    start_as_leader();
    const io::ConnId admin = harness.connect_client({}, io::ConnClass::admin);
    hold_acks(true);
    const AppendDraft draft = AppendDraft::of({std::string(60'000, 'x')});
    harness.send_append(draft);
    EXPECT_EQ(harness.append_and_wait(draft).code, Code::busy);
    const uint32_t stream = new_stream();
    harness.deliver(admin, draft.frame(stream), false);
    hold_acks(false);
    ASSERT_TRUE(harness.run_until([&] { return harness.responses.appends.contains(stream); }));
    EXPECT_EQ(harness.responses.appends[stream].code, Code::committed);
}

// Each deferred rejection uses memory until the leadership is confirmed.
TEST_F(ClientConnectionsTest, LimitsClientToHalfOfDeferredRejections) {
    start_as_leader();
    const AppendDraft stale = AppendDraft::of({"a"}).with_expected_lsn(7);
    uint32_t stream = 0;
    for (size_t i = 0; i <= daemon::DeferredRefusals::kWaitingMax / 2; ++i)
        post_frame(harness.client(), stale.frame(stream = new_stream()));
    run_turn();
    ASSERT_TRUE(harness.run_until(
        [&] { return harness.responses.appends.size() > daemon::DeferredRefusals::kWaitingMax / 2; }));
    EXPECT_EQ(harness.responses.appends[stream - 1].code, Code::condition_failed);
    EXPECT_EQ(harness.responses.appends[stream].code, Code::retry);
    EXPECT_EQ(harness.append_and_wait(stale).code, Code::condition_failed);
}

// Clients do not notice the expiry themselves, and many connect only once a day.
TEST_F(ClientConnectionsTest, CertificateExpiryAlarmLastsTwoDaysAfterDisconnect) {
    start_as_leader();
    connect_with_cert("stays", 10);
    connect_with_cert("fresh", 100);
    connect_with_cert("n2", 10);  // a member's gateway
    const io::ConnId departing = connect_with_cert("leaves", 10);
    advance_clock(seconds(3 * kDaySeconds));
    disconnect(departing);
    advance_clock(seconds(kDaySeconds));
    EXPECT_EQ(expiring_clients(), "leaves stays ");
    advance_clock(seconds(kDaySeconds + 1));
    EXPECT_EQ(expiring_clients(), "stays ");
    connect_with_cert("stays", 100);
    EXPECT_EQ(expiring_clients(), "");
}

}  // namespace
}  // namespace raftd::sim
