#include "snapshot/record_filter.h"

#include <algorithm>

namespace raftd::snapshot {
namespace {

bool overlap(const LsnSet::Range& a, const LsnSet::Range& b) {
    return std::max(a.first, b.first) < std::min(a.second, b.second);
}

template <class RangeOf>
LsnSet collect_ranges(const state::CleaningPlan& plan, RangeOf range_of) {
    std::vector<LsnSet::Range> ranges;
    for (const state::PlanRow& row : plan.rows) ranges.push_back(range_of(row));
    return LsnSet(std::move(ranges));
}

}  // namespace

LsnSet::LsnSet(std::vector<Range> ranges) {
    std::ranges::sort(ranges);
    for (const auto& [begin, end] : ranges) {
        if (begin >= end) continue;
        if (ranges_.empty() || ranges_.back().second < begin) ranges_.emplace_back(begin, end);
        ranges_.back().second = std::max(ranges_.back().second, end);
    }
}

bool LsnSet::intersects(const Range& range) const {
    const auto next = std::ranges::upper_bound(ranges_, range.first, {}, &Range::second);
    return next != ranges_.end() && overlap(*next, range);
}

RecordFilter::RecordFilter(state::SharedPlan plan, uint64_t finished_round, uint64_t keys_max)
    : plan_(std::move(plan)),
      has_previous_round_(finished_round + 1 == plan_->round),
      live_(collect_ranges(*plan_, [](const state::PlanRow& row) { return LsnSet::Range(row.lsn, row.end_lsn); })),
      to_map_(collect_ranges(*plan_, [this](const state::PlanRow& row) { return range_to_map(row); })),
      keys_(std::max<uint64_t>(keys_max, 1)),
      last_mapped_(plan_->rows.size()) {}

// A dead record need not be mapped, because all records that it supersedes are dead too.
LsnSet::Range RecordFilter::range_to_map(const state::PlanRow& row) const {
    const Lsn done = has_previous_round_ ? row.previous_compact_before : Lsn{};
    return {std::max({row.lsn, done, pass_begin_}), row.compact_before};
}

LsnSet::Range RecordFilter::range_to_sweep(const state::PlanRow& row) const {
    const Lsn done = has_previous_round_ ? row.previous_sweep_before : Lsn{};
    return {std::max(done, pass_begin_), std::min(row.sweep_before, mapped_end_)};
}

bool RecordFilter::must_map(const ArchiveInfo& file) const {
    return to_map_.intersects({std::max(file.before.lsn_next, pass_begin_), file.end.lsn_next});
}

bool RecordFilter::must_map(const TimedRow& row, Lsn frame_end) const {
    const state::PlanRow* planned = plan_->find(row.topic);
    return planned != nullptr && overlap(range_to_map(*planned), {row.first_lsn, frame_end});
}

void RecordFilter::map(ByteView entries) {
    for (EntryCursor cursor(entries); const EntryHeader* header = cursor.next();) {
        const state::PlanRow* row = header->kind == EntryKind::batch ? plan_->find(header->topic) : nullptr;
        if (row != nullptr) map_batch(*row, *header, cursor.body());
        if (is_partial()) return;
    }
}

void RecordFilter::map_batch(const state::PlanRow& row, const EntryHeader& batch, ByteView body) {
    const LsnSet::Range range = range_to_map(row);
    const Lsn first{batch.lsn_first};
    if (!overlap(range, {first, first + batch.record_count})) return;

    for (BatchReader reader(batch, body); const std::optional<BatchRecord> record = reader.next();) {
        const Lsn lsn = first + record->offset;
        if (lsn < range.first || lsn >= range.second) continue;
        const std::optional<RecordMetadata> metadata = RecordMetadata::decode(record->metadata);
        if (!metadata || !metadata->key) continue;

        // The pass ends at the first key for which the map has no room. The next pass begins with this record.
        if (keys_.is_full()) {
            mapped_end_ = lsn;
            return;
        }
        keys_.add(row.topic, *metadata->key, lsn);
        last_mapped_[number_of(row)] = lsn;
    }
}

RecordFilter::Verdict RecordFilter::judge(const TimedRow& row, Lsn frame_end) const {
    const state::PlanRow* planned = plan_->find(row.topic);
    if (planned == nullptr || row.end <= planned->position || frame_end <= planned->lsn) return Verdict::all_dead;
    if (row.first_lsn < planned->lsn) return Verdict::some_dead;

    const bool may_be_trimmed = row.position < planned->position;
    const bool may_be_superseded = row.first_lsn < last_mapped_[number_of(*planned)];
    const bool may_be_swept = overlap(range_to_sweep(*planned), {row.first_lsn, frame_end});
    return may_be_trimmed || may_be_superseded || may_be_swept ? Verdict::unknown : Verdict::all_survive;
}

std::vector<BatchRecord> RecordFilter::select(const EntryHeader& batch, ByteView body) {
    std::vector<BatchRecord> survivors;
    const state::PlanRow* planned = plan_->find(batch.topic);
    if (planned == nullptr) return survivors;
    state::PlanRow row = *planned;
    row.sweep_before = range_to_sweep(row).second;
    const Lsn last_mapped = last_mapped_[number_of(*planned)];

    for (BatchReader reader(batch, body); const std::optional<BatchRecord> record = reader.next();) {
        RecordFacts facts{.lsn = Lsn{batch.lsn_first + record->offset}};
        if (batch.topic != kNoTopic) facts.position = batch.position + record->offset;
        // Only the records before `compact_before` are subject to compaction, so the others need no decoding.
        const auto metadata = facts.lsn < row.compact_before ? RecordMetadata::decode(record->metadata) : std::nullopt;
        if (metadata && metadata->key) {
            facts.is_tombstone = metadata->is_null;
            if (facts.lsn < last_mapped) facts.newest_of_key = keys_.find(batch.topic, *metadata->key);
        }
        if (survives(facts, row)) survivors.push_back(*record);
    }
    return survivors;
}

void RecordFilter::end_pass() {
    pass_begin_ = mapped_end_;
    mapped_end_ = kNoEnd;
    keys_.clear();
    std::ranges::fill(last_mapped_, Lsn{});
}

}  // namespace raftd::snapshot
