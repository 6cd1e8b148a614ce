#include "state/cleaning.h"

#include <algorithm>
#include <map>

#include "base/check.h"
#include "base/codec.h"
#include "proto/control.pb.h"
#include "state/state.h"
#include "state/state_format.h"

namespace raftd::state {
namespace {

constexpr size_t kPlanRowsPerBlock = 256;

/// Returns the LSN at which the removal of tombstones stops. At one feature level, a topic keeps its last record. At
/// the others, a Kafka group that stands before a removed last record is reported at the end (CursorLag).
Lsn find_sweep_end(const State& state, const TopicFloor& floor) {
    return state.feature_level() == kLastRecordLevel ? floor.end_lsn - 1 : Lsn{UINT64_MAX};
}

/// Makes the rows of one plan from the state and the preceding plan.
class PlanMaker {
public:
    PlanMaker(const State& state, const pb::Clean& step, LogTime now_ms)
        : state_(state), previous_(*state.cleaning().plan()), clock_(WallTime{step.clock_ms()}), now_ms_(now_ms) {
        plan_.round = previous_.round + 1;
        plan_.index = state.applied() + 1;
        plan_.upto = std::max(previous_.upto, state.gapless_boundary());
        plan_.confirmed = std::clamp(step.confirmed(), previous_.confirmed, previous_.round);
        plan_.swept_round = previous_.swept_round;
        for (const pb::Clean::Lag& lag : step.lags()) lag_ends_[lag.lag_ms()] = Lsn{lag.before()};
        plan_.rows.reserve(state.topics().size() + 1);
    }

    /// Adds a row unless all records before `upto` are dead. Floors must be added in order of ID.
    void add(const TopicFloor& floor, const TopicPolicy& policy) {
        PlanRow row{floor.topic, floor.position, floor.lsn, std::min(floor.end_lsn, plan_.upto.lsn)};
        if (row.lsn >= row.end_lsn) return;

        // The progress of compaction carries over from plan to plan, and stands still while retention is paused.
        if (const PlanRow* earlier = find_previous(floor.topic)) inherit(*earlier, row);
        if (policy.is_compacted() && !state_.topic_retention().is_paused())
            advance_compaction(policy, find_sweep_end(state_, floor), row);
        plan_.rows.push_back(row);
    }

    CleaningPlan finish() { return std::move(plan_); }

private:
    const PlanRow* find_previous(TopicId topic) {
        const std::vector<PlanRow>& rows = previous_.rows;
        while (next_previous_ < rows.size() && rows[next_previous_].topic < topic) ++next_previous_;
        const bool exists = next_previous_ < rows.size() && rows[next_previous_].topic == topic;
        return exists ? &rows[next_previous_] : nullptr;
    }

    static void inherit(const PlanRow& earlier, PlanRow& row) {
        row.compact_before = earlier.compact_before;
        row.previous_compact_before = earlier.compact_before;
        row.sweep_before = earlier.sweep_before;
        row.previous_sweep_before = earlier.sweep_before;
        row.candidate = earlier.candidate;
        row.candidate_round = earlier.candidate_round;
        row.candidate_ms = earlier.candidate_ms;
    }

    /// Returns an LSN before which all records are older than `lag_ms`.
    Lsn find_lag_end(uint64_t lag_ms) const {
        if (lag_ms == 0) return plan_.upto.lsn;
        const auto longer = lag_ends_.lower_bound(lag_ms);
        return longer != lag_ends_.end() ? longer->second : Lsn{};
    }

