// Connections of clients: which frames end one, who makes way for whom, what is kept free for operators, and
// what a member remembers of the certificates that it was shown.
#include "daemon/clients/deferred_refusals.h"
#include "tests/support/asking_rig.h"

namespace raftd::sim {
namespace {

struct ClientConnectionsTest : AskingRig, testing::Test {
    using Type = proto::FrameType;
    using Code = proto::AppendCode;
    static constexpr int64_t kDaySeconds = 86'400;
    uint64_t conn_last = 5000;  // above those of the stage

    bool ends_with(io::ConnId conn, const Slice& frame) {
        stage.deliver(conn, frame, false);
        return stage.closed.contains(conn);
    }
    io::ConnId come_with_certificate(const std::string& name, int64_t days_left) {
        const io::ConnId conn{++conn_last};
        const Certified shown{.cluster = stage.manifest.cluster_id, .rights = Rights::all(), .name = name};
        stage.post_as_client(io::Opened{conn, io::ConnClass::client, true, "played", shown,
                                        kWallStartMs / 1000 + days_left * kDaySeconds});
        EXPECT_FALSE(ends_with(conn, message_frame(Type::hello, 0, client_hello())));
        return conn;
    }
    /// The clients that an alarm names, each with a space behind it.
    std::string warned_of() {
        const std::string word = "client_certificate_ends client=";
        const pb::Status said = status();
        std::string names;
        for (const std::string& alarm : said.alarms())
            if (alarm.starts_with(word)) names += alarm.substr(word.size()) + " ";
        return names;
    }
};

// A client must not be able to speak as a member, and one without rights mustn't stay to try on.
TEST_F(ClientConnectionsTest, AFrameThatNoClientSendsEndsIt) {
    lead();
    const Certified nobody{.cluster = stage.manifest.cluster_id, .rights = {}, .name = "nobody"};
    for (uint16_t number = 1; number <= static_cast<uint16_t>(Type::answer) + 1; ++number) {
        const auto type = static_cast<Type>(number);
        if (type == Type::append || type == Type::tail_open || type == Type::tail_credit ||
            type == Type::tail_close || type == Type::request)
            continue;
        EXPECT_TRUE(ends_with(stage.dial_client(nobody), message_frame(type, 1, client_hello()))) << number;
    }
}

TEST_F(ClientConnectionsTest, AMemberIsNotTakenForAClient) {
    lead();
    pb::Hello hello = client_hello();
    hello.set_node_id(2);
    stage.others.clear();
    EXPECT_TRUE(ends_with(stage.arrive_client(), message_frame(Type::hello, 0, hello)));
    stage.run_for(milliseconds(1));
    EXPECT_TRUE(stage.others.empty());
}

TEST_F(ClientConnectionsTest, AnAppendThatContradictsItselfStaysOutOfTheLog) {
    lead();
    const Index before = last();
    Draft longer = Draft::of({"abc"});
    longer.body.push_back(std::byte{});
    EXPECT_TRUE(ends_with(stage.dial_client(), longer.frame(1)));
    EXPECT_EQ(stage.appended(Draft::of({"abc"}).numbered(0, 1, 0)).code, Code::bad_batch);
    EXPECT_EQ(last(), before);
}

// Else a client that only opens connections would push out those that are at rest.
TEST_F(ClientConnectionsTest, WhoHasNotGreetedMakesWayFirst) {
    stage.options.settings.limits.connections_max = 3;
    lead();
    const io::ConnId resting = stage.dial_client();
    skip(seconds(11));
    const io::ConnId mute = stage.arrive_client();
    turn();
    skip(seconds(2));
    const io::ConnId next = stage.dial_client();
    EXPECT_TRUE(stage.closed.contains(mute));
    for (io::ConnId conn : {resting, next}) EXPECT_FALSE(stage.closed.contains(conn));
}

TEST_F(ClientConnectionsTest, AnOperatorAppendsThoughTheQueueIsFull) {
    stage.options.settings.limits.append_queue_bytes_max = 100'000;
    lead();
    const io::ConnId admin = stage.dial_client({}, io::ConnClass::admin);
    hold_acks(true);
    const Draft draft = Draft::of({std::string(60'000, 'x')});
    stage.append(draft);
    EXPECT_EQ(stage.appended(draft).code, Code::busy);
    const uint32_t stream = new_stream();
    stage.deliver(admin, draft.frame(stream), false);
    hold_acks(false);
    ASSERT_TRUE(stage.until([&] { return stage.heard.done.contains(stream); }));
    EXPECT_EQ(stage.heard.done[stream].code, Code::committed);
}

// Each takes memory until the leadership is confirmed.
TEST_F(ClientConnectionsTest, OneClientHasHalfOfTheRefusalsThatWait) {
    lead();
    const Draft stale = Draft::of({"a"}).expecting(7);
    uint32_t stream = 0;
    for (size_t i = 0; i <= daemon::Refusals::kWaitingMax / 2; ++i)
        post_frame(stage.client(), stale.frame(stream = new_stream()));
    turn();
    ASSERT_TRUE(stage.until([&] { return stage.heard.done.size() > daemon::Refusals::kWaitingMax / 2; }));
    EXPECT_EQ(stage.heard.done[stream - 1].code, Code::condition_failed);
    EXPECT_EQ(stage.heard.done[stream].code, Code::retry);
    EXPECT_EQ(stage.appended(stale).code, Code::condition_failed);
}

// A client can't tell by itself, and many a one comes once a day.
TEST_F(ClientConnectionsTest, ACertificateThatEndsSoonIsAnAlarmUntilItsClientHasBeenAwayForTwoDays) {
    lead();
    come_with_certificate("stays", 10);
    come_with_certificate("fresh", 100);
    come_with_certificate("n2", 10);  // the gate of a member
    const io::ConnId leaves = come_with_certificate("leaves", 10);
    skip(seconds(3 * kDaySeconds));
    hang_up(leaves);
    skip(seconds(kDaySeconds));
    EXPECT_EQ(warned_of(), "leaves stays ");
    skip(seconds(kDaySeconds + 1));
    EXPECT_EQ(warned_of(), "stays ");
    come_with_certificate("stays", 100);
    EXPECT_EQ(warned_of(), "");
}

}  // namespace
}  // namespace raftd::sim
