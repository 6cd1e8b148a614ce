// Tests authorization (P9). Sends every request in lib/proto/control.proto with each set of permissions and
// compares the outcome with the table in docs/reference/protocol.md. Fails if the table omits a request or if a member
// executes a request without the required permission.
#include <gtest/gtest.h>

#include <fstream>
#include <regex>

#include "tests/unit/daemon/node_harness.h"

namespace raftd::sim {
namespace {

const Permissions kReadOnly{.read = true}, kAppendOnly{.append = true}, kReadAppend{.read = true, .append = true};
const Permissions kPermissionSets[] = {kReadOnly, kAppendOnly, kReadAppend, Permissions::all(), {.monitor = true}};

std::vector<std::string> read_source_lines(const std::string& path) {
    std::ifstream file(RAFTD_SOURCE_DIR "/" + path);
    std::vector<std::string> lines;
    for (std::string line; std::getline(file, line);) lines.push_back(line);
    return lines;
}

/// Returns an empty request of every type, by field name.
std::map<std::string, pb::Request> all_request_types() {
    const std::regex field("    \\w+ (\\w+) = (\\d+);.*");
    std::map<std::string, pb::Request> result;
    bool inside = false;
    for (const std::string& line : read_source_lines("lib/proto/control.proto")) {
        if (line.starts_with("message ")) inside = line == "message Request {";
        std::smatch match;
        if (!inside || !std::regex_match(line, match, field)) continue;
        const auto number = static_cast<uint32_t>(std::stoul(match[2]));
        // Encode an empty message: the field number and wire type 2 as a one- or two-byte varint, then length
        // 0.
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

/// Maps each backquoted word in the documented table to the permission of its row.
std::multimap<std::string, std::string> documented_permissions() {
    const std::regex row("\\| (any|monitor|read|append|admin|gateway) \\| (.*) \\|"), word("`(\\w+)`");
    std::multimap<std::string, std::string> result;
    for (const std::string& line : read_source_lines("docs/reference/protocol.md")) {
        std::smatch match;
        if (!std::regex_match(line, match, row)) continue;
        const std::string text = match[2];
        for (std::sregex_iterator at(text.begin(), text.end(), word), end; at != end; ++at)
            result.emplace((*at)[1], match[1]);
    }
    return result;
}

bool is_permitted(const Permissions& permissions, const std::string& needed) {
    if (needed == "gateway") return false;
    if (needed == "any" || permissions.admin) return true;
    if (needed == "monitor") return permissions.monitor || permissions.read;
    return (needed == "read" && permissions.read) || (needed == "append" && permissions.append);
}

struct PermissionsTest : testing::Test {
    NodeHarness harness;

    void start() {
        harness.options.settings.debug.faults = true;  // otherwise `fault` is always denied
        harness.start();
        ASSERT_TRUE(harness.wait_for_leadership());
    }
    Principal make_principal(const Permissions& permissions) const {
        return {.cluster = harness.genesis.cluster_id, .permissions = permissions, .name = "ingest"};
    }
    /// Sends `request` and returns its error. Returns an empty error if there is no immediate response, which
    /// means that the request was not denied.
    pb::Error immediate_error(const pb::Request& request) {
        const uint32_t stream = harness.send_request(request);
        harness.run_for(milliseconds(2));
        const auto iter = harness.responses.control.find(stream);
        return iter == harness.responses.control.end() ? pb::Error() : iter->second.error();
    }
    std::optional<proto::TailCode> tail_end_code() {
        harness.unhandled.clear();
        const proto::TailOpen open{sizeof open, 0, proto::TailFrom::first, 0, 0, 0, 1u << 20};
        harness.deliver(harness.client(), proto::make_frame(proto::FrameType::tail_open, 7, proto::fixed_bytes(open)),
                        false);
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

TEST_F(PermissionsTest, EachRequestRequiresDocumentedPermission) {
    auto requests = all_request_types();
    for (const char* name : {"change_gateway", "keep", "note_clock"}) requests.erase(name);  // only in commands
    const auto documented = documented_permissions();
    ASSERT_GE(requests.size(), 25u);
    start();
    for (const Permissions& permissions : kPermissionSets) {
        harness.reconnect_client(make_principal(permissions));
        for (const auto& [name, request] : requests) {
            ASSERT_EQ(documented.count(name), 1u) << name << " must appear exactly once in docs/reference/protocol.md";
            const bool allowed = is_permitted(permissions, documented.find(name)->second);
            const Index end = harness.node().log_end().index;
            const pb::Error error = immediate_error(request);
            EXPECT_EQ(static_cast<Errc>(error.code()) != Errc::denied, allowed)
                << name << " by " << text_of(permissions);
            EXPECT_EQ(error.message().find("does not support"), std::string::npos) << name << " has no route";
            if (!allowed) {
                EXPECT_EQ(harness.node().log_end().index, end) << name;
            }
            ASSERT_FALSE(harness.exit_status()) << name << ": " << harness.exit_status()->message;
        }
    }
}

TEST_F(PermissionsTest, AppendsAndTailsRequirePermission) {
    start();
    for (const Permissions& permissions : kPermissionSets) {
        harness.reconnect_client(make_principal(permissions));
        const LogPoint before = harness.node().log_end();
        const auto code = harness.append_and_wait(AppendDraft::of({"a", "b"})).code;
        const bool can_append = permissions.append || permissions.admin,
                   can_read = permissions.read || permissions.admin;
        EXPECT_EQ(code, can_append ? proto::AppendCode::committed : proto::AppendCode::denied) << text_of(permissions);
        EXPECT_EQ(harness.node().log_end().index, before.index + (can_append ? 1 : 0));
        EXPECT_EQ(tail_end_code(), can_read ? proto::TailCode::end : proto::TailCode::denied) << text_of(permissions);
    }
}

// The check of a batch's topic would deny it too, but only after the member has parsed the batch.
TEST_F(PermissionsTest, AppendIsDeniedBeforeItIsParsed) {
    start();
    harness.reconnect_client(make_principal(*parse_permissions("read")));
    AppendDraft malformed = AppendDraft::of({"a"});
    malformed.header.kind = EntryKind::noop;
    EXPECT_EQ(harness.append_and_wait(malformed).code, proto::AppendCode::denied);
}

TEST_F(PermissionsTest, DenialNamesClientAndPermission) {
    start();
    harness.reconnect_client(make_principal(kReadOnly));
    pb::Request request;
    request.mutable_trim()->set_before(1);
    const pb::Error error = harness.rpc(request).error();
    EXPECT_EQ(error.message(), "client ingest lacks the admin permission (granted: read)");
    EXPECT_NE(error.hint(), "");
}

// Otherwise a reader could hide a failing backup, or invent one.
TEST_F(PermissionsTest, OnlyAdminReportsAsASaver) {
    start();
    pb::Request report, status;
    report.mutable_end_backup()->set_problem("forged");
    report.mutable_end_backup()->set_has_gap(true);
    status.mutable_status();
    harness.reconnect_client(make_principal(kReadAppend));
    EXPECT_TRUE(harness.rpc(report).has_backup_ended());
    report.mutable_end_backup()->set_saver(1);
    EXPECT_EQ(static_cast<Errc>(harness.rpc(report).error().code()), Errc::denied);
    const pb::Status unchanged = harness.rpc(status).status();
    EXPECT_FALSE(unchanged.has_backup());
    EXPECT_EQ(std::ranges::count(unchanged.alarms(), "backup_gap"), 0);
    harness.reconnect_client(make_principal(Permissions::all()));
    EXPECT_TRUE(harness.rpc(report).has_backup_ended());
    EXPECT_EQ(harness.rpc(status).status().backup().problem(), "forged");
}

// A crafted request can take a second to parse, during which a leader sends no heartbeats.
TEST_F(PermissionsTest, LargeRequestsAreParsedForAdminsOnly) {
    start();
    const auto is_parsed = [&](const Permissions& permissions, size_t bytes) {
        pb::Request large;
        large.mutable_list_members();
        large.GetReflection()->MutableUnknownFields(&large)->AddLengthDelimited(999, std::string(bytes, 'x'));
        harness.reconnect_client(make_principal(permissions));
        return static_cast<Errc>(immediate_error(large).code()) != Errc::denied;
    };
    EXPECT_FALSE(is_parsed(kReadOnly, 10'000));
    EXPECT_FALSE(is_parsed(kReadAppend, 10'000));
    EXPECT_TRUE(is_parsed(Permissions::all(), 300'000));

    // The exception is a list of topics to create. The invalid names make the member respond immediately.
    const auto is_creation_denied = [&](const Permissions& permissions, uint64_t count) {
        pb::Request large;
        for (uint64_t i = 0; i < count; ++i) large.mutable_create_topics()->add_names("not a name");
        large.mutable_create_topics()->set_creates_partitions(true);
        harness.reconnect_client(make_principal(permissions));
        return harness.rpc(large).error().code() == static_cast<uint32_t>(Errc::denied);
    };
    EXPECT_FALSE(is_creation_denied(kReadAppend, kTopicsPerCommandMax));
    EXPECT_TRUE(is_creation_denied(kReadAppend, kTopicsPerCommandMax + 1));
    EXPECT_TRUE(is_creation_denied(kReadOnly, kTopicsPerCommandMax));
}

// Otherwise a reader could release records that another consumer has not read yet.
TEST_F(PermissionsTest, OnlyAdminCreatesOrRemovesHold) {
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
    // Retention immediately trims what a hold releases, so only the client with the cursor's name may advance
    // it.
    EXPECT_TRUE(is_denied(kReadOnly, cursor_request(Op::ADVANCE, "backup", false)));
    EXPECT_FALSE(is_denied(Permissions::all(), cursor_request(Op::SET, "ingest", true)));
    EXPECT_FALSE(is_denied(kReadOnly, cursor_request(Op::ADVANCE, "ingest", false)));
    EXPECT_FALSE(is_denied(kReadOnly, cursor_request(Op::SET, "mine", false)));
    EXPECT_FALSE(is_denied(kReadOnly, cursor_request(Op::REMOVE, "mine", false)));
    EXPECT_TRUE(is_denied(kAppendOnly, cursor_request(Op::ADVANCE, "backup", false)));
    EXPECT_TRUE(harness.node().state().retention().cursors().of_log().at("backup").hold);
}

TEST_F(PermissionsTest, OnlyAGatewayMayNameItsCaller) {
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

TEST_F(PermissionsTest, OnlyAnAdminOverridesAPrefixRule) {
    start();
    harness.reconnect_client(make_principal(Permissions::all()));
    pb::Request rule;
    rule.mutable_change_rule()->set_pattern("audit.*");
    rule.mutable_change_rule()->set_age_ms(1'000'000);
    ASSERT_TRUE(harness.rpc(rule).has_retained());

    pb::Request creation;
    creation.mutable_create_topics()->add_names("audit.logins");
    creation.mutable_create_topics()->mutable_settings()->set_retention_ms(1);
    Principal writer = make_principal(kReadAppend);
    harness.reconnect_client(writer);
    EXPECT_EQ(static_cast<Reason>(harness.rpc(creation).error().reason()), Reason::policy_violation);
    creation.set_caller_permissions("admin");
    EXPECT_EQ(static_cast<Reason>(harness.rpc(creation).error().reason()), Reason::policy_violation);

    writer.is_gateway = true;
    harness.reconnect_client(writer);
    EXPECT_TRUE(harness.rpc(creation).has_topics());
}

// A hold is known only once its entry is applied. A request that arrives just before that must not bypass it.
TEST_F(PermissionsTest, InFlightHoldCannotBeBypassed) {
    start();
    harness.reconnect_client(make_principal(Permissions::all()));
    harness.run_for(milliseconds(2));
    const io::ConnId admin = harness.client();
    harness.reconnect_client(make_principal(kReadOnly));
    harness.run_for(milliseconds(2));
    const pb::Request hold = cursor_request(pb::CursorChange::SET, "backup", true);
    harness.deliver(admin, proto::make_message_frame(proto::FrameType::request, 9, as_bytes(hold.SerializeAsString())),
                    false);
    const pb::Response response = harness.rpc(cursor_request(pb::CursorChange::SET, "backup", false));
    EXPECT_EQ(static_cast<Errc>(response.error().code()), Errc::unavailable);
    EXPECT_TRUE(
        harness.run_until([&] { return harness.node().state().retention().cursors().of_log().contains("backup"); }));
    EXPECT_TRUE(harness.node().state().retention().cursors().of_log().at("backup").hold);
}

TEST_F(PermissionsTest, InFlightHoldCannotBeBypassedThroughAGatewayWithoutTls) {
    start();
    harness.run_for(milliseconds(2));
    const pb::Request hold = cursor_request(pb::CursorChange::SET, "backup", true);
    harness.deliver(harness.client(), message_frame(proto::FrameType::request, 9999, hold), false);
    pb::Request release = cursor_request(pb::CursorChange::SET, "backup", false);
    release.set_caller("reader");
    release.set_caller_permissions("read");
    EXPECT_EQ(static_cast<Errc>(harness.rpc(release).error().code()), Errc::unavailable);
    ASSERT_TRUE(harness.run_until([&] { return harness.responses.control.contains(9999); }));
    EXPECT_EQ(static_cast<Errc>(harness.rpc(release).error().code()), Errc::denied);
    EXPECT_TRUE(harness.node().state().retention().cursors().of_log().at("backup").hold);
}

TEST_F(PermissionsTest, RejectsForeignOrMemberCertificateAsClient) {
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

// A member that is configured for TLS must drop such a connection even if the network layer lets it through.
TEST_F(PermissionsTest, TlsRequiresClientCertificate) {
    harness.options.settings.tls.dir = "/tls";
    harness.options.simulated = false;  // enables the address check: n1:7002 is not loopback
    for (uint64_t id : {2, 3})
        harness.peer(id).principal = {.cluster = harness.genesis.cluster_id, .member = NodeId{id}};
    harness.start();
    ASSERT_TRUE(harness.wait_for_leadership());
    EXPECT_TRUE(harness.unhandled.empty());  // nothing is sent to the client that start() connects
    harness.reconnect_client(make_principal(kAppendOnly));
    EXPECT_EQ(harness.append_and_wait(AppendDraft::of({"a"})).code, proto::AppendCode::committed);
}

}  // namespace
}  // namespace raftd::sim
