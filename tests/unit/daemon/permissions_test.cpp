// Who may do what (P9): every request that lib/proto/control.proto has, asked by clients of each right,
// against the table of docs/protocol.md. The test fails if a request is missing there, or if a member carries
// it out for a client without the right.
#include <gtest/gtest.h>

#include <fstream>
#include <regex>

#include "tests/unit/daemon/node_harness.h"

namespace raftd::sim {
namespace {

constexpr Permissions kReadOnly{.read = true}, kAppendOnly{.append = true},
    kReadAppend{.read = true, .append = true};
const Permissions kPermissionSets[] = {kReadOnly, kAppendOnly, kReadAppend, Permissions::all()};

std::vector<std::string> read_source_lines(const std::string& path) {
    std::ifstream file(RAFTD_SOURCE_DIR "/" + path);
    std::vector<std::string> lines;
    for (std::string line; std::getline(file, line);) lines.push_back(line);
    return lines;
}

/// All of them, empty, by name.
std::map<std::string, pb::Request> all_request_types() {
    const std::regex field("    \\w+ (\\w+) = (\\d+);.*");
    std::map<std::string, pb::Request> result;
    bool inside = false;
    for (const std::string& line : read_source_lines("lib/proto/control.proto")) {
        if (line.starts_with("message ")) inside = line == "message Request {";
        std::smatch match;
        if (!inside || !std::regex_match(line, match, field)) continue;
        const auto number = static_cast<uint32_t>(std::stoul(match[2]));
        // A message without content: its number and wire type 2, as a varint of one or two bytes, and a 0.
        const uint32_t key = number << 3 | 2;
        std::string bytes(1, static_cast<char>(key & 0x7f));
        if (key > 0x7f) bytes = {static_cast<char>((key & 0x7f) | 0x80), static_cast<char>(key >> 7)};
        bytes.push_back('\0');
        pb::Request& request = result[match[1]];
        EXPECT_TRUE(request.ParseFromString(bytes));
        EXPECT_EQ(static_cast<uint32_t>(request.body_case()), number) << match[1];
    }
    return result;
}

/// What stands in `backquotes` in the rows of the table, and the right that its row needs.
std::multimap<std::string, std::string> documented_permissions() {
    const std::regex row("\\| (any|read|append|admin) \\| (.*) \\|"), word("`(\\w+)`");
    std::multimap<std::string, std::string> result;
    for (const std::string& line : read_source_lines("docs/protocol.md")) {
        std::smatch match;
        if (!std::regex_match(line, match, row)) continue;
        const std::string text = match[2];
        for (std::sregex_iterator at(text.begin(), text.end(), word), end; at != end; ++at)
            result.emplace((*at)[1], match[1]);
    }
    return result;
}

bool is_permitted(const Permissions& permissions, const std::string& needed) {
    if (needed == "any" || permissions.admin) return true;
    return (needed == "read" && permissions.read) || (needed == "append" && permissions.append);
}

struct RightsTest : testing::Test {
    NodeHarness harness;

