// Members that should be the same and aren't: which one notices, and that nothing is trimmed meanwhile.
#include <gtest/gtest.h>

#include "tests/support/stage.h"

namespace raftd::sim {
namespace {

struct DifferenceTest : testing::Test {
    Stage stage;

    void SetUp() override {
        stage.options.state_limits.archive = {.bytes = 4u << 20, .entries = 8};
        stage.start();
        ASSERT_TRUE(stage.lead());
    }
    bool has_alarm(const std::string& alarm) {
        return stage.node().dump().find("alarm=" + alarm) != std::string::npos;
    }
    void append(int count) {
        for (int i = 0; i < count; ++i)
            ASSERT_EQ(stage.appended(Draft::of({"record"})).code, proto::AppendCode::committed);
    }
    /// Appends until an archive ends, and it is made; returns its last entry.
    uint64_t end_archive() {
        const daemon::State& state = stage.node().state();
        do {
            append(1);
            EXPECT_TRUE(stage.until([&] { return state.applied() == stage.node().log_end().index; }));
        } while (state.archives().open().entries != 0);
        EXPECT_TRUE(stage.until([&] {
            const auto* taken = stage.node().snapshot();
            return taken != nullptr && taken->at.index == state.applied();
        }));
        return raw(state.applied());
    }
    /// From now on n2 says that its newest archive ends there, with this state.
    void claim(uint64_t end, uint64_t digest) {
        stage.peer(2).adds.archive_end = end;
        stage.peer(2).adds.state_digest = digest;
    }
    std::string events() {
        pb::Request request;
        request.mutable_events();
        std::string lines;
        const pb::Answer answer = stage.asked(request);
        for (const pb::MemberEvent& event : answer.events().events()) lines += event.line() + "\n";
        return lines;
    }
    pb::Answer trim(uint64_t before) {
        pb::Request request;
        request.mutable_trim()->set_before(before);
        return stage.asked(request);
    }
};

// What somebody must look at may be among it.
TEST_F(DifferenceTest, NothingIsTrimmedUntilTheMemberIsRemoved) {
    append(10);
    LogPoint other = *stage.node().log_at(stage.node().core().view().commit);
    other.chain ^= 1;
    stage.peer(3).claims = other;
    ASSERT_TRUE(stage.until([&] { return has_alarm("chain_mismatch"); }));
    pb::Request policy;
    policy.mutable_change_retention()->set_records(2);
    ASSERT_FALSE(stage.asked(policy).has_error());
    append(30);
    stage.run_for(seconds(5));
    const pb::Answer refused = trim(5);
    EXPECT_EQ(static_cast<Errc>(refused.error().code()), Errc::conflict);
    EXPECT_NE(refused.error().what().find("n3"), std::string::npos) << refused.error().what();
    EXPECT_EQ(stage.node().state().first_lsn(), Lsn{1});

    ASSERT_TRUE(stage.asked(stage.members_wanted({1, 2}, {})).has_member_list());
    EXPECT_TRUE(stage.until([&] { return stage.node().state().first_lsn() > Lsn{1}; }));
    EXPECT_FALSE(trim(35).has_error());
}

TEST_F(DifferenceTest, EqualStatesAreNothingToTell) {
    const uint64_t end = end_archive();
    claim(end, stage.node().snapshot()->state.digest());
    stage.run_for(seconds(2));
    EXPECT_FALSE(stage.node().says_members_differ());
}

TEST_F(DifferenceTest, AnotherStateWhereAnArchiveEndedIsAnAlarm) {
    const uint64_t end = end_archive();
    claim(end, stage.node().snapshot()->state.digest() ^ 1);
    ASSERT_TRUE(
        stage.until([&] { return has_alarm("state_mismatch member=n2 entry=" + std::to_string(end)); }));
    EXPECT_TRUE(stage.node().says_members_differ());
    EXPECT_NE(events().find("states_differ peer=n2"), std::string::npos);
}

// Each answer says it again.
TEST_F(DifferenceTest, AnotherStateIsToldOnce) {
    const uint64_t end = end_archive();
    claim(end, stage.node().snapshot()->state.digest() ^ 1);
    stage.run_for(seconds(1));
    const std::string told = events();
    EXPECT_NE(told.find("states_differ"), std::string::npos);
    EXPECT_EQ(told.find("states_differ"), told.rfind("states_differ"));
}

TEST_F(DifferenceTest, AStateWithoutADigestIsNotAnotherOne) {
    claim(end_archive(), 0);
    stage.run_for(seconds(1));
    EXPECT_FALSE(stage.node().says_members_differ());
}

// Else a rolling restart, which is what one does after an alarm, would let trims go on.
TEST_F(DifferenceTest, ARestartDoesNotForgetWhatTheStateWas) {
    const uint64_t end = end_archive();
    stage.start();
    ASSERT_TRUE(stage.lead());
    claim(end, stage.node().snapshot()->state.digest() ^ 1);
    EXPECT_TRUE(stage.until([&] { return has_alarm("state_mismatch member=n2"); }));
}

// Where archives end is part of the state.
TEST_F(DifferenceTest, AnArchiveThatEndsElsewhereIsADifferenceToo) {
    claim(end_archive() - 1, 0);
    EXPECT_TRUE(stage.until([&] { return has_alarm("state_mismatch member=n2"); }));
}

}  // namespace
}  // namespace raftd::sim
