// Another member may ask for files of a snapshot, and so may anyone with its certificate: they get those
// files, and nothing else of the machine.
#include <gtest/gtest.h>

#include "tests/support/saved_cluster.h"
#include "tests/support/stage.h"

namespace raftd::sim {
namespace {

struct FileServerTest : testing::Test {
    Stage stage;
    io::ConnId conn{};

    void SetUp() override {
        stage.start();
        ASSERT_TRUE(stage.lead());
        ASSERT_EQ(stage.appended(Draft::of({"one"})).code, proto::AppendCode::committed);
        pb::Request take;
        take.mutable_take_snapshot();
        ASSERT_TRUE(stage.asked(take).has_snapshot_begun());
        ASSERT_TRUE(stage.until([&] { return stage.node().snapshot() != nullptr; }));
        conn = stage.connect_bulk(stage.peer(2));
        stage.run_for(milliseconds(10));
    }
    struct Answer {
        proto::FileCode code;
        std::string bytes;
    };
    Answer ask(std::string_view name) {
        proto::FileAsk ask{};
        ask.size = sizeof ask;
        ask.bytes_max = 1u << 20;
        ask.request = 7;
        std::memcpy(ask.name, name.data(), name.size());
        stage.others.clear();
        stage.deliver(conn, proto::make_frame(proto::FrameType::file_ask, 0, proto::fixed_bytes(ask)), true);
        EXPECT_TRUE(stage.until([&] { return !stage.others.empty(); })) << name;
        if (stage.others.empty()) return {};
        const Slice payload = stage.others.front().payload();
        proto::FilePartAndTerm fixed{};
        EXPECT_TRUE(proto::read_fixed(payload.view(), fixed));
        EXPECT_EQ(Term{fixed.term}, stage.node().core().term());
        return {static_cast<proto::FileCode>(fixed.part.code),
                std::string(as_text(payload.from(proto::fixed_size(payload.view())).view()))};
    }
};

TEST_F(FileServerTest, GivesWhatTheSnapshotNames) {
    const snapshot::SnapshotManifest& snapshot = *stage.node().snapshot();
    EXPECT_EQ(ask("").bytes, snapshot::encode_snapshot(snapshot));
    EXPECT_EQ(ask(snapshot.state.name).bytes.size(), snapshot.state.bytes);
    EXPECT_EQ(ask(snapshot.archives.front().name()).bytes.size(), snapshot.archives.front().file_bytes);
}

// The disk here takes a path as it stands, so each of these is a file that could be read.
TEST_F(FileServerTest, GivesNothingElse) {
    SimFiles files(stage.storage);
    for (const std::string name : {"../identity.toml", "../tls/member.key", "../../etc/passwd", "./CURRENT",
                                   ".hidden", "etc/passwd", "a/../../identity.toml"}) {
        const std::string path = "/data/snapshot/" + name;
        for (size_t end = path.find('/', 1); end != std::string::npos; end = path.find('/', end + 1))
            stage.storage.make_dir(path.substr(0, end));
        snapshot::put_file(files, path, "a secret");
        const Answer answer = ask(name);
        EXPECT_EQ(answer.code, proto::FileCode::gone) << name;
        EXPECT_EQ(answer.bytes, "") << name;
    }
}

TEST_F(FileServerTest, HangsUpOnWhatIsNoQuestion) {
    stage.deliver(
        conn, proto::make_frame(proto::FrameType::file_ask, 0, as_bytes(std::string_view("short..."))), true);
    EXPECT_TRUE(stage.until([&] { return stage.closed.contains(conn); }));
}

// The checks for a stale data directory run when the message connection is established. A member that is not
// connected has not passed them.
TEST_F(FileServerTest, RejectsAMemberThatIsNotConnected) {
    stage.hang_up(stage.peer(3));
    stage.run_for(milliseconds(1));
    const io::ConnId rejected = stage.connect_bulk(stage.peer(3));
    stage.run_for(milliseconds(10));
    EXPECT_TRUE(stage.closed.contains(rejected));
    EXPECT_FALSE(stage.closed.contains(conn));
}

/// n1 wants a snapshot of the leader, member 2, whose log begins after n1's end.
struct FileFetchTest : testing::Test {
    using Lie = std::function<void(proto::FilePart& part)>;
    Stage stage;

