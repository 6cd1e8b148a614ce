#include "state/cleaning_plan.h"

#include <algorithm>

namespace raftd::state {
namespace {

bool is_row_consistent(const PlanRow& row, const PlanHeader& plan) {
    const Lsn ascending[] = {row.previous_sweep_before, row.sweep_before, row.previous_compact_before,
                             row.compact_before, plan.upto.lsn};
    if (!std::ranges::is_sorted(ascending)) return false;
    if (row.lsn >= row.end_lsn || row.end_lsn > plan.upto.lsn) return false;

    // A candidate lies between the tombstones that are gone and the end of compaction. Without one, its other fields
    // are 0.
    if (row.candidate == Lsn{}) return row.candidate_round == 0 && row.candidate_ms == LogTime{};
    return row.sweep_before < row.candidate && row.candidate <= row.compact_before && row.candidate_round <= plan.round;
}

}  // namespace

const PlanRow* CleaningPlan::find(TopicId topic) const {
    const auto found = std::ranges::lower_bound(rows, topic, {}, &PlanRow::topic);
    return found != rows.end() && found->topic == topic ? &*found : nullptr;
}

bool CleaningPlan::is_consistent(const LogPoint& applied) const {
    if (index > applied.index || upto.first > index + 1 || upto.lsn > applied.lsn_next) return false;
    if (swept_round > confirmed || confirmed > round) return false;

    // The rows must be in strict order of topic, because find() uses a binary search.
    if (std::ranges::adjacent_find(rows, std::greater_equal(), &PlanRow::topic) != rows.end()) return false;
    return std::ranges::all_of(rows, [this](const PlanRow& row) { return is_row_consistent(row, *this); });
}

}  // namespace raftd::state
