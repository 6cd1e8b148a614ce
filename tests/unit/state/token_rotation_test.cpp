// Tests the rows of names with two tokens. Revoking the wrong one would cause an outage and leave a leaked token valid,
// and a previous token that escaped the limits would let the state grow beyond its bound.
// The fixture reloads the state after every entry.
#include <gtest/gtest.h>

#include "proto/gateways.h"
#include "tests/unit/state/rule_state.h"

namespace raftd::snapshot {
namespace {

struct TokenRotation : RuleState {
    void raise_level() { apply(log.raise_feature(proto::kTokenRotationLevel)); }
    const pb::TokenTable& table() const { return state.gateways().contents({1, 1}).tokens(); }
    /// Applies ChangeTokens in text format. Returns false if it exceeds a limit.
    bool accepts(const std::string& changes) {
        pb::Request request;
        EXPECT_TRUE(google::protobuf::TextFormat::ParseFromString(changes, request.mutable_change_tokens()));
        apply(log.add_gateway_request(request));
        return table().version() == raw(state.applied());
    }
    /// Applies ChangeTokens, and returns the rows.
    std::string rows_after(const std::string& changes) {
        EXPECT_TRUE(accepts(changes));
        std::string rows;
        for (const pb::TokenInfo& row : table().tokens()) rows += row.ShortDebugString();
        return rows;
    }
};

TEST_F(TokenRotation, HashRevokesOnlyItsOwnToken) {
    const std::string both = R"(name: "a" permissions: "read" hash: "2" previous { permissions: "admin" hash: "1" })";
    accepts("put { name: 'a' hash: '1' }");
    EXPECT_NE(rows_after("revoke_hashes: '1'"), "") << "a member of the previous release ignores the field";
    raise_level();

    for (const auto& [request, rest] :
         std::map<std::string, std::string>{{"revoke_hashes: '1'", R"(name: "a" permissions: "read" hash: "2")"},
                                            {"revoke_hashes: '2'", R"(name: "a" permissions: "admin" hash: "1")"},
                                            {"revoke_hashes: '3'", both},
                                            {"revoke_hashes: ['1', '2']", ""},
                                            {"revoke: 'a' revoke_hashes: '1'", ""}}) {
        accepts("put { " + both + " }");
        EXPECT_EQ(rows_after(request), rest) << request;
    }
}

TEST_F(TokenRotation, PreviousTokenCountsTowardTheLimits) {
    raise_level();
    const std::string permissions(proto::kTokenPermissionBytesMax, 'x');
    EXPECT_FALSE(accepts("put { name: 'a' permissions: 'x' previous { permissions: '" + permissions + "' } }"));

    std::string all;
    for (uint64_t number = 0; number < proto::kTokensMax / 2; ++number)
        all += fmt::format("put {{ name: '{0}' hash: 'new{0}' previous {{ hash: 'old{0}' }} }} ", number);
    EXPECT_TRUE(accepts(all));
    EXPECT_FALSE(accepts("put { name: 'extra' }"));
    EXPECT_TRUE(accepts("revoke_hashes: 'old0' put { name: 'extra' }"));
}

}  // namespace
}  // namespace raftd::snapshot