    void SetUp() override {
        stage.start();
        ASSERT_TRUE(stage.until([&] { return leader().linked; }));
        stage.dialed.clear();
        stage.send_append_as(leader(), {Term{9}, {Term{}, Index{}}, Index{}, Index{}, 1}, 0, {});
        offer();
    }
    Stage::Peer& leader() { return stage.peer(2); }
    void offer() { stage.send_as(leader(), raft::msg::Snapshot{Term{9}, {Term{8}, Index{1000}}}); }
    /// What n1 gets when it asks for the manifest; empty: as much as it takes at once.
    void answer(std::string text, const Lie& lie) {
        ASSERT_TRUE(stage.until([&] { return offer(), !stage.dialed.empty(); }));
        Stage::Peer source = leader();
        stage.others.clear();
        stage.take_dial(source, stage.dialed.front().conn);
        stage.dialed.clear();
        const auto is_ask = [](const Stage::Sent& sent) { return sent.type() == proto::FrameType::file_ask; };
        ASSERT_TRUE(stage.until([&] { return std::ranges::any_of(stage.others, is_ask); }));
        proto::FileAsk ask{};
        ASSERT_TRUE(proto::read_fixed(std::ranges::find_if(stage.others, is_ask)->payload().view(), ask));
        if (text.empty()) text.assign(ask.bytes_max, 'x');
        const ByteView bytes = as_bytes(text);
        proto::FilePart part{sizeof part, 0, ask.request, 0, bytes.size(), 7, checksum(bytes)};
        lie(part);
        stage.deliver(source.conn,
                      proto::make_frame(proto::FrameType::file_part, 0, proto::fixed_bytes(part), bytes),
                      true);
        stage.run_for(milliseconds(5));
    }
};

// The member that is asked may be a damaged one, or another program with its certificate. What it sends is
// judged before it is kept, and the fetch begins again.
TEST_F(FileFetchTest, WhoSendsNonsenseIsNotBelieved) {
    const auto trouble = [&](const std::string& text, const Lie& lie) {
        answer(text, lie);
        pb::Request status;
        status.mutable_status();
        return stage.asked(status).status().install().why();
    };
    EXPECT_EQ(trouble("x", [](auto& part) { ++part.request; }), "the other end answers what wasn't asked");
    EXPECT_EQ(trouble("x", [](auto& part) { ++part.checksum; }), "a part's checksum is wrong");
    EXPECT_EQ(trouble("x", [](auto& part) { ++part.offset; }), "parts of different files");
    EXPECT_EQ(trouble("x", [](auto& part) { ++part.file_bytes; }), "a part of another length");
    EXPECT_EQ(trouble("", [](auto& part) { part.file_bytes = 1ull << 40; }), "no manifest is as large");
    EXPECT_EQ(trouble("no manifest", [](auto&) {}), "the source has none yet");
}

// It would fetch it again for ever, and follow a cluster that it doesn't understand.
TEST_F(FileFetchTest, ASnapshotOfALaterFormatEndsTheMember) {
    snapshot::SnapshotManifest manifest;
    std::string text = snapshot::encode_snapshot(manifest);
    const std::string format = "\"format\":1";
    ASSERT_NE(text.find(format), std::string::npos) << text;
    text.replace(text.find(format), format.size(), "\"format\":9");
    answer(text, [](auto&) {});
    ASSERT_TRUE(stage.ended());
    EXPECT_EQ(stage.ended()->code, ExitCode::too_new) << stage.ended()->why;
}

// While there is no leader nobody can say whether it is still wanted.
TEST_F(FileFetchTest, AnOutageThrowsNothingAway) {
    stage.run_for(milliseconds(5));
    SimFiles files(stage.storage);
    const std::string folder = "/data/snapshot", part = "state-1000.0000000000000007.part";
    ASSERT_EQ(io::write_file_atomically(files, folder, part, as_bytes("some of it")).error, 0);
    const auto kept = [&] {
        int failed = 0;
        return std::ranges::count(files.list(folder, failed), part) == 1;
    };
    for (uint64_t id : {2, 3}) stage.hang_up(stage.peer(id));
    stage.run_for(seconds(100));
    EXPECT_TRUE(kept());

    for (uint64_t id : {2, 3}) stage.connect(stage.peer(id));
    ASSERT_TRUE(stage.lead());  // its own log turned out to be the newest
    stage.run_for(seconds(20));
    EXPECT_FALSE(kept());
}

}  // namespace
}  // namespace raftd::sim
