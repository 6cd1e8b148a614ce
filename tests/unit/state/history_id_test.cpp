// Tests which offered number becomes that of a history. If the number changed, every later save would be refused. If a
// restored cluster kept it, two restores of one backup would count as one history.
// The fixture reloads the state after every entry.
#include <gtest/gtest.h>

#include "tests/unit/state/rule_state.h"

namespace raftd::snapshot {
namespace {

struct HistoryIdState : RuleState {
    /// Applies a raise to `level` that offers `id`. Returns the number that the offer's genesis then has.
    uint64_t offer(const state::HistoryId& id, uint32_t level = state::kHistoryIdLevel) {
        pb::Command command;
        command.mutable_request()->mutable_raise_feature()->set_to(level);
        command.set_history_genesis(id.genesis);
        command.set_history_number(id.number);
        apply(log.add(command));
        return state.history_id().number_for(id.genesis);
    }
};

TEST_F(HistoryIdState, FirstNumberForAGenesisStays) {
    EXPECT_EQ(offer({1, 10}, state::kHistoryIdLevel - 1), 0U) << "a member of the previous release ignores it";
    EXPECT_EQ(offer({1, 11}), 11U);
    apply(log.take_snapshot());
    EXPECT_EQ(offer({1, 12}), 11U);

    EXPECT_EQ(state.history_id().number_for(2), 0U) << "a restored cluster has another genesis";
    EXPECT_EQ(offer({2, 13}), 13U);
}

}  // namespace
}  // namespace raftd::snapshot