    /// A tombstone goes only after all members have removed the values that it supersedes, and readers have then had
    /// the tombstone time to see it.
    void advance_compaction(const TopicPolicy& policy, Lsn sweep_end, PlanRow& row) {
        // Compaction covers the records that are older than the topic's lag.
        const Lsn compactable = std::min(find_lag_end(policy.lag_ms), row.end_lsn);
        if (compactable > row.lsn) row.compact_before = std::max(row.compact_before, compactable);

        // The candidate is the LSN up to which tombstones go next. Its tombstone time starts when all members have
        // finished its round, and it takes effect when that time is over.
        const bool is_waiting = row.candidate_ms != LogTime{};
        if (is_waiting && row.candidate_ms < state_.clock_history().expired_before(clock_, policy.tombstone_ms)) {
            row.sweep_before = std::max(row.sweep_before, std::min(row.candidate, sweep_end));
            plan_.swept_round = std::max(plan_.swept_round, row.candidate_round);
            row.candidate = {};
            row.candidate_round = 0;
            row.candidate_ms = {};
        } else if (!is_waiting && row.candidate != Lsn{} && row.candidate_round <= plan_.confirmed) {
            // The time 0 would mean that the wait has not begun.
            row.candidate_ms = std::max(now_ms_, LogTime{1});
        }

        // A row has one candidate at a time, and needs a new one only if compaction has passed more records.
        if (row.candidate != Lsn{} || std::min(row.compact_before, sweep_end) <= row.sweep_before) return;
        row.candidate = row.compact_before;
        row.candidate_round = plan_.round;
    }

