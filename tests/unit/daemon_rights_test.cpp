// Who may do what (P9): every request that proto/control.proto has, asked by clients of each right, against
// the table of docs/protocol.md. The test fails if a request is missing there, or if a member carries it out
// for a client without the right.
#include <gtest/gtest.h>

#include <fstream>
#include <regex>

#include "tests/support/stage.h"

namespace raftd::sim {
namespace {

constexpr Rights kReads{.read = true}, kAppends{.append = true}, kBoth{.read = true, .append = true};
const Rights kRightsShown[] = {kReads, kAppends, kBoth, Rights::all()};

std::vector<std::string> lines_of_file(const std::string& path) {
    std::ifstream file(RAFTD_SOURCE_DIR "/" + path);
    std::vector<std::string> lines;
    for (std::string line; std::getline(file, line);) lines.push_back(line);
    return lines;
}

/// All of them, empty, by name.
std::map<std::string, pb::Request> requests_there_are() {
    const std::regex field("    \\w+ (\\w+) = (\\d+);.*");
    std::map<std::string, pb::Request> found;
    bool inside = false;
    for (const std::string& line : lines_of_file("proto/control.proto")) {
        if (line.starts_with("message ")) inside = line == "message Request {";
        std::smatch match;
        if (!inside || !std::regex_match(line, match, field)) continue;
        const auto number = static_cast<uint32_t>(std::stoul(match[2]));
        // A message without content: its number and wire type 2, as a varint of one or two bytes, and a 0.
        const uint32_t key = number << 3 | 2;
        std::string bytes(1, static_cast<char>(key & 0x7f));
        if (key > 0x7f) bytes = {static_cast<char>((key & 0x7f) | 0x80), static_cast<char>(key >> 7)};
        bytes.push_back('\0');
        pb::Request& request = found[match[1]];
        EXPECT_TRUE(request.ParseFromString(bytes));
        EXPECT_EQ(static_cast<uint32_t>(request.what_case()), number) << match[1];
    }
    return found;
}

/// What stands in `backquotes` in the rows of the table, and the right that its row needs.
std::multimap<std::string, std::string> rights_documented() {
    const std::regex row("\\| (any|read|append|admin) \\| (.*) \\|"), word("`(\\w+)`");
    std::multimap<std::string, std::string> found;
    for (const std::string& line : lines_of_file("docs/protocol.md")) {
        std::smatch match;
        if (!std::regex_match(line, match, row)) continue;
        const std::string text = match[2];
        for (std::sregex_iterator at(text.begin(), text.end(), word), end; at != end; ++at)
            found.emplace((*at)[1], match[1]);
    }
    return found;
}

bool lets(const Rights& rights, const std::string& needed) {
    if (needed == "any" || rights.admin) return true;
    return (needed == "read" && rights.read) || (needed == "append" && rights.append);
}

struct RightsTest : testing::Test {
    Stage stage;

