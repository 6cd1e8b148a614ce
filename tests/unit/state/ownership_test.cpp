// Tests the fields of commands that take effect at feature level 6. A member of the previous release ignores them, so
// an effect at a lower level would make the members diverge.
#include "proto/gateways.h"
#include "tests/unit/state/rule_state.h"

namespace raftd::snapshot {
namespace {

struct Ownership : RuleState {
    using Rejection = state::RetentionResult::Rejection;

    void SetUp() override { daemon::apply(state, log.records(9)); }
    void raise_level() { apply(log.raise_feature(state::kOwnershipLevel)); }
    Rejection run(const std::string& text) {
        pb::Command command;
        EXPECT_TRUE(google::protobuf::TextFormat::ParseFromString(text, &command)) << text;
        const state::ApplyResult result = apply(log.add(command));
        return result.retention ? result.retention->rejection : Rejection::none;
    }
    Rejection advance_as(uint64_t client) {
        return run(
            fmt::format("request {{ change_cursor {{ op: ADVANCE name: 'c' lsn: 2 }} }} "
                        "cursor_writer {{ id: {} is_restricted: true effect: CLAIM }}",
                        client));
    }
    Rejection put_as(const std::string& name, uint64_t upto) {
        return run(fmt::format("request {{ put_checkpoint {{ name: '{}' upto: {} sha256: '{}' }} }}", name, upto,
                               std::string(32, 'h')));
    }
    void register_gateway(uint64_t id, uint64_t key) {
        run(fmt::format("request {{ change_gateway {{ id: {} incarnation: 1 key_id: {} }} }} cluster_id {{ low: 1 }}",
                        id, key));
    }
    const pb::TokenTable& tokens() const { return state.gateways().contents(ClusterId{0, 1}).tokens(); }
};

TEST_F(Ownership, FirstAdvanceClaimsACursor) {
    EXPECT_EQ(advance_as(1), Rejection::none);
    raise_level();
    EXPECT_EQ(advance_as(2), Rejection::none);
    EXPECT_EQ(advance_as(1), Rejection::other_owner);
    run("request { change_cursor { name: 'c' lsn: 1 } } cursor_writer { id: 3 effect: RELEASE }");
    EXPECT_EQ(advance_as(1), Rejection::none);
}

TEST_F(Ownership, NameLastsAsLongAsTheCheckpoints) {
    EXPECT_EQ(put_as("a", 1), Rejection::none);
    raise_level();
    EXPECT_EQ(put_as("a", 10), Rejection::beyond_end);
    EXPECT_EQ(put_as("b", 2), Rejection::none);
    for (const char* other : {"a", ""}) EXPECT_EQ(put_as(other, 3), Rejection::other_name);
    trim(5);
    EXPECT_EQ(put_as("a", 5), Rejection::none);
}

TEST_F(Ownership, RemovalRevokesAKeyThatNoOtherGatewayHas) {
    apply(log.change_members({1, 2, 3, 4}));
    register_gateway(4, 40);
    raise_level();
    register_gateway(1, 10), register_gateway(2, 10), register_gateway(3, 30);
    apply(log.change_members({1}));
    EXPECT_EQ(tokens().revoked_keys_size(), 1);
    EXPECT_TRUE(proto::is_key_revoked(tokens(), 30));
}

}  // namespace
}  // namespace raftd::snapshot