    const State& state_;
    const CleaningPlan& previous_;
    const WallTime clock_;
    const LogTime now_ms_;
    std::map<uint64_t, Lsn> lag_ends_;
    size_t next_previous_ = 0;
    CleaningPlan plan_;
};

/// Returns the fields of `row` whose change is a reason for a round.
auto pending_fields_of(const PlanRow& row) {
    return std::tie(row.topic, row.position, row.lsn, row.compact_before, row.sweep_before, row.candidate,
                    row.candidate_ms);
}

}  // namespace

CleaningPlan make_next_plan(const State& state, const pb::Clean& step, LogTime now_ms) {
    PlanMaker maker(state, step, now_ms);
    state.visit_floors([&](const TopicFloor& floor, const TopicPolicy& policy) { maker.add(floor, policy); });
    return maker.finish();
}

bool has_pending_records(const CleaningPlan& current, const CleaningPlan& next) {
    if (next.upto.lsn > current.upto.lsn) return true;
    return !std::ranges::equal(current.rows, next.rows, {}, pending_fields_of, pending_fields_of);
}

void CleaningState::note_dirty(const EntryHeader& header, Lsn end, Lsn open_lsn) {
    if (end <= record_.dirty_end) return;

    // Keep the time at which the open archive first had removable records. The leader ends that archive some time
    // later, and further records must not postpone that.
    if (record_.dirty_end <= open_lsn) record_.dirty_ms = LogTime{header.timestamp_ms};
    record_.dirty_end = end;
}

void CleaningState::note_death(Index at, LogTime time) {
    ErasureRecord& erasure = record_.erasure;
    erasure.last_death = at;

    // The earliest death since the last purge determines when the next purge is due. The time 0 would mean that there
    // was none.
    if (erasure.death_ms == LogTime{}) erasure.death_ms = std::max(time, LogTime{1});
}

Lsn CleaningState::find_erasure_end(Lsn before) const {
    return before == Lsn{} ? record_.dirty_end : std::min(before, record_.dirty_end);
}

void CleaningState::request_erasure(Index at, Lsn before) {
    ErasureRecord& erasure = record_.erasure;
    erasure.erase_requested = at;
    erasure.requested_before = std::max(erasure.requested_before, find_erasure_end(before));
}

void CleaningState::start(Index at, const Boundary& upto, Index gapless_index) {
    if (plan_) return;
    record_.origin = gapless_index;
    plan_ = std::make_shared<const CleaningPlan>(CleaningPlan{{.index = at, .upto = upto}, {}});
}

void CleaningState::set_plan(CleaningPlan next) {
    CHECK(plan_ != nullptr);
    CHECK_EQ(next.round, plan_->round + 1);
    CHECK_LE(plan_->upto.first, next.upto.first);

    // Shrinking copies all rows, which is not worthwhile if almost every topic has one.
    if (next.rows.capacity() > next.rows.size() * 17 / 16) next.rows.shrink_to_fit();
    plan_ = std::make_shared<const CleaningPlan>(std::move(next));
}

void CleaningState::purge(Index at, const Boundary& upto) {
    ErasureRecord& erasure = record_.erasure;
    erasure.purged_at = at;
    erasure.purged_upto = upto;
    erasure.purged_round = plan_ ? plan_->round : 0;
    erasure.purged_death_ms = erasure.death_ms;
    erasure.is_purge_open = plan_ != nullptr;

    // The purge serves all deaths and requests up to now.
    erasure.death_ms = {};
    erasure.requested_before = {};
}

void CleaningState::end_purge(Index purged_at) {
    // A command that refers to an earlier purge must not end the current one.
    if (purged_at == record_.erasure.purged_at) record_.erasure.is_purge_open = 0;
}

void CleaningState::cut_off(const LogPoint& at) {
    record_.dirty_end = std::min(record_.dirty_end, at.lsn_next);
    record_.dirty_ms = std::min(record_.dirty_ms, at.timestamp_ms);
    record_.untopical_end = std::min(record_.untopical_end, at.lsn_next);

    // Records that died after the point stay dead, and the files may still contain them.
    const bool has_deaths = record_.erasure.last_death != Index{};
    record_.erasure = {};
    if (has_deaths) note_death(at.index, at.timestamp_ms);

    // The plan stays, but must not refer to an entry after the end of the log.
    if (!plan_ || plan_->index <= at.index) return;
    CleaningPlan plan = *plan_;
    plan.index = at.index;
    plan_ = std::make_shared<const CleaningPlan>(std::move(plan));
}

bool CleaningState::check_invariants() const {
    CHECK((plan_ != nullptr) == (record_.origin != Index{}));
    CHECK_LE(record_.erasure.requested_before, record_.dirty_end);
    CHECK_LE(record_.erasure.purged_round, plan_ ? plan_->round : 0);
    return true;
}

void CleaningState::encode(const std::function<void(std::string key, std::string value)>& store) const {
    ByteWriter head;
    head.put(record_);
    if (plan_) head.put(static_cast<const PlanHeader&>(*plan_));
    store(std::string(kCleaningKey), std::string(as_text(head.view())));

    if (!plan_) return;
    const std::span<const PlanRow> rows(plan_->rows);
    for (size_t first = 0; first < rows.size(); first += kPlanRowsPerBlock) {
        const std::span<const PlanRow> block = rows.subspan(first, std::min(kPlanRowsPerBlock, rows.size() - first));
        store(state_key(kPlanRowKeys, first / kPlanRowsPerBlock), std::string(as_text(std::as_bytes(block))));
    }
}

std::optional<CleaningState> CleaningState::decode(std::string_view head, std::string_view rows,
                                                   const LogPoint& applied) {
    CleaningState decoded;
    ByteReader reader(as_bytes(head));
    decoded.record_ = reader.get<CleaningRecord>();

    // The plan's header and its rows are stored only if there is a plan.
    if (decoded.record_.origin != Index{}) {
        CleaningPlan plan{reader.get<PlanHeader>(), {}};
        if (rows.size() % sizeof(PlanRow) != 0) return std::nullopt;
        plan.rows.reserve(rows.size() / sizeof(PlanRow));
        for (ByteReader row_reader(as_bytes(rows)); !row_reader.remaining().empty();)
            plan.rows.push_back(row_reader.get<PlanRow>());
        decoded.plan_ = std::make_shared<const CleaningPlan>(std::move(plan));
    } else if (!rows.empty()) {
        return std::nullopt;
    }

    if (!reader.is_at_end() || !decoded.is_consistent(applied)) return std::nullopt;
    return decoded;
}

bool CleaningState::is_consistent(const LogPoint& applied) const {
    const ErasureRecord& erasure = record_.erasure;
    if (std::max({erasure.last_death, erasure.erase_requested, erasure.purged_at}) > applied.index) return false;
    if (std::max(record_.dirty_end, record_.untopical_end) > applied.lsn_next) return false;
    if (erasure.requested_before > record_.dirty_end || erasure.purged_upto.first > erasure.purged_at) return false;

    if (!plan_) return erasure.purged_round == 0;
    return plan_->is_consistent(applied) && erasure.purged_round <= plan_->round && record_.origin <= plan_->index + 1;
}

}  // namespace raftd::state