    void start() {
        stage.options.settings.debug.faults = true;  // else `fault` is denied to everybody
        stage.start();
        ASSERT_TRUE(stage.lead());
    }
    Certified client(const Rights& rights) const {
        return {.cluster = stage.manifest.cluster_id, .rights = rights, .name = "ingest"};
    }
    /// Empty: it isn't answered at once, so it isn't denied.
    pb::Error refusal(const pb::Request& request) {
        const uint32_t stream = stage.ask(request);
        stage.run_for(milliseconds(2));
        const auto found = stage.heard.answers.find(stream);
        return found == stage.heard.answers.end() ? pb::Error() : found->second.error();
    }
    std::optional<proto::TailCode> end_of_tail() {
        stage.others.clear();
        const proto::TailOpen open{sizeof open, 0, proto::TailFrom::first, 0, 0, 0, 1u << 20};
        stage.deliver(stage.client(),
                      proto::make_frame(proto::FrameType::tail_open, 7, proto::fixed_bytes(open)), false);
        stage.run_for(milliseconds(2));
        proto::TailEnd end{};
        for (const Stage::Sent& sent : stage.others)
            if (sent.type() == proto::FrameType::tail_end && proto::read_fixed(sent.payload().view(), end))
                return end.code;
        return std::nullopt;
    }
    static pb::Request cursor(pb::CursorChange::Op op, const std::string& name, bool hold) {
        pb::Request request;
        pb::CursorChange& change = *request.mutable_change_cursor();
        change.set_op(op), change.set_name(name), change.set_lsn(1), change.set_hold(hold);
        return request;
    }
};

TEST_F(RightsTest, EachRequestNeedsWhatTheDocumentSays) {
    const auto requests = requests_there_are();
    const auto documented = rights_documented();
    ASSERT_GE(requests.size(), 25u);
    start();
    for (const Rights& rights : kRightsShown) {
        stage.be_client(client(rights));
        for (const auto& [name, request] : requests) {
            ASSERT_EQ(documented.count(name), 1u) << name << " stands once in the table of docs/protocol.md";
            const bool allowed = lets(rights, documented.find(name)->second);
            const Index end = stage.node().log_end().index;
            const pb::Error said = refusal(request);
            EXPECT_EQ(static_cast<Errc>(said.code()) != Errc::denied, allowed)
                << name << " by " << text_of(rights);
            EXPECT_EQ(said.what().find("doesn't know"), std::string::npos) << name << " has no row";
            if (!allowed) {
                EXPECT_EQ(stage.node().log_end().index, end) << name;
            }
            ASSERT_FALSE(stage.ended()) << name << ": " << stage.ended()->why;
        }
    }
}

TEST_F(RightsTest, AppendsAndTailsNeedTheirs) {
    start();
    for (const Rights& rights : kRightsShown) {
        stage.be_client(client(rights));
        const LogPoint before = stage.node().log_end();
        const auto code = stage.appended(Draft::of({"a", "b"})).code;
        const bool appends = rights.append || rights.admin, reads = rights.read || rights.admin;
        EXPECT_EQ(code, appends ? proto::AppendCode::committed : proto::AppendCode::denied)
            << text_of(rights);
        EXPECT_EQ(stage.node().log_end().index, before.index + (appends ? 1 : 0));
        EXPECT_EQ(end_of_tail(), reads ? proto::TailCode::end : proto::TailCode::denied) << text_of(rights);
    }
}

TEST_F(RightsTest, ADenialNamesTheClientAndTheRight) {
    start();
    stage.be_client(client(kReads));
    pb::Request request;
    request.mutable_trim()->set_before(1);
    const pb::Error said = stage.asked(request).error();
    EXPECT_EQ(said.what(), "client ingest may only read: this needs the right admin");
    EXPECT_NE(said.hint(), "");
}

// A reader could else let go of what somebody else must still see.
// To parse one that is made for it takes a second, in which a leader says nothing to the others.
TEST_F(RightsTest, LargeRequestsAreParsedForAdminsOnly) {
    start();
    pb::Request large;
    large.mutable_list_members();
    large.GetReflection()->MutableUnknownFields(&large)->AddLengthDelimited(999, std::string(10'000, 'x'));
    stage.be_client(client({.read = true, .append = true}));
    EXPECT_EQ(static_cast<Errc>(refusal(large).code()), Errc::denied);
    stage.be_client(client(Rights::all()));
    EXPECT_EQ(refusal(large).code(), 0u);
}

TEST_F(RightsTest, OnlyAnAdminMakesOrEndsAHold) {
    using Op = pb::CursorChange;
    start();
    const auto denied = [&](const Rights& rights, const pb::Request& request) {
        stage.be_client(client(rights));
        const pb::Answer said = stage.asked(request);
        EXPECT_TRUE(said.has_retained() || said.has_error());
        return said.has_error() && static_cast<Errc>(said.error().code()) == Errc::denied;
    };
    EXPECT_TRUE(denied(kReads, cursor(Op::SET, "backup", true)));
    EXPECT_FALSE(denied(Rights::all(), cursor(Op::SET, "backup", true)));
    EXPECT_TRUE(denied(kReads, cursor(Op::SET, "backup", false)));
    EXPECT_TRUE(denied(kReads, cursor(Op::REMOVE, "backup", false)));
    // The policy takes at once what it lets go of: only its own reader moves it.
    EXPECT_TRUE(denied(kReads, cursor(Op::ADVANCE, "backup", false)));
    EXPECT_FALSE(denied(Rights::all(), cursor(Op::SET, "ingest", true)));
    EXPECT_FALSE(denied(kReads, cursor(Op::ADVANCE, "ingest", false)));
    EXPECT_FALSE(denied(kReads, cursor(Op::SET, "mine", false)));
    EXPECT_FALSE(denied(kReads, cursor(Op::REMOVE, "mine", false)));
    EXPECT_TRUE(denied(kAppends, cursor(Op::ADVANCE, "backup", false)));
    EXPECT_TRUE(stage.node().state().retained().cursors().at("backup").hold);
}

TEST_F(RightsTest, OnlyAGatewayMayNameItsCaller) {
    start();
    stage.be_client(client(Rights::all()));
    ASSERT_TRUE(stage.asked(cursor(pb::CursorChange::SET, "backup", true)).has_retained());
    pb::Request advance = cursor(pb::CursorChange::ADVANCE, "backup", false);
    advance.set_caller("backup");
    for (const bool is_gateway : {false, true}) {
        Certified certified = client(kReads);
        certified.is_gateway = is_gateway;
        stage.be_client(certified);
        EXPECT_EQ(stage.asked(advance).has_retained(), is_gateway);
    }
}

// Whether a cursor holds is known when that is applied: who comes just before must not slip through.
TEST_F(RightsTest, AHoldThatIsUnderWayCounts) {
    start();
    stage.be_client(client(Rights::all()));
    stage.run_for(milliseconds(2));
    const io::ConnId admin = stage.client();
    stage.be_client(client(kReads));
    stage.run_for(milliseconds(2));
    const pb::Request hold = cursor(pb::CursorChange::SET, "backup", true);
    stage.deliver(admin,
                  proto::make_message_frame(proto::FrameType::request, 9, as_bytes(hold.SerializeAsString())),
                  false);
    const pb::Answer said = stage.asked(cursor(pb::CursorChange::SET, "backup", false));
    EXPECT_EQ(static_cast<Errc>(said.error().code()), Errc::unavailable);
    EXPECT_TRUE(stage.until([&] { return stage.node().state().retained().cursors().contains("backup"); }));
    EXPECT_TRUE(stage.node().state().retained().cursors().at("backup").hold);
}

TEST_F(RightsTest, AClientShowsACertificateOfThisClusterAndOfAClient) {
    start();
    Certified strange = client(Rights::all());
    strange.cluster.low ^= 1;
    const Certified member{
        .cluster = stage.manifest.cluster_id, .member = NodeId{2}, .rights = Rights::all()};
    for (const Certified& shown : {strange, member}) {
        stage.others.clear();
        stage.be_client(shown);
        stage.run_for(milliseconds(2));
        ASSERT_EQ(stage.others.size(), 1u);
        EXPECT_EQ(stage.others.front().type(), proto::FrameType::hello_no);
    }
}

// Whatever the reason that the network handed it on: a member that is told to use TLS speaks with nobody
// else.
TEST_F(RightsTest, WithTlsNobodyGetsInWithoutACertificate) {
    stage.options.settings.tls.folder = "/tls";
    stage.options.simulated = false;  // so that it minds where it listens: n1:7002 isn't loopback
    for (uint64_t id : {2, 3})
        stage.peer(id).certified = {.cluster = stage.manifest.cluster_id, .member = NodeId{id}};
    stage.start();
    ASSERT_TRUE(stage.lead());
    EXPECT_TRUE(stage.others.empty());  // not a word to the client that start() makes
    stage.be_client(client(kAppends));
    EXPECT_EQ(stage.appended(Draft::of({"a"})).code, proto::AppendCode::committed);
}

}  // namespace
}  // namespace raftd::sim