    void start() {
        harness.options.settings.debug.faults = true;  // else `fault` is denied to everybody
        harness.start();
        ASSERT_TRUE(harness.wait_for_leadership());
    }
    Principal make_principal(const Permissions& permissions) const {
        return {.cluster = harness.genesis.cluster_id, .permissions = permissions, .name = "ingest"};
    }
    /// Empty: it isn't answered at once, so it isn't denied.
    pb::Error immediate_error(const pb::Request& request) {
        const uint32_t stream = harness.send_request(request);
        harness.run_for(milliseconds(2));
        const auto iter = harness.responses.control.find(stream);
        return iter == harness.responses.control.end() ? pb::Error() : iter->second.error();
    }
    std::optional<proto::TailCode> tail_end_code() {
        harness.unhandled.clear();
        const proto::TailOpen open{sizeof open, 0, proto::TailFrom::first, 0, 0, 0, 1u << 20};
        harness.deliver(harness.client(),
                        proto::make_frame(proto::FrameType::tail_open, 7, proto::fixed_bytes(open)), false);
        harness.run_for(milliseconds(2));
        proto::TailEnd end{};
        for (const NodeHarness::SentFrame& sent : harness.unhandled)
            if (sent.type() == proto::FrameType::tail_end && proto::read_fixed(sent.payload().view(), end))
                return end.code;
        return std::nullopt;
    }
    static pb::Request cursor_request(pb::CursorChange::Op op, const std::string& name, bool hold) {
        pb::Request request;
        pb::CursorChange& change = *request.mutable_change_cursor();
        change.set_op(op), change.set_name(name), change.set_lsn(1), change.set_hold(hold);
        return request;
    }
};

TEST_F(RightsTest, EachRequestNeedsWhatTheDocumentSays) {
    const auto requests = all_request_types();
    const auto documented = documented_permissions();
    ASSERT_GE(requests.size(), 25u);
    start();
    for (const Permissions& permissions : kPermissionSets) {
        harness.reconnect_client(make_principal(permissions));
        for (const auto& [name, request] : requests) {
            ASSERT_EQ(documented.count(name), 1u) << name << " stands once in the table of docs/protocol.md";
            const bool allowed = is_permitted(permissions, documented.find(name)->second);
            const Index end = harness.node().log_end().index;
            const pb::Error error = immediate_error(request);
            EXPECT_EQ(static_cast<Errc>(error.code()) != Errc::denied, allowed)
                << name << " by " << text_of(permissions);
            EXPECT_EQ(error.message().find("doesn't know"), std::string::npos) << name << " has no row";
            if (!allowed) {
                EXPECT_EQ(harness.node().log_end().index, end) << name;
            }
            ASSERT_FALSE(harness.exit_status()) << name << ": " << harness.exit_status()->message;
        }
    }
}

TEST_F(RightsTest, AppendsAndTailsNeedTheirs) {
    start();
    for (const Permissions& permissions : kPermissionSets) {
        harness.reconnect_client(make_principal(permissions));
        const LogPoint before = harness.node().log_end();
        const auto code = harness.append_and_wait(AppendDraft::of({"a", "b"})).code;
        const bool can_append = permissions.append || permissions.admin,
                   can_read = permissions.read || permissions.admin;
        EXPECT_EQ(code, can_append ? proto::AppendCode::committed : proto::AppendCode::denied)
            << text_of(permissions);
        EXPECT_EQ(harness.node().log_end().index, before.index + (can_append ? 1 : 0));
        EXPECT_EQ(tail_end_code(), can_read ? proto::TailCode::end : proto::TailCode::denied)
            << text_of(permissions);
    }
}

TEST_F(RightsTest, ADenialNamesTheClientAndTheRight) {
    start();
    harness.reconnect_client(make_principal(kReadOnly));
    pb::Request request;
    request.mutable_trim()->set_before(1);
    const pb::Error error = harness.rpc(request).error();
    EXPECT_EQ(error.message(), "client ingest may only read: this needs the right admin");
    EXPECT_NE(error.hint(), "");
}

// A reader could else let go of what somebody else must still see.
// To parse one that is made for it takes a second, in which a leader says nothing to the others.
TEST_F(RightsTest, LargeRequestsAreParsedForAdminsOnly) {
    start();
    pb::Request large;
    large.mutable_list_members();
    large.GetReflection()->MutableUnknownFields(&large)->AddLengthDelimited(999, std::string(10'000, 'x'));
    harness.reconnect_client(make_principal({.read = true, .append = true}));
    EXPECT_EQ(static_cast<Errc>(immediate_error(large).code()), Errc::denied);
    harness.reconnect_client(make_principal(Permissions::all()));
    EXPECT_EQ(immediate_error(large).code(), 0u);
}

TEST_F(RightsTest, OnlyAnAdminMakesOrEndsAHold) {
    using Op = pb::CursorChange;
    start();
    const auto is_denied = [&](const Permissions& permissions, const pb::Request& request) {
        harness.reconnect_client(make_principal(permissions));
        const pb::Response response = harness.rpc(request);
        EXPECT_TRUE(response.has_retained() || response.has_error());
        return response.has_error() && static_cast<Errc>(response.error().code()) == Errc::denied;
    };
    EXPECT_TRUE(is_denied(kReadOnly, cursor_request(Op::SET, "backup", true)));
    EXPECT_FALSE(is_denied(Permissions::all(), cursor_request(Op::SET, "backup", true)));
    EXPECT_TRUE(is_denied(kReadOnly, cursor_request(Op::SET, "backup", false)));
    EXPECT_TRUE(is_denied(kReadOnly, cursor_request(Op::REMOVE, "backup", false)));
    // The policy takes at once what it lets go of: only its own reader moves it.
    EXPECT_TRUE(is_denied(kReadOnly, cursor_request(Op::ADVANCE, "backup", false)));
    EXPECT_FALSE(is_denied(Permissions::all(), cursor_request(Op::SET, "ingest", true)));
    EXPECT_FALSE(is_denied(kReadOnly, cursor_request(Op::ADVANCE, "ingest", false)));
    EXPECT_FALSE(is_denied(kReadOnly, cursor_request(Op::SET, "mine", false)));
    EXPECT_FALSE(is_denied(kReadOnly, cursor_request(Op::REMOVE, "mine", false)));
    EXPECT_TRUE(is_denied(kAppendOnly, cursor_request(Op::ADVANCE, "backup", false)));
    EXPECT_TRUE(harness.node().state().retention().cursors().at("backup").hold);
}

TEST_F(RightsTest, OnlyAGatewayMayNameItsCaller) {
    start();
    harness.reconnect_client(make_principal(Permissions::all()));
    ASSERT_TRUE(harness.rpc(cursor_request(pb::CursorChange::SET, "backup", true)).has_retained());
    pb::Request advance = cursor_request(pb::CursorChange::ADVANCE, "backup", false);
    advance.set_caller("backup");
    for (const bool is_gateway : {false, true}) {
        Principal principal = make_principal(kReadOnly);
        principal.is_gateway = is_gateway;
        harness.reconnect_client(principal);
        EXPECT_EQ(harness.rpc(advance).has_retained(), is_gateway);
    }
}

// Whether a cursor holds is known when that is applied: who comes just before must not slip through.
TEST_F(RightsTest, AHoldThatIsUnderWayCounts) {
    start();
    harness.reconnect_client(make_principal(Permissions::all()));
    harness.run_for(milliseconds(2));
    const io::ConnId admin = harness.client();
    harness.reconnect_client(make_principal(kReadOnly));
    harness.run_for(milliseconds(2));
    const pb::Request hold = cursor_request(pb::CursorChange::SET, "backup", true);
    harness.deliver(
        admin, proto::make_message_frame(proto::FrameType::request, 9, as_bytes(hold.SerializeAsString())),
        false);
    const pb::Response response = harness.rpc(cursor_request(pb::CursorChange::SET, "backup", false));
    EXPECT_EQ(static_cast<Errc>(response.error().code()), Errc::unavailable);
    EXPECT_TRUE(
        harness.run_until([&] { return harness.node().state().retention().cursors().contains("backup"); }));
    EXPECT_TRUE(harness.node().state().retention().cursors().at("backup").hold);
}

TEST_F(RightsTest, AClientShowsACertificateOfThisClusterAndOfAClient) {
    start();
    Principal foreign = make_principal(Permissions::all());
    foreign.cluster.low ^= 1;
    const Principal member{
        .cluster = harness.genesis.cluster_id, .member = NodeId{2}, .permissions = Permissions::all()};
    for (const Principal& principal : {foreign, member}) {
        harness.unhandled.clear();
        harness.reconnect_client(principal);
        harness.run_for(milliseconds(2));
        ASSERT_EQ(harness.unhandled.size(), 1u);
        EXPECT_EQ(harness.unhandled.front().type(), proto::FrameType::hello_reject);
    }
}

// Whatever the reason that the network handed it on: a member that is told to use TLS speaks with nobody
// else.
TEST_F(RightsTest, WithTlsNobodyGetsInWithoutACertificate) {
    harness.options.settings.tls.folder = "/tls";
    harness.options.simulated = false;  // so that it minds where it listens: n1:7002 isn't loopback
    for (uint64_t id : {2, 3})
        harness.peer(id).principal = {.cluster = harness.genesis.cluster_id, .member = NodeId{id}};
    harness.start();
    ASSERT_TRUE(harness.wait_for_leadership());
    EXPECT_TRUE(harness.unhandled.empty());  // not a word to the client that start() makes
    harness.reconnect_client(make_principal(kAppendOnly));
    EXPECT_EQ(harness.append_and_wait(AppendDraft::of({"a"})).code, proto::AppendCode::committed);
}

}  // namespace
}  // namespace raftd::sim
